"""Runs a workload on a simulated cluster, and measures it."""

import gzip
import hashlib
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from random import Random
from typing import IO, TYPE_CHECKING, Any

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.quantities import format_duration, parse_duration
from swarmlab.component import Component, Effect, Event, Propose, TimerFired, derived_rng
from swarmlab.component.virtual_time import EPOCH, LogLine
from swarmlab.experiment.candidate_process import open_catalog
from swarmlab.experiment.job_metrics import (
    JOB_METRICS,
    count_waiting,
    job_metrics,
    job_results,
    user_metrics,
    user_results,
    with_plugin_metrics,
)
from swarmlab.experiment.players.admission import find_rejected
from swarmlab.experiment.players.pool_player import PoolCluster, PoolPlayer, is_pool_run
from swarmlab.experiment.players.trace_objects import node_of, task_spec
from swarmlab.experiment.players.trace_player import LONG_QUEUE, REPORT_PERIOD, TracePlayer
from swarmlab.experiment.repacking import empty_view
from swarmlab.experiment.run_metrics import ClusterSample, RunMetrics
from swarmlab.experiment.runs import Interrupted, Run, RunResult
from swarmlab.manager.orchestrator.slots import is_live
from swarmlab.manager.scheduler import SchedulerColumns
from swarmlab.manager.scheduler.view import SchedulerView
from swarmlab.manager.virtual_cluster import VirtualCluster, found_virtual_cluster
from swarmlab.metrics.quality import percentile
from swarmlab.plugin import Group, Host, Strategy, with_default_plugins
from swarmlab.plugin.circuit_breaker import LimitExceeded
from swarmlab.plugin.loading import Offers, queue_specs, raw_offers
from swarmlab.plugin.validation import require_decisions
from swarmlab.store import Snapshot
from swarmlab.traces import ENDLESS, MachineEvent, Trace, TraceMachine
from swarmlab.traces.sources import as_pool, is_scenario, open_machines, open_trace
from swarmlab.traces.trace import NO_JOB, amounts, describe_late_start, report_notes

if TYPE_CHECKING:
    from swarmlab.sim import SimCluster


class DecisionLog:
    """Collects decisions, and writes them to `path` if given. The file is compressed if its name ends in ".gz"."""

    def __init__(self, path: Path | None = None) -> None:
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
        line = LogLine(at=at, component=component, event=event, fields=fields).encode() + b"\n"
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
#: Called with the cluster and the duration of the run before it begins.
Watcher = Callable[["VirtualCluster | SimCluster", api.Duration], None]
#: Number of services that an error names.
_NAMED_GROUPS = 3
#: Number of calls of `progress`.
STEPS = 200
_USE_JOBS = "; with the step `| jobs`, a run has each end at its time"


def simulate(
    run: Run,
    *,
    log: Path | None = None,
    progress: Callable[[float], None] | None = None,
    watch: Watcher | None = None,
    strategy: type[Strategy] | None = None,
    queue: object = None,
    trace: Trace | None = None,
) -> RunResult:
    """Run a workload or scenario, and return its metrics.

    Args:
        run: Settings of the run.
        log: File for the decision log, one JSON object per line; compressed if its name ends in ".gz".
        progress: Called with the completed share of the virtual time.
        watch: Called with the cluster and the duration of the run before it begins. It must not change the cluster.
        strategy: A class that replaces the strategy which `run` names.
        queue: A plugin that replaces the queue which `run` names.
        trace: The workload which `run` names, if it is loaded already.

    Raises:
        LimitExceeded: A strategy or plugin reached one of `run.limits`. It ended with its process.
        Unsupported: The run must be confined, but the system cannot do that.
        NotFound: A file does not exist.
        InvalidSpec: The workload or the cluster is invalid, or they do not fit together.
        PluginError: The strategy is unknown or has returned an invalid result.
        Interrupted: The user pressed Ctrl-C. The exception has the result so far.
    """
    plugins = with_default_plugins(run.plugins)
    with open_catalog([run.strategy, *plugins, *queue_specs(run.queue)], run.limits) as catalog:
        own = {} if queue is None else dict.fromkeys(queue_specs(run.queue), (queue, ""))
        host = Host.load(
            strategy or run.strategy,
            plugins,
            parameters=dict(run.parameters),
            strict=True,
            queue=run.queue,
            catalog=replace(catalog, plugins=Offers({**raw_offers(catalog.plugins), **own}, "plugin"))
            if own
            else catalog,
            yardstick="optimal" if run.regret else "",
            measure={"objective": run.regret} if run.regret else {},
        )
        require_decisions(host.strategy, has_scorers=bool(host.hooks.scorers))
        if is_scenario(run.workload):
            if what := _what_needs_jobs(run, host):
                raise api.InvalidSpec(f"{run.workload}: a scenario has no jobs for {what}")
            return simulate_scenario(run, host, log, progress, watch)
        if trace is None:
            trace = open_trace(as_pool(run.workload) if run.queue and not run.cluster else run.workload, run.seed)
        machines, notes = open_machines(run.cluster) if run.cluster else (trace.machines, [])
        notes = [*report_notes(trace.about), *notes]
        return simulate_trace(run, trace, machines, host, log=log, progress=progress, watch=watch, notes=notes)


def simulate_trace(
    run: Run,
    trace: Trace,
    machines: Sequence[TraceMachine],
    host: Host,
    *,
    log: Path | None = None,
    progress: Callable[[float], None] | None = None,
    watch: Watcher | None = None,
    notes: Sequence[str] = (),
    on_sample: Callable[[ClusterSample], None] | None = None,
) -> RunResult:
    """Run a loaded trace on these machines. Raises the same as `simulate`.

    `notes` become part of the result. `on_sample` is called with each sample of the cluster.
    """
    if not len(trace):
        hints = "; ".join(trace.about.get("notes", ()))
        raise api.InvalidSpec(
            f"{trace.name} has no task, wanted: a workload with tasks" + (f"; {hints}" if hints else "")
        )
    if not machines:
        raise api.InvalidSpec(f"{trace.name} has no machines, wanted: a cluster such as 100x16cpu/64GiB")
    if not trace.jobs and (what := _what_needs_jobs(run, host)):
        raise api.InvalidSpec(f"{trace.name} has no jobs for {what}, wanted: a log of jobs, or the step `| jobs`")
    specs = [task_spec(kind) for kind in trace.kinds]
    own_machines = tuple(machines) == trace.machines
    nodes = _nodes(machines, trace.events if own_machines else (), run.decision_seed)
    arrives = trace.at <= (run.horizon if run.horizon > 0 else trace.span)
    if not arrives.any():
        raise api.InvalidSpec(
            f"no task of {trace.name} arrives within the run of {run.horizon / 1e9:g} s, wanted: a longer one"
        )
    rejected = find_rejected(trace, specs, arrives, nodes, host)
    end = _planned_end(run, trace, rejected.mask)
    _check_times(run, end)
    if late := describe_late_start(trace, run.warmup):
        notes = [*notes, f"{late}, which dilutes the means over time"]
    notes = [*notes, *rejected.notes, *_unused_input_notes(trace, arrives, host, own_machines=own_machines)]
    decision_log, spans = DecisionLog(log), list[int]()
    cluster: VirtualCluster | PoolCluster
    if watch is None and is_pool_run(run, trace, machines, host):
        cluster = PoolCluster(trace, specs, nodes[0], host)
    else:
        cluster = found_virtual_cluster(
            run.decision_seed,
            host,
            nodes,
            decision_log,
            lambda scheduler: TimedComponent(scheduler, spans, debounces=not trace.jobs),
            exact=bool(trace.jobs),
        )
    run_metrics = RunMetrics(
        run,
        host,
        cluster.heap,
        cluster.current_view,
        specs,
        np.bincount(trace.kind[arrives], minlength=len(specs)).astype(np.int64),
        end,
        lambda: decision_log.counts.get("moved", 0),
        on_sample,
    )
    player: TracePlayer | PoolPlayer
    if isinstance(cluster, PoolCluster):
        player = PoolPlayer(run, cluster, rejected.mask, run_metrics, decision_log, spans)
    else:
        cluster.subscribe(run_metrics.on_commit)
        if watch is not None:
            watch(cluster, end)
        own_nodes = [node.id for node in nodes] if own_machines else ()
        player = TracePlayer(
            trace,
            specs,
            cluster,
            own_nodes,
            rejected.mask,
            run_metrics.count_restarts,
            run.preemption_cost,
            run.checkpoint,
        )

    def finish(done: float) -> RunResult:
        decision_log.close()  # It does not depend on the metrics that are wanted, for which the run may go on.
        times = {f"decision_ms_p{share}": percentile(np.array(spans), share / 100) / 1e6 for share in (50, 99)}
        more = {"rejected": int(rejected.mask.sum()) / int(arrives.sum()), **times}
        found = run_metrics.result(cluster.view, decision_log.sha256, more, [*notes, *_idle_notes(run, cluster)], done)
        return _with_work(found, trace, player, cluster)

    step = 0
    with closing(decision_log):
        try:
            for step in range(1, STEPS + 1):
                player.run_until(api.Duration(end * step // STEPS))
                if step == STEPS and trace.jobs:
                    run_metrics.continue_sampling()
                    player.run_until_jobs_end(run.horizon)
                if progress is not None:
                    progress(step / STEPS)
            return finish(1.0)
        except KeyboardInterrupt as error:
            raise Interrupted(finish((step - 1) / STEPS)) from error
        except LimitExceeded as error:
            if isinstance(cluster, PoolCluster):  # A call has many turns.
                message = f"{error.message}; after {cluster.elapsed / api.SECOND:.2f} s of the run"
                raise LimitExceeded(error.plugin, error.hook, message, error.status) from error
            raise _with_decision(error, cluster.view, cluster.heap.now) from error


def _planned_end(run: Run, trace: Trace, rejected: NDArray[np.bool_]) -> api.Duration:
    """Return the duration of the run. One with jobs lasts longer if the last of them ends later because of waits."""
    is_job = (trace.job != NO_JOB) & (trace.lifetime != ENDLESS)
    last = int((trace.at + np.where(rejected, 0, trace.lifetime))[is_job].max(initial=0))
    if is_job.all() and last:
        return api.Duration(min(last, run.horizon or last))
    return run.horizon or api.Duration(max(last, trace.span + AFTER))


def _with_work(
    result: RunResult, trace: Trace, player: TracePlayer | PoolPlayer, cluster: VirtualCluster | PoolCluster
) -> RunResult:
    """Return the result with the metrics of batch work, the notes about them, and the jobs.

    Tasks without a job may still wait at the end of a run. For these metrics alone, it goes on until they have started.
    """
    run, notes = result.run, list(result.notes)
    jobs, periods = job_results(trace, player.progress.times, cluster.elapsed)
    is_wanted = not run.metrics or any(name.partition("_")[0] in JOB_METRICS for name in run.metrics)
    is_cut = bool(run.horizon) or result.done < 1
    is_long = not is_cut and not trace.jobs and player.progress.unstarted > LONG_QUEUE
    if is_wanted and not is_cut and not is_long:
        player.run_until_all_start()
    elif not is_wanted and player.progress.unstarted and not trace.jobs:
        return result
    if waiting := count_waiting(trace, player.progress.times, cluster.elapsed):
        why = "the run ended" if is_long or result.done < 1 or cluster.elapsed == run.horizon else "nothing could start"
        notes.append(
            f"{'Jobs' if trace.jobs else 'Batches'} that still waited when {why}: {waiting:,}. They count as started "
            f"then, so completion, slowdown, makespan and any cost are too low{_USE_JOBS if is_long else ''}"
        )
    if player.progress.times.preemptions.any() and not any(run.preemption_cost) and not run.checkpoint:
        notes.append("Preempted jobs lose no time here; --preemption-cost adds some")
    if player.longest_delay > REPORT_PERIOD and is_wanted:
        late = format_duration(api.Duration(-(-player.longest_delay // api.SECOND) * api.SECOND))
        notes.append(f"Ends were noticed up to {late} late while over {LONG_QUEUE:,} tasks waited{_USE_JOBS}")
    capacity: Counter[str] = Counter()
    for node in cluster.view.nodes():
        if node.description is not None and node.description.resources is not None:
            capacity.update(amounts(node.description.resources))
    metrics = job_metrics(trace, player.progress.times, capacity, run.warmup, cluster.elapsed)
    users = user_results(trace, player.progress.times, capacity, run.warmup, cluster.elapsed)
    metrics = with_plugin_metrics({**result.metrics, **metrics, **user_metrics(users)}, cluster.host, jobs, periods)
    return replace(result, metrics=metrics, notes=tuple(notes), jobs=jobs, periods=periods, users=users)


def _unused_input_notes(trace: Trace, arrives: NDArray[np.bool_], host: Host, *, own_machines: bool) -> list[str]:
    """Return notes about the parts of a trace that the run leaves out."""
    notes = []
    if late := len(trace) - int(arrives.sum()):
        notes.append(f"Tasks left out, since they arrive after the horizon: {late:,} of {len(trace):,}")
    if trace.events and not own_machines:
        notes.append(f"Events of machines left out, since the cluster has other machines: {len(trace.events):,}")
    of_jobs = arrives & (trace.job != NO_JOB)
    if endless := len(np.unique(trace.job[of_jobs & (trace.lifetime == ENDLESS)])):
        notes.append(f"Jobs without an end, which keep their machines and count in no metric of jobs: {endless:,}")
    if host.hooks.queues and (unknown := sum(not job.requested for job in trace.jobs)):
        notes.append(
            f"Jobs without a requested time, which a queue expects to run for 100 years: {unknown:,}. "
            "The step `| requests:1` shows it the true run times"
        )
    labelled = [trace.kinds[kind] for kind in np.unique(trace.kind[of_jobs]).tolist() if trace.kinds[kind].labels]
    if labelled and host.hooks.affinities:
        view = empty_view((), (), host, EPOCH)
        for kind in labelled:
            terms = host.affinity(Group(id=kind.name, service_name=kind.name, labels=kind.labels), view)
            if any(term.is_about_tasks for _, term in terms):
                notes.append(f"Jobs are no services, so no affinity term counts the tasks of {kind.name}")
    return notes


def _idle_notes(run: Run, cluster: VirtualCluster | PoolCluster) -> list[str]:
    """Return a note if the cluster was empty for more than the last tenth of the time until the horizon."""
    busy = cluster.last_change - cluster.heap.start
    if cluster.elapsed != run.horizon or busy >= 0.9 * run.horizon or any(map(is_live, cluster.view.tasks())):
        return []
    return [f"The last task ended after {busy / 1e9:,.0f} s. Means over time include the idle rest until the horizon"]


def _with_decision(error: LimitExceeded, view: Snapshot, now: api.Instant) -> LimitExceeded:
    """Return the error with the decision that reached the limit: its time in the run, and the tasks that waited."""
    waiting = Counter(
        task.service_annotations.name or task.service_id
        for task in view.tasks()
        if not task.node_id and task.status.state == api.TaskState.PENDING
    )
    groups = ", ".join(f"{count} of {name}" for name, count in waiting.most_common(_NAMED_GROUPS))
    more = f" and {len(waiting) - _NAMED_GROUPS} other services" if len(waiting) > _NAMED_GROUPS else ""
    word = "task waited" if waiting.total() == 1 else "tasks waited"
    tasks = f"{waiting.total()} {word} for a node: {groups}{more}" if waiting else "no task waited for a node"
    message = f"{error.message}; at {(now - EPOCH) / api.SECOND:.2f} s of the run, {tasks}"
    return LimitExceeded(error.plugin, error.hook, message, error.status)


def _what_needs_jobs(run: Run, host: Host) -> str:
    """Return a setting of the run that has no effect without jobs; empty if there is none."""
    if run.queue:
        return f"the queue {run.queue}"
    return next((f"the plugin {name}" for name in host.hooks.simulation_plugins), "checkpoints" * bool(run.checkpoint))


def _check_times(run: Run, end: api.Duration) -> None:
    if run.checkpoint < 0:
        raise api.InvalidSpec(f"the time between checkpoints is {run.checkpoint / 1e9:g} s, wanted: 0 or more")
    if run.horizon < 0 or not 0 <= run.warmup < end:
        raise api.InvalidSpec(
            f"the warm-up is {run.warmup / 1e9:g} s, wanted: 0 or more, and less than the run of {end / 1e9:g} s"
        )


def _nodes(machines: Sequence[TraceMachine], events: Sequence[MachineEvent], seed: int) -> list[api.Node]:
    """Convert the machines to nodes. Ties go to the lowest id, so the seed determines the ids."""
    ids = [api.NodeId(f"n{number:06}") for number in range(len(machines))]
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
    run: Run, host: Host, log: Path | None, progress: Callable[[float], None] | None, watch: Watcher | None
) -> RunResult:
    """Run a scenario file, which has its own cluster and simulates each message."""
    from swarmlab.sim import load_scenario, play_scenario

    if run.cluster or run.horizon:
        raise api.InvalidSpec(f"{run.workload}: a scenario has its own cluster and end, wanted: no other ones")
    scenario = load_scenario(Path(run.workload))
    end = parse_duration(scenario.until)
    _check_times(run, end)
    specs = [entry.spec(name).task for name, entry in scenario.services.items()]
    counts = np.array([entry.replicas for entry in scenario.services.values()], np.int64)
    found: list[tuple[SimCluster, RunMetrics]] = []

    def follow(cluster: "SimCluster") -> None:
        columns, counted = SchedulerColumns(), -1

        def seen() -> SchedulerView:
            nonlocal columns, counted
            if cluster.view.version != counted:
                columns, counted = SchedulerColumns(), cluster.view.version
                columns.reset(cluster.view)
            return columns.cluster_view(cluster.view, cluster.heap.now, Random(0), host)

        def moves() -> int:
            return sum(line.event == "moved" for line in cluster.log)

        found.append((cluster, RunMetrics(run, host, cluster.heap, seen, specs, counts, end, moves)))
        cluster.subscribe(found[0][1].on_commit)
        if watch is not None:
            watch(cluster, end)

    try:
        result = play_scenario(scenario, host, run.workload, run.decision_seed, log, progress=progress, follow=follow)
    except LimitExceeded as error:
        raise _with_decision(error, found[0][0].view, found[0][0].heap.now) from error
    [(cluster, run_metrics)] = found
    more = {"unmet": float(len(result.failures))}
    return run_metrics.result(cluster.view, result.log_sha256, more, result.failures)


class TimedComponent:
    """Wraps a component, and adds the nanoseconds of each step in which it decides to `spans`.

    One that `debounces` decides only after timers.
    """

    def __init__(self, inner: Component, spans: list[int], *, debounces: bool = True) -> None:
        self._debounces = debounces
        self._inner = inner
        self.name = inner.name
        self._spans = spans

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Call the component's `step`."""
        if self._debounces and not isinstance(event, TimerFired):
            return self._inner.step(event, now)
        begin = time.perf_counter_ns()
        effects = self._inner.step(event, now)
        if any(isinstance(effect, Propose) for effect in effects):
            self._spans.append(time.perf_counter_ns() - begin)
        return effects
