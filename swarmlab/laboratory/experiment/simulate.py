"""Runs a workload on a simulated cluster, and measures it."""

import gzip
import hashlib
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.job_details import NODE_SHARES
from swarmlab.api.quantities import format_duration, parse_duration
from swarmlab.control_plane.virtual.move_obstacles import ObstacleCounter
from swarmlab.control_plane.virtual.proof_counts import ProofCounter
from swarmlab.control_plane.virtual.simulation import (
    ObservedCluster,
    find_settings,
)
from swarmlab.framework.component import derived_rng
from swarmlab.framework.component.virtual_time import EPOCH, encode_log_line
from swarmlab.framework.metrics.quality import percentile
from swarmlab.laboratory.experiment.job_metrics import (
    JOB_METRICS,
    count_waiting,
    job_metrics,
    job_results,
    user_metrics,
    user_results,
    with_plugin_metrics,
)
from swarmlab.laboratory.experiment.job_outcomes import class_results, pending_share, unfinished_metrics, unserved_share
from swarmlab.laboratory.experiment.platforms.profiles import choose_profile, places_as
from swarmlab.laboratory.experiment.players.admission import find_rejected
from swarmlab.laboratory.experiment.players.elastic_work import ElasticJobs
from swarmlab.laboratory.experiment.players.job_gate import describe_missing
from swarmlab.laboratory.experiment.players.player import PreparedTrace, RunObserver, WorkloadPlayer, create_player
from swarmlab.laboratory.experiment.players.started_tasks import find_started
from swarmlab.laboratory.experiment.players.trace_objects import node_of, task_spec
from swarmlab.laboratory.experiment.players.trace_player import LONG_QUEUE, REPORT_PERIOD, TracePlayer, describe_waiting
from swarmlab.laboratory.experiment.power.machine_labels import boot_time_of, check_machines, needs_meter
from swarmlab.laboratory.experiment.reason_recorder import to_pool_reasons
from swarmlab.laboratory.experiment.recorded_waits import recorded_wait_notes
from swarmlab.laboratory.experiment.repacking import empty_view
from swarmlab.laboratory.experiment.resolve import resolve_run
from swarmlab.laboratory.experiment.run_host import open_host
from swarmlab.laboratory.experiment.run_metrics import ClusterSample, RunMetrics
from swarmlab.laboratory.experiment.run_start import (
    SETTLING,
    describe_empty_start,
    describe_end,
    describe_placeless,
    describe_start,
    describe_unknown_start,
    is_static,
    keeps_nodes,
)
from swarmlab.laboratory.experiment.runs import Interrupted, Run, RunResult
from swarmlab.laboratory.traces import ENDLESS, MachineEvent, Trace, TraceMachine
from swarmlab.laboratory.traces.cluster_fit import describe_missing_load, fit_to_machines
from swarmlab.laboratory.traces.elastic_jobs import find_elastic_jobs
from swarmlab.laboratory.traces.job_shapes import shape_for_machines
from swarmlab.laboratory.traces.log_beginning import earlier_period
from swarmlab.laboratory.traces.machines import SLURM_SITE
from swarmlab.laboratory.traces.sources import as_pool, is_scenario, open_trace, with_cluster
from swarmlab.laboratory.traces.start_nodes import redeploy
from swarmlab.laboratory.traces.trace import (
    NO_JOB,
    ONLY_FOR_QUEUES,
    STACK_SERVICES,
    SkippedRows,
    amounts,
    describe_late_start,
    is_service,
    report_notes,
)
from swarmlab.laboratory.traces.usage_curves import NO_CURVE
from swarmlab.plugin import ClusterView, Group, Host, NodePeriod, Strategy
from swarmlab.plugin.hosting.circuit_breaker import LimitExceeded
from swarmlab.plugin.hosting.file_import import read_sources
from swarmlab.plugin.hosting.loading import (
    Catalog,
    is_file,
    split_spec,
    to_plugin_name,
)
from swarmlab.plugin.hosting.queues.job_placer import RunFacts
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.moves import MOVE_TIMEOUT

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.scene_observer import SceneObserver
    from swarmlab.sim import ScenarioResult, SimCluster


class DecisionLog:
    """Collects decisions, and writes them to `path` if given. The file is compressed if its name ends in ".gz"."""

    def __init__(self, path: Path | None = None, warmup: int = 0) -> None:
        self.obstacles = ObstacleCounter(warmup)
        self.proofs = ProofCounter()
        self._hash = hashlib.sha256()
        self._raw: IO[bytes] | None = None if path is None else path.open("wb")
        self._file = self._raw
        if self._raw is not None and path is not None and path.suffix == ".gz":
            # No name and time in the header, so that equal logs give equal files.
            self._file = gzip.GzipFile("", "wb", 6, self._raw, 0)  # type: ignore[assignment]
        #: {event: number of lines}
        self.counts: dict[str, int] = {}
        self._is_closed = False

    def __call__(self, at: api.Duration, component: str, event: str, fields: Mapping[str, Any]) -> None:
        """Add a line to the log, unless it is closed."""
        if self._is_closed:
            return
        self.counts[event] = self.counts.get(event, 0) + 1
        self.obstacles.on_record(at, event, fields)
        self.proofs.on_record(event, fields)
        line = encode_log_line(at, component, event, fields) + b"\n"
        self._hash.update(line)
        if self._file is not None:
            self._file.write(line)

    @property
    def sha256(self) -> str:
        """Hash of the uncompressed lines so far."""
        return self._hash.hexdigest()

    def close(self) -> None:
        """End the log, and close the file."""
        self._is_closed = True
        if self._file is not None and self._raw is not None:
            self._file.close()
            self._raw.close()


#: Default time between the last arrival and the end of a run, so that the last task can start.
AFTER = api.seconds(5)
#: Number of steps of the planned duration, each with a call of `progress`.
STEPS = 200
_USE_JOBS = "; with the transform `| jobs`, a run has each end at its time"


def simulate(
    run: Run,
    *,
    log: Path | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    strategy: type[Strategy] | None = None,
    queue: object = None,
    own: Catalog | None = None,
    trace: Trace | None = None,
    on_end: Callable[[], None] = lambda: None,
) -> RunResult:
    """Run a workload or scenario, and return its metrics.

    Args:
        run: Settings of the run.
        log: File for the decision log, one JSON object per line; compressed if its name ends in ".gz".
        progress: Called with the completed share of the virtual time, or with that of the started jobs.
        watch: Called with the cluster and the duration of the run before it begins. It must not change the cluster.
        strategy: A class that replaces the strategy which `run` names.
        queue: A plugin that replaces the queue which `run` names.
        own: Strategies and plugins of the caller, which `run` may name.
        trace: The workload which `run` names, if it is loaded already.
        on_end: Called while the cluster has its final placement. To total the energy, a run may go on afterwards.

    Raises:
        LimitExceeded: A strategy or plugin reached one of `run.limits`. It ended with its process.
        Unsupported: The run must be confined, but the system cannot do that.
        NotFound: A file does not exist.
        InvalidSpec: The workload or the cluster is invalid, or they do not fit together.
        PluginError: The strategy is unknown or has returned an invalid result.
        Interrupted: The user pressed Ctrl-C. The exception has the result so far.
    """
    with open_run(run, strategy, queue, own) as (resolved, host):
        return simulate_with_host(resolved, host, log=log, progress=progress, watch=watch, trace=trace, on_end=on_end)


def simulate_with_host(
    run: Run,
    host: Host,
    *,
    log: Path | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    trace: Trace | None = None,
    on_end: Callable[[], None] = lambda: None,
) -> RunResult:
    """Do what `simulate` does, with strategies and plugins that are loaded already."""
    if is_scenario(run.workload):
        result, _ = simulate_scenario(run, host, log, progress, watch)
        on_end()
        return result
    if trace is None:
        text = as_pool(run.workload) if run.queue and not run.cluster else run.workload
        trace = open_trace(text, run.seed, cluster=run.cluster)
    trace, notes = with_cluster(trace, run.cluster, run.seed)
    notes = [*report_notes(trace.about), *notes]
    return simulate_trace(run, trace, host, log=log, progress=progress, watch=watch, notes=notes, on_end=on_end)


@contextmanager
def open_run(
    run: Run, strategy: type[Strategy] | None = None, queue: object = None, own: Catalog | None = None
) -> Iterator[tuple[Run, Host]]:
    """Yield the run with its resolved conditions, and its host. The arguments are as for `simulate`."""
    with open_host(run, strategy, queue, own) as host:
        resolved = resolve_run(run, host)
        if resolved.parameters == run.parameters:
            yield resolved, host
            return
    with open_host(resolved, strategy, queue, own) as host:
        yield resolved, host


def simulate_trace(
    run: Run,
    trace: Trace,
    host: Host,
    *,
    log: Path | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    notes: Sequence[str] = (),
    on_sample: Callable[[ClusterSample], None] | None = None,
    on_end: Callable[[], None] = lambda: None,
) -> RunResult:
    """Run a loaded trace on its machines. Raises the same as `simulate`.

    `notes` become part of the result. `on_sample` is called with each sample of the cluster.
    """
    run = resolve_run(run, host)
    run = replace(run, warmup=earlier) if (earlier := earlier_period(trace)) > run.warmup >= 0 else run
    unmodelled: Sequence[str] = ()
    if trace.jobs and trace.machines and SLURM_SITE in trace.machines[0].labels:
        from swarmlab.laboratory.traces.slurm_site import (  # Most runs can save this import.
            bind_to_site,
            list_unmodelled,
        )

        trace, notes = bind_to_site(trace, notes)
        unmodelled = list_unmodelled(trace.machines)
    else:
        trace = shape_for_machines(trace)
    keeps_tasks, given_start = keeps_nodes(run, trace), trace.start
    trace = fit_to_machines(trace, report := SkippedRows(), keeps_tasks=keeps_tasks)
    if trace.start and not keeps_tasks:
        trace, notes = redeploy(trace), [*describe_empty_start(run, trace), *notes]
    else:
        notes = [*describe_unknown_start(run, trace, given_start), *notes]
    input_notes = (*notes, *report_notes(report.about()))
    prepared = _prepare(run, trace, host, input_notes)
    input_notes = (*prepared.start_notes, *input_notes)
    doubts = (*trace.about.get("doubts", ()), *report.about().get("doubts", ()), *prepared.doubts)
    trace, date = prepared.trace, trace.about.get("date")
    # The author of a trace in JSON may have put anything there.
    log_start = api.Instant(api.seconds(date)) if isinstance(date, int | float) and 0 <= date < 2**32 else EPOCH
    host.run_facts = RunFacts(run.decision_seed, EPOCH, log_start)
    scene = _scene_observer(run, of_scenario=False) if run.scene and not trace.jobs else None
    decision_log, spans = DecisionLog(log, run.warmup), list[int]()
    # With a long queue, most of the work comes after the planned end.
    counts_starts = bool(trace.jobs) and not run.horizon
    done = 0.0

    def measure(cluster: ObservedCluster) -> RunMetrics:
        counts = np.bincount(trace.kind[prepared.arrives], minlength=len(prepared.specs)).astype(np.int64)
        return RunMetrics(run, cluster, prepared.specs, counts, prepared.end, after_sample)

    def after_sample(sample: ClusterSample) -> None:
        if on_sample is not None:
            on_sample(sample)
        if progress is not None and counts_starts:
            progress(player.progress.started_share())

    def finish(done: float) -> RunResult:
        decision_log.close()  # It does not depend on the metrics that are wanted, for which the run may go on.
        times = {f"decision_ms_p{share}": percentile(np.array(spans), share / 100) / 1e6 for share in (50, 99)}
        hours, node_periods = metrics.read_power()
        if hours and (trace.job == NO_JOB).any():
            boot_time = max(boot_time_of(machine.labels) for machine in trace.machines)
            hours = {**hours, "unserved_time": unserved_share(trace, player.progress.times, cluster.elapsed, boot_time)}
        more = {**hours, "rejected": int(prepared.rejected.sum()) / int(prepared.arrives.sum()), **times}
        rebalancer = getattr(cluster, "rebalancer", None)  # A pool has none.
        standstill = rebalancer.automatic.explain_standstill(cluster.events.now) if rebalancer else ()
        held_back = decision_log.obstacles.finish(cluster.view, cluster.elapsed, standstill)
        placements = [*prepared.start_notes]
        if prepared.started and (rebalancer or cluster.moves) and is_static(run, trace):
            placements.append(describe_end(trace, prepared.started, cluster.view, is_moving=held_back.is_cut_off))
        notes = [*placements, *held_back.to_notes(), *prepared.notes, *_idle_notes(run, player, cluster)]
        power_notes = [*_boot_notes(run, trace, cluster), *_tariff_notes(run, host)]
        result = metrics.result(decision_log.sha256, more, notes, done)
        if batches := decision_log.proofs.describe():
            result = replace(result, notes=(*result.notes, f"Batches: {batches}"))
        result = _with_work(replace(result, scene=scene.finish() if scene else None), trace, player, cluster)
        if result.reasons and len(trace.machines) == 1 and (trace.job != NO_JOB).all():
            result = replace(result, reasons=to_pool_reasons(result.periods))
        if reasons := result.reasons:
            reasons = replace(reasons, input_notes=input_notes, missing_load=describe_missing_load(trace))
            reasons = replace(reasons, overload=metrics.read_overload(), has_replicas=any(map(is_service, trace.kinds)))
            reasons = replace(reasons, placement_notes=tuple(placements), names_nodes=given_start is not None)
            too_large = int(prepared.rejected.sum())
            placeless = "" if trace.jobs else describe_placeless(trace, cluster.view, too_large, cluster.elapsed)
            result = replace(result, reasons=replace(reasons, placeless=placeless, has_start=bool(prepared.started)))
        view = _view_for_metrics(cluster)
        on_end()
        has_finite_tasks = ((trace.job == NO_JOB) & (trace.lifetime != ENDLESS)).any()
        if hours and has_finite_tasks and not run.horizon and done == 1 and player.progress.unstarted <= LONG_QUEUE:
            assert isinstance(player, TracePlayer), "a pool has no meter"
            player.run_until_all_end()
            totals, node_periods = metrics.read_power()
            result = replace(result, metrics={**result.metrics, **totals})
        result = _with_plugins(result, cluster, metrics, view, node_periods, power_notes)
        rejected = [trace.jobs[job].name for job in np.unique(trace.job[prepared.rejected]).tolist() if job != NO_JOB]
        return replace(
            result,
            held_back=held_back,
            doubts=doubts,
            unmodelled=(*unmodelled, *host.unmodelled),
            has_outages=any(event.event == "stop" for event in trace.events),
            notes=(*result.notes, *recorded_wait_notes(result)),
            rejected_jobs=tuple(rejected),
        )

    finished = None
    with closing(decision_log):
        observers = _observers(watch, scene)
        cluster, player, metrics = create_player(run, prepared, host, decision_log, spans, measure, observers)
        try:
            for step in range(1, STEPS + 1):
                done = (step - 1) / STEPS
                player.run_until(api.Duration(prepared.end * step // STEPS))
                if step == STEPS and trace.jobs:
                    metrics.continue_sampling()
                    player.run_until_jobs_end(run.horizon)
                if progress is not None and (step == STEPS or not counts_starts):
                    progress(step / STEPS)
            finished = finish(1.0)
            return metrics.with_estimates(finished)
        except KeyboardInterrupt as error:
            raise Interrupted(replace(finished, done=done) if finished else finish(done)) from error
        except LimitExceeded as error:
            raise _with_decision(error, player.describe_decision()) from error


def _view_for_metrics(cluster: ObservedCluster) -> ClusterView | None:
    """Return the present view if an implementation of `swarmlab_metrics` takes it."""
    return cluster.current_view() if any("view" in hook.arguments for hook in cluster.host.hooks.metrics) else None


def _with_plugins(
    result: RunResult,
    cluster: ObservedCluster,
    metrics: RunMetrics,
    view: ClusterView | None,
    node_periods: Sequence[NodePeriod] = (),
    power_notes: Sequence[str] = (),
) -> RunResult:
    """Return the result with what `swarmlab_metrics` and `swarmlab_measure` add, and the notes about plugins."""
    host = cluster.host
    measured = with_plugin_metrics(result.metrics, host, view, result.jobs, result.periods, node_periods)
    plugin_notes = (*_list_plugin_notes(host), *power_notes)
    notes = (*plugin_notes, *result.notes)
    if result.reasons is not None:
        added = tuple(name for name in measured if name not in result.metrics)
        result = replace(result, reasons=replace(result.reasons, plugin_notes=plugin_notes, plugin_metrics=added))
    return metrics.with_measures(
        replace(result, metrics=measured, notes=notes, job_models=_hash_job_models(result.run, host))
    )


def _list_plugin_notes(host: Host) -> tuple[str, ...]:
    return tuple(f"{name}: {text}" for name, text in host.list_notes())


def _scene_observer(run: Run, *, of_scenario: bool) -> "SceneObserver":
    from swarmlab.laboratory.experiment.scene_observer import SceneObserver  # Most runs can save this import.

    return SceneObserver(run, of_scenario=of_scenario)


def _observers(watch: RunObserver | None, scene: "SceneObserver | None") -> list[RunObserver]:
    return [*([watch] if watch else []), *([scene.follow] if scene else [])]


def _prepare(run: Run, trace: Trace, host: Host, notes: Sequence[str]) -> PreparedTrace:
    """Check that workload, cluster and settings fit together. Raises InvalidSpec."""
    if not len(trace):
        hints = "; ".join(trace.about.get("notes", ()))
        raise api.InvalidSpec(
            f"{trace.name} has no task, wanted: a workload with tasks" + (f"; {hints}" if hints else "")
        )
    if not trace.machines:
        shape = "3x4cpu/8GiB" if STACK_SERVICES in trace.about else "100x16cpu/64GiB"
        raise api.InvalidSpec(f"{trace.name} has no machines, wanted: a cluster such as --cluster {shape}")
    _refuse_uncalled_hooks(host, "swarmlab_power", "swarmlab_measure")
    notes = [*notes, *check_machines(trace.machines, host)]
    if not trace.jobs and (what := _what_needs_jobs(run, host, has_meter=needs_meter(trace, host))):
        raise api.InvalidSpec(f"{trace.name} has no jobs for {what}, wanted: a log of jobs, or the transform `| jobs`")
    is_about_moves = run.rebalance or run.move_time or find_settings(run.parameters, host)
    if is_about_moves and not any(map(is_service, trace.kinds)):
        raise api.InvalidSpec(
            f"{trace.name} has no replicas for the rebalancer to move, wanted: services, or the transform `| services`"
        )
    profile = choose_profile(run.platform, trace)
    if profile.has_pods:
        from swarmlab.laboratory.experiment.platforms.pods import with_pod_rules  # Most runs can save this import.

        trace = with_pod_rules(trace, needs_opt_in=bool(trace.start) and run.placer == "opt-in")
    specs = [task_spec(kind) for kind in trace.kinds]
    is_real = run.placer and trace.start is not None and trace.start.has_machines
    nodes = _nodes(trace.machines, trace.events, None if is_real else run.decision_seed)
    elastic = ElasticJobs(trace, tasks, nodes, host) if (tasks := find_elastic_jobs(trace)) else None
    if elastic:
        shrunk, shrink_notes = elastic.shrink_oversized()
        if shrunk is not trace:
            return _prepare(run, shrunk, host, [*notes, *shrink_notes])
    arrives = trace.at <= (run.horizon if run.horizon > 0 else trace.span)
    if not arrives.any():
        raise api.InvalidSpec(
            f"no task of {trace.name} arrives within the run of {run.horizon / 1e9:g} s, wanted: a longer one"
        )
    started, start_notes = find_started(trace, specs, nodes)
    needs_node = arrives.copy()
    needs_node[list(started)] = False
    rejected = find_rejected(trace, specs, needs_node, nodes, host)
    fastest = replace(trace, lifetime=elastic.shortest_lifetimes(rejected.mask)) if elastic else trace
    end = _planned_end(run, fastest, rejected.mask)
    if not run.horizon and not trace.usage and trace.events and trace.events[-1].at:
        end = max(end, api.Duration(trace.events[-1].at + profile.settling))
    if started:
        start_notes = [describe_start(trace, started), *start_notes]
        if not run.horizon and trace.span < 2 * api.SECOND and is_static(run, trace):
            end = SETTLING
    _check_times(run, end)
    if elastic and elastic.is_size_ignored(rejected.mask | ~arrives):
        notes = [*notes, "No elastic job gets faster with a further task: does swarmlab_speed read job.size?"]
    if run.placer == "platform" and not run.reasons and not places_as(profile, run, host):
        notes = [*notes, f"{profile.title} places new tasks itself, so only the moves of {run.strategy} are simulated"]
    if late := describe_late_start(trace, run.warmup):
        notes = [*notes, f"{late}, which dilutes the means over time"]
    notes = [note for note in notes if not (host.hooks.has_site_model and note.endswith(ONLY_FOR_QUEUES))]
    notes = [*notes, *rejected.notes, *_unused_input_notes(trace, arrives, host)]
    return PreparedTrace(
        trace, specs, nodes, arrives, rejected.mask, end, notes, elastic, rejected.doubts, started, start_notes, profile
    )


def _planned_end(run: Run, trace: Trace, rejected: NDArray[np.bool_]) -> api.Duration:
    """Return the duration of the run. One with jobs lasts longer if the last of them ends later because of waits."""
    is_job = (trace.job != NO_JOB) & (trace.lifetime != ENDLESS)
    last = int((trace.at + np.where(rejected, 0, trace.lifetime))[is_job].max(initial=0))
    if is_job.all() and last:
        return api.Duration(min(last, run.horizon or last))
    ends_with_usage = trace.usage is not None and trace.usage.end == trace.span > trace.at[-1]
    return run.horizon or api.Duration(max(last, trace.span + (0 if ends_with_usage else AFTER)))


def _with_work(result: RunResult, trace: Trace, player: WorkloadPlayer, cluster: ObservedCluster) -> RunResult:
    """Return the result with the metrics of batch work, the notes about them, and the jobs.

    Tasks without a job may still wait at the end of a run. For these metrics alone, it goes on until they have started.
    """
    run, notes = result.run, [*result.notes, *cluster.host.notes, *cluster.host.failed_observers.values()]
    player.progress.close_sizes(cluster.elapsed)
    jobs, periods = job_results(trace, player.progress.times, cluster.elapsed, player.progress.job_nodes)
    is_wanted = not run.metrics or any(name.partition("_")[0] in JOB_METRICS for name in run.metrics)
    is_cut = bool(run.horizon) or result.done < 1
    is_long = not is_cut and not trace.jobs and player.progress.unstarted > LONG_QUEUE
    if is_wanted and not is_cut and not is_long:
        player.run_until_all_start()
    elif not is_wanted and player.progress.unstarted and not trace.jobs:
        return result
    if waiting := count_waiting(trace, player.progress.times, cluster.elapsed):
        has_ended = is_long or result.done < 1 or cluster.elapsed == run.horizon
        why = "the run ended" if has_ended else "nothing could start"
        notes.append(
            f"{'Jobs' if trace.jobs else 'Batches'} that still waited when {why}: {waiting:,}. They count as started "
            f"then, so completion, slowdown, makespan and any cost are too low{_USE_JOBS if is_long else ''}"
        )
        last_events = {event.machine: event.event for event in trace.events}
        if not has_ended and (down := [*last_events.values()].count("stop")):
            notes.append(
                f"Machines that stop and do not return: {down:,}. The transform `failures` repairs none after `span`"
            )
    if cancelled := len(np.unique(trace.job[player.progress.times.cancelled >= 0])):
        notes.append(
            f"Jobs that were cancelled while they waited: {cancelled:,}. They count as unfinished, and in the means as "
            "started then"
        )
    if player.progress.times.preemptions.any() and not any(run.preemption_cost) and not run.checkpoint:
        notes.append("Preempted jobs lose no time here; --preemption-cost adds some")
    if any(one.resizes for one in player.progress.times.sizes.values()) and not any(
        job.resize_cost for job in trace.jobs
    ):
        notes.append("Resized jobs lose no time here; the column resize_cost or `| elastic:cost=30s` adds some")
    if player.longest_delay > REPORT_PERIOD and is_wanted:
        late = format_duration(api.Duration(-(-player.longest_delay // api.SECOND) * api.SECOND))
        notes.append(f"Ends were noticed up to {late} late while over {LONG_QUEUE:,} tasks waited{_USE_JOBS}")
    capacity: Counter[str] = Counter()
    for node in cluster.view.nodes():
        if node.description is not None and node.description.resources is not None:
            capacity.update(amounts(node.description.resources))
    del capacity[NODE_SHARES]
    metrics = job_metrics(trace, player.progress.times, capacity, run.warmup, cluster.elapsed)
    metrics |= unfinished_metrics(trace, player.progress.times, capacity, cluster.elapsed, is_cut=is_cut)
    classes = class_results(trace, player.progress.times, capacity, run.warmup, cluster.elapsed, is_cut=is_cut)
    result = replace(result, classes=classes)
    if player.progress.times.sizes:  # It counts tasks, of which a queue can make any number.
        others = {name: value for name, value in result.metrics.items() if name != "disruption"}
        result = replace(result, metrics=others)
    users = user_results(trace, player.progress.times, capacity, run.warmup, cluster.elapsed)
    metrics = {**result.metrics, **metrics, **user_metrics(users)}
    return replace(result, metrics=metrics, notes=tuple(notes), jobs=jobs, periods=periods, users=users)


def _hash_job_models(run: Run, host: Host) -> dict[str, str]:
    """Return `RunResult.job_models`."""
    files = {to_plugin_name(spec): split_spec(spec)[0] for spec in filter(is_file, run.plugins)}
    hashes = {}
    for name in (
        *host.hooks.simulation_plugins,
        *(hook.plugin for hook in host.hooks.measures if not host.measuring_hosts),
    ):
        options = sorted(option for option in host.hooks.options.items() if option[0].startswith(f"{name}."))
        code = b"".join(read_sources(files[name]).values()) if name in files else b""
        hashes[name] = hashlib.sha256(repr(options).encode() + code).hexdigest()
    return hashes


def _unused_input_notes(trace: Trace, arrives: NDArray[np.bool_], host: Host) -> list[str]:
    """Return notes about the parts of a trace that the run leaves out."""
    notes = describe_missing(trace.jobs)
    if late := len(trace) - int(arrives.sum()):
        notes.append(f"Tasks left out, since they arrive after the horizon: {late:,} of {len(trace):,}")
    if trace.usage and (without := np.count_nonzero(trace.curve[arrives] == NO_CURVE)):
        notes.append(f"Tasks without usage, which use what they reserve: {without:,} of {int(arrives.sum()):,}")
    if trace.usage and host.hooks.usages:
        notes.append(f"Strategies see the samples of {host.hooks.usages[0].plugin}, not the usage of the workload")
    of_jobs = arrives & (trace.job != NO_JOB)
    if endless := len(np.unique(trace.job[of_jobs & (trace.lifetime == ENDLESS)])):
        notes.append(f"Jobs without an end, which keep their machines and count in no metric of jobs: {endless:,}")
    if host.hooks.queues and (unknown := sum(not job.requested for job in trace.jobs)):
        notes.append(
            f"Jobs without a requested time, which a queue expects to run for 100 years: {unknown:,}. "
            "The transform `| requests:1` shows it the true run times"
        )
    labelled = [trace.kinds[kind] for kind in np.unique(trace.kind[of_jobs]).tolist() if trace.kinds[kind].labels]
    if labelled and host.hooks.affinities:
        view = empty_view((), (), host, EPOCH)
        for kind in labelled:
            terms = host.affinity(Group(id=kind.name, service_name=kind.name, labels=kind.labels), view)
            if any(term.is_about_tasks for _, term in terms):
                notes.append(f"Jobs are no services, so no affinity term counts the tasks of {kind.name}")
    return notes


def _idle_notes(run: Run, player: WorkloadPlayer, cluster: ObservedCluster) -> list[str]:
    """Return a note if the cluster was empty for more than the last tenth of the time until the horizon."""
    busy = player.last_task_change - cluster.events.start
    if cluster.elapsed != run.horizon or busy >= 0.9 * run.horizon or any(map(is_live, cluster.view.tasks())):
        return []
    return [f"The last task ended after {busy / 1e9:,.0f} s. Means over time include the idle rest until the horizon"]


def _boot_notes(run: Run, trace: Trace, cluster: ObservedCluster) -> list[str]:
    """Return a note if the run ends less than a boot time after the last task without a job arrives.

    It does not depend on whether a task is pending, because `ab` shows only the notes of the first seed.
    """
    if run.horizon or not cluster.host.hooks.powers:
        return []
    arrivals = trace.at[trace.job == NO_JOB]
    boot_time = max(boot_time_of(machine.labels) for machine in trace.machines)
    if not len(arrivals) or int(arrivals.max()) + boot_time < cluster.elapsed:
        return []
    # An earlier horizon would cut off the energy of finite tasks.
    end = int((trace.at + np.maximum(trace.lifetime, 0)).max()) + boot_time
    return [
        "The run ends before a node could boot for the last task, and tasks that wait for a boot count as unfinished "
        f"work. Set --horizon to {end // api.MINUTE + 2}m or more"
    ]


def _tariff_notes(run: Run, host: Host) -> list[str]:
    """Return a note if the plugin `power` assumes a start at midnight, but the log starts at another time of day."""
    option, hour = "power.start_hour", round(host.run_facts.log_start / api.HOUR, 2) % 24
    if not hour or option not in host.hooks.options or option in run.parameters:
        return []
    return [f"power_cost assumes that the run starts at midnight. For the log's time of day: --set {option}={hour:g}"]


def _with_decision(error: LimitExceeded, decision: str) -> LimitExceeded:
    """Return the error with the description of the decision that reached the limit."""
    return LimitExceeded(error.plugin, error.hook, f"{error.message}; {decision}", error.status)


def _what_needs_jobs(run: Run, host: Host, *, has_meter: bool = False) -> str:
    """Return a setting of the run that has no effect without jobs; empty if there is none."""
    if run.queue:
        return f"the queue {run.queue}"
    # Without any periods, the energy would be 0.
    unmetered = (hook for hook in host.hooks.metrics if "node_periods" in hook.arguments and not has_meter)
    names = (hook.plugin for hook in (*host.hooks.speeds, *unmetered))
    return next((f"the plugin {name}" for name in names), "checkpoints" if run.checkpoint else "")


def _refuse_uncalled_hooks(host: Host, *hooks: str) -> None:
    """Refuse a run without a hook that the file of its strategy has: the metrics would not be those of the file."""
    for name, usage in host.registry.strategy_usages:
        for one in usage.uncalled:
            if (hook := one.top_level_name) in hooks and not host.hooks.by_hook[hook]:
                raise api.InvalidSpec(f"{name}: {one.sentence}")


def _check_times(run: Run, end: api.Duration) -> None:
    if not 0 <= run.move_time <= MOVE_TIMEOUT - api.MINUTE:
        raise api.InvalidSpec(
            f"the time of a move is {run.move_time / 1e9:g} s, wanted: 0 to "
            f"{format_duration(MOVE_TIMEOUT - api.MINUTE)}, since a move fails after {format_duration(MOVE_TIMEOUT)}"
        )
    if run.checkpoint < 0:
        raise api.InvalidSpec(f"the time between checkpoints is {run.checkpoint / 1e9:g} s, wanted: 0 or more")
    if run.horizon < 0 or not 0 <= run.warmup < max(end, 1):
        raise api.InvalidSpec(
            f"the warm-up is {run.warmup / 1e9:g} s, wanted: 0 or more, and less than the run of {end / 1e9:g} s"
        )


def _nodes(machines: Sequence[TraceMachine], events: Sequence[MachineEvent], seed: int | None) -> list[api.Node]:
    """Convert the machines to nodes. Ties go to the lowest id, so the seed determines the ids.

    Without a seed, the ids have the order of those in the real cluster.
    """
    ids = [api.NodeId(f"n{number:06}") for number in range(len(machines))]
    if seed is None:
        ranks = np.argsort(np.argsort([(*machine.aliases, machine.name)[0] for machine in machines], kind="stable"))
        ids = [ids[rank] for rank in ranks]
    else:
        derived_rng(seed, "machines").shuffle(ids)
    states: dict[int, api.NodeState] = {}
    for event in events:
        # A machine that stops at once is down from the beginning: nobody has to notice it first.
        at_first = api.NodeState.DOWN if event.event == "stop" and not event.at else api.NodeState.READY
        states.setdefault(event.machine, api.NodeState.UNKNOWN if event.event == "start" else at_first)
    return [
        node_of(machine, node_id, states.get(place, api.NodeState.READY))
        for place, (machine, node_id) in enumerate(zip(machines, ids, strict=True))
    ]


def simulate_scenario(
    run: Run,
    host: Host,
    log: Path | None = None,
    progress: Callable[[float], None] | None = None,
    watch: RunObserver | None = None,
    *,
    every_plan: bool = False,
) -> "tuple[RunResult, ScenarioResult]":
    """Run a scenario file, which has its own cluster and simulates each message. Return its metrics and its summary.

    `every_plan` is as for `RunMetrics`, the rest as for `simulate`.
    """
    from swarmlab.sim import Regret, load_scenario, play_scenario

    choose_profile(run.platform, None)
    if what := _what_needs_jobs(run, host):
        raise api.InvalidSpec(f"{run.workload}: a scenario has no jobs for {what}")
    if host.hooks.powers:
        raise api.InvalidSpec(
            f"{run.workload}: the plugin {host.hooks.powers[0].plugin} cannot switch the nodes of a scenario, wanted: "
            "a trace or a generator as --workload"
        )
    if run.move_time:
        raise api.InvalidSpec(f"{run.workload}: the tasks of a scenario have their own times, wanted: no --move-time")
    if run.cluster or run.horizon:
        raise api.InvalidSpec(f"{run.workload}: a scenario has its own cluster and end, wanted: no other ones")
    _refuse_uncalled_hooks(host, "swarmlab_measure")
    scenario = load_scenario(Path(run.workload))
    end = parse_duration(scenario.until)
    _check_times(run, end)
    specs = [entry.spec(name).task for name, entry in scenario.services.items()]
    counts = np.array([entry.replicas for entry in scenario.services.values()], np.int64)
    scene = _scene_observer(run, of_scenario=True) if run.scene else None
    observed: list[tuple[ObservedCluster, RunMetrics]] = []

    def follow(cluster: "SimCluster") -> None:
        metrics = RunMetrics(run, cluster, specs, counts, end, every_plan=every_plan)
        cluster.subscribe(metrics.on_commit)
        if scenario.has_usage:
            from swarmlab.laboratory.experiment.scenario_meter import ScenarioMeter

            usage = ScenarioMeter(scenario, cluster, run.warmup)
            metrics.read_usage, metrics.sample_usage = usage.read_metrics, usage.read_series
        observed.append((cluster, metrics))
        for observer in _observers(watch, scene):
            observer(cluster, end)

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
        raise _with_decision(error, describe_waiting(observed[0][0])) from error
    if run.regret:
        summary = replace(summary, regret=Regret.of(run.regret, host.evaluator.proofs))
    more = {"unmet": float(len(summary.failures)), "unfinished": pending_share(observed[0][0].view.tasks())}
    result = observed[0][1].result(summary.log_sha256, more, (*summary.held_back.to_notes(), *summary.failures))
    result, summary = (
        _with_plugins(result, *observed[0], _view_for_metrics(observed[0][0])),
        replace(summary, notes=_list_plugin_notes(host)),
    )
    result = replace(result, held_back=summary.held_back, scene=scene.finish() if scene else None)
    return observed[0][1].with_estimates(result), summary
