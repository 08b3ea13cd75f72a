"""The flag `--wait`: when it ends, and what it says meanwhile."""

import pytest
from cli_harness import CliHarness, a_node, a_service, a_task
from msgspec.structs import replace

from swarmlab.api import (
    GlobalService,
    JobStatus,
    NodeState,
    ReplicatedJob,
    TaskState,
    UpdateState,
    UpdateStatus,
    Version,
)
from swarmlab.cli.exit_codes import Exit


def test_wait_ends_at_the_timeout_with_the_reason(ground: CliHarness) -> None:
    ground.put(a_service("web", 2), a_node("w1"))
    service = ground.view.services()[0]
    ground.put(a_task(service, 1, ground.view.nodes()[0]), a_task(service, 2, None, TaskState.PENDING))
    answer = ground.cli("service", "scale", "web=2", "--wait", "--timeout", "200ms")
    assert answer.code == Exit.TIMED_OUT
    assert answer.err == (
        "web: 1 of 2 tasks running\n"
        "Error: not done after 200ms: web: 1 of 2 tasks running\n"
        "  web.2 (web2-task-0123456789abc): no node fits\n"
    )


@pytest.mark.parametrize(
    ("state", "err", "end"),
    [
        (TaskState.FAILED, "task: non-zero exit (3)", "failed: task: non-zero exit (3)"),
        (TaskState.COMPLETE, "", "ended with exit code 0"),
    ],
)
def test_wait_shows_how_the_previous_task_of_a_delayed_slot_ended(
    ground: CliHarness, state: TaskState, err: str, end: str
) -> None:
    ground.put(a_service("web", 1), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    previous = a_task(service, 1, node, state, TaskState.SHUTDOWN, id="old", err=err)
    ground.put(previous, a_task(service, 1, node, TaskState.READY, TaskState.READY))
    answer = ground.cli("service", "scale", "web=1", "--wait", "-q", "--timeout", "200ms")
    assert answer.code == Exit.TIMED_OUT
    assert answer.err.splitlines()[1:] == [f"  web.1 (web1-task-0123456789abc): ready on w1; the previous task {end}"]


@pytest.mark.parametrize("state", [TaskState.READY, TaskState.RUNNING])
def test_wait_shows_no_failure_before_the_previous_task(
    ground: CliHarness, state: TaskState, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmlab.cli.connection.convergence._age", lambda _: 0)
    ground.put(service := a_service("web", 1), node := a_node("w1"))
    ground.put(a_task(service, 1, node, TaskState.FAILED, TaskState.SHUTDOWN, id="oldest", err="no such container"))
    ground.put(a_task(service, 1, node, TaskState.SHUTDOWN, TaskState.SHUTDOWN, id="old"))
    ground.put(a_task(service, 1, node, state))
    answer = ground.cli("service", "scale", "web=1", "--wait", "--timeout", "200ms")
    assert (answer.code, "failed" in answer.err) == (Exit.TIMED_OUT, False)


def test_wait_shows_what_delays_a_task_on_its_node(ground: CliHarness) -> None:
    ground.put(a_service("web", 1), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    ground.put(a_task(service, 1, node, TaskState.PREPARING, err="engine not reachable"))
    answer = ground.cli("service", "scale", "web=1", "--wait", "-q", "--timeout", "200ms")
    assert answer.err.splitlines()[1:] == ["  web.1 (web1-task-0123456789abc): preparing on w1: engine not reachable"]


def test_wait_ends_when_a_program_has_ended_as_it_should(ground: CliHarness) -> None:
    """A stack may have a service that prepares something once, with the restart policy `on-failure`."""
    node = a_node("w1")
    ground.put(a_service("web", 2), node)
    service = ground.view.services()[0]
    ended = a_task(service, 1, node, TaskState.COMPLETE, TaskState.SHUTDOWN)
    ground.put(ended, a_task(service, 2, node))
    answer = ground.cli("service", "scale", "web=2", "--wait", "--timeout", "5s")
    assert (answer.code, answer.err) == (0, "web: 1 of 2 tasks running, 1 ended with exit code 0\n")


@pytest.mark.parametrize("mode", ["replicated", "global", "job"])
def test_wait_ends_when_nothing_replaces_what_ended(ground: CliHarness, mode: str) -> None:
    modes: dict[str, dict[str, object]] = {
        "global": {"global_": GlobalService()},
        "job": {"replicated_job": ReplicatedJob(total_completions=1)},
        "replicated": {},
    }
    node = a_node("w1")
    ground.put(replace(a_service("web", 1, **modes[mode]), job_status=JobStatus()), node)
    service = ground.view.services()[0]
    iteration = Version(1) if mode == "job" else None  # the version of the next update
    slot = 1 if mode == "replicated" else 0
    ended = a_task(service, slot, node, TaskState.FAILED, TaskState.SHUTDOWN, err="kaput", job_iteration=iteration)
    ground.put(ended)
    words = ("update", "web", "--label-add", "a=b") if mode == "global" else ("scale", "web=1")
    answer = ground.cli("service", *words, "--wait", "-q", "--timeout", "5s")
    assert answer.code == Exit.ERROR
    assert "the restart policy does not replace the others\n" in answer.err
    assert answer.err.endswith(f"({ended.id}) failed: kaput\n")


def test_wait_goes_on_while_a_slot_has_never_had_a_task(ground: CliHarness) -> None:
    ground.put(a_service("web", 2), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    ground.put(a_task(service, 1, node, TaskState.FAILED, TaskState.SHUTDOWN, err="kaput"))
    answer = ground.cli("service", "scale", "web=2", "--wait", "-q", "--timeout", "150ms")
    assert answer.code == Exit.TIMED_OUT


def test_wait_returns_at_once_when_everything_runs(ground: CliHarness) -> None:
    ground.put(a_service("web", 1), a_node("w1"))
    service = ground.view.services()[0]
    ground.put(a_task(service, 1, ground.view.nodes()[0]))
    assert ground.cli("service", "scale", "web=1", "--wait", "-q") == (0, "web scaled to 1\n", "")
    assert ground.cli("service", "scale", "web=1", "--detach=false").err == "web: 1 of 1 tasks running\n"


def test_wait_counts_tasks_that_serve_until_an_update_replaces_them(ground: CliHarness) -> None:
    """A start-first update: the old tasks serve until the new ones run."""
    ground.put(a_service("web", 2), a_node("w1"))
    service, node = ground.view.services()[0], ground.view.nodes()[0]
    ground.put(a_task(service, 1, node), a_task(service, 2, node))
    words = ("service", "update", "web", "--env-add", "A=b", "--wait", "--timeout", "200ms")
    assert ground.cli(*words).err.startswith("web: 2 of 2 tasks running, 0 of them updated\n")
    updated = ground.view.services()[0]
    ground.put(a_task(updated, 1, node, id="new", spec_version=updated.spec_version))
    answer = ground.cli("service", "scale", "web=2", "--wait", "--timeout", "200ms")
    assert answer.err.startswith("web: 2 of 2 tasks running, 1 of them updated\n")


def test_wait_ignores_services_that_had_not_converged_before(ground: CliHarness) -> None:
    paused = UpdateStatus(state=UpdateState.PAUSED, message="paused, why")
    ground.put(replace(a_service("web", 0), update_status=paused), a_service("big", 2), a_node("w1"))
    assert ground.cli("node", "update", "--label-add", "a=b", "--wait", "-q", "w1").code == Exit.OK


def test_wait_for_removal(ground: CliHarness) -> None:
    ground.put(a_service("web", 1), a_node("w1"), a_node("w2", NodeState.DOWN))
    service = ground.view.services()[0]
    w1, w2 = ground.view.nodes()
    ground.put(a_task(service, 1, w1), a_task(service, 2, w2))
    answer = ground.cli("service", "rm", "web", "--wait", "--timeout", "150ms")
    assert (answer.code, answer.out) == (Exit.TIMED_OUT, "web\n")
    assert "not done after 150ms: web: 1 task left" in answer.err
