"""The playback of a report with several candidates, in Chromium: which arms it shows, when, and where links lead."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.browser import node_of, open_page, start_browser
from support.command_line import run_command

from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import TrialPlan
from swarmlab.laboratory.experiment.runs import Arm, Run, name_arms
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports.run_scenes import record_runs, trial_scene
from swarmlab.serving.page import Scene, StrategyPanel, page_html
from swarmlab.serving.page.scene import ControlStatus, PageNode, PageService, SlotChange
from swarmlab.serving.page.service_troubles import ServiceTrouble

REJOIN = str(Path(__file__).parents[3] / "examples/scenarios/rejoin.yml")
TASKS = "poisson:rate=1/s,tasks=4,cpu=1"
STRATEGIES = ("spread", "binpack", "rebalance")
SHOWN = "all => all.map(menu => menu.value)"


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


@pytest.fixture(scope="module")
def report(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The address of a report whose last candidate has the best balance."""
    path = tmp_path_factory.mktemp("arms") / "report.html"
    flags = "--candidate binpack --candidate rebalance --metric imbalance_tasks --seeds 4 --jobs 1 --no-cache"
    result = run_command(["ab", "-q", "--workload", REJOIN, *flags.split(), "--report-only", f"--html={path}"])
    assert result.out.startswith("Best for imbalance_tasks: rebalance"), result.out
    return path.as_uri()


@pytest.fixture(scope="module")
def saved(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The address of a saved page with three arms."""
    path = tmp_path_factory.mktemp("arms") / "page.html"
    runs = {name: simulate(Run(workload=REJOIN, strategy=name, seed=1, scene=True)) for name in STRATEGIES}
    path.write_text(page_html(record_runs(runs, ["moves"])))
    return path.as_uri()


def test_a_report_begins_with_the_winner_and_plays_while_it_is_in_view(browser: Any, report: str) -> None:
    with open_page(browser, reduced_motion="no-preference") as page:
        page.goto(report)
        frame = page.frames[1]
        frame.wait_for_selector(".arm select", state="attached")
        assert frame.locator(".arm select").evaluate_all(SHOWN) == ["spread", "rebalance"]
        assert frame.locator(".arm option").all_text_contents() == 2 * ["spread", "rebalance", "binpack"]
        assert (frame.get_attribute("#play", "aria-label"), frame.input_value("#seek")) == ("Play", "0")
        page.locator("iframe").scroll_into_view_if_needed()
        frame.wait_for_function("document.querySelector('#seek').value > 0")
        page.evaluate("scrollTo(0, 0)")
        frame.wait_for_function("document.querySelector('#play').ariaLabel === 'Play'", polling=20)
        assert float(frame.input_value("#seek")) < float(frame.get_attribute("#seek", "max"))


def test_the_reader_chooses_the_arms_and_keeps_the_time(browser: Any, saved: str) -> None:
    with open_page(browser) as page:
        page.goto(saved)
        assert page.locator(".key").all_inner_texts() == ["spread 0", "binpack 0"]
        page.get_by_label("Strategy on the right").select_option("rebalance")
        assert page.locator(".key").all_inner_texts() == ["spread 0", "rebalance 2"]
        assert page.evaluate("document.activeElement.ariaLabel") == "Strategy on the right"
        page.fill("#seek", "3")
        clock = page.get_attribute("#now", "data-clock")
        page.get_by_label("Strategy on the left").select_option("binpack")
        assert (page.get_attribute("#now", "data-clock"), page.get_attribute("#play", "aria-label")) == (clock, "Play")
        page.get_by_label("Strategy on the left").select_option("rebalance")
        assert page.locator(".arm select").evaluate_all(SHOWN) == ["rebalance", "binpack"], "they change places"
        page.reload()
        assert page.locator(".key").all_inner_texts() == ["rebalance 2", "binpack 0"]


@pytest.mark.long
def test_details_and_links_stay_in_their_arm(browser: Any, saved: str) -> None:
    def read_details() -> tuple[str, str]:
        """Return the strategy that the details name, and that of the panel in which their object is marked."""
        named = page.inner_text("#sections section:has(h4:text-is('Strategy')) p")
        return named, page.get_attribute(".arm:has(.open)", "aria-label").removeprefix("strategy ")

    with open_page(browser) as page:
        page.goto(saved)
        tasks = page.locator(".arm:last-child .task").evaluate_all("all => all.map(one => one.dataset.task)")
        task = next(one for one in tasks if node_of(page, "spread", one) != node_of(page, "binpack", one))
        page.click(f".arm:last-child [data-task='{task}']")
        assert read_details() == ("binpack", "binpack")
        page.click(f"#details .link:text-is('{node_of(page, 'binpack', task)}')")
        assert read_details() == ("binpack", "binpack")
        page.click(f"#details .link:text-is('{task}')")
        page.reload()
        assert (page.inner_text("#details h3"), *read_details()) == (task, "binpack", "binpack")
        for strategy in ("spread", "binpack"):
            page.click(f"#details .link:text-is('{task.partition('.')[0]}')")
            page.click(f"#sections section:has(h4:has-text('{strategy}')) .link:text-is('{task}')")
            assert read_details() == (strategy, strategy)


def test_what_differs_between_arms_is_shown_for_each(browser: Any, tmp_path: Path) -> None:
    """A task is pending in the second arm alone. The first one changes its strategy."""
    common = {
        "nodes": [PageNode(id="n1", name="w1")],
        "services": [PageService(name="web")],
        "start": {"n1": ["web.1"]},
    }
    trouble = ServiceTrouble(at=1.0, service="web", say="no room", severe=True)
    panels = [
        StrategyPanel(strategy="first", controls=[ControlStatus(at=1.0, strategy="later")], **common),
        StrategyPanel(strategy="second", changes=[SlotChange(at=1.0, slot="web.2")], troubles=[trouble], **common),
        StrategyPanel(strategy="third", **common),
    ]
    (tmp_path / "page.html").write_text(page_html(Scene(panels=panels, end=9.0)))
    with open_page(browser) as page:
        page.goto(f"file://{tmp_path}/page.html#open=service:web&arm=second")
        assert page.locator("h2 code span").all_text_contents() == [", now later", ""]
        assert page.inner_text("#services span") == "\N{MULTIPLICATION SIGN}1 | 1/2"
        details = page.locator("#sections p").all_inner_texts()
        assert details == ["second", "1 of 2 tasks running", "no room", "1 of 1 task running"]
        page.click("#services button")
        details = page.locator("#sections p").all_inner_texts()
        assert details == ["later", "1 of 1 task running", "1 of 2 tasks running", "no room"]


def test_a_report_says_which_arms_it_cannot_play() -> None:
    """The others are played at the first seed that most arms have."""
    arms = name_arms(Arm(strategy=name) for name in ("spread", "binpack", "random", "rebalance"))
    trial = Trial(TrialPlan(arms=arms, setting=Run(workload=TASKS, cluster="2x4cpu/8GiB", strategy=""), seeds=3))
    for arm, seeds in zip(arms, ((1, 2, 3), (2, 3), (1,), (2, 3)), strict=True):
        for seed in seeds:
            trial.results[arm.name][seed] = simulate(arm.run(trial.plan.setting, seed))
    report, outcomes = trial.report(), {arm.name: trial.outcomes(arm.name) for arm in arms}
    scene = trial_scene(report, outcomes)
    assert isinstance(scene, Scene)
    missing = "There is no playback of random: random has no result at seed 2."
    assert scene.name == f"spread, binpack and rebalance at seed 2. {missing}"
    older = replace(report.plan, arms=(*(replace(arm, ref="v1") for arm in arms[:3]), arms[3]))
    assert trial_scene(replace(report, plan=older), outcomes) == "spread runs another version of swarmlab"
