"""A view has the usage of each of its tasks."""

import math
import random

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move, Placement, TaskUsage
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns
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


@pytest.mark.parametrize(("seconds", "wanted"), [(0, [3]), (1, [3]), (15, [2, 3]), (60, [1, 2, 3])])
def test_a_window_has_at_least_the_newest_sample(seconds, wanted):
    history, task = UsageHistory(), a_task("web")
    for amount in 1, 2, 3:
        history.add(10 * amount * api.SECOND, [slot_key(task)], [[amount], [0]])
    assert history.read([task], 32 * api.SECOND, seconds * api.SECOND)[:, 0, 0].tolist() == wanted


def to_percentile(values, share):
    return sorted(values)[math.ceil(share * len(values)) - 1]


@pytest.mark.quick
@pytest.mark.search(6)
def test_the_usage_of_any_branch_is_that_of_its_tasks(seed):
    """The branches are read in any order, and with two percentiles and two windows."""
    rng, host, columns = random.Random(seed), Host.load(), SchedulerColumns()
    services, nodes = [a_service("web", 4), a_service("db", 4, cpus=1, memory=9)], ["n0", "n1", "n2"]
    tasks = [
        a_task(f"{service.id}.{slot}", service, node=rng.choice(nodes), slot=slot, state=api.TaskState.RUNNING)
        for service in services
        for slot in range(1, 5)
    ]
    # The last task has no samples, and the others have one each ten seconds.
    samples = {task.id: [(rng.randint(1, 999), rng.randint(1, 999)) for _ in range(6)] for task in tasks[:-1]}
    host.usage_history = UsageHistory()
    for at in range(6):
        amounts = [[own[at][row] for own in samples.values()] for row in (0, 1)]
        host.usage_history.add(10 * at * api.SECOND, list(samples), amounts)
    snapshot = a_view(*map(a_node, nodes), *services, *tasks)
    columns.reset(snapshot)
    branches = [(columns.cluster_view(snapshot, 50 * api.SECOND, rng, host), [], {})]

    def compute(row, share, count, placed, moved):
        series = {name: [each[row] for each in own[-count:]] for name, own in samples.items()}
        own = {name: to_percentile(values, share) for name, values in series.items()}
        means = {"web": sum(own[task.id] for task in tasks[:4]) // 4, "db": sum(own[t.id] for t in tasks[4:7]) // 3}
        own["db.4"], series["db.4"], used = means["db"], [means["db"]] * count, {}
        for node in nodes:
            sums = [sum(series[task.id][at] for task in tasks if task.node_id == node) for at in range(count)]
            used[node] = to_percentile(sums, share) + sum(means[name] for name, on in placed if on == node)
        for task in (task for task in tasks if task.id in moved):
            used[task.node_id] -= own[task.id]
            used[moved[task.id]] += own[task.id]
        return [max(used[node], 0) for node in nodes], means["db"], own

    for _ in range(16):
        view, placed, moved = rng.choice(branches[-3:])
        name, task, at = rng.choice(["web", "db"]), rng.choice(tasks).id, rng.randrange(3)
        if rng.random() < 0.7:
            placement = Placement.of(view.group_of(name).id, [2 * (node == nodes[at]) for node in nodes])
            branches.append((view.after(placement), [*placed, *[(name, nodes[at])] * 2], moved))
        else:
            branches.append((view.after(Move(task, nodes[at], "")), placed, moved | {task: nodes[at]}))
        view, placed, moved = rng.choice(branches[-3:])
        share, count = rng.choice([(0.5, 6), (0.95, 6), (0.5, 3)])
        window = 10 * count * api.SECOND
        usage, own = view.usage(view.group_of("db"), share, window), view.task_usage(share, window)
        for row, key in enumerate(("nano_cpus", "memory_bytes")):
            amounts = {name: getattr(each, key) for name, each in own.items()}
            seen = getattr(usage, key).tolist(), getattr(usage, f"need_{key}"), amounts
            assert seen == compute(row, share, count, placed, moved)
