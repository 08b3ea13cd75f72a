"""Runs a workload on a simulated cluster, and measures it."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path

from msgspec.structs import replace

from swarmlab.framework.output_files import OutputTarget, open_output
from swarmlab.laboratory.experiment.execution.candidate_process import are_built_in
from swarmlab.laboratory.experiment.meters.decision_log import DecisionLog
from swarmlab.laboratory.experiment.meters.run_metrics import ClusterSample
from swarmlab.laboratory.experiment.named_strategies import list_scenario_strategies, list_trace_strategies
from swarmlab.laboratory.experiment.players.player import RunObserver
from swarmlab.laboratory.experiment.resolve import resolve_run
from swarmlab.laboratory.experiment.run_host import list_specs, open_host
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.experiment.scenario_run import simulate_scenario
from swarmlab.laboratory.experiment.trace_preparation import prepare_trace
from swarmlab.laboratory.experiment.trace_run import RunCallbacks, TraceRun
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.job_logs.log_beginning import earlier_period
from swarmlab.laboratory.traces.sources import as_pool, is_scenario, open_trace, with_cluster
from swarmlab.laboratory.traces.trace import report_notes, to_input_notes
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.loading import Catalog
from swarmlab.plugin_host.host import Host


def simulate(
    run: Run,
    *,
    log: OutputTarget | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    strategy: type[Strategy] | None = None,
    queue: object = None,
    own: Catalog | None = None,
    trace: Trace | None = None,
    on_end: Callable[[], None] = lambda: None,
    spool: Path | None = None,
) -> RunResult:
    """Run a workload or scenario, and return its metrics.

    Args:
        run: Settings of the run.
        log: File for the decision log, one JSON object per line; a suffix such as ".gz" or ".zst" compresses it.
        progress: Called with the completed share of the virtual time, or with that of the started jobs.
        watch: Called with the cluster and the duration of the run before it begins. It must not change the cluster.
        strategy: A class that replaces the strategy which `run` names.
        queue: A plugin that replaces the queue which `run` names.
        own: Strategies and plugins of the caller, which `run` may name.
        trace: The workload which `run` names, if it is loaded already.
        on_end: Called whenever the cluster may have its final placement. While tasks wait, further calls may follow.
        spool: An empty directory that has the period tables instead of memory. It must last while they are needed.

    Raises:
        LimitExceeded: A strategy or plugin reached one of `run.limits`. It ended with its process.
        Unsupported: The run must be confined, but the system cannot do that.
        NotFound: A file does not exist.
        InvalidSpec: The workload or the cluster is invalid, or they do not fit together.
        PluginError: The strategy is unknown or has returned an invalid result.
        Interrupted: The user pressed Ctrl-C. The exception has the result so far.
    """
    with open_run(run, strategy, queue, own, trace) as (resolved, host, loaded):
        return simulate_with_host(
            resolved, host, log=log, progress=progress, watch=watch, trace=loaded, on_end=on_end, spool=spool
        )


def simulate_with_host(
    run: Run,
    host: Host,
    *,
    log: OutputTarget | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    trace: Trace | None = None,
    on_end: Callable[[], None] = lambda: None,
    spool: Path | None = None,
) -> RunResult:
    """Do what `simulate` does, with strategies and plugins that are loaded already."""
    if is_scenario(run.workload):
        result, _ = simulate_scenario(run, host, log, progress, watch, spool=spool)
        on_end()
        return result
    if trace is None:
        trace = _open_workload(run)
    trace, notes = with_cluster(trace, run.cluster, run.seed)
    notes = [*report_notes(trace.about), *notes]
    return simulate_trace(
        run, trace, host, log=log, progress=progress, watch=watch, notes=notes, on_end=on_end, spool=spool
    )


@contextmanager
def open_run(
    run: Run,
    strategy: type[Strategy] | None = None,
    queue: object = None,
    own: Catalog | None = None,
    trace: Trace | None = None,
    *,
    of_scenario: bool = False,
) -> Iterator[tuple[Run, Host, Trace | None]]:
    """Yield the run with its resolved conditions, its host, and its workload unless that is a scenario.

    `of_scenario`: it is one, whatever its file looks like. The other arguments are as for `simulate`.
    """
    with open_host(run, strategy, queue, own) as host:
        resolved = resolve_run(run, host)
        if of_scenario or is_scenario(run.workload):
            named = list_scenario_strategies(run.workload)
        else:
            trace = _open_workload(run) if trace is None else trace
            named = list_trace_strategies(trace)
        resolved = replace(resolved, named_strategies=named)
        lacks_strategies = named and are_built_in(list_specs(run))
        if resolved.parameters == run.parameters and not lacks_strategies:
            yield resolved, host, trace
            return
    with open_host(resolved, strategy, queue, own) as host:
        yield resolved, host, trace


def _open_workload(run: Run) -> Trace:
    text = as_pool(run.workload) if run.queue and not run.cluster else run.workload
    return open_trace(text, run.seed, cluster=run.cluster)


def simulate_trace(
    run: Run,
    trace: Trace,
    host: Host,
    *,
    log: OutputTarget | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    notes: Sequence[str] = (),
    on_sample: Callable[[ClusterSample], None] | None = None,
    on_end: Callable[[], None] = lambda: None,
    spool: Path | None = None,
) -> RunResult:
    """Run a loaded trace on its machines. Raises the same as `simulate`.

    `notes` become part of the result. `on_sample` is called with each sample of the cluster.
    `spool` is as for `simulate`.
    """
    run = resolve_run(run, host)
    earlier = earlier_period(trace)
    if 0 <= run.warmup < earlier:
        run = replace(run, warmup=earlier)
    prepared = prepare_trace(run, trace, host, to_input_notes(notes, trace))
    with nullcontext() if log is None else open_output(log) as file:
        decision_log = DecisionLog(file, run.warmup)
        callbacks = RunCallbacks(progress, watch, on_sample, on_end)
        return TraceRun(run, prepared, host, decision_log, callbacks, spool).play()
