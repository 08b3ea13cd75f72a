"""--wait: waits until the cluster has converged, with progress on standard error and reasons at the timeout."""

import argparse
import asyncio
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Hashable, Mapping, Sequence
from functools import partial
from typing import Concatenate, NamedTuple

from swarmlab import api
from swarmlab.api.defaults import REPLACES, is_known_server
from swarmlab.cli.connection.client import Client
from swarmlab.cli.connection.milestones import (
    ENDED,
    Milestones,
    WaitLimit,
    list_milestones,
    list_pauses,
    list_scheduled,
)
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import count_text, print_line
from swarmlab.cli.parser import should_wait
from swarmlab.formats.notation.errors import CommandError
from swarmlab.formats.notation.terminal import printable
from swarmlab.scheduling.facts.service_health import newest_first, place_of, slot_name

#: Seconds between two polls: for each service of a deployment that they read, and at most.
_PERIOD = 0.1
_LONGEST_PERIOD = 1.0
#: A global service without tasks has converged this time after its last change, in nanoseconds: no node is suitable.
_EMPTY = 1_000_000_000
#: Maximum number of tasks for which the timeout message has a reason.
_EXPLAINED = 3
#: Time, in nanoseconds, for which a task has to run if the previous one of its slot failed.
_STABLE = 5_000_000_000
#: The same for every other task: one that ends at once has run for less.
_SETTLED = 1_000_000_000
#: Seconds for which a task has to stay blocked. Its stored reason may be older than the command that has unblocked it.
_BLOCKED_SECONDS = 2.0
_STUCK = (api.UpdateState.PAUSED, api.UpdateState.ROLLBACK_PAUSED)


class ConvergenceStatus(NamedTuple):
    """Result of one poll."""

    done: bool
    #: Progress in a few words.
    text: str
    #: Tasks that have not converged, to explain the delay.
    delayed_tasks: tuple[api.Task, ...] = ()
    #: Tasks that only an operator can unblock.
    blocked_tasks: tuple[api.Task, ...] = ()
    milestones: Mapping[Hashable, int] = {}
    #: `text` counts nodes that a global service leaves out. It is then printed even with --quiet.
    omits_nodes: bool = False


#: Polls the cluster once.
type Condition[**P] = Callable[Concatenate[Client, P], Awaitable[ConvergenceStatus]]


async def wait_for[**P](
    client: Client, options: argparse.Namespace, condition: Condition[P], *args: P.args, **kwargs: P.kwargs
) -> None:
    """If the options ask to wait, wait until `condition` is met. It gets the other arguments.

    Raises:
        CommandError: A task is blocked, or --timeout ended first; the message has the progress and the reasons.
    """
    if should_wait(options):
        await _poll(client, options, WaitLimit(options), partial(condition, client, *args, **kwargs), _PERIOD)


async def wait_for_deployment(
    client: Client, options: argparse.Namespace, service_ids: Sequence[api.ServiceId], *, rolled_back: bool
) -> AsyncIterator[api.ServiceId]:
    """Yield the services in order, each once it has converged. Raises as `wait_for`, also if a later one fails."""
    limit = WaitLimit(options)
    for at, service_id in enumerate(service_ids):
        if not limit.needs_milestones:  # An explicit --timeout holds for each service.
            limit = WaitLimit(options)
        watched = service_ids[at:] if limit.needs_milestones else [service_id]
        condition = partial(_first_deployed, client, watched, service_ids, rolled_back=rolled_back)
        await _poll(client, options, limit, condition, min(_PERIOD * len(watched), _LONGEST_PERIOD))
        yield service_id


async def _poll(
    client: Client,
    options: argparse.Namespace,
    limit: WaitLimit,
    condition: Callable[[], Awaitable[ConvergenceStatus]],
    period: float,
) -> None:
    progress = ProgressLine(quiet=bool(options.quiet))
    unblocked_at = time.monotonic()
    while True:
        look = await condition()
        progress.update(look.text)
        if look.done:
            progress.close()
            if look.omits_nodes and options.quiet:
                print_line(f"Warning: {look.text}", error=True)
            return
        if not look.blocked_tasks:
            unblocked_at = time.monotonic()
        elif time.monotonic() - unblocked_at >= _BLOCKED_SECONDS:
            progress.close()
            names = ", ".join(sorted({task.service_annotations.name for task in look.blocked_tasks}))
            raise CommandError("\n".join([f"blocked: {names}", *await _reasons(client, look.blocked_tasks)]))
        if limit.is_reached(look.milestones):
            progress.close()
            reasons = await _reasons(client, look.delayed_tasks)
            raise CommandError("\n".join([f"not done after {limit.text}: {look.text}", *reasons]), Exit.TIMED_OUT)
        await asyncio.sleep(period)


class ProgressLine:
    """A progress line on standard error: updated in place on a terminal, else printed when it changes."""

    def __init__(self, *, quiet: bool) -> None:
        self._quiet = quiet
        self._terminal = sys.stderr.isatty()
        self._last = ""

    def update(self, text: str) -> None:
        """Show the text if it has changed."""
        text = printable(text)
        if self._quiet or text == self._last:
            return
        if self._terminal:
            print(f"\r\033[K{text}", end="", file=sys.stderr, flush=True)
        else:
            print(text, file=sys.stderr, flush=True)
        self._last = text

    def close(self) -> None:
        """End the line."""
        if self._terminal and self._last and not self._quiet:
            print(file=sys.stderr)


async def _reasons(client: Client, late: Sequence[api.Task]) -> list[str]:
    """Return why tasks are delayed, one line for each of the first few."""
    lines = [f"  {slot_name(task)} ({task.id}): {await _reason(client, task)}" for task in late[:_EXPLAINED]]
    if len(late) > _EXPLAINED:
        lines.append(f"  and {len(late) - _EXPLAINED} more; 'swarmlab explain SERVICE' shows all")
    return lines


async def _reason(client: Client, task: api.Task) -> str:
    """Return why the task has no node, or its state there, and how the previous task of its slot ended."""
    if task.node_id:
        nodes = {node.id: api.name_of(node) for node in await client.list_nodes()}
        text = f"{task.status.state.name.lower()} on {nodes.get(task.node_id, task.node_id)}"
        if task.status.err:
            return f"{text}: {task.status.err}"
    else:
        text = await _summary(client, task)
    tasks = await client.list_tasks(api.Filters(service_ids=(task.service_id,)))
    # In a crash loop, the task may have a successor by now.
    earlier = [other for other in tasks if (other.meta.created_at or 0) <= (task.meta.created_at or 0)]
    ended = _find_previous([task], earlier, ENDED)
    return f"{text}; the previous task {_end(ended[0])}" if ended else text


def _end(task: api.Task) -> str:
    """Return how a task ended, in a few words."""
    if task.status.state is api.TaskState.COMPLETE:
        return "ended with exit code 0"
    why = f": {task.status.err}" if task.status.err else ""
    return f"{task.status.state.name.lower()}{why}"


async def _summary(client: Client, task: api.Task) -> str:
    from swarmlab.scheduling.facts.pending_causes import waits_for_data

    try:
        explanation = await client.explain(task.id)
    except api.NotFound:  # Removed since the last poll.
        return "removed"
    if waits_for_data(task):
        return "\n    ".join([explanation.summary, *explanation.suggestions])
    return "; ".join([explanation.summary, *explanation.suggestions[:1]])


async def find_blocked(client: Client, tasks: Sequence[api.Task]) -> tuple[api.Task, ...]:
    """Return the tasks that wait for an operator: for their data, or in an update whose constraints no node meets."""
    from swarmlab.scheduling.facts.pending_causes import DATA_BLOCKED, read_cause
    from swarmlab.scheduling.facts.task_states import waits_for_room

    if not (pending := sorted(filter(waits_for_room, tasks), key=slot_name)):
        return ()
    from swarmlab.scheduling.facts.constraint import meets_constraints  # A slow import.

    successors = {task.id for task in pending if REPLACES in task.annotations.labels}
    nodes = await client.list_nodes() if successors else ()
    return tuple(
        task
        for task in pending
        if read_cause(task).code == DATA_BLOCKED
        or (task.id in successors and not any(meets_constraints(task.spec, node) for node in nodes))
    )


async def _first_deployed(
    client: Client, watched: Sequence[api.ServiceId], stack: Sequence[api.ServiceId], *, rolled_back: bool
) -> ConvergenceStatus:
    """Return the status of the first watched service, with the progress of all and the blocked tasks of the stack."""
    first = await service_converged(client, watched[0], rolled_back=rolled_back)
    if first.done:
        return first
    behind = {watched[0]: first}
    for service_id in watched[1:]:
        if not (look := await service_converged(client, service_id, rolled_back=rolled_back)).done:
            behind[service_id] = look
    tasks = await client.list_tasks(api.Filters(service_ids=tuple(stack)))
    return _combine(behind)._replace(text=first.text, blocked_tasks=await find_blocked(client, tasks))


def _combine(behind: Mapping[api.ServiceId, ConvergenceStatus]) -> ConvergenceStatus:
    """Return one status for unfinished services. Each may depend on any other, so they share their progress."""
    milestones: dict[Hashable, int] = dict.fromkeys(behind, 0)  # It is progress when one of them converges.
    for look in behind.values():
        milestones.update(look.milestones)
    late = tuple(task for look in behind.values() for task in look.delayed_tasks)
    return ConvergenceStatus(False, "; ".join(look.text for look in behind.values()), late, milestones=milestones)


async def service_converged(
    client: Client, service_id: api.ServiceId, *, rolled_back: bool = False
) -> ConvergenceStatus:
    """Return whether a service has all its tasks and no others, or whether a job is complete.

    `rolled_back`: the caller waits for a rollback, so a rollback is no error.

    Raises:
        NotFound: The service was removed.
        CommandError: The update was paused or rolled back, or tasks ended that the restart policy does not replace.
    """
    from swarmlab.scheduling.facts.task_states import is_excluded

    try:
        service = await client.get_service(service_id)
    except api.NotFound as error:
        raise api.NotFound(f"service {service_id} was removed in the meantime") from error
    everything = await client.list_tasks(api.Filters(service_ids=(service_id,)))
    _check_update(service, everything, rolled_back=rolled_back)
    excluded = {task.node_id: task for task in everything if is_excluded(task)}
    accepted = [task for task in everything if task.node_id not in excluded]
    if api.mode_of(service.spec).is_job:
        return _with_exclusions(_job(service, accepted), excluded.values())
    fresh = await client.list_tasks(api.Filters(service_ids=(service_id,), up_to_date=True))
    fresh = tuple(task for task in fresh if task.node_id not in excluded)
    look = _with_exclusions(await _check_tasks(client, service, accepted, fresh), excluded.values())
    if service.spec.global_ is None or not look.done:
        return look
    updated = {task.id for task in fresh}
    outdated = {task.node_id for task in everything if _runs(task) and task.id not in updated}
    return await _with_outdated(client, look, outdated, excluded) if outdated else look


def _with_exclusions(look: ConvergenceStatus, excluded: Collection[api.Task]) -> ConvergenceStatus:
    """Return the status with the number of excluded nodes, and the rules that exclude them."""
    if not excluded:
        return look
    rules = {rule.removesuffix(" on 1 node") for task in excluded for rule in task.status.err.split(" on 1 node; ")}
    text = f"{look.text}; {count_text(len(excluded), 'node')} excluded ({'; '.join(sorted(rules))})"
    return look._replace(text=text, omits_nodes=True)


async def _with_outdated(
    client: Client, look: ConvergenceStatus, outdated: set[api.NodeId], excluded: Mapping[api.NodeId, api.Task]
) -> ConvergenceStatus:
    """Return the status of a global service whose old version runs on these nodes. Only a pause excuses that."""
    if waiting := tuple(excluded[node] for node in sorted(outdated) if node in excluded):
        text = f"{look.text}; the old version stays on {count_text(len(waiting), 'excluded node')}"
        return look._replace(done=False, text=text, delayed_tasks=waiting)
    paused = {node.id for node in await client.list_nodes() if node.spec.availability is api.Availability.PAUSE}
    if not outdated <= paused:
        return look._replace(done=False)
    text = f"{look.text}; the old version stays on {count_text(len(outdated), 'paused node')}"
    return look._replace(text=text, omits_nodes=True)


async def _check_tasks(
    client: Client, service: api.Service, everything: Sequence[api.Task], fresh: Sequence[api.Task]
) -> ConvergenceStatus:
    """Return the status of a service that is no job. `fresh`: those of its tasks that are up to date."""
    from swarmlab.scheduling.facts.task_states import has_finished, is_updating

    name, mode = api.name_of(service), api.mode_of(service.spec)
    wanted, alive = _wanted(service, mode, fresh)
    leaving = [task for task in everything if _is_leaving(task)]
    gone = await _down_nodes(client) if leaving else frozenset()
    leaving = [task for task in leaving if task.node_id not in gone]
    serving = {place_of(task) for task in everything if _runs(task) and task.node_id}
    text = f"{name}: {max(len(alive), min(len(serving), wanted))} of {wanted} tasks running"
    if len(alive) < min(len(serving), wanted):
        text += f", {len(alive)} of them updated"
    scheduled = {task.id for task in list_scheduled(everything)} & {task.id for task in fresh}
    scheduled -= {task.id for task in alive}  # It may have started between the two requests.
    if scheduled:
        text += f", {len(scheduled)} waiting for the next run"
    unproven = [task for task in alive if _age(task.status.timestamp) < _STABLE]
    restarted = _find_previous(unproven, fresh, (api.TaskState.FAILED, api.TaskState.REJECTED))
    if restarted:
        text += f"; {slot_name(restarted[0])} {_end(restarted[0])}"
    if leaving:
        text += f", {len(leaving)} stopping"
    converged = scheduled.union(task.id for task in alive)
    meant = (task for task in fresh if task.id not in converged and task.desired_state <= api.TaskState.RUNNING)
    late = tuple(sorted(meant, key=lambda task: (task.slot, task.id)))
    milestones = list_milestones(everything)
    if (status := service.update_status) and is_updating(service):
        text += f"; {status.message or status.state.name.lower().replace('_', ' ')}"
        return ConvergenceStatus(False, text, late, milestones=milestones | list_pauses(service, status, fresh))
    ended = _not_replaced(fresh)
    _check_ended(text, [task for task in ended if _is_dead_server(task, service)], 0)
    # The tasks that a global service wants are without them.
    complete = [task for task in ended if task.status.state is api.TaskState.COMPLETE and not mode.is_global]
    complete = complete[: max(wanted - len(converged), 0)]
    if complete:
        text += f", {len(complete)} ended with exit code 0"
    missing = wanted - len(converged) - len(complete)
    _check_ended(text, [task for task in ended if task not in complete and not has_finished(task)], missing)
    if wanted == 0 and mode.is_global:
        is_old = _age(service.meta.updated_at or service.meta.created_at) >= _EMPTY
        return ConvergenceStatus(
            is_old, f"{name}: {len(ended)} ended with exit code 0" if ended else f"{name}: no node is suitable"
        )
    young = any(_age(task.status.timestamp) < _SETTLED for task in alive)
    return ConvergenceStatus(missing == 0 and not (leaving or restarted or young), text, late, milestones=milestones)


def _find_previous(
    present: Sequence[api.Task], tasks: Sequence[api.Task], states: Sequence[api.TaskState]
) -> list[api.Task]:
    """Return the previous task of each present one's slot, if it has one of the states. Older ends explain nothing."""
    ids = {task.id for task in present}
    previous = {place_of(task): task for task in reversed(newest_first(tasks)) if task.id not in ids}
    return [task for task in map(previous.get, map(place_of, present)) if task and task.status.state in states]


def _age(instant: int | None) -> float:
    """Return the time since an instant, in nanoseconds; infinite if the clock of its node is ahead."""
    age = time.time_ns() - (instant or 0)
    return age if age >= 0 else float("inf")


def _check_update(service: api.Service, tasks: Sequence[api.Task], *, rolled_back: bool) -> None:
    status = service.update_status
    if status is None:
        return
    name = api.name_of(service)
    if status.state in _STUCK:
        text = status.message
    elif status.state is api.UpdateState.ROLLBACK_COMPLETED and not rolled_back:
        text = f"the update failed and was rolled back; see 'swarmlab service ps {name}'"
    else:
        return
    exited = [task for task in newest_first(tasks) if task.status.state in ENDED]
    if exited and _is_exited_server(exited[0]):
        text += f"\n  {slot_name(exited[0])} ({exited[0].id}) {_end(exited[0])}, but a server must keep running; "
        text += "a migration needs the mode replicated-job"
    raise CommandError(f"service {name}: {text}")


def _is_exited_server(task: api.Task) -> bool:
    return task.status.state is api.TaskState.COMPLETE and is_known_server(task)


def _is_dead_server(task: api.Task, service: api.Service) -> bool:
    """Return whether a server has exited with 0, unless the last update shows that it has outlived its monitor time."""
    if not _is_exited_server(task):
        return False
    config = api.update_config(service.spec)
    ignores_failures = config.failure_action is api.FailureAction.CONTINUE or config.max_failure_ratio > 0
    return service.update_status is None or ignores_failures


def _not_replaced(tasks: Sequence[api.Task]) -> list[api.Task]:
    """Return the ended tasks that the restart policy does not replace, by slot."""
    newest: dict[tuple[int, str], api.Task] = {}
    for task in newest_first(tasks):
        newest.setdefault(place_of(task), task)
    filled = {place_of(task) for task in tasks if task.desired_state <= api.TaskState.COMPLETE}
    return sorted(
        (task for place, task in newest.items() if place not in filled and task.status.state in ENDED),
        key=lambda task: (task.slot, task.id),
    )


def _check_ended(text: str, ended: Sequence[api.Task], missing: int) -> None:
    """Raise CommandError if at least `missing` slots have a task in `ended`, which will not be replaced."""
    if ended and len(ended) >= missing:
        lines = [f"  {slot_name(task)} ({task.id}) {_end(task)}" for task in ended[:_EXPLAINED]]
        raise CommandError("\n".join([f"{text}; the restart policy does not replace the others", *lines]))


def _wanted(service: api.Service, mode: api.Mode, fresh: Sequence[api.Task]) -> tuple[int, tuple[api.Task, ...]]:
    """Return the wanted number of tasks, and the running ones, one for each slot."""
    meant = [task for task in fresh if task.desired_state <= api.TaskState.RUNNING]
    alive = {place_of(task): task for task in meant if _runs(task)}
    if mode is api.Mode.REPLICATED and service.spec.replicated is not None:
        return service.spec.replicated.replicas, tuple(alive.values())
    return len({task.node_id for task in meant}), tuple(alive.values())


def _runs(task: api.Task) -> bool:
    return task.status.state is api.TaskState.RUNNING and task.desired_state is api.TaskState.RUNNING


def _is_leaving(task: api.Task) -> bool:
    """Return whether the task should stop and has not."""
    return (
        task.desired_state > api.TaskState.COMPLETE
        and api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING
    )


async def _down_nodes(client: Client) -> frozenset[api.NodeId]:
    """Return the nodes that are down: their tasks keep the last reported state."""
    return frozenset(node.id for node in await client.list_nodes() if node.status.state is api.NodeState.DOWN)


def _job(service: api.Service, tasks: Sequence[api.Task]) -> ConvergenceStatus:
    status = service.job_status
    iteration = status.job_iteration.index if status is not None else 0
    current = [task for task in tasks if task.job_iteration is not None and task.job_iteration.index == iteration]
    complete = [task for task in current if task.status.state is api.TaskState.COMPLETE]
    job = service.spec.replicated_job
    places = len({(task.slot, task.node_id) for task in current})
    total = job.total_completions if job is not None else max(places, 1)
    late = tuple(task for task in current if task not in complete and task.desired_state <= api.TaskState.COMPLETE)
    done = len(complete) >= total and status is not None
    text = f"{api.name_of(service)}: {len(complete)} of {total} tasks complete"
    if not done and not late:
        _check_ended(text, _not_replaced(current), 1)
    return ConvergenceStatus(done, text, late, milestones=list_milestones(current))


async def unconverged_services(client: Client) -> frozenset[api.ServiceId]:
    """Return the services that have not converged, so that a wait for another change can ignore them."""
    services = [service for service in await client.list_services() if not api.mode_of(service.spec).is_job]
    looks = [(service.id, await _look_at(client, service.id)) for service in services]
    return frozenset(service_id for service_id, look in looks if not look.done)


async def _look_at(client: Client, service_id: api.ServiceId) -> ConvergenceStatus:
    """Poll a service that the command does not change: a paused update or a removal is no error."""
    try:
        return await service_converged(client, service_id, rolled_back=True)
    except api.NotFound as error:
        return ConvergenceStatus(True, str(error))
    except CommandError as error:
        return ConvergenceStatus(False, str(error))


async def cluster_converged(client: Client, apart: frozenset[api.ServiceId] = frozenset()) -> ConvergenceStatus:
    """Return whether all services have their tasks, except jobs and the services in `apart`."""
    looks: dict[api.ServiceId, ConvergenceStatus] = {}
    for service in await client.list_services():
        if not (api.mode_of(service.spec).is_job or service.id in apart):
            looks[service.id] = await _look_at(client, service.id)
    if behind := {name: look for name, look in looks.items() if not look.done}:
        return _combine(behind)
    omissions = [look.text for look in looks.values() if look.omits_nodes]
    return ConvergenceStatus(True, "; ".join(["all tasks are running", *omissions]), omits_nodes=bool(omissions))


async def services_removed(client: Client, service_ids: Sequence[str], names: Sequence[str]) -> ConvergenceStatus:
    """Return whether the services have no tasks, except on nodes that are down."""
    tasks = await client.list_tasks(api.Filters(service_ids=tuple(service_ids))) if service_ids else ()
    lost = await _down_nodes(client) if tasks else frozenset()
    left = [task for task in tasks if task.node_id not in lost]
    text = f"{count_text(len(left), 'task')} left" if left else "removed"
    return ConvergenceStatus(not left, f"{', '.join(names)}: {text}", milestones=list_milestones(left))


async def node_empty(client: Client, node_id: api.NodeId, name: str) -> ConvergenceStatus:
    """Return whether no task of a service is left on the node, or the node is down."""
    tasks = await client.list_tasks(api.Filters(node_ids=(node_id,)))
    left = tuple(
        task
        for task in tasks
        if task.service_id and api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING
    )
    if left and node_id in await _down_nodes(client):
        return ConvergenceStatus(True, f"{name}: down")
    text = f"{name}: {count_text(len(left), 'task')} left"
    # A service that has left the node counts, too: the others may need it.
    milestones = await read_milestones(client, {task.service_id for task in tasks})
    return ConvergenceStatus(not left, text, left, milestones=milestones)


async def read_milestones(client: Client, service_ids: Collection[api.ServiceId]) -> Milestones:
    """Return the milestones of all tasks of these services. A task runs until its successor is prepared."""
    if not service_ids:
        return {}
    return list_milestones(await client.list_tasks(api.Filters(service_ids=tuple(service_ids))))


async def node_drained(
    client: Client, node_id: api.NodeId, name: str, apart: frozenset[api.ServiceId] = frozenset()
) -> ConvergenceStatus:
    """Return whether the node has no tasks and all services, except those in `apart`, have theirs."""
    found = await node_empty(client, node_id, name)
    return await cluster_converged(client, apart) if found.done else found


async def is_manager(client: Client, node_id: api.NodeId, name: str) -> ConvergenceStatus:
    """Return whether the node is a reachable member of the Raft group."""
    status = (await client.get_node(node_id)).manager_status
    if status is None:
        return ConvergenceStatus(False, f"{name}: has not joined the managers yet")
    return ConvergenceStatus(
        status.reachability is api.Reachability.REACHABLE, f"{name}: {status.reachability.name.lower()}"
    )


async def is_worker(client: Client, node_id: api.NodeId, name: str) -> ConvergenceStatus:
    """Return whether the node has left the Raft group and is a worker."""
    node = await client.get_node(node_id)
    done = node.manager_status is None and node.role is api.NodeRole.WORKER
    return ConvergenceStatus(done, f"{name}: {'a worker' if done else 'still a manager'}")


async def is_local_worker(client: Client, name: str) -> ConvergenceStatus:
    """Return `is_worker` for the node of the client's own daemon, which loses its access to the cluster's state."""
    done = (await client.node_process()).role is api.NodeRole.WORKER
    return ConvergenceStatus(done, f"{name}: {'a worker' if done else 'still a manager'}")


async def node_in_state(client: Client, name: str, state: api.NodeState) -> ConvergenceStatus:
    """Return whether the node with this host name has this state."""
    nodes = [node for node in await client.list_nodes() if api.name_of(node) == name]
    word = nodes[0].status.state.name.lower() if nodes else "unknown"
    return ConvergenceStatus(bool(nodes) and nodes[0].status.state is state, f"{name}: {word}")
