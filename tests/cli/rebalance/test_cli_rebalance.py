"""The rebalance commands: requests, output and exit codes."""

import io
import json
from argparse import Namespace
from contextlib import nullcontext
from pathlib import Path

import pytest
from cli_harness import CliHarness, a_node, a_service, a_task
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import (
    Instant,
    NodeId,
    RebalanceBudget,
    RebalanceKept,
    RebalanceMove,
    RebalancePlan,
    RebalanceReport,
    RebalanceResult,
    RebalanceStatus,
    ServiceId,
)
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import plain
from swarmlab.cli.rebalance.commands import _offer_end_of_wait, _show_status
from swarmlab.edges.grpc.authorisation import rule_of
from swarmlab.scheduling.rebalancer import load_state

W1, W2 = a_node("w1"), a_node("w2")
WEB = a_service("web", 2)
TASK = a_task(WEB, 1, W1)
MOVE = RebalanceMove(
    task=TASK.id,
    service=WEB.id,
    source=W1.id,
    target=W2.id,
    reason="w1 has 2 tasks of web, w2 has 0",
    gain=0.5,
    cost=0.1,
)
PLAN = RebalancePlan(
    strategy="rebalance",
    check_index=7,
    moves=(MOVE,),
    kept=(
        RebalanceKept(service=ServiceId("db"), reason="the service has one replica"),
        RebalanceKept(service=WEB.id, task=TASK.id, target=NodeId("w9"), reason="the target comes and goes"),
    ),
    lower_bound=1,
    imbalance_before=2.0,
    imbalance_after=0.0,
)
RESULT = RebalanceResult(
    task=TASK.id, service=WEB.id, slot=1, source=W1.id, target=W2.id, reason=MOVE.reason, outcome="moved"
)
REPORT = RebalanceReport(
    number=3,
    at=Instant(1_700_000_000 * 10**9),
    trigger="manual",
    strategy="rebalance",
    state="done",
    moves=1,
    moved=1,
    failed=0,
    results=(RESULT,),
)


@pytest.fixture
def planned(ground: CliHarness) -> CliHarness:
    ground.put(W1, W2, WEB, TASK)
    ground.served.lab.planned = PLAN
    return ground


def status(*reports: RebalanceReport, **fields: object) -> RebalanceStatus:
    return RebalanceStatus(mode="plan", strategy="rebalance", plans=reports, **fields)


def test_a_plan_is_shown_with_names_and_its_strategy(planned: CliHarness) -> None:
    assert planned.cli("rebalance", "plan").lines == [
        "strategy rebalance, check index 7: 1 move, lower bound 1, imbalance 2 before, 0 after",
        "",
        "TASK    FROM   TO   REASON",
        "web.1   w1     w2   w1 has 2 tasks of web, w2 has 0",
        "",
        "not moved:",
        "  db: the service has one replica",
        "  web.1 (not to w9): the target comes and goes",
        "",
        "To make these moves: swarmlab rebalance apply --check-index 7",
    ]
    wide = planned.cli("rebalance", "plan", "-o", "wide").lines
    assert wide[2].split() == ["TASK", "FROM", "TO", "REASON", "ORDER", "GAIN", "COST", "TASK", "ID"]
    assert wide[3].split()[-3:] == ["0.5", "0.1", TASK.id]
    assert planned.cli("rebalance", "plan", "-o", "name").lines == [TASK.id]


def test_a_plan_as_json_has_all_its_fields_even_when_they_are_empty(planned: CliHarness) -> None:
    answer = planned.cli("rebalance", "plan", "-o", "json")
    assert json.loads(answer.out) == {
        "moves": [
            {
                "task": TASK.id,
                "service": WEB.id,
                "from": W1.id,
                "to": W2.id,
                "reason": MOVE.reason,
                "gain": 0.5,
                "cost": 0.1,
                "order": "",
            }
        ],
        "notes": [],
        "lower_bound": 1,
        "imbalance_before": 2.0,
        "imbalance_after": 0.0,
        "check_index": 7,
        "kept": [
            {"service": "db", "reason": "the service has one replica"},
            {"service": WEB.id, "task": TASK.id, "to": "w9", "reason": "the target comes and goes"},
        ],
    }
    assert "planned by strategy rebalance" in answer.err
    planned.served.lab.planned = RebalancePlan(strategy="rebalance", check_index=8)
    assert json.loads(planned.cli("rebalance", "plan", "-o", "json").out)["moves"] == []
    assert planned.cli("rebalance", "plan").lines == ["strategy rebalance: 0 moves"]


def test_objects_are_found_by_name(planned: CliHarness) -> None:
    planned.cli("rebalance", "plan", "--service", "web", "--node", "w2", "--node", "w1", "--strategy", "mine")
    [order] = planned.served.lab.orders
    assert (order.strategy, order.services, order.nodes) == ("mine", (WEB.id,), (W2.id, W1.id))
    assert planned.cli("rebalance", "plan", "--service", "wbe").code == Exit.NOT_FOUND


def test_apply_waits_and_shows_each_result(planned: CliHarness) -> None:
    under_way = replace(REPORT, state="under way", moved=0, results=(replace(RESULT, outcome="begun"),))
    planned.served.lab.rebalancing = [status(), status(under_way), status(REPORT)]
    planned.served.lab.rebalancing.pop(0)
    answer = planned.cli("rebalance", "apply", "--check-index", "7", "--wait")
    assert (answer.code, answer.lines) == (
        Exit.OK,
        [
            "TASK    FROM   TO   RESULT",
            "web.1   w1     w2   moved",
            "plan 3 of strategy rebalance: 1 of 1 move made",
        ],
    )
    assert "plan 3: 0 of 1 move made" in answer.err


def test_apply_that_waits_for_a_failed_move_fails_with_the_reason(planned: CliHarness) -> None:
    failed = replace(
        REPORT,
        state="stopped",
        moved=0,
        failed=1,
        why="the new task FAILED: no such image",
        results=(replace(RESULT, outcome="failed", why="the new task FAILED: no such image"),),
    )
    planned.served.lab.rebalancing = [status(failed)]
    answer = planned.cli("rebalance", "apply", "--wait", "-q")
    assert answer.code == Exit.ERROR
    assert answer.lines[1] == "web.1   w1     w2   failed: the new task FAILED: no such image"
    assert "plan 3 is stopped: the new task FAILED: no such image" in answer.err
    document = json.loads(planned.cli("rebalance", "apply", "--wait", "-q", "-o", "json").out)
    assert (document["state"], document["moves"][0]["outcome"]) == ("stopped", "failed")


def test_apply_that_takes_too_long_ends_with_its_own_code(planned: CliHarness) -> None:
    planned.served.lab.rebalancing = [status(replace(REPORT, state="under way", moved=0, results=()))]
    answer = planned.cli("rebalance", "apply", "--wait", "--timeout", "200ms", "-q")
    assert answer.code == Exit.TIMED_OUT
    assert "plan 3 still runs after 200ms: 0 of 1 move made" in answer.err
    assert "--timeout 0 waits" in answer.err
    assert "the plan goes on, and 'swarmlab rebalance status' shows" in answer.err


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("pause", "'swarmlab rebalance resume --kube=prod'"),
        ("apply /dev/null", "'swarmlab rebalance plan -o json --kube=prod'"),
        ("apply --wait --timeout 1ms", "goes on, and 'swarmlab rebalance status --kube=prod'"),
        ("apply --wait --timeout 1ms --socket none", "with this command, and 'swarmlab rebalance plan --kube=prod'"),
    ],
)
def test_printed_commands_keep_the_flag_kube(
    planned: CliHarness, monkeypatch: pytest.MonkeyPatch, line: str, words: str
) -> None:
    socket = nullcontext(planned.served.path)
    monkeypatch.setattr("swarmlab.cli.connection.kubernetes_attachment.kubernetes_socket", lambda *_: socket)
    planned.served.lab.rebalancing = [status(replace(REPORT, state="under way", moved=0, results=()))]
    answer = planned.cli("rebalance", *line.split(), "--kube=prod")
    assert words in answer.out + answer.err


def test_apply_without_wait_shows_the_started_plan(planned: CliHarness) -> None:
    assert planned.cli("rebalance", "apply").lines == ["plan 3 of strategy rebalance started: 1 move"]
    assert json.loads(planned.cli("rebalance", "apply", "-o", "json").out)["plan"] == 3
    planned.served.lab.planned = replace(PLAN, moves=())
    assert planned.cli("rebalance", "apply").lines[0] == "strategy rebalance: nothing to move"


def test_a_plan_file_is_sent_as_it_is(planned: CliHarness, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "plan.json"
    file.write_text(planned.cli("rebalance", "plan", "-o", "json").out)
    assert planned.cli("rebalance", "apply", str(file)).code == Exit.OK
    order = planned.served.lab.orders[-1]
    assert (order.check_index, order.given) == (7, True)
    assert [(move.task, move.target) for move in order.moves] == [(TASK.id, W2.id)]
    older = file.read_bytes().replace(b'"check_index": 7', b'"check_index": 6')
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(older)))
    stale = planned.cli("rebalance", "apply", "-")
    assert stale.code == Exit.CONFLICT
    assert "the plan is stale, and nothing was done: task t1 is gone" in stale.err


@pytest.mark.parametrize(
    ("text", "code", "why"),
    [
        ("{}", Exit.INVALID, "wanted: the JSON of 'swarmlab rebalance plan -o json'"),
        ("[", Exit.INVALID, "wanted: the JSON of"),
        ('{"check_index": "7", "moves": []}', Exit.INVALID, "check_index '7', wanted: a whole number"),
        ('{"check_index": 7, "moves": [{"task": "a"}]}', Exit.INVALID, "'to' is missing"),
        (None, Exit.INVALID, "No such file"),
    ],
)
def test_bad_plan_files(planned: CliHarness, tmp_path: Path, text: str | None, code: Exit, why: str) -> None:
    file = tmp_path / "plan.json"
    if text is not None:
        file.write_text(text)
    answer = planned.cli("rebalance", "apply", str(file))
    assert (answer.code, why in answer.err) == (code, True), answer.err


def test_a_plan_file_and_another_index_cannot_be_combined(planned: CliHarness, tmp_path: Path) -> None:
    file = tmp_path / "plan.json"
    file.write_text('{"check_index": 7, "moves": []}')
    assert planned.cli("rebalance", "apply", str(file), "--check-index", "8").code == Exit.USAGE
    assert planned.cli("rebalance", "apply", "--check-index", "0").code == Exit.USAGE


def test_status_shows_what_is_used_and_what_is_left(planned: CliHarness) -> None:
    planned.served.lab.rebalancing = [
        status(
            REPORT,
            halted="oscillation: it goes back and forth",
            settings={"window": "10m"},
            budgets=(
                RebalanceBudget(of="cluster", used=3, most=100),
                RebalanceBudget(of="service", id=WEB.id, used=3, most=50),
                RebalanceBudget(of="node", id=W1.id, used=60, most=50),
            ),
            suspects=(W2.id,),
            pending=True,
        )
    ]
    assert planned.cli("rebalance", "status").lines == [
        "mode:        plan (moves start on demand)",
        "strategy:    rebalance",
        "halted:      oscillation: it goes back and forth",
        "cluster:     3 of 100 moves in 10m, 97 left",
        "service web: 3 of 50 moves in 10m, 47 left",
        "node w1:     60 of 50 moves in 10m, 0 left",
        "flapping:    w2",
        "running:     no plan yet, the next one starts soon",
        "",
        "PLAN   AT                     TRIGGER   STRATEGY    STATE   MOVES              WHY",
        "3      2023-11-14T22:13:20Z   manual    rebalance   done    1 of 1 move made",
        "",
        "TASK    FROM   TO   RESULT",
        "web.1   w1     w2   moved",
    ]
    assert "  window=10m" in planned.cli("rebalance", "status", "-o", "wide").lines
    assert json.loads(planned.cli("rebalance", "status", "-o", "json").out)["halted"].startswith("oscillation")
    assert planned.cli("rebalance", "status", "-o", "name").lines == ["plan"]


def test_pause_resume_and_settings_are_kept_in_the_cluster(planned: CliHarness) -> None:
    assert planned.cli("rebalance", "pause", "--reason", "maintenance").code == Exit.OK
    assert load_state(planned.view).paused == "maintenance"
    assert planned.cli("rebalance", "resume").code == Exit.OK
    assert load_state(planned.view).paused == ""
    again = planned.cli("rebalance", "resume")
    assert (again.code, "neither paused nor halted" in again.err) == (Exit.REFUSED, True)
    assert planned.cli("rebalance", "set", "window=5m", "arrivals=2").lines == ["window=5m", "arrivals=2"]
    assert load_state(planned.view).settings.arrivals == 2
    bad = planned.cli("rebalance", "set", "arivals=2")
    assert (bad.code, "did you mean arrivals" in bad.err) == (Exit.INVALID, True)


@pytest.mark.parametrize("verb", ["plan", "apply", "status", "pause", "resume", "set"])
def test_every_verb_has_a_help(ground: CliHarness, verb: str) -> None:
    answer = ground.cli("rebalance", verb, "--help")
    assert answer.code == Exit.OK
    assert answer.out.startswith(f"usage: swarmlab rebalance {verb} [flags]")


@pytest.mark.parametrize(
    "method",
    [
        "PlanRebalance",
        "ApplyRebalance",
        "GetRebalanceStatus",
        "PauseRebalance",
        "ResumeRebalance",
        "HoldPause",
        "ReleasePause",
        "ConfigureRebalance",
    ],
)
def test_followers_forward_the_calls(method: str) -> None:
    """As for `Explain`, the leader answers them."""
    assert rule_of(f"/swarmlab.lab.v1.Lab/{method}") == rule_of("/swarmlab.lab.v1.Lab/Explain")


@pytest.mark.parametrize(
    ("attaches_itself", "kube", "step"),
    [
        (False, None, "'swarmlab rebalance apply' moves now"),
        (True, "", "'swarmlab rebalance set return-wait=0s --kube' ends this wait and all later ones"),
    ],
)
def test_the_status_says_until_when_a_node_waits(capsys, attaches_itself: bool, kube: str | None, step: str) -> None:
    status = api.RebalanceStatus(mode="auto", arrived={"id": 10 * api.MINUTE})
    assert plain(status)["arrived"] == {"id": "1970-01-01T00:10:00.000000000Z"}
    _show_status(
        status, {"id": "n4"}, _offer_end_of_wait(Namespace(attaches_itself=attaches_itself, kube=kube)), wide=False
    )
    assert f"n4 until 1970-01-01T00:10:00Z (return-wait); {step}" in capsys.readouterr().out


@pytest.mark.parametrize(("node", "has_note"), [(W2, True), (W1, False)])
def test_a_plan_says_if_its_target_waits(planned: CliHarness, monkeypatch, node: api.Node, has_note: bool) -> None:
    monkeypatch.setattr(planned.served.lab, "rebalance_status", lambda: status(arrived={node.id: 10 * api.MINUTE}))
    planned.served.lab.planned = replace(PLAN, moves=(MOVE, replace(MOVE, target=NodeId("w9"))))
    note = "  no automatic move to w2 until 1970-01-01T00:10:00Z (return-wait)"
    assert (note in planned.cli("rebalance", "plan").lines) == has_note


@pytest.mark.parametrize(("is_acting", "begin"), [(True, "To make these moves"), (False, "Only lab-1 can make these")])
def test_a_plan_offers_no_command_that_lacks_the_lease(planned, monkeypatch, is_acting, begin) -> None:
    found = replace(
        planned.served.lab.status(), kubernetes=api.KubernetesStatus(is_acting=is_acting, lease_holder="lab-1")
    )
    monkeypatch.setattr(planned.served.lab, "status", lambda: found)
    assert planned.cli("rebalance", "plan").lines[-1].startswith(begin)
