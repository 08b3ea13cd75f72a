"""Writes tunnels, virtual addresses, neighbours and forwarding entries to the kernel, through netlink."""

import errno
import socket
import struct
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from pyroute2 import AsyncIPRoute, NetlinkError
from pyroute2.netlink.rtnl import RTM_GETADDR, RTM_GETNEIGH
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg
from pyroute2.netlink.rtnl.ndmsg import NTF_MASTER, NTF_SELF, NUD_NOARP, NUD_PERMANENT, ndmsg

from swarmlab import api
from swarmlab.own_cluster.overlay.netlink import attributes, dump, explain_error, list_devices
from swarmlab.own_cluster.overlay.state import OverlaySite
from swarmlab.own_cluster.overlay.wanted import ADDRESS, BEHIND, NEIGHBOUR, REMOTE, EntryKey, KernelState, Tunnel

#: Attributes of a neighbour, and the bytes before them.
_NDA_DST, _NDA_LLADDR, _NDMSG = 1, 2, 12
#: The same of an address.
_IFA_LOCAL, _IFADDRMSG = 2, 8
_IFF_UP = 1
#: The Ethernet type of ARP, and the head of a request for an IPv4 address. Source: RFC 826.
_ARP, _ARP_REQUEST = 0x0806, struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1)
#: Errors about what has gone meanwhile, as a container or a bridge does at any time.
_GONE = (errno.ENODEV, errno.ENOENT, errno.EADDRNOTAVAIL)


async def has_address(site: OverlaySite, address: str) -> bool:
    """Return whether the machine has the IPv4 address. WireGuard's device has it even behind a NAT."""
    own = {index for name, index in list_devices().items() if site.owns(name)}
    addresses = set()

    def add_address(body: bytes) -> None:
        if struct.unpack_from("4xi", body)[0] not in own:
            addresses.add(socket.inet_ntoa(attributes(body, _IFADDRMSG)[_IFA_LOCAL]))

    request = ifaddrmsg()
    request["family"] = socket.AF_INET
    await dump(socket.NETLINK_ROUTE, request, RTM_GETADDR, add_address)
    return address in addresses


class Links:
    """The devices of one cluster's overlays. It writes the difference from what it has last read or written."""

    def __init__(self, site: OverlaySite, route: AsyncIPRoute) -> None:
        self._site = site
        self._route = route
        #: {name: index} of the cluster's devices; None: they have to be read.
        self._indexes: dict[str, int] | None = None
        #: None for a tunnel that is not set up completely.
        self._tunnels: dict[str, Tunnel | None] = {}
        self._entries: dict[EntryKey, str] = {}
        #: Indexes of the bridges, and of the ports of any bridge, that need nothing more.
        self._finished: set[int] = set()

    def forget(self) -> None:
        """Read the kernel again before the next change."""
        self._indexes = None

    async def apply(self, wanted: KernelState) -> dict[str, str]:
        """Write all that is possible. Return {bridge, or "" for the probes: error} of the rest."""
        devices = list_devices()
        if self._indexes != {name: index for name, index in devices.items() if self._site.owns(name)}:
            await self._read(devices)
        indexes, errors = self._indexes, {}
        assert indexes is not None, "they were read"
        for name in sorted(self._tunnels.keys() | wanted.tunnels.keys()):
            tunnel = wanted.tunnels.get(name)
            try:
                await self._set_tunnel(indexes, name, tunnel)
            except (NetlinkError, api.StateError) as error:
                errors[tunnel.bridge if tunnel is not None else ""] = _tunnel_error(error, tunnel)
        if wanted.entries != self._entries:
            changed = [key for key, value in wanted.entries.items() if self._entries.get(key) != value]
            for key in (*sorted(self._entries.keys() - wanted.entries.keys()), *changed):
                try:
                    await self._set_entry(indexes, key, wanted.entries.get(key))
                except NetlinkError as error:
                    tunnel = wanted.tunnels.get(key[1])
                    text = f"{key[0]} entry {key[2]} of {key[1]}: {explain_error(error)}"
                    errors.setdefault(tunnel.bridge if tunnel is not None else key[1], text)
        await self._set_flags(devices, {devices[name] for name in wanted.bridges if name in devices})
        if errors:
            self.forget()
        return errors

    async def _set_tunnel(self, indexes: dict[str, int], name: str, tunnel: Tunnel | None) -> None:
        present = self._tunnels.get(name)
        if tunnel is not None and tunnel == present:
            return
        if tunnel is not None and present is not None and tunnel == present._replace(mtu=tunnel.mtu):
            await self._route.link("set", index=indexes[name], mtu=tunnel.mtu)
            self._tunnels[name] = tunnel
            return
        if name in self._tunnels:
            await self._route.link("del", index=indexes.pop(name))
            del self._tunnels[name]
            self._entries = {key: value for key, value in self._entries.items() if key[1] != name}
        if tunnel is None:
            return
        for needed in filter(None, (tunnel.via, tunnel.bridge)):
            if needed not in indexes:
                raise api.StateError(f"there is no device {needed}")
        settings: dict[str, Any] = {"vxlan_id": tunnel.vxlan_id, "vxlan_port": tunnel.port, "vxlan_learning": False}
        settings |= {"vxlan_local": tunnel.local} if tunnel.local else {}
        # The kernel deletes a tunnel with the device below it.
        settings |= {"vxlan_link": indexes[tunnel.via]} if tunnel.via else {}
        await self._route.link("add", ifname=name, kind="vxlan", mtu=tunnel.mtu, **settings)
        index = indexes[name] = socket.if_nametoindex(name)
        self._tunnels[name] = None
        if tunnel.bridge:
            await self._route.link("set", index=index, master=indexes[tunnel.bridge])
            await self._route.brport("set", index=index, neigh_suppress=1, learning=0)
        await self._route.link("set", index=index, state="up")
        self._tunnels[name] = tunnel

    async def _set_entry(self, indexes: Mapping[str, int], key: EntryKey, value: str | None) -> None:
        """Write an entry, or delete it if `value` is None."""
        kind, device, address = key
        if device not in indexes:
            return  # Its tunnel has failed, or its bridge has gone.
        index, route, verb = indexes[device], self._route, "del" if value is None else "replace"
        try:
            if kind == ADDRESS:
                await route.addr(verb, index=index, address=address, prefixlen=32)
            elif kind == NEIGHBOUR:
                mac = value or self._entries[key]
                await route.neigh(verb, ifindex=index, dst=address, lladdr=mac, state=NUD_PERMANENT)
            elif kind == BEHIND:
                await route.fdb(verb, ifindex=index, lladdr=address, flags=NTF_MASTER, state=NUD_NOARP)
            else:
                remote, tunnel = value or self._entries[key], self._tunnels.get(device)
                # Each entry names the device below: that of the tunnel counts only for flooding.
                via = [["NDA_IFINDEX", indexes[tunnel.via]]] if tunnel is not None and tunnel.via in indexes else []
                settings = {"dst": remote, "flags": NTF_SELF, "state": NUD_PERMANENT, "attrs": via}
                await route.fdb(verb, ifindex=index, lladdr=address, **settings)
        except NetlinkError as error:
            if value is not None or error.code not in _GONE:
                raise
        if kind == NEIGHBOUR and {value, self._entries.get(key)} - {None, api.default_mac(address)}:
            _announce(device, address, value or api.default_mac(address))
        if value is None:
            del self._entries[key]
        else:
            self._entries[key] = value

    async def _set_flags(self, devices: Mapping[str, int], bridges: set[int]) -> None:
        """Pass bridged packets to nftables, and let a container get its own packets back from a virtual address."""
        self._finished &= set(devices.values())
        for name, index in devices.items() if bridges else ():
            if index in self._finished:
                continue
            try:
                if index in bridges:
                    await self._route.link("set", index=index, kind="bridge", br_nf_call_iptables=1)
                elif name.startswith("veth"):
                    [link] = await self._route.link("get", index=index)
                    if not link.get("master"):
                        continue  # It may become a port later.
                    if link.get("master") in bridges:
                        await self._route.brport("set", index=index, mode=1)
                else:
                    continue
            except NetlinkError as error:
                if error.code not in (*_GONE, errno.EOPNOTSUPP):  # The Engine is removing it.
                    raise
            else:
                self._finished.add(index)

    async def _read(self, devices: Mapping[str, int]) -> None:
        """Read the tunnels and entries of the cluster from the kernel."""
        indexes = {name: index for name, index in devices.items() if self._site.owns(name)}
        names = {index: name for name, index in devices.items()}
        self._tunnels, self._entries, self._finished = {}, {}, set()
        for name, index in indexes.items():
            if name.startswith(self._site.tunnel_prefix):
                with suppress(NetlinkError):  # It has gone.
                    [link] = await self._route.link("get", index=index)
                    self._tunnels[name] = _read_tunnel(link, names)
        bridges = {index: name for name, index in indexes.items() if name.startswith(self._site.bridge_prefix)}
        async for one in await self._route.addr("dump", family=socket.AF_INET):
            if one["index"] in bridges and one["prefixlen"] == 32:
                self._entries[ADDRESS, bridges[one["index"]], one.get("address")] = ""

        def add_entry(body: bytes) -> None:
            family, index, state, flags = struct.unpack_from("B3xiHB", body)
            name = names.get(index, "")
            if name not in indexes:
                return
            values = attributes(body, _NDMSG)
            mac, address = values.get(_NDA_LLADDR, b"").hex(":"), values.get(_NDA_DST, b"")
            if family == socket.AF_INET and state & NUD_PERMANENT and index in bridges:
                self._entries[NEIGHBOUR, name, socket.inet_ntoa(address)] = mac
            elif family == socket.AF_BRIDGE and name in self._tunnels:
                if flags & NTF_SELF and len(address) == 4:
                    self._entries[REMOTE, name, mac] = socket.inet_ntoa(address)
                elif not flags & NTF_SELF and state & NUD_NOARP:
                    self._entries[BEHIND, name, mac] = ""

        for family in (socket.AF_INET, socket.AF_BRIDGE):
            request = ndmsg()
            request["family"] = family
            await dump(socket.NETLINK_ROUTE, request, RTM_GETNEIGH, add_entry)
        self._indexes = indexes


def _announce(bridge: str, address: str, mac: str) -> None:
    """Send the MAC address of an IP address to the containers of a bridge, which may have another one in their cache.

    A new Engine gives a container that `docker network connect` has attached a random one at each start.
    """
    hardware, own = bytes.fromhex(mac.replace(":", "")), socket.inet_aton(address)
    with suppress(OSError), socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as packets:  # The bridge has gone.
        packets.sendto(_ARP_REQUEST + hardware + own + bytes(6) + own, (bridge, _ARP, 0, 0, b"\xff" * 6))


def _read_tunnel(link: Any, names: Mapping[int, str]) -> Tunnel | None:
    """Return the settings of a VXLAN device; None if it is not up, which is the last step of its creation."""
    data = link.get(("linkinfo", "data"))
    if not link["flags"] & _IFF_UP or link.get(("linkinfo", "kind")) != "vxlan":
        return None
    return Tunnel(
        vxlan_id=data.get("IFLA_VXLAN_ID"),
        port=data.get("IFLA_VXLAN_PORT"),
        local=data.get("IFLA_VXLAN_LOCAL") or "",
        via=names.get(data.get("IFLA_VXLAN_LINK"), ""),
        mtu=link.get("mtu"),
        bridge=names.get(link.get("master"), ""),
    )


def _tunnel_error(error: NetlinkError | api.StateError, tunnel: Tunnel | None) -> str:
    if isinstance(error, api.StateError):
        return str(error)
    if tunnel is not None and error.code == errno.EADDRINUSE:
        return f"another program has UDP port {tunnel.port}"
    if tunnel is not None and error.code == errno.EEXIST:
        return f"another tunnel of the machine has the VXLAN id {tunnel.vxlan_id} at UDP port {tunnel.port}"
    return f"a VXLAN device cannot be set up: {explain_error(error)}"
