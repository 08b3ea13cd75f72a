"""Lifecycle of a member of a swarm: its role, its place in the Raft group, and the seals of its keys."""

from collections.abc import Awaitable, Callable, Iterable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node.member_ports import (
    LogKeys,
    MemberPorts,
    MemberStart,
    MemberStorage,
    NodeCredentials,
    WakeUp,
)
from swarmlab.control_plane.node.raft_cluster import ReplicaStatus
from swarmlab.control_plane.node.raft_snapshot import RecoveredState, joining_manager_state
from swarmlab.control_plane.node.replica import Replica
from swarmlab.control_plane.raft import NO_MEMBER

#: Back-off between two attempts, in seconds: first and longest delay; each is twice the last.
RETRY_FIRST, RETRY_LONGEST = 0.5, 15.0
#: Seconds between two checks whether the Raft group has a manager's address, and reaches it.
ANNOUNCE_SECONDS = 5.0
#: Attempts to leave the Raft group, `RETRY_FIRST` apart. They outlast an election timeout with default settings, after
#: which a leader without a quorum has stepped down.
LEAVE_ATTEMPTS = 24
#: What a node that cannot heal has to do.
REJOIN = (
    "run 'swarmlab swarm leave --force' here, and join again; then remove the node's old id with 'swarmlab node rm', "
    "after 'node demote' if it is still listed as a manager"
)
#: Why a manager cannot leave.
QUORUM_NEEDS_NODE = (
    "this node stays in the swarm: the other managers would lose their quorum without it. Start the managers that "
    "'swarmlab node ls' shows as unreachable, or demote them with 'swarmlab node demote', and then leave again"
)
_QUORUM_AT_RISK = (
    "this node is out of the swarm, but the other managers have not confirmed its removal, and may have lost their "
    "quorum. If they elect no leader, run 'swarmlab swarm init --force-new-cluster' on one of them"
)


async def call_in_turn[T](addresses: Iterable[str], call: Callable[[str], Awaitable[T]]) -> T:
    """Call managers by address, and return the first result.

    Raises:
        StateError: There is no address.
        SwarmlabError: The error of the last manager that has responded, or else of the last one.
    """
    failure: api.SwarmlabError = api.StateError("no other manager is known")
    for address in addresses:
        try:
            return await call(address)
        except api.SwarmlabError as error:
            if isinstance(failure, api.StateError) or not isinstance(error, api.StateError):
                failure = error
    raise failure


class MemberLifecycle[C: NodeCredentials]:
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
        self.error = self.record.refusal
        #: The managers that its last replica knew.
        self._last_managers: tuple[api.Peer, ...] = ()
        #: Raft id of the last replica whose log was deleted.
        self._deleted_id = NO_MEMBER
        #: The replica was removed, and no certificate has shown since whether the node is still a manager.
        self._awaits_certificate = False
        self._is_leaving = False
        #: Whether the other managers have confirmed `leave`.
        self.has_left_group = False
        #: Whether the node is to be a worker, and the cluster still counts it as a manager.
        self.is_being_demoted = False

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

    def more_remotes(self) -> tuple[api.Peer, ...]:
        """Return managers that the worker's list may lack: the node's own, and without a leader those of its log."""
        replica = self._ports.replica
        if replica is None:
            return self._last_managers
        own = () if replica.is_stopped else (api.Peer(self.record.node_id, self.record.advertise_addr),)
        return own if replica.leader is not None else (*own, *_peers_of(replica))

    def addresses(self) -> list[str]:
        """Return all addresses at which a manager may answer, that of the leader first."""
        replica = self._ports.replica
        leader = [replica.leader.addr] if replica is not None and replica.leader is not None else []
        if replica is not None and replica.is_leader:
            leader = [self.record.advertise_addr]
        peers = (*(_peers_of(replica) if replica is not None else ()), *self._ports.remotes, *self._last_managers)
        others = [peer.addr for peer in peers if peer.addr != self.record.advertise_addr]
        return list(dict.fromkeys((*leader, *others)))

    async def start(self) -> None:
        """Complete what a crash has interrupted, and start the manager if the certificate has that role.

        Raises:
            Locked: The manager's log is sealed, and the unlock key is missing or wrong.
            SwarmlabError: The disk or the port cannot be used, or a new node cannot join the Raft group.
        """
        storage, start_state = self._storage, self._start_state
        if self.role is not api.NodeRole.MANAGER:
            self._delete_manager()
            return
        if storage.has_log() and not storage.has_log_keys():
            raise api.StateError(
                "the keys of the manager's log, keys.json, are missing. If the other managers have a quorum, delete "
                f"the directory manager/ and restart; otherwise restore the keys, or {REJOIN}"
            )
        if storage.has_staged_key():
            # The keys of the log decide which of the two unlock keys counts.
            storage.open_log_keys(self.unlock_key)
            self._seal_private_key(self.unlock_key)
        if not storage.has_log():
            self._set_refusal("")
        if self.record.refusal:
            return
        try:
            await self._start_manager(start_state.manager)
            if not start_state.remotes:
                storage.save_remotes(self.managers)
        except api.SwarmlabError:
            if not start_state.resumes or storage.has_log():
                raise
            # Its tasks have to run even if the promotion fails.
            self._wake_up.set()

    async def leave(self) -> str:
        """Remove the node's manager from the Raft group. Return a warning if the others may lose their quorum.

        A manager that reaches no leader can always leave, since nothing else could free its node.

        Raises:
            Precondition: The group has a quorum, and would have none without this manager. Nothing has changed.
        """
        self._is_leaving = True
        replica = self._ports.replica
        if replica is None or len(replica.members()) <= 1 or replica.status().removed:
            return ""
        # Of two voters, the other one is no majority.
        may_be_needed = replica.leader is not None or (len(replica.voters) == 2 and replica.status().is_voter)
        error = await self._leave_group(replica)
        if error is None:
            self.has_left_group = True
            # The worker moves to another manager, to which it reports that its tasks end.
            await self._stop_manager(replica)
            return ""
        self._ports.record_event("group-not-left", raft_id=replica.member.raft_id, error=str(error))
        # The only voter leaves like a last manager, also if a learner never catches up.
        if isinstance(error, api.Precondition) and len(replica.voters) > 1:
            self._is_leaving = False
            self._wake_up.set()
            raise api.Precondition(QUORUM_NEEDS_NODE) from error
        return _QUORUM_AT_RISK if may_be_needed else ""

    async def _leave_group(self, replica: Replica) -> Exception | None:
        """Request the removal of this manager, again while the group has a leader. Return the last error, if any."""
        error: Exception | None = None
        for _ in range(LEAVE_ATTEMPTS):
            had_leader = replica.leader is not None
            error = await self._request_removal(replica)
            if error is None or isinstance(error, api.NotFound) or replica.status().removed:
                return None
            # These requests have waited for an election or for their timeout already.
            if isinstance(error, api.ProposalUnknown) or not (had_leader or replica.leader):
                break
            await self._ports.sleep(RETRY_FIRST)
        return error

    async def _request_removal(self, replica: Replica) -> Exception | None:
        """Request the removal of this manager once, and return the error. A leader only begins to transfer the lead."""
        raft_id = replica.member.raft_id
        if replica.is_leader:
            errors: list[Exception | None] = []
            replica.leave(raft_id, errors.append)
            return errors[0]

        async def request(address: str) -> Exception | None:
            try:
                await self._ports.leave_group(address, raft_id)
            except (api.NotFound, api.Precondition) as error:
                # The leader has decided, so no other manager is called.
                return error
            return None

        try:
            return await self._call_managers(request)
        except api.SwarmlabError as error:
            return error

    # Keys

    async def prepare_credentials(self, credentials: C) -> None:
        """Fetch the unlock key if these credentials promote the node, so that their key is never stored unsealed."""
        if credentials.identity().role is api.NodeRole.MANAGER and self.role is not api.NodeRole.MANAGER:
            answer = await self._call_managers(lambda address: self._ports.fetch_unlock_key(address, credentials))
            self.unlock_key = answer.unlock_key or None

    def update_credentials(self, credentials: C) -> None:
        """Store and use new credentials. The key of a worker is never sealed: nobody would unlock it."""
        is_manager = credentials.identity().role is api.NodeRole.MANAGER
        self._storage.save_credentials(credentials, self.unlock_key if is_manager else None)
        self.credentials, self._awaits_certificate = credentials, False
        self._ports.use_credentials(credentials)
        self._wake_up.set()

    def seal_keys(self, cluster: api.Cluster, log_keys: LogKeys) -> bool:
        """Seal the private key and the keys of the log with the unlock key of a version of the cluster.

        After a crash at any time, one unlock key opens both files. Return whether the keys of the log were readable on
        the disk until now, so that they have to be replaced.
        """
        # A start applies the log again. Its earlier versions of the cluster have a former unlock key, or none.
        if cluster.meta.version.index < log_keys.version or self.role is not api.NodeRole.MANAGER:
            return False
        key = next((key.key for key in cluster.unlock_keys if key.subsystem == api.UNLOCK_SUBSYSTEM), None)
        changes = self._needs_seal(key)
        if changes:
            self._storage.stage_key(self.credentials, key)
        was_open = log_keys.set_unlock_key(key, cluster.meta.version.index)
        if changes:
            self._seal_private_key(key)
        return was_open

    def _needs_seal(self, key: bytes | None) -> bool:
        return key != self.unlock_key or (key is not None and not self._storage.is_sealed())

    def _seal_private_key(self, key: bytes | None) -> None:
        self._storage.save_credentials(self.credentials, key)
        self.unlock_key = key
        # The private key was readable, on the disk or with the former unlock key, so it is replaced.
        if key is not None:
            self._ports.renew_certificate()

    # The role

    def on_node_received(self, node: api.Node) -> None:
        self.is_being_demoted = node.spec.desired_role is api.NodeRole.WORKER and node.role is api.NodeRole.MANAGER

    def on_manager_stopped(self, status: ReplicaStatus) -> None:
        """Handle a replica that has stopped by itself."""
        if status.failure or status.has_lost_log or status.refusal:
            self._wake_up.set()
        else:
            # Most likely the node was demoted. It may have been promoted again since.
            self._awaits_certificate = True
            self._ports.renew_certificate()

    async def follow_role(self) -> None:
        """Change the role to that of the certificate, and replace a manager that has stopped. Retry after a failure."""
        delay = RETRY_FIRST
        while True:
            await self._wake_up.wait()
            self._wake_up.clear()
            try:
                if not self._is_leaving:
                    await self._change_role()
                delay, self.error = RETRY_FIRST, self.record.refusal
            except api.SwarmlabError as error:
                self.error = str(error)
                self._ports.record_event("role-change-failed", error=str(error), retry_seconds=delay)
                await self._ports.sleep(delay)
                delay = min(2 * delay, RETRY_LONGEST)
                self._wake_up.set()

    async def _change_role(self) -> None:
        ports, replica = self._ports, self._ports.replica
        if self.role is api.NodeRole.WORKER:
            if replica is not None:
                await self._stop_manager(replica)
                ports.record_event("demoted")
            self._delete_manager()
            return
        if replica is not None:
            status = replica.status()
            if status.failure:
                self.manager_failure = status.failure
                # It keeps its place until then, so that the node still has the list of managers.
                await ports.wait_for_disk()
                await ports.stop_manager()
            elif status.refusal:
                # The log stays: it may have changes that the other history lacks.
                self._set_refusal(
                    f"{status.refusal}. To make node {self.record.node_id} part of the cluster that goes on, {REJOIN}"
                )
                await self._stop_manager(replica)
            elif status.removed and not self._awaits_certificate:
                await self._stop_manager(replica)
                self._deleted_id = replica.member.raft_id
        if ports.replica is None and not self.record.refusal and self.role is api.NodeRole.MANAGER:
            is_new = self._deleted_id != NO_MEMBER
            if is_new:
                self._storage.delete_log()
            await self._start_manager(None)
            ports.record_event("manager-restarted" if self.manager_failure else "rejoined" if is_new else "promoted")
            self.manager_failure, self._deleted_id = "", NO_MEMBER

    async def _stop_manager(self, replica: Replica) -> None:
        """Stop the manager for good. The node keeps the addresses of the others: the worker's list may be older."""
        self._last_managers = _peers_of(replica)
        await self._ports.stop_manager()
        stored = self._storage.remotes()
        missing = [peer for peer in self._last_managers if all(peer.addr != other.addr for other in stored)]
        if missing:
            self._storage.save_remotes((*stored, *missing))

    def _delete_manager(self) -> None:
        """Delete what only a manager has: its log has the key of the cluster's root."""
        self._storage.delete_log()
        self._set_refusal("")
        if self._storage.is_sealed():
            self._storage.save_credentials(self.credentials, None)
        self.manager_failure, self._deleted_id = "", NO_MEMBER

    def _set_refusal(self, refusal: str) -> None:
        if refusal != self.record.refusal:
            record = replace(self.record, refusal=refusal)
            self._storage.save_record(record)
            self.record, self.error = record, refusal

    async def _start_manager(self, initial_state: RecoveredState | None) -> None:
        if initial_state is None and not self._storage.has_log():
            initial_state = await self._join_group()
        await self._ports.start_manager(initial_state)
        self._last_managers = ()

    # The Raft group

    async def _join_group(self) -> RecoveredState:
        """Join the Raft group as a new member, and create the keys of its log. Return the state of the manager."""
        ports, storage = self._ports, self._storage
        answer = await self._call_managers(lambda address: ports.fetch_unlock_key(address, self.credentials))
        key = answer.unlock_key or None
        storage.delete_log()
        if self.role is api.NodeRole.MANAGER and self._needs_seal(key):
            self._seal_private_key(key)
        async with ports.listen():
            joined = await self._call_managers(lambda address: ports.join_group(address, NO_MEMBER))
            if joined.member.raft_id == self._deleted_id:
                # A leader of an old release returns the former member. With an empty log under that id, this
                # node could vote for a manager that lacks committed entries, and the cluster would lose them.
                await self._call_managers(lambda address: ports.leave_group(address, self._deleted_id))
                joined = await self._call_managers(lambda address: ports.join_group(address, NO_MEMBER))
        # With the version, the earlier states of the cluster that the leader sends first do not unseal the keys.
        storage.open_log_keys(key).set_unlock_key(key, answer.version.index)
        return joining_manager_state(joined.member, joined.roster)

    async def announce_address(self, replica: Replica) -> None:
        """Request that the Raft group has this manager's address, whenever it has another one or no leader calls.

        The response also shows a manager that it was removed, if none of the members in its log is left to do that.
        """
        address, delay, had_leader = self.record.advertise_addr, RETRY_FIRST, True
        while not replica.is_stopped:
            own = replica.roster.get(replica.member.raft_id)
            has_moved = own is not None and own.addr != address
            try:
                if replica.is_leader and has_moved:
                    replica.join(self.record.node_id, address, lambda *_: None, replica.member.raft_id)
                elif replica.voters != (replica.member.raft_id,) and (has_moved or not (had_leader or replica.leader)):
                    # The others may not reach this manager, so it does not learn the leader from them.
                    await self._call_managers(lambda manager: self._announce_at(manager, replica))
            except api.SwarmlabError as error:
                if has_moved:
                    self._ports.record_event("address-refused", address=address, error=str(error), retry_seconds=delay)
            had_leader = replica.leader is not None
            await self._ports.sleep(delay if has_moved else ANNOUNCE_SECONDS)
            delay = min(2 * delay, RETRY_LONGEST) if has_moved else RETRY_FIRST

    async def _announce_at(self, address: str, replica: Replica) -> None:
        try:
            await self._ports.join_group(address, replica.member.raft_id)
        except api.NotFound as error:
            replica.on_removed(str(error))
            raise

    async def _call_managers[T](self, call: Callable[[str], Awaitable[T]]) -> T:
        """Call the other managers. Raises as `call_in_turn`."""
        return await call_in_turn([one for one in self.addresses() if one != self.record.advertise_addr], call)


def _peers_of(replica: Replica) -> tuple[api.Peer, ...]:
    return tuple(api.Peer(member.node_id, member.addr) for member in replica.addresses.members())
