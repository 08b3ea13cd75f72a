"""Arrival order of pending standalone tasks: the oldest that fits goes first.

**The problem.** Equal tasks form one batch, which is ordered by its oldest task. So its later tasks would overtake
older tasks of other batches. But with one batch for each arrival time, a round would take time in proportion to the
backlog.

**The idea.** A batch is split by arrival time only for as many tasks as can fit, by capacity, filters, limits and
affinity terms. The remaining tasks stay in one batch: the round places them only if a rule admits more nodes meanwhile.
"""

from bisect import bisect_right
from collections.abc import Iterable

from swarmlab.scheduling.facts.task_states import age_key, created_at
from swarmlab.scheduling.scheduler.columns.demand import job_of, to_group
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch, name_one_off
from swarmlab.scheduling.scheduler.rules.filters import resource_capacity
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Up to this many tasks, splitting them off is cheaper than calling the plugins to learn how many fit.
_MAX_UNFILTERED_TASKS = 3


def has_several_arrivals(batch: TaskBatch) -> bool:
    """Return whether the tasks have neither a service nor a job, and were not all created together."""
    first = batch.tasks[0]
    return not first.service_id and created_at(first) != created_at(batch.tasks[-1]) and not job_of(first)


def split_by_arrival(batch: TaskBatch, view: SchedulerView) -> list[TaskBatch]:
    """Split a batch by arrival time, for as many tasks as may fit. All later tasks stay together in one last batch."""
    if not has_several_arrivals(batch):
        return [batch]
    tasks, names = batch.tasks, batch.names
    room = _count_room(batch, view)
    parts, first = [], 0
    while first < min(room, len(tasks)):
        end = bisect_right(tasks, created_at(tasks[first]), first, key=created_at)
        parts.append(TaskBatch(name_one_off(tasks[first]), tasks[first:end], names[first:end]))
        first = end
    if first < len(tasks):
        parts.append(TaskBatch(name_one_off(tasks[first]), tasks[first:], names[first:]))
    return parts


def _count_room(batch: TaskBatch, view: SchedulerView) -> int:
    # Use a new id, or the view would check the plan for the batch's first part against this group.
    group = to_group(f"all:{batch.id}", batch.tasks[0], None, len(batch.tasks))
    room = int(resource_capacity(group, view.table).sum())
    if min(room, group.count) <= _MAX_UNFILTERED_TASKS:
        return room
    # Capacity that a rule refuses is never used. Counting it would split off the same tasks in vain in each round.
    return view.total_room(group)


def order_by_arrival(batches: Iterable[TaskBatch], view: SchedulerView) -> list[TaskBatch]:
    """Split the batches by arrival time as far as their tasks may fit, and sort the parts by their oldest task."""
    # Splitting calls filters, which may draw random numbers, so split the batches in a fixed order.
    oldest_first = sorted(batches, key=lambda batch: age_key(batch.tasks[0]))
    parts = [part for batch in oldest_first for part in split_by_arrival(batch, view)]
    return sorted(parts, key=lambda part: age_key(part.tasks[0]))
