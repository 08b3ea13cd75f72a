"""Harnesses that connect the mover to a swarm: alone, and with all that `swarmlab attach` has.

The swarm may be a model or a real one.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

import msgspec
from attached.swarm.swarmkit_model import Json, OutdatedVersionError, SwarmKitModel

from swarmlab import api
from swarmlab.attached.swarm.mirror import SwarmMirror
from swarmlab.attached.swarm.mover import SwarmMover
from swarmlab.attached.swarm.mover_messages import (
    NodeRead,
    ReadNode,
    ReadService,
    RollbacksGivenUp,
    ServiceRead,
    ServiceWritten,
    WriteService,
)
from swarmlab.attached.swarm.node_marks import (
    MarkNode,
    NodeMarked,
    NodeUnmarked,
    UnmarkNode,
    find_mark,
    to_marked_node,
    to_owner_node,
)
from swarmlab.attached.swarm.swarm_core import SwarmCore
from swarmlab.control_plane.node import Ports
from swarmlab.framework.component import CancelTimer, Effect, Event, PostEvent, Record, SetTimer, TimerFired
from swarmlab.framework.store import BecameLeader, ImmediateProposer, Store
from swarmlab.plugin import Move
from swarmlab.plugin.move_rules import UNPINNED_IMAGE
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import (
    MoveBegun,
    MoveEnded,
    MovesQueued,
    MovesRequested,
    PlanOutdated,
    ReturnRequested,
    TaskDisturbed,
    UnplannedMove,
    update_order,
)
from swarmlab.scheduling.rebalancer.state import configure_start, encode_state, restore_state

REQUESTS = (ReadService, ReadNode, WriteService, MarkNode, UnmarkNode)


class ServiceApi(Protocol):
    """What the mover needs of Docker's managers."""

    def read(self, service: str) -> tuple[Json | None, tuple[Json, ...]]:
        """Return the service, or None if it is gone, and its tasks."""

    def write(self, service: str, version: int, spec: Json, *, rolls_back: bool = False) -> None:
        """Replace the spec. Raises `OutdatedVersionError`."""

    def read_nodes(self) -> list[Json]:
        """Return all nodes."""

    def read_on(self, node: str) -> tuple[list[Json], list[Json]]:
        """Return all services, and the tasks on the node."""

    def write_node(self, node: str, spec: Json) -> None:
        """Replace the spec of a node."""


def mirror_service(swarm: ServiceApi, mirror: SwarmMirror, service: str, now: api.Instant) -> ServiceRead:
    """Read a service into the mirror."""
    data, tasks = swarm.read(service)
    lists = {api.Service: msgspec.json.encode([data] if data else []), api.Task: msgspec.json.encode(tasks)}
    if mirror.shows_new_stop(lists):
        lists[api.Node] = msgspec.json.encode(swarm.read_nodes())
    mirror.apply(lists, now, service)
    return ServiceRead(api.ServiceId(service), data, tasks)


def carry_out(effect: Effect, swarm: ServiceApi, mirror: SwarmMirror, now: api.Instant) -> Event:
    """Carry out a request of the mover, and return the answer."""
    match effect:
        case ReadService(service):
            return mirror_service(swarm, mirror, service, now)
        case ReadNode(node, service):
            lists = zip((api.Node, api.Service, api.Task), (swarm.read_nodes(), *swarm.read_on(node)), strict=True)
            mirror.apply_node({kind: msgspec.json.encode(each) for kind, each in lists}, now, node)
            return NodeRead(node, service)
        case WriteService(service, version, spec, rolls_back):
            try:
                swarm.write(service, version, spec, rolls_back=rolls_back)
            except OutdatedVersionError as error:
                return ServiceWritten(service, str(error), overtaken=True)
            return ServiceWritten(service)
    assert isinstance(effect, MarkNode | UnmarkNode)
    old = next(each["Spec"] for each in swarm.read_nodes() if each["ID"] == effect.node)
    is_mark = isinstance(effect, MarkNode)
    new = to_marked_node(old, effect.token) if is_mark else to_owner_node(old, effect.token)
    if new is not None:
        swarm.write_node(effect.node, new)
    return NodeMarked(effect.node, find_mark(new or {})) if is_mark else NodeUnmarked(effect.node)


class MoverHarness:
    """An instance of the mover with a mirror of some services. It requests moves as the rebalancer does."""

    def __init__(self, swarm: ServiceApi, clock: Callable[[], api.Instant], services: Iterable[str]) -> None:
        self._swarm = swarm
        self._clock = clock
        #: How much later it is for the mover than by the clock.
        self.ahead = api.Duration(0)
        self.mover = SwarmMover()
        self._store = Store(ImmediateProposer(), self._now, on_commit=self.step)
        self._mirror = SwarmMirror(self._store, api.HOUR)
        #: Readings and writes that were not carried out yet.
        self.requests: deque[Effect] = deque()
        self.timers: dict[str, api.Instant] = {}
        #: The moves as they have begun, the tasks of the requests, and {such a task: why its move has failed}.
        self.begun: list[Move] = []
        self.queued: list[str] = []
        self.failed: dict[str, str] = {}
        self.records: list[tuple[str, dict[str, Any]]] = []
        self.disturbed: list[str] = []
        #: Writes of services, and all changes of the swarm.
        self.writes = self.changes = 0
        #: {service: (source, target, releases) of its moves, the one under way first}
        self._waiting: dict[str, deque[tuple[str, str, bool]]] = {}
        self._requested: dict[str, Move] = {}
        self._events: deque[Event] = deque()
        self._is_stepping = False
        self._services = tuple(services)
        self.step(BecameLeader(self._store.view))
        self.refresh()

    @property
    def is_idle(self) -> bool:
        """Whether nothing is left to do."""
        return not self.requests and not self.timers

    @property
    def is_writing(self) -> bool:
        """Whether a write is among the requests."""
        return any(isinstance(request, WriteService) for request in self.requests)

    def move(self, service: str, source: str, target: str, count: int = 1, *, releases: bool = False) -> None:
        """Request the moves of so many tasks, one after the other. After a failure, the others are left."""
        mirror_service(self._swarm, self._mirror, service, self._now())
        self._mirror.set_images(dict.fromkeys(self._mirror.images, api.ImageFacts()), self._now())
        waiting = self._waiting.setdefault(service, deque())
        is_first = not waiting
        waiting += [(source, target, releases)] * count
        if is_first:
            self._request_next(service)

    def _request_next(self, service: str) -> None:
        view, waiting = self._store.view, self._waiting[service]
        tasks = [task for task in view.tasks_of(api.ServiceId(service)) if waiting and task.node_id == waiting[0][0]]
        task = next((task for task in tasks if task.desired_state == task.status.state == api.TaskState.RUNNING), None)
        if task is None:
            waiting.clear()
            return
        _, target, releases = waiting[0]
        found = view.service(task.service_id)
        order = update_order(msgspec.structs.replace(found, spec=msgspec.structs.replace(found.spec, update=None)))
        move = Move(task.id, api.NodeId(target), "it is empty", service=task.service_id, source=task.node_id)
        self._requested[task.id] = msgspec.structs.replace(move, releases=releases, order=order)
        self.step(MovesRequested((self._requested[task.id],)))

    def _on_ended(self, event: MoveEnded) -> None:
        move = self._requested.pop(event.requested)
        if not event.why:
            self._waiting[move.service].popleft()
            self._request_next(move.service)
            return
        self.failed[event.requested] = str(event.why)
        self._waiting[move.service].clear()
        if event.scope and move.slot:
            self.step(ReturnRequested(move))

    def refresh(self) -> None:
        """Read the nodes and all services, as an attached process does every few seconds."""
        self._mirror.apply({api.Node: msgspec.json.encode(self._swarm.read_nodes())}, self._now())
        for service in self._services:
            mirror_service(self._swarm, self._mirror, service, self._now())
        self.step(self._mirror.remains)

    def act(self) -> bool:
        """Carry out a reading or a write, or fire a timer that is due. Return False if there is none."""
        if self.requests:
            request = self.requests.popleft()
            self.writes += isinstance(request, WriteService)
            self.changes += not isinstance(request, ReadService | ReadNode)
            answer = carry_out(request, self._swarm, self._mirror, self._now())
            if isinstance(answer, NodeRead):
                self.step(self._mirror.remains)
            self.step(answer)
            return True
        for name, at in self.timers.items():
            if at <= self._now():
                del self.timers[name]
                self.step(TimerFired(name))
                return True
        return False

    def _now(self) -> api.Instant:
        return api.after(self._clock(), self.ahead)

    def step(self, event: Event) -> None:
        """Handle the event, and then those that follow from it."""
        self._events.append(event)
        if self._is_stepping:
            return
        self._is_stepping = True
        while self._events:
            for effect in self.mover.step(self._events.popleft(), self._now()):
                self._execute(effect)
        self._is_stepping = False

    def _execute(self, effect: Effect) -> None:
        match effect:
            case SetTimer(name, at):
                self.timers[name] = at
            case CancelTimer(name):
                self.timers.pop(name, None)
            case Record(name, fields):
                self.records.append((name, dict(fields)))
            case PostEvent("rebalancer", MovesQueued(tasks)):
                self.queued += tasks
            case PostEvent("rebalancer", MoveBegun(requested, move)):
                self._requested[requested] = move
                self.begun.append(move)
            case PostEvent("rebalancer", MoveEnded() as ended):
                self._on_ended(ended)
            case PostEvent("rebalancer", PlanOutdated() | UnplannedMove()):
                pass
            case PostEvent("rebalancer", TaskDisturbed(why)):
                self.disturbed.append(why)
            case _:
                assert isinstance(effect, REQUESTS), effect
                self.requests.append(effect)


class AttachedHarness:
    """What `swarmlab attach` runs, on a model and in its time. Each request to the swarm takes `LATENCY`.

    Args:
        swarm: The model.
        settings: Those of the rebalancer.
        state: What an earlier instance has saved.
        host: The strategies.
        allows_tags: Add `unpinned-image` to the settings. The images of the model have no digests.
    """

    LATENCY = api.seconds(0.02)
    #: Time between two readings of the whole swarm.
    PERIOD = api.seconds(2)

    def __init__(
        self,
        swarm: SwarmKitModel,
        settings: Mapping[str, str],
        state: bytes = b"",
        host: Host | None = None,
        *,
        allows_tags: bool = True,
    ) -> None:
        self._swarm = swarm
        #: (time, name, fields)
        self.records: list[tuple[api.Instant, str, Mapping[str, Any]]] = []
        self._timers: dict[tuple[str, str], api.Instant] = {}
        self._requests: deque[tuple[int, Effect]] = deque()
        self._read_at = swarm.now
        handlers = [
            (kind, lambda _, each: self._requests.append((swarm.now + self.LATENCY, each))) for kind in REQUESTS
        ]
        ports = Ports(lambda: swarm.now, self._create_timers, print, self._record)
        self.core = SwarmCore(0, host or Host.load("rebalance"), ports, handlers)
        self._mirror = SwarmMirror(self.core.store, api.HOUR)
        self.refresh()
        if state:
            self.core.store.commit(restore_state(self.core.view, state))
        if allows_tags:
            settings = {**settings, "allow": ",".join(filter(None, (settings.get("allow"), UNPINNED_IMAGE)))}
        self.core.store.commit(configure_start(self.core.view, settings))
        self.core.become_leader()
        self.core.report(self._mirror.remains)

    @property
    def state(self) -> bytes:
        """What the next instance finds."""
        return encode_state(self.core.view)

    @property
    def next_time(self) -> api.Instant:
        """When `act` has something to do."""
        return api.Instant(min(self._read_at, *self._timers.values(), *(at for at, _ in self._requests), self._read_at))

    @property
    def next_written(self) -> str:
        """The service or node that the next `act` writes; empty if none."""
        match self._requests[0] if self._requests else None:
            case (at, WriteService(key) | MarkNode(key) | UnmarkNode(key)) if at <= self._swarm.now:
                return key
        return ""

    def act(self) -> bool:
        """Do one thing that is due. Return False if there is none."""
        now = self._swarm.now
        if self._requests and self._requests[0][0] <= now:
            self.core.report(carry_out(self._requests.popleft()[1], self._swarm, self._mirror, now))
        elif due := next((key for key, at in self._timers.items() if at <= now), None):
            del self._timers[due]
            self._fire(*due)
        elif self._read_at <= now:
            self.refresh()
        else:
            return False
        return True

    def run(self, seconds: float) -> None:
        """Let the time pass."""
        swarm = self._swarm
        end = api.after(swarm.now, api.seconds(seconds))
        while swarm.now < end:
            if not (swarm.step() or self.act()):
                swarm.pass_time(self.next_time, end)

    def refresh(self) -> None:
        """Read the whole swarm."""
        swarm = self._swarm
        lists = {
            api.Node: swarm.read_nodes(),
            api.Service: [*swarm.services.values()],
            api.Task: [*swarm.tasks.values()],
        }
        self._mirror.apply({kind: msgspec.json.encode(each) for kind, each in lists.items()}, swarm.now)
        images = {name: swarm.image_of({"Spec": {"ContainerSpec": {"Image": name}}}) for name in self._mirror.images}
        facts = {name: api.ImageFacts(image.volumes) for name, image in images.items() if image.is_on_manager}
        self._mirror.set_images(facts, swarm.now)
        self.core.report(self._mirror.remains)
        self._read_at = api.after(swarm.now, self.PERIOD)

    def end(self) -> None:
        """Stop as `rebalance apply` does while no `attach` runs."""
        self.core.report(RollbacksGivenUp(tuple(sorted(self._mirror.held_rollbacks))))
        self.core.stop_moves()
        while self.core.is_moving:
            self.run(0.1)

    def fields_of(self, name: str) -> list[Mapping[str, Any]]:
        """Return the fields of all records with this name."""
        return [fields for _, each, fields in self.records if each == name]

    def _record(self, _: str, name: str, fields: Mapping[str, Any]) -> None:
        self.records.append((self._swarm.now, name, fields))

    def _create_timers(self, fire: Callable[[str, str], None]) -> AttachedHarness:
        self._fire = fire
        return self

    def set(self, owner: str, name: str, at: api.Instant) -> None:
        """Set a timer of a component."""
        self._timers[owner, name] = at

    def cancel(self, owner: str, name: str) -> None:
        """Cancel a timer of a component."""
        self._timers.pop((owner, name), None)
