"""The contract of all executors: the same operations give the same events on process, docker and sim.

The simulated executor runs models. Tests that need a real program use only the other two.
"""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.executor_harness import (
    FOREVER,
    STUBBORN,
    ExecutorHarness,
    LiveExecutorHarness,
    SimExecutorHarness,
    a_config,
    a_secret,
    config_reference,
    docker_harness,
    process_harness,
    secret_reference,
    span,
)
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.api import (
    ContainerStatus,
    Driver,
    ExecutorError,
    HealthConfig,
    LogStream,
    PortConfig,
    PublishMode,
    Task,
)
from swarmlab.control_plane.agent.exec import ControllerOperation, Executed, Interrupt
from swarmlab.own_cluster.executors.docker import ContainerEngine

PREPARE, START, WAIT = ControllerOperation.PREPARE, ControllerOperation.START, ControllerOperation.WAIT
SHUTDOWN, TERMINATE, REMOVE = ControllerOperation.SHUTDOWN, ControllerOperation.TERMINATE, ControllerOperation.REMOVE


@pytest.fixture
async def process_node(tmp_path: Path) -> AsyncIterator[LiveExecutorHarness]:
    async for made in process_harness(tmp_path):
        yield made


@pytest.fixture
async def docker_node(engine: ContainerEngine) -> AsyncIterator[LiveExecutorHarness]:
    async for made in docker_harness(engine):
        yield made


@pytest.fixture
async def sim_node() -> SimExecutorHarness:
    return SimExecutorHarness()


@pytest.fixture(params=["process", pytest.param("docker", marks=pytest.mark.docker)])
def live(request: pytest.FixtureRequest) -> LiveExecutorHarness:
    """A node that runs real programs."""
    made = request.getfixturevalue(f"{request.param}_node")
    assert isinstance(made, LiveExecutorHarness)
    return made


@pytest.fixture(params=["sim", "process", pytest.param("docker", marks=pytest.mark.docker)])
def harness(request: pytest.FixtureRequest) -> ExecutorHarness:
    """A node of any kind."""
    made = request.getfixturevalue(f"{request.param}_node")
    assert isinstance(made, ExecutorHarness)
    return made


def is_there(pid: int) -> bool:
    """Return whether the process exists."""
    return Path(f"/proc/{pid}").exists()


def running_pid(live: LiveExecutorHarness) -> int:
    """Return the pid of the task that was started last."""
    container = live.answers[-1].container
    assert container is not None
    return container.pid


def failed(answer: Executed) -> ExecutorError:
    """Return the final error of the event."""
    assert answer.error is not None
    assert not answer.error.temporary, answer.error
    return answer.error


async def test_a_task_that_ends_well_is_waited_for(harness: ExecutorHarness) -> None:
    task = harness.task("exit 0")
    await harness.run(task)
    assert (await harness.do(WAIT, task)).error is None


async def test_an_exit_code_comes_with_the_error_and_the_container(harness: ExecutorHarness) -> None:
    task = harness.task("exit 7")
    await harness.run(task)
    answer = await harness.do(WAIT, task)
    assert failed(answer).exit_code == 7
    assert str(failed(answer)) == "task: non-zero exit (7)"
    assert answer.container is not None
    assert answer.container.exit_code == 7


async def test_a_second_wait_reports_the_same_end(harness: ExecutorHarness) -> None:
    task = harness.task("exit 7")
    await harness.run(task)
    assert failed(await harness.do(WAIT, task)).exit_code == 7
    assert failed(await harness.do(WAIT, task)).exit_code == 7


async def test_start_without_prepare_fails_for_good(harness: ExecutorHarness) -> None:
    assert "not prepared" in str(failed(await harness.do(START, harness.task(FOREVER))))


async def test_wait_without_start_fails_for_good(harness: ExecutorHarness) -> None:
    task = harness.task(FOREVER)
    await harness.do(PREPARE, task)
    message = str(failed(await harness.do(WAIT, task)))
    assert "never started" in message or "not running on this node" in message


async def test_each_step_may_be_done_twice(harness: ExecutorHarness) -> None:
    task = harness.task(FOREVER)
    for operation in (PREPARE, START, SHUTDOWN, TERMINATE, REMOVE):
        for _ in range(2):
            assert (await harness.do(operation, task)).error is None, operation


async def test_a_task_that_ended_is_not_started_again(harness: ExecutorHarness) -> None:
    task = harness.task("exit 7")
    await harness.run(task)
    await harness.do(WAIT, task)
    assert (await harness.do(START, task)).error is None
    assert failed(await harness.do(WAIT, task)).exit_code == 7


async def test_what_was_never_made_can_be_stopped_and_removed(harness: ExecutorHarness) -> None:
    task = harness.task(FOREVER)
    for operation in (SHUTDOWN, TERMINATE, REMOVE):
        assert (await harness.do(operation, task)).error is None


async def test_an_interrupted_wait_is_temporary_and_the_task_goes_on(harness: ExecutorHarness) -> None:
    task = harness.task(FOREVER)
    await harness.run(task)
    answer = harness.begin(WAIT, task)
    await asyncio.sleep(0)
    harness.interrupt(Interrupt(task.id))
    error = (await answer).error
    assert error is not None
    assert error.temporary
    answer = harness.begin(WAIT, task)
    harness.interrupt(Interrupt(task.id))  # before it ever ran
    error = (await answer).error
    assert error is not None
    assert error.temporary
    assert (await harness.do(SHUTDOWN, task)).error is None
    assert len(harness.answers) == 5


async def test_an_interrupt_without_a_step_gives_no_answer(harness: ExecutorHarness) -> None:
    task = harness.task(FOREVER)
    await harness.run(task)
    harness.interrupt(Interrupt(task.id))
    assert [answer.operation for answer in harness.answers] == [PREPARE, START]


async def test_after_removal_nothing_is_known(harness: ExecutorHarness) -> None:
    task = harness.task(FOREVER)
    await harness.run(task)
    assert (await harness.do(REMOVE, task)).error is None
    assert "not prepared" in str(failed(await harness.do(START, task)))


async def test_a_restart_finds_how_a_task_ended(harness: ExecutorHarness) -> None:
    task = harness.task("exit 7")
    await harness.run(task)
    await harness.do(WAIT, task)
    await harness.reborn([task])
    assert (await harness.do(PREPARE, task)).error is None
    assert (await harness.do(START, task)).error is None
    assert failed(await harness.do(WAIT, task)).exit_code == 7


async def test_a_restart_removes_unknown_tasks(harness: ExecutorHarness) -> None:
    kept, dropped = harness.task(FOREVER), harness.task(FOREVER)
    await harness.run(kept)
    await harness.run(dropped)
    await harness.reborn([kept])
    assert "not prepared" in str(failed(await harness.do(START, dropped)))
    assert (await harness.do(START, kept)).error is None


async def test_start_tells_container_and_pid(live: LiveExecutorHarness) -> None:
    task = live.task(FOREVER)
    await live.run(task)
    container = live.answers[-1].container
    assert isinstance(container, ContainerStatus)
    assert container.container_id
    assert is_there(container.pid)
    await live.do(SHUTDOWN, task)
    assert not is_there(container.pid)


async def test_the_stop_signal_is_the_one_of_the_spec(live: LiveExecutorHarness) -> None:
    script = "trap 'echo USR1; exit 3' USR1; echo ready; while :; do sleep 0.05; done"
    task = live.task(script, stop_signal="SIGUSR1")
    await live.run(task)
    await live.line(task, b"ready")
    assert (await live.do(SHUTDOWN, task)).error is None
    assert (await live.line(task, b"USR1")).stream is LogStream.LOG_STREAM_STDOUT
    assert failed(await live.do(WAIT, task)).exit_code == 3


async def test_after_the_grace_period_it_is_killed(live: LiveExecutorHarness) -> None:
    task = live.task(STUBBORN, stop_grace_period=span(0.3))
    await live.run(task)
    await live.line(task, b"ready")
    answer = await live.do(SHUTDOWN, task)
    assert answer.error is None
    assert answer.container is not None
    assert answer.container.exit_code == 137
    assert failed(await live.do(WAIT, task)).exit_code == 137


async def test_terminate_does_not_wait_for_the_grace_period(live: LiveExecutorHarness) -> None:
    task = live.task(STUBBORN, stop_grace_period=span(3600))
    await live.run(task)
    await live.line(task, b"ready")
    assert (await live.do(TERMINATE, task)).error is None
    assert failed(await live.do(WAIT, task)).exit_code == 137


async def test_an_interrupted_shutdown_leaves_the_rest_to_the_next_step(live: LiveExecutorHarness) -> None:
    task = live.task(STUBBORN, stop_grace_period=span(3600))
    await live.run(task)
    await live.line(task, b"ready")
    answer = live.begin(SHUTDOWN, task)
    await asyncio.sleep(0)
    live.interrupt(Interrupt(task.id))
    assert (await answer).error is not None
    assert (await live.do(REMOVE, live_again(task))).error is None


def live_again(task: Task) -> Task:
    """Return the same task with a short grace period."""
    assert task.spec.container is not None
    container = replace(task.spec.container, stop_grace_period=span(0.1))
    return replace(task, spec=replace(task.spec, container=container))


async def test_environment_with_templates(live: LiveExecutorHarness) -> None:
    task = live.task(
        "echo $WHO; echo $KEEP; echo $HOSTNAME",
        env=("WHO={{.Service.Name}}-{{.Task.Slot}} on {{.Node.Hostname}}", "KEEP=a=b c"),
        hostname="{{.Service.Name}}{{.Task.Slot}}",
    )
    assert await live.output(task) == ["web-3 on host1", "a=b c", "web3"]


async def test_a_template_that_cannot_be_expanded_names_its_field(live: LiveExecutorHarness) -> None:
    task = live.task("exit 0", env=("WHO={{.Service.Owner}}",))
    error = failed(await live.do(PREPARE, task))
    assert (
        str(error) == "env WHO: template {{.Service.Owner}}: no 'Owner' in .Service.Owner; there is: ID, Labels, Name"
    )


async def test_args_follow_the_command(live: LiveExecutorHarness) -> None:
    task = live.bare_task(
        image="swarmlab-test/busybox:latest",
        command=("sh", "-c", 'printf "%s\\n" "$@"', "x"),
        args=("one two", "$three"),
    )
    assert await live.output(task) == ["one two", "$three"]


async def test_output_keeps_its_streams_and_order(live: LiveExecutorHarness) -> None:
    script = "trap 'echo two >&2' USR1; trap 'printf three; exit 0' USR2; echo one; while :; do sleep 0.05; done"
    task = live.task(script)
    await live.run(task)
    pid = running_pid(live)
    # Both streams are pipes, so the order of two lines that are written at once is not defined.
    await live.line(task, b"one")
    os.kill(pid, signal.SIGUSR1)
    await live.line(task, b"two")
    os.kill(pid, signal.SIGUSR2)
    assert (await live.do(WAIT, task)).error is None
    messages = await live.logs(task)
    out, err = LogStream.LOG_STREAM_STDOUT, LogStream.LOG_STREAM_STDERR
    assert [(one.stream, one.data) for one in messages] == [(out, b"one\n"), (err, b"two\n"), (out, b"three")]
    assert sorted(one.timestamp for one in messages) == [one.timestamp for one in messages]
    assert [one.data for one in await live.logs(task, streams=(err,))] == [b"two\n"]
    assert [one.data for one in await live.logs(task, tail=1)] == [b"three"]
    assert [one.data for one in await live.logs(task, tail=0)] == []
    assert [one.data for one in await live.logs(task, since=messages[0].timestamp)] == [b"two\n", b"three"]


async def test_followed_output_ends_with_the_task(live: LiveExecutorHarness) -> None:
    task = live.task("echo one; read line < /dev/null; sleep 0.2; echo two")
    await live.run(task)
    assert [one.data for one in await live.logs(task, follow=True)] == [b"one\n", b"two\n"]


async def test_a_task_that_never_ran_has_no_output(live: LiveExecutorHarness) -> None:
    task = live.task("echo one")
    await live.do(PREPARE, task)
    assert await live.logs(task) == []


async def test_output_outlives_the_worker(live: LiveExecutorHarness) -> None:
    task = live.task("echo one")
    await live.output(task)
    await live.reborn([task])
    assert [one.data for one in await live.logs(task)] == [b"one\n"]


async def test_secrets_and_configs_are_files(live: LiveExecutorHarness) -> None:
    password, motd = a_secret("password", b"hunter2\n"), a_config("motd", b"hello\n")
    task = live.task(
        'cat "${SWARMLAB_SECRETS_DIR:-/run/secrets}/password" "${SWARMLAB_CONFIGS_DIR:-}/etc/motd"',
        secrets=(secret_reference(password),),
        configs=(config_reference(motd, name="/etc/motd"),),
    )
    assert await live.output(task, [password], [motd]) == ["hunter2", "hello"]


async def test_payload_templates(live: LiveExecutorHarness) -> None:
    password = a_secret("password", b"hunter2")
    url = a_config(
        "url", b'db://{{env "DB_USER"}}:{{secret "password"}}@{{.Node.Hostname}}\n', templating=Driver("golang")
    )
    task = live.task(
        'cat "${SWARMLAB_CONFIGS_DIR:-}/url"',
        env=("DB_USER=ann",),
        secrets=(secret_reference(password),),
        configs=(config_reference(url),),
    )
    assert await live.output(task, [password], [url]) == ["db://ann:hunter2@host1"]


async def test_files_go_with_the_task(live: LiveExecutorHarness) -> None:
    password = a_secret("password", b"hunter2")
    task = live.task(FOREVER, secrets=(secret_reference(password),))
    await live.run(task, [password])
    files = live.executor.files  # type: ignore[attr-defined]
    held = [path.read_bytes() for path in files.directory(task.id).rglob("*") if path.is_file()]
    assert held == [b"hunter2"]
    assert files.directory(task.id).stat().st_mode & 0o077 == 0
    await live.do(REMOVE, task)
    assert not files.directory(task.id).exists()


async def test_a_secret_that_was_not_sent_fails_for_good(live: LiveExecutorHarness) -> None:
    password = a_secret("password", b"hunter2")
    task = live.task("exit 0", secrets=(secret_reference(password),))
    assert str(failed(await live.do(PREPARE, task))).startswith("secret password: not on this node")


async def test_a_file_name_cannot_leave_its_place(live: LiveExecutorHarness) -> None:
    password = a_secret("password", b"hunter2")
    task = live.task("exit 0", secrets=(secret_reference(password, name="../../etc/shadow"),))
    assert "'../../etc/shadow', wanted: a name or a path without '..'" in str(
        failed(await live.do(PREPARE, task, [password]))
    )


async def test_a_missing_program_is_named(live: LiveExecutorHarness) -> None:
    task = live.bare_task(image="swarmlab-test/busybox:latest", command=("no-such-program",))
    answer = await live.do(PREPARE, task)
    if answer.error is None:
        answer = await live.do(START, task)
    assert "no-such-program" in str(failed(answer))


async def test_a_healthy_task_runs_once_its_check_passes(live: LiveExecutorHarness) -> None:
    check = HealthConfig(test=("CMD-SHELL", "test -e /tmp/ok-$ID"), interval=span(0.1), retries=100, timeout=span(60))
    task = live.task(
        "sleep 0.3; touch /tmp/ok-$ID; trap 'rm /tmp/ok-$ID; exit 0' TERM; while :; do sleep 0.05; done",
        healthcheck=check,
        env=(f"ID={live.node}",),
    )
    began = asyncio.get_running_loop().time()
    await live.run(task)
    assert asyncio.get_running_loop().time() - began >= 0.3
    await live.do(SHUTDOWN, task)


async def test_a_task_that_never_gets_healthy_fails_its_start(live: LiveExecutorHarness) -> None:
    check = HealthConfig(
        test=("CMD-SHELL", r"printf '10 %%\r20 %%\nnot yet\n'; exit 1"),
        interval=span(0.05),
        retries=2,
        timeout=span(60),
    )
    task = live.task(FOREVER, healthcheck=check)
    await live.do(PREPARE, task)
    error = failed(await live.do(START, task))
    assert str(error) == "unhealthy: health check exited with 1: not yet"


async def test_a_task_that_ends_before_it_is_healthy_fails_its_start(live: LiveExecutorHarness) -> None:
    check = HealthConfig(test=("CMD-SHELL", "exit 1"), interval=span(60), retries=2)
    task = live.task("exit 9", healthcheck=check)
    await live.do(PREPARE, task)
    error = failed(await live.do(START, task))
    assert str(error) == "ended before it was healthy (9)"
    assert error.exit_code == 9


@pytest.mark.parametrize(("condition", "code", "succeeds"), [("NONE", 0, True), ("NONE", 1, False), ("ANY", 0, False)])
async def test_a_one_shot_task_may_finish_before_it_is_healthy(live, condition, code, succeeds):
    task = live.task(f"exit {code}", healthcheck=HealthConfig(test=("CMD-SHELL", "exit 1"), interval=span(60)))
    task = replace(task, spec=replace(task.spec, restart=api.RestartPolicy(condition=api.RestartCondition[condition])))
    await live.do(PREPARE, task)
    assert ((await live.do(START, task)).error is None) == succeeds


async def test_a_task_that_turns_unhealthy_is_stopped(live: LiveExecutorHarness) -> None:
    check = HealthConfig(test=("CMD-SHELL", "test ! -e /tmp/ill-$ID"), interval=span(0.1), retries=1, timeout=span(60))
    script = (
        "trap 'touch /tmp/ill-$ID' USR1; trap 'rm /tmp/ill-$ID; exit 0' TERM; echo ready; while :; do sleep 0.05; done"
    )
    task = live.task(script, healthcheck=check, env=(f"ID={live.node}",))
    await live.run(task)
    pid = running_pid(live)
    await live.line(task, b"ready")
    os.kill(pid, signal.SIGUSR1)
    assert str(failed(await live.do(WAIT, task))) == "unhealthy: health check exited with 1"


async def test_a_check_that_hangs_is_a_failure(live: LiveExecutorHarness) -> None:
    check = HealthConfig(test=("CMD", "sleep", "60"), interval=span(0.05), retries=1, timeout=span(0.2))
    task = live.task(FOREVER, healthcheck=check)
    await live.do(PREPARE, task)
    assert str(failed(await live.do(START, task))).startswith("unhealthy: health check")


async def test_host_ports_are_reported(live: LiveExecutorHarness) -> None:
    port = PortConfig(target_port=8080, published_port=0, publish_mode=PublishMode.HOST)
    task = live.task(FOREVER, ports=[port])
    await live.run(task)
    status = live.answers[-1].ports
    assert status is not None
    assert [(one.target_port, one.publish_mode) for one in status.ports] == [(8080, PublishMode.HOST)]
    assert status.ports[0].published_port > 0


async def test_a_task_without_a_container_is_refused(live: LiveExecutorHarness) -> None:
    task = live.task("exit 0")
    task = replace(task, spec=replace(task.spec, container=None))
    assert "has no container spec" in str(failed(await live.do(PREPARE, task)))


async def test_describe_gives_equal_descriptions(live: LiveExecutorHarness) -> None:
    first, second = await live.executor.describe(), await live.executor.describe()
    assert first == second
    assert first.hostname == "host1"
    assert first.resources is not None
    assert first.resources.nano_cpus > 0
    assert first.resources.memory_bytes > 0
    assert first.engine is not None
    assert first.engine.labels["disk"] == "ssd"
    assert first.platform is not None
    assert (first.platform.os, first.platform.architecture) == ("linux", "x86_64")


async def test_a_dead_node_has_nothing(live: LiveExecutorHarness) -> None:
    tasks = [live.task(FOREVER), live.task(STUBBORN)]
    for task in tasks:
        await live.run(task)
    pids = [answer.container.pid for answer in live.answers if answer.container is not None]
    assert len(pids) == 2
    async with asyncio.timeout(PATIENCE_SECONDS):
        await live.executor.kill_all()  # type: ignore[attr-defined]
    assert not [pid for pid in pids if is_there(pid)]
    for task in tasks:
        assert "not prepared" in str(failed(await live.do(START, task)))
