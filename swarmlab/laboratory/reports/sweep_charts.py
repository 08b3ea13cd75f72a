"""The curves of a sweep: the aim and the price against each parameter or workload that varies."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, WORSE, MetricChange
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.runs import Arm
from swarmlab.laboratory.reports.chart import (
    ARMS,
    LINE_STYLES,
    Chart,
    ChartAxis,
    ChartGrid,
    ChartMark,
    arm_colour,
    category_axis,
    number_axis,
)

#: Most charts for the metrics of the aim, and for others that decide a verdict.
MAX_OBJECTIVES, MAX_GUARDRAILS = 3, 2
#: Numbers are drawn to scale if no two are closer than this share of their range.
_CLOSEST = 1 / 12
#: Distance between the lines at one value, and half the width of the bar that ends an interval, as shares of the axis.
_DODGE, _BAR = 0.012, 0.008
#: An interval widens the axis by at most this many ranges of the means.
_REACH = 1.5


class SweepCurves(NamedTuple):
    """The charts against one parameter."""

    title: str
    grid: ChartGrid


class SweepPoint(NamedTuple):
    """The comparison of one candidate at one value of the parameter."""

    value: str
    #: Name of its line: all else that sets the candidate apart.
    line: str
    comparison: Comparison
    report: TrialReport


class SweepSlice(NamedTuple):
    """The points that differ in one parameter, in the order of its axis."""

    key: str
    #: The values of the other parameters of the workload.
    where: str
    points: Sequence[SweepPoint]
    axis: ChartAxis
    #: {value: its place on the axis}
    places: Mapping[str, float]


def sweep_curves(reports: Sequence[TrialReport], workloads: Sequence[str] = ("",)) -> Iterator[SweepCurves]:
    """Yield the curves of each of `list_slices`."""
    for one in list_slices(reports, workloads):
        roles = _choose_metrics([point.comparison for point in one.points])
        charts = [_chart(metric, role, one) for metric, role in roles.items()]
        title = f"By {one.key}, on {one.where}" if one.where else f"By {one.key}"
        yield SweepCurves(title, ChartGrid(charts, 2.8, min(2, len(charts)) or 1))


def list_slices(reports: Sequence[TrialReport], workloads: Sequence[str]) -> Iterator[SweepSlice]:
    """Yield the points along each parameter in which the candidates differ, then along the workloads.

    The reports are those for readers.
    """
    candidates = reports[0].plan.candidates
    for key in _list_varying([arm.parameters for arm in candidates]):
        lines = _name_lines(candidates, key)
        for workload, report in zip(workloads, reports, strict=True):
            points = [
                SweepPoint(arm.parameters[key], line, comparison, report)
                for arm, line, comparison in zip(candidates, lines, report.comparisons, strict=True)
            ]
            yield _to_slice(key, workload, points)
    settings = _parse_workloads(workloads)
    for key in _list_varying(settings):
        by_rest: dict[str, list[SweepPoint]] = {}
        for setting, report in zip(settings, reports, strict=True):
            rest = " ".join(f"{other}={value}" for other, value in setting.items() if other != key)
            by_rest.setdefault(rest, []).extend(
                SweepPoint(setting[key], one.candidate, one, report) for one in report.comparisons
            )
        for rest, points in by_rest.items():
            yield _to_slice(key, rest, points)


def _list_varying(settings: Sequence[Mapping[str, str]]) -> list[str]:
    """Return the keys that all settings have, with more than one value."""
    shared = [key for key in settings[0] if all(key in setting for setting in settings)]
    return [key for key in shared if len({setting[key] for setting in settings}) > 1]


def _parse_workloads(names: Sequence[str]) -> list[dict[str, str]]:
    """Return {key: value} for names such as "rate=6 cpus=4", and {"workload": name} if any has another form."""
    words = [[re.fullmatch(r"([\w.-]+)=(.+)", word) for word in name.split(" ")] for name in names]
    settings = [{found[1]: found[2] for found in own if found} for own in words]
    if all(map(all, words)) and all(setting.keys() == settings[0].keys() for setting in settings):
        return settings
    return [{"workload": name} for name in names]


def _name_lines(candidates: Sequence[Arm], key: str) -> list[str]:
    """Return a name for each candidate, which is equal for those that differ only in the parameter."""
    rests = [replace(arm, name="", parameters={**arm.parameters, key: ""}) for arm in candidates]
    names = [arm.name.replace(f" {key}={arm.parameters[key]}", "", 1) for arm in candidates]
    # One that equals the baseline has a number in its name.
    return [min((name for name, other in zip(names, rests, strict=True) if other == rest), key=len) for rest in rests]


def _to_slice(key: str, where: str, points: Sequence[SweepPoint]) -> SweepSlice:
    axis, places = _parameter_axis(key, list(dict.fromkeys(point.value for point in points)))
    return SweepSlice(key, where, sorted(points, key=lambda point: places[point.value]), axis, places)


def _parameter_axis(key: str, values: Sequence[str]) -> tuple[ChartAxis, dict[str, float]]:
    """Return the axis, and {value: its place}. Numbers are sorted, and texts keep their order."""
    try:
        numbers = {value: float(value) for value in sorted(values, key=float)}
    except ValueError:
        numbers = {}
    if len(numbers) > 1 and all(map(math.isfinite, numbers.values())):
        first, *_, last = numbers.values()
        if all(high - low > _CLOSEST * (last - first) for low, high in pairwise(numbers.values())):
            margin, ticks = 0.1 * (last - first), {place: value for value, place in numbers.items()}
            return ChartAxis(first - margin, last + margin, ticks, key), numbers
        values, key = list(numbers), f"{key}, not to scale"
    return category_axis(values, key), {value: place for place, value in enumerate(values)}


def _choose_metrics(comparisons: Sequence[Comparison]) -> dict[str, str]:
    """Return {metric: its part in the verdict} for the aim or the gates, for harm that decides, and for the moves."""
    gated = [figure.effect for one in comparisons for figure in one.gate_figures]
    effects = [effect for one in comparisons for effect in one.effects]
    aims = gated or [effect for effect in effects if effect.role == "aim"]
    aims = [effect for effect in aims if effect.baseline or effect.candidate] or aims[:1]
    aims.sort(key=lambda effect: effect.verdict not in (BETTER, WORSE))
    harms = [
        effect for effect in effects if effect.counts and effect.role == "harm" and effect.verdict in (BETTER, WORSE)
    ]
    moves = [effect for effect in effects if effect.metric == "moves" and (effect.baseline or effect.candidate)]
    roles: dict[str, str] = {}
    for role, some, most in (
        ("Threshold" if gated else "Objective", aims, MAX_OBJECTIVES),
        ("Guardrail", harms, MAX_GUARDRAILS),
        ("Disruption", moves, 1),
    ):
        metrics = dict.fromkeys(effect.metric for effect in some if effect.metric not in roles)
        roles |= dict.fromkeys(list(metrics)[:most], role)
    return roles


def _chart(metric: str, role: str, sweep: SweepSlice) -> Chart:
    """Return the means of a metric, in the unit of the verdict's sentence."""
    _, _, points, axis, places = sweep
    lines: dict[str, dict[float, MetricChange]] = {point.line: {} for point in points}
    baselines: dict[str, dict[float, float]] = {arm.name: {} for arm in points[0].report.plan.baselines}
    # A candidate that has failed at some seeds has the baseline's mean of the others.
    for point in sorted(points, key=lambda point: point.comparison.seeds):
        for one in point.comparison.by_baseline:
            for effect in (effect for effect in one.effects if effect.metric == metric):
                lines[point.line].setdefault(places[point.value], effect)
                baselines[one.baseline][places[point.value]] = effect.baseline
    effects = [effect for line in lines.values() for effect in line.values()]
    info = effects[0].info
    levels = [mean for own in baselines.values() for mean in own.values()]
    values, marks = _value_axis(effects, levels, info.factor, info.unit.strip()), []
    for number, (name, own) in enumerate(baselines.items(), 1):
        marks += _baseline_marks({x: info.factor * own[x] for x in sorted(own)}, axis, name, number)
    width = axis.last - axis.first
    step = min(_DODGE, _CLOSEST / 2 / len(lines)) * width
    for number, (name, line) in enumerate(lines.items()):
        style, colour = number // (len(ARMS) - 1), arm_colour(len(baselines) + number)
        shifted = {x + (number - (len(lines) - 1) / 2) * step: line[x] for x in sorted(line)}
        means = [info.factor * effect.candidate for effect in shifted.values()]
        mark = ChartMark(list(shifted), means, colour, LINE_STYLES[style % len(LINE_STYLES)], name)
        for x, effect in shifted.items():
            marks += _interval_marks(x, _to_interval(effect, info.factor), values, _BAR * width, mark.colour)
        marks += [mark, mark._replace(style="o", label="")]
    direction = f" ({effects[0].better} is better)" if effects[0].better else ""
    return Chart(f"{role}: {effects[0].info.text}{direction}", axis, values, marks)


def _baseline_marks(means: Mapping[float, float], axis: ChartAxis, name: str, number: int) -> list[ChartMark]:
    turn, style = divmod(number, len(LINE_STYLES))
    line = ChartMark(
        list(means),
        list(means.values()),
        arm_colour(number - 1),
        LINE_STYLES[style],
        f"{name} (baseline)",
        1.6 / (1 + turn),
    )
    if len(set(line.y)) == 1:
        return [line._replace(x=(axis.first, axis.last), y=(line.y[0], line.y[0]))]
    return [line, line._replace(style="o", label="")]


def _to_interval(effect: MetricChange, factor: float) -> tuple[float, ...]:
    """Return the interval of the table, applied to the baseline; nothing if there is none."""
    effect = effect.without_vague_ratio()
    if effect.change_low is not None and effect.change_high is not None:
        return tuple(
            factor * (effect.baseline + abs(effect.baseline) * end) for end in (effect.change_low, effect.change_high)
        )
    if effect.low is None and effect.high is None:
        return ()
    low, high = -math.inf if effect.low is None else effect.low, math.inf if effect.high is None else effect.high
    return factor * (effect.baseline + low), factor * (effect.baseline + high)


def _value_axis(effects: Sequence[MetricChange], baselines: Sequence[float], factor: float, unit: str) -> ChartAxis:
    """Return an axis with all means, and with as much of the intervals as leaves the curves readable."""
    means = [factor * mean for mean in (*baselines, *(effect.candidate for effect in effects))]
    ends = [*means, *(end for effect in effects for end in _to_interval(effect, factor))]
    reach = _REACH * (max(means) - min(means))
    low, high = max(min(ends), min(means) - reach), min(max(ends), max(means) + reach)
    low = max(low, 0.0) if min(means) >= 0 else low
    margin = 0.06 * (high - low)
    return number_axis(low - margin, high + margin, unit)


def _interval_marks(x: float, ends: Sequence[float], axis: ChartAxis, bar: float, colour: str) -> Iterator[ChartMark]:
    """Yield a line for an interval with a bar for each end within the axis; without an interval, a dotted line."""
    if not ends:  # A bare point would look certain.
        yield ChartMark((x, x), (axis.first, axis.last), colour, ":", width=0.6)
    elif ends[0] < ends[1]:
        yield ChartMark((x, x), [min(max(end, axis.first), axis.last) for end in ends], colour, width=1)
        for end in ends:
            if axis.first <= end <= axis.last:
                yield ChartMark((x - bar, x + bar), (end, end), colour, width=1)
