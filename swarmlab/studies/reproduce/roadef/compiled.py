"""Compiles functions with numba, which the extra `roadef` installs.

Compiled functions use only flat arrays of integers and integer arithmetic, so there are no rounding differences.
"""

from collections.abc import Callable, MutableSequence, Sequence
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from swarmlab import api

try:
    import numba
except ImportError as error:
    raise api.Unsupported("machine reassignment needs numba, which is not installed: pip install numba") from error


#: An array of integers. Its elements have the type `int` for type checkers.
Ints = MutableSequence[int]
#: A table, as rows of equal length.
Rows = Sequence[Ints]

#: The functions create no arrays, so numba's reference counting is not needed and only costs time.
_OPTIONS: dict[str, Any] = {"boundscheck": False, "_nrt": False}
#: For functions that are called only from compiled code. Wrappers for other callers would take long to compile.
_INNER: dict[str, Any] = _OPTIONS | {"no_cpython_wrapper": True, "no_cfunc_wrapper": True}


def compiled[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Compile a function at its first call and cache it on disk."""
    return cast(Callable[P, T], numba.njit(cache=True, **_OPTIONS)(function))


def inlined[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Compile a function into its callers, which avoids the cost of passing many rows."""
    return cast(Callable[P, T], numba.njit(forceinline=True, **_INNER)(function))


def called[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Compile a function once, for rare calls. Inlining it would take long to compile."""
    return cast(Callable[P, T], numba.njit(**_INNER)(function))


def rows(values: NDArray[np.integer[Any]]) -> Rows:
    """Return a copy of a table for compiled code."""
    return cast(Rows, np.array(values))


def row(values: NDArray[np.integer[Any]]) -> Ints:
    """Return a flat copy of the values for compiled code."""
    return cast(Ints, np.array(values.reshape(-1)))
