"""Metrics of which an arm has no value, or only a lower bound. Neither counts as a result."""

from collections.abc import Collection, Mapping
from itertools import chain

from msgspec.structs import replace

from swarmlab.laboratory.ab.caveats import RunPairs
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import INCONCLUSIVE, WORSE
from swarmlab.laboratory.ab.regression import UNJUDGED, is_later_version
from swarmlab.laboratory.experiment.meters.measures import AVAILABILITY, MAKESPAN
from swarmlab.laboratory.experiment.runs import Arm, RunResult

#: A value of `Comparison.basis`.
LOWER_BOUND = "lower bound"
#: The verdicts of a metric and of a gate.
_LOSSES = (WORSE, "failed")
_REMEDY = "Collect such state in swarmlab_observe, which is called in all arms"


def find_stateful(outcomes: Mapping[str, Mapping[int, RunResult]], owners: Mapping[str, str]) -> set[str]:
    """Return `Run.stateful_measures`, from the runs of each arm and `TrialPlan.measure_owners`.

    A copy lacks state if it disagrees with its original. A count of violations is 0 there, too. So it also lacks state
    if it is always 0, and another version of the plugin counts something after other decisions.
    """
    found, runs = set[str](), [(arm, run) for arm, own in outcomes.items() for run in own.values()]
    nonzero = {name for _, run in runs for name in run.directions if run.metrics.get(name) != 0}
    for arm, run in runs:
        found.update(run.definitions.failed)
        for name, plugin in run.reasons.unequal_measures.items() if run.reasons else ():
            original = outcomes.get(owners.get(plugin, ""), {}).get(run.run.seed)
            has_plugin = run.aims is not None and plugin in run.aims.measuring and name in run.directions
            differs = has_plugin and original is not None and original.log_sha256 != run.log_sha256
            if owners.get(plugin) == arm or (differs and name not in nonzero):
                found.add(name)
        for name in run.reasons.unobserved_measures if run.reasons else ():
            original = outcomes.get(owners.get(run.measured_by[name], ""), {}).get(run.run.seed)
            if original and original.reasons and name not in original.reasons.unobserved_measures:
                found.add(name)  # Nothing shows that the metric is right without the observer.
    return found


def describe_stateful(name: str, arm: Arm) -> str:
    """Return why an arm without the plugin lacks such a metric."""
    return f"{name} has no value for {arm.label}, since it reads the state of a hook that decides. {_REMEDY}"


def prefer_plugin_metrics(old: RunResult, new: RunResult) -> tuple[RunResult, RunResult]:
    """Return the runs without each built-in metric of availability whose name `swarmlab_metrics` uses in one."""
    for name in AVAILABILITY:
        is_own = [run.reasons is not None and name in run.reasons.plugin_metrics for run in (old, new)]
        if is_own == [True, False]:
            new = new.without_metric(name)
        elif is_own == [False, True]:
            old = old.without_metric(name)
    return old, new


def judge_lower_bounds(comparison: Comparison, runs: RunPairs) -> Comparison:
    """Return the comparison with a makespan of unfinished work marked. That proves only a loss to finished work."""
    sides = {"baseline": runs, "candidate": [pair[::-1] for pair in runs]}
    bounded = tuple(arm for arm, pairs in sides.items() if any(_omits_work(*pair) for pair in pairs))
    old = next((effect for effect in comparison.effects if effect.metric == MAKESPAN), None)
    if old is None or not bounded:
        return comparison
    proofs = () if "baseline" in bounded else _LOSSES
    new = replace(old, lower_bounds=bounded, verdict=old.verdict if old.verdict in proofs else INCONCLUSIVE)
    gates = []
    for gate, figure in zip(comparison.gates, comparison.gate_figures, strict=True):
        is_void = figure.effect.metric == MAKESPAN and gate.verdict not in proofs
        gates.append(replace(gate, verdict=INCONCLUSIVE) if is_void else gate)
    decides = tuple(gates) != comparison.gates if gates else new.counts
    effects = tuple(new if effect is old else effect for effect in comparison.effects)
    comparison = replace(comparison, effects=effects, gates=tuple(gates))
    verdicts = {gate.verdict for gate in gates} or {effect.verdict for effect in comparison.judged}
    has_loss = comparison.undone or not verdicts.isdisjoint(_LOSSES)
    if not decides or (comparison.verdict == WORSE and has_loss):
        return comparison
    who = "both arms leave" if len(bounded) > 1 else f"the {bounded[0]} leaves"
    reason = f"{who} work unfinished, so the makespan is only a lower bound"
    return replace(comparison.with_verdict(INCONCLUSIVE, reason, LOWER_BOUND), seeds_needed=0)


def _omits_work(run: RunResult, other: RunResult) -> bool:
    """Return whether its makespan lacks unfinished work, or rejected work that the other run has done."""
    rejects_more = run.metrics.get("rejected", 0) > other.metrics.get("rejected", 0)
    return run.is_lower_bound(MAKESPAN) or (rejects_more and bool(run.metrics.get("unfinished_work")))


def judge_missing_values(
    comparison: Comparison, arms: tuple[Arm, Arm], runs: RunPairs, stateful: Collection[str]
) -> Comparison:
    """Return the comparison with a warning for each such metric, and inconclusive if its objective is missing."""
    directions = {name: better for run in chain(*runs) for name, better in run.directions.items()}
    has_copies = any(old.run.measures or old.run.baseline_measures for old, _ in runs)
    warnings, lacking = [], []
    for name, better in directions.items():
        old, new = ([run.run.seed for run in own if name not in run.metrics] for own in zip(*runs, strict=True))
        if arms[0].ref and len(old) == len(runs) and name not in stateful:
            continue  # The commit has no such metric yet.
        if old or new:
            arm, seeds = (arms[1], new) if len(new) > len(old) else (arms[0], old)
            who = "either arm" if old == new else arm.label
            text = f"{name} is not compared: it has no value for {who} at seed {seeds[0]}"
            warnings.append(f"{describe_stateful(name, arm) if name in stateful else text}.")
            lacking += [name] if better and old != new else []
        elif has_copies and not (comparison.identical or any(run.metrics[name] for run in chain(*runs))):
            warnings.append(
                f"{name} is 0 in all runs. That is false if it reads the state of a hook that decides. {_REMEDY}."
            )
    comparison, source = replace(comparison, warnings=tuple(warnings)), comparison.aim and comparison.aim.source
    is_needed = source == "assumed" or (source == "declared" and is_later_version(*arms))
    if not (lacking and is_needed) or comparison.identical or comparison.verdict == WORSE:
        return comparison
    return comparison.with_verdict(INCONCLUSIVE, f"an arm has no value of {', '.join(lacking)}", UNJUDGED)
