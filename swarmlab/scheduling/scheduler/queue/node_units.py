"""Converts nodes and tasks to the units in which a queue counts: CPUs, memory and GPUs."""

from collections.abc import Iterable
from operator import add

import numpy as np

from swarmlab.api.job_details import NODE_SHARES
from swarmlab.plugin import WHOLE, Ints, NodeTable, Reservation
from swarmlab.plugin_host.queues.job_placer import GPU, NodeUnits, Units


def to_units(reservation: Reservation) -> Units:
    """Return (nano-CPUs, bytes of memory, thousandths of a GPU) of one task."""
    gpus = WHOLE * reservation.generic.get(GPU, 0) + reservation.devices.get(GPU, 0)
    return reservation.nano_cpus, reservation.memory_bytes, gpus


def to_node_units(reservation: Reservation, nodes: NodeTable) -> NodeUnits:
    """Return one task's nano-CPUs, bytes and GPU thousandths, and its `NODE_SHARES` if the nodes have that resource."""
    units = to_units(reservation)
    return (*units, reservation.generic.get(NODE_SHARES, 0)) if NODE_SHARES in nodes.generic_kinds else units


def total_units(nodes: NodeTable) -> Ints:
    """Return the capacity as a matrix: rows for nano-CPUs, bytes and GPU thousandths, and a column for each node."""
    return np.array([nodes.cpu_total, nodes.memory_total, WHOLE * nodes.generic_total(GPU) + nodes.family_total(GPU)])


def free_units(nodes: NodeTable) -> Ints:
    """Return each node's free nano-CPUs, bytes and GPU thousandths as rows, plus `NODE_SHARES` if nodes have them."""
    free = np.zeros((3, len(nodes)), np.int64)
    free[0], free[1] = nodes.cpu_free, nodes.memory_free
    if GPU in nodes.generic_kinds:
        free[2] = WHOLE * nodes.generic_free(GPU)
    if GPU in nodes.device_families:
        free[2] += nodes.devices_free(GPU).clip(0).sum(axis=0)
    return np.vstack((free, nodes.generic_free(NODE_SHARES))) if NODE_SHARES in nodes.generic_kinds else free


def sum_units(units: Ints, nodes: NodeTable) -> Units:
    """Return the total nano-CPUs, bytes and GPU thousandths in `units`, over the nodes that accept tasks."""
    cpus, memory, gpus = (np.maximum(units[:3], 0) @ nodes.ready).tolist()
    return cpus, memory, gpus


def to_held_units(tasks: Iterable[tuple[int, Reservation]], nodes: NodeTable) -> Ints:
    """Sum a job's (node index, reservation) pairs by node. Return rows of (node index, *units), sorted by node."""
    held: dict[int, NodeUnits] = {}
    for node, reservation in tasks:
        units = to_node_units(reservation, nodes)
        held[node] = tuple(map(add, held[node], units)) if node in held else units
    return np.array([(node, *held[node]) for node in sorted(held)], np.int64) if held else np.zeros((0, 4), np.int64)
