"""The tasks of a drain are planned together, so priorities, solvers and limits apply to them as to new tasks."""

from random import Random

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.recording import RoundFrame
from swarmlab.control_plane.recording.frames import format_deferrals
from swarmlab.control_plane.recording.shadow_scheduler import ShadowScheduler
from swarmlab.plugin import Move
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_TO
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of
from tests.plugin.hook_builders import a_host
from tests.scheduling.scheduler.round_builders import DRAIN, DRAINED, HIGH, Patient, nodes_of, replaced, with_plugins


@pytest.mark.parametrize("availability", list(api.Availability))
def test_the_higher_priority_gets_the_only_free_node(availability):
    rule = ["node.id!=old"] if availability is api.Availability.ACTIVE else []
    services = [a_service("a", cpus=3, constraints=rule), a_service("b", cpus=3, constraints=rule, labels=HIGH)]
    nodes = [a_node("old", cpus=8, availability=availability), a_node("n1")]
    assert nodes_of(SchedulerHarness(nodes, services, *map(replaced, services)), "a", "b") == ["", "n1"]


@pytest.mark.parametrize(("labels", "wanted"), [(HIGH, ["n1", ""]), ({}, ["", "n1"])])
def test_a_new_task_goes_before_a_drained_one_only_with_a_higher_priority(labels, wanted):
    new, drained = a_service("a", cpus=3, labels=labels), a_service("b", cpus=3)
    harness = SchedulerHarness([DRAINED, a_node("n1"), new, drained], a_task("a.1", new), replaced(drained))
    assert nodes_of(harness, "a", "b") == wanted


@pytest.mark.parametrize("availability", [DRAIN, api.Availability.ACTIVE])
def test_the_solver_fits_all_tasks(availability, needs_solver):
    services = [
        a_service(name, cpus=cpus, constraints=["node.id!=old"]) for name, cpus in zip("abc", (2, 2, 4), strict=True)
    ]
    nodes = [a_node("old", cpus=8, availability=availability), a_node("n1"), a_node("n2")]
    assert not SchedulerHarness(nodes, services, *map(replaced, services), host=Host.load("optimal")).pending()


def test_tasks_of_two_drained_nodes_keep_their_places_in_a_rule_by_zone():
    zones = {"e1": "east", "e2": "east", "w1": "west", "w2": "west"}
    nodes = [a_node(name, labels={"zone": zone}) for name, zone in zones.items()]
    nodes[::2] = [replace(node, spec=replace(node.spec, availability=DRAIN)) for node in nodes[::2]]
    a = a_service("a", labels={"swarmlab.affinity.apart": "service!=b domain=zone"})
    b = a_service("b", constraints=["node.labels.zone==east"])
    harness = SchedulerHarness(
        nodes, [a, b], replaced(a, "w1"), replaced(b, "e1"), host=Host.load("spread", ["affinity"])
    )
    assert nodes_of(harness, "a", "b") == ["w2", "e2"]


def test_a_drain_an_update_and_new_tasks_wait_for_one_search():
    drained, updated, new = (a_service(name, 2, cpus=1) for name in ("drained", "updated", "new"))
    pairs = [replaced(service, node, slot) for service, node in ((drained, "old"), (updated, "n1")) for slot in (1, 2)]
    objects = [DRAINED, a_node("n1", cpus=7), drained, updated, new, *tasks_of(new, 2)]
    harness = SchedulerHarness(objects, *pairs, host=Host(Patient(), strict=True), hurried=True, debounce=1)
    assert [*harness.pending().values()] == [""] * 6
    harness.pass_time(api.seconds(1.05))
    assert all(harness.task(new.id).node_id for _, new in pairs)
    assert all(harness.pending().values())


def test_a_drained_task_without_room_takes_no_search_from_new_tasks():
    large, new, strategy = a_service("large", cpus=9), a_service("new"), Patient()
    objects = [DRAINED, a_node("n1"), large, new, a_task("new.1", new), *replaced(large)]
    harness = SchedulerHarness(objects, host=Host(strategy, strict=True), hurried=True, debounce=1)
    assert {task: bool(why) for task, why in harness.pending().items()} == {"large.1": True, "new.1": False}
    harness.pass_time(api.seconds(1.05))
    assert nodes_of(harness, "large", "new") == ["", "n1"]


def test_a_live_update_follows_a_cost_function_without_a_wait(tmp_path, needs_solver):
    (plugin := tmp_path / "large.py").write_text(
        "from swarmlab.plugin import hookimpl\n"
        "@hookimpl\ndef swarmlab_cost(node):\n    return len(node.tasks) / node.cpus\n"
    )
    web = a_service("web", 2)
    objects = [a_node("n1"), a_node("n2"), a_node("n3", cpus=8), web, *replaced(web, "n1"), *replaced(web, "n2", 2)]
    harness = SchedulerHarness(objects, host=Host.load("optimal", [str(plugin)], strict=True), hurried=True)
    assert harness.on("web")["n3"] == 2


@pytest.mark.parametrize("resource", ["cpus", "memory"])
@pytest.mark.parametrize(("before", "after"), [(1, 2), (2, 1)])
@pytest.mark.parametrize("phase", ["same round", "download", "stop", "election"])
def test_a_stop_first_pair_reserves_the_larger_amount(resource, before, after, phase):
    old, new = replaced(
        web := a_service("web", **{resource: after}), "n1", before=a_service("web", **{resource: before})
    )
    other = a_service("other", 3, **{resource: 1})
    harness = SchedulerHarness([a_node("n1", **{resource: 4}), web, other, old, new], lead=phase != "same round")
    if phase in ("stop", "election"):
        harness.change(api.Task, old.id, desired_state=api.TaskState.SHUTDOWN)
    if phase == "election":
        harness.lead()
    harness.create(*tasks_of(other, 3))
    if phase == "same round":
        harness.lead()
    assert (nodes_of(harness, "web"), harness.on("other")) == (["n1"], {"n1": 2})
    view = harness.seen()
    assert view.without_tasks([old.id]).capacity(view.group_of(other.id, 3)).tolist() == [2 - after]
    harness.create(a_node("n2", availability=api.Availability.PAUSE, **{resource: 4}))
    view = harness.seen()
    direct, moved = (each.without_tasks([old.id]).nodes for each in (view, view.after(Move(old.id, "n2", "test"))))
    assert [*moved.cpu_free, *moved.memory_free] == [*direct.cpu_free, *direct.memory_free]


def stuck(**labels):
    """Return a service whose update finds no node, with its tasks."""
    service = a_service("stuck", version=2, constraints=["node.id==none"], labels=labels)
    return [service, *replaced(service, "n1", before=a_service("stuck"))]


@pytest.mark.parametrize(("version", "wanted"), [(2, ["n1", ""]), (1, ["", "n1"])])
def test_after_its_predecessor_has_stopped_an_update_keeps_its_place_and_a_drain_does_not(version, wanted):
    web, high, drained = (
        a_service("web", cpus=3, version=version),
        a_service("high", cpus=3, labels=HIGH),
        a_service("x"),
    )
    old, new = replaced(web, "n1", before=a_service("web"))
    old = replace(old, desired_state=api.TaskState.SHUTDOWN, status=api.TaskStatus(state=api.TaskState.SHUTDOWN))
    harness = SchedulerHarness(
        [a_node("n1"), DRAINED, web, high, drained, old, new, a_task("high.1", high)], replaced(drained)
    )
    assert nodes_of(harness, "web", "high") == wanted


@pytest.mark.parametrize(("sign", "wanted"), [("!=", "n3"), ("==", "n2")])
def test_a_task_that_a_stuck_update_keeps_counts_for_its_leaving_neighbor(sign, wanted):
    nodes = [a_node(f"n{at}", labels={"zone": zone}) for at, zone in enumerate("aab", 1)]
    web = a_service(
        "web", constraints=["node.id!=n1"], labels={"swarmlab.affinity.x": f"service{sign}stuck domain=zone"}
    )
    assert nodes_of(with_plugins(nodes, stuck(), web, replaced(web, "n1")), "web") == [wanted]


@pytest.mark.parametrize(("priority", "wanted"), [("-3", ["", "", "n1"]), ("8", ["n1", "n1", ""])])
def test_a_gang_is_planned_whole_at_its_lowest_priority(priority, wanted):
    gang = [
        a_service(name, cpus=2, labels={"swarmlab.gang": "g", "swarmlab.priority": own})
        for name, own in (("a", priority), ("b", "9"))
    ]
    web = a_service("web", cpus=2, labels={"swarmlab.priority": "7"})
    harness = with_plugins(
        [a_node("n1"), DRAINED, web], stuck(), gang, replaced(web), [a_task(f"{each.id}.1", each) for each in gang]
    )
    assert nodes_of(harness, "a", "b", "web") == wanted


@pytest.mark.parametrize(("labels", "wanted"), [(HIGH, ["n1", ""]), ({}, ["", "n1"])])
def test_a_growing_update_goes_before_a_drain_only_with_a_higher_priority(labels, wanted):
    web, drained = a_service("a", cpus=3, labels=labels), a_service("b", cpus=3)
    harness = SchedulerHarness(
        [DRAINED, a_node("n1"), web, drained], replaced(web, "n1", before=a_service("a")), replaced(drained)
    )
    assert nodes_of(harness, "a", "b") == wanted


def test_the_solver_does_not_trade_a_drained_task_for_new_ones(needs_solver):
    web, new = a_service("web", cpus=4), a_service("new", 2, cpus=2)
    objects = [
        DRAINED,
        a_node("n1"),
        web,
        new,
        *replaced(web),
        *tasks_of(new, 2),
        *stuck(**{"swarmlab.priority": "-1"}),
    ]
    assert nodes_of(with_plugins(objects, strategy="optimal"), "web") == ["n1"]


def test_a_move_waits_for_the_search_of_a_drain_also_in_a_replay():
    web, other, rounds = a_service("web", cpus=3), a_service("other", cpus=3), []
    old, new = replaced(other, "n2")
    move = replace(new, annotations=api.Annotations(labels={MOVE_FROM: old.id, MOVE_TO: "n1"}))
    objects = [DRAINED, a_node("n1"), a_node("n2"), web, other, old, move, *replaced(web)]
    harness = SchedulerHarness(objects, host=Host(Patient(), strict=True), hurried=True, debounce=1, lead=False)
    harness.scheduler._on_round = lambda now, later, _: rounds.append(
        RoundFrame(at=now, put_off=format_deferrals(later))
    )
    shadow = ShadowScheduler(Host.load(), harness.lead().view, FailureHistory(), Random(1))
    assert shadow.decide(rounds[0], None).placed == {}
    harness.pass_time(api.seconds(1.05))
    assert nodes_of(harness, "web", "other") == ["n1", ""]


def test_a_batch_is_searched_if_any_of_its_tasks_has_room():
    harness = SchedulerHarness([a_node("n1"), a_task("a"), a_task("b", cpus=9)], host=Host(Patient()), hurried=True)
    assert harness.pending() == {"a": "", "b": ""}


@pytest.mark.parametrize(("cpus", "is_busy"), [(1, True), (9, False)])
def test_only_several_tasks_with_room_need_the_background_search(cpus, is_busy, needs_solver):
    services = [a_service("a", cpus=2), a_service("b", cpus=cpus)]
    harness = SchedulerHarness(
        [a_node("n1"), a_node("n2", cpus=6)], services, host=Host.load("optimal-moves"), hurried=True
    )
    view = harness.seen()
    plan = harness.host.strategy.place([view.group_of(each.id) for each in services], view)
    assert ("busy" in plan.proof.why) == is_busy


def test_a_new_task_goes_between_drained_ones_of_a_higher_and_a_lower_priority():
    a, b, c = (
        a_service(name, cpus=2, labels={"swarmlab.priority": own}) for name, own in zip("abc", "159", strict=True)
    )
    harness = SchedulerHarness([DRAINED, a_node("n1"), a, b, c, a_task("b.1", b)], replaced(a), replaced(c))
    assert nodes_of(harness, "a", "b", "c") == ["", "n1", "n1"]


def test_partners_leave_a_drained_node_together():
    web, db = a_service("a", cpus=3, labels={"swarmlab.affinity.x": "service==db"}), a_service("db", cpus=3)
    harness = with_plugins([DRAINED, a_node("n1"), a_node("n2", cpus=6), web, db], replaced(web), replaced(db))
    assert nodes_of(harness, "a", "db") == ["n2", "n2"]


def test_a_drained_member_and_a_pending_one_start_as_a_gang():
    a, b = (a_service(name, labels={"swarmlab.gang": "g"}) for name in "ab")
    assert not with_plugins([DRAINED, a_node("n1"), a, b, a_task("b.1", b)], replaced(a)).pending()


def test_an_update_does_not_go_before_a_drain_that_has_a_task_of_its_priority():
    a, b, c = a_service("a", cpus=3, labels=HIGH), a_service("b", cpus=3, labels=HIGH), a_service("c")
    pairs = replaced(a, "n1", before=a_service("a")), replaced(b), replaced(c)
    assert nodes_of(SchedulerHarness([DRAINED, a_node("n1"), a, b, c], *pairs), "a", "b", "c") == ["", "n1", "n1"]


def test_new_tasks_wait_for_the_retry_of_a_drained_one():
    drained = [a_service("app", cpus=1, labels=HIGH), a_service("db", cpus=1, labels=HIGH), a_service("low", cpus=2)]
    host = a_host(filter=lambda task, node: task.service != "app" or node.count("db") > 0)
    harness = SchedulerHarness(
        [DRAINED, a_node("n1"), a_task("new", cpus=3)], drained, *map(replaced, drained), host=host
    )
    assert [*harness.pending()] == ["new"]
