"""Table of all commands: name, one-line summary and module of each."""

from collections.abc import Callable
from importlib import import_module
from keyword import iskeyword
from textwrap import dedent
from types import ModuleType
from typing import Any, NamedTuple

from swarmlab.cli.exit_codes import PLAN_MEANING, exit_table
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import UsageError, quote

#: First words of commands for experiments.
_LABORATORY = ("ab", "bench", "demo", "evolve", "plugin", "replay", "reproduce", "sim", "trace")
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
    "swarm": "Create, join and configure a multi-host cluster",
    "node": "Manage nodes",
    "service": "Manage services and their tasks",
    "stack": "Deploy and manage stacks from Compose files",
    "network": "Manage networks",
    "secret": "Manage secrets",
    "config": "Manage configs",
    "plan": "Preview a change without making it (dry run)",
    "rebalance": "Move running tasks to balance the cluster",
    "strategy": "List, inspect and switch placement strategies",
    "shadow": "Evaluate strategies in shadow mode, beside the live one",
    "plugin": "Create, test and reload your own strategies and plugins",
    "evolve": "Search for strategies with language models (LLMs)",
    "sim": "Run simulations and view their results",
    "trace": "Import, generate and inspect workload traces",
    "bench": "Run benchmarks",
    "reproduce": "Reproduce published results",
    "demo": "Run a demo, or copy the example files",
}


class HelpSection(NamedTuple):
    """A heading of the help text and of the list of commands in the manual."""

    title: str
    about: str
    #: First words of its commands, in the order in which a newcomer needs them.
    first_words: str


SECTIONS = (
    HelpSection(
        "Plugins, simulation and A/B tests",
        "Write a strategy, simulate it, and compare it with others.",
        "demo plugin sim trace ab evaluate evolve shadow record replay",
    ),
    HelpSection(
        "Existing clusters",
        "Rebalance and troubleshoot Docker Swarm, Kubernetes (--kube) or a swarmlab cluster.",
        "rebalance attach explain plan status top doctor events violations",
    ),
    HelpSection(
        "Built-in orchestrator",
        "Run services with any strategy, on one machine or on several.",
        "run service stack node strategy network secret config swarm daemon docker-env",
    ),
    HelpSection(
        "Other commands", "Set up shell completion, and reproduce the benchmarks.", "completion bench reproduce"
    ),
)

COMMANDS: tuple[Command, ...] = (
    Command("run", "Start a local cluster with a live view"),
    Command("daemon", "Run this machine's daemon in the foreground", module="daemon"),
    Command("docker-env", "Print the DOCKER_HOST setting that points 'docker' at the cluster", module="docker_env"),
    Command("attach", "Attach to Docker Swarm or Kubernetes to explain, move or place tasks"),
    Command("swarm init", "Create a swarm, with this node as its first manager"),
    Command("swarm join", "Add this node to a swarm"),
    Command("swarm leave", "Remove this node from its swarm"),
    Command("swarm unlock", "Unlock this manager after a restart"),
    Command("swarm status", "Show the status of this machine's daemon"),
    Command("swarm join-token", "Show or rotate a join token", module="settings"),
    Command("swarm unlock-key", "Show or rotate the key that unlocks managers", module="settings"),
    Command("swarm update", "Change the settings of the swarm", module="settings"),
    Command("swarm ca", "Show or rotate the root certificate of the swarm", module="settings"),
    Command("node ls", "List nodes"),
    Command("node inspect", "Show all details of nodes", "node"),
    Command("node ps", "List the tasks on nodes", "node"),
    Command("node update", "Change the availability, labels or role of a node", "node"),
    Command("node drain", "Drain nodes, which moves their tasks to other nodes", "node"),
    Command("node promote", "Promote workers to managers", "node"),
    Command("node demote", "Demote managers to workers", "node"),
    Command("node rm", "Remove nodes from the cluster", "node"),
    Command("node stop", "Kill workers of a local cluster, to simulate a failure", "node"),
    Command("node start", "Restart workers that 'node stop' killed", "node"),
    Command("service create", "Create a service"),
    Command("service ls", "List services", module="ls"),
    Command("service ps", "List the tasks of services", "service", module="ps"),
    Command("service inspect", "Show all details of services", "service"),
    Command("service update", "Update a service", "service"),
    Command("service scale", "Change the number of replicas of services", "service"),
    Command("service rollback", "Restore the previous settings of a service", "service"),
    Command("service logs", "Show the logs of a service or task", "service", module="logs"),
    Command("service rm", "Remove services", "service"),
    Command("stack deploy", "Deploy or update a stack from a Compose file", "stack"),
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
    Command("doctor", "Diagnose cluster problems and suggest fixes", module="doctor"),
    Command("events", "Show the event log of the cluster", module="events"),
    Command("explain", "Explain why a task is pending, or why it runs on its node", "service", module="explain"),
    Command("violations", "List the tasks that violate a hard placement rule", module="violations"),
    Command("plan deploy", "Predict what a stack file would change"),
    Command("plan scale", "Predict what scaling services would change", "service"),
    Command("plan drain", "Predict where tasks would go if nodes were drained", "node"),
    Command("plan add-node", "Predict which tasks new nodes would get"),
    Command("plan fail-node", "Predict where tasks would go if nodes were lost", "node"),
    Command("plan strategy", "Predict what another placement strategy would change", "strategy"),
    Command("status", "Show a summary of the cluster", module="status"),
    Command("record", "Record state changes and scheduling decisions in a file", module="record"),
    Command("replay", "Replay a recording, and show which decisions differ"),
    Command("rebalance plan", "Show which running tasks would move, and why (dry run)"),
    Command("rebalance apply", "Move running tasks to balance the load of nodes"),
    Command("rebalance make-room", "Free capacity for pending tasks with the fewest moves", "service"),
    Command("rebalance status", "Show the state, limits and last plans of the rebalancer"),
    Command("rebalance pause", "Pause the rebalancer, so that no new move starts"),
    Command("rebalance resume", "Resume the rebalancer after a pause or halt"),
    Command("rebalance set", "Change the settings of the rebalancer"),
    Command("strategy ls", "List the installed placement strategies"),
    Command("strategy show", "Describe a strategy, by default the strategies in use", "strategy"),
    Command("strategy set", "Change the placement strategy of a running cluster", "strategy"),
    Command("strategy unset", "Undo 'strategy set'"),
    Command("shadow ls", "Compare the live strategy with the shadow strategies"),
    Command("shadow set", "Replace the shadow strategies", "strategy"),
    Command("shadow unset", "Remove all shadow strategies"),
    Command("plugin new", "Create a strategy or plugin from a template, with unit tests"),
    Command("plugin check", "Run conformance checks on a strategy, plugin or queue"),
    Command("plugin test", "Run the unit tests of a plugin with pytest"),
    Command("plugin ls", "List strategies and plugins, with their errors"),
    Command("plugin reload", "Reload strategies and plugins from their files"),
    Command("plugin disable", "Stop calling a plugin, in the whole cluster"),
    Command("plugin enable", "Call a disabled plugin again"),
    Command("plugin trace", "Trace the hook calls of a strategy or plugin"),
    Command("ab", "A/B test a strategy or plugin against a baseline"),
    Command("evaluate", "Score a strategy, for parameter tuning or automated search", module="evaluate"),
    Command("evolve new", "Set up a project for LLM-driven strategy search"),
    Command("sim run", "Simulate a cluster with a scenario or a workload"),
    Command("sim place", "Show the nodes that strategies choose for a workload", module="place"),
    Command("sim show", "Show results of simulations as tables and plots", module="results"),
    Command("sim soak", "Soak test Raft on simulated managers with fault injection", module="soak"),
    Command("trace import", "Convert a workload to swarmlab's own format"),
    Command("trace generate", "Generate a synthetic workload"),
    Command("trace info", "Show statistics of a workload"),
    Command("trace show", "Plot the arrivals, sizes and lifetimes of a workload's tasks"),
    Command("demo rejoin", "Show what each strategy does when a node fails and rejoins"),
    Command("demo examples", "Copy the manual's example files into a directory", module="examples"),
    Command("bench scheduler", "Measure the scheduler on a synthetic cluster"),
    Command("bench rebalance", "Measure rebalance planning on a synthetic cluster"),
    Command("bench solving", "Measure scheduling latency with and without a running solver"),
    Command("bench shadow", "Measure scheduling latency with and without shadow strategies"),
    Command("bench scrape", "Measure Prometheus scrapes and their effect on scheduling latency"),
    Command("bench pages", "Measure scheduling latency while the web UI is open"),
    Command("bench decisions", "Measure scheduling latency under published-port and Docker API traffic"),
    Command("bench start", "Measure how long tasks take to start, compared with the bare runtime"),
    Command("bench raft", "Measure Raft throughput and leader failover"),
    Command("bench live", "Measure task startup on many workers, each with its own connection"),
    Command("bench requests", "Measure requests to a published port while the tasks behind it move"),
    Command("bench overlay", "Measure overlay networks between machines, compared with Docker's own"),
    Command("bench kubernetes", "Measure swarmlab on Kubernetes, compared with kube-scheduler", module="kubernetes"),
    Command("bench verdicts", "Measure how often the verdict of 'ab' is wrong", module="verdicts"),
    Command("bench roadef", "Solve instances of Google's machine reassignment challenge", module="roadef"),
    Command("reproduce openb", "Reproduce published results of GPU scheduling on Alibaba's cluster"),
    Command(
        "reproduce adrs-prism",
        "Compare scores on the ADRS PRISM benchmark with the optimum",
        module="prism",
    ),
    Command("reproduce bounds", "Compare the machines that strategies need with proven bounds", module="bounds"),
    Command(
        "reproduce frontier",
        "Compare built-in strategies with the best published ones and proven bounds",
        module="frontier",
    ),
    Command("reproduce queues", "Compare job queues with published results and other simulators", module="queues"),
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
        UsageError: There is no such command; the message has a hint.
    """
    socket, words = split_socket(arguments)
    if not words or words[0].startswith("-"):
        return None, "", arguments
    first, rest = words[0], words[1:]
    if first in BY_WORDS:
        return BY_WORDS[first], "", [*socket, *rest]
    if first not in GROUPS:
        raise _unknown_command(words, "")
    if not rest or rest[0].startswith("-"):
        return None, first, [*socket, *rest]
    verb = ALIASES.get(rest[0], rest[0])
    command = BY_WORDS.get(f"{first} {verb}")
    if command is None:
        raise _unknown_command(words, first)
    return command, first, [*socket, *rest[1:]]


def _unknown_command(words: list[str], group: str) -> UsageError:
    from swarmlab.cli.hints import suggest_command

    typed = quote(" ".join(words[: 2 if group else 1]))
    return UsageError(f"unknown command {typed}{suggest_command(words, list(BY_WORDS))}", f"swarmlab {group}".rstrip())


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
