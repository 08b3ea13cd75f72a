"""Reductions of a column that run for each task. For few nodes, a list takes a fraction of NumPy's time."""

import math

import numpy as np
from numpy.typing import NDArray

#: Up to so many values are read as a list.
MAX_LISTED = 40


def has_room(capacity: NDArray[np.int64 | np.bool_]) -> bool:
    """Return `capacity.any()`."""
    return capacity.tobytes() != bytes(capacity.nbytes)


def add_up(column: NDArray[np.int64 | np.int32]) -> int:
    """Return the sum."""
    total: int = sum(column.tolist()) if len(column) <= MAX_LISTED else int(np.add.reduce(column))
    return total


def find_least(column: NDArray[np.int64]) -> int:
    """Return the minimum; 0 without nodes."""
    least: int = min(column.tolist() or [0]) if len(column) <= MAX_LISTED else column.item(column.argmin())
    return least


def find_range(column: NDArray[np.float64]) -> tuple[float, float]:
    """Return the minimum and the maximum: both NaN if any value is, and 0 without nodes."""
    if len(column) <= MAX_LISTED:
        values = column.tolist() or [0.0]
        if not math.isnan(sum(values)):
            return min(values), max(values)
    return column.item(column.argmin()), column.item(column.argmax())  # They take a third of the time of `min`.
