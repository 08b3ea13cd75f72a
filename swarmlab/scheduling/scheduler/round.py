"""Scheduling round: turns pending tasks into updates of tasks.

**The problem.** Many tasks wait at once, each decision takes room from the next, and the store changes only after the
round, when its changes are committed.

**The idea.** Equal tasks form a group, which a strategy places in one call. After each placement the round continues on
the branch of its view that has these tasks, so it never hands out room twice. The tasks with the least choice come
first: those that return to their data, those that have their node already, those that replace a task, those that need
any node, and last the new tasks of moves, which can be dropped.

`ReplicaPlacer` and `GroupPlacer` decide, and `RoundChanges` has the results. A task that stays pending gets its reason
after all groups were placed, so that the reason is still true.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import partial

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Record
from swarmlab.plugin import Group, Host, Placement
from swarmlab.scheduling.moves import MOVE_AHEAD, MOVE_FROM, MOVE_REASON, MOVE_RELEASES, MOVE_TO
from swarmlab.scheduling.scheduler.backlog import LEAST_BACKLOG, Backlog
from swarmlab.scheduling.scheduler.columns.demand import is_active, job_of, occupies_node, to_group
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns
from swarmlab.scheduling.scheduler.data_returns import DataReturns
from swarmlab.scheduling.scheduler.decision_history import DecisionHistory
from swarmlab.scheduling.scheduler.filters import count_shortages, refusal_reason
from swarmlab.scheduling.scheduler.group_placer import GroupPlacer
from swarmlab.scheduling.scheduler.pending_tasks import PendingTasks, TaskBatch
from swarmlab.scheduling.scheduler.predecessors import Predecessors
from swarmlab.scheduling.scheduler.replica_placer import ReplicaPlacer
from swarmlab.scheduling.scheduler.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.tied_groups import find_followers, sort_rivals
from swarmlab.scheduling.scheduler.view import SchedulerView

ENDED = "task was stopped before it had a node"
#: A move whose old task stopped first waits so long for the next move to begin, which makes room for it.
RELEASE_TIMEOUT = api.Duration(30 * api.SECOND)
#: How often such a move is checked.
RELEASE_INTERVAL = api.SECOND


class SchedulingRound:
    """One scheduling round: all decisions on one view."""

    def __init__(self, columns: NodeColumns, view: SchedulerView, host: Host, history: DecisionHistory | None) -> None:
        self.changes = RoundChanges(columns, view, host, history)
        #: Delay until the deferred groups and waiting moves are handled again; None if there are none.
        self.retry_after: api.Duration | None = None
        #: As `DataReturns.retry_at`.
        self.retry_at: api.Instant | None = None
        #: As `GroupPlacer.deferred`.
        self.deferred: tuple[str, ...] = ()
        #: Whether the time of the round was over. Then no round may begin before `retry_after`.
        self.is_paused = False
        self._host, self._snapshot, self._now = host, view.snapshot, view.now

    def decide(
        self, pending_tasks: PendingTasks, deferred: Collection[str] = (), backlog: Backlog | None = None
    ) -> None:
        """Decide about all pending tasks.

        `deferred`: ids of the groups that a later round decides. Jobs are left to the queue, if the host has one.
        `backlog`: that of the earlier rounds, if there is neither a queue nor a history.
        """
        is_long = pending_tasks.count_refused() >= LEAST_BACKLOG
        shortcuts = self._host.shortcuts if is_long and not self._host.hooks.gangs else None
        changed = backlog.keep(pending_tasks.tasks) if backlog and shortcuts else None
        unassigned, preassigned, moving, ending, successors = pending_tasks.for_round(changed)
        if successors and changed is not None:  # Tasks of the backlog may have a higher priority.
            unassigned, backlog = pending_tasks.for_round().unassigned, None
        for task in ending:
            self._end_task(task)
        groups = GroupPlacer(self.changes, self._host, pending_tasks, deferred)
        predecessors = Predecessors(self.changes, self._host)
        returns = DataReturns(self.changes, self._host, pending_tasks, predecessors)
        replicas = ReplicaPlacer(self.changes, self._host, groups, predecessors, returns)

        def confirm(batches: Iterable[TaskBatch]) -> None:
            # A global task has no other node, so room that may never be enough is not held against it.
            for batch in batches:
                tasks = batch.tasks
                with returns.without_held_room(partial(returns.is_lent, batch.tasks[0])), returns.in_place_of(tasks):
                    if (group := groups.to_group(batch)) is not None:
                        self._confirm(group, batch, pending_tasks, predecessors)

        smaller, larger = self._find_rivals(unassigned, preassigned, groups)
        unassigned = replicas.return_to_data(unassigned, successors)
        confirm(batch for batch in preassigned if batch.id not in larger)
        if self._host.hooks.queues:
            unassigned = [
                batch for batch in unassigned if not job_of(batch.tasks[0]) and batch.tasks[0].job_iteration is None
            ]
        unassigned = replicas.place_successors(unassigned)
        if larger:
            pause, groups.pause = groups.pause, None  # The preassigned tasks would take the nodes of the paused ones.
            for unplaced in replicas.place_apart([batch for batch in unassigned if batch.id in smaller]):
                groups.give_reason(unplaced)
            unassigned, groups.pause = [each for each in unassigned if each.id not in smaller], pause
            confirm(batch for batch in preassigned if batch.id in larger)
        offers: Iterable[list[TaskBatch]] = [unassigned]
        if backlog and shortcuts:
            backlog.add(unassigned, self._snapshot)
            offers = backlog.offer(shortcuts, lambda: self.changes.view.table)
        left = [unplaced for batches in offers for unplaced in replicas.place_apart(batches, may_search=True)]
        for unplaced in left:
            groups.give_reason(unplaced)
        self.deferred, self.retry_after, self.retry_at = groups.deferred, groups.retry_after, returns.retry_at
        predecessors.release(moving)
        for task in moving:
            self._move(task)
        predecessors.stop_blocking()
        if groups.pause is not None and groups.pause.stopped:
            self.retry_after, self.is_paused = groups.pause.find_rest(), True

    def _find_rivals(
        self, unassigned: Sequence[TaskBatch], preassigned: Sequence[TaskBatch], groups: GroupPlacer
    ) -> tuple[set[str], set[str]]:
        """Return the ids of the unassigned batches that go before a preassigned rival, and those of these rivals."""
        if not (unassigned and preassigned and self.changes.view.has_rivals):
            return set(), set()
        is_queued = bool(self._host.hooks.queues)
        batches = (batch for batch in unassigned if not (is_queued and job_of(batch.tasks[0])))
        free = [group for batch in batches if (group := groups.to_group(batch))]
        smaller, larger = set[str](), set[str]()
        for group in filter(None, (groups.to_group(batch) for batch in preassigned)):
            ordered = sort_rivals([group, *free], {}, self.changes.view)
            if before := ordered[: ordered.index(group)]:
                # Those that go before a smaller rival, or with it, keep their turn.
                is_tied = self._host.hooks.gangs or find_followers(free, self.changes.view)
                before = [*before, *(each for each in free if is_tied or each.priority > group.priority)]
                smaller, larger = smaller.union(each.id for each in before), larger | {group.id}
        return smaller, larger

    def _confirm(self, group: Group, batch: TaskBatch, pending_tasks: PendingTasks, predecessors: Predecessors) -> None:
        """Check preassigned tasks: each is assigned to its node or stays pending."""
        before = self.changes.view
        left = before.capacity(group).tolist()
        placed: list[api.Task] = []
        places: list[int] = []
        refused: list[tuple[api.Task, int]] = []
        for task in batch.tasks:
            place = before.nodes.index(task.node_id)
            if place is None:
                continue  # The node is gone, and soon the task will be.
            if left[place] > 0:
                left[place] -= 1
                placed.append(task)
                places.append(place)
            else:
                refused.append((task, place))
        if placed:
            placement = Placement.of(group.id, before.capacity(group) - np.array(left, np.int64))
            confirmed = TaskBatch(batch.id, tuple(placed), tuple(task.id for task in placed))
            self.changes.assign(group, placement, confirmed, np.array(places, np.int64), self.changes.confirmed, None)
            self.changes.add_record("confirmed", group, None, placement, len(refused))
        if refused:
            for task, place in refused:
                predecessors.note_blocked(task, group, place)
            found = self.changes.view.refusals(group)
            reasons = {place: refusal_reason(found, place) for _, place in refused}
            pending_tasks.set_codes((task.id, reasons[place].code) for task, place in refused)
            texts = {place: str(reason) for place, reason in reasons.items()}
            tasks = [task for task, _ in refused]
            self.changes.leave_pending(
                group, tasks, [texts[place] for _, place in refused], count_shortages(found), None
            )

    def _end_task(self, task: api.Task) -> None:
        """End a task that never had a node: no agent does it, and a stop-first update waits for it."""
        status = api.TaskStatus(state=api.TaskState.SHUTDOWN, timestamp=self._now, message=ENDED)
        self.changes.actions.append((api.Update(replace(task, status=status)),))
        self.changes.records.append(Record("ended", {"task": task.id, "service": task.service_annotations.name}))

    def _move(self, task: api.Task) -> None:
        """Place the new task of a move on its target node, or drop the move."""
        service, labels = self._snapshot.service(task.service_id), task.annotations.labels
        group = self.changes.view.register_group(to_group(f"move:{task.id}", task, service, 1))
        to = api.NodeId(labels[MOVE_TO])
        place = self.changes.view.nodes.index(to)
        fields = {
            "task": labels.get(MOVE_FROM, ""),
            "new_task": task.id,
            "to": to,
            "reason": labels.get(MOVE_REASON, ""),
        }
        if place is not None and self.changes.view.takes_move(group, place, goes_ahead=MOVE_AHEAD in labels):
            placement = Placement(group.id, np.array([place], np.int64), np.array([1], np.int64))
            batch = TaskBatch(group.id, (task,), (task.id,))
            self.changes.assign(group, placement, batch, placement.nodes, self.changes.assigned, None)
            self.changes.records.append(Record("move-placed", {"service": group.service_name, **fields}))
            return
        if place is not None and self._awaits_room(task, to):
            self.retry_after = min(self.retry_after or RELEASE_INTERVAL, RELEASE_INTERVAL)
            return
        why = "the node is gone" if place is None else str(refusal_reason(self.changes.view.refusals(group), place))
        status = replace(task.status, timestamp=self._now, err=f"move dropped: {why}")
        self.changes.actions.append((api.Update(replace(task, desired_state=api.TaskState.REMOVE, status=status)),))
        self.changes.records.append(Record("move-dropped", {"service": group.service_name, **fields, "why": why}))

    def _awaits_room(self, new: api.Task, to: api.NodeId) -> bool:
        """Return whether the new task of a move waits for others to leave its target; see `Move.releases`."""
        if MOVE_RELEASES not in new.annotations.labels:
            return False
        old = self._snapshot.task(api.TaskId(new.annotations.labels[MOVE_FROM]))
        # With a short history, the old task is removed once it has stopped.
        since = (new.meta.created_at if old is None else old.meta.updated_at) or api.Instant(0)
        if (old is not None and occupies_node(old)) or self._now < api.after(since, RELEASE_TIMEOUT):
            return True
        leaving = self.changes.view.replaced_tasks
        return any(
            occupies_node(task) and (task.id in leaving or not is_active(task)) for task in self._snapshot.tasks_on(to)
        )
