"""A day of a cluster: what the page says is what `service ps`, `doctor` and `explain` say."""

import re
from pathlib import Path
from typing import Any

import pytest
from live_page import ask, open_live_page, section, wanted_tasks
from support.browser import PAGE_OBJECT, start_browser
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab.api.quantities import count_of

FLAGS = ("--workers", "3", "--executor", "process", "--metrics", "127.0.0.1:0")
#: What the page shows.
SHOWN = """() => {
    const all = query => [...document.querySelectorAll(query)]
    const text = (query, root = document) => root.querySelector(query).textContent
    return {
        tasks: all(".task:not([hidden])").map(task => task.ariaLabel).sort(),
        services: all("#services button").map(button => button.ariaLabel.replace(/, (down|degraded)$/, "")).sort(),
        nodes: Object.fromEntries(all(".node").map(node => [node.dataset.node, text("em", node)])),
        sentences: [text("h1"), ...text("#also").split(" · ").map(one => one.replace(/^Service /, ""))],
    }
}"""
#: All events on the line of time.
MARKS = f"async () => {PAGE_OBJECT}.view.scene.markedEvents().map(event => event.mark)"
#: All that the page has of the past.
HISTORY = f"""async () => {{
    const scene = {PAGE_OBJECT}.view.scene, [arm] = scene.arms
    return [
        scene.markedEvents().map(event => [event.at, event.say]),
        [...arm.tracks.values()].flat().filter(one => !one.isDrop).map(one => [one.slot, one.at, one.node]).sort(),
    ]
}}"""


def differences(page: Any, cluster: LiveCluster) -> list[tuple[object, object]]:
    """Return (shown, real) for all that the page shows otherwise than the commands."""
    shown = page.evaluate(SHOWN)
    failing = [one["text"] for one in ask(cluster, "doctor") if one["check"] == "services" and ", last " in one["text"]]
    broken = {text.partition(":")[0] for text in failing}
    tasks, counts = [], {"runs": 0, "failing": len(broken), "pending": 0}
    for task in wanted_tasks(cluster):
        service, runs = task["service_annotations"]["name"], task["status"]["state"] == "running"
        if service not in broken:
            counts["runs" if runs else "pending"] += 1
            tasks.append(f"{service}.{task['slot']}" + (f" on {task['node']}: running" if runs else ": pending"))
    services = [
        f"service {name}, {0 if name in broken else one['running']} of {count_of(one['wanted'], 'task')} running"
        for name in cluster.ok("service", "ls", "-o", "name").split()
        for one in ask(cluster, "explain", name)
    ]
    nodes = {}
    for node in ask(cluster, "node", "ls"):
        drained = "drained" * (node["spec"]["availability"] == "drain")
        nodes[node["description"]["hostname"]] = drained if node["status"]["state"] == "ready" else "stopped"
    used = len({task.split()[2] for task in tasks if task.endswith(": running")})
    count = f"{counts['runs']} tasks running on {f'{used} of ' * (used < len(nodes))}{len(nodes)} nodes"
    count += "".join(f", 1 {kind}" for kind in ("failing", "pending") if counts[kind]) + "."
    pairs = [
        # A task that fails is on another node each time.
        ([task for task in shown["tasks"] if not task.endswith(": failing")], sorted(tasks)),
        ({task.partition(".")[0] for task in shown["tasks"] if task.endswith(": failing")}, broken),
        (shown["services"], sorted(services)),
        ({node: tag.replace("back", "") for node, tag in shown["nodes"].items()}, nodes),
        ([text for text in shown["sentences"] if " running on " in text][-1:], [count]),
        ([_without_count(text) for text in shown["sentences"] if " fail " in text], list(map(_without_count, failing))),
    ]
    return [pair for pair in pairs if pair[0] != pair[1]]


@pytest.mark.long
def test_a_day(tmp_path: Path) -> None:
    """After each step the page agrees with the commands. Who opens it at the end sees the same history."""
    with live_cluster(tmp_path, *FLAGS) as cluster, start_browser() as browser:

        def create(name: str, *words: str) -> None:
            cluster.ok("service", "create", "--name", name, "--restart-delay", "1s", *words)

        with open_live_page(browser, cluster, imports=True) as early:

            def check(headline: str, task: str) -> None:
                early.wait_for_selector(f"#say:has-text('{headline}')")
                wait_until(lambda: not differences(early, cluster), lambda: differences(early, cluster), pause=0.3)
                early.click(f"[data-task='{task}']")
                [explanation] = ask(cluster, "explain", task)
                section(early, "Why").get_by_text(f"{explanation['summary']}.", exact=True).wait_for()
                early.mouse.move(0, 0)
                early.keyboard.press("Escape")

            early.wait_for_selector("h1:text-is('3 nodes wait for the first service.')")
            for name, replicas in (("web", 3), ("api", 2), ("db", 1), ("cache", 1), ("mail", 1)):
                create(name, "--replicas", str(replicas), "any", "sleep", "1000")
            check("8 tasks running on 3 nodes.", "web.3")
            # Failures on a stopped node do not count. With tasks on w2, the trouble could end and begin again.
            create("broken", "--constraint", "node.hostname!=w2", "any", "sh", "-c", "exit 3")
            loop = "its tasks fail repeatedly, last broken.1: non-zero exit (3)"
            check(loop, "api.1")
            assert re.fullmatch(r"Its tasks have failed \d+ times\.", early.inner_text("h2 > span"))
            cluster.ok("node", "stop", "w2")
            check(loop, "web.2")
            cluster.ok("node", "start", "--wait", "w2")
            check(loop, "web.1")
            cluster.ok("node", "update", "--availability", "drain", "w3")
            check(loop, "db.1")
            create("huge", "--reserve-cpu", "900", "any", "sleep", "1000")
            check(loop, "huge.1")
            assert early.inner_text(".note").startswith("1 task of service huge is pending: no suitable node (")
            cluster.ok("service", "rm", "broken", "huge")
            wait_until(lambda: "service broken was removed" in early.evaluate(MARKS), lambda: early.evaluate(MARKS))
            check("Node w3 is drained.", "web.3")
            with open_live_page(browser, cluster, imports=True) as late:
                wait_until(lambda: late.evaluate(HISTORY) == early.evaluate(HISTORY), lambda: late.evaluate(HISTORY))
                assert late.evaluate(SHOWN) == early.evaluate(SHOWN)
                marks = ["service broken fails", "w2 stopped", "w2 back", "w3 drained", "service broken was removed"]
                assert [mark for mark in late.evaluate(MARKS) if mark in marks] == marks
                late.click("text=History")
                late.click("#details li:has-text('Node w2 was stopped.') button")
                assert late.evaluate(SHOWN)["nodes"] == {"w1": "", "w2": "stopped", "w3": ""}
                late.click("text=Back to now")
                assert late.evaluate(SHOWN) == early.evaluate(SHOWN)


def test_the_panel_of_a_failed_task_tells_the_next_one_apart(tmp_path: Path) -> None:
    with live_cluster(tmp_path, *FLAGS) as cluster, start_browser() as browser:
        cluster.ok("service", "create", "--name", "broken", "--restart-delay", "1h", "any", "sh", "-c", "exit 3")
        with open_live_page(browser, cluster) as page:
            page.click("[data-task='broken.1']")
            section(page, "Its next task").get_by_text("the restart delay of its service").wait_for()
            assert "Why" not in page.locator("#details h4").all_inner_texts()


@pytest.mark.long
def test_the_cluster_ends_and_starts_again(tmp_path: Path) -> None:
    """The page says that it is out of date, and goes on by itself."""
    # Nothing else takes the port at this address while it is free.
    flags = ("--workers", "3", "--executor", "sim", "--metrics", "127.0.0.31:0")
    with live_cluster(tmp_path / "first", *flags) as cluster, start_browser() as browser:
        url = ask(cluster, "status")["page"].partition("/#")[0]
        page = browser.new_page()  # Its requests fail, which `open_page` does not allow.
        page.set_default_timeout(1000 * PATIENCE_SECONDS)
        page.goto(url)
        page.wait_for_selector("h1:text-is('3 nodes wait for the first service.')")
        cluster.stop()
        page.wait_for_selector("[role=alert]:has-text('The cluster has not answered since')")
        assert page.title() == "No answer · swarmlab"
        flags = ("--workers", "2", "--executor", "sim", "--metrics", url.removeprefix("http://"))
        with live_cluster(tmp_path / "second", *flags):
            page.wait_for_selector("h1:text-is('2 nodes wait for the first service.')")
            assert page.is_hidden("[role=alert]")


@pytest.mark.long
def test_a_new_leader_shows_the_same(tmp_path: Path) -> None:
    """Each manager records the commits, so what happened before its lead is there."""
    flags = ("--managers", "3", "--workers", "2", "--executor", "sim", "--metrics", "127.0.0.1:0")
    with (
        live_cluster(tmp_path, *flags) as cluster,
        start_browser() as browser,
        open_live_page(browser, cluster, imports=True) as page,
    ):
        cluster.ok("service", "create", "--wait", "--name", "web", "any", "x")
        cluster.ok("node", "update", "--availability", "drain", "w1")
        page.wait_for_selector("[data-node=w1] :text-is('drained')")
        cluster.ok("node", "stop", "m1")
        cluster.ok("node", "update", "--availability", "drain", "w2")
        page.wait_for_selector("[data-node=w2] :text-is('drained')")
        page.reload()
        page.wait_for_selector("[data-node=w2] :text-is('drained')")
        assert [mark for mark in page.evaluate(MARKS) if mark.endswith("drained")] == ["w1 drained", "w2 drained"]


def _without_count(text: str) -> str:
    """Between two failures, the task runs for a moment."""
    return re.sub(r"\d of 1 tasks running", "", text)
