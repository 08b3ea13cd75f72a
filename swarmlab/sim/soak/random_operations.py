"""Random scenarios of what operators do to managers: new addresses, old copies, roles, autolock and recoveries.

The nodes may be off meanwhile, and lose their power at any write. In the end all nodes start, and the operator types
what their messages advise.

The nodes run the daemon's `NodeLifecycle` and `MemberLifecycle`, the replica with its `AddressBook`, the role manager
and the schedule of renewals. Files, certificates, connections and the sessions of workers are models, and no tasks run.
The search checks these rules:

* All managers commit the same changes, and each leader has all acknowledged writes.
* While most voters run and reach each other, a write commits.
* Each node ends in the role that the cluster has for it, or names the command that an operator has to type.
* Under autolock, no manager writes a key unsealed. No worker keeps a sealed key or a log.
* A refused command leaves the node's identity, log and state as they were.

These mechanisms keep the rules:

* A new address: each stream names its sender's address, which replaces that in the receiver's log. Answers to pre-votes
  pass on such addresses.
* An old copy: a heartbeat names the last entry that its receiver has acknowledged. A member without it deletes its log.
* A missing log: a join says that the node has none. The leader removes its former member, and gives it a new Raft id.
* A recovery: the manager takes a new Raft id. It refuses messages from and to the former ids, and their sender stops
  until a person decides.
* A new unlock key: the private key is written under both unlock keys first. Then the file with the keys of the log
  decides which one counts.

An old copy shows only to a leader that remembers what it had acknowledged. Otherwise it catches up like a slow member,
and may vote before that. The search therefore puts back a copy only while all other managers have the whole log.
"""

from collections.abc import Callable, Mapping, Sequence
from traceback import extract_tb

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import remove_node, update_cluster, update_node
from swarmlab.control_plane.node import ReplicaConfig
from swarmlab.control_plane.node.member_lifecycle import QUORUM_NEEDS_NODE
from swarmlab.control_plane.node.node_lifecycle import DEMOTION_WAITS
from swarmlab.framework.component import derived_rng
from swarmlab.sim.checkers import InvariantViolation
from swarmlab.sim.soak.node_process import SimNodeProcess, SimRaftManager
from swarmlab.sim.soak.operated_swarm import NodeMachine, OperatedSwarm, log_end, members_of
from swarmlab.sim.soak.operation_checks import (
    has_quorum,
    intact_logs,
    is_of_other_history,
    lost_members,
    message_of,
    must_be_shut_out,
    needs_operator,
    unhealed_reason,
)
from swarmlab.sim.soak.random_manager_faults import SeedResult

MANAGER, WORKER = api.NodeRole.MANAGER, api.NodeRole.WORKER
ELECTION_TICKS = 4
#: Seconds in which a cluster with a quorum takes a write, and in which a node heals.
WRITE_SECONDS, HEAL_SECONDS = 90, 240
#: Seconds after which a node that cannot heal has its message.
MESSAGE_SECONDS = 40
RECOVER = "--force-new-cluster"
MAX_MACHINES = 6
#: Seconds between two operations.
PAUSES = (0, 0.004, 0.3, 1, 2, 3, 8)


class SwarmOperator:
    """Draws the operations of one scenario and runs them. Its methods raise `InvariantViolation`."""

    def __init__(self, seed: int, managers: int | None, trace: Callable[[str], None] | None = None) -> None:
        rng = self._rng = derived_rng(seed, "operations")
        count = rng.choice((1, 2, 3, 3, 3, 3, 3, 5))
        self.managers = count if managers is None else managers
        raft = ReplicaConfig(
            election_ticks=ELECTION_TICKS, snapshot_every=rng.choice((0, 0, 6)), slow_entries=rng.choice((0, 500))
        )
        self.swarm = OperatedSwarm(derived_rng(seed, "swarm"), raft, trace)
        self.operations = 0
        #: Whether an operation has destroyed a manager's log or address, so that the quorum may be lost for good.
        self._has_destroyed = False

    def play(self) -> None:
        swarm, rng = self.swarm, self._rng
        first = swarm.add_machine()
        swarm.init(first)
        swarm.run(0.05)
        first.backup = first.content
        if rng.random() < 0.3:
            self._change_autolock(first)
        for _ in range(self.managers - 1):
            machine = swarm.add_machine()
            swarm.join(machine, MANAGER, first.address)
            swarm.run(1.1)
            machine.backup = machine.content
        # Each scenario has its own mix: operations that are rare in all of them would seldom meet.
        weights = {operation: weight * rng.choice((0, 1, 1, 4)) for operation, weight in self._operations().items()}
        weights[self._stop] += 2
        for operation in rng.choices(list(weights), list(weights.values()), k=rng.randint(4, 11)):
            machines = list(swarm.machines.values())
            off = [machine for machine in machines if machine.process is None]
            machine = rng.choice(off if off and rng.random() < 0.4 else machines)
            if rng.random() < 0.25:
                rng.choice((machine, rng.choice(machines))).writes_left = rng.randrange(rng.choice((4, 12)))
            self.operations += 1
            swarm.record("operator", operation.__name__.strip("_"), machine.name)
            operation(machine)
            swarm.run(rng.choice(PAUSES))
            if rng.random() < 0.3:
                self._check_write()
        self._repair()

    def _operations(self) -> Mapping[Callable[[NodeMachine], object], float]:
        return {
            self._stop: 2,
            self._start: 3,
            self._move: 2,
            self._add_node: 1.5,
            self._replace: 1,
            self._change_role: 3,
            self._demote_and_promote: 0.5,
            self._remove: 0.5,
            self._leave: 0.5,
            self._back_up: 1,
            self._restore: 1.5,
            self._lose_files: 1,
            self._change_autolock: 2,
            self._recover: 1,
            self._hand_over: 1,
            self._mistype: 0.5,
        }

    # Operations on a machine

    def _stop(self, machine: NodeMachine) -> None:
        writes_left = machine.writes_left
        self.swarm.power_off(machine)
        self.swarm.run(0)
        machine.writes_left = writes_left

    def _start(self, machine: NodeMachine) -> None:
        """Start a node, and unlock it with the newest key that fits."""
        self.swarm.start(machine)
        for key in reversed(self.swarm.unlock_keys):
            if machine.process is not None and machine.process.lifecycle.state is api.DaemonState.LOCKED:
                self._unlock(machine, key)

    def _unlock(self, machine: NodeMachine, key: bytes) -> None:
        self.swarm.command(machine, lambda process: process.lifecycle.unlock(api.unlock_key_text(key)))

    def _move(self, machine: NodeMachine) -> None:
        """Restart a node at another address, sometimes at one that another node had."""
        self._stop(machine)
        taken = {other.address for other in self.swarm.machines.values()}
        address = f"a{self._rng.randint(1, len(self.swarm.machines))}"
        machine.address = address if address not in taken else f"b{self.swarm.next_number()}"
        self._has_destroyed = True
        self._start(machine)

    def _back_up(self, machine: NodeMachine) -> None:
        machine.backup = machine.content

    def _restore(self, machine: NodeMachine) -> None:
        """Put back the copy of a directory, or only its folder `manager`."""
        backup = machine.backup
        if backup is None or backup.record is None or not self._may_lose_log(machine):
            return
        self._stop(machine)
        present, backup_id = machine.content, backup.record.node_id
        if backup.log is not None and members_of(backup.log)[1].voters == (backup.log.member.raft_id,):
            # From the time when it was the only manager. It cannot know that it is a copy, and begins a history.
            self.swarm.histories += 1
            backup = backup._replace(history=self.swarm.histories)
        elif backup.log is not None and (backup.log != present.log or present.lost_version):
            backup = backup._replace(lost_version=self.swarm.view.version + 1)
        if self._rng.random() < 0.25 and machine.node_id == backup_id:
            seals = {file.unlock_key for file in (present.key, backup.log_keys) if file is not None} - {None}
            backup = backup._replace(
                record=present.record,
                remotes=present.remotes,
                key=present.key,
                staged_key=present.staged_key,
                is_damaged=len(seals) > 1 or present.is_damaged or backup.is_damaged,
            )
        machine.content, self._has_destroyed = backup, True
        self._start(machine)

    def _lose_files(self, machine: NodeMachine) -> None:
        if not self._may_lose_log(machine):
            return
        self._stop(machine)
        content = machine.content
        machine.content = self._rng.choice(
            (
                content._replace(log=None, has_log_file=False, log_keys=None, lost_version=0),
                content._replace(log=None, has_log_file=False, lost_version=0),
                content._replace(remotes=(), is_damaged=content.is_damaged or content.log is None),
                content._replace(log_keys=None, is_damaged=content.is_damaged or content.log is not None),
                content._replace(key=None, is_damaged=True),
            )
        )
        self._has_destroyed = True
        self._start(machine)

    def _may_lose_log(self, machine: NodeMachine) -> bool:
        """Return whether all other managers have the whole log. Otherwise no protocol could keep every write."""
        swarm, leader = self.swarm, self.swarm.leader
        if leader is None or leader.process.directory.content.log is None:
            return False
        end = log_end(leader.process.directory.content.log)
        others = [one.content for one in swarm.machines.values() if one is not machine and one.content.log is not None]
        whole = [log for one, log in intact_logs(swarm) if one is not machine and log_end(log) == end]
        missing = {member.raft_id for member in leader.replica.members() if member.node_id != machine.node_id}
        has_voter = any(log.member.raft_id in leader.replica.voters for log in whole)
        return has_voter and len(whole) == len(others) and missing == {log.member.raft_id for log in whole}

    def _leave(self, machine: NodeMachine, force: bool | None = None) -> str | None:
        forced = self._rng.random() < 0.7 if force is None else force
        self._has_destroyed |= forced

        async def leave(process: SimNodeProcess) -> None:
            await process.lifecycle.leave(forced)

        return self.swarm.command(machine, leave)

    def _recover(self, machine: NodeMachine) -> None:
        """Run `swarm init --force-new-cluster`, mostly while the other nodes are off."""
        if self._rng.random() < 0.7:
            for other in self.swarm.machines.values():
                if other is not machine:
                    self._stop(other)
        self._start(machine)
        self._force_new_cluster(machine)

    def _force_new_cluster(self, machine: NodeMachine) -> str | None:
        if machine.content.record is None:
            return None
        return self.swarm.command(machine, lambda process: process.lifecycle.recover())

    def _mistype(self, machine: NodeMachine) -> None:
        """Type commands that have to be refused."""
        if machine.content.record is not None:
            self.swarm.command(machine, lambda process: process.lifecycle.recover("nowhere"))
            self.swarm.join(machine, WORKER, machine.address)
        self._unlock(machine, bytes(32))

    # Operations on the cluster

    def _add_node(self, machine: NodeMachine, role: api.NodeRole | None = None) -> None:
        swarm = self.swarm
        managers = [address for address, one in swarm.listeners.items() if one.history == swarm.history]
        if machine.content.record is not None and len(swarm.machines) < MAX_MACHINES:
            writes_left, machine.writes_left = machine.writes_left, None
            machine = swarm.add_machine()
            machine.writes_left = writes_left
        if managers:
            self._start(machine)
            role = self._rng.choice((MANAGER, MANAGER, WORKER)) if role is None else role
            swarm.join(machine, role, self._rng.choice(managers))

    def _replace(self, machine: NodeMachine) -> None:
        self._add_node(machine, MANAGER)
        self.swarm.run(2)
        self._set_role(machine.node_id, WORKER)

    def _change_role(self, machine: NodeMachine) -> None:
        node = self.swarm.view.node(machine.node_id) if machine.node_id is not None else None
        if node is not None:
            self._set_role(node.id, WORKER if node.spec.desired_role is MANAGER else MANAGER)

    def _demote_and_promote(self, machine: NodeMachine) -> None:
        self._set_role(machine.node_id, WORKER)
        self.swarm.run(self._rng.choice(PAUSES))
        self._set_role(machine.node_id, MANAGER)

    def _set_role(self, node_id: api.NodeId | None, role: api.NodeRole, at: SimRaftManager | None = None) -> None:
        def request(leader: SimRaftManager) -> api.Changes:
            node = leader.store.view.node(node_id) if node_id is not None else None
            if node is None:
                raise api.NotFound(f"node {node_id} not found")
            spec = replace(node.spec, desired_role=role)
            return update_node(leader.store.view, node.id, node.meta.version.index, spec, leader.replica.managers())[0]

        self._request(request, at)

    def _demote_unreachable(self, machine: NodeMachine) -> None:
        """Demote the managers that `node ls` on this machine shows as unreachable. It may be of a second cluster."""
        known = machine.manager.replica.leader if machine.manager is not None else None
        leader = self.swarm.listeners.get(known.addr) if known is not None else None
        for node_id, status in leader.replica.managers().items() if leader is not None else ():
            if status.reachability is api.Reachability.UNREACHABLE:
                self._set_role(node_id, WORKER, leader)

    def _remove(self, machine: NodeMachine) -> None:
        if machine.node_id is not None:
            self._remove_node(machine.node_id)

    def _remove_node(self, node_id: api.NodeId) -> None:
        self._set_role(node_id, WORKER)
        now = self.swarm.events.now
        self._request(lambda leader: remove_node(leader.store.view, node_id, True, now, leader.replica.managers())[0])

    def _change_autolock(self, _: NodeMachine) -> None:
        """Turn autolock on. If it is on, rotate its key or turn it off."""

        def request(leader: SimRaftManager) -> api.Changes:
            cluster = leader.cluster
            is_on = not cluster.unlock_keys or self._rng.random() < 0.75
            spec = replace(cluster.spec, encryption_config=api.EncryptionConfig(is_on))
            rotation = api.KeyRotation(manager_unlock_key=is_on)
            version, now = cluster.meta.version.index, self.swarm.events.now
            return update_cluster(leader.store.view, cluster.id, version, spec, rotation, self._rng, now)[0]

        self._request(request)

    def _hand_over(self, _: NodeMachine) -> None:
        if self.swarm.leader is not None:
            self.swarm.leader.replica.transfer()

    def _request(self, request: Callable[[SimRaftManager], api.Changes], at: SimRaftManager | None = None) -> bool:
        """Send a request to `at`, or else to the leader if one is elected soon. Return whether it was acknowledged."""
        swarm, ends = self.swarm, list[Exception | None]()
        if swarm.leader is None and has_quorum(swarm):
            swarm.run_until(lambda: swarm.leader, 3 * ELECTION_TICKS)
        leader = at or swarm.leader
        if leader is None:
            return False
        try:
            leader.commit(request(leader), ends.append)
        except api.SwarmlabError as error:
            swarm.record("operator", "refused", error)
            return False
        swarm.run(0.03)
        return ends == [None]

    # Checks

    def _write(self) -> bool:
        key = api.ConfigId(f"c{self.swarm.next_number()}")
        config = api.Config(id=key, spec=api.ConfigSpec(annotations=api.Annotations(name=key)))
        is_acknowledged = self._request(lambda _: api.Changes.atomic(api.Create(config)))
        if is_acknowledged:
            self.swarm.acknowledged.append(key)
        return is_acknowledged

    def _check_write(self) -> bool:
        """Check that a write commits while most voters run and reach each other. Return whether one did."""
        swarm = self.swarm
        end = swarm.events.now + api.seconds(WRITE_SECONDS)
        while not self._write():
            if not has_quorum(swarm):
                return False
            if swarm.events.now > end:
                raise InvariantViolation(f"most voters run and reach each other, and no write commits: {self._says()}")
            swarm.run(1)
        return True

    def _says(self) -> Mapping[str, str]:
        return {name: message_of(one).strip() for name, one in self.swarm.machines.items() if one.process is not None}

    def _repair(self) -> None:
        """Start all nodes, and follow the advice of those that cannot heal, until all are healed."""
        swarm, machines = self.swarm, list(self.swarm.machines.values())
        swarm.record("operator", "repair", "")
        for machine in machines:
            machine.writes_left = None
        for machine in self._rng.sample(machines, len(machines)):
            self._start(machine)
            swarm.run(self._rng.choice((0, 0, 1)))
        for _ in range(2 * MAX_MACHINES):
            if not self._check_write():
                if not self._restore_quorum():
                    return
            elif self._heal(machines):
                return
        raise InvariantViolation(f"the advice does not heal the cluster: {self._says()}")

    def _restore_quorum(self) -> bool:
        """Recover the cluster where a message advises it. Return False if no manager is left."""
        swarm = self.swarm
        if swarm.run_until(lambda: has_quorum(swarm), 4 * ELECTION_TICKS):
            return True
        if not self._has_destroyed and swarm.histories == 1:
            raise InvariantViolation(f"the quorum is lost, although no manager was destroyed: {self._says()}")
        running = {one.process.name for one in swarm.listeners.values() if not one.replica.is_stopped}
        logs = [(one, log) for one, log in intact_logs(swarm) if one.name in running and members_of(log)[1].voters]
        if not logs:
            return False
        machine = max(logs, key=lambda pair: log_end(pair[1]))[0]
        if not swarm.run_until(lambda: swarm.leader or RECOVER in message_of(machine), MESSAGE_SECONDS):
            raise InvariantViolation(f"the quorum is lost, and {machine.name} does not say what to do: {self._says()}")
        if swarm.leader is None:
            swarm.record("operator", "recover", machine.name)
            error = self._force_new_cluster(machine)
            if error:
                raise InvariantViolation(f"{machine.name} refuses the recovery that it has advised: {error}")
        return True

    def _heal(self, machines: Sequence[NodeMachine]) -> bool:
        """Wait for the nodes that can heal, and help one that cannot. Return whether all were healed."""
        swarm = self.swarm

        def unhealed() -> list[NodeMachine]:
            return [machine for machine in machines if unhealed_reason(swarm, machine)]

        def helpless() -> list[NodeMachine]:
            return [machine for machine in unhealed() if needs_operator(swarm, machine)] if swarm.leader else []

        advised_since: dict[str, api.Instant] = {}

        def is_decided() -> bool:
            for machine in machines:
                is_wrong = swarm.leader and RECOVER in message_of(machine) and not needs_operator(swarm, machine)
                if not is_wrong:
                    advised_since.pop(machine.name, None)
                elif swarm.events.now - advised_since.setdefault(machine.name, swarm.events.now) > api.seconds(
                    MESSAGE_SECONDS
                ):
                    raise InvariantViolation(f"{machine.name} advises a recovery without need: {self._says()}")
            return bool(not unhealed() or helpless() or not (swarm.leader or has_quorum(swarm)))

        if not swarm.run_until(is_decided, HEAL_SECONDS):
            machine = unhealed()[0]
            raise InvariantViolation(f"{machine.name} {unhealed_reason(swarm, machine)}, and says: {self._says()}")
        # Managers of another history come first: they may keep workers from the cluster.
        waiting = sorted(helpless(), key=lambda machine: not is_of_other_history(swarm, machine))
        for machine in waiting:
            if swarm.leader is not None and is_of_other_history(swarm, machine):
                self._check_shut_out(machine)
        for machine in [one for one in waiting if is_of_other_history(swarm, one)] or waiting:
            self._follow_advice(machine)
        return not waiting and not unhealed()

    def _check_shut_out(self, machine: NodeMachine) -> None:
        def is_right() -> bool:
            runs = machine.manager is not None and not machine.manager.replica.is_stopped
            return not runs or not must_be_shut_out(self.swarm, machine)

        if not self.swarm.run_until(is_right, MESSAGE_SECONDS):
            raise InvariantViolation(f"{machine.name} goes on as a manager of another history: {self._says()}")

    def _follow_advice(self, machine: NodeMachine) -> None:
        """Let a node leave and join again, if it says so. The manual says the same for a second cluster."""
        swarm = self.swarm
        if DEMOTION_WAITS in message_of(machine) and not is_of_other_history(swarm, machine):
            # The last manager in the specs cannot be demoted, so the node is one in the meantime.
            self._set_role(machine.node_id, MANAGER)
            for lost in lost_members(swarm):
                self._remove_node(lost)
            self._set_role(machine.node_id, WORKER)
            return

        def is_decided() -> bool:
            session = machine.process.member.session if machine.process and machine.process.member else None
            is_elsewhere = is_of_other_history(swarm, machine) or (session and session[0].history != swarm.history)
            return bool(is_elsewhere) or "swarm leave" in message_of(machine) or not unhealed_reason(swarm, machine)

        if not swarm.run_until(is_decided, MESSAGE_SECONDS):
            if DEMOTION_WAITS in message_of(machine):
                # That advice came with the node's session. The next round follows it.
                return
            reason = unhealed_reason(swarm, machine)
            raise InvariantViolation(f"{machine.name} {reason}, and does not say what to type: {self._says()}")
        if not unhealed_reason(swarm, machine):
            return
        swarm.record("operator", "rejoin", machine.name)
        node_id, role = machine.node_id, MANAGER if machine.content.has_log_file else WORKER
        if self._leave(machine, force="'swarmlab swarm leave'" not in message_of(machine)) == QUORUM_NEEDS_NODE:
            self._demote_unreachable(machine)
            self._leave(machine, force=True)
        if machine.content.record is not None:
            raise InvariantViolation(f"{machine.name} refuses to leave, although it has advised that")
        if node_id is not None:
            self._remove_node(node_id)
        self._add_node(machine, role)


def run_operations(seed: int, managers: int | None = None, trace: Callable[[str], None] | None = None) -> SeedResult:
    """Run the random operations of a seed. An exception is returned as a failure. `trace` gets a line per event."""
    operator, failures = SwarmOperator(seed, managers, trace), list[str]()
    swarm = operator.swarm
    try:
        operator.play()
    except Exception as error:
        place = extract_tb(error.__traceback__)[-1]
        failures.append(f"{type(error).__name__}: {error} ({place.filename.rpartition('/')[2]}:{place.lineno})")
    finally:
        swarm.close()
    option = f" --managers {managers}" if managers is not None else ""
    return SeedResult(
        seed=seed,
        managers=operator.managers,
        failures=tuple(failures),
        recipe=f"swarmlab sim soak --operations --seeds 1 --start {seed}{option}",
        seconds=(swarm.events.now - swarm.events.start) / api.SECOND,
        commits=swarm.commits,
        requests=operator.operations,
    )
