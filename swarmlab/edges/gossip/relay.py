"""TCP relay between the gossip ports of engines."""

import asyncio
import ipaddress
import logging
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Self

from swarmlab import api
from swarmlab.edges.loop_driver import begin_serving, cancel_and_wait
from swarmlab.framework.store import Snapshot

_log = logging.getLogger(__name__)

#: Gossip port of engines, TCP and UDP. Source: moby `libnetwork/networkdb`.
GOSSIP_PORT = 7946
#: Concurrent connections. An exchange of member lists takes milliseconds, and each engine makes one a minute.
MAX_CONNECTIONS = 64
#: Concurrent connections from one address.
MAX_PER_ADDRESS = 8
#: Time to connect to a worker before another one is tried.
CONNECT_SECONDS = 3.0
#: A connection without traffic for this long is closed.
IDLE_SECONDS = 30.0
#: Longest duration of a connection, whatever its traffic.
LONGEST_SECONDS = 120.0
#: Number of workers that are tried for one connection.
TRIES = 3
_READ_BYTES = 1 << 16
_OVERLAY = ("Network", "overlay")


def gossip_address(node: api.Node | None) -> str:
    """Return the gossip address of a node: that of one with overlay networks that is not down, else "".

    Docker Engines have overlay networks. The workers of swarmlab have none, and nothing listens on their gossip port. A
    node that has not yet sent a heartbeat to a new leader is not down.
    """
    if node is None or node.status.state is api.NodeState.DOWN:
        return ""
    engine = node.description.engine if node.description is not None else None
    has_overlay = engine is not None and any((one.type, one.name) == _OVERLAY for one in engine.plugins)
    return node.status.addr if has_overlay else ""


def engine_addresses(view: Snapshot) -> tuple[str, ...]:
    """Return the distinct gossip addresses of all nodes, sorted."""
    return tuple(sorted({address for node in view.nodes() if (address := gossip_address(node))}))


class GossipRelay:
    """Forwards each connection of a node to the gossip port of another node; that of a single node to itself.

    The two engines exchange their member lists, which contain the real addresses. After that they connect directly.

    An async context manager: it listens while it is entered, and closes every connection on exit.

    Args:
        host: Address to listen on.
        nodes: Returns the addresses of the live nodes; called for each connection. Only they are served.
        port: Port to listen on, 0 for any.
        worker_port: Gossip port of the workers.

    Raises on entering:
        StateError: The port is not available. If an engine in swarm mode uses it, no relay is needed.
    """

    def __init__(
        self,
        host: str,
        nodes: Callable[[], Sequence[str]],
        *,
        port: int = GOSSIP_PORT,
        worker_port: int = GOSSIP_PORT,
    ) -> None:
        self._host = host
        self._nodes = nodes
        self._port = port
        self._worker_port = worker_port
        #: {task that serves a connection: address of the caller}
        self._open: dict[asyncio.Task[None], str] = {}
        self._server: asyncio.Server

    @property
    def port(self) -> int:
        found: int = self._server.sockets[0].getsockname()[1]
        return found

    async def __aenter__(self) -> Self:
        try:
            self._server = await asyncio.start_server(self._serve, self._host, self._port, start_serving=False)
            await begin_serving(self._server)
        except OSError as error:
            raise api.StateError(f"gossip relay: {self._host} port {self._port}: {error.strerror}") from error
        return self

    async def __aexit__(self, *failure: object) -> None:
        self._server.close()
        await cancel_and_wait(*self._open)
        await self._server.wait_closed()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        caller = _normalize(str(writer.get_extra_info("peername", ("",))[0]))
        nodes = tuple(map(_normalize, self._nodes()))
        try:
            # An unknown caller gets no answer and costs only its connection.
            if caller not in nodes:
                _log.warning("gossip_refused address=%s reason=unknown", caller)
                return
            if len(self._open) >= MAX_CONNECTIONS or list(self._open.values()).count(caller) >= MAX_PER_ADDRESS:
                _log.warning("gossip_refused address=%s reason=busy open=%d", caller, len(self._open))
                return
            self._open[task] = caller
            with suppress(TimeoutError, OSError):  # either side may close at any time; the engine retries
                async with asyncio.timeout(LONGEST_SECONDS):
                    await self._forward(caller, nodes, reader, writer)
        except asyncio.CancelledError:
            # Only `__aexit__` cancels. The server's own callback would log the cancellation as a failure.
            if self._server.is_serving():
                raise
        finally:
            self._open.pop(task, None)
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    async def _forward(
        self, caller: str, nodes: Sequence[str], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        # A single engine is connected to itself. It then counts as joined; otherwise it logs an error with each retry.
        # Engines that come later are connected to it.
        others = sorted(set(nodes) - {caller}) or [caller]
        for address in random.SystemRandom().sample(others, min(TRIES, len(others))):
            try:
                async with asyncio.timeout(CONNECT_SECONDS):
                    worker_reader, worker_writer = await asyncio.open_connection(address, self._worker_port)
            except (OSError, TimeoutError) as error:
                _log.info("gossip_unreachable address=%s error=%s", address, error or type(error).__name__)
                continue
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(_copy(reader, worker_writer))
                    group.create_task(_copy(worker_reader, writer))
            except* (OSError, TimeoutError) as broken:
                _log.info("gossip_broken address=%s error=%s", address, broken.exceptions[0])
            finally:
                worker_writer.close()
                with suppress(OSError):
                    await worker_writer.wait_closed()
            return


async def _copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
    """Copy bytes until `source` ends, then end `sink` too."""
    while True:
        async with asyncio.timeout(IDLE_SECONDS):
            data = await source.read(_READ_BYTES)
            if not data:
                break
            sink.write(data)
            await sink.drain()
    if sink.can_write_eof():
        sink.write_eof()


def _normalize(address: str) -> str:
    """Return an address in its comparable form: an IPv4 address that came over an IPv6 socket is IPv4."""
    try:
        parsed = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    mapped = parsed.ipv4_mapped if isinstance(parsed, ipaddress.IPv6Address) else None
    return str(mapped or parsed)
