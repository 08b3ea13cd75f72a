"""Frames of the live view."""

import json
import re
import signal
from pathlib import Path

import pytest
from cli_harness import NOW, a_node, a_service, a_task
from pseudo_terminal import PseudoTerminal
from rich.console import Console
from support.command_line import SWARMLAB, run_command

from swarmlab.api import (
    ContainerSpec,
    Instant,
    LabEvent,
    NodeState,
    ResourceRequirements,
    Resources,
    TaskSpec,
    TaskState,
)
from swarmlab.cli.run.commands import hints
from swarmlab.cli.run.live_view import LiveFrame, events_panel, frame
from swarmlab.framework.store import EMPTY, Snapshot
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.testing import a_view


def a_picture(view: Snapshot, events: int = 3) -> LiveFrame:
    story = [
        LabEvent(
            index=n,
            at=Instant(NOW + n),
            component="scheduler",
            name="placed",
            fields=f'{{"service":"web","tasks":{n + 1},"nodes":{{"w1":1,"w2":{n}}}}}',
        )
        for n in range(events)
    ]
    return LiveFrame(view, story, "rebalance", "process", ["In a second terminal:", "  swarmlab node ls"], 75.4)


def drawn(picture: LiveFrame, width: int = 100, height: int = 30) -> list[str]:
    console = Console(width=width, height=height, color_system=None, force_terminal=True)
    with console.capture() as capture:
        console.print(frame(picture, console))
    return [line.rstrip() for line in capture.get().splitlines()]


def busy_view(nodes: int = 3, services: int = 2) -> Snapshot:
    reserved = ResourceRequirements(reservations=Resources(250_000_000, 64 << 20))
    workers = [a_node(f"w{n}", NodeState.DOWN if n == 3 else NodeState.READY) for n in range(1, nodes + 1)]
    web, api = a_service("web", 3), a_service("api", 2, task=TaskSpec(container=ContainerSpec(), resources=reserved))
    tasks = [
        a_task(web, 1, workers[0]),
        a_task(web, 2, workers[1], TaskState.PREPARING),
        a_task(web, 3, workers[2]),
        a_task(web, 3, workers[1], TaskState.RUNNING, TaskState.SHUTDOWN, id="leaving"),
        a_task(api, 1, workers[0]),
        a_task(api, 2, None, TaskState.PENDING, err="no suitable node (insufficient resources on 2 nodes)"),
    ]
    others = [a_service(f"s{n}", 0) for n in range(services - 2)]
    return a_view(*workers, web, api, *others, *tasks)


def test_a_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmlab.cli.run.live_view.local_time", lambda instant: "12:00:00")
    assert drawn(a_picture(busy_view()), 80, 24) == [
        "swarmlab  strategy rebalance  executor process  up 1:15   Ctrl-C stops all",
        "",
        "NODE   STATUS   RESERVED      TASKS",
        "───────────────────────────────────────────────────────",
        "w1     ready    ▍        6%   ██████   2   api █  web █",
        "w2     ready             0%   ███      1   web ░▒",
        "w3     down              0%            0   web ▒",
        "",
        "SERVICE   MODE         RUNNING   UPDATE",
        "───────────────────────────────────────",
        "█ api     replicated   1/2",
        "█ web     replicated   1/3",
        "pending: api x1: no suitable node (insufficient resources on 2 nodes)",
        "╭─ latest events ('swarmlab events' shows all) ────────────────────────────────╮",
        "│ 12:00:00 web: 1 task placed on w1, w2                                        │",
        "│ 12:00:00 web: 2 tasks placed on w1, w2                                       │",
        "│ 12:00:00 web: 3 tasks placed on w1, w2                                       │",
        "╰──────────────────────────────────────────────────────────────────────────────╯",
    ]


def test_events_are_sentences_and_steps_are_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmlab.cli.run.live_view.local_time", lambda instant: "12:00:00")
    events = [
        ("dispatcher", "task-state", {"task": "web.1", "to": "STARTING", "node": "w1"}),
        ("dispatcher", "task-state", {"task": "web.1", "to": "FAILED", "node": "w1", "error": "exit code 3"}),
        ("replicated", "moved", {"task": "web.2", "from": "w1", "to": "w2", "reason": "w1 has 3 tasks of web"}),
        ("dispatcher", "node-down", {"hostname": "w3", "message": ""}),
        ("agent/w1", "renewal-failed", {"error": "no manager"}),
    ]
    made = [
        LabEvent(index=n, at=NOW, component=component, name=name, fields=json.dumps(fields))
        for n, (component, name, fields) in enumerate(events)
    ]
    lines = drawn(a_picture(busy_view())._replace(events=made), 80, 24)
    assert [line.strip("│ ") for line in lines[-5:-1]] == [
        "12:00:00 web.1 failed on w1: exit code 3",
        "12:00:00 web.2 moves from w1 to w2: w1 has 3 tasks of web",
        "12:00:00 node w3 is down",
        '12:00:00 agent/w1: renewal-failed error="no manager"',
    ]


def test_a_remark_that_does_not_fit_gets_its_own_line() -> None:
    page, export = "In a browser: http://" + "x" * 45, "  export DOCKER_HOST=" + "y" * 45
    frame = a_picture(a_view(a_node("w1")))
    frame = frame._replace(hints=[f"{export}  # for the docker command"], page=[f"{page} (for Prometheus: /metrics)"])
    assert drawn(frame, 80, 30)[1:5] == [page, "(for Prometheus: /metrics)", export, "  # for the docker command"]


def test_long_hints_have_several_lines() -> None:
    hint = "  swarmlab service ps web; swarmlab node stop w4; swarmlab node start w4; swarmlab explain web.1"
    lines = drawn(a_picture(a_view(a_node("w1")))._replace(hints=[hint], page=["In a browser: x"]), 80, 30)
    assert lines[2:4] == [
        "  swarmlab service ps web; swarmlab node stop w4; swarmlab node start w4",
        "  swarmlab explain web.1",
    ]


@pytest.mark.parametrize("height", [15, 16, 20, 24, 40, 80])
@pytest.mark.parametrize(("nodes", "services"), [(3, 2), (4, 8), (60, 40)])
def test_a_frame_is_never_taller_or_wider_than_its_screen(height: int, nodes: int, services: int) -> None:
    lines = drawn(a_picture(busy_view(nodes, services), events=100), 80, height)
    assert len(lines) <= height
    assert max(map(len, lines)) <= 80


def test_an_empty_cluster_has_hints() -> None:
    lines = drawn(a_picture(a_view(a_node("w1")), events=0))
    assert "no services yet" in lines
    assert "  swarmlab node ls" in lines


def test_hints_end_with_the_first_service_and_the_address_of_the_page_stays() -> None:
    lines = drawn(a_picture(a_view(a_node("w1"), a_service("web", 1)))._replace(page=["In a browser: x"]))
    assert "In a browser: x" in lines
    assert "  swarmlab node ls" not in lines


@pytest.mark.parametrize(("workers", "named"), [(4, ["w4", "w4"]), (2, ["w2", "w2"]), (0, [])])
def test_hints_name_an_existing_worker(workers: int, named: list[str], run_dir: Path) -> None:
    cluster = EmbeddedCluster(EmbeddedConfig(workers=workers, executor="sim", socket=run_dir / "lab.sock"))
    assert re.findall(r"node (?:stop|start) (\w+);", "\n".join(hints(cluster))) == named


def test_a_terminal_that_takes_no_output_does_not_stop_the_cluster(run_dir: Path) -> None:
    """As after Ctrl-S. Each change draws the screen again, until the terminal is full."""
    socket = run_dir / "c.sock"
    screen = PseudoTerminal(*SWARMLAB, "--executor", "sim", "--socket", str(socket))
    try:
        screen.until("w4", "no services yet", "is ready")
        for number in range(60):
            result = run_command(["node", "update", "--label-add", f"number={number}", "w1"], socket)
            assert result.code == 0, result.err
        screen.process.send_signal(signal.SIGINT)
        assert screen.end() == 0
    finally:
        screen.close()


def test_a_small_screen_shows_a_warning_up_to_its_remedy() -> None:
    warning = "Tasks are simulated: " + "a long reason, " * 12 + "and the remedy."
    picture = LiveFrame(EMPTY, (), "spread", "sim", ["hint"] * 20, 1.0, warnings=[warning])
    assert warning in " ".join(drawn(picture, 80, 24))


def test_the_first_screen_without_docker_shows_all_workers() -> None:
    view = a_view(*(a_node(f"w{number}") for number in range(1, 5)))
    picture = LiveFrame(view, (), "spread", "sim", ["hint"] * 7, 1.0, warnings=["Tasks are simulated. " * 7])
    lines = drawn(picture, 80, 24)
    assert (sum(line.startswith("w") for line in lines), "hint" in lines[1], len(lines) < 24) == (4, True, True)


@pytest.mark.parametrize(("rows", "is_shown"), [(4, True), (3, False)])
def test_advice_is_never_shown_without_its_risk(rows: int, is_shown: bool) -> None:
    fields = json.dumps({"reason": f"allow=one-replica {'would move tasks ' * 8}with downtime"})
    event = LabEvent(index=1, at=NOW, component="rebalancer", name="node-short", fields=fields)
    console = Console(width=120)
    with console.capture() as capture:
        console.print(events_panel(EMPTY, [event], rows, 120))
    text = capture.get()
    assert ("allow=one-replica" in text, "downtime" in text, len(text.splitlines())) == (is_shown, is_shown, rows)
