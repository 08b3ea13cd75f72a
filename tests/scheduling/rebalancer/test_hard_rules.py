"""Hard rules hold under any proposer of moves, and tasks that must be together move together."""

import random
from queue import SimpleQueue
from types import SimpleNamespace

import numpy as np
import pytest
from long_cluster import LongCluster, silent_agents  # noqa: F401
from support.suite.size_limits import CUTS, SAMPLES, SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.plugin import Limit, Move, Refusals, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import pause, resume
from swarmlab.sim.scenarios.scenario import UpdateEntry

SINGLE = {"swarmlab.rebalance.allow": "one-replica"}


def cluster_with(seed=0, strict=True, **hooks):
    plugins = dict(Host.load("spread", ["affinity"]).hooks.plugins)
    plugins["mine"] = SimpleNamespace(**{f"swarmlab_{name}": hookimpl(each) for name, each in hooks.items()})
    return LongCluster(Host(Host.load().strategy, plugins, strict=strict), seed)


def term(text):
    return SINGLE | {"swarmlab.affinity.1": text}


def to_w2(*names):
    def propose(view, nodes):
        targets = [key for key, name in zip(nodes.ids, nodes.hostnames, strict=True) if name == "w2"]
        tasks = [task for name in names for task in view.movable_tasks() if view.services[task.service].name == name]
        return [Move(task.id, to, "a test") for task in tasks for to in targets if task.node_id != to]

    return propose


def pair_on_w1(propose, db=SINGLE, app=None, **hooks):
    cluster = cluster_with(rebalance=propose, **hooks)
    cluster.join()
    cluster.deploy("db", labels=db)
    cluster.deploy("app", replicas=3, labels=app or term("service==db"), update=UpdateEntry())
    cluster.wait(1)
    return cluster


def result(cluster):
    cluster.wait(30)
    return cluster.counts("db"), cluster.counts("app")


POD = term("service.labels.pod==a") | {"pod": "a"}


@pytest.mark.parametrize("labels", [{}, {"db": POD, "app": POD}], ids=["one way", "mutual"])
@pytest.mark.parametrize("names", [("db",), ("app",), ("db", "app"), ("app", "db")])
def test_tasks_that_must_be_together_move_all_or_none(names, labels):
    cluster = pair_on_w1(to_w2(*names), **labels)
    cluster.join()
    assert result(cluster) == (([0, 1], [0, 3]) if len(names) == 2 else ([1, 0], [3, 0]))
    codes = {move["code"] for plan in cluster.records("rebalance-plan") for move in plan["refused"]}
    assert codes == (set() if len(names) == 2 else {"rule"})


def test_a_budget_does_not_part_them():
    cluster = pair_on_w1(to_w2("db", "app"))
    cluster.set(cluster_moves=3)
    cluster.join()
    assert result(cluster) == ([1, 0], [3, 0])
    assert "3 of 3 moves" in cluster.records("rebalance-plan")[-1]["budget"]
    cluster.set(cluster_moves=4)
    assert result(cluster) == ([0, 1], [0, 3])


@pytest.mark.parametrize("labels", [{}, {"db": POD, "app": POD}, {"db": {}, "app": term("service==self")}])
@pytest.mark.parametrize("event", ["election", "pause"])
def test_the_next_plan_finishes_an_interrupted_one(event, labels):
    cluster = pair_on_w1(
        lambda view, nodes, trigger: to_w2("db", "app")(view, nodes) * (trigger.kind == "join"), **labels
    )
    cluster.join()
    cluster.run_for(1100 * api.MILLISECOND)
    if event == "election":
        cluster.elect()
    else:
        cluster.request(lambda view, *_: pause(view, ""))
        cluster.wait(5)
        assert cluster.current_view().violations()
        cluster.request(lambda view, *_: resume(view))
    cluster.wait(70)
    assert (cluster.current_view().violations(), cluster.state.halted) == ((), "")


def test_the_first_task_comes_back_if_the_others_cannot_follow():
    cluster = pair_on_w1(to_w2("db", "app"))
    cluster.join()
    cluster.run_for(1100 * api.MILLISECOND)
    cluster.deploy("app", labels=term("service==db") | {"swarmlab.rebalance": "never"})
    assert result(cluster) == ([0, 1], [3, 0])
    cluster.wait(30)
    assert (result(cluster), cluster.state.parted) == (([1, 0], [3, 0]), ())


def test_a_node_with_such_tasks_can_be_emptied():
    cluster = pair_on_w1(to_w2())
    cluster.join()
    cluster.set_availability("w1", api.Availability.PAUSE)
    cluster.manager.rebalance_apply(api.RebalanceOrder(empty=(cluster.worker("w1").node_id,)))
    assert result(cluster) == ([0, 1], [0, 3])


@pytest.mark.parametrize("hook", ["filter", "limit"])
def test_nothing_moves_while_a_hard_rule_fails(hook):
    broken = []
    cluster = pair_on_w1(to_w2("db", "app"), strict=False, **{hook: lambda: 1 / 0 if broken else None})
    broken.append(True)
    cluster.join()
    assert result(cluster) == ([1, 0], [3, 0])
    broken.clear()
    assert result(cluster) == ([0, 1], [0, 3])


def test_no_move_of_a_plan_is_made_if_a_rule_fails_for_one_of_them_during_its_checks():
    def limit(group, nodes):
        if group.service_name == "db" and nodes.tasks.max() == 4:  # Its task has got room on w2 by then.
            raise KeyError("tier")

    cluster = pair_on_w1(to_w2("db", "app"), app=SINGLE, strict=False, limit=limit)
    cluster.join()
    assert result(cluster) == ([1, 0], [3, 0])


class RandomRules:
    """Services with random terms, a filter and a limit; and a check of them that uses nothing of the product."""

    def __init__(self, seed, propose):
        self.rng = rng = random.Random(seed)
        self.cluster = cluster = cluster_with(
            seed,
            rebalance=propose,
            filter=lambda group, nodes: Refusals(
                (np.array(nodes.hostnames) == "w1") & (group.service_name == "s1"), "w1"
            ),
            limit=lambda group, nodes: Limit(np.arange(len(nodes)), 3 - nodes.tasks_of(group.service).astype(int), "3"),
        )
        cluster.set(mode="plan", cooldown="0s", no_return="0s", cluster_moves=rng.choice([4, 100]))
        self.racks = [rng.choice("abc") for _ in range(rng.randint(3, 6))]
        for rack in self.racks:
            cluster.join(cpus=rng.choice([4, 8]), engine_labels={"rack": rack})
        self.terms = []
        for number in range(rng.randint(3, 6)):
            name, labels = f"s{number}", dict(SINGLE)
            for key in range(rng.choice([0, 1, 1, 2])):
                other, sign, by_rack = f"s{rng.randint(0, number)}", rng.choice(["==", "!="]), rng.random() < 0.3
                self.terms.append((name, sign, other, by_rack))
                options = " domain=engine.labels.rack" * by_rack + rng.choice(["", " symmetric=no"])
                labels[f"swarmlab.affinity.{key}"] = f"service{sign}{other}{options}"
            update = rng.choice([None, UpdateEntry()])
            cluster.deploy(name, replicas=rng.randint(1, 4), cpus=rng.choice([0, 1, 2]), labels=labels, update=update)
            cluster.wait(1)
            # A task that is placed later may break a term that is not symmetric.
            cluster.deploy(name, replicas=sum(cluster.counts(name)))
            cluster.wait(1)

    def find_broken(self):
        counts = {name: self.cluster.counts(name) for name in self.cluster.entries}
        broken = ["filter"] * counts["s1"][0] + ["limit" for each in counts.values() if max(each) > 3]
        for name, sign, other, by_rack in self.terms:
            own, others = (
                [self.racks[at] if by_rack else at for at, count in enumerate(counts[key]) for _ in range(count)]
                for key in (name, other)
            )
            if name == other:
                holds = len(set(own)) <= 1 if sign == "==" else len(set(own)) == len(own)
            else:
                holds = set(own) <= set(others) if sign == "==" else set(own).isdisjoint(others)
            broken += [] if holds else [(name, sign, other, own, others)]
        return broken


def move_carelessly(view, nodes):
    """Send random tasks, or all of one node, to random nodes."""
    rng, tasks = view.rng, view.all_tasks()
    source, target = rng.sample(list(nodes.ids), 2)
    moves = {task.id: rng.choice(nodes.ids) for task in rng.sample(tasks, rng.randint(0, len(tasks)))}
    moves |= {task.id: target for task in tasks if task.node_id == source and rng.random() < 0.9}
    return [Move(task, to, "careless") for task, to in moves.items()]


@pytest.mark.search(12)
def test_careless_moves_break_no_hard_rule(seed):
    rules = RandomRules(seed, move_carelessly)
    for number in range(12):
        rules.cluster.set(halt_after=10 + number)  # The version of the store is the seed of a plan.
        before, plan = rules.cluster.moves, rules.cluster.manager.rebalance_apply(api.RebalanceOrder())
        rules.cluster.wait(11)
        assert rules.find_broken() == []
        assert rules.cluster.moves - before == len(plan.moves)


@pytest.mark.long
@pytest.mark.search(8)
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_no_rule_stays_broken_after_an_election(seed):
    rules = RandomRules(seed, lambda view, nodes, trigger: move_carelessly(view, nodes) * (trigger.kind == "manual"))
    for number in range(8):
        rules.cluster.set(halt_after=10 + number, mode="auto")
        rules.cluster.manager.rebalance_apply(api.RebalanceOrder())
        rules.cluster.wait(rules.rng.uniform(0, 0.05))
        rules.cluster.elect()
        rules.cluster.wait(40)
        assert rules.find_broken() == []


@pytest.mark.long
@pytest.mark.search(4)
def test_the_targets_of_a_task_are_those_that_the_planner_accepts(seed):
    proposed, targets = [], {}
    seen = SimpleQueue()  # A dry run would restore a dictionary.

    def propose(view, nodes):
        for task in () if targets else view.all_tasks():
            seen.put({(task.id, to): flag for to, flag in zip(nodes.ids, view.move_targets(task), strict=True)})
        return proposed

    manager = RandomRules(seed, propose).cluster.manager
    manager.rebalance_plan(api.RebalanceOrder())
    while not seen.empty():
        targets |= seen.get()
    assert targets
    for (task, to), is_target in targets.items():
        proposed[:] = [Move(task, to, "a test")]
        assert bool(manager.rebalance_plan(api.RebalanceOrder()).moves) == is_target
