"""A manager for requests: its state, changes that wait for their commit, and its Raft group."""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Protocol

from swarmlab import api
from swarmlab.control_plane.manager.controlapi.nodes import current_blacklist, stop_by_user
from swarmlab.control_plane.node import JoinResult, Manager, Replica
from swarmlab.control_plane.node.decision_core import Request
from swarmlab.control_plane.raft import RaftId
from swarmlab.edges.grpc.health import check_reachable
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.framework.store import CommitSubscription, Committed, Snapshot

#: Timeout for the record of a user's stop. The node is stopped in any case.
RECORD_SECONDS = 2.0


class ControlPlane(Protocol):
    """The cluster, for the services that users call."""

    @property
    def view(self) -> Snapshot:
        """The committed state."""

    @property
    def managers(self) -> Callable[[], Mapping[api.NodeId, api.ManagerStatus]]:
        """Returns the Raft status of the managers."""

    @property
    def watch(self) -> Callable[[int | None, Callable[[Committed], None]], CommitSubscription]:
        """Subscribes to the commits after a version."""

    async def mutate[T](self, request: Request[T]) -> T:
        """Commit the changes of `request`, and return its response."""


class ReplicatedControlPlane:
    """One manager in a Raft group, as the RPC services and their interceptor need it.

    Args:
        security: Opens connections to managers that want to join.
        standalone: No other manager may join.
    """

    def __init__(
        self,
        manager: Manager,
        replica: Replica,
        security: SecurityConfig,
        clock: Callable[[], api.Instant],
        *,
        standalone: bool = False,
    ) -> None:
        self._manager = manager
        self._replica = replica
        self._security = security
        self._clock = clock
        self._standalone = standalone
        self.cluster_id = security.cluster_id
        self.managers = replica.managers
        self.watch = manager.store.watch

    # State and changes

    @property
    def view(self) -> Snapshot:
        """The committed state that this manager has."""
        return self._manager.view

    async def mutate[T](self, request: Request[T]) -> T:
        """Commit the changes of `request`, and return its response. Raises the errors of the request and the store."""
        return await _result_of(lambda done: self._manager.mutate(request, done))

    async def record_user_stop(self, node_id: api.NodeId) -> None:
        """Record that a user stops the node, so that its loss is no failure. Without a leader, it counts as one."""
        with suppress(api.SwarmlabError, TimeoutError):
            async with asyncio.timeout(RECORD_SECONDS):
                await self.mutate(lambda view, _, __: (stop_by_user(view, node_id), None))

    # Certificates

    @property
    def blocked(self) -> Collection[api.NodeId | str]:
        """Removed nodes whose certificates have not expired."""
        cluster = self.view.cluster()
        if cluster is None or not cluster.blacklisted_certificates:
            return ()
        return current_blacklist(cluster, self._clock()).keys()

    def is_worker(self, node_id: api.NodeId) -> bool:
        """Return whether the node is a worker in this manager's state."""
        node = self.view.node(node_id)
        return node is not None and node.role is api.NodeRole.WORKER

    # The Raft group

    @property
    def is_leader(self) -> bool:
        return self._replica.is_leader

    @property
    def is_handing_over(self) -> bool:
        """Whether this manager takes no writes, since it transfers the lead."""
        return self._replica.is_handing_over

    @property
    def leader_addr(self) -> str:
        """host:port of another manager that leads; empty if there is none."""
        leader = self._replica.leader
        return leader.addr if leader is not None and leader.raft_id != self._replica.member.raft_id else ""

    @property
    def has_failed(self) -> bool:
        """Whether this manager has stopped, for instance with a full disk. It learns of no leader any more."""
        return bool(self._replica.status().failure)

    @property
    def missing_leader(self) -> str:
        """How many managers are reached and needed, and what to do."""
        return self._replica.explain_missing_leader()

    async def join(self, node_id: api.NodeId, addr: str, raft_id: RaftId) -> JoinResult:
        """Admit the manager at that address, if it is reachable there. `raft_id` as for `Replica.join`.

        Raises:
            NotLeader: This manager does not lead.
            Precondition: The address is not reachable, or the present manager is a standalone one.
            SwarmlabError: The change failed.
        """
        if self._standalone:
            raise api.Precondition("this cluster runs in one process with one manager, so no other manager can join")
        if not self._replica.is_leader:
            raise api.NotLeader
        await check_reachable(self._security.channel, node_id, addr)
        return await _result_of(partial(self._replica.join, node_id, addr, raft_id=raft_id))

    async def leave(self, raft_id: int) -> None:
        """Remove a member. Raises `NotFound`, `Precondition` if the rest would have no quorum, `NotLeader`."""
        await _result_of(lambda done: self._replica.leave(RaftId(raft_id), lambda error: done(None, error)))

    def address_of(self, raft_id: int) -> str:
        """Return host:port of the member. Raises `NotFound` if no member has that id."""
        member = self._replica.roster.get(RaftId(raft_id))
        if member is None:
            raise api.NotFound(f"no member of the raft group has the id {raft_id}")
        return member.addr


async def _result_of[T](begin: Callable[[Callable[[T | None, Exception | None], None]], None]) -> T:
    """Call `begin` with a callback for (result, error), and wait for it. A caller that is cancelled gets neither."""
    future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

    def done(result: T | None, error: Exception | None) -> None:
        if future.done():
            return
        if error is not None:
            future.set_exception(error)
        else:
            future.set_result(result)  # type: ignore[arg-type]  # None is the result of a request without one

    begin(done)
    return await future
