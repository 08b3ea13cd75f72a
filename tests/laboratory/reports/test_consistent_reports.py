"""The verdict, the table and the notes of a report agree with each other, and with the values at the seeds."""

import numpy as np
import pytest

from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.summary import describe_possible_loss, verdict_sentence

#: A metric that depends mostly on the seed, and its gain at each seed.
WAITS = np.array([40.0, 90, 150, 300, 2500, 60])
GAINS = np.array([0.6, 0.7, 0.65, 0.7, 0.68, 0.7])


def compare(old, new, **rules):
    """Compare one of three candidates. The arms are {metric: its values}, and have an equal CPU imbalance."""
    seeds = len(next(iter(old.values())))
    pairs = [
        tuple({"imbalance_cpu": 0.5} | {name: float(own[seed]) for name, own in arm.items()} for arm in (old, new))
        for seed in range(seeds)
    ]
    return compare_arms("new", pairs, seen=[seeds], planned=seeds, rules=ComparisonRules(**rules), candidates=3)


@pytest.mark.parametrize("metric", ["overloaded_time", "pending_seconds_p99", "unmet"])
def test_a_gain_at_each_seed_is_neither_the_same_nor_a_possible_loss(metric):
    found = compare({metric: WAITS}, {metric: WAITS * (1 - GAINS)})
    assert (found.verdict, found.basis, found.open_gains) == ("inconclusive", "undecided gain", (metric,))
    assert (found.open_losses, describe_possible_loss(found)) == ((), "")
    sentence = verdict_sentence(found, "old")
    assert sentence.startswith("new is not worse than old, and may be better: ")
    assert sentence.endswith(f"not statistically significant. More seeds can decide; try --seeds {found.seeds_needed}.")
    waits, gains = (np.resize(values, found.seeds_needed) for values in (WAITS, GAINS))
    assert compare({metric: waits}, {metric: waits * (1 - gains)}).verdict == "better"


def test_a_small_possible_gain_is_given_by_its_bound():
    found = compare({"imbalance_memory": [10] * 6}, {"imbalance_memory": [9.9, 9.98, 9.9, 9.98, 9.9, 9.98]})
    assert "and may be better: imbalance_memory by up to 1.2 %. More seeds" in verdict_sentence(found, "old")


def test_an_undecided_gain_blocks_no_proven_gain_and_no_threshold():
    old, new = {"overloaded_time": WAITS}, {"overloaded_time": WAITS * (1 - GAINS)}
    assert compare(old, new | {"imbalance_cpu": [0.1] * 6}).verdict == "better"
    assert compare(old | {"moves": [9] * 6}, new | {"moves": [0] * 6}).verdict == "better"
    assert compare(old, new, gates=(parse_gate("imbalance_cpu <= +1%"),)).verdict == "same"


def test_an_undecided_gain_at_a_price_may_be_worse():
    old, new = {"overloaded_time": WAITS, "moves": [0] * 6}, {"overloaded_time": WAITS * (1 - GAINS), "moves": [9] * 6}
    assert verdict_sentence(compare(old, new), "old").startswith("It is unclear whether new is better or worse")


def test_same_never_has_an_undecided_metric():
    rng, verdicts = np.random.default_rng(1), set()
    for _ in range(200):
        old = {name: rng.lognormal(3, 1, 6) for name in ("imbalance_memory", "overloaded_time", "moves", "restarts")}
        new = {name: own * (1 - rng.choice([0, 0, 0.002, 0.02, 0.7]) * rng.random(6)) for name, own in old.items()}
        found = compare(old, new)
        verdicts.add(found.verdict)
        assert found.verdict != "same" or {effect.verdict for effect in found.judged} == {"same"}
    assert verdicts >= {"same", "inconclusive"}
