"""Connects gRPC calls of nodes to the components of a manager.

Components know addresses and call numbers; gRPC knows coroutines. Each call gets a number. Its messages go to the
manager with the caller's address; a message to that address and number is the response, or one of a stream. An
exception ends the call with its error, None ends a stream.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

from swarmlab import api

#: Longest queue of a stream with a slow reader. The stream then ends.
MAX_QUEUED_MESSAGES = 1000
#: Queue length at which those who publish log lines to the stream must wait.
THROTTLE_MESSAGES = 20


class _UnaryCall:
    """A call with one response."""

    def __init__(self, sender: str) -> None:
        self.sender = sender
        self.answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    def deliver(self, message: Any) -> None:
        if self.answer.done():
            return
        if isinstance(message, BaseException):
            self.answer.set_exception(message)
        else:
            self.answer.set_result(message)


class _StreamingCall:
    """A call with a stream of responses."""

    def __init__(self, sender: str) -> None:
        self.sender = sender
        #: Responses, and at the end None or an error.
        self._queue: asyncio.Queue[Any] = asyncio.Queue()
        self._ended = False
        #: Set while the queue is short.
        self.writable = asyncio.Event()
        self.writable.set()

    def deliver(self, message: Any) -> None:
        if self._ended:
            return
        self._ended = message is None or isinstance(message, BaseException)
        if not self._ended and self._queue.qsize() >= MAX_QUEUED_MESSAGES:
            self._ended = True
            message = api.OutOfSequence(
                f"{self.sender} reads too slowly: {MAX_QUEUED_MESSAGES} messages wait, wanted: a new call"
            )
        self._queue.put_nowait(message)
        if self._queue.qsize() > THROTTLE_MESSAGES:
            self.writable.clear()

    async def messages(self) -> AsyncGenerator[Any]:
        """Yield the responses until the call ends. Earlier responses come before an error."""
        try:
            while (message := await self._queue.get()) is not None:
                if isinstance(message, BaseException):
                    raise message
                yield message
                if self._queue.qsize() <= THROTTLE_MESSAGES:
                    self.writable.set()
        finally:
            self._ended = True
            self.writable.set()


_OpenCall = _UnaryCall | _StreamingCall


class CallRouter:
    """The open calls of one manager.

    Args:
        receive: Passes a message to the manager: (address of the caller, message, number of the call).
        disconnected: Called with the address of a caller whose connection has ended.
    """

    def __init__(self, receive: Callable[[str, Any, int], None], disconnected: Callable[[str], None]) -> None:
        self._receive = receive
        self._disconnected = disconnected
        self._calls: dict[int, _OpenCall] = {}
        self._last = 0
        #: {node: (address of its newest session, what tells this one from earlier ones)}
        self._sessions: dict[str, tuple[str, object]] = {}
        #: Streams that received a message during the current `receive`.
        self._delivered_to: set[_StreamingCall] = set()

    def __len__(self) -> int:
        return len(self._calls)

    def send(self, to: str, message: Any, call: int) -> None:
        """Deliver a manager's response. A response to a call that has ended is dropped."""
        open_call = self._calls.get(call)
        if open_call is None or open_call.sender != to:
            return
        if isinstance(open_call, _StreamingCall):
            self._delivered_to.add(open_call)
        open_call.deliver(message)

    def address_of(self, node_id: api.NodeId) -> str:
        """Return the address of a node with a session, without its port; "" if it has none."""
        return self._sessions.get(node_id, ("", None))[0]

    def abort_all(self, error: api.SwarmlabError) -> None:
        """End every open call with `error`: this manager stops, or no longer leads."""
        for open_call in tuple(self._calls.values()):
            open_call.deliver(error)

    async def call(self, sender: str, message: api.Value) -> Any:
        """Send `message` to the manager and return its response. Raises the manager's error."""
        open_call = _UnaryCall(sender)
        number = self._open(open_call)
        try:
            self._post(sender, message, number)
            return await open_call.answer
        finally:
            del self._calls[number]

    async def stream(self, sender: str, message: api.Value) -> AsyncGenerator[Any]:
        """Send `message` and yield the responses until the manager ends the call. Raises its error."""
        stream = _StreamingCall(sender)
        number = self._open(stream)
        try:
            self._post(sender, message, number)
            async with aclosing(stream.messages()) as messages:
                async for answer in messages:
                    yield answer
        finally:
            del self._calls[number]

    async def session(self, node_id: api.NodeId, address: str, request: api.SessionRequest) -> AsyncGenerator[Any]:
        """Yield the session messages of a node. Their end is a disconnect, unless the node has a newer session."""
        session = self._sessions[node_id] = address, object()
        try:
            async with aclosing(self.stream(node_id, request)) as answers:
                async for answer in answers:
                    yield answer
        finally:
            if self._sessions.get(node_id) is session:
                del self._sessions[node_id]
                self._disconnected(node_id)

    async def logs(
        self, selector: api.LogSelector, options: api.LogSubscriptionOptions
    ) -> AsyncGenerator[api.SubscribeLogsMessage]:
        """Yield the selected log lines of tasks on any node, as many at once as a node sends.

        The client's address exists only during the call.

        Raises:
            InvalidSpec: The selector is empty, or a stream is unknown.
            NotFound: An object of the selector does not exist.
            Precondition: At the end, if lines are missing; the message says which and why.
        """
        client = f"client/{self._last + 1}"
        try:
            async with aclosing(self.stream(client, api.SubscribeLogsRequest(selector, options))) as answers:
                async for answer in answers:
                    assert isinstance(answer, api.SubscribeLogsMessage), f"{answer!r} is not a response with log lines"
                    yield answer
        finally:
            self._disconnected(client)

    async def publish(self, node_id: api.NodeId, messages: AsyncIterator[api.PublishLogsMessage]) -> Any:
        """Pass the log lines of a node to the manager, as fast as their readers read. Return the final response.

        If the node's stream ends without a closing message, one is sent on its behalf.
        """
        open_call = _UnaryCall(node_id)
        number = self._open(open_call)
        subscription, closed = "", False
        try:
            async for message in messages:
                subscription = subscription or message.subscription_id
                closed = closed or message.close
                for stream in self._post(node_id, message, number):
                    await stream.writable.wait()
                if open_call.answer.done():
                    break
            if not closed and not open_call.answer.done():
                closed = True
                self._post(node_id, api.PublishLogsMessage(subscription_id=subscription, close=True), number)
            return await open_call.answer
        finally:
            if subscription and not closed and not open_call.answer.done():
                self._post(node_id, api.PublishLogsMessage(subscription_id=subscription, close=True), number)
            del self._calls[number]

    def _open(self, open_call: _OpenCall) -> int:
        self._last += 1
        self._calls[self._last] = open_call
        return self._last

    def _post(self, sender: str, message: Any, number: int) -> tuple[_StreamingCall, ...]:
        """Pass a message to the manager. Return the streams that received something from it."""
        self._delivered_to.clear()
        self._receive(sender, message, number)
        streams = tuple(self._delivered_to)
        self._delivered_to.clear()
        return streams
