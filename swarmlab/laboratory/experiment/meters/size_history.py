"""Sizes of the elastic jobs of a run, and what they change in its metrics."""

from collections.abc import Callable, Mapping
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import NDArray


class SizeHistory:
    """Record of an elastic job, whose tasks in the trace are `tasks`. Times are nanoseconds."""

    def __init__(self, tasks: range) -> None:
        self.tasks = tasks
        #: {start of a period: the size from then on}, in this order.
        self.sizes: dict[int, int] = {}
        self.resizes = 0
        #: Sums of time x size: over its periods, and over their parts whose progress was kept.
        self.held = self.used = 0
        #: Its running time.
        self.ran = 0
        #: At the end of the run: the lifetime that it has left, and time x size in which it would do that if it runs.
        self.left = self.ahead = 0

    def add_period(self, start: int, ran: int, used: int) -> None:
        """Add a period of the duration `ran`, of which the part `used` has made progress."""
        if ran:
            self.ran += ran
            self.held += ran * self.sizes[start]
            self.used += used * self.sizes[start]


def with_sizes(
    column: NDArray[Any], histories: Mapping[int, SizeHistory], total: Callable[[SizeHistory], float]
) -> NDArray[Any]:
    """Return a column of tasks in which those of each elastic job share its `total`."""
    if histories:
        column = column.astype(np.float64)
        for history in histories.values():
            column[history.tasks.start : history.tasks.stop] = total(history) / len(history.tasks)
    return column


def with_work_left(column: NDArray[np.int64], histories: Mapping[int, SizeHistory]) -> NDArray[np.int64]:
    """Return a column of tasks with the lifetime that elastic jobs have left, which no size changes."""
    return with_sizes(column, histories, lambda one: one.left * len(one.tasks)).astype(np.int64, copy=False)


def size_metrics(
    histories: Mapping[int, SizeHistory], tasks: NDArray[np.intp], lifetimes: NDArray[np.int64]
) -> dict[str, float]:
    """Return the metrics of the elastic jobs among these tasks; empty for a workload without any."""
    if not histories:
        return {}
    is_measured = np.isin([one.tasks[0] for one in histories.values()], tasks)
    jobs = list(compress(histories.values(), is_measured.tolist()))
    held = sum(one.held for one in jobs)
    done = sum((lifetimes.item(one.tasks[0]) - one.left) * len(one.tasks) for one in jobs)
    return {
        "resizes": float(sum(one.resizes for one in jobs)),
        "size_mean": held / max(sum(one.ran for one in jobs), 1),
        "size_efficiency": done / max(held, 1),
    }
