"""Moves one task from a node with a high CPU utilization to one that stays below it."""

from swarmlab.plugin import hookimpl

HIGH = 0.8


@hookimpl
def swarmlab_rebalance(cluster):
    for task in cluster.movable_tasks:
        if task.node.measured_cpus <= HIGH * task.node.cpus:
            continue
        for target in task.targets:
            if target.measured_cpus + task.measured_cpus < HIGH * target.cpus:
                return task.move_to(target)
    return None
