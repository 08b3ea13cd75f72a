"""Codec between values and protobuf messages.

Fields are matched by name. All messages follow the same rules:

* a field of the type `X | None` is absent if it is None. Otherwise it is present, even if empty;
* for a field whose default is a value of a class, absent and empty mean the same;
* members of a oneof are separate fields, of which at most one is not None;
* instants and durations are integer nanoseconds, wrapped numbers are plain numbers;
* unknown fields are dropped, unknown enum numbers are kept.

Values that do not fit a message, and bytes that are not a message, raise `InvalidSpec`. A 32-bit float is decoded to
the shortest decimal that rounds to it, so a round trip returns an equal value.

The reader and the writer of a class are generated as source text and compiled once, as `dataclasses` does, since that
is faster than a loop over a table of fields.
"""

from collections.abc import Callable
from functools import cache
from importlib import import_module

from google.protobuf.any_pb2 import Any as AnyMessage
from google.protobuf.descriptor import Descriptor
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from swarmlab.api.codec_generator import Read, Write, generate_codec
from swarmlab.api.errors import InvalidSpec
from swarmlab.api.value import AnyValue, Value

#: Modules of the messages that have classes.
_FILES = [
    import_module(f"swarmlab.api.proto.{name}_pb2")
    for name in (
        *("ca", "control", "daemon", "dispatcher", "health", "lab", "logbroker"),
        *("objects", "relay", "resource", "specs", "types", "watch"),
    )
]
#: {class: message} for nested messages. All other messages have the name of their class.
NESTED = {
    "AppArmorOpts": "Privileges.AppArmorOpts",
    "BindOptions": "Mount.BindOptions",
    "BlockVolume": "VolumeAccessMode.BlockVolume",
    "CredentialSpec": "Privileges.CredentialSpec",
    "DNSConfig": "ContainerSpec.DNSConfig",
    "MountVolume": "VolumeAccessMode.MountVolume",
    "PullOptions": "ContainerSpec.PullOptions",
    "RoleAdmissionPolicy": "AcceptancePolicy.RoleAdmissionPolicy",
    "RoleAdmissionSecret": "AcceptancePolicy.RoleAdmissionPolicy.Secret",
    "SELinuxContext": "Privileges.SELinuxContext",
    "SeccompOpts": "Privileges.SeccompOpts",
    "ServiceStatus": "ListServiceStatusesResponse.ServiceStatus",
    "TaskStatusUpdate": "UpdateTaskStatusRequest.TaskStatusUpdate",
    "TmpfsOptions": "Mount.TmpfsOptions",
    "Ulimit": "ContainerSpec.Ulimit",
    "VirtualIP": "Endpoint.VirtualIP",
    "VolumeOptions": "Mount.VolumeOptions",
    "VolumeStatusUpdate": "UpdateVolumeStatusRequest.VolumeStatusUpdate",
    "WatchEntry": "WatchRequest.WatchEntry",
}


class Codec[V: Value]:
    """Codec between one class and one message type."""

    def __init__(self, cls: type[V], descriptor: Descriptor) -> None:
        self.cls = cls
        self.message = GetMessageClass(descriptor)
        #: Fills an empty message.
        self.write: Callable[[V, Message], None]
        self.read: Callable[[Message], V]
        self.write, self.read = generate_codec(cls, descriptor, _link)


@cache
def codec[V: Value](cls: type[V], descriptor: Descriptor | None = None) -> Codec[V]:
    """The codec of a class, with the message of its name unless another is given.

    Raises:
        TypeError: Class and message do not have the same fields. That is a fault of this program.
    """
    return Codec(cls, descriptor or _descriptor(cls))


def encode(value: Value) -> Message:
    """Convert a value into its message.

    Raises:
        InvalidSpec: The value does not fit: a number out of range, a text that is not Unicode, or two members of a
            oneof.
    """
    message = codec(type(value)).message()
    fill(message, value)
    return message


def fill(message: Message, value: Value) -> None:
    """Write a value into an empty message, which may be a field of another one and is then present.

    Raises:
        InvalidSpec: As `encode`.
    """
    message.SetInParent()
    try:
        codec(type(value), message.DESCRIPTOR).write(value, message)
    except (ValueError, TypeError, OverflowError) as error:
        raise InvalidSpec(f"{type(value).__name__} cannot be sent: {error}") from error


def decode[V: Value](cls: type[V], message: Message) -> V:
    """Convert a message into a value."""
    value: V = codec(cls, message.DESCRIPTOR).read(message)
    return value


def to_bytes(value: Value) -> bytes:
    """Encode a value as bytes of its message."""
    return encode(value).SerializeToString()


def from_bytes[V: Value](cls: type[V], data: bytes) -> V:
    """Decode a value from the bytes of its message. Raises `InvalidSpec` if the bytes are not such a message."""
    made = codec(cls)
    try:
        message = made.message.FromString(data)
    except DecodeError as error:
        raise InvalidSpec(
            f"{len(data)} bytes, wanted: a message {made.message.DESCRIPTOR.full_name} ({error})"
        ) from error
    value: V = made.read(message)
    return value


def _link(cls: type[Value], descriptor: Descriptor) -> tuple[Write, Read]:
    made = codec(cls, descriptor)
    return made.write, made.read


def _descriptor(cls: type[Value]) -> Descriptor:
    if cls is AnyValue:
        return AnyMessage.DESCRIPTOR
    first, *rest = NESTED.get(cls.__name__, cls.__name__).split(".")
    for file in _FILES:
        descriptor = file.DESCRIPTOR.message_types_by_name.get(first)
        if descriptor is not None:
            for name in rest:
                descriptor = descriptor.nested_types_by_name[name]
            return descriptor  # type: ignore[no-any-return]  # generated modules are not typed
    raise TypeError(f"no message is named like the class {cls.__name__}")
