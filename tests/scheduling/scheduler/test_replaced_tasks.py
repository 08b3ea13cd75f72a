"""Start-first updates: a task that is being replaced holds its resources, but counts for no limit and no spread."""

from pathlib import Path
from random import Random

import pytest

from swarmlab.api import SECOND, Annotations, ServiceId, Task, TaskId, TaskState
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_TO
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.sim.scenarios.scenario_runner import run_scenario
from swarmlab.testing import CPU, SchedulerHarness, a_node, a_service, a_task

ZONES = {"a1": "east", "a2": "east", "b1": "west", "b2": "west"}
SCENARIO = """
description: A service with two replicas gets a new image.
strategies: [spread]
nodes: [{nodes}]
services:
  web: {{{service}, image: "web:1"}}
events:
  - {{at: 20s, update: {{web: {{{service}, image: "web:2"}}}}}}
  - {{at: 90s, expect: {{update: {{web: completed}}}}}}
until: 90s
"""


@pytest.mark.parametrize("parallelism", [0, 1])
@pytest.mark.parametrize(
    ("names", "rule"),
    [
        ("a1 b1", "replicas: 2"),
        ("a1 b1", "replicas: 2, max-replicas-per-node: 1"),
        ("a1 b1", "mode: global, max-replicas-per-node: 1"),
        ("a1 a2 b1 b2", "replicas: 2, spread-over: [node.labels.zone]"),
        ("a1 a2 b1 b2", 'replicas: 2, labels: {swarmlab.affinity.apart: "service!=self domain=zone"}'),
    ],
)
@pytest.mark.search(1)
def test_replicas_stay_in_different_zones_and_the_update_ends(
    tmp_path: Path, names: str, rule: str, parallelism: int, seed: int
) -> None:
    nodes = ", ".join(f"{{name: {name}, labels: {{zone: {ZONES[name]}}}}}" for name in names.split())
    service = f"{rule}, update: {{order: start-first, parallelism: {parallelism}, monitor: 1s}}"
    path = tmp_path / "update.yml"
    path.write_text(SCENARIO.format(nodes=nodes, service=service))
    result = run_scenario(path, seed=seed)
    assert result.failures == ()
    assert sorted(ZONES[node] for node in result.tasks["web"]) == ["east", "west"], f"seed {seed}"


@pytest.fixture
def harness() -> SchedulerHarness:
    """Return a cluster with one of two replicas on each of two nodes."""
    web = a_service("web", 2, cpus=1, max_replicas=1)
    old = [a_task(f"old{n}", web, slot=n, node=f"n{n}", state=TaskState.RUNNING) for n in (1, 2)]
    harness = SchedulerHarness([a_node("n1", cpus=4), a_node("n2", cpus=4)], web, old)
    harness.pass_time(SECOND)
    return harness


def _new_tasks(*slots: int) -> list[Task]:
    return [a_task(f"new{slot}", a_service("web", 2, version=2, cpus=1, max_replicas=1), slot=slot) for slot in slots]


def test_a_replaced_task_holds_resources_and_does_not_count(harness: SchedulerHarness) -> None:
    harness.create(*_new_tasks(2))
    for columns in (harness.columns, SchedulerColumns()):
        if columns is not harness.columns:
            columns.reset(harness.view)
        nodes = columns.cluster_view(harness.view, harness.now, Random(1), harness.host).nodes
        assert nodes.tasks_of(ServiceId("web")).tolist() == nodes.tasks.tolist() == [1, 1]
        assert (nodes.cpu_free // CPU).tolist() == [3, 2]
    states = {task.id: (task.replaced, task.active) for task in harness.seen().tasks_of(ServiceId("web"))}
    assert states == {"old1": (False, True), "old2": (True, False), "new2": (False, True)}


def test_a_task_whose_replacement_fails_counts_again(harness: SchedulerHarness) -> None:
    harness.create(*_new_tasks(2))
    harness.report("new2", TaskState.FAILED)
    assert harness.seen().nodes.tasks_of(ServiceId("web")).tolist() == [1, 1]
    assert all(task.active for task in harness.seen().tasks_of(ServiceId("web")) if task.id != "new2")


@pytest.mark.parametrize("slots", [(1, 2), (2, 1)])
def test_new_tasks_take_the_nodes_of_the_tasks_that_they_replace(
    harness: SchedulerHarness, slots: tuple[int, ...]
) -> None:
    """Otherwise both replicas are on one node if one of the new tasks fails."""
    harness.create(*_new_tasks(*slots))
    assert {task: harness.task(task).node_id for task in ("new1", "new2")} == {"new1": "n1", "new2": "n2"}


def test_tasks_that_share_a_slot_by_mistake_all_count(harness: SchedulerHarness) -> None:
    web = a_service("web", 2, cpus=1, max_replicas=1)
    harness.create(a_task("twin", web, slot=1, node="n2", state=TaskState.RUNNING))
    assert harness.seen().nodes.tasks_of(web.id).tolist() == [1, 2]


@pytest.mark.parametrize("strategy", ["spread", "binpack", "rebalance"])
def test_a_move_that_is_dropped_has_kept_its_place_in_the_replica_limit(strategy: str) -> None:
    """Two new replicas arrive with the move. One takes its target, so the other must not take its source."""
    web = a_service("web", 3, max_replicas=1)
    old = a_task("old", web, node="n1", state=TaskState.RUNNING)
    harness = SchedulerHarness([a_node("n1"), a_node("n2")], web, old, host=Host.load(strategy))
    harness.pass_time(SECOND)
    move = a_task("move", web, annotations=Annotations(labels={MOVE_FROM: "old", MOVE_TO: "n2"}))
    harness.create(move, a_task("second", web, slot=2), a_task("third", web, slot=3))
    assert [harness.task(task).node_id for task in ("move", "second", "third")] == ["", "n2", ""]


PINNED = {"constraints": ["node.hostname == host-n1"]}


@pytest.mark.parametrize(
    ("before", "after", "place"),
    [
        ({"port": 80, **PINNED}, {"port": 80, **PINNED}, 0),
        ({"cpus": 3, **PINNED}, {"cpus": 3, **PINNED}, 0),
        ({"cpus": 3}, {"cpus": 5}, -1),
        ({"port": 80}, {"port": 80, "constraints": ["node.hostname == host-n3"]}, -1),
    ],
)
def test_explain_names_the_other_order_if_the_old_task_holds_what_the_new_one_needs(before, after, place) -> None:
    """It comes first if it is enough."""
    old, nodes = a_service("web", **before), [a_node("n1", cpus=4), a_node("n2", cpus=4)]
    harness = SchedulerHarness(nodes, old, a_task("old", old, node="n1", state=TaskState.RUNNING))
    harness.pass_time(SECOND)
    harness.create(a_task("new", a_service("web", version=2, **after)))
    assert harness.task("new").node_id == ""
    suggestions = harness.scheduler.explain(TaskId("new"), harness.view, harness.now).suggestions
    assert len(suggestions) > 1
    assert "--force --update-order stop-first web" in suggestions[place], suggestions


def test_explain_does_not_name_the_other_order_if_another_service_holds_the_port() -> None:
    db, web = a_service("db", port=80), a_service("web", port=80)
    harness = SchedulerHarness([a_node("n1")], db, web, a_task("old", db, node="n1", state=TaskState.RUNNING))
    harness.pass_time(SECOND)
    harness.create(a_task("db", a_service("db", version=2, port=80)), a_task("web", web))
    for task, is_named in ("db", True), ("web", False):
        suggestions = harness.scheduler.explain(TaskId(task), harness.view, harness.now).suggestions
        assert any("port 80" in each for each in suggestions), suggestions
        assert any("stop-first" in each for each in suggestions) == is_named, suggestions
