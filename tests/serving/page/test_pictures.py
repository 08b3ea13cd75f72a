"""Pictures that hold at each width: nothing lies on a label, nothing leaves the window, foreign text stays text."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from live_page import FAULTS
from msgspec.structs import replace
from support.browser import PAGE_OBJECT, node_of, open_page, start_browser

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports.run_scenes import scenario_scene
from swarmlab.serving.page import Scene, StrategyPanel, page_html
from swarmlab.serving.page.scene import PageNode, PageService, SlotChange
from swarmlab.serving.page.service_troubles import ServiceTrouble
from swarmlab.sim.scenarios.scenes import STORY, STORY_SEED, STORY_STRATEGIES

WIDTHS = (1400, 820, 390)
#: The sentence that a live page has below a trouble.
COUNTS = f"""async () => {{
    const sentences = await import("page/scene/sentences.js"), view = {PAGE_OBJECT}.view
    return sentences.describeCounts(view.censuses[0])
}}"""
#: Gives a saved page its scene, and then news, as the feed of a live cluster does.
READ_AS_LIVE = f"""async () => {{
    const page = {PAGE_OBJECT}, {{ readScene }} = await import("page/scene/scene.js")
    page.show(readScene(JSON.parse(document.querySelector("#scene").text), true))
}}"""
ADD_NEWS = f"""async news => {{
    const page = {PAGE_OBJECT}, {{ scene }} = page.view
    page.onNews(scene, scene.addNews(news))
}}"""


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


@pytest.fixture(scope="module")
def comparison() -> Scene:
    runs = [Run(workload=str(STORY), strategy=name, seed=STORY_SEED, scene=True) for name in STORY_STRATEGIES]
    return scenario_scene([simulate(run) for run in runs])


def crowded_scene() -> Scene:
    """Return 60 nodes with 400 tasks. Services come within seconds, a node is lost, 40 tasks wait."""
    nodes = [PageNode(id=f"n{i}", name=f"worker-{i}") for i in range(60)]
    names = [f"payments-gateway-{i}" for i in range(20)]
    changes = [SlotChange(at=1.1 * (i // 20), slot=f"{names[i // 20]}.{i}", to=f"n{i % 60}") for i in range(400)]
    changes += [
        SlotChange(at=25.0, slot=f"big.{i}", why="no suitable node (insufficient resources)") for i in range(40)
    ]
    changes += [SlotChange(at=31.0, slot=f"{names[i // 20]}.{i}", to=f"n{i // 7}") for i in range(17, 400, 60)]
    events = ((26.0, 3, "drained"), (27.5, 4, "paused"), (30.0, 17, "lost"))
    nodes += [replace(nodes[number], at=at, state=state) for at, number, state in events]
    services = [PageService(name=name) for name in (*names, "big")]
    return Scene(panels=[StrategyPanel(strategy="spread", nodes=nodes, services=services, changes=changes)])


def faults_at_each_width(page: Any) -> list[str]:
    found = []
    for width in WIDTHS:
        page.set_viewport_size({"width": width, "height": 900})
        page.evaluate("dispatchEvent(new Event('resize'))")  # The browser's own comes only with the next frame.
        found += [f"{width}: {fault}" for fault in page.evaluate(FAULTS)]
    return found


def test_long_names_are_cut_where_they_are_equal(browser: Any, tmp_path: Path) -> None:
    nodes = [PageNode(id=f"n{i}", name=f"ip-10-0-{i}-17.eu-west-1.compute.internal") for i in range(6)]
    names = [f"argocd_argocd-{part}" for part in ("server", "repo-server", "redis", "dex-server")]
    changes = [SlotChange(at=0.0, slot=f"{name}.{i}", to=f"n{i}") for name in names for i in range(6)]
    services, panels = [PageService(name=name) for name in names], [StrategyPanel(strategy="spread", changes=changes)]
    scene = Scene(panels=[replace(panels[0], nodes=nodes, services=services)])
    (tmp_path / "page.html").write_text(page_html(scene))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html")
        labels = page.locator(".node bdi").all_text_contents()
        assert [label[:10] + label[-1] for label in labels] == [f"ip-10-0-{i}-…" for i in range(6)]
        assert len(set(page.locator(".task b").all_text_contents())) == len(names)


@pytest.mark.long
def test_many_nodes(browser: Any, tmp_path: Path) -> None:
    """A filter leaves the tasks and nodes that match, and is in the address."""
    (tmp_path / "page.html").write_text(page_html(crowded_scene()))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html")
        assert page.locator(".trail").count() == 7
        assert faults_at_each_width(page) == []
        page.goto(f"file://{tmp_path}/page.html#find=gateway-7")
        page.wait_for_selector(".node.dim")
        assert page.locator(".task:not(.dim)").count() == page.locator(".node:not(.dim)").count() == 20


def test_metrics_follow_the_line_of_time(browser: Any, comparison: Scene, tmp_path: Path) -> None:
    """The returned node makes both clusters uneven; one strategy mends that with two moves."""
    assert [chart.metric for chart in comparison.charts] == ["imbalance_tasks", "moves"]
    (tmp_path / "page.html").write_text(page_html(comparison))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html")
        assert page.locator(".key").all_inner_texts() == ["spread 60 %", "rebalance 20 %", "spread 0", "rebalance 2"]
        assert faults_at_each_width(page) == []
        for key in ("End", "PageDown", "PageDown"):
            page.press("#seek", key)
        assert page.locator(".key b").all_inner_texts() == ["60 %", "60 %", "0 at 1:00", "0 at 1:00"]
        page.press("#seek", "Home")
        assert page.locator(".key b").all_inner_texts() == ["", "", "", ""], "no sample has been taken yet"


def test_a_crash_loop_is_the_headline(browser: Any, tmp_path: Path) -> None:
    """Another service has failed later, but once. Its next task waits, and both sentences count it so."""
    troubles = [
        ServiceTrouble(at=at, service=name, say="it fails", severe=True, slots=(f"{name}.1",), failures=count)
        for at, name, count in ((2.0, "loop", 7), (5.0, "once", 1))
    ]
    changes = [SlotChange(at=5.0, slot="once.1", why="no room")]
    panel = StrategyPanel(
        strategy="spread",
        start={"n1": ("loop.1", "web.1")},
        states={"failed": ("loop.1",)},
        changes=changes,
        troubles=troubles,
    )
    nodes = [PageNode(id=f"n{i}", name=f"w{i}") for i in (1, 2)]
    services = [PageService(name=name) for name in ("web", "once", "loop")]
    (tmp_path / "page.html").write_text(page_html(Scene(panels=[replace(panel, nodes=nodes, services=services)])))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html")
        assert page.inner_text("h1") == "Service loop is degraded: tasks failed."
        assert page.inner_text(".note") == "1 task of service once is pending: no room"
        assert page.evaluate(COUNTS) == "1 task running on 1 of 2 nodes, 1 failing, 1 pending."


def test_open_details_outlast_a_new_node_and_a_new_scene(browser: Any, tmp_path: Path) -> None:
    """A live page builds its picture again for a new node, and reads its scene again after a lost connection."""
    panel = StrategyPanel(strategy="spread", start={"n1": ("web.1",)})
    scene = Scene(panels=[replace(panel, nodes=[PageNode(id="n1", name="w1")], services=[PageService(name="web")])])
    (tmp_path / "page.html").write_text(page_html(scene))
    news = {"panels": [{"nodes": [{"id": "n2", "name": "w2"}], "changes": [{"at": 5, "slot": "web.1", "to": "n2"}]}]}
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html")
        page.evaluate(READ_AS_LIVE)
        page.click("text=History")
        page.evaluate(ADD_NEWS, news)
        assert (node_of(page, "spread", "web.1"), page.inner_text("h1")) == ("w2", "1 task running on 1 of 2 nodes.")
        page.evaluate(READ_AS_LIVE)
        assert (node_of(page, "spread", "web.1"), page.inner_text("h1")) == ("w1", "1 task running on 1 node.")
        assert page.locator("#details h3 :text-is('History')").is_visible()


def test_a_square_has_the_name_of_its_stack_if_two_would_look_alike(browser: Any, tmp_path: Path) -> None:
    services = (PageService(name="db"), PageService(name="a_db", stack="a"), PageService(name="a_app", stack="a"))
    nodes, start = [PageNode(id="n1", name="w1")], {"n1": tuple(f"{one.name}.1" for one in services)}
    scene = Scene(panels=[StrategyPanel(strategy="mine", nodes=nodes, services=services, start=start)], end=10.0)
    (tmp_path / "page.html").write_text(page_html(scene))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html")
        names = page.locator(".task").evaluate_all("all => all.map(one => one.firstChild.textContent)")
        assert sorted(names) == ["a_db", "app", "db"]


def test_foreign_text_stays_text(browser: Any, tmp_path: Path) -> None:
    """Markup, control characters and 4,000 letters, in names, reasons and sentences."""
    markup = "<b>x</b></script><script>document.title='owned'</script>"
    name = f"{markup}\x1b[2J\x1b\0\N{RIGHT-TO-LEFT OVERRIDE}" + 4000 * "W"
    shown = f"{markup}\N{SYMBOL FOR ESCAPE}\N{SYMBOL FOR NULL}\N{REPLACEMENT CHARACTER}" + 4000 * "W"
    node = PageNode(id="n1", name=name, labels={name: name})
    scene = Scene(
        panels=(
            StrategyPanel(
                strategy="mine",
                rule=name,
                start={"n1": (f"{name}.1",), "n2": (f"{name}.3", f"{name}.w2")},
                changes=(SlotChange(at=5.0, slot=f"{name}.1", why=name),),
                nodes=(node, PageNode(id="n2", name="w2"), replace(node, at=5.0, state="lost")),
                services=(PageService(name=name, image=name),),
                troubles=(ServiceTrouble(at=2.0, service=name, say=name, severe=True),),
            ),
        ),
        end=10.0,
    )
    (tmp_path / "page.html").write_text(page_html(scene))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html")
        assert page.text_content("h1") == f"Node {markup[:20]}… is lost."
        assert page.text_content("#also").startswith(f"Node {shown} is lost.")
        assert page.locator(".task").evaluate_all("all => all.map(one => one.dataset.task.slice(-2))") == [
            *(".1", ".3", "w2")
        ]
        assert faults_at_each_width(page) == []
        for opener, title in ((".task", f"{shown}.1"), ("#services button", shown), (".node", shown)):
            page.locator(opener).first.click()
            assert page.text_content("#details h3") == title
            assert page.evaluate("document.querySelector('#details').scrollWidth <= innerWidth")
            assert page.locator("h1 b, h2 b, .name b, .note b, #services b b, #details b, #time b").count() == 0
            page.keyboard.press("Escape")
        assert page.title() == "swarmlab"
