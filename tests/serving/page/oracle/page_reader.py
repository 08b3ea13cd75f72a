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
    const readStatus = () => {
        document.querySelector("#status").click()
        const arms = []
        for (const section of all("#details section")) {
            const rows = [...section.querySelectorAll("li")].map(row => [...row.children].map(one => one.textContent))
            if (rows.length) arms.at(-1).push(...rows.map(([service, trouble]) => `Service ${service}: ${trouble}`))
            else arms.push(texts("p", section))
        }
        document.querySelector("#close").click()
        return arms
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
            verdict: arm.querySelector("h2 > span").textContent,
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
            headline: document.querySelector("h1").textContent,
            sentences: texts("#say :is(h1, p):not(#first)"),
            services: all("#services button[aria-label]").map(button => button.ariaLabel),
            arms: all(".arm").map(readArm),
            status: readStatus(),
        }
    })
}"""
_SEPARATOR = re.compile(r"\.? · |\. |\.$")
_NODE = re.compile(r"node (\S+), ([^,]+), (\d+) tasks?(?:, \d+ failing)?, CPU (\d+) %, memory (\d+) %")
_TASK = re.compile(r"(\S+)(?: on (\S+))?: (\w+)")
_SERVICE = re.compile(r"service (\S+), (.+)")
_COUNTS = re.compile(r"(?:with (.+): )?(\d+) of (\d+) tasks? running(?:, \d+ unknown)?(?:, (down|degraded))?")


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
    #: "down", "degraded", or "" without a trouble.
    effect: str

    @property
    def is_degraded(self) -> bool:
        """Whether it has a trouble. One that is down has, too."""
        return bool(self.effect)


class ShownArm(NamedTuple):
    """A panel at one position. The sentences above the panels must hold for each."""

    clock: str
    strategy: str
    nodes: dict[str, ShownNode]
    tasks: dict[str, Place]
    services: dict[str, ShownService]
    #: Without their periods. Those of its status come last.
    sentences: list[str]
    #: The headline of the page, and the panel's own.
    headlines: tuple[str, str]

    def count_tasks(self, state: str, service: str = "") -> int:
        """Return the number of squares in this state, of one service or of all."""
        return sum(place.state == state and service in ("", service_of(task)) for task, place in self.tasks.items())


def read_arms(page: Any, shares: list[float | None], labeled: Sequence[str] = ()) -> list[list[ShownArm]]:
    """Return the panels at each of these shares of the timeline. `page` may be a frame.

    The details of the nodes in `labeled` are opened to read their labels, which is slow.
    """
    page.wait_for_selector(".arm")
    return [
        [
            _to_arm(shown, arm, status)
            for arm, status in zip(shown["arms"], shown["status"][-len(shown["arms"]) :], strict=True)
        ]
        for shown in page.evaluate(_READ, [shares, labeled])
    ]


def _to_arm(shown: dict[str, Any], arm: dict[str, Any], status: list[str]) -> ShownArm:
    texts = [*shown["sentences"], *arm["sentences"], *status]
    return ShownArm(
        clock=shown["clock"],
        strategy=arm["strategy"],
        nodes=_to_unique_dict([_to_node(node) for node in arm["nodes"]]),
        tasks=_to_unique_dict([_to_task(*task) for task in arm["tasks"]]),
        services=dict(_to_service(label, arm["strategy"]) for label in shown["services"]),
        sentences=[sentence for text in texts for sentence in _SEPARATOR.split(text) if sentence],
        headlines=(shown["headline"], arm["verdict"]),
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


def _to_service(label: str, strategy: str) -> tuple[str, ShownService]:
    name, counts = _parse(_SERVICE, label)
    arms = [_parse(_COUNTS, text) for text in counts.split("; ")]
    [(_, running, tasks, effect)] = [arm for arm in arms if arm[0] in ("", strategy)]
    return name, ShownService(int(running), int(tasks), effect)


def _parse(form: re.Pattern[str], text: str) -> tuple[str, ...]:
    match = form.fullmatch(text)
    assert match, f"{text!r} does not have the form {form.pattern!r}"
    return match.groups("")


def _to_unique_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    assert len(dict(pairs)) == len(pairs), f"a name is shown twice: {pairs}"
    return dict(pairs)
