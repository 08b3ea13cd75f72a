"""Recorded history: the snapshots and changes of a recorded cluster, and the lifetimes of its tasks."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from statistics import median
from typing import NamedTuple

from swarmlab import api
from swarmlab.control_plane.recording.frames import (
    AnyFrame,
    CommitFrame,
    MovesPlanned,
    SnapshotChunk,
    SnapshotStart,
    UsageFrame,
    snapshot_of,
)
from swarmlab.control_plane.virtual.mirrored_moves import KnownImages
from swarmlab.control_plane.virtual.virtual_cluster import TaskEnd
from swarmlab.framework.store import EMPTY, Snapshot, apply_entry, diff_snapshots
from swarmlab.scheduling.facts.job_labels import PREEMPTED_AT, RAN, STOPPED, read_number

#: Position of a task: its service, and its slot or, for global services, its node.
SlotPosition = tuple[api.ServiceId, int, api.NodeId]


class TaskLifetime(NamedTuple):
    """Lifetime of one task."""

    span: api.Duration
    #: None if the task did not end by itself during the recording.
    end: TaskEnd | None


class _RerunLifetime(NamedTuple):
    """A lifetime in a rerun: its number, and the labels of its job's progress at its beginning and its last start."""

    number: int
    ran_before: int
    preemptions: str


class RecordedLifetimes:
    """Lifetimes of the recorded tasks, by position and in their order.

    In a rerun, the n-th task at a position lives as long as the n-th recorded one. If that one was stopped, or lost
    with its node, its natural lifetime is unknown. If most tasks of the service end by themselves, it then counts as
    their median lifetime. A preempted job keeps its progress: its tasks until its end are one lifetime.
    """

    def __init__(self) -> None:
        self._lifetimes: defaultdict[SlotPosition, list[TaskLifetime]] = defaultdict(list)
        #: {running task: (its position, number of its lifetime there)}
        self._running: dict[api.TaskId, tuple[SlotPosition, int]] = {}
        #: Times that tasks took from the request to run until they ran.
        self._start_times: list[int] = []
        #: {task that does not run yet: time when it had a node and was requested to run}
        self._start_requested: dict[api.TaskId, int] = {}
        #: {position of a preempted job: the time that it has run}
        self._progress: dict[SlotPosition, int] = {}
        #: {position: its latest lifetime in the rerun}
        self._latest: dict[SlotPosition, _RerunLifetime] = {}
        self._usual_ends: dict[api.ServiceId, TaskEnd | None] = {}

    def begin(self, tasks: Iterable[api.Task]) -> None:
        """Add the tasks that run when the recording begins."""
        for task in tasks:
            if task.status.state == api.TaskState.RUNNING:
                self._start(task)

    def apply_change(self, change: api.Change) -> None:
        task, old = change.object, change.old
        if not isinstance(task, api.Task) or not isinstance(old, api.Task):
            return
        if api.TaskState.ASSIGNED <= task.status.state < api.TaskState.RUNNING <= task.desired_state:
            # The new task of an update may have a node long before it is requested to run.
            self._start_requested.setdefault(task.id, task.meta.updated_at or 0)
        if task.status.state == old.status.state:
            return
        at = task.status.timestamp or task.meta.updated_at or 0
        if task.status.state == api.TaskState.RUNNING:
            if task.id in self._start_requested:
                self._start_times.append(max(0, at - self._start_requested.pop(task.id)))
            self._start(task)
        elif task.status.state > api.TaskState.RUNNING:
            self._start_requested.pop(task.id, None)
            self._stop(task, old, at)

    def _start(self, task: api.Task) -> None:
        position = slot_position(task)
        self._running[task.id] = (position, len(self._lifetimes[position]))
        self._lifetimes[position].append(TaskLifetime(api.Duration(0), None))

    def _stop(self, task: api.Task, old: api.Task, at: int) -> None:
        if task.id not in self._running:
            return
        position, number = self._running.pop(task.id)
        span = api.Duration(max(0, at - (old.status.timestamp or at)) + self._progress.pop(position, 0))
        by_itself = (
            task.status.state in (api.TaskState.COMPLETE, api.TaskState.FAILED)
            and old.desired_state <= api.TaskState.COMPLETE
        )
        end = TaskEnd(span, task.status.state, task.status.err) if by_itself else None
        self._lifetimes[position][number] = TaskLifetime(span, end)
        if (
            task.status.state is api.TaskState.SHUTDOWN
            and STOPPED in task.annotations.labels
            and number == len(self._lifetimes[position]) - 1
        ):
            self._progress[position] = self._lifetimes[position].pop().span

    @property
    def median_start_time(self) -> api.Duration:
        return api.Duration(int(median(self._start_times))) if self._start_times else api.Duration(0)

    def restart(self) -> None:
        """Begin another rerun, in which no task has run yet."""
        self._latest.clear()

    def next_end(self, task: api.Task) -> TaskEnd | None:
        """Return how a task of the rerun ends that begins to run there."""
        position = slot_position(task)
        ran, preemptions = read_number(task, RAN) or 0, task.annotations.labels.get(PREEMPTED_AT, "")
        latest = self._latest.get(position, _RerunLifetime(-1, 0, preemptions))
        if preemptions == latest.preemptions:
            latest = _RerunLifetime(latest.number + 1, ran, preemptions)
        self._latest[position] = latest._replace(preemptions=preemptions)
        lifetimes = self._lifetimes.get(position, ())
        end = lifetimes[latest.number].end if latest.number < len(lifetimes) else None
        end = end or self._usual_end(task.service_id)
        return end and end._replace(span=api.Duration(max(0, end.span - (ran - latest.ran_before))))

    def _usual_end(self, service: api.ServiceId) -> TaskEnd | None:
        if service not in self._usual_ends:
            lifetimes = [
                lifetime for position, found in self._lifetimes.items() if position[0] == service for lifetime in found
            ]
            ends = sorted(
                (lifetime.end for lifetime in lifetimes if lifetime.end is not None), key=lambda end: end.span
            )
            self._usual_ends[service] = ends[len(ends) // 2] if 2 * len(ends) > len(lifetimes) else None
        return self._usual_ends[service]


def slot_position(task: api.Task) -> SlotPosition:
    """Return the position of the task."""
    return task.service_id, task.slot, api.NodeId("") if task.slot else task.node_id


class HistoryStep(NamedTuple):
    """One change of the recorded cluster."""

    at: api.Instant
    before: Snapshot
    after: Snapshot
    changes: Sequence[api.Change]


class RecordedHistory:
    """History of a recorded cluster: its first snapshot, and the steps after it. A gap is one step.

    Args:
        frames: Returns the frames of the recording, each time from its beginning.

    Raises:
        StateError: The recording has no complete snapshot, or cannot be read.
    """

    def __init__(self, frames: Callable[[], Iterable[AnyFrame]]) -> None:
        self._frames = frames
        self.view = EMPTY
        #: Lifetimes of its tasks.
        self.lives = RecordedLifetimes()
        self.images = KnownImages()
        began: SnapshotStart | None = None
        self.end = api.Instant(0)
        has_usage = has_drift = False
        for frame in frames():
            has_usage |= isinstance(frame, UsageFrame) and bool(frame.slots)
            has_drift |= isinstance(frame, MovesPlanned) and frame.trigger == "drift" and bool(frame.moves)
            began = began or (frame if isinstance(frame, SnapshotStart) else None)
            self.end = max(self.end, frame.at)
        if began is None:
            raise api.StateError("the recording contains no snapshot")
        #: Whether tasks may have moved because of samples. A rerun then needs a first plan to start the others.
        self.plans_by_usage = has_usage and has_drift
        self.began: SnapshotStart = began
        for number, step in enumerate(self.steps()):
            if not number:
                self.lives.begin(self.view.tasks())
            for change in step.changes:
                self.lives.apply_change(change)
            self.images.add(change.object for change in step.changes if isinstance(change.object, api.Task))

    def usage(self) -> Iterator[UsageFrame]:
        """Yield the samples of the workers, the oldest first. Some may be from before the recording."""
        last = 0
        for frame in self._frames():
            if isinstance(frame, UsageFrame) and frame.sampled_at > last:
                last = frame.sampled_at
                yield frame

    def steps(self) -> Iterator[HistoryStep]:
        view: Snapshot | None = None
        began: SnapshotStart | None = None
        pieces: list[SnapshotChunk] = []
        for frame in self._frames():
            match frame:
                case SnapshotStart():
                    began, pieces = frame, []
                case SnapshotChunk():
                    pieces.append(frame)
                case _:
                    if began is not None:
                        found, began = snapshot_of(began, pieces), None
                        if view is None:
                            self.view = found
                        else:
                            yield HistoryStep(frame.at, view, found, diff_snapshots(view, found))
                        view = found
                    if isinstance(frame, CommitFrame):
                        if view is None:
                            raise api.StateError("the recording does not begin with a snapshot")
                        after, changes = apply_entry(view, frame.data)
                        yield HistoryStep(frame.at, view, after, changes)
                        view = after
        if view is None and began is not None:
            self.view = snapshot_of(began, pieces)
