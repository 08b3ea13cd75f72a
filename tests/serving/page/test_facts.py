"""Facts hold from their time on, for each arm, and each sentence follows from those at the clock."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.browser import PAGE_OBJECT, open_page, start_browser

from swarmlab import api
from swarmlab.laboratory.experiment.meters import scene_observer
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports.scene_charts import scene_charts
from swarmlab.serving.page import Scene, SceneRecorder, StrategyPanel, join_scenes, page_html
from swarmlab.serving.page.scene import ControlStatus, PageNode, PageService, SlotChange, forget_before
from swarmlab.sim.scenarios.scenes import record_scene

W1, W2 = (PageNode(id=name, name=name, cpus=4 * 10**9) for name in ("w1", "w2"))
PANEL = StrategyPanel(strategy="spread", nodes=[W1, W2], services=[PageService(name="db")], start={"w1": ["db.1"]})
GO_TO = f"async at => {{ const page = {PAGE_OBJECT}; page.goTo(page.view.scene.time.toPosition(at)) }}"


@pytest.fixture(scope="module")
def page() -> Iterator[Any]:
    with start_browser() as browser, open_page(browser) as opened:
        yield opened


def show(page: Any, directory: Path, scene: Scene) -> None:
    (directory / "page.html").write_text(page_html(scene))
    page.goto(f"file://{directory}/page.html")


def read(page: Any, at: float, selector: str = "h1, h2 > span") -> list[str]:
    page.evaluate(GO_TO, at)
    return page.locator(selector).all_text_contents()


def test_a_verdict_lasts_as_long_as_its_facts(page: Any, tmp_path: Path) -> None:
    """The task of a drained node stays, then waits for one reason and another, and is removed."""
    changes = [
        SlotChange(at=20, slot="db.1", why="first"),
        SlotChange(at=30, slot="db.1", why="second", stays=True),
        SlotChange(at=40, slot="db.1", gone=True),
    ]
    nodes = [W1, W2, replace(W1, at=10, state="drained"), replace(W1, at=50, state="gone")]
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=nodes, changes=changes)], end=60))
    assert [read(page, at, "h2 > span, .note span") for at in (9, 19, 29, 39, 49, 59)] == [
        ["", ""],
        ["Its 1 task is still on it.", ""],
        ["Its 1 task waits.", "1 task of service db is pending: first"],
        ["Its 1 task waits.", "1 task of service db is pending: second"],
        ["", ""],
        ["", ""],
    ]


@pytest.mark.parametrize(("state", "outlines"), [("drained", ["had\ndb.1"]), ("back", [])])
def test_an_empty_node_has_the_outlines_of_its_last_outage_alone(
    page: Any, tmp_path: Path, state: str, outlines: list[str]
) -> None:
    """A node loses two tasks, gets a label and returns. One task comes back and leaves again, by a drain or a move."""
    lost = replace(W1, at=10, state="lost")
    nodes = [W1, W2, lost, replace(lost, at=15, labels={"disk": "new"}), replace(W1, at=20, state="back")]
    changes = [SlotChange(at=10, slot=slot) for slot in ("db.1", "db.2")]
    changes += SlotChange(at=30, slot="db.1", to="w1"), SlotChange(at=40, slot="db.1", to="w2")
    panel = replace(PANEL, start={"w1": ["db.1", "db.2"]}, changes=changes)
    show(page, tmp_path, Scene(panels=[replace(panel, nodes=[*nodes, replace(W1, at=40, state=state)])], end=60))
    assert [sorted(read(page, at, ".ghost")) for at in (29, 39, 59)] == [["had\ndb.1", "had\ndb.2"], [], outlines]


def test_the_history_of_a_task_has_each_reason_with_its_own_time(page: Any, tmp_path: Path) -> None:
    """A reason of less than a second is left out, and one that only repeats the last."""
    changes = [
        SlotChange(at=10, slot="db.1", why="brief"),
        SlotChange(at=10.1, slot="db.1", why="first", stays=True),
        SlotChange(at=20, slot="db.1", why="first", stays=True, cpus=1),
        SlotChange(at=30, slot="db.1", why="second", stays=True),
        SlotChange(at=40, slot="db.1", to="w2", state="starting"),
        SlotChange(at=45, slot="db.1", to="w2", stays=True),
    ]
    show(page, tmp_path, Scene(panels=[replace(PANEL, changes=changes)], end=50))
    page.evaluate(GO_TO, 5)
    page.click('[data-task="db.1"]')
    rows = ["0:00w1", "0:10pending: first", "0:30pending: second", "0:40w2"]
    assert [read(page, at, "#sections section:last-child li") for at in (25, 35, 49)] == [rows[:2], rows[:3], rows]


@pytest.mark.parametrize(("moved", "mark"), [(True, "2 moved"), (False, "2 placed")])
def test_a_mark_counts_only_moves_as_moved(page: Any, tmp_path: Path, moved: bool, mark: str) -> None:
    changes = [
        SlotChange(at=10, slot="db.1", to="w2", moved=True),
        SlotChange(at=10, slot="db.2", to="w2", moved=moved),
    ]
    show(page, tmp_path, Scene(panels=[replace(PANEL, start={"w1": ["db.1", "db.2"]}, changes=changes)], end=20))
    assert read(page, 19, ".went") == [mark]


def test_a_time_of_day_at_the_end_fits_a_narrow_window(page: Any, tmp_path: Path) -> None:
    size = page.viewport_size
    page.set_viewport_size({"width": 420, "height": 900})
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=[W1, replace(W2, at=10)])], end=20, began=1e9))
    page.evaluate(GO_TO, 20)
    width = page.evaluate("document.documentElement.scrollWidth")
    page.set_viewport_size(size)
    assert width == 420


def test_the_pending_note_keeps_the_end_in_which_long_names_differ(page: Any, tmp_path: Path) -> None:
    services = [PageService(name=f"payments-gateway-production-europe-{end}") for end in ("east", "west")]
    changes = [SlotChange(at=10, slot=f"{services[1].name}.1", why="full")]
    show(page, tmp_path, Scene(panels=[replace(PANEL, services=services, changes=changes)], end=20))
    assert read(page, 19, ".note span") == ["1 task of service payments-gateway-producti…west is pending: full"]


def test_the_pending_note_gives_a_reason_only_to_those_that_have_it(page: Any, tmp_path: Path) -> None:
    waits = {"gpu.1": "no GPU", "big.1": "full", "big.2": "no GPU"}
    changes = [SlotChange(at=10 * turn, slot=slot, why=why) for turn, (slot, why) in enumerate(waits.items(), 1)]
    show(page, tmp_path, Scene(panels=[replace(PANEL, changes=changes)], end=40))
    assert [read(page, at, ".note span") for at in (25, 35)] == [
        ["2 tasks are pending; 1 of service gpu: no GPU"],
        ["3 tasks are pending; 2 of them: no GPU"],
    ]


@pytest.mark.parametrize(
    ("state", "later"), [("back", "1 task running on 1 of 2 nodes."), ("lost", "Node w2 is lost.")]
)
def test_an_event_that_is_over_leaves_the_headline(page: Any, tmp_path: Path, state: str, later: str) -> None:
    nodes = [W1, W2, replace(W2, at=5, state="silent"), replace(W2, at=10, state=state)]
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=nodes)], end=1000))
    assert read(page, 609, "h1")[0].startswith("Node w2 ")
    assert read(page, 611, "h1") == [later]


def test_tasks_of_a_silent_node_do_not_count_as_running(page: Any, tmp_path: Path) -> None:
    nodes = [W1, W2, replace(W1, at=10, state="silent"), replace(W2, at=20, state="silent")]
    nodes += replace(W1, at=30, state="back"), replace(W2, at=30, state="back")
    panel = replace(PANEL, nodes=nodes, start={"w1": ["db.1"], "w2": ["db.2", "db.3"]})
    show(page, tmp_path, Scene(panels=[panel], end=40))
    assert [read(page, at, "#services span") + read(page, at, "#also") for at in (15, 25, 35, 15)] == [
        ["2/3", "w1 silent · 2 tasks running on 1 of 2 nodes, 1 unknown."],
        ["?/3", "w1, w2 silent · No tasks known to run, 3 unknown."],
        ["\N{MULTIPLICATION SIGN}3", "3 tasks running on 2 nodes."],
        ["2/3", "w1 silent · 2 tasks running on 1 of 2 nodes, 1 unknown."],
    ]


def test_a_manager_without_an_agent_is_no_news_for_long(page: Any, tmp_path: Path) -> None:
    manager = replace(W2, state="agentless")
    nodes = [W1, manager, replace(manager, at=5, state="silent"), replace(manager, at=10)]
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=nodes)], end=1000))
    counts = "1 task running on 1 of 2 nodes."
    assert read(page, 30, "h1, #also, h2 > span") == ["Node w2 answers again.", counts, ""]
    assert read(page, 700, "h1, #also") == [counts, ""]


@pytest.mark.parametrize(
    ("event", "moved", "present", "past"),
    [
        (replace(W1, state="lost"), False, "Its 1 task restarts on another", "Its 1 task has restarted on another"),
        (replace(W2, state="back"), True, "1 task moves there", "1 task has moved there"),
        (replace(W2, state="back"), False, "1 task starts there", "1 task has started there"),
    ],
    ids=["restart", "move", "start"],
)
def test_the_tense_follows_the_task(
    page: Any, tmp_path: Path, event: PageNode, moved: bool, present: str, past: str
) -> None:
    """The task starts, runs and stops."""
    start = SlotChange(at=20, slot="db.1", to="w2", state="starting", moved=moved)
    changes = [start, replace(start, at=30, state="", stays=True), replace(start, at=40, state="stopping", stays=True)]
    panel = replace(PANEL, nodes=[W1, W2, replace(event, at=10)], changes=changes)
    show(page, tmp_path, Scene(panels=[panel], end=50))
    verdicts = [read(page, at, "h2 > span")[0] for at in (25, 35, 45)]
    assert (verdicts[0].startswith(present), verdicts[1].startswith(past), verdicts[2]) == (True, True, ""), verdicts


def test_arms_have_their_own_nodes_reservations_and_strategies(page: Any, tmp_path: Path) -> None:
    larger = SlotChange(at=10, slot="db.1", to="w1", stays=True, cpus=3 * 10**9)
    controls = [ControlStatus(at=20, strategy="binpack"), ControlStatus(at=30, outage="No manager leads")]
    left = replace(PANEL, reservations={"db.1": (10**9, 0)}, changes=[larger], controls=controls)
    right = replace(PANEL, strategy="other", nodes=[W1, replace(W2, at=20)])
    show(page, tmp_path, Scene(panels=[left, right], end=40))
    shown = "h2 code, .node:not([hidden]) small > :first-child"
    assert read(page, 9, shown) == ["spread", "CPU 25 %", "CPU 0 %", "other", "CPU 0 %"]
    assert read(page, 21, shown) == ["binpack", "CPU 75 %", "CPU 0 %", "other", "CPU 0 %", "CPU 0 %"]
    assert read(page, 31) == [
        "spread and other, side by side.",
        "No manager leads.",
        "Node w2 has joined.",
    ]


def test_nodes_get_their_group_with_the_first_service_that_spreads(page: Any, tmp_path: Path) -> None:
    """A node that joins later is no member of its zone at an earlier event."""
    (tmp_path / "zones.yml").write_text(
        "nodes: [{name: a, count: 3, labels: {zone: east}}, {name: b, count: 2, labels: {zone: west}}]\n"
        "services: {web: {replicas: 5, spread-over: [node.labels.zone]}}\nstrategies: [spread]\nuntil: 1m\n"
        "events: [{at: 20s, drain: a1}, {at: 20s, drain: a2}, {at: 40s, drain: b1}, {at: 40s, drain: b2}]"
    )
    scene = record_scene(tmp_path / "zones.yml")
    [panel] = scene.panels
    assert list({node.name: node.group for node in panel.nodes}.values()).count("east") == 3
    late = PageNode(at=50, id="b3", name="b3", group="west")
    show(page, tmp_path, replace(scene, panels=[replace(panel, nodes=[*panel.nodes, late])]))
    assert read(page, 30, "h1") + read(page, 45, "h1") == [
        "Nodes a1 and a2 are drained.",
        "All nodes of west are drained.",
    ]


def test_a_sample_has_its_time_once_the_cluster_has_changed(page: Any, tmp_path: Path) -> None:
    """A task comes at 20 s, and a node is drained at 50 s. The other arm has no change."""
    changes, nodes = [SlotChange(at=20, slot="db.2", to="w2")], [W1, W2, replace(W2, at=50, state="drained")]
    panels = [replace(PANEL, changes=changes, nodes=nodes), replace(PANEL, strategy="other")]
    used = [[(10, 1), (30, 2), (40, 2)], [(10, 1), (30, 1), (40, 1)]]
    charts = scene_charts(
        [{"nodes_used": line, "compaction": [(0, 0.5)]} for line in used], ["nodes_used", "compaction"]
    )
    show(page, tmp_path, Scene(panels=panels, charts=charts, end=60))
    assert [read(page, at, ".key b") for at in (5, 15, 25, 35, 55)] == [
        [*samples, "50 %", "50 %"]
        for samples in (["", ""], ["1", "1"], ["1 at 0:10", "1"], ["2", "1"], ["2 at 0:40", "1"])
    ]


def test_a_long_run_is_played_up_to_a_time(page: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each task comes at its own second. The arm that is cut first ends the playback."""
    rows = "".join(f"{10 * number},1000,0.1,1MiB\n" for number in range(10))
    (tmp_path / "tasks.csv").write_text(f"arrival,lifetime,cpus,memory\n{rows}")
    run = Run(workload=str(tmp_path / "tasks.csv"), cluster="2x4cpu/16GiB", strategy="spread", scene=True)
    whole = msgspec.json.decode(simulate(run).scene.json, type=Scene)
    monkeypatch.setattr(scene_observer, "MAX_CHANGES", 7)
    cut = msgspec.json.decode(simulate(run).scene.json, type=Scene)
    assert (whole.run_end, cut.run_end) == (None, whole.end)
    scene = join_scenes([whole, cut])
    assert scene.panels[0].changes == scene.panels[1].changes == tuple(cut.panels[0].changes)
    show(page, tmp_path, scene)
    assert read(page, 25, "h1") == ["3 tasks running on 2 nodes."]
    assert page.inner_text("#also").startswith("The playback stops at ")


def record_workload(directory: Path, machines: str, events: list[tuple[int, str, str]], tasks: list[int]) -> Scene:
    """Return the scene of replicas that arrive at these seconds. Each letter is a machine with room for one."""
    count = len(tasks)
    trace = {
        "format": "swarmlab-trace",
        "version": 1,
        "name": "web",
        "machines": [{"name": name, "cpus": 1, "memory": 2**30} for name in machines],
        "kinds": [{"name": "web", "service": True, "cpus": 1, "memory": 2**20}],
        "events": [{"at": api.seconds(at), "event": event, "machine": name} for at, event, name in events],
        "tasks": {
            "at": [*map(api.seconds, tasks)],
            "kind": [0] * count,
            "lifetime": [-1] * count,
            "batch": [*range(count)],
        },
    }
    (directory / "trace.json").write_text(json.dumps(trace))
    run = Run(workload=str(directory / "trace.json"), strategy="spread", horizon=api.seconds(300), scene=True)
    return msgspec.json.decode(simulate(run).scene.json, type=Scene)


def test_an_outage_that_no_manager_notices_is_marked(page: Any, tmp_path: Path) -> None:
    show(page, tmp_path, record_workload(tmp_path, "a", [(60, "stop", "a"), (65, "start", "a")], [10]))
    assert read(page, 62) == ["Node a stops answering.", "The state of its 1 task is unknown."]
    assert read(page, 65.5) == ["Node a answers again.", "1 task has failed."]
    assert read(page, 90) == ["Node a answers again.", "1 task has started there."]
    assert read(page, 90, ".mark")[0] == "a back"
    assert read(page, 90, ".went, .none") == ["1 started", "1 restarted"]


def test_a_reason_that_the_simulator_keeps_has_its_time(page: Any, tmp_path: Path) -> None:
    """Two nodes are lost when four replicas come. One of them returns, and two replicas still have no room."""
    events = [(1, "stop", "b"), (1, "stop", "c"), (200, "start", "b")]
    show(page, tmp_path, record_workload(tmp_path, "abc", events, [20, 30, 40, 50]))
    reason = "no suitable node (2 nodes not available for new tasks; insufficient resources on 1 node)"
    assert read(page, 35, ".note span") == [f"1 task of service web is pending: as of 0:30, {reason}"]
    assert read(page, 250, ".note span") == [f"2 tasks of service web are pending: as of 0:40 to 0:50, {reason}"]
    assert read(page, 250, "h1") == ["Service web is degraded: no node fits."]
    page.locator('[data-task="web.4"]').click()
    page.get_by_text(f"As of 0:50, {reason}.").wait_for(timeout=5000)


def test_a_reason_keeps_its_time_when_the_node_of_the_lost_task_returns(page: Any, tmp_path: Path) -> None:
    """Two replicas are lost, each with its node. The node of the later one returns, and the earlier one takes it."""
    events = [(60, "stop", "a"), (100, "stop", "b"), (200, "start", "b")]
    show(page, tmp_path, record_workload(tmp_path, "ab", events, [10, 20]))
    reason = "no suitable node (2 nodes not available for new tasks)"
    assert read(page, 250, ".note span") == [f"1 task of service web is pending: as of 1:55, {reason}"]


def test_another_reason_of_a_pending_slot_has_its_own_time() -> None:
    reasons = {10: "no node is ready", 20: "no node is ready", 30: "all nodes are full", 40: "all nodes are full"}
    changes = [SlotChange(at=at, slot="db.1", why=why) for at, why in reasons.items()]
    dated = scene_observer._date_reasons(replace(PANEL, changes=changes)).changes
    assert [change.found_at for change in dated] == [None, 10, None, 30]


def test_a_service_that_cannot_be_placed_is_a_trouble_after_a_minute(tmp_path: Path) -> None:
    (tmp_path / "huge.yml").write_text(
        "nodes: [{name: w, count: 1}]\nstrategies: [spread]\nuntil: 5m\n"
        "services: {huge: {replicas: 1, constraints: [node.labels.gpu==yes]}}"
    )
    scene = record_scene(tmp_path / "huge.yml")
    [trouble] = scene.panels[0].troubles
    assert (int(trouble.at), trouble.severe, trouble.wanted, scene.end) == (62, True, 1, trouble.at + 20)


def test_the_cost_of_a_scenario_follows_its_events_and_not_its_length(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each fact has its own instant, also those that no commit reports."""
    (tmp_path / "long.yml").write_text(
        "nodes: [{name: w, count: 2}]\nstrategies: [spread]\nuntil: 1h\nservices: {web: {replicas: 1}}\n"
        "events: [{at: 30.1s, flap: w2, times: 3, every: 60s}, {at: 20m, restart-manager: 2.1s}]"
    )
    looks, set_silent = [], SceneRecorder.set_silent
    monkeypatch.setattr(SceneRecorder, "set_silent", lambda *call: looks.append(set_silent(*call)))
    [panel] = record_scene(tmp_path / "long.yml").panels
    assert len(looks) < 20
    assert next(node.at for node in panel.nodes if node.state == "silent") == 30.1
    flapping, stable = panel.nodes[-2:]
    assert (flapping.state, stable.state, stable.at) == ("flapping", "ready", pytest.approx(flapping.at + 60))
    assert [(control.at, bool(control.outage)) for control in panel.controls] == [(1200, True), (1202.1, False)]


def test_forgetting_keeps_the_facts_that_hold_and_drops_what_is_gone() -> None:
    labeled, update = replace(W1, at=5, labels={"gpu": "yes"}), SlotChange(at=5, slot="db.1", to="w1", cpus=7)
    panel = replace(
        PANEL,
        nodes=[W1, W2, labeled, replace(W2, at=6, state="gone")],
        services=[*PANEL.services, PageService(name="old"), PageService(at=6, name="old", removed=True)],
        controls=[ControlStatus(at=1, outage="none"), ControlStatus(at=2, strategy="binpack")],
        changes=[update],
    )
    later = forget_before(panel, 10)
    assert (later.nodes, later.services, later.controls) == ((labeled,), (*PANEL.services,), (panel.controls[1],))
    assert later.reservations == {"db.1": (7, 0)}
