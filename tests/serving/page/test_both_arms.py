"""Search, chips and details answer for both arms of a page."""

from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace
from support.browser import open_page, start_browser

from swarmlab.serving.page import Scene, StrategyPanel, page_html
from swarmlab.serving.page.scene import PageNode, PageService, SlotChange
from swarmlab.serving.page.service_troubles import ServiceTrouble

NO_ROOM = "no suitable node (insufficient resources on 2 nodes)"
#: All tasks run on the left. On the right, web.2 is on another node, and the only task of train is pending.
LEFT = StrategyPanel(
    strategy="spread",
    nodes=[PageNode(id=name, name=name) for name in ("w1", "w2")],
    services=[PageService(name="web", label_names=("team",)), PageService(name="train", generic={"gpu": 2})],
    start={"w1": ["web.1", "web.2", "train.1"]},
)
RIGHT = replace(
    LEFT,
    strategy="binpack",
    start={"w1": ["web.1"], "w2": ["web.2"]},
    changes=[SlotChange(at=1, slot="train.1", why=NO_ROOM, cpus=1_500_000_000, memory=2**31)],
    troubles=[ServiceTrouble(at=2, service="train", say="train.1 is pending", wanted=1, severe=True)],
)


@pytest.fixture(scope="module")
def opened() -> Iterator[Any]:
    with start_browser() as browser, open_page(browser) as page:
        yield page


@pytest.fixture
def page(opened: Any, tmp_path: Any) -> Any:
    (tmp_path / "page.html").write_text(page_html(Scene(panels=[LEFT, RIGHT], end=10)))
    opened.goto(f"file://{tmp_path}/page.html")
    return opened


def search(page: Any, text: str) -> list[str]:
    page.fill("#find", text)
    return page.locator("#found > *").all_text_contents()


def read_details(page: Any) -> dict[str, str]:
    """Return {heading: text} of the sections."""
    texts = (text.partition("\n") for text in page.locator("#sections section:has(h4)").all_inner_texts())
    return {heading: " ".join(text.split()) for heading, _, text in texts}


def test_search_has_a_row_for_each_arm_where_they_differ(page: Any) -> None:
    assert search(page, "team") == [
        "service web ",
        "task web.1 on w1, running",
        "task web.2 on w1, running (spread)",
        "task web.2 on w2, running (binpack)",
        "2 tasks in the picture match. The others fade until Escape.",
    ]
    assert search(page, "web w3") == ["Nothing has this name, image or label."]


def test_a_result_of_the_right_arm_alone_opens_there(page: Any) -> None:
    row, status = search(page, "web w2")
    assert row == "task web.2 on w2, running (binpack)"
    assert status.startswith("With spread: 0 tasks in the picture match. With binpack: 1 task in the picture matches.")
    page.click("#found button")
    shown = read_details(page)
    assert (shown["Strategy"], shown["State"], shown["With spread"]) == (
        "binpack",
        "Running on w2",
        "web.2 Running on w1",
    )
    page.click("#sections section:has(h4:text-is('With spread')) button")
    assert read_details(page)["Strategy"] == "spread"


def test_a_trouble_of_the_right_arm_alone_is_first_among_the_chips(page: Any) -> None:
    chip = page.locator("#services button").first
    label = "service train, with spread: 1 of 1 task running; with binpack: 0 of 1 task running, down"
    assert (chip.get_attribute("title"), chip.get_attribute("class")) == (label, "trouble")
    assert (chip.inner_text().split()[1:], chip.locator("strong").inner_text()) == (
        ["\N{MULTIPLICATION SIGN}1", "|", "0/1"],
        "0/1",
    )
    chip.click()
    assert read_details(page)["With binpack"] == f"0 of 1 tasks running; train.1 is pending: {NO_ROOM}"


def test_the_details_of_a_service_have_the_names_of_its_labels(page: Any) -> None:
    page.click("#services button:has-text('web')")
    assert read_details(page)["Label names"] == "team"


def test_the_details_of_a_service_count_its_tasks_in_both_arms(page: Any) -> None:
    page.click("#services button:has-text('train')")
    assert read_details(page)["State"] == "1 of 1 task running"
    page.click("#sections button:text-is('train.1') >> nth=1")
    page.click("#sections button:text-is('train')")
    shown = read_details(page)
    assert (shown["Trouble"][:20], shown["With spread"]) == ("0 of 1 tasks running", "1 of 1 task running")
    assert "State" not in shown


def test_the_details_of_a_task_say_that_it_has_no_recorded_reason(page: Any) -> None:
    search(page, "web.1")
    page.click("#found button")
    assert read_details(page)["Why on w1"] == "The reason is not recorded."


def test_the_details_of_a_node_and_of_pending_tasks_have_the_other_arm(page: Any) -> None:
    page.locator("[data-node=w2]").first.click()
    shown = read_details(page)
    assert (shown["State"], shown["With binpack"]) == ("Ready, 0 tasks", "w2 Ready, 1 task")
    page.evaluate("location.hash = 'open=list:pending'")
    page.wait_for_selector("h3:has-text('Pending tasks')")
    assert read_details(page)["With binpack"] == "1 task is pending."
    page.click("#sections button:text-is('train.1')")
    assert read_details(page)["Resources that it needs"] == "CPU 1.5 mem 2,048 MiB gpu 2"


def test_the_status_has_what_the_verdicts_leave_out(page: Any) -> None:
    assert page.locator("h2 > span").all_text_contents() == [
        "3 tasks running on 1 of 2 nodes.",
        "Service train is down: no node fits.",
    ]
    page.click("#status")
    assert read_details(page) == {
        "With spread": "3 tasks running on 1 of 2 nodes.",
        "With binpack": f"2 tasks running on 2 nodes, 1 pending. 1 task of service train is pending: {NO_ROOM}",
        "Services that are down": f"train 0 of 1 tasks running; train.1 is pending: {NO_ROOM}",
    }
