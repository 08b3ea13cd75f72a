"""Availability profile: the free amount of each resource over time, as backfilling schedulers keep it.

**The problem.** In each turn, backfilling tests each waiting job against all reservations, for three resources.

**The idea.** The three amounts are packed into one integer, so one subtraction and one mask test them all. A profile
has two representations. It starts as the sorted *releases* (the ends of running jobs) with at most one *booking* (a
reservation), which is all that EASY backfilling needs. The first call that needs more converts it to *steps*: times,
each with the *level*, the amount that is free from then on.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Sequence
from functools import reduce
from itertools import accumulate
from operator import and_, sub

#: `_BITS` is the width of each resource's field in a packed number, and `_SIGNS` has the highest bit of each field.
#: After `_SIGNS` is added, a field's highest bit is set exactly if its amount is not negative. So one subtraction and
#: one mask compare all resources.
_BITS = 96
_SIGN = 1 << (_BITS - 1)
_SIGNS = _SIGN | _SIGN << _BITS | _SIGN << 2 * _BITS
#: Mask of the CPU field. It is the most significant field, so a plain `<` detects a lack of CPUs even faster.
_CPUS = -1 << 2 * _BITS


def pack_units(units: Sequence[int]) -> int:
    """Pack (nano-CPUs, bytes, GPU thousandths) into one integer. Adding packed integers adds each resource."""
    return (((units[0] << _BITS) + units[1]) << _BITS) + units[2]


def mask_of(units: Sequence[int]) -> int:
    """Return a packed mask with the sign bit of each resource whose amount is not 0."""
    return pack_units([_SIGN if amount else 0 for amount in units])


class AvailabilityProfile:
    """The free resources as a step function of time, from now on.

    Amounts are packed by `pack_units`, and masks come from `mask_of`.

    Args:
        now: Time of the first step.
        free: Amount that is free now.
        releases: (future time, amount that becomes free at that time) pairs, sorted by time.
    """

    __slots__ = ("_booking", "_is_overbooked", "_last_start", "_levels", "_releases", "_times", "bottleneck")

    def __init__(self, now: int, free: int, releases: Iterable[tuple[int, int]]) -> None:
        #: The start time of each step, and its packed free amount plus `_SIGNS`.
        self._times, self._levels = [now], [_SIGNS + free]
        #: The releases, and at most one future booking (start, end, amount), that are not yet merged into the steps.
        #: Most turns of EASY backfilling never need the steps.
        self._releases = [*releases]
        self._booking: tuple[int, int, int] | None = None
        #: After this time, the free amounts only grow.
        self._last_start = now
        #: Whether any step has a negative free amount; None if that is not computed yet.
        self._is_overbooked: bool | None = None
        #: (time from now, packed free amount) of the step at which `fits_until` last failed; None after a removal. A
        #: job that runs past that time and needs more than that amount cannot fit, which callers can check without a
        #: call.
        self.bottleneck: tuple[int, int] | None = None

    def add(self, start: int, end: int, amount: int) -> None:
        """Reserve the packed amount from `start` until `end`. `start` must not be before now."""
        if self._releases:
            if self._booking is None and start > self._times[0]:
                self._booking = start, end, amount
                return
            if start == self._times[0] < end and amount > 0:  # A job that starts now only adds a release.
                self._levels[0] -= amount
                insort(self._releases, (end, amount))
                return
            self._build_steps()
        times, levels, self._is_overbooked = self._times, self._levels, None
        if start > self._last_start:
            self._last_start = start
        first = bisect_right(times, start) - 1
        if times[first] != start:
            first += 1
            times.insert(first, start)
            levels.insert(first, levels[first - 1])
        last = bisect_left(times, end, first)
        if last == len(times) or times[last] != end:
            times.insert(last, end)
            levels.insert(last, levels[last - 1])
        for step in range(first, last):
            levels[step] -= amount
        if levels[last] == levels[last - 1]:
            del times[last], levels[last]
        if 0 < first < len(times) and levels[first] == levels[first - 1]:
            del times[first], levels[first]

    def add_all(self, bookings: Iterable[tuple[int, int, int]]) -> None:
        """Reserve each (start, end, packed amount), and recompute the free amounts only once."""
        if self._releases:
            self._build_steps()
        changes = dict(zip(self._times, map(sub, self._levels, [0, *self._levels]), strict=True))
        for start, end, amount in bookings:
            changes[start] = changes.get(start, 0) - amount
            changes[end] = changes.get(end, 0) + amount
        self._times = sorted(changes)
        self._levels = [*accumulate(map(changes.__getitem__, self._times))]
        self._last_start, self._is_overbooked = self._times[-1], None

    def advance(self, now: int) -> None:
        """Move the start of the profile to `now`, and drop the earlier steps."""
        if self._releases:
            self._build_steps()
        past = bisect_right(self._times, now) - 1
        del self._times[:past], self._levels[:past]
        self._times[0], self._last_start, self.bottleneck = now, max(self._last_start, now), None
        self._is_overbooked = None

    def remove(self, start: int, end: int, amount: int) -> None:
        """Free a reserved amount from `start` until `end`. For a running job, `start` is now."""
        self.bottleneck = None
        self.add(start, end, -amount)

    def fits_until(self, end: int, amount: int, mask: int) -> bool:
        """Return whether the packed amount is free from now until `end`. If not, set `bottleneck`."""
        times, levels = self._times, self._levels
        last = self._last_start
        for step in (0,) if last == times[0] < end else range(bisect_left(times, end if end <= last else last + 1)):
            if (levels[step] - amount) & mask != mask:
                self.bottleneck = times[step] - times[0], levels[step]
                return False
        if self._booking is not None and (start := self._booking[0]) < end:
            level = levels[0] - self._booking[2]
            for at, released in self._releases:
                if at > start:
                    break
                level += released
            if (level - amount) & mask != mask:
                self.bottleneck = start - times[0], level
                return False
        return True

    def earliest(self, duration: int, amount: int, mask: int, steps: int | None = None) -> int | None:
        """Return the earliest time from which the amount is free for `duration`; None if there is none.

        `steps` limits the search to that many steps. A gap that lasts to the last of them counts as long enough.
        """
        if self._booking is not None:
            self._build_steps()
        elif self._releases:
            level, enough_cpus = self._levels[0] - amount, mask & _CPUS
            if level >= enough_cpus and level & mask == mask:
                return self._times[0]
            for at, released in self._releases:
                level += released
                if level >= enough_cpus and level & mask == mask:
                    return at
            return None
        times, enough_cpus = self._times, (amount | mask) & _CPUS
        start, end = None, 0
        for step, level in enumerate(self._levels[:steps]):
            if start is None:
                if level >= enough_cpus and (level - amount) & mask == mask:
                    start = times[step]
                    if start >= self._last_start:
                        break
                    end = start + duration
            elif times[step] >= end:
                break
            elif level < enough_cpus or (level - amount) & mask != mask:
                start = None
        return start

    def move_up(self, start: int, end: int, amount: int, mask: int) -> int | None:
        """Move a reservation to its earliest possible start, and return that time; None if the profile is overbooked.

        An overbooked profile is left unchanged. The effect equals `remove`, `earliest` and `add`, but only the steps
        before the reservation are read, and most reservations do not move.
        """
        if self._releases:
            self._build_steps()
        if self._is_overbooked is None:
            self._is_overbooked = reduce(and_, self._levels, _SIGNS) != _SIGNS
        if self._is_overbooked:
            return None
        earlier = self.earliest(end - start, amount, mask, bisect_left(self._times, start))
        if earlier is None:
            return start
        new_end = earlier + end - start
        self.remove(max(start, new_end), end, amount)
        self.add(earlier, min(start, new_end), amount)
        self._is_overbooked = False
        return earlier

    def _build_steps(self) -> None:
        """Merge the pending releases and the single booking into the steps."""
        level, booking = self._levels[0], self._booking
        steps = {self._times[0]: level}
        for at, amount in self._releases:
            steps[at] = level = level + amount
        self._times, self._levels, self._releases, self._booking = [*steps], [*steps.values()], [], None
        if booking is not None:
            self.add(*booking)
