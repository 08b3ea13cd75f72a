"""The sockets of published ports, in the node process."""

import asyncio
import socket
from collections.abc import Mapping

import pytest
from relay_harness import route
from support.free_ports import free_port
from support.waiting import until

from swarmlab.own_cluster.relay import listeners


async def test_a_taken_port_is_tried_again_after_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each look at the processes of a machine takes some milliseconds."""
    looks = 0

    def scan_ports() -> Mapping[listeners.PortKey, list[int]]:
        nonlocal looks
        looks += 1
        return {}

    monkeypatch.setattr(listeners, "scan_ports", scan_ports)
    port = free_port()
    ports = listeners.PortListeners(["127.0.0.1"], lambda _: None, lambda: None)
    with socket.create_server(("127.0.0.1", port)) as holder:
        ports.apply([route(port)])
        running = asyncio.create_task(ports.run())
        await asyncio.sleep(0.6)
        assert 1 <= looks <= 6
        holder.close()
        await until(lambda: ports.sockets)
    running.cancel()
    ports.close()
