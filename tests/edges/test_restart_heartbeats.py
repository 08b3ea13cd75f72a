"""The stopping node process sends the heartbeats of its restart until the second process does."""

import asyncio
from contextlib import nullcontext

import msgspec
import pytest
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.edges import restart_heartbeats
from swarmlab.edges.restart_heartbeats import StoppedNode, hand_over_heartbeats
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.framework.process.owned_process import Program

NODE = StoppedNode(Credentials(b"root", b"certificate", b"key"), ("m1:2377", "m2:2377"), "session")


@pytest.fixture
def inputs(monkeypatch):
    """The standard inputs of processes that never get through their imports."""
    sockets = []
    monkeypatch.setattr(Program, "start", lambda _, connection: sockets.append(connection.dup()))
    monkeypatch.setattr(restart_heartbeats, "channel", lambda *_: nullcontext())
    monkeypatch.setattr(restart_heartbeats, "import_module", lambda _: None)
    monkeypatch.setattr(restart_heartbeats, "_RETRY_SECONDS", 0)
    yield sockets
    for each in sockets:
        each.close()


def answer_after(monkeypatch, *errors):
    """Let the managers answer after these errors. Return a future of the request that they accept."""
    accepted, left = asyncio.get_running_loop().create_future(), list(errors)

    async def call(manager, address, method, request, *_):
        if left:
            raise left.pop(0)
        accepted.set_result(request)
        return api.HeartbeatResponse(api.HOUR)

    monkeypatch.setattr(restart_heartbeats, "call", call)
    return accepted


@pytest.mark.parametrize("errors", [(), (api.NotLeader(), api.StateError("away"), api.InvalidSpec("another session"))])
async def test_heartbeats_are_sent_until_the_process_closes_its_input(monkeypatch, tmp_path, inputs, errors):
    monkeypatch.setattr(restart_heartbeats, "HANDOVER_SECONDS", 2 * PATIENCE_SECONDS)
    accepted = answer_after(monkeypatch, *errors)
    stopping = asyncio.create_task(hand_over_heartbeats(NODE, tmp_path / "log"))
    assert await asyncio.wait_for(accepted, PATIENCE_SECONDS) == api.HeartbeatRequest("session", is_restarting=True)
    assert not stopping.done()
    with inputs[0] as connection, connection.makefile("rb") as file:
        assert msgspec.json.decode(file.read(), type=StoppedNode) == NODE
    await asyncio.wait_for(stopping, PATIENCE_SECONDS)


async def test_a_process_that_never_starts_does_not_hold_the_stop_for_ever(monkeypatch, tmp_path, inputs, caplog):
    monkeypatch.setattr(restart_heartbeats, "HANDOVER_SECONDS", 0.01)
    accepted = answer_after(monkeypatch)
    await hand_over_heartbeats(NODE, tmp_path / "log")
    assert (accepted.done(), "restart_heartbeats_late" in caplog.text) == (True, True)
