"""Probes of this machine's name server, on the way that the queries of containers take.

A firewall of the machine can drop those queries, whatever swarmlab's own table accepts. A query of this process would
come through the loopback, which firewalls leave open. So a probe enters each bridge at a port of its own: a TAP device,
which the kernel deletes with this process. The name server only counts a probe, so its sender needs no address.
"""

import fcntl
import logging
import os
import socket
import struct
from contextlib import ExitStack, suppress
from ipaddress import IPv4Network

from pyroute2 import AsyncIPRoute, NetlinkError

from swarmlab import api
from swarmlab.own_cluster.overlay.netlink import explain_error, list_devices
from swarmlab.own_cluster.overlay.state import pool_of
from swarmlab.own_cluster.overlay.wanted import ADDRESS, KernelState

_log = logging.getLogger(__name__)

#: The content of a probe.
PROBE = b"swarmlab probe"
#: So many lost probes in a row are reported.
_FAILS = 6
#: Source: linux/if_tun.h and linux/sockios.h.
_TUNSETIFF, _TAP_WITHOUT_HEADER, _SIOCGIFHWADDR = 0x400454CA, 0x1002, 0x8927
#: The largest one, since a bridge takes the smallest MTU of its ports.
_TAP_MTU = 65521
_SOURCE_MAC = bytes.fromhex("027800000001")
#: Source ports. No container sends queries from them, and the kernel has forgotten each before its next turn.
_PORTS = range(700, 956)


class NameProber:
    """Sends a probe into each bridge in each round, and counts those that have not arrived."""

    def __init__(self, route: AsyncIPRoute) -> None:
        self._route = route
        #: {index of a bridge: the descriptor of its TAP device; None if the machine allows none}
        self._taps: dict[int, int | None] = {}
        #: {network: probes since the last one that arrived}
        self._lost: dict[str, int] = {}
        self._round = 0

    def on_probe(self, network_id: str) -> None:
        self._lost.pop(network_id, None)

    def errors(self) -> dict[str, str]:
        """Return the networks whose probes are lost, as in `api.NodeNetwork.errors`."""
        text = f"its firewall drops their queries to the DNS server, at port {api.RESOLVER_PORT}"
        return {api.NAMES_ERROR + key: text for key, lost in self._lost.items() if lost >= _FAILS}

    async def send_round(self, wanted: KernelState) -> None:
        self._round += 1
        bridges = {index: name for name, index in list_devices().items() if name in wanted.bridges}
        for index in self._taps.keys() - bridges.keys():
            if (tap := self._taps.pop(index)) is not None:
                os.close(tap)
        for index in bridges.keys() - self._taps.keys():
            self._taps[index] = await self._open_tap(index)
        before, self._lost = self._lost, {}
        for index, bridge in bridges.items():
            network, tap = wanted.bridges[bridge], self._taps[index]
            pool = pool_of(network)
            # The kernel drops a packet that claims one of the machine's own addresses.
            hosts = (host for host in map(str, IPv4Network(pool.subnet).hosts()) if host != pool.gateway)
            source = next((host for host in hosts if (ADDRESS, bridge, host) not in wanted.entries), None)
            if tap is not None and source is not None:
                with suppress(OSError):  # The bridge has just gone. A probe that was not sent is not lost.
                    packet = _build_packet(source, _PORTS[self._round % len(_PORTS)], pool.gateway)
                    os.write(tap, _read_mac(bridge) + _SOURCE_MAC + b"\x08\x00" + packet)
                    self._lost[network.id] = before.get(network.id, 0) + 1

    async def _open_tap(self, bridge: int) -> int | None:
        try:
            with ExitStack() as stack:
                tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
                stack.callback(os.close, tap)
                named = fcntl.ioctl(tap, _TUNSETIFF, struct.pack("16sH22x", b"swn%d", _TAP_WITHOUT_HEADER))
                index = socket.if_nametoindex(named.partition(b"\0")[0].decode())
                # Nothing reads what the bridge floods to it.
                await self._route.link("set", index=index, mtu=_TAP_MTU, txqlen=1, master=bridge, state="up")
                stack.pop_all()
        except (NetlinkError, OSError) as error:
            _log.warning("name_server_not_probed error=%s", explain_error(error))
            return None
        return tap


def _read_mac(device: str) -> bytes:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        return fcntl.ioctl(any_socket, _SIOCGIFHWADDR, struct.pack("40s", device.encode()))[18:24]


def _build_packet(source: str, port: int, gateway: str) -> bytes:
    """Return the IP packet of a probe. Source: RFC 768 and RFC 791."""
    datagram = struct.pack("!HHHH", port, 53, 8 + len(PROBE), 0) + PROBE
    head = struct.pack("!BxH4xBB", 0x45, 20 + len(datagram), 64, socket.IPPROTO_UDP)
    addresses = socket.inet_aton(source) + socket.inet_aton(gateway)
    checksum = -int.from_bytes(head + addresses) % 0xFFFF
    return head + checksum.to_bytes(2) + addresses + datagram
