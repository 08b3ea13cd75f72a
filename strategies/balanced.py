"""Strategy `balanced`: reserves equal shares of a node's CPU and memory."""

import numpy as np
from swarmlab_strategies.score_columns import build_scores

from swarmlab.plugin import ClusterView, Group, NodeTable, PluginError, Scores, Strategy, resource_columns, share


class Balanced(Strategy):
    """Prefers nodes whose CPU and memory allocation would be most balanced after placement.

    score = 1 - |used(cpu) - used(memory)|. So no node runs out of one resource while much of the other is idle. With
    `free_weight` above 0 the mean of the free shares is added, and the sum divided by 1 + `free_weight`. Kubernetes
    combines the two, because an empty node is no better balanced than a full one. The node with fewer tasks wins a tie,
    then the lower id. Nodes where this kind of task failed five times in five minutes come last. Spread preferences
    come before the score.

    Source: Kubernetes `pkg/scheduler/framework/plugins/noderesources/balanced_allocation.go` (its deviation of two
    shares is half their difference). The idea is from Huang et al., "An Energy Efficient Virtual Machine Placement
    Algorithm with Balanced Resource Utilization", IMIS 2013.

    Args:
        free_weight: Weight of the mean free share, >= 0.
    """

    name = "balanced"
    is_stateless = True
    is_node_local = True

    def __init__(self, free_weight: float = 0.0) -> None:
        if free_weight < 0:
            raise PluginError(self.name, "", f"free_weight is {free_weight:g}, wanted 0 or more")
        self._free = free_weight

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by how close its reserved CPU and memory shares are after adding one task of the group."""
        used = [share(total - free + need, total) for _, total, free, need in resource_columns(group, nodes)][:2]
        near = 1.0 - np.abs(used[0] - used[1])
        left = 1.0 - (used[0] + used[1]) / 2.0
        return build_scores((near + self._free * left) / (1.0 + self._free), group, view)

    def formula(self) -> str:
        near = "1 - |used(cpu) - used(memory)|"
        where = "where used(r) = (used + need) / total"
        if not self._free:
            return f"{near}, {where}"
        left = f"{self._free:g} x (1 - (used(cpu) + used(memory)) / 2)"
        return f"(({near}) + {left}) / {1 + self._free:g}, {where}"
