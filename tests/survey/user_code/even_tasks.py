"""Moves one task to a node with at least two tasks fewer. It returns each move, so it is called for each."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_rebalance(cluster):
    for task in cluster.movable_tasks:
        for target in task.targets:
            if len(target.tasks) + 1 < len(task.node.tasks):
                return task.move_to(target)
    return None
