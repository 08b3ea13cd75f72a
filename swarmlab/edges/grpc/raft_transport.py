"""Transports Raft messages between managers over gRPC."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

import grpc

from swarmlab import api
from swarmlab.api.proto.raft_pb2 import Installed, Parcel, ParcelsReceived, Piece
from swarmlab.control_plane.node import MessageOrigin, RaftSnapshot, Replica, decode_snapshot
from swarmlab.control_plane.raft import Message, RaftId, decode_message
from swarmlab.edges.grpc.handlers import abort, parser
from swarmlab.edges.grpc.raft_peer import ADDRESS, SERVICE, Channels, RaftPeer
from swarmlab.edges.loop_driver import FailureSignal, cancel_and_wait

#: Time in which a connection that is no longer used delivers its last messages, such as a member's removal.
DRAIN_SECONDS = 8.0
#: Delay of an acknowledgement. It must be shorter than `raft_peer.ACK_TIMEOUT_SECONDS`.
ACK_SECONDS = 1.0
#: Largest snapshot in bytes; it is in memory until it is complete.
MAX_SNAPSHOT_BYTES = 4 << 30

Context = Any
_parse_parcel, _parse_piece = parser(Parcel.DESCRIPTOR), parser(Piece.DESCRIPTOR)


class GrpcTransport:
    """`RaftTransport` over gRPC: one stream to each other member.

    Args:
        channels: Opens a connection to host:port, with the certificate of this node.
        own_addr: host:port of this manager. Each call names it, so that the receiver can answer.
        group: Runs the connections.
        failure_signal: Gets the failures of the replica.
        caller: Returns the node that makes the current call, as its certificate says, or None if unknown. Messages must
            come from that node's member. The interceptor has checked before that it is a manager.
    """

    def __init__(
        self,
        channels: Channels,
        own_addr: str,
        group: asyncio.TaskGroup,
        failure_signal: FailureSignal,
        caller: Callable[[], api.NodeId | None] = lambda: None,
    ) -> None:
        self._channels = channels
        self._own_addr = own_addr
        self._caller = caller
        self._replica: Replica
        self._group = group
        self._failure_signal = failure_signal
        self._peers: dict[RaftId, tuple[RaftPeer, asyncio.Task[None]]] = {}
        #: {member: task of the connection that will replace the one in `_peers`}
        self._successors: dict[RaftId, asyncio.Task[None]] = {}
        #: All running tasks, also those of removed members and of snapshots.
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = False

    async def close(self) -> None:
        """Close all connections. Nothing is sent from here on."""
        self._closed = True
        await cancel_and_wait(*self._tasks)

    def attach(self, replica: Replica) -> None:
        """Set the replica that receives messages, before its start."""
        self._replica = replica

    # Sending

    def send(self, message: Message) -> None:
        """Send a message. If that fails, drop it and report the member as unreachable."""
        peer = self._peer(message.to)
        if peer is not None:
            peer.send(message)

    def send_snapshot(self, message: Message, snapshot: RaftSnapshot) -> None:
        """Send a SNAPSHOT message with its snapshot, then report the result."""
        peer = self._peer(message.to)
        if peer is None:
            asyncio.get_running_loop().call_soon(
                self._failure_signal.guard(self._replica.report_snapshot), message.to, False
            )
            return
        self._start_task(peer.send_snapshot(message, snapshot), f"snapshot to {peer.addr}")

    def disconnect(self, raft_id: RaftId) -> None:
        """Close the connection to a removed member. Messages that were already sent may still arrive."""
        self._cancel_successor(raft_id)
        known = self._peers.pop(raft_id, None)
        if known is not None:
            asyncio.get_running_loop().call_later(DRAIN_SECONDS, known[1].cancel)

    def reconnect(self) -> None:
        """Reconnect to all members, with the node's new certificate.

        Each old connection carries the messages until the new one is ready. A root rotation renews all managers at
        once, and a gap on all their connections would cost the leader its quorum.
        """
        if not self._closed:
            for peer, _ in self._peers.values():
                self._start_successor(peer.raft_id, peer.addr)

    def _start_successor(self, raft_id: RaftId, addr: str) -> None:
        peer = self._create_peer(raft_id, addr)

        def on_connected() -> None:
            task = self._successors.pop(raft_id)
            self.disconnect(raft_id)
            self._peers[raft_id] = peer, task

        self._cancel_successor(raft_id)
        self._successors[raft_id] = self._start_task(peer.take_over(on_connected), f"raft with {addr}")

    def _cancel_successor(self, raft_id: RaftId) -> None:
        if (task := self._successors.pop(raft_id, None)) is not None:
            task.cancel()

    def _peer(self, raft_id: RaftId) -> RaftPeer | None:
        """Return the connection to the member's present address; None if it has none, or after `close`."""
        member, known = self._replica.addresses.get(raft_id), self._peers.get(raft_id)
        if member is None or self._closed:
            return None
        if known is not None:
            if known[0].addr == member.addr:
                return known[0]
            known[1].cancel()
            self._cancel_successor(raft_id)
        peer = self._create_peer(raft_id, member.addr)
        self._peers[raft_id] = peer, self._start_task(peer.run(), f"raft with {member.addr}")
        return peer

    def _create_peer(self, raft_id: RaftId, addr: str) -> RaftPeer:
        return RaftPeer(raft_id, addr, self._channels, self._replica, self._failure_signal, self._own_addr)

    def _start_task(self, running: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        task = self._group.create_task(running, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # Receiving

    def handler(self) -> grpc.GenericRpcHandler:
        """Return the handler of the Raft service, for a server that accepts only managers of the cluster."""
        return grpc.method_handlers_generic_handler(
            SERVICE.full_name,
            {
                "Carry": grpc.stream_stream_rpc_method_handler(self._receive_messages),
                "Install": grpc.stream_unary_rpc_method_handler(self._receive_snapshot),
            },
        )

    async def _receive_messages(self, parcels: AsyncIterator[bytes], context: Context) -> None:
        origin, failure = await self._origin(context), None
        received, changed = 0, asyncio.Event()

        async def acknowledge() -> None:
            while True:
                await changed.wait()
                await asyncio.sleep(ACK_SECONDS)
                changed.clear()
                await context.write(ParcelsReceived(parcels=received).SerializeToString())

        try:
            async with asyncio.TaskGroup() as group:
                acknowledging = group.create_task(acknowledge(), name="raft acknowledgements")
                async for data in parcels:
                    for body in _parse_parcel(data).messages:
                        self._deliver(decode_message(body), origin)
                    received += 1
                    changed.set()
                acknowledging.cancel()
        except* api.SwarmlabError as errors:
            failure = errors.exceptions[0]
        if failure is not None:
            await abort(context, failure)

    async def _receive_snapshot(self, received: AsyncIterator[bytes], context: Context) -> bytes:
        origin = await self._origin(context)
        try:
            message, parts = await _read_snapshot(received)
            # Decoding takes seconds if there are many objects. Heartbeats must be handled meanwhile.
            snapshot = await asyncio.to_thread(decode_snapshot, parts)
            self._deliver(message, origin, snapshot)
        except api.SwarmlabError as error:
            await abort(context, error)
        answer: bytes = Installed().SerializeToString()
        return answer

    async def _origin(self, context: Context) -> MessageOrigin:
        addr = dict(context.invocation_metadata()).get(ADDRESS, "")
        if not addr:
            await abort(context, api.InvalidSpec(f"the call has no {ADDRESS}, wanted: the HOST:PORT of its sender"))
        return MessageOrigin(self._caller(), addr)

    def _deliver(self, message: Message, origin: MessageOrigin, snapshot: RaftSnapshot | None = None) -> None:
        """Pass a message to the replica. Raises the refusals of `Replica.receive`."""
        if self._closed:
            raise api.Precondition(f"member {message.to:x} has stopped")
        refusals: list[api.SwarmlabError] = []

        def deliver() -> None:
            try:
                self._replica.receive(message, origin, snapshot)
            except (api.Forbidden, api.NotFound, api.Precondition) as error:
                refusals.append(error)

        self._failure_signal.guard(deliver)()
        if refusals:
            raise refusals[0]


async def _read_snapshot(received: AsyncIterator[bytes]) -> tuple[Message, list[bytes]]:
    """Read a message and the parts of its snapshot.

    Raises:
        InvalidSpec: The stream is not a snapshot.
        StateError: The stream ended too early.
        TooLarge: The snapshot is too large.
    """
    parts: list[bytes] = []
    slices: list[bytes] = []
    message: Message | None = None
    size = 0
    complete = False
    async for data in received:
        piece = _parse_piece(data)
        if message is None:
            message = decode_message(piece.message)
        size += len(piece.data)
        if size > MAX_SNAPSHOT_BYTES:
            raise api.TooLarge(f"the snapshot has more than {MAX_SNAPSHOT_BYTES} bytes")
        slices.append(piece.data)
        if piece.ends_part:
            parts.append(b"".join(slices))
            slices.clear()
        complete = piece.ends_image
    if message is None or not complete:
        raise api.StateError(f"the snapshot is incomplete: the stream ended after {size} bytes")
    return message, parts
