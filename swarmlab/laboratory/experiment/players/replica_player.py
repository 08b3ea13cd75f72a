"""Plays the tasks of a trace that are replicas: their service grows with each arrival and shrinks with each end."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import create_service, remove_service, scale_service
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.laboratory.experiment.players.started_tasks import StartedTask, to_running
from swarmlab.laboratory.experiment.players.trace_objects import service_spec
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.task_labels import to_labeled_kind
from swarmlab.laboratory.traces.trace import STACK_SERVICES
from swarmlab.scheduling.facts.task_states import SlotKey, age_key, is_live
from swarmlab.scheduling.orchestrator.slots import ServiceContext


class ReplicaPlayer:
    """Client that scales the services of a trace. A lifetime begins when a replica runs.

    At its end, the orchestrator selects the replica that stops. It prefers those that do not run, so while some have
    not started, the player selects the oldest. Of a kind that is a service only because of its labels or its limit per
    node, it selects the one whose lifetime has ended. A service is removed when its last replica ends, unless a stack
    declares it.

    Args:
        trace: The trace.
        control_plane: The simulated cluster.
        on_start: Called with the index of a task in the trace and its lifetime, when that begins.
    """

    def __init__(self, trace: Trace, control_plane: VirtualCluster, on_start: Callable[[int, int], None]) -> None:
        self._trace = trace
        self._control_plane = control_plane
        self._on_start = on_start
        #: The latest end of a lifetime that has begun.
        self.last_end = control_plane.events.start
        #: Number of replicas whose lifetime has ended.
        self.ended = 0
        #: {kind: its service}, and {service: indexes of the replicas that have not started yet}.
        self._services: dict[int, api.ServiceId] = {}
        self._unstarted: dict[api.ServiceId, deque[int]] = {}
        #: {service: indexes of the replicas that have arrived and not ended, as an ordered set}
        self.present: dict[api.ServiceId, dict[int, None]] = {}
        self._excluded: set[tuple[api.ServiceId, api.NodeId]] = set()
        #: For each kind, its tasks that have not ended, also the future ones.
        self._left: list[int] = np.bincount(trace.kind).tolist()
        #: {time: {kind: {index of a replica that ends then: its slot}}}
        self._shrinks: dict[api.Instant, dict[int, dict[int, int]]] = {}

    def grow(self, kind: int, numbers: Sequence[int]) -> api.Changes:
        """Return the changes that add the tasks with these indexes to the service of their kind."""
        known = self._services.get(kind)
        if known is not None:
            self._unstarted[known].extend(numbers)
            self.present[known] |= dict.fromkeys(numbers)
            return self._scale(known, len(numbers))
        return self._create(kind, numbers)[0]

    def create_running(self, kind: int, started: Mapping[int, StartedTask]) -> tuple[api.Service, list[api.Task]]:
        """Return the service of a kind, and its replicas with these indexes in their places."""
        cluster = self._control_plane
        _, service = self._create(kind, list(started))
        context, tasks = ServiceContext(service, cluster.view, cluster.events.now), []
        for slot, place in enumerate(started.values(), 1):
            task = context.new_task(cluster.ids, SlotKey(service.id, slot))
            tasks.append(to_running(task, place, cluster.events.now))
        return service, tasks

    def _create(self, kind: int, numbers: Sequence[int]) -> tuple[api.Changes, api.Service]:
        cluster = self._control_plane
        spec = service_spec(to_labeled_kind(self._trace, numbers[0]), len(numbers))
        changes, service = create_service(cluster.view, spec, cluster.ids, cluster.events.now)
        self._services[kind] = service.id
        self._unstarted[service.id] = deque(numbers)
        self.present[service.id] = dict.fromkeys(numbers)
        return changes, service

    def on_running(self, task: api.Task) -> None:
        """Begin the lifetime of a replica. A replacement has none of its own: that of the lost replica continues."""
        unstarted = self._unstarted.get(task.service_id)
        if not unstarted or (task.service_id, task.node_id) in self._excluded:
            return
        number = unstarted.popleft()
        lifetime = int(self._trace.lifetime[number])
        self._on_start(number, lifetime)
        if lifetime == ENDLESS:
            return
        end = api.after(self._control_plane.events.now, api.Duration(lifetime))
        self.last_end = max(self.last_end, end)
        if end not in self._shrinks:
            self._shrinks[end] = {}
            self._control_plane.events.schedule_at(end, lambda: self._shrink(end))
        self._shrinks[end].setdefault(int(self._trace.kind[number]), {})[number] = task.slot

    def on_excluded(self, task: api.Task) -> None:
        """Count the replica of a global service as started, since its node should not run it."""
        self.on_running(task)
        self._excluded.add((task.service_id, task.node_id))

    def _replicas(self, service_id: api.ServiceId) -> tuple[api.Service, int]:
        service = self._control_plane.view.service(service_id)
        assert service is not None, "the player created it"
        assert service.spec.replicated is not None, "the player created it"
        return service, service.spec.replicated.replicas

    def _scale(self, service_id: api.ServiceId, by: int) -> api.Changes:
        service, replicas = self._replicas(service_id)
        return scale_service(self._control_plane.view, service, replicas + by)[0]

    def _shrink(self, at: api.Instant) -> None:
        """Scale down the services whose replicas have reached the end of their lifetime."""
        changes, removals, view = api.Changes(), api.Changes(), self._control_plane.view
        for kind, ending in self._shrinks.pop(at).items():
            service, slots = self._services[kind], list(ending.values())
            for number in ending:
                del self.present[service][number]
            changes += self._scale(service, -len(slots))
            self._left[kind] -= len(slots)
            self.ended += len(slots)
            if not self._left[kind] and self._trace.kinds[kind].name not in self._trace.about.get(STACK_SERVICES, ()):
                changes += _to_removals(view.tasks_of(service))  # The reaper would log that as a decision.
                removals += remove_service(view, service)[0]
                del self._services[kind], self._unstarted[service], self.present[service]
            elif not self._trace.kinds[kind].service and self._replicas(service)[1] > len(slots):
                changes += self._remove(service, len(slots), slots)
            elif self._unstarted[service]:
                changes += self._remove(service, len(slots), ())
        self._control_plane.commit(changes)
        if removals:
            self._control_plane.commit(removals)

    def _remove(self, service: api.ServiceId, count: int, slots: Sequence[int]) -> api.Changes:
        """Return the changes that remove `count` slots: those of `slots` that have run, then the oldest that run."""
        view = self._control_plane.view

        def has_run(slot: int) -> bool:
            tasks = [task for task in view.tasks_in(service, slot) if task.desired_state < api.TaskState.REMOVE]
            return any(task.status.state >= api.TaskState.RUNNING for task in tasks)

        chosen = dict.fromkeys(filter(has_run, slots))
        if len(chosen) < count:
            live = sorted(filter(is_live, view.tasks_of(service)), key=age_key)
            chosen |= dict.fromkeys(task.slot for task in live if task.status.state is api.TaskState.RUNNING)
        return _to_removals(task for slot in list(chosen)[:count] for task in view.tasks_in(service, slot))


def _to_removals(tasks: Iterable[api.Task]) -> api.Changes:
    staying = (task for task in tasks if task.desired_state < api.TaskState.REMOVE)
    return api.Changes.each(api.Update(replace(task, desired_state=api.TaskState.REMOVE)) for task in staying)
