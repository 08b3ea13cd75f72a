"""Measures how smoothly a browser draws the map: python tests/serving/page/measure_frames.py

1,000 nodes with 10,000 tasks, two strategies side by side. First a story plays, then tasks of a live cluster change.
At last a server has such a cluster: the time until its first picture, and that of searches.
"""

import asyncio
import json
import sys
import tempfile
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

sys.path.insert(0, str(Path(__file__).parents[2]))
from support.browser import PAGE_OBJECT, open_browser

from swarmlab.serving.page import Scene, StrategyPanel, page_html
from swarmlab.serving.page.scene import PageNode, PageService, SlotChange
from swarmlab.studies.bench.pages import serve_page
from swarmlab.studies.bench.scrape import SteadyDecisions

NODES, TASKS, RACKS = 1000, 10_000, 20
#: Two strategies; the second one moves the tasks of a rack back to it.
STRATEGIES = ("spread", "rebalance")

#: Plays the story, or gives the page a change each quarter of a second; returns the times between frames.
PLAY = """
async ([page, seconds, changes]) => {
  const { scene } = page.view;
  const between = [];
  let before = 0, next = 0;
  const watch = time => {
    if (before) between.push(time - before);
    before = time;
    if (next >= 0) requestAnimationFrame(watch);
  };
  requestAnimationFrame(watch);
  const timer = setInterval(() => {
    if (changes.length) page.onNews(scene, scene.addNews(changes[next++ % changes.length]));
  }, 250);
  if (!changes.length) { page.goTo(0); page.togglePlay() }
  await new Promise(resolve => setTimeout(resolve, 1000 * seconds));
  clearInterval(timer); next = -1;
  return between;
}
"""
#: Milliseconds from the start of the page, or from now, until the frame after a search has been painted.
PAINTED = f"""async text => {{
  const start = text === null ? 0 : performance.now();
  const page = {PAGE_OBJECT};
  if (text !== null) {{ document.querySelector("#find").focus(); page.find(text) }}
  await new Promise(resolve => requestAnimationFrame(() => setTimeout(resolve)));
  return performance.now() - start;
}}"""
SEARCHES = ("s", "se", "service-1", "service-17.3", "host-99", "zone=z3", "registry", "starts", "nothing", "")
#: Makes the story the start of a live cluster.
GO_LIVE = f"""async () => {{
  const page = {PAGE_OBJECT}, {{ readScene }} = await import("page/scene/scene.js");
  page.show(readScene(JSON.parse(document.querySelector("#scene").text), true));
}}"""


def map_scene() -> Scene:
    """Return a story on a large cluster: a rack is lost, its tasks restart elsewhere, and it comes back."""
    nodes = [PageNode(id=f"n{i}", name=f"n{i}", group=f"rack-{i % RACKS}", cpus=16 * 10**9) for i in range(NODES)]
    services = [PageService(name=f"s{i}", cpus=10**9) for i in range(50)]
    start = {node.id: [f"s{i % 50}.{i}" for i in range(at, TASKS, NODES)] for at, node in enumerate(nodes)}
    lost = [node.id for node in nodes if node.group == "rack-3"]
    others = [node.id for node in nodes if node.group != "rack-3"]
    slots = [slot for node in lost for slot in start[node]]
    away = [SlotChange(at=5.0, slot=slot, why="its node is lost") for slot in slots]
    away += [SlotChange(at=6.0, slot=slot, to=others[i % len(others)]) for i, slot in enumerate(slots)]
    back = [SlotChange(at=62.0, slot=slot, to=lost[i % len(lost)], moved=True) for i, slot in enumerate(slots)]
    events = ((5.0, "lost"), (60.0, "back"))
    nodes += [replace(node, at=at, state=state) for at, state in events for node in nodes if node.id in lost]
    reservations = {slot: (10**9, 0) for some in start.values() for slot in some}
    first = StrategyPanel(
        strategy=STRATEGIES[0], start=start, reservations=reservations, nodes=nodes, services=services, changes=away
    )
    return Scene(panels=[first, replace(first, strategy=STRATEGIES[1], changes=[*away, *back])], end=80.0)


def live_changes(scene: Scene) -> list[object]:
    """Return news of a cluster in which 25 tasks, of 10,000, get another node at a time."""
    found = []
    for step in range(80):
        changes = [
            SlotChange(at=1.0 + step / 4, slot=f"s{i % 50}.{i}", to=f"n{(i * 7 + step) % NODES}", moved=True)
            for i in range(25 * step, 25 * step + 25)
        ]
        panels = [StrategyPanel(strategy=name, changes=changes) for name in STRATEGIES]
        found.append(json.loads(msgspec.json.encode({"panels": panels})))
    return found


def measure(page: Any, name: str, changes: list[object]) -> None:
    """Print the processor time of the page's script for each frame or change, and the time between frames."""
    browser = page.context.browser
    browser.start_tracing(page=page)
    between = page.evaluate(PLAY, [page.evaluate_handle(f"async () => {PAGE_OBJECT}"), 8, changes])
    events = json.loads(browser.stop_tracing())["traceEvents"]
    script = [
        event["tdur"] / 1000
        for event in events
        if event["name"] in ("FireAnimationFrame", "TimerFire") and "tdur" in event
    ]
    for label, times in (("script", script), ("between frames", between)):
        times.sort()
        print(f"{name}, {label}: median {times[len(times) // 2]:.1f} ms, 99 % {times[len(times) * 99 // 100]:.1f} ms")


def measure_answers(url: str) -> None:
    """Print the time until the first picture of a live cluster, and until that of a search."""
    with open_browser(imports=True) as page:
        firsts = []
        for _ in range(3):
            page.goto(url)
            firsts.append(page.evaluate(PAINTED, None))
        searches = sorted(page.evaluate(PAINTED, text) for text in 3 * SEARCHES)
    print(f"first picture: {', '.join(f'{first:.0f}' for first in firsts)} ms")
    print(f"search: median {searches[len(searches) // 2]:.0f} ms, longest {searches[-1]:.0f} ms")


async def serve_and_measure() -> None:
    async with serve_page(SteadyDecisions(NODES, TASKS, 200, 0).scheduler.store) as server:
        await asyncio.to_thread(measure_answers, server.url)


def main() -> None:
    scene = map_scene()
    with tempfile.TemporaryDirectory() as directory, open_browser(reduced_motion="no-preference") as page:
        document = Path(directory) / "map.html"
        document.write_text(page_html(scene))
        page.goto(f"file://{document}")
        measure(page, "the story plays", [])
        page.evaluate(GO_LIVE)
        measure(page, "25 tasks change 4 times a second", live_changes(scene))
    asyncio.run(serve_and_measure())


if __name__ == "__main__":
    main()
