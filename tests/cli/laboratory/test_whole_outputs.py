"""After a full disk or a signal, each output is the older one, the whole new one, or refused by its reader."""

# Some cases use matplotlib.

import json
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
from support import failing_command
from support.command_line import run_command

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.framework.output_lock import lock_directories
from swarmlab.laboratory import compare, load_result, load_runs
from swarmlab.laboratory.experiment.period_tables import read_table
from swarmlab.laboratory.experiment.trace_run import TraceRun
from swarmlab.laboratory.traces.sources import open_trace

ROOT = Path(__file__).parents[3]
SCENARIO = shlex.quote(str(ROOT / "examples/scenarios/rejoin.yml"))
RECORDING = shlex.quote(str(ROOT / "tests/compat/v13/recording"))
SEED = 0
INPUTS = {
    "site1/tasks.csv": "name,arrival,lifetime,cpus\na,0,5,1\n",
    "site1/machines.csv": "name,cpus,memory\nm,4,8GiB\n",
    "site1/events.csv": "at,machine,event\n9,m,stop\n",
    "site2/tasks.csv": "name,arrival,lifetime,cpus\na,0,5,2\nb,0,7,2\n",
    "site2/machines.csv": "name,cpus,memory\nm,8,8GiB\n",
    "log1.csv": "job,submit_time,duration,gpus\n1,0,5000,8\n",
    "log2.csv": "job,submit_time,duration,gpus\n1,0,5000,8\n2,2000,100,8\n",
    "roadef/model_a.txt": "1 0 1  2  0 0 9 9 0 1  0 0 9 9 1 0  1 1 0  1 0 5 1  0  1 1 1\n",
    "roadef/assignment_a.txt": "0\n",
    "binpacking/instances.json": json.dumps({"Weibull 5k": [{"capacity": 100, "items": [30, 50, 60, 40]}]}),
}
RUN = "--workload poisson:tasks={n}0 --cluster 2x4cpu/8GiB --skip-estimates"
AB = f"ab {RUN} --candidate binpack --seeds 2 --all-seeds --jobs 1 --report-only"
REPORTS = " ".join(f"--{name} r.{name}" for name in ("json", "csv", "markdown", "junit", "html", "openmetrics"))


class Writer(NamedTuple):
    """A command that writes files. With `{n}`, 1 gives the older outputs and 2 the new ones."""

    command: str
    #: Opens the directory `out`, whose files belong together.
    read: Callable[[str], object] | None = None
    #: A command that creates its input.
    setup: str = ""


WRITERS = {
    "trace-table": Writer("trace generate poisson:tasks={n}000 day.csv"),
    "trace-json": Writer("trace import poisson:tasks={n}000 day.json.gz"),
    "trace-directory": Writer("trace import site{n} out", open_trace),
    "sim-log": Writer(f"sim run {RUN} --log log --export openmetrics series"),
    "sim-output": Writer(f"sim run {RUN} --output out", load_result),
    "sim-grafana": Writer(f"sim run {RUN} --grafana"),
    "sim-scenario": Writer(f"sim run --scenario {SCENARIO} --seed {{n}} --strategy rebalance --log log.gz --html page"),
    "sim-plots": Writer("sim show run --into plots", setup=f"sim run {RUN} --output run"),
    "sim-page": Writer("sim show run --html page", setup=f"sim run {RUN} --output run"),
    "ab-reports": Writer(f"{AB} {REPORTS}"),
    "ab-output": Writer(f"{AB} --output study"),
    "ab-paper": Writer(f"{AB} --metric imbalance_cpu --paper paper"),
    "replay": Writer(f"replay {RECORDING} --html page"),
    "examples": Writer("demo examples"),
    "plugin": Writer("plugin new mine --package"),
    "evolve": Writer(
        "evolve new search --workload poisson:rate=1/s,tasks=24 --cluster 4x3cpu/12GiB --seeds 1 --metric imbalance_cpu"
    ),
    "queues": Writer("reproduce queues --log log{n}.csv --nodes 1 --rules fifo --jobs 1 --output jobs"),
    "frontier": Writer("reproduce frontier --tasks binpacking --seeds 1 --jobs 1 --html page"),
    "roadef": Writer("bench roadef --all --iterations 9 --jobs 1 --output assignments"),
}


@pytest.fixture(autouse=True)
def _inputs(tmp_path, monkeypatch):
    for name, text in INPUTS.items():
        path = tmp_path / "work" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("SWARMLAB_DATA", ".")
    for name in ("XDG_DATA_HOME", "XDG_STATE_HOME"):
        monkeypatch.setenv(name, str(tmp_path / "work" / ".home"))


def run(command, n=1):
    return run_command(shlex.split(command.format(n=n)))


#: After an interruption, these tables cover the runs that have finished.
OF_FINISHED_RUNS = [Path("study", name) for name in ("runs.csv", "task_periods.csv", "node_periods.csv")]


def read_files(directory="."):
    files = (path for path in Path(directory).rglob("*") if path.is_file())
    return {path: path.read_bytes() for path in files if not any(part.startswith(".") for part in path.parts)}


def to_outline(path, data):
    """Return a file without what differs between two runs: measured times, and the figures of them."""
    if path.suffix in (".pdf", ".svg"):
        return data[-6:]
    if path.suffix == ".om" or path.name.startswith(("r.", "table", "metrics", "series", "page")):
        return data.count(b"\n"), re.sub(rb"[-+.e\d]", b"", data[-40:])[-8:]
    return data


def outline_files(directory="."):
    return {path: to_outline(path, data) for path, data in read_files(directory).items()}


def run_with_fault(writer, fault, number):
    words = [
        sys.executable,
        "-P",
        failing_command.__file__,
        fault,
        str(number),
        *shlex.split(writer.command.format(n=2)),
    ]
    return subprocess.run(words, capture_output=True, text=True, timeout=120, check=False)


def list_cases():
    for name in WRITERS:
        if name in ("trace-table", "sim-output"):
            yield pytest.param(name, ("limit", "kill"), id=f"{name}-short", marks=pytest.mark.slow)
        yield pytest.param(name, failing_command.FAULTS, id=name, marks=pytest.mark.long)
    yield pytest.param("sim-log", ("limit",), id="sim-log-short", marks=pytest.mark.slow)


@pytest.mark.parametrize(("name", "faults"), list(list_cases()))
def test_a_fault_leaves_no_part_of_an_output(name, faults, tmp_path, monkeypatch):
    writer, chance = WRITERS[name], random.Random(f"{name} {SEED}")
    for command in filter(None, (writer.setup, "{n}" in writer.command and writer.command)):
        assert run(command).code == Exit.OK
    older, older_set = read_files(), read_files("out")
    shutil.copytree(".", tmp_path / "older")
    whole = run_with_fault(writer, "count", 0)
    assert whole.returncode == Exit.OK, whole.stderr
    steps = int(whole.stderr.split()[-1])
    size = max(len(data) for path, data in read_files().items() if data != older.get(path))
    new, new_set = outline_files(), outline_files("out")
    for fault in faults:
        shutil.rmtree(tmp_path / "work")  # Some outputs contain the name of the directory.
        monkeypatch.chdir(shutil.copytree(tmp_path / "older", tmp_path / "work"))
        number = chance.randrange(size // 2 + 1) if fault.startswith("limit") else chance.randint(1, steps)
        result = run_with_fault(writer, fault, number)
        where = f"{fault} {number}: exit code {result.returncode}: {result.stderr}"
        assert "Traceback" not in result.stderr, where
        if fault == "limit":
            assert result.returncode > 0, where
            assert "Error: " in result.stderr, where
        if name == "sim-grafana":  # Each run has a name of its own.
            assert all(path.read_bytes().endswith(b"# EOF\n") for path in Path().rglob("*.om")), where
            continue
        if result.returncode == Exit.OK:
            assert outline_files() == new, where
        for path, data in read_files().items():
            assert data == older.get(path) or to_outline(path, data) == new[path] or path in OF_FINISHED_RUNS, where
        is_whole = read_files("out") == older_set or outline_files("out") == new_set
        if not is_whole:
            assert not fault.startswith("limit"), where
            with pytest.raises(api.SwarmlabError, match="unfinished"):
                writer.read("out")
        if name == "ab-output":
            check_resumption(writer, new)
        elif writer.read is None:
            assert older.keys() <= read_files().keys(), where


def check_resumption(writer, new):
    runs = list(load_runs("study"))
    assert all(one.workload == one.result.run.workload for one in runs)
    for table in filter(Path.exists, OF_FINISHED_RUNS[1:]):
        assert read_table(table) == [row for one in runs for row in getattr(one.result, table.stem)]
    assert run(f"{writer.command} --resume", 2).code == Exit.OK
    assert outline_files() == new


@pytest.mark.parametrize("name", ["trace-directory", "sim-output"])
def test_a_directory_is_whole_or_refused_at_each_step(name, monkeypatch):
    writer, states = WRITERS[name], []
    run(writer.command)
    older = read_files("out")

    def look_before(change, *arguments, **named):
        try:
            writer.read("out")
            states.append(read_files("out"))
        except api.SwarmlabError as error:
            states.append("refused" if "unfinished" in str(error) else error)
        return change(*arguments, **named)

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", partial(look_before, os.replace))
        patch.setattr(os, "unlink", partial(look_before, os.unlink))
        assert run(writer.command, 2).code == Exit.OK
    new = read_files("out")
    assert {[older, "refused", new].index(state) for state in states} == {0, 1, 2}
    assert not list(Path("out").glob(".*"))


def test_an_unfinished_trace_is_refused_under_the_name_of_its_format():
    Path("site1/.swarmlab-unfinished").touch()
    with pytest.raises(api.InvalidSpec, match="site1: the trace is unfinished"):
        open_trace("csv:site1?thin=0.5")


def interrupt_runs(monkeypatch):
    play = TraceRun._play_until_all_start

    def interrupt(self):
        play(self)
        raise KeyboardInterrupt

    monkeypatch.setattr(TraceRun, "_play_until_all_start", interrupt)


def test_an_interrupted_run_keeps_the_older_log_but_stores_that_of_its_results(monkeypatch):
    interrupt_runs(monkeypatch)
    Path("log").write_text("older")
    assert run(f"sim run {RUN} --log log").code == run(f"sim run {RUN} --output out").code == Exit.INTERRUPTED
    assert Path("log").read_text() == "older"
    assert Path("out/decisions.jsonl").read_text().endswith("}\n")


def test_an_interrupted_run_keeps_the_older_export(monkeypatch):
    assert run(f"sim run {RUN} --export openmetrics series").code == Exit.OK
    older = Path("series").read_text()
    interrupt_runs(monkeypatch)
    result = run(f"sim run {RUN} --export openmetrics series", 2)
    assert (result.code, Path("series").read_text()) == (Exit.INTERRUPTED, older)
    assert "series is not written" in result.err


def test_an_interrupted_run_replaces_only_an_interrupted_one(monkeypatch):
    run(f"sim run {RUN} --output whole")
    older = read_files("whole")
    interrupt_runs(monkeypatch)
    result = run(f"sim run {RUN} --output whole", 2)
    assert (result.code, read_files("whole")) == (Exit.INTERRUPTED, older)
    assert "whole keeps its earlier results" in result.err
    for n in 1, 2:
        run(f"sim run {RUN} --output part", n)
        assert load_result("part").run.workload == f"poisson:tasks={n}0"


@pytest.mark.slow
def test_a_test_without_a_finished_run_keeps_the_earlier_one(monkeypatch):
    run(f"{AB} --output study")
    older = read_files("study")
    interrupt_runs(monkeypatch)
    assert run(f"{AB} --output study --no-cache", 2).code == Exit.INTERRUPTED
    assert read_files("study") == older


def test_a_new_search_may_follow_a_failed_one_but_no_finished_one():
    Path("search/alphaevolve").mkdir(parents=True)
    assert "exists already" not in run("evolve new search --workload missing.csv").err
    Path("search/alphaevolve/mine.py").touch()
    assert "exists already" in run("evolve new search --workload missing.csv").err
    assert "exists already" in run("evolve new log1.csv --workload missing.csv").err


@pytest.mark.parametrize(
    ("name", "directory"),
    [
        ("trace-directory", "out"),
        ("sim-output", "out"),
        ("ab-output", "study"),
        ("queues", "jobs/fifo"),
        ("roadef", "assignments"),
        pytest.param("ab-paper", "paper", marks=pytest.mark.slow),
        pytest.param("evolve", "search", marks=pytest.mark.slow),
    ],
)
def test_a_second_command_is_refused_and_writes_nothing(name, directory):
    with lock_directories(Path(directory)):
        result = run(WRITERS[name].command)
    assert result.code == Exit.STATE
    assert f"{directory}: another command is writing there" in result.err
    assert not list(Path(directory).iterdir())


@pytest.mark.parametrize(
    ("command", "file"),
    [
        ("trace import site1 day.json", "day.json"),
        pytest.param("sim soak --seeds 1 --start 26 --managers 3 --stories .", "seed-26.yml", marks=pytest.mark.slow),
    ],
)
def test_a_full_device_is_an_error_that_names_the_file(command, file, monkeypatch):
    monkeypatch.setattr("swarmlab.sim.scenarios.scenario_runner.failed_expectations", lambda *_: ["the sky is green"])
    Path(file).symlink_to("/dev/full")
    result = run(command)
    assert result.code == Exit.STATE
    assert result.err.endswith(f"Error: {file}: cannot write the file: No space left on device\n")


def test_compare_is_refused_too():
    with lock_directories(Path("study")), pytest.raises(api.StateError, match="another command"):
        compare("poisson:tasks=5", "2x4cpu/8GiB", candidate="binpack", output="study")
