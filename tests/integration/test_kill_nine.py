"""A cluster that is killed with SIGKILL recovers everything that it acknowledged."""

import asyncio
import contextlib
import random
import signal
import time
from collections.abc import Collection
from pathlib import Path

import pytest
from support.command_line import SWARMLAB
from support.waiting import PATIENCE_SECONDS, until

from swarmlab.api import (
    MILLISECOND,
    Annotations,
    ContainerSpec,
    Duration,
    ReplicatedService,
    RestartCondition,
    RestartPolicy,
    ServiceSpec,
    SwarmlabError,
    Task,
    TaskSpec,
    TaskState,
)
from swarmlab.edges.grpc.client import Client

#: Kills for each seed, at random moments.
ROUNDS = 3


def _end_of(log: Path) -> str:
    return log.read_text()[-4000:]


async def _start(state_dir: Path, socket: Path, executor: str, log: Path) -> asyncio.subprocess.Process:
    with log.open("ab") as output:
        process = await asyncio.create_subprocess_exec(
            *(*SWARMLAB, "--strategy", "spread", "--plain", "--workers", "2"),
            *("--executor", executor, "--state-dir", str(state_dir), "--socket", str(socket)),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )

    async def answers() -> object:
        assert process.returncode is None, _end_of(log)
        async with Client(socket) as client:
            return await client.status()

    await until(answers, pause=0.05, ignored=(SwarmlabError, OSError))
    return process


def _spec(name: str, command: tuple[str, ...]) -> ServiceSpec:
    return ServiceSpec(
        annotations=Annotations(name=name),
        replicated=ReplicatedService(replicas=1),
        task=TaskSpec(
            # As process 1 of a container, `sleep` ignores other signals.
            container=ContainerSpec(image="swarmlab-test/busybox:latest", command=command, stop_signal="SIGKILL"),
            restart=RestartPolicy(condition=RestartCondition.ANY, delay=Duration(100 * MILLISECOND)),
        ),
    )


async def _create_until_killed(socket: Path, acknowledged: dict[str, str], first: int) -> None:
    """Create services until the cluster is killed. Collect the acknowledged ones."""
    with contextlib.suppress(SwarmlabError, OSError):
        async with Client(socket) as client:
            for number in range(first, first + 1000):
                service = await client.create_service(_spec(f"s{number}", ("sleep", "10000")))
                acknowledged[service.id] = service.spec.annotations.name


async def _running(client: Client, service_ids: set[str], besides: Collection[str] = ()) -> dict[str, Task]:
    """Return the running task of each service once all have one. Tasks in `besides` are ignored."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        tasks = {
            task.service_id: task
            for task in await client.list_tasks()
            if task.status.state == TaskState.RUNNING and task.desired_state == TaskState.RUNNING
            if task.id not in besides
        }
        if service_ids <= tasks.keys():
            return {service: tasks[service] for service in service_ids}
        assert time.monotonic() < deadline, f"no running task of {sorted(service_ids - tasks.keys())[:5]}"
        await asyncio.sleep(0.05)


@pytest.mark.long
@pytest.mark.search(1)
@pytest.mark.timeout(1200)
async def test_kills_lose_nothing_that_was_acknowledged(tmp_path: Path, seed: int) -> None:
    """Create services in a loop, kill the cluster at a random moment, restart it; several times.

    No acknowledged service is lost. The tasks are plain processes, which end with their worker. Each is restarted once.
    """
    rng = random.Random(seed)
    state_dir, socket, log = tmp_path / "state", tmp_path / "run" / "s.sock", tmp_path / "log"
    socket.parent.mkdir(mode=0o700)
    acknowledged: dict[str, str] = {}
    removed: set[str] = set()
    for round_number in range(ROUNDS):
        recipe = f"round {round_number}"
        process = await _start(state_dir, socket, "process", log)
        async with Client(socket) as client:
            present = {service.id: service.spec.annotations.name for service in await client.list_services()}
            lost = {name for service, name in acknowledged.items() if service not in removed | present.keys()}
            assert not lost, f"{recipe}: lost {sorted(lost)}"
            assert not removed & present.keys(), f"{recipe}: removed services came back"
            # One service stays to the end. The others are removed, so that each round takes the same time.
            for service in sorted(present)[1:]:
                await client.remove_service(service)
                removed.add(service)
            before = await _running(client, set(sorted(present)[:1]))
        # Kill after a number of responses, not after a time, since the load of the machine varies.
        enough = len(acknowledged) + rng.randrange(1, 12)
        creating = asyncio.create_task(_create_until_killed(socket, acknowledged, round_number * 1000))
        await until(lambda enough=enough, task=creating: len(acknowledged) >= enough or task.done(), pause=0.001)
        # In every other round, the kill follows the last response at once: a write that was acknowledged before it was
        # on the disk is lost then.
        if round_number % 2:
            await asyncio.sleep(rng.uniform(0.0, 0.05))
        assert not creating.done(), f"{recipe}: the cluster ended by itself\n{_end_of(log)}"
        process.send_signal(signal.SIGKILL)
        await process.wait()
        await creating
        assert len(before) <= 1
    process = await _start(state_dir, socket, "process", log)
    async with Client(socket) as client:
        living = acknowledged.keys() - removed
        tasks = await _running(client, set(living))
        assert len(tasks) == len(living)
        for service in living:
            history = [task for task in await client.list_tasks() if task.service_id == service]
            assert len({task.slot for task in history}) == 1
    process.send_signal(signal.SIGINT)
    assert await asyncio.wait_for(process.wait(), PATIENCE_SECONDS) == 0, log.read_text()[-4000:]
    assert not socket.exists()
    assert len(acknowledged) >= ROUNDS


async def _restarts_over_a_kill(
    executor: str, tmp_path: Path, *, replaced: bool
) -> tuple[list[Task], list[Task], set[int]]:
    """Return the tasks of three services before a SIGKILL and after the restart, and their pids or containers.

    `replaced`: whether each of them has to be replaced.
    """
    state_dir, socket, log = tmp_path / "state", tmp_path / "run" / "s.sock", tmp_path / "log"
    socket.parent.mkdir(mode=0o700)
    process = await _start(state_dir, socket, executor, log)
    async with Client(socket) as client:
        services = {(await client.create_service(_spec(f"s{number}", ("sleep", "10000")))).id for number in range(3)}
        before = await _running(client, set(services))
    pids = {task.status.container.pid for task in before.values() if task.status.container is not None}
    process.send_signal(signal.SIGKILL)
    await process.wait()
    process = await _start(state_dir, socket, executor, log)
    try:
        async with Client(socket) as client:
            await _running(client, set(services), {task.id for task in before.values()} if replaced else ())
            # Wait for the heartbeat's grace period and a restart delay, after which any further restart would be
            # visible.
            await asyncio.sleep(4)
            after = await _running(client, set(services))
            everything = await client.list_tasks()
    finally:
        process.send_signal(signal.SIGINT)
        assert await asyncio.wait_for(process.wait(), PATIENCE_SECONDS) == 0, log.read_text()[-4000:]
    assert before.keys() == after.keys()
    return list(before.values()), list(everything), pids


async def test_processes_are_restarted_once(tmp_path: Path) -> None:
    """Each service has its ended task and one new one. No process from before the kill is left."""
    before, after, pids = await _restarts_over_a_kill("process", tmp_path, replaced=True)
    assert len(after) == 2 * len(before)
    for pid in pids:
        assert not (Path("/proc") / str(pid)).exists()


@pytest.mark.docker
async def test_containers_are_adopted_and_not_restarted(tmp_path: Path, engine_at: str) -> None:
    """The same tasks run in the same containers."""
    before, after, _ = await _restarts_over_a_kill("docker", tmp_path, replaced=False)

    def containers(tasks: list[Task]) -> dict[str, str]:
        return {task.id: task.status.container.container_id for task in tasks if task.status.container is not None}

    assert containers(after) == containers(before)
