"""Converts the flags of `ab` to arms, and to the plans of their comparisons."""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.laboratory.ab.sweeps import SweptWorkload, parameter_points
from swarmlab.cli.parser import limits_of
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import labels
from swarmlab.laboratory.ab.planning import ConflictingSettings, TrialRequest, create_plan, prepare_arms
from swarmlab.laboratory.ab.platform_choice import choose_baseline, find_platform
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.measures import ESTIMATES
from swarmlab.laboratory.experiment.runs import NO_COST, WITHOUT_ESTIMATES, Arm, Run
from swarmlab.laboratory.traces.sources import is_scenario, open_machines, open_trace

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.versions import CodeVersion


def create_plans(
    options: argparse.Namespace, workloads: Sequence[SweptWorkload]
) -> "tuple[list[TrialPlan], dict[str, CodeVersion]]":
    """Return a plan for each workload, and {arm: its commit}. Invalid arms and inputs raise now, before any run."""
    platforms = [
        find_platform(options.platform or "", one.workload, one.cluster or options.baseline_cluster or "")
        for one in workloads
    ]
    is_explicit = any((options.metric, options.gate, options.baseline_ref, options.candidate_ref))
    baseline, *rivals = _baselines(
        options, choose_baseline(platforms, is_explicit=is_explicit and not options.platform)
    )
    if rivals and baseline.ref:
        raise UsageError(f"--baseline-ref with {1 + len(rivals)} baselines, wanted: one", "swarmlab ab")
    missing = ""
    if options.allow_new:
        version = _check_out(baseline.ref, has_working_copy=not options.candidate_ref)
        missing = version.find_missing(baseline, limits_of(options))
    given = [replace(baseline, ref="") if missing else baseline, *rivals, *_candidates(baseline, options)]
    refs = {arm.ref for arm in given}
    versions = {ref: _check_out(ref, has_working_copy="" in refs) for ref in sorted(refs) if ref}
    arms, traits = prepare_arms(
        given, labels("--set", options.set), limits_of(options), [one.workload for one in workloads], versions=versions
    )
    requests = [
        replace(_to_request(options, one), platform=platform, baseline_count=1 + len(rivals))
        for one, platform in zip(workloads, platforms, strict=True)
    ]
    try:
        plans = [replace(create_plan(one, arms, traits), missing=missing) for one in requests]
    except ConflictingSettings as error:
        raise UsageError(str(error), "swarmlab ab") from error
    for plan in plans[1:]:
        _check_input(Arm(strategy="").run(plan.setting, plan.first_seed))
    return plans, {arm.name: versions[arm.ref] for arm in arms if arm.ref}


def _check_input(setting: Run) -> None:
    """Raise the error of a workload or cluster now, not after the comparisons on earlier ones."""
    if is_scenario(setting.workload):
        from swarmlab.sim import load_scenario

        load_scenario(Path(setting.workload))
    else:
        open_trace(setting.workload, cluster=setting.cluster)
    if setting.cluster:
        open_machines(setting.cluster)


def _to_request(options: argparse.Namespace, swept: SweptWorkload) -> TrialRequest:
    is_for_programs = options.results or options.json or options.csv or options.output not in ("table", "wide")
    is_named = any(name in text for text in (*options.metric, *options.gate) for name in ESTIMATES)
    return TrialRequest(
        setting=Run(
            cluster=swept.cluster,
            workload=swept.workload,
            strategy="",
            warmup=api.Duration(options.warmup or 0),
            horizon=api.Duration(options.horizon or 0),
            preemption_cost=options.preemption_cost or NO_COST,
            checkpoint=api.Duration(options.checkpoint or 0),
            move_time=api.Duration(options.move_time or 0),
            platform=options.platform or "",
            limits=limits_of(options),
            metrics=() if (is_for_programs or is_named) and not options.skip_estimates else WITHOUT_ESTIMATES,
        ),
        metrics=tuple(options.metric),
        gates=tuple(options.gate),
        floor=options.floor,
        confidence=options.confidence,
        seeds=options.seeds,
        windows=options.windows,
        first_seed=options.first_seed,
        all_seeds=bool(options.all_seeds),
        accepts_metrics=bool(options.accept_metrics),
    )


def _baselines(options: argparse.Namespace, default: str) -> list[Arm]:
    return [
        Arm(
            strategy=strategy,
            rebalance=rebalance,
            parameters={**labels("--set", options.set), **labels("--baseline-set", options.baseline_set)},
            plugins=(*options.plugin, *options.baseline_plugin),
            queue=queue,
            cluster=options.baseline_cluster or "",
            ref=options.baseline_ref or "",
        )
        for strategy in dict.fromkeys(options.baseline or [default])
        for rebalance in dict.fromkeys(options.baseline_rebalance or [options.rebalance or ""])
        for queue in dict.fromkeys(options.baseline_queue or [options.queue or ""])
    ]


def _check_out(ref: str, *, has_working_copy: bool) -> "CodeVersion":
    from swarmlab.laboratory.experiment.versions import check_out

    return check_out(ref, lambda text: print(text, file=sys.stderr), has_working_copy=has_working_copy)


def _candidates(baseline: Arm, options: argparse.Namespace) -> list[Arm]:
    """Return the candidates. Without --candidate, they have the strategy of the first baseline."""
    common = labels("--set", options.set)
    return [
        Arm(
            strategy=strategy,
            rebalance=rebalance,
            parameters={**common, **labels("--candidate-set", options.candidate_set), **point},
            plugins=(*options.plugin, *options.candidate_plugin),
            queue=queue,
            cluster=cluster,
            ref=options.candidate_ref or "",
        )
        for strategy in options.candidate or [baseline.strategy]
        for rebalance in options.candidate_rebalance or [options.rebalance or ""]
        for queue in options.candidate_queue or [options.queue or ""]
        for cluster in options.candidate_cluster or [""]
        for point in parameter_points(options)
    ]
