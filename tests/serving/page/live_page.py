"""The page of a live cluster, and the same facts from the command line."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from support.browser import open_page
from support.live_cluster import LiveCluster
from support.waiting import PATIENCE_SECONDS, wait_until

#: All that is wrong with the picture.
FAULTS = """() => {
    const boxes = query => [...document.querySelectorAll(query)]
        .map(one => [one, one.getBoundingClientRect()]).filter(([, box]) => box.width)
    const meet = (a, b) => a.left < b.right - 1 && b.left < a.right - 1 && a.top < b.bottom - 1 && b.top < a.bottom - 1
    const faults = [], name = one => `${one.className} ${one.textContent.slice(0, 20)}`
    const names = boxes(".name > span, .name em, .ghost span"), tasks = boxes(".task")
    const labels = [...names, ...boxes(".mark, .tick, .went, .none, .key, .note span, h1, h2, #services button")]
    labels.forEach(([one, box], index) => {
        if (box.left < 0 || box.right > innerWidth) faults.push(`${name(one)} leaves the window`)
        for (const [other, second] of [...labels.slice(index + 1), ...tasks])
            if (meet(box, second)) faults.push(`${name(one)} meets ${name(other)}`)
    })
    for (const path of document.querySelectorAll(".trail")) {
        const corner = path.ownerSVGElement.getBoundingClientRect(), others = [...names, ...tasks]
        for (let length = 0; length < path.getTotalLength(); length += 4) {
            const point = path.getPointAtLength(length), dot = new DOMRect(corner.x + point.x, corner.y + point.y)
            for (const [other, box] of others) if (meet(dot, box)) faults.push(`a path crosses ${name(other)}`)
        }
    }
    for (const [one] of boxes("button, input")) if (!one.ariaLabel && !one.textContent) faults.push(one.outerHTML)
    if (document.documentElement.scrollWidth > innerWidth) faults.push("the page is wider than the window")
    return [...new Set(faults)]
}"""
#: [service, node] of each square, and of each new task of a forecast, by the crate that it lies in; "": it waits.
_PLACES = """() => {
    const crates = [...document.querySelectorAll(".node")].map(one => [one.dataset.node, one.getBoundingClientRect()])
    return [...document.querySelectorAll(".task:not([hidden], .dim), .ghost.new")].map(square => {
        const box = square.getBoundingClientRect(), x = box.x + box.width / 2, y = box.y + box.height / 2
        const crate = crates.find(([, { left, right, top, bottom }]) => left < x && x < right && top < y && y < bottom)
        return [(square.dataset.task ?? "+1.").replace(/[.][^.]*$/, ""), crate?.[0] ?? ""]
    })
}"""


@contextmanager
def open_live_page(browser: Any, cluster: LiveCluster, address: str = "", **options: Any) -> Iterator[Any]:
    """Yield the page of a cluster once it is drawn. `address` follows the key; `options` are those of `open_page`."""
    with open_page(browser, **options) as page:
        page.set_default_timeout(1000 * PATIENCE_SECONDS)
        page.goto(ask(cluster, "status")["page"] + address)
        page.wait_for_selector(".arm")
        yield page


def ask(cluster: LiveCluster, *words: str) -> Any:
    """Return the JSON that a command prints, whatever its exit code."""
    return json.loads(cluster.run(*words, "-o", "json").out)


def wanted_tasks(cluster: LiveCluster) -> list[dict[str, Any]]:
    """Return the tasks of `service ps` that should run."""
    services = cluster.ok("service", "ls", "-o", "name").split()
    tasks = ask(cluster, "service", "ps", *services) if services else []
    return [task for task in tasks if task["desired_state"] in ("ready", "running")]


def real_places(cluster: LiveCluster) -> Counter[tuple[str, str]]:
    """Return {(service, node): tasks}; "" is the node of those that wait."""
    # A task of a global service has its node while it waits.
    return Counter(
        (task["service_annotations"]["name"], "" if task["status"]["state"] == "pending" else task.get("node", ""))
        for task in wanted_tasks(cluster)
    )


def drawn_places(page: Any) -> Counter[tuple[str, str]]:
    """Return the same of the picture."""
    return Counter(map(tuple, page.evaluate(_PLACES)))


def point_at(page: Any, node: str) -> str:
    """Rest the pointer on a node, also while news move it, and return the sentence about its loss."""

    def is_answered() -> bool:
        box = page.locator(f"[data-node={node}] .name").bounding_box()
        page.mouse.move(box["x"] + box["width"] / 2, box["y"] + box["height"] / 2)
        return str(page.text_content(".plan")).startswith(f"If {node} is lost, ")

    wait_until(is_answered, lambda: page.inner_text("main"), pause=0.1)
    return str(page.text_content(".plan"))


def section(page: Any, title: str) -> Any:
    """Return the part of the details with this title."""
    return page.locator(f"#details section:has(h4:text-is('{title}'))")
