"""Converts services and tasks of the store to what strategies see of them."""

from functools import lru_cache

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.plugin import (
    Reservation,
    ServiceView,
    TaskView,
)
from swarmlab.scheduling.facts.mounts import find_local_volumes
from swarmlab.scheduling.scheduler.columns.demand import reservation_of
from swarmlab.scheduling.scheduler.run_times import run_time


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
    )


class TaskViewCache:
    """Converts each version of a replica once. Only its times differ from view to view."""

    def __init__(self) -> None:
        #: {(service, slot): its last task, that as a view, and the instant of that}
        self._slots: dict[tuple[api.ServiceId, int], tuple[api.Task, TaskView, api.Instant]] = {}

    def convert(self, task: api.Task, now: api.Instant) -> TaskView:
        """Return the same as `to_task_view`."""
        last = self._slots.get(key := (task.service_id, task.slot))
        if last is None or last[0] is not task or not last[1].run_time:
            last = self._slots[key] = task, to_task_view(task, now), now
            return last[1]
        return replace(
            last[1], age=now - (task.meta.created_at or now), run_time=max(0, last[1].run_time + now - last[2])
        )


@lru_cache(1024)
def to_reservation(resources: api.ResourceRequirements | None) -> Reservation:
    """Cached: a plan of moves reads every task, and most have one of a few sizes."""
    return reservation_of(api.TaskSpec(resources=resources))
