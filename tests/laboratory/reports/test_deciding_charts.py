"""The charts that show what decided a comparison."""

from command_line import run_command

from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.reports import run_charts
from swarmlab.laboratory.reports.scene_charts import scene_charts


def a_result(end=10.0, **fields):
    at = tuple(end * step / 99 for step in range(100))
    return RunResult(run=Run(workload="", strategy=""), metrics={}, log_sha256="", at=at, **fields)


def test_the_deciding_curves_and_the_usage_follow_the_verdict(tmp_path):
    workload = "services:count=1,replicas=2,cpu=1 | usage:cpu=3,daily=0,bursts=0,span=1h"
    flags = "--candidate=binpack", "--cluster=2x4cpu/64GiB", "--seeds=2", "--jobs=1", f"--html={tmp_path}/page"
    assert run_command(["ab", "-q", "--workload", workload, *flags]).code == 1
    page = (tmp_path / "page").read_text()
    places = [page.index(text) for text in ("<h1>", "<table", "overloaded time (", "above 100 %", "<iframe")]
    assert places == sorted(places)
    assert "Overloaded nodes" not in page, "no curve is drawn twice"


def test_overload_has_its_own_colour_above_100_per_cent():
    sample = ArmSample(measures={}, nodes={}, services={}, loads={"usage": {"w10": 1.001, "w1": 0.99, "w2": 1.0}})
    [chart] = run_charts.usage_charts({"arm": a_result(samples=((0.0, sample),))}).charts
    assert list(chart.y.ticks.values()) == ["w1", "w2", "w10"]
    assert [f"#{row.tobytes().hex()}" == run_charts.OVERLOAD_COLOUR for row in chart.image] == [False, False, True]


def test_the_moves_do_not_fall_when_a_run_ends():
    runs = [a_result(end, series={"moves": (moves,) * 100}) for end, moves in ((5.0, 9), (10.0, 1))]
    [chart] = run_charts.over_time_charts({"arm": runs}).charts
    assert (set(chart.marks[-1].y), chart.y.label) == ({5}, "tasks")


def test_an_own_measure_keeps_a_name_that_looks_like_a_shipped_one():
    name = "allocation_cost"
    run = a_result(series={name: (3.0,) * 100}, directions={name: "lower"})
    assert [(one.title, one.y.label) for one in run_charts.over_time_charts({"arm": [run]}).charts] == [(name, "")]
    [chart] = scene_charts([{name: [(0, 3), (1, 4)]}], [name], [name])
    assert (chart.title, chart.unit) == (name, "")
