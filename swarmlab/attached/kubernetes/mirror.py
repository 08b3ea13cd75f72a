"""Keeps a store equal to the nodes and pods of Kubernetes.

| pod | its task |
|---|---|
| waits at a gate, for its turn or for its gang | NEW, with the reason |
| offered to the strategies | PENDING, and ASSIGNED once the scheduler has chosen a node |
| waits for another scheduler | PENDING and observed; ASSIGNED if it is nominated, since it then holds room |
| bound | STARTING, and RUNNING while it is ready |

The scheduler's own changes of an offered task stay until the pod is bound or no longer offered. So a decision holds its
room before Kubernetes knows of it, as an assumed pod does in kube-scheduler. A task never changes its node: if its pod
comes to another one, or is resized, the task is removed and created again.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes.released_pods import is_released, to_owner_pod
from swarmlab.attached.kubernetes.workload_table import SPEC_VERSION, WorkloadTable
from swarmlab.formats.kubernetes.decoding import to_instant
from swarmlab.formats.kubernetes.objects import KubernetesNode, Pod
from swarmlab.formats.kubernetes.store_labels import BY_HINT, HINT, KUBERNETES, PLACED_BY
from swarmlab.formats.kubernetes.workloads import to_node
from swarmlab.framework.store import Store
from swarmlab.plugin import WHOLE, split_device_request
from swarmlab.plugin.nodes import families
from swarmlab.scheduling.facts.pending_causes import GATES
from swarmlab.scheduling.scheduler.columns.demand import COUNTED, generic_supplies, held_units, reservation_of
from swarmlab.scheduling.scheduler.pending.pending_tasks import OBSERVED
from swarmlab.serving.followed_changes import follow_in_steps, to_change

_NEW, _PENDING, _ASSIGNED = api.TaskState.NEW, api.TaskState.PENDING, api.TaskState.ASSIGNED
_REMOVED = api.ChangeKind.REMOVED


def needs_devices(spec: api.TaskSpec) -> bool:
    """Return whether the units of such a task depend on the other tasks of its node."""
    return bool(reservation_of(spec).devices)


# For the task of a pod whose node no strategy has chosen.
# Kubernetes does not say which devices a pod has. Any that are free can stand for them.
def choose_held_units(
    spec: api.TaskSpec, node: api.Node | None, others: Iterable[api.Task]
) -> tuple[api.GenericResource, ...]:
    """Return the units of a task on the node, beside the `others` there.

    If too few devices are free, it takes those of tasks that are only assigned: their pods are not bound yet.
    """
    wanted = reservation_of(spec)
    found = [api.generic_amount(kind, amount) for kind, amount in wanted.generic.items()]
    if not wanted.devices:
        return tuple(found)
    taken, bound = Counter[str](), Counter[str]()
    for task in others:
        for kind, units in held_units(task.assigned_generic_resources).items():
            taken[kind] += units.get(COUNTED, 0)
            if task.status.state > api.TaskState.ASSIGNED:
                bound[kind] += units.get(COUNTED, 0)
    devices = families(generic_supplies(node)) if node is not None else {}
    for family, amount in wanted.devices.items():
        width, depth = split_device_request(amount)
        # A node may report its devices later than its pods. The numbers of devices have three digits.
        kinds = list(devices.get(family, ()))
        kinds += [f"{family}_{number}" for number in range(len(kinds), min(len(kinds) + len(taken) + width, 1000))]
        there = set(devices.get(family, ()))
        kinds.sort(key=lambda kind: (bound[kind] + depth > WHOLE, kind not in there, taken[kind] + depth > WHOLE))
        found += [api.generic_amount(kind, depth) for kind in kinds[:width]]
    return tuple(found)


class PodRole(NamedTuple):
    """What the placer does with a pod that asks for swarmlab and has no node."""

    #: `BY_HINT` or `BY_BINDING` if it is offered to the strategies; else empty.
    offered: str
    #: Why it is not offered.
    why: str = ""


class KubernetesMirror:
    """Collects the changes of nodes and pods, and commits them together.

    Args:
        store: Its proposer commits at once.
        cluster_id: Id of the cluster object.
        role_of: Returns the role of a pod by its uid; None if another scheduler places it.
        default_spread: As for `WorkloadTable`.
    """

    def __init__(
        self, store: Store, cluster_id: str, role_of: Callable[[str], PodRole | None], *, default_spread: bool = True
    ) -> None:
        self._store = store
        self._role_of = role_of
        self._workloads = WorkloadTable(default_spread=default_spread)
        spec = api.ClusterSpec(annotations=api.Annotations("default", {KUBERNETES: "true"}))
        self._cluster: api.Cluster | None = api.Cluster(id=api.ClusterId(cluster_id), spec=spec)
        #: Pods without a node. Their tasks also change with their roles.
        self._unbound: dict[str, Pod] = {}
        #: {uid: NAMESPACE/NAME} of the pods that a move has released.
        self.released: dict[str, str] = {}
        #: The resources that any node has listed so far.
        self.allocatable: set[str] = set()

    def commit(
        self, nodes: Mapping[str, KubernetesNode | None], pods: Mapping[str, Pod | None], new_roles: Iterable[str] = ()
    ) -> None:
        """Commit {name: node} and {uid: pod}, with None for what is gone, and the pods whose roles have changed."""
        store, view = self._store, self._store.view
        changes = [change for name, node in nodes.items() if (change := self._node_change(name, node)) is not None]
        for uid in [uid for uid, pod in pods.items() if pod is None]:
            self._set_pod(uid, None)
        present = sorted(filter(None, pods.values()), key=age_key)
        for pod in present:
            self._set_pod(pod.metadata.uid, pod)
        present += [self._unbound[uid] for uid in new_roles if uid in self._unbound and uid not in pods]
        if regrouped := self._workloads.pop_regrouped():
            present = list({pod.metadata.uid: pod for pod in (*present, *regrouped)}.values())
        new_nodes = {change.object.id: change.object for change in changes if isinstance(change.object, api.Node)}
        services, renamed = self._service_changes()
        tasks = {task.id: task for task in renamed if task.id not in pods}
        tasks |= {task.id: task for task in self._to_tasks(present, new_nodes)}
        gone = [old for uid, pod in pods.items() if pod is None and (old := view.task(api.TaskId(uid))) is not None]
        again = [old for task in tasks.values() if (old := view.task(task.id)) and not _can_follow(old, task)]
        removals = [api.Change(_REMOVED, old) for old in gone]
        if again:
            store.follow([api.Change(_REMOVED, old) for old in again])
        changes += (*services, *removals, *(to_change(store.view, task) for task in tasks.values()))
        changes = [change for change in changes if change.object != change.old]
        if self._cluster is not None:
            store.follow([to_change(view, self._cluster), *changes])
            self._cluster = None
        else:
            follow_in_steps(store, changes)

    def _node_change(self, name: str, node: KubernetesNode | None) -> api.Change | None:
        view = self._store.view
        if node is not None:
            self.allocatable.update(node.status.allocatable)
            created = to_instant(node.metadata.creation_timestamp)
            return to_change(view, replace(to_node(node), meta=api.Meta(created_at=created, updated_at=created)))
        old = view.node(api.NodeId(name))
        return None if old is None else api.Change(_REMOVED, old)

    def _set_pod(self, uid: str, pod: Pod | None) -> None:
        self._unbound.pop(uid, None)
        self.released.pop(uid, None)
        if pod is None:
            self._workloads.remove(uid)
            return
        if is_released(pod):
            self.released[uid] = pod_name(pod)
        is_replica = not (pod.metadata.deletion_timestamp or uid in self.released)
        self._workloads.add(to_owner_pod(pod), to_instant(pod.metadata.creation_timestamp), is_replica=is_replica)
        if not pod.spec.node_name:
            self._unbound[uid] = pod

    def _service_changes(self) -> tuple[list[api.Change], list[api.Task]]:
        """Return the changes of services, and the tasks of those that have a new name."""
        view, changes, renamed = self._store.view, [], list[api.Task]()
        for workload in self._workloads.pop_changed():
            old = view.service(workload.id)
            if workload.pods:
                changes.append(to_change(view, workload.to_service()))
                if old is not None and old.spec.annotations.name != workload.annotations.name:
                    renamed += (
                        replace(task, service_annotations=workload.annotations) for task in view.tasks_of(old.id)
                    )
            elif old is not None:
                changes.append(api.Change(_REMOVED, old))
        return changes, renamed

    def _to_tasks(self, pods: Iterable[Pod], new_nodes: Mapping[api.NodeId, api.Node]) -> Iterator[api.Task]:
        """Yield the tasks of the pods, with the units that they hold."""
        view = self._store.view
        #: {node: {id: task}} of the nodes on which devices were chosen.
        neighbours: dict[api.NodeId, dict[api.TaskId, api.Task]] = {}
        #: The units of tasks without devices.
        units: dict[api.ServiceId, tuple[api.GenericResource, ...]] = {}
        for pod in pods:
            old = view.task(api.TaskId(pod.metadata.uid))
            task = self._to_task(pod, old)
            node = task.node_id
            if node and not task.assigned_generic_resources:
                is_usual = task.spec is self._workloads.members[task.id].workload.spec.task
                held = units.get(task.service_id) if is_usual else None
                if held is None and needs_devices(task.spec):
                    others = neighbours.setdefault(node, {other.id: other for other in view.tasks_on(node)})
                    others.pop(task.id, None)
                    held = choose_held_units(task.spec, new_nodes.get(node) or view.node(node), others.values())
                elif held is None:
                    held = choose_held_units(task.spec, None, ())
                    if is_usual:
                        units[task.service_id] = held
                task = replace(task, assigned_generic_resources=held)
            if node in neighbours:
                neighbours[node][task.id] = task
            yield task

    def _to_task(self, pod: Pod, old: api.Task | None) -> api.Task:
        """Return the task of a pod. It has units only if it keeps those of `old`."""
        member = self._workloads.members[pod.metadata.uid]
        workload, spec = member.workload, member.task
        hinted = old.node_id if old is not None and old.annotations.labels.get(PLACED_BY) == BY_HINT else ""
        old = old if old is not None and (old.service_id, old.spec) == (workload.id, spec) else None
        role = None if pod.spec.node_name else self._role_of(pod.metadata.uid)
        if role is not None and role.offered and old is not None and PLACED_BY in old.annotations.labels:
            return replace(old, service_annotations=workload.annotations)
        created = to_instant(pod.metadata.creation_timestamp)
        node, status = _to_status(pod, role, created)
        stays = old if old is not None and node and old.node_id == node else None
        if stays is not None:
            annotations = stays.annotations
        elif role is not None:
            annotations = api.Annotations(pod_name(pod), {PLACED_BY: role.offered} if role.offered else {})
        else:
            missed = hinted or (old.annotations.labels.get(HINT) if old is not None else "")
            labels = _observed_labels(pod.spec.scheduler_name)
            annotations = api.Annotations(pod_name(pod), {**labels, HINT: missed} if missed else labels)
        is_job = workload.kind == "Job"
        desired = api.TaskState.COMPLETE if is_job else api.TaskState.RUNNING
        return api.Task(
            id=api.TaskId(pod.metadata.uid),
            meta=old.meta if old is not None else api.Meta(created_at=created, updated_at=created),
            spec=spec,
            spec_version=SPEC_VERSION if pod.spec.node_name else workload.version_of(spec),
            service_id=workload.id,
            slot=member.slot,
            node_id=node,
            annotations=annotations,
            service_annotations=workload.annotations,
            status=status,
            desired_state=api.TaskState.SHUTDOWN if pod.metadata.deletion_timestamp else desired,
            assigned_generic_resources=stays.assigned_generic_resources if stays is not None else (),
            job_iteration=SPEC_VERSION if is_job else None,
        )


def _to_status(pod: Pod, role: PodRole | None, created: api.Instant | None) -> tuple[api.NodeId, api.TaskStatus]:
    """Return the node on which the pod holds room, and the status of its task."""
    conditions = {condition.type: condition for condition in pod.status.conditions}
    if pod.spec.node_name:
        is_ready = pod.is_ready
        last = conditions.get("Ready" if is_ready else "PodScheduled")
        since = to_instant(last.last_transition_time) if last is not None else None
        state, message = (api.TaskState.RUNNING, "ready") if is_ready else (api.TaskState.STARTING, "not ready")
        return api.NodeId(pod.spec.node_name), api.TaskStatus(timestamp=since or created, state=state, message=message)
    node, state, why, cause = "", _NEW, "", None
    if role is not None:
        state, why = _PENDING if role.offered else _NEW, role.why
    elif pod.metadata.deletion_timestamp:
        why = "it is being deleted"
    elif pod.status.nominated_node_name:
        node, state = pod.status.nominated_node_name, _ASSIGNED
    elif pod.spec.scheduling_gates:
        cause = api.PendingCause(GATES, tuple(gate.get("name", "") for gate in pod.spec.scheduling_gates))
        why = f"waits at the scheduling gate {', '.join(cause.values)}"
    else:
        # The node of a DaemonSet's pod is no choice, so shadows must not decide about it.
        state = _NEW if pod.owner.kind == "DaemonSet" else _PENDING
        why = conditions["PodScheduled"].message if "PodScheduled" in conditions else ""
    message = "nominated" if node else "pending"
    return api.NodeId(node), api.TaskStatus(timestamp=created, state=state, message=message, err=why, cause=cause)


def _can_follow(old: api.Task, new: api.Task) -> bool:
    """Return whether a task of a swarm could change in this way. The scheduler's indexes rely on that."""
    if (old.service_id, old.spec) != (new.service_id, new.spec):
        return False
    if old.node_id:
        return old.node_id == new.node_id
    return old.status.state <= new.status.state and (
        PLACED_BY not in old.annotations.labels or new.status is old.status
    )


@lru_cache(16)
def _observed_labels(scheduler: str) -> Mapping[str, str]:
    """Cached, so that tasks share their labels."""
    return {OBSERVED: scheduler}


def pod_name(pod: Pod) -> str:
    """Return NAMESPACE/NAME."""
    return f"{pod.metadata.namespace}/{pod.metadata.name}"


def age_key(pod: Pod) -> tuple[str, str, str]:
    """Return the key that sorts older pods first."""
    return pod.metadata.creation_timestamp or "", pod.metadata.namespace, pod.metadata.name
