"""Runs a workload from Python, in the caller's process: for notebooks, scripts and debuggers."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import check_duration_text, parse_long_duration
from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.laboratory.ab.trial_folder import load_runs
from swarmlab.laboratory.experiment.conditions import ExperimentInputs
from swarmlab.laboratory.experiment.run_host import check_move_settings
from swarmlab.laboratory.experiment.runs import (
    WITHOUT_ESTIMATES,
    Arm,
    CandidateLimits,
    RunResult,
    advise_on_speed,
    parse_preemption_cost,
)
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import ClusterView, Group, NodeTable, Scores, Turn
from swarmlab.plugin_host.discovery.loading import Catalog
from swarmlab.plugin_host.discovery.python_arguments import (
    PathArgument,
    StrategyArgument,
    name_plugins,
    to_path_text,
    to_queue,
    to_strategy,
)

__all__ = ["QueueFunction", "ScoreFunction", "load_runs", "run_workload"]

#: The method `score` of a strategy, as a function.
ScoreFunction = Callable[[Group, NodeTable, ClusterView], Scores | None]
#: The hook `swarmlab_schedule` without options.
QueueFunction = Callable[[Turn], None]


def run_workload(
    workload: PathArgument,
    cluster: PathArgument = "",
    strategy: StrategyArgument = "spread",
    *,
    rebalance: StrategyArgument | None = "",
    parameters: Mapping[str, Any] | None = None,
    plugins: object = (),
    queue: object = "",
    preemption_cost: str = "0",
    checkpoint: str = "0",
    move_time: str = "0",
    platform: str = "",
    seed: int = 0,
    warmup: str = "0",
    horizon: str = "0",
    skip_estimates: bool = False,
    period_tables: bool = False,
) -> RunResult:
    """Return the result of `swarmlab sim run` with these flags: its `metrics`, `notes`, `jobs`, `periods`, `users`.

    `strategy`, `rebalance`, `queue` and each of `plugins` is a name, a file, a class, an instance, a module or a
    function. A function stands for `Strategy.score`, `Strategy.rebalance`, `swarmlab_schedule`, or the hook that it is
    marked as. `parameters` are the values of `--set`. `period_tables` records `task_periods` and `node_periods`.

    Raises:
        NotFound: A file does not exist.
        InvalidSpec: The workload or the cluster is invalid, or they do not fit together.
        PluginError: The strategy is invalid, or has raised an exception, which is the cause of this one.
    """
    chosen = to_strategy(strategy)
    moving = (
        chosen
        if rebalance is strategy
        else to_strategy("" if rebalance is None else rebalance, "rebalance", "rebalance")
    )
    queue_name, queue_plugin = to_queue("" if queue is None else queue)
    specs, offers = name_plugins(plugins)
    durations = {"checkpoint": checkpoint, "move_time": move_time, "warmup": warmup, "horizon": horizon}
    inputs = to_inputs(workload, cluster, platform, preemption_cost, **durations)
    arm = Arm(
        strategy=chosen if isinstance(chosen, str) else chosen.name,
        rebalance=moving if isinstance(moving, str) else moving.name,
        parameters=to_parameters(parameters),
        plugins=specs,
        queue=queue_name,
    )
    run = replace(arm.run(inputs.to_setting(), seed), metrics=WITHOUT_ESTIMATES if skip_estimates else ())
    run = replace(run, period_tables=period_tables)
    if run.rebalance == run.strategy and not isinstance(moving, str) and moving is not chosen:
        raise api.InvalidSpec(f"strategy and rebalance both have the name {run.strategy!r}, wanted: different names")
    own = Catalog({} if isinstance(moving, str) else {moving.name: (moving, "")}, offers)
    placing = None if isinstance(chosen, str) else chosen
    check_move_settings(run, placing, queue_plugin, own)
    result = simulate(run, strategy=placing, queue=queue_plugin, own=own)
    for advice in advise_on_speed([result], "skip_estimates=True"):
        logging.getLogger(__name__).warning(advice)
    return result


def to_inputs(
    workload: PathArgument, cluster: PathArgument, platform: str, preemption_cost: str, **durations: str
) -> ExperimentInputs:
    """Return the inputs for these arguments of `run_workload` or `compare`. Raises InvalidSpec."""
    inputs = ExperimentInputs(
        workload=to_path_text(workload, "workload"),
        cluster=to_path_text(cluster or "", "cluster"),
        platform=platform,
        preemption_cost=parse_preemption_cost(check_duration_text(preemption_cost, "preemption_cost")),
        limits=CandidateLimits(in_process=True),
    )
    parsed = {name: parse_long_duration(check_duration_text(text, name)) for name, text in durations.items()}
    return replace(inputs, **parsed)


def to_parameters(given: Mapping[str, Any] | None) -> dict[str, str]:
    """Return parameters as `--set` has them."""
    return {name: _to_text(name, value) for name, value in (given or {}).items()}


def _to_text(name: str, value: object) -> str:
    return str(value).lower() if isinstance(value, bool) and name.startswith(SETTING_PREFIX) else str(value)
