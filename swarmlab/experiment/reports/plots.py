"""Plots of runs and comparisons with matplotlib (extra `plots`)."""

import io
import re
from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, TypeVar

import numpy as np

from swarmlab import api
from swarmlab.experiment.ab.comparison import BETTER, INCONCLUSIVE, WORSE, Comparison, MetricChange
from swarmlab.experiment.ab.sweep import SweepReport
from swarmlab.experiment.reports.gantt import MOST_PERIODS, gantt_resource, stack_periods
from swarmlab.experiment.runs import RunResult

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

#: Colours of text and lines. In a page, CSS variables replace them, with other values in dark mode.
INK, FAINT = "#22272e", "#b3bac4"
#: Colours of the arms, baseline first. They are safe for colour blindness, in light and dark mode.
ARMS = ("#7a869a", "#e0701a", "#1a9e96", "#9067d9", "#d1487a", "#8a9a1a")
VERDICTS = {BETTER: "#2a9d57", WORSE: "#d64545", INCONCLUSIVE: "#c98a0c"}
#: Pixels per inch of PNG files.
RESOLUTION = 130
#: Maximum number of metrics in a plot of distributions.
ROWS = 12
#: Maximum number of steps of a distribution, and of boxes that are drawn as vectors.
_POINTS = 2000
#: Styles of lines, for print without colours.
_LINES = ("-", "--", "-.", ":")
#: {seconds: label on an axis of waits}
_WAITS = {0: "0", 1: "1 s", 10: "10 s", 60: "1 min", 600: "10 min", 3600: "1 h", 86_400: "1 d", 864_000: "10 d"}


_STYLE: Any = {
    "axes.edgecolor": FAINT,
    "axes.labelcolor": INK,
    "axes.titlesize": 9,
    "axes.titlecolor": INK,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.grid": True,
    "axes.axisbelow": True,
    "font.size": 8,
    "grid.color": FAINT,
    "grid.linewidth": 0.4,
    "grid.alpha": 0.5,
    "legend.labelcolor": INK,
    "text.color": INK,
    # Names from users may have dollar signs.
    "text.parse_math": False,
    # Publishers refuse the default, fonts of type 3.
    "pdf.fonttype": 42,
    "xtick.color": INK,
    "ytick.color": INK,
    "svg.fonttype": "none",
    "svg.hashsalt": "swarmlab",
}

P = ParamSpec("P")
T = TypeVar("T")


def _styled(draw: Callable[P, T]) -> Callable[P, T]:
    """Decorator: call `draw` with our style, without changing matplotlib's global settings."""

    @wraps(draw)
    def drawn(*positional: P.args, **named: P.kwargs) -> T:
        require_matplotlib()
        import matplotlib as mpl

        with mpl.rc_context(_STYLE):
            return draw(*positional, **named)

    return drawn


class Panel(api.Value, frozen=True, kw_only=True):
    """Series that share a pair of axes over time."""

    title: str
    #: Names of series, or their first words if they end in the name of a resource.
    series: tuple[str, ...]
    #: Whether the values are shares, shown in per cent.
    share: bool = True


PANELS = (
    Panel(title="Allocated", series=("allocation",)),
    Panel(title="Pending tasks", series=("waiting",), share=False),
    Panel(title="Fragmentation", series=("fragmentation",)),
    Panel(title="Imbalance of tasks", series=("imbalance_tasks",), share=False),
    Panel(title="Moves", series=("moves",), share=False),
    Panel(title="Mean regret so far", series=("regret",)),
)


def require_matplotlib() -> None:
    """Raise `Unsupported` if matplotlib is missing. Call it before a long run."""
    try:
        import matplotlib  # noqa: F401
    except ImportError as error:
        raise api.Unsupported("plots need matplotlib, which is not installed: pip install matplotlib") from error


@_styled
def plot_over_time(arms: Mapping[str, Sequence[RunResult]]) -> "Figure":
    """Plot the series over virtual time. Each arm has a line for the mean of its runs, and a band for their range."""
    first = next(run for runs in arms.values() for run in runs)
    lines = [(panel, names) for panel in PANELS if (names := _series_of(panel, first)) and _has_values(arms, names)]
    figure, axes = _figure(9.0, 1.9 * max(len(lines), 1) + 0.5, len(lines) or 1)
    for axis, (panel, names) in zip(axes, lines, strict=False):
        for place, (arm, runs) in enumerate(arms.items()):
            for style, name in zip(("-", "--", ":", "-."), names, strict=False):
                label = " ".join(filter(None, [arm if len(arms) > 1 else "", _resource(name, panel)]))
                _line(axis, runs, name, ARMS[place % len(ARMS)] if len(arms) > 1 else ARMS[1], style, label, panel)
        axis.set_title(panel.title, loc="left")
        axis.set_ylim(bottom=0)
        if len(arms) > 1 or len(names) > 1:
            axis.legend(loc="center left", bbox_to_anchor=(1.01, 0.5), frameon=False)
    axes[-1].set_xlabel(f"virtual time in {_clock(first)[1]}")
    return figure


@_styled
def plot_heat_maps(arms: Mapping[str, RunResult]) -> "Figure":
    """Plot the tasks on each node over time, the arms side by side with a common colour scale."""
    from matplotlib.ticker import MaxNLocator

    shown = {arm: run for arm, run in arms.items() if run.heat}
    most = max((max(map(max, run.heat)) for run in shown.values()), default=1)
    columns = min(len(shown), 3) or 1
    rows = -(-len(shown) // columns) or 1
    height = 1.0 + 0.02 * max((len(run.heat) for run in shown.values()), default=0)
    figure, axes = _figure(9.0, min(max(height, 2.4), 4.5) * rows, rows, columns)
    for axis in axes[len(shown) :]:
        axis.set_axis_off()
    for axis, (arm, run) in zip(axes, shown.items(), strict=False):
        unit, word = _clock(run)
        picture = axis.imshow(
            np.array(run.heat),
            aspect="auto",
            interpolation="nearest",
            cmap="viridis",
            vmin=0,
            vmax=max(most, 1),
            # Centres each node's number at its row.
            extent=(0, run.at[-1] / unit, len(run.heat) - 0.5, -0.5),
        )
        axis.set_title(arm, loc="left")
        axis.set_xlabel(f"virtual time in {word}")
        axis.set_ylabel("node")
        axis.yaxis.set_major_locator(MaxNLocator(integer=True))
        axis.grid(visible=False)
    if shown:
        figure.colorbar(picture, ax=axes, label="tasks", shrink=0.9, pad=0.02).outline.set_visible(False)
    return figure


@_styled
def plot_changes(comparison: Comparison) -> "Figure":
    """Plot the change of each metric with its interval, if it has one, in per cent of the baseline."""
    rows = [effect for effect in comparison.effects if effect.verdict and effect.change is not None]
    figure, [axis] = _figure(9.0, 0.9 + 0.27 * max(len(rows), 1))
    reach = _reach(rows)
    axis.axvline(0, color=INK, linewidth=0.8)
    for place, effect in enumerate(rows):
        colour = VERDICTS.get(effect.verdict, FAINT)
        middle = 100 * (effect.change or 0.0)
        low, high = (middle if end is None else 100 * end for end in (effect.change_low, effect.change_high))
        if effect.change_high is None and effect.change_low is not None:
            high = float("inf")
        if low < reach and high > -reach:
            axis.plot([max(low, -reach), min(high, reach)], [place, place], color=colour, linewidth=2.2)
        if abs(middle) <= reach:
            axis.plot([middle], [place], "o", color=colour, markersize=5)
        # Arrows mark values outside the axis.
        if high > reach:
            axis.plot([reach], [place], ">", color=colour, markersize=6)
        if low < -reach:
            axis.plot([-reach], [place], "<", color=colour, markersize=6)
    axis.set_yticks(
        range(len(rows)),
        [f"{effect.metric}{'' if effect.counts else ' *'} ({effect.better} is better)" for effect in rows],
    )
    axis.set_xlim(-1.05 * reach, 1.05 * reach)
    axis.set_ylim(len(rows) - 0.4, -0.6)
    axis.set_xlabel("change in % of the baseline")
    return figure


@_styled
def plot_distributions(comparison: Comparison, arms: Mapping[str, Mapping[int, RunResult]]) -> "Figure":
    """Plot the judged metrics of both arms at each seed. Lines connect the two values of a seed."""
    base, other = list(arms.values())
    seeds = [seed for seed in base if seed in other]
    names = [effect.metric for effect in comparison.effects if effect.counts and (effect.baseline or effect.candidate)]
    names = names[:ROWS] or [effect.metric for effect in comparison.effects][:1]
    columns = min(4, len(names))
    figure, axes = _figure(9.0, 2.3 * -(-len(names) // columns), -(-len(names) // columns), columns)
    for axis in axes[len(names) :]:
        axis.set_axis_off()
    for axis, name in zip(axes, names, strict=False):
        pairs = np.array([[base[seed].metrics[name], other[seed].metrics[name]] for seed in seeds]).T
        axis.plot([0, 1], pairs, color=FAINT, linewidth=0.7)
        for place, colour in ((0, ARMS[0]), (1, ARMS[1])):
            axis.plot([place] * len(seeds), pairs[place], "o", color=colour, markersize=3.5, alpha=0.7)
            axis.plot([place - 0.18, place + 0.18], [pairs[place].mean()] * 2, color=INK, linewidth=1.6)
        axis.set_title(name, loc="left", fontsize=8)
        axis.set_xticks([0, 1], ["baseline", "candidate"])
        axis.set_xlim(-0.5, 1.5)
    return figure


@_styled
def plot_waits(arms: Mapping[str, Sequence[RunResult]], width: float = 9.0) -> "Figure":
    """Plot the cumulative distribution of the waits after the warm-up. Jobs without a start keep it below 100 %."""
    figure, [axis] = _figure(width, 2.8)
    axis.set_xscale("symlog", linthresh=1, linscale=0.5)
    longest = 10.0
    for place, (arm, runs) in enumerate(arms.items()):
        jobs = [job for run in runs for job in run.jobs if job.arrival_seconds >= run.run.warmup / 1e9]
        waits = np.sort([job.start_seconds - job.arrival_seconds for job in jobs if job.start_seconds is not None])
        shown = np.unique(waits[np.linspace(0, len(waits) - 1, min(len(waits), _POINTS)).round().astype(int)])
        shares = 100 * np.searchsorted(waits, shown, side="right") / max(len(jobs), 1)
        style = _LINES[place % len(_LINES)]
        axis.step([0, *shown], [0, *shares], style, where="post", color=ARMS[place % len(ARMS)], label=arm)
        longest = max(longest, waits.max(initial=0))
    ticks = {seconds: text for seconds, text in _WAITS.items() if seconds <= 1.2 * longest}
    axis.set_xticks(list(ticks), list(ticks.values()))
    axis.minorticks_off()
    axis.set(xlim=(0, 1.2 * longest), ylim=(0, 101), xlabel="wait", ylabel="jobs with at most this wait, %")
    axis.legend(loc="lower right", frameon=False)
    return figure


@_styled
def plot_gantt(arms: Mapping[str, RunResult]) -> "Figure":
    """Plot a box for each period of a job, as high as its CPUs or GPUs. A job has the same colour in all arms."""
    from matplotlib.collections import PolyCollection

    first = next(iter(arms.values()))
    resource, (unit, word) = gantt_resource(first), _clock(first)
    figure, axes = _figure(9.0, 1.9 * len(arms) + 0.4, len(arms))
    for axis, (arm, run) in zip(axes, arms.items(), strict=True):
        number = {job.job: place for place, job in enumerate(run.jobs)}
        corners, colours = [], []
        for period, bottom, height in stack_periods(run.periods, resource):
            left, right, top = period.start_seconds / unit, period.end_seconds / unit, bottom + height
            corners.append(((left, bottom), (right, bottom), (right, top), (left, top)))
            colours.append(ARMS[number[period.job] % len(ARMS)])
        is_large = len(corners) > _POINTS
        edge = 0.0 if is_large else 0.3
        axis.add_collection(PolyCollection(corners, fc=colours, ec="white", linewidths=edge, rasterized=is_large))
        if axis is not axes[0]:
            axis.sharex(axes[0])
        cut = f", the first {MOST_PERIODS:,} starts" if len(run.periods) > MOST_PERIODS else ""
        axis.set_title(arm + cut, loc="left")
        axis.set_ylabel(f"{resource[:3].upper()}s")
        axis.grid(visible=False)
    for axis in axes:
        axis.margins(0)
        axis.autoscale_view()
    axes[-1].set_xlabel(f"virtual time in {word}")
    return figure


@_styled
def plot_sweep(sweep: SweepReport) -> "Figure":
    """Plot the mean of each judged metric over the workloads, with a line for each arm."""
    #: {metric: {arm: {place of the workload: value}}}
    values: dict[str, dict[str, dict[int, float]]] = {}
    names = [arm.name for arm in sweep.reports[0].plan.arms]
    for workload, candidate, effect in sweep.rows:
        for arm, value in ((names[0], effect.baseline), (candidate, effect.candidate)):
            values.setdefault(effect.metric, {}).setdefault(arm, {})[sweep.workloads.index(workload)] = value
    metrics = list(values)[:ROWS]
    columns = min(3, len(metrics))
    rows = -(-len(metrics) // columns)
    figure, axes = _figure(9.0, 2.8 * rows, rows, columns)
    for axis in axes[len(metrics) :]:
        axis.set_axis_off()
    labels = [name if len(name) <= 24 else f"...{name[-21:]}" for name in sweep.workloads]
    for axis, metric in zip(axes, metrics, strict=False):
        for arm, points in values[metric].items():
            axis.plot(list(points), list(points.values()), "o-", color=ARMS[names.index(arm) % len(ARMS)], label=arm)
        axis.set_title(metric, loc="left")
        axis.set_xticks(range(len(labels)), labels, rotation=20, ha="right")
    axes[0].legend(frameon=False)
    return figure


@_styled
def save_figure(figure: "Figure", path: Path) -> None:
    """Write a plot to a file, in the format of its suffix."""
    figure.savefig(path, dpi=RESOLUTION, facecolor="white", metadata=_undated(path.suffix))


@_styled
def to_svg(figure: "Figure") -> str:
    """Return the plot as an SVG element without external references, for a page that sets `--ink` and `--faint`."""
    text = io.StringIO()
    figure.savefig(text, format="svg", transparent=True, metadata=_undated(".svg"))
    found = text.getvalue()
    found = found[found.index("<svg") :]
    found = re.sub(r"<metadata>.*?</metadata>", "", found, flags=re.DOTALL)
    found = re.sub(r' xmlns(:\w+)?="[^"]*"', "", found)
    found = re.sub(r'<svg [^>]*?viewBox="([^"]*)"[^>]*>', r'<svg viewBox="\1" role="img">', found, count=1)
    return found.replace(INK, "var(--ink)").replace(FAINT, "var(--faint)")


class _TimeScale(NamedTuple):
    seconds: float
    word: str


def _clock(run: RunResult) -> _TimeScale:
    """Return a suitable time unit for a run."""
    last = run.at[-1] if run.at else 0.0
    for seconds, word in ((86_400.0, "days"), (3600.0, "hours"), (60.0, "minutes")):
        if last >= 3 * seconds:
            return _TimeScale(seconds, word)
    return _TimeScale(1.0, "seconds")


def _series_of(panel: Panel, run: RunResult) -> list[str]:
    """Return the panel's series that the run has."""
    return [name for name in run.series if name in panel.series or name.partition("_")[0] in panel.series]


def _has_values(arms: Mapping[str, Sequence[RunResult]], names: Sequence[str]) -> bool:
    """Return whether any value differs from 0."""
    return any(any(run.series.get(name, ())) for runs in arms.values() for run in runs for name in names)


def _resource(name: str, panel: Panel) -> str:
    return "" if name in panel.series else name.partition("_")[2]


def _line(
    axis: "Axes", runs: Sequence[RunResult], name: str, colour: str, style: str, label: str, panel: Panel
) -> None:
    runs = [run for run in runs if run.series.get(name)]
    if not runs:
        return
    # The sampling times differ between runs.
    moments = np.linspace(0, max(run.at[-1] for run in runs), 200)
    factor = 100 if panel.share else 1
    # There is no value after the end of a run.
    values = factor * np.array([np.interp(moments, run.at, run.series[name], right=np.nan) for run in runs])
    clock = moments / _clock(runs[0]).seconds
    axis.plot(clock, np.nanmean(values, axis=0), style, color=colour, linewidth=1.6, label=label)
    if len(runs) > 1:
        lowest, highest = np.nanmin(values, axis=0), np.nanmax(values, axis=0)
        axis.fill_between(clock, lowest, highest, color=colour, alpha=0.15, linewidth=0)
    if panel.share:
        axis.set_ylabel("%")


def _reach(rows: Sequence[MetricChange]) -> float:
    """Return the limit of the axis: it shows most intervals and all judged metrics, but no extreme outliers."""
    ends = [
        100 * max(abs(end) for end in (effect.change_low, effect.change_high, effect.change) if end is not None)
        for effect in rows
    ]
    judged = [100 * abs(effect.change or 0.0) for effect in rows if effect.counts]
    return max(5.0, 1.1 * float(np.quantile(ends, 0.7)), 1.2 * min(max(judged, default=0.0), 200.0)) if ends else 5.0


def _figure(width: float, height: float, rows: int = 1, columns: int = 1) -> "tuple[Figure, list[Axes]]":
    """Return a figure and its axes, row by row. It has no window, so it need not be closed."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(width, height), layout="constrained")
    return figure, list(np.atleast_1d(figure.subplots(rows, columns)).ravel())


def _undated(suffix: str) -> dict[str, None]:
    """Return metadata without a date, so that equal runs give equal files."""
    return {"Date": None} if suffix == ".svg" else {}
