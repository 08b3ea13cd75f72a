"""The connection to one other member: a stream of messages, and snapshots beside it."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

import grpc

from swarmlab.api.proto.raft_pb2 import DESCRIPTOR, Parcel, ParcelsReceived, Piece
from swarmlab.control_plane.node import RaftSnapshot
from swarmlab.control_plane.node.replica import Replica
from swarmlab.control_plane.raft import Message, RaftId, encode_message
from swarmlab.edges.loop_driver import FailureSignal

SERVICE = DESCRIPTOR.services_by_name["Raft"]
CARRY, INSTALL = (f"/{SERVICE.full_name}/{name}" for name in ("Carry", "Install"))
#: Metadata key with host:port of the sender.
ADDRESS = "swarmlab-address"

#: Longest queue of messages to one member. SwarmKit `transport.peer`.
QUEUE_MESSAGES = 4096
#: Bytes of messages in one parcel; a larger message is sent alone.
PARCEL_BYTES = 1 << 20
#: Bytes of one chunk of a snapshot.
CHUNK_BYTES = 1 << 20
#: Longest wait for an acknowledgement, or for the acceptance of a chunk. Then the connection counts as broken.
ACK_TIMEOUT_SECONDS = 3.0
#: Longest time for a member to install a received snapshot.
INSTALL_SECONDS = 120.0
#: First and longest pause between attempts to connect.
FIRST_PAUSE_SECONDS, LAST_PAUSE_SECONDS = 0.1, 3.0

#: Opens a connection to host:port with the certificate of this node.
Channels = Callable[[str], grpc.aio.Channel]

_BROKEN = (grpc.aio.AioRpcError, grpc.aio.UsageError, asyncio.InvalidStateError, TimeoutError)
_log = logging.getLogger(__name__)


class RaftPeer:
    """Sends messages to one member. If the queue is full or there is no connection, it drops and reports them.

    Args:
        raft_id: The member.
        addr: host:port.
        channels: Opens connections.
        replica: Receives reports about lost messages.
        failure_signal: Gets the failures of the replica.
        own_addr: host:port of this member.
    """

    def __init__(
        self,
        raft_id: RaftId,
        addr: str,
        channels: Channels,
        replica: Replica,
        failure_signal: FailureSignal,
        own_addr: str,
    ) -> None:
        self.raft_id = raft_id
        self.addr = addr
        self._channels = channels
        self._metadata = ((ADDRESS, own_addr),)
        self._replica = replica
        self._guard = failure_signal.guard
        self._queue: deque[Message] = deque()
        self._filled = asyncio.Event()
        #: The connection is broken and has not been retried yet.
        self._pausing = False
        self._pause = FIRST_PAUSE_SECONDS
        #: A report is scheduled.
        self._reporting = False
        #: Timeout of the present connection, for missing acknowledgements. None: there is no connection.
        self._ack_timeout: asyncio.Timeout | None = None
        #: Parcels that were sent on the present connection, and those that were acknowledged.
        self._written = self._acknowledged = 0

    def send(self, message: Message) -> None:
        if self._pausing or len(self._queue) >= QUEUE_MESSAGES:
            self._schedule_report()
        else:
            self._queue.append(message)
            self._filled.set()

    async def run(self) -> None:
        """Connect when there is a message, send, and reconnect after failures, until cancelled."""
        while True:
            await self._filled.wait()
            async with self._channels(self.addr) as channel:
                await self._send_messages(channel)
            await self._back_off()

    async def take_over(self, on_connected: Callable[[], None]) -> None:
        """Connect without a message, however long it takes. Call `on_connected`, then continue as `run`."""
        async with self._channels(self.addr) as channel:
            await channel.channel_ready()
            on_connected()
            await self._send_messages(channel)
        await self._back_off()
        await self.run()

    async def _back_off(self) -> None:
        """Drop all messages for a pause, after a connection broke."""
        self._queue.clear()
        self._filled.clear()
        self._pausing = True
        self._schedule_report()
        await asyncio.sleep(self._pause)
        self._pausing = False
        self._pause = min(2 * self._pause, LAST_PAUSE_SECONDS)

    async def send_snapshot(self, message: Message, snapshot: RaftSnapshot) -> None:
        """Send the snapshot in chunks over a connection of its own, then report the result."""
        channel = self._channels(self.addr)
        arrived = False
        try:
            call = channel.stream_unary(INSTALL)(metadata=self._metadata)
            for chunk in snapshot_chunks(message, snapshot):
                async with asyncio.timeout(ACK_TIMEOUT_SECONDS):
                    await call.write(chunk.SerializeToString())
            async with asyncio.timeout(INSTALL_SECONDS):
                await call.done_writing()
                await call
            arrived = True
        except _BROKEN as error:
            _log.info("snapshot_not_sent member=%x addr=%s error=%s", self.raft_id, self.addr, _error_text(error))
        finally:
            await channel.close()
        self._guard(self._replica.report_snapshot)(self.raft_id, arrived)

    async def _send_messages(self, channel: grpc.aio.Channel) -> None:
        """Send messages until the connection breaks."""
        self._written = self._acknowledged = 0
        call = channel.stream_stream(CARRY)(metadata=self._metadata)
        try:
            async with asyncio.timeout(None) as self._ack_timeout, asyncio.TaskGroup() as group:
                group.create_task(self._write_all(call), name=f"raft to {self.addr}")
                await self._read_acks(call)
        except* _BROKEN as errors:
            self._on_broken(errors)
        finally:
            self._ack_timeout = None
            call.cancel()
        task = asyncio.current_task()
        assert task is not None
        if task.cancelling():
            # If this task is cancelled, the write fails too and its error would hide the cancellation.
            raise asyncio.CancelledError

    async def _write_all(self, call: Any) -> None:
        while True:
            await self._filled.wait()
            parcel, size = Parcel(), 0
            while self._queue and size < PARCEL_BYTES:
                data = encode_message(self._queue.popleft())
                parcel.messages.append(data)
                size += len(data)
            if not self._queue:
                self._filled.clear()
            self._written += 1
            if self._written == self._acknowledged + 1:
                self._reset_ack_timeout()
            await call.write(parcel.SerializeToString())

    async def _read_acks(self, call: Any) -> NoReturn:
        async for data in call:
            self._acknowledged = ParcelsReceived.FromString(data).parcels
            self._pause = FIRST_PAUSE_SECONDS
            self._reset_ack_timeout()
        raise TimeoutError("the member ended the stream")

    def _reset_ack_timeout(self) -> None:
        """Restart the timeout while an acknowledgement is missing, else stop it."""
        # After its timeout, a connection lives on for some turns of the event loop.
        if self._ack_timeout is not None and not self._ack_timeout.expired():
            deadline = asyncio.get_running_loop().time() + ACK_TIMEOUT_SECONDS
            self._ack_timeout.reschedule(deadline if self._acknowledged < self._written else None)

    def _on_broken(self, errors: BaseExceptionGroup[Exception]) -> None:
        for error in _leaves(errors):
            _log.info("raft_stream_broke member=%x addr=%s error=%s", self.raft_id, self.addr, _error_text(error))
            if isinstance(error, grpc.aio.AioRpcError) and error.code() is grpc.StatusCode.NOT_FOUND:
                self._guard(self._replica.on_removed)(error.details() or "")

    def _schedule_report(self) -> None:
        """Report a loss after the current step, once for all messages that are lost together."""
        if not self._reporting:
            self._reporting = True
            asyncio.get_running_loop().call_soon(self._report)

    def _report(self) -> None:
        self._reporting = False
        self._guard(self._replica.report_unreachable)(self.raft_id)


def snapshot_chunks(message: Message, snapshot: RaftSnapshot) -> Iterator[Piece]:
    """Yield the snapshot in chunks. Each is encoded when it is needed."""
    chunk = Piece(message=encode_message(message))
    for part in snapshot.encode():
        for start in range(0, max(1, len(part)), CHUNK_BYTES):
            if chunk.data:
                yield chunk
                chunk = Piece()
            chunk.data = part[start : start + CHUNK_BYTES]
            chunk.ends_part = start + CHUNK_BYTES >= len(part)
    chunk.ends_image = True
    yield chunk


def _leaves(errors: BaseExceptionGroup[Exception]) -> Iterator[BaseException]:
    for error in errors.exceptions:
        if isinstance(error, BaseExceptionGroup):
            yield from _leaves(error)
        else:
            yield error


def _error_text(error: BaseException) -> str:
    if isinstance(error, grpc.aio.AioRpcError):
        return f"{error.code().name}: {error.details()}"
    return f"{type(error).__name__}: {error}"
