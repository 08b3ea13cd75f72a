"""Raft state machine of one member."""

import random
from collections.abc import Mapping

from swarmlab.api.errors import NotLeader, ProposalDropped
from swarmlab.control_plane.raft.codec import encode_change
from swarmlab.control_plane.raft.config import MemberConfig
from swarmlab.control_plane.raft.follower import Follower
from swarmlab.control_plane.raft.leader import Leader
from swarmlab.control_plane.raft.log import RaftLog
from swarmlab.control_plane.raft.membership import Memberships, check_change
from swarmlab.control_plane.raft.messages import (
    NO_MEMBER,
    ConfigChange,
    ConfState,
    EntryKind,
    HardState,
    InitialState,
    LogEntry,
    Message,
    MessageKind,
    RaftId,
    ReadReady,
    Ready,
    Role,
    SnapshotMeta,
)
from swarmlab.control_plane.raft.outbox import Outbox
from swarmlab.control_plane.raft.progress import FollowerProgress
from swarmlab.control_plane.raft.quorum import VoteResult, count_votes

#: `Message.context` of a vote request after a transfer: members grant it although they have a recent leader.
TRANSFER = b"transfer"
#: Length of the prefix of `Message.context` that separates a follower's reads from those before its restart.
_INCARNATION_BYTES = 8

_FROM_LEADER = {MessageKind.APPEND, MessageKind.HEARTBEAT, MessageKind.SNAPSHOT}


class Raft:
    """One member of a Raft group (Ongaro and Ousterhout, 2014; Ongaro's thesis for details that the paper omits).

    The driver calls `tick` at regular intervals, `step` for each message, and the methods that propose. Then it calls
    `ready`, executes the result in the given order, and passes it to `advance`. Only one `Ready` may be pending.

    The first members of a cluster start from an `InitialState` whose snapshot or log names them. A member that joins
    starts from an empty one and waits for the leader.
    """

    def __init__(self, config: MemberConfig, stored: InitialState, rng: random.Random) -> None:
        """Start from the stored state.

        Args:
            config: Settings of this member.
            stored: State on the member's disk.
            rng: For election timeouts; not shared with other members.

        Raises:
            StateError: The stored state is inconsistent.
        """
        self._config = config
        self._rng = rng
        #: Only this member changes it.
        self.log = RaftLog(stored)
        self._memberships = Memberships(stored.snapshot.index, stored.snapshot.members, stored.entries)
        #: Number of this member.
        self.raft_id = config.raft_id
        #: The current term; may not be durable yet.
        self.term = stored.hard_state.term
        self._vote = stored.hard_state.vote
        #: The hard state last given to the driver, and the one that is durable.
        self._sent_hard_state = stored.hard_state
        self._durable = stored.hard_state
        self.role = Role.FOLLOWER
        #: The leader of the current term, or NO_MEMBER if it is unknown.
        self.leader = NO_MEMBER
        self._leader_role: Leader | None = None
        #: {voter: whether it granted this candidate its vote}
        self._votes: dict[RaftId, bool] = {}
        #: The last term in which this member withdrew as a pre-candidate.
        self._withdrawal_term: int | None = None
        self._election_elapsed = 0
        self._election_timeout = 0
        self._draw_timeout()
        self._incarnation = rng.getrandbits(8 * _INCARNATION_BYTES).to_bytes(_INCARNATION_BYTES, "big")
        self._outbox = Outbox(config.raft_id)
        self._follower_role = Follower(self.log, self._memberships, self._outbox)
        self._reads: list[ReadReady] = []
        self._reported = (self.leader, self.role, self.term)
        #: The `Ready` that the driver is executing.
        self._pending: Ready | None = None

    # State

    @property
    def members(self) -> ConfState:
        """The membership in force: that of the last change in the log, committed or not. Empty before the first one."""
        return self._memberships.newest

    @property
    def committed_members(self) -> ConfState:
        """The membership that no later leader can undo."""
        return self._memberships.at(self.log.commit)

    @property
    def is_transferring(self) -> bool:
        """Whether this member leads, and drops proposals since it transfers the leadership."""
        return self._leader_role is not None and self._leader_role.transferee != NO_MEMBER

    @property
    def log_size(self) -> int:
        """Number of entries after the newest snapshot."""
        return self.log.last - self.log.snapshot.index

    @property
    def has_lost_log(self) -> bool:
        """Whether a leader has shown that this member lacks entries that it has acknowledged.

        Its vote could lose committed entries, so it ignores all further input (thesis, section 3.8).
        """
        return self._follower_role.has_lost_log

    def progress(self) -> Mapping[RaftId, FollowerProgress]:
        """Return the replication progress of each other member. Empty if this member does not lead."""
        return self._leader_role.others if self._leader_role else {}

    def snapshot_at(self, index: int) -> SnapshotMeta:
        """Return the metadata for a snapshot of the state right after the entry at `index`.

        `index` must be committed and not before the newest snapshot.
        """
        low, high = self.log.snapshot.index, self.log.commit
        assert low <= index <= high, f"a snapshot at {index}, want one from {low} to {high}"
        term = self.log.term(index)
        assert term is not None, f"the log lacks entry {index} between snapshot {low} and commit {high}"
        return SnapshotMeta(index=index, term=term, members=self._memberships.at(index))

    # Input

    def tick(self) -> None:
        """Count a tick: start an election or step down if a timeout has passed."""
        if self._leader_role is not None:
            if not self._leader_role.tick():
                self._become_follower(self.term, NO_MEMBER)
            return
        self._election_elapsed += 1
        # A sole voter needs no timeout, since there is no other leader.
        if self._election_elapsed >= self._election_timeout or self.members.voters == (self.raft_id,):
            self._election_elapsed = 0
            self.leader = NO_MEMBER
            self.campaign()

    def campaign(self) -> None:
        """Start an election now, unless this member leads or has no vote."""
        if self.role == Role.LEADER or not self._can_lead():
            return
        if self._config.pre_vote:
            self._start_election(Role.PRE_CANDIDATE)
        else:
            self._start_election(Role.CANDIDATE)

    def propose(self, data: bytes) -> int:
        """Append an entry and return its index. It is committed if it comes back in `committed` with the current term.

        Raises:
            NotLeader: Another member leads, or none; see `leader`. The error has no address, since Raft does not store
                any.
            ProposalDropped: A transfer of the leadership is running, or too many bytes are uncommitted.
        """
        return self._propose(EntryKind.NORMAL, data)

    def propose_change(self, change: ConfigChange) -> int:
        """Append a change of the membership and return its index. It is in force at once.

        Raises:
            NotLeader: Another member leads, or none.
            ProposalDropped: No entry of this term is committed yet, another change is not applied yet, or as for
                `propose`.
            InvalidSpec, NotFound, AlreadyExists, Precondition: The change is invalid, see `check_change`.
        """
        if self._leader_role is None:
            raise NotLeader
        if not self._leader_role.has_committed:
            raise ProposalDropped(f"no entry of term {self.term} is committed yet, so the members cannot change")
        if self._memberships.newest_index > self.log.applied:
            raise ProposalDropped(f"the change of members at {self._memberships.newest_index} is not applied yet")
        check_change(self.members, change)
        return self._propose(EntryKind.CONFIG, encode_change(change))

    def _propose(self, kind: EntryKind, data: bytes) -> int:
        if self._leader_role is None:
            raise NotLeader
        self._leader_role.check_proposal(len(data))
        return self._append(kind, data)

    def _append(self, kind: EntryKind, data: bytes) -> int:
        entry = LogEntry(self.log.last + 1, self.term, kind, data)
        self.log.append((entry,))
        if kind == EntryKind.CONFIG:
            self._memberships.append((entry,))
            assert self._leader_role is not None
            self._leader_role.reconfigure(self.members)
            # With one voter less, the existing copies may already be a majority.
            self._leader_role.advance_commit()
        return entry.index

    def read_index(self, context: bytes) -> None:
        """Request a linearizable read. A `ReadReady` with `context` returns the index that must be applied first.

        The response may get lost. The driver should retry after a timeout, with another context.

        Raises `NotLeader` if no leader is known.
        """
        if self._leader_role is not None:
            self._leader_role.read(self.raft_id, context)
        elif self.leader == NO_MEMBER:
            raise NotLeader
        else:
            self._outbox.add(MessageKind.READ_INDEX, self.leader, self.term, context=self._incarnation + context)

    def transfer(self, to: RaftId) -> None:
        """Transfer the leadership to another voter, as soon as that has the whole log.

        Raises:
            NotLeader: Another member leads, or none.
            NotFound, Precondition: The member has no vote, or leads already.
        """
        if self._leader_role is None:
            raise NotLeader
        self._leader_role.transfer(to)

    def report_unreachable(self, raft_id: RaftId) -> None:
        """Report that messages to a member were probably lost."""
        if self._leader_role is not None:
            self._leader_role.report_unreachable(raft_id)

    def report_snapshot(self, raft_id: RaftId, ok: bool) -> None:
        """Report whether the data of a SNAPSHOT message arrived. Until then nothing else is sent to that member."""
        if self._leader_role is not None:
            self._leader_role.report_snapshot(raft_id, ok)

    def compact(self, meta: SnapshotMeta, keep: int | None = None) -> None:
        """Compact the log, since a snapshot up to `meta.index` is durable. Some entries stay for slow followers.

        A snapshot that is older than the newest one changes nothing. `keep` is the number of entries that stay; None:
        that of the configuration.
        """
        if meta.index <= self.log.snapshot.index:
            return
        assert meta.index <= self.log.applied, f"a snapshot at {meta.index}, but {self.log.applied} is applied"
        assert meta.term == self.log.term(meta.index), f"a snapshot at {meta.index} with a wrong term, {meta.term}"
        self.log.compact(meta, self._config.slow_entries if keep is None else keep)
        self._memberships.compact(meta.index)

    # Output

    def ready(self) -> Ready | None:
        """Return the next work for the driver, or None. Only one `Ready` may be pending."""
        assert self._pending is None, "ready() before advance() of the last one"
        leader_role = self._leader_role
        if leader_role is not None:
            leader_role.send_due()
            if self.raft_id not in self.members.voters and self.log.commit >= self._memberships.newest_index:
                # This leader's removal is committed, and the others get the commit index (thesis, section 4.2.2).
                leader_role.step_down()
                self._become_follower(self.term, NO_MEMBER)
        log = self.log
        pending_snapshot = self._follower_role.pending_snapshot
        entries = log.between(log.stable, log.last) if log.stable < log.last else ()
        hard_state = None
        # The commit index alone needs no write: after a restart the leader sends it again.
        if (
            self.term != self._sent_hard_state.term
            or self._vote != self._sent_hard_state.vote
            or ((entries or pending_snapshot) and log.commit != self._sent_hard_state.commit)
        ):
            hard_state = self._sent_hard_state = HardState(self.term, self._vote, log.commit)
        committed: tuple[LogEntry, ...] = ()
        if pending_snapshot is None and log.applied < log.commit:
            committed = log.between(log.applied, log.commit)
        status = (self.leader, self.role, self.term)
        if not (
            entries
            or committed
            or self._outbox
            or self._reads
            or hard_state is not None
            or pending_snapshot is not None
            or status != self._reported
        ):
            return None
        self._reported = status
        self._pending = Ready(
            hard_state=hard_state,
            entries=entries,
            snapshot=pending_snapshot,
            committed=committed,
            eager=tuple(self._outbox.eager),
            messages=tuple(self._outbox.after_write),
            reads=tuple(self._reads),
            leader=self.leader,
            role=self.role,
            term=self.term,
        )
        self._outbox.clear()
        self._reads.clear()
        return self._pending

    def advance(self, ready: Ready) -> None:
        """Confirm that all work of `ready` is done: it is durable, sent and applied."""
        assert ready is self._pending, "advance() with another Ready than the last"
        self._pending = None
        log = self.log
        if ready.snapshot is not None:
            log.applied = max(log.applied, ready.snapshot.index)
            if ready.snapshot is self._follower_role.pending_snapshot:
                self._follower_role.pending_snapshot = None
        if ready.committed:
            log.applied = max(log.applied, ready.committed[-1].index)
        log.mark_stable(ready.entries)
        if ready.hard_state is not None:
            self._durable = ready.hard_state
        if self._leader_role is not None:
            self._leader_role.advance_commit()
        elif self.role == Role.CANDIDATE:
            self._vote_for_itself()

    # Messages

    def step(self, message: Message) -> None:
        """Handle a message. Messages for other members are ignored, and so are outdated ones."""
        if message.to != self.raft_id or self._follower_role.has_lost_log:
            return
        if message.term < self.term:
            self._answer_stale(message)
            return
        kind = message.kind
        if message.term > self.term and not self._handle_later_term(message):
            return
        if kind == MessageKind.APPEND_ANSWER or kind == MessageKind.HEARTBEAT_ANSWER or kind == MessageKind.READ_INDEX:
            if self._leader_role is not None:
                self._leader_role.handle_response(message)
        elif kind in _FROM_LEADER:
            self._handle_leader_message(message)
        elif kind in (MessageKind.PRE_VOTE, MessageKind.VOTE):
            self._answer_vote(message)
            if self.role == Role.PRE_CANDIDATE and message.term > self.term:
                self._break_pre_vote_tie(message)
        elif kind == MessageKind.PRE_VOTE_ANSWER:
            if self.role == Role.PRE_CANDIDATE and (message.reject or message.term > self.term):
                self._record_vote(message.sender, not message.reject)
        elif kind == MessageKind.VOTE_ANSWER:
            if self.role == Role.CANDIDATE:
                self._record_vote(message.sender, not message.reject)
        elif kind == MessageKind.TIMEOUT_NOW:
            if self.role != Role.LEADER and self._can_lead():
                self._start_election(Role.CANDIDATE, TRANSFER)
        elif message.context.startswith(self._incarnation):
            self._reads.append(ReadReady(context=message.context[_INCARNATION_BYTES:], index=message.index))

    def _answer_stale(self, message: Message) -> None:
        """Reply to a message of an earlier term if the sender needs the current term."""
        if message.kind in _FROM_LEADER:
            # Otherwise a member that increased its term alone could neither follow nor win an election (check quorum).
            self._outbox.add(MessageKind.APPEND_ANSWER, message.sender, self.term, index=message.index, reject=True)
        elif message.kind == MessageKind.PRE_VOTE:
            self._outbox.add(MessageKind.PRE_VOTE_ANSWER, message.sender, self.term, reject=True)
        elif message.kind == MessageKind.VOTE:
            self._outbox.add(MessageKind.VOTE_ANSWER, message.sender, self.term, reject=True)

    def _handle_later_term(self, message: Message) -> bool:
        """Handle the term of a message with a later one. Return whether to handle the message itself."""
        kind = message.kind
        if kind in (MessageKind.PRE_VOTE, MessageKind.VOTE):
            if message.context != TRANSFER and self._has_recent_leader(kind):
                return False
            if kind == MessageKind.VOTE:
                self._become_follower(message.term, NO_MEMBER)
            return True
        if kind == MessageKind.PRE_VOTE_ANSWER and not message.reject:
            # A granted pre-vote carries the term of the planned election, which has not begun.
            return message.term == self.term + 1
        self._become_follower(message.term, message.sender if kind in _FROM_LEADER else NO_MEMBER)
        return True

    def _has_recent_leader(self, kind: MessageKind) -> bool:
        """Return whether a leader was active recently, so that vote requests are ignored (thesis, section 4.2.3)."""
        if kind == MessageKind.VOTE and not self._config.check_quorum:
            return False
        if self.role == Role.LEADER:
            return True
        return self.leader != NO_MEMBER and self._election_elapsed < self._config.election_ticks

    def _handle_leader_message(self, message: Message) -> None:
        assert self.role != Role.LEADER, f"members {self.raft_id} and {message.sender} both lead term {self.term}"
        if self.role != Role.FOLLOWER:
            self._become_follower(self.term, message.sender)
        self.leader = message.sender
        self._election_elapsed = 0
        self._follower_role.handle(message)

    # Elections

    def _draw_timeout(self) -> None:
        ticks = self._config.election_ticks
        self._election_timeout = ticks + self._rng.randrange(ticks)

    def _become_follower(self, term: int, leader: RaftId) -> None:
        if term != self.term:
            self.term = term
            self._vote = NO_MEMBER
        if self.role != Role.FOLLOWER:
            self.role = Role.FOLLOWER
            self._election_elapsed = 0
        self.leader = leader
        self._leader_role = None
        self._votes.clear()
        self._draw_timeout()

    def _can_lead(self) -> bool:
        """Return whether this member is a voter, or was one before a change that may not be committed.

        Example: 1 and 2 vote. 2 leads, removes itself, and stops before 1 has that entry. Then 1 is the only voter in
        the newest membership, but cannot win against the longer log of 2. So 2 must lead once more, although it is no
        longer a member, until the entry is committed (thesis, section 4.2.2).
        """
        here = self.raft_id
        is_voter = here in self.members.voters or here in self._memberships.at(self.log.commit).voters
        return is_voter and not self.has_lost_log

    def _start_election(self, role: Role, context: bytes = b"") -> None:
        self.role = role
        self.leader = NO_MEMBER
        self._votes.clear()
        self._election_elapsed = 0
        self._draw_timeout()
        if role == Role.CANDIDATE:
            self.term += 1
            self._vote = self.raft_id
            self._request_votes(MessageKind.VOTE, self.term, context)
        else:
            self._request_votes(MessageKind.PRE_VOTE, self.term + 1)
            self._record_vote(self.raft_id, True)

    def _request_votes(self, kind: MessageKind, term: int, context: bytes = b"") -> None:
        """Ask each other voter that has not answered yet."""
        for voter in self.members.voters:
            if voter != self.raft_id and voter not in self._votes:
                self._outbox.add(kind, voter, term, index=self.log.last, log_term=self.log.last_term, context=context)

    def _break_pre_vote_tie(self, pre_vote: Message) -> None:
        """Keep one of two pre-candidates: the one with the newer log, or else with the lower number.

        If both became candidates, each would vote for itself, and the cluster would wait for another election timeout.
        """
        rival = (pre_vote.log_term, pre_vote.index, -pre_vote.sender)
        own = (self.log.last_term, self.log.last, -self.raft_id)
        if own > rival:
            # Voters that still had a recent leader have ignored the first request.
            self._request_votes(MessageKind.PRE_VOTE, self.term + 1)
        elif self._withdrawal_term != self.term:
            # Only once in a term, since the rival may be cut off from a majority that this member reaches.
            self._withdrawal_term = self.term
            self._become_follower(self.term, NO_MEMBER)

    def _vote_for_itself(self) -> None:
        """Count this member's own vote if it is durable. Otherwise a restart could grant a second vote."""
        if self._durable.term == self.term and self._durable.vote == self.raft_id and self.raft_id not in self._votes:
            self._record_vote(self.raft_id, True)

    def _answer_vote(self, message: Message) -> None:
        is_pre = message.kind == MessageKind.PRE_VOTE
        is_free = (
            self._vote == message.sender
            or (self._vote == NO_MEMBER and self.leader == NO_MEMBER)
            # A pre-vote for a later term does not use the vote of this one.
            or (is_pre and message.term > self.term)
        )
        granted = is_free and self.log.is_matched_by(message.index, message.log_term)
        if granted and not is_pre:
            self._vote = message.sender
            self._election_elapsed = 0
        self._outbox.add(
            MessageKind.PRE_VOTE_ANSWER if is_pre else MessageKind.VOTE_ANSWER,
            message.sender,
            message.term if granted else self.term,
            reject=not granted,
        )

    def _record_vote(self, voter: RaftId, granted: bool) -> None:
        self._votes.setdefault(voter, granted)
        result = count_votes(self.members.voters, self._votes)
        if result == VoteResult.LOST:
            self._become_follower(self.term, NO_MEMBER)
        elif result == VoteResult.WON and self.role == Role.PRE_CANDIDATE:
            self._start_election(Role.CANDIDATE)
        elif result == VoteResult.WON:
            self._become_leader()

    def _become_leader(self) -> None:
        self.role = Role.LEADER
        self.leader = self.raft_id
        self._votes.clear()
        self._leader_role = Leader(self._config, self.term, self.log, self.members, self._outbox, self._reads)
        # Entries of earlier terms are committed only with one of this term, so the term begins with an empty entry.
        self._append(EntryKind.NORMAL, b"")
