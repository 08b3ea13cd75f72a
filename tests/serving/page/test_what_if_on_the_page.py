"""The page shows where tasks would go. Then the change is made, and they go there."""

import shlex
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest
from live_page import FAULTS, ask, drawn_places, open_live_page, point_at, real_places, section
from support.browser import start_browser
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import wait_until

FLAGS = ("--workers", "4", "--executor", "sim", "--metrics", "127.0.0.1:0")
#: The tasks at whose edge a dashed path begins.
PATH_STARTS = """[...document.querySelectorAll(".task")].filter(task => {
    const a = task.getBoundingClientRect()
    return [...document.querySelectorAll("circle")].map(dot => dot.getBoundingClientRect())
        .some(b => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom)
}).map(task => task.dataset.task).sort()"""


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    with live_cluster(tmp_path_factory.mktemp("page"), *FLAGS) as started:
        started.ok("rebalance", "set", "min-age=0s")
        yield started


@pytest.fixture
def cluster(running: LiveCluster) -> Iterator[LiveCluster]:
    """Four nodes that are ready. Services are removed afterwards."""
    yield running
    running.ok("service", "rm", "--wait", *running.ok("service", "ls", "-o", "name").split())
    running.ok("node", "update", "--availability", "active", "w2")


def create(cluster: LiveCluster, name: str, flags: str) -> None:
    cluster.ok("service", "create", "--wait", "--name", name, "--restart-delay", "100ms", *flags.split(), "any", "x")


def wait_for_picture(page: Any, cluster: LiveCluster, wanted: Counter[tuple[str, str]]) -> None:
    wait_until(lambda: real_places(cluster) == wanted, lambda: f"{real_places(cluster)}, wanted {wanted}", pause=0.2)
    wait_until(lambda: drawn_places(page) == wanted, lambda: f"{drawn_places(page)}, wanted {wanted}")


def run_offered(cluster: LiveCluster, place: Any, start: str) -> None:
    """Run the command that a part of the page offers."""
    cluster.ok(*shlex.split(place.locator(f".command code:has-text('{start}')").inner_text())[1:])


@pytest.mark.long
def test_a_node_is_lost(browser: Any, cluster: LiveCluster) -> None:
    """The pointer asks; tasks restart, wait, or end with their node."""
    create(cluster, "web", "--replicas 8")
    create(cluster, "db", "--replicas 4 --replicas-max-per-node 1")
    create(cluster, "agent", "--mode global")
    with open_live_page(browser, cluster) as page:
        wait_for_picture(page, cluster, before := real_places(cluster))
        said = point_at(page, "w2")
        assert said.startswith("If w2 is lost, 2 tasks restart")
        [unplaced] = ask(cluster, "plan", "fail-node", "w2")[0]["unplaced"]
        assert said.endswith(f"; 1 of db would wait: {unplaced['reason']}; 1 task ends for good.")
        predicted = drawn_places(page)
        page.mouse.move(0, 0)
        page.wait_for_selector(".plan", state="hidden")
        assert drawn_places(page) == real_places(cluster) == before != predicted
        cluster.ok("node", "stop", "w2")
        wait_for_picture(page, cluster, predicted)
        cluster.ok("node", "start", "--wait", "w2")


def test_a_loss_ends_the_quorum(browser: Any, cluster: LiveCluster) -> None:
    create(cluster, "web", "--replicas 4")
    unplaced = [{"service_name": "web", "tasks": 1, "reason": "the managers have no quorum"}]
    with open_live_page(browser, cluster) as page:
        page.route("**/page/loss/*", lambda route: route.fulfill(json={"loses_quorum": True, "unplaced": unplaced}))
        wait_for_picture(page, cluster, real_places(cluster))
        assert point_at(page, "w2").startswith("If w2 is lost, the quorum is lost, so nothing restarts; 1 of web would")


@pytest.mark.long
def test_a_node_is_drained(browser: Any, cluster: LiveCluster) -> None:
    """The keyboard alone asks, and the address has the question."""
    create(cluster, "web", "--replicas 8")
    with open_live_page(browser, cluster) as page:
        wait_for_picture(page, cluster, real_places(cluster))
        for _ in range(20):
            if not page.locator(".node:focus").count():
                page.keyboard.press("Tab")
        page.keyboard.press("ArrowRight")
        page.wait_for_selector(".plan:has-text('If w2 is lost, ')")
        page.keyboard.press("Enter")
        page.wait_for_selector("#details :text('If w2 is drained, ')")
        for _ in range(20):
            if not section(page, "What if it is drained").locator("button:focus").count():
                page.keyboard.press("Tab")
        page.keyboard.press("Enter")
        assert page.url.endswith("#open=node%3Aw2&if=drain")
        page.reload()
        page.wait_for_selector(".plan:has-text('If w2 is drained, 2 tasks restart')")
        predicted = drawn_places(page)
        assert ("web", "w2") not in predicted
        run_offered(cluster, page, "node drain")
        wait_for_picture(page, cluster, predicted)


@pytest.mark.long
def test_one_more_replica(browser: Any, cluster: LiveCluster) -> None:
    """The fourth task gets the last node; a fifth would wait."""
    create(cluster, "db", "--replicas 3 --reserve-cpu 5")
    [free] = {"w1", "w2", "w3", "w4"} - {node for _, node in real_places(cluster)}
    with open_live_page(browser, cluster, "&open=service:db&if=replica") as page:
        page.wait_for_selector(f".plan:text-is('If db gets one more replica, it starts on {free}.')")
        assert drawn_places(page)["+1", free] == 1
        run_offered(cluster, page, "service scale")
        page.wait_for_selector(".plan:has-text('it would wait: no suitable node (insufficient resources on 4 nodes)')")
        wait_until(lambda: drawn_places(page)["+1", ""] == real_places(cluster)["db", free] == 1, lambda: free)
        wait_until(lambda: page.locator(".node em").all_inner_texts() == 4 * ["full"], lambda: page.inner_text("main"))


@pytest.mark.parametrize("mode", ["plan", pytest.param("auto", marks=pytest.mark.long)])
def test_moves_wait_for_approval(browser: Any, cluster: LiveCluster, mode: str) -> None:
    """They are those of `rebalance plan`. If the rebalancer works by itself, only services with the label wait."""
    cluster.ok("node", "update", "--availability", "drain", "w2")
    create(cluster, mode, "--replicas 8 --label swarmlab.rebalance=plan")
    cluster.ok("rebalance", "set", f"mode={mode}")
    cluster.ok("node", "update", "--availability", "active", "w2")
    with open_live_page(browser, cluster) as page:
        page.click(".offer button:text-is('2 moves to w2')")
        slots = {task["id"]: f"{mode}.{task['slot']}" for task in ask(cluster, "service", "ps", mode)}
        shown = section(page, "2 moves").locator("button").all_inner_texts
        wait_until(
            lambda: shown() == [slots[move["task"]] for move in ask(cluster, "rebalance", "plan")["moves"]], shown, 0.3
        )
        assert page.locator(".trail.would").count() == page.locator(".task.proposed").count() == 2
        assert page.evaluate(FAULTS) == []
        assert page.evaluate(PATH_STARTS) == sorted(shown())
        page.click("[data-node=w2]")
        page.get_by_role("button", name="Preview the drain").wait_for()
        assert page.locator(".trail").count() == 0
        page.keyboard.press("Escape")
        page.click(".offer .command button")
        assert page.evaluate("`${getSelection()}`") == "swarmlab rebalance apply" + " --service auto" * (mode == "auto")
        run_offered(cluster, page.locator(".offer"), "rebalance apply")
        wait_for_picture(page, cluster, Counter({(mode, f"w{number}"): 2 for number in range(1, 5)}))
        page.wait_for_selector(".trail.would", state="detached")
    wait_until(lambda: not ask(cluster, "rebalance", "status").get("under_way"), lambda: "the plan goes on")
    cluster.ok("rebalance", "set", "mode=plan")
