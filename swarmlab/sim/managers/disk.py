"""Simulated disk of a manager: writes take time, and a power failure may lose the last ones."""

import random
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node import RaftSnapshot, RaftWrite, RecoveredState
from swarmlab.control_plane.node.ports import Done
from swarmlab.framework.component.virtual_time import EventQueue, RandomDuration


class DiskModel(api.Value, frozen=True, kw_only=True):
    """Time until a write is durable."""

    delay: RandomDuration = RandomDuration(median=api.seconds(0.002), sigma=0.5)


class _Pending(NamedTuple):
    """Write that is not durable yet. A power failure may lose it."""

    change: Callable[[RecoveredState], RecoveredState]
    done: Done


class SimDisk:
    """Raft storage of one manager. It survives restarts of the manager."""

    def __init__(
        self, events: EventQueue, rng: random.Random, model: Callable[[], DiskModel], recovered: RecoveredState
    ) -> None:
        self._events = events
        self._rng = rng
        self._model = model
        #: Durable content.
        self.recovered = recovered
        self._pending: deque[_Pending] = deque()
        self._last = api.Instant(0)
        #: Error text with which every write fails; empty: writes succeed.
        self.full = ""
        #: True: no write ends.
        self.stalled = False
        #: Lets the manager's process handle the end of a write. It may be frozen.
        self.run: Callable[[Callable[[], None]], None] = lambda action: action()
        #: The snapshot that was measured last, with its bytes.
        self._measured: tuple[RaftSnapshot | None, int] = None, 0

    @property
    def snapshot_bytes(self) -> int:
        image = self.recovered.image
        if self._measured[0] is not image:
            self._measured = image, sum(map(len, image.encode()))
        return self._measured[1]

    def write(self, write: RaftWrite, done: Done) -> None:
        self._begin(lambda before: apply_write(before, write), done)

    def save_snapshot(self, image: RaftSnapshot, done: Done) -> None:
        self._begin(lambda before: apply_snapshot(before, image), done)

    def resume(self) -> None:
        """End a stall and complete the pending writes."""
        self.stalled = False
        for _ in self._pending:
            self._events.schedule_at(self._events.now, self._end_next)

    def crash(self, kept: int = 0) -> None:
        """Simulate a power failure. The first `kept` pending writes are durable, but their callbacks are not called."""
        for pending in list(self._pending)[:kept]:
            self.recovered = pending.change(self.recovered)
        # Events of the old writes compare the queue, so they cannot end writes made after the restart.
        self._pending = deque()

    @property
    def under_way(self) -> int:
        """Number of writes that are not durable yet."""
        return len(self._pending)

    def _begin(self, change: Callable[[RecoveredState], RecoveredState], done: Done) -> None:
        pending = _Pending(change, done)
        queue = self._pending
        queue.append(pending)
        self._last = max(self._last, api.after(self._events.now, self._model().delay.draw(self._rng)))
        self._events.schedule_at(self._last, lambda: self._end(queue, pending))

    def _end(self, queue: deque[_Pending], pending: _Pending) -> None:
        if queue is self._pending and not self.stalled and queue and queue[0] is pending:
            self._end_next()

    def _end_next(self) -> None:
        if not self._pending or self.stalled:
            return
        pending = self._pending.popleft()
        if self.full:
            self.run(lambda: pending.done(api.StateError(self.full)))
            return
        self.recovered = pending.change(self.recovered)
        self.run(lambda: pending.done(None))


def apply_write(before: RecoveredState, write: RaftWrite) -> RecoveredState:
    """Return the content of the disk after a write."""
    image, entries = before.image, before.entries
    if write.image is not None:
        image, entries = write.image, ()
    if write.entries:
        keep = write.entries[0].index - image.meta.index - 1
        assert 0 <= keep <= len(entries), f"entry {write.entries[0].index} leaves a gap after {image.meta.index}"
        entries = (*entries[:keep], *write.entries)
    return RecoveredState(before.member, image, write.hard_state or before.hard_state, entries)


def apply_snapshot(before: RecoveredState, image: RaftSnapshot) -> RecoveredState:
    """Return the content of the disk after a snapshot. A snapshot older than the stored one changes nothing."""
    if image.meta.index <= before.image.meta.index:
        return before
    entries = before.entries[image.meta.index - before.image.meta.index :]
    hard_state = replace(before.hard_state, commit=max(before.hard_state.commit, image.meta.index))
    return RecoveredState(before.member, image, hard_state, entries)
