"""Power meter: records the state and the load of each machine from the commits of a run, exactly."""

import math
from collections import Counter
from collections.abc import Callable, Sequence

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster, power_state
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.usage_meter import UsageMeter
from swarmlab.laboratory.experiment.power.machine_labels import PRICE
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.traces.notes import NoteCode, to_notes
from swarmlab.plugin import WHOLE, NodePeriod
from swarmlab.scheduling.scheduler.columns.demand import occupies_node, reservation_of
from swarmlab.scheduling.scheduler.queue.node_units import to_units


class PowerMeter(Meter):
    """Measures the machines from the end of the warm-up on. `usage` knows the CPU time that they serve."""

    period = Period.TOTALS

    def __init__(self, cluster: VirtualCluster, warmup: api.Duration, usage: UsageMeter | None) -> None:
        self._cluster, self._warmup, self._usage = cluster, warmup, usage
        self._nodes = {node.id: node for node in cluster.view.nodes()}
        #: {node: start of its present period}
        self._since = dict.fromkeys(self._nodes, warmup)
        #: Reserved nano-CPUs and thousandths of GPUs.
        self._cpus: Counter[api.NodeId] = Counter()
        self._gpus: Counter[api.NodeId] = Counter()
        self.periods: list[NodePeriod] = []
        self._boots: list[api.Duration] = []
        self._has_mark = False
        for task in filter(occupies_node, cluster.view.tasks()):
            self._reserve(task, 1)
        if usage:
            usage.listeners.append(self._end_periods)

    def mark_end(self) -> None:
        if not self._has_mark:  # Later ones would cost a period for each node and start.
            self._has_mark = True
            self._end_periods()

    def _end_periods(self) -> None:
        for node in self._nodes:
            self._end_period(node)

    def finish(self, result: RunResult) -> RunResult:
        self._end_periods()
        end = result.ends[self.period]
        periods = self.periods[:] = _cut(self.periods, end)
        powered = [period for period in periods if period.state in ("on", "booting")]
        off_hours = math.fsum(_hours(period) for period in periods if period.state == "off")
        metrics = {
            "node_hours": math.fsum(map(_hours, powered)),
            "off_share": off_hours / (math.fsum(map(_hours, periods)) or 1.0),
            "boots": float(sum(self._warmup <= at <= end for at in self._boots)),
        }
        if any(PRICE in node.spec.annotations.labels for node in self._nodes.values()):
            metrics["node_cost"] = math.fsum(_hours(period) * float(period.labels.get(PRICE, 0)) for period in powered)
        late = _describe_late_totals(periods, result.ends[Period.AVERAGES])
        return result.with_metrics(metrics).with_notes(after=to_notes(NoteCode.LATE_TOTALS, late))

    def on_commit(self, event: Committed) -> None:
        for change in event.changes:
            new = change.object
            if type(new) is api.Node:
                self._end_period(new.id)
                if power_state(self._nodes[new.id]) == "off" and power_state(new) == "booting":
                    self._boots.append(self._cluster.elapsed)
                self._nodes[new.id] = new
            elif type(new) is api.Task and (sign := occupancy_change(change)):
                self._reserve(new, sign)

    def _reserve(self, task: api.Task, sign: int) -> None:
        self._end_period(task.node_id)
        cpus, _, gpus = to_units(reservation_of(task.spec))
        self._cpus[task.node_id] += sign * cpus
        self._gpus[task.node_id] += sign * gpus

    def _end_period(self, node_id: api.NodeId) -> None:
        node, start, end = self._nodes[node_id], self._since[node_id], self._cluster.elapsed
        if end > start:
            state, labels = power_state(node), node.spec.annotations.labels
            cpus, gpus = (self._cpus[node_id] / 1e9, self._gpus[node_id] / WHOLE) if state == "on" else (0.0, 0.0)
            if self._usage:
                cpus = self._usage.pop_cpu_seconds(node_id) / ((end - start) / 1e9)
            self.periods.append(NodePeriod(api.node_name(node), labels, state, cpus, gpus, start / 1e9, end / 1e9))
            self._since[node_id] = end


def occupancy_change(change: api.Change) -> int:
    """Return 1 if the task of the change begins to hold resources of its node, -1 if it ceases to, else 0."""
    new, old = change.object, change.old
    assert isinstance(new, api.Task)
    if change.kind is api.ChangeKind.REMOVED:
        return -occupies_node(new)
    return occupies_node(new) - (isinstance(old, api.Task) and occupies_node(old))


def _describe_late_totals(periods: Sequence[NodePeriod], averaged: api.Duration) -> list[str]:
    """Return a note if most of a total accrues after the time averages have ended. Energy is a mix of these three."""
    weights: dict[str, Callable[[NodePeriod], float]] = {
        "node hours": lambda period: period.state in ("on", "booting"),
        "CPU and GPU hours": lambda period: period.cpus + period.gpus,
        "time": lambda _: 1.0,
    }
    early_periods = _cut(periods, averaged)
    for name, weigh in weights.items():
        early, whole = (sum(_hours(one) * weigh(one) for one in some) for some in (early_periods, periods))
        if early < whole / 2:
            horizon = api.format_duration(api.seconds(math.ceil(averaged / api.SECOND)))
            return [
                f"Totals such as energy run until the last task ends, and {100 * (1 - early / whole):.1f} % of their "
                f"{name} accrued after the last arrival or start. To leave that out, set --horizon {horizon}"
            ]
    return []


def _cut(periods: Sequence[NodePeriod], end: api.Duration) -> tuple[NodePeriod, ...]:
    last = end / 1e9
    begun = (period for period in periods if period.start_seconds < last)
    return tuple(period if period.end_seconds <= last else period._replace(end_seconds=last) for period in begun)


def _hours(period: NodePeriod) -> float:
    return (period.end_seconds - period.start_seconds) / 3600
