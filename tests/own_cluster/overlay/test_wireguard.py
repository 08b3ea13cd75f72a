"""The WireGuard device, in a network namespace of its own."""

import asyncio
import base64
import os
import subprocess
import sys
from pathlib import Path

import pytest
from pyroute2 import AsyncIPRoute

from swarmlab.own_cluster.overlay.programs import run_program
from swarmlab.own_cluster.overlay.wanted import WireGuardDevice
from swarmlab.own_cluster.overlay.wireguard import WireGuard
from swarmlab.studies.bench.engine_hosts import missing_for_engines

MISSING = missing_for_engines("wg", "wireguard-go")
A, B, C = (base64.b64encode(bytes([number]) * 32).decode() for number in (1, 2, 3))


@pytest.mark.live
@pytest.mark.skipif(bool(MISSING), reason=f"overlays need {MISSING}")
def test_the_device_keeps_its_socket_and_key_while_its_peers_change():
    """A new socket loses the packets that are on their way."""
    done = subprocess.run(["unshare", "--net", sys.executable, __file__], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


async def change_peers():
    name, seen = f"wg{os.getpid()}", set()
    async with AsyncIPRoute() as route:
        device = WireGuard(name, route)
        try:
            for keys in ((A, B), (A, B), (B, A), (B, C), ()):
                peers = dict(zip(("10.0.0.2", "10.0.0.3"), keys, strict=False))
                device.forget()
                await device.apply(WireGuardDevice("10.0.0.1", 5790, 1400, peers, frozenset()))
                _, *rows = map(str.split, (await run_program("wg", "show", name, "dump")).splitlines())
                assert {row[0]: row[2:4] for row in rows} == {k: [f"{a}:5790", f"{a}/32"] for a, k in peers.items()}
                while not (inodes := read_socket_inodes()):  # noqa: ASYNC110 - `wireguard-go` opens it a little later
                    await asyncio.sleep(0.05)
                seen.add((device.public_key, inodes))
        finally:
            await device.apply(None)
    assert [len(key) for key, _ in seen] == [len(A)], seen


def read_socket_inodes():
    return tuple(line.split()[9] for line in Path("/proc/net/udp").read_text().splitlines()[1:])


if __name__ == "__main__":
    asyncio.run(asyncio.wait_for(change_peers(), 100))
