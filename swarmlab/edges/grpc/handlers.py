"""Creates gRPC handlers from methods on messages: parsing, errors, and the end of streams at a stop."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import aclosing
from functools import cache, partial
from inspect import isasyncgenfunction, isawaitable
from typing import Any

import grpc
from google.protobuf.descriptor import Descriptor, MethodDescriptor, ServiceDescriptor
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from swarmlab import api
from swarmlab.api.wire import encode, fill
from swarmlab.edges.grpc.errors import Metadata, to_status
from swarmlab.edges.grpc.utf8_repair import repair_utf8

_log = logging.getLogger(__name__)

#: {name of a method: the function that handles it}. It takes the request message, or an iterator of them if the client
#: streams. It returns an `Answer` or an awaitable of one; a method that streams yields answers.
Methods = Mapping[str, Callable[[Any], Any]]
#: A response: its message; the value of that message, or of its only field; several values if the field is repeated;
#: None if the message is empty.
Answer = Message | api.Value | Iterable[api.Value] | None
Context = Any
#: The function that grpc calls, with a request or an iterator of requests and the context of the call.
Behaviour = Callable[[Any, Context], Any]
#: Parses a message.
Parse = Callable[[bytes], Any]
#: Values that are encoded before other work has its turn.
PIECE = 1000

#: Status of a stream that ends because the server stops.
_STOPPING = (grpc.StatusCode.UNAVAILABLE, "the server is stopping")


class StreamRegistry:
    """The open streams of a server. They have no end of their own, so a stop must end them."""

    def __init__(self) -> None:
        self._open: set[_StreamContext] = set()
        self._stopped = False

    def track(self, handler: grpc.GenericRpcHandler) -> grpc.GenericRpcHandler:
        """Return the handler with all its streams registered here. Unary calls are not."""

        def wrap(_: str, found: grpc.RpcMethodHandler) -> grpc.RpcMethodHandler:
            if not (found.request_streaming or found.response_streaming):
                return found
            return replace_behaviour(found, lambda behaviour: partial(self._serve, behaviour))

        return WrappedHandler(handler, wrap)

    def stop(self) -> None:
        """End all open streams as UNAVAILABLE and accept no new ones.

        If a response is being sent to a slow reader, the stream ends after it, or when grpc cancels the call.
        """
        self._stopped = True
        for stream in self._open:
            stream.stop()

    async def _serve(self, behaviour: Behaviour, request: Any, context: Context) -> Any:
        """Serve one stream until it ends or the server stops.

        grpc sends no status for a handler that is only cancelled: the client would wait until the server's stop
        timeout.
        """
        if self._stopped:
            await _end(context, *_STOPPING)
            return None
        stream = _StreamContext(context)
        try:
            async with stream.scope:
                self._open.add(stream)
                try:
                    if not isasyncgenfunction(behaviour):
                        return await behaviour(request, stream)
                    async with aclosing(behaviour(request, stream)) as answers:
                        async for answer in answers:
                            await stream.write(answer)
                finally:
                    self._open.discard(stream)
        except TimeoutError:
            if not stream.scope.expired():
                raise
            await _end(context, *_STOPPING)
        return None


class _StreamContext:
    """The context of a streaming call. A stop ends it between two responses.

    While a response is being sent, grpc accepts no status.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._stopped = False
        self._writing = 0
        #: The stop lets this timeout expire.
        self.scope = asyncio.timeout(None)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def stop(self) -> None:
        """End the stream as soon as no response is being sent."""
        self._stopped = True
        self._end_soon()

    async def write(self, answer: bytes) -> None:
        await self._wait_for_stop()
        self._writing += 1
        try:
            await self._context.write(answer)
        finally:
            self._writing -= 1
            if self._stopped:
                self._end_soon()

    async def abort(self, *status: Any) -> None:
        """End the stream with another status, which a later stop does not change."""
        await self._wait_for_stop()
        self._writing += 1
        await self._context.abort(*status)

    async def _wait_for_stop(self) -> None:
        """Wait forever after a stop: nothing may be sent between the stop and the final status."""
        if self._stopped:
            await asyncio.get_running_loop().create_future()

    def _end_soon(self) -> None:
        if not self._writing and not self.scope.expired():
            self.scope.reschedule(0)


class WrappedHandler(grpc.GenericRpcHandler):  # type: ignore[misc]  # grpc has no types
    """A handler whose methods `wrap` replaces, given their paths."""

    def __init__(
        self, inner: grpc.GenericRpcHandler, wrap: Callable[[str, grpc.RpcMethodHandler], grpc.RpcMethodHandler]
    ) -> None:
        self._inner = inner
        self._wrap = wrap

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        found = self._inner.service(details)
        return self._wrap(details.method, found) if found is not None else None


def replace_behaviour(handler: grpc.RpcMethodHandler, made: Callable[[Behaviour], Behaviour]) -> grpc.RpcMethodHandler:
    """Return the handler of a method with a new behaviour, which `made` creates from the old one."""
    name = _KINDS[bool(handler.request_streaming), bool(handler.response_streaming)]
    maker = getattr(grpc, f"{name}_rpc_method_handler")
    return maker(made(getattr(handler, name)), handler.request_deserializer, handler.response_serializer)


#: {(requests stream, responses stream): name in grpc}
_KINDS: Mapping[tuple[bool, bool], str] = {
    (False, False): "unary_unary",
    (False, True): "unary_stream",
    (True, False): "stream_unary",
    (True, True): "stream_stream",
}


def service_handler(
    service: ServiceDescriptor, *methods: Methods, repair: bool = False, whole: bool = True
) -> grpc.GenericRpcHandler:
    """Return the handler of a service. Texts that are not UTF-8 are rejected, unless `repair` is set.

    `whole`: all methods of the service are given. False: another handler has the others.

    Raises:
        TypeError: The methods do not match the service. That is a fault of this program.
    """
    given = {name: function for table in methods for name, function in table.items()}
    known = service.methods_by_name
    wrong = sorted(given.keys() ^ known.keys() if whole else given.keys() - known.keys())
    if wrong:
        raise TypeError(f"{service.full_name} has missing or wrong methods: {', '.join(wrong)}")
    handlers = {name: _method_handler(known[name], function, repair) for name, function in given.items()}
    return grpc.method_handlers_generic_handler(service.full_name, handlers)


def _method_handler(method: MethodDescriptor, function: Callable[[Any], Any], repair: bool) -> grpc.RpcMethodHandler:
    parse = parser(method.input_type, repair)

    async def parse_all(chunks: AsyncIterator[bytes]) -> AsyncIterator[Any]:
        async for chunk in chunks:
            yield parse(chunk)

    async def respond(data: Any, context: Context) -> bytes | None:
        try:
            answer = function(parse_all(data) if method.client_streaming else parse(data))
            response = await to_response(method.output_type, await answer if isawaitable(answer) else answer)
            return response.SerializeToString()
        except Exception as error:
            await abort(context, error)
            return None

    async def stream(data: bytes, context: Context) -> AsyncIterator[bytes]:
        try:
            async with aclosing(function(parse(data))) as answers:
                async for answer in answers:
                    yield (await to_response(method.output_type, answer)).SerializeToString()
        except Exception as error:
            await abort(context, error)

    make = getattr(grpc, f"{_KINDS[method.client_streaming, method.server_streaming]}_rpc_method_handler")
    return make(stream if method.server_streaming else respond)


async def to_response(kind: Descriptor, answer: Answer) -> Message:
    """Return the response message of that kind.

    A hundred thousand tasks take a second to encode, and heartbeats must be handled in between.
    """
    if isinstance(answer, Message):
        return answer
    message: Message = GetMessageClass(kind)()
    if answer is None:
        return message
    if isinstance(answer, api.Value) and type(answer).__name__ == kind.name:
        return encode(answer)
    field = getattr(message, kind.fields[0].name)
    if isinstance(answer, api.Value):
        fill(field, answer)
        return message
    for number, value in enumerate(answer, 1):
        fill(field.add(), value)
        if number % PIECE == 0:
            await asyncio.sleep(0)
    return message


@cache
def parser(kind: Descriptor, repair: bool = False) -> Parse:
    """Return a parser for messages of that kind. Texts that are not UTF-8 are rejected, unless `repair` is set.

    grpc could parse too, but its status for invalid bytes would be INTERNAL.

    Raises (when called):
        InvalidSpec: The bytes are not such a message.
    """
    cls = GetMessageClass(kind)

    def parse(data: bytes) -> Message:
        try:
            return cls.FromString(data)
        except DecodeError as error:
            # Go programs do not check the encoding of texts, and a task's error message may contain any bytes.
            repaired = repair_utf8(kind, data) if repair else data
            if repaired == data:
                raise api.InvalidSpec(f"{len(data)} bytes, wanted: a message {kind.full_name} ({error})") from error
        try:
            return cls.FromString(repaired)
        except DecodeError as error:
            raise api.InvalidSpec(f"{len(data)} bytes, wanted: a message {kind.full_name} ({error})") from error

    return parse


async def abort(context: Context, error: Exception) -> None:
    """End the call with the status of `error`."""
    if isinstance(error, grpc.aio.AbortError):
        raise error
    await _end(context, *to_status(error))


async def _end(context: Context, code: grpc.StatusCode, message: str, metadata: Metadata = ()) -> None:
    try:
        await context.abort(code, message, metadata)
    except grpc.aio.InternalError:
        # The connection is closed, or a response still waits for its reader.
        _log.debug("call_ended_unheard error=%s", message)
