"""Search on the page, and its address, in a real browser."""

from pathlib import Path

from support.browser import open_page, start_browser

from swarmlab.serving.page import Scene, StrategyPanel, page_html
from swarmlab.serving.page.scene import PageNode, PageService

LONG = "payments-" + 20 * "very-" + "long"


def _scene() -> Scene:
    nodes = [PageNode(id=f"n{i}", name=f"w{i}", labels={"disk": "ssd" if i == 3 else "hdd"}) for i in range(1, 5)]
    start = {"n1": ("web.1", f"{LONG}.1"), "n2": ("web.2",), "n3": ("db.1",)}
    services = [
        PageService(name="web", image="nginx:1"),
        PageService(name="db", image="postgres:16"),
        PageService(name=LONG),
    ]
    return Scene(panels=[StrategyPanel(strategy="spread", nodes=nodes, services=services, start=start)])


def test_find_and_send_the_address(tmp_path: Path) -> None:
    """The keyboard alone finds a task by its image. The address opens the same elsewhere."""
    (tmp_path / "page.html").write_text(page_html(_scene()))
    with start_browser() as browser:
        with open_page(browser) as page:
            page.goto(f"file://{tmp_path}/page.html")
            page.wait_for_selector(".task")
            for text, rows in (
                ("POSTGRES", ["service db postgres:16", "task db.1 on w3, running"]),
                ("disk=ssd", ["node w3 ready", "task db.1 on w3, running"]),
                ("web w2", ["task web.2 on w2, running"]),
                ("<b>", []),
            ):
                page.keyboard.press("/")
                page.keyboard.type(text)
                assert page.locator("#found button").all_inner_texts() == rows
                page.keyboard.press("Escape")
            page.keyboard.type("/web.2")
            assert page.locator(".task:not(.dim)").all_inner_texts() == ["web\n2"]
            page.keyboard.press("ArrowDown")
            page.keyboard.press("Enter")
            assert page.inner_text("#details h3").startswith("web.2")
            page.keyboard.press("Escape")
            page.keyboard.type("/web.2")
            page.keyboard.press("Enter")
            assert page.inner_text("#details h3").startswith("web.2")
            page.click("#details button:text-is('w2')")
            assert page.inner_text("#details h3").startswith("w2")
            address = page.url
        with open_page(browser, width=390) as page:
            page.goto(address)
            page.wait_for_selector("#details h3:has-text('w2')")
            page.keyboard.press("Escape")
            assert "open" not in page.url.partition("#")[2]
            # The square has no room for the name; its tooltip and the panel have.
            square = page.locator(f"[data-task='{LONG}.1']")
            assert square.get_attribute("title") == f"{LONG}.1 on w1: running"
            square.click()
            assert f"{LONG}.1" in page.inner_text("#details h3")
            assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
