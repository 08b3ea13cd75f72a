"""The rules of a regression test, in which the candidate is a later version of the baseline's code.

The baseline's commit supplies the objective, the definitions and the models. Where it cannot, no gain counts.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from swarmlab.laboratory.ab.caveats import RunPairs
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.cost_strategy import COST_STRATEGY
from swarmlab.laboratory.ab.idle_costs import list_edited_costs, list_idle_costs
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, WORSE
from swarmlab.laboratory.ab.summary import join_texts
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.meters.measures import BROKEN_AFFINITY, GOAL_COST, VIOLATIONS
from swarmlab.laboratory.experiment.runs import DEFINITIONS, MODELS, Arm, RunResult
from swarmlab.laboratory.traces.notes import NoteCode

#: Value of `Comparison.basis`: the results have changed, and the baseline has nothing by which to judge that.
UNJUDGED = "unjudged change"
#: Metrics that a cost function or affinity terms define.
_OF_RULES = (GOAL_COST, BROKEN_AFFINITY, VIOLATIONS)
#: Metrics that count actions, whichever hook or method takes them.
_ACTIONS = ("moves", "preemptions", "resizes", "boots")
_PLACING = {"swarmlab_filter", "swarmlab_score", "swarmlab_affinity"}
_ACCEPT = "--accept-metrics (in CI, the label swarmlab-accept-metrics)"


def is_later_version(baseline: Arm, candidate: Arm) -> bool:
    """Return whether the arms have the same strategies, plugins and queue, and the baseline those of a commit."""
    parts = {(arm.strategy, arm.rebalance, arm.plugins, arm.queue) for arm in (baseline, candidate)}
    return baseline.ref not in ("", candidate.ref) and len(parts) == 1


def list_changed_metrics(runs: RunPairs, stateful: Collection[str]) -> list[str]:
    """Return the metrics and models that the two versions compute differently, and "the objective" if that differs."""
    names = {name for pair in runs for run in pair if run.reasons for name in run.reasons.unequal_measures}
    names.update(name for old, new in runs for name in new.directions if name not in old.directions)
    old, new = (run.aims for run in runs[0])
    has_new_aim = old and new and (old.plugins, [*old.strategies.values()]) != (new.plugins, [*new.strategies.values()])
    return [*(["the objective"] if has_new_aim else []), *sorted(names.difference(stateful))]


def count_effective(runs: Iterable[RunResult]) -> Counter[tuple[str, str]]:
    """Return {(plugin, hook): the number of runs in which it has had an effect}."""
    return Counter(hook for run in runs if run.reasons for hook in run.reasons.effective_hooks or ())


def list_lost_effects(runs: RunPairs) -> list[str]:
    """Return a clause for each hook, or else each kind of action, that some old run has, and no new one."""
    old, new = zip(*runs, strict=True)
    if not new[0].reasons or new[0].reasons.effective_hooks is None:
        return []
    if dead := sorted(_name_effective(old) - _name_effective(new)):
        return [f"{name} no longer has an effect" for name in dead]
    hooks = {hook for _, hook in count_effective(new)}
    if hooks and hooks <= _PLACING:
        return []  # A plugin's other placements may have made the actions of built-in code needless.
    before, after = ({name for name in _ACTIONS for run in arm if run.metrics.get(name)} for arm in (old, new))
    return [f"there are no {name} any more" for name in sorted(before - after)]


def list_lost_definitions(runs: RunPairs) -> list[str]:
    """Return a clause for each definition, model or hard rule that only the old version has.

    That matters even if no decision has changed, since the next change would be tested without it.
    """
    old, new = zip(*runs, strict=True)
    if not new[0].reasons or new[0].reasons.definitions is None:
        return []
    dead = sorted(count_effective(old).keys() - count_effective(new).keys())
    lost = [f"{hook} of {plugin} no longer has an effect" for plugin, hook in dead if hook in DEFINITIONS]
    before, after = ({name for run in arm for name in run.definitions.own} for arm in (old, new))
    lost += [f"{name} no longer has a value" for name in sorted(before - after)]
    # With `accepts_metrics`, the shared rules are the new ones, so the old version's runs see the difference.
    rules = [run.definitions.relaxed_rule for run in new] + [run.definitions.stricter_rule for run in old]
    if rule := next(filter(None, rules), ""):
        lost.append(f"the hard rule {rule} is relaxed")
    return lost


def _name_effective(runs: Iterable[RunResult]) -> set[str]:
    """A strategy may have been renamed."""
    return {"the strategy's score" if hook == "score" else f"{hook} of {name}" for name, hook in count_effective(runs)}


def _describe_rare_hooks(runs: RunPairs, untested: Collection[str]) -> Iterator[str]:
    """Yield a request for a scenario for each hook of the old version that acts at fewer than half of the seeds."""
    counts = count_effective(old for old, _ in runs)
    idle = {(note.plugin, note.hook) for old, _ in runs for note in old.coded_notes if note.code == NoteCode.IDLE_HOOK}
    for plugin, hook in sorted(idle | counts.keys()):
        if 2 * counts[plugin, hook] < len(runs) and hook != "swarmlab_measure" and plugin not in untested:
            yield (
                f"In the old version, {hook} of {plugin} acts at {counts[plugin, hook]} of {len(runs)} seeds, so a "
                "regression can go unnoticed. Pass a scenario or trace in which it acts, as --workload FILE."
            )


def _has_own_hard_rules(runs: RunPairs, stateful: Collection[str]) -> bool:
    """Return whether the old version has hard rules that no copy can apply to the new version's runs."""
    return VIOLATIONS in stateful and any(VIOLATIONS in old.metrics for old, _ in runs)


def judge_version(comparison: Comparison, plan: TrialPlan, runs: RunPairs, stateful: Collection[str]) -> Comparison:
    """Return the comparison with its warnings, and inconclusive if the baseline cannot confirm its gains."""
    warnings, reason, aim, is_accepted = [], "", comparison.aim, plan.accepts_metrics
    if (is_accepted or comparison.verdict == WORSE) and (clauses := list_lost_definitions(runs)):
        warnings.append(f"In the new version, {join_texts(clauses)}.")
    idle_costs = [one for one in list_idle_costs(runs) if one.owner in runs[0][1].definitions.costs]
    needs_cost_test = bool(idle_costs) and not is_accepted and comparison.verdict != WORSE
    if needs_cost_test:
        owners = join_texts([one.owner for one in idle_costs])
        reason = f"no strategy minimizes the changed cost function of {owners}"
        warnings.append(f"To test the new costs, add --baseline {COST_STRATEGY}. To accept them, add {_ACCEPT}.")
        repeated = [one.describe() for one in idle_costs]
        comparison = replace(comparison, caveats=tuple(one for one in comparison.caveats if one not in repeated))
    explained = [*stateful, GOAL_COST] if needs_cost_test else stateful
    if changed := join_texts(list_changed_metrics(runs, explained)):
        how = (
            "Its definition is accepted."
            if is_accepted
            else f"The old definition counts. If the change is intended, add {_ACCEPT}."
        )
        warnings.append(f"The new version changes {changed}. {how}")
    gains = [effect.metric for effect in comparison.judged if effect.verdict == BETTER]
    # Such a note says, for example, that a label has never existed.
    has_new_note = not comparison.identical and all(
        old.reasons and new.reasons and len(new.reasons.plugin_notes) > len(old.reasons.plugin_notes)
        for old, new in runs
    )
    is_assumed = aim is not None and aim.source == "assumed" and not any(runs[0][0].directions.values())
    if plan.needs_objective and is_assumed and not comparison.identical:
        warnings.append(
            'The decisions have changed, and no objective says what the plugin is for. Declare one: aim = "spread", '
            'aim = "pack", or a custom metric with swarmlab_measure.'
        )
        if gains or has_new_note:
            reason = "its results have changed, and it has no objective"
    reported = set(stateful)
    if not reported.isdisjoint(MODELS):
        reported.update(gains)
    if plan.has_other_swarmlab:
        reported.update(_OF_RULES, runs[0][1].reasons.plugin_metrics if runs[0][1].reasons else ())
    # A count of violations that is always 0 may lack its state.
    reported.update(one.metric for one in comparison.judged if one.is_own and not (one.baseline or one.candidate))
    doubted = [effect.metric for effect in comparison.judged] if has_new_note else gains
    if not is_accepted and (names := join_texts([name for name in doubted if name in reported])):
        reason = f"it computes {names} for itself"
        warnings.append(f"The baseline's code cannot compute {names} for the new version. To trust it, add {_ACCEPT}.")
    if _has_own_hard_rules(runs, stateful) and not (is_accepted or comparison.identical):
        reason = "its decisions have changed, and it checks its hard rules for itself"
        warnings.append(
            f"The hard rules read the state of another hook, so one may be lost. If none is, add {_ACCEPT}."
        )
    losses = [one.metric for one in comparison.judged if one.verdict == WORSE and one.metric in stateful]
    if losses and not is_accepted:
        warnings.append(f"Each version computes {join_texts(losses)} for itself. For a new definition, add {_ACCEPT}.")
    lost = [] if is_accepted or comparison.identical else list_lost_effects(runs)
    if not is_accepted:
        lost += [clause for clause in list_lost_definitions(runs) if clause not in lost]
    if lost and comparison.verdict != WORSE:
        reason = join_texts(lost)
        warnings.append(f"If it is intended that {reason}, add {_ACCEPT}.")
    if not list_idle_costs(runs) and (edited := join_texts(list_edited_costs(runs))):
        warnings.append(
            f"The code of {edited} has changed, and its costs are equal for these placements. "
            f"To test others, add --baseline {COST_STRATEGY}."
        )
    warnings += _describe_rare_hooks(runs, [one.owner for one in comparison.untested])
    comparison = replace(comparison, warnings=(*warnings, *comparison.warnings), lost_effects=tuple(lost))
    if not reason or comparison.verdict == WORSE:
        return comparison
    return comparison.without_gains().with_verdict(INCONCLUSIVE, reason, UNJUDGED)
