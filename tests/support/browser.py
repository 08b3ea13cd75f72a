"""A real browser: Chromium, driven by Playwright."""

import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

#: Without these, Chromium asks servers of its maker for updates.
QUIET = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
)

#: An expression for the `Page` of page.js.
PAGE_OBJECT = '(await (await import("page/main.js")).started)'
#: In the page, since each question to the browser takes much longer than its answer.
_NODE_OF_SQUARE = """square => {
    const place = square.getBoundingClientRect()
    if (!place.width) throw new Error("the square is not visible")
    const x = place.x + place.width / 2, y = place.y + place.height / 2
    for (const node of square.closest(".arm").querySelectorAll("[data-node]")) {
        const box = node.getBoundingClientRect()
        if (box.left < x && x < box.right && box.top < y && y < box.bottom) return node.dataset.node
    }
    return ""
}"""


@contextmanager
def start_browser() -> Iterator[object]:
    """Yield a browser. The test skips without Chromium."""
    chromium = shutil.which("chromium") or shutil.which("google-chrome")
    if chromium is None:
        pytest.skip("no Chromium on this machine: apt-get install chromium")
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright, TemporaryDirectory() as folder:
        command = shlex.join([sys.executable, str(Path(__file__).with_name("without_netlink.py")), chromium])
        launcher = Path(folder, "chromium")
        launcher.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        launcher.chmod(0o700)
        browser = playwright.chromium.launch(executable_path=launcher, args=QUIET)
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def open_page(
    browser, width: int = 1400, height: int = 900, reduced_motion: str = "reduce", *, imports: bool = False
) -> Iterator[object]:
    """Yield a new page. The test fails if a script of the page fails.

    With `imports`, the test may import modules of a page from a server. Its content policy is then not applied.
    """
    viewport = {"width": width, "height": height}
    page = browser.new_page(viewport=viewport, reduced_motion=reduced_motion, bypass_csp=imports)
    errors: list[str] = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
    yield page
    assert not errors, errors
    page.close()


@contextmanager
def open_browser(**options: object) -> Iterator[object]:
    """Yield a new page of a new browser; `options` are those of `open_page`."""
    with start_browser() as browser, open_page(browser, **options) as page:
        yield page


def node_of(page, strategy: str, task: str) -> str:
    """Return the node whose box has the square of a task, in the panel of a strategy; "" if it waits above them."""
    return page.locator(f'[aria-label="strategy {strategy}"] [data-task="{task}"]').evaluate(_NODE_OF_SQUARE)
