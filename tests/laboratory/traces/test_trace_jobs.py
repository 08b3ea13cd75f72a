"""Jobs of traces: their properties in each format, and after each step."""

import json
from pathlib import Path

import numpy as np
import pytest

from swarmlab.api import InvalidSpec
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.formats.csv_format import write_csv
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import open_trace

S = 10**9
JOBS = "poisson:tasks=60,batch=choice:2:3 | jobs:users=3,queues=2,priorities=4,request=uniform:1:3"


def rows(trace: Trace) -> list[tuple[object, ...]]:
    """Return (name, user, queue, priority, requested seconds, tasks) of each job."""
    counts = np.bincount(trace.job[trace.job >= 0]).tolist()
    pairs = zip(trace.jobs, counts, strict=True)
    return [(job.name, job.user, job.queue, job.priority, job.requested / S, count) for job, count in pairs]


def opened(folder: Path, name: str, text: str) -> Trace:
    (folder / name.partition("?")[0]).write_text(text)
    return open_trace(f"{folder / name}")


TIMES = "2026-01-05T08:00:00|2026-01-05T08:02:00|2026-01-05T08:03:00"
ATTEMPT = {"start_time": "2017-10-01 00:01:00", "end_time": "2017-10-01 00:02:00", "detail": [{"gpus": ["a"]}] * 2}


@pytest.mark.parametrize(
    ("name", "text", "wanted"),
    [
        (
            "a.swf",
            "7 0 -1 50 2 -1 -1 2 60 -1 1 3 1 -1 5 -1 -1 -1\n9 0 -1 50 1 -1 -1 1 -1 -1 1 -1 1 -1 -1 -1 -1 -1\n",
            [("7", "3", "5", 0, 60, 2), ("9", "", "", 0, 0, 1)],
        ),
        (
            "sacct.txt",
            f"JobID|User|Partition|Timelimit|Submit|Start|End|NNodes|AllocCPUS\n7_1|ada|gpu|1-00:00:00|{TIMES}|2|4\n"
            f"8|bob|cpu|UNLIMITED|{TIMES}|1|1\n9|bob|cpu|30:00|{TIMES}|1|1\n",
            [("7_1", "ada", "gpu", 0, 86_400, 2), ("8", "bob", "cpu", 0, 0, 1), ("9", "bob", "cpu", 0, 1800, 1)],
        ),
        (
            "database.csv",
            "id_job,id_user,partition,timelimit,time_submit,time_start,time_end,cpus_req\n"
            "7,1001,gpu,90,100,110,120,1\n8,1001,gpu,4294967295,100,110,120,1\n",
            [("7", "1001", "gpu", 0, 5400, 1), ("8", "1001", "gpu", 0, 0, 1)],
        ),
        (
            "batsim.json",
            '{"nb_res": 4, "jobs": [{"id": "w!1", "subtime": 0, "walltime": 9, "res": 2, "profile": "p"}], '
            '"profiles": {"p": {"delay": 5}}}',
            [("w!1", "", "", 0, 9, 2)],
        ),
        (
            "philly.json",
            json.dumps([{"jobid": "x", "user": "u", "vc": "v", "submitted_time": "2017-10-01", "attempts": [ATTEMPT]}]),
            [("x", "u", "v", 0, 0, 2)],
        ),
        (
            "pai.csv",
            "j,ps,1,Terminated,5,9,100,1,,MISC\nj,worker,2,Terminated,5,9,100,1,100,MISC\n",
            [("j", "", "", 0, 0, 3)],
        ),
        (
            "helios.csv",
            "job_id,user,vc,gpu_num,node_num,submit_time,start_time,end_time,queue\n4,u,vc1,16,2,0,60,90,60\n",
            [("4", "u", "vc1", 0, 0, 2)],
        ),
        (
            "acme.csv",
            "job_id,gpu_num,submit_time,start_time,end_time,queue\n4,1,0,60,90,60.0\n",
            [("4", "", "", 0, 0, 1)],
        ),
        ("numbers.csv", "arrival,start,end,cpus,queue\n0,60,90,1,2\n", [("1", "", "2", 0, 0, 1)]),
        ("spot.csv", "job_name,gpu_request,worker_num,submit_time,duration\nn,1,4,0,9\n", [("n", "", "", 0, 0, 4)]),
        ("limit.csv?requested=limit:min", "arrival,cpus,priority,limit\n0,1,-3,2\n", [("1", "", "", -3, 120, 1)]),
        ("split.csv?per=processor", "arrival,cpus\n0,3\n", [("1", "", "", 0, 0, 3)]),
        ("mixed.csv", "job,arrival,cpus,service\n,0,1,\n5,0,1,web\n6,0,1,\n", [("6", "", "", 0, 0, 1)]),
        ("twice.csv", "job,arrival,cpus\n5,0,1\n5,9,1\n", [("5", "", "", 0, 0, 1), ("5-2", "", "", 0, 0, 1)]),
        ("tasks.csv", "arrival,count,cpus,batch\n0,4,1,a\n", []),
    ],
    ids=lambda value: value if isinstance(value, str) and "\n" not in value and "{" not in value else "",
)
def test_each_format_keeps_what_it_has(name: str, text: str, wanted: list[object], tmp_path: Path) -> None:
    assert rows(opened(tmp_path, name, text)) == wanted


def test_a_job_ends_at_its_requested_time(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("arrival,lifetime,cpus,requested\n0,90,1,60\n1,30,1,60\n2,90,1,\n3,1,1,soon\n")
    trace = open_trace(f"{tmp_path / 'a.csv'}?invalid=skip")
    assert (trace.lifetime // S).tolist() == [60, 30, 90]
    assert trace.about["notes"][0].endswith("jobs that ran longer than they requested, and now end then: 1")
    assert "requested is 'soon', wanted: seconds" in trace.about["left_out_rows"][0]


def test_the_priority_of_slurm_is_noted_and_not_used(tmp_path: Path) -> None:
    trace = opened(tmp_path, "sacct.txt", f"JobID|Priority|Submit|Start|End|AllocCPUS\n7|4711|{TIMES}|1\n")
    assert trace.jobs[0].priority == 0
    assert "Priority is not used" in " ".join(trace.about["notes"])


def test_generated_jobs_have_one_lifetime_within_their_request() -> None:
    trace = open_trace(f"{JOBS} + services:count=2")
    assert [len({row[place] for row in rows(trace)}) for place in (1, 2, 3)] == [3, 2, 4]
    assert (trace.job < 0).sum() == 6
    for number, job in enumerate(trace.jobs):
        [lifetime] = set(trace.lifetime[trace.job == number].tolist())
        assert lifetime <= job.requested <= 3 * lifetime
    with pytest.raises(InvalidSpec, match="jobs: each task belongs to a job or a service, wanted"):
        open_trace("services | jobs")


@pytest.mark.parametrize(
    "rest",
    [
        "| thin:0.5",
        "| inflate:2.5",
        "| jitter:1m",
        "| slice:5s-",
        "| first:4",
        "| scale:3",
        "| lifetimes:uniform:1s:9s",
    ],
)
def test_steps_keep_jobs_whole(rest: str) -> None:
    def shapes(trace: Trace) -> list[tuple[object, ...]]:
        """Return the rows without the numbers of copies, and with the request as a factor."""
        lifetimes = [set(trace.lifetime[trace.job == number].tolist()) for number in range(len(trace.jobs))]
        return [
            (str(row[0]).partition("-")[0], *row[1:4], round(job.requested / lifetime, 3), row[5])
            for row, job, [lifetime] in zip(rows(trace), trace.jobs, lifetimes, strict=True)
        ]

    after = open_trace(f"{JOBS} {rest}")
    assert set(shapes(after)) <= set(shapes(open_trace(JOBS)))
    assert len({job.name for job in after.jobs}) == len(after.jobs) == after.batch[-1] + 1


def test_joined_and_dissolved_jobs() -> None:
    both = open_trace("poisson:tasks=2 | jobs + poisson:tasks=1 | jobs")
    assert sorted(job.name for job in both.jobs) == ["1", "2", "3"]
    services = open_trace(f"{JOBS} | services")
    assert (services.jobs, services.about["notes"]) == ((), ["services: the tasks of jobs now start one by one"])


def test_jobs_are_saved_and_joined(tmp_path: Path) -> None:
    trace = open_trace(f"{JOBS} + poisson:tasks=3 + services:count=1")
    write_json(trace, tmp_path / "a.json")
    write_csv(trace, tmp_path / "a")
    for name in ("a.json", "a"):
        again = open_trace(str(tmp_path / name))
        assert (again.jobs, again.job.tolist()) == (trace.jobs, trace.job.tolist())
    twice = rows(open_trace(f"{tmp_path}/a + {tmp_path}/a.json"))
    assert sorted(twice) == sorted([*rows(trace), *((f"{row[0]}-2", *row[1:]) for row in rows(trace))])


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({}, "1 jobs, but no task has one"),
        ({"job": [0]}, "wanted: equal lengths"),
        ({"job": [0, 1]}, "a task has job 1, wanted: below 1"),
        ({"job": [0, 0], "at": [0, 1]}, "the tasks of job a differ in `at` or `batch`"),
        ({"job": [0, 0], "kind": [0, 1]}, "job a has a replica of web"),
    ],
)
def test_invalid_jobs_in_json_are_refused(columns: dict[str, list[int]], message: str, tmp_path: Path) -> None:
    tasks = {"at": [0, 0], "kind": [0, 0], "lifetime": [1, 1], "batch": [0, 0], **columns}
    kinds = [{"name": "one"}, {"name": "web", "service": True}]
    found = {
        "format": "swarmlab-trace",
        "version": 1,
        "name": "",
        "kinds": kinds,
        "jobs": [{"name": "a"}],
        "tasks": tasks,
    }
    with pytest.raises(InvalidSpec, match=message):
        opened(tmp_path, "a.json", json.dumps(found))
