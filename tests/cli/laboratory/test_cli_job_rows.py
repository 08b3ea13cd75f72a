"""The rows of jobs from `ab --output`, the recorded waits, and the progress of long runs."""

import csv
import json
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab import api
from swarmlab.cli.output.formats import ProgressLines, progress_bar
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_folder import TrialFolder
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.execution.backends import create_backend
from swarmlab.laboratory.experiment.execution.results import load, read_rows, write_rows
from swarmlab.laboratory.experiment.runs import Arm, Run, name_arms
from swarmlab.laboratory.python_run import load_runs, run_workload

JOBS, CLUSTER = "poisson:rate=1/m,tasks=12,batch=choice:1:3 | jobs:request=2", "3x1cpu/8GiB"
AB = f"ab --baseline-queue fcfs --candidate-queue easy --seeds 2 --jobs 1 --report-only --cluster {CLUSTER}".split()


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def rows_of(file):
    return list(csv.DictReader(Path(file).read_text().splitlines()))


def test_ab_writes_the_jobs_of_each_arm_and_seed():
    result = run_command([*AB, "--workload", JOBS, "--output", "out", "--output", "json"])
    assert json.loads(result.out)["seeds"] == 2
    runs = list(load_runs("out"))
    assert [run[:3] for run in runs] == [(JOBS, arm, seed) for arm in ("fcfs", "easy") for seed in (1, 2)]
    alone = run_workload(JOBS, CLUSTER, queue="easy", seed=2)
    assert (runs[-1].result.jobs, runs[-1].result.periods) == (alone.jobs, alone.periods)
    rows = [(row["arm"], int(row["seed"]), row["job"], row["nodes"]) for row in rows_of("out/jobs.csv")]
    assert rows == [(run.arm, run.seed, job.job, job.nodes) for run in runs for job in run.result.jobs]
    assert not Path("json").exists()
    with pytest.raises(api.NotFound, match="no comparison found"):
        list(load_runs("out/easy"))


@pytest.mark.parametrize(("command", "name"), [(AB, "jobs.csv"), (AB, "runs.csv"), (["sim", "run"], "jobs.csv")])
def test_results_do_not_replace_a_table_of_the_user(command, name):
    Path(name).write_text(log := "job,arrival,lifetime,cpus\n1,0,100,1\n")
    result = run_command([*command, "--cluster", CLUSTER, "--workload", name, "--output", "."])
    assert f"{name} is not a result of such a run" in result.err
    assert Path(name).read_text() == log


def test_a_report_may_go_to_the_new_folder_under_a_free_name():
    command = [*AB, "--workload", JOBS, "--output", "out", "--csv"]
    assert "--output writes that file" in run_command([*command, "out/runs.csv"]).err
    for name in ("out/first.csv", "out/again.csv"):
        run_command([*command, name])
        assert len(rows_of(name)) == 4


def test_results_beside_the_file_of_the_cluster_and_with_earlier_columns():
    Path("nodes.csv").write_text(cluster := "name,cpus,memory\na,1,8GiB\n")
    Path("log.csv").write_text("job,arrival,lifetime,cpus\n1,0,100,1\n2,10,5,1\n")
    run_command(["sim", "run", "--workload", "log.csv", "--cluster", "nodes.csv", "--output", "."])
    assert Path("nodes.csv").read_text() == cluster
    head, *rows = [row[:14] for row in read_rows(Path("jobs.csv"))]
    write_rows(Path("jobs.csv"), head, rows)
    assert [job.wait_seconds for job in load(Path()).jobs] == [0, 90]


def test_odd_arms_and_wide_jobs_are_read_back():
    result = run_workload(JOBS, CLUSTER)
    result = replace(result, jobs=(result.jobs[0]._replace(nodes="node-1 " * 30_000),))
    folder = TrialFolder(Path("out"), ["a", "b"], {"../x": "x", "./X": "X"})
    for workload in (1, 0):
        for arm in ("../x", "./X"):
            folder.add(workload, arm, result)
    folder.finish()
    assert len(list(Path("out").glob("workload-?/*/seed-0"))) == 4
    assert [(run.workload, run.result.jobs) for run in load_runs("out")] == [(name, result.jobs) for name in "aabb"]


def test_all_files_agree_on_the_node_of_a_job():
    Path("one.csv").write_text("job,arrival,lifetime,cpus\n1,0,100,1\n")
    run_command(["sim", "run", "--workload", "one.csv", "--cluster", "9x1cpu/8GiB", "--output", "out"])
    [job] = rows_of("out/jobs.csv")
    [node] = json.loads(Path("out/decisions.jsonl").read_text().splitlines()[-1])["nodes"]
    assert dict(read_rows(Path("out/node_ids.csv")))[node] == job["nodes"]
    assert [name for name, tasks in rows_of("out/heat.csv")[5].items() if tasks == "1"] == [job["nodes"]]


def test_the_recorded_wait_stands_beside_the_simulated_one():
    Path("log.csv").write_text("job,arrival,lifetime,cpus,recorded_wait\n1,0,100,1,500\n2,0,50,1,700\n3,0,9,1,\n")
    result = run_command(
        ["sim", "run", "--workload", "log.csv", "--cluster", "1x1cpu/8GiB", "--queue", "fcfs", "--output", "out"]
    )
    assert ["wait_seconds_max", "150", "700", "lower"] in map(str.split, result.out.splitlines())
    assert "is 50 s in this run, and 600 s as recorded in the log, over the 2 of 3 jobs that have both" in result.err
    rows = [(row["run_seconds"], row["wait_seconds"], row["recorded_wait_seconds"]) for row in rows_of("out/jobs.csv")]
    assert rows == [("100.0", "0.0", "500.0"), ("50.0", "100.0", "700.0"), ("9.0", "150.0", "")]


def test_the_progress_of_a_comparison_grows_within_a_run():
    arms, shares = name_arms([Arm(strategy="spread"), Arm(strategy="binpack")]), []
    plan = TrialPlan(arms=arms, setting=Run(workload=JOBS, cluster=CLUSTER, strategy=""), seeds=1)
    Trial(plan).run(create_backend("local", 1), shares.append)
    assert any(0 < share < 0.5 for share in shares)
    assert shares[-1] == 1


@pytest.mark.parametrize("is_terminal", [False, True])
def test_notes_follow_the_progress(is_terminal, capsys, monkeypatch):
    if is_terminal:
        monkeypatch.setattr("sys.stderr.isatty", lambda: True)
        monkeypatch.setenv("TERM", "xterm")
        with progress_bar("easy", list_notes=lambda: ["Interim [bold]"]) as progress:
            progress(0.5)
    else:
        ProgressLines("easy", iter([0, 60]).__next__, lambda: ["Interim [bold]"])(0.5)
    assert "Interim [bold]" in capsys.readouterr().err


def test_without_a_terminal_a_line_each_minute_has_the_time_left(capsys):
    progress = ProgressLines("easy", iter([0, 59, 60, 61, 120, 180]).__next__)
    for share in (0.4, 0.5, 0.55, 0.6, 0.6):
        progress(share)
    assert capsys.readouterr().err.splitlines() == [
        "easy: 50 % after 1 min, about 1 min left",
        "easy: 60 % after 2 min, about 4 min left",
        "easy: 60 % after 3 min",
    ]
