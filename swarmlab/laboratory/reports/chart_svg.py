"""Draws charts as SVG elements without external references, for a page that sets `--ink` and `--faint`."""

import math
import struct
import zlib
from base64 import b64encode
from collections.abc import Iterator, Sequence
from html import escape

import numpy as np
from numpy.typing import NDArray

from swarmlab.laboratory.reports.chart import FAINT, INK, Chart, ChartAxis, ChartGrid, ChartMark, wrap_label

#: Units of an inch, of the width of a character, and of the height of a line of text.
_INCH, _LETTER, _LINE = 100, 6.6, 16
#: A chart beside others shrinks to this share of its width before it gets a row of its own.
_MIN_SCALE = 0.75
#: Rows of pixels in a heat map. PDF viewers smooth an image, which blurs a node that has a single row.
_MIN_IMAGE_ROWS = 400
_DASHES = {"-": "none", "--": "7 3", "-.": "8 3 2 3", ":": "2 3"}
#: {style: outline around a point}
_POINTS = {"o": "m-3 0a3 3 0 1 0 6 0a3 3 0 1 0-6 0", "<": "m-4 0l8-4v8z", ">": "m4 0l-8-4v8z"}
_THEMED = {INK: "var(--ink)", FAINT: "var(--faint)"}


def to_html(grid: ChartGrid) -> str:
    """Return the elements. All charts have the same margins, so that their axes are aligned.

    Charts side by side are separate elements of the class `cells`, so that a narrow window can have fewer columns.
    """
    width, charts = grid.width * _INCH / grid.columns, grid.charts
    ticks = "\n".join(text for chart in charts for text in chart.y.ticks.values())
    left = 26 + _LETTER * max(map(len, ticks.split("\n")))
    charts = [chart._replace(title=wrap_label(chart.title, int(width / _LETTER) - 1)) for chart in charts]
    extra = _LINE * max((chart.title.count("\n") for chart in charts), default=0)
    legends = [_legend(chart, left, width) for chart in charts]
    common = ""
    if grid.columns > 1 and len(set(legends)) == 1:
        common, legends = _common_legend(charts[0]), [("", 0)] * len(charts)
    height = grid.row_height * _INCH
    pitch = extra + height + max((lines for _, lines in legends), default=0) * _LINE
    elements = "".join(
        f'<svg viewBox="0 {-extra:g} {width:g} {pitch:g}" role="img" font-size="11" fill="var(--ink)">'
        f'{"".join(_chart(chart, left, width, height))}<g transform="translate(0 {height:g})">{legend}</g></svg>'
        for chart, (legend, _) in zip(charts, legends, strict=True)
    )
    if grid.columns == 1:
        return elements
    style = f"--columns:{grid.columns};--least:{_MIN_SCALE * width:.0f}px"
    return f'<div class=cells style="{style}">{elements}</div>{common}'


def _common_legend(chart: Chart) -> str:
    """Return the legend of a chart as text that wraps."""
    keys = "".join(
        f'<span><svg viewBox="-2 -5 24 10">{_mark(mark._replace(x=(0, 20), y=(0, 0)))}</svg>{escape(mark.label)}</span>'
        for mark in chart.marks
        if mark.label
    )
    return f"<div class=keys>{keys}</div>" if keys else ""


def _chart(chart: Chart, left: float, width: float, height: float) -> Iterator[str]:
    longest = _LETTER * max(map(len, chart.x.ticks.values()), default=0)
    top, right = 26, width - 16
    is_slanted = longest * len(chart.x.ticks) > right - left
    bottom = height - 22 - _LINE * bool(chart.x.label) - (longest / 2 if is_slanted else 0)
    title = chart.title.split("\n")
    indent = min(left, width - _LETTER * max(map(len, title)))
    yield _text(indent, top - 8 - _LINE * (len(title) - 1) / 2, chart.title, "start")
    for x, text in zip(_scale(chart.x, list(chart.x.ticks), left, right), chart.x.ticks.values(), strict=True):
        yield _mark(ChartMark((x, x), (top, bottom), FAINT, width=0.3))
        yield _text(x, bottom + 14, text, "end", -30) if is_slanted else _text(x, bottom + 14, text)
    for y, text in zip(_scale(chart.y, list(chart.y.ticks), bottom, top), chart.y.ticks.values(), strict=True):
        yield _mark(ChartMark((left, right), (y, y), FAINT, width=0.3)) + _text(left - 6, y + 4, text, "end")
    yield _mark(ChartMark((left, left, right), (top, bottom, bottom), FAINT, width=1))
    yield _text((left + right) / 2, height - 7, chart.x.label) + _text(12, (top + bottom) / 2, chart.y.label, angle=-90)
    if chart.image is not None:
        yield f'<image x="{left:g}" y="{top}" width="{right - left:g}" height="{bottom - top:g}" '
        yield 'preserveAspectRatio="none" style="image-rendering:pixelated" '
        image = chart.image.repeat(math.ceil(_MIN_IMAGE_ROWS / len(chart.image)), axis=0)
        yield f'href="data:image/png;base64,{b64encode(_to_png(image)).decode()}"/>'
    for mark in chart.marks:
        yield _mark(mark._replace(x=_scale(chart.x, mark.x, left, right), y=_scale(chart.y, mark.y, bottom, top)))


def _scale(axis: ChartAxis, values: Sequence[float], first: float, last: float) -> list[float]:
    factor = (last - first) / (axis.last - axis.first)
    return [first + (value - axis.first) * factor for value in values]


def _mark(mark: ChartMark) -> str:
    points = [f"{x:.1f} {y:.1f}" for x, y in zip(mark.x, mark.y, strict=True)]
    colour = _THEMED.get(mark.colour, mark.colour)
    if mark.style in _POINTS:
        path = "".join(f"M{point}{_POINTS[mark.style]}" for point in points)
        return f'<path d="{path}" fill="{colour}"/>'
    path = f"M{' '.join(points)}" if points else ""
    if mark.style == "area":
        return f'<path d="{path}" fill="{colour}" opacity=".15"/>'
    if mark.style == "bar":
        return f'<path d="{path}" fill="{colour}"/>'
    stroke = f'stroke="{colour}" stroke-width="{mark.width}" stroke-dasharray="{_DASHES[mark.style]}"'
    return f'<path d="{path}" fill="none" stroke-linejoin="round" {stroke}/>'


def _legend(chart: Chart, left: float, width: float) -> tuple[str, int]:
    """Return the legend of a chart, and the number of its lines."""
    parts, x, lines = [], width, 0
    for mark in chart.marks:
        if mark.label:
            size = 36 + _LETTER * len(mark.label)
            if x + size > width:
                x, lines = left, lines + 1
            y = (lines - 0.5) * _LINE
            parts += [_mark(mark._replace(x=(x, x + 20), y=(y, y))), _text(x + 24, y + 4, mark.label, "start")]
            x += size
    return "".join(parts), lines


def _text(x: float, y: float, text: str, anchor: str = "middle", angle: int = 0) -> str:
    """Return the lines of a text, with `y` in their middle."""
    lines, parts = text.splitlines(), []
    for number, line in enumerate(lines):
        own = y + _LINE * (number - (len(lines) - 1) / 2)
        place = f'transform="translate({x:.1f} {own:.1f}) rotate({angle})" text-anchor="{anchor}"'
        parts.append(f"<text {place}>{escape(line)}</text>")
    return "".join(parts)


def _to_png(image: NDArray[np.uint8]) -> bytes:
    height, width, _ = image.shape
    head = struct.pack(">II5B", width, height, 8, 2, 0, 0, 0)  # 8 bits for each of red, green and blue
    # PNG's filter 2 stores the difference from the row above, so a repeated row takes little room.
    differences = np.diff(image, axis=0, prepend=np.zeros_like(image[:1]))
    data = zlib.compress(b"".join(b"\2" + row.tobytes() for row in differences))
    chunks = b"IHDR" + head, b"IDAT" + data, b"IEND"
    return b"\x89PNG\r\n\x1a\n" + b"".join(
        (len(one) - 4).to_bytes(4) + one + zlib.crc32(one).to_bytes(4) for one in chunks
    )
