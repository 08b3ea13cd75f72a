"""Replays a recording, and compares the new decisions with the recorded ones."""

from collections import Counter, defaultdict
from collections.abc import Iterable

from swarmlab import api
from swarmlab.control_plane.recording.frames import AnyFrame, Gap, RecordingEnd, RoundFrame, SnapshotStart
from swarmlab.control_plane.recording.replayer import FrameReplayer, RecordedMoves, ReplayedCommit
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.queue.job_queue import TurnRecord

#: Name of the shadow scheduler that runs the recorded strategy.
SAME = "recorded"


class DecisionDifference(api.Value, frozen=True, kw_only=True):
    """Decision that differs from the recorded one."""

    at: api.Instant
    #: Version of the store.
    version: int
    task: api.TaskId
    service: str
    slot: int
    recorded: str
    #: Node of the replay; empty: none.
    replayed: str
    #: "placement" or "move"; or a decision of the queue, "start" or "preemption", whose job is in `service`.
    what: str = "placement"


class PlacementCount(api.Value, frozen=True, kw_only=True):
    """Number of a service's tasks on a node."""

    service: str
    node: str
    recorded: int
    replayed: int
    #: Tasks that both put on this node.
    same: int


class ReplayResult(api.Value, frozen=True, kw_only=True):
    """Result of a replay."""

    strategy: str
    #: Duration of the recording.
    seconds: float
    #: Number of placements, and number of equal ones.
    placements: int
    same: int
    #: Number of moves of the rebalancer, and number of equal ones.
    moves: int
    same_moves: int
    #: Placements whose decision was made before the recording, or before a gap in it. They cannot be compared.
    unasked: int
    #: Number of commits that are missing in the recording.
    missed: int
    #: Whether the recording has its regular end.
    whole: bool
    rows: tuple[PlacementCount, ...]
    differences: tuple[DecisionDifference, ...]
    #: Errors of strategies and plugins, without duplicates.
    faults: tuple[str, ...]
    #: Number of starts and preemptions of the queue, and number of equal ones.
    job_decisions: int = 0
    same_job_decisions: int = 0
    #: Version of swarmlab that made the recording; empty if it is unknown.
    release: str = ""

    @property
    def identical(self) -> bool:
        """Whether all decisions are equal."""
        return not self.differences


def replay(frames: Iterable[AnyFrame]) -> ReplayResult:
    """Repeat all decisions with the recorded strategy and plugins.

    Raises:
        UnknownPlugin, PluginError: The strategy or a plugin is missing, or cannot be loaded.
        StateError: Frames are missing or out of order.
    """
    return _ReplayRun().play(frames)


class _ReplayRun:
    """Counters of one replay."""

    def __init__(self) -> None:
        self._replayer = FrameReplayer(self._create_hosts, with_observed=False)
        self._strategy = self._release = ""
        self._first: api.Instant | None = None
        self._last = api.Instant(0)
        self._missed = self._unasked = self._moves = self._same_moves = 0
        self._job_decisions = self._same_job_decisions = 0
        self._whole = False
        #: {(service, recorded node, node of the replay, whether they are the same): number of placements}
        self._placed: Counter[tuple[str, str, str, bool]] = Counter()
        self._differences: list[DecisionDifference] = []
        self._faults: dict[str, None] = {}

    def play(self, frames: Iterable[AnyFrame]) -> ReplayResult:
        for frame in frames:
            self._first = frame.at if self._first is None else self._first
            self._last = max(self._last, frame.at)
            self._missed += frame.commits if isinstance(frame, Gap) else 0
            self._release = frame.release if isinstance(frame, SnapshotStart) else self._release
            self._whole = isinstance(frame, RecordingEnd)
            for decision in self._replayer.replay_frame(frame):
                if isinstance(decision, ReplayedCommit):
                    self._compare(decision)
                else:
                    self._compare_moves(decision)
            if isinstance(frame, RoundFrame):
                self._compare_turns(frame)
            for shadow in self._replayer.shadows.values():
                self._faults |= dict.fromkeys(map(str, shadow.pop_faults()))
        if not self._strategy:
            self._replayer.current_snapshot()  # Without decisions, this still determines the strategy's name.
        counts: defaultdict[tuple[str, str], list[int]] = defaultdict(lambda: [0, 0, 0])
        for (service, recorded, replayed, is_same), number in self._placed.items():
            counts[service, recorded][0] += number
            if replayed:
                counts[service, replayed][1] += number
            counts[service, recorded][2] += number * is_same
        same = sum(number for _, _, number in counts.values())
        return ReplayResult(
            strategy=self._strategy,
            release=self._release,
            seconds=(self._last - (self._first or self._last)) / 1e9,
            placements=self._placed.total(),
            same=same,
            moves=self._moves,
            same_moves=self._same_moves,
            unasked=self._unasked,
            missed=self._missed,
            whole=self._whole,
            rows=tuple(
                PlacementCount(service=service, node=node, recorded=recorded, replayed=replayed, same=same)
                for (service, node), (recorded, replayed, same) in sorted(counts.items())
            ),
            differences=tuple(self._differences),
            faults=tuple(self._faults),
            job_decisions=self._job_decisions,
            same_job_decisions=self._same_job_decisions,
        )

    def _create_hosts(self, began: SnapshotStart) -> dict[str, Host]:
        host = began.cast.host()
        self._strategy = host.strategy.name
        return {SAME: host}

    def _compare(self, decision: ReplayedCommit) -> None:
        for placed in decision.placed:
            if SAME not in placed.others:
                self._unasked += 1
                continue
            recorded, replayed = self._name(placed.node), self._name(placed.others[SAME])
            is_same = placed.node == placed.others[SAME]
            self._placed[placed.name, recorded, replayed, is_same] += 1
            if is_same:
                continue
            self._differences.append(
                DecisionDifference(
                    at=placed.at,
                    version=placed.version,
                    task=placed.task,
                    service=placed.name,
                    slot=placed.slot,
                    recorded=recorded,
                    replayed=replayed,
                )
            )

    def _compare_moves(self, decision: RecordedMoves) -> None:
        self._moves += len(decision.moves)
        view = self._replayer.view
        assert view is not None, "moves are planned on a view"
        others = decision.others.get(SAME, {})
        for name in sorted({*decision.moves, *others}):
            recorded, replayed = decision.moves.get(name), others.get(name)
            if recorded == replayed:
                self._same_moves += 1
                continue
            task = view.task(name)
            self._differences.append(
                DecisionDifference(
                    at=decision.at,
                    version=decision.version,
                    task=name,
                    service=task.service_annotations.name if task is not None else "",
                    slot=task.slot if task is not None else 0,
                    recorded=self._name(recorded),
                    replayed=self._name(replayed),
                    what="move",
                )
            )

    def _compare_turns(self, frame: RoundFrame) -> None:
        recorded, replayed = map(self._describe_turn, (frame.turn, self._replayer.last_round(SAME).turn))
        self._job_decisions += len(recorded)
        for key in {**recorded, **replayed}:
            if recorded.get(key) == replayed.get(key):
                self._same_job_decisions += 1
                continue
            self._differences.append(
                DecisionDifference(
                    at=frame.at,
                    version=self._replayer.current_snapshot().version,
                    task=api.TaskId(""),
                    service=key[1],
                    slot=0,
                    recorded=recorded.get(key, ""),
                    replayed=replayed.get(key, ""),
                    what=key[0],
                )
            )

    def _describe_turn(self, turn: TurnRecord | None) -> dict[tuple[str, str], str]:
        """Return {(kind of decision, job): its nodes, or for whom it is preempted}."""
        if turn is None:
            return {}
        starts = {("start", job): ", ".join(map(self._name, nodes)) for job, nodes in turn.starts.items()}
        return starts | {("preemption", job): f"for {by or 'the queue'}" for job, by in turn.victims.items()}

    def _name(self, node_id: api.NodeId | None) -> str:
        """Return the node's hostname, or its id if it has none or was removed."""
        view = self._replayer.view
        node = view.node(node_id) if view is not None and node_id else None
        return (api.node_name(node) if node is not None else "") or node_id or ""
