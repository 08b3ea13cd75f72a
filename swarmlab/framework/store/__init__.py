"""Cluster state as a sequence of versions.

Duty: snapshots with indexes and finders, transactions and their rules, diffs, commit subscriptions, the Proposer port,
and the encoding of log entries and snapshots.
Takes: `Changes` from components, the time, and a proposer's confirmation that an entry is committed.
Gives: immutable `Snapshot`s, `BecameLeader` and `Committed` for components, a `ProposalResult` for each proposal.
Never: writes a file, waits, or lets an object be changed in place.
"""

from swarmlab.framework.store.codec import apply_entry, decode_chunks, decode_snapshot, encode_chunks, encode_snapshot
from swarmlab.framework.store.find import (
    By,
    ByCustom,
    ByCustomPrefix,
    ByDesiredState,
    ByIdPrefix,
    ByKind,
    ByMembership,
    ByName,
    ByNamePrefix,
    ByNode,
    ByRole,
    ByService,
    BySlot,
    ReferencesConfig,
    ReferencesNetwork,
    ReferencesSecret,
)
from swarmlab.framework.store.snapshot import EMPTY, Snapshot
from swarmlab.framework.store.store import (
    BecameLeader,
    CommitSubscription,
    Committed,
    Entry,
    ImmediateProposer,
    ProposalResult,
    Proposer,
    Store,
)
from swarmlab.framework.store.transaction import Applied, apply, apply_changes, diff_snapshots
from swarmlab.framework.store.virtual_store import VirtualStore

__all__ = [
    "EMPTY",
    "Applied",
    "BecameLeader",
    "By",
    "ByCustom",
    "ByCustomPrefix",
    "ByDesiredState",
    "ByIdPrefix",
    "ByKind",
    "ByMembership",
    "ByName",
    "ByNamePrefix",
    "ByNode",
    "ByRole",
    "ByService",
    "BySlot",
    "CommitSubscription",
    "Committed",
    "Entry",
    "ImmediateProposer",
    "ProposalResult",
    "Proposer",
    "ReferencesConfig",
    "ReferencesNetwork",
    "ReferencesSecret",
    "Snapshot",
    "Store",
    "VirtualStore",
    "apply",
    "apply_changes",
    "apply_entry",
    "decode_chunks",
    "decode_snapshot",
    "diff_snapshots",
    "encode_chunks",
    "encode_snapshot",
]
