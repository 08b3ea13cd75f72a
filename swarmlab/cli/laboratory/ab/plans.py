"""Converts the flags of `ab` to the plans of its comparisons."""

import argparse
from collections.abc import Sequence
from functools import partial

from swarmlab.cli.laboratory.ab.sweeps import SweptWorkload, parameter_points
from swarmlab.cli.output.formats import print_line
from swarmlab.cli.parser import call_with_flags, limits_of, needs_estimates
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import labels
from swarmlab.laboratory.ab.existing_code import ExistingCodeTest, plan_existing_code
from swarmlab.laboratory.ab.planning import Experiment, plan_experiment
from swarmlab.laboratory.ab.request import ArmChoices, TrialRequest
from swarmlab.laboratory.experiment.conditions import ConflictingSettings, ExperimentInputs
from swarmlab.laboratory.experiment.runs import Arm


def create_plans(
    options: argparse.Namespace, workloads: Sequence[SweptWorkload]
) -> tuple[Experiment, ExistingCodeTest | None]:
    """Return a plan for each workload, and the further test of --allow-new. Invalid arms and inputs raise now."""
    say = partial(print_line, error=True)
    try:
        request = _to_request(options, workloads)
        experiment = plan_experiment(request, say)
        return experiment, plan_existing_code(request, experiment)
    except ConflictingSettings as error:
        raise UsageError(str(error), "swarmlab ab") from error


def _to_request(options: argparse.Namespace, workloads: Sequence[SweptWorkload]) -> TrialRequest:
    to_inputs = partial(call_with_flags, ExperimentInputs, options, limits=limits_of(options))
    candidate_parameters = labels("--candidate-set", options.candidate_set)
    return TrialRequest(
        inputs=[to_inputs(workload=one.workload, cluster=one.cluster) for one in workloads],
        shared=Arm(
            strategy="",
            rebalance=options.rebalance or "",
            queue=options.queue or "",
            plugins=tuple(options.plugin),
            parameters=labels("--set", options.set),
        ),
        baselines=ArmChoices(
            strategies=options.baseline or (),
            rebalancers=options.baseline_rebalance or (),
            queues=options.baseline_queue or (),
            clusters=[options.baseline_cluster or ""],
            parameter_sets=[labels("--baseline-set", options.baseline_set)],
            plugins=options.baseline_plugin,
            ref=options.baseline_ref or "",
        ),
        candidates=ArmChoices(
            strategies=options.candidate,
            rebalancers=options.candidate_rebalance,
            queues=options.candidate_queue,
            clusters=options.candidate_cluster,
            parameter_sets=[{**candidate_parameters, **point} for point in parameter_points(options)],
            plugins=options.candidate_plugin,
            ref=options.candidate_ref or "",
        ),
        allows_new=bool(options.allow_new),
        seeds=options.seeds,
        windows=options.windows,
        first_seed=options.first_seed,
        all_seeds=bool(options.all_seeds),
        metrics=options.metric,
        gates=options.gate,
        floor=options.floor,
        confidence=options.confidence,
        accepts_metrics=bool(options.accept_metrics),
        has_estimates=needs_estimates(options, writes_data=bool(options.json or options.csv)),
    )
