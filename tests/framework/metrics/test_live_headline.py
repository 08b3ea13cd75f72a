"""The headline that a live cluster exports for the dashboard."""

import math

import pytest

from swarmlab.framework.metrics.arm_sample import LIVE, ArmSample, arm_labels, with_headline_series
from swarmlab.framework.metrics.registry import merge_snapshots


@pytest.mark.parametrize(
    ("values", "objectives", "text"),
    [
        ([1], {}, "a has no shadow strategy"),
        ([2, 1], {}, "b spreads the tasks most evenly"),
        ([2, 1], {"unmeasured": "higher"}, "b spreads the tasks most evenly"),
        ([1, 1, 2], {}, "No arm spreads the tasks more evenly"),
        ([2, 1], {"own": "higher"}, "a has the best own"),
        ([math.nan, 2, 1], {"own": "lower"}, "c has the best own"),
        ([1, 1], {"own": "lower"}, "No arm has a better own"),
    ],
)
def test_it_names_the_best_arm(values, objectives, text):
    arms = []
    for name, value in zip("abc", values, strict=False):
        measures = {"imbalance_tasks": value, "own": value}
        sample = ArmSample(measures=measures, nodes={}, services={}, objectives=objectives)
        arms.append(sample.to_metrics(arm_labels(LIVE, name), 0))
    [(_, headline)] = with_headline_series(merge_snapshots(*arms))["swarmlab_arm_headline_info"]
    assert headline.startswith(text)


def test_a_follower_has_none():
    assert with_headline_series({}) == {}
