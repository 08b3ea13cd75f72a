"""From `--grafana` to the dashboard: the import of Compose, a real Prometheus, and the printed link."""

import json
import os
import re
from pathlib import Path

import pytest
from board_files import GRAFANA
from board_reader import OpenBoard, Prometheus, compose_prometheus, needs_prometheus
from compat.releases import Release, for_each_file
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab.laboratory.experiment import simulate as simulation
from swarmlab.laboratory.experiment.meters.measures import metric_info
from swarmlab.laboratory.reports.chart import ARMS

SCENARIOS = GRAFANA.parent / "examples" / "scenarios"
RUNS = Path("grafana/runs")
REJOIN = str(SCENARIOS / "rejoin.yml")
AB = ("ab", "--seeds", "6", "--jobs", "1", "-q", "--report-only")
#: Tasks wait at times, so a further event in the simulation would change its decisions.
TASKS = "poisson:rate=0.5/s,span=2m,lifetime=exponential:40s,cpu=choice:0.5:1:2"
SMALL = ("--cluster", "6x8cpu/32GiB", "--workload", "poisson:rate=1/s,tasks=40,lifetime=exponential:20s")
#: The start of a short stored run.
OLD_START = ("--export-start", "2026-01-01")
PACKING = (*AB, "--candidate", "binpack", "--metric", "packing", "--workload", TASKS)


@pytest.fixture(autouse=True)
def outside_of_a_clone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "not mounted"))


def store(*words: str) -> str:
    """Run a command with --grafana, and return its link."""
    result = run_command([*words, "--grafana"])
    assert result.code == 0, result.out + result.err
    [link] = re.findall(r"http://\S+", result.out + result.err)
    return link


def open_link(server: Prometheus, link: str) -> OpenBoard:
    """Open the link as soon as its run is imported. No panel may be empty."""
    [(run, end)] = re.findall(r"var-run=([^&]+).*&to=(\d+)", link)
    server.wait_for(f'{{run="{run}"}}', time=int(end) / 1000)
    board = OpenBoard.of_link(server, link)
    assert board.empty_panels() == set()
    return board


def verdict_of(board: OpenBoard, title: str, cells: dict[str, float]) -> str:
    """Return the text in the column "Verdict" of a row."""
    [texts] = [
        setting["value"][0]["options"]
        for override in board.panels[title][0]["fieldConfig"]["overrides"]
        for setting in override["properties"]
        if setting["id"] == "mappings"
    ]
    return texts[f"{cells['Verdict']:.0f}"]["text"]


def ordered_rows(board: OpenBoard, title: str) -> list[tuple[str, dict[str, float]]]:
    return sorted(board.cells(title).items(), key=lambda row: row[1]["Position"])


@needs_prometheus
def test_ab_on_a_generator_shows_the_values_of_its_json(tmp_path: Path) -> None:
    link = store(*PACKING, "--cluster", "5x4cpu/16GiB", "--json", "ab.json", "--openmetrics", "ab.om", *OLD_START)
    [comparison] = json.loads(Path("ab.json").read_text())["comparisons"]
    assert [path.read_text() for path in RUNS.iterdir()] == [Path("ab.om").read_text()]
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        assert board.options["arm"] == ["spread (baseline)", "binpack"]
        assert board.options["measure"] == ["packing"]
        assert board.colours("Verdict") == {comparison["summary"]: "green"}
        cells = {(one.labels["row"], one.labels["column"]): one.labels["cell"] for one in board.series("Results")}
        assert f"instead of {cells.pop(('packing density', 'spread'))}." in comparison["summary"]
        assert re.fullmatch(r"[\d.]+ % · \+.*\) · better", *cells.values())
        [conditions] = board.last("How it was judged")
        assert re.search("95 % confidence.*6 seeds", conditions)
        rows = {re.split(r"[ ,]", row)[1]: cells for row, cells in board.cells("Scorecard").items()}
        assert rows["packing"]["Position"] == 0
        names = {"Baseline": "baseline", "Candidate": "candidate", "Relative change": "change"}
        names |= {"Interval from": "change_low", "Interval to": "change_high"}
        effects = [one for one in comparison["effects"] if one.get("verdict")]
        assert len(effects) > 10
        for effect in effects:
            cells = rows[effect["metric"]]
            effect |= {key: metric_info(effect["metric"]).factor * effect[key] for key in ("baseline", "candidate")}
            assert {name: cells.get(name) for name in names} == {name: effect.get(key) for name, key in names.items()}
            judged = "" if effect["counts"] else ", does not count"
            assert verdict_of(board, "Scorecard", cells) == effect["verdict"] + judged
        assert f"is {rows['packing']['Candidate']:.3g} % instead of" in comparison["summary"]
        assert board.last("packing density").keys() == {"spread (baseline), in %", "binpack, in %"}


@needs_prometheus
@pytest.mark.parametrize(
    ("words", "spread", "verdict"),
    [
        ((*AB, "--candidate", "rebalance", "--workload", REJOIN), "spread (baseline)", "rebalance is better than"),
        (("sim", "run", "-q", "--scenario", REJOIN), "spread", "rebalance spreads the tasks most evenly"),
    ],
    ids=["ab", "sim run"],
)
def test_a_scenario_shows_the_node_that_stays_empty(
    tmp_path: Path, words: tuple[str, ...], spread: str, verdict: str
) -> None:
    link = store(*words)
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        [sentence] = board.last("Verdict")
        assert sentence.startswith(verdict)
        assert list(board.last(f"Empty nodes: {spread}")) == ["1 at the end:", "w4", "0.5 on average"]
        assert "none at the end" in board.last("Empty nodes: rebalance")
        rows = {row.legend: row for row in board.series(board.picture(spread))}
        assert rows["w4"].last == 0
        away = sorted(rows["w1"].values.keys() - rows["w4"].values.keys())
        [left] = board.annotations("Nodes that leave")
        assert (left.labels["text"], list(left.values)) == ("w4", away[:1])
        [came] = board.annotations("Nodes that join")
        assert (came.labels["text"], list(came.values)) == ("w4", [away[-1] + 5])
        services = board.cells("Services on each node: rebalance")
        assert {node: cells["web"] for node, cells in services.items()} == dict.fromkeys(("w1", "w2", "w3", "w4"), 1)
        assert board.last("Moves") == {spread: 0, "rebalance": 2}


@needs_prometheus
def test_the_board_names_the_aim_once_and_the_price(tmp_path: Path) -> None:
    link = store(*AB, "--candidate=rebalance", "--candidate=spread", "--workload", REJOIN)
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        texts = [*board.last("Verdict"), *board.last("How it was judged")]
        [moves] = [cells for row, cells in board.cells("Scorecard").items() if row.startswith("rebalance: moves")]
    assert " ".join(texts).count("The assumed objective") == 1
    assert verdict_of(board, "Scorecard", moves) == "disruption"


@needs_prometheus
def test_failed_and_worse_candidates_come_first(tmp_path: Path) -> None:
    Path("bad.py").write_text(
        "from swarmlab.plugin import Strategy\n"
        "class Bad(Strategy):\n"
        "    name = 'bad'\n"
        "    def score(self, group, nodes, view):\n"
        "        raise KeyError('rack')\n"
    )
    candidates = [f"--candidate={name}" for name in ("binpack", "first-fit", "spread", "./bad.py:Bad")]
    result = run_command([*AB, *SMALL, "--baseline", "random", *candidates, "--metric", "packing", "--grafana"])
    assert result.code == 7
    with compose_prometheus(tmp_path) as server:
        board = OpenBoard.of_link(server, re.findall(r"http://\S+", result.out)[0])
        [(headline, colour)] = board.colours("Verdict").items()
        assert (headline.startswith("Best for packing"), "Worse than random: spread." in headline, colour) == (
            True,
            True,
            "red",
        )
        assert next(iter(board.last("Notes"))).startswith("Failed: bad at seed 1 and 5 more")
        verdicts = [verdict_of(board, "All verdicts", cells) for _, cells in ordered_rows(board, "All verdicts")]
        assert verdicts == ["failed", "worse", "better", "better"]
        assert ordered_rows(board, "Scorecard")[0][0].startswith("spread: packing")
        colours = dict(zip(("random (baseline)", "binpack", "first-fit", "spread"), ARMS, strict=False))
        assert board.line_colours("packing density") == board.line_colours("Moves") == colours


@needs_prometheus
@pytest.mark.parametrize("missing", ["chart", "(chart|line|cell)"])
def test_a_run_without_the_series_of_later_releases_is_shown(tmp_path: Path, missing: str) -> None:
    link = store(*AB, "--candidate", "rebalance", "--workload", REJOIN)
    [stored] = RUNS.iterdir()
    stored.write_text(re.sub(f"(?m)^.*swarmlab_experiment_{missing}_position.*\n", "", stored.read_text()))
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        [(headline, colour)] = board.colours("Verdict").items()
        assert (headline.startswith("rebalance is better than"), colour) == (True, "green")
        assert len(board.series("task imbalance")) == 2


@needs_prometheus
def test_gates_come_first_with_the_intervals_that_decide_them(tmp_path: Path) -> None:
    gates = ["packing >= +5%", "packing >= +200%", "packing <= +5%", "moves <= +10", "packing <= 0.9"]
    link = store(*AB, *SMALL, "--candidate", "binpack", *(f"--gate={gate}" for gate in gates))
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        rows = ordered_rows(board, "Scorecard")
    assert board.options["measure"] == ["packing"], "no task has moved"
    shown = [
        (re.split(r" \(|,", row)[0], verdict_of(board, "Scorecard", cells)) for row, cells in rows if "Verdict" in cells
    ]
    assert shown[:5] == [
        (f"binpack: threshold {gates[place]}", verdict)
        for place, verdict in ((2, "failed"), (1, "inconclusive"), (0, "passed"), (3, "passed"), (4, "passed"))
    ]
    assert all(verdict.endswith(", does not count") for _, verdict in shown[5:])
    failed, unclear, _, moves, value = (cells for _, cells in rows[:5])
    assert failed["Relative change"] == unclear["Relative change"] == pytest.approx(1.774, abs=0.001)
    assert failed["Interval from"] > 0.05
    assert unclear["Interval from"] < 2 <= round(unclear["Interval to"], 6)
    assert moves["Difference"] == moves["Diff. to"] == 0
    assert 60 < value["Cand. from"] < value["Candidate"] < value["Cand. to"] < 90


@needs_prometheus
def test_a_large_cluster_says_how_many_nodes_are_drawn(tmp_path: Path) -> None:
    link = store("sim", "run", "-q", "--cluster", "300x8cpu/32GiB", "--workload", "poisson:rate=5/s,tasks=20")
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        count, _average = board.last("Empty nodes: spread")
        assert count == "280 at the end"
        assert len(board.series("spread: tasks on a sample of the 300 nodes")) == 200


@needs_prometheus
def test_odd_names_of_a_file_a_run_and_a_node(tmp_path: Path) -> None:
    file = os.fsdecode(b"caf\xe9.yml")
    Path(file).write_text(Path(REJOIN).read_text())
    reports = [f"--{name}={name}" for name in ("json", "markdown", "html", "junit", "openmetrics")]
    link = store(*AB, "--candidate", "rebalance", "--workload", file, "--export-label", "run=日本語", *reports)
    assert json.loads(Path("json").read_text())["plan"]["setting"]["workload"] == file
    [stored] = RUNS.iterdir()
    assert stored.name.startswith("日本語-")
    stored.write_text(stored.read_text().replace('"w4"', '"(scale)"'))
    with compose_prometheus(tmp_path) as server:
        board = OpenBoard.of_link(server, link)
        assert r"on caf\udce9.yml;" in next(iter(board.last("How it was judged")))
        rows = board.series(board.picture("spread (baseline)"))
    assert [row.last for row in rows if row.legend == "(scale)"] == [0]


@needs_prometheus
def test_a_run_of_months_has_no_gaps_and_does_not_reach_the_present(tmp_path: Path) -> None:
    workload = "poisson:rate=0.00001/s,span=9000h,lifetime=exponential:100h,tasks=320"
    link = store("sim", "run", "-q", "--cluster", "2x4cpu/16GiB", "--workload", workload)
    assert int(link.rpartition("=")[2]) < 1000 * 1_767_312_000  # 2026-01-02
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        start, end = (int(at) // 86_400_000 for at in re.findall(r"=(\d{13})", link))
        days = end - start
        assert {len(row.values) for row in board.series(board.picture("spread"))} <= {days - 1, days, days + 1}
        assert "placed of the whole run" in board.cells("Scorecard")


@needs_prometheus
def test_a_simulated_change_of_leader_counts_nothing_twice(tmp_path: Path) -> None:
    link = store("sim", "run", "-q", "--scenario", str(SCENARIOS / "leader-cut-off.yml"), "--strategy", "spread")
    start, end = (int(at) / 1000 for at in re.findall(r"=(\d{13})", link))
    with compose_prometheus(tmp_path) as server:
        tasks = sum(
            cells["all tasks"] for cells in open_link(server, link).cells("Services on each node: spread").values()
        )
        server.wait_for("count(swarmlab_nodes{state='ready'}) > 1", time=end)
        cluster = OpenBoard(server, "cluster", start, end)
        assert cluster.colours("Status") == {"A simulated run, in its virtual time.": "blue"}
        assert (cluster.number("Leading managers"), cluster.number("Running tasks")) == (1, tasks)


@needs_prometheus
def test_each_run_is_imported_once_also_while_prometheus_runs(tmp_path: Path) -> None:
    """Two runs differ only in their cluster. A damaged file keeps neither from Prometheus."""
    small = store(*PACKING, "--cluster", "5x4cpu/16GiB")
    (RUNS / "a-damaged.om").write_text("no metrics\n")

    def nodes(server: Prometheus, link: str) -> int:
        return len(open_link(server, link).cells("Services on each node: binpack"))

    with compose_prometheus(tmp_path) as server:
        assert nodes(server, small) == 5
        large = store(*PACKING, "--cluster", "7x4cpu/16GiB")
        assert (nodes(server, large), nodes(server, small)) == (7, 5)
    with compose_prometheus(tmp_path) as server:
        assert (nodes(server, large), nodes(server, small)) == (7, 5)
        listed = open_link(server, small).cells("Runs")
    links = {f"var-run={run}&from={cells['From']:.0f}&to={cells['To']:.0f}" for run, cells in listed.items()}
    assert links == {link.partition("?")[2] for link in (small, large)}
    log = Path("prometheus.log").read_text()
    assert sorted(re.findall(r"^imported (.*)\.om$", log, re.MULTILINE)) == sorted(listed)
    assert log.count("a-damaged.om cannot be imported") == 2


@needs_prometheus
@pytest.mark.parametrize("missing", ["stranded", "fragmentation"])
def test_stranded_capacity_is_stored_and_shown_under_either_name(tmp_path: Path, missing: str) -> None:
    link = store(*PACKING, "--cluster", "5x4cpu/16GiB")
    [file] = RUNS.iterdir()
    text, count = re.subn(rf".*swarmlab_placement_{missing}_ratio.*\n", "", file.read_text())
    file.write_text(text)
    assert count
    start, end = (int(at) / 1000 for at in re.findall(r"=(\d{13})", link))
    with compose_prometheus(tmp_path) as server:
        open_link(server, link)
        assert OpenBoard(server, "scheduler", start, end).series("Stranded capacity")


@needs_prometheus
def test_a_run_without_samples_is_drawn_from_its_heat_map(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = simulation.simulate
    monkeypatch.setattr(simulation, "simulate", lambda *a, **more: replace(run(*a, **more), samples=()))
    result = run_command([*PACKING, "--cluster", "5x4cpu/16GiB", "--grafana"])
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, re.findall(r"http://\S+", result.out)[0])
        assert len(board.last(board.picture("binpack"))) == 5


@needs_prometheus
def test_jobs_have_a_board_with_their_waits(tmp_path: Path) -> None:
    """Job 3 passes job 2 only under `easy`, and job 4 fits nowhere."""
    Path("jobs.csv").write_text(
        "job,arrival,lifetime,requested,cpus,recorded_wait\n"
        "1,0,1000,1000,3,0\n2,100,100,100,4,600\n3,200,300,300,1,300\n4,200,10,10,9,0\n"
    )
    words = ("--workload", "jobs.csv", "--cluster", "1x4cpu/16GiB")
    link = store(*AB, *words, "--baseline-queue", "fcfs", "--candidate-queue", "easy")
    alone = store("sim", "run", *words, "--queue", "fcfs")
    with compose_prometheus(tmp_path) as server:
        assert open_link(server, alone).cells("Scorecard")["wait_seconds_mean"] == {"spread fcfs": 600}
        board = open_link(server, link)
        means = {row: cells["mean"] for row, cells in board.cells("Waits at the first seed").items()}
        assert means == {"fcfs (baseline)": 600, "easy": 300, "recorded in the log": 300}
        shares = board.last("Jobs by their wait: easy")
        assert list(shares.items()) == [("no wait", 0.5), ("10 min to 1 h", 0.25), ("never started", 0.25)]
        lengths = {line.legend: max(line.values.values()) for line in board.series("Queue length")}
        assert lengths == {"fcfs (baseline)": 2, "easy": 1}
        assert all(880 < max(line.values.values()) <= 900 for line in board.series("Longest open wait"))
        assert board.last("Mean wait so far") == {"fcfs (baseline)": 600, "easy": 300}
        graphs = [title for title, (panel, _) in board.panels.items() if panel["type"] == "timeseries"]
        assert "Allocation of cpu" in graphs
        assert board.last("Allocation of cpu") == board.last("Running jobs") == {"fcfs (baseline)": 0, "easy": 0}
        assert all(any(line.values.values()) for title in graphs for line in board.series(title))
        assert all(cells["Baseline"] for _, cells in ordered_rows(board, "Scorecard")[:6])


def test_an_export_does_not_change_the_run() -> None:
    words = ["sim", "run", "-q", "-o", "json", "--cluster", "3x4cpu/16GiB", "--workload", TASKS]
    flags = [], ["--grafana"], ["--export", "openmetrics", "file", "--export-every", "1s"]
    assert len({json.loads(run_command([*words, *more]).out)["log_sha256"] for more in flags}) == 1


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("ab --candidate binpack --export-label team=a", "--export-label needs --openmetrics or --grafana"),
        ("ab --candidate binpack --grafana --export-label arm=a", "'arm' tells the arms of this run apart"),
        ("ab --candidate binpack --grafana --export-label a-b=c", "'a-b', wanted: a name of letters"),
        (f"sim run --scenario {REJOIN} --grafana --export-label arm=a", "'arm' tells the arms of this run apart"),
        (f"sim run --scenario {REJOIN} --grafana --page", "--grafana cannot be combined with --page"),
        ("sim run --grafana --export-start 2026-01-02", "Error: --export-start needs --export"),
        ("sim run --export-label a=b", "--export-every and --export-label need --export or --grafana"),
        ("ab --candidate binpack --grafana --export-start 2026-01-02", "--export-start needs --openmetrics"),
    ],
)
def test_wrong_flags_store_nothing(words: str, error: str) -> None:
    result = run_command(words.split())
    assert result.code == 2
    assert error in result.err
    assert not list(Path().iterdir())


@needs_prometheus
def test_the_board_draws_usage_and_the_metrics_of_plugins(tmp_path: Path) -> None:
    hooks = "measure(): return {'cold': (-2, 'lower')}", "metrics(): return {'whole': 7}"
    Path("mine.py").write_text(
        "from swarmlab.plugin import *" + "".join(f"\n@hookimpl\ndef swarmlab_{one}" for one in hooks)
    )
    workload = "services:count=1,replicas=2,cpu=1 | usage:cpu=3,daily=0,bursts=0,span=1h"
    flags = "--cluster", "2x4cpu/64GiB", "--plugin", "./mine.py", "--gate=cold <= +0", "--gate=whole <= +0"
    link = store(*AB, "--candidate", "binpack", "--workload", workload, *flags)
    with compose_prometheus(tmp_path) as server:
        board = open_link(server, link)
        assert board.options["load"] == ["Usage", "Reservation", "Tasks"]
        assert sorted(board.last_column("binpack: % used per node").values()) == [0, 150]
        assert board.options["measure"] == ["cold"], "a total has no graph"
        assert board.last("cold")["binpack"] == -2
        assert [one.labels["cell"][0] for one in board.series("Results") if "whole" in one.labels["row"]] == ["7", "7"]


@needs_prometheus
def test_own_measures_keep_their_names_and_the_cluster_shows_its_use(tmp_path: Path) -> None:
    Path("mine.py").write_text(
        "from swarmlab.plugin import *\n@hookimpl\n"
        "def swarmlab_measure(): return {'hot': (7, 'lower'), 'cold': (3, 'lower')}"
    )
    workload = "services:count=1,replicas=1,cpu=4 | usage:cpu=1.25,daily=0,bursts=0,span=10m"
    words = "sim", "run", "-q", "--cluster", "1x4cpu/64GiB", "--plugin", "./mine.py", "--workload", workload
    link = store(*words)
    assert run_command([*words, "--export", "openmetrics", f"{RUNS}/cluster.om", *OLD_START]).code == 0
    with compose_prometheus(tmp_path) as server:
        cells = open_link(server, link).cells("Scorecard")
        assert (cells["hot at the end"], cells["cold at the end"]) == ({"spread": 7}, {"spread": 3})
        end = int(link.rpartition("=")[2]) / 1000
        server.wait_for("swarmlab_node_used_ratio", time=end)
        home = OpenBoard(server, "cluster", end - 600, end)
        assert (home.number("Node CPU utilization"), home.number("Service CPU usage")) == (1.25, 5)
        assert home.scale("Reserved CPU of each node") == (0, 1)
        assert home.scale("Node CPU utilization") == (0, 1.25)


@needs_prometheus
@for_each_file("grafana/kept-*.om")
def test_the_stored_run_of_a_release_is_shown_beside_a_new_one(tmp_path: Path, release: Release, name: str) -> None:
    stored = release.read_text(name)
    Path("grafana/runs").mkdir(parents=True)
    Path("grafana/runs", Path(name).name).write_text(stored)
    store("sim", "run", "-q", "--strategy=spread", *SMALL)
    start, end = (float(re.findall(rf"_{side}_timestamp_seconds{{.*}} (\S+)", stored)[0]) for side in ("start", "end"))
    run = re.findall(r'run="([^"]*)"', stored)[0]
    with compose_prometheus(tmp_path) as server:
        server.wait_for(f'{{run="{run}"}}', time=end)
        board = OpenBoard(server, "compare", start, end, run=run)
        assert board.cells("Runs")[run] == {"From": 1000 * start, "To": 1000 * max(end, start + 120)}
        assert board.colours("Verdict").keys() == set(re.findall(r'part="headline",text="([^"]*)"', stored))
        assert {one.labels["cell"] for one in board.series("Results")} == set(re.findall(r'cell="([^"]*)"', stored))
        assert board.empty_panels() == set()
