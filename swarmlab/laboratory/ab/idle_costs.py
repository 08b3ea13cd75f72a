"""Finds the changed cost functions that no strategy minimizes. The runs cannot show what such a change does."""

from swarmlab.laboratory.ab.caveats import RunPairs
from swarmlab.laboratory.ab.comparison import UntestedCode
from swarmlab.laboratory.experiment.meters.measures import GOAL_COST
from swarmlab.laboratory.experiment.runs import COST, RunResult

#: A value of `UntestedCode.code`.
IDLE_COST = "idle_cost"


def list_idle_costs(runs: RunPairs) -> list[UntestedCode]:
    """Return the cost functions whose values differ between the arms, if no strategy minimizes them."""
    if not _are_costs_idle(runs):
        return []
    edited = list_edited_costs(runs)
    if not any(_has_other_values(old, new, is_edited=bool(edited)) for old, new in runs):
        return []
    plugins = edited or sorted(runs[0][1].definitions.costs)  # A data file may have changed.
    reason = "no strategy minimizes it"
    return [UntestedCode(code=IDLE_COST, owner=plugin, hooks=(COST,), reason=reason) for plugin in plugins]


def list_edited_costs(runs: RunPairs) -> list[str]:
    """Return the plugins whose cost functions differ in code or options, if no strategy minimizes them."""
    if not _are_costs_idle(runs):
        return []
    old, new = (run.definitions.costs for run in runs[0])
    return sorted({plugin for plugin, _ in old.items() ^ new.items()})


def _are_costs_idle(runs: RunPairs) -> bool:
    if not runs or not all(run.reasons and run.reasons.definitions for run in runs[0]):
        return False
    return not any(run.definitions.has_read_costs for pair in runs for run in pair)


def _has_other_values(old: RunResult, new: RunResult, *, is_edited: bool) -> bool:
    """Return whether the arms give one placement different costs. Without a shared copy, only their metrics tell."""
    if bool(old.definitions.costs) != bool(new.definitions.costs):
        return True
    if GOAL_COST in (*old.definitions.redefined, *new.definitions.redefined):
        return True
    is_stateful = GOAL_COST in (*new.run.stateful_measures, *new.definitions.failed)
    if COST in new.run.shared_hooks and not is_stateful:
        return False
    is_comparable = is_edited or old.log_sha256 == new.log_sha256
    return is_comparable and old.metrics.get(GOAL_COST) != new.metrics.get(GOAL_COST)
