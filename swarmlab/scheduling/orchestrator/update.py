"""Updates and rollbacks: replace the tasks of a service a few slots at a time, and stop if too many new tasks fail.

A `Rollout` tracks the slots to replace, the slots under way, and the state of the new tasks. Its input is the commits.
For a new leader, `restore` reads from the store which slots are done and which are under way, and the failed new tasks
that are still in the history of their slots.

There are four rules that SwarmKit lacks:

* A paused rollback stays paused.
* A one-shot task that exits with 0 has succeeded.
* A new task counts as failed if it does not run within the monitor time plus ten minutes, or plus the service label
  `swarmlab.update.timeout`.
* A pending task is replaced first. If its successor is pending too, the successor is *parked*: the update continues
  without it. The task of a global service on an excluded node is parked, too.
"""

import heapq
from collections.abc import Iterable, Mapping, Sequence
from itertools import dropwhile, islice
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import is_one_shot, monitor_time, start_timeout
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.comparable_specs import to_comparable
from swarmlab.scheduling.facts.task_states import (
    SlotKey,
    created_at,
    ended_at,
    has_finished,
    has_stopped,
    has_stopped_with_daemon,
    is_excluded,
    is_live,
    is_unschedulable,
    tasks_at,
)
from swarmlab.scheduling.moves import predecessor_of
from swarmlab.scheduling.orchestrator.slots import ServiceContext, ended_without_shutdown, must_leave_node

IN_PROGRESS = (api.UpdateState.UPDATING, api.UpdateState.ROLLBACK_STARTED)
PAUSED = (api.UpdateState.PAUSED, api.UpdateState.ROLLBACK_PAUSED)


class RolloutDecision(NamedTuple):
    """The service with its next update status."""

    service: api.Service
    #: Whether the rollout must start no further slots.
    stops: bool


class Rollout:
    """One update or rollback of one service."""

    def __init__(self, context: ServiceContext) -> None:
        status = context.service.update_status
        #: When the update began. It is also stored in the update status, for a new leader.
        self.started_at = status.started_at if status is not None else None
        self._begun_at = self.started_at or context.now
        self._spec = context.service.spec
        self._identity = _update_identity(context)
        self._configure(context)
        #: Slots that have not begun, in order.
        self._waiting: dict[SlotKey, None] = {}
        #: The waiting slots whose tasks are all pending. They are replaced at once, regardless of the parallelism.
        self._unplaced: list[SlotKey] = []
        #: Pending new tasks that the rollout does not wait for, since they stopped no running task: {task: whether its
        #: node is excluded}.
        self._parked: dict[api.TaskId, bool] = {}
        #: Whether a task with the requested spec was running at the last `sync`, such as one that a rollback keeps.
        self._has_clean_task = False
        #: {slot under way: its new task}
        self._active: dict[SlotKey, api.TaskId] = {}
        #: {finished slot that counts against the parallelism during the update's `delay`: end of that delay}
        self._delay_ends: dict[SlotKey, api.Instant] = {}
        #: {new task: since when it runs; None if it has not started}
        self._running_since: dict[api.TaskId, api.Instant | None] = {}
        #: All slots of this update. The failure ratio refers to their number.
        self._slots: set[SlotKey] = set()
        #: {failed new task: text for the status}, in the order of detection.
        self._failures: dict[api.TaskId, str] = {}
        #: Heap of (deadline, slot, task): start timeouts, and ends of delays, whose task is empty. An entry is stale if
        #: the slot has moved on.
        self._deadline_heap: list[tuple[api.Instant, SlotKey, api.TaskId]] = []
        self._deadlines: dict[SlotKey, api.Instant] = {}
        self._last_done: api.Instant | None = None

    def _configure(self, context: ServiceContext) -> None:
        config = context.config
        self._config = config
        self._version = context.service.spec_version
        self._monitor = monitor_time(config)
        self._timeout = api.Duration(self._monitor + start_timeout(context.service.spec.annotations.labels))
        self._rollback = context.rolling_back
        self._skips_pending_tasks = context.prepares_first

    def is_same_update(self, context: ServiceContext) -> bool:
        """Return whether the service still requests this rollout's spec and direction. Its update config may differ."""
        if context.service.spec is self._spec:  # Most passes need no comparison.
            return context.rolling_back == self._rollback
        return self._identity == _update_identity(context)

    @property
    def is_active(self) -> bool:
        """Whether any slot is under way or has not begun."""
        return bool(self._waiting or self._active)

    def sync(
        self,
        context: ServiceContext,
        dirty: Iterable[SlotKey],
        halfway: Mapping[SlotKey, api.Task],
        kept: Mapping[SlotKey, Sequence[api.Task]],
    ) -> None:
        """Refresh the list of slots to replace from the store.

        `dirty`: slots whose tasks are all outdated. `halfway`: {slot: a new task that is already replacing an old one}.
        `kept`: {slot that the service still has: its tasks}.
        """
        self._configure(context)
        self._waiting = dict.fromkeys(sorted(dirty))
        if self._skips_pending_tasks:
            self._unplaced = [key for key in self._waiting if _is_unplaced(kept[key])]
            running = (task for slot in kept.values() for task in slot if task.status.state is api.TaskState.RUNNING)
            self._has_clean_task = any(is_live(task) and not context.is_dirty(task) for task in running)
        staying = set(kept)
        self._active = {key: task for key, task in self._active.items() if key in staying and key not in self._waiting}
        self._slots = (self._slots & staying) | self._waiting.keys()
        for key, task in halfway.items():
            if key not in self._active:
                self._begin(key, task)

    def add_slot(self, key: SlotKey) -> None:
        """Add a slot that turned out to be outdated to the waiting slots."""
        if key not in self._active and key not in self._waiting:
            self._waiting = dict.fromkeys(sorted([*self._waiting, key]))
            self._slots.add(key)

    def remove_slot(self, key: SlotKey) -> None:
        """Remove a slot that needs no update."""
        self._waiting.pop(key, None)

    def restore(self, slots: Mapping[SlotKey, Sequence[api.Task]], context: ServiceContext) -> None:
        """Restore the progress of an update that began in an earlier leader term. `slots` has tasks, oldest first."""
        start = self.started_at
        if start is None:
            return
        version = context.service.spec_version
        for key in sorted(slots):
            tasks = slots[key]
            mine = [t for t in tasks if t.spec_version == version and created_at(t) >= start]
            # The history may have lost the old task, but its successor still names it.
            if not mine or all(task.spec_version == version and not predecessor_of(task) for task in tasks):
                continue
            self._slots.add(key)
            # If a task was stopped with its daemon, monitor its successor instead, as `_on_stopped` does.
            first, *later = list(dropwhile(self._was_interrupted, mine)) or mine
            self._running_since[first.id] = ended_at(first) if first.status.state == api.TaskState.RUNNING else None
            if self._failed_before(first, later[0] if later else None):
                self._fail(first.id)
            last = mine[-1]
            if self._may_park(last, tasks, context.view):
                self._begin(key, last)
                self._parked[self._active.pop(key)] = is_excluded(last)
            elif is_live(last) and (last.status.state < api.TaskState.RUNNING or self._was_interrupted(last)):
                self._begin(key, last)
            elif last.status.state == api.TaskState.RUNNING or _has_succeeded(last):
                self._end(key, ended_at(last))

    def _may_park(self, task: api.Task, slot: Sequence[api.Task], view: Snapshot) -> bool:
        """Return whether the rollout may go on without this new task: it is pending, and stopped no running task."""
        if is_excluded(task):
            return True
        if not (self._skips_pending_tasks and is_unschedulable(task)) or sum(map(is_live, slot)) > 1:
            return False
        old = view.task(predecessor_of(task))
        return old is None or must_leave_node(view, old)

    def _failed_before(self, task: api.Task, successor: api.Task | None) -> bool:
        """Return whether an ended task was rejected, or ended within the monitor time, according to the store."""
        if not ended_without_shutdown(task, successor) or _has_succeeded(task):
            return False
        return task.status.state == api.TaskState.REJECTED or self._has_ended_early(task)

    def _was_interrupted(self, task: api.Task) -> bool:
        """Return whether a daemon shutdown stopped the task within the monitor time, according to the store."""
        return has_stopped_with_daemon(task) and self._has_ended_early(task)

    def _has_ended_early(self, task: api.Task) -> bool:
        """Return whether the task ended within the monitor time of its creation. The store has no start time."""
        return ended_at(task) <= created_at(task) + self._monitor

    def on_task_change(self, key: SlotKey, change: api.Change, view: Snapshot, now: api.Instant) -> bool:
        """Update the rollout for a change of a task in the slot `key`. Return whether the change may affect it."""
        task, old = change.object, change.old
        assert isinstance(task, api.Task)
        is_active = self._active.get(key) == task.id
        if change.kind == api.ChangeKind.REMOVED:
            if is_active:
                self._replace_active(key, view)
            return True
        if not isinstance(old, api.Task):
            if key not in self._waiting:
                return False
            del self._waiting[key]
            self._begin(key, task)
            return True
        state = task.status.state
        is_clean = state is api.TaskState.RUNNING and is_live(task) and task.spec_version == self._version
        if self._parked and self._last_done is None and is_clean and task.id not in self._running_since:
            # A scale-up has created this task. It is the first running task of the new spec, so it is monitored.
            self._running_since[task.id] = self._last_done = now
            return True
        new = view.task(self._active[key]) if key in self._active else None
        if new is not None and new.status.err and self._may_park(new, tasks_at(view, key), view):
            self._parked[self._active.pop(key)] = is_excluded(new)
            return True
        if task.id in self._parked and (state >= api.TaskState.ASSIGNED or not is_live(task)):
            del self._parked[task.id]
            self._begin(key, task, now)
            is_active = True
        elif task.id in self._parked:
            self._parked[task.id] = is_excluded(task)
        if (
            (state == old.status.state and task.desired_state == old.desired_state)
            or task.id not in self._running_since
            or (state < api.TaskState.RUNNING and is_live(task))
        ):
            return False
        if state == api.TaskState.RUNNING and old.status.state < api.TaskState.RUNNING:
            self._running_since[task.id] = now
            if is_active:
                self._end(key, now)
        elif has_stopped(task) and not has_stopped(old):
            self._on_stopped(key, task, now, is_own_end=is_live(old) and is_live(task))
        elif not is_live(task) and is_active:
            self._replace_active(key, view)
        return True

    def _on_stopped(self, key: SlotKey, task: api.Task, now: api.Instant, *, is_own_end: bool) -> None:
        """Handle the end of a new task, and count it as failed if it ended by itself within the monitor time.

        `is_own_end`: the orchestrator has not asked the task to stop.
        """
        since = self._running_since[task.id]
        is_early_end = is_own_end and (since is None or now - since <= self._monitor)
        if is_early_end and has_stopped_with_daemon(task):
            self._begin(key, task, now)  # `_replace_active` will monitor its successor.
            return
        if is_early_end and task.status.state != api.TaskState.ORPHANED and not _has_succeeded(task):
            self._fail(task.id)
        if self._active.get(key) == task.id:
            self._end(key, now)

    def _replace_active(self, key: SlotKey, view: Snapshot) -> None:
        """Track the successor of a new task that was stopped or deleted without failing.

        If only old tasks are left, the slot is queued again.
        """
        del self._active[key]
        live = [task for task in tasks_at(view, key) if is_live(task)]
        new = [task for task in live if task.spec_version == self._version]
        if not new:
            if live:
                self.add_slot(key)
        elif new[-1].status.state < api.TaskState.RUNNING:
            self._begin(key, new[-1])

    def _begin(self, key: SlotKey, task: api.Task, since: api.Instant | None = None) -> None:
        self._active[key] = task.id
        self._running_since.setdefault(task.id, None)
        self._slots.add(key)
        start = since or max(created_at(task), self._begun_at)
        self._deadlines[key] = api.after(start, self._timeout)
        heapq.heappush(self._deadline_heap, (self._deadlines[key], key, task.id))

    def _end(self, key: SlotKey, at: api.Instant) -> None:
        self._active.pop(key, None)
        self._last_done = at if self._last_done is None else max(at, self._last_done)
        if self._config.delay > 0:
            self._delay_ends[key] = api.after(at, self._config.delay)
            heapq.heappush(self._deadline_heap, (self._delay_ends[key], key, api.TaskId("")))

    def _fail(self, task: api.TaskId, why: str = "failure or early termination of task") -> None:
        self._failures.setdefault(task, f"{why} {task}")

    def tick(self, now: api.Instant) -> None:
        """Release slots whose delay is over, and mark tasks that did not start in time as failed."""
        while self._deadline_heap and self._deadline_heap[0][0] <= now:
            at, key, task = heapq.heappop(self._deadline_heap)
            if not task:
                if self._delay_ends.get(key, now + 1) <= now:
                    del self._delay_ends[key]
            elif self._is_due(at, key, task):
                self._fail(task, f"no start within {api.format_duration(self._timeout)} of task")
                self._end(key, now)

    def next_deadline(self) -> api.Instant | None:
        """Return when `tick` is next due, or when the monitor time of the last new task ends."""
        while self._deadline_heap and not self._is_due(*self._deadline_heap[0]):
            heapq.heappop(self._deadline_heap)
        first = self._deadline_heap[0][0] if self._deadline_heap else None
        if self.is_active or self._last_done is None:
            return first
        end = api.after(self._last_done, self._monitor)
        return end if first is None else min(first, end)

    def _is_due(self, at: api.Instant, key: SlotKey, task: api.TaskId) -> bool:
        return self._deadlines[key] == at and self._awaits(key, task) if task else self._delay_ends.get(key) == at

    def _awaits(self, key: SlotKey, task: api.TaskId) -> bool:
        """Return whether the start timeout still applies to this new task.

        For a task on an excluded node, it applies only while no task of the new spec has started.
        """
        if self._parked.get(task):
            return self._last_done is None and not self._has_clean_task
        return self._active.get(key) == task

    def slots_to_start(self) -> list[SlotKey]:
        """Return the slots to begin now, in order."""
        if self._config.parallelism == 0:
            return list(self._waiting)
        room = self._config.parallelism - len(self._active) - len(self._delay_ends)
        self._unplaced = [key for key in self._unplaced if key in self._waiting]
        return self._unplaced or list(islice(self._waiting, max(0, room)))

    def decide(self, service: api.Service, now: api.Instant) -> RolloutDecision | None:
        """Return the service with its next status, or its previous spec for a rollback; None if nothing changes."""
        failure = self._decisive_failure()
        if failure is not None:
            return RolloutDecision(self._stopped(service, failure, now), stops=True)
        status = service.update_status
        if status is None or status.state == api.UpdateState.UNKNOWN:
            self.started_at = self.started_at or now
            return RolloutDecision(_started(service, self.started_at), stops=False) if self.is_active else None
        if status.state not in IN_PROGRESS:
            return None
        if self.is_finished(now):
            skipped = sum(self._parked.values())
            return RolloutDecision(with_update_completed(service, now, len(self._failures), skipped), stops=True)
        if status.started_at is None:
            return RolloutDecision(replace(service, update_status=replace(status, started_at=now)), stops=False)
        return None

    def is_finished(self, now: api.Instant) -> bool:
        """Return whether all slots are done and the monitor time of the last one is over.

        Pending tasks do not count, unless no task of the requested spec has started at all.
        """
        if self._last_done is None:
            return not self.is_active and (self._has_clean_task or not self._parked)
        return not self.is_active and now >= self._last_done + self._monitor

    def _decisive_failure(self) -> str | None:
        """Return the latest failure's message if the failure ratio is exceeded and stops the update; else None."""
        if not self._failures or self._config.failure_action == api.FailureAction.CONTINUE:
            return None
        if len(self._failures) <= self._config.max_failure_ratio * max(1, len(self._slots)):
            return None
        return next(reversed(self._failures.values()))

    def _stopped(self, service: api.Service, failure: str, now: api.Instant) -> api.Service:
        status = service.update_status or api.UpdateStatus(started_at=self.started_at or now)
        if self._rollback:
            message = f"rollback paused due to {failure}"
            return replace(
                service, update_status=replace(status, state=api.UpdateState.ROLLBACK_PAUSED, message=message)
            )
        # If a node that was paused or excluded fails its late update, do not roll back all other nodes.
        is_late = status.state is api.UpdateState.COMPLETED
        if (
            self._config.failure_action == api.FailureAction.ROLLBACK
            and service.previous_spec is not None
            and not is_late
        ):
            return replace(
                service,
                spec=service.previous_spec,
                spec_version=service.previous_spec_version,
                previous_spec=None,
                previous_spec_version=None,
                update_status=api.UpdateStatus(
                    state=api.UpdateState.ROLLBACK_STARTED,
                    started_at=now,
                    message=f"update rolled back due to {failure}",
                ),
            )
        message = f"update paused due to {failure}"
        return replace(service, update_status=replace(status, state=api.UpdateState.PAUSED, message=message))


def _is_unplaced(slot: Sequence[api.Task]) -> bool:
    live = [task for task in slot if is_live(task)]
    return bool(live) and all(map(is_unschedulable, live))


def _has_succeeded(task: api.Task) -> bool:
    return has_finished(task) and is_one_shot(task)


def _update_identity(context: ServiceContext) -> tuple[object, ...]:
    spec = context.service.spec
    return to_comparable(spec.task, spec.endpoint, context.view), context.rolling_back


def _started(service: api.Service, now: api.Instant) -> api.Service:
    status = api.UpdateStatus(state=api.UpdateState.UPDATING, started_at=now, message="update in progress")
    return replace(service, update_status=status)


def with_update_completed(service: api.Service, now: api.Instant, failures: int = 0, skipped: int = 0) -> api.Service:
    """Return the service with its update or rollback marked as completed.

    `failures`: new tasks that have failed. `skipped`: nodes that are excluded from a global service.
    """
    status = service.update_status
    assert status is not None
    state, message = api.UpdateState.COMPLETED, "update completed"
    if status.state == api.UpdateState.ROLLBACK_STARTED:
        state, message = api.UpdateState.ROLLBACK_COMPLETED, "rollback completed"
    if skipped:
        message += f" without {skipped} excluded node{'' if skipped == 1 else 's'}"
    if failures:
        message += f", but {failures} of its new tasks failed"
    return replace(service, update_status=replace(status, state=state, message=message, completed_at=now))
