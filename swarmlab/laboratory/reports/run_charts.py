"""The charts of runs and comparisons."""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import batched
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, WORSE, MetricChange
from swarmlab.laboratory.experiment.meters.measures import metric_info
from swarmlab.laboratory.experiment.meters.recorded_waits import measured_jobs, recorded_waits
from swarmlab.laboratory.experiment.meters.run_metrics import DEFAULTS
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
from swarmlab.plugin import Floats

VERDICTS = {BETTER: "#2a9d57", WORSE: "#d64545", INCONCLUSIVE: "#c98a0c"}
#: Points of a line over time, and most steps of a distribution.
_INSTANTS, _STEPS = 200, 1000
#: {seconds: label on an axis of waits}
_WAITS = {0: "0", 10: "10 s", 60: "1 min", 600: "10 min", 3600: "1 h", 86_400: "1 d", 864_000: "10 d"}
#: {kind of a series: its value in an empty cluster}. The others, such as sums so far, keep their last value.
_WITHOUT_TASKS = {
    **dict.fromkeys(("waiting", "tasks", "nodes", "allocation", "imbalance"), 0.0),
    **dict.fromkeys(("overloaded", "unserved", "broken", "exposed", "hard"), 0.0),
    **DEFAULTS,
    "packing": math.nan,
}
#: {kind of a metric without a series: the series that shows its cause}
_CAUSES = dict.fromkeys(("pending", "unplaced", "unfinished", "wait", "queued", "completion", "slowdown"), "waiting")
#: {series that counts something: its unit}
_COUNTS = {"waiting": "tasks", "moves": "tasks", "tasks": "tasks", "nodes_used": "nodes"}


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
    return [Panel(title=one.text, series=(name,), share=one.factor == 100) for name, one in infos.items()]


def usual_panels(run: RunResult, shown: Sequence[Panel] = ()) -> list[Panel]:
    """Return the panels of the plugins' measures and the usual ones, without those that are `shown` already."""
    own = [Panel(title=name, series=(name,), share=False) for name in run.directions]
    return [panel for panel in (*own, *PANELS) if all(panel.series != other.series for other in shown)]


def over_time_charts(arms: Mapping[str, Sequence[RunResult]], panels: Sequence[Panel] | None = None) -> ChartGrid:
    """Return the series over virtual time. Each arm has a line for the mean of its runs, and a band for their range."""
    example = next(run for runs in arms.values() for run in runs)
    charts = []
    for panel in usual_panels(example) if panels is None else panels:
        names = [name for name in _series_of(panel, example) if _has_values(arms, [name])]
        # Each resource of a chart needs a line style of its own.
        charts += [_over_time_chart(arms, panel, some) for some in batched(names, len(LINE_STYLES), strict=False)]
    return ChartGrid([chart for chart in charts if chart], 2.0)


def _over_time_chart(arms: Mapping[str, Sequence[RunResult]], panel: Panel, names: Sequence[str]) -> Chart | None:
    every_run = [run for runs in arms.values() for run in runs]
    unit, word = time_scale(every_run[0])
    marks: list[ChartMark] = []
    lacks_seeds = False
    for place, (arm, runs) in enumerate(arms.items()):
        for style, name in zip(LINE_STYLES, names, strict=False):
            seconds, values = _align_runs(runs, name)
            if not values.size:
                continue
            lacks_seeds |= bool(np.isnan(values).any())
            label = " ".join(filter(None, [arm if len(arms) > 1 else "", _resource(name, panel)]))
            colour = arm_colour(place if len(arms) > 1 else 1)
            line = ChartMark((seconds / unit).tolist(), (), colour, style, label)
            marks += _mean_and_band(line, 100 * values if panel.share else values)
    if not marks:
        return None
    lowest, highest = min(0, *(min(mark.y) for mark in marks)), max(0, *(max(mark.y) for mark in marks))
    scale = "%" if panel.share else _COUNTS.get(names[0], every_run[0].describe(names[0]).unit.strip())
    time = number_axis(0, max(run.at[-1] for run in every_run) / unit, f"virtual time in {word}")
    title = f"{panel.title}, of the seeds that have one at the time" if lacks_seeds else panel.title
    return Chart(title, time, number_axis(1.05 * lowest, 1.05 * highest, scale), marks)


def _align_runs(runs: Sequence[RunResult], name: str) -> tuple[Floats, Floats]:
    """Return seconds until the end of the longest run, and a row of values for each run; NaN where it has none."""
    if not runs:
        return np.zeros(0), np.zeros(0)
    seconds = np.linspace(0, max(run.at[-1] for run in runs), _INSTANTS)
    values = np.array([_read_series(run, name, seconds) for run in runs])
    is_known = ~np.isnan(values).all(axis=0)
    return seconds[is_known], values[:, is_known]


def _read_series(run: RunResult, name: str, seconds: Floats) -> Floats:
    """Return the values at these seconds, also after the end of the run. An empty cluster has no packing density."""
    if not run.series.get(name):
        return np.full(len(seconds), np.nan)
    values = np.array(run.series[name], np.float64)
    if name == "packing" and "nodes_used" in run.series:
        values[np.array(run.series["nodes_used"]) == 0] = np.nan
    final = values[-1]
    # The last sample is at a random time shortly before the end, so it still has the last tasks.
    if run.ends_empty:
        final = _WITHOUT_TASKS.get(run.describe(name).kind, final)
    return np.asarray(np.interp(seconds, run.at, values, right=final))


def _mean_and_band(line: ChartMark, values: Floats) -> Iterator[ChartMark]:
    """Yield the range and the mean of the rows, at the times of the line."""
    if len(values) > 1:
        outline = np.append(np.nanmin(values, axis=0), np.nanmax(values, axis=0)[::-1])
        yield ChartMark([*line.x, *line.x[::-1]], outline.tolist(), line.colour, "area")
    yield line._replace(y=np.nanmean(values, axis=0).tolist())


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
    for name in names or [effect.metric for effect in comparison.effects][:1]:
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
