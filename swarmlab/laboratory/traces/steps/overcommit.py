"""Overcommit: scales the CPUs and the memory that tasks reserve, and leaves their usage as it is."""

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces.trace import Trace
from swarmlab.laboratory.traces.usage_curves import NO_CURVE, UNCHANGED, build_curves, count_curves


def scale_reservations(trace: Trace, cpus: float | None, memory: float | None) -> Trace:
    """Return the trace with these factors applied to its reservations. None leaves a resource as it is."""
    if (cpus is None and memory is None) or not len(trace):
        return trace
    trace = _with_explicit_usage(trace, [row for row, factor in enumerate((cpus, memory)) if factor is not None])

    def scaled(resources: api.Resources) -> api.Resources:
        nano_cpus, memory_bytes = scale_amount(resources.nano_cpus, cpus), scale_amount(resources.memory_bytes, memory)
        return replace(resources, nano_cpus=nano_cpus, memory_bytes=memory_bytes)

    return replace(trace, kinds=tuple(replace(kind, resources=scaled(kind.resources)) for kind in trace.kinds))


def scale_amount(amount: int, factor: float | None) -> int:
    """Multiply an amount by a factor, if there is one. An amount above 0 stays above 0."""
    return max(round(amount * factor), 1) if amount and factor is not None else amount


def _with_explicit_usage(trace: Trace, resources: list[int]) -> Trace:
    """Return the trace with a value of these resources (0: CPUs, 1: memory) from the arrival of each task on.

    A task without a value uses what it reserves, so its usage would otherwise change with the reservation.
    """
    none = np.zeros(0, np.int64)
    usage = trace.usage or build_curves(none, none, np.zeros((2, 0)), 0)
    curve = np.where(trace.curve == NO_CURVE, count_curves(usage, trace.curve) + trace.kind, trace.curve)
    # Tasks are sorted by arrival, so these are the first ones of their curves.
    curves, firsts = np.unique(curve, return_index=True)
    sizes = np.array([(kind.resources.nano_cpus, kind.resources.memory_bytes) for kind in trace.kinds], np.int64).T
    added = np.full((2, len(curves)), UNCHANGED, np.int64)
    for row in resources:
        measured_from = np.full(count_curves(usage, curve), np.iinfo(np.int64).max)
        is_given = usage.amounts[row] != UNCHANGED
        np.minimum.at(measured_from, usage.curve[is_given], usage.at[is_given])
        is_late = measured_from[curves] > trace.at[firsts]
        added[row, is_late] = sizes[row, trace.kind[firsts[is_late]]]
    is_added = (added != UNCHANGED).any(axis=0)
    filled = build_curves(
        np.concatenate([trace.at[firsts[is_added]], usage.at]),
        np.concatenate([curves[is_added], usage.curve]),
        np.concatenate([added[:, is_added], usage.amounts], axis=1),
        usage.end,
    )
    return replace(trace, usage=filled, curve=curve.astype(np.int32))
