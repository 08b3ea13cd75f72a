"""Records each stay of a task on a node, and each period in which a node is unchanged."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.control_plane.virtual.virtual_cluster import power_state
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.task_meter import find_last_chance
from swarmlab.laboratory.experiment.meters.task_periods import TaskPeriods, to_cells
from swarmlab.laboratory.experiment.period_tables import NODES, TASKS, Cells, TablePacker
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.traces.files.csv_cells import to_csv_line
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes
from swarmlab.scheduling.scheduler.views.view import SchedulerView

_STATES = {api.NodeState.DOWN: "down", api.NodeState.DISCONNECTED: "disconnected"}
_AVAILABILITIES = {
    api.Availability.ACTIVE: "ready",
    api.Availability.PAUSE: "paused",
    api.Availability.DRAIN: "drained",
}


class _NodeRow(NamedTuple):
    """The cells of a period, except its times."""

    name: str
    state: str
    has_failed: bool
    is_usable: bool
    #: Resources and labels.
    cells: Cells


class PeriodMeter(Meter):
    """Follows a cluster that has not begun to run.

    Args:
        cluster: The cluster.
        tasks: Gets the changes of tasks.
        spool: As for `TablePacker`.
    """

    period = Period.TOTALS

    def __init__(self, cluster: ObservedCluster, tasks: TaskPeriods, spool: Path | None) -> None:
        self._cluster, self._tasks = cluster, tasks
        self._packer = TablePacker(NODES, spool)
        #: {node: (start of its open period, its cells)}
        self._open: dict[api.NodeId, tuple[int, _NodeRow]] = {}
        self._unusable = frozenset[api.NodeId]()
        self._has_sampled = False
        #: Returns {running task: the instant at which it will finish}.
        self.list_planned_ends: Callable[[], Mapping[api.TaskId, int]] = dict
        for node in cluster.view.nodes():
            self._update_node(node, has_power=True)

    def on_commit(self, event: Committed) -> None:
        if not event.is_routine:
            for change in event.changes:
                if type(node := change.object) is not api.Node:
                    continue
                if change.kind is api.ChangeKind.REMOVED:
                    self._end_period(node.id, self._cluster.elapsed)
                else:
                    self._update_node(node, has_power=self._has_power(node.id))
        self._tasks.on_commit(event)

    def sample(self, view: SchedulerView | None, /) -> Mapping[str, float]:
        """Find the nodes that no workload may use. That needs a view, which is too costly for each commit."""
        if view is None:
            return {}
        before, self._unusable = self._unusable, find_unusable_nodes(view)
        for node_id in sorted(self._open.keys() & (before ^ self._unusable)):
            start, row = self._open[node_id]
            row = row._replace(is_usable=node_id not in self._unusable)
            if self._has_sampled:
                self._begin_period(node_id, row)
            else:  # A node that is never usable thus has no short first period in which it seems so.
                self._open[node_id] = start, row
        self._has_sampled = True
        return {}

    def _has_power(self, node_id: api.NodeId) -> bool:
        """Return the last argument of `on_power`. The cluster changes its own answer only after a node's return."""
        return node_id not in self._open or not self._open[node_id][1].has_failed

    def on_power(self, node_id: api.NodeId, has_power: bool) -> None:
        """Record that a machine fails or starts. The managers notice a failure later, and a short one not at all."""
        if (node := self._cluster.view.node(node_id)) is not None:
            self._update_node(node, has_power=has_power)
        if not has_power:
            self._tasks.on_power_loss(node_id)

    def _update_node(self, node: api.Node, *, has_power: bool) -> None:
        if node.description is None:  # Its agent has not reported yet, so it has neither a name nor a size.
            return
        cells = to_cells(node.description.resources or api.Resources(), node.spec.annotations.labels)
        row = _NodeRow(api.node_name(node), _name_state(node), not has_power, node.id not in self._unusable, cells)
        if node.id not in self._open or self._open[node.id][1] != row:
            self._begin_period(node.id, row)

    def _begin_period(self, node_id: api.NodeId, row: _NodeRow) -> None:
        self._end_period(node_id, self._cluster.elapsed)
        self._open[node_id] = self._cluster.elapsed, row

    def _end_period(self, node_id: api.NodeId, end: int) -> None:
        if node_id not in self._open:
            return
        start, (name, state, has_failed, is_usable, cells) = self._open.pop(node_id)
        if start < end:
            line = to_csv_line((name, start / api.SECOND, end / api.SECOND, state, has_failed, is_usable))
            self._packer.add(line, tuple(cells.items()), dict)

    def finish(self, result: RunResult) -> RunResult:
        """Add the tables. A run stops when nothing can delay its tasks any more, so their planned ends are final."""
        events = self._cluster.events
        is_cut = bool(result.run.horizon) or result.done < 1
        ends = {} if is_cut else self.list_planned_ends()
        last_end = max([events.now, *ends.values()])
        for node_id in list(self._open):
            self._end_period(node_id, last_end - events.start)
        self._tasks.finish_tasks(ends)
        tasks = self._tasks.finish(events.start + find_last_chance(result))
        return replace(result, packed_tables={TASKS.file: tasks, NODES.file: self._packer.finish()})


def _name_state(node: api.Node) -> str:
    match power_state(node):
        case "on":
            return _AVAILABILITIES[node.spec.availability]
        case "down":
            return _STATES.get(node.status.state, "joining")
        case sleeping:
            return sleeping
