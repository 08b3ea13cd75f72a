"""A chart as data. `chart_svg.py` draws it for pages, and `plots.py` with matplotlib for files.

Pages do without matplotlib, since importing it and drawing a report takes longer than a short comparison.
"""

import math
import textwrap
from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

#: Colours of text and lines. In a page, CSS variables replace them, with other values in dark mode.
INK, FAINT = "#22272e", "#b3bac4"
#: Colours of the arms, baseline first. They are safe for colour blindness, in light and dark mode.
ARMS = ("#7a869a", "#e0701a", "#1a9e96", "#9067d9", "#d1487a", "#8a9a1a")

#: Kinds of lines and of points, as matplotlib names them; "area" is a translucent polygon, "bar" an opaque one.
MarkStyle = Literal["-", "--", "-.", ":", "o", "<", ">", "area", "bar"]
#: Styles of lines, for print without colours.
LINE_STYLES: tuple[MarkStyle, ...] = ("-", "--", "-.", ":")


class ChartMark(NamedTuple):
    """A line, some points or an area."""

    x: Sequence[float]
    y: Sequence[float]
    colour: str
    style: MarkStyle = "-"
    #: Its entry in the legend; empty: none.
    label: str = ""
    width: float = 1.6
    #: In files, the symbol at each point of a line, as matplotlib names it.
    symbol: str = ""


class ChartAxis(NamedTuple):
    """A linear axis, from left to right or from bottom to top."""

    first: float
    last: float
    #: {value: text}
    ticks: Mapping[float, str]
    label: str = ""


class Chart(NamedTuple):
    """Marks in a pair of axes."""

    title: str
    x: ChartAxis
    y: ChartAxis
    marks: Sequence[ChartMark]
    #: Rows of (red, green, blue) that fill the axes, from the top.
    image: NDArray[np.uint8] | None = None


class ChartGrid(NamedTuple):
    """Charts in rows. Sizes are in inches."""

    charts: Sequence[Chart]
    row_height: float
    columns: int = 1
    width: float = 9.0
    #: In files, the legend is below the chart, not beside it.
    is_narrow: bool = False

    @property
    def rows(self) -> int:
        return -(-len(self.charts) // self.columns)


def arm_colour(position: int) -> str:
    """Return the colour of an arm in all charts. Only the first arm is grey."""
    return ARMS[1 + (position - 1) % (len(ARMS) - 1)] if position else ARMS[0]


def wrap_label(name: str, width: int) -> str:
    """Return the whole name in lines of at most `width` characters."""
    return textwrap.fill(name, width, break_on_hyphens=False)


def number_axis(low: float, high: float, label: str = "") -> ChartAxis:
    """Return an axis for these values, with about five ticks at round numbers."""
    if math.isclose(low, high):
        low, high = (low - 0.05 * abs(low), high + 0.05 * abs(high)) if low else (0, 1)
    power = 10.0 ** math.floor(math.log10((high - low) / 6))
    step = next(factor * power for factor in (1, 2, 5, 10, 20) if 6 * factor * power >= high - low)
    values = [number * step for number in range(math.ceil(low / step), math.floor(high / step) + 1)]
    return ChartAxis(low, high, {value: f"{value:,.12g}" for value in values}, label)


def shorten_label(name: str, most: int) -> str:
    """Return the name, or its end if it has more than `most` characters."""
    return name if len(name) <= most else f"...{name[3 - most :]}"


def category_axis(names: Sequence[str], label: str = "") -> ChartAxis:
    """Return an axis with the names at 0, 1 and so on."""
    return ChartAxis(-0.5, len(names) - 0.5, dict(enumerate(_shorten_all(names, 24))), label)


def _shorten_all(names: Sequence[str], most: int) -> list[str]:
    """Return short labels that differ: the ends of the names, else where they begin to differ, else with numbers."""
    common = sum(1 for _ in takewhile(lambda letters: len(set(letters)) == 1, zip(*names, strict=False)))
    start = max(0, common - most // 3)
    middles = [("..." if start else "") + name[start:] for name in names]
    middles = [text if len(text) <= most else f"{text[: most - 3]}..." for text in middles]
    for labels in [shorten_label(name, most) for name in names], middles:
        if len(set(labels)) == len(names):
            return labels
    return [f"{number}: {text}" for number, text in enumerate(middles, 1)]
