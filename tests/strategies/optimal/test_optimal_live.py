"""Strategy `optimal` in real time: the solver runs in the background, and only the tasks of its batch wait for it."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.waiting import wait_until
from swarmlab_strategies.optimal import solver_process
from test_optimal_search import complementary_tasks

from swarmlab.api import MILLISECOND, SECOND, Availability, Node, TaskState
from swarmlab.plugin import PluginError
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

#: Four tasks of a (2 CPUs each) and three of b (3 CPUs each): `spread` leaves two of b pending.
A, B = a_service("a", 4, cpus=2), a_service("b", 3, cpus=3)
LATER = a_service("later", 1)


@pytest.fixture
def gate(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Path]:
    """Return the file that the solver waits for before it answers."""
    gate = tmp_path / "gate"
    program = tmp_path / "program.py"
    program.write_text(
        "import os, sys, time\n"
        f"sys.path.insert(0, {str(solver_process.PROGRAM.parent)!r})\n"
        "import cpsat\n"
        "def solve(problem):\n"
        f"    while not os.path.exists({str(gate)!r}):\n"
        "        time.sleep(0.005)\n"
        "    return cpsat.solve(problem)\n"
    )
    monkeypatch.setattr(solver_process, "PROGRAM", program)
    yield gate
    gate.touch()
    solver_process.stop_idle_solvers()


def a_harness(*, strict: bool = True, **parameters: Any) -> SchedulerHarness:
    nodes = [a_node(f"n{at}", cpus=cpus) for at, cpus in enumerate([4, 4, 6, 3])]
    return SchedulerHarness(
        nodes, [A, B, LATER], host=Host.load("optimal", parameters=parameters, strict=strict), lead=False, hurried=True
    )


def fill(harness: SchedulerHarness) -> SchedulerHarness:
    harness.create(*tasks_of(A, 4), *tasks_of(B, 3))
    return harness.lead()


def answered(harness: SchedulerHarness) -> None:
    """Advance the time until the batch is placed."""

    def placed() -> bool:
        harness.pass_time(20 * MILLISECOND)
        return not harness.pending()

    wait_until(placed, harness.pending)


def proofs(harness: SchedulerHarness) -> list[Any]:
    return [record.fields for record in harness.records if record.name == "proof"]


def test_a_batch_waits_for_the_solver_and_gets_its_plan(gate: Path) -> None:
    harness = fill(a_harness(wait=1e6))
    assert len(harness.pending()) == 7
    assert set(harness.pending().values()) == {""}, "nothing is wrong with them, so nothing is written"
    harness.pass_time(SECOND)
    assert len(harness.pending()) == 7
    gate.touch()
    answered(harness)
    assert (harness.on("a"), harness.on("b")) == (
        {"n0": 2, "n1": 2, "n2": 0, "n3": 0},
        {"n0": 0, "n1": 0, "n2": 2, "n3": 1},
    )
    [proof] = proofs(harness)
    assert (proof["outcome"], proof["value"], proof["start"], proof["bound"]) == ("optimal", 0, 2, 0)


def test_tasks_that_arrive_during_a_search_are_placed_at_once(gate: Path) -> None:
    """The answer, which does not include the new task, is used if it still fits and is still better."""
    harness = fill(a_harness(wait=1e6))
    harness.create(*tasks_of(LATER, 1))
    assert harness.task("later.01").status.state == TaskState.ASSIGNED
    assert len(harness.pending()) == 7
    gate.touch()
    answered(harness)
    proof = proofs(harness)[-1]
    assert (proof["outcome"], proof["value"], proof["start"], proof["bound"]) == ("better", 0, 2, 0)
    assert proof["why"] == "the cluster changed during the search"


def test_a_late_answer_may_have_ranked_choices(gate: Path) -> None:
    """The solver's answer has a row for each choice, which are added up."""
    ranked = a_service("a", 4, cpus=2, labels={"swarmlab.affinity.1": "node.labels.x==1 else any"})
    host = Host.load("optimal", ["affinity"], {"wait": 1e6}, strict=True)
    nodes = [a_node(f"n{at}", cpus=cpus, labels={"x": "1"}) for at, cpus in enumerate([4, 4, 6, 3])]
    harness = SchedulerHarness(nodes, [ranked, B, LATER], host=host, lead=False, hurried=True)
    harness.create(*tasks_of(ranked, 4), *tasks_of(B, 3))
    harness.lead()
    harness.create(*tasks_of(LATER, 1))
    gate.touch()
    answered(harness)
    assert proofs(harness)[-1]["why"] == "the cluster changed during the search"


def test_of_a_late_plan_only_the_part_that_still_fits_is_taken(gate: Path) -> None:
    harness = fill(a_harness(wait=1e6))
    harness.change(Node, "n2", spec=a_node("n2", availability=Availability.DRAIN).spec)
    gate.touch()
    wait_until(lambda: harness.pass_time(20 * MILLISECOND) or proofs(harness), harness.pending)
    proof = proofs(harness)[-1]
    assert (proof["outcome"], proof["why"]) == ("better", "the cluster changed during the search")
    assert sum(harness.on().values()) == 7 - len(harness.pending())
    assert harness.on()["n2"] == 0


def test_a_host_can_be_cloned_during_a_search(gate: Path) -> None:
    harness = fill(a_harness(wait=1e6))
    assert len(harness.pending()) == 7
    assert harness.host.clone().strategy is not harness.host.strategy
    assert not gate.exists()


@pytest.mark.parametrize(("wait", "why"), [(0.002, "the search took longer than wait=0.002 s"), (60, "")])
def test_a_large_batch_is_searched_in_several_rounds_and_gets_the_best_plan_so_far(wait: float, why: str) -> None:
    host = Host.load("optimal", parameters={"wait": wait, "cells": 0, "objective": "pack"}, strict=True)
    harness = SchedulerHarness(complementary_tasks(40), host=host, hurried=True)
    assert len(harness.pending()) == 320
    harness.pass_time(round(wait * SECOND))
    assert harness.pending() == {}
    assert proofs(harness)[0]["why"] == why
    assert proofs(harness)[0]["value"] <= (proofs(harness)[0]["start"] if why else 40)


def test_no_batch_waits_longer_than_it_may(gate: Path) -> None:
    harness = fill(a_harness(wait=2))
    harness.pass_time(2 * SECOND - MILLISECOND)
    assert len(harness.pending()) == 7
    harness.pass_time(MILLISECOND)
    assert harness.pending() == {}, "the search has a plan, although the solver has none"
    assert not gate.exists()


def test_with_no_time_to_wait_all_is_greedy(gate: Path) -> None:
    harness = fill(a_harness(wait=0))
    assert len(harness.pending()) == 2
    assert [proof["outcome"] for proof in proofs(harness)] == ["greedy"]
    assert not gate.exists()


def test_a_batch_that_was_removed_is_not_waited_for(gate: Path) -> None:
    from swarmlab.api import Task

    harness = fill(a_harness(wait=1e6))
    for name in list(harness.pending()):
        harness.remove(Task, name)
    harness.create(a_task("other", LATER))
    assert harness.task("other").status.state == TaskState.ASSIGNED
    gate.touch()


def test_a_solver_that_dies_is_named_and_the_batch_is_placed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text("import sys\ndef solve(problem):\n    sys.exit(3)\n")
    monkeypatch.setattr(solver_process, "PROGRAM", program)
    harness = fill(a_harness(strict=False, wait=1e6))
    wait_until(lambda: harness.pass_time(20 * MILLISECOND) or len(harness.pending()) == 2, harness.pending)
    [fault] = [record.fields for record in harness.records if record.name == "plugin-failed"]
    assert (fault["plugin"], "its solver gave no answer: it ended" in fault["error"]) == ("optimal", True)


def test_a_simulation_has_the_answer_at_once() -> None:
    """Time stands still during a decision, so the plan does not depend on the solver's speed."""
    nodes = [a_node(f"n{at}", cpus=cpus) for at, cpus in enumerate([4, 4, 6, 3])]
    harness = SchedulerHarness(nodes, [A, B], host=Host.load("optimal", strict=True), lead=False)
    harness.create(*tasks_of(A, 4), *tasks_of(B, 3))
    harness.lead()
    assert harness.pending() == {}
    assert [proof["outcome"] for proof in proofs(harness)] == ["optimal"]


def test_how_long_to_wait_is_no_negative_time() -> None:
    with pytest.raises(PluginError, match="wait is -1, wanted 0 or more"):
        Host.load("optimal", parameters={"wait": -1})


def test_a_sample_of_plans_is_evaluated_in_the_background(gate: Path) -> None:
    """Every second plan is evaluated. Plans that are made during an evaluation are skipped."""
    host = Host.load("spread", strict=True, yardstick="optimal", sample=0.5)
    services = [B, A, *(a_service(f"s{number}", 1) for number in range(4))]
    nodes = [a_node(f"n{at}", cpus=cpus) for at, cpus in enumerate([4, 4, 6, 3])]
    harness = SchedulerHarness(nodes, services, host=host, hurried=True)

    def regrets() -> list[Any]:
        return [record.fields for record in harness.records if record.name == "regret"]

    harness.create(*tasks_of(A, 4), *tasks_of(B, 3))
    assert len(harness.pending()) == 2, "placed at once, as spread does it"
    harness.create(*tasks_of(services[2], 1))
    harness.create(*tasks_of(services[3], 1))
    harness.pass_time(5 * SECOND)
    assert regrets() == []
    gate.touch()

    def is_recorded() -> bool:
        harness.pass_time(SECOND)
        return bool(regrets())

    wait_until(is_recorded, lambda: harness.records)
    [regret] = regrets()
    assert {name: regret[name] for name in ("strategy", "objective", "tasks", "regret", "bound", "outcome")} == {
        "strategy": "spread",
        "objective": "spread",
        "tasks": 7,
        "regret": 2.0,
        "bound": 0.0,
        "outcome": "optimal",
    }
    assert regret["goal"]
    assert regret["share"] == 2.0
