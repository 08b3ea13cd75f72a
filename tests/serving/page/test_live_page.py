"""The page of a live cluster in a real browser, while a node is stopped and started."""

# Some cases use OR-Tools.

import gzip
import re
from collections.abc import Iterator
from socket import gethostname
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from support.browser import node_of, open_browser, start_browser
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import PATIENCE_SECONDS, wait_until

FLAGS = (
    "--strategy",
    "rebalance",
    "--shadow",
    "spread",
    "--workers",
    "3",
    "--executor",
    "sim",
    "--metrics",
    "127.0.0.1:0",
)
#: Adds a script element with the given properties, and returns whether it ran or the content policy refused it.
ADD_SCRIPT = """properties => new Promise(resolve => {
    const script = Object.assign(document.createElement("script"), properties)
    document.onsecuritypolicyviolation = () => resolve("refused")
    new MutationObserver(() => resolve("ran")).observe(document.body, { attributeFilter: ["data-ran"] })
    document.body.append(script)
})"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    with live_cluster(tmp_path_factory.mktemp("page"), *FLAGS) as running:
        yield running


@pytest.fixture
def url(cluster: LiveCluster) -> str:
    found = re.search(r"In a browser: (http://[^/]+)/#key=", cluster.log.read_text())
    assert found is not None
    return found[1]


def test_a_node_stops_and_starts(cluster: LiveCluster, url: str) -> None:
    """An empty cluster says how to begin. The page follows it without being loaded again."""
    with open_browser() as page:
        page.set_default_timeout(1000 * PATIENCE_SECONDS)
        page.goto(url)
        page.wait_for_selector("h1:text-is('3 nodes wait for the first service.')")
        assert "swarmlab service create --name web" in page.inner_text("#first")
        page.click("text=Rejoin demo")
        page.wait_for_selector("h1:text-is('Node w4 died and came back.')")
        page.click("text=Live cluster")
        page.wait_for_selector("[aria-label='strategy spread']")
        cluster.ok("service", "create", "--wait", "--name", "web", "--replicas", "3", "any", "x")
        page.wait_for_function("document.querySelectorAll('.task:not([hidden])').length === 6")
        page.wait_for_selector("h1:text-is('3 tasks running on 3 nodes.')")
        places = {f"web.{slot}": node_of(page, "rebalance", f"web.{slot}") for slot in (1, 2, 3)}
        assert sorted(places.values()) == ["w1", "w2", "w3"]
        [lost] = (task for task, node in places.items() if node == "w3")
        cluster.ok("node", "stop", "w3")
        page.wait_for_selector("h1:text-is('Node w3 was stopped.')")
        wait_until(lambda: node_of(page, "rebalance", lost) in ("w1", "w2"), lambda: page.inner_text("main"))
        page.wait_for_selector(f"[aria-label='strategy rebalance'] [data-task='{lost}'][data-kind=runs]")
        cluster.ok("node", "start", "w3")
        page.wait_for_selector("h2:has-text('1 task has moved back.')")
        # The shadow strategy has a cluster of its own, with the same nodes. It moves nothing.
        assert {node_of(page, "spread", task) for task in places} == {"w1", "w2"}
        assert "w3" in {node_of(page, "rebalance", task) for task in places}
        page.click(f"[aria-label='strategy rebalance'] [data-task='{lost}']")
        page.wait_for_selector("#details :text('Its states')")
        assert f"swarmlab explain {lost}" in page.inner_text("#details")
        # What belongs to the shadow says so, and has neither states nor a log.
        page.click(f"[aria-label='strategy spread'] [data-task='{lost}']")
        page.wait_for_selector("#details :text('spread would have it on')")
        assert "Its states" not in page.inner_text("#details")
        page.click("#services button")
        page.wait_for_selector("#details :text('Last lines of its log')")
        titles = page.locator("#details h4").all_inner_texts()
        assert titles[:3] == ["Strategy", "State", "Image"]
        assert titles[3:5] == ["Tasks on each node, rebalance", "With the shadow strategy spread"]


def test_what_the_page_refuses(url: str) -> None:
    """A page of another server that reaches this address by a name of its own sees nothing. It has only GET."""

    def ask(path: str, method: str = "GET", **headers: str) -> int:
        try:
            return int(urlopen(Request(url + path, method=method, headers=headers), timeout=PATIENCE_SECONDS).status)
        except HTTPError as error:
            with error:
                return error.code

    assert ask("/", Accept="text/html") == 200
    assert ask("/", Accept="text/html", Host="example.org") == 403
    assert ask("/page/state", Host="example.org") == 403
    assert ask("/page/state", Host=f"{gethostname().upper()}:80") == 200
    assert ask("/page/state", Host=f"{gethostname()}.example.org") == 403
    assert ask("/metrics", Host="example.org") == 403
    assert ask("/page/state", "POST") == 405


def test_page_has_a_strict_policy(url: str) -> None:
    request = Request(url, headers={"Accept": "text/html"})
    first, second = (urlopen(request, timeout=PATIENCE_SECONDS).headers["Content-Security-Policy"] for _ in range(2))
    assert first.startswith("default-src 'none'; style-src 'sha256-")
    assert "unsafe" not in first
    assert first != second  # Each response has a nonce of its own.


def test_only_the_scripts_of_the_page_run(url: str) -> None:
    """The page's modules come from `data:` URLs, but a script that is added to the document does not run from one."""
    with start_browser() as browser:
        code = "document.body.dataset.ran = true"
        for properties in (
            {"text": code},
            {"src": f"data:text/javascript,{code}"},
            {"src": f"data:text/javascript,{code}", "type": "module"},
        ):
            page = browser.new_page()
            page.goto(url)
            page.wait_for_selector(".arm", timeout=1000 * PATIENCE_SECONDS)
            assert page.evaluate(ADD_SCRIPT, properties) == "refused", properties


def test_text_for_other_clients(url: str) -> None:
    assert urlopen(url, timeout=PATIENCE_SECONDS).read().startswith(b"swarmlab\n")


def test_page_stays_small(url: str) -> None:
    """A browser receives the document, with all modules and the style sheet, in less than 100 KB."""
    headers = {"Accept": "text/html", "Accept-Encoding": "gzip"}
    compressed = urlopen(Request(url, headers=headers), timeout=PATIENCE_SECONDS).read()
    assert b'"page/main.js": "data:' in gzip.decompress(compressed)
    assert len(compressed) < 100_000
