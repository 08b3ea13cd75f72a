"""Fast path for a simulated round whose new tasks are independent of each other and of all running tasks.

Most rounds of a workload have one such task. `StepPlacer` would sort groups and merge plans, all without any effect.
"""

from collections.abc import Sequence

from swarmlab.plugin import Group
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks, TaskBatch
from swarmlab.scheduling.scheduler.rounds.placer import UnplacedTasks
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.rules.filters import RESOURCES
from swarmlab.scheduling.scheduler.views.view import SchedulerView


def place_simple_tasks(
    batches: Sequence[TaskBatch], pending: PendingTasks, changes: RoundChanges, host: Host
) -> list[UnplacedTasks] | None:
    """Place the batches one by one, with the same result as `StepPlacer.plan`. Return the unplaced tasks.

    Return None, and change nothing, if the fast path does not apply. The result omits tasks that were already pending
    for lack of resources and still are.
    """
    traits = host.find_simple_traits()
    if traits is None or changes.records_reasons or changes.view.has_ties:
        return None
    snapshot, strategy = changes.view.snapshot, traits.strategy
    groups: list[Group] = []
    for batch in batches:
        group = batch.to_group(snapshot)
        if (group.labels and _has_rule_labels(group)) or group.job or group.preferences:
            return None
        groups.append(group)
    unplaced: list[UnplacedTasks] = []
    for group, left in zip(groups, batches, strict=True):
        has_waited = left.tasks[-1].status.err
        if has_waited and _still_waits(group, left, pending, changes.view):
            continue
        if group.count == 1 and traits.follows_order:
            placements = host.place_alone(strategy, group, changes.view)
        else:
            placements = host.place([changes.view.register_group(group)], changes.view)[0].placements
        for placement in placements:
            left = changes.assign_oldest(group, placement, left, strategy)
        if left.tasks and not (has_waited and _still_waits(group, left, pending, changes.view)):
            unplaced.append(UnplacedTasks(group, left, strategy))
    return unplaced


def _has_rule_labels(group: Group) -> bool:
    """Return whether the group has a `swarmlab.` label, which may select a strategy, or set a rule or a priority."""
    return any(key.startswith("swarmlab.") for key in group.labels)


def _still_waits(group: Group, batch: TaskBatch, pending: PendingTasks, view: SchedulerView) -> bool:
    """Return whether the tasks were pending for lack of resources after the last round, and still lack only those."""
    return pending.code_of(batch.names[0]) == RESOURCES and view.lacks_only_resources(group)
