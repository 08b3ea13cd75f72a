"""Finds the nodes that a global service should not run on, although they meet its constraints.

Only the scheduler evaluates plugin filters and affinity terms, and their results can change. So the task of such a node
stays pending, with the cause `EXCLUDED`. All other code reads that through `is_excluded`.
"""

from collections.abc import Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Flags, Group, Placement, Refusals, Reservation
from swarmlab.scheduling.facts.task_states import is_excluded, is_live
from swarmlab.scheduling.moves import predecessor_of
from swarmlab.scheduling.scheduler.rules import affinity, filters
from swarmlab.scheduling.scheduler.views.view import SchedulerView

_ASSIGNED = api.TaskState.ASSIGNED


def find_excluded(
    group: Group, tasks: Sequence[tuple[api.Task, int]], view: SchedulerView
) -> dict[api.TaskId, api.Reason]:
    """Return {global task: reason} for the tasks whose nodes a plugin filter or a hard term excludes.

    `tasks` has (task, node index) pairs. No further node is excluded if the rules leave the service no node at all.
    """
    if not view.needs_filters(group):
        # Clear the arrival time, so that plugin filters run although the tasks fit nowhere.
        group = replace(group, id=f"full:{group.id}", arrived=api.Instant(0))
    refused, earlier, further = _find_refused(group, view), set(), set()
    if view.refuse_failed(group):
        return {task.id: api.Reason("plugin", task.status.err) for task, _ in tasks if is_excluded(task)}
    for task, place in tasks:
        if is_excluded(task) and (refused[place] or not view.nodes.ready[place]):  # Filters run only for ready nodes.
            earlier.add(task.id)
        elif refused[place]:
            further.add(task.id)
    if not any(is_live(task) and task.status.state >= _ASSIGNED for task in view.snapshot.tasks_of(group.service)):
        earlier, further = set(), earlier | further  # The service runs nowhere, so check earlier exclusions again.
    excluded = earlier | further if further and _leaves_a_node(group, view) else earlier
    rules, reasons = _list_rules(group, view), dict[api.TaskId, api.Reason]()
    for task, place in tasks:
        if task.id in excluded:
            stored = api.Reason("plugin", task.status.err)
            reasons[task.id] = filters.refusal_reason(rules, place) if refused[place] else stored
    return reasons


def is_skipped_by_update(task: api.Task, view: SchedulerView) -> bool:
    """Return whether a rolling update skipped this new task because its node was excluded.

    Such a task must not replace the old task later, since the update no longer monitors it.
    """
    return is_excluded(task) and predecessor_of(task) in view.replaced_tasks


def _leaves_a_node(group: Group, view: SchedulerView) -> bool:
    allowed = filters.allowed_nodes(group, view.table)
    if (allowed & ~_find_refused(group, view)).any():
        return True
    # A rule such as "one in each zone" refuses all nodes once it is met, so check again without the service's tasks.
    counts = view.table.tasks_of(group.service).astype(np.int64)
    places = np.flatnonzero(counts)
    own = view.register_group(replace(group, id=f"own:{group.id}", reservation=Reservation(), host_ports=()))
    without = view.after(Placement(own.id, places, -counts[places]))
    return bool((allowed & ~_find_refused(group, without)).any())


def _list_rules(group: Group, view: SchedulerView) -> list[Refusals]:
    return [*view.read_filters(group), *affinity.hard_refusals(group, view.binding_terms(group), view.table)]


def _find_refused(group: Group, view: SchedulerView) -> Flags:
    return ~filters.unmasked([each.mask for each in _list_rules(group, view)], len(view.table))
