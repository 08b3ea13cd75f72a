"""Runs the programs `nft` and `wg`, and reads long lists from netlink."""

import asyncio
import os
import socket
import struct
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

from pyroute2.netlink import NLM_F_DUMP, NLM_F_REQUEST, NLMSG_MIN_TYPE

from swarmlab import api
from swarmlab.overlay.host import find_program

#: Time limit of a program.
_SECONDS = 30.0
#: Bytes of the header of a netlink message.
_HEADER = 16


async def run_program(name: str, *words: str, text: str = "") -> str:
    """Return the output of a program that gets `text` as its input. Raises `StateError` with its first error."""
    path = find_program(name)
    if not path:
        raise api.StateError(f"{name} is not installed")
    try:
        done = await asyncio.to_thread(
            subprocess.run, [path, *words], input=text, capture_output=True, text=True, timeout=_SECONDS
        )
    except subprocess.TimeoutExpired:
        raise api.StateError(f"{name} has not ended after {_SECONDS:g} s") from None
    except OSError as error:
        raise api.StateError(f"{name} cannot be started: {error.strerror}") from error
    if done.returncode != 0:
        raise api.StateError(f"{name}: {' '.join(done.stderr.splitlines()[:2])[:300] or done.returncode}")
    return done.stdout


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
    found = {}
    while offset + 4 <= len(body):
        length, kind = struct.unpack_from("HH", body, offset)
        found[kind & 0x3FFF] = body[offset + 4 : offset + length]
        offset += max(4, (length + 3) & ~3)
    return found
