"""Decision records: they contain enough to derive the decision again, in at most 8 KB."""

import random
from collections import Counter

import msgspec
import pytest
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab.api import NodeId, NodeState, Service, Task, TaskId, TaskState
from swarmlab.plugin import Group, NodeTable, Refusals, hookimpl
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.views.decision_history import (
    AS_A_WHOLE,
    BY_ORDER,
    MAX_BYTES,
    MAX_KEYED_TASKS,
    MAX_RECORDS,
    TOO_DEEP,
    DecisionHistory,
    DecisionRecord,
    LazyDecisionRecord,
    derive_counts,
)
from swarmlab.testing import MIB, START, SchedulerHarness, a_node, a_service, a_task, tasks_of

#: Strategies whose plans follow from an order of the nodes.
ORDERED = ("spread", "binpack", "rebalance", "least-allocated", "balanced", "dotproduct")
#: Decisions for each strategy and seed.
DECISIONS = 20


def random_cluster(rng: random.Random, host: Host) -> SchedulerHarness:
    return SchedulerHarness(
        [
            a_node(
                f"n{number:02}",
                cpus=rng.choice((1, 2, 4)),
                memory=rng.choice((512, 2048, 4096)) * MIB,
                labels={"zone": rng.choice("abc")},
                state=NodeState.DOWN if rng.random() < 0.1 else NodeState.READY,
            )
            for number in range(rng.randint(1, 12))
        ],
        host=host,
        seed=rng.getrandbits(32),
    )


def random_service(rng: random.Random, name: str) -> tuple[Service, list[Task]]:
    count = rng.randint(1, 9)
    service = a_service(
        name,
        count,
        cpus=rng.choice((0, 0.1, 0.5, 1)),
        memory=rng.choice((0, 64, 512)) * MIB,
        constraints=rng.choice(((), (), ("node.labels.zone == a",), ("node.labels.zone != b",))),
        preferences=rng.choice(((), (), ("node.labels.zone",))),
        max_replicas=rng.choice((0, 0, 1, 2)),
    )
    return service, tasks_of(service, count)


@pytest.mark.parametrize("strategy", ORDERED)
@pytest.mark.search(1)
@with_tiny(SHORTCUTS)
def test_a_decision_can_be_derived_from_its_record(strategy: str, seed: int) -> None:
    """The record is decoded from its bytes. The counts derived from it are those in the store."""
    rng = random.Random(f"{strategy}/{seed}")
    host = Host.load(strategy, plugins=with_default_plugins(()), strict=True)
    made = 0
    while made < DECISIONS:
        harness = random_cluster(rng, host)
        services_with_tasks = [random_service(rng, f"s{number}") for number in range(12)]
        harness.create(*(service for service, _ in services_with_tasks))
        harness.create(*(task for _, tasks in services_with_tasks for task in tasks))
        for _, tasks in services_with_tasks:
            record = harness.scheduler.decision_record(tasks[0].id)
            assert record is not None
            where = Counter(NodeId(node) for task in tasks if (node := harness.task(task.id).node_id))
            recipe = f"strategy {strategy}, seed {seed}, decision {made}: {record}"
            if where:
                encoded = msgspec.json.encode(record)
                assert len(encoded) <= MAX_BYTES, recipe
                read = msgspec.json.decode(encoded, type=DecisionRecord)
                assert read.how == BY_ORDER, recipe
                assert derive_counts(read) == where, recipe
                made += 1


def test_a_plan_without_an_order_is_recorded_as_such() -> None:
    """A random plan: the record lists the chosen nodes, and says if they do not follow from the order."""
    hosts = Host.load("random", strict=True)
    found = set()
    for seed in range(20):
        web = a_service("web", 1)
        harness = SchedulerHarness([a_node(f"n{number}") for number in range(8)], web, host=hosts, seed=seed)
        harness.create(a_task("t", web))
        record = harness.scheduler.decision_record(harness.task("t").id)
        assert record is not None
        assert [evaluation.node for evaluation in record.chosen] == [harness.task("t").node_id]
        found.add((record.how, derive_counts(record) == {harness.task("t").node_id: 1}))
    assert found == {(AS_A_WHOLE, False), (BY_ORDER, True)}


def test_more_tasks_on_one_node_than_a_record_holds() -> None:
    web = a_service("web", MAX_KEYED_TASKS + 1)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(*tasks_of(web, MAX_KEYED_TASKS + 1))
    record = harness.scheduler.decision_record(harness.task("web.01").id)
    assert record is not None
    assert (record.how, record.chosen[0].placed, len(record.chosen[0].order_keys)) == (
        TOO_DEEP,
        MAX_KEYED_TASKS + 1,
        MAX_KEYED_TASKS,
    )


@pytest.mark.long
def test_a_record_of_ten_thousand_nodes_takes_no_more_than_8_kb() -> None:
    """Refused nodes are counted by filter; the chosen, the next best and the nearest refused nodes are listed."""
    rng = random.Random(5)
    nodes = [
        a_node(
            f"node-with-a-long-name-{number:05}",
            cpus=rng.choice((1, 2, 64)),
            memory=rng.choice((64, 4096)) * MIB,
            labels={"zone": rng.choice("abcdefgh")},
            state=rng.choice((NodeState.READY, NodeState.DOWN)),
        )
        for number in range(10_000)
    ]
    web = a_service(
        "web",
        4000,
        cpus=2,
        memory=512 * MIB,
        constraints=["node.labels.zone != a"],
        preferences=["node.labels.zone"],
        max_replicas=9,
        labels={"swarmlab.affinity.1": "node.labels.zone==b weight=3", "swarmlab.affinity.2": "service!=web weight=1"},
    )
    harness = SchedulerHarness(nodes, web, host=Host.load("spread", plugins=with_default_plugins(()), strict=True))
    harness.create(*tasks_of(web, 4000))
    record = harness.scheduler.decision_record(harness.task("web.01").id)
    assert record is not None
    encoded = msgspec.json.encode(record)
    assert 1000 < len(encoded) <= MAX_BYTES
    assert record.placed > 3000
    assert record.nodes > 500
    assert sum(one.nodes for one in record.refused) + record.suitable == 10_000
    assert len(record.misses) == 3
    assert all(len(miss.reasons) == 1 for miss in record.misses), "those that one filter alone refuses come first"
    assert [weight for _, weight in record.weights] == [3.0, 1.0]


def test_the_number_of_records_is_limited() -> None:
    history = DecisionHistory()
    task = a_task("t")
    for number in range(MAX_RECORDS + 10):
        history.add(
            LazyDecisionRecord(DecisionRecord(version=number, at=START, strategy="spread", group=f"g{number}")),
            [task.id],
        )
    newest = history.recent(MAX_RECORDS * 2)
    assert (len(newest), newest[0].group, newest[-1].group) == (MAX_RECORDS, f"g{MAX_RECORDS + 9}", "g10")
    assert history.of(task.id) == newest[0]


def test_records_end_with_their_service() -> None:
    """Otherwise services that come and go would fill the memory, and displace the records of those that stay."""
    web, web2 = a_service("web"), a_service("web2")
    [gone], [kept] = tasks_of(web, 1), tasks_of(web2, 1)
    harness = SchedulerHarness([a_node("n0")], web, web2)
    harness.create(gone, kept)
    assert harness.scheduler.decision_record(gone.id) is not None
    harness.remove(Service, web.id)
    assert harness.scheduler.decision_record(gone.id) is None
    assert harness.scheduler.decision_record(kept.id) is not None


def test_the_record_of_a_pending_task_names_the_filters() -> None:
    web = a_service("web", cpus=8, constraints=["node.labels.zone == a"])
    harness = SchedulerHarness(
        [a_node("n0", labels={"zone": "a"}), a_node("n1"), a_node("n2", state=NodeState.DOWN)], web
    )
    harness.create(a_task("t", web))
    record = harness.scheduler.decision_record(harness.task("t").id)
    assert record is not None
    assert {(one.filters, one.nodes) for one in record.refused} == {
        (("resources",), 1),
        (("resources", "constraints"), 1),
        (("ready", "resources", "constraints"), 1),
    }
    assert (record.misses[0].node, record.misses[0].reasons) == (
        "n0",
        (("resources", "needs 8 CPUs, has 4 free"),),
    )
    assert harness.task("t").status.state == TaskState.PENDING


@pytest.mark.parametrize("strategy", ["spread", "binpack", "least-allocated"])
def test_hooks_are_called_once_for_a_decision_and_its_record(strategy: str) -> None:
    """The record uses what the strategy computed, although the view of that computation is gone by then."""
    calls: Counter[str] = Counter()

    class CountingFilter:
        is_static = True

        @hookimpl
        def swarmlab_filter(self, group: Group, nodes: NodeTable) -> Refusals:
            calls[f"filter {group.service_name}"] += 1
            return Refusals(nodes.cpu_free < 0, "never")

    services = [a_service(f"s{number}", 3, cpus=0.5) for number in range(4)]
    harness = SchedulerHarness(
        [a_node(f"n{number}") for number in range(5)],
        services,
        host=Host(Host.load(strategy, strict=True).strategy, {"curious": CountingFilter()}, strict=True),
    )
    harness.create(*(task for service in services for task in tasks_of(service, 3)))
    assert not harness.pending()
    assert calls == {f"filter s{number}": 1 for number in range(4)}
    for service in services:
        record = harness.scheduler.decision_record(TaskId(f"{service.id}.01"))
        assert record is not None
        assert record.placed == 3
