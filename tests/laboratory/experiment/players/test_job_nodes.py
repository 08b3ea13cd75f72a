"""A job of several nodes runs on as many different machines."""

from pathlib import Path

import pytest

from swarmlab.laboratory.python_run import run_workload
from swarmlab.laboratory.traces.sources import open_trace

HEADER = "JobID|Submit|Elapsed|NNodes|AllocCPUS|AllocTRES"
#: Jobs of four nodes: with equal tasks, with GPUs that cannot be divided evenly, and a heterogeneous one.
JOBS = ("1|1|60|4|8|mem=4G", "2|1|60|4|8|gres/gpu=6", "3+0|1|60|1|8|mem=1G", "3+1|1|60|3|3|mem=3G")


def write_log(folder: Path, *rows: str) -> str:
    (folder / "sacct.txt").write_text("\n".join((HEADER, *rows)))
    return str(folder / "sacct.txt")


@pytest.mark.parametrize("queue", ["", "easy"])
@pytest.mark.parametrize("strategy", ["best-fit", "binpack", "first-fit", "random", "spread", "optimal"])
def test_four_nodes_are_four_machines(strategy: str, queue: str, tmp_path: Path) -> None:
    log = write_log(tmp_path, *JOBS)
    result = run_workload(log, "4x32cpu/64GiB/gpu=8", strategy=strategy, queue=queue)
    assert [(round(job.start_seconds), len(set(job.nodes.split()))) for job in result.jobs] == [(1, 4)] * 3


@pytest.mark.parametrize("queue", ["", "fcfs"])
@pytest.mark.parametrize("rows", [("1|1|60|2|2|gres/gpu=3",), ("1+0|1|60|1|1|", "1+1|1|60|1|32|")])
def test_the_small_task_leaves_the_large_node_to_the_other(rows: tuple[str, ...], queue: str, tmp_path: Path) -> None:
    cluster = "1x32cpu/8GiB/gpu=2+1x8cpu/8GiB/gpu=1"
    [job] = run_workload(write_log(tmp_path, *rows), cluster, strategy="first-fit", queue=queue).jobs
    assert job.start_seconds == 1


@pytest.mark.parametrize("queue", ["", "fcfs", "easy", "conservative"])
def test_a_job_waits_for_its_last_node(queue: str, tmp_path: Path) -> None:
    log = write_log(tmp_path, "1|1|100|1|32|", "2|2|60|4|8|gres/gpu=6")
    result = run_workload(log, "4x32cpu/64GiB/gpu=8", strategy="best-fit", queue=queue)
    assert [round(job.start_seconds) for job in result.jobs] == [1, 101]


def test_a_job_with_more_nodes_than_the_cluster_holds_up_no_other(tmp_path: Path) -> None:
    log = write_log(tmp_path, *JOBS, "4|2|60|1|1|")
    result = run_workload(log, "3x32cpu/64GiB/gpu=8", queue="fcfs")
    assert [job.start_seconds for job in result.jobs] == [None, None, None, 2]
    [note] = [note for note in result.notes if "(1, 2, 3), " in note]
    assert "% of the work. Each node of a job needs a machine of its own" in note
    shared = run_workload(f"{log}?per=processor", "3x32cpu/64GiB/gpu=8", queue="fcfs")
    assert [job.start_seconds for job in shared.jobs] == [1, 1, 1, 2]


@pytest.mark.parametrize(("gpus", "count", "would_fit"), [(8, 1, True), (9, 1, False), (8, 2, False)])
def test_the_note_on_a_wide_job_names_the_split_if_that_helps(gpus, count, would_fit, tmp_path) -> None:
    log, cluster = tmp_path / "jobs.csv", "2x8cpu/8GiB/gpu=4"
    log.write_text(f"job,arrival,lifetime,gpus,count\nwide,0,60,{gpus},{count}\nsmall,0,60,1,1\n")
    notes = run_workload(log, cluster, skip_estimates=True).notes
    assert ("?per=processor" in " ".join(notes)) == would_fit
    wide, _ = run_workload(f"{log}?per=processor", cluster, skip_estimates=True).jobs
    assert (wide.start_seconds == 0) == would_fit


def test_tasks_that_leave_their_job_lose_its_limit(tmp_path: Path) -> None:
    assert [kind.max_replicas for kind in open_trace(f"{write_log(tmp_path, JOBS[0])} | services").kinds] == [0] * 4
