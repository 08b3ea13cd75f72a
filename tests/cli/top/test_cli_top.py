"""`top`: screens of several sizes, keys, and a test on a terminal."""

import re

import pytest
from cli_harness import NOW, CliHarness, a_node, a_service, a_task
from pseudo_terminal import PseudoTerminal
from rich.console import Console
from support.command_line import SWARMLAB

from swarmlab.api import (
    Availability,
    ContainerSpec,
    Create,
    NodeId,
    NodeState,
    NotLeader,
    RebalanceMove,
    RebalancePlan,
    RebalanceReport,
    RebalanceResult,
    RebalanceStatus,
    ResourceRequirements,
    Resources,
    ServiceId,
    ShadowSummary,
    TaskId,
    TaskSpec,
    TaskState,
)
from swarmlab.cli.run.live_view import LiveFrame, frame
from swarmlab.cli.top.commands import parse_keys
from swarmlab.cli.top.screen import TopData, render_screen
from swarmlab.cli.top.state import ApplyMoves, PauseMoves, PlanMoves, Quit, SetAvailability, TopState
from swarmlab.framework.store import EMPTY, Snapshot, apply

_RESERVED = TaskSpec(
    container=ContainerSpec(), resources=ResourceRequirements(reservations=Resources(2_000_000_000, 1 << 30))
)


def a_cluster(nodes: int = 3) -> Snapshot:
    """Return a cluster with tasks of `web` on all nodes except the last, which is down, and a pending task of `db`."""
    workers = [a_node(f"w{n}", NodeState.DOWN if n == nodes else NodeState.READY) for n in range(1, nodes + 1)]
    web, db = a_service("web", nodes, task=_RESERVED), a_service("db", 1)
    tasks = [a_task(web, n, node) for n, node in enumerate(workers[:-1], 1)]
    tasks += [a_task(web, nodes, workers[0]), a_task(db, 1, None, TaskState.PENDING, err="no suitable node")]
    return apply(EMPTY, [[Create(one)] for one in (*workers, web, db, *tasks)], NOW, 7).snapshot


def a_moment(view: Snapshot, *shadows: ShadowSummary) -> TopData:
    """Return the data of the screen while `web.1` moves from w1 to w2."""
    web = view.services()[1]
    move = RebalanceResult(
        task=TaskId("t"),
        service=web.id,
        slot=1,
        source=view.nodes()[0].id,
        target=view.nodes()[1].id,
        reason="",
        outcome="begun",
    )
    report = RebalanceReport(
        number=4,
        at=NOW,
        trigger="join",
        strategy="rebalance",
        state="under way",
        moves=1,
        moved=0,
        failed=0,
        results=(move,),
    )
    status = RebalanceStatus(mode="auto", under_way=4, plans=(report,))
    return TopData(view, "spread", status, (), shadows)


def drawn(now: TopData, state: TopState, width: int, height: int) -> list[str]:
    console = Console(width=width, height=height, color_system=None, force_terminal=True)
    with console.capture() as capture:
        console.print(render_screen(now, state, console).content)
    return [line.rstrip() for line in capture.get().splitlines()]


@pytest.mark.parametrize(
    ("pattern", "short"),
    [
        ("ip-10-0-{0}-1{0}.eu-west-1.compute.internal", "ip-10-0-{0}-1{0}…"),
        ("aks-nodepool1-12345678-vmss00000{0}", "…5678-vmss00000{0}"),
        ("gke-production-pool{0}-1a2b3c4d-long-name-x{0}", "…{0}-1a2b3…name-x{0}"),
    ],
)
def test_long_names_are_cut_where_they_are_equal(pattern: str, short: str) -> None:
    nodes = [a_node(pattern.format(n)) for n in range(3)]
    services = [a_service(f"{n}-argocd-applicationset-controller", 3) for n in range(4)]
    tasks = [a_task(service, n, node) for service in services for n, node in enumerate(nodes, 1)]
    view = apply(EMPTY, [[Create(one)] for one in (*nodes, *services, *tasks)], NOW, 7).snapshot
    now = TopData(view, "spread", None, ())
    rows = [line.split()[:2] for line in drawn(now, TopState(), 80, 24)[4:7]]
    assert rows == [[short.format(n), "ready"] for n in range(3)]
    state = TopState()
    state.as_map = True
    assert all(short.format(n) in drawn(now, state, 80, 10)[2] for n in range(3))
    assert all(pattern.format(n) in "".join(drawn(now, state, 80, 24)) for n in range(3))
    state.node = nodes[0].id
    assert [line.split()[1] for line in drawn(now, state, 80, 24)[4:8]] == ["running"] * 4


@pytest.mark.parametrize(("width", "length"), [(80, 36), (120, 62)])
def test_a_name_that_just_fits_is_whole(width: int, length: int) -> None:
    host = "h" * length
    node, web, other = a_node(host), a_service("web"), a_service("s" * (width - 34))
    view = apply(EMPTY, [[Create(one)] for one in (node, web, other, a_task(web, 1, node))], NOW, 7).snapshot
    lines = drawn(TopData(view, "spread", None, ()), TopState(), width, 24)
    assert re.fullmatch(f"{host} +ready .* web █", lines[4])
    assert len(lines[4]) == len(lines[6]) == width
    assert "…" not in "".join(lines)


def test_a_pipe_gets_whole_services(ground: CliHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    ground.put(a_service("s" * 63))
    assert f"█ {'s' * 63}   replicated   0/1" in ground.cli("top", "--once").out


def test_long_names_and_errors_hide_no_state() -> None:
    node, web = a_node("w1"), a_service("long-" * 12 + "web", 30)
    error = "No such image: registry.example.com/platform/storefront:2.14.1, or the registry denied access to it"
    tasks = [a_task(web, slot, node, TaskState.PREPARING, err=error) for slot in range(1, 31)]
    view = apply(EMPTY, [[Create(one)] for one in (node, web, *tasks)], NOW, 7).snapshot
    now, state = TopData(view, "spread", None, ()), TopState()
    assert re.search(r"RUNNING +UPDATE\n.*\n.*-web +replicated +0/30", "\n".join(drawn(now, state, 80, 24)))
    assert web.spec.annotations.name in drawn(now, state, 120, 24)[8]
    state.node = node.id
    lines = drawn(now, state, 80, 24)
    assert error in " ".join(lines)
    assert len(lines) == 23


def test_a_screen_of_eighty_columns() -> None:
    shadow = ShadowSummary(strategy="binpack", tasks=8, same=3)
    assert drawn(a_moment(a_cluster(), shadow), TopState(), 80, 24) == [
        "strategy spread  moves automatic  nodes 2/3  running 3  pending 1",
        "sorted by name",
        "NODE   STATUS   RESERVED      TASKS",
        "─────────────────────────────────────────────────",
        "w1     ready    ██████ 100%   ██████   2   web ██",
        "w2     ready    ███     50%   ███      1   web █",
        "w3     down              0%            0",
        "",
        "SERVICE   MODE         RUNNING   UPDATE",
        "───────────────────────────────────────",
        "█ db      replicated   0/1",
        "█ web     replicated   3/3",
        "pending: db x1: no suitable node",
        "move web.1 w1 → w2: begun",
        "shadow binpack: 62% of 8 tasks on other nodes",
        "",
        "Enter tasks  s sort  / filter  g map  d drain  r rebalance  ? help  q quit",
    ]


@pytest.mark.parametrize(("nodes", "width", "height"), [(3, 80, 24), (3, 200, 50), (200, 80, 24), (200, 200, 50)])
def test_every_size_is_filled_and_not_exceeded(nodes: int, width: int, height: int) -> None:
    now, state = a_moment(a_cluster(nodes)), TopState()
    for as_map in (None, False, True):
        state.as_map = as_map
        lines = drawn(now, state, width, height)
        assert len(lines) < height
        assert max(map(len, lines)) <= width
        assert lines[-1].startswith("Enter tasks")
    if nodes == 200 and width == 200:
        cells = " ".join(lines).split()
        assert {f"w{n}" for n in range(1, 201)} <= set(cells), "the map holds all of 200 nodes"


def test_keys_select_nodes_and_need_confirmation_to_change_one() -> None:
    view, state = a_cluster(4), TopState()

    def press(*keys: str, paused: bool = False) -> object:
        found = [state.handle_key(key, view, 10, paused=paused) for key in keys]
        assert not any(found[:-1])
        return found[-1]

    assert press("d", "n") is None
    assert state.message == "cancelled"
    action = press("down", "down", "d", "y")
    assert isinstance(action, SetAvailability)
    assert (action.node.description.hostname, action.availability) == ("w3", Availability.DRAIN)
    assert press("end", "a") is None
    assert state.message == "w4 is already active"
    press("/", "w", "e", "b", "enter")
    assert [row.name for row in state.rows(view)] == ["w1", "w2", "w3"]
    press("escape", "s")
    assert [row.running for row in state.rows(view)] == [2, 1, 1, 0]
    press("s", "s")
    assert state.rows(view)[0].name == "w4", "sorted by status, lost nodes come first"
    assert (press("r"), press("p"), press("p", paused=True), press("q")) == (
        PlanMoves(),
        PauseMoves(True),
        PauseMoves(False),
        Quit(),
    )


def test_enter_goes_from_a_node_to_a_task_to_its_output_and_escape_back() -> None:
    view, state = a_cluster(), TopState()

    def press(*keys: str) -> list[str]:
        assert [state.handle_key(key, view, 10) for key in keys] == [None] * len(keys)
        lines = drawn(a_moment(view)._replace(log=["hello", "again"]), state, 80, 24)
        assert len(lines) < 24
        return lines

    tasks = press("enter")
    assert tasks[1] == "tasks of w1, ready"
    assert [line.split()[:2] for line in tasks[4:-1]] == [["web.1", "running"], ["web.3", "running"]]
    assert press("down", "enter")[1:] == ["output of web.3 on w1", "hello", "again", "Esc back  q quit"]
    assert press("escape") == tasks
    assert press("d")[1] == "drain w1? y/n"
    assert press("n", "escape")[1] == "sorted by name"
    assert press("end", "enter")[2] == "no tasks"
    assert isinstance(state.handle_key("q", view, 10), Quit)


def test_the_selected_row_has_no_colours_of_its_own() -> None:
    console = Console(width=80, height=24, color_system="standard", force_terminal=True)
    with console.capture() as capture:
        console.print(render_screen(a_moment(a_cluster()), TopState(), console).content)
    selected, other = (next(line for line in capture.get().splitlines() if name in line) for name in ("w1 ", "w2 "))
    assert set(re.findall(r"\033\[([0-9;]+)m", selected)) == {"7", "0"}
    assert "32" in re.findall(r"\033\[([0-9;]+)m", other)


def test_the_map_has_a_legend() -> None:
    state = TopState()
    state.as_map = True
    lines = drawn(a_moment(a_cluster()), state, 80, 24)
    assert lines[1] == "sorted by name; each node: name, load from ▁ to █ (✕: down), running tasks"
    assert lines[2] == "w1 █ 2  w2 ▄ 1  w3 ✕ 0"


def test_nothing_to_move_is_a_message_above_the_nodes() -> None:
    state = TopState()
    state.show_plan(RebalancePlan(strategy="rebalance", check_index=7))
    lines = drawn(a_moment(a_cluster()), state, 80, 24)
    assert lines[1] == "nothing to move: strategy rebalance finds no better place for any task"
    assert lines[4].startswith("w1     ready")


def test_a_plan_starts_only_after_confirmation() -> None:
    view, state = a_cluster(), TopState()
    move = RebalanceMove(
        task=view.tasks()[1].id,
        service=ServiceId("s"),
        source=view.nodes()[0].id,
        target=NodeId(view.nodes()[1].id),
        reason="evens out web",
    )
    plan = RebalancePlan(strategy="rebalance", check_index=7, moves=(move,), lower_bound=1)
    state.show_plan(plan)
    lines = drawn(a_moment(view), state, 80, 24)
    assert lines[1] == "start 1 move? y/n"
    assert any(line.endswith("w1 → w2  evens out web") for line in lines)
    assert state.handle_key("y", view, 10) == ApplyMoves(plan)
    state.show_plan(RebalancePlan(strategy="rebalance", check_index=7))
    assert state.handle_key("y", view, 10) is None


def test_what_terminals_send_is_read_as_keys() -> None:
    assert parse_keys("a\x1b[A\x1bOB\x1b[5~\x7f\r\x1b") == ["a", "up", "down", "pageup", "backspace", "enter", "escape"]
    assert parse_keys("\x1b[1;5Cä") == ["ä"], "a sequence without a name is no key, and no three keys"


def test_on_a_terminal_and_in_a_pipe(ground: CliHarness) -> None:
    """Watch, screen, keys, confirmation and request."""
    w1, w2, web = a_node("w1"), a_node("w2"), a_service("web", 1)
    task = a_task(web, 1, w1)
    ground.put(w1, w2, web, task)
    once = ground.cli("top", "--once")
    assert once.code == 0
    assert "w2" in once.out
    refused = ground.cli("top")
    assert (refused.code, refused.err.splitlines()[0]) == (
        2,
        "Error: standard input or output is not a terminal; --once prints one screen",
    )
    terminal = PseudoTerminal(*SWARMLAB, "top", "--socket", str(ground.served.path))
    try:
        terminal.until("w2", "1/1")
        terminal.type("\x1b[Bd")
        terminal.until("drain w2? y/n")
        terminal.type("y")
        terminal.until("its tasks move to other nodes")
        assert ground.view.node(w2.id).spec.availability is Availability.DRAIN
        ground.put(a_node("w3"))
        terminal.until("w3")
        ground.do(lambda: ground.served.output.write(task.id, 1, "hello\x1b[2J\n"))
        terminal.type("\x1b[A\r")
        terminal.until("tasks of w1")
        terminal.type("\r")
        terminal.until("output of web.1 on w1", "hello\\x1b[2J")
        ground.do(lambda: ground.served.output.write(task.id, 2, "later\n"))
        terminal.until("later")
        terminal.type("q")
        assert terminal.end() == 0
        assert terminal.text.count("\033[?1049h") == terminal.text.count("\033[?1049l") == 1
    finally:
        terminal.close()


def test_top_survives_the_loss_of_the_leader(ground: CliHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """The last data stay on the screen, with the error, until there is a leader."""

    def nobody_leads() -> RebalanceStatus:
        raise NotLeader

    ground.put(a_node("w1"))
    terminal = PseudoTerminal(*SWARMLAB, "top", "--socket", str(ground.served.path))
    try:
        terminal.until("w1", "sorted by name")
        with monkeypatch.context() as lost:
            lost.setattr(ground.served.lab, "rebalance_status", nobody_leads)
            terminal.until("w1", "out of date: this manager does not lead")
        terminal.text = ""
        terminal.until("w1", "sorted by name")
        terminal.type("q")
        assert terminal.end() == 0
    finally:
        terminal.close()


def test_many_services_fit_the_live_view_of_run() -> None:
    objects = a_node("w1"), *(a_service(f"s{n}") for n in range(20))
    view = apply(EMPTY, [[Create(one)] for one in objects], NOW, 7).snapshot
    console = Console(width=80, height=18)
    assert len(console.render_lines(frame(LiveFrame(view, (), "spread", "sim", (), 1.0), console))) == 17
