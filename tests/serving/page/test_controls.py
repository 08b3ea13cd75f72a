"""Keys and buttons of the web UI, its search and its names, on simulated clusters in a real browser."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest
from live_page import FAULTS, drawn_places, section
from support.browser import open_page, start_browser

from swarmlab.serving.page import page_html
from swarmlab.sim.scenarios.scenes import record_scene

#: The corner of each visible square.
CORNERS = "all => all.filter(one => !one.hidden).map(one => one.style.transform)"
#: The texts that do not fit into their element.
CLIPPED = "all => all.filter(one => one.scrollWidth > one.clientWidth).map(one => one.textContent)"
#: Twelve tasks take so long to set out that the last ones still fly when the next event begins.
TWO_DRAINS = """
nodes: [{name: w, count: 3}]
services: {web: {replicas: 36}}
events: [{at: 20s, drain: w1}, {at: 23s, drain: w2}]
"""


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


@contextmanager
def open_scenario(browser: Any, folder: Path, scenario: str, address: str = "", **options: Any) -> Iterator[Any]:
    """Yield the saved page of a scenario. `options` are those of `open_page`."""
    (folder / "scenario.yml").write_text(f"description: A test.\nstrategies: [spread]\nuntil: 60s\n{scenario}")
    (folder / "page.html").write_text(page_html(record_scene(folder / "scenario.yml")))
    with open_page(browser, **options) as page:
        page.goto(f"file://{folder}/page.html#{address}")
        page.wait_for_selector(".arm")
        yield page


@pytest.fixture(scope="module")
def blank(browser: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """A page from which to import modules."""
    with open_scenario(browser, tmp_path_factory.mktemp("blank"), "nodes: [{name: w}]\nservices: {web: {}}") as page:
        yield page


def test_a_step_ends_at_a_settled_picture(browser: Any, tmp_path: Path) -> None:
    """The keys need no focus, the buttons do the same, and the way back has the same pictures."""
    with open_scenario(browser, tmp_path, TWO_DRAINS, "u=0", reduced_motion="no-preference") as page:

        def look() -> dict[str, int]:
            corners = page.locator(".task").evaluate_all(CORNERS)
            assert (page.locator(".flies").count(), len(set(corners))) == (0, len(corners))
            return {node: count for (_, node), count in drawn_places(page).items()}

        assert page.get_attribute("#back", "aria-disabled") == "true"
        forward = []
        while page.get_attribute("#forward", "aria-disabled") == "false":
            page.keyboard.press("PageUp")
            forward.append(look())
        assert forward[-3:] == [{"w2": 18, "w3": 18}, {"w3": 36}, {"w3": 36}]
        page.click("#back")
        assert look() == {"w3": 36}
        page.click("#back")
        assert look() == {"w2": 18, "w3": 18}
        page.keyboard.press("PageDown")
        assert look() == {"w1": 12, "w2": 12, "w3": 12}
        page.click("#forward")
        assert look() == {"w2": 18, "w3": 18}
        # The slider shows tasks on their way only while it is held.
        cursor = page.locator("#now").bounding_box()
        page.mouse.move(cursor["x"], cursor["y"] + 10)
        page.mouse.down()
        page.mouse.move(cursor["x"] - 20, cursor["y"] + 10)
        assert page.locator(".flies").count() > 0
        page.mouse.up()
        assert look() == {"w2": 18, "w3": 18}
        page.click("#history")
        page.locator("#details li button").first.click()
        assert look() == {"w3": 36}


def test_search_says_what_it_leaves_out(browser: Any, tmp_path: Path) -> None:
    """The names differ only near their end, and each stays distinct from the others, also in a narrow window."""
    names = [f"prod_checkout-background-worker-{kind}-eu{zone}" for kind in ("high", "low") for zone in range(5)]
    services = "".join(f"\n  {name}: {{replicas: 2}}" for name in names)
    with open_scenario(browser, tmp_path, f"nodes: [{{name: w, count: 4}}]\nservices:{services}") as page:
        for width, listed in ((1400, 10), (420, 5)):
            page.set_viewport_size({"width": width, "height": 900})
            page.evaluate("dispatchEvent(new Event('resize'))")
            assert len(set(page.locator("#services b").all_inner_texts())) == listed
            page.fill("#find", "checkout")
            assert page.inner_text("#found p").startswith("Not listed: 5 more services, 12 more tasks. ")
            assert page.locator("#found button, #services b").evaluate_all(CLIPPED) == []
            assert page.evaluate(FAULTS) == []
            page.fill("#find", "low eu3")
            assert page.inner_text("#found p").startswith("2 tasks in the picture match. ")


def test_marks_of_events_keep_the_differences_of_names(browser: Any, tmp_path: Path) -> None:
    first, second = (f"production-worker-{zone}-of-the-shop-in-europe" for zone in ("east", "west"))
    scenario = f"nodes: [{{name: {first}}}, {{name: {second}}}]\nservices: {{web: {{}}}}\n"
    with open_scenario(browser, tmp_path, f"{scenario}events: [{{at: 20s, drain: {first}}}]") as page:
        assert page.locator(".mark").all_inner_texts() == ["production-wor…east… drained"]


def test_search_finds_a_finished_job(browser: Any, tmp_path: Path) -> None:
    scenario = "nodes: [{name: w, count: 2}]\nservices: {batch: {mode: replicated-job, replicas: 2, tasks: {run: 20s}}}"
    with open_scenario(browser, tmp_path, scenario) as page:
        page.fill("#find", "batch")
        service, *tasks = page.locator("#found button").all_inner_texts()
        assert service.startswith("service batch ")
        assert service.endswith(", no tasks at this time")
        assert [task.rpartition(" ")[2] for task in tasks] == ["ended", "ended"]
        page.locator("#found button").last.click()
        assert section(page, "Placement history").locator("li").count() == 1


def test_pending_tasks_of_the_map_can_be_opened(browser: Any, tmp_path: Path) -> None:
    scenario = "nodes: [{name: w, count: 151}]\nservices: {gpu: {replicas: 62, constraints: [node.labels.gpu==yes]}}"
    with open_scenario(browser, tmp_path, scenario) as page:
        page.click(".note button")
        assert page.inner_text("#details h4").startswith("Service gpu: no suitable node (")
        assert page.locator("#details .links > *").all_inner_texts()[-2:] == ["gpu.60", "and 2 more"]
        page.click("#details :text-is('gpu.7')")
        assert (page.inner_text("#details h3"), section(page, "State").inner_text()) == ("gpu.7", "State\n\nPending")


@pytest.mark.parametrize(
    ("names", "length", "shortened"),
    [
        (["payments-gateway", "search-indexer"], 9, ["payments…", "search-i…"]),
        (["shop-worker-high-eu", "shop-worker-low-eu"], 10, ["shop…high…", "shop-…low…"]),
        (["worker-of-shop-1", "worker-of-shop-12"], 9, ["worker-…1", "worker…12"]),
        (
            ["eu-long-long-a", "eu-long-long-b", "us-long-long-a", "us-long-long-b"],
            6,
            ["eu-l…a", "eu-l…b", "us-l…a", "us-l…b"],
        ),
    ],
)
def test_names_keep_their_differences(blank: Any, names: list[str], length: int, shortened: list[str]) -> None:
    script = """async ([names, length]) => {
        const { shortenAmong } = await import("page/basics/names.js")
        return names.map(name => shortenAmong(name, names, length))
    }"""
    assert blank.evaluate(script, [names, length]) == shortened


@pytest.mark.parametrize(
    ("names", "side", "labels"),
    [
        (["task-08", "task-09"], 30, ["t…08", "t…09"]),
        (["cadvisor", "prometheus", "node-exporter"], 52, ["cadvis…", "promet…", "node-exporter"]),
    ],
)
def test_a_square_marks_where_a_word_is_cut(blank: Any, names: list[str], side: int, labels: list[str]) -> None:
    script = """async ([names, side]) => {
        const { SquareLabels } = await import("page/pictures/crate_elements.js")
        const services = new Map(names.map(name => [name, { name }]))
        const labels = new SquareLabels({ services, service: name => services.get(name) }, [], side)
        return names.map(name => labels.ofService(name).text)
    }"""
    assert blank.evaluate(script, [names, side]) == labels


def test_the_outlines_of_lost_tasks_have_labels_that_fit_and_differ(browser: Any, tmp_path: Path) -> None:
    scenario = """
        nodes: [{name: a}, {name: b}]
        services: {monitoring-exporter-of-disks: {replicas: 4}, monitoring-exporter-of-links: {replicas: 4}}
        events: [{at: 10s, stop: b}]
    """
    with open_scenario(browser, tmp_path, dedent(scenario)) as page:
        labels = page.locator(".ghost span")
        assert len(set(labels.all_text_contents())) == 4
        assert labels.evaluate_all("spans => spans.every(span => span.scrollWidth <= span.clientWidth)")
