"""Counts the pods of sets of services on each node. The counts are updated incrementally between reads."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin import Ints, read_only
from swarmlab.scheduling.scheduler.columns.base_columns import AddedTasks, BaseColumns
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable, Lineage
from swarmlab.scheduling.scheduler.columns.service_index import ServiceSet

_NO_ROWS: Mapping[int, int] = {}


class _Counted(NamedTuple):
    """The part of an `ActiveSum` that comes from one service."""

    weight: int
    #: {node row: the service's stored tasks there}. Any change gives a new object, so `is` detects it.
    rows: Mapping[int, int]
    added: AddedTasks


_UNCOUNTED = _Counted(0, _NO_ROWS, ())


class ActiveSum:
    """Weighted sum of the active tasks of some services on each node. It is valid for one set of nodes.

    Reading it on another branch or version costs one comparison for each service. Only the services that differ are
    counted again.
    """

    def __init__(self, services: ServiceSet, n: int) -> None:
        self._services, self._version = services, -1
        self._counted: dict[api.ServiceId, _Counted] = {}
        self._total: Ints = read_only(np.zeros(n, np.int64))
        #: The change history of the table that was read last.
        self._lineage: Lineage | None = None

    def read(self, table: BranchNodeTable) -> Ints:
        """Return the weighted number of active tasks on each node of a branch."""
        weights = self._services.weights
        services: Iterable[api.ServiceId]
        if self._version != self._services.version:
            self._version, services = self._services.version, {**self._counted, **weights}
        else:
            services = self._changed_services(table.lineage)
        self._lineage = table.lineage
        total, stored = None, table.base.services
        for service in services:
            old, weight = self._counted.get(service, _UNCOUNTED), weights.get(service, 0)
            rows, added = stored.get(service, _NO_ROWS), table.added_tasks(service)
            if old.rows is not rows or old.added is not added or old.weight != weight:
                total = self._total.copy() if total is None else total
                new = self._counted[service] = _Counted(weight, rows, added)
                _replace_counted(total, old, new, table.base)
                if not weight:
                    del self._counted[service]
        if total is not None:
            self._total = read_only(total)
        return self._total

    def _changed_services(self, lineage: Lineage | None) -> Iterable[api.ServiceId]:
        """Return the services that changed since the last read; all if this branch does not extend the one read."""
        weights, steps = self._services.weights, list[api.ServiceId]()
        while lineage is not self._lineage:
            if lineage is None or len(steps) > len(weights):
                return weights
            service, lineage = lineage
            steps.append(service)
        return [service for service in dict.fromkeys(steps) if service in weights]


def _replace_counted(total: Ints, old: _Counted, new: _Counted, base: BaseColumns) -> None:
    if old.rows is not new.rows or old.weight != new.weight:
        _add_rows(total, old.rows, -old.weight, base)
        _add_rows(total, new.rows, new.weight, base)
    if (
        old.weight == new.weight
        and len(new.added) == len(old.added) + 1
        and (not old.added or old.added[0] is new.added[1])
    ):
        # Fast path: one placement more than before, as when tasks are placed one by one.
        _add_placed(total, new.added[:1], new.weight)
    else:
        _add_placed(total, old.added, -old.weight)
        _add_placed(total, new.added, new.weight)


def _add_rows(total: Ints, rows: Mapping[int, int], weight: int, base: BaseColumns) -> None:
    if rows and weight:
        places = base.node_rows.places[np.fromiter(rows.keys(), np.int64, len(rows))]
        total[places] += weight * np.fromiter(rows.values(), np.int64, len(rows))


def _add_placed(total: Ints, added: AddedTasks, weight: int) -> None:
    if added:
        nodes, counts = added[0] if len(added) == 1 else map(np.concatenate, zip(*added, strict=True))
        np.add.at(total, nodes, counts.astype(np.int64, copy=False) * weight)


class PodCounter:
    """Counts pods on one branch.

    A pod that is stopping still counts for affinity and host ports, but not for spread constraints. A pod that is
    moving counts on both nodes until its successor runs, and afterwards only on the new node.

    Args:
        table: The branch.
        with_replaced: Whether to count the pods that a newer pod is replacing.
    """

    __slots__ = ("_with_replaced", "table")

    def __init__(self, table: BranchNodeTable, *, with_replaced: bool = True) -> None:
        self.table, self._with_replaced = table, with_replaced

    def running(self, services: ServiceSet) -> Ints:
        """Return the weighted number of pods on each node, without those that are stopping."""
        table, traits = self.table, self.table.base.traits
        total = traits.cached(services, lambda: ActiveSum(services, traits.n)).read(table)
        if self._with_replaced and table.replaced:
            total = total.copy()
            for service, place in table.replaced:
                total[place] += services.weights.get(service, 0)
        return total

    def present(self, services: ServiceSet) -> Ints:
        """Return the weighted number of pods on each node, with those that are stopping."""
        total, base, weights = self.running(services), self.table.base, services.weights
        if base.stopping:
            candidates = weights if len(weights) < len(base.stopping) else base.stopping
            stopping = [service for service in candidates if service in weights and service in base.stopping]
            total = total.copy() if stopping else total
            for service in stopping:
                _add_rows(total, base.stopping[service], weights[service], base)
        return total
