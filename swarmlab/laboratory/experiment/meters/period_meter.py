"""Records each stay of a task on a node, and each period in which a node is unchanged."""

from pathlib import Path

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.control_plane.virtual.virtual_cluster import power_state
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.task_periods import TaskPeriods, to_cells
from swarmlab.laboratory.experiment.period_tables import NODES, TASKS, Cells, TablePacker
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.traces.files.csv_cells import to_csv_line

_STATES = {api.NodeState.DOWN: "down", api.NodeState.DISCONNECTED: "disconnected"}
_AVAILABILITIES = {
    api.Availability.ACTIVE: "ready",
    api.Availability.PAUSE: "paused",
    api.Availability.DRAIN: "drained",
}


class PeriodMeter(Meter):
    """Follows a cluster that has not begun to run.

    Args:
        cluster: The cluster. If its machines can fail, subscribe `on_power` to that.
        tasks: Gets the changes of tasks.
        spool: As for `TablePacker`.
    """

    period = Period.TOTALS

    def __init__(self, cluster: ObservedCluster, tasks: TaskPeriods, spool: Path | None) -> None:
        self._cluster, self._tasks = cluster, tasks
        self._packer = TablePacker(NODES, spool)
        #: {node: (start of its open period, (name, state, whether it has failed), resources and labels)}
        self._open: dict[api.NodeId, tuple[int, tuple[str, str, bool], Cells]] = {}
        for node in cluster.view.nodes():
            self._update_node(node, has_power=True)

    def on_commit(self, event: Committed) -> None:
        if not event.is_routine:
            for change in event.changes:
                if type(node := change.object) is not api.Node:
                    continue
                if change.kind is api.ChangeKind.REMOVED:
                    self._end_period(node.id)
                else:
                    self._update_node(node, has_power=self._has_power(node.id))
        self._tasks.on_commit(event)

    def _has_power(self, node_id: api.NodeId) -> bool:
        """Return the last argument of `on_power`. The cluster changes its own answer only after a node's return."""
        return node_id not in self._open or not self._open[node_id][1][2]

    def on_power(self, node_id: api.NodeId, has_power: bool) -> None:
        """Record that a machine fails or starts. The managers notice a failure later, and a short one not at all."""
        if (node := self._cluster.view.node(node_id)) is not None:
            self._update_node(node, has_power=has_power)
        if not has_power:
            self._tasks.on_power_loss(node_id)

    def _update_node(self, node: api.Node, *, has_power: bool) -> None:
        if node.description is None:  # Its agent has not reported yet, so it has neither a name nor a size.
            return
        own = api.node_name(node), _name_state(node), not has_power
        cells = to_cells(node.description.resources or api.Resources(), node.spec.annotations.labels)
        if node.id not in self._open or self._open[node.id][1:] != (own, cells):
            self._end_period(node.id)
            self._open[node.id] = self._cluster.elapsed, own, cells

    def _end_period(self, node_id: api.NodeId) -> None:
        if node_id not in self._open:
            return
        start, (name, state, has_failed), cells = self._open.pop(node_id)
        end = self._cluster.elapsed
        if start < end:
            line = to_csv_line((name, start / api.SECOND, end / api.SECOND, state, has_failed))
            self._packer.add(line, tuple(cells.items()), dict)

    def finish(self, result: RunResult) -> RunResult:
        for node_id in list(self._open):
            self._end_period(node_id)
        return replace(result, packed_tables={TASKS.file: self._tasks.finish(), NODES.file: self._packer.finish()})


def _name_state(node: api.Node) -> str:
    match power_state(node):
        case "on":
            return _AVAILABILITIES[node.spec.availability]
        case "down":
            return _STATES.get(node.status.state, "joining")
        case sleeping:
            return sleeping
