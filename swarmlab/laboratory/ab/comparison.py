"""Compares a candidate with the baseline: finds the part of each metric in the verdict, and measures its change."""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar

from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.ab.aims import (
    GENERAL_AIMS,
    SHARES_OF_AIMS,
    Aim,
    AimLevels,
    RunMeasures,
    choose_aim,
    find_levels,
)
from swarmlab.laboratory.ab.gates import Gate, GateFigure, GateResult, check_gates, judge_gates, to_gate_figure
from swarmlab.laboratory.ab.metric_changes import (
    BETTER,
    INCONCLUSIVE,
    SAME,
    WORSE,
    MetricChange,
    MetricPairs,
    measure_changes,
    measure_without_verdict,
)
from swarmlab.laboratory.ab.verdict_rule import (
    PRICES,
    Ruling,
    apply_rule,
    is_only_interrupted,
    judge_undone_work,
    list_harms,
    list_prices,
)
from swarmlab.laboratory.experiment.meters.measures import (
    ADVISORY,
    AVAILABILITY,
    ESTIMATES,
    UNDONE_WORK,
    VIOLATIONS,
    Measure,
    find_metric,
    has_jobs,
    hidden_prices,
    metric_info,
)
from swarmlab.laboratory.experiment.runs import ArmAims

#: Smallest relevant difference of a mean wait, in seconds.
_MIN_WAIT = 1.0
#: Smallest relevant difference of the shares that show a general aim, unless the arms differ in their moves. Other
#: ties alone change the balance by up to half of this; `bench verdicts` shows the effect.
_MIN_SHARE = 0.02
_NO_AIMS = ArmAims()
DOCKER_SWARM, KUBERNETES, OWN_CLUSTER = "docker-swarm", "kubernetes", "swarmlab"
#: Value of `Comparison.basis`: no difference is shown, and the code under test never acted.
UNTESTED = "untested"


class ComparisonRules(api.Value, frozen=True, kw_only=True):
    """Metrics and gates that determine the verdict, and the confidence."""

    #: The aim that the user has named. Beside it only undone work counts. Empty: `choose_aim` decides.
    measures: tuple[Measure, ...] = ()
    #: If given, they determine the overall verdict in place of the metrics. Undone work counts all the same.
    gates: tuple[Gate, ...] = ()
    #: Differences below this share of the baseline's mean are irrelevant.
    floor: float = 0.01
    #: Joint confidence of all intervals.
    confidence: float = 0.95
    #: The aim that is assumed if no arm declares one.
    aim: str = "spread"
    #: As in `RunResult`.
    directions: Mapping[str, str] = {}
    measured_by: Mapping[str, str] = {}
    inferred: Mapping[str, str] = {}
    has_speeds: bool = False

    @property
    def named_metrics(self) -> list[str]:
        """The metrics that the user has named, also in gates."""
        return [*(measure.name for measure in self.measures), *(gate.metric for gate in self.gates)]


class ClusterCommands(api.Value, frozen=True, kw_only=True):
    """How one kind of real cluster gets the behaviour of an arm."""

    #: The title of the arm.
    arm: str
    #: `DOCKER_SWARM`, `KUBERNETES` or `OWN_CLUSTER`.
    cluster: str
    #: Lines for a shell, in their order. Without any, `needs` says why.
    commands: tuple[str, ...] = ()
    #: Sentences about what the commands do not provide.
    needs: tuple[str, ...] = ()


class UntestedCode(api.Value, frozen=True, kw_only=True):
    """A plugin or strategy under test that had no occasion to act."""

    #: Why: "unknown_name", "no_events", "no_services", "refused_moves", "idle_cost", "idle_mover" or "idle_hook".
    code: str
    #: The name of the plugin or strategy.
    owner: str
    #: Its deciding hooks; none if only its moves are untested.
    hooks: tuple[str, ...] = ()
    #: The same as a clause.
    reason: str

    @property
    def can_move(self) -> bool:
        """Whether moves are among what was not tested."""
        return not self.hooks or "swarmlab_rebalance" in self.hooks

    def describe(self) -> str:
        """Return a clause that says what was not tested, and why."""
        subject = f"{self.owner} was" if self.hooks else f"the moves of {self.owner} were"
        if self.hooks == ("swarmlab_cost",):  # Other hooks of the plugin may have acted.
            subject = f"the cost function of {subject}"
        return f"{subject} not tested, because {self.reason}"


class Comparison(api.Value, frozen=True, kw_only=True):
    """Comparison of one candidate with one baseline."""

    internal_fields: ClassVar = ("reader_reason", "headline", "aim_statement")

    candidate: str
    baseline: str = ""
    #: Its comparisons with further baselines. None of them has a worse verdict.
    other_baselines: tuple[Comparison, ...] = ()
    #: Number of seeds with results of both arms.
    seeds: int
    #: Whether the decision logs are equal at all of these seeds.
    identical: bool
    verdict: str
    #: Metrics or gates that decide the verdict.
    reason: str
    #: As in `Ruling`.
    reader_reason: str = ""
    basis: str = ""
    open_gains: tuple[str, ...] = ()
    #: None if gates decide.
    aim: Aim | None = None
    #: Verdict and reason as a sentence, in words and units.
    summary: str = ""
    #: Sentences that name an aim which the user has not named, and say how to name another; or empty.
    aim_summary: str = ""
    #: Another metric in which the candidate gains much, and the last of those sentences, which suggests it.
    suggested_metric: str = ""
    suggestion: str = ""
    #: `summary` without the losses, and `aim_summary` without the suggestion.
    headline: str = ""
    aim_statement: str = ""
    #: Why no seed can show a difference; empty if one may.
    cannot_differ: str = ""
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
    #: Sentences that say why the candidate has moved no task, and which flags would change that; or empty.
    standstill: str = ""
    #: A sentence that says why the verdict is "same", unless another one does.
    why_same: str = ""
    #: A sentence for each arm of `optimal` that is judged by a metric which another of its objectives serves.
    objective_hints: tuple[str, ...] = ()
    #: Sentences about the experiment itself: metrics that were changed or have no value, and a missing objective.
    warnings: tuple[str, ...] = ()
    #: If it is inconclusive, a sentence with the largest loss that is not ruled out; or empty.
    possible_loss: str = ""
    #: The judged metrics whose relevant loss is not ruled out.
    open_losses: tuple[str, ...] = ()
    #: About how many seeds would decide the metrics or thresholds that are open; 0 if none is.
    seeds_needed: int = 0
    #: In a regression test: what had an effect in the old version, and has none in the new one.
    lost_effects: tuple[str, ...] = ()
    #: If no difference is shown: the code under test that had no occasion to act. See `UNTESTED`.
    untested: tuple[UntestedCode, ...] = ()
    #: A sentence that says how to test that code, and the whole command if one is known.
    next_step: str = ""
    next_command: str = ""
    #: For a stack, a manifest or an inventory: how to run the arm that wins. Empty if none does.
    winner_commands: tuple[ClusterCommands, ...] = ()

    @property
    def by_baseline(self) -> list[Comparison]:
        """The comparisons with all baselines, this one first."""
        return [self, *self.other_baselines]

    def with_names(self, names: Mapping[str, str]) -> Comparison:
        """Return a copy in which some arms have other names."""
        return replace(
            self,
            candidate=names.get(self.candidate, self.candidate),
            baseline=names.get(self.baseline, self.baseline),
            other_baselines=tuple(one.with_names(names) for one in self.other_baselines),
        )

    @property
    def explanations(self) -> list[str]:
        """The sentences that say how the verdict came about."""
        difference = f"{self.first_difference} {self.overload_cause}".strip()
        texts = (*self.objective_hints, self.standstill, self.why_same, difference, self.wait_cause)
        return [text for text in (self.why_no_gain, *texts) if text]

    @property
    def fewer_violations(self) -> list[MetricChange]:
        """The change of `hard_violations`, if it is a relevant decrease that counts as "same"."""
        effects = (one for one in self.judged if one.metric == VIOLATIONS and one.verdict == SAME)
        return [] if self.gates else [one for one in effects if -one.difference > one.floor]

    @property
    def why_no_gain(self) -> str:
        """A sentence about `fewer_violations`; or empty."""
        return "Fewer violations are no gain, since any new hard rule would win." if self.fewer_violations else ""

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
    def availability_costs(self) -> list[MetricChange]:
        """The proven losses of availability, whether they affect the verdict or not."""
        effects = [one for one in self.effects if one.metric in AVAILABILITY and not one.is_own]
        # Among many services, one is less than the smallest relevant difference.
        return [one for one in effects if one.verdict == WORSE or (one.low or 0.0) > one.floor / 4]

    @property
    def others(self) -> list[MetricChange]:
        """The metrics that do not."""
        return [effect for effect in self.effects if not effect.counts]

    @property
    def gate_figures(self) -> list[GateFigure]:
        """The results of the gates, in the terms of their limits."""
        effects = {effect.metric: effect for effect in self.effects}
        return [to_gate_figure(result, effects) for result in self.gates]

    def with_verdict(self, verdict: str, reason: str, basis: str = "") -> Comparison:
        """Return a copy in which something else than the metrics decides."""
        return replace(self, verdict=verdict, reason=reason, reader_reason="", basis=basis)

    def with_further_reason(self, clause: str) -> Comparison:
        """Return a copy whose reason ends with this clause."""
        return replace(
            self, reason=f"{self.reason}; {clause}", reader_reason=f"{self.reader_reason or self.reason}; {clause}"
        )

    def without_intervals(self) -> Comparison:
        """Return a copy with the means and verdicts alone."""
        gates = tuple(gate.without_interval() for gate in self.gates)
        others = tuple(one.without_intervals() for one in self.other_baselines)
        return replace(self._with_changes(MetricChange.without_interval), gates=gates, other_baselines=others)

    def without_gains(self) -> Comparison:
        """Return a copy in which no metric is better, since gains may come from work that was left out."""
        return self._with_changes(lambda one: replace(one, verdict=INCONCLUSIVE) if one.verdict == BETTER else one)

    def _with_changes(self, convert: Callable[[MetricChange], MetricChange]) -> Comparison:
        return replace(self, effects=tuple(map(convert, self.effects)), waits=tuple(map(convert, self.waits)))

    def without_verdicts(self, reason: str) -> Comparison:
        """Return a copy that is inconclusive, as are its gates and the metrics that differ."""
        return replace(
            self._with_changes(
                lambda one: replace(one, verdict=INCONCLUSIVE) if one.verdict and one.difference else one
            ).with_verdict(INCONCLUSIVE, reason),
            gates=tuple(replace(gate, verdict=INCONCLUSIVE) for gate in self.gates),
        )


class _MetricRoles:
    """The part that each metric of two arms has in their verdict.

    Raises:
        InvalidSpec: The user has named a metric that the baseline lacks, or that has no direction.
    """

    def __init__(self, pairs: MetricPairs, rules: ComparisonRules, aims: tuple[ArmAims, ArmAims]) -> None:
        first = pairs[0][0]
        # Runs of another version may lack a metric, which then cannot be compared.
        shared = [name for name in first if all(name in metrics for pair in pairs for metrics in pair)]
        self.shared = sorted(shared, key=lambda name: metric_info(name).order)
        self.own = {**rules.inferred, **rules.directions}
        # Only a declared direction makes a custom metric an aim.
        runs = RunMeasures(self.shared, {name: rules.directions.get(name, "") for name in self.own}, rules.measured_by)
        #: {metric: the direction that the aim gives it; empty: its usual one}
        self._directions = {find_metric(one.name, first): one.better for one in rules.measures}
        #: The metrics with `_MIN_SHARE`.
        self._coarse = set[str]()
        if rules.measures:
            self.aim = Aim(names=tuple(self._directions), source="named")
            aim_levels: list[AimLevels] = [[[name]] for name in self._directions]
            harms, prices, self.side_effects = list[AimLevels](), tuple[str, ...](), list[str]()
        else:
            self.aim = choose_aim(*aims, runs, rules.aim)
            names = (*self.aim.names, *self.aim.beside)
            aim_levels = [find_levels(name, runs) for name in names]
            for name, levels in zip(names, aim_levels, strict=True):
                if name not in GENERAL_AIMS:
                    self._directions |= dict.fromkeys(_flatten([levels]), name.partition(":")[2])
                    continue
                if "nodes_used" in _flatten([levels]):
                    self._directions["nodes_used"] = "lower"
                if all(old.get("moves") == new.get("moves") for old, new in pairs):
                    self._coarse.update(one for one in _flatten([levels]) if metric_info(one).kind in SHARES_OF_AIMS)
            harms, prices = list_harms(has_jobs=has_jobs(first)), PRICES
            # A further measure must not turn the same useful moves into a loss.
            general = _flatten([find_levels(name, runs) for name in _list_general_aims(aims, rules.aim)])
            self.side_effects = [name for name in general if name not in AVAILABILITY]
        built_in = _flatten(aim_levels) - self.own.keys()
        aim_levels += [[[name]] for name in hidden_prices(built_in, pairs, has_speeds=rules.has_speeds)]
        self.wanted = [*aim_levels, *harms]
        #: {metric: as `MetricChange.role`}
        self.roles = dict.fromkeys(prices, "price") | dict.fromkeys(_flatten(aim_levels), "aim")
        self.roles |= {name: "harm" for name in _flatten(harms) if name not in self._directions}

    def find_measure(self, name: str) -> Measure | None:
        """Return the rule for a metric, if it has a direction. Raises InvalidSpec if a named one has none."""
        info = metric_info(name, self.own.get(name))
        better = self._directions.get(name) or info.better
        if name in self._directions:
            require_direction(name, better)
        if name in ADVISORY or not better:
            return None
        floor = _MIN_SHARE if name in self._coarse else info.floor
        return Measure(name, better, floor or 0.0)

    def apply_rule(self, effects: Sequence[MetricChange]) -> Ruling:
        """Return the ruling on the changes of the metrics. Fewer violations are no gain, but are worth a price."""
        by_name = {effect.metric: _without_gain_in_violations(effect) for effect in effects}
        side_effects = [effect for effect in effects if effect.metric in (*self.side_effects, VIOLATIONS)]
        return apply_rule(by_name, self.wanted, list_prices(effects), side_effects)


def _without_gain_in_violations(effect: MetricChange) -> MetricChange:
    """Return `hard_violations` as "same" unless it may be a loss. Any new hard rule would gain in that metric."""
    if effect.metric != VIOLATIONS or effect.verdict == WORSE or effect.is_open_loss:
        return effect
    return replace(effect, verdict=SAME)


def require_direction(name: str, better: str) -> None:
    """Raise InvalidSpec if a metric of the objective has no better direction."""
    if not better:
        raise api.InvalidSpec(f"metric {name!r} has no known better direction, wanted: {name}:lower or {name}:higher")


def _flatten(aims: Sequence[AimLevels]) -> list[str]:
    return [name for levels in aims for level in levels for name in level]


def _list_general_aims(aims: tuple[ArmAims, ArmAims], usual: str) -> list[str]:
    """Return the aim by which the candidate would be judged without any plugin's aim or measure, if it is general."""
    names = [*aims[1].strategies.values(), usual]
    return [name for name in names if name in GENERAL_AIMS][:1]


def _estimate_seeds(effects: Sequence[MetricChange], gates: Sequence[GateResult], ruling: Ruling, count: int) -> int:
    """All possible losses must be decided, but one proven gain is enough."""
    if ruling.verdict in (BETTER, WORSE):
        return 0
    if needed := max((gate.seeds_needed for gate in gates), default=0):
        return needed
    losses, gains = [], []
    for effect in effects:
        if effect.counts and effect.is_open_loss:
            losses.append(effect.estimate_seeds(count, for_gain=False))
        elif effect.metric in ruling.open_gains or (effect.counts and effect.verdict == INCONCLUSIVE):
            gains.append(effect.estimate_seeds(count, for_gain=True))
    return max(losses) if losses else min(gains, default=0)


def compare_arms(
    name: str,
    pairs: MetricPairs,
    *,
    seen: Sequence[int],
    planned: int,
    rules: ComparisonRules,
    aims: tuple[ArmAims, ArmAims] = (_NO_AIMS, _NO_AIMS),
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
        aims: What the baseline and the candidate declare.
        candidates: Number of pairs of a candidate and a baseline. They share the allowed error.
        identical: Whether the decision logs are equal.
        has_horizon: Whether the runs end at a set time, when any arm may have work left.
        waits: As `pairs`, with the mean wait of all jobs, then those of groups, whose intervals hold together.

    Raises:
        InvalidSpec: A run lacks a metric that the verdict needs.
    """
    if not pairs:
        reason = "no metric to compare"
        return Comparison(candidate=name, seeds=0, identical=identical, verdict=INCONCLUSIVE, reason=reason, effects=())
    error = (1.0 - rules.confidence) / candidates
    roles = _MetricRoles(pairs, rules, aims)
    gated = {find_metric(gate.metric, pairs[0][0]) for gate in rules.gates}
    measures = list(filter(None, map(roles.find_measure, roles.shared)))
    can_decide = roles.roles.keys() | UNDONE_WORK | gated
    effects: list[MetricChange] = []
    others = [measure for measure in measures if measure.name not in can_decide]
    for family in (
        [measure for measure in measures if measure.name in can_decide],
        [measure for measure in others if measure.name not in (*ESTIMATES, *AVAILABILITY)],
        [measure for measure in others if measure.name in AVAILABILITY],  # They must not widen those of side effects.
        [measure for measure in others if measure.name in ESTIMATES],  # Only some outputs have these.
    ):
        effects += measure_changes(pairs, family, seen, planned, error, rules.floor)
    effects += [measure_without_verdict(pairs, one) for one in roles.shared if not roles.find_measure(one)]
    effects = [replace(one, is_own=one.metric in roles.own, role=roles.roles.get(one.metric, "")) for one in effects]
    ruling = roles.apply_rule(effects)
    effects = list(map(_without_gain_in_violations, effects))
    effects = [replace(one, counts=one in ruling.judged or one.metric in gated) for one in effects]
    if gates := check_gates(pairs, rules.gates, seen, planned, error):
        ruling = judge_gates(gates)._replace(open_gains=ruling.open_gains)
    undone = judge_undone_work(pairs, effects, has_horizon=has_horizon)
    if not rules.named_metrics and is_only_interrupted(effects):
        undone.pop("unserved_waiting", None)
    if WORSE not in undone.values():
        for metric in rules.named_metrics:
            find_metric(metric, [effect.metric for effect in effects])
    wanted = WORSE if WORSE in (ruling.verdict, *undone.values()) else INCONCLUSIVE
    if deciding := tuple(metric for metric in undone if undone[metric] == wanted):
        reason = f"{'more' if wanted == WORSE else 'perhaps more'} unfinished work: {', '.join(deciding)}"
        ruling = ruling._replace(verdict=wanted, reason=reason, reader_reason="", basis="")
        effects = [
            replace(one, counts=True, verdict=wanted, role="harm") if one.metric in deciding else one for one in effects
        ]
    groups = [Measure(group, "lower", _MIN_WAIT) for old, new in waits[:1] for group in old if group in new]
    comparison = Comparison(
        candidate=name,
        seeds=len(pairs),
        identical=identical,
        verdict=ruling.verdict,
        reason=ruling.reason,
        reader_reason=ruling.reader_reason,
        basis=ruling.basis,
        open_gains=ruling.open_gains,
        aim=None if rules.gates else roles.aim,
        effects=tuple(effects),
        gates=tuple(gates),
        undone=deciding,
        open_losses=tuple(one.metric for one in effects if one.counts and one.is_open_loss),
        seeds_needed=_estimate_seeds(effects, gates, ruling, len(pairs)),
        waits=tuple(
            wait
            for some in (groups[:1], groups[1:])
            for wait in measure_changes(waits, some, seen, planned, error, rules.floor)
        ),
    )._with_changes(lambda effect: effect.without_interval() if effect.rare_seeds else effect)
    if comparison.verdict == SAME and comparison.fewer_violations:
        return comparison.with_verdict(SAME, f"fewer {VIOLATIONS} are no gain")
    return comparison.without_gains() if deciding and ruling.verdict == WORSE else comparison
