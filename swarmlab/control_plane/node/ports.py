"""Ports of managers, workers and replicas: interfaces to clock, timers, network, keys and disk."""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from swarmlab import api
from swarmlab.control_plane.ca import MakeRoot, RootMade, Sign, Signed
from swarmlab.control_plane.node.raft_snapshot import RaftSnapshot
from swarmlab.control_plane.raft import HardState, LogEntry, Message, RaftId
from swarmlab.framework.component import TimerPort
from swarmlab.framework.store import Snapshot


class Ports(NamedTuple):
    """Interfaces of a manager or a worker, live or simulated."""

    clock: Callable[[], api.Instant]
    #: Creates the timers. Takes the callback for a timer that fires: (component, timer).
    timers: Callable[[Callable[[str, str], None]], TimerPort]
    #: (address, message, call)
    send: Callable[[str, Any, int], None]
    #: (component, event name, fields)
    record: Callable[[str, str, Mapping[str, Any]], None]
    #: Called with (component, changes, committed view) before a component proposes changes.
    proposing: Callable[[str, api.Changes, Snapshot], None] | None = None
    #: Source of keys: the operating system, except in a reproducible simulation.
    entropy: random.Random = random.SystemRandom()


class AuthorityPorts(NamedTuple):
    """Further ports of a manager with a certificate authority.

    `sign` and `make_root` call back once, at once or later.
    """

    sign: Callable[[Sign, Callable[[Signed], None]], None]
    make_root: Callable[[MakeRoot, Callable[[RootMade], None]], None]
    #: Source of node ids, join tokens and unlock keys, so it has to be unpredictable.
    entropy: random.Random


class ClusterPeers(NamedTuple):
    """The other managers, and the addresses of connected nodes."""

    #: The complete list of managers that every worker receives.
    managers: Callable[[], Sequence[api.WeightedPeer]]
    #: Address of a node with a session, without a port; empty if it is unknown.
    address_of: Callable[[api.NodeId], str] | None = None


#: For a manager whose workers need no address.
NO_PEERS = ClusterPeers(tuple)


#: Called once, on the replica's thread, with None or the error.
Done = Callable[[Exception | None], None]


class RaftWrite(NamedTuple):
    """Data that is written atomically."""

    hard_state: HardState | None = None
    #: They replace all log entries from the first one's index on.
    entries: tuple[LogEntry, ...] = ()
    #: Replaces the log and the state; `entries` follow it.
    image: RaftSnapshot | None = None


class RaftStorage(Protocol):
    """Durable log and hard state of a member. Writes are executed in order."""

    @property
    def snapshot_bytes(self) -> int:
        """Size of the stored snapshot."""

    def write(self, write: RaftWrite, done: Done) -> None:
        """Write all of `write` or nothing, then call `done`, possibly before this returns.

        After a failure the content of the disk is unknown, and nothing more is written.
        """

    def save_snapshot(self, image: RaftSnapshot, done: Done) -> None:
        """Store `image`, the state after its log index, then delete the entries up to `image.meta.index`.

        This is slow; writes continue meanwhile.
        """


class MessageTransport(Protocol):
    """Sends messages to the other members, in order, at their addresses in `Replica.addresses`. Some may be lost."""

    def send(self, message: Message) -> None:
        """Send the message, or lose it and call `Replica.report_unreachable`."""

    def send_snapshot(self, message: Message, image: RaftSnapshot) -> None:
        """Send a SNAPSHOT message with its image, then call `Replica.report_snapshot`."""

    def disconnect(self, raft_id: RaftId) -> None:
        """Close the connection to a removed member, after its last messages."""
