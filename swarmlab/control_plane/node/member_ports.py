"""Ports of a node's lifecycle: its state directory, its manager, and its calls to other managers."""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from swarmlab import api
from swarmlab.control_plane.ca import Identity
from swarmlab.control_plane.node.raft_cluster import JoinResult
from swarmlab.control_plane.node.raft_snapshot import RecoveredState
from swarmlab.control_plane.node.replica import Replica
from swarmlab.control_plane.raft import RaftId


class NodeRecord(api.Value, frozen=True, kw_only=True):
    """Identity of a node in its swarm, and its addresses."""

    node_id: api.NodeId
    cluster_id: api.ClusterId
    #: host:port.
    listen_addr: str
    advertise_addr: str
    #: Whether `advertise_addr` has the host of the default route, since nobody has named one. It may change.
    detected: bool = False
    #: Configured hostname; empty: that of the machine.
    hostname: str = ""
    #: Why its manager must not start: its log belongs to another history of the cluster.
    refusal: str = ""


class NodeCredentials(Protocol):
    """A certificate with its private key."""

    def identity(self) -> Identity: ...


class MemberStart[C: NodeCredentials](NamedTuple):
    """Initial state of a member."""

    record: NodeRecord
    credentials: C
    #: Known managers.
    remotes: tuple[api.Peer, ...] = ()
    #: Initial state of the manager, in place of its log; None: it uses its log, or joins the group.
    manager: RecoveredState | None = None
    #: Key that unseals the manager's log; None if it is not sealed.
    unlock_key: bytes | None = None
    #: Whether it was a member before. If it cannot join the Raft group yet, it starts as a worker.
    resumes: bool = False


class LogKeys(Protocol):
    """The file with the keys that encrypt a manager's log."""

    @property
    def version(self) -> int:
        """Version of the cluster object that its unlock key came with; 0 before the first."""

    def set_unlock_key(self, unlock_key: bytes | None, version: int) -> bool:
        """Seal the file with that key, or unseal it. Return whether it was unsealed until now."""


class MemberStorage[C: NodeCredentials](Protocol):
    """The state directory of a node. Each write is atomic and durable, and raises `StateError` if it fails."""

    def record(self) -> NodeRecord | None:
        """Return the node's identity; None if it belongs to no swarm."""

    def save_record(self, record: NodeRecord) -> None: ...

    def remotes(self) -> tuple[api.Peer, ...]:
        """Return the last known managers."""

    def save_remotes(self, remotes: tuple[api.Peer, ...]) -> None: ...

    def save_credentials(self, credentials: C, unlock_key: bytes | None) -> None:
        """Replace certificate and private key. `unlock_key` seals the key."""

    def stage_key(self, credentials: C, unlock_key: bytes | None) -> None:
        """Let this unlock key open the private key too, until the next `save_credentials`."""

    def has_staged_key(self) -> bool: ...

    def is_sealed(self) -> bool:
        """Return whether the private key is sealed."""

    def has_log(self) -> bool:
        """Return whether the node has the log of a manager."""

    def has_log_keys(self) -> bool: ...

    def open_log_keys(self, unlock_key: bytes | None) -> LogKeys:
        """Return the keys of the log, which are created if they are missing. Raises `Locked`."""

    def delete_log(self) -> None:
        """Delete the manager's log, then its keys."""

    def delete_all(self) -> None:
        """Delete all data of the swarm, the record first."""


class WakeUp(Protocol):
    """A flag that a coroutine waits for, such as `asyncio.Event`."""

    def set(self) -> None: ...

    def clear(self) -> None: ...

    async def wait(self) -> object: ...


class MemberPorts[C: NodeCredentials](Protocol):
    """What the process does for a member. Calls to a manager raise `SwarmlabError`."""

    @property
    def replica(self) -> Replica | None:
        """The replica of the node's manager, from its start until `stop_manager`."""

    @property
    def remotes(self) -> Sequence[api.Peer]:
        """The managers that the node's worker knows."""

    async def start_manager(self, initial_state: RecoveredState | None) -> None:
        """Start the manager with its log, or with this state in its place."""

    async def stop_manager(self) -> None: ...

    async def wait_for_disk(self) -> None:
        """Wait until a failed manager may start again. Raises `StateError` if its disk is still full."""

    def use_credentials(self, credentials: C) -> None:
        """Use these credentials for all connections from now on."""

    def renew_certificate(self) -> None:
        """Renew the certificate soon."""

    def listen(self) -> AbstractAsyncContextManager[object]:
        """Answer the reachability check of the leader while there is no manager."""

    async def fetch_unlock_key(self, address: str, credentials: C) -> api.GetUnlockKeyResponse:
        """Request the unlock key at the manager with that address, with the credentials of a manager."""

    async def join_group(self, address: str, raft_id: RaftId) -> JoinResult:
        """Call `Replica.join` with the node's advertised address, through the manager at `address`."""

    async def leave_group(self, address: str, raft_id: RaftId) -> None:
        """Request, at the manager with that address, the removal of a member."""

    async def sleep(self, seconds: float) -> None: ...

    def record_event(self, event: str, **fields: object) -> None: ...
