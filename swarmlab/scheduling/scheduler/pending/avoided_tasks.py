"""Postpones a new global task while a task that it has anti-affinity to may be about to start on its node.

A replacement takes several commits: the old task ends, and the new one is created, allocated and assigned. The node
looks free in between, and a global task that starts then would lock the other service out for good.
"""

from collections.abc import Container, Iterator, Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import Flags, Group, Term
from swarmlab.scheduling.facts.task_states import (
    created_at,
    has_stopped,
    is_excluded,
    is_failover,
    is_live,
    node_is_lost,
)
from swarmlab.scheduling.scheduler.columns.demand import occupies_node
from swarmlab.scheduling.scheduler.pending.awaited_tasks import MAX_NODE_WAIT, find_former_place, will_take
from swarmlab.scheduling.scheduler.rules import affinity, filters
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: How long the domain of a down node is kept free for the pending replacement of the task that ran there.
_MAX_OUTAGE = api.Duration(10 * api.MINUTE)


def list_rivals(group: Group, view: SchedulerView) -> Iterator[tuple[api.ServiceId, Term]]:
    """Yield (service, term) for each other service that has hard anti-affinity with the group, in either direction."""
    for each in view.binding_terms(group):
        if each.term.hard and each.term.avoid:
            services = each.aims if each.owner == group.service else (each.owner,)
            yield from ((service, each.term) for service in services if service != group.service)


def find_held_back(
    group: Group, tasks: Sequence[api.Task], view: SchedulerView, placed: Container[api.TaskId]
) -> set[api.TaskId]:
    """Return the global tasks to postpone, because a task with anti-affinity to them may soon start in their domain.

    `placed` has the tasks that this round has already assigned.
    """
    is_needed = np.zeros(len(view.table), np.bool_)
    are_all_refused = all(task.status.err for task in tasks)
    for service, term in list_rivals(group, view):
        _, domains = affinity.tasks_per_domain((), term, view.table)
        is_needed |= np.isin(
            domains, domains[_find_needed_nodes(service, view, placed, are_all_refused=are_all_refused)]
        )
    nodes = {view.nodes.ids[place] for place in np.flatnonzero(is_needed).tolist()}
    return {task.id for task in tasks if task.node_id in nodes}


def _find_needed_nodes(
    service: api.ServiceId, view: SchedulerView, placed: Container[api.TaskId], *, are_all_refused: bool
) -> Flags:
    """Return a mask of the nodes on which a task of the service may soon start.

    `are_all_refused`: all the global tasks that might be postponed were already refused in an earlier round.
    """
    group, needed = view.group_of(service), np.zeros(len(view.table), np.bool_)
    refusing = set[int]()
    for task in filter(is_live, view.snapshot.tasks_of(service)):
        if occupies_node(task) or is_excluded(task) or task.id in placed:
            continue
        place = view.nodes.index(task.node_id) if task.node_id else find_former_place(task, view)
        if _is_undecided(task, view, are_all_refused=are_all_refused):
            needed[filters.allowed_nodes(group, view.table) if place is None else place] = True
        elif place is not None and not has_stopped(task):
            refusing.add(place)
            if node_is_lost(view.snapshot.node(view.nodes.ids[place])):
                needed[place] |= view.now < api.after(created_at(task), _MAX_OUTAGE)
    for place in sorted(refusing):
        needed[place] |= will_take(view, group, place)
    return needed


def _is_undecided(task: api.Task, view: SchedulerView, *, are_all_refused: bool) -> bool:
    """Return whether the orchestrator, the allocator or the scheduler has yet to handle the task."""
    if has_stopped(task):
        return task.status.state is not task.desired_state  # The completed task of a job stays as it is.
    if task.status.err or view.now >= api.after(created_at(task), MAX_NODE_WAIT):
        return False
    if task.status.state is api.TaskState.NEW:
        return True
    # Only global tasks that were refused before wait for another global task. Two new ones would wait for each other.
    return are_all_refused if task.node_id else is_failover(task, view.snapshot)
