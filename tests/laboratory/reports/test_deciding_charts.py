"""The charts that show what decided a comparison."""

import re

import pytest
from command_line import run_command

from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.reports import run_charts
from swarmlab.laboratory.reports.chart import ARMS, FAINT
from swarmlab.laboratory.reports.html_report import _placements
from swarmlab.laboratory.reports.scene_charts import scene_charts


def a_result(end=10.0, **fields):
    at = tuple(end * step / 99 for step in range(100))
    return RunResult(run=Run(workload="", strategy=""), metrics={}, log_sha256="", at=at, **fields)


def test_the_deciding_curves_and_the_usage_follow_the_verdict(tmp_path):
    workload = "services:count=1,replicas=2,cpu=1 | usage:cpu=3,daily=0,bursts=0,span=1h"
    flags = "--candidate=binpack", "--cluster=2x4cpu/64GiB", "--seeds=2", "--jobs=1", f"--html={tmp_path}/page"
    assert run_command(["ab", "-q", "--workload", workload, *flags]).code == 1
    page = (tmp_path / "page").read_text()
    places = [page.index(text) for text in ("<h1>", "<table", "above 100 %", "overloaded time (", "<iframe")]
    assert places == sorted(places)
    assert "Overloaded nodes" not in page, "no curve is drawn twice"


def test_overload_has_its_own_colour_above_100_per_cent():
    sample = ArmSample(measures={}, nodes={}, services={}, loads={"usage": {"w10": 1.001, "w1": 0.99, "w2": 1.0}})
    [chart] = run_charts.load_charts({"arm": a_result(samples=((0.0, sample),))}, "usage").charts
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


def a_reserving_result():
    loads = {"reservation": {"w1": 1.5, "w2": 1.0}}
    both, one = (ArmSample(measures={}, nodes=own, services={}, loads=loads) for own in ({"w1": 1, "w2": 1}, {"w1": 1}))
    return a_result(samples=((0.0, both), (5.0, one)), heat=((1,),))


def test_reservations_are_no_overload_and_a_failed_node_is_grey():
    [chart] = run_charts.load_charts({"arm": a_reserving_result()}, "reservation").charts
    *full, failed = (f"#{cell.tobytes().hex()}" for row in chart.image for cell in row)
    assert (len(set(full)), failed) == (1, FAINT)


@pytest.mark.parametrize(("arms", "columns"), [(2, 2), (4, 4), (6, 3)])
def test_placements_stand_side_by_side_with_one_legend(arms, columns):
    first, *_ = _placements({str(arm): a_reserving_result() for arm in range(arms)}, 1)
    assert (len(re.findall(r'<g transform="translate\(\d+ 0\)', first)), first.count(">50 %<")) == (columns, 1)


def test_task_counts_lead_if_an_arm_has_no_loads_and_long_names_wrap():
    first, *_ = _placements({"new": a_reserving_result(), "x" * 60 + " commit=earlier": a_result(heat=((1,),))}, 1)
    assert first.startswith("<h2>Tasks on each node")
    assert ">commit=earlier<" in first


def test_an_arm_keeps_its_colour_if_another_has_no_runs():
    [chart] = run_charts.over_time_charts({"a": [], "b": [], "c": [a_result(series={"moves": (1,) * 100})]}).charts
    assert [mark.colour for mark in chart.marks] == [ARMS[2]]
