"""The scheduler as a component: which events it handles, when it decides, and what it writes."""

import random

import pytest
from msgspec.structs import replace

from swarmlab.api import (
    MILLISECOND,
    Annotations,
    Availability,
    Duration,
    Instant,
    Node,
    NodeSpec,
    NodeState,
    OutOfSequence,
    Platform,
    ProposalDropped,
    ProposalUnknown,
    RejectedGroup,
    Service,
    Task,
    TaskState,
    Version,
)
from swarmlab.framework.component import CancelTimer, Propose, Proposed, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.testing import (
    CPU,
    ManualProposer,
    SchedulerHarness,
    a_node,
    a_service,
    a_spec,
    a_task,
    an_endpoint,
    tasks_of,
)


def test_a_pending_task_gets_a_node() -> None:
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web))
    task = harness.task("t")
    assert (task.node_id, task.status.state) == ("n0", TaskState.ASSIGNED)
    assert task.status.message == "scheduler assigned task to node"
    assert (task.status.err, task.status.timestamp) == ("", harness.now)
    assert [(record.name, record.fields) for record in harness.records] == [
        (
            "placed",
            {
                "strategy": "spread",
                "group": "web@1",
                "service": "web",
                "tasks": 1,
                "pending": 0,
                "nodes": {"n0": 1},
            },
        )
    ]


def test_only_pending_tasks_are_scheduled() -> None:
    """TestIgnoreTasks: a task is not scheduled before the allocator has handled it, nor after it has a node."""
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("new", web, state=TaskState.NEW), a_task("dead", web, state=TaskState.FAILED))
    assert harness.effects == []
    harness.report("new", TaskState.PENDING)
    assert harness.on() == {"n0": 1}


def test_all_pending_tasks_are_scheduled_when_a_term_begins() -> None:
    web = a_service("web", 3)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, tasks_of(web, 3), lead=False)
    assert harness.on() == {"n0": 0, "n1": 0}
    harness.lead()
    assert sorted(harness.on().values()) == [1, 2]


def test_before_leadership_nothing_is_decided() -> None:
    scheduler = Scheduler(Host.load("spread", strict=True), random.Random(1))
    assert scheduler.step(Committed(EMPTY, ()), SchedulerHarness().now) == ()
    assert scheduler.step(TimerFired("tick"), SchedulerHarness().now) == ()


def test_preassigned_tasks_are_confirmed_on_their_node() -> None:
    """TestPreassignedTasks: the filters check the given node. The text has no prefix, and the node stays."""
    everywhere = a_service("everywhere", mode="global", cpus=2)
    harness = SchedulerHarness(
        [a_node("n0", cpus=4), a_node("n1", cpus=1), a_node("n2", availability=Availability.PAUSE)], everywhere
    )
    harness.create(*(a_task(f"t{number}", everywhere, node=f"n{number}", slot=0) for number in range(3)))
    assert harness.task("t0").status.message == "scheduler confirmed task can run on preassigned node"
    assert harness.pending() == {"t1": "insufficient resources on 1 node", "t2": "1 node not available for new tasks"}
    assert [harness.task(f"t{number}").node_id for number in range(3)] == ["n0", "n1", "n2"]
    assert harness.records[0].name == "confirmed"
    assert harness.records[0].fields["nodes"] == {"n0": 1}
    harness.change(Node, "n2", spec=NodeSpec())
    assert harness.pending() == {"t1": "insufficient resources on 1 node"}


def test_two_tasks_preassigned_to_one_node_share_its_room() -> None:
    web = a_service("web", cpus=3)
    harness = SchedulerHarness(a_node("n0", cpus=4), web)
    harness.create(a_task("t0", web, node="n0"), a_task("t1", web, node="n0"))
    assert harness.task("t0").status.state == TaskState.ASSIGNED
    assert harness.pending() == {"t1": "insufficient resources on 1 node"}


def test_a_task_preassigned_to_a_removed_node_is_left_alone() -> None:
    everywhere = a_service("everywhere", mode="global")
    harness = SchedulerHarness(a_node("n0"), everywhere)
    harness.create(a_task("t", everywhere, node="gone"))
    assert (harness.pending(), harness.effects) == ({"t": ""}, [])


def test_preassigned_tasks_go_first() -> None:
    """Room that a global service needs on its node is not given to other tasks of the same round."""
    everywhere, web = a_service("everywhere", mode="global", cpus=3), a_service("web", 1, cpus=3)
    harness = SchedulerHarness(a_node("n0", cpus=4), [everywhere, web], lead=False)
    harness.create(a_task("a", web))
    harness.create(a_task("b", everywhere, node="n0"))
    harness.lead()
    assert harness.task("b").status.state == TaskState.ASSIGNED
    assert list(harness.pending()) == ["a"]


def test_groups_are_served_oldest_first() -> None:
    first, second = a_service("zebra", cpus=3), a_service("ant", cpus=3)
    harness = SchedulerHarness(a_node("n0", cpus=4), [first, second], lead=False)
    harness.create(a_task("t2", first))
    harness.pass_time(1)
    harness.create(a_task("t1", second))
    harness.lead()
    assert harness.task("t2").node_id == "n0"
    assert list(harness.pending()) == ["t1"]


def test_equal_tasks_without_a_service_are_one_group() -> None:
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], lead=False)
    harness.create(*(a_task(f"t{number}", cpus=1) for number in range(4)), a_task("u", cpus=2))
    harness.lead()
    assert [(record.fields["group"], record.fields["tasks"]) for record in harness.records] == [
        ("one-off:t0", 4),
        ("one-off:u", 1),
    ]


def test_a_task_that_does_not_fit_waits_with_its_reasons_and_is_tried_again() -> None:
    web = a_service("web", 2, cpus=3)
    harness = SchedulerHarness([a_node("n0", cpus=4), a_node("n1", cpus=1)], web)
    harness.create(*tasks_of(web, 2))
    assert harness.pending() == {"web.02": "no suitable node (insufficient resources on 2 nodes)"}
    assert harness.task("web.02").status.state == TaskState.PENDING
    assert harness.records[-1].name == "pending"
    assert harness.records[-1].fields["shortages"] == {"insufficient resources on 2 nodes": 2}
    writes = len(harness.commits)
    harness.create(a_service("other"))
    harness.change(Service, "other", spec_version=Version(7))
    assert len(harness.commits) == writes + 2, "the text has not changed, so it is not written again"
    harness.report("web.01", TaskState.FAILED)
    assert harness.task("web.02").node_id == "n0"
    assert harness.pending() == {}


def test_a_new_node_takes_what_waits() -> None:
    web = a_service("web")
    harness = SchedulerHarness(web)
    harness.create(a_task("t", web))
    assert harness.pending() == {"t": "no suitable node"}
    harness.create(a_node("n0"))
    assert harness.task("t").node_id == "n0"
    assert harness.task("t").status.err == ""


def test_ended_tasks_release_their_resources_stopping_tasks_do_not() -> None:
    """TestSchedulerResourceConstraintDeadTask."""
    web = a_service("web", cpus=3)
    harness = SchedulerHarness(a_node("n0", cpus=4), web)
    harness.create(a_task("old", web))
    harness.create(a_task("next", web))
    harness.change(Task, "old", desired_state=TaskState.SHUTDOWN)
    assert list(harness.pending()) == ["next"]
    harness.report("old", TaskState.SHUTDOWN)
    assert harness.task("next").node_id == "n0"


def test_a_task_that_begins_to_stop_makes_room_under_max_replicas() -> None:
    web = a_service("web", 2, max_replicas=1)
    harness = SchedulerHarness(a_node("n0"), web, a_task("old", web, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("next", web, slot=2))
    assert list(harness.pending()) == ["next"]
    harness.change(Task, "old", desired_state=TaskState.SHUTDOWN)
    assert harness.task("next").node_id == "n0"


def test_tasks_that_ended_before_the_term_hold_no_resources() -> None:
    """TestSchedulerPreexistingDeadTask."""
    web = a_service("web", cpus=3)
    harness = SchedulerHarness(a_node("n0", cpus=4), web, lead=False)
    harness.create(a_task("old", web, node="n0", state=TaskState.FAILED), a_task("next", web))
    harness.lead()
    assert harness.task("next").node_id == "n0"


def test_a_task_whose_service_vanished_leaves_the_queue() -> None:
    """TestSchedulerUnassignedMap."""
    web = a_service("web", cpus=9)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web))
    harness.remove(Service, "web")
    effects = len(harness.effects)
    harness.create(a_node("n1", cpus=99))
    harness.create(a_node("n2", cpus=99))
    assert len(harness.effects) == effects
    assert harness.task("t").node_id == ""


def test_a_pending_task_that_should_stop_is_ended() -> None:
    """TestUnscheduleableTask: otherwise a stop-first update would wait forever."""
    web = a_service("web", cpus=9)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web))
    harness.change(Service, "web", spec_version=Version(2))
    harness.change(Task, "t", desired_state=TaskState.SHUTDOWN)
    assert harness.task("t").status.state == TaskState.SHUTDOWN
    assert harness.records[-1].name == "ended"


def test_defect_07_tasks_that_should_stop_are_never_placed() -> None:
    web = a_service("web", cpus=9)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("stop", web), a_task("remove", web))
    harness.change(Task, "remove", desired_state=TaskState.REMOVE)
    harness.change(Task, "stop", desired_state=TaskState.SHUTDOWN)
    harness.create(a_node("n1", cpus=99))
    assert (harness.task("stop").node_id, harness.task("remove").node_id) == ("", "")
    assert harness.task("remove").status.state == TaskState.PENDING, "the reaper deletes it as it is"
    everywhere = a_service("everywhere", mode="global", cpus=9)
    harness.create(everywhere, a_task("g", everywhere, node="n0"))
    harness.change(Task, "g", desired_state=TaskState.SHUTDOWN)
    harness.change(Node, "n0", description=harness.view.node("n1").description)  # type: ignore[arg-type, union-attr]
    assert harness.task("g").status.state == TaskState.SHUTDOWN


def test_a_delayed_restart_is_placed_already() -> None:
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web, desired=TaskState.READY))
    assert harness.task("t").node_id == "n0"


def test_defect_01_every_reason_of_every_node_is_counted() -> None:
    """SwarmKit counts only nodes since the last one that passed, and only the first reason of each."""
    web = a_service("web", 3, cpus=2, constraints=["node.labels.zone == a"], max_replicas=1)
    nodes = [
        a_node("n0", labels={"zone": "a"}),
        a_node("n1", labels={"zone": "b"}, cpus=1),
        a_node("n2", cpus=1, state=NodeState.DOWN),
        a_node("n3", cpus=1, labels={"zone": "a"}),
    ]
    harness = SchedulerHarness(nodes, web)
    harness.create(*tasks_of(web, 3))
    assert harness.on("web") == {"n0": 1, "n1": 0, "n2": 0, "n3": 0}
    assert harness.pending()["web.02"] == (
        "no suitable node (insufficient resources on 2 nodes; scheduling constraints not satisfied on 1 node; "
        "1 node not available for new tasks; max replicas per node limit exceed)"
    )


def test_defect_04_a_node_that_changed_after_the_commit_is_not_used() -> None:
    """The emptier node is drained during the debounce time. The decision takes that into account."""
    web = a_service("web")
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, debounce=50 * MILLISECOND)
    harness.create(a_task("t", web))
    harness.change(Node, "n0", spec=NodeSpec(availability=Availability.DRAIN))
    harness.pass_time(60 * MILLISECOND)
    assert harness.task("t").node_id == "n1"


def test_defect_04_a_task_that_changed_meanwhile_is_refused_and_decided_again() -> None:
    """The store compares versions. Nothing has to be undone, because nothing counts before the commit."""
    proposer = ManualProposer()
    web = a_service("web", cpus=3)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, proposer=proposer, debounce=50 * MILLISECOND)
    harness.create(a_task("t", web))
    proposer.at_once = False
    harness.change(Task, "t", annotations=Annotations("renamed"))
    harness.pass_time(60 * MILLISECOND)
    assert [record.name for record in harness.records] == ["placed"], (
        "decided on a view in which the change was not yet"
    )
    proposer.answer()
    assert [record.name for record in harness.records] == ["placed", "refused"]
    assert harness.task("t").node_id == ""
    proposer.at_once = True
    harness.change(Node, "n0", spec=NodeSpec(availability=Availability.DRAIN))
    harness.pass_time(2000 * MILLISECOND)
    assert harness.task("t").node_id == "n1"
    assert harness.seen().nodes.cpu_free.tolist() == [4 * CPU, CPU]


@pytest.mark.parametrize(
    "answer",
    [
        Proposed("old", 3, (RejectedGroup(0, OutOfSequence("t")),)),
        Proposed("old", error=ProposalDropped("no quorum")),
        Proposed("old", error=ProposalUnknown("no answer")),
    ],
)
def test_after_a_refusal_or_an_error_it_waits_before_it_tries_again(answer: Proposed) -> None:
    harness = SchedulerHarness([a_node("n0")], web := a_service("web"), lead=False)
    harness.create(a_task("t", web))
    scheduler, now = harness.scheduler, harness.now
    effects = scheduler.step(BecameLeader(harness.view), now)
    assert [type(effect) for effect in effects] == [CancelTimer, Record, Propose]
    assert isinstance(effects[2], Propose)
    harness.create(a_task("u", web))
    assert scheduler.step(Committed(harness.view, harness.commits[-1]), now) == []
    assert scheduler.step(TimerFired("tick"), now) == (), "one proposal at a time"
    assert scheduler.step(answer, now) == (), "the result of a proposal in an earlier term"
    effects = scheduler.step(replace(answer, tag=effects[2].tag), now)
    assert [type(effect) for effect in effects] == [Record, SetTimer]
    assert effects[1] == SetTimer("tick", Instant(now + 1000 * MILLISECOND))
    assert [type(effect) for effect in scheduler.step(TimerFired("tick"), now)] == [Record, Propose]


def test_changes_during_a_proposal_are_handled_after_it() -> None:
    proposer = ManualProposer()
    web = a_service("web", 2)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, proposer=proposer)
    proposer.at_once = False
    harness.create(a_task("t0", web))
    harness.create(a_task("t1", web))
    proposer.answer()
    assert len(harness.effects) == 1, "t0 is being assigned"
    proposer.answer()
    assert len(harness.effects) == 1, "t1 is known, but the assignment of t0 is still under way"
    proposer.answer()
    assert len(harness.effects) == 2
    proposer.answer()
    assert harness.on() == {"n0": 1, "n1": 1}


@pytest.mark.parametrize("commits", [1, 3])
def test_it_waits_until_a_burst_is_over(commits: int) -> None:
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web, debounce=50 * MILLISECOND)
    for number in range(commits):
        harness.create(a_task(f"t{number}", web))
        harness.pass_time(49 * MILLISECOND)
    assert harness.on() == {"n0": 0}
    harness.pass_time(MILLISECOND)
    assert harness.on() == {"n0": commits}
    assert len(harness.effects) == 1


def test_it_does_not_wait_longer_than_the_latency() -> None:
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web, debounce=50 * MILLISECOND)
    for number in range(25):
        harness.create(a_task(f"t{number:02}", web))
        harness.pass_time(40 * MILLISECOND)
    assert harness.on() == {"n0": 25}


def test_changes_that_help_no_pending_task_cause_no_round() -> None:
    web = a_service("web", cpus=9)
    harness = SchedulerHarness(a_node("n0"), web, debounce=50 * MILLISECOND)
    running = a_task("r", node="n0", state=TaskState.STARTING)
    harness.create(running)
    harness.report("r", TaskState.RUNNING)
    assert harness.timers == {}
    harness.create(a_task("t", web))
    harness.pass_time(60 * MILLISECOND)
    harness.change(Task, "r", annotations=Annotations("renamed"))
    assert harness.timers == {}


def test_a_move_is_placed_on_its_target_node() -> None:
    web = a_service("web", 2)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web)
    harness.create(a_task("old", web, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("other", web, node="n0", state=TaskState.RUNNING))
    labels = {"swarmlab.move.from": "old", "swarmlab.move.to": "n0", "swarmlab.move.reason": "why not"}
    harness.create(a_task("new", web, annotations=Annotations(labels=labels)))
    assert harness.task("new").node_id == "n0", "spread would have taken n1"
    assert harness.records[-1].fields == {
        "service": "web",
        "task": "old",
        "new_task": "new",
        "to": "n0",
        "reason": "why not",
    }


@pytest.mark.parametrize(
    ("to", "why"),
    [
        ("n1", "insufficient resources on 1 node"),
        ("n2", "1 node not available for new tasks"),
        ("n9", "the node is gone"),
    ],
)
def test_a_move_that_does_not_fit_is_dropped(to: str, why: str) -> None:
    web = a_service("web", 2, cpus=2)
    harness = SchedulerHarness([a_node("n0"), a_node("n1", cpus=1), a_node("n2", state=NodeState.DOWN)], web)
    harness.create(a_task("old", web, node="n0", state=TaskState.RUNNING))
    labels = {"swarmlab.move.from": "old", "swarmlab.move.to": to}
    harness.create(a_task("new", web, annotations=Annotations(labels=labels)))
    new = harness.task("new")
    assert (new.node_id, new.desired_state, new.status.err) == ("", TaskState.REMOVE, f"move dropped: {why}")
    assert (harness.records[-1].name, harness.records[-1].fields["why"]) == ("move-dropped", why)


def test_moves_come_after_other_pending_tasks() -> None:
    web, db = a_service("web", 2, cpus=3), a_service("db", cpus=3)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], [web, db], lead=False)
    labels = {"swarmlab.move.from": "old", "swarmlab.move.to": "n1"}
    harness.create(a_task("old", web, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("a-move", web, annotations=Annotations(labels=labels)), a_task("z", db))
    harness.lead()
    assert harness.task("z").node_id == "n1"
    assert harness.task("a-move").desired_state == TaskState.REMOVE


def test_a_pending_task_that_changes_is_scheduled_with_its_new_spec() -> None:
    harness = SchedulerHarness(a_node("n0"), lead=True)
    harness.create(a_task("t", cpus=9))
    assert list(harness.pending()) == ["t"]
    harness.change(Task, "t", spec=a_spec(cpus=1))
    assert harness.task("t").node_id == "n0"
    harness.create(a_task("u", cpus=9))
    harness.remove(Task, "u")
    effects = len(harness.effects)
    harness.create(a_node("n1", cpus=99))
    assert len(harness.effects) == effects


def test_a_task_that_becomes_preassigned_changes_its_queue() -> None:
    web = a_service("web", cpus=9)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web))
    harness.change(Task, "t", node_id="n0")
    assert harness.pending() == {"t": "insufficient resources on 1 node"}


def test_host_ports_are_kept_apart() -> None:
    web = a_service("web", 3, port=80)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web)
    harness.create(*tasks_of(web, 3))
    assert harness.on() == {"n0": 1, "n1": 1}
    assert harness.pending() == {"web.03": "no suitable node (host-mode port already in use on 2 nodes)"}
    harness.create(a_task("else", endpoint=an_endpoint(80)))
    assert "else" in harness.pending()
    harness.create(a_task("free", endpoint=an_endpoint(81)))
    assert harness.task("free").status.state == TaskState.ASSIGNED


def test_a_port_that_two_tasks_hold_is_free_when_both_are_gone() -> None:
    """Races can put two tasks on one node. The first one to end does not free the port, as it would in SwarmKit."""
    web = a_service("web", port=80)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(
        a_task("a", web, node="n0", state=TaskState.RUNNING), a_task("b", web, node="n0", state=TaskState.RUNNING)
    )
    harness.create(a_task("c", web))
    harness.report("a", TaskState.FAILED)
    assert list(harness.pending()) == ["c"]
    harness.report("b", TaskState.FAILED)
    assert harness.task("c").node_id == "n0"


def test_a_node_that_comes_back_with_more_takes_more() -> None:
    web = a_service("web", 2, cpus=3)
    harness = SchedulerHarness(a_node("n0", cpus=3), web)
    harness.create(*tasks_of(web, 2))
    assert len(harness.pending()) == 1
    harness.change(Node, "n0", description=a_node("n0", cpus=6).description)
    assert harness.on() == {"n0": 2}


def test_a_deleted_node_takes_its_load_with_it() -> None:
    web = a_service("web", cpus=1)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web)
    harness.create(a_task("t", web, node="n0", state=TaskState.RUNNING))
    harness.remove(Node, "n0")
    harness.create(a_node("n2"))
    assert harness.seen().nodes.cpu_free.tolist() == [4 * CPU, 4 * CPU]
    harness.report("t", TaskState.ORPHANED)
    assert harness.seen().nodes.cpu_free.tolist() == [4 * CPU, 4 * CPU]


def test_a_node_that_is_created_again_starts_with_its_tasks() -> None:
    web = a_service("web", cpus=1)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web, node="n0", state=TaskState.RUNNING))
    harness.remove(Node, "n0")
    harness.create(a_node("n0"))
    assert harness.seen().nodes.cpu_free.tolist() == [3 * CPU]
    assert harness.seen().nodes.tasks_of(web.id).tolist() == [1]


def test_platforms_constraints_and_plugins_in_one_text() -> None:
    spec = a_spec(platforms=[Platform("arm64", "linux")], constraints=["node.role == manager"], logs="splunk")
    harness = SchedulerHarness(a_node("n0", plugins=[("Log", "json-file")]))
    harness.create(a_task("t", spec=spec))
    assert harness.pending()["t"] == (
        "no suitable node (missing plugin on 1 node; scheduling constraints not satisfied on 1 node; "
        "unsupported platform on 1 node)"
    )


def test_the_order_in_which_things_came_into_the_store_decides_nothing() -> None:
    def run(order: random.Random) -> list[tuple[str, dict[str, object]]]:
        services = [a_service(f"s{number}", 4, cpus=1, max_replicas=2) for number in range(5)]
        objects = [*(a_node(f"n{number}", cpus=3) for number in range(6)), *services]
        tasks = [task for service in services for task in tasks_of(service, 4)]
        order.shuffle(objects)
        order.shuffle(tasks)
        harness = SchedulerHarness(objects, tasks, lead=False).lead()
        return [(record.name, dict(record.fields)) for record in harness.records]

    first = run(random.Random(1))
    assert len(first) >= 5
    assert all(run(random.Random(seed)) == first for seed in range(2, 8))


def test_the_fault_of_a_plugin_is_recorded(tmp_path) -> None:
    file = tmp_path / "bad.py"
    file.write_text(
        "from swarmlab.plugin import Strategy\n"
        "class Bad(Strategy):\n"
        "    name = 'bad'\n"
        "    def place(self, groups, view):\n"
        "        raise ZeroDivisionError('no')\n"
    )
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web, host=Host.load(f"{file}:Bad"))
    harness.create(a_task("t", web))
    assert harness.task("t").node_id == "n0", "the fall-back strategy has placed it"
    assert [record.name for record in harness.records] == ["plugin-failed", "placed"]
    assert harness.records[0].fields["plugin"] == "bad"
    assert "ZeroDivisionError: no (bad.py, line 5)" in harness.records[0].fields["error"]
    assert harness.records[1].fields["strategy"] == "spread"


def test_the_debounce_and_the_latency_are_swarmkits_by_default() -> None:
    scheduler = Scheduler(Host.load("spread", strict=True), random.Random(1))
    now = SchedulerHarness().now
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web, lead=False)
    scheduler.step(BecameLeader(harness.view), now)
    harness.create(a_task("t", web))
    effects = scheduler.step(Committed(harness.view, harness.commits[-1]), now)
    assert [effect.at - now for effect in effects] == [Duration(50 * MILLISECOND)]  # type: ignore[attr-defined]
