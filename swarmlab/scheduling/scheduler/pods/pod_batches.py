"""Divides the groups of a round, so that the plan of any strategy keeps the rules about pods.

A strategy reads the capacity of a group and fills it. That is enough unless one pod changes where another may go. So
groups that depend on each other are put into different batches, and pods that depend on each other each get their own
batch.
"""

from collections.abc import Callable, Iterator, Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import Group, Placement
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pods.default_spread import is_marked
from swarmlab.scheduling.scheduler.pods.pod_filter import filter_of

#: If a group's pods are placed one by one, up to this many get separate decision records. More share one record.
MAX_SINGLE_RECORDS = 16


def split_batch(
    groups: Sequence[Group], table: BranchNodeTable, to_single: Callable[[Group], Group]
) -> Iterator[tuple[Group, ...]]:
    """Yield the groups in order, split into batches that can each be planned in one call.

    A group whose pods affect each other becomes one batch for each pod. `to_single` returns a copy of a group with a
    count of 1.
    """
    batch: list[Group] = []
    placed: set[api.ServiceId] = set()
    read: set[api.ServiceId] = set()
    for group in groups:
        rules = filter_of(group, table.base)
        if rules is None:
            batch.append(group)
            continue
        # Placements only add pods. So a group that need not be placed one by one now will not need to later.
        is_stepwise = group.count > 1 and (is_marked(group) or rules.is_stepwise(table))
        if batch and (is_stepwise or group.service in read or not placed.isdisjoint(rules.reads)):
            yield tuple(batch)
            batch, placed, read = [], set(), set()
        if is_stepwise:
            yield from [(to_single(group),)] * group.count
        else:
            batch.append(group)
            placed.add(group.service)
            read |= rules.reads
    if batch:
        yield tuple(batch)


def merge_steps(steps: Sequence[Placement], group: Group) -> Sequence[Placement]:
    """Merge a group's placements into one if there are more than `MAX_SINGLE_RECORDS`, unless the pods use devices."""
    if len(steps) <= MAX_SINGLE_RECORDS or group.reservation.devices:
        return steps
    nodes, counts = (np.concatenate(some) for some in zip(*((step.nodes, step.counts) for step in steps), strict=True))
    return (Placement.of(group.id, np.bincount(nodes, counts).astype(np.int64)),)
