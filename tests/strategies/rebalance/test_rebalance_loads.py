"""Strategy `rebalance`: relief of loaded nodes when every service is level, and the minimum gain of a move."""

import random

import numpy as np
import pytest
from plain_view import PlainNode, PlainService, PlainView, cluster
from support.suite.size_limits import SAMPLES, SHORTCUTS, with_tiny
from swarmlab_strategies.rebalance.strategy import Rebalance

from swarmlab.plugin import Moves, PluginError, TaskState, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

JOIN = Trigger("join")


def rebalanced(view: PlainView, **parameters: float) -> tuple[Moves, PlainView]:
    moves = Rebalance(**parameters).rebalance(view, JOIN)
    return moves, view.moved(moves)


def loads(view: PlainView) -> list[int]:
    return [sum(view.active[node.name].values()) for node in view.own_nodes]


def twos(count: int) -> list[tuple[PlainService, list[int]]]:
    """Return services of two tasks, on the first two of three nodes."""
    return [(PlainService(f"s{n:02}", 2), [1, 1, 0]) for n in range(count)]


def test_a_returned_node_fills_though_each_service_is_level() -> None:
    """Ten services of two tasks, and a returned third node: six tasks move there, and no service gets less level."""
    view = cluster(3, *twos(10))
    moves, after = rebalanced(view)
    assert loads(view) == [10, 10, 0]
    assert loads(after) == [7, 7, 6]
    assert (len(moves.moves), moves.bound) == (6, 0)
    assert all(sorted(after.counts(f"s{n:02}")) == [0, 1, 1] for n in range(10))
    assert moves.moves[0].reason == "N1 has 10 tasks in all, N3 has 0; s00 stays level"
    assert rebalanced(after)[0].moves == ()


def test_many_empty_nodes_fill_evenly() -> None:
    """35 nodes have twelve tasks each, 70 have none. With so many, several nodes are relieved in one step."""
    counts = [[int(at in (n % 35, (n + 1) % 35)) for at in range(105)] for n in range(210)]
    view = cluster(105, *((PlainService(f"s{n:03}", 2), own) for n, own in enumerate(counts)))
    moves, after = rebalanced(view)
    assert (max(loads(view)), min(loads(view))) == (12, 0)
    assert loads(after) == [4] * 105
    assert (len(moves.moves), moves.bound) == (35 * 8, 0)
    assert all(max(after.counts(f"s{n:03}")) == 1 for n in range(210))
    assert rebalanced(after)[0].moves == ()


def test_the_loads_can_be_left_out() -> None:
    assert rebalanced(cluster(3, *twos(10)), overall=0.0)[0].moves == ()


@pytest.mark.parametrize(("slack", "moves"), [(0.0, 6), (0.2, 6), (0.5, 4), (1.0, 0)])
def test_within_the_slack_nodes_are_as_good_as_level(slack: float, moves: int) -> None:
    assert len(rebalanced(cluster(3, *twos(10)), slack=slack)[0].moves) == moves


def test_a_difference_of_one_is_none() -> None:
    """A move would only swap the lighter and the heavier node."""
    assert rebalanced(cluster(3, *twos(1)), slack=0.0)[0].moves == ()


def test_services_of_one_replica_count_and_stay() -> None:
    """The second node has eight tasks that cannot move, so tasks of web leave it for the first one."""
    singles = [(PlainService(f"one{n}", 1), [0, 1, 0]) for n in range(8)]
    moves, after = rebalanced(cluster(3, *singles, (PlainService("web", 2), [0, 1, 1])))
    assert after.counts("web") == [1, 0, 1]
    assert [move.to for move in moves.moves] == ["n1"]


def test_policies_hold() -> None:
    never = [(PlainService(f"s{n}", 2, labels={"swarmlab.rebalance": "never"}), [1, 1, 0]) for n in range(5)]
    moves = rebalanced(cluster(3, *never))[0]
    assert (moves.moves, moves.imbalance_after > 0) == ((), True)
    assert [kept.reason for kept in moves.kept] == ["the service says swarmlab.rebalance=never"] * 5


def test_preferences_are_kept() -> None:
    """Two zones of two nodes: each service has one task in each zone, so tasks move within their zone."""
    zoned = [PlainNode(f"n{n}", labels={"zone": zone}) for n, zone in enumerate("aabb")]
    spread = [(PlainService(f"s{n}", 2, preferences=("node.labels.zone",)), [1, 0, 1, 0]) for n in range(6)]
    moves, after = rebalanced(cluster(zoned, *spread))
    assert loads(after) == [3, 3, 3, 3]
    assert all(sum(after.counts(f"s{n}")[:2]) == 1 for n in range(6))
    assert len(moves.moves) == 6


def test_constraints_and_limits_are_kept() -> None:
    """No task is allowed on the empty node, so it does not count, and nothing moves."""
    disks = [PlainNode(f"n{n}", labels={"disk": disk}) for n, disk in enumerate(["ssd", "ssd", "hdd"])]
    services = [(PlainService(f"s{n}", 2, needs={"disk": "ssd"}), [1, 1, 0]) for n in range(6)]
    assert rebalanced(cluster(disks, *services))[0] == Moves()


def test_a_flapping_node_gets_nothing() -> None:
    nodes = [PlainNode("n1"), PlainNode("n2"), PlainNode("n3", on_hold=True)]
    assert rebalanced(cluster(nodes, *twos(6)))[0].moves == ()


def test_reserved_shares_count() -> None:
    """The numbers of tasks are equal, but the large tasks are on two of the nodes, one of each service."""
    large = [a_service(f"large{n}", 2, cpus=3) for n in range(4)]
    light = a_service("light", 12, cpus=0.01)
    running = [
        a_task(f"{service.id}.{slot}", service, node=node, state=TaskState.RUNNING, slot=slot)
        for service in large
        for slot, node in ((1, "n1"), (2, "n2"))
    ]
    running += [
        a_task(f"light.{slot:02}", light, node=f"n{slot % 3 + 1}", state=TaskState.RUNNING, slot=slot)
        for slot in range(1, 13)
    ]
    harness = SchedulerHarness([a_node(f"n{n}", cpus=16) for n in (1, 2, 3)], [*large, light], running, lead=False)
    harness.columns.reset(harness.view)
    view = harness.seen()
    moves = Rebalance(slack=0.2).rebalance(view, JOIN)
    before, after = (state.nodes.usage("cpu") for state in (view, view.after(moves)))
    assert [round(share, 2) for share in before.tolist()] == [0.75, 0.75, 0.0]
    assert float(after.max() - after.min()) < 0.4
    assert (len(moves.moves), moves.bound) == (2, 0)
    assert {move.to for move in moves.moves} == {"n3"}


@pytest.mark.parametrize("name", ["price", "overall", "stop", "slack"])
@pytest.mark.parametrize("value", [-0.1, float("inf"), float("nan")])
def test_parameters_are_numbers_from_zero_on(name: str, value: float) -> None:
    with pytest.raises(PluginError, match=f"{name} is"):
        Rebalance(**{name: value})


def test_moves_that_gain_too_little_are_not_made() -> None:
    """Nine and seven tasks of web: one move reduces the imbalance by 2 x 2 / 16, and restarts one of 16 tasks."""
    view = cluster(2, (PlainService("web", 16), [9, 7]))
    (move,) = rebalanced(view)[0].moves
    assert (move.gain, move.cost) == (1.0, 1 / 16)
    assert len(rebalanced(view, stop=0.2)[0].moves) == 1
    (kept,) = (left := rebalanced(view, stop=0.3)[0]).kept
    assert left.moves == ()
    assert kept.reason == "what is left to gain is less than what the moves cost"
    assert rebalanced(view, stop=0.2, price=1.5)[0].moves == ()


def test_a_plan_ends_where_the_gain_falls_short_and_rests_there() -> None:
    """The first moves to an empty node gain most."""
    view = cluster(3, (PlainService("web", 30), [15, 15, 0]))
    moves, after = rebalanced(view, stop=1.0)
    assert 0 < len(moves.moves) < 10
    assert [move.gain for move in moves.moves] == sorted((move.gain for move in moves.moves), reverse=True)
    assert rebalanced(after, stop=1.0)[0].moves == ()


def test_the_formula_contains_the_parameters() -> None:
    text = Rebalance(price=2.0, overall=3.0, stop=0.25, slack=0.1).formula()
    assert "imbalance + 0.5 x restarted share" in text
    assert "+ 3 x mean over nodes of (max(0, |share of memory / mean - 1| - 0.1)^2" in text


def running(nodes, *services):
    """Return a view of nodes (CPUs, GiB) with services (CPUs, GiB, tasks on each node)."""
    made = [a_node(f"n{at}", cpus=cpus, memory=gib << 30) for at, (cpus, gib) in enumerate(nodes)]
    for number, (cpus, gib, counts) in enumerate(services):
        made.append(service := a_service(f"s{number}", sum(counts), cpus=cpus, memory=gib << 30))
        homes = (f"n{at}" for at, count in enumerate(counts) for _ in range(count))
        made += (
            a_task(f"s{number}.{slot}", service, node=node, slot=slot, state=TaskState.RUNNING)
            for slot, node in enumerate(homes, 1)
        )
    return SchedulerHarness(made).seen()


def test_swaps_even_out_cpus_behind_equal_memory() -> None:
    view = running([(10, 20)] * 4, *[(4, 6, [1, 1, 0, 0]), (0, 6, [0, 0, 1, 1])] * 2)
    moves = Rebalance().rebalance(view, JOIN)
    nodes = view.after(moves).nodes
    assert (nodes.usage("cpu").tolist(), nodes.usage("memory").tolist()) == ([0.4] * 4, [0.6] * 4)
    assert "80 % of its cpu" in moves.moves[0].reason


def test_levelling_does_not_fill_a_small_node() -> None:
    view = running([(32, 64), (32, 64), (4, 64)], *[(1, 1, [3, 3, 0])] * 3)
    moves = Rebalance().rebalance(view, JOIN)
    assert 0 < view.after(moves).nodes.usage("cpu")[2] <= 0.5
    assert "much fuller than the larger nodes" in moves.kept[0].reason


@pytest.mark.parametrize("start", [[12, 4], [13, 3]])
def test_unequal_nodes_are_levelled_only_as_far_as_the_imbalance_falls(start: list[int]) -> None:
    nodes = [(8, 100), (8, 40)]
    strategy = Rebalance(overall=20.0, slack=0.1)
    moves = strategy.rebalance(view := running(nodes, (0, 4, start)), JOIN)
    assert view.after(moves).nodes.tasks.tolist() == [11, 5]
    assert "too uneven" in moves.kept[0].reason
    again = strategy.rebalance(running(nodes, (0, 4, [11, 5])), JOIN)
    assert again.moves == ()
    assert again.imbalance_before == pytest.approx(moves.imbalance_after, abs=1e-5)
    assert moves.imbalance_after < moves.imbalance_before


@pytest.mark.long
@pytest.mark.search(20)
@with_tiny(SHORTCUTS, SAMPLES)
def test_unlike_services_get_level_and_stay_where_they_are(seed: int) -> None:
    rng = random.Random(seed)
    count, is_equal = rng.choice([3, 4, 6, 9]), rng.random() < 0.5
    services = [
        (rng.choice([0, 1, 3]), rng.choice([0, 1, 8]), [rng.choice([0, 0, 1, 2]) for _ in range(count)])
        for _ in range(rng.randint(2, 6))
    ]
    nodes = [(40, 100) if is_equal else (rng.choice([40, 160]), rng.choice([100, 400])) for _ in range(count)]
    for host in (Host.load(name, strict=True) for name in ("rebalance", "optimal-moves")):
        moves = host.rebalance(view := running(nodes, *services), JOIN)
        after = [(*each[:2], view.after(moves).nodes.tasks_of(f"s{at}").tolist()) for at, each in enumerate(services)]
        assert not is_equal or all(max(counts) - min(counts) <= 1 for _, _, counts in after)
        assert is_equal or moves.imbalance_after <= moves.imbalance_before
        assert host.rebalance(running(nodes, *after), JOIN).moves == ()


@pytest.mark.search(8)
def test_no_plan_is_as_level_with_fewer_moves_than_the_bound(seed: int) -> None:
    rng = random.Random(seed)
    have = np.array([rng.randint(0, 5) for _ in range(4)])
    view = running([(int(count) + rng.randint(1, 2), 8) for count in have], (1, 0, have.tolist()))
    moves = Rebalance().rebalance(view, JOIN)
    reached = (view.after(moves).nodes.tasks ** 2).sum()
    every = (each for each in map(np.array, np.ndindex(7, 7, 7, 7)) if each.sum() == have.sum())
    assert moves.bound == min((each - have).clip(0).sum() for each in every if each @ each <= reached)
