"""Tests of the constraint enforcer, which rejects tasks that their node no longer suits."""

from msgspec.structs import replace
from orchestrator_harness import START, OrchestratorHarness, a_node, a_spec

from swarmlab.api import (
    Annotations,
    Availability,
    Changes,
    Create,
    DiscreteGenericResource,
    GenericResource,
    Instant,
    Meta,
    NamedGenericResource,
    Node,
    NodeDescription,
    NodeId,
    NodeSpec,
    Placement,
    ProposalDropped,
    ResourceRequirements,
    Resources,
    Service,
    ServiceId,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    Update,
)
from swarmlab.framework.component import Disconnected, Propose, Proposed, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot, apply
from swarmlab.scheduling.orchestrator import ConstraintEnforcer
from swarmlab.scheduling.orchestrator.cleanup import find_violating_tasks

GONE = "assigned node no longer meets constraints"


def gpu(name: str) -> GenericResource:
    return GenericResource(named_resource_spec=NamedGenericResource("gpu", name))


def fpga(count: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteGenericResource("fpga", count))


def a_task(
    name: str,
    *,
    born: int = 0,
    cpus: int = 0,
    memory: int = 0,
    generic: tuple[GenericResource, ...] = (),
    state: TaskState = TaskState.RUNNING,
    desired: TaskState = TaskState.RUNNING,
    service: str = "web",
    constraints: tuple[str, ...] = (),
) -> Task:
    return Task(
        id=TaskId(name),
        meta=Meta(created_at=Instant(born)),
        service_id=ServiceId(service),
        slot=1,
        node_id=NodeId("n1"),
        spec=TaskSpec(
            resources=ResourceRequirements(reservations=Resources(cpus, memory)) if cpus or memory else None,
            placement=Placement(constraints=constraints) if constraints else None,
        ),
        status=TaskStatus(state=state),
        desired_state=desired,
        assigned_generic_resources=generic,
    )


def a_machine(cpus: int, memory: int = 100, *generic: GenericResource) -> Node:
    node = a_node("n1", labels={"zone": "a"})
    assert node.description is not None
    return replace(node, description=replace(node.description, resources=Resources(cpus, memory, generic)))


def a_view(*objects: Node | Task | Service) -> Snapshot:
    """Return a view in which each task has its own commit, and so its own creation time."""
    view = EMPTY
    for obj in sorted(objects, key=lambda obj: obj.meta.created_at or 0):
        born = obj.meta.created_at or START
        view = apply(view, Changes.atomic(Create(obj)).groups, born, view.version + 1).snapshot
    return view


def rejected(node: Node, *objects: Task | Service) -> list[tuple[str, str]]:
    service = Service(id=ServiceId("web"), spec=a_spec())
    services = [obj for obj in objects if isinstance(obj, Service)] or [service]
    tasks = [obj for obj in objects if isinstance(obj, Task)]
    return [(task.id, why) for task, why in find_violating_tasks(node, a_view(node, *services, *tasks))]


def test_what_fits_stays() -> None:
    assert rejected(a_machine(4), a_task("t1", cpus=2), a_task("t2", cpus=2), a_task("t3")) == []


def test_the_constraints_are_those_of_the_service_now() -> None:
    """They can change without a restart of the tasks. SwarmKit TestOutdatedTaskPlacementConstraints."""
    here = a_task("t1", constraints=("node.labels.zone == b",))
    assert rejected(a_machine(4), here) == []
    service = Service(id=ServiceId("web"), spec=a_spec(constraints=("node.labels.zone == b",)))
    assert rejected(a_machine(4), service, a_task("t1")) == [("t1", GONE)]


def test_a_task_without_service_has_its_own_constraints_and_one_of_a_removed_service_none() -> None:
    wrong = ("node.labels.zone == b",)
    assert rejected(
        a_machine(4),
        a_task("t1", service="", constraints=wrong),
        a_task("t2", service="gone", constraints=wrong),
    ) == [("t1", GONE)]


def test_constraints_that_cannot_be_read_reject_nothing() -> None:
    assert rejected(a_machine(4), a_task("t1", service="", constraints=("zone",))) == []


def test_only_live_tasks_are_checked() -> None:
    service = Service(id=ServiceId("web"), spec=a_spec(constraints=("node.labels.zone == b",)))
    tasks = [
        a_task("t1", desired=TaskState.SHUTDOWN),
        a_task("t2", state=TaskState.COMPLETE, desired=TaskState.COMPLETE),
        a_task("t3", state=TaskState.FAILED),
        a_task("t4", desired=TaskState.READY, state=TaskState.READY),
        a_task("t5", state=TaskState.PENDING),
    ]
    assert rejected(a_machine(4), service, *tasks) == [("t4", GONE), ("t5", GONE)]


def test_completed_tasks_of_jobs_reserve_nothing() -> None:
    """SwarmKit TestRejectNoncompliantTasksIgnoresCompletedJobTasksInReservations."""
    done = a_task("t1", born=1, cpus=4, state=TaskState.COMPLETE, desired=TaskState.COMPLETE)
    assert rejected(a_machine(4), done, a_task("t2", born=2, cpus=4)) == []


def test_a_task_that_was_not_assigned_yet_reserves_nothing() -> None:
    pending = a_task("t1", born=1, cpus=4, state=TaskState.PENDING)
    assert rejected(a_machine(4), pending, a_task("t2", born=2, cpus=4)) == []


def test_defect_14_the_newest_task_goes_whatever_the_order_of_ids() -> None:
    tasks = [a_task("c", born=1, cpus=2), a_task("b", born=2, cpus=2), a_task("a", born=3, cpus=2)]
    why = "assigned node no longer has the CPUs that the task reserves"
    assert rejected(a_machine(4), *tasks) == [("a", why)]
    assert rejected(a_machine(4), *reversed(tasks)) == [("a", why)]
    assert rejected(a_machine(2), *tasks) == [("b", why), ("a", why)]


def test_a_smaller_newer_task_may_stay_where_a_larger_older_one_does_not_fit() -> None:
    tasks = [a_task("t1", born=1, memory=60), a_task("t2", born=2, memory=60), a_task("t3", born=3, memory=40)]
    assert rejected(a_machine(4), *tasks) == [("t2", "assigned node no longer has the memory that the task reserves")]


def test_defect_14_a_generic_mismatch_does_not_end_the_pass() -> None:
    node = a_machine(4, 100, gpu("u1"), fpga(3))
    tasks = [
        a_task("t1", born=1, generic=(gpu("u2"),)),
        a_task("t2", born=2, generic=(gpu("u1"), fpga(2))),
        a_task("t3", born=3, generic=(gpu("u1"),)),
        a_task("t4", born=4, generic=(fpga(2),)),
        a_task("t5", born=5, generic=(fpga(1),)),
        a_task("t6", born=6, cpus=5),
    ]
    assert rejected(node, *tasks) == [
        ("t1", "assigned node no longer has the gpu u2 that the task holds"),
        ("t3", "assigned node no longer has the gpu u1 that the task holds"),
        ("t4", "assigned node no longer has the fpga that the task holds"),
        ("t6", "assigned node no longer has the CPUs that the task reserves"),
    ]


def test_a_node_that_reported_no_resources_has_no_limit() -> None:
    node = a_node("n1")
    assert rejected(node, a_task("t1", cpus=5)) == []
    assert rejected(replace(node, description=None), a_task("t1", cpus=5)) == []


def test_a_rejected_task_keeps_all_but_its_status() -> None:
    node = a_machine(1)
    view = a_view(node, Service(id=ServiceId("web"), spec=a_spec()), a_task("t1", cpus=2))
    task = view.task(TaskId("t1"))
    assert task is not None
    part = ConstraintEnforcer()
    [propose] = part.step(BecameLeader(view), START)
    why = "assigned node no longer has the CPUs that the task reserves"
    expected = replace(
        task,
        status=TaskStatus(
            timestamp=START,
            state=TaskState.REJECTED,
            message="task rejected by constraint enforcer",
            err=why,
            applied_at=START,
        ),
    )
    assert propose == Propose(Changes.atomic(Update(expected)), "1")
    assert part.step(Proposed("1", version=9), START) == [
        Record("rejected", {"service": "web", "slot": 1, "task": "t1", "node": "n1", "why": why})
    ]


def test_a_failed_proposal_is_tried_again() -> None:
    view = a_view(a_machine(1), Service(id=ServiceId("web"), spec=a_spec()), a_task("t1", cpus=2))
    part = ConstraintEnforcer()
    part.step(BecameLeader(view), START)
    failed = part.step(Proposed("1", error=ProposalDropped("gone")), START)
    assert isinstance(failed[1], SetTimer)
    [again] = part.step(TimerFired("retry"), START)
    assert isinstance(again, Propose)


def test_other_events_are_ignored() -> None:
    part = ConstraintEnforcer()
    assert part.step(Disconnected("n1"), START) == ()
    assert part.step(TimerFired("other"), START) == ()


def test_paused_nodes_are_checked_once_they_are_active_again() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    web = harness.create(a_spec(replicas=2, constraints=("node.labels.zone != b",)))
    harness.run(2)
    harness.availability("n1", Availability.PAUSE)
    harness.label("n1", zone="b")
    harness.run(2)
    assert [task.node_id for task in harness.running(web)] == ["n1", "n2"]
    harness.availability("n1", Availability.ACTIVE)
    harness.run(10)
    assert [task.node_id for task in harness.running(web)] == ["n2", "n2"]
    assert [fields["why"] for fields in harness.records("rejected")] == [GONE]


def test_a_label_removed_and_put_back() -> None:
    harness = OrchestratorHarness(["n1"])
    harness.label("n1", ssd="yes")
    web = harness.create(a_spec(replicas=1, constraints=("node.labels.ssd == yes",)))
    harness.run(2)
    harness.label("n1")
    harness.run(20)
    assert harness.running(web) == []
    harness.label("n1", ssd="yes")
    harness.run(20)
    assert len(harness.running(web)) == 1


def test_a_task_placed_on_an_older_version_of_the_node_is_checked() -> None:
    """The scheduler decided on a view in which the node still had its label."""
    harness = OrchestratorHarness(["n1"])
    harness.unplaceable = {"v1"}
    web = harness.create(a_spec(replicas=1, constraints=("node.labels.zone != b",)))
    harness.run(1)
    harness.label("n1", zone="b")
    [task] = harness.tasks(web)
    assigned = replace(task, node_id=NodeId("n1"), status=replace(task.status, state=TaskState.ASSIGNED))
    harness.commit(Update(assigned))
    assert harness.view.task(task.id) != assigned
    assert harness.records("rejected")[0]["task"] == task.id


def test_a_harmless_change_of_a_node_is_ignored() -> None:
    part = ConstraintEnforcer()
    node = a_machine(4)
    view = a_view(node)
    part.step(BecameLeader(view), START)
    present = view.node(NodeId("n1"))
    assert present is not None
    applied = apply(
        view,
        Changes.atomic(Update(replace(present, certificate=replace(present.certificate, cn="x")))).groups,
        START,
        9,
    )
    assert part.step(Committed(applied.snapshot, applied.changes), START) == []
    spec = NodeSpec(annotations=Annotations(labels={"zone": "c"}))
    moved = apply(
        applied.snapshot,
        Changes.atomic(Update(replace(applied.snapshot.nodes()[0], spec=spec, description=NodeDescription()))).groups,
        START,
        10,
    )
    assert part.step(Committed(moved.snapshot, moved.changes), START) == []


def test_a_node_that_was_paused_keeps_only_tasks_that_meet_their_own_or_the_previous_constraints() -> None:
    node, wrong = a_machine(4), a_spec(constraints=("node.labels.zone == c",))
    tasks = a_task("t1"), *(a_task(f"t{zone}", constraints=(f"node.labels.zone == {zone}",)) for zone in "bc")
    for previous, wanted in ((wrong, ["tb", "tc"]), (None, ["tb", "tc"]), (a_spec(), ["tc"])):
        view = a_view(node, Service(id=ServiceId("web"), spec=wrong, previous_spec=previous), *tasks)
        paused = replace(node, spec=replace(node.spec, availability=Availability.PAUSE))
        assert [task.id for task, _ in find_violating_tasks(node, view, paused)] == wanted
        assert [task.id for task, _ in find_violating_tasks(node, view, node)] == ["tc"]
