"""The survey's rows are valid, and its figures follow from what the programs do."""

import sys
from pathlib import Path

import pytest
from support.command_line import run_command

from survey.__main__ import main
from survey.inputs import write_inputs
from survey.rows import Row, list_rows
from survey.runner import RowCost, measure_row
from survey.steps import Command, Script, StartCluster
from survey.table import ProgramCosts, compute_growth, format_header, format_row
from swarmlab.cli.main import build_call
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.sim import load_scenario

ROWS = {row.name: row for row in list_rows(1)}
#: Lets a child process use 0.3 s of CPU time, and never waits for it.
BUSY_CHILD = """
import os, time
if not os.fork():
    while time.process_time() < 0.3:
        pass
time.sleep(600)
"""


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_program(name, script):
    path = Path(name).absolute()
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return path


def test_each_row_has_valid_commands_and_inputs():
    write_inputs(Path(), 1)
    steps = dict.fromkeys(step for row in ROWS.values() for step in (*row.setup, *row.steps))
    files = [step.file for step in steps if isinstance(step, Script)]
    workloads, scenarios = set(), set()
    for step in steps:
        if isinstance(step, Command | StartCluster) and step.words != ["--help"]:
            options = vars(build_call(step.words).options)
            files += [word.split()[0] for word in step.words if word.startswith("./")]
            if step.words[0] == "sim" and options["workload"]:
                workloads.add((options["workload"], options["cluster"] or ""))
            elif step.words[0] == "sim":
                scenarios.add(options["scenario"])
    assert len(ROWS) == len([*list_rows(1)]) > len(workloads) > len(scenarios) > 0
    assert [file for file in files if not Path(file).is_file()] == []
    assert all(len(open_trace(workload, cluster=cluster)) for workload, cluster in workloads)
    assert all(load_scenario(Path(file)) for file in scenarios)


def test_each_listed_strategy_has_a_row_of_arrivals():
    listed = {line.split()[0] for line in run_command(["strategy", "ls"]).lines[1:] if not line.startswith(" ")}
    rows = [row for name, row in ROWS.items() if name.startswith("arrivals-")]
    assert {row.steps[0].words[-1] for row in rows} == listed
    assert "first-fit" in listed


def test_the_large_size_has_ten_times_the_nodes_and_services():
    sizes = []
    for scale in 1, 10:
        write_inputs(Path(), scale)
        row = next(row for row in list_rows(scale) if row.name == "stack-spread")
        cluster = build_call(row.steps[0].words).options.cluster
        machines = open_trace("poisson:tasks=1 | failures", cluster=cluster).machines
        stack, manifests = Path("shop.yml").read_text(), Path("app.yaml").read_text()
        sizes.append([len(machines), stack.count('"image"'), manifests.count('"Node"'), manifests.count("Deployment")])
    assert sizes == [[10, 40, 18, 40], [100, 400, 180, 400]]


@pytest.mark.slow
@pytest.mark.parametrize("plugin", ["refill", "even_tasks", "relieve"])
def test_each_rebalancer_moves_tasks(plugin):
    write_inputs(Path(), 1)
    workload = "services:count=2,replicas=6,cpu=0.5 | usage:cpu=1.5,span=1h | failures:mtbf=20m,mttr=5m,span=1h"
    done = run_command(["sim", "run", "--workload", workload, "--cluster=3x4cpu/16GiB", f"--plugin=./{plugin}.py"])
    assert [int(line.split()[1]) > 0 for line in done.lines if line.startswith("moves ")] == [True]


@pytest.mark.parametrize(("usual", "large", "growth"), [(2, 21, 20), (3, 2, 0.5), (1.01, 3, 10), (0.9, 1.1, 1)])
def test_growth_omits_startup_and_noise(usual, large, growth):
    assert compute_growth(usual, large, startup=1) == pytest.approx(growth)


def test_the_table_marks_high_growth_lower_bounds_and_other_decisions():
    first = ProgramCosts([RowCost(2, 2**20, decisions="a"), RowCost(11, 2**21, decisions="b")], 1)
    other = ProgramCosts([RowCost(3, 2**20, decisions="c"), RowCost(44, is_cut_off=True)], 1)
    line = format_row(ROWS["days"], (1, 10), [first, other])
    assert line.strip("| ").split(" | ")[2:] == [
        *("2.0 s, 1 MiB", "11.0 s, 2 MiB", "10.0"),
        *("3.0 s, 1 MiB", "over 44.0 s", "**over 21.5**"),
        *("1.50, over 4.00", "**different**"),
    ]
    assert {each.count("|") for each in format_header((1, 10), 2).splitlines()} == {line.count("|")}
    assert format_row(ROWS["live-rest"], (1, 10), [first]).endswith("| 5.5 |")  # A running cluster has no startup.
    assert format_row(ROWS["live-replay"], (1, 10), [first]).endswith("| 10.0 |")


@pytest.mark.parametrize(("digest", "verdict"), [("a1", "same"), ("b2", "**different**")])
def test_two_programs_are_compared_by_their_decision_logs(digest, verdict, capsys):
    programs = write_program("new", "echo 'log: a1'"), write_program("old", f"echo 'log:    {digest}'")
    assert main([*map(str, programs), "--rows", "day*", "--scale", "1"]) == 0
    _, _, line = capsys.readouterr().out.splitlines()
    assert line.startswith("| `days` |")
    assert line.endswith(f"| {verdict} |")


def test_a_failed_command_gets_no_figures(capsys):
    program = write_program("new", '[ "$1" != --help ] || { echo broken; exit 7; }')
    assert main([str(program), "--rows", "help", "ab-default"]) == 1
    out, err = capsys.readouterr()
    assert [line.split()[1] for line in out.splitlines()[2:]] == ["`ab-default`"]
    assert "exits with 7: broken" in err


def test_the_limit_counts_the_time_of_child_processes(monkeypatch):
    monkeypatch.setattr("survey.runner.ELAPSED_FACTOR", 1000)
    Path("busy.py").write_text(BUSY_CHILD)
    program = write_program("busy", f"exec '{sys.executable}' '{Path('busy.py').absolute()}'")
    cost = measure_row(program, Row("busy", "", (Command(""),)), 1, Path("row").absolute(), limit=0.2)
    assert cost.is_cut_off
    assert cost.seconds > 0.2
    assert cost.memory_bytes > 2**20


def test_a_pattern_without_rows_is_refused(capsys):
    with pytest.raises(SystemExit):
        main(["--list", "--rows", "days", "weeks"])
    assert "no row matches 'weeks'" in capsys.readouterr().err
