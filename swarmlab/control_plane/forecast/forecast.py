"""Computes forecasts: simulates a change and compares the placements before and after."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.forecast.what_if import apply_what_if, describe_what_if
from swarmlab.control_plane.manager.controlapi.lookup import get_object
from swarmlab.control_plane.manager.controlapi.nodes import Managers
from swarmlab.control_plane.virtual.virtual_cluster import DecisionState, VirtualCluster
from swarmlab.formats.kubernetes.store_labels import is_kubernetes
from swarmlab.framework.store import Committed, Snapshot, apply
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.mounts import find_local_volumes
from swarmlab.scheduling.facts.task_states import is_pending
from swarmlab.scheduling.orchestrator.update import IN_PROGRESS
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node

#: Shorter waits and outages are part of a normal change: a task starts when another one has stopped.
LONG_WAIT = api.Duration(10 * api.SECOND)
NO_QUORUM = "the managers have no quorum"


class DisruptionTracker:
    """Follows a simulation from now on. The state at its end does not show what was undone, as by a rollback."""

    def __init__(self, cluster: VirtualCluster) -> None:
        self._cluster = cluster
        #: {service: its largest number of tasks that waited long for a node at the same time, with the reason}
        self.pending: dict[api.ServiceId, api.Unplaced] = {}
        #: {service: {task without a suitable node: since when}}
        self._waiting: dict[api.ServiceId, dict[api.TaskId, api.Instant]] = {}
        self._running: Counter[api.ServiceId] = Counter()
        #: {service of which no task runs: since when}
        self._down: dict[api.ServiceId, api.Instant] = {}
        #: {service: longest time in which none of its tasks ran, though some did before and after}
        self._outages: dict[api.ServiceId, api.Duration] = {}
        #: Nodes on which tasks have stopped in the last commit with a stop.
        self._freed_nodes: set[api.NodeId] = set()
        #: Services of which a waiting task was placed after tasks had stopped on several nodes at once.
        self._racing: set[str] = set()
        for task in cluster.view.tasks():
            self._running[task.service_id] += _runs(task)
        cluster.subscribe(self._on_commit)

    def outages(self) -> Iterator[str]:
        """Return a note for each service of which no task runs for long."""
        view = self._cluster.view
        for service_id, span in sorted(self._outages.items()):
            service = view.service(service_id)
            if service is not None and span >= LONG_WAIT:
                yield f"{service.spec.annotations.name}: for {span / api.SECOND:g} s, none of its tasks runs"

    def races(self) -> Iterator[str]:
        """Return a note for each service whose nodes depend on the order of stops. Real ones never coincide."""
        for name in sorted(self._racing):
            yield f"{name}: a pending task takes the first free capacity, which may be on another node"

    def _on_commit(self, event: Committed) -> None:
        now = self._cluster.events.now
        freed_nodes = set[api.NodeId]()
        for change in event.changes:
            old = change.old if isinstance(change.old, api.Task) else None
            new = change.object if isinstance(change.object, api.Task) else None
            if old is None and new is None:
                continue
            task = new or old
            assert task is not None
            self._count_running(
                task.service_id, (new is not None and _runs(new)) - (old is not None and _runs(old)), now
            )
            if old is not None and new is not None:
                if _runs(old) and not _runs(new):
                    freed_nodes.add(old.node_id)
                elif _waits(old) and new.node_id != old.node_id and len(self._freed_nodes) > 1:
                    self._racing.add(new.service_annotations.name)
            waiting = self._waiting.setdefault(task.service_id, {})
            if new is not None and _waits(new):
                waiting.setdefault(new.id, now)
            elif task.id in waiting:
                self._record(task, now)
                del waiting[task.id]
        self._freed_nodes = freed_nodes or self._freed_nodes

    def _count_running(self, service_id: api.ServiceId, difference: int, now: api.Instant) -> None:
        if not difference or not service_id:
            return
        self._running[service_id] += difference
        if not self._running[service_id]:
            self._down[service_id] = now
        elif service_id in self._down:
            span = api.between(self._down.pop(service_id), now)
            self._outages[service_id] = max(span, self._outages.get(service_id, span))

    def _record(self, task: api.Task, now: api.Instant) -> None:
        """Record the tasks of a service that have waited long, when the first of them stops waiting."""
        long = [name for name, since in self._waiting[task.service_id].items() if api.between(since, now) >= LONG_WAIT]
        known = self.pending.get(task.service_id)
        if task.id not in long or (known is not None and known.tasks >= len(long)):
            return
        before = self._cluster.view.task(task.id) or task
        self.pending[task.service_id] = api.Unplaced(
            service_id=task.service_id,
            service_name=task.service_annotations.name,
            tasks=len(long),
            reason=before.status.err or task.status.err,
            shortages=self._cluster.scheduler.shortages(task.id),
        )


def _runs(task: api.Task) -> bool:
    return task.status.state == api.TaskState.RUNNING


def _waits(task: api.Task) -> bool:
    """Return whether the scheduler has found no node for the task."""
    return task.status.state == api.TaskState.PENDING and bool(task.status.err) and is_pending(task)


#: Returns a new host: that of the manager, or one with another strategy and its parameters.
Hosts = Callable[[str, Any], Host]

_FAILED_UPDATES = {
    api.UpdateState.PAUSED: "the update is paused",
    api.UpdateState.ROLLBACK_PAUSED: "the rollback is paused",
    api.UpdateState.ROLLBACK_STARTED: "the update is rolled back",
    api.UpdateState.ROLLBACK_COMPLETED: "the update is rolled back",
}

#: Position of a task: a slot of a service, or a node for global services.
_Position = tuple[api.ServiceId, int, api.NodeId]


def compute_forecasts(
    state: DecisionState, what: api.WhatIf, hosts: Hosts, managers: Managers = MappingProxyType({})
) -> tuple[api.Forecast, ...]:
    """Predict the effect of a change: one forecast, or one for each node of `failed` with `each`.

    Changes that are under way continue in the simulation, and a note says so. Another strategy starts as in a manager
    that was started with it. `managers` are all members of the Raft group: nothing happens without their quorum.

    Raises:
        NotFound: A node, a service or a strategy does not exist.
        InvalidSpec: The change is not valid.
        Unsupported: The cluster is Kubernetes.
    """
    view = state.snapshot
    if is_kubernetes(view.cluster()):
        raise api.Unsupported("nothing is predicted for Kubernetes: its controllers are not simulated")
    _check_combination(what)
    if what.strategy:
        return (_run_forecast(what, state, hosts(what.strategy, what.parameters), afresh=True),)
    host = hosts("", None)

    def predict(case: api.WhatIf) -> api.Forecast:
        return _predict_lost_quorum(case, state, host, managers) or _run_forecast(case, state, host)

    if not what.each:
        return (predict(what),)
    chosen = what.failed or tuple(node.id for node in view.nodes() if node.status.state != api.NodeState.DOWN)
    return tuple(predict(api.WhatIf(failed=(node_id,))) for node_id in chosen)


def _check_combination(what: api.WhatIf) -> None:
    others = (what.specs, what.replicas, what.drained, what.added)
    if what.strategy and any((*others, what.failed, what.each)):
        raise api.InvalidSpec(f"strategy {what.strategy} together with another change, wanted: only one of them")
    if what.each and any(others):
        raise api.InvalidSpec("the loss of each node together with another change, wanted: only one of them")


def _predict_lost_quorum(what: api.WhatIf, state: DecisionState, host: Host, managers: Managers) -> api.Forecast | None:
    """Return the forecast of a loss that ends the quorum: the tasks of the lost nodes end, and nothing else happens."""
    reachable = {node for node, status in managers.items() if status.reachability is api.Reachability.REACHABLE}
    # On the leader, only a manager without a vote is of unknown reachability.
    voters = sum(status.reachability is not api.Reachability.UNKNOWN for status in managers.values())
    left, needed = len(reachable.difference(what.failed)), voters // 2 + 1
    if left >= needed or reachable.isdisjoint(what.failed):
        return None
    view = state.snapshot
    lost = [
        task
        for node_id in dict.fromkeys(what.failed)
        for task in view.tasks_on(get_object(view, api.Node, node_id).id)
        if occupies_node(task) and is_active(task)
    ]
    ended = apply(view, [(api.Delete(api.Task, task.id),) for task in lost], state.now, view.version)
    # Only a task with a slot would get another node.
    stranded = Counter((task.service_annotations.name, task.service_id) for task in lost if task.slot)
    about, pending = describe_what_if(what, view), _pending_by_service(view)
    unplaced = []
    for (name, service_id), tasks in sorted(stranded.items()):
        before = len(pending.get(service_id, ()))
        unplaced.append(
            api.Unplaced(
                service_id=service_id, service_name=name, tasks=before + tasks, before=before, reason=NO_QUORUM
            )
        )
    # The notes name no node, so that the losses of several managers share them.
    cause = f"a quorum needs {needed} of the {len(managers)} managers, and {left or 'none'} would answer"
    if len(managers) == 1:
        cause = "the cluster has only one manager"
    return api.Forecast(
        about=about,
        version=view.version,
        strategy=host.strategy.name,
        shifts=tuple(_shifts(view, ended.snapshot)),
        unplaced=tuple(unplaced),
        notes=(cause, "without a quorum, other tasks keep running, but none restarts or moves"),
        loses_quorum=True,
    )


def _run_forecast(what: api.WhatIf, state: DecisionState, host: Host, *, afresh: bool = False) -> api.Forecast:
    """Apply the change to a branch of the cluster, run it until it is idle, and return the differences."""
    before, faults = state.snapshot, set[str]()

    def on_record(_: api.Duration, __: str, event: str, fields: Mapping[str, Any]) -> None:
        if event == "plugin-failed":
            faults.add(str(fields["error"]))

    cluster = VirtualCluster(state, host, on_record, afresh=afresh)
    # No job ends in a forecast. A queue would find them all overdue in the end, and give up its reservations.
    cluster.scheduler.last_turn = api.after(state.now, api.MINUTE)
    notes = _unsettled_notes(before, cluster)
    tracker = DisruptionTracker(cluster)
    apply_what_if(what, cluster)
    description = describe_what_if(what, cluster.view)
    settled = cluster.run_until_idle()
    notes += _data_notes(before, cluster.view)
    return api.Forecast(
        about=description,
        version=before.version,
        strategy=host.strategy.name,
        shifts=tuple(_shifts(before, cluster.view)),
        unplaced=tuple(_unplaced(before, cluster, tracker)),
        settled=settled,
        seconds=round(api.between(state.now, cluster.last_change) / api.SECOND, 3),
        notes=(*notes, *_failed_updates(before, cluster.view), *tracker.outages(), *tracker.races(), *sorted(faults)),
    )


def _unsettled_notes(before: Snapshot, cluster: VirtualCluster) -> list[str]:
    """Return notes about changes that are already under way. Their course depends on more than the store holds."""
    notes = []
    if cluster.is_busy:
        starting = [
            task for task in before.tasks() if occupies_node(task) and task.status.state < api.TaskState.RUNNING
        ]
        count = "1 task is" if len(starting) == 1 else f"{len(starting)} tasks are"
        what = f"{count} starting, and others may be stopping" if starting else "tasks are about to start or stop"
        notes.append(f"the cluster is not at rest: {what}; the forecast includes them")
    notes += [
        f"{service.spec.annotations.name} is being updated; the forecast includes the update"
        for service in before.services()
        if service.update_status is not None and service.update_status.state in IN_PROGRESS
    ]
    return notes


def _data_notes(before: Snapshot, after: Snapshot) -> list[str]:
    """Return a note for each service of which a task with local data is replaced on another node."""
    with_data = [(task, volumes) for task in before.tasks() if (volumes := find_local_volumes(task))]
    if not with_data:
        return []
    was, now = _tasks_by_position(before), _tasks_by_position(after)
    moved = {
        task_id
        for position, tasks in was.items()
        for task_id, node in tasks.items()
        if position in now and node not in now[position].values()
    }
    notes = {
        f"{api.name_of(service)}: a moved task starts without its data at "
        f"{', '.join(target for _, _, target in volumes)}, unless all nodes share that storage"
        for task, volumes in with_data
        if task.id in moved and (service := before.service(task.service_id)) is not None
    }
    return sorted(notes)


def _failed_updates(before: Snapshot, after: Snapshot) -> Iterator[str]:
    """Return notes about updates that the change starts and that do not succeed."""
    for service in after.services():
        old, status = before.service(service.id), service.update_status
        if status is None or status.state not in _FAILED_UPDATES or (old is not None and old.update_status == status):
            continue
        yield f"{service.spec.annotations.name}: {_FAILED_UPDATES[status.state]}: {status.message}"


def _shifts(before: Snapshot, after: Snapshot) -> Iterator[api.Shift]:
    """Return where tasks start, stop and move, by service and nodes."""
    counts: Counter[tuple[api.ServiceId, api.NodeId, api.NodeId]] = Counter()
    was, now = _tasks_by_position(before), _tasks_by_position(after)
    for position in was.keys() | now.keys():
        old, new = was.get(position, {}), now.get(position, {})
        stopped = [old[name] for name in sorted(old) if name not in new]
        started = [new[name] for name in sorted(new) if name not in old]
        for number in range(max(len(stopped), len(started))):
            source = stopped[number] if number < len(stopped) else api.NodeId("")
            target = started[number] if number < len(started) else api.NodeId("")
            counts[position[0], source, target] += 1
    names = {service.id: service.spec.annotations.name for view in (before, after) for service in view.services()}
    shifts = [
        api.Shift(
            service_id=service,
            service_name=names.get(service, ""),
            from_node=source,
            from_hostname=_hostname(source, before, after),
            to_node=target,
            to_hostname=_hostname(target, before, after),
            tasks=tasks,
        )
        for (service, source, target), tasks in counts.items()
    ]
    shifts.sort(key=lambda shift: (shift.service_name, shift.service_id, shift.from_node, shift.to_node))
    return iter(shifts)


def _tasks_by_position(view: Snapshot) -> dict[_Position, dict[api.TaskId, api.NodeId]]:
    """Return {position: {active task: its node}}."""
    found: dict[_Position, dict[api.TaskId, api.NodeId]] = {}
    for task in view.tasks():
        if occupies_node(task) and is_active(task):
            position = (
                task.service_id,
                task.slot,
                task.node_id if task.service_id and not task.slot else api.NodeId(""),
            )
            found.setdefault(position, {})[task.id] = task.node_id
    return found


def _hostname(node_id: api.NodeId, *views: Snapshot) -> str:
    return next((api.node_name(node) for view in views if (node := view.node(node_id)) is not None), "")


def _pending_by_service(view: Snapshot) -> dict[api.ServiceId, list[api.Task]]:
    """Return {service: its active tasks that have no node}."""
    found: dict[api.ServiceId, list[api.Task]] = {}
    for task in view.tasks():
        if is_pending(task):
            found.setdefault(task.service_id, []).append(task)
    return found


def _unplaced(before: Snapshot, cluster: VirtualCluster, tracker: DisruptionTracker) -> list[api.Unplaced]:
    """Return the services with more pending tasks than before, at the end or for long in the meantime."""
    was, view = _pending_by_service(before), cluster.view
    found = []
    for service_id, tasks in _pending_by_service(view).items():
        if len(tasks) <= len(was.get(service_id, ())):
            continue
        service = view.service(service_id)
        [(reason, _)] = Counter(task.status.err for task in tasks).most_common(1)
        first = next(task for task in tasks if task.status.err == reason)
        found.append(
            api.Unplaced(
                service_id=service_id,
                service_name=service.spec.annotations.name if service is not None else "",
                tasks=len(tasks),
                before=len(was.get(service_id, ())),
                reason=reason,
                shortages=cluster.scheduler.shortages(first.id),
            )
        )
    at_end = {one.service_id for one in found}
    for service_id, worst in tracker.pending.items():
        earlier = len(was.get(service_id, ()))
        if service_id not in at_end and worst.tasks > earlier:
            found.append(replace(worst, before=earlier))
    return sorted(found, key=lambda one: (one.service_name, one.service_id))
