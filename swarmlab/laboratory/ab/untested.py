"""Finds the code under test that had no occasion to act. Equal results say nothing about such code."""

from collections.abc import Collection, Iterator, Sequence

from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.laboratory.ab.caveats import RunPairs
from swarmlab.laboratory.ab.comparison import Comparison, UntestedCode
from swarmlab.laboratory.ab.idle_costs import list_idle_costs
from swarmlab.laboratory.ab.regression import count_effective, is_later_version
from swarmlab.laboratory.ab.summary import join_texts
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.runs import Arm, RunResult
from swarmlab.plugin_host.discovery.loading import is_file, load_installed, to_plugin_name

#: Values of `UntestedCode.code`.
IDLE_HOOK, UNKNOWN_NAME, NO_EVENTS, NO_SERVICES = "idle_hook", "unknown_name", "no_events", "no_services"
IDLE_MOVER, REFUSED_MOVES = "idle_mover", "refused_moves"
#: {code: why no task can move}
_NO_MOVES = {
    NO_EVENTS: "no node fails or joins in this workload",
    NO_SERVICES: "this workload has no services, whose replicas alone can move",
}
#: {hook: what it did if it never acted}
_NO_EFFECT = {
    "score": "preferred no node to another",
    "swarmlab_filter": "refused no node",
    "swarmlab_score": "preferred no node to another",
    "swarmlab_affinity": "gave no service a term",
    "swarmlab_rebalance": "proposed no move",
    "swarmlab_scale_down": "chose no replica in a scale-down",
    "swarmlab_limit": "set no limit",
    "swarmlab_gang": "named no gang",
    "swarmlab_cost": "gave no cost",
}
#: Most names in a sentence that the workload lacks.
_MAX_NAMES = 2


def find_untested(plan: TrialPlan, baseline: Arm, candidate: Arm, runs: RunPairs) -> tuple[UntestedCode, ...]:
    """Return the plugins and the strategy that set the arms apart, and have acted or moved a task at no seed."""
    if not runs or not all(new.reasons for _, new in runs):
        return ()
    old, new = zip(*runs, strict=True)
    if baseline.ref != candidate.ref and not plan.missing:
        names = _name_files(candidate, new[0])
        # A hook that only the old version uses is a lost effect.
        idle = names.difference(plugin for plugin, _ in count_effective(old))
    else:
        additions, reconfigured = _name_additions(candidate, baseline, new[0]), _name_reconfigured(candidate, baseline)
        names, idle = additions | reconfigured, additions | reconfigured.intersection(_find_idle(old))
    found = list(_list_idle_plugins(idle, new))
    # `_list_idle_strategies` compares the strategies themselves.
    movers = names.difference(plan.movers.values(), (one.owner for one in found))
    found += _list_idle_movers(movers, new, old)
    if not names and (baseline.strategy, baseline.rebalance) == (candidate.strategy, candidate.rebalance):
        removed = _name_additions(baseline, candidate, old[0])
        found += _list_idle_plugins(removed, old)
        found += _list_idle_movers(removed.difference(_find_idle(old)), old, ())
    if not is_later_version(baseline, candidate):  # `judge_version` has a stricter rule.
        found += [one for one in list_idle_costs(runs) if all(one.owner != other.owner for other in found)]
    return (*found, *_list_idle_strategies(plan, baseline, candidate, runs))


def lacks_occasion_to_move(comparison: Comparison) -> bool:
    """Return whether the workload explains why no task has moved, so that no guard or setting needs a note."""
    return any(one.code in _NO_MOVES for one in comparison.untested)


def _name_files(arm: Arm, run: RunResult) -> set[str]:
    """Return the names of the plugins that the arm was given, and that of its strategy if it is a file."""
    names = set(map(to_plugin_name, arm.plugins))
    return names | {run.reasons.strategy} if run.reasons and is_file(arm.strategy) else names


def _name_additions(arm: Arm, other: Arm, run: RunResult) -> set[str]:
    """Return the names of the arm's plugins and strategy that the other arm lacks."""
    shared = {to_plugin_name(spec) for spec in arm.plugins if spec in other.plugins}
    if run.reasons and arm.strategy == other.strategy:
        shared.add(run.reasons.strategy)
    return _name_files(arm, run) - shared


def _name_reconfigured(arm: Arm, other: Arm) -> set[str]:
    """Return the names of the arm's plugins whose options differ in the other arm."""
    differences = set(arm.parameters.items()) ^ set(other.parameters.items())
    owners = {key.partition(".")[0] for key, _ in differences if "." in key}
    return owners.intersection(map(to_plugin_name, arm.plugins))


def _find_idle(runs: Sequence[RunResult]) -> dict[str, tuple[str, ...]]:
    """Return {plugin: its deciding hooks} for the plugins that are idle in all runs."""
    first, *others = (run.reasons.idle_plugins if run.reasons else {} for run in runs)
    return {plugin: hooks for plugin, hooks in first.items() if all(plugin in other for other in others)}


def _list_idle_plugins(names: Collection[str], runs: Sequence[RunResult]) -> Iterator[UntestedCode]:
    for plugin, hooks in sorted(_find_idle(runs).items()):
        if plugin not in names:
            continue
        code, reason = IDLE_HOOK, join_texts([f"{hook} {_NO_EFFECT[hook]}" for hook in hooks])
        no_moves = _explain_no_moves(runs) if "swarmlab_rebalance" in hooks else ""
        if unknown := _list_unknown_names(plugin, runs):
            code = UNKNOWN_NAME
            reason += f", and this workload lacks {join_texts(unknown[:_MAX_NAMES])}"
        elif no_moves:
            code = no_moves
            reason += f", and {_NO_MOVES[code]}"
        yield UntestedCode(code=code, owner=plugin, hooks=hooks, reason=reason)


def _list_unknown_names(plugin: str, runs: Sequence[RunResult]) -> list[str]:
    """Return the labels, services and nodes that the plugin names, and that no run has."""
    first, *others = (run.reasons.unknown_names.get(plugin, ()) if run.reasons else () for run in runs)
    return [name for name in first if all(name in other for other in others)]


def _list_idle_movers(
    names: Collection[str], runs: Sequence[RunResult], others: Sequence[RunResult]
) -> Iterator[UntestedCode]:
    """Yield those of the names that can move tasks in `runs`, and have moved none there or in the other arm."""
    for name in runs[0].reasons.movers if runs[0].reasons else ():
        if name in names and not any(_has_moved(name, run) for run in (*runs, *others)):
            yield _explain_idle_mover(name, runs)


def _list_idle_strategies(plan: TrialPlan, baseline: Arm, candidate: Arm, runs: RunPairs) -> Iterator[UntestedCode]:
    """Yield the strategy whose moves set the arms apart, if it has made none."""
    old, new = zip(*runs, strict=True)
    earlier = plan.movers.get(baseline.name, "")
    if mover := plan.movers.get(candidate.name):
        if _describe_mover(plan, baseline, old[0]) == _describe_mover(plan, candidate, new[0]):
            return
        # Another version of the same class may have another name.
        is_same_class = (baseline.rebalance or baseline.strategy) == (candidate.rebalance or candidate.strategy)
        has_moved_before = is_same_class and any(_has_moved(earlier or mover, run) for run in old)
        if not has_moved_before and not any(_has_moved(mover, run) for run in new):
            yield _explain_idle_mover(mover, new)
    elif earlier and _explain_no_moves(new) == NO_EVENTS and not any(_has_moved(earlier, run) for run in old):
        yield UntestedCode(code=NO_EVENTS, owner=earlier, reason=_NO_MOVES[NO_EVENTS])


def _has_moved(mover: str, run: RunResult) -> bool:
    """Return whether a move of this strategy or plugin has begun."""
    accepted = run.reasons.accepted_movers if run.reasons else None
    has_moves = bool(run.metrics.get("moves")) or run.held_back.is_cut_off
    if accepted is None:
        return has_moves
    return mover in accepted and (has_moves or run.run.warmup > 0)  # The metric lacks the moves of the warm-up.


def _explain_idle_mover(mover: str, runs: Sequence[RunResult]) -> UntestedCode:
    """Return why a strategy or plugin has moved no task in these runs."""
    refusals: dict[str, str] = {}
    for run in runs:
        refusals = {**(run.reasons.movers.get(mover, {}) if run.reasons else {}), **refusals}
    if refusals:
        # The rest of a reason is a remedy with the flags of a live cluster.
        causes = {code: reason.partition("; ")[0] for code, reason in sorted(refusals.items())}
        guards = join_texts([f"the guard {code!r} ({cause})" for code, cause in causes.items()])
        return UntestedCode(code=REFUSED_MOVES, owner=mover, reason=f"they were refused by {guards}")
    if code := _explain_no_moves(runs):
        return UntestedCode(code=code, owner=mover, reason=_NO_MOVES[code])
    return UntestedCode(code=IDLE_MOVER, owner=mover, reason="it made none at any seed")


def _describe_mover(plan: TrialPlan, arm: Arm, run: RunResult) -> object:
    """Return a value that is equal for arms whose strategies move tasks with the same code and settings."""
    if arm.name not in plan.movers:
        return None
    spec = arm.rebalance or arm.strategy
    if spec != arm.strategy and run.reasons:
        own = set(run.reasons.mover_parameters)
    else:
        own = {key for key in arm.parameters if "." not in key}
    prefixes = SETTING_PREFIX, f"{plan.movers[arm.name]}."
    settings = {key: value for key, value in arm.parameters.items() if key in own or key.startswith(prefixes)}
    is_built_in = spec in load_installed(shipped=True).strategies
    return spec, settings, "" if is_built_in or plan.missing else arm.ref


def _explain_no_moves(runs: Sequence[RunResult]) -> str:
    """Return the code of the reason why the workload gives no occasion for a move; empty if it may give one."""
    reasons = [run.reasons for run in runs if run.reasons]
    if not any(one.has_replicas for one in reasons):
        return NO_SERVICES
    if any(note.code == "hidden-move" for run in runs for note in run.held_back.standstill_notes):
        return ""  # That note names the guard which hides a move.
    return NO_EVENTS if all(one.only_deploys for one in reasons) else ""
