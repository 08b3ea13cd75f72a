"""Table of all commands: name, one-line summary and module of each."""

from collections.abc import Callable
from importlib import import_module
from keyword import iskeyword
from textwrap import dedent
from types import ModuleType
from typing import Any, NamedTuple

from swarmlab.cli.connection.kube_flag import ELSEWHERE, KUBE
from swarmlab.cli.exit_codes import PLAN_MEANING, exit_table
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import UsageError, did_you_mean, quote, suggest_names

#: First words of commands for experiments.
_LABORATORY = ("ab", "bench", "demo", "evolve", "plugin", "replay", "reproduce", "sim", "trace")
#: Beginnings of the commands that take a strategy, but have workloads of their own.
_WITHOUT_JOBS = ("bench", "demo", "plugin trace", "reproduce openb", "reproduce bounds", "reproduce frontier")
#: {first word of a command: folder of its modules}; by default the word itself.
_FOLDERS = {
    "daemon": "swarm",
    "docker-env": "swarm",
    **dict.fromkeys(("secret", "config"), "secret_and_config"),
    **dict.fromkeys(("doctor", "events", "explain", "status", "violations"), "diagnosis"),
    **{word: f"laboratory.{word}" for word in _LABORATORY},
    "evaluate": "laboratory.evolve",
    "record": "laboratory.replay",
}


class Command(NamedTuple):
    """One command. `<name>(options)` runs it; `<name>_arguments(parser)` in `arguments.py` declares its flags."""

    words: str
    #: Stands alone: `swarmlab help` shows it.
    summary: str
    #: Kind of object whose names the shell completes as arguments; empty for none.
    completes: str = ""
    #: Module of the function that runs it, in the folder of the command.
    module: str = "commands"

    @property
    def name(self) -> str:
        """Name of the function: the last word."""
        return self.words.rpartition(" ")[2].replace("-", "_")

    def declare(self, parser: Parser) -> None:
        """Add the flags and arguments of the command to `parser`, and the docstring of their function to its help."""
        declare = getattr(self._import("arguments"), f"{self.name}_arguments")
        if declare.__doc__:
            start, _, rest = declare.__doc__.partition("\n")
            parser.explain(f"{start}\n{dedent(rest)}".rstrip())
        # A result of an experiment would hide that a value was dropped.
        parser.refuses_repetitions = declare.__module__.startswith("swarmlab.cli.laboratory.")
        declare(parser)
        parser.missing_flags[KUBE] = ELSEWHERE
        if self.words.startswith(_WITHOUT_JOBS):
            parser.missing_flags["--queue"] = "this command has no jobs for a queue; 'sim run' and 'ab' run them"

    def function(self) -> Callable[..., Any]:
        """Return the function that runs the command. It may be a coroutine function; "_" follows a Python keyword."""
        name = f"{self.name}_" if iskeyword(self.name) else self.name
        found: Callable[..., Any] = getattr(self._import(self.module), name)
        return found

    def _import(self, module: str) -> ModuleType:
        first = self.words.partition(" ")[0]
        return import_module(f"swarmlab.cli.{_FOLDERS.get(first, first)}.{module}")


#: {first word of several commands: what they are about}
GROUPS = {
    "swarm": "Membership of this machine, and settings of the cluster",
    "node": "Nodes",
    "service": "Services and their tasks",
    "stack": "Services of one compose file",
    "network": "Networks",
    "secret": "Secrets",
    "config": "Configs",
    "plan": "Predictions of what a change would do",
    "rebalance": "Moves of running tasks to other nodes",
    "strategy": "Placement strategies",
    "shadow": "Strategies that run beside the live one for comparison",
    "plugin": "Your own strategies and plugins",
    "evolve": "Searches for strategies with language models",
    "sim": "Simulated clusters",
    "trace": "Workloads: recorded, public or synthetic",
    "bench": "Benchmarks",
    "reproduce": "Reproductions of published results",
    "demo": "A demonstration, and the examples of the manual",
}


class HelpSection(NamedTuple):
    """A heading of the help text and of the list of commands in the manual."""

    title: str
    about: str
    #: First words of its commands, in the order in which a newcomer needs them.
    first_words: str


SECTIONS = (
    HelpSection(
        "The laboratory",
        "Write a strategy, simulate it, and compare it with others.",
        "demo plugin sim trace ab evaluate evolve shadow record replay",
    ),
    HelpSection(
        "The cluster that you have",
        "Rebalance and explain a Docker Swarm, Kubernetes (--kube), or a cluster of swarmlab.",
        "rebalance attach explain plan status top doctor events violations",
    ),
    HelpSection(
        "A cluster of its own",
        "Run services with any strategy, on one machine or on several.",
        "run service stack node strategy network secret config swarm daemon docker-env",
    ),
    HelpSection(
        "Other commands", "Set up your shell, and repeat the figures of the manual.", "completion bench reproduce"
    ),
)

COMMANDS: tuple[Command, ...] = (
    Command("run", "Start a cluster on this machine and show it live"),
    Command("daemon", "Run the node process of this machine in the foreground", module="daemon"),
    Command("docker-env", "Print the line that lets the 'docker' command use the cluster", module="docker_env"),
    Command("attach", "Watch a Docker Swarm or Kubernetes, to explain, move or place tasks"),
    Command("swarm init", "Create a swarm, with this node as its first manager"),
    Command("swarm join", "Add this node to a swarm"),
    Command("swarm leave", "Remove this node from its swarm"),
    Command("swarm unlock", "Unlock this manager after a restart"),
    Command("swarm status", "Show the state of this machine's node process"),
    Command("swarm join-token", "Show or rotate the token with which nodes join", module="settings"),
    Command("swarm unlock-key", "Show or rotate the key that unlocks managers", module="settings"),
    Command("swarm update", "Change the settings of the swarm", module="settings"),
    Command("swarm ca", "Show or rotate the root certificate of the swarm", module="settings"),
    Command("node ls", "List nodes"),
    Command("node inspect", "Show all details of nodes", "node"),
    Command("node ps", "List the tasks on nodes", "node"),
    Command("node update", "Change the availability, labels or role of a node", "node"),
    Command("node drain", "Move all tasks of nodes to other nodes", "node"),
    Command("node promote", "Promote workers to managers", "node"),
    Command("node demote", "Demote managers to workers", "node"),
    Command("node rm", "Remove nodes from the cluster", "node"),
    Command("node stop", "Kill workers of a local cluster, to simulate a failure", "node"),
    Command("node start", "Restart workers that 'node stop' killed", "node"),
    Command("service create", "Create a service"),
    Command("service ls", "List services", module="ls"),
    Command("service ps", "List the tasks of services", "service", module="ps"),
    Command("service inspect", "Show all details of services", "service"),
    Command("service update", "Change the settings of a service", "service"),
    Command("service scale", "Change the number of tasks of services", "service"),
    Command("service rollback", "Restore the previous settings of a service", "service"),
    Command("service logs", "Show the output of tasks", "service", module="logs"),
    Command("service rm", "Remove services", "service"),
    Command("stack deploy", "Create or update the services of a compose file", "stack"),
    Command("stack ls", "List stacks"),
    Command("stack services", "List the services of a stack", "stack"),
    Command("stack ps", "List the tasks of a stack", "stack"),
    Command("stack rm", "Remove stacks with their services, secrets and configs", "stack"),
    Command("network create", "Create a network"),
    Command("network ls", "List networks"),
    Command("network inspect", "Show all details of networks", "network"),
    Command("network rm", "Remove networks", "network"),
    Command("secret create", "Create a secret from a file or standard input"),
    Command("secret ls", "List secrets"),
    Command("secret inspect", "Show details of secrets, without their data", "secret"),
    Command("secret rm", "Remove secrets", "secret"),
    Command("config create", "Create a config from a file or standard input"),
    Command("config ls", "List configs"),
    Command("config inspect", "Show all details of configs, with their data", "config"),
    Command("config rm", "Remove configs", "config"),
    Command("top", "Show nodes, tasks and moves live, with keys to drain and rebalance"),
    Command("doctor", "Check the cluster for problems and suggest remedies", module="doctor"),
    Command("events", "Show the event log of the cluster", module="events"),
    Command("explain", "Explain why a task is pending, or why it runs on its node", "service", module="explain"),
    Command("violations", "List the tasks that violate a hard rule", module="violations"),
    Command("plan deploy", "Predict what a stack file would change"),
    Command("plan scale", "Predict what scaling services would change", "service"),
    Command("plan drain", "Predict where tasks would go if nodes were drained", "node"),
    Command("plan add-node", "Predict which tasks new nodes would get"),
    Command("plan fail-node", "Predict where tasks would go if nodes were lost", "node"),
    Command("plan strategy", "Predict what another placement strategy would change", "strategy"),
    Command("status", "Show a summary of the cluster", module="status"),
    Command("record", "Record state changes and scheduling decisions in a file", module="record"),
    Command("replay", "Make the decisions of a recording again, and show which differ"),
    Command("rebalance plan", "Show which running tasks would move, and why"),
    Command("rebalance apply", "Move running tasks to balance the load of nodes"),
    Command("rebalance make-room", "Make room for pending tasks with the fewest moves", "service"),
    Command("rebalance status", "Show the state, limits and last plans of the rebalancer"),
    Command("rebalance pause", "Pause the rebalancer: no new move starts"),
    Command("rebalance resume", "Resume the rebalancer after a pause or halt"),
    Command("rebalance set", "Change the settings of the rebalancer"),
    Command("strategy ls", "List the installed placement strategies"),
    Command("strategy show", "Describe a strategy, by default the strategies in use", "strategy"),
    Command("strategy set", "Change the placement strategy of a running cluster", "strategy"),
    Command("strategy unset", "Undo 'strategy set'"),
    Command("shadow ls", "Compare the live strategy with shadows, which only simulate decisions"),
    Command("shadow set", "Replace the shadow strategies", "strategy"),
    Command("shadow unset", "Remove all shadow strategies"),
    Command("plugin new", "Create the files of a new strategy or plugin, with tests"),
    Command("plugin check", "Test a strategy or plugin on small clusters"),
    Command("plugin test", "Run the tests of a plugin with pytest"),
    Command("plugin ls", "List strategies and plugins, with their errors"),
    Command("plugin reload", "Reload strategies and plugins from their files"),
    Command("plugin trace", "Show each call of a hook on a small cluster"),
    Command("ab", "Compare strategies on the same workload, with a verdict"),
    Command("evaluate", "Give a strategy a score that a search program can optimise", module="evaluate"),
    Command("evolve new", "Create a folder in which other tools search for strategies"),
    Command("sim run", "Simulate a cluster with a scenario or a workload"),
    Command("sim place", "Show the nodes that strategies choose for a workload", module="place"),
    Command("sim show", "Show results of simulations as tables and plots", module="results"),
    Command("sim soak", "Test the consensus of simulated managers with random faults", module="soak"),
    Command("trace import", "Convert a workload to swarmlab's own format"),
    Command("trace generate", "Generate a synthetic workload"),
    Command("trace info", "Show statistics of a workload"),
    Command("trace show", "Draw the arrivals, sizes and lifetimes of a workload's tasks"),
    Command("demo rejoin", "Show what each strategy does when a node fails and returns"),
    Command("demo examples", "Write the examples of the manual into a folder", module="examples"),
    Command("bench scheduler", "Measure the scheduler on a synthetic cluster"),
    Command("bench rebalance", "Measure the planning of moves on a synthetic cluster"),
    Command("bench solving", "Measure decisions with and without a solver at work"),
    Command("bench shadow", "Measure decisions with and without shadow strategies"),
    Command("bench scrape", "Measure metric scrapes of a large cluster, and decisions during them"),
    Command("bench pages", "Measure decisions while pages are open in browsers"),
    Command("bench decisions", "Measure decisions beside requests to a published port, and beside Docker clients"),
    Command("bench start", "Measure how long tasks take to start, compared with the bare runtime"),
    Command("bench raft", "Measure the throughput of managers, and the loss of their leader"),
    Command("bench live", "Measure the start of tasks on many workers, each with its own connection"),
    Command("bench requests", "Measure requests to a published port while the tasks behind it move"),
    Command("bench overlay", "Measure overlay networks between machines, compared with Docker's own"),
    Command("bench kubernetes", "Measure swarmlab on Kubernetes, compared with kube-scheduler", module="kubernetes"),
    Command("bench verdicts", "Measure how often the verdict of 'ab' is wrong", module="verdicts"),
    Command("bench roadef", "Solve instances of Google's machine reassignment challenge", module="roadef"),
    Command("reproduce openb", "Reproduce published results of GPU scheduling on Alibaba's cluster"),
    Command(
        "reproduce adrs-prism",
        "Compare scores of a benchmark for programs that write schedulers with its optimum",
        module="prism",
    ),
    Command("reproduce bounds", "Compare the machines that strategies need with proven bounds", module="bounds"),
    Command(
        "reproduce frontier", "Compare the best published rules with ours and with proven limits", module="frontier"
    ),
    Command("reproduce queues", "Compare queues of jobs with published figures and other simulators", module="queues"),
    Command("reproduce roadef", "Reproduce results of Google's machine reassignment challenge"),
    Command(
        "reproduce swarmkit-bench", "Run SwarmKit's scheduler benchmark and compare the times", module="swarmkit_bench"
    ),
    Command("completion", "Print the completion script for a shell"),
)

#: Docker's synonyms of the last word of a command.
ALIASES = {
    "list": "ls",
    "remove": "rm",
    "up": "deploy",
    "down": "rm",
}

#: Commands of other tools, with what does the same here.
INSTEAD = {
    "node pause": "node update --availability pause NODE",
    "node cordon": "node update --availability pause NODE",
    "node activate": "node update --availability active NODE",
    "node uncordon": "node update --availability active NODE",
    "info": "status",
    "version": "--version",
    "compose": "stack deploy -c FILE NAME",
    "up": "stack deploy -c FILE NAME",
}

BY_WORDS = {command.words: command for command in COMMANDS}
#: What a command line can begin with.
FIRST_WORDS = (*GROUPS, *(words for words in BY_WORDS if " " not in words))


def verbs(group: str) -> list[str]:
    """Return the second words of the commands of a group."""
    return [words.partition(" ")[2] for words in BY_WORDS if words.startswith(f"{group} ")]


def split_socket(words: list[str]) -> tuple[list[str], list[str]]:
    """Return a --socket before the command, and the other words: docker accepts -H there."""
    count = 0 if not words or not words[0].startswith("--socket") else 1 if "=" in words[0] else 2
    return words[:count], words[count:]


def find(arguments: list[str]) -> tuple[Command | None, str, list[str]]:
    """Return the command that `arguments` begin with, the group if they name only that, and the other arguments.

    A --socket before the command comes behind it.

    Raises:
        UsageError: There is no such command; the message suggests similar names.
    """
    socket, words = split_socket(arguments)
    if not words or words[0].startswith("-"):
        return None, "", arguments
    first, rest = words[0], words[1:]
    if first in BY_WORDS:
        return BY_WORDS[first], "", [*socket, *rest]
    if first not in GROUPS:
        # For `ps` and `deploy`, only the group is missing. Most are about services.
        whole = [words for words in BY_WORDS if words.endswith(f" {first}")]
        whole.sort(key=lambda words: not words.startswith("service "))
        hint = _instead(first) or did_you_mean(whole[:3]) or suggest_names(first, FIRST_WORDS)
        raise UsageError(f"unknown command {quote(first)}{hint}", "swarmlab")
    if not rest or rest[0].startswith("-"):
        return None, first, [*socket, *rest]
    verb = ALIASES.get(rest[0], rest[0])
    command = BY_WORDS.get(f"{first} {verb}")
    if command is None:
        typed = f"{first} {rest[0]}"
        hint = _instead(typed) or suggest_names(rest[0], verbs(first))
        raise UsageError(f"unknown command {quote(typed)}{hint}", f"swarmlab {first}")
    return command, first, [*socket, *rest[1:]]


def _instead(typed: str) -> str:
    """Return a hint for a command of another tool; empty if nothing here does the same."""
    return f"; use 'swarmlab {INSTEAD[typed]}'" if typed in INSTEAD else ""


def group_help(group: str) -> str:
    """Return the help text of a group: its commands, one a line, and the exit codes if the group has its own."""
    rows = [command for command in COMMANDS if command.words.startswith(f"{group} ")]
    width = max(len(command.words) for command in rows)
    lines = [f"  {command.words:<{width}}  {command.summary}" for command in rows]
    lines.append(f"\n'swarmlab {group} COMMAND --help' lists the flags of a command.")
    if group == "plan":
        lines.append(f"\n{exit_table(PLAN_MEANING)}")
    return f"{GROUPS[group]}.\n\n" + "\n".join(lines)


def overview() -> str:
    """Return the first words of all commands with their summaries, under the headings of `SECTIONS`."""
    lines = []
    for section in SECTIONS:
        lines += ["", section.title, f"  {section.about}", ""]
        lines += [f"  {word:<11} {GROUPS.get(word) or BY_WORDS[word].summary}" for word in section.first_words.split()]
    return "\n".join(lines[1:])
