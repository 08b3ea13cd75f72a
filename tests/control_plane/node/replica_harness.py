"""Harness of replicas: simulated network and disks, virtual time. A tick is 100 ms."""

import random
from collections.abc import Callable

from swarmlab.api import Changes, Create, Instant, NodeId, Task, TaskId, after, seconds
from swarmlab.control_plane.node import (
    RaftMember,
    RecoveredState,
    Replica,
    ReplicaConfig,
    first_manager_state,
    joining_manager_state,
)
from swarmlab.control_plane.raft import NO_MEMBER, RaftId
from swarmlab.framework.component.virtual_time import EventQueue
from swarmlab.framework.store import ProposalResult, Snapshot, Store
from swarmlab.sim.managers.disk import DiskModel, SimDisk
from swarmlab.sim.managers.manager_network import ManagerNetwork, ManagerNetworkModel

TICK = seconds(0.1)


class ReplicaFixture:
    """A manager's disk and its replica, which can crash and restart."""

    def __init__(self, group: ReplicaGroup, recovered: RecoveredState) -> None:
        self.group = group
        self.raft_id, self.name = recovered.member.raft_id, recovered.member.node_id
        rng = random.Random(f"{group.seed}/disk/{recovered.member.node_id}")
        self.disk = SimDisk(group.events, rng, lambda: group.disk_model, recovered)
        self.starts = 0
        self.records: list[tuple[str, dict]] = []
        #: Calls of "lead" and "resign", in order.
        self.callbacks: list[str] = []
        self.outcomes: dict[str, ProposalResult] = {}
        self.versions: list[int] = []
        self.start()

    def start(self) -> None:
        self.starts += 1
        group, recovered = self.group, self.disk.recovered
        self.replica = Replica(
            group.config,
            recovered,
            random.Random(f"{group.seed}/{recovered.member.node_id}/{self.starts}"),
            self.disk,
            group.mesh,
            lambda event, fields: self.records.append((event, dict(fields))),
        )
        self.store, lead, resign = group.made(self, self.replica)
        self.store.watch(None, lambda event: self.versions.append(event.view.version))
        self.up = True
        group.mesh.attach(self.raft_id, self.replica)
        self.replica.start(
            self.store,
            lambda: (self.callbacks.append("lead"), lead()),
            lambda: (self.callbacks.append("resign"), resign()),
        )
        self._tick_later(self.replica)

    def crash(self, kept: int = 0) -> None:
        """Simulate a power loss. Only the first pending writes reach the disk."""
        self.up = False
        self.group.mesh.detach(self.raft_id)
        self.disk.crash(kept)

    def propose(self, *keys: str) -> None:
        """Create one task for each key, each in its own proposal."""
        for key in keys:
            self.store.propose(
                Changes.atomic(Create(Task(id=TaskId(key)))), lambda outcome, key=key: self._end(key, outcome)
            )

    def tasks(self) -> list[str]:
        return [task.id for task in self.store.view.tasks()]

    def events(self, *names: str) -> list[dict]:
        return [fields for event, fields in self.records if event in names]

    def _end(self, key: str, outcome: ProposalResult) -> None:
        assert key not in self.outcomes, f"the proposal of {key} ended twice"
        self.outcomes[key] = outcome

    def _tick_later(self, replica: Replica) -> None:
        def tick() -> None:
            if self.up and self.replica is replica:
                replica.tick()
                self.group.events.schedule_after(TICK, tick)

        self.group.events.schedule_after(TICK, tick)


class ReplicaGroup:
    """A first manager, and those that joined it."""

    def __init__(self, size: int = 3, seed: int = 1, **config: int) -> None:
        self.seed = seed
        self.events = EventQueue()
        self.config = ReplicaConfig(**config)
        self.disk_model = DiskModel()
        self.mesh_model = ManagerNetworkModel()
        self.mesh = ManagerNetwork(self.events, random.Random(f"{seed}/mesh"), lambda: self.mesh_model)
        founder = RaftMember(RaftId(11), NodeId("m1"), "m1:2377")
        self.seats = [ReplicaFixture(self, first_manager_state(founder))]
        self.run(1)
        for number in range(2, size + 1):
            self.join(f"m{number}")
            self.run(2)
        if size > 1:
            assert len(self.leader.replica.voters) == size, self.leader.replica.status()

    def made(self, seat: ReplicaFixture, replica: Replica) -> tuple[Store, Callable[[], None], Callable[[], None]]:
        """A store for one life, and what to call when its turn to lead begins and ends."""
        return Store(replica, self.events.clock, replica.snapshot), lambda: None, lambda: None

    def join(self, name: str) -> ReplicaFixture:
        """Admit that node, and start it."""
        answers = []
        self.leader.replica.join(NodeId(name), f"{name}:2377", lambda joined, error: answers.append((joined, error)))
        self.until(lambda: bool(answers))
        [(joined, error)] = answers
        assert error is None, error
        self.seats.append(ReplicaFixture(self, joining_manager_state(joined.member, joined.roster)))
        return self.seats[-1]

    @property
    def leading(self) -> list[ReplicaFixture]:
        return [seat for seat in self.seats if seat.up and seat.replica.is_leader]

    @property
    def leader(self) -> ReplicaFixture:
        """The leader of the newest term; waits for an election."""
        self.until(lambda: bool(self.leading))
        return max(self.leading, key=lambda seat: seat.replica.status().term)

    @property
    def followers(self) -> list[ReplicaFixture]:
        leader = self.leader
        return [seat for seat in self.seats if seat is not leader and seat.up]

    def run(self, span: float) -> None:
        self.events.run_until(after(self.events.now, seconds(span)))

    def until(self, ready, limit: float = 60) -> None:
        end = after(self.events.now, seconds(limit))
        while not ready():
            assert self.events.now < end, f"it did not happen within {limit} s (seed {self.seed})"
            assert self.events.step(), f"nothing will happen any more (seed {self.seed})"

    def cut_off(self, seat: ReplicaFixture) -> None:
        for other in self.seats:
            if other is not seat:
                self.cut(seat, other)

    def cut(self, one: ReplicaFixture, other: ReplicaFixture) -> None:
        """Block messages in both directions."""
        self.mesh.blocked |= {(one.name, other.name), (other.name, one.name)}

    def views(self) -> list[Snapshot]:
        return [seat.store.view for seat in self.seats if seat.up]

    def agree(self) -> None:
        """Check that all running replicas reach the same state."""
        self.until(lambda: len({view.version for view in self.views()}) == 1)
        first, *others = self.views()
        for view in others:
            assert view.tasks() == first.tasks()


__all__ = ["NO_MEMBER", "TICK", "Instant", "ReplicaFixture", "ReplicaGroup"]
