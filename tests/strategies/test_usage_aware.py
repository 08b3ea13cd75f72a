"""Strategy `usage-aware`: usage differs from reservations, and a burst is spread before its load is measured."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from swarmlab.api import SECOND, Duration, Instant, TaskState
from swarmlab.plugin import PluginError, Sample, Samples, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import CPU, MIB, SchedulerHarness, a_node, a_service, a_task, tasks_of

TEN = Duration(10 * SECOND)


class Source:
    """A plugin that returns the given samples."""

    def __init__(self, *samples: Sample) -> None:
        self.samples = samples
        self.asked = 0

    @hookimpl
    def swarmlab_usage(self, now: Instant) -> Samples:
        self.asked += 1
        return Samples(samples=tuple(one for one in self.samples if one.at <= now), interval=TEN)


def at(harness_or_now: Any, ago: int) -> Instant:
    return Instant(
        (harness_or_now.now if isinstance(harness_or_now, SchedulerHarness) else harness_or_now) - ago * SECOND
    )


def of_node(name: str, when: Instant, cpus: float, mib: int = 0) -> Sample:
    return Sample(at=when, node=name, nano_cpus=round(cpus * CPU), memory_bytes=mib * MIB)


def of_service(name: str, when: Instant, cpus: float, mib: int = 0) -> Sample:
    return Sample(at=when, service=name, nano_cpus=round(cpus * CPU), memory_bytes=mib * MIB)


def a_host(source: Source, **parameters: Any) -> Host:
    host = Host.load("usage-aware", parameters=parameters, strict=True)
    return Host(host.strategy, {"source": source}, strict=True)


def a_harness(source: Source, *objects: Any, nodes: int = 3, **parameters: Any) -> SchedulerHarness:
    made = [a_node(f"n{number}", cpus=4, memory=4096 * MIB) for number in range(nodes)]
    return SchedulerHarness(made, *objects, host=a_host(source, **parameters))


def test_the_scarcer_of_what_is_used_decides_whatever_is_reserved() -> None:
    source = Source()
    web = a_service("web", 1, cpus=1, memory=256 * MIB)
    old = a_service("old", 1, cpus=3)
    harness = a_harness(source, [web, old])
    harness.create(a_task("o", old, node="n0", state=TaskState.RUNNING))
    source.samples = (
        of_node("n0", at(harness, 1), 0.2, 256),
        of_node("host-n1", at(harness, 1), 3.0, 256),
        of_node("n2", at(harness, 1), 0.2, 3500),
    )
    harness.pass_time(2 * SECOND)
    source.samples += (of_node("n0", at(harness, 0), 0.2, 256),)
    view = harness.seen()
    usage = view.usage(view.group_of("web"))
    assert usage.known.tolist() == [True, True, True]
    assert usage.nano_cpus.tolist() == [CPU // 5, 3 * CPU, CPU // 5]
    assert (usage.need_nano_cpus, usage.need_memory_bytes) == (CPU, 256 * MIB)
    assert [round(score, 3) for score in view.scores(view.group_of("web")).tolist()] == [0.7, 0.0, 0.083]
    harness.create(a_task("t", web))
    assert harness.on("web") == {"n0": 1, "n1": 0, "n2": 0}, (
        "three quarters are reserved there, and nearly nothing used"
    )


def test_the_percentile_of_the_window() -> None:
    source = Source()
    harness = a_harness(source, a_service("web", 1), nodes=1, percentile=0.5, window_seconds=60)
    harness.pass_time(100 * SECOND)
    source.samples = (
        *(of_node("n0", at(harness, 50 - 10 * step), step) for step in range(5)),
        of_node("n0", at(harness, 70), 4.0),
    )
    view = harness.seen()
    group = view.group_of("web")
    seconds = Duration(60 * SECOND)
    for percentile, cpus in ((0.5, 2), (0.2, 0), (0.21, 1), (1.0, 4)):
        assert view.usage(group, percentile, seconds).nano_cpus.tolist() == [cpus * CPU], percentile
    assert view.usage(group, 0.17, Duration(80 * SECOND)).nano_cpus.tolist() == [CPU], "4, 0, 1, 2, 3, 4"


@pytest.mark.parametrize("known", ["service", "reservation", "nothing"])
@pytest.mark.parametrize("at_once", [True, False])
def test_fifty_tasks_within_one_stale_window_leave_no_node_above_one_and_a_half_fair_shares(
    known: str, at_once: bool
) -> None:
    """All of them arrive after the last sample, which shows one node a little emptier than the others."""
    source = Source()
    web = a_service("web", 50, cpus=0.05 if known == "reservation" else 0)
    harness = a_harness(source, web, nodes=10)
    harness.pass_time(20 * SECOND)
    when = at(harness, 5)
    source.samples = tuple(of_node(f"n{number}", when, 0.5 if number == 3 else 0.52, 400) for number in range(10))
    if known == "service":
        source.samples += (of_service("web", when, 0.05, 64),)
    harness.pass_time(2 * SECOND)
    tasks = tasks_of(web, 50)
    if at_once:
        harness.create(*tasks)
    else:
        for task in tasks:
            harness.create(task)
            harness.pass_time(SECOND // 10)
    counts = harness.on("web")
    assert sum(counts.values()) == 50
    assert max(counts.values()) <= 1.5 * 50 / 10, counts
    assert min(counts.values()) >= 1


def test_what_came_is_counted_until_a_sample_has_seen_it() -> None:
    source = Source()
    web = a_service("web", 2)
    harness = a_harness(source, web, nodes=2)
    harness.pass_time(20 * SECOND)
    source.samples = (
        of_node("n0", at(harness, 1), 1.0),
        of_node("n1", at(harness, 1), 1.2),
        of_service("web", at(harness, 1), 0.5, 10),
    )
    harness.pass_time(2 * SECOND)
    harness.create(a_task("a", web))
    assert harness.on() == {"n0": 1, "n1": 0}

    def cpus() -> list[int]:
        view = harness.seen()
        return [round(amount / CPU * 10) for amount in view.usage(view.group_of("web"), 1.0).nano_cpus.tolist()]

    assert cpus() == [15, 12]
    harness.report("a", TaskState.RUNNING, timestamp=harness.now)
    assert cpus() == [15, 12], "the sample is older than its start"
    harness.pass_time(2 * SECOND)
    source.samples += (of_node("n0", at(harness, 1), 1.4),)
    assert cpus() == [14, 12]


def test_a_stale_node_counts_with_its_reservations_and_emits_an_event() -> None:
    source = Source()
    web = a_service("web", 9, cpus=1)
    harness = a_harness(source, web, nodes=2)
    harness.pass_time(100 * SECOND)
    source.samples = (of_node("n0", at(harness, 0), 0.1), of_node("n1", at(harness, 31), 3.9))
    harness.create(a_task("a", web))
    view = harness.seen()
    usage = view.usage(view.group_of("web"))
    assert usage.known.tolist() == [True, False]
    assert usage.nano_cpus.tolist() == [CPU // 10, CPU], "what was seen of n1 is forgotten: it went there"
    assert harness.on() == {"n0": 0, "n1": 1}
    stale = [record for record in harness.records if record.name.startswith("usage-")]
    assert [(record.name, record.fields["nodes"]) for record in stale] == [("usage-stale", ["n1"])]
    harness.pass_time(2 * SECOND)
    harness.create(a_task("b", web))
    assert len([record for record in harness.records if record.name == "usage-stale"]) == 1, "reported once"
    harness.pass_time(2 * SECOND)
    source.samples += (of_node("n1", at(harness, 1), 0.5),)
    harness.create(a_task("c", web))
    assert [record.fields for record in harness.records if record.name == "usage-fresh"] == [{"nodes": ["n1"]}]


def test_tasks_without_reservations_count_on_a_node_without_samples() -> None:
    """Otherwise the node without a collector would look empty, however many tasks it has."""
    source = Source()
    web = a_service("web", 40)
    harness = a_harness(source, web, nodes=4)
    harness.pass_time(20 * SECOND)
    source.samples = tuple(of_node(f"n{number}", at(harness, 1), 0.4, 400) for number in range(3))
    harness.create(*tasks_of(web, 40))
    assert max(harness.on().values()) <= 20, "a hundredth of a node each: ten of them are what the others use"
    assert harness.on()["n3"] == 17


def test_all_are_stale_while_the_source_fails() -> None:
    source = Source()
    host = a_host(source)
    bad = Host(host.strategy, {"source": SimpleNamespace(swarmlab_usage=hookimpl(lambda: 1 / 0))})
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], a_service("web", 2), host=bad)
    harness.create(*tasks_of(a_service("web", 2), 2))
    assert harness.on() == {"n0": 1, "n1": 1}
    assert [(record.name, record.fields.get("nodes")) for record in harness.records[:2]] == [
        ("usage-stale", ["n0", "n1"]),
        ("plugin-failed", None),
    ]


def test_without_a_source_reservations_count() -> None:
    web = a_service("web", 4, cpus=1)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, host=Host.load("usage-aware", strict=True))
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"n0": 2, "n1": 2}
    view = harness.seen()
    usage = view.usage(view.group_of("web"))
    assert (usage.known.tolist(), usage.nano_cpus.tolist()) == ([False, False], [2 * CPU, 2 * CPU])


def test_a_source_is_called_once_a_second() -> None:
    source = Source()
    harness = a_harness(source, a_service("web", 9), nodes=1)
    for _ in range(3):
        harness.seen().stale_nodes()
    before = source.asked
    harness.pass_time(SECOND)
    harness.seen().stale_nodes()
    assert (before, source.asked) == (1, 2)


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (3, "gave of the type int, wanted Samples"),
        (Samples(interval=Duration(0)), "its interval is 0, wanted nanoseconds above 0"),
        (Samples(samples=("x",), interval=TEN), "has a sample that is of the type str"),  # type: ignore[arg-type]
        (Samples(samples=(Sample(at=Instant(1)),), interval=TEN), "wanted one of node and service"),
        (Samples(samples=(of_node("n", Instant(1), -1.0),), interval=TEN), "nano_cpus of a sample is -1000000000"),
    ],
)
def test_samples_that_are_none(answer: Any, message: str) -> None:
    bad = SimpleNamespace(swarmlab_usage=hookimpl(lambda: answer))
    with pytest.raises(PluginError) as caught:
        Host(Host.load("spread").strategy, {"bad": bad}, strict=True).usage(Instant(5))
    assert message in str(caught.value)


# The file


def test_the_lines_of_a_file(tmp_path: Path) -> None:
    """Samples come from the end of the file. An incomplete last line is ignored, an invalid line is named."""
    file = tmp_path / "usage.jsonl"
    host = Host.load(
        "usage-aware",
        ["usage_file"],
        {"usage_file.path": str(file), "usage_file.interval": 15, "usage_file.minutes": 1},
        strict=True,
    )
    with pytest.raises(PluginError, match="usage_file: swarmlab_usage: raised FileNotFoundError"):
        host.usage(Instant(0))
    file.write_text(
        '{"at": 40, "node": "n0", "cpu": 9, "memory": 1}\n'
        '{"at": 99.5, "node": "n0", "cpu": 1.5, "memory": 2048}\n'
        '{"at": 99, "service": "web", "cpu": 0.25, "memory": 1e6}\n'
        '{"at": 200, "node": "n0", "cpu": 9, "memory": 1}\n'
        '{"at": 100, "node": "n0", "cp'
    )
    samples = host.usage(Instant(101 * SECOND))
    assert samples == Samples(
        samples=(
            Sample(at=Instant(99_500_000_000), node="n0", nano_cpus=1_500_000_000, memory_bytes=2048),
            Sample(at=Instant(99 * SECOND), service="web", nano_cpus=250_000_000, memory_bytes=1_000_000),
        ),
        interval=Duration(15 * SECOND),
    )
    file.write_text('{"at": 99, "node": "n0", "cpus": 1, "memory": 1}\n')
    with pytest.raises(PluginError, match=r"usage\.jsonl: .*missing required field `cpu`"):
        host.usage(Instant(103 * SECOND))
    file.write_text('{"at": 99000000000, "node": "n0", "cpu": 1, "memory": 1}\n')
    with pytest.raises(PluginError, match="years ahead; wanted: Unix time in seconds"):
        host.usage(Instant(105 * SECOND))


def test_an_invalid_line_does_not_cost_the_others(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = tmp_path / "usage.jsonl"
    host = Host.load("usage-aware", ["usage_file"], {"usage_file.path": str(file)}, strict=True)
    lines = [
        '\ufeff{"at": 96, "node": "n0", "cpu": "1", "memory": 1, "rack": "r1"}',
        '{"at": 97, "node": "n0", "cpu": null, "memory": 1}',
        '{"at": 97, "cpu": 1, "memory": 1}',
        '{"at": 98, "node": "n0", "cpu": -1, "memory": 1}',
        '{"at": 99, "node": "n0", "cpu": 1, "memory": 1}',
    ]
    file.write_text("\n".join(lines))
    for second in (100, 102):
        samples = host.usage(Instant(second * SECOND))
        assert samples is not None
        assert [sample.at // SECOND for sample in samples.samples] == [96, 99]
    assert [record.message.partition(":")[0] for record in caplog.records] == ["usage_file"] * 3


def test_only_the_end_of_a_large_file_is_read(tmp_path: Path) -> None:
    file = tmp_path / "usage.jsonl"
    lines = [f'{{"at": {number}, "node": "n0", "cpu": 1, "memory": 1}}\n' for number in range(100)]
    file.write_text("".join(lines))
    kept = 1.5 * len(lines[-1]) / 2**20
    options = {"usage_file.path": str(file), "usage_file.megabytes": kept}
    host = Host.load("usage-aware", ["usage_file"], options, strict=True)
    samples = host.usage(Instant(100 * SECOND))
    assert samples is not None
    assert [sample.at // SECOND for sample in samples.samples] == [99]
