"""Reads what a page shows from its document, and uses only the controls that a reader has."""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from true_facts import Place, service_of

#: For each share of the slider, moves it there and returns what is shown. A share of null moves nothing.
#: It is one call, since each question to the browser takes much longer than its answer.
_READ = """([shares, labeled]) => {
    const all = (query, root = document) => [...root.querySelectorAll(query)].filter(one => one.checkVisibility())
    const texts = (query, root) => all(query, root).map(one => one.textContent)
    const readLabels = node => {
        node.click()
        const section = all("#details section").find(one => one.querySelector("h4")?.textContent === "Labels")
        const rows = [...section?.querySelectorAll("li") ?? []].map(row => texts("span", row))
        document.querySelector("#close").click()
        return Object.fromEntries(rows)
    }
    const readArm = arm => {
        const nodes = all(".node", arm), boxes = nodes.map(node => node.getBoundingClientRect())
        const nodeAround = square => {
            const box = square.getBoundingClientRect(), x = box.x + box.width / 2, y = box.y + box.height / 2
            const index = boxes.findIndex(one => one.left < x && x < one.right && one.top < y && y < one.bottom)
            return nodes[index]?.dataset.node ?? ""
        }
        const name = arm.querySelector("h2 code")
        return {
            strategy: name.querySelector("select")?.value ?? name.textContent,
            sentences: texts("h2 > span, .note:not(.rule), .offer", arm),
            tasks: all(".task", arm).map(one => [one.ariaLabel, one.matches(".flies") ? null : nodeAround(one)]),
            nodes: nodes.map(node => ({
                label: node.ariaLabel,
                tag: node.querySelector("em").textContent,
                numbers: texts("small span", node).filter(Boolean),
                gauges: [...node.querySelectorAll(".gauge i")].map(gauge => parseFloat(gauge.style.height)),
                labels: labeled.includes(node.dataset.node) ? readLabels(node) : null,
            })),
        }
    }
    const slider = document.querySelector("#seek")
    return shares.map(share => {
        if (share !== null) {
            slider.value = share * slider.max
            slider.dispatchEvent(new Event("input"))
        }
        return {
            clock: document.querySelector("#now").dataset.clock,
            sentences: texts("#say > :is(h1, p):not(#first)"),
            services: all("#services button[aria-label]").map(button => button.ariaLabel),
            arms: all(".arm").map(readArm),
        }
    })
}"""
_SEPARATOR = re.compile(r"\.? · |\. |\.$")
_NODE = re.compile(r"node (\S+), ([^,]+), (\d+) tasks?(?:, \d+ failing)?, CPU (\d+) %, memory (\d+) %")
_TASK = re.compile(r"(\S+)(?: on (\S+))?: (\w+)")
_SERVICE = re.compile(r"service (\S+), (\d+) of (\d+) tasks? running(, degraded)?")


class ShownNode(NamedTuple):
    state: str
    tasks: int
    #: The reserved percentages of CPU and memory.
    percents: tuple[int, int]
    #: None if its details were not opened.
    labels: dict[str, str] | None


class ShownService(NamedTuple):
    running: int
    tasks: int
    is_degraded: bool


class ShownArm(NamedTuple):
    """A panel at one position. The sentences above the panels must hold for each, and the services are the first's."""

    clock: str
    strategy: str
    nodes: dict[str, ShownNode]
    tasks: dict[str, Place]
    services: dict[str, ShownService]
    #: Without their periods.
    sentences: list[str]

    def count_tasks(self, state: str, service: str = "") -> int:
        """Return the number of squares in this state, of one service or of all."""
        return sum(place.state == state and service in ("", service_of(task)) for task, place in self.tasks.items())


def read_arms(page: Any, shares: list[float | None], labeled: Sequence[str] = ()) -> list[list[ShownArm]]:
    """Return the panels at each of these shares of the timeline. `page` may be a frame.

    The details of the nodes in `labeled` are opened to read their labels, which is slow.
    """
    page.wait_for_selector(".arm")
    return [
        [_to_arm(shown, arm, is_first=index == 0) for index, arm in enumerate(shown["arms"])]
        for shown in page.evaluate(_READ, [shares, labeled])
    ]


def _to_arm(shown: dict[str, Any], arm: dict[str, Any], *, is_first: bool) -> ShownArm:
    texts = [*shown["sentences"], *arm["sentences"]]
    return ShownArm(
        clock=shown["clock"],
        strategy=arm["strategy"],
        nodes=_to_unique_dict([_to_node(node) for node in arm["nodes"]]),
        tasks=_to_unique_dict([_to_task(*task) for task in arm["tasks"]]),
        services=dict(map(_to_service, shown["services"])) if is_first else {},
        sentences=[sentence for text in texts for sentence in _SEPARATOR.split(text) if sentence],
    )


def _to_node(node: dict[str, Any]) -> tuple[str, ShownNode]:
    """What a screen reader says of a node must be what its tag, its numbers and its gauges show."""
    name, state, tasks, cpu, memory = _parse(_NODE, node["label"])
    assert (node["tag"] or "ready") == state, node
    assert node["numbers"] in ([], [f"CPU {cpu} %", f"mem {memory} %"]), node
    assert node["gauges"] == [min(int(cpu), 100), min(int(memory), 100)], node
    return name, ShownNode(state, int(tasks), (int(cpu), int(memory)), node["labels"])


def _to_task(label: str, node_around: str | None) -> tuple[str, Place]:
    name, node, state = _parse(_TASK, label)
    assert node_around in (None, node), f"{label}, but its square lies in {node_around or 'no node'}"
    return name, Place(node, state)


def _to_service(label: str) -> tuple[str, ShownService]:
    name, running, tasks, degraded = _parse(_SERVICE, label)
    return name, ShownService(int(running), int(tasks), bool(degraded))


def _parse(form: re.Pattern[str], text: str) -> tuple[str, ...]:
    match = form.fullmatch(text)
    assert match, f"{text!r} does not have the form {form.pattern!r}"
    return match.groups("")


def _to_unique_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    assert len(dict(pairs)) == len(pairs), f"a name is shown twice: {pairs}"
    return dict(pairs)
