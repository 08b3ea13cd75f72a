"""`sim run --html` also prints its results, `--export-every` has limits, and `ab` escapes the names of arms."""

import json
from copy import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit
from swarmlab.laboratory import load_result
from swarmlab.laboratory.experiment.execution.results import save

SCENARIO = "nodes: [{name: w1}, {name: w2}]\nservices: {web: {replicas: 2}}\nuntil: 1m\n"
EXPORT = "--export openmetrics run.om --export-every"


@pytest.fixture(autouse=True)
def _beside_a_scenario(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("two.yml").write_text(SCENARIO)


def run(line):
    return run_command(line.split())


@pytest.mark.parametrize("flags", ["--scenario two.yml", "--workload two.yml --placement --explain web"])
def test_a_run_with_a_page_prints_its_placement(flags):
    lines = run(f"sim run {flags} --html page.html").lines
    assert "web:           w1=1 w2=1" in lines
    assert lines[-1] == "written: page.html; open it in a browser"


def test_a_scenario_prints_the_real_time_of_its_run(monkeypatch):
    clock = SimpleNamespace(monotonic=iter([100, 103]).__next__)
    monkeypatch.setattr("swarmlab.cli.laboratory.sim.commands.time", clock)
    assert " s in 3.00 s" in run("sim run --scenario two.yml").out


def test_the_nodes_of_a_heat_map_without_names_are_numbered():
    run("sim run two.yml --output out --skip-estimates")
    save(replace(load_result("out"), heat_nodes=()), Path("copy"))
    assert list(load_result("copy").heat_nodes) == ["node-0", "node-1"]


def test_a_page_does_not_change_the_json():
    result = run("sim run --scenario two.yml -o json --html page.html")
    assert json.loads(result.out) == json.loads(run("sim run --scenario two.yml -o json").out)
    assert result.err == "written: page.html; open it in a browser\n"
    assert "<html" in Path("page.html").read_text()


@pytest.mark.parametrize("interval", ["0", "1ms", "99ms"])
def test_a_tiny_interval_is_refused(interval):
    result = run(f"sim run two.yml {EXPORT} {interval}")
    assert result.code == Exit.USAGE
    assert f"'{interval}', wanted: at least 100ms" in result.err


def test_the_shortest_interval_is_accepted():
    Path("two.yml").write_text(SCENARIO.replace("1m", "1s"))
    assert run(f"sim run two.yml {EXPORT} 100ms").code == Exit.OK


@pytest.mark.parametrize(
    ("tasks", "interval", "code"),
    [
        ("a,0,100,1", "11s", Exit.OK),
        ("a,0,100,1", "9s", Exit.USAGE),
        ("a,0,100,1\nb,0,100,1", "11s", Exit.USAGE),  # The second job waits.
        ("a,0,9000,1", "239s", Exit.USAGE),
        ("a,0,9000,1", "4m", Exit.OK),
    ],
)
def test_the_number_of_samples_has_a_limit(tasks, interval, code, monkeypatch):
    monkeypatch.setattr("swarmlab.cli.laboratory.sim.export.MAX_SAMPLES", 10)
    Path("tasks.csv").write_text(f"job,arrival,lifetime,cpus\n{tasks}\n")
    result = run(f"sim run tasks.csv --cluster 1x1cpu/4GiB --queue fcfs {EXPORT} {interval}")
    assert result.code == code, result.err
    assert ("more than 10 samples" in result.err) == (code == Exit.USAGE)
    assert Path("run.om").exists() == (code == Exit.OK)


def test_a_long_run_is_refused_before_its_first_sample(monkeypatch):
    monkeypatch.delattr("swarmlab.sim.scraping.ClusterScraper._scrape")
    Path("two.yml").write_text(SCENARIO.replace("1m", "100000s"))
    assert "more than 100,000 samples" in run(f"sim run two.yml {EXPORT} 1s").err


@pytest.mark.slow
@pytest.mark.parametrize("output", ["wide", "name"])
def test_ab_prints_no_escape_of_an_arms_name(output):
    source = "from swarmlab_strategies.spread import Spread\nclass Mine(Spread):\n    name = 'mine'\n"
    Path("a\x1b[31mb.py").write_text(source)
    arms = "--candidate ./a\x1b[31mb.py --candidate binpack"
    result = run(f"ab {arms} --workload poisson:tasks=5 --cluster 2x8cpu/32GiB --seeds 2 --jobs 1 -o {output}")
    assert r"a\x1b[31mb" in result.out, result.err
    assert "\x1b" not in result.out + result.err
