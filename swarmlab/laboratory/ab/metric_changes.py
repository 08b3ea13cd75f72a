"""The change of each metric between two arms, with its interval and its own verdict."""

import math
from collections.abc import Mapping, Sequence

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.ab.intervals import (
    Interval,
    change_interval,
    count_rare,
    difference_interval,
    estimate_seeds,
    intervals,
    margin_of_error,
    plain_fieller_interval,
    rare_interval,
)
from swarmlab.laboratory.experiment.meters.measures import ADVISORY, Measure, MetricInfo, metric_info

#: Metrics of (baseline, candidate) for each seed, in order.
type MetricPairs = Sequence[tuple[Mapping[str, float], Mapping[str, float]]]

BETTER, WORSE, SAME, INCONCLUSIVE = "better", "worse", "same", "inconclusive"
#: A probable gain is at least so many times the largest loss in its interval. That is about a one-sided test.
_PROBABLE_GAIN_FACTOR = 1.5
#: Fewer seeds too often miss the rare loss behind such a gain.
_PROBABLE_GAIN_SEEDS = 30
#: A relative interval that reaches this many times as far as the absolute one shows mostly the noise of the baseline.
_VAGUE_RATIO = 2.0


class MetricChange(api.Value, frozen=True, kw_only=True):
    """Change of one metric between the arms."""

    metric: str
    #: "lower" or "higher"; empty if neither is better.
    better: str = ""
    #: Whether it affects the overall verdict, also by a gate.
    counts: bool = False
    #: Means over the seeds.
    baseline: float
    candidate: float
    #: Mean difference and its simultaneous interval; None: too few seeds.
    difference: float
    low: float | None = None
    high: float | None = None
    #: Ratio of the means minus 1, and its interval; None if the baseline is 0, or for an end without a bound.
    change: float | None = None
    change_low: float | None = None
    change_high: float | None = None
    #: Plain intervals, which decide nothing: the paired t interval of `difference`, and Fieller's of `change`.
    t_low: float | None = None
    t_high: float | None = None
    fieller_low: float | None = None
    fieller_high: float | None = None
    #: Smallest relevant difference, in the metric's unit.
    floor: float = 0.0
    #: One of the four verdicts; empty for metrics that are not judged.
    verdict: str = ""
    #: Whether it is the measure of a plugin.
    is_own: bool = False
    #: Number of seeds at which the arms differ, if they are too few for an interval; otherwise 0.
    rare_seeds: int = 0
    #: Number of seeds at which the candidate is worse.
    worse_seeds: int = 0
    #: Whether its interval lies mostly on the better side, and the seed that differs most is a gain.
    is_probable_gain: bool = False
    #: Its part in the rule for verdicts: "aim", "harm" or "price"; empty if it has none.
    role: str = ""
    #: The means that are only lower bounds: "baseline", "candidate", or both.
    lower_bounds: tuple[str, ...] = ()

    @property
    def info(self) -> MetricInfo:
        """The meaning of the metric."""
        info = metric_info(self.metric, self.better if self.is_own else None)
        return info._replace(text=f"{info.text} (lower bound)") if self.lower_bounds else info

    @property
    def gain(self) -> float:
        """The mean difference, positive if the candidate is better."""
        return -self.difference if self.better == "lower" else self.difference

    @property
    def may_be_better(self) -> bool:
        """Whether it is undecided, and its interval includes a relevant gain."""
        is_at_best = self.better == "lower" and not self.is_own and self.baseline <= self.floor
        return not is_at_best and self._may_reach(is_down=self.better == "lower")

    @property
    def may_be_worse(self) -> bool:
        """The same for a relevant loss."""
        return self._may_reach(is_down=self.better != "lower")

    @property
    def is_open_loss(self) -> bool:
        """Whether a possible loss keeps the verdict open. A guardrail metric must be worse at some seed."""
        return self.may_be_worse and (self.role != "harm" or self.worse_seeds > 0)

    def _may_reach(self, *, is_down: bool) -> bool:
        if self.verdict != INCONCLUSIVE:
            return False
        if is_down:
            return self.low is None or self.low < -self.floor
        return self.high is None or self.high > self.floor

    def estimate_seeds(self, count: int, *, for_gain: bool) -> int:
        """Return about how many seeds would prove its gain, or else decide its loss. `count` gave its interval."""
        half = math.inf if self.low is None or self.high is None else (self.high - self.low) / 2
        needs_proof = for_gain or -self.gain >= self.floor
        return estimate_seeds(count, half, abs(self.gain) if needs_proof else self.gain + self.floor)

    def without_ratio(self) -> MetricChange:
        """Return a copy that reports show in the metric's unit, and not in per cent."""
        return replace(self, change=None, change_low=None, change_high=None)

    def without_vague_ratio(self) -> MetricChange:
        """Return `without_ratio` if no change is proven, and its relative interval suggests a far larger one.

        If the baseline's mean may be near 0, Fieller's interval is vast, even around tiny differences.
        """
        if self.verdict in (BETTER, WORSE):
            return self
        reach = _measure_reach(self.low, self.high)
        if reach >= abs(self.baseline):
            return self  # The absolute interval is vast too.
        relative_reach = _measure_reach(self.change_low, self.change_high) * abs(self.baseline)
        return self.without_ratio() if relative_reach > _VAGUE_RATIO * reach else self

    def without_interval(self) -> MetricChange:
        """Return a copy without the simultaneous intervals."""
        return replace(self, low=None, high=None, change_low=None, change_high=None)


def _measure_reach(low: float | None, high: float | None) -> float:
    """Return the largest distance of an interval from 0. An end that is None has no bound."""
    return max(math.inf if end is None else abs(end) for end in (low, high))


def to_columns(pairs: MetricPairs, names: Sequence[str]) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    """Return the metrics of both arms, with a row for each seed and a column for each metric."""
    shape = (len(pairs), len(names))
    base = np.array([[one[name] for name in names] for one, _ in pairs], dtype=np.float64).reshape(shape)
    other = np.array([[one[name] for name in names] for _, one in pairs], dtype=np.float64).reshape(shape)
    return base, other


def measure_changes(
    pairs: MetricPairs,
    measures: Sequence[Measure],
    seen: Sequence[int],
    planned: int,
    error: float,
    floor: float,
) -> list[MetricChange]:
    """Return the changes of these metrics, whose intervals hold together. The arguments are as for `intervals`."""
    if not measures:
        return []
    base, other = to_columns(pairs, [measure.name for measure in measures])
    return [
        _effect(measures[place], base[:, place], other[:, place], interval, floor)
        for place, interval in enumerate(intervals(other - base, seen, planned, error))
    ]


def _effect(
    measure: Measure, base: NDArray[np.float64], other: NDArray[np.float64], interval: Interval, floor: float
) -> MetricChange:
    baseline, candidate = float(base.mean()), float(other.mean())
    change_low, change_high = change_interval(base, other, interval)
    low, high = difference_interval(other - base, interval)
    interval, scale = replace(interval, low=low, high=high), abs(baseline)
    if rare_seeds := count_rare(other - base):
        wider = rare_interval(other - base, interval)
        # The test of signs is exact with any number of them, so an interval that excludes 0 still does.
        low, high = low if low > 0.0 else wider.low, high if high < 0.0 else wider.high
        if interval.error:  # With enough seeds, a direction that none shows counts like a metric that never differs.
            low = low if (other < base).any() else max(low, 0.0)
            high = high if (other > base).any() else min(high, 0.0)
        interval = replace(interval, low=low, high=high)
    least = max(floor * scale, measure.floor)
    losses, largest_loss = (other - base, high) if measure.better == "lower" else (base - other, -low)
    is_mostly_gain = -losses.mean() >= max(_PROBABLE_GAIN_FACTOR * largest_loss, least)
    return MetricChange(
        metric=measure.name,
        better=measure.better,
        baseline=baseline,
        candidate=candidate,
        difference=interval.mean,
        low=finite_or_none(interval.low),
        high=finite_or_none(interval.high),
        change=interval.mean / scale if scale else None,
        change_low=finite_or_none(change_low),
        change_high=finite_or_none(change_high),
        floor=least,
        verdict=_verdict(interval, measure.better, least),
        rare_seeds=rare_seeds,
        worse_seeds=int(np.count_nonzero(losses > 0.0)),
        is_probable_gain=bool(len(losses) >= _PROBABLE_GAIN_SEEDS and is_mostly_gain and -losses.min() > losses.max()),
    )


def _verdict(interval: Interval, better: str, floor: float) -> str:
    """Better, worse: a significant and relevant difference. Same: certainly no relevant difference."""
    different = interval.low > 0.0 or interval.high < 0.0
    if different and abs(interval.mean) >= floor:
        return BETTER if (interval.mean < 0.0) == (better == "lower") else WORSE
    if interval.low >= -floor and interval.high <= floor:
        return SAME
    return INCONCLUSIVE


def measure_without_verdict(pairs: MetricPairs, metric: str) -> MetricChange:
    """Return the change of a metric without a better direction, or of one that depends on the machine."""
    base, other = to_columns(pairs, [metric])
    baseline, candidate = float(base.mean()), float(other.mean())
    change = (candidate - baseline) / abs(baseline) if baseline else None
    return MetricChange(
        metric=metric, baseline=baseline, candidate=candidate, difference=candidate - baseline, change=change
    )


def with_plain_intervals(effect: MetricChange, pairs: MetricPairs, error: float) -> MetricChange:
    """Return a copy with the intervals that are not adjusted for other metrics, interim analyses or skew."""
    if len(pairs) < 2 or effect.metric in ADVISORY or effect.lower_bounds or not math.isfinite(effect.difference):
        return effect
    base, other = (column.ravel() for column in to_columns(pairs, [effect.metric]))
    half = margin_of_error((other - base).tolist(), error)
    low, high = plain_fieller_interval(base, other, error) or (None, None)
    return replace(
        effect, t_low=effect.difference - half, t_high=effect.difference + half, fieller_low=low, fieller_high=high
    )


def finite_or_none(value: float) -> float | None:
    """Return None for an end of an interval that has no bound."""
    return value if math.isfinite(value) else None
