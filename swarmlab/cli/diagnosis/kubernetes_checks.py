"""The checks of `doctor` for a Kubernetes cluster."""

import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.diagnosis.doctor_checks import CHECKS, Check, CheckResult, ClusterFacts, problem
from swarmlab.cli.output.formats import count_text, some_names
from swarmlab.formats.kubernetes import watchdog
from swarmlab.scheduling.facts.pending_causes import GATES, read_cause

#: The versions of Kubernetes on which pods were placed and moved.
TESTED_VERSIONS = ("1.31", "1.33", "1.34")
#: A smaller share of followed hints is reported, once there are this many hints.
FOLLOWED_SHARE, MIN_HINTS = 0.9, 10
_GATE = "swarmlab.io/placement"
_MANIFEST = "examples/kubernetes/swarmlab.yml"
#: {pattern in the API server's refusal of a pod: remedy}. Webhooks and policies are first: their messages are any text.
_CREATION_REMEDIES = {
    'webhook "': "'kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations' lists the webhooks",
    "ValidatingAdmissionPolicy": "'kubectl describe validatingadmissionpolicies' shows the rules",
    "violates PodSecurity": "correct the template with 'kubectl edit {name} --namespace {namespace}'; "
    "'kubectl get namespace {namespace} --show-labels' shows the enforced level",
    "service account": "create it, or name one that 'kubectl get serviceaccounts --namespace {namespace}' lists",
    " quota[: ]| per (Container|Pod) ": "'kubectl describe resourcequotas,limitranges --namespace {namespace}' "
    "shows the limits",
}
_SHOW_TEMPLATE = "'kubectl get {name} --namespace {namespace} -o yaml' shows the refused template"


def followed_text(status: api.KubernetesStatus) -> str:
    """Return how many hints kube-scheduler has followed."""
    percent = 100 * status.followed_hints // status.hints
    return f"kube-scheduler followed {status.followed_hints} of {count_text(status.hints, 'hint')} ({percent} %)"


def lease_text(status: api.KubernetesStatus) -> str:
    """Return who holds the Lease, and so places and moves pods."""
    if status.is_acting:
        return f"'swarmlab attach' at this socket acts: it holds the Lease {status.lease} as {status.lease_holder}"
    if status.lease_error:
        return f"it is unknown who acts: {status.lease_error}"
    if status.lease_holder:
        return f"{status.lease_holder} holds the Lease {status.lease}, so it acts"
    return f"no instance acts: nobody holds the Lease {status.lease}"


def _pods(names: Sequence[str], count: int) -> str:
    """Return the first names of `count` pods."""
    shown = names[:3]
    return ", ".join(shown) + (f" and {count - len(shown)} more" if count > len(shown) else "")


def _server(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    found = []
    if status.watch_error:
        text = f"the state is out of date, so nothing is placed or moved: {status.watch_error}"
        found.append(problem(text, "try 'kubectl get nodes'; swarmlab connects again by itself", severe=True))
    if status.write_error:
        found.append(problem(f"a write failed: {status.write_error}", "'swarmlab events' shows all failed writes"))
    for name, why in sorted(status.unreadable.items()):
        kind, path = name.split(" ", 1)
        namespace, own = path.rpartition("/")[::2]
        command = f"kubectl get {kind} {own}{f' --namespace {namespace}' if namespace else ''} -o yaml"
        found.append(problem(f"the {name} cannot be read, and is skipped: {why}", f"'{command}' shows the field"))
    return found or "the API server answers"


def _version(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    if any(re.match(rf"v?{re.escape(each)}\b", status.version) for each in TESTED_VERSIONS):
        return f"Kubernetes {status.version}"
    text = f"Kubernetes {status.version or 'of an unknown version'} was not tested, only {', '.join(TESTED_VERSIONS)}"
    remedy = f"prefer the gate to 'schedulerName: swarmlab' {watchdog.AFTER_WATCHDOG}"
    return [problem(text, f"{remedy}, and watch the share of followed hints")]


def _rights(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    if not status.missing_rights:
        return f"all that {'placing and moving need' if status.acts else 'reading needs'} are granted"
    remedy = f"grant them with the roles in {_MANIFEST}, which 'swarmlab demo examples' writes"
    remedy += "; or attach with --read-only" if status.acts else ""
    return [problem(f"not granted in all namespaces: {', '.join(status.missing_rights)}", remedy)]


def _lease(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    if status.lease_error and status.acts:
        remedy = f"apply {_MANIFEST}, which has the Lease and the RBAC permissions to get and update it"
        return [problem(f"the Lease {status.lease} cannot be held: {status.lease_error}", remedy, severe=True)]
    return lease_text(status)


def _nodes(facts: ClusterFacts, _: api.KubernetesStatus) -> CheckResult:
    down = sorted(node.id for node in facts.nodes if node.status.state is not api.NodeState.READY)
    if not down:
        return f"all {len(facts.nodes)} nodes are ready"
    text = f"{len(down)} of {len(facts.nodes)} nodes are not ready: {some_names(down)}"
    return [problem(text, f"'kubectl describe node {down[0]}' shows why")]


def _waiting_pods(status: api.KubernetesStatus, names: Sequence[str], count: int, where: str, or_: str) -> CheckResult:
    """Report pods that wait for swarmlab while no instance acts. `or_` is the remedy without swarmlab."""
    if not count:
        return f"no pod waits {where}"
    text = f"{count_text(count, 'pod')} {'waits' if count == 1 else 'wait'} {where}"
    if status.is_acting or (status.lease_holder and not status.lease_error):
        return f"{text}: {_pods(names, count)}"
    state = "perhaps no instance acts" if status.lease_error and not status.acts else "no instance acts"
    remedy = f"start 'swarmlab attach --kube' with write permissions, or {or_}"
    return [problem(f"{text}, and {state}: {_pods(names, count)}", remedy, severe=not state.startswith("perhaps"))]


def _gates_of(task: api.Task) -> set[str]:
    cause = read_cause(task)
    return set(cause.values) if cause.code == GATES else set()


def _gate(facts: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    misspelt = [
        (task.annotations.name, gate)
        for task in facts.tasks
        for gate in _gates_of(task) - {_GATE}
        if "swarmlab" in gate
    ]
    if misspelt:
        pod, gate = min(misspelt)
        text = f"{pod} waits at the gate {gate}, which neither swarmlab nor its watchdog opens"
        return [problem(text, f"name the gate {_GATE} in its template, {watchdog.AFTER_WATCHDOG}", severe=True)]
    later = sorted(task.annotations.name for task in facts.tasks if _gates_of(task) > {_GATE})
    if later and not (status.gated_count or status.is_acting or status.lease_holder):
        text = f"pods have the gate {_GATE} beside another one, and no instance acts: {_pods(later, len(later))}"
        return [problem(text, "start 'swarmlab attach --kube', or keep the watchdog until the other gates have opened")]
    otherwise = f"apply the watchdog of {_MANIFEST}, which opens the gates"
    otherwise += " of the pods that no plugin holds" if status.held else ""
    return _waiting_pods(status, status.gated, status.gated_count, "at the gate swarmlab.io/placement", otherwise)


def _held(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    if not status.held:
        return "no pod is held by a plugin's filter or hard term"
    pods = sorted(status.held)
    plugin = status.held[pods[0]]
    text = (
        f"{count_text(status.held_count, 'pod')} {'is' if status.held_count == 1 else 'are'} held at the gate, since "
        f"a plugin refuses nodes ({', '.join(sorted(set(status.held.values())))}): {_pods(pods, status.held_count)}"
    )
    release = f"'{watchdog.REMOVE_MARKS}' lets the watchdog release them to any node"
    if not (status.is_acting or status.lease_holder):
        return [problem(text, f"{release}; to keep the rule, start attach with its plugin instead")]
    namespace, name = pods[0].split("/")
    remedy = (
        f"'kubectl describe pod {name} --namespace {namespace}' shows why; add capacity that the plugin allows, or run "
        f"'swarmlab plugin disable {plugin}'; once attach has stopped, {release}"
    )
    return [problem(text, remedy)]


def _watchdog(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    if risk := watchdog.describe_risk(status):
        return [problem(risk, watchdog.REMEDIES[status.watchdog])]
    return watchdog.NOTES[status.watchdog]


def _binding(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    otherwise = "remove schedulerName from their template"
    return _waiting_pods(status, status.unbound, status.unbound_count, "for 'schedulerName: swarmlab'", otherwise)


def _hints(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    found = []
    if status.hints >= MIN_HINTS and status.followed_hints < FOLLOWED_SHARE * status.hints:
        remedy = (
            "'swarmlab explain POD' names the hinted node; pods with what is not modeled may not fit there, and "
            f"versions after {TESTED_VERSIONS[-1]} may ignore hints"
        )
        found.append(problem(followed_text(status), remedy))
    if status.open_hints and not (status.is_acting or status.lease_holder):
        text = f"hints withhold capacity from other pods, and no instance acts: {some_names(status.open_hints)}"
        found.append(problem(text, f"'swarmlab attach --kube' removes them, and so does the watchdog of {_MANIFEST}"))
    if status.late_gates:
        deadline = api.format_duration(status.deadline)
        text = f"{count_text(status.late_gates, 'pod')} left the gate without a hint, at the deadline of {deadline}"
        found.append(
            problem(
                text, "'swarmlab events' shows why; many pods at once, or a slow strategy, need a longer --deadline"
            )
        )
    return found or (followed_text(status) if status.hints else "this process has given none")


def _unmodelled(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    pods: dict[str, list[str]] = defaultdict(list)
    for pod, what in sorted(status.unmodelled.items()):
        pods[what].append(pod)
    remedy = f"give them the gate {_GATE} instead of 'schedulerName: swarmlab', {watchdog.AFTER_WATCHDOG}"
    found = [
        problem(f"pods are not bound, since only kube-scheduler can judge {what}: {some_names(names)}", remedy)
        for what, names in pods.items()
    ]
    for name, pod in sorted(status.unlisted.items()):
        text = f"pods such as {pod} request {name}, which no node lists; a DeviceClass that provides it is not modeled"
        for_class = f"for a DeviceClass, take them out of any gang, queue or quota, and {remedy}"
        found.append(problem(text, f"check the name, or add a node that has it; {for_class}"))
    return found or "no pod waits because of something that is not modeled"


def _released(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    if not status.released:
        return "no pod is left of a move"
    if status.is_acting or status.lease_holder:
        return f"moves are under way, which end with the eviction of {some_names(status.released)}"
    text = f"moves were interrupted, and left pods outside of their ReplicaSets: {some_names(status.released)}"
    return [problem(text, "'swarmlab rebalance apply --kube' or 'swarmlab attach --kube' ends these moves")]


def _created(_: ClusterFacts, status: api.KubernetesStatus) -> CheckResult:
    found = []
    for workload, why in sorted(status.lacking.items()):
        namespace, name = workload.split("/", 1)
        remedy = next((text for words, text in _CREATION_REMEDIES.items() if re.search(words, why)), _SHOW_TEMPLATE)
        remedy = remedy.format(namespace=namespace, name=name)
        found.append(problem(f"{workload}: {why}", remedy, severe=True))
    return found or "no ReplicaSet is known that cannot create its pods"


def _services(facts: ClusterFacts) -> CheckResult:
    """Check the services, except those that lack only pods at the gate of another controller, which may hold them."""
    held: dict[api.ServiceId, list[str]] = defaultdict(list)
    faulty = set[api.ServiceId]()
    for task in facts.tasks:
        if _gates_of(task) - {_GATE}:
            held[task.service_id].append(task.annotations.name)
        elif task.status.state is not api.TaskState.RUNNING:
            faulty.add(task.service_id)
    excused = held.keys() - faulty
    found = CHECKS["services"](replace(facts, services=[each for each in facts.services if each.id not in excused]))
    if excused and isinstance(found, str):
        pods = sorted(pod for service in excused for pod in held[service])
        return f"all have their pods, except those at the gate of another controller: {_pods(pods, len(pods))}"
    return found


def _with_status(check: Callable[[ClusterFacts, api.KubernetesStatus], CheckResult], *, is_live: bool = False) -> Check:
    """Return a check. One that `is_live` needs the present state of the cluster."""

    def run(facts: ClusterFacts) -> CheckResult:
        assert facts.kubernetes is not None, "these checks are for Kubernetes"
        if is_live and facts.kubernetes.watch_error:
            return "not checked: the state is out of date"
        return check(facts, facts.kubernetes)

    return run


#: {name of a check: its function}, in the order of the output.
KUBERNETES_CHECKS: Mapping[str, Check] = {
    "server": _with_status(_server),
    "versions": _with_status(_version),
    "rights": _with_status(_rights),
    "lease": _with_status(_lease, is_live=True),
    "nodes": _with_status(_nodes, is_live=True),
    "watchdog": _with_status(_watchdog, is_live=True),
    "gate": _with_status(_gate, is_live=True),
    "held": _with_status(_held, is_live=True),
    "binding": _with_status(_binding, is_live=True),
    "hints": _with_status(_hints),
    "unmodelled": _with_status(_unmodelled),
    "released": _with_status(_released, is_live=True),
    "created": _with_status(_created, is_live=True),
    **{name: CHECKS[name] for name in ("plugins", "rebalancer")},
    "services": _services,
    **{name: CHECKS[name] for name in ("tasks", "metrics")},
}
