"""Usage history: the recent samples of all tasks, from the workers or from a simulated workload.

Samples belong to slots, not to tasks or nodes. So usage follows a task that moves, and a shadow or a forecast, which
has its own tasks in the same slots, reads the same history.
"""

from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.dispatcher import UNMEASURED
from swarmlab.plugin.decisions import Floats
from swarmlab.plugin.nodes import MAX_SAMPLE_AGE_INTERVALS, UsageSource

#: Age at which samples are dropped.
RETENTION = api.HOUR
_AT = attrgetter("at")


def slot_key(task: api.Task) -> str:
    """Return the key of the task's slot, which a replacement task shares, so that usage history carries over."""
    return f"{task.service_id}.{task.slot or task.node_id}" if task.service_id else task.id


class SlotSamples(NamedTuple):
    """The mean usage of the measured slots in the interval that ends at `at`."""

    at: api.Instant
    #: The `slot_key` of each measured slot, sorted in ascending order.
    slots: NDArray[np.bytes_]
    #: Nano-CPUs and bytes, or `UNMEASURED`; shape (2, slots).
    amounts: Floats


class UsageHistory:
    """Usage samples of all task slots, about one per `interval`. One thread adds samples, and any thread may read."""

    def __init__(self, source: UsageSource = "workers", interval: api.Duration = api.USAGE_PERIOD) -> None:
        self.source, self.interval = source, interval
        #: The oldest first.
        self.samples: tuple[SlotSamples, ...] = ()

    def add(self, at: api.Instant, slots: Sequence[str], amounts: NDArray[Any] | Sequence[Sequence[int]]) -> None:
        """Add a sample at `at`: `amounts` is [nano-CPUs, memory bytes] by slot. Samples from `at` on are replaced."""
        keys = _to_keys(slots)
        order = np.argsort(keys, kind="stable")
        keys = keys[order]
        if self.samples and np.array_equal(keys, self.samples[-1].slots):
            keys = self.samples[-1].slots
        self._append(SlotSamples(at, keys, np.asarray(amounts, np.float64)[:, order]))

    def repeat(self, at: api.Instant) -> None:
        """Add the newest samples again, as those of a later instant."""
        self._append(self.samples[-1]._replace(at=at))

    def _append(self, new: SlotSamples) -> None:
        oldest = new.at - RETENTION
        self.samples = (*[one for one in self.samples if oldest < one.at < new.at], new)

    def read(self, tasks: Sequence[api.Task], now: api.Instant, window: int = 0) -> Floats:
        """Return the tasks' samples of the last `window` nanoseconds as an array [time, CPU or memory, task].

        The newest sample is included even if it is older than the window. A missing amount is NaN, and so are all
        amounts of a task without a recent sample. If all samples are stale, the time axis is empty.
        """
        return self.read_slots(to_slots(tasks), now, window)

    def read_slots(self, wanted: NDArray[np.bytes_], now: api.Instant, window: int) -> Floats:
        """Return the samples of the last `window` for the slot keys `wanted`, as [time, CPU or memory, slot]."""
        samples = self.samples
        past = samples[: bisect_right(samples, now, key=_AT)]
        if not past or now - past[-1].at > MAX_SAMPLE_AGE_INTERVALS * self.interval:
            return np.zeros((0, 2, len(wanted)))
        past = past[bisect_right(past, now - window, key=_AT) :] or past[-1:]
        found = np.full((len(past), 2, len(wanted)), np.nan)
        slots = None
        for row, one in enumerate(past):
            if row and one.amounts is past[row - 1].amounts:  # A sample that `repeat` has duplicated.
                found[row] = found[row - 1]
            elif len(one.slots):
                if one.slots is not slots:
                    slots = one.slots
                    places = np.minimum(np.searchsorted(slots, wanted), len(slots) - 1)
                    is_there = slots[places] == wanted
                found[row] = np.where(is_there, one.amounts.take(places, axis=1), np.nan)
        found[found == UNMEASURED] = np.nan
        # Blank a slot only after several missing samples: a moved task has none for an interval or two.
        found[:, np.isnan(found[-MAX_SAMPLE_AGE_INTERVALS:]).all(axis=0)] = np.nan
        return found


def to_slots(tasks: Sequence[api.Task]) -> NDArray[np.bytes_]:
    """Return the `slot_key` of each task."""
    return _to_keys([slot_key(task) for task in tasks])


def _to_keys(slots: Sequence[str]) -> NDArray[np.bytes_]:
    return np.array([slot.encode() for slot in slots], np.bytes_)
