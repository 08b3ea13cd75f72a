"""Invariants of the rebalancer's moves, checked at every commit of a simulated cluster."""

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.api import MINUTE, SECOND, Availability, ChangeKind, Node, NodeState, Task, TaskId, TaskState
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_TO, is_stop_first, max_unavailable
from swarmlab.scheduling.rebalancer import RebalancerState, load_state
from swarmlab.sim import ScenarioResult, SimCluster, load_scenario, play_scenario


class StartedMove(NamedTuple):
    """A move that began."""

    at: int
    service: str
    slot: int
    source: str
    target: str


class MoveInvariants:
    """Checks the moves of a run. `violations` has one line for each violated invariant."""

    def __init__(self) -> None:
        self.begun: list[StartedMove] = []
        self.violations: list[str] = []
        #: {node: the most moves under way to it}
        self.arriving: Counter[str] = Counter()
        #: {node: when it last was lost or drained}. Slots that were moved to it before count as not moved.
        self.vacated: dict[str, int] = {}
        self.least_spare = 10**6
        self.cluster: SimCluster | None = None

    def follow(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        cluster.subscribe(self.on_commit)

    @property
    def now(self) -> int:
        assert self.cluster is not None
        return self.cluster.events.now

    def on_commit(self, event: Committed) -> None:
        view = event.view
        for change in event.changes:
            task, old = change.object, change.old
            if isinstance(task, Node) and (change.kind == ChangeKind.REMOVED or _is_vacant(task)):
                self.vacated[task.id] = self.now
            if not isinstance(task, Task):
                continue
            if change.kind == ChangeKind.CREATED and MOVE_FROM in task.annotations.labels:
                self._began(task, view)
            elif isinstance(old, Task) and old.desired_state <= TaskState.COMPLETE < task.desired_state:
                self._stopped(task, old, view)
        if any(isinstance(change.object, Task) for change in event.changes):
            self._count(view)

    def _count(self, view: Snapshot) -> None:
        arriving = Counter(
            task.annotations.labels[MOVE_TO]
            for task in view.tasks()
            if MOVE_FROM in task.annotations.labels
            and task.desired_state <= TaskState.COMPLETE
            and task.status.state < TaskState.RUNNING
            and _is_under_way(view, task)
        )
        cap = load_state(view).settings.arrivals
        for node, count in arriving.items():
            self.arriving[node] = max(self.arriving[node], count)
            if count > cap:
                self.violations.append(f"{count} moves are on their way to {node}, at most {cap} may be")

    def _began(self, new: Task, view: Snapshot) -> None:
        labels = new.annotations.labels
        old = view.task(TaskId(labels[MOVE_FROM]))
        service = view.service(new.service_id)
        assert old is not None
        assert service is not None
        state = load_state(view)
        name = f"move of {service.spec.annotations.name}.{new.slot} from {old.node_id} to {labels[MOVE_TO]}"
        self._excluded(name, new, old, view, state)
        self.begun.append(StartedMove(self.now, new.service_id, new.slot, old.node_id, labels[MOVE_TO]))
        self._budgets(name, state)

    def _excluded(self, name: str, new: Task, old: Task, view: Snapshot, state: RebalancerState) -> None:
        service = view.service(new.service_id)
        assert service is not None
        assert service.spec.replicated is not None, name
        labels = service.spec.annotations.labels
        if labels.get("swarmlab.rebalance") == "never" or labels.get("swarmlab.stateful") == "true":
            self.violations.append(f"{name}: its service forbids it")
        if service.spec.replicated.replicas < 2:
            self.violations.append(f"{name}: its service has one replica")
        age = self.now - (old.meta.created_at or 0)
        if age < state.settings.min_age:
            self.violations.append(f"{name}: the task is {age / SECOND:g} s old")
        for move in self.begun:
            if (move.service, move.slot) != (new.service_id, new.slot) or self.vacated.get(move.target, 0) >= move.at:
                continue
            if move.at > self.now - state.settings.cooldown:
                self.violations.append(f"{name}: the slot was moved {(self.now - move.at) / SECOND:g} s ago")
            if move.source == new.annotations.labels[MOVE_TO] and move.at > self.now - state.settings.no_return:
                self.violations.append(f"{name}: the slot left that node {(self.now - move.at) / MINUTE:g} min ago")

    def _budgets(self, name: str, state: RebalancerState) -> None:
        settings = state.settings
        within = [move for move in self.begun if move.at > self.now - settings.window]
        services = Counter(move.service for move in within)
        nodes = Counter(node for move in within for node in (move.source, move.target))
        if len(within) > settings.cluster_moves:
            self.violations.append(f"{name}: {len(within)} moves in the window of the cluster")
        self.violations += [f"{name}: {n} moves of {one}" for one, n in services.items() if n > settings.service_moves]
        self.violations += [f"{name}: {n} moves at {one}" for one, n in nodes.items() if n > settings.node_moves]

    def _stopped(self, task: Task, before: Task, view: Snapshot) -> None:
        """Check that enough replicas run when a move stops a task."""
        service = view.service(task.service_id)
        new_tasks = [other for other in view.tasks_in(task.service_id, task.slot) if _moves(other, task)]
        if service is None or service.spec.replicated is None or not new_tasks or not _serves(view, before):
            return
        node = view.node(task.node_id)
        if any(_serves(view, new) for new in new_tasks) or (node is not None and _is_vacant(node)):
            return  # A drain stops the task, also in the middle of a move.
        serving = sum(_serves(view, other) for other in view.tasks_of(task.service_id))
        spare = serving - (service.spec.replicated.replicas - max_unavailable(service))
        self.least_spare = min(self.least_spare, spare)
        if spare < 0:
            self.violations.append(f"a move stops {task.id} of {service.spec.annotations.name}, and {serving} serve")

    def ping_pongs(self) -> list[tuple[StartedMove, StartedMove]]:
        """Return pairs of successive moves of a slot of which the second undoes the first."""
        last: dict[tuple[str, int], StartedMove] = {}
        found = []
        for move in self.begun:
            before = last.get((move.service, move.slot))
            if before is not None and (before.target, before.source) == (move.source, move.target):
                found.append((before, move))
            last[move.service, move.slot] = move
        return found

    def most_within(self, span: int) -> int:
        """Return the most moves that began within any window of this length."""
        times = [move.at for move in self.begun]
        return max((sum(at - span < other <= at for other in times) for at in times), default=0)


def _is_vacant(node: Node) -> bool:
    absent = node.status.state in (NodeState.DISCONNECTED, NodeState.DOWN)
    return absent or node.spec.availability == Availability.DRAIN


def _moves(new: Task, old: Task) -> bool:
    return new.annotations.labels.get(MOVE_FROM) == old.id and new.desired_state <= TaskState.COMPLETE


def _is_under_way(view: Snapshot, new: Task) -> bool:
    """Return whether a move goes on. A start-first one has failed if the old task ended or lost its node first."""
    old = view.task(TaskId(new.annotations.labels[MOVE_FROM]))
    return is_stop_first(new) or (old is not None and _serves(view, old))


def _serves(view: Snapshot, task: Task) -> bool:
    node = view.node(task.node_id)
    return (
        task.status.state == TaskState.RUNNING
        and task.desired_state <= TaskState.COMPLETE
        and node is not None
        and node.status.state == NodeState.READY
    )


class ScenarioRun(NamedTuple):
    """A finished run of a scenario."""

    result: ScenarioResult
    watch: MoveInvariants
    cluster: SimCluster

    def records(self, name: str, component: str = "rebalancer") -> list[dict[str, Any]]:
        """The fields of the records of that name, with `at` in nanoseconds."""
        lines = self.cluster.log
        return [{"at": line.at, **line.fields} for line in lines if (line.component, line.event) == (component, name)]


def run_watched_scenario(
    scenario: Path,
    seed: int = 0,
    strategy: str = "",
    follow: Callable[[SimCluster], None] | None = None,
    **options: Any,
) -> ScenarioRun:
    """Run a scenario file and check the invariants. An expectation of the file that does not hold is an error."""
    loaded = load_scenario(scenario)
    host = Host.load(strategy or loaded.strategies[0], with_default_plugins(()), strict=True, **options)
    watch = MoveInvariants()

    def both(cluster: SimCluster) -> None:
        watch.follow(cluster)
        if follow is not None:
            follow(cluster)

    result = play_scenario(loaded, host, str(scenario), seed, follow=both)
    assert watch.cluster is not None
    assert not result.failures, result.failures
    assert not watch.violations, watch.violations[:5]
    return ScenarioRun(result, watch, watch.cluster)
