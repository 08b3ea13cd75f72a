"""Strategies of a running manager: stored with the cluster, checked, and recorded."""

from collections.abc import Mapping
from typing import Any

import pytest
from control_plane.node.test_manager import DeferredProposer
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    ChosenStrategy,
    ContainerSpec,
    InvalidSpec,
    KeyRotation,
    NotFound,
    Placement,
    ReplicatedService,
    Rollback,
    Service,
    ServiceSpec,
    TaskSpec,
    seconds,
)
from swarmlab.control_plane.manager.controlapi import choose_strategy, create_service, update_cluster, update_service
from swarmlab.control_plane.node import Manager, ManagerConfig, Ports, bootstrap_cluster
from swarmlab.framework.component.virtual_time import EventQueue, Timers
from swarmlab.framework.store import EMPTY, Snapshot
from swarmlab.plugin_host.discovery.loading import Catalog
from swarmlab.plugin_host.discovery.registry import STRATEGY_LABEL
from swarmlab.plugin_host.host import Host


class StrategyHarness:
    """A manager that leads, possibly with the state of an earlier one."""

    def __init__(self, host: Host | None = None, snapshot: Snapshot = EMPTY) -> None:
        self.events = EventQueue()
        self.records: list[tuple[str, Mapping[str, Any]]] = []
        proposer = DeferredProposer()
        proposer.at_once = True
        ports = Ports(
            clock=self.events.clock,
            timers=lambda fire: Timers(self.events, fire),
            send=lambda *_: None,
            record=lambda component, name, fields: self.records.append((name, fields)),
        )
        self.host = host or Host.load("spread")
        self.manager = Manager(ManagerConfig(seed=3), self.host, ports, proposer, snapshot)
        if snapshot is EMPTY:
            self.ask(lambda view, ids, _: bootstrap_cluster(view, ids, heartbeat=seconds(1)))
        self.manager.become_leader()

    def ask(self, request: Any) -> Any:
        answers: list[tuple[Any, Exception | None]] = []
        self.manager.mutate(request, lambda answer, error: answers.append((answer, error)))
        [(answer, error)] = answers
        assert error is None
        return answer

    def choose(self, text: str, pool: str = "") -> None:
        self.ask(lambda view, _, now: choose_strategy(view, pool, text, "me@here", now))

    def create(self, name: str, labels: Mapping[str, str], *constraints: str) -> Service:
        spec = ServiceSpec(
            annotations=Annotations(name, dict(labels)),
            task=TaskSpec(container=ContainerSpec(image="box"), placement=Placement(constraints=constraints)),
            replicated=ReplicatedService(1),
        )
        created = self.ask(lambda view, ids, now: create_service(view, spec, ids, now))
        assert isinstance(created, Service)
        return created

    def in_use(self, service: Service | None = None) -> tuple[ChosenStrategy, ...]:
        return self.manager.plugin_admin.strategies_in_use(
            self.manager.view, service.id if service is not None else None
        )


SPREAD = (
    "least first: recent failures (from 5 on), tasks of the service, -(sum of weight x score of the score plugins), "
    "tasks, id"
)
PACK = "max over cpu, memory and each generic kind asked for of (used + need) / total"


def test_a_choice_is_in_force_with_the_commit_and_taken_back_with_another() -> None:
    harness = StrategyHarness()
    assert harness.in_use() == (ChosenStrategy(source="start", name="spread", formula=SPREAD),)
    harness.choose("binpack")
    harness.choose("least-allocated cpu_weight=3", "Fast")
    now = harness.events.clock()
    cluster, pool = harness.in_use()
    assert (cluster.source, cluster.name, cluster.formula, cluster.parameters) == ("cluster", "binpack", PACK, {})
    assert (pool.source, pool.name, pool.parameters) == ("pool fast", "least-allocated", {"cpu_weight": "3"})
    assert pool.formula.startswith("(3 x free(cpu) + 1 x free(memory)")
    assert cluster.by.startswith("me@here ")
    changed = [fields for name, fields in harness.records if name == "strategy-changed"]
    assert changed == [
        {"pool": "", "old": "", "new": "binpack", "by": cluster.by},
        {"pool": "fast", "old": "", "new": "least-allocated cpu_weight=3", "by": cluster.by},
    ]
    assert harness.manager.plugin_admin.cluster_strategy_name(harness.manager.view) == "binpack"
    harness.choose("", "fast")
    harness.choose("")
    assert [(one.source, one.name) for one in harness.in_use()] == [("start", "spread")]
    assert harness.manager.plugin_admin.cluster_strategy_name(harness.manager.view) == "spread"
    assert harness.events.clock() == now, "nothing had to be waited for"


def test_a_choice_outlives_the_manager() -> None:
    """Another leader, or a restarted one, uses the stored strategy, not the one of its start."""
    harness = StrategyHarness()
    harness.choose("binpack")
    other = StrategyHarness(Host.load("random"), harness.manager.view)
    assert [one.name for one in other.in_use()] == ["binpack"]
    assert [fields["new"] for name, fields in other.records if name == "strategy-followed"] == ["binpack"]
    other.choose("")
    assert [one.name for one in other.in_use()] == ["random"]


def test_what_places_a_service() -> None:
    harness = StrategyHarness(Host.load("spread", ["prefer"]))
    harness.choose("binpack", "fast")
    own = harness.create("own", {STRATEGY_LABEL: "least-allocated cpu_weight=2"})
    bound = harness.create("bound", {}, "node.labels.swarmlab.pool == fast")
    plain = harness.create("plain", {})
    found = [harness.in_use(service)[0] for service in (own, bound, plain)]
    assert [(one.source, one.name, one.parameters) for one in found] == [
        ("service", "least-allocated", {"cpu_weight": "2"}),
        ("pool fast", "binpack", {}),
        ("start", "spread", {}),
    ]
    assert found[1].formula == f"{PACK}; added: weight x score of prefer"
    with pytest.raises(NotFound):
        harness.manager.plugin_admin.strategies_in_use(harness.manager.view, "nothing")  # type: ignore[arg-type]


def test_a_service_that_asks_for_what_is_not_there_is_refused_and_nothing_is_stored() -> None:
    harness = StrategyHarness()
    with pytest.raises(InvalidSpec, match=r"label swarmlab\.strategy: spred: there is no strategy.*mean spread"):
        harness.create("web", {STRATEGY_LABEL: "spred"})
    assert harness.manager.view.services() == ()
    created = harness.create("web", {})
    web = harness.manager.view.service(created.id)
    assert web is not None
    spec = replace(web.spec, annotations=Annotations("web", {STRATEGY_LABEL: "binpack depth=1"}))
    with pytest.raises(InvalidSpec, match="has no parameter 'depth'"):
        harness.ask(lambda view, _, now: update_service(view, web.id, web.meta.version.index, spec, Rollback.NONE, now))


def test_what_is_stored_can_be_changed_though_its_strategy_is_gone() -> None:
    """For example its replicas: only a new choice is checked."""
    harness = StrategyHarness()
    web = harness.create("web", {STRATEGY_LABEL: "binpack"})
    other = StrategyHarness(snapshot=harness.manager.view)
    known = other.host.registry.catalog.strategies
    other.host.registry.catalog = Catalog({"spread": known["spread"]})
    stored = other.manager.view.service(web.id)
    assert stored is not None
    spec = replace(stored.spec, replicated=ReplicatedService(5))
    other.ask(lambda view, _, now: update_service(view, web.id, stored.meta.version.index, spec, Rollback.NONE, now))
    again = other.manager.view.service(web.id)
    assert again is not None
    relabelled = replace(spec, annotations=Annotations("web", {STRATEGY_LABEL: "binpack depth=1"}))
    with pytest.raises(InvalidSpec, match="binpack: there is no strategy of that name"):
        other.ask(
            lambda view, _, now: update_service(view, web.id, again.meta.version.index, relabelled, Rollback.NONE, now)
        )


@pytest.mark.parametrize(
    ("text", "pool", "message"),
    [
        ("bimpack", "", "cluster: bimpack: there is no strategy of that name; did you mean binpack"),
        ("binpack x=1", "fast", "pool fast: binpack: has no parameter 'x'"),
        ("rebalance", "fast", "only the cluster's strategy, spread, may do that"),
        ("rebalance", "", "service tight is placed by binpack: rebalance moves tasks to spread them"),
        ("spread", "two words", "pool 'two words', wanted: letters"),
        ("spread x", "", "'x', wanted: KEY=VALUE"),
    ],
)
def test_a_choice_that_cannot_be_is_refused(text: str, pool: str, message: str) -> None:
    harness = StrategyHarness()
    harness.create("tight", {STRATEGY_LABEL: "binpack"})
    with pytest.raises(InvalidSpec) as caught:
        harness.choose(text, pool)
    assert message in str(caught.value)
    assert [one.name for one in harness.in_use()] == ["spread"]


def test_labels_that_others_write_are_checked_too() -> None:
    """Docker's tools send the complete spec of the cluster."""
    harness = StrategyHarness()
    cluster = harness.manager.view.cluster()
    assert cluster is not None

    def request(labels: Mapping[str, str]) -> Any:
        assert cluster is not None
        spec = replace(cluster.spec, annotations=replace(cluster.spec.annotations, labels=dict(labels)))
        return lambda view, ids, now: update_cluster(
            view, cluster.id, cluster.meta.version.index, spec, KeyRotation(), ids, now
        )

    with pytest.raises(InvalidSpec, match="there is no strategy of that name"):
        harness.ask(request({STRATEGY_LABEL: "gone"}))
    harness.choose("random")
    cluster = harness.manager.view.cluster()
    assert cluster is not None
    harness.ask(request({**cluster.spec.annotations.labels, STRATEGY_LABEL: "binpack"}))
    [chosen] = harness.in_use()
    assert (chosen.name, chosen.by) == ("binpack", ""), "a client that sets only the label sends no author"
