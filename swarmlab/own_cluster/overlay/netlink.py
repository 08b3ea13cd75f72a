"""Reads from netlink: the devices, long lists, messages and errors."""

import asyncio
import os
import socket
import struct
from collections.abc import Callable, Iterator
from typing import Any

from pyroute2 import NetlinkError
from pyroute2.netlink import NLM_F_DUMP, NLM_F_REQUEST, NLMSG_MIN_TYPE

#: Time limit of each read.
_SECONDS = 30.0
#: Bytes of the header of a netlink message.
_HEADER = 16


def list_devices() -> dict[str, int]:
    """Return {name: index} of the devices of this machine."""
    return {name: index for index, name in socket.if_nameindex()}


def explain_error(error: NetlinkError | OSError) -> str:
    """Return the text of an error of the kernel."""
    return os.strerror(error.code) if isinstance(error, NetlinkError) else str(error.strerror or error)


async def dump(protocol: int, request: Any, kind: int, on_message: Callable[[bytes], None]) -> None:
    """Request a list from netlink, and pass on the body of each message, in a thread. Raises `OSError`.

    Lists have up to 100,000 entries. pyroute2 would decode each, and hold up names and changes for seconds.
    """
    request["header"].update(type=kind, flags=NLM_F_REQUEST | NLM_F_DUMP)
    request.encode()
    await asyncio.to_thread(_read_list, protocol, bytes(request.data), on_message)


def _read_list(protocol: int, request: bytes, on_message: Callable[[bytes], None]) -> None:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol) as netlink:
        netlink.settimeout(_SECONDS)
        netlink.send(request)
        while True:
            for kind, body in messages(netlink.recv(1 << 16)):
                if kind >= NLMSG_MIN_TYPE:
                    on_message(body)
                elif code := -struct.unpack_from("i", body)[0]:  # The end has a result, too.
                    raise OSError(code, os.strerror(code))
                else:
                    return


def messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield type and body of the netlink messages of a datagram."""
    offset = 0
    while offset + _HEADER <= len(data):
        length, kind = struct.unpack_from("IH", data, offset)
        yield kind, data[offset + _HEADER : offset + length]
        offset += max(_HEADER, (length + 3) & ~3)


def attributes(body: bytes, offset: int = 0) -> dict[int, bytes]:
    """Return {type: value} of the netlink attributes from `offset` on."""
    values = {}
    while offset + 4 <= len(body):
        length, kind = struct.unpack_from("HH", body, offset)
        values[kind & 0x3FFF] = body[offset + 4 : offset + length]
        offset += max(4, (length + 3) & ~3)
    return values
