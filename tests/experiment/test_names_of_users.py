"""Plugins, queues, metrics, labels and columns of users keep working when swarmlab gets one of the same name."""

import os

import pytest

from swarmlab.experiment.python_run import run_workload
from swarmlab.experiment.runs import CandidateLimits, Run
from swarmlab.experiment.simulate import simulate
from swarmlab.plugin import Host
from swarmlab.traces.sources import open_trace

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


@pytest.mark.parametrize(
    ("column", "cell"),
    [("max_size", "10GB"), ("nice", "yes"), ("throttle", "0.5"), ("held_for", "ada"), ("max_workers", "0")],
)
def test_columns_with_another_meaning(tmp_path, column, cell):
    (tmp_path / "own.csv").write_text(f"job,arrival,lifetime,cpus,{column}\n1,0,5,1,{cell}\n2,0,5,1,0\n")
    trace = open_trace(str(tmp_path / "own.csv"))
    assert len(trace.jobs) == 2
    assert (f"{column} is not used: it has" in str(trace.about)) == (cell != "0")


def test_a_trace_with_a_date_of_its_own():
    trace = open_trace(JOBS)
    trace.about["date"] = {"day": 1}
    assert simulate(Run(workload=JOBS, cluster=MACHINE, strategy="spread"), trace=trace).metrics["placed"] == 2
