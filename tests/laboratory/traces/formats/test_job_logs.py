"""Logs of batch systems: jobs of many processors become tasks that start together."""

import gzip
import json
import tracemalloc
from collections import Counter
from pathlib import Path

import pytest

from swarmlab.api import InvalidSpec, Resources, generic_amount
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.sources import open_machines, open_trace

REAL = find_data()
S = 10**9
GIB = 1 << 30


@pytest.fixture
def real() -> Path:
    """Return the folder of the public traces."""
    if not REAL.is_dir():
        pytest.skip(f"{REAL}: no public traces found; set SWARMLAB_DATA to their folder")
    return REAL


def jobs(trace: Trace) -> list[tuple[float, float, int, Resources]]:
    """Return (arrival, lifetime, number of tasks, resources of a task) for the equal tasks of each batch."""
    columns = (trace.batch, trace.at / S, trace.lifetime / S, trace.kind)
    found = Counter(zip(*(column.tolist() for column in columns), strict=True))
    return [(at, life, count, trace.kinds[kind].resources) for (_, at, life, kind), count in found.items()]


# Standard Workload Format

LOG = """; Version: 2.2
; MaxNodes: 4
; MaxProcs: 32
1 5 12 600 16 580.5 524288 20 900 1048576 1 3 1 2 1 1 -1 -1
2 45 -1 -1 -1 -1 -1 32 3600 -1 5 3 1 2 1 1 -1 -1
3 50 -1 10 -1 -1 -1 4 3600 -1 3 3 1 2 1 1 -1 -1
4 90 5 30.00 1 -1 -1 -1 60 -1 0 5 2 7 1 1 1 10
5 95 5 -1 1 -1 -1 -1 60 -1 0 5 2 7 1 1 1 10
6 95 5
"""


@pytest.mark.parametrize("name", ["CTC-SP2-1996", "NASA-iPSC-1993", "lublin_256"])
def test_public_logs_are_read_completely(name: str, real: Path) -> None:
    file = real / "swf" / f"{name}.head.swf"
    rows = [[float(cell) for cell in line.split()] for line in file.read_text().splitlines() if line[:1] not in ";"]
    trace = open_trace(str(file))
    # A job of 0 s is one of a nanosecond.
    ran = [min(row[3], row[8] if row[8] > 0 else row[3]) or 1e-9 for row in rows]
    sizes = [int(row[7] if row[7] > 0 else row[4]) for row in rows]
    wanted = [(row[1], time, size, Resources(S)) for row, time, size in zip(rows, ran, sizes, strict=True)]
    assert [job.name for job in trace.jobs] == [f"{row[0]:.0f}" for row in rows]
    assert sorted(jobs(trace), key=repr) == sorted(wanted, key=repr)
    assert len(rows) > 4
    assert len(trace.machines) == {"CTC-SP2-1996": 0, "NASA-iPSC-1993": 128, "lublin_256": 256}[name]
    assert "left_out" not in trace.about


def test_jobs_become_tasks_for_processors_or_nodes(tmp_path: Path) -> None:
    file = tmp_path / "lab.swf.gz"
    file.write_bytes(gzip.compress(LOG.encode()))
    trace = open_trace(str(file))
    assert jobs(trace) == [(5, 600, 20, Resources(S, GIB)), (90, 30, 1, Resources(S))]
    assert {machine.resources for machine in trace.machines} == {Resources(8 * S, 8 * GIB)}
    assert [row.removeprefix(f"{file}:") for row in trace.about["left_out_rows"]] == [
        "8: ran is -1, wanted: the seconds that it ran",
        "9: 3 cells, wanted: 18",
    ]
    assert [note.partition(": ")[2] for note in trace.about["notes"]] == [
        "machines have 1GiB for each processor; the log has no sizes",
        "rows left out: 1, parts of a job that has a line of its own; the first in line 6",
        "rows left out: 1, jobs that were cancelled before they started; the first in line 5",
        "jobs with a dependency that is not used, since the other job is missing, occurs twice or ended too late: 1; "
        "the first is 4",
    ]
    last = (90, 30, 1, Resources(S))
    nodes = [(5, 600, 2, Resources(8 * S, 8 * GIB)), (5, 600, 1, Resources(4 * S, 4 * GIB)), last]
    assert jobs(open_trace(f"{file}?per=node")) == nodes
    assert jobs(open_trace(f"swf:{file}?per=20&skip=user:5")) == [(5, 600, 1, Resources(20 * S, 20 * GIB))]


def test_a_log_without_header_has_no_nodes(tmp_path: Path) -> None:
    file = tmp_path / "jobs.txt"
    file.write_text("\n".join(LOG.splitlines()[3:]))
    assert jobs(open_trace(f"{file}"))[0] == (5, 600, 20, Resources(S, GIB))
    with pytest.raises(InvalidSpec, match="the header has no MaxNodes; wanted: a number of processors, such as per=16"):
        open_trace(f"{file}?per=node")


# Tables with a row for each job


def test_sizes_of_a_whole_job_are_divided_among_its_nodes(tmp_path: Path) -> None:
    file = tmp_path / "jobs.csv"
    file.write_text(
        "submit_time,duration,node_num,cpu_num,gpu_num,mem_per_pod_gb,state\n"
        "0,60,2,64,16,100,DONE\n1,60,2,8,3,1,DONE\n2,60,1,8,0,1,CANCELLED by 7\n"
    )
    one, two, eight = ((generic_amount("gpu", number),) for number in (1, 2, 8))
    uneven = [(1, 60, 1, Resources(4 * S, GIB, two)), (1, 60, 1, Resources(4 * S, GIB, one))]
    found = jobs(open_trace(f"{file}?skip=state:cancelled*,failed"))
    assert found == [(0, 60, 2, Resources(32 * S, 100 * GIB, eight)), *uneven]
    # Processors are GPUs for jobs that have any.
    assert jobs(open_trace(f"{file}?per=processor&skip=state:done"))[0] == (2, 60, 8, Resources(S, GIB // 8))
    assert jobs(open_trace(f"{file}?per=processor"))[0] == (0, 60, 16, Resources(4 * S, 200 * GIB // 16, one))
    each = f"csv:{file}?memory=mem_per_pod_gb:gb/cpu&cpus=cpu_num:/node"
    assert jobs(open_trace(each))[0] == (0, 60, 2, Resources(64 * S, 6400 * GIB, eight))


def test_a_duration_that_includes_the_wait_is_no_lifetime(tmp_path: Path) -> None:
    file = tmp_path / "jobs.csv"
    file.write_text("submit_time,start_time,end_time,duration,cpus\n0,5,25,25,1\n9,9,19,10,1\n")
    trace = open_trace(str(file))
    assert [job[:2] for job in jobs(trace)] == [(0, 20), (9, 10)]
    assert "duration includes the wait" in trace.about["notes"][0]
    file.write_text("submit_time,start_time,end_time,duration,cpus\n0,5,25,20,1\n9,9,19,10,1\n")
    assert [job[:2] for job in jobs(open_trace(str(file)))] == [(0, 20), (9, 10)]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("per=core", "per=core, wanted: node, processor, job, or a number of processors"),
        ("skip=state", "wanted: skip=COLUMN:VALUE,VALUE"),
        ("skip=status:DONE", "no column status; seen: submit, cpus, state"),
        ("skip=state:DONE", "no row is left;.*rows left out: 1, state is done; the first in line 2"),
        ("cpus=cpus:%/rack", "unknown unit '%/rack', wanted: /node or /cpu"),
    ],
)
def test_invalid_settings_are_refused(settings: str, message: str, tmp_path: Path) -> None:
    file = tmp_path / "jobs.csv"
    file.write_text("submit,cpus,state\n0,1,DONE\n")
    with pytest.raises(InvalidSpec, match=message):
        open_trace(f"{file}?{settings}")


def test_too_many_tasks_are_refused(tmp_path: Path) -> None:
    file = tmp_path / "jobs.csv"
    file.write_text("submit,cpus,node_count,count\n" + "0,1,1000,1000\n" * 21)
    with pytest.raises(InvalidSpec, match=r"21,000,000 tasks, wanted: at most 20,000,000; add \?per=node"):
        open_trace(str(file))


def test_settings_of_tasks_are_refused_for_machines(tmp_path: Path) -> None:
    file = tmp_path / "machines.csv"
    file.write_text("name,cpus,memory,state\na,1,1GiB,UP\nb,1,1GiB,DOWN\n")
    assert [machine.name for machine in open_machines(f"{file}?skip=state:down")[0]] == ["a"]
    with pytest.raises(InvalidSpec, match="per and thin are for tasks"):
        open_machines(f"{file}?per=node")


# Slurm

SACCT = """JobID|State|Submit|Start|End|NNodes|AllocCPUS|ReqMem|AllocTRES
7|COMPLETED|2026-01-05T08:00:00|2026-01-05T08:02:00|2026-01-05T10:02:00|1|16|64G|cpu=16,gres/gpu:t4=2,gres/gpu=2,mem=64G
7.batch|COMPLETED|2026-01-05T08:02:00|2026-01-05T08:02:00|2026-01-05T10:02:00|1|16||cpu=16
8_1|CANCELLED by 12|2026-01-05T08:10:00|2026-01-05T08:10:05|2026-01-05T08:20:05|2|8|4Gc|cpu=8,node=2
8_2|TIMEOUT|2026-01-05T08:10:00|2026-01-05T08:10:05|2026-01-05T08:20:05|2|8|4096Mn|cpu=8,node=2
9|PENDING|2026-01-05T08:20:00|Unknown|Unknown|1|0|4000Mn|
10|RUNNING|2026-01-05T08:30:00|2026-01-05T08:30:01|Unknown|1|8|1G|cpu=8
11|COMPLETED|2026-01-05T08:30:00|2026-01-05T08:30:01|2026-01-05T08:31:00|1|8|some|cpu=8
"""


def test_sacct_prints_jobs_steps_and_sizes(tmp_path: Path) -> None:
    file = tmp_path / "jobs.txt"
    file.write_text(SACCT)
    trace = open_trace(f"{file}?invalid=skip")
    gpus = (generic_amount("gpu", 2),)
    assert jobs(trace) == [
        (0, 7200, 1, Resources(16 * S, 64 * GIB, gpus)),
        (600, 600, 2, Resources(4 * S, 16 * GIB)),
        (600, 600, 2, Resources(4 * S, 4 * GIB)),
        (1800, -1 / S, 1, Resources(8 * S, GIB)),
    ]
    assert trace.about["left_out_rows"] == [
        f"{file}:8: reqmem is 'some', wanted: a size such as 64G, 4Gc for each CPU or 4000Mn for each node"
    ]
    assert [note.partition(": ")[2] for note in trace.about["notes"][:2]] == [
        "rows left out: 1, steps of jobs; the first in line 3",
        "rows left out: 1, jobs that have not started; the first in line 6",
    ]


def test_sacct_without_p_has_columns_of_fixed_width(tmp_path: Path) -> None:
    file = tmp_path / "jobs.txt"
    rows = [[cell[:19] for cell in line.split("|")[:8]] for line in SACCT.splitlines()[:-1]]
    rows.insert(1, ["-" * 19] * 8)
    file.write_text("\n".join(" ".join(f"{cell:>19}" for cell in row) + " " for row in rows))
    assert [job[:3] for job in jobs(open_trace(str(file)))] == [
        (0, 7200, 1),
        (600, 600, 2),
        (600, 600, 2),
        (1800, -1 / S, 1),
    ]
    file.write_text("JobID|AllocCPUS|State\n7|16|COMPLETED\n")
    with pytest.raises(InvalidSpec, match=r"no column arrival.* this command prints all that is needed: TZ=UTC sacct"):
        open_trace(str(file))


@pytest.mark.parametrize(
    ("columns", "arrivals", "begin"),
    [
        ("JobID State Submit Start End AllocCPUS", [0, 60], ""),
        ("JobID State Eligible Start End AllocCPUS", [0, 60], ""),
        ("JobID State Start End Elapsed NCPUS", [0, 300], "Start"),
        ("JobID State Start ElapsedRaw AllocCPUS", [0, 300], "Start"),
        ("JobID State End Elapsed AllocCPUS", [0, 300], "End without Elapsed"),
    ],
)
def test_jobs_arrive_by_the_best_time_that_a_log_has(
    columns: str, arrivals: list[int], begin: str, tmp_path: Path
) -> None:
    """Old logs cannot be printed again with other columns."""
    times = {"Submit": (0, 60), "Eligible": (0, 60), "Start": (120, 420), "End": (720, 4020)}
    rows = []
    for number, elapsed in enumerate(("00:10:00", "01:00:00")):
        cells = {
            name: f"2024-05-01T{10 + at[number] // 3600}:{at[number] // 60 % 60:02}:00" for name, at in times.items()
        }
        cells |= {"JobID": str(number), "State": "COMPLETED", "Elapsed": elapsed, "AllocCPUS": "4", "NCPUS": "4"}
        cells["ElapsedRaw"] = str((600, 3600)[number])
        rows.append(cells)
    waiting = {name: "Unknown" if name in times else "0" for name in rows[0]}
    names = columns.split()
    file = tmp_path / "jobs.txt"
    file.write_text("\n".join(["|".join(names), *("|".join(row[name] for name in names) for row in [*rows, waiting])]))
    trace = open_trace(str(file))
    assert [job[:2] for job in jobs(trace)] == [(arrivals[0], 600), (arrivals[1], 3600)]
    notes = " ".join(trace.about["notes"])
    assert (f"no column Submit, so jobs arrive at {begin}, and" in notes) is bool(begin)
    assert not trace.about.get("left_out")


@pytest.mark.parametrize(
    ("cell", "gpus"),
    [
        ("1=8,1001=2,1002=2", 2),
        ("1=8,1002=4", 4),
        ("1=8,1001=3,1002=1,1003=2", 3),
        ("cpu=8,gres/gpu:a100=2,gres/gpu=2", 2),
        ("cpu=8,gres/gpu:a100=2,gres/gpu:t4=1", 3),
        ("cpu=8", 0),
    ],
)
def test_the_sum_of_gpus_and_their_kinds_are_the_same_devices(cell: str, gpus: int, tmp_path: Path) -> None:
    file = tmp_path / "jobs.csv"
    file.write_text(f'id_job,cpus_req,time_submit,time_start,time_end,tres_alloc\n1,8,5,6,7,"{cell}"\n')
    (job,) = jobs(open_trace(str(file)))
    assert job[3].generic == ((generic_amount("gpu", gpus),) if gpus else ())


def test_tables_of_slurms_database_have_numbers(tmp_path: Path) -> None:
    file = tmp_path / "jobs.csv"
    file.write_text(
        "id_job,nodes_alloc,cpus_req,mem_req,state,time_submit,time_start,time_end,tres_alloc\n"
        f'1,2,40,{(1 << 63) + 1024},3,1767225600,1767225660,1767229260,"1=40,2=340000,4=2,1002=4"\n'
        "2,1,4,0,0,1767225600,0,0,\n"
    )
    two = (generic_amount("gpu", 2),)
    assert jobs(open_trace(str(file))) == [(0, 3600, 2, Resources(20 * S, 170_000 << 20, two))]


@pytest.mark.parametrize(
    "memory", [f"{(1 << 31) + 3072}{end}" for end in ("", "M", "Mn", "Mc")] + ["2097155Gn", f"{(1 << 63) + 3072}Mn"]
)
def test_the_flag_for_each_cpu_is_no_memory(tmp_path: Path, memory: str) -> None:
    file = tmp_path / "jobs.txt"
    file.write_text(
        "JobID|Submit|Start|End|State|NNodes|NCPUS|ReqMem\n"
        f"7|2016-05-01T08:00:00|2016-05-01T08:00:00|2016-05-01T08:01:00|COMPLETED|1|2|{memory}\n"
    )
    assert jobs(open_trace(str(file))) == [(0, 60, 1, Resources(2 * S, 6 * GIB))]


@pytest.mark.parametrize(
    ("column", "cell", "lifetime"), [("starting_time", 70, 30), ("execution_time", 30, 30), ("dispatched", 70, 100)]
)
def test_a_wait_is_no_lifetime_or_is_noted(tmp_path: Path, column: str, cell: int, lifetime: int) -> None:
    file = tmp_path / "results.csv"
    file.write_text(f"submission_time,{column},finish_time,cpus\n0,{cell},100,1\n")
    trace = open_trace(str(file))
    assert trace.lifetime.tolist() == [lifetime * S]
    assert any("lifetimes begin at the arrival" in note for note in trace.about.get("notes", ())) == (
        column == "dispatched"
    )


# Public clusters


def test_alibaba_2018_has_batch_tasks_and_containers(tmp_path: Path) -> None:
    file = tmp_path / "part.csv"
    file.write_text(
        "M1,4,j_7,1,Terminated,86400,86460,100.0,50\nR2_1,1,j_7,1,Terminated,86400,86475,50.0,\n"
        "task_x,2,j_8,11,Running,86500,0,,\nJ3,1,j_7,1,Failed,86475,86470,100.0,0.4\n"
    )
    trace = open_trace(str(file))
    assert jobs(trace) == [
        (86400, 60, 4, Resources(S, 256 * GIB)),
        (86400, 75, 1, Resources(S // 2)),
        (86500, -1 / S, 2, Resources()),
    ]
    assert trace.batch.tolist() == [0] * 5 + [1] * 2
    assert trace.about["left_out_rows"] == [f"{file}:4: end is '86470', wanted: a time after the start"]
    file.write_text(
        "c_1,m_3,90,app_9,started,400,400,50\nc_1,m_3,5,app_9,started,400,400,50\nc_2,m_3,7,app_9,allocated,400,400,50\n"
    )
    trace = open_trace(str(file))
    assert jobs(trace) == [(5, -1 / S, 1, Resources(4 * S, 256 * GIB)), (7, -1 / S, 1, Resources(4 * S, 256 * GIB))]
    assert [(kind.name, kind.service) for kind in trace.kinds] == [("app_9", True)]


def test_azure_vmtable_has_deployments(tmp_path: Path) -> None:
    rows = "a/1,s+,{0},0,2591400,99.3,3.4,10.1,Interactive,4,32\na/2,s+,{0},0,900,88.1,6.1,33.9,Unknown,>24,>64\n"
    file = tmp_path / "vmtable.csv.gz"
    file.write_bytes(gzip.compress((rows.format("d=") + "a/3,s,e,300,300,1,1,1,Unknown,1,1.75\n").encode()))
    trace = open_trace(str(file))
    assert jobs(trace) == [
        (0, -1 / S, 1, Resources(4 * S, 32 * GIB)),
        (0, 900, 1, Resources(30 * S, 70 * GIB)),
        (300, 150, 1, Resources(S, 7 * GIB // 4)),
    ]
    assert trace.batch.tolist() == [0, 0, 1]


def test_thin_reads_whole_jobs_and_little_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmlab.laboratory.traces.tables.tables.CHUNK", 200)
    file = tmp_path / "jobs.csv.gz"
    rows = "".join(f"{job},{job},1\n{job},{job},2\n" for job in range(3000))
    file.write_bytes(gzip.compress(f"batch,arrival,cpus\n{rows}".encode()))
    open_trace(f"{file}?thin=0.05")  # Imports the modules.
    peaks = []
    for settings in ("", "?thin=0.05"):
        tracemalloc.start()
        trace = open_trace(f"{file}{settings}")
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
    assert peaks[1] < peaks[0] / 2
    assert 110 < len(set(trace.batch.tolist())) < 190
    assert set(Counter(trace.at.tolist()).values()) == {2}


def test_thin_reports_lines_of_the_file(tmp_path: Path) -> None:
    file = tmp_path / "jobs.csv"
    file.write_text("arrival,cpus\n" + "soon,1\n1,1\n" * 50)
    rows = open_trace(f"{file}?thin=0.5&invalid=skip").about["left_out_rows"]
    assert 10 < len(rows) < 40
    assert all(int(row.removeprefix(f"{file}:").partition(":")[0]) % 2 == 0 for row in rows)
    (tmp_path / "jobs.json").write_text('[{"arrival": 1, "cpus": 1}]')
    with pytest.raises(InvalidSpec, match=r"thin=0\.5 needs a table in CSV"):
        open_trace(f"{tmp_path / 'jobs.json'}?thin=0.5")


def test_pai_shares_gpus(tmp_path: Path) -> None:
    (tmp_path / "tasks.csv").write_text(
        "a1,worker,2.0,Terminated,100.0,138.0,600.0,29.5,50.0,MISC\na1,ps,1.0,Running,100.0,,400.0,8.0,,\n"
        "b2,ps,1.0,Waiting,,,400.0,8.0,,\n"
    )
    (tmp_path / "machines.csv").write_text("m1,T4,96,512,2\nm2,CPU,96,512,0\n")
    trace = open_trace(str(tmp_path / "tasks.csv"))
    half = (generic_amount("gpu_any", 500),)
    assert jobs(trace) == [
        (100, 38, 2, Resources(6 * S, 59 * GIB // 2, half)),
        (100, -1 / S, 1, Resources(4 * S, 8 * GIB)),
    ]
    assert trace.batch.tolist() == [0, 0, 0]
    machines, _ = open_machines(str(tmp_path / "machines.csv"))
    devices = (generic_amount("gpu_0", 1000), generic_amount("gpu_1", 1000))
    assert [machine.resources for machine in machines] == [
        Resources(96 * S, 512 * GIB, devices),
        Resources(96 * S, 512 * GIB),
    ]
    found = simulate(
        Run(workload=str(tmp_path / "tasks.csv"), cluster=str(tmp_path / "machines.csv"), strategy="spread")
    )
    assert (found.metrics["placed"], found.metrics["rejected"]) == (3, 0)


def test_philly_has_attempts_on_several_machines(tmp_path: Path) -> None:
    day = "2017-10-07 01:"
    first = {
        "start_time": f"{day}12:00",
        "end_time": f"{day}13:00",
        "detail": [{"gpus": ["a", "b"]}, {"gpus": ["a", "b"]}],
    }
    second = {"start_time": f"{day}14:00", "end_time": f"{day}22:00", "detail": [{"gpus": ["a"]}]}
    log = [
        {"jobid": "j1", "submitted_time": f"{day}11:39", "attempts": [first, second]},
        {"jobid": "j2", "submitted_time": f"{day}20:00", "attempts": []},
    ]
    file = tmp_path / "cluster_job_log"
    file.write_text(json.dumps(log))
    trace = open_trace(str(file))
    assert jobs(trace) == [(0, 600, 2, Resources(0, 0, (generic_amount("gpu", 2),)))]
    assert trace.about["left_out_rows"] == [f"{file}:2: job j2 has no attempt with start and end, wanted: one"]


def test_huawei_has_a_row_for_each_creation_and_deletion(tmp_path: Path) -> None:
    file = tmp_path / "vms.csv"
    file.write_text("vmid,cpu,memory,time,type\n0,1,2,0,0\n1,4,8,12,0\n0,1,2,3600,1\n")
    found = jobs(open_trace(str(file)))
    assert found == [(0, 3600, 1, Resources(S, 2 * GIB)), (12, -1 / S, 1, Resources(4 * S, 8 * GIB))]


def test_batsim_has_profiles_with_durations(tmp_path: Path) -> None:
    work = [
        {"id": 0, "subtime": 10, "walltime": 100, "res": 3, "profile": "wait"},
        {"id": "1", "subtime": 15.5, "walltime": 8, "res": 1, "profile": "wait"},
        {"id": "2", "subtime": 16, "res": 1, "profile": "compute"},
    ]
    profiles = {"wait": {"type": "delay", "delay": 20.25}, "compute": {"type": "parallel_homogeneous", "cpu": 1e10}}
    file = tmp_path / "work.json"
    file.write_text(json.dumps({"nb_res": 4, "jobs": work, "profiles": profiles}))
    trace = open_trace(str(file))
    assert jobs(trace) == [(10, 20.25, 3, Resources(S)), (15.5, 8, 1, Resources(S))]
    assert [machine.resources.nano_cpus for machine in trace.machines] == [S] * 4
    assert trace.about["left_out_rows"][0].startswith(f"{file}:3: the profile is 'parallel_homogeneous', wanted: delay")
    with pytest.raises(InvalidSpec, match="wanted: only skip, and per with a number of processors"):
        open_trace(f"{file}?thin=0.5")
    file.write_text('{"nb_res": 4, "jobs": [{"id": 1}], "profiles": {}}')
    with pytest.raises(InvalidSpec, match=r"KeyError.'profile'., wanted: a workload of Batsim"):
        open_trace(str(file))


def test_calls_of_functions_have_counts_for_each_minute(tmp_path: Path) -> None:
    """Azure publishes durations and memory in tables beside, one of each kind for a day."""
    minutes = range(1, 61)
    rows = [["HashOwner", "HashApp", "HashFunction", "Trigger", *map(str, minutes)]]
    rows += [["o", "a1", "f1", "http", *(str(3 * (minute == 2)) for minute in minutes)]]
    rows += [
        ["o", "a2", "f2", "timer", *("1" for _ in minutes)],
        ["o", "a2", "f3", "timer", "x", *("1" for _ in minutes[1:])],
    ]
    calls = tmp_path / "invocations_per_function_md.anon.d02.csv"
    calls.write_text("\n".join(map(",".join, rows)))
    alone = open_trace(str(calls))
    assert len(alone) == 63
    assert alone.about["left_out_rows"] == [f"{calls}:4: 1 is 'x', wanted: a whole number from 0 to 20000000"]
    assert sum("so each call" in note for note in alone.about["notes"]) == 2
    durations = "HashOwner,HashApp,HashFunction,Average,Count\no,a1,f1,2500,3\n"
    (tmp_path / "function_durations_percentiles.anon.d02.csv").write_text(durations)
    (tmp_path / "function_durations_percentiles.anon.d03.csv").write_text(durations.replace("2500", "9"))
    memory = "HashOwner,HashApp,SampleCount,AverageAllocatedMb\no,a1,5,300\n"
    (tmp_path / "app_memory_percentiles.anon.d02.csv").write_text(memory)
    trace = open_trace(str(tmp_path))
    assert trace.about.get("notes", []) == []
    found = [trace.kinds[kind].resources for kind in trace.kind.tolist()]
    long = [place for place, lifetime in enumerate(trace.lifetime.tolist()) if lifetime == 2.5 * S]
    assert len(long) == 3
    assert {found[place] for place in long} == {Resources(S, 384 << 20)}
    assert all(60 * S <= trace.at[place] < 120 * S for place in long)
    others = sorted(int(at) // (60 * S) for place, at in enumerate(trace.at.tolist()) if place not in long)
    assert others == list(range(60))


def test_a_table_with_a_row_for_each_minute(tmp_path: Path) -> None:
    (tmp_path / "calls.csv").write_text("minute,calls\n0,2\n1,1\n")
    trace = open_trace(f"csv:{tmp_path}/calls.csv?arrival=minute:min&count=calls")
    assert trace.at.tolist() == [0, 0, 60 * S]
