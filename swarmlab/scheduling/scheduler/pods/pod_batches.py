"""Divides the groups of a round, so that the plan of any strategy keeps the rules about pods.

A strategy reads the capacity of a group and fills it. That is enough unless one pod changes where another may go. So
groups that depend on each other are in different batches, and pods that depend on each other are batches of one.
"""

from collections.abc import Callable, Iterator, Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import Group, Placement
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pods.default_spread import is_marked
from swarmlab.scheduling.scheduler.pods.pod_filter import filter_of

#: Most pods of a group, placed one by one, that each have a decision record. More share one.
MAX_SINGLE_RECORDS = 16


def split_batch(
    groups: Sequence[Group], table: BranchNodeTable, to_single: Callable[[Group], Group]
) -> Iterator[tuple[Group, ...]]:
    """Yield the batches, in the order of the groups. `to_single` returns the group of one task of a group."""
    batch: list[Group] = []
    placed: set[api.ServiceId] = set()
    read: set[api.ServiceId] = set()
    for group in groups:
        rules = filter_of(group, table.base)
        if rules is None:
            batch.append(group)
            continue
        # Placements only add pods, so a group that is not stepwise now is not after the batches before it.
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
    """Return the placements of one group as one, if they are many. Those with devices stay apart."""
    if len(steps) <= MAX_SINGLE_RECORDS or group.reservation.devices:
        return steps
    nodes, counts = (np.concatenate(some) for some in zip(*((step.nodes, step.counts) for step in steps), strict=True))
    return (Placement.of(group.id, np.bincount(nodes, counts).astype(np.int64)),)
