"""Arrival order of pending tasks without a service: the oldest that fits goes first.

**The problem.** Equal tasks form one batch, at the place of the oldest. Its later tasks would overtake older ones of
other batches. But with a batch for each arrival, a round would take as long as the backlog is.

**The idea.** A batch is split by arrival only as far as the nodes have room for its tasks, and filters, limits and
terms allow it. The others stay together: the round places them only if such a rule opens nodes meanwhile.
"""

from bisect import bisect_right
from collections.abc import Iterable

from swarmlab.scheduling.facts.task_states import age_key, created_at
from swarmlab.scheduling.scheduler.columns.demand import job_of, to_group
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch, name_one_off
from swarmlab.scheduling.scheduler.rules.filters import resource_capacity
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: A group for each of so many tasks costs less than asking the plugins how many they accept.
_FEW_TASKS = 3


def has_several_arrivals(batch: TaskBatch) -> bool:
    """Return whether the tasks have neither a service nor a job, and were not all created together."""
    first = batch.tasks[0]
    return not first.service_id and created_at(first) != created_at(batch.tasks[-1]) and not job_of(first)


def split_by_arrival(batch: TaskBatch, view: SchedulerView) -> list[TaskBatch]:
    """Return a batch for each arrival that may get room on these nodes, and one for all later tasks."""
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
    # With the id of the batch, the view would check the plan for its first part against this group.
    group = to_group(f"all:{batch.id}", batch.tasks[0], None, len(batch.tasks))
    room = int(resource_capacity(group, view.table).sum())
    if min(room, group.count) <= _FEW_TASKS:
        return room
    # Room that a rule refuses never fills. If it counted, each round would split off as many tasks again.
    return view.total_room(group)


def order_by_arrival(batches: Iterable[TaskBatch], view: SchedulerView) -> list[TaskBatch]:
    """Return the batches as `split_by_arrival` divides them, the one with the oldest task first."""
    oldest_first = sorted(batches, key=lambda batch: age_key(batch.tasks[0]))  # A filter may draw random numbers.
    parts = [part for batch in oldest_first for part in split_by_arrival(batch, view)]
    return sorted(parts, key=lambda part: age_key(part.tasks[0]))
