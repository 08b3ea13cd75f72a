"""Managers of one cluster over real TLS, with the real terminator, interceptor, router, control API and dispatcher."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
from control_fakes import FakeControlPlane, FakeLabBackend
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Availability,
    Changes,
    ClusterId,
    Create,
    Instant,
    Membership,
    Node,
    NodeId,
    NodeRole,
    NodeSpec,
    NotFound,
    NotLeader,
    Peer,
    WeightedPeer,
    seconds,
)
from swarmlab.control_plane.ca import Identity
from swarmlab.control_plane.manager.dispatcher import Dispatcher
from swarmlab.control_plane.node import JoinResult, MemberList, RaftMember, bootstrap_cluster
from swarmlab.edges.grpc.call_router import CallRouter
from swarmlab.edges.grpc.cluster_server import ServerDependencies, cluster_server
from swarmlab.edges.grpc.forwarding import Forwarder
from swarmlab.edges.grpc.interceptor import AuthInterceptor
from swarmlab.edges.grpc.rate_limit import RateLimiter
from swarmlab.edges.loop_driver import LiveClock, LoopTimers
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.edges.tls.terminator import TlsTerminator
from swarmlab.edges.tls.x509 import issue, make_request
from swarmlab.framework.component import (
    CancelTimer,
    ComponentRunner,
    Disconnected,
    Propose,
    Proposed,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import BecameLeader, Committed, ProposalResult
from swarmlab.serving.lab_service import lab_handler

MANAGER, WORKER = NodeRole.MANAGER, NodeRole.WORKER


class ClusterFixture:
    """The state of one cluster, which all its managers see immediately, and the certificates of its nodes."""

    def __init__(self) -> None:
        self.clock = LiveClock()
        self.founding, self.founder = create_credentials(self.clock(), random.Random(5), hostname="m1")
        self.plane = FakeControlPlane()
        changes, self.cluster_id = bootstrap_cluster(
            self.plane.view, random.Random(6), heartbeat=seconds(1), founding=self.founding
        )
        self.plane.commit(changes)
        self.blocked: set[NodeId] = set()
        self.demoted: set[NodeId] = set()
        #: The leader.
        self.leader: ManagerFixture | None = None

    def credentials(self, node_id: str, role: NodeRole = WORKER, cluster_id: str = "") -> Credentials:
        """Return credentials with any identity, signed by this cluster's root."""
        csr, key = make_request()
        now = self.clock()
        identity = Identity(NodeId(node_id), ClusterId(cluster_id) if cluster_id else self.cluster_id, role)
        certificate = issue(
            csr,
            identity,
            self.founding.root,
            not_before=Instant(now - seconds(3600)),
            not_after=Instant(now + seconds(3600)),
        )
        return Credentials(self.founding.root.ca_cert, certificate, key)

    def admit(self, *names: str) -> None:
        """Add these nodes to the cluster."""
        spec = NodeSpec(desired_role=WORKER, membership=Membership.ACCEPTED, availability=Availability.ACTIVE)
        self.plane.commit(Changes.atomic(*(Create(Node(id=NodeId(name), spec=spec)) for name in names)))


class ManagerPlane:
    """The state of the cluster, and the Raft group of one manager."""

    def __init__(self, manager: ManagerFixture) -> None:
        self._plane = manager.cluster.plane
        self.join, self.leave, self.address_of = manager.join, manager.leave, manager.address_of

    def __getattr__(self, name: str) -> Any:
        return getattr(self._plane, name)


class ManagerFixture:
    """One manager: dispatcher, router, interceptor, server, TLS terminator."""

    def __init__(
        self, cluster: ClusterFixture, name: str, folder: Path, election_seconds: float = PATIENCE_SECONDS
    ) -> None:
        self.cluster = cluster
        self.name = name
        self.security = SecurityConfig(cluster.credentials(name, MANAGER))
        self.addr = ""
        #: Received messages as (sender, message, call), and {class: function that responds to it}.
        self.received: list[tuple[str, Any, int]] = []
        self.answers: dict[type, Callable[[str, Any, int], None]] = {}
        self.gone: list[str] = []
        self.left: list[int] = []
        #: Handler of the Raft service between managers; set before the start.
        self.raft: grpc.GenericRpcHandler | None = None
        #: Set when one of the above has changed.
        self.happened = asyncio.Event()
        self.router = CallRouter(self._receive, self._disconnected)
        self.forwarder = Forwarder(self, self.security.channel, lambda: self.addr, election_seconds=election_seconds)
        self._folder = folder
        self._stack = AsyncExitStack()
        self._timers = LoopTimers(cluster.clock, lambda _, timer: self._post(TimerFired(timer)))
        self._runner = ComponentRunner(
            [Dispatcher(random.Random(name), managers=self._managers, manager_id=name)],
            {
                Propose: self._propose,
                SetTimer: lambda source, effect: self._timers.set(source, effect.name, effect.at),
                CancelTimer: lambda source, effect: self._timers.cancel(source, effect.name),
                Send: lambda _, effect: self.router.send(effect.to, effect.message, effect.call),
                Record: lambda *_: None,
            },
            cluster.clock,
        )
        self._watch = cluster.plane.watch(None, self._committed)
        #: The managers that workers receive.
        self.managers: Sequence[ManagerFixture] = (self,)

    # Certificates and the leader

    @property
    def cluster_id(self) -> ClusterId:
        return self.cluster.cluster_id

    @property
    def blocked(self) -> set[NodeId]:
        return self.cluster.blocked

    def is_worker(self, node_id: NodeId) -> bool:
        return node_id in self.cluster.demoted

    @property
    def is_leader(self) -> bool:
        return self.cluster.leader is self

    @property
    def leader_addr(self) -> str:
        leader = self.cluster.leader
        return "" if leader is None or leader is self else leader.addr

    #: Whether its replica has stopped.
    has_failed = False
    is_handing_over = False

    @property
    def missing_leader(self) -> str:
        return ""

    # The Raft group

    async def join(self, node_id: NodeId, addr: str, raft_id: int | None) -> JoinResult:
        assert raft_id == 0, "also a forwarded request says that the manager has no log"
        member = RaftMember(7, node_id, addr)
        return JoinResult(member, MemberList((RaftMember(1, NodeId("m1"), "10.0.0.1:2377"), member), (3,)))

    async def leave(self, raft_id: int) -> None:
        self.left.append(raft_id)

    def address_of(self, raft_id: int) -> str:
        if raft_id != 1:
            raise NotFound(f"member {raft_id} not found")
        return self.addr

    async def __aenter__(self) -> ManagerFixture:
        path = self._folder / f"{self.name}.sock"
        front = TlsTerminator("127.0.0.1", 0, path, self.security.server_context)
        services = ServerDependencies(
            router=self.router,
            control_plane=ManagerPlane(self),
            lab=lab_handler(self.cluster.plane, FakeLabBackend(self.cluster.plane)),
            parts={"": lambda: True, "Raft": lambda: self.cluster.leader is not None},
            more=(self.raft,) if self.raft is not None else (),
            attempts=RateLimiter(asyncio.get_running_loop().time, burst=5, per_second=0.001),
        )
        self.front = front
        self.server = cluster_server(path, services, AuthInterceptor(front.peer, self, self.forwarder))
        await self._stack.enter_async_context(self.server)
        await self._stack.enter_async_context(front)
        await self._stack.enter_async_context(self.forwarder)
        self.addr = f"127.0.0.1:{front.port}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._watch.cancel()
        self._timers.close()
        await self._stack.aclose()

    async def stop(self) -> None:
        """End like a process."""
        await self.__aexit__()

    def lead(self) -> None:
        self.cluster.leader = self
        self._notify()
        self._post(BecameLeader(self.cluster.plane.view))

    def resign(self) -> None:
        self.cluster.leader = None
        self._notify()
        self.router.abort_all(NotLeader())

    def _notify(self) -> None:
        for manager in self.managers:
            manager.forwarder.on_leader_change()

    async def until(self, fact: Callable[[], bool]) -> None:
        """Wait until the condition holds."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not fact():
                self.happened.clear()
                await self.happened.wait()

    def _managers(self) -> Sequence[WeightedPeer]:
        return tuple(WeightedPeer(Peer(NodeId(manager.name), manager.addr), 10) for manager in self.managers)

    def _receive(self, sender: str, message: Any, call: int) -> None:
        self.received.append((sender, message, call))
        self.happened.set()
        answer = self.answers.get(type(message))
        if answer is not None:
            answer(sender, message, call)
        else:
            self._post(Received(sender, message, call))

    def _disconnected(self, peer: str) -> None:
        self.gone.append(peer)
        self.happened.set()
        self._post(Disconnected(peer))

    def _post(self, event: Any) -> None:
        self._runner.post("dispatcher", event)

    def _committed(self, event: Committed) -> None:
        self.happened.set()
        if self.is_leader:
            self._post(event)

    def _propose(self, _: str, effect: Any) -> None:
        def done(outcome: ProposalResult) -> None:
            self._post(Proposed(effect.tag, outcome.version, outcome.refused, outcome.error))

        self.cluster.plane.store.propose(effect.changes, done)


@asynccontextmanager
async def running_managers(
    folder: Path, *names: str, election_seconds: float = PATIENCE_SECONDS
) -> AsyncIterator[list[ManagerFixture]]:
    """Run managers of one cluster; the first one leads."""
    cluster = ClusterFixture()
    async with AsyncExitStack() as stack:
        made = [
            await stack.enter_async_context(ManagerFixture(cluster, name, folder, election_seconds)) for name in names
        ]
        for manager in made:
            manager.managers = made
        made[0].lead()
        yield made


async def call(
    channel: grpc.aio.Channel, method: str, request: bytes = b"", metadata: Sequence[tuple[str, str]] = ()
) -> bytes:
    """Return the response to a call, or the first one of a stream, in bytes."""
    return await channel.unary_unary(method)(request, metadata=metadata, timeout=PATIENCE_SECONDS)


async def code(awaitable: Any) -> tuple[grpc.StatusCode, str]:
    """Return code and message of a failed call; OK for a successful one."""
    try:
        await awaitable
    except grpc.aio.AioRpcError as error:
        return error.code(), error.details() or ""
    return grpc.StatusCode.OK, ""
