"""Columns that are updated with each change equal columns that are built from scratch."""

import random
from typing import Any

import hypothesis
import numpy as np
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule, run_state_machine_as_test
from msgspec.structs import replace
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab.api import (
    MINUTE,
    Availability,
    Node,
    NodeSpec,
    NodeState,
    Task,
    TaskState,
    parse_generic_resources,
)
from swarmlab.plugin import Placement
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.scheduling.scheduler.columns.node_columns import CopyOnWriteCounters
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, an_endpoint

HOST = Host.load("spread", strict=True)
KEYS = ("node.id", "node.hostname", "node.labels.zone", "engine.labels.kind", "node.role", "nonsense")
KIND = st.sampled_from(["", "gpu=u1,gpu=u2", "gpu=3", "fpga=2,gpu=u1"])
STATES = st.sampled_from(
    [TaskState.PENDING, TaskState.ASSIGNED, TaskState.RUNNING, TaskState.FAILED, TaskState.REJECTED, TaskState.COMPLETE]
)
SERVICES = [a_service("web", cpus=1, memory=7), a_service("db", port=80), a_service("all", mode="global")]


def facts(view: SchedulerView) -> dict[str, Any]:
    """Return all values that a view has of its nodes, as plain Python objects."""
    nodes = view.nodes
    group = view.group_of("web", 50)
    values = {
        "ids": tuple(nodes.ids),
        "hostnames": tuple(nodes.hostnames),
        "cpu_total": nodes.cpu_total,
        "cpu_free": nodes.cpu_free,
        "memory_total": nodes.memory_total,
        "memory_free": nodes.memory_free,
        "tasks": nodes.tasks,
        "ready": nodes.ready,
        "kinds": nodes.generic_kinds,
        "web": nodes.tasks_of(SERVICES[0].id),
        "db": nodes.tasks_of(SERVICES[1].id),
        "port": view.table.port_users(("tcp", 80)),
        "gpu": (nodes.generic_total("gpu"), nodes.generic_free("gpu")),
        "fpga": (nodes.generic_total("fpga"), nodes.generic_free("fpga")),
        "capacity": view.capacity(group),
        "one in zone a": view.capacity(replace(group, id="one", count=1, constraints=("node.labels.zone == a",))),
        "labels": [nodes.label(key) for key in KEYS],
        "domains": [(nodes.domain(key)[0], list(nodes.domain(key)[1])) for key in KEYS],
        "usage": [nodes.usage(kind) for kind in ("cpu", "memory", "gpu")],
        "views": [nodes[place] for place in range(len(nodes))],
    }
    return {key: plain(value) for key, value in values.items()}


def plain(value: Any) -> Any:
    if isinstance(value, np.ndarray):
        return value.tolist()
    return [plain(part) for part in value] if isinstance(value, tuple | list) else value


class ColumnUpdates(RuleBasedStateMachine):
    """Nodes and tasks come, change and go, one or several in a commit. Earlier views do not change."""

    @initialize(seed=st.integers(0, 99))
    def begin(self, seed: int) -> None:
        self.harness = SchedulerHarness(SERVICES, host=HOST, lead=False)
        # Only the columns follow the store: the scheduler must not add changes of its own.
        self.harness.columns.reset(self.harness.view)
        self.seen = len(self.harness.commits)
        self.random = random.Random(seed)
        self.fresh: list[tuple[SchedulerView, dict[str, Any]]] = []
        self.kept: list[tuple[SchedulerView, dict[str, Any]]] = []
        self.number = 0

    def follow(self) -> None:
        for changes in self.harness.commits[self.seen :]:
            self.harness.columns.apply_commit(self.harness.view, changes)
        self.seen = len(self.harness.commits)
        # Read for the first time when the columns are newer than the view.
        self.kept, self.fresh = [*self.kept, *self.fresh][-3:], []

    def some(self, kind: type[Any]) -> Any:
        found = self.harness.view.all(kind)
        return self.random.choice(found) if found else None

    @rule(generic=KIND, zone=st.sampled_from(["", "a", "b"]), state=st.sampled_from(list(NodeState)))
    def node_comes(self, generic: str, zone: str, state: NodeState) -> None:
        self.number += 1
        name = f"{self.random.choice('abc')}{self.number}"
        node = a_node(name, generic=generic, labels={"zone": zone}, engine={"kind": zone}, state=state, hostname="same")
        tasks = [a_task(f"t{self.number}", SERVICES[0], node=name, state=TaskState.RUNNING)] if zone else []
        self.harness.create(node, *tasks)
        self.follow()

    @rule()
    def node_goes(self) -> None:
        if node := self.some(Node):
            self.harness.remove(Node, node.id)
            self.follow()

    @rule(state=st.sampled_from(list(NodeState)), cpus=st.integers(0, 9), generic=KIND, drain=st.booleans())
    def node_changes(self, state: NodeState, cpus: int, generic: str, drain: bool) -> None:
        if node := self.some(Node):
            like = a_node(node.id, cpus=cpus, generic=generic, state=state, labels={"zone": str(cpus % 3)})
            spec = replace(like.spec, availability=Availability.DRAIN) if drain else NodeSpec()
            self.harness.change(Node, node.id, status=like.status, description=like.description, spec=spec)
            self.follow()

    @rule(count=st.integers(1, 4), state=STATES, which=st.integers(0, 2), desired=st.sampled_from(list(TaskState)))
    def tasks_come(self, count: int, state: TaskState, which: int, desired: TaskState) -> None:
        made = []
        for _ in range(count):
            self.number += 1
            node = self.some(Node)
            made.append(
                a_task(
                    f"t{self.number}",
                    SERVICES[which],
                    node=node.id if node and state != TaskState.PENDING else "gone" if self.number % 5 == 0 else "",
                    state=state,
                    desired=desired,
                    given=parse_generic_resources(self.random.choice(["gpu=u1", "gpu=2", "fpga=1"])),
                )
            )
        self.harness.create(*made)
        self.follow()

    @rule(state=STATES, desired=st.sampled_from(list(TaskState)), port=st.sampled_from([0, 80]), move=st.booleans())
    def task_changes(self, state: TaskState, desired: TaskState, port: int, move: bool) -> None:
        if task := self.some(Task):
            node = self.some(Node)
            self.harness.change(
                Task,
                task.id,
                status=replace(task.status, state=state),
                desired_state=desired,
                endpoint=an_endpoint(port) if port else None,
                node_id=node.id if move and node else task.node_id,
            )
            self.follow()

    @rule()
    def task_goes(self) -> None:
        if task := self.some(Task):
            self.harness.remove(Task, task.id)
            self.follow()

    @rule()
    def view_is_kept(self) -> None:
        view = self.harness.seen()
        self.fresh.append((view, facts(self.harness.seen())))

    @invariant()
    def following_is_building(self) -> None:
        columns = SchedulerColumns()
        columns.reset(self.harness.view)
        rebuilt = columns.cluster_view(self.harness.view, self.harness.now, random.Random(1), HOST)
        here, there = facts(self.harness.seen()), facts(rebuilt)
        for fact, value in here.items():
            if fact != "views":  # Losses count since the start of the leader term.
                assert value == there[fact], fact

    @invariant()
    def kept_views_stay_what_they_were(self) -> None:
        for view, expected in self.kept:
            assert facts(view) == expected


@pytest.mark.search(1)
@with_tiny(SHORTCUTS)
def test_updated_columns_equal_rebuilt_ones(seed: int) -> None:
    run_state_machine_as_test(
        hypothesis.seed(seed)(ColumnUpdates), settings=settings(max_examples=4, stateful_step_count=25)
    )


def test_rows_are_reused_and_columns_grow() -> None:
    harness = SchedulerHarness()
    harness.create(*(a_node(f"n{number:03}") for number in range(40)))
    for number in range(0, 40, 2):
        harness.remove(Node, f"n{number:03}")
    harness.create(*(a_node(f"m{number:03}", cpus=number) for number in range(30)))
    nodes = harness.seen().nodes
    assert len(nodes) == 50
    assert list(nodes.ids) == sorted(nodes.ids)
    assert nodes.cpu_total[:30].tolist() == [number * 10**9 for number in range(30)]
    assert nodes.index("m007") == 7
    assert nodes.index("n000") is None


def test_a_node_that_is_lost_three_times_in_ten_minutes_is_suspect() -> None:
    harness = SchedulerHarness(a_node("n0"), host=Host.load("spread", ["flapping"], strict=True))
    for _ in range(3):
        assert harness.seen().nodes.suspect.tolist() == [False]
        harness.change(Node, "n0", status=a_node("n0", state=NodeState.DOWN).status)
        harness.pass_time(MINUTE)
        harness.change(Node, "n0", status=a_node("n0").status)
    assert harness.seen().nodes.suspect.tolist() == [True]
    assert harness.seen().nodes[0].suspect
    harness.create(a_task("t"))
    assert harness.pending() == {"t": "no suitable node (node comes and goes on 1 node)"}
    harness.pass_time(8 * MINUTE)
    assert harness.seen().nodes.suspect.tolist() == [False]
    harness.create(a_task("u"))
    assert harness.pending() == {}


def test_failures_and_losses_go_with_the_node() -> None:
    web = a_service("web")
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web)
    for number in range(5):
        harness.create(a_task(f"f{number}", web, node="n0", state=TaskState.RUNNING))
        harness.report(f"f{number}", TaskState.FAILED)
    group = harness.seen().group_of("web")
    assert harness.seen().nodes.failures_of(group).tolist() == [5, 0]
    harness.remove(Node, "n0")
    harness.create(a_node("n2"))
    assert harness.seen().nodes.failures_of(group).tolist() == [0, 0]


def test_failures_of_global_tasks_do_not_count() -> None:
    everywhere = a_service("everywhere", mode="global")
    harness = SchedulerHarness(a_node("n0"), everywhere)
    for number in range(6):
        harness.create(a_task(f"f{number}", everywhere, node="n0", state=TaskState.RUNNING))
        harness.report(f"f{number}", TaskState.FAILED)
    view = harness.seen()
    assert view.nodes.failures_of(view.group_of("everywhere")).tolist() == [0]


def test_a_snapshot_of_counters_does_not_change() -> None:
    counters: CopyOnWriteCounters[str] = CopyOnWriteCounters()
    counters.add("a", 1, 2)
    snapshot = counters.snapshot()
    counters.add("a", 1, 1)
    counters.add("b", 7, 1)
    assert snapshot == {"a": {1: 2}}
    assert counters.add("a", 1, -3) == 0
    assert counters.snapshot() == {"b": {7: 1}}


def test_labels_of_a_view_do_not_change_when_they_are_read_later() -> None:
    near, far = a_service("near", constraints=["node.labels.zone == a"]), a_service("far")
    harness = SchedulerHarness([a_node("n0", labels={"zone": "a"}), a_node("n1", labels={"zone": "b"})], [near, far])
    view = harness.seen()
    assert view.nodes.domain("node.labels.zone")[1] == ("a", "b")
    harness.change(Node, "n1", spec=a_node("n1", labels={"zone": "a"}).spec)
    assert view.capacity(view.group_of("near", 1)).tolist() == [1, 0]
    assert harness.seen().capacity(harness.seen().group_of("near", 1)).tolist() == [1, 1]


def test_the_usage_of_a_branch_matches_its_columns() -> None:
    """The usage of the branch before is reused, except for the nodes whose tasks have changed."""
    harness = SchedulerHarness(*(a_node(f"n{number}", cpus=4 * number) for number in range(4)), SERVICES[0])
    view = harness.seen()
    group = view.group_of(SERVICES[0].id, 3)
    for nodes, counts in (([1, 3], [2, 1]), ([3], [3]), ([1, 3], [-1, -2])):
        view.nodes.usage("cpu")
        view = view.after(Placement(group.id, np.array(nodes), np.array(counts)))
        total, free = view.nodes.cpu_total.tolist(), view.nodes.cpu_free.tolist()
        shares = [1 - left / all_ if all_ else 1 for all_, left in zip(total, free, strict=True)]
        assert view.nodes.usage("cpu").tolist() == pytest.approx(shares)


@pytest.mark.search(4)
@with_tiny(SHORTCUTS)
def test_a_branch_counts_all_placements_before_it_whenever_it_is_read(seed: int) -> None:
    harness = SchedulerHarness(*(a_node(f"n{number}") for number in range(4)), *SERVICES[:2])
    rng = random.Random(seed)
    view = harness.seen()
    marks = [view.nodes.mark]
    expected = {service.id: np.zeros(4, np.int64) for service in SERVICES[:2]}
    for _ in range(rng.randint(1, 50)):
        service = rng.choice(SERVICES[:2])
        counts = np.array([rng.randint(0, 1) for _ in range(4)])
        expected[service.id] += counts
        placement = Placement.of(view.group_of(service.id).id, counts)
        view = view.after(placement)
        assert view.nodes.changed_since(marks[-1]) is placement.nodes
        assert view.nodes.changed_since(view.nodes.mark) is not None
        assert len(marks) < 2 or view.nodes.changed_since(marks[-2]) is None
        marks.append(view.nodes.mark)
        if rng.random() < 0.2:
            assert view.nodes.tasks.tolist() == sum(expected.values()).tolist(), seed
    web, db = (view.nodes.tasks_of(service.id).tolist() for service in SERVICES[:2])
    assert (web, db) == tuple(counts.tolist() for counts in expected.values()), seed
    assert view.table.port_users(("tcp", 80)).tolist() == db, seed
    assert view.nodes.tasks.tolist() == sum(expected.values()).tolist(), seed
