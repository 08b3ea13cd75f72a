"""A headline is one short sentence about what matters most now, and its details are below it or in the status."""

import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.browser import PAGE_OBJECT, open_page, start_browser
from test_facts import read, show
from test_pictures import READ_AS_LIVE

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.serving.page import NO_LEADER, Scene, StrategyPanel
from swarmlab.serving.page.scene import ControlStatus, PageNode, PageService, SlotChange
from swarmlab.serving.page.service_troubles import ServiceTrouble
from swarmlab.sim.scenarios.scenes import record_scene

W1, W2 = (PageNode(id=name, name=name) for name in ("w1", "w2"))
PANEL = StrategyPanel(strategy="spread", nodes=[W1, W2], services=[PageService(name="db")], start={"w1": ["db.1"]})
NO_ROOM = "no suitable node (insufficient resources on 2 nodes)"
DELAY = "waiting for the restart delay of its service"
BAD_UPDATE = """
nodes: [{name: w, count: 2}]
strategies: [spread]
services: {web: {replicas: 4, image: "web:1", tasks: {start: 5s}}}
events:
  - {at: 20s, update: {web: {replicas: 4, image: "web:2", update: {parallelism: 2}, tasks: {run-fails: 1.0}}}}
  - {at: 100s, rollback: web}
until: 4m
"""
#: {each headline and verdict of a scene: the lines that it takes}. Sentences change with facts, and with the end.
MEASURE_LINES = f"""async () => {{
    const page = {PAGE_OBJECT}, {{ arms, length }} = page.view.scene, lines = {{}}
    const positions = arms.flatMap(arm => [...arm.factPositions, ...arm.changes.map(change => change.position)])
    for (const position of new Set([0, ...positions, length])) {{
        page.goTo(position)
        for (const element of document.querySelectorAll("h1, h2 > span")) {{
            const range = new Range()
            range.selectNodeContents(element)
            const count = new Set([...range.getClientRects()].map(box => Math.round(box.top))).size
            lines[element.textContent] = Math.max(count, lines[element.textContent] ?? 0)
        }}
    }}
    return lines
}}"""


@pytest.fixture(scope="module")
def page() -> Iterator[Any]:
    with start_browser() as browser, open_page(browser, width=360, height=740) as opened:
        yield opened


def a_failure(service: str, wanted: int, at: float = 10, how: str = "tasks failed") -> ServiceTrouble:
    say, slots = f"{how}, last {service}.1: exit 3", (f"{service}.1",)
    return ServiceTrouble(at=at, service=service, say=say, wanted=wanted, severe=True, slots=slots, failures=1)


def a_wait(service: str, wanted: int, at: float = 5) -> ServiceTrouble:
    return ServiceTrouble(at=at, service=service, say=f"{service}.1 is pending", wanted=wanted, severe=True)


def draw_scenario(rng: random.Random) -> dict[str, Any]:
    """Return a scenario with long names, a service that does not fit, an update, outages and drains."""
    prefix = "production-europe-west-worker-"
    nodes = [f"{prefix}{number}" for number in range(1, 5)]
    names = [f"payments-{word}"[: rng.randint(12, 40)] for word in ("gateway-backend-production", "ledger", "mailer")]
    services: dict[str, Any] = {name: {"replicas": rng.randint(1, 6), "cpus": rng.choice((0.5, 1))} for name in names}
    services["recommendation-model-trainer"] = {"cpus": 900}
    events: list[dict[str, Any]] = [{"at": "30s", "update": {names[0]: services[names[0]] | {"cpus": 0.25}}}]
    events.append({"at": "150s", "remove": "recommendation-model-trainer"})
    for turn in range(1, 4):
        begin, end = rng.choice((("stop", "start"), ("drain", "activate")))
        for node in rng.sample(nodes, rng.randint(1, 3)):
            events += {"at": f"{200 * turn}s", begin: node}, {"at": f"{200 * turn + 120}s", end: node}
    return {
        "strategies": ["spread", "rebalance"],
        "nodes": [{"name": prefix, "count": 4, "cpus": rng.choice((3, 16))}],
        "services": services,
        "events": sorted(events, key=lambda event: int(event["at"][:-1])),
        "until": "15m",
    }


@pytest.mark.long
@pytest.mark.search(3)
def test_each_headline_fits_two_lines_of_a_phone(page: Any, tmp_path: Path, seed: int) -> None:
    (tmp_path / "long.yml").write_text(json.dumps(draw_scenario(random.Random(seed))))
    scene = record_scene(tmp_path / "long.yml")
    panels = [replace(panel, strategy=f"{panel.strategy} + refill + keep-apart") for panel in scene.panels]
    show(page, tmp_path, replace(scene, panels=panels))
    lines = page.evaluate(MEASURE_LINES)
    assert len(lines) > 8
    assert [text for text, count in lines.items() if count > 2 or ". " in text] == []


@pytest.mark.parametrize(
    ("panel", "headline", "full"),
    [
        (
            replace(PANEL, controls=[ControlStatus(at=5, outage=NO_LEADER)]),
            "No manager leads.",
            f"{NO_LEADER}.",
        ),
        (
            replace(PANEL, services=[PageService(name="db", update="updating")]),
            "Service db is being updated.",
            "1 task running on 1 of 2 nodes.",
        ),
        (
            replace(PANEL, nodes=[W1, W2, replace(W2, at=5, name=f"rack-{30 * 'x'}-2", state="lost")]),
            f"Node rack-{15 * 'x'}… is lost.",
            f"Node rack-{30 * 'x'}-2 is lost.",
        ),
        (
            replace(PANEL, start={"w1": ["db.1", "db.2", "db.3"]}, states={"failed": ["db.2"], "starting": ["db.3"]}),
            "1 task running on 1 of 2 nodes.",
            "1 task running on 1 of 2 nodes, 1 failing, 1 starting.",
        ),
    ],
    ids=["outage", "update", "name", "counts"],
)
def test_the_long_form_is_below_the_headline(
    page: Any, tmp_path: Path, panel: StrategyPanel, headline: str, full: str
) -> None:
    show(page, tmp_path, Scene(panels=[panel], end=10))
    shown, remarks = read(page, 9, "h1, #also")
    assert (shown, remarks.split(" · ")[0]) == (headline, full)


def test_services_that_are_down_come_first(page: Any, tmp_path: Path) -> None:
    """Other services have failed later, and then a node is lost. Of those that run, the larger loss comes first."""
    waiting = ["gpu.1", "big.1", "big.2"]
    changes = [SlotChange(at=1, slot=slot, why=NO_ROOM) for slot in waiting]
    changes += SlotChange(at=30, slot="big.1", gone=True), SlotChange(at=30, slot="big.2", gone=True)
    panel = replace(
        PANEL,
        nodes=[W1, W2, replace(W2, at=15, state="lost")],
        services=[PageService(name=name) for name in ("web", "db", "gpu", "big")],
        start={"w1": ["web.1", "web.2", "web.3", "db.1", "db.2"]},
        states={"failed": ["web.1", "db.1"]},
        changes=changes,
        troubles=[
            *(a_wait("big", 2), a_wait("gpu", 1, 6), a_failure("db", 2), a_failure("web", 3, 11)),
            ServiceTrouble(at=30, service="big"),
        ],
    )
    show(page, tmp_path, Scene(panels=[panel], end=40))
    assert read(page, 20, "h1, #services b") == ["2 services are down: no node fits.", "big", "gpu", "db", "web"]
    assert read(page, 35) == ["Service gpu is down: no node fits.", "1 task waits."]
    page.click("#status")
    assert "Node w2 is lost. It had no tasks." in page.locator("#sections p").all_text_contents()
    assert page.locator("#sections li").all_text_contents() == [
        f"gpu0 of 1 tasks running; gpu.1 is pending: {NO_ROOM}",
        "db1 of 2 tasks running; tasks failed, last db.1: exit 3",
        "web2 of 3 tasks running; tasks failed, last web.1: exit 3",
    ]


def test_the_cause_is_the_present_one(page: Any, tmp_path: Path) -> None:
    """A task fails, waits for its restart delay, finds no node, and is then held back by a quota."""
    changes = [
        SlotChange(at=10, slot="db.1", why=DELAY),
        SlotChange(at=20, slot="db.1", why=NO_ROOM, stays=True),
        SlotChange(at=30, slot="db.1", why="db is over its quota", stays=True),
    ]
    panel = replace(PANEL, start={"w1": ["db.1", "db.2"]}, changes=changes, troubles=[a_failure("db", 2)])
    show(page, tmp_path, Scene(panels=[panel], end=40))
    assert [read(page, at) for at in (15, 25, 35)] == [
        ["Service db is degraded: tasks failed.", "Its tasks have failed once."],
        ["Service db is degraded: no node fits.", "1 task waits."],
        ["Service db is degraded: tasks pending.", "1 task waits."],
    ]
    page.click("#services button")
    assert page.locator("#sections p").all_text_contents() == [
        "1 of 2 tasks running; db.1 is pending: db is over its quota",
        "Earlier: tasks failed, last db.1: exit 3; 1 failure so far",
    ]
    page.click("#sections button:text-is('db.1')")
    assert "db is over its quota." in page.locator("#sections p").all_text_contents()


def test_services_that_are_down_for_different_causes_get_none(page: Any, tmp_path: Path) -> None:
    panel = replace(
        PANEL,
        services=[PageService(name=name) for name in ("db", "gpu")],
        states={"failed": ["db.1"]},
        changes=[SlotChange(at=1, slot="gpu.1", why=NO_ROOM)],
        troubles=[a_wait("gpu", 1), a_failure("db", 1, how="its tasks fail repeatedly")],
    )
    show(page, tmp_path, Scene(panels=[panel], end=20))
    assert read(page, 15) == ["2 services are down.", "1 task waits."]


def test_all_services_without_a_running_task_are_counted_as_down(page: Any, tmp_path: Path) -> None:
    """The server has reported only gpu as down. The task of db is on a silent node, and job is not replicated."""
    replicas = {"gpu": 1, "api": 1, "db": 1, "web": 2, "job": None, "old": 1}
    panel = replace(
        PANEL,
        nodes=[W1, W2, replace(W1, at=3, state="silent")],
        services=[PageService(name=name, replicas=count, removed=name == "old") for name, count in replicas.items()],
        start={"w1": ["db.1"], "w2": ["web.1", "old.1"]},
        states={"stopping": ["old.1"]},
        changes=[SlotChange(at=1, slot=slot, why=NO_ROOM) for slot in ("gpu.1", "api.1", "web.2", "job.1")],
        troubles=[a_wait("web", 2, 4), a_wait("gpu", 1, 10)],
    )
    show(page, tmp_path, Scene(panels=[panel], end=20))
    assert read(page, 9, "h1, #services strong") == ["Service web is degraded: no node fits.", "1/2"]
    headline, remarks, *counts = read(page, 20, "h1, #also, #services span")
    assert (headline, counts[:4]) == ("2 services are down: no node fits.", ["0/1", "0/1", "1/2", "?/1"])
    assert remarks.split(" · ") == [
        f"Service gpu: 0 of 1 tasks running; gpu.1 is pending: {NO_ROOM}",
        "w1 silent",
        "1 task running on 1 of 2 nodes, 1 stopping, 4 pending, 1 unknown.",
        "1 more service down",
        "1 more service degraded",
    ]
    page.click("#status")
    assert page.locator("#sections :is(h4, li button)").all_text_contents() == [
        *("Services that are down", "gpu", "api"),
        *("Degraded services", "web"),
    ]
    page.evaluate("() => { window.fetch = () => new Promise(() => {}) }")  # No server computes forecasts.
    page.evaluate(READ_AS_LIVE)
    page.evaluate(f"async () => {PAGE_OBJECT}.onConnection(false)")
    assert page.title() == "2 services down · swarmlab"


@pytest.mark.parametrize(
    ("cpus", "memory", "ending"), [(4, 4, "."), (5, 4, ": no node fits."), (4, 5, ": no node fits.")]
)
def test_a_reason_from_before_a_change_of_nodes_is_not_the_cause(
    page: Any, tmp_path: Path, cpus: int, memory: int, ending: str
) -> None:
    """The task keeps its first reason while the only node is lost and returns. The page sees whether it has room."""
    node = replace(W1, cpus=4, memory=4)
    panel = replace(
        PANEL,
        nodes=[node, replace(node, at=10, state="lost"), replace(node, at=20, state="back")],
        start={},
        changes=[SlotChange(at=1, slot="db.1", why=NO_ROOM, is_dated=True, cpus=cpus, memory=memory)],
        troubles=[a_wait("db", 1)],
    )
    show(page, tmp_path, Scene(panels=[panel], end=30))
    texts = [read(page, at, "h1, #also") for at in (9, 19, 29)]
    pending = "Service db: 0 of 1 tasks running; db.1 is pending"
    assert [(headline, remarks.split(" · ")[0]) for headline, remarks in texts] == [
        ("Service db is down: no node fits.", f"{pending}: as of 0:01, {NO_ROOM}"),
        ("Service db is down: no node available.", pending),
        (f"Service db is down{ending}", pending),
    ]


def test_tasks_that_died_with_their_node_are_no_crash_loop(page: Any, tmp_path: Path) -> None:
    """Outages come every few minutes, and some are too short to be noticed."""
    workload = "services:count=2,replicas=1 | failures:mtbf=2m,mttr=20s,span=20m"
    result = simulate(Run(workload=workload, cluster="2x4cpu/16GiB", strategy="spread", scene=True))
    scene = msgspec.json.decode(result.scene.json, type=Scene)
    troubles = [trouble for trouble in scene.panels[0].troubles if trouble.say]
    assert [trouble for trouble in troubles if "fail" in trouble.say or trouble.failures] == []
    show(page, tmp_path, scene)
    headlines = {read(page, trouble.at, "h1")[0] for trouble in troubles}
    assert "node failed." in {headline.partition(" down: ")[2] for headline in headlines}


def test_pods_that_are_evicted_from_a_silent_node_get_a_sentence(page: Any, tmp_path: Path) -> None:
    nodes = [W1, W2, replace(W1, at=5, state="silent"), replace(W2, at=40, state="silent")]
    changes = [SlotChange(at=10, slot="db.1"), SlotChange(at=20, slot="db.1", to="w2")]
    changes.append(SlotChange(at=30, slot="db.1", gone=True))
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=nodes, changes=changes)], end=50, kubernetes=True))
    assert [read(page, at, "h2 > span")[0] for at in (9, 19, 29, 49)] == [
        "The state of its 1 task is unknown.",
        "Its 1 task waits.",
        "Its 1 task has restarted on another node.",
        "",
    ]


def test_a_paused_update_is_named_until_its_rollback_has_healed_the_service(page: Any, tmp_path: Path) -> None:
    (tmp_path / "bad.yml").write_text(BAD_UPDATE)
    scene = record_scene(tmp_path / "bad.yml")
    show(page, tmp_path, scene)
    assert read(page, 99, "h1") == ["Service web is degraded: update paused."]
    assert "has a paused update" not in page.text_content("#also")
    for trouble in scene.panels[0].troubles:
        assert read(page, trouble.at, "#services span") == ["\N{MULTIPLICATION SIGN}4"] or trouble.say
    assert read(page, scene.end, "h1, #also, #services .trouble") == [
        "4 tasks running on 2 nodes.",
        "Service web was rolled back.",
    ]


def test_a_rollback_in_a_scene_of_an_earlier_release_leaves_no_mark(page: Any, tmp_path: Path) -> None:
    services = [PageService(name="db", update="rollback_completed")]
    troubles = [ServiceTrouble(at=5, service="db", say="update rolled back")]
    show(page, tmp_path, Scene(panels=[replace(PANEL, services=services, troubles=troubles)], end=10))
    assert read(page, 9, "#also, #services .trouble") == ["Service db was rolled back."]


@pytest.mark.parametrize(
    ("start", "between", "verdict"),
    [
        ("w2", [SlotChange(at=5, slot="db.1", to="w1")], "1 task has moved back."),
        ("w1", [], "1 task has moved there."),
        (
            "w2",
            [SlotChange(at=4, slot="db.1", gone=True), SlotChange(at=5, slot="db.1", to="w1")],
            "1 task has moved there.",
        ),
    ],
    ids=["same", "other", "slot-used-again"],
)
def test_a_task_moves_back_only_to_a_node_that_it_was_on(
    page: Any, tmp_path: Path, start: str, between: list[SlotChange], verdict: str
) -> None:
    nodes = [W1, W2, replace(W2, at=5, state="lost"), replace(W2, at=10, state="back")]
    changes = [*between, SlotChange(at=15, slot="db.1", to="w2", moved=True)]
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=nodes, start={start: ["db.1"]}, changes=changes)], end=20))
    assert read(page, 19, "h2 > span") == [verdict]


def test_the_return_of_a_drained_node_leaves_the_headline(page: Any, tmp_path: Path) -> None:
    drained = replace(W2, state="drained")
    nodes = [W1, drained, replace(W2, at=5, state="silent"), replace(drained, at=10)]
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=nodes)], end=1000))
    assert read(page, 609, "h1") + read(page, 611, "h1") == [
        "Node w2 answers again.",
        "1 task running on 1 of 2 nodes.",
    ]


def test_a_return_leaves_the_headline_of_a_quiet_live_cluster(page: Any, tmp_path: Path) -> None:
    """The server sends only signs of life, which draw the page again."""
    nodes = [W1, W2, replace(W2, at=5, state="lost"), replace(W2, at=10, state="back")]
    show(page, tmp_path, Scene(panels=[replace(PANEL, nodes=nodes)], end=10))
    page.evaluate("() => { window.fetch = () => new Promise(() => {}) }")  # No server computes forecasts.
    page.evaluate(READ_AS_LIVE)
    wait = f"""async seconds => {{
        const later = Date.now() + 1000 * seconds
        Date.now = () => later;
        {PAGE_OBJECT}.onConnection(false)
        return document.querySelector("h1").textContent
    }}"""
    assert [page.evaluate(wait, seconds) for seconds in (500, 90)] == [
        "Node w2 died and came back.",
        "1 task running on 1 of 2 nodes.",
    ]


def test_further_troubles_are_counted_only_after_a_first_one(page: Any, tmp_path: Path) -> None:
    """Both arms have the same two services down, for different reasons."""
    panels = [
        replace(
            PANEL,
            strategy=strategy,
            services=[PageService(name=name, replicas=1) for name in ("gpu", "api")],
            start={},
            changes=[SlotChange(at=1, slot=slot, why=f"no suitable node ({why})") for slot in ("gpu.1", "api.1")],
            troubles=[a_wait("gpu", 1), a_wait("api", 1)],
        )
        for strategy, why in (("spread", "no GPU"), ("binpack", "no memory"))
    ]
    show(page, tmp_path, Scene(panels=panels, end=20))
    headline, remarks = read(page, 20, "h1, #also")
    assert headline == "2 services are down: no node fits."
    assert "more service" not in remarks


def test_the_details_of_a_service_count_its_unknown_tasks(page: Any, tmp_path: Path) -> None:
    panel = replace(PANEL, nodes=[W1, W2, replace(W1, at=3, state="silent")], start={"w1": ["db.1"]})
    show(page, tmp_path, Scene(panels=[panel], end=20))
    assert read(page, 20, "#services span") == ["?/1"]
    page.click("#services button")
    assert "0 of 1 task running, 1 unknown" in page.locator("#sections p").all_inner_texts()
