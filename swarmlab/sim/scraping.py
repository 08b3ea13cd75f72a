"""Scrapes the metrics of a simulated cluster at intervals of virtual time."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from swarmlab import api
from swarmlab.control_plane.manager.meter import ManagerMeter
from swarmlab.control_plane.node import raft_metrics
from swarmlab.control_plane.virtual.simulation import CommittingCluster, SampleTimer
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.framework.metrics.arm_sample import ARM_PREFIX
from swarmlab.framework.metrics.openmetrics_writer import OpenMetricsWriter
from swarmlab.framework.metrics.registry import MetricsSnapshot, merge_snapshots
from swarmlab.framework.store import BecameLeader, Committed
from swarmlab.scheduling.rebalancer import Rebalancer
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.managers.replicated_managers import ReplicatedManager

#: Shortest interval: that of the included Prometheus configuration. Longest: below the five minutes after which
#: Prometheus considers a series stale.
MIN_INTERVAL, MAX_INTERVAL = api.Duration(15 * api.SECOND), api.Duration(4 * api.MINUTE)
#: Wanted number of scrapes of a run.
SCRAPES = 1000
#: Largest number of nodes with metrics of their own.
MAX_NODES = 200
#: Raft metrics of a single manager.
_ALONE: MetricsSnapshot = {"swarmlab_raft_leader": {(): 1}, "swarmlab_raft_managers": {("reachable",): 1}}


def scrape_interval(end: api.Duration) -> api.Duration:
    """Return the interval between scrapes for a run of this length."""
    return api.Duration(min(max(MIN_INTERVAL, end // SCRAPES), MAX_INTERVAL))


class ClusterScraper:
    """Scrapes all machines into `history` at intervals of `every`, until the last `mark_end`.

    If the run outlasts `SCRAPES` intervals, they grow with it, up to `longest`.
    """

    def __init__(
        self, cluster: CommittingCluster, history: OpenMetricsWriter, every: api.Duration, longest: float
    ) -> None:
        self._cluster, self._history, self._longest = cluster, history, max(every, longest)
        self._read = _scrape_targets(cluster)
        #: The scrapes since `mark_end`, each with the version of the store; None before its first call.
        self._later: list[tuple[api.Instant, int, list[tuple[str, MetricsSnapshot]]]] | None = None
        self._timer = SampleTimer(cluster, every, self._scrape)
        self._scrape(cluster.events.now)

    def mark_end(self) -> None:
        """Let the history end now, unless this is called again."""
        self._timer.catch_up()
        for at, _, snapshots in self._later or ():
            self._write(at, snapshots)
        self._later = []

    def _scrape(self, at: api.Instant) -> None:
        if self._later is None:
            self._write(at, self._read())
        else:  # A task may wait for a year in which nothing changes.
            version = self._cluster.view.version
            is_unchanged = self._later and self._later[-1][1] == version
            self._later.append((at, version, self._later[-1][2] if is_unchanged else list(self._read())))
        if at - self._cluster.events.start > (SCRAPES + 1) * self._timer.every:
            self._timer.every = api.Duration(int(min(4 * self._timer.every, self._longest)))

    def _write(self, at: api.Instant, snapshots: Iterable[tuple[str, MetricsSnapshot]]) -> None:
        for instance, snapshot in snapshots:
            # The meter names its arm as that of a live cluster. `ArmRecorder` has the arms of simulated runs.
            own = {name: values for name, values in snapshot.items() if not name.startswith(ARM_PREFIX)}
            self._history.add_snapshot(at / api.SECOND, own, instance=instance)


def _scrape_targets(cluster: CommittingCluster) -> Callable[[], Iterable[tuple[str, MetricsSnapshot]]]:
    """Return a function that reads each process which the cluster simulates."""
    if isinstance(cluster, SimCluster):
        return lambda: _snapshots(cluster)
    assert isinstance(cluster, VirtualCluster)
    return _manager_snapshots(cluster)


def _manager_snapshots(cluster: VirtualCluster) -> Callable[[], Iterable[tuple[str, MetricsSnapshot]]]:
    """Add the meter of a live manager to the cluster, and return a function that reads it."""
    # Where no task may move, the series are those of a rebalancer that has done nothing.
    meter = ManagerMeter(cluster.host, cluster.scheduler, cluster.rebalancer or Rebalancer(cluster.host))
    meter.step(BecameLeader(cluster.view), cluster.events.now)
    on_record = cluster.on_record

    def record(at: api.Duration, component: str, event: str, fields: Mapping[str, Any]) -> None:
        meter.record(event, fields)
        on_record(at, component, event, fields)

    def count(event: Committed) -> None:
        meter.step(event, cluster.events.now)

    cluster.on_record = record
    cluster.subscribe(count)
    return lambda: [("manager", merge_snapshots(_ALONE, _without_many_nodes(meter.collect(cluster.events.now))))]


def _snapshots(cluster: SimCluster) -> Iterator[tuple[str, MetricsSnapshot]]:
    for machine in cluster.managers.all:
        if machine.up:
            raft = raft_metrics(machine.replica) if isinstance(machine, ReplicatedManager) else _ALONE
            yield machine.name, merge_snapshots(machine.manager.metrics_snapshot(), raft)
    for worker in cluster.workers:
        if worker.agent is not None:
            yield worker.name, worker.agent.metrics_snapshot()


def _without_many_nodes(snapshot: MetricsSnapshot) -> MetricsSnapshot:
    if len(snapshot["swarmlab_node_tasks"]) <= MAX_NODES:
        return snapshot
    return {name: values for name, values in snapshot.items() if not name.startswith("swarmlab_node_")}
