"""The run time of each job on its fastest machines. Unlike the time that it takes in a run, it is equal in all arms."""

from collections.abc import Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.laboratory.experiment.meters.repacking import empty_view
from swarmlab.laboratory.experiment.players.trace_objects import fill_nodes, job_labels, take_nodes, to_placed_job
from swarmlab.laboratory.traces import ENDLESS, TaskKind, Trace
from swarmlab.laboratory.traces.task_labels import to_labeled_kind
from swarmlab.laboratory.traces.trace import LONGEST, job_bounds
from swarmlab.plugin import JobNode
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.host import Host

#: All jobs together try about this many types of machines, but each one at least the second number.
_MAX_TRIES, _MIN_TYPES = 100_000, 8


def find_best_times(trace: Trace, nodes: Sequence[api.Node], host: Host) -> tuple[NDArray[np.int64], list[str]]:
    """Return the lifetime of each task if its job had the fastest machines that can hold its first task, and notes."""

    def speed_on(first: int, size: int, machine: JobNode) -> float:
        job, taken = trace.jobs[trace.job[first]], take_nodes([machine], size)
        try:
            return host.speed(to_placed_job(job, job_labels(to_labeled_kind(trace, first), job), taken, size))
        except LimitExceeded:
            raise
        except api.PluginError:  # A filter may keep the job from this machine. If not, its start raises the error.
            return 0.0

    view, speeds = empty_view(nodes, (), Host(host.strategy), EPOCH), np.ones(len(trace))
    tried, notes = max(_MAX_TRIES // max(len(trace.jobs), 1), _MIN_TYPES), []
    #: {kind: its machines by type}. The fastest for its first job come first.
    types: dict[int, list[list[JobNode]]] = {}
    for first, after in zip(*job_bounds(trace), strict=True):
        kind, size = trace.kind.item(first), int(after - first)
        speed = partial(speed_on, first, size)
        if kind not in types:  # A job that fits nowhere still has a weight in the unfinished work.
            alike: dict[tuple[object, ...], list[JobNode]] = {}
            for node in fill_nodes(view, nodes, trace.kinds[kind]) or fill_nodes(view, nodes, TaskKind(name="")):
                alike.setdefault((-speed(node), -node.tasks, *sorted(node.labels.items())), []).append(node)
            types[kind] = [alike[key] for key in sorted(alike)]
        ranked = sorted(types[kind][:tried], key=lambda own: -speed(own[0])) + types[kind][tried:]
        # The slowest machine that a gang needs sets its pace. What its distribution costs is a part of its slowdown.
        slowest = take_nodes([node for own in ranked[:size] for node in own[:size]], size)[-1]
        if best := speed(slowest):
            speeds[first:after] = best
        else:
            name = trace.jobs[trace.job[first]].name
            notes.append(f"swarmlab_speed fails on empty nodes, first for job {name}; such jobs get best speed 1")
    times = np.minimum(np.round(trace.lifetime / speeds), LONGEST).astype(np.int64)
    return np.where(trace.lifetime == ENDLESS, ENDLESS, times), notes[:1]
