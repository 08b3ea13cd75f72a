"""Comparison of a manager's counted metrics with a recount of its store."""

from swarmlab.api import TaskState, name_of
from swarmlab.control_plane.manager.meter.meter import StoreCounters
from swarmlab.framework.metrics.catalogue import CATALOGUE
from swarmlab.framework.metrics.registry import MetricRegistry
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node
from swarmlab.sim import SimCluster


def wrong_gauges(world: SimCluster) -> list[str]:
    """Return gauges that differ from a recount, and labels that are not in the catalogue."""
    numbers = MetricRegistry()
    StoreCounters(numbers, world.view).write_gauges()
    reading = world.manager.metrics_snapshot()
    wrong = []
    for name, values in numbers.snapshot().items():
        if CATALOGUE[name].kind == "gauge":
            there = {labels: value for labels, value in reading.get(name, {}).items() if value}
            if there != {labels: value for labels, value in values.items() if value}:
                wrong.append(f"{name}: {there}, wanted: {values}")
    wanted = {
        (node.id, name_of(node)): sum(occupies_node(task) and is_active(task) for task in world.view.tasks_on(node.id))
        for node in world.view.nodes()
    }
    if reading["swarmlab_node_tasks"] != wanted:
        wrong.append(f"swarmlab_node_tasks: {reading['swarmlab_node_tasks']}, wanted: {wanted}")
    tasks = [task for task in world.view.tasks() if task.status.state == TaskState.PENDING]
    pending = sum(task.desired_state < TaskState.REMOVE for task in tasks)
    by_reason = reading["swarmlab_scheduler_pending_tasks"]
    if sum(by_reason.values()) != pending:
        wrong.append(f"swarmlab_scheduler_pending_tasks: {by_reason}, wanted: {pending} in all")
    for name, values in reading.items():
        for labels in values:
            for label, value in zip(CATALOGUE[name].labels, labels, strict=True):
                if label.values and value not in label.values:
                    wrong.append(f"{name}: {label.name}={value!r}")
    return wrong
