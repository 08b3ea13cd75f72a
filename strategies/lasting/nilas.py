"""Strategy `nilas`: the node whose last task is expected to end no earlier than the new one."""

import numpy as np
from swarmlab_strategies.best_fit import BestFit
from swarmlab_strategies.score_columns import build_scores

from swarmlab.plugin import ClusterView, Group, NodeTable, Scores, Strategy

from .lifetimes import ForecastCache, expected_seconds

#: Lower bounds, in seconds, of the buckets for how much longer a task keeps a node busy (the temporal cost).
STEPS = 3600 * np.array([0, 0.5, 1, 1.5, 2, 3, 4, 6, 12, 24, 168])


class Nilas(Strategy):
    """Prefers nodes whose expected busy time grows least, in buckets from 30 minutes up; `best-fit` breaks ties.

    A node ends with its last task. The remaining run time of each task is estimated again for each decision, from its
    age, by the forecast of `lasting`. Nodes where this kind of task failed five times in five minutes come last.

    Source: "non-invasive lifetime-aware scoring" of Ling et al., "LAVA", MLSys 2025.
    """

    name = "nilas"
    aim = "pack"
    is_stateless = True
    is_node_local = True

    def __init__(self) -> None:
        self._best_fit = BestFit()
        self._forecasts = ForecastCache()

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by the bucket of its added busy time, and within a bucket by `best-fit`."""
        forecast = self._forecasts.of(view)
        own = expected_seconds(forecast.running_of(group))
        ends = np.where(nodes.tasks > forecast.counts, own, 0.0)
        np.maximum.at(ends, forecast.nodes, expected_seconds(forecast.running))
        step = np.searchsorted(STEPS, np.maximum(own - ends, 0), side="right")
        fit = self._best_fit.score(group, nodes, view).values
        return build_scores((len(STEPS) - step + fit) / len(STEPS), group, view)

    def formula(self) -> str:
        return "least first: step of (expected run time - longest remaining run time on the node), then as best-fit"
