"""Tests of jobs, which run a number of times or once on each node."""

import random
from typing import Any

import pytest
from orchestrator_harness import START, OrchestratorHarness, a_node, a_spec

from swarmlab.api import (
    SECOND,
    Availability,
    Changes,
    Create,
    Delete,
    Duration,
    JobStatus,
    ReplicatedJob,
    RestartCondition,
    RestartPolicy,
    Service,
    ServiceId,
    Task,
    TaskState,
    Version,
)
from swarmlab.framework.component import Propose, Proposed, Record
from swarmlab.framework.store import EMPTY, BecameLeader, apply
from swarmlab.scheduling.orchestrator import JobsOrchestrator
from swarmlab.scheduling.orchestrator.jobs import JobProgress, JobSlotState

S = SECOND


def with_job(*names: str, **spec: Any) -> tuple[OrchestratorHarness, ServiceId]:
    harness = OrchestratorHarness(names or ("n1", "n2"))
    spec.setdefault("mode", "replicated-job")
    service = harness.create(a_spec("job", **spec))
    return harness, service


def counts(harness: OrchestratorHarness, service: ServiceId) -> dict[str, int]:
    found: dict[str, int] = {}
    for task in harness.tasks(service):
        found[task.status.state.name] = found.get(task.status.state.name, 0) + 1
    return dict(sorted(found.items()))


def test_a_job_completes_as_often_as_requested_within_its_concurrency() -> None:
    harness, job = with_job(completions=5, concurrent=2)
    most = 0
    for _ in range(100):
        harness.run(0.1)
        most = max(most, counts(harness, job).get("RUNNING", 0))
    assert most == 2
    assert harness.shape(job) == [(slot, ("n1", "n2")[slot % 2], "v1", "COMPLETE", "COMPLETE") for slot in range(5)]
    assert sum(fields["tasks"] for fields in harness.records("created")) == 5


def test_without_a_limit_all_run_at_once() -> None:
    harness, job = with_job(completions=4)
    harness.run(1)
    assert counts(harness, job) == {"RUNNING": 4}


def test_a_task_of_a_job_carries_its_iteration_and_is_to_complete() -> None:
    service = Service(
        id=ServiceId("job"),
        spec=a_spec("job", mode="replicated-job", completions=1),
        job_status=JobStatus(Version(3)),
    )
    view = apply(EMPTY, Changes.atomic(Create(service)).groups, START, 1).snapshot
    [propose] = JobsOrchestrator(random.Random(1)).step(BecameLeader(view), START)
    assert isinstance(propose, Propose)
    [[made]] = propose.changes.groups
    assert isinstance(made, Create)
    assert isinstance(made.object, Task)
    assert (made.object.slot, made.object.job_iteration, made.object.desired_state) == (
        0,
        Version(3),
        TaskState.COMPLETE,
    )


def test_failed_tasks_are_restarted_in_their_slot_and_count_as_running() -> None:
    harness, job = with_job(completions=2, concurrent=1, restart=_policy())
    harness.run(1)
    harness.end(harness.tasks(job)[0])
    harness.run(0.5)
    assert [(t.slot, t.desired_state.name) for t in harness.tasks(job)] == [(0, "SHUTDOWN"), (0, "READY")]
    harness.run(10)
    assert [(t.slot, t.status.state.name) for t in harness.tasks(job)] == [
        (0, "FAILED"),
        (0, "COMPLETE"),
        (1, "COMPLETE"),
    ]


def _policy(condition: RestartCondition = RestartCondition.ANY, *, attempts: int = 0) -> RestartPolicy:
    return RestartPolicy(condition=condition, delay=Duration(S), max_attempts=attempts)


@pytest.mark.parametrize("condition", [RestartCondition.NONE, RestartCondition.ANY])
def test_a_slot_without_further_restarts_is_given_up_and_the_others_go_on(condition: RestartCondition) -> None:
    harness, job = with_job(completions=3, concurrent=1, restart=_policy(condition, attempts=1))
    harness.fails_after = {"v1": Duration(S)}
    harness.run(4 if condition == RestartCondition.ANY else 1.5)
    harness.fails_after = {}
    harness.run(30)
    tries = 2 if condition == RestartCondition.ANY else 1
    assert counts(harness, job) == {"COMPLETE": 2, "FAILED": tries}
    harness.become_leader()
    harness.run(30)
    assert counts(harness, job) == {"COMPLETE": 2, "FAILED": tries}


def test_a_completed_task_is_never_restarted() -> None:
    harness, job = with_job(completions=1, restart=_policy())
    harness.run(60)
    assert counts(harness, job) == {"COMPLETE": 1}


@pytest.mark.parametrize("lost", ["down", "drain", "remove_node"])
def test_tasks_of_a_lost_node_run_elsewhere(lost: str) -> None:
    harness, job = with_job(completions=2)
    harness.job_time = Duration(20 * S)
    harness.run(1)
    getattr(harness, lost)("n1")
    harness.run(60)
    assert sorted((t.slot, t.node_id) for t in harness.tasks(job) if t.status.state == TaskState.COMPLETE) == [
        (0, "n2"),
        (1, "n2"),
    ]


def test_an_update_starts_a_new_run_and_removes_the_old_tasks() -> None:
    harness, job = with_job(completions=2, concurrent=1)
    harness.run(3)
    assert counts(harness, job) == {"COMPLETE": 1, "RUNNING": 1}
    harness.update(job, a_spec("job", mode="replicated-job", completions=3, image="v2"))
    harness.run(10)
    present = [task for task in harness.tasks(job) if task.job_iteration == Version(1)]
    assert [(task.slot, task.status.state.name) for task in present] == [
        (0, "COMPLETE"),
        (1, "COMPLETE"),
        (2, "COMPLETE"),
    ]
    assert [task.status.state.name for task in harness.tasks(job) if task.job_iteration != Version(1)] == ["COMPLETE"]


def test_defect_11_finished_tasks_of_older_runs_are_pruned() -> None:
    harness, job = with_job(completions=2)
    harness.run(4)
    for _ in range(12):
        harness.update(job, a_spec("job", mode="replicated-job", completions=2))
        harness.run(4)
    for slot in (0, 1):
        runs = [t.job_iteration.index for t in harness.tasks(job) if t.slot == slot and t.job_iteration is not None]
        assert runs == [8, 9, 10, 11, 12]


def test_defect_11_a_global_job_runs_on_nodes_that_join_later() -> None:
    harness, job = with_job("n1", mode="global-job")
    harness.run(5)
    harness.add_node("n2")
    harness.run(5)
    assert harness.shape(job) == [
        (0, "n1", "v1", "COMPLETE", "COMPLETE"),
        (0, "n2", "v1", "COMPLETE", "COMPLETE"),
    ]
    harness.label("n1", color="blue")
    harness.run(5)
    assert counts(harness, job) == {"COMPLETE": 2}


def test_defect_11_the_attempts_of_a_global_job_count_for_each_node() -> None:
    harness, job = with_job("n1", "n2", mode="global-job", restart=_policy(attempts=2))
    harness.fails_after = {"v1": Duration(S)}
    harness.run(60)
    tries = {node: [t.status.state.name for t in harness.tasks(job) if t.node_id == node] for node in ("n1", "n2")}
    assert tries == {"n1": ["FAILED"] * 3, "n2": ["FAILED"] * 3}
    assert [t.desired_state for t in harness.tasks(job)] == [TaskState.SHUTDOWN] * 6


def test_defect_12_state_of_a_leader_does_not_outlive_its_term() -> None:
    """Each term has new components. Two leaders in a row act only once on the same store."""
    harness, job = with_job("n1", completions=3, concurrent=1)
    for _ in range(100):
        harness.run(0.1)
        harness.become_leader()
    assert counts(harness, job) == {"COMPLETE": 3}
    assert harness.refusals == 0


def test_defect_12_results_of_an_earlier_term_are_ignored() -> None:
    service = Service(id=ServiceId("job"), spec=a_spec("job", mode="replicated-job", completions=2))
    view = apply(EMPTY, Changes.atomic(Create(service)).groups, START, 1).snapshot
    part = JobsOrchestrator(random.Random(1))
    [old] = part.step(BecameLeader(view), START)
    [new] = part.step(BecameLeader(view), START)
    assert isinstance(old, Propose)
    assert isinstance(new, Propose)
    assert old.tag != new.tag
    assert part.step(Proposed(old.tag, version=2), START) == []
    [record] = part.step(Proposed(new.tag, version=2), START)
    assert record == Record("created", {"service": "job", "name": "job", "tasks": 2})


def test_a_global_job_ignores_nodes_that_take_no_tasks() -> None:
    harness = OrchestratorHarness(["n1", "n2", "n3"])
    harness.drain("n1")
    harness.availability("n2", Availability.PAUSE)
    job = harness.create(a_spec("job", mode="global-job"))
    harness.run(5)
    assert harness.shape(job) == [(0, "n3", "v1", "COMPLETE", "COMPLETE")]
    harness.availability("n1", Availability.ACTIVE)
    harness.run(5)
    assert [task.node_id for task in harness.tasks(job)] == ["n3", "n1"]


def test_a_global_job_interrupted_by_the_loss_of_its_node_runs_again_when_it_is_back() -> None:
    harness, job = with_job("n1", mode="global-job")
    harness.run(1)
    harness.down("n1")
    harness.run(30)
    assert [task.desired_state for task in harness.tasks(job)] == [TaskState.SHUTDOWN]
    harness.up("n1")
    harness.run(10)
    assert counts(harness, job) == {"COMPLETE": 1, "SHUTDOWN": 1}


def test_a_task_that_completes_during_its_shutdown_is_done() -> None:
    """Its slot needs no other task. One that was created in the meantime is removed."""
    harness, job = with_job("n1", "n2", completions=1)
    harness.job_time = Duration(60 * S)
    harness.run(1)
    [task] = harness.tasks(job)
    harness.stubborn.add(task.id)
    harness.drain(task.node_id)
    harness.run(1)
    assert [(t.id == task.id, t.desired_state.name) for t in harness.tasks(job)] == [
        (True, "SHUTDOWN"),
        (False, "READY"),
    ]
    harness.end(next(t for t in harness.tasks(job) if t.id == task.id), TaskState.COMPLETE)
    harness.run(120)
    assert counts(harness, job) == {"COMPLETE": 1, "SHUTDOWN": 1}


def test_the_replacement_of_a_task_that_completed_late_is_stopped() -> None:
    harness, job = with_job("n1", "n2", completions=1, restart=_policy())
    harness.job_time = Duration(60 * S)
    harness.run(1)
    [task] = harness.tasks(job)
    harness.down(task.node_id)
    harness.run(5)
    harness.end(next(t for t in harness.tasks(job) if t.id == task.id), TaskState.COMPLETE)
    harness.run(120)
    assert counts(harness, job) == {"COMPLETE": 1, "SHUTDOWN": 1}


def test_a_late_completion_of_a_lost_node_counts() -> None:
    harness, job = with_job("n1", "n2", mode="global-job")
    harness.run(1)
    harness.down("n1")
    harness.run(1)
    harness.end(next(task for task in harness.tasks(job) if task.node_id == "n1"), TaskState.COMPLETE)
    harness.up("n1")
    harness.run(30)
    assert counts(harness, job) == {"COMPLETE": 2}


def test_a_global_job_keeps_to_its_constraints() -> None:
    harness = OrchestratorHarness(["n1", "n2"])
    harness.label("n2", zone="a")
    job = harness.create(a_spec("job", mode="global-job", constraints=("node.labels.zone == a",)))
    harness.run(5)
    assert [task.node_id for task in harness.tasks(job)] == ["n2"]
    harness.remove_node("n2")
    harness.run(5)
    assert harness.tasks(job) == []


def test_an_unassigned_task_of_a_global_job_ends_if_its_node_no_longer_suits() -> None:
    """Found by fault injection: the label of the node changed while its task was being created."""
    harness = OrchestratorHarness(["n1"])
    harness.label("n1", zone="a")
    harness.unplaceable = {"v1"}
    job = harness.create(a_spec("job", mode="global-job", constraints=("node.labels.zone == a",)))
    harness.run(1)
    assert counts(harness, job) == {"PENDING": 1}
    harness.label("n1", zone="b")
    harness.run(1)
    assert counts(harness, job) == {"SHUTDOWN": 1}
    harness.unplaceable = set()
    harness.label("n1", zone="a")
    harness.run(10)
    assert counts(harness, job) == {"COMPLETE": 1, "SHUTDOWN": 1}


def test_a_new_run_of_a_global_job() -> None:
    harness, job = with_job("n1", "n2", mode="global-job")
    harness.run(5)
    harness.update(job, a_spec("job", mode="global-job", image="v2"))
    harness.run(5)
    assert sorted((t.node_id, t.spec.container.image if t.spec.container else "") for t in harness.tasks(job)) == [
        ("n1", "v1"),
        ("n1", "v2"),
        ("n2", "v1"),
        ("n2", "v2"),
    ]


def test_the_rollback_of_a_job_is_another_run() -> None:
    harness, job = with_job(completions=1)
    harness.run(4)
    harness.update(job, a_spec("job", mode="replicated-job", completions=1, image="v2"))
    harness.run(4)
    harness.roll_back(job)
    harness.run(4)
    status = harness.service(job).update_status
    assert status is not None
    assert status.state.name == "ROLLBACK_COMPLETED"
    assert [t.spec.container.image for t in harness.tasks(job) if t.spec.container] == ["v1", "v2", "v1"]


def test_a_completed_task_that_the_user_deletes_runs_again() -> None:
    harness, job = with_job(completions=2)
    harness.run(5)
    harness.commit(Delete(Task, harness.tasks(job)[0].id))
    harness.run(5)
    assert counts(harness, job) == {"COMPLETE": 2}


def test_a_removed_job_leaves_nothing() -> None:
    harness, job = with_job(completions=3)
    harness.run(1)
    harness.remove(job)
    harness.run(5)
    assert harness.view.tasks() == ()


# --- progress of a run


def a_progress(total: int, limit: int) -> JobProgress:
    return JobProgress(Service(), ReplicatedJob(limit, total))


def test_missing_slots_are_the_lowest_free_ones() -> None:
    progress = a_progress(10, 4)
    assert progress.missing_slots() == [0, 1, 2, 3]
    for number in (0, 1, 2, 3):
        progress.set_slot_state(number, JobSlotState.ACTIVE)
    assert progress.missing_slots() == []
    progress.set_slot_state(1, JobSlotState.DONE)
    progress.set_slot_state(2, JobSlotState.GIVEN_UP)
    assert progress.missing_slots() == [4, 5]
    progress.set_slot_state(5, JobSlotState.ACTIVE)
    progress.set_slot_state(0, None)
    assert progress.missing_slots() == [0, 4]
    assert progress.missing_slots() == [0, 4]


def test_no_more_than_the_total_is_ever_missing() -> None:
    progress = a_progress(3, 0)
    assert progress.missing_slots() == [0, 1, 2]
    progress.set_slot_state(0, JobSlotState.DONE)
    progress.set_slot_state(1, JobSlotState.GIVEN_UP)
    progress.set_slot_state(2, JobSlotState.DONE)
    assert progress.missing_slots() == []
    progress.set_slot_state(7, JobSlotState.ACTIVE)
    assert progress.missing_slots() == []


def test_a_node_is_only_needed_for_global_jobs() -> None:
    view = apply(EMPTY, Changes.atomic(Create(a_node("n1"))).groups, START, 1).snapshot
    assert JobsOrchestrator(random.Random(1)).step(BecameLeader(view), START) == []
