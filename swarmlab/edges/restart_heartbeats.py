"""A short-lived process that sends the heartbeats of a node while its node process restarts.

A node process gets the same signal for an upgrade as for a shutdown of its machine. A longer deadline would therefore
delay the failover of every reboot. These heartbeats end with the machine and with its Engine, so the usual rule holds.

On a busy machine, the process needs many seconds to start. The stopping node process sends the heartbeats until then.
"""

import asyncio
import itertools
import logging
import os
import socket
import sys
from contextlib import suppress
from importlib import import_module
from pathlib import Path

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.edges.tls.ca_client import call
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.security_config import channel
from swarmlab.framework.process.owned_process import Program

_log = logging.getLogger(__name__)

#: Time for the next node process to open its session. The relay of published ports waits as long.
RESTART_SECONDS = 60.0
#: Longest delay of the stop while the process starts. The last heartbeat covers three periods more.
HANDOVER_SECONDS = 10.0
#: Timeout of a heartbeat, and the pause before the next manager is called.
_CALL_SECONDS, _RETRY_SECONDS = 3.0, 0.5


class StoppedNode(api.Value, frozen=True):
    """Input of the process. During an upgrade, the next version reads it."""

    credentials: Credentials
    #: host:port of each.
    managers: tuple[str, ...]
    session_id: str


async def hand_over_heartbeats(node: StoppedNode, log: Path) -> None:
    """Start the process, which outlives this one. Send the heartbeats until it has closed its input."""

    async def send_until_cancelled() -> None:
        while True:
            await send_heartbeats(node)
            # The node may still have a connection, of a session whose id it has not received.
            await asyncio.sleep(_RETRY_SECONDS)

    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    sending = asyncio.create_task(send_until_cancelled(), name="heartbeats of the stop")
    try:
        with theirs:
            _start_process(theirs, log)
        async with asyncio.timeout(HANDOVER_SECONDS):
            await loop.sock_sendall(ours, msgspec.json.encode(node))
            ours.shutdown(socket.SHUT_WR)
            await loop.sock_recv(ours, 1)
    except TimeoutError:
        _log.warning("restart_heartbeats_late seconds=%s", HANDOVER_SECONDS)
    except OSError as error:
        _log.warning("restart_heartbeats_missing error=%s", error)
    finally:
        ours.close()
        await cancel_and_wait(sending)


def _start_process(connection: socket.socket, log: Path) -> None:
    program = Program(("-m", __name__))
    try:
        program._replace(log=log).start(connection)
    except OSError:  # A full disk may refuse the log.
        program.start(connection)


async def send_heartbeats(node: StoppedNode) -> None:
    """Send heartbeats until a manager refuses one: the node has a new session, is down, or was removed.

    The first one is sent at once, without a check of the Engine.
    """
    request = api.HeartbeatRequest(node.session_id, is_restarting=True)
    for address in itertools.cycle(node.managers):
        try:
            async with channel(address, node.credentials.root, node.credentials) as manager:
                while True:
                    answer = await call(
                        manager, address, "Dispatcher/Heartbeat", request, api.HeartbeatResponse, _CALL_SECONDS
                    )
                    if request.lacks_engine:
                        return  # Only a node process finds out which containers have ended with it.
                    # The slow import is part of the pause.
                    loading = asyncio.to_thread(import_module, "swarmlab.edges.docker")
                    await asyncio.gather(asyncio.sleep(answer.period / api.SECOND), loading)
                    request = replace(request, lacks_engine=await _lacks_engine())
        except api.InvalidSpec, api.NotFound, api.Forbidden:
            return
        except api.SwarmlabError:  # This manager is away, or there is no leader.
            await asyncio.sleep(_RETRY_SECONDS)


async def _lacks_engine() -> bool:
    from swarmlab.edges.docker import check_engine

    try:
        await check_engine()  # One that hangs holds back the heartbeat.
    except api.ExecutorError:
        return True
    return False


def main() -> None:
    """Send the heartbeats of the node on the standard input."""
    node = msgspec.json.decode(sys.stdin.buffer.read(), type=StoppedNode)
    os.dup2(os.open(os.devnull, os.O_RDONLY), sys.stdin.fileno())  # The node process ends when its socket is closed.
    with suppress(TimeoutError):
        asyncio.run(asyncio.wait_for(send_heartbeats(node), RESTART_SECONDS))


if __name__ == "__main__":
    main()
