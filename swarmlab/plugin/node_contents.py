"""The argument of the hook `swarmlab_cost`: nodes with the tasks that a search proposes for them."""

from collections.abc import Mapping, Sequence

import numpy as np
from msgspec import field

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Floats, Ints, read_only
from swarmlab.plugin.names import record_name, to_only_service
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.standalone_tasks import StandaloneTasks


class NodeContents(api.Value, frozen=True, eq=False, kw_only=True):
    """Candidates for a cost function, as arrays. Each is a node with its proposed tasks; nodes may repeat."""

    #: Index of the node in the columns of `NodeTable`.
    node: Ints
    #: Number of tasks, without those of global services and DaemonSets, as in `NodeTable.guests`.
    tasks: Floats
    #: Reserved nano-CPUs.
    cpu: Floats
    #: Reserved bytes.
    memory: Floats
    #: {name of a service: its row in `counts`}. The last row has only zeros.
    rows: Mapping[str, int]
    #: Task counts, with a row for each service and a column for each candidate.
    counts: Counts
    #: For each row of `counts`, the service's tasks in the whole cluster, including those that are being placed.
    totals: Ints
    #: {short name of a service: the full names that it may stand for, which are keys of `rows`}
    full_names: Mapping[str, Sequence[str]] = field(default_factory=dict)
    #: The tasks without a service; None if there are none.
    standalone: StandaloneTasks | None = None

    def __post_init__(self) -> None:
        for column in (self.node, self.tasks, self.cpu, self.memory, self.counts, self.totals):
            read_only(column)

    @classmethod
    def of(cls, nodes: NodeTable, services: Mapping[str, api.ServiceId]) -> NodeContents:
        """Return one candidate per node of the table, with its current tasks. `services` maps names to ids."""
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
        """Return each candidate's number of tasks of the named service or task kind; a row per name for a list.

        An unknown name has 0 tasks.
        """
        return self._count(service)[0]

    def share_of(self, service: str | Sequence[str]) -> Floats:
        """Return the fraction of all tasks of the service or task kind that each candidate has."""
        counts, totals = self._count(service)
        shares: Floats = counts.astype(np.float64)
        shares *= 1.0 / np.maximum(totals[..., None], 1)
        return shares

    def _count(self, service: str | Sequence[str]) -> tuple[Counts, Ints]:
        """Return the tasks of each named service on each candidate, and its total tasks in the cluster."""
        names = [service] if isinstance(service, str) else service
        rows = np.array([*map(self._find_row, names)], np.int64)
        counts, totals = self.counts[rows], self.totals[rows]
        if self.standalone is not None:
            for at in (rows < 0).nonzero()[0].tolist():
                counts[at], totals[at] = self.standalone.count_kind(names[at], self.node)
        return (counts[0], totals[0]) if isinstance(service, str) else (counts, totals)

    def _find_row(self, service: str) -> int:
        if service not in self.rows:
            record_name("service", service)
            service = to_only_service(service, self.full_names.get(service, ()))
        return self.rows.get(service, -1)
