"""The port of the players of a trace, and the choice of the cheapest cluster and player for a run."""

import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import CommittingCluster, ObservedCluster, find_settings
from swarmlab.control_plane.virtual.virtual_cluster import Recorder, VirtualCluster, found_virtual_cluster
from swarmlab.framework.component import Component, Effect, Event, Propose, Record
from swarmlab.laboratory.experiment.meters.batch_results import WorkMeter
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.plugin_results import PluginMeter
from swarmlab.laboratory.experiment.meters.run_metrics import ClusterSample, RunMetrics
from swarmlab.laboratory.experiment.meters.usage_meter import UsageMeter
from swarmlab.laboratory.experiment.move_settings import can_move
from swarmlab.laboratory.experiment.platforms.profiles import SWARMLAB, PlatformProfile
from swarmlab.laboratory.experiment.players.elastic_player import ElasticTracePlayer
from swarmlab.laboratory.experiment.players.elastic_pool import ElasticPoolCluster, ElasticPoolPlayer
from swarmlab.laboratory.experiment.players.elastic_work import ElasticJobs
from swarmlab.laboratory.experiment.players.pool_player import PoolCluster, PoolPlayer, is_pool_run
from swarmlab.laboratory.experiment.players.started_tasks import StartedTask
from swarmlab.laboratory.experiment.players.trace_objects import to_task_start
from swarmlab.laboratory.experiment.players.trace_player import TracePlayer
from swarmlab.laboratory.experiment.players.work_progress import WorkProgress
from swarmlab.laboratory.experiment.power.machine_labels import needs_meter
from swarmlab.laboratory.experiment.power.power_meter import PowerMeter
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.notes import Note
from swarmlab.laboratory.traces.trace import is_service
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.host import Host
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
    #: The lifetime of each task on its fastest machine.
    best_times: NDArray[np.int64]
    #: Planned duration of the run, and its duration if the jobs are ever so fast.
    end: api.Duration
    earliest_end: api.Duration
    notes: Sequence[Note]
    elastic: ElasticJobs | None = None
    #: As in `RunResult`.
    doubts: Sequence[str] = ()
    #: {index of a task that runs at the start: its place}
    started: Mapping[int, StartedTask] = {}
    #: Notes about these, which come before the others.
    start_notes: Sequence[Note] = ()
    profile: PlatformProfile = SWARMLAB
    #: The last arrival or node change, with the time for the moves that follow it.
    last_event: api.Duration = api.Duration(0)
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
    on_sample: Callable[[ClusterSample], None],
    watch: RunObserver | None,
    spool: Path | None = None,
) -> tuple[ObservedCluster, WorkloadPlayer, RunMetrics]:
    """Return a new cluster, its player, and its meters.

    `spans` gets the real nanoseconds of each decision. `watch` needs commits, which a pool does not have.
    `spool` is as for `TablePacker`.
    """
    trace, nodes = prepared.trace, prepared.nodes
    at_best = replace(trace, lifetime=prepared.best_times)
    counts = np.bincount(trace.kind[prepared.arrives], minlength=len(prepared.specs)).astype(np.int64)
    has_meter = needs_meter(trace, host)
    if not watch and not has_meter and not trace.usage and not prepared.started and is_pool_run(run, trace, host):
        pool = (PoolCluster if prepared.elastic is None else ElasticPoolCluster)(trace, prepared.specs, nodes[0], host)
        metrics = RunMetrics(run, pool, prepared.specs, counts, prepared.end, on_sample)
        play = PoolPlayer if prepared.elastic is None else partial(ElasticPoolPlayer, prepared.elastic)
        pool_player = play(run, pool, prepared.rejected, metrics, on_record, spans)
        if run.period_tables:  # Most runs can save this import.
            from swarmlab.laboratory.experiment.players.trace_periods import follow_pool

            metrics.add(follow_pool(prepared, pool, pool_player, spool))
        metrics.complete(WorkMeter(at_best, pool, pool_player.progress), PluginMeter(pool, metrics.definitions))
        return pool, pool_player, metrics
    settings = find_settings(run.parameters, host)
    cluster = found_virtual_cluster(
        run.decision_seed,
        host,
        nodes,
        on_record,
        lambda scheduler: TimedComponent(scheduler, spans),
        # Services that arrive together get their tasks in several commits, one of each orchestrator.
        gathers=not trace.jobs and any(map(is_service, trace.kinds)),
        settings=settings if can_move(host, settings) else None,
        placing_host=_load_platform_host(prepared.profile, host) if run.placer == "platform" else None,
    )
    if run.placer == "platform":  # It marks a cluster that ignores swarmlab's labels when it replaces a task.
        cluster.commit(api.Changes.atomic(api.Create(PROMISE_EXTENSION)))
    cluster.move_time = run.move_time
    if host.hooks.start_delays:
        cluster.find_start_delay = lambda task, node: host.start_delay(to_task_start(task, node, cluster.elapsed))
    host.scaling_platform = "" if prepared.profile is SWARMLAB else prepared.profile.title
    metrics = RunMetrics(run, cluster, prepared.specs, counts, prepared.end, on_sample)
    cluster.subscribe(metrics.on_commit)
    cluster.subscribe_power(metrics.on_power)
    periods = None
    if run.period_tables:  # Most runs can save this import.
        from swarmlab.laboratory.experiment.players.trace_periods import follow_cluster

        periods = follow_cluster(prepared, cluster, spool)
        metrics.add(periods)
    _apply_profile(prepared.profile, cluster, metrics)
    if has_meter and host.hooks.powers:  # Most runs can save this import.
        from swarmlab.laboratory.experiment.power.power_controller import PowerController

        others = trace.start.others if trace.start else ()
        PowerController(cluster, {nodes[machine].id for machine, _ in others})
    if watch:
        watch(cluster, prepared.end)
    scene = None if trace.jobs else record_scene(run, cluster, prepared.end, of_scenario=False)
    create = TracePlayer if prepared.elastic is None else partial(ElasticTracePlayer, prepared.elastic)
    player = create(
        trace,
        prepared.specs,
        cluster,
        [node.id for node in nodes],
        prepared.rejected,
        metrics.tasks.count_restarts,
        run.preemption_cost,
        run.checkpoint,
    )
    if periods is not None:
        periods.list_planned_ends = player.list_planned_ends
    if prepared.started:
        player.start_tasks(prepared.started)
        metrics.tasks.add_placements([(cluster.events.start, cluster.events.start)] * cluster.view.count(api.Task))
    usage = UsageMeter(trace, cluster, player, run.warmup, [node.id for node in nodes]) if trace.usage else None
    power = PowerMeter(cluster, run.warmup, usage) if has_meter else None
    work = WorkMeter(at_best, cluster, player.progress)
    plugins = PluginMeter(cluster, metrics.definitions, power.periods if power else ())
    metrics.complete(usage, scene, work, power, plugins, read_shares=usage.read_node_shares if usage else None)
    if prepared.rollouts and prepared.started:
        from swarmlab.laboratory.experiment.platforms.opt_in import OptInRollouts

        OptInRollouts(cluster, prepared.rollouts, metrics.tasks.uncounted)
    return cluster, player, metrics


def record_scene(run: Run, cluster: CommittingCluster, end: api.Duration, *, of_scenario: bool) -> Meter | None:
    """Return the recorder of the scene, if the run wants one."""
    if not run.scene:
        return None
    from swarmlab.laboratory.experiment.meters.scene_observer import SceneObserver  # Most runs can save this import.

    scene = SceneObserver(run, of_scenario=of_scenario)
    scene.follow(cluster, end)
    return scene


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

        PodFailover(cluster, metrics.tasks.count_restarts)
    if profile.moves_by_update and cluster.rebalancer is not None:
        from swarmlab.laboratory.experiment.platforms.promises import follow_docker_promises

        follow_docker_promises(cluster)


class TimedComponent:
    """Wraps a component, and adds the nanoseconds of each step in which it decides to `spans`."""

    def __init__(self, inner: Component, spans: list[int]) -> None:
        self._inner = inner
        self.name = inner.name
        self._spans = spans

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Call the component's `step`."""
        begin = time.perf_counter_ns()
        effects = self._inner.step(event, now)
        span = time.perf_counter_ns() - begin
        if Propose in map(type, effects) and any(map(_is_decision, effects)):
            self._spans.append(span)
        return effects


def _is_decision(effect: Effect) -> bool:
    """Return whether it records the choice of a strategy or queue. A move or a global task comes with its node."""
    return type(effect) is Record and (bool(effect.fields.get("strategy")) or effect.name in ("preempted", "resized"))
