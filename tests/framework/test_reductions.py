"""Short and long columns give the results of NumPy."""

import numpy as np
import pytest

from swarmlab.framework.reductions import MAX_LISTED, add_up, find_least, find_range, has_room
from swarmlab.plugin import share


@pytest.mark.parametrize("size", [3, MAX_LISTED + 1])
def test_reductions(size):
    column = np.random.default_rng(size).permutation(size) * 256
    assert (add_up(column), find_least(column - 5)) == (column.sum(), -5)
    assert (has_room(column), has_room(column * 0)) == (True, False)
    assert find_range(column / 2) == (0, column.max() / 2)
    assert find_range(np.append(column, [np.inf, -np.inf])) == (-np.inf, np.inf)
    assert np.isnan(find_range(np.append(column, np.nan))).all()


def test_no_nodes():
    empty = np.zeros(0, np.int64)
    assert (add_up(empty), find_least(empty), find_range(empty), has_room(empty)) == (0, 0, (0, 0), False)


@pytest.mark.parametrize("total", [[0, 2], [[0, 2], [0, 2]]])
def test_shares_of_devices(total):
    assert share(np.array([[1, 1], [1, 3]]), np.array(total)).tolist() == [[0, 0.5], [0, 1]]
