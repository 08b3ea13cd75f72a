"""The story in a real browser: a node dies and comes back; each strategy makes something else of it."""

from pathlib import Path

import pytest
from measure_frames import map_scene
from support.browser import node_of, open_page, start_browser

from swarmlab.serving.page import Scene, page_html
from swarmlab.sim.scenarios.scenes import STORY, STORY_SEED, STORY_STRATEGIES, record_scene

MOVED = ("web.4", "api.2", "api.6")


@pytest.fixture(scope="module")
def story() -> Scene:
    return record_scene(STORY, STORY_STRATEGIES, STORY_SEED)


@pytest.fixture(scope="module")
def browser():
    with start_browser() as started:
        yield started


@pytest.mark.quick
def test_nodes(story):
    """Both strategies have the same nodes, and each fact has its time."""
    spread, rebalance = ([(int(one.at), one.name, one.state) for one in panel.nodes] for panel in story.panels)
    assert spread == rebalance
    assert [state for _, name, state in spread if name == "w4"] == ["ready", "silent", "lost", "back"]


def test_a_node_that_comes_and_goes(tmp_path):
    """The page has the word of the rebalancer for it, after the third loss in five minutes."""
    events = [
        f"  - {{at: {at}s, {what}: w2}}" for at, what in zip(range(20, 200, 30), 3 * ("stop", "start"), strict=True)
    ]
    head = [
        "description: A node comes and goes.",
        "nodes: [{name: w, count: 2}]",
        "services: {web: {replicas: 2}}",
        "strategies: [spread]",
        "until: 5m",
        "events:",
    ]
    (tmp_path / "flapping.yml").write_text("\n".join([*head, *events]))
    scene = record_scene(tmp_path / "flapping.yml")
    states = [node.state for node in scene.panels[0].nodes if node.name == "w2" and node.state != "silent"]
    assert states == ["ready", "lost", "back", "lost", "back", "lost", "flapping", "ready"]


def test_each_failure_counts_once(tmp_path):
    """Old tasks of the slot are deleted meanwhile."""
    (tmp_path / "loop.yml").write_text(
        "description: A crash loop.\nnodes: [{name: w, count: 2}]\nstrategies: [spread]\nuntil: 2m\n"
        "services: {crash: {replicas: 1, restart: {delay: 1s, max-attempts: 19}, tasks: {run-fails: 1.0}}}"
    )
    assert record_scene(tmp_path / "loop.yml").panels[0].troubles[-1].failures == 20


def test_a_global_task_does_not_restart_elsewhere(browser, tmp_path):
    (tmp_path / "agents.yml").write_text(
        "description: A node with a global task is lost.\nnodes: [{name: w, count: 2}]\nstrategies: [spread]\n"
        "until: 2m\nservices: {web: {replicas: 4}, agent: {mode: global}}\nevents: [{at: 20s, stop: w2}]"
    )
    (tmp_path / "agents.html").write_text(page_html(record_scene(tmp_path / "agents.yml")))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/agents.html")
        assert page.inner_text("h2 > span") == "2 of its 3 tasks have restarted on other nodes."


@pytest.mark.long
def test_a_removed_service_has_not_recovered(browser, tmp_path):
    (tmp_path / "removal.yml").write_text(
        "description: A crash loop is removed.\nnodes: [{name: w, count: 2}]\nstrategies: [spread]\nuntil: 2m\n"
        "services: {loop: {replicas: 1, restart: {delay: 1s}, tasks: {run-fails: 1.0}}, web: {replicas: 1}}\n"
        "events: [{at: 60s, remove: loop}]"
    )
    (tmp_path / "removal.html").write_text(page_html(record_scene(tmp_path / "removal.yml")))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/removal.html")
        page.get_by_text("loop was removed").first.wait_for(state="attached")
        assert page.get_by_text("loop recovers").count() == 0


def test_squares(story, browser, tmp_path):
    """At each step, the square of a task is in the box of its node."""
    (tmp_path / "story.html").write_text(page_html(story))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/story.html")
        time = page.locator("#seek")
        time.focus()
        time.press("Home")
        time.press("PageUp")  # The services are deployed.
        seen = []
        for _ in range(6):
            places = [{task: node_of(page, strategy, task) for task in MOVED} for strategy in STORY_STRATEGIES]
            seen.append([page.inner_text("h1"), *places])
            time.press("PageUp")
        time.press("End")
        assert time.get_attribute("aria-valuetext").endswith(", Node w4 died and came back.")
        verdicts = [page.inner_text(f'[aria-label="strategy {strategy}"] h2') for strategy in STORY_STRATEGIES]
    assert [verdict.split("\n")[-1] for verdict in verdicts] == ["It stays empty.", "2 tasks have moved back."]
    at_home = dict.fromkeys(MOVED, "w4")
    elsewhere = {"web.4": "w2", "api.2": "w3", "api.6": "w1"}
    assert seen == [
        ["10 tasks running on 4 nodes.", at_home, at_home],
        ["Node w4 stops answering.", at_home, at_home],
        ["Node w4 is lost.", elsewhere, elsewhere],  # They have their nodes during the restart delay.
        ["Node w4 is lost.", elsewhere, elsewhere],
        ["Node w4 died and came back.", elsewhere, elsewhere],
        ["Node w4 died and came back.", elsewhere, {**elsewhere, "web.4": "w4", "api.6": "w4"}],
    ]


def test_map_of_a_large_cluster(browser, tmp_path):
    """The numbers on the map are those of the moment that is shown, in whatever order the moments are shown."""
    (tmp_path / "map.html").write_text(page_html(map_scene()))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/map.html")
        time = page.locator("#seek")
        time.focus()
        seen = []
        for key in ("Home", "End", *["PageDown"] * 4, "End"):
            time.press(key)
            seen.append([page.inner_text("h1"), *page.locator(".call:visible").all_inner_texts()])
    assert seen == [
        ["10,000 tasks running on 1,000 nodes."],
        ["All nodes of rack-3 died and came back.", "rack-3: empty", "rack-3: 500 tasks"],
        ["All nodes of rack-3 died and came back.", "rack-3: empty", "rack-3: 500 tasks"],
        ["All nodes of rack-3 died and came back.", "rack-3: empty", "rack-3: empty"],
        ["All nodes of rack-3 are lost.", "rack-3: lost", "rack-3: lost"],
        ["10,000 tasks running on 1,000 nodes."],
        ["All nodes of rack-3 died and came back.", "rack-3: empty", "rack-3: 500 tasks"],
    ]


def test_example_is_the_story():
    """The scenario that the page tells is the one of the examples."""
    assert Path("examples/scenarios/rejoin.yml").read_text() == STORY.read_text()
