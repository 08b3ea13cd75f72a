"""Ports for tests that choose one before the program that listens on it has started."""

import itertools
import socket
from functools import cache

from swarmlab.api import PortProtocol
from swarmlab.own_cluster.relay.port_holder import used_ports

#: The kernel gives none of these ports to other sockets. Each process of each test run has its own part.
_PORTS, _COUNT = range(12_000, 32_000), 1250


@cache
def _candidates() -> itertools.cycle[int]:
    """Return the ports of this process, again and again."""
    for first in _PORTS[::_COUNT]:
        # The first port of a part is its lock. A lock file would belong to the first user who ran the tests.
        with socket.socket() as claim:
            try:
                claim.bind(("127.0.0.1", first))
            except OSError:
                continue
            claim.detach()  # It stays open, and the part claimed, until the process ends.
        return itertools.cycle(range(first + 1, first + _COUNT))
    raise OSError(f"{len(_PORTS) // _COUNT} test processes use all ports from {_PORTS[0]} to {_PORTS[-1]}")


def free_port() -> int:
    """Return a port on which nobody listens, and nobody has listened for a minute.

    A relay takes the connections that the kernel still knows for a sign that a program serves the port.
    """
    used = used_ports((PortProtocol.TCP,))
    for port in itertools.islice(_candidates(), _COUNT):
        if (PortProtocol.TCP, port) in used:
            continue
        with socket.socket() as probe:
            try:
                probe.bind(("", port))
            except OSError:
                continue
            return port
    raise OSError(f"none of the {_COUNT} ports of this test process is free")


def free_ports(count: int) -> list[int]:
    """Return as many different ports."""
    return [free_port() for _ in range(count)]
