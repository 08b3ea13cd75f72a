"""Random durations and probabilities of the simulation."""

import math
import random
import statistics

import pytest

from swarmlab.api import InvalidSpec, seconds
from swarmlab.framework.component.virtual_time import RandomDuration, bernoulli


@pytest.mark.parametrize(
    ("text", "spread"),
    [
        ("200ms", RandomDuration(median=seconds(0.2))),
        ("0s", RandomDuration(median=seconds(0))),
        ("1m30s", RandomDuration(median=seconds(90))),
        ("2s~0.5", RandomDuration(median=seconds(2), sigma=0.5)),
        ("2s~0", RandomDuration(median=seconds(2))),
    ],
)
def test_parse_random_durations(text: str, spread: RandomDuration) -> None:
    assert RandomDuration.parse(text) == spread


@pytest.mark.parametrize(
    "text", ["", "200", "ms", "2s~", "2s~x", "2s~-1", "2s~nan", "2s~inf", "-2s", "2s ~ 1s", "~0.5"]
)
def test_invalid_text_is_in_the_error(text: str) -> None:
    with pytest.raises(InvalidSpec, match=r"wanted a duration, or one with its sigma such as 200ms~0\.5") as refusal:
        RandomDuration.parse(text)
    assert f"span {text!r}" in str(refusal.value)


def test_without_sigma_each_draw_is_the_median() -> None:
    rng = random.Random(1)
    assert {RandomDuration(median=seconds(3)).draw(rng) for _ in range(5)} == {seconds(3)}


def test_with_sigma_draws_are_log_normal() -> None:
    rng = random.Random(1)
    draws = [RandomDuration(median=seconds(2), sigma=0.5).draw(rng) for _ in range(4_000)]
    assert statistics.median(draws) == pytest.approx(seconds(2), rel=0.05)
    assert statistics.stdev(math.log(draw) for draw in draws) == pytest.approx(0.5, rel=0.05)


def test_no_draw_is_below_the_minimum() -> None:
    rng = random.Random(1)
    draws = [RandomDuration(median=seconds(1), sigma=2.0, least=seconds(1)).draw(rng) for _ in range(100)]
    assert min(draws) == seconds(1)
    assert max(draws) > seconds(1)


def test_bernoulli_always_draws_once() -> None:
    """Otherwise a run without faults would make other random choices than one with faults."""
    for probability, expected in ((0.0, False), (1.0, True)):
        rng, twin = random.Random(5), random.Random(5)
        assert bernoulli(rng, probability) is expected
        twin.random()
        assert rng.getstate() == twin.getstate()
    rng = random.Random(5)
    assert sum(bernoulli(rng, 0.25) for _ in range(10_000)) == pytest.approx(2_500, rel=0.06)
