"""The charts of runs and comparisons."""

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, WORSE, MetricChange
from swarmlab.laboratory.experiment.meters.measures import metric_info
from swarmlab.laboratory.experiment.meters.recorded_waits import measured_jobs, recorded_waits
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.reports.chart import (
    FAINT,
    INK,
    LINE_STYLES,
    Chart,
    ChartAxis,
    ChartGrid,
    ChartMark,
    arm_colour,
    category_axis,
    number_axis,
)

VERDICTS = {BETTER: "#2a9d57", WORSE: "#d64545", INCONCLUSIVE: "#c98a0c"}
#: Maximum number of metrics with a chart of their own, and of steps of a distribution.
_METRICS, _STEPS = 12, 1000
#: {seconds: label on an axis of waits}
_WAITS = {0: "0", 10: "10 s", 60: "1 min", 600: "10 min", 3600: "1 h", 86_400: "1 d", 864_000: "10 d"}
#: Series that sum up the run so far, and so keep their value after its end.
_CUMULATIVE = ("moves", "regret")
#: {kind of a metric without a series: the series that shows its cause}
_CAUSES = dict.fromkeys(("pending", "unplaced", "unfinished", "wait", "queued", "completion", "slowdown"), "waiting")
#: {series that counts something: its unit}
_COUNTS = {"waiting": "tasks", "moves": "tasks", "tasks": "tasks", "nodes_used": "nodes"}
#: Maximum number of charts below the verdict.
_DECIDING = 4


class Panel(api.Value, frozen=True, kw_only=True):
    """Series that share a pair of axes over time."""

    title: str
    #: Names of series, or their kinds.
    series: tuple[str, ...]
    #: Whether the values are shares, shown in per cent.
    share: bool = True


PANELS = (
    Panel(title="Overloaded nodes", series=("overloaded_time",)),
    Panel(title="Unserved demand for CPU", series=("unserved_cpu",)),
    Panel(title="Allocated", series=("allocation",)),
    Panel(title="Pending tasks", series=("waiting",), share=False),
    Panel(title="Fragmentation", series=("fragmentation",)),
    Panel(title="Imbalance of tasks", series=("imbalance_tasks",)),
    Panel(title="Soft affinity violations", series=("broken_affinity",)),
    Panel(title="Moves", series=("moves",), share=False),
    Panel(title="Mean regret so far", series=("regret",)),
)


def deciding_panels(metrics: Sequence[str], run: RunResult) -> list[Panel]:
    """Return a panel for each of the series that show these metrics, as far as the run has them."""
    names = dict.fromkeys(one if one in run.series else _CAUSES.get(run.describe(one).kind, one) for one in metrics)
    infos = {name: run.describe(name) for name in names if name in run.series}
    return [Panel(title=one.text, series=(name,), share=one.factor == 100) for name, one in infos.items()][:_DECIDING]


def usual_panels(run: RunResult, shown: Sequence[Panel] = ()) -> list[Panel]:
    """Return the panels of the plugins' measures and the usual ones, without those that are `shown` already."""
    own = [Panel(title=name, series=(name,), share=False) for name in run.directions]
    return [panel for panel in (*own, *PANELS) if all(panel.series != other.series for other in shown)]


def over_time_charts(arms: Mapping[str, Sequence[RunResult]], panels: Sequence[Panel] | None = None) -> ChartGrid:
    """Return the series over virtual time. Each arm has a line for the mean of its runs, and a band for their range."""
    every_run = [run for runs in arms.values() for run in runs]
    unit, word = time_scale(every_run[0])
    time = number_axis(0, max(run.at[-1] for run in every_run) / unit, f"virtual time in {word}")
    charts = []
    for panel in usual_panels(every_run[0]) if panels is None else panels:
        names = [name for name in _series_of(panel, every_run[0]) if _has_values(arms, [name])]
        marks: list[ChartMark] = []
        for place, (arm, runs) in enumerate(arms.items()):
            for style, name in zip(LINE_STYLES, names, strict=False):
                label = " ".join(filter(None, [arm if len(arms) > 1 else "", _resource(name, panel)]))
                line = ChartMark((), (), arm_colour(place if len(arms) > 1 else 1), style, label)
                marks += _mean_and_band(line, runs, name, unit, 100 if panel.share else 1)
        if marks:
            lowest, highest = min(0, *(min(mark.y) for mark in marks)), max(0, *(max(mark.y) for mark in marks))
            known = every_run[0].describe(names[0]).unit.strip()
            scale = "%" if panel.share else _COUNTS.get(names[0], known)
            charts.append(Chart(panel.title, time, number_axis(1.05 * lowest, 1.05 * highest, scale), marks))
    return ChartGrid(charts, 2.0)


def _read_series(run: RunResult, name: str) -> Sequence[float]:
    """Return the values to draw. An empty cluster has no packing density."""
    values = run.series[name]
    if name != "packing":
        return values
    nodes_used = run.series.get("nodes_used", [1] * len(values))
    return [value if nodes else math.nan for value, nodes in zip(values, nodes_used, strict=True)]


def _mean_and_band(
    line: ChartMark, runs: Sequence[RunResult], name: str, unit: float, factor: int
) -> Iterator[ChartMark]:
    runs = [run for run in runs if run.series.get(name)]
    if not runs:
        return
    instants = np.linspace(0, max(run.at[-1] for run in runs), 200)
    values = factor * np.array([np.interp(instants, run.at, _read_series(run, name)) for run in runs])
    if name not in _CUMULATIVE:
        # There is no value after the end of a run. Its last sample is at a random time shortly before that.
        ends = np.array([run.at[-1] * (1 + 2 / len(run.at)) for run in runs])
        values[instants > ends[:, None]] = np.nan
    is_known = ~np.isnan(values).all(axis=0)
    if not is_known.any():
        return
    times, values = (instants[is_known] / unit).tolist(), values[:, is_known]
    if len(runs) > 1:
        outline = np.append(np.nanmin(values, axis=0), np.nanmax(values, axis=0)[::-1])
        yield ChartMark(times + times[::-1], outline.tolist(), line.colour, "area")
    yield line._replace(x=times, y=np.nanmean(values, axis=0).tolist())


def change_chart(comparison: Comparison) -> ChartGrid:
    """Return the change of each metric with its interval, if it has one, in per cent of the baseline."""
    rows = [effect for effect in comparison.effects if effect.verdict and effect.change is not None]
    reach = _reach(rows)
    names = [f"{effect.metric}{'' if effect.counts else ' *'} ({effect.better} is better)" for effect in rows]
    metrics = ChartAxis(len(rows) - 0.4, -0.6, dict(enumerate(names)))
    marks = [ChartMark((0, 0), (metrics.first, metrics.last), INK, width=0.8)]
    for place, effect in enumerate(rows):
        colour = VERDICTS.get(effect.verdict, FAINT)
        middle = 100 * (effect.change or 0.0)
        low, high = (middle if end is None else 100 * end for end in (effect.change_low, effect.change_high))
        if effect.change_high is None and effect.change_low is not None:
            high = math.inf
        if low < reach and high > -reach:
            marks.append(ChartMark((max(low, -reach), min(high, reach)), (place, place), colour, width=2.2))
        if abs(middle) <= reach:
            marks.append(ChartMark([middle], [place], colour, "o"))
        # Arrows mark values outside the axis.
        if high > reach:
            marks.append(ChartMark([reach], [place], colour, ">"))
        if low < -reach:
            marks.append(ChartMark([-reach], [place], colour, "<"))
    changes = number_axis(-1.05 * reach, 1.05 * reach, "change in % of the baseline")
    return ChartGrid([Chart("", changes, metrics, marks)], 0.9 + 0.22 * len(rows))


def seed_charts(comparison: Comparison, arms: Mapping[str, Mapping[int, RunResult]]) -> ChartGrid:
    """Return the judged metrics of both arms at each seed. Lines connect the two values of a seed."""
    base, other = arms[comparison.baseline], arms[comparison.candidate]
    colours = [arm_colour(list(arms).index(arm)) for arm in (comparison.baseline, comparison.candidate)]
    seeds = [(base[seed].metrics, other[seed].metrics) for seed in base if seed in other]
    names = [effect.metric for effect in comparison.effects if effect.counts and (effect.baseline or effect.candidate)]
    charts = []
    for name in names[:_METRICS] or [effect.metric for effect in comparison.effects][:1]:
        pairs = [(old[name], new[name]) for old, new in seeds if name in old and name in new]
        marks = [ChartMark((0, 1), pair, FAINT, width=0.7) for pair in pairs]
        for place, values in enumerate(zip(*pairs, strict=True)):
            marks.append(ChartMark([place] * len(values), values, colours[place], "o"))
            marks.append(ChartMark((place - 0.18, place + 0.18), [sum(values) / len(values)] * 2, INK))
        charts.append(Chart(name, category_axis(["baseline", "candidate"]), _value_axis(marks), marks))
    return ChartGrid(charts, 2.3, min(4, len(charts)) or 1)


def wait_chart(arms: Mapping[str, Sequence[RunResult]], width: float = 9.0) -> ChartGrid:
    """Return the cumulative distribution of the waits after the warm-up. Jobs without a start keep it below 100 %."""
    marks = []
    for place, (arm, runs) in enumerate(arms.items()):
        if not runs:
            continue
        jobs = [job for run in runs for job in measured_jobs(run)]
        waits = [job.start_seconds - job.arrival_seconds for job in jobs if job.start_seconds is not None]
        marks.append(
            ChartMark(*_wait_steps(waits, len(jobs)), arm_colour(place), LINE_STYLES[place % len(LINE_STYLES)], arm)
        )
    if recorded := [wait for run in next(filter(None, arms.values())) for wait in recorded_waits(run)]:
        marks.append(ChartMark(*_wait_steps(recorded, len(recorded)), INK, ":", "recorded"))
    last = 1.02 * max(math.log1p(10), *(mark.x[-1] for mark in marks))
    ticks = {math.log1p(seconds): text for seconds, text in _WAITS.items() if math.log1p(seconds) <= last}
    shares = number_axis(0, 101, "jobs with at most this wait, %")
    return ChartGrid([Chart("", ChartAxis(0, last, ticks, "wait"), shares, marks)], 2.8, width=width)


def _wait_steps(waits: Sequence[float], jobs: int) -> tuple[list[float], list[float]]:
    """Return the corners of a cumulative distribution: log(1 + wait), and per cent of the jobs."""
    ordered = np.sort(waits)
    shown = np.unique(ordered[np.linspace(0, len(waits) - 1, min(len(waits), _STEPS)).round().astype(int)])
    shares = 100 * np.searchsorted(ordered, shown, side="right") / max(jobs, 1)
    return [0.0, *np.log1p(shown).repeat(2).tolist()], [0.0, 0.0, *shares.repeat(2).tolist()][:-1]


def _value_axis(marks: Sequence[ChartMark]) -> ChartAxis:
    values = [value for mark in marks for value in mark.y if math.isfinite(value)] or [0.0]
    margin = 0.05 * (max(values) - min(values))
    return number_axis(min(values) - margin, max(values) + margin)


class _TimeScale(NamedTuple):
    seconds: float
    word: str


def time_scale(run: RunResult) -> _TimeScale:
    """Return a suitable time unit for a run."""
    last = run.at[-1] if run.at else 0.0
    for seconds, word in ((86_400.0, "days"), (3600.0, "hours"), (60.0, "minutes")):
        if last >= 3 * seconds:
            return _TimeScale(seconds, word)
    return _TimeScale(1.0, "seconds")


def _series_of(panel: Panel, run: RunResult) -> list[str]:
    """Return the panel's series that the run has."""
    exact = [name for name in run.series if name in panel.series]
    return exact or [one for one in run.series if run.describe(one).kind in panel.series]


def _has_values(arms: Mapping[str, Sequence[RunResult]], names: Sequence[str]) -> bool:
    """Return whether any value differs from 0."""
    return any(any(run.series.get(name, ())) for runs in arms.values() for run in runs for name in names)


def _resource(name: str, panel: Panel) -> str:
    return "" if name in panel.series else metric_info(name).resource


def _reach(rows: Sequence[MetricChange]) -> float:
    """Return the limit of the axis: it shows most intervals and all judged metrics, but no extreme outliers."""
    ends = [
        100 * max(abs(end) for end in (effect.change_low, effect.change_high, effect.change) if end is not None)
        for effect in rows
    ]
    judged = [100 * abs(effect.change or 0.0) for effect in rows if effect.counts]
    return max(5.0, 1.1 * float(np.quantile(ends, 0.7)), 1.2 * min(max(judged, default=0.0), 200.0)) if ends else 5.0
