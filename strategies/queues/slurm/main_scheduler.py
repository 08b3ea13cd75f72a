"""The main scheduler: it starts jobs strictly in the order of their priorities."""

import math

import numpy as np

from swarmlab.plugin import Turn

from .config import SlurmPartition
from .job_table import SlurmJobTable


def run_main_scheduler(turn: Turn, table: SlurmJobTable, depth: float = math.inf) -> None:
    """Try to start the pending jobs in order of priority, at most `depth` of them.

    A job that does not fit blocks its partition for the rest of the pass, including the nodes shared with other
    partitions. A job that a limit holds back blocks nothing, unless `assoc_limit_stop` is set. The waiting jobs of an
    array count as one.
    """
    parameters = table.config.parameters
    starts_left = parameters["sched_max_job_start"] or math.inf
    is_open = np.ones(len(table.config.cluster.nodes), np.bool_)
    closed: set[SlurmPartition] = set()
    tried: dict[SlurmPartition, int] = {}
    skipped_arrays: set[tuple[str, SlurmPartition]] = set()
    for job in table.begin_pass():
        partition = job.partition
        if partition in closed or job.queued.started is not None or (job.array, partition) in skipped_arrays:
            continue
        if not depth or not starts_left:
            return
        depth -= 1
        tried[partition] = tried.get(partition, 0) + 1
        if tried[partition] == parameters["partition_job_depth"]:
            closed.add(partition)
        is_held = table.limits.is_held(job, turn.now)
        if not is_held and table.start(turn, job, partition.nodes[is_open[partition.nodes]]):
            starts_left -= 1
        elif parameters["assoc_limit_stop"] if is_held or job.is_held_on_nodes else table.can_reserve(job, turn.now):
            closed.add(partition)
            is_open[partition.nodes] = False
            if not is_open.any():
                return
        elif job.array:
            skipped_arrays.add((job.array, partition))
