"""Membership of the Raft group and its changes.

Members are added and removed one at a time (thesis, section 4.1), without joint consensus. Managers come and go one by
one, any two successive memberships share a majority, and there is no intermediate state in which an operator could get
stuck. A change is in force as soon as it is in a member's log, committed or not, until it is truncated.

Single changes alone are unsafe across a change of leaders. The published fix is used (Ongaro, raft-dev, "bug in
single-server membership changes", 2015): a leader accepts no change before an entry of its own term is committed. It
also accepts none before the last one is applied, so a log never has two uncommitted changes.
"""

from bisect import bisect_right
from collections.abc import Iterable

from swarmlab.api.errors import AlreadyExists, InvalidSpec, NotFound, Precondition
from swarmlab.control_plane.raft.codec import decode_change
from swarmlab.control_plane.raft.messages import (
    NO_MEMBER,
    ConfigChange,
    ConfigChangeKind,
    ConfState,
    EntryKind,
    LogEntry,
)


def apply_change(members: ConfState, change: ConfigChange) -> ConfState:
    """Return the membership after a change. A change that is already in effect changes nothing."""
    if change.kind == ConfigChangeKind.UPDATE:
        return members
    voters = {member for member in members.voters if member != change.raft_id}
    learners = {member for member in members.learners if member != change.raft_id}
    if change.kind == ConfigChangeKind.ADD_VOTER:
        voters.add(change.raft_id)
    elif change.kind == ConfigChangeKind.ADD_LEARNER:
        learners.add(change.raft_id)
    return ConfState(voters=tuple(sorted(voters)), learners=tuple(sorted(learners)))


def check_change(members: ConfState, change: ConfigChange) -> None:
    """Check a change against the current membership.

    Raises:
        InvalidSpec: The raft id is not positive.
        NotFound: The member to remove or update does not exist.
        AlreadyExists: The member to add already has this role.
        Precondition: No voter would be left.
    """
    member = change.raft_id
    if member <= NO_MEMBER:
        raise InvalidSpec(f"raft id {member} is no member's, want 1 or more")
    is_member = member in members.voters or member in members.learners
    if change.kind in (ConfigChangeKind.REMOVE, ConfigChangeKind.UPDATE) and not is_member:
        raise NotFound(f"raft member {member} is not known")
    if change.kind == ConfigChangeKind.ADD_VOTER and member in members.voters:
        raise AlreadyExists(f"raft member {member} is a voter")
    if change.kind == ConfigChangeKind.ADD_LEARNER and member in members.learners:
        raise AlreadyExists(f"raft member {member} is a learner")
    if not apply_change(members, change).voters:
        raise Precondition(f"raft member {member} is the last voter")


class Memberships:
    """The membership at each index of the log that the snapshot does not cover."""

    def __init__(self, index: int, members: ConfState, entries: Iterable[LogEntry]) -> None:
        #: Indexes of the changes, ascending, and the membership after each. The first pair stands for the snapshot.
        self._indexes = [index]
        self._members = [members]
        self.append(entries)

    @property
    def newest(self) -> ConfState:
        """The membership in force."""
        return self._members[-1]

    @property
    def newest_index(self) -> int:
        """Index of the entry that brought the membership in force."""
        return self._indexes[-1]

    def at(self, index: int) -> ConfState:
        """Return the membership after the entry at `index`, which must not be before the snapshot."""
        return self._members[bisect_right(self._indexes, index) - 1]

    def append(self, entries: Iterable[LogEntry]) -> bool:
        """Add the changes among new entries. Return whether there were any."""
        found = False
        for entry in entries:
            if entry.kind == EntryKind.CONFIG:
                found = True
                self._indexes.append(entry.index)
                self._members.append(apply_change(self._members[-1], decode_change(entry.data)))
        return found

    def truncate(self, index: int) -> None:
        """Remove the changes from `index` on."""
        while self._indexes[-1] >= index:
            self._indexes.pop()
            self._members.pop()

    def compact(self, index: int) -> None:
        """Drop the memberships before `index`."""
        place = bisect_right(self._indexes, index) - 1
        del self._indexes[:place]
        del self._members[:place]

    def restore(self, index: int, members: ConfState) -> None:
        """Replace all by the membership of a snapshot."""
        self._indexes[:] = [index]
        self._members[:] = [members]
