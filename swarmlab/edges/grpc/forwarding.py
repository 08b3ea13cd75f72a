"""Forwards calls to the leader, byte for byte, on behalf of their callers."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from typing import Any, Self

import grpc

from swarmlab import api
from swarmlab.edges.grpc.authorisation import KEYS, Caller, forwarding_metadata
from swarmlab.edges.grpc.control_plane import ReplicatedControlPlane
from swarmlab.edges.grpc.errors import from_status
from swarmlab.edges.grpc.handlers import Context
from swarmlab.edges.grpc.read_methods import is_read

#: Longest wait of a call for the end of an election: that of the longest election with default settings.
ELECTION_SECONDS = 20.0
#: A waiting call fails this long before its deadline, so that the caller still receives the reason.
DEADLINE_MARGIN_SECONDS = 0.5
#: Pause before a leader that was not reached is tried again.
PAUSE_SECONDS = 0.5
#: Stock error text for a call that was forwarded to a manager that does not lead.
_REDIRECTED_TWICE = "more than one redirect to the leader"
#: Time in which a former leader may still respond: one that has just handed over may have responses on the way, for
#: instance to the request that demoted it.
GRACE_SECONDS = 1.0
#: Time for the open writes of clients when this manager stops.
DRAIN_SECONDS = 3.0
#: Each write of this service is one proposal. So it has changed nothing if that proposal has definitely failed.
_CONTROL = "/docker.swarmkit.v1.Control/"
#: Opens a connection to the manager at an address, with the certificate of this node.
Channels = Callable[[str], grpc.aio.Channel]


class LeaderUnavailable(Exception):
    """A call has changed nothing, and can be repeated: the manager at `addr` is not reachable, or no longer leads."""

    def __init__(self, addr: str) -> None:
        super().__init__(addr)
        self.addr = addr


class Forwarder:
    """Forwards calls over one connection to the present leader.

    An async context manager. Enter it after the servers that use it, so that forwarded calls end before they do.

    Args:
        leadership: Knows the current leader.
        channels: Opens a connection to an address.
        own_addr: Returns host:port of this manager, for the metadata of forwarded calls.
        election_seconds: Longest wait for a leader.
    """

    def __init__(
        self,
        leadership: ReplicatedControlPlane,
        channels: Channels,
        own_addr: Callable[[], str],
        election_seconds: float = ELECTION_SECONDS,
    ) -> None:
        self._leadership = leadership
        self._channels = channels
        self._own_addr = own_addr
        self._addr = ""
        self._channel: grpc.aio.Channel | None = None
        #: Connections to the same leader with an earlier certificate. Each stays open until its calls have ended.
        self._draining: list[grpc.aio.Channel] = []
        #: {connection: calls that use it or wait for it}
        self._calls: Counter[grpc.aio.Channel] = Counter()
        self._election_seconds = election_seconds
        #: Set when the leader may have changed.
        self._leader_changed = asyncio.Event()
        #: Tasks that close old connections.
        self._closing: set[asyncio.Task[None]] = set()
        self._stopping = asyncio.Event()
        #: One future for each open write of a client.
        self._writes: set[asyncio.Future[None]] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *failure: object) -> None:
        if self._writes:
            await asyncio.wait(self._writes, timeout=DRAIN_SECONDS)
        self._stopping.set()
        self._leader_changed.set()
        self._close_channels(0)
        await asyncio.gather(*self._closing)

    @property
    def is_leader(self) -> bool:
        """Whether this manager leads, so that nothing is forwarded."""
        return self._leadership.is_leader

    @property
    def _has_leader(self) -> bool:
        return self.is_leader or bool(self._leadership.leader_addr)

    def election_deadline(self, context: Context) -> float:
        """Return the time until which a new call waits for a leader, by the clock of the event loop."""
        remaining = context.time_remaining()
        timeout = self._election_seconds
        if remaining is not None:
            timeout = min(timeout, remaining - DEADLINE_MARGIN_SECONDS)
        return asyncio.get_running_loop().time() + timeout

    def refuse_if_failed(self, method: str, caller: Caller) -> None:
        """Refuse a call at once if this manager has stopped, so that its caller tries another one.

        Raises:
            TooLarge: Another manager has forwarded the call. By this error it knows that it may repeat even a write.
            NotLeader: Any other call.
        """
        if not self._leadership.has_failed:
            return
        if caller.redirected:
            raise api.TooLarge(f"{method}: {_REDIRECTED_TWICE}; this manager has stopped")
        raise api.NotLeader(reason="it has stopped")

    @contextlib.contextmanager
    def track_write(self) -> Iterator[None]:
        """Let a stop wait for the end of this context, so that the client learns the result of its write."""
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._writes.add(ended)
        try:
            yield
        finally:
            self._writes.remove(ended)
            ended.set_result(None)

    def refuse_if_handing_over(self, method: str, caller: Caller) -> None:
        """Return a forwarded write to its sender during a handover, where it waits for the next leader.

        Raises:
            TooLarge: As in `refuse_if_failed`.
        """
        if caller.redirected and self._leadership.is_handing_over:
            raise api.TooLarge(f"{method}: {_REDIRECTED_TWICE}; this manager hands over the lead")

    async def wait_for_leader(self, until: float, gone: str = "", *, is_write: bool = False) -> None:
        """Wait until this manager leads, or another leader is known. A write also waits for the end of a handover.

        A leader at the address `gone` was not reached: it counts again after a pause.

        Raises:
            NotLeader: No leader was known before `until`.
        """
        try:
            async with asyncio.timeout_at(until):
                if gone:
                    await self._wait_for_leader_change(gone)
                while not self._has_leader or (is_write and self._leadership.is_handing_over):
                    await self._wait_for_leader_change()
        except TimeoutError:
            raise api.NotLeader(reason=self._leadership.missing_leader) from None

    async def _wait_for_leader_change(self, gone: str = "") -> None:
        """Wait for a change of the leader. With `gone`, wait a pause at most, and not if another one is known."""
        if self._stopping.is_set():
            raise api.NotLeader
        if gone and (self.is_leader or self._leadership.leader_addr not in ("", gone)):
            return
        self._leader_changed.clear()
        pause = asyncio.timeout(PAUSE_SECONDS if gone else None)
        try:
            async with pause:
                await self._leader_changed.wait()
        except TimeoutError:
            if not pause.expired():
                raise

    async def forward(
        self, method: str, request: bytes | AsyncIterator[bytes], caller: Caller, context: Context, *, streams: bool
    ) -> AsyncGenerator[Any]:
        """Forward one request, or a stream of them, and yield the leader's responses: one, unless it `streams`.

        Raises:
            NotLeader: There is no known leader.
            LeaderUnavailable: The call did not reach a leader, or it is a read whose leader was lost before a response.
            ProposalUnknown: The leader, or the connection to it, changed before a response came.
            TooLarge: The call was already forwarded to this manager.
            grpc.aio.AbortError: The call has been ended with the leader's error.
        """
        async with self._to_leader(method, caller) as (channel, addr):
            is_single = isinstance(request, bytes)
            opened = getattr(channel, f"{'unary' if is_single else 'stream'}_{'stream' if streams else 'unary'}")
            call = opened(method)(request, timeout=context.time_remaining(), metadata=self._metadata(caller, context))
            has_answered = False
            try:
                if streams:
                    async for answer in call:
                        has_answered = True
                        yield answer
                else:
                    yield await call
            except (grpc.aio.AioRpcError, asyncio.CancelledError) as error:
                # Requests that were read from a stream are lost, and responses would come twice.
                self._raise_outcome(method, channel, addr if is_single and not has_answered else "", error)
                if isinstance(error, asyncio.CancelledError):
                    raise
                # The leader's status, or gRPC's own if there was no response.
                await context.abort(error.code(), error.details() or "", tuple(error.trailing_metadata() or ()))
            finally:
                call.cancel()

    def on_leader_change(self) -> None:
        """Handle a change of the leader: calls to the old one end, unless it responds soon.

        It may be partitioned away. Its callers would wait until their deadline.
        """
        self._leader_changed.set()
        if self.is_leader or self._leadership.leader_addr not in ("", self._addr):
            self._close_channels(GRACE_SECONDS)

    def reconnect(self) -> None:
        """Let the next call open a connection with the node's present certificate. Running calls continue."""
        channel, self._channel = self._channel, None
        if channel is not None:
            self._draining.append(channel)
            self._close_if_drained(channel)

    def _close_if_drained(self, channel: grpc.aio.Channel) -> None:
        if channel in self._draining and not self._calls[channel]:
            self._draining.remove(channel)
            self._start_closing(channel, 0)

    def _close_channels(self, grace_seconds: float) -> None:
        """Close all connections to the leader, and end their calls."""
        for channel in (*self._draining, self._channel):
            if channel is not None:
                self._start_closing(channel, grace_seconds)
        self._channel, self._addr, self._draining = None, "", []

    def _start_closing(self, channel: grpc.aio.Channel, grace_seconds: float) -> None:
        closing = asyncio.create_task(self._close(channel, grace_seconds), name="old connection to the leader")
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    async def _close(self, channel: grpc.aio.Channel, grace_seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(grace_seconds):
                await self._stopping.wait()
        await channel.close()

    @contextlib.asynccontextmanager
    async def _to_leader(self, method: str, caller: Caller) -> AsyncIterator[tuple[grpc.aio.Channel, str]]:
        """Yield a ready connection to the leader for one call, and its address. Raises as `forward`."""
        addr = self._leadership.leader_addr
        if not addr:
            raise api.NotLeader(reason=self._leadership.missing_leader)
        if caller.redirected:
            raise api.TooLarge(f"{method}: {_REDIRECTED_TWICE}; this manager's leader is {addr}")
        if addr != self._addr:
            self._close_channels(0)
        if self._channel is None:
            self._channel, self._addr = self._channels(addr), addr
        channel = self._channel
        self._calls[channel] += 1
        try:
            while (state := channel.get_state(try_to_connect=True)) is not grpc.ChannelConnectivity.READY:
                if state in _BROKEN:
                    if channel is self._channel:
                        self.reconnect()
                    raise LeaderUnavailable(addr)
                await channel.wait_for_state_change(state)
            yield channel, addr
        finally:
            self._calls -= Counter([channel])
            self._close_if_drained(channel)

    def _raise_outcome(self, method: str, channel: grpc.aio.Channel, addr: str, error: BaseException) -> None:
        """Raise the error of a call without a response, unless its caller has cancelled it.

        `addr` is the leader's address; "" if the call cannot be repeated.

        Raises:
            LeaderUnavailable: The leader was not reached, or no longer leads. For a read: also if it was lost later.
            ProposalUnknown: The connection to it was closed meanwhile.
        """
        if isinstance(error, grpc.aio.AioRpcError) and addr and _reached_no_leader(method, error):
            raise LeaderUnavailable(addr) from error
        task = asyncio.current_task()
        cancelled = task is not None and task.cancelling() > 0
        is_closed = channel is not self._channel and channel not in self._draining and not cancelled
        # The connection broke, or the manager has lost the lead during the call.
        is_unavailable = isinstance(error, grpc.aio.AioRpcError) and error.code() is grpc.StatusCode.UNAVAILABLE
        if addr and is_read(method) and (is_closed or is_unavailable):
            raise LeaderUnavailable(addr) from error
        if is_closed:
            raise api.ProposalUnknown(
                f"{method}: the leader has changed; the request may have been executed"
            ) from error

    def _metadata(self, caller: Caller, context: Context) -> tuple[tuple[str, Any], ...]:
        """Return the caller's own metadata, and those that describe the caller."""
        own = (
            (key, value)
            for key, value in context.invocation_metadata() or ()
            if key not in KEYS and key not in _CONNECTION_KEYS
        )
        return (*own, *forwarding_metadata(caller.origin, self._own_addr()))


#: States of a connection that does not become ready soon.
_BROKEN = frozenset({grpc.ChannelConnectivity.TRANSIENT_FAILURE, grpc.ChannelConnectivity.SHUTDOWN})
#: Metadata that each connection sets itself.
_CONNECTION_KEYS = frozenset({"user-agent", "te", "content-type", "host"})


def _reached_no_leader(method: str, error: grpc.aio.AioRpcError) -> bool:
    """Return whether the call reached a manager that does not lead or takes no writes, so that nothing was executed."""
    code, message = error.code(), error.details() or ""
    if code is grpc.StatusCode.RESOURCE_EXHAUSTED and _REDIRECTED_TWICE in message:
        return True
    raised = from_status(code, message, error.trailing_metadata() or ())
    return method.startswith(_CONTROL) and isinstance(raised, api.NotLeader | api.ProposalDropped)
