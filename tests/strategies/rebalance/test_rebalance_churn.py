"""A day of lost and returned nodes and scaled services, with a plan executed after each event."""

import random
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest
from msgspec.structs import replace
from plan_checker import PlanChecker, vetted

from swarmlab.api import (
    HOUR,
    MINUTE,
    SECOND,
    Action,
    Create,
    Delete,
    Node,
    NodeState,
    Service,
    ServiceId,
    Task,
    TaskStatus,
    Update,
)
from swarmlab.plugin import TaskState, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

SERVICES = (
    a_service("web", 12),
    a_service("api", 6, cpus=0.5),
    a_service("cache", 3, cpus=1),
    a_service("queue", 2, cpus=2),
    a_service("mail", 2),
    a_service("edge", 5, preferences=("node.labels.zone",)),
    a_service("lone", 1, cpus=1),
    a_service("pair", 4, labels={"swarmlab.affinity.1": "service!=queue"}),
)


@dataclass
class Day:
    """A cluster during one day, and the results of its plans.

    A slot *returns* if one plan moved it from A to B and a later one from B to A, though neither node was lost or
    returned, and its service was not scaled. The strategy keeps no state, so this can happen, rarely, because of the
    loads of other services. In a cluster the rebalancer prevents it for an hour; see its property tests.
    """

    seed: int
    rng: random.Random = field(init=False)
    harness: SchedulerHarness = field(init=False)
    names: int = 0
    moves: int = 0
    #: {(service, slot): (from, to)} of the last move of each slot, unless a node or its service changed since.
    last: dict[tuple[str, int], tuple[str, str]] = field(default_factory=dict)
    returned: int = 0
    #: The services that the last plan has moved.
    moved: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.rng = random.Random(self.seed)
        nodes = [a_node(f"n{n}", cpus=8, labels={"zone": "ab"[n % 2]}) for n in range(7)]
        tasks = [
            a_task(f"{service.id}.{slot:02}", service, slot=slot)
            for service in SERVICES
            for slot in range(1, service.spec.replicated.replicas + 1)
        ]
        host = Host.load("rebalance", ("affinity",), strict=True)
        # Tasks that wait for room get it only after the second run: a task that starts is an event of its own.
        self.harness = SchedulerHarness(nodes, SERVICES, tasks, host=host, debounce=SECOND)
        self.run()

    def run(self) -> None:
        """Set all assigned tasks to running."""
        assigned = [task for task in self.harness.view.tasks() if task.status.state == TaskState.ASSIGNED]
        running = TaskStatus(state=TaskState.RUNNING)
        self.harness.propose(*(Update(replace(task, status=running)) for task in assigned))

    def task(self, service_id: ServiceId, slot: int) -> Task:
        self.names += 1
        service = self.harness.view.service(service_id)
        return a_task(f"{service_id}.{slot:02}.{self.names:05}", service, slot=slot)

    def lose(self, node: Node) -> Trigger:
        """Lose a node, and replace its tasks as the orchestrator does."""
        self.harness.change(Node, node.id, status=replace(node.status, state=NodeState.DOWN))
        lost = [task for task in self.harness.view.tasks() if task.node_id == node.id]
        self.harness.propose(*(Delete(Task, task.id) for task in lost))
        self.harness.create(*(self.task(task.service_id, task.slot) for task in lost))
        self.forget(node.id)
        return Trigger("drift")

    def regain(self, node: Node) -> Trigger:
        self.harness.change(Node, node.id, status=replace(node.status, state=NodeState.READY))
        self.forget(node.id)
        return Trigger("return", (node.id,))

    def scale(self, service: Service) -> Trigger:
        """Scale a service up or down; the highest slots are removed first."""
        assert service.spec.replicated is not None
        now = service.spec.replicated.replicas
        then = max(1, now + self.rng.choice([-3, -2, -1, 1, 2, 3]))
        spec = replace(service.spec, replicated=replace(service.spec.replicated, replicas=then))
        self.harness.change(Service, service.id, spec=spec)
        surplus = [task for task in self.harness.view.tasks_of(service.id) if task.slot > then]
        self.harness.propose(*(Delete(Task, task.id) for task in surplus))
        self.harness.create(*(self.task(service.id, slot) for slot in range(now + 1, then + 1)))
        for key in [key for key in self.last if key[0] == service.id]:
            del self.last[key]
        return Trigger("drift")

    def forget(self, node: str) -> None:
        for key in [key for key, ends in self.last.items() if node in ends]:
            del self.last[key]

    def event(self) -> Trigger:
        """Apply a random event, and place the new tasks."""
        trigger = self.happens()
        self.harness.pass_time(SECOND)
        self.run()
        return trigger

    def happens(self) -> Trigger:
        """Apply a random event."""
        nodes = list(self.harness.view.nodes())
        down = [node for node in nodes if node.status.state != NodeState.READY]
        if self.rng.random() < 0.5:
            return self.scale(self.rng.choice([each for each in self.harness.view.services() if each.id != "lone"]))
        if down and (len(down) > 2 or self.rng.random() < 0.6):
            return self.regain(self.rng.choice(down))
        return self.lose(self.rng.choice([node for node in nodes if node not in down]))

    def plan(self, trigger: Trigger) -> VettedPlan:
        return vetted(self.harness, trigger)

    def carry_out(self, moves: VettedPlan) -> None:
        assert PlanChecker(self.harness.view).objections(moves.moves) == [], f"seed {self.seed}"
        self.moved = {move.service for move in moves.moves}
        changes: list[Action] = []
        for move in moves.moves:
            old = self.harness.task(move.task)
            key = (old.service_id, old.slot)
            if self.last.get(key) == (move.to, old.node_id):
                self.returned += 1
            self.last[key] = (old.node_id, move.to)
            new = self.task(old.service_id, old.slot)
            changes.append(Create(replace(new, node_id=move.to, status=TaskStatus(state=TaskState.RUNNING))))
            changes.append(Delete(Task, old.id))
        self.harness.propose(*changes)
        self.moves += len(moves.moves)


def live(day: Day) -> Iterator[int]:
    """Yield the number of each event after its plan was executed."""
    end = day.harness.now + 24 * HOUR
    number = 0
    while day.harness.now < end:
        day.harness.pass_time(round(day.rng.expovariate(1 / (12 * MINUTE))))
        day.carry_out(day.plan(day.event()))
        number += 1
        yield number


@pytest.mark.search(1)
def test_a_second_run_moves_nothing(seed: int) -> None:
    """That holds unless the first one has moved a service of a hard anti-affinity.

    A plan takes the nodes' targets from its start, and they depend on the nodes that accept each service. After such a
    move, the next plan has other targets. Such plans must end.
    """
    day = Day(seed)
    for event in live(day):
        for _ in range(3):
            if not (again := day.plan(Trigger("drift"))).moves:
                break
            assert day.moved & {"pair", "queue"}, f"seed {seed}, event {event}: the second run moves {again.moves}"
            day.carry_out(again)
        assert not again.moves, f"seed {seed}, event {event}: the runs do not end"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_a_day_of_churn_needs_few_returns(seed: int) -> None:
    """One move in a hundred is a return, on average. On some days it is one in twenty, so this is no search."""
    day = Day(seed)
    events = len(list(live(day)))
    assert events > 80
    assert day.moves > 20
    assert day.returned <= day.moves / 40, f"seed {seed}: {day.returned} of {day.moves}"
