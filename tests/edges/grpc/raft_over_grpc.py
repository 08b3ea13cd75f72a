"""Raft members with real disks and real gRPC, one server each, in one process."""

import asyncio
import random
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc
from support.waiting import until

from swarmlab.api import Changes, Create, Instant, NodeId, Task, TaskId
from swarmlab.control_plane.node import (
    JoinResult,
    RaftMember,
    RecoveredState,
    Replica,
    ReplicaConfig,
    first_manager_state,
    joining_manager_state,
)
from swarmlab.control_plane.raft import RaftId
from swarmlab.edges.disk import SqliteRaftStorage
from swarmlab.edges.grpc.raft_transport import GrpcTransport
from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.framework.store import ProposalResult, Store

TICK_SECONDS = 0.03


class RaftNode:
    """One manager's Raft: disk, transport, server and ticks."""

    def __init__(self, folder: Path, name: str, **config: Any) -> None:
        self.folder = folder / name
        self.name = name
        self.addr = f"unix:{folder}/{name}.sock"
        self.config = ReplicaConfig(**config)
        self.caller: Callable[[], NodeId | None] = lambda: None
        self.stack = AsyncExitStack()
        #: Addresses that this member cannot reach.
        self.cut: set[str] = set()
        self.records: list[str] = []

    def channel(self, addr: str) -> grpc.aio.Channel:
        target = f"{addr}.nobody" if addr in self.cut else addr
        return grpc.aio.insecure_channel(target, options=(("grpc.use_local_subchannel_pool", 1),))

    async def start(self, recovered: RecoveredState | None = None) -> None:
        async with AsyncExitStack() as stack:
            loop, failure_signal = asyncio.get_running_loop(), FailureSignal()
            self.log = SqliteRaftStorage(
                self.folder, lambda call: loop.call_soon_threadsafe(failure_signal.guard(call))
            )
            stack.callback(self.log.close)
            if recovered is not None:
                self.log.initialize(recovered)
            group = await stack.enter_async_context(asyncio.TaskGroup())
            failing = group.create_task(failure_signal.wait())
            stack.callback(failing.cancel)
            self.transport = GrpcTransport(self.channel, self.addr, group, failure_signal, lambda: self.caller())
            assert self.log.recovered is not None
            self.replica = Replica(
                self.config,
                self.log.recovered,
                random.Random(self.name),
                self.log,
                self.transport,
                lambda event, _: self.records.append(event),
            )
            self.transport.attach(self.replica)
            stack.callback(self.replica.close)
            stack.push_async_callback(self.transport.close)
            server = grpc.aio.server(options=(("grpc.so_reuseport", 0),))
            server.add_generic_rpc_handlers((self.transport.handler(),))
            server.add_insecure_port(self.addr)
            await server.start()
            stack.push_async_callback(server.stop, 0)
            self.store = Store(self.replica, lambda: Instant(1), self.replica.snapshot)
            ticking = group.create_task(self._tick())
            stack.callback(ticking.cancel)
            self.replica.start(self.store, lambda: None, lambda: None)
            self.stack = stack.pop_all()

    async def stop(self) -> None:
        await self.stack.aclose()

    async def propose(self, *keys: str) -> list[ProposalResult]:
        """Create tasks, each in its own proposal, and return the results."""
        outcomes: list[ProposalResult] = []
        for key in keys:
            self.store.propose(Changes.atomic(Create(Task(id=TaskId(key)))), outcomes.append)
        await until(lambda: len(outcomes) == len(keys))
        return outcomes

    async def admit(self, name: str, addr: str) -> JoinResult:
        answers: list[tuple[JoinResult | None, Exception | None]] = []
        self.replica.join(NodeId(name), addr, lambda joined, error: answers.append((joined, error)))
        await until(lambda: answers)
        [(joined, error)] = answers
        assert joined is not None, error
        return joined

    def voters(self) -> tuple[RaftId, ...]:
        return self.replica.voters

    def tasks(self) -> list[str]:
        return [task.id for task in self.store.view.tasks()]

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_SECONDS)
            self.replica.tick()


class RaftNodes:
    """The first member and those that joined. On exit all are stopped."""

    def __init__(self, folder: Path, size: int, **config: Any) -> None:
        self.folder = folder
        self.config = {"election_ticks": 20, **config}
        self.size = size
        self.all: list[RaftNode] = []
        self.up: set[RaftNode] = set()

    async def __aenter__(self) -> RaftNodes:
        founder = RaftNode(self.folder, "m1", **self.config)
        await founder.start(first_manager_state(RaftMember(RaftId(5), NodeId("m1"), founder.addr)))
        self.all.append(founder)
        self.up.add(founder)
        for number in range(2, self.size + 1):
            await self.join(f"m{number}")
        return self

    async def __aexit__(self, *_: object) -> None:
        for node in list(self.up):
            await self.stop(node)

    async def join(self, name: str) -> RaftNode:
        node = RaftNode(self.folder, name, **self.config)
        leader = await self.leader()
        joined = await leader.admit(name, node.addr)
        await node.start(joining_manager_state(joined.member, joined.roster))
        self.all.append(node)
        self.up.add(node)
        voters = len(self.all)
        await until(lambda: any(len(each.replica.voters) >= voters for each in self.up if each.replica.is_leader))
        return node

    async def stop(self, node: RaftNode) -> None:
        self.up.discard(node)
        await node.stop()

    async def start(self, node: RaftNode) -> None:
        await node.start()
        self.up.add(node)

    async def leader(self) -> RaftNode:
        await until(lambda: any(node.replica.is_leader for node in self.up))
        return max((node for node in self.up if node.replica.is_leader), key=lambda node: node.replica.status().term)

    async def commit(self, *keys: str) -> None:
        """Commit under any leader. After a change of the leader, check the result and retry."""
        for key in keys:
            while True:
                leader = await self.leader()
                [outcome] = await leader.propose(key)
                refused = any(outcome.refused)
                if outcome.error is None and not refused:
                    break
                if key in (await self.leader()).tasks():
                    break
