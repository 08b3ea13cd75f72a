"""Strategy `rebalance`: the nodes' shares of memory in a small swarm of single replicas."""

import itertools
import random

import pytest
from plan_checker import vetted
from swarmlab_strategies.rebalance.single_replicas import MOVE_PRICE, EvenSearch, SingleReplica

from swarmlab.api import SECOND, Duration, Instant, TaskState
from swarmlab.plugin import Host, Sample, Samples, Trigger, hookimpl
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_task

SINGLE = {"swarmlab.rebalance.allow": "one-replica"}
SIZES = {"n1": 4, "n2": 16, "n3": 8}


class MeasuredMemory:
    """A source of samples: each service has one task, on n1."""

    def __init__(self, mib: list[int]) -> None:
        self._mib = mib

    @hookimpl
    def swarmlab_usage(self, now: Instant) -> Samples:
        services = (Sample(at=now, service=f"s{at}", memory_bytes=mib * MIB) for at, mib in enumerate(self._mib))
        nodes = (Sample(at=now, node=node, memory_bytes=sum(self._mib) * MIB * (node == "n1")) for node in SIZES)
        return Samples(samples=(*services, *nodes), interval=Duration(15 * SECOND))


def planned_shares(mib: list[int], source: str, fixed: int = 0) -> tuple[list[float], str]:
    """Return the shares of the nodes after a plan for tasks that are all on n1, and the reason of its first move."""
    host = Host(Host.load("rebalance").strategy, {"source": MeasuredMemory(mib)} if source == "measured" else {})
    services = [
        a_service(f"s{at}", 1, labels=SINGLE if at >= fixed else {}, memory=size * MIB if source == "reserved" else 0)
        for at, size in enumerate(mib)
    ]
    nodes = [a_node(name, memory=size * 1024 * MIB) for name, size in SIZES.items()]
    tasks = [a_task(f"{service.id}.1", service, node="n1", state=TaskState.RUNNING) for service in services]
    plan = vetted(SchedulerHarness(nodes, services, tasks, host=host), Trigger("manual"))
    targets = {move.service: move.to for move in plan.moves}
    assert not plan.refused
    where = [targets.get(service.id, "n1") for service in services]
    return shares_of(mib, where), plan.moves[0].reason


def shares_of(mib: list[int], where: list[str]) -> list[float]:
    return [sum(size for size, at in zip(mib, where, strict=True) if at == node) / SIZES[node] for node in SIZES]


def unevenness(shares: list[float], total: int) -> float:
    return sum((share * sum(SIZES.values()) / total - 1) ** 2 for share in shares)


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("measured", "n1 uses {} % of its memory"),
        ("reserved", "n1 has {} % of its memory reserved"),
        ("tasks", "on 4 GiB"),
    ],
)
@pytest.mark.search(4)
def test_the_shares_get_as_even_as_the_tasks_allow(source: str, reason: str, seed: int) -> None:
    rng = random.Random(seed)
    mib, fixed = [1 if source == "tasks" else rng.choice((30, 60, 120, 250, 450)) for _ in range(9)], rng.randint(0, 2)
    shares, first_reason = planned_shares(mib, source, fixed)
    ways = (["n1"] * fixed + list(rest) for rest in itertools.product(SIZES, repeat=len(mib) - fixed))
    best = min(unevenness(shares_of(mib, where), sum(mib)) for where in ways)
    # Far from the mean, the slack shifts the best places a little.
    assert unevenness(shares, sum(mib)) <= 1.01 * best + 3 * MOVE_PRICE
    assert reason.format(round(100 * sum(mib) / 4096)) in first_reason


@pytest.mark.search(20)
def test_the_search_finds_the_best_assignment(seed: int) -> None:
    rng = random.Random(seed)
    homes = [rng.randrange(3) for _ in range(rng.randint(1, 7))]
    tasks = [
        SingleReplica(
            float(rng.randint(1, 4)),
            (float(rng.random() < 0.3),),
            home,
            tuple(sorted({home, *rng.sample(range(3), 2)})),
        )
        for home in homes
    ]
    loads, fair = [float(rng.randint(0, 5)) for _ in range(3)], [rng.uniform(2, 9) for _ in range(3)]
    room = [max(1.0, sum(task.needs[0] for task in tasks if task.home == node)) for node in range(3)]

    def cost(nodes) -> float:
        pairs = list(zip(tasks, nodes, strict=True))
        if any(sum(task.needs[0] for task, at in pairs if at == node) > room[node] for node in range(3)):
            return float("inf")
        sums = (loads[node] + sum(task.load for task, at in pairs if at == node) for node in range(3))
        moves = sum(task.home != at for task, at in pairs)
        return sum((load / each - 1) ** 2 for load, each in zip(sums, fair, strict=True)) + MOVE_PRICE * moves

    found = EvenSearch(tasks, loads, fair, [[each] for each in room]).improve(homes)
    assert cost(found) == pytest.approx(min(map(cost, itertools.product(*(task.allowed for task in tasks)))))
