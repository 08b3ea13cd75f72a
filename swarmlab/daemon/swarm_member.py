"""Membership of a node in a swarm: a worker, and a manager while the certificate has that role."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import NamedTuple, TypeVar

import grpc

from swarmlab import api
from swarmlab.agent.exec import Configure
from swarmlab.daemon.certificate_renewer import CertificateRenewer
from swarmlab.daemon.manager_runner import ManagerMembership, ManagerRunner
from swarmlab.daemon.process_context import ProcessContext, StackedContext
from swarmlab.daemon.recovery import reissue_credentials
from swarmlab.daemon.state_directory import NodeRecord, StateDirectory
from swarmlab.daemon.worker_runner import WorkerMembership, WorkerRunner
from swarmlab.edges.disk import check_space, has_raft_log
from swarmlab.edges.grpc.membership import join_group, leave_group
from swarmlab.edges.grpc.reachability import serve_reachability_check
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.edges.tls.ca_client import renew_certificate
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.node import RecoveredState, Replica, joining_manager_state

T = TypeVar("T")

#: Timeout of a request to join or leave the Raft group.
GROUP_SECONDS = 25.0
#: Back-off between two attempts to change the role: first and longest delay; each is twice the last.
RETRY_FIRST, RETRY_LONGEST = 0.5, 15.0
#: Space that a manager needs on its disk to start again after a failure. With less, it could soon fail as the leader.
LEAST_SPACE_BYTES = 8 << 20


class MemberStart(NamedTuple):
    """Initial state of a member."""

    record: NodeRecord
    credentials: Credentials
    #: Known managers.
    remotes: tuple[api.Peer, ...] = ()
    #: Initial state of the manager, in place of its log; None: it uses its log, or joins the group.
    manager: RecoveredState | None = None
    #: Key that unseals the manager's log; None if it is not sealed.
    unlock_key: bytes | None = None
    #: Whether it was a member before. If it cannot join the Raft group yet, it starts as a worker.
    resumes: bool = False


class SwarmMember(StackedContext):
    """A node in one swarm, from a start to a stop or until it leaves.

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
        start_state: MemberStart,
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
        self._start_state = start_state
        self._files = CertificateDirectory(directory.certificates)
        #: The key that seals the managers' keys; None if they are not sealed.
        self.unlock_key = start_state.unlock_key
        self.security = SecurityConfig(start_state.credentials)
        self.manager: ManagerRunner | None = None
        #: None before the start, and beside a standalone manager.
        self.worker: WorkerRunner | None = None
        #: Set if the role may have changed, or the manager has failed.
        self._check_role = asyncio.Event()
        #: Error that stopped the manager, until it runs again.
        self.manager_failure = ""
        #: When a failed manager may be restarted next, in the loop's time.
        self._next_restart = 0.0
        #: Error of the last change of the role; empty if the node has the role of its certificate.
        self.error = ""
        self._renewer = CertificateRenewer(
            context, lambda: self.security.credentials, self._request_credentials, self._update_credentials
        )
        self._manager_stack = AsyncExitStack()
        #: Set after a manager has opened a session.
        self.session_opened = asyncio.Event()

    @property
    def managers(self) -> tuple[api.Peer, ...]:
        """The known managers."""
        if self.manager is not None:
            return tuple(api.Peer(member.node_id, member.addr) for member in self.manager.replica.members())
        return self.worker.managers if self.worker is not None else self._start_state.remotes

    @property
    def session_error(self) -> str:
        """Error if the started worker has no session with a manager; empty if it has one."""
        return self.worker.session_error if self.worker is not None else ""

    async def _start(self, stack: AsyncExitStack) -> None:
        stack.push_async_callback(self.security.close)
        if self.security.identity.role is api.NodeRole.MANAGER:
            await self._start_as_manager()
        stack.push_async_callback(self._stop_manager)
        if self._create_worker is None:
            self.session_opened.set()
        else:
            remotes = self._start_state.remotes or self.managers
            if self._start_state.resumes and self.manager is not None:
                # The stored ones may be from before it became a manager, and all be gone.
                remotes = (*remotes, api.Peer(self.record.node_id, self.record.advertise_addr))
            membership = WorkerMembership(self.security, remotes, self._save_remotes, self._on_configure)
            self.worker = await stack.enter_async_context(self._create_worker(membership))
        await stack.enter_async_context(self._renewer)
        roles = self._context.group.create_task(self._follow_role(), name=f"role of {self.record.node_id}")
        stack.push_async_callback(cancel_and_wait, roles)

    async def wait_ready(self) -> None:
        """Wait for a session with a manager. On a manager, also wait until its group has a leader."""
        await self.session_opened.wait()
        if self.manager is not None:
            await self.manager.wait_until(lambda status: status.leader is not None)

    async def remove_tasks(self) -> None:
        if self.worker is not None:
            await self.worker.leave()

    async def leave(self) -> None:
        """Remove all tasks from the node, and this manager from the Raft group, if the others agree."""
        await self.remove_tasks()
        if self.manager is not None and len(self.manager.replica.members()) > 1:
            await self._leave_raft_group(self.manager)

    async def kill(self) -> None:
        """Simulate a power loss: send nothing more, and kill the tasks."""
        if self.manager is not None:
            await self.manager.kill()
        if self.worker is not None:
            await self.worker.kill()

    # The worker

    def _save_remotes(self, peers: tuple[api.WeightedPeer, ...]) -> None:
        self._directory.save_remotes(tuple(weighted.peer for weighted in peers if weighted.peer is not None))

    def _on_configure(self, effect: Configure) -> None:
        """Process the managers' settings: the root, the desired role, and a request to renew the certificate."""
        self.session_opened.set()
        if effect.root_ca and effect.root_ca != self.security.credentials.root:
            self._update_root(effect.root_ca)
        if effect.node is not None:
            self._renewer.on_node_received(effect.node)

    # Certificates

    def _update_root(self, root: bytes) -> None:
        """Trust another root, if it verifies the node's own certificate."""
        present = self.security.credentials
        try:
            updated = Credentials(root, present.certificate, present.key)
            updated.check(self._context.clock(), allow_expired=True)
        except api.SwarmlabError as error:
            self._record_event("root-refused", error=str(error))
            return
        self._update_credentials(updated)

    def _update_credentials(self, credentials: Credentials) -> None:
        """Store and use new credentials."""
        self._files.save(credentials, self.unlock_key or b"")
        self.security.update(credentials)
        if self.manager is not None:
            self.manager.on_certificate_renewed()
        if self.worker is not None:
            self.worker.on_certificate_renewed()
        self._check_role.set()

    def _on_unlock_key(self, key: bytes | None) -> None:
        """Seal the node's private key with the cluster's new unlock key."""
        # After a crash, the log may be sealed while the private key is not.
        if key != self.unlock_key or (key is not None and not self._files.is_sealed()):
            self.unlock_key = key
            self._files.save(self.security.credentials, key or b"")
            # The private key was readable on the disk, so it is replaced.
            if key is not None:
                self._renewer.renew_now()

    # The manager

    async def _follow_role(self) -> None:
        """Change the role to that of the certificate, and restart a failed manager. Retry after a failure."""
        delay = RETRY_FIRST
        while True:
            await self._check_role.wait()
            self._check_role.clear()
            try:
                await self._change_role()
                delay, self.error = RETRY_FIRST, ""
            except api.SwarmlabError as error:
                self.error = str(error)
                self._record_event("role-change-failed", error=str(error), retry_seconds=delay)
                await asyncio.sleep(delay)
                delay = min(2 * delay, RETRY_LONGEST)
                self._check_role.set()

    async def _change_role(self) -> None:
        role = self.security.identity.role
        if role is api.NodeRole.MANAGER and self.manager is not None and self.manager.failure:
            self.manager_failure = self.manager.failure
            # It keeps its place until then, so that the node still has the list of managers.
            loop = asyncio.get_running_loop()
            await asyncio.sleep(self._next_restart - loop.time())
            await asyncio.to_thread(check_space, self._directory.manager, LEAST_SPACE_BYTES)
            self._next_restart = loop.time() + RETRY_LONGEST
            await self._stop_manager()
        if role is api.NodeRole.MANAGER and self.manager is None:
            await self._start_manager(None)
            self._record_event("manager-restarted" if self.manager_failure else "promoted")
            self.manager_failure = ""
        elif role is api.NodeRole.WORKER and self.manager is not None:
            await self._stop_manager()
            self._directory.delete(self._directory.manager)
            self._record_event("demoted")

    async def _start_as_manager(self) -> None:
        try:
            await self._start_manager(self._start_state.manager)
        except api.SwarmlabError:
            if not self._start_state.resumes or has_raft_log(self._directory.manager):
                raise
            # Its tasks have to run even if the promotion fails.
            self._check_role.set()

    async def _start_manager(self, initial_state: RecoveredState | None) -> None:
        if initial_state is None and not has_raft_log(self._directory.manager):
            initial_state = await self._join_raft_group()
        async with AsyncExitStack() as stack:
            membership = ManagerMembership(
                self.record.addresses,
                self.security,
                self.unlock_key,
                initial_state,
                on_failed=self._check_role.set,
                on_removed=self._renewer.renew_now,
                on_unlock_key=self._on_unlock_key,
                on_root_changed=self._on_root_changed,
            )
            manager = self.manager = await stack.enter_async_context(self._create_manager(membership))
            announcing = self._context.group.create_task(self._announce_address(manager.replica), name="address")
            stack.push_async_callback(cancel_and_wait, announcing)
            self._manager_stack = stack.pop_all()
        self._on_manager_started()

    async def _stop_manager(self) -> None:
        stack, self._manager_stack = self._manager_stack, AsyncExitStack()
        self.manager = None
        await stack.aclose()

    async def _announce_address(self, replica: Replica) -> None:
        """If this manager has a new address, change it in the Raft group. Retry until that is done."""
        address, delay = self.record.advertise_addr, RETRY_FIRST
        while (own := replica.roster.get(replica.member.raft_id)) is not None and own.addr != address:
            try:
                if replica.is_leader:
                    replica.join(own.node_id, address, lambda *_: None)
                elif len(replica.members()) > 1:
                    # The others may not reach this manager, so it does not learn the leader from them.
                    await self._call_managers(lambda channel: join_group(channel, address, GROUP_SECONDS))
            except api.SwarmlabError as error:
                self._record_event("address-refused", address=address, error=str(error), retry_seconds=delay)
            await asyncio.sleep(delay)
            delay = min(2 * delay, RETRY_LONGEST)

    async def _join_raft_group(self) -> RecoveredState:
        """Join the Raft group. Return the initial state of the manager."""
        async with serve_reachability_check(self.security, *self.record.addresses[0]):
            joined = await self._call_managers(
                lambda channel: join_group(channel, self.record.advertise_addr, GROUP_SECONDS)
            )
        return joining_manager_state(joined.member, joined.roster)

    async def _call_managers(self, call: Callable[[grpc.aio.Channel], Awaitable[T]]) -> T:
        """Call the other managers in turn. Return the first result.

        Raises:
            StateError: No other manager is known.
            SwarmlabError: The error of the last manager.
        """
        failure: api.SwarmlabError = api.StateError("no other manager is known")
        for peer in self.managers:
            if self.record.node_id == peer.node_id or self.record.advertise_addr == peer.addr:
                continue
            try:
                return await self._call_manager(peer.addr, call)
            except api.SwarmlabError as error:
                failure = error
        raise failure

    async def _call_manager(self, address: str, call: Callable[[grpc.aio.Channel], Awaitable[T]]) -> T:
        try:
            async with self.security.channel(address) as channel:
                return await call(channel)
        except api.StateError:
            if not await self.security.probe(address, self._context.clock()):
                raise
        async with self.security.channel(address) as channel:
            return await call(channel)

    async def _request_credentials(self) -> Credentials:
        """Return new credentials, from this manager or another one. Raises `SwarmlabError`."""
        own = self._issue_own_credentials()
        if own is not None:
            return own
        addresses = [self.security.connect_address(peer.addr) for peer in self.managers]
        return await renew_certificate(addresses, self.security.credentials, now=self._context.clock)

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
            self._update_credentials(credentials)

    async def _leave_raft_group(self, manager: ManagerRunner) -> None:
        raft_id = manager.replica.member.raft_id
        try:
            await self._call_managers(lambda channel: leave_group(channel, raft_id, GROUP_SECONDS))
        except api.SwarmlabError as error:
            self._record_event("group-not-left", raft_id=raft_id, error=str(error))

    def _record_event(self, event: str, **fields: object) -> None:
        self._context.record("node", event, {"node": self.record.node_id, **fields})
