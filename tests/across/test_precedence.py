"""The rules of a service under each form of strategy, and in moves. The oracles read only the placement."""

import itertools
import random
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import numpy as np
import pytest
from msgspec.structs import replace
from plugin_host.test_plugin_faults import CallRunner, Plain, plugin
from rule_matrix import HEAD, NAIVE

from swarmlab import api
from swarmlab.formats.kubernetes.rules import POD_LABEL, PodRules, to_label
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD
from swarmlab.plugin import (
    FAILURES,
    Limit,
    Placement,
    Plan,
    Scores,
    SortingStrategy,
    Strategy,
    Trigger,
    fill,
    fill_nodes,
    hookimpl,
    place_in_turn,
)
from swarmlab.plugin_host.calls.round_pause import MAX_ROUND_TIME
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import room_targets
from swarmlab.sim import run_scenario
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, conformance, plan_rebalance, tasks_of

ZONE, RACK = "node.labels.zone", "node.labels.rack"


def to_node(name, cpus=64):
    """The first letter of the name is the zone, and the second one the rack."""
    return a_node(name, cpus=cpus, labels={"zone": name[0], "rack": name[1]})


def load(tmp_path, name, *plugins):
    if name in NAIVE:
        (file := tmp_path / "own.py").write_text(HEAD + NAIVE[name])
    return Host.load(str(file) if name in NAIVE else name, plugins, strict=True)


def break_node(harness, service, node):
    for number in range(FAILURES):
        name = f"failed-{node}-{number}"
        harness.create(a_task(name, service, node=node, slot=900 + number, state=api.TaskState.RUNNING))
        harness.report(name, api.TaskState.FAILED)


def run_on(service, nodes):
    state = api.TaskState.RUNNING
    return [a_task(f"old-{slot}", service, node=node, slot=slot, state=state) for slot, node in enumerate(nodes, 500)]


def count_zones(harness, service="web"):
    return Counter(name[0] for name in Counter(harness.on(service)).elements())


class Tight(Strategy):
    """A batch planner that reads no rule. Each call takes 50 ms of its `runner`."""

    name, aim = "tight", "pack"
    runner = None

    def place(self, groups, view):
        if self.runner:
            self.runner.clock.go_on(50 * api.MILLISECOND)
        return place_in_turn(groups, view, self.place_group)

    def place_group(self, group, view):
        return Placement.of(
            group.id, fill(view.nodes.cpu_free.argsort(kind="stable"), view.capacity(group), group.count)
        )


class Filling(Tight):
    def place_group(self, group, view):
        return fill_nodes(group, view, (view.nodes.cpu_free,))


class Oracle(NamedTuple):
    """Judges placements, each as {node: tasks}. `levels`: the number of spread preferences."""

    sizes: dict[str, int]
    levels: int
    failing: list[str]

    def count(self, held, domain):
        return sum(tasks for name, tasks in held.items() if name.startswith(domain))

    def list_best(self, held):
        """Return the nodes that the order of the manual leaves for the next task."""
        best = [name for name, size in self.sizes.items() if held[name] < size]
        for depth in range(1, self.levels + 1):
            counts = {name[:depth]: self.count(held, name[:depth]) for name in best}
            least = {own: min(counts[other] for other in counts if other[:-1] == own[:-1]) for own in counts}
            best = [name for name in best if counts[name[:depth]] == least[name[:depth]]]
        return [name for name in best if name not in self.failing] or best

    def can_reach(self, start, end):
        """Return whether tasks that each take one of the best nodes lead from `start` to `end`."""
        states = [start]
        for _ in range(end.total() - start.total()):
            grown = [held + Counter([name]) for held in states for name in self.list_best(held)]
            states = [*{frozenset(held.items()): held for held in grown if held <= end}.values()]
        return bool(states)

    def can_improve(self, start, end):
        """Return whether a new task has a better healthy node with room."""
        targets = [name for name, size in self.sizes.items() if end[name] < size and name not in self.failing]
        for source, target in itertools.product(end - start, targets):
            rest = end - Counter([source])
            depths = range(1, min(self.levels, 2 if source[0] == target[0] else 1) + 1)
            here, there = ([self.count(rest, name[:depth]) for depth in depths] for name in (source, target))
            if (here, source in self.failing) > (there, False):
                return True
        return False


@pytest.mark.search(6, quick=2)
@pytest.mark.parametrize("strategy", [*NAIVE, "spread", "random", "kube"])
def test_new_tasks_keep_the_order_of_the_rules(strategy, seed, tmp_path):
    rng = random.Random(seed)
    sizes = {
        f"{rng.choice('abc')}{rng.choice('12')}-{number}": rng.randint(1, 6) for number in range(rng.randint(2, 9))
    }
    levels = rng.randint(0, 2)
    web = a_service("web", cpus=1, preferences=(ZONE, RACK)[:levels])
    old, failing = rng.sample([*sizes], 2), rng.sample([*sizes], rng.randint(0, 2))
    plugins = [tmp_path / "open.py"] if rng.random() < 0.3 else []  # With a filter, each task takes a step.
    for file in plugins:
        file.write_text(f"{HEAD}@hookimpl\ndef swarmlab_filter(node): return True")
    host = load(tmp_path, strategy, *map(str, plugins))
    harness = SchedulerHarness([*map(to_node, sizes, sizes.values())], web, run_on(web, old), host=host)
    for name in failing:
        break_node(harness, web, name)
    harness.create(*tasks_of(web, count := rng.randint(1, 12)))

    held = harness.on("web")
    assert sum(held.values()) == min(2 + count, sum(sizes.values()))
    oracle = Oracle(sizes, levels, failing)
    start, end = Counter(old), +Counter(held)
    assert not oracle.can_improve(start, end) or oracle.can_reach(start, end), f"{start} to {end} for {oracle}"


def test_a_corrected_plan_packs_as_tightly_as_fill_nodes_and_only_it_gets_a_note():
    web, found = a_service("web", cpus=1, preferences=[ZONE]), []
    for strategy in (Tight(), Filling()):
        nodes = [to_node(f"{zone}{number}", 4) for zone in "abc" for number in range(3)]
        harness = SchedulerHarness(nodes, web, tasks_of(web, 12), host=Host(strategy, strict=True))
        found.append((harness.on(), [text for _, text in harness.host.list_notes()]))
    (corrected, [note]), (filled, no_notes) = found
    assert (+Counter(corrected), corrected, no_notes) == ({"a0": 4, "b0": 4, "c0": 4}, filled, [])
    assert note == "the host corrected its plan for web (spread preference); use fill_nodes"


class Proportional(Tight):
    """Divides a group among the nodes with room, in proportion to their CPUs."""

    name, aim = "proportional", "spread"

    def place_group(self, group, view):
        weights = view.nodes.cpu_total / 10**9 * (view.capacity(group) > 0)
        ends = np.rint(weights.cumsum() * group.count / max(weights.sum(), 1)).astype(int)
        return Placement.of(group.id, np.diff(ends, prepend=0))


class InPairs(Tight):
    def place_group(self, group, view):
        return super().place_group(replace(group, count=group.count // 2 * 2), view)


class OnlyWhole(Tight):
    def place_group(self, group, view):
        return super().place_group(replace(group, count=group.count * (group.count >= 10)), view)


class Patient(Tight):
    def place(self, groups, view):
        if sum(group.count for group in groups) < 10:
            return Plan(retry_at=api.after(view.now, api.HOUR))
        return super().place(groups, view)


class Never(Tight):
    """Agrees only to the whole group, and only while it gets all nodes."""

    def place_group(self, group, view):
        return super().place_group(replace(group, count=group.count * int(view.capacity(group).all())), view)


def place_web(host, sizes, count):
    web = a_service("web", cpus=1, preferences=[ZONE])
    return SchedulerHarness([*map(to_node, sizes, sizes.values())], web, tasks_of(web, count), host=host)


@pytest.mark.parametrize("has_filter", [False, True])
@pytest.mark.parametrize("strategy", [InPairs, OnlyWhole, Patient])
def test_a_correction_places_all_that_a_planner_of_whole_groups_has_agreed_to(strategy, has_filter):
    plugins = {"open": SimpleNamespace(swarmlab_filter=hookimpl(lambda node: True))} if has_filter else {}
    harness = place_web(Host(strategy(), plugins, strict=True), dict.fromkeys(("a1", "a2", "b1", "b2"), 16), 10)
    assert +Counter(harness.on()) == {"a1": 5, "b1": 5}


def test_a_planner_that_declines_each_single_zone_keeps_the_nodes_of_its_plan():
    harness = place_web(Host(Never(), strict=True), dict.fromkeys(("a1", "a2", "b1", "b2"), 16), 10)
    assert +Counter(harness.on()) == {"a1": 10}


def test_a_correction_keeps_the_proportions_within_each_zone():
    harness = place_web(Host(Proportional(), strict=True), {"a1": 32, "a2": 64, "b1": 8, "b2": 16}, 12)
    assert harness.on() == {"a1": 2, "a2": 4, "b1": 2, "b2": 4}


def test_a_correction_calls_the_planner_once_for_each_zone():
    class Counting(Tight):
        calls = 0

        def place(self, groups, view):
            self.calls += 1
            return super().place(groups, view)

    harness = place_web(Host(strategy := Counting(), strict=True), dict.fromkeys(("a1", "b1", "c1"), 300), 300)
    assert (count_zones(harness), strategy.calls) == (dict.fromkeys("abc", 100), 1 + 3)


class BatchWithoutC(Tight):
    def place_group(self, group, view):
        room = view.capacity(group) * (view.nodes.label("zone") != "c")
        return Placement.of(group.id, fill(np.arange(len(room)), room, group.count))


class PlainWithoutC(Strategy):
    name = "plain"

    def place(self, nodes):
        return next((node for node in nodes if node.labels["zone"] != "c"), None)


@pytest.mark.parametrize("strategy", [BatchWithoutC, PlainWithoutC])
def test_the_preference_holds_among_the_zones_that_a_strategy_accepts(strategy):
    harness = place_web(Host(strategy(), strict=True), dict.fromkeys(("a1", "b1", "c1"), 16), 10)
    assert count_zones(harness) == {"a": 5, "b": 5}


def test_the_share_of_a_declined_zone_goes_to_the_rest_of_the_plan():
    class ThreeOnEach(Tight):
        def place_group(self, group, view):
            room = np.minimum(view.capacity(group), 3) * (view.nodes.label("zone") != "c")
            return Placement.of(group.id, fill(np.arange(len(room)), room, group.count))

    harness = place_web(Host(ThreeOnEach(), strict=True), dict.fromkeys(("a1", "a2", "c1"), 16), 6)
    assert harness.on() == {"a1": 3, "a2": 3, "c1": 0}


def test_a_zone_that_a_planner_declines_for_the_whole_group_is_offered_once():
    offers = []

    class Noting(BatchWithoutC):
        def place_group(self, group, view):
            offers.append((group.count, (view.capacity(group) > 0).tolist()))
            return super().place_group(group, view)

    web = a_service("web", cpus=1, preferences=[ZONE])
    objects = [to_node("a1"), to_node("c1")], web, run_on(web, ["a1"] * 4), tasks_of(web, 3)
    harness = SchedulerHarness(*objects, host=Host(Noting(), strict=True))
    assert (count_zones(harness), offers) == ({"a": 7}, [(3, [True, True]), (3, [False, True])])


@pytest.mark.parametrize(
    ("before", "liked", "offers"),
    [
        (["b1", "c1", "c1"], "", [["a1"], ["b1"], ["c1"]]),
        ([], "", [["a1", "b1", "c1"]]),
        ([], "b1", [["b1"], ["a1", "b1", "c1"]]),
    ],
)
def test_a_strategy_gets_no_nodes_again_that_it_has_declined(before, liked, offers):
    found = []

    class Declining(Strategy):
        name = "declining"

        def place(self, nodes):
            found.append([node.id for node in nodes])
            return nodes[0] if found[-1] == ["c1"] else None

    web = a_service("web", preferences=[ZONE])
    harness = SchedulerHarness([*map(to_node, ("a1", "b1", "c1"))], web, run_on(web, before))
    plugins = {"p": plugin("swarmlab_score", lambda node: node.id == liked)} if liked else {}
    view = harness.seen(host := Host(Declining(), plugins, strict=True))
    host.place_alone(host.strategy, view.group_of("web"), view)
    assert found == offers


def test_only_a_group_that_breaks_a_rule_as_a_whole_is_corrected():
    class InParts(Tight):
        def place(self, groups, view):
            return Plan(tuple(Placement.of(groups[0].id, counts) for counts in ([2, 0], [0, 2])))

    harness = place_web(Host(InParts(), strict=True), {"a1": 8, "b1": 8}, 4)
    assert (count_zones(harness), [*harness.host.list_notes()]) == ({"a": 2, "b": 2}, [])


def test_an_estimate_corrects_no_plan():
    host = Host(Tight(), strict=True)
    host.is_estimate = True
    assert count_zones(place_web(host, {"a1": 8, "b1": 8}, 4)) == {"a": 4}


def test_a_planner_of_whole_groups_chooses_among_the_nodes_that_a_score_prefers():
    strategy, web = OnlyWhole(), a_service("web", cpus=1)
    host = Host(strategy, {"p": plugin("swarmlab_score", lambda node: node.labels["zone"] == "b")}, strict=True)
    harness = SchedulerHarness([*map(to_node, ("a1", "b1", "b2"))], web, tasks_of(web, 10), host=host)
    assert +Counter(harness.on()) == {"b1": 10}


@pytest.mark.parametrize(("strategy", "notes"), [(Tight, 1), (Filling, 0)])
def test_fill_nodes_avoids_a_failing_node_without_a_correction(strategy, notes):
    web = a_service("web", cpus=1)
    harness = SchedulerHarness([to_node("a1", 2), to_node("a2")], web, host=Host(strategy(), strict=True))
    break_node(harness, web, "a1")
    harness.create(*tasks_of(web, 2))
    assert harness.on() == {"a1": 0, "a2": 2}
    assert ["(recent failures)" in text for _, text in harness.host.list_notes()] == [True] * notes


@pytest.mark.parametrize(("strategy", "is_reported"), [("batch-pack", True), ("sort-pack", False)])
def test_plugin_check_reports_a_correction(strategy, is_reported, tmp_path):
    (file := tmp_path / "own.py").write_text(HEAD + NAIVE[strategy])
    report = conformance(str(file), cases=20, checks=["contract"])
    assert (report.passed, "use fill_nodes" in report.warning) == (True, is_reported)


def test_plugin_check_reports_no_correction_beside_a_failed_check(tmp_path):
    (file := tmp_path / "own.py").write_text("""
from swarmlab.plugin import Placement, Strategy, fill, place_in_turn
class Own(Strategy):
    name = "own"
    def place(self, groups, view):
        return place_in_turn([group for group in groups if group.count > 1], view, self.place_group)
    def place_group(self, group, view):
        order = view.nodes.cpu_free.argsort(kind="stable")
        return Placement.of(group.id, fill(order, view.capacity(group), group.count))
""")
    report = conformance(str(file), cases=20, checks=["contract", "all-placed"])
    assert ([bool(each.broken) for each in report.results], "use fill_nodes" in report.warning) == (
        [False, True],
        False,
    )


def test_the_shortcut_for_a_single_task_avoids_a_failing_node():
    class First(SortingStrategy):
        name, is_stateless = "first", True

        def sort_keys(self, group, view):
            return (view.nodes.cpu_free,)

    web = a_service("web")
    harness = SchedulerHarness([to_node("a1"), to_node("a2")], web, host=Host(First(), strict=True))
    break_node(harness, web, "a1")
    view = harness.seen()
    [placement] = harness.host.place_alone(harness.host.strategy, view.group_of("web"), view)
    assert placement.nodes.tolist() == [1]


def test_a_correction_leaves_pending_what_the_plan_has_left_beside_free_room():
    class Modest(Tight):
        def place_group(self, group, view):
            return Placement.of(group.id, fill(np.arange(3), view.capacity(group), min(3, group.count)))

    web = a_service("web", preferences=[ZONE])
    nodes = [to_node(f"{zone}1") for zone in "abc"]
    harness = SchedulerHarness(nodes, web, tasks_of(web, 6), host=Host(Modest(), strict=True))
    assert count_zones(harness) == dict.fromkeys("abc", 1)


def test_a_later_group_is_checked_again_in_the_room_that_a_correction_leaves():
    """The plan fills a1 with web. So zed on b1 is right, until two tasks of web leave a1."""
    web, other = (a_service(name, cpus=1, preferences=[ZONE]) for name in ("web", "zed"))
    harness = SchedulerHarness([to_node("a1", 4), to_node("b1", 8)], web, other, host=Host(Tight(), strict=True))
    harness.create(*tasks_of(web, 4), *tasks_of(other, 4))
    assert count_zones(harness) == count_zones(harness, "zed") == {"a": 2, "b": 2}


def test_a_share_gets_another_node_if_a_correction_has_used_the_planned_one():
    """The plan has the share of zone b for zed on b1. The correction of web takes half of that node."""

    class LateForB2(Tight):
        def place_group(self, group, view):
            return Placement.of(group.id, fill(np.array([0, 1, 3, 2]), view.capacity(group), group.count))

    web, other = (a_service(name, cpus=1, preferences=[ZONE]) for name in ("web", "zed"))
    nodes = [*map(to_node, ("a1", "b1", "b2", "c1"), (3, 2, 8, 8))]
    harness = SchedulerHarness(nodes, web, other, host=Host(LateForB2(), strict=True))
    harness.create(*tasks_of(web, 3), *tasks_of(other, 6))
    assert harness.on("zed") == {"a1": 2, "b1": 1, "b2": 1, "c1": 2}


@pytest.mark.parametrize(("trades", "zones"), [(False, {"a": 1, "b": 1}), (True, {"b": 2})])
def test_only_a_strategy_that_trades_may_leave_the_emptiest_domain_to_a_later_group(trades, zones):
    class Reserving(Tight):
        trades_preferences = trades

        def place_group(self, group, view):
            order = np.array([1, 0] if group.service == "web" else [0, 1])
            return Placement.of(group.id, fill(order, view.capacity(group), group.count))

    web, other = a_service("web", cpus=1, preferences=[ZONE]), a_service("zed", cpus=1)
    harness = SchedulerHarness([to_node("a1", 1), to_node("b1")], web, other, host=Host(Reserving(), strict=True))
    harness.create(*tasks_of(web, 2), *tasks_of(other, 1))
    assert count_zones(harness) == zones
    assert count_zones(harness, "zed") == {"a" if trades else "b": 1}


@pytest.mark.parametrize(("services", "replicas"), [(1, 24), (20, 12)])
def test_a_live_round_pauses_its_corrections(services, replicas):
    zones = "abcdefghijkl"
    strategy = Tight()
    strategy.runner = CallRunner()
    all_ = [a_service(f"s{number}", cpus=0.1, preferences=[ZONE]) for number in range(services)]
    host = Host(strategy, fallback=Plain(), watch=strategy.runner)
    harness = SchedulerHarness([to_node(f"{zone}1") for zone in zones], all_, host=host, hurried=True)
    harness.create(*(task for service in all_ for task in tasks_of(service, replicas)))
    assert 0 < sum(harness.on().values()) < 24
    harness.pass_time(api.MINUTE)
    assert [count_zones(harness, each.id) for each in all_] == [dict.fromkeys(zones, replicas // 12)] * services
    assert {record.fields["strategy"] for record in harness.records if record.name == "placed"} == {"tight"}


def test_a_live_round_that_completes_a_slow_correction_needs_no_rest():
    class SlowInB(Tight):
        def place_group(self, group, view):
            if not view.capacity(group)[0]:
                runner.clock.go_on(MAX_ROUND_TIME + 1)
            return super().place_group(group, view)

    runner, web, other = CallRunner(), a_service("web", preferences=[ZONE]), a_service("zed")
    host = Host(SlowInB(), fallback=Plain(), watch=runner)
    harness = SchedulerHarness([to_node("a1"), to_node("b1")], web, other, host=host, hurried=True)
    harness.create(*tasks_of(web, 4))
    harness.create(*tasks_of(other, 1))
    assert (count_zones(harness), count_zones(harness, "zed")) == ({"a": 2, "b": 2}, {"a": 1})


@pytest.mark.parametrize(("preferences", "is_paused"), [([ZONE], True), ([], False)])
def test_steps_that_follow_a_plan_pause_only_after_a_correction(preferences, is_paused):
    runner = CallRunner()

    def slow_for_zed(group):
        runner.clock.go_on(50 * api.MILLISECOND * (group.service_name == "zed"))

    web, other = a_service("web", preferences=preferences), a_service("zed")
    host = Host(Tight(), {"rule": plugin("swarmlab_filter", slow_for_zed)}, fallback=Plain(), watch=runner)
    harness = SchedulerHarness([to_node("a1"), to_node("b1")], web, other, host=host, hurried=True)
    harness.create(*tasks_of(web, 2), *tasks_of(other, 20))
    assert (sum(harness.on("web").values()), sum(harness.on("zed").values()) < 20) == (2, is_paused)


@pytest.mark.parametrize(("hook", "zones"), [("swarmlab_filter", {}), ("swarmlab_limit", {"a": 2, "b": 2})])
def test_a_rule_that_fails_in_a_correction_places_nothing_without_it(hook, zones):
    def fails_beside_zone_b(group, nodes):
        if group.service_name == "web" and nodes.tasks_of(group.service)[1]:
            raise KeyError("tier")

    web, shop = a_service("web", cpus=1, preferences=[ZONE]), a_service("shop")
    host = Host(Tight(), {"rule": plugin(hook, fails_beside_zone_b)}, fallback=Plain(), watch=CallRunner())
    harness = SchedulerHarness([to_node(f"{zone}1") for zone in "abc"], web, shop, host=host, hurried=True)
    harness.create(*tasks_of(web, 6), *tasks_of(shop, 2))
    assert (count_zones(harness), sum(harness.on("shop").values())) == (zones, 2)
    assert {record.fields["plugin"] for record in harness.records if record.name == "plugin-failed"} == {"rule"}


@pytest.mark.parametrize("strategy", ["kube", "spread", "score-spread", "batch-spread", "place-pack", "optimal"])
def test_pods_leave_a_failing_node_except_under_the_rules_of_kube_scheduler(strategy, tmp_path):
    labels = {POD_LABEL: to_label(PodRules(controller="ReplicaSet/web")), DEFAULT_SPREAD: "true"}
    web = a_service("web", 4, cpus=1, labels=labels)
    harness = SchedulerHarness([to_node("a1", 4), to_node("a2", 8)], web, host=load(tmp_path, strategy))
    break_node(harness, web, "a1")
    harness.create(*tasks_of(web, 4))
    assert (harness.on()["a1"] > 0) == (strategy == "kube")


# Moves


def plan(before, moves, plugins=None, failing=(), **asks):
    """Return the plan for these (source, target), which a plugin proposes without reading any rule."""

    def propose(cluster):
        tasks = {node.id: node.tasks for node in cluster.nodes}
        return [tasks[source].pop().move_to(target) for source, target in moves]

    web = a_service("web", sum(before.values()), **asks)
    mover = SimpleNamespace(swarmlab_rebalance=hookimpl(propose, specname="swarmlab_rebalance"), aim="none")
    for name, function in (plugins or {}).items():
        setattr(mover, name, hookimpl(function))
    host = Host(Host.load("spread").strategy, {"mover": mover}, strict=True)
    harness = SchedulerHarness([*map(to_node, before)], web, run_on(web, Counter(before).elements()), host=host)
    harness.pass_time(api.HOUR)
    for name in failing:
        break_node(harness, web, name)
    return plan_rebalance(harness)


@pytest.mark.parametrize(
    ("before", "target", "is_made"),
    [
        ({"a1": 2, "b1": 1}, "b1", True),
        ({"a1": 1, "b1": 1}, "b1", False),
        ({"a1": 2, "b1": 2}, "b1", False),
        ({"a1": 1, "a2": 1, "b1": 1}, "a2", False),
        ({"a1": 2, "a2": 1, "b1": 1}, "a2", True),
        ({"a1": 1, "a2": 1, "b1": 1, "b2": 0}, "b1", False),
        ({"a1": 1, "a2": 1, "b1": 1, "b2": 0}, "b2", True),
    ],
)
@pytest.mark.parametrize("plugins", [{}, {"swarmlab_score": lambda node: node.id == "a1"}], ids=["", "own-score"])
def test_a_move_may_overrule_the_score_of_its_author_but_no_spread_preference(plugins, before, target, is_made):
    found = plan(before, [("a1", target)], plugins, preferences=[ZONE, RACK])
    refusal = f"the target is less preferred, by spread={ZONE}, spread={RACK}"
    refusal += "; to empty host-a1, pause that node" * (before["a1"] == 1)
    assert (len(found.moves), [str(move.why) for move in found.refused]) == ((1, []) if is_made else (0, [refusal]))


@pytest.mark.parametrize(("failing", "refusals"), [("a1", []), ("a2", ["its tasks have failed there repeatedly"])])
def test_no_move_goes_to_a_failing_node(failing, refusals):
    found = plan({"a1": 3, "a2": 0}, [("a1", "a2")], failing=[failing])
    assert (len(found.moves), [str(move.why) for move in found.refused]) == (1 - len(refusals), refusals)


def test_the_score_of_a_strategy_that_also_moves_is_not_marked():
    class Moving(Strategy):
        name = "moving"

        def score(self, nodes):
            return Scores(np.zeros(len(nodes)))

        def rebalance(self, view, trigger):
            return None

    harness = SchedulerHarness([to_node("a1")], a_service("web"), host=Host(Moving(), strict=True))
    view = harness.seen()
    assert [part.only_places for part in view.score_parts(view.group_of("web"))] == [False]


def test_without_pending_tasks_no_move_stacks_a_zone_for_another_move():
    found = plan({"a1": 1, "a2": 1, "b1": 2}, [("a1", "b1"), ("a2", "a1")], preferences=[ZONE])
    assert [(move.source, move.to) for move in found.refused] == [("a1", "b1")]


def test_a_task_that_must_leave_may_worsen_a_spread_preference():
    found = plan({"a1": 1, "b1": 1}, [("a1", "b1")], preferences=[ZONE], constraints=[f"{ZONE}==b"])
    assert len(found.moves) == 1


def two_in_a_zone(group, nodes):
    zones, names = nodes.domain("zone")
    return Limit(zones, 2 - np.bincount(zones, nodes.tasks_of(group.service), len(names)).astype(int), "two")


@pytest.mark.parametrize(
    "rule",
    [
        {"max_replicas": 2},
        {"plugins": {"swarmlab_limit": two_in_a_zone}},
        {"max_replicas": 9, "plugins": {"swarmlab_limit": two_in_a_zone}},
    ],
    ids=["replicas", "limit", "both"],
)
def test_a_task_that_leaves_frees_its_place_under_a_limit_only_for_the_next_round(rule):
    found = plan({"a1": 0, "b1": 1, "c1": 1, "d1": 1}, [("b1", "a1"), ("c1", "b1"), ("d1", "b1")], **rule)
    assert [move.round for move in found.moves] == [1, 1, 2]


def test_a_move_within_the_domain_of_a_limit_takes_none_of_its_room():
    found = plan({"a1": 1, "a2": 0, "b1": 1, "b2": 0}, [("a1", "a2"), ("b1", "a2")], {"swarmlab_limit": two_in_a_zone})
    assert [move.round for move in found.moves] == [1, 1]


@pytest.mark.slow
@pytest.mark.parametrize("mover", ["rebalance", "optimal-moves"])
def test_the_score_of_a_strategy_that_only_places_holds_back_no_move(mover, tmp_path):
    """It prefers a1 by far."""
    text = "class Own(Strategy):\n    name = 'own'\n    def score(self, node): return 1000 * (node.id == 'a1')"
    (file := tmp_path / "own.py").write_text(HEAD + text)
    services = [a_service(name, 2, cpus=cpus) for name, cpus in (("big", 16), ("web", 16))]
    state = api.TaskState.RUNNING
    tasks = [
        a_task(f"{each.id}{slot}", each, node=node, slot=slot, state=state)
        for each in services
        for slot, node in enumerate(("a1", "a2"), 1)
    ]
    host = Host.load(str(file), mover=mover, strict=True)
    host.strategy.aim = "none"
    harness = SchedulerHarness([*map(to_node, ("a1", "a2", "a3", "a4"))], services, tasks, host=host)
    harness.pass_time(api.HOUR)
    assert sorted(move.source for move in plan_rebalance(harness).moves) == ["a1", "a2"]


def make_room(sizes, before, moves, *, pending_labels=None, preferences=(ZONE,)):
    """Return the (source, target) of the plan for a pending task of 4 CPUs. A plugin proposes `moves` for web."""

    def propose(cluster):
        return [next(node for node in cluster.nodes if node.id == source).tasks[0].move_to(to) for source, to in moves]

    web = a_service("web", len(before), cpus=1, preferences=preferences)
    big = a_service("big", cpus=4, labels=pending_labels)
    mover = SimpleNamespace(swarmlab_rebalance=hookimpl(propose, specname="swarmlab_rebalance"), aim="none")
    built_in = Host.load("spread", ["affinity"])
    host = Host(built_in.strategy, built_in.hooks.plugins | {"mover": mover}, strict=True)
    objects = [*map(to_node, sizes, sizes.values())], web, big, run_on(web, before), tasks_of(big, 1)
    harness = SchedulerHarness(*objects, host=host)
    harness.pass_time(api.HOUR)
    return [(move.source, move.to) for move in plan_rebalance(harness, Trigger("pending", waiting={"big": 1})).moves]


@pytest.mark.parametrize(
    ("sizes", "moves", "made"),
    [
        pytest.param({"a1": 4, "a2": 2, "b1": 3}, [("a1", "b1")], [("a1", "a2")], id="own zone has room"),
        pytest.param({"a1": 4, "b1": 3}, [("a1", "b1")], [("a1", "b1")], id="must leave"),
        pytest.param({"a1": 3, "b1": 3}, [("a1", "b1")], [], id="makes no room"),
    ],
)
def test_a_move_that_makes_room_stacks_a_zone_only_if_it_must(sizes, moves, made):
    assert make_room(sizes, ["a1", "b1"], moves) == made


def test_a_better_target_takes_no_room_from_the_pending_task():
    chain = [("a1", "b1"), ("a2", "a1")]
    assert make_room({"a1": 1, "a2": 4, "b1": 3}, ["a1", "a2", "b1"], chain) == chain


def test_a_move_may_stack_a_zone_to_make_room_for_another_move():
    chain = [("a1", "b1"), ("a2", "a1")]
    assert make_room({"a1": 1, "a2": 4, "b1": 3}, ["a1", "a2", "b1", "b1"], chain) == chain


def test_a_move_may_stack_a_zone_to_open_another_node_to_the_pending_task():
    apart, moves = {"swarmlab.affinity.a": "service!=web domain=zone"}, [("a1", "b1")]
    assert make_room({"a1": 1, "a2": 4, "b1": 3}, ["a1", "b1"], moves, pending_labels=apart) == moves


def test_a_needless_move_stacks_no_zone_in_a_plan_that_makes_room():
    moves = [("a1", "b1"), ("c1", "b1")]
    assert make_room({"a1": 4, "b1": 3, "c1": 1}, ["a1", "b1", "c1"], moves) == moves[:1]


def test_a_move_of_a_service_without_rules_keeps_its_target_without_a_ranking(monkeypatch):
    monkeypatch.setattr(room_targets, "rank_targets", None)
    moves = [("a1", "b1")]
    assert make_room({"a1": 4, "a2": 2, "b1": 3}, ["a1", "b1"], moves, preferences=[]) == moves


def test_a_budget_leaves_no_half_of_a_pair_that_stacks_a_zone(tmp_path):
    """`rebalance` wants both replicas of s0 to change zones. The budget allows only one of the two moves."""
    sizes = {"a0": 4, "a1": 16, "b0": 4, "b1": 16, "b2": 16}
    joining = {"b3": 16, "a2": 32, "b4": 16}

    def to_text(name, cpus):
        return f"{{name: {name}, cpus: {cpus}, labels: {{zone: {name[0]}}}}}"

    joins = (f"{{at: {60 + at}s, join: {to_text(*each)}}}" for at, each in enumerate(joining.items()))
    (file := tmp_path / "s.yml").write_text(f"""
nodes: [{", ".join(map(to_text, sizes, sizes.values()))}]
services: {{s0: {{replicas: 2, cpus: 0.25, spread-over: [{ZONE}]}}, s1: {{replicas: 7, cpus: 1}}}}
events: [{{at: 5s, rebalance-set: {{mode: auto, service-moves: "1"}}}}, {", ".join(joins)}]
until: 3m
""")
    assert sorted(name[0] for name in run_scenario(file, "rebalance").tasks["s0"]) == ["a", "b"]


def run_with_mover(text, nodes, replicas, events="[]"):
    """Return the notes of `sim run` about a plugin's moves of a service with a preference. Call it in `tmp_path`."""
    Path("mover.py").write_text(
        f"{HEAD}aim, rebalance_every = 'none', 60 * 10**9\n@hookimpl\ndef swarmlab_rebalance(cluster):\n{text}"
    )
    Path("s.yml").write_text(f"""
nodes: [{", ".join(f"{{name: {name}, labels: {{zone: {name[0]}}}}}" for name in nodes)}]
services: {{web: {{replicas: {replicas}, spread-over: [{ZONE}]}}}}
events: {events}
until: 20m
""")
    return run_scenario("s.yml", "spread", plugins=["./mover.py"])


def test_the_note_about_the_last_node_of_a_zone_names_the_way_out(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = """
    for task in cluster.movable_tasks:
        if task.node.name == "b1" and task.targets:
            yield task.move_to(task.targets[0])"""
    [note] = run_with_mover(text, ["a1", "b1"], 4).held_back.to_notes()
    assert note.endswith(f"less preferred, by spread={ZONE}; to empty b1, pause that node")


def test_a_mover_may_empty_the_last_node_of_a_zone_once_it_is_paused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = "    return [task.move_to('a1') for task in cluster.movable_tasks if task.node.name == 'b1']"
    events = "[{at: 5m, pause: b1}]"
    assert [run_with_mover(text, ["a1", "b1"], 4, each).moves for each in ("[]", events)] == [0, 2]


def test_no_note_blames_a_mover_that_has_stopped_at_its_targets(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = """
    for task in cluster.movable_tasks:
        best = min(task.targets, key=lambda node: len(node.tasks), default=task.node)
        if len(task.node.tasks) - len(best.tasks) > 1:
            yield task.move_to(best)"""
    events = "[{at: 1m, stop: a2}, {at: 3m, start: a2}]"
    run = run_with_mover(text, ["a1", "a2", "b1"], 8, events)
    assert (run.moves, [*run.held_back.to_notes()]) == (2, [])


def test_a_mover_that_works_gets_a_note_about_the_node_that_it_cannot_empty(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = "    return [task.move_to(to) for task in cluster.movable_tasks for to in task.targets if to.name == 'a1']"
    run = run_with_mover(text, ["a1", "a2", "b1"], 4)
    [note] = run.held_back.to_notes()
    assert (run.moves, note.endswith("to empty b1, pause that node")) == (1, True)


def test_the_note_about_a_hidden_move_names_the_preference(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("gather.py").write_text(f"""{HEAD}
@hookimpl
def swarmlab_rebalance(cluster):
    return [task.move_to(node) for task in cluster.movable_tasks for node in task.targets if node.name == "a"]
""")
    Path("s.yml").write_text("""
nodes: [{name: a, labels: {zone: a}}, {name: b, labels: {zone: b}}]
services: {web: {replicas: 2, labels: {swarmlab.affinity.a: "service!=self domain=zone decides=yes"}}}
until: 5m
""")
    [note] = run_scenario("s.yml", "spread", plugins=["./gather.py"]).held_back.to_notes()
    assert "but the target is less preferred, by affinity: service!=self" in note


#: Zone a has two racks, and zone b one.
UNEQUAL_RACKS = ("a1x", "a2x", "b1x", "b1y")
LIKES_ZONE_B = {"p": plugin("swarmlab_score", lambda node: node.labels["zone"] == "b")}


@pytest.mark.parametrize("name", ["spread", "binpack", "rebalance", "optimal", *NAIVE])
def test_a_score_breaks_the_tie_of_two_zones_whatever_their_racks_hold(tmp_path, name):
    host = Host(load(tmp_path, name).strategy, LIKES_ZONE_B, strict=True)
    nodes = [to_node(node, cpus=6) for node in UNEQUAL_RACKS]
    for replicas in (3, 5):
        web = a_service("web", cpus=1, preferences=[ZONE, RACK])
        harness = SchedulerHarness(nodes, web, tasks_of(web, replicas), host=host)
        assert count_zones(harness) == {"a": replicas // 2, "b": replicas // 2 + 1}


@pytest.mark.parametrize(("cpus", "best"), [(1, ["b1x"]), (2, ["b2x"])])
def test_the_best_rank_is_that_of_the_next_task(cpus, best):
    """If the empty rack of zone b is too small, its other rack still wins the tie with zone a."""
    web = a_service("web", cpus=1, preferences=[ZONE, RACK])
    nodes = [to_node("a1x"), to_node("a2x"), to_node("b1x"), to_node("b2x", cpus - 1)]
    host = Host(Tight(), LIKES_ZONE_B, strict=True)
    view = SchedulerHarness(nodes, web, run_on(web, ["a1x", "b1x"]), host=host).seen()
    group = view.group_of("web")
    is_best = (view.deciding_ranks(group) == 0) & (view.capacity(group) > 0)
    assert [node for node, wins in zip(view.nodes.ids, is_best, strict=True) if wins] == best
