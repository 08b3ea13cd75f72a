"""A Raft cluster for tests: disks may be slow or lose the last write; messages may be lost, repeated or reordered."""

import random
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from swarmlab.control_plane.raft import (
    ConfigChange,
    ConfigChangeKind,
    EntryKind,
    HardState,
    InitialState,
    LogEntry,
    MemberConfig,
    Message,
    MessageKind,
    Raft,
    RaftId,
    Ready,
    Role,
    SnapshotMeta,
    decode_message,
    encode_message,
)
from swarmlab.control_plane.raft.codec import encode_change

#: Applied state of a member: index and data of every entry with data.
State = tuple[tuple[int, bytes], ...]


def bootstrap_state(members: Sequence[ConfigChange]) -> InitialState:
    """Return the initial state of a new cluster: a log that begins with its members, committed.

    A member that joins later starts with an empty state and gets the log from the leader.
    """
    entries = tuple(
        LogEntry(index=index, term=1, kind=EntryKind.CONFIG, data=encode_change(change))
        for index, change in enumerate(members, 1)
    )
    return InitialState(hard_state=HardState(term=1, commit=len(entries)), entries=entries)


@dataclass
class RaftDiskModel:
    """Data that survives a crash."""

    hard_state: HardState = field(default_factory=HardState)
    snapshot: SnapshotMeta = field(default_factory=SnapshotMeta)
    state: State = ()
    entries: list[LogEntry] = field(default_factory=list)

    def stored(self) -> InitialState:
        return InitialState(hard_state=self.hard_state, snapshot=self.snapshot, entries=tuple(self.entries))

    def has(self, index: int, term: int) -> bool:
        """Return whether the disk has this entry, or a snapshot that covers it."""
        place = index - self.snapshot.index - 1
        return place < 0 or (place < len(self.entries) and self.entries[place].term == term)

    def last(self) -> int:
        return self.snapshot.index + len(self.entries)


@dataclass
class RaftFixture:
    """One member. It is down if `raft` is None."""

    raft_id: RaftId
    config: MemberConfig
    disk: RaftDiskModel
    rng: random.Random
    raft: Raft | None = None
    #: The `Ready` that is not done.
    pending: Ready | None = None
    state: list[tuple[int, bytes]] = field(default_factory=list)
    applied: int = 0
    #: {index: data of a received snapshot}
    arrived: dict[int, State] = field(default_factory=dict)
    #: Its disk writes only when the test calls `finish`.
    is_slow: bool = False


class InFlightMessage(NamedTuple):
    """An encoded message in flight, with the data of its snapshot."""

    sender: RaftId
    to: RaftId
    kind: MessageKind
    data: bytes
    state: State | None


class ClusterObserver:
    """Base class of observers. Each callback does nothing unless it is overridden."""

    def on_start(self, member: RaftFixture) -> None:
        """Called after a member has started from its disk."""

    def on_step(self, member: RaftFixture) -> None:
        """Called after each input of a member, before its `Ready` is read."""

    def on_ready(self, member: RaftFixture, ready: Ready) -> None:
        """Called for each `Ready` of a member."""

    def on_send(self, message: Message) -> None:
        """Called for each message that a member sends."""

    def on_apply(self, member: RaftFixture, entry: LogEntry) -> None:
        """Called for each committed entry that a member applies."""

    def on_restore(self, member: RaftFixture, meta: SnapshotMeta, state: State) -> None:
        """Called after a snapshot has replaced a member's state."""

    def on_read(self, member: RaftFixture, context: bytes) -> None:
        """Called before a read is requested from a member."""


class RaftTestCluster:
    """Members and the messages between them. Nothing happens unless the test calls a method."""

    def __init__(self, seed: int = 0) -> None:
        self.members: dict[RaftId, RaftFixture] = {}
        self.in_flight: list[InFlightMessage] = []
        #: Pairs (sender, receiver) whose messages are lost.
        self.cut: set[tuple[RaftId, RaftId]] = set()
        self._observers: list[ClusterObserver] = []
        self._seed = seed

    def subscribe(self, observer: ClusterObserver) -> None:
        """Add an observer."""
        self._observers.append(observer)

    def bootstrap(self, count: int, **settings: int) -> None:
        """Start the first members."""
        changes = [ConfigChange(ConfigChangeKind.ADD_VOTER, RaftId(raft_id)) for raft_id in range(1, count + 1)]
        stored = bootstrap_state(changes)
        for raft_id in range(1, count + 1):
            disk = RaftDiskModel(hard_state=stored.hard_state, entries=list(stored.entries))
            self._add(RaftId(raft_id), disk, settings)

    def join(self, raft_id: RaftId, **settings: int) -> None:
        """Start a new member with an empty log."""
        self._add(raft_id, RaftDiskModel(), settings)

    def _add(self, raft_id: RaftId, disk: RaftDiskModel, settings: dict[str, int]) -> None:
        config = MemberConfig(raft_id=raft_id, **settings)
        member = RaftFixture(raft_id, config, disk, random.Random(f"{self._seed}/{raft_id}"))
        self.members[raft_id] = member
        self.restart(member)

    # Start and crash

    def restart(self, member: RaftFixture) -> None:
        """Start a member from its disk."""
        member.raft = Raft(member.config, member.disk.stored(), member.rng)
        member.pending = None
        member.state = list(member.disk.state)
        member.applied = member.disk.snapshot.index
        member.arrived = {}
        for observer in self._observers:
            observer.on_start(member)
        self.settle(member)

    def crash(self, member: RaftFixture, *, keep: bool) -> None:
        """Stop a member. `keep`: its pending write reaches the disk. Nothing of it was sent or applied."""
        if keep and member.pending is not None:
            self._write(member, member.pending)
        member.raft = None
        member.pending = None

    # Disks

    def settle(self, member: RaftFixture) -> None:
        """Execute all work of a member; with a slow disk, up to the next write."""
        raft = member.raft
        if raft is None:
            return
        for observer in self._observers:
            observer.on_step(member)
        while member.pending is None:
            ready = raft.ready()
            if ready is None:
                return
            member.pending = ready
            for observer in self._observers:
                observer.on_ready(member, ready)
            self._send(member, ready.eager)
            if member.is_slow and (ready.entries or ready.hard_state or ready.snapshot):
                return
            self._finish(member)

    def finish(self, member: RaftFixture) -> None:
        """Finish the write of a slow disk, and the work that waits for it."""
        if member.pending is not None:
            self._finish(member)
            self.settle(member)

    def _finish(self, member: RaftFixture) -> None:
        ready, raft = member.pending, member.raft
        assert ready is not None
        assert raft is not None
        self._write(member, ready)
        self._send(member, ready.messages)
        if ready.snapshot is not None:
            member.state = list(member.disk.state)
            member.applied = ready.snapshot.index
            for observer in self._observers:
                observer.on_restore(member, ready.snapshot, member.disk.state)
        for entry in ready.committed:
            for observer in self._observers:
                observer.on_apply(member, entry)
            member.applied = entry.index
            if entry.kind == EntryKind.NORMAL and entry.data:
                member.state.append((entry.index, entry.data))
        member.pending = None
        raft.advance(ready)
        for observer in self._observers:
            observer.on_step(member)

    def _write(self, member: RaftFixture, ready: Ready) -> None:
        disk = member.disk
        if ready.snapshot is not None:
            disk.snapshot = ready.snapshot
            disk.state = member.arrived[ready.snapshot.index]
            disk.entries = []
        if ready.hard_state is not None:
            disk.hard_state = ready.hard_state
        if ready.entries:
            first = ready.entries[0].index
            assert disk.snapshot.index < first <= disk.last() + 1, (
                f"member {member.raft_id} writes entry {first} on a disk with {disk.snapshot.index}..{disk.last()}"
            )
            disk.entries[first - disk.snapshot.index - 1 :] = ready.entries

    def compact(self, member: RaftFixture) -> None:
        """Store a snapshot of the applied state."""
        raft = member.raft
        # A received snapshot that is not restored yet is ahead of the applied state.
        if raft is None or member.applied <= raft.log.snapshot.index:
            return
        meta = raft.snapshot_at(member.applied)
        disk = member.disk
        disk.entries = disk.entries[meta.index - disk.snapshot.index :]
        disk.snapshot = meta
        disk.state = tuple(member.state)
        raft.compact(meta)
        self.settle(member)

    # Network

    def _send(self, member: RaftFixture, messages: Iterable[Message]) -> None:
        for message in messages:
            state = None
            if message.kind == MessageKind.SNAPSHOT:
                meta = message.snapshot
                assert meta == member.disk.snapshot, f"member {member.raft_id} sends {meta}, has {member.disk.snapshot}"
                state = member.disk.state
            for observer in self._observers:
                observer.on_send(message)
            data = encode_message(message)
            self.in_flight.append(InFlightMessage(member.raft_id, message.to, message.kind, data, state))

    def deliver(self, place: int, *, keep: bool = False, lose: bool = False) -> None:
        """Deliver a message. `keep` leaves a copy in flight, `lose` drops the message."""
        sent = self.in_flight[place] if keep else self.in_flight.pop(place)
        member = self.members.get(sent.to)
        lost = lose or (sent.sender, sent.to) in self.cut or member is None or member.raft is None
        if sent.state is not None and not keep:
            sender = self.members[sent.sender]
            if sender.raft is not None:
                sender.raft.report_snapshot(sent.to, ok=not lost)
        if member is not None and member.raft is not None and not lost:
            message = decode_message(sent.data)
            if message.snapshot is not None and sent.state is not None:
                member.arrived[message.snapshot.index] = sent.state
            member.raft.step(message)
            self.settle(member)
        if sent.state is not None:
            self.settle(self.members[sent.sender])

    # Requests

    def leaders(self) -> list[RaftFixture]:
        """Return all members in the role of leader, the newest term last."""
        found = [(member.raft.term, member) for member in self.members.values() if is_leading(member) and member.raft]
        return [member for _, member in sorted(found, key=lambda pair: pair[0])]

    def read(self, member: RaftFixture, context: bytes) -> None:
        """Request a read from a member."""
        assert member.raft is not None
        for observer in self._observers:
            observer.on_read(member, context)
        member.raft.read_index(context)
        self.settle(member)


def is_leading(member: RaftFixture) -> bool:
    """Return whether a member is up and in the role of leader."""
    return member.raft is not None and member.raft.role == Role.LEADER
