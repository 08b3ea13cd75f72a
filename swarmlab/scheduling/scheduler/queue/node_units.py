"""Converts nodes and tasks to the units in which a queue counts: CPUs, memory and GPUs."""

from collections.abc import Iterable
from operator import add

import numpy as np

from swarmlab.api.job_details import NODE_SHARES
from swarmlab.plugin import WHOLE, Ints, NodeTable, Reservation
from swarmlab.plugin_host.queues.job_placer import GPU, NodeUnits, Units


def to_units(reservation: Reservation) -> Units:
    """Return the units of one task."""
    gpus = WHOLE * reservation.generic.get(GPU, 0) + reservation.devices.get(GPU, 0)
    return reservation.nano_cpus, reservation.memory_bytes, gpus


def to_node_units(reservation: Reservation, nodes: NodeTable) -> NodeUnits:
    """Return the units of one task, with a value for each row of `free_units`."""
    units = to_units(reservation)
    return (*units, reservation.generic.get(NODE_SHARES, 0)) if NODE_SHARES in nodes.generic_kinds else units


def total_units(nodes: NodeTable) -> Ints:
    """Return a row for each resource, with a column for each node."""
    return np.array([nodes.cpu_total, nodes.memory_total, WHOLE * nodes.generic_total(GPU) + nodes.family_total(GPU)])


def free_units(nodes: NodeTable) -> Ints:
    """Return the part of `total_units` that no task holds, and a row for `NODE_SHARES` if the nodes have them."""
    free = np.zeros((3, len(nodes)), np.int64)
    free[0], free[1] = nodes.cpu_free, nodes.memory_free
    if GPU in nodes.generic_kinds:
        free[2] = WHOLE * nodes.generic_free(GPU)
    if GPU in nodes.device_families:
        free[2] += nodes.devices_free(GPU).clip(0).sum(axis=0)
    return np.vstack((free, nodes.generic_free(NODE_SHARES))) if NODE_SHARES in nodes.generic_kinds else free


def sum_units(units: Ints, nodes: NodeTable) -> Units:
    """Return the sums over the nodes that accept tasks."""
    cpus, memory, gpus = (np.maximum(units[:3], 0) @ nodes.ready).tolist()
    return cpus, memory, gpus


def to_held_units(tasks: Iterable[tuple[int, Reservation]], nodes: NodeTable) -> Ints:
    """Return `JobPlacer.held_units` of a job with these tasks, each with the index of its node."""
    held: dict[int, NodeUnits] = {}
    for node, reservation in tasks:
        units = to_node_units(reservation, nodes)
        held[node] = tuple(map(add, held[node], units)) if node in held else units
    return np.array([(node, *held[node]) for node in sorted(held)], np.int64) if held else np.zeros((0, 4), np.int64)
