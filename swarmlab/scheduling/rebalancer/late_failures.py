"""Finds late failures of moves: the moved replica ends after the monitor period, but before the cool-down is over."""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.task_states import age_key, created_at, newest_task
from swarmlab.scheduling.moves import is_being_updated, is_healthy, load_promise
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext, is_server
from swarmlab.scheduling.rebalancer.state import MoveRecord, find_move_of

#: States of a task that has ended by itself.
_FAILURES = (api.TaskState.COMPLETE, api.TaskState.FAILED, api.TaskState.REJECTED)


def has_ended_by_itself(task: api.Task) -> bool:
    """Return whether the task exited or was rejected, and was not stopped, removed, or lost with its node or Engine."""
    has_lost_power = task.status.err.startswith((api.ENDED_WITH_ENGINE, api.ENDED_WITH_NODE))
    return task.status.state in _FAILURES and task.desired_state < api.TaskState.REMOVE and not has_lost_power


def has_succeeded(service: api.Service, task: api.Task) -> bool:
    """Return whether the task is a job that has done its work."""
    return task.status.state == api.TaskState.COMPLETE and not is_server(service, task)


def find_finished_jobs(view: Snapshot, service_id: api.ServiceId) -> dict[int, api.Task]:
    """Return {slot: task} for the slots whose last started task completed as a job. These must not be restarted."""
    service, tasks = view.service(service_id), sorted(view.tasks_of(service_id), key=age_key)
    last = {task.slot: task for task in tasks if task.status.state > api.TaskState.READY}
    return {slot: task for slot, task in last.items() if service is not None and has_succeeded(service, task)}


def find_held_moves(task: api.Task, context: VettingContext) -> list[MoveRecord]:
    """If this task's end fails a recent move, return its service's moves to that node in their cool-down; else []."""
    service = context.snapshot.service(task.service_id)
    if not has_ended_by_itself(task) or service is None or is_being_updated(service):
        return []
    if has_succeeded(service, task):
        return []
    since = context.now - context.state.settings.cooldown
    made = [each for each in context.state.made if each.service == task.service_id]
    # If swarmlab was killed during the move, the record lacks the slot that Docker chose. Take the task's slot.
    if load_promise(context.snapshot, task.service_id).edits_placement:
        unreported = find_move_of(context.snapshot, task)
        made = [replace(each, slot=task.slot) if each == unreported else each for each in made]
    finished = find_finished_jobs(context.snapshot, service.id) if made else {}
    last = {each.slot: each for each in made if each.slot not in finished}
    recent = (each for each in last.values() if each.at > since and not each.undone and not each.is_superseded)
    held = [each for each in recent if each.target == task.node_id and not has_new_spec(each, context.snapshot)]
    # Ignore tasks from before the move: a node that returns may report their end late.
    since_move = (each for each in held if each.new_task == task.id or created_at(task) >= each.at)
    return held if any(each.slot == task.slot for each in since_move) else []


def has_new_spec(move: MoveRecord, view: Snapshot) -> bool:
    """Return whether a Docker Swarm service has a newer container spec than the moved task had.

    This detects a deployment that happened while swarmlab was not running.
    """
    moved = view.task(move.new_task) or view.task(move.task)
    if moved is None or not load_promise(view, move.service).edits_placement:
        return False
    newest = newest_task([moved, *view.tasks_of(move.service)]) or moved
    then, now = (task.spec.container and replace(task.spec.container, pull_options=None) for task in (moved, newest))
    return then != now


def find_lost_replicas(context: VettingContext) -> Iterator[api.Task]:
    """Yield the tasks that ended by themselves on the target of a recent move, and whose slot has no healthy task."""
    view, since = context.snapshot, context.now - context.state.settings.cooldown
    #: {service: {target: the time of the first move there}}
    begun: dict[api.ServiceId, dict[api.NodeId, api.Instant]] = {}
    for move in (move for move in context.state.made if move.at > since):
        begun.setdefault(move.service, {}).setdefault(move.target, move.at)
    for service, targets in begun.items():
        tasks = sorted(view.tasks_of(service), key=age_key)
        served = {task.slot for task in tasks if is_healthy(view, task)}
        moved = (task for task in tasks if task.node_id in targets and created_at(task) >= targets[task.node_id])
        yield from {task.slot: task for task in moved if has_ended_by_itself(task) and task.slot not in served}.values()


def find_unblocked_replicas(ended: api.Task, context: VettingContext) -> Iterator[api.Task]:
    """Yield the failed, unreplaced tasks of other slots on the node and service of `ended`, in a Docker Swarm.

    Their return to the source node was blocked while `ended` ran there.
    """
    service, node, view = ended.service_id, ended.node_id, context.snapshot
    is_avoided = any((each.service, each.target) == (service, node) for each in context.state.failures)
    if is_avoided and load_promise(view, service).edits_placement:
        for lost in find_lost_replicas(context):
            last = newest_task([each for each in view.tasks_of(service) if each.slot == lost.slot])
            if lost == last and lost.node_id == node and lost.slot != ended.slot:
                yield lost
