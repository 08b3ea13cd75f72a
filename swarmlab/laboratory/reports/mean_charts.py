"""Charts of each arm's mean with its confidence interval: bars for one workload, and lines for a sweep."""

from collections.abc import Iterable, Sequence
from statistics import fmean
from typing import NamedTuple

from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.intervals import margin_of_error
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.reports.chart import (
    INK,
    LINE_STYLES,
    Chart,
    ChartAxis,
    ChartMark,
    arm_colour,
    number_axis,
    wrap_label,
)
from swarmlab.laboratory.reports.overview import choose_table_metrics
from swarmlab.laboratory.reports.sweep_charts import SweepSlice

#: They tell lines apart without colors.
SYMBOLS = "os^Dv<>pPX*h"
#: Distance between the lines at one value, as a share of the axis.
DODGE = 0.008
#: Characters in a line of an arm's name.
NAME_WIDTH = 28
#: {metric of the built-in plugin `calls`: (label, factor)}
_CALL_LABELS = {
    "response_ms": ("response time (ms)", 1),
    "network_ms": ("network latency (ms)", 1),
    "remote_calls": ("cross-node calls (%)", 100),
    "saturated_calls": ("timed-out calls (%)", 100),
}


class ArmMean(NamedTuple):
    """The mean of a metric over the seeds."""

    mean: float
    #: Half the width of its confidence interval; None if it has none.
    margin: float | None
    seeds: tuple[int, ...]

    def to_range(self, factor: float) -> tuple[float, float]:
        return factor * (self.mean - (self.margin or 0)), factor * (self.mean + (self.margin or 0))


class MetricLabel(NamedTuple):
    """How figures and tables show a metric."""

    #: With the unit.
    text: str
    factor: float
    better: str


def choose_chart_metrics(comparisons: Sequence[Comparison]) -> list[str]:
    """Return the metrics that decide the verdicts, beginning with those of the headline."""
    gated = [figure.effect.metric for one in comparisons for figure in one.gate_figures]
    deciding: list[str] = []
    for one in comparisons:
        # Beside thresholds, only unfinished work decides.
        deciding += [metric for metric in one.deciding_metrics if not one.gates or metric in (*gated, *one.undone)]
    if len(comparisons) > 1:
        # This headline is about the objectives, as are the first rows of the table.
        rows = [metric for metric in choose_table_metrics(comparisons) if metric in deciding]
        deciding = [*gated, *rows] or deciding
    families = {effect.metric: effect.info.family for one in comparisons for effect in one.effects}
    leaders: dict[str, str] = {}
    for metric in deciding:
        leaders.setdefault(families.get(metric, metric), metric)
    return list(dict.fromkeys([*leaders.values(), *deciding, *gated]))


def compute_means(report: TrialReport, metric: str) -> dict[str, ArmMean]:
    """Return {arm: mean} for the arms that have a metric, over the seeds at which all of them have it."""
    values: dict[str, dict[int, float]] = {}
    for run in report.runs:
        if metric in run.metrics:
            values.setdefault(run.arm, {})[run.seed] = run.metrics[metric]
    seeds = tuple(sorted(set.intersection(*map(set, values.values())))) if values else ()
    samples = {arm: [own[seed] for seed in seeds] for arm, own in values.items() if seeds}
    has_margin, error = report.plan.has_intervals and len(seeds) > 1, 1 - report.plan.rules.confidence
    return {
        arm: ArmMean(fmean(own), margin_of_error(own, error) if has_margin else None, seeds)
        for arm, own in samples.items()
    }


def describe_means(report: TrialReport) -> str:
    """Return what the means and their intervals are."""
    if not report.plan.has_intervals or report.seeds < 2:
        return "Means on one instance, without confidence intervals."
    return f"Means over the seeds, with {100 * report.plan.rules.confidence:g} % confidence intervals (Student's t)."


def label_metric(reports: Sequence[TrialReport], metric: str) -> MetricLabel:
    """Return the label of a metric that one of the reports has."""
    effects = (effect for report in reports for one in report.all_comparisons for effect in one.effects)
    effect = max((one for one in effects if one.metric == metric), key=lambda one: one.lower_bounds)
    if metric in _CALL_LABELS and any("calls" in arm.plugins for arm in reports[0].plan.arms):
        return MetricLabel(*_CALL_LABELS[metric], effect.better)
    info, name = effect.info, effect.info.text
    return MetricLabel(f"{name} ({info.unit.strip()})" if info.unit else name, info.factor, effect.better)


def bar_chart(report: TrialReport, metric: str, label: MetricLabel | None = None) -> Chart:
    """Return a horizontal bar for each arm."""
    means, marks = compute_means(report, metric), list[ChartMark]()
    label = label or label_metric([report], metric)
    names = [arm.name for arm in report.plan.arms]
    axis = _value_axis(means.values(), label)
    for arm, one in means.items():
        y, x = names.index(arm), label.factor * one.mean
        marks.append(ChartMark((0, x, x, 0), (y - 0.35, y - 0.35, y + 0.35, y + 0.35), arm_colour(y), "bar"))
        if one.margin:
            marks.append(ChartMark(*trace_error_bar(one.to_range(label.factor), axis, y, 0.12), INK, width=0.8))
    ticks: dict[float, str] = {y: wrap_label(name, NAME_WIDTH) for y, name in enumerate(names)}
    return Chart("", axis, ChartAxis(len(names) - 0.5, -0.5, ticks), marks)


def measure_bars(report: TrialReport) -> float:
    """Return the height in inches that the bars of all arms need, with their names."""
    breaks = max(wrap_label(arm.name, NAME_WIDTH).count("\n") for arm in report.plan.arms)
    return (0.25 + 0.16 * breaks) * len(report.plan.arms)


def line_chart(sweep: SweepSlice, metric: str, label: MetricLabel) -> Chart:
    """Return a line for each arm. Those of candidates are solid."""
    #: {(whether it is a baseline, name): {place: mean}}
    lines: dict[tuple[bool, str], dict[float, ArmMean]] = {}
    for point in sweep.points:
        for arm, mean in compute_means(point.report, metric).items():
            if (is_baseline := point.report.plan.is_baseline(arm)) or arm == point.comparison.candidate:
                lines.setdefault((is_baseline, arm if is_baseline else point.line), {})[sweep.places[point.value]] = (
                    mean
                )
    axis = _fit_axis([mean for line in lines.values() for mean in line.values()], label)
    step, marks = DODGE * (sweep.axis.last - sweep.axis.first), list[ChartMark]()
    baselines = [(True, arm.name) for arm in sweep.points[0].report.plan.baselines]
    order = [*baselines, *dict.fromkeys((False, point.line) for point in sweep.points)]
    for number, ((is_baseline, name), line) in enumerate(sorted(lines.items(), key=lambda item: item[0][0])):
        colour = arm_colour(order.index((is_baseline, name)))
        places = [x + (number - (len(lines) - 1) / 2) * step for x in line]
        for x, one in zip(places, line.values(), strict=True):
            if one.margin:
                along, across = trace_error_bar(one.to_range(label.factor), axis, x, step)
                marks.insert(0, ChartMark(across, along, colour, width=0.6))
        style, width = (LINE_STYLES[1 + number % 3], 1.0) if is_baseline else (LINE_STYLES[0], 1.6)
        means = [label.factor * one.mean for one in line.values()]
        marks.append(ChartMark(places, means, colour, style, name, width, SYMBOLS[number % len(SYMBOLS)]))
    return Chart(sweep.where, sweep.axis, axis, marks)


def _fit_axis(means: Sequence[ArmMean], label: MetricLabel) -> ChartAxis:
    """Return an axis around the means and their intervals. It goes below 0 only if a mean does."""
    ends = [end for one in means for end in one.to_range(label.factor)] or [0.0]
    margin = 0.05 * (max(ends) - min(ends))
    low = min(ends) - margin
    if all(one.mean >= 0 for one in means):
        low = max(low, 0.0)
    return number_axis(low, max(ends) + margin, label.text)


def _value_axis(means: Iterable[ArmMean], label: MetricLabel) -> ChartAxis:
    """Return an axis that includes 0, and begins there unless a mean is negative."""
    ranges = [(0.0, 0.0), *(one.to_range(label.factor) for one in means)]
    low = min(low for low, _ in ranges) if any(sum(ends) < 0 for ends in ranges) else 0
    return number_axis(1.05 * low, 1.05 * max(high for _, high in ranges), label.text)


def trace_error_bar(
    ends: tuple[float, ...], axis: ChartAxis, place: float, cap: float
) -> tuple[list[float], list[float]]:
    """Return the coordinates along and across the axis. An end beyond the axis has no cap."""
    low, first_cap = (ends[0], cap) if ends[0] >= axis.first else (axis.first, 0)
    return [low] * 3 + [ends[1]] * 3, [place + offset for offset in (-first_cap, first_cap, 0, 0, -cap, cap)]
