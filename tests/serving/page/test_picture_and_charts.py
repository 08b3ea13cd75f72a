"""At each sample of a run, the picture's nodes give the values of the charts."""

import re
from collections.abc import Iterator
from pathlib import Path
from statistics import fmean, pstdev
from typing import Any

import pytest
from support.browser import PAGE_OBJECT, open_page, start_browser

from swarmlab import api
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports.run_scenes import record_runs
from swarmlab.serving.page import page_html

#: Whole CPUs on these nodes are whole percentages. Some outages end before the managers notice them.
WORKLOAD = (
    "services:count=5,replicas=choice:1:3:5,cpu=choice:1:2,memory=1GiB | machines:2x5cpu/64GiB+2x10cpu/64GiB"
    " | failures:mtbf=2m,mttr=20s,span=4m"
)
SCENARIO = """
nodes: [{name: w, count: 3, cpus: 10}]
until: 70s
services:
  web: {replicas: 4, cpus: 2}
  loop: {replicas: 2, cpus: 1, tasks: {run: 3s, exit-code: 1}}
  periodic: {replicas: 1, cpus: 1, tasks: {run: 4s, exit-code: 0}}
events: [{at: 10s, stop: w1}, {at: 40s, start: w1}, {at: 55s, drain: w2}]
"""
#: A scene has its times in milliseconds.
ROUNDING_SECONDS = 0.002
_READ = f"""async seconds => {{
    const page = {PAGE_OBJECT}
    const all = query => [...document.querySelectorAll(query)].filter(one => one.checkVisibility())
    const isInside = (square, crate) => {{
        const box = square.getBoundingClientRect(), x = box.x + box.width / 2, y = box.y + box.height / 2
        return crate.left < x && x < crate.right && crate.top < y && y < crate.bottom
    }}
    return seconds.map(at => {{
        page.goTo(page.view.scene.time.toPosition(at))
        const next = all(".ghost[data-next]"), replaced = next.map(one => one.dataset.next)
        const squares = all(".task:not([data-kind=failed], [data-kind=stopping])")
        const counted = [...squares.filter(one => !replaced.includes(one.dataset.task)), ...next]
        const count = node => counted.filter(square => isInside(square, node.getBoundingClientRect())).length
        return {{
            nodes: all(".node").map(node => [node.ariaLabel, count(node)]),
            // A failed task without a next one on a node stands for its pending replacement.
            pending: all(".task:is([data-kind=waits], [data-kind=failed])")
                .filter(one => !replaced.includes(one.dataset.task)).length,
            replaced,
            starting: all(".task[data-kind=starting]").map(one => one.dataset.task),
        }}
    }})
}}"""


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


def to_imbalance(values: list[int]) -> float:
    return pstdev(values) / fmean(values) if any(values) else 0.0


def compare(page: Any, result: RunResult, folder: Path) -> dict[float, dict[str, Any]]:
    """Compare the picture with each sample, and return {second: what it shows}."""
    scene = record_runs({"arm": result}, ["imbalance_cpu"])
    (folder / "page.html").write_text(page_html(scene))
    page.goto(f"file://{folder}/page.html")
    changes = [fact.at for fact in (*scene.panels[0].changes, *scene.panels[0].nodes)]
    samples = {
        at: place
        for place, at in enumerate(result.at)
        if scene.start < at < scene.end and all(abs(at - other) > ROUNDING_SECONDS for other in changes)
    }
    assert len(samples) > 200
    frames = dict(zip(samples, page.evaluate(_READ, list(samples)), strict=True))
    for at, frame in frames.items():
        nodes = [node for node in frame["nodes"] if not re.search(", (lost|drained|agentless),", node[0])]
        shown = {
            "imbalance_cpu": to_imbalance([int(re.findall(r"CPU (\d+)", label)[0]) for label, _ in nodes]),
            "imbalance_tasks": to_imbalance([tasks for _, tasks in nodes]),
            "waiting": frame["pending"],
        }
        assert shown == pytest.approx({name: result.series[name][samples[at]] for name in shown}), (at, frame)
    return frames


@pytest.mark.search(1)
def test_a_workload_with_failures_and_slow_moves(seed: int, browser: Any, tmp_path: Path) -> None:
    result = simulate(Run(workload=WORKLOAD, strategy="rebalance", seed=seed, move_time=api.seconds(4), scene=True))
    with open_page(browser) as page:
        compare(page, result, tmp_path)


@pytest.mark.long
def test_a_scenario_with_a_crash_loop_and_a_periodic_task(browser: Any, tmp_path: Path) -> None:
    (tmp_path / "scenario.yml").write_text(SCENARIO)
    result = simulate(Run(workload=str(tmp_path / "scenario.yml"), strategy="rebalance", seed=1, scene=True))
    with open_page(browser) as page:
        frames = compare(page, result, tmp_path)
        assert any(frame["replaced"] for frame in frames.values())
        waits = [at for at, frame in frames.items() if "periodic.1" in frame["starting"] and at > 6]
        page.evaluate(_READ, waits[:1])
        page.click("[data-task='periodic.1']")
        page.get_by_text(re.compile(r"Starting on w\d: exited with code 0; waiting for the restart delay")).wait_for()
