"""Opens the published ports of a machine. They stay open while the relay process restarts."""

import asyncio
import errno
import math
import socket
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence

from swarmlab import api
from swarmlab.edges.network_address import to_address
from swarmlab.framework.process.connection_settings import enable_keepalive
from swarmlab.own_cluster.relay.port_holder import (
    NAME_PREFIX,
    PortKey,
    describe_holder,
    listening_ports,
    scan_ports,
    used_ports,
)

#: Length of the kernel's queue of new connections: clients wait there while a relay restarts.
BACKLOG = 4096
#: Addresses of IPv6 that belong to one of IPv4: `localhost` may stand for either.
_TWINS = {"127.0.0.1": "::1", "0.0.0.0": "::"}  # noqa: S104 - only if the caller listens there
#: Option of Linux that shows and sets the local address of a datagram; Python has only that of IPv6.
IP_PKTINFO = 8
_TYPES = {api.PortProtocol.TCP: socket.SOCK_STREAM, api.PortProtocol.UDP: socket.SOCK_DGRAM}
#: Time for the first process of a service to start, and then to open a port: the published one, or its own.
_NEW_SECONDS, _START_SECONDS = 1.0, 5.0
#: Time for the processes that ended with the last daemon to be replaced. Their ports stay open meanwhile.
_REPLACE_SECONDS = 60.0
#: Time for a process to listen, before it is reported. Commands with `--wait` end 1 s after the start of a task.
_LISTEN_SECONDS = 0.7
#: Pauses between two checks of ports that are not in order: the first, the growth and the last one.
_FIRST_PAUSE, _GROWTH, _LAST_PAUSE = 0.05, 1.5, 5.0
#: The last pause is longer if the checks would take more than this part of a processor: the kernel needs 0.1 s to list
#: some thousand UDP sockets.
_MAX_LOAD = 0.003
#: The last pause if another program holds a port.
_TAKEN_PAUSE = 1.0
_NOT_LISTENING = api.port_reason("not-listening")


class PortListeners:
    """The sockets of the published ports.

    A port is open from the first moment, whatever its tasks do. There is one exception: a process may open the
    published port itself, as before there were relays. So the first process of a service finds the port free.
    `has_processes` says whether tasks may be such processes.

    Args:
        addresses: Addresses on which the ports are open. With 127.0.0.1 and 0.0.0.0 come those of IPv6.
        on_change: Called with the ports that were opened or closed.
        on_error: Called when the error of a port has changed.
    """

    def __init__(
        self, addresses: Sequence[str], on_change: Callable[[Collection[PortKey]], None], on_error: Callable[[], None]
    ) -> None:
        self._addresses = addresses
        self._on_change, self._on_error = on_change, on_error
        #: Sockets of the ports that are open.
        self.sockets: dict[PortKey, Sequence[socket.socket]] = {}
        #: Reasons why ports are not open.
        self.errors: dict[PortKey, api.Reason] = {}
        #: Name of the relays of this cluster.
        self.relay_name = ""
        self.has_processes = False
        self._routes: dict[PortKey, api.Route] = {}
        #: Services whose processes listen on their own ports.
        self._ordinary: set[api.ServiceId] = set()
        #: {port that is left to the first process of its service: until when}
        self._reserved: dict[PortKey, float] = {}
        #: {port of the last daemon's relay: until when it stays open for a service that was running}
        self._adopted: dict[PortKey, float] = {}
        #: {port with tasks on this machine of which none was seen to listen: since when}
        self._unseen: dict[PortKey, float] = {}
        #: What was found at the last look at taken ports.
        self._holders: Mapping[PortKey, str] = {}
        self._loop = asyncio.get_running_loop()
        self._has_work = asyncio.Event()

    def apply(self, routes: Iterable[api.Route]) -> None:
        """Open the ports of new routes, and close those that are no longer published."""
        changed = []
        for route in routes:
            key = route.protocol, route.port
            if route.service_id:
                is_new = key not in self._routes
                self._routes[key] = route
                if is_new and self.has_processes and not route.backends:
                    self._reserved.setdefault(key, self._loop.time() + _NEW_SECONDS)
                    self._has_work.set()
                if is_new and self._open(key):
                    changed.append(key)
                elif is_new:
                    self._has_work.set()
                if self._own_ports(route):
                    self._unseen.setdefault(key, self._loop.time())
                    self._has_work.set()
            else:
                for ports in (self._routes, self._reserved, self._adopted, self._unseen):
                    ports.pop(key, None)
                self._set_error(key, None)
                if self._close(key):
                    changed.append(key)
        if changed:
            self._on_change(changed)

    def adopt(self, sockets: Mapping[PortKey, Sequence[socket.socket]]) -> None:
        """Use the sockets of a relay that has outlived its node process."""
        self.sockets |= sockets
        self._adopted |= dict.fromkeys(sockets, self._loop.time() + _REPLACE_SECONDS)

    def reserve(self, service_id: api.ServiceId, ports: Iterable[PortKey], *, was_running: bool) -> set[PortKey]:
        """Leave the published ports to the first process of a service, which starts now.

        Return those that were closed. `was_running`: a process of the service ended with the last daemon.
        """
        if service_id in self._ordinary:
            return set()
        now = self._loop.time()
        unserved = [key for key in ports if key not in self._routes or not self._routes[key].backends]
        # The last relay had the port while such a process ran, so the service does not open it, and has clients there.
        kept = {key for key, until in self._adopted.items() if was_running and now < until}
        reserved = [key for key in unserved if key not in kept]
        self._reserved |= dict.fromkeys(reserved, now + _START_SECONDS)
        closed = {key for key in reserved if self._close(key)}
        if closed:
            self._on_change(closed)
        self._has_work.set()
        return closed

    def close(self) -> None:
        """Close all ports."""
        for key in tuple(self.sockets):
            self._close(key)

    async def run(self) -> None:
        """Open reserved and taken ports as soon as that is possible, and report tasks that do not listen."""
        pause, longest_pause = _FIRST_PAUSE, _LAST_PAUSE
        while True:
            missing = self._routes.keys() - self.sockets.keys()
            if not missing and not self._unseen:
                await self._has_work.wait()
            try:
                async with asyncio.timeout(min(pause, _TAKEN_PAUSE if missing else pause, self._until_report())):
                    await self._has_work.wait()
                pause = _FIRST_PAUSE
            except TimeoutError:
                pause = min(_GROWTH * pause, longest_pause)
            self._has_work.clear()
            started = self._loop.time()
            if self._unseen:
                self._check_tasks(used_ports({protocol for protocol, _ in self._unseen}))
            if self._reserved:
                self._end_reservations(listening_ports())
            longest_pause = max(_LAST_PAUSE, (self._loop.time() - started) / _MAX_LOAD)
            opened = [key for key in sorted(self._routes.keys() - self.sockets.keys()) if self._open(key)]
            if opened:
                self._on_change(opened)
            if taken := self._routes.keys() - self.sockets.keys() - self._reserved.keys():
                await self._explain(taken)

    def _until_report(self) -> float:
        """Return the seconds until the next task must listen; infinity if all have had their time."""
        now = self._loop.time()
        ends = (since + _LISTEN_SECONDS for since in self._unseen.values())
        return min((end - now for end in ends if end > now), default=math.inf)

    def _check_tasks(self, used: Container[PortKey]) -> None:
        """Report ports whose tasks on this machine do not listen.

        Programs may open some ports only for a while, as passive FTP does. So one port in use is enough for a service.
        Others are reported as soon as they refuse a client.
        """
        latest = self._loop.time() - _LISTEN_SECONDS
        own_ports = {key: self._own_ports(self._routes[key]) for key in self._unseen}
        in_use = {self._routes[key].service_id for key, ports in own_ports.items() if any(one in used for one in ports)}
        self._ordinary |= in_use
        for key, since in tuple(self._unseen.items()):
            if self._routes[key].service_id in in_use or not own_ports[key]:
                del self._unseen[key]
                if self.errors.get(key) == _NOT_LISTENING:
                    self._set_error(key, None)
            elif since <= latest and (key in self.sockets or key not in used):
                self._set_error(key, _NOT_LISTENING)

    def _end_reservations(self, listening: Container[PortKey]) -> None:
        """End those of services that other nodes serve, or whose processes listen on their own ports or on none."""
        for key, until in tuple(self._reserved.items()):
            route = self._routes.get(key)
            is_served = route is not None and (
                route.service_id in self._ordinary or len(self._own_ports(route)) < len(route.backends)
            )
            if until < self._loop.time() or is_served:
                del self._reserved[key]
            elif key in listening:  # The process itself serves the port.
                self._reserved[key] = self._loop.time() + _START_SECONDS

    def _own_ports(self, route: api.Route) -> list[PortKey]:
        """Return the ports of the tasks that run on this machine."""
        addresses = (backend.address for backend in route.backends if not backend.relay)
        return [(route.protocol, to_address(address).port) for address in addresses if address.startswith("127.")]

    # Sockets

    def _open(self, key: PortKey) -> bool:
        """Open a port. Return whether it was opened."""
        if key in self._reserved or key in self.sockets:
            return False
        try:
            self.sockets[key] = open_sockets(self._addresses, *key)
        except OSError as failure:
            if failure.errno == errno.EACCES:
                self._set_error(key, api.port_reason("not-allowed"))
            elif failure.errno != errno.EADDRINUSE:
                self._set_error(key, api.port_reason("other", str(failure.strerror)))
            return False
        if self.errors.get(key) != _NOT_LISTENING:
            self._set_error(key, None)
        return True

    def _close(self, key: PortKey) -> bool:
        """Close a port. Return whether it was open."""
        sockets = self.sockets.pop(key, ())
        for one in sockets:
            one.close()
        return bool(sockets)

    def _set_error(self, key: PortKey, error: api.Reason | None) -> None:
        if error != self.errors.get(key):
            if error is not None:
                self.errors[key] = error
            else:
                del self.errors[key]
            self._on_error()

    async def _explain(self, ports: Iterable[PortKey]) -> None:
        """Find the programs that hold ports."""
        holders = await asyncio.to_thread(scan_ports)
        found = {key: self._describe(holders[key]) for key in ports if key in self._routes and key in holders}
        for key, error in found.items():
            # Another node process of this cluster is known by its relay, which may be starting or ending.
            if not error or error == self._holders.get(key):
                self._set_error(key, api.port_reason("held", error) if error else None)
        self._holders = found

    def _describe(self, pids: Iterable[int]) -> str:
        """Return the program that holds a port; empty if its service is reached there anyway."""
        holder = describe_holder(pids)
        if holder is None:
            return "a program of another user, or by an open connection"
        if holder.is_task or holder.name == self.relay_name:
            return ""
        name = "another swarmlab cluster" if holder.name.startswith(NAME_PREFIX) else holder.name
        return f"{name} (process {holder.pid})"


def open_sockets(addresses: Sequence[str], protocol: api.PortProtocol, port: int) -> Sequence[socket.socket]:
    """Return sockets that listen on a port at all addresses, and at the same ones of IPv6 where the machine has it.

    Raises:
        OSError: The port is taken at one of them, or not allowed.
    """
    found: list[socket.socket] = []
    try:
        for address in dict.fromkeys((*addresses, *(_TWINS[one] for one in addresses if one in _TWINS))):
            try:
                found.append(_open_socket(address, protocol, port))
            except OSError as error:
                if address in addresses or error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                    raise
    except OSError:
        for one in found:
            one.close()
        raise
    return found


def _open_socket(address: str, protocol: api.PortProtocol, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    found = socket.socket(family, _TYPES[protocol])
    try:
        found.setblocking(False)
        if family == socket.AF_INET6:
            found.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if protocol is api.PortProtocol.TCP:
            # Closed connections of an earlier listener do not hold the port. Datagram sockets would share it.
            found.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            found.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            enable_keepalive(found)
        elif family == socket.AF_INET6:  # An answer must come from the address that its request was sent to.
            found.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        else:
            found.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
        found.bind((address, port))
        if protocol is api.PortProtocol.TCP:
            found.listen(BACKLOG)
    except OSError:
        found.close()
        raise
    return found
