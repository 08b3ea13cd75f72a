"""Losses of nodes: what makes a node flapping, and what becomes of the tasks that were moved to it."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from rebalancer_harness import RebalancerHarness, all_on_one_node, move, node

from swarmlab.api import SECOND, Availability, Instant, NodeId, NodeSpec, NodeState, NodeStatus
from swarmlab.control_plane.manager.controlapi.nodes import stop_by_user
from swarmlab.framework.store import BecameLeader
from swarmlab.plugin import ClusterView, Moves, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import Rebalancer
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.state import load_state

N2 = NodeId("n2")


def _stop_and_start(harness: RebalancerHarness) -> None:
    """Do what `node stop` and `node start` do, as the dispatcher reports it."""
    harness.commit(stop_by_user(harness.view, N2))
    for state in (NodeState.DISCONNECTED, NodeState.DOWN):
        found = harness.view.node(N2)
        harness.change(replace(found, status=replace(found.status, state=state)))
    harness.state("n2", NodeState.READY)


def _drain_and_activate(harness: RebalancerHarness) -> None:
    for availability in (Availability.DRAIN, Availability.ACTIVE):
        harness.change(replace(harness.view.node(N2), spec=NodeSpec(availability=availability)))


def _change_leader(harness: RebalancerHarness) -> None:
    """A new leader does not know the state of the nodes until they connect."""
    harness.state("n2", NodeState.UNKNOWN)
    harness.state("n2", NodeState.READY)


def _lose(harness: RebalancerHarness) -> None:
    for state in (NodeState.DISCONNECTED, NodeState.DOWN, NodeState.READY):
        harness.state("n2", state)


@pytest.fixture
def harness() -> RebalancerHarness:
    """Return a cluster with all tasks on the first of two nodes. The second one has just joined."""
    harness = RebalancerHarness()
    harness.put(*all_on_one_node())
    harness.state("n2", NodeState.UNKNOWN)
    harness.become_leader()
    harness.wait(20)
    harness.state("n2", NodeState.READY)
    harness.wait(2)
    return harness


@pytest.mark.parametrize("act", [_stop_and_start, _drain_and_activate, _change_leader])
def test_what_a_user_does_is_no_failure_of_the_node(
    harness: RebalancerHarness, act: Callable[[RebalancerHarness], None]
) -> None:
    for _ in range(6):
        calls = len(harness.strategy.triggers)
        act(harness)
        harness.wait(2)
        assert harness.rebalancer.term.triggers.arrivals.flapping == ()
        assert harness.strategy.triggers[calls:] == [Trigger("return", (N2,))]


def test_the_third_loss_within_five_minutes_holds_a_node_back(harness: RebalancerHarness) -> None:
    for losses in range(1, 4):
        assert harness.rebalancer.term.triggers.arrivals.flapping == ()
        _lose(harness)
        harness.wait(losses)
    assert harness.rebalancer.term.triggers.arrivals.flapping == (N2,)
    released = harness.rebalancer.term.triggers.arrivals.released_at(N2)
    assert released == Instant(harness.now + 57 * SECOND)
    [fields] = [fields for name, fields in harness.records if name == "node-flapping"]
    assert "lost 3 times within 5m; no task moves to it until it has been ready for 1m" in str(fields["reason"])
    harness.wait(58)
    assert harness.rebalancer.term.triggers.arrivals.flapping == ()


@pytest.mark.parametrize("act", [_stop_and_start, _drain_and_activate, _lose])
def test_tasks_move_again_to_a_node_that_lost_those_it_had(
    harness: RebalancerHarness, act: Callable[[RebalancerHarness], None]
) -> None:
    """`cooldown` and `no-return` are for slots that are where they were moved to."""
    harness.strategy.answers = [Moves(moves=(move("web1"),))] * 2
    act(harness)
    harness.wait(2)
    assert [asked.task for asked in harness.requested] == ["web1"]
    new = harness.begin(harness.requested[0])
    harness.drop(harness.view.task(new))  # The move is lost with its node.
    harness.wait(2)
    act(harness)
    harness.wait(2)
    assert [asked.task for asked in harness.requested] == ["web1", "web1"], harness.plans()[-1]


@pytest.mark.parametrize(("act", "counted"), [(_lose, 1), (_drain_and_activate, 1), (_stop_and_start, 0)])
def test_moves_to_a_node_that_a_user_stops_do_not_use_up_the_budgets(
    harness: RebalancerHarness, act: Callable[[RebalancerHarness], None], counted: int
) -> None:
    harness.strategy.answers = [Moves(moves=(move("web1"),))]
    _drain_and_activate(harness)
    harness.wait(2)
    assert [made.undone for made in load_state(harness.view).made] == [False]
    act(harness)
    assert [made.undone for made in load_state(harness.view).made] == [True] * counted


def test_a_node_that_was_never_lost_is_not_flapping_after_many_joins() -> None:
    harness = RebalancerHarness()
    harness.put(node("n1"))
    harness.become_leader()
    for _ in range(5):
        harness.put(replace(node("n2"), status=NodeStatus(state=NodeState.UNKNOWN)))
        harness.state("n2", NodeState.READY)
        harness.drop(harness.view.node(N2))
    assert harness.rebalancer.term.triggers.arrivals.flapping == ()


def _plan_and_read_n2(harness: RebalancerHarness, joining: str) -> tuple[bool, bool]:
    """Return `suspect` and `on_hold` of n2 in the plan that a joining node triggers."""
    seen = []

    def read(view: ClusterView) -> Moves:
        nodes = view.after(Moves()).nodes
        seen.append((bool(nodes.suspect[1]), bool(nodes.on_hold[1])))
        return Moves()

    harness.strategy.answers = [read]
    harness.put(node(joining))
    harness.wait(2)
    return seen[0]


def test_a_node_is_suspect_in_a_plan_for_ten_minutes_and_on_hold_until_it_is_stable(harness: RebalancerHarness) -> None:
    for _ in range(3):
        _lose(harness)
    assert _plan_and_read_n2(harness, "n3") == (True, True)
    harness.wait(70)
    assert _plan_and_read_n2(harness, "n4") == (True, False)
    harness.wait(9 * 60)
    assert _plan_and_read_n2(harness, "n5") == (False, False)


@pytest.mark.parametrize("strategy", ["rebalance", "optimal-moves"])
def test_a_strategy_levels_over_the_nodes_that_are_not_flapping(harness: RebalancerHarness, strategy: str) -> None:
    harness.put(node("n3"))
    for _ in range(3):
        _lose(harness)
    host = Host.load(strategy, strict=True)
    plan = plan_moves(harness.rebalancer.term.vetting_context(Trigger("manual"), harness.now), host, host.strategy)
    assert [each.to for each in plan.moves] == ["n3", "n3"]
    assert not plan.refused


def test_three_losses_in_eight_minutes_make_a_node_suspect_but_not_flapping(harness: RebalancerHarness) -> None:
    _lose(harness)
    for _ in range(2):
        harness.wait(4 * 60)
        _lose(harness)
    assert _plan_and_read_n2(harness, "n3") == (True, False)


def test_the_loss_before_a_new_leader_counts_for_flapping() -> None:
    harness = RebalancerHarness()
    harness.put(node("n1"), node("n2"))
    harness.state("n2", NodeState.DOWN)
    harness.become_leader()
    harness.state("n2", NodeState.READY)
    for _ in range(2):
        assert harness.rebalancer.term.triggers.arrivals.flapping == ()
        _lose(harness)
    assert harness.rebalancer.term.triggers.arrivals.flapping == (N2,)


def test_the_rebalancer_of_a_forecast_has_the_same_losses(harness: RebalancerHarness) -> None:
    for _ in range(3):
        _lose(harness)
    forecast = Rebalancer(Host.load("spread"), continues=harness.rebalancer.automatic.memory)
    forecast.step(BecameLeader(harness.view), harness.now)
    losses = forecast.term.vetting_context(Trigger("manual"), harness.now).history.lost
    assert [lost for _, lost in losses] == [N2] * 3
