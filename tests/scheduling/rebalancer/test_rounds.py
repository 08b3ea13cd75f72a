"""Rounds of moves: into room that others leave, over a third node, or refused with one reason."""

import pytest
from rebalancer_harness import ScriptedStrategy

from swarmlab.api import SECOND, NodeId, Service, TaskId, TaskState
from swarmlab.plugin import Move, Moves, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import RebalancerState
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.guards.vetting import CIRCLE
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task


def planned(sizes: list[int], **services: list[int]) -> VettedPlan:
    """Return the plan for nodes with so many CPUs. Services have these numbers of tasks on each, with one CPU each."""
    own = {name: a_service(name, sum(counts), cpus=1) for name, counts in services.items()}
    return plan_of(sizes, [(own[name], counts) for name, counts in services.items()])


def plan_of(
    sizes: list[int], services: list[tuple[Service, list[int]]], wanted: dict[str, str] | None = None
) -> VettedPlan:
    """Return the plan of the strategy `rebalance`, or for the moves {task: target}."""
    harness = SchedulerHarness(
        [a_node(f"n{number}", cpus=size) for number, size in enumerate(sizes, 1)],
        [service for service, _ in services],
        host=Host.load("rebalance", strict=True),
    )
    for service, counts in services:
        nodes = [f"n{number}" for number, count in enumerate(counts, 1) for _ in range(count)]
        for slot, node in enumerate(nodes, 1):
            harness.pass_time(SECOND)
            harness.create(a_task(f"{service.id}.{slot}", service, node=node, state=TaskState.RUNNING, slot=slot))
    harness.pass_time(60 * SECOND)
    context = VettingContext(harness.view, RebalancerState(), Trigger("manual"), (), harness.now)
    if wanted is None:
        return plan_moves(context, harness.host, harness.host.strategy)
    strategy = ScriptedStrategy()
    strategy.aim = ""
    strategy.answers = [Moves(moves=tuple(Move(TaskId(task), NodeId(to), "") for task, to in wanted.items()))]
    return plan_moves(context, harness.host, strategy)


def rounds(plan: VettedPlan) -> list[tuple[int, str, str]]:
    return [(move.round, move.task, move.to) for move in plan.moves]


def test_moves_that_fit_together_are_one_round() -> None:
    assert rounds(planned([4, 4, 4], x=[3, 0, 0])) == [(1, "x.3", "n2"), (1, "x.2", "n3")]


def test_a_chain_goes_from_its_free_end_backwards() -> None:
    """C has room on n4; b follows into the room of c on n3, a into that of b on n2."""
    plan = planned([4, 2, 2, 1], a=[2, 0, 0, 0], b=[0, 2, 0, 0], c=[0, 0, 2, 0])
    assert plan.refused == ()
    assert len(plan.moves) == plan.bound == 3
    assert sorted(move.round for move in plan.moves)[-1] > 1


def test_two_full_nodes_change_places_over_a_third() -> None:
    """X is on n1 and n3, y on n2 and n3; n1 and n2 are full. X moves to n3, and its task there moves on."""
    plan = planned([2, 2, 3], x=[2, 0, 1], y=[0, 2, 1])
    assert rounds(plan) == [(1, "x.2", "n3"), (2, "y.2", "n1"), (3, "x.3", "n2")]
    assert (plan.refused, plan.bound, plan.after) == ((), 2, pytest.approx(0.0, abs=0.001))
    assert plan.moves[0].reason == ("makes room: host-n2 has none until others have left, and host-n3 can wait for it")
    assert plan.moves[2].reason == "follows the equal task that came to host-n3 while host-n2 was full"


def test_three_full_nodes_in_a_circle_turn_over_a_fourth() -> None:
    plan = planned([2, 2, 2, 4], x=[2, 0, 0, 1], y=[0, 2, 0, 1], z=[0, 0, 2, 1])
    assert plan.refused == ()
    assert len(plan.moves) == plan.bound + 1 == 4


def test_a_task_that_has_moved_does_not_follow_another() -> None:
    """X and y change places over n3. Its newest x has gone to n4, so the other one moves on."""
    services = [(a_service("x", 3, cpus=1), [1, 0, 2, 0]), (a_service("y", 2, cpus=1), [0, 1, 1, 0])]
    plan = plan_of([1, 1, 4, 1], services, {"x.3": "n4", "x.1": "n2", "y.1": "n1"})
    assert rounds(plan) == [(1, "x.3", "n4"), (2, "x.1", "n3"), (3, "y.1", "n1"), (4, "x.2", "n2")]


def test_a_move_is_refused_if_placement_would_undo_the_end_of_its_detour() -> None:
    """X.1 would go to n3, and x.3 from there to n2. But placement prefers n3. So y.1 has no room on n1 either."""
    services = [(a_service("x", 3, cpus=1), [1, 1, 1]), (a_service("y", 2, cpus=1), [0, 2, 0])]
    plan = plan_of([1, 3, 5], services, {"x.1": "n2", "y.1": "n1"})
    assert plan.moves == ()
    assert [(move.task, move.to, move.why.code) for move in plan.refused] == [
        ("x.1", "n2", "placement"),
        ("y.1", "n1", "room"),
    ]


def test_without_a_third_node_a_circle_is_refused_with_one_reason() -> None:
    plan = planned([2, 2], x=[2, 0], y=[0, 2])
    assert plan.moves == plan.kept == ()
    assert {move.why for move in plan.refused} == {CIRCLE}
    assert plan.after == plan.before > 0


def test_without_a_third_node_a_task_of_a_stop_first_service_makes_room() -> None:
    """Y may stop a task first: its room goes to x, whose old room goes to the new task of y."""
    stops = a_service("y", 2, cpus=1, labels={"swarmlab.rebalance.order": "stop-first"})
    plan = plan_of([2, 2], [(a_service("x", 2, cpus=1), [2, 0]), (stops, [0, 2])])
    assert rounds(plan) == [(1, "y.2", "n1"), (2, "x.2", "n2")]
    assert [move.releases for move in plan.moves] == [True, False]
    assert (plan.refused, plan.bound, plan.after) == ((), 2, 0.0)


def test_two_services_are_not_taken_down_together_to_change_places() -> None:
    labels = {"swarmlab.rebalance.order": "stop-first", "swarmlab.rebalance.allow": "one-replica"}
    services = [(a_service(name, 1, cpus=1, labels=labels), counts) for name, counts in (("x", [1, 0]), ("y", [0, 1]))]
    plan = plan_of([1, 1], services, {"x.1": "n2", "y.1": "n1"})
    assert (plan.moves, len(plan.refused)) == ((), 2)


def test_a_circle_of_three_full_nodes_needs_one_task_that_stops_first() -> None:
    labels = {"swarmlab.rebalance.order": "stop-first"}
    services = [(a_service("x", 2, cpus=1, labels=labels), [2, 0, 0])]
    services += [(a_service("y", 2, cpus=1), [0, 2, 0]), (a_service("z", 2, cpus=1), [0, 0, 2])]
    plan = plan_of([2, 2, 2], services)
    assert plan.refused == ()
    assert [move.releases for move in plan.moves] == [True] + [False] * (len(plan.moves) - 1)


def test_a_move_has_one_type_from_the_plan_to_its_result() -> None:
    (move,) = planned([4, 4], x=[2, 0]).moves
    assert isinstance(move, Move)
    assert (move.service, move.slot, move.source, move.to, move.outcome) == ("x", 2, "n1", "n2", "waits")
