"""`ab --paper`: its numbers are those of the runs, and its table compiles."""

import csv
import json
import shutil
import subprocess
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import MetricChange, measure_without_verdict, with_plain_intervals
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.ab.trial_report import SeedMetrics, TrialPlan, TrialReport
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.runs import Arm, Run
from swarmlab.laboratory.reports.chart import ARMS
from swarmlab.laboratory.reports.difference_charts import difference_lines, difference_rows
from swarmlab.laboratory.reports.mean_charts import (
    DODGE,
    MetricLabel,
    bar_chart,
    compute_means,
    label_metric,
    line_chart,
    measure_bars,
)
from swarmlab.laboratory.reports.paper import _changes_to_latex, _escape, _fit_rows, _format_changes, write_paper
from swarmlab.laboratory.reports.report_text import describe_method
from swarmlab.laboratory.reports.sweep_charts import list_slices

ODD = r"[x]_{a}&#$%^~\input<|>" + "λΩ"
#: Student's quantile for three values, times their standard error.
MARGIN = 4.3027 * 0.1 / 3**0.5
TABLES = ["table.tex", "table.csv", "table-changes.tex", "table-changes.csv"]


def a_report():
    """The candidate has failed at seed 3."""
    values = {"old": {1: 0.1, 2: 0.2, 3: 0.9, 4: 0.3}, ODD: {1: 0.5, 2: 0.6, 4: 0.7}}
    runs = (
        SeedMetrics(arm=arm, seed=seed, metrics={"packing": own[seed]}) for arm, own in values.items() for seed in own
    )
    effect = MetricChange(
        metric="packing", better="higher", counts=True, role="aim", baseline=0.2, candidate=0.6, difference=0.4
    )
    comparison = Comparison(
        candidate=ODD, baseline="old", seeds=3, identical=False, verdict="better", reason="", effects=(effect,)
    )
    plan = TrialPlan(arms=tuple(Arm(name=name, strategy="") for name in values), setting=Run(workload="w", strategy=""))
    return TrialReport(
        plan=plan, verdict="better", comparisons=(comparison,), runs=(*runs,), seeds=4, command="ab\n\\bad", version="9"
    )


def write(directory, *workloads):
    sweep = SweepReport(verdict="better", workloads=workloads, reports=(a_report(),) * len(workloads))
    return write_paper(directory, sweep, [{"old": {}, ODD: {}}] * len(workloads))


def test_bars_and_lines_show_means_and_intervals_without_color():
    report = a_report()
    old, old_error, new, new_error = bar_chart(report, "packing").marks
    assert (max(old.x), max(new.x), min(old_error.x)) == pytest.approx((20, 60, 0))
    assert (min(new_error.x), max(new_error.x)) == pytest.approx((60 - 100 * MARGIN, 60 + 100 * MARGIN), rel=1e-4)
    [sweep] = list_slices([report, report], ["n=1", "n=2"])
    chart = line_chart(sweep, "packing", label_metric([report], "packing"))
    lines = [(mark.label, mark.style, mark.symbol, round(mark.y[1])) for mark in chart.marks if mark.label]
    assert (lines, len(chart.marks)) == ([(ODD, "-", "o", 60), ("old", "-.", "s", 20)], 6)
    assert (chart.y.first, chart.y.label) == (0, "packing density (%)")
    assert compute_means(replace(report, plan=replace(report.plan, same_tasks=True)), "packing")["old"].margin is None


def test_one_instance_has_no_error_bars_and_negative_means_are_shown():
    report = a_report()
    runs = tuple(replace(run, metrics={"packing": -run.metrics["packing"]}) for run in report.runs)
    chart = bar_chart(replace(report, runs=runs, plan=replace(report.plan, same_tasks=True)), "packing")
    assert (len(chart.marks), chart.x.first, chart.x.last) == pytest.approx((2, -63, 0))


def with_effect(report, **fields):
    [one] = report.comparisons
    return replace(report, comparisons=(replace(one, effects=(replace(one.effects[0], **fields),)),))


def draw_differences(report, metric="packing"):
    """Return the chart of one workload, and that of a sweep."""
    [sweep], label = list_slices([report, report], ["n=1", "n=2"]), MetricLabel("density (%)", 100, "higher")
    return difference_rows(report, metric, label), difference_lines(sweep, metric, label)


def test_paired_differences_have_their_own_intervals():
    rows, lines = draw_differences(with_effect(a_report(), difference=0.01, t_low=-0.02, t_high=0.04))
    zero, interval, mean = rows.marks
    assert (*zero.x, min(interval.x), *mean.x, max(interval.x)) == pytest.approx((0, 0, -2, 1, 4))
    *intervals, zero, line = lines.marks
    assert [(min(one.y), max(one.y)) for one in intervals] == [pytest.approx((-2, 4))] * 2
    assert (*zero.y, *line.y) == pytest.approx((0, 0, 1, 1))
    assert (mean.colour, line.colour, line.label, rows.y.ticks) == (ARMS[1], ARMS[1], ODD, {0: ODD})
    for axis in rows.x, lines.y:
        assert (axis.first, axis.last) == pytest.approx((-2.48, 4.48))
        assert axis.label == "paired difference from old:\ndensity\n(percentage points)"


def test_a_difference_without_an_interval_is_a_point_beside_zero():
    rows, lines = draw_differences(a_report())
    assert (len(rows.marks), len(lines.marks)) == (2, 2)
    assert rows.x.first < 0 < 40 < rows.x.last
    assert (rows.y.first, rows.y.last) == (0.5, -0.5)
    assert rows.marks[0].y == (-0.5, 0.5), "the line at zero spans the axis"


def test_lines_stand_side_by_side_around_their_values():
    report = a_report()
    [one], (old, new) = report.comparisons, report.plan.arms
    plan = replace(report.plan, arms=(old, replace(old, name="rival"), new), baseline_count=2)
    both = replace(report, plan=plan, comparisons=(replace(one, baseline="rival", other_baselines=(one,)),))
    [sweep] = list_slices([report, report], ["n=1", "n=2"])
    means = line_chart(sweep, "packing", label_metric([report], "packing"))
    for chart in draw_differences(both)[1], means:
        left, right = (mark.x[0] for mark in chart.marks if mark.label)
        assert (left + right) / 2 == pytest.approx(min(chart.x.ticks))
        assert right - left == pytest.approx(DODGE * (chart.x.last - chart.x.first))


def test_the_longest_name_sets_the_height_of_each_bar():
    short, long = (with_arm(a_report(), name=name) for name in ("a", "annealing rebalancer.allow=one-replica"))
    assert measure_bars(long) - measure_bars(short) == pytest.approx(3 * 0.16)


def test_the_longest_name_sets_the_height_of_each_difference():
    rows, _ = draw_differences(a_report())
    short, long = (_fit_rows(rows._replace(y=rows.y._replace(ticks={0: "a", 1: name}))) for name in ("b", "b\nc"))
    assert long.row_height - short.row_height == pytest.approx(2 * 0.16)


def test_each_baseline_has_its_own_difference():
    report = a_report()
    [one], (old, new) = report.comparisons, report.plan.arms
    other = replace(one, baseline="rival", effects=(replace(one.effects[0], difference=-0.1),))
    plan = replace(report.plan, arms=(old, replace(old, name="rival"), new), baseline_count=2)
    rows, lines = draw_differences(replace(report, plan=plan, comparisons=(replace(other, other_baselines=(one,)),)))
    assert [name.split()[-2:] for name in rows.y.ticks.values()] == [["vs", "old"], ["vs", "rival"]]
    assert [(*mark.x, *mark.y) for mark in rows.marks[1:]] == [(40, 0), (-10, 1)]
    found = {mark.label: (mark.y[0], mark.style, mark.colour) for mark in lines.marks[1:]}
    assert found == {f"{ODD} vs old": (40, "-", ARMS[2]), f"{ODD} vs rival": (-10, "--", ARMS[2])}
    assert rows.x.label.startswith("paired difference:")


@pytest.mark.parametrize(
    "fields", [{"difference": 0.0}, {"difference": np.inf}, {"lower_bounds": ("baseline",)}, {"metric": "other"}]
)
def test_only_a_known_difference_is_plotted(fields):
    assert draw_differences(with_effect(a_report(), **fields)) == (None, None)


def test_without_results_there_is_no_figure(tmp_path):
    sweep = SweepReport(verdict="inconclusive", workloads=("w",), reports=(replace(a_report(), runs=()),))
    assert write_paper(tmp_path, sweep, [{"old": {}, ODD: {}}]) == TABLES
    assert "Seeds none;" in (tmp_path / "table.tex").read_text()


@pytest.mark.slow
def test_the_tables_have_the_seeds_that_all_arms_share(tmp_path):
    assert write(tmp_path, "n=1", "n=2") == [*TABLES, "packing-by-n.{pdf,svg}", "packing-difference-by-n.{pdf,svg}"]
    old, new, *_ = csv.DictReader((tmp_path / "table.csv").read_text().splitlines(keepends=True))
    assert (float(old["packing"]), float(old["packing_margin"])) == pytest.approx((0.2, MARGIN), rel=1e-4)
    assert (old["role"], new["verdict"], new["seeds"], new["version"]) == ("baseline", "better", "1-2 4", "9")
    text = (tmp_path / "table.tex").read_text()
    assert r"n=2 & old & $20.0 \pm 24.8$ & -- & baseline \\" in text
    assert r"$\mathbf{60.0} \pm 24.8$ & -- & better" in text
    assert "Seeds 1-2 4; swarmlab 9." in text


@pytest.mark.live
@pytest.mark.skipif(not shutil.which("pdflatex"), reason="needs pdflatex, with Debian's texlive-latex-recommended")
@pytest.mark.parametrize("workloads", [["w"], [ODD, "b"]])
def test_table_and_figure_compile(tmp_path, workloads):
    figure = write(tmp_path, *workloads)[-1].partition(".")[0]
    (tmp_path / "main.tex").write_text(
        r"\documentclass{article}\usepackage{booktabs,graphicx}"
        rf"\begin{{document}}\input{{table}}\input{{table-changes}}\includegraphics{{{figure}}}\end{{document}}"
    )
    subprocess.run(["pdflatex", "-halt-on-error", "main"], cwd=tmp_path, stdin=subprocess.DEVNULL, check=True)
    assert "Overfull" not in (tmp_path / "main.log").read_text()


@pytest.mark.slow
def test_the_flag_overwrites_only_its_own_tables(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    words = [
        "ab",
        "--candidate=binpack",
        "--workload=services:count=2",
        "--cluster=4x8cpu/32GiB",
        "--seeds=2",
        "--jobs=1",
    ]
    words += ["--gate=packing >= -5%", "--report-only", "--paper=out"]
    figures = {(run_command(words).code, Path("out/packing.pdf").read_bytes()) for _ in range(2)}
    assert [code for code, _ in figures] == [0]
    assert [Path(f"out/{name}-difference.svg").exists() for name in ("packing", "decision_ms_p50")] == [True, False]
    assert "median decision time (ms)" in Path("out/decision_ms_p50.svg").read_text()
    rows = list(csv.DictReader(Path("out/table.csv").read_text().splitlines()))
    assert [float(row["decision_ms_p50"]) > 0 and "--paper=out" in row["command"] for row in rows] == [True, True]
    Path("out/table.tex").write_text("mine")
    assert "has not written out/table.tex" in run_command(words).err
    assert "wanted: a writable directory" in run_command([*words[:-1], "--paper=out/table.tex"]).err
    assert Path("out/table.tex").read_text() == "mine"


def test_lines_fit_their_axis_and_have_the_colors_of_the_bars():
    report = a_report()
    runs = tuple(replace(run, metrics={"packing": 0.96 if run.arm == "old" else 1}) for run in report.runs)
    report = replace(report, runs=runs)
    [sweep] = list_slices([report, report], ["n=1", "n=2"])
    chart, bars = line_chart(sweep, "packing", label_metric([report], "packing")), bar_chart(report, "packing")
    assert (chart.y.first, chart.y.last, bars.x.first) == pytest.approx((95.8, 100.2, 0))
    assert {mark.label: mark.colour for mark in chart.marks if mark.label} == {"old": ARMS[0], ODD: ARMS[1]}
    assert tuple(mark.colour for mark in bars.marks if mark.style == "bar") == ARMS[:2]


def with_arm(report, **fields):
    return replace(report, plan=replace(report.plan, arms=(*report.plan.arms, Arm(strategy="", **fields))))


def test_a_long_name_is_wrapped():
    chart = bar_chart(with_arm(a_report(), name="annealing rebalancer.allow=one-replica"), "packing")
    assert chart.y.ticks[2] == "annealing\nrebalancer.allow=one-replica"


@pytest.mark.parametrize(("plugin", "label"), [("calls", ("cross-node calls (%)", 100)), ("own", ("remote_calls", 1))])
def test_only_the_built_in_call_metrics_have_labels(plugin, label):
    report = with_arm(a_report(), plugins=(plugin,))
    [one] = report.comparisons
    one = replace(one, effects=(replace(one.effects[0], metric="remote_calls", is_own=True),))
    assert label_metric([replace(report, comparisons=(one,))], "remote_calls")[:2] == label


@pytest.mark.parametrize("movers", [(), ("old",)])
def test_the_caption_says_what_the_time_of_a_rebalancer_excludes(tmp_path, movers):
    report = replace(a_report(), runs=(), plan=replace(a_report().plan, rebalancing_arms=movers))
    write_paper(tmp_path, SweepReport(verdict="same", workloads=("w",), reports=(report,)), [{"old": {}, ODD: {}}])
    assert ("search for moves" in (tmp_path / "table.tex").read_text()) == bool(movers)


@pytest.mark.parametrize(
    ("workloads", "rare", "columns", "start"),
    [
        (("w",), 0, "lllrrr", "new & old & density & 3"),
        (("v", "w"), 2, "llllrrr", "w & new & old & density & 3 (2 differing)"),
    ],
)
def test_the_table_of_changes_names_workloads_and_rare_differences(workloads, rare, columns, start):
    [one] = a_report().comparisons
    effects = replace(one.effects[0], rare_seeds=rare), replace(one.effects[0], metric="hidden")
    report = replace(a_report(), comparisons=(replace(one, candidate="new", effects=effects),))
    sweep = SweepReport(verdict="better", workloads=workloads, reports=(report,) * len(workloads))
    lines = _changes_to_latex(sweep, {"packing": MetricLabel("density", 100, "")}).splitlines()
    assert lines[lines.index(r"\bottomrule") - 1] == rf"{start} & +40 & -- \\"
    assert rf"\begin{{tabular}}{{{columns}}}" in lines


def test_two_seeds_have_intervals_and_one_has_none():
    assert ["paired t" in describe_method(replace(a_report(), seeds=count)) for count in (1, 2)] == [False, True]
    pairs = [({"moves": 1}, {"moves": 2}), ({"moves": 1}, {"moves": 4})]
    effect = measure_without_verdict(pairs, "moves")
    assert with_plain_intervals(effect, pairs, 0.05).t_high == pytest.approx(2 + 12.7062)
    assert with_plain_intervals(replace(effect, difference=np.inf), pairs, 0.05).t_high is None


def test_greek_letters_become_formulas():
    assert _escape("λ=2 ω Σ Ω") == r"$\lambda$=2 $\omega$ $\Sigma$ $\Omega$"


@pytest.mark.slow
def test_scipy_reproduces_the_plain_intervals_from_the_written_runs(tmp_path, monkeypatch):
    stats = pytest.importorskip("scipy.stats")
    monkeypatch.chdir(tmp_path)
    command = (
        "ab --candidate binpack --baseline spread --baseline random --seeds 8 --confidence 90 --cluster 5x8cpu/32GiB "
        "--workload services:count=4,replicas=choice:1:3,cpu=uniform:0.5:3 --metric packing --jobs 1 --report-only "
        "--csv runs.csv --json report.json --paper ."
    )
    assert run_command(command.split()).code == 0
    runs = list(csv.DictReader(Path("runs.csv").read_text().splitlines()))
    rows = csv.DictReader(Path("table-changes.csv").read_text().splitlines())
    written = {(row["baseline_arm"], row["metric"]): row for row in rows}
    [first] = json.loads(Path("report.json").read_text())["comparisons"]
    bounded = 0
    for one in first, *first["other_baselines"]:
        for effect in one["effects"]:
            metric, arms = effect["metric"], (one["baseline"], "binpack")
            if metric in ADVISORY:
                assert effect.get("t_low") is None
                continue
            old, new = (np.array([float(run[metric]) for run in runs if run["arm"] == arm]) for arm in arms)
            if np.ptp(new - old) < 1e-9:
                continue
            ends = [effect.get(name) for name in ("t_low", "t_high", "fieller_low", "fieller_high")]
            row = written[one["baseline"], metric]
            cells = row["t_low"], row["t_high"], row["fieller_low"], row["fieller_high"]
            assert [float(cell) if cell else None for cell in cells] == ends
            assert ends[:2] == pytest.approx(stats.ttest_rel(new, old).confidence_interval(0.9))
            spread = stats.t.ppf(0.95, 7) ** 2 * np.cov(old, new) / 8
            (a, b), (_, c) = np.outer([old.mean(), new.mean()], [old.mean(), new.mean()]) - spread
            expected = sorted(np.roots([a, -2 * b, c]).real - 1) if a > 0 else [None, None]
            assert ends[2:] == pytest.approx(expected, abs=1e-6), metric
            bounded += a > 0
    assert bounded >= 6
    assert r"unadjusted 90 \% confidence intervals (paired t" in Path("table-changes.tex").read_text()


@pytest.mark.parametrize(
    ("old", "new", "bounds", "cells"),
    [
        ([2, 2, 2], [3, 4, 5], (), ("+2 [$-$0.484, +4.48]", "+100 [$-$24.2, +224]")),
        ([-2, -2, -2], [-1, 0, 1], (), ("+2 [$-$0.484, +4.48]", "+100 [$-$24.2, +224]")),
        ([0, 0, 6], [1, 2, 9], (), ("+2 [$-$0.484, +4.48]", "--")),
        ([1, 1, 1], [100.99, 101, 101.01], (), ("+100.000 [+99.975, +100.025]", "+10000 [+9998, +10002]")),
        ([1, 2, 3], [0, 0, 0], (), ("$-$2 [$-$4.48, +0.484]", "--")),
        ([2, 2, 2], [3, 3, 3], (), ("+1 [+1, +1]", "+50 [+50, +50]")),
        ([0, 0, 0], [1, 2, 3], (), ("+2 [$-$0.484, +4.48]", "--")),
        ([2], [4], (), ("+2", "+100")),
        ([2, 2, 2], [3, 4, 5], ("baseline",), ("--", "--")),
    ],
)
def test_a_change_has_only_the_intervals_that_exist(old, new, bounds, cells):
    pairs = [({"moves": one}, {"moves": other}) for one, other in zip(old, new, strict=True)]
    effect = with_plain_intervals(replace(measure_without_verdict(pairs, "moves"), lower_bounds=bounds), pairs, 0.05)
    assert _format_changes(effect, MetricLabel("moves", 1, "")) == cells
    assert (effect.t_low is not None) == ("[" in cells[0])


@pytest.mark.parametrize(
    ("settings", "end"),
    [
        ({}, "skew and linear alpha spending at 10/20/30 seeds."),
        ({"early": False}, "metrics and an allowance for skew."),
        ({"early": False, "arms": (Arm(strategy=""),) * 3}, "Bonferroni correction for 2 comparisons."),
        ({"seeds": 4}, "paired t-tests with Bonferroni correction."),
        ({"same_tasks": True}, "without confidence intervals."),
    ],
)
def test_the_method_is_that_of_the_plan(settings, end):
    report = a_report()
    assert describe_method(replace(report, plan=replace(report.plan, **settings))).endswith(end)
