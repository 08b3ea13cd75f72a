"""A custom metric: the most tasks on one node."""

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_measure(cluster):
    counts = [len(node.tasks) for node in cluster.nodes]
    return {"fullest": (max(counts, default=0), "lower")}
