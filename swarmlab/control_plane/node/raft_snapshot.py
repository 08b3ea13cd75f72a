"""Members of the Raft group, and Raft snapshots: the complete state of a manager at a log index."""

import random
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.raft import (
    NO_MEMBER,
    ConfigChange,
    ConfigChangeKind,
    ConfState,
    EntryKind,
    HardState,
    LogEntry,
    RaftId,
    SnapshotMeta,
)
from swarmlab.control_plane.raft.codec import decode_change
from swarmlab.framework.store import EMPTY, Snapshot, apply_entry, decode_chunks, encode_chunks

_ENCODER = msgspec.msgpack.Encoder()


class RaftMember(api.Value, frozen=True):
    """A member of the Raft group. A node that leaves and joins again gets a new raft id."""

    raft_id: RaftId
    node_id: api.NodeId = api.NodeId("")
    #: host:port for the other managers.
    addr: str = ""


_MEMBER = msgspec.msgpack.Decoder(RaftMember)


class MemberList(api.Value, frozen=True):
    """The members behind the raft ids of a `ConfState`, and the ids that were removed for good."""

    #: Sorted by raft id.
    members: tuple[RaftMember, ...] = ()
    #: Sorted.
    removed: tuple[RaftId, ...] = ()
    #: Those of `removed` that were members before a recovery. Their logs may continue another history.
    former: tuple[RaftId, ...] = ()

    def get(self, raft_id: RaftId) -> RaftMember | None:
        return next((member for member in self.members if member.raft_id == raft_id), None)

    def of_node(self, node_id: api.NodeId) -> RaftMember | None:
        return next((member for member in self.members if member.node_id == node_id), None)

    def new_raft_id(self, rng: random.Random) -> RaftId:
        """Return a raft id that no member has or had."""
        taken = {NO_MEMBER, *self.removed, *(member.raft_id for member in self.members)}
        while (raft_id := RaftId(rng.getrandbits(63))) in taken:
            pass
        return raft_id

    def changed(self, change: ConfigChange) -> MemberList:
        """Return the list after a committed change. Raises `StateError` if the change has no valid member."""
        others = [member for member in self.members if member.raft_id != change.raft_id]
        if change.kind is ConfigChangeKind.REMOVE:
            return replace(self, members=tuple(others), removed=tuple(sorted({*self.removed, change.raft_id})))
        if not change.context:
            # A learner becomes a voter, or a voter a learner. Node and address stay.
            return self
        members = sorted((*others, _member_of(change)), key=lambda member: member.raft_id)
        return replace(self, members=tuple(members))


def _member_of(change: ConfigChange) -> RaftMember:
    try:
        return _MEMBER.decode(change.context)
    except msgspec.DecodeError as error:
        raise api.StateError(
            f"the log changes member {change.raft_id}, and the change cannot be read: {error}"
        ) from error


def changed_members(entries: Iterable[LogEntry]) -> list[RaftMember]:
    """Return the members that these entries add, or give another address."""
    changes = [decode_change(entry.data) for entry in entries if entry.kind is EntryKind.CONFIG and entry.data]
    return [_member_of(change) for change in changes if change.context]


def encode_member(member: RaftMember) -> bytes:
    """Return the context of a `ConfigChange` for that member."""
    return _ENCODER.encode(member)


#: Version of the first part; a reader rejects a later one.
SCHEMA = 1

_HEAD = msgspec.msgpack.Decoder(tuple[int, SnapshotMeta, MemberList, int])


class RaftSnapshot(NamedTuple):
    """The state at `meta.index`. Immutable; shares unchanged data with later states."""

    meta: SnapshotMeta = SnapshotMeta()
    roster: MemberList = MemberList()
    view: Snapshot = EMPTY

    def encode(self) -> Iterator[bytes]:
        """Yield the snapshot in parts, encoded one at a time. `decode_snapshot` reads them."""
        yield _ENCODER.encode((SCHEMA, self.meta, self.roster, self.view.version))
        for _, chunk in encode_chunks(self.view):
            yield chunk


class RecoveredState(NamedTuple):
    """The state that a manager recovers from its disk, or starts with."""

    #: This manager.
    member: RaftMember
    image: RaftSnapshot
    hard_state: HardState = HardState()
    #: Entries after `image.meta.index`, without a gap.
    entries: tuple[LogEntry, ...] = ()


def decode_snapshot(parts: Iterable[bytes]) -> RaftSnapshot:
    """Return the snapshot of these parts. Raises `StateError` if they are damaged, of a later version, or missing."""
    parts_left = iter(parts)
    first = b"".join(islice(parts_left, 1))
    try:
        schema, meta, roster, version = _HEAD.decode(first)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise api.StateError(f"the snapshot is damaged: {error}") from error
    if schema != SCHEMA:
        raise api.StateError(f"the snapshot is of schema {schema}; this version reads schema {SCHEMA}")
    return RaftSnapshot(meta, roster, decode_chunks(version, parts_left))


def first_manager_state(member: RaftMember, view: Snapshot = EMPTY) -> RecoveredState:
    """Return the initial state of a cluster's first manager. `view` is its initial store.

    The snapshot covers log index 1, so a member that joins later always gets the snapshot. No log entry names the first
    member, but the snapshot does.
    """
    meta = SnapshotMeta(index=1, term=1, members=ConfState(voters=(member.raft_id,)))
    return RecoveredState(member, RaftSnapshot(meta, MemberList((member,)), view), HardState(term=1, commit=1))


def joining_manager_state(member: RaftMember, roster: MemberList) -> RecoveredState:
    """Return the initial state of a manager that joined the group as `member`. The leader sends the rest."""
    return RecoveredState(member, RaftSnapshot(roster=roster))


def single_member_state(recovered: RecoveredState, member: RaftMember | None = None) -> RecoveredState:
    """Return the state with its owner as the only member, to continue a cluster that lost its quorum for good.

    All log entries count as committed: some were acknowledged, and the log does not show which ones. Messages of
    the former members are rejected; they have to join again.

    `member` replaces the owner. With a new raft id, it also recognizes former members that this log does not have:
    they send to the old id.

    Raises `StateError` if the entries do not fit the snapshot.
    """
    member, image = member or recovered.member, recovered.image
    view, roster, last = image.view, image.roster, (image.meta.index, image.meta.term)
    for entry in recovered.entries:
        if entry.kind is EntryKind.NORMAL and entry.data:
            view, _ = apply_entry(view, entry.data)
        elif entry.data:
            roster = roster.changed(decode_change(entry.data))
        last = entry.index, entry.term
    former = {*roster.former, *(other.raft_id for other in (recovered.member, *roster.members))} - {member.raft_id}
    removed = {*roster.removed, *former} - {member.raft_id}
    roster = MemberList((member,), tuple(sorted(removed)), tuple(sorted(former)))
    term = max(recovered.hard_state.term, last[1]) + 1
    meta = SnapshotMeta(index=max(1, last[0]), term=max(1, last[1]), members=ConfState(voters=(member.raft_id,)))
    return RecoveredState(member, RaftSnapshot(meta, roster, view), HardState(term=term, commit=meta.index))


def check_entries(image: RaftSnapshot, entries: Sequence[LogEntry]) -> None:
    """Check that the entries follow the snapshot without a gap. Raises `StateError` if they do not."""
    for expected, entry in enumerate(entries, image.meta.index + 1):
        if entry.index != expected:
            raise api.StateError(f"log entry {expected} is missing: entry {entry.index} stands in its place")
