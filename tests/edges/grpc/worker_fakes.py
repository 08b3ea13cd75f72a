"""A worker's runtime for tests of its client, and scripted managers."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import grpc
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    ExecutorError,
    LogStream,
    NodeDescription,
    NodeId,
    NotFound,
    Peer,
    SessionMessage,
    TaskId,
    WeightedPeer,
)
from swarmlab.api.wire import to_bytes
from swarmlab.control_plane.agent.exec import (
    ControllerOperation,
    Described,
    Execute,
    Executed,
    Interrupt,
    LogOptions,
    Persist,
    TaskRecord,
)
from swarmlab.control_plane.agent.exec import TaskLogLine as Line
from swarmlab.control_plane.node import Ports, WorkerConfig, WorkerNode, WorkerPorts
from swarmlab.edges.grpc.dispatcher_client import DispatcherClient
from swarmlab.edges.grpc.remotes import Remotes
from swarmlab.edges.loop_driver import LiveClock, LoopTimers
from swarmlab.framework.component import Event

V1 = "docker.swarmkit.v1"
OUT = LogStream.LOG_STREAM_STDOUT


def remotes(*addresses: str) -> Remotes:
    peers = (Peer(NodeId(f"m{place}"), addr) for place, addr in enumerate(addresses, 1))
    return Remotes(random.Random(1), peers, lambda _: None)


class FakeTaskRuntime:
    """A real agent on an executor that does everything immediately, with its stored tasks and log lines."""

    def __init__(self, node_id: str, known: Remotes, channels: Callable[[str], grpc.aio.Channel]) -> None:
        self.remotes = known
        self.kept: dict[TaskId, TaskRecord] = {}
        self.lines: dict[TaskId, list[Line]] = {}
        #: Logged events of the agent: (event, fields).
        self.story: list[tuple[str, Any]] = []
        self.changed = asyncio.Event()
        self.description = NodeDescription(hostname=node_id)
        #: Error of every operation.
        self.failure: ExecutorError | None = None
        self._followers: list[Callable[[], None]] = []
        self._waiting: dict[TaskId, Execute] = {}
        self._timers: list[LoopTimers] = []
        clock = LiveClock()

        def timers(fire: Callable[[str, str], None]) -> LoopTimers:
            self._timers.append(LoopTimers(clock, fire))
            return self._timers[-1]

        self.link = DispatcherClient(known, channels, self._receive, self._disconnected, self)
        self.worker = WorkerNode(
            WorkerConfig(node_id=NodeId(node_id), hostname=node_id),
            Ports(clock, timers, lambda _, message, call: self.link.send(message, call), self._record),
            WorkerPorts(self._execute, self._interrupt, self.describe, lambda _: None, self._persist, lambda: None),
        )

    async def __aenter__(self) -> FakeTaskRuntime:
        await self.link.__aenter__()
        self.worker.start()
        return self

    async def __aexit__(self, *failure: Any) -> None:
        for timers in self._timers:
            timers.close()
        await self.link.__aexit__(*failure)

    def describe(self) -> None:
        self._post(Described(self.description))

    # NodeLogSource

    def task_records(self) -> list[TaskRecord]:
        return list(self.kept.values())

    def subscribe(self, changed: Callable[[], None]) -> Callable[[], None]:
        self._followers.append(changed)
        return lambda: self._followers.remove(changed)

    async def logs(self, task_id: TaskId, options: LogOptions) -> AsyncIterator[Line]:
        if task_id not in self.lines:
            raise NotFound(f"task {task_id} has no lines")
        for line in self.lines[task_id][-options.tail :] if options.tail else self.lines[task_id]:
            yield line
        while options.follow:
            await asyncio.get_running_loop().create_future()

    def keep(self, kept: TaskRecord) -> None:
        self.kept[kept.task.id] = kept
        for changed in self._followers:
            changed()

    async def until(self, fact: Callable[[], bool]) -> None:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not fact():
                self.changed.clear()
                await self.changed.wait()

    def happened(self, name: str) -> list[Any]:
        return [fields for event, fields in self.story if event == name]

    def _receive(self, message: Any, call: int) -> None:
        self.worker.receive(message, call)
        self.changed.set()

    def _disconnected(self) -> None:
        self.worker.disconnected()
        self.changed.set()

    def _record(self, _: str, event: str, fields: Any) -> None:
        self.story.append((event, fields))
        self.changed.set()

    def _execute(self, effect: Execute) -> None:
        if effect.operation is ControllerOperation.WAIT:
            self._waiting[effect.task_id] = effect
        else:
            self._post(Executed(effect.task_id, effect.operation, self.failure))

    def _interrupt(self, effect: Interrupt) -> None:
        waiting = self._waiting.pop(effect.task_id, None)
        if waiting is not None:
            self._post(Executed(effect.task_id, waiting.operation, ExecutorError("interrupted", temporary=True)))

    def _persist(self, effect: Persist) -> None:
        if effect.kept is None:
            self.kept.pop(effect.task_id, None)
        else:
            self.keep(effect.kept)

    def _post(self, event: Event) -> None:
        asyncio.get_running_loop().call_soon(self.worker.post, event)


class ScriptedManager:
    """A manager whose methods the test defines. Others do not exist."""

    def __init__(self, path: Any) -> None:
        self.path = path
        self.methods: dict[str, Any] = {}
        self.calls: list[str] = []
        self.received: asyncio.Queue[tuple[Any, int]] = asyncio.Queue()
        self.kept: list[tuple[Peer, ...]] = []
        self.remotes = Remotes(random.Random(3), (Peer(NodeId("m"), "m:1"),), self.kept.append)
        self.node_tasks: Any = None

    def channel(self, addr: str) -> grpc.aio.Channel:
        self.calls.append(addr)
        return grpc.aio.insecure_channel(f"unix:{self.path}")

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[DispatcherClient]:
        server = grpc.aio.server()
        server.add_generic_rpc_handlers((_ScriptHandler(self),))
        server.add_insecure_port(f"unix:{self.path}")
        await server.start()
        link = DispatcherClient(
            self.remotes,
            self.channel,
            lambda message, call: self.received.put_nowait((message, call)),
            lambda: self.received.put_nowait(("disconnected", 0)),
            self.node_tasks,
        )
        try:
            async with link:
                yield link
        finally:
            await server.stop(0)

    async def next(self) -> tuple[Any, int]:
        async with asyncio.timeout(PATIENCE_SECONDS):
            return await self.received.get()

    def greets(self, *managers: str) -> None:
        """Respond to a session with one message, and keep it open."""

        async def session(_: bytes, __: Any) -> AsyncIterator[bytes]:
            peers = tuple(WeightedPeer(Peer(NodeId(addr), addr), 10) for addr in managers)
            yield to_bytes(SessionMessage(session_id="s", managers=peers))
            await asyncio.get_running_loop().create_future()

        self.methods[f"/{V1}.Dispatcher/Session"] = grpc.unary_stream_rpc_method_handler(session)


class _ScriptHandler(grpc.GenericRpcHandler):
    def __init__(self, script: ScriptedManager) -> None:
        self._script = script

    def service(self, details: Any) -> Any:
        return self._script.methods.get(details.method)
