"""Writes the `sim run` command that repeats a run of an A/B test."""

import shlex
from collections.abc import Iterator

from swarmlab.api.quantities import format_duration
from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.platforms.profiles import SWARMLAB
from swarmlab.laboratory.experiment.runs import OWN_FILES, Arm, Run
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.plugin_host.discovery.loading import to_plugin_name


def write_run_command(plan: TrialPlan, arm: Arm, seed: int, *, names_nodes: bool) -> str:
    """Return a line for a shell that makes the same decisions as this run. `names_nodes`: as in `RunReasons`."""
    run = arm.run(plan.setting_at(seed), seed)
    has_settings = any(key.startswith(SETTING_PREFIX) for key in arm.parameters)
    is_shared = has_settings and is_scenario(run.workload)  # See `check_move_settings`.
    flags = [
        ("--workload", run.workload),
        ("--cluster", run.cluster),
        ("--platform", SWARMLAB.name if is_shared else run.platform),
        ("--start", run.start if names_nodes else ""),
        ("--strategy", run.strategy),
        ("--rebalance", run.rebalance),
        ("--queue", run.queue),
        *(("--plugin", plugin) for plugin in run.plugins),
        *(("--set", setting) for setting in _list_settings(plan, arm, run)),
        *_list_limits(run),
        ("--seed", str(seed)),
    ]
    words = ["swarmlab", "sim", "run"]
    for flag, value in flags:
        if value:
            words += [flag, value]
    return shlex.join(words) + (f"  # in a checkout of {arm.ref}" if arm.ref else "")


def _list_settings(plan: TrialPlan, arm: Arm, run: Run) -> Iterator[str]:
    """Yield the values of `--set`, without those that only the rebalancers of other arms read."""
    has_such_options = any(f"{to_plugin_name(spec)}." == SETTING_PREFIX for spec in arm.plugins)
    reads_all = arm.name in plan.rebalancing_arms or has_such_options
    for key, value in arm.parameters.items():
        if reads_all or not key.startswith(SETTING_PREFIX) or is_scenario(run.workload):
            yield f"{key}={value}"


def _list_limits(run: Run) -> Iterator[tuple[str, str]]:
    """Yield the flags for the times and limits that differ from their defaults."""
    durations = {
        "--warmup": run.warmup,
        "--horizon": run.horizon,
        "--checkpoint": run.checkpoint,
        "--move-time": run.move_time,
        "--run-timeout": run.limits.run,
    }
    for flag, duration in durations.items():
        if duration:
            yield flag, format_duration(duration)
    if run.queue and any(run.preemption_cost):
        yield "--preemption-cost", ",".join(map(format_duration, run.preemption_cost))
    if run.limits.decision != OWN_FILES.decision:
        yield "--decision-timeout", format_duration(run.limits.decision)
    if run.limits.memory:
        yield "--memory-limit", str(run.limits.memory)
