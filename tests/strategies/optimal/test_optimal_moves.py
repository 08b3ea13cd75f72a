"""Strategy `optimal-moves`, compared with all possible moves."""

import itertools
import random
from collections.abc import Iterator, Sequence

import numpy as np
import pytest
from support.suite.size_limits import SAMPLES, SHORTCUTS, with_tiny

from swarmlab.api import TaskState
from swarmlab.plugin import Moves, PluginError, Proof, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

MANUAL = Trigger("manual")


def a_host(**parameters: object) -> Host:
    return Host.load("optimal-moves", parameters={"effort": 30.0, **parameters}, strict=True)


class Case:
    """Running services, as numbers of tasks: services by nodes."""

    def __init__(self, rows: Sequence[Sequence[int]], cpus: Sequence[int], needs: Sequence[int]) -> None:
        self.rows = [list(row) for row in rows]
        self.cpus, self.needs = cpus, needs

    @classmethod
    def drawn(cls, seed: int) -> Case:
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

    def worth(self, rows: Sequence[Sequence[int]], price: float) -> tuple[float, float]:
        """Return the unevenness of the services if it comes first, and the objective. No task reserves memory."""
        tasks, cpus = np.array(rows), np.array(self.cpus)
        loads = [(tasks.sum(axis=0) ** 2).sum()]
        if (used := np.array(self.needs) @ tasks).any():
            loads.append(((used * tasks.sum() / used.sum()) ** 2 * cpus.mean() / cpus).sum())
        own = (tasks**2).sum()
        load = np.average(loads, weights=(1, 15)[: len(loads)])
        return own * (price < 2), round(own + load + price * (tasks - self.rows).clip(0).sum(), 6)

    def best(self, price: float) -> tuple[float, float]:
        """Return the best value of all placements that fit."""
        every = itertools.product(*(arrangements(sum(row), len(row)) for row in self.rows))
        return min(self.worth(rows, price) for rows in every if (np.array(self.needs) @ rows <= self.cpus).all())


def arrangements(count: int, nodes: int) -> Iterator[tuple[int, ...]]:
    for marks in itertools.combinations(range(count + nodes - 1), nodes - 1):
        yield tuple(after - before - 1 for before, after in itertools.pairwise((-1, *marks, count + nodes - 1)))


@pytest.mark.parametrize("price", [0.5, 1.0, 3.0])
@pytest.mark.search(1)
def test_moves_equal_brute_force(price: float, seed: int) -> None:
    host, case = a_host(price=price), Case.drawn(seed)
    view = case.view(host)
    found = host.rebalance(view, MANUAL)
    value = case.worth(case.after(view, found), price)
    assert value == pytest.approx(case.best(price))
    assert found.proof.outcome == "optimal"
    assert found.proof.value == pytest.approx(value[found.proof.goal == "unevenness and moves"])
    assert found.bound <= len(found.moves)


@pytest.mark.search(3)
@with_tiny(SHORTCUTS, SAMPLES)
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


def test_live_each_call_continues_the_search(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmlab_strategies.optimal.optimal_moves.SLICE", 1)
    host = a_host()
    host.real_time = True
    view = Case([[1, 1, 0, 0], [1, 1, 0, 0]], [8] * 4, [1, 1]).view(host)
    first, *_, last = (host.rebalance(view, MANUAL) for _ in range(5))
    assert (first.proof.why, first.again > 0) == ("the search has not ended", True)
    assert (len(last.moves), last.proof.outcome, last.again) == (2, "optimal", 0)


def test_equal_loads_of_unequal_numbers_of_tasks_stay() -> None:
    case, host = Case([[1, 1, 0, 0], *[[0, 0, 1, 1]] * 4], [8] * 4, [4, 1, 1, 1, 1]), a_host(price=2.0)
    assert host.rebalance(case.view(host), MANUAL).moves == ()


@pytest.mark.parametrize("term", ["service!=db weight=50", "service==db weight=50", "node.labels.at==0 weight=50"])
def test_moves_keep_the_weighted_terms_of_the_placement(term: str) -> None:
    host = Host.load("optimal-moves", ["affinity"], strict=True)
    db, web = a_service("db", 1), a_service("web", 4, labels={"swarmlab.affinity.x": term})
    fixed = [
        db,
        web,
        a_task("db.1", db, node="n0", state=TaskState.RUNNING),
        *(a_node(f"n{at}", labels={"at": str(at)}) for at in range(3)),
    ]
    placed = SchedulerHarness(fixed, tasks_of(web, 4), host=host).on("web")
    assert placed["n0"] == (0 if "!=" in term else 4)
    for homes in ([node for node, count in placed.items() for _ in range(count)], ["n0", "n1", "n1", "n2"]):
        tasks = [
            a_task(f"web.{at}", web, node=node, slot=at, state=TaskState.RUNNING) for at, node in enumerate(homes, 1)
        ]
        view = SchedulerHarness(fixed, tasks, host=host).seen()
        assert view.after(host.rebalance(view, MANUAL)).nodes.tasks_of("web").tolist() == [*placed.values()]


def test_a_move_has_a_price() -> None:
    with pytest.raises(PluginError, match="price is 0, wanted more than 0"):
        a_host(price=0)
