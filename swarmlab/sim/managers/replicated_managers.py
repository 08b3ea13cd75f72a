"""Simulated managers that replicate their state with Raft: power, disks, network, and members that join and leave."""

import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, ClassVar

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.control_plane.node import (
    JoinResult,
    Manager,
    RaftMember,
    RecoveredState,
    Replica,
    ReplicaConfig,
    ReplicaStatus,
    first_manager_state,
    joining_manager_state,
)
from swarmlab.control_plane.raft import RaftId
from swarmlab.framework.component.virtual_time import EventQueue
from swarmlab.framework.store import Committed, Proposer, Snapshot, diff_snapshots
from swarmlab.sim.checkers import InvariantViolation
from swarmlab.sim.managers.disk import DiskModel, SimDisk
from swarmlab.sim.managers.manager_network import ManagerNetwork, ManagerNetworkModel
from swarmlab.sim.worker_network import SimManager

#: Time in which a group with a quorum elects a leader after any fault.
ELECTION_TIMEOUT = api.seconds(60)
#: Pause between two attempts of a promoted machine to join.
JOIN_RETRY = api.seconds(1)
#: Number of versions that are kept to compare the managers.
KEPT_VERSIONS = 20_000


class GroupModel(api.Value, frozen=True, kw_only=True):
    """Models of the managers' network and disks, and their Raft settings."""

    tick: api.Duration = api.seconds(0.1)
    mesh: ManagerNetworkModel = ManagerNetworkModel()
    disk: DiskModel = DiskModel()
    raft: ReplicaConfig = ReplicaConfig()
    #: Each manager's ticks take up to this many times as long as `tick`.
    slowest_clock: float = 1.0


class ReplicatedManager(SimManager):
    """Manager of a Raft group. Its disk survives restarts."""

    def __init__(self, name: str, disk: SimDisk, events: EventQueue) -> None:
        super().__init__(name)
        self.node_id = api.NodeId(name)
        self.disk = disk
        self._events = events
        #: Times in which its process was stopped, as by SIGSTOP, with the end of each.
        self.freezes: list[tuple[api.Instant, api.Instant]] = []
        #: The machine was removed from the Raft group, and runs no manager until it is promoted again.
        self.has_left = False
        #: The replica that runs, or ran last.
        self.replica: Replica

    @property
    def raft_id(self) -> RaftId:
        return self.disk.recovered.member.raft_id

    @property
    def is_leader(self) -> bool:
        return self.up and self.replica.is_leader

    @property
    def is_frozen(self) -> bool:
        """Whether its process is stopped at present. It will continue with the same state."""
        return bool(self.freezes) and self._events.now < self.freezes[-1][1]

    def freeze(self, duration: api.Duration) -> None:
        """Stop the process for this time. Events that it should handle wait, and those of others go on.

        Raises `Precondition` if the manager is down, or already paused.
        """
        if not self.up or self.is_frozen:
            raise api.Precondition(f"manager {self.name} is {'already frozen' if self.up else 'down'}")
        end = api.after(self._events.now, duration)
        self.freezes.append((self._events.now, end))
        self.timers.postpone(end)

    def run(self, action: Callable[[], None]) -> None:
        """Call `action` now, or when the manager is no longer frozen; never if it ends before."""
        if not self.is_frozen:
            action()
            return
        incarnation = self.incarnation

        def resume() -> None:
            if self.up and self.incarnation == incarnation:
                self.run(action)

        self._events.schedule_at(self.freezes[-1][1], resume)

    def running_since(self, duration: api.Duration) -> api.Instant:
        """Return the time since which the process has run for `duration`, freezes left out."""
        now = self._events.now
        for start, end in reversed(self.freezes):
            if min(end, now) <= now - duration:
                break
            duration = api.Duration(duration + min(end, now) - start)
        return api.Instant(now - duration)

    def stop(self) -> None:
        """End the manager, as in the base class, and its replica."""
        if self.is_frozen:
            self.freezes[-1] = (self.freezes[-1][0], self._events.now)
        super().stop()
        self.replica.close()


def manager_node(name: str) -> api.Node:
    """Return the node object of a manager that accepts no tasks."""
    return api.Node(
        id=api.NodeId(name),
        spec=api.NodeSpec(
            desired_role=api.NodeRole.MANAGER, membership=api.Membership.ACCEPTED, availability=api.Availability.DRAIN
        ),
        role=api.NodeRole.MANAGER,
        description=api.NodeDescription(hostname=name),
    )


class ReplicatedManagers:
    """The managers of a cluster. Each commit is compared with that of the other managers.

    Args:
        count: Number of the first managers.
        model: Their network, disks and Raft settings.
        events: The events of the simulation.
        rng: Returns the random generator with this name.
        new_manager: Creates the manager of a machine, given its proposer, state and replica.
        on_leader_change: Called after a machine has become leader or follower.
        on_commit: Called with the first commit of each version.
        record: Writes an event of a component to the log.
    """

    #: Errors after which a client repeats a request.
    transient_errors: ClassVar[tuple[type[Exception], ...]] = (
        api.OutOfSequence,
        api.ProposalDropped,
        api.NotLeader,
        api.ProposalUnknown,
    )
    #: Pause of the client before that. A leader that transfers its leadership drops proposals.
    retry_delay: ClassVar[api.Duration] = api.seconds(0.2)

    def __init__(
        self,
        count: int,
        model: GroupModel,
        events: EventQueue,
        rng: Callable[[str], random.Random],
        *,
        new_manager: Callable[[SimManager, Proposer, Snapshot, Replica], Manager],
        on_leader_change: Callable[[SimManager], None],
        on_commit: Callable[[Committed], None],
        record: Callable[[str, str, Mapping[str, Any]], None],
    ) -> None:
        self.model = model
        self._events = events
        self._rng = rng
        self._new_manager = new_manager
        self._on_leader_change = on_leader_change
        self._on_first_commit = on_commit
        self._record_event = record
        #: Decides which writes survive a power failure.
        self._crash_rng = rng("managers")
        self.mesh = ManagerNetwork(events, rng("mesh"), lambda: self.model.mesh)
        #: {manager: model of its disk}, if it differs from the others.
        self.disks: dict[str, DiskModel] = {}
        #: {manager: factor of its ticks' duration}
        self.slowdowns: dict[str, float] = {}
        #: {version: state of the first manager that committed it}
        self._first_views: dict[int, Snapshot] = {}
        self._newest = 0
        #: Machines that are trying to join.
        self._joining: set[str] = set()
        self.all: list[ReplicatedManager] = []
        self._start_member("m1", first_manager_state(RaftMember(RaftId(1), api.NodeId("m1"), "m1")))
        for number in range(2, count + 1):
            self._join(f"m{number}")

    @property
    def leader(self) -> ReplicatedManager | None:
        """The leader that answers. If two managers consider themselves the leader: the one of the later term."""
        leading = [each for each in self.all if each.is_leader and not each.is_frozen]
        return max(leading, key=lambda each: each.replica.status().term, default=None)

    @property
    def newest(self) -> Manager:
        """The manager of the leader. Without a leader: the one with the newest state."""
        machine = self.leader or max(self.all, key=lambda each: each.manager.view.version)
        return machine.manager

    def begin(self) -> None:
        """Do nothing: the leader acts since its election."""

    def wait_for_leader(self) -> ReplicatedManager:
        """Run the simulation until a manager leads, and return it.

        Raises `Precondition` if no manager was elected in time.
        """
        end = self._events.now + ELECTION_TIMEOUT
        while (leader := self.leader) is None:
            if self._events.now > end or not self._events.step():
                raise api.Precondition(
                    f"no manager leads after {format_duration(ELECTION_TIMEOUT)}: too many are down or disconnected"
                )
        return leader

    def find(self, name: str) -> ReplicatedManager:
        """Return the manager with this name. Raises `NotFound` if no manager has this name."""
        found = self._find(name)
        if found is None:
            raise api.NotFound(f"manager {name!r} not found; there are {', '.join(each.name for each in self.all)}")
        return found

    def crash_leader(self) -> None:
        """Cut the power of the leader. Without a leader nothing happens."""
        leader = self.leader
        if leader is not None:
            self.power_off(leader)

    def start_all(self) -> None:
        for machine in self.all:
            if not machine.up and not machine.has_left:
                self.start(machine)

    def power_off(self, machine: ReplicatedManager) -> None:
        """Cut the power of a manager. Up to two pending writes survive. Raises the same as `crash`."""
        self.crash(machine, self._crash_rng.randrange(3))

    def freeze(self, machine: ReplicatedManager, duration: api.Duration) -> None:
        """Stop a manager's process for this time. Raises the same as `ReplicatedManager.freeze`."""
        machine.freeze(duration)
        self.mesh.frozen[machine.raft_id] = api.after(self._events.now, duration)

    def crash(self, machine: ReplicatedManager, kept: int = 0) -> None:
        """Cut the power of a manager. The first `kept` pending writes are on its disk.

        Raises `Precondition` if the manager is already down.
        """
        led = machine.is_leader
        machine.stop()
        self.mesh.detach(machine.raft_id)
        machine.disk.crash(kept)
        if led:
            self._on_leader_change(machine)

    def start(self, machine: ReplicatedManager) -> None:
        """Start a manager with the content of its disk.

        Raises `Precondition` if it is already running, or has left the Raft group.
        """
        if machine.up:
            raise api.Precondition(f"manager {machine.name} is already running")
        if machine.has_left:
            raise api.Precondition(f"manager {machine.name} has left the Raft group")
        machine.incarnation += 1
        replica = Replica(
            self.model.raft,
            machine.disk.recovered,
            self._rng(f"raft/{machine.name}/{machine.incarnation}"),
            machine.disk,
            self.mesh,
            partial(self._record, machine.name),
        )
        manager = self._new_manager(machine, replica, replica.snapshot, replica)
        manager.store.watch(None, partial(self._on_commit, machine))
        machine.manager, machine.replica, machine.up = manager, replica, True
        self.mesh.attach(machine.raft_id, replica)

        def become_leader() -> None:
            manager.become_leader()
            self._on_leader_change(machine)

        def become_follower() -> None:
            manager.become_follower()
            self._on_leader_change(machine)

        replica.subscribe(partial(self._on_status, machine, replica))
        replica.start(manager.store, become_leader, become_follower)
        self._tick_later(machine, replica)

    def resume(self, machine: ReplicatedManager) -> None:
        """Repair a manager's disk: pending writes complete, and its model is that of the other disks again."""
        self.disks.pop(machine.name, None)
        machine.disk.full = ""
        if machine.disk.stalled:
            machine.disk.resume()

    # Network

    def mute(self, sender: str, receiver: str) -> None:
        self.mesh.blocked.add((self.find(sender).node_id, self.find(receiver).node_id))

    def unmute(self, sender: str, receiver: str) -> None:
        self.mesh.blocked.discard((self.find(sender).node_id, self.find(receiver).node_id))

    def reaches(self, sender: ReplicatedManager, receiver: ReplicatedManager) -> bool:
        """Return whether messages from `sender` reach `receiver` now."""
        return sender.up and receiver.up and (sender.node_id, receiver.node_id) not in self.mesh.blocked

    def calm(self) -> None:
        """End random losses and duplicates of messages."""
        self.model = replace(self.model, mesh=replace(self.model.mesh, loses=0.0, duplicates=0.0))

    # Members

    def promote(self, name: str) -> None:
        """Start this manager as soon as its node has the role and the leader has admitted it."""
        if name not in self._joining:
            self._joining.add(name)
            self._try_join(name)

    def nodes(self) -> Sequence[api.Node]:
        """Return the nodes of the first managers. They run no tasks."""
        return [manager_node(each.name) for each in self.all]

    def _try_join(self, name: str) -> None:
        """Request to join if the node has the role. Retry later if it may still get it."""
        machine, leader = self._find(name), self.leader
        node = leader.manager.view.node(api.NodeId(name)) if leader is not None else None
        is_withdrawn = node is not None and node.spec.desired_role != api.NodeRole.MANAGER
        if is_withdrawn or (machine is not None and not machine.has_left):
            self._joining.discard(name)
        elif leader is None or node is None or node.role != api.NodeRole.MANAGER:
            self._events.schedule_after(JOIN_RETRY, partial(self._try_join, name))
        else:
            leader.replica.join(api.NodeId(name), name, partial(self._admitted, name))

    def _admitted(self, name: str, answer: JoinResult | None, error: Exception | None) -> None:
        if answer is None:
            self._record(name, "not-admitted", {"error": str(error)})
            self._events.schedule_after(JOIN_RETRY, partial(self._try_join, name))
        else:
            self._joining.discard(name)
            self._start_member(name, joining_manager_state(answer.member, answer.roster))

    def unsettled_reasons(self) -> Iterator[str]:
        """Yield the reasons why the managers have not converged: members, votes, leader or state differ."""
        leader = self.leader
        if leader is None:
            yield "no manager leads"
            return
        manager, replica = leader.manager, leader.replica
        wanted = {node.id for node in manager.view.nodes() if node.spec.desired_role == api.NodeRole.MANAGER}
        members = {member.node_id: member.raft_id for member in replica.roster.members}
        if set(members) != wanted:
            yield f"the Raft group has the members {sorted(members)}, wanted {sorted(wanted)}"
        if sorted(replica.voters) != sorted(members.values()):
            yield f"the Raft group has the voters {sorted(replica.voters)}, wanted {sorted(members.values())}"
        for node in sorted(members):
            machine = self.find(node)
            if not machine.up or machine.raft_id != members[node]:
                yield f"manager {node} is down"
                continue
            status = machine.replica.status()
            if status.failure:
                yield f"manager {node} has stopped replicating: {status.failure}"
            if (
                status.leader is None
                or status.leader.node_id != leader.node_id
                or status.is_leader != (machine is leader)
            ):
                followed = status.leader.node_id if status.leader is not None else "no leader"
                yield f"manager {node} follows {followed}, wanted {leader.name}"
            version = machine.manager.view.version
            if version != manager.view.version:
                yield f"manager {node} has version {version}, wanted that of the leader, {manager.view.version}"
        yield from self.disagreements()

    def disagreements(self) -> Iterator[str]:
        """Yield the running managers whose state differs from that of the first manager at the same version."""
        for each in self.all:
            if each.up:
                view = each.manager.view
                first_view = self._first_views.get(view.version)
                if first_view is not None and first_view is not view and diff_snapshots(first_view, view):
                    yield f"manager {each.name} has another state at version {view.version} than the first manager"

    def _record(self, name: str, event: str, fields: Mapping[str, Any]) -> None:
        self._record_event(f"raft/{name}", event, dict(fields))

    def _find(self, name: str) -> ReplicatedManager | None:
        return next((each for each in self.all if each.name == name), None)

    def _start_member(self, name: str, recovered: RecoveredState) -> ReplicatedManager:
        """Start a member with this content of its disk, on a new machine or that of a former member."""
        disk = SimDisk(
            self._events, self._rng(f"disk/{name}"), lambda: self.disks.get(name, self.model.disk), recovered
        )
        machine = self._find(name)
        if machine is None:
            self.slowdowns[name] = self._rng(f"clock/{name}").uniform(1, self.model.slowest_clock)
            machine = ReplicatedManager(name, disk, self._events)
            self.all.append(machine)
        machine.disk, machine.has_left = disk, False
        disk.run = machine.run
        self.start(machine)
        return machine

    def _join(self, name: str) -> None:
        """Add a manager to the new group and wait until it has a vote."""
        leader = self.wait_for_leader().replica
        joined: list[JoinResult] = []

        def admitted(answer: JoinResult | None, error: Exception | None) -> None:
            assert answer is not None, f"manager {name} could not join: {error}"
            joined.append(answer)

        leader.join(api.NodeId(name), name, admitted)
        while not joined:
            assert self._events.step(), f"manager {name} has not joined, and no event is scheduled"
        machine = self._start_member(name, joining_manager_state(joined[0].member, joined[0].roster))
        while machine.raft_id not in leader.voters:
            assert self._events.step(), f"manager {name} has no vote, and no event is scheduled"

    def _on_status(self, machine: ReplicatedManager, replica: Replica, status: ReplicaStatus) -> None:
        """Stop a manager that was removed from the group. It joins again with an empty disk if it is promoted."""
        if status.removed:
            self._events.schedule_after(
                JOIN_RETRY, lambda: self._leave(machine) if machine.replica is replica else None
            )

    def _leave(self, machine: ReplicatedManager) -> None:
        if machine.has_left:
            return
        self._record(machine.name, "left", {})
        if machine.up:
            self.crash(machine)
        machine.has_left = True
        self.promote(machine.name)

    def _on_node_change(self, node: api.Node) -> None:
        """Stop a manager whose node is now a worker. A learner gets no other sign of its removal."""
        machine = self._find(node.id)
        if machine is not None and node.role == api.NodeRole.WORKER:
            disk = machine.disk
            self._events.schedule_after(JOIN_RETRY, lambda: self._leave(machine) if machine.disk is disk else None)

    def _on_commit(self, machine: ReplicatedManager, event: Committed) -> None:
        """Pass on the first commit of a version, and compare later ones with it.

        Raises:
            InvariantViolation: A manager committed something else at the same version.
        """
        version = event.view.version
        if version > self._newest:
            self._newest = version
            self._first_views[version] = event.view
            self._first_views.pop(version - KEPT_VERSIONS, None)
            for change in event.changes:
                if isinstance(change.object, api.Node):
                    self._on_node_change(change.object)
            self._on_first_commit(event)
            return
        first_view = self._first_views.get(version)
        if first_view is not None:
            for change in event.changes:
                if first_view.get(type(change.object), change.object.id) != event.view.get(
                    type(change.object), change.object.id
                ):
                    raise InvariantViolation(
                        f"at version {version}: manager {machine.name} has another {type(change.object).__name__} "
                        f"{change.object.id} than the manager that committed it first"
                    )

    def _tick_later(self, machine: ReplicatedManager, replica: Replica) -> None:
        def tick() -> None:
            if machine.up and machine.replica is replica:
                replica.tick()
                self._events.schedule_after(self._tick_duration(machine), lambda: machine.run(tick))

        self._events.schedule_after(self._tick_duration(machine), lambda: machine.run(tick))

    def _tick_duration(self, machine: ReplicatedManager) -> api.Duration:
        return api.Duration(round(self.model.tick * self.slowdowns[machine.name]))
