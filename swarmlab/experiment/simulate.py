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

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.component import Component, Effect, Event, Propose, TimerFired, derived_rng
from swarmlab.component.virtual_time import EPOCH, LogLine
from swarmlab.experiment.candidate_process import open_catalog
from swarmlab.experiment.repacking import find_unplaceable
from swarmlab.experiment.run_metrics import ClusterSample, RunMetrics
from swarmlab.experiment.runs import Interrupted, Run, RunResult
from swarmlab.experiment.trace_player import TracePlayer, node_of, task_spec
from swarmlab.manager.scheduler import SchedulerColumns
from swarmlab.manager.scheduler.view import SchedulerView
from swarmlab.manager.virtual_cluster import VirtualCluster, found_virtual_cluster
from swarmlab.metrics.quality import percentile
from swarmlab.plugin import Host, with_default_plugins
from swarmlab.plugin.circuit_breaker import LimitExceeded
from swarmlab.store import Snapshot
from swarmlab.traces import MachineEvent, Trace, TraceMachine
from swarmlab.traces.sources import is_scenario, open_machines, open_trace
from swarmlab.traces.trace import report_notes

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

    def __call__(self, at: api.Duration, component: str, event: str, fields: Mapping[str, Any]) -> None:
        """Add a line to the log."""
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
        """Close the file."""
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


def simulate(
    run: Run,
    *,
    log: Path | None = None,
    progress: Callable[[float], None] | None = None,
    watch: Watcher | None = None,
) -> RunResult:
    """Run a workload or scenario, and return its metrics.

    Args:
        run: Settings of the run.
        log: File for the decision log, one JSON object per line; compressed if its name ends in ".gz".
        progress: Called with the completed share of the virtual time.
        watch: Called with the cluster and the duration of the run before it begins. It must not change the cluster.

    Raises:
        LimitExceeded: A strategy or plugin reached one of `run.limits`. It ended with its process.
        Unsupported: The run must be confined, but the system cannot do that.
        NotFound: A file does not exist.
        InvalidSpec: The workload or the cluster is invalid, or they do not fit together.
        PluginError: The strategy is unknown or has returned an invalid result.
        Interrupted: The user pressed Ctrl-C. The exception has the result so far.
    """
    plugins = with_default_plugins(run.plugins)
    with open_catalog([run.strategy, *plugins], run.limits) as catalog:
        host = Host.load(
            run.strategy,
            plugins,
            parameters=dict(run.parameters),
            strict=True,
            catalog=catalog,
            yardstick="optimal" if run.regret else "",
            measure={"objective": run.regret} if run.regret else {},
        )
        if is_scenario(run.workload):
            return simulate_scenario(run, host, log, progress, watch)
        trace = open_trace(run.workload, run.seed)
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
    end = run.horizon or api.Duration(trace.span + AFTER)
    _check_times(run, end)
    specs = [task_spec(kind) for kind in trace.kinds]
    own_machines = tuple(machines) == trace.machines
    nodes = _nodes(machines, trace.events if own_machines else (), run.decision_seed)
    counts = np.bincount(trace.kind[trace.at <= end], minlength=len(specs)).astype(np.int64)
    if not counts.any():
        raise api.InvalidSpec(
            f"no task of {trace.name} arrives within the run of {end / 1e9:g} s, wanted: a longer one"
        )
    refused = find_unplaceable(
        [spec if count else None for spec, count in zip(specs, counts, strict=True)], nodes, host
    )
    notes = [
        *notes,
        *(
            f"{counts[kind]} tasks of {trace.kinds[kind].name} fit on no machine: {why}"
            for kind, why in refused.items()
        ),
    ]
    decision_log, spans = DecisionLog(log), list[int]()
    cluster = found_virtual_cluster(
        run.decision_seed, host, nodes, decision_log, lambda scheduler: TimedComponent(scheduler, spans)
    )
    run_metrics = RunMetrics(
        run,
        host,
        cluster.heap,
        cluster.current_view,
        specs,
        counts,
        end,
        lambda: decision_log.counts.get("moved", 0),
        on_sample,
    )
    cluster.subscribe(run_metrics.on_commit)
    if watch is not None:
        watch(cluster, end)
    player = TracePlayer(trace, specs, cluster, [node.id for node in nodes] if own_machines else (), refused)

    def finish(done: float) -> RunResult:
        rejected = sum(int(counts[kind]) for kind in refused) / max(int(counts.sum()), 1)
        times = {f"decision_ms_p{share}": percentile(np.array(spans), share / 100) / 1e6 for share in (50, 99)}
        more = {"rejected": rejected, **player.job_metrics(run.warmup), **times}
        return run_metrics.result(cluster.view, decision_log.sha256, more, notes, done)

    step = 0
    with closing(decision_log):
        try:
            for step in range(1, STEPS + 1):
                player.run_until(api.Duration(end * step // STEPS))
                if progress is not None:
                    progress(step / STEPS)
        except KeyboardInterrupt as error:
            raise Interrupted(finish((step - 1) / STEPS)) from error
        except LimitExceeded as error:
            raise _with_decision(error, cluster.view, cluster.heap.now) from error
    return finish(1.0)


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


def _check_times(run: Run, end: api.Duration) -> None:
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
    """Wraps a component, and adds the nanoseconds of each step in which it decides to `spans`."""

    def __init__(self, inner: Component, spans: list[int]) -> None:
        self._inner = inner
        self.name = inner.name
        self._spans = spans

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        """Call the component's `step`."""
        if not isinstance(event, TimerFired):
            return self._inner.step(event, now)
        begin = time.perf_counter_ns()
        effects = self._inner.step(event, now)
        if any(isinstance(effect, Propose) for effect in effects):
            self._spans.append(time.perf_counter_ns() - begin)
        return effects
