"""The Raft group as one member sees it: members, reachability, and changes of membership."""

import random
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.node.address_book import AddressBook
from swarmlab.control_plane.node.ports import Done
from swarmlab.control_plane.node.raft_snapshot import MemberList, RaftMember, RaftSnapshot, encode_member
from swarmlab.control_plane.raft import (
    NO_MEMBER,
    ConfigChange,
    ConfigChangeKind,
    Message,
    MessageKind,
    Raft,
    RaftId,
    Role,
)

#: Error for a member that was removed.
REMOVED = "this member was removed from the raft group"
#: Error for a member from before a recovery.
OTHER_HISTORY = "this manager belongs to a history of the cluster that a recovery on another manager has ended"
#: Messages that a member sends only in response. Others may come from a member that this one cannot reach.
_RESPONSES = frozenset(
    {
        MessageKind.APPEND_ANSWER,
        MessageKind.HEARTBEAT_ANSWER,
        MessageKind.PRE_VOTE_ANSWER,
        MessageKind.VOTE_ANSWER,
        MessageKind.READ_INDEX_ANSWER,
    }
)


def is_response(message: Message) -> bool:
    """Return whether the message shows that its sender receives messages of this member."""
    # An isolated learner sends heartbeat responses without a context, see `Replica._check_membership`.
    return message.kind in _RESPONSES and (message.kind is not MessageKind.HEARTBEAT_ANSWER or bool(message.context))


class MessageOrigin(NamedTuple):
    """The other end of the connection on which a message came."""

    #: The node in its certificate; None: unknown.
    node_id: api.NodeId | None
    #: host:port at which it listens.
    addr: str


class RaftCluster:
    """Members by the applied log, and the last contact with each. Times are ticks.

    Args:
        silence_ticks: A member without contact for this long is unreachable.
        fresh_ticks: Maximum age of the last contact with the others when a member is removed or takes the lead. It is
            shorter than `silence_ticks`: a group that removes one member and relies on another that has just died is
            stuck until that one is back.
    """

    def __init__(
        self, own: RaftMember, image: RaftSnapshot, addresses: AddressBook, silence_ticks: int, fresh_ticks: int
    ) -> None:
        self.addresses = addresses
        self._own = own
        self._silence_ticks = silence_ticks
        self._fresh_ticks = fresh_ticks
        self._last_contact: dict[RaftId, int] = {}
        #: {learner: end of its time to start and respond}
        self._answer_due: dict[RaftId, int] = {}
        #: Members of another history whose refusal was recorded.
        self._refused: set[RaftId] = set()
        self.restore(image)

    def restore(self, image: RaftSnapshot) -> None:
        """Replace the members with those of a snapshot."""
        self.roster: MemberList = image.roster
        self.addresses.set_roster(self.roster)

    def apply(self, change: ConfigChange, tick: int) -> None:
        self.roster = self.roster.changed(change)
        if change.kind is ConfigChangeKind.ADD_LEARNER:
            self._answer_due[change.raft_id] = tick + self._silence_ticks
        else:
            self._answer_due.pop(change.raft_id, None)
        if change.kind is ConfigChangeKind.REMOVE:
            self.addresses.remove(change.raft_id)
            self._last_contact.pop(change.raft_id, None)

    def check_not_removed(self, sender: RaftId, to: RaftId = NO_MEMBER) -> None:
        """Raise `NotFound` with `OTHER_HISTORY` or `REMOVED` if a message with these ids is not of a member."""
        if sender in self.roster.former or to in self.roster.former:
            raise api.NotFound(OTHER_HISTORY)
        if sender in self.roster.removed:
            raise api.NotFound(REMOVED)

    def check_sender(
        self, message: Message, origin: MessageOrigin, record: Callable[[str, Mapping[str, Any]], None]
    ) -> None:
        """Raise `NotFound` if the sender is no member any more, `Forbidden` if it is one of another node."""
        sender = self.roster.get(message.sender)
        if sender is None:
            try:
                self.check_not_removed(message.sender, message.to)
            except api.NotFound as error:
                if str(error) == OTHER_HISTORY and message.sender not in self._refused:
                    self._refused.add(message.sender)
                    text = "that node is a manager from before the recovery; it has to leave the swarm and join again"
                    record("former-manager-refused", {"node": origin.node_id or "", "error": text})
                raise
        elif origin.node_id is not None and sender.node_id != origin.node_id:
            raise api.Forbidden(
                f"node {origin.node_id} sent a message of member {message.sender:x}, which is node {sender.node_id}"
            )

    def record_contact(self, raft_id: RaftId, tick: int) -> None:
        """Record a response of that member: both reach each other."""
        self._last_contact[raft_id] = tick

    def is_reachable(self, raft_id: RaftId, tick: int) -> bool:
        """Return whether there was contact with the member lately. This member itself is always reachable."""
        return self._had_contact(raft_id, tick, self._silence_ticks)

    def is_fresh(self, raft_id: RaftId, tick: int) -> bool:
        """Return whether there was contact within the last few heartbeats."""
        return self._had_contact(raft_id, tick, self._fresh_ticks)

    def count_reached(self, voters: Sequence[RaftId], tick: int) -> int:
        """Return how many voters responded during the last election, which may take two election timeouts."""
        return sum(self._had_contact(raft_id, tick, 2 * self._silence_ticks + self._fresh_ticks) for raft_id in voters)

    def explain_missing_leader(self, voters: Sequence[RaftId], tick: int) -> str:
        """Return how many managers are reached and needed, and what to do."""
        if not voters:
            return "no manager leads, or this one has joined and is not reached yet: try again, or use another manager"
        reached, needed = self.count_reached(voters, tick), len(voters) // 2 + 1
        remedy = (
            "try again after the election"
            if reached >= needed
            else "start the others, or if they are lost for good, run 'swarmlab swarm init --force-new-cluster' on a "
            "manager that still has its log"
        )
        return f"no manager leads: {reached} of {len(voters)} managers are reached, {needed} are needed; {remedy}"

    def statuses(self, leader: RaftId, voters: Sequence[RaftId], tick: int) -> Mapping[api.NodeId, api.ManagerStatus]:
        """Return {node: its status in the group}.

        Followers do not exchange messages, so only a leader can detect unreachable members. A learner that
        responds is `UNKNOWN`, since it does not count toward the quorum yet. So is one that has only just joined.
        """

        def to_reachability(raft_id: RaftId) -> api.Reachability:
            if self.is_reachable(raft_id, tick):
                return api.Reachability.REACHABLE if raft_id in voters else api.Reachability.UNKNOWN
            if tick < self._answer_due.get(raft_id, 0):
                return api.Reachability.UNKNOWN
            return api.Reachability.UNREACHABLE if leader == self._own.raft_id else api.Reachability.UNKNOWN

        return {
            member.node_id: api.ManagerStatus(
                raft_id=member.raft_id,
                addr=member.addr,
                leader=member.raft_id == leader,
                reachability=to_reachability(member.raft_id),
            )
            for member in self.roster.members
        }

    def check_removable(self, raft_id: RaftId, voters: Sequence[RaftId], tick: int) -> None:
        """Check that the group can do without the member. `voters` are the members that vote.

        Raises:
            NotFound: It is not a member.
            Precondition: It is the last one, or the others would have no quorum.
        """
        if self.roster.get(raft_id) is None:
            raise api.NotFound(f"no member of the raft group has the id {raft_id}")
        others = [member for member in voters if member != raft_id]
        if not others:
            raise api.Precondition(f"member {raft_id} is the last manager of the swarm")
        reachable = sum(1 for member in others if self.is_fresh(member, tick))
        quorum = len(others) // 2 + 1
        if reachable < quorum:
            raise api.Precondition(
                f"member {raft_id} cannot be removed from the raft group, this would result in a loss of quorum: "
                f"{reachable} of the other {len(others)} managers answer, {quorum} are needed"
            )

    def choose_successor(self, matches: Mapping[RaftId, int], tick: int) -> RaftId | None:
        """Return the member that should lead next, by the log index that each has; None if no other is reachable.

        It is the member with the longest log. One without contact for a few heartbeats may be dead, so it is chosen
        only if there is no other.
        """
        others = [
            (self.is_fresh(raft_id, tick), match, raft_id)
            for raft_id, match in matches.items()
            if raft_id != self._own.raft_id and self.is_reachable(raft_id, tick)
        ]
        return max(others)[-1] if others else None

    def _had_contact(self, raft_id: RaftId, tick: int, max_ticks: int) -> bool:
        if raft_id == self._own.raft_id:
            return True
        last_contact = self._last_contact.get(raft_id)
        return last_contact is not None and tick - last_contact < max_ticks


class ReplicaConfig(api.Value, frozen=True, kw_only=True):
    """Times, in ticks, and sizes of a replica."""

    election_ticks: int = 10
    heartbeat_ticks: int = 1
    #: Entries between two snapshots; 0: by the cluster's settings.
    snapshot_every: int = 0
    #: Entries kept behind a snapshot for slow followers.
    slow_entries: int = 500
    #: How long a leader waits for its disk, or for the commit of a proposal, before it gives up the lead.
    wedge_ticks: int = 30


class ReplicaStatus(api.Value, frozen=True, kw_only=True):
    """Status of a replica."""

    member: RaftMember
    role: Role
    term: int
    #: None while no leader is known.
    leader: RaftMember | None
    #: This replica leads and takes proposals.
    is_leader: bool
    #: Its promotion from learner to voter is committed.
    is_voter: bool
    commit: int
    applied: int
    log_size: int
    #: Error that stopped the replica; empty while it runs.
    failure: str = ""
    #: This replica is no member any more: it was removed from the group, or one of the next two holds.
    removed: bool = False
    #: Its log lacks entries that it has acknowledged, so its node needs a new raft id.
    has_lost_log: bool = False
    #: Why its log belongs to another history than that of the cluster.
    refusal: str = ""


class JoinResult(api.Value, frozen=True):
    """The new member, and all members of the group."""

    member: RaftMember
    roster: MemberList


#: Called once, with the new member or an error.
JoinCallback = Callable[[JoinResult | None, Exception | None], None]

#: Entries that a learner may be behind the leader when it becomes a voter.
CAUGHT_UP_ENTRIES = 100


class _PendingChange(NamedTuple):
    change: ConfigChange
    done: Done
    #: The node that joins or changes its address; empty for other changes.
    node_id: api.NodeId = api.NodeId("")
    #: Index of its log entry; 0 while it is queued.
    log_index: int = 0


class MembershipChangeQueue:
    """Queue of membership changes. One is proposed at a time, and again if Raft is busy with another change."""

    def __init__(
        self, raft: Raft, group: RaftCluster, rng: random.Random, record: Callable[[str, Mapping[str, Any]], None]
    ) -> None:
        self._raft = raft
        self._group = group
        self._rng = rng
        self._record = record
        self._waiting: deque[_PendingChange] = deque()
        self._pending: _PendingChange | None = None

    def join(self, node_id: api.NodeId, addr: str, raft_id: RaftId, done: JoinCallback, tick: int) -> None:
        """Admit the node as a learner, or change its address. See `Replica.join`, whose errors it raises."""
        if any(queued.node_id == node_id for queued in self._all_changes()):
            raise api.ProposalDropped(f"node {node_id} is being admitted already")
        known = self._group.roster.of_node(node_id)
        if raft_id:
            self._group.check_not_removed(raft_id)
            if known is None or known.raft_id != raft_id:
                raise api.Precondition(f"node {node_id} is not the member {raft_id:x} of this raft group")
        elif known is not None:
            self._replace(known, addr, done, tick)
            return
        if known is not None and known.addr == addr:
            done(JoinResult(known, self._group.roster), None)
            return
        if known is not None:
            member, kind = RaftMember(known.raft_id, node_id, addr), ConfigChangeKind.UPDATE
        else:
            member, kind = (
                RaftMember(self._group.roster.new_raft_id(self._rng), node_id, addr),
                ConfigChangeKind.ADD_LEARNER,
            )

        def on_committed(error: Exception | None) -> None:
            done(None if error else JoinResult(member, self._group.roster), error)

        self._waiting.append(
            _PendingChange(ConfigChange(kind, member.raft_id, encode_member(member)), on_committed, node_id)
        )

    def _replace(self, known: RaftMember, addr: str, done: JoinCallback, tick: int) -> None:
        """Remove a member that has lost its log, then admit its node with a new raft id."""
        if known.raft_id == self._raft.raft_id:
            raise api.Precondition(f"node {known.node_id} leads the cluster; another machine uses its certificate")
        self._group.check_removable(known.raft_id, self._raft.members.voters, tick)

        def on_removed(error: Exception | None) -> None:
            if error is None:
                self.join(known.node_id, addr, NO_MEMBER, done, tick)
            else:
                done(None, error)

        self._waiting.append(
            _PendingChange(ConfigChange(ConfigChangeKind.REMOVE, known.raft_id), on_removed, known.node_id)
        )

    def remove(self, raft_id: RaftId, done: Done) -> None:
        """Remove the member for good."""
        self._waiting.append(_PendingChange(ConfigChange(ConfigChangeKind.REMOVE, raft_id), done))

    def promote_learners(self, tick: int) -> None:
        """Promote the learners that are reachable and have caught up.

        In a young cluster the whole log is shorter than CAUGHT_UP_ENTRIES. A learner without any entry still waits for
        a snapshot. As a voter it would delay commits, so it is not promoted.
        """
        progress = self._raft.progress()
        for raft_id in self._raft.members.learners:
            change = ConfigChange(ConfigChangeKind.ADD_VOTER, raft_id)
            learner = progress.get(raft_id)
            if learner is None or not self._group.is_reachable(raft_id, tick):
                continue
            is_queued = any(queued.change == change for queued in self._all_changes())
            if not is_queued and learner.match and learner.match + CAUGHT_UP_ENTRIES >= self._raft.log.commit:
                self._waiting.append(_PendingChange(change, partial(self._on_promoted, raft_id)))

    def propose_next(self) -> bool:
        """Propose the next change if none is pending. Return whether there may be more to do."""
        if self._pending is not None or not self._waiting:
            return False
        queued = self._waiting.popleft()
        if (
            queued.change.kind is ConfigChangeKind.ADD_VOTER
            and queued.change.raft_id not in self._raft.members.learners
        ):
            # 1. The promotion of learner 4 is queued. 2. An earlier removal of 4 is committed. 3. The promotion would
            # add a voter that never votes.
            queued.done(api.NotFound(f"member {queued.change.raft_id} is no learner any more"))
            return bool(self._waiting)
        try:
            log_index = self._raft.propose_change(queued.change)
        except api.ProposalDropped:
            self._waiting.appendleft(queued)
            return False
        except api.SwarmlabError as error:
            queued.done(error)
            return bool(self._waiting)
        self._pending = queued._replace(log_index=log_index)
        return True

    def on_applied(self, index: int) -> None:
        """End the pending change if the applied index has reached it."""
        queued = self._pending
        if queued is not None and queued.log_index <= index:
            self._pending = None
            queued.done(None if queued.log_index == index else api.ProposalUnknown("another entry has its log index"))

    def fail_all(self, error: Exception) -> None:
        """End all changes, since the lead is lost. The pending one may still be committed."""
        queued, self._pending = self._pending, None
        waiting, self._waiting = self._waiting, deque()
        if queued is not None:
            queued.done(api.ProposalUnknown(f"the membership may have changed: {error}"))
        for each in waiting:
            each.done(error)

    def _on_promoted(self, raft_id: RaftId, error: Exception | None) -> None:
        if error is None:
            self._record("promoted", {"raft_id": raft_id})
        else:
            self._record("not-promoted", {"raft_id": raft_id, "error": str(error)})

    def _all_changes(self) -> list[_PendingChange]:
        return [*self._waiting, *([self._pending] if self._pending else [])]
