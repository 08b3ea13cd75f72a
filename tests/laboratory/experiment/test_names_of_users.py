"""Plugins, queues, metrics, labels and columns of users keep working when swarmlab gets one of the same name."""

import os

import pytest

from swarmlab import api
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.python_run import run_workload
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.plugin_host.host import Host

JOBS, MACHINE = "poisson:rate=1/h,tasks=2,lifetime=100s | jobs", "1x4cpu/16GiB"
METRICS = """
from swarmlab.plugin import hookimpl
@hookimpl
def swarmlab_metrics(jobs):
    return {"node_hours": 7, "energy_kwh": 8}
"""
PACKAGE = """
from swarmlab.plugin import hookimpl
class Queue:
    @hookimpl
    def swarmlab_schedule(self, turn):
        turn.note("the queue of the user")
        turn.start_each(turn.waiting)
@hookimpl
def swarmlab_register_plugins():
    return {"sleep": "own_sleep", "queue-slurm": Queue}
"""


@pytest.mark.parametrize("in_process", [True, False])
def test_installed_plugins_and_queues(tmp_path, monkeypatch, in_process):
    (info := tmp_path / "own-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: own\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[swarmlab]\nown = own_package\n")
    (tmp_path / "own_package.py").write_text(PACKAGE)
    (tmp_path / "own_sleep.py").write_text(METRICS)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    limits = CandidateLimits(in_process=in_process)
    result = simulate(
        Run(workload=JOBS, cluster=MACHINE, strategy="spread", queue="slurm", plugins=("sleep",), limits=limits)
    )
    assert result.metrics["node_hours"] == 7
    assert "the queue of the user" in result.notes


@pytest.mark.parametrize("order", [1, -1])
def test_a_file_and_its_metrics(tmp_path, order):
    (file := tmp_path / "sleep.py").write_text(METRICS)
    metrics = run_workload(JOBS, f"{MACHINE}@idle_watts=9", plugins=[str(file), "power"][::order]).metrics
    assert (metrics["node_hours"], metrics["energy_kwh"]) == (7, 8)
    rows = Host.load("spread", [str(file)]).list_plugins()
    assert [row.origin for row in rows if row.name == "sleep"] == [str(file)]


@pytest.mark.parametrize("labels", ["price=spot", "boot_time=slow", "idle_watts=90W", "idle_watts=90,price=spot"])
def test_labels_with_another_meaning(labels):
    plain, own = (run_workload(JOBS, cluster, plugins=["power"]) for cluster in (MACHINE, f"{MACHINE}@{labels}"))
    assert own.metrics["power_cost"] == plain.metrics["power_cost"]
    assert any("are not measured" in note for note in own.notes) == (labels != "price=spot")


def read_with(folder, columns, cells, settings=""):
    """Return a table of two tasks with further columns. The second row has 1 in each."""
    ones = ",".join("1" for _ in columns.split(","))
    (folder / "own.csv").write_text(f"arrival,lifetime,cpus,{columns}\n0,5,1,{cells}\n0,5,1,{ones}\n")
    return open_trace(f"{folder}/own.csv{settings}")


@pytest.mark.parametrize(
    ("columns", "cells"),
    [
        *(("max_size", cell) for cell in ("10GB", "8", "-1", "5000000000")),
        *(("min_size,max_size", cells) for cells in ("512,4096", "0,4", "1,0", "1,2.5")),
        *((column, "-1") for column in ("resize_cost", "held_for", "throttle")),
        *((column, "ada") for column in ("nice", "held_for", "exclusive", "is_earlier")),
        *((column, "4") for column in ("min_size", "max_workers", "resize_cost")),
        ("cancel_after", "-5"),
        ("throttle", "0.5"),
    ],
)
def test_columns_with_another_meaning(tmp_path, columns, cells):
    (tmp_path / "own.csv").write_text(f"arrival,lifetime,cpus,{columns}\n0,5,1,{cells}\n1,5,1,{cells}\n")
    trace = open_trace(str(tmp_path / "own.csv"))
    assert (len(trace), trace.jobs) == (2, ())
    assert all(f"{column} is not used: " in str(trace.about) for column in columns.split(","))


def test_dependencies_that_are_all_misspelled_are_refused_unless_ignored(tmp_path):
    (tmp_path / "own.csv").write_text("arrival,lifetime,cpus,deps\n0,5,1,afterokk:7\n1,5,1,afterokk:8\n")
    with pytest.raises(api.InvalidSpec, match="deps is 'afterokk:7', wanted: names of jobs"):
        open_trace(f"{tmp_path}/own.csv")
    assert len(open_trace(f"{tmp_path}/own.csv?ignore=deps")) == 2


@pytest.mark.parametrize(("columns", "cells"), [("min_size,max_size", "1,8"), ("cancel_after", "3"), ("parents", "")])
def test_a_column_that_changes_the_run_says_so_and_can_be_ignored(tmp_path, columns, cells):
    trace = read_with(tmp_path, columns, cells)
    assert trace.jobs
    assert f"add ?ignore={columns}" in str(trace.about)
    assert not read_with(tmp_path, columns, cells, f"?ignore={columns}").jobs
    with pytest.raises(api.InvalidSpec, match="no column colour"):
        read_with(tmp_path, columns, cells, "?ignore=colour")


def test_a_named_column_is_read_without_its_invalid_rows(tmp_path):
    assert read_with(tmp_path, "max_size", "8", "?max_size=max_size").jobs[0].max_size == 8
    assert len(read_with(tmp_path, "max_size,resize_cost", "8,-1", "?resize_cost=resize_cost&invalid=skip")) == 1


def test_a_trace_with_a_date_of_its_own():
    trace = open_trace(JOBS)
    trace.about["date"] = {"day": 1}
    assert simulate(Run(workload=JOBS, cluster=MACHINE, strategy="spread"), trace=trace).metrics["placed"] == 2
