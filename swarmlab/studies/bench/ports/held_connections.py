"""Clients of `bench requests --hosts` that keep their connections open, in a process of their own.

`held_connections.py HOST:PORT NUMBER answered|waiting`

Each connection carries one request, whose answer is awaited or not. The owner gets a message when all are open. They
close when it ends this process. The module imports little of swarmlab, so that it starts quickly.
"""

import resource
import socket
import sys
import time

from swarmlab.edges.network_address import to_address
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner
from swarmlab.studies.bench.ports.connection_load import END, REQUEST

#: Time for a connection, and for an answer.
_TIMEOUT_SECONDS = 10.0


def open_connections(address: tuple[str, int], number: int, *, await_answers: bool) -> list[socket.socket]:
    """Return connections that have sent a request each.

    Raises:
        OSError: One was refused, or got no answer.
    """
    found: list[socket.socket] = []
    for _ in range(number):
        connection = socket.create_connection(address, _TIMEOUT_SECONDS) if found else _connect_when_open(address)
        connection.sendall(REQUEST)
        found.append(connection)
    for connection in found if await_answers else ():
        received = b""
        while not received.endswith(END):
            data = connection.recv(4096)
            if not data:
                raise ConnectionAbortedError("closed without an answer")
            received += data
    return found


def _connect_when_open(address: tuple[str, int]) -> socket.socket:
    """Return a connection as soon as the published port of a new service is open at this node."""
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while True:
        try:
            return socket.create_connection(address, _TIMEOUT_SECONDS)
        except ConnectionRefusedError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def main() -> None:
    """Open the connections of the arguments, and keep them until the owner ends."""
    address, number, kind = sys.argv[1:]
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    owner = MessageSocket(connect_owner())
    held = open_connections(to_address(address), int(number), await_answers=kind == "answered")
    owner.send(str(len(held)).encode())
    owner.receive()


if __name__ == "__main__":
    main()
