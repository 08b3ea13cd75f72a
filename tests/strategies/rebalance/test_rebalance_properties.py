"""Properties of plans for every cluster: fewest moves, level as far as there is room, and no moves in a second run."""

import random

import pytest
from plain_view import PlainNode, PlainService, PlainView, cluster
from support.suite.size_limits import SAMPLES, SHORTCUTS, with_tiny
from swarmlab_strategies.rebalance.strategy import Rebalance

from swarmlab.plugin import ServiceId, Trigger

JOIN = Trigger("join")


def fewest(have: list[int]) -> int:
    """Return the least number of moves that levels equal tasks: every node ends at the mean, rounded down or up."""
    floor, more = divmod(sum(have), len(have))
    targets = [floor + (place < more) for place in range(len(have))]
    return sum(max(0, number - target) for number, target in zip(sorted(have, reverse=True), targets, strict=True))


def equal_tasks(rng: random.Random) -> PlainView:
    """Return any number of nodes, some of them closed or unsuitable, and services that fit on all others."""
    count = rng.randint(1, 12)
    nodes = [
        PlainNode(f"n{n:02}", labels={"disk": rng.choice(["ssd", "hdd"])}, ready=rng.random() < 0.85)
        for n in range(count)
    ]
    services = []
    for number in range(rng.randint(1, 4)):
        needs = {"disk": "ssd"} if rng.random() < 0.3 else {}
        fit = [not needs or node.labels == needs for node in nodes]
        counts = [rng.choice([0, 0, 1, 2, rng.randint(0, 9)]) * at for at in fit]
        labels = {"swarmlab.rebalance": "never"} if rng.random() < 0.2 else {}
        services.append((PlainService(f"s{number}", sum(counts), needs=needs, labels=labels), counts))
    return cluster(nodes, *services)


@pytest.mark.search(1)
def test_equal_tasks_are_levelled_with_the_least_number_of_moves(seed: int) -> None:
    """A second run moves nothing."""
    for case in range(seed, seed + 100):
        view = equal_tasks(random.Random(case))
        moves = Rebalance(overall=0.0).rebalance(view, JOIN)
        after = view.moved(moves)
        bound = 0
        for name, service in view.own_services.items():
            inside = [
                at
                for at, node in enumerate(view.own_nodes)
                if node.ready and all(node.labels.get(key) == value for key, value in service.needs.items())
            ]
            before, then = ([state.counts(name)[at] for at in inside] for state in (view, after))
            closed = [at for at in range(len(view.own_nodes)) if at not in inside]
            assert all(view.counts(name)[at] == after.counts(name)[at] for at in closed)
            mine = [move for move in moves.moves if view.task(move.task).service == name]
            if service.labels or service.replicas < 2 or not inside:
                assert not mine
                assert bool(inside and service.replicas > 1 and fewest(before)) == any(
                    kept.service == name for kept in moves.kept
                )
                continue
            assert len(mine) == fewest(before), (case, before)
            assert max(then) - min(then) <= 1
            bound += fewest(before)
        assert moves.bound == len(moves.moves) == bound, case
        assert Rebalance(overall=0.0).rebalance(after, JOIN).moves == (), case


@pytest.mark.search(1)
@with_tiny(SHORTCUTS, SAMPLES)
def test_nodes_are_relieved_and_every_service_stays_as_level(seed: int) -> None:
    """With the loads of the nodes in the objective: the numbers differ only in their nodes."""
    for case in range(seed, seed + 30):
        view = equal_tasks(random.Random(case))
        moves = Rebalance().rebalance(view, JOIN)
        after = view.moved(moves)
        assert moves.bound <= len(moves.moves), case
        alone = view.moved(Rebalance(overall=0.0).rebalance(view, JOIN))
        for name in view.own_services:
            assert sorted(after.counts(name)) == sorted(alone.counts(name)), (case, name)
        assert Rebalance().rebalance(after, JOIN).moves == (), case


def test_loads_decide_where_tasks_are() -> None:
    """Otherwise the search above would examine nothing."""
    relieved = 0
    for case in range(20):
        view = equal_tasks(random.Random(case))
        with_loads, alone = (view.moved(one.rebalance(view, JOIN)) for one in (Rebalance(), Rebalance(overall=0.0)))
        relieved += any(with_loads.counts(name) != alone.counts(name) for name in view.own_services)
    assert relieved > 2


def tight(rng: random.Random) -> PlainView:
    """Return a cluster with little room, several services that compete for it, host ports and limits per node."""
    nodes = [PlainNode(f"n{n}", cpus=rng.randint(2, 12)) for n in range(rng.randint(2, 7))]
    services: list[tuple[PlainService, list[int]]] = []
    free = [node.cpus for node in nodes]
    for number in range(rng.randint(1, 5)):
        cost = rng.randint(1, 4)
        limit = rng.choice([0, 0, 1, 2, 3])
        port = 8080 + number if rng.random() < 0.2 else 0
        counts = []
        for at in range(len(nodes)):
            most = min(free[at] // cost, limit or 99, 1 if port else 99)
            counts.append(rng.randint(0, most) if rng.random() < 0.7 else 0)
            free[at] -= counts[-1] * cost
        services.append((PlainService(f"s{number}", sum(counts), cost, limit, port), counts))
    return cluster(nodes, *services)


def assert_room(view: PlainView) -> None:
    """Check that no node exceeds its resources or a limit."""
    for node in view.own_nodes:
        there = [(view.own_services[name], count) for name, count in view.active[node.name].items()]
        assert sum(service.cpus * count for service, count in there) <= node.cpus
        for service, count in there:
            assert count <= (service.max_replicas or count)
            assert not service.port or count <= 1


@pytest.mark.search(1)
@with_tiny(SHORTCUTS, SAMPLES)
def test_there_is_room_for_all_tasks_and_nothing_more_to_gain(seed: int) -> None:
    for case in range(seed, seed + 40):
        view = tight(random.Random(case))
        moves = Rebalance().rebalance(view, JOIN)
        assert len({move.task for move in moves.moves}) == len(moves.moves) >= moves.bound, case
        after = view.moved(moves)
        assert_room(after)
        for name, service in view.own_services.items():
            if service.replicas < 2:
                continue
            counts = after.counts(name)
            room = after.capacity(after.group_of(ServiceId(name), 99)).tolist()
            gain = [at for at in range(len(counts)) if room[at] and counts[at] <= max(counts) - 2]
            is_spared = any(kept.service == name and "much fuller" in kept.reason for kept in moves.kept)
            assert not gain or is_spared, (case, name, counts, room)
        assert Rebalance().rebalance(after, JOIN).moves == (), case


def test_the_same_cluster_gives_the_same_moves() -> None:
    for case in range(50):
        first = Rebalance().rebalance(tight(random.Random(case)), JOIN)
        assert first == Rebalance().rebalance(tight(random.Random(case)), JOIN)


def crowded(rng: random.Random) -> PlainView:
    """Return a few small nodes, some of them full, so that tasks block each other."""
    nodes = [PlainNode(f"n{n}", cpus=rng.randint(2, 6)) for n in range(rng.randint(3, 6))]
    free = [node.cpus for node in nodes]
    services = []
    for number in range(rng.randint(2, 5)):
        cost = rng.choice([1, 1, 1, 2])
        counts = [0] * len(nodes)
        for at in rng.sample(range(len(nodes)), rng.randint(1, len(nodes))):
            counts[at] = rng.randint(0, free[at] // cost)
            free[at] -= counts[at] * cost
        services.append((PlainService(f"s{number}", sum(counts), cost), counts))
    return cluster(nodes, *services)


@pytest.mark.search(15)
def test_crowded_clusters_need_no_second_run(seed: int) -> None:
    """There is room for each task, each moves once, and a second run moves nothing."""
    view = crowded(random.Random(seed))
    moves = Rebalance().rebalance(view, JOIN)
    assert len({move.task for move in moves.moves}) == len(moves.moves) >= moves.bound, seed
    after = view.moved(moves)
    assert_room(after)
    assert Rebalance().rebalance(after, JOIN).moves == (), seed
