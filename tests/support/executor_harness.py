"""Runs the same controller operations on each executor: process, docker, and the simulated one in real time."""

import asyncio
import itertools
import os
import random
import shlex
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from support.docker_engine import TEST_CLUSTER, TEST_IMAGE
from support.waiting import PATIENCE_SECONDS
from swarmlab.api import (
    Annotations,
    Config,
    ConfigId,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    Duration,
    Endpoint,
    FileTarget,
    Instant,
    NodeId,
    PortConfig,
    Secret,
    SecretId,
    SecretReference,
    SecretSpec,
    ServiceId,
    Task,
    TaskId,
    TaskSpec,
    seconds,
)
from swarmlab.control_plane.agent.exec import (
    AddressesFound,
    ControllerOperation,
    Execute,
    Executed,
    Executor,
    Interrupt,
    LogOptions,
    TaskLogLine,
)
from swarmlab.edges.loop_driver import LiveClock
from swarmlab.framework.component import Event
from swarmlab.own_cluster.executors.controller_driver import ControllerDriver
from swarmlab.own_cluster.executors.docker import ContainerEngine, DockerExecutor
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.process import ProcessExecutor

_NUMBERS = itertools.count(1)

#: Runs until its stop signal, then exits with 0.
FOREVER = "trap 'exit 0' TERM; while :; do sleep 0.05; done"
#: Ignores its stop signal.
STUBBORN = "trap '' TERM; echo ready; while :; do sleep 0.05; done"


class ExecutorHarness:
    """A node with an executor, driven like the agent drives it."""

    #: Whether tasks run their shell lines.
    real = True

    def __init__(self) -> None:
        #: Id of this run, for file names below /tmp.
        self.node = NodeId(f"node{next(_NUMBERS)}x{os.getpid()}")
        #: All events so far, in order.
        self.answers: list[Executed] = []
        self._waiting: dict[TaskId, asyncio.Future[Executed]] = {}

    def task(self, script: str, **spec: Any) -> Task:
        """Return a task that runs a line of shell. `spec` are further fields of the container."""
        return self.bare_task(image=TEST_IMAGE, command=("sh", "-c", script), **spec)

    def bare_task(
        self,
        *,
        name: str = "web",
        task_spec: Mapping[str, Any] | None = None,
        ports: Sequence[PortConfig] = (),
        **spec: Any,
    ) -> Task:
        """Return a task with exactly these fields."""
        return Task(
            id=TaskId(f"task{next(_NUMBERS)}x{random.Random().getrandbits(40):x}"),
            service_id=ServiceId("service1"),
            slot=3,
            node_id=self.node,
            service_annotations=Annotations(name, {"tier": "front"}),
            spec=TaskSpec(container=ContainerSpec(**spec), **(task_spec or {})),
            endpoint=Endpoint(ports=tuple(ports)),
        )

    def begin(
        self, operation: ControllerOperation, task: Task, secrets: Sequence[Secret] = (), configs: Sequence[Config] = ()
    ) -> asyncio.Future[Executed]:
        """Start an operation. Return the future of its event."""
        answer: asyncio.Future[Executed] = asyncio.get_running_loop().create_future()
        assert task.id not in self._waiting
        self._waiting[task.id] = answer
        self.execute(Execute(task.id, operation, task, tuple(secrets), tuple(configs)))
        return answer

    async def do(
        self, operation: ControllerOperation, task: Task, secrets: Sequence[Secret] = (), configs: Sequence[Config] = ()
    ) -> Executed:
        """Run an operation and return its event."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            return await self.begin(operation, task, secrets, configs)

    async def run(self, task: Task, secrets: Sequence[Secret] = (), configs: Sequence[Config] = ()) -> None:
        """Bring a task to RUNNING."""
        for operation in (ControllerOperation.PREPARE, ControllerOperation.START):
            answer = await self.do(operation, task, secrets, configs)
            assert answer.error is None, answer.error

    def answered(self, event: Event) -> None:
        """Store the result of an operation."""
        if isinstance(event, AddressesFound):
            return
        assert isinstance(event, Executed)
        self.answers.append(event)
        self._waiting.pop(event.task_id).set_result(event)

    def execute(self, effect: Execute) -> None:
        raise AssertionError("given by the kind of ground")

    def interrupt(self, effect: Interrupt) -> None:
        raise AssertionError("given by the kind of ground")

    async def reborn(self, tasks: Sequence[Task]) -> None:
        """Restart the worker with the known `tasks`."""
        raise AssertionError("given by the kind of ground")


class LiveExecutorHarness(ExecutorHarness):
    """A real executor behind a `ControllerDriver`."""

    def __init__(self, make: Callable[[NodeFacts], Executor]) -> None:
        super().__init__()
        self.facts = NodeFacts(node_id=self.node, cluster=TEST_CLUSTER, hostname="host1", labels={"disk": "ssd"})
        self._make = make
        self.executor = make(self.facts)
        self.execution = ControllerDriver(self.executor, self.answered)

    async def open(self) -> None:
        await self.execution.__aenter__()
        await self.execution.adopt([])

    async def close(self) -> None:
        await self.execution.__aexit__(None, None, None)
        await self.executor.close()

    async def reborn(self, tasks: Sequence[Task]) -> None:
        self._waiting.clear()
        await self.close()
        self.executor = self._make(self.facts)
        self.execution = ControllerDriver(self.executor, self.answered, {task.id: task for task in tasks}.get)
        await self.execution.__aenter__()
        await self.execution.adopt([task.id for task in tasks])

    def execute(self, effect: Execute) -> None:
        self.execution.execute(effect)

    def interrupt(self, effect: Interrupt) -> None:
        self.execution.interrupt(effect)

    async def logs(self, task: Task, **options: Any) -> list[TaskLogLine]:
        """Return the selected lines."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            return [message async for message in self.execution.logs(task.id, LogOptions(**options))]

    async def line(self, task: Task, text: bytes) -> TaskLogLine:
        """Wait for a line of output."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            async for message in self.execution.logs(task.id, LogOptions(follow=True)):
                if message.data.rstrip(b"\n") == text:
                    return message
        raise AssertionError(f"{text!r} was never printed")

    async def output(self, task: Task, secrets: Sequence[Secret] = (), configs: Sequence[Config] = ()) -> list[str]:
        """Run a task to its successful end and return its lines."""
        await self.run(task, secrets, configs)
        answer = await self.do(ControllerOperation.WAIT, task, secrets, configs)
        lines = [message.data.decode().rstrip("\n") for message in await self.logs(task)]
        assert answer.error is None, (answer.error, lines)
        return lines


class _TaskModels:
    """Behaviour of simulated tasks, by service name: `ends-7` exits with 7, others run on. Nothing takes time."""

    def of(self, task: Task) -> Any:
        from swarmlab.framework.component.virtual_time import RandomDuration
        from swarmlab.sim.executor import TaskModel

        quick = RandomDuration(median=seconds(0.001))
        model = TaskModel(prepare=quick, start=quick, stop=quick)
        word, _, code = task.service_annotations.name.partition("-")
        return msgspec.structs.replace(model, run=quick, exit_code=int(code)) if word == "ends" else model


class SimExecutorHarness(ExecutorHarness):
    """The simulated executor in real time. The service name selects a task's behaviour."""

    real = False

    def __init__(self) -> None:
        from swarmlab.sim.executor import SimExecutor

        super().__init__()
        self._executor = SimExecutor(LiveClock(), self._plan, random.Random(1), _TaskModels().of)
        self._executor.connect(self.answered)

    def task(self, script: str, **spec: Any) -> Task:
        name = {"exit 0": "ends-0", "exit 7": "ends-7", FOREVER: "web", STUBBORN: "web"}[script]
        return self.bare_task(name=name, image="sim", **spec)

    def execute(self, effect: Execute) -> None:
        self._executor.execute(effect)

    def interrupt(self, effect: Interrupt) -> None:
        self._executor.interrupt(effect)

    async def reborn(self, tasks: Sequence[Task]) -> None:
        self._waiting.clear()
        self._executor.connect(self.answered)
        self._executor.adopt(tuple(task.id for task in tasks))

    def _plan(self, at: Instant, action: Callable[[], None]) -> Any:
        from swarmlab.framework.component.virtual_time import ScheduledEvent

        occurrence = ScheduledEvent(at, action)

        def happen() -> None:
            if occurrence.action is not None:
                occurrence.action()

        asyncio.get_running_loop().call_later(max(0, at - LiveClock()()) / 1e9, happen)
        return occurrence


async def process_harness(base: Path) -> AsyncIterator[LiveExecutorHarness]:
    """Run a node whose tasks are processes. At the end none is left."""
    clock = LiveClock()
    ground = LiveExecutorHarness(lambda facts: ProcessExecutor(base, facts, clock, start=base))
    await ground.open()
    yield ground
    await ground.close()
    assert isinstance(ground.executor, ProcessExecutor)
    assert not ground.executor.files.root.exists()


async def docker_harness(engine: ContainerEngine) -> AsyncIterator[LiveExecutorHarness]:
    """Run a node whose tasks are containers. At the end none is left."""
    ground = LiveExecutorHarness(lambda facts: DockerExecutor(engine, facts))
    await ground.open()
    yield ground
    assert isinstance(ground.executor, DockerExecutor)
    await ground.executor.kill_all()
    await ground.close()


def a_secret(name: str, data: bytes, **spec: Any) -> Secret:
    """Return a secret with that payload."""
    return Secret(id=SecretId(f"id-of-{name}"), spec=SecretSpec(annotations=Annotations(name), data=data, **spec))


def a_config(name: str, data: bytes, **spec: Any) -> Config:
    """Return a config with that payload."""
    return Config(id=ConfigId(f"id-of-{name}"), spec=ConfigSpec(annotations=Annotations(name), data=data, **spec))


def secret_reference(secret: Secret, **file: Any) -> SecretReference:
    """Return a reference to the secret, by default as a file with its name."""
    name = secret.spec.annotations.name
    return SecretReference(secret_id=secret.id, secret_name=name, file=FileTarget(**{"name": name, **file}))


def config_reference(config: Config, **file: Any) -> ConfigReference:
    """Return a reference to the config, by default as a file with its name."""
    name = config.spec.annotations.name
    return ConfigReference(config_id=config.id, config_name=name, file=FileTarget(**{"name": name, **file}))


def refused(answer: Executed) -> str:
    """Return the error of an operation, which must not be temporary."""
    assert answer.error is not None
    assert not answer.error.temporary
    return str(answer.error)


def span(count: float) -> Duration:
    """Return a duration in seconds."""
    return seconds(count)


def quoted(*words: str) -> str:
    """Quote the words for a shell."""
    return shlex.join(words)
