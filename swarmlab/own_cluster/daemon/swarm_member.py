"""Membership of a node in a swarm: a worker, and a manager while the certificate has that role."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress

import grpc

from swarmlab import api
from swarmlab.control_plane.agent.exec import Configure
from swarmlab.control_plane.node import JoinResult, MemberLifecycle, MemberStart, RecoveredState, Replica
from swarmlab.control_plane.raft import RaftId
from swarmlab.edges.disk import check_space
from swarmlab.edges.grpc.membership import join_group, leave_group
from swarmlab.edges.grpc.reachability import serve_reachability_check
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.edges.stacked_context import CleanupStack, StackedContext
from swarmlab.edges.tls.ca_client import call, renew_certificate
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.own_cluster.daemon.certificate_renewer import CertificateRenewer
from swarmlab.own_cluster.daemon.manager_runner import ManagerMembership, ManagerRunner
from swarmlab.own_cluster.daemon.process_context import ProcessContext
from swarmlab.own_cluster.daemon.recovery import reissue_credentials
from swarmlab.own_cluster.daemon.state_directory import StateDirectory, addresses_of
from swarmlab.own_cluster.daemon.worker_runner import WorkerMembership, WorkerRunner

#: Timeout of a request to join or leave the Raft group.
GROUP_SECONDS = 25.0
#: Time for the worker of a manager that has left the Raft group to find another manager.
RECONNECT_SECONDS = 5.0
#: Least time between two starts of a failed manager.
RESTART_SECONDS = 15.0
#: Space that a manager needs on its disk to start again after a failure. With less, it could soon fail as the leader.
MIN_SPACE_BYTES = 8 << 20


class SwarmMember(StackedContext):
    """A node in one swarm, from a start to a stop or until it leaves: the `MemberPorts` of its lifecycle.

    An async context. After entry, the worker runs, and the manager if the certificate has that role. Later changes of
    the role do not touch a task. On exit, tasks continue if their runtime outlives this process.

    Args:
        start_state: Identity and initial state.
        directory: Stores credentials, managers and the manager's log.
        context: Clock, records and tasks of the process.
        create_manager: Returns a manager, which is not started yet.
        create_worker: Returns the worker, which is not started yet; None beside a standalone manager.

    Raises on entering:
        Locked: The manager's log is sealed, and the unlock key is missing or wrong.
        StateError: A disk or the port cannot be used.
    """

    def __init__(
        self,
        start_state: MemberStart[Credentials],
        directory: StateDirectory,
        context: ProcessContext,
        *,
        create_manager: Callable[[ManagerMembership], ManagerRunner],
        create_worker: Callable[[WorkerMembership], WorkerRunner] | None,
        on_manager_started: Callable[[], None],
    ) -> None:
        self._directory = directory
        self._context = context
        self._create_manager = create_manager
        self._create_worker = create_worker
        self._on_manager_started = on_manager_started
        #: The node's identity.
        self.record = start_state.record
        self._first_remotes = start_state.remotes
        self.security = SecurityConfig(start_state.credentials)
        self.manager: ManagerRunner | None = None
        #: None before the start, and beside a standalone manager.
        self.worker: WorkerRunner | None = None
        self.lifecycle = MemberLifecycle(start_state, directory, self, asyncio.Event())
        #: When a failed manager may be restarted next, in the loop's time.
        self._next_restart = 0.0
        self._renewer = CertificateRenewer(
            context, lambda: self.security.credentials, self._request_credentials, self.lifecycle.update_credentials
        )
        self._manager_stack = CleanupStack()
        #: Set after a manager has opened a session.
        self.session_opened = asyncio.Event()

    @property
    def managers(self) -> tuple[api.Peer, ...]:
        """The known managers."""
        return self.lifecycle.managers

    @property
    def remotes(self) -> tuple[api.Peer, ...]:
        return self.worker.managers if self.worker is not None else self._first_remotes

    @property
    def replica(self) -> Replica | None:
        return self.manager.replica if self.manager is not None else None

    @property
    def session_error(self) -> str:
        """Error if the started worker has no session with a manager; empty if it has one."""
        return self.worker.session_error if self.worker is not None else ""

    @property
    def silence(self) -> api.Duration:
        """Time for which no manager has answered the worker."""
        return self.worker.silence if self.worker is not None else api.Duration(0)

    async def _start(self, stack: AsyncExitStack) -> None:
        stack.push_async_callback(self.security.close)
        await self.lifecycle.start()
        stack.push_async_callback(self.stop_manager)
        if self._create_worker is None:
            self.session_opened.set()
        else:
            remotes = self._first_remotes or self.managers
            network = api.NodeNetwork(address=addresses_of(self.record)[1].host, is_detected=self.record.detected)
            membership = WorkerMembership(
                self.security,
                remotes,
                self._directory.save_remotes,
                self._on_configure,
                self.lifecycle.more_remotes,
                network,
            )
            self.worker = await stack.enter_async_context(self._create_worker(membership))
        await stack.enter_async_context(self._renewer)
        roles = self._context.group.create_task(self.lifecycle.follow_role(), name=f"role of {self.record.node_id}")
        stack.push_async_callback(cancel_and_wait, roles)

    async def wait_ready(self) -> None:
        """Wait for a session with a manager. On a manager, also wait until it votes and has a leader."""
        await self.session_opened.wait()
        if self.manager is not None:
            await self.manager.wait_until(lambda status: status.leader is not None and status.is_voter)

    async def remove_tasks(self) -> None:
        if self.worker is None:
            return
        if self.lifecycle.has_left_group:
            # Without a session, the other nodes would still send requests to the tasks.
            with suppress(TimeoutError):
                async with asyncio.timeout(RECONNECT_SECONDS):
                    while not self.worker.connected:  # noqa: ASYNC110 - the agent has no event for this
                        await asyncio.sleep(0.05)
        await self.worker.leave()

    async def stop(self) -> None:
        await self.__aexit__()

    async def kill(self) -> None:
        """Simulate a power loss: send nothing more, and kill the tasks."""
        if self.manager is not None:
            await self.manager.kill()
        if self.worker is not None:
            await self.worker.kill()

    # The worker

    def _on_configure(self, effect: Configure) -> None:
        """Process the managers' settings: the root, the desired role, and a request to renew the certificate."""
        self.session_opened.set()
        if effect.root_ca and effect.root_ca != self.security.credentials.root:
            self._update_root(effect.root_ca)
        if effect.node is not None:
            self.lifecycle.on_node_received(effect.node)
            self._renewer.on_node_received(effect.node)

    # Certificates

    def _update_root(self, root: bytes) -> None:
        """Trust another root, if it verifies the node's own certificate."""
        present = self.security.credentials
        try:
            updated = Credentials(root, present.certificate, present.key)
            updated.check(self._context.clock(), allow_expired=True)
        except api.SwarmlabError as error:
            self.record_event("root-refused", error=str(error))
            return
        self.lifecycle.update_credentials(updated)

    def use_credentials(self, credentials: Credentials) -> None:
        self.security.update(credentials)
        if self.manager is not None:
            self.manager.on_certificate_renewed()
        if self.worker is not None:
            self.worker.on_certificate_renewed()

    def renew_certificate(self) -> None:
        self._renewer.renew_now()

    async def _request_credentials(self) -> Credentials:
        """Return new credentials, from this manager or another one. Raises `SwarmlabError`."""
        own = self._issue_own_credentials()
        if own is not None:
            return own
        addresses = [self.security.connect_address(address) for address in self.lifecycle.addresses()]
        issued = await renew_certificate(addresses, self.security.credentials, now=self._context.clock)
        await self.lifecycle.prepare_credentials(issued)
        return issued

    def _issue_own_credentials(self) -> Credentials | None:
        """Return credentials that this manager signs with the root's key; None if a manager can renew the present ones.

        No manager accepts an expired certificate, or renews that of a standalone manager, which is no node.
        """
        if self.manager is None:
            return None
        present, now, standalone = self.security.credentials, self._context.clock(), self._create_worker is None
        if not standalone and present.validity()[1] > now:
            return None
        return reissue_credentials(self.manager.manager.view, present, now, standalone=standalone)

    def _on_root_changed(self) -> None:
        """Sign the certificate of a standalone manager with the new root."""
        credentials = self._issue_own_credentials()
        if credentials is not None:
            self.lifecycle.update_credentials(credentials)

    # The manager

    async def start_manager(self, initial_state: RecoveredState | None) -> None:
        lifecycle = self.lifecycle
        async with CleanupStack() as stack:
            membership = ManagerMembership(
                addresses_of(self.record),
                self.security,
                lifecycle.unlock_key,
                initial_state,
                on_stopped=lifecycle.on_manager_stopped,
                seal_keys=lifecycle.seal_keys,
                on_root_changed=self._on_root_changed,
            )
            manager = self.manager = await stack.enter_async_context(self._create_manager(membership))
            announcing = self._context.group.create_task(lifecycle.announce_address(manager.replica), name="address")
            stack.push_async_callback(cancel_and_wait, announcing)
            self._manager_stack = stack.pop_all()
        self._on_manager_started()

    async def stop_manager(self) -> None:
        stack, self._manager_stack = self._manager_stack, CleanupStack()
        self.manager = None
        await stack.aclose()

    async def wait_for_disk(self) -> None:
        loop = asyncio.get_running_loop()
        await asyncio.sleep(self._next_restart - loop.time())
        await asyncio.to_thread(check_space, self._directory.manager, MIN_SPACE_BYTES)
        self._next_restart = loop.time() + RESTART_SECONDS

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def record_event(self, event: str, **fields: object) -> None:
        self._context.record("node", event, {"node": self.record.node_id, **fields})

    # Calls to other managers

    def listen(self) -> AbstractAsyncContextManager[None]:
        return serve_reachability_check(self.security, *addresses_of(self.record)[0])

    async def fetch_unlock_key(self, address: str, credentials: Credentials) -> api.GetUnlockKeyResponse:
        return await fetch_unlock_key(address, credentials, self._context.clock())

    async def join_group(self, address: str, raft_id: RaftId) -> JoinResult:
        own, now = self.record.advertise_addr, self._context.clock()
        return await _call_manager(
            self.security, address, now, lambda channel: join_group(channel, own, GROUP_SECONDS, raft_id)
        )

    async def leave_group(self, address: str, raft_id: RaftId) -> None:
        now = self._context.clock()
        await _call_manager(self.security, address, now, lambda channel: leave_group(channel, raft_id, GROUP_SECONDS))


async def fetch_unlock_key(address: str, credentials: Credentials, now: api.Instant) -> api.GetUnlockKeyResponse:
    """Request the unlock key, with credentials of a manager that the node need not use yet. Raises `SwarmlabError`."""

    def request(channel: grpc.aio.Channel) -> Awaitable[api.GetUnlockKeyResponse]:
        return call(
            channel, address, "CA/GetUnlockKey", api.GetUnlockKeyRequest(), api.GetUnlockKeyResponse, GROUP_SECONDS
        )

    security = SecurityConfig(credentials)
    try:
        return await _call_manager(security, address, now, request)
    finally:
        await security.close()


async def _call_manager[T](
    security: SecurityConfig, address: str, now: api.Instant, request: Callable[[grpc.aio.Channel], Awaitable[T]]
) -> T:
    """Call a manager; again through a tunnel if gRPC's own TLS rejects it."""
    try:
        async with security.channel(address) as channel:
            return await request(channel)
    except api.StateError:
        if not await security.probe(address, now):
            raise
    async with security.channel(address) as channel:
        return await request(channel)
