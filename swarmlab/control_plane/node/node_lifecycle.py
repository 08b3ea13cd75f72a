"""Lifecycle of a node: it creates, joins, resumes, unlocks, recovers and leaves a swarm."""

import random
from collections.abc import Callable
from typing import Any, Protocol

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node.member_lifecycle import REJOIN, MemberLifecycle, call_in_turn
from swarmlab.control_plane.node.member_ports import MemberStart, MemberStorage, NodeCredentials, NodeRecord
from swarmlab.control_plane.node.raft_snapshot import RaftMember, RecoveredState, single_member_state
from swarmlab.control_plane.node.replica import Replica

#: Why a worker cannot recover a cluster.
NO_MANAGER = "this node has no log of a manager; use --force-new-cluster on a node that was a manager"
#: Longer than an election with default settings. After it, the managers that a node knows may be gone.
LONG_SILENCE = api.seconds(30)
#: Why a demoted node is still a manager.
DEMOTION_WAITS = (
    "this node was demoted, and stays a manager until the others have a quorum without it: start the managers that are "
    "unreachable, or demote them ('swarmlab node demote')"
)
#: The error of a locked node for other commands.
LOCKED = api.Precondition(
    "swarm is encrypted and needs to be unlocked before it can be used. Please use 'swarmlab swarm unlock' to unlock it"
)


class RunningMember(Protocol):
    """A started member: its worker, and its manager if it has one."""

    @property
    def lifecycle(self) -> MemberLifecycle[Any]: ...

    @property
    def replica(self) -> Replica | None: ...

    async def remove_tasks(self) -> None: ...

    async def stop(self) -> None: ...


class NodePorts[C: NodeCredentials, M: RunningMember](Protocol):
    """What the process does for a node."""

    def load_credentials(self, unlock_key: bytes | None) -> C | None:
        """Return the stored credentials, if any. Raises `Locked`, and `StateError` for damaged or expired ones."""

    def read_log(self, unlock_key: bytes | None) -> RecoveredState | None:
        """Return the log of the stopped manager; None if there is none. Raises `Locked`, `StateError`."""

    def with_addresses(self, record: NodeRecord, listen_addr: str = "", advertise_addr: str = "") -> NodeRecord:
        """Return the record with these addresses; for an empty one, with the present one. Raises `InvalidSpec`."""

    def check_listen_address(self, record: NodeRecord, running: M | None, /) -> None:
        """Raise `StateError` if a manager cannot listen at the record's address once `running` has stopped."""

    async def fetch_unlock_key(self, address: str, credentials: C) -> api.GetUnlockKeyResponse:
        """As in `MemberPorts`."""

    async def start_member(self, start_state: MemberStart[C]) -> M:
        """Start a member. Raises the errors of `MemberLifecycle.start`."""


class NodeLifecycle[C: NodeCredentials, M: RunningMember]:
    """The state of a node's membership, and the commands that change it. The driver runs one at a time.

    Like `MemberLifecycle`, it does no I/O. `on_change` is called after each change of `state` or `error`.
    """

    def __init__(
        self, storage: MemberStorage[C], ports: NodePorts[C, M], rng: random.Random, on_change: Callable[[], None]
    ) -> None:
        self._rng = rng
        self._storage = storage
        self._ports = ports
        self._on_change = on_change
        self.state = api.DaemonState.INACTIVE
        #: Why the node is locked or has failed.
        self.error = ""
        self.member: M | None = None

    def describe_problem(self, session_error: str, silence: api.Duration) -> str:
        """Return why the node does not have its role, and what to do; empty if it has it.

        `session_error` is empty while the worker has a session. `silence` is the time without an answer of a manager.
        """
        if self.error or self.member is None:
            return self.error
        lifecycle = self.member.lifecycle
        replica = self.member.replica
        if lifecycle.is_being_demoted and replica is not None and replica.leader is not None:
            return DEMOTION_WAITS
        if lifecycle.record.refusal or not session_error:
            return lifecycle.error
        known = ", ".join(dict.fromkeys((*lifecycle.addresses(), *(peer.addr for peer in lifecycle.more_remotes()))))
        advice = f"if the swarm goes on without the managers at {known}, {REJOIN}" if known else REJOIN
        if known and silence < LONG_SILENCE:
            advice = ""
        return "; ".join(filter(None, (lifecycle.error, session_error, advice)))

    def require_inactive(self) -> None:
        """Raise `Precondition` if the node belongs to a swarm."""
        if self._storage.record() is not None:
            raise api.Precondition(
                "this node is already part of a swarm. Use 'swarmlab swarm leave' to leave this swarm and join another "
                "one"
            )

    async def begin(self, start_state: MemberStart[C]) -> None:
        """Start a new membership. If that fails, delete it."""
        self._set_state(api.DaemonState.PENDING)
        storage = self._storage
        try:
            storage.delete_all()
            credentials, joins = start_state.credentials, start_state.manager is None
            if joins and credentials.identity().role is api.NodeRole.MANAGER:
                addresses = [peer.addr for peer in start_state.remotes]
                answer = await call_in_turn(addresses, lambda one: self._ports.fetch_unlock_key(one, credentials))
                start_state = start_state._replace(unlock_key=answer.unlock_key or None)
            storage.save_credentials(credentials, start_state.unlock_key)
            storage.save_remotes(start_state.remotes)
            # The record comes before the Raft group counts on a joining manager, and after the log of a first one.
            if joins:
                storage.save_record(start_state.record)
            self.member = await self._ports.start_member(start_state)
            if not joins:
                storage.save_record(start_state.record)
        except BaseException:
            await self.stop_member()
            storage.delete_all()
            self._set_state(api.DaemonState.INACTIVE)
            raise
        self._set_state(api.DaemonState.ACTIVE)

    async def resume(self, unlock_key: bytes | None = None) -> None:
        """Start the stored member, if there is one that does not run. After a failure, the state has the error."""
        record = self._storage.record()
        if record is None or self.member is not None:
            return
        try:
            await self._resume_member(record, unlock_key)
        except api.Locked as error:
            self._set_state(api.DaemonState.LOCKED, str(error))
        except api.SwarmlabError as error:
            self._set_state(api.DaemonState.FAILED, str(error))

    async def unlock(self, key: str) -> None:
        """Unlock and start the manager. Raises `Precondition` if it is not locked, `InvalidSpec` for a wrong key."""
        record = self._storage.record()
        if self.state is not api.DaemonState.LOCKED or record is None:
            raise api.Precondition("swarm is not locked")
        unlock_key = api.parse_unlock_key(key)
        try:
            await self._resume_member(record, unlock_key)
        except api.Locked as error:
            advice = "If the key was replaced while this manager was off, it needs the key before; without that key"
            self._set_state(api.DaemonState.LOCKED, f"{error}. {advice}, {REJOIN}")
            raise api.InvalidSpec(f"invalid key: {self.error}") from error
        except api.SwarmlabError as error:
            # The key is not stored, so it has to be entered again.
            self._set_state(api.DaemonState.LOCKED, str(error))
            raise

    async def leave(self, force: bool) -> str:
        """Leave the swarm. Return a warning if the other managers may have lost their quorum.

        Raises:
            Precondition: The node has no swarm; or it is a manager, and `force` is false or the quorum needs it.
        """
        if self._storage.record() is None and not (force and self._storage.has_log()):
            raise api.Precondition("this node is not part of a swarm")
        if not force:
            self._require_worker()
        warning = await self.member.lifecycle.leave() if self.member is not None else ""
        await self.remove_member()
        self._storage.delete_all()
        self._set_state(api.DaemonState.INACTIVE)
        return warning

    async def recover(self, listen_addr: str = "", advertise_addr: str = "") -> None:
        """Continue the cluster with this manager as its only member. An empty address keeps the present one.

        The checks come before the running member stops. If the recovery fails later, that member starts again.

        Raises:
            Precondition: The node is locked.
            StateError: The node has no log of a manager, its directory is damaged, or the address is not free.
            InvalidSpec: An address has a wrong form.
        """
        stored, member = self._storage.record(), self.member
        assert stored is not None, "the caller has checked that the node belongs to a swarm"
        if self.state is api.DaemonState.LOCKED:
            raise LOCKED
        if (member is not None and member.lifecycle.role is not api.NodeRole.MANAGER) or not self._storage.has_log():
            raise api.StateError(NO_MANAGER)
        record = replace(self._ports.with_addresses(stored, listen_addr, advertise_addr), refusal="")
        self._ports.check_listen_address(record, member)
        state_before = self.state, self.error
        unlock_key = member.lifecycle.unlock_key if member is not None else None
        await self.stop_member()
        self._set_state(api.DaemonState.PENDING)
        try:
            start_state = self._only_manager_start(record, unlock_key)
            # After a crash from here on, the node starts at the new address, with the old log or the recovered one.
            self._storage.save_record(record)
            self.member = await self._ports.start_member(start_state)
            self._storage.save_remotes(start_state.remotes)
        except api.SwarmlabError:
            await self.stop_member()
            if self._storage.record() != stored:
                self._storage.save_record(stored)
            if member is None:
                self._set_state(*state_before)
            else:
                await self.resume(unlock_key)
            raise
        self._set_state(api.DaemonState.ACTIVE)

    def on_removed(self) -> bool:
        """Fail, since the swarm has removed the node. Return whether that is new: then `remove_member` has to run."""
        if self.state is not api.DaemonState.ACTIVE:
            return False
        self._set_state(
            api.DaemonState.FAILED, "this node was removed from the swarm: leave it ('swarmlab swarm leave')"
        )
        return True

    async def remove_member(self) -> None:
        """Remove the tasks from the node, since the swarm replaces them, and stop the member."""
        if self.member is not None:
            await self.member.remove_tasks()
        await self.stop_member()

    async def stop_member(self) -> None:
        member, self.member = self.member, None
        if member is not None:
            await member.stop()

    def _set_state(self, state: api.DaemonState, error: str = "") -> None:
        if (state, error) != (self.state, self.error):
            self.state, self.error = state, error
            self._on_change()

    def _require_worker(self) -> None:
        """Raise `Precondition` if the node is a manager."""
        if self.state is api.DaemonState.LOCKED:
            raise api.Precondition(f"{LOCKED}, or 'swarmlab swarm leave --force' to give up what is here")
        replica = self.member.replica if self.member is not None else None
        # The log of a refused manager may have changes that no other one has.
        if replica is None and not (self.member is not None and self.member.lifecycle.record.refusal):
            return
        attempt = "you are attempting to leave the swarm on a node that is participating as a manager. "
        if replica is not None and len(replica.members()) == 1:
            raise api.Precondition(
                f"{attempt}Removing the last manager erases all current state of the swarm. Use '--force' to ignore "
                "this message"
            )
        raise api.Precondition(
            f"{attempt}Demote the node first with 'swarmlab node demote', or use '--force' to suppress this message"
        )

    async def _resume_member(self, stored: NodeRecord, unlock_key: bytes | None) -> None:
        """Start the member that the state directory contains, with its present addresses.

        Raises:
            Locked: The unlock key is missing or wrong.
            StateError: The directory is damaged, or a worker's certificate has expired.
        """
        if self.state is not api.DaemonState.FAILED:
            self._set_state(api.DaemonState.PENDING)
        credentials = self._load_credentials(unlock_key)
        record = self._ports.with_addresses(stored)
        remotes = tuple(
            api.Peer(peer.node_id, record.advertise_addr) if peer.addr == stored.advertise_addr else peer
            for peer in self._storage.remotes()
        )
        self.member = await self._ports.start_member(
            MemberStart(record, credentials, remotes, unlock_key=unlock_key, resumes=True)
        )
        if record != stored:
            self._storage.save_record(self.member.lifecycle.record)
        self._set_state(api.DaemonState.ACTIVE)

    def _load_credentials(self, unlock_key: bytes | None) -> C:
        credentials = self._ports.load_credentials(unlock_key)
        if credentials is None:
            raise api.StateError(f"the state directory holds no certificate: restore it, or {REJOIN}")
        return credentials

    def _only_manager_start(self, record: NodeRecord, unlock_key: bytes | None) -> MemberStart[C]:
        """Return the start of the stored manager as the only member of its cluster. Raises as `recover`."""
        # The manager drops the other members from its log before it opens its port.
        self._ports.check_listen_address(record, None)
        recovered = self._ports.read_log(unlock_key)
        if recovered is None:
            raise api.StateError(NO_MANAGER)
        raft_id = recovered.image.roster.new_raft_id(self._rng)
        single = single_member_state(recovered, RaftMember(raft_id, record.node_id, record.advertise_addr))
        cluster = single.image.view.cluster()
        if cluster is None or cluster.id != record.cluster_id:
            found = "none" if cluster is None else cluster.id
            raise api.StateError(f"the log holds the cluster {found}, wanted: {record.cluster_id}")
        credentials = self._load_credentials(unlock_key)
        if credentials.identity().role is not api.NodeRole.MANAGER:
            raise api.StateError(NO_MANAGER)
        remotes = (api.Peer(record.node_id, record.advertise_addr),)
        return MemberStart(record, credentials, remotes, single, unlock_key)
