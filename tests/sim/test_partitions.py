"""Partitions: syntax, and their effect on managers and workers."""

import pytest
from test_sim_cluster import deploy, make

from swarmlab.api import InvalidSpec, NodeState, NotFound, seconds
from swarmlab.sim import SimCluster, unsettled_reasons
from swarmlab.sim.managers.replicated_managers import ReplicatedManagers
from swarmlab.sim.scenarios.manager_faults import block, unblock
from swarmlab.sim.scenarios.scenario_loader import Partition


def test_two_sides_are_separated_in_both_directions() -> None:
    partition = Partition.parse("m1 w1 | m2")
    assert partition == Partition(sides=(("m1", "w1"), ("m2",)))
    assert sorted(partition.pairs()) == [("m1", "m2"), ("m2", "m1"), ("m2", "w1"), ("w1", "m2")]
    assert partition.names() == ("m1", "w1", "m2")


def test_one_direction_blocks_only_the_first_side() -> None:
    assert sorted(Partition.parse("m1 > m2 m3").pairs()) == [("m1", "m2"), ("m1", "m3")]


def test_three_sides_are_separated_pairwise() -> None:
    assert len(list(Partition.parse("m1 | m2 | m3").pairs())) == 6


@pytest.mark.parametrize("text", ["m1", "", "m1 |", "| m2", "m1 > m2 > m3", "m1 | m2 > m3"])
def test_text_without_two_sides_is_rejected(text: str) -> None:
    with pytest.raises(InvalidSpec, match=r"wanted sides such as 'm1 \| m2 m3'"):
        Partition.parse(text)


def test_machine_on_two_sides_is_rejected() -> None:
    with pytest.raises(InvalidSpec, match=r"'m1 m2 \| m2': a machine is on two sides"):
        Partition.parse("m1 m2 | m2")


def _state(cluster: SimCluster, name: str) -> NodeState:
    node = cluster.view.node(cluster.worker(name).node_id)
    assert node is not None
    return node.status.state


def test_worker_on_the_minority_side_is_down_until_the_partition_ends() -> None:
    """Workers on the other side follow the new leader. A worker on no side stays connected."""
    cluster = make(managers=3)
    deploy(cluster, 6)
    assert isinstance(cluster.managers, ReplicatedManagers)
    assert cluster.managers.leader is cluster.managers.find("m1")
    partition = Partition.parse("m1 w1 | m2 m3 w2")
    block(cluster, partition)
    cluster.run_for(seconds(80))
    assert cluster.managers.leader is not cluster.managers.find("m1")
    assert [_state(cluster, name) for name in ("w1", "w2", "w3")] == [NodeState.DOWN, NodeState.READY, NodeState.READY]
    assert len(cluster.worker("w1").executor.running) == 2
    unblock(cluster, partition)
    cluster.run_for(seconds(120))
    assert list(unsettled_reasons(cluster)) == []
    assert _state(cluster, "w1") == NodeState.READY


def test_partition_with_an_unknown_machine_is_rejected() -> None:
    cluster = make(managers=3)
    with pytest.raises(NotFound, match="manager 'm9' not found; there are m1, m2, m3"):
        block(cluster, Partition.parse("m1 | m9"))


def test_leader_whose_messages_are_lost_is_replaced() -> None:
    """It receives messages from the others, but they receive none from it. After the partition it follows."""
    cluster = make(managers=3)
    deploy(cluster, 3)
    assert isinstance(cluster.managers, ReplicatedManagers)
    old = cluster.managers.find("m1")
    assert old.is_leader
    block(cluster, Partition.parse("m1 > m2 m3"))
    cluster.run_for(seconds(10))
    assert not old.is_leader
    new = cluster.managers.wait_for_leader()
    assert new is not old
    unblock(cluster, Partition.parse("m1 > m2 m3"))
    cluster.run_for(seconds(90))
    assert list(unsettled_reasons(cluster)) == []
