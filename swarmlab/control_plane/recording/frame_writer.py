"""Frame writer: encodes the state and the events of a manager as frames."""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.forecast import DecisionState
from swarmlab.control_plane.recording.frames import (
    FORMAT,
    QUEUE_FORMAT,
    CommitFrame,
    Frame,
    PluginHostConfig,
    RecordingEnd,
    RoundFrame,
    SnapshotChunk,
    SnapshotStart,
    UsageFrame,
    encode_frame,
)
from swarmlab.control_plane.recording.recorder import CommitSeen, RecorderEvent
from swarmlab.control_plane.recording.redaction import Redactor
from swarmlab.framework.store import Snapshot, apply_entry, encode_chunks
from swarmlab.framework.store.codec import encode_change, encode_entry
from swarmlab.plugin import Samples
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import SlotSamples

#: Changes that are encoded without a pause.
CHANGES_PER_STEP = 200


def encode_history(
    snapshot: Snapshot, entries: Iterable[bytes], plugins: PluginHostConfig, release: str, salt: bytes | None
) -> Iterator[bytes]:
    """Encode what a store has kept as a recording: the commits and their times, but not the times of decisions.

    `entries` are the log entries after the snapshot, as the store encodes them. `release` is the version of swarmlab.
    For `salt`, see `Redactor`.

    Raises:
        StateError: The entries do not continue the snapshot.
    """
    redactor = Redactor(salt)
    at = max((_written_at(row) for kind in api.KINDS for row in snapshot.all(kind)), default=api.Instant(0))
    cluster = snapshot.cluster()
    steps = []
    view = snapshot
    for data in entries:
        view, changes = apply_entry(view, data)
        cluster = cluster or view.cluster()
        steps.append((view.version, changes, max((_written_at(change.object) for change in changes), default=at)))
    yield encode_frame(
        SnapshotStart(
            at=at or (steps[0][2] if steps else at),
            release=release,
            cluster=cluster.id if cluster is not None else api.ClusterId(""),
            version=snapshot.version,
            objects=sum(map(snapshot.count, api.KINDS)),
            cast=plugins,
        )
    )
    for _, chunk in encode_chunks(snapshot, redactor.redact_object):
        yield encode_frame(SnapshotChunk(at=at, data=chunk))
    for version, changes, changed_at in steps:
        # A removed object does not contain the time of its removal.
        at = max(at, changed_at)
        yield encode_frame(
            CommitFrame(at=at, data=encode_entry(version, map(encode_change, map(redactor.redact_change, changes))))
        )
    yield encode_frame(RecordingEnd(at=at))


def _written_at(obj: api.StoreObject) -> api.Instant:
    return obj.meta.updated_at or api.Instant(0)


class FrameWriter:
    """Encoder of the frames for one reader. For `salt`, see `Redactor`."""

    def __init__(self, host: Host, release: str, salt: bytes | None) -> None:
        self._host = host
        self._release = release
        self._redactor = Redactor(salt)
        self._usage: Samples | None = None

    def encode_snapshot(self, state: DecisionState) -> Iterator[bytes]:
        """Encode the present state in several frames. The caller may pause between them."""
        view, self._usage = state.snapshot, None
        cluster = view.cluster()
        earlier = self._host.usage_history.samples if self._host.usage_history else ()
        yield encode_frame(
            SnapshotStart(
                at=state.now,
                format=FORMAT if earlier else QUEUE_FORMAT if self._host.registry.loaded_hooks.queues else 1,
                release=self._release,
                cluster=cluster.id if cluster is not None else api.ClusterId(""),
                version=view.version,
                objects=sum(map(view.count, api.KINDS)),
                cast=self._redactor.redact_config(PluginHostConfig.of(self._host)),
                memory=state.memory,
                chance=state.rng_states["scheduler"],
                debounce=state.debounce,
                latency=state.latency,
                settle=state.settle,
            )
        )
        for _, chunk in encode_chunks(view, self._redactor.redact_object):
            yield encode_frame(SnapshotChunk(at=state.now, data=chunk))
        for samples in earlier:
            yield encode_frame(UsageFrame.of(samples, state.now))

    def encode_event(self, event: RecorderEvent) -> Iterator[bytes]:
        """Encode one event. A large commit yields empty bytes first, where the caller may pause."""
        if isinstance(event, RoundFrame) and event.usage is not None:
            # Samples cover many nodes and rarely change between two rounds, so equal ones are not repeated.
            same, self._usage = event.usage is self._usage, event.usage
            yield encode_frame(replace(event, usage=None, same_usage=True) if same else event)
        elif isinstance(event, Frame):
            yield encode_frame(event)
        elif isinstance(event, SlotSamples):
            yield encode_frame(UsageFrame.of(event, event.at))
        elif isinstance(event, CommitSeen):
            committed, parts = event.committed, list[bytes]()
            for change in committed.changes:
                parts.append(encode_change(self._redactor.redact_change(change)))
                if not len(parts) % CHANGES_PER_STEP:
                    yield b""
            yield encode_frame(CommitFrame(at=event.at, data=encode_entry(committed.view.version, parts)))
