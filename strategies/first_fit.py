"""Strategy `first-fit`: the node that has been in use for longest."""

import numpy as np

from swarmlab.plugin import FAILURES, SECOND, ClusterView, Floats, Group, NodeTable, Scores, Strategy


class FirstFit(Strategy):
    """Prefers the node with the oldest task, and uses empty nodes last.

    The lower id wins a tie. Nodes where this kind of task failed five times in five minutes come after all others.

    Source: "First Fit" of Li, Tang and Cai, "On dynamic bin packing for resource allocation in the cloud", SPAA 2014.
    """

    name = "first-fit"
    aim = "pack"
    is_stateless = True
    is_node_local = True

    def __init__(self) -> None:
        #: (`serial` of a view, age in seconds of each node's oldest task). All branches of that view share this cache.
        self._ages: tuple[int, Floats] | None = None

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node higher the older its oldest task is."""
        if self._ages is None or self._ages[0] != view.serial:
            tasks, oldest = view.stored_tasks, np.zeros(len(nodes), np.int64)
            np.maximum.at(oldest, tasks.node, tasks.age * tasks.is_guest)
            self._ages = view.serial, oldest / SECOND
        ages = self._ages[1]
        values = (1 + (nodes.guests > 0) + ages) / (2 + ages.max(initial=0))
        return Scores(np.where(nodes.failures_of(group) < FAILURES, values, 0.0))

    def formula(self) -> str:
        return "highest first: age of the node's oldest task; empty nodes last"
