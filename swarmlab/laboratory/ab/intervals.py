"""Confidence intervals of paired differences and of ratios, which hold together and at interim analyses.

Differences of waits are far from normal, and a comparison looks at many metrics several times. If two arms are equal,
the difference at each seed has either sign with the same chance. So random flips of these signs show how large the most
extreme metric gets by chance, and each analysis uses its share of the allowed error. With too few seeds for that,
Student's t with Bonferroni's correction takes its place.
"""

import math
from collections.abc import Sequence
from functools import cache
from statistics import NormalDist, stdev

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api

#: Number of random flips. The test is exact with any number; with this one, the intervals hardly depend on the flips.
FLIPS = 5_000
#: Smallest number of seeds for an interim analysis. With 8, one flip in 128 is as one-sided as the data can be.
FIRST_LOOK = 8
#: An interim analysis also needs an error that covers so many of the most one-sided flips. Else its intervals are vast.
_RESOLVED_FLIPS = 4
#: Fixed seed of the flips, so that results are reproducible.
_SEED = 20_260_101
#: The skewness of few seeds can be a third of the true one, since they seldom include the tail.
_SKEWNESS_FACTOR = 3.0
#: An interval that reaches further than this factor from a ratio has no useful bound.
_LARGEST_FACTOR = 100.0
#: An effect that many seeds lack has a long tail. Its interval holds from about so many seeds that show it.
_ENOUGH_DIFFERING = 50
#: Rule of three: with 95 % confidence, what no seed of a sample shows occurs at fewer than three in such a sample.
_UNSEEN_SEEDS = 3
#: Largest factor by which an estimate exceeds the seeds that it rests on.
_MAX_GROWTH = 10.0


class Interval(api.Value, frozen=True):
    """Mean difference with its confidence interval, which is infinite if there are too few seeds."""

    mean: float
    low: float
    high: float
    #: Half the width, divided by the root of the sum of the squared deviations from the mean.
    factor: float
    #: Its share of the error at this analysis, for the allowance for skew; 0 if it gets none.
    error: float = 0.0


def interim_looks(seeds: int, *, early: bool = True, error: float = 0.05) -> tuple[int, ...]:
    """Return the numbers of seeds at the interim analyses, after about each third, and at the end."""
    thirds = (-(-seeds // 3), -(-2 * seeds // 3)) if early else ()
    resolved = (count for count in thirds if not needs_normality(count, error * count / seeds / _RESOLVED_FLIPS))
    return (*(count for count in resolved if FIRST_LOOK <= count < seeds), seeds)


def needs_normality(planned: int, error: float) -> bool:
    """Return whether there are too few seeds for the sign test at this error."""
    return error < 0.5 ** (planned - 1)


def count_rare(differences: NDArray[np.float64]) -> int:
    """Return the number of seeds that differ, if they are too few for a confidence interval; otherwise 0."""
    count = int(np.count_nonzero(differences))
    return count if count < min(_ENOUGH_DIFFERING, 0.8 * len(differences)) else 0


def rare_interval(differences: NDArray[np.float64], test: Interval) -> Interval:
    """Return `test` for a rare effect. It includes the mean after a few more seeds like the extreme ones."""
    share = _UNSEEN_SEEDS / len(differences)
    low, high = test.mean + share * float(differences.min()), test.mean + share * float(differences.max())
    return replace(test, low=min(test.low, low), high=max(test.high, high))


def estimate_seeds(count: int, half: float, distance: float) -> int:
    """Return at about how many seeds an interval shrinks from this half-width to `distance`, in tens."""
    growth = (half / distance) ** 2 if distance > 0.0 and half < math.inf else 0.0
    return 10 * math.ceil(count * min(max(growth, 2.0), _MAX_GROWTH) / 10)


def intervals(differences: NDArray[np.float64], seen: Sequence[int], planned: int, error: float) -> list[Interval]:
    """Return the confidence interval of each column's mean.

    Args:
        differences: A row for each seed, in the order of the runs, and a column for each metric.
        seen: Numbers of rows at the analyses so far, ascending; the last one is the current number.
        planned: Planned number of rows.
        error: Probability that any interval at any analysis misses the true value.
    """
    count, skew_error = seen[-1], 0.0
    error_of_each = error / max(int(differences.any(axis=0).sum()), 1)
    if needs_normality(planned, error):
        quantile = _student(error_of_each, count - 1) if count > 1 else math.inf
        # Convert the quantile to the statistic that `_critical` returns.
        critical = math.sqrt(count / (1 + (count - 1) / quantile**2)) if quantile < math.inf else math.inf
    else:
        critical = _critical(differences, seen, planned, error)
        if count > 2:
            skew_error = error_of_each * (count - max(seen[:-1], default=0)) / planned
    room = count - critical**2
    # Without room, no statistic can exceed the critical value.
    factor = critical / math.sqrt(count * room) if count > 1 and room > 1e-6 * count else math.inf
    return [
        _interval(column, factor if column.any() or count < 2 else 0.0, skew_error) for column in differences[:count].T
    ]


def _interval(column: NDArray[np.float64], factor: float, error: float) -> Interval:
    mean = float(column.mean())
    spread = float(np.square(column - mean).sum())
    if spread <= 1e-24 * float(np.square(column).sum()):
        spread = 0.0  # Equal differences, apart from rounding.
    half = factor * math.sqrt(spread) if factor < math.inf else math.inf
    if math.isclose(abs(mean), half, rel_tol=1e-7):
        half = abs(mean)  # The statistic equals the critical value, so the interval ends exactly at 0.
    return Interval(mean, mean - half, mean + half, factor, error)


def _far_quantile(differences: NDArray[np.float64], test: Interval) -> float:
    """Return the signed number of standard errors from an effect to the end of its interval that is further from 0.

    A few congested seeds often make most of an effect. A sample without them has both a small mean and a small
    variance, so a symmetric interval ends too early. The allowance is the first term of the Cornish-Fisher expansion.
    """
    count, deviations, sign = len(differences), differences - differences.mean(), float(np.sign(differences.mean()))
    if not test.error or deviations.std() <= 1e-12 * abs(differences.mean()):
        return 0.0
    skewness = sign * float(((deviations / deviations.std(ddof=1)) ** 3).sum()) * count / (count - 1) / (count - 2)
    normal = NormalDist().inv_cdf(test.error / 2)
    allowance = _SKEWNESS_FACTOR * max(skewness, 0.0) * (2 * normal**2 + 1) / (6 * math.sqrt(count))
    return sign * (_student(test.error, count - 1) + allowance)


def difference_interval(differences: NDArray[np.float64], test: Interval) -> tuple[float, float]:
    """Return an interval around the mean that is as wide as `test`, with the allowance for skew."""
    mean, half = float(differences.mean()), test.high - test.mean
    quantile = _far_quantile(differences, test)
    far = quantile and quantile * float(differences.std(ddof=1)) / math.sqrt(len(differences))
    return mean + min(-half, far), mean + max(half, far)


def change_interval(
    baseline: NDArray[np.float64], candidate: NDArray[np.float64], test: Interval, tested: float = 0.0
) -> tuple[float, float]:
    """Return `_fieller_interval` with the allowance for skew, by the jackknife of the logarithm of the ratio."""
    low, high = _fieller_interval(baseline, candidate, test, tested)
    quantile = _far_quantile(candidate - baseline, test)
    if not quantile or not baseline.mean():
        return low, high
    old, new = baseline.sum() - baseline, candidate.sum() - candidate
    has_negatives = min(baseline.min(), candidate.min()) < 0.0
    if has_negatives or min(old.min(), new.min()) <= 0.0:  # There is no logarithm.
        far = difference_interval(candidate - baseline, test)[quantile > 0.0] / abs(float(baseline.mean()))
        far = far if has_negatives else max(far, -1.0)
    else:
        exponent = quantile * float(np.log(new / old).std()) * math.sqrt(len(old) - 1)
        factor = math.exp(exponent) if exponent < math.log(_LARGEST_FACTOR) else math.inf
        far = float(candidate.mean() / baseline.mean()) * factor - 1.0
    return min(low, far), max(high, far)


def _fieller_interval(
    baseline: NDArray[np.float64], candidate: NDArray[np.float64], test: Interval, tested: float
) -> tuple[float, float]:
    """Return Fieller's interval of the ratio of the means, minus 1. An end is infinite if it has no bound.

    It has each change `c` at which the interval of `candidate - (1 + c) * baseline` includes 0. So it includes `tested`
    exactly if `test` includes 0. Without negative values, it does not reach below -1.

    Args:
        baseline: Value at each seed.
        candidate: The same of the other arm.
        test: That interval at the change `tested`.
        tested: 0, or the limit of a gate.
    """
    if not baseline.mean() or test.factor == math.inf:
        return -math.inf, math.inf
    low, high = _solve_fieller(baseline, candidate, test.factor)
    if 0.0 in (test.low, test.high):
        low, high = (tested if abs(end - tested) < 1e-6 else end for end in (low, high))
    if test.low <= 0.0 <= test.high and not low <= tested <= high:
        low, high = -math.inf, math.inf  # The solutions are two rays, and `tested` is on the other one.
    if min(baseline.min(), candidate.min()) >= 0.0:
        return max(low, -1.0), max(high, -1.0)
    return low, high


def _solve_fieller(baseline: NDArray[np.float64], candidate: NDArray[np.float64], factor: float) -> tuple[float, float]:
    """Return the part of Fieller's set that contains the change. `factor` is as in `Interval`."""
    scale = abs(float(baseline.mean()))
    weights, differences = baseline / baseline.mean(), (candidate - baseline) / scale
    change = float(differences.mean())
    residuals, deviations = factor * (differences - change * weights), factor * (weights - 1.0)
    # The distances u from `change` with a u² + 2 b u <= c. If a <= 0, the baseline's mean may be 0.
    a, b, c = 1.0 - float(deviations @ deviations), float(residuals @ deviations), float(residuals @ residuals)
    low, high = -math.inf, math.inf
    if a > 0.0:
        root = math.sqrt(b * b + a * c)
        low, high = change - (root + b) / a, change + (root - b) / a
    elif b * b + a * c > 1e-24:
        end = change + c / (b + math.copysign(math.sqrt(b * b + a * c), b))
        low, high = (low, end) if b > 0.0 else (end, high)
    return low, high


def plain_fieller_interval(
    baseline: NDArray[np.float64], candidate: NDArray[np.float64], error: float
) -> tuple[float, float] | None:
    """Return the textbook interval of the relative change for two or more pairs; None if it is unbounded."""
    if not baseline.mean():
        return None
    count = len(baseline)
    low, high = _solve_fieller(baseline, candidate, _student(error, count - 1) / math.sqrt(count * (count - 1)))
    return (low, high) if math.isfinite(high - low) else None


def margin_of_error(values: Sequence[float], error: float) -> float:
    """Return half the width of Student's interval of the mean of two or more values."""
    return _student(error, len(values) - 1) * stdev(values) / math.sqrt(len(values))


def mean_interval(values: Sequence[float]) -> tuple[float, float] | None:
    """Return Student's 95 % interval of the mean, with three decimals; None for fewer than two values."""
    if len(values) < 2:
        return None
    mean, half = np.mean(values), margin_of_error(values, 0.05)
    return round(float(mean - half), 3), round(float(mean + half), 3)


def _critical(differences: NDArray[np.float64], seen: Sequence[int], planned: int, error: float) -> float:
    """Return the critical value of |sum| / sqrt(sum of squares) at the current analysis."""
    signs = _signs(planned)
    crossed = np.zeros(len(signs), dtype=bool)
    critical = 0.0
    for count in seen:
        rows = differences[:count]
        scale = np.sqrt(np.square(rows).sum(axis=0))
        varies = scale > 0.0
        if not varies.any():
            continue
        sums = np.abs(signs[:, :count] @ (rows[:, varies] / scale[varies]))
        # Sort by rounded values, so that a flip and its mirror image are equal.
        largest = sums.max(axis=1)
        rounded = np.round(largest, 9)
        allowed = int(error * count / planned * len(signs)) - int(crossed.sum())
        last = np.sort(rounded[~crossed])[::-1][max(allowed, 0)]
        critical = float(largest[rounded == last].max())
        crossed |= rounded > last
    return critical


@cache
def _student(error: float, freedom: int) -> float:
    """Return the two-sided quantile of Student's t distribution for the probability `error`.

    Source: Abramowitz and Stegun, 26.7.3 and 26.7.4.
    """

    def beyond(value: float) -> float:
        angle = math.atan(value / math.sqrt(freedom))
        even = freedom % 2 == 0
        term = 1.0 if even else math.cos(angle)
        total = term if even or freedom > 1 else 0.0
        for step in range(2 if even else 3, freedom - 1, 2):
            term *= math.cos(angle) ** 2 * (step - 1) / step
            total += term
        inside = math.sin(angle) * total
        return 1.0 - (inside if even else 2 / math.pi * (angle + inside))

    low, high = 0.0, 1e9
    for _ in range(200):
        middle = (low + high) / 2
        low, high = (middle, high) if beyond(middle) > error else (low, middle)
    return high


@cache
def _signs(count: int) -> NDArray[np.float64]:
    """Return rows of random signs. The first row has the original signs."""
    signs = np.random.default_rng(_SEED).integers(0, 2, (FLIPS, count)).astype(np.float64) * 2.0 - 1.0
    signs[0] = 1.0
    return signs
