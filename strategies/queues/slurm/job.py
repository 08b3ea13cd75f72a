"""A job as a queue entry in one of the partitions that it was submitted to."""

import numpy as np

from swarmlab.plugin import Ints, QueuedJob, natural_sort_key

from .accounting import SlurmAccounting
from .config import SlurmConfig, SlurmPartition
from .values import Tres


class SlurmJob:
    """An entry of the queue. A job that was submitted to several partitions has one entry for each."""

    def __init__(
        self, queued: QueuedJob, partition: SlurmPartition, config: SlurmConfig, accounting: SlurmAccounting
    ) -> None:
        self.queued, self.partition, self.array = queued, partition, queued.array
        self.association = accounting.find(queued.account, queued.user, partition.name)
        self.qos = accounting.find_qos(queued.qos)
        need = queued.need
        # Round the CPUs: a job's tasks may have a third of a CPU each, so their sum can be slightly too low.
        self.tres: Tres = {
            "cpu": round(need.cpus, 3),
            "mem": round(need.memory / 2**20),
            "node": queued.tasks,
            "gres/gpu": need.gpus,
        }
        if kind := queued.details.gpu_kind:
            self.tres[f"gres/gpu:{kind.lower()}"] = need.gpus
        if queued.details.least_nodes:  # Such a job has one task per processor, not per node.
            fewest = int(np.sort(self._count_room())[::-1].cumsum().searchsorted(queued.tasks)) + 1
            self.tres["node"] = max(queued.details.least_nodes, fewest)
        self._set_billing(config)
        #: Whether the job's last start failed because the whole nodes that it would get exceeded a limit.
        self.is_held_on_nodes = False
        #: The time from which the job's age counts for its priority; None while an accrual limit prevents that.
        self.accrues_since: int | None = None
        #: The part of the job's priority that is constant while it waits, and its total priority.
        self.fixed_priority, self.priority = 0.0, 0
        #: The sort key in the queue: (-partition tier, -priority, submission time, job id).
        self.rank: tuple[int, int, int, str] = 0, 0, queued.arrived, natural_sort_key(queued.name)

    def can_ever_fit(self) -> bool:
        """Return whether the job would fit into its partition if that were empty, including its type of GPU."""
        room = self._count_room()
        tasks = room.sum() if self.queued.details.least_nodes else np.count_nonzero(room)
        kinds = (name for name in self.tres if name.startswith("gres/gpu:"))
        return bool(tasks >= self.queued.tasks) and all(
            self.tres[name] <= self.partition.tres.get(name, 0) for name in kinds
        )

    def count_allocation(self, config: SlurmConfig, nodes: Ints) -> None:
        """Replace the job's requested resources with those that it is allocated on `nodes`, and update its billing."""
        self.tres = self.tres | {"node": len(nodes)}
        if self.queued.details.exclusive and config.is_site:
            is_own = np.isin(config.cluster.nodes, nodes)
            self.tres |= {name: float(config.cluster.sizes[name][is_own].sum()) for name in ("cpu", "gres/gpu")}
        self._set_billing(config)

    def _count_room(self) -> Ints:
        """Return how many of the job's tasks each node of its partition could hold if it were empty."""
        tasks, room = self.queued.tasks, np.full(len(self.partition.nodes), self.queued.tasks)
        for name, each in self.partition.sizes.items():
            if need := self.tres[name] // tasks:
                room = np.minimum(room, np.floor_divide(each, need)).astype(np.int64)
        return room

    def _set_billing(self, config: SlurmConfig) -> None:
        billing = self._bill(config) if self.partition.billing else self.tres["cpu"]
        self.tres["billing"] = int(billing)
        #: The fair-share usage that the job adds for each second that it runs.
        self.usage_rate = billing * self.qos.usage_factor

    def _bill(self, config: SlurmConfig) -> float:
        parts = {name: weight * self.tres.get(name, 0) for name, weight in self.partition.billing.items()}
        if "max_tres_gres" in config.flags:
            gres = sum(parts.pop(name) for name in list(parts) if name.startswith("gres/"))
            return gres + max(parts.values(), default=0)
        return max(parts.values()) if "max_tres" in config.flags else sum(parts.values())
