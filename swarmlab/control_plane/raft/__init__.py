"""Raft consensus as a deterministic state machine without I/O.

Duty: one log, the same on every manager: elections, replication, commit, membership, linearizable reads.
Takes: ticks, messages, proposals, and the confirmation that entries are durable.
Gives: `Ready`: what to write, send and apply, in the only safe order.
Never: reads a clock, writes, sends, or reads the data of entries.
"""

from swarmlab.control_plane.raft.codec import decode_change, decode_message, encode_change, encode_message
from swarmlab.control_plane.raft.config import MemberConfig
from swarmlab.control_plane.raft.membership import apply_change, check_change
from swarmlab.control_plane.raft.messages import (
    NO_MEMBER,
    ConfigChange,
    ConfigChangeKind,
    ConfState,
    EntryKind,
    HardState,
    InitialState,
    LogEntry,
    Message,
    MessageKind,
    RaftId,
    ReadReady,
    Ready,
    Role,
    SnapshotMeta,
)
from swarmlab.control_plane.raft.progress import FollowerProgress as ProgressStatus
from swarmlab.control_plane.raft.progress import ReplicationState
from swarmlab.control_plane.raft.raft import Raft

__all__ = [
    "NO_MEMBER",
    "ConfState",
    "ConfigChange",
    "ConfigChangeKind",
    "EntryKind",
    "HardState",
    "InitialState",
    "LogEntry",
    "MemberConfig",
    "Message",
    "MessageKind",
    "ProgressStatus",
    "Raft",
    "RaftId",
    "ReadReady",
    "Ready",
    "ReplicationState",
    "Role",
    "SnapshotMeta",
    "apply_change",
    "check_change",
    "decode_change",
    "decode_message",
    "encode_change",
    "encode_message",
]
