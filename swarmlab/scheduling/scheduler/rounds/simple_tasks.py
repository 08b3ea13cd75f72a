"""The step of a simulated round whose new tasks have nothing to do with each other, or with any running task.

Most rounds of a workload have one such task. `StepPlacer` would order, tie and join plans, all without an effect.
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
    """Do what `StepPlacer.plan` would, group by group. None, without any effect: that is not known to be the same.

    The result lacks the tasks that only go on waiting for resources.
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
    """Return whether a label may select a strategy, or set a rule or a priority. Others only describe the tasks."""
    return any(key.startswith("swarmlab.") for key in group.labels)


def _still_waits(group: Group, batch: TaskBatch, pending: PendingTasks, view: SchedulerView) -> bool:
    """Return whether the tasks have no room, for the reason that the last round has stored."""
    return pending.code_of(batch.names[0]) == RESOURCES and view.lacks_only_resources(group)
