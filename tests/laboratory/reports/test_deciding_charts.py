"""The charts that show what decided a comparison."""

import re

import pytest
from support.command_line import run_command

from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.laboratory.experiment.runs import Run, RunNode, RunResult
from swarmlab.laboratory.reports import run_charts
from swarmlab.laboratory.reports.chart import ARMS, FAINT
from swarmlab.laboratory.reports.html_report import _placements
from swarmlab.laboratory.reports.placement_charts import OUTAGE_COLOUR, OVERLOAD_COLOUR, placement_charts
from swarmlab.laboratory.reports.run_series import START
from swarmlab.laboratory.reports.scene_charts import scene_charts

IDLE, FULL = "#ecf2fa", "#083c82"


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


@pytest.mark.parametrize(("empty", "drawn"), [(10, {50}), (100, set())])
def test_an_empty_cluster_has_no_packing_density(empty, drawn):
    series = {"packing": (1,) * empty + (0.5,) * (100 - empty), "nodes_used": (0,) * empty + (1,) * (100 - empty)}
    run = a_result(series=series)
    grid = run_charts.over_time_charts({"arm": [run]}, run_charts.deciding_panels(["packing"], run))
    assert {value for chart in grid.charts for mark in chart.marks for value in mark.y} == drawn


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


def a_sample(nodes, **loads):
    return ArmSample(measures={}, nodes=nodes, services={}, loads=loads)


def a_sampled_result(samples):
    return a_result(max(samples), samples=tuple((START + at, sample) for at, sample in samples.items()))


def a_reserving_result():
    return a_sampled_result({0: a_sample({"w1": 1, "w2": 0}, reservation={"w1": 1.0, "w2": 0.0})})


def to_colours(cells):
    return [f"#{cell.tobytes().hex()}" for cell in cells]


@pytest.mark.parametrize(
    ("load", "colours"),
    [
        ("usage", [FULL, FAINT, IDLE, OUTAGE_COLOUR, OVERLOAD_COLOUR]),
        ("reservation", [FULL, IDLE, IDLE, OUTAGE_COLOUR, OVERLOAD_COLOUR]),
        ("tasks", [FULL, FULL, IDLE, OUTAGE_COLOUR, FULL]),
    ],
)
def test_the_final_state_of_a_batch_fills_the_picture_with_its_outages(load, colours):
    shares = {"w10": 1.001, "w1": 1.0}
    last = a_sample({"w10": 3, "w1": 3, "w2": 3, "w3": 0}, usage=shares, reservation=shares)
    [chart] = placement_charts({"arm": a_sampled_result({0: a_sample({"w4": 0}), 5: last})}, load).charts
    assert list(chart.y.ticks.values()) == ["w1", "w2", "w3", "w4", "w10"]
    assert to_colours(chart.image[:, 30]) == to_colours(chart.image[:, -1]) == colours
    legend = {mark.colour for mark in chart.marks}
    assert legend & {FULL, IDLE, FAINT, OUTAGE_COLOUR, OVERLOAD_COLOUR} == set(colours)


def test_the_start_of_a_cluster_is_no_outage_but_the_loss_of_all_nodes_is():
    arms = {"arm": a_sampled_result({0: a_sample({}), 5: a_sample({"w": 1}, usage={"w": 1}), 60: a_sample({})})}
    [chart] = placement_charts(arms, "usage").charts
    assert to_colours(chart.image[0, [0, -1]]) == [FULL, OUTAGE_COLOUR]


def test_a_load_that_grows_on_all_available_nodes_alike_is_not_the_first_picture():
    samples = {0: a_sample({"a": 1, "b": 1}, usage={"a": 0.1, "b": 0.1}), 60: a_sample({"a": 2}, usage={"a": 1})}
    assert _placements({"arm": a_sampled_result(samples)}, 1)[0].startswith("<h2>Tasks")


def test_a_difference_after_the_end_of_the_shorter_arm_counts():
    low, high = (a_sample({"w": 1}, usage={"w": share}) for share in (0.1, 0.9))
    arms = {"short": a_sampled_result({0: low}), "long": a_sampled_result({0: low, 1000: high})}
    assert _placements(arms, 1)[0].startswith("<h2>Utilization")


@pytest.mark.parametrize(("nodes", "title"), [("ab", "arm"), ("abc", "arm (2 of 3 nodes)")])
def test_a_sample_of_the_nodes_says_so_in_its_title(nodes, title):
    samples = ((START, a_sample({"a": 1, "b": 0})),)
    result = a_result(samples=samples, nodes=tuple(RunNode(name, name) for name in nodes))
    [chart] = placement_charts({"arm": result}, "tasks").charts
    assert chart.title == title


@pytest.mark.parametrize(("highest", "end"), [(0.4, "40 %"), (0, "100 %"), (1.5, "100 %")])
def test_the_scale_ends_at_the_highest_load_of_any_arm(highest, end):
    samples = {arm: a_sample({"a": 1}, usage={"a": load}) for arm, load in (("light", highest / 4), ("busy", highest))}
    arms = {arm: a_sampled_result({0: sample}) for arm, sample in samples.items()}
    light, busy = placement_charts(arms, "usage").charts
    assert [mark.label for mark in light.marks][4] == end
    assert (light.image.tolist() != busy.image.tolist()) == bool(highest)


@pytest.mark.parametrize(("samples", "tasks", "colour"), [(11, 0, FULL), (12, 0, IDLE), (11, 1, IDLE)])
def test_a_short_run_that_ends_empty_shows_the_tasks_between_its_samples(samples, tasks, colour):
    timed = tuple((START + at, a_sample({"a": 0, "b": tasks})) for at in range(samples))
    [chart] = placement_charts({"arm": a_result(samples=timed, heat=((1,) * 99 + (0,),))}, "tasks").charts
    assert to_colours(chart.image[0, [300]]) == [colour]
    assert chart.x.last == (120 if tasks else samples - 1)


def test_arms_of_different_lengths_share_the_time_axis():
    arms = {str(end): a_sampled_result({0: a_sample({"w": 0}), end: a_sample({"w": 2})}) for end in (120, 1200)}
    short, long = placement_charts(arms, "tasks").charts
    assert short.x == long.x
    for chart, minutes in (short, 2), (long, 20):
        colours = to_colours(chart.image[0])
        assert colours.count(IDLE) / len(colours) * chart.x.last == pytest.approx(minutes, abs=0.05)


@pytest.mark.parametrize(("names", "shown"), [((), "0"), (("w",), "w")])
def test_a_result_without_samples_has_only_task_counts(names, shown):
    arms = {"stored": a_result(heat=((0,) * 99 + (4,),), heat_nodes=names), "bare": a_result()}
    [chart] = placement_charts(arms, "tasks").charts
    assert (chart.y.ticks, to_colours(chart.image[0, [0, -1]])) == ({0: shown}, [IDLE, FULL])
    assert not placement_charts(arms, "usage").charts


@pytest.mark.parametrize(
    ("used", "reserved", "title"),
    [
        ((0, 0.2), (0, 1), "Utilization"),
        ((1.1, 1.1), (0, 1), "Utilization"),
        ((0, 0.0003), (0.04, 1), "Reserved"),
        ((0.5, 0.5), (1.1, 1.1), "Reserved"),
        ((0.5, 0.5), (0.9, 1), "Tasks"),
        ((), (), "Tasks"),
    ],
)
def test_the_first_picture_has_a_load_that_distinguishes_the_nodes(used, reserved, title):
    usage, reservation = (dict(zip("ab", shares, strict=False)) for shares in (used, reserved))
    sample = a_sample({"a": 1, "b": 2}, usage=usage, reservation=reservation)
    assert _placements({"arm": a_sampled_result({0: sample})}, 1)[0].startswith(f"<h2>{title}")


@pytest.mark.parametrize(("arms", "columns"), [(2, 2), (4, 4), (6, 3)])
def test_placements_stand_side_by_side_with_one_legend(arms, columns):
    first, *_ = _placements({str(arm): a_reserving_result() for arm in range(arms)}, 1)
    assert (re.findall(r"--columns:(\d+)", first), first.count(">50 %<")) == ([str(columns)], 1)


def test_task_counts_lead_if_an_arm_has_no_loads_and_long_names_wrap():
    first, *_ = _placements(
        {"new": a_reserving_result(), "x" * 60 + " commit=earlier": a_result(heat=((1,) * 100,))}, 1
    )
    assert first.startswith("<h2>Tasks on each node")
    assert ">commit=earlier<" in first


def test_an_arm_keeps_its_colour_if_another_has_no_runs():
    [chart] = run_charts.over_time_charts({"a": [], "b": [], "c": [a_result(series={"moves": (1,) * 100})]}).charts
    assert [mark.colour for mark in chart.marks] == [ARMS[2]]
