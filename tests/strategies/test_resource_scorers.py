"""Strategies `least-allocated`, `balanced`, `dotproduct`: their formulas, and the placements that follow from them."""

import random

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from swarmlab.api import PluginError, TaskState
from swarmlab.plugin_host.host import Host
from swarmlab.testing import CPU, MIB, SchedulerHarness, a_node, a_service, a_task, tasks_of

NAMES = ("least-allocated", "balanced", "dotproduct")
GIB = 1024 * MIB


def seen_scores(name: str, harness: SchedulerHarness, service: str = "web", **parameters: object) -> list[float]:
    """Return the strategy's scores of the nodes for the next task, to four digits."""
    view = harness.seen(Host.load(name, parameters=parameters, strict=True))
    return np.round(view.scores(view.group_of(service)), 4).tolist()


def a_harness(*, cpus: float = 0, memory: int = 0, generic: str = "") -> SchedulerHarness:
    """n0: empty, 4 CPUs, 4 GiB. n1: 2 CPUs used. n2: 3 GiB used. n3: 8 CPUs, 4 GiB, 2 gpus."""
    web = a_service("web", 9, cpus=cpus, memory=memory, generic=generic)
    harness = SchedulerHarness([a_node("n0"), a_node("n1"), a_node("n2"), a_node("n3", cpus=8, generic="gpu=2")], web)
    harness.create(
        a_task("c", node="n1", state=TaskState.RUNNING, cpus=2),
        a_task("m", node="n2", state=TaskState.RUNNING, memory=3 * GIB),
    )
    return harness


def test_least_allocated_is_the_mean_of_the_free_shares_with_the_task_in_place() -> None:
    harness = a_harness(cpus=1, memory=GIB)
    assert seen_scores("least-allocated", harness) == [0.75, 0.5, 0.375, 0.8125]
    assert seen_scores("least-allocated", harness, memory_weight=0) == [0.75, 0.25, 0.75, 0.875]
    assert seen_scores("least-allocated", harness, cpu_weight=1, memory_weight=3) == [0.75, 0.625, 0.1875, 0.7813]


def test_generic_kinds_count_where_they_are_asked_for() -> None:
    harness = a_harness(cpus=1, generic="gpu=1")
    assert seen_scores("least-allocated", harness)[3] == round((7 / 8 + 1 + 1 / 2) / 3, 4)
    assert seen_scores("least-allocated", harness, generic_weight=0)[3] == round((7 / 8 + 1) / 2, 4)
    assert seen_scores("dotproduct", harness)[3] == round((1 / 8 + 1 / 2) / 3, 4)


def test_balanced_is_the_nearness_of_the_two_used_shares() -> None:
    harness = a_harness(cpus=1, memory=GIB)
    assert seen_scores("balanced", harness) == [1.0, 0.5, 0.25, 0.875]
    assert seen_scores("balanced", harness, free_weight=1) == [0.875, 0.5, 0.3125, 0.8438]


def test_dotproduct_goes_where_what_is_wanted_is_free() -> None:
    harness = a_harness(cpus=2)
    assert seen_scores("dotproduct", harness) == [0.25, 0.125, 0.25, 0.125]
    assert seen_scores("dotproduct", harness, largest="no") == [0.75, 0.875, 0.75, 0.875]
    assert seen_scores("dotproduct", a_harness(cpus=2, memory=GIB)) == [0.375, 0.25, 0.2813, 0.25]


@pytest.mark.parametrize("name", NAMES)
def test_of_equal_nodes_the_one_with_fewer_tasks_comes_first(name: str) -> None:
    """Tasks without reservations change no share, but still spread over the nodes."""
    web = a_service("web", 6)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(3)], web, host=Host.load(name, strict=True))
    harness.create(*tasks_of(web, 6))
    assert harness.on() == {"n0": 2, "n1": 2, "n2": 2}


@pytest.mark.parametrize("name", NAMES)
def test_a_node_where_the_tasks_fail_comes_last(name: str) -> None:
    web = a_service("web", cpus=1)
    harness = SchedulerHarness([a_node("n0", cpus=16), a_node("n1")], web, host=Host.load(name, strict=True))
    harness.create(a_task("busy", node="n1", state=TaskState.RUNNING, cpus=3, memory=GIB))
    for number in range(5):
        harness.create(a_task(f"f{number}", web, node="n0", state=TaskState.RUNNING))
        harness.report(f"f{number}", TaskState.FAILED)
    harness.create(a_task("next", web))
    assert harness.task("next").node_id == "n1"


@pytest.mark.parametrize("name", NAMES)
def test_preferences_come_before_the_score(name: str) -> None:
    web = a_service("web", 4, cpus=1, memory=GIB, preferences=("node.labels.zone",))
    nodes = [a_node("a0", cpus=16, memory=16 * GIB, labels={"zone": "a"})]
    nodes += [a_node(f"b{number}", labels={"zone": "b"}) for number in range(2)]
    harness = SchedulerHarness(nodes, web, host=Host.load(name, strict=True))
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"a0": 2, "b0": 1, "b1": 1}


@pytest.mark.parametrize(
    ("name", "parameter", "message"),
    [
        ("least-allocated", {"cpu_weight": -1}, "cpu_weight is -1, wanted 0 or more"),
        ("least-allocated", {"cpu_weight": 0, "memory_weight": 0}, "both 0, wanted one above 0"),
        ("balanced", {"free_weight": -2}, "free_weight is -2, wanted 0 or more"),
    ],
)
def test_weights_that_make_no_sense_are_refused(name: str, parameter: dict[str, float], message: str) -> None:
    with pytest.raises(PluginError, match=message):
        Host.load(name, parameters=parameter)


def plain_score(name: str, total: tuple[int, int], free: tuple[int, int], need: tuple[int, int]) -> float:
    """Return the score of one node, by the formula in plain arithmetic."""
    left = [(f - n) / t for t, f, n in zip(total, free, need, strict=True)]
    if name == "least-allocated":
        return sum(left) / 2
    if name == "balanced":
        return 1 - abs(left[0] - left[1])
    return sum(n / t * f / t for t, f, n in zip(total, free, need, strict=True)) / 2


@pytest.mark.parametrize("name", NAMES)
@given(seed=st.integers(0, 10**6))
@example(seed=1500)  # Two nodes with equal scores, whose last binary digits differ.
@settings(max_examples=6)
def test_each_task_goes_to_the_best_node_by_the_formula(name: str, seed: int) -> None:
    """Compared with plain arithmetic, one task at a time; nodes within a millionth of each other are equal."""
    rng = random.Random(seed)
    total = [(rng.randint(1, 8), rng.randint(1, 8)) for _ in range(rng.randint(1, 5))]
    need = (rng.randint(0, 3), rng.randint(0, 3))
    count = rng.randint(1, 12)
    web = a_service("web", count, cpus=need[0], memory=need[1] * GIB)
    host = Host.load(name, strict=True)
    harness = SchedulerHarness(
        [a_node(f"n{at}", cpus=c, memory=m * GIB) for at, (c, m) in enumerate(total)], web, host=host
    )
    view = harness.seen()
    plan, _ = host.place([view.group_of("web", count)], view)
    counts = np.zeros(len(total), np.int64)
    for placement in plan.placements:
        counts[placement.nodes] = placement.counts
    free = list(total)
    held = [0] * len(total)
    for _ in range(count):
        fits = [at for at, left in enumerate(free) if left[0] >= need[0] and left[1] >= need[1]]
        if not fits:
            break
        scores = {at: plain_score(name, total[at], free[at], need) for at in fits}
        top = max(scores.values())
        at = min((at for at in fits if scores[at] > top - 1e-9), key=lambda at: (held[at], at))
        held[at] += 1
        free[at] = (free[at][0] - need[0], free[at][1] - need[1])
    assert counts.tolist() == held, f"seed {seed}: {total} x {need}"
    assert (view.nodes.cpu_free - counts * need[0] * CPU >= 0).all()
