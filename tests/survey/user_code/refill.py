"""Moves one replica from a service's fullest node to a node with at least two fewer."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_rebalance(cluster):
    for service in cluster.services:
        if service.replicas < 2 or not service.movable_tasks:
            continue
        crowded = max(service.movable_tasks, key=lambda task: task.node.count(service))
        replicas = crowded.node.count(service)
        if replicas < 2:
            continue
        for target in crowded.targets:
            if replicas - target.count(service) >= 2:
                return crowded.move_to(target)
    return None
