"""Output on a terminal: short ids, colours, names instead of ids, and the live view."""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from operator import itemgetter
from pathlib import Path
from types import SimpleNamespace

import pytest
from cli_harness import CliHarness, a_node, a_service, a_task
from pseudo_terminal import PseudoTerminal
from support.command_line import SWARMLAB
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.api import Instant, LabEvent, TaskState
from swarmlab.cli.diagnosis import events, explain
from swarmlab.cli.laboratory.demo import commands as demo
from swarmlab.cli.output import table
from swarmlab.cli.strategy import commands as strategy
from swarmlab.edges.grpc.client import Client

W1 = a_node("w1")


@pytest.fixture
def on_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make standard output look like a terminal with 120 columns."""
    for module in (table, events, explain, demo):
        monkeypatch.setattr(module, "on_terminal", lambda: True)
    monkeypatch.setenv("COLUMNS", "120")
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("TERM", "xterm")


def test_ids_are_cut_in_tables_alone(ground: CliHarness, on_terminal: None) -> None:
    web = a_service("web", 1)
    ground.put(W1, web, a_task(web, 1, W1))
    lines = ground.cli("service", "ps", "web").lines
    assert lines[0].split() == ["ID", "NAME", "IMAGE", "NODE", "DESIRED", "STATE", "CURRENT", "STATE"]
    assert lines[2].split()[:6] == ["web1-task-01", "web.1", "img:1", "w1", "Running", "Running"]
    assert ground.cli("service", "ps", "--no-trunc", "web").lines[2].split()[0] == "web1-task-0123456789abc"
    assert ground.cli("service", "ps", "-q", "web").lines == ["web1-task-0123456789abc"]


HOST = "ip-10-0-113-201.eu-west-1.compute.internal"
IMAGE = "registry.example.com/platform/storefront:2.14.1"
REASON = "no suitable node (insufficient resources on 1 node; scheduling constraints not satisfied on 2 nodes)"
LONG = "shop_storefront-production-credentials-2027"
#: {command: words that it must show whole}
LISTS = {
    "service ls": f"shop_frontend {IMAGE} 1/2",
    "service ps shop_frontend": f"shop_frontend.2 {IMAGE} {HOST} Running Pending {REASON}",
    "stack ls": "shop",
    "stack services shop": f"shop_frontend {IMAGE} 1/2",
    "stack ps shop": f"shop_frontend.2 {IMAGE} {HOST} Running Pending {REASON}",
    "node ls": f"{HOST} Ready Down Active",
    f"node ps {HOST}": f"shop_frontend.1 {IMAGE} {HOST} Running",
    "network ls": LONG,
    "secret ls": LONG,
    "config ls": LONG,
    "strategy ls": "spread",
    "plugin ls": f"{LONG} {REASON}",
    "shadow ls": f"{LONG} 25% {REASON}",
    "violations": f"shop_frontend.1 {HOST} service!=shop_frontend {REASON}",
    "rebalance plan": f"shop_frontend.1 {HOST} w2 {REASON}",
    "rebalance status": f"{LONG} shop_frontend.1 {HOST} w2 failed: {REASON}",
    "doctor": "FINDING REMEDY",
}


def report_on(ground: CliHarness, task: api.Task) -> None:
    """Give a row to each list that does not come from the store."""
    lab = ground.served.lab
    lab.listed = (api.PluginInfo(name=LONG, kind="plugin", error=REASON),)
    lab.shadowed = (api.ShadowSummary(strategy=LONG, tasks=4, same=3, error=REASON),)
    ids = {"service_id": task.service_id, "task_id": task.id, "node_id": task.node_id, "slot": 1}
    names = {"service_name": "shop_frontend", "hostname": HOST}
    lab.violated = (api.Violation(**ids, **names, term="service!=shop_frontend", reason=REASON),)
    move = {"task": task.id, "service": task.service_id, "source": task.node_id, "target": a_node("w2").id}
    lab.planned = api.RebalancePlan(
        strategy="rebalance", check_index=7, moves=(api.RebalanceMove(**move, reason=REASON),)
    )
    results = (api.RebalanceResult(**move, slot=1, reason="", outcome="failed", why=REASON),)
    counts = {"number": 1, "moves": 1, "moved": 0, "failed": 1}
    plan = api.RebalanceReport(
        **counts, at=Instant(0), trigger="join", strategy=LONG, state="under way", results=results
    )
    lab.rebalancing = [api.RebalanceStatus(mode="auto", under_way=1, plans=(plan,))]


@pytest.mark.parametrize("width", [64, 80, 120])
def test_no_list_cuts_a_word(ground: CliHarness, on_terminal: None, monkeypatch, width: int) -> None:
    monkeypatch.setenv("COLUMNS", str(width))
    node, spec = a_node(HOST), api.TaskSpec(container=api.ContainerSpec(image=IMAGE))
    web = a_service("shop_frontend", 2, task=spec, labels={"com.docker.stack.namespace": "shop"})
    ground.put(node, a_node("w2", api.NodeState.DOWN), web)
    ground.put(a_task(web, 1, node), a_task(web, 2, None, TaskState.PENDING, err=REASON))
    for kind, its_spec in (api.Network, api.NetworkSpec), (api.Secret, api.SecretSpec), (api.Config, api.ConfigSpec):
        ground.put(kind(id=kind.__name__ * 4, spec=its_spec(annotations=api.Annotations(LONG))))
    report_on(ground, a_task(web, 1, node))
    for command, words in LISTS.items():
        for output in "table", "wide":
            found = ground.cli(*command.split(), "-o", output)
            assert set(words.split()) <= set(found.out.split()), found
            assert "…" not in found.out
            assert max(map(len, found.lines)) <= width, found.out


@pytest.mark.parametrize(
    ("width", "head", "body"),
    [
        (45, ["NAME  NODE  ERROR"], ["漢字  w1    no suitable node for this task", "db    w2"]),
        (32, ["NAME  NODE  ERROR"], ["漢字  w1    no suitable node for", " " * 12 + "this task", "db    w2"]),
        (31, ["NAME  NODE", "    ERROR"], ["漢字  w1", "    no suitable node for this", "    task", "db    w2"]),
    ],
)
def test_a_row_folds_and_then_continues(on_terminal: None, monkeypatch, capsys, width, head, body) -> None:
    monkeypatch.setenv("COLUMNS", str(width))
    titles = ["NAME", "PORTS", "NODE", "ERROR"]
    columns = [table.Column(title, itemgetter(at), fold=title == "ERROR") for at, title in enumerate(titles)]
    table.print_table(
        [("漢字", "", "w1", "no suitable node for this task"), ("db", "", "w2", "")], columns, whole=False
    )
    assert capsys.readouterr().out.splitlines() == [*head, "─" * min(width, 42), *body]
    table.print_table([], columns, whole=False)
    assert capsys.readouterr().out.split()[:-1] == titles


def test_the_table_of_the_demo(on_terminal: None, monkeypatch, capsys) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("FORCE_COLOR", "1")
    counts = {"api": {"w1": 3, "w2": 1}, "web": {"w1": 2, "w2": 1}}
    phases = dict.fromkeys(("before", "after_loss", "after_return"), counts)
    demo._show_table([SimpleNamespace(strategy="rebalance", moves=5, restarts_outside_moves=0, seconds=9, **phases)])
    lines = [re.sub(r"\033\[[01]m", "", line) for line in capsys.readouterr().out.splitlines() if "─" not in line]
    assert lines[2:] == [
        "strategy   service  before  after failure  after return  max-min",
        "rebalance  api      3 1     3 1            3 1           \033[31m2",
        "           web      2 1     2 1            2 1           \033[32m1",
        "",
        "strategy   moves  other restarts  seconds",
        "rebalance  5      0               9.0",
    ]


@pytest.mark.parametrize("command", ["service ps shop_frontend", "stack ps shop", "node ps worker-eu-west-1"])
def test_a_narrow_terminal_begins_a_task_with_name_node_and_state(ground, on_terminal, monkeypatch, command) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    node, spec = a_node("worker-eu-west-1"), api.TaskSpec(container=api.ContainerSpec(image=IMAGE))
    web = a_service("shop_frontend", 1, task=spec, labels={"com.docker.stack.namespace": "shop"})
    ground.put(node, web, a_task(web, 1, node))
    first, second = ground.cli(*command.split()).out.rpartition("─\n")[2].splitlines()
    assert first.split()[:3] == ["shop_frontend.1", "worker-eu-west-1", "Running"]
    assert (" ago" in first, second.endswith(IMAGE)) == (True, True)


@pytest.mark.parametrize(
    ("width", "lines"),
    [
        (34, ["web  Running less than a second", "    id  image"]),
        (29, ["web  Running less than a   id", "     second", "    image"]),
    ],
)
def test_leading_columns_fold_only_if_they_do_not_fit_a_line(on_terminal, monkeypatch, capsys, width, lines) -> None:
    monkeypatch.setenv("COLUMNS", str(width))
    orders = {"ID": 0, "I": 1, "N": -1, "S": -1}
    columns = [
        table.Column(title, itemgetter(at), fold=title == "S", narrow_order=orders[title])
        for at, title in enumerate(orders)
    ]
    table.print_table([("id", "image", "web", "Running less than a second")], columns, whole=False)
    assert capsys.readouterr().out.rpartition("─\n")[2].splitlines() == lines


@pytest.mark.parametrize(
    ("command", "is_terminal", "has_formula"),
    [
        ("set rebalance", True, False),
        ("unset", True, False),
        ("set rebalance -o wide", True, True),
        ("set rebalance", False, True),
        ("show", True, True),
    ],
)
def test_a_change_of_the_strategy_has_a_short_answer(ground, monkeypatch, command, is_terminal, has_formula) -> None:
    async def answer(*_, **__):
        return (api.ChosenStrategy(source="cluster", name="rebalance", formula="load"),)

    monkeypatch.setattr(strategy, "on_terminal", lambda: is_terminal)
    monkeypatch.setattr(Client, "choose_strategy", answer)
    monkeypatch.setattr(Client, "chosen_strategies", answer)
    lines = ground.cli("strategy", *command.split()).lines
    assert ("rebalance" in lines[1], "load" in lines[1]) == (True, has_formula)


def test_explanations_and_logs_are_coloured(ground: CliHarness, on_terminal: None, monkeypatch) -> None:
    web = a_service("web", 1)
    ground.put(W1, web, a_task(web, 1, W1, id="t1"))
    assert "\033[33mpending\033[0m" in ground.cli("explain", "web.1").out
    ground.do(lambda: ground.served.output.write("t1", 1, "hello\n"))
    assert ground.cli("service", "logs", "web").out == "\033[36mweb.1.t1@w1\033[0m    | hello\n"
    monkeypatch.setenv("NO_COLOR", "1")
    assert "\033" not in ground.cli("explain", "web.1").out + ground.cli("service", "logs", "web").out


def test_events_have_names_in_place_of_ids(ground: CliHarness, on_terminal: None) -> None:
    unknown = "9" * 25
    fields = f'{{"node":"{W1.id}","group":"{unknown}","reason":"","nodes":{{"{W1.id}":2}}}}'
    ground.put(W1)
    event = LabEvent(index=9, at=Instant(0), component="scheduler", name="placed", fields=fields)
    ground.do(lambda: ground.served.lab.story.append(event))
    line = ground.cli("events", "--tail", "1").lines[0]
    assert line.endswith('\033[36mscheduler  \033[0m \033[1mplaced\033[0m node=w1 nodes={"w1":2} group=99999999')
    assert unknown in ground.cli("events", "--tail", "1", "-o", "wide").out


@pytest.fixture
def screen(run_dir: Path) -> Iterator[PseudoTerminal]:
    words = (*SWARMLAB, "--executor", "sim", "--socket", str(run_dir / "c.sock"))
    found = PseudoTerminal(*words)
    try:
        yield found
    finally:
        found.close()


def test_the_live_view_has_its_own_screen_and_leaves_it_clean(screen: PseudoTerminal, run_dir: Path) -> None:
    screen.until("\033[?1049h", "strategy", "w4", "no services yet", "SWARMLAB_SOCKET", "is ready")
    words = ("service", "create", "--socket", str(run_dir / "c.sock"), "--name", "web", "--replicas", "4", "any", "x")
    # The screen is read meanwhile: a terminal that takes no more output stops the process.
    with subprocess.Popen((sys.executable, "-m", "swarmlab", *words), stdout=subprocess.DEVNULL) as creation:
        screen.until("SERVICE", "replicated", "4/4")
        assert creation.wait(PATIENCE_SECONDS) == 0
    screen.process.send_signal(signal.SIGINT)
    assert screen.end() == 0
    last = screen.text.rpartition("\033[?1049l")[2]
    assert "stopping 4 tasks of 1 services ..." in last
    assert last.rstrip().endswith("stopped: 4 tasks, 4 workers; no state was stored")
    assert screen.text.count("\033[?1049h") == screen.text.count("\033[?1049l") == 1


def test_waiting_rewrites_one_line(ground: CliHarness) -> None:
    web = a_service("web", 1)
    ground.put(W1, web, a_task(web, 1, W1))
    words = ("service", "scale", "web=1", "--wait", "--socket", str(ground.served.path))
    screen = PseudoTerminal(*SWARMLAB, *words)
    try:
        assert screen.end() == 0
    finally:
        screen.close()
    assert screen.text == "web scaled to 1\r\n\r\033[Kweb: 1 of 1 tasks running\r\n"
