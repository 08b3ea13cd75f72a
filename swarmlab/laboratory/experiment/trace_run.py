"""Plays a prepared trace on a simulated cluster, and collects its result."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.framework.metrics.quality import percentile
from swarmlab.laboratory.experiment.meters.decision_log import DecisionLog
from swarmlab.laboratory.experiment.meters.job_outcomes import unserved_share
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.meters.plugin_results import with_decision
from swarmlab.laboratory.experiment.meters.reason_recorder import to_pool_reasons
from swarmlab.laboratory.experiment.meters.recorded_waits import recorded_wait_notes
from swarmlab.laboratory.experiment.meters.run_metrics import ClusterSample
from swarmlab.laboratory.experiment.players.player import PreparedTrace, RunObserver, create_player
from swarmlab.laboratory.experiment.players.trace_player import TracePlayer
from swarmlab.laboratory.experiment.power.machine_labels import boot_time_of, needs_meter
from swarmlab.laboratory.experiment.run_notes import describe_idle_end, describe_tariff, list_move_notes
from swarmlab.laboratory.experiment.run_start import describe_end, describe_placeless, is_static
from swarmlab.laboratory.experiment.runs import Interrupted, Run, RunResult
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.cluster_fit import describe_missing_load
from swarmlab.laboratory.traces.nodes.machines import read_own_labels
from swarmlab.laboratory.traces.notes import Note, NoteCode, to_notes
from swarmlab.laboratory.traces.trace import NO_JOB, is_service
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.queues.job_placer import RunFacts
from swarmlab.scheduling.facts.node_availability import NOT_ADDED
from swarmlab.scheduling.rebalancer.settings import NEW_NODE_WAIT

#: Number of steps of the planned duration, each with a call of `progress`.
STEPS = 200
#: The part of the progress of a task that comes with its start, and not with its arrival.
_SHARE_OF_START = 0.75


class RunCallbacks(NamedTuple):
    """The arguments of `simulate_trace` with these names."""

    progress: Callable[[float], None] | None
    watch: RunObserver | None
    on_sample: Callable[[ClusterSample], None] | None
    on_end: Callable[[], None]


class TraceRun:
    """The cluster, the player and the meters of one run."""

    def __init__(
        self,
        run: Run,
        prepared: PreparedTrace,
        host: Host,
        log: DecisionLog,
        callbacks: RunCallbacks,
        spool: Path | None = None,
    ) -> None:
        self._run, self._prepared, self._trace = run, prepared, prepared.trace
        self._host, self._log, self._callbacks = host, log, callbacks
        #: With a long queue, most of the work comes after the planned end.
        self._counts_starts = bool(self._trace.jobs) and not run.horizon
        self._done = 0.0
        #: Real nanoseconds of each decision.
        self._spans: list[int] = []
        host.run_facts = RunFacts(run.decision_seed, EPOCH, _find_log_start(self._trace))
        self._has_totals = needs_meter(self._trace, host)
        self._cluster, self._player, self._metrics = create_player(
            run, prepared, host, log, self._spans, self._on_sample, callbacks.watch, spool
        )

    def play(self) -> RunResult:
        """Return the result. Raises the same as `simulate`."""
        result = None
        try:
            self._play_until_all_start()
            result = self._read_result(1.0)
            player = self._open_player if self._has_totals else None
            result = self._with_totals(result, player.run_until_all_end() if player else self._metrics.end)
            if self._callbacks.progress is not None:
                self._callbacks.progress(1.0)
            return self._metrics.with_estimates(result)
        except KeyboardInterrupt as error:
            if result is None:
                self._mark_end()
                result = self._read_result(self._done)
            result = replace(result, done=self._done)
            if Period.TOTALS not in result.ends:
                result = self._with_totals(result, self._cluster.elapsed)
            raise Interrupted(result) from error
        except LimitExceeded as error:
            raise with_decision(error, self._player.describe_decision()) from error

    def _on_sample(self, sample: ClusterSample) -> None:
        if self._callbacks.on_sample is not None:
            self._callbacks.on_sample(sample)
        if self._counts_starts or self._cluster.elapsed > self._prepared.end:
            self._report_progress()

    def _report_progress(self) -> None:
        if self._counts_starts:
            share = self._player.progress.started_share()
        else:
            share = min(self._cluster.elapsed / self._prepared.end, 1.0)
            if not self._run.horizon:
                share -= _SHARE_OF_START * self._metrics.tasks.waiting / len(self._trace)
        self._done = max(self._done, min(share, 1 - 1 / STEPS))
        if self._callbacks.progress is not None:
            self._callbacks.progress(self._done)

    @property
    def _open_player(self) -> TracePlayer | None:
        """The player, if tasks outside jobs may go on beyond the planned end."""
        if self._run.horizon or (self._trace.job != NO_JOB).all():
            return None
        assert isinstance(self._player, TracePlayer), "a pool has only jobs"
        return self._player

    def _play_until_all_start(self) -> None:
        """Run until each task has started or never can. Only then is it known which start was the last."""
        for step in range(1, STEPS + 1):
            self._player.run_until(api.Duration(self._prepared.earliest_end * step // STEPS))
            if step < STEPS and not self._counts_starts:
                self._report_progress()
        if self._prepared.earliest_end < self._prepared.end:
            self._player.run_until_jobs_end(self._prepared.end)
        self._metrics.continue_sampling()
        if self._trace.jobs:
            self._player.run_until_jobs_end(self._run.horizon)
        self._mark_end()
        player = self._open_player
        while player and player.run_past_next_starts():
            self._mark_end(explains=not player.is_waiting)

    def _mark_end(self, *, explains: bool = True) -> None:
        """Let the time averages end now, unless this is called again. `explains`: find why no task moves."""
        self._log.mark_end()
        self._metrics.mark_end()
        rebalancer = getattr(self._cluster, "rebalancer", None) if explains else None  # A pool has none.
        self._standstill = rebalancer.automatic.explain_standstill(self._cluster.events.now) if rebalancer else ()
        self._callbacks.on_end()

    def _with_totals(self, result: RunResult, last_end: api.Duration) -> RunResult:
        result = replace(result, later_sha256=self._log.later_sha256 if self._has_totals else "")
        end = max(last_end, min(self._prepared.last_event, self._metrics.end))
        is_all_over = ENDLESS not in self._trace.lifetime and end > self._run.warmup
        result = self._metrics.finish(result, Period.TOTALS, end if is_all_over else max(end, self._metrics.end))
        return result.with_notes(after=to_notes(NoteCode.RECORDED_WAIT, recorded_wait_notes(result)))

    def _read_result(self, done: float) -> RunResult:
        """Return the result without the totals."""
        run, prepared, trace, cluster = self._run, self._prepared, self._trace, self._cluster
        rebalancer = getattr(cluster, "rebalancer", None)  # A pool has none.
        wait = NEW_NODE_WAIT if rebalancer and any(node.status == NOT_ADDED for node in prepared.nodes) else 0
        held_back = self._log.obstacles.finish(self._metrics.final_state, self._metrics.end, self._standstill, wait)
        notes = to_notes(NoteCode.PLUGIN, describe_tariff(run, self._host))
        notes += prepared.start_notes
        if prepared.started and (rebalancer or cluster.moves) and is_static(run, trace):
            text = describe_end(trace, prepared.started, self._metrics.final_state, is_moving=held_back.is_cut_off)
            notes.append(Note(NoteCode.END, text))
        notes += list_move_notes(held_back)
        notes += prepared.notes
        notes += to_notes(NoteCode.METRIC, describe_idle_end(run, self._player.last_task_change, cluster))
        result = self._metrics.read_averages(self._log.sha256, done).with_metrics(self._read_metrics(done))
        result = self._metrics.finish(result, Period.AVERAGES, self._metrics.end).with_notes(before=notes)
        if proofs := self._log.proofs.to_sentence():
            result = result.with_notes(after=[Note(NoteCode.RUN, proofs)])
        result = self._metrics.finish(replace(result, held_back=held_back), Period.STARTS, cluster.elapsed)
        return self._with_facts(result)

    def _read_metrics(self, done: float) -> dict[str, float]:
        """Return the metrics that `RunMetrics` does not collect."""
        trace, metrics = self._trace, dict[str, float]()
        if self._has_totals and (trace.job == NO_JOB).any():
            boot_time = max(boot_time_of(read_own_labels(machine)) for machine in trace.machines)
            times, is_cut = self._player.progress.times, bool(self._run.horizon) or done < 1
            metrics["unserved_time"] = unserved_share(trace, times, self._metrics.end, boot_time, is_cut=is_cut)
        metrics["rejected"] = int(self._prepared.rejected.sum()) / int(self._prepared.arrives.sum())
        if self._spans:
            for share in (50, 99):
                metrics[f"decision_ms_p{share}"] = percentile(np.array(self._spans), share / 100) / 1e6
        return metrics

    def _with_facts(self, result: RunResult) -> RunResult:
        """Return the result with what a comparison needs to know about the workload."""
        prepared, trace, reasons = self._prepared, self._trace, result.reasons
        if reasons is not None:
            if len(trace.machines) == 1 and (trace.job != NO_JOB).all():
                reasons = replace(to_pool_reasons(result.periods), overload=reasons.overload)
            too_large, state, end = int(prepared.rejected.sum()), self._metrics.final_state, self._metrics.end
            reasons = replace(
                reasons,
                missing_load=describe_missing_load(trace),
                has_replicas=any(map(is_service, trace.kinds)),
                placeless="" if trace.jobs else describe_placeless(trace, state, too_large, end),
                names_nodes=prepared.names_nodes,
                has_start=bool(prepared.started),
                only_deploys=is_static(self._run, trace) and not prepared.names_nodes and not trace.usage,
            )
        rejected = np.unique(trace.job[prepared.rejected]).tolist()
        return replace(
            result,
            reasons=reasons,
            doubts=tuple(prepared.doubts),
            unmodelled=(*prepared.unmodelled, *self._host.unmodelled),
            has_outages=any(event.event == "stop" for event in trace.events),
            has_speeds=bool(self._host.hooks.speeds) and any(one != 1 for one in self._player.progress.speeds.values()),
            rejected_jobs=tuple(trace.jobs[job].name for job in rejected if job != NO_JOB),
        )


def _find_log_start(trace: Trace) -> api.Instant:
    date = trace.about.get("date")  # The author of a trace in JSON may have put anything there.
    return api.Instant(api.seconds(date)) if isinstance(date, int | float) and 0 <= date < 2**32 else EPOCH
