"""A simulated swarm whose nodes an operator starts, stops and commands, with the invariants of its disks and logs."""

import random
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from swarmlab import api
from swarmlab.control_plane.ca import Identity
from swarmlab.control_plane.manager.bootstrap import accepted_node, bootstrap_cluster
from swarmlab.control_plane.node import (
    MemberList,
    MemberStart,
    NodeRecord,
    RaftMember,
    RecoveredState,
    ReplicaConfig,
    first_manager_state,
)
from swarmlab.control_plane.raft import ConfState, EntryKind, RaftId
from swarmlab.control_plane.raft.codec import decode_change
from swarmlab.control_plane.raft.membership import apply_change
from swarmlab.framework.component.virtual_time import EventQueue, RandomDuration
from swarmlab.framework.store import Committed, ImmediateProposer, Snapshot, Store, diff_snapshots
from swarmlab.sim.checkers import InvariantViolation
from swarmlab.sim.managers.manager_network import ManagerNetwork, ManagerNetworkModel
from swarmlab.sim.soak.node_process import SimNodeProcess, SimRaftManager
from swarmlab.sim.soak.state_directory import DirectoryContent, SimCredentials

#: Events in a second. Two managers that answer each other without a pause have a thousand.
MAX_EVENT_RATE = 950
_NETWORK = ManagerNetworkModel(delay=RandomDuration(median=api.seconds(0.001)))


class NodeMachine:
    """The machine of a node: its address, its directory, and its process while that runs."""

    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.address = address
        self.content = DirectoryContent()
        self.process: SimNodeProcess | None = None
        #: Writes until its power fails; None: it does not fail.
        self.writes_left: int | None = None
        self.backup: DirectoryContent | None = None

    @property
    def manager(self) -> SimRaftManager | None:
        return self.process.manager if self.process is not None else None

    @property
    def node_id(self) -> api.NodeId | None:
        return self.content.record.node_id if self.content.record is not None else None


def members_of(log: RecoveredState) -> tuple[MemberList, ConfState]:
    """Return the members and their votes by all entries of a log."""
    roster, votes = log.image.roster, log.image.meta.members
    for entry in log.entries:
        if entry.kind is EntryKind.CONFIG:
            change = decode_change(entry.data)
            roster, votes = roster.changed(change), apply_change(votes, change)
    return roster, votes


def log_end(log: RecoveredState) -> tuple[int, int]:
    """Return term and index of the last entry."""
    last = log.entries[-1] if log.entries else log.image.meta
    return last.term, last.index


def unlock_key_of(view: Snapshot) -> bytes | None:
    """Return the cluster's unlock key; None without autolock."""
    cluster = view.cluster()
    return next((key.key for key in cluster.unlock_keys), None) if cluster is not None else None


class OperatedSwarm:
    """Machines and their network: the `NodeEnvironment` of their processes.

    Of several histories, that of the last recovery counts. Callbacks raise `InvariantViolation`.

    Args:
        trace: Called with a line for each event; None: no lines are made.
    """

    def __init__(self, rng: random.Random, raft: ReplicaConfig, trace: Callable[[str], None] | None = None) -> None:
        self.events = EventQueue()
        self.rng = rng
        self.raft = raft
        self.network = ManagerNetwork(self.events, rng, lambda: _NETWORK)
        self.listeners: dict[str, SimRaftManager] = {}
        self.machines: dict[str, NodeMachine] = {}
        self._trace = trace
        #: Number of the history that counts, and of all histories.
        self.history = self.histories = 0
        #: The raft ids in the log from which it was recovered.
        self.former_ids: set[RaftId] = set()
        #: Its newest committed state, and the earlier ones by version.
        self.view: Snapshot = Store(ImmediateProposer(), self.events.clock).view
        self._views: dict[int, Snapshot] = {}
        #: Ids of the writes that it has acknowledged.
        self.acknowledged: list[api.ConfigId] = []
        #: All unlock keys so far, oldest first.
        self.unlock_keys: list[bytes] = []
        #: The last version without autolock.
        self._unlocked_version = 0
        #: Raft ids that have had a log.
        self._used_ids: set[RaftId] = set()
        self.commits = self._numbers = 0

    @property
    def leader(self) -> SimRaftManager | None:
        """The leader of the history that counts."""
        leading = [one for one in self.listeners.values() if one.replica.is_leader and one.history == self.history]
        return max(leading, key=lambda one: one.replica.status().term, default=None)

    def next_number(self) -> int:
        self._numbers += 1
        return self._numbers

    def record(self, name: str, event: str, fields: object) -> None:
        if self._trace is not None:
            self._trace(f"{(self.events.now - self.events.start) / api.SECOND:8.3f} {name} {event} {fields or ''}")

    def run(self, seconds: float) -> None:
        steps = self.events.steps
        self.events.run_until(api.after(self.events.now, api.seconds(seconds)))
        if seconds >= 1 and self.events.steps - steps > MAX_EVENT_RATE * seconds:
            raise InvariantViolation("managers exchange messages without a pause")

    def run_until(self, holds: Callable[[], object], seconds: float) -> bool:
        """Run until the condition holds. Return False if it does not after this time."""
        end, step = self.events.now + api.seconds(seconds), 0.05
        while not holds():
            if self.events.now >= end:
                return False
            self.run(step)
            step = 1.0
        return True

    def close(self) -> None:
        for machine in self.machines.values():
            if machine.process is not None:
                machine.process.close()
        self.events.run_until(self.events.now)

    # Machines

    def add_machine(self) -> NodeMachine:
        name = f"n{len(self.machines) + 1}"
        machine = self.machines[name] = NodeMachine(name, f"a{len(self.machines) + 1}")
        self.start(machine)
        return machine

    def start(self, machine: NodeMachine) -> None:
        if machine.process is None:
            machine.process = SimNodeProcess(machine.name, machine.address, machine.content, self)
            self.run(0)

    def power_off(self, machine: NodeMachine) -> None:
        process, machine.process, machine.writes_left = machine.process, None, None
        if process is not None:
            self.record(machine.name, "off", "")
            process.kill()

    def command(self, machine: NodeMachine, run: Callable[[SimNodeProcess], Coroutine[Any, Any, None]]) -> str | None:
        """Run a command at a node. Return its error, "" after a success, None if the node is off.

        Raises `InvariantViolation` if a refused command has changed the node.
        """
        process, errors = machine.process, list[str]()
        if process is None:
            return None

        def facts() -> tuple[object, ...]:
            record, log = machine.content.record, machine.content.log
            return record, log and log.member.raft_id, process.lifecycle.state, process.member is None

        async def attempt() -> None:
            before = facts()
            try:
                await run(process)
            except api.SwarmlabError as error:
                errors.append(str(error))
                self.record(machine.name, "refused", error)
                if process.is_alive and facts() != before:
                    raise InvariantViolation(f"a refused command has changed {machine.name}: {error}") from error

        self.run_until(lambda: not process.is_busy, 1)
        if not process.is_alive:
            return None
        process.run(attempt())
        self.run(0)
        if not self.run_until(lambda: not process.is_busy, 120):
            raise InvariantViolation(f"a command at {machine.name} does not end")
        return "".join(errors) if process.is_alive else None

    def init(self, machine: NodeMachine) -> None:
        """Create the swarm on this machine."""
        store, node_id = Store(ImmediateProposer(), self.events.clock), api.NodeId(f"{machine.name}.0")
        changes, cluster_id = bootstrap_cluster(store.view, self.rng, heartbeat=api.seconds(5))
        store.commit(changes)
        store.commit(api.Changes.atomic(api.Create(accepted_node(node_id, api.NodeRole.MANAGER, machine.name))))
        credentials = SimCredentials(Identity(node_id, cluster_id, api.NodeRole.MANAGER), 0)
        log = first_manager_state(RaftMember(RaftId(1), node_id, machine.address), store.view)
        start = MemberStart(_record(credentials, machine), credentials, (api.Peer(node_id, machine.address),), log)
        self.command(machine, lambda process: process.lifecycle.begin(start))

    def join(self, machine: NodeMachine, role: api.NodeRole, address: str) -> str | None:
        """Run `swarm join` at the machine. Return as `command`."""
        node_id = api.NodeId(f"{machine.name}.{self.next_number()}")

        async def join(process: SimNodeProcess) -> None:
            process.lifecycle.require_inactive()
            issued: SimCredentials = await process.call(
                address, None, lambda leader, done: leader.admit_node(node_id, role, done)
            )
            remotes = (api.Peer(api.NodeId(""), address),)
            await process.lifecycle.begin(MemberStart(_record(issued, machine), issued, remotes))

        return self.command(machine, join)

    # Callbacks of the processes

    def on_write(self, process: SimNodeProcess, content: DirectoryContent) -> None:
        machine = self.machines[process.name]
        if not process.is_alive:
            return
        if machine.writes_left == 0:
            self.power_off(machine)
            return
        if machine.writes_left is not None:
            machine.writes_left -= 1
        before, machine.content = machine.content, content
        if (content.key, content.staged_key, content.log_keys) != (before.key, before.staged_key, before.log_keys):
            self._check_seals(machine, before)

    def on_new_log(self, process: SimNodeProcess, log: RecoveredState) -> None:
        raft_id, before = log.member.raft_id, process.directory.content.log
        if not log.image.meta.index:
            process.directory.write(log=log, history=process.joined_history, lost_version=0)
            if process.is_alive and raft_id in self._used_ids:
                raise InvariantViolation(f"{process.name} has lost its log, and goes on as member {raft_id:x}")
        else:
            process.directory.write(log=log, history=self.histories + 1, lost_version=0, seen_version=0)
            if process.is_alive:
                self._begin_history(log.image.view, before)
        if process.is_alive:
            self._used_ids.add(raft_id)

    def on_lead(self, manager: SimRaftManager) -> None:
        if manager.history == self.history and manager.process.is_alive:
            lost = [one for one in self.acknowledged if manager.store.view.get(api.Config, one) is None]
            if lost:
                raise InvariantViolation(f"the leader {manager.process.name} lacks the acknowledged writes {lost}")

    def on_commit(self, manager: SimRaftManager, committed: Committed) -> None:
        view, directory = committed.view, manager.process.directory
        if manager.history != self.history:
            return
        first = self._views.get(view.version)
        if first is None and view.version > self.view.version:
            self.commits += 1
            self._set_view(view)
        elif first is not None and not _has_changes(first, committed):
            raise InvariantViolation(f"{manager.process.name} has another state at version {view.version}")
        if 0 < directory.content.lost_version <= view.version:
            directory.write(lost_version=0)

    def is_same(self, view: Snapshot) -> bool:
        """Return whether this is the newest committed state."""
        return view.version == self.view.version and (view is self.view or not diff_snapshots(view, self.view))

    def _begin_history(self, view: Snapshot, former: RecoveredState | None) -> None:
        self.histories += 1
        self.history = self.histories
        self.former_ids = {member.raft_id for member in members_of(former)[0].members} if former is not None else set()
        self.acknowledged = [one for one in self.acknowledged if view.get(api.Config, one) is not None]
        self._views.clear()
        self._unlocked_version = view.version
        self._set_view(view)

    def _set_view(self, view: Snapshot) -> None:
        self.view = self._views[view.version] = view
        key = unlock_key_of(view)
        if key is None:
            self._unlocked_version = view.version
        elif key not in self.unlock_keys:
            self.unlock_keys.append(key)

    def _check_seals(self, machine: NodeMachine, before: DirectoryContent) -> None:
        """Check that a write has left no key of a manager unsealed, if its node could know of the autolock."""
        content = machine.content
        key, staged, log_keys = content.key, content.staged_key, content.log_keys
        if key is None or key.credentials.subject.role is not api.NodeRole.MANAGER or self.histories > 1:
            return
        # Without a log, it is a new manager: the setting at the time of its certificate counts.
        seen = content.seen_version if before.log is not None else key.credentials.version
        files: Mapping[str, bool] = {
            "its private key": key is not before.key and key.unlock_key is None,
            "its next key file": staged is not before.staged_key and staged is not None and not staged.unlock_key,
            "the keys of its log": log_keys is not before.log_keys and log_keys is not None and not log_keys.unlock_key,
        }
        for name, is_unsealed in files.items():
            if is_unsealed and seen > self._unlocked_version and not content.is_damaged:
                raise InvariantViolation(f"{machine.name} writes {name} unsealed under autolock")


def _has_changes(view: Snapshot, committed: Committed) -> bool:
    """Return whether the objects that a commit has changed are the same in `view`."""
    objects = ((type(change.object), change.object.id) for change in committed.changes)
    return all(view.get(kind, key) == committed.view.get(kind, key) for kind, key in objects)


def _record(credentials: SimCredentials, machine: NodeMachine) -> NodeRecord:
    subject, address = credentials.subject, machine.address
    return NodeRecord(
        node_id=subject.node_id, cluster_id=subject.cluster_id, listen_addr=address, advertise_addr=address
    )
