"""Finds the moves that fail after their monitor: their slot loses a task on the target before the cool-down ends."""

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
    """Return whether the task has ended by itself. One that is stopped ends as SHUTDOWN."""
    has_lost_power = task.status.err.startswith((api.ENDED_WITH_ENGINE, api.ENDED_WITH_NODE))
    return task.status.state in _FAILURES and task.desired_state < api.TaskState.REMOVE and not has_lost_power


def has_succeeded(service: api.Service, task: api.Task) -> bool:
    """Return whether the task is a job that has done its work."""
    return task.status.state == api.TaskState.COMPLETE and not is_server(service, task)


def find_finished_jobs(view: Snapshot, service_id: api.ServiceId) -> dict[int, api.Task]:
    """Return {slot: its task that has succeeded}, where none has been started since. No return may start these."""
    service, tasks = view.service(service_id), sorted(view.tasks_of(service_id), key=age_key)
    last = {task.slot: task for task in tasks if task.status.state > api.TaskState.READY}
    return {slot: task for slot, task in last.items() if service is not None and has_succeeded(service, task)}


def find_held_moves(task: api.Task, context: VettingContext) -> list[MoveRecord]:
    """Return the moves of the task's service to its node that are in their cool-down, if its end fails one of them."""
    service = context.snapshot.service(task.service_id)
    if not has_ended_by_itself(task) or service is None or is_being_updated(service):
        return []
    if has_succeeded(service, task):
        return []
    since = context.now - context.state.settings.cooldown
    made = [each for each in context.state.made if each.service == task.service_id]
    # A killed process has not stored which slot Docker has chosen.
    if load_promise(context.snapshot, task.service_id).edits_placement:
        unreported = find_move_of(context.snapshot, task)
        made = [replace(each, slot=task.slot) if each == unreported else each for each in made]
    finished = find_finished_jobs(context.snapshot, service.id) if made else {}
    last = {each.slot: each for each in made if each.slot not in finished}
    recent = (each for each in last.values() if each.at > since and not each.undone and not each.is_superseded)
    held = [each for each in recent if each.target == task.node_id and not has_new_spec(each, context.snapshot)]
    # A node that returns may report the end of the slot's earlier task only after the move has begun.
    since_move = (each for each in held if each.new_task == task.id or created_at(task) >= each.at)
    return held if any(each.slot == task.slot for each in since_move) else []


def has_new_spec(move: MoveRecord, view: Snapshot) -> bool:
    """Return whether the tasks of a Docker Swarm show a deployment since the move. A killed process misses it."""
    moved = view.task(move.new_task) or view.task(move.task)
    if moved is None or not load_promise(view, move.service).edits_placement:
        return False
    newest = newest_task([moved, *view.tasks_of(move.service)]) or moved
    then, now = (task.spec.container and replace(task.spec.container, pull_options=None) for task in (moved, newest))
    return then != now


def find_lost_replicas(context: VettingContext) -> Iterator[api.Task]:
    """Yield the tasks that may have failed a move, if their replica has not recovered."""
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
    """Yield the lost replicas that were given up beside this task. In a Docker Swarm, it was in their way."""
    service, node, view = ended.service_id, ended.node_id, context.snapshot
    is_avoided = any((each.service, each.target) == (service, node) for each in context.state.failures)
    if is_avoided and load_promise(view, service).edits_placement:
        for lost in find_lost_replicas(context):
            last = newest_task([each for each in view.tasks_of(service) if each.slot == lost.slot])
            if lost == last and lost.node_id == node and lost.slot != ended.slot:
                yield lost
