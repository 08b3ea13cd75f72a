"""A user's table is read completely or refused, and rows that are no tasks or machines stop nobody."""

from collections.abc import Iterable
from pathlib import Path

import pytest

from swarmlab.api import InvalidSpec
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.sources import open_cluster, open_trace

JOBS = "job,arrival,lifetime,cpus"
NODES = "name,cpus,memory"
SACCT = "JobID|State|Submit|Start|End|Elapsed|AllocCPUS|ReqMem"
PBS_END = "03/31/2025 10:59:35;E;7.pbs;user=ann ctime=1743440355 start=1743440360 exec_host=a/0 end="
TIMES = "2026-01-05T08:00:00|2026-01-05T08:00:00|2026-01-05T09:00:00|01:00:00"


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def save(*lines: str, name: str = "t.csv") -> str:
    Path(name).write_text("\n".join(lines) + "\n")
    return name


def list_jobs(count: int, bad: Iterable[int] = (), more: str = "") -> list[str]:
    bad = set(bad)
    return [f"j{k},{10 * k},{'2 hours' if k in bad else 50},1{more}" for k in range(count)]


def refusal(source: str) -> str:
    with pytest.raises(InvalidSpec, match="cannot be read") as caught:
        open_trace(source)
    return str(caught.value)


def names(trace: Trace) -> list[str]:
    return [job.name for job in trace.jobs]


def test_the_error_names_the_line_the_cell_and_the_way_out() -> None:
    file = save(NODES, "a,4,8GiB", "b,four,8GiB", "c,4,8GiB")
    assert refusal(file) == (
        "t.csv: 1 of 3 rows cannot be read. Line 3: cpus is 'four', wanted: a number of CPUs such as 0.5. "
        "Correct the file, or add ?invalid=skip to go on without what cannot be read"
    )
    assert [machine.name for machine in open_cluster(f"{file}?invalid=skip").machines] == ["a", "c"]
    assert "add &invalid=skip" in refusal(f"{file}?name=name")
    assert "And 2 more." in refusal(save(JOBS, *list_jobs(20, range(1, 8))))
    assert "more." not in refusal(save(JOBS, *list_jobs(20, range(1, 6))))


@pytest.mark.parametrize(
    ("rows", "bad", "is_read"), [(999, 1, False), (1000, 10, True), (1000, 11, False), (3000, 30, True)]
)
def test_only_a_long_table_may_lose_one_row_in_a_hundred(rows: int, bad: int, is_read: bool) -> None:
    file = save(JOBS, *list_jobs(rows, range(100, 100 + bad)))
    if is_read:
        assert len(open_trace(file)) == rows - bad
    else:
        assert ("wanted: at most 1 %" in refusal(file)) == (rows >= 1000)


@pytest.mark.parametrize(("header", "row"), [("arrival,lifetime,cpus", "0,5,{}"), ("memory,cpus", "8GiB,{}")])
def test_a_row_weighs_as_much_as_its_count(header: str, row: str) -> None:
    def save_counts(good: int, bad: int, bad_rows: int = 1) -> str:
        rows = [f"{row.format(1)},{good}"] * 1000 + [f"{row.format('x')},{bad}"] * bad_rows
        return save(f"{header},count", *rows)

    assert "1 of 1,001 rows cannot be read, with a count of 21 of 2,021, wanted: at" in refusal(save_counts(2, 21))
    assert open_trace(save_counts(2, 20)).about["left_out"] == 1
    assert "11 of 1,011 rows cannot be read, wanted: at" in refusal(save_counts(9, 1, 11))


@pytest.mark.parametrize(("bad", "is_compared"), [(2, True), (3, False)])
def test_the_remedy_works_or_states_its_limit(bad: int, is_compared: bool) -> None:
    file = save(JOBS, *list_jobs(20, range(1, bad + 1)))
    assert ("Even then, ab and evaluate refuse" in refusal(file)) != is_compared
    command = f"ab --jobs 1 --seeds 2 --candidate binpack --cluster 2x4cpu/8GiB --workload {file}?invalid=skip"
    assert (main(command.split()) != Exit.INVALID) == is_compared


def test_the_remedy_has_no_limit_for_a_log_of_slurm() -> None:
    file = save(SACCT, *(f"{k}|COMPLETED|{TIMES}|1|{'some' if k % 2 else '1G'}" for k in range(4)))
    assert "Even then" not in refusal(file)
    assert "doubts" not in open_trace(f"{file}?invalid=skip").about


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    ("lines", "lost"),
    [
        (('a,4,8GiB,"rack 1', "b,4,8GiB,x", 'c,4,8GiB,19"'), 2),
        (('"a,4,8GiB,x', 'b",4,8GiB,"left, top"'), 1),
        (('a,4,8GiB,"rack 1', "", "", "", "b,4,8GiB,x", 'c",4,8GiB,x'), 3),
    ],
)
def test_rows_between_stray_quotes_are_lost(lines: tuple[str, ...], lost: int, end: str) -> None:
    Path("t.csv").write_bytes(end.join([f"{NODES},note", "d,4,8GiB,x", *lines, ""]).encode())
    error = refusal("t.csv")
    assert error.startswith(f"t.csv: {lost} of ")
    assert f"Line {2 + len(lines)}: inside the quote that opens in line 3," in error


def test_stray_quotes_in_a_long_table() -> None:
    rows = list_jobs(3000)
    rows[1500] = f'"{rows[1500]}'
    with pytest.raises(InvalidSpec, match="a quote opens in line 1502"):
        open_trace(save(JOBS, *rows))
    rows[2500] = rows[2500].replace(",", '",', 1)
    assert "1,000 of 3,000 rows cannot be read" in refusal(save(JOBS, *rows))
    assert "opens in line 1502" in refusal("t.csv?thin=0.5")
    assert len(open_trace("t.csv?invalid=skip")) == 2000


@pytest.mark.parametrize(
    "row",
    [
        'a,4,8GiB,"rack 1\nrow 2"',
        '"a\nnew",4,8GiB,x',
        'a,4,8GiB,"rack 1\nleft, top, red, old"',
        'a,4,8GiB,"disks\nin the bays\n1,2,3,4\nare new"',
    ],
)
def test_a_cell_may_have_several_lines(row: str) -> None:
    cluster = open_cluster(save(f"{NODES},note", "b,4,8GiB,x", row, "c,4,8GiB,x"))
    assert len(cluster.machines) == 3


@pytest.mark.parametrize("cell", ["#REF!", "#VALUE!", "#N/A", "#DIV/0!", "####", "ten"])
@pytest.mark.parametrize("row", ["{0},{0},done", ",{0},done", "{0},,done", "{0},5,cancelled"])
def test_a_damaged_time_is_no_job_that_never_ran(cell: str, row: str) -> None:
    damaged = (f"{k},{k},1,{row.format(cell)}" for k in range(2, 6))
    assert "4 of 5 rows" in refusal(save("job,submit,cpus,start,duration,state", "1,0,1,1,5,done", *damaged))


@pytest.mark.parametrize(
    "cell",
    ["", "-", "--:--", "\u2014", "?", "Unknown", "None", "NaT", "<NA>", "NA", "NULL", "Never", "0000-00-00T00:00:00Z"],
)
@pytest.mark.parametrize("duration", ["{}", "0 days 00:00:00", "0s"])
def test_a_placeholder_is_a_job_that_never_ran(cell: str, duration: str) -> None:
    file = save("job,submit,start,duration,cpus", "1,0,1,5,1", f"2,1,{cell},{duration.format(cell)},x")
    assert names(open_trace(file)) == ["1"]


def test_typos_drop_no_sparse_column_of_dependencies() -> None:
    file = save(f"{JOBS},dependencies", "1,0,5,1,", "2,0,5,1,1", "3,0,5,1,afterko:1", "4,0,5,1,afterko:2")
    assert "Line 4: dependencies is 'afterko:1'" in refusal(file)
    assert len(open_trace(f"{file}?invalid=skip")) == 4


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ((NODES, "a,4,8GiB", "b,4,N/A"), "memory is 'N/A', wanted: more than 0"),
        (("Name,Cores,Memory", "a,4,8GiB", "b,,8GiB"), "Cores is '', wanted: more than 0"),
        ((SACCT, f"1|COMPLETED|{TIMES}|1|1G", f"2|FAILED|{TIMES[:-8]}long|1|1G"), "Elapsed is 'long'"),
        ((f"{PBS_END}1743440400", f"{PBS_END}soon"), "end is 'soon'"),
        ((f"{JOBS},priority", "a,0,5,1,1", "b,0,5,1,high"), "priority is 'high', wanted: a whole number. "),
    ],
)
def test_the_error_quotes_the_file(lines: tuple[str, ...], words: str) -> None:
    assert words in refusal(save(*lines))


def test_a_dash_is_no_gpu() -> None:
    machines = open_cluster(save(f"{NODES},gpus", "a,4,8GiB,-", "b,4,8GiB,2")).machines
    assert [bool(machine.resources.generic) for machine in machines] == [False, True]


@pytest.mark.parametrize("line", ["NodeNme=b", "Node=b CPUs=4", "CPUs=4 NodeName=b", "RealMemory=8000"])
def test_a_node_of_slurm_needs_its_name(line: str) -> None:
    with pytest.raises(InvalidSpec, match=r"slurm\.conf:2: a line about a node begins with \w+=, wanted: NodeName="):
        open_cluster(save("NodeName=a CPUs=4", line, name="slurm.conf"))


def test_steps_do_not_dilute_the_lost_jobs() -> None:
    def save_log(bad: int) -> str:
        rows = (
            f"{k}{step}|COMPLETED|{TIMES}|1|{'some' if k < bad else '1G'}"
            for k in range(400)
            for step in ("", ".batch", ".extern")
        )
        return save(SACCT, *rows)

    assert len(open_trace(save_log(4))) == 396
    assert "5 of 400 rows" in refusal(save_log(5))


def test_a_sample_of_a_long_table_is_judged_like_the_whole() -> None:
    assert open_trace(save(JOBS, *list_jobs(2000), *["cut,off"] * 10) + "?thin=0.1").about["left_out"] == 10
    assert "at most 1 %" in refusal(save(JOBS, *list_jobs(2000), *["cut,off"] * 40) + "?thin=0.1")


@pytest.mark.parametrize(
    "lines",
    [
        (JOBS, "a,0,5,1", "b,1", "c,2,5,1"),
        (JOBS, "a,0,5,1", "b,1,5,1,9", "c,2,5,1"),
        (JOBS, "a,0,5,1", "sum,soon,5,1", "c,2,5,1"),
        (JOBS, "a,0,5,1", "mean,1,2 hours,1"),
        (JOBS, "a,0,5,1", "sum,1", "c,2,5,1"),
        (JOBS, "#1,0,5,1", "#2,1,2 hours,1"),
        (JOBS, "a,0,5,1", "b,0,5,1", ",soon,5,1"),
        (JOBS, "a,0,5,1", "b,0,5,1", "c,soon,10,2"),
        (JOBS, "a,0,5,1", ",soon,5,1"),
        (JOBS, "a,0,5,1", ",soon,5,1", "b,0,10,2"),
        ("arrival,lifetime,cpus", "0,5,1", "#N/A,5,1"),
        ("arrival,lifetime,cpus", "0,5,1", "#DIV/0!,5,1"),
        ("arrival,lifetime,cpus", "0,5,1", "1.5,5"),
        (f"{JOBS},state", "a,0,5,1,done", "b,1,2 hours,1,cancelled"),
        (f"{JOBS},start", "a,0,5,1,0", "b,soon,-,1,-"),
        (f"{JOBS},start", "a,0,5,1,0", "b,1,-,1,3 pm"),
        (f"{JOBS},eligible", "a,0,5,1,3", "b,1,5,1,soon"),
        (NODES, "a,4,8GiB", "a,8,8GiB"),
        (NODES, "a,4,8GiB", "b,,8GiB"),
        (NODES, "a,4,8GiB", "b"),
        (NODES, "a,4,8GiB", "updated node,four,8GiB"),
        (SACCT, f"1|COMPLETED|{TIMES}|1|1G", "2|COMPLETED|2026-01"),
        ('{"arrival": 0, "lifetime": 5, "cpus": 1}', '{"arrival": 1, "life'),
    ],
)
def test_each_kind_of_lost_row_is_refused(lines: tuple[str, ...]) -> None:
    assert "1 of " in refusal(save(*lines))
    open_trace("t.csv?invalid=skip")


def test_each_table_of_a_directory_counts_by_itself() -> None:
    save(JOBS, *list_jobs(1200, [5]), name="tasks.csv")
    save(NODES, "a,4,8GiB", name="machines.csv")
    assert len(open_trace("csv:.")) == 1199
    save("at,machine,event", "5,a,stop", "9,b,start", name="events.csv")
    assert refusal("csv:.").startswith("events.csv: 1 of 2 rows")


@pytest.mark.parametrize(
    "line",
    [
        "Total,,100,2",
        "Grand total:,-,100,2",
        "Average,,50,1",
        ",,100,2",
        "Total: 2 jobs",
        "Sum: 2",
        "Mean,50",
        "(2 rows)",
        "EOF",
        "\x1a",
        "Last updated 2026-03-01,,,",
        "Source: the accounting database",
        "# exported on Monday",
        "# job, submit, run time, cores",
        "// end",
        "----+----",
        "---,---,---,---",
        JOBS.upper(),
        "",
    ],
)
def test_totals_comments_and_rules_are_no_loss(line: str) -> None:
    trace = open_trace(save(JOBS, *list_jobs(2), line))
    assert (names(trace), trace.about.get("doubts")) == (["j0", "j1"], None)


@pytest.mark.parametrize(
    "last",
    [
        "Total,8,16GiB\nAverage,4,8GiB",
        "Total:,8,16GiB",
        "Total (2 nodes),8,16GiB",
        "Total: 2 nodes,8,16GiB",
        ",8,16GiB",
        "sum,8,x\n# c,4",
    ],
)
def test_totals_are_no_machines(last: str) -> None:
    cluster = open_cluster(save(NODES, "a,4,8GiB", "b,4,8GiB", last))
    assert ([machine.name for machine in cluster.machines], list(cluster.doubts)) == (["a", "b"], [])


@pytest.mark.parametrize(
    ("lines", "settings"),
    [
        ((f"{JOBS},start", "1,0,5,1,0", "2,1,-,1,-"), ""),
        ((f"{JOBS},state", "1,0,5,1,done", "2,1,never,1,pending"), ""),
        (("job,arrival,start,end,cpus", "1,0,0,5,1", "2,1,never,-,1"), ""),
        ((f"{JOBS},count", "1,0,5,1,1", "2,1,5,1,0"), ""),
        ((f"{JOBS},eligible", "1,0,5,1,-"), ""),
        ((f"{JOBS},eligible,count", "1,0,5,1,0,1", "2,1,5,1,soon,0"), ""),
        ((f"{JOBS},alloc_cpus", "1,0,5,1,1", "2,1,2 hours,1,x"), "?skip=job:2"),
        ((SACCT, f"1|COMPLETED|{TIMES}|1|1G", f"1.0|COMPLETED|{TIMES}|1|x", "1.batch|COMPLETED", "# Job 2"), ""),
        ((SACCT, f"1|COMPLETED|{TIMES}|1|1G", "2|PENDING|2026-01-05T08:00:00|Unknown|Unknown|INVALID|0|0?", SACCT), ""),
    ],
)
def test_jobs_that_never_ran_and_steps_are_no_loss(lines: tuple[str, ...], settings: str) -> None:
    assert names(open_trace(save(*lines) + settings)) == ["1"]


def test_a_sum_between_machines_is_none() -> None:
    cluster = open_cluster(save(NODES, "a,4,8GiB", "Sum,4,8GiB", "b,4,8GiB"))
    assert [machine.name for machine in cluster.machines] == ["a", "b"]


def test_a_kind_of_machine_may_have_no_copies() -> None:
    assert len(open_cluster(save("cpus,memory,count", "4,8GiB,2", "8,8GiB,0")).machines) == 2


@pytest.mark.parametrize(
    ("header", "good", "bad"),
    [
        ("dependencies", "j0", "afterok:j0+x"),
        ("nice", "5", "low"),
        ("held_for", "10", "a while"),
        ("exclusive", "yes", "ja"),
        ("alloc_cpus", "2", "two"),
        ("min_size,max_size", "1,4", "3,4"),
    ],
)
def test_one_bad_cell_drops_no_column(header: str, good: str, bad: str) -> None:
    def save_jobs(count: int, cell: str = bad) -> str:
        first, _, *others = list_jobs(count, more=f",{good}")
        return save(f"{JOBS},{header}", first.replace(",j0", ","), f"j1,10,50,1,{cell}", *others)

    def describe(trace: Trace) -> object:
        return trace.jobs[-1], trace.kinds[trace.kind[-1]]

    error = refusal(save_jobs(5))
    assert "Line 3: " in error
    assert f"go on without {header}," in error
    without = describe(open_trace(save(JOBS, *list_jobs(5))))
    assert describe(open_trace(f"{save_jobs(5)}?invalid=skip")) == without
    assert describe(open_trace(save_jobs(5, good))) != without
    long = open_trace(save_jobs(1000))
    assert (len(long), describe(long)) == (999, describe(open_trace(save_jobs(1000, good))))


@pytest.mark.parametrize(
    ("cells", "is_read"),
    [
        (("10GbE",), True),
        (("10GbE", "10GbE", "2"), True),
        (("10GbE", "25GbE", "", "", ""), True),
        (("10GbE", ""), False),
        (("10GbE", "25GbE", "1", "2"), False),
    ],
)
def test_a_mostly_unreadable_column_means_something_else(cells: tuple[str, ...], is_read: bool) -> None:
    file = save(f"{NODES},speed", *(f"n{k},4,8GiB,{cell}" for k, cell in enumerate(cells)))
    if is_read:
        assert [machine.labels for machine in open_cluster(file).machines] == [{}] * len(cells)
    else:
        assert "Line 2: speed is '10GbE'" in refusal(file)


def test_times_that_are_mostly_words_mean_something_else() -> None:
    assert len(open_trace(save(f"{JOBS},eligible", *list_jobs(3, more=",yes")))) == 3


def test_a_public_format_keeps_its_valid_rows() -> None:
    job = "{} 0 0 {} 1 -1 -1 1 60 -1 1 1 1 1 1 1 -1 -1"
    file = save("; MaxProcs: 4", job.format(1, 50), job.format(2, "x"), name="a.swf")
    assert len(open_trace(file)) == 1


def test_the_setting_is_refused_where_it_does_nothing() -> None:
    with pytest.raises(InvalidSpec, match="invalid=keep, wanted: invalid=skip"):
        open_trace(save(JOBS, *list_jobs(1)) + "?invalid=keep")
    with pytest.raises(InvalidSpec, match="usage has no setting invalid"):
        open_trace(save("at,service,cpus", "0,web,1") + "?invalid=skip")


@pytest.mark.parametrize(
    "command",
    [
        "ab --jobs 1 --seeds 2 --candidate binpack --workload {jobs} --cluster {nodes}",
        "sim run --workload {jobs} --cluster {nodes}",
        "evaluate binpack --workload {jobs} --cluster {nodes}",
    ],
)
@pytest.mark.parametrize("flawed", ["jobs", "nodes"])
def test_no_command_gives_a_result(command: str, flawed: str, capsys: pytest.CaptureFixture[str]) -> None:
    jobs = save(JOBS, *list_jobs(30, [1] if flawed == "jobs" else []), name="jobs.csv")
    nodes = save(NODES, "a,4,8GiB", f"b,{'four' if flawed == 'nodes' else 4},8GiB", name="nodes.csv")
    assert main(command.format(jobs=jobs, nodes=nodes).split()) == Exit.INVALID
    assert f"{flawed}.csv: 1 of " in capsys.readouterr().err


def test_a_flawed_table_is_described_but_not_converted(capsys: pytest.CaptureFixture[str]) -> None:
    jobs, nodes = save(JOBS, *list_jobs(3, [1])), save(NODES, "a,4,8GiB", "b,x,8GiB", name="n.csv")
    assert main(["trace", "import", jobs, "out.json"]) == Exit.INVALID
    assert not Path("out.json").exists()
    assert main(["trace", "show", jobs]) == Exit.OK
    capsys.readouterr()
    assert main(["trace", "info", f"{jobs} | failures:mtbf=1h", "--cluster", nodes]) == Exit.OK
    errors = capsys.readouterr().err
    assert all(f"a simulation refuses {file}: 1 of " in errors for file in (jobs, nodes))
    assert main(["trace", "import", f"{jobs}?invalid=skip", "out.json"]) == Exit.OK
    assert len(open_trace("out.json")) == len(open_trace("out.json?invalid=skip")) == 2
