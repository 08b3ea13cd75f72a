"""Follows each task from its arrival to the release of its resources, and writes its row of `task_periods.csv`."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.formats.kubernetes.rules import pod_rules
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.laboratory.experiment.period_tables import LABEL, RESOURCE, TASKS, Cells, PackedTable, TablePacker
from swarmlab.laboratory.traces.files.csv_cells import to_csv_cell
from swarmlab.laboratory.traces.trace import amounts
from swarmlab.scheduling.facts.job_labels import JOB_LABEL, NOT_PREEMPTED, PREEMPTED, STOPPED
from swarmlab.scheduling.facts.node_availability import is_asleep
from swarmlab.scheduling.facts.task_states import is_excluded, is_live, node_is_lost, reservations
from swarmlab.scheduling.moves import MOVE_FROM, is_move, predecessor_of

# Read for every task of every commit: a name of the module is faster than one of the class.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE
_CREATED, _UPDATED = api.ChangeKind.CREATED, api.ChangeKind.UPDATED
#: Prefix of the labels in which swarmlab stores settings and progress.
_INTERNAL = "swarmlab."
#: Most entries of the cache of properties. A workload may have a kind for each task.
_MAX_CACHED = 2000


@dataclass(frozen=True, slots=True, eq=False)
class _Properties:
    """The cells that equal tasks share, and their source."""

    task: api.Task
    cells: Cells


@dataclass(slots=True)
class TaskStay:
    """A row that is still open. The times are instants."""

    task: str
    properties: _Properties
    arrival: int
    job: str = ""
    predecessor: str = ""
    arrival_cause: str = "new"
    slot: int | str = ""
    #: As a cell of CSV.
    node: str = ""
    placed: int | None = None
    start: int | None = None
    end: int = 0
    #: Empty until the end.
    end_cause: str = ""
    #: Whether its machine has failed under it.
    is_cut: bool = False
    #: When its wait ended without a node, if the pending times count that wait.
    waited_until: int | None = None


class TaskPeriods:
    """Keeps only the tasks that wait or hold resources. `spool` is as for `TablePacker`."""

    def __init__(self, cluster: ObservedCluster, spool: Path | None) -> None:
        self._cluster, self._events = cluster, cluster.events
        self._packer = TablePacker(TASKS, spool)
        self._open: dict[api.TaskId, TaskStay] = {}
        #: {service: {slot, or node of a global one: its newest task}}
        self._newest: dict[api.ServiceId, dict[int | str, api.TaskId]] = {}
        #: {(name of the service or kind, labels of the task itself): properties of the last such task}
        self._properties: dict[tuple[object, ...], _Properties] = {}
        self._node_cells: dict[api.NodeId, str] = {}
        self._has_start_delays = bool(cluster.host.hooks.start_delays)

    def on_commit(self, event: Committed) -> None:
        """Follow the changes of tasks, and the losses of nodes."""
        now, removed = self._events.now, []
        for change in event.changes:
            new = change.object
            if type(new) is api.Task:
                if change.kind is _CREATED:
                    self._add_task(new, event.view, now)
                elif change.kind is _UPDATED:
                    self._update_task(new, change.old, event.view, now)
                else:
                    removed.append(new)
            elif type(new) is api.Node and node_is_lost(event.view.node(new.id)):
                self._end_tasks_on(new.id, event.view, now)
            elif type(new) is api.Service and change.kind is api.ChangeKind.REMOVED:
                self._newest.pop(new.id, None)
        for task in removed:  # They come last, since a successor in the same commit gives the cause.
            self._remove_task(task, now)

    def on_power_loss(self, node_id: api.NodeId) -> None:
        """Mark the tasks of a machine that fails."""
        for task in self._cluster.view.tasks_on(node_id):
            if (stay := self._open.get(task.id)) is not None and stay.placed is not None:
                stay.is_cut = True

    def finish_tasks(self, ends: Mapping[api.TaskId, int]) -> None:
        """Write the rows of running tasks that finish at these later instants."""
        for name, end in ends.items():
            self.write(self._open.pop(name), end, "finished")

    def finish(self, last_chance: int) -> PackedTable:
        """End the open rows now, and return the table. A task that is still pending has waited until `last_chance`."""
        now = self._events.now
        for name in list(self._open):
            stay, task = self._open.pop(name), self._cluster.view.task(name)
            stay.waited_until = stay.end if stay.end_cause else last_chance
            if task is None or not is_excluded(task):
                self.write(stay, now, "rejected" if task and self.is_rejected(task, stay) else "run_ended")
        return self._packer.finish()

    def is_rejected(self, _task: api.Task, _stay: TaskStay, /) -> bool:
        """Return whether a task fits on no machine. Only a trace has that information."""
        return False

    # --- rows

    def begin(self, task: api.Task, arrival: int, mode: str = "standalone") -> TaskStay:
        """Return the row of a task that arrives."""
        labels, service = task.annotations.labels, task.service_annotations
        key = (service.name, *[item for item in labels.items() if not item[0].startswith(_INTERNAL)])
        known = self._properties.get(key)
        if known is None or not _has_same_properties(known.task, task) or known.cells["mode"] != mode:
            if len(self._properties) == _MAX_CACHED:
                self._properties.clear()
            cells = to_cells(reservations(task.spec), _read_labels(task))
            known = self._properties[key] = _Properties(task, {"service": service.name, "mode": mode, **cells})
        return TaskStay(task.id, known, arrival, labels.get(JOB_LABEL, ""))

    def place(self, stay: TaskStay, node_id: api.NodeId, now: int) -> None:
        """Record that a task gets its node."""
        if node_id not in self._node_cells:
            node = self._cluster.view.node(node_id)
            self._node_cells[node_id] = to_csv_cell(api.node_name(node) if node else "")
        stay.node, stay.placed = self._node_cells[node_id], now

    def write(self, stay: TaskStay, now: int, cause: str) -> None:
        """Write the row of a task that holds no resources from now on. `cause` counts unless it has ended before."""
        zero = self._events.start
        # Most tasks have only two different times, and their text takes half of the time of a row.
        arrival, last = repr((stay.arrival - zero) / 1e9), repr((now - zero) / 1e9)
        placed = start = release = ""
        if stay.placed is not None:
            placed, release = arrival if stay.placed == stay.arrival else repr((stay.placed - zero) / 1e9), last
        if stay.start is not None:
            start = placed if stay.start == stay.placed else repr((stay.start - zero) / 1e9)
        end = repr((stay.end - zero) / 1e9) if stay.end_cause else last
        job = stay.job and to_csv_cell(stay.job)
        line = (
            f"{stay.task},{stay.predecessor},{job},{stay.slot},{stay.node},{arrival},{placed},{start},{end},{release},"
            f"{self._to_pending_cell(stay, now)},{stay.arrival_cause},{stay.end_cause or cause}"
        )
        self._packer.add(line, stay.properties, _to_shared_cells)

    def _to_pending_cell(self, stay: TaskStay, now: int) -> str:
        """Return the seconds that the metrics of pending times count for a task; empty if they do not count it."""
        if stay.arrival_cause in ("move", "restart"):
            return ""
        end = stay.end if stay.end_cause else now
        if stay.placed is None:
            is_withdrawn = stay.waited_until is None and stay.properties.cells["mode"] != "standalone"
            until = end if is_withdrawn else stay.waited_until
        elif self._has_start_delays:
            until = end if stay.start is None else stay.start
        else:
            until = stay.placed
        return "" if until is None or until < stay.arrival else repr((until - stay.arrival) / 1e9)

    # --- commits

    def _add_task(self, task: api.Task, view: Snapshot, now: int) -> None:
        if task.service_id:
            stay = self.begin(task, now, _name_mode(view.service(task.service_id)))
            self._link_replica(task, stay)
        else:
            stay = self.begin(task, now)
            if "." in task.id:
                self._link_standalone(stay, now)
        self._open[task.id] = stay
        if task.status.state < _ASSIGNED:
            return
        stay.arrival_cause = "restart" if stay.predecessor else "initial"
        if (earlier := self._open.get(api.TaskId(stay.predecessor))) is not None:
            _end(earlier, now, "node_off" if is_asleep(view.node(task.node_id)) else "node_lost")
        self._update_task(task, None, view, now)

    def _link_replica(self, task: api.Task, stay: TaskStay) -> None:
        is_global = stay.properties.cells["mode"] in ("global", "global-job") and not task.slot
        stay.slot = "" if is_global else task.slot
        newest, key = self._newest.setdefault(task.service_id, {}), task.node_id if is_global else task.slot
        # A task that restarts in place inherits the labels of an earlier move.
        named = predecessor_of(task) if task.status.state < _ASSIGNED else ""
        stay.predecessor = named or newest.get(key, "")
        newest[key] = task.id
        if stay.predecessor:
            stay.arrival_cause = "move" if is_move(task) else "replacement"

    def _link_standalone(self, stay: TaskStay, now: int) -> None:
        """Find the task that the player has created again. The n-th successor of "t7" is "t7.n"."""
        base, _, turn = stay.task.partition(".")
        name = api.TaskId(base if turn == "1" else f"{base}.{int(turn) - 1}")
        stay.arrival_cause = "replacement"
        if self._open.get(name) is None and "x" in base:  # An elastic job has grown.
            return
        stay.predecessor = name
        if (earlier := self._open.get(name)) is not None:
            _end(earlier, now, "node_lost" if earlier.is_cut else "peer_lost")

    def _update_task(self, task: api.Task, old: object, view: Snapshot, now: int) -> None:
        stay, state = self._open.get(task.id), task.status.state
        if stay is None:
            return
        if stay.placed is None:
            if type(old) is api.Task and old.status.cause and is_excluded(old):
                stay.arrival = now  # It has only stood by on its node.
                if not is_live(task):
                    del self._open[task.id]
                    return
            if _ASSIGNED <= state <= _RUNNING:
                self.place(stay, task.node_id, now)
        if state is _RUNNING and stay.start is None and not stay.end_cause:
            stay.start = now
        if (state > _RUNNING or task.desired_state > _COMPLETE) and not stay.end_cause:
            _end(stay, now, self._find_cause(task, stay, view))
        if state > _RUNNING:
            self.write(self._open.pop(task.id), now, "")

    def _find_cause(self, task: api.Task, stay: TaskStay, view: Snapshot) -> str:
        """Return why a task has stopped, or is requested to."""
        state, labels = task.status.state, task.annotations.labels
        if task.status.message == PREEMPTED or (STOPPED in labels and not is_live(task)):
            return "resized" if NOT_PREEMPTED in labels else "preempted"
        if task.desired_state is api.TaskState.REMOVE:
            self._forget_slot(task)
            return "scaled_down"
        if state is _COMPLETE:
            return "finished"
        if state is api.TaskState.ORPHANED or (state > _RUNNING and stay.is_cut):
            return "node_lost"
        if state in (api.TaskState.FAILED, api.TaskState.REJECTED):
            return "failed"
        return _find_shutdown_cause(task, view)

    def _forget_slot(self, task: api.Task) -> None:
        """Let the next task of the slot be a new replica."""
        newest = self._newest.get(task.service_id, {})
        if newest.get(task.slot) == task.id:
            del newest[task.slot]

    def _end_tasks_on(self, node_id: api.NodeId, view: Snapshot, now: int) -> None:
        for task in view.tasks_on(node_id):
            if (stay := self._open.get(task.id)) is not None and stay.placed is not None:
                _end(stay, now, "node_lost")

    def _remove_task(self, task: api.Task, now: int) -> None:
        stay = self._open.pop(task.id, None)
        if stay is None:
            return
        if not task.service_id:
            self.write(stay, now, "cancelled" if stay.start is None else "finished")
        elif not is_excluded(task):
            if not stay.end_cause:
                self._forget_slot(task)
            self.write(stay, now, "scaled_down")


def _end(stay: TaskStay, now: int, cause: str) -> None:
    if not stay.end_cause:
        stay.end, stay.end_cause = now, cause


def _find_shutdown_cause(task: api.Task, view: Snapshot) -> str:
    """Return why an orchestrator stops a task."""
    node, service = view.node(task.node_id), view.service(task.service_id)
    slot = view.tasks_in(task.service_id, task.slot) if task.slot else ()
    if any(other.annotations.labels.get(MOVE_FROM) == task.id and is_live(other) for other in slot):
        return "moved"
    if node is not None and node.spec.availability is api.Availability.DRAIN:
        return "drained"
    is_outdated = service is not None and service.spec_version != task.spec_version and service.spec.task != task.spec
    return "updated" if is_outdated else "stopped"


def _name_mode(service: api.Service | None) -> str:
    if service is None:
        return api.Mode.REPLICATED.value
    mode = api.mode_of(service.spec)
    return (api.Mode.GLOBAL if is_node_bound(service) else mode).value


def _has_same_properties(one: api.Task, other: api.Task) -> bool:
    if one.spec is not other.spec and reservations(one.spec) != reservations(other.spec):
        return False
    return one.service_annotations is other.service_annotations or _read_labels(one) == _read_labels(other)


def _read_labels(task: api.Task) -> dict[str, str]:
    labels = {**task.service_annotations.labels, **task.annotations.labels}
    with suppress(api.InvalidSpec):  # The scheduler reports an invalid label.
        if rules := pod_rules(labels):
            labels = {**rules.labels, **labels}
    return {key: value for key, value in labels.items() if not key.startswith(_INTERNAL)}


def _to_shared_cells(properties: _Properties) -> Cells:
    return properties.cells


def to_cells(resources: api.Resources, labels: Mapping[str, str]) -> Cells:
    """Return the cells with the resources and labels of a task or node."""
    found = amounts(resources)
    cells: dict[str, str | int | float] = {"cpus": found.pop("cpus"), "memory": resources.memory_bytes}
    cells |= {RESOURCE + name: int(amount) for name, amount in found.items() if name != "memory"}
    return cells | {LABEL + key: value for key, value in labels.items() if not key.startswith(_INTERNAL)}
