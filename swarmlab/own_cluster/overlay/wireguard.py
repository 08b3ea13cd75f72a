"""Sets up the WireGuard device of encrypted overlays. Its private key is in the device alone, never in a file."""

import errno
import socket
from pathlib import Path

from pyroute2 import AsyncIPRoute, NetlinkError

from swarmlab.own_cluster.overlay.netlink import list_devices
from swarmlab.own_cluster.overlay.programs import run_program
from swarmlab.own_cluster.overlay.wanted import WireGuardDevice

#: The mode of `rp_filter` that accepts a packet on another device than that of the route to its sender.
_LOOSE = "2"


class WireGuard:
    """One device: the kernel's, or that of `wireguard-go`, which runs until the device is deleted."""

    def __init__(self, name: str, route: AsyncIPRoute) -> None:
        self._name = name
        self._route = route
        #: The index of the device and its settings; None: they have to be read.
        self._present: tuple[int, WireGuardDevice] | None = None
        #: Empty without a device.
        self.public_key = ""

    def forget(self) -> None:
        """Read the settings again at the next change."""
        self._present = None

    async def apply(self, wanted: WireGuardDevice | None) -> None:
        """Create, change or delete the device. Raises `StateError`, `NetlinkError`, `OSError`."""
        index = list_devices().get(self._name)
        if wanted is None:
            self._present, self.public_key = None, ""
            if index is not None:
                await self._route.link("del", index=index)
            return
        if (index, wanted) == self._present:
            return
        index = index or await self._create()
        await self._configure(wanted)
        # The route to a peer leads through another device. A loose check accepts that, on a device with an address.
        Path(f"/proc/sys/net/ipv4/conf/{self._name}/rp_filter").write_text(_LOOSE)  # noqa: ASYNC240 - no disk
        await self._route.addr("replace", index=index, address=wanted.address, prefixlen=32)
        await self._route.link("set", index=index, mtu=wanted.mtu, state="up")
        self.public_key = (await run_program("wg", "show", self._name, "public-key")).strip()
        self._present = index, wanted

    async def _configure(self, wanted: WireGuardDevice) -> None:
        """Write only what differs. Writing the port or a peer's address loses packets, even with the same value."""
        own, *peers = map(str.split, (await run_program("wg", "show", self._name, "dump")).splitlines())
        endpoints, allowed = ({row[0]: row[column] for row in peers} for column in (2, 3))
        key = await run_program("wg", "genkey") if own[0] == "(none)" else ""
        words = ["private-key", "/dev/stdin"] if key else []
        if int(own[2]) != wanted.port:
            words += ["listen-port", str(wanted.port)]
        for public in sorted(allowed.keys() - wanted.peers.values()):
            words += ["peer", public, "remove"]
        for address, public in wanted.peers.items():
            if endpoints.get(public) != f"{address}:{wanted.port}":
                words += ["peer", public, "endpoint", f"{address}:{wanted.port}"]
            if allowed.get(public) != f"{address}/32":
                words += ["peer", public, "allowed-ips", address]
        if words:
            await run_program("wg", "set", self._name, *words, text=key)

    async def _create(self) -> int:
        try:
            await self._route.link("add", ifname=self._name, kind="wireguard")
        except NetlinkError as error:
            if error.code != errno.EOPNOTSUPP:
                raise
            await run_program("wireguard-go", self._name)
        return socket.if_nametoindex(self._name)
