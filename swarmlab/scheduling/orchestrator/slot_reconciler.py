"""Reconciles single slots: restarts, and the common procedure by which moves, updates and drains replace a task.

The new task names the old task in a label, so the whole progress can be read from the store. With start-first, the old
task runs until the new task does. With stop-first, the new task is first prepared on its node, which is the slow part.
Then the old task is stopped, and the new task starts. If the new task fails before that, the old task keeps running. An
update then tries again, and a drain stops the old task anyway.

A move has a requested node, waits until its service allows another disruption, and ends with a record:

* `moved`: the new task runs, and the old task is shut down;
* `move-failed`: the new task ended, lost its node or took too long; the old task stays;
* `move-cancelled`: the service changed, the old task ended, or the target no longer fits.

If the new task of a stop-first move fails after the old task has stopped, the slot is filled again on its former node.
"""

import random
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.plugin.move_rules import NOT_REPLICATED, not_running
from swarmlab.scheduling.facts.job_labels import successor_labels
from swarmlab.scheduling.facts.pending_causes import PREDECESSOR, read_cause
from swarmlab.scheduling.facts.task_states import (
    SlotKey,
    age_key,
    created_at,
    has_finished,
    has_stopped,
    is_excluded,
    is_live,
    is_pending,
    is_updating,
    may_be_running,
    waits_for_room,
)
from swarmlab.scheduling.moves import (
    MOVE_CANCELLED,
    MOVE_FAILED,
    MOVE_FROM,
    MOVE_REASON,
    MOVE_RELEASES,
    MOVE_TIMEOUT,
    MOVE_TO,
    MOVED,
    REPLACES,
    TASK_GONE,
    disruptions_allowed,
    is_move,
    is_stop_first,
    move_record,
    predecessor_of,
)
from swarmlab.scheduling.orchestrator.slots import (
    RecreatePhase,
    ServiceContext,
    find_delay_end,
    may_restart,
    must_leave_node,
    restart_time,
    was_interrupted_while_waiting,
    with_desired_state,
)


def may_stop_old_task(new: api.Task, service: api.Service, view: Snapshot) -> bool:
    """Return whether `max-unavailable` lets the old task of a stop-first move stop now. Lower slots go first."""
    before = 0
    for task in view.tasks_of(service.id):
        if task.slot < new.slot and is_stop_first(task) and is_live(task) and task.status.state < api.TaskState.RUNNING:
            old = view.task(predecessor_of(task))
            before += old is not None and is_live(old)
    return disruptions_allowed(service, view) > before


def find_pair(slot: Sequence[api.Task]) -> tuple[api.Task, api.Task] | None:
    """Return (new task, old task) if the slot has exactly two live tasks and one replaces the other; else None."""
    live = [task for task in slot if is_live(task)]
    if len(live) != 2:
        return None
    for new, old in (live, live[::-1]):
        if predecessor_of(new) == old.id:
            return new, old
    return None


def move_pair(slot: Sequence[api.Task]) -> tuple[api.Task, api.Task] | None:
    """Return (new task, old task) if a move is under way in the slot; else None."""
    pair = find_pair(slot)
    return pair if pair is not None and is_move(pair[0]) else None


#: Why a move cannot begin.
SLOT_TAKEN = api.Reason("recent", "its slot has another task already")


def blocking_reason(
    move: Move, slot: Sequence[api.Task], context: ServiceContext | None, view: Snapshot
) -> api.Reason | None:
    """Return why the move cannot begin; None if it can.

    `slot`: the tasks in the slot of the move's task. `context`: its service; None if that is not a replicated service.
    """
    task = view.task(move.task)
    if task is None:
        return TASK_GONE
    if context is None:
        return NOT_REPLICATED
    if task.status.state != api.TaskState.RUNNING or task.desired_state != api.TaskState.RUNNING:
        return not_running(task.status.state, task.desired_state)
    if is_updating(context.service) or context.is_dirty(task):
        return api.Reason("update", "the service is being updated")
    if sum(map(is_live, slot)) != 1:
        return SLOT_TAKEN
    if task.node_id == move.to:
        return api.Reason("target", "the task is there already")
    if not api.node_takes_tasks(view.node(move.to)):
        return api.Reason("target", "the target takes no tasks")
    return None


def end_record(outcome: str, new: api.Task, old: api.Task | None, now: api.Instant, why: str = "") -> Record:
    """Return the record of the end of a move; `seconds` is its duration."""
    labels = new.annotations.labels
    move = Move(api.TaskId(labels[MOVE_FROM]), api.NodeId(labels.get(MOVE_TO, "")), labels.get(MOVE_REASON, ""))
    return move_record(outcome, move, new, old, why=why, seconds=api.between(created_at(new), now) / 1e9)


#: How often a stop-first move checks if its service allows the old task to stop.
MOVE_CHECK_INTERVAL = api.SECOND
#: How often a slot checks whether the other slots are ready, in an update that replaces all tasks at once.
_HOLD_INTERVAL = 250 * api.MILLISECOND


class SlotChanges(NamedTuple):
    """Changes for one slot."""

    #: Committed together or not at all.
    actions: tuple[api.Action, ...] = ()
    records: tuple[Record, ...] = ()
    #: When to check the slot again if nothing else happens.
    again: api.Instant | None = None
    #: The slot has no live task, and these changes create none.
    vacant: bool = False
    #: More than one live task is left. When one runs, another will have to stop.
    doubled: bool = False


def reconcile_slot(
    key: SlotKey, slot: Sequence[api.Task], context: ServiceContext, ids: random.Random, *, replaceable: bool = True
) -> SlotChanges:
    """Restart ended and displaced tasks, start tasks whose delay is over, and shut down surplus tasks.

    `slot` has all tasks of the slot, oldest first. If `replaceable` is false, ended tasks are not replaced.
    """
    if updates := _store_delay_ends(slot, context):
        return SlotChanges(updates)
    pair = find_pair(slot)
    if pair is not None:
        new, old = pair
        if is_move(new):
            return _end_move(new, old, slot, context) or _hand_over(new, old, slot, context)
        if has_finished(new):  # The new task completed before it was reported as running.
            return SlotChanges((api.Update(with_desired_state(old, api.TaskState.SHUTDOWN)),))
        is_needed = bool(new.node_id) or context.is_dirty(old) or context.must_leave(old)
        is_sound = not (has_stopped(new) or context.must_leave(new) or context.is_dirty(new))
        if is_needed and is_sound and context.can_hand_over(old):
            if waits_for_room(new) and read_cause(new).code == PREDECESSOR:
                stopped = with_desired_state(new, api.TaskState.REMOVE)
                task = context.new_successor(ids, key, old, needs_place=True)
                return SlotChanges((api.Update(stopped), api.Create(task)), doubled=True)
            return _hand_over(new, old, slot, context)
    elif len(live := [task for task in slot if is_live(task)]) == 1 and replaceable:
        old = live[0]
        if context.must_leave(old) and context.can_hand_over(old) and may_restart(old, slot):
            new = context.new_successor(ids, key, old)
            return SlotChanges((api.Create(new),), (_restart_record(key, old, new, context.view),), doubled=True)
    return _SlotAnalysis(key, slot, context).result(ids, replaceable=replaceable)


def _store_delay_ends(slot: Sequence[api.Task], context: ServiceContext) -> tuple[api.Action, ...]:
    """Return updates that add `not_before` to waiting tasks that lack it, as version 0.13.0 or earlier wrote them."""
    waiting = [task for task in slot if task.desired_state == api.TaskState.READY and task.not_before is None]
    if not (waiting and context.stores_delays):
        return ()
    ends = [(task, find_delay_end(task, slot, context.view)) for task in waiting]
    return tuple(api.Update(replace(task, not_before=end)) for task, end in ends if end > context.now)


class _SlotAnalysis:
    """Classifies the live tasks of a slot (keep, stop, replace or wait), and computes the slot's changes."""

    def __init__(self, key: SlotKey, slot: Sequence[api.Task], context: ServiceContext) -> None:
        self._key = key
        self._slot = slot
        self._context = context
        self._again: api.Instant | None = None
        #: Tasks that ended or must leave their node.
        gone: list[api.Task] = []
        #: Tasks that ended before their restart delay was over. They stay until then.
        waiting: list[api.Task] = []
        remaining: list[api.Task] = []
        for task in slot:
            if not is_live(task):
                continue
            if context.is_completed(task):
                remaining.append(task)
            elif has_stopped(task):
                (waiting if self._is_early(task) else gone).append(task)
            elif must_leave_node(context.view, task) or (context.must_leave(task) and not context.can_hand_over(task)):
                gone.append(task)
            else:
                remaining.append(task)
        #: Whether this is a job's slot with a completed task, so that it needs no other task.
        self._is_done = any(context.is_completed(task) for task in slot)
        kept = [task for task in tasks_to_keep(remaining, context) if not self._is_done or context.is_completed(task)]
        #: Surplus tasks, and tasks that another one has replaced.
        surplus = [task for task in remaining if task not in kept]
        self._has_clean = any(not (context.is_dirty(task) or context.must_leave(task)) for task in kept)
        if self._has_clean or self._is_done:
            gone, waiting = gone + waiting, []
        self._gone, self._waiting, self._kept, self._surplus = gone, waiting, kept, surplus

    def _is_early(self, task: api.Task) -> bool:
        """Return whether an ended task may not be restarted yet, because its own restart delay is not over."""
        if task.desired_state != api.TaskState.READY or was_interrupted_while_waiting(task):
            return False  # The successor of an interrupted task continues its delay.
        return self._is_future(restart_time(task, self._slot, self._context.view))

    def _is_future(self, at: api.Instant) -> bool:
        """Return whether `at` is in the future. If so, the slot is checked again then."""
        if at <= self._context.now:
            return False
        self._again = at if self._again is None else min(at, self._again)
        return True

    def result(self, ids: random.Random, *, replaceable: bool) -> SlotChanges:
        context = self._context
        records: list[Record] = []
        replaced = self._to_replace() if replaceable else None
        serving = next(filter(context.can_hand_over, self._kept), None)
        if replaced is not None and serving is None and not context.start_first:
            # A kept old task may be left from an earlier start-first update. The order is stop-first now.
            self._surplus, self._kept = self._surplus + self._kept, []
        stopped = sorted(self._gone + self._surplus, key=age_key)
        actions: list[api.Action] = [api.Update(with_desired_state(task, api.TaskState.SHUTDOWN)) for task in stopped]
        if replaced is not None:
            if serving is not None:
                task = context.new_successor(ids, self._key, serving, is_restart=True)
            else:
                task = context.new_task(ids, self._key, api.TaskState.READY, successor_labels(replaced, context.now))
            actions.append(api.Create(task))
            records.append(_restart_record(self._key, replaced, task, context.view))
        if not self._surplus and not any(may_be_running(context.view, task) for task in self._gone):
            # Tasks that are shut down here must stop before a held task starts in their place, in a later pass.
            actions += [
                api.Update(with_desired_state(task, context.goal))
                for task in self._kept
                if task.desired_state < context.goal
                and not self._is_future(_find_hold(task, context, "stopping"))
                and not self._is_future(restart_time(task, self._slot, context.view))
            ]
        live = len(self._kept) + len(self._waiting) + (replaced is not None)
        return SlotChanges(tuple(actions), tuple(records), self._again, vacant=live == 0, doubled=live > 1)

    def _to_replace(self) -> api.Task | None:
        """Return the task that a restart replaces, or None."""
        if not self._gone or self._has_clean or self._waiting or self._is_done:
            return None
        clean = [task for task in self._gone if not self._context.is_dirty(task)]
        if self._kept and not clean:
            return None
        last = max(clean or self._gone, key=age_key)
        return last if may_restart(last, self._slot, job=self._context.mode.is_job) else None


def tasks_to_keep(remaining: Sequence[api.Task], context: ServiceContext) -> list[api.Task]:
    """Return the tasks of a slot to keep: the best up-to-date task, or else the best outdated task.

    With start-first, the best outdated task is kept, too, until the up-to-date task runs.
    """
    if len(remaining) < 2:
        return list(remaining)
    clean = [task for task in remaining if not context.is_dirty(task)]
    if not clean:
        return [preferred_task(remaining, context)]
    chosen = preferred_task(clean, context)
    old = [task for task in remaining if task not in clean]
    if not old or not context.start_first or chosen.status.state >= api.TaskState.RUNNING:
        return [chosen]
    return sorted([chosen, preferred_task(old, context)], key=age_key)


def preferred_task(tasks: Sequence[api.Task], context: ServiceContext) -> api.Task:
    """Return the best task to keep: prefer one not held at READY, then the most advanced state, then the oldest."""
    return min(tasks, key=lambda task: (task.desired_state < context.goal, -task.status.state, age_key(task)))


def needs_no_task(slot: Sequence[api.Task], context: ServiceContext) -> bool:
    """Return whether a slot without live tasks stays empty, because its last task is not restarted.

    A job's completed slot stays empty, too. During a rollback, a slot with an outdated last task does not, since the
    rollback must restore what ran before. Tasks with the desired state REMOVE, such as those of failed moves, are
    ignored.
    """
    last = last_serving_task(slot)
    if context.rolling_back and (last is None or context.is_dirty(last)):
        return False
    if any(context.is_completed(task) for task in slot):
        return True
    return last is not None and not may_restart(last, slot, job=context.mode.is_job)


def last_serving_task(slot: Sequence[api.Task]) -> api.Task | None:
    """Return the newest task of the slot whose desired state is not REMOVE; None if there is none."""
    served = [task for task in slot if task.desired_state < api.TaskState.REMOVE]
    return served[-1] if served else None


def replace_tasks(
    key: SlotKey, slot: Sequence[api.Task], context: ServiceContext, ids: random.Random
) -> tuple[api.Action, ...]:
    """Return the changes that replace the outdated tasks of a slot; none if a live task is up to date already.

    A running task keeps running until the new task can take over. Otherwise the new task starts after all old tasks
    have stopped; with start-first, one old task stays until the new task runs.
    """
    live = [task for task in slot if is_live(task)]
    if any(not context.is_dirty(task) for task in live):
        return ()
    keep = preferred_task(live, context) if live else None
    # With start-first, an old task that is still starting is treated like a running one.
    will_serve = context.start_first and context.prepares_first and may_be_running(context.view, keep)
    if keep is not None and (will_serve or context.can_hand_over(keep)):
        new = context.new_successor(ids, key, keep)
    elif keep is not None and (
        not context.start_first or is_excluded(keep) or (context.prepares_first and is_pending(keep))
    ):
        keep, new = None, context.new_task(ids, key, api.TaskState.READY)
    else:
        new = context.new_task(ids, key)
    stopped = [task for task in live if task is not keep]
    return (*(api.Update(with_desired_state(task, api.TaskState.SHUTDOWN)) for task in stopped), api.Create(new))


def _hand_over(new: api.Task, old: api.Task, slot: Sequence[api.Task], context: ServiceContext) -> SlotChanges:
    """Return the next step of replacing `old` by `new`: wait, start the new task, or stop the old task.

    Neither task has ended.
    """
    view, now = context.view, context.now
    stop = SlotChanges((api.Update(with_desired_state(old, api.TaskState.SHUTDOWN)),))
    if new.status.state == api.TaskState.RUNNING:
        return stop._replace(records=(end_record(MOVED, new, old, now),)) if is_move(new) else stop
    limit = api.after(created_at(new), MOVE_TIMEOUT)
    if must_leave_node(view, old) and (waits_for_room(new) or now >= limit):
        return stop
    is_prepared = new.status.state == api.TaskState.READY or MOVE_RELEASES in new.annotations.labels
    if new.desired_state != api.TaskState.READY or (is_stop_first(new) and not is_prepared):
        return SlotChanges(again=limit if now < limit else None, doubled=True)
    if now < (start := restart_time(new, slot, view)):
        return SlotChanges(again=start, doubled=True)
    if not is_stop_first(new):
        return SlotChanges((api.Update(with_desired_state(new, context.goal)),), again=limit, doubled=True)
    if is_move(new) and not may_stop_old_task(new, context.service, view):
        return SlotChanges(again=min(limit, api.after(now, MOVE_CHECK_INTERVAL)), doubled=True)
    if not must_leave_node(view, old) and now < (again := _find_hold(new, context, "preparing")):
        return SlotChanges(again=again, doubled=True)
    return stop


def _find_hold(new: api.Task, context: ServiceContext, phase: RecreatePhase) -> api.Instant:
    """Return when to check again whether all slots of an all-at-once update have finished `phase`.

    The result is the current time if the task need not wait.
    """
    now = context.now
    if REPLACES in new.annotations.labels and phase in context.open_phases and now < created_at(new) + MOVE_TIMEOUT:
        # Aligned, so that all slots check at the same instant.
        return api.after(now, _HOLD_INTERVAL - now % _HOLD_INTERVAL)
    return now


def _end_move(new: api.Task, old: api.Task, slot: Sequence[api.Task], context: ServiceContext) -> SlotChanges | None:
    """Return the changes that end a move as failed or cancelled; None if the move continues."""
    view, now = context.view, context.now

    def end(outcome: str, stopped: Sequence[tuple[api.Task, api.TaskState]], why: str) -> SlotChanges:
        records = (end_record(outcome, new, old, now, why),)
        return SlotChanges(tuple(api.Update(with_desired_state(task, state)) for task, state in stopped), records)

    if has_stopped(new) and new.status.state != api.TaskState.ORPHANED:
        return end(MOVE_FAILED, [(new, api.TaskState.REMOVE)], _end_reason(new))
    if has_stopped(new) or must_leave_node(view, new):
        return end(MOVE_FAILED, [(new, api.TaskState.REMOVE)], "the target node was lost")
    if has_stopped(old) or must_leave_node(view, old):
        stopped = [(old, api.TaskState.SHUTDOWN)]
        if not may_restart(old, slot):
            stopped.append((new, api.TaskState.REMOVE))
        return end(MOVE_CANCELLED, stopped, "the old task ended, or lost its node, first")
    if new.status.state == api.TaskState.RUNNING:
        return None
    if context.is_dirty(old) or context.is_dirty(new):
        return end(MOVE_CANCELLED, [(new, api.TaskState.REMOVE)], "the service was updated")
    if context.data.is_misplaced(old):
        return end(MOVE_CANCELLED, [(new, api.TaskState.REMOVE)], "the replica was sent to its data")
    if now >= api.after(created_at(new), MOVE_TIMEOUT):
        return end(MOVE_FAILED, [(new, api.TaskState.REMOVE)], "the new task did not run in time")
    return None


def _restart_record(key: SlotKey, old: api.Task, new: api.Task, view: Snapshot) -> Record:
    return Record(
        "restarted",
        {
            "service": key.service,
            "slot": key.number,
            "task": old.id,
            "new_task": new.id,
            "node": old.node_id,
            "why": _end_reason(old) if has_stopped(old) else _displacement_reason(view, old),
        },
    )


def _end_reason(task: api.Task) -> str:
    detail = task.status.err or task.status.message
    return f"{task.status.state.name}: {detail}" if detail else task.status.state.name


def _displacement_reason(view: Snapshot, task: api.Task) -> str:
    node = view.node(task.node_id)
    if node is None:
        return "its node was removed"
    if not must_leave_node(view, task):
        return "its data is on another node"
    return f"its node is {node.status.state.name}, {node.spec.availability.name}"
