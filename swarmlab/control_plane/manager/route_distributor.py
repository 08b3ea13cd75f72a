"""Route distributor: sends the routes of published ports, and the records of overlays, to the nodes.

Duty: keeps both, sends them to each connected relay, and reports when all of them have dropped a task.
Takes: commits, `WatchRoutesRequest` and `ReportRoutesRequest` of nodes.
Gives: `RoutesMessage`s; `TasksWithdrawn` and `RelayReported` for the dispatcher.
Never: stops a task, or waits for a relay longer than `CONFIRM_TIMEOUT`.
"""

from collections import deque
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.manager.overlay_table import OverlayTable, should_serve
from swarmlab.framework.component import (
    DELAY_TIMER,
    DelayQueue,
    Disconnected,
    Effect,
    Event,
    PostEvent,
    Received,
    Record,
    Send,
    TimerFired,
)
from swarmlab.framework.metrics.registry import MetricRegistry
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot

#: Longest time for which the stop of a task waits until the relays have dropped it.
CONFIRM_TIMEOUT = api.Duration(2 * api.SECOND)
#: Time for which a task on an overlay goes on after all nodes have dropped it, within `CONFIRM_TIMEOUT`.
OVERLAY_GRACE = api.Duration(api.NAME_TTL * api.SECOND)
#: Least time between two messages with changes, and that for each backend in the last one. A service with 10,000 tasks
#: would otherwise be sent again after each of them.
SEND_PERIOD, SEND_PERIOD_PER_BACKEND = api.Duration(10 * api.MILLISECOND), api.Duration(20_000)
#: Groups of ports of one node that are reported as failing. More would only fill lists and logs.
MAX_FAILURES = 20
#: States of nodes that may have a session with the last leader.
_PRESENT = (api.NodeState.READY, api.NodeState.UNKNOWN)
#: What may be due: a message, and the end of `CONFIRM_TIMEOUT` for the oldest withdrawn tasks, or for relays that have
#: not connected to a new leader.
_SEND, _TIMEOUT, _EXPECTED = "send", "timeout", "expected"

#: A published port: its protocol and number.
PortKey = tuple[api.PortProtocol, int]
#: Protocols that relays forward.
_RELAYED = (api.PortProtocol.TCP, api.PortProtocol.UDP)


class RouteChanges(NamedTuple):
    """What a commit changed in the routes."""

    #: Ports with other backends than before, and ports that are no longer published.
    ports: set[PortKey]
    #: Live tasks that serve no port any more.
    withdrawn: list[api.TaskId]


class RouteTable:
    """Published ports of all services, and the tasks that serve them.

    A task serves the ports of its service while it is RUNNING and should be, unless its node is DOWN. A commit costs
    its own changes; if nothing is published, it costs nothing.
    """

    def __init__(self, view: Snapshot) -> None:
        #: {service: {port: its target port}}, only services with published ports.
        self._targets: dict[api.ServiceId, dict[PortKey, int]] = {}
        #: {port: (its service, {task: its backend})}
        self._routes: dict[PortKey, tuple[api.ServiceId, dict[api.TaskId, api.RouteBackend]]] = {}
        #: {task: {port: its backend}}, only tasks that serve a port.
        self._backends: dict[api.TaskId, dict[PortKey, api.RouteBackend]] = {}
        self._services = view.table(api.Service)
        for service in view.services():
            if self._set_ports(service.id, _targets_of(service.endpoint), set()):
                for task in view.tasks_of(service.id):
                    self._update_task(view, task.id, RouteChanges(set(), []))

    def routes(self, ports: Iterable[PortKey] | None = None) -> tuple[api.Route, ...]:
        """Return the routes of these ports, sorted, or of all. A port that is not published has no service."""
        found = []
        for protocol, port in sorted(self._routes if ports is None else ports):
            service_id, backends = self._routes.get((protocol, port), (api.ServiceId(""), {}))
            found.append(api.Route(protocol, port, service_id, tuple(backends[task] for task in sorted(backends))))
        return tuple(found)

    def apply_commit(self, view: Snapshot, changes: Iterable[api.Change]) -> RouteChanges:
        """Update the routes after a commit, and return what changed."""
        found = RouteChanges(set(), [])
        services = view.table(api.Service)
        if not self._targets and services is self._services:
            return found
        self._services = services
        #: Tasks to check, in a fixed order.
        tasks: dict[api.TaskId, None] = {}
        for change in changes:
            obj, old = change.object, change.old
            if isinstance(obj, api.Task):
                if obj.id in self._backends or (obj.service_id in self._targets and should_serve(obj)):
                    tasks[obj.id] = None
            elif isinstance(obj, api.Service):
                published = {} if change.kind is api.ChangeKind.REMOVED else _targets_of(obj.endpoint)
                if self._set_ports(obj.id, published, found.ports):
                    tasks.update(dict.fromkeys(task.id for task in view.tasks_of(obj.id)))
            elif isinstance(obj, api.Node) and (
                not isinstance(old, api.Node) or _reach(old) != _reach(obj) or change.kind is api.ChangeKind.REMOVED
            ):
                on_node = view.tasks_on(obj.id)
                tasks.update(dict.fromkeys(task.id for task in on_node if task.service_id in self._targets))
        for task_id in tasks:
            self._update_task(view, task_id, found)
        return found

    def _set_ports(self, service_id: api.ServiceId, published: dict[PortKey, int], changed: set[PortKey]) -> bool:
        """Set the ports of a service, and add those that begin or end to `changed`. Return whether anything changed."""
        before = self._targets.pop(service_id, {})
        if published:
            self._targets[service_id] = published
        for port in before.keys() - published.keys():
            # In the same commit, another service may have got the port.
            if self._routes[port][0] == service_id:
                del self._routes[port]
                changed.add(port)
        for port in published.keys() - before.keys():
            self._routes[port] = service_id, {}
            changed.add(port)
        return published != before

    def _update_task(self, view: Snapshot, task_id: api.TaskId, found: RouteChanges) -> None:
        """Set the backends of a task, and add what changed to `found`."""
        task = view.task(task_id)
        before = self._backends.pop(task_id, {})
        now = dict(self._backends_of(view, task)) if task is not None else {}
        for port in before.keys() | now.keys():
            backend = now.get(port)
            if port not in self._routes or backend == before.get(port):
                continue
            _, backends = self._routes[port]
            if backend is None:
                backends.pop(task_id, None)
            else:
                backends[task_id] = backend
            found.ports.add(port)
        if now:
            self._backends[task_id] = now
        elif before and task is not None and not api.is_dead(task.status.state):
            found.withdrawn.append(task_id)

    def _backends_of(self, view: Snapshot, task: api.Task) -> Iterator[tuple[PortKey, api.RouteBackend]]:
        """Yield the published ports that the task serves, and how it is reached."""
        targets = self._targets.get(task.service_id)
        node = view.node(task.node_id)
        if not targets or not should_serve(task) or node is None or node.status.state is api.NodeState.DOWN:
            return
        relay = relay_address(node)
        own_ports = _own_ports(task)
        # After an update of the ports, a task of the earlier spec still has its earlier targets.
        earlier = _targets_of(task.endpoint)
        for (protocol, port), target in targets.items():
            inside = earlier.get((protocol, port), target)
            own = own_ports.get((protocol, inside))
            if own is not None and relay:
                yield (protocol, port), api.RouteBackend(task.id, node.id, f"127.0.0.1:{own}", relay)
            elif relay and (internal := _internal_address(task)):
                yield (protocol, port), api.RouteBackend(task.id, node.id, f"{_bracketed(internal)}:{inside}", relay)
            elif own is None and not relay and node.status.addr:
                # A stock Engine: its own mesh serves the published port.
                yield (protocol, port), api.RouteBackend(task.id, node.id, f"{_bracketed(node.status.addr)}:{port}")


def _internal_address(task: api.Task) -> str:
    """Return the address of a task whose networks are all internal, so that its Engine binds no port; else ""."""
    attached = [one for one in task.networks if one.network is not None and not one.network.spec.ingress]
    if not all(one.network is not None and one.network.spec.internal for one in attached):
        return ""
    return next((text.partition("/")[0] for one in attached for text in api.addresses_on(task, one)), "")


def _targets_of(endpoint: api.Endpoint | None) -> dict[PortKey, int]:
    """Return {port: its target port} of the allocated ports in mode ingress."""
    return {
        (port.protocol, port.published_port): port.target_port
        for port in (endpoint.ports if endpoint is not None else ())
        if port.publish_mode is api.PublishMode.INGRESS and port.published_port and port.protocol in _RELAYED
    }


def _own_ports(task: api.Task) -> Mapping[tuple[api.PortProtocol, int], int]:
    """Return {(protocol, target port): host port of the task's own}, for ports in mode ingress."""
    status = task.status.port_status
    return {
        (port.protocol, port.target_port): port.published_port
        for port in (status.ports if status is not None else ())
        if port.publish_mode is api.PublishMode.INGRESS
    }


def _reach(node: api.Node) -> tuple[bool, str, str]:
    """Return what routes depend on: whether the node is DOWN, the address of its relay, and its own."""
    return node.status.state is api.NodeState.DOWN, relay_address(node), node.status.addr


def relay_address(node: api.Node) -> str:
    """Return host:port of the node's relay; empty if it has none, or if its host is unknown."""
    engine = node.description.engine if node.description is not None else None
    relay = engine.labels.get(api.RELAY_LABEL, "") if engine is not None else ""
    if relay.startswith(":"):
        return _bracketed(node.status.addr) + relay if node.status.addr else ""
    return relay


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host


class TasksWithdrawn(Event, frozen=True):
    """No relay opens connections to these tasks any more, so that they may be stopped."""

    tasks: tuple[api.TaskId, ...]


class RelayReported(Event, frozen=True):
    """The published ports on which the relay of a node cannot listen have changed, or the state of its network."""

    node_id: api.NodeId
    failures: tuple[api.FailingPorts, ...]
    network: api.NodeNetwork | None = None


class _Withdrawal(NamedTuple):
    """A task that is to stop when the nodes have dropped it."""

    #: The first version without it.
    version: int
    #: When it is stopped at the latest. The confirmation of all nodes brings this forward, to `grace` after it.
    deadline: api.Instant
    grace: api.Duration


class _RelayStream:
    """The stream of routes to the relay of one node."""

    def __init__(self, call: int) -> None:
        self.call = call
        #: The last version that the relay has confirmed.
        self.confirmed = -1
        self.failures: tuple[api.FailingPorts, ...] = ()
        self.network: api.NodeNetwork | None = None


class RouteDistributor:
    """Sends the routes to the relays. Lives for one leader term.

    A relay gets all routes first, then the changed ones. `withdrawing` has the live tasks that serve no port and no
    virtual address any more, while a connected node may still open connections to them.
    """

    name = "routes"
    #: Classes of the messages that it handles.
    takes = (api.WatchRoutesRequest, api.ReportRoutesRequest)

    def __init__(self) -> None:
        self._table: RouteTable | None = None
        self._overlays = OverlayTable(EMPTY)
        self._view = EMPTY
        self._relays: dict[api.NodeId, _RelayStream] = {}
        #: Addresses of relays that have the routes of an earlier leader, and have not connected to this one yet. After
        #: `CONFIRM_TIMEOUT`, they count as lost.
        self._expected: set[str] = set()
        #: Ports and records of overlays that changed since the last message, and the time of the first change.
        self._changed: set[PortKey] = set()
        self._changed_records: set[str] = set()
        self._changed_at = api.Instant(0)
        self._next_send = api.Instant(0)
        #: The oldest first.
        self._withdrawing: dict[api.TaskId, _Withdrawal] = {}
        #: (version, time of its first change) of the last messages.
        self._sent: deque[tuple[int, api.Instant]] = deque(maxlen=100)
        self._delayed: DelayQueue[str] = DelayQueue()
        self._metrics = MetricRegistry()
        self.metrics_snapshot = self._metrics.snapshot

    @property
    def withdrawing(self) -> Container[api.TaskId]:
        """The tasks that must not be stopped yet. It changes with later events."""
        return self._withdrawing

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case BecameLeader(view):
                self._table, self._overlays, self._view = RouteTable(view), OverlayTable(view), view
                self._relays.clear()
                self._changed.clear()
                self._changed_records.clear()
                self._withdrawing.clear()
                self._delayed = DelayQueue()
                present = (node for node in view.nodes() if node.status.state in _PRESENT)
                self._expected = {relay_address(node) for node in present} - {""}
                if self._expected:
                    self._delayed.schedule(_EXPECTED, api.after(now, CONFIRM_TIMEOUT))
            case Committed() if self._table is not None:
                effects += self._on_commit(self._table, event, now)
            case Received(sender, message, call) if self._table is not None:
                effects += self._on_message(self._table, api.NodeId(sender), message, call, now)
            case Disconnected(peer) if self._relays.pop(api.NodeId(peer), None) is not None:
                effects += self._release(now)
            case TimerFired(timer) if timer == DELAY_TIMER and self._table is not None:
                self._delayed.on_timer()
                due = self._delayed.pop_due(now)
                if _EXPECTED in due:
                    self._expected.clear()
                if _SEND in due:
                    effects += self._send(self._table, now)
                effects += self._release(now)
        return [*effects, *self._delayed.timer()]

    def _on_commit(self, table: RouteTable, commit: Committed, now: api.Instant) -> list[Effect]:
        routes = table.apply_commit(commit.view, commit.changes)
        records = self._overlays.apply_commit(commit.view, commit.changes)
        self._view = commit.view
        if not (routes.ports or records.ids) or not (self._relays or self._expected):
            return []
        for tasks, grace in ((routes.withdrawn, api.Duration(0)), (records.withdrawn, OVERLAY_GRACE)):
            withdrawal = _Withdrawal(self._view.version, api.after(now, CONFIRM_TIMEOUT), grace)
            self._withdrawing.update(dict.fromkeys(tasks, withdrawal))
        self._schedule_release()
        if not (self._changed or self._changed_records):
            self._changed_at = now
        self._changed |= routes.ports
        self._changed_records |= records.ids
        if now >= self._next_send:
            return self._send(table, now)
        self._delayed.schedule(_SEND, self._next_send)
        return []

    def _send(self, table: RouteTable, now: api.Instant) -> list[Effect]:
        """Send the changed routes to all relays."""
        routes = table.routes(self._changed)
        overlay = self._overlays.changes(self._changed_records) if self._changed_records else None
        self._changed.clear()
        self._changed_records.clear()
        backends = sum(len(route.backends) for route in routes)
        self._next_send = api.after(now, max(SEND_PERIOD, api.Duration(backends * SEND_PERIOD_PER_BACKEND)))
        self._sent.append((self._view.version, self._changed_at))
        message = api.RoutesMessage(self._view.version, complete=False, routes=routes, overlay=overlay)
        return [Send(node_id, message, relay.call) for node_id, relay in sorted(self._relays.items())]

    def _on_message(
        self, table: RouteTable, sender: api.NodeId, message: Any, call: int, now: api.Instant
    ) -> list[Effect]:
        relay = self._relays.get(sender)
        if isinstance(message, api.WatchRoutesRequest):
            self._relays[sender] = _RelayStream(call)
            node = self._view.node(sender)
            self._expected.discard(relay_address(node) if node is not None else "")
            effects: list[Effect] = []
            if relay is not None and relay.call != call:
                effects.append(
                    Send(sender, api.InvalidSpec(f"node {sender} opened another stream of routes"), relay.call)
                )
            overlay = self._overlays.changes()
            whole = api.RoutesMessage(self._view.version, True, table.routes(), overlay if overlay.networks else None)
            return [*effects, Send(sender, whole, call)]
        assert isinstance(message, api.ReportRoutesRequest), message
        if relay is None:
            return [Send(sender, api.Precondition(f"node {sender} reports routes, but has no stream of them"), call)]
        effects = [Send(sender, api.ReportRoutesResponse(), call)]
        if message.version > relay.confirmed:
            for version, changed_at in self._sent:
                if relay.confirmed < version <= message.version:
                    self._metrics.observe("swarmlab_route_update_duration_seconds", (now - changed_at) / api.SECOND)
            relay.confirmed = message.version
        failures = api.group_port_failures(message.failures)[:MAX_FAILURES]
        if (failures, message.network) != (relay.failures, relay.network):
            effects += _failure_records(sender, relay.failures, failures)
            effects.append(PostEvent("dispatcher", RelayReported(sender, failures, message.network)))
            if message.network is not None and message.network != relay.network:
                effects += self._share_report(sender, message.network)
            relay.failures, relay.network = failures, message.network
        return [*effects, *self._release(now)]

    def _share_report(self, sender: api.NodeId, network: api.NodeNetwork) -> list[Effect]:
        """Pass the report on to the other nodes of the sender's process, of which only one has a stream."""
        own = self._view.node(sender)
        if own is None or not api.is_loopback(own.status.addr):
            return []
        return [
            PostEvent("dispatcher", RelayReported(node.id, (), network))
            for node in self._view.nodes()
            if api.node_network(node).machine == network.machine and node.id not in self._relays
            if relay_address(node) == relay_address(own)
        ]

    def _schedule_release(self) -> None:
        self._delayed.schedule(_TIMEOUT, min((one.deadline for one in self._withdrawing.values()), default=None))

    def _release(self, now: api.Instant) -> list[Effect]:
        """Report the withdrawn tasks that all connected relays have dropped, or that have waited too long."""
        if not self._withdrawing:
            return []
        confirmed = min((relay.confirmed for relay in self._relays.values()), default=self._view.version)
        if self._expected:
            confirmed = -1
        released, late = [], 0
        for task_id, withdrawal in self._withdrawing.items():
            deadline = withdrawal.deadline
            if withdrawal.version <= confirmed and api.after(now, withdrawal.grace) < deadline:
                deadline = api.after(now, withdrawal.grace)
                self._withdrawing[task_id] = withdrawal._replace(deadline=deadline)
            if now >= deadline:
                released.append(task_id)
                late += withdrawal.version > confirmed
        for task_id in released:
            del self._withdrawing[task_id]
        self._schedule_release()
        effects: list[Effect] = []
        if late:
            silent = sorted(node_id for node_id, relay in self._relays.items() if relay.confirmed < self._view.version)
            effects.append(Record("routes-unconfirmed", {"tasks": late, "nodes": silent}))
        return [*effects, PostEvent("dispatcher", TasksWithdrawn(tuple(released)))] if released else effects


def _failure_records(
    node_id: api.NodeId, before: Sequence[api.FailingPorts], now: Sequence[api.FailingPorts]
) -> list[Record]:
    """Return a record for each group of ports that fails now, or answers again."""
    failing, ports = {one.ports for one in now}, {one.ports: one for one in before}
    return [
        *(Record("port-opened", {"node": node_id, "port": one.ports}) for one in before if one.ports not in failing),
        *(
            Record("port-taken", {"node": node_id, "port": one.ports, "error": one.error})
            for one in now
            if ports.get(one.ports) != one
        ),
    ]
