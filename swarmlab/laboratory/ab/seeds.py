"""Chooses the seeds of an A/B test, and finds what varies with them: generated tasks, files, windows or nothing."""

from msgspec.structs import replace

from swarmlab.laboratory.ab.request import TrialRequest
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.conditions import ConflictingSettings
from swarmlab.laboratory.experiment.instances import find_instances, to_first_instance
from swarmlab.laboratory.experiment.runs import SEED
from swarmlab.laboratory.traces.sources import is_recorded, window_length

SEEDS = 30


def with_seeds(plan: TrialPlan, request: TrialRequest) -> TrialPlan:
    """Return the plan with its seeds. Raises InvalidSpec and NotFound."""
    setting = plan.setting
    texts = [setting.workload, *(arm.cluster or setting.cluster for arm in plan.arms)]
    first_seed = 1 if request.first_seed is None else request.first_seed
    plan = replace(plan, seeds=request.seeds or SEEDS, first_seed=first_seed, early=not request.all_seeds)
    is_generated = not SEED.search(setting.workload) and not is_recorded(setting.workload)
    if request.windows:
        if any(SEED.search(text) for text in texts):
            raise ConflictingSettings("--windows and {seed} cannot be combined: a seed has either a window or a file")
        if is_generated:
            raise ConflictingSettings("--windows needs a --workload with recorded tasks; for others, use --seeds")
        window = window_length(setting.workload, request.windows, setting.cluster)
        return replace(plan, seeds=request.windows, window=window, early=False)  # The first ones are no random sample.
    instances = find_instances(texts, request.first_seed, request.seeds, may_repeat=is_generated)
    if instances is None:
        return replace(plan, same_tasks=not is_generated and is_recorded(to_first_instance(setting.workload)))
    seeds, notes = instances.seeds, []
    if instances.unused:
        notes.append(f"Only the seeds {seeds[0]} to {seeds[-1]} ran; others have files, too")
    if len(seeds) > 1 and not instances.is_varied:
        notes.append(f"The files of all {len(seeds)} seeds are identical, so they count as one instance")
    plan = replace(plan, first_seed=seeds[0], seeds=len(seeds), notes=(*notes, *plan.notes))
    if instances.is_varied:
        return replace(plan, has_instances=True, early=False)
    return replace(plan, same_tasks=not is_generated)
