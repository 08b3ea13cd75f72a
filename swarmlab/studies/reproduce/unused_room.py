"""Finds the free room on the GPUs of a full cluster, and why it is free."""

from collections import Counter
from collections.abc import Sequence

import numpy as np

from swarmlab import api
from swarmlab.laboratory.traces.formats.openb import GPU, OpenbTask
from swarmlab.plugin import NodeTable

#: A gap is too small if a lower share of the tasks with GPUs fits into it.
RARE = 0.02
#: {cause: its explanation}
CAUSES = {
    "beside": "too small: beside one large task",
    "mismatched": "too small: the tasks on the GPU do not add up",
    "stranded": "the machine lacks CPU or memory",
    "open": "tasks would fit, but were not placed",
}


class UnusedRoom(api.Value, frozen=True):
    """GPUs with equal free room for the same cause."""

    #: One of `CAUSES`.
    cause: str
    #: Free thousandths of each.
    gap: int
    gpus: int


def find_unused_room(nodes: NodeTable, tasks: Sequence[OpenbTask]) -> tuple[UnusedRoom, ...]:
    """Return the free room of the nodes, by cause and gap. `tasks` are those that may arrive.

    A gap is stranded if the node lacks CPU or memory for more than half of the tasks that fit into the gap. A gap that
    is too small counts as beside one task if a single task leaves exactly this room.
    """
    kinds = Counter((task.gpu_milli, task.cpu_milli * 10**6, task.memory_mib << 20) for task in tasks if task.gpus)
    (share, cpu, memory), count = np.array(list(kinds)).T, np.array(list(kinds.values()))
    free = nodes.devices_free("gpu")
    found: Counter[tuple[str, int]] = Counter()
    for row, node in zip(*np.nonzero(free > 0), strict=True):
        gap = int(free[row, node])
        fitting = count * (share <= gap)
        if fitting.sum() < RARE * count.sum():
            cause = "beside" if GPU - gap in share else "mismatched"
        else:
            served = fitting[(cpu <= nodes.cpu_free[node]) & (memory <= nodes.memory_free[node])]
            cause = "stranded" if 2 * served.sum() < fitting.sum() else "open"
        found[cause, gap] += 1
    return tuple(UnusedRoom(cause, gap, gpus) for (cause, gap), gpus in sorted(found.items()))
