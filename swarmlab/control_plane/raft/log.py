"""In-memory log of one member, behind a snapshot."""

from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter

from swarmlab.api.errors import StateError
from swarmlab.control_plane.raft.messages import InitialState, LogEntry, SnapshotMeta

#: Bytes that an entry counts in addition to its data, so that empty entries are not free.
ENTRY_BYTES = 16


class RaftLog:
    """Entries `first .. last`, without a gap.

    `snapshot.index <= applied <= commit <= last` and `first <= snapshot.index + 1`: some entries that the snapshot
    covers stay for slow followers. Terms never decrease along the log, so binary search works.
    """

    __slots__ = (
        "_before",
        "_before_bytes",
        "_before_term",
        "_ends",
        "_entries",
        "applied",
        "commit",
        "snapshot",
        "stable",
    )

    def __init__(self, stored: InitialState) -> None:
        """Load the stored log.

        Raises `StateError` if the entries do not follow the snapshot, or committed entries are missing.
        """
        #: The newest snapshot. Followers that need entries before `first` get it instead.
        self.snapshot = stored.snapshot
        #: Index and term of the entry just before the first one.
        self._before = stored.snapshot.index
        self._before_term = stored.snapshot.term
        self._entries: list[LogEntry] = []
        #: Bytes up to the end of each entry, counted since this object was created; `_before_bytes`: up to the first
        #: entry.
        self._ends: list[int] = []
        self._before_bytes = 0
        for place, entry in enumerate(stored.entries, stored.snapshot.index + 1):
            if entry.index != place:
                raise StateError(f"the stored log has entry {entry.index} where {place} is wanted")
        self.append(stored.entries)
        #: Last index that is durable here.
        self.stable = self.last
        self.commit = max(stored.hard_state.commit, stored.snapshot.index)
        self.applied = stored.snapshot.index
        if self.commit > self.last:
            raise StateError(f"the stored log ends at {self.last}, but {self.commit} was committed")

    @property
    def first(self) -> int:
        """Index of the first entry in memory, or of the next one if there is none."""
        return self._before + 1

    @property
    def last(self) -> int:
        """Index of the last entry; that of the snapshot if there is no entry; 0 for a new log."""
        return self._before + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self._before_term

    def term(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if the log does not have it."""
        place = index - self._before
        if 1 <= place <= len(self._entries):
            return self._entries[place - 1].term
        return self._before_term if place == 0 else None

    def is_matched_by(self, index: int, term: int) -> bool:
        """Return whether a log that ends with this index and term is at least as up to date (paper, section 5.4.1)."""
        last_term = self.last_term
        return term > last_term or (term == last_term and index >= self.last)

    def last_at_most(self, index: int, term: int) -> tuple[int, int]:
        """Return index and term of the last entry up to `index` with at most this term: where two logs may still agree.

        If all entries have later terms, return the entry before the first one. If the log begins after `index`, return
        `index` and term 0.
        """
        if index < self._before:
            return index, 0
        stop = max(0, min(index - self._before, len(self._entries)))
        count = bisect_right(self._entries, term, 0, stop, key=attrgetter("term"))
        return self._before + count, self._entries[count - 1].term if count else self._before_term

    def append(self, entries: Sequence[LogEntry]) -> None:
        self._entries.extend(entries)
        end = self._ends[-1] if self._ends else self._before_bytes
        ends = self._ends
        for entry in entries:
            end += ENTRY_BYTES + len(entry.data)
            ends.append(end)

    def conflict(self, entries: Sequence[LogEntry]) -> int:
        """Return how many of the entries the log has already. The next one is new, or has another term here."""
        if not entries or entries[0].index > self.last:
            return 0
        for place, entry in enumerate(entries):
            if self.term(entry.index) != entry.term:
                return place
        return len(entries)

    def truncate(self, index: int) -> None:
        """Remove the entries from `index` on. None of them may be committed."""
        assert index > self.commit, f"entry {index} is dropped, but {self.commit} is committed"
        place = index - self.first
        del self._entries[place:]
        del self._ends[place:]
        self.stable = min(self.stable, index - 1)

    def batch(self, index: int, limit: int) -> tuple[tuple[LogEntry, ...], int]:
        """Return the entries from `index` on, up to a limit in bytes but at least one, and their size."""
        place = index - self.first
        if place >= len(self._entries):
            return (), 0
        start = self._ends[place - 1] if place else self._before_bytes
        stop = max(place + 1, bisect_right(self._ends, start + limit, place))
        return tuple(self._entries[place:stop]), self._ends[stop - 1] - start

    def between(self, after: int, last: int) -> tuple[LogEntry, ...]:
        """Return the entries after `after`, up to `last`."""
        return tuple(self._entries[after - self._before : last - self._before])

    def bytes_after(self, index: int) -> int:
        """Return the size of the entries after `index`, in bytes."""
        if not self._ends:
            return 0
        place = index - self._before
        return self._ends[-1] - (self._ends[place - 1] if place > 0 else self._before_bytes)

    def mark_stable(self, entries: Sequence[LogEntry]) -> None:
        """Mark entries as durable, as far as they are still part of the log."""
        for entry in reversed(entries):
            if entry.index <= self.stable:
                return
            if self.term(entry.index) == entry.term:
                self.stable = entry.index
                return

    def restore(self, snapshot: SnapshotMeta) -> None:
        """Replace the log by a snapshot from another member. It becomes durable with the next write."""
        self._entries.clear()
        self._ends.clear()
        self._before_bytes = 0
        self._before, self._before_term = snapshot.index, snapshot.term
        self.snapshot = snapshot
        self.stable = self.commit = snapshot.index

    def compact(self, snapshot: SnapshotMeta, keep: int) -> None:
        """Compact the log to a snapshot of this member, but keep some entries that it covers."""
        self.snapshot = snapshot
        count = snapshot.index - keep - self._before
        if count > 0:
            self._before_term = self._entries[count - 1].term
            self._before_bytes = self._ends[count - 1]
            self._before += count
            del self._entries[:count]
            del self._ends[:count]
