"""Samples the placement of a simulated cluster, as one arm of a comparison."""

from collections.abc import Callable, Iterator, Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.meter import NodeLoads
from swarmlab.control_plane.manager.meter.latest_usage import LatestUsage
from swarmlab.control_plane.virtual.simulation import ObservedCluster, SampleTimer
from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.runs import MachineOutage, RunResult
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes

#: Samples of a run: more than a dashboard has columns.
SAMPLES = 240
#: Limits of the interval: the smallest step of the dashboards, and their step for ranges of 100 to 700 days.
_SHORTEST, _LONGEST = api.seconds(5), 24 * api.HOUR
#: Returns the used shares of the nodes at an instant. The history has only the means of past periods.
ReadShares = Callable[[api.Instant], Mapping[str, tuple[float, float]]]


def sample_interval(end: api.Duration) -> api.Duration:
    """Return the interval between the samples of a run of this length, in whole seconds."""
    return api.Duration(min(max(_SHORTEST, -(-end // (SAMPLES * api.SECOND)) * api.SECOND), _LONGEST))


class ArmRecorder(Meter):
    """Samples a cluster, which has not begun to run. This does not affect the run.

    Without `every`, the interval follows from the planned duration `end`. If the run lasts much longer, every second
    sample is dropped and the interval doubles.
    """

    def __init__(
        self,
        cluster: ObservedCluster,
        end: api.Duration,
        every: api.Duration | None = None,
        read_shares: ReadShares | None = None,
    ) -> None:
        self._cluster, self._read_shares = cluster, read_shares
        self._samples: dict[float, ArmSample] = {}
        #: {seconds since 1970: sample} until `mark_end`. The last one is of that time.
        self.ended: dict[float, ArmSample] = {}
        #: {machine that has failed: the second of that}, and the outages that are over.
        self._failed_at: dict[api.NodeId, float] = {}
        self._outages: list[MachineOutage] = []
        #: All outages until `mark_end`.
        self._ended_outages: tuple[MachineOutage, ...] = ()
        self._timer = SampleTimer(cluster, every or sample_interval(end), self._sample if every else self._thin_sample)
        self._sample(cluster.events.now)

    def on_power(self, node_id: api.NodeId, has_power: bool) -> None:
        if not has_power:
            self._failed_at.setdefault(node_id, self._cluster.elapsed / api.SECOND)
        elif node_id in self._failed_at:
            self._outages += self._list_outages({node_id: self._failed_at.pop(node_id)})

    def _list_outages(self, failed_at: Mapping[api.NodeId, float]) -> Iterator[MachineOutage]:
        """Yield the outages from these seconds until now, except those of removed nodes."""
        for node_id, start in failed_at.items():
            if (node := self._cluster.view.node(node_id)) is not None:
                yield MachineOutage(api.node_name(node), start, self._cluster.elapsed / api.SECOND)

    def mark_end(self) -> None:
        self._ended_outages = (*self._outages, *self._list_outages(self._failed_at))
        self._timer.catch_up()
        now = self._cluster.events.now
        self.ended = self._samples | {_to_key(now): self._read(now)}

    def finish(self, result: RunResult) -> RunResult:
        self._timer.finish()
        return replace(result, samples=tuple(self.ended.items()), outages=self._ended_outages)

    def _thin_sample(self, at: api.Instant) -> None:
        self._sample(at)
        if len(self._samples) > 2 * SAMPLES and 2 * self._timer.every <= _LONGEST:
            self._samples = dict(list(self._samples.items())[::2])
            self._timer.every = api.Duration(2 * self._timer.every)

    def _sample(self, at: api.Instant) -> None:
        self._samples[_to_key(at)] = self._read(at)

    def _read(self, at: api.Instant) -> ArmSample:
        cluster = self._cluster
        columns, view = cluster.placement()
        history = cluster.host.usage_history
        used = self._read_shares(at) if self._read_shares else LatestUsage(history, view, at).node_shares
        loads = NodeLoads(columns, find_unusable_nodes(cluster.current_view()))
        return loads.arm_sample(view, used, waiting=cluster.count_waiting(), moves=cluster.moves)


def _to_key(at: api.Instant) -> float:
    return round(at / api.SECOND, 3)  # Prometheus stores milliseconds.
