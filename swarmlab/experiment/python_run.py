"""Runs a workload from Python, in the caller's process: for notebooks, scripts and debuggers."""

import os
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.experiment.runs import CandidateLimits, Run, RunResult
from swarmlab.experiment.simulate import simulate
from swarmlab.plugin import ClusterView, Group, NodeTable, Scores, Strategy
from swarmlab.plugin.validation import validate_strategy_class

#: The method `score` of a strategy, as a function.
ScoreFunction = Callable[[Group, NodeTable, ClusterView], Scores | None]


def run_workload(
    workload: str | os.PathLike[str],
    cluster: str = "",
    strategy: str | type[Strategy] | ScoreFunction = "spread",
    *,
    parameters: Mapping[str, Any] | None = None,
    plugins: Sequence[str] = (),
    seed: int = 0,
    warmup: str = "0",
    horizon: str = "0",
) -> RunResult:
    """Return the result of `swarmlab sim run` with these flags: its `metrics`, `notes`, and a row for each of `jobs`.

    `strategy` is a name, a class, or a function `score(group, nodes, view)`. `parameters` are the values of `--set`.

    Raises:
        NotFound: A file does not exist.
        InvalidSpec: The workload or the cluster is invalid, or they do not fit together.
        PluginError: The strategy is invalid, or has raised an exception, which is the cause of this one.
    """
    chosen = strategy if isinstance(strategy, str) else _to_class(strategy)
    run = Run(
        workload=os.fspath(workload),
        cluster=cluster,
        strategy=chosen if isinstance(chosen, str) else chosen.name,
        parameters={name: str(value) for name, value in (parameters or {}).items()},
        plugins=tuple(plugins),
        seed=seed,
        warmup=parse_duration(warmup),
        horizon=parse_duration(horizon),
        limits=CandidateLimits(in_process=True),
    )
    return simulate(run, strategy=None if isinstance(chosen, str) else chosen)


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
