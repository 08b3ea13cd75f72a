"""Converts a recording of a live cluster to a trace: the workload and the failures of nodes.

A task arrives when a service is created or grows. It ends when the service shrinks, or when it ends by itself; the task
that replaces it then is a new arrival. Replacements after a move, an update or the loss of a node are not part of the
workload: the cluster that runs the trace makes its own.

In a recording of Kubernetes, a task arrives with each pod and ends with it, unless a move has replaced the pod.
"""

from collections import Counter, defaultdict
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.recording.frames import AnyFrame, Gap, RecordingEnd
from swarmlab.control_plane.recording.history import HistoryStep, RecordedHistory, SlotPosition, slot_position
from swarmlab.formats.kubernetes.pod_terms import pinned_rules
from swarmlab.formats.kubernetes.rules import NODE_LABEL, POD_LABEL, pod_rules, to_label
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND, is_kubernetes
from swarmlab.framework.store import Snapshot
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.nodes.cluster_objects import NodeLabels, task_kind, trace_machine
from swarmlab.laboratory.traces.nodes.machines import MachineRecord, machines_over_time
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    SkippedRows,
    TaskKind,
    Trace,
    TraceMachine,
    build_trace,
    deduplicate_names,
)
from swarmlab.laboratory.traces.usage_curves import NO_CURVE, build_curves
from swarmlab.plugin_host.usage_history import slot_key


class _RecordedTask(Struct):
    """Task of the workload. It may cover several tasks of the cluster that replaced each other."""

    kind: int
    at: int
    started: int | None = None
    lifetime: int = ENDLESS
    #: Name of its slot in the samples of the workers.
    slot: str = ""

    def end(self, at: int) -> None:
        self.lifetime = max(0, at - (self.started if self.started is not None else at))


def read_recording(path: Path) -> Trace:
    """Read a recording of `swarmlab record` as a trace.

    Raises:
        InvalidSpec: The file is not a recording, or is damaged.
    """
    from swarmlab.edges.recording_file import frames_of  # Slow, and the detection of any format loads this module.

    try:
        last: AnyFrame | None = None
        missed = 0
        for last in frames_of(path):
            missed += last.commits if isinstance(last, Gap) else 0
        history, report = RecordedHistory(lambda: frames_of(path)), SkippedRows()
        reader = (
            _PodHistoryReader(history, report) if is_kubernetes(history.view.cluster()) else _HistoryReader(history)
        )
        trace = reader.trace(path.name.partition(".")[0])
    except api.StateError as error:
        raise api.InvalidSpec(str(error)) from error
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
        self._add_first_tasks(view)
        for step in self._history.steps():
            self._process_step(step)
        self._finish()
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
            **self._read_usage(),
        )

    def _read_usage(self) -> dict[str, Any]:
        """Return the fields `usage` and `curve` of the trace, with a curve for each slot that has samples."""
        curves: dict[str, int] = {}
        rows = []
        for frame in self._history.usage():
            if frame.slots and frame.sampled_at > self._start - api.USAGE_PERIOD:
                known = len(curves)
                own = np.array([curves.setdefault(slot, len(curves)) for slot in frame.slots])
                # A sample is about the period before it. The first one of a slot also stands for all earlier time.
                at = max(0, (frame.sampled_at - self._start) // api.USAGE_PERIOD - 1) * api.USAGE_PERIOD
                rows.append(np.array([np.where(own < known, at, 0), own, frame.nano_cpus, frame.memory_bytes]))
        if not rows:
            return {}
        table = np.concatenate(rows, axis=1)
        return {
            "usage": build_curves(table[0], table[1], table[2:], self._history.end - self._start),
            "curve": np.array([curves.get(recorded.slot, NO_CURVE) for recorded in self._tasks], np.int32),
        }

    def _finish(self) -> None:
        """Complete the kinds and nodes with what only the whole history shows."""

    def _add_first_tasks(self, view: Snapshot) -> None:
        for task in view.tasks():
            service = view.service(task.service_id)
            if service is not None:
                self._process_task(task, None, service, self._start)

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
            recorded.slot = slot_key(task)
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
        self._present.pop(place).end(at)
        self._count[place[0]] -= 1

    def _process_node(self, node: api.Node, at: api.Duration, *, removed: bool = False) -> None:
        if node.description is not None:  # Otherwise it has joined, but has not sent its description yet.
            self._nodes[node.id] = node
            up = not removed and api.node_takes_tasks(node)
            resources = node.description.resources or api.Resources()
            self._records.append(MachineRecord(at, node.id, up, resources, {}))

    def _kind(self, task: api.Task, service: api.Service) -> int:
        """Return the kind's index. A service keeps its kind, with the first image, until its rules change."""
        kind = task_kind(service, task.spec, self._labels)
        for number in self._kinds_of[service.id]:
            if replace(self._kinds[number], image=kind.image) == kind:
                return number
        self._kinds_of[service.id].append(len(self._kinds))
        self._kinds.append(kind)
        return len(self._kinds) - 1

    def _machine(self, machine: TraceMachine, hostnames: Counter[str]) -> TraceMachine:
        """Return a machine, which has the id of its node as name, with the name and the labels of the node."""
        found = trace_machine(self._nodes[machine.name], hostnames, self._labels)
        return replace(machine, name=found.name, labels=found.labels)


class _ServicePods:
    """The pods of one service, as ordered mappings."""

    def __init__(self) -> None:
        #: {pod: its task of the workload}
        self.recorded: dict[api.TaskId, _RecordedTask] = {}
        #: Tasks of the workload whose pod is gone, and pods that have no task yet.
        self.without_pod: list[_RecordedTask] = []
        self.new: dict[api.TaskId, api.Task] = {}


class _PodHistoryReader(_HistoryReader):
    """Collects the history of a Kubernetes cluster, where any pod of a service may end, not only the last one.

    A machine has the same labels and taints all the time: those that its node had longest while it was ready.
    """

    def __init__(self, history: RecordedHistory, report: SkippedRows) -> None:
        super().__init__(history)
        self._report = report
        self._pods: defaultdict[api.ServiceId, _ServicePods] = defaultdict(_ServicePods)
        #: {service whose pods belong to their nodes: these nodes}
        self._own_nodes: defaultdict[api.ServiceId, set[str]] = defaultdict(set)
        #: {node: (its present state, since when)}, and {node: {its facts: (a state with them, for how long)}}.
        self._since: dict[str, tuple[api.Node, int]] = {}
        self._lasted: defaultdict[str, dict[str, tuple[api.Node, int]]] = defaultdict(dict)

    def _add_first_tasks(self, view: Snapshot) -> None:
        for service in sorted(view.services(), key=lambda one: (not _belongs_to_nodes(one), one.meta.created_at or 0)):
            for task in view.tasks_of(service.id):
                self._process_pod(task, self._start, removed=False)
            self._settle(service.id, service, self._start)

    def _process_step(self, step: HistoryStep) -> None:
        changed: dict[api.ServiceId, None] = {}
        for change in step.changes:
            new, removed = change.object, change.kind is api.ChangeKind.REMOVED
            if isinstance(new, api.Node):
                self._process_node(new, api.Duration(max(0, step.at - self._start)), removed=removed)
            elif isinstance(new, api.Task):
                self._process_pod(new, step.at, removed=removed)
                changed[new.service_id] = None
            elif isinstance(new, api.Service):
                changed[new.id] = None
        for service_id in changed:
            self._settle(service_id, step.after.service(service_id), step.at)

    def _process_pod(self, task: api.Task, at: api.Instant, *, removed: bool) -> None:
        pods = self._pods[task.service_id]
        if removed or task.desired_state > api.TaskState.COMPLETE:
            pods.new.pop(task.id, None)
            if task.id in pods.recorded:
                pods.without_pod.append(pods.recorded.pop(task.id))
        elif (recorded := pods.recorded.get(task.id)) is not None:
            if task.node_id and recorded.started is None:
                recorded.started = at
        elif task.status.state >= api.TaskState.PENDING:  # Before that, a gate holds it back.
            pods.new[task.id] = task

    def _settle(self, service_id: api.ServiceId, service: api.Service | None, at: api.Instant) -> None:
        """Let tasks arrive and end as the replicas of the service have changed. Other pods replace moved ones."""
        pods = self._pods[service_id]
        wanted = 0 if service is None else _wanted_pods(service, len(pods.recorded) + len(pods.new))
        while pods.without_pod and len(pods.recorded) + len(pods.without_pod) > wanted:
            pods.without_pod.pop().end(at)
        if service is None:
            return
        for task in list(islice(pods.new.values(), max(0, wanted - len(pods.recorded)))):
            del pods.new[task.id]
            if not pods.without_pod:
                pods.without_pod.append(_RecordedTask(self._kind(task, service), max(0, at - self._start)))
                self._tasks += pods.without_pod
            recorded = pods.recorded[task.id] = pods.without_pod.pop()
            if task.node_id and recorded.started is None:
                recorded.started = at
            if _belongs_to_nodes(service):
                self._own_nodes[service_id].add(task.node_id)

    def _process_node(self, node: api.Node, at: api.Duration, *, removed: bool = False) -> None:
        super()._process_node(node, at, removed=removed)
        self._count_time(node.id, at)
        if not removed and api.node_takes_tasks(node):
            self._since[node.id] = node, at

    def _count_time(self, node_id: str, until: int) -> None:
        if node_id in self._since:
            node, since = self._since.pop(node_id)
            lasted, facts = self._lasted[node_id], node.spec.annotations.labels[NODE_LABEL]
            lasted[facts] = node, until - since + (lasted[facts][1] if facts in lasted else 0)

    def _finish(self) -> None:
        for node_id in list(self._since):
            self._count_time(node_id, self._history.end - self._start)
        for node_id, lasted in self._lasted.items():
            self._nodes[node_id] = max(lasted.values(), key=lambda entry: entry[1])[0]
        if changed := sum(len(lasted) > 1 for lasted in self._lasted.values()):
            self._report.note(f"nodes that keep the labels, taints and cordon that they had longest: {changed:,}")
        for service_id, own in self._own_nodes.items():
            for number in self._kinds_of[service_id]:
                kind = self._kinds[number]
                rules = pod_rules(kind.labels)
                assert rules is not None, "each workload has rules"
                pinned = to_label(pinned_rules(rules, sorted(self._nodes.keys() - own)))
                self._kinds[number] = replace(kind, labels={**kind.labels, POD_LABEL: pinned, NODE_BOUND: "true"})


def _belongs_to_nodes(service: api.Service) -> bool:
    """Return whether the pods cannot run on other nodes: those of a DaemonSet, and static ones."""
    rules = pod_rules(service.spec.annotations.labels)
    fields = [each for term in rules.nodes.terms for each in term.match_fields] if rules is not None else []
    return service.spec.global_ is not None or [(each.operator, len(each.values)) for each in fields] == [("In", 1)]


def _wanted_pods(service: api.Service, present: int) -> int:
    """Return the number of pods that count as replicas. For a DaemonSet, that is all that are `present`."""
    spec = service.spec
    if spec.replicated_job is not None:
        return spec.replicated_job.total_completions
    return present if spec.replicated is None else spec.replicated.replicas


READERS = {
    "recording": TraceReader("Recordings of a live cluster by `swarmlab record`", lambda path, *_: read_recording(path))
}
