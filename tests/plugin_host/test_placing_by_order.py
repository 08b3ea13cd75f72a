"""A single task gets the node and the record that a step would give it."""

# Some cases use OR-Tools.

import random

import pytest

from swarmlab import api
from swarmlab.plugin import SortingStrategy, Strategy, rank_nodes
from swarmlab.plugin_host.discovery.loading import load_installed, load_strategy_class
from swarmlab.plugin_host.hooks import shortcuts
from swarmlab.scheduling.scheduler.views import decision_history
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of
from tests.plugin.hook_builders import a_host
from tests.plugin_host.test_look_ahead import RULES, draw_needs, draw_node

SCORES = [
    lambda node: node.free_cpus,
    lambda node: node.free_cpus + int(node.id[1]) / 9,
    lambda node: -node.cpus,
    lambda node: 0 * node.cpus,
    lambda node: node.id == "n3",
]


def play(strategy, seed):
    rng = random.Random(seed)
    rules = [*RULES, {"labels": {"swarmlab.affinity.with": "service==s1"}}]
    services = [a_service(f"s{at}", 3, **draw_needs(rng), **rng.choice(rules)) for at in range(8)]
    host = a_host(strategy, score=rng.choice(SCORES))
    harness = SchedulerHarness([draw_node(rng, at) for at in range(7)], services, host=host)
    for part in (slice(1), slice(1, 3)):
        harness.create(*(task for service in services for task in tasks_of(service, 3)[part]))
    placed = [(task.id, task.node_id) for task in harness.view.tasks()]
    return placed, harness.scheduler._decision_history.recent(99), host.list_notes()


@pytest.mark.search(8, quick=1)
def test_each_built_in_strategy_follows_its_order(seed, monkeypatch):
    catalog = load_installed()
    classes = [load_strategy_class(name, catalog)[0] for name in catalog.strategies]
    names = [cls.name for cls in classes if shortcuts.follows_order(cls)]
    assert {"spread", "binpack", "least-allocated"} <= set(names)
    fast = {name: play(name, seed) for name in names}
    monkeypatch.setattr(shortcuts, "follows_order", lambda _: False)
    monkeypatch.setattr(decision_history, "_rank_few", lambda keys, _: rank_nodes(keys))
    monkeypatch.setattr(decision_history, "_find_untied", lambda *_: None)
    assert [name for name in names if fast[name] != play(name, seed)] == []


@pytest.mark.parametrize("module", ["swarmlab_strategies.mine", "mine"])
@pytest.mark.parametrize("base", [Strategy, SortingStrategy])
def test_only_a_derived_order_replaces_place(base, module):
    members = {"__module__": module, "is_stateless": True, "places_in_order": True, "places_singly": True}
    assert shortcuts.follows_order(type("Derived", (base,), members))
    assert not shortcuts.follows_order(type("Stateful", (base,), {**members, "is_stateless": False}))
    for method in ("place", "order", "rank"):
        assert not shortcuts.follows_order(type("Own", (base,), {**members, method: lambda *_: None}))


def test_a_node_with_many_failures_loses_despite_its_score():
    web = a_service("web", 6)
    harness = SchedulerHarness([a_node("n0", cpus=2), a_node("n1", cpus=8)], [web], host=a_host(score=SCORES[0]))
    nodes = []
    for task in tasks_of(web, 6):
        harness.create(task)
        nodes.append(harness.task(task.id).node_id)
        harness.report(task.id, api.TaskState.FAILED)
    assert nodes == ["n1"] * 5 + ["n0"]
