"""Converts a recording of a live cluster to a trace: the workload and the failures of nodes.

A task arrives when a service is created or grows. It ends when the service shrinks, or when it ends by itself; the task
that replaces it then is a new arrival. Replacements after a move, an update or the loss of a node are not part of the
workload: the cluster that runs the trace makes its own.
"""

from collections import Counter, defaultdict
from pathlib import Path

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.disk.recording import frames_of
from swarmlab.manager.recording.frames import AnyFrame, Gap, RecordingEnd
from swarmlab.manager.recording.history import HistoryStep, RecordedHistory, SlotPosition, slot_position
from swarmlab.traces.cluster_objects import NodeLabels, task_kind, trace_machine
from swarmlab.traces.formats.detection import TraceReader
from swarmlab.traces.machines import MachineRecord, machines_over_time
from swarmlab.traces.trace import (
    ENDLESS,
    SkippedRows,
    TaskKind,
    Trace,
    TraceMachine,
    build_trace,
    deduplicate_names,
)


class _RecordedTask(Struct):
    """Task of the workload. It may cover several tasks of the cluster that replaced each other."""

    kind: int
    at: int
    started: int | None = None
    lifetime: int = ENDLESS


def read_recording(path: Path) -> Trace:
    """Read a recording of `swarmlab record` as a trace.

    Raises:
        InvalidSpec: The file is not a recording, or is damaged.
    """
    try:
        last: AnyFrame | None = None
        missed = 0
        for last in frames_of(path):
            missed += last.commits if isinstance(last, Gap) else 0
        trace = _HistoryReader(RecordedHistory(lambda: frames_of(path))).trace(path.name.partition(".")[0])
    except api.StateError as error:
        raise api.InvalidSpec(str(error)) from error
    report = SkippedRows()
    if not isinstance(last, RecordingEnd):
        report.note(f"{path}: the recording was cut off; its complete part was read")
    if missed:
        report.note(f"{path}: {missed} commits are missing: the recording was written too slowly")
    trace.about |= report.about()
    return trace


class _HistoryReader:
    """Collects the tasks and machine events from the history of a recorded cluster."""

    def __init__(self, history: RecordedHistory) -> None:
        self._history = history
        self._start = history.began.at
        self._kinds: list[TaskKind] = []
        #: {service: indices of its kinds}
        self._kinds_of: defaultdict[api.ServiceId, list[int]] = defaultdict(list)
        self._labels: NodeLabels = {}
        self._tasks: list[_RecordedTask] = []
        #: {slot: its current task}
        self._present: dict[SlotPosition, _RecordedTask] = {}
        self._count: Counter[api.ServiceId] = Counter()
        #: The last state of each node that has sent its description.
        self._nodes: dict[str, api.Node] = {}
        self._records: list[MachineRecord] = []

    def trace(self, name: str) -> Trace:
        view = self._history.view
        for node in view.nodes():
            self._process_node(node, api.Duration(0))
        for task in view.tasks():
            service = view.service(task.service_id)
            if service is not None:
                self._process_task(task, None, service, self._start)
        for step in self._history.steps():
            self._process_step(step)
        kinds = deduplicate_names(self._kinds)
        place = np.array([recorded.kind for recorded in self._tasks], dtype=np.int32)
        machines, events = machines_over_time(self._records)
        hostnames = Counter(map(api.node_name, self._nodes.values()))
        return build_trace(
            name,
            kinds,
            np.array([recorded.at for recorded in self._tasks], dtype=np.int64),
            place,
            np.array([recorded.lifetime for recorded in self._tasks], dtype=np.int64),
            place,
            machines=[self._machine(machine, hostnames) for machine in machines],
            events=events,
            about={"format": "recording", "seconds": (self._history.end - self._start) / 1e9},
        )

    def _process_step(self, step: HistoryStep) -> None:
        at = api.Duration(max(0, step.at - self._start))
        for change in step.changes:
            new, old = change.object, change.old
            if isinstance(new, api.Node):
                self._process_node(new, at, removed=change.kind is api.ChangeKind.REMOVED)
            elif isinstance(new, api.Task):
                service = step.after.service(new.service_id)
                if service is not None and change.kind is not api.ChangeKind.REMOVED:
                    self._process_task(new, old if isinstance(old, api.Task) else None, service, step.at)
            elif isinstance(new, api.Service) and change.kind is api.ChangeKind.REMOVED:
                self._shrink(new, 0, step.at)
            elif isinstance(new, api.Service) and new.spec.replicated is not None:
                self._shrink(new, new.spec.replicated.replicas, step.at)

    def _process_task(self, task: api.Task, old: api.Task | None, service: api.Service, at: api.Instant) -> None:
        """Add a task to the workload, unless it replaces one in the same slot."""
        place = slot_position(task)
        recorded = self._present.get(place)
        if recorded is None:
            if task.desired_state > api.TaskState.COMPLETE or task.status.state > api.TaskState.RUNNING:
                return
            wanted = service.spec.replicated
            if wanted is not None and self._count[service.id] >= wanted.replicas:
                return  # The service has enough replicas, so this task will be stopped.
            self._count[service.id] += 1
            recorded = self._present[place] = _RecordedTask(self._kind(task, service), max(0, at - self._start))
            self._tasks.append(recorded)
        if task.status.state == api.TaskState.RUNNING and recorded.started is None:
            recorded.started = at
        by_itself = task.status.state in (api.TaskState.COMPLETE, api.TaskState.FAILED) and task.desired_state <= (
            api.TaskState.COMPLETE
        )
        if by_itself and old is not None and old.status.state == api.TaskState.RUNNING:
            self._end_task(place, at)

    def _shrink(self, service: api.Service, replicas: int, at: api.Instant) -> None:
        """End the tasks of a service above its new number of replicas."""
        there = sorted(place for place in self._present if place[0] == service.id)
        for place in there[replicas:]:
            self._end_task(place, at)

    def _end_task(self, place: SlotPosition, at: api.Instant) -> None:
        recorded = self._present.pop(place)
        self._count[place[0]] -= 1
        recorded.lifetime = max(0, at - (recorded.started if recorded.started is not None else at))

    def _process_node(self, node: api.Node, at: api.Duration, *, removed: bool = False) -> None:
        if node.description is not None:  # Otherwise it has joined, but has not sent its description yet.
            self._nodes[node.id] = node
            up = not removed and api.node_takes_tasks(node)
            resources = node.description.resources or api.Resources()
            self._records.append(MachineRecord(at, node.id, up, resources, {}))

    def _kind(self, task: api.Task, service: api.Service) -> int:
        """Return the index of the task's kind. A service has one kind as long as its spec does not change."""
        kind = task_kind(service, task.spec, self._labels)
        for number in self._kinds_of[service.id]:
            if self._kinds[number] == kind:
                return number
        self._kinds_of[service.id].append(len(self._kinds))
        self._kinds.append(kind)
        return len(self._kinds) - 1

    def _machine(self, machine: TraceMachine, hostnames: Counter[str]) -> TraceMachine:
        """Return a machine, which has the id of its node as name, with the name and the labels of the node."""
        found = trace_machine(self._nodes[machine.name], hostnames, self._labels)
        return replace(machine, name=found.name, labels=found.labels)


READERS = {
    "recording": TraceReader("Recordings of a live cluster by `swarmlab record`", lambda path, *_: read_recording(path))
}
