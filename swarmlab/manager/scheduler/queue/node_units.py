"""Converts nodes and tasks to the units in which a queue counts: CPUs, memory and GPUs."""

from collections.abc import Iterable

import numpy as np

from swarmlab.plugin import WHOLE, Ints, NodeTable, Reservation
from swarmlab.plugin.hosting.job_placer import GPU, Units


def to_units(reservation: Reservation) -> Units:
    """Return the units of one task."""
    gpus = WHOLE * reservation.generic.get(GPU, 0) + reservation.devices.get(GPU, 0)
    return reservation.nano_cpus, reservation.memory_bytes, gpus


def total_units(nodes: NodeTable) -> Ints:
    """Return a row for each resource, with a column for each node."""
    return np.array([nodes.cpu_total, nodes.memory_total, WHOLE * nodes.generic_total(GPU) + nodes.family_total(GPU)])


def free_units(nodes: NodeTable) -> Ints:
    """Return the part of `total_units` that no task holds."""
    free = np.zeros((3, len(nodes)), np.int64)
    free[0], free[1] = nodes.cpu_free, nodes.memory_free
    if GPU in nodes.generic_kinds:
        free[2] = WHOLE * nodes.generic_free(GPU)
    if GPU in nodes.device_families:
        free[2] += nodes.devices_free(GPU).clip(0).sum(axis=0)
    return free


def sum_units(units: Ints, nodes: NodeTable) -> Units:
    """Return the sums over the nodes that accept tasks."""
    cpus, memory, gpus = (np.maximum(units, 0) @ nodes.ready).tolist()
    return cpus, memory, gpus


def to_held_units(tasks: Iterable[tuple[int, Reservation]]) -> Ints:
    """Return `JobPlacer.held_units` of a job with these tasks, each with the index of its node."""
    rows: dict[int, tuple[int, int, int, int]] = {}
    for node, reservation in tasks:
        before, units = rows.get(node, (node, 0, 0, 0)), to_units(reservation)
        rows[node] = node, before[1] + units[0], before[2] + units[1], before[3] + units[2]
    return np.array(sorted(rows.values()), np.int64).reshape(-1, 4)
