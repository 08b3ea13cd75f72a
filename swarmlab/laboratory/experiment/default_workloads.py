"""Completes the workload of an experiment: the default one for its arms, or a pool for their queues."""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.experiment.conditions import ConflictingSettings, ExperimentInputs
from swarmlab.laboratory.experiment.instances import to_first_instance
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.runs import JOB_CLUSTER, JOB_WORKLOAD
from swarmlab.laboratory.traces.sources import as_pool, open_trace
from swarmlab.laboratory.traces.steps.task_jobs import TO_JOBS, is_task_list

#: Default cluster and workload: tasks of mixed sizes for ten minutes, which reserve two thirds of the CPUs.
#: On a full cluster, chance moves the pending times so much that most comparisons stay inconclusive.
CLUSTER = "26x8cpu/32GiB"
WORKLOAD = "poisson:rate=1/s,span=10m,lifetime=exponential:2m,cpu=choice:0.5:1:2,memory=choice:1GiB:2GiB:8GiB"
#: Default workload for rebalancers: services of unlike sizes on nodes that fail and return.
MOVE_WORKLOAD = (
    "services:count=6,replicas=choice:3:6:12,cpu=choice:0.5:1 | machines:6x16cpu/64GiB"
    " | failures:mtbf=3h,mttr=5m,span=3h"
)
#: It leaves time for the moves after the last return.
MOVE_HORIZON = api.Duration(4 * api.HOUR)
#: Default cluster and workload for strategies that plan batches: services that arrive together, and just fit.
BATCH_CLUSTER = "13x8cpu/32GiB"
BATCH_WORKLOAD = "services:count=40,replicas=1,cpu=choice:0.5:1:2:2:6,memory=choice:1GiB:2GiB:4GiB"
#: Default workload for both: services of mixed sizes that arrive together, on unequal nodes that fail and return.
MIXED_WORKLOAD = (
    "services:count=12,replicas=choice:1:2:3,cpu=choice:0.25:0.5:1:2,memory=choice:256MiB:1GiB:4GiB"
    " | machines:3x8cpu/32GiB+3x16cpu/64GiB | failures:mtbf=3h,mttr=5m,span=3h"
)


def with_workload(inputs: ExperimentInputs, arms: Sequence[LoadedArm]) -> ExperimentInputs:
    """Return the inputs with a workload on which the arms can show what they do. Raises ConflictingSettings."""
    has_queue = any(one.arm.queue for one in arms)
    if inputs.workload:
        has_cluster = inputs.cluster or all(one.arm.cluster for one in arms)
        if has_queue and not has_cluster:  # Also for an arm without a queue, so that all have the same machines.
            return replace(inputs, workload=_as_pool(inputs.workload))
        return inputs
    has_mover = any(one.moves_tasks or one.settings for one in arms)
    if not (has_queue or has_mover or any(one.plans_batches for one in arms)):
        return replace(inputs, cluster=inputs.cluster or CLUSTER, workload=WORKLOAD)
    if inputs.cluster:  # The other default workloads are made for their nodes.
        raise ConflictingSettings("--cluster needs --workload if an arm has a queue, moves tasks or plans batches")
    if has_queue:
        return replace(inputs, cluster=JOB_CLUSTER, workload=JOB_WORKLOAD)
    if has_mover:
        has_planner = any(one.plans_batches and not one.moves_tasks for one in arms)
        workload = MIXED_WORKLOAD if has_planner else MOVE_WORKLOAD
        return replace(inputs, workload=workload, horizon=inputs.horizon or MOVE_HORIZON)
    return replace(inputs, cluster=BATCH_CLUSTER, workload=BATCH_WORKLOAD)


def with_jobs_for_all(inputs: ExperimentInputs, arms: Sequence[LoadedArm]) -> ExperimentInputs:
    """Return the inputs with a task list as jobs, if otherwise only some arms would run it so."""
    needs_jobs = [bool(one.arm.queue) or one.has_speeds for one in arms]
    if all(needs_jobs) or not any(needs_jobs):
        return inputs
    try:
        cluster = to_first_instance(inputs.cluster or arms[0].arm.cluster)
        trace = open_trace(to_first_instance(inputs.workload), cluster=cluster)
    except api.NotFound, api.InvalidSpec:
        return inputs  # Its first run reports that, with the exit code of a failed run.
    return replace(inputs, workload=f"{inputs.workload} | {TO_JOBS}") if is_task_list(trace) else inputs


def _as_pool(workload: str) -> str:
    """Return `as_pool` of a workload that may have `{seed}`, whose format only an instance shows."""
    example = to_first_instance(workload)
    is_log = example != workload and as_pool(example) != example
    return as_pool(f"swf:{workload.removeprefix('swf:')}" if is_log else workload)
