"""Frame replayer: repeats the decisions of a recording or of a live manager with shadow schedulers."""

import random
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from swarmlab import api
from swarmlab.control_plane.recording.frames import (
    AnyFrame,
    CommitFrame,
    Gap,
    MovesPlanned,
    RoundFrame,
    SnapshotChunk,
    SnapshotStart,
    UsageFrame,
    snapshot_of,
)
from swarmlab.control_plane.recording.shadow_scheduler import RoundResult, ShadowScheduler
from swarmlab.framework.component import derived_rng
from swarmlab.framework.store import Snapshot, apply_entry
from swarmlab.plugin import Samples
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_TO
from swarmlab.scheduling.scheduler.pending.pending_tasks import OBSERVED

#: Creates {name: plugin host of a shadow scheduler} from the start of a snapshot.
ShadowFactory = Callable[[SnapshotStart], Mapping[str, Host]]


class TaskPlacement(NamedTuple):
    """A task that got a node, with the choices of the shadow schedulers."""

    at: api.Instant
    #: Version of the store.
    version: int
    task: api.TaskId
    service: api.ServiceId
    #: Name of the service.
    name: str
    slot: int
    node: api.NodeId
    #: The scheduler did not choose the node: the task belongs to a global service or to a move.
    bound: bool
    #: {shadow: node that it chose; empty: none yet}; no entries if the round is not in the recording.
    others: Mapping[str, api.NodeId]


class RecordedMoves(NamedTuple):
    """A plan of moves, with the plans of the shadow schedulers."""

    at: api.Instant
    version: int
    #: {task: its new node}
    moves: Mapping[api.TaskId, api.NodeId]
    #: {shadow: the moves of its plan}
    others: Mapping[str, Mapping[api.TaskId, api.NodeId]]


class ReplayedCommit(NamedTuple):
    """The tasks that got a node in one commit, and the rounds in which the shadow schedulers decided about them."""

    placed: tuple[TaskPlacement, ...]
    #: {shadow: its last round}
    rounds: Mapping[str, RoundResult]


class FrameReplayer:
    """Replay of frames, in which each shadow scheduler decides when the recorded scheduler did.

    Each decision is made on the recorded state: a different one has no consequences.

    Args:
        create_hosts: Creates the plugin hosts of the shadow schedulers; called for each snapshot.
        clock: Returns seconds, to measure the time of decisions.
        with_observed: Include the tasks that another scheduler has placed, such as kube-scheduler.
    """

    def __init__(
        self, create_hosts: ShadowFactory, clock: Callable[[], float] = float, *, with_observed: bool = True
    ) -> None:
        self._with_observed = with_observed
        self._create_hosts = create_hosts
        self._clock = clock
        self._snapshot_start: SnapshotStart | None = None
        self._chunks: list[SnapshotChunk] = []
        self.view: Snapshot | None = None
        self.shadows: dict[str, ShadowScheduler] = {}
        self._rounds: dict[str, RoundResult] = {}
        self._usage: Samples | None = None
        #: {shadow: {task: its node}} of all rounds since the task became pending.
        self._decided: dict[str, dict[api.TaskId, api.NodeId]] = {}

    def play(self, frames: Iterable[AnyFrame]) -> Iterator[ReplayedCommit | RecordedMoves]:
        """Yield the recorded decisions, with those of the shadow schedulers.

        Raises:
            StateError: A frame does not continue those before it.
        """
        for frame in frames:
            yield from self.replay_frame(frame)

    def replay_frame(self, frame: AnyFrame) -> Iterator[ReplayedCommit | RecordedMoves]:
        """Replay one frame, as `play`."""
        match frame:
            case SnapshotStart():
                self._snapshot_start, self._chunks, self.view = frame, [], None
            case SnapshotChunk():
                self._chunks.append(frame)
            case CommitFrame():
                yield from self._commit(frame)
            case RoundFrame():
                self.current_snapshot()
                self._usage = self._usage if frame.same_usage else frame.usage
                for name, shadow in self.shadows.items():
                    start = self._clock()
                    decided = shadow.decide(frame, self._usage)
                    self._rounds[name] = decided._replace(seconds=self._clock() - start)
                    self._decided[name].update(decided.placed)
            case MovesPlanned():
                view = self.current_snapshot()
                others = {
                    name: {move.task: move.to for move in shadow.plan_moves(frame).moves}
                    for name, shadow in self.shadows.items()
                    if shadow.host.registry.proposers
                }
                yield RecordedMoves(frame.at, view.version, dict(frame.moves), others)
            case UsageFrame():
                self.current_snapshot()
                for shadow in self.shadows.values():
                    frame.add_to(shadow.host)
            case Gap():
                self.view, self._snapshot_start = None, None

    def last_round(self, shadow: str) -> RoundResult:
        """Return what a shadow scheduler has decided in the last round."""
        return self._rounds[shadow]

    def current_snapshot(self) -> Snapshot:
        """Return the present version of the store. After the start of a snapshot, the first call decodes it.

        Raises:
            StateError: There is no snapshot, or some of its chunks are missing.
        """
        if self.view is not None:
            return self.view
        start = self._snapshot_start
        if start is None:
            raise api.StateError("the recording does not begin with a snapshot")
        self.view = snapshot_of(start, self._chunks)
        self._chunks = []
        self._rounds = {}
        self.shadows = {
            name: ShadowScheduler(
                host, self.view, start.memory, _scheduler_rng(start, name), with_observed=self._with_observed
            )
            for name, host in self._create_hosts(start).items()
        }
        self._decided = {name: {} for name in self.shadows}
        return self.view

    def _commit(self, frame: CommitFrame) -> Iterator[ReplayedCommit]:
        self.view, changes = apply_entry(self.current_snapshot(), frame.data)
        assigned = (change for change in changes if _is_assignment(change, with_observed=self._with_observed))
        placed = tuple(self._to_placement(frame.at, change) for change in assigned)
        if placed:
            yield ReplayedCommit(placed, self._rounds)
        for change in changes:
            if change.kind is api.ChangeKind.REMOVED and isinstance(change.object, api.Task):
                for decided in self._decided.values():
                    decided.pop(change.object.id, None)
        for shadow in self.shadows.values():
            shadow.apply_commit(self.view, changes, frame.at)

    def _to_placement(self, at: api.Instant, change: api.Change) -> TaskPlacement:
        task, old = change.object, change.old
        assert isinstance(task, api.Task)
        assert isinstance(old, api.Task)
        assert self.view is not None
        # Decisions made before the recording are committed in it. The shadow schedulers never made them.
        others = {name: decided.pop(task.id, api.NodeId("")) for name, decided in self._decided.items()}
        return TaskPlacement(
            at=at,
            version=self.view.version,
            task=task.id,
            service=task.service_id,
            name=task.service_annotations.name,
            slot=task.slot,
            node=task.node_id,
            bound=bool(old.node_id) or MOVE_TO in task.annotations.labels,
            others=others if self._rounds else {},
        )


def _is_assignment(change: api.Change, *, with_observed: bool) -> bool:
    task, old = change.object, change.old
    return (
        isinstance(task, api.Task)
        and isinstance(old, api.Task)
        and change.kind is api.ChangeKind.UPDATED
        and old.status.state == api.TaskState.PENDING
        and task.status.state == api.TaskState.ASSIGNED
        and (with_observed or OBSERVED not in task.annotations.labels)
    )


def _scheduler_rng(start: SnapshotStart, name: str) -> random.Random:
    rng = derived_rng(start.version, f"understudy/{name}")
    if start.chance is not None:
        rng.setstate(start.chance)
    return rng
