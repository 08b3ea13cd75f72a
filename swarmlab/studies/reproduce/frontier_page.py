"""The frontier as a page: its table, and a picture of the room that each rule leaves unused on openb."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from html import escape

from swarmlab.laboratory.reports.html_report import to_document
from swarmlab.laboratory.reports.report_text import format_mean
from swarmlab.laboratory.traces.formats.openb import GPU
from swarmlab.studies.reproduce.frontier import FrontierRow
from swarmlab.studies.reproduce.unused_room import CAUSES, UnusedRoom

#: {cause: colour}. They are safe for colour blindness, in light and dark mode.
COLOURS = {"stranded": "#ec8533", "open": "#a98be3", "mismatched": "#2bb5ac", "beside": "#a5aebb"}
#: Pixels: width of the picture, and both ends of its axes.
WIDTH, LEFT, RIGHT = 760, 140, 736
#: Pixels: height of the legend, of a row with a bar, of a GPU, and of a row of GPUs.
LEGEND, BAR, TALL, PANEL = 92, 32, 80, 104
#: Smallest distance between two marks on the axis of GPUs.
TICK = 500
#: {(cause, free thousandths): GPUs}
Columns = Mapping[tuple[str, int], float]
_STYLE = (
    ".unused text { font: 13px system-ui, sans-serif; fill: #22272e }"
    ".unused .rule { font-size: 15px; font-weight: 600 }"
    ".unused .paper { fill: #fff } .unused line { stroke: #b3bac4; stroke-width: .5 }"
    "@media (prefers-color-scheme: dark) { .unused text { fill: #dfe4ea } .unused .paper { fill: #16191d }"
    ".unused line { stroke: #59636f } } .unused .inside { fill: #000 }"
)


def draw_unused_room(unused: Mapping[str, Sequence[Sequence[UnusedRoom]]]) -> str:
    """Return an SVG picture of {rule: unused room of each run}, as means over the runs.

    It has a bar for each rule, and below them the GPUs of each rule.
    """
    means: dict[str, Columns] = {}
    for rule, runs in unused.items():
        total: Counter[tuple[str, int]] = Counter()
        for run in runs:
            total.update({(room.cause, room.gap): room.gpus for room in run})
        order = sorted(total, key=lambda key: (list(CAUSES).index(key[0]), -key[1]))
        means[rule] = {key: total[key] / len(runs) for key in order}
    parts = [_text(8, 22, "Unused GPUs of openb when 100 % are requested: less is better", "rule")]
    for number, (cause, explanation) in enumerate(CAUSES.items()):
        x, y = 8 + 370 * (number // 2), 38 + 22 * (number % 2)
        parts += [_box(x, y, 14, 14, cause), _text(x + 20, y + 12, explanation)]
    parts += _draw_bars(means, LEGEND)
    top = LEGEND + BAR * len(means) + 28
    parts.append(_text(8, top, "Where they are: one bar for the free capacity of each GPU", "rule"))
    parts += _draw_gpus(means, top)
    height = top + PANEL * len(means) + 48
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" class="unused" viewBox="0 0 {WIDTH} {height}" role="img">'
        f"<title>Unused GPUs of each rule</title><style>{_STYLE}</style>"
        + "\n".join(['<rect class="paper" width="100%" height="100%"/>', *parts, "</svg>\n"])
    )


def _draw_bars(means: Mapping[str, Columns], top: int) -> list[str]:
    areas = {rule: dict.fromkeys(CAUSES, 0.0) for rule in means}
    for rule, columns in means.items():
        for (cause, gap), gpus in columns.items():
            areas[rule][cause] += gpus * gap / GPU
    scale = (RIGHT - LEFT - 24) / max(1.0, *(sum(own.values()) for own in areas.values()))
    parts = []
    for number, (rule, own) in enumerate(areas.items()):
        x, y = float(LEFT), top + BAR * number
        parts.append(_label(rule, y + 17))
        for cause, area in own.items():
            parts.append(_box(x, y, area * scale, 24, cause))
            if area * scale > 36:
                parts.append(_text(x + area * scale / 2, y + 17, f"{area:,.0f}", "inside", "middle"))
            x += area * scale
        parts.append(_text(x + 6, y + 17, f"{sum(own.values()):,.0f}", "rule"))
    return parts


def _draw_gpus(means: Mapping[str, Columns], top: int) -> list[str]:
    most = max(1, math.ceil(max(sum(columns.values()) for columns in means.values())))
    scale, bottom, parts = (RIGHT - LEFT) / most, top, []
    for rule, columns in means.items():
        bottom += PANEL
        parts.append(_label(rule, bottom - TALL / 2))
        for y, text in ((bottom, "0"), (bottom - TALL, "100 %")):
            parts += [f'<line x1="{LEFT}" x2="{RIGHT}" y1="{y}" y2="{y}"/>', _text(LEFT - 6, y + 4, text, "", "end")]
        x, outlines = float(LEFT), dict[str, str]()
        for (cause, gap), gpus in columns.items():
            start = outlines.get(cause, f"M{x:.1f} {bottom}")
            x += gpus * scale
            outlines[cause] = f"{start}V{bottom - TALL * gap / GPU:.1f}H{x:.1f}"
        parts += [f'<path fill="{COLOURS[cause]}" d="{path}V{bottom}z"/>' for cause, path in outlines.items()]
    ticks = range(0, most + 1, TICK * math.ceil(most / TICK / 8))
    parts += [_text(LEFT + gpus * scale, bottom + 18, f"{gpus:,}", "", "middle") for gpus in ticks]
    return [*parts, _text((LEFT + RIGHT) / 2, bottom + 38, "GPUs", "", "middle")]


def _label(rule: str, y: float) -> str:
    return _text(8, y, rule if len(rule) <= 13 else f"…{rule[-12:]}", "rule")


def _text(x: float, y: float, text: str, kind: str = "", anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" class="{kind}" text-anchor="{anchor}">{escape(text)}</text>'


def _box(x: float, y: float, width: float, height: int, cause: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.0f}" width="{width:.1f}" height="{height}" fill="{COLOURS[cause]}"/>'


def write_frontier_page(rows: Sequence[FrontierRow], picture: str) -> str:
    """Return the page, with a picture from `draw_unused_room` or none."""
    body = [
        "<h1>Published rules, ours, and the proven limit</h1>",
        "<p class=note>All rules of a task ran on the same instances. Intervals are for 95 %.</p>",
    ]
    for task in dict.fromkeys(row.task for row in rows):
        own = [row for row in rows if row.task == task]
        cells = [
            f"<tr{' class=verdict' if row.ours else ''}><td>{escape(row.rule)}<td>{row.origin}"
            f"<td class=number>{format_mean(row.value, row.interval) or 'tasks waited'}"
            f"<td class=number>{format_mean(row.difference, row.difference_interval, sign='+')}"
            f"<td class=number>{row.published or ''}"
            for row in own
        ]
        body += [
            f"<h2>{task}: {own[0].measure}</h2>",
            "<div class=table><table><tr><th>rule<th>origin<th class=number>result"
            f"<th class=number>against {own[0].best_published}<th class=number>published",
            *cells,
            f"<tr><td>limit<td>proven<td class=number>{own[0].ceiling:.2f}<td><td></table></div>",
            f"<div class=plot>{picture}</div>" if task == "openb" and picture else "",
        ]
    return to_document("swarmlab reproduce frontier", body)
