"""Members with an old copy of their disk, and members from before a recovery."""

import pytest
from replica_harness import ReplicaGroup

from swarmlab.api import NodeId, NotFound
from swarmlab.control_plane.node import MessageOrigin, RaftMember, single_member_state
from swarmlab.control_plane.node.raft_cluster import OTHER_HISTORY
from swarmlab.control_plane.raft import Message, MessageKind, RaftId


def test_a_member_with_an_old_copy_stops_and_is_unreachable() -> None:
    group = ReplicaGroup(3)
    leader, restored = group.leader, group.followers[0]
    copy = restored.disk.recovered
    leader.propose("a", "b")
    group.run(1)
    restored.crash()
    restored.disk.recovered = copy
    restored.start()
    group.run(3)
    assert restored.replica.status().has_lost_log
    assert restored.disk.recovered == copy
    assert leader.replica.count_reached() == (2, 3)


def test_a_recovered_member_refuses_one_that_its_log_never_had() -> None:
    """It sends to the former raft id."""
    group = ReplicaGroup(1)
    [seat] = group.seats
    former_id = seat.raft_id
    seat.crash()
    seat.raft_id = RaftId(77)
    seat.disk.recovered = single_member_state(seat.disk.recovered, RaftMember(seat.raft_id, seat.name, "m1:2377"))
    seat.start()
    message = Message(kind=MessageKind.HEARTBEAT, to=former_id, sender=RaftId(9), term=99)
    for _ in range(2):
        with pytest.raises(NotFound, match=OTHER_HISTORY):
            seat.replica.receive(message, MessageOrigin(NodeId("m9"), "m9:2377"))
    assert [event for event, _ in seat.records].count("former-manager-refused") == 1
    assert group.leader.replica.status().term < 99


def test_the_address_of_a_sender_without_a_certificate_has_an_empty_node_id() -> None:
    group = ReplicaGroup(2)
    receiver, sender = group.seats
    message = Message(kind=MessageKind.HEARTBEAT_ANSWER, to=receiver.raft_id, sender=sender.raft_id, term=1)
    receiver.replica.receive(message, MessageOrigin(None, "moved:2377"))
    assert receiver.replica.addresses.get(sender.raft_id) == RaftMember(sender.raft_id, NodeId(""), "moved:2377")
