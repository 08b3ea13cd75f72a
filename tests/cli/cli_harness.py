"""Test harness: the command line with a real control socket, which a separate thread serves."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path
from typing import Any

from edges.grpc.control_fakes import ServedFakes, serving
from support.command_line import CommandResult, run_command
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Annotations,
    ContainerSpec,
    EngineDescription,
    Instant,
    Node,
    NodeDescription,
    NodeId,
    NodeSpec,
    NodeState,
    NodeStatus,
    Platform,
    ReplicatedService,
    Resources,
    Service,
    ServiceId,
    ServiceSpec,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
)

#: Time of all events in these tests.
NOW = Instant(1_700_000_000_000_000_000)


class CliHarness:
    """A cluster without orchestrators behind a socket, and commands for it."""

    def __init__(self, served: ServedFakes, loop: asyncio.AbstractEventLoop) -> None:
        self.served = served
        self._loop = loop

    def do[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the thread of the server and return its result."""

        async def call() -> T:
            return work()

        return asyncio.run_coroutine_threadsafe(call(), self._loop).result(PATIENCE_SECONDS)

    def put(self, *objects: Any) -> None:
        """Add objects to the store."""
        self.do(lambda: self.served.plane.put(*objects))

    def cli(self, *words: str) -> CommandResult:
        """Run a command against this cluster."""
        return run_command(words, self.served.path)

    @property
    def view(self) -> Any:
        return self.served.plane.view


@contextmanager
def serve_cluster(path: Path) -> Iterator[CliHarness]:
    """Serve a cluster at that socket from another thread."""
    ready = threading.Event()
    found: list[tuple[ServedFakes, asyncio.AbstractEventLoop, asyncio.Event]] = []

    async def serve() -> None:
        async with AsyncExitStack() as stack:
            served = await stack.enter_async_context(serving(path))
            over = asyncio.Event()
            found.append((served, asyncio.get_running_loop(), over))
            ready.set()
            await over.wait()

    thread = threading.Thread(target=lambda: asyncio.run(serve()), name="served")
    thread.start()
    try:
        assert ready.wait(PATIENCE_SECONDS), "the server did not start"
        yield CliHarness(*found[0][:2])
    finally:
        if found:
            found[0][1].call_soon_threadsafe(found[0][2].set)
        thread.join(PATIENCE_SECONDS)
        assert not thread.is_alive(), "the server did not stop"


def a_node(name: str, state: NodeState = NodeState.READY, labels: dict[str, str] | None = None) -> Node:
    return Node(
        id=NodeId(f"{name}-0123456789abcdefghijkl"),
        spec=NodeSpec(annotations=Annotations(labels=labels or {})),
        description=NodeDescription(
            hostname=name,
            platform=Platform("x86_64", "linux"),
            resources=Resources(4_000_000_000, 8 << 30),
            engine=EngineDescription(engine_version="28.2.2"),
        ),
        status=NodeStatus(state=state, addr="127.0.0.1"),
    )


def a_service(name: str, replicas: int = 1, **spec: Any) -> Service:
    has_mode = {"global_", "replicated_job", "global_job"} & spec.keys()
    mode = {} if has_mode else {"replicated": ReplicatedService(replicas)}
    return Service(
        id=ServiceId(f"{name}-service-0123456789abc"),
        spec=ServiceSpec(
            annotations=Annotations(name, spec.pop("labels", {})),
            task=spec.pop("task", TaskSpec(container=ContainerSpec(image="img:1"))),
            **mode,
            **spec,
        ),
    )


def a_task(
    service: Service,
    slot: int,
    node: Node | None = None,
    state: TaskState = TaskState.RUNNING,
    desired: TaskState = TaskState.RUNNING,
    **fields: Any,
) -> Task:
    status = TaskStatus(timestamp=NOW, state=state, message=state.name.lower(), err=fields.pop("err", ""))
    return Task(
        id=TaskId(fields.pop("id", f"{service.spec.annotations.name}{slot}-task-0123456789abc")),
        service_id=service.id,
        slot=slot,
        node_id=node.id if node is not None else NodeId(""),
        spec=service.spec.task,
        service_annotations=service.spec.annotations,
        status=status,
        desired_state=desired,
        **fields,
    )
