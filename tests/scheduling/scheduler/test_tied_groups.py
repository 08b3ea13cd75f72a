"""Groups of one batch that must be together, and gangs that compete, under each kind of strategy."""

from types import SimpleNamespace

import pytest

from swarmlab.api import TaskState
from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

NEAR = {"swarmlab.affinity.near": "service==cache"}


def place(strategy, *services):
    host = Host.load("optimal" if strategy == "goal" else strategy, ["affinity", "gang"], strict=True)
    if strategy == "goal":
        goal = SimpleNamespace(swarmlab_cost=hookimpl(lambda contents: 1.0 * (contents.tasks > 0)))
        host = Host(host.strategy, {**host.hooks.plugins, "goal": goal}, strict=True)
    tasks = [task for each in services for task in tasks_of(each, each.spec.replicated.replicas)]
    return SchedulerHarness([a_node(f"n{at}", cpus=4) for at in range(4)], services, tasks, host=host)


def test_a_term_of_another_service_stacks_no_replicas():
    harness = place("spread", a_service("app", 4, labels=NEAR), a_service("cache", 4))
    assert list(harness.on().values()) == [2] * 4


@pytest.mark.parametrize("strategy", ["spread", "binpack", "first-fit", "least-allocated", "optimal", "goal"])
@pytest.mark.parametrize(
    ("app", "caches"),
    [
        (a_service("app", 4, cpus=1, labels=NEAR), 4),
        (a_service("app", 3, cpus=1, labels=NEAR), 1),
        (a_service("app", 1, labels=NEAR, constraints=["node.id==n2"]), 1),
    ],
    ids=["pairs", "one partner", "constraint"],
)
def test_a_partner_goes_where_its_followers_fit(strategy, app, caches):
    assert place(strategy, app, a_service("cache", caches, cpus=1), a_service("other", 6, cpus=1)).pending() == {}


@pytest.mark.parametrize("replicas", [1, 4])
def test_a_constrained_follower_stacks_no_partner(replicas):
    harness = place(
        "spread", a_service("app", replicas, labels=NEAR, constraints=["node.id==n2"]), a_service("cache", 4)
    )
    assert (list(harness.on("cache").values()), harness.pending()) == ([1] * 4, {})


def test_a_chain_is_placed_as_one():
    last = a_service("agent", 4, cpus=1, labels={"swarmlab.affinity.near": "service==app"})
    assert (
        place("binpack", last, a_service("app", 4, cpus=1, labels=NEAR), a_service("cache", 4, cpus=1)).pending() == {}
    )


def test_waiting_gangs_need_no_plan_each(monkeypatch):
    calls, plan = [], Host.plan_groups
    monkeypatch.setattr(Host, "plan_groups", lambda *given: calls.append(given) or plan(*given))
    harness = place("spread", *(a_service(f"g{at}", 3, cpus=1, labels={"swarmlab.gang": "true"}) for at in range(40)))
    assert (sum(harness.on().values()), len(calls) < 10) == (15, True)


@pytest.mark.parametrize("strategy", ["goal", "binpack", "first-fit"])
def test_a_global_service_keeps_no_node_in_use(strategy):
    harness = place(strategy, a_service("old", 1, constraints=["node.id==n3"]))
    agent, app = a_service("agent", mode="global"), a_service("app", 3)
    harness.create(agent, *(a_task(f"agent.{at}", agent, node=f"n{at}", state=TaskState.RUNNING) for at in range(4)))
    harness.create(app, *tasks_of(app, 3))
    assert harness.on("app")["n3"] == 3


def test_a_gang_that_cannot_fit_blocks_no_other_even_if_that_is_tied():
    large, pair = a_service("all", 20, cpus=1, labels={"swarmlab.gang": "true"}), {"swarmlab.gang": "pair"}
    harness = place(
        "spread", large, a_service("app", 2, cpus=1, labels=pair | NEAR), a_service("cache", 2, cpus=1, labels=pair)
    )
    assert {task.split(".")[0] for task in harness.pending()} == {"all"}
    assert sum(harness.on().values()) == 4


@pytest.mark.parametrize(("priority", "is_tied"), [("0", True), ("1", False)])
def test_a_deciding_term_ties_only_equal_priorities(priority, is_tied):
    labels = {"swarmlab.affinity.near": "service==cache decides=yes symmetric=no", "swarmlab.priority": priority}
    harness = place("spread", a_service("app", labels=labels, constraints=["node.id==n2"]), a_service("cache"))
    assert (harness.on("cache") == harness.on("app")) == is_tied
