"""Load of the nodes of a cluster, from the scheduler's columns: as gauges, and as the sample of an arm."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from heapq import nlargest, nsmallest
from typing import Any
from zlib import crc32

import numpy as np
import numpy.typing as npt

from swarmlab import api
from swarmlab.framework.metrics import quality
from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.framework.metrics.registry import Labels, LazyGauge, MetricRegistry
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.scheduler.columns.node_columns import CopyOnWriteArray, NodeColumns
from swarmlab.scheduling.scheduler.views.usable_nodes import to_usable_flags

#: Most nodes and services in the sample of an arm. More do not fit on a dashboard.
ARM_NODES, ARM_SERVICES = 200, 12
#: Pairs of service and node in that sample, for each node and for each service. This keeps the number of series linear.
PAIRS_PER_NODE, PAIRS_PER_SERVICE = 2, 4
_DOWN = (api.NodeState.DOWN, api.NodeState.DISCONNECTED)


#: {general aim: the measure that stands for it on a dashboard}
_GENERAL_AIMS = {"spread": "imbalance_tasks:lower", "pack": "packing:higher"}


class NodeLoads:
    """Load of all nodes at one instant, in the order of their ids. The `unusable` ones are no imbalance."""

    def __init__(self, columns: NodeColumns, unusable: Collection[api.NodeId] = ()) -> None:
        self._columns = columns
        self._node_rows = columns.node_rows()
        self.ready = self._of(columns.ready)
        self._usable = self.ready & to_usable_flags(self._node_rows.ids, unusable)
        self.tasks = self._of(columns.tasks)
        cpu, memory = self._of(columns.cpu_total), self._of(columns.memory_total)
        #: {resource: (total, free)}
        self.resources = {
            "cpu": (cpu, cpu - self._of(columns.cpu_used)),
            "memory": (memory, memory - self._of(columns.memory_used)),
        }

    def _of(self, column: CopyOnWriteArray) -> npt.NDArray[Any]:
        return column.snapshot(self._node_rows)

    def _occupying(self) -> npt.NDArray[Any]:
        """Return `NodeTable.guests` of the ready nodes."""
        bound = np.zeros(int(self._node_rows.rows.max(initial=0)) + 1, np.int32)
        tasks_by_service = self._columns.services.snapshot()
        for service in self._columns.node_bound:
            for row, count in tasks_by_service.get(service, {}).items():
                if row < len(bound):
                    bound[row] += count
        occupying: npt.NDArray[Any] = (self.tasks - bound[self._node_rows.rows])[self.ready]
        return occupying

    def write_gauges(self, registry: MetricRegistry) -> None:
        """Write the gauges for balance, allocation and stranded capacity of the ready nodes."""
        uneven: dict[Labels, float] = {(name,): value for name, value in self.imbalances().items()}
        filled: dict[Labels, float] = {}
        for resource, (total, free) in self.resources.items():
            filled[resource,] = float(quality.allocation(total[self.ready], free[self.ready]))
        registry.set_gauges("swarmlab_placement_imbalance_ratio", uneven)
        registry.set_gauges("swarmlab_placement_allocated_ratio", filled)
        stranded = self._stranded()
        registry.set_gauges("swarmlab_placement_stranded_ratio", stranded)
        registry.set_gauges("swarmlab_placement_fragmentation_ratio", stranded)
        registry.set_gauge("swarmlab_placement_nodes_used", int(np.count_nonzero(self._occupying())))

    def lazy_gauges(self, view: Snapshot, services: Mapping[api.ServiceId, str]) -> dict[str, LazyGauge]:
        """Return the gauges of each node and each service, computed when they are read. `services`: {id: name}."""
        ids, tasks = self._node_rows.ids, self.tasks.tolist()
        shares = {name: quality.shares(total, free).tolist() for name, (total, free) in self.resources.items()}

        def named() -> Iterator[tuple[str, str]]:
            return ((key, _hostname(view, key)) for key in ids)

        def allocated() -> Iterator[tuple[Labels, float]]:
            for resource, values in shares.items():
                for name, value in zip(named(), values, strict=True):
                    yield (*name, resource), value

        unready = (view.node(ids[place]) for place in np.flatnonzero(~self.ready).tolist())
        down = [node for node in unready if node is not None and node.status.state in _DOWN]
        return {
            "swarmlab_node_down": LazyGauge(len(down), lambda: (((one.id, api.node_name(one)), 1) for one in down)),
            "swarmlab_node_tasks": LazyGauge(len(ids), lambda: zip(named(), tasks, strict=True)),
            "swarmlab_node_allocated_ratio": LazyGauge(len(ids) * len(shares), allocated),
            "swarmlab_service_skew_tasks": self._skew(services),
        }

    def _stranded(self) -> dict[Labels, float]:
        """Return the share of the free resources that a task of mean size cannot use."""
        tasks = int(self.tasks[self.ready].sum())
        ready = {name: (total[self.ready], free[self.ready]) for name, (total, free) in self.resources.items()}
        fits = [free >= (total - free).sum() / max(tasks, 1) for total, free in ready.values()]
        fit = np.logical_and.reduce(fits)[None]
        return {(name,): float(quality.stranded(free[None], fit)) for name, (_, free) in ready.items()}

    def _skew(self, services: Mapping[api.ServiceId, str]) -> LazyGauge:
        """Return {(name,): tasks on the ready node with most of them, less those on the one with fewest}."""
        nodes = int(np.count_nonzero(self.ready))
        unready = set(self._node_rows.rows[~self.ready].tolist())
        there = self._columns.services.snapshot()

        def skew(key: api.ServiceId) -> int:
            on = there.get(key, {})
            counts = [count for row, count in on.items() if row not in unready] if unready else on.values()
            return max(counts, default=0) - (min(counts, default=0) if len(counts) == nodes else 0)

        return LazyGauge(len(services), lambda: (((name,), skew(key)) for key, name in services.items()))

    def imbalances(self) -> dict[str, float]:
        """Return {"tasks" or a resource: imbalance of the ready nodes that a workload may use}."""
        found = {"tasks": float(quality.imbalance(self.tasks[self._usable].astype(np.float64)))}
        for resource, (total, free) in self.resources.items():
            load = quality.shares(total, free)[self._usable]
            found[resource] = float(quality.imbalance(load, total[self._usable] > 0))
        return found

    def arm_sample(
        self,
        view: Snapshot,
        used_shares: Mapping[str, tuple[float, float]],
        *,
        waiting: int,
        moves: int,
        own: Mapping[str, float] | None = None,
        aims: Iterable[str] = (),
    ) -> ArmSample:
        """Return the placement as an arm of a comparison.

        `waiting` tasks have no node; `moves` were made so far; `own` are further measures; `aims` are from its host.
        """
        tasks = self.tasks[self.ready]
        total, free = (np.array(amounts)[:, self.ready] for amounts in zip(*self.resources.values(), strict=True))
        occupying = self._occupying()
        used = int(np.count_nonzero(occupying))
        measures = {
            **(own or {}),
            "imbalance_tasks": float(quality.imbalance(self.tasks[self._usable].astype(np.float64))),
            "packing": float(quality.packing(total, free, occupying)),
            "nodes_used": used,
            "nodes_empty": len(tasks) - used,
            "waiting": waiting,
            "moves": moves,
        }
        objectives = dict(_GENERAL_AIMS.get(aim, aim).partition(":")[::2] for aim in aims)
        for name in self.resources:
            if f"imbalance_{name}" in objectives:
                measures[f"imbalance_{name}"] = self.imbalances()[name]
        names = self._shown_nodes(view)
        return ArmSample(
            objectives={name: better for name, better in objectives.items() if name in measures},
            measures={name: float(value) for name, value in measures.items()},
            nodes={name: int(self.tasks[place]) for place, name in names.items()},
            services=self._service_tasks(view, {int(self._node_rows.rows[at]): name for at, name in names.items()}),
            loads=self._to_loads(names, used_shares),
        )

    def _to_loads(
        self, names: Mapping[int, str], used: Mapping[str, tuple[float, float]]
    ) -> dict[str, dict[str, float]]:
        """Return `ArmSample.loads`. `names`: {place: name}."""
        ids, found = self._node_rows.ids, {}
        reserved = np.max([(total - free) / np.maximum(total, 1) for total, free in self.resources.values()], axis=0)
        if reserved.any():
            found["reservation"] = {name: float(reserved[at]) for at, name in names.items()}
        if used:
            known = (at for at in names if ids[at] in used or not self.tasks[at])
            found["usage"] = {names[at]: max(used.get(ids[at], (0.0,))) for at in known}
        return found

    def _shown_nodes(self, view: Snapshot) -> dict[int, str]:
        """Return {place of a node in the sample: its name}. Equal host names are followed by the node's id."""
        ids = self._node_rows.ids
        # All arms choose the same nodes. The lowest ids would be no fair sample, since ties go to them.
        chosen = nsmallest(ARM_NODES, range(len(ids)), key=lambda place: crc32(ids[place].encode()))
        names = {place: _hostname(view, ids[place]) for place in sorted(chosen)}
        common = Counter(names.values())
        return {
            place: name if name and common[name] == 1 else f"{name}/{ids[place]}"
            for place, name in names.items()
            if self.ready[place] or self.tasks[place]
        }

    def _service_tasks(self, view: Snapshot, names: Mapping[int, str]) -> dict[str, dict[str, int]]:
        """Return {service: {node: tasks}} of the largest services, each whole or not at all. `names`: {row: name}."""
        there = self._columns.services.snapshot()
        room = PAIRS_PER_NODE * len(self.tasks) + PAIRS_PER_SERVICE * view.count(api.Service)
        found = {}
        for key in nlargest(ARM_SERVICES, sorted(there), key=lambda key: sum(there[key].values())):
            service, counts = view.service(key), there[key]
            nodes = {name: counts[row] for row, name in names.items() if counts.get(row)}
            if service is not None and 0 < len(nodes) <= room:
                found[api.name_of(service)] = nodes
                room -= len(nodes)
        return found


def _hostname(view: Snapshot, key: api.NodeId) -> str:
    node = view.node(key)
    return api.node_name(node) if node is not None else ""
