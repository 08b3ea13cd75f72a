"""Charts of the mean paired differences from the baselines, with the paired t intervals of `table-changes.tex`."""

import math
from collections.abc import Iterable
from typing import NamedTuple

from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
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
from swarmlab.laboratory.reports.mean_charts import DODGE, NAME_WIDTH, SYMBOLS, MetricLabel, trace_error_bar
from swarmlab.laboratory.reports.sweep_charts import SweepSlice

#: Characters in a line of the label of an axis.
_LABEL_WIDTH = 30


class _PairedDifference(NamedTuple):
    """Candidate minus baseline, in the unit of the axis."""

    mean: float
    #: Empty if the runs give no interval.
    ends: tuple[float, ...]


def difference_rows(report: TrialReport, metric: str, label: MetricLabel) -> Chart | None:
    """Return a row for each candidate and baseline; None if no arms differ."""
    arms = [arm.name for arm in report.plan.arms]
    comparisons = sorted(report.all_comparisons, key=lambda one: (arms.index(one.candidate), arms.index(one.baseline)))
    rows = [(one, found) for one in comparisons if (found := _find_difference(one, metric, label))]
    axis = _fit_axis((difference for _, difference in rows), label, report)
    if axis is None:
        return None
    names: dict[float, str] = {}
    marks = [ChartMark((0, 0), (-0.5, len(rows) - 0.5), INK, width=0.8)]
    for y, (one, difference) in enumerate(rows):
        names[y] = wrap_label(_name_pair(one.candidate, one.baseline, report), NAME_WIDTH)
        colour = arm_colour(arms.index(one.candidate))
        if difference.ends:
            marks.append(ChartMark(*trace_error_bar(difference.ends, axis, y, 0.12), colour, width=1.0))
        marks.append(ChartMark([difference.mean], [y], colour, symbol=SYMBOLS[0]))
    return Chart("", axis, ChartAxis(len(rows) - 0.5, -0.5, names), marks)


def difference_lines(sweep: SweepSlice, metric: str, label: MetricLabel) -> Chart | None:
    """Return a line for each candidate and baseline; None if no arms differ."""
    report = sweep.points[0].report
    #: {(name of the candidates' line, baseline): {place: difference}}
    lines: dict[tuple[str, str], dict[float, _PairedDifference]] = {}
    for point in sweep.points:
        for one in point.comparison.by_baseline:
            if difference := _find_difference(one, metric, label):
                lines.setdefault((point.line, one.baseline), {})[sweep.places[point.value]] = difference
    axis = _fit_axis((difference for line in lines.values() for difference in line.values()), label, report)
    if axis is None:
        return None
    baselines = [arm.name for arm in report.plan.baselines]
    candidates = list(dict.fromkeys(point.line for point in sweep.points))
    step = DODGE * (sweep.axis.last - sweep.axis.first)
    marks = [ChartMark((sweep.axis.first, sweep.axis.last), (0, 0), INK, width=0.8)]
    for number, ((name, baseline), line) in enumerate(lines.items()):
        colour = arm_colour(len(baselines) + candidates.index(name))
        places = [x + (number - (len(lines) - 1) / 2) * step for x in line]
        for x, difference in zip(places, line.values(), strict=True):
            if difference.ends:
                along, across = trace_error_bar(difference.ends, axis, x, step)
                marks.insert(0, ChartMark(across, along, colour, width=0.6))
        means = [difference.mean for difference in line.values()]
        style, symbol = LINE_STYLES[baselines.index(baseline) % len(LINE_STYLES)], SYMBOLS[number % len(SYMBOLS)]
        marks.append(ChartMark(places, means, colour, style, _name_pair(name, baseline, report), symbol=symbol))
    return Chart(sweep.where, sweep.axis, axis, marks)


def _find_difference(comparison: Comparison, metric: str, label: MetricLabel) -> _PairedDifference | None:
    """Return None if an arm lacks the metric, or has only a lower bound, or if the metric is a wall-clock time."""
    effect = next((one for one in comparison.effects if one.metric == metric), None)
    if effect is None or metric in ADVISORY or effect.lower_bounds or not math.isfinite(effect.difference):
        return None
    ends = tuple(label.factor * end for end in (effect.t_low, effect.t_high) if end is not None)
    return _PairedDifference(label.factor * effect.difference, ends)


def _name_pair(candidate: str, baseline: str, report: TrialReport) -> str:
    return f"{candidate} vs {baseline}" if report.plan.baseline_count > 1 else candidate


def _fit_axis(differences: Iterable[_PairedDifference], label: MetricLabel, report: TrialReport) -> ChartAxis | None:
    """Return an axis around 0 and the intervals; None if all are 0."""
    values = [0.0, *(value for one in differences for value in one.ends or [one.mean])]
    margin = 0.08 * (max(values) - min(values))
    if not margin:
        return None
    origin = "" if report.plan.baseline_count > 1 else f" from {report.plan.arms[0].name}"
    title = f"paired difference{origin}:\n{label.text.replace(' (%)', '\n(percentage points)')}"
    text = "\n".join(wrap_label(line, _LABEL_WIDTH) for line in title.splitlines())
    return number_axis(min(values) - margin, max(values) + margin, text)
