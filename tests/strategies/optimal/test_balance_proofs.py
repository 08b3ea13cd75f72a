"""Proofs of `balance` and `load`, checked by an enumeration that uses only the formulas of the manual."""

import random
import re
from collections import Counter
from dataclasses import dataclass
from functools import cached_property
from itertools import combinations_with_replacement, product
from statistics import fmean

import pytest

from swarmlab.plugin import LocalSearch, Proof, TaskState
from swarmlab.plugin_host.host import Host
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_task

#: Floating-point error of a value.
NOISE = 1e-6
#: (service, node) of each task.
Tasks = list[tuple[int, int]]


@dataclass
class SmallBatch:
    """Sizes are (CPUs, bytes)."""

    nodes: list[tuple[float, int]]
    sizes: list[tuple[float, int]]
    pending: list[int]
    running: Tasks
    #: Score of the first service on the first node.
    score: float

    def fits(self, tasks: Tasks) -> bool:
        free = [list(size) for size in self.nodes]
        for (service, node), kind in product(self.running + tasks, (0, 1)):
            free[node][kind] -= self.sizes[service][kind]
        return min(map(min, free)) >= 0

    def measure(self, tasks: Tasks, objective: str) -> dict[str, float]:
        every = self.running + tasks
        goals = {"unplaced": sum(self.pending) - len(tasks)}
        scores = self.score * tasks.count((0, 0))
        if objective == "load":
            return goals | {"load": sum(self.measure_load(every, kind) for kind in (0, 1)) - scores}
        squares = [(service, count**2) for (service, _), count in Counter(every).items() if self.pending[service]]
        goals["unevenness of services"] = sum(square for service, square in squares if service or not self.score)
        loads = [load for kind in (0, 1) if (load := self.measure_balance(every, kind)) is not None]
        if len(loads) == 2:
            memory = [self.sizes[service][1] for service in self.counted]
            assumed = memory.count(0) * int(fmean(size[1] for size in self.nodes) / 100)
            weight = 1 / 16 + 7 / 16 * sum(memory) / (sum(memory) + assumed)
            loads = [fmean(loads, weights=(1 - weight, weight))]
        return goals | {"balance": fmean(loads or [0]) + sum(square for _, square in squares) - scores}

    def sum_squares(self, tasks: Tasks, amounts: list[float], kind: int) -> float:
        """Return the sum over nodes of reserved² / capacity."""
        reserved = Counter()
        for service, node in tasks:
            reserved[node] += amounts[service]
        return sum(amount**2 / self.nodes[node][kind] for node, amount in reserved.items())

    def measure_load(self, tasks: Tasks, kind: int) -> float:
        mean_node = fmean([size[kind] for size in self.nodes])
        return 1e6 * self.sum_squares(tasks, [size[kind] for size in self.sizes], kind) / mean_node

    def measure_balance(self, tasks: Tasks, kind: int) -> float | None:
        mean_node = fmean([size[kind] for size in self.nodes])
        amounts = [size[kind] or kind * int(mean_node / 100) for size in self.sizes]
        mean_task = fmean([amounts[service] for service in self.counted] or [0])
        return self.sum_squares(tasks, amounts, kind) * mean_node / mean_task**2 if mean_task else None

    @cached_property
    def counted(self) -> list[int]:
        """The service of each task that runs, or fits on some node."""
        services = [service for service, _ in self.running]
        for service, count in enumerate(self.pending):
            if any(self.fits([(service, node)]) for node in range(len(self.nodes))):
                services += [service] * count
        return services

    def find_optimum(self, objective: str) -> dict[str, float]:
        places = [*range(len(self.nodes)), None]
        plans = []
        for choice in product(*(combinations_with_replacement(places, count) for count in self.pending)):
            tasks = [(service, node) for service, own in enumerate(choice) for node in own if node is not None]
            if self.fits(tasks):
                plans.append(tasks)
        most = max(map(len, plans))
        values = (self.measure(tasks, objective) for tasks in plans if len(tasks) == most)
        return min(values, key=lambda goals: [*goals.values()])

    def place(self, **parameters: object) -> tuple[Tasks, Proof]:
        objects = [a_node(f"n{at}", cpus=cpus, memory=memory) for at, (cpus, memory) in enumerate(self.nodes)]
        services = []
        for at, (cpus, memory) in enumerate(self.sizes):
            labels = {"swarmlab.prefer": "node.id==n0"} if self.score and not at else {}
            services.append(a_service(f"s{at}", 9, cpus=cpus, memory=memory, labels=labels))
        for at, (service, node) in enumerate(self.running):
            objects.append(a_task(f"t{at}", services[service], slot=at + 1, node=f"n{node}", state=TaskState.RUNNING))
        host = Host.load("optimal", ["prefer"], {"prefer.weight": self.score, **parameters}, strict=True)
        harness = SchedulerHarness(objects, services, lead=False)
        harness.columns.reset(harness.view)
        view = harness.seen(host)
        plan, _ = host.place([view.group_of(f"s{at}", count) for at, count in enumerate(self.pending) if count], view)
        tasks = [(int(each.group[1]), int(node)) for each in plan.placements for node in each.nodes.repeat(each.counts)]
        return tasks, plan.proof


def draw_batch(seed: int) -> SmallBatch:
    """Return unequal nodes with running tasks. Some services reserve nothing, and some do not fit."""
    rng = random.Random(seed)
    nodes = [(cpus, rng.randint(2000, 32000) * MIB) for cpus in rng.sample([1, 2, 3, 4, 8, 16], rng.randint(2, 4))]
    sizes = [(rng.choice([0, 0.25, 0.5, 1, 3]), rng.choice([0, 256, 700, 1024, 5001]) * MIB) for _ in range(6)]
    pending = [0] * 6
    for service in rng.choices(range(rng.randint(1, 5)), k=rng.randint(2, 7)):
        pending[service] += 1
    batch = SmallBatch(nodes, sizes, pending, [], rng.choice([0, 0, 0, 2.3456]))
    for _ in range(rng.randint(3, 8)):
        if batch.fits(task := [(rng.randrange(6), rng.randrange(len(nodes)))]):
            batch.running += task
    return batch


def check_proof(seed: int, objective: str, **parameters: object) -> Proof:
    """Return the proof for a random batch, after comparing it with the optimum."""
    batch = draw_batch(seed)
    tasks, proof = batch.place(objective=objective, **parameters)
    own, best = batch.measure(tasks, objective), batch.find_optimum(objective)
    assert batch.fits(tasks)
    assert proof.value == pytest.approx(own[proof.goal], abs=NOISE)
    assert proof.bound <= best[proof.goal] + NOISE
    if proof.outcome == "optimal":
        stated = float(re.fullmatch(r"rounding may hide a gain of (\S+) in \w+", proof.why)[1]) if proof.why else 0
        assert stated <= 1e-3 * max(1, best[objective])
        assert proof.value - proof.bound <= stated
        assert own.pop(objective) <= best.pop(objective) + stated + NOISE
        assert own == best
    return proof


@pytest.fixture
def without_enumeration(monkeypatch):
    """Keep the search from trying all placements, as in a large batch."""

    def try_none(search):
        yield
        return False

    monkeypatch.setattr(LocalSearch, "try_all", try_none)


@pytest.mark.slow
@pytest.mark.usefixtures("without_enumeration")
@pytest.mark.parametrize(("objective", "count"), [("balance", 200), ("load", 50)])
def test_the_solver_proves_nine_of_ten_small_batches(objective, count):
    outcomes = Counter(check_proof(seed, objective).outcome for seed in range(count))
    assert outcomes["optimal"] >= 0.9 * count, outcomes


@pytest.mark.search(20, quick=3)
@pytest.mark.usefixtures("without_enumeration")
@pytest.mark.parametrize("objective", ["balance", "load"])
def test_the_bounds_of_the_search_are_true(seed, objective):
    check_proof(seed, objective, cells=0)


@pytest.mark.search(20, quick=3)
def test_the_search_proves_the_same_objective(seed):
    assert check_proof(seed, "balance", cells=0, effort=5).outcome == "optimal"
