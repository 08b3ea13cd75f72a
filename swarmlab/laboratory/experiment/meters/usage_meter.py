"""Usage meter: plays the usage of a trace on the nodes that its tasks have, and measures overload exactly.

The usage is a demand. A node that cannot serve all of it serves the same share to each task. A task that does not run
is served nothing. The new task of a move loads its node, but has no demand of its own. Nor have the other containers
of a node, which load it while it is up.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.framework.metrics import quality
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.laboratory.experiment.meters.measures import EXCESS
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.players.trace_player import TracePlayer, task_number
from swarmlab.laboratory.experiment.runs import NodeOverload, RunResult
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.trace import NO_NODE, is_global
from swarmlab.laboratory.traces.usage_curves import UNCHANGED, diff_by_group, sum_by_group, to_changes
from swarmlab.plugin import Floats
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.facts.task_states import is_excluded, is_live
from swarmlab.scheduling.moves import MOVE_FROM
from swarmlab.scheduling.scheduler.columns.demand import occupies_node
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Curves with longer steps are not the samples of a collector, and are sampled each minute.
_LONGEST_STEP = 5 * api.MINUTE
_METRICS = ("overloaded_time", "unserved_cpu", "unserved_memory", "unserved_waiting", *EXCESS)
#: Place of the node of a task that does not run.
_NOWHERE = 0
#: With rows at more instants than this, one pass over the rows is faster than one over all tasks for each instant.
_FEW_INSTANTS = 8
_NAMED_USERS = 3
_OTHERS = "other containers"


class _TaskLoad(NamedTuple):
    """The load of one task of the trace on one node."""

    #: Index in the trace; after those of its tasks come the other containers of each node.
    number: int
    place: int
    #: As in the history; empty for the second task of a slot.
    slot: str
    is_demand: bool = True


class _Reading(NamedTuple):
    """What holds until a curve, a load or a node changes."""

    #: Nano-CPUs and bytes of each column, and of each node.
    amounts: Floats
    load: Floats
    #: Numerators and denominators of the metrics.
    rates: Floats
    #: Served CPUs of each node.
    served: Floats
    #: {unusable nodes: the result of `sample`}
    series: dict[frozenset[api.NodeId], dict[str, float]]


class UsageMeter(Meter):
    """Measures a cluster that has not begun to run, and gives its host the samples that workers would send.

    `nodes` has the node of each machine of the trace.
    """

    def __init__(
        self,
        trace: Trace,
        cluster: VirtualCluster,
        player: TracePlayer,
        warmup: api.Duration,
        nodes: Sequence[api.NodeId],
    ) -> None:
        assert trace.usage is not None, "only such a trace needs a meter"
        self._trace, self._usage, self._cluster, self._player = trace, trace.usage, cluster, player
        self._warmup, self._nodes = warmup, nodes
        others = trace.start.others if trace.start else ()
        #: The curve and the kind of each `_TaskLoad.number`.
        self._curves = np.append(trace.curve, np.array([curve for _, curve in others], np.int32))
        self._kinds = np.append(trace.kind, np.full(len(others), len(trace.kinds)))
        #: {node: the numbers of its other containers}, and those of these nodes whose load is not in the columns.
        self._others: dict[api.NodeId, list[int]] = {}
        for number, (machine, _) in enumerate(others, len(trace)):
            self._others.setdefault(nodes[machine], []).append(number)
        self._absent_nodes = dict.fromkeys(self._others)
        #: The highest one that `sample` has seen after the warm-up.
        self.overload: NodeOverload | None = None
        #: Called after each sample for the history.
        self.listeners: list[Callable[[], None]] = []
        self._places = {node.id: place for place, node in enumerate(cluster.view.nodes(), _NOWHERE + 1)}
        self._capacity = np.zeros((2, len(self._places) + 1))
        #: Each change of `_values`, `_loads` or a node resets it.
        self._reading: _Reading | None = None
        #: Its values at the last two samples for the history.
        self._sampled_readings: tuple[_Reading | None, _Reading | None] = None, None
        #: A version of the store, and its `find_unusable_nodes`.
        self._unusable = -1, frozenset[api.NodeId]()
        self._accepts_tasks = np.zeros(len(self._places) + 1, np.bool_)
        for node in cluster.view.nodes():
            self._set_capacity(node)
        sizes = [(one.resources.nano_cpus, one.resources.memory_bytes) for one in trace.kinds]
        self._reserved = np.array([*sizes, (0, 0)]).T
        #: Present value of each curve. The last column is that of `NO_CURVE`.
        self._values = np.full((2, max(self._curves.max(), self._usage.curve.max(initial=0)) + 2), UNCHANGED, np.int64)
        #: The first row of the curves that is not applied yet, and the time until which all is measured.
        self._next_row = self._elapsed = 0
        #: The values and applied rows for `read_node_shares`. Observers run late, and must not affect the metrics.
        self._shown_values, self._shown_rows = self._values.copy(), 0
        #: A column for each `_TaskLoad`: its number, its place, and whether it is a demand. Free columns have zeros.
        self._loads = np.zeros((3, 0), np.int64)
        #: For each column, since the last sample: the integrals of CPU and memory, and the time for which it ran.
        self._sums = np.zeros((3, 0))
        self._free: list[int] = []
        #: {service, or task without one: {its load: the column}}
        self._columns: dict[str, dict[_TaskLoad, int]] = {}
        #: Tasks that were on a machine when it lost its power. The store has them as running for some time.
        self._lost: set[api.TaskId] = set()
        #: Integrals after the warm-up: numerator and denominator of each metric, and the served CPU of each node.
        self._totals = np.zeros((2, len(_METRICS)))
        self._cpu_seconds = np.zeros(len(self._places) + 1)
        step = self._usage.step
        interval = max(step, api.USAGE_PERIOD) if 0 < step <= _LONGEST_STEP else api.MINUTE
        self._history = cluster.host.usage_history = UsageHistory("workload", api.Duration(interval))
        cluster.subscribe_power(self._on_power_change)
        for owner in dict.fromkeys(task.service_id or task.id for task in cluster.view.tasks()):
            self._update_loads(owner, cluster.view)
        self._update_others()
        if self._columns:  # What has run before the start has a sample at once.
            self._advance()
            self._sums[:2], self._sums[2] = self._compute_amounts(), 1
        self._sample()

    def mark_end(self) -> None:
        self._advance()
        self._ended = to_metrics(self._totals), self.overload

    def finish(self, result: RunResult) -> RunResult:
        metrics, overload = self._ended
        reasons = result.reasons and replace(result.reasons, overload=overload)
        return replace(result, reasons=reasons).with_metrics(metrics)

    def sample(self, view: SchedulerView | None) -> Mapping[str, float]:
        self._advance()
        if self._unusable[0] != self._cluster.view.version:
            self._unusable = self._cluster.view.version, find_unusable_nodes(view or self._cluster.current_view())
        reading, unusable = self._read(), self._unusable[1]
        if unusable not in reading.series:
            usable = self._accepts_tasks.copy()
            usable[[self._places[node] for node in unusable]] = False
            balance = measure_balance(self._compute_shares(reading.load)[:, usable])
            reading.series[unusable] = to_metrics(reading.rates) | balance
        series = reading.series[unusable]
        if series["overloaded_time"] and self._elapsed >= self._warmup:
            self._record_overload(reading)
        return series

    def read_node_shares(self, at: api.Instant) -> dict[str, tuple[float, float]]:
        """Return {node: the used shares of its CPU and memory} at an instant since the last commit and call."""
        after = int(self._usage.at.searchsorted(at - self._cluster.events.start, "right"))
        self._write_rows(self._shown_values, slice(self._shown_rows, after))
        self._shown_rows = after
        cpu, memory = self._compute_shares(self._sum_by_node(self._compute_amounts(self._shown_values))).tolist()
        return {node: (cpu[place], memory[place]) for node, place in self._places.items()}

    def _sum_by_node(self, amounts: Floats) -> Floats:
        places, size = self._loads[1], len(self._places) + 1
        return np.array([np.bincount(places, amounts[0], size), np.bincount(places, amounts[1], size)], np.float64)

    def _compute_shares(self, load: Floats) -> Floats:
        return np.asarray(load / np.where(self._capacity > 0, self._capacity, np.inf), np.float64)

    def _record_overload(self, reading: _Reading) -> None:
        shares = self._compute_shares(reading.load)
        resource, place = divmod(int(shares.argmax()), shares.shape[1])
        if shares.max() <= (self.overload.share if self.overload else 1):
            return
        if node := self._cluster.view.node(list(self._places)[place - 1]):
            used = np.bincount(self._kinds[self._loads[0]], reading.amounts[resource] * (self._loads[1] == place))
            largest = np.argsort(-used, kind="stable")[:_NAMED_USERS].tolist()
            names = [*(kind.name for kind in self._trace.kinds), _OTHERS]
            users = tuple(names[kind] for kind in largest if used[kind] >= used.max() / 10)
            self.overload = NodeOverload(float(shares.max()), api.node_name(node), ("CPU", "memory")[resource], users)

    def pop_cpu_seconds(self, node: api.NodeId) -> float:
        """Return the CPU time that a node has served after the warm-up and since the last call."""
        self._advance()
        place = self._places[node]
        found, self._cpu_seconds[place] = float(self._cpu_seconds[place]), 0.0
        return found

    # --- time

    def _advance(self) -> None:
        """Measure until now. The tasks have kept their nodes since the last call."""
        usage, now = self._usage, self._cluster.elapsed
        after = int(usage.at.searchsorted(now, "right"))
        times = usage.at[self._next_row : after]
        if len(times) > _FEW_INSTANTS and np.count_nonzero(np.diff(times)) > _FEW_INSTANTS:
            self._integrate_rows(slice(self._next_row, after), now)
            self._apply_rows(after)
        while self._next_row < after:
            self._integrate(at := usage.at.item(self._next_row))
            self._apply_rows(int(usage.at.searchsorted(at, "right")))
        self._integrate(now)

    def _apply_rows(self, after: int) -> None:
        self._write_rows(self._values, slice(self._next_row, after))
        self._next_row, self._reading = after, None

    def _write_rows(self, curves: NDArray[np.int64], rows: slice) -> None:
        for values, amounts in zip(curves, self._usage.amounts[:, rows], strict=True):
            is_given = amounts != UNCHANGED
            values[self._usage.curve[rows][is_given]] = amounts[is_given]

    def _integrate_rows(self, rows: slice, until: int) -> None:
        """Do what `_integrate` does between all of these rows. Each row changes only the nodes of its curve."""
        usage, curves = self._usage, self._curves[self._loads[0]]
        order = np.flatnonzero(self._loads[1:].any(axis=0))
        order = order[np.argsort(curves[order], kind="stable")]
        first = curves[order].searchsorted(usage.curve[rows])
        counts = curves[order].searchsorted(usage.curve[rows], "right") - first
        row = np.repeat(np.arange(rows.start, rows.stop), counts)
        # An entry for the present amounts of each column, then one for each row and column, in the order of time.
        column = np.append(order, order[np.arange(len(row)) + np.repeat(first + counts - counts.cumsum(), counts)])
        at = np.append(np.full(len(order), self._elapsed), usage.at[row])
        amounts = np.hstack([self._compute_amounts()[:, order].astype(np.int64), usage.amounts[:, row]])
        changes = [to_changes(own, column) for own in amounts]
        for sums, own in zip(self._sums, changes, strict=False):
            sums += np.bincount(column, own * ((until - at) / api.SECOND), len(sums))
        self._sums[2] += (until - self._elapsed) / api.SECOND
        _, place, is_demand = self._loads[:, column]
        load = np.array([sum_by_group(own, place) for own in changes])
        left = np.maximum(until - np.maximum(at, self._warmup), 0)
        seconds = diff_by_group(left[::-1], place[::-1])[::-1] / api.SECOND
        demand = np.array([sum_by_group(own * is_demand, place) for own in changes]) * seconds
        excess = np.maximum(load - self._capacity[:, place], 0)
        overloaded = seconds[excess.any(axis=0) & (place != _NOWHERE)].sum()
        node_seconds = len(self._places) * max(until - max(self._elapsed, self._warmup), 0) / api.SECOND
        waiting = demand[:, place == _NOWHERE].sum(axis=1)
        self._totals += to_fractions(overloaded, node_seconds, demand, excess / np.maximum(load, 1), waiting)
        self._cpu_seconds += np.bincount(place, (load[0] - excess[0]) / 1e9 * seconds, len(self._cpu_seconds))
        self._elapsed = until

    def _integrate(self, until: int) -> None:
        if until == self._elapsed:
            return
        reading, seconds = self._read(), (until - self._elapsed) / api.SECOND
        self._sums[:2] += reading.amounts * seconds
        self._sums[2] += seconds
        if until > self._warmup:
            seconds = min(seconds, (until - self._warmup) / api.SECOND)
            self._totals += reading.rates * seconds
            self._cpu_seconds += reading.served * seconds
        self._elapsed = until

    def _compute_amounts(self, curves: NDArray[np.int64] | None = None) -> Floats:
        """Return the present nano-CPUs and bytes of each column, or those for other values of the curves."""
        numbers = self._loads[0]
        values = (self._values if curves is None else curves).take(self._curves[numbers], axis=1)
        reserved = self._reserved.take(self._kinds[numbers], axis=1)
        return np.asarray(np.where(values == UNCHANGED, reserved, values), np.float64)

    def _read(self) -> _Reading:
        if self._reading is not None:
            return self._reading
        amounts, nodes = self._compute_amounts(), len(self._places)
        load, demand = self._sum_by_node(amounts), self._sum_by_node(amounts * self._loads[2])
        excess = np.maximum(load - self._capacity, 0)
        overloaded = int(np.count_nonzero(excess[:, _NOWHERE + 1 :].any(axis=0)))
        rates = to_fractions(overloaded, nodes, demand, excess / np.maximum(load, 1), demand[:, _NOWHERE])
        self._reading = _Reading(amounts, load, rates, (load[0] - excess[0]) / 1e9, {})
        return self._reading

    def _sample(self) -> None:
        """Add the means since the last sample to the history, which so has only the past."""
        self._advance()
        self._cluster.run_observations()
        if self._is_steady():
            self._history.repeat(self._cluster.events.now)
        else:
            self._add_means()
        self._sampled_readings = self._sampled_readings[1], self._reading
        self._sums[:] = 0
        self._update_others()
        for listener in self.listeners:
            listener()
        self._cluster.events.schedule_after(self._history.interval, self._sample)

    def _is_steady(self) -> bool:
        """Return whether nothing has changed in the last two intervals, so that their means are equal."""
        earlier, last = self._sampled_readings
        return earlier is not None and earlier is last is self._reading

    def _add_means(self) -> None:
        has_run = ((self._sums[2] > 0) & (self._loads[1] != _NOWHERE)).tolist()
        loads = chain.from_iterable(columns.items() for columns in self._columns.values())
        running = {load.slot: column for load, column in loads if load.slot and has_run[column]}
        sums = self._sums[:, list(running.values())]
        self._history.add(self._cluster.events.now, list(running), np.round(sums[:2] / sums[2]))

    # --- placement

    def on_commit(self, event: Committed) -> None:
        self._advance()
        owners: dict[str, None] = {}
        for change in event.changes:
            new = change.object
            if type(new) is api.Task:
                owners[new.service_id or new.id] = None
            elif type(new) is api.Service:
                owners[new.id] = None
            elif type(new) is api.Node:
                self._set_capacity(new)
                if new.status.state is not api.NodeState.READY:
                    self._remove_others(new.id)
        for owner in owners:
            self._update_loads(owner, event.view)
        self._update_others()

    def _update_others(self) -> None:
        """Add the other containers of the nodes that are up again. The history has them under the id of their node."""
        for node in [node for node in self._absent_nodes if self._cluster.is_connected(node)]:
            del self._absent_nodes[node]
            self._set_loads(node, [_TaskLoad(one, self._places[node], node, False) for one in self._others[node]])

    def _remove_others(self, node: api.NodeId) -> None:
        if node in self._others:
            self._absent_nodes[node] = None
            self._set_loads(node, [])

    def _on_power_change(self, node: api.NodeId, has_power: bool) -> None:
        if has_power:
            return
        self._advance()
        self._remove_others(node)
        view = self._cluster.view
        tasks = [task for task in view.tasks_on(node) if task.status.state is api.TaskState.RUNNING]
        self._lost.update(task.id for task in tasks)
        for owner in dict.fromkeys(task.service_id or task.id for task in tasks):
            self._update_loads(owner, view)

    def _set_capacity(self, node: api.Node) -> None:
        self._reading = None
        is_active = node.spec.availability is api.Availability.ACTIVE
        self._accepts_tasks[self._places[node.id]] = is_active and node.status.state is api.NodeState.READY
        if node.description is not None and (resources := node.description.resources) is not None:
            self._capacity[:, self._places[node.id]] = resources.nano_cpus, resources.memory_bytes

    def _update_loads(self, owner: str, view: Snapshot) -> None:
        self._set_loads(owner, list(self._find_loads(owner, view)))

    def _set_loads(self, owner: str, loads: Sequence[_TaskLoad]) -> None:
        before = self._columns.pop(owner, {})
        if loads:
            self._columns[owner] = {one: before.pop(one) if one in before else self._add_load(one) for one in loads}
        for column in before.values():
            self._loads[:, column] = 0
            self._free.append(column)
            self._reading = None

    def _add_load(self, load: _TaskLoad) -> int:
        if not self._free:
            size = self._loads.shape[1]
            more = ((0, 0), (0, size // 4 + 16))
            self._loads, self._sums = np.pad(self._loads, more), np.pad(self._sums, more)
            self._free += range(size, self._loads.shape[1])
        column = self._free.pop()
        self._loads[:, column], self._sums[:, column] = (load.number, load.place, load.is_demand), 0
        self._reading = None
        return column

    def _find_loads(self, owner: str, view: Snapshot) -> Iterator[_TaskLoad]:
        """Yield the present loads of a service, or of a task without one.

        The trace decides which curves a service has, so that the demand does not depend on the replica that stops.
        """
        if (single := view.task(api.TaskId(owner))) is not None:
            yield _TaskLoad(task_number(single.id), self._find_place(single), owner)
            return
        numbers = self._player.present_replicas.get(api.ServiceId(owner), {})
        slots: dict[str, list[api.Task]] = {}
        for task in sorted(view.tasks_of(api.ServiceId(owner)), key=lambda task: task.slot):
            if is_excluded(task):
                continue
            if task.desired_state < api.TaskState.REMOVE and task.status.state <= api.TaskState.RUNNING:
                slots.setdefault(slot_key(task), []).append(task)
        kept = {
            one.number: one.slot for one in self._columns.get(owner, ()) if one.slot in slots and one.number in numbers
        }
        if numbers and is_global(self._trace.kinds[self._trace.kind[next(iter(numbers))]]):
            # What was measured on a node stays there.
            homes = {
                f"{owner}.{self._nodes[node]}": one for one in numbers if (node := self._trace.node[one]) != NO_NODE
            }
            kept = {number: slot for number, slot in kept.items() if slot not in homes}
            kept |= {number: slot for slot, number in homes.items()}
        taken = set(kept.values())
        # A lost task stays in the store after its slot was given up.
        free = (slot for slot, tasks in slots.items() if slot not in taken and any(map(is_live, tasks)))
        for number in numbers:
            slot = kept.get(number) or next(free, "")
            tasks = slots.get(slot, [])
            if not any(map(is_live, tasks)) and is_global(self._trace.kinds[self._trace.kind[number]]):
                continue  # Its demand has ended with its node.
            place = max(map(self._find_place, tasks), default=_NOWHERE)
            yield _TaskLoad(number, place, slot)
            arriving = (one for one in tasks if MOVE_FROM in one.annotations.labels and _is_starting(one))
            for target in dict.fromkeys(self._places[one.node_id] for one in arriving):
                yield _TaskLoad(number, target, "", is_demand=False)

    def _find_place(self, task: api.Task) -> int:
        is_running = task.status.state is api.TaskState.RUNNING and task.id not in self._lost
        return self._places[task.node_id] if is_running else _NOWHERE


def _is_starting(task: api.Task) -> bool:
    return occupies_node(task) and is_live(task) and task.status.state < api.TaskState.RUNNING


def to_fractions(overloaded: float, nodes: float, demand: Floats, unserved_share: Floats, waiting: Floats) -> Floats:
    """Return the numerators and the denominators of the metrics. The arrays have CPU first, and then memory."""
    unserved, whole = (demand * unserved_share).sum(axis=1).tolist(), demand.sum(axis=1).tolist()
    main = 0 if whole[0] else 1
    beyond = (unserved - waiting).tolist()
    excess = [beyond[row] if beyond[row] > 1e-9 * whole[row] else 0.0 for row in (0, 1)]  # The rest is rounding.
    return np.array([(overloaded, *unserved, waiting[main], *excess), (nodes, *whole, whole[main], *whole)])


def measure_balance(shares: Floats) -> dict[str, float]:
    """Return the series of balance for the used shares of the nodes that accept tasks: CPU first, and then memory."""
    series = {}
    for resource, load in zip(("cpu", "memory"), shares, strict=True):
        series[f"imbalance_measured_{resource}"] = float(quality.imbalance(load))
        series[f"headroom_measured_{resource}"] = 1.0 - float(load.max(initial=0.0))
    return series


def to_metrics(fractions: Floats) -> dict[str, float]:
    """Return the metrics for a result of `to_fractions`, or for a sum of such results."""
    return {
        name: part / whole if whole else 0.0 for name, part, whole in zip(_METRICS, *fractions.tolist(), strict=True)
    }
