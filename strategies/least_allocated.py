"""Strategy `least-allocated`: the node with the most free CPU and memory."""

import numpy as np
from swarmlab_strategies.score_columns import build_scores, check_weights

from swarmlab.plugin import ClusterView, Group, NodeTable, Scores, Strategy, resource_columns, share


class LeastAllocated(Strategy):
    """Prefers nodes with the largest share of unreserved CPU and memory after placement.

    score = sum over resources r of weight(r) x (free(r) - need(r)) / total(r), over the sum of the weights. The
    resources are CPU, memory, and the generic kinds that the group requests. A resource that a node does not have
    counts as used up. The node with fewer tasks wins a tie, then the lower id. Nodes where this kind of task failed
    five times in five minutes come last. Spread preferences come before the score.

    Source: Kubernetes `pkg/scheduler/framework/plugins/noderesources/least_allocated.go`, with shares instead of
    integers from 0 to 100, and without default requests for tasks that reserve nothing.

    Args:
        cpu_weight: Weight of CPU, >= 0.
        memory_weight: Weight of memory, >= 0.
        generic_weight: Weight of each generic resource or device family, >= 0.
    """

    name = "least-allocated"
    aim = "spread"
    is_stateless = True
    is_node_local = True

    def __init__(self, cpu_weight: float = 1.0, memory_weight: float = 1.0, generic_weight: float = 1.0) -> None:
        check_weights(self.name, cpu_weight, memory_weight, generic_weight)
        self._weights = {"cpu": cpu_weight, "memory": memory_weight}
        self._generic = generic_weight

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by the weighted mean of its free resource shares after adding one task of the group."""
        values, weights = np.zeros(len(nodes)), 0.0
        for kind, total, free, need in resource_columns(group, nodes):
            weight = self._weights.get(kind, self._generic)
            values += weight * share(free - need, total)
            weights += weight
        return build_scores(values / weights, group, view)

    def formula(self) -> str:
        parts = [f"{weight:g} x free({kind})" for kind, weight in self._weights.items()]
        parts.append(f"{self._generic:g} x free(each generic kind asked for)")
        return f"({' + '.join(parts)}) / (sum of these weights), where free(r) = (free - need) / total"
