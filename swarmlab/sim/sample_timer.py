"""Calls an observer of a simulated cluster at intervals of virtual time, without any effect on the run."""

from collections.abc import Callable

from swarmlab import api
from swarmlab.manager.virtual_cluster import VirtualCluster
from swarmlab.sim.cluster import SimCluster


class SampleTimer:
    """Calls `on_sample` with each multiple of `every` after the present time.

    A trace reports the ends of tasks just before the next scheduled event, so a further event would change its run.
    Therefore the calls for a `VirtualCluster` come with its next commit, before the components and later subscribers
    receive that: their state is still the one of the sample's time.
    """

    def __init__(
        self, cluster: SimCluster | VirtualCluster, every: api.Duration, on_sample: Callable[[api.Instant], None]
    ) -> None:
        self._heap, self._every, self._on_sample = cluster.heap, every, on_sample
        self._due = api.after(cluster.heap.now, every)
        if isinstance(cluster, VirtualCluster):
            cluster.subscribe(lambda _: self._sample_until(self._heap.now - 1))
        else:
            self._heap.schedule_at(self._due, self._on_event)

    def finish(self) -> None:
        """Make the calls that are left at the end of the run."""
        self._sample_until(self._heap.now)

    def _on_event(self) -> None:
        self._sample_until(self._heap.now)
        self._heap.schedule_at(self._due, self._on_event)

    def _sample_until(self, last: int) -> None:
        while self._due <= last:
            self._on_sample(self._due)
            self._due = api.after(self._due, self._every)
