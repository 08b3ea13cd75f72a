"""Small queries about tasks that all components use: their slot, their age, and whether they are live."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.defaults import may_finish
from swarmlab.api.nodes import STOPPED_WITH_DAEMON
from swarmlab.framework.store import Snapshot

# Read for every task of every commit. A module global is faster than an enum attribute.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE
#: Task label: the plugins whose hard rules were not checked when the task was placed, comma-separated.
UNCHECKED = "swarmlab.unchecked"
#: Code in `status.cause` of a global service's pending task: a filter or a hard affinity term excludes its node.
EXCLUDED = "excluded"
_NO_RESOURCES = api.Resources()


class SlotKey(NamedTuple):
    """Key of a slot: a number for replicated services and jobs, a node for global ones."""

    service: api.ServiceId
    number: int = 0
    node: api.NodeId = api.NodeId("")


def slot_of(task: api.Task, mode: api.Mode) -> SlotKey:
    """Return the slot of the task of a service with this mode."""
    if mode.is_global:
        return SlotKey(task.service_id, 0, task.node_id)
    return SlotKey(task.service_id, task.slot)


def tasks_at(view: Snapshot, key: SlotKey) -> tuple[api.Task, ...]:
    """Return all tasks in the slot, also ended ones, oldest first."""
    if key.node:
        in_slot: Iterable[api.Task] = (task for task in view.tasks_on(key.node) if task.service_id == key.service)
    else:
        in_slot = view.tasks_in(key.service, key.number)
    tasks = tuple(in_slot)
    return tasks if len(tasks) < 2 else tuple(sorted(tasks, key=age_key))


def age_key(task: api.Task) -> tuple[int, str]:
    """Sort key: oldest first, tasks of the same instant by id."""
    return task.meta.created_at or 0, task.id


def is_live(task: api.Task) -> bool:
    """Return whether the task is not marked for shutdown or removal: its desired state is COMPLETE or earlier."""
    return task.desired_state <= _COMPLETE


def has_stopped(task: api.Task) -> bool:
    """Return whether the task is in a final state, such as COMPLETE, FAILED or ORPHANED."""
    return task.status.state > _RUNNING


def has_stopped_with_daemon(task: api.Task) -> bool:
    """Return whether the task ended because its daemon shut down gracefully, which is no failure of the task."""
    return task.status.message == STOPPED_WITH_DAEMON


def has_finished(task: api.Task) -> bool:
    """Return whether the task exited with code 0 and is allowed to, as a job or a one-shot task is."""
    return task.status.state is _COMPLETE and may_finish(task)


def is_updating(service: api.Service) -> bool:
    """Return whether an update or rollback of the service is in progress."""
    status = service.update_status
    return status is not None and status.state in (api.UpdateState.UPDATING, api.UpdateState.ROLLBACK_STARTED)


def ended_at(task: api.Task) -> api.Instant:
    """Return when the task ended, by the manager's clock if it recorded the end."""
    status = task.status
    return status.applied_at or status.timestamp or api.Instant(0)


def created_at(task: api.Task) -> api.Instant:
    """Return when the task was created."""
    return task.meta.created_at or api.Instant(0)


def node_is_lost(node: api.Node | None) -> bool:
    """Return whether the node will send no more status of its tasks: it was removed or is DOWN."""
    return node is None or node.status.state == api.NodeState.DOWN


def may_be_running(view: Snapshot, task: api.Task | None) -> bool:
    """Return whether the task is assigned to a node that is not lost, and has not ended."""
    if task is None or not api.TaskState.ASSIGNED <= task.status.state <= _RUNNING:
        return False
    return not node_is_lost(view.node(task.node_id))


def tasks_holding(view: Snapshot, network_id: api.NetworkId) -> list[api.Task]:
    """Return the tasks that may be running on a network. They block its deletion and a change of its driver."""
    return [
        task
        for task in view.tasks()
        for one in task.networks
        if one.network is not None and one.network.id == network_id and may_be_running(view, task)
    ]


def newest_task(tasks: Sequence[api.Task]) -> api.Task | None:
    """Return the task that was created last, or None.

    In virtual time, a task can be stopped before it has a node, and be replaced in the same instant. It then counts as
    the older task.
    """
    return max(tasks, key=lambda task: (created_at(task), bool(task.node_id) or is_live(task), task.id), default=None)


def is_overlay_attachment(task: api.Task) -> bool:
    """Return whether the task represents a standalone container on an overlay network of swarmlab's own nodes."""
    return task.spec.attachment is not None and bool(task.networks) and api.is_own_overlay(task.networks[0].network)


def host_ports(endpoint: api.Endpoint | None) -> tuple[tuple[str, int], ...]:
    """Return the (protocol, port) pairs that the task uses on its host."""
    if endpoint is None:
        return ()
    requested = endpoint.spec.ports if endpoint.spec is not None else ()
    return tuple(
        (port.protocol.name.lower(), port.published_port)
        for port in endpoint.ports or requested
        if port.publish_mode == api.PublishMode.HOST and port.published_port
    )


def is_unschedulable(task: api.Task) -> bool:
    """Return whether the scheduler has tried the task and left it pending. A global task has a node id even then."""
    return task.status.state == api.TaskState.PENDING and bool(task.status.err) and is_live(task)


def waits_for_room(task: api.Task) -> bool:
    """Return whether the scheduler has found no node for the task."""
    return not task.node_id and is_unschedulable(task)


def is_failover(task: api.Task, snapshot: Snapshot) -> bool:
    """Return whether the task replaces an earlier task of its slot, as shown by the history or a restart delay."""
    is_delayed = task.desired_state is api.TaskState.READY
    return bool(task.service_id) and (is_delayed or snapshot.slot_size(task.service_id, task.slot) > 1)


def is_excluded(task: api.Task) -> bool:
    """Return whether this is a global service's pending placeholder on an excluded node. Nothing waits for it."""
    cause = task.status.cause
    return cause is not None and cause.code == EXCLUDED and is_live(task)


def is_pending(task: api.Task) -> bool:
    """Return whether the task should run, and is not assigned yet."""
    if task.status.state >= _ASSIGNED or task.desired_state > _COMPLETE:
        return False
    return task.status.cause is None or not is_excluded(task)


def reservations(spec: api.TaskSpec) -> api.Resources:
    """Return the reservations of one task; empty if there are none."""
    resources = spec.resources
    return (resources.reservations if resources is not None else None) or _NO_RESOURCES
