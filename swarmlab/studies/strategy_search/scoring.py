"""Scores of a candidate against the baseline: one part for each judged metric, and their mean."""

from collections.abc import Callable, Collection, Mapping, Sequence
from statistics import fmean

import numpy as np

from swarmlab import api
from swarmlab.laboratory.ab.intervals import intervals
from swarmlab.laboratory.experiment.meters.measures import (
    Measure,
    MetricInfo,
    find_metric,
    has_jobs,
    measure_of,
    metric_info,
    parse_measures,
)

#: Score of a candidate that is as good as the baseline.
EQUAL = 0.5
#: Metrics that are judged by default, or their first words.
DEFAULT_METRICS = ("waiting", "allocation", "fragmentation", "disruption", "unmet")
#: The same for a workload with jobs. The first start alone says little: a queue could preempt each job at once.
JOB_DEFAULTS = ("completion_seconds_mean", "completion_seconds_p99", "slowdown_mean")
#: Metrics with 1.0 as their best value, by their first word. Their loss is what is missing.
_BEST_IS_ONE = frozenset({"allocation", "packing", "fairness"})
#: Losses are compared after adding this many times the smallest relevant difference, so that 0 has a slope, too.
_SOFTENING = 10.0
#: The same for metrics without a smallest relevant difference, in their own unit.
_SOFTENING_WITHOUT_FLOOR = 0.1
#: Probability that the interval misses the score that infinitely many seeds would give.
_ERROR = 0.05


class ScorePart(api.Value, frozen=True, kw_only=True):
    """Score of one metric, with the means over all seeds."""

    metric: str
    #: Above 0 and below 1; 0.5 if the candidate equals the baseline.
    score: float
    baseline: float
    candidate: float


class CandidateScore(api.Value, frozen=True, kw_only=True):
    """Score of a candidate."""

    #: Mean of the parts, but below `EQUAL` if undone work or the sizes of jobs pay for the gain.
    combined: float
    parts: tuple[ScorePart, ...]
    #: 95 % confidence interval of `combined`, with the statistics of `ab`; None for a single seed or a lowered score.
    interval: tuple[float, float] | None


def default_measures(baseline: Sequence[Mapping[str, float]], custom: Collection[str] = ()) -> tuple[Measure, ...]:
    """Return what every strategy should do well: place tasks soon, use full capacity, and leave them where they are.

    Allocation and fragmentation count for the scarcest resource only, the one with the highest allocation under the
    baseline. Those of the others often get worse if this one gets better. Jobs should end soon.
    """
    if has_jobs(baseline[0]):
        return parse_measures(JOB_DEFAULTS)
    allocations = [name for name in baseline[0] if metric_info(name).kind == "allocation" and name not in custom]
    scarcest = metric_info(max(allocations, key=lambda name: fmean(metrics[name] for metrics in baseline))).resource
    names = [name if name in baseline[0] and name not in custom else f"{name}_{scarcest}" for name in DEFAULT_METRICS]
    # Only scenarios have expectations, and so the metric `unmet`.
    return tuple(measure for name in names if name in baseline[0] and (measure := measure_of(name)) is not None)


def score_candidate(
    measures: Sequence[Measure],
    baseline: Sequence[Mapping[str, float]],
    candidate: Sequence[Mapping[str, float]],
    describe: Callable[[str], MetricInfo] = metric_info,
) -> CandidateScore:
    """Score the metrics of runs with the same seeds, in the same order.

    A part is the baseline's share of both mean losses: 0.5 if they are equal, 2/3 if the candidate loses half as much.

    Raises:
        InvalidSpec: The runs have no such metric.
    """
    names = [find_metric(measure.name, baseline[0]) for measure in measures]
    infos = [describe(name)._replace(better=measure.better) for measure, name in zip(measures, names, strict=True)]
    #: [arm, seed, metric]
    losses = np.array(
        [
            [_losses(info, old[name], new[name]) for info, name in zip(infos, names, strict=True)]
            for old, new in zip(baseline, candidate, strict=True)
        ]
    ).transpose(2, 0, 1)
    old, new = losses.mean(axis=1)
    scores = old / (old + new)
    # How each seed changes the score, to first order. The mean of these values is the score.
    by_seed = scores + (new * losses[0] - old * losses[1]) / np.square(old + new)
    count = len(baseline)
    [gain] = intervals(by_seed.mean(axis=1, keepdims=True) - EQUAL, [count], count, _ERROR)
    return CandidateScore(
        combined=float(scores.mean()),
        parts=tuple(
            ScorePart(
                metric=name,
                score=float(score),
                baseline=fmean(metrics[name] for metrics in baseline),
                candidate=fmean(metrics[name] for metrics in candidate),
            )
            for name, score in zip(names, scores, strict=True)
        ),
        interval=(max(EQUAL + gain.low, 0.0), min(EQUAL + gain.high, 1.0)) if count > 1 else None,
    )


def _losses(info: MetricInfo, baseline: float, candidate: float) -> tuple[float, float]:
    """Return the losses of baseline and candidate at one seed, which are above 0.

    The loss is the metric itself if lower is better, and what is missing to 1 for shares such as the allocation. Other
    metrics have no best value: there, the other side's value is the loss.
    """
    if info.better == "higher":
        if info.kind in _BEST_IS_ONE:
            baseline, candidate = 1.0 - baseline, 1.0 - candidate
        else:
            baseline, candidate = candidate, baseline
    softening = _SOFTENING * (info.floor or 0.0) or _SOFTENING_WITHOUT_FLOOR
    # No judged metric is negative, apart from rounding.
    return max(baseline, 0.0) + softening, max(candidate, 0.0) + softening
