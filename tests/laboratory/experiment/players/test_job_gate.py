"""Dependencies, throttles and cancellations hold under every queue."""

import math
import random
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import SECOND, hookimpl

HEAD = "job,arrival,lifetime,requested,cpus,count,dependencies,array,throttle,cancel_after"


def run_rows(folder, rows, queue="fcfs", cluster="1x4cpu/1GiB", plugin=None):
    (folder / "jobs.csv").write_text("\n".join([HEAD, *rows]))
    run = Run(workload=str(folder / "jobs.csv"), cluster=cluster, strategy="spread", queue=queue, all_series=False)
    return simulate(run, queue=plugin)


@pytest.mark.long
@pytest.mark.search(2)
@pytest.mark.parametrize("queue", ["", "fcfs", "easy++", "conservative", "srtf"])
def test_no_job_starts_before_those_that_it_needs(seed, queue, tmp_path):
    """Each job becomes eligible exactly when its conditions hold, and ends or is cancelled for a reason."""
    rng, rows, rules = random.Random(f"{seed} {queue}"), [], {}
    for job in range(30):
        targets = [*map(str, range(job)), *["x"] * (job >= 8)]
        needs = [
            (rng.choice(["afterok", "afterany", "after"]), target, rng.choice([0, 0, 1]))
            for target in rng.sample(targets, min(job, rng.randrange(3)))
        ]
        sign, limit, lifetime = rng.choice(";;?"), rng.choice(["", "", "", 60, 300]), rng.choice([30, 60, 145])
        rules[str(job)] = needs, min if sign == "?" else max, limit or math.inf
        text, size = sign.join("{}:{}+{}".format(*need) for need in needs), f"{rng.randint(1, 2)},{rng.randint(1, 2)}"
        rows.append(f"{job},{30 * rng.randrange(9)},{lifetime},200,{size},{text},{'x,2' if job < 8 else ','},{limit}")
    result = run_rows(tmp_path, rows, queue, rng.choice(["1x6cpu/1GiB", "3x2cpu/1GiB"]))
    jobs = {job.job: job for job in result.jobs}
    array = [jobs[str(job)] for job in range(8)]

    def met_at(kind, job):
        if job.cancelled_seconds is not None:
            return math.inf if kind == "afterok" else job.cancelled_seconds
        return job.start_seconds if kind == "after" else job.end_seconds

    for name, (needs, combine, limit) in rules.items():
        job = jobs[name]
        times = [
            max(met_at(kind, one) for one in (array if to == "x" else [jobs[to]])) + 60 * by for kind, to, by in needs
        ]
        ready = max(job.arrival_seconds, combine(times, default=0))
        if job.cancelled_seconds is not None:
            assert job.start_seconds is None
            assert job.cancelled_seconds == job.arrival_seconds + limit or ready == math.inf
        else:
            assert (
                ready <= job.eligible_seconds <= job.start_seconds < min(job.end_seconds, job.arrival_seconds + limit)
            )
            assert ready == job.eligible_seconds or job in array
    ran = [job for job in array if job.end_seconds is not None]
    assert all(sum(one.start_seconds <= job.start_seconds < one.end_seconds for one in ran) <= 2 for job in ran)


def test_a_cancellation_unblocks_the_queue_at_once(tmp_path):
    result = run_rows(tmp_path, ["a,0,900,,3,1,,,,", "b,0,50,,4,1,,,,100", "c,0,50,,1,1,,,,", "d,0,50,,1,1,b,,,"])
    assert [(job.start_seconds, job.cancelled_seconds) for job in result.jobs] == [
        (0, None),
        (None, 100),
        (100, None),
        (None, 100),
    ]
    assert (result.metrics["unfinished"], result.metrics["wait_seconds_mean"]) == (0.5, 75)


def test_a_queue_sees_held_jobs_from_their_arrival_and_cannot_start_them(tmp_path):
    seen = []

    class Eager:
        @hookimpl
        def swarmlab_schedule(self, turn):
            for job in turn.held:
                assert (turn.start(job), turn.reserve(job), job.eligible) == (False, False, None)
                job.data["cpus"] = job.need.cpus
            for job in turn.waiting:
                seen.append(([one.name for one in job.dependents], (job.eligible - job.arrived) / SECOND, job.data))
                turn.start(job)

    run_rows(tmp_path, ["a,0,50,,1,1,,,,", "b,0,50,,1,2,a,,,", "c,10,50,,1,1,a b,,,"], plugin=Eager())
    assert seen == [(["b"], 0, {}), (["c"], 50, {"cpus": 2}), ([], 90, {"cpus": 1})]


def test_a_queue_that_lets_jobs_be_cancelled_is_worse(tmp_path):
    rows = ["big,0,1000,1000,4,1,,,,5", *(f"{job},1,10,10,1,1,,,," for job in range(120))]
    (tmp_path / "jobs.csv").write_text("\n".join([HEAD, *rows]))
    (tmp_path / "cheat.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_schedule(turn):\n"
        "    turn.start_each(job for job in turn.waiting if job.need.cpus < 4)"
    )
    code, output, _ = run_command(
        [
            *(
                "ab",
                "--workload",
                str(tmp_path / "jobs.csv"),
                "--cluster",
                "1x4cpu/1GiB",
                "--seeds",
                "1",
                "--jobs",
                "1",
            ),
            *("--queue", "fcfs", "--candidate-queue", str(tmp_path / "cheat.py"), "--metric", "wait_seconds_mean"),
        ]
    )
    assert code == 1
    assert "because it leaves more work unfinished" in output


def test_critical_path_first_needs_only_the_time_of_the_longest_chain(tmp_path):
    rows = [f"{job},0,100,100,2,1,{needs},,," for job, needs in zip("xyzabc", ("", "", "", "", "a", "b"), strict=True)]
    policy = str(Path(__file__).parents[4] / "examples/policies/critical_path.py")
    assert [run_rows(tmp_path, rows, queue).metrics["makespan_seconds"] for queue in ("fcfs", policy)] == [400, 300]
