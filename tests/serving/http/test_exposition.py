"""The exporter: text over several scrapes, and how long it blocks the event loop."""

import asyncio
import gc
import weakref
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import aiohttp
from hypothesis import given, settings
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry
from prometheus_client.core import Metric
from prometheus_client.exposition import choose_encoder
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import Changes, Delete, Node, NodeId, Task
from swarmlab.framework.component import derived_rng
from swarmlab.framework.metrics.openmetrics_writer import metric_families
from swarmlab.framework.metrics.registry import Distribution, Labels, LazyGauge, MetricsSnapshot
from swarmlab.plugin_host.host import Host
from swarmlab.serving.http import MetricsServer, MetricsSource
from swarmlab.serving.http.exposition import FORMATS, NEW, PIECE, STEP, Exporter
from swarmlab.studies.bench.scheduler import NOW, BenchScheduler, SyntheticCluster
from swarmlab.studies.bench.solver_load import light_service

#: Series of all kinds that the library treats differently, and names that it changes.
ACCEPTED = (
    "",
    "text/plain;version=1.0.0;escaping=dots",
    "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8",
)
#: Label values with characters that must be escaped, or that look like the end of a line.
NAMES = st.text(st.sampled_from('a b\n\r\\"#{}=,1.5é\u2028'), max_size=6)
VALUES = st.one_of(st.integers(0, 10**9), st.floats(), st.sampled_from([0, 1.0, 1e6, 1e7])).map(
    lambda value: value or 0
)
SPREADS = st.builds(Distribution, st.integers(0, 9), st.floats(0, 9), st.tuples(*[st.integers(0, 9)] * 5))
READINGS = st.fixed_dictionaries(
    {},
    optional={
        "swarmlab_services": st.fixed_dictionaries({(): VALUES}),
        "swarmlab_service_failures_total": st.dictionaries(st.tuples(NAMES), VALUES),
        "swarmlab_node_tasks": st.dictionaries(st.tuples(NAMES, NAMES), VALUES),
        "swarmlab_raft_commit_duration_seconds": st.fixed_dictionaries({(): SPREADS}),
    },
)


def nodes(first: int, end: int) -> dict[Labels, float]:
    return {(f"id{number}", f"w{number}"): number for number in range(first, end)}


def lines(piece: bytes) -> int:
    return sum(not line.startswith(b"#") for line in piece.splitlines())


class Library(NamedTuple):
    """A registry with all series of a snapshot."""

    snapshot: MetricsSnapshot

    def collect(self) -> Iterator[Metric]:
        for family in metric_families(self.snapshot):
            metric = Metric(family.name, family.series.help, family.kind)
            for name, labels, value in family.samples:
                metric.add_sample(name, labels, value)
            yield metric


@settings(max_examples=4)
@given(st.lists(READINGS, min_size=1, max_size=4), st.sampled_from(ACCEPTED))
def test_the_text_is_what_the_library_writes(readings: list[MetricsSnapshot], accept: str) -> None:
    """Byte for byte, whatever has appeared, vanished or changed since the last scrape."""
    now: list[MetricsSnapshot] = [{}]
    exporter = Exporter(lambda: now[0])
    encode, content_type = choose_encoder(accept)
    for reading in readings:
        now[0] = reading
        pieces, found_type = exporter.pieces(accept)
        assert (b"".join(pieces), found_type) == (encode(Library(reading)), content_type)


def test_no_turn_is_long() -> None:
    """The cost is counted in series, not in time: hundreds of known ones, or few new ones."""
    now: list[MetricsSnapshot] = [{"swarmlab_node_tasks": nodes(0, 3 * PIECE)}]
    exporter = Exporter(lambda: now[0])
    first = [lines(piece) for piece in exporter.pieces()[0]]
    assert sum(first) == 3 * PIECE
    assert max(first) < PIECE // NEW + STEP
    now[0] = {"swarmlab_node_tasks": dict.fromkeys(nodes(0, 3 * PIECE), 7)}
    later = [lines(piece) for piece in exporter.pieces()[0]]
    assert (later[0], sum(later)) == (0, 3 * PIECE), "to read has taken the first turn"
    assert PIECE <= max(later) < PIECE + STEP
    # Half of them are new.
    now[0] = {"swarmlab_node_tasks": nodes(3 * PIECE // 2, 9 * PIECE // 2)}
    mixed = [lines(piece) for piece in exporter.pieces()[0]]
    assert sum(mixed) == 3 * PIECE
    assert max(mixed[-5:]) < PIECE // NEW + STEP


def test_all_is_as_of_one_moment() -> None:
    """Changes of the cluster while the text is written do not appear in it."""
    run = BenchScheduler(Host.load("spread"), 0, metered=True)
    made = SyntheticCluster(2 * PIECE, 4 * PIECE, 50, 0, distinct=False, constraints=())
    for objects in (made.nodes[1:], made.services, made.tasks):
        run.fill(objects)
    run.time_leadership()
    meter = run.meter
    assert meter is not None
    exporter = Exporter(lambda: meter.collect(NOW))
    before = b"".join(exporter.pieces()[0])
    chance = derived_rng(0, "services")
    pieces = []
    for number, piece in enumerate(exporter.pieces()[0]):
        pieces.append(piece)
        run.fill(light_service(f"late-{number}", chance))
        if number == 0:
            run.fill(made.nodes[:1])
            gone = [Delete(Node, NodeId("n0000007")), *(Delete(Task, task.id) for task in made.tasks)]
            run.store.propose(Changes.each(gone), lambda _: None)
    assert len(pieces) > 4
    assert b"".join(pieces) == before
    after = b"".join(exporter.pieces()[0])
    assert (b"host-0" in before, b'host-7"' in before) == (False, True)
    assert (b"host-0" in after, b'host-7"' in after, b"late-0" in after) == (True, False, True)


async def test_others_go_first() -> None:
    """Work that needs ten iterations of the loop runs between two pieces."""
    exporter = Exporter(lambda: {"swarmlab_node_tasks": nodes(0, 5 * PIECE)})
    writing = asyncio.create_task(exporter.text())
    done = 0
    while not writing.done():
        for _ in range(10):
            await asyncio.sleep(0)
        done += 1
    assert done > 5 * PIECE // (PIECE // NEW + STEP)


class Name(str):
    """A label value whose references a test can count."""

    __slots__ = ("__weakref__",)


def test_nothing_is_remembered_of_what_is_gone() -> None:
    """Neither series, nor families, nor unused formats stay in the cache."""
    now: list[MetricsSnapshot] = []
    exporter = Exporter(lambda: now[0])

    def written(accept: str = "") -> weakref.ref[Name]:
        name = Name("web")
        now[:] = [{"swarmlab_node_tasks": {("id", name): 1, ("id", "w2"): 1}}]
        list(exporter.pieces(accept)[0])
        now.clear()
        gc.collect()
        return weakref.ref(name)

    readings: tuple[MetricsSnapshot, ...] = ({"swarmlab_node_tasks": {("id", "w2"): 1}}, {"swarmlab_services": {(): 1}})
    for reading in readings:
        name = written()
        assert name() is not None
        now[:] = [reading]
        list(exporter.pieces()[0])
        assert name() is None
    name = written()
    for number in range(FORMATS):
        assert name() is not None
        now[:] = [{"swarmlab_services": {(): 1}}]
        list(exporter.pieces(f"application/openmetrics-text;version=1.0.{number}")[0])
    assert name() is None


async def test_a_scraper_gives_up() -> None:
    """Encoding stops, and the next scraper gets the complete text."""
    size, drawn = 25 * PIECE, 0
    begun, ended = asyncio.Event(), asyncio.Event()

    def draw() -> Iterator[tuple[Labels, float]]:
        nonlocal drawn
        drawn = 0
        begun.set()
        try:
            for pair in nodes(0, size).items():
                drawn += 1
                yield pair
        finally:
            ended.set()

    def read() -> Mapping[str, LazyGauge]:
        return {"swarmlab_node_tasks": LazyGauge(size, draw)}

    async with (
        asyncio.timeout(PATIENCE_SECONDS),
        MetricsServer("127.0.0.1", 0, MetricsSource(read, dict), list) as server,
    ):
        _, writer = await asyncio.open_connection(server.host, server.port)
        writer.write(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await begun.wait()
        writer.close()
        await ended.wait()
        assert drawn < size
        async with aiohttp.ClientSession(server.url) as session, session.get("/metrics") as answer:
            text = await answer.read()
    assert lines(text) == size


def test_an_empty_registry() -> None:
    """A node without a swarm has no series, which is valid in each format."""
    for accept in ACCEPTED:
        encode, _ = choose_encoder(accept)
        assert b"".join(Exporter(dict).pieces(accept)[0]) == encode(CollectorRegistry())
