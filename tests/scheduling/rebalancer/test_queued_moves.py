"""Tests of moves that begin later, or that replace an equal task: a swarm that others manage does both."""

import pytest
from msgspec.structs import replace
from rebalancer_harness import MONITOR, RebalancerHarness, all_on_one_node, move, node

from swarmlab.api import Annotations, Extension, ExtensionId, NodeId, NodeState, Reason, TaskId, TaskState
from swarmlab.plugin import Move, Moves
from swarmlab.scheduling.moves import (
    PROMISE_KIND,
    MoveBegun,
    MoveEnded,
    MovePromise,
    MovesQueued,
    to_promise_resource,
)
from swarmlab.scheduling.rebalancer.state import load_state


@pytest.fixture
def harness() -> RebalancerHarness:
    """A leader with a plan of one move, which is queued for a minute."""
    harness = RebalancerHarness()
    harness.put(*all_on_one_node())
    kind = Extension(id=ExtensionId("promises"), annotations=Annotations(PROMISE_KIND))
    harness.put(kind, to_promise_resource("web", MovePromise(picks_task=True)))
    harness.become_leader()
    harness.wait(60)
    harness.strategy.answers = [Moves(moves=(move("web1"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(2)
    assert [each.task for each in harness.requested] == ["web1"]
    harness.step(MovesQueued((TaskId("web1"),)))
    harness.wait(60)
    assert harness.done() == []
    return harness


def test_a_queued_move_may_replace_an_equal_task_on_another_node(harness: RebalancerHarness) -> None:
    """The result, the budgets and the cool-down are those of what has happened."""
    old = harness.view.task(TaskId("web2"))
    assert old is not None
    harness.put(node("n3"), replace(old, id=TaskId("new"), node_id=NodeId("n3")))
    harness.step(MoveBegun(TaskId("web1"), Move(old.id, NodeId("n3"), "", slot=2), TaskId("new")))
    harness.step(MoveEnded(TaskId("web1")))
    harness.wait(MONITOR)
    assert harness.done() == []
    harness.observe("web2", TaskState.SHUTDOWN, TaskState.SHUTDOWN)
    [result] = [fields for name, fields in harness.records if name == "rebalance-move"]
    assert (result["task"], result["slot"], result["to"], result["outcome"]) == ("web2", 2, "n3", "moved")
    assert [(made.task, made.slot, made.target) for made in load_state(harness.view).made] == [("web2", 2, "n3")]


def test_a_queued_move_may_fail(harness: RebalancerHarness) -> None:
    harness.step(MoveEnded(TaskId("web1"), Reason("other", "its update is paused")))
    assert harness.done() == [{"moved": 0, "failed": 1}]
    [record] = [fields for name, fields in harness.records if name == "rebalance-move"]
    assert record["why"] == "its update is paused"
