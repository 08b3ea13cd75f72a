"""Reports in Markdown, JUnit XML and HTML."""

import re
import sys
from html.parser import HTMLParser
from pathlib import Path
from xml.etree.ElementTree import fromstring

import pytest
from laboratory.synthetic_runs import DEFAULT, SyntheticBackend, a_plan
from msgspec.structs import replace
from support.browser import open_browser

from swarmlab.laboratory.ab.comparison import ComparisonRules
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialPlan, TrialReport
from swarmlab.laboratory.experiment.meters.scene_observer import MAX_NODES
from swarmlab.laboratory.experiment.runs import Arm, FailedRun, Run, RunResult, name_arms
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports import run_scenes
from swarmlab.laboratory.reports.html_report import html_report
from swarmlab.laboratory.reports.junit import junit_report
from swarmlab.laboratory.reports.markdown import LIMIT, MARKER, markdown_of
from swarmlab.laboratory.reports.run_scenes import trial_scene
from swarmlab.serving.page import Scene


def _trial(rules: ComparisonRules = DEFAULT) -> tuple[Trial, TrialReport]:
    """Run a trial whose candidate has twice the moves and waits, and fails at seed 3."""

    def change(seed: int, metrics: dict[str, float]) -> dict[str, float] | FailedRun:
        if seed == 3:
            return FailedRun(error="ValueError: <b>`no` | room</b> @somebody")
        return {**metrics, **{name: 2 * metrics[name] for name in ("moves", "pending_seconds_p99")}}

    trial = Trial(a_plan(seeds=12, rules=rules))
    return trial, replace(trial.run(SyntheticBackend(change)), command="swarmlab ab ...", version="1")


def test_markdown_report() -> None:
    text = markdown_of(_trial()[1])
    assert text.startswith(f"{MARKER}\n### ❌ new against old: worse\n")
    [row] = [line for line in text.splitlines() if line.startswith(r"| pending\_seconds\_p99 |")]
    assert row.endswith("| ❌ worse |")
    assert "* new at seed 3: `ValueError: <b>'no' | room</b> @somebody`" in text


def test_markdown_report_fits_into_a_comment() -> None:
    """The report has forty candidates with long names, and failures with long messages."""
    _, report = _trial()
    [comparison] = report.comparisons
    many = tuple(replace(comparison, candidate=f"{'long ' * 50}{number}") for number in range(40))
    failures = tuple(replace(report.failures[0], seed=seed, error="x" * 5000) for seed in range(500))
    text = markdown_of(replace(report, comparisons=many, failures=failures))
    assert text.startswith(MARKER)
    assert 10_000 < len(text.encode()) <= LIMIT
    assert len(markdown_of(report, 1000).encode()) <= 1000


def test_junit_report() -> None:
    [suite] = fromstring(junit_report(_trial()[1]))
    assert (suite.get("name"), suite.get("tests"), suite.get("failures"), suite.get("errors")) == (
        "new against old",
        "2",
        "1",
        "1",
    )
    [failed] = [case for case in suite if case.find("failure") is not None]
    assert failed.get("name") == "pending_seconds_p99"
    rules = ComparisonRules(gates=(parse_gate("moves <= +150%"), parse_gate("moves <= +50%")))
    [suite] = fromstring(junit_report(_trial(rules)[1]))
    assert [case.get("name") for case in suite.iter("testcase") if case.find("failure") is not None] == [
        "moves <= +50%"
    ]


def test_the_heading_says_that_thresholds_passed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    trial = Trial(a_plan(seeds=6, rules=ComparisonRules(gates=(parse_gate("moves <= +150%"),))))
    report = trial.run(SyntheticBackend(lambda _, metrics: metrics))
    assert report.verdict == "same"
    assert re.search(r"(?m)^### .*: passed$", markdown_of(report))
    assert ": passed</title>" in html_report(report, {arm.name: trial.outcomes(arm.name) for arm in report.plan.arms})


class _TagCollector(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.references: list[str] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.references += [value or "" for name, value in attrs if name in ("src", "href", "xlink:href", "data")]


def test_html_report_has_no_external_references() -> None:
    """All plots are embedded."""
    trial, report = _trial()
    text = html_report(report, {arm.name: trial.outcomes(arm.name) for arm in report.plan.arms})
    reader = _TagCollector()
    reader.feed(text)
    assert text.count("<div class=plot>") == 5
    assert all(refers.startswith(("#", "data:image/png;base64,")) for refers in reader.references)
    assert not re.findall(r"https?://|@import|url\((?!#)", text)
    assert "&lt;b&gt;`no` | room&lt;/b&gt;" in text
    assert "var(--ink)" in text


def _run_once(cluster: str, workload: str, *strategies: str) -> tuple[TrialReport, dict[str, dict[int, RunResult]]]:
    """Return the report about one seed, and the results."""
    plan = TrialPlan(
        arms=name_arms(Arm(strategy=name) for name in strategies),
        setting=Run(cluster=cluster, workload=workload, strategy=""),
        seeds=1,
    )
    trial = Trial(plan)
    for arm in plan.arms:
        trial.results[arm.name][1] = simulate(arm.run(plan.setting, 1))
    return trial.report(), {arm.name: trial.outcomes(arm.name) for arm in plan.arms}


def test_html_report_plays_a_seed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The page begins with the verdict and both strategies; it asks for no other file, and names stay text."""
    monkeypatch.setitem(sys.modules, "matplotlib", None)  # The picture needs none.
    name = "<b>it's</b></script>\"&amp;"
    report, outcomes = _run_once("2x4cpu/8GiB", "poisson:rate=1/s,tasks=4,cpu=1", "spread", "binpack")
    scene = trial_scene(report, outcomes)
    assert isinstance(scene, Scene)
    assert [len({change.to for change in panel.changes if change.to}) for panel in scene.panels] == [2, 1]
    assert {change.slot for change in scene.panels[0].changes} == {f"task-1cpu-2GiB.{number}" for number in range(1, 5)}
    left, right = (replace(one, nodes=[replace(node, name=name) for node in one.nodes]) for one in scene.panels)
    scene = replace(scene, panels=(left, replace(right, strategy=name)))
    (tmp_path / "report.html").write_text(html_report(report, outcomes, scene))
    requests: list[str] = []
    with open_browser() as page:
        page.on("request", lambda request: requests.append(request.url))
        page.goto(f"file://{tmp_path}/report.html")
        frame = page.frame_locator("iframe")
        frame.locator("#seek").press("End")  # It plays by itself.
        assert page.inner_text("h1 + p") == report.comparisons[0].summary
        assert frame.locator("h1").inner_text() == "Two strategies, side by side."
        assert frame.locator("h2 code").all_inner_texts() == ["spread", name]
        assert frame.locator("h2").last.inner_text().endswith("4 tasks running on 1 of 2 nodes.")
        assert frame.locator("h2 b, .name b").count() == 0
        [chart, *_] = scene.charts
        assert chart.metric in [effect.metric for effect in report.comparisons[0].judged]
        assert frame.locator(".legend code").first.inner_text() == chart.metric
        frame.locator(".task").first.click()
        assert frame.locator("#details h3").inner_text() == "task-1cpu-2GiB.1"
        assert page.locator("iframe").get_attribute("title") == f"spread and {name}"
    assert [url for url in requests if not url.startswith(("data:", "about:"))] == [f"file://{tmp_path}/report.html"]


def test_a_chart_ends_at_the_judged_value() -> None:
    """A result has no series of waiting times, so the repeated run records them."""
    _, outcomes = _run_once("1x4cpu/8GiB", "poisson:rate=1/s,tasks=9,cpu=1,lifetime=endless", "spread", "binpack")
    result = outcomes["spread"][1]
    judged = ["unmet", "pending_seconds_p99", "pending_seconds_p50", "unplaced"]
    waits, unplaced = run_scenes.record_runs({"spread": result}, judged).charts
    assert (waits.title, waits.unit) == ("p99 pending time", " s")
    assert waits.lines[0][-1][1] == pytest.approx(result.metrics["pending_seconds_p99"], rel=1e-3)
    assert unplaced.lines[0][-1][1] == pytest.approx(100 * result.metrics["unplaced"], rel=1e-3) != 0
    [level] = run_scenes.record_runs({"spread": result}, ["compaction"]).charts
    assert level.title == "compaction, of the whole run"
    assert level.lines == (((0, pytest.approx(100 * result.metrics["compaction"], rel=1e-3)),),)


def test_html_report_says_why_it_has_no_picture() -> None:
    """A cluster is too large, or the results are those of another run."""
    report, outcomes = _run_once(f"{MAX_NODES + 1}x4cpu/8GiB", "poisson:rate=1/s,tasks=1,cpu=1", "spread", "binpack")
    reason = trial_scene(report, outcomes)
    assert reason == "the web UI plays runs with at most 1,000 nodes, and this one has 1,001"
    assert f"There is no playback of a run: {reason}." in html_report(report, outcomes, reason)


def test_a_scenario_is_played(monkeypatch: pytest.MonkeyPatch) -> None:
    """The picture tells what each strategy made of its failure, unless that takes too many changes."""
    report, outcomes = _run_once("", "examples/scenarios/rejoin.yml", "spread", "rebalance")
    scene = trial_scene(report, outcomes)
    assert isinstance(scene, Scene)
    assert [sum(change.moved for change in panel.changes) for panel in scene.panels] == [0, 2]
    monkeypatch.setattr("swarmlab.laboratory.experiment.meters.scene_observer.MAX_CHANGES", 5)
    assert trial_scene(report, outcomes) == "the web UI plays at most 5 changes, and this run begins with more"


def test_arms_get_unique_names() -> None:
    arms = name_arms(
        [
            Arm(strategy="spread", parameters={"x": "1"}),
            Arm(strategy="spread", parameters={"x": "1", "weight": "2"}),
            Arm(strategy="./mine.py:Mine", parameters={"x": "1"}),
            Arm(strategy="spread", parameters={"x": "1"}, ref="main"),
            Arm(strategy="spread", parameters={"x": "1"}),
        ]
    )
    assert [arm.name for arm in arms] == ["spread", "spread weight=2", "Mine", "spread@main", "spread (2)"]


def test_arms_that_differ_in_plugins_keep_the_names_that_scripts_read() -> None:
    plugins = [("power",), ("power", "sleep"), ("./own/spare.py", "power", "speed")]
    arms = name_arms(Arm(strategy="spread", plugins=own) for own in plugins)
    assert [arm.name for arm in arms] == ["spread", "spread (2)", "spread (3)"]


def test_readers_get_the_declared_name_of_a_strategy_unless_it_is_ambiguous() -> None:
    declared = {"./a.py:MostFree": "most-free", "./b.py:Base": "mine", "./b.py:Derived": "mine", "./c.py": "mover"}
    arms = [Arm(strategy=spec) for spec in list(declared)[:3]]
    arms += [replace(arms[0], ref="main"), replace(arms[0], rebalance="./c.py")]
    assert [(arm.name, arm.label) for arm in name_arms(arms, (), declared)] == [
        ("MostFree", "most-free"),
        ("Base", "Base"),
        ("Derived", "Derived"),
        ("MostFree@main", "most-free@main"),
        ("MostFree + c", "most-free + mover"),
    ]
