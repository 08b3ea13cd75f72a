"""The hook `swarmlab_cost`: the example goals against brute force, for placing and for moving."""

import itertools
import random
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from support.suite.size_limits import SHORTCUTS, with_tiny
from test_optimal_moves import arrangements

from swarmlab.api import TaskState
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import PluginError, Trigger, hookimpl, local_search
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

ROOT = Path(__file__).parents[3]
NAMES = ("web", "cache", "db", "encode", "backup")
GOALS = ("price", "noise", "traffic")


class SmallCluster:
    """Three nodes, and tasks that fit on them. A placement has a row for each service."""

    def __init__(self, goal, seed):
        self.goal, rng = goal, random.Random(seed)
        self.needs, self.prices = np.array([rng.randint(1, 3) for _ in NAMES]), [rng.randint(2, 9) for _ in range(3)]
        self.home = np.array([rng.choice([*arrangements(rng.randint(1, 2), 3)]) for _ in NAMES])
        self.cpus = self.needs @ self.home + [rng.randint(2, 8) for _ in range(3)]

    def cost(self, rows):
        if self.goal == "traffic":
            shares = rows / rows.sum(axis=1, keepdims=True)
            return sum(
                rate * (1 - np.minimum(shares[a], shares[b]).sum())
                for a, b, rate in ((0, 1, 90), (0, 2, 30), (3, 4, 60))
            )
        return rows.any(axis=0) @ self.prices if self.goal == "price" else 10 * (rows[3] + rows[4]) @ rows[2]

    def best(self, price=0.0):
        every = map(np.array, itertools.product(*(arrangements(count, 3) for count in self.home.sum(axis=1))))
        return min(
            self.cost(rows) + price * (rows - self.home).clip(0).sum()
            for rows in every
            if (self.needs @ rows <= self.cpus).all()
        )

    def start(self, host, rows=None):
        made = [
            a_node(f"n{at}", cpus=int(cpus), labels={"price": str(self.prices[at])})
            for at, cpus in enumerate(self.cpus)
        ]
        for name, need, row in zip(NAMES, self.needs.tolist(), self.home if rows is None else rows, strict=True):
            made.append(
                service := a_service(
                    name, int(row.sum()), cpus=need, labels={"swarmlab.rebalance.allow": "one-replica"}
                )
            )
            for slot, at in enumerate(np.arange(3).repeat(row), 1):
                where = {} if rows is None else {"node": f"n{at}", "state": TaskState.RUNNING}
                made.append(a_task(f"{name}.{slot}", service, slot=slot, **where))
        return SchedulerHarness(made, host=host)


def load(strategy, goal, **parameters):
    return Host.load(strategy, [str(ROOT / f"examples/goals/{goal}.py")], parameters, strict=True)


@pytest.mark.parametrize("goal", GOALS)
@pytest.mark.search(4)
@with_tiny(SHORTCUTS)
def test_placing_equals_brute_force(goal, seed):
    case = SmallCluster(goal, seed)
    harness = case.start(load("optimal", goal))
    assert harness.pending() == {}
    assert case.cost(np.array([[*harness.on(name).values()] for name in NAMES])) == pytest.approx(case.best())
    [proof] = [record.fields for record in harness.records if record.name == "proof"]
    assert proof["outcome"] == "optimal"


@pytest.mark.long
@pytest.mark.parametrize("goal", GOALS)
def test_swaps_alone_reach_brute_force_and_prove_nothing(goal, monkeypatch):
    monkeypatch.setattr(local_search, "MAX_LISTED", 0)
    for seed in range(4):
        case = SmallCluster(goal, seed)
        harness = case.start(load("optimal", goal))
        assert case.cost(np.array([[*harness.on(name).values()] for name in NAMES])) == pytest.approx(case.best())
        assert all(record.fields["outcome"] != "optimal" for record in harness.records if record.name == "proof")


@pytest.mark.parametrize("goal", GOALS)
@pytest.mark.search(4)
def test_moving_equals_brute_force_and_comes_to_rest(goal, seed):
    case, host = SmallCluster(goal, seed), load("optimal-moves", goal, price=1.5)
    view = case.start(host, case.home).seen()
    plan = host.rebalance(view, Trigger("manual"))
    rows = np.array([view.after(plan).nodes.tasks_of(name) for name in NAMES])
    assert case.cost(rows) + 1.5 * len(plan.moves) == pytest.approx(case.best(1.5)) == plan.proof.bound
    assert host.rebalance(case.start(host, rows).seen(), Trigger("manual")).moves == ()


@pytest.mark.parametrize(
    ("result", "message"),
    [
        (lambda contents: 1.0, r"have the shape \(\), wanted \(3,\)"),
        (lambda contents: contents.tasks + np.inf, "is inf, wanted a finite number"),
        (lambda contents: contents.tasks.astype(str), "wanted numbers"),
        (lambda contents: contents.node.fill(0), "read-only"),
    ],
)
def test_wrong_costs_name_the_plugin_and_a_live_cluster_goes_on(result, message):
    plugins, case = {"mine": SimpleNamespace(swarmlab_cost=hookimpl(result))}, SmallCluster("price", 0)
    with pytest.raises(PluginError, match=f"mine.*swarmlab_cost.*{message}"):
        case.start(Host(Host.load("optimal").strategy, plugins, strict=True))
    assert case.start(Host(Host.load("optimal").strategy, plugins)).pending() == {}


@pytest.mark.parametrize("goal", GOALS)
def test_each_example_is_short_and_on_the_page(goal):
    text = (ROOT / f"examples/goals/{goal}.py").read_text()
    assert len(text.splitlines()) <= 10
    assert text in (ROOT / "docs/guides/cost-functions.md").read_text()


def test_a_run_measures_the_goal_and_counts_its_proofs():
    settings = {
        "workload": "services:count=2,replicas=2,cpu=1",
        "cluster": "2x4cpu/16GiB@price=3",
        "plugins": (str(ROOT / "examples/goals/price.py"),),
    }
    plain, best = (simulate(Run(strategy=name, **settings)) for name in ("spread", "optimal"))
    assert (plain.series["goal_cost"][-1], best.series["goal_cost"][-1]) == (6, 3)
    assert "The solver proved 1 of 1 placement plan optimal" in best.notes


@pytest.mark.parametrize("resource", ["cpu", "memory"])
def test_a_goal_is_not_asked_about_overfull_nodes(resource):
    def delay(contents, nodes):
        return -np.log(1 - getattr(contents, resource) / getattr(nodes, f"{resource}_total")[contents.node])

    web = a_service("web", 12, cpus=5, memory=5 << 30)
    nodes = [a_node(f"n{at}", cpus=size, memory=size << 30) for at, size in enumerate([2, 8, 64] * 6)]
    host = Host(Host.load("optimal").strategy, {"mine": SimpleNamespace(swarmlab_cost=hookimpl(delay))}, strict=True)
    placed = SchedulerHarness(nodes, web, tasks_of(web, 12), host=host).seen().nodes
    assert placed.tasks[placed.memory_total == 64 << 30].tolist() == [2] * 6


def test_a_plan_says_which_services_cannot_follow_the_goal():
    made, host = [a_node("n0"), a_node("n1")], load("optimal-moves", "noise")
    for name, count, state in (
        ("db", 1, TaskState.RUNNING),
        ("encode", 2, TaskState.STARTING),
        ("web", 2, TaskState.RUNNING),
    ):
        made.append(service := a_service(name, count))
        made += [a_task(f"{name}.{at}", service, slot=at + 1, node="n0", state=state) for at in range(count)]
    plan = host.rebalance(SchedulerHarness(made, host=host).seen(), Trigger("manual"))
    assert (plan.moves, plan.imbalance_after) == ((), 20)
    assert [each.service for each in plan.kept] == ["db", "encode"]
    assert "replica" in plan.kept[0].reason
    assert not host.rebalance(SchedulerHarness(made, host=host).seen(), Trigger("schedule")).kept
