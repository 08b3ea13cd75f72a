"""An arm that brings an earlier release gets a verdict only on the workload that the other arm has simulated."""

import sys
from pathlib import Path

import pytest
from fleet.earlier_release import unpack_release
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory.experiment.execution import versions
from swarmlab.laboratory.experiment.execution.backends import RunJob, SerialBackend, run_job
from swarmlab.laboratory.experiment.execution.paired_runs import PairedRuns
from swarmlab.laboratory.experiment.runs import Run

pytestmark = pytest.mark.slow

#: The commit of 0.12.0.
OLDEST_ARM = "e95f9ecf"
STACK = "services:\n  web: {image: a}\n"
FILES = {
    "plain.yml": STACK,
    "profiles.yml": STACK + "  debug: {image: a, profiles: [debug]}\n",
}


@pytest.fixture(scope="module")
def earlier_python(tmp_path_factory):
    folder = tmp_path_factory.mktemp("release")
    python = folder / "python"
    python.write_text(f'#!/bin/sh\nPYTHONPATH={unpack_release(OLDEST_ARM, folder)} exec {sys.executable} "$@"\n')
    python.chmod(0o700)
    return str(python)


@pytest.fixture
def count_pairs(earlier_python, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("COMPOSE_PROFILES", raising=False)
    monkeypatch.setattr(versions, "_processes", {})
    for name, text in FILES.items():
        Path(name).write_text(text)

    def count(workload):
        run = Run(workload=workload, cluster="2x4cpu/8GiB", strategy="spread")
        pythons = {"earlier": earlier_python, "present": ""}
        runs = PairedRuns(pythons, lambda arm, _: RunJob(arm=arm, run=run, python=pythons[arm]))
        list(runs.run([0], SerialBackend(run_job)))
        return len(runs.pairs("earlier", "present"))

    yield count
    for process in versions._processes.values():
        process.close()


def test_a_service_that_only_one_arm_skips_is_refused(count_pairs, monkeypatch):
    with pytest.raises(api.InvalidSpec, match=r"ignores Compose profiles.*set COMPOSE_PROFILES='\*'"):
        count_pairs("profiles.yml")
    monkeypatch.setenv("COMPOSE_PROFILES", "*")
    assert count_pairs("profiles.yml") == 1


@pytest.mark.parametrize("workload", ["plain.yml", "poisson:rate=1/s,tasks=4"])
def test_the_same_workload_is_compared(count_pairs, workload):
    assert count_pairs(workload) == 1


def test_a_trace_of_a_stack_with_profiles_is_the_same_for_both(count_pairs):
    assert run_command(["trace", "import", "profiles.yml", "trace.json"]).code == 0
    assert count_pairs("trace.json") == 1
