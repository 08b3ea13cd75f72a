"""gRPC calls over a unix socket, with timeouts and the error classes that the server raised."""

from collections.abc import AsyncGenerator, Sequence
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from swarmlab import api
from swarmlab.edges.grpc.channel_options import COMMON_OPTIONS
from swarmlab.edges.grpc.errors import error_from_call, from_status
from swarmlab.edges.grpc.sockets import address, check_length, check_owner, is_alive

#: Metadata of a call.
Metadata = Sequence[tuple[str, str]]
#: Largest response in bytes; one with 100,000 tasks is much smaller.
MAX_ANSWER_BYTES = 1 << 30

_OPTIONS = (
    *COMMON_OPTIONS,
    ("grpc.max_receive_message_length", MAX_ANSWER_BYTES),
    ("grpc.max_metadata_size", 64 * 1024),
    ("grpc.max_reconnect_backoff_ms", 1000),
)


async def call_server(
    channel: grpc.aio.Channel,
    service: ServiceDescriptor,
    method: str,
    request: Message,
    seconds: float,
    metadata: Metadata = (),
) -> Any:
    """Call a method and return its response.

    Raises:
        The error of the server; `StateError` if none was reached, `ProposalUnknown` if it did not respond.
    """
    try:
        return await _method(channel.unary_unary, service, method)(request, timeout=seconds, metadata=metadata)
    except grpc.aio.AioRpcError as error:
        raise error_from_call(error, method) from error


class RpcClient:
    """A channel to the server at a socket.

    Raises on opening:
        StateError: No server responds; the message says what to do.
    """

    def __init__(self, path: Path, timeout: float) -> None:
        self.path = path
        self._timeout = timeout
        self._channel: grpc.aio.Channel | None = None

    def open(self) -> None:
        check_length(self.path)
        check_owner(self.path)
        if not is_alive(self.path):
            raise self._unreachable_error()
        self._channel = grpc.aio.insecure_channel(address(self.path), options=_OPTIONS)

    async def close(self) -> None:
        if self._channel is not None:
            await self._channel.close()
            self._channel = None

    async def unary(self, service: ServiceDescriptor, method: str, request: Message, *, changes: bool) -> Any:
        """Return the response. `changes`: the request changes something, so a missing response is `ProposalUnknown`."""
        call = _method(self._open_channel().unary_unary, service, method)
        try:
            return await call(request, timeout=self._timeout)
        except grpc.aio.AioRpcError as error:
            raise self._error(error, method, changes) from error

    async def stream(self, service: ServiceDescriptor, method: str, request: Message) -> AsyncGenerator[Any]:
        """Yield the responses. Closing the iterator ends the call."""
        call = _method(self._open_channel().unary_stream, service, method)(request)
        try:
            async for message in call:
                yield message
        except grpc.aio.AioRpcError as error:
            raise self._error(error, method, False) from error
        finally:
            call.cancel()

    def _open_channel(self) -> grpc.aio.Channel:
        if self._channel is None:
            raise api.StateError(f"the client of {self.path} is not open")
        return self._channel

    def _error(self, error: grpc.aio.AioRpcError, method: str, changes: bool) -> Exception:
        code, message = error.code(), error.details() or ""
        known = from_status(code, message, error.trailing_metadata() or ())
        if known is not None:
            return known
        if code is grpc.StatusCode.DEADLINE_EXCEEDED:
            return _no_response_error(f"{method}: no answer within {self._timeout:g} s from {self.path}", changes)
        if code is grpc.StatusCode.UNAVAILABLE and "failed to connect" in message:
            # The request was not sent, so it was not executed.
            return api.StateError(f"{method}: {message}") if is_alive(self.path) else self._unreachable_error()
        return _no_response_error(
            f"{method}: lost the connection to the server at {self.path} ({code.name}: {message})", changes
        )

    def _unreachable_error(self) -> api.StateError:
        reason = "the process that created it has ended" if self.path.exists() else "it does not exist"
        return api.StateError(
            f"no cluster answers at the socket {self.path}: {reason}; start one with `swarmlab --strategy=NAME`, "
            "or name the socket of a running one. If it was `swarmlab attach`, start that again"
        )


def _no_response_error(what: str, changes: bool) -> Exception:
    if changes:
        return api.ProposalUnknown(f"{what}; the request may have been executed: check before you repeat it")
    return api.StateError(what)


def _method(opened: Any, service: ServiceDescriptor, method: str) -> Any:
    """Return the method of a channel that calls `method`. It takes and returns messages."""
    types = service.methods_by_name[method]
    return opened(
        f"/{service.full_name}/{method}",
        request_serializer=GetMessageClass(types.input_type).SerializeToString,
        response_deserializer=GetMessageClass(types.output_type).FromString,
    )
