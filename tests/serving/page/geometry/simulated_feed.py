"""A live page whose cluster is simulated, so that minutes of a seeded history take no time."""

from pathlib import Path
from typing import Any

import msgspec
import yaml

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import load_simulation_host
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.serving.page import LiveScene, PageSource, encode_scene, page_html
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.scenarios.scenario_loader import load_scenario
from swarmlab.sim.scenarios.scenario_runner import play_scenario

#: The browser gets each answer from the test, and sends nothing.
URL = "http://localhost/"
#: Replaces the stream of news with one that the test writes to.
_STREAM = "window.EventSource = class { constructor() { window.stream = this } close() {} }"


class SimulatedFeed:
    """Runs a scenario, and keeps what a server would send about it."""

    def __init__(self, scenario: dict[str, Any], folder: Path, seed: int) -> None:
        path = folder / "scenario.yml"
        path.write_text(yaml.safe_dump(scenario))
        [self._strategy] = scenario["strategies"]
        #: The state after each commit, with its second.
        self.views: list[tuple[float, Snapshot]] = []
        #: The messages of the stream, in groups that a quiet second separates.
        self.bursts: list[list[str]] = []
        play_scenario(load_scenario(path), load_simulation_host(self._strategy), str(path), seed, follow=self._follow)
        self._last_state = encode_scene(self._scene.scene(self._events.now))

    def open(self, page: Any, *, at_the_end: bool = False) -> None:
        """Load the page at the start of the scenario, or after it."""
        state = self._last_state if at_the_end else self._first_state
        page.add_init_script(_STREAM)
        page.route("**/*", lambda route: route.fulfill(content_type="text/html", body=page_html()))
        page.route("**/page/state?packed", lambda route: route.fulfill(content_type="application/json", body=state))
        page.goto(URL)
        page.wait_for_selector(".arm")

    def _follow(self, cluster: SimCluster) -> None:
        self._events = cluster.events
        unused: Any = None
        source = PageSource(self, lambda: cluster.view, unused, lambda: (self._strategy, ""), unused)
        self._scene = LiveScene(source, cluster.view, cluster.events.now)
        self._first_state = encode_scene(self._scene.scene(cluster.events.now))
        cluster.subscribe(self._record)

    def _record(self, committed: Committed) -> None:
        now = self._events.now
        second = api.between(self._events.start, now) / api.SECOND
        if not self.views or second - self.views[-1][0] > 1:
            self.bursts.append([])
        self.views.append((second, committed.view))
        self._scene.add(committed, now)
        list(self._scene.record())
        if news := self._scene.news(now):
            self.bursts[-1].append(msgspec.json.encode(news).decode())


def send_news(page: Any, messages: list[str]) -> None:
    page.evaluate("messages => messages.forEach(data => stream.onmessage({ data }))", messages)
