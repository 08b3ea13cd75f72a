"""Measures the metrics of a run: placements, restarts and waiting times of tasks, and the load of nodes."""

import time
from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import chain, zip_longest
from statistics import fmean
from typing import TYPE_CHECKING, NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.framework.component import derived_rng
from swarmlab.framework.metrics.quality import percentile
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.laboratory.experiment.custom_metrics import CustomMetrics
from swarmlab.laboratory.experiment.load_series import LoadSeries, ReadLoad, TypicalTasks
from swarmlab.laboratory.experiment.measures import DENSITY, ESTIMATES, VIOLATIONS
from swarmlab.laboratory.experiment.reason_recorder import ReasonRecorder
from swarmlab.laboratory.experiment.repacking import PackingEstimate
from swarmlab.laboratory.experiment.runs import ArmAims, NodeOverload, Run, RunNode, RunResult
from swarmlab.laboratory.experiment.violation_meter import ViolationMeter
from swarmlab.laboratory.traces.notes import (
    NoteCode,
    to_notes,
)
from swarmlab.plugin import NOT_SEARCHED, Host
from swarmlab.plugin.hosting.queues.job_placer import Units
from swarmlab.plugin.hosting.validation import read_aim
from swarmlab.scheduling.facts.task_states import is_excluded, is_live, is_pending
from swarmlab.scheduling.moves import is_move
from swarmlab.scheduling.scheduler.view import SchedulerView

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.power.power_meter import PowerMeter

#: Seconds from which the time of the estimates is worth a hint.
SLOW_ESTIMATES = 2.0
#: Number of samples of a run.
SAMPLE_COUNT = 300
#: Maximum number of nodes in the heat map.
ROWS = 200
#: {first word of a series: its value while no node has the resource}; for others it is 0.
DEFAULTS = {"peak": 1.0, "fairness": 1.0}


class ClusterSample(NamedTuple):
    """Sample of the cluster at one time."""

    #: Seconds since the start.
    at: float
    #: Tasks on each node, in the order of `RunResult.heat`, without those that join later.
    heat: list[int]
    read_load: ReadLoad
    #: {series: value} of those that are not about the load.
    others: Mapping[str, float]
    #: No task has had a node yet, so the sample says nothing about a strategy.
    is_early: bool = False

    @property
    def values(self) -> Mapping[str, float]:
        """{series: value}. Reading it during the run is slower than afterwards."""
        return {**self.read_load(), **self.others}


class PoolLoad(NamedTuple):
    """Free amounts of a single node, and the numbers of tasks."""

    free: Units
    running: int
    waiting: int


#: States of tasks that ended unexpectedly.
FAILED = (api.TaskState.FAILED, api.TaskState.REJECTED, api.TaskState.ORPHANED)
# Read for every task of every commit: a name of the module is faster than one of the class.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE
_UPDATED = api.ChangeKind.UPDATED


class TaskCounter:
    """Counters that are updated with each commit of a run."""

    def __init__(self) -> None:
        #: Creation times and waiting times of all tasks that got a node.
        self._created, self._wait_times = array("q"), array("q")
        #: Number of running tasks that were lost, because they or their machine failed.
        self.restarts = 0
        #: Number of placements during the warm-up.
        self._warmup_placements = 0
        #: Current number of pending tasks.
        self.waiting = 0
        #: Services whose tasks are being replaced like for like. Their placements would dilute the waits.
        self.uncounted = set[api.ServiceId]()

    @property
    def has_placed(self) -> bool:
        """Whether any task has had a node."""
        return bool(self._created)

    def end_warmup(self) -> None:
        """Reset the counters of placements and restarts."""
        self.restarts, self._warmup_placements = 0, len(self._created)

    def add_placements(self, placements: Sequence[tuple[int, int]]) -> None:
        """Count tasks that got a node without a commit: (creation, placement) of each."""
        self._created.extend([created for created, _ in placements])
        self._wait_times.extend([placed - created for created, placed in placements])

    def on_commit(self, event: Committed) -> None:
        """Update the counters with a commit."""
        for change in event.changes:
            new, old = change.object, change.old
            if change.kind is not _UPDATED:
                if type(new) is api.Task and is_pending(new):
                    self.waiting += 1 if change.kind is api.ChangeKind.CREATED else -1
                continue
            if type(new) is api.Task:
                assert isinstance(old, api.Task)
                state, before = new.status.state, old.status.state
                if before < _ASSIGNED:
                    self.waiting += is_pending(new) - is_pending(old)
                if state is before:
                    continue
                if before < _ASSIGNED <= state < _COMPLETE and new.service_id not in self.uncounted:
                    created = (new.meta.updated_at if is_excluded(old) else new.meta.created_at) or api.Instant(0)
                    self._created.append(created)
                    self._wait_times.append((new.meta.updated_at or created) - created)
                elif before is _RUNNING and state in FAILED and is_live(old):
                    self.restarts += 1
            elif type(new) is api.Node:
                assert isinstance(old, api.Node)
                if new.status.state is api.NodeState.DOWN and old.status.state is not api.NodeState.DOWN:
                    tasks = event.view.tasks_on(new.id)
                    self.restarts += sum(task.status.state is _RUNNING and is_live(task) for task in tasks)

    def metrics(
        self, tasks: Iterable[api.Task], start: api.Instant, warmup: api.Duration, now: api.Instant
    ) -> dict[str, float]:
        """Return the metrics after the warm-up: waiting times, placements, restarts, and the share of pending tasks.

        Tasks that are still pending count with their waiting time until `now`.
        """
        since = api.after(start, warmup)
        created, wait_times = np.array(self._created, np.int64), np.array(self._wait_times, np.int64)
        is_placed = created + wait_times <= now
        created, wait_times = created[is_placed], wait_times[is_placed]
        waiting = [task.meta.created_at or now for task in tasks if is_pending(task) and not is_move(task)]
        still = now - np.array([at for at in waiting if at >= since], np.int64)
        waits = np.concatenate([wait_times[created >= since], still]) / 1e9
        return {
            "pending_seconds_p50": percentile(waits, 0.5),
            "pending_seconds_p90": percentile(waits, 0.9),
            "pending_seconds_p99": percentile(waits, 0.99),
            "unplaced": len(still) / len(waits) if len(waits) else 0.0,
            "placed": float(len(created) - self._warmup_placements),
            "restarts": float(self.restarts),
        }


#: Number of plans that are evaluated for `regret`, spread evenly over the run.
EVALUATIONS = 20


class RunMetrics:
    """Collects the metrics of a run. `on_commit` must be called for each commit.

    It samples the cluster `SAMPLE_COUNT` times, at a random time in each of as many equal intervals. So the mean of the
    samples is a mean over time, and periods of the workload do not bias it.

    Args:
        run: Settings of the run.
        cluster: It has not begun to run. Its host has an evaluation strategy for `regret`.
        specs: Kinds of tasks in the workload.
        counts: Number of tasks of each kind. The most frequent kinds define usable capacity.
        end: Duration of the run. If it lasts longer, call `continue_sampling` then.
        on_sample: Called with each sample of the cluster.
        every_plan: Evaluate all plans for `regret`, not only `EVALUATIONS`.
    """

    def __init__(
        self,
        run: Run,
        cluster: ObservedCluster,
        specs: Sequence[api.TaskSpec],
        counts: NDArray[np.int64],
        end: api.Duration,
        on_sample: Callable[[ClusterSample], None] | None = None,
        *,
        every_plan: bool = False,
    ) -> None:
        self._run, self._cluster, self._host, self._events = run, cluster, cluster.host, cluster.events
        self._custom = CustomMetrics(cluster)
        self._on_sample, self._every_plan = on_sample, every_plan
        self.power: PowerMeter | None = None
        #: Return the metrics of the run and those of this instant, if a `UsageMeter` measures them.
        self.read_usage: Callable[[], Mapping[str, float]] = dict
        self.sample_usage: Callable[[], Mapping[str, float]] = dict
        self.read_overload: Callable[[], NodeOverload | None] = lambda: None
        self.arm_recorder = None
        if run.samples:
            from swarmlab.laboratory.experiment.arm_recorder import ArmRecorder  # Most runs can save this import.

            self.arm_recorder = ArmRecorder(cluster, end)
        self._reason_recorder = ReasonRecorder(cluster, run.warmup) if run.reasons else None
        self._begun = time.perf_counter()
        self.task_counter, self._violations = TaskCounter(), ViolationMeter()
        #: Number of moves during the warm-up.
        self._moves_before = 0
        self._load = LoadSeries(TypicalTasks(specs, counts), all_series=run.all_series)
        #: The cluster at its highest allocation, and the time, at `mark_end`.
        self._fullest: tuple[Snapshot | None, api.Instant] = None, self._events.now
        #: Complete samples. Ctrl-C may interrupt the current one.
        self._samples: list[ClusterSample] = []
        #: Nodes of the last sample; those of the heat map; and their places among the former, -1 after a removal.
        self._known_nodes: Sequence[api.NodeId] = ()
        self._rows: list[api.NodeId] = []
        self._row_places: list[int] = []
        #: {node: its name}, also of those that were removed.
        self._names: dict[api.NodeId, str] = {}
        #: The pool of a run without commits, and the cache {(free amounts, whether a task runs): series}.
        self._pool: PoolLoad | None = None
        self._pool_series: dict[tuple[Units, bool], ReadLoad] = {}
        #: Whether there was a commit since the last sample.
        self._has_changed = True
        self._is_finished = False
        #: Number of evaluated plans when the next evaluation was requested.
        self._evaluated = 0
        self._host.evaluator.paused = not every_plan
        self._rng = derived_rng(run.decision_seed, "meter")
        self._interval = end / SAMPLE_COUNT
        for number in range(SAMPLE_COUNT):
            self._schedule((number + self._rng.random()) * end / SAMPLE_COUNT, self._sample)
        if run.warmup:
            self._schedule(run.warmup, self._end_warmup)
        for number in range(EVALUATIONS if run.regret else 0):
            self._schedule(end * number // EVALUATIONS, self._evaluate_next_plan)

    def _schedule(self, elapsed: float, action: Callable[[], None]) -> None:
        self._events.schedule_at(api.after(self._events.start, api.Duration(int(elapsed))), action)

    def on_commit(self, event: Committed) -> None:
        """Update the metrics with a commit."""
        self.task_counter.on_commit(event)
        self._custom.on_commit(event)
        if self._violations.has_rules:
            self._violations.on_commit(event, self._events.now)
        if self._reason_recorder is not None:
            self._reason_recorder.on_commit(event)
        self._has_changed = True
        if not self._host.evaluator.paused and len(self._host.evaluator.proofs) > self._evaluated:
            self._host.evaluator.paused = not self._every_plan

    def count_placements(self, placements: Sequence[tuple[int, int]], pool: PoolLoad) -> None:
        """Update the metrics of a run without commits: (creation, placement) of new tasks, and the present load."""
        self.task_counter.add_placements(placements)
        self.task_counter.waiting, self._pool = pool.waiting, pool

    def count_started(self, tasks: int) -> None:
        """Count the tasks that run at the start as placed then, without a wait."""
        self.task_counter.add_placements([(self._events.start, self._events.start)] * tasks)

    def count_restarts(self, tasks: int) -> None:
        """Count running tasks that were deleted to start again, which no commit shows."""
        self.task_counter.restarts += tasks

    def continue_sampling(self) -> None:
        """Sample after `end`, too. At twice `SAMPLE_COUNT` samples, half are dropped and the interval doubles."""
        if len(self._samples) >= 2 * SAMPLE_COUNT:
            self._samples, self._interval = self._samples[1::2], 2 * self._interval

        def sample() -> None:
            if not self._is_finished:
                self._sample()
                self.continue_sampling()

        self._schedule((len(self._samples) + self._rng.random()) * self._interval, sample)

    def mark_end(self) -> None:
        """Let the time averages and the counts end now, unless this is called again."""
        self._fullest = self._load.fullest, self._events.now
        self._ended_samples, self._ended_view = self._samples.copy(), self._cluster.view
        self._ended_values = {
            **self.read_usage(),
            "moves": float(self._cluster.moves - self._moves_before),
            "restarts": float(self.task_counter.restarts),
        }
        self.overload = self.read_overload()
        for recorder in filter(None, (self.arm_recorder, self._reason_recorder)):
            recorder.mark_end()

    def _end_warmup(self) -> None:
        self.task_counter.end_warmup()
        self._moves_before = self._cluster.moves

    def _evaluate_next_plan(self) -> None:
        self._evaluated = len(self._host.evaluator.proofs)
        self._host.evaluator.paused = False

    def _sample(self) -> None:
        values = {"waiting": float(self.task_counter.waiting), "moves": float(self._cluster.moves)}
        if self._pool is not None:
            load, heat = self._sample_pool(self._pool)
            values["tasks"] = float(self._pool.running)
        elif self._has_changed:
            load, heat = self._sample_nodes()
        else:
            load, heat = self._samples[-1].read_load, self._samples[-1].heat
        values |= self.sample_usage()
        if self._violations.has_rules:
            values[VIOLATIONS] = self._violations.sample(self._cluster.current_view())
        if self._run.regret:
            values["regret"] = fmean(_regrets(self._host) or [0.0])
        at = (self._events.now - self._events.start) / 1e9
        if self.task_counter.has_placed:
            self._custom.sample(at)
        self._samples.append(ClusterSample(at, heat, load, values, is_early=not self.task_counter.has_placed))
        self._has_changed = False
        if self._on_sample is not None:
            self._on_sample(self._samples[-1])

    def _sample_nodes(self) -> tuple[ReadLoad, list[int]]:
        view = self._cluster.current_view()
        self._violations.has_rules |= view.has_hard_affinity
        return self._load.sample(view), self._heat(view) if self._run.all_series else []

    def _sample_pool(self, pool: PoolLoad) -> tuple[ReadLoad, list[int]]:
        """Return the series and the heat of a single node. Its view is costly, and the same loads return often."""
        load = pool.free, pool.running > 0
        if load in self._pool_series:
            return self._pool_series[load], [pool.running] * len(self._rows)
        self._pool_series[load], heat = self._sample_nodes()
        return self._pool_series[load], heat

    def _add_names(self, view: Snapshot) -> None:
        self._names |= {node.id: api.node_name(node) for node in view.nodes()}

    def _heat(self, view: SchedulerView) -> list[int]:
        """Return the tasks of the nodes in the heat map. A node that joins gets a new row, as long as there is room."""
        nodes = view.nodes
        if nodes.ids != self._known_nodes:
            self._add_names(view.snapshot)
            known, room = set(self._known_nodes), ROWS - len(self._rows)
            new = [node for node in nodes.ids if node not in known and node not in self._rows]
            self._rows += new[:: max(1, -(-len(new) // room))] if room else []
            places = {node: place for place, node in enumerate(nodes.ids)}
            self._known_nodes, self._row_places = nodes.ids, [places.get(node, -1) for node in self._rows]
        found: list[int] = np.append(nodes.tasks, 0)[self._row_places].tolist()
        return found

    def _series(self) -> dict[str, tuple[float, ...]]:
        """Return {series: values}. Samples without a node that has the resource get the default value."""
        samples = [sample.values for sample in self._samples]
        nothing = {name: DEFAULTS.get(name.partition("_")[0], 0.0) for name in dict.fromkeys(chain(*samples))}
        return {name: tuple([values.get(name, default) for values in samples]) for name, default in nothing.items()}

    def with_measures(self, result: RunResult) -> RunResult:
        """Return the result with the custom metrics and the aims. Raises PluginError."""
        return replace(self._custom.add_to(result), aims=_read_aims(self._host))

    def with_estimates(self, result: RunResult) -> RunResult:
        """Return the result with the wanted `ESTIMATES`. Call it last, since they can change the state of plugins."""
        run, (fullest, now) = self._run, self._fullest
        wanted = [name for name in ESTIMATES if not run.metrics or name in run.metrics]
        if "size_mean" in result.metrics and "inflation" in wanted:  # A queue can make any number of elastic tasks.
            wanted.remove("inflation")
        if fullest is None or result.done < 1 or not wanted:
            return result
        twin, before = self._host.clone(), time.perf_counter() - self._begun
        twin.caller.strict = twin.is_estimate = True
        repacking = PackingEstimate(fullest, now, twin, derived_rng(run.decision_seed, "repacking"))
        metrics, errors = dict(result.metrics), {}
        for name in wanted:
            try:
                metrics[name] = float(getattr(repacking, name)())
            except api.PluginError as error:
                errors[name] = f"{name} is empty: its estimate overfills the cluster, and failed there: {error}"
        metrics["run_seconds"] = time.perf_counter() - self._begun
        result = replace(result, has_slow_estimates=metrics["run_seconds"] - before > max(before, SLOW_ESTIMATES))
        result = replace(result, metrics=metrics, failed_estimates=(*errors,))
        return result.with_notes(after=to_notes(NoteCode.METRIC, errors.values()))

    def result(
        self,
        log_sha256: str,
        more: Mapping[str, float],
        done: float = 1.0,
    ) -> RunResult:
        """Return the result after the end of the run. `more` has metrics from elsewhere."""
        self._samples, self._is_finished = self._ended_samples, True
        run, events, series = self._run, self._events, self._series()
        view = self._ended_view
        self._add_names(view)
        if not self._load.has_unequal_nodes:
            series.pop(DENSITY, None)
        if any(VIOLATIONS in host.measure_names.plugins for host in (self._host, *self._host.measuring_hosts)):
            series.pop(VIOLATIONS, None)  # A plugin may have had the name first.
        warm = [place for place, sample in enumerate(self._samples) if sample.at >= run.warmup / 1e9]
        later = [place for place in warm if not self._samples[place].is_early] or warm or slice(None)
        metrics = {name: float(np.array(values)[later].mean()) for name, values in series.items()}
        metrics |= self.task_counter.metrics(view.tasks(), events.start, run.warmup, self._fullest[1])
        metrics |= self._ended_values
        metrics["disruption"] = (metrics["moves"] + metrics["restarts"]) / max(metrics["placed"], 1.0)
        notes = []
        if mean := metrics.get(VIOLATIONS):
            notes.append(self._violations.describe(mean))
        if run.regret:
            regrets = _regrets(self._host)
            if regrets:
                metrics["regret"] = fmean(regrets)
            else:
                metrics.pop("regret", None)
                notes.append(
                    f"regret: none of {len(self._host.evaluator.proofs)} plans was small enough to be evaluated"
                )
        metrics |= {**more, "run_seconds": time.perf_counter() - self._begun}
        return RunResult(
            run=run,
            # Convert numpy's numbers, which have another text form.
            metrics={name: float(value) for name, value in metrics.items()},
            log_sha256=log_sha256,
            series=series,
            at=tuple(sample.at for sample in self._samples),
            heat=tuple(zip_longest(*(sample.heat for sample in self._samples), fillvalue=0)),
            heat_nodes=tuple(self._names[node] for node in self._rows),
            nodes=tuple(RunNode(*node) for node in sorted(self._names.items())),
            samples=tuple(self.arm_recorder.finish().items()) if self.arm_recorder else (),
            reasons=self._reason_recorder.finish() if self._reason_recorder else None,
            done=done,
        ).with_notes(after=to_notes(NoteCode.METRIC, notes))


def _read_aims(host: Host) -> ArmAims:
    strategies = filter(None, (host.registry.rebalance_strategy, host.strategy))
    return ArmAims(
        plugins={name: aim for name, plugin in host.hooks.plugins.items() if (aim := read_aim(plugin))},
        strategies={one.name: one.aim for one in strategies if one.aim not in ("", "none")},
        measuring=tuple(one.plugin for one in host.hooks.measures),
    )


def _regrets(host: Host) -> list[float]:
    """Return the extra cost of each evaluated plan over the best one, divided by the best cost if that is above 1."""
    proofs = [proof for proof in host.evaluator.proofs if proof is not None and proof.goal != NOT_SEARCHED]
    return [proof.regret / max(1.0, abs(proof.value)) for proof in proofs]
