"""Random scenarios with faults and repair, after which the cluster must converge.

A failure prints the seed, the errors and the scenario as a file. With that file,
`swarmlab sim run --scenario FILE --strategy S --seed N` repeats the run.
"""

from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab.framework.store import Committed
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.sim import (
    InvariantViolation,
    SimCluster,
    draw_scenario,
    load_scenario,
    play_scenario,
    reproduce_command,
    run_scenario,
    write_scenario,
)
from swarmlab.sim.scenarios.scenario import EventEntry


@pytest.mark.long
@pytest.mark.search(2)
def test_cluster_converges_after_random_faults(seed: int, tmp_path: Path) -> None:
    """Invariants hold at each commit. At the end the cluster has converged, and the scheduler's columns are correct."""
    scenario = draw_scenario(seed)
    [strategy] = scenario.strategies
    path = tmp_path / f"faults-{seed}.yml"
    path.write_text(write_scenario(scenario))
    clusters: list[SimCluster] = []

    def follow(cluster: SimCluster) -> None:
        clusters.append(cluster)
        cluster.subscribe(lambda _: _check_columns(cluster))

    failures: list[str] = []
    try:
        host = Host.load(strategy, strict=True)
        failures += play_scenario(scenario, host, str(path), seed, follow=follow).failures
        _check_count(clusters[0])
    except InvariantViolation as error:
        failures.append(str(error))
    if failures:
        recipe = f"{reproduce_command(path.name, strategy, seed)}\n--- {path.name}\n{path.read_text()}"
        pytest.fail("\n".join(failures) + f"\n{recipe}", pytrace=False)


def _columns(cluster: SimCluster) -> SchedulerColumns:
    return cluster.manager._scheduler._columns


def _check_columns(cluster: SimCluster) -> None:
    """Check that used and free resources are never negative. No scenario here makes a node smaller."""
    columns = _columns(cluster)
    for name in ("cpu_used", "memory_used", "tasks"):
        array = getattr(columns, name).array
        if (array < 0).any():
            raise InvariantViolation(f"at version {cluster.view.version}: column {name} is {array.tolist()}")
    for what in ("cpu", "memory"):
        free = getattr(columns, f"{what}_total").array - getattr(columns, f"{what}_used").array
        if (free < 0).any():
            raise InvariantViolation(f"at version {cluster.view.version}: free {what} is {free.tolist()}")


def _check_count(cluster: SimCluster) -> None:
    """Compare the columns, which are updated at each commit, with columns computed from the final state."""
    updated, fresh = _columns(cluster), SchedulerColumns()
    fresh.reset(cluster.view)
    rows, fresh_rows = updated.node_rows().rows, fresh.node_rows().rows
    if updated.node_rows().ids != fresh.node_rows().ids:
        raise InvariantViolation(
            f"the scheduler has the nodes {updated.node_rows().ids}, wanted {fresh.node_rows().ids}"
        )
    for name in ("cpu_total", "memory_total", "cpu_used", "memory_used", "tasks", "ready"):
        seen, wanted = getattr(updated, name).array[rows], getattr(fresh, name).array[fresh_rows]
        if not np.array_equal(seen, wanted):
            raise InvariantViolation(f"at the end: column {name} is {seen.tolist()}, wanted {wanted.tolist()}")


def test_same_seed_gives_the_same_scenario_also_after_a_round_trip(tmp_path: Path) -> None:
    for seed in range(8):
        scenario = draw_scenario(seed)
        assert draw_scenario(seed) == scenario
        path = tmp_path / "story.yml"
        path.write_text(write_scenario(scenario))
        assert load_scenario(path) == scenario
    assert draw_scenario(1) != draw_scenario(2)


def test_seeds_cover_all_actions() -> None:
    """Few seeds contain each kind of fault and request."""
    seeds = range(15)
    actions = {action for seed in seeds for event in draw_scenario(seed).events for action in event.actions()}
    assert actions == {
        *("stop", "start", "kill", "revive", "partition", "heal", "hang_up", "restart_manager"),
        *("drain", "pause", "activate", "label", "join", "remove_node"),
        *("deploy", "update", "scale", "rollback", "remove", "calm", "expect"),
    }
    kinds = {mode for seed in seeds for mode in (entry.mode for entry in draw_scenario(seed).services.values())}
    assert kinds == {"replicated", "global", "replicated-job", "global-job"}


def test_scenario_from_a_file_gives_the_same_log(tmp_path: Path) -> None:
    scenario = draw_scenario(8)
    path = tmp_path / "story.yml"
    path.write_text(write_scenario(scenario))
    [strategy] = scenario.strategies
    result = play_scenario(scenario, Host.load(strategy, strict=True), "story", 8)
    assert run_scenario(path, strategy, 8).log_sha256 == result.log_sha256


def test_violation_has_the_command_that_repeats_the_run(tmp_path: Path) -> None:
    def break_it(cluster: SimCluster) -> None:
        def fail_at_version_20(event: Committed) -> None:
            if event.view.version == 20:
                raise InvariantViolation("version 20")

        cluster.subscribe(fail_at_version_20)

    with pytest.raises(InvariantViolation) as broken:
        play_scenario(draw_scenario(3), Host.load("spread", strict=True), "three.yml", 3, follow=break_it)
    [note] = broken.value.__notes__
    assert note.endswith(" of: swarmlab sim run --scenario three.yml --strategy spread --seed 3")


def test_cluster_that_does_not_converge_fails_the_run() -> None:
    """All nodes lose their power and are not repaired."""
    scenario = draw_scenario(3)
    power_failures = tuple(EventEntry(at="60s", stop=node.name) for node in scenario.nodes)
    unrepaired = replace(scenario, events=(*power_failures, scenario.events[-1]))
    result = play_scenario(unrepaired, Host.load("spread", strict=True), "three.yml", 3)
    assert any("0 tasks in 0 slots run" in failure for failure in result.failures), result.failures
