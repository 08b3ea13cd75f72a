"""`plan` and `violations --repair`: exit codes, and what is printed."""

import argparse
import json
from pathlib import Path

import pytest

from swarmlab.api import (
    Explanation,
    Forecast,
    NodeId,
    ServiceExplanation,
    ServiceId,
    Shift,
    TaskId,
    TaskState,
    Unplaced,
)
from swarmlab.cli.diagnosis.explain import explanation_text, service_text, wrap_text
from swarmlab.cli.diagnosis.move_plans import RecordedMovePlan, plan_text
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.cli.plan import commands as plan
from swarmlab.formats.notation.errors import CommandError


def a_shift(source: str, target: str, tasks: int = 1) -> Shift:
    return Shift(
        service_id=ServiceId("web-id"),
        service_name="web",
        from_node=NodeId(source),
        from_hostname=f"host-{source}" if source else "",
        to_node=NodeId(target),
        to_hostname=f"host-{target}" if target else "",
        tasks=tasks,
    )


LACKING = Unplaced(
    service_id=ServiceId("web-id"), service_name="web", tasks=3, before=1, reason="no suitable node (too small)"
)


def a_forecast(*shifts: Shift, unplaced: tuple[Unplaced, ...] = (), **more: object) -> Forecast:
    fields = {"about": "drain host-a", "version": 7, "strategy": "spread", **more}
    return Forecast(shifts=shifts, unplaced=unplaced, **fields)  # type: ignore[arg-type]


def options(**given: object) -> argparse.Namespace:
    return argparse.Namespace(**{"output": "table", "check_index": None, "each": None, **given})


def test_the_exit_code_is_the_answer() -> None:
    assert plan.exit_code_of(a_forecast()) == 0
    assert plan.exit_code_of(a_forecast(a_shift("a", "b"))) == 1
    assert plan.exit_code_of(a_forecast(settled=False)) == 1
    assert plan.exit_code_of(a_forecast(a_shift("a", ""), unplaced=(LACKING,))) == 2
    assert plan.show_forecasts([a_forecast(), a_forecast(a_shift("a", "b"))], options(output="json")) == 1


def test_one_answer_in_words(capsys: pytest.CaptureFixture[str]) -> None:
    found = a_forecast(
        a_shift("a", "b", 2),
        a_shift("a", ""),
        a_shift("", "b"),
        a_shift("b", "b"),
        unplaced=(LACKING,),
        seconds=2.0,
        notes=("the cluster is not at rest",),
    )
    assert plan.show_forecasts([found], options()) == 2
    assert capsys.readouterr().out == (
        "drain host-a: 2 moved, 1 restarted, 1 new, 1 gone, 2 without a node\n"
        "index 7, strategy spread; done after 2 s if each task starts in 1 s\n"
        "\n"
        "SERVICE   TASKS   FROM     TO       WHAT\n"
        "web       2       host-a   host-b   moved\n"
        "web       1       host-a   -        gone\n"
        "web       1       -        host-b   new\n"
        "web       1       host-b   host-b   restarted\n"
        "\n"
        "tasks without a node:\n"
        "  web: 3 (1 of them already pending): no suitable node (too small)\n"
        "note: the cluster is not at rest\n"
    )


def test_the_loss_of_each_node_is_a_line(capsys: pytest.CaptureFixture[str]) -> None:
    found = [
        a_forecast(a_shift("a", "b", 2), about="lose host-a"),
        a_forecast(a_shift("b", ""), unplaced=(LACKING,), about="lose host-b"),
    ]
    assert plan.show_forecasts(found, options(each=True)) == 2
    assert capsys.readouterr().out == (
        "LOST     MOVED   GONE   NO NODE   WHAT WOULD NOT FIT\n"
        "host-a   2       0      0         -\n"
        "host-b   0       1      2         web 2: no suitable node (too small)\n"
        "\n"
        "index 7, strategy spread\n"
    )


def test_notes_have_the_order_of_the_lines(capsys: pytest.CaptureFixture[str]) -> None:
    plan.show_forecasts([a_forecast(about=f"lose {name}", notes=(name,)) for name in "ba"], options(each=True))
    assert capsys.readouterr().out.endswith("note: a\nnote: b\n")


def test_only_an_old_index_is_refused() -> None:
    with pytest.raises(CommandError, match="its index is 7, --check-index 6") as caught:
        plan.show_forecasts([a_forecast()], options(check_index=6))
    assert caught.value.exit is Exit.UNPLANNED
    assert plan.show_forecasts([a_forecast()], options(check_index=7, output="json")) == 0


def test_documents_have_all_fields(capsys: pytest.CaptureFixture[str]) -> None:
    plan.show_forecasts([a_forecast(a_shift("a", "b"), unplaced=(LACKING,))], options(output="json"))
    [document] = json.loads(capsys.readouterr().out)
    assert document["version"] == 7
    assert document["shifts"][0]["from_hostname"] == "host-a"
    assert document["unplaced"][0] == {
        "service_id": "web-id",
        "service_name": "web",
        "tasks": 3,
        "before": 1,
        "reason": "no suitable node (too small)",
    }


@pytest.mark.parametrize(
    "words",
    [
        ["plan", "drain"],
        ["plan", "drain", "--nope", "w1"],
        ["plan", "fail-node"],
        ["plan", "scale", "web=1"],
        ["plan", "scale", "--check-index", "x", "web=1"],
        ["plan", "deploy", "/there/is/no/file.yml"],
    ],
)
def test_whatever_goes_wrong_is_255(
    words: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """1 and 2 are answers; a missing cluster, a wrong flag and a missing file are errors."""
    monkeypatch.setenv("SWARMLAB_SOCKET", str(tmp_path / "none.sock"))
    assert main(words) == Exit.UNPLANNED == 255
    assert capsys.readouterr().err.startswith("Error: ")


@pytest.mark.parametrize("words", [["plan", "drain", "--help"], ["help", "plan"]])
def test_help_shows_the_exit_codes_of_plan(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(words) == 0
    assert capsys.readouterr().out.partition("exit codes:\n")[2].splitlines() == [
        "  0    nothing would change",
        "  1    something would change, and every task would have a node",
        "  2    some tasks would have no node, or the managers no quorum",
        "  130  stopped by Ctrl-C",
        "  255  any failure, including a usage error or a stale --check-index",
    ]


def test_apply_belongs_to_repair(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["violations", "--apply"]) == Exit.USAGE
    assert "--apply and --check-index need --repair" in capsys.readouterr().err


def test_a_plan_of_moves_with_its_gain_and_its_cost() -> None:
    moves = ({"task": "t1", "service": "web", "from": "w1", "to": "w4", "reason": "w4 joined", "gain": "2"},)
    text = plan_text(
        RecordedMovePlan(
            at=1_000_000_000_000_000_000,  # type: ignore[arg-type]
            trigger="join",
            strategy="rebalance",
            version=12,
            before=3.0,
            after=1.0,
            bound=1,
            moves=moves,
            kept=({"service": "db", "reason": "it has one replica"},),
            refused=({"task": "t2", "to": "w4", "why": "no room"},),
        )
    )
    assert text.splitlines() == [
        "2001-09-09T01:46:40Z strategy rebalance, trigger join, version 12: 1 move",
        "  imbalance 3 -> 1; restarted tasks: 1, at least 1 needed",
        "  web w1 -> w4: w4 joined, gain 2",
        "  not moved: db: it has one replica",
        "  refused: t2 -> w4: no room",
    ]


def test_only_wide_shows_the_formula_of_the_strategy() -> None:
    service = ServiceExplanation(
        service_id=ServiceId("s"),
        service_name="web",
        mode="replicated",
        wanted=1,
        running=1,
        summary="1 of 1 run",
        strategy="spread",
        formula="least first",
    )
    assert service_text(service).splitlines()[-1] == "  strategy: spread"
    assert service_text(service, wide=True).splitlines()[-1] == "  order of nodes: least first"
    task = Explanation(
        task_id=TaskId("t"),
        service_id=ServiceId("s"),
        service_name="web",
        state=TaskState.RUNNING,
        desired_state=TaskState.RUNNING,
        verdict="placed",
        summary="on w1",
        strategy="spread",
        formula="least first",
    )
    assert "least first" not in explanation_text(task, "web.1", colour=False)
    assert "  order of nodes: least first" in explanation_text(task, "web.1", colour=False, wide=True).splitlines()


def test_long_lines_are_folded_to_the_terminal() -> None:
    text = "head\n    w1  no: resources: needs 900GiB of memory, has 23GiB free\nend"
    assert wrap_text(text, 40) == "head\n    w1  no: resources: needs 900GiB of\n      memory, has 23GiB free\nend"
