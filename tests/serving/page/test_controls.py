"""Keys and buttons of the web UI, its search, names and print, on simulated clusters in a real browser."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from browser import open_page, start_browser
from live_page import drawn_places

from swarmlab.serving.page import page_html
from swarmlab.sim.scenarios.scenes import record_scene

#: The corner of each visible square.
CORNERS = "all => all.filter(one => !one.hidden).map(one => one.style.transform)"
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
        assert look() == {"w2": 18, "w3": 18}
        page.keyboard.press("PageDown")
        assert look() == {"w1": 12, "w2": 12, "w3": 12}
        page.click("#forward")
        assert look() == {"w2": 18, "w3": 18}
        # The slider still shows tasks on their way, and a step then completes their event.
        page.press("#seek", "ArrowLeft")
        assert page.locator(".flies").count() > 0
        page.keyboard.press("PageUp")
        assert look() == {"w2": 18, "w3": 18}
        page.click("#history")
        page.locator("#details li button").first.click()
        assert look() == {"w3": 36}
