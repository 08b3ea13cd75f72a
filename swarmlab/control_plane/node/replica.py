"""Replica: one manager's member of the Raft group. Its log keeps the stores of all managers equal."""

import random
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Any

from swarmlab import api
from swarmlab.control_plane.node.address_book import AddressBook
from swarmlab.control_plane.node.leader_term import Answer, LeaderTerm, LinearizableReads
from swarmlab.control_plane.node.pipeline import Pipeline
from swarmlab.control_plane.node.ports import MessageTransport, RaftStorage
from swarmlab.control_plane.node.raft_cluster import (
    OTHER_HISTORY,
    REMOVED,
    JoinCallback,
    MembershipChangeQueue,
    MessageOrigin,
    RaftCluster,
    ReplicaConfig,
    ReplicaStatus,
    is_response,
)
from swarmlab.control_plane.node.raft_snapshot import MemberList, RaftMember, RaftSnapshot, RecoveredState
from swarmlab.control_plane.raft import (
    NO_MEMBER,
    ConfigChangeKind,
    EntryKind,
    InitialState,
    LogEntry,
    MemberConfig,
    Message,
    MessageKind,
    Raft,
    RaftId,
    Ready,
)
from swarmlab.control_plane.raft.codec import decode_change
from swarmlab.framework.store import Entry, Snapshot, Store

#: Largest entry: SwarmKit's limit of a transaction.
MAX_ENTRY_BYTES = 3 << 19
#: Maximum age, in heartbeats, of the last contact with the others when a member is removed.
FRESH_HEARTBEATS = 3
#: Election timeouts without a leader after which a learner checks whether it is still a member.
LEARNER_CHECK_ELECTIONS = 3
#: Election timeouts in which each member without a leader sends a message.
RECENT_ELECTIONS = 3

_FROM_LEADER = frozenset({MessageKind.APPEND, MessageKind.HEARTBEAT, MessageKind.SNAPSHOT})

Record = Callable[[str, Mapping[str, Any]], None]


class Replica:
    """Raft, store and membership of one manager, driven by messages, ticks and results of the disk.

    It is the store's `Proposer`: an entry is final when a majority has it. Committed entries of other members are
    applied to the store, so every member's store has the same versions. All calls are made on one thread; effects of a
    callback follow after it has returned.

    Proposals that arrive during a write are written together next. `Pipeline` defines the order of all further steps.

    If the disk fails, the replica stops for good and sends nothing more, so that the others elect another leader.
    Pending proposals fail with ProposalUnknown, later ones with ProposalDropped.

    Args:
        soon: Calls a function later, after further proposals of the same loop iteration, so that one write and one
            message to each follower contain all of them. By default, each proposal is processed at once.
    """

    def __init__(
        self,
        config: ReplicaConfig,
        recovered: RecoveredState,
        rng: random.Random,
        disk: RaftStorage,
        wire: MessageTransport,
        record: Record = lambda *_: None,
        soon: Callable[[Callable[[], None]], object] = lambda action: action(),
    ) -> None:
        self.max_entry_bytes: int | None = MAX_ENTRY_BYTES
        self.member = recovered.member
        self._config = config
        self._wire = wire
        self._record = record
        self._soon = soon
        #: Whether a call of `_process_proposals` is scheduled.
        self._is_scheduled = False
        #: Where the transport reaches the other members.
        self.addresses = AddressBook(self.member.raft_id, RECENT_ELECTIONS * config.election_ticks, wire.disconnect)
        self._group = RaftCluster(
            self.member,
            recovered.image,
            self.addresses,
            config.election_ticks,
            FRESH_HEARTBEATS * config.heartbeat_ticks,
        )
        self.addresses.on_appended(recovered.entries)
        self._raft = Raft(
            MemberConfig(
                raft_id=self.member.raft_id,
                election_ticks=config.election_ticks,
                heartbeat_ticks=config.heartbeat_ticks,
                slow_entries=config.slow_entries,
            ),
            InitialState(recovered.hard_state, recovered.image.meta, recovered.entries),
            rng,
        )
        self._subscribers: list[Callable[[ReplicaStatus], None]] = []
        #: Status fields of their last notification.
        self._last_notified: object = None

        self._ticks = 0
        self._is_processing = False
        self._reads = LinearizableReads(self.member.raft_id, 2 * config.election_ticks)
        self._changes = MembershipChangeQueue(self._raft, self._group, rng, record)
        self._pipeline = Pipeline(
            self._raft,
            self._group,
            recovered.image,
            disk,
            wire,
            config.snapshot_every,
            record,
            apply_entry=self._apply_entry,
            on_processed=self._answer_reads,
            on_disk_result=self._on_disk_result,
        )
        self._leader_term = LeaderTerm(self._raft, self._pipeline, config.wedge_ticks, record)
        #: The member that gets the lead as soon as no proposal is pending.
        self._successor = NO_MEMBER
        self._failure: Exception | None = None
        self._removed = False
        self._refusal = ""
        #: Whether it is not started yet, or stopped.
        self.is_stopped = True

    # State

    @property
    def snapshot(self) -> Snapshot:
        """The initial state for its store."""
        return self._pipeline.image.view

    @property
    def is_leader(self) -> bool:
        """Whether it takes proposals."""
        return self._leader_term.term > 0

    @property
    def is_handing_over(self) -> bool:
        """Whether it drops proposals, since it transfers the lead."""
        return self._successor != NO_MEMBER or self._raft.is_transferring

    @property
    def roster(self) -> MemberList:
        """The members, by the applied log."""
        return self._group.roster

    @property
    def leader(self) -> RaftMember | None:
        """The member that leads; None if it is unknown, or if this replica has stopped."""
        leader_id = self._leader_id
        return self._group.roster.get(leader_id) if leader_id == self.member.raft_id else self.addresses.get(leader_id)

    def members(self) -> tuple[RaftMember, ...]:
        """Return all members, sorted by raft id."""
        return self._group.roster.members

    @property
    def voters(self) -> tuple[RaftId, ...]:
        """The members that vote, by the newest change that this one has, committed or not."""
        return self._raft.members.voters

    def managers(self) -> Mapping[api.NodeId, api.ManagerStatus]:
        """Return {node: its status in the group}. Only a leader can detect unreachable members."""
        return self._group.statuses(self._leader_id, self._raft.committed_members.voters, self._ticks)

    def count_reached(self) -> tuple[int, int]:
        """Return how many voters this member reaches, itself included, and the number of all voters."""
        return self._group.count_reached(self.voters, self._ticks), len(self.voters)

    def explain_missing_leader(self) -> str:
        """Return how many managers are reached and needed, and what to do."""
        if self._removed:
            return "this manager is no member of the raft group any more: use another one"
        return self._group.explain_missing_leader(self.voters, self._ticks)

    def status(self) -> ReplicaStatus:
        return ReplicaStatus(
            member=self.member,
            role=self._raft.role,
            term=self._raft.term,
            leader=self.leader,
            is_leader=self.is_leader,
            is_voter=self._is_voter,
            commit=self._raft.log.commit,
            applied=self._pipeline.index,
            log_size=self._raft.log_size,
            failure=str(self._failure or ""),
            removed=self._removed,
            has_lost_log=self._raft.has_lost_log,
            refusal=self._refusal,
        )

    @property
    def _is_voter(self) -> bool:
        return self.member.raft_id in self._raft.committed_members.voters

    @property
    def _leader_id(self) -> RaftId:
        """The leader's raft id. None after a stop: the last known leader may be this replica itself."""
        return NO_MEMBER if self._failure is not None or self._removed else self._raft.leader

    def subscribe(self, on_change: Callable[[ReplicaStatus], None]) -> None:
        """Call `on_change` whenever role, leader, handover, members or failure have changed."""
        self._subscribers.append(on_change)

    # Start, stop and messages

    def start(self, store: Store, lead: Callable[[], None], resign: Callable[[], None]) -> None:
        """Start with a store that has the state `snapshot` and proposes to this replica.

        `lead` is called once the store has everything that was committed in earlier terms. `resign` is called when the
        lead is lost, before pending proposals fail.
        """
        self.is_stopped = False
        self._pipeline.store = store
        self._leader_term.on_become_leader, self._leader_term.on_become_follower = lead, resign
        if self._raft.members.voters == (self.member.raft_id,):
            # Nobody else could be elected, so there is nothing to wait for.
            self._raft.campaign()
        self._process_ready()

    def close(self) -> None:
        """Stop: nothing is sent, written or committed from here on."""
        self._stop(api.ProposalUnknown("the manager was stopped meanwhile"))

    def tick(self) -> None:
        if self.is_stopped:
            return
        self._ticks += 1
        self.addresses.tick()
        self._resign_if_wedged()
        self._raft.tick()
        self._reads.expire(self._ticks)
        for context in self._reads.retry_lost(self._ticks):
            self._request_read_index(context)
        if self._leader_term.term:
            self._changes.promote_learners(self._ticks)
        self._check_membership()
        self._process_ready()

    def receive(self, message: Message, origin: MessageOrigin, image: RaftSnapshot | None = None) -> None:
        """Process a message of another member. A SNAPSHOT message comes with its image.

        Raises:
            Forbidden: The message belongs to another member than that of the origin's node.
            NotFound: The sender is no member any more, and has to pass this error to `on_removed`.
            Precondition: The message is for another member, or this replica has stopped.
        """
        self._group.check_sender(message, origin, self._record)
        # Also if the message is for an earlier or later member of this node: the sender may be the only way back.
        self.addresses.confirm(message.sender, origin.node_id or api.NodeId(""), origin.addr)
        if message.to != self.member.raft_id:
            raise api.Precondition(
                f"received a message for member {message.to:x}, this is member {self.member.raft_id:x}"
            )
        if message.kind in _FROM_LEADER and message.sender != self._raft.leader:
            self._check_new_leader(message, origin)
        if self.is_stopped:
            raise api.Precondition(self._refusal or f"member {message.to:x} has stopped")
        if image is not None:
            if message.snapshot != image.meta:
                return
            self._pipeline.receive_snapshot(image)
        if message.addresses:
            self.addresses.on_reported(message.addresses)
        self._raft.step(message)
        if self._raft.has_lost_log:
            self._end_membership("log-lost", "")
            return
        if message.sender == self._raft.leader or is_response(message):
            self._group.record_contact(message.sender, self._ticks)
        self._process_ready()

    def _check_new_leader(self, message: Message, origin: MessageOrigin) -> None:
        """Stop if another member leads although this one is the only voter: then the two logs have parted."""
        is_late = message.term < self._raft.term and self._group.roster.get(message.sender) is not None
        if self.voters == (self.member.raft_id,) and not is_late:
            self._end_membership(
                "other-history",
                f"node {origin.node_id} leads another history of the cluster: by the log here, which may be an old "
                "copy, this node is the only manager",
            )

    def report_unreachable(self, raft_id: RaftId) -> None:
        if not self.is_stopped:
            self._raft.report_unreachable(raft_id)
            self._process_ready()

    def report_snapshot(self, raft_id: RaftId, ok: bool) -> None:
        if not self.is_stopped:
            self._raft.report_snapshot(raft_id, ok)
            self._process_ready()

    def on_removed(self, error: str) -> None:
        """Stop if the `NotFound` of another member says that this one is no member any more."""
        if error == REMOVED:
            self._end_membership("expelled", "")
        elif error == OTHER_HISTORY:
            self._end_membership("other-history", error)

    def _end_membership(self, event: str, refusal: str) -> None:
        if not self.is_stopped:
            self._removed, self._refusal = True, refusal
            self._record(event, {"raft_id": self.member.raft_id, **({"error": refusal} if refusal else {})})
            self._stop(api.ProposalUnknown(refusal or REMOVED))

    # Requests

    def propose(self, entry: Entry, done: Callable[[Exception | None], None]) -> None:
        """Commit `entry`, as the store's `Proposer`."""
        if self._failure is not None:
            done(api.ProposalDropped(f"the disk failed: {self._failure}; this manager writes nothing more"))
            return
        if not self._leader_term.term:
            done(self._not_leader())
            return
        if self._successor != NO_MEMBER:
            done(api.ProposalDropped(f"leadership is being handed over to raft member {self._successor}"))
            return
        try:
            log_index = self._raft.propose(entry.data())
        except api.NotLeader:
            done(self._not_leader())
            return
        except api.ProposalDropped as error:
            done(error)
            return
        self._leader_term.add_proposal(log_index, done, self._ticks)
        if not self._is_scheduled:
            self._is_scheduled = True
            self._soon(self._process_proposals)

    def _process_proposals(self) -> None:
        self._is_scheduled = False
        self._process_ready()

    def read(self, done: Answer) -> None:
        """Return, by `done`, a state with everything that was committed before this call. Works on any member.

        Fails with ProposalDropped if no leader confirms the read within two election timeouts.
        """
        if self.is_stopped:
            done(None, self._not_leader())
            return
        self._request_read_index(self._reads.add(done, self._ticks))
        self._process_ready()

    def join(self, node_id: api.NodeId, addr: str, done: JoinCallback, raft_id: RaftId = NO_MEMBER) -> None:
        """Admit that node as a learner. It becomes a voter once it has caught up.

        `raft_id` is the one in the node's log. With it, only the address changes. NO_MEMBER: the node has no log, so a
        member that it was is replaced.

        Fails with
            NotLeader: On a follower.
            NotFound: The raft id was removed, as in `receive`.
            Precondition: The node is to be a worker, or the others would have no quorum without its former member.
        """
        node = self._pipeline.store.view.node(node_id)
        try:
            if not self._leader_term.term:
                raise self._not_leader()
            if not raft_id and node is not None and node.spec.desired_role is api.NodeRole.WORKER:
                raise api.Precondition(f"node {node_id} was demoted, so it cannot join the raft group")
            self._changes.join(node_id, addr, raft_id, done, self._ticks)
        except api.SwarmlabError as error:
            done(None, error)
        self._process_ready()

    def leave(self, raft_id: RaftId, done: Callable[[Exception | None], None]) -> None:
        """Remove that member for good.

        Fails with
            NotLeader: On a follower. Also on a leader that has to remove itself: it transfers the lead first, and the
                next leader has to be called.
            NotFound: It is not a member.
            Precondition: It is the last one, or the others would have no quorum.
        """
        if not self._leader_term.term:
            done(self._not_leader())
            return
        try:
            self._group.check_removable(raft_id, self._raft.members.voters, self._ticks)
        except api.SwarmlabError as error:
            done(error)
            return
        if raft_id == self.member.raft_id:
            self.transfer()
            done(api.NotLeader())
        else:
            self._changes.remove(raft_id, done)
            self._process_ready()

    def transfer(self, among: Collection[api.NodeId] = ()) -> None:
        """Transfer the lead to the reachable voter with the longest log, if any. `among` limits the choice.

        Pending proposals are committed first. Otherwise their result would be unknown.
        """
        others = {member.raft_id for member in self.members() if among and member.node_id not in among}
        matches = {
            raft_id: progress.match
            for raft_id, progress in self._raft.progress().items()
            if raft_id in self.voters and raft_id not in others
        }
        target = self._group.choose_successor(matches, self._ticks)
        if target is not None:
            self._record("transfer", {"to": target, "term": self._raft.term})
            self._successor = target
            self._transfer_if_idle()
            self._process_ready()

    def _transfer_if_idle(self) -> None:
        if self._successor != NO_MEMBER and not self._leader_term.has_pending_proposals:
            successor, self._successor = self._successor, NO_MEMBER
            # The successor may have been removed meanwhile.
            if successor in self.voters:
                self._raft.transfer(successor)

    # Processing

    def _process_ready(self) -> None:
        """Process what Raft emits, until it waits for the disk or for messages."""
        if self._is_processing or self.is_stopped:
            return
        self._is_processing = True
        try:
            while not self.is_stopped:
                if self._leader_term.is_lost:
                    self._resign(api.ProposalUnknown("the leadership was lost meanwhile"))
                self._leader_term.begin_if_caught_up(self._ticks)
                self._transfer_if_idle()
                if self._pipeline.step(self._ticks):
                    continue
                if self._pipeline.is_busy or not (self._leader_term.term and self._changes.propose_next()):
                    break
            self._notify()
        finally:
            self._is_processing = False

    def _answer_reads(self, ready: Ready) -> None:
        """Answer the reads that `ready`, which is processed now, confirms."""
        for read in ready.reads:
            self._reads.confirm(read.context, read.index)
        self._reads.answer(self._pipeline.index, self._pipeline.store.view)

    def _on_disk_result(self, error: Exception | None) -> None:
        """Continue after the disk has finished. Stop if it failed."""
        if error is None:
            self._process_ready()
            return
        self._failure = error
        self._record("disk-failed", {"error": str(error), "term": self._raft.term})
        self._stop(api.ProposalUnknown(f"the disk failed: {error}"))

    def _stop(self, error: Exception) -> None:
        """Stop for good; everything that is pending fails with `error`."""
        self.is_stopped = True
        self._pipeline.stop()
        self._resign(error)
        self._reads.end(error)
        self._notify()

    # Committed entries

    def _apply_entry(self, entry: LogEntry) -> None:
        """Apply a committed entry, in order."""
        if entry.kind is EntryKind.CONFIG:
            self._apply_change(entry)
        elif entry.data:
            done = self._leader_term.pop_proposal(entry.index)
            if done is not None:
                done(None)
            else:
                self._pipeline.store.apply_entry(entry.data)
        self._leader_term.begin_if_caught_up(self._ticks)

    def _apply_change(self, entry: LogEntry) -> None:
        if entry.data:
            change = decode_change(entry.data)
            self._group.apply(change, self._ticks)
            fields = {"kind": change.kind.name.lower(), "raft_id": change.raft_id, "index": entry.index}
            self._record("membership", fields)
            if change.kind is ConfigChangeKind.REMOVE and change.raft_id == self.member.raft_id:
                self._removed = True
                self._stop(api.ProposalUnknown(REMOVED))
        self._changes.on_applied(entry.index)

    def _request_read_index(self, context: bytes) -> None:
        """Request a read index. Without a leader, the request is repeated later."""
        with suppress(api.NotLeader):
            self._raft.read_index(context)

    # Leadership

    def _resign(self, error: Exception) -> None:
        """End the term; pending proposals and changes fail."""
        self._successor = NO_MEMBER
        self._leader_term.end(error)
        self._changes.fail_all(self._not_leader())

    def _resign_if_wedged(self) -> None:
        if self._leader_term.term and self._leader_term.is_wedged(self._ticks):
            self._record("wedged", {"term": self._leader_term.term, "ticks": self._config.wedge_ticks})
            self._leader_term.abandon()
            self._resign(api.ProposalUnknown(f"nothing was committed for {self._config.wedge_ticks} ticks"))
            self.transfer()

    def _check_membership(self) -> None:
        """Send a heartbeat response, which changes nothing, if this is a learner without a leader.

        A removed voter requests votes, and gets the error. A learner requests nothing: 1. Learner 4 is cut off. 2. It
        is removed. 3. The network heals, and no member ever sends it a message.
        """
        raft, period = self._raft, LEARNER_CHECK_ELECTIONS * self._config.election_ticks
        if self._ticks % period or raft.leader != NO_MEMBER or raft.raft_id in raft.members.voters:
            return
        for member in self._group.roster.members:
            if member.raft_id != raft.raft_id:
                kind = MessageKind.HEARTBEAT_ANSWER
                self._wire.send(Message(kind=kind, to=member.raft_id, sender=raft.raft_id, term=raft.term))

    def _not_leader(self) -> api.NotLeader:
        leader = self.leader
        return api.NotLeader(leader.addr if leader is not None and leader.raft_id != self.member.raft_id else "")

    def _notify(self) -> None:
        """Notify subscribers of a change, except of numbers that change with every entry."""
        raft = self._raft
        fields = (
            raft.role,
            raft.term,
            raft.leader,
            self._leader_term.term,
            self._failure,
            self._removed,
            self._group.roster,
            self._is_voter,
            self.is_handing_over,
        )
        if fields != self._last_notified:
            self._last_notified = fields
            status = self.status()
            for on_change in tuple(self._subscribers):
                on_change(status)
