"""A view has the usage of each of its tasks."""

import random

from swarmlab import api
from swarmlab.manager.scheduler.scheduler import SchedulerColumns
from swarmlab.plugin import Host, TaskUsage
from swarmlab.plugin.hosting.usage_history import UsageHistory, slot_key
from swarmlab.testing.builders import a_node, a_service, a_task, a_view


def test_a_task_of_a_removed_node_has_an_estimate():
    web, host, columns = a_service("web", 2), Host.load(), SchedulerColumns()
    tasks = [a_task(node, web, node=node, slot=slot, state=api.TaskState.RUNNING) for slot, node in enumerate("ab", 1)]
    snapshot = a_view(a_node("a"), web, *tasks)
    host.usage_history = UsageHistory()
    host.usage_history.add(0, [slot_key(tasks[0])], [[5], [7]])
    columns.reset(snapshot)
    view = columns.cluster_view(snapshot, api.Instant(0), random.Random(0), host)
    assert [view.task_usage()[task.id] for task in view.all_tasks()] == [TaskUsage(5, 7, 1), TaskUsage(5, 7)]
