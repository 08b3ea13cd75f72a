"""A correction keeps what a batch planner has decided, and a scale-down what a score protects."""

import random
from collections import Counter
from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace
from swarmlab_strategies.spread import Spread
from test_precedence import ZONE, BatchWithoutC, Tight, count_zones, make_room, place_web, to_node
from test_scale_down import on_nodes
from test_scale_down_rules import (
    count_calls,
    hooks,
    one_in_each_zone,
    one_in_each_zone_by_columns,
    remove,
    shrink_unequal,
    term,
)

from swarmlab import api
from swarmlab.plugin import Placement, Plan, Trigger, fill, hookimpl, level
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement.correction import PlacementCorrection, to_counts
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.rebalancer.guards.score_guard import ScoreGuard
from swarmlab.scheduling.scheduler.removal.holder_scores import MAX_SCORED
from swarmlab.scheduling.scheduler.removal.replica_scores import ReplicaScorer
from swarmlab.scheduling.scheduler.removal.scale_down import choose_removals
from swarmlab.scheduling.scheduler.views import view as scheduler_view
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of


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


def one_in_each_zone_or_above_the_mean(group, nodes):
    """Each removal changes this score for all nodes."""
    return one_in_each_zone_by_columns(group, nodes) - nodes.cpu_free.mean() / 10**9


def test_the_last_replica_of_a_zone_lends_its_score_to_no_other_node():
    sizes = {"a1": 4, "a2": 3, "c1": 2} | {f"b{number}": 4 for number in range(20)}
    left = shrink_unequal(one_in_each_zone_or_above_the_mean, sizes, dict.fromkeys(sizes, 1), 3)
    assert {name[0] for name in left} == {*"abc"}


@pytest.mark.search(20, quick=3)
def test_no_scale_down_on_many_nodes_empties_a_protected_zone(seed):
    rng, zones = random.Random(seed), [*"abcdefghijkl"]
    others = rng.choices(zones, [rng.choice((1, 1, 20)) for _ in zones], k=28)
    counts = {zone + str(number): rng.choice((1, 1, 2)) for number, zone in enumerate(zones + others)}
    sizes = {name: rng.choice((2, 6, 6, 14)) for name in counts}
    left = shrink_unequal(one_in_each_zone_or_above_the_mean, sizes, counts, len(zones))
    assert sorted(name[0] for name in left) == zones


@pytest.mark.parametrize("score", [lambda held: -held, lambda held: 1 / (1 + held)], ids=["linear", "convex"])
def test_one_node_stands_for_its_zone_under_a_smooth_score(score):
    counts = {zone + str(number): 3 for zone in "ab" for number in range(10)}
    zones = np.arange(2).repeat(10)
    _, calls = count_calls(lambda tasks: score(np.bincount(zones, tasks))[zones], counts, 40)
    assert calls <= MAX_SCORED + 3 * 20


def test_a_batch_counts_no_starting_replica_for_a_protected_zone():
    counts, web = {f"{zone}{number}": 20 for zone in "ab" for number in range(15)} | {"c1": 1}, a_service("web", cpus=1)
    tasks = on_nodes(web, *Counter(counts).elements())
    tasks.append(a_task("late", web, node="c2", slot=999, state=api.TaskState.STARTING))
    host = Host(Spread(), {"p": hooks(score=one_in_each_zone_by_columns)}, strict=True)
    harness = SchedulerHarness(
        [to_node(name, 64 if name < "c" else 2) for name in (*counts, "c2")], web, tasks, host=host
    )
    context, slots = ServiceContext(web, harness.view, harness.now), {task.slot: [task] for task in tasks}
    removals = choose_removals(context, slots, 100, harness.seen(host), host)
    assert [task.node_id for task in tasks if task.slot not in removals and task.node_id > "c"] == ["c1"]


def test_a_scale_down_by_terms_alone_takes_no_branch_for_scores(monkeypatch):
    monkeypatch.setattr(ReplicaScorer, "_find_nonlocal", None)
    assert remove({"a1": 2, "b1": 2}, 2, labels=term("node.id==b1 decides=yes"))[0] == {"b1": 2}


def test_a_planner_that_computes_its_own_room_is_not_blamed_after_a_correction():
    web, other = (a_service(name, cpus=1, preferences=[ZONE]) for name in ("web", "zed"))
    nodes = [*map(to_node, ("a1", "b1", "b2", "c1"), (3, 1, 1, 1))]
    harness = SchedulerHarness(nodes, web, other, host=Host(OwnRoom(), strict=True))
    harness.create(*tasks_of(web, 2), *tasks_of(other, 2))
    assert [[*count_zones(harness, name).values()] for name in ("web", "zed")] == [[1, 1], [1, 1]]


def test_tasks_that_a_planner_declines_everywhere_go_to_nodes_of_its_plan():
    web = a_service("web", cpus=1, preferences=[ZONE])
    view = SchedulerHarness([*map(to_node, ("a1", "b1", "c1"), (16, 16, 16))], web).seen()
    group, limit = view.group_of(web.id, 9), np.array([9, 4, 9])
    correction = PlacementCorrection(
        group, Placement.of(group.id, [3, 6, 0]), lambda *_: Plan(), packs=False, limit=limit
    )
    assert to_counts(correction.run(view, None), 3).tolist() == [5, 4, 0]


def test_a_planner_that_reads_no_free_resources_is_not_blamed_after_a_correction():
    class ByCount(Tight):
        def place_group(self, group, view):
            room = view.nodes.cpu_total // 10**9 - view.nodes.tasks
            return Placement.of(group.id, fill(np.arange(len(room)), room, group.count))

    web, other = (a_service(name, cpus=1, preferences=[ZONE]) for name in ("web", "zed"))
    nodes = [*map(to_node, ("a1", "b1", "c1"), (4, 1, 1))]
    harness = SchedulerHarness(nodes, web, other, host=Host(ByCount(), strict=True))
    harness.create(*tasks_of(web, 2), *tasks_of(other, 3))
    assert sum(count_zones(harness, "zed").values()) == 3
