"""Replication progress of one follower, as its leader tracks it."""

from collections import deque
from enum import IntEnum


class ReplicationState(IntEnum):
    """Replication modes of a follower."""

    #: The last common entry is unknown: send one message, then wait for its response or that of a heartbeat.
    PROBE = 0
    #: The follower keeps up: send entries without waiting for responses.
    REPLICATE = 1
    #: The follower needs compacted entries: send nothing until the result of the snapshot is reported.
    SNAPSHOT = 2


class FollowerProgress:
    """Tracks messages to one follower and its responses."""

    __slots__ = (
        "_inflight",
        "_inflight_bytes",
        "is_due",
        "is_paused",
        "match",
        "next",
        "read_round",
        "sent_commit",
        "silent_ticks",
        "snapshot_index",
        "state",
    )

    def __init__(self, after: int) -> None:
        self.match = 0
        self.next = after
        self.state = ReplicationState.PROBE
        #: PROBE: a message is in flight.
        self.is_paused = False
        #: REPLICATE: a message may have been lost, so the next one is sent even without entries.
        self.is_due = False
        self.silent_ticks = 0
        #: SNAPSHOT: index of the snapshot in flight.
        self.snapshot_index = 0
        #: Highest commit index that was sent.
        self.sent_commit = 0
        #: Last round of reads that it confirmed.
        self.read_round = 0
        #: Last index and size of each message with entries in flight, oldest first.
        self._inflight: deque[tuple[int, int]] = deque()
        self._inflight_bytes = 0

    def probe(self) -> None:
        """Search for the last common entry."""
        # A snapshot may have arrived although its response is missing, so continue after it.
        after = max(self.match, self.snapshot_index if self.state == ReplicationState.SNAPSHOT else 0)
        self._enter(ReplicationState.PROBE, after + 1)

    def replicate(self) -> None:
        """Send entries ahead, starting after the last common entry."""
        self._enter(ReplicationState.REPLICATE, self.match + 1)

    def await_snapshot(self, index: int) -> None:
        """Wait until the result of the snapshot is reported."""
        self._enter(ReplicationState.SNAPSHOT, self.next)
        self.snapshot_index = index

    def _enter(self, state: ReplicationState, following: int) -> None:
        self.state = state
        self.next = following
        self.is_paused = self.is_due = False
        self.snapshot_index = 0
        if state != ReplicationState.REPLICATE:
            self.sent_commit = 0
        self._inflight.clear()
        self._inflight_bytes = 0

    def is_full(self, messages: int, size: int) -> bool:
        """Return whether this many messages or bytes are in flight."""
        return len(self._inflight) >= messages or self._inflight_bytes >= size

    def on_sent(self, last: int, size: int) -> None:
        if self.state == ReplicationState.PROBE:
            self.is_paused = True
            return
        self.is_due = False
        if size:
            self.next = last + 1
            self._inflight.append((last, size))
            self._inflight_bytes += size

    def on_accepted(self, index: int) -> bool:
        """Record that the follower's log is durable and equal up to `index`. Return whether that is new."""
        is_new = index > self.match
        if is_new:
            self.match = index
        inflight = self._inflight
        while inflight and inflight[0][0] <= index:
            self._inflight_bytes -= inflight.popleft()[1]
        if self.state == ReplicationState.REPLICATE:
            self.next = max(self.next, index + 1)
        elif self.state == ReplicationState.PROBE:
            if index >= self.match:
                self.replicate()
        elif self.match >= self.snapshot_index:
            self.replicate()
        return is_new

    def on_rejected(self, index: int, following: int) -> None:
        """Record that the follower lacks the entry at `index` or has another one. `following` is the next index to try.

        Responses to outdated messages change nothing.
        """
        if self.state == ReplicationState.REPLICATE:
            if index > self.match:
                self.probe()
                self.next = max(min(index, following), self.match + 1)
        elif self.state == ReplicationState.PROBE and index == self.next - 1:
            self.next = max(min(index, following), self.match + 1)
            # A follower that has lost acknowledged entries would reject the same message again, at once.
            self.is_paused = index <= self.match

    def on_heartbeat_response(self, last: int) -> None:
        """Handle the response to a heartbeat: resume sending.

        If the window is full, the next message has no entries. Its response empties the window, or shows what was lost.
        """
        self.is_paused = False
        self.is_due = self.match < last
