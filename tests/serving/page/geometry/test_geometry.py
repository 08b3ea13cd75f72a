"""Where things are drawn: tasks in their nodes, controls that keep their place, and steps that show lasting states."""

import json
import random
from collections.abc import Callable, Iterator
from itertools import groupby, pairwise
from pathlib import Path
from typing import Any

import pytest
from page_geometry import (
    FAST_FORWARD,
    Sight,
    find_layout_faults,
    find_link_faults,
    find_step_faults,
    look_at_rest,
    play_and_pause,
    step_to_the_end,
)
from simulated_feed import SimulatedFeed, send_news
from support.browser import open_page, start_browser
from support.command_line import run_command
from support.live_cluster import live_cluster
from support.waiting import wait_until

from swarmlab import api
from swarmlab.framework.store import Snapshot

CANDIDATES = ("binpack", "rebalance", "optimal")
#: A state of this many seconds must be among the steps, and a shorter one than the second limit must not.
LONG_SECONDS, SHORT_SECONDS = 10, 1


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


@pytest.fixture(scope="module")
def report(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The report of README.md. It plays only the first seed."""
    path = tmp_path_factory.mktemp("report") / "report.html"
    arms = [word for name in CANDIDATES for word in ("--candidate", name)]
    result = run_command(["ab", *arms, "--seeds", "2", "--report-only", "--html", str(path)])
    assert result.code == 0, result.out + result.err
    return path


def draw_window(rng: random.Random) -> dict[str, Any]:
    """Return the options of `open_page`. Reduced motion would hide a task that stops on its way."""
    any_size = (rng.randint(1024, 1920), rng.randint(650, 950))
    width, height = rng.choice([(320, 568), (1024, 650), (1280, 720), (1920, 950), any_size, any_size])
    return {"width": width, "height": height, "reduced_motion": "no-preference"}


def draw_scenario(rng: random.Random) -> dict[str, Any]:
    """Return a drain, a crash loop, an update and a scale-down in any order, beside a task that fits no node."""
    web = {"replicas": rng.randint(4, 14), "cpus": 0.1}
    crashing = {"replicas": rng.randint(1, 2), "tasks": {"run": "2s~0.3", "exit-code": 1}, "restart": {"delay": "8s"}}
    nodes = rng.randint(3, 6)
    events = [
        {"drain": f"w{rng.randint(1, nodes)}"},
        {"update": {"crash": crashing | {"image": "broken"}}},
        {"update": {"api": {"replicas": 3, "image": "new", "update": {"delay": rng.choice(("0s", "3s"))}}}},
        {"scale": {"web": rng.randint(1, 3)}},
    ]
    rng.shuffle(events)
    return {
        "description": "A test.",
        "strategies": [rng.choice(("spread", "binpack", "rebalance"))],
        "nodes": [{"name": "w", "count": nodes}],
        "tasks": {"start": rng.choice(("100ms~0.3", "2s~0.3")), "stop": rng.choice(("400ms~0.3", "1500ms~0.3"))},
        "services": {"web": web, "api": {"replicas": 3}, "crash": {"replicas": 1}, "huge": {"cpus": 900}},
        "events": [{"at": f"{30 * number}s", **event} for number, event in enumerate(events, 1)],
        "until": "150s",
    }


@pytest.mark.search(3)
def test_live_page(browser: Any, tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    feed, window = SimulatedFeed(draw_scenario(rng), tmp_path, seed), draw_window(rng)
    with open_page(browser, **window) as page:
        page.add_init_script(FAST_FORWARD)
        feed.open(page)
        sights = []
        for burst in feed.bursts:
            send_news(page, burst)
            sights.append(look_at_rest(page))
        feed.open(page, at_the_end=True)
        back, forward = step_to_the_end(page, "#back"), step_to_the_end(page, "#forward")
        sights += back + forward + play_and_pause(page, [rng.random() for _ in range(4)])
        faults = find_layout_faults(sights) + find_step_faults(back, forward) + find_link_faults(page)
    assert_no_faults(faults + find_state_faults(feed, back), window)


@pytest.mark.long
@pytest.mark.search(3)
def test_report(browser: Any, report: Path, seed: int) -> None:
    rng = random.Random(seed)
    window = draw_window(rng)
    with open_page(browser, **window) as page:
        page.add_init_script(FAST_FORWARD)
        page.goto(report.as_uri())
        element = page.locator("iframe.scene")
        element.evaluate("frame => frame.scrollIntoView({ block: 'center' })")
        frame = element.element_handle().content_frame()
        for side, name in zip(("left", "right"), rng.sample(("spread", *CANDIDATES), 2), strict=True):
            frame.get_by_label(f"Strategy on the {side}").select_option(name)
        frame.press("#seek", "End")
        frame.evaluate("scrollTo(0, 0)")
        back, forward = step_to_the_end(frame, "#back"), step_to_the_end(frame, "#forward")
        sights = back + forward + play_and_pause(frame, [rng.random() for _ in range(4)])
        faults = find_layout_faults(sights) + find_step_faults(back, forward) + find_link_faults(frame)
        if (height := element.bounding_box()["height"]) > window["height"]:
            faults.append(f"the frame is higher than the window: {height}")
    assert len(back) > 10
    assert_no_faults(faults, window)


def test_report_on_a_laptop(browser: Any, report: Path) -> None:
    with open_page(browser, 1280, 720) as page:
        page.goto(report.as_uri())
        frame = page.locator("iframe.scene").element_handle().content_frame()
        frame.wait_for_selector(".arm")
        assert {"node-1 lost", "node-2 lost"} <= set(frame.locator(".mark").all_inner_texts())
        assert frame.locator(".task").first.bounding_box()["width"] >= 17
        assert set(frame.locator(".task b").all_inner_texts()) == {f"{number:02}" for number in range(1, 13)}
        assert frame.evaluate("document.documentElement.scrollHeight - innerHeight") == 0


@pytest.mark.long
def test_real_cluster(browser: Any, tmp_path: Path) -> None:
    """Tasks are processes, and the page moves at its own speed."""
    flags = ("--strategy", "spread", "--executor", "process", "--metrics", "127.0.0.1:0")
    window = {"width": 1280, "height": 720, "reduced_motion": "no-preference"}
    with live_cluster(tmp_path, *flags) as cluster, open_page(browser, **window) as page:
        page.goto(json.loads(cluster.ok("status", "-o", "json"))["page"])
        page.wait_for_selector(".arm")
        sights = []

        def run(command: str, has_happened: Callable[[list[str]], bool]) -> None:
            cluster.ok(*command.split())
            wait_until(lambda: has_happened(look_at_rest(page).tasks), lambda: look_at_rest(page), pause=0.1)
            page.wait_for_timeout(1500 * SHORT_SECONDS)
            sights.append(look_at_rest(page))

        run("service create --wait --name web --replicas 4 alpine sleep 1000", lambda tasks: count_running(tasks) == 4)
        run("node drain w4", lambda tasks: count_running(tasks) == 4 and "w4" not in str(tasks))
        run("service update --wait --force --update-parallelism 4 web", lambda tasks: count_running(tasks) == 4)
        run("service scale web=2", lambda tasks: len(tasks) == 2)
        page.keyboard.press("PageDown")
        before = page.locator(".task[data-kind=runs]:visible").count()
        page.click("#present")
        run("service create -d --name crash --restart-delay 1s alpine false", lambda tasks: len(tasks) == 3)
        faults = find_layout_faults(sights) + find_link_faults(page)
    if before != 4:
        faults.append(f"a state is skipped: {before} tasks run in the step before the scale-down")
    assert_no_faults(faults, window)


def count_running(tasks: list[str]) -> int:
    return sum(task.endswith(": running") for task in tasks)


def find_state_faults(feed: SimulatedFeed, steps: list[Sight]) -> list[str]:
    """Compare the steps with the states that the store had. The service in a crash loop has no lasting state."""
    states = [(list_running_tasks(view), second) for second, view in feed.views]
    starts = [next(same) for _, same in groupby(states, key=lambda state: state[0])]
    seconds = [(tasks, end - start) for (tasks, start), (_, end) in pairwise(starts)] + [(starts[-1][0], float("inf"))]
    shown = [
        {task for task in sight.tasks if task.endswith(": running") and not task.startswith("crash.")}
        for sight in steps
    ]
    lasting = [tasks for tasks, duration in seconds if duration >= SHORT_SECONDS]
    skipped = [(tasks, duration) for tasks, duration in seconds if duration >= LONG_SECONDS and tasks not in shown]
    return [
        *(f"a state is skipped: {sorted(tasks)} lasted {duration:.1f} s" for tasks, duration in skipped),
        *(f"a step shows a state that did not last: {sorted(tasks)}" for tasks in shown if tasks not in lasting),
    ]


def list_running_tasks(view: Snapshot) -> set[str]:
    return {
        f"{task.service_annotations.name}.{task.slot} on {api.node_name(view.node(task.node_id))}: running"
        for task in view.tasks()
        if task.status.state == task.desired_state == api.TaskState.RUNNING and task.service_annotations.name != "crash"
    }


def assert_no_faults(faults: list[str], window: dict[str, Any]) -> None:
    """Fail with the first fault of each kind."""
    first_of_kind = {fault.partition(":")[0].partition(",")[0]: fault for fault in reversed(faults)}
    assert not first_of_kind, "\n".join(
        [f"in a window of {window['width']}x{window['height']}", *first_of_kind.values()]
    )
