"""Finds the program that holds a port."""

import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from swarmlab import api

PortKey = tuple[api.PortProtocol, int]

#: Files with the sockets of a protocol.
_TABLES = {api.PortProtocol.TCP: ("tcp", "tcp6"), api.PortProtocol.UDP: ("udp", "udp6")}
#: State of a TCP socket that listens.
_LISTEN = "0A"
#: Begin of the name of each relay process.
NAME_PREFIX = "relay-"
#: Maximum length of a process name in the kernel.
_NAME_LENGTH = 15
#: Variable that each program of a task has.
_TASK_VARIABLE = b"SWARMLAB_TASK_ID="


class PortHolder(api.Value, frozen=True):
    """A process that holds a port."""

    pid: int
    name: str
    #: Whether a task runs it.
    is_task: bool = False


def relay_name(cluster_id: str) -> str:
    """Return the name of the relay processes of a cluster, which `ps` and `ss` show."""
    return f"{NAME_PREFIX}{cluster_id}"[:_NAME_LENGTH]


def scan_ports() -> Mapping[PortKey, Sequence[int]]:
    """Return {port: processes with its socket}; none if they belong to another user. This takes some milliseconds."""
    owners = _socket_owners()
    return {
        (protocol, port): owners.get(inode, ())
        for protocol in _TABLES
        for port, _, inode, listens in _sockets(protocol)
        if listens
    }


def listening_ports() -> set[PortKey]:
    """Return the ports of this machine on which programs listen."""
    return {(protocol, port) for protocol in _TABLES for port, _, _, listens in _sockets(protocol) if listens}


def used_ports(protocols: Collection[api.PortProtocol]) -> set[PortKey]:
    """Return the ports of this machine on which programs listen, or have accepted a connection in the last minute."""
    found = set()
    for protocol in protocols:
        for local, remote, _, _ in _sockets(protocol):
            found.add((protocol, local))
            if protocol is api.PortProtocol.TCP:
                # Only one end of a closed connection is left, at the side that has closed it first.
                found.add((protocol, remote))
    return found


def _socket_owners() -> Mapping[str, Sequence[int]]:
    """Return {inode of a socket: processes that have it open}, for the processes that this user may look at."""
    found: dict[str, list[int]] = {}
    for folder in Path("/proc").glob("[0-9]*/fd"):
        with suppress(OSError), os.scandir(folder) as files:  # another user's process, or one that has just ended
            for file in files:
                with suppress(FileNotFoundError):
                    target = os.readlink(file.path)  # noqa: PTH115 - Path.readlink takes four times as long
                    if target.startswith("socket:["):
                        found.setdefault(target[8:-1], []).append(int(folder.parent.name))
    return found


def _sockets(protocol: api.PortProtocol) -> Iterator[tuple[int, int, str, bool]]:
    """Yield the local and the remote port of each socket, its inode, and whether it listens."""
    for name in _TABLES[protocol]:
        with suppress(FileNotFoundError):  # a kernel without IPv6
            for line in Path("/proc/net", name).read_text().splitlines()[1:]:
                fields = line.split()
                is_listening = protocol is api.PortProtocol.UDP or fields[3] == _LISTEN
                local, remote = (int(address.rpartition(":")[2], 16) for address in fields[1:3])
                yield local, remote, fields[9], is_listening


def describe_holder(pids: Iterable[int]) -> PortHolder | None:
    """Return what is known of the process that holds a port; None if it belongs to another user or has just ended.

    A relay shares its ports with its node process, and comes first.
    """
    found = [holder for pid in pids if (holder := _describe_process(pid)) is not None]
    return min(found, key=lambda holder: not holder.name.startswith(NAME_PREFIX), default=None)


def _describe_process(pid: int) -> PortHolder | None:
    folder = Path("/proc", str(pid))
    try:
        variables = (folder / "environ").read_bytes().split(b"\0")
        is_task = any(variable.startswith(_TASK_VARIABLE) for variable in variables)
        return PortHolder(pid, (folder / "comm").read_text().strip(), is_task)
    except OSError:
        return None
