"""Stores the values of metric series in memory."""

from bisect import bisect_left
from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping
from functools import cached_property

from swarmlab import api
from swarmlab.framework.metrics.catalogue import CATALOGUE, Series

#: Label values of a series, in the order of its labels.
Labels = tuple[str, ...]


class Distribution(api.Value, frozen=True):
    """Count, sum and buckets of a histogram or summary."""

    count: int
    total: float
    #: Observations per bucket, not cumulative, the infinite one last. Empty for a summary.
    buckets: tuple[int, ...] = ()


#: {name of a series: {label values: value}}
MetricsSnapshot = Mapping[str, Mapping[Labels, float | Distribution]]


class LazyGauge(Mapping[Labels, float]):
    """A gauge with very many label values, which are computed only when it is read.

    Args:
        size: Number of its values.
        compute: Returns all (labels, value). It is called for each read and must return the same each time, so it must
            use immutable data.
    """

    def __init__(self, size: int, compute: Callable[[], Iterable[tuple[Labels, float]]]) -> None:
        self._size = size
        self.compute = compute

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[Labels]:
        return (labels for labels, _ in self.compute())

    def __getitem__(self, labels: Labels) -> float:
        return self._whole[labels]

    def items(self) -> ItemsView[Labels, float]:
        """Return the pairs in the order in which they are computed, without storing them."""
        return _Pairs(self)

    @cached_property
    def _whole(self) -> dict[Labels, float]:
        return dict(self.compute())


class _Pairs(ItemsView[Labels, float]):
    _mapping: LazyGauge

    def __iter__(self) -> Iterator[tuple[Labels, float]]:
        return iter(self._mapping.compute())


class _DistributionBuilder:
    """A mutable histogram or summary."""

    __slots__ = ("bounds", "buckets", "count", "total")

    def __init__(self, bounds: tuple[float, ...]) -> None:
        self.bounds = bounds
        self.buckets = [0] * (len(bounds) + 1) if bounds else []
        self.count = 0
        self.total = 0.0


class MetricRegistry:
    """Registry of metrics. The cost of a write does not depend on the size of the cluster.

    A name that is missing in the catalogue raises KeyError.
    """

    def __init__(self) -> None:
        self._values: dict[str, dict[Labels, float]] = {}
        self._counts: dict[str, dict[Labels, _DistributionBuilder]] = {}

    def increment(self, name: str, amount: float = 1, *labels: str) -> None:
        """Increase a counter."""
        values = self._of(name)
        values[labels] = values.get(labels, 0) + amount

    def initialize(self, name: str, *labels: str) -> None:
        """Create a counter with the value 0. Prometheus sees no growth if a counter begins with another value."""
        self._of(name).setdefault(labels, 0)

    def remove(self, name: str, *labels: str) -> None:
        """Remove the value for one set of labels."""
        self._of(name).pop(labels, None)

    def set_gauge(self, name: str, value: float, *labels: str) -> None:
        """Set a gauge."""
        self._of(name)[labels] = value

    def has(self, name: str) -> bool:
        """Return whether the series has any value."""
        return name in self._values or name in self._counts

    def set_gauges(self, name: str, values: Mapping[Labels, float]) -> None:
        """Replace all values of a gauge.

        Missing values become 0 if all labels have closed sets of values. Otherwise they are removed, since the nodes or
        services that they describe are gone.
        """
        before = self._of(name)
        gone = dict.fromkeys(before, 0.0) if _is_closed(CATALOGUE[name]) else {}
        self._values[name] = {**gone, **values}

    def observe(self, name: str, value: float, *labels: str, number: int = 1) -> None:
        """Add a value to a histogram or summary, `number` times."""
        of = self._counts.get(name)
        if of is None:
            of = self._counts[name] = {}
        counts = of.get(labels)
        if counts is None:
            counts = of[labels] = _DistributionBuilder(CATALOGUE[name].buckets)
        counts.count += number
        counts.total += value * number
        if counts.bounds:
            counts.buckets[bisect_left(counts.bounds, value)] += number

    def clear_gauges(self) -> None:
        """Remove all gauges. Counters, histograms and summaries stay."""
        for name in [name for name in self._values if CATALOGUE[name].kind == "gauge"]:
            del self._values[name]

    def snapshot(self) -> dict[str, dict[Labels, float | Distribution]]:
        """Return a copy of all series."""
        found: dict[str, dict[Labels, float | Distribution]] = {
            name: dict(values) for name, values in self._values.items()
        }
        for name, of in self._counts.items():
            found[name] = {
                labels: Distribution(counts.count, counts.total, tuple(counts.buckets)) for labels, counts in of.items()
            }
        return found

    def _of(self, name: str) -> dict[Labels, float]:
        values = self._values.get(name)
        if values is None:
            assert CATALOGUE[name].kind in ("counter", "gauge"), f"{name} is a {CATALOGUE[name].kind}"
            values = self._values[name] = {}
        return values


def _is_closed(series: Series) -> bool:
    return all(label.values for label in series.labels)


def merge_snapshots(*readings: MetricsSnapshot) -> dict[str, Mapping[Labels, float | Distribution]]:
    """Merge snapshots. If several have a value for the same labels, the last one wins."""
    found: dict[str, Mapping[Labels, float | Distribution]] = {}
    for reading in readings:
        for name, values in reading.items():
            found[name] = {**found[name], **values} if name in found else values
    return found
