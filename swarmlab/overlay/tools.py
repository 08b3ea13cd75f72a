"""Runs the programs `nft` and `wg`, and reads long lists from netlink."""

import asyncio
import struct
import subprocess
from collections.abc import Callable
from typing import Any

from pyroute2.netlink import NLM_F_DUMP, NLM_F_MULTI, NLM_F_REQUEST, NLMSG_MIN_TYPE
from pyroute2.netlink.nlsocket import NetlinkRequest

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


async def dump(netlink: Any, request: Any, kind: int, on_message: Callable[[bytes], None]) -> None:
    """Request a list, and pass on the body of each message. It is not decoded, which would take most of the time."""
    # Without any message of a batch, pyroute2 would take the list for complete.
    passed = {"header": {"type": kind, "flags": NLM_F_MULTI}}

    def parse(data: bytes, offset: int, length: int) -> Any:
        [own_kind] = struct.unpack_from("H", data, offset + 4)
        if own_kind < NLMSG_MIN_TYPE:  # the end, or an error
            return netlink.marshal.parse_one_message(own_kind, 0, 0, data, offset, length)
        on_message(bytes(data[offset + _HEADER : offset + length]))
        return passed

    call = NetlinkRequest(netlink, request, msg_type=kind, msg_flags=NLM_F_REQUEST | NLM_F_DUMP, parser=parse)
    await call.send()
    async for _ in call.response():
        continue


def attributes(body: bytes, offset: int = 0) -> dict[int, bytes]:
    """Return {type: value} of the netlink attributes from `offset` on."""
    found = {}
    while offset + 4 <= len(body):
        length, kind = struct.unpack_from("HH", body, offset)
        found[kind & 0x3FFF] = body[offset + 4 : offset + length]
        offset += max(4, (length + 3) & ~3)
    return found
