"""A short-lived process that sends the heartbeats of a node while its node process restarts.

A node process gets the same signal for an upgrade as for a shutdown of its machine. A longer deadline would therefore
delay the failover of every reboot. These heartbeats end with the machine and with its Engine, so the usual rule holds.
"""

import asyncio
import itertools
import logging
import socket
import sys
from contextlib import suppress
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.edges.tls.ca_client import call
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.security_config import channel
from swarmlab.framework.process.owned_process import Program

_log = logging.getLogger(__name__)

#: Time for the next node process to open its session. The relay of published ports waits as long.
RESTART_SECONDS = 60.0
#: Timeout of a heartbeat, and the pause before the next manager is called.
_CALL_SECONDS, _RETRY_SECONDS = 3.0, 0.5


class StoppedNode(api.Value, frozen=True):
    """Input of the process. During an upgrade, the next version reads it."""

    credentials: Credentials
    #: host:port of each.
    managers: tuple[str, ...]
    session_id: str


def start_heartbeats(node: StoppedNode, log: Path) -> None:
    """Start the process, which outlives this one."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        try:
            Program(("-m", __name__), log=log).start(theirs)
            ours.sendall(msgspec.json.encode(node))
        except OSError as error:
            _log.warning("restart_heartbeats_missing error=%s", error)


async def send_heartbeats(node: StoppedNode) -> None:
    """Send heartbeats until a manager refuses one: the node has a new session, is down, or was removed."""
    for address in itertools.cycle(node.managers):
        try:
            async with channel(address, node.credentials.root, node.credentials) as manager:
                while True:
                    request = api.HeartbeatRequest(
                        node.session_id, lacks_engine=await _lacks_engine(), is_restarting=True
                    )
                    answer = await call(
                        manager, address, "Dispatcher/Heartbeat", request, api.HeartbeatResponse, _CALL_SECONDS
                    )
                    if request.lacks_engine:
                        return  # Only a node process finds out which containers have ended with it.
                    await asyncio.sleep(answer.period / api.SECOND)
        except (api.InvalidSpec, api.NotFound, api.Forbidden):
            return
        except api.SwarmlabError:  # This manager is away, or there is no leader.
            await asyncio.sleep(_RETRY_SECONDS)


async def _lacks_engine() -> bool:
    from swarmlab.edges.docker import check_engine  # A slow import.

    try:
        await check_engine()  # One that hangs holds back the heartbeat.
    except api.ExecutorError:
        return True
    return False


def main() -> None:
    """Send the heartbeats of the node on the standard input."""
    node = msgspec.json.decode(sys.stdin.buffer.read(), type=StoppedNode)
    with suppress(TimeoutError):
        asyncio.run(asyncio.wait_for(send_heartbeats(node), RESTART_SECONDS))


if __name__ == "__main__":
    main()
