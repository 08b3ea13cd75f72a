"""Converts services and tasks of the store to what strategies see of them."""

import itertools
from collections.abc import Iterable, Mapping
from functools import lru_cache

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.plugin import (
    Reservation,
    ServiceView,
    TaskView,
)
from swarmlab.plugin.groups import to_limits
from swarmlab.plugin.views import ServiceMapping
from swarmlab.plugin_host.host_view import ServiceChanges
from swarmlab.scheduling.facts.mounts import find_local_volumes
from swarmlab.scheduling.scheduler.columns.demand import reservation_of
from swarmlab.scheduling.scheduler.views.run_times import run_time

#: Most readers (plugin functions) whose last seen services are remembered, to send them only the changes.
MAX_READERS = 32
_STAMPS = itertools.count(1)


def to_service_view(service: api.Service) -> ServiceView:
    """Return the service as strategies see it."""
    spec, mode = service.spec, api.mode_of(service.spec)
    wanted = 0
    if mode is api.Mode.REPLICATED and spec.replicated is not None:
        wanted = spec.replicated.replicas
    elif mode is api.Mode.REPLICATED_JOB and spec.replicated_job is not None:
        wanted = spec.replicated_job.total_completions
    return ServiceView(
        id=service.id,
        name=spec.annotations.name,
        labels=spec.annotations.labels,
        mode=mode.value,
        replicas=wanted,
        spec_version=service.spec_version.index if service.spec_version is not None else 0,
        is_node_bound=is_node_bound(service),
        image=spec.task.container.image if spec.task.container is not None else "",
        reservation=to_reservation(spec.task.resources),
        limits=to_limits(spec.task.resources),
    )


def to_task_view(task: api.Task, now: api.Instant) -> TaskView:
    """Return the task as strategies see it."""
    return TaskView(
        id=task.id,
        service=task.service_id,
        slot=task.slot,
        node_id=task.node_id,
        state=task.status.state,
        desired_state=task.desired_state,
        spec_version=task.spec_version.index if task.spec_version is not None else 0,
        age=api.Duration(now - (task.meta.created_at or now)),
        labels=task.annotations.labels,
        local_volumes=find_local_volumes(task),
        reservation=to_reservation(task.spec.resources),
        image=task.spec.container.image if task.spec.container is not None else "",
        run_time=run_time(task, now),
        kind=None if task.service_id else task.service_annotations,
        limits=to_limits(task.spec.resources),
        uptime=_find_uptime(task, now),
    )


def _find_uptime(task: api.Task, now: api.Instant) -> api.Duration:
    since = task.status.applied_at or task.status.timestamp or task.meta.created_at or now
    return api.Duration(max(0, now - since) if task.status.state is api.TaskState.RUNNING else 0)


class ServiceViewCache:
    """Caches the `ServiceView` of each version of a service, and finds the changes since a reader's last call."""

    def __init__(self) -> None:
        self._last: dict[api.ServiceId, tuple[api.Service, ServiceView]] = {}
        #: {stamp returned to a reader: the services that this reader has received}
        self._sent: dict[int, dict[api.ServiceId, ServiceView]] = {}

    def convert(self, services: Iterable[api.Service]) -> ServiceMapping:
        """Return {id: `ServiceView`} for all services of a cluster. The views of unchanged services are reused."""
        find = self._last.get
        self._last = {
            one.id: last if (last := find(one.id)) and last[0] is one else (one, to_service_view(one))
            for one in services
        }
        return ServiceMapping({key: last[1] for key, last in self._last.items()})

    def list_changes(self, services: Mapping[api.ServiceId, ServiceView], since: int) -> ServiceChanges:
        """Return (new stamp, changed services, removed ids) since the call that returned the stamp `since`.

        If that stamp is unknown, return all services, and None for the removed ids. `services` must come from
        `convert`.
        """
        old, stamp = self._sent.pop(since, None), next(_STAMPS)
        new = self._sent[stamp] = dict(services)
        if len(self._sent) > MAX_READERS:
            del self._sent[min(self._sent)]
        if old is None:
            return stamp, tuple(new.values()), None
        changed = tuple([one for key, one in new.items() if old.pop(key, None) is not one])
        return stamp, changed, tuple(old)


class TaskViewCache:
    """Caches the `TaskView` of each slot's task, so that later views only update its age, run time and uptime."""

    def __init__(self) -> None:
        #: {(service, slot): (the last converted task, its `TaskView`, the time of the conversion)}
        self._slots: dict[tuple[api.ServiceId, int], tuple[api.Task, TaskView, api.Instant]] = {}

    def convert(self, task: api.Task, now: api.Instant) -> TaskView:
        """Return the task as strategies see it at `now`, reusing the cached view if the task has not changed."""
        last = self._slots.get(key := (task.service_id, task.slot))
        if last is None or last[0] is not task or not last[1].run_time:
            last = self._slots[key] = task, to_task_view(task, now), now
            return last[1]
        return replace(
            last[1],
            age=now - (task.meta.created_at or now),
            run_time=max(0, last[1].run_time + now - last[2]),
            uptime=_find_uptime(task, now),
        )


@lru_cache(1024)
def to_reservation(resources: api.ResourceRequirements | None) -> Reservation:
    """Return what a task with these resources reserves. Cached: rebalancing reads every task, and sizes repeat."""
    return reservation_of(api.TaskSpec(resources=resources))
