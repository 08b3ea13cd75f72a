"""Multifactor priority: the weighted sum of age, association, fair share, size, partition, QOS and resources."""

from collections.abc import Iterable

from swarmlab.plugin import MINUTE

from .accounting import SlurmAccounting
from .config import SlurmConfig
from .job import SlurmJob


class MultifactorPriority:
    """Computes job priorities. Under priority/basic, they differ only by `nice`, so submission order decides."""

    def __init__(self, config: SlurmConfig, accounting: SlurmAccounting) -> None:
        self._config = config
        self._max_age = config.duration("PriorityMaxAge") or 1
        self._favors_small = config.choice("PriorityFavorSmall", "yes", "no", "1", "0") in ("yes", "1")
        self._highest_association = max(one.priority for one in accounting.associations.values())
        self._highest_partition = max((one.job_factor for one in config.partitions.values()), default=1)
        self._highest_qos = max((one.priority for one in accounting.classes.values()), default=0)

    def sum_fixed_factors(self, job: SlurmJob) -> float:
        """Return the part of the priority that does not change while a job waits."""
        weights, partition = self._config.weights, job.partition
        return (
            weights["Assoc"] * self._normalize("assoc", job.association.priority, self._highest_association)
            + weights["JobSize"] * self._size_factor(job)
            + weights["Partition"] * self._normalize("part", partition.job_factor, self._highest_partition)
            + weights["QOS"] * self._normalize("qos", job.qos.priority, self._highest_qos)
            + sum(
                weight * self._normalize("tres", job.tres.get(name, 0), partition.tres.get(name, 0))
                for name, weight in self._config.tres_weights.items()
            )
            - job.queued.details.nice
        )

    def update(self, jobs: Iterable[SlurmJob], now: int) -> None:
        """Recompute each job's priority from its age and fair share, and its sort key in the queue."""
        config = self._config
        of_age, of_share = config.weights["Age"], config.weights["Fairshare"]
        only_grows = "incr_only" in config.flags
        for job in jobs:
            queued = job.queued
            if config.is_multifactor:
                age = 0 if job.accrues_since is None else min(1, (now - job.accrues_since) / self._max_age)
                priority = int(job.fixed_priority + of_age * age + of_share * job.association.fair_share)
                job.priority = max(priority, job.priority if only_grows else 1)
            else:
                job.priority = 2**32 - queued.details.nice
            job.rank = -job.partition.tier, -job.priority, queued.arrived, job.rank[3]

    def _normalize(self, name: str, value: float, highest: float) -> float:
        if "no_normal_all" in self._config.flags or f"no_normal_{name}" in self._config.flags:
            return value
        return value / highest if highest else 0

    def _size_factor(self, job: SlurmJob) -> float:
        cluster = self._config.cluster.tres
        of_cpus = job.tres["cpu"] / (cluster["cpu"] or 1)
        of_nodes = min(1, job.tres["node"] / cluster["node"])
        if "small_relative_to_time" in self._config.flags:
            # Slurm counts at least a mean node's CPUs for each node; its manual omits that.
            size = max(of_cpus, of_nodes) / max(1, job.queued.estimate / MINUTE)
        else:
            size = (of_cpus + of_nodes) / 2
        return 1 - size if self._favors_small else size
