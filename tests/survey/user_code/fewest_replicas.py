"""A strategy that chooses each node itself: by fewest replicas, then by most free CPUs."""

from swarmlab.plugin import Strategy


class FewestReplicas(Strategy):
    name = "fewest-replicas"

    def place(self, task, nodes):
        def rank(node):
            return node.count(task.service), -node.free_cpus

        return min(nodes, key=rank, default=None)
