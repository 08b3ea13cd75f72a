"""Reads and writes samples of the metrics as OpenMetrics text, for import into Prometheus."""

from array import array
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import NamedTuple

from swarmlab.framework.metrics.catalogue import CATALOGUE, Series
from swarmlab.framework.metrics.registry import Distribution, Labels, MetricsSnapshot


class MetricSample(NamedTuple):
    """One number. A histogram has several samples."""

    name: str
    labels: Mapping[str, str]
    value: float


class MetricFamily(NamedTuple):
    """All samples of one metric."""

    #: Without the suffix "_total" of a counter.
    name: str
    #: A `Kind`, or "unknown".
    kind: str
    #: Name of the samples, without the suffixes of a histogram or summary.
    base_name: str
    series: Series
    values: Mapping[Labels, float | Distribution]

    @property
    def samples(self) -> list[MetricSample]:
        """All samples of the family."""
        return [
            MetricSample(name, labels_by_name, number)
            for labels, value in self.values.items()
            for (name, labels_by_name), number in zip(self.sample_heads(labels), self.numbers(value), strict=True)
        ]

    def sample_heads(self, labels: Labels) -> list[tuple[str, dict[str, str]]]:
        """Return name and labels of each sample for one set of label values."""
        labels_by_name = dict(zip((label.name for label in self.series.labels), labels, strict=True))
        if self.kind not in ("histogram", "summary"):
            return [(self.base_name, labels_by_name)]
        bounds = (*map(str, self.series.buckets), "+Inf") if self.kind == "histogram" else ()
        buckets = [(f"{self.base_name}_bucket", {**labels_by_name, "le": bound}) for bound in bounds]
        return [*buckets, (f"{self.base_name}_count", labels_by_name), (f"{self.base_name}_sum", labels_by_name)]

    def numbers(self, value: float | Distribution) -> Sequence[float]:
        """Return the values of these samples, in the same order."""
        if not isinstance(value, Distribution):
            return (value,)
        below = accumulate(value.buckets) if self.kind == "histogram" else ()
        return (*below, value.count, value.total)


def metric_families(snapshot: MetricsSnapshot) -> Iterator[MetricFamily]:
    """Return the families of each series: one, and a second one if SwarmKit has its own name for it."""
    for name, series in CATALOGUE.items():
        values = snapshot.get(name)
        if values:
            plain = name.removesuffix("_total") if series.kind == "counter" else name
            yield MetricFamily(plain, series.kind, name, series, values)
            if series.swarmkit:
                kind = _swarmkit_kind(series)
                plain = series.swarmkit.removesuffix("_total") if kind == "counter" else series.swarmkit
                yield MetricFamily(plain, kind, series.swarmkit, series, values)


def _swarmkit_kind(series: Series) -> str:
    """Return the type under SwarmKit's name: unknown for gauges that end in _total, which only counters may."""
    if series.kind == "gauge" and series.swarmkit.endswith("_total"):
        return "unknown"
    return "summary" if series.kind == "histogram" else series.kind


_SampleKey = tuple[str, tuple[tuple[str, str], ...]]
#: Characters that a label value must escape.
_ESCAPED = str.maketrans({"\\": r"\\", "\n": r"\n", '"': r"\""})


class OpenMetricsWriter:
    """Collects snapshots in the order of their times and writes them as OpenMetrics with timestamps.

    Args:
        labels: Added to every sample: `run`, `arm`, and the labels that a scrape would add.
    """

    def __init__(self, labels: Mapping[str, str]) -> None:
        #: Offset that is added to all timestamps, in seconds.
        self.shift = 0.0
        #: Later times, without the shift, at which the text repeats the last snapshot.
        self.repeats: Sequence[float] = ()
        #: Like `shift`, they may change until the text is written.
        self.labels = dict(labels)
        #: {family: {(name, further labels) of a sample: its value at each of `times`, or NaN}}
        self._series: dict[str, dict[_SampleKey, array[float]]] = {}
        #: Cache of {(family, labels of a snapshot): {label values: keys of their samples}}.
        self._keys: dict[_SampleKey, dict[Labels, list[_SampleKey]]] = {}
        #: {family: its type and help}
        self._families: dict[str, MetricFamily] = {}
        #: Times of the snapshots, without the shift.
        self.times: array[float] = array("d")

    def add_snapshot(self, seconds: float, snapshot: MetricsSnapshot, **labels: str) -> None:
        """Add a snapshot. `seconds` since 1970; `labels` are added to this snapshot only, such as `instance`."""
        if not self.times or self.times[-1] != seconds:
            self.times.append(seconds)
        place = len(self.times) - 1
        for family in metric_families(snapshot):
            if family.name not in self._families:
                self._families[family.name] = family._replace(values={})
            series = self._series.setdefault(family.name, {})
            for key, number in self._keyed_numbers(family, labels):
                values = series.get(key)
                if values is None:
                    values = series[key] = array("d")
                assert len(values) <= place, f"two readings at {seconds} have {key}"
                if not values and place and family.kind not in ("gauge", "unknown"):
                    # Prometheus computes growth only from an existing value, so a new counter gets a 0 before its first
                    # value.
                    values.extend([_MISSING] * (place - 1) + [0.0])
                values.extend([_MISSING] * (place - len(values)))
                values.append(number)

    def _keyed_numbers(self, family: MetricFamily, labels: Mapping[str, str]) -> Iterator[tuple[_SampleKey, float]]:
        cache = self._keys.setdefault((family.name, tuple(labels.items())), {})
        for own, value in family.values.items():
            if own not in cache:
                cache[own] = [(name, tuple({**labels, **named}.items())) for name, named in family.sample_heads(own)]
            yield from zip(cache[own], family.numbers(value), strict=True)

    def add_last(self, snapshot: MetricsSnapshot, **labels: str) -> None:
        """Add a snapshot with the time of the last one."""
        if self.times:
            self.add_snapshot(self.times[-1], snapshot, **labels)

    def lines(self, *others: OpenMetricsWriter) -> Iterator[str]:
        """Return the lines of the text, with line ends, and with the series of `others`.

        OpenMetrics requires all samples of a family together.
        """
        writers = self, *others
        for name, family in {name: one for writer in writers for name, one in writer._families.items()}.items():
            yield f"# TYPE {name} {family.kind}\n# HELP {name} {family.series.help.translate(_ESCAPED)}\n"
            for writer in writers:
                yield from writer._sample_lines(family)
        yield "# EOF\n"

    def _sample_lines(self, family: MetricFamily) -> Iterator[str]:
        """Yield the samples of a family.

        A file has no staleness markers, so Prometheus would show the last value of a gauge that has ended for five more
        minutes. Therefore such a gauge gets one more sample.
        """
        if family.name not in self._series:
            return
        times = [f"{time + self.shift:.3f}" for time in self.times]
        repeats = [f"{time + self.shift:.3f}" for time in self.repeats]
        closing = _CLOSING.get(family.name, "0.0") if family.kind in ("gauge", "unknown") else ""
        for (name, labels), values in self._series[family.name].items():
            head, before = _format_head(name, {**self.labels, **dict(labels)}), _MISSING
            for time, value in zip(times, (*values, _MISSING), strict=False):
                if value == value:
                    yield f"{head} {value!r} {time}\n"
                elif closing and before == before:
                    yield f"{head} {closing} {time}\n"
                before = value
            if before == before:
                yield from (f"{head} {before!r} {time}\n" for time in repeats)


_MISSING = float("nan")
#: {gauge: its value after its end}. For the others it is 0, which changes neither a sum nor a maximum over managers.
_CLOSING = dict.fromkeys(
    (
        "swarmlab_arm_measure",
        "swarmlab_arm_node_tasks",
        "swarmlab_raft_applied_index",
        "swarmlab_rebalance_budget_left_moves",
    ),
    "NaN",
)


def _format_head(name: str, labels: Mapping[str, str]) -> str:
    text = ",".join(f'{key}="{value.translate(_ESCAPED)}"' for key, value in labels.items())
    # A name of a file that is not UTF-8 has lone surrogates, for which the format has no escape.
    text = text.encode(errors="replace").decode()
    return f"{name}{{{text}}}"
