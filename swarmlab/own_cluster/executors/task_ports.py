"""The host ports of tasks: chooses free ones, and names those that another program has."""

import itertools
import random
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from swarmlab import api

#: Above the range from which Linux takes the ports of outgoing connections, 32768 to 60999.
TASK_PORTS = range(61000, 65536)
#: All of them in turn, for all nodes of this process: between the choice of a port and the start of its program, no
#: other task gets it. Processes begin at different places.
_candidates = itertools.cycle(random.sample(TASK_PORTS, len(TASK_PORTS)))

#: {port: tasks that run with it, in the order of their start}. All nodes of this process share the ports.
_users: dict[tuple[api.PortProtocol, int], list[str]] = {}


def free_port(*protocols: api.PortProtocol) -> int:
    """Return a host port that is free for all these protocols. Another program may still take it first: rare."""
    kinds = {socket.SOCK_DGRAM if one is api.PortProtocol.UDP else socket.SOCK_STREAM for one in protocols}
    for number in itertools.islice(_candidates, len(TASK_PORTS)):
        if all(_is_free(kind, number) for kind in kinds):
            return number
    raise api.ExecutorError(f"no free port from {TASK_PORTS[0]} to {TASK_PORTS[-1]} on this node", temporary=True)


@contextmanager
def using_ports(task: str, ports: Iterable[api.PortConfig]) -> Iterator[None]:
    """Record that the task runs with these ports, until the end of the context."""
    keys = {(port.protocol, port.published_port) for port in ports}
    for key in keys:
        _users.setdefault(key, []).append(task)
    try:
        yield
    finally:
        for key in keys:
            _users[key].remove(task)
            if not _users[key]:
                del _users[key]


def port_conflict(task: str, ports: Iterable[api.PortConfig]) -> str:
    """Return the first of the ports that another program has, as text for the error of the ended task; else ""."""
    for port in ports:
        kind = socket.SOCK_DGRAM if port.protocol is api.PortProtocol.UDP else socket.SOCK_STREAM
        if not _is_free(kind, port.published_port, ended=True):
            others = [name for name in _users.get((port.protocol, port.published_port), ()) if name != task]
            return f"port {port.published_port} is in use on this machine" + (f", by {others[0]}" if others else "")
    return ""


def _is_free(kind: socket.SocketKind, number: int, *, ended: bool = False) -> bool:
    """Return whether no program has the port. `ended`: connections of a program that has ended do not count."""
    with socket.socket(socket.AF_INET, kind) as probe:
        if ended and kind is socket.SOCK_STREAM:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("", number))
        except OSError:
            return False
        return True
