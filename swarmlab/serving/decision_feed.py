"""Stream of a manager's decisions and their inputs, for one reader that may be slow."""

import asyncio
import secrets
from collections import deque
from collections.abc import AsyncGenerator
from importlib.metadata import version

from swarmlab.control_plane.node import DecisionCore
from swarmlab.control_plane.recording import CommitSeen, Gap, RecorderEvent, TermEnded, TermStarted
from swarmlab.control_plane.recording.frame_writer import FrameWriter
from swarmlab.control_plane.recording.frames import encode_frame
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import SlotSamples

#: Maximum number of queued changes. Beyond it, the queue is dropped, and the reader gets a new snapshot.
MAX_QUEUED_CHANGES = 50_000
#: Seconds to collect further events after the first one.
BATCH_SECONDS = 0.25
#: Bytes that are encoded before they are sent.
CHUNK_BYTES = 1 << 16


class DecisionFeed:
    """Frames of a recording for one reader.

    The manager only puts events into a queue. They are encoded when the reader wants more, a few at a time. A reader
    that falls behind misses commits. It gets their number, and then a new snapshot.

    Args:
        environment: Include the environment variables of containers.
        waiting: Maximum number of queued changes.
    """

    def __init__(
        self, core: DecisionCore, host: Host, *, environment: bool = False, waiting: int = MAX_QUEUED_CHANGES
    ) -> None:
        self._core = core
        self._writer = FrameWriter(host, version("swarmlab"), None if environment else secrets.token_bytes(32))
        self._limit = waiting
        self._queue: deque[RecorderEvent] = deque()
        self._weight = 0
        #: Number of commits that were dropped because the queue was full.
        self.missed_commits = 0
        self._lost = False
        self._has_ended = False
        self._updated = asyncio.Event()

    async def read(self) -> AsyncGenerator[bytes]:
        """Yield whole frames, one or more at a time, until the manager stops leading."""
        if not self._core.is_leader:
            return
        unsubscribe = self._core.recorder.subscribe(self._on_event)
        try:
            while not self._has_ended:
                # Later events are queued from here on.
                state, missed = self._core.decision_state(), self.missed_commits
                self._queue.clear()
                self._weight, self.missed_commits, self._lost = 0, 0, False
                if missed:
                    yield encode_frame(Gap(at=state.now, commits=missed, why="the reader was too slow"))
                for data in self._writer.encode_snapshot(state):
                    yield data
                    await asyncio.sleep(0)
                while not self._lost and not self._has_ended:
                    data = await self._next_frames()
                    if data:
                        yield data
                    else:
                        self._updated.clear()
                        await self._updated.wait()
                        # Do not interrupt the decisions that follow from this event.
                        await asyncio.sleep(BATCH_SECONDS)
            while data := await self._next_frames():
                yield data
        finally:
            unsubscribe()

    def _on_event(self, event: RecorderEvent) -> None:
        """Queue an event. Called while the manager works, so it has to be fast."""
        match event:
            case CommitSeen() | SlotSamples():
                weight = _weight(event)
                # A single commit may exceed the limit although the reader is fast.
                if self._lost or (self._weight and self._weight + weight > self._limit):
                    self.missed_commits += sum(isinstance(one, CommitSeen) for one in (*self._queue, event))
                    self._queue.clear()
                    self._weight, self._lost = 0, True
                else:
                    self._weight += weight
                    self._queue.append(event)
            case TermStarted():
                self._queue.clear()
                self._weight, self._lost = 0, True
            case TermEnded():
                self._has_ended = True
            case _:
                if not self._lost:
                    self._queue.append(event)
        self._updated.set()

    async def _next_frames(self) -> bytes:
        """Return the next frames of the queue; empty if there are none."""
        parts, size = list[bytes](), 0
        while self._queue and size < CHUNK_BYTES:
            event = self._queue.popleft()
            self._weight -= _weight(event) if isinstance(event, CommitSeen | SlotSamples) else 0
            for data in self._writer.encode_event(event):
                parts.append(data)
                size += len(data)
                if not data:
                    await asyncio.sleep(0)
        return b"".join(parts)


def _weight(event: CommitSeen | SlotSamples) -> int:
    if isinstance(event, SlotSamples):
        return 1 + len(event.slots) // 50  # A change takes about as much memory as so many samples.
    return max(1, len(event.committed.changes))
