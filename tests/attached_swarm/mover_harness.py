"""Harness of the mover: a store, timers, and a swarm to read and write. The swarm may be a model or a real one."""

import itertools
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Protocol

from attached_swarm.swarmkit_model import Json, OutdatedVersionError
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_swarm.mover import ReadService, RemoveTask, ServiceRead, ServiceWritten, SwarmMover, WriteService
from swarmlab.attached_swarm.paused_nodes import NodePaused, PausedNodesRead, PauseNode
from swarmlab.attached_swarm.spec_edits import RESTORE, has_remains
from swarmlab.component import CancelTimer, Effect, Event, PostEvent, Propose, Proposed, Record, SetTimer, TimerFired
from swarmlab.docker_json import parse_enum
from swarmlab.manager.orchestrator import MoveFailed, MovesQueued, MovesRequested
from swarmlab.plugin import Move
from swarmlab.store import EMPTY, BecameLeader, Committed, Snapshot, apply

_NUMBERS = itertools.count()


class ServiceApi(Protocol):
    """What the mover needs of Docker's managers."""

    def read(self, service: str) -> tuple[Json | None, tuple[Json, ...]]:
        """Return the service, or None if it is gone, and its tasks."""

    def write(self, service: str, version: int, spec: Json) -> None:
        """Replace the spec. Raises `OutdatedVersionError`."""

    def remove_task(self, task: str) -> bool:
        """Remove a task. Return whether it was there. Only for a mover that can remove tasks."""

    def pause(self, node: str, instance: str, is_paused: bool) -> None:
        """Pause a node for an instance, or undo this."""

    def paused_nodes(self) -> dict[str, tuple[str, ...]]:
        """Return {node that moves have paused: the instances that have done it}."""


class MoverHarness:
    """An instance of the mover that leads since its start, with a mirror of some services."""

    def __init__(
        self, swarm: ServiceApi, clock: Callable[[], api.Instant], services: Iterable[str], *, can_remove: bool = False
    ) -> None:
        self._swarm = swarm
        self._clock = clock
        #: How much later it is for the mover than by the clock.
        self.ahead = api.Duration(0)
        self.mover = SwarmMover(can_remove=can_remove)
        self.view: Snapshot = EMPTY
        #: Readings and writes that were not carried out yet.
        self.requests: deque[Effect] = deque()
        self.timers: dict[str, api.Instant] = {}
        self.queued: list[str] = []
        self.failed: dict[str, str] = {}
        self.records: list[tuple[str, dict[str, Any]]] = []
        self.writes = 0
        self._paused: dict[api.NodeId, tuple[str, ...]] = {}
        self._events: deque[Event] = deque()
        self._is_stepping = False
        self._services = tuple(services)
        self._instance = f"mover{next(_NUMBERS)}"
        self.refresh()
        self.step(BecameLeader(self.view))
        self._read_nodes()

    @property
    def is_idle(self) -> bool:
        """Whether nothing is left to do."""
        return not self.requests and not self.timers

    @property
    def is_writing(self) -> bool:
        """Whether a write is among the requests."""
        return any(isinstance(request, WriteService) for request in self.requests)

    def move(self, service: str, source: str, target: str, count: int = 1, *, releases: bool = False) -> None:
        """Request the moves of so many tasks, as the rebalancer does."""
        self._mirror(service, *self._swarm.read(service))
        tasks = [task for task in self.view.tasks_of(api.ServiceId(service)) if task.node_id == source]
        running = [task for task in tasks if task.desired_state == api.TaskState.RUNNING]
        moves = tuple(Move(task.id, api.NodeId(target), "it is empty", releases=releases) for task in running[:count])
        assert len(moves) == count, f"{service} has {len(running)} tasks on {source}, want {count}"
        self.step(MovesRequested(moves))

    def refresh(self) -> None:
        """Read all services, as an attached process does every few seconds."""
        for service in self._services:
            self._mirror(service, *self._swarm.read(service))

    def _read_nodes(self) -> None:
        nodes = {api.NodeId(node): instances for node, instances in self._swarm.paused_nodes().items()}
        if nodes != self._paused:
            self._paused = nodes
            self.step(PausedNodesRead(nodes))

    def act(self) -> bool:
        """Carry out a reading or a write, or fire a timer that is due. Return False if there is none."""
        self._read_nodes()
        if self.requests:
            self._carry_out(self.requests.popleft())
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
            case ReadService() | WriteService() | PauseNode() | RemoveTask():
                self.requests.append(effect)
            case SetTimer(name, at):
                self.timers[name] = at
            case CancelTimer(name):
                self.timers.pop(name, None)
            case Record(name, fields):
                self.records.append((name, dict(fields)))
            case PostEvent("rebalancer", MovesQueued(tasks)):
                self.queued += tasks
            case PostEvent("rebalancer", MoveFailed(task, why)):
                self.failed[task] = str(why)
            case Propose(changes, tag):
                self.step(Proposed(tag, self.view.version, self._commit(changes)))
            case _:
                raise AssertionError(effect)

    def _carry_out(self, effect: Effect) -> None:
        match effect:
            case ReadService(service):
                data, tasks = self._swarm.read(service)
                self._mirror(service, data, tasks)
                self.step(ServiceRead(service, data, tasks))
            case PauseNode(node, is_paused, instances):
                for instance in instances or (self._instance,):
                    self._swarm.pause(node, instance, is_paused)
                self.step(NodePaused(node, is_paused))
            case RemoveTask(service, task):
                was_there = self._swarm.remove_task(task)
                self.step(ServiceWritten(service) if was_there else ServiceWritten(service, "gone", overtaken=True))
            case WriteService(service, version, spec):
                self.writes += 1
                try:
                    self._swarm.write(service, version, spec)
                except OutdatedVersionError as error:
                    self.step(ServiceWritten(service, str(error), overtaken=True))
                else:
                    self.step(ServiceWritten(service))

    def _commit(self, changes: api.Changes) -> tuple[api.RejectedGroup, ...]:
        applied = apply(self.view, changes.groups, self._now(), self.view.version + 1)
        self.view = applied.snapshot
        self.step(Committed(self.view, applied.changes))
        return applied.refused

    def _mirror(self, service: str, data: Json | None, tasks: Iterable[Json]) -> None:
        """Commit the present state of a service, as far as the mover needs it."""
        before = {task.id: task for task in self.view.tasks_of(api.ServiceId(service))}
        old = self.view.service(api.ServiceId(service))
        actions: list[api.Action] = []
        if data is None:
            actions += [api.Delete(api.Service, service)] if old is not None else []
        else:
            labels = {RESTORE: ""} if has_remains(data) else {}
            spec = api.ServiceSpec(annotations=api.Annotations(service, labels), replicated=api.ReplicatedService(1))
            new = replace(old, spec=spec) if old is not None else api.Service(id=api.ServiceId(service), spec=spec)
            actions += [api.Create(new)] if old is None else [api.Update(new)] if new != old else []
        present = set()
        for task in tasks:
            present.add(task["ID"])
            known = before.get(task["ID"])
            seen = replace(
                known or api.Task(id=api.TaskId(task["ID"]), service_id=api.ServiceId(service), slot=task["Slot"]),
                node_id=api.NodeId(task.get("NodeID") or ""),
                desired_state=parse_enum(api.TaskState, task["DesiredState"]),
                status=api.TaskStatus(state=parse_enum(api.TaskState, task["Status"]["State"])),
            )
            actions += [api.Create(seen)] if known is None else [api.Update(seen)] if seen != known else []
        actions += [api.Delete(api.Task, key) for key in sorted(before.keys() - present)]
        if actions:
            assert not self._commit(api.Changes.atomic(*actions))
