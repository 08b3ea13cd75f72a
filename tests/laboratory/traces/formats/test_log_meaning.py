"""A log means what it meant on its machine: arrays, holds, requeues, cancellations, sizes and recorded waits."""

import gzip
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from swarmlab import api
from swarmlab.api import InvalidSpec
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.formats.csv_format import write_csv
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.formats.slurm import COMMAND
from swarmlab.laboratory.traces.job_logs.detail_columns import DETAIL_COLUMNS
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.trace import amounts, job_bounds, report_notes

S = 10**9
Read = Callable[..., Trace]


@pytest.fixture
def read(tmp_path: Path) -> Read:
    """Return a function that opens lines as a file whose name says nothing about its format."""

    def read_lines(*lines: str, then: str = "", name: str = "log") -> Trace:
        (tmp_path / name).write_text("\n".join(lines) + "\n")
        return open_trace(f"{tmp_path / name}{then}")

    return read_lines


def times(trace: Trace) -> dict[str, tuple[int, int | None, int]]:
    """Return {job: its arrival, recorded wait and lifetime in seconds}."""
    waits = [None if job.recorded_wait is None else job.recorded_wait // S for job in trace.jobs]
    rows = zip(trace.jobs, waits, job_bounds(trace)[0], strict=True)
    return {job.name: (trace.at[first] // S, wait, trace.lifetime[first] // S) for job, wait, first in rows}


def sizes(trace: Trace) -> list[tuple[float, float, float, int]]:
    """Return the CPUs, GiB, GPUs and limit per node of each task."""
    kinds = [(amounts(trace.kinds[kind].resources), trace.kinds[kind].max_replicas) for kind in trace.kind]
    return [(size["cpus"], size["memory"] / 2**30, size.get("gpu", 0), limit) for size, limit in kinds]


def notes(trace: Trace) -> str:
    return "\n".join(report_notes(trace.about))


# Tables


@pytest.mark.parametrize(
    "header",
    [
        "job_id,submit,start,end,cpus",
        "id_job,time_submit,time_start,time_end,cpus_req",
        "JobID,Submit,Start,End,AllocCPUS",
    ],
)
def test_rows_of_an_array_are_separate_jobs(header: str, read: Read) -> None:
    trace = read(header, "9,1,1,6,2", "9,1,1,6,2", "9,1,6,9,2")
    assert times(trace) == {"9": (1, 0, 5), "9-2": (1, 0, 5), "9-3": (1, 5, 3)}


def test_an_array_whose_jobs_start_together_has_no_repeated_rows(read: Read) -> None:
    trace = read("JobID|Submit|Start|End|AllocCPUS", "9|1|2|6|2", "9|1|2|7|2")
    assert times(trace) == {"9": (1, 1, 4), "9-2": (1, 1, 5)}


def test_rows_that_may_be_an_array_or_one_job(read: Read) -> None:
    rows = "job,arrival,lifetime,cpus", "9,1,5,2", "9,1,5,2"
    assert list(times(read(*rows))) == ["9"]
    assert "if they are an array, add ?join=no" in notes(read(*rows))
    assert list(times(read(*rows, then="?join=no"))) == ["9", "9-2"]
    assert list(times(read("job,arrival,start,cpus", "9,1,1,2", "9,1,5,2", then="?join=yes"))) == ["9"]
    assert list(times(read("job,array_task_id,arrival,cpus", "9,0,1,2", "9,1,1,2", "10,,2,2"))) == ["9_0", "9_1", "10"]
    with pytest.raises(InvalidSpec, match="wanted: join=yes or join=no"):
        read(*rows, then="?join=1")
    with pytest.raises(InvalidSpec, match="swf has no setting join"):
        read(SWF, then="?join=no")


def test_a_table_has_holds_and_cancellations(read: Read) -> None:
    header = "job_id,submit_time,eligible_time,start_time,end_time,req_cpus,req_mem,state"
    never = "3,3,,,50,1,1G,CANCELLED", "4,3,3,50,50,1,1G,CANCELLED by 7", "5,3,3,0,50,1,1G,FAILED", "6,3,3,,,1,1G,"
    trace = read(header, "1,1,20,30,40,2,4G,CANCELLED", "2,2,99,25,26,1,1G,DONE", *never)
    assert (trace.about["format"], times(trace)) == ("csv", {"1": (20, 10, 10), "2": (25, 0, 1)})
    assert sizes(trace)[0] == (2, 4, 0, 0)
    assert "rows left out: 4, jobs that have not started" in notes(trace)


def test_durations_that_are_missing_or_disagree(read: Read) -> None:
    rows = "job,submit,start,end,duration,cpus", "1,1,2,9,,1", "2,1,2,3602,3.600,1", "3,1,soon,9,5,1"
    trace = read(*rows, then="?invalid=skip")
    assert times(trace) == {"1": (1, 1, 7), "2": (1, 1, 3)}
    assert "which is not the time from start to end: 1" in notes(trace)
    assert "start is 'soon'" in notes(trace)


def test_a_workflow_table_of_opendc_has_sizes(read: Read) -> None:
    head = "WorkflowID,JobID,SubmitTime,RunTime,NProcs,ReqNProcs,Dependencies"
    assert sizes(read(head, "0,1,0,10,4,2,", "0,2,0,10,2,1,1")) == [(4, 0, 0, 0), (2, 0, 0, 0)]
    assert sizes(read("job,arrival,lifetime,nprocs,processors", "1,0,10,2,8")) == [(8, 0, 0, 0)]


def test_a_table_has_what_jobs_held(read: Read) -> None:
    rows = "job,arrival,req_cpus,num_cores_alloc,mem_gb,mem_alloc_gb", "1,0,1,16,2,32"
    assert sizes(read(*rows)) == [(16, 32, 0, 0)]
    assert sizes(read(*rows, then="?memory=mem_gb")) == [(16, 2, 0, 0)]
    assert "mem_alloc is not used: memory=COLUMN:UNIT" in notes(read("job,arrival,cpus,mem_alloc", "1,0,1,32"))


@pytest.mark.parametrize(
    ("header", "cells"), [("req_cpus,req_mem_mb,req_gpus", "4,2048,2"), ("cpus_per_node,mem_gb,gpus_per_node", "2,2,1")]
)
def test_a_row_without_what_it_held_has_its_request(header: str, cells: str, read: Read) -> None:
    rows = f"1,0,2,{cells},16,8,4", f"2,0,2,{cells},,NaN,"
    trace = read(f"job,arrival,req_nodes,{header},alloc_cpus,mem_alloc_gb,alloc_gpus", *rows)
    assert sizes(trace) == [(8, 4, 2, 1)] * 2 + [(2, 1, 1, 1)] * 2


def test_names_of_requested_nodes_and_partitions_only_give_notes(read: Read) -> None:
    trace = read("job,arrival,cpus,req_nodes,Partition", "1,0,4,,a", "2,0,4,c01,b")
    assert list(times(trace)) == ["1", "2"]
    assert "columns not used: req_nodes" in notes(trace)
    assert "all partitions share all machines" in notes(trace)


def test_a_wait_before_the_arrival_shortens_no_job(read: Read) -> None:
    trace = read("job,start_time,end_time,cpus,wait_time", "1,100,200,4,30", "2,120,130,4,50")
    assert times(trace) == {"1": (100, None, 100), "2": (120, None, 10)}
    assert "columns not used: wait_time" in notes(trace)


@pytest.mark.parametrize("header", ["job,submit,eligible,end,cpus", "JobID,Submit,Eligible,End,AllocCPUS"])
def test_without_a_start_a_hold_is_no_running_time(header: str, read: Read) -> None:
    trace = read(header, "1,1,100,150,4")
    assert times(trace) == {"1": (100, None, 50)}
    assert "include any wait" in notes(trace)


def test_without_a_start_a_job_that_never_ran_is_not_endless(read: Read) -> None:
    rows = "1,0,5,4,CANCELLED", "2,0,,4,PENDING", "3,0,,4,CANCELLED", "4,0,,4,RUNNING"
    assert list(times(read("job,arrival,lifetime,cpus,state", *rows))) == ["1", "4"]


@pytest.mark.parametrize("rows", [["1,1,2,9,4,1Gc"], ["1,1,2,9,4,4G", "1.batch,1,2,9,4,"]])
def test_cells_of_slurm_under_a_plain_header(rows: list[str], read: Read) -> None:
    assert sizes(read("JobID,SubmitTime,Start,End,AllocCPUS,ReqMem", *rows)) == [(4, 4, 0, 0)]


def test_a_recorded_wait_counts_in_one_window(read: Read) -> None:
    rows = "job,arrival,lifetime,cpus,wait", "1,0,50,4,30", "2,20,5,4,1"
    assert times(read(*rows, then=" | slice:when=10s-60s,running=keep")) == {"1": (0, None, 40), "2": (10, 1, 5)}


def test_recorded_waits_are_saved_and_scaled(read: Read, tmp_path: Path) -> None:
    rows = "job,arrival,wait_min,end,cpus", "1,0,2,130,1", "2,1,0,11,1", "3,2,long,12,1"
    trace = read(*rows, then="?invalid=skip")
    assert times(trace) == {"1": (0, 120, 10), "2": (1, 0, 10), "3": (2, None, 10)}
    assert "wait_min is not used where it is no time, such as 'long'" in notes(trace)
    assert times(read(*rows, then="?invalid=skip | scale:time=2"))["1"] == (0, 240, 20)
    for write in (write_json, write_csv):
        write(trace, tmp_path / write.__name__)
        assert times(open_trace(str(tmp_path / write.__name__))) == times(trace)


@pytest.mark.parametrize(
    ("column", "harmless", "cell", "effect"),
    [
        ("QOS", "normal", "high", "is not used, except by a queue"),
        ("Reservation", "", "course", "is not used: no nodes are set aside"),
        ("Constraints", "", "a100&ib", "is not used, except on the nodes"),
    ],
)
def test_unused_columns_that_matter_have_a_note(column: str, harmless: str, cell: str, effect: str, read: Read) -> None:
    rows = f"JobID|Submit|Start|End|AllocCPUS|{column}", f"1|1|1|2|1|{harmless}"
    assert effect not in notes(read(*rows))
    trace = read(*rows, f"2|1|1|2|1|{cell}")
    assert f"{column.lower()} {effect}" in notes(trace)
    assert not any(kind.constraints for kind in trace.kinds)


# Slurm


def test_the_manual_has_the_command_of_the_messages() -> None:
    page = Path(__file__).parents[4] / "docs/research/slurm.md"
    assert set(COMMAND.split()) <= set(page.read_text().split())


@pytest.mark.parametrize(
    ("column", "ran", "cancelled"),
    [("AllocTRES", "cpu=1", ""), ("NodeList", "c1", "None assigned"), ("State", "FAILED", "CANCELLED by 7")],
)
def test_a_job_that_was_cancelled_while_it_waited(column: str, ran: str, cancelled: str, read: Read) -> None:
    trace = read(f"JobID|Submit|Start|End|AllocCPUS|{column}", f"1|1|5|5|1|{ran}", f"2|1|5|5|8|{cancelled}")
    assert list(times(trace)) == ["1"]


@pytest.mark.parametrize(
    ("cells", "gib"),
    [
        ("2G|mem=32G|mem=2G", 16),
        ("0?|mem=8G|", 4),
        ("0?|cpu=4|", 0),
        ("0n|mem=8192|", 4),
        ("1Gc|cpu=4|", 2),
        ("3G||mem=6G", 3),
    ],
)
def test_memory_is_what_the_job_held(cells: str, gib: int, read: Read) -> None:
    trace = read("JobID|Submit|Start|End|NNodes|AllocCPUS|ReqMem|AllocTRES|ReqTRES", f"1|1|1|2|2|4|{cells}")
    assert sizes(trace) == [(2, gib, 0, 1)] * 2


@pytest.mark.parametrize(
    ("column", "cell", "nodes"), [("NodeList", "c[01-03,09],r[1-2]n[1-2],g", 9), ("NNodes", "1K", 1024)]
)
def test_other_forms_of_the_number_of_nodes(column: str, cell: str, nodes: int, read: Read) -> None:
    assert len(read(f"JobID|Submit|Start|End|AllocCPUS|{column}", f"1|1|1|2|9216|{cell}")) == nodes


def test_held_requeued_heterogeneous_and_running_jobs(read: Read) -> None:
    header = "JobID|State|Submit|Eligible|Start|End|Timelimit|AllocCPUS"
    trace = read(
        header,
        "1|RUNNING|10|50|55|Unknown|10:00|1",
        "2|NODE_FAIL|11|11|12|20|10:00|1",
        "3+0|COMPLETED|12|12|30|40|10:00|2",
        "3+1|COMPLETED|12|13|30|40|10:00|4",
        header,
        "1|COMPLETED|10|50|55|60|10:00|1",
        "2|COMPLETED|11|11|25|45|10:00|1",
        "4|RUNNING|70|Unknown|70|Unknown|10:00|1",
    )
    assert times(trace) == {"2": (11, 1, 8), "3": (13, 17, 10), "2-2": (20, 5, 20), "1": (50, 5, 5), "4": (70, 0, 600)}
    assert sizes(trace)[1:3] == [(4, 0, 0, 1), (2, 0, 0, 1)]
    assert all(word in notes(trace) for word in ("requeued", "heterogeneous", "eligible", "still ran", "repeated"))


def test_a_job_across_the_end_of_summer_time(read: Read) -> None:
    trace = read("JobID|Start|End|Elapsed|AllocCPUS", "1|2025-10-26T02:50:00|2025-10-26T02:10:00|20:00|1")
    assert times(trace) == {"1": (0, None, 1200)}


@pytest.mark.parametrize("text", ["a|b", "a || b | c", '"a" b', 'echo "a | b', "a\nb | c"])
@pytest.mark.parametrize("then", ["", "?thin=0.999"])
def test_free_texts_may_have_any_sign(text: str, then: str, read: Read) -> None:
    rest = "2026-01-05T08:00:00|00:01:00|4"
    rows = f"1|{text}|ada|{rest}|{text}", f"1.batch|batch||{rest}|", f"2|x|bob|{rest}|{text}"
    trace = read("JobID|JobName|User|Submit|Elapsed|AllocCPUS|SubmitLine", *rows, then=then)
    assert [(job.name, job.user) for job in trace.jobs] == [("1", "ada"), ("2", "bob")]
    assert "left_out" not in trace.about


def test_steps_alone_are_no_jobs(read: Read) -> None:
    with pytest.raises(InvalidSpec, match="no row is left; rows left out: 2, steps of jobs"):
        read("JobID|Submit|Start|End|AllocCPUS", "1.batch|1|1|2|1", "1.0|1|1|2|1")


@pytest.mark.parametrize("version", [21.08, 23.02, 23.11])
def test_json_of_sacct(version: float, read: Read) -> None:
    def number(value: int | None) -> object:
        return value if version < 23 else {"set": value is not None, "infinite": False, "number": value or 0}

    def job(job_id: int, nodes: int = 1, **fields: object) -> dict[str, Any]:
        held = [("cpu", None, 4), ("mem", None, 2048), ("energy", "", -2), ("gres", "gpu", 2), ("gres", "gpu:t4", 2)]
        tres = [{"type": kind, "name": name, "count": count} for kind, name, count in held]
        return {
            "allocation_nodes": nodes,
            "array": {"job_id": 0, "task_id": number(None)},
            "time": {
                "submission": 5,
                "eligible": 7,
                "start": 9,
                "end": 9 + nodes,
                "elapsed": nodes,
                "limit": number(2),
            },
            "job_id": job_id,
            "state": {"current": ["CANCELLED"] if version > 23.1 else "CANCELLED"},
            "tres": {"allocated": tres if nodes else [], "requested": tres},
            "user": "ada",
        } | fields

    parts = [job(4 + offset, het={"job_id": 4, "job_offset": number(offset)}) for offset in (0, 1)]
    jobs = [job(1, 2), job(2, 0), job(8, array={"job_id": 3, "task_id": number(0)}), *parts, {"job_id": 9}]
    trace = read(json.dumps({"jobs": jobs, "errors": []}, indent=2), then="?invalid=skip")
    assert times(trace) == {"1": (7, 2, 2), "3_0": (7, 2, 1), "4": (7, 2, 1)}
    assert sizes(trace) == [(2, 1, 1, 1)] * 2 + [(4, 2, 2, 0)] + [(4, 2, 2, 1)] * 2
    assert {(job.user, job.requested) for job in trace.jobs} == {("ada", 120 * S)}
    assert trace.about["left_out"] == 1
    assert times(read(*map(json.dumps, jobs), then="?invalid=skip")) == times(trace)


def test_json_without_jobs_names_the_error_of_sacct(read: Read) -> None:
    with pytest.raises(InvalidSpec, match=r"no job of `sacct --json`.*Access denied"):
        read(json.dumps({"meta": {"Slurm": {"release": "22.05"}}, "errors": [{"error": "Access denied"}], "jobs": []}))


# PBS


def record(second: int, kind: str, job: str, attributes: str = "") -> str:
    return f"01/05/2026 08:00:{second:02};{kind};{job}.head.example;{attributes.replace('RL.', 'Resource_List.')}"


@pytest.mark.parametrize(
    ("attributes", "wanted"),
    [
        ("exec_host=a/1+a/0+b/0 RL.mem=6gb", [(2, 4, 0, 1), (1, 2, 0, 1)]),
        ("exec_host=a/0-2,7 RL.ncpus=1 RL.pmem=128mw exec_gpus=a-gpu/1+a-gpu/0", [(4, 4, 2, 0)]),
        ("exec_host=a/0 RL.ncpus=8", [(8, 0, 0, 0)]),
        ("exec_host=a/0-1+b/0-1 RL.nodes=2:ppn=2:gpus=3", [(2, 0, 3, 1)] * 2),
        ("exec_host=a/0+a/1 exec_vnode=(a:ncpus=1:mem=1gb)+(a:ncpus=1:mem=1gb) RL.nodect=2", [(2, 2, 0, 0)]),
        (
            "exec_host=a/0*2+b/0*8 exec_vnode=(a:ncpus=2:mem=1048576kb)+(b[0]:ncpus=4:ngpus=1+b[1]:mem=2gb:ncpus=4)",
            [(8, 2, 1, 1), (2, 1, 0, 1)],
        ),
    ],
)
def test_pbs_has_the_share_of_each_node(attributes: str, wanted: list[tuple[int, ...]], read: Read) -> None:
    line = record(9, "E", "1", f'user=ada account="a user=b" ctime=1 start=2 end=9 {attributes}')
    trace = read(line)
    assert (sizes(trace), times(trace), trace.jobs[0].user) == (wanted, {"1": (1, 1, 7)}, "ada")
    assert [size[0] for size in sizes(read(line, then="?per=job"))] == [sum(size[0] for size in wanted)]


def test_pbs_has_a_file_for_each_day(tmp_path: Path) -> None:
    run = "ctime=1 exec_host=a/0 RL.walltime=00:01:00 RL.place=scatter:excl"
    first = [
        "# copied from the head node",
        record(1, "Q", "1"),
        record(2, "D", "1", "requestor=ada"),
        record(2, "Q", "4", "depend=afterok:3"),
        record(3, "S", "2", f"{run} start=3"),
        record(8, "R", "2"),
        record(9, "S", "3[1]", f"{run} start=9"),
        record(9, "L", "license", "floating license hour:0"),
    ]
    second = [
        record(20, "E", "2", f"{run} etime=1 start=10 end=20"),
        record(20, "E", "3[1]", f"{run} start=9 end=20"),
        record(20, "E", "3[]", f"{run} start=9 end=20 max_run_subjobs=2"),
        record(21, "S", "4", f"{run} etime=20 start=21"),
        record(22, "E", "5", "ctime=1 start=0 end=22"),
        record(23, "E", "6", f"{run} start=9 end=20 RL.mem=much"),
        record(23, "E", "7", f"{run} start=soon"),
        "01/05/2026 08:",
    ]
    (tmp_path / "20260104").touch()
    (tmp_path / "20260105.gz").write_bytes(gzip.compress("\n".join(first).encode()))
    (tmp_path / "20260106").write_text("\r".join(second))
    with pytest.raises(InvalidSpec, match=r"3 of 7 rows cannot be read\. \S+20260106:6: job 6"):
        open_trace(str(tmp_path))
    trace = open_trace(f"{tmp_path}?invalid=skip")
    assert times(trace) == {"2": (1, 2, 5), "3[1]": (1, 8, 11), "2-2": (8, 2, 10), "4": (1, 20, 60)}
    assert [row.split(":")[1] for row in trace.about["left_out_rows"]] == ["6", "7", "8"]
    assert all(text in notes(trace) for text in ("not started", "requeued", "place is not used"))
    assert trace.jobs[2].details.throttle == 2
    assert [(job.name, job.details.array, len(job.details.needs)) for job in trace.jobs[2::-2]] == [
        ("3[1]", "3", 0),
        ("4", "", 1),
    ]


def test_pbs_without_starts_is_refused(read: Read) -> None:
    with pytest.raises(InvalidSpec, match="no job has started, wanted: an accounting log with records S or E"):
        read(record(1, "Q", "1", "queue=workq"))


# Other formats

SWF = "7 5 12 600 4 0.5 -1 2 900 -1 1 3 1 2 1 1 -1 -1"


@pytest.mark.parametrize(
    "line",
    [
        *(SWF + more for more in ("", " 1" * 30, " gpu a,b;c", ";", " ; a remark")),
        *(SWF.replace(" ", sign) for sign in (";", "; ", ",", "\t")),
        SWF.replace(" ", ";").replace(".", ",").replace("-1", ""),
    ],
)
def test_forms_of_swf(line: str, read: Read) -> None:
    trace = read("; MaxProcs: 8", line, line)
    assert times(trace) == {"7": (5, 12, 600), "7-2": (5, 12, 600)}
    assert "more processors than they requested, and reserve their request: 2" in notes(trace)


def test_an_swf_with_too_few_columns_is_refused(read: Read) -> None:
    with pytest.raises(InvalidSpec, match=r"a\.swf:2: 4 columns, wanted: the 18 of"):
        read("; MaxProcs: 8", "1 0 0 5", name="a.swf")


@pytest.mark.parametrize("first", ["jobs", "profiles"])
def test_batsim_in_any_order_of_its_keys(first: str, read: Read) -> None:
    parts = {
        "jobs": [
            {"id": job, "profile": str(job), "res": 1, "subtime": job, "deps": [1][: job // 2]} for job in range(900)
        ],
        "profiles": {str(job): {"type": "delay", "delay": 5} for job in range(900)},
    }
    trace = read(json.dumps({first: None} | parts | {"nb_res": 2}, indent=8))
    assert len(trace.jobs) == 900
    assert [need.job for need in trace.jobs[-1].details.needs] == ["1"]


def test_a_trace_in_json_with_sorted_keys(read: Read, tmp_path: Path) -> None:
    trace = open_trace("poisson:tasks=1 | machines:9x1cpu/1GiB | failures:mtbf=1m,mttr=1m,span=3h")
    write_json(trace, tmp_path / "a")
    assert read(json.dumps(json.loads((tmp_path / "a").read_text()), sort_keys=True, indent=4)).events == trace.events


def test_philly_has_waits_and_different_machines(read: Read) -> None:
    detail = [{"gpus": ["a", "b"]}, {"gpus": ["a"]}]
    attempt = {"start_time": "2017-10-01 00:01:00", "end_time": "2017-10-01 00:03:00", "detail": detail}
    trace = read(json.dumps([{"jobid": "x", "submitted_time": "2017-10-01", "attempts": [attempt]}]))
    assert (times(trace), sizes(trace)) == ({"x": (0, 60, 120)}, [(0, 0, 2, 1), (0, 0, 1, 1)])


# Exports of other programs


@pytest.mark.parametrize(
    ("header", "limit", "then", "lifetime", "note"),
    [
        ("time_limit", 120, "", 3600, "is read as minutes"),
        ("time_limit", 3590, "", 3590, "ran longer"),
        ("time_limit", 120, "?requested=time_limit:s", 120, "ran longer"),
        ("requested_time", 2, "", 2, "requested=requested_time:min or :h"),
        ("wallclock_req", 7200, "", 3600, "requested=COLUMN would read"),
        ("nodes_used", 2, "", 3600, "node_count=COLUMN would read"),
    ],
)
def test_requests_without_a_unit(header: str, limit: int, then: str, lifetime: int, note: str, read: Read) -> None:
    trace = read(f"job_id,submit_time,run_time,processors_req,{header}", f"1,0,3600,2,{limit}", then=then)
    assert times(trace) == {"1": (0, None, lifetime)}
    assert note in notes(trace)


@pytest.mark.parametrize(
    ("header", "rows", "jobs"),
    [
        ("job_id", ["7", "7.batch", "7.0"], 1),
        ("job_id", ["7", "7.1", "nightly.batch"], 3),
        ("JobName,User", ["batch,ada", "batch,", "python,"], 1),
        ("JobName,User", ["batch,ada", "python,"], 2),
        ("JobName", ["sim", "batch", "extern"], 1),
        ("JobID,AllocCPUS,Partition", ["12345678_10+,1,main", "12345678_10+,1,", "8,1,"], 2),
        ("JobID,AllocCPUS,JobName", ["12345678_10+,1,sim", "12345678_10+,1,batch", "8,1,batch"], 2),
    ],
)
def test_steps_do_not_count_their_job_again(header: str, rows: list[str], jobs: int, read: Read) -> None:
    trace = read(f"{header},Submit,Start,End,cores", *(f"{row},1,2,9,1" for row in rows))
    assert (len(trace.jobs), "steps of jobs" in notes(trace)) == (jobs, jobs < len(rows))


def test_sequences_of_batsim(read: Read) -> None:
    profiles: dict[str, Any] = {
        "wait": {"delay": 4},
        "known": {"expected_execution_time": 5},
        "old": {"seq": ["wait", "known"], "nb": 2},
        "new": {"seq": ["old"], "repeat": 3},
        "compute": {"cpu": 1e9},
        "mixed": {"seq": ["wait", "compute"]},
    }
    jobs = [{"id": name, "subtime": 0, "res": 1, "profile": name} for name in profiles]
    workload = {"nb_res": 1, "jobs": jobs, "profiles": profiles}
    assert (read(json.dumps(workload)).lifetime // S).tolist() == [4, 5, 18, 54]
    profiles["old"]["seq"] = ["new"]
    with pytest.raises(InvalidSpec, match="wanted: a workload of Batsim"):
        read(json.dumps(workload))


@pytest.mark.parametrize("column", [*DETAIL_COLUMNS, "state", "start", "end", "min_size", "node_count"])
@pytest.mark.parametrize("setting", ["", "?cancelled=keep"])
def test_a_table_without_rows_is_refused_with_any_column(tmp_path, column, setting):
    (tmp_path / "log.csv").write_text(f"job,arrival,lifetime,cpus,{column}\n")
    with pytest.raises(api.InvalidSpec, match="no row"):
        open_trace(f"{tmp_path}/log.csv{setting}")


def test_jobs_saved_as_floats_keep_their_dependents(tmp_path):
    (tmp_path / "log.csv").write_text("job,arrival,lifetime,cpus,dependencies\n7.0,0,9,1,\n8.0,0,9,1,afterok:7\n")
    assert open_trace(f"{tmp_path}/log.csv").jobs[1].details.needs[0].job == "7.0"


@pytest.mark.parametrize(("records", "minutes"), [("zr", 40), ("zrzr", 30), ("zzr", 30), ("z", 10), ("r", 50)])
def test_a_suspended_job_of_pbs_runs_without_its_pauses(tmp_path, records, minutes):
    run = "1.s;ctime=1000 start=1000 exec_host=a/0"
    lines = [
        f"00:00;S;{run}",
        *(f"{n}0:00;{kind};1.s;" for n, kind in enumerate(records, 1)),
        f"50:00;E;{run} end=4000",
    ]
    (tmp_path / "log").write_text("".join(f"05/04/2026 10:{line}\n" for line in lines))
    assert open_trace(f"{tmp_path}/log").lifetime.tolist() == [minutes * api.MINUTE]
