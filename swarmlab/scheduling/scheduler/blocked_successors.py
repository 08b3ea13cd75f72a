"""Successors that get a node only if old tasks stop before they are prepared.

A successor may use the CPUs, the memory and the ports of its own predecessor, since it starts only after that has
stopped. That is not enough if it needs the devices of the predecessor, or if two services exchange their places.
A start-first task is among them if the node with its data has no room for both tasks.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin import Group, Placement
from swarmlab.scheduling.scheduler.view import SchedulerView


class BlockedSuccessor(NamedTuple):
    """A successor that no node takes while its predecessor runs."""

    old: api.Task
    group: Group
    #: The only node that it may get; None: any.
    place: int | None


def find_tasks_to_stop(view: SchedulerView, blocked: Sequence[BlockedSuccessor]) -> list[api.Task]:
    """Return the predecessors whose successors all find a node once these have stopped."""
    while blocked:
        branch = view.without_tasks(each.old.id for each in blocked)
        fitting = []
        for each in blocked:
            room = branch.capacity(branch.register_group(each.group))
            place = int(room.argmax()) if each.place is None else each.place
            if room[place] > 0:
                branch = branch.after(Placement(each.group.id, np.array([place]), np.ones(1, np.int64)))
                fitting.append(each)
        if len(fitting) == len(blocked):
            break
        blocked = fitting
    return [each.old for each in blocked]
