"""Clients of the event `streams` of `bench requests --hosts`, in a process of their own.

`stream_client.py downloads HOST:PORT NUMBER CRC32`, `slow HOST:PORT BYTES`, or `lasting HOST:PORT SECONDS`

The owner gets the result as JSON. A transfer that breaks is not whole.
"""

import asyncio
import json
import math
import os
import sys
import time
import zlib
from collections.abc import Awaitable

import aiohttp

from swarmlab.framework.process.message_socket import MessageSocket, connect_owner

#: Names of the files on the web server.
SMALL_FILE, LARGE_FILE = "small", "large"
#: The slow reader takes nothing for so long, after each tenth of its file.
_PAUSE_SECONDS = 1.0
_MESSAGE_BYTES = 64 * 1024


async def download(session: aiohttp.ClientSession, checksum: int) -> bool:
    """Return whether the small file arrives with this checksum."""
    received = 0
    async with session.get(f"/{SMALL_FILE}") as response:
        async for data in response.content.iter_any():
            received = zlib.crc32(data, received)
    return received == checksum


async def read_slowly(session: aiohttp.ClientSession, size: int) -> bool:
    """Return whether the large file arrives with this size."""
    received = pauses = 0
    async with session.get(f"/{LARGE_FILE}") as response:
        async for data in response.content.iter_any():
            if 10 * received >= pauses * size:
                pauses += 1
                await asyncio.sleep(_PAUSE_SECONDS)
            received += len(data)
    return received == size


async def use_websocket(session: aiohttp.ClientSession, seconds: int) -> bool:
    """Return whether each message comes back, one each second."""
    async with session.ws_connect("/echo") as socket:
        for _ in range(seconds):
            message = os.urandom(_MESSAGE_BYTES)
            await socket.send_bytes(message)
            if (await socket.receive()).data != message:
                return False
            await asyncio.sleep(1.0)
    return True


async def receive_events(session: aiohttp.ClientSession, seconds: int) -> bool:
    """Return whether all events arrive in their order, and the first one long before the last."""
    async with session.get("/events", params={"count": seconds}) as response:
        first = await response.content.readuntil(b"\n\n")
        since = time.monotonic()
        received = (first + await response.content.read()).decode()
    return received == "".join(f"data: {n}\n\n" for n in range(seconds)) and time.monotonic() - since > seconds / 2


async def poll(session: aiohttp.ClientSession, seconds: int) -> bool:
    """Return whether an answer arrives after so long a silence."""
    async with session.get("/poll", params={"seconds": seconds}) as response:
        return await response.text() == "ok"


async def is_whole(transfer: Awaitable[bool]) -> bool:
    """Return the result of a transfer; False if it breaks."""
    try:
        return await transfer
    except (aiohttp.ClientError, OSError) as error:
        print(f"a transfer broke: {error!r}", file=sys.stderr)  # noqa: T201
        return False


async def run_clients(kind: str, address: str, *arguments: str) -> dict[str, float]:
    """Return the result of the clients of a kind."""
    start = time.monotonic()
    async with aiohttp.ClientSession(f"http://{address}", timeout=aiohttp.ClientTimeout(total=None)) as session:
        if kind == "lasting":
            transfers = {"websocket": use_websocket, "events": receive_events, "long_poll": poll}
            seconds = math.ceil(float(arguments[0]))
            results = await asyncio.gather(*(is_whole(transfer(session, seconds)) for transfer in transfers.values()))
            return dict(zip(transfers, results, strict=True))
        if kind == "slow":
            results = [await is_whole(read_slowly(session, int(arguments[0])))]
        else:
            results = [await is_whole(download(session, int(arguments[1]))) for _ in range(int(arguments[0]))]
    return {"whole": sum(results), "broken": results.count(False), "seconds": time.monotonic() - start}


if __name__ == "__main__":
    MessageSocket(connect_owner()).send(json.dumps(asyncio.run(run_clients(*sys.argv[1:]))).encode())
