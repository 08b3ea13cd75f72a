"""Evaluates a strategy in stages: its contract, a few seeds, all seeds."""

import logging
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.file_presence import describe_missing
from swarmlab.laboratory.ab.caveats import RunPairs, find_caveats, list_prices
from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.ab.metric_changes import WORSE
from swarmlab.laboratory.ab.summary import describe_change
from swarmlab.laboratory.experiment.execution.backends import Backend, ProcessPoolBackend, RunJob, SerialBackend
from swarmlab.laboratory.experiment.execution.candidate_process import fork_server, open_catalog
from swarmlab.laboratory.experiment.execution.experiment_snapshot import ExperimentSnapshot
from swarmlab.laboratory.experiment.execution.paired_runs import PairedRuns, require_most_work, require_no_doubts
from swarmlab.laboratory.experiment.execution.run_reuse import ReuseSettings, ReusingBackend
from swarmlab.laboratory.experiment.meters.measures import (
    MAKESPAN,
    UNDONE_FLOOR,
    UNDONE_WORK,
    Measure,
    parse_measures,
)
from swarmlab.laboratory.experiment.run_host import list_specs
from swarmlab.laboratory.experiment.runs import NO_COST, Arm, CandidateLimits, FailedRun, Run, RunResult, name_arms
from swarmlab.laboratory.traces.sources import is_recorded, is_scenario, open_cluster, open_trace
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.discovery.frozen_code import read_code, use_frozen_sources
from swarmlab.plugin_host.discovery.loading import queue_specs
from swarmlab.studies.strategy_search.default_task import CLUSTER, WORKLOAD
from swarmlab.studies.strategy_search.feedback import describe_runs
from swarmlab.studies.strategy_search.held_out import part_of_workload, secret_seeds
from swarmlab.studies.strategy_search.judged_run import JudgedRun, run_judged
from swarmlab.studies.strategy_search.scoring import (
    DEFAULT_METRICS,
    EQUAL,
    JOB_DEFAULTS,
    CandidateScore,
    default_measures,
    score_candidate,
)

#: Seeds of the second stage.
FEW_SEEDS = 2
#: A candidate with a lower score after the second stage is hopeless.
HOPELESS = 0.35
#: Lowest score of a metric that pays for the sizes of elastic jobs: a loss of about 2 %.
_LOWEST_PRICE = 0.495

_USUAL_REUSE = ReuseSettings(logging.getLogger(__name__).info)

#: Stages: the contract, a few seeds, all seeds.
CONTRACT, FEW, ALL = 1, 2, 3
#: {check of the conformance suite: beginning of the warning if it fails}; empty: a failure refuses the strategy.
_CHECKS = {
    "contract": "",
    "all-placed": "It leaves tasks pending that fit on a node",
    "deterministic": "Two equal runs differ, so its score is partly random; use view.rng and no clock",
}
_JOB_CHECKS = {"jobs-contract": "", "jobs-end": "", "jobs-deterministic": "Its score is partly random"}
#: "refused": the candidate breaks its contract or raised an exception.
Status = Literal["ok", "refused", "too-slow", "too-large"]


class EvaluationTask(api.Value, frozen=True, kw_only=True):
    """What candidates are judged by."""

    #: As in `Run`.
    workload: str = WORKLOAD
    cluster: str = CLUSTER
    #: Workload of the final check; empty: the later half of a trace, and other seeds.
    held_out_workload: str = ""
    baseline: Arm = Arm(strategy="best-fit")
    #: Empty: see `default_measures`.
    measures: tuple[Measure, ...] = ()
    seeds: int = 4
    preemption_cost: tuple[api.Duration, api.Duration] = NO_COST
    checkpoint: api.Duration = api.Duration(0)
    #: Candidates are always confined.
    limits: CandidateLimits = CandidateLimits(run=api.Duration(api.MINUTE))


class Evaluation(api.Value, frozen=True, kw_only=True):
    """Result of an evaluation."""

    #: None after the first stage, and if the candidate is not valid.
    score: CandidateScore | None = None
    #: Sentences for the next attempt, the most important one first.
    feedback: tuple[str, ...] = ()
    status: Status = "ok"
    #: Last stage that ran.
    stage: int = CONTRACT
    #: All seeds ran the same recorded tasks, so the score's interval says nothing about other tasks.
    same_tasks: bool = False


def evaluate(
    task: EvaluationTask,
    candidate: Arm,
    *,
    last: int = ALL,
    held_out: bool = False,
    jobs: int = 1,
    progress: Callable[[float], None] | None = None,
    reuse: ReuseSettings = _USUAL_REUSE,
) -> Evaluation:
    """Evaluate a candidate. It ends early if the candidate is invalid or hopeless.

    Args:
        task: What the candidate is judged by.
        candidate: The strategy with its parameters.
        last: Last stage to run.
        held_out: Use the seeds and the part of the workload that other evaluations never use.
        jobs: Number of processes.
        progress: Called with the completed share of the runs, first when their processes have started.
        reuse: Where the baseline's runs are stored. They are confined, and so read no data files.

    Raises:
        InvalidSpec: The workload, the cluster or a metric is invalid, or the baseline failed.
        NotFound: A file of the task does not exist.
        Unsupported: This system cannot confine the candidate.
    """
    fork_server(confined=True)  # It starts while this process imports the scheduler.
    judge = Judge(task, candidate, held_out=held_out)
    notes = judge.check_contract()
    if isinstance(notes, FailedRun):
        return failed(notes, CONTRACT)
    if last == CONTRACT:
        what = "ends all jobs" if candidate.queue else "places tasks validly"
        return Evaluation(feedback=notes or (f"It {what} on small clusters.",))
    count = min(jobs, 2 * task.seeds)

    def create_backend() -> Backend[JudgedRun]:
        return ProcessPoolBackend(run_judged, count) if jobs > 1 else SerialBackend(run_judged)

    backend = ReusingBackend(create_backend, JudgedRun, reuse, "evaluate", lambda job: job.arm == _BASELINE)
    with closing(backend):
        if progress is not None:
            progress(0.0)
        found = judge.run_stage(FEW, min(FEW_SEEDS, task.seeds), backend, progress)
        if found.score is not None and last == ALL and task.seeds > FEW_SEEDS:
            if found.score.combined < HOPELESS:
                notes = (f"It was far behind after {FEW_SEEDS} runs, so the others were left out.", *notes)
            else:
                found = judge.run_stage(ALL, task.seeds, backend, progress)
    return replace(found, feedback=(*found.feedback, *notes))


#: Arms of the runs.
_BASELINE, _CANDIDATE = "baseline", "candidate"


class Judge:
    """Runs baseline and candidate with the same seeds, and compares them.

    Args:
        task: What the candidate is judged by.
        candidate: The strategy with its parameters.
        held_out: As for `evaluate`, which also lists the exceptions.
    """

    def __init__(self, task: EvaluationTask, candidate: Arm, *, held_out: bool) -> None:
        self._task = task
        self._candidate = candidate
        workload = _select_workload(task, held_out=held_out)
        self._setting = Run(
            workload=workload,
            cluster=task.cluster,
            strategy="",
            preemption_cost=task.preemption_cost,
            checkpoint=task.checkpoint,
            limits=replace(task.limits, confined=True),
            metrics=tuple(measure.name for measure in task.measures) or (*DEFAULT_METRICS, *JOB_DEFAULTS),
            all_series=bool(task.measures),
        )
        self._same_tasks = is_recorded(workload)
        self._seeds = secret_seeds(task.seeds) if held_out else list(range(1, task.seeds + 1))
        arms = {_BASELINE: task.baseline, _CANDIDATE: candidate}
        code = {name: read_code(list_specs(arm.run(self._setting, 0))) for name, arm in arms.items()}
        self._snapshot = ExperimentSnapshot(code)
        self._runs = PairedRuns[JudgedRun]((_BASELINE, _CANDIDATE), self._create_job)

    def check_contract(self) -> FailedRun | tuple[str, ...]:
        """Check that the candidate loads, and places tasks validly on a few small clusters. Return warnings."""
        from swarmlab.testing import conformance  # Once the process for the candidate starts, beside this import.

        run = self._candidate.run(self._setting, 0)
        try:
            with (
                use_frozen_sources(self._snapshot.sources),
                open_catalog([run.strategy, *queue_specs(run.queue)], run.limits) as catalog,
            ):
                own = {name: value for name, value in run.parameters.items() if not run.queue or "." not in name}
                results = conformance(run.strategy, (), own, cases=0, checks=tuple(_CHECKS), catalog=catalog).results
                if run.queue:
                    from swarmlab.testing.job_conformance import job_conformance

                    results += job_conformance(
                        run.queue, run.strategy, (), run.parameters, cases=0, checks=tuple(_JOB_CHECKS), catalog=catalog
                    ).results
        except api.PluginError as error:
            return FailedRun(error=str(error), status=error.status if isinstance(error, LimitExceeded) else "refused")
        broken, warnings = [result for result in results if result.broken], _CHECKS | _JOB_CHECKS
        for result in broken:
            if not warnings[result.check]:
                why = f"{result.broken} (smallest cluster that shows it: {result.case})"
                return FailedRun(error=why, status="refused")
        return tuple(f"{warnings[result.check]}: {result.broken}." for result in broken)

    def run_stage(
        self, stage: int, seeds: int, backend: Backend[JudgedRun], progress: Callable[[float], None] | None
    ) -> Evaluation:
        """Run the first `seeds` seeds, except those that have results, and score all of them."""
        chosen = self._seeds[:seeds]
        for job, result in self._runs.run(chosen, backend):
            if isinstance(result, FailedRun):
                if job.arm == _BASELINE or result.hopeless:
                    raise api.InvalidSpec(result.error)
                return failed(result, stage)
            if progress is not None:
                progress(len(self._runs.results[_CANDIDATE]) / len(self._seeds))
        pairs = self._runs.pairs(_BASELINE, _CANDIDATE)
        old, new = [pairs[seed][0] for seed in chosen], [pairs[seed][1] for seed in chosen]
        require_most_work([judged.result for judged in old])
        for one, other in zip(old, new, strict=True):
            require_no_doubts(one.result)
            if why := _describe_abandoned_jobs(one.result, other.result):
                return failed(FailedRun(error=why), stage)
        metrics, new_metrics = ([judged.result.metrics for judged in runs] for runs in (old, new))
        measures = self._task.measures or default_measures(metrics, old[0].result.custom)
        score = score_candidate(measures, metrics, new_metrics, old[0].result.describe)
        feedback = describe_runs(score.parts, old, new, name_arms([self._task.baseline, self._candidate])[0].name)
        if score.combined >= EQUAL:
            score, objections = _check_gain(score, [(pairs[seed][0].result, pairs[seed][1].result) for seed in chosen])
            feedback = (*objections, *feedback)
        return Evaluation(score=score, feedback=feedback, stage=stage, same_tasks=self._same_tasks)

    def _create_job(self, arm: str, seed: int) -> RunJob:
        settings = self._task.baseline if arm == _BASELINE else self._candidate
        return self._snapshot.attach(RunJob(arm=arm, run=settings.run(self._setting, seed)))


def _check_gain(score: CandidateScore, pairs: RunPairs) -> tuple[CandidateScore, list[str]]:
    """Return a score below the baseline's if undone work or sizes pay for the gain, and what `ab` would object."""
    metrics = [(one.metrics, other.metrics) for one, other in pairs]
    rules = ComparisonRules(measures=parse_measures(["unplaced"]), inferred=pairs[0][0].custom)
    comparison = compare_arms("", metrics, seen=[len(pairs)], planned=len(pairs), rules=rules)
    effects = {effect.metric: effect for effect in comparison.effects}
    undone = comparison.undone if comparison.verdict == WORSE else ()
    # Cancelled jobs and sleeping machines reward a search for each small loss, so the mean decides without an interval.
    if any(
        new.metrics.get("off_share") or any(job.cancelled_seconds is not None for job in new.jobs) for _, new in pairs
    ):
        undone += tuple(name for name in effects if name in UNDONE_WORK and effects[name].difference > UNDONE_FLOOR)
    if undone:
        effect = next(effect for name, effect in effects.items() if name in undone)
        score = replace(score, combined=EQUAL * (1.0 - effect.difference), interval=None)
        return score, [f"It leaves more work unfinished, so its gains do not count: {describe_change(effect)}."]
    judged = [part.metric for part in score.parts]
    if MAKESPAN in judged and any(run.is_lower_bound(MAKESPAN) for pair in pairs for run in pair):
        why = "Work is unfinished, so the makespan is only a lower bound, and gains do not count."
        return replace(score, combined=EQUAL, interval=None), [why]
    for measure in parse_measures(name for name in list_prices(judged, pairs) if name not in judged):
        price = score_candidate([measure], [old for old, _ in metrics], [new for _, new in metrics]).combined
        if price < _LOWEST_PRICE:
            cause = "sizes" if "size_mean" in effects else "running times"
            why = f"The {cause} of its jobs pay for its gains: {describe_change(effects[measure.name])}."
            return replace(score, combined=price, interval=None), [why]
    caveats = find_caveats(replace(comparison, undone=()), pairs)
    return score, [f"In spite of the score, {'; '.join(caveats)}."] if caveats else []


def _describe_abandoned_jobs(baseline: RunResult, candidate: RunResult) -> str:
    """Return a sentence if jobs wait for ever only under the candidate. They count as started, which flatters it."""
    ended = {job.job for job in baseline.jobs if job.end_seconds is not None}
    left = [
        job.job
        for job in candidate.jobs
        if job.end_seconds is None and job.cancelled_seconds is None and job.job in ended
    ]
    if not left:
        return ""
    return f"Jobs that end only under the baseline: {len(left):,}, such as job {left[0]}; wanted: each job ends"


def failed(run: FailedRun, stage: int) -> Evaluation:
    """Return the evaluation of a candidate that failed in this stage."""
    status: Status = run.status if run.status != "failed" else "refused"
    return Evaluation(status=status, stage=stage, feedback=(run.error,))


def _select_workload(task: EvaluationTask, *, held_out: bool) -> str:
    """Return the workload to run.

    Without an own workload for it, the later half of a trace is held out.
    """
    text = task.held_out_workload if held_out and task.held_out_workload else task.workload
    if task.cluster:
        open_cluster(task.cluster)  # Raises its error before any run.
    if is_scenario(text):
        if not Path(text).is_file():
            raise api.NotFound(f"{text}: {describe_missing(text)}")
        return text
    trace = open_trace(text, cluster=task.cluster)
    return text if task.held_out_workload else part_of_workload(text, trace, held_out=held_out)
