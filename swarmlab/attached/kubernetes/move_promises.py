"""What the mover of pods can promise for a service, and the writer that keeps these promises in the store."""

from collections.abc import Container, Iterable, Iterator, Mapping
from itertools import groupby

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes.messages import GATE
from swarmlab.attached.kubernetes.pod_index import OwnerKey, PodFacts, PodIndex
from swarmlab.attached.kubernetes.released_pods import HASH
from swarmlab.attached.kubernetes.workload_index import WorkloadIndex, find_selecting_groups
from swarmlab.formats.kubernetes.objects import Labels
from swarmlab.formats.kubernetes.protections import (
    find_budget_protection,
    find_misplaced_label,
    find_service_protection,
)
from swarmlab.formats.kubernetes.staying_pods import is_system_component
from swarmlab.formats.kubernetes.watchdog import AFTER_WATCHDOG
from swarmlab.formats.kubernetes.workload_objects import (
    Deployment,
    DisruptionBudget,
    KubernetesService,
    ReplicaSet,
    WorkloadObject,
)
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.moves import (
    ORDER,
    PROMISE_EXTENSION,
    START_FIRST,
    STOP_FIRST,
    MovePromise,
    promise_id,
    to_promise_resource,
)

ROLLOUT = "a rollout of its Deployment is under way"
BEING_MOVED = "one of its pods is being moved"
NOT_ALL_READY = "its Deployment does not have the wanted number of ready pods"
NOT_ACTING = "this instance does not act: another one holds the Lease, or the API server does not answer"
_NO_GATE = (
    "its pods are created without the scheduling gate, so a new one could not be sent to a node; to opt in, add "
    f"'schedulingGates: [{{name: {GATE}}}]' to the pod template of its Deployment, {AFTER_WATCHDOG}"
)
_GATE_LOSES_DATA = f"{_NO_GATE}; that replaces its only replica, and discards the data in its container"
_GATE_CAUSES_DOWNTIME = (
    "its pods are created without the scheduling gate, and adding it would cause downtime, since a rollout of its "
    "Deployment stops all pods (strategy Recreate, or maxUnavailable >= replicas)"
)
_STAYS_OUT = "it is a system component or belongs to an operator, so it should not get the scheduling gate"
_NO_DEPLOYMENT = "its ReplicaSet belongs to no Deployment"
_START_ANYWAY = (
    f"but pods are moved only by starting the new one first; the annotation {ORDER}={START_FIRST} in the pod template "
    "says that two may run together"
)
_STOPS_FIRST = f"it would have to stop first (by its label, or because of a writable volume), {_START_ANYWAY}"
_NO_SURGE = (
    f"it would have to stop first, since its Deployment has the strategy Recreate or maxSurge 0, {_START_ANYWAY}"
)
_NO_PROBE = "without a readiness probe, a new pod counts as soon as it runs"
_RESIZED = "a pod has other requests than its template; a move undoes a resize in place"
_UNAVAILABLE = "all replicas serve during a move, but Available is False, since maxUnavailable comes to 0 pods"

#: The part that all promises share.
_COMMON = MovePromise(default_order=START_FIRST)


def find_protection(pod: PodFacts, workloads: WorkloadIndex) -> str:
    """Return what forbids the release or the eviction of this pod at any time; empty if nothing does."""
    if unread := [name for (namespace, _), (name, _) in workloads.unreadable.items() if namespace == pod.namespace]:
        return f"the {min(unread)} cannot be read, and may be about it"
    replica_set = workloads.replica_sets.get(pod.owner)
    new_labels = pod.labels if replica_set is None else replica_set.spec.template.metadata.labels
    services = workloads.services_of(pod.namespace, pod.labels)
    why = find_service_protection(services, new_labels, can_leave_address=pod.can_leave_address)
    return why or find_budget_protection(workloads.budgets.group((pod.namespace, "")), pod.labels)


def _find_shortage(budget: DisruptionBudget) -> str:
    """Return why the budget would refuse an eviction although a further pod is ready; empty if it would not."""
    name, status = budget.metadata.name, budget.status
    if failure := next((each for each in status.conditions if each.reason == "SyncFailed"), None):
        return f"the disruption budget {name} allows no eviction, since it cannot be computed: {failure.message}"
    if status.observed_generation < budget.metadata.generation:
        return f"the disruption budget {name} has not been computed yet"
    if status.current_healthy < status.desired_healthy:
        return f"the disruption budget {name} needs {status.desired_healthy} ready pods, and has fewer"
    return ""


def make_promise(
    pod: PodFacts,
    pods: PodIndex,
    workloads: WorkloadIndex,
    *,
    is_moving: bool = False,
    is_return: bool = False,
    assumes_gate: bool = False,
) -> MovePromise:
    """Return the promise for the service of this pod.

    `is_moving`: a pod of its ReplicaSet is being moved. `is_return`: a failed pod moves back, and may be unready.
    `assumes_gate`: as if its template had the gate.
    """
    if pod.objection and not pod.is_protected:
        return replace(_COMMON, objection=pod.objection)
    # Only with `picks_task`, the end of an objection leads to a new plan.
    promise = replace(_COMMON, picks_task=True)
    if workloads.error:
        return replace(promise, objection=workloads.error)
    replica_set = workloads.replica_sets.get(pod.owner)
    if replica_set is None:
        return replace(promise, objection="its ReplicaSet does not exist")
    deployment = workloads.deployments.get(replica_set.owner)
    if deployment is None:
        return replace(promise, objection=_NO_DEPLOYMENT)
    if not (replica_set.spec.template.spec.has_gate or assumes_gate):
        is_system = is_system_component(pod.namespace, replica_set.spec.template.spec.priority_class_name)
        if is_system or deployment.metadata.owner_references:
            why = _STAYS_OUT
        elif deployment.stops_all_pods:
            why = _GATE_CAUSES_DOWNTIME
        else:
            why = _GATE_LOSES_DATA if deployment.spec.replicas == 1 else _NO_GATE
        return replace(_COMMON, objection=why, if_opted_in=make_promise(pod, pods, workloads, assumes_gate=True))
    gates = (gate.get("name") for gate in replica_set.spec.template.spec.scheduling_gates)
    if other := next((name for name in gates if name != GATE), None):
        return replace(_COMMON, objection=f"its template has the further gate {other}, which may hold a new pod back")
    replicas = pods.replicas_of(pod.owner)
    protected = dict(_find_protected(replicas, workloads))
    if protected and len(protected) == len(replicas):
        return replace(promise, objection=next(iter(protected.values())))
    if pod.uid in protected:
        pod = replicas[min(replicas.keys() - protected.keys())]
    if why := _find_objection(pod, pods, workloads, replica_set, deployment, is_moving=is_moving, is_return=is_return):
        return replace(promise, objection=why)
    return replace(
        promise,
        staying_tasks=protected,
        surges=deployment.surges,
        default_order=START_FIRST if deployment.surges else STOP_FIRST,
        refused_orders={STOP_FIRST: _STOPS_FIRST if deployment.surges else _NO_SURGE},
        notes=(() if replica_set.spec.template.spec.has_probe else (_NO_PROBE,))
        + ((_UNAVAILABLE,) if deployment.needs_all_replicas else ())
        + ((_RESIZED,) if _has_other_requests(replicas.values(), replica_set) else ()),
    )


def _has_other_requests(replicas: Iterable[PodFacts], replica_set: ReplicaSet) -> bool:
    """Return whether a replica lacks a request of the template. Further ones may be defaults of its namespace."""
    return any(
        not each.resources.requests.items() <= requests.get(each.name, {}).items()
        for requests, _ in groupby(pod.requests for pod in replicas)
        for each in replica_set.spec.template.spec.containers
    )


def _find_protected(replicas: Mapping[str, PodFacts], workloads: WorkloadIndex) -> Iterator[tuple[str, str]]:
    """Yield (uid, why) of the replicas that must stay. A Service or a budget may select single ones, as a leader."""
    last, why = None, ""
    for uid in sorted(replicas):
        pod = replicas[uid]
        if last != (pod.labels, pod.can_leave_address):
            last, why = (pod.labels, pod.can_leave_address), find_protection(pod, workloads)
        if pod.objection or why:
            yield uid, pod.objection or why


def _find_objection(
    pod: PodFacts,
    pods: PodIndex,
    workloads: WorkloadIndex,
    replica_set: ReplicaSet,
    deployment: Deployment,
    *,
    is_moving: bool,
    is_return: bool,
) -> str:
    """Return why no pod of a Deployment that has opted in can be moved now; empty if one can."""
    if deployment.metadata.deletion_timestamp or replica_set.metadata.deletion_timestamp:
        return "its Deployment or ReplicaSet is being deleted"
    if HASH not in replica_set.spec.selector.match_labels or HASH in deployment.spec.selector.match_labels:
        return f"its ReplicaSet does not differ from its Deployment by the label {HASH}, so no pod can leave it"
    if why := find_misplaced_label(deployment.metadata, replica_set.spec.template.metadata):
        return why
    if workloads.is_rolling(deployment, replica_set):
        return ROLLOUT
    if is_moving:
        return BEING_MOVED
    if replica_set.failure:
        return f"its ReplicaSet cannot create a pod: {replica_set.failure}"
    if is_return and not pod.is_ready:
        return "" if len(pods.replicas_of(pod.owner)) == deployment.spec.replicas else NOT_ALL_READY
    if not has_ready_replicas(pods, replica_set, deployment):
        return NOT_ALL_READY
    return next(filter(None, map(_find_shortage, workloads.budgets_of(pod.namespace, pod.labels))), "")


def has_ready_replicas(pods: PodIndex, replica_set: ReplicaSet, deployment: Deployment) -> bool:
    """Return whether the ReplicaSet has exactly the pods that the Deployment wants now, and all are ready."""
    replicas = pods.replicas_of(replica_set.key)
    return (
        deployment.status.observed_generation >= deployment.metadata.generation
        and len(replicas) == replica_set.spec.replicas == deployment.spec.replicas
        and all(each.is_ready for each in replicas.values())
    )


class PromiseWriter:
    """Finds the promises that differ from those in the store. The cost grows with the changes, not with the cluster."""

    def __init__(self, pods: PodIndex, workloads: WorkloadIndex) -> None:
        self._pods, self._workloads = pods, workloads
        #: {service: one of its pods}, and {ReplicaSet: the services of its pods}.
        self._samples: dict[api.ServiceId, PodFacts] = {}
        self._services: dict[OwnerKey, dict[api.ServiceId, None]] = {}
        #: The labels of the replicas of each sample; mostly a single set.
        self._labels: dict[api.ServiceId, list[Labels]] = {}
        self._stale: dict[api.ServiceId, None] = {}

    def mark_services(self, services: Iterable[api.ServiceId]) -> None:
        """Check the promises of these services again. They may be new or gone."""
        self._stale.update(dict.fromkeys(services))

    def mark_commit(self, changes: Iterable[api.Change]) -> None:
        """Check the promises of the services again that have changed, or have a new task."""
        for change in changes:
            if isinstance(change.object, api.Service):
                self._stale[change.object.id] = None
            elif isinstance(change.object, api.Task) and change.kind == api.ChangeKind.CREATED:
                self._stale[change.object.service_id] = None

    def mark_all(self) -> None:
        """Check all promises again."""
        self.mark_services(self._samples)

    def mark_owner(self, owner: OwnerKey) -> None:
        """Check the promises for the pods of this ReplicaSet again."""
        self.mark_services(self._services.get(owner, ()))

    def mark_objects(self, changed: Iterable[WorkloadObject]) -> None:
        """Check the promises again that these objects may change."""
        selecting: dict[OwnerKey, list[KubernetesService | DisruptionBudget]] = {}
        for each in changed:
            if isinstance(each, KubernetesService | DisruptionBudget):
                if each.group is not None:
                    selecting.setdefault(each.group, []).append(each)
                continue
            self.mark_owner(each.key)
            for replica_set in self._workloads.replica_sets.group(
                each.key if isinstance(each, Deployment) else each.owner
            ):
                self.mark_owner(replica_set.key)
        for service, pod in self._samples.items() if selecting else ():
            for labels in self._labels[service]:
                groups = (selecting.get(key, ()) for key in find_selecting_groups(pod.namespace, labels))
                if any(each.selects(labels) for group in groups for each in group):
                    self._stale[service] = None

    def pop_changes(self, view: Snapshot, moving: Container[OwnerKey], only_on_request: str) -> api.Changes:
        """Return the changes of the marked promises. `moving`: the ReplicaSets of which a pod is being moved."""
        stale, self._stale = self._stale, {}
        actions = [action for each in sorted(stale) for action in self._check(each, view, moving, only_on_request)]
        if actions and view.get(api.Extension, PROMISE_EXTENSION.id) is None:
            actions.insert(0, api.Create(PROMISE_EXTENSION))
        return api.Changes(tuple((action,) for action in actions))

    def _check(
        self, service: api.ServiceId, view: Snapshot, moving: Container[OwnerKey], only_on_request: str
    ) -> Iterator[api.Action]:
        stored, pod = view.get(api.Resource, promise_id(service)), self._update_sample(service, view)
        if pod is None:
            if stored is not None and view.service(service) is None:
                yield api.Delete(api.Resource, stored.id)
            return
        promise = make_promise(pod, self._pods, self._workloads, is_moving=pod.owner in moving)
        wanted = to_promise_resource(
            service, promise if promise.objection else replace(promise, only_on_request=only_on_request)
        )
        if stored is None:
            yield api.Create(wanted)
        elif stored.payload != wanted.payload:
            yield api.Update(replace(stored, payload=wanted.payload))

    def _update_sample(self, service: api.ServiceId, view: Snapshot) -> PodFacts | None:
        """Return a pod of the service, as it is now; None if it has none."""
        before = self._samples.pop(service, None)
        self._labels.pop(service, None)
        if before is not None and (services := self._services.get(before.owner)) is not None:
            services.pop(service, None)
            if not services:
                del self._services[before.owner]
        task = view.task(api.TaskId(before.uid)) if before is not None else None
        pod = self._pods.get(task.id) if task is not None and task.service_id == service else None
        if pod is None and view.service(service) is not None:
            pod = next(filter(None, (self._pods.get(task.id) for task in view.tasks_of(service))), None)
        if pod is not None:
            self._samples[service] = pod
            replicas = self._pods.replicas_of(pod.owner).values()
            self._labels[service] = [labels for labels, _ in groupby(each.labels for each in replicas)]
            if pod.replica_set:
                self._services.setdefault(pod.owner, {})[service] = None
        return pod
