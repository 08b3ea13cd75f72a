"""`plugin check` tries the moves of hooks and strategies."""

from pathlib import Path

import pytest

from swarmlab.plugin_host.host import Host
from swarmlab.testing import conformance, plan_rebalance
from swarmlab.testing.hook_calls import trace_hook_calls
from swarmlab.testing.move_trials import AFFINITY_CORNERS, AGE, run_placed_tasks
from swarmlab.testing.skeleton import skeleton

BEST_MOVE = str(Path(__file__).parents[2] / "examples/plugins/best_move.py")
HOOK = "@hookimpl\ndef swarmlab_rebalance(view):\n    {}"
STRATEGY = "class Own(Strategy):\n    name = 'own'\n    def rebalance(self, view, trigger):\n        {}"
CARELESS = "return [Move(task.id, view.nodes.ids[-1], '') for task in view.all_tasks()[:1]]"


@pytest.fixture
def write(tmp_path):
    def write(source):
        (tmp_path / "mine.py").write_text(f"from swarmlab.plugin import *\n{source}")
        return f"{tmp_path}/mine.py"

    return write


def test_one_move_in_each_plan_passes_without_a_warning():
    report = conformance("spread", [BEST_MOVE], cases=10)
    assert (report.passed, report.warning) == (True, ""), str(report)


@pytest.mark.parametrize("case", AFFINITY_CORNERS)
def test_each_corner_has_a_move_that_breaks_a_term(write, case):
    host = Host.load("spread", ["affinity", write(HOOK.format(CARELESS))], strict=True)
    plan = plan_rebalance(run_placed_tasks(case, host, AGE))
    assert (plan.moves, len(plan.refused)) == ((), 1)


@pytest.mark.parametrize("kind", [HOOK, STRATEGY])
def test_refused_moves_are_a_warning(write, kind):
    file = write(kind.format(CARELESS))
    report = conformance(*(("spread", [file]) if kind == HOOK else (file,)), cases=0, checks=["moves-planned"])
    assert report.passed
    refusal, case, *_ = report.warning.splitlines()
    assert refusal.startswith("the rebalancer would refuse ")
    assert "affinity service" in case


def test_no_move_at_all_is_a_warning(write):
    report = conformance("spread", [write(HOOK.format("pass"))], cases=0, checks=["moves-planned"])
    assert "proposed no move" in report.warning


@pytest.mark.parametrize(
    ("check", "body"),
    [
        ("moves-planned", "assert not any(map(view.terms, view.services))"),
        ("moves-fit", "return [Move(task.id, task.node_id, '') for task in view.all_tasks()]"),
        ("calm", CARELESS),
        ("hash-seed", CARELESS.replace("view.nodes.ids[-1]", "min(view.nodes.ids, key=hash)")),
    ],
)
def test_a_faulty_hook_fails_beside_a_strategy_that_moves(write, check, body):
    assert not conformance("rebalance", [write(HOOK.format(body))], cases=0, checks=[check]).passed


def test_a_trace_shows_the_move():
    call = trace_hook_calls("spread", [BEST_MOVE])[-1]
    assert (call.hook, call.plugin) == ("swarmlab_rebalance", "best_move")
    assert call.answer.endswith("evens its service")


def test_a_new_plugin_for_moves_is_the_example_of_the_manual():
    """Examples are not installed, so the skeleton is a copy. It also declares its objective."""
    source = skeleton("mine", "rebalance", package=False)["mine.py"]
    assert source.partition("@hookimpl")[2] == Path(BEST_MOVE).read_text().partition("@hookimpl")[2]
