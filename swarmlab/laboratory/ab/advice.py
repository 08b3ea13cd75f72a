"""Completes a report: why a candidate moved nothing or made no difference, and the commands that run the winner."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.logins import has_login, hide_logins
from swarmlab.api.quantities import format_duration
from swarmlab.formats.notation.terminal import map_texts
from swarmlab.laboratory.ab.aims import GENERAL_AIMS
from swarmlab.laboratory.ab.comparison import KUBERNETES, UNTESTED, Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.next_test import suggest_reboots
from swarmlab.laboratory.ab.run_commands import write_run_command
from swarmlab.laboratory.ab.summary import describe_change, format_amount, with_headline
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.ab.untested import IDLE_MOVER, lacks_occasion_to_move
from swarmlab.laboratory.ab.verdict_rule import TRADE_OFF
from swarmlab.laboratory.experiment.meters.measures import EXPOSED_NODE
from swarmlab.laboratory.experiment.runs import Arm, RunResult, fill_seed
from swarmlab.laboratory.traces.sources import is_scenario, open_trace, with_cluster
from swarmlab.plugin_host.discovery.loading import Catalog
from swarmlab.plugin_host.discovery.registry import MOVER

#: {metric or general aim: the objectives of `optimal` that serve it, the usual one first}
_OBJECTIVES = {
    **dict.fromkeys(("pack", "packing", "nodes_used", "node_hours"), ("pack",)),
    **dict.fromkeys(("spread", "imbalance_cpu", "imbalance_memory"), ("balance", "load")),
    **dict.fromkeys(("peak_cpu", "peak_memory", "fairness_cpu", "fairness_memory"), ("balance", "load")),
    "imbalance_tasks": ("spread",),
}


def with_advice(report: TrialReport, trial: Trial, own: Catalog | None = None) -> TrialReport:
    """Return the report of a trial with these sentences and commands. `own`: the caller's strategies and plugins."""
    arms = {arm.name: arm for arm in report.plan.arms}
    comparisons = []
    for judged in report.comparisons:
        comparison, arm = judged, arms[judged.candidate]
        standstill = ""
        if arm.name in report.plan.rebalancing_arms and not (
            comparison.cannot_differ or lacks_occasion_to_move(comparison)
        ):
            runs = list(trial.outcomes(arm.name).values())
            standstill = _describe_standstill(arm, runs)
            comparison = _with_blocked_moves(comparison, arm, runs)
        why_same = "" if standstill and not comparison.first_difference else _explain_same(comparison)
        hints = tuple(_suggest_objectives(comparison, arms))
        comparisons.append(replace(comparison, standstill=standstill, why_same=why_same, objective_hints=hints))
    report = _with_run_commands(replace(report, comparisons=tuple(comparisons)), trial)
    report = _with_commands(report, trial, own)
    values = (value for arm in arms.values() for value in arm.parameters.values())
    return map_texts(hide_logins, report) if any(map(has_login, values)) else report


def _with_run_commands(report: TrialReport, trial: Trial) -> TrialReport:
    """Return the report with the commands for the first run of each arm, and for each failed one."""
    plan, arms = trial.plan, {arm.name: arm for arm in trial.plan.arms}
    runs = [trial.outcomes(name).get(plan.first_seed) for name in arms]
    names_nodes = any(run.reasons.names_nodes for run in runs if run and run.reasons)

    def write(arm: str, seed: int) -> str:
        return write_run_command(plan, arms[arm], seed, names_nodes=names_nodes)

    failures = tuple(replace(one, command=write(one.arm, one.seed)) for one in report.failures)
    return replace(report, run_commands=tuple(write(name, plan.first_seed) for name in arms), failures=failures)


def _suggest_objectives(comparison: Comparison, arms: Mapping[str, Arm]) -> Iterator[str]:
    """Yield a sentence for each arm of `optimal` whose objective is not the one for the deciding metrics."""
    if any(effect.metric == "goal_cost" for effect in comparison.effects):
        return  # A cost function replaces the objective.
    names = comparison.aim.names if comparison.aim else [one.effect.metric for one in comparison.gate_figures]
    judged = [metric for name in names if (metric := name.partition(":")[0]) in _OBJECTIVES]
    # The code of another version may have other objectives.
    optimal = {name: arm for name, arm in arms.items() if arm.strategy == "optimal" and not arm.ref}
    used = {name: arm.parameters.get("objective", "balance") for name, arm in optimal.items()}
    sides = [("--candidate-set", comparison.candidate, _has_load_verdict(comparison, WORSE))]
    sides += [("--baseline-set", one.baseline, _has_load_verdict(one, BETTER)) for one in comparison.by_baseline]
    for flag, name, has_lost in sides:
        if not judged or name not in used:
            continue
        serving = [objective for metric in judged for objective in _OBJECTIVES[metric]]
        start = f"{arms[name].label} minimizes the objective {used[name]}"
        if not set(serving) & set(used.values()):
            subject = GENERAL_AIMS[judged[0]].words if judged[0] in GENERAL_AIMS else judged[0]
            yield f"{start}; for {subject}, use {flag} objective={serving[0]}."
        elif has_lost and used[name] == "balance" and "load" in set(serving) - set(used.values()):
            cost = "at the risk that one node failure stops a whole service"
            yield f"{start}, which spreads replicas first; for an even load alone, {cost}, use {flag} objective=load."


def _has_load_verdict(comparison: Comparison, verdict: str) -> bool:
    """Return whether this is the verdict, or would be without a trade-off against availability."""
    if comparison.basis != TRADE_OFF:
        return comparison.verdict == verdict
    verdicts = {effect.verdict for effect in comparison.judged if effect.metric != EXPOSED_NODE}
    return verdicts & {BETTER, WORSE} == {verdict}


def _describe_standstill(arm: Arm, runs: Sequence[RunResult]) -> str:
    """Return why an arm that can move tasks has moved none, or too few; empty if the runs do not show why."""
    if not runs or any(run.metrics.get("moves") != 0 for run in runs):
        return _describe_best_step(arm, runs)
    first, has_warmup = f"{arm.label} moved no task", runs[0].run.warmup > 0
    if has_warmup:
        first += " after the warm-up"
    notes = [(run.run.seed, note) for run in runs for note in run.held_back.list_standstill()]
    if notes:
        seed, note = next((one for one in notes if _has_remedy(one[1])), notes[0])
        return f"{first}. At the end of seed {seed}, {note.format('--candidate-set')}."
    if any(run.held_back.refused or run.held_back.halt or run.held_back.budgets or run.held_back.waits for run in runs):
        return ""  # The caveats and the notes have these.
    if any(run.held_back.is_cut_off for run in runs):
        return f"{first}, since the run ended before its moves did; --horizon sets a later end."
    if has_warmup:
        return f"{first}. Earlier moves do not count."
    if (arm.rebalance or arm.strategy) != MOVER or arm.plugins or arm.ref or "rebalancer.mode" in arm.parameters:
        return ""  # Other code may have other reasons.
    if is_scenario(runs[0].run.workload) or not all(run.reasons and run.reasons.has_replicas for run in runs):
        return ""
    text = f"{first}: it found no node that a move should refill or relieve."
    if runs[0].run.platform == KUBERNETES:
        text += " StatefulSets, local data and disruption budgets can also prevent moves."
    if not any(run.has_outages for run in runs):
        text += f" No node failed; to simulate that, {_describe_reboots(runs)}."
    return text


def _describe_reboots(runs: Sequence[RunResult]) -> str:
    reboots = suggest_reboots(runs[0].run)
    text = f"add '| {reboots.transform}' to the workload"
    if any(end >= reboots.horizon for run in runs for end in run.ends.values()):
        return text  # A horizon would shorten this workload.
    return f"{text}, and pass --horizon {format_duration(reboots.horizon)}"


def _with_blocked_moves(comparison: Comparison, arm: Arm, runs: Sequence[RunResult]) -> Comparison:
    """Return the comparison whose headline says so if no task has moved, although a node has stayed underloaded."""
    has_moved = any(run.metrics.get("moves") != 0 or run.run.warmup for run in runs)
    notes = [note for run in runs for note in run.held_back.list_standstill()]
    if has_moved or not notes:
        return comparison
    sentence = f"{arm.label} made no move, so this compares only its placements; a note says why."
    if comparison.basis == UNTESTED:
        sentence = "A note says why."
        # A setting holds back its moves, not the workload.
        if comparison.untested[0].code == IDLE_MOVER and any(map(_has_remedy, notes)):
            comparison = replace(comparison, next_step="To test the moves, follow that note.", next_command="")
    return with_headline(comparison, f"{comparison.headline} {sentence}")


def _count_settings(note: api.RebalanceNote) -> int:
    return max((len(part.settings) for part in note.parts), default=0)


def _has_remedy(note: api.RebalanceNote) -> bool:
    return bool(note.blocked_tasks or _count_settings(note))


def _describe_best_step(arm: Arm, runs: Sequence[RunResult]) -> str:
    """Return the note with the most blocked tasks, and then the most settings; empty if no note has a remedy."""
    steps = []
    for run in runs:
        for note in filter(_has_remedy, run.held_back.list_standstill()):
            size = note.blocked_tasks, _count_settings(note)
            steps.append((size, -run.run.seed, note))
    if not steps:
        return ""
    _, seed, note = max(steps, key=lambda step: step[:2])
    return f"{arm.label} could move more tasks. At the end of seed {-seed}, {note.format('--candidate-set')}."


def _explain_same(comparison: Comparison) -> str:
    """Return why no metric decides; empty if the first sentence says it."""
    if comparison.verdict != SAME or comparison.gates or comparison.cannot_differ or not comparison.judged:
        return ""
    if comparison.identical or any(effect.verdict == INCONCLUSIVE for effect in comparison.judged):
        return ""  # A note, or the first sentence, has the reason.
    if comparison.why_no_gain:
        return ""
    changed = [effect for effect in comparison.judged if effect.difference and effect.verdict == SAME]
    if not changed:
        how = (
            "although they place tasks differently"
            if comparison.first_difference
            else "and no other placement was seen"
        )
        return f"Each judged metric has the same mean in both arms, {how}."
    nearest = max(changed, key=_share_of_floor)
    info = nearest.info
    least = f"{format_amount(info.factor * nearest.floor)}{info.unit}"
    return f"At most, {describe_change(nearest)}; only a significant change of {least} or more would count."


def _share_of_floor(effect: MetricChange) -> float:
    return abs(effect.difference) / effect.floor if effect.floor else float("inf")


def _find_winners(report: TrialReport) -> dict[int, Arm]:
    """Return {place of a comparison: the arm that wins it}. The baseline wins only if it wins against all."""
    candidates, rivals = report.plan.candidates, {comparison.baseline for comparison in report.comparisons}
    if len(rivals) == 1 and all(comparison.verdict == WORSE for comparison in report.comparisons):
        return {0: next(arm for arm in report.plan.baselines if arm.name in rivals)}
    return {
        place: candidates[place]
        for place, comparison in enumerate(report.comparisons)
        if comparison.verdict == BETTER or (comparison.verdict == SAME and comparison.gates)
    }


def _with_commands(report: TrialReport, trial: Trial, own: Catalog | None) -> TrialReport:
    seed, winners = report.plan.first_seed, _find_winners(report)
    setting = replace(report.plan.setting, workload=fill_seed(report.plan.setting.workload, seed))
    runs = [run for arm in winners.values() for run in trial.outcomes(arm.name).values()]
    has_replicas = any(run.reasons and run.reasons.has_replicas for run in runs)
    if report.interrupted or not has_replicas or is_scenario(setting.workload):
        return report
    from swarmlab.laboratory.ab.cluster_commands import find_origin, write_commands  # Most comparisons can save this.

    cluster = fill_seed(setting.cluster or report.plan.arms[0].cluster, seed)
    origin = find_origin(
        with_cluster(open_trace(setting.workload, seed, cluster=cluster), cluster, seed)[0], setting.platform
    )
    comparisons = list(report.comparisons)
    for place, arm in winners.items() if origin.clusters else ():
        # The metric lacks the moves of the warm-up.
        has_moved = any(run.metrics.get("moves") or run.run.warmup for run in trial.outcomes(arm.name).values())
        commands = write_commands(arm, setting, origin, has_moved=has_moved, own=own)
        comparisons[place] = replace(comparisons[place], winner_commands=tuple(commands))
    return replace(report, comparisons=tuple(comparisons))
