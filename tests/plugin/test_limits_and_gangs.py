"""Hooks `swarmlab_limit` and `swarmlab_gang`: limits on several nodes together, and gang scheduling."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from swarmlab.api import PluginError, TaskId
from swarmlab.plugin import Limit, NodeTable, Placement, Plan, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of
from swarmlab.testing.conformance import CHECKS, conformance


def limiting(answer: Callable[[NodeTable], Any]) -> Any:
    """Return a plugin that implements `swarmlab_limit`."""

    @hookimpl
    def swarmlab_limit(nodes: NodeTable) -> Any:
        return answer(nodes)

    return SimpleNamespace(swarmlab_limit=swarmlab_limit)


def cluster_wide(room: int) -> Callable[[NodeTable], Limit]:
    return lambda nodes: Limit(
        np.zeros(len(nodes), np.int64), np.array([room - int(nodes.tasks.sum())]), "enough is enough"
    )


def a_host(strategy: str, **plugins: Any) -> Host:
    chosen = Host.load(strategy).strategy
    return Host(chosen, plugins, strict=True)


@pytest.mark.parametrize("strategy", ["spread", "binpack", "random", "least-allocated"])
def test_a_limit_holds_for_a_whole_batch(strategy: str) -> None:
    """Five tasks and room for three: three are placed, the others name the plugin with the limit."""
    web = a_service("web", 5)
    harness = SchedulerHarness(
        [a_node(f"n{number}") for number in range(4)], web, host=a_host(strategy, few=limiting(cluster_wide(3)))
    )
    harness.create(*tasks_of(web, 5))
    assert sum(harness.on().values()) == 3
    assert set(harness.pending().values()) == {"no suitable node (enough is enough on 4 nodes)"}
    assert len(harness.pending()) == 2


@pytest.mark.parametrize(("counts", "fits"), [([3, 0], True), ([1, 2], True), ([2, 2], False), ([0, 4], False)])
def test_a_plan_must_keep_a_limit_on_all_nodes_of_a_domain_together(counts: list[int], fits: bool) -> None:
    host = a_host("spread", few=limiting(cluster_wide(3)))
    view = SchedulerHarness([a_node("n0"), a_node("n1")], a_service("web", 4), host=host).seen()
    plan = Plan((Placement.of(view.group_of("web", 4).id, np.array(counts)),))
    assert (view.why_infeasible(plan) is None) == fits


def test_several_limits_all_hold() -> None:
    """At most one task in each pair of nodes, and two in total."""

    def pairs(nodes: NodeTable) -> Limit:
        places = np.arange(len(nodes)) // 2
        held = np.bincount(places, nodes.tasks, 3).astype(np.int64)
        return Limit(places, 1 - held, "one in each pair")

    host = a_host("spread", total=limiting(cluster_wide(2)), pair=limiting(pairs))
    web = a_service("web", 6)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(6)], web, host=host)
    harness.create(*tasks_of(web, 6))
    assert sorted(harness.on().values()) == [0, 0, 0, 0, 1, 1]
    view = harness.seen()
    group = view.group_of("web", 1)
    assert {refusal.plugin: int(refusal.mask.sum()) for refusal in view.refusals(group)} == {"pair": 4, "total": 6}
    assert not view.capacity(group).any()


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (lambda _: 3, "gave of the type int, wanted Limit"),
        (
            lambda nodes: Limit(np.zeros(len(nodes)), np.ones(1, np.int64), "x"),
            "its places are not numbers from 0 to 0",
        ),
        (lambda nodes: Limit(np.ones(len(nodes), np.int64), np.ones(1, np.int64), "x"), "its places are not numbers"),
        (
            lambda _: Limit(np.zeros(1, np.int64), np.ones(1, np.int64), "x"),
            "its places has the shape (1,), wanted (2,)",
        ),
        (lambda nodes: Limit(np.zeros(len(nodes), np.int64), np.ones(1), "x"), "its room is an array of float64"),
        (lambda nodes: Limit(np.zeros(len(nodes), np.int64), np.ones(1, np.int64), " "), "gave no reason"),
    ],
)
def test_a_limit_that_is_none_is_named(answer: Callable[[NodeTable], Any], why: str) -> None:
    web = a_service("web")
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, host=a_host("spread", mine=limiting(answer)))
    view = harness.seen()
    with pytest.raises(PluginError, match=r"mine.*swarmlab_limit") as caught:
        view.capacity(view.group_of("web"))
    assert why in str(caught.value)


def gangs(**named: str) -> Any:
    """Return a plugin that forms gangs by the names of services."""

    @hookimpl
    def swarmlab_gang(group: Any) -> Any:
        return named.get(group.service_name)

    return SimpleNamespace(swarmlab_gang=swarmlab_gang)


@pytest.mark.parametrize("strategy", ["spread", "binpack", "random", "least-allocated"])
def test_a_gang_that_does_not_fit_leaves_its_room_to_others(strategy: str) -> None:
    """The gang of 5 has room for 4; the other task gets the room that the gang would have used."""
    host = a_host(strategy, gang=gangs(train="train"))
    train, web = a_service("train", 5, cpus=2), a_service("web", 1, cpus=3)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(2)], [train, web], host=host, lead=False)
    harness.create(*tasks_of(train, 5), *tasks_of(web, 1))
    harness.lead()
    assert harness.on("train") == {"n0": 0, "n1": 0}
    assert sum(harness.on("web").values()) == 1
    assert {text.split(" (")[1].split(";")[0] for text in harness.pending().values()} == {
        "gang train: capacity for 4 of 5 tasks"
    }
    harness.create(a_node("n2"), a_node("n3"))
    assert harness.pending() == {}


def test_services_of_one_gang_are_placed_together_or_not_at_all() -> None:
    host = a_host("spread", gang=gangs(workers="job", master="job"))
    workers, master = a_service("workers", 3, cpus=2), a_service("master", 1, cpus=3)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], [workers, master], host=host, lead=False)
    harness.create(*tasks_of(workers, 3), *tasks_of(master, 1))
    harness.lead()
    assert sum(harness.on().values()) == 0
    assert len(harness.pending()) == 4
    assert all("gang job: capacity for 3 of 4 tasks" in text for text in harness.pending().values())
    explanation = harness.scheduler.explain(TaskId("workers.01"), harness.view, harness.now)
    assert (
        explanation.summary == "waits for all of gang job: capacity for 3 of 4 tasks; 2 of 2 nodes would take it alone"
    )
    assert explanation.shortages[0].text == "gang job: capacity for 3 of 4 tasks"
    harness.create(a_node("n2"))
    assert harness.pending() == {}


def test_a_gang_waits_for_those_that_have_not_come() -> None:
    host = a_host("spread", gang=gangs(workers="job", master="job"))
    workers, master = a_service("workers", 2), a_service("master", 1)
    harness = SchedulerHarness([a_node("n0")], [workers, master], host=host)
    harness.create(*tasks_of(workers, 2))
    assert set(harness.pending().values()) == {"no suitable node (gang job: 2 of 3 tasks have come)"}
    harness.create(*tasks_of(master, 1))
    assert harness.pending() == {}
    assert harness.on() == {"n0": 3}


def test_a_task_of_a_running_gang_comes_back_alone() -> None:
    from swarmlab.api import TaskState

    host = a_host("spread", gang=gangs(train="train"))
    train = a_service("train", 2)
    harness = SchedulerHarness([a_node("n0")], train, host=host)
    harness.create(*tasks_of(train, 2))
    harness.report("train.01", TaskState.FAILED)
    harness.create(a_task("again", train))
    assert harness.task("again").node_id == "n0"


def test_an_invalid_gang_is_a_fault() -> None:
    host = a_host("spread", gang=gangs(train=5))  # type: ignore[arg-type]
    with pytest.raises(PluginError, match="gave of the type int, wanted the name of a gang"):
        SchedulerHarness([a_node("n0")], train := a_service("train"), a_task("t", train), host=host)


SETTINGS: dict[str, dict[str, Any]] = {
    "gang": {},
    "zone": {"zone.every": True},
    "quota": {"quota.label": "x"},
    "cost": {},
}


@pytest.mark.parametrize("plugin", SETTINGS)
def test_shipped_plugins_conform(plugin: str) -> None:
    others = [check for check in CHECKS if check != "hash-seed"]
    report = conformance("spread", [plugin], SETTINGS[plugin], cases=8, checks=others, strict=True)
    assert report.passed, f"\n{report}"


def test_shipped_plugins_do_not_depend_on_the_hash_seed() -> None:
    """All together, because each check starts two processes."""
    settings = {name: value for own in SETTINGS.values() for name, value in own.items()}
    report = conformance("spread", list(SETTINGS), settings, cases=8, checks=["hash-seed"])
    assert report.passed, f"\n{report}"
