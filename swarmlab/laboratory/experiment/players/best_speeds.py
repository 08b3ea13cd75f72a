"""The run time of each job on its fastest machine. Unlike the time that it takes in a run, it is equal in all arms."""

from collections.abc import Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.laboratory.experiment.meters.repacking import empty_view
from swarmlab.laboratory.experiment.players.trace_objects import fill_nodes, job_labels, to_placed_job
from swarmlab.laboratory.traces import ENDLESS, TaskKind, Trace
from swarmlab.laboratory.traces.trace import LONGEST, job_bounds
from swarmlab.plugin import Host, JobNode
from swarmlab.plugin.hosting.circuit_breaker import LimitExceeded


def find_best_times(trace: Trace, nodes: Sequence[api.Node], host: Host) -> NDArray[np.int64]:
    """Return the lifetime of each task if its whole job ran on the fastest machine that can hold its first task."""

    def speed_on(first: int, size: int, node: JobNode) -> float:
        job, alone = trace.jobs[trace.job[first]], JobNode(name=node.name, labels=node.labels, tasks=size)
        try:
            return host.speed(to_placed_job(job, job_labels(trace.kinds[trace.kind[first]], job), [alone], size))
        except LimitExceeded:
            raise
        except api.PluginError:  # A filter may keep the job from this machine. If not, its start raises the error.
            return 0.0

    view, speeds = empty_view(nodes, (), Host(host.strategy), EPOCH), np.ones(len(trace))
    #: {kind: its fastest machine}. To try each job on each machine would take longer than the run.
    fastest: dict[int, JobNode] = {}
    for first, after in zip(*job_bounds(trace), strict=True):
        kind, speed = trace.kind.item(first), partial(speed_on, first, int(after - first))
        if kind not in fastest:  # A job that fits nowhere still has a weight in the unfinished work.
            usable = fill_nodes(view, nodes, trace.kinds[kind]) or fill_nodes(view, nodes, TaskKind(name=""))
            fastest[kind] = max(usable, key=speed)
        speeds[first:after] = speed(fastest[kind]) or 1.0
    times = np.minimum(np.round(trace.lifetime / speeds), LONGEST).astype(np.int64)
    return np.where(trace.lifetime == ENDLESS, ENDLESS, times)
