"""Log lines on the page: only with the key that the owner of the cluster has."""

import json
from collections.abc import Iterator
from urllib.request import Request, urlopen

import pytest
from browser import open_browser
from live_cluster import LiveCluster, live_cluster
from waiting import PATIENCE_SECONDS, wait_until

TITLE = "Last lines of its log"
#: Writes markup, a control character and 4,000 letters.
NOISE = r"printf '<img src=x onerror=alert(1)>\033%04000d\n' 0; exec sleep 1000"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    flags = ("--workers", "1", "--executor", "process", "--metrics", "127.0.0.1:0")
    with live_cluster(tmp_path_factory.mktemp("page"), *flags) as running:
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
