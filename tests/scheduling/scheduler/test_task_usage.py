"""A view has the usage of each of its tasks."""

import random

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Host, TaskUsage
from swarmlab.plugin.hosting.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.scheduler.scheduler import SchedulerColumns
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


def test_a_resource_without_samples_has_an_estimate():
    """It is the mean of the service, or else the reservation, or else the mean of all tasks."""
    web, db, other = (a_service(name, 2) for name in ("web", "db", "other"))
    host, columns = Host.load(), SchedulerColumns()
    tasks = [
        a_task(f"t{slot}", service, node="a", slot=slot, state=api.TaskState.RUNNING)
        for slot, service in enumerate((web, web, db, other), 1)
    ]
    reserved = api.ResourceRequirements(reservations=api.Resources(memory_bytes=99))
    tasks[2] = replace(tasks[2], spec=replace(tasks[2].spec, resources=reserved))
    snapshot = a_view(a_node("a"), web, db, other, *tasks)
    host.usage_history = UsageHistory()
    host.usage_history.add(0, list(map(slot_key, tasks)), [[1, 2, 9, -1], [10, -1, -1, 50]])
    columns.reset(snapshot)
    used = columns.cluster_view(snapshot, api.Instant(0), random.Random(0), host).task_usage()
    assert [used[task.id] for task in tasks] == [TaskUsage(*one, 1) for one in ((1, 10), (2, 10), (9, 99), (4, 50))]
