"""The table and the charts at the top of an HTML report, and the counts below its playback."""

import json
import re
from pathlib import Path

import pytest
from support.browser import open_browser
from support.command_line import run_command

from swarmlab import api
from swarmlab.control_plane.virtual.proof_counts import ProofCounter
from swarmlab.laboratory.experiment.meters import measures
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports import html_report
from swarmlab.laboratory.reports.metric_definitions import define_metric
from swarmlab.laboratory.reports.run_scenes import record_runs, scenario_scene
from swarmlab.laboratory.reports.scene_charts import scene_charts
from swarmlab.plugin import NOT_SEARCHED
from swarmlab.serving.page import Scene, StrategyPanel

REJOIN = str(Path(__file__).parents[3] / "examples/scenarios/rejoin.yml")
SERVICES = "services:count=3,replicas=3,cpu=choice:1:2 | machines:3x16cpu/64GiB"
FLAGS = ("-q", "--seeds=6", "--jobs=1", "--no-cache", "--report-only")


@pytest.mark.long
def test_the_table_marks_losses_and_a_narrow_window_has_all_heat_maps(tmp_path: Path) -> None:
    arms = "--candidate=binpack", "--candidate=rebalance"
    files = f"--html={tmp_path}/page.html", f"--json={tmp_path}/json"
    assert run_command(["ab", *FLAGS, *arms, "--workload", SERVICES, *files]).code == 0
    effects = json.loads((tmp_path / "json").read_text())["comparisons"][0]["effects"]
    losses = {measures.metric_info(one["metric"]).text for one in effects if one.get("verdict") == "worse"}
    with open_browser(width=420) as page:
        page.goto(f"file://{tmp_path}/page.html")
        rows = page.locator(".overview tr:has(td.name)").evaluate_all(
            "all => all.map(row => [row.cells[0], row.cells[2], row.nextSibling].map(one => one.textContent))"
        )
        marked = {title for title, cell, _ in rows if "worse" in cell}
        assert marked == losses & {title for title, _, _ in rows} >= {"node failure exposure"}
        definitions = {title: definition for title, _, definition in rows}
        assert definitions["packing density"].endswith("nodes in use, for the fullest resource; higher is better")
        assert "(worse): this metric is no part of the candidate's verdict." in page.inner_text("body")
        edges = page.locator(".plot image:visible").evaluate_all(
            "all => all.map(one => one.getBoundingClientRect().right)"
        )
        assert (len(edges), max(edges) < 420) == (3, True)


def test_each_built_in_metric_has_a_definition() -> None:
    custom = "custom metric of a plugin"
    assert [name for name in measures._METRICS if custom in define_metric(name, measures.metric_info(name))] == []
    assert define_metric("boots", measures.metric_info("boots", "higher")) == f"{custom}; higher is better"
    assert define_metric("nodes_used", measures.metric_info("nodes_used")) == "mean number of nodes with tasks"


def test_an_untested_plugin_gets_no_empty_chart(tmp_path: Path) -> None:
    plugin = tmp_path / "idle.py"
    plugin.write_text("from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_filter(nodes):\n    return None\n")
    words = [f"--candidate-plugin={plugin}", "--workload", SERVICES, f"--html={tmp_path}/page"]
    assert "idle was not tested" in run_command(["ab", *FLAGS, *words]).out
    sections = re.findall("<h2>(.*?)</h2>", (tmp_path / "page").read_text().partition("<details>")[0])
    assert sections == ["Tasks on each node"]
    series = {"unplaced": [(0, 0), (1, 0)], "waiting": [(0, 0), (1, 2)]}
    assert [chart.metric for chart in scene_charts([series], ["unplaced"])] == ["waiting"]


@pytest.mark.parametrize("workload", [REJOIN, f"{SERVICES} | failures:mtbf=20m,mttr=2m,span=1h"])
@pytest.mark.parametrize("is_warm", [False, True])
def test_the_counts_of_a_playback_end_at_those_of_the_table(workload: str, is_warm: bool) -> None:
    warmup = api.seconds(is_warm * (45 if workload == REJOIN else 1800))
    result = simulate(Run(workload=workload, strategy="rebalance", seed=1, warmup=warmup, scene=True))
    counts = {name: result.metrics[name] for name in ("moves", "restarts") if result.metrics[name]}
    charts = record_runs({"arm": result}, list(counts)).charts
    assert {chart.metric: chart.lines[0][-1][1] for chart in charts} == counts != {}


def test_the_page_of_a_scenario_has_no_other_restart_count_than_its_summary() -> None:
    """The summary leaves out the tasks of a lost node, and the metric does not."""
    result = simulate(Run(workload=REJOIN, strategy="spread", scene=True))
    assert "restarts:      0" in run_command(["sim", "run", "--scenario", REJOIN, "--strategy", "spread"]).lines
    assert result.metrics["restarts"] > 0
    assert "restarts" not in [chart.metric for chart in scenario_scene([result]).charts]


def test_the_proofs_of_a_run_are_a_sentence() -> None:
    proofs = ProofCounter()
    assert proofs.to_sentence() == ""
    for goal, outcome in (("balance", "optimal"), ("balance", "better"), (NOT_SEARCHED, "greedy")):
        proofs.on_record("proof", {"goal": goal, "outcome": outcome})
    wanted = "The solver proved 1 of 3 placement plans optimal; it improved 1 without a proof and did not search 1"
    assert proofs.to_sentence() == wanted


@pytest.mark.parametrize(("arms", "has_menus"), [("ab", False), ("abc", True)])
def test_only_a_playback_of_more_than_two_arms_mentions_its_menus(arms: str, has_menus: bool) -> None:
    scene = Scene(panels=[StrategyPanel(strategy=name) for name in arms], end=1.0)
    assert ("The menu above each side" in html_report._picture(scene)) == has_menus
