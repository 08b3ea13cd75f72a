"""Finds why clients of published ports are refused or wait."""

import asyncio
import ssl
from collections.abc import Collection, Mapping

from swarmlab import api
from swarmlab.own_cluster.relay.peer import begin_connection
from swarmlab.own_cluster.relay.poller import Poller
from swarmlab.own_cluster.relay.port_holder import PortKey
from swarmlab.own_cluster.relay.published_port import REPORT_SECONDS, PublishedPort
from swarmlab.own_cluster.relay.tls import RelayTls, TlsHandshake

#: Pause between two checks of a relay, and timeout of one.
_CHECK_PAUSE, _CHECK_SECONDS = 5.0, 3.0


class RelayCheck:
    """Checks whether the relay of another node answers."""

    def __init__(self, poller: Poller, address: str) -> None:
        self._poller = poller
        self._address = address
        self._loop = asyncio.get_running_loop()
        self._next = 0.0
        #: Result of the last check; None: there is none yet.
        self.is_silent: bool | None = None

    def repeat(self, tls: RelayTls) -> None:
        """Begin a check, unless there was one a moment ago."""
        if self._loop.time() < self._next:
            return
        self._next = self._loop.time() + _CHECK_PAUSE
        try:
            connection = begin_connection(self._address)
        except OSError:  # All files are in use, which says nothing about the other relay.
            return
        handshake = TlsHandshake(self._poller, connection, tls, is_server=False, on_ready=self._on_ready)
        self._loop.call_later(_CHECK_SECONDS, handshake.cancel)

    def _on_ready(self, connection: ssl.SSLSocket | None) -> None:
        self.is_silent = connection is None
        if connection is not None:
            connection.close()


class PortDiagnosis:
    """The reasons for all ports of a relay. It works only for ports with clients that were refused or wait."""

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        self._loop = asyncio.get_running_loop()
        #: {TCP port: when a client had to wait since all files were in use}
        self._full: dict[int, float] = {}
        #: {address of a relay through which clients were refused: its check}
        self._checks: dict[str, RelayCheck] = {}
        self._found: dict[PortKey, api.Reason] = {}

    def on_no_files(self, port: int) -> None:
        """Register that a client waits at a TCP port since all files are in use."""
        self._full[port] = self._loop.time()

    def find_reasons(
        self, ports: Mapping[PortKey, PublishedPort], tls: RelayTls | None
    ) -> tuple[tuple[PortKey, api.Reason], ...]:
        """Return the ports that refuse or delay clients, or did so in the last minute. `tls`: None: no certificate."""
        earliest = self._loop.time() - REPORT_SECONDS
        self._full = {port: at for port, at in self._full.items() if at > earliest}
        troubled = {key: port for key, port in ports.items() if port.has_trouble or key[1] in self._full}
        relays = {key: port.refusing_relays for key, port in troubled.items()}
        self._check(set().union(*relays.values()), tls)
        reasons = {key: self._find_reason(key, port, relays[key], tls) for key, port in troubled.items()}
        self._found = {key: reason for key, reason in sorted(reasons.items()) if reason is not None}
        return tuple(self._found.items())

    def _check(self, relays: Collection[str], tls: RelayTls | None) -> None:
        self._checks = {relay: self._checks.get(relay) or RelayCheck(self._poller, relay) for relay in relays}
        if tls is not None:
            for check in self._checks.values():
                check.repeat(tls)

    def _find_reason(
        self, key: PortKey, port: PublishedPort, relays: Collection[str], tls: RelayTls | None
    ) -> api.Reason | None:
        if key[0] is api.PortProtocol.TCP and key[1] in self._full:
            return api.port_reason("files")
        if relays and tls is None:
            return api.port_reason("certificate")
        checks = {relay: self._checks[relay].is_silent for relay in sorted(relays)}
        if silent := [relay for relay, is_silent in checks.items() if is_silent]:
            return api.port_reason("other-relay", ", ".join(silent))
        if port.is_failing:
            if None in checks.values():  # The next round knows more.
                return self._found.get(key)
            return api.port_reason("not-listening" if port.route.backends else "no-task")
        return api.port_reason("slow") if port.is_slow else None
