"""Encodes metrics in the text formats of Prometheus."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from prometheus_client import CollectorRegistry
from prometheus_client.core import Metric
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector
from prometheus_client.samples import Sample
from prometheus_client.utils import floatToGoString

from swarmlab.framework.metrics.openmetrics_writer import MetricFamily, metric_families
from swarmlab.framework.metrics.registry import Distribution, Labels, MetricsSnapshot

#: Cost of a piece, in unchanged series. After each piece other work has its turn.
PIECE = 500
#: Cost of a series that is new since the last scrape.
NEW = 10
#: Series that are compared at once.
STEP = 40
#: Seconds between two pieces. `sleep(0)` is not enough: a callback of a timer or a socket runs only after several
#: iterations of the loop, and would wait for a piece in each.
_PAUSE_SECONDS = 0.001
#: Formats with a cache: two scrapers may request different ones.
FORMATS = 2


async def yield_between[T](pieces: Iterable[T]) -> AsyncIterator[T]:
    """Yield all pieces, and let other work run after each."""
    for piece in pieces:
        yield piece
        await asyncio.sleep(_PAUSE_SECONDS)


class Exporter:
    """Encodes the series of one node.

    The text is that of prometheus-client. That library spends most of its time on names and labels, which are the same
    in each scrape. So this class caches the line of each series, and replaces only its value.
    """

    def __init__(self, read: Callable[[], MetricsSnapshot]) -> None:
        self._read = read
        #: {content type: its encoder}, the last used one at the end.
        self._cache: dict[str, _TextEncoder] = {}

    async def text(self, accept: str = "") -> tuple[bytes, str]:
        """Return all current series and their content type, which `accept` selects."""
        pieces, content_type = self.pieces(accept)
        return b"".join([piece async for piece in yield_between(pieces)]), content_type

    def pieces(self, accept: str = "") -> tuple[Iterator[bytes], str]:
        """Return an iterator over the same text in short pieces. The first piece reads all metrics."""
        encode, content_type = choose_encoder(accept)
        lines = self._cache.pop(content_type, None) or _TextEncoder(encode)
        self._cache[content_type] = lines
        if len(self._cache) > FORMATS:
            del self._cache[next(iter(self._cache))]
        return lines.pieces(self._read), content_type


class _SingleCollector(Collector):
    """A collector with one metric."""

    def __init__(self, metric: Metric) -> None:
        self._metric = metric

    def collect(self) -> Iterable[Metric]:
        return (self._metric,)


class _CachedFamily(NamedTuple):
    """The text of a metric family in the last scrape."""

    #: Its HELP and TYPE lines.
    head: str
    #: {labels: (value, lines of the series)}
    series: dict[Labels, tuple[float | Distribution, str]]


class _TextEncoder:
    """Encodes one text format and caches its lines. Concurrent scrapes may share it."""

    def __init__(self, encode: Callable[[Collector], bytes]) -> None:
        self._encode = encode
        #: The end of the text, which the library writes after every collector.
        self._end = encode(CollectorRegistry()).decode()
        #: {name of a family: its text}
        self._cache: dict[str, _CachedFamily] = {}

    def pieces(self, read: Callable[[], MetricsSnapshot]) -> Iterator[bytes]:
        """Yield the text of all metrics, in pieces of about `PIECE` series, or fewer if some are new."""
        lines: list[str] = []
        cost_so_far = PIECE  # Reading the metrics may have cost as much as a whole piece.
        present = set()
        for family in metric_families(read()):
            present.add(family.name)
            for some, cost in self._family(family):
                lines += some
                cost_so_far += cost
                if cost_so_far >= PIECE:
                    yield "".join(lines).encode()
                    lines.clear()
                    cost_so_far = 0
        for name in self._cache.keys() - present:
            del self._cache[name]
        yield ("".join(lines) + self._end).encode()

    def _family(self, family: MetricFamily) -> Iterator[tuple[list[str], int]]:
        """Yield the lines of a family, a few series at a time, with their cost."""
        known = self._cache.get(family.name)
        if known is None:
            known = self._cache[family.name] = _CachedFamily(self._encode_family(family._replace(values={})), {})
        yield [known.head], 1
        values = iter(family.values.items())
        while some := list(islice(values, STEP)):
            cached = [known.series.get(labels) for labels, _ in some]
            new = {labels: value for (labels, value), before in zip(some, cached, strict=True) if before is None}
            if new:
                text = self._encode_family(family._replace(values=new)).removeprefix(known.head)
                known.series.update(_split_series(text, family, new))
            lines = []
            for (labels, value), before in zip(some, cached, strict=True):
                old_value, text = before or known.series[labels]
                if value != old_value:  # 0.0 and -0.0 are equal, as for Prometheus.
                    text = _replace_values(text, family.numbers(value))
                    known.series[labels] = value, text
                lines.append(text)
            yield lines, len(some) + NEW * len(new)
        if len(known.series) > len(family.values):
            for labels in known.series.keys() - family.values.keys():
                del known.series[labels]

    def _encode_family(self, family: MetricFamily) -> str:
        """Return the library's text of a family."""
        metric = Metric(family.name, family.series.help, family.kind)
        metric.samples = [Sample(name, dict(labels), value) for name, labels, value in family.samples]
        return self._encode(_SingleCollector(metric)).decode().removesuffix(self._end)


def _split_series(
    text: str, family: MetricFamily, values: Mapping[Labels, float | Distribution]
) -> Iterator[tuple[Labels, tuple[float | Distribution, str]]]:
    """Yield the lines of each series: one per sample."""
    lines = iter(text.split("\n"))
    for labels, value in values.items():
        yield labels, (value, "".join(f"{line}\n" for line in islice(lines, len(family.numbers(value)))))


def _replace_values(text: str, numbers: Sequence[float]) -> str:
    """Return the lines with new values. The value follows the last space."""
    new_values: Iterator[str] = map(floatToGoString, numbers)
    lines = text.split("\n")[:-1]
    return "".join(f"{line.rpartition(' ')[0]} {value}\n" for line, value in zip(lines, new_values, strict=True))
