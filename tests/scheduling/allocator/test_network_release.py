"""A network leaves its machine, or the store, when its tasks have ended: neither sooner nor later."""

import random

import pytest
from allocator_harness import AllocatorHarness, network, node, service, task
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import create_network, get_network, list_networks, remove_network


def set_task(harness, name, state):
    harness.change(replace(harness.view.task(name), node_id="n1", status=api.TaskStatus(state=state)))


def set_node(harness, state):
    harness.change(replace(harness.view.node("n1"), status=api.NodeStatus(state)))


def running(driver="local@m1"):
    """Return a cluster whose tasks t1 and t2 run on n1 and the network `back`."""
    harness = AllocatorHarness()
    harness.become_leader()
    harness.put(node("n1", driver), network("back"), service("db"))
    for name in ("t1", "t2"):
        harness.put(task(name, "db", api.TaskState.RUNNING, "back"))
        set_task(harness, name, api.TaskState.RUNNING)
    harness.put(node("n2", "local@m2"))
    return harness


def machine(harness):
    return harness.view.network("back").driver_state.name.removeprefix("local@")


@pytest.mark.parametrize("tasks", [api.TaskState.RUNNING, api.TaskState.FAILED])
def test_a_network_stays_on_its_machine_until_the_node_is_down(tasks):
    harness = running()
    for name in ("t1", "t2"):
        set_task(harness, name, tasks)
    for state in (api.NodeState.DISCONNECTED, api.NodeState.UNKNOWN, api.NodeState.READY):
        set_node(harness, state)
        harness.become_leader()
        assert machine(harness) == "m1"
    set_node(harness, api.NodeState.DOWN)
    assert machine(harness) == "m2"


@pytest.mark.parametrize("order", [("t1", "t2"), ("t2", "t1")])
def test_a_network_leaves_a_drained_machine_with_its_last_task(order):
    harness = running()
    harness.change(replace(harness.view.node("n1"), spec=api.NodeSpec(availability=api.Availability.DRAIN)))
    for name in order:
        assert machine(harness) == "m1"
        set_task(harness, name, api.TaskState.SHUTDOWN)
    assert machine(harness) == "m2"


def test_a_network_that_an_earlier_leader_has_moved_returns_to_its_tasks():
    harness = running()
    harness.change(replace(harness.view.network("back"), driver_state=api.Driver("local@m2")))
    harness.become_leader()
    assert machine(harness) == "m1"


@pytest.mark.parametrize("end", ["stopped", "down", "removed"])
@pytest.mark.parametrize(("driver", "name"), [("local@m1", "back"), ("overlay", "back"), ("overlay", "same-subnet")])
def test_the_successor_of_a_removed_network_waits_for_its_tasks(driver, name, end):
    harness = running(driver)
    options = api.Driver("overlay", {"swarmlab.nodes": "docker" if driver == "overlay" else "one-machine"})
    spec = api.NetworkSpec(
        annotations=api.Annotations(name), driver_config=options, ipam=harness.view.network("back").ipam
    )
    harness.drop(service("db"))
    harness.commit(remove_network(harness.view, "back")[0])
    assert list_networks(harness.view) == ()
    for request in (get_network, remove_network):
        with pytest.raises(api.NotFound):
            request(harness.view, "back")
    changes, successor = create_network(harness.view, spec, random.Random(1))
    assert not harness.commit(changes)
    harness.put(service("db2"), task("t3", "db2", api.TaskState.RUNNING, successor.id))
    set_task(harness, "t2", api.TaskState.SHUTDOWN)
    set_node(harness, api.NodeState.DISCONNECTED)
    harness.become_leader()
    state, reason = harness.state("t3")
    assert state is api.TaskState.NEW
    assert ("the removed network" if name == "back" else "overlaps") in reason
    if end == "stopped":
        set_task(harness, "t1", api.TaskState.SHUTDOWN)
    elif end == "down":
        set_node(harness, api.NodeState.DOWN)
    else:
        harness.drop(harness.view.node("n1"))
    assert (harness.view.network("back"), harness.state("t3")) == (None, (api.TaskState.PENDING, ""))
