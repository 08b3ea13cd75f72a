"""Compares a candidate with the baseline: change and interval of each metric, gates, and the verdict."""

import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.ab.intervals import (
    Interval,
    change_interval,
    count_rare,
    difference_interval,
    intervals,
    unseen_range,
)
from swarmlab.laboratory.experiment.measures import (
    ADVISORY,
    JUDGED_BESIDE_PURPOSES,
    JUDGED_WITH_JOBS,
    MOVE_METRICS,
    UNDONE_FLOOR,
    UNDONE_WORK,
    Measure,
    better_direction,
    find_metric,
    has_jobs,
    hidden_prices,
    is_bought_by_moves,
    measure_of,
    metric_order,
    purpose_metrics,
    require_comparable,
)

#: Metrics of (baseline, candidate) for each seed, in order.
MetricPairs: TypeAlias = Sequence[tuple[Mapping[str, float], Mapping[str, float]]]


_FORM = re.compile(r"\s*([a-z][a-z0-9_]*)\s*(<=|>=)\s*([+-]?)([0-9]*\.?[0-9]+)\s*(%?)\s*")


WANTED = (
    "METRIC <= +5% or METRIC >= -5% (against the baseline), METRIC <= +0.5 (a difference), "
    "or METRIC <= 30 (the candidate's own value)"
)


class Gate(api.Value, frozen=True, kw_only=True):
    """Bound for a metric."""

    #: The text of the user.
    text: str
    metric: str
    #: True: an upper bound; False: a lower bound.
    above: bool
    #: Share of the baseline (0.05 for 5 %), difference from it, or absolute value.
    limit: float
    #: "share", "difference" or "value".
    of: str

    def excess(self, baseline: NDArray[np.float64], candidate: NDArray[np.float64]) -> NDArray[np.float64]:
        """Return each seed's excess over the bound, in the metric's unit. The gate is kept if the mean is <= 0."""
        match self.of:
            case "share":
                beyond = candidate - baseline - self.limit * np.abs(baseline)
            case "difference":
                beyond = candidate - baseline - self.limit
            case _:
                beyond = candidate - self.limit
        return beyond if self.above else -beyond


BETTER, WORSE, SAME, INCONCLUSIVE = "better", "worse", "same", "inconclusive"
#: Further share of undone work that rules out "better" and "same", even if it may be chance.
_DOUBTFUL_UNDONE = 0.01
#: Further share of undone work that is "worse" with any number of seeds, if no seed has less.
_PLAIN_UNDONE = 0.1
#: Smallest relevant difference of a mean wait, in seconds.
_LEAST_WAIT = 1.0


class ComparisonRules(api.Value, frozen=True, kw_only=True):
    """Metrics and gates that determine the verdict, and the confidence."""

    #: Metrics for the overall verdict; empty: the default ones of `measures.py`.
    measures: tuple[Measure, ...] = ()
    #: If given, they determine the overall verdict in place of the metrics. Undone work counts all the same.
    gates: tuple[Gate, ...] = ()
    #: Differences below this share of the baseline's mean are irrelevant.
    floor: float = 0.01
    #: Joint confidence of all intervals.
    confidence: float = 0.95
    #: Aim of the baseline, "spread" or "pack". It selects the metrics that decide whether moves are worth their price.
    aim: str = "spread"
    #: As in `RunResult`.
    directions: Mapping[str, str] = {}

    @property
    def named_metrics(self) -> list[str]:
        """The metrics that the user has named, also in gates."""
        return [*(measure.name for measure in self.measures), *(gate.metric for gate in self.gates)]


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
    #: Mean difference and its interval; None: too few seeds.
    difference: float
    low: float | None = None
    high: float | None = None
    #: Ratio of the means minus 1, and its interval; None if the baseline is 0, or for an end without a bound.
    change: float | None = None
    change_low: float | None = None
    change_high: float | None = None
    #: Smallest relevant difference, in the metric's unit.
    floor: float = 0.0
    #: One of the four verdicts; empty for metrics that are not judged.
    verdict: str = ""
    #: Whether it is the measure of a plugin.
    is_own: bool = False
    #: Number of seeds at which the arms differ, if they are too few for an interval; otherwise 0.
    rare_seeds: int = 0

    def without_interval(self) -> "MetricChange":
        """Return a copy with the means and the verdict alone."""
        return replace(self, low=None, high=None, change_low=None, change_high=None)


class GateResult(api.Value, frozen=True, kw_only=True):
    """Result of a gate."""

    gate: str
    #: "kept", "failed" or "inconclusive".
    verdict: str
    #: Mean excess over the bound and its interval, in the metric's unit.
    excess: float
    low: float | None = None
    high: float | None = None
    #: Interval of the figure that the gate limits: a share, a difference or a value.
    figure_low: float | None = None
    figure_high: float | None = None

    def without_interval(self) -> "GateResult":
        """Return a copy with the mean and the verdict alone."""
        return replace(self, low=None, high=None, figure_low=None, figure_high=None)


class GateFigure(api.Value, frozen=True, kw_only=True):
    """Figure that a gate limits, with the interval that decides the gate."""

    gate: Gate
    #: That of the `GateResult`.
    verdict: str
    effect: MetricChange
    #: Kind of the figure, as `Gate.of`. In place of a share of a baseline of 0, it is the difference.
    of: str
    mean: float
    #: None: too few seeds.
    low: float | None
    high: float | None


class Comparison(api.Value, frozen=True, kw_only=True):
    """Comparison of one candidate with the baseline."""

    candidate: str
    #: Number of seeds with results of both arms.
    seeds: int
    #: Whether the decision logs are equal at all of these seeds.
    identical: bool
    verdict: str
    #: Metrics or gates that decide the verdict.
    reason: str
    #: Verdict and reason as a sentence, in words and units.
    summary: str = ""
    #: Sentences with the first placement in which the arms differ, and with the commonest cause of waits; or empty.
    first_difference: str = ""
    wait_cause: str = ""
    #: A sentence with the overloaded node and its largest users, if overload decides.
    overload_cause: str = ""
    effects: tuple[MetricChange, ...]
    gates: tuple[GateResult, ...] = ()
    #: Metrics of undone work that decide the verdict, whatever the other metrics and the gates are.
    undone: tuple[str, ...] = ()
    #: What the verdict does not reflect, in words. All but the `losses` are in the first sentence of `summary`.
    caveats: tuple[str, ...] = ()
    #: Those caveats that are large losses of the candidate. Each has a sentence at the end of `summary`.
    losses: tuple[str, ...] = ()
    #: In a question about a site: the mean waits, with "all jobs", "account NAME" or "user NAME" as their `metric`.
    waits: tuple[MetricChange, ...] = ()

    @property
    def explanations(self) -> list[str]:
        """The sentences that say how the verdict came about."""
        return [text for text in (f"{self.first_difference} {self.overload_cause}".strip(), self.wait_cause) if text]

    @property
    def judged(self) -> list[MetricChange]:
        """The metrics that affect the verdict."""
        return [effect for effect in self.effects if effect.counts]

    @property
    def deciding_metrics(self) -> list[str]:
        """The judged metrics that differ, or else one: first the reasons of the verdict, and the largest changes."""
        gates = {figure.effect.metric: figure.verdict for figure in self.gate_figures}
        ranked = sorted(
            self.judged,
            key=lambda effect: (
                not effect.difference,
                effect.metric not in self.undone,
                gates.get(effect.metric, "kept") == "kept",
                effect.metric not in gates,
                effect.verdict != self.verdict,
                -abs(effect.change) if effect.change is not None else -math.inf,
            ),
        )
        return [
            one.metric
            for one in ranked
            if one is ranked[0] or (one.difference and (one.verdict != SAME or one.metric in gates))
        ]

    @property
    def others(self) -> list[MetricChange]:
        """The metrics that do not."""
        return [effect for effect in self.effects if not effect.counts]

    @property
    def gate_figures(self) -> list[GateFigure]:
        """The results of the gates, in the terms of their limits."""
        effects = {effect.metric: effect for effect in self.effects}
        return [_gate_figure(result, effects) for result in self.gates]

    def without_intervals(self) -> "Comparison":
        """Return a copy with the means and verdicts alone."""
        gates = tuple(gate.without_interval() for gate in self.gates)
        return replace(self._with_changes(MetricChange.without_interval), gates=gates)

    def without_gains(self) -> "Comparison":
        """Return a copy in which no metric is better, since gains may come from work that was left out."""
        return self._with_changes(lambda one: replace(one, verdict=INCONCLUSIVE) if one.verdict == BETTER else one)

    def _with_changes(self, convert: Callable[[MetricChange], MetricChange]) -> "Comparison":
        return replace(self, effects=tuple(map(convert, self.effects)), waits=tuple(map(convert, self.waits)))

    def without_verdicts(self, reason: str) -> "Comparison":
        """Return a copy that is inconclusive, as are its gates and the metrics that differ."""
        return replace(
            self._with_changes(
                lambda one: replace(one, verdict=INCONCLUSIVE) if one.verdict and one.difference else one
            ),
            verdict=INCONCLUSIVE,
            reason=reason,
            gates=tuple(replace(gate, verdict=INCONCLUSIVE) for gate in self.gates),
        )


def compare_arms(
    name: str,
    pairs: MetricPairs,
    *,
    seen: Sequence[int],
    planned: int,
    rules: ComparisonRules,
    candidates: int = 1,
    identical: bool = False,
    has_horizon: bool = False,
    waits: MetricPairs = (),
) -> Comparison:
    """Compare the metrics of two arms at an interim analysis or at the end.

    Args:
        name: Name of the candidate.
        pairs: Metrics of (baseline, candidate) for each seed, in order.
        seen: Numbers of pairs at the analyses so far, ascending; the last one is the current number.
        planned: Planned number of pairs.
        rules: Judged metrics, gates and confidence.
        candidates: Number of candidates with this baseline. They share the allowed error.
        identical: Whether the decision logs are equal.
        has_horizon: Whether the runs end at a set time, when any arm may have work left.
        waits: As `pairs`, with the mean wait of all jobs, then those of groups, whose intervals hold together.

    Raises:
        InvalidSpec: A run lacks a metric that the verdict needs.
    """
    error = (1.0 - rules.confidence) / candidates
    gated = {find_metric(gate.metric, pairs[0][0]) for gate in rules.gates} if pairs else set[str]()
    counted, others, others_without_direction = _classify_metrics(pairs, rules, gated)
    effects: list[MetricChange] = []
    for measures in (counted, others):
        effects += _effects(pairs, measures, seen, planned, error, rules.floor)
    effects += [_without_verdict(pairs, metric) for metric in others_without_direction]
    effects = [replace(effect, counts=True) if effect.metric in gated else effect for effect in effects]
    effects = [replace(effect, is_own=effect.metric in rules.directions) for effect in effects]
    if not rules.measures:
        effects = _without_paid_moves(effects, rules)
    gates = _gate_results(pairs, rules.gates, seen, planned, error)
    verdict, reason = (
        _gate_verdict(gates) if gates else _overall_verdict([effect for effect in effects if effect.counts])
    )
    undone = _undone_verdicts(pairs, effects, has_horizon=has_horizon)
    if pairs and WORSE not in undone.values():
        for metric in rules.named_metrics:
            find_metric(metric, [effect.metric for effect in effects])
    wanted = WORSE if WORSE in (verdict, *undone.values()) else INCONCLUSIVE
    if deciding := tuple(metric for metric in undone if undone[metric] == wanted):
        verdict, reason = wanted, f"{'more' if wanted == WORSE else 'perhaps more'} undone work: {', '.join(deciding)}"
        effects = [replace(one, counts=True, verdict=wanted) if one.metric in deciding else one for one in effects]
    groups = [Measure(group, "lower", _LEAST_WAIT) for old, new in waits[:1] for group in old if group in new]
    comparison = Comparison(
        candidate=name,
        seeds=len(pairs),
        identical=identical,
        verdict=verdict,
        reason=reason,
        effects=tuple(effects),
        gates=tuple(gates),
        undone=deciding,
        waits=tuple(
            wait
            for some in (groups[:1], groups[1:])
            for wait in _effects(waits, some, seen, planned, error, rules.floor)
        ),
    )._with_changes(lambda effect: effect.without_interval() if effect.rare_seeds else effect)
    return comparison.without_gains() if deciding and verdict == WORSE else comparison


def _undone_verdicts(pairs: MetricPairs, effects: Sequence[MetricChange], *, has_horizon: bool) -> dict[str, str]:
    """Return {metric of undone work: "worse" or "inconclusive"} for those that count against the candidate.

    It reads neither the floors nor the directions that the user has set.
    """
    verdicts = {}
    for effect in effects:
        if effect.metric not in UNDONE_WORK or effect.difference <= 0.0:
            continue
        base, other = _columns(pairs, [effect.metric])
        # Where a run is cut off, chance decides what is left. Elsewhere, one job that never ends is proof enough.
        is_proof = effect.metric == "rejected" or (
            effect.metric == "unfinished_work" and (not base.any() or (has_jobs(pairs[0][0]) and not has_horizon))
        )
        is_plain = (is_proof or effect.difference >= _PLAIN_UNDONE) and bool((other >= base).all())
        is_significant = effect.low is not None and effect.low > 0.0
        # Each restart leaves a little demand unserved.
        is_new = not base.any() and effect.metric != "unserved_waiting"
        if is_plain or (is_significant and (is_new or effect.difference >= UNDONE_FLOOR)):
            verdicts[effect.metric] = WORSE
        elif effect.difference >= _DOUBTFUL_UNDONE:
            verdicts[effect.metric] = INCONCLUSIVE
    if verdicts.get("unfinished_work") == WORSE and verdicts.get("unfinished") == INCONCLUSIVE and not has_horizon:
        verdicts["unfinished"] = WORSE  # It counts the same jobs.
    return verdicts


def _classify_metrics(
    pairs: MetricPairs, rules: ComparisonRules, gated: set[str]
) -> tuple[list[Measure], list[Measure], list[str]]:
    """Return the metrics that can decide the verdict, the others with a better direction, and the names of the rest."""
    if not pairs:
        return [], [], []
    # Runs of another version may lack a metric, which then cannot be compared.
    shared = [name for name in pairs[0][0] if all(name in metrics for pair in pairs for metrics in pair)]
    shared.sort(key=metric_order)
    requested = {find_metric(measure.name, pairs[0][0]): measure for measure in rules.measures}
    requested = {name: price for name in hidden_prices(requested, pairs) if (price := measure_of(name))} | requested
    moves_differ = any(one.get("moves") != other.get("moves") for one, other in pairs)
    counted, others, others_without_direction = list[Measure](), list[Measure](), list[str]()
    purposes = purpose_metrics(shared, rules.directions)
    for name in shared:
        measure = _find_measure(name, requested.get(name), rules.directions)
        if name in ADVISORY or measure is None:
            others_without_direction.append(name)
            continue
        is_usual = name in JUDGED_BESIDE_PURPOSES if purposes else measure.counts
        is_usual = name in JUDGED_WITH_JOBS if has_jobs(pairs[0][0]) else is_usual
        is_purpose = name in purposes if purposes else moves_differ and is_bought_by_moves(name, rules.aim)
        if name in requested or (not requested and (is_usual or is_purpose)):
            counted.append(Measure(name, measure.better, measure.floor, counts=True))
        else:
            (counted if name in UNDONE_WORK | gated else others).append(Measure(name, measure.better, measure.floor))
    return counted, others, others_without_direction


def _find_measure(name: str, requested: Measure | None, own: Mapping[str, str]) -> Measure | None:
    """Return the rule for a metric, if it has a direction. Raises InvalidSpec if a requested one has none."""
    better = (requested.better if requested else "") or better_direction(name, own)
    if requested and not better:
        raise api.InvalidSpec(f"metric {name!r} has no known better direction, wanted: {name}:lower or {name}:higher")
    known = None if name in own else requested or measure_of(name)
    return replace(known or Measure(name, better, 0.0), better=better) if better else None


def _without_paid_moves(effects: list[MetricChange], rules: ComparisonRules) -> list[MetricChange]:
    """Do not judge the number of moves if they serve the aim: a metric of the aim is better, and none is worse."""
    names = [effect.metric for effect in effects]
    aims = purpose_metrics(names, rules.directions) or [name for name in names if is_bought_by_moves(name, rules.aim)]
    bought = {effect.verdict for effect in effects if effect.counts and effect.metric in aims}
    if BETTER not in bought or WORSE in bought:
        return effects
    return [replace(effect, counts=effect.counts and effect.metric not in MOVE_METRICS) for effect in effects]


def _columns(pairs: MetricPairs, names: Sequence[str]) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    """Return the metrics of both arms, with a row for each seed and a column for each metric."""
    shape = (len(pairs), len(names))
    base = np.array([[one[name] for name in names] for one, _ in pairs], dtype=np.float64).reshape(shape)
    other = np.array([[one[name] for name in names] for _, one in pairs], dtype=np.float64).reshape(shape)
    return base, other


def _effects(
    pairs: MetricPairs,
    measures: Sequence[Measure],
    seen: Sequence[int],
    planned: int,
    error: float,
    floor: float,
) -> list[MetricChange]:
    if not measures:
        return []
    base, other = _columns(pairs, [measure.name for measure in measures])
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
        # The test of signs is exact with any number of them, so an interval that excludes 0 still does.
        below, above = unseen_range(other - base)
        interval = replace(interval, low=low if low > 0.0 else low + below, high=high if high < 0.0 else high + above)
    least = max(floor * scale, measure.floor)
    return MetricChange(
        metric=measure.name,
        better=measure.better,
        counts=measure.counts,
        baseline=baseline,
        candidate=candidate,
        difference=interval.mean,
        low=_finite(interval.low),
        high=_finite(interval.high),
        change=interval.mean / scale if scale else None,
        change_low=_finite(change_low),
        change_high=_finite(change_high),
        floor=least,
        verdict=_verdict(interval, measure.better, least),
        rare_seeds=rare_seeds,
    )


def _verdict(interval: Interval, better: str, floor: float) -> str:
    """Better, worse: a significant and relevant difference. Same: certainly no relevant difference."""
    different = interval.low > 0.0 or interval.high < 0.0
    if different and abs(interval.mean) >= floor:
        return BETTER if (interval.mean < 0.0) == (better == "lower") else WORSE
    if interval.low >= -floor and interval.high <= floor:
        return SAME
    return INCONCLUSIVE


def _without_verdict(pairs: MetricPairs, metric: str) -> MetricChange:
    """Return the change of a metric without a better direction, or of one that depends on the machine."""
    base, other = _columns(pairs, [metric])
    baseline, candidate = float(base.mean()), float(other.mean())
    change = (candidate - baseline) / abs(baseline) if baseline else None
    return MetricChange(
        metric=metric, baseline=baseline, candidate=candidate, difference=candidate - baseline, change=change
    )


def _gate_results(
    pairs: MetricPairs,
    gates: Sequence[Gate],
    seen: Sequence[int],
    planned: int,
    error: float,
) -> list[GateResult]:
    # A candidate that runs nothing lacks some metrics.
    gates = [gate for gate in gates if all(find_metric(gate.metric, one) in other for one, other in pairs)]
    if not gates or not pairs:
        return []
    base, other = _columns(pairs, [find_metric(gate.metric, pairs[0][0]) for gate in gates])
    excess = np.column_stack([gate.excess(base[:, n], other[:, n]) for n, gate in enumerate(gates)])
    ranges = intervals(excess, seen, planned, error)
    return [_gate_result(gate, base[:, n], other[:, n], ranges[n]) for n, gate in enumerate(gates)]


def _gate_result(gate: Gate, base: NDArray[np.float64], other: NDArray[np.float64], excess: Interval) -> GateResult:
    if gate.of != "value" and np.array_equal(base, other):
        # If both arms are equal at each seed, the variation between seeds is irrelevant for a bound on the change.
        excess = Interval(excess.mean, excess.mean, excess.mean, 0.0)
    scale = abs(float(base.mean())) if gate.of == "share" else 0.0
    if scale:
        low, high = change_interval(base, other, excess, gate.limit)
    else:
        low, high = difference_interval(other if gate.of == "value" else other - base, excess)
        if gate.of == "value" and other.min() >= 0.0 and gate.limit >= 0.0 and high < math.inf:
            low = max(low, 0.0)
    if (scale or gate.of != "share") and low + 1e-9 < gate.limit < high - 1e-9 and not excess.low < 0.0 < excess.high:
        # Only the allowance for skew reaches the limit.
        ends = [(end - gate.limit) * (scale or 1.0) * (1 if gate.above else -1) for end in (low, high)]
        excess = replace(excess, low=min(ends), high=max(ends))
    is_rare = gate.of != "value" and count_rare(other - base)
    if is_rare:
        losses = other - base if gate.above else base - other
        excess = replace(excess, high=excess.high + unseen_range(losses)[1])
    result = GateResult(
        gate=gate.text,
        verdict="kept" if excess.high <= 0.0 else "failed" if excess.low > 0.0 else INCONCLUSIVE,
        excess=excess.mean,
        low=_finite(excess.low),
        high=_finite(excess.high),
        figure_low=_finite(low),
        figure_high=_finite(high),
    )
    return result.without_interval() if is_rare else result


def _gate_figure(result: GateResult, effects: Mapping[str, MetricChange]) -> GateFigure:
    gate = parse_gate(result.gate)
    effect = effects[find_metric(gate.metric, effects)]
    of = "difference" if gate.of == "share" and not effect.baseline else gate.of
    scale = abs(effect.baseline) if of == "share" else 1.0
    mean = (effect.candidate if of == "value" else effect.difference) / scale
    low, high = result.figure_low, result.figure_high
    return GateFigure(gate=gate, verdict=result.verdict, effect=effect, of=of, mean=mean, low=low, high=high)


def _gate_verdict(gates: Sequence[GateResult]) -> tuple[str, str]:
    """Return the verdict of the gates and its reason. A candidate that keeps all gates counts as the same."""
    for verdict, word in ((WORSE, "failed"), (INCONCLUSIVE, INCONCLUSIVE)):
        found = [gate.gate for gate in gates if gate.verdict == word]
        if found:
            return verdict, f"{word}: {', '.join(found)}"
    return SAME, f"{'the gate is' if len(gates) == 1 else f'all {len(gates)} gates are'} kept"


def _overall_verdict(effects: Sequence[MetricChange]) -> tuple[str, str]:
    """Return the verdict of the judged metrics and its reason: worse if any is, inconclusive if any may be."""
    by = {word: [effect.metric for effect in effects if effect.verdict == word] for word in (BETTER, WORSE)}
    open_ = [effect.metric for effect in effects if effect.verdict == INCONCLUSIVE and not _harmless(effect)]
    parts = [f"{word}: {', '.join(by[word])}" for word in (WORSE, BETTER) if by[word]]
    if not effects:
        return INCONCLUSIVE, "no metric to compare"
    if by[WORSE]:
        return WORSE, "; ".join(parts)
    if open_:
        return INCONCLUSIVE, "; ".join([f"inconclusive: {', '.join(open_)}", *parts])
    if by[BETTER]:
        return BETTER, parts[0]
    maybe = [effect.metric for effect in effects if effect.verdict == INCONCLUSIVE]
    if any(effect.rare_seeds for effect in effects if effect.metric in maybe):  # A few gains rule out no loss.
        return INCONCLUSIVE, f"inconclusive: {', '.join(maybe)}"
    return SAME, f"not worse; may be better: {', '.join(maybe)}" if maybe else "no relevant difference"


def _harmless(effect: MetricChange) -> bool:
    """Return whether the metric is certainly not worse by a relevant difference."""
    worst = effect.high if effect.better == "lower" else None if effect.low is None else -effect.low
    return worst is not None and worst <= effect.floor


def _finite(value: float) -> float | None:
    return value if math.isfinite(value) else None


def parse_gate(text: str) -> Gate:
    """Parse a gate.

    Raises:
        InvalidSpec: The text is invalid, or the metric depends on the machine.
    """
    match = _FORM.fullmatch(text)
    if match is None or (match[5] and not match[3] and float(match[4])):
        raise api.InvalidSpec(f"gate {text!r}, wanted: {WANTED}")
    metric, sign, plus, number, percent = match.groups()
    require_comparable(metric, f"gate {text!r}")
    limit = float(number) * (-1 if plus == "-" else 1) / (100 if percent else 1)
    of = "share" if percent else "difference" if plus else "value"
    return Gate(text=" ".join(text.split()), metric=metric, above=sign == "<=", limit=limit, of=of)
