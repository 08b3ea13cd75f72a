"""Usage curves: the CPU and the memory that the tasks of a trace use over time."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from swarmlab.api.dispatcher import MOST_USAGE

#: Value in `Trace.curve` for a task that uses what it reserves.
NO_CURVE = -1
#: Amount of a row that leaves the resource as it was.
UNCHANGED = -1


class UsageCurves(Struct, frozen=True, eq=False):
    """Rows sorted by time. Each holds until the next one of its curve; before the first, the reservation holds."""

    #: Nanoseconds since the start of the trace.
    at: NDArray[np.int64]
    curve: NDArray[np.int32]
    #: Nano-CPUs and bytes of one task, or `UNCHANGED`; shape (2, rows).
    amounts: NDArray[np.int64]
    #: Time until which the usage is known.
    end: int

    @property
    def step(self) -> int:
        """Median time between two rows of a curve; 0 if no curve has two."""
        order = np.argsort(self.curve, kind="stable")
        gaps = np.diff(self.at[order])[np.diff(self.curve[order]) == 0]
        return int(np.median(gaps[gaps > 0])) if gaps.any() else 0

    def with_window(self, start: int, end: int) -> "UsageCurves":
        """Return the part between two times, of which the first becomes 0."""
        kept = (self.at > start) & (self.at < end)
        for amounts in self.amounts:
            earlier = np.flatnonzero((self.at <= start) & (amounts != UNCHANGED))[::-1]
            kept[earlier[np.unique(self.curve[earlier], return_index=True)[1]]] = True
        at = np.maximum(self.at[kept] - start, 0)
        return UsageCurves(at, self.curve[kept], self.amounts[:, kept], max(min(self.end, end) - start, 0))

    def with_scale(self, time: float, size: float) -> "UsageCurves":
        """Return the curves with their times and amounts multiplied."""
        amounts = np.where(self.amounts == UNCHANGED, UNCHANGED, np.round(self.amounts * size))
        return build_curves(np.round(self.at * time), self.curve, amounts, round(self.end * time))


def build_curves(at: NDArray[Any], curve: NDArray[Any], amounts: NDArray[Any], end: int | None = None) -> UsageCurves:
    """Build curves from rows in any order. Without `end`, the last row lasts for the usual time between two."""
    order = np.argsort(at, kind="stable")
    limited = np.minimum(amounts[:, order], MOST_USAGE).astype(np.int64)
    columns = at[order].astype(np.int64), curve[order].astype(np.int32), limited
    return UsageCurves(*columns, int(at.max()) + UsageCurves(*columns, 0).step if end is None else end)


def join_curves(parts: Sequence[tuple[UsageCurves | None, NDArray[np.int32]]]) -> dict[str, Any]:
    """Return the fields `usage` and `curve` of a trace with the tasks of several, from theirs."""
    rows, of_tasks, first = [], [], 0
    for usage, curve in parts:
        of_tasks.append(np.where(curve == NO_CURVE, curve, curve + first))
        if usage is not None:
            rows.append((usage.at, usage.curve + first, usage.amounts))
            first += max(int(usage.curve.max(initial=0)), int(curve.max(initial=0))) + 1
    if not rows:
        return {}
    at, curves, amounts = (np.concatenate(column, axis=-1) for column in zip(*rows, strict=True))
    end = max(usage.end for usage, _ in parts if usage is not None)
    return {"usage": build_curves(at, curves, amounts, end), "curve": np.concatenate(of_tasks)}
