"""Leader role: replicates the log, advances the commit index, confirms reads and transfers the leadership."""

from collections import deque
from typing import Any

from swarmlab.api.errors import NotFound, Precondition, ProposalDropped
from swarmlab.api.value import Value
from swarmlab.control_plane.raft.config import MemberConfig
from swarmlab.control_plane.raft.log import RaftLog
from swarmlab.control_plane.raft.messages import (
    NO_MEMBER,
    ConfState,
    LogEntry,
    Message,
    MessageKind,
    RaftId,
    ReadReady,
)
from swarmlab.control_plane.raft.outbox import Outbox
from swarmlab.control_plane.raft.progress import FollowerProgress, ReplicationState
from swarmlab.control_plane.raft.quorum import majority_size, majority_value


class PendingReadIndex(Value, frozen=True):
    """A read that the leader has not confirmed yet."""

    reader: RaftId
    context: bytes
    #: The commit index when the read was requested.
    index: int
    #: Number of the heartbeat round that confirms it.
    round: int


class ReadIndexQueue:
    """The reads of one leader's term, without log entries: the ReadIndex protocol (thesis, section 6.4).

    A read is linearizable once a majority has responded to a heartbeat that was sent after the request: then no later
    leader had committed anything at the time of the request. All reads between two rounds share the next round. Rounds
    are numbered, and a response to one also confirms all earlier ones.
    """

    def __init__(self) -> None:
        #: Number of the latest round.
        self.round = 0
        self._waiting: deque[PendingReadIndex] = deque()
        #: Reads from before the first commit of the term. Until then the leader does not have the true commit index.
        self._postponed: list[tuple[RaftId, bytes]] = []

    def add(self, reader: RaftId, context: bytes, commit: int) -> None:
        self._waiting.append(PendingReadIndex(reader=reader, context=context, index=commit, round=self.round + 1))

    def postpone(self, reader: RaftId, context: bytes) -> None:
        """Add a read that was requested before the term's first commit."""
        self._postponed.append((reader, context))

    def resume(self, commit: int) -> None:
        """Queue the postponed reads, since the term has its first commit."""
        for reader, context in self._postponed:
            self.add(reader, context, commit)
        self._postponed.clear()

    def begin_round(self) -> bool:
        """Start a round of heartbeats if a read needs one. Return whether it did."""
        if self._waiting and self._waiting[-1].round > self.round:
            self.round += 1
            return True
        return False

    def pop_confirmed(self, round_: int) -> list[PendingReadIndex]:
        """Remove and return the reads that this round confirms, oldest first."""
        confirmed = []
        while self._waiting and self._waiting[0].round <= round_:
            confirmed.append(self._waiting.popleft())
        return confirmed


class Leader:
    """One leader in one term.

    All its messages may be sent before its own write is durable (thesis, section 10.2.1): its term was durable when it
    was elected, and its own copy of an entry counts only once that is durable. So all of them are eager.
    """

    def __init__(
        self,
        config: MemberConfig,
        term: int,
        log: RaftLog,
        members: ConfState,
        outbox: Outbox,
        reads: list[ReadReady],
    ) -> None:
        self._config = config
        self._term = term
        self._log = log
        self._outbox = outbox
        self._own_reads = reads
        self._members = members
        #: Replication progress of each other member.
        self.others: dict[RaftId, FollowerProgress] = {}
        self._reads = ReadIndexQueue()
        self._heartbeat_elapsed = 0
        #: The member that takes over, and the ticks since the transfer began.
        self.transferee = NO_MEMBER
        self._transfer_elapsed = 0
        #: Whether an entry of this term is committed. Then all earlier entries are committed too.
        self.has_committed = False
        self.reconfigure(members)

    def reconfigure(self, members: ConfState) -> None:
        self._members = members
        old = self.others
        self.others = {
            member: old.get(member) or FollowerProgress(self._log.last + 1)
            for member in sorted((*members.voters, *members.learners))
            if member != self._config.raft_id
        }
        if self.transferee not in members.voters:
            self.transferee = NO_MEMBER

    # Time

    def tick(self) -> bool:
        """Count a tick. Return False if the leader must step down, since no quorum has responded in time."""
        for other in self.others.values():
            other.silent_ticks += 1
        if self.transferee:
            self._transfer_elapsed += 1
            if self._transfer_elapsed >= self._config.election_ticks:
                self.transferee = NO_MEMBER
        if self._config.check_quorum and not self._is_quorum_active():
            return False
        self._heartbeat_elapsed += 1
        if self._heartbeat_elapsed >= self._config.heartbeat_ticks:
            self._send_heartbeats()
        return True

    def _is_quorum_active(self) -> bool:
        limit = self._config.election_ticks
        active = sum(
            voter == self._config.raft_id or self.others[voter].silent_ticks < limit for voter in self._members.voters
        )
        return active >= majority_size(self._members.voters)

    def _send_heartbeats(self) -> None:
        self._heartbeat_elapsed = 0
        context = self._reads.round.to_bytes(8, "big")
        for member, other in self.others.items():
            match, commit = other.match, min(other.match, self._log.commit)
            log_term = self._log.term(match) or 0
            self._send(MessageKind.HEARTBEAT, member, index=match, log_term=log_term, commit=commit, context=context)

    # What to send

    def send_due(self) -> None:
        """Send what is due: entries, the commit index, and heartbeats that confirm reads."""
        if self._reads.begin_round():
            self._send_heartbeats()
            self._confirm()
        #: {next index: entries and their size in bytes}. Most followers need the same entries, so they share a batch.
        batches: dict[int, tuple[tuple[LogEntry, ...], int]] = {}
        for member, other in self.others.items():
            while self._needs_append(other):
                self._append(member, other, batches)

    def _needs_append(self, other: FollowerProgress) -> bool:
        if other.state == ReplicationState.PROBE:
            return not other.is_paused
        if other.state == ReplicationState.SNAPSHOT:
            return False
        if other.is_due:
            return True
        log = self._log
        if other.next > log.last:
            return other.sent_commit < log.commit
        return not other.is_full(self._config.max_inflight, self._config.max_inflight_bytes)

    def _append(
        self, member: RaftId, other: FollowerProgress, batches: dict[int, tuple[tuple[LogEntry, ...], int]]
    ) -> None:
        log = self._log
        previous = other.next - 1
        previous_term = log.term(previous)
        if previous_term is None:
            self._send_snapshot(member, other)
            return
        batch = batches.get(other.next)
        if batch is None:
            batch = batches[other.next] = (
                log.batch(other.next, self._config.max_entries_bytes) if other.next <= log.last else ((), 0)
            )
        entries, size = batch
        if other.is_full(self._config.max_inflight, self._config.max_inflight_bytes):
            entries, size = (), 0
        self._send(
            MessageKind.APPEND, member, index=previous, log_term=previous_term, entries=entries, commit=log.commit
        )
        last = previous + len(entries)
        other.sent_commit = min(log.commit, last)
        other.on_sent(last, size)

    def _send_snapshot(self, member: RaftId, other: FollowerProgress) -> None:
        if other.silent_ticks >= self._config.election_ticks:
            # The member may be down, and a snapshot is large. Its next response to a heartbeat triggers another try.
            other.probe()
            other.is_paused = True
            return
        snapshot = self._log.snapshot
        other.await_snapshot(snapshot.index)
        self._send(MessageKind.SNAPSHOT, member, snapshot=snapshot)

    def _send(self, kind: MessageKind, to: RaftId, **fields: Any) -> None:
        self._outbox.add(kind, to, self._term, is_eager=True, **fields)

    # Responses

    def handle_response(self, message: Message) -> None:
        """Handle a response, or a follower's request for a read index."""
        if message.kind == MessageKind.READ_INDEX:
            self.read(message.sender, message.context)
            return
        other = self.others.get(message.sender)
        if other is None:
            return
        other.silent_ticks = 0
        if message.kind == MessageKind.APPEND_ANSWER:
            if message.reject:
                following = self._log.last_at_most(message.hint, message.hint_term)[0] + 1
                other.on_rejected(message.index, following)
            elif other.on_accepted(message.index):
                self.advance_commit()
                if message.sender == self.transferee:
                    self._send_timeout_now()
        elif message.kind == MessageKind.HEARTBEAT_ANSWER:
            other.on_heartbeat_response(self._log.last)
            round_ = int.from_bytes(message.context, "big")
            if round_ > other.read_round:
                other.read_round = round_
                self._confirm()

    def report_unreachable(self, member: RaftId) -> None:
        other = self.others.get(member)
        if other is not None and other.state == ReplicationState.REPLICATE:
            other.probe()

    def report_snapshot(self, member: RaftId, ok: bool) -> None:
        other = self.others.get(member)
        if other is None or other.state != ReplicationState.SNAPSHOT:
            return
        if not ok:
            other.snapshot_index = 0
        other.probe()
        # Wait for the response to the snapshot or to the next heartbeat. Probing now would only send the snapshot
        # again.
        other.is_paused = True

    # Commit

    def advance_commit(self) -> None:
        """Commit the entries that a majority has stored, if the last of them is of this term (paper, section 5.4.2).

        An entry of an earlier term is committed only together with a later one of this term. Without it, a majority may
        have stored the entry, and a leader that lacks it can still replace it (figure 8).
        """
        log = self._log
        index = majority_value(self._members.voters, self._match)
        if index > log.commit and log.term(index) == self._term:
            log.commit = index
            if not self.has_committed:
                self.has_committed = True
                self._reads.resume(index)

    def _match(self, voter: RaftId) -> int:
        return self._log.stable if voter == self._config.raft_id else self.others[voter].match

    # Reads

    def read(self, reader: RaftId, context: bytes) -> None:
        """Confirm the leadership for a read of any member, this one included."""
        if self.has_committed:
            self._reads.add(reader, context, self._log.commit)
        else:
            self._reads.postpone(reader, context)

    def _confirm(self) -> None:
        for read in self._reads.pop_confirmed(majority_value(self._members.voters, self._round)):
            if read.reader == self._config.raft_id:
                self._own_reads.append(ReadReady(context=read.context, index=read.index))
            else:
                self._send(MessageKind.READ_INDEX_ANSWER, read.reader, index=read.index, context=read.context)

    def _round(self, voter: RaftId) -> int:
        return self._reads.round if voter == self._config.raft_id else self.others[voter].read_round

    # Transfer

    def transfer(self, to: RaftId) -> None:
        """Transfer the leadership. Proposals are dropped until that is done or an election timeout has passed.

        Raises:
            NotFound: It is no voter.
            Precondition: It leads already.
        """
        if to == self._config.raft_id:
            raise Precondition(f"raft member {to} leads already")
        if to not in self._members.voters:
            raise NotFound(f"raft member {to} is no voter, want one of {list(self._members.voters)}")
        self.transferee = to
        self._transfer_elapsed = 0
        self._send_timeout_now()

    def _send_timeout_now(self) -> None:
        if self.transferee and self.others[self.transferee].match == self._log.last:
            self._send(MessageKind.TIMEOUT_NOW, self.transferee)

    def step_down(self) -> None:
        """Let the most up-to-date voter start an election, since this leader was removed from the voters."""
        if self._members.voters:
            successor = max(self._members.voters, key=lambda voter: (self.others[voter].match, -voter))
            self._send(MessageKind.TIMEOUT_NOW, successor)

    def check_proposal(self, size: int) -> None:
        """Check whether the leader accepts a proposal of this size.

        Raises:
            ProposalDropped: A transfer of the leadership is running, or too many bytes are uncommitted.
        """
        if self.transferee:
            raise ProposalDropped(f"leadership is being handed over to raft member {self.transferee}")
        waiting = self._log.bytes_after(self._log.commit)
        if waiting and waiting + size > self._config.max_uncommitted_bytes:
            raise ProposalDropped(
                f"{waiting} bytes of proposals wait to be committed, {size} more go over"
                f" {self._config.max_uncommitted_bytes}"
            )
