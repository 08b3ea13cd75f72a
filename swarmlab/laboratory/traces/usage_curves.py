"""Usage curves: the CPU and the memory that the tasks of a trace use over time."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from swarmlab.api.dispatcher import MAX_USAGE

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
        gaps = self.list_gaps()
        return int(np.median(gaps)) if len(gaps) else 0

    def list_gaps(self) -> NDArray[np.int64]:
        """Return the times from each row to the next later one of its curve."""
        order = np.argsort(self.curve, kind="stable")
        gaps: NDArray[np.int64] = np.diff(self.at[order])[np.diff(self.curve[order]) == 0]
        return gaps[gaps > 0]

    def find_means(self, count: int) -> NDArray[np.float64]:
        """Return the mean nano-CPUs and bytes of `count` curves. Before its first row, a curve counts as 0."""
        end = max(self.end, int(self.at.max(initial=0)) + 1)
        shares = (end - self.at) / (end - self.at.min(initial=end - 1))
        return np.array([np.bincount(self.curve, to_changes(own, self.curve) * shares, count) for own in self.amounts])

    def find_bounds(self) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        """Return the times of the first and of the last row of each curve."""
        first, last = (np.full(self.curve.max() + 1, self.at[row]) for row in (-1, 0))
        np.minimum.at(first, self.curve, self.at)
        np.maximum.at(last, self.curve, self.at)
        return first, last

    def with_sums(self, target: NDArray[np.int32]) -> UsageCurves:
        """Return new curves, of which each is the sum of those with its number in `target`."""
        curve, amounts = target[self.curve], self.amounts.copy()
        for row in amounts if len(np.unique(target)) < len(target) else ():
            given = row != UNCHANGED
            row[given] = sum_by_group(diff_by_group(row[given], self.curve[given]), curve[given])
        return build_curves(self.at, curve, amounts, self.end)

    def with_window(self, start: int, end: int) -> UsageCurves:
        """Return the part between two times, of which the first becomes 0."""
        kept = (self.at > start) & (self.at < end)
        for amounts in self.amounts:
            earlier = np.flatnonzero((self.at <= start) & (amounts != UNCHANGED))[::-1]
            kept[earlier[np.unique(self.curve[earlier], return_index=True)[1]]] = True
        at = np.maximum(self.at[kept] - start, 0)
        return UsageCurves(at, self.curve[kept], self.amounts[:, kept], max(min(self.end, end) - start, 0))

    def with_periods(self, periods: NDArray[np.int64]) -> UsageCurves:
        """Return these periods one after the other, from 0 on. `periods` has their beginnings, and their ends."""
        begins, lengths = periods[0], periods[1] - periods[0]
        period = np.maximum(begins.searchsorted(self.at, "right") - 1, 0)
        at = (lengths.cumsum() - lengths)[period] + np.clip(self.at - begins[period], 0, lengths[period])
        end = int(lengths.sum())
        return UsageCurves(at, self.curve, self.amounts, end).with_window(0, end)

    def with_scale(self, time: float, size: float) -> UsageCurves:
        """Return the curves with their times and amounts multiplied."""
        amounts = np.where(self.amounts == UNCHANGED, UNCHANGED, np.round(self.amounts * size))
        return build_curves(np.round(self.at * time), self.curve, amounts, round(self.end * time))


def diff_by_group(values: NDArray[Any], group: NDArray[Any]) -> NDArray[Any]:
    """Return each value minus the one before it in its group. The first of a group stays."""
    order, found = np.argsort(group, kind="stable"), values.copy()
    found[order[1:]] -= values[order[:-1]] * (np.diff(group[order]) == 0)
    return found


def sum_by_group(values: NDArray[np.int64], group: NDArray[Any]) -> NDArray[np.int64]:
    """Return the running total of each group, which undoes `diff_by_group`."""
    order, found = np.argsort(group, kind="stable"), np.empty_like(values)
    totals, ordered = values[order].cumsum(), group[order]
    found[order] = totals - (totals - values[order])[ordered.searchsorted(ordered)]
    return found


def to_changes(amounts: NDArray[np.int64], group: NDArray[Any]) -> NDArray[np.int64]:
    """Return `diff_by_group` for amounts that may be `UNCHANGED`."""
    given, changes = amounts != UNCHANGED, np.zeros_like(amounts)
    changes[given] = diff_by_group(amounts[given], group[given])
    return changes


def build_curves(at: NDArray[Any], curve: NDArray[Any], amounts: NDArray[Any], end: int | None = None) -> UsageCurves:
    """Build curves from rows in any order. Without `end`, the last row lasts for the usual time between two."""
    order = np.argsort(at, kind="stable")
    limited = np.minimum(amounts[:, order], MAX_USAGE).astype(np.int64)
    columns = at[order].astype(np.int64), curve[order].astype(np.int32), limited
    return UsageCurves(*columns, int(at.max()) + UsageCurves(*columns, 0).step if end is None else end)


def count_curves(usage: UsageCurves | None, curve: NDArray[np.int32]) -> int:
    """Return a number above all curves of a trace's rows and tasks."""
    return 0 if usage is None else max(int(usage.curve.max(initial=0)), int(curve.max(initial=0))) + 1


def join_curves(parts: Sequence[tuple[UsageCurves | None, NDArray[np.int32]]]) -> dict[str, Any]:
    """Return the fields `usage` and `curve` of a trace with the tasks of several, from theirs."""
    rows, of_tasks, first = [], [], 0
    for usage, curve in parts:
        of_tasks.append(np.where(curve == NO_CURVE, curve, curve + first))
        if usage is not None:
            rows.append((usage.at, usage.curve + first, usage.amounts))
            first += count_curves(usage, curve)
    if not rows:
        return {}
    at, curves, amounts = (np.concatenate(column, axis=-1) for column in zip(*rows, strict=True))
    end = max(usage.end for usage, _ in parts if usage is not None)
    return {"usage": build_curves(at, curves, amounts, end), "curve": np.concatenate(of_tasks)}
