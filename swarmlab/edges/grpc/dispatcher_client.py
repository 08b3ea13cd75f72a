"""A worker's client of the managers: sends the agent's messages as gRPC calls and returns the responses to it."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, NamedTuple, Self

import grpc

from swarmlab import api
from swarmlab.api.wire import codec, decode, to_bytes
from swarmlab.control_plane.agent import CALL_TIMEOUT
from swarmlab.edges.grpc.errors import from_status
from swarmlab.edges.grpc.forwarding import Channels
from swarmlab.edges.grpc.handlers import parser
from swarmlab.edges.grpc.log_publisher import LogPublisher, NodeLogSource
from swarmlab.edges.grpc.remotes import Remotes

_log = logging.getLogger(__name__)


#: A unary call ends this much before the timeout of the agent, so that the failure counts against the right manager.
_EARLIER_SECONDS = 0.5
_DISPATCHER = "/docker.swarmkit.v1.Dispatcher"
_ALLOCATOR = "/docker.swarmkit.v1.ResourceAllocator"
LISTEN = "/docker.swarmkit.v1.LogBroker/ListenSubscriptions"
_RELAY = "/swarmlab.relay.v1.Relay"

#: Opens the stream of routes for a relay.
OpenRoutes = Callable[[], AsyncGenerator[api.RoutesMessage]]
#: Sends a report of a relay.
SendReport = Callable[[api.ReportRoutesRequest], Awaitable[None]]


class _Method(NamedTuple):
    path: str
    answer: type[api.Value]
    streams: bool = False


#: {message of an agent: the gRPC method that sends it}
_METHODS: dict[type[Any], _Method] = {
    api.SessionRequest: _Method(f"{_DISPATCHER}/Session", api.SessionMessage, streams=True),
    api.AssignmentsRequest: _Method(f"{_DISPATCHER}/Assignments", api.AssignmentsMessage, streams=True),
    api.HeartbeatRequest: _Method(f"{_DISPATCHER}/Heartbeat", api.HeartbeatResponse),
    api.UpdateTaskStatusRequest: _Method(f"{_DISPATCHER}/UpdateTaskStatus", api.UpdateTaskStatusResponse),
    api.UpdateVolumeStatusRequest: _Method(f"{_DISPATCHER}/UpdateVolumeStatus", api.UpdateVolumeStatusResponse),
}
_ATTACHMENT_METHODS: dict[type[Any], _Method] = {
    api.AttachNetworkRequest: _Method(f"{_ALLOCATOR}/AttachNetwork", api.AttachNetworkResponse),
    api.DetachNetworkRequest: _Method(f"{_ALLOCATOR}/DetachNetwork", api.DetachNetworkResponse),
}


class _ManagerConnection:
    """The connection to a manager, for one session."""

    def __init__(self, peer: api.Peer, channel: grpc.aio.Channel) -> None:
        self.peer = peer
        self.channel = channel
        self.has_session = False
        #: The one of `tasks` that reads the session's stream.
        self.session_task: asyncio.Task[None] | None = None
        self.tasks: set[asyncio.Task[None]] = set()


class DispatcherClient:
    """Sends the calls of one agent to a manager.

    Each session has its own connection, to a manager chosen by `remotes`. Any error on it ends the session, as the
    agent expects, and the next session uses another manager. A session that is reopened without an error stays with its
    manager.

    An async context manager: on exit the connection is closed and no further message is delivered. An unexpected
    exception ends the context.

    Args:
        remotes: The managers. Every session message brings the complete list.
        channels: Opens a connection to an address, with the node's present certificate.
        receive: Passes the agent a response, or the error of a call: (message, number of the call).
        disconnected: Called when the connection and all its calls have ended.
        node_tasks: The tasks whose log lines managers may request; None: this node publishes none.
        unreached: Called with a manager to which no connection was possible.
        watch_routes: Receives the routes of published ports during a session, and reports to the manager; None: this
            node has no relay.
        call_timeout: The agent's timeout of unary calls.
    """

    def __init__(
        self,
        remotes: Remotes,
        channels: Channels,
        receive: Callable[[Any, int], None],
        disconnected: Callable[[], None],
        node_tasks: NodeLogSource | None = None,
        unreached: Callable[[api.Peer], None] | None = None,
        watch_routes: Callable[[OpenRoutes, SendReport], Coroutine[Any, Any, None]] | None = None,
        *,
        call_timeout: api.Duration = CALL_TIMEOUT,
    ) -> None:
        self._call_seconds = call_timeout / api.SECOND - _EARLIER_SECONDS
        self._remotes = remotes
        self._channels = channels
        self._receive = receive
        self._disconnected = disconnected
        self._node_tasks = node_tasks
        self._unreached = unreached
        self._watch_routes = watch_routes
        self._group = asyncio.TaskGroup()
        self._connection: _ManagerConnection | None = None
        #: The previous connection, until the next session is open. Its earlier end would count as a loss of the node.
        self._replaced: _ManagerConnection | None = None
        self._closing = False

    async def __aenter__(self) -> Self:
        await self._group.__aenter__()
        return self

    async def __aexit__(self, *failure: Any) -> None:
        self._closing = True
        self._close_connection()
        # All tasks are cancelled. An error of the code inside is raised by itself: the group would wrap it.
        is_error = isinstance(failure[1], Exception)
        await self._group.__aexit__(*((None, None, None) if is_error else failure))

    @property
    def manager(self) -> api.Peer | None:
        connection = self._connection
        return connection.peer if connection is not None and connection.has_session else None

    def send(self, message: Any, call: int) -> None:
        """Send a message of the agent, which gets all responses after its current step.

        A `SessionRequest` ends all open calls.

        Raises:
            KeyError: No method takes such a message. That is a fault of this program.
        """
        method = _METHODS[type(message)]
        if self._closing:
            return
        if isinstance(message, api.SessionRequest):
            try:
                self._connect()
            except api.SwarmlabError as error:
                asyncio.get_running_loop().call_soon(self._receive, error, call)
                return
        connection = self._connection
        if connection is None:
            asyncio.get_running_loop().call_soon(self._disconnected)
            return
        task = self._start_task(connection, self._call(connection, method, message, call), method.path)
        if isinstance(message, api.SessionRequest):
            connection.session_task = task

    async def change_attachment(self, request: api.AttachNetworkRequest | api.DetachNetworkRequest) -> Any:
        """Request or release an address for a container, beside the agent. Raises `SwarmlabError`."""
        connection, method = self._connection, _ATTACHMENT_METHODS[type(request)]
        if connection is None or not connection.has_session:
            raise api.Precondition("no manager answers this node")
        try:
            data = await connection.channel.unary_unary(method.path)(to_bytes(request), timeout=self._call_seconds)
        except grpc.aio.AioRpcError as error:
            known = from_status(error.code(), error.details() or "", error.trailing_metadata() or ())
            raise known or api.Precondition(f"no manager answers this node: {error.details()}") from error
        return _read(method.answer, data)

    def _connect(self) -> None:
        """Replace the connection by a new one.

        Raises:
            Precondition: No manager is known.
        """
        before = self._connection
        if before is not None and before.has_session and self._remotes.has(before.peer):
            peer, self._replaced, self._connection = before.peer, before, None
            for task in before.tasks:
                if task is not before.session_task:
                    task.cancel()
        else:
            self._close_connection()
            if before is not None:
                self._remotes.record_failure(before.peer)  # The agent has given up waiting for it.
            peer = self._remotes.select()
        self._connection = _ManagerConnection(peer, self._channels(peer.addr))

    def _close_connection(self) -> None:
        """Close the connection, and one that it was to replace, without a message to the agent."""
        self._close(self._replaced)
        self._close(self._connection)
        self._connection = self._replaced = None

    def _close(self, connection: _ManagerConnection | None) -> None:
        if connection is not None:
            for task in connection.tasks:
                task.cancel()
            # Open calls end by themselves; the agent does not wait for them.
            self._group.create_task(connection.channel.close(), name=f"close {connection.peer.addr}")

    def _start_task(self, connection: _ManagerConnection, call: Any, name: str) -> asyncio.Task[None]:
        task = self._group.create_task(call, name=name)
        connection.tasks.add(task)
        task.add_done_callback(connection.tasks.discard)
        return task

    async def _call(self, connection: _ManagerConnection, method: _Method, message: api.Value, call: int) -> None:
        """Make a call and pass its responses to the agent, or its failure. The end of a stream is one."""
        request = to_bytes(message)
        try:
            if not method.streams:
                data = await connection.channel.unary_unary(method.path)(request, timeout=self._call_seconds)
                answer = _read(method.answer, data)
                if connection is self._connection:
                    self._receive(answer, call)
                return
            async for answer in _read_stream(connection.channel.unary_stream(method.path)(request), method.answer):
                if connection is not self._connection:
                    continue
                if isinstance(answer, api.SessionMessage):
                    self._on_session(connection, answer)
                self._receive(answer, call)
            failure: Exception = api.Precondition(f"{method.path}: the manager ended the stream")
        except (grpc.aio.AioRpcError, api.SwarmlabError) as error:
            failure = error
        self._on_failure(connection, failure, method.path, call)

    def _on_session(self, connection: _ManagerConnection, message: api.SessionMessage) -> None:
        self._remotes.replace(weighted.peer for weighted in message.managers if weighted.peer is not None)
        if connection.has_session:
            return
        connection.has_session = True
        self._close(self._replaced)
        self._replaced = None
        if self._node_tasks is not None:
            publish = partial(_publish_logs, connection.channel, self._node_tasks)
            self._start_task(connection, self._run_optional(connection, LISTEN, publish), LISTEN)
        if self._watch_routes is not None:
            watch = partial(self._watch_routes, *_relay_calls(connection.channel, self._call_seconds))
            self._start_task(connection, self._run_optional(connection, _RELAY, watch), _RELAY)

    async def _run_optional(
        self, connection: _ManagerConnection, service: str, run: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        """Run calls of a service for the whole session. A manager without that service is no error."""
        try:
            await run()
            failure: Exception = api.Precondition(f"{service}: the manager ended the stream")
        except* (grpc.aio.AioRpcError, api.SwarmlabError) as group_error:
            failure = group_error
        while isinstance(failure, ExceptionGroup):
            failure = failure.exceptions[0]
        if isinstance(failure, grpc.aio.AioRpcError) and failure.code() is grpc.StatusCode.UNIMPLEMENTED:
            return
        self._on_failure(connection, failure, service, 0)

    def _on_failure(self, connection: _ManagerConnection, error: Exception, method: str, call: int) -> None:
        """Close the connection of a failed call, and report the error to the agent if it still uses that connection."""
        if connection is not self._connection:
            return
        known: Exception | None = error
        if isinstance(error, grpc.aio.AioRpcError):
            known = from_status(error.code(), error.details() or "", error.trailing_metadata() or ())
            _log.info(
                "call_failed manager=%s method=%s code=%s error=%s",
                connection.peer.addr,
                method,
                error.code().name,
                error.details(),
            )
            is_unreachable = error.code() is grpc.StatusCode.UNAVAILABLE and not connection.has_session
            if is_unreachable and self._unreached is not None:
                self._unreached(connection.peer)
        self._remotes.record_failure(connection.peer)
        self._close_connection()
        if known is not None and call:
            self._receive(known, call)
        else:
            self._disconnected()


async def _publish_logs(channel: grpc.aio.Channel, node_tasks: NodeLogSource) -> None:
    """Publish log lines when the manager requests them."""
    call = channel.unary_stream(LISTEN)(to_bytes(api.ListenSubscriptionsRequest()))
    async with asyncio.TaskGroup() as group:
        publisher = LogPublisher(channel, node_tasks, group)
        try:
            async for message in _read_stream(call, api.SubscriptionMessage):
                publisher.on_subscription(message)
        finally:
            publisher.close()


def _relay_calls(channel: grpc.aio.Channel, seconds: float) -> tuple[OpenRoutes, SendReport]:
    def open_routes() -> AsyncGenerator[api.RoutesMessage]:
        call = channel.unary_stream(f"{_RELAY}/WatchRoutes")(to_bytes(api.WatchRoutesRequest()))
        return _read_stream(call, api.RoutesMessage)

    async def send_report(report: api.ReportRoutesRequest) -> None:
        await channel.unary_unary(f"{_RELAY}/ReportRoutes")(to_bytes(report), timeout=seconds)

    return open_routes, send_report


async def _read_stream[V: api.Value](call: Any, kind: type[V]) -> AsyncGenerator[V]:
    """Yield the responses of a stream. The call ends with the iteration."""
    try:
        async for data in call:
            yield _read(kind, data)
    finally:
        call.cancel()


def _read[V: api.Value](kind: type[V], data: bytes) -> V:
    """Parse a response. An exception in grpc's own deserializer would look like a missing response.

    Raises:
        InvalidSpec: The bytes are not such a message.
    """
    return decode(kind, parser(codec(kind).message.DESCRIPTOR, repair=True)(data))
