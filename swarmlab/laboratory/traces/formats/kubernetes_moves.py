"""Lets simulated pods move only as `attach --kube` would move them, once their templates have its gate."""

from collections import Counter
from collections.abc import Iterator
from posixpath import normpath

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import NO_IMAGE
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.staying_pods import explain_owner, find_eviction_ban, find_objection
from swarmlab.laboratory.traces.formats.kubernetes_manifests import ControllerTable
from swarmlab.laboratory.traces.trace import TaskKind, is_service
from swarmlab.plugin import MoveRules
from swarmlab.scheduling.facts.mounts import find_shared_writes
from swarmlab.scheduling.moves import ORDER, START_FIRST, STOP_FIRST

#: A Deployment moves one pod at a time, and starts the new one first.
_ONE_BY_ONE = api.UpdateConfig(parallelism=1, order=api.UpdateOrder.START_FIRST)


def with_move_rules(kind: TaskKind, pod: Pod, task: api.TaskSpec, controllers: ControllerTable) -> TaskKind:
    """Return the kind of a pod with the reason why it stays, or else with its mounts and the order of its moves."""
    if not is_service(kind) or pod.owner.kind == "DaemonSet":
        return kind
    if why := _explain_staying(pod, task, kind.labels.get(ORDER, ""), controllers):
        return replace(kind, labels={**kind.labels, MoveRules.OBJECTION: why})
    container = api.ContainerSpec(image=NO_IMAGE, mounts=tuple(_list_mounts(task)))
    rules = api.ServiceSpec(task=api.TaskSpec(container=container), replicated=api.ReplicatedService(0))
    return replace(kind, rules=replace(rules, update=_ONE_BY_ONE))


def _list_mounts(task: api.TaskSpec) -> Iterator[api.Mount]:
    """Yield the mounts, each at a path of its own. The containers of a pod may have several at one path."""
    uses = Counter[str]()
    for mount in task.container.mounts if task.container else ():
        path = normpath(mount.target)
        uses[path] += 1
        yield replace(mount, target=path if uses[path] == 1 else f"{path} ({uses[path]})")


def _explain_staying(pod: Pod, task: api.TaskSpec, order: str, controllers: ControllerTable) -> str:
    if pod.owner.kind != "ReplicaSet":
        return explain_owner(pod.owner.kind)
    if why := find_objection(pod) or find_eviction_ban(pod):
        return why
    controller = controllers.find_owner(pod)
    if controller is not None and controller.kind != "Deployment" and not controller.metadata.owner_references:
        return "its ReplicaSet belongs to no Deployment"
    if order == START_FIRST:
        return ""
    if order == STOP_FIRST:
        cause = f"it has {ORDER}={STOP_FIRST}"
    elif written := find_shared_writes(task):
        cause = f"it can write to its {written.kind} at {written.target}"
    elif controller is not None and not controller.surges:
        cause = "its Deployment has the strategy Recreate or maxSurge 0"
    else:
        return ""
    return f"it would have to stop first, since {cause}; the annotation {ORDER}={START_FIRST} lets two run together"
