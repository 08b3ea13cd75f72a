"""Workers go on with later seeds during an interim analysis, and no result depends on their number."""

import os
import random
import signal
import sys
from collections import Counter, deque
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from laboratory.synthetic_runs import SyntheticBackend, a_plan
from msgspec.structs import replace
from support.waiting import wait_until

from swarmlab.laboratory.ab.comparison import ComparisonRules
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.summary import describe_main_change
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.experiment.execution import backends
from swarmlab.laboratory.experiment.execution.backends import ProcessPoolBackend, RayBackend, RunJob, SerialBackend
from swarmlab.laboratory.experiment.execution.fixed_inputs import FixedInputs, InputSources
from swarmlab.laboratory.experiment.execution.run_reuse import ReuseSettings, ReusingBackend
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.runs import FailedRun, Run, RunResult

PLAN = a_plan(rules=ComparisonRules(measures=parse_measures(["moves"])))
TOO_SLOW, HOPELESS = FailedRun(error="slow", status="too-slow"), FailedRun(error="no file", hopeless=True)


def worse(_seed, metrics):
    return metrics | {"moves": 2 * metrics["moves"]}


def better(_seed, metrics):
    return metrics | {"moves": metrics["moves"] / 2}


def failing(failure, first_seed, change):
    return lambda seed, metrics: failure if seed >= first_seed else change(seed, metrics)


class FakeRay:
    """The package `ray` with a cluster in virtual time, whose workers take tasks in the order of submission."""

    exceptions = SimpleNamespace(RayError=OSError)

    def __init__(self, workers, change, seed=0):
        self._workers, self._execute, self._rng = workers, SyntheticBackend(change)._result, random.Random(seed)
        self._now, self._ended = 0.0, []
        #: The jobs of all tasks. A task is its place in this list.
        self.jobs = []
        #: {task: when it ends}
        self.running, self.queued = {}, deque()
        self.most_busy = 0

    def init(self, **_):
        pass

    def shutdown(self):
        pass

    def cluster_resources(self):
        return {"CPU": float(self._workers)}

    def remote(self, _function):
        return SimpleNamespace(remote=self._submit)

    def _submit(self, _directory, job):
        self.jobs.append(job)
        self.queued.append(len(self.jobs) - 1)
        self._fill_workers()
        return len(self.jobs) - 1

    def _fill_workers(self):
        while self.queued and len(self.running) < self._workers:
            self.running[self.queued.popleft()] = self._now + self._rng.uniform(1, 10)
        self.most_busy = max(self.most_busy, len(self.running))

    def wait(self, tasks, **_):
        while not (ended := [task for task in self._ended if task in tasks]):
            first = min(self.running, key=self.running.get)
            self._now = self.running.pop(first)
            self._ended.append(first)
            self._fill_workers()
        return ended[:1], None

    def get(self, task):
        return self._execute(self.jobs[task])

    def cancel(self, task, *, force):
        assert force
        self.running.pop(task, None)
        if task in self.queued:
            self.queued.remove(task)
        self._fill_workers()


@pytest.fixture
def connect(monkeypatch):
    """Return a function that returns a fake cluster and its backend."""

    def connect(*arguments):
        monkeypatch.setitem(sys.modules, "ray", ray := FakeRay(*arguments))
        return ray, RayBackend(None)

    return connect


def to_storable_job(arm, run):
    return RunJob(arm=arm, run=run, inputs=FixedInputs(InputSources.of(run), {}, "content"))


def run_trial(backend, plan=PLAN):
    """Return the report, and the runs that `--output` would get."""
    written = []
    trial = Trial(plan, to_storable_job, on_result=lambda arm, result: written.append((arm, result.run.seed)))
    return trial.run(backend), written


def with_store(backend, directory, said, *, resumes=False):
    settings = ReuseSettings(said.append, uses_cache=False, directory=directory, resumes=resumes)
    return closing(ReusingBackend(lambda: backend, RunResult, settings))


def list_stored(directory):
    return sorted(file.name for file in directory.glob(".runs/*"))


@pytest.mark.parametrize(("change", "seeds"), [(better, 30), (worse, 10)])
def test_64_workers_are_busy_and_give_the_report_of_one(connect, change, seeds):
    many, backend = connect(64, change)
    report = Trial(PLAN).run(backend)
    assert many.most_busy >= 48
    assert (report, report.seeds) == (Trial(PLAN).run(connect(1, change)[1]), seeds)
    assert len(many.jobs) == 60


@pytest.mark.search(4)
@pytest.mark.parametrize(
    ("change", "seeds"),
    [
        (failing(HOPELESS, 11, worse), 10),
        (failing(TOO_SLOW, 11, worse), 10),
        (failing(TOO_SLOW, 14, better), 14),
        (failing(FailedRun(error="KeyError"), 25, better), 30),
    ],
)
def test_failures_count_as_without_workers(connect, change, seeds, seed):
    wanted = run_trial(SyntheticBackend(change))
    assert run_trial(connect((3, 7, 16, 64)[seed % 4], change, seed)[1]) == wanted
    assert wanted[0].seeds == seeds


def test_an_arm_that_is_too_slow_frees_its_workers_for_the_others(connect):
    plan = replace(PLAN, arms=(*PLAN.arms, replace(PLAN.arms[1], name="third")))
    ray, backend = connect(4, failing(TOO_SLOW, 2, better))
    found = run_trial(backend, plan)
    assert found == run_trial(SyntheticBackend(failing(TOO_SLOW, 2, better)), plan)
    assert Counter(run.arm for run in found[0].runs) == {"old": 30, "new": 1, "third": 30}
    assert len({job.id for job in ray.jobs}) == len(ray.jobs)
    assert max(ray.jobs[task].run.seed for task in ray._ended if ray.jobs[task].arm == "new") < 10


def test_few_speculative_runs_follow_the_needed_ones(connect):
    ray, backend = connect(3, worse)
    Trial(PLAN).run(backend)
    assert [job.id for job in ray.jobs] == [(arm, seed) for seed in range(1, 14) for arm in ("old", "new")]


def test_a_single_process_runs_no_later_seed():
    jobs = []
    Trial(PLAN).run(SerialBackend(lambda job: jobs.append(job) or SyntheticBackend(worse).take_result(job)))
    assert len(jobs) == 20


def test_a_run_that_writes_a_decision_log_is_never_speculative(connect):
    ray, backend = connect(64, worse)
    Trial(replace(PLAN, arms=(PLAN.arms[0], replace(PLAN.arms[1], plugins=("decisions",))))).run(backend)
    assert Counter(job.arm for job in ray.jobs) == {"old": 30, "new": 10}


def test_the_next_workload_gets_all_workers_and_no_result_of_the_last(connect, tmp_path):
    ray, inner = connect(8, worse)
    with with_store(inner, tmp_path, []) as backend:
        run_trial(backend)
        assert ray.running
        trial, busy = Trial(replace(PLAN, setting=Run(workload="other", strategy=""))), []
        trial.run(backend, lambda _: busy.append(len(ray.running)))
    assert busy[0] == 0
    assert {result.run.workload for result in trial.outcomes("new").values()} == {"other"}


def test_speculative_runs_are_cancelled_if_all_runs_are_repeated(connect, monkeypatch):
    monkeypatch.setattr("swarmlab.laboratory.ab.trial.find_stateful", lambda *_: {"depth"})
    _, backend = connect(64, better)
    backend.cancel = Mock(wraps=backend.cancel)
    (trial := Trial(PLAN)).run(backend)
    assert [result.run.stateful_measures for result in trial.outcomes("new").values()] == [("depth",)] * 30
    assert backend.cancel.call_count == 2


def test_a_job_never_gets_the_result_of_another_with_its_arm_and_seed(connect, tmp_path):
    first, second = (to_storable_job("new", Run(workload=name, strategy="")) for name in "ab")
    with with_store(connect(2, worse)[1], tmp_path, []) as backend:
        backend.start([], [first])
        assert backend.take_result(second).run == second.run
        backend.start([], [first])
        backend.start([to_storable_job("new", third := Run(workload="c", strategy=""))])
        assert backend.take_result(to_storable_job("new", third)).run == third


@pytest.mark.parametrize(("change", "count"), [(better, 60), (worse, 20)])
def test_only_the_runs_that_count_are_stored(connect, change, count, tmp_path):
    said = []
    for name, inner in ("many", connect(64, change)[1]), ("one", SerialBackend(SyntheticBackend(change).take_result)):
        with with_store(inner, tmp_path / name, said, resumes=True) as backend:
            run_trial(backend)
    assert list_stored(tmp_path / "many") == list_stored(tmp_path / "one")
    assert len(list_stored(tmp_path / "many")) == count
    assert said == [f"Reused 0 of {count} runs."] * 2


def test_runs_behind_an_unfinished_one_are_resumed(connect, tmp_path):
    def interrupt(share):
        if share > 0.5:
            raise KeyboardInterrupt

    plan, said = replace(PLAN, early=False), []
    with with_store(connect(64, better)[1], tmp_path, said) as backend:
        report = Trial(plan, to_storable_job).run(backend, interrupt)
    assert report.interrupted
    assert len(report.runs) < len(list_stored(tmp_path)) == 31
    ray, inner = connect(64, better)
    with with_store(inner, tmp_path, said, resumes=True) as backend:
        assert run_trial(backend, plan) == run_trial(SyntheticBackend(better), plan)
    assert (len(ray.jobs), said) == (29, ["Reused 31 of 60 runs."])


def test_the_progress_shows_the_objective_of_the_last_interim_analysis():
    def list_lines(plan):
        trial, lines = Trial(plan), []
        backend = SyntheticBackend(lambda seed, metrics: metrics | {"moves": seed}, noise=0)
        trial.run(backend, lambda _: lines.extend(trial.describe_interim_estimates()))
        return [line.partition(" instead of")[0] for line in dict.fromkeys(lines)]

    wanted = ["Interim estimate, 10 seeds: move count is 5.5", "Interim estimate, 20 seeds: move count is 10.5"]
    assert list_lines(PLAN) == wanted
    assert list_lines(replace(PLAN, rules=ComparisonRules(gates=(parse_gate("moves <= +1%"),)))) == wanted
    assert list_lines(replace(PLAN, early=False)) == []
    arms = (replace(PLAN.arms[0], name="third"), *PLAN.arms)
    assert "Interim estimate of new, 20 seeds: move count is 10.5" in list_lines(replace(PLAN, arms=arms))
    assert list_lines(replace(PLAN, arms=arms, baseline_count=2))[0].startswith("Interim estimate of new against ")


@pytest.mark.parametrize(
    ("factors", "verdict", "wanted"),
    [
        ({"restarts": 0.5}, "better", "restart count"),
        ({"restarts": 0.5, "fragmentation_cpu": 1.2}, "worse", "CPU fragmentation"),
        ({"restarts": 1.001}, "same", "restart count"),
        ({}, "same", "move count"),
    ],
)
def test_the_interim_estimate_is_the_change_that_the_verdict_would_quote(factors, verdict, wanted):
    class WithoutMoves(SyntheticBackend):
        def take_result(self, job):
            result = super().take_result(job)
            return replace(result, metrics=result.metrics | {"moves": 0.0})

    def change(_seed, metrics):
        return metrics | {name: factor * metrics[name] for name, factor in factors.items()}

    rules = ComparisonRules(measures=parse_measures(["moves", "restarts", "fragmentation_cpu"]))
    [comparison] = Trial(a_plan(seeds=10, rules=rules)).run(WithoutMoves(change, noise=0)).comparisons
    assert comparison.verdict == verdict
    assert describe_main_change(comparison).startswith(f"{wanted} is ")


def execute_in_pool(job):
    """Return the id of the process. The workload of the job says what else to do."""
    if job.run.workload == "endless":
        Path("started").touch()
        signal.pause()
    if job.run.workload == "fatal":
        os._exit(1)
    if job.run.workload == "slow at first" and not Path("tried").exists():
        Path("tried").touch()
        signal.pause()
    return os.getpid()


@pytest.fixture
def pool(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(ProcessPoolBackend(execute_in_pool, 2)) as backend:
        yield backend


def to_jobs(*workloads):
    return [RunJob(arm="", run=Run(workload=name, strategy="", seed=seed)) for seed, name in enumerate(workloads)]


def test_a_pool_is_replaced_only_if_cancelled_runs_do_not_end(pool, monkeypatch):
    first, endless = to_jobs("short", "endless")
    pool.start([first])
    process = pool.take_result(first)
    pool.cancel()
    os.kill(process, 0)
    pool.start([], [endless])
    wait_until(Path("started").exists, lambda: "the run has not started")
    monkeypatch.setattr(backends, "_MAX_CANCEL_SECONDS", 0)
    pool.cancel()
    with pytest.raises(ProcessLookupError):
        os.kill(process, 0)
    assert pool.take_result(first) != process


def test_a_speculative_run_that_kills_its_process_fails_no_needed_one(pool):
    needed, also_needed, fatal, after = to_jobs("slow at first", "short", "fatal", "short")
    pool.start([needed])
    wait_until(Path("tried").exists, lambda: "the run has not started")
    pool.start([needed, also_needed], [fatal])
    assert isinstance(pool.take_result(needed), int)
    pool.start([also_needed], [fatal])
    assert isinstance(pool.take_result(also_needed), int)
    assert not pool._started
    for job in fatal, after:
        assert "the process of the run was killed" in pool.take_result(job).error


def test_a_repeated_run_has_no_rows_of_its_first_attempt(tmp_path):
    run = Run(workload="poisson:tasks=2", cluster="1x4cpu/8GiB", strategy="spread", period_tables=True)
    tables = []
    for _ in range(2):
        backends.run_job(RunJob(arm="", run=run, spool=tmp_path))
        tables.append({file: file.read_bytes() for file in tmp_path.iterdir()})
    assert tables[0] == tables[1] != {}
