"""Reports of several candidates or workloads: the aim is said once, and a sweep has curves."""

from xml.etree.ElementTree import fromstring

import pytest
from msgspec.structs import replace

from swarmlab.cli.laboratory.ab.tables import print_report, print_sweep
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import MetricChange
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.ab.trial_report import TrialPlan, TrialReport
from swarmlab.laboratory.experiment.runs import Arm, Run, name_arms
from swarmlab.laboratory.reports.aim_text import aim_lines
from swarmlab.laboratory.reports.html_report import html_report, sweep_html
from swarmlab.laboratory.reports.junit import junit_report
from swarmlab.laboratory.reports.markdown import markdown_of, markdown_of_sweep
from swarmlab.laboratory.reports.overview import to_sweep_overview
from swarmlab.laboratory.reports.report_text import reader_notes
from swarmlab.laboratory.reports.sweep_charts import sweep_curves

AIM = "The aim is assumed to be even. Name another."


def a_report(*settings, base=0.5, aims=None):
    """Return a report whose n-th candidate lowers the imbalance by n points with n moves."""
    arms = name_arms([Arm(strategy="old"), *(Arm(strategy="new", parameters=own) for own in settings)])
    comparisons = []
    for number, arm in enumerate(arms[1:], 1):
        gain = -number / 100
        ends = {"difference": gain, "low": gain - 0.005, "high": gain + 0.002, "verdict": "better", "counts": True}
        effects = (
            MetricChange(
                metric="imbalance_cpu", better="lower", baseline=base, candidate=base + gain, role="aim", **ends
            ),
            MetricChange(
                metric="moves", baseline=0, candidate=number, difference=number, verdict="worse", role="price"
            ),
        )
        aim = aims[number - 1] if aims else AIM
        fields = {"seeds": 6, "identical": False, "verdict": "better", "reason": "", "headline": "It is better."}
        fields |= {"summary": "It is better.", "aim_statement": AIM if "--metric" in aim else aim}
        if "--metric" in aim:
            fields |= {"suggested_metric": "packing", "suggestion": aim.removeprefix(f"{AIM} ")}
        comparisons.append(Comparison(candidate=arm.name, baseline="old", effects=effects, aim_summary=aim, **fields))
    plan = TrialPlan(arms=arms, setting=Run(workload="made up", strategy=""), seeds=6)
    return TrialReport(plan=plan, verdict="better", comparisons=tuple(comparisons), seeds=6)


def values(key, *texts):
    return [{key: text} for text in texts]


def lines_of(chart):
    return {mark.label: [round(y, 6) for y in mark.y] for mark in chart.marks if mark.label}


def test_each_format_says_the_aim_once(capsys):
    report = a_report(*values("k", "1", "2"))
    sweep = SweepReport(verdict="better", workloads=("a", "b"), reports=(report, report))
    outcomes = {arm.name: {} for arm in report.plan.arms}
    texts = [markdown_of(report), markdown_of_sweep(sweep), junit_report(report), junit_report(report, report)]
    texts += [html_report(report, outcomes), sweep_html(sweep, [outcomes] * 2)]
    for show, result in (print_report, report), (print_sweep, sweep):
        show(result, "wide")
        texts.append(capsys.readouterr().out)
    assert [text.count(AIM) for text in texts] == [1] * 8
    assert fromstring(texts[3]).find("testsuite/properties/property[@name='aim']").get("value") == AIM
    assert [row.cells[1].verdict for row in to_sweep_overview(sweep).rows] == ["better"] * 2 + [""] * 2


def test_a_sentence_about_some_comparisons_names_them():
    hint = AIM + " --metric packing would judge that it is {}."
    report = a_report(*values("k", "1", "2", "3"), aims=[hint.format(0.5), hint.format(0.6), "It is declared."])
    assert aim_lines([report]) == [
        f"For new k=1 and new k=2: {AIM}",
        "For new k=3: It is declared.",
        "For new k=1: --metric packing would judge that it is 0.5.",
    ]
    reports = [a_report({}), a_report({}, aims=["Jobs end early."])]
    assert aim_lines(reports, ["a", "b"]) == [f"On a: {AIM}", "On b: Jobs end early."]


def test_a_curve_has_the_aim_with_intervals_the_baseline_and_the_price():
    [(title, grid)] = sweep_curves([a_report(*values("k", "4", "1", "2"))])
    aim, price = grid.charts
    assert (title, aim.title, price.title) == (
        "By k",
        "Objective: CPU imbalance (lower is better)",
        "Disruption: move count",
    )
    assert aim.x.ticks == {1: "1", 2: "2", 4: "4"}
    assert lines_of(aim) == {"old (baseline)": [50, 50], "new": [48, 47, 49]}
    assert [mark.y for mark in aim.marks if mark.x == (4, 4)] == [pytest.approx([48.5, 49.2])]
    assert lines_of(price)["new"] == [2, 3, 1]
    assert [sum(mark.style == ":" for mark in chart.marks) for chart in grid.charts] == [0, 3], "moves lack intervals"


@pytest.mark.parametrize(
    ("given", "ticks", "label"),
    [("on,off", "on,off", "k"), ("100,1,2", "1,2,100", "k, not to scale"), ("1,inf", "1,inf", "k")],
)
def test_texts_and_distant_numbers_have_even_steps(given, ticks, label):
    [(_, grid)] = sweep_curves([a_report(*values("k", *given.split(",")))])
    assert (grid.charts[0].x.ticks, grid.charts[0].x.label) == (dict(enumerate(ticks.split(","))), label)


def test_each_parameter_and_the_workload_get_curves():
    settings = [{"k": k, "mode": mode} for k in "12" for mode in "xy"]
    reports = [a_report(*settings, base=base) for base in (0.5, 0.3)]
    curves = {title: lines_of(grid.charts[0]) for title, grid in sweep_curves(reports, ["rate=1", "rate=2"])}
    assert list(curves) == [*(f"By {key}, on rate={rate}" for key in ("k", "mode") for rate in "12"), "By rate"]
    assert curves["By k, on rate=2"] == {"old (baseline)": [30, 30], "new mode=x": [29, 27], "new mode=y": [28, 26]}
    assert (curves["By rate"]["old (baseline)"], curves["By rate"]["new k=2 mode=y"]) == ([50, 30], [46, 26])


def test_a_candidate_without_results_has_no_point():
    report = a_report(*values("k", "1", "2"))
    first, second = report.comparisons
    [(_, grid)] = sweep_curves([replace(report, comparisons=(replace(first, effects=(), seeds=0), second))])
    assert (list(grid.charts[0].x.ticks), lines_of(grid.charts[0])["new"]) == ([1, 2], [48])


def test_early_stopping_is_named_only_if_the_plan_has_it():
    report = a_report({})
    for early in (True, False):
        notes = reader_notes(replace(report, plan=replace(report.plan, seeds=30, early=early), seeds=30))
        assert ("stopping early" in str(notes)) == early
