"""Strategy `rebalance`: a tie between zones goes to the one with the best node."""

import json
import random
from collections import Counter

import numpy as np
import pytest
from msgspec.structs import replace
from swarmlab_strategies.rebalance import Rebalance
from swarmlab_strategies.rebalance.leveling import ServicePlan

from swarmlab.laboratory import run_scenario
from swarmlab.plugin import Placement, TaskState, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

GIB = 2**30
ZONE, RACK = "node.labels.zone", "node.labels.rack"
NAMES = ["a0", "a1", "b0", "b1", "c0"]


def zoned(names):
    return [a_node(name, memory=16 * GIB, labels={"zone": name[0]}) for name in names]


@pytest.mark.parametrize(
    ("strategy", "parameters", "counts"),
    [
        ("rebalance", {}, [6] * 5),
        ("rebalance", {"usage": "on"}, [6] * 5),
        ("rebalance", {"overall": "0"}, [5, 5, 5, 5, 10]),
        ("spread", {}, [5, 5, 5, 5, 10]),
    ],
)
def test_a_small_zone_gets_its_share(strategy, parameters, counts):
    harness = SchedulerHarness(zoned(NAMES), host=Host.load(strategy, parameters=parameters, strict=True))
    for number in range(15):
        harness.create(service := a_service(f"s{number}", 2, memory=GIB, preferences=[ZONE]), *tasks_of(service, 2))
    assert harness.seen().nodes.tasks.tolist() == counts


def draw_cluster(rng):
    """Return unequal nodes in zones and racks, with some tasks of `web` and of another service."""
    nodes, objects = [], []
    web = a_service("web", 30, memory=GIB, cpus=rng.choice([0, 0.25]), preferences=[ZONE, RACK][: rng.randrange(3)])
    other = a_service("other", 30, memory=GIB // 2)
    for number in range(rng.randint(2, 12)):
        labels = {"zone": rng.choice("aaabbc"), "rack": rng.choice("xxyz")}
        nodes.append(a_node(f"n{number:02}", memory=rng.choice([4, 8, 32]) * GIB, labels=labels))
        for service in [web] * rng.choice([0, 0, 0, 1, 2]) + [other] * rng.randrange(5):
            slot = len(objects) + 1
            objects.append(a_task(f"t{slot}", service, node=nodes[-1].id, slot=slot, state=TaskState.RUNNING))
    return nodes, [web, other, *objects]


def find_next(strategy, group, view, nodes):
    """Return the first node by `rank` among those with room in the zones, and then the racks, with the fewest tasks."""
    own, ranks = view.nodes.tasks_of("web"), strategy.rank(group, view)
    paths = [tuple(node.spec.annotations.labels.values()) for node in nodes]

    def to_key(at):
        depths = range(1, len(group.preferences) + 1)
        return [sum(own[[path[:depth] == paths[at][:depth] for path in paths]]) for depth in depths], ranks[at]

    return min(view.capacity(group).nonzero()[0].tolist(), key=to_key, default=None)


@pytest.mark.parametrize("seed", range(20))
def test_a_group_is_placed_as_its_tasks_would_be_by_their_ranks(seed):
    rng, strategy = random.Random(seed), Rebalance()
    nodes, objects = draw_cluster(rng)
    branch = view = SchedulerHarness(nodes, objects).seen()
    group = view.group_of("web", 16)
    for count in range(1, group.count + 1):
        if (at := find_next(strategy, group, branch, nodes)) is not None:
            branch = branch.after(Placement.of(group.id, np.eye(len(nodes), dtype=np.int64)[at]))
        placed = view.after(strategy.place([replace(group, count=count)], view))
        assert placed.nodes.tasks_of("web").tolist() == branch.nodes.tasks_of("web").tolist()


def test_a_task_that_violates_a_constraint_moves_to_the_zone_with_the_emptiest_node():
    web = a_service("web", 3, preferences=[ZONE], constraints=["node.labels.zone!=d"])
    other = a_service("other", 8)
    places = ["a0", "a0", "a1", "a1", "a2", "c0", "c0", "c0"]
    tasks = [a_task(f"t{n}", other, node=at, slot=n, state=TaskState.RUNNING) for n, at in enumerate(places, 1)]
    for slot, at in enumerate(["a0", "c0", "d0"], 1):
        tasks.append(a_task(f"web.{slot}", web, node=at, slot=slot, state=TaskState.RUNNING))
    view = SchedulerHarness(zoned(["a0", "a1", "a2", "c0", "d0"]), web, other, tasks).seen()
    assert [move.to for move in Rebalance().rebalance(view, Trigger("repair")).moves] == ["a2"]


@pytest.mark.parametrize(
    ("places", "constraints"),
    [(NAMES, []), (["a0", "b1", "c0"], []), (["a0", "a1", "b0", "b1"], ["node.labels.zone!=c"])],
)
def test_only_the_uneven_service_is_solved(monkeypatch, places, constraints):
    level = a_service("level", len(places), preferences=[ZONE], constraints=constraints)
    uneven = a_service("uneven", 3, preferences=[ZONE])
    tasks = [
        a_task(f"{service.id}.{slot}", service, node=at, slot=slot, state=TaskState.RUNNING)
        for service, nodes in [(level, places), (uneven, ["a0", "a1", "b0"])]
        for slot, at in enumerate(nodes, 1)
    ]
    view = SchedulerHarness(zoned(NAMES), level, uneven, tasks).seen()
    solve, solved = ServicePlan._solve, set()
    monkeypatch.setattr(ServicePlan, "_solve", lambda plan, given: solved.add(plan.service.id) or solve(plan, given))
    [move] = Rebalance(overall=0).rebalance(view, Trigger("manual")).moves
    assert (move.task in ("uneven.1", "uneven.2"), move.to) == (True, "c0")
    assert solved == {"uneven"}


@pytest.mark.parametrize("event", ["failover", "update"])
def test_replacements_do_not_overfill_a_small_zone(tmp_path, event):
    names = [*NAMES, "a2"] if event == "failover" else NAMES
    service = {"replicas": 2, "memory": "1GiB", "spread-over": [ZONE]}
    services = {f"s{number}": service for number in range(10)}
    change = (
        {"drain": "a2"} if event == "failover" else {"update": dict.fromkeys(services, service | {"image": "app:2"})}
    )
    nodes = [{"name": name, "memory": "16GiB", "labels": {"zone": name[0]}} for name in names]
    scenario = {"nodes": nodes, "services": services, "events": [{"at": "20s", **change}], "until": "50s"}
    (path := tmp_path / "zones.yml").write_text(json.dumps(scenario))
    result = run_scenario(path, "rebalance", parameters={"rebalancer.min-age": "1h"})
    counts = sum(map(Counter, result.tasks.values()), Counter())
    assert (result.moves, counts.total()) == (0, 20)
    assert counts.pop("c0") <= max(counts.values())
