"""Tables load as people join and annotate them, and a row that may be a task is still never dropped silently."""

from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.sources import open_cluster, open_trace
from swarmlab.laboratory.traces.trace import report_notes

JOBS = "job,arrival,lifetime,cpus"
A, B, C, D = "a,0,60,1", "b,10,30,2", "c,20,50,1", "d,30,40,4"
CLEAN = [("a", 0, 60, 1), ("b", 10, 30, 2), ("c", 20, 50, 1), ("d", 30, 40, 4)]
SACCT = "JobID|Submit|Start|End|Elapsed|AllocCPUS|ReqMem"
FIRST = "1|2026-03-14T08:00:00|2026-03-14T08:00:00|2026-03-14T08:01:00|00:01:00|1|1G"
SECOND = "2|2026-03-14T08:00:10|2026-03-14T08:00:10|2026-03-14T08:00:40|00:00:30|2|1G"
LOGGED = [("1", 0, 60, 1), ("2", 10, 30, 2)]


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def save(*lines: str) -> str:
    Path("t.csv").write_text("\n".join(lines) + "\n")
    return "t.csv"


def list_jobs(trace: Trace) -> list[tuple[str, int, int, int]]:
    """Return the name, arrival, run time and CPUs of each job."""
    cpus = [trace.kinds[kind].resources.nano_cpus for kind in trace.kind]
    rows = zip(trace.job, trace.at, trace.lifetime, cpus, strict=True)
    return [(trace.jobs[job].name, at // 10**9, time // 10**9, size // 10**9) for job, at, time, size in rows]


def notes(trace: Trace) -> str:
    return "\n".join(report_notes(trace.about))


@pytest.mark.parametrize("settings", ["", "?thin=0.9999"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("header", "end"),
    [(JOBS, "\r\n"), (JOBS, ""), ('"job","arrival","lifetime","cpus"', "\r\n"), (f"sep=,\r\n{JOBS}", "\r\n")],
)
def test_joined_exports(header: str, end: str, encoding: str, settings: str) -> None:
    exports = (f"{header}\r\n{first}\r\n{second}{end}" for first, second in ((A, B), (C, D)))
    Path("t.csv").write_bytes(b"".join(text.encode(encoding) for text in exports))
    assert list_jobs(open_trace(f"t.csv{settings}")) == CLEAN


def test_joined_exports_of_nodes_and_of_sacct() -> None:
    file = save("name,cpus,memory", "a,4,8GiB", "\ufeffname,cpus,memory", "b,4,8GiB")
    assert [machine.name for machine in open_cluster(file).machines] == ["a", "b"]
    assert list_jobs(open_trace(save(SACCT, FIRST, f"\ufeff{SACCT}", SECOND))) == LOGGED


def test_an_export_with_another_order_is_refused_even_in_a_long_table() -> None:
    file = save(JOBS, *(f"j{k},{k},5,1" for k in range(1000)), "job,lifetime,arrival,cpus", "x,5,0,1")
    with pytest.raises(api.InvalidSpec, match=r"t\.csv:1002: a second header with another order"):
        open_trace(file)


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        (("job,arrival,lifetime_min,cpus",), "3: a second header with other columns"),
        (("job,ankunft,dauer,kerne",), "3: a second header with other columns"),
        (("id,submit,runtime_min,cores",), "3: a second header with other columns"),
        ((JOBS, ",s,min,cores"), "4: other units than in the rows above"),
        ((",,h,",), "3: other units than in the rows above"),
    ],
)
def test_an_export_with_other_columns_or_units_is_refused(lines: tuple[str, ...], error: str) -> None:
    with pytest.raises(api.InvalidSpec, match=rf"t\.csv:{error}, .*'A \+ B'"):
        open_trace(save(JOBS, A, *lines, B) + "?invalid=skip")


@pytest.mark.parametrize("line", [f"# {JOBS}", "job,soon,60,1", "job,,,", "x,soon,long,many", ",date,,count"])
def test_other_invalid_rows_begin_no_export(line: str) -> None:
    assert list_jobs(open_trace(save(JOBS, A, line, B) + "?invalid=skip")) == CLEAN[:2]


def test_a_title_may_resemble_a_number_or_a_comment() -> None:
    with pytest.raises(api.InvalidSpec, match="a second header"):
        open_trace(save(f"#,{JOBS},2nd", f"1,{A},x", "#,job,arrival,lifetime_h,cpus,2nd", f"2,{B},x"))


def test_a_second_row_of_units_may_not_omit_them() -> None:
    with pytest.raises(api.InvalidSpec, match="other units than in line 2"):
        open_trace(save(JOBS, ",s,min,", A, JOBS, ",date,time,", B))


@pytest.mark.parametrize(
    ("lines", "note"),
    [
        ((f"{JOBS},", f"{A},", f"{B},rerun", ",,,,checked by Ann", f"{C},", f"{D},"), "the first in line 4"),
        ((f"{JOBS},remark", f"{A},", f"{B},", f"{C},", f"{D},", ",,,,42"), "t.csv:6"),
        ((JOBS, A, B, ",,,,,checked by Ann", C, D), "t.csv:4"),
        ((JOBS, A, f"{B},rerun", JOBS, f"{C},,ask Ann", D), "after the last column are not read; the first in line 3"),
        ((JOBS, ",s,s,cores", A, B, C, D), "line 2 is a row of units"),
        ((JOBS, "name,[s],(in seconds),#", A, B, JOBS, "name,[s],(in seconds),#", C, D), "lifetime in seconds"),
        ((JOBS, ",-,hh:mm:ss,count", A, B, C, D), "line 2 is a row of units"),
        (("```csv", JOBS, A, B, C, D, "```"), "t.csv:7"),
        ((JOBS, A, B, C, D, "Suma,,180,8"), "t.csv:6"),
        ((JOBS, A, B, C, D, "Suma,,,8"), "t.csv:6"),
        ((JOBS, A, B, "Suma,,90,", JOBS, C, D, "Suma,,90,"), "t.csv:8"),
        ((JOBS, A, B, C, D, "合計,,3:00,"), "t.csv:6"),
    ],
)
def test_annotations_are_skipped_with_a_note(lines: tuple[str, ...], note: str) -> None:
    trace = open_trace(save(*lines))
    assert (list_jobs(trace), trace.about.get("doubts")) == (CLEAN, None)
    assert note in notes(trace)


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ((JOBS, A, JOBS, B), "3: a repeated header"),
        ((JOBS, A, "# checked", B), "3: a remark or a rule"),
        ((JOBS, A, B, "Gesamt,,90,3"), "4: a total"),
        ((JOBS, A, B, "(2 rows)"), "4: a total or a footer"),
        ((SACCT, FIRST, "ann@login:~$ "), "3: no job, such as a shell prompt or a message"),
    ],
)
def test_a_harmless_line_is_called_what_it_is(lines: tuple[str, ...], reason: str) -> None:
    trace = open_trace(save(*lines))
    assert trace.about["left_out_rows"] == [f"t.csv:{reason}"]
    assert "delete it" not in notes(trace)


@pytest.mark.parametrize("lines", [(JOBS, A, B, "c,20,90,"), ("job,lifetime,cpus", "a,60,1", "b,30,2", "c,90,")])
def test_a_task_that_resembles_a_total_gets_a_note(lines: tuple[str, ...]) -> None:
    assert "delete it if it is a total" in notes(open_trace(save(*lines)))


def test_a_label_in_the_column_of_arrivals() -> None:
    assert len(open_trace(save("arrival,lifetime,cpus", "0,5,1", "1,6,2", "Suma,11,3"))) == 2


def test_annotated_nodes() -> None:
    lines = "name,cpus,memory,", ",cores,GiB,", "a,4,8,", ",,,ordered", "b,4,16,old", "Итого,8,24,"
    machines = open_cluster(save(*lines)).machines
    assert [(machine.name, machine.resources.memory_bytes >> 30) for machine in machines] == [("a", 8), ("b", 16)]


@pytest.mark.parametrize(("cpus", "machines"), [(8, 2), (4, 3)])
def test_a_machine_may_have_the_name_of_a_sum(cpus: int, machines: int) -> None:
    file = save("name,cpus,memory", "a,4,8GiB", "b,4,8GiB", f"Soma,{cpus},16GiB", "Moyenne,4,8GiB")
    assert len(open_cluster(file).machines) == machines


def test_a_remark_in_a_list_is_no_endless_task() -> None:
    file = save("task,lifetime,", "a,5,rerun", ",,checked", "b,6,")
    assert (open_trace(file).lifetime // api.SECOND).tolist() == [5, 6]
    assert len(open_trace(save("task,,cpus", "a,5,1", ",6,") + "?lifetime=2")) == 2


def test_a_task_with_an_empty_cell_is_no_remark() -> None:
    assert len(open_trace(save("task,lifetime,cpus,", "a,5,1,", "b,6,,rerun"))) == 2


def test_a_remark_may_repeat_the_titles_of_columns() -> None:
    trace = open_trace(save(JOBS, A, f"{B},arrival,lifetime,cpus"))
    assert "after the last column are not read; the first in line 3" in notes(trace)


def test_a_row_of_units_sets_the_units() -> None:
    file = save(JOBS, ",s,min,millicores", "a,5,2,3000")
    assert list_jobs(open_trace(file)) == [("a", 5, 120, 3)]
    assert list_jobs(open_trace(f"{file}?lifetime=lifetime:h")) == [("a", 5, 7200, 3)]
    with pytest.raises(api.InvalidSpec, match=r"t\.csv:5: other units than in line 2"):
        open_trace(save(JOBS, ",s,min,", A, JOBS, ",s,h,", B))


@pytest.mark.parametrize(
    "lines",
    [
        (JOBS, ",s,weeks,cores", A),
        (JOBS, "x,s,60,1", A),
        (JOBS, "x,-,-,-", A),
        (JOBS, A, "b,10,30,,rerun"),
        (JOBS, A, "b,10,0,5,2,rerun"),
        (JOBS, A, "b,10,30,2,arrival,lifetime,9"),
        (f"{JOBS},user", f"{A},ann", "b,10,30,0,5,bob"),
        (f"{JOBS},remark", f"{A},", "b,,,,lost"),
        (f"remark,{JOBS}", f",{A}", "cut"),
        (JOBS, A, B, "c,,50,1"),
        (JOBS, A, "b,,60,1"),
        (JOBS, A, B, JOBS, C, "d,,50,1"),
        ("arrival,lifetime,cpus", "0,5,1", "1,6,2", "#N/A,11,3"),
        ("name,cpus,memory", "a,4,8GiB", "b,4,8GiB", "c,8,"),
        (SACCT, FIRST, "2"),
        (SACCT, FIRST, "#REF!|#REF!|#REF!|#REF!|#REF!|1|1G"),
        (SACCT, FIRST, "?|2026-03-14T08:00:10|soon|soon|long|1|1G"),
        (SACCT, f"job-{FIRST}", "job-2|cut"),
        (SACCT, FIRST, f"job-{SECOND}", "job-3|cut"),
    ],
)
def test_a_row_that_may_be_a_task_is_refused(lines: tuple[str, ...]) -> None:
    with pytest.raises(api.InvalidSpec, match=r"1 of . rows cannot be read"):
        open_trace(save(*lines))


def test_a_surplus_cell_in_each_row_is_no_remark() -> None:
    with pytest.raises(api.InvalidSpec, match="5 cells, wanted: 4"):
        open_trace(save("job,arrival,cpus,user", "a,0,1,5,ann", "b,0,2,5,bob"))


@pytest.mark.parametrize("header", [SACCT, "name,cpus,memory,rack"])
def test_a_header_alone(header: str) -> None:
    with pytest.raises(api.InvalidSpec, match="no row below the header"):
        open_trace(save(header))


def to_fixed_width(*lines: str) -> list[str]:
    header, *rows = (" ".join(cell.rjust(19) for cell in line.split("|")) for line in lines)
    return [header, " ".join(["-" * 19] * 7), *rows]


@pytest.mark.parametrize("prompt", ["[ann@login1 ~]$ ", "(base) ann@login:~/jobs$ ", "$ ", "login1% "])
@pytest.mark.parametrize("form", ["plain", "fixed", "free"])
def test_shell_prompts_around_sacct(prompt: str, form: str) -> None:
    command = f"{prompt}sacct -P -S 2026-03-01 -o Submit,JobID,Start,End,Elapsed,AllocCPUS,ReqMem | tee log"
    end = "$" if form == "free" and "@" not in prompt else prompt

    def output(*rows: str) -> list[str]:
        if form == "fixed":
            return to_fixed_width(SACCT, *rows)
        return [f"{SACCT}|Constraints", *(f"{row}|ib" for row in rows)] if form == "free" else [SACCT, *rows]

    trace = open_trace(save(command, *output(FIRST), command, *output(SECOND), end))
    assert (list_jobs(trace), trace.about.get("doubts")) == (LOGGED, None)
    assert "ows left out" in notes(trace)
    assert all(job.details.features == "ib" for job in trace.jobs if form == "free")


@pytest.mark.parametrize("line", ["sacct: warning: slow query", "|UTC|UTC|UTC|hh:mm:ss|cores|", "Suma||||00:01:30|3|"])
def test_other_lines_of_sacct_are_no_jobs(line: str) -> None:
    assert list_jobs(open_trace(save(SACCT, FIRST, line, SECOND))) == LOGGED


@pytest.mark.parametrize(("end", "jobs"), [("08:00:40", LOGGED), ("08:00:10", [LOGGED[0], ("2", 10, 0, 2)])])
def test_an_invalid_elapsed_is_the_time_from_start_to_end(end: str, jobs: list[object]) -> None:
    trace = open_trace(save(SACCT, FIRST, SECOND.replace("08:00:40|00:00:30", f"{end}|INVALID")))
    assert list_jobs(trace) == jobs
    assert "Elapsed is INVALID run from Start to End" in notes(trace)


def test_a_running_job_needs_no_elapsed() -> None:
    trace = open_trace(save(SACCT, FIRST, SECOND.replace("2026-03-14T08:00:40|00:00:30", "Unknown|INVALID")))
    assert [job.name for job in trace.jobs] == ["1", "2"]


def test_a_job_without_any_run_time_is_left_out_with_a_note() -> None:
    backward = SECOND.replace("08:00:40|00:00:30", "08:00:05|INVALID")
    for lines in (
        (SACCT, FIRST, backward),
        ("JobID|Start|Elapsed|AllocCPUS", "1|1767225600|01:00|1", "2|1767225609|INVALID|1"),
    ):
        trace = open_trace(save(*lines))
        assert (list_jobs(trace), trace.about.get("doubts")) == (LOGGED[:1], None)
        assert "1, Elapsed is INVALID, and Start and End give no run time; the first in line 3" in notes(trace)
    assert "2 of 3 rows" in open_trace(save(SACCT, FIRST, backward, f"3{backward}")).about["doubts"][0]


@pytest.mark.parametrize(
    ("first", "second", "hours"),
    [
        ("3/14/2026", "3/15/2026", 24),
        ("3/12/2026 11:00 PM", "3/13/2026 12:00 AM", 1),
        ("12/3/2026 9:00", "13/3/2026 10:00", 25),
        ("3/3/2026 9:00", "3/3/2026 11:00", 2),
        ("3/14/2026", "15/3/2026", 24),
        ("3/12/26 9:00", "3/13/26 9:00", 24),
        ("12/1/26", "12/13/26", 288),
    ],
)
def test_a_date_that_is_valid_in_one_order(first: str, second: str, hours: int) -> None:
    usage = open_trace(save("time,service,cpus", f"{first},web,1", f"{second},web,2")).usage
    assert usage is not None
    assert usage.at[:2].tolist() == [0, hours * api.HOUR]
    log = open_trace(save("JobID|Submit|Start|End|AllocCPUS", f"1|{first}|{first}|{second}|1"))
    assert list_jobs(log) == [("1", 0, hours * 3600, 1)]
    assert "which is 2026-" in notes(log)


@pytest.mark.parametrize(
    "dates",
    [
        ("3/4/2026", "3/12/2026"),
        ("3/3/2026", "3/4/2026"),
        ("3/14/2026", "15/3/2026", "3/4/2026"),
        ("26/3/14", "26/3/15"),
    ],
)
def test_other_dates_are_ambiguous(dates: tuple[str, ...]) -> None:
    with pytest.raises(api.InvalidSpec, match="day and month could be either"):
        open_trace(save("time,service,cpus", *(f"{date},web,1" for date in dates)))


@pytest.mark.parametrize("separator", ["|", ",", " "])
def test_a_job_may_be_named_like_the_command(separator: str) -> None:
    times = ["2026-03-01T00:00:00", "2026-03-01T00:01:00", "2026-03-01T00:02:00"]
    rows = [["JobName", "JobID", "Submit", "Start", "End", "Elapsed", "AllocCPUS"]]
    rows += [[name, str(job), *times, "00:01:00", "2"] for job, name in enumerate(["a", "sacct -X", "run sacct -P"], 1)]
    if separator == " ":
        rows = [[cell.rjust(19) for cell in row] for row in rows]
        rows.insert(1, ["-" * 19] * 7)
    command = f"$ sacct -S {times[0]} --endtime={times[2]} -o JobName,JobID,Submit,Start,End,Elapsed,AllocCPUS"
    Path("log.txt").write_text("\n".join([command, *map(separator.join, rows), ""]))
    assert len(open_trace("log.txt").at) == 3
