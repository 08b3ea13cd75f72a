"""Finds unhealthy services: those with crash loops, missing tasks, or failed updates."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise

from swarmlab import api
from swarmlab.api.spec_meaning import normalize_task_spec
from swarmlab.formats.kubernetes.store_labels import WORKLOAD
from swarmlab.scheduling.facts.job_labels import has_slot_number

#: Time that a new task may take to start. A missing task is reported after it, or as soon as a task of its slot fails.
START_TIMEOUT = 60 * api.SECOND
#: Only task failures within this time count toward a crash loop.
CRASH_LOOP_WINDOW = 5 * 60 * api.SECOND
#: A slot is in a crash loop once this many of its tasks have ended recently.
MIN_CRASH_LOOP_ENDS = 2
#: The error of a simulated task whose machine has lost its power.
MACHINE_STOPPED = "the machine stopped"
_FAILED = (api.TaskState.FAILED, api.TaskState.REJECTED)
#: {state of an update that did not succeed: text}
FAILED_UPDATES = {
    api.UpdateState.PAUSED: "update paused",
    api.UpdateState.ROLLBACK_PAUSED: "rollback paused",
    api.UpdateState.ROLLBACK_COMPLETED: "update rolled back",
}
#: {slot: its tasks, newest first}
_Slots = Mapping[tuple[int, str], Sequence[api.Task]]


class ServiceProblem(api.Value, frozen=True):
    """A way in which a service differs from its desired state."""

    service: str
    #: What is wrong, without the name of the service.
    detail: str
    #: Command that helps, or what to do.
    remedy: str
    #: Whether the service does less than it should: tasks are missing, or an update is stuck.
    severe: bool = True
    #: Whether the only problem is that tasks have not started yet.
    waits: bool = False
    #: The last failed task of each failing slot.
    failed: tuple[api.Task, ...] = ()

    @property
    def text(self) -> str:
        """The problem with the name of the service."""
        return f"{self.service}: {self.detail}"


def describe_update(state: str) -> str:
    """Return a clause like "rollback is paused" for the state of an unfinished update, such as "rollback_paused"."""
    subject = "rollback" if state.startswith("rollback") else "update"
    return f"{subject} is {'paused' if state.endswith('paused') else 'in progress'}"


def is_pod(task: api.Task) -> bool:
    """Return whether the task stands for a pod of Kubernetes. No other task has a slash in its name."""
    return "/" in task.annotations.name


def slot_name(task: api.Task) -> str:
    """Return `SERVICE.SLOT`; for a global service `SERVICE.NODE_ID`; for a pod `NAMESPACE/POD`."""
    if is_pod(task):
        return task.annotations.name
    return f"{task.service_annotations.name}.{task.slot if has_slot_number(task) else task.node_id or 'unassigned'}"


def logs_command(pod: api.Task) -> str:
    """Return the command that shows the output of a pod."""
    namespace, _, name = pod.annotations.name.partition("/")
    return f"kubectl logs -n {namespace} {name}"


def counts_completions(service: api.Service) -> bool:
    """Return whether the service is a job whose completed tasks can be counted. Ended Kubernetes pods cannot."""
    return api.mode_of(service.spec).is_job and WORKLOAD not in service.spec.annotations.labels


def place_of(task: api.Task) -> tuple[int, str]:
    """Return a key for the task's slot: (slot number, ""), or (0, node id) for a global task."""
    return task.slot, "" if has_slot_number(task) else task.node_id


def died_with_node(task: api.Task) -> bool:
    """Return whether the task is known to have failed only because its node did."""
    return task.status.err == MACHINE_STOPPED


def newest_first(tasks: Sequence[api.Task]) -> list[api.Task]:
    """Return `tasks` by time of creation, newest first."""
    return sorted(tasks, key=lambda task: (-(task.meta.created_at or 0), task.id))


def find_problems(
    service: api.Service, tasks: Sequence[api.Task], now: api.Instant, lost: Collection[api.NodeId] = ()
) -> tuple[ServiceProblem, ...]:
    """Return the problems of a service.

    Args:
        service: The service.
        tasks: Its tasks, ended ones included.
        now: Present time.
        lost: Nodes that are down. Their tasks keep the last reported state, but do not serve.
    """
    # Imported late: it loads the store, which list commands do not need.
    from swarmlab.scheduling.facts.task_states import is_excluded

    by_place: dict[tuple[int, str], list[api.Task]] = defaultdict(list)
    excluded = {place_of(task) for task in tasks if is_excluded(task)}
    outdated = [task for task in tasks if place_of(task) in excluded and _serves(task, lost)]
    tasks = [task for task in tasks if place_of(task) not in excluded]
    filled = {place_of(task) for task in tasks if task.desired_state <= api.TaskState.COMPLETE}
    for task in newest_first(tasks):
        if not (place_of(task) in filled and _is_outdated_failure(task, service)):
            by_place[place_of(task)].append(task)
    for found in by_place.values():
        found[1:] = [task for successor, task in pairwise(found) if not _is_late_report(task, successor)]
    of_tasks = _task_problems(service, by_place, now, lost) or _server_problems(service, by_place, lost)
    return (*_update_problems(service), *of_tasks, *map(_describe_outdated, outdated[:1]))


def _describe_outdated(task: api.Task) -> ServiceProblem:
    name, text = task.service_annotations.name, f"{slot_name(task)} keeps an old version, since its node is excluded"
    return ServiceProblem(name, text, f"'swarmlab explain {name}' shows the rule; a constraint stops it", severe=False)


def _is_outdated_failure(task: api.Task, service: api.Service) -> bool:
    """Return whether the task has failed with a spec that an update or a rollback has replaced."""
    has_failed = task.status.state in _FAILED and task.desired_state > api.TaskState.COMPLETE
    if not has_failed or task.spec_version in (None, service.spec_version):
        return False
    return normalize_task_spec(task.spec) != normalize_task_spec(service.spec.task)


def _is_late_report(task: api.Task, successor: api.Task) -> bool:
    """Return whether the end of a task was reported only after its replacement, as by a node that returns.

    Both times come from a manager's clock, since a node's clock that is ahead would hide real failures.
    """
    reported, replaced = task.status.applied_at, successor.meta.created_at
    has_ended = (task.status.state in _FAILED or _is_complete(task)) and task.desired_state > api.TaskState.COMPLETE
    return has_ended and reported is not None and replaced is not None and reported > replaced


def _update_problems(service: api.Service) -> Sequence[ServiceProblem]:
    status, name = service.update_status, api.name_of(service)
    text = FAILED_UPDATES.get(status.state) if status is not None else None
    if status is None or text is None:
        return ()
    # The usual message of a finished rollback only repeats its state.
    why = f": {status.message}" if status.message not in ("", "rollback completed") else ""
    if status.state is api.UpdateState.ROLLBACK_COMPLETED:
        remedy = f"'swarmlab service ps {name}' shows why; correct the new version and update again"
        return [ServiceProblem(name, f"{text}{why}", remedy, severe=False)]
    remedy = f"'swarmlab service ps {name}' shows why; then correct it with 'swarmlab service update {name}'"
    remedy += f", or run 'swarmlab service rollback {name}'" if status.state is api.UpdateState.PAUSED else ""
    return [ServiceProblem(name, f"{text}{why}", remedy)]


def _server_problems(service: api.Service, by_place: _Slots, lost: Collection[api.NodeId]) -> Sequence[ServiceProblem]:
    """Return a problem if a service with a published port has tasks that exited with 0 and are not restarted."""
    spec, name = service.spec, api.name_of(service)
    is_server = spec.endpoint is not None and spec.endpoint.ports and not api.mode_of(spec).is_job
    restart = api.restart_policy(spec.task)
    if not is_server or (restart.condition is api.RestartCondition.ANY and not restart.max_attempts):
        return ()
    unwanted = [found[0] for found in by_place.values() if not _is_wanted(found)]
    ended = [task for task in unwanted if _is_complete(task) and task.desired_state < api.TaskState.REMOVE]
    wanted = len(by_place) - len(unwanted)
    total = spec.replicated.replicas if spec.replicated is not None else wanted + len(ended)
    if not ended or wanted >= total:
        return ()
    running = sum(any(_serves(task, lost) for task in found) for found in by_place.values())
    text = (
        f"{running} of {total} tasks running; {slot_name(ended[0])} has ended with exit code 0 and is not restarted, "
        "although the service publishes a port"
    )
    remedy = f"'swarmlab service update --restart-condition any --restart-max-attempts 0 {name}' keeps it running"
    return [ServiceProblem(name, text, remedy)]


def _task_problems(
    service: api.Service, by_place: _Slots, now: api.Instant, lost: Collection[api.NodeId]
) -> Sequence[ServiceProblem]:
    mode, name = api.mode_of(service.spec), api.name_of(service)
    #: Slots that should have a task. Slots that a scale-down has removed only have tasks that should stop.
    wanted = {place: found for place, found in by_place.items() if _is_wanted(found)}
    running = [place for place, found in wanted.items() if any(_serves(task, lost) for task in found)]
    total = len(wanted)
    if mode is api.Mode.REPLICATED and service.spec.replicated is not None:
        # A replica that exited with code 0 and that the restart policy does not replace is not missing.
        complete = [found for place, found in by_place.items() if place not in wanted and _is_complete(found[0])]
        total = max(service.spec.replicated.replicas - len(complete), 0)
    # Failures on a node that is down are not the service's fault.
    own = ([one for one in found if one.node_id not in lost and not died_with_node(one)] for found in wanted.values())
    looping = [found for found in own if found and _ends_repeatedly(found, now, _FAILED)]
    broken = [found for place, found in wanted.items() if place not in running and _has_failed(found)]
    broken = broken if len(running) < total or mode.is_job else []
    late = now - (service.meta.updated_at or service.meta.created_at or now) > START_TIMEOUT and not mode.is_job
    missing = [
        found
        for place, found in wanted.items()
        if place not in running and now - (found[0].meta.created_at or now) > START_TIMEOUT
    ]
    remedy = f"'swarmlab service logs {name}' and 'swarmlab service ps {name}' show the cause"
    if looping or broken:
        failures = [next(task for task in found if task.status.state in _FAILED) for found in looping or broken]
        crashes = [task for task in failures if not died_with_node(task)]
        failed = (crashes or failures)[0]
        has_limit = mode is api.Mode.REPLICATED and api.restart_policy(service.spec.task).max_attempts
        if has_limit and any(all(task.desired_state > api.TaskState.COMPLETE for task in slot) for slot in broken):
            remedy += f"; its restarts are used up: 'swarmlab service update --force {name}' replaces all of its tasks"
        remedy = f"'{logs_command(failed)}' shows the cause" if is_pod(failed) else remedy
        how = "its tasks fail repeatedly" if looping else "tasks failed"
        count = "" if mode.is_job else f"{len(running)} of {total} tasks running; "
        cause = f"{how}, last {slot_name(failed)}: {_end(failed)}"
        cause = cause if crashes else f"{slot_name(failed)} has stopped with its node"
        return [ServiceProblem(name, f"{count}{cause}", remedy, failed=tuple(crashes))]
    ending = [found for found in wanted.values() if _ends_repeatedly(found, now, (api.TaskState.COMPLETE,))]
    if ending and not mode.is_job:
        text = f"{len(running)} of {total} tasks running; its tasks exit repeatedly with code 0"
        remedy = "a service needs a program that keeps running; '--mode replicated-job' runs one that ends"
        return [ServiceProblem(name, text, remedy, severe=False)]
    if late and len(running) < total and (missing or len(wanted) < total):
        first = missing[0][0] if missing else None
        if first is not None and first.node_id in lost:
            text = f"{len(running)} of {total} tasks running; {slot_name(first)} is on a node that is not ready"
            return [ServiceProblem(name, text, f"'swarmlab service ps {name}' shows the node", waits=True)]
        state = "" if first is None else f"; {slot_name(first)} is {first.status.state.name.lower()}"
        state += f": {first.status.err}" if first is not None and first.status.err else ""
        remedy = f"'swarmlab explain {name}' shows the cause"
        return [ServiceProblem(name, f"{len(running)} of {total} tasks running{state}", remedy, waits=True)]
    return ()


def _is_wanted(tasks: Sequence[api.Task]) -> bool:
    """Return whether a slot should have a task: one should run, or the newest one failed and was not replaced."""
    if any(task.desired_state <= api.TaskState.COMPLETE for task in tasks):
        return True
    return tasks[0].status.state in _FAILED and tasks[0].desired_state < api.TaskState.REMOVE


def _is_complete(task: api.Task) -> bool:
    return task.status.state is api.TaskState.COMPLETE


def _serves(task: api.Task, lost: Collection[api.NodeId]) -> bool:
    return (
        task.status.state is api.TaskState.RUNNING
        and task.desired_state <= api.TaskState.COMPLETE
        and task.node_id not in lost
    )


def _has_failed(tasks: Sequence[api.Task]) -> bool:
    """Return whether the slot's newest task that has run or ended is a failed one. `tasks` is newest first."""
    newest = next((task for task in tasks if task.status.state >= api.TaskState.RUNNING), None)
    return newest is not None and newest.status.state in _FAILED


def _ends_repeatedly(tasks: Sequence[api.Task], now: api.Instant, states: Collection[api.TaskState]) -> bool:
    """Return whether the slot is in a crash loop: its tasks recently kept ending in one of `states`."""
    ended = [
        task
        for task in tasks
        if task.status.state in states and now - (task.status.timestamp or now) <= CRASH_LOOP_WINDOW
    ]
    newest = tasks[0]
    if newest.status.state is api.TaskState.COMPLETE:
        return False
    stable = newest.status.state is api.TaskState.RUNNING and now - (newest.status.timestamp or now) > START_TIMEOUT
    same = [task for task in ended if task.spec_version == newest.spec_version]
    return len(same) >= MIN_CRASH_LOOP_ENDS and not stable


def _end(task: api.Task) -> str:
    return task.status.err.removeprefix("task: ") or task.status.message or task.status.state.name.lower()
