"""Tests of replicated services: the number of tasks, their slots, and the order of their removal."""

import random
from itertools import islice

import pytest
from msgspec.structs import replace
from orchestrator_harness import START, DelayedProposer, OrchestratorHarness, a_spec

from swarmlab import api
from swarmlab.api import (
    Annotations,
    Change,
    ChangeKind,
    Changes,
    Cluster,
    ClusterId,
    ClusterSpec,
    Create,
    Delete,
    Driver,
    Endpoint,
    EndpointSpec,
    Meta,
    NodeId,
    PortConfig,
    ProposalDropped,
    RestartCondition,
    RestartPolicy,
    Service,
    ServiceId,
    Task,
    TaskDefaults,
    TaskId,
    TaskState,
    TaskStatus,
    Update,
    Version,
    new_id,
)
from swarmlab.framework.component import Disconnected, Propose, Proposed, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, apply
from swarmlab.scheduling.orchestrator import ReplicatedOrchestrator
from swarmlab.scheduling.orchestrator.orchestrator import MAX_NEW_TASKS
from swarmlab.scheduling.orchestrator.services import choose_slots_to_keep, free_slot_numbers

CLUSTER = Cluster(
    id=ClusterId("c1"),
    spec=ClusterSpec(annotations=Annotations("default"), task_defaults=TaskDefaults(Driver("fluentd"))),
)


def a_task(slot: int, node: str, state: TaskState = TaskState.RUNNING) -> Task:
    return Task(id=TaskId(f"t{slot}"), slot=slot, node_id=NodeId(node), status=TaskStatus(state=state))


def slots(*tasks: Task) -> dict[int, list[Task]]:
    found: dict[int, list[Task]] = {}
    for task in tasks:
        found.setdefault(task.slot, []).append(task)
    return found


def test_scaling_down_keeps_the_zones_even() -> None:
    here = slots(*(a_task(number, node) for number, node in enumerate(["a1", "a2", "a3", "b1"] + ["b1"] * 2, 1)))
    assert choose_slots_to_keep(here, 4) == [1, 2, 3, 4]
    assert choose_slots_to_keep(here, 4, lambda node: (node[0],)) == [1, 2, 4, 5]


def test_the_node_with_most_copies_loses_one_first() -> None:
    here = slots(a_task(1, "n1"), a_task(2, "n1"), a_task(3, "n1"), a_task(4, "n2"), a_task(5, "n2"))
    assert [choose_slots_to_keep(here, count) for count in (4, 3, 2, 1, 0)] == [
        [1, 2, 4, 5],
        [1, 2, 4],
        [1, 4],
        [1],
        [],
    ]


def test_tasks_that_do_not_run_go_before_those_that_do() -> None:
    here = slots(
        a_task(1, "n1", TaskState.STARTING), a_task(2, "n1"), a_task(3, "n2", TaskState.FAILED), a_task(4, "n2")
    )
    assert choose_slots_to_keep(here, 2) == [2, 4]


def test_slots_without_a_node_and_doubled_ones_go_first() -> None:
    here = slots(a_task(1, "", TaskState.PENDING), a_task(2, "n1"), a_task(2, "n2"), a_task(3, "n3"), a_task(4, "n3"))
    assert [choose_slots_to_keep(here, count) for count in (3, 2, 1)] == [[2, 3, 4], [3, 4], [3]]


def test_defect_23_ties_are_broken_by_the_slot_number_whatever_the_order() -> None:
    tasks = [a_task(number, f"n{number % 5}") for number in range(1, 21)]
    expected = [1, 2, 3, 4, 5, 6, 7]
    for seed in range(20):
        shuffled = tasks[:]
        random.Random(seed).shuffle(shuffled)
        assert choose_slots_to_keep(slots(*shuffled), 7) == expected


def test_free_slots_are_the_lowest_numbers() -> None:
    assert list(islice(free_slot_numbers({1, 2, 4, 7}), 4)) == [3, 5, 6, 8]


# --- the component alone


def a_service(replicas: int = 2) -> Service:
    spec = replace(a_spec(replicas=replicas), endpoint=EndpointSpec(ports=(PortConfig(target_port=80),)))
    return Service(id=ServiceId("web"), spec=spec, spec_version=Version(4))


def test_a_new_task_has_the_spec_of_its_service() -> None:
    view = apply(EMPTY, Changes.atomic(Create(CLUSTER), Create(a_service(1))).groups, START, 1).snapshot
    propose, *rest = ReplicatedOrchestrator(random.Random(5)).step(BecameLeader(view), START)
    service = view.service(ServiceId("web"))
    assert service is not None
    expected = Task(
        id=TaskId(new_id(random.Random(5))),
        spec=service.spec.task,
        spec_version=Version(4),
        service_id=ServiceId("web"),
        slot=1,
        service_annotations=service.spec.annotations,
        status=TaskStatus(timestamp=START, state=TaskState.NEW, message="created"),
        desired_state=TaskState.RUNNING,
        endpoint=Endpoint(spec=service.spec.endpoint),
        log_driver=Driver("fluentd"),
    )
    assert propose == Propose(Changes.atomic(Create(expected)), "1")
    assert rest == []
    assert isinstance(propose, Propose)
    [[made]] = propose.changes.groups
    assert isinstance(made, Create)
    assert isinstance(made.object, Task)
    assert made.object.spec is service.spec.task


def test_the_log_driver_of_the_service_wins() -> None:
    service = a_service(1)
    spec = replace(service.spec, task=replace(service.spec.task, log_driver=Driver("none")))
    view = apply(EMPTY, Changes.atomic(Create(CLUSTER), Create(replace(service, spec=spec))).groups, START, 1).snapshot
    [propose] = ReplicatedOrchestrator(random.Random(5)).step(BecameLeader(view), START)
    assert isinstance(propose, Propose)
    [[made]] = propose.changes.groups
    assert isinstance(made, Create)
    assert isinstance(made.object, Task)
    assert made.object.log_driver == Driver("none")


def test_nothing_is_proposed_while_a_proposal_is_under_way() -> None:
    """A new task conflicts with nothing. A second decision on a view without it would create it again."""
    part = ReplicatedOrchestrator(random.Random(5))
    view = apply(EMPTY, Changes.atomic(Create(a_service(2))).groups, START, 1).snapshot
    service = view.service(ServiceId("web"))
    assert service is not None
    [first] = part.step(BecameLeader(view), START)
    assert isinstance(first, Propose)
    assert len(first.changes.groups) == 2
    scaled = apply(view, Changes.atomic(_update(service, 3)).groups, START, 2)
    assert part.step(Committed(scaled.snapshot, scaled.changes), START) == []
    done = apply(scaled.snapshot, first.changes.groups, START, 3)
    assert part.step(Committed(done.snapshot, done.changes), START) == []
    record, second = part.step(Proposed("1", version=3), START)
    assert record == Record("created", {"service": "web", "name": "web", "tasks": 2})
    assert isinstance(second, Propose)
    assert [(action.object.slot) for [action] in second.changes.groups] == [3]  # type: ignore[union-attr]


def test_a_failed_proposal_is_made_again_after_a_back_off() -> None:
    part = ReplicatedOrchestrator(random.Random(5))
    view = apply(EMPTY, Changes.atomic(Create(a_service(2))).groups, START, 1).snapshot
    part.step(BecameLeader(view), START)
    effects = part.step(Proposed("1", error=ProposalDropped("no quorum")), START)
    assert effects == [
        Record("proposal-failed", {"error": "no quorum", "groups": 2}),
        SetTimer("retry", START + 1_000_000_000),
    ]
    [again] = part.step(TimerFired("retry"), START + 1_000_000_000)
    assert isinstance(again, Propose)
    assert len(again.changes.groups) == 2


def test_other_events_and_services_of_other_modes_are_ignored() -> None:
    part = ReplicatedOrchestrator(random.Random(5))
    bare = replace(a_service(), spec=replace(a_spec(), replicated=None))
    view = apply(
        EMPTY,
        Changes.each(
            [Create(replace(a_service(), spec=a_spec(mode="global"))), Create(replace(bare, id="bare"))]
        ).groups,
        START,
        1,
    ).snapshot
    assert part.step(BecameLeader(view), START) == []
    assert part.step(Disconnected("n1"), START) == ()
    assert part.step(TimerFired("something"), START) == ()
    change = Change(ChangeKind.CREATED, Task(id=TaskId("t"), meta=Meta(), service_id=ServiceId("bare")))
    assert part.step(Committed(view, (change,)), START) == []


def _update(service: Service, replicas: int) -> Update:
    return Update(replace(service, spec=a_service(replicas).spec, spec_version=Version(9)))


# --- in a cluster


def test_a_new_service_gets_a_task_in_each_of_its_first_slots() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=3))
    harness.run(1)
    assert harness.shape(web) == [
        (1, "n1", "v1", "RUNNING", "RUNNING"),
        (2, "n2", "v1", "RUNNING", "RUNNING"),
        (3, "n1", "v1", "RUNNING", "RUNNING"),
    ]
    assert harness.records("created") == [{"service": web, "name": "web", "tasks": 3}]


def test_scaling_up_takes_the_lowest_free_slots() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=4))
    harness.run(1)
    harness.scale(web, 2)
    harness.run(2)
    assert [task.slot for task in harness.tasks(web)] == [1, 2]
    harness.scale(web, 5)
    harness.run(1)
    assert [task.slot for task in harness.running(web)] == [1, 2, 3, 4, 5]


def test_scaling_down_removes_the_tasks_and_their_history() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=3))
    harness.run(1)
    [_, _, third] = harness.running(web)
    harness.end(third)
    harness.run(10)
    assert [task.slot for task in harness.tasks(web)] == [1, 2, 3, 3]
    harness.scale(web, 2)
    harness.run(0.02)
    assert {task.desired_state for task in harness.tasks(web) if task.slot == 3} == {TaskState.REMOVE}
    harness.run(2)
    assert [task.slot for task in harness.tasks(web)] == [1, 2]


def test_a_slot_with_a_long_history_is_removed_in_small_commits(monkeypatch: pytest.MonkeyPatch) -> None:
    """All ended tasks are kept, and together they exceed the size of a commit."""
    monkeypatch.setattr(DelayedProposer, "max_entry_bytes", 20_000)
    harness = OrchestratorHarness(["n1"], history=-1)
    spec = a_spec(replicas=1)
    container = replace(spec.task.container, env=(f"TEXT={'x' * 5_000}",))
    web = harness.create(replace(spec, task=replace(spec.task, container=container)))
    for _ in range(5):
        harness.run(10)
        harness.end(harness.running(web)[0])
    assert len(harness.tasks(web)) > 4
    harness.scale(web, 0)
    harness.run(10)
    assert harness.tasks(web) == []


def test_scaling_to_nothing_and_back() -> None:
    harness = OrchestratorHarness(["n1"])
    web = harness.create(a_spec(replicas=3))
    harness.run(1)
    before = {task.id for task in harness.tasks(web)}
    harness.scale(web, 0)
    harness.run(0.05)
    harness.scale(web, 3)
    harness.run(5)
    assert [task.slot for task in harness.running(web)] == [1, 2, 3]
    assert not before & {task.id for task in harness.tasks(web)}


def test_scaling_alone_touches_no_other_task() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=3))
    harness.run(1)
    before = {task.id: task for task in harness.tasks(web)}
    harness.scale(web, 6)
    harness.run(5)
    assert {task.id: task for task in harness.tasks(web) if task.id in before} == before


def test_a_task_that_the_user_removes_is_made_again() -> None:
    harness = OrchestratorHarness(["n1"])
    web = harness.create(a_spec(replicas=2))
    harness.run(1)
    harness.commit(Delete(Task, harness.running(web)[0].id))
    harness.run(1)
    assert [task.slot for task in harness.running(web)] == [1, 2]


def test_a_slot_that_ended_for_good_counts_and_is_not_filled_again() -> None:
    harness = OrchestratorHarness(["n1"])
    rule = RestartPolicy(condition=RestartCondition.ON_FAILURE)
    web = harness.create(a_spec(replicas=2, restart=rule))
    harness.run(1)
    harness.end(harness.running(web)[0], TaskState.COMPLETE)
    harness.run(10)
    expected = [(1, "n1", "v1", "COMPLETE", "SHUTDOWN"), (2, "n1", "v1", "RUNNING", "RUNNING")]
    assert harness.shape(web) == expected
    harness.become_leader()
    harness.run(10)
    assert harness.shape(web) == expected
    harness.scale(web, 3)
    harness.run(1)
    assert harness.shape(web) == [*expected, (3, "n1", "v1", "RUNNING", "RUNNING")]


def test_a_slot_that_is_scaled_up_again_runs_even_without_restarts() -> None:
    """A removed task does not count for its slot, even if its policy would not restart it."""
    harness = OrchestratorHarness(["n1"])
    web = harness.create(a_spec(replicas=2, restart=RestartPolicy(condition=RestartCondition.NONE)))
    harness.run(1)
    harness.scale(web, 1)
    harness.run(0.02)
    harness.scale(web, 2)
    harness.run(5)
    assert [task.slot for task in harness.running(web)] == [1, 2]


def test_a_removed_service_leaves_nothing() -> None:
    harness = OrchestratorHarness(["n1"])
    web = harness.create(a_spec(replicas=3))
    harness.run(1)
    harness.end(harness.running(web)[0])
    harness.run(1)
    harness.remove(web)
    harness.run(2)
    assert harness.view.tasks() == ()
    assert harness.records("removed") == [{"service": web, "tasks": 4}]


def test_a_service_removed_while_its_tasks_are_made_leaves_nothing() -> None:
    harness = OrchestratorHarness(["n1"])
    web = harness.create(a_spec(replicas=3))
    harness.remove(web)
    harness.run(2)
    assert harness.view.tasks() == ()


def test_two_tasks_in_one_slot_become_one() -> None:
    """This happens if a proposal with an unknown result was committed after all, and made again."""
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=1))
    harness.run(1)
    [task] = harness.running(web)
    harness.leaderless = True
    harness.commit(Create(replace(task, id=TaskId("double"), meta=Meta(), node_id=NodeId(""), status=TaskStatus())))
    harness.leaderless = False
    harness.run(1)
    assert len(harness.running(web)) == 2
    harness.become_leader()
    harness.run(1)
    assert [running.id for running in harness.running(web)] == [task.id]


def test_surplus_tasks_of_another_writer_are_removed() -> None:
    """Such as tasks of an earlier leader that are committed only now."""
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=2))
    harness.run(1)
    before = harness.running(web)
    fresh = replace(before[0], meta=Meta(), node_id=NodeId(""), status=TaskStatus())
    harness.commit(Create(replace(fresh, id=TaskId("double"))), Create(replace(fresh, id=TaskId("third"), slot=3)))
    harness.run(2)
    assert harness.running(web) == before
    assert [task.id for task in harness.tasks(web) if task.desired_state < TaskState.SHUTDOWN] == [t.id for t in before]


def test_services_without_a_mode_are_ignored() -> None:
    harness = OrchestratorHarness(["n1"])
    odd = harness.create(replace(a_spec(), replicated=None))
    harness.commit(Update(replace(harness.service(odd), endpoint=Endpoint())))
    harness.commit(Create(replace(a_task(1, "n1"), service_id=odd)))
    harness.become_leader()
    harness.run(2)
    assert len(harness.tasks(odd)) == 1


def test_a_task_assigned_to_a_node_that_was_lost_meanwhile_is_replaced() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    harness.unplaceable = {"v1"}
    web = harness.create(a_spec(replicas=1))
    harness.run(1)
    harness.down("n1")
    [task] = harness.tasks(web)
    assigned = replace(task, node_id=NodeId("n1"), status=replace(task.status, state=TaskState.ASSIGNED))
    harness.commit(Update(assigned))
    harness.unplaceable = set()
    harness.run(6)
    assert [running.node_id for running in harness.running(web)] == ["n2"]


@pytest.mark.parametrize("mode", ["replicated", "replicated-job"])
def test_many_tasks_are_created_in_portions_so_that_the_service_can_be_removed(mode: str) -> None:
    most = 2 * MAX_NEW_TASKS + 1
    harness = OrchestratorHarness()
    harness.unplaceable.add("v1")
    harness.latency = api.Duration(100 * api.MILLISECOND)
    service = harness.create(a_spec(mode=mode, replicas=most, completions=most))
    counts = []
    for _ in range(5):
        harness.run(0.1)
        counts.append(len(harness.tasks(service)))
    assert counts == [0, MAX_NEW_TASKS, 2 * MAX_NEW_TASKS, most, most]
    assert len({task.slot for task in harness.tasks(service)}) == most

    other = harness.create(a_spec("other", mode=mode, replicas=most, completions=most))
    harness.run(0.15)
    harness.remove(other)
    harness.run(0.3)
    assert len(harness.tasks(other)) <= 2 * MAX_NEW_TASKS
    harness.run(2)
    assert not harness.tasks(other)
