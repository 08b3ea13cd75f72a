"""Checks the safety properties of the paper (figure 3) and linearizable reads.

The checker reads each `Ready` and the disks, and keeps its own copy of every log. Of the members' state it reads only
role, term and commit index.
"""

from collections.abc import Sequence

from raft_cluster import ClusterObserver, RaftFixture, State

from swarmlab.control_plane.raft import EntryKind, LogEntry, RaftId, Ready, Role, SnapshotMeta


class LogCopy:
    """The terms of a member's log, as written to its disk."""

    def __init__(self, base: int, base_term: int) -> None:
        self.base = base
        self.terms = [base_term]

    @property
    def last(self) -> int:
        return self.base + len(self.terms) - 1

    def term(self, index: int) -> int:
        return self.terms[index - self.base]


class SafetyChecker(ClusterObserver):
    """Raises AssertionError if a cluster violates a safety property."""

    def __init__(self, members: dict[RaftId, RaftFixture]) -> None:
        #: The members of the cluster; new ones are added to it.
        self._members = members
        self._copies: dict[RaftId, LogCopy] = {}
        #: {term: its leader}
        self._leaders: dict[int, RaftId] = {}
        #: {(index, term): the entry and the term before it}
        self._entries: dict[tuple[int, int], tuple[LogEntry, int]] = {}
        #: {index: committed entry}
        self.committed: dict[int, LogEntry] = {}
        #: Highest commit index of any member.
        self.commit = 0
        self._seen: dict[RaftId, tuple[int, int]] = {}
        self._commits: dict[RaftId, int] = {}
        #: {member: the term that it led at its last `Ready`, or 0}
        self._last_led: dict[RaftId, int] = {}
        #: {(member, context of a read): commit index at the time of the request}
        self._reads: dict[tuple[RaftId, bytes], int] = {}
        #: Reads that were answered.
        self.answered: set[tuple[RaftId, bytes]] = set()

    def on_start(self, member: RaftFixture) -> None:
        disk = member.disk
        self._copies[member.raft_id] = LogCopy(disk.snapshot.index, disk.snapshot.term)
        self._append(self._copies[member.raft_id], disk.entries)
        self._seen[member.raft_id] = (0, 0)
        self._commits[member.raft_id] = 0
        self._last_led[member.raft_id] = 0

    def on_step(self, member: RaftFixture) -> None:
        raft = member.raft
        assert raft is not None
        me = member.raft_id
        term, commit = raft.term, raft.log.commit
        old_term, old_commit = self._seen[me]
        if (term, commit) != (old_term, old_commit):
            assert term >= old_term, f"member {me} went back from term {old_term} to {term}"
            assert commit >= old_commit, f"member {me} went back from commit {old_commit} to {commit}"
            self._seen[me] = (term, commit)
        if raft.role == Role.LEADER:
            leader = self._leaders.setdefault(term, me)
            assert leader == me, f"election safety: members {leader} and {me} both lead term {term}"
            if commit > self._commits[me] and commit > self.commit:
                self._commits[me] = commit
                self._check_majority(member, commit)
        self.commit = max(self.commit, commit)

    def _check_majority(self, member: RaftFixture, commit: int) -> None:
        assert member.raft is not None
        voters = member.raft.members.voters
        entries = [entry for entry in member.disk.entries if entry.index == commit]
        entries += [entry for entry in (member.pending.entries if member.pending else ()) if entry.index == commit]
        if not entries:
            # The leader has not written the entry itself yet, so only the disks of the others have it.
            terms = {
                entry.term for other in self._members.values() for entry in other.disk.entries if entry.index == commit
            }
        else:
            terms = {entries[-1].term}
        best = max(
            (sum(self._members[voter].disk.has(commit, term) for voter in voters) for term in terms),
            default=0,
        )
        assert best > len(voters) // 2, (
            f"durability: member {member.raft_id} committed {commit} with {best} of voters {list(voters)}"
        )

    def on_ready(self, member: RaftFixture, ready: Ready) -> None:
        me = member.raft_id
        copy = self._copies[me]
        if ready.snapshot is not None:
            copy = self._copies[me] = LogCopy(ready.snapshot.index, ready.snapshot.term)
        if ready.entries:
            first = ready.entries[0].index
            assert copy.base < first <= copy.last + 1, f"member {me} leaves a gap before entry {first}"
            is_same_leader = ready.role == Role.LEADER and self._last_led[me] == ready.term
            assert not is_same_leader or first == copy.last + 1, (
                f"leader append-only: member {me} replaces entry {first} of {copy.last}"
            )
            del copy.terms[first - copy.base :]
            self._append(copy, ready.entries)
        if ready.role == Role.LEADER and self._last_led[me] != ready.term:
            self._check_completeness(me, ready.term, copy)
        self._last_led[me] = ready.term if ready.role == Role.LEADER else 0
        for read in ready.reads:
            floor = self._reads[me, read.context]
            assert read.index >= floor, f"stale read: {read.context!r} at {read.index}, but {floor} was committed"
            self.answered.add((me, read.context))

    def _append(self, copy: LogCopy, entries: Sequence[LogEntry]) -> None:
        before = copy.terms[-1]
        for entry in entries:
            known = self._entries.setdefault((entry.index, entry.term), (entry, before))
            assert known == (entry, before), (
                f"log matching: {entry} after term {before}, elsewhere {known[0]} after {known[1]}"
            )
            before = entry.term
            copy.terms.append(before)

    def _check_completeness(self, me: RaftId, term: int, copy: LogCopy) -> None:
        for index, entry in self.committed.items():
            if index > copy.base:
                here = copy.term(index) if index <= copy.last else None
                assert here == entry.term, (
                    f"leader completeness: member {me} leads term {term} with {here} at {index}, not {entry.term}"
                )

    def on_apply(self, member: RaftFixture, entry: LogEntry) -> None:
        assert entry.index == member.applied + 1, (
            f"member {member.raft_id} applies {entry.index} after {member.applied}"
        )
        known = self.committed.setdefault(entry.index, entry)
        assert known == entry, f"state machine safety: {entry} on member {member.raft_id}, elsewhere {known}"

    def on_restore(self, member: RaftFixture, meta: SnapshotMeta, state: State) -> None:
        expected = tuple(
            (index, entry.data)
            for index, entry in sorted(self.committed.items())
            if index <= meta.index and entry.data and entry.kind == EntryKind.NORMAL
        )
        assert state == expected, f"state machine safety: snapshot {meta.index} on member {member.raft_id} differs"

    def on_read(self, member: RaftFixture, context: bytes) -> None:
        self._reads[member.raft_id, context] = self.commit
        self.answered.discard((member.raft_id, context))
