"""Hints for command lines that do not parse: habits from docker, kubectl, helm, pytest and Slurm, and guesses.

A hint is only printed, never run. This module is imported only after an error.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from itertools import pairwise
from typing import NamedTuple

from swarmlab.cli.help_topics import list_topics, search_topics
from swarmlab.formats.notation.errors import did_you_mean


class Hint(NamedTuple):
    """One row of `HINTS`."""

    #: Regular expressions, separated by spaces. Each must match a word, in any order: `get nodes` or `node get`.
    #: An unexpected argument is matched as `<argument>`, and a missing one as `<>`.
    typed: str
    #: A command; or flags, of which those that the command has are offered; or a sentence, which has a comma, a colon
    #: or commands in backticks.
    advice: str
    #: Regular expression for the valid command or group before the mistake. Empty: the command itself is unknown.
    after: str = ""


#: Programs whose name may precede a pasted command.
_PROGRAMS = ("docker", "kubectl", "helm", "swarmlab")
#: Their flags whose value may precede the verb or the noun.
_VALUE_FLAGS = ("-f", "--file", "-n", "--namespace", "-o", "--output", "-p")
#: Without `worker` and `manager`, which are common names of services.
_NODE = "nodes?|no|workers|managers|machines?|hosts?"
_SERVICE = "services?|svc|deployments?|daemonsets?|statefulsets?|replicasets?|ds|sts|rs|apps?|jobs?"
_TASK = "tasks?|pods?|po|containers?|replicas?"
_STACK = "stacks?|(docker-)?compose|releases?|namespaces?|ns"
_STRATEGY = "strategy|strategies|schedulers?|policy|policies|algorithms?"
_REBALANCE = "(re)?balanc(er?|ing)|deschedul(er?)|reschedule|moves?|migrate|optimi[sz]e|defrag"
_SIM = "sims?|simulat(e|or|ions?)|scenarios?"
_SWARM = "swarm|clusters?|system"
#: {group: its synonyms}
_NOUNS = {
    "node": _NODE,
    "service": _SERVICE,
    "stack": _STACK,
    "network": "networks?|net",
    "secret": "secrets?",
    "config": "configs?|configmaps?|cm",
    "strategy": _STRATEGY,
    "plugin": "plugins?|hooks?|extensions?",
    "shadow": "shadows?",
    "trace": "traces?|workloads?|generators?",
}
_LS = "ls|list|get|all|search"
_INSPECT = "inspect|describe|show|view|info|details|cat"
_STATUS = "status|state?|health"
_CREATE = "create|new|add|make"
_UPDATE = "update|edit|patch|set|change|modify|configure"
_RM = "rm|remove|delete|del|destroy|uninstall"
_COMPARE = "compare|comparison|a/b|a-b|ab-?test|experiments?|vs"
_PREVIEW = "plan|diff|preview|dry-?run|what-?if|predict|forecast"
_VALIDATE = "validate|lint|verify|check"
_DRY_RUN = "--(dry.*|no-?op|no-act|preview|what-?if|simulate|plan|diff|check|test(-only)?)"
_YAML, _PYTHON, _ARGUMENT = r".*\.ya?ml", r".*\.py(:.*)?", "<.+>"
_EXPERIMENT = "ab|sim .*|evaluate|evolve new|plugin (check|trace)|trace info"

_AB = "ab --baseline NAME --candidate NAME"
_DEPLOY = "stack deploy -c FILE NAME"
_TASKS = "use `service ps SERVICE` or `node ps NODE`; `service ls` lists the services"
_SUBMIT = "service create --mode replicated-job IMAGE COMMAND"
_YAML_USES = f"use `sim run FILE` to simulate it, or `{_DEPLOY}` to deploy it"
_GRAFANA = "add --grafana, as in `sim run FILE --grafana`; `help monitoring` covers live clusters"
_AUTOMATIC = "use `rebalance set mode=auto`, or `attach --auto` on an existing cluster"


def _for_groups(groups: str, verbs: str, advice: str) -> Iterator[Hint]:
    """Yield a hint for each group, which leads from its synonyms with `verbs` to its subcommand `advice`."""
    return (Hint(f"{_NOUNS[group]} {verbs}", f"{group} {advice}") for group in groups.split())


#: The first row that matches is used.
HINTS: tuple[Hint, ...] = (
    # Unknown commands: a noun with a verb.
    Hint(f"apply|deploy|up|install|upgrade|create|{_STACK} {_DRY_RUN}", "plan deploy FILE"),
    Hint(f"drain {_DRY_RUN}", "plan drain NODE"),
    Hint(f"scale {_DRY_RUN}", "plan scale SERVICE=N"),
    Hint(f"{_NODE} {_RM} {_DRY_RUN}", "plan fail-node NODE"),
    Hint(f"{_REBALANCE} .* {_DRY_RUN}", "rebalance plan"),
    Hint(f"{_SERVICE} scale {_DRY_RUN}", "plan scale SERVICE=N"),
    Hint(
        f"{_RM}|{_UPDATE}|{_CREATE}|{'|'.join(_NOUNS.values())}|run|drain {_DRY_RUN}", "`help plan` lists the dry runs"
    ),
    Hint("run", "use `service create --name NAME IMAGE` for a container; `run` starts a cluster"),
    Hint("wait", f"add --wait to the change, as in `{_DEPLOY} --wait`"),
    Hint("create|replace -f|--filename", _DEPLOY),
    Hint("delete -f|--filename", "stack rm NAME"),
    Hint("config view|.*contexts?", "use `status`; --socket PATH or --kube CONTEXT selects another cluster"),
    *_for_groups("node service stack network secret config strategy plugin shadow", _LS, "ls"),
    *_for_groups("node service network secret config", _INSPECT, "inspect NAME"),
    *_for_groups("node service stack network secret config", _RM, "rm NAME"),
    *_for_groups("network secret config", _CREATE, "create NAME"),
    *_for_groups("node service", _UPDATE, "update NAME"),
    *_for_groups("node service", "labels?|annotate|tag", "update --label-add KEY=VALUE NAME"),
    *_for_groups("node service stack", f"ps|{_TASK}", "ps NAME"),
    *_for_groups("service stack", f"{_STATUS}|history|wait", "ps NAME"),
    *_for_groups("node plugin shadow", f"{_STATUS}|{_INSPECT}|report", "ls"),
    Hint(f"{_NODE}|{_SERVICE}|{_STACK} top|stats|usage|utili[sz]ation|watch", "top"),
    Hint(f"{_NODE} pause|cordon|taint|disable", "node update --availability pause NODE"),
    Hint(f"{_NODE} activate|uncordon|undrain|unpause|resume|enable", "node update --availability active NODE"),
    Hint(f"{_NODE} drain|evict|evacuate|empty|maintenance", "node drain NODE"),
    Hint(f"{_NODE} {_CREATE}|join", "use `swarm join-token worker`; `run --workers N` sizes a local cluster"),
    Hint(f"{_NODE} kill|fail|crash|restart|reboot|rejoin|up", "use `node stop NODE` and `node start NODE`"),
    Hint(f"{_NODE} leave", "swarm leave"),
    Hint(f"{_NODE} logs?", "events"),
    Hint(f"jobs? {_CREATE}|run|submit", _SUBMIT),
    Hint(f"{_SERVICE}|{_TASK} {_CREATE}|run|deploy|up", "service create --name NAME IMAGE"),
    Hint(f"{_SERVICE}|{_STACK} start|stop|kill|pause|resize", "use `service scale SERVICE=N`; 0 stops all tasks"),
    Hint(f"{_SERVICE}|{_STACK}|rollout restart|redeploy", "service update --force SERVICE"),
    Hint(f"{_SERVICE}|{_STACK}|rollout undo|revert|rollback", "service rollback SERVICE"),
    Hint(f"{_SERVICE}|{_STACK}|{_TASK} logs?|tail", "service logs SERVICE"),
    Hint(f"{_SERVICE}|{_STACK} scale", "service scale SERVICE=N"),
    Hint(f"{_SERVICE}|{_TASK} {_REBALANCE}", "rebalance plan --service SERVICE"),
    Hint(f"{_TASK} {_INSPECT}|explain|why", "explain TASK"),
    Hint(f"{_TASK} {_RM}|kill|stop", "use `service scale SERVICE=N`, or `service update --force SERVICE` to restart"),
    Hint(f"{_TASK} {_LS}", _TASKS),
    Hint(f"{_STACK} down", "stack rm NAME"),
    Hint(f"{_STACK} {_PREVIEW}|{_VALIDATE}|config", "plan deploy FILE"),
    Hint(f"{_STACK} {_INSPECT}", "stack services NAME"),
    Hint(f"{_STACK} {_CREATE}|{_UPDATE}|apply|install|upgrade|run", _DEPLOY),
    Hint("network connect", "service update --network-add NAME SERVICE"),
    Hint("network disconnect", "service update --network-rm NAME SERVICE"),
    Hint(f"{_LS} events?|ev", "events"),
    Hint("get deploy", "service ls"),
    Hint("config set|edit", "use `rebalance set KEY=VALUE` or `strategy set NAME`; see `help configuration`"),
    Hint("system prune", f"use `{_DEPLOY} --prune` to remove the services that a stack file no longer has"),
    Hint("service exec|attach", "use docker on the node, which `service ps SERVICE` shows"),
    Hint("set image", "service update --image IMAGE SERVICE"),
    Hint(f"{_STRATEGY} {_INSPECT}|{_STATUS}|current|explain", "strategy show"),
    Hint(f"{_INSPECT} spread|binpack|optimal(-moves)?", "strategy show NAME"),
    Hint(f"{_STRATEGY} {_UPDATE}|use|switch|select|apply", "strategy set NAME"),
    Hint(f"{_STRATEGY} {_RM}|reset|clear", "strategy unset"),
    Hint(f"{_STRATEGY}|plugins? install|add|load|enable|use", "use `run --plugin FILE`; see `help plugins`"),
    Hint(f"plugins? {_RM}|disable|unload", "restart the cluster without that --plugin; `plugin ls` lists plugins"),
    Hint(f"{_STRATEGY}|plugins? {_CREATE}|init|scaffold|generate", "plugin new NAME"),
    Hint(f"{_STRATEGY}|plugins? {_VALIDATE}|test", "plugin check FILE"),
    Hint("plugins? run|debug|try", "sim run FILE --plugin FILE --debug"),
    Hint(f"{_STRATEGY}|{_SIM}|plugins?|bench {_COMPARE}|diff", _AB),
    Hint(f"shadows? {_CREATE}|start|run|enable", "shadow set NAME"),
    Hint(f"shadows? {_RM}|stop|clear|disable", "shadow unset"),
    Hint(f"{_REBALANCE} {_PREVIEW}|check|explain|simulate", "rebalance plan"),
    Hint(f"{_REBALANCE} run|now|start|execute|trigger", "use `rebalance apply`; `rebalance plan` is its dry run"),
    Hint(f"{_REBALANCE} {_LS}|{_INSPECT}|{_STATUS}|history|logs?|config|settings", "rebalance status -o wide"),
    Hint(f"{_REBALANCE} stop|cancel|abort|disable|off|pause", "rebalance pause"),
    Hint(f"{_REBALANCE} unpause|continue|resume", "rebalance resume"),
    Hint(f"{_REBALANCE} auto|enable|on|watch", _AUTOMATIC),
    Hint(f"{_SIM}|sweep sweep", "use `ab --candidate NAME --sweep KEY=1,2`"),
    Hint(f"{_SIM} replay", "use `sim run FILE` for a trace, or `replay FILE` for a recording"),
    Hint(f"{_SIM} {_LS}", "`demo examples` writes scenarios, and `trace generate` lists the workload generators"),
    Hint(f"{_SIM} {_INSPECT}|results?|report|plot", "sim show DIR"),
    Hint(rf"{_SIM} start|play|test|{_VALIDATE}|.*[.:/].*", "sim run FILE"),
    *_for_groups("trace", f"{_CREATE}|{_LS}|gen|generate", "generate"),
    *_for_groups("trace", f"{_INSPECT}|{_VALIDATE}|stats|summary", "info FILE"),
    *_for_groups("trace", "import|convert|export|load", "import WORKLOAD FILE"),
    Hint("traces?|workloads? run|replay", "sim run FILE"),
    Hint(f"plan apply|stack|{_YAML}", "plan deploy FILE"),
    Hint("plan rebalance", "rebalance plan"),
    Hint("plan (rm|remove|delete|kill)-node|failure", "plan fail-node NODE"),
    Hint(f"{_SWARM} {_CREATE}|init|start|up", "use `run` for a local cluster, or `swarm init` for several machines"),
    Hint(f"{_SWARM} {_RM}|stop|down|leave", "Ctrl-C stops a local cluster; `swarm leave` removes this machine"),
    Hint(f"{_SWARM} {_INSPECT}|{_LS}", "status"),
    Hint("swarm tokens?", "swarm join-token worker"),
    Hint("swarm lock", "swarm update --autolock"),
    # Unknown commands: one word.
    Hint(f"ps|rollout|{_TASK}", _TASKS),
    Hint("apply|deploy|up|install|upgrade|(docker-)?compose", _DEPLOY),
    Hint("hooks?", "`help plugin-api` lists the hooks, and `plugin ls` the plugins"),
    Hint("down|uninstall", "use `stack rm NAME`; Ctrl-C stops a local cluster"),
    Hint("squeue|qstat|jobs?|queues?", "use `service ls`, and `explain SERVICE` for a pending job"),
    *_for_groups("node service stack network secret config strategy plugin shadow", "", "ls"),
    Hint(_NOUNS["trace"], "use `trace generate` or `trace info FILE`; see `help workloads`"),
    Hint(_LS, "use `service ls`, `node ls`, `stack ls` or `strategy ls`"),
    Hint(f"info|cluster-info|state|summary|sdiag|{_SWARM}", "status"),
    Hint(
        f"{_INSPECT}|scontrol",
        "use `service inspect SERVICE`, `node inspect NODE`, `explain TASK` or `strategy show NAME`",
    ),
    Hint(f"{_RM}|scancel|cancel|qdel", "use `service rm SERVICE` or `stack rm NAME`"),
    Hint("create|add", "service create --name NAME IMAGE"),
    Hint(_UPDATE, "use `service update SERVICE`, `node update NODE` or `rebalance set KEY=VALUE`"),
    Hint("init|new|scaffold", "use `plugin new NAME` for a plugin, or `swarm init` for a cluster"),
    Hint("start|serve|server|launch|local", "use `run` for a local cluster, or `daemon` for a node of a swarm"),
    Hint("stop|kill|shutdown", "use `service scale SERVICE=0` or `node stop NODE`; Ctrl-C stops a local cluster"),
    Hint("restart", "service update --force SERVICE"),
    Hint("scale|autoscale", "service scale SERVICE=N"),
    Hint("undo|rollback", "service rollback SERVICE"),
    Hint("logs?|tail", "use `service logs SERVICE`, or `events` for the cluster"),
    Hint("history|audit", "use `events` or `service ps SERVICE`"),
    Hint("expose|port-forward|ports?|publish", "service update --publish-add PORT SERVICE"),
    Hint("cordon|taint", "node update --availability pause NODE"),
    Hint("uncordon|undrain", "node update --availability active NODE"),
    Hint("drain|evict", "use `node drain NODE`; `plan drain NODE` is its dry run"),
    Hint("label|annotate", "node update --label-add KEY=VALUE NODE"),
    Hint("stats|watch|monitor|usage|utili[sz]ation|sstat|sview|htop", "top"),
    Hint("why|pending|sprio", "explain SERVICE"),
    Hint("health(check)?|diagnose|debug|troubleshoot|ping", "use `doctor` or `explain SERVICE`"),
    Hint("exec|cp|build|pull|push|images?|volumes?|login", "use docker on the node, which `service ps SERVICE` shows"),
    Hint("context|env", "use `docker-env`; --socket PATH or --kube CONTEXT selects another cluster"),
    Hint("connect|kube|k8s|kubernetes", "use `attach` for Docker Swarm, or `attach --kube` for Kubernetes"),
    Hint("sbatch|srun|salloc|submit|qsub", _SUBMIT),
    Hint("sinfo", "node ls"),
    Hint("sacct|sreport|sshare|slurm", "use `service ps SERVICE`, or `trace info FILE` for a log; see `help slurm`"),
    Hint(_REBALANCE, "use `rebalance plan`, then `rebalance apply`"),
    Hint(f"{_PREVIEW}|template", f"use `plan deploy FILE` or `rebalance plan`; `{_AB}` compares strategies"),
    Hint(_COMPARE, _AB),
    Hint("benchmarks?|perf|profile", f"use `bench scheduler` for speed, or `{_AB}` for quality"),
    Hint(_SIM, "sim run FILE"),
    Hint("schedule|placement", "sim place FILE"),
    Hint("(py)?tests?", "use `plugin test` for unit tests, or `plugin check FILE`"),
    Hint(f"{_VALIDATE}|{_PYTHON}", "use `plugin check FILE` for a plugin, `plan deploy FILE` for a stack, or `doctor`"),
    Hint(_YAML, _YAML_USES),
    Hint("score|tune|train", "use `evaluate FILE`; see `help tuning`"),
    Hint("reports?|results?|plot|visuali[sz]e|export", "use `sim run FILE --output DIR`, then `sim show DIR`"),
    Hint("ui|web|web-?ui|gui|open", "`status` prints the address of the web UI; `sim run FILE --page` shows a run"),
    Hint("metrics?", f"`help metrics` lists the metrics of simulations; for Grafana, {_GRAFANA}"),
    Hint("grafana|dashboards?|prometheus", f"`status` prints the web UI's address; for Grafana, {_GRAFANA}"),
    Hint("docs?|man|tutorial", "use `help manual` or `help quickstart`"),
    Hint("settings|options", "help configuration"),
    Hint("version", "use `--version`"),
    # Dry runs.
    Hint(f"{_DRY_RUN}|-n", "rebalance plan", "rebalance( apply)?"),
    Hint(_DRY_RUN, "plan drain NODE", "node (drain|update)"),
    Hint(_DRY_RUN, "plan fail-node NODE", "node (rm|stop)|swarm leave"),
    Hint(_DRY_RUN, "plan add-node", "swarm join"),
    Hint(_DRY_RUN, "plan deploy FILE", "stack deploy|service create"),
    Hint(_DRY_RUN, "plan scale SERVICE=N", "service (scale|rm)"),
    Hint(_DRY_RUN, "use `plan scale SERVICE=N` or `plan deploy FILE`", "service update"),
    Hint(_DRY_RUN, "plan strategy NAME", "strategy (un)?set"),
    Hint(_DRY_RUN, "use `attach --trial`, or `attach --kube --read-only`", "attach"),
    Hint(_DRY_RUN, "use `run --executor sim` or `sim run FILE`", "run"),
    Hint(_DRY_RUN, "without --apply, this command is a dry run", "rebalance make-room|violations"),
    Hint(_DRY_RUN, "omit it: this command changes no cluster", f"plan.*|rebalance plan|replay|{_EXPERIMENT}"),
    Hint(_DRY_RUN, "this command has no dry run; `help plan` lists those that exist", ".*"),
    # Flags and arguments that belong to another command.
    Hint("-[vV]|--version", "use `--version`; --log-level debug logs more", "run"),
    Hint("-d|--detach|--background|--daemon", "`swarm init` starts a cluster in the background", "run|daemon"),
    Hint("--scenario|--workload|--cluster", "sim run FILE", "run"),
    Hint(
        "--nodes|--tasks",
        "use --workers for a live cluster, or simulate one: "
        "`sim run --cluster 5x8cpu/32GiB --workload services:count=1,replicas=50`",
        "run",
    ),
    Hint(f"<{_YAML}>", "use `sim run FILE` to simulate it, or `run --stack FILE` to deploy it", "run"),
    Hint(f"<{_PYTHON}>", "--plugin --strategy", "run|attach|daemon|sim .*"),
    Hint(f"{_ARGUMENT}|--image|--name|--rm|--replicas|-it|-[pe]", "service create --name NAME IMAGE", "run"),
    Hint("--grafana|--dashboard", _GRAFANA, "run|attach|daemon"),
    Hint("--auto|--watch|--enable", _AUTOMATIC, "rebalance( apply)?"),
    Hint("--apply|--execute|--now|--force", "rebalance apply", "rebalance( plan)?"),
    Hint("--(max-moves|limit|budget)", "`rebalance set cluster-moves=N` limits all future plans", "rebalance.*|attach"),
    Hint("-.*", "use `rebalance plan`, then `rebalance apply`", "rebalance"),
    Hint("-.*", "sim run FILE", "sim"),
    Hint("-[fc]|--(compose-)?file", "plan deploy FILE", "plan( deploy)?"),
    Hint("--image|--command", "service create --name NAME IMAGE COMMAND", "service create"),
    Hint("--restart", "--restart-condition", "service .*"),
    Hint("-o|--(json|output|format)", "use `node ls -o json` or `status -o json`", "top"),
    Hint("--replicas", "service scale SERVICE=N", "service scale"),
    Hint("--replicas", "plan scale SERVICE=N", "plan scale"),
    Hint("--strategy", "use the label swarmlab.strategy=NAME, or `strategy set NAME`", "service .*|stack deploy"),
    Hint("--compare|--baseline|--candidate|--seeds|--strategies", _AB, "sim run|run"),
    Hint("-[kxsvqm]+|--(lf|pdb|cov|maxfail|verbose)", "for the flags of pytest, run pytest itself", "plugin test"),
    Hint("--(type|kind|hook|template)", "name the kind as a flag, as in `plugin new --score NAME`", "plugin new"),
    Hint(f"<{_YAML}>", "--workload takes one file, or a quoted glob such as 'stacks/*.yml'", "ab|sim run|evaluate"),
    Hint(f"<{_PYTHON}>", "use `ab --candidate-plugin FILE`, or `ab --candidate FILE:CLASS` for a strategy", "ab"),
    Hint(f"{_ARGUMENT}|--strateg(y|ies)|--?[ab]|--control|--treatment|--against|--vs", _AB, "ab"),
    Hint(f"{_ARGUMENT}|-w|--watch", "use `top`, which shows all nodes and their tasks live", "top"),
    Hint(_ARGUMENT, "use `service ps SERVICE`, `stack ps NAME` or `node inspect NODE`", "status"),
    Hint(_ARGUMENT, "--docker --kube", "attach"),
    Hint(_ARGUMENT, "--service --node", "rebalance plan"),
    Hint(f"{_ARGUMENT}|-o|--output", "record --file FILE", "record"),
    Hint(f"{_ARGUMENT}|<>", _DEPLOY, "stack deploy"),
    Hint("<>", _TASKS, "(service|node) ps"),
    Hint(_ARGUMENT, "--filter", ".*"),
    Hint("--queue", "this command has no jobs for a queue; see `help job-queues`", "(bench|demo|plugin|reproduce) .*"),
    Hint(
        "--kube",
        "it belongs after attach, status, explain, top, doctor, a rebalance command or 'sim place'; other commands use "
        "the socket of a running `attach --kube`",
        ".*",
    ),
    # Synonyms of flags.
    Hint("--(nodes|workers|machines|hosts)|-N", "--cluster --workers --count", ".*"),
    Hint("-n|-j|--parallel|--processes|--threads", "--jobs", ".*"),
    Hint("--(runs|repeats?|repetitions|iterations|trials|samples|count)", "--seeds --rounds --cases", ".*"),
    Hint("--(duration|time|until|length)", "--horizon --for --seconds", ".*"),
    Hint("--(scenario|trace|stack|input|file|config)|-[fcw]", "--scenario --workload", _EXPERIMENT),
    Hint("-[fc]|--(file|filename|compose(-file)?|config)", "--compose-file --stack", ".*"),
    Hint("-s|--(scheduler|policy|algorithm|algo)", "--strategy --strategies --candidate", ".*"),
    Hint("--(threshold|fail-.*|assert|max-regression|tolerance)", "--gate", ".*"),
    Hint("--(objective|aim|goal)", "--metric", ".*"),
    Hint("--(alpha|significance|p-value)", "--confidence", ".*"),
    Hint("--junit-?xml|--xml|--ci", "--junit", ".*"),
    Hint("--(report|plots?|ui|web|open|dashboard|visuali[sz]e)", "--html --page --markdown --grafana", ".*"),
    Hint("--(out|out-?dir|output-dir|save|results|csv)", "--output", "ab|sim run"),
    Hint("--(params?|options?|values)", "--set", ".*"),
    Hint("--(port|prometheus|listen|ui|web)", "--publish --publish-add --metrics", ".*"),
    Hint("-v|--volume", "--mount --mount-add", ".*"),
    Hint("-e", "--env-add", ".*"),
    Hint("-p", "--publish-add", ".*"),
    Hint("--cpus(-per-task)?", "--reserve-cpu --limit-cpu", ".*"),
    Hint("-m|--mem", "--reserve-memory --limit-memory", ".*"),
    Hint("--gpus?|--gres", "--generic-resource --generic-resource-add --sim-gpus", ".*"),
    Hint("--(node|node-selector|nodelist|partition)", "--constraint --constraint-add", ".*"),
    Hint("--(scale|ntasks|count)", "--replicas", ".*"),
    Hint("--(drain|pause|cordon|active)", "--availability", ".*"),
    Hint("--remove-orphans", "--prune", ".*"),
    Hint("-l|--(selector|field-selector|label|name|state|status|role|node|service)", "--filter", ".*"),
    Hint("-w|--watch", "--follow --wait", ".*"),
    Hint("-[wf]|--watch|--follow", "use `top` or `events --follow`", ".*(ls|ps|status|services)|run"),
    Hint("--no-stream", "--once", ".*"),
    Hint("--no-headers?", "--format --quiet", ".*"),
    Hint("-v+|--verbose|--debug|--pdb", "--log-level --debug", ".*"),
    Hint("-v+|--(verbose|wide|long|details|show-labels)", "-o=wide", ".*"),
    Hint("--ya?ml", "-o=yaml", ".*"),
    Hint("--(output-)?format|--json|--csv", "-o=json", ".*"),
    Hint("--kubeconfig", "commands with --kube read KUBECONFIG, as in `status --kube`", ".*"),
    Hint("--((kube-)?context|k8s|kubernetes)", "--kube", ".*"),
    Hint("-H|--(host|server|context|url|swarm)", "--docker --socket", ".*"),
    Hint("-[aA]|--all(-namespaces)?", "omit it: the list is complete", ".* (ls|ps|services)|events|top|status"),
    Hint("-n|--namespace", "use `stack services NAME`, or `explain NAMESPACE/NAME --kube`", ".* (ls|ps)|explain"),
    Hint("-[yf]|--(yes|force|ignore-daemonsets)", "omit it: it is not needed", ".* (rm|drain)"),
    Hint("-y|--yes", "omit it: this command asks no question", "rebalance apply|stack deploy"),
)


def suggest_command(words: Sequence[str], commands: Sequence[str]) -> str:
    """Return the end of the error message for `words`, which begin with none of `commands`."""
    if words[0] in _PROGRAMS and words[1:]:
        words = words[1:]
        same = [command for command in commands if command in (words[0], " ".join(words[:2])) and command != "run"]
        if same and not any(re.fullmatch(_DRY_RUN, word) for word in words):
            return _to_text(same[0])
    first_words = list(dict.fromkeys(command.partition(" ")[0] for command in commands))
    verbs = [command.partition(" ")[2] for command in commands if command.startswith(f"{words[0]} ")]
    wrong = [word.lower() for word in words[: 2 if verbs else 1]]
    # Later words are names of objects, which may look like nouns. kubectl also writes KIND/NAME.
    arguments = [word for before, word in pairwise(["", *words]) if word[:1] != "-" and before not in _VALUE_FLAGS]
    context = [re.split("[=/]", word)[0] for word in words if word in arguments[:2] or word.startswith("-")]
    for hint in HINTS:
        if not hint.after and _matches(hint, wrong, context):
            return _to_text(hint.advice)
    if verbs:
        if wrong[-1] in ("doctor", "events", "explain", "top", "replay", "ab"):
            return _to_text(wrong[-1])
        return did_you_mean(find_misspelled(wrong[-1], verbs)) or f"; the subcommands are: {', '.join(verbs)}"
    in_groups = [command for command in commands if command.endswith(f" {wrong[0]}")]
    near = in_groups or find_misspelled(wrong[0], first_words)
    return did_you_mean(near) or suggest_topics(wrong[0]) or f"; the commands are: {', '.join(sorted(first_words))}"


def suggest_topics(term: str) -> str:
    """Return the end of an error message with the help topics that have `term` as their name or in a heading."""
    topics = find_misspelled(term, list_topics()) or search_topics(term)
    return _to_text("see " + " or ".join(f"`help {topic}`" for topic in topics[:5])) if topics else ""


def suggest_usage(command: str, word: str, flags: Sequence[str]) -> str:
    """Return the end of the error message for a flag or `<argument>` that a command with these `flags` rejects."""
    for hint in HINTS:
        if not (hint.after and re.fullmatch(hint.after, command) and _matches(hint, [word], ())):
            continue
        offered = hint.advice.split()
        if not all(flag.startswith("-") for flag in offered):
            return _to_text(hint.advice)
        if present := [flag.replace("=", " ") for flag in offered if flag.partition("=")[0] in flags]:
            return f"; use {' or '.join(present)}"
    name, names = word.lstrip("-"), [flag[2:] for flag in flags if flag.startswith("--")]
    near = find_misspelled(name, names) + [one for one in names if name in one.split("-") or name.startswith(f"{one}-")]
    if word.startswith("--"):
        near += [one for one in names if one.startswith(name)]
    return did_you_mean([f"--{one}" for one in dict.fromkeys(near)][:4])


def find_misspelled(word: str, names: Iterable[str]) -> list[str]:
    """Return the names of which `word` is a typo or a prefix, the closest first.

    This is stricter than for the names of objects: `top` must not lead to `stop`, nor `run` to `rm`.
    """
    ratios = {name: SequenceMatcher(None, word, name).ratio() for name in names if name[:1] == word[:1]}
    return [
        name
        for name in sorted(ratios, key=lambda name: -ratios[name])
        if ratios[name] > 0.8 or sorted(name) == sorted(word) or (len(word) > 2 and name.startswith(word))
    ]


def _matches(hint: Hint, wrong: Sequence[str], context: Sequence[str]) -> bool:
    """Return whether the hint covers all `wrong` words, and finds its other terms in `context`."""
    terms = hint.typed.split()
    covers = all(any(re.fullmatch(term, word) for term in terms) for word in wrong)
    return covers and all(any(re.fullmatch(term, word) for word in (*wrong, *context)) for term in terms)


def _to_text(advice: str) -> str:
    is_command = re.fullmatch(r"[^`,:]+", advice)
    return "; " + re.sub("`(.*?)`", r"'swarmlab \1'", f"use `{advice}`" if is_command else advice)
