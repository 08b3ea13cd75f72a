"""Converts `SwarmlabError`s to gRPC statuses and back.

Several error classes share a status code, so the class name travels in the trailing metadata, as an `ErrorDetail`.
Other programs see only code and message. For an error without the detail, `CLASSES` gives the class.
"""

import logging
from collections.abc import Iterable
from typing import Any

from grpc import StatusCode as Code
from grpc.aio import AioRpcError

from swarmlab import api
from swarmlab.api.proto.lab_pb2 import ErrorDetail

_log = logging.getLogger(__name__)

#: Metadata key of the `ErrorDetail`.
DETAIL = "swarmlab-error-bin"
#: Longest encoded message in bytes. Each byte outside ASCII takes three, and the message must fit with the detail into
#: the 8 KiB of metadata that clients accept.
MESSAGE_BYTES = 6000

#: {class: status code}. A class that is not listed has the code of its nearest ancestor.
CODES: dict[type[api.SwarmlabError], Code] = {
    api.SwarmlabError: Code.UNKNOWN,
    api.InvalidSpec: Code.INVALID_ARGUMENT,
    api.NotFound: Code.NOT_FOUND,
    api.AlreadyExists: Code.ALREADY_EXISTS,
    api.NameConflict: Code.ALREADY_EXISTS,
    api.OutOfSequence: Code.ABORTED,
    api.Precondition: Code.FAILED_PRECONDITION,
    api.Forbidden: Code.PERMISSION_DENIED,
    api.Unsupported: Code.UNIMPLEMENTED,
    api.TooLarge: Code.RESOURCE_EXHAUSTED,
    api.NotLeader: Code.UNAVAILABLE,
    api.ProposalDropped: Code.UNAVAILABLE,
    api.ProposalUnknown: Code.DEADLINE_EXCEEDED,
    api.PluginError: Code.INTERNAL,
    api.UnknownPlugin: Code.INVALID_ARGUMENT,
    api.MetricUnavailable: Code.INTERNAL,
    api.ExecutorError: Code.INTERNAL,
    api.StateError: Code.INTERNAL,
    api.Locked: Code.FAILED_PRECONDITION,
}
#: {status code: class}, for errors without an `ErrorDetail`.
CLASSES: dict[Code, type[api.SwarmlabError]] = {
    Code.INVALID_ARGUMENT: api.InvalidSpec,
    Code.OUT_OF_RANGE: api.InvalidSpec,
    Code.NOT_FOUND: api.NotFound,
    Code.ALREADY_EXISTS: api.AlreadyExists,
    Code.ABORTED: api.OutOfSequence,
    Code.FAILED_PRECONDITION: api.Precondition,
    Code.PERMISSION_DENIED: api.Forbidden,
    Code.UNAUTHENTICATED: api.Forbidden,
    Code.UNIMPLEMENTED: api.Unsupported,
    Code.RESOURCE_EXHAUSTED: api.TooLarge,
}
_CLASSES_BY_NAME = {cls.__name__: cls for cls in CODES}
#: Text of a stock manager's error for a stale version, which has no code of its own.
_STALE = "update out of sequence"

Metadata = tuple[tuple[str, bytes], ...]


def to_status(error: BaseException) -> tuple[Code, str, Metadata]:
    """Return code, message and metadata for `error`.

    Any other exception is a fault of this program: the client receives INTERNAL, the log the traceback.
    """
    if isinstance(error, ExceptionGroup):
        error = api.single_exception(error)
    if not isinstance(error, api.SwarmlabError):
        _log.error("request_failed error=%r", error, exc_info=error)
        return Code.INTERNAL, _truncate(f"internal error: {type(error).__name__}: {error}"), ()
    kind = next(cls for cls in type(error).__mro__ if cls in CODES)
    detail = ErrorDetail(kind=kind.__name__)
    match error:
        case api.NotLeader():
            detail.hint = error.hint
        case api.PluginError():
            detail.plugin, detail.hook = error.plugin, error.hook
            if isinstance(error, api.UnknownPlugin):
                detail.near.extend(error.near)
        case api.ExecutorError():
            detail.temporary = error.temporary
            if error.exit_code is not None:
                detail.exit_code.value = error.exit_code
    return CODES[kind], _truncate(str(error)), ((DETAIL, detail.SerializeToString()),)


def from_status(code: Code, message: str, metadata: Iterable[tuple[str, Any]]) -> api.SwarmlabError | None:
    """Return the error for a status, or None if the code describes the call and not the request."""
    for key, value in metadata:
        if key == DETAIL:
            detail = ErrorDetail.FromString(value)
            if detail.kind in _CLASSES_BY_NAME:
                return _create_error(_CLASSES_BY_NAME[detail.kind], message, detail)
    if code is Code.UNKNOWN:
        return api.OutOfSequence(message) if _STALE in message else api.SwarmlabError(message)
    if code in (Code.INTERNAL, Code.DATA_LOSS):
        return api.SwarmlabError(message)
    return CLASSES[code](message) if code in CLASSES else None


def error_from_call(error: AioRpcError, method: str) -> api.SwarmlabError:
    """Return the error for a failed call: rejected, not delivered, or without a response.

    If the request may have been executed all the same, it is `ProposalUnknown`.
    """
    code, message = error.code(), error.details() or ""
    known = from_status(code, message, error.trailing_metadata() or ())
    if known is not None:
        return known
    if code is Code.UNAVAILABLE and "failed to connect" in message:
        return api.StateError(f"{method}: {message}")
    return api.ProposalUnknown(f"{method}: {code.name}: {message}")


def _truncate(message: str) -> str:
    """Return as much of `message` as clients accept. Lone surrogates become question marks."""
    message = message.encode(errors="replace").decode()
    size = 0
    for position, letter in enumerate(message):
        size += 1 if " " <= letter <= "~" and letter != "%" else 3 * len(letter.encode())
        if size > MESSAGE_BYTES:
            return f"{message[: max(0, position - 3)]}..."
    return message


def _create_error(cls: type[api.SwarmlabError], message: str, detail: ErrorDetail) -> api.SwarmlabError:
    """Create an error of that class with that message, without its constructor."""
    error = cls.__new__(cls)
    error.args = (message,)
    match error:
        case api.NotLeader():
            error.hint = detail.hint
        case api.PluginError():
            error.plugin, error.hook = detail.plugin, detail.hook
            origin = f"{error.plugin}: {error.hook}: " if error.hook else f"{error.plugin}: "
            error.message = message.removeprefix(origin)
            if isinstance(error, api.UnknownPlugin):
                error.near = tuple(detail.near)
        case api.ExecutorError():
            error.temporary = detail.temporary
            error.exit_code = detail.exit_code.value if detail.HasField("exit_code") else None
    return error
