"""Heat maps of the nodes over time. All arms share one colour scale and one time axis."""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import dropwhile
from typing import Literal, NamedTuple

import numpy as np
from numpy.typing import ArrayLike, NDArray

from swarmlab.api.quantities import count_of, natural_sort_key
from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.reports.chart import FAINT, Chart, ChartAxis, ChartGrid, ChartMark, number_axis, shorten_label
from swarmlab.laboratory.reports.run_charts import time_scale
from swarmlab.laboratory.reports.run_series import START, to_shown_seconds

ShownLoad = Literal["usage", "reservation", "tasks"]

OVERLOAD_COLOUR, OUTAGE_COLOUR = "#e02f44", "#f2b705"
#: Colours from idle to full.
_BLUES = np.array([(236, 242, 250), (107, 174, 214), (8, 60, 130)])
#: Values of the cells without a load.
_UNAVAILABLE, _NO_SAMPLE = -1.0, -2.0
#: Maximum number of named nodes, and the number of columns: more than a run has samples.
_NAMED_NODES, _COLUMNS = 12, 600
#: Least share of the time axis for an outage: two pixels in the narrowest chart.
_MIN_OUTAGE_SHARE = 0.012
#: Least difference between shares that tells nodes apart, as on the dashboards.
VISIBLE_SHARE = 0.2
#: With fewer samples, a run that ends empty is drawn from the finer task counts of its result.
_FEW_SAMPLES = 12


class _NodeHistory(NamedTuple):
    """The loads of one arm."""

    names: Sequence[str]
    seconds: Sequence[float]
    #: A row for each name, and a column for each time.
    cells: NDArray[np.float64]
    #: The last second to draw.
    end: float

    def read_columns(self, seconds: ArrayLike) -> NDArray[np.float64]:
        """Return a column for each of these times."""
        return self.cells[:, np.searchsorted(self.seconds[1:], seconds, side="right")]


def distinguishes_nodes(arms: Mapping[str, RunResult], load: ShownLoad) -> bool:
    """Return whether a node is overloaded, or two nodes of any arms differ at one time. Task counts always qualify."""
    if load == "tasks":
        return True
    histories = {arm: history for arm, run in arms.items() if (history := _read_samples(run, load))}
    if not histories:
        return False
    if any(history.cells.max() > 1 for history in histories.values()):
        return True
    end = to_shown_seconds(max(history.seconds[-1] for history in histories.values()))
    times = np.arange(0, end, end // 100)  # The dashboards compare as often.
    cells = np.concatenate([history.read_columns(times) for history in histories.values()])
    lowest = cells.min(axis=0, where=cells >= 0, initial=1)
    return bool((cells - lowest).max() >= VISIBLE_SHARE)


def placement_charts(arms: Mapping[str, RunResult], load: ShownLoad) -> ChartGrid:
    """Return a heat map for each run that has this load. A run that ends early keeps its final state."""
    histories = {arm: history for arm, run in arms.items() if (history := _read_history(run, load))}
    if not histories:
        return ChartGrid([], 2.4)
    longest = max(histories, key=lambda arm: histories[arm].end)
    end = histories[longest].end
    unit, word = time_scale(arms[longest])
    time = number_axis(0, end / unit, f"virtual time in {word}")
    values = [one.cells.ravel() for one in histories.values()]
    if any(arms[arm].outages for arm in histories):
        values.append(np.array([_UNAVAILABLE]))
    full, legend = _create_scale(load, np.concatenate(values))
    times = np.linspace(0, end, _COLUMNS)
    charts = []
    for arm, history in histories.items():
        rows = sorted(enumerate(history.names), key=lambda row: natural_sort_key(row[1]))
        named = range(0, len(rows), math.ceil(len(rows) / _NAMED_NODES))
        nodes = ChartAxis(len(rows) - 0.5, -0.5, {row: shorten_label(rows[row][1], 16) for row in named})
        cells = history.read_columns(times)
        for place, start, stop in _place_outages(arms[arm], history.names, end):
            cells[place, (start <= times) & (times <= stop)] = _UNAVAILABLE
        cells = cells[[place for place, _ in rows]]
        image = _to_blues(cells / full)
        for where, colour, _ in _list_special_cells(cells, full):
            image[where] = tuple(bytes.fromhex(colour[1:]))
        total = len(arms[arm].nodes)
        title = f"{arm} ({len(rows)} of {total} nodes)" if len(rows) < total else arm
        charts.append(Chart(title, time, nodes, legend, image))
    height = 1.0 + 0.02 * max(len(history.names) for history in histories.values())
    return ChartGrid(charts, min(max(height, 2.4), 4.5), min(len(charts), 2))


def _place_outages(run: RunResult, names: Sequence[str], end: float) -> Iterator[tuple[int, float, float]]:
    """Yield the row, the first and the last second of each outage of these nodes. A short one is widened."""
    rows = {name: row for row, name in enumerate(names)}
    shortest = _MIN_OUTAGE_SHARE * end
    for node, start, stop in run.outages:
        if node in rows:
            yield rows[node], min(start, end - shortest), max(stop, start + shortest)


def _read_history(run: RunResult, load: ShownLoad) -> _NodeHistory | None:
    history = _read_samples(run, load)
    # A result from a folder has no samples.
    is_coarse = history is None or (len(history.seconds) < _FEW_SAMPLES and not history.cells[:, -1].any())
    if is_coarse and load == "tasks" and run.heat:
        numbers = [str(row) for row in range(len(run.heat))]
        return _NodeHistory(run.heat_nodes or numbers, run.at, np.array(run.heat), run.at[-1])
    return history


def _read_samples(run: RunResult, load: ShownLoad) -> _NodeHistory | None:
    # The nodes of a scenario join after its first sample, which is no outage.
    timed = dict(dropwhile(lambda pair: not pair[1].nodes, run.samples))
    samples = timed.values()
    if not any(sample.nodes if load == "tasks" else sample.loads.get(load) for sample in samples):
        return None
    names = sorted({name for sample in samples for name in sample.nodes})
    seconds = [at - START for at in timed]
    cells = np.array([[_read_cell(sample, name, load) for sample in samples] for name in names])
    # An idle cluster at the end needs no room.
    end = to_shown_seconds(seconds[-1]) if cells[:, -1].any() else max(seconds[-1], 1)
    return _NodeHistory(names, seconds, cells, end)


def _read_cell(sample: ArmSample, node: str, load: ShownLoad) -> float:
    if node not in sample.nodes:
        return _UNAVAILABLE
    if load == "tasks":
        return sample.nodes[node]
    missing = _NO_SAMPLE if load == "usage" and sample.nodes[node] else 0.0
    return sample.loads.get(load, {}).get(node, missing)


def _create_scale(load: ShownLoad, cells: NDArray[np.float64]) -> tuple[float, list[ChartMark]]:
    """Return the value with the darkest colour, and the legend."""
    if load == "tasks":
        most = max(1, int(cells.max()))
        full = float(most)
        labels = {tasks / most: count_of(tasks, "task") for tasks in (0, most // 2, most)}
    else:
        # As on the dashboards, it ends at the highest load of any arm. An overload has its own colour.
        highest = float(cells.max())
        full = highest if 0 < highest < 1 else 1.0
        labels = {share: f"{100 * share * full:.3g} %" for share in (0, 0.25, 0.5, 0.75, 1)}
    colours = {label: f"#{_to_blues(share).tobytes().hex()}" for share, label in labels.items()}
    colours |= {label: colour for where, colour, label in _list_special_cells(cells, full) if where.any()}
    return full, [ChartMark((), (), colour, label=label, width=8) for label, colour in colours.items()]


def _list_special_cells(cells: NDArray[np.float64], full: float) -> list[tuple[NDArray[np.bool_], str, str]]:
    """Return the cells outside the scale, with their colours and names."""
    return [
        (cells > full, OVERLOAD_COLOUR, "above 100 %"),
        (cells == _UNAVAILABLE, OUTAGE_COLOUR, "node is unavailable"),
        (cells == _NO_SAMPLE, FAINT, "no sample"),
    ]


def _to_blues(shares: ArrayLike) -> NDArray[np.uint8]:
    levels = np.linspace(0, 1, len(_BLUES))
    return np.stack([np.interp(np.asarray(shares), levels, channel) for channel in _BLUES.T], -1).astype(np.uint8)
