"""Strategies for the cluster, pools and services, and their change at run time."""

import random
from collections.abc import Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from swarmlab.api import Annotations, Cluster, ClusterId, ClusterSpec, InvalidSpec, Service
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.registry import (
    CHOSEN_BY,
    STRATEGY_LABEL,
    Choice,
    Choices,
    are_opposed,
    choices_of,
    parse_choice,
    pool_of,
    with_choice,
)
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

NAMES = ("spread", "binpack", "least-allocated", "balanced", "random")


def cluster(labels: Mapping[str, str]) -> Cluster:
    return Cluster(id=ClusterId("c"), spec=ClusterSpec(annotations=Annotations("default", dict(labels))))


# Text of choices


def test_a_text_is_a_choice_and_a_choice_is_a_text() -> None:
    choice = parse_choice(" least-allocated  memory_weight=2 'cpu_weight=1'")
    assert choice == Choice("least-allocated", {"memory_weight": "2", "cpu_weight": "1"})
    assert choice.text == "least-allocated cpu_weight=1 memory_weight=2"
    assert parse_choice(Choice("x", {"text": "two words"}).text).parameters == {"text": "two words"}
    for text, message in [
        ("", "strategy '', wanted: NAME"),
        ("spread deep", "'deep', wanted: KEY=VALUE"),
        ("spread =1", "'=1', wanted: KEY=VALUE"),
        ("spread 'x", "No closing quotation"),
    ]:
        with pytest.raises(InvalidSpec) as caught:
            parse_choice(text)
        assert message in str(caught.value)


def test_labels_of_the_cluster_are_choices() -> None:
    labels = with_choice(with_choice({"mine": "1"}, "", "binpack", "me"), "Fast", "spread", "you")
    assert labels == {
        "mine": "1",
        "swarmlab.strategy": "binpack",
        "swarmlab.strategy.pool.Fast": "spread",
        "swarmlab.strategy.by": "me",
        "swarmlab.strategy.by.fast": "you",
    }
    assert choices_of(labels) == Choices("binpack", {"fast": "spread"})
    assert choices_of(with_choice(labels, "fast", "", "me")) == Choices("binpack", {})
    assert choices_of(labels).changed(Choices("spread", {"slow": "binpack"})) == (
        ("", "spread", "binpack"),
        ("fast", "", "spread"),
        ("slow", "binpack", ""),
    )


@pytest.mark.parametrize(
    ("constraints", "pool"),
    [
        (["node.labels.swarmlab.pool == Fast"], "fast"),
        (["node.role==worker", "NODE.labels.swarmlab.pool==fast"], "fast"),
        (["node.labels.swarmlab.pool != fast"], ""),
        (["node.labels.swarmlab.Pool == fast"], ""),
        (["node.labels.swarmlab.pool == fast", "node.labels.swarmlab.pool == slow"], ""),
        ([], ""),
    ],
)
def test_a_service_is_of_the_pool_that_its_constraints_name(constraints: list[str], pool: str) -> None:
    assert pool_of(constraints) == pool


# Selection


@pytest.fixture(scope="module")
def alone() -> Mapping[str, Host]:
    """Return {strategy: its host}."""
    return {name: Host.load(name, strict=True) for name in NAMES}


@pytest.mark.search(3)
def test_every_placement_is_by_the_selected_strategy(seed: int, alone: Mapping[str, Host]) -> None:
    """Services with a choice, in a pool, both or neither, while the choices of the cluster and its pools change."""
    rng = random.Random(seed)
    host = Host.load(rng.choice(NAMES), strict=True)
    pools = ("fast", "slow")
    nodes = [
        a_node(f"n{number:02}", cpus=rng.choice((2, 4, 8)), labels={"swarmlab.pool": rng.choice(pools)})
        for number in range(8)
    ]
    harness = SchedulerHarness(nodes, cluster({}), host=host)
    labels: dict[str, str] = {}
    started = host.strategy.name
    for number in range(12):
        if rng.random() < 0.5:
            labels = with_choice(labels, rng.choice(("", *pools)), rng.choice((*NAMES, "")), f"turn {number}")
            harness.change(Cluster, "c", spec=ClusterSpec(annotations=Annotations("default", labels)))
        own, pool = rng.choice((*NAMES, "", "")), rng.choice((*pools, "", ""))
        service = a_service(
            f"s{number:02}",
            rng.randint(1, 4),
            cpus=rng.choice((0.0, 0.25, 0.5)),
            labels={STRATEGY_LABEL: own} if own else {},
            constraints=[f"node.labels.swarmlab.pool == {pool}"] if pool else [],
        )
        wanted = own or (labels.get(f"swarmlab.strategy.pool.{pool}") if pool else "")
        wanted = wanted or labels.get(STRATEGY_LABEL) or started
        harness.create(service)
        count = service.spec.replicated.replicas if service.spec.replicated else 0
        view = harness.seen(alone[wanted])
        plan, _ = alone[wanted].place([view.group_of(service.id, count)], view)
        expected = {view.nodes.ids[node]: 0 for node in range(len(view.nodes))}
        for placement in plan.placements:
            for node, tasks in zip(placement.nodes.tolist(), placement.counts.tolist(), strict=True):
                expected[view.nodes.ids[node]] += tasks
        harness.records.clear()
        harness.create(*tasks_of(service, count))
        assert {record.fields["strategy"] for record in harness.records if record.name == "placed"} <= {wanted}, seed
        if wanted != "random":
            assert harness.on(service.id) == expected, f"seed {seed}, {wanted}"


def test_one_batch_has_a_plan_of_each_strategy_and_the_higher_priority_goes_first() -> None:
    """Two services with two strategies in one round: the second plan uses the room that the first one leaves."""
    packed = a_service("packed", 3, cpus=1, labels={STRATEGY_LABEL: "binpack"})
    level = a_service("level", 3, cpus=1)
    host = Host.load("spread", strict=True)
    harness = SchedulerHarness([a_node("n0"), a_node("n1"), a_node("n2")], [packed, level], host=host)
    harness.create(*tasks_of(packed, 3), *tasks_of(level, 3))
    assert harness.on("packed") == {"n0": 3, "n1": 0, "n2": 0}
    assert harness.on("level") == {"n0": 1, "n1": 1, "n2": 1}
    view = harness.seen()
    groups = [replace(view.group_of("packed", 1), priority=1), view.group_of("level", 1), view.group_of("packed", 2)]
    groups = [replace(group, id=f"{group.id}/{number}") for number, group in enumerate(groups)]
    parts = host.plan_groups(groups, view)
    assert [(part.strategy.name, [group.id for group in part.groups]) for part in parts] == [
        ("binpack", ["packed@1/0"]),
        ("spread", ["level@1/1"]),
        ("binpack", ["packed@1/2"]),
    ]


def test_a_change_holds_from_the_next_decision_on_and_is_an_event() -> None:
    host = Host.load("spread", strict=True)
    web = a_service("web", 4)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, cluster({}), host=host)
    harness.create(*tasks_of(web, 2))
    labels = with_choice({}, "", "binpack", "me 2026")
    harness.change(Cluster, "c", spec=ClusterSpec(annotations=Annotations("default", labels)))
    assert harness.records[-1].name == "strategy-changed"
    assert harness.records[-1].fields == {"pool": "", "old": "", "new": "binpack", "by": "me 2026"}
    more = a_service("more", 4)
    harness.create(more, *tasks_of(more, 4))
    assert harness.on("more") == {"n0": 4, "n1": 0}
    other = SchedulerHarness(cluster(with_choice({}, "", "binpack", "me")), host=Host.load("spread", strict=True))
    assert [(record.name, record.fields["new"]) for record in other.records] == [("strategy-followed", "binpack")]


def test_an_unavailable_choice_is_reported_and_the_next_one_applies() -> None:
    host = Host.load("spread")
    lost = a_service("lost", 2, labels={STRATEGY_LABEL: "gone"})
    harness = SchedulerHarness(
        [a_node("n0"), a_node("n1")], lost, cluster({STRATEGY_LABEL: "binpack depth=3"}), host=host
    )
    harness.create(*tasks_of(lost, 2))
    assert harness.on() == {"n0": 1, "n1": 1}
    errors = [record.fields["error"] for record in harness.records if record.name == "plugin-failed"]
    assert errors[0].startswith("binpack: has no parameter 'depth'")
    assert errors[1].startswith("gone: there is no strategy of that name")
    assert len(errors) == 2, "reported once"


# Refused choices


def test_what_opposes() -> None:
    classes = {name: cls for name, (cls, _) in Host.load("spread").registry.classes().items()}
    pairs = {(a, b) for a in classes for b in classes if a < b and are_opposed(classes[a], classes[b])}
    packing = ("binpack", "first-fit", "lasting", "lasting-moves", "nilas", "offers")
    spreading = ("kube", "least-allocated", "rebalance", "round-robin", "spread", "usage-aware")
    assert pairs == {tuple(sorted((one, other))) for one in packing for other in spreading}
    assert all(not are_opposed(cls, cls) for cls in classes.values())


def refusal(check: Any, *arguments: Any) -> str:
    with pytest.raises(InvalidSpec) as caught:
        check(*arguments)
    return str(caught.value)


POOL = ("node.labels.swarmlab.pool == fast",)


def test_a_service_with_an_impossible_choice_is_refused() -> None:
    host = Host.load("spread")
    assert "./mine.py:Mine: wanted a name; a cluster loads a strategy from a file only at its start" in refusal(
        host.registry.check_service, {STRATEGY_LABEL: "./mine.py:Mine"}, ()
    )
    assert "spred: there is no strategy of that name; did you mean spread" in refusal(
        host.registry.check_service, {STRATEGY_LABEL: "spred"}, ()
    )
    assert "has no parameter 'x'" in refusal(host.registry.check_service, {STRATEGY_LABEL: "spread x=1"}, ())
    assert "wanted: NAME" in refusal(host.registry.check_service, {STRATEGY_LABEL: ""}, ())
    host.registry.check_service({STRATEGY_LABEL: "binpack"}, ())
    assert "rebalance moves tasks, but only the cluster's strategy, spread, may do that" in refusal(
        host.registry.check_service, {STRATEGY_LABEL: "rebalance"}, ()
    )


def test_opposite_aims_are_refused_where_one_of_them_moves_tasks() -> None:
    host = Host.load("rebalance")
    host.registry.check_service({STRATEGY_LABEL: "rebalance"}, ())
    host.registry.check_service({STRATEGY_LABEL: "random"}, ())
    message = refusal(host.registry.check_service, {STRATEGY_LABEL: "binpack"}, ())
    assert message == (
        "label swarmlab.strategy=binpack: rebalance moves tasks to spread them, and binpack places to pack them; label "
        "the service swarmlab.rebalance=never, or choose another strategy"
    )
    for policy in ("never", "plan"):
        host.registry.check_service({STRATEGY_LABEL: "binpack", "swarmlab.rebalance": policy}, ())
    assert "pool fast: rebalance moves" in refusal(host.registry.check_choices, Choices("", {"fast": "binpack"}), {})
    spreading = Host.load("spread")
    packed: Mapping[str, Any] = {"web": ({STRATEGY_LABEL: "binpack"}, ())}
    spreading.registry.check_choices(Choices("binpack", {"fast": "spread"}), packed)
    assert "service web is placed by binpack: rebalance moves tasks" in refusal(
        spreading.registry.check_choices, Choices("rebalance"), packed
    )
    assert "pool fast: rebalance moves tasks, but only the cluster's strategy, spread, may do that" in refusal(
        spreading.registry.check_choices, Choices("", {"fast": "rebalance"}), {}
    )
    assert "cluster: gone: there is no strategy" in refusal(spreading.registry.check_choices, Choices("gone"), {})
    spreading.registry.apply_choices(Choices("spread", {"fast": "binpack"}))
    for choices in (Choices("rebalance", {"fast": "binpack"}), Choices("rebalance", {"slow": "binpack"})):
        assert "rebalance moves tasks to spread them, and binpack places to pack them" in refusal(
            spreading.registry.check_choices, choices, {"bound": ({}, POOL)}
        )
    spreading.registry.check_choices(Choices("rebalance"), {"bound": ({}, POOL)})


def test_a_wrong_aim_is_refused_at_load() -> None:
    class Sideways(Strategy):
        name = "sideways"
        aim = "sideways"

    with pytest.raises(Exception, match=r"declares aim = 'sideways' \(test_choices.py, line \d+\), wanted one of"):
        Host(Sideways())


def test_a_service_is_read_by_its_group() -> None:
    host = Host.load("spread", strict=True)
    host.registry.apply_choices(Choices("least-allocated", {"fast": "binpack"}))
    harness = SchedulerHarness([], host=host, lead=False)
    found: list[tuple[str, str]] = []
    for service in (
        a_service("a", labels={STRATEGY_LABEL: "random"}, constraints=POOL),
        a_service("b", constraints=POOL),
        a_service("c"),
    ):
        assert isinstance(service, Service)
        harness.create(service)
        harness.columns.reset(harness.view)
        resolved = host.registry.select(harness.seen().group_of(service.id))
        found.append((resolved.strategy.name, resolved.source))
    assert found == [("random", "service"), ("binpack", "pool fast"), ("least-allocated", "cluster")]
    host.registry.apply_choices(Choices())
    assert host.registry.select(harness.seen().group_of("c")).source == "start"
    assert CHOSEN_BY == "swarmlab.strategy.by"


def test_a_clone_with_its_own_strategy_keeps_it() -> None:
    """A forecast with another strategy uses it whatever the cluster has chosen at run time; pools stay."""
    host = Host.load("spread")
    host.registry.apply_choices(Choices("binpack", {"east": "random"}))
    assert host.clone().strategy.name == "binpack"
    twin = host.clone("spread")
    assert twin.strategy.name == "spread"
    twin.registry.apply_choices(host.registry.choices)
    assert (twin.strategy.name, twin.registry.pools["east"].name) == ("spread", "random")
