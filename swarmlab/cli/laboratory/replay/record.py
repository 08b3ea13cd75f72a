"""`record`: writes state changes and scheduling decisions to a file."""

import argparse
import asyncio
import secrets
import sys
import time
from collections.abc import AsyncGenerator, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.table import on_terminal
from swarmlab.cli.run.process_options import stop_event
from swarmlab.formats.notation.errors import CommandError

if TYPE_CHECKING:
    from swarmlab.control_plane.recording import Frame

#: Maximum seconds before frames are flushed to disk.
_FLUSH = 1.0
#: Seconds before the next attempt to find a leader.
_AGAIN = 0.5


class _RecordingStats:
    """Counts of a recording."""

    def __init__(self) -> None:
        self.first: api.Instant | None = None
        self.last = api.Instant(0)
        self.commits = self.rounds = self.missed = 0
        #: Objects of the first snapshot that are still to come; None before its start.
        self.objects_left: int | None = None

    def count_frame(self, frame: Frame) -> None:
        """Count a frame."""
        from swarmlab.control_plane.recording import CommitFrame, Gap, RoundFrame, SnapshotChunk, SnapshotStart
        from swarmlab.framework.store.codec import count_objects

        self.first = frame.at if self.first is None else self.first
        self.last = max(self.last, frame.at)
        if self.objects_left is None:
            self.objects_left = frame.objects if isinstance(frame, SnapshotStart) else None
        elif isinstance(frame, SnapshotChunk):
            self.objects_left -= count_objects(frame.data)
        self.commits += isinstance(frame, CommitFrame)
        self.rounds += isinstance(frame, RoundFrame)
        self.missed += frame.commits if isinstance(frame, Gap) else 0

    @property
    def has_snapshot(self) -> bool:
        """Whether the first snapshot is complete. Without it, the recording cannot be replayed."""
        return self.objects_left is not None and self.objects_left <= 0

    def text(self, size: int) -> str:
        """Return the counts as one line; `size`: bytes of the file."""
        span = api.format_duration((self.last - (self.first or self.last)) // api.SECOND * api.SECOND)
        missed = f", {self.missed} commits missed" if self.missed else ""
        rounds = "1 round" if self.rounds == 1 else f"{self.rounds} rounds"
        return f"{span}, {self.commits} commits, {rounds} of decisions{missed}, {api.format_bytes(size)}"


async def record(options: argparse.Namespace) -> int:
    """Record until a signal, or for the time --for, which begins when the state of the cluster is recorded."""
    path = Path(options.file or f"swarmlab-{datetime.now():%Y-%m-%dT%H%M%S}.rec")
    if options.state_dir:
        return _kept(path, options)
    async with connect(options) as client:
        count, size = await _recorded(client, path, stop_event(), options)
    print(f"{path}: {count.text(size)}")
    return Exit.OK


def _kept(path: Path, options: argparse.Namespace) -> int:
    """Record from the state directory of a stopped cluster."""
    from swarmlab.control_plane.recording import PluginHostConfig
    from swarmlab.control_plane.recording.frame_writer import encode_history
    from swarmlab.control_plane.recording.frames import CURRENT_DEFAULTS, decode_frames
    from swarmlab.edges.recording_file import RecordingFile
    from swarmlab.own_cluster.daemon.stored_logs import read_history
    from swarmlab.plugin_host.discovery.loading import with_default_plugins

    snapshot, entries = read_history(Path(options.state_dir).absolute())
    host_config = PluginHostConfig(
        strategy=options.strategy or "spread", plugins=with_default_plugins(()), defaults=CURRENT_DEFAULTS
    )
    salt = None if options.environment else secrets.token_bytes(32)
    count = _RecordingStats()
    with RecordingFile(path) as file:
        for data in encode_history(snapshot, entries, host_config, version("swarmlab"), salt):
            file.write(data)
            for frame in decode_frames((data,)):
                count.count_frame(frame)
        file.flush()
    print(f"{path}: {count.text(file.size)}")
    return Exit.OK


async def _recorded(
    client: Client, path: Path, stop: asyncio.Event, options: argparse.Namespace
) -> tuple[_RecordingStats, int]:
    from swarmlab.control_plane.recording import RecordingEnd
    from swarmlab.control_plane.recording.frames import decode_frames, encode_frame
    from swarmlab.edges.recording_file import RecordingFile

    count, shown, duration = _RecordingStats(), not options.quiet and on_terminal(), getattr(options, "for") or 0
    with ExitStack() as stack:
        with _on_disk():
            file = stack.enter_context(RecordingFile(path))

        async def write_frames() -> None:
            nonlocal duration
            async for data in _frames(client, bool(options.environment)):
                with _on_disk():
                    file.write(data)
                for frame in decode_frames((data,)):
                    count.count_frame(frame)
                if duration and count.has_snapshot:
                    asyncio.get_running_loop().call_later(duration / api.SECOND, stop.set)
                    duration = 0

        writing, stopping = tasks = (asyncio.create_task(write_frames()), asyncio.create_task(stop.wait()))
        try:
            while not (writing.done() or stopping.done()):
                await asyncio.wait(tasks, timeout=_FLUSH, return_when=asyncio.FIRST_COMPLETED)
                with _on_disk():
                    file.flush()
                if shown and count.first is not None:
                    count.last = max(count.last, api.Instant(time.time_ns()))
                    print(f"\r\033[K{count.text(file.size)}", end="", file=sys.stderr, flush=True)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        if not writing.cancelled():
            writing.result()  # Raises its error.
        if not count.has_snapshot:
            file.discard()
            raise CommandError("stopped before the state of the cluster arrived: nothing was recorded")
        # Shows how long the cluster was idle after the last frame.
        ended = RecordingEnd(at=max(count.last, api.Instant(time.time_ns())))
        count.count_frame(ended)
        with _on_disk():
            file.write(encode_frame(ended))
            file.flush()
    if shown:
        print("\r\033[K", end="", file=sys.stderr, flush=True)
    return count, file.size


@contextmanager
def _on_disk() -> Iterator[None]:
    """Convert errors of the file to CommandError, to distinguish them from errors of the cluster."""
    try:
        yield
    except api.StateError as error:
        raise CommandError(str(error), Exit.STATE) from error


async def _frames(client: Client, environment: bool) -> AsyncGenerator[bytes]:
    """Yield the frames of the leader; after a change, those of the next leader."""
    while True:
        has_frames = False
        try:
            async for data in client.record(environment=environment):
                has_frames = True
                yield data
        except api.NotLeader:
            await asyncio.sleep(_AGAIN)
        except api.StateError, api.ProposalUnknown:
            # The leader behind this manager may be lost. If this manager is, the next call fails.
            if not has_frames:
                raise
            await asyncio.sleep(_AGAIN)
