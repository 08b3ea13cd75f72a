"""The relay process, `python -m swarmlab.own_cluster.relay.main`. `RelayProcess` starts it."""

import asyncio
import os
import socket
from contextlib import suppress

import msgspec

from swarmlab.framework.process.message_socket import connect_owner
from swarmlab.framework.process.message_stream import MessageStream
from swarmlab.own_cluster.relay.control import (
    RelayCommand,
    RelayEvent,
    RelaySettings,
    SocketChannel,
    listen_in_directory,
)
from swarmlab.own_cluster.relay.poller import Poller
from swarmlab.own_cluster.relay.server import RelayServer

#: Seconds between two messages with statistics.
_STATISTICS_SECONDS = 1.0
#: Timeout of a new daemon for its first byte.
_GREETING_SECONDS = 2.0


class RelayProgram:
    """Executes the commands of its daemon, and of the next daemon if that one ends.

    Args:
        group: Runs its tasks, until they are cancelled.
        poller: Selector of the event loop.
    """

    def __init__(self, group: asyncio.TaskGroup, poller: Poller) -> None:
        self._group = group
        self._settings: RelaySettings | None = None
        self._server = RelayServer(poller, self._send_state)
        #: Accepts the next daemon.
        self._successors: socket.socket | None = None
        self._stream: MessageStream | None = None
        #: Last statistics and failing ports that were sent.
        self._sent: tuple[object, object] | None = None
        self._channel: SocketChannel | None = None

    async def run(self, connection: socket.socket | None) -> None:
        """Return when the relay must end."""
        self._group.create_task(self._send_statistics())
        while connection is not None:
            connection.settimeout(_GREETING_SECONDS)
            try:
                _, files, _, _ = socket.recv_fds(connection, 1, 2)
                relays, channel = (socket.socket(fileno=file) for file in files)
            except OSError, ValueError:  # It has ended, or was only a test of the address.
                connection.close()
            else:
                self._server.accept_relays(relays)
                self._channel = SocketChannel(channel)
                self._stream = await MessageStream.open(connection)
                await self._greet()
                asyncio.get_running_loop().add_reader(channel, self._receive_sockets)
                while (message := await self._stream.receive()) is not None:
                    command = msgspec.msgpack.decode(message, type=RelayCommand)
                    if command.finish:
                        await self._finish()
                        return
                    self._execute(command)
                asyncio.get_running_loop().remove_reader(channel)
                self._channel.close()
                await self._stream.finish(0)
                self._stream = None
            connection = await self._accept_successor()

    async def _greet(self) -> None:
        """Pass the ports to the daemon."""
        assert self._channel is not None, "it is connected"
        with suppress(OSError):  # It has ended.
            for key, sockets in self._server.sockets.items():
                await self._channel.send(key, sockets)
        self._send(RelayEvent(settings=self._settings))

    def _execute(self, command: RelayCommand) -> None:
        self._receive_sockets()
        if command.settings is not None and self._settings is None:
            self._settings = command.settings
            self._server.has_proxy = command.settings.has_proxy
            if command.settings.linger_seconds:
                self._successors = listen_in_directory(command.settings.directory)
        if command.credentials is not None:
            self._server.set_credentials(command.credentials)
        if command.routes is not None:
            self._server.apply(command.routes)
        for key in command.closed:
            self._server.close_port(key)
        if command.closed:
            self._send(RelayEvent(closed=command.closed))

    def _receive_sockets(self) -> None:
        assert self._channel is not None, "it is connected"
        for key, sockets in self._channel.receive():
            self._server.listen(key, sockets)

    async def _finish(self) -> None:
        """Leave the ports to another relay, and wait for the end of all connections."""
        self._server.finish()
        while self._server.is_used:  # noqa: ASYNC110 - seconds do not matter here
            await asyncio.sleep(_STATISTICS_SECONDS)

    async def _accept_successor(self) -> socket.socket | None:
        """Return the connection of the next daemon; None if none comes in time, or no port is published."""
        if self._settings is None or self._successors is None or not self._server.has_ports:
            return None
        try:
            async with asyncio.timeout(self._settings.linger_seconds):
                connection, _ = await asyncio.get_running_loop().sock_accept(self._successors)
        except TimeoutError:
            return None
        return connection

    async def _send_statistics(self) -> None:
        while True:
            self._send_state(None)
            await asyncio.sleep(_STATISTICS_SECONDS)

    def _send_state(self, version: int | None) -> None:
        """Send the statistics and the failing ports if they have changed, or with a version that is now in use."""
        found = self._server.statistics, self._server.find_failures()
        if self._stream is not None and (found != self._sent or version is not None):
            self._sent = found
            self._send(RelayEvent(version=version, statistics=found[0], failures=found[1]))

    def _send(self, event: RelayEvent) -> None:
        if self._stream is not None:
            self._stream.send(msgspec.msgpack.encode(event))


async def _main(poller: Poller) -> None:
    async with asyncio.TaskGroup() as group:
        # A request does not interrupt a decision of the manager on this machine.
        await RelayProgram(group, poller).run(connect_owner(batch=True))
        os._exit(0)  # Ends all connections at once.


if __name__ == "__main__":
    selector = Poller()
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(selector)) as runner:
        runner.run(_main(selector))
