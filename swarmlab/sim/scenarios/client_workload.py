"""Clients of several managers. They read and write registers through any manager, and their history is checked."""

import random
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.control_plane.manager.controlapi import (
    create_config,
    create_service,
    remove_config,
    remove_service,
    update_config,
    update_service,
)
from swarmlab.control_plane.node.decision_core import Request
from swarmlab.framework.component.virtual_time import EventQueue, RandomDuration
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.managers.replicated_managers import ReplicatedManager, ReplicatedManagers
from swarmlab.sim.scenarios.linearizability import Operation, OperationKind, check_history

#: Time after which a client gives up a request.
REQUEST_TIMEOUT = api.seconds(5)

#: Called once with the result or the error. After `ProposalUnknown` the change may or may not be committed.
ResponseCallback = Callable[[Any, Exception | None], None]
#: Work of a manager: called with the manager and the callback for its response.
_Handler = Callable[[ReplicatedManager, ResponseCallback], None]


class ClientGateway:
    """Sends requests of clients to managers.

    Clients always reach every manager that is up. A partition may cut off a manager from the leader.
    """

    def __init__(self, events: EventQueue, rng: random.Random, managers: ReplicatedManagers) -> None:
        self._events = events
        self._rng = rng
        self._managers = managers

    def write(self, machine: ReplicatedManager, request: Request[Any], on_response: ResponseCallback) -> None:
        self._send(
            machine,
            lambda at, respond: self._forward_to_leader(
                at, lambda leader, done: _write(leader, request, done), respond
            ),
            on_response,
        )

    def read(self, machine: ReplicatedManager, on_response: ResponseCallback) -> None:
        """Read the state linearizably from this manager: it contains all earlier commits."""
        self._send(machine, lambda at, respond: at.replica.read(respond), on_response)

    def read_leader(self, machine: ReplicatedManager, on_response: ResponseCallback) -> None:
        """Read the leader's state through this manager. It may be stale if the leader has lost its quorum."""
        self._send(
            machine,
            lambda at, respond: self._forward_to_leader(
                at, lambda leader, done: done(leader.manager.view, None), respond
            ),
            on_response,
        )

    def _send(self, machine: ReplicatedManager, handler: _Handler, on_response: ResponseCallback) -> None:
        """Send a request and its response. If one of them is lost, the request times out."""
        is_pending = True

        def respond(value: Any, error: Exception | None) -> None:
            nonlocal is_pending
            if is_pending:
                is_pending = False
                timeout.cancel()
                on_response(value, error)

        def arrive() -> None:
            if machine.up:
                machine.run(lambda: handler(machine, self._response_from(machine, respond)))
            else:
                self._after_delay(lambda: respond(None, api.ProposalDropped(f"manager {machine.name} is down")))

        timeout = self._events.schedule_after(
            REQUEST_TIMEOUT,
            lambda: respond(None, api.ProposalUnknown(f"no response within {format_duration(REQUEST_TIMEOUT)}")),
        )
        self._after_delay(arrive)

    def _forward_to_leader(self, at: ReplicatedManager, handler: _Handler, respond: ResponseCallback) -> None:
        """Call `handler` for the leader: this manager, or the one that it follows."""
        if at.is_leader:
            handler(at, respond)
            return
        leader = at.replica.leader
        other = next((each for each in self._managers.all if leader and each.name == leader.node_id), None)
        if other is None or other is at:
            respond(None, api.NotLeader())
            return

        def arrive() -> None:
            if other.up:
                other.run(handle)

        def handle() -> None:
            back = self._response_from(other, respond)
            if other.is_leader:
                handler(other, lambda value, error: back(value, error) if self._managers.reaches(other, at) else None)
            else:
                back(None, api.NotLeader())

        if self._managers.reaches(at, other):
            self._after_delay(arrive)

    def _response_from(self, machine: ReplicatedManager, on_response: ResponseCallback) -> ResponseCallback:
        """Return a callback that delivers a manager's response, unless its power has failed since the request."""
        incarnation = machine.incarnation

        def respond(value: Any, error: Exception | None) -> None:
            if machine.up and machine.incarnation == incarnation:
                machine.run(lambda: self._after_delay(lambda: on_response(value, error)))

        return respond

    def _after_delay(self, action: Callable[[], None]) -> None:
        self._events.schedule_after(self._managers.model.mesh.delay.draw(self._rng), action)


def _write(leader: ReplicatedManager, request: Request[Any], done: ResponseCallback) -> None:
    manager = leader.manager

    try:
        manager.mutate(request, done)
    except api.SwarmlabError as error:
        done(None, error)


def is_definite(error: Exception) -> bool:
    """Return whether the failed request certainly changed nothing."""
    return isinstance(error, api.SwarmlabError) and not isinstance(error, api.ProposalUnknown)


def view_of(value: Any) -> Snapshot:
    """Return the result of a read as a snapshot."""
    assert isinstance(value, Snapshot), value
    return value


#: Labels: the value written at creation, and the last value.
BORN, WRITTEN = "born", "written"


class RegisterState(api.Value, frozen=True, kw_only=True):
    """Register that exists, as a client has read it."""

    object: api.Config | api.Service
    born: str
    written: str


class Register(api.Value, frozen=True):
    """Register with a name. Its services have no replicas, so they do not affect the expected numbers of tasks."""

    name: str
    is_service: bool

    def read(self, view: Snapshot) -> RegisterState | None:
        """Return the register's state, or None if it does not exist."""
        found = view.by_name(api.Service if self.is_service else api.Config, self.name)
        if not isinstance(found, api.Config | api.Service):
            return None
        labels = found.spec.annotations.labels
        return RegisterState(object=found, born=labels[BORN], written=labels[WRITTEN])

    def create(self, value: str) -> Request[Any]:
        annotations = api.Annotations(name=self.name, labels={BORN: value, WRITTEN: value})
        if self.is_service:
            spec = api.ServiceSpec(
                annotations=annotations,
                task=api.TaskSpec(container=api.ContainerSpec(image="app:1")),
                replicated=api.ReplicatedService(replicas=0),
            )
            return lambda view, ids, now: create_service(view, spec, ids, now)
        return lambda view, ids, _: create_config(view, api.ConfigSpec(annotations=annotations, data=b"1"), ids)

    def update(self, seen: RegisterState, value: str) -> Request[Any]:
        found = seen.object
        annotations = replace(found.spec.annotations, labels={BORN: seen.born, WRITTEN: value})
        version = found.meta.version.index
        if isinstance(found, api.Service):
            service, service_spec = found, replace(found.spec, annotations=annotations)
            return lambda view, _, now: update_service(view, service.id, version, service_spec, api.Rollback.NONE, now)
        config, spec = found, replace(found.spec, annotations=annotations)
        return lambda view, *_: update_config(view, config.id, version, spec)

    def remove(self, seen: RegisterState) -> Request[Any]:
        """Return a request that removes the object that was read, even if its value has changed."""
        found = seen.object

        def request(view: Snapshot, *_: Any) -> tuple[api.Changes, None]:
            return remove_service(view, found.id) if isinstance(found, api.Service) else remove_config(view, found.id)

        return request


#: Number of registers, shared by all clients. Half of them are services, half configs.
REGISTERS = 6
#: Errors that say something about the state: the object exists, does not exist, or has changed.
REFUSALS = (api.NameConflict, api.NotFound, api.OutOfSequence)
#: Retries of each manager's final read.
FINAL_READ_RETRIES = 10


class ClientWorkload:
    """The clients of a run, with their common history.

    Writes and normal reads must be linearizable. Stale reads come from a manager that considers itself the leader. They
    may be as old as a leader without a quorum needs to step down, and never show a rejected write. Refusals of writes
    come from such a manager, too, so a write must have been impossible at some time since then.

    Args:
        pace: Pause of a client between two requests.
        until: When the clients stop. Then each register is read once more from each manager.
    """

    def __init__(
        self, cluster: SimCluster, count: int, pace: RandomDuration, until: api.Instant, rng: random.Random
    ) -> None:
        assert isinstance(cluster.managers, ReplicatedManagers), "a client workload needs several managers"
        self._managers = cluster.managers
        self.events = cluster.events
        self.mean_pause = pace
        self.until = until
        self.gateway = ClientGateway(self.events, rng, self._managers)
        self.registers = [Register(f"r{number}", number % 2 == 1) for number in range(REGISTERS)]
        self.history: list[Operation] = []
        #: Number of successful requests.
        self.granted = 0
        self._order = 0
        self._written = 0
        #: (time, position) of requests and responses that are younger than a stale read, and the last older position.
        self._positions: deque[tuple[api.Instant, int]] = deque()
        self._old_position = 0
        #: Values of rejected writes.
        self._refused: set[str] = set()
        self._problems: list[str] = []
        #: (time of the commit, version) of commits that a stale read may still miss.
        self._commits: deque[tuple[api.Instant, int]] = deque()
        #: Oldest version that a stale read may return.
        self._floor = 0
        cluster.subscribe(self._committed)
        self._active = count
        for number in range(1, count + 1):
            _RegisterClient(self, f"c{number}", random.Random(rng.getrandbits(64))).schedule_next()

    @property
    def max_staleness(self) -> api.Duration:
        """How long a leader without a quorum may run and answer stale reads."""
        model = self._managers.model
        slowest = max(self._managers.slowdowns.values())
        return api.Duration(round((2 * model.raft.election_ticks + 1) * model.tick * slowest))

    def failures(self) -> Iterator[str]:
        """Yield the violations in the clients' history."""
        yield from self._problems
        yield from check_history(self.history)
        if self._active:
            yield f"{self._active} clients have not finished"

    def managers(self) -> list[ReplicatedManager]:
        """Return all managers, also those that are down: clients cannot distinguish them."""
        return [each for each in self._managers.all if not each.has_left]

    def tick(self) -> int:
        """Return the next position in the order of all requests and responses."""
        self._order += 1
        self._positions.append((self.events.now, self._order))
        return self._order

    @property
    def stale_since(self) -> api.Instant:
        """Time of the oldest state that a stale read may show now. A frozen leader does not notice that time passes."""
        return min(machine.running_since(self.max_staleness) for machine in self._managers.all)

    def old_position(self) -> int:
        """Return the last position that is older than anything that a stale read may miss now."""
        stale_since = self.stale_since
        while self._positions and self._positions[0][0] <= stale_since:
            _, self._old_position = self._positions.popleft()
        return self._old_position

    def new_value(self) -> str:
        """Return a value that was never written before."""
        self._written += 1
        return f"v{self._written}"

    def record(self, operation: Operation, error: Exception | None) -> None:
        if error is None:
            self.granted += 1
            self.history.append(operation)
        elif is_definite(error):
            if operation.value:
                self._refused.add(operation.value)
            if isinstance(error, REFUSALS):
                self.history.append(operation)
        else:
            self.history.append(operation)

    def check_stale_read(self, register: Register, seen: RegisterState | None, version: int, floor: int) -> None:
        """Check a stale read: it must not show rejected writes or a version below `floor`."""
        if seen is not None and seen.written in self._refused:
            self._problems.append(f"register {register.name} has the value {seen.written}, whose write was rejected")
        if version < floor:
            age = format_duration(self.max_staleness)
            self._problems.append(
                f"a leader returned version {version}, wanted at least {floor}, committed {age} before"
            )

    def floor(self) -> int:
        """Return the oldest version that a stale read may return now."""
        stale_since = self.stale_since
        while self._commits and self._commits[0][0] <= stale_since:
            _, self._floor = self._commits.popleft()
        return self._floor

    def client_finished(self) -> None:
        """Record the end of a client. After the last one, read all registers from each manager."""
        self._active -= 1
        if not self._active:
            for machine in self.managers():
                self._read_all(machine, FINAL_READ_RETRIES)

    def _read_all(self, machine: ReplicatedManager, tries: int) -> None:
        called = self.tick()

        def on_response(value: Any, error: Exception | None) -> None:
            if error is None:
                view = view_of(value)
                for register in self.registers:
                    self.record(self.read(machine.name, register, called, register.read(view)), None)
            elif tries:
                self._read_all(machine, tries - 1)
            else:
                self._problems.append(f"the final read from manager {machine.name} failed: {error}")

        self.gateway.read(machine, on_response)

    def read(self, client: str, register: Register, called: int, seen: RegisterState | None) -> Operation:
        """Return the operation of a read that ends now."""
        value = seen.written if seen is not None else ""
        return Operation(
            client=client, key=register.name, kind=OperationKind.READ, called=called, returned=self.tick(), value=value
        )

    def _committed(self, event: Committed) -> None:
        self._commits.append((self.events.now, event.view.version))


class _RegisterClient:
    """Client that sends one request at a time. It stays with its manager until a request fails."""

    def __init__(self, clients: ClientWorkload, name: str, rng: random.Random) -> None:
        self._clients = clients
        self._name = name
        self._rng = rng
        self._at: ReplicatedManager | None = None
        #: Last read of each register; a write of the register removes it.
        self._last_reads: dict[Register, RegisterState | None] = {}

    def schedule_next(self) -> None:
        """Schedule the next request, or finish."""
        clients = self._clients
        if clients.events.now >= clients.until:
            clients.client_finished()
        else:
            clients.events.schedule_at(
                api.after(clients.events.now, clients.mean_pause.draw(self._rng)), self._send_request
            )

    def _send_request(self) -> None:
        rng = self._rng
        register = rng.choice(self._clients.registers)
        if self._at is None or self._at.has_left or rng.random() < 0.1:
            self._at = rng.choice(self._clients.managers())
        if register not in self._last_reads or rng.random() < 0.3:
            if rng.random() < 0.2:
                self._read_stale(register, self._at)
            else:
                self._read(register, self._at)
            return
        seen = self._last_reads.pop(register)
        if seen is None:
            self._write(register, OperationKind.CREATE, None)
        else:
            self._write(register, OperationKind.REMOVE if rng.random() < 0.2 else OperationKind.UPDATE, seen)

    def _read(self, register: Register, at: ReplicatedManager) -> None:
        clients, called = self._clients, self._clients.tick()

        def on_response(value: Any, error: Exception | None) -> None:
            if error is None:
                seen = self._last_reads[register] = register.read(view_of(value))
                clients.record(clients.read(self._name, register, called, seen), None)
            self._on_end(error)

        clients.gateway.read(at, on_response)

    def _read_stale(self, register: Register, at: ReplicatedManager) -> None:
        clients, floor = self._clients, self._clients.floor()

        def on_response(value: Any, error: Exception | None) -> None:
            if error is None:
                view = view_of(value)
                clients.check_stale_read(register, register.read(view), view.version, floor)
            self._on_end(error)

        clients.gateway.read_leader(at, on_response)

    def _write(self, register: Register, kind: OperationKind, seen: RegisterState | None) -> None:
        clients, value = self._clients, "" if kind is OperationKind.REMOVE else self._clients.new_value()
        if seen is None:
            request, expected = register.create(value), ""
        elif kind is OperationKind.UPDATE:
            request, expected = register.update(seen, value), seen.written
        else:
            request, expected = register.remove(seen), seen.born
        old_position, called = clients.old_position(), clients.tick()

        def on_response(_: Any, error: Exception | None) -> None:
            refused = isinstance(error, REFUSALS)
            operation = Operation(
                client=self._name,
                key=register.name,
                kind=kind,
                called=old_position if refused else called,
                returned=clients.tick() if error is None or refused else None,
                value=value,
                expected=expected,
                refused=refused,
            )
            clients.record(operation, error)
            self._on_end(error)

        assert self._at is not None
        clients.gateway.write(self._at, request, on_response)

    def _on_end(self, error: Exception | None) -> None:
        if error is not None:
            self._at = None
        self.schedule_next()
