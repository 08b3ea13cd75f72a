"""Samples the placement of a simulated cluster, as one arm of a comparison."""

from collections.abc import Mapping
from typing import Any

from swarmlab import api
from swarmlab.manager.meter import NodeLoads
from swarmlab.manager.orchestrator.slots import is_live
from swarmlab.manager.scheduler.node_columns import NodeColumns
from swarmlab.manager.virtual_cluster import VirtualCluster
from swarmlab.metrics.arm_sample import ArmSample
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.sample_timer import SampleTimer

#: Samples of a run: more than a dashboard has columns.
SAMPLES = 240
#: Limits of the interval: the smallest step of the dashboards, and their step for ranges of 100 to 700 days.
_SHORTEST, _LONGEST = api.seconds(5), 24 * api.HOUR


def sample_interval(end: api.Duration) -> api.Duration:
    """Return the interval between the samples of a run of this length, in whole seconds."""
    return api.Duration(min(max(_SHORTEST, -(-end // (SAMPLES * api.SECOND)) * api.SECOND), _LONGEST))


class ArmRecorder:
    """Samples a cluster, which has not begun to run, at intervals of `every`. This does not affect the run."""

    def __init__(self, cluster: SimCluster | VirtualCluster, every: api.Duration) -> None:
        self._cluster = cluster
        self._samples: dict[float, ArmSample] = {}
        self._moves = 0
        if isinstance(cluster, VirtualCluster):
            on_record = cluster.on_record

            def record(at: api.Duration, component: str, event: str, fields: Mapping[str, Any]) -> None:
                self._moves += event == "moved"
                on_record(at, component, event, fields)

            cluster.on_record = record
        self._timer = SampleTimer(cluster, every, self._sample)
        self._sample(cluster.heap.now)

    def finish(self) -> dict[float, ArmSample]:
        """Return {seconds since 1970: sample} once the run has ended. The last one is of its end."""
        self._timer.finish()
        self._sample(self._cluster.heap.now)
        return self._samples

    def _sample(self, at: api.Instant) -> None:
        cluster, view = self._cluster, self._cluster.view
        columns: NodeColumns
        if isinstance(cluster, VirtualCluster):
            columns, waiting = cluster.scheduler.columns, sum(cluster.scheduler.count_pending().values())
        else:  # It may have no leader, and so no scheduler.
            columns = NodeColumns()
            columns.reset(view)
            waiting = sum(task.status.state == api.TaskState.PENDING and is_live(task) for task in view.tasks())
            self._moves = sum(line.event == "moved" for line in cluster.log)
        # Prometheus stores milliseconds.
        seconds = round(at / api.SECOND, 3)
        self._samples[seconds] = NodeLoads(columns).arm_sample(view, waiting=waiting, moves=self._moves)
