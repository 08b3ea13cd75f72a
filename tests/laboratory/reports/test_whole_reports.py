"""A report keeps all seeds, arms and failures, or says which ones it leaves out."""

import base64
import io
import json
import re
from pathlib import Path
from xml.etree.ElementTree import fromstring

import numpy as np
import pytest
from laboratory.synthetic_runs import SyntheticBackend, a_plan
from msgspec.structs import replace
from PIL import Image
from support.browser import open_browser, start_browser
from support.command_line import run_command

from swarmlab.api import HOUR
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.experiment.runs import FailedRun, MachineOutage, Run, RunResult
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports import html_report, run_charts
from swarmlab.laboratory.reports.chart import ChartGrid, arm_colour, number_axis
from swarmlab.laboratory.reports.chart_svg import to_html
from swarmlab.laboratory.reports.markdown import markdown_of
from swarmlab.laboratory.reports.placement_charts import OUTAGE_COLOUR, placement_charts

JOBS = "poisson:rate=30/h,tasks=30,batch=choice:1:2:4,lifetime=exponential:10m,cpu=1 | jobs:request=uniform:1:3"
#: Only jobs of one task are played as a pool.
SINGLE_JOBS = "poisson:rate=30/h,tasks=30,lifetime=exponential:10m,cpu=1 | jobs:request=uniform:1:3"
SERVICES = "services:count=3,replicas=3,cpu=choice:1:2"
AB = ("ab", "-q", "--seeds=2", "--jobs=1", "--no-cache", "--skip-estimates")
REJOIN = str(Path(__file__).parents[3] / "examples/scenarios/rejoin.yml")


def a_result(end: float, **series: tuple[float, ...]) -> RunResult:
    return RunResult(run=Run(workload="", strategy=""), metrics={}, log_sha256="", at=(0.0, end), series=series)


def draw(runs: list[RunResult], name: str):
    [chart] = run_charts.over_time_charts({"arm": runs}, run_charts.deciding_panels([name], runs[0])).charts
    return chart


# Means over seeds


@pytest.mark.parametrize(
    ("jobs", "cluster"), [(JOBS, "4x1cpu/4GiB"), (SINGLE_JOBS, "1x4cpu/16GiB")], ids=["nodes", "pool"]
)
def test_a_seed_whose_jobs_are_done_counts_with_an_empty_cluster(jobs: str, cluster: str) -> None:
    runs = [simulate(Run(workload=jobs, cluster=cluster, strategy="spread", queue="fcfs", seed=s)) for s in range(3)]
    *shorter, longest = sorted(runs, key=lambda run: run.at[-1])
    assert any(run.series["allocation_cpu"][-1] for run in shorter), "their last samples have jobs"
    band, mean = draw(runs, "allocation_cpu").marks
    assert mean.y[-1] == pytest.approx(100 * longest.series["allocation_cpu"][-1] / 3)
    assert band.y[len(mean.y) - 1] == 0


@pytest.mark.parametrize("cluster", ["4x1cpu/4GiB", "1x4cpu/16GiB"], ids=["nodes", "pool"])
def test_a_seed_whose_jobs_only_wait_does_not_end_empty(cluster: str, tmp_path: Path) -> None:
    queue = tmp_path / "idle.py"
    queue.write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_schedule(turn):\n    pass\n")
    run = simulate(Run(workload=SINGLE_JOBS, cluster=cluster, strategy="spread", queue=str(queue), horizon=HOUR))
    assert run.series["waiting"][-1] > 0
    assert not run.ends_empty


def test_a_seed_that_ends_with_tasks_keeps_its_final_state() -> None:
    workload = "poisson:rate=1/s,tasks=12,cpu=1,memory=1MiB,lifetime=endless"
    runs = [simulate(Run(workload=workload, cluster="2x4cpu/4GiB", strategy="spread", seed=seed)) for seed in range(3)]
    assert len({round(run.at[-1]) for run in runs}) > 1
    assert (draw(runs, "waiting").marks[-1].y[-1], draw(runs, "allocation_cpu").marks[-1].y[-1]) == (4, 100)


@pytest.mark.parametrize(
    ("name", "mean"),
    [
        ("waiting", 2),
        ("imbalance_cpu", 200),
        ("exposed_node", 200),
        ("hard_violations", 2),
        ("peak_cpu", 2.5),
        ("moves", 3),
        ("stranded_cpu", 300),
    ],
)
def test_each_series_has_its_value_in_an_empty_cluster(name: str, mean: float) -> None:
    runs = [replace(a_result(5, **{name: (2, 2)}), ends_empty=True), a_result(10, **{name: (4, 4)})]
    chart = draw(runs, name)
    assert (chart.marks[-1].y[-1], "seeds" in chart.title) == (mean, False)


def test_the_axis_of_a_chart_holds_the_lines_of_all_arms_each_in_its_colour() -> None:
    arms = {"a": [a_result(10, regret=(-20, 10))], "b": [a_result(10, regret=(-10, 40))]}
    [chart] = run_charts.over_time_charts(arms, [run_charts.Panel(title="", series=("regret",), share=False)]).charts
    assert chart.y[:3] == number_axis(-21, 42)[:3]
    assert [(mark.label, mark.colour) for mark in chart.marks] == [("a", arm_colour(0)), ("b", arm_colour(1))]


def test_a_mean_without_some_seeds_says_so() -> None:
    """An empty cluster has no packing density."""
    runs = [replace(a_result(5, packing=(0.2, 0.2)), ends_empty=True), a_result(10, packing=(0.4, 0.4))]
    chart = draw(runs, "packing")
    assert (chart.marks[-1].y[-1], chart.title) == (40, "packing density, of the seeds that have one at the time")


def test_the_means_of_all_arms_have_the_same_seeds() -> None:
    trial = Trial(a_plan(seeds=4, early=False))
    report = trial.run(SyntheticBackend(lambda seed, metrics: FailedRun(error="no") if seed == 2 else metrics))
    outcomes = {arm.name: dict(trial.outcomes(arm.name)) for arm in report.plan.arms}
    page = html_report.html_report(report, outcomes)
    outcomes["old"][2] = replace(outcomes["old"][2], series={"allocation_cpu": (0.9, 0.9)})
    assert html_report.html_report(report, outcomes) == page


# Limits


def test_a_fifth_resource_gets_another_chart() -> None:
    run = a_result(10, **{f"allocation_{name}": (0.1, 0.2) for name in "abcde"})
    charts = run_charts.over_time_charts({"arm": [run]}).charts
    assert [[mark.label for mark in chart.marks] for chart in charts] == [[*"abcd"], ["e"]]


@pytest.fixture(scope="module")
def queue_runs() -> dict[str, dict[int, RunResult]]:
    run = simulate(Run(workload=JOBS, cluster="4x1cpu/4GiB", strategy="spread", queue="fcfs", seed=1))
    return {name: {1: run} for name in "abcde"}


def test_each_queue_has_a_gantt_chart_or_a_sentence(queue_runs, monkeypatch: pytest.MonkeyPatch) -> None:
    def describe(outcomes) -> tuple[str, list[str]]:
        page = "".join(html_report._jobs(outcomes))
        return "".join(re.findall(r'"name":"(\w)"', page)), re.findall("There is no chart of ([^:]*):", page)

    assert describe(queue_runs) == ("abcde", [])
    assert describe({**queue_runs, "b": {}}) == ("acde", ["b"])
    monkeypatch.setattr(html_report, "MAX_GANTT_PERIODS", 3 * len(queue_runs["a"][1].periods))
    assert describe(queue_runs) == ("abc", ["d and e"])


@pytest.mark.parametrize(("workload", "says"), [(SERVICES, True), (JOBS, False)], ids=["services", "jobs"])
def test_several_workloads_say_how_to_get_a_playback(workload: str, says: bool, tmp_path: Path) -> None:
    workloads = f"--workload={workload}", f"--workload={workload.replace('=3', '=4')}"
    run_command([*AB, "--candidate=binpack", "--cluster=4x8cpu/64GiB", *workloads, f"--html={tmp_path}/page"])
    page = (tmp_path / "page").read_text()
    assert ("repeat the command with a single --workload" in page, "class=gantt" in page) == (says, not says)


def test_one_workload_without_jobs_is_enough_to_say_how_to_get_a_playback(tmp_path: Path) -> None:
    workloads = f"--workload={SERVICES}", f"--workload={JOBS}"
    run_command([*AB, "--candidate=binpack", "--cluster=4x8cpu/64GiB", *workloads, f"--html={tmp_path}/page"])
    assert "repeat the command with a single --workload" in (tmp_path / "page").read_text()


def test_an_arm_without_jobs_does_not_hide_those_of_the_others(queue_runs) -> None:
    assert html_report._has_jobs({**queue_runs, "idle": {1: a_result(10)}})


def test_further_charts_are_in_the_details(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(most: int) -> tuple[str, int]:
        monkeypatch.setattr(html_report, "MAX_LEADING_CHARTS", most)
        run_command([*AB, "--candidate=rebalance", "--workload", REJOIN, f"--html={tmp_path}/page"])
        page = (tmp_path / "page").read_text()
        return page.partition("<details>")[0], page.count('<svg viewBox="0 ')

    (whole, charts), (short, charts_with_details) = write(9), write(1)
    assert charts_with_details == charts
    assert "more chart" not in whole
    moved = sum(map(int, re.findall(r"The details have (\d+) more chart", short)))
    assert moved == whole.count('<svg viewBox="0 ') - short.count('<svg viewBox="0 ') > 0


def test_a_comment_says_that_it_lacks_its_details() -> None:
    report = Trial(a_plan(seeds=6)).run(SyntheticBackend())
    whole = markdown_of(report)
    assert "no room" not in whole
    for limit in len(whole.encode()) - 1, 200:
        text = markdown_of(report, limit)
        assert (text.endswith("--html writes the rest.\n"), len(text.encode()) <= limit) == (True, True)


# Failed runs


def test_the_reports_on_a_crashed_plugin_are_headed_failed(tmp_path: Path) -> None:
    plugin = tmp_path / "crash.py"
    plugin.write_text("from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_score(node):\n    return 1 / 0\n")
    files = [f"--{kind}={tmp_path / kind}" for kind in ("html", "markdown", "junit", "json", "paper")]
    for workloads in [SERVICES], [SERVICES, f"{SERVICES},memory=1GiB"]:
        flags = [f"--candidate-plugin={plugin}", "--cluster=4x8cpu/64GiB", *(f"--workload={one}" for one in workloads)]
        result = run_command([*AB, *flags, *files, "-o", "wide"])
        html, markdown, junit = ((tmp_path / kind).read_text() for kind in ("html", "markdown", "junit"))
        assert (result.code, result.lines[-1].split()[:2]) == (7, ["verdict:", "failed"])
        assert re.search('<h1>.*: <span class="verdict failed">failed', html)
        assert re.search("(?m)^#+ ❌ .*: failed$", markdown)
        assert {one.get("value") for one in fromstring(junit).iterfind(".//*[@name='verdict']")} == {"failed"}
        for text in result.out, html.partition("<body>")[2], markdown, junit:
            assert not re.findall(".{0,40}(?:inconclusive|interval).{0,40}", text)
        assert "inconclusive" not in (tmp_path / "paper/table.tex").read_text()
        assert '"verdict": "inconclusive"' in (tmp_path / "json").read_text()


@pytest.mark.parametrize(("factor", "verdict"), [(1, "failed"), (2, "worse")])
def test_one_failed_seed_keeps_the_intervals_of_the_others(factor: int, verdict: str) -> None:
    def change(seed: int, metrics: dict[str, float]) -> dict[str, float] | FailedRun:
        waits = factor * metrics["pending_seconds_p99"]
        return FailedRun(error="no") if seed == 3 else {**metrics, "pending_seconds_p99": waits}

    text = markdown_of(Trial(a_plan(seeds=12)).run(SyntheticBackend(change)))
    assert (f"new against old: {verdict}\n" in text, "confidence intervals" in text) == (True, True)


# Heat maps


def find_outages(result: RunResult) -> list[tuple[str, float]]:
    """Return the node and the second at which each outage begins in the picture. It must be wide enough to see."""
    [chart] = placement_charts({"arm": result}, "tasks").charts
    assert "node is unavailable" in [mark.label for mark in chart.marks]
    seconds = chart.x.last * run_charts.time_scale(result).seconds
    found = []
    for row, name in chart.y.ticks.items():
        is_out = (chart.image[row] == tuple(bytes.fromhex(OUTAGE_COLOUR[1:]))).all(axis=1)
        starts, ends = np.flatnonzero(np.diff(is_out, prepend=False, append=False)).reshape(-1, 2).T
        assert all(ends - starts > len(is_out) / 100)
        found += [(name, start / len(is_out) * seconds) for start in starts]
    return found


def test_a_heat_map_has_the_failures_that_no_manager_notices(tmp_path: Path) -> None:
    events = (100, "a", "stop"), (102, "a", "start"), (2000, "b", "stop"), (2300, "b", "start"), (3600, "a", "stop")
    trace = {
        "format": "swarmlab-trace",
        "version": 1,
        "name": "outages",
        "machines": [{"name": name, "cpus": 4, "memory": 4000} for name in "ab"],
        "events": [{"at": at * 10**9, "machine": name, "event": event} for at, name, event in events],
        "kinds": [{"name": "web", "cpus": 1, "memory": 1000, "service": True}],
        "tasks": {"at": [0, 0], "kind": [0, 0], "lifetime": [-1, -1], "batch": [0, 0]},
    }
    (tmp_path / "trace.json").write_text(json.dumps(trace))
    found = find_outages(simulate(Run(workload=str(tmp_path / "trace.json"), strategy="spread", samples=True)))
    # The last one ends with the run, so it is widened to the left.
    assert found == [(name, pytest.approx(at, abs=10)) for name, at in (("a", 100), ("a", 3560), ("b", 2000))]


@pytest.mark.parametrize("has_outage", [False, True])
def test_the_outage_of_a_single_arm_has_a_legend_and_a_note(has_outage: bool) -> None:
    calm = replace(a_result(10), heat=((0, 1),), heat_nodes=("w1",))
    other = replace(calm, outages=(MachineOutage("w1", 2, 3),)) if has_outage else calm
    page = "".join(html_report._placements({"calm": calm, "other": other}, 1))
    assert ("node is unavailable" in page, "drawn wider" in page) == (has_outage, has_outage)


def test_a_scenario_has_its_outages_too() -> None:
    [outage] = simulate(Run(workload=REJOIN, strategy="spread", samples=True)).outages
    assert outage.node == "w4"


def test_a_node_has_many_rows_of_pixels_so_that_smoothing_does_not_blur_it() -> None:
    [chart] = placement_charts({"arm": replace(a_result(10), heat=((0, 1), (2, 0), (1, 1)))}, "tasks").charts
    [data] = re.findall('base64,([^"]*)', to_html(ChartGrid([chart], 2.4)))
    pixels = np.array(Image.open(io.BytesIO(base64.b64decode(data))))
    assert len(pixels) >= 400
    assert (pixels == chart.image.repeat(len(pixels) // 3, axis=0)).all()


# Phones


def test_a_shadow_marks_the_edge_beyond_which_a_table_goes_on() -> None:
    def find_shadows(cells: int, scroll: int) -> list[bool]:
        page.set_content(html_report.to_document("", [f"<div class=table><table><tr>{'<td><br>wide cell' * cells}"]))
        table = page.locator(".table")
        table.evaluate(f"table => table.scrollLeft = {scroll}")
        row = np.array(Image.open(io.BytesIO(table.screenshot())).convert("L"), int)[4]
        return [abs(row[edge] - row[100]) > 60 for edge in (1, -2)]

    with open_browser(width=360) as page:
        for scheme in "light", "dark":
            page.emulate_media(color_scheme=scheme)
            found = [find_shadows(2, 0), find_shadows(9, 0), find_shadows(9, 1000)]
            assert found == [[False, False], [False, True], [True, False]]


def test_a_tap_shows_all_details_of_a_job(queue_runs) -> None:
    with start_browser() as browser:
        page = browser.new_page(viewport={"width": 360, "height": 720}, has_touch=True, is_mobile=True)
        page.set_content(html_report.jobs_html({"fcfs": queue_runs["a"][1]}))
        top = page.locator("canvas").bounding_box()["y"]
        page.locator("canvas").tap(position={"x": 180, "y": 210})
        assert re.fullmatch(r"job .*: waited .*, ran .*", page.inner_text("output"))
        box = page.locator("output").bounding_box()
        assert (box["x"] + box["width"] <= 360, page.locator("canvas").bounding_box()["y"]) == (True, top)
