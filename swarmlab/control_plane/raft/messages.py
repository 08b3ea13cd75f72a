"""Data types of the Raft protocol: log entries, members, messages, and `Ready`."""

from enum import IntEnum
from typing import NewType

from swarmlab.api.value import Value

#: Number of a member in the Raft group. Never 0, and never reused after the member was removed.
RaftId = NewType("RaftId", int)
#: No member: no vote was given, or no leader is known.
NO_MEMBER = RaftId(0)


class EntryKind(IntEnum):
    """Content of a log entry."""

    #: Data of a proposal; empty for the first entry of a leader's term.
    NORMAL = 0
    #: An encoded `ConfigChange`.
    CONFIG = 1


class LogEntry(Value, frozen=True):
    """One entry of the replicated log."""

    index: int
    term: int
    kind: EntryKind = EntryKind.NORMAL
    data: bytes = b""


class HardState(Value, frozen=True):
    """Persistent state of a member (paper, figure 2), and its commit index."""

    term: int = 0
    vote: RaftId = NO_MEMBER
    commit: int = 0


class ConfState(Value, frozen=True):
    """Voters and learners, as sorted tuples. No member is both."""

    voters: tuple[RaftId, ...] = ()
    #: Members that receive the log but have no vote.
    learners: tuple[RaftId, ...] = ()


class ConfigChangeKind(IntEnum):
    """Kinds of membership changes."""

    ADD_VOTER = 0
    ADD_LEARNER = 1
    REMOVE = 2
    #: Changes the address, not the membership.
    UPDATE = 3


class ConfigChange(Value, frozen=True):
    """One change of the membership. `context` holds the member's node id and address, which Raft does not read."""

    kind: ConfigChangeKind
    raft_id: RaftId
    context: bytes = b""


class SnapshotMeta(Value, frozen=True):
    """Metadata of a snapshot: it replaces the log up to `index`. The data is stored elsewhere."""

    index: int = 0
    term: int = 0
    members: ConfState = ConfState()


class MessageKind(IntEnum):
    """Kinds of messages. The numbers are part of the wire format and are never reused."""

    PRE_VOTE = 1
    PRE_VOTE_ANSWER = 2
    VOTE = 3
    VOTE_ANSWER = 4
    APPEND = 5
    APPEND_ANSWER = 6
    HEARTBEAT = 7
    HEARTBEAT_ANSWER = 8
    #: A snapshot. The transport streams its data separately, in chunks.
    SNAPSHOT = 9
    #: Start an election immediately: the leader transfers its leadership.
    TIMEOUT_NOW = 10
    #: From a follower: confirm the leadership and return the commit index for a read.
    READ_INDEX = 11
    READ_INDEX_ANSWER = 12


class Message(Value, frozen=True, kw_only=True):
    """One message between two members. Fields that a kind does not use have their default values."""

    kind: MessageKind
    to: RaftId
    sender: RaftId
    term: int
    #: APPEND: index of the entry before `entries`. Votes: index of the candidate's last entry. HEARTBEAT: index of
    #: the last entry that the receiver has acknowledged.
    index: int = 0
    log_term: int = 0
    entries: tuple[LogEntry, ...] = ()
    commit: int = 0
    reject: bool = False
    #: Rejecting APPEND_ANSWER: index and term from which the leader should try next (conflict hint).
    hint: int = 0
    hint_term: int = 0
    #: HEARTBEAT and READ_INDEX: identifies the read. VOTE: b"transfer" if the leader requested the election.
    context: bytes = b""
    snapshot: SnapshotMeta | None = None
    #: PRE_VOTE_ANSWER: present addresses of other members. The driver writes and reads them.
    addresses: tuple[tuple[RaftId, str], ...] = ()


class Role(IntEnum):
    """Role of a member in its term."""

    FOLLOWER = 0
    PRE_CANDIDATE = 1
    CANDIDATE = 2
    LEADER = 3


class ReadReady(Value, frozen=True):
    """The read `context` is linearizable once `index` is applied."""

    context: bytes
    index: int


class InitialState(Value, frozen=True):
    """Stored state of a member at its start. The entries follow `snapshot.index` without a gap."""

    hard_state: HardState = HardState()
    snapshot: SnapshotMeta = SnapshotMeta()
    entries: tuple[LogEntry, ...] = ()


class Ready(Value, frozen=True, kw_only=True):
    """Work for the driver, in the only safe order.

    1. `eager` may be sent at once, before the write is done: messages of a leader (thesis, section 10.2.1).
    2. `snapshot`, then `hard_state` and `entries`, must become durable together. `entries` replace
       everything in the log from their first index on.
    3. Then send `messages`, note `reads`, apply `committed` in order, and call `advance(ready)`.

    Without snapshot, hard state and entries there is nothing to write. The next `Ready` is available after `advance`.
    """

    #: None if term and vote are unchanged. A new commit index alone is written with the next entries.
    hard_state: HardState | None = None
    entries: tuple[LogEntry, ...] = ()
    #: A snapshot that replaces log and state. Its data arrived with the message.
    snapshot: SnapshotMeta | None = None
    committed: tuple[LogEntry, ...] = ()
    eager: tuple[Message, ...] = ()
    messages: tuple[Message, ...] = ()
    reads: tuple[ReadReady, ...] = ()
    leader: RaftId = NO_MEMBER
    role: Role = Role.FOLLOWER
    term: int = 0
