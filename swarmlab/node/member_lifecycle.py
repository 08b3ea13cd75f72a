"""Lifecycle of a member of a swarm: its role, its place in the Raft group, and the seals of its keys."""

from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from swarmlab import api
from swarmlab.node.member_ports import C, LogKeys, MemberPorts, MemberStart, MemberStorage, WakeUp
from swarmlab.node.raft_cluster import ReplicaStatus
from swarmlab.node.raft_snapshot import RecoveredState, joining_manager_state
from swarmlab.node.replica import Replica

T = TypeVar("T")

#: Back-off between two attempts, in seconds: first and longest delay; each is twice the last.
RETRY_FIRST, RETRY_LONGEST = 0.5, 15.0


class MemberLifecycle(Generic[C]):
    """Runs a manager while the node's certificate has that role, and decides what its directory holds.

    It does no I/O: its coroutines wait only for ports, so a daemon and a simulation run the same code. The driver
    awaits `start`, then runs `follow_role` as a task, and `announce_address` as one beside each manager.
    """

    def __init__(
        self, start_state: MemberStart[C], storage: MemberStorage[C], ports: MemberPorts[C], wake_up: WakeUp
    ) -> None:
        self._start_state = start_state
        self._storage = storage
        self._ports = ports
        #: Set if the role may have changed, or the manager has stopped.
        self._wake_up = wake_up
        self.record = start_state.record
        self.credentials = start_state.credentials
        #: The key that seals the managers' keys; None if they are not sealed.
        self.unlock_key = start_state.unlock_key
        #: Error that stopped the manager, until it runs again.
        self.manager_failure = ""
        #: Error of the last change of the role; empty if the node has the role of its certificate.
        self.error = ""

    @property
    def role(self) -> api.NodeRole:
        """The role in the certificate."""
        return self.credentials.identity().role

    @property
    def managers(self) -> tuple[api.Peer, ...]:
        """The known managers."""
        replica = self._ports.replica
        if replica is not None:
            return tuple(api.Peer(member.node_id, member.addr) for member in replica.members())
        return tuple(self._ports.remotes)

    @property
    def first_remotes(self) -> tuple[api.Peer, ...]:
        """The managers with which the worker starts."""
        remotes = self._start_state.remotes or self.managers
        if self._start_state.resumes and self._ports.replica is not None:
            # The stored ones may be from before it became a manager, and all be gone.
            return (*remotes, api.Peer(self.record.node_id, self.record.advertise_addr))
        return remotes

    async def start(self) -> None:
        """Start the manager if the certificate has that role.

        Raises:
            Locked: The manager's log is sealed, and the unlock key is missing or wrong.
            SwarmlabError: The disk or the port cannot be used, or a new node cannot join the Raft group.
        """
        if self.role is not api.NodeRole.MANAGER:
            return
        try:
            await self._start_manager(self._start_state.manager)
        except api.SwarmlabError:
            if not self._start_state.resumes or self._storage.has_log():
                raise
            # Its tasks have to run even if the promotion fails.
            self._wake_up.set()

    async def leave(self) -> None:
        """Remove the node's manager from the Raft group, if the others agree."""
        replica = self._ports.replica
        if replica is None or len(replica.members()) <= 1:
            return
        raft_id = replica.member.raft_id
        try:
            await self._call_managers(lambda address: self._ports.leave_group(address, raft_id))
        except api.SwarmlabError as error:
            self._ports.record_event("group-not-left", raft_id=raft_id, error=str(error))

    # Keys

    def update_credentials(self, credentials: C) -> None:
        """Store and use new credentials."""
        self._storage.save_credentials(credentials, self.unlock_key)
        self.credentials = credentials
        self._ports.use_credentials(credentials)
        self._wake_up.set()

    def seal_keys(self, cluster: api.Cluster, log_keys: LogKeys) -> bool:
        """Seal the private key and the keys of the log with the unlock key of a version of the cluster.

        Return whether the keys of the log were readable on the disk until now, so that they have to be replaced.
        """
        if cluster.meta.version.index < log_keys.version:
            # A start applies the log again. Its earlier versions of the cluster have a former unlock key, or none.
            return False
        key = next((key.key for key in cluster.unlock_keys if key.subsystem == api.UNLOCK_SUBSYSTEM), None)
        was_open = log_keys.set_unlock_key(key, cluster.meta.version.index)
        # After a crash, the log may be sealed while the private key is not.
        if key != self.unlock_key or (key is not None and not self._storage.is_sealed()):
            self.unlock_key = key
            self._storage.save_credentials(self.credentials, key)
            # The private key was readable on the disk, so it is replaced.
            if key is not None:
                self._ports.renew_certificate()
        return was_open

    # The role

    def on_manager_stopped(self, status: ReplicaStatus) -> None:
        """Handle a replica that has stopped by itself."""
        if status.failure:
            self._wake_up.set()
        else:
            self._ports.renew_certificate()

    async def follow_role(self) -> None:
        """Change the role to that of the certificate, and restart a failed manager. Retry after a failure."""
        delay = RETRY_FIRST
        while True:
            await self._wake_up.wait()
            self._wake_up.clear()
            try:
                await self._change_role()
                delay, self.error = RETRY_FIRST, ""
            except api.SwarmlabError as error:
                self.error = str(error)
                self._ports.record_event("role-change-failed", error=str(error), retry_seconds=delay)
                await self._ports.sleep(delay)
                delay = min(2 * delay, RETRY_LONGEST)
                self._wake_up.set()

    async def _change_role(self) -> None:
        role, ports = self.role, self._ports
        if role is api.NodeRole.MANAGER and ports.replica is not None and ports.replica.status().failure:
            self.manager_failure = ports.replica.status().failure
            # It keeps its place until then, so that the node still has the list of managers.
            await ports.wait_for_disk()
            await ports.stop_manager()
        if role is api.NodeRole.MANAGER and ports.replica is None:
            await self._start_manager(None)
            ports.record_event("manager-restarted" if self.manager_failure else "promoted")
            self.manager_failure = ""
        elif role is api.NodeRole.WORKER and ports.replica is not None:
            await ports.stop_manager()
            self._storage.delete_log()
            ports.record_event("demoted")

    async def _start_manager(self, initial_state: RecoveredState | None) -> None:
        if initial_state is None and not self._storage.has_log():
            async with self._ports.listen():
                joined = await self._call_managers(self._ports.join_group)
            initial_state = joining_manager_state(joined.member, joined.roster)
        await self._ports.start_manager(initial_state)

    # The Raft group

    async def announce_address(self, replica: Replica) -> None:
        """If this manager has a new address, change it in the Raft group. Retry until that is done."""
        address, delay = self.record.advertise_addr, RETRY_FIRST
        while (own := replica.roster.get(replica.member.raft_id)) is not None and own.addr != address:
            try:
                if replica.is_leader:
                    replica.join(own.node_id, address, lambda *_: None)
                elif len(replica.members()) > 1:
                    # The others may not reach this manager, so it does not learn the leader from them.
                    await self._call_managers(self._ports.join_group)
            except api.SwarmlabError as error:
                self._ports.record_event("address-refused", address=address, error=str(error), retry_seconds=delay)
            await self._ports.sleep(delay)
            delay = min(2 * delay, RETRY_LONGEST)

    async def _call_managers(self, call: Callable[[str], Awaitable[T]]) -> T:
        """Call the other managers in turn, by address. Return the first result.

        Raises:
            StateError: No other manager is known.
            SwarmlabError: The error of the last manager.
        """
        failure: api.SwarmlabError = api.StateError("no other manager is known")
        for peer in self.managers:
            if self.record.node_id == peer.node_id or self.record.advertise_addr == peer.addr:
                continue
            try:
                return await call(peer.addr)
            except api.SwarmlabError as error:
                failure = error
        raise failure
