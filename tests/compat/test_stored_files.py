"""The files of earlier releases open, and give the same figures. No test here starts a process."""

import csv
import json
import runpy
from pathlib import Path

import pytest
from compat.releases import RELEASES, ROOT, find_lost_fields, find_releases, for_each_file, for_each_release
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory import load_result, load_runs
from swarmlab.laboratory.experiment.meters import run_metrics

#: Metrics that measure the machine.
REAL_TIMES = {"decision_ms_p50", "decision_ms_p99", "run_seconds"}


@pytest.fixture
def unpacked(release, tmp_path, monkeypatch):
    """Run the test among the files of the release."""
    release.unpack(tmp_path)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def all_samples(release, monkeypatch):
    """Count the samples before the first placement, as 0.7.0 did."""
    sample = run_metrics.ClusterSample
    if release.counts_early_samples:
        monkeypatch.setattr(run_metrics, "ClusterSample", lambda *fields, is_early: sample(*fields))


def read_output(*words):
    found = run_command([*words, "-o", "json"])
    assert found.code == 0, found
    return json.loads(found.out)


def read_table(path):
    return list(csv.DictReader(path.read_text().splitlines()))


def read_metrics(folder):
    return {row["metric"]: float(row["value"]) for row in read_table(folder / "metrics.csv")}


def find_lost_columns(earlier, present):
    """Return (table, column) of each column in the first folder that the second one lacks."""
    return [
        (table.name, column)
        for table in sorted(earlier.glob("*.csv"))
        if table.name != "heat.csv"  # Its columns are nodes.
        for column in sorted(read_table(table)[0].keys() - read_table(present / table.name)[0].keys())
    ]


def for_each_line(name):
    """Give a test the arguments `release`, `case` and `wanted` of each line `CASE: WANTED` of a stored file."""
    cases = []
    for release in find_releases(name):
        for line in release.read_text(name).splitlines():
            case, _, wanted = line.partition(": ")
            cases.append(pytest.param(release, case, wanted, id=f"{release.name}/{case.replace(' ', '_')}"))
    return pytest.mark.parametrize(("release", "case", "wanted"), cases)


@for_each_release()
def test_a_recording_is_replayed_with_the_same_decisions(release):
    found = run_command(["replay", str(release.folder / "recording")])
    placements, moves = release.recorded
    assert found.code == 0
    assert f" {placements} of {placements} placements" in found.lines[-1]
    assert (f" {moves} of {moves} planned moves" in found.lines[-1]) == (moves > 0)


@for_each_file("*results/manifest.json")
def test_results_are_read_whole(release, name, unpacked):
    folder = Path(name).parent
    assert read_output("sim", "show", str(folder), "--plots=false")["metrics"] == read_metrics(folder)
    result, series = load_result(folder), read_table(folder / "series.csv")
    assert ({"seconds", *result.series}, len(result.at)) == (series[0].keys(), len(series))
    for table, rows in (("jobs.csv", result.jobs), ("periods.csv", result.periods)):
        assert len(rows) == (len(read_table(folder / table)) if (folder / table).exists() else 0)
    if not (folder / "task_periods.csv").exists():
        with pytest.raises(api.NotFound, match=r"records from 0\.14\.0 on; repeat the run with --output"):
            _ = result.task_periods


@pytest.mark.parametrize(
    ("release", "folder"), [(RELEASES[0], "results"), (RELEASES[3], "job-results")], ids=["v1", "v4"]
)
def test_the_first_results_of_each_kind_are_drawn(release, folder, unpacked):
    read_output("sim", "show", folder, "--picture=svg")
    assert {"nodes.svg", "over-time.svg"} <= {path.name for path in Path(folder).iterdir()}


@pytest.mark.parametrize(
    ("release", "folder"),
    [pytest.param(each, Path(name), id=f"{each.name}/{name}") for each in RELEASES for name in each.repeated],
)
def test_a_repeated_run_writes_the_same_figures_and_columns(release, folder, unpacked, all_samples):
    run, again = release.read_json(f"{folder}/manifest.json")["run"], Path("again")
    flags = [f"--{key}={run[key]}" for key in ("workload", "cluster", "strategy", "queue", "seed") if run[key] != ""]
    read_output("sim", "run", "-q", *flags, f"--output={again}")
    assert find_lost_columns(folder, again) == []
    earlier, present = read_metrics(folder), read_metrics(again)
    assert earlier.keys() <= present.keys()
    # Up to 0.10.0, tasks outside jobs were pending for 50 ms, and held their nodes a second too long.
    had_delays = earlier["pending_seconds_p50"] == pytest.approx(0.05)
    if had_delays:
        earlier |= {name: 0 for name in earlier if name.startswith(("pending_seconds", "waiting"))}
        assert present["makespan_seconds"] == pytest.approx(earlier["makespan_seconds"] - 1.05)
    for metric in sorted(earlier.keys() - REAL_TIMES):
        assert present[metric] == pytest.approx(earlier[metric], rel=0.01 if had_delays else None), metric
    assert load_result(again).periods == load_result(folder).periods


@for_each_file("*trace.json", "jobs.json")
def test_a_trace_has_all_its_tasks(release, name, unpacked):
    assert read_output("trace", "info", name)["tasks"] == len(release.read_json(name)["tasks"]["at"])


@for_each_release("ab-runs/runs.csv")
def test_the_runs_of_a_comparison_are_read(release, unpacked):
    found = [(run.arm, run.seed, run.result.metrics, len(run.result.jobs)) for run in load_runs("ab-runs")]
    rows = read_table(Path("ab-runs/runs.csv"))
    assert found == [(row["arm"], int(row["seed"]), read_metrics(Path("ab-runs", row["folder"])), 20) for row in rows]


@for_each_release("ab-runs/runs.csv")
def test_a_comparison_writes_the_same_tables(release, unpacked):
    run = release.read_json("ab-runs/fcfs/seed-1/manifest.json")["run"]
    setting = [f"--workload={run['workload']}", f"--cluster={run['cluster']}", "--seeds=2", "--jobs=1"]
    run_command(["ab", "--baseline-queue=fcfs", "--candidate-queue=easy", *setting, "--output=again"])
    assert find_lost_columns(Path("ab-runs"), Path("again")) == []
    assert [run.result.jobs for run in load_runs("again")] == [run.result.jobs for run in load_runs("ab-runs")]


def test_the_output_of_a_comparison_keeps_its_fields():
    """All releases ran the same command."""
    found = run_command(RELEASES[-1].read_json("ab.json")["command"].split()[1:])
    assert find_lost_fields("ab.json", json.loads(found.out)) == set()


@for_each_line("platform/expected.txt")
def test_a_trace_keeps_its_platform(release, case, wanted, unpacked, monkeypatch):
    monkeypatch.chdir("platform")
    trace, *flags = case.split()
    flags += ["--cluster=3x4cpu/8GiB", "--strategy=rebalance", "--plugin=./facts.py", "--skip-estimates", "--seed=1"]
    metrics = read_output("sim", "run", "-q", f"{trace} | failures:mtbf=1h,mttr=15m,span=1h", *flags)["metrics"]
    assert (metrics["db_nodes"] > 1.001) == ("several nodes" in wanted)
    assert (metrics["moves"] == 0) == ("no moves" in wanted)


@for_each_line("start/expected.txt")
def test_a_workload_begins_on_the_same_nodes(release, case, wanted, unpacked, monkeypatch):
    monkeypatch.chdir("start")
    placements = {
        "start": ["trace.json", "--strategy=rebalance", "--service=shop_web"],
        "manifest.yaml": ["manifest.yaml", "--strategy=binpack"],
    }
    if case in placements:
        lines = run_command(["sim", "place", "--cluster=nodes.csv", *placements[case]]).lines
        assert " ".join(word for line in lines if line.startswith("worker") for word in line.split()[:2]).startswith(
            wanted
        )
        return
    flags = [] if case == "busy.yml" else ["--cluster=nodes.csv", "--strategy=spread"]
    metrics = read_output("sim", "run", "-q", f"--workload={case}", "--seed=1", *flags)["metrics"]
    figures = dict(pair.split("=") for pair in wanted.split())
    assert {name: f"{metrics[name]:.3f}" for name in figures} == figures


@for_each_line("stack/expected.txt")
def test_a_stack_with_usage_gives_the_same_figures(release, case, wanted, unpacked, monkeypatch):
    monkeypatch.chdir("stack")
    workload, strategy = case.split(", ")
    flags = [f"--workload={workload}", f"--strategy={strategy}", "--cluster=3x2cpu/4GiB", "--seed=1"]
    metrics = read_output("sim", "run", "-q", *flags)["metrics"]
    assert " ".join(f"{name}={metrics[name]:.3f}" for name in ("overloaded_time", "unserved_cpu")) == wanted


def list_event_fields(log):
    """Return (event, field) of each field in the lines of a decision log."""
    return {(event["event"], field) for event in map(json.loads, log.splitlines()) for field in event}


def test_the_decision_log_keeps_its_fields(tmp_path):
    scenario, log = ROOT / "examples/scenarios/rejoin.yml", tmp_path / "log"
    read_output("sim", "run", "-q", f"--scenario={scenario}", "--strategy=rebalance", "--seed=7", f"--log={log}")
    present = list_event_fields(log.read_text())
    for release in RELEASES:
        assert list_event_fields(release.read_text("expect/rejoin-7.log")) - present == set(), release.name


@for_each_release("notes/codes.py")
def test_the_notes_of_a_trace_and_a_result_keep_their_codes(release, unpacked, capsys):
    runpy.run_path("notes/codes.py")
    assert capsys.readouterr().out == release.read_text("notes/expected.txt")


@for_each_release("experiment/runs.py")
def test_the_runs_of_a_finished_and_a_killed_test_are_read(release, unpacked, monkeypatch, capsys):
    release.unpack(Path(), "outputs")
    monkeypatch.setattr("sys.argv", ["runs.py", "finished", *map(str, Path().glob("killed"))])
    runpy.run_path("experiment/runs.py")
    assert capsys.readouterr().out == release.read_text("experiment/expected.txt")


def test_each_run_of_a_stored_test_is_read(tmp_path):
    (release,) = (each for each in RELEASES if (each.folder / "experiment.tar.gz").exists())
    release.unpack(tmp_path, "experiment")
    folders = [manifest.parent for manifest in tmp_path.glob("experiment/*/seed-*/manifest.json")]
    assert len(folders) == 4
    for folder in folders:
        assert read_output("sim", "show", str(folder), "--plots=false")["metrics"] == read_metrics(folder)


@for_each_release("outcomes/read.py")
def test_results_keep_their_ends_bounds_and_availability(release, unpacked, monkeypatch, capsys):
    monkeypatch.chdir("outcomes")
    monkeypatch.setattr("sys.argv", ["read.py", "backlog", "cut", "zones"])
    runpy.run_path("read.py")
    assert capsys.readouterr().out == release.read_text("outcomes/expected.txt")


@for_each_line("lists/expected.txt")
def test_a_list_of_lengths_keeps_its_makespan(release, case, wanted, unpacked, monkeypatch):
    monkeypatch.chdir("lists")
    flags = [f"--workload={case.split()[0]}", "--cluster=machines.csv", "--plugin=speed", "--queue=./longest_first.py"]
    metrics = read_output("sim", "run", "--debug", "--skip-estimates", *flags)["metrics"]
    assert round(metrics["makespan_seconds"]) == int(wanted)
