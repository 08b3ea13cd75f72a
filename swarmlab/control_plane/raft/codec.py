"""Encodes messages and configuration changes as msgpack: by field name and without defaults, so fields can be added."""

import msgspec

from swarmlab.api.errors import InvalidSpec, StateError
from swarmlab.control_plane.raft.messages import ConfigChange, Message

_ENCODER = msgspec.msgpack.Encoder()
_MESSAGE = msgspec.msgpack.Decoder(Message)
_CHANGE = msgspec.msgpack.Decoder(ConfigChange)
#: Exceptions that msgspec raises for damaged bytes.
_DAMAGE = (msgspec.DecodeError, UnicodeDecodeError)


def encode_message(message: Message) -> bytes:
    """Encode a message."""
    return _ENCODER.encode(message)


def decode_message(data: bytes) -> Message:
    """Decode a message from another member. Raises `InvalidSpec` if the bytes are no message."""
    try:
        message = _MESSAGE.decode(data)
    except _DAMAGE as error:
        raise InvalidSpec(f"{len(data)} bytes of a peer are no raft message: {error}") from error
    for place, entry in enumerate(message.entries, message.index + 1):
        if entry.index != place:
            raise InvalidSpec(f"a peer's raft message has entry {entry.index} where {place} is wanted")
    return message


def encode_change(change: ConfigChange) -> bytes:
    """Encode a configuration change, as the data of its log entry."""
    return _ENCODER.encode(change)


def decode_change(data: bytes) -> ConfigChange:
    """Decode the configuration change in a log entry.

    Raises:
        StateError: The bytes are no change: the log is damaged, or a later version wrote it.
    """
    try:
        return _CHANGE.decode(data)
    except _DAMAGE as error:
        raise StateError(f"{len(data)} bytes of a log entry are no membership change: {error}") from error
