"""The availability profile, beside a list with the free amounts of each instant."""

import random

import numpy as np
import pytest

from swarmlab.plugin_host.queues.availability_profile import AvailabilityProfile, mask_of, pack_units


@pytest.mark.search(10)
def test_bookings_move_to_their_earliest_time(seed):
    rng, free, bookings = random.Random(seed), np.full((500, 3), 6), []
    free[:5] -= 2
    profile = AvailabilityProfile(0, pack_units((4, 4, 4)), [(5, pack_units((1, 1, 1)))] * 2)
    for _ in range(12):
        start, duration, units = rng.randrange(80), rng.randint(1, 20), [rng.choice([0, 1, 3, 5]) for _ in range(3)]
        bookings.append((start, duration, units))
        free[start : start + duration] -= units
    profile.add_all((start, start + duration, pack_units(units)) for start, duration, units in bookings)
    for _ in range(40):
        start, duration, units = bookings.pop(rng.randrange(len(bookings)))
        amount, mask = pack_units(units), mask_of(units)
        moved = profile.move_up(start, start + duration, amount, mask)
        assert (moved is None) == (free < 0).any()
        if moved is None:
            profile.remove(start, start + duration, amount)
            moved = profile.earliest(duration, amount, mask)
            assert profile.fits_until(duration, amount, mask) == (moved == 0)
            profile.add(moved, moved + duration, amount)
        free[start : start + duration] += units
        fits = (free.clip(0) >= units).all(axis=1)
        assert moved == next(at for at in range(500) if fits[at : at + duration].all())
        free[moved : moved + duration] -= units
        bookings.append((moved, duration, units))
