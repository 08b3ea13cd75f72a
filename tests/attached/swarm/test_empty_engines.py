"""Emptying nodes of a stock swarm."""

import pytest
from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import SwarmKitModel

from swarmlab import api


def _pause(swarm: SwarmKitModel, node: str) -> None:
    swarm.write_node(node, {**swarm.node_specs[node], "Availability": "pause"})


def _empty(attached: AttachedHarness, *nodes: str) -> str:
    """Empty the nodes, and return what keeps them."""
    attached.run(10)
    plan = attached.core.rebalance_apply(api.RebalanceOrder(empty=nodes))
    attached.run(120)
    return "\n".join(kept.reason for each in plan.nodes for kept in each.kept)


@pytest.mark.parametrize("is_paused", [False, True])
def test_only_the_tasks_of_the_node_move(is_paused: bool) -> None:
    swarm = SwarmKitModel("a", "b", "c")
    swarm.create("web", 3, 1, 2)
    swarm.create("api", 1, 0, 1)
    if is_paused:
        _pause(swarm, "a")
    before = dict(swarm.node_specs["a"])
    attached = AttachedHarness(swarm, {"mode": "plan"})
    assert not _empty(attached, "a")
    assert (swarm.spread("web"), swarm.spread("api")) == ((0, 3, 3), (0, 1, 1))
    assert (len(attached.fields_of("moved")), attached.fields_of("task-replaced")) == (4, [])
    assert swarm.node_specs["a"] == before


def test_no_task_goes_to_another_node_that_is_emptied() -> None:
    """Docker would choose it. The way out of the plan works."""
    swarm = SwarmKitModel("a", "b", "c")
    swarm.create("web", 1, 1, 3)
    attached = AttachedHarness(swarm, {"mode": "plan"})
    assert "'docker node update --availability pause b'" in _empty(attached, "a", "b")
    assert swarm.spread("web") == (1, 1, 3)
    _pause(swarm, "a")
    _pause(swarm, "b")
    assert not _empty(attached, "a", "b")
    assert swarm.spread("web") == (0, 0, 5)


def test_a_bystander_keeps_the_tasks_of_an_active_node() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("web", 2, 0)
    swarm.create_global("agent", "paused")
    assert "replace the outdated task of agent" in _empty(AttachedHarness(swarm, {"mode": "plan"}), "a")
    assert swarm.spread("web") == (2, 0)
