"""The port of the players of a trace, and the choice of the cheapest cluster and player for a run."""

import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import CommittingCluster, ObservedCluster, find_settings
from swarmlab.control_plane.virtual.virtual_cluster import Recorder, VirtualCluster, found_virtual_cluster
from swarmlab.framework.component import Component, Effect, Event, Propose, TimerFired
from swarmlab.laboratory.experiment.move_settings import can_move
from swarmlab.laboratory.experiment.platforms.profiles import SWARMLAB, PlatformProfile
from swarmlab.laboratory.experiment.players.elastic_player import ElasticTracePlayer
from swarmlab.laboratory.experiment.players.elastic_pool import ElasticPoolCluster, ElasticPoolPlayer
from swarmlab.laboratory.experiment.players.elastic_work import ElasticJobs
from swarmlab.laboratory.experiment.players.pool_player import PoolCluster, PoolPlayer, is_pool_run
from swarmlab.laboratory.experiment.players.started_tasks import StartedTask
from swarmlab.laboratory.experiment.players.trace_player import TracePlayer
from swarmlab.laboratory.experiment.players.work_progress import WorkProgress
from swarmlab.laboratory.experiment.power.machine_labels import needs_meter
from swarmlab.laboratory.experiment.run_metrics import RunMetrics
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.notes import (
    Note,
)
from swarmlab.plugin import Host
from swarmlab.plugin.hosting.loading import load_installed
from swarmlab.scheduling.moves import PROMISE_EXTENSION

#: Called with the cluster and the duration of the run before it begins.
RunObserver = Callable[[CommittingCluster, api.Duration], None]


class WorkloadPlayer(Protocol):
    """Plays the arrivals and ends of a trace on a simulated cluster."""

    progress: WorkProgress

    @property
    def last_task_change(self) -> api.Instant:
        """Time of the last arrival, start, stop or end."""

    def run_until(self, elapsed: api.Duration) -> None:
        """Run the simulation until `elapsed`."""

    def run_until_jobs_end(self, horizon: api.Duration) -> None:
        """Run until the last job has ended or nothing can start any more, at most until `horizon` unless that is 0."""

    def describe_decision(self) -> str:
        """Return which decision is being made, for an error."""


class PreparedTrace(NamedTuple):
    """A trace with all that follows from the settings of its run."""

    trace: Trace
    #: The task spec of each kind, and the node of each machine.
    specs: Sequence[api.TaskSpec]
    nodes: Sequence[api.Node]
    #: Whether each task arrives within the run, and whether it can never start.
    arrives: NDArray[np.bool_]
    rejected: NDArray[np.bool_]
    #: Planned duration of the run.
    end: api.Duration
    notes: Sequence[Note]
    elastic: ElasticJobs | None = None
    #: As in `RunResult`.
    doubts: Sequence[str] = ()
    #: {index of a task that runs at the start: its place}
    started: Mapping[int, StartedTask] = {}
    #: Notes about these, which come before the others.
    start_notes: Sequence[Note] = ()
    profile: PlatformProfile = SWARMLAB
    #: As in `RunResult` and `RunReasons`.
    unmodelled: Sequence[str] = ()
    names_nodes: bool = False
    #: As in `RolloutPlan`.
    rollouts: Mapping[str, Sequence[str]] = {}


def create_player(
    run: Run,
    prepared: PreparedTrace,
    host: Host,
    on_record: Recorder,
    spans: list[int],
    measure: Callable[[ObservedCluster], RunMetrics],
    observers: Sequence[RunObserver],
) -> tuple[ObservedCluster, WorkloadPlayer, RunMetrics]:
    """Return a new cluster, its player, and the metrics that `measure` creates for it.

    `spans` gets the real nanoseconds of each decision. `observers` need commits, which a pool does not have.
    """
    trace, nodes = prepared.trace, prepared.nodes
    has_meter = needs_meter(trace, host)
    if not observers and not has_meter and not trace.usage and not prepared.started and is_pool_run(run, trace, host):
        pool = (PoolCluster if prepared.elastic is None else ElasticPoolCluster)(trace, prepared.specs, nodes[0], host)
        metrics = measure(pool)
        play = PoolPlayer if prepared.elastic is None else partial(ElasticPoolPlayer, prepared.elastic)
        return pool, play(run, pool, prepared.rejected, metrics, on_record, spans), metrics
    settings = find_settings(run.parameters, host)
    is_exact = bool(trace.jobs or trace.usage)
    cluster = found_virtual_cluster(
        run.decision_seed,
        host,
        nodes,
        on_record,
        lambda scheduler: TimedComponent(scheduler, spans, debounces=not is_exact),
        exact=is_exact,
        settings=settings if can_move(host, settings) else None,
        placing_host=_load_platform_host(prepared.profile, host) if run.placer == "platform" else None,
    )
    if run.placer == "platform":  # It marks a cluster that ignores swarmlab's labels when it replaces a task.
        cluster.commit(api.Changes.atomic(api.Create(PROMISE_EXTENSION)))
    cluster.move_time = run.move_time
    metrics = measure(cluster)
    cluster.subscribe(metrics.on_commit)
    _apply_profile(prepared.profile, cluster, metrics)
    if has_meter:  # Most runs can save these imports.
        from swarmlab.laboratory.experiment.power.power_controller import PowerController
        from swarmlab.laboratory.experiment.power.power_meter import PowerMeter

        power = metrics.power = PowerMeter(cluster, run.warmup)
        if host.hooks.powers:
            others = trace.start.others if trace.start else ()
            PowerController(cluster, {nodes[machine].id for machine, _ in others})
    for observer in observers:
        observer(cluster, prepared.end)
    create = TracePlayer if prepared.elastic is None else partial(ElasticTracePlayer, prepared.elastic)
    player = create(
        trace,
        prepared.specs,
        cluster,
        [node.id for node in nodes],
        prepared.rejected,
        metrics.count_restarts,
        run.preemption_cost,
        run.checkpoint,
    )
    if prepared.started:
        player.start_tasks(prepared.started)
        metrics.count_started(cluster.view.count(api.Task))
    if trace.usage:
        from swarmlab.laboratory.experiment.usage_meter import UsageMeter

        usage = UsageMeter(trace, cluster, player, run.warmup, [node.id for node in nodes])
        metrics.read_usage, metrics.sample_usage = usage.read_metrics, usage.read_series
        metrics.read_overload = lambda: usage.overload
        if metrics.arm_recorder:
            metrics.arm_recorder.read_shares = usage.read_node_shares
        if has_meter:
            power.pop_cpu_seconds, usage.on_sample = usage.pop_cpu_seconds, power.end_periods
    if prepared.rollouts and prepared.started:
        from swarmlab.laboratory.experiment.platforms.opt_in import OptInRollouts

        OptInRollouts(cluster, prepared.rollouts, metrics.task_counter.uncounted)
    return cluster, player, metrics


def _load_platform_host(profile: PlatformProfile, host: Host) -> Host:
    """Return the host that places tasks as the platform does, without any plugin. Those of `host` observe it."""
    own = Host.load(profile.baseline, (), {}, strict=True, catalog=load_installed(shipped=True))
    own.registry.reads_labels = False
    own.measuring_hosts += [host] if host.hooks.observers else host.measuring_hosts
    return own


def _apply_profile(profile: PlatformProfile, cluster: VirtualCluster, metrics: RunMetrics) -> None:
    """Give the cluster the failover and the move rules of the platform. Most runs can save these imports."""
    cluster.lost_after = profile.lost_after
    if profile.has_pods:
        from swarmlab.laboratory.experiment.platforms.pods import PodFailover

        PodFailover(cluster, metrics.count_restarts)
    if profile.moves_by_update and cluster.rebalancer is not None:
        from swarmlab.laboratory.experiment.platforms.promises import follow_docker_promises

        follow_docker_promises(cluster)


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
