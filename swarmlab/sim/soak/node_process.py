"""Simulated processes of nodes. They run the daemon's lifecycle, replica, role manager and renewal of certificates.

Connections, certificates and the worker's session are models. No tasks run.
"""

import random
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Any, Protocol

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.ca import Identity
from swarmlab.control_plane.ca.certificate_records import check_member, new_node, with_renewal_request
from swarmlab.control_plane.ca.renewal import (
    NodeReceived,
    Renew,
    RenewalFailed,
    RenewalRequested,
    RenewalScheduler,
    Renewed,
)
from swarmlab.control_plane.manager.rolemanager import LeaveRaft, RaftLeft, RoleManager
from swarmlab.control_plane.node import (
    JoinResult,
    MemberLifecycle,
    MemberStart,
    NodeLifecycle,
    NodeRecord,
    RecoveredState,
    Replica,
    ReplicaConfig,
    ReplicaStatus,
)
from swarmlab.control_plane.raft import RaftId
from swarmlab.framework.component import CancelTimer, Event, Propose, Proposed, SetTimer, TimerFired
from swarmlab.framework.component.virtual_time import EventQueue, Timers
from swarmlab.framework.store import BecameLeader, Committed, Store
from swarmlab.sim.managers.manager_network import ManagerNetwork
from swarmlab.sim.soak.coroutines import CoroutineTask, SimFlag, SimFuture, sleep
from swarmlab.sim.soak.state_directory import DirectoryContent, SimCredentials, SimLogFile, SimStateDirectory

TICK = api.SECOND
#: Time until a call arrives.
CALL_TIME = api.seconds(0.001)
#: The error of a worker without a session.
NO_SESSION = "no manager answers this node"


class NodeEnvironment(Protocol):
    """The network of the processes, and the observer of what they do."""

    events: EventQueue
    rng: random.Random
    network: ManagerNetwork
    raft: ReplicaConfig
    #: {address: the manager that listens there}
    listeners: dict[str, SimRaftManager]

    def on_write(self, process: SimNodeProcess, content: DirectoryContent) -> None:
        """Make a write durable, or cut the power."""

    def on_new_log(self, process: SimNodeProcess, log: RecoveredState) -> None:
        """Write the first content of a log, or that of a recovery."""

    def on_commit(self, manager: SimRaftManager, committed: Committed) -> None: ...

    def on_lead(self, manager: SimRaftManager) -> None: ...

    def record(self, name: str, event: str, fields: object) -> None: ...


class SimNodeProcess:
    """The process of a node, from its start until it ends: the `NodePorts` of its lifecycle."""

    def __init__(self, name: str, address: str, content: DirectoryContent, swarm: NodeEnvironment) -> None:
        self.name = name
        self.address = address
        self.swarm = swarm
        #: False from the loss of the power on: the rest of the present event has no effect.
        self.is_alive = True
        self.directory = SimStateDirectory(content, lambda written: swarm.on_write(self, written))
        self.lifecycle = NodeLifecycle(self.directory, self, swarm.rng, self._on_state_change)
        self.load_credentials, self.read_log = self.directory.load_credentials, self.directory.read_log
        #: History of the leader that has admitted it last.
        self.joined_history = 0
        self._command = CoroutineTask(swarm.events, self.lifecycle.resume())
        swarm.events.schedule_after(api.Duration(swarm.rng.randrange(TICK)), self._tick)

    @property
    def member(self) -> SimMember | None:
        return self.lifecycle.member

    @property
    def manager(self) -> SimRaftManager | None:
        return self.member.manager if self.member is not None else None

    @property
    def is_busy(self) -> bool:
        """Whether a command runs."""
        return not self._command.is_done

    def run(self, command: Coroutine[Any, Any, None]) -> None:
        assert not self.is_busy, "one command at a time"
        self._command = CoroutineTask(self.swarm.events, command)

    def kill(self) -> None:
        """Cut the power. It may be called in the middle of a write."""
        self.is_alive = False
        listener = self.swarm.listeners.get(self.address)
        if listener is not None:
            listener.stop_listening()
        self.swarm.events.schedule_at(self.swarm.events.now, self.close)

    def close(self) -> None:
        self.is_alive = False
        self._command.cancel()
        if self.member is not None:
            self.member.close()

    def with_addresses(self, record: NodeRecord, listen_addr: str = "", advertise_addr: str = "") -> NodeRecord:
        address = advertise_addr or listen_addr or self.address
        return replace(record, listen_addr=address, advertise_addr=address)

    def check_listen_address(self, record: NodeRecord, _: SimMember | None) -> None:
        if record.listen_addr != self.address:
            raise api.StateError(f"cannot listen on {record.listen_addr}")

    async def start_member(self, start_state: MemberStart[SimCredentials]) -> SimMember:
        member = SimMember(self, start_state)
        await member.start()
        return member

    async def fetch_unlock_key(self, address: str, credentials: SimCredentials) -> api.GetUnlockKeyResponse:
        def fetch(leader: SimRaftManager, done: Callable[[api.GetUnlockKeyResponse, None], None]) -> None:
            leader.check_manager(credentials.subject)
            key = next((key.key for key in leader.cluster.unlock_keys), b"")
            done(api.GetUnlockKeyResponse(key, leader.cluster.meta.version), None)

        return await self.call(address, credentials.subject, fetch)

    async def call[T](self, address: str, caller: Identity | None, handle: LeaderCall[T]) -> T:
        """Call the leader through the manager at that address."""
        await sleep(self.swarm.events, CALL_TIME / api.SECOND)
        result: SimFuture[T] = SimFuture()
        handle(self.leader_at(address, caller), result.finish)
        return await result

    def leader_at(self, address: str, caller: Identity | None) -> SimRaftManager:
        """Return the leader to which the manager at that address forwards calls. Raises `SwarmlabError`."""
        manager = self.swarm.listeners.get(address)
        if manager is None or not self.is_alive:
            raise api.StateError(f"the manager at {address} does not answer")
        known = manager.replica.leader
        leader = manager if manager.replica.is_leader or known is None else self.swarm.listeners.get(known.addr)
        if leader is None or not leader.replica.is_leader:
            raise api.NotLeader(reason=manager.replica.explain_missing_leader())
        if caller is not None:
            check_member(leader.cluster, caller, self.swarm.events.now)
        return leader

    def _tick(self) -> None:
        if self.is_alive:
            self.swarm.events.schedule_after(TICK, self._tick)
            if self.member is not None:
                self.member.tick()

    def _on_state_change(self) -> None:
        self.swarm.record(self.name, self.lifecycle.state.name.lower(), self.lifecycle.error)


class SimMember:
    """A node in one swarm: the `MemberPorts` of its lifecycle, its worker's session, and its renewals."""

    def __init__(self, process: SimNodeProcess, start_state: MemberStart[SimCredentials]) -> None:
        self.process = process
        self._swarm = process.swarm
        self.manager: SimRaftManager | None = None
        self.remotes = start_state.remotes
        self.lifecycle = MemberLifecycle(start_state, process.directory, self, SimFlag())
        #: The leader with which the worker has its session, and the address of the connection.
        self.session: tuple[SimRaftManager, str] | None = None
        self.answered_at = self._swarm.events.now
        self._received: tuple[object, object] = None, None
        self._renewals = RenewalScheduler(self._swarm.rng)
        self._timers = Timers(self._swarm.events, lambda _, name: self._post(TimerFired(name)))
        self._tasks: list[CoroutineTask] = []

    @property
    def replica(self) -> Replica | None:
        return self.manager.replica if self.manager is not None else None

    @property
    def identity(self) -> Identity:
        return self.lifecycle.credentials.subject

    async def start(self) -> None:
        await self.lifecycle.start()
        self.remotes = self.remotes or self.lifecycle.managers
        self._post(self._renewed())
        self._tasks.append(CoroutineTask(self._swarm.events, self.lifecycle.follow_role()))

    async def stop(self) -> None:
        self.close()

    def close(self) -> None:
        self._timers.close()
        for task in self._tasks:
            task.cancel()
        if self.manager is not None:
            self.manager.close()

    async def remove_tasks(self) -> None:
        """Do nothing: it has none."""

    def tick(self) -> None:
        if self.manager is not None:
            self.manager.replica.tick()
        if self.session is not None:
            leader, address = self.session
            if not leader.replica.is_leader or address not in self._swarm.listeners:
                self.session, self._received = None, (None, None)
        if self.session is None:
            self._open_session()
        if self.session is not None and self.process.is_alive:
            self._receive(self.session[0])

    # The worker's session

    def _open_session(self) -> None:
        remotes = (*self.remotes, *self.lifecycle.more_remotes())
        for peer in self._swarm.rng.sample(remotes, len(remotes)):
            try:
                leader = self.process.leader_at(peer.addr, self.identity)
            except api.Forbidden:
                if not self.process.is_busy and self.process.lifecycle.on_removed():
                    self.process.run(self.process.lifecycle.remove_member())
                return
            except api.SwarmlabError:
                continue
            if leader.store.view.node(self.identity.node_id) is not None:
                self.session = leader, peer.addr
                return

    def _receive(self, leader: SimRaftManager) -> None:
        node, roster = leader.store.view.node(self.identity.node_id), leader.replica.roster
        self.answered_at = self._swarm.events.now
        before, self._received = self._received, (node, roster)
        if node is None:
            self.session = None
            return
        if roster is not before[1]:
            remotes = tuple(api.Peer(member.node_id, member.addr) for member in roster.members)
            if remotes != self.remotes:
                self.remotes = remotes
                self.process.directory.save_remotes(remotes)
        if node is not before[0]:
            self.lifecycle.on_node_received(node)
            self._post(NodeReceived(node))

    # Certificates

    def use_credentials(self, credentials: SimCredentials) -> None:
        self.record_event("certificate", role=credentials.subject.role.name)

    def renew_certificate(self) -> None:
        self._post(RenewalRequested())

    def _renewed(self) -> Renewed:
        now = self._swarm.events.now
        return Renewed(role=self.lifecycle.role, not_before=now, not_after=api.after(now, 2000 * api.HOUR))

    def _post(self, event: Event) -> None:
        for effect in self._renewals.step(event, self._swarm.events.now):
            match effect:
                case SetTimer(name, at):
                    self._timers.set("", name, at)
                case CancelTimer(name):
                    self._timers.cancel("", name)
                case Renew():
                    self._tasks.append(CoroutineTask(self._swarm.events, self._renew()))

    async def _renew(self) -> None:
        node_id = self.identity.node_id
        for address in self.lifecycle.addresses():
            try:
                issued: SimCredentials = await self.process.call(
                    address, self.identity, lambda leader, done: leader.renew_certificate(node_id, done)
                )
                await self.lifecycle.prepare_credentials(issued)
                self.lifecycle.update_credentials(issued)
            except api.SwarmlabError:
                continue
            self._post(self._renewed())
            return
        self._post(RenewalFailed("no manager has issued a certificate"))

    # The manager

    async def start_manager(self, initial_state: RecoveredState | None) -> None:
        log = self.process.read_log(self.lifecycle.unlock_key)
        if initial_state is not None:
            self._swarm.on_new_log(self.process, initial_state)
        log = initial_state or log
        if log is None:
            raise api.StateError("the directory holds no log")
        self.manager = SimRaftManager(self.process, self.lifecycle, log)

    async def stop_manager(self) -> None:
        manager, self.manager = self.manager, None
        if manager is not None:
            manager.close()

    async def wait_for_disk(self) -> None:
        raise AssertionError("a simulated directory is never full")

    def listen(self) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def fetch_unlock_key(self, address: str, credentials: SimCredentials) -> api.GetUnlockKeyResponse:
        return await self.process.fetch_unlock_key(address, credentials)

    async def join_group(self, address: str, raft_id: RaftId) -> JoinResult:
        def join(leader: SimRaftManager, done: Callable[[JoinResult | None, Exception | None], None]) -> None:
            leader.check_manager(self.identity)
            self.process.joined_history = leader.history
            leader.replica.join(self.identity.node_id, self.process.address, done, raft_id)

        return await self.process.call(address, self.identity, join)

    async def leave_group(self, address: str, raft_id: RaftId) -> None:
        def leave(leader: SimRaftManager, done: Callable[[None, Exception | None], None]) -> None:
            leader.check_manager(self.identity)
            leader.replica.leave(raft_id, lambda error: done(None, error))

        await self.process.call(address, self.identity, leave)

    async def sleep(self, seconds: float) -> None:
        await sleep(self._swarm.events, seconds)

    def record_event(self, event: str, **fields: object) -> None:
        self._swarm.record(self.process.name, event, fields)


class SimRaftManager:
    """A running manager: replica and store, and the role manager while it leads."""

    def __init__(self, process: SimNodeProcess, lifecycle: MemberLifecycle[SimCredentials], log: RecoveredState):
        swarm = self._swarm = process.swarm
        self.process = process
        self._lifecycle = lifecycle
        self._is_open = True
        self._has_stopped = False
        self._roles: RoleManager | None = None
        self._timers = Timers(swarm.events, lambda _, name: self._post(TimerFired(name)))
        disk = SimLogFile(process.directory, swarm.events, lambda: self._is_open and process.is_alive)
        self.replica = Replica(
            swarm.raft, log, swarm.rng, disk, swarm.network, lambda *event: swarm.record(process.name, *event)
        )
        self.store = Store(self.replica, swarm.events.clock, self.replica.snapshot)
        self.store.watch(None, self._on_commit)
        self.replica.subscribe(self._on_status)
        self._announcing = CoroutineTask(swarm.events, lifecycle.announce_address(self.replica))
        if process.is_alive:
            swarm.listeners[process.address] = self
            swarm.network.attach(log.member.raft_id, self.replica, process.address)
            self.replica.start(self.store, self._become_leader, self._become_follower)
            self._seal_keys(self.store.view.cluster())

    @property
    def history(self) -> int:
        return self.process.directory.content.history

    @property
    def cluster(self) -> api.Cluster:
        cluster = self.store.view.cluster()
        assert cluster is not None, "a leader has the cluster"
        return cluster

    def stop_listening(self) -> None:
        if self._swarm.listeners.get(self.process.address) is self:
            del self._swarm.listeners[self.process.address]
            self._swarm.network.detach(self.replica.member.raft_id)

    def close(self) -> None:
        self._is_open = False
        self.stop_listening()
        self._announcing.cancel()
        self._timers.close()
        self.replica.close()

    # Calls that the leader handles

    def commit(self, changes: api.Changes, done: Callable[[Exception | None], None]) -> None:
        self.store.propose(changes, lambda end: done(end.error or next((one.error for one in end.refused), None)))

    def check_manager(self, caller: Identity) -> None:
        node = self.store.view.node(caller.node_id)
        if caller.role is api.NodeRole.WORKER or (node is not None and node.role is api.NodeRole.WORKER):
            raise api.Forbidden(f"node {caller.node_id} is a worker, wanted: a manager")

    def admit_node(self, node_id: api.NodeId, role: api.NodeRole, done: OnCertificate) -> None:
        node = new_node(self.cluster, node_id, role, api.IssueNodeCertificateRequest())
        self._issue(node, api.Create(node), done)

    def renew_certificate(self, node_id: api.NodeId, done: OnCertificate) -> None:
        node = self.store.view.node(node_id)
        if node is None:
            raise api.NotFound(f"node {node_id} is not a member of this cluster")
        self._issue(node, api.Update(with_renewal_request(node, b"%d" % self.store.view.version)), done)

    def _issue(self, node: api.Node, action: api.Create | api.Update, done: OnCertificate) -> None:
        issued = SimCredentials(Identity(node.id, self.cluster.id, node.role), self.store.view.version)
        self.commit(api.Changes.atomic(action), lambda error: done(issued, error))

    # Callbacks

    def _on_status(self, status: ReplicaStatus) -> None:
        if status.removed and not self._has_stopped:
            self._has_stopped = True
            self._lifecycle.on_manager_stopped(status)

    def _on_commit(self, committed: Committed) -> None:
        if not self.process.is_alive:
            return
        self._swarm.on_commit(self, committed)
        for change in committed.changes:
            if isinstance(change.object, api.Cluster):
                self._seal_keys(change.object)
        self._post_later(committed)

    def _seal_keys(self, cluster: api.Cluster | None) -> None:
        if cluster is not None:
            directory = self.process.directory
            self._lifecycle.seal_keys(cluster, directory)
            if cluster.meta.version.index > directory.content.seen_version:
                directory.write(seen_version=cluster.meta.version.index)

    def _become_leader(self) -> None:
        self._swarm.on_lead(self)
        self._roles = RoleManager(self.replica.managers)
        self._post_later(BecameLeader(self.store.view))

    def _become_follower(self) -> None:
        self._roles = None

    def _post_later(self, event: Event) -> None:
        """Post an event to the role manager of the present term, after the present step."""
        roles, events = self._roles, self._swarm.events
        if roles is not None:
            events.schedule_at(events.now, lambda: self._post(event) if self._roles is roles else None)

    def _post(self, event: Event) -> None:
        for effect in self._roles.step(event, self._swarm.events.now) if self._roles is not None else ():
            self._execute(effect)

    def _execute(self, effect: object) -> None:
        match effect:
            case Propose(changes, tag):
                self.store.propose(
                    changes, lambda end: self._post_later(Proposed(tag, end.version, end.refused, end.error))
                )
            case LeaveRaft(node_id, raft_id):
                self.replica.leave(RaftId(raft_id), lambda error: self._post_later(RaftLeft(node_id, error)))
            case SetTimer(name, at):
                self._timers.set("", name, at)
            case CancelTimer(name):
                self._timers.cancel("", name)


#: Handles a call at the leader. It calls back once, with a result or an error.
type LeaderCall[T] = Callable[[SimRaftManager, Callable[[T | None, Exception | None], None]], None]
OnCertificate = Callable[[SimCredentials | None, Exception | None], None]
