"""Gates: the limits that a user sets for metrics, and whether a candidate keeps them."""

import math
import re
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
    rare_interval,
)
from swarmlab.laboratory.ab.metric_changes import (
    INCONCLUSIVE,
    SAME,
    WORSE,
    MetricChange,
    MetricPairs,
    finite_or_none,
    to_columns,
)
from swarmlab.laboratory.ab.verdict_rule import Ruling, rule_inconclusive
from swarmlab.laboratory.experiment.meters.measures import find_metric, require_comparable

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
    #: About how many seeds would decide it, if it is inconclusive.
    seeds_needed: int = 0

    def without_interval(self) -> GateResult:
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


def parse_gate(text: str) -> Gate:
    """Parse a gate.

    Raises:
        InvalidSpec: The text is invalid, or the metric depends on the machine.
    """
    match = _FORM.fullmatch(text)
    if match is None or (match[5] and not match[3] and float(match[4])):
        raise api.InvalidSpec(f"threshold {text!r}, wanted: {WANTED}")
    metric, sign, plus, number, percent = match.groups()
    require_comparable(metric, f"threshold {text!r}")
    limit = float(number) * (-1 if plus == "-" else 1) / (100 if percent else 1)
    of = "share" if percent else "difference" if plus else "value"
    return Gate(text=" ".join(text.split()), metric=metric, above=sign == "<=", limit=limit, of=of)


def check_gates(
    pairs: MetricPairs,
    gates: Sequence[Gate],
    seen: Sequence[int],
    planned: int,
    error: float,
) -> list[GateResult]:
    """Return the results of the gates, whose intervals hold together. The arguments are as for `intervals`."""
    # A candidate that runs nothing lacks some metrics.
    gates = [gate for gate in gates if all(find_metric(gate.metric, one) in other for one, other in pairs)]
    if not gates or not pairs:
        return []
    base, other = to_columns(pairs, [find_metric(gate.metric, pairs[0][0]) for gate in gates])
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
        excess = replace(excess, high=rare_interval(losses, excess).high)
    result = GateResult(
        gate=gate.text,
        verdict="kept" if excess.high <= 0.0 else "failed" if excess.low > 0.0 else INCONCLUSIVE,
        excess=excess.mean,
        low=finite_or_none(excess.low),
        high=finite_or_none(excess.high),
        figure_low=finite_or_none(low),
        figure_high=finite_or_none(high),
    )
    if result.verdict == INCONCLUSIVE:
        half = (excess.high - excess.low) / 2
        result = replace(result, seeds_needed=estimate_seeds(len(base), half, abs(excess.mean)))
    return result.without_interval() if is_rare else result


def to_gate_figure(result: GateResult, effects: Mapping[str, MetricChange]) -> GateFigure:
    """Return the result in the terms of its limit."""
    gate = parse_gate(result.gate)
    effect = effects[find_metric(gate.metric, effects)]
    of = "difference" if gate.of == "share" and not effect.baseline else gate.of
    scale = abs(effect.baseline) if of == "share" else 1.0
    mean = (effect.candidate if of == "value" else effect.difference) / scale
    low, high = result.figure_low, result.figure_high
    return GateFigure(gate=gate, verdict=result.verdict, effect=effect, of=of, mean=mean, low=low, high=high)


def judge_gates(gates: Sequence[GateResult]) -> Ruling:
    """Return the verdict of the gates and its reason. A candidate that passes all gates counts as the same."""
    if failed := ", ".join(gate.gate for gate in gates if gate.verdict == "failed"):
        return Ruling(WORSE, f"failed: {failed}", ())
    if undecided := ", ".join(gate.gate for gate in gates if gate.verdict == INCONCLUSIVE):
        return rule_inconclusive(undecided)
    return Ruling(SAME, "passed the threshold" if len(gates) == 1 else f"passed all {len(gates)} thresholds", ())
