"""Clients that wait at a published port while its service has no task."""

import asyncio
from types import SimpleNamespace

from support.waiting import until

from swarmlab import api
from swarmlab.own_cluster.relay import published_port
from swarmlab.own_cluster.relay.published_port import PublishedPort


async def test_a_new_task_that_does_not_listen_yet_is_tried_again(monkeypatch):
    monkeypatch.setattr(published_port, "WAIT_SECONDS", 3600)
    attempts = []

    def refuse(route, backend, on_connected):
        attempts.append(backend)
        on_connected(None)

    poller = SimpleNamespace(defer=asyncio.get_running_loop().call_soon)
    key = api.PortProtocol.TCP, 8000, api.ServiceId("web")
    port = PublishedPort(api.Route(*key), poller, SimpleNamespace(connect=refuse), lambda _: None, lambda: None)
    port.serve(SimpleNamespace(is_closed=False, refuse=lambda: None))
    port.change(api.Route(*key, (api.RouteBackend(api.TaskId("a"), api.NodeId("n"), "127.0.0.1:1"),)))
    try:
        await until(lambda: len(attempts) > 1)
    finally:
        port.close()
