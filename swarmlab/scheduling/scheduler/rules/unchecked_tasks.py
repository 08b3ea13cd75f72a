"""Tasks that were placed while a plugin's rule could not be computed. They are checked once it works again."""

from collections.abc import Iterable, Iterator

import numpy as np

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import ClusterView, Placement
from swarmlab.scheduling.facts.task_states import UNCHECKED, age_key, is_live, may_be_running
from swarmlab.scheduling.scheduler.rules.affinity import to_violation


def list_unchecked(snapshot: Snapshot) -> list[api.Task]:
    """Return the live service tasks that were placed while a plugin's rule was unavailable, newest first."""
    marked = (task for task in snapshot.tasks() if UNCHECKED in task.annotations.labels and task.service_id)
    return sorted(
        (task for task in marked if is_live(task) and may_be_running(snapshot, task)), key=age_key, reverse=True
    )


def find_rule_violations(tasks: Iterable[api.Task], snapshot: Snapshot, view: ClusterView) -> Iterator[api.Violation]:
    """Yield a violation for each task whose node is now refused by a plugin that was skipped at its placement.

    Each task is checked on a branch without itself and without the earlier violating tasks. So for a limit, only the
    tasks in excess of it are reported.
    """
    allowed: set[tuple[api.ServiceId, api.NodeId]] = set()
    for task in tasks:
        service, at = snapshot.service(task.service_id), view.nodes.index(task.node_id)
        if (
            service is None
            or at is None
            or (service.id, task.node_id) in allowed
            or not view.nodes.tasks_of(service.id)[at]
        ):
            continue
        group, plugins = view.group_of(service.id), task.annotations.labels[UNCHECKED].split(",")
        without = view.after(Placement(group.id, np.array([at]), np.array([-1])))
        refusals = (each for each in without.refusals(group) if each.plugin in plugins and each.kind in ("", "count"))
        if refusal := next((each for each in refusals if each.mask[at]), None):
            view = without
            yield to_violation(service, task, snapshot.node(task.node_id), refusal.plugin, refusal.reason, "plugin")
        else:
            allowed.add((service.id, task.node_id))
