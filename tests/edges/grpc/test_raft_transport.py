"""Raft over real gRPC streams: replication, broken connections, and the identity of senders."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest
from raft_over_grpc import RaftNodes
from support.waiting import until

from swarmlab.api import Changes, Create, Instant, NodeId, Task, TaskId
from swarmlab.api.proto.raft_pb2 import Parcel, ParcelsReceived
from swarmlab.control_plane.node import MemberList, RaftSnapshot
from swarmlab.control_plane.raft import Message, MessageKind, RaftId, SnapshotMeta, encode_message
from swarmlab.edges.grpc.raft_peer import ADDRESS, CARRY, CHUNK_BYTES, QUEUE_MESSAGES, RaftPeer, snapshot_chunks
from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.framework.store import ImmediateProposer, Store

HEARTBEAT = Message(kind=MessageKind.HEARTBEAT, to=RaftId(5), sender=RaftId(6), term=1)
SENDER = ((ADDRESS, "m9:2377"),)


async def test_what_one_commits_all_have(short_path):
    """The store of each of three managers has every task."""
    async with RaftNodes(short_path, 3) as group:
        await group.commit(*(f"t{number:02}" for number in range(30)))
        await until(lambda: all(len(live.tasks()) == 30 for live in group.all))


async def test_a_manager_that_was_away_catches_up_by_itself(short_path):
    """The other members reconnect by themselves."""
    async with RaftNodes(short_path, 3) as group:
        leader = await group.leader()
        away = next(live for live in group.all if live is not leader)
        await group.commit("a")
        await group.stop(away)
        await group.commit("b", "c")
        await group.start(away)
        await until(lambda: away.tasks() == ["a", "b", "c"])


async def test_the_loss_of_the_leader_costs_nothing_that_was_acknowledged(short_path):
    """The two others elect one of them."""
    async with RaftNodes(short_path, 3) as group:
        old = await group.leader()
        await group.commit("a", "b")
        await group.stop(old)
        await group.commit("c")
        assert (await group.leader()).tasks() == ["a", "b", "c"]


async def test_a_new_manager_gets_a_snapshot_in_pieces(short_path):
    """Large parts are split into chunks and joined again."""
    async with RaftNodes(short_path, 1, snapshot_every=10, slow_entries=0) as group:
        await group.commit(*(f"t{number:03}" for number in range(30)), *(f"{n}{'x' * 400_000}" for n in range(6)))
        leader = await group.leader()
        await until(lambda: leader.records.count("snapshot-saved") >= 2)
        joined = await group.join("m2")
        await until(lambda: len(joined.tasks()) == 36)
        assert "snapshot-installed" in joined.records
        assert joined.tasks() == leader.tasks()


async def test_a_snapshot_from_before_the_leader_joined_keeps_the_way_to_it(short_path):
    """A new manager gets such a list of members, and still has to acknowledge the entries after it."""
    async with RaftNodes(short_path, 2) as group:
        await group.commit("a")
        leader = await group.leader()
        other = next(live for live in group.all if live is not leader)
        await until(lambda: len(leader.voters()) == 2 and other.tasks() == ["a"])
        other.replica.addresses.set_roster(MemberList((other.replica.member,)))
        assert list(other.transport._peers) == [leader.replica.member.raft_id]
        await group.commit("b")
        other.replica.addresses.set_roster(MemberList((other.replica.member,), (leader.replica.member.raft_id,)))
        assert not other.transport._peers


async def test_a_removed_member_is_informed(short_path):
    """Every other member reports it, and the removed one stops."""
    async with RaftNodes(short_path, 3) as group:
        leader = await group.leader()
        gone = next(live for live in group.all if live is not leader)
        ends = []
        await until(lambda: leader.replica._group.is_reachable(gone.replica.member.raft_id, leader.replica._ticks))
        leader.replica.leave(gone.replica.member.raft_id, ends.append)
        await until(lambda: ends)
        assert ends == [None]
        await until(lambda: gone.replica.status().removed)
        await group.commit("a")


async def test_connections_that_cannot_be_made_are_tried_again(short_path):
    """The member is reported as unreachable, and used once it responds."""
    async with RaftNodes(short_path, 3) as group:
        leader = await group.leader()
        cut = next(live for live in group.all if live is not leader)
        leader.cut.add(cut.addr)
        leader.transport.disconnect(cut.replica.member.raft_id)
        await group.commit("a")
        leader.cut.clear()
        await group.commit("b")
        await until(lambda: cut.tasks() == ["a", "b"])


async def test_nobody_speaks_in_anothers_name(short_path):
    """A member's message must come with the certificate of its node."""
    async with RaftNodes(short_path, 2) as group:
        [first, second] = group.all
        first.caller = lambda: NodeId("m9")
        message = Message(
            kind=MessageKind.HEARTBEAT, to=first.replica.member.raft_id, sender=second.replica.member.raft_id, term=99
        )
        code, words = await said(first, message)
        assert code is grpc.StatusCode.PERMISSION_DENIED
        assert words == f"node m9 sent a message of member {message.sender:x}, which is node m2"
        assert first.replica.status().term < 99


async def test_messages_for_a_member_that_is_not_here_are_refused(short_path):
    """The address now belongs to another member."""
    async with RaftNodes(short_path, 1) as group:
        code, words = await said(
            group.all[0], Message(kind=MessageKind.HEARTBEAT, to=RaftId(7), sender=RaftId(6), term=1)
        )
        assert (code, words) == (
            grpc.StatusCode.FAILED_PRECONDITION,
            "received a message for member 7, this is member 5",
        )


async def test_a_sender_must_name_its_address(short_path):
    async with RaftNodes(short_path, 1) as group:
        live = group.all[0]
        async with live.channel(live.addr) as channel:
            # The refusal comes before any message is read, so a message that is written would race with it.
            code, words = await read_status(channel.stream_stream(CARRY)())
        assert code is grpc.StatusCode.INVALID_ARGUMENT
        assert words == "the call has no swarmlab-address, wanted: the HOST:PORT of its sender"


@pytest.mark.parametrize("data", [b"\xff", Parcel(messages=[b"\xff"]).SerializeToString()])
async def test_garbage_ends_the_stream_and_nothing_else(short_path, data):
    """INVALID_ARGUMENT, and the replica continues."""
    async with RaftNodes(short_path, 1) as group:
        code, _ = await said(group.all[0], data)
        assert code is grpc.StatusCode.INVALID_ARGUMENT
        await group.commit("a")


@pytest.mark.parametrize("cut", [0, 1, 2])
async def test_a_snapshot_that_is_cut_off_is_refused(short_path, cut):
    """Without its end, without its message, or empty."""
    message = Message(kind=MessageKind.SNAPSHOT, to=RaftId(5), sender=RaftId(6), term=9, snapshot=SnapshotMeta(5, 1))
    sent = [
        piece.SerializeToString()
        for piece in snapshot_chunks(message, RaftSnapshot(SnapshotMeta(5, 1), MemberList(), big_view()))
    ]
    async with RaftNodes(short_path, 1) as group:
        live = group.all[0]
        async with live.channel(live.addr) as channel:
            call = channel.stream_unary("/swarmlab.raft.v1.Raft/Install")(
                iter(([], sent[:-1], sent[1:])[cut]), metadata=SENDER
            )
            with pytest.raises(grpc.aio.AioRpcError) as error:
                await call
        assert error.value.code() in (grpc.StatusCode.INTERNAL, grpc.StatusCode.INVALID_ARGUMENT)
        assert live.replica.status().term < 9


async def said(live, what):
    """Return the status of the stream after this message, or these bytes."""
    data = what if isinstance(what, bytes) else Parcel(messages=[encode_message(what)]).SerializeToString()
    async with live.channel(live.addr) as channel:
        call = channel.stream_stream(CARRY)(metadata=SENDER)
        await call.write(data)
        return await read_status(call)


async def read_status(call):
    with pytest.raises(grpc.aio.AioRpcError) as error:
        async for _ in call:
            pass
    return error.value.code(), error.value.details()


class Reports:
    """Stores received reports."""

    def __init__(self):
        self.unreachable = 0
        self.images = []
        self.removed = False

    def report_unreachable(self, raft_id):
        self.unreachable += 1

    def report_snapshot(self, raft_id, ok):
        self.images.append(ok)

    def on_removed(self):
        self.removed = True


async def test_a_full_queue_drops_and_reports_once():
    """A slow member does not block the sender."""
    reports = Reports()
    peer = RaftPeer(RaftId(5), "unix:/nowhere", lambda addr: None, reports, FailureSignal(), "m1:2377")
    for _ in range(QUEUE_MESSAGES + 100):
        peer.send(HEARTBEAT)
    await asyncio.sleep(0)
    assert (reports.unreachable, len(peer._queue)) == (1, QUEUE_MESSAGES)


@asynccontextmanager
async def peer_of(carry, folder, reports):
    """Yield a running peer, whose member serves each stream with `carry`. A failure of the peer fails the test."""
    server = grpc.aio.server()
    handlers = {"Carry": grpc.stream_stream_rpc_method_handler(carry)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("swarmlab.raft.v1.Raft", handlers),))
    addr = f"unix:{folder}/member.sock"
    server.add_insecure_port(addr)
    await server.start()
    peer = RaftPeer(RaftId(5), addr, grpc.aio.insecure_channel, reports, FailureSignal(), "m1:2377")
    try:
        async with asyncio.TaskGroup() as group:
            running = group.create_task(peer.run())
            yield peer
            running.cancel()
    finally:
        await server.stop(0)


async def test_a_server_that_hears_nothing_is_left(short_path, monkeypatch):
    """Without acknowledgements a connection is broken, even if writes succeed."""
    monkeypatch.setattr("swarmlab.edges.grpc.raft_peer.ACK_TIMEOUT_SECONDS", 0.2)
    opened = asyncio.Event()
    streams = []

    async def mute(parcels, context):
        streams.append(context)
        if len(streams) == 2:
            opened.set()
        async for _ in parcels:
            if len(streams) == 2:
                await context.write(ParcelsReceived(parcels=1).SerializeToString())

    reports = Reports()
    async with peer_of(mute, short_path, reports) as peer:
        peer.send(HEARTBEAT)
        await until(lambda: reports.unreachable)
        await until(lambda: (peer.send(HEARTBEAT), opened.is_set())[1])


async def test_a_new_certificate_costs_no_message(short_path):
    """All members change to new connections at once, also twice in a row, while entries are replicated."""
    async with RaftNodes(short_path, 3, election_ticks=1000) as group:
        await group.commit("a")
        await until(lambda: all(live.tasks() == ["a"] for live in group.all))
        lost, old = [], {peer for live in group.all for peer, _ in live.transport._peers.values()}
        for live in group.all:
            live.replica.report_unreachable = lost.append
        for key in "bc":
            for live in group.all:
                live.transport.reconnect()
                live.transport.reconnect()
            await group.commit(key)
        await until(lambda: not any(peer in old for live in group.all for peer, _ in live.transport._peers.values()))
        await group.commit("d")
        await until(lambda: all(live.tasks() == ["a", "b", "c", "d"] for live in group.all))
        assert lost == []


async def test_the_old_connection_carries_messages_until_the_new_one_is_ready(short_path):
    """Here it never is, as with a member that rejects the new certificate. The attempt ends with the membership."""
    async with RaftNodes(short_path, 2, election_ticks=1000) as group:
        leader, other = group.all
        await group.commit("a")
        leader.cut.add(other.addr)
        leader.transport.reconnect()
        await group.commit("b")
        await until(lambda: other.tasks() == ["a", "b"])
        [attempt] = leader.transport._successors.values()
        leader.transport.disconnect(other.replica.member.raft_id)
        await until(attempt.cancelled)


async def test_an_undelivered_snapshot_is_reported(short_path):
    """So that Raft sends it again."""
    reports = Reports()
    peer = RaftPeer(
        RaftId(5), f"unix:{short_path}/nobody.sock", grpc.aio.insecure_channel, reports, FailureSignal(), "m1:2377"
    )
    await peer.send_snapshot(HEARTBEAT, RaftSnapshot())
    assert reports.images == [False]


def big_view():
    store = Store(ImmediateProposer(), lambda: Instant(1))
    store.propose(
        Changes.atomic(*(Create(Task(id=TaskId(f"{n:04}" + "x" * 3000))) for n in range(700))), lambda _: None
    )
    return store.view


def test_pieces_are_small_and_made_when_asked_for():
    """Parts of any size can be restored from their chunks."""
    image = RaftSnapshot(SnapshotMeta(5, 1), MemberList(), big_view())
    message = Message(kind=MessageKind.SNAPSHOT, to=RaftId(1), sender=RaftId(2), term=1, snapshot=image.meta)
    sent = list(snapshot_chunks(message, image))
    assert max(len(piece.data) for piece in sent) == CHUNK_BYTES
    assert [bool(piece.message) for piece in sent] == [True] + [False] * (len(sent) - 1)
    assert b"".join(piece.data for piece in sent) == b"".join(image.encode())
    assert sum(piece.ends_part for piece in sent) == len(list(image.encode())) == 3
