"""The argument of the hook `swarmlab_cost`: what nodes would hold."""

from collections.abc import Mapping, Sequence

import numpy as np
from msgspec import field

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Floats, Ints, read_only
from swarmlab.plugin.names import record_name, to_only_service
from swarmlab.plugin.nodes import NodeTable


class NodeContents(api.Value, frozen=True, eq=False, kw_only=True):
    """Candidates for a cost function, as arrays. Each is a node with its proposed tasks; nodes may repeat."""

    #: Index of the node in the columns of `NodeTable`.
    node: Ints
    #: Number of the tasks that keep it in use, as `NodeTable.guests`.
    tasks: Floats
    #: Reserved nano-CPUs.
    cpu: Floats
    #: Reserved bytes.
    memory: Floats
    #: {name of a service: its row in `counts`}. The last row has only zeros.
    rows: Mapping[str, int]
    #: Task counts, with a row for each service and a column for each candidate.
    counts: Counts
    #: Tasks of each row in the whole cluster, with those that are being placed.
    totals: Ints
    #: {name within a stack: the keys of `rows` for it}
    full_names: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for column in (self.node, self.tasks, self.cpu, self.memory, self.counts, self.totals):
            read_only(column)

    @classmethod
    def of(cls, nodes: NodeTable, services: Mapping[str, api.ServiceId]) -> NodeContents:
        """Return what the nodes of a table hold. `services`: {name: id}."""
        counts = np.array([*map(nodes.tasks_of, services.values()), np.zeros(len(nodes))], np.int32)
        return cls(
            node=np.arange(len(nodes)),
            tasks=nodes.guests.astype(np.float64),
            cpu=(nodes.cpu_total - nodes.cpu_free).astype(np.float64),
            memory=(nodes.memory_total - nodes.memory_free).astype(np.float64),
            rows={name: row for row, name in enumerate(services)},
            counts=counts,
            totals=counts.sum(axis=1),
        )

    def tasks_of(self, service: str | Sequence[str]) -> Counts:
        """Return the tasks of the service with this name, or a row for each of several names; 0 if there is none."""
        return self.counts[self._find_rows(service)]

    def share_of(self, service: str | Sequence[str]) -> Floats:
        """Return `tasks_of`, divided by all tasks of the service."""
        rows = self._find_rows(service)
        shares: Floats = self.counts[rows].astype(np.float64)
        shares *= 1.0 / np.maximum(self.totals[rows, None], 1)
        return shares

    def _find_rows(self, service: str | Sequence[str]) -> Ints:
        return np.array(
            self._find_row(service) if isinstance(service, str) else [*map(self._find_row, service)], np.int64
        )

    def _find_row(self, service: str) -> int:
        if service not in self.rows:
            record_name("service", service)
            service = to_only_service(service, self.full_names.get(service, ()))
        return self.rows.get(service, -1)
