"""The rules of a round, each on the smallest cluster that shows it: claims, returns to data, moves and reasons."""

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Limit, Plan, Strategy, apart
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_RELEASES, MOVE_TO, REPLACES
from swarmlab.scheduling.scheduler.pending.arrival_order import split_by_arrival
from swarmlab.scheduling.scheduler.pending.backlog import MIN_BACKLOG, Backlog
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks
from swarmlab.scheduling.scheduler.rounds.round import SchedulingRound
from swarmlab.testing import CPU, MIB, SchedulerHarness, a_node, a_service, a_task, tasks_of
from tests.plugin.hook_builders import a_host, place
from tests.scheduling.scheduler.round_builders import DRAINED, HIGH, Patient, nodes_of, replaced, with_plugins

S, N1, N2 = api.TaskState, a_node("n1"), a_node("n2")
GANG = {"swarmlab.gang": "g"}


def term(text):
    return {"swarmlab.affinity.x": text}


def volume(name):
    return [api.Mount(type=api.MountType.VOLUME, source=name, target="/data")]


def new(name, **needs):
    service = a_service(name, **needs)
    return [service, a_task(f"{name}.1", service)]


def running(name, node="n1", desired=S.RUNNING, **needs):
    service = a_service(name, **needs)
    return [service, a_task(f"0-{name}", service, node=node, state=S.RUNNING, desired=desired)]


def returning(name, **needs):
    """Return a service whose only replica has failed on n1, with its next task."""
    service, task = new(name, mounts=volume(name), **needs)
    return [service, a_task(f"0-{name}", service, node="n1", state=S.FAILED, desired=S.SHUTDOWN), task]


def moving(name, source, target, more=None, **needs):
    service, old = running(name, source, **needs)
    labels = {MOVE_FROM: old.id, MOVE_TO: target, **(more or {})}
    return [service, old, a_task(f"{name}.1", service, annotations=api.Annotations(labels=labels))]


def decide(harness, pending=None, backlog=None):
    """Return one round without a history, which is not committed."""
    harness.columns.reset(harness.view)
    found = SchedulingRound(harness.columns, harness.seen(), harness.host, None)
    found.decide(pending or PendingTasks(harness.view.tasks()), backlog=backlog)
    return found


@pytest.mark.parametrize(
    ("needs", "wanted"),
    [({}, ""), ({"memory": 5000 * MIB}, "n1"), ({"constraints": ["node.id==n2"]}, "n1")],
    ids=["possible", "too large", "excluded"],
)
def test_room_is_held_only_on_a_node_that_may_take_the_replica(needs, wanted):
    harness = SchedulerHarness(N1, running("other", cpus=2), returning("db", cpus=3, **needs), new("web", cpus=1))
    assert nodes_of(harness, "db", "web") == ["", wanted]


def test_held_room_counts_once_and_attracts_no_follower():
    objects = [
        N1,
        *running("other", port=80),
        *returning("db", cpus=3, port=80),
        *new("web", cpus=1),
        *new("x", cpus=1),
    ]
    assert nodes_of(with_plugins(objects), "db", "web", "x") == ["", "n1", ""]
    harness = SchedulerHarness(objects, lead=False)
    assert decide(harness).changes.view.nodes.tasks_of("db").tolist() == [0]


def test_held_room_is_no_extra_room_for_the_update_of_another_replica():
    index = a_service("index", cpus=3, mounts=volume("index"))
    pair = replaced(index, "n1", before=a_service("index", mounts=volume("index")))
    harness = SchedulerHarness([N1, index], running("other", cpus=2), returning("db", cpus=3, labels=HIGH), pair)
    assert nodes_of(harness, "db", "index") == ["", ""]


@pytest.mark.parametrize(("own", "partner"), [(GANG, GANG), (term("service==cache"), {})])
def test_a_replica_returns_with_its_partner_and_then_holds_no_further_room(own, partner):
    objects = [
        *returning("db", cpus=2, labels=own),
        *new("cache", cpus=1, labels=partner),
        *new("a", cpus=1),
        *new("b", cpus=1),
    ]
    assert nodes_of(with_plugins(N1, objects), "db", "cache", "a", "b") == ["n1", "n1", "n1", ""]


def test_a_rival_is_no_partner_of_a_returning_replica():
    labels = term("service==cache") | {"swarmlab.affinity.y": "service!=rival"}
    objects = [*returning("db", cpus=3, labels=labels), *new("cache"), *new("a", cpus=3), *new("rival", cpus=3)]
    assert nodes_of(with_plugins([N1, N2], objects), "db", "a", "rival") == ["n1", "n2", ""]


def test_an_update_that_lacks_its_partner_holds_no_second_room():
    db = a_service("db", cpus=2, mounts=volume("db"), labels=term("service==cache"))
    harness = with_plugins([N1, db, a_service("cache", 0)], replaced(db, "n1"), new("web", cpus=2))
    assert nodes_of(harness, "db", "web") == ["", "n1"]


def test_of_two_replicas_the_one_that_ran_last_returns():
    (a, first, new_a), (b, second, new_b) = returning("a", cpus=3), returning("b", cpus=3)
    harness = SchedulerHarness([N1, a, b], lead=False)
    for task in (first, second, replace(first, id="again"), new_a, new_b):
        harness.create(task)
        harness.pass_time(api.SECOND)
    assert nodes_of(harness.lead(), "a", "b") == ["n1", ""]


def test_replicas_with_a_directory_are_not_kept_apart():
    web = a_service("web", 2, cpus=1, mounts=[api.Mount(source="/srv/web", target="/data")])
    assert place(a_host("binpack"), [N1, N2], web).on() == {"n1": 2, "n2": 0}


def test_a_gang_is_not_updated_in_place_without_room_for_its_new_member():
    web = a_service("web", 2, cpus=3, labels=GANG)
    harness = with_plugins([N1, web, a_task("web.2", web, slot=2)], replaced(web, "n1"))
    assert sorted(harness.pending()) == ["web.1", "web.2"]


@pytest.mark.parametrize(
    ("hooks", "labels", "count"), [({}, {}, 0), ({"filter": lambda node: True}, {}, 1), ({}, term("service!=x"), 1)]
)
def test_a_moving_task_counts_on_its_source_only_under_a_rule(hooks, labels, count):
    seen = set()

    def score(group, nodes):
        if group.service == "web":
            seen.add(int(nodes.tasks_of("db")[0]))

    objects = [N1, N2, a_service("x", 0), *moving("db", "n1", "n2", labels=labels), *new("web")]
    found = decide(SchedulerHarness(objects, host=a_host(score=score, **hooks), lead=False))
    assert (seen, found.changes.view.nodes.tasks_of("db").tolist()) == ({count}, [0, 1])


@pytest.mark.parametrize(
    ("seconds", "old", "blocker", "waits"),
    [
        (29, S.SHUTDOWN, S.RUNNING, True),
        (31, S.SHUTDOWN, S.RUNNING, False),
        (31, S.RUNNING, S.RUNNING, True),
        (31, S.SHUTDOWN, S.SHUTDOWN, True),
    ],
)
def test_a_move_that_has_released_its_node_waits_while_room_may_come(seconds, old, blocker, waits):
    objects = [*moving("db", "n1", "n2", {MOVE_RELEASES: "true"}, cpus=3), *running("a", "n2", blocker, cpus=3)]
    harness = SchedulerHarness([N1, N2], objects, running("b", "n2"))
    harness.report("0-db", old)
    harness.pass_time(api.seconds(seconds))
    assert harness.task("db.1").desired_state is (S.RUNNING if waits else S.REMOVE)


def test_a_waiting_move_does_not_delay_a_search():
    objects = [N1, N2, *moving("db", "n1", "n2", {MOVE_RELEASES: "true"}, cpus=5), *new("web")]
    objects += new("greedy", labels={"swarmlab.strategy": "spread"})
    harness = SchedulerHarness(objects, host=Host.load(Patient), hurried=True, lead=False)
    assert decide(harness).retry_after == api.seconds(0.1)


@pytest.mark.parametrize("kind", ["start-first", "other node"])
def test_other_pairs_reserve_both_amounts(kind):
    old, successor = replaced(web := a_service("web", cpus=1), "n1")
    labels = api.Annotations(labels={REPLACES: old.id}) if kind == "start-first" else successor.annotations
    node = "n1" if kind == "start-first" else "n2"
    harness = SchedulerHarness([N1, N2, web, old, replace(successor, node_id=node, annotations=labels)])
    assert harness.seen().nodes.cpu_free.sum() == 6 * CPU
    harness.report(old.id, S.SHUTDOWN)
    assert not harness.seen().table.base.shared


class Refusing(Strategy):
    name = "refusing"

    def place(self, groups, view):
        return Plan()


def test_a_successor_that_the_strategy_holds_back_stops_nothing_and_awaits_no_placement():
    web = a_service("web")
    found = decide(SchedulerHarness([N1, web], replaced(web, "n1"), host=Host(Refusing()), lead=False))
    [[change]] = found.changes.actions
    assert (change.object.status.cause.code, found.awaits_placement) == ("strategy", False)


def test_the_reason_of_a_drained_task_does_not_count_its_predecessor():
    web = a_service("web", cpus=20)
    assert SchedulerHarness([DRAINED, web], replaced(web)).task("web.1").status.cause.values == ("ready",)


@pytest.mark.parametrize(("cpus", "code"), [(3, "gang"), (9, "resources")])
def test_a_job_gets_a_first_reason_without_a_history(cpus, code):
    job = api.Annotations(labels={"swarmlab.job": "one"})
    harness = SchedulerHarness(N1, [a_task(name, slot=0, cpus=cpus, annotations=job) for name in "ab"], lead=False)
    assert [change.object.status.cause.code for [change] in decide(harness).changes.actions] == [code] * 2


def test_a_gang_gets_its_reason_in_a_round_that_places_others_under_a_filter():
    pair = a_service("pair", 2, cpus=3, labels=GANG)
    harness = SchedulerHarness(
        [N1, pair], tasks_of(pair, 2), new("web"), host=Host.load("spread", ["gang", "flapping"]), lead=False
    )
    assert [change.object.status.cause.code for [change] in decide(harness).changes.actions] == ["gang"] * 2


def test_a_limit_that_a_later_task_raises_gives_no_reason_but_another_round():
    def limit(group, nodes):
        return Limit(np.arange(1), nodes.tasks_of("db").astype(np.int64), "no db") if group.service == "a" else None

    found = decide(SchedulerHarness(N1, new("a"), new("db"), new("huge", cpus=9), host=a_host(limit=limit), lead=False))
    assert ([change.object.id for [change] in found.changes.actions], found.awaits_placement) == (["huge.1"], True)


def test_a_task_that_fits_no_node_awaits_no_placement_under_a_filter():
    harness = SchedulerHarness(N1, host=Host.load("spread", ["flapping"]), lead=False)
    harness.pass_time(api.SECOND)
    harness.create(*new("huge", cpus=9))
    assert not decide(harness).awaits_placement


def test_global_tasks_are_counted_and_refused_node_by_node():
    agent = a_service("agent", mode="global", cpus=1)
    harness = SchedulerHarness([N1, DRAINED, agent], [a_task(node, agent, slot=0, node=node) for node in ("n1", "old")])
    [fields] = (each.fields for each in harness.records if each.name == "confirmed")
    assert (fields["tasks"], fields["pending"], harness.task("old").status.cause) == (1, 1, api.PendingCause("ready"))


def test_a_follower_keeps_its_turn_with_the_smaller_rival_of_a_global_service():
    agent = a_service("agent", mode="global")
    host = a_host(affinity=lambda: apart("db", "agent"))
    agents = [a_task(node, agent, slot=0, node=node) for node in ("n1", "n2")]
    follower = new("web", constraints=["node.id==n2"], labels=term("service==db"))
    assert (
        nodes_of(SchedulerHarness([N1, N2, agent], agents, new("db"), follower, host=host), "db", "web") == ["n2"] * 2
    )


@pytest.mark.parametrize("service", ["web", ""])
def test_without_shortcuts_the_backlog_takes_only_tasks_without_services(service):
    web, backlog = a_service("web", cpus=9), Backlog()
    tasks = [replace(task, service_id=service) for task in tasks_of(web, MIN_BACKLOG)]
    harness = SchedulerHarness([N1, web] if service else [N1], tasks, lead=False)
    harness.host.real_time, pending = True, PendingTasks(harness.view.tasks())
    for _ in range(2):
        decide(harness, pending, backlog)
    assert (backlog.keep(pending.tasks) is None) == bool(service)


@pytest.mark.parametrize("spares_scorers", [True, False])
def test_a_task_without_room_is_offered_if_a_scorer_would_miss_it(spares_scorers):
    web, backlog = a_service("web", cpus=9), Backlog()
    harness = SchedulerHarness([N1, web], tasks_of(web, 1))
    backlog.add(PendingTasks(harness.view.tasks()).for_round().unassigned, harness.view)
    shortcuts = harness.host.shortcuts._replace(spares_scorers=spares_scorers)
    assert any(backlog.offer(shortcuts, harness.seen)) != spares_scorers


@pytest.mark.parametrize(("is_stateless", "split"), [(True, ["a0"]), (False, ["a0", "b0"])])
def test_only_a_filter_with_a_state_has_all_entries_with_room_split_before_a_plan(is_stateless, split, monkeypatch):
    """A split calls the filters."""
    harness, backlog, found = SchedulerHarness([N1], lead=False), Backlog(), []
    for number in range(2):
        for name, cpus in {"a": 1, "b": 2, "c": 9}.items():
            harness.create(a_task(f"{name}{number}", cpus=cpus))
            harness.pass_time(api.SECOND)
    refused = [replace(task, status=replace(task.status, err="no room")) for task in harness.view.tasks()]
    backlog.add(PendingTasks(refused).for_round().unassigned, harness.view)

    def note_split(batch, view):
        found.append(batch.tasks[0].id)
        return split_by_arrival(batch, view)

    monkeypatch.setattr("swarmlab.scheduling.scheduler.pending.backlog.split_by_arrival", note_split)
    harness.columns.reset(harness.view)
    shortcuts = harness.host.shortcuts._replace(has_filters=True, is_stateless=is_stateless)
    [first] = next(backlog.offer(shortcuts, harness.seen))
    assert ([task.id for task in first.tasks], found) == (["a0"], split)


@pytest.mark.parametrize("has_shortcuts", [True, False])
def test_the_backlog_keeps_a_long_queue_until_its_service_is_gone(has_shortcuts):
    web, backlog = a_service("web", cpus=9), Backlog()
    harness = SchedulerHarness([N1, web], tasks_of(web, MIN_BACKLOG), lead=False)
    pending = PendingTasks(harness.view.tasks())
    for unknown in (None, set()):
        decide(harness, pending, backlog)
        assert backlog.keep(pending.tasks) == unknown
    refused = [replace(task, status=replace(task.status, err="no room")) for task in harness.view.tasks()]
    decide(harness, known := PendingTasks(refused))
    assert known.count_codes() == pending.count_codes() != {"queued": MIN_BACKLOG}
    harness.create(a_node("large", cpus=9))
    harness.host.real_time = not has_shortcuts
    assert len(decide(harness, pending, backlog).changes.placed) == 1
    harness.remove(api.Service, "web")
    assert not decide(harness, pending, backlog).changes.placed


def test_only_a_task_that_gets_a_node_starts_a_round_for_a_follower():
    objects = [
        N1,
        *new("web", labels=term("service==db")),
        *new("db", cpus=9),
        a_task("a", cpus=9),
        a_task("b", cpus=9),
    ]
    harness, rounds = with_plugins(objects), []
    harness.scheduler._on_round = lambda *_: rounds.append(1)
    harness.report("a", S.REJECTED)
    harness.create(a_task("c", state=S.NEW))
    assert not rounds
    ended = replace(harness.task("b"), status=api.TaskStatus(state=S.REJECTED))
    placed = replace(harness.task("db.1"), node_id="n1", status=api.TaskStatus(state=S.ASSIGNED))
    harness.propose(api.Update(ended), api.Update(placed))
    assert rounds
