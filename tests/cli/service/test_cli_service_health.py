"""Services that are not in their wanted state, as `doctor`, `explain` and `service ls` show them."""

from pathlib import Path

import pytest
from cli_harness import NOW, CliHarness, a_node, a_service, a_task
from msgspec.structs import replace
from support.live_cluster import LiveCluster
from support.waiting import wait_until

from swarmlab import api
from swarmlab.api import Instant, Node, Service, Task, TaskState, UpdateState, UpdateStatus
from swarmlab.cli.exit_codes import Exit
from swarmlab.scheduling.facts.service_health import MACHINE_STOPPED, find_problems

_SECOND = 10**9
W1 = a_node("w1")
WEB = a_service("web", 2)
ENDED = TaskState.SHUTDOWN


def _task(
    slot: int, age: int, state: TaskState, desired: TaskState = TaskState.RUNNING, err: str = "", node: Node | None = W1
) -> Task:
    """Return a task that was created, and got its state, `age` seconds ago."""
    at = Instant(NOW - age * _SECOND)
    task = a_task(WEB, slot, node, state, desired, err=err, id=f"{slot}-{age}")
    return replace(task, meta=replace(task.meta, created_at=at), status=replace(task.status, timestamp=at))


def _texts(*tasks: Task, service: Service = WEB, lost: frozenset[str] = frozenset()) -> list[str]:
    service = replace(service, meta=replace(service.meta, updated_at=Instant(NOW - 600 * _SECOND)))
    return [problem.text for problem in find_problems(service, tasks, NOW, lost)]  # type: ignore[arg-type]


RUNS = [_task(slot, 300, TaskState.RUNNING) for slot in (1, 2)]
FAILS = [_task(2, age, TaskState.FAILED, ENDED, "non-zero exit (3)") for age in (20, 40)]
OUTAGES = [_task(2, age, TaskState.FAILED, ENDED, MACHINE_STOPPED) for age in (20, 40)]


@pytest.mark.parametrize(
    ("tasks", "text"),
    [
        (RUNS, ""),
        # Between two failures the task runs for a moment.
        ([RUNS[0], _task(2, 5, TaskState.RUNNING), *FAILS], "web: 2 of 2 tasks running; its tasks fail repeatedly"),
        ([RUNS[0], _task(2, 5, TaskState.READY), *FAILS], "web: 1 of 2 tasks running; its tasks fail repeatedly"),
        # One failure whose replacement runs is no problem; one that the restart policy does not replace is.
        ([*RUNS, FAILS[0]], ""),
        ([RUNS[0], FAILS[0]], "web: 1 of 2 tasks running; tasks failed, last web.2: non-zero exit (3)"),
        # Tasks that died with their node are no crash loop, and a crash goes before them.
        ([RUNS[0], _task(2, 5, TaskState.RUNNING), *OUTAGES], ""),
        ([RUNS[0], _task(2, 5, TaskState.READY), *OUTAGES], "web: 1 of 2 tasks running; web.2 has stopped with its"),
        (
            [OUTAGES[0], _task(1, 30, TaskState.FAILED, ENDED, "oom")],
            "web: 0 of 2 tasks running; tasks failed, last web.1",
        ),
        # The replacement has run for long.
        ([RUNS[0], _task(2, 100, TaskState.RUNNING), _task(2, 110, TaskState.FAILED, ENDED)], ""),
        # A program such as `echo`.
        (
            [RUNS[0], _task(2, 5, TaskState.READY), *(_task(2, age, TaskState.COMPLETE, ENDED) for age in (20, 40))],
            "web: 1 of 2 tasks running; its tasks exit repeatedly with code 0",
        ),
        # The restart policy does not replace one that has ended so.
        ([RUNS[0], _task(2, 300, TaskState.COMPLETE, ENDED)], ""),
        ([RUNS[0], _task(2, 300, TaskState.PREPARING)], "web: 1 of 2 tasks running; web.2 is preparing"),
        ([RUNS[0], _task(2, 5, TaskState.PREPARING)], ""),
        ([RUNS[0]], "web: 1 of 2 tasks running"),
        ([], "web: 0 of 2 tasks running"),
    ],
)
def test_tasks_that_do_not_serve(tasks: list[Task], text: str) -> None:
    found = _texts(*tasks)
    assert len(found) == bool(text)
    assert not found or found[0].startswith(text)


@pytest.mark.parametrize("state", [TaskState.FAILED, TaskState.REJECTED, TaskState.COMPLETE])
@pytest.mark.parametrize(("lifetime", "is_loop"), [(19, True), (20, True), (21, False)])
def test_ends_of_replaced_tasks_are_no_loop(state: TaskState, lifetime: int, is_loop: bool) -> None:
    """The slot got a new task every 20 s."""
    ended = []
    for age in (30, 50):
        task = _task(2, age, state, ENDED)
        ended.append(replace(task, status=replace(task.status, applied_at=Instant(NOW - (age - lifetime) * _SECOND))))
    assert bool(_texts(RUNS[0], _task(2, 10, TaskState.RUNNING), *ended)) == is_loop


@pytest.mark.parametrize(
    ("version", "image", "is_loop"),
    [(1, "old", False), (1, "app:latest", True), (2, "old", True), (None, "old", True)],
    ids=["earlier version", "other spelling", "present version", "no version"],
)
def test_only_failures_of_an_earlier_version_are_no_loop(version: int | None, image: str, is_loop: bool) -> None:
    def to_spec(image: str) -> api.TaskSpec:
        return api.TaskSpec(container=api.ContainerSpec(image=image))

    service = replace(WEB, spec=replace(WEB.spec, task=to_spec("app")), spec_version=api.Version(2))
    slot = [
        replace(task, spec=to_spec(image), spec_version=version and api.Version(version))
        for task in (_task(2, 5, TaskState.RUNNING), *FAILS)
    ]
    assert bool(_texts(RUNS[0], *slot, service=service)) is is_loop


def test_a_node_that_returns_twice_is_no_loop() -> None:
    """Its task is replaced elsewhere, it reports the end, and a move brings the slot back."""
    tasks = [RUNS[0], _task(2, 10, TaskState.RUNNING)]
    for age, end, state in ((20, 9, ENDED), (30, 15, TaskState.FAILED), (40, 29, ENDED), (50, 35, TaskState.FAILED)):
        task = _task(2, age, state, ENDED)
        tasks.append(replace(task, status=replace(task.status, applied_at=Instant(NOW - end * _SECOND))))
    assert _texts(*tasks) == []


def test_a_server_that_has_ended_with_0_is_reported() -> None:
    spec = {
        "endpoint": api.EndpointSpec(ports=(api.PortConfig(target_port=80, published_port=8080),)),
        "task": replace(WEB.spec.task, restart=api.RestartPolicy(condition=api.RestartCondition.ON_FAILURE)),
    }
    tasks = RUNS[0], _task(2, 5, TaskState.COMPLETE, ENDED)
    [text] = _texts(*tasks, service=a_service("web", 2, **spec))
    assert text.startswith("web: 1 of 2 tasks running; web.2 has ended with exit code 0 and is not restarted")
    assert _texts(*tasks, service=a_service("web", 1, **spec)) == []
    assert _texts(*tasks, service=a_service("web", 2, task=spec["task"])) == []
    assert _texts(*tasks, service=a_service("web", replicated_job=api.ReplicatedJob(), **spec)) == []


def test_failures_on_a_lost_node_are_no_crash_loop() -> None:
    replaced = [_task(slot, 5, TaskState.RUNNING, node=a_node("w2")) for slot in (1, 2)]
    assert "fail repeatedly" in _texts(*replaced, *FAILS)[0]
    assert _texts(*replaced, *FAILS, lost=frozenset({W1.id})) == []


def test_tasks_on_a_lost_node_do_not_serve() -> None:
    assert _texts(*RUNS, lost=frozenset({W1.id})) == ["web: 0 of 2 tasks running; web.1 is on a node that is not ready"]


@pytest.mark.parametrize(
    ("state", "text"),
    [
        (UpdateState.PAUSED, "update paused"),
        (UpdateState.ROLLBACK_PAUSED, "rollback paused"),
        (UpdateState.ROLLBACK_COMPLETED, "update rolled back"),
    ],
)
def test_updates_that_failed(ground: CliHarness, state: UpdateState, text: str) -> None:
    service = replace(WEB, update_status=UpdateStatus(state=state, message="task 1 failed"))
    assert _texts(*RUNS, service=service) == [f"web: {text}: task 1 failed"]
    ground.put(W1, service, *RUNS)
    assert f"2/2 ({text})" in ground.cli("service", "ls").out
    assert f"web: {text}" in ground.cli("doctor", "-q").out
    assert f"{text}: task 1 failed; " in ground.cli("explain", "web").out


def test_a_finished_rollback_is_said_once() -> None:
    status = UpdateStatus(state=UpdateState.ROLLBACK_COMPLETED, message="rollback completed")
    assert _texts(*RUNS, service=replace(WEB, update_status=status)) == ["web: update rolled back"]


def test_a_real_crash_loop_is_an_error(run_dir: Path) -> None:
    """The tasks are processes that end with an exit code."""
    cluster = LiveCluster(run_dir, "--executor", "process", "--workers", "1", "--metrics", "off")
    try:
        cluster.start()
        assert cluster.run("doctor").code == 0
        cluster.ok("service", "create", "--name", "crash", "--restart-delay", "100ms", "app:1", "sh", "-c", "exit 3")
        wait_until(lambda: "repeatedly" in cluster.run("doctor", "-q").out, lambda: cluster.run("doctor").out)
        found = cluster.run("doctor", "-q", "-o", "json")
        assert (found.code, "last crash.1: non-zero exit (3)" in found.out) == (1, True)
        assert "non-zero exit (3)" in cluster.ok("explain", "crash")
        # --wait ends only when the task that replaces a failed one keeps running.
        words = ("--restart-delay", "100ms", "--wait", "app:1", "sh", "-c")
        waited = cluster.run("service", "create", "--name", "never", "--timeout", "2s", *words, "exit 3")
        assert (waited.code, "non-zero exit (3)" in waited.err) == (Exit.TIMED_OUT, True)
        mark = run_dir / "mark"
        command = ("app:1", "sh", "-c", f"test -e {mark} || exit 4; exec sleep 1000")
        cluster.ok("service", "create", "--name", "later", "--restart-delay", "100ms", *command)
        wait_until(lambda: "exit (4)" in cluster.run("doctor", "-q").out, lambda: cluster.run("doctor").out)
        mark.touch()
        waited = cluster.run("service", "scale", "--wait", "later=1")
        assert (waited.code, "non-zero exit (4)" in waited.err) == (0, True)
    finally:
        cluster.stop()
