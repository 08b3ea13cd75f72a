"""Steps, marks and the pointer, on small scenes."""

from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from page_geometry import find_layout_faults, look_at_rest, play_and_pause
from simulated_feed import SimulatedFeed
from support.browser import open_page, start_browser

from swarmlab.serving.page import Scene, StrategyPanel, page_html
from swarmlab.serving.page.scene import PageNode, PageService, SlotChange
from swarmlab.sim.scenarios.scenes import STORY, record_scene

SCENARIO = {
    "description": "A test.",
    "strategies": ["spread"],
    "nodes": [{"name": "w", "count": 2}],
    "services": {"web": {"replicas": 2}},
    "until": "10s",
}
LIST_STEPS = """async ([isLive, changes]) => {
    const { StepFinder } = await import("page/scene/steps.js")
    const steps = new StepFinder(isLive)
    for (const change of changes) steps.add([], [[{ slot: "web.1", ...change }]])
    return steps.list()
}"""
#: A task fails and restarts every ten seconds.
CRASH_LOOP = [{"at": at, "restarts": True} if at % 10 else {"at": at, "stays": True} for at in range(10, 50, 5)]


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


@pytest.fixture(scope="module")
def story(browser: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    path = tmp_path_factory.mktemp("story") / "page.html"
    path.write_text(page_html(record_scene(STORY, ("spread", "rebalance", "binpack"))))
    with open_page(browser) as page:
        page.goto(path.as_uri())
        page.wait_for_selector(".arm")
        yield page


@pytest.mark.parametrize(
    ("is_live", "changes", "steps"),
    [
        pytest.param(False, [{"at": 5}, {"at": 5.5}, {"at": 20}], [6.5, 21], id="brief state"),
        pytest.param(False, [{"at": 1.1}, {"at": 2.1}], [3.1], id="exactly a second"),
        pytest.param(False, [{"at": 20}, {"at": 5}], [6, 21], id="late news"),
        pytest.param(True, [{"at": 5}, {"at": 20}], [6], id="the present"),
        pytest.param(False, [{"at": at} for at in range(70)], [30, 61, 70], id="no rest"),
        pytest.param(True, [*CRASH_LOOP, {"at": 50}, {"at": 200}], [11, 16, 21, 51], id="live crash loop"),
        pytest.param(True, [*CRASH_LOOP, {"at": 200, "restarts": True}], [11, 16, 21], id="later restart"),
        pytest.param(False, CRASH_LOOP, list(range(11, 51, 5)), id="saved crash loop"),
    ],
)
def test_steps(story: Any, is_live: bool, changes: list[dict[str, Any]], steps: list[float]) -> None:
    assert story.evaluate(LIST_STEPS, [is_live, changes]) == steps


def test_another_strategy_keeps_the_end(story: Any) -> None:
    story.emulate_media(reduced_motion="no-preference")
    story.press("#seek", "End")
    end = story.inner_text("#clock")
    story.get_by_label("Strategy on the right").select_option("binpack")
    assert (story.inner_text("#clock"), story.get_attribute("#play", "aria-label")) == (end, "Play")


def test_a_reload_keeps_the_theme(story: Any) -> None:
    story.click("#theme")
    story.reload()
    story.wait_for_selector(".arm")
    assert story.get_attribute("html", "data-theme") == "dark"


def test_the_theme_is_that_of_the_system_until_one_is_chosen(browser: Any, tmp_path: Path) -> None:
    with open_page(browser) as page:
        SimulatedFeed(SCENARIO, tmp_path, 0).open(page)
        page.emulate_media(color_scheme="dark")
        page.wait_for_selector("html[data-theme=dark]")
        page.click("#theme")
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            page.evaluate("new Promise(requestAnimationFrame)")
        assert page.get_attribute("html", "data-theme") == "light"


@pytest.mark.parametrize(
    ("events", "label"),
    [
        ([{"kill": "w1"}, {"drain": "w2"}], "w1 lost"),
        ([{"drain": "w2"}, {"update": {"web": {"replicas": 2, "image": "new"}}}], "w2 drained"),
    ],
)
def test_the_gravest_event_gets_the_label(browser: Any, tmp_path: Path, events: list[Any], label: str) -> None:
    timed = [{"at": f"{minute}m", **event} for minute, event in enumerate(events, 1)]
    with open_page(browser, 320, 568) as page:
        SimulatedFeed(SCENARIO | {"events": timed, "until": "3m"}, tmp_path, 0).open(page, at_the_end=True)
        page.add_style_tag(content="footer { --names: 130px }")
        page.evaluate("dispatchEvent(new Event('resize'))")
        assert page.locator(".mark").all_inner_texts() == [label]


def test_the_picture_stays_in_place_while_services_fail_and_vanish(browser: Any, tmp_path: Path) -> None:
    services = {f"service-number-{number}": {"replicas": 1} for number in range(9)}
    events = [{"at": "1m", "stop": "w1"}, {"at": "2m", "stop": "w2"}]
    events += [{"at": "3m", "scale": dict.fromkeys(services, 0)}]
    with open_page(browser, 1280, 720) as page:
        scenario = SCENARIO | {"services": services, "events": events, "until": "4m"}
        SimulatedFeed(scenario, tmp_path, 0).open(page, at_the_end=True)
        tops = [page.locator(".stage").bounding_box()["y"]]
        while page.get_attribute("#back", "aria-disabled") == "false":
            page.click("#back")
            tops.append(page.locator(".stage").bounding_box()["y"])
    assert len(tops) > 3
    assert len(set(tops)) == 1


def test_a_phone_shows_the_time_line_above_its_controls(browser: Any, tmp_path: Path) -> None:
    scenario = SCENARIO | {"nodes": [{"name": "w", "count": 4}], "services": {"web": {"replicas": 12}}}
    with open_page(browser, 360, 720) as page:
        events = [{"at": "5s", "drain": "w4"}]
        SimulatedFeed(scenario | {"events": events}, tmp_path, 0).open(page, at_the_end=True)
        time_line, controls = page.locator("#time").bounding_box(), page.locator("#controls").bounding_box()
        assert time_line["y"] + time_line["height"] <= controls["y"]


def test_pending_tasks_have_names_and_do_not_overlap(browser: Any, tmp_path: Path) -> None:
    with open_page(browser, 1024, 650) as page:
        scenario = SCENARIO | {"services": {"huge": {"replicas": 16, "cpus": 900}}}
        SimulatedFeed(scenario, tmp_path, 0).open(page, at_the_end=True)
        boxes = sorted((task.bounding_box() for task in page.locator(".task").all()), key=lambda box: box["x"])
        assert page.locator(".task b:visible").all_inner_texts() == ["huge"] * 16
        assert all(left["x"] + left["width"] <= right["x"] for left, right in pairwise(boxes))


def test_the_first_of_many_outages_is_marked(browser: Any, tmp_path: Path) -> None:
    events = [{"at": f"{minute}m", ("start", "stop")[minute % 2]: "w2"} for minute in range(1, 121)]
    with open_page(browser, width=1900) as page:
        SimulatedFeed(SCENARIO | {"events": events, "until": "122m"}, tmp_path, 0).open(page, at_the_end=True)
        assert page.locator(".top i").count() >= 120
        assert page.locator(".outage").count() == 60
        page.set_viewport_size({"width": 320, "height": 568})
        page.wait_for_function("document.querySelectorAll('.top i').length < 60")
        assert page.locator(".outage").count() < 30


def test_a_pause_closes_the_gap_below_a_task_that_has_not_set_out(browser: Any, tmp_path: Path) -> None:
    """Many tasks set out for w1, one after the other. The task at its bottom leaves, and one more arrives."""
    changes = [SlotChange(at=5, slot=f"web.{number}", to="w1") for number in range(2, 12)]
    changes += SlotChange(at=5.01, slot="web.1", to="w2"), SlotChange(at=5.02, slot="web.12", to="w1")
    nodes, services = [PageNode(id=name, name=name) for name in ("w1", "w2")], [PageService(name="web")]
    panel = StrategyPanel(strategy="spread", nodes=nodes, services=services, start={"w1": ["web.1"]}, changes=changes)
    (tmp_path / "page.html").write_text(page_html(Scene(panels=[panel], end=10)))
    with open_page(browser, reduced_motion="no-preference") as page:
        page.goto((tmp_path / "page.html").as_uri())
        page.wait_for_selector(".arm")
        assert find_layout_faults(play_and_pause(page, [share / 30 for share in range(15)])) == []


def test_the_demo_says_that_it_cannot_be_loaded(browser: Any, tmp_path: Path) -> None:
    with open_page(browser) as page:
        SimulatedFeed(SCENARIO, tmp_path, 0).open(page, at_the_end=True)
        page.evaluate("() => { window.fetch = () => Promise.reject(new TypeError('Failed to fetch')) }")
        page.click("text=Rejoin demo")
        page.wait_for_selector("#failure:has-text('The demo could not be loaded')")
        assert page.get_attribute("text=Live cluster", "aria-pressed") == "true"


@pytest.mark.parametrize(("width", "height"), [(1024, 650), (320, 568)])
def test_a_task_forecasts_the_loss_of_its_node(browser: Any, tmp_path: Path, width: int, height: int) -> None:
    """The forecast is long, and moves the task away from the pointer. A click still opens the task."""
    forecast = {"unplaced": [{"service_name": "web", "tasks": 1, "reason": "no suitable node " * 40}]}
    with open_page(browser, width, height) as page:
        SimulatedFeed(SCENARIO, tmp_path, 0).open(page, at_the_end=True)
        page.route("**/page/loss/*", lambda route: route.fulfill(json=forecast))
        page.route("**/page/task/*", lambda route: route.fulfill(json=[]))
        node = look_at_rest(page).tasks[0].removeprefix("web.1 on ").removesuffix(": running")
        page.hover("[data-task='web.1']")
        page.wait_for_selector(f".plan:has-text('If {node} is lost')")
        plan, above = page.locator(".plan").bounding_box(), page.locator("#say").bounding_box()
        assert plan["y"] >= above["y"] + above["height"]
        page.mouse.down()
        page.mouse.up()
        assert page.inner_text("#details h3").endswith("web.1")
