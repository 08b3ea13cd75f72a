"""Strategy `rebalance`: the nodes' shares of memory in a small swarm of single replicas."""

import itertools
import random

import pytest
from plan_checker import vetted
from swarmlab_strategies.rebalance.draft import MOVE_PRICE

from swarmlab.api import SECOND, Duration, Instant, TaskState
from swarmlab.plugin import Sample, Samples, Trigger, hookimpl
from swarmlab.plugin_host.host import Host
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
