"""Pipeline from Raft to the disk, to the other members and into the store."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node.ports import MessageTransport, RaftStorage, RaftWrite
from swarmlab.control_plane.node.raft_cluster import RaftCluster
from swarmlab.control_plane.node.raft_snapshot import RaftSnapshot
from swarmlab.control_plane.raft import LogEntry, Message, MessageKind, Raft, Ready, SnapshotMeta
from swarmlab.framework.store import Store

#: Entries may take this many times the bytes of the snapshot before a new one replaces them. So disk and memory follow
#: the size of the state, and snapshots cost a fifth of all written bytes at most (Raft thesis 5.1.2).
LOG_EXPANSION = 4
#: Fewer bytes of entries are not worth a snapshot.
MIN_LOG_BYTES = 1 << 20


class _PendingWrite(NamedTuple):
    """A write that the disk has not finished."""

    ready: Ready
    image: RaftSnapshot | None
    #: Committed entries to apply after the write.
    deferred: tuple[LogEntry, ...]
    #: Tick at which it began.
    tick: int


class Pipeline:
    """Processes what Raft emits, in the order that consensus requires, and takes snapshots that replace old entries.

    A leader's messages to followers leave before its own disk has written; votes and acknowledgements leave after.
    Entries that are on the disk are applied while later ones are written.

    Args:
        save_every: Most entries between two snapshots; 0: the cluster's settings determine snapshots and kept entries.
        apply_entry: Applies a committed entry.
        on_processed: Called after a `Ready` was processed.
        on_disk_result: Called after the disk has finished, with its error. Then there may be another `Ready`.
    """

    #: The state to which entries are applied. Set before the first step, with the view of `image`.
    store: Store

    def __init__(
        self,
        raft: Raft,
        group: RaftCluster,
        image: RaftSnapshot,
        disk: RaftStorage,
        wire: MessageTransport,
        save_every: int,
        record: Callable[[str, Mapping[str, Any]], None],
        *,
        apply_entry: Callable[[LogEntry], None],
        on_processed: Callable[[Ready], None],
        on_disk_result: Callable[[Exception | None], None],
    ) -> None:
        self._raft = raft
        self._group = group
        #: The newest snapshot on the disk.
        self.image = image
        #: Index and term of the last applied entry.
        self.index = image.meta.index
        self.term = image.meta.term
        self._disk = disk
        self._wire = wire
        self._save_every = save_every
        self._record = record
        self._apply_entry = apply_entry
        self._on_processed = on_processed
        self._on_disk_result = on_disk_result
        self._stopped = False
        self._writing: _PendingWrite | None = None
        self._written = False
        self._saving = False
        #: Bytes of the entries that were applied after the newest snapshot.
        self._log_bytes = 0
        #: Snapshots received with SNAPSHOT messages, until Raft uses or skips them.
        self._received: dict[SnapshotMeta, RaftSnapshot] = {}

    def stop(self) -> None:
        """Stop: apply no more entries, and ignore results of the disk."""
        self._stopped = True

    @property
    def is_busy(self) -> bool:
        """Whether a write is pending."""
        return self._writing is not None and not self._written

    def since(self, tick: int) -> int:
        """Return the tick at which the pending write began, or `tick` if there is none."""
        return self._writing.tick if self._writing is not None and not self._written else tick

    def step(self, tick: int) -> bool:
        """Start the next `Ready`, or finish the written one. Return False if there is neither."""
        if self._writing is not None:
            if self._written:
                self._finish(self._writing)
            return self._writing is None
        ready = self._raft.ready()
        if ready is not None:
            self._begin(ready, tick)
        return ready is not None

    def receive_snapshot(self, image: RaftSnapshot) -> None:
        """Store a snapshot of another member until Raft uses it or has applied as much."""
        self._received = {meta: kept for meta, kept in self._received.items() if meta.index > self.index}
        self._received[image.meta] = image

    def _begin(self, ready: Ready, tick: int) -> None:
        if ready.entries:
            self._group.addresses.on_appended(ready.entries)
        for message in ready.eager:
            self._send(message)
        image = None
        if ready.snapshot is not None:
            image = self._received[ready.snapshot]
            self._received.clear()
        # Entries that are in the log already can be applied while the disk writes the next ones.
        first = ready.entries[0].index if ready.entries else None
        applicable = () if image else tuple(e for e in ready.committed if first is None or e.index < first)
        self._writing = _PendingWrite(ready, image, ready.committed[len(applicable) :], tick)
        self._written = False
        if ready.entries or image is not None or ready.hard_state is not None:
            self._disk.write(RaftWrite(ready.hard_state, ready.entries, image), self._on_written)
        else:
            self._written = True
        self._apply(applicable)

    def _on_written(self, error: Exception | None) -> None:
        if self._stopped:
            return
        self._written = error is None
        self._on_disk_result(error)

    def _finish(self, writing: _PendingWrite) -> None:
        ready = writing.ready
        if writing.image is not None:
            self._install(writing.image)
            self._group.addresses.on_appended(ready.entries)
        for message in ready.messages:
            self._send(message)
        self._apply(writing.deferred)
        self._raft.advance(ready)
        self._writing = None
        self._on_processed(ready)
        self._save_if_due()

    def _send(self, message: Message) -> None:
        if message.kind is MessageKind.PRE_VOTE_ANSWER:
            self._wire.send(replace(message, addresses=self._group.addresses.recent_addresses()))
        elif message.kind is not MessageKind.SNAPSHOT:
            self._wire.send(message)
        elif message.snapshot == self.image.meta:
            self._wire.send_snapshot(message, self.image)
        else:
            # A newer snapshot has replaced it; the member gets that one next time.
            self._raft.report_snapshot(message.to, False)

    def _apply(self, entries: tuple[LogEntry, ...]) -> None:
        for entry in entries:
            if self._stopped:
                return
            assert entry.index == self.index + 1, f"entry {entry.index} cannot be applied after {self.index}"
            self.index, self.term = entry.index, entry.term
            self._log_bytes += len(entry.data)
            self._apply_entry(entry)

    # Snapshots

    def _install(self, image: RaftSnapshot) -> None:
        """Use the state of a received snapshot that is on the disk now."""
        self.image, self._log_bytes = image, 0
        self._group.restore(image)
        self.index, self.term = image.meta.index, image.meta.term
        self._record("snapshot-installed", {"index": image.meta.index, "version": image.view.version})
        self.store.restore_snapshot(image.view)

    def _save_if_due(self) -> None:
        """Take a snapshot if enough entries, or bytes of them, were applied since the last one."""
        is_large = self._log_bytes >= MIN_LOG_BYTES and self._log_bytes >= LOG_EXPANSION * self._disk.snapshot_bytes
        if self._saving or not (is_large or self.index - self.image.meta.index >= self._snapshot_interval()):
            return
        if self._raft.log.snapshot.index > self.index:
            # The leader's snapshot arrived during the last write. It is written next, and has replaced the log already.
            return
        self._saving, self._log_bytes = True, 0
        image = RaftSnapshot(self._raft.snapshot_at(self.index), self._group.roster, self.store.view)
        self._disk.save_snapshot(image, partial(self._on_snapshot_saved, image))

    def _on_snapshot_saved(self, image: RaftSnapshot, error: Exception | None) -> None:
        if self._stopped:
            return
        self._saving = False
        if error is None:
            if image.meta.index <= self.image.meta.index:
                return
            self.image = image
            self._raft.compact(image.meta, self._slow_entries())
            self._record("snapshot-saved", {"index": image.meta.index, "version": image.view.version})
        self._on_disk_result(error)

    def _snapshot_interval(self) -> int:
        cluster = self.store.view.cluster()
        interval = self._save_every or (cluster.spec.raft.snapshot_interval if cluster is not None else 0)
        return interval or api.defaults.CLUSTER.raft.snapshot_interval

    def _slow_entries(self) -> int | None:
        """Return how many entries stay for slow followers; None: as configured."""
        cluster = self.store.view.cluster()
        if self._save_every or cluster is None:
            return None
        return cluster.spec.raft.log_entries_for_slow_followers or None
