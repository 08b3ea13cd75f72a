"""`swarmlab evaluate`: a score, or the reason why there is none."""

import json

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit
from swarmlab.laboratory.experiment.execution.backends import SerialBackend
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.runs import Arm
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.studies.strategy_search.evaluation import EvaluationTask, Judge
from swarmlab.studies.strategy_search.judged_run import run_judged

TASK = ("--cluster", "4x4cpu/8GiB", "--workload", "poisson:rate=1/s,tasks=12,lifetime=endless,cpu=1", "--jobs", "1")
CANDIDATE = """
from swarmlab.plugin import Scores, Strategy

class Candidate(Strategy):
    name = "candidate"

    def __init__(self, sign: float = 1.0) -> None:
        self._sign = sign

    def score(self, group, nodes, view):
        {body}
        return Scores(0.5 + 0.5 * self._sign * nodes.cpu_free / nodes.cpu_total.clip(1))
"""


@pytest.fixture(autouse=True, scope="module")
def cache(tmp_path_factory):
    """Use an own cache directory."""
    with pytest.MonkeyPatch.context() as patch:
        folder = tmp_path_factory.mktemp("cache")
        patch.setenv("XDG_CACHE_HOME", str(folder))
        yield folder


@pytest.fixture
def evaluate(tmp_path):
    """Return a function that evaluates a candidate with `body` and returns the exit code and the JSON object."""

    def run(*flags, body="pass"):
        file = tmp_path / "candidate.py"
        file.write_text(CANDIDATE.format(body=body))
        done = run_command(["evaluate", str(file), *TASK, "-o", "json", *flags])
        return done.code, json.loads(done.out) if done.out else done.err

    return run


def test_score_and_cache(evaluate, run_cache):
    """The second evaluation reads the baseline's runs from files, unless they are damaged."""
    code, first = evaluate("--seeds", "2")
    assert (code, first["status"]) == (Exit.OK, "ok")
    assert first["combined_score"] == pytest.approx(sum(first["parts"].values()) / len(first["parts"]))
    files = sorted(run_cache.iterdir())
    assert [file.stat().st_mode & 0o777 for file in (run_cache.parent, run_cache, *files)] == [
        0o700,
        0o700,
        0o600,
        0o600,
    ]
    before = [file.stat().st_ino for file in files]
    files[0].write_bytes(files[0].read_bytes()[:-9] + b"0" * 9)
    assert evaluate("--seeds", "2") == (code, first)
    changed = [file.stat().st_ino != inode for file, inode in zip(files, before, strict=True)]
    assert changed == [True, False]
    files[0].unlink()
    assert evaluate("--seeds", "2", "--no-cache") == (code, first)
    assert not files[0].exists()


def test_recorded_tasks_give_no_interval(tmp_path):
    """Beside a generator, a file with machines alone is no reason for that."""
    (tmp_path / "tasks.csv").write_text("arrival,cpus,memory\n" + "0,1,1GiB\n" * 5)
    write_json(open_trace("poisson:tasks=1 | machines:4x4cpu/8GiB | slice:1h-2h"), tmp_path / "machines.json")
    words = ["evaluate", "binpack", "--seeds", "2", "--jobs", "1", "--workload"]
    recorded = run_command([*words, str(tmp_path / "tasks.csv"), "--cluster", "4x4cpu/8GiB"]).lines
    generated = run_command([*words, f"{tmp_path / 'machines.json'} + poisson:tasks=5,cpu=1"]).lines
    assert (".." in recorded[0], ".." in generated[0]) == (False, True)
    assert recorded[1].startswith("There is no interval: all seeds drew on the same recording")


def test_stages_and_refusals(evaluate, cache):
    code, found = evaluate("--stage", "1")
    assert (code, found["status"], found["combined_score"], found["stage"]) == (Exit.OK, "ok", None, 1)
    code, found = evaluate(body="raise KeyError('rack')")
    assert (code, found["status"], found["combined_score"]) == (Exit.INVALID, "refused", None)
    assert "rack" in found["feedback"]
    file = cache / "written"
    code, found = evaluate(body=f"open({str(file)!r}, 'w')")
    assert (code, found["status"], file.exists()) == (Exit.INVALID, "refused", False)
    code, found = evaluate("--decision-timeout", "300ms", body="while True: pass")
    assert (code, found["status"]) == (Exit.INVALID, "too-slow")


def test_parameters_and_metrics(evaluate):
    """`--set` reaches the candidate, and `--metric` replaces the parts."""
    flags = ("--baseline", "spread", "--metric", "packing", "--seeds", "1")
    spreads, packs = (evaluate("--set", f"sign={sign}", *flags)[1] for sign in (1, -1))
    assert list(packs["parts"]) == ["packing"]
    assert packs["combined_score"] > spreads["combined_score"]
    code, hopeless = evaluate("--set", "sign=-1", "--baseline", "spread", "--metric", "imbalance_tasks", "--seeds", "3")
    assert (code, hopeless["status"], hopeless["stage"]) == (Exit.OK, "ok", 2)
    assert hopeless["combined_score"] < 0.35
    code, error = evaluate("--metric", "pakcing")
    assert code == Exit.INVALID
    assert "did you mean packing?" in error


JOBS = ("--cluster", "4x1cpu/2GiB", "--workload", "poisson:rate=1/m,tasks=40,batch=choice:1:3 | jobs:request=1")
QUEUE = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_schedule(turn):
    for job in sorted(turn.waiting, key=lambda job: job.estimate):
        if {condition}:
            turn.start(job)
"""


def evaluate_queue(folder, condition):
    (folder / "mine.py").write_text(QUEUE.format(condition=condition))
    flags = ("--baseline-queue", "fcfs", "--seeds", "1", "--jobs", "1", "-o", "json")
    return json.loads(run_command(["evaluate", "--queue", str(folder / "mine.py"), *JOBS, *flags]).out)


def test_a_queue_is_scored_by_the_ends_of_jobs(tmp_path):
    found = evaluate_queue(tmp_path, "True")
    assert list(found["parts"]) == ["completion_seconds_mean", "completion_seconds_p99", "slowdown_mean"]
    assert found["parts"]["slowdown_mean"] > 0.5
    assert "later than with fcfs" in found["feedback"]


def test_a_queue_gains_nothing_by_jobs_that_it_never_starts(tmp_path):
    """No job of the small workloads in the first stage has three tasks."""
    found = evaluate_queue(tmp_path, "job.tasks != 3")
    assert (found["status"], found["stage"], found["combined_score"]) == ("refused", 2, None)
    assert "end only under the baseline" in found["feedback"]


def test_a_strategy_does_not_win_by_placing_nothing(tmp_path):
    """An empty cluster has no imbalance."""
    file = tmp_path / "idle.py"
    file.write_text(
        "from swarmlab.plugin import Plan, Strategy\n"
        "class Idle(Strategy):\n    name = 'idle'\n    def place(self, groups, view):\n        return Plan(())\n"
    )
    done = run_command(["evaluate", str(file), *TASK, "--metric", "imbalance_cpu", "-o", "json"])
    assert json.loads(done.out)["combined_score"] == 0
    assert "It leaves more work unfinished, so its gains do not count" in done.out


SIZED = """
from swarmlab.plugin import hookimpl
is_simulation_only = True
@hookimpl
def swarmlab_schedule(turn):
    for job in sorted(turn.waiting, key=lambda job: job.estimate):
        turn.start(job, size=job.min_size)
"""


@pytest.mark.parametrize(
    ("columns", "rows", "objection"),
    [
        ("min_size,max_size", ["0,90,90,1,4", "0,90,90,1,4"], "The sizes of its jobs pay"),
        ("cancel_after", ["0,90,90,5", "0,9,9,"], "It leaves more work unfinished"),
        ("cancel_after", ["0,90,90,5", "0,9,9,5"], "It leaves more work unfinished"),
        ("cancel_after", ["0,9,90,5", "0,90,9,5"], ""),
    ],
)
def test_sizes_and_cancellations_buy_no_score(tmp_path, columns, rows, objection):
    """In the last case, another job is cancelled than under the baseline, but a smaller one."""
    jobs, queue = tmp_path / "jobs.csv", tmp_path / "mine.py"
    lines = (f"{job},4,1,{row}" for job, row in enumerate(rows))
    jobs.write_text("\n".join([f"job,count,cpus,arrival,lifetime,requested,{columns}", *lines]))
    queue.write_text(SIZED)
    task = EvaluationTask(
        workload=str(jobs),
        held_out_workload=str(jobs),
        cluster="1x4cpu/8GiB",
        baseline=Arm(strategy="spread", queue="fcfs"),
        measures=parse_measures(["wait_seconds_mean"]),
    )
    judge = Judge(task, Arm(strategy="spread", queue=str(queue)), held_out=False)
    result = judge.run_stage(2, 1, SerialBackend(run_judged), None)
    assert result.score.parts[0].score >= 0.5
    assert (result.score.combined < 0.5) == bool(objection)
    assert result.feedback[0].startswith(objection)


def test_other_usage_does_not_read_the_cached_baseline(tmp_path, run_cache):
    (trace := tmp_path / "trace").mkdir()
    (trace / "tasks.csv").write_text("arrival,service,cpus\n0,web,1\n")
    flags = "--workload", str(trace), "--cluster", "2x4cpu/8GiB", "--seeds", "1", "--jobs", "1"
    for cpus in (1, 2):
        (trace / "usage.csv").write_text(f"at,service,cpus\n0,web,{cpus}\n60,web,1\n")
        run_command(["evaluate", "binpack", *flags])
        assert len(list(run_cache.iterdir())) == cpus
