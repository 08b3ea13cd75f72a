"""Measures of placement quality, compared with values computed by hand."""

import numpy as np
import pytest

from swarmlab.framework.metrics import quality


def ints(*values: int) -> np.ndarray:
    return np.array(values, np.int64)


@pytest.mark.parametrize(
    ("load", "imbalance", "peak", "fairness"),
    [
        ([0.5, 0.5, 0.5], 0.0, 1.0, 1.0),
        ([1.0, 0.0, 0.0, 0.0], 3**0.5, 4.0, 0.25),
        ([0.6, 0.2], 0.5, 1.5, 0.8),
        ([0.0, 0.0], 0.0, 1.0, 1.0),
        ([], 0.0, 1.0, 1.0),
    ],
)
def test_imbalance_peak_and_fairness(load: list[float], imbalance: float, peak: float, fairness: float) -> None:
    """The fairness is 1/N if one node has the whole load. Without load, the result is that of equal loads."""
    column = np.array(load, np.float64)
    found = (quality.imbalance(column), quality.peak(column), quality.fairness(column))
    assert found == pytest.approx((imbalance, peak, fairness))


def test_a_node_without_the_resource_is_no_idle_node() -> None:
    load, counted = np.array([0.75, 0.0, 0.25]), np.array([True, False, True])
    found = (quality.imbalance(load, counted), quality.peak(load, counted), quality.fairness(load, counted))
    assert found == pytest.approx((0.5, 1.5, 0.8))


def test_allocated_shares() -> None:
    """Nodes that have none of a resource do not count."""
    total, free = ints(4, 8, 0), ints(1, 8, 0)
    assert quality.shares(total, free).tolist() == [0.75, 0.0, 0.0]
    assert quality.allocation(total, free) == 0.25
    assert quality.allocation(ints(0), ints(0)) == 0.0
    both = np.array([total, ints(10, 10, 10)]), np.array([free, ints(0, 10, 10)])
    assert quality.packing(*both, np.array([3, 0, 0], np.int32)) == 1.0
    assert quality.packing(*both, np.array([0, 0, 0], np.int32)) == 1.0
    assert quality.packing(both[0][:1], both[1][:1], np.array([1, 1, 0], np.int32)) == 0.25


def test_typical_kinds_are_the_most_frequent_95_percent() -> None:
    chosen, weights = quality.typical(ints(3, 60, 0, 2, 35))
    assert chosen.tolist() == [1, 4]
    assert weights.tolist() == pytest.approx([60 / 95, 35 / 95])
    chosen, weights = quality.typical(ints(0, 0))
    assert (chosen.tolist(), weights.tolist()) == ([], [])


def test_fragmentation_of_devices_follows_the_paper() -> None:
    """Two nodes with two GPUs each. Half of the tasks need 0.6 of a GPU, the others two whole GPUs.

    Node 1 has 0.5 and 1 GPU free: small tasks can use only the second one, large tasks do not fit. Node 2 is empty, and
    both kinds can use all of it.
    """
    total, idle = ints(2000, 2000), np.array([[500, 1000], [1000, 1000]], np.int64)
    fits = np.array([[True, True], [False, True]])
    found = quality.fragmentation(total, idle, fits, np.array([0.5, 0.5]), ints(600, 1000))
    assert found == pytest.approx((0.5 * 500 + 0.5 * 1500) / 4000)
    # The same kinds in another order, one of them twice.
    again = quality.fragmentation(total, idle, fits[[1, 0, 1]], np.array([0.25, 0.5, 0.25]), ints(1000, 600, 1000))
    assert again == pytest.approx(found)
    assert quality.stranded(idle, np.array([[False, True], [False, True]])) == pytest.approx(1500 / 3500)
    assert quality.fragmentation(total, idle, fits[:0], np.zeros(0), ints()) == 0.0
    assert quality.stranded(idle * 0, fits) == 0.0


def test_percentiles_are_values_of_the_input() -> None:
    values = np.array([5.0, 1.0, 3.0, 4.0, 2.0])
    assert [quality.percentile(values, share) for share in (0.0, 0.2, 0.5, 0.99, 1.0)] == [1.0, 1.0, 3.0, 5.0, 5.0]
    assert quality.percentile(np.zeros(0), 0.5) == 0.0


@pytest.mark.parametrize("devices", [1, 3])
@pytest.mark.parametrize("nodes", [0, 1, 20])
def test_several_samples_have_the_values_of_each(nodes: int, devices: int) -> None:
    rng = np.random.default_rng(1)
    idle, tasks = rng.integers(-1, 5, (6, devices, nodes)), rng.integers(0, 2, (6, nodes))
    total, fits = 4 * devices * rng.integers(0, 3, (6, nodes)), rng.random((6, 2, nodes)) < 0.5
    load, weights = quality.shares(total, idle.sum(axis=1)), np.array([0.5, 0.3, 0.2])
    for measure, *columns in (
        (quality.allocation, total, idle.sum(axis=1)),
        (quality.imbalance, load),
        (quality.peak, load),
        (quality.fairness, load),
        (quality.stranded, idle, fits),
        (quality.packing, np.full_like(idle, 4), idle, tasks),
        (lambda *own: quality.fragmentation(*own, weights, ints(3, 1), ints(1, 0, 1)), total, idle, fits),
    ):
        assert measure(*columns).tolist() == pytest.approx([*map(float, map(measure, *columns))])
