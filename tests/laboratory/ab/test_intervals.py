"""The interval of a relative change agrees with the test of the difference."""

from math import inf

import numpy as np
import pytest

from swarmlab.laboratory.ab.intervals import Interval, change_interval


@pytest.mark.parametrize(
    ("old", "new", "half", "ends"),
    [
        ([2, 2], [2, 4], 4, (-1, 2.5)),
        ([2, 2], [0, 2], 4, (-1, 1.5)),
        ([-2, -2], [-2, 0], 4, (-1.5, 2.5)),
        ([2, 2], [2, 4], 1, (0, 1)),
        ([2, 2], [2, 4], 0.5, (0.25, 0.75)),
        ([2, 2], [2, 4], inf, (-inf, inf)),
        ([0, 0], [2, 4], 1, (-inf, inf)),
    ],
)
def test_with_a_constant_baseline_a_change_is_the_scaled_difference(old, new, half, ends):
    mean = np.mean(new) - np.mean(old)
    test = Interval(mean, mean - half, mean + half, half / 2**0.5)
    assert change_interval(np.array(old), np.array(new), test) == pytest.approx(ends, rel=1e-9, abs=0)
