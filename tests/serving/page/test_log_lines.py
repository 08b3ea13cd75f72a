"""The details of a live cluster in the web UI. Log lines need the key that the owner of the cluster has."""

import json
import re
from collections.abc import Iterator
from datetime import datetime, timedelta
from urllib.request import Request, urlopen

import pytest
from live_page import section
from support.browser import open_browser, start_browser
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import PATIENCE_SECONDS, wait_until

TITLE = "Last lines of its log"
#: Writes markup, a control character and 4,000 letters.
NOISE = r"printf '<img src=x onerror=alert(1)>\033%04000d\n' 0; exec sleep 1000"
#: Writes a time in UTC with colors, a window title and a progress bar.
COLORS = r"printf '\033[1;31m2020-01-02T03:04:05Z\033(B\033[m \033]0;title\007a\rb\n'; exec sleep 1000"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    flags = ("--workers", "2", "--executor", "process", "--metrics", "127.0.0.1:0")
    with live_cluster(tmp_path_factory.mktemp("page"), *flags) as running:
        running.ok("node", "drain", "w2")
        running.ok("service", "create", "--wait", "--name", "api", "any", "sh", "-c", "echo otter; exec sleep 1000")
        yield running


@pytest.fixture
def page(cluster: LiveCluster) -> str:
    """The address that `swarmlab status` shows."""
    found: str = json.loads(cluster.ok("status", "-o", "json"))["page"]
    assert found in cluster.log.read_text()
    assert f"page:      {found}" in cluster.ok("status")
    return found


def log_of(url: str, path: str, **headers: str) -> str:
    answer = urlopen(Request(f"{url}/page/{path}", headers=headers), timeout=PATIENCE_SECONDS)
    return {title: text for title, text, _ in json.load(answer)}[TITLE]


@pytest.mark.parametrize(("path", "line"), [("service/api", "api.1 | otter"), ("task/api.1", "otter")])
def test_log_lines_need_the_key(page: str, path: str, line: str) -> None:
    """Those of a service have the names of their tasks."""
    url, key = page.split("/#key=")
    wait_until(lambda: log_of(url, path, Authorization=f"Bearer {key}") == line, lambda: path)
    for headers in ({}, {"Authorization": "Bearer null"}, {"Authorization": key}, {"Authorization": f"Bearer {key}x"}):
        assert log_of(url, path, **headers) == "Only at the address that 'swarmlab status' shows"


@pytest.mark.long
def test_a_copied_link_does_not_have_the_key(cluster: LiveCluster, page: str) -> None:
    """The tab keeps it. Lines stay text."""
    cluster.ok("service", "create", "--wait", "--name", "noise", "any", "sh", "-c", NOISE)
    with open_browser() as browser:
        browser.set_default_timeout(1000 * PATIENCE_SECONDS)
        browser.goto(f"{page}&theme=dark&open=service:api")
        browser.wait_for_selector("#details :text('otter')")
        assert browser.url == page.split("key=")[0] + "theme=dark&open=service%3Aapi"
        browser.reload()
        browser.wait_for_selector("#details :text('otter')")
        browser.click("#services :text('noise')")
        line = browser.inner_text("#details pre:has-text('noise.1')")
        assert line == "noise.1 | <img src=x onerror=alert(1)>\N{SYMBOL FOR ESCAPE}" + 4000 * "0"


@pytest.mark.long
def test_details_during_a_pause_in_another_time_zone(cluster: LiveCluster, page: str) -> None:
    """All times of the panel are local, but the log is the user's text. It stays, and also loads, during a pause."""
    cluster.ok("service", "create", "--wait", "--name", "colors", "any", "sh", "-c", COLORS)
    lines = "2020-01-02T03:04:05Z a\nb"
    with start_browser() as browser:
        tab = browser.new_page(timezone_id="Asia/Kolkata", reduced_motion="reduce")
        tab.set_default_timeout(1000 * PATIENCE_SECONDS)
        tab.goto(f"{page}&open=task:colors.1")
        log = section(tab, TITLE).locator("pre")
        wait_until(lambda: log.inner_text() == lines, log.inner_text)
        texts = (section(tab, title).inner_text() for title in ("Its states", "Placement history"))
        created, placed = (datetime.strptime(re.findall(r"\d+:\d+:\d+", text)[0], "%H:%M:%S") for text in texts)
        # The zone is 5:30 hours ahead. `seconds` leaves out a midnight between the two.
        assert (placed - created + timedelta(hours=1)).seconds < 2 * 3600
        tab.click("#play")
        assert (log.inner_text(), section(tab, "Its states").count()) == (lines, 0)
        assert "The log does not follow the clock." in section(tab, TITLE).inner_text()
        tab.click("#services :text('api')")
        tab.wait_for_selector("#details :text('otter')")


@pytest.mark.long
def test_a_name_leads_to_the_present_node(cluster: LiveCluster, page: str) -> None:
    """A removed node had the same name."""
    cluster.ok("node", "stop", "w2")
    with open_browser() as tab:
        tab.set_default_timeout(1000 * PATIENCE_SECONDS)
        tab.goto(page)
        tab.wait_for_selector("[data-node=w2]")
        cluster.ok("node", "rm", "--force", "w2")
        cluster.ok("node", "start", "w2")
        tab.fill("#find", "w2")
        results = tab.locator("#found button")
        wanted = ["node w2 ready", "node w2 gone"]
        wait_until(lambda: results.all_inner_texts() == wanted, results.all_inner_texts)
        tab.keyboard.press("Enter")
        assert section(tab, "State").inner_text().endswith("Ready, 0 tasks")
        tab.reload()
        assert section(tab, "State").inner_text().endswith("Ready, 0 tasks")
