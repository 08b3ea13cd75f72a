"""Draws charts and Gantt charts for files, with matplotlib (extra `plots`)."""

from collections.abc import Callable, Mapping
from functools import wraps
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from swarmlab import api
from swarmlab.framework.output_files import write_output
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.reports.chart import ARMS, FAINT, INK, ChartGrid
from swarmlab.laboratory.reports.gantt import MAX_PERIODS, gantt_resource, stack_periods
from swarmlab.laboratory.reports.run_charts import time_scale

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

#: Pixels per inch of PNG files.
RESOLUTION = 130
#: Maximum number of boxes that are drawn as vectors.
_POINTS = 2000
#: Characters that fit below a chart in one column of a paper.
_NARROW_LETTERS = 40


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


def _styled[**P, T](draw: Callable[P, T]) -> Callable[P, T]:
    """Decorator: call `draw` with our style, without changing matplotlib's global settings."""

    @wraps(draw)
    def drawn(*positional: P.args, **named: P.kwargs) -> T:
        require_matplotlib()
        import matplotlib as mpl

        with mpl.rc_context(_STYLE):
            return draw(*positional, **named)

    return drawn


def require_matplotlib() -> None:
    """Raise `Unsupported` if matplotlib is missing. Call it before a long run."""
    try:
        import matplotlib  # noqa: F401
    except ImportError as error:
        raise api.Unsupported("plots need matplotlib, which is not installed: pip install matplotlib") from error


@_styled
def plot_charts(grid: ChartGrid) -> Figure:
    """Plot the charts."""
    rows = max(grid.rows, 1)
    figure, axes = _figure(grid.width, rows * grid.row_height, rows, grid.columns)
    for axis in axes[len(grid.charts) :]:
        axis.set_axis_off()
    for axis, (title, x, y, marks, image) in zip(axes, grid.charts, strict=False):
        if image is not None:
            axis.imshow(image, aspect="auto", interpolation="nearest", extent=(x.first, x.last, y.first, y.last))
            axis.grid(visible=False)
        for mark in marks:
            if mark.style in ("area", "bar"):
                axis.fill(mark.x, mark.y, color=mark.colour, alpha=0.15 if mark.style == "area" else 1, linewidth=0)
            else:
                [line] = axis.plot(
                    mark.x, mark.y, mark.style, color=mark.colour, linewidth=mark.width, label=mark.label
                )
                if mark.symbol:
                    line.set(marker=mark.symbol, markersize=4.5, markerfacecolor="white", clip_on=False)
        axis.set_title(title, loc="left")
        axis.set_xticks(list(x.ticks), list(x.ticks.values()))
        axis.set_yticks(list(y.ticks), list(y.ticks.values()))
        axis.set(xlim=(x.first, x.last), ylim=(y.first, y.last), xlabel=x.label, ylabel=y.label)
        longest = max((len(mark.label) for mark in marks), default=0)
        if grid.is_narrow and sum(map(len, x.ticks.values())) > _NARROW_LETTERS:
            axis.set_xticks(list(x.ticks), list(x.ticks.values()), rotation=30, horizontalalignment="right")
        if longest and grid.is_narrow:
            columns = max(1, (_NARROW_LETTERS + 15) // (longest + 7))
            figure.legend(loc="outside lower center", ncols=columns, frameon=False, handlelength=3, columnspacing=1)
        elif longest:
            axis.legend(loc="center left", bbox_to_anchor=(1.01, 0.5), frameon=False)
    return figure


@_styled
def plot_gantt(arms: Mapping[str, RunResult]) -> Figure:
    """Plot a box for each period of a job, as high as its CPUs or GPUs. A job has the same colour in all arms."""
    from matplotlib.collections import PolyCollection

    first = next(iter(arms.values()))
    resource, (unit, word) = gantt_resource(first), time_scale(first)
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
        cut = f", the first {MAX_PERIODS:,} starts" if len(run.periods) > MAX_PERIODS else ""
        axis.set_title(arm + cut, loc="left")
        axis.set_ylabel(f"{resource[:3].upper()}s")
        axis.grid(visible=False)
    for axis in axes:
        axis.margins(0)
        axis.autoscale_view()
    axes[-1].set_xlabel(f"virtual time in {word}")
    return figure


@_styled
def save_figure(figure: Figure, path: Path) -> None:
    """Write a plot to a file, in the format of its suffix."""
    picture = BytesIO()
    figure.savefig(picture, format=path.suffix[1:], dpi=RESOLUTION, facecolor="white", metadata=_undated(path.suffix))
    write_output(path, picture.getvalue())


def _figure(width: float, height: float, rows: int = 1, columns: int = 1) -> tuple[Figure, list[Axes]]:
    """Return a figure and its axes, row by row. It has no window, so it need not be closed."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(width, height), layout="constrained")
    return figure, list(np.atleast_1d(figure.subplots(rows, columns)).ravel())


def _undated(suffix: str) -> dict[str, None]:
    """Return metadata without a date, so that equal runs give equal files."""
    return {".svg": {"Date": None}, ".pdf": {"CreationDate": None}}.get(suffix, {})
