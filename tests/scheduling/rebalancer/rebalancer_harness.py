"""Harness of the rebalancer: a store, a clock and timers, and a strategy with scripted plans."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from swarmlab.api import (
    SECOND,
    Annotations,
    Change,
    Changes,
    ContainerSpec,
    Create,
    Delete,
    Instant,
    Node,
    NodeDescription,
    NodeId,
    NodeState,
    NodeStatus,
    ReplicatedService,
    ResourceRequirements,
    Resources,
    Service,
    ServiceId,
    ServiceSpec,
    StoreObject,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    Update,
    Version,
)
from swarmlab.framework.component import (
    CancelTimer,
    Effect,
    Event,
    PostEvent,
    Propose,
    Proposed,
    Record,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot, apply
from swarmlab.plugin import ClusterView, Move, Moves, Strategy, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_TO, MovesRequested, ReturnRequested, is_move
from swarmlab.scheduling.orchestrator.move_tracker import MoveTracker
from swarmlab.scheduling.rebalancer import Rebalancer, configure

#: Seconds for which a new task is monitored by default.
MONITOR = 5


class ScriptedStrategy(Strategy):
    """Returns the plans in `answers`, and records the triggers that it was called with."""

    name = "script"
    aim = "none"

    def __init__(self) -> None:
        self.answers: list[Moves | Exception | Callable[[ClusterView], Moves]] = []
        self.triggers: list[Trigger] = []

    def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves:
        self.triggers.append(trigger)
        answer = self.answers.pop(0) if self.answers else Moves()
        if isinstance(answer, Exception):
            raise answer
        return answer if isinstance(answer, Moves) else answer(view)


@dataclass
class RebalancerHarness:
    """A rebalancer with a store, a clock and timers. The tests act as the orchestrator."""

    strategy: ScriptedStrategy = field(default_factory=ScriptedStrategy)
    view: Snapshot = EMPTY
    now: int = 1_000 * SECOND
    timers: dict[str, int] = field(default_factory=dict)
    requested: list[Move] = field(default_factory=list)
    returns: list[Move] = field(default_factory=list)
    proposals: int = 0
    #: Applied to the next proposals, one each: the proposal fails with the error, or the function is called before it.
    meanwhile: list[Exception | Callable[[], None]] = field(default_factory=list)
    records: list[tuple[str, dict[str, object]]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.rebalancer = Rebalancer(Host(self.strategy))
        self._tracker = MoveTracker(self.view)

    def step(self, event: Event) -> None:
        self._carry_out(self.rebalancer.step(event, Instant(self.now)))

    def become_leader(self) -> None:
        self.step(BecameLeader(self.view))
        self._tracker = MoveTracker(self.view)
        self._report()

    def _report(self) -> None:
        for report in self._tracker.pop_reports(self.view, Instant(self.now)):
            self.step(report)

    def _carry_out(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            match effect:
                case SetTimer(name, at):
                    self.timers[name] = at
                case CancelTimer(name):
                    self.timers.pop(name, None)
                case Record(name, fields):
                    self.records.append((name, dict(fields)))
                case PostEvent(component, MovesRequested(moves)):
                    assert component == "replicated"
                    self.requested += [Move(move.task, move.to, move.reason) for move in moves]
                case PostEvent(_, ReturnRequested(move)):
                    self.returns.append(move)
                case Propose(changes, tag):
                    self._propose(changes, tag)
                case _:
                    raise AssertionError(effect)

    def _propose(self, changes: Changes, tag: str) -> None:
        self.proposals += 1
        before = self.meanwhile.pop(0) if self.meanwhile else None
        if isinstance(before, Exception):
            self.step(Proposed(tag, error=before))
            return
        if before is not None:
            before()
        applied = apply(self.view, changes.groups, Instant(self.now), self.view.version + 1)
        self.view = applied.snapshot
        self._notify(applied.changes)
        self.step(Proposed(tag, self.view.version, applied.refused))

    def commit(self, changes: Changes) -> None:
        applied = apply(self.view, changes.groups, Instant(self.now), self.view.version + 1)
        assert not applied.refused, applied.refused
        self.view = applied.snapshot
        self._notify(applied.changes)

    def _notify(self, changes: tuple[Change, ...]) -> None:
        for change in changes:
            if change.old is None and isinstance(change.object, Task) and is_move(change.object):
                self._tracker.track(change.object, self.view)
        self.step(Committed(self.view, changes))
        self._report()

    def put(self, *objects: StoreObject) -> None:
        self.commit(Changes.atomic(*map(Create, objects)))

    def change(self, *objects: StoreObject) -> None:
        self.commit(Changes.atomic(*map(Update, objects)))

    def drop(self, obj: StoreObject) -> None:
        self.commit(Changes.atomic(Delete(type(obj), obj.id)))

    def wait(self, seconds: float) -> None:
        """Advance the clock, and fire the due timers in order."""
        end = self.now + round(seconds * SECOND)
        while due := sorted((at, name) for name, at in self.timers.items() if at <= end):
            at, name = due[0]
            del self.timers[name]
            self.now = max(self.now, at)
            self.step(TimerFired(name))
        self.now = end

    def plans(self) -> list[dict[str, object]]:
        return [fields for name, fields in self.records if name == "rebalance-plan"]

    def done(self) -> list[dict[str, object]]:
        """{moved, failed} of each plan that ended."""
        ends = [fields for name, fields in self.records if name == "rebalance-done"]
        return [{key: fields[key] for key in ("moved", "failed")} for fields in ends]

    # --- other components

    def state(self, name: str, state: NodeState) -> None:
        current = self.view.node(NodeId(name))
        self.change(replace(current, status=NodeStatus(state=state)))

    def bounce(self, name: str) -> None:
        self.state(name, NodeState.DOWN)
        self.state(name, NodeState.READY)

    def begin(self, move: Move) -> TaskId:
        """Create the new task of the move, as the orchestrator does."""
        old = self.view.task(move.task)
        labels = {MOVE_FROM: move.task, MOVE_TO: move.to}
        new = replace(
            old,
            id=TaskId(f"{old.id}+"),
            node_id=move.to,
            annotations=Annotations("", labels),
            status=TaskStatus(state=TaskState.ASSIGNED),
        )
        self.put(new)
        return new.id

    def observe(self, name: str, state: TaskState, desired: TaskState | None = None) -> None:
        current = self.view.task(TaskId(name))
        status = replace(current.status, state=state)
        self.change(replace(current, status=status, desired_state=desired or current.desired_state))

    def finish(self, move: Move, monitor: float = MONITOR) -> None:
        """Carry out the whole move successfully, and let its monitor pass."""
        new = self.begin(move)
        self.observe(new, TaskState.RUNNING)
        self.observe(move.task, TaskState.RUNNING, TaskState.SHUTDOWN)
        self.observe(move.task, TaskState.SHUTDOWN)
        self.wait(monitor)


def node(name: str, state: NodeState = NodeState.READY, cpus: int = 8) -> Node:
    return Node(
        id=NodeId(name),
        status=NodeStatus(state=state),
        description=NodeDescription(hostname=name, resources=Resources(cpus * 10**9, 2**40)),
    )


def service(name: str = "web", replicas: int = 4, cpus: int = 0, labels: dict[str, str] | None = None) -> Service:
    reserved = ResourceRequirements(reservations=Resources(cpus * 10**9)) if cpus else None
    return Service(
        id=ServiceId(name),
        spec_version=Version(0),
        spec=ServiceSpec(
            annotations=Annotations(name, labels or {}),
            task=TaskSpec(container=ContainerSpec(image="nginx"), resources=reserved),
            replicated=ReplicatedService(replicas),
        ),
    )


def task(slot: int, on: str, owner: Service) -> Task:
    return Task(
        id=TaskId(f"{owner.id}{slot}"),
        service_id=owner.id,
        slot=slot,
        node_id=NodeId(on),
        spec=owner.spec.task,
        spec_version=Version(0),
        status=TaskStatus(state=TaskState.RUNNING),
        desired_state=TaskState.RUNNING,
    )


def move(name: str, to: str = "n2") -> Move:
    return Move(TaskId(name), NodeId(to), "because")


def all_on_one_node(replicas: int = 4, cpus: int = 0) -> list[StoreObject]:
    """Return a service with all tasks on the first of two nodes. The second one is DOWN."""
    web = service(replicas=replicas, cpus=cpus)
    return [node("n1"), node("n2", NodeState.DOWN), web, *(task(slot, "n1", web) for slot in range(1, replicas + 1))]


def leading_harness(objects: list[object]) -> RebalancerHarness:
    harness = RebalancerHarness()
    harness.put(*objects)
    harness.become_leader()
    harness.wait(60)
    harness.strategy.triggers.clear()
    return harness


def ready(harness: RebalancerHarness, name: str = "n2") -> None:
    harness.state(name, NodeState.READY)
    harness.wait(1)


def answers(harness: RebalancerHarness, *moves: Move, before: float = 4.0) -> None:
    harness.strategy.answers.append(Moves(moves=moves, imbalance_before=before))


def setting(harness: RebalancerHarness, **given: str) -> None:
    changes, _ = configure(harness.view, {key.replace("_", "-"): value for key, value in given.items()})
    harness.commit(changes)


def refusal_reasons(harness: RebalancerHarness) -> dict[str, str]:
    """Return {task: reason} of the refused moves of the last plan."""
    return {refusal["task"]: refusal["why"] for refusal in harness.plans()[-1]["refused"]}


def results(harness: RebalancerHarness) -> list[tuple[str, str]]:
    return [(fields["task"], fields["outcome"]) for name, fields in harness.records if name == "rebalance-move"]


def with_service(**changes: object) -> list[object]:
    web = service(replicas=4)
    spec = web.spec
    if "labels" in changes:
        spec = replace(spec, annotations=Annotations("web", changes["labels"]))
    if "mounts" in changes:
        spec = replace(spec, task=replace(spec.task, container=replace(spec.task.container, mounts=changes["mounts"])))
    if "update" in changes:
        spec = replace(spec, update=changes["update"])
    web = replace(web, spec=spec)
    return [node("n1"), node("n2", NodeState.DOWN), web, *(task(slot, "n1", web) for slot in range(1, 5))]
