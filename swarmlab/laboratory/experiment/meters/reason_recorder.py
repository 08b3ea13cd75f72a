"""Records the placements of a run and the causes of its waits, from which a comparison explains its verdict."""

import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.runs import RunReasons, RunResult, WaitCause
from swarmlab.plugin import JobPeriod
from swarmlab.scheduling.facts.job_labels import JOB_LABEL
from swarmlab.scheduling.facts.task_states import is_live, is_pending
from swarmlab.scheduling.moves import MOVE_FROM, is_move

#: Placements that are compressed together.
_BLOCK = 2000
#: Most pairs of a service and a cause in a result.
_CAUSES = 200
# Read for every task of every commit: a name of the module is faster than one of the class.
_CREATED, _UPDATED = api.ChangeKind.CREATED, api.ChangeKind.UPDATED
_ASSIGNED, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.COMPLETE


class RecordedPlacement(NamedTuple):
    """A task that got its node, or a job that started in a pool."""

    seconds: float
    #: Name of the service or of the kind of task, or "job NAME".
    owner: str
    #: Empty in a pool.
    hostname: str = ""
    #: For a move, the node that the task leaves.
    source: str = ""
    #: Id of a task without a service or job. Replicas have none here, since their ids differ between arms.
    task: str = ""


def read_placements(reasons: RunReasons) -> Iterator[RecordedPlacement]:
    """Yield the placements in the order of time. Only one block is unpacked at a time."""
    for block in reasons.placements:
        yield from msgspec.msgpack.decode(zlib.decompress(block), type=list[RecordedPlacement])


def _compress(placements: Sequence[tuple[object, ...]]) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(placements), 1)


def to_pool_reasons(periods: Sequence[JobPeriod]) -> RunReasons:
    """Return the reasons of jobs on a single machine, whose run may have no commits: their starts."""
    blocks = (periods[first : first + _BLOCK] for first in range(0, len(periods), _BLOCK))
    return RunReasons(tuple(_compress([(one.start_seconds, f"job {one.job}") for one in block]) for block in blocks))


class ReasonRecorder(Meter):
    """Observes the commits of a cluster. This does not affect the run."""

    def __init__(self, cluster: ObservedCluster, warmup: api.Duration) -> None:
        self._cluster = cluster
        self._measured_from = api.after(cluster.events.start, warmup)
        self._initial: list[tuple[str, str]] = []
        self._blocks: list[bytes] = []
        #: Each has the fields of a `RecordedPlacement`, which takes much longer to create.
        self._placements: list[tuple[float, str, str, str, str]] = []
        #: {node: its name}, since the last commit that may have changed a node.
        self._node_names: dict[str, str] = {}
        #: {(owner, error and cause of its pending tasks): nanoseconds}
        self._waits = Counter[tuple[str, str, api.PendingCause | None]]()
        #: The same since `mark_end`. Then the cluster, the time and the number of placements at that call.
        self._later_waits = self._waits.copy()
        self._end, self._ended = (cluster.view, cluster.events.now), 0

    def on_commit(self, event: Committed) -> None:
        """Record the placements of a commit, and the waits that end or change their cause with it."""
        if not event.is_routine:
            self._node_names.clear()
        for change in event.changes:
            new = change.object
            if type(new) is not api.Task:
                continue
            if change.kind is _CREATED:
                if new.status.state >= _ASSIGNED and self._cluster.elapsed <= 0:
                    self._initial.append((_name_owner(new), _name_node(new, event.view)))
                continue
            if change.kind is not _UPDATED:
                if new.status.err:
                    self._add_wait(new, self._cluster.events.now)
                continue
            old = change.old
            assert isinstance(old, api.Task)
            if old.status.state < _ASSIGNED:
                if old.status.err and (new.status != old.status or not is_live(new)):
                    self._add_wait(old, self._cluster.events.now)
                if _ASSIGNED <= new.status.state < _COMPLETE:
                    self._add_placement(new, event.view)

    def mark_end(self) -> None:
        self._end = self._cluster.view, self._cluster.events.now
        self._waits.update(self._later_waits)
        self._later_waits.clear()
        self._ended = len(self._blocks) * _BLOCK + len(self._placements)

    def finish(self, result: RunResult) -> RunResult:
        view, end = self._end
        self._later_waits.clear()
        for task in view.tasks():
            self._add_wait(task, end)
        self._waits.update(self._later_waits)
        whole, rest = divmod(self._ended, _BLOCK)
        if whole < len(self._blocks):
            self._placements = list(read_placements(RunReasons((self._blocks[whole],))))
        blocks = *self._blocks[:whole], _compress(self._placements[:rest])
        longest = self._waits.most_common(_CAUSES)
        waits = (WaitCause(owner, text, waited / api.SECOND, cause) for (owner, text, cause), waited in longest)
        return replace(result, reasons=RunReasons(blocks, tuple(waits), tuple(self._initial)))

    def _add_wait(self, task: api.Task, end: api.Instant) -> None:
        status = task.status
        if status.err and is_pending(task) and not is_move(task):
            waited = end - max(status.timestamp or 0, self._measured_from)
            if waited > 0:
                self._later_waits[_name_owner(task), status.err, status.cause] += waited

    def _add_placement(self, task: api.Task, view: Snapshot) -> None:
        labels = task.annotations.labels
        moved = view.task(api.TaskId(labels[MOVE_FROM])) if MOVE_FROM in labels else None
        source = _name_node(moved, view) if moved else ""
        if task.node_id not in self._node_names:
            self._node_names[task.node_id] = _name_node(task, view)
        seconds = self._cluster.elapsed / api.SECOND
        name = "" if task.service_id or JOB_LABEL in labels else task.id
        self._placements.append((seconds, _name_owner(task), self._node_names[task.node_id], source, name))
        if len(self._placements) == _BLOCK:
            self._blocks.append(_compress(self._placements))
            self._placements.clear()


def _name_owner(task: api.Task) -> str:
    job = task.annotations.labels.get(JOB_LABEL)
    return f"job {job}" if job and not task.service_id else task.service_annotations.name


def _name_node(task: api.Task, view: Snapshot) -> str:
    node = view.node(task.node_id)
    return api.node_name(node) if node else task.node_id
