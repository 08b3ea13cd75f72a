"""Availability profile: the free amount of each resource over time, as backfilling schedulers keep it."""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate


class AvailabilityProfile:
    """Step functions from now on, one for each resource.

    Args:
        now: Time of the first step.
        free: Amounts that are free now.
        releases: (later time, amounts that become free then).
    """

    def __init__(self, now: int, free: Sequence[int], releases: Iterable[tuple[int, Sequence[int]]]) -> None:
        ordered = sorted(releases)
        # Of several releases at one time, the last one has the sum.
        last = {at: place for place, (at, _) in enumerate(ordered, 1)}
        self._times = [now, *last]
        sums = [list(accumulate((units[kind] for _, units in ordered), initial=at)) for kind, at in enumerate(free)]
        self._free = [[column[0], *map(column.__getitem__, last.values())] for column in sums]

    def add(self, start: int, duration: int, units: Sequence[int], sign: int) -> None:
        """Release the amounts for that time with the sign 1, or take them with -1."""
        first, after = self._split(start), self._split(start + duration)
        for column, amount in zip(self._free, units, strict=True):
            if amount:
                column[first:after] = [free + sign * amount for free in column[first:after]]

    def fits_now(self, duration: int, units: Sequence[int]) -> bool:
        """Return whether the amounts are free for that long from now."""
        after = bisect_left(self._times, self._times[0] + duration)
        return all(min(column[:after]) >= amount for column, amount in zip(self._free, units, strict=True) if amount)

    def earliest(self, duration: int, units: Sequence[int]) -> int | None:
        """Return the first time from which the amounts are free for that long; None if there is none."""
        fits = [True] * len(self._times)
        for column, amount in zip(self._free, units, strict=True):
            if amount:
                fits = [other and free >= amount for other, free in zip(fits, column, strict=True)]
        start = None
        for at, is_free in zip(self._times, fits, strict=True):
            if start is not None and at >= start + duration:
                break
            if not is_free:
                start = None
            elif start is None:
                start = at
        return start

    def _split(self, at: int) -> int:
        """Return the index of the step that begins at this time, which is added if there is none."""
        place = bisect_left(self._times, at)
        if place == len(self._times) or self._times[place] != at:
            self._times.insert(place, at)
            for column in self._free:
                column.insert(place, column[place - 1])
        return place
