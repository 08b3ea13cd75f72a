"""Chooses the nodes of a job that starts: the lowest weights first, and among equal ones by best fit or by load."""

import numpy as np

from swarmlab.plugin import Ints, Turn

from .config import SlurmConfig
from .job import SlurmJob
from .limits import SlurmLimits


def select_nodes(turn: Turn, job: SlurmJob, nodes: Ints, config: SlurmConfig, limits: SlurmLimits) -> Ints | None:
    """Choose the nodes for a job from `nodes`, which are sorted by weight; None if too few have free capacity."""
    room, tasks = turn.room(job.queued), job.queued.tasks
    if not np.count_nonzero(room):
        return None
    nodes = nodes[room[nodes] > 0]
    if job.queued.details.least_nodes:  # If its node count is limited, it needs the nodes with most capacity.
        roomiest = limits.restrict(job, nodes[np.argsort(-room[nodes], kind="stable")])
        most = job.partition.max_nodes and max(job.partition.max_nodes, int(job.tres["node"]))
        nodes = nodes[np.isin(nodes, roomiest[: most or None])]
    else:
        nodes = limits.restrict(job, nodes)
    last = int(room[nodes].cumsum().searchsorted(tasks))
    if last >= len(nodes) - 1:
        return nodes if last < len(nodes) else None
    weights = config.node_weights[nodes]
    lighter, equal = nodes[weights < weights[last]], nodes[weights == weights[last]]
    idle = turn.nodes.cpu_free[equal]
    if job.partition.is_least_loaded_first or "cr_lln" in config.select_parameters:
        equal = equal[np.argsort(-idle, kind="stable")]
    elif config.parameters["pack_serial_at_end"] and job.tres["cpu"] == 1:
        equal = equal[::-1]
    else:
        equal = equal[_fit_neighbours(config.node_places[equal], idle, room[equal], tasks - room[lighter].sum())]
    nodes = np.concatenate((lighter, equal))
    return nodes[: room[nodes].cumsum().searchsorted(tasks) + 1]


def _fit_neighbours(places: Ints, idle: Ints, room: Ints, tasks: int) -> list[int]:
    """Choose runs of consecutive nodes for `tasks` tasks by best fit, and return the indices of their nodes.

    Take the sufficient run with the fewest idle CPUs. While no run is sufficient, take the largest.
    """
    bounds = np.concatenate(([True], places[1:] != places[:-1] + 1, [True])).nonzero()[0]
    idle, room = np.add.reduceat(idle, bounds[:-1]), np.add.reduceat(room, bounds[:-1])
    chosen: list[int] = []
    while tasks > 0:
        enough = (room >= tasks).nonzero()[0]
        run = enough[idle[enough].argmin()] if len(enough) else room.argmax()
        chosen += range(bounds[run], bounds[run + 1])
        tasks, room[run] = tasks - room[run], 0
    return chosen
