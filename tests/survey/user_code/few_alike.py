"""A filter that reads the single tasks of its node."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_filter(task, node):
    at_least_as_large = sum(neighbor.cpus >= task.cpus for neighbor in node.tasks)
    return at_least_as_large < 20
