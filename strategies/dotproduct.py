"""Strategy `dotproduct`: aligns the requests of tasks with the free resources of nodes."""

import numpy as np
from swarmlab_strategies.score_columns import as_steps_array, build_scores

from swarmlab.plugin import ClusterView, Group, NodeTable, PluginError, Scores, Strategy, resource_columns, share


class DotProduct(Strategy):
    """Prefers nodes whose free resources have the same proportions as the task's request.

    score = (1 / n) x sum over the n resources of (need / total) x (free / total): the dot product of the two vectors,
    both as shares of the node. A task that needs much CPU goes to a node with much free CPU, so that the rest of each
    node stays in proportion. The resources are CPU, memory, the generic kinds that the group requests, and every device
    family in the cluster. The node with fewer tasks wins a tie, then the lower id. Nodes where this kind of task failed
    five times in five minutes come last. Spread preferences come before the score.

    Source: Grandl et al., "Multi-Resource Packing for Cluster Schedulers" (Tetris), SIGCOMM 2014, section 3.2. The
    "DotProd" of Weng et al. (FGD), USENIX ATC 2023, prefers the smallest product, with shares of the largest node,
    without memory, and with scores in hundredths: `largest=no scale=largest memory=no steps=100`.

    Args:
        largest: Prefer the largest product; else the smallest.
        scale: "node": divide amounts by the node's own totals; "largest": by those of the largest node.
        memory: Include memory.
        steps: 100 rounds scores down to hundredths, as the published experiments do, and the lower id wins a tie.
            0 does not round.
    """

    name = "dotproduct"
    is_stateless = True
    is_node_local = True

    def __init__(self, largest: bool = True, scale: str = "node", memory: bool = True, steps: int = 0) -> None:
        if scale not in ("node", "largest"):
            raise PluginError(self.name, "", f"scale is {scale!r}, wanted node or largest")
        self._largest = largest
        self._scale = scale
        self._memory = memory
        self._steps = as_steps_array(steps, self.name)

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by the dot product of the task's request and the node's free resources before placement."""
        product, resources = np.zeros(len(nodes)), 0
        for kind, total, free, need in resource_columns(group, nodes, every_device=True):
            if kind == "memory" and not self._memory:
                continue
            resources += 1
            if need:
                size = np.full_like(total, total.max(initial=0)) if self._scale == "largest" else total
                product += share(need, size) * share(free, size)
        product /= resources
        return build_scores(product if self._largest else 1.0 - product, group, view, self._steps)

    def formula(self) -> str:
        of = "total" if self._scale == "node" else "largest total"
        product = f"(1 / n) x sum over n resources of (need / {of}) x (free / {of})"
        product += "" if self._memory else ", without memory"
        product = product if self._memory or self._largest else f"({product})"
        return product if self._largest else f"1 - {product}"
