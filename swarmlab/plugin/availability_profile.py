"""Availability profile: the free amount of each resource over time, as backfilling schedulers keep it."""

from bisect import bisect_left, insort
from collections.abc import Sequence

#: Bits of each resource in a packed number, and the highest one of each. Added to a packed number, that bit stays set
#: exactly as long as its resource is not negative. So one subtraction and one mask compare all resources.
_BITS = 96
_SIGN = 1 << (_BITS - 1)
_SIGNS = _SIGN | _SIGN << _BITS | _SIGN << 2 * _BITS


def pack_units(units: Sequence[int]) -> int:
    """Return the amounts of three resources as one number. Sums of such numbers are those of the amounts."""
    return units[0] + (units[1] << _BITS) + (units[2] << 2 * _BITS)


def mask_of(units: Sequence[int]) -> int:
    """Return the mask of the resources whose amount is not 0."""
    return pack_units([_SIGN if amount else 0 for amount in units])


class AvailabilityProfile:
    """Step function from now on. Amounts come from `pack_units`, and masks from `mask_of`.

    Args:
        now: Time of the first step.
        free: Amount that is free now.
        releases: Sorted (later time, the negated amount that becomes free then). The profile changes this list.
    """

    __slots__ = ("_changes", "_last_start", "_level", "_lows", "_now", "bottleneck")

    def __init__(self, now: int, free: int, releases: list[tuple[int, int]]) -> None:
        self._now, self._level = now, _SIGNS + free
        #: Sorted (time, change of the used amount). So at one time, releases come first.
        self._changes = releases
        #: After this time, the free amounts only grow.
        self._last_start = now
        #: Cache of (time, level) now and after the start of each booking.
        self._lows: list[tuple[int, int]] | None = None
        #: (duration from now, level) of the step at which `fits_until` has failed last; None after a removal. No longer
        #: booking fits whose amount is not free at that level, which callers can check without a call.
        self.bottleneck: tuple[int, int] | None = None

    def add(self, start: int, end: int, amount: int) -> None:
        """Book the amount for this time."""
        self._lows = None
        if start > self._now:
            insort(self._changes, (start, amount))
            if start > self._last_start:
                self._last_start = start
        else:
            self._level -= amount
        insort(self._changes, (end, -amount))

    def remove(self, start: int, end: int, amount: int) -> None:
        """Remove a booking, or one of the releases with `now` as its start."""
        self._lows = self.bottleneck = None
        if start > self._now:
            del self._changes[bisect_left(self._changes, (start, amount))]
        else:
            self._level += amount
        del self._changes[bisect_left(self._changes, (end, -amount))]

    def fits_until(self, end: int, amount: int, mask: int) -> bool:
        """Return whether the amount is free from now until then."""
        for at, level in self._lows or self._find_lows():
            if at >= end:
                break
            if (level - amount) & mask != mask:
                self.bottleneck = at - self._now, level
                return False
        return True

    def earliest(self, duration: int, amount: int, mask: int) -> int | None:
        """Return the first time from which the amount is free for that long; None if there is none."""
        level, last_start = self._level - amount, self._last_start
        start = self._now if level & mask == mask else None
        for at, change in self._changes:
            if start is not None and (at > last_start or at - start >= duration):
                break
            level -= change
            if level & mask != mask:
                start = None
            elif start is None:
                start = at
        return start

    def _find_lows(self) -> list[tuple[int, int]]:
        level, last_start = self._level, self._last_start
        lows = self._lows = [(self._now, level)]
        for at, change in self._changes:
            if at > last_start:
                break
            level -= change
            if change > 0:
                lows.append((at, level))
        return lows
