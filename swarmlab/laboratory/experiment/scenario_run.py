"""Runs a scenario file, and measures it as a trace is measured."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from msgspec.structs import replace

from swarmlab.api.quantities import parse_duration
from swarmlab.control_plane.virtual.simulation import ObservedCluster, find_settings
from swarmlab.framework.output_files import OutputTarget
from swarmlab.laboratory.experiment.meters.job_outcomes import pending_share
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.meters.plugin_results import PluginMeter, with_decision
from swarmlab.laboratory.experiment.meters.run_metrics import RunMetrics
from swarmlab.laboratory.experiment.players.player import RunObserver, record_scene
from swarmlab.laboratory.experiment.players.trace_player import describe_waiting
from swarmlab.laboratory.experiment.run_checks import check_scenario, check_times
from swarmlab.laboratory.experiment.run_notes import list_move_notes, list_plugin_notes
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.traces.notes import NoteCode, to_notes
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.host import Host

if TYPE_CHECKING:
    from swarmlab.sim import ScenarioResult, SimCluster


def simulate_scenario(
    run: Run,
    host: Host,
    log: OutputTarget | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    *,
    every_plan: bool = False,
    spool: Path | None = None,
) -> tuple[RunResult, ScenarioResult]:
    """Run a scenario file, which has its own cluster and simulates each message. Return its metrics and its summary.

    `every_plan` is as for `RunMetrics`, the rest as for `simulate`.
    """
    from swarmlab.laboratory.experiment.meters.period_meter import PeriodMeter
    from swarmlab.laboratory.experiment.meters.scenario_meter import ScenarioMeter
    from swarmlab.laboratory.experiment.meters.task_periods import TaskPeriods
    from swarmlab.sim import Regret, load_scenario, play_scenario

    check_scenario(run, host)
    scenario = load_scenario(Path(run.workload))
    end = parse_duration(scenario.until)
    check_times(run, end)
    specs = [entry.spec(name).task for name, entry in scenario.services.items()]
    counts = np.array([entry.replicas for entry in scenario.services.values()], np.int64)
    observed: list[tuple[ObservedCluster, RunMetrics]] = []

    def follow(cluster: SimCluster) -> None:
        metrics = RunMetrics(run, cluster, specs, counts, end, every_plan=every_plan)
        cluster.subscribe(metrics.on_commit)
        cluster.on_power = metrics.on_power
        if run.period_tables:
            metrics.add(PeriodMeter(cluster, TaskPeriods(cluster, spool), spool))
        usage = ScenarioMeter(scenario, cluster, run.warmup) if scenario.has_usage else None
        if watch:
            watch(cluster, end)
        scene = record_scene(run, cluster, end, of_scenario=True)
        metrics.complete(usage, scene, PluginMeter(cluster, metrics.definitions))
        observed.append((cluster, metrics))

    try:
        summary = play_scenario(
            scenario,
            host,
            run.workload,
            run.decision_seed,
            log,
            progress=progress,
            follow=follow,
            settings=find_settings(run.parameters, host),
            warmup=run.warmup,
        )
    except LimitExceeded as error:
        raise with_decision(error, describe_waiting(observed[0][0])) from error
    if run.regret:
        summary = replace(summary, regret=Regret.of(run.regret, host.evaluator.proofs))
    [(cluster, metrics)] = observed
    metrics.mark_end()
    more = {"unmet": float(len(summary.failures)), "unfinished": pending_share(cluster.view.tasks())}
    notes = [*list_move_notes(summary.held_back), *to_notes(NoteCode.RUN, summary.failures)]
    result = metrics.read_averages(summary.log_sha256).with_metrics(more).with_notes(before=notes)
    result = replace(result, held_back=summary.held_back, strategy_expectations=summary.strategy_expectations)
    for period in Period:
        result = metrics.finish(result, period, cluster.elapsed)
    summary = replace(summary, notes=tuple(map(str, list_plugin_notes(host))))
    return metrics.with_estimates(result), summary
