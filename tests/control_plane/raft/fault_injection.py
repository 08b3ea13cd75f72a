"""Random faults in a Raft cluster, chosen by a seed. After they end, the cluster must converge."""

import random
from collections.abc import Callable

from raft_checkers import SafetyChecker
from raft_cluster import RaftFixture, RaftTestCluster
from transcript_writer import TranscriptWriter

from swarmlab.api import AlreadyExists, NotFound, NotLeader, Precondition, ProposalDropped
from swarmlab.control_plane.raft import (
    ConfigChange,
    ConfigChangeKind,
    ConfState,
    EntryKind,
    RaftId,
    apply_change,
    decode_change,
)

#: Errors of requests that a member may reject.
REJECTIONS = (AlreadyExists, NotFound, NotLeader, Precondition, ProposalDropped)
#: Limit of the members of one run, removed ones included.
MAX_MEMBERS = 9


class FaultInjectionRun:
    """The run of one seed."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        self._rng = rng = random.Random(seed)
        self._trace = trace
        self.cluster = RaftTestCluster(seed)
        self.safety = SafetyChecker(self.cluster.members)
        if trace:
            self.cluster.subscribe(TranscriptWriter(trace))
        self.cluster.subscribe(self.safety)
        self._settings = {
            "election_ticks": rng.choice([3, 5, 10]),
            "max_entries_bytes": rng.choice([20, 60, 1000, 100_000]),
            "max_inflight": rng.choice([1, 2, 5, 256]),
            "max_uncommitted_bytes": rng.choice([200, 100_000]),
            "slow_entries": rng.choice([0, 0, 3, 500]),
            "pre_vote": rng.random() < 0.7,
            "check_quorum": rng.random() < 0.7,
        }
        self.cluster.bootstrap(rng.choice([1, 2, 3, 3, 3, 4, 5, 5, 6, 7]), **self._settings)
        self._proposals = 0
        self._reads: dict[RaftId, int] = {}
        common: dict[Callable[[], None], float] = {
            self._deliver: 50,
            self._flow: rng.choice([2, 6, 12]),
            self._tick: rng.choice([2, 10]),
            self._tick_all: rng.choice([3, 10, 20]),
            self._propose: rng.choice([5, 15]),
            self._write: rng.choice([5, 20]),
        }
        # Some kinds of faults are absent from a run, others frequent.
        rare: dict[Callable[[], None], float] = {
            self._lose: rng.choice([0, 1, 8]),
            self._duplicate: rng.choice([0, 1, 8]),
            self._slow: rng.choice([0, 1, 3]),
            self._crash: rng.choice([0, 1, 3]),
            self._bounce: rng.choice([0, 1, 4]),
            self._restart: rng.choice([2, 6]),
            self._partition: rng.choice([0, 1, 3]),
            self._heal: rng.choice([1, 3]),
            self._change: rng.choice([0, 1, 4]),
            self._compact: rng.choice([0, 4, 12]),
            self._read: rng.choice([0, 5, 15]),
            self._transfer: rng.choice([0, 0.3, 1]),
            self._campaign: rng.choice([0, 0.5, 4]),
            self._compete: rng.choice([0, 1, 4]),
            self._unreachable: rng.choice([0, 0.5]),
        }
        weights = {**common, **rare}
        self._actions = list(weights)
        self._weights = list(weights.values())
        self._capacity = rng.choice([10, 30, 100])
        #: Probability that the next message is the oldest one instead of a random one.
        self._in_order = rng.choice([0.0, 0.5, 0.9, 1.0])

    def run(self, steps: int) -> None:
        """Execute random actions, most of them faults."""
        rng = self._rng
        for _ in range(40):
            self._tick_all()
            while self.cluster.in_flight and rng.random() < 0.97:
                self.cluster.deliver(0)
        for action in rng.choices(self._actions, self._weights, k=steps):
            if self._trace:
                self._trace(f"-- {action.__name__}")
            action()
            # The network has a limited capacity and drops random messages above it.
            while len(self.cluster.in_flight) > self._capacity:
                self.cluster.deliver(rng.randrange(len(self.cluster.in_flight)), lose=True)

    def _member(self) -> RaftFixture:
        return self._rng.choice(list(self.cluster.members.values()))

    def _leader(self) -> RaftFixture | None:
        leaders = self.cluster.leaders()
        return self._rng.choice(leaders) if leaders else None

    def _place(self) -> int:
        return 0 if self._rng.random() < self._in_order else self._rng.randrange(len(self.cluster.in_flight))

    def _deliver(self) -> None:
        if self.cluster.in_flight:
            self.cluster.deliver(self._place())

    def _flow(self) -> None:
        """Deliver several messages in order, so that the cluster makes progress."""
        for _ in range(15):
            if self.cluster.in_flight:
                self.cluster.deliver(0)

    def _lose(self) -> None:
        if self.cluster.in_flight:
            self.cluster.deliver(self._place(), lose=True)

    def _duplicate(self) -> None:
        if self.cluster.in_flight:
            self.cluster.deliver(self._place(), keep=True)

    def _tick(self) -> None:
        member = self._member()
        # Clocks differ: sometimes one runs far ahead.
        for _ in range(self._rng.choice([1, 1, 1, self._settings["election_ticks"] * 2])):
            if member.raft is not None:
                member.raft.tick()
                self.cluster.settle(member)

    def _tick_all(self) -> None:
        for member in self.cluster.members.values():
            if member.raft is not None:
                member.raft.tick()
                self.cluster.settle(member)

    def _propose(self) -> None:
        leaders = self.cluster.leaders()
        # Mostly the newest leader. An older one has not received the new term yet.
        member = (leaders[-1] if self._rng.random() < 0.7 else leaders[0]) if leaders else None
        if member is None or member.raft is None:
            return
        for _ in range(self._rng.choice([1, 1, 1, 5])):
            self._proposals += 1
            data = f"p{self._proposals}".encode() * self._rng.choice([1, 1, 10])
            try:
                member.raft.propose(data)
            except ProposalDropped:
                break
        self.cluster.settle(member)

    def _write(self) -> None:
        self.cluster.finish(self._member())

    def _slow(self) -> None:
        member = self._member()
        member.is_slow = not member.is_slow

    def _crash(self) -> None:
        leader = self._leader()
        member = leader if leader is not None and self._rng.random() < 0.5 else self._member()
        self.cluster.crash(member, keep=self._rng.random() < 0.5)

    def _bounce(self) -> None:
        """Restart a member before the others notice that it was down."""
        member = self._member()
        self.cluster.crash(member, keep=self._rng.random() < 0.5)
        self._reads[member.raft_id] = 0
        self.cluster.restart(member)

    def _restart(self) -> None:
        for member in self.cluster.members.values():
            if member.raft is None:
                self._reads[member.raft_id] = 0
                self.cluster.restart(member)
                return

    def _partition(self) -> None:
        side = {member for member in self.cluster.members if self._rng.random() < 0.5}
        both_ways = self._rng.random() < 0.8
        for one in self.cluster.members:
            for other in self.cluster.members:
                if one in side and other not in side:
                    self.cluster.cut.add((one, other))
                    if both_ways:
                        self.cluster.cut.add((other, one))

    def _heal(self) -> None:
        self.cluster.cut.clear()

    def _change(self) -> None:
        member = self._leader()
        if member is None or member.raft is None:
            return
        kind = self._rng.choice(
            [ConfigChangeKind.ADD_VOTER, ConfigChangeKind.ADD_LEARNER, ConfigChangeKind.REMOVE, ConfigChangeKind.UPDATE]
        )
        known = [*member.raft.members.voters, *member.raft.members.learners]
        fresh = RaftId(max(self.cluster.members) + 1)
        is_new = kind in (ConfigChangeKind.ADD_VOTER, ConfigChangeKind.ADD_LEARNER) and self._rng.random() < 0.6
        if is_new and fresh > MAX_MEMBERS:
            return
        try:
            member.raft.propose_change(ConfigChange(kind, fresh if is_new else self._rng.choice(known), b"address"))
        except REJECTIONS:
            return
        if is_new:
            self.cluster.join(fresh, **self._settings)
        self.cluster.settle(member)

    def _compact(self) -> None:
        self.cluster.compact(self._member())

    def _read(self) -> None:
        leaders = self.cluster.leaders()
        # An old leader that has not received the new term is most likely to return stale data.
        self._request_read(leaders[0] if leaders and self._rng.random() < 0.4 else self._member())

    def _request_read(self, member: RaftFixture) -> bytes | None:
        if member.raft is None:
            return None
        number = self._reads[member.raft_id] = self._reads.get(member.raft_id, 0) + 1
        context = f"r{number}".encode()
        try:
            self.cluster.read(member, context)
        except NotLeader:
            return None
        return context

    def _transfer(self) -> None:
        member = self._leader()
        if member is None or member.raft is None:
            return
        try:
            member.raft.transfer(self._member().raft_id)
        except REJECTIONS:
            return
        self.cluster.settle(member)

    def _campaign(self) -> None:
        member = self._member()
        if member.raft is not None:
            member.raft.campaign()
            self.cluster.settle(member)

    def _compete(self) -> None:
        """Start two elections at once, then restart a member that may have voted."""
        self._campaign()
        self._campaign()
        for _ in range(self._rng.randrange(6)):
            self._deliver()
        self._bounce()

    def _unreachable(self) -> None:
        member = self._leader()
        if member is not None and member.raft is not None:
            member.raft.report_unreachable(self._member().raft_id)
            self.cluster.settle(member)

    def heal(self) -> None:
        """End all faults. Then the members must agree, commit a proposal and answer reads within a time limit."""
        cluster = self.cluster
        cluster.cut.clear()
        for member in cluster.members.values():
            member.is_slow = False
            if member.raft is None:
                self._reads[member.raft_id] = 0
                cluster.restart(member)
            cluster.finish(member)
        self._until(lambda: self._common_leader() is not None, "one leader")
        # The first attempt may fail if a transfer of the leadership is running.
        self._until(self._proposed, "a proposal is accepted")
        self._until(self._agreed, "all members have the same state")
        for raft_id in sorted(self._alive_members()):
            self._until_read(cluster.members[raft_id])

    def _until(self, condition: Callable[[], bool], goal: str) -> None:
        for _ in range(60 * self._settings["election_ticks"]):
            self._stop_removed()
            self._tick_all()
            for _ in range(5000):
                if not self.cluster.in_flight:
                    break
                self.cluster.deliver(0)
            else:
                raise AssertionError("liveness: members send messages without end")
            if condition():
                return
        raise AssertionError(f"liveness: not reached within the time limit: {goal}")

    def _stop_removed(self) -> None:
        # The real transport informs a removed member, which then stops.
        for raft_id, member in self.cluster.members.items():
            if raft_id in self._removed():
                self.cluster.crash(member, keep=True)

    def _removed(self) -> set[RaftId]:
        gone: set[RaftId] = set()
        for entry in self.safety.committed.values():
            if entry.kind == EntryKind.CONFIG:
                change = decode_change(entry.data)
                if change.kind == ConfigChangeKind.REMOVE:
                    gone.add(change.raft_id)
                elif change.kind in (ConfigChangeKind.ADD_VOTER, ConfigChangeKind.ADD_LEARNER):
                    gone.discard(change.raft_id)
        return gone

    def _members(self) -> ConfState:
        members = ConfState()
        for _, entry in sorted(self.safety.committed.items()):
            if entry.kind == EntryKind.CONFIG:
                members = apply_change(members, decode_change(entry.data))
        return members

    def _alive_members(self) -> set[RaftId]:
        members = self._members()
        return {*members.voters, *members.learners}

    def _common_leader(self) -> RaftFixture | None:
        """Return the leader of all members, or None."""
        leaders = self.cluster.leaders()
        if not leaders:
            return None
        leader = leaders[-1]
        role = leader.raft._leader_role if leader.raft is not None else None
        if role is None or not role.has_committed or role.transferee:
            return None
        following = all(
            (raft := self.cluster.members[raft_id].raft) is not None and raft.leader == leader.raft_id
            for raft_id in self._alive_members()
        )
        return leader if following else None

    def _proposed(self) -> bool:
        leader = self._common_leader()
        if leader is None or leader.raft is None:
            return False
        self._proposals += 1
        try:
            leader.raft.propose(f"last{self._proposals}".encode())
        except ProposalDropped:
            return False
        self.cluster.settle(leader)
        return True

    def _agreed(self) -> bool:
        leader = self._common_leader()
        if leader is None or leader.raft is None or leader.applied != leader.raft.log.last:
            return False
        if not leader.state or leader.state[-1][1] != f"last{self._proposals}".encode():
            return False
        members = leader.raft.members
        assert members == self._members(), f"membership: {members} on the leader, {self._members()} committed"
        for raft_id in self._alive_members():
            member = self.cluster.members[raft_id]
            if member.applied != leader.applied:
                return False
            assert member.state == leader.state, f"state machine safety: member {raft_id} differs from its leader"
            assert member.raft is not None
            assert member.raft.members == members, f"membership: {member.raft.members} on {raft_id}, not {members}"
        return True

    def _until_read(self, member: RaftFixture) -> None:
        contexts: list[bytes] = []

        def answered() -> bool:
            if any((member.raft_id, context) in self.safety.answered for context in contexts):
                return True
            context = self._request_read(member)
            if context is not None:
                contexts.append(context)
            return False

        self._until(answered, f"a read of member {member.raft_id} is answered")


def run_seed(seed: int, steps: int, trace: Callable[[str], None] | None = None) -> None:
    """Run one seed: first with faults, then until the cluster has converged.

    Raises:
        AssertionError: A property was violated. The message names it and the seed.
    """
    try:
        run = FaultInjectionRun(seed, trace)
        run.run(steps)
        run.heal()
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error
