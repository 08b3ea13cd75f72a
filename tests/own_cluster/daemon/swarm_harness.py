"""Harness of daemons on the loopback: real TLS and sockets, tasks that are simulated or plain processes."""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, Self

from support.waiting import until

from swarmlab.api import (
    Annotations,
    ContainerSpec,
    DaemonState,
    Node,
    NodeRole,
    Reachability,
    ReplicatedService,
    RestartCondition,
    RestartPolicy,
    ServiceSpec,
    SwarmInitRequest,
    SwarmJoinRequest,
    TaskSpec,
    TaskState,
    seconds,
)
from swarmlab.edges.grpc.client import Client
from swarmlab.framework.store import Snapshot
from swarmlab.own_cluster.daemon import Daemon, DaemonConfig
from swarmlab.own_cluster.daemon.manager_runner import ManagerRunner

#: A short tick, so that elections take half a second.
TICK_MS = 50


def a_service(replicas: int = 3, name: str = "web") -> ServiceSpec:
    return ServiceSpec(
        annotations=Annotations(name=name),
        task=TaskSpec(
            container=ContainerSpec(image="any", command=("sleep", "1000"), stop_grace_period=seconds(1)),
            restart=RestartPolicy(condition=RestartCondition.ANY, delay=seconds(0.1)),
        ),
        replicated=ReplicatedService(replicas=replicas),
    )


class SwarmHarness:
    """Daemons by name, in one directory."""

    def __init__(self, folder: Path, executor: str = "sim") -> None:
        self.folder = folder
        self.executor = executor
        self.processes: dict[str, Daemon] = {}
        self._stacks: dict[str, AsyncExitStack] = {}

    async def start(self, name: str, **config: Any) -> Daemon:
        """Start the daemon of that name, with its stored state."""
        given = {
            "listen_addr": "127.0.0.1:0",
            "hostname": name,
            "executor": self.executor,
            "tick_ms": TICK_MS,
            **config,
        }
        process = Daemon(DaemonConfig(state_dir=self.folder / name, **given))
        stack = AsyncExitStack()
        await stack.enter_async_context(process)
        self.processes[name], self._stacks[name] = process, stack
        return process

    async def stop(self, name: str) -> None:
        """Stop the daemon."""
        del self.processes[name]
        await self._stacks.pop(name).aclose()

    async def kill(self, name: str) -> None:
        """Kill the daemon like a power loss."""
        await self.processes[name].kill()
        await self.stop(name)

    async def init(self, name: str = "m1", request: SwarmInitRequest | None = None) -> Daemon:
        """Start that node with a new swarm."""
        process = await self.start(name)
        await process.init(request or SwarmInitRequest())
        return process

    async def join(self, name: str, role: NodeRole = NodeRole.WORKER, *, at: str = "m1") -> Daemon:
        """Start that node, and join it through the manager `at`."""
        process = await self.start(name)
        await process.join(SwarmJoinRequest(remote_addrs=(self.addr(at),), token=self.token(role, at=at)))
        return process

    def addr(self, name: str) -> str:
        """Return host:port of that node."""
        return self.processes[name].status().advertise_addr

    def token(self, role: NodeRole, *, at: str = "m1") -> str:
        """Return the join token for that role, from the manager `at`."""
        cluster = self.view(at).cluster()
        assert cluster is not None
        return cluster.root_ca.join_tokens.manager if role is NodeRole.MANAGER else cluster.root_ca.join_tokens.worker

    def view(self, name: str = "m1") -> Snapshot:
        """Return the state of that manager."""
        return self.manager(name).manager.view

    def node(self, name: str, *, at: str = "m1") -> Node:
        """Return that node's object, from the manager `at`."""
        node_id = self.processes[name].status().node_id
        node = self.view(at).node(node_id)
        assert node is not None
        return node

    def manager(self, name: str) -> ManagerRunner:
        """Return the manager of that node."""
        member = self.processes[name].member
        assert member is not None
        assert member.manager is not None
        return member.manager

    def is_manager(self, name: str) -> bool:
        """Return whether that daemon runs a manager."""
        member = self.processes[name].member
        return member is not None and member.manager is not None

    def voters(self, at: str) -> int:
        """Return the number of reachable members, from the manager `at`."""
        return sum(
            status.reachability is Reachability.REACHABLE for status in self.manager(at).replica.managers().values()
        )

    def events(self, name: str) -> list[str]:
        """Return the names of the daemon's events."""
        return [event.name for event in self.processes[name].event_log.since()]

    def running(self, at: str) -> dict[str, str]:
        """Return {running task: id of its node}, from the manager `at`."""
        return {task.id: task.node_id for task in self.view(at).tasks() if task.status.state is TaskState.RUNNING}

    async def three(self) -> None:
        """Start managers m1, m2, m3, of which m1 leads, and a worker w1."""
        await self.init("m1")
        for name in ("m2", "m3"):
            await self.join(name, NodeRole.MANAGER)
        await self.join("w1")
        await self.until(lambda: self.voters("m1") == 3, "three managers answer")

    @property
    def leader(self) -> str:
        """Name of the leading daemon; empty if there is none."""
        for name, process in self.processes.items():
            manager = process.member.manager if process.member is not None else None
            if manager is not None and manager.replica.is_leader:
                return name
        return ""

    @asynccontextmanager
    async def client(self, name: str = "m1") -> AsyncIterator[Client]:
        """Yield a client for that node's socket."""
        async with Client(self.processes[name].socket) as client:
            yield client

    async def until(self, holds: Callable[[], object], what: str) -> None:
        await until(holds, lambda: f"{what}\n{self.last_events()}", pause=0.05)

    def last_events(self) -> str:
        """Return the last events of every daemon, for the message of a failed test."""
        lines = []
        for name, process in self.processes.items():
            lines.append(f"{name}: {process.status()}")
            lines += [f"  {event.component} {event.name} {event.fields}" for event in process.event_log.since()[-12:]]
        return "\n".join(lines)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *failure: object) -> None:
        # Workers first: otherwise they would search for other managers.
        for name in sorted(self.processes, reverse=True):
            await self.stop(name)


def is_active(process: Daemon) -> bool:
    return process.status().state is DaemonState.ACTIVE
