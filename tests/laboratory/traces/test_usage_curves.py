"""Traces carry usage: from a table, from PlanetLab's folders and from a generator, through steps and files."""

import numpy as np
import pytest

from swarmlab import api
from swarmlab.laboratory.traces.formats.csv_format import write_csv
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.trace import report_notes

TASKS = "arrival,count,service,cpus\n0,2,web,1\n1,1,db,1\n"
USAGE = "at,service,task,cpus,memory\n0,web,,1,1GiB\n60,web,,2,\n0,web,2,3,\n"


@pytest.fixture
def folder(tmp_path):
    def write(usage=USAGE, tasks=TASKS):
        (tmp_path / "tasks.csv").write_text(tasks)
        (tmp_path / "usage.csv").write_text(usage)
        return str(tmp_path)

    return write


def cpus_of(trace):
    """Return {second: CPUs} of each task."""
    usage = trace.usage
    rows = list(zip(usage.curve, usage.at / 1e9, usage.amounts[0] / 1e9, strict=True))
    return [{at: cpus for curve, at, cpus in rows if curve == own and cpus >= 0} for own in trace.curve]


def test_the_rows_of_a_task_replace_those_of_its_service(folder):
    trace = open_trace(folder())
    assert (cpus_of(trace), trace.span) == ([{0: 1, 60: 2}, {0: 3}, {}], 120 * api.SECOND)


@pytest.mark.parametrize(
    "usage",
    [
        "Time;Service Name;CPU [%];Mem (MiB)\n1m;db;50,0;64\n",
        "name,timestamp,cpu,rss\r\ndb,60,50%,64MiB\r\n",
        '{"at": 60, "service": "db", "cpu": "500m", "memory": 67108864}\n',
    ],
)
def test_usual_names_and_units_are_read(folder, usage):
    trace = open_trace(folder(usage))
    assert (cpus_of(trace)[2], trace.usage.amounts[1, 0]) == ({60: 0.5}, 64 << 20)


@pytest.mark.parametrize(
    ("row", "words"),
    [
        ("0,db,,-1,", "cpus is '-1'"),
        ("0,db,,inf,", "cpus is 'inf'"),
        ("0,db,,1e30,", "cpus is '1e30'"),
        ("0,db,,1,-2GiB", "memory is '-2GiB'"),
        ("0,shop,,1,", "service is 'shop', wanted: a service"),
        ("0,db,2,1,", "task is 2, wanted: 1 to 1"),
        ("0,db,0,1,", "task is 0, wanted: 1 to 1"),
        ("soon,db,,1,", "at is 'soon'"),
        ("0,db,,nan,", "neither cpus nor memory"),
    ],
)
def test_a_bad_row_is_named_and_left_out(folder, row, words):
    trace = open_trace(folder(USAGE + row))
    assert words in " ".join(report_notes(trace.about))
    assert cpus_of(trace)[2] == {}
    with pytest.raises(api.InvalidSpec, match=words):
        open_trace(folder(f"{USAGE.split()[0]}\n{row}"))


def test_only_rows_that_contradict_each_other_get_a_note(folder):
    harmless = USAGE + "60,web,,2,\n60,web,,,2GiB\n60,db,,1,\n"
    assert not report_notes(open_trace(folder(harmless)).about)
    trace = open_trace(folder(harmless + "1m,web,,4,\n"))
    assert "replaces: 1; the first is for web at 60" in report_notes(trace.about)[0]
    assert cpus_of(trace)[0] == {0: 1, 60: 4}


def test_usage_without_tasks_is_not_taken_for_another_format(folder, tmp_path):
    assert cpus_of(open_trace(f"{folder()}/usage.csv")) == [{0: 1, 60: 2}, {0: 3}]
    (tmp_path / "percent.csv").write_text("7,1,10,4,2,9,3,8,6,5,0\n" * 3)
    with pytest.raises(api.InvalidSpec, match="no column has run times"):
        open_trace(str(tmp_path / "percent.csv"))


def test_a_written_table_has_one_row_for_a_task_and_time(folder, tmp_path):
    write_csv(open_trace(f"{folder()} | first:1 | slice:90s-,running=keep"), tmp_path / "copy")
    assert (tmp_path / "copy/usage.csv").read_text().split()[1:] == [f"0,web,,2,{1 << 30}B"]


def test_dates_count_from_the_first_arrival(folder):
    usage = "at,service,cpus\n2026-03-01 07:59,a,1\n2026-03-01 08:01,a,2\n"
    assert cpus_of(open_trace(folder(usage, "arrival,service,cpus\n2026-03-01 08:00,a,1\n"))) == [{0: 1, 60: 2}]
    with pytest.raises(api.InvalidSpec, match="wanted: dates here and in tasks"):
        open_trace(folder(usage, "arrival,service,cpus\n0,a,1\n"))


def test_a_name_covers_all_its_sizes(folder):
    trace = open_trace(folder("at,kind,cpus\n0,a,3\n", "arrival,kind,cpus\n0,a,1\n1,a,2\n"))
    assert cpus_of(trace) == [{0: 3}, {0: 3}]


@pytest.mark.parametrize(
    ("steps", "cpus"),
    [
        ("| scale:time=2,size=2 | first:1", [{0: 2, 120: 4}]),
        ("| slice:90s-,running=keep", [{0: 2}, {0: 3}, {}]),
        ("| first:1 | inflate:2", [{0: 1, 60: 2}] * 2),
        ("| first:1 | scale:size=5 + {}", [{0: 5, 60: 10}, {0: 1, 60: 2}, {0: 3}, {}]),
    ],
)
def test_steps_keep_the_usage(folder, steps, cpus):
    assert cpus_of(open_trace(f"{folder()} {steps.format(folder())}")) == cpus


@pytest.mark.parametrize(("write", "name"), [(write_csv, "copy"), (write_json, "copy.json")])
def test_files_keep_the_usage(folder, tmp_path, write, name):
    trace = open_trace(folder())
    write(trace, tmp_path / name)
    copy = open_trace(str(tmp_path / name))
    assert (cpus_of(copy), copy.span) == (cpus_of(trace), trace.span)


def test_days_of_planetlab_follow_each_other(tmp_path):
    files = {"20110303/a.org_": "10\n" * 12, "20110303/b": "20\n" * 12, "20110306/b": "30\n-4\n", "20110306/c": ""}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert len(open_trace(str(tmp_path / "20110303"))) == 2
    trace = open_trace(str(tmp_path))
    assert [kind.name for kind in trace.kinds] == ["a_org", "b"]
    assert (trace.lifetime.tolist(), trace.span) == ([api.HOUR, -1], 70 * api.MINUTE)
    assert list(cpus_of(trace)[1].items())[-2:] == [(3300, 0.2), (3600, 0.3)]
    assert "b:2: '-4', wanted: a number from 0 to 100" in report_notes(trace.about)[0]


def test_generated_usage_has_a_cycle_and_bursts():
    source = "services:count=20,replicas=5,cpu=2 | usage:cpu=0.5,"
    cycle = cpus_of(open_trace(f"{source}bursts=0,peaks=0 | first:1"))[0]
    assert (cycle[12 * 3600], cycle[18 * 3600]) == (1.5, 1)
    cpus = open_trace(f"{source}daily=0,bursts=0.1").usage.amounts[0] / 1e9
    assert set(cpus) == {1, 3}
    assert np.mean(cpus == 3) == pytest.approx(0.1, abs=0.02)
    with pytest.raises(api.InvalidSpec, match="raise every"):
        open_trace(f"{source}every=1ms")
