"""Harness of dispatcher and route distributor: interprets the commands of transcripts, on a store in virtual time."""

import random
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.dispatcher import Dispatcher, ManagersChanged, ProcessStalled
from swarmlab.control_plane.manager.route_distributor import RouteDistributor
from swarmlab.framework.component import (
    CancelTimer,
    ComponentRunner,
    Disconnected,
    Propose,
    Proposed,
    Received,
    Record,
    Send,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import BecameLeader, Committed, Entry, ProposalResult, Store
from swarmlab.testing import Timers, VirtualClock

ERRORS = {
    "dropped": api.ProposalDropped("no quorum"),
    "unknown": api.ProposalUnknown("too late"),
    "lost": api.NotLeader("m2"),
}


#: If a command causes more lines, its records are left out; longer lists are shortened to their ends.
MANY = 20


class ControlledProposer:
    """A proposer that commits, holds or rejects entries, according to `mode`."""

    max_entry_bytes: int | None = None

    def __init__(self) -> None:
        self.mode = "pass"
        self.held: list[Callable[[Exception | None], None]] = []

    def propose(self, _: Entry, done: Callable[[Exception | None], None]) -> None:
        if self.mode == "hold":
            self.held.append(done)
        else:
            done(ERRORS.get(self.mode))

    def release(self) -> None:
        held, self.held, self.mode = self.held, [], "pass"
        for done in held:
            done(None)


class DispatcherHarness:
    """Interprets commands. Every effect and commit becomes a line with the seconds since the start."""

    def __init__(self) -> None:
        self.time = VirtualClock()
        self.proposer = ControlledProposer()
        self.store = Store(self.proposer, self.time.clock, on_commit=self._committed)
        self.managers: list[api.WeightedPeer] = [_peer("m1")]
        self.lines = []
        self.sessions: dict[str, str] = {}
        #: {node: version of the last routes that it got}
        self.routes_sent: dict[str, int] = {}
        self.names: dict[str, str] = {}
        self._new_dispatcher("m1", "24h")

    def _new_dispatcher(self, manager: str, orphan_after: str) -> None:
        """Create new components, as on a manager that becomes leader."""
        self.routes = RouteDistributor()
        self.dispatcher = Dispatcher(
            random.Random(1),
            managers=lambda: self.managers,
            manager_id=manager,
            orphan_after=api.parse_duration(orphan_after),
            address_of=lambda node_id: f"10.0.0.{node_id[1:]}",
            withdrawing=self.routes.withdrawing,
        )
        self.timers = Timers(self.time, lambda name, timer: self.runner.post(name, TimerFired(timer)))
        self.runner = ComponentRunner(
            [self.routes, self.dispatcher],
            {
                SetTimer: lambda source, effect: self.timers.set(source, effect.name, effect.at),
                CancelTimer: lambda source, effect: self.timers.cancel(source, effect.name),
                Send: lambda _, effect: self._sent(effect),
                Record: lambda _, effect: self._add_line("record " + _words(effect.name, effect.fields)),
                Propose: self._propose,
            },
            self.time.clock,
        )

    def __call__(self, line: str) -> Sequence[str]:
        """Run one command, and return the lines that it caused."""
        self.lines: list[str] = []
        command, *words = line.split()
        pairs = dict(word.split("=", 1) for word in words if "=" in word)
        plain = [word for word in words if "=" not in word]
        getattr(self, f"do_{command}")(*plain, **pairs)
        if len(self.lines) > MANY:
            return [line for line in self.lines if " record " not in line]
        return self.lines

    # The store

    def do_cluster(self, period: str = "5s", keys: str = "0", root: str = "") -> None:
        old = self.store.view.cluster()
        cluster = replace(
            old or api.Cluster(id="cluster"),
            spec=api.ClusterSpec(
                annotations=api.Annotations(name="default"), dispatcher=api.DispatcherConfig(api.parse_duration(period))
            ),
            network_bootstrap_keys=tuple(api.EncryptionKey(lamport_time=key) for key in range(1, int(keys) + 1)),
            root_ca=api.RootCA(ca_cert=root.encode()),
        )
        self._write(api.Update(cluster) if old else api.Create(cluster))

    def do_node(self, name: str, state: str = "UNKNOWN", pause: str = "") -> None:
        old = self.store.view.node(api.NodeId(name))
        node = old or api.Node(id=api.NodeId(name), status=api.NodeStatus(api.NodeState[state]))
        if pause:
            node = replace(node, spec=replace(node.spec, availability=api.Availability.PAUSE))
        self._write(api.Update(node) if old else api.Create(node))

    def do_secret(self, name: str) -> None:
        self._write(api.Create(api.Secret(id=api.SecretId(name))))

    def do_config(self, name: str) -> None:
        self._write(api.Create(api.Config(id=api.ConfigId(name))))

    def do_task(self, name: str, **pairs: str) -> None:
        """Create a task, or change the fields in `pairs`."""
        old = self.store.view.task(api.TaskId(name))
        task = old or api.Task(
            id=api.TaskId(name),
            desired_state=api.TaskState.RUNNING,
            status=api.TaskStatus(state=api.TaskState.ASSIGNED),
        )
        for key, value in pairs.items():
            match key:
                case "node":
                    task = replace(task, node_id=api.NodeId(value))
                case "state":
                    task = replace(task, status=replace(task.status, state=api.TaskState[value]))
                case "desired":
                    task = replace(task, desired_state=api.TaskState[value])
                case "of":
                    service = self.store.view.service(api.ServiceId(value))
                    assert service is not None
                    task = replace(task, service_id=service.id, endpoint=service.endpoint)
                case "own":
                    task = replace(task, status=replace(task.status, port_status=api.PortStatus(_ports(value))))
                case "uses":
                    task = replace(task, spec=_using(value.split(",")))
        self._write(api.Update(task) if old else api.Create(task))

    def do_tasks(self, count: str, **pairs: str) -> None:
        """Create many tasks in one commit."""
        node, status = api.NodeId(pairs["node"]), api.TaskStatus(state=api.TaskState.ASSIGNED)
        tasks = [api.Task(id=api.TaskId(f"x{number:03}"), node_id=node, status=status) for number in range(int(count))]
        self._write(*(api.Create(task) for task in tasks))

    def do_service(self, name: str, ports: str) -> None:
        """Create a service, or change its published ports: PUBLISHED:TARGET,..."""
        old = self.store.view.service(api.ServiceId(name))
        service = api.Service(id=api.ServiceId(name), spec=api.ServiceSpec(annotations=api.Annotations(name=name)))
        service = replace(old or service, endpoint=api.Endpoint(ports=_ports(ports)))
        self._write(api.Update(service) if old else api.Create(service))

    def do_delete(self, kind: str, name: str) -> None:
        self._write(
            api.Delete({"task": api.Task, "node": api.Node, "secret": api.Secret, "service": api.Service}[kind], name)
        )

    def do_proposer(self, mode: str) -> None:
        if mode == "release":
            self.proposer.release()
        else:
            self.proposer.mode = mode

    def _write(self, *actions: api.Create | api.Update | api.Delete) -> None:
        """Commit at once, whatever the mode of the proposer is."""
        mode, self.proposer.mode = self.proposer.mode, "pass"
        outcomes: list[ProposalResult] = []
        self.store.propose(api.Changes.atomic(*actions), outcomes.append)
        self.proposer.mode = mode
        assert not outcomes[0].refused, outcomes

    # Change of leader, and time

    def do_lead(self, manager: str = "", orphan_after: str = "24h") -> None:
        if manager:
            self.timers.close()
            self._new_dispatcher(manager, orphan_after)
        self.runner.broadcast(BecameLeader(self.store.view))

    def do_advance(self, duration: str) -> None:
        self.time.advance(api.parse_duration(duration))

    def do_stall(self, duration: str) -> None:
        """Pause the manager for this time. All timers that are due fire at its end."""
        self.time.stand_still(api.parse_duration(duration))
        self.time.advance(0)

    def do_managers(self, *names: str) -> None:
        self.managers = [_peer(name) for name in names]
        self.runner.post("dispatcher", ManagersChanged())

    # Calls

    def do_session(self, node: str, call: str, host: str = "", resume: str = "", relay: str = "") -> None:
        engine = api.EngineDescription(labels={api.RELAY_LABEL: relay}) if relay else None
        description = api.NodeDescription(hostname=host or node, engine=engine)
        self._call(node, api.SessionRequest(description, self._session_id(node) if resume else ""), call)

    def do_beat(self, node: str, call: str, session: str = "") -> None:
        self._call(node, api.HeartbeatRequest(session or self._session_id(node)), call)

    def do_missed(self, duration: str) -> None:
        """Report that the manager's process did not get on for this long."""
        self.runner.post("dispatcher", ProcessStalled(api.parse_duration(duration)))

    def do_assignments(self, node: str, call: str, session: str = "") -> None:
        self._call(node, api.AssignmentsRequest(session or self._session_id(node)), call)

    def do_list(self, node: str, call: str) -> None:
        self._call(node, api.TasksRequest(self._session_id(node)), call)

    def do_volumes(self, node: str, call: str) -> None:
        self._call(node, api.UpdateVolumeStatusRequest(self._session_id(node)), call)

    def do_report(self, node: str, call: str, *, exit: str = "", **states: str) -> None:  # noqa: A002
        container = api.ContainerStatus(container_id="c1", exit_code=int(exit)) if exit else None
        updates = tuple(
            api.TaskStatusUpdate(api.TaskId(task), _status(self.time.now, state, container))
            for task, state in states.items()
        )
        self._call(node, api.UpdateTaskStatusRequest(self._session_id(node), updates), call)

    def do_watch(self, node: str, call: str) -> None:
        """Open the stream of routes to the relay of a node."""
        self._call(node, api.WatchRoutesRequest(), call)

    def do_confirm(self, node: str, call: str, taken: str = "") -> None:
        """Confirm the last routes that the relay of a node got. `taken`: a port on which it cannot listen."""
        failures = (api.PortFailure(port=int(taken), error="nginx (pid 7) has it"),) if taken else ()
        self._call(node, api.ReportRoutesRequest(self.routes_sent[node], failures), call)

    def do_break(self, node: str) -> None:
        self.runner.broadcast(Disconnected(node))

    def _call(self, node: str, message: Any, call: str) -> None:
        component = self.routes if type(message) in RouteDistributor.takes else self.dispatcher
        self.runner.post(component.name, Received(node, message, int(call)))

    def _session_id(self, node: str) -> str:
        return self.sessions.get(node, "")

    # Effects

    def _propose(self, source: str, effect: Propose) -> None:
        def done(outcome: ProposalResult) -> None:
            self.runner.post(source, Proposed(effect.tag, outcome.version, outcome.refused, outcome.error))

        self.store.propose(effect.changes, done)

    def _committed(self, event: Committed) -> None:
        texts = []
        for change in event.changes:
            obj = change.object
            if isinstance(obj, api.Task):
                who = f" by {obj.status.applied_by}" if obj.status.applied_by else ""
                texts.append(f"{obj.id}={obj.status.state.name}{who}")
            elif isinstance(obj, api.Node):
                host = obj.description.hostname if obj.description else "?"
                message = f" {obj.status.message}" if "port" in obj.status.message else ""
                texts.append(f"{obj.id}={obj.status.state.name}({host} {obj.status.addr}{message})")
        if texts:
            self._add_line(f"commit {_short(texts)}")
        self.runner.broadcast(event)

    def _sent(self, effect: Send) -> None:
        self._add_line(f"-> {effect.to} #{effect.call} {self._shown(effect.to, effect.message)}")

    def _add_line(self, text: str) -> None:
        self.lines.append(f"{self.time.elapsed:.3f} {text}")

    def _shown(self, node: str, message: Any) -> str:
        match message:
            case api.SessionMessage():
                self.sessions[node] = message.session_id
                name = self.names.setdefault(message.session_id, f"S{len(self.names) + 1}")
                managers = ",".join(peer.peer.addr for peer in message.managers if peer.peer)
                keys = len(message.network_bootstrap_keys)
                availability = message.node.spec.availability.name if message.node else "?"
                return f"session {name} {availability} managers={managers} keys={keys} root={message.RootCA.decode()}"
            case api.HeartbeatResponse(period):
                return f"beat again in {period / 1e9:.3f}"
            case api.AssignmentsMessage():
                changes = _short(list(map(_changed, message.changes)))
                return f"{message.type.name} {message.applies_to or '-'}->{message.results_in} {changes}".rstrip()
            case api.TasksMessage(tasks):
                return f"tasks {' '.join(task.id for task in tasks)}"
            case api.RoutesMessage(version, complete, routes):
                self.routes_sent[node] = version
                return " ".join(["all routes" if complete else "routes", *map(_route, routes)])
            case api.ReportRoutesResponse():
                return "confirmed"
            case api.UpdateTaskStatusResponse():
                return "taken"
            case Exception():
                return f"{type(message).__name__}: {message}"
        raise AssertionError(f"unexpected message {message}")


def _peer(name: str) -> api.WeightedPeer:
    return api.WeightedPeer(api.Peer(api.NodeId(name), name), 10)


def _status(now: api.Instant, state: str, container: api.ContainerStatus | None) -> api.TaskStatus | None:
    return None if state == "none" else api.TaskStatus(timestamp=now, state=api.TaskState[state], container=container)


def _ports(text: str) -> tuple[api.PortConfig, ...]:
    """Parse OUTSIDE:TARGET,..."""
    pairs = [pair.split(":") for pair in text.split(",") if pair]
    return tuple(api.PortConfig(published_port=int(outside), target_port=int(target)) for outside, target in pairs)


def _route(route: api.Route) -> str:
    backends = (f"{one.task_id}@{one.address}" + (f" by {one.relay}" if one.relay else "") for one in route.backends)
    return f"{route.port}={route.service_id or 'closed'}[{', '.join(backends)}]"


def _using(names: list[str]) -> api.TaskSpec:
    """Return a task spec that uses secrets (s..) and configs (c..)."""
    return api.TaskSpec(
        container=api.ContainerSpec(
            image="web",
            secrets=tuple(api.SecretReference(api.SecretId(name), name) for name in names if name.startswith("s")),
            configs=tuple(api.ConfigReference(config_id=api.ConfigId(name)) for name in names if name.startswith("c")),
        )
    )


def _changed(change: api.AssignmentChange) -> str:
    sign = "+" if change.action is api.AssignmentAction.UPDATE else "-"
    item = change.assignment
    assert item is not None
    obj: api.StoreObject | None = item.secret or item.config or item.task
    assert obj is not None
    if isinstance(obj, api.Task) and sign == "+":
        return f"+{obj.id}({obj.desired_state.name})"
    return f"{sign}{obj.id}"


def _short(words: list[str]) -> str:
    return " ".join(words) if len(words) <= MANY else f"{words[0]} .. {words[-1]} ({len(words)})"


def _words(name: str, fields: Any) -> str:
    return " ".join([name, *(f"{key}={value}" for key, value in fields.items())])
