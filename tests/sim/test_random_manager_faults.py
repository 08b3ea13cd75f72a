"""Random faults of several managers: no invariant breaks, no change is lost, and no task restarts.

A failure prints the command that repeats the run.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from swarmlab.control_plane.node import Replica
from swarmlab.control_plane.node.leader_term import Answer
from swarmlab.control_plane.node.ports import Done
from swarmlab.sim import Scenario, SeedResult, draw_manager_scenario, load_scenario, run_seed, write_scenario
from swarmlab.sim.managers.disk import SimDisk

#: These seeds contain each kind of fault in each variant.
SEEDS = (1, 2, 4, 7, 8, 14, 20, 28)


@pytest.mark.search(1)
@pytest.mark.timeout(600)
def test_managers_converge_after_random_faults(seed: int) -> None:
    """All managers have the same versions, histories are linearizable, and at the end the cluster has converged."""
    result = run_seed(seed)
    assert not result.failures, "\n".join((result.recipe, *result.failures))
    assert result.requests


def test_same_seed_gives_the_same_scenario_also_after_a_round_trip(tmp_path: Path) -> None:
    for seed in range(8):
        scenario = draw_manager_scenario(seed)
        assert draw_manager_scenario(seed) == scenario
        path = tmp_path / "story.yml"
        path.write_text(write_scenario(scenario))
        assert load_scenario(path) == scenario
    assert draw_manager_scenario(1) != draw_manager_scenario(2)
    assert [draw_manager_scenario(1, managers).managers for managers in (2, 3, 4, 5, 7)] == [2, 3, 4, 5, 7]


def test_seeds_cover_all_faults() -> None:
    scenarios = [draw_manager_scenario(seed) for seed in SEEDS]
    actions = {action for scenario in scenarios for event in scenario.events for action in event.actions()}
    assert actions >= {
        *("manager_down", "manager_up", "kill_leader", "hand_over", "partition", "heal", "disk", "freeze"),
        *("promote", "demote", "deploy", "calm", "expect"),
    }
    events = [event for scenario in scenarios for event in scenario.events]
    partitions = " ".join(event.partition for event in events if event.partition is not None)
    assert "|" in partitions
    assert ">" in partitions
    disks = {text for event in events for text in (event.disk or {}).values()}
    assert disks >= {"stalls", "fails", "well", "20ms~1", "1s"}
    assert {scenario.managers for scenario in scenarios} == {3, 5}
    assert any(scenario.group.loses for scenario in scenarios)
    assert {scenario.group.slowest_clock for scenario in scenarios} >= {1.0, 3.0}
    assert any(scenario.group.snapshot_every for scenario in scenarios)


def test_faults_of_managers_alone_must_not_restart_tasks() -> None:
    """The scenario expects this at its end unless nodes fail, too."""
    for seed in SEEDS:
        scenario = draw_manager_scenario(seed)
        expected = [event.expect for event in scenario.events if event.expect is not None]
        nodes_fail = any(event.stop or event.kill or event.hang_up for event in scenario.events)
        assert nodes_fail or [each.restarts for each in expected] == [0], f"seed {seed}"


@pytest.mark.timeout(600)
def test_a_seed_writes_the_same_log_under_any_hash_seed() -> None:
    """This process has a random hash seed, the other one a fixed seed."""
    elsewhere = subprocess.run(
        [sys.executable, "-c", "from swarmlab.sim import run_seed; print(run_seed(20).log_sha256)"],
        env={**os.environ, "PYTHONHASHSEED": "4242"},
        check=True,
        capture_output=True,
        text=True,
    ).stdout
    assert len(elsewhere) == 65
    assert elsewhere.strip() == run_seed(20).log_sha256


def _run_failing_seed(seed: int) -> SeedResult:
    result = run_seed(seed)
    assert result.recipe == f"swarmlab sim soak --seeds 1 --start {seed}"
    return result


def test_local_reads_of_managers_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """A read from a manager's own store may be stale."""

    def read(self: Replica, done: Answer) -> None:
        if self.is_stopped:
            done(None, self._not_leader())
        else:
            done(self._pipeline.store.view, None)

    monkeypatch.setattr(Replica, "read", read)
    [failure, *_] = _run_failing_seed(13).failures
    assert failure.startswith("clients: the history of r")
    assert "is not linearizable" in failure


def test_lost_writes_of_a_disk_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk confirms writes that are not durable. A power failure then loses committed changes."""
    write = SimDisk.write

    def forget(self: SimDisk, what: object, done: Done) -> None:
        write(self, what, lambda _: None)  # type: ignore[arg-type]
        done(None)

    monkeypatch.setattr(SimDisk, "write", forget)
    assert _run_failing_seed(11).failures


def test_exception_is_a_failure_of_the_seed(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is returned with its place, so that a soak test continues with the next seed."""

    def broken(self: Scenario) -> None:
        raise ZeroDivisionError("by accident")

    monkeypatch.setattr(Scenario, "executor", broken)
    result = _run_failing_seed(1)
    assert result.failures[0].startswith("ZeroDivisionError: by accident (test_random_manager_faults.py:")
    assert result.log_sha256 == ""
