"""The time range of a stored run shows the final state of each arm."""

import math

import pytest

from swarmlab.framework.metrics.arm_sample import ArmSample, arm_labels
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.reports.run_series import START, RunSeries, with_series


def a_sample(**nodes: int) -> ArmSample:
    used = sum(map(bool, nodes.values()))
    return ArmSample(measures={"nodes_used": used, "packing": 0.5 if used else 1}, nodes=nodes, services={})


def a_run(**arms: dict[float, ArmSample]) -> RunSeries:
    run = RunSeries("run", {})
    for position, (arm, samples) in enumerate(arms.items()):
        run.add_arm(arm_labels("run", arm), position, {START + at: one for at, one in samples.items()}, None)
    run.shift_into_the_past()
    return run


def read_series(run: RunSeries, label: str) -> dict[float, float]:
    """Return {time: value} of the only series with this value of a label."""
    rows = [line.split()[-2:] for line in run.lines() if f'="{label}"' in line]
    times = [float(time) for _, time in rows]
    assert times == sorted(set(times))
    return {float(time): float(value) for value, time in rows}


@pytest.mark.parametrize(
    ("seconds", "step"), [(5, 15), (119.5, 15), (301, 15), (9001, 120), (86_399, 900), (30_000_001, 86_400)]
)
def test_each_arm_keeps_its_final_state_until_the_last_column(seconds: float, step: int) -> None:
    run = a_run(
        short={0: a_sample(early=0, gone=1), 1: a_sample(early=3)},
        long={0: a_sample(late=0), seconds: a_sample(late=7)},
    )
    start, end = run.time_range
    assert START <= end < START + 86_400
    assert end - start <= 120 + 1.1 * seconds
    columns = range(start // step * step, end + 1, step)
    for node, tasks, times in ("early", 3, columns[1:]), ("late", 7, columns[-2:]):
        series = read_series(run, node)
        assert len(series) < 400
        assert end - 300 < max(series) <= end
        for time in times:
            latest = max(at for at in series if at <= time)
            assert series[latest] == tasks
            assert time - latest < max(300, step)
    assert len(read_series(run, "gone")) == 2


def test_tasks_that_arrive_together_fill_the_range_without_further_samples() -> None:
    run = a_run(arm={0: a_sample(node=0), 5: a_sample(node=2)})
    assert run.time_range == (START, START + 120)
    assert read_series(run, "node") == {START: 0, START + 5: 2}


def test_an_empty_cluster_has_no_packing_density() -> None:
    run = a_run(arm={0: a_sample(node=0), 5: a_sample(node=2), 10: a_sample(node=0)})
    assert read_series(run, "packing") == pytest.approx({START + 5: 0.5, START + 10: math.nan}, nan_ok=True)


def test_the_density_of_an_empty_cluster_does_not_reach_a_later_sample() -> None:
    series = {"packing": (1.0, 0.25), "nodes_used": (0.0, 1.0)}
    result = RunResult(run=Run(workload="", strategy="spread"), metrics={}, log_sha256="", at=(0.0, 8.0), series=series)
    samples = with_series({START + 5: a_sample(node=1), START + 10: a_sample(node=1)}, result, ["packing"])
    assert [sample.measures["packing"] for sample in samples.values()] == [0.5, 0.25]


def test_the_allocation_of_the_last_tasks_does_not_reach_an_empty_cluster() -> None:
    series = {"allocation_cpu": (0.75,), "restarts": (3.0,)}
    result = RunResult(run=Run(workload="", strategy="spread"), metrics={}, log_sha256="", at=(0.0,), series=series)
    samples = with_series({START + 5: a_sample(node=1), START + 10: a_sample(node=0)}, result, series)
    assert [[sample.measures[name] for name in series] for sample in samples.values()] == [[0.75, 3], [0, 3]]


def test_a_sample_keeps_its_own_measures() -> None:
    own = {"nodes_used": 2, "nodes_empty": 1, "waiting": 0, "moves": 4, "imbalance_tasks": 0.5}
    series = dict.fromkeys((*own, "allocation_cpu"), (0.75,))
    result = RunResult(run=Run(workload="", strategy="spread"), metrics={}, log_sha256="", at=(0.0,), series=series)
    samples = with_series({START + 5: ArmSample(measures=own, nodes={}, services={})}, result, series)
    assert samples[START + 5].measures == own | {"allocation_cpu": 0.75}


@pytest.mark.parametrize(("left", "seconds"), [(0, 42), (1, 120)])
def test_a_short_run_gets_only_the_margin_if_all_arms_end_empty(left: int, seconds: int) -> None:
    run = a_run(one={5: a_sample(node=2), 12: a_sample(node=left)}, other={5: a_sample(node=2), 9: a_sample(node=0)})
    assert run.time_range == (START, START + seconds)
