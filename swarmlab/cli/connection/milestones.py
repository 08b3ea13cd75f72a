"""What counts as progress while a command waits without --timeout.

A milestone is a state that a slot reaches with one version of its service. A slot in a crash loop has none.
"""

import argparse
from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from time import monotonic_ns

from swarmlab import api
from swarmlab.api.defaults import REPLACES, monitor_time, start_timeout
from swarmlab.scheduling.facts.service_health import MIN_CRASH_LOOP_ENDS, newest_first, place_of

#: {milestone: how long it may last, in nanoseconds}
Milestones = Mapping[Hashable, int]
#: From this restart delay on, a task that exits with 0 is periodic. Below it, it counts as a server that daemonizes.
_SHORTEST_PERIOD = 30 * api.SECOND
#: Final states of tasks that the restart policy may replace.
ENDED = (api.TaskState.COMPLETE, api.TaskState.FAILED, api.TaskState.REJECTED)
_STARTING = (api.TaskState.PREPARING, api.TaskState.STARTING)


class WaitLimit:
    """The limit of a wait. An explicit --timeout is a deadline, and the default limits the time without progress."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._timeout: int = options.timeout
        self.needs_milestones = self._timeout > 0 and not options.has_timeout
        self.text = api.format_duration(options.timeout) + (" without progress" if self.needs_milestones else "")
        self._reached_at: dict[Hashable, int] = {}
        #: Milestones that have lasted since they were first reached.
        self._open: set[Hashable] = set()
        self._progress_at = monotonic_ns()

    def is_reached(self, milestones: Milestones) -> bool:
        """Take the milestones of a poll, and return whether the time is over."""
        return 0 < self._timeout <= self._measure_stall(milestones if self.needs_milestones else {}, monotonic_ns())

    def _measure_stall(self, milestones: Milestones, now: int) -> int:
        """Return the time since a milestone first began or ended, beyond the time that the present ones may last."""
        new, ended = milestones.keys() - self._reached_at.keys(), self._open - milestones.keys()
        if new or ended:
            self._progress_at = now
        self._reached_at.update(dict.fromkeys(new, now))
        self._open = (self._open | new) - ended
        expected_ends = [self._reached_at[milestone] + duration for milestone, duration in milestones.items()]
        return now - max([self._progress_at, *expected_ends])


def list_milestones(tasks: Sequence[api.Task]) -> dict[Hashable, int]:
    """Return the milestones of the tasks that have not ended, and of completed jobs."""
    found: dict[Hashable, int] = {}
    failures_in_a_row, reruns = Counter[Hashable](), {task.id for task in _list_reruns(tasks)}
    last_states: dict[Hashable, api.TaskState] = {}
    for task in reversed(newest_first(tasks)):
        step, state = _to_step(task), task.status.state
        is_repeated = last_states.get(step) is api.TaskState.COMPLETE and task.job_iteration is None
        last_states[step] = state
        if state in (api.TaskState.FAILED, api.TaskState.REJECTED):
            failures_in_a_row[step] += 1
            continue
        failures = failures_in_a_row.pop(step, 0)
        is_wanted = task.desired_state <= api.TaskState.COMPLETE
        if is_wanted and is_repeated:
            # Its start may take time, but its states are no progress: each run lets a poll catch other ones.
            duration = _find_duration(task) if state in _STARTING else 0
            found[task.service_id] = max(duration, found.get(task.service_id, 0))
        elif task.id in reruns or (is_wanted and failures >= MIN_CRASH_LOOP_ENDS):
            continue
        elif is_wanted or state <= api.TaskState.RUNNING:
            found[step, failures, state, is_wanted] = _find_duration(task)
    return found


def list_scheduled(tasks: Sequence[api.Task]) -> list[api.Task]:
    """Return the periodic tasks that await their next run."""
    return [task for task in _list_reruns(tasks) if _is_periodic(task)]


def _is_periodic(task: api.Task) -> bool:
    has_ports = task.endpoint is not None and task.endpoint.spec is not None and task.endpoint.spec.ports
    return not has_ports and _read_delay(task) >= _SHORTEST_PERIOD


def _read_delay(task: api.Task) -> int:
    delay = api.restart_policy(task.spec).delay
    assert delay is not None, "restart_policy fills in the default"
    return delay


def _list_reruns(tasks: Sequence[api.Task]) -> list[api.Task]:
    """Return the tasks that await the restart delay in a slot whose last run has exited with 0."""
    last_runs: dict[Hashable, api.TaskState] = {}
    for task in newest_first(tasks):
        if task.status.state in (api.TaskState.RUNNING, *ENDED):
            last_runs.setdefault((task.service_id, place_of(task)), task.status.state)
    delayed = (task for task in tasks if task.status.state is task.desired_state is api.TaskState.READY)
    return [task for task in delayed if last_runs.get((task.service_id, place_of(task))) is api.TaskState.COMPLETE]


def list_pauses(service: api.Service, status: api.UpdateStatus, updated: Sequence[api.Task]) -> dict[Hashable, int]:
    """Return the milestones of an update: the monitor time of each new task, or its delay while another one is late."""
    is_rollback = status.state is api.UpdateState.ROLLBACK_STARTED
    config = api.rollback_config(service.spec) if is_rollback else api.update_config(service.spec)
    started, duration = [], monitor_time(config)
    for task in updated:
        if (task.meta.created_at or 0) < (status.started_at or 0):
            continue  # A rollback has the spec of earlier tasks.
        if task.status.state >= api.TaskState.RUNNING:
            started.append(_to_step(task))
        elif REPLACES in task.annotations.labels:
            duration = config.delay
    return dict.fromkeys(started, duration)


def _to_step(task: api.Task) -> Hashable:
    # `place_of` would give the first slot of a replicated job another place on each node.
    place = place_of(task) if task.job_iteration is None else task.slot
    return task.service_id, place, task.spec_version


def _find_duration(task: api.Task) -> int:
    """Return how long the task may keep its state."""
    state = task.status.state
    if task.status.err:
        return 0
    if task.desired_state > api.TaskState.COMPLETE:
        return api.stop_grace_period(task.spec)
    longest = start_timeout(task.service_annotations.labels)
    if state is api.TaskState.READY:
        delay = _read_delay(task)
        return delay if delay <= longest else 0
    # A node reports nothing while it pulls an image, waits for a health check, or runs a job.
    is_working = state is api.TaskState.RUNNING and task.job_iteration is not None
    return longest if is_working or state in _STARTING else 0
