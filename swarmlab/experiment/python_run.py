"""Runs a workload from Python, in the caller's process: for notebooks, scripts and debuggers."""

import os
from collections.abc import Callable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.experiment.ab.trial_folder import load_runs
from swarmlab.experiment.runs import CandidateLimits, Run, RunResult, parse_preemption_cost
from swarmlab.experiment.simulate import check_move_settings, simulate
from swarmlab.manager.move_obstacles import SETTING_PREFIX
from swarmlab.plugin import ClusterView, Group, NodeTable, Scores, Strategy, Turn, hookimpl
from swarmlab.plugin.hosting.hook_implementations import hooks_of
from swarmlab.plugin.hosting.validation import validate_strategy_class

__all__ = ["QueueFunction", "ScoreFunction", "load_runs", "run_workload"]

#: The method `score` of a strategy, as a function.
ScoreFunction = Callable[[Group, NodeTable, ClusterView], Scores | None]
#: The hook `swarmlab_schedule` without options, and the name that it has in results.
QueueFunction = Callable[[Turn], None]
_QUEUE_NAME = "function"


def run_workload(
    workload: str | os.PathLike[str],
    cluster: str = "",
    strategy: str | type[Strategy] | ScoreFunction = "spread",
    *,
    rebalance: str = "",
    parameters: Mapping[str, Any] | None = None,
    plugins: Sequence[str] = (),
    queue: str | type | QueueFunction | None = "",
    preemption_cost: str = "0",
    checkpoint: str = "0",
    move_time: str = "0",
    seed: int = 0,
    warmup: str = "0",
    horizon: str = "0",
) -> RunResult:
    """Return the result of `swarmlab sim run` with these flags: its `metrics`, `notes`, `jobs`, `periods`, `users`.

    `strategy` is a name, a class, or a function `score(group, nodes, view)`. `queue` is a name, a file, a
    function of a turn, or a class with the method `swarmlab_schedule`. `parameters` are the values of `--set`.
    `rebalance` is the name or file of the strategy that moves tasks.

    Raises:
        NotFound: A file does not exist.
        InvalidSpec: The workload or the cluster is invalid, or they do not fit together.
        PluginError: The strategy is invalid, or has raised an exception, which is the cause of this one.
    """
    queue = "" if queue is None else queue
    chosen = strategy if isinstance(strategy, str) else _to_class(strategy)
    run = Run(
        workload=os.fspath(workload),
        cluster=cluster,
        strategy=chosen if isinstance(chosen, str) else chosen.name,
        rebalance=rebalance,
        parameters={name: _to_text(name, value) for name, value in (parameters or {}).items()},
        plugins=tuple(plugins),
        queue=queue if isinstance(queue, str) else queue.__name__ if isinstance(queue, type) else _QUEUE_NAME,
        preemption_cost=parse_preemption_cost(preemption_cost),
        checkpoint=parse_duration(checkpoint),
        move_time=parse_duration(move_time),
        seed=seed,
        warmup=parse_duration(warmup),
        horizon=parse_duration(horizon),
        limits=CandidateLimits(in_process=True),
    )
    plugin = None if isinstance(queue, str) else _to_plugin(queue)
    own = None if isinstance(chosen, str) else chosen
    check_move_settings(run, own, plugin)
    return simulate(run, strategy=own, queue=plugin)


def _to_text(name: str, value: object) -> str:
    """Return a parameter as `--set` has it."""
    return str(value).lower() if isinstance(value, bool) and name.startswith(SETTING_PREFIX) else str(value)


def _to_plugin(given: type | QueueFunction) -> object:
    """Return a plugin with the function as its hook, or a new instance of the class. Its method needs no mark."""
    is_class = isinstance(given, type)
    if not callable(getattr(given, "swarmlab_schedule", None) if is_class else given):
        wanted = "a name, a file, a function (turn), or a class with the method swarmlab_schedule"
        raise api.InvalidSpec(f"queue is {given!r}, wanted: {wanted}")
    if isinstance(given, type) and "swarmlab_schedule" in hooks_of(given):
        return given
    function = given().swarmlab_schedule if isinstance(given, type) else given
    return SimpleNamespace(swarmlab_schedule=hookimpl(lambda turn: function(turn)), is_simulation_only=True)


def _to_class(given: type[Strategy] | ScoreFunction) -> type[Strategy]:
    """Return a valid class of a strategy, or one with the function as its `score`."""
    if isinstance(given, type):
        return validate_strategy_class(given, given.__name__)
    if not callable(given):
        raise api.InvalidSpec(f"strategy is {given!r}, wanted: a name, a class, or a function (group, nodes, view)")
    function = given

    class FunctionStrategy(Strategy):
        name = "function"

        def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores | None:
            return function(group, nodes, view)

    return FunctionStrategy
