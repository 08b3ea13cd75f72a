"""Strategy `optimal-moves`, compared with all possible moves."""

import itertools
import random
from collections.abc import Iterator, Sequence

import numpy as np
import pytest
from swarmlab_strategies.optimal.optimal_moves import merge_plans
from waiting import wait_until

from swarmlab.api import NodeId, TaskId, TaskState
from swarmlab.manager.scheduler.view import SchedulerView
from swarmlab.plugin import Host, Move, Moves, PluginError, Proof, Trigger
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

MANUAL = Trigger("manual")


def a_host(**parameters: object) -> Host:
    return Host.load("optimal-moves", parameters={"effort": 30.0, **parameters}, strict=True)


class Case:
    """Running services, as numbers of tasks: services by nodes."""

    def __init__(self, rows: Sequence[Sequence[int]], cpus: Sequence[int], needs: Sequence[int]) -> None:
        self.rows = [list(row) for row in rows]
        self.cpus, self.needs = cpus, needs

    @classmethod
    def drawn(cls, seed: int) -> "Case":
        """Return a random case of up to 6 nodes and 8 tasks."""
        rng = random.Random(seed)
        nodes = rng.randint(2, 6)
        counts = rng.choice([(2, 4), (3, 3), (4, 4), (8,), (5, 2), (2, 2, 2)])
        if nodes > 4 and len(counts) == 3:
            counts = (2, 2)
        rows = [[0] * nodes for _ in counts]
        crowded = rng.sample(range(nodes), rng.randint(1, nodes))
        for row, count in zip(rows, counts, strict=True):
            for _ in range(count):
                row[rng.choice(crowded)] += 1
        needs = [rng.choice((0, 1, 1)) for _ in counts]
        cpus = [
            sum(row[at] * need for row, need in zip(rows, needs, strict=True)) + rng.randint(0, 4)
            for at in range(nodes)
        ]
        return cls(rows, [max(1, each) for each in cpus], needs)

    def view(self, host: Host, rows: Sequence[Sequence[int]] | None = None) -> SchedulerView:
        rows = self.rows if rows is None else rows
        services = [
            a_service(f"s{at}", sum(row), cpus=need)
            for at, (row, need) in enumerate(zip(rows, self.needs, strict=True))
        ]
        tasks = []
        for service, row in zip(services, rows, strict=True):
            slots = itertools.count(1)
            for at, count in enumerate(row):
                tasks += [
                    a_task(f"{service.id}.{slot:02}", service, node=f"n{at}", slot=slot, state=TaskState.RUNNING)
                    for slot in itertools.islice(slots, count)
                ]
        harness = SchedulerHarness(
            [a_node(f"n{at}", cpus=cpus) for at, cpus in enumerate(self.cpus)], services, tasks, lead=False
        )
        harness.columns.reset(harness.view)
        return harness.seen(host)

    def after(self, view: SchedulerView, moves: Moves) -> list[list[int]]:
        rows = [list(row) for row in self.rows]
        for move in moves.moves:
            task = view.task(move.task)
            assert task is not None
            row = rows[int(task.service[1:])]
            row[int(task.node_id[1:])] -= 1
            row[int(move.to[1:])] += 1
        return rows

    def worth(self, rows: Sequence[Sequence[int]], price: float, moves: int) -> float:
        totals = np.array(rows).sum(axis=0)
        return float((totals**2).sum() + (np.array(rows) ** 2).sum() + price * moves)

    def best(self, price: float) -> float:
        """Return the best value of all moves that fit at once, while every old task still runs."""
        used = [
            sum(row[at] * need for row, need in zip(self.rows, self.needs, strict=True)) for at in range(len(self.cpus))
        ]
        least = np.inf
        for rows in itertools.product(*(arrangements(sum(row), len(row)) for row in self.rows)):
            change = np.array(rows) - np.array(self.rows)
            coming = np.maximum(change, 0)
            if ((coming * np.array(self.needs)[:, None]).sum(axis=0) + used <= np.array(self.cpus)).all():
                least = min(least, self.worth(rows, price, int(coming.sum())))
        return least


def arrangements(count: int, nodes: int) -> Iterator[tuple[int, ...]]:
    for marks in itertools.combinations(range(count + nodes - 1), nodes - 1):
        yield tuple(after - before - 1 for before, after in itertools.pairwise((-1, *marks, count + nodes - 1)))


@pytest.mark.parametrize("price", [0.5, 1.0, 3.0])
@pytest.mark.search(1)
def test_moves_equal_brute_force_and_are_never_worse_than_those_of_rebalance(price: float, seed: int) -> None:
    host, plain = a_host(price=price), Host.load("rebalance", strict=True)
    case = Case.drawn(seed)
    view = case.view(host)
    found = host.rebalance(view, MANUAL)
    value = case.worth(case.after(view, found), price, len(found.moves))
    context = f"seed {seed}: {case.rows} on {case.cpus}, {case.needs} each; {found}"
    theirs = plain.rebalance(case.view(plain), MANUAL)
    assert value <= case.worth(case.after(view, theirs), price, len(theirs.moves)), context
    # Moves that make room for each other may be better still.
    assert value <= case.best(price), context
    assert found.proof is not None, context
    assert found.proof.value == pytest.approx(value), context
    if value == case.best(price):
        assert found.proof.outcome == "optimal", context
    assert found.bound == len(found.moves), context


@pytest.mark.search(3)
def test_a_second_run_moves_nothing(seed: int) -> None:
    host = a_host()
    case = Case.drawn(seed)
    case.cpus = [100] * len(case.cpus)
    view = case.view(host)
    found = host.rebalance(view, MANUAL)
    again = host.rebalance(case.view(host, case.after(view, found)), MANUAL)
    assert again.moves == (), f"seed {seed}: {case.rows}, {found}, {again}"


@pytest.mark.parametrize(
    "case",
    [
        Case([[3, 0, 0, 1], [0, 0, 0, 3], [1, 0, 0, 1]], [7, 1, 2, 13], [1, 2, 3]),
        Case([[0, 0, 0, 0, 2], [0, 3, 0, 1, 0]], [1, 3, 1, 1, 2], [1, 1]),
        Case([[2, 0, 0, 0], [0, 1, 1, 2]], [2, 2, 3, 3], [1, 1]),
    ],
)
def test_a_second_run_moves_nothing_where_the_first_made_room(case: Case) -> None:
    """Some moves have room only after others: they belong in the same plan."""
    host = a_host()
    view = case.view(host)
    found = host.rebalance(view, MANUAL)
    assert len({move.task for move in found.moves}) == len(found.moves) > 1
    assert host.rebalance(case.view(host, case.after(view, found)), MANUAL).moves == ()


def test_moves_that_follow_each_other_are_one_plan_in_which_no_task_moves_twice() -> None:
    host = a_host()
    view = Case([[1, 0, 0, 0], [0, 0, 1, 0]], [1, 1, 1, 2], [1, 1]).view(host)

    def move(task: str, to: str) -> Move:
        return Move(TaskId(task), NodeId(to), "")

    away = (move("s0.01", "n1"),)
    assert merge_plans(view, away, (move("s1.01", "n0"),)) == (*away, move("s1.01", "n0"))
    assert merge_plans(view, away, (move("s0.01", "n3"),)) == (move("s0.01", "n3"),)
    assert merge_plans(view, away, (move("s0.01", "n0"),)) == ()
    swap = (move("s1.01", "n0"), move("s0.01", "n2"))
    assert merge_plans(view, away, swap) == swap


def test_moby_24103_four_nodes_a_fifth_joins() -> None:
    """One of two tasks on the crowded node moves, with its reason; gain and price are shares of the unevenness, 14."""
    host = a_host(price=1.5)
    case = Case([[2, 1, 1, 1, 0]], [8] * 5, [1])
    [move] = host.rebalance(case.view(host), Trigger("join")).moves
    assert (move.task, move.to, move.gain, move.cost) == ("s0.01", "n4", 4 / 14, 1.5 / 14)
    assert move.reason.endswith("-n0 has 2 of s0, host-n4 has 0")


def test_what_is_not_worth_its_price_stays() -> None:
    host = a_host(price=5.0)
    case = Case([[2, 1, 1, 1, 0]], [8] * 5, [1])
    found = host.rebalance(case.view(host), MANUAL)
    assert found.moves == ()
    assert found.proof == Proof(goal="unevenness and moves", value=14.0, start=14.0, bound=14.0)


def test_optimal_itself_moves_nothing() -> None:
    host = Host.load("optimal", strict=True)
    assert host.rebalance(Case([[4, 0]], [8, 8], [1]).view(host), MANUAL) == Moves()


def test_live_the_plan_of_rebalance_comes_first_and_the_best_one_later() -> None:
    host = a_host()
    host.real_time = True
    case = Case([[1, 1, 0, 0], [1, 1, 0, 0]], [8] * 4, [1, 1])
    view = case.view(host)
    first = host.rebalance(view, MANUAL)
    assert first.proof is not None
    assert (len(first.moves), first.proof.why, first.again > 0) == (2, "the solver is still at work", True)

    def best() -> bool:
        found = host.rebalance(view, MANUAL)
        assert found.proof is not None
        return (found.proof.outcome, found.again) == ("optimal", 0)

    wait_until(best, lambda: host.rebalance(view, MANUAL))


def test_a_move_has_a_price() -> None:
    with pytest.raises(PluginError, match="price is 0, wanted more than 0"):
        a_host(price=0)
