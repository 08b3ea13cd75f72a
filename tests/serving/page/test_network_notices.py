"""Troubles of networks on the live page, from the reports of nodes in a store."""

from pathlib import Path

import msgspec
import pytest
from live_page import FAULTS, section
from support.browser import PAGE_OBJECT, open_browser
from support.overlay_reports import a_carrier, a_service_on, an_overlay

from swarmlab import api
from swarmlab.serving.page import LiveScene, PageSource, page_html
from swarmlab.testing import SchedulerHarness

#: Reads the scene of a saved page as a live one, and adds news as the feed does.
READ_AS_LIVE = f"""async () => {{
    const page = {PAGE_OBJECT}, {{ readScene }} = await import("page/scene/scene.js")
    page.show(readScene(JSON.parse(document.querySelector("#scene").text), true))
}}"""
ADD_NEWS = f"""async news => {{
    const page = {PAGE_OBJECT}, {{ scene }} = page.view
    page.onNews(scene, scene.addNews(news))
}}"""
BLOCKED = "network front: UDP port 4789 is blocked between w1 (10.0.0.1) and w2 (10.0.0.2)"
MARKUP = "<b>x</b></script><script>document.title='owned'</script>"


async def _no_details(*_: object) -> tuple[()]:
    return ()


@pytest.mark.long
def test_troubles_are_shown_until_they_are_mended(tmp_path: Path) -> None:
    """A blocked pair, then an error with markup in it, then only a subnet that is nearly full."""
    network = an_overlay(subnet="10.64.0.0/28")
    service, *tasks = a_service_on(network, 11, node="w1", state=api.TaskState.RUNNING)
    harness = SchedulerHarness(a_carrier(1, 2), a_carrier(2, 1), a_carrier(3), network, service, tasks, lead=False)
    store = harness.store
    source = PageSource(
        store, lambda: store.view, lambda to: store.watch(None, to), lambda: ("spread", ""), _no_details
    )
    scene = LiveScene(source, store.view, harness.now)
    source.watch(lambda committed: scene.add(committed, harness.now))
    (tmp_path / "page.html").write_text(page_html(scene.scene(harness.now)))

    with open_browser() as page:

        def send_news() -> None:
            harness.pass_time(api.SECOND)
            list(scene.record())
            page.evaluate(ADD_NEWS, msgspec.json.decode(msgspec.json.encode(scene.news(harness.now))))

        page.goto(f"file://{tmp_path}/page.html")
        page.evaluate("() => { window.fetch = () => new Promise(() => {}) }")  # No server computes forecasts.
        page.evaluate(READ_AS_LIVE)
        assert page.text_content("h1.trouble") == "Network problem on w1 and w2."
        assert page.text_content("#networks").startswith(f"N{BLOCKED[1:]}. Remedy: open UDP port 4789 in both")
        assert page.title() == "Network problem · swarmlab"
        assert page.evaluate(FAULTS) == []
        page.click("text=All 2 network problems")
        assert section(page, "Remedy").count() == 2
        section(page, "Where").get_by_text("w2").click()
        assert page.text_content("#details h3") == "w2"
        assert section(page, "Trouble").locator("p").all_inner_texts() == [BLOCKED]

        harness.change(api.Node, "w2", description=a_carrier(2, errors={"": MARKUP}).description)
        send_news()
        failed = f"network front: w2 cannot set up its part: {MARKUP}"
        assert page.text_content("h1") == "Network problem on w2."
        assert MARKUP in page.text_content("#networks")
        assert section(page, "Trouble").locator("p").all_inner_texts() == [failed]

        harness.change(api.Node, "w2", description=a_carrier(2).description)
        send_news()
        assert (page.text_content("h1"), page.title()) == ("11 tasks running on 1 of 3 nodes.", "swarmlab")
        assert section(page, "Trouble").count() == 0
        assert "is nearly full: 11 of 13 addresses are in use. Remedy: move" in page.text_content("#networks")

        harness.remove(api.Task, tasks[0].id)
        send_news()
        assert page.is_hidden("#networks")
