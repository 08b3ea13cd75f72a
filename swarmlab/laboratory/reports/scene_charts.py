"""The metrics that a page draws below its clusters: which ones, and their values over time."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from swarmlab.laboratory.experiment.meters.measures import metric_info
from swarmlab.serving.page.scene import SceneChart

#: Charts of a scene.
CHARTS = 2
#: What is drawn for runs that nobody has judged, if it is not the same all the time.
_USUAL = ("imbalance_tasks", "waiting", "restarts", "moves", "fragmentation_cpu", "allocation_cpu")

#: {metric: (second, value) in the order of time}
Series = Mapping[str, Sequence[tuple[float, float]]]


def clip(series: Series, first: float, last: float) -> Series:
    """Return the samples between two seconds."""
    return {metric: [point for point in points if first <= point[0] <= last] for metric, points in series.items()}


def scene_charts(
    runs: Sequence[Series], judged: Sequence[str] = (), own: Collection[str] = ()
) -> tuple[SceneChart, ...]:
    """Return the charts of some runs: at most one of each kind, such as "pending" or "imbalance".

    Args:
        runs: The series of each panel.
        judged: The metrics to draw, the most important first. Those that a run lacks, or that are always 0, are left
            out. If that leaves none, usual ones are drawn, first those in which the runs differ.
        own: The measures of plugins, which keep their names.
    """
    chosen = [metric for metric in judged if all(series.get(metric) for series in runs)]
    chosen = [metric for metric in chosen if any(value for series in runs for _, value in series[metric])]
    if not chosen:
        values = {metric: [[value for _, value in series.get(metric, ())] for series in runs] for metric in _USUAL}
        chosen = [metric for metric, lines in values.items() if all(lines) and len(set().union(*lines)) > 1]
        chosen.sort(key=lambda metric: all(line == values[metric][0] for line in values[metric]))
    kinds: dict[str, str] = {}
    for metric in chosen:
        kinds.setdefault(metric if metric in own else metric_info(metric).kind, metric)
    return tuple(_chart(metric, runs, is_own=metric in own) for metric in list(kinds.values())[:CHARTS])


def _chart(metric: str, runs: Sequence[Series], *, is_own: bool) -> SceneChart:
    info = metric_info(metric, "" if is_own else None)
    lines = tuple(_round((at, info.factor * value) for at, value in series[metric]) for series in runs)
    title = metric if is_own else info.text.replace("_", " ")
    if all(len(series[metric]) == 1 for series in runs):
        title += ", of the whole run"
    else:  # The verdict is about the mean of these samples, or the last one.
        title = title.removeprefix("mean ").removesuffix(" at the end")
    return SceneChart(metric=metric, title=title, unit=info.unit, better=info.better, lines=lines)


def _round(points: Iterable[tuple[float, float]]) -> tuple[tuple[float, float], ...]:
    """Return all samples, rounded. One that repeats a value tells the page that this still holds."""
    return tuple((round(at, 3), float(f"{value:.4g}")) for at, value in points)
