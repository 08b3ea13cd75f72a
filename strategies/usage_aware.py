"""Strategy `usage-aware`: the node with the lowest measured usage."""

import numpy as np
from swarmlab_strategies.score_columns import build_scores

from swarmlab.plugin import SECOND, ClusterView, Duration, Group, NodeTable, PluginError, Scores, Strategy, share


class UsageAware(Strategy):
    """Prefers nodes with the lowest measured CPU and memory utilization, counting the new task.

    score = 1 - max over CPU and memory of (use + need) / total. `use` is a percentile of the samples in a window, plus
    an estimate for each task that is newer than the latest sample, so that a burst of tasks does not go to one node.
    `need` is the same percentile for the group's own service, else its reservation, else the average usage of a task.
    Nodes without a sample for three intervals count with their reservations, and with the average for tasks that
    reserve nothing. Reservations still limit what fits. Without a source of samples, the score uses reservations only.

    Args:
        percentile: Percentile of the samples, above 0, at most 1.
        window_seconds: Maximum age of the samples.
    """

    name = "usage-aware"
    aim = "spread"
    is_stateless = True
    is_node_local = True

    def __init__(self, percentile: float = 0.95, window_seconds: float = 300.0) -> None:
        if not 0 < percentile <= 1:
            raise PluginError(self.name, "", f"percentile is {percentile:g}, wanted more than 0 and at most 1")
        if not window_seconds > 0:
            raise PluginError(self.name, "", f"window_seconds is {window_seconds:g}, wanted more than 0")
        self._percentile = percentile
        self._window = Duration(round(window_seconds * SECOND))

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by its unused share of CPU or memory after placement, whichever is smaller."""
        usage = view.usage(group, self._percentile, self._window)
        cpu = share(usage.nano_cpus + usage.need_nano_cpus, nodes.cpu_total)
        memory = share(usage.memory_bytes + usage.need_memory_bytes, nodes.memory_total)
        return build_scores(1.0 - np.maximum(cpu, memory), group, view)

    def formula(self) -> str:
        return (
            f"1 - max over cpu and memory of (use + need) / total; use: percentile {self._percentile:g} of the last "
            f"{self._window // SECOND} s, and what came since"
        )
