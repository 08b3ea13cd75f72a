"""A correction keeps what a batch planner has decided, and a scale-down what a score protects."""

from collections import Counter
from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace
from test_precedence import ZONE, BatchWithoutC, Tight, count_zones, make_room, place_web, to_node
from test_scale_down_rules import one_in_each_zone, one_in_each_zone_by_columns, shrink_unequal

from swarmlab import api
from swarmlab.plugin import Host, Placement, Trigger, fill, hookimpl, level
from swarmlab.scheduling.rebalancer.guards.score_guard import ScoreGuard
from swarmlab.scheduling.scheduler import view as scheduler_view
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of


class OwnRoom(Tight):
    avoided = ""

    def place_group(self, group, view):
        room = view.nodes.cpu_free // 10**9 * (view.nodes.label("zone") != self.avoided)
        return Placement.of(group.id, fill(np.arange(len(room)), room, group.count))


class OwnRoomWithoutC(OwnRoom):
    avoided = "c"


class AllOrNothing(BatchWithoutC):
    def place_group(self, group, view):
        placement = super().place_group(group, view)
        return placement if placement.total == 10 else Placement.of(group.id, [])


class Quota(BatchWithoutC):
    left = 10

    def place_group(self, group, view):
        placement = super().place_group(replace(group, count=min(group.count, self.left)), view)
        self.left -= placement.total
        return placement


@pytest.mark.parametrize("strategy", [OwnRoomWithoutC, AllOrNothing, Quota])
def test_a_correction_uses_no_zone_that_the_planner_never_names(strategy):
    harness = place_web(Host(strategy(), strict=True), dict.fromkeys(("a1", "b1", "c1"), 8), 10)
    assert count_zones(harness) == {"a": 5, "b": 5}


def test_a_planner_that_computes_its_own_room_gets_all_zones():
    harness = place_web(Host(OwnRoom(), strict=True), dict.fromkeys(("a1", "b1", "c1"), 16), 9)
    assert count_zones(harness) == dict.fromkeys("abc", 3)


@pytest.mark.parametrize(("aim", "placed"), [("spread", [2, 4, 2, 4]), ("pack", [0, 6, 0, 6])])
def test_the_host_divides_a_share_by_the_aim_of_a_planner_that_reads_no_room(aim, placed):
    class Blind(Tight):
        def place_group(self, group, view):
            return Placement.of(group.id, np.array([3, 6, 1, 2]) * (group.count == 12))

    (strategy := Blind()).aim = aim
    harness = place_web(Host(strategy, strict=True), dict.fromkeys(("a1", "a2", "b1", "b2"), 16), 12)
    assert [*harness.on().values()] == placed


@pytest.mark.parametrize("preferences", [[], [ZONE]])
def test_a_correction_leaves_the_room_without_which_a_later_group_stays_pending(preferences):
    web, other = a_service("web", cpus=1, preferences=[ZONE]), a_service("zed", cpus=4, preferences=preferences)
    nodes = [*map(to_node, ("a1", "b1", "c1"), (2, 8, 16))]
    harness = SchedulerHarness(nodes, web, other, host=Host(BatchWithoutC(), strict=True))
    harness.create(*tasks_of(web, 2), *tasks_of(other, 2))
    assert (count_zones(harness), count_zones(harness, "zed")) == ({"a": 2}, {"b": 2})


def test_a_correction_keeps_the_planners_devices():
    class OnLast(Tight):
        def place_group(self, group, view):
            counts = fill(np.arange(len(view.nodes)), np.minimum(view.capacity(group), 2), group.count)
            return Placement.of(group.id, counts, {"gpu": ((1,),) * int(counts.sum())})

    web = a_service("web", generic="gpu_any=200", preferences=[ZONE])
    nodes = [
        a_node(name, generic="gpu_0=1000,gpu_1=1000", labels={"zone": name[0]}) for name in ("a1", "b1", "b2", "c1")
    ]
    harness = SchedulerHarness(nodes, web, tasks_of(web, 6), host=Host(OnLast(), strict=True))
    devices = {api.format_generic_resources(task.assigned_generic_resources) for task in harness.view.tasks()}
    assert (count_zones(harness), devices) == (dict.fromkeys("abc", 2), {"gpu_1=200"})


def test_the_work_of_a_plan_that_makes_room_grows_with_its_moves(monkeypatch):
    moved, move = [], scheduler_view.with_task_moved
    monkeypatch.setattr(scheduler_view, "with_task_moved", lambda *given: moved.append(given) or move(*given))

    def count(pairs):
        moved.clear()
        sizes = {f"{zone}{number}": 4 for zone in "ab" for number in range(pairs)}
        make_room(sizes, [*sizes], [(f"a{number}", f"b{number}") for number in range(pairs)])
        return len(moved)

    assert count(40) <= 5 * count(10)


@pytest.mark.parametrize("score", [one_in_each_zone, one_in_each_zone_by_columns])
def test_batches_on_many_nodes_empty_no_protected_zone(score):
    counts = {f"{zone}{number}": 20 for zone in "ab" for number in range(15)} | {"c1": 1, "c2": 1, "d1": 1}
    left = shrink_unequal(score, {name: 64 if name < "c" else 2 for name in counts}, counts, 100)
    assert Counter(name[0] for name in left.elements() if name > "c") == {"c": 1, "d": 1}


def test_a_score_that_prefers_zones_in_use_empties_one_first():
    def in_use(group, nodes):
        zones = nodes.domain("zone")[0]
        return (np.bincount(zones, nodes.tasks_of(group.service)) > 0)[zones] * 100 + nodes.cpu_total / 10**9

    sizes = {"a1": 2, "a2": 16, "b1": 4, "b2": 8}
    assert shrink_unequal(in_use, sizes, dict.fromkeys(sizes, 1), 2) == {"b1": 1, "b2": 1}


def test_a_zone_of_the_plan_keeps_its_share_if_it_is_too_small_for_a_whole_group():
    harness = place_web(Host(AllOrNothing(), strict=True), {"a1": 8, "b1": 16}, 10)
    assert count_zones(harness) == {"a": 5, "b": 5}


def test_a_share_gets_other_devices_if_those_of_the_answer_are_too_small():
    class OnLast(Tight):
        def place_group(self, group, view):
            counts = level(view.nodes.tasks, view.capacity(group), group.count, (view.nodes.cpu_free,))
            return Placement.of(group.id, counts, {"gpu": ((1,),) * int(counts.sum())})

    web, names = a_service("web", generic="gpu_any=600", preferences=[ZONE]), ("a1", "a2", "a3", "b1")
    nodes = [a_node(name, generic="gpu_0=1000,gpu_1=1000", labels={"zone": name[0]}) for name in names]
    harness = SchedulerHarness(nodes, web, tasks_of(web, 4), host=Host(OnLast(), strict=True))
    assert count_zones(harness) == {"a": 2, "b": 2}


def test_no_score_binds_a_plan_for_pending_tasks():
    web = a_service("web", labels={"swarmlab.affinity.a": "node.id==a1 decides=yes"})
    host = Host.load("spread", ["affinity"], strict=True)
    view = SchedulerHarness([to_node("a1"), to_node("b1")], web, a_service("big"), host=host).seen()

    def applies(waiting):
        guard = ScoreGuard(view, SimpleNamespace(is_emptying=False, trigger=Trigger("pending", waiting=waiting)))
        guard.proposer = "mover"
        return guard.applies("web")

    assert (applies({}), applies({"big": 1})) == (True, False)


def test_a_planner_of_whole_groups_keeps_its_nodes_if_it_declines_those_of_a_score():
    plugins = {"p": SimpleNamespace(swarmlab_score=hookimpl(lambda node: node.id == "c1"))}
    web, nodes = a_service("web", cpus=1), [*map(to_node, ("a1", "b1", "b2", "c1"), (8, 8, 8, 16))]
    harness = SchedulerHarness(nodes, web, tasks_of(web, 10), host=Host(AllOrNothing(), plugins, strict=True))
    assert +Counter(harness.on()) == {"a1": 8, "b1": 2}


def test_a_later_group_gets_another_device_if_a_correction_has_taken_its_own():
    class OnFirstFree(Tight):
        def place_group(self, group, view):
            counts = fill(np.arange(len(view.nodes)), view.capacity(group), group.count)
            return Placement.of(group.id, counts, {"gpu": tuple((at,) for count in counts for at in range(count))})

    web = a_service("web", generic="gpu_any=600", preferences=[ZONE])
    zed = a_service("zed", generic="gpu_any=700", constraints=["node.id==b1"])
    nodes = [a_node(name, generic="gpu_0=1000,gpu_1=1000", labels={"zone": name[0]}) for name in ("a1", "b1")]
    harness = SchedulerHarness(nodes, web, zed, host=Host(OnFirstFree(), strict=True))
    harness.create(*tasks_of(web, 2), *tasks_of(zed, 1))
    found = {
        (task.node_id, api.format_generic_resources(task.assigned_generic_resources)) for task in harness.view.tasks()
    }
    assert found == {("a1", "gpu_0=600"), ("b1", "gpu_0=600"), ("b1", "gpu_1=700")}
