"""Facts about the network of this machine: whether it can carry overlays, its routes, its MTU and its name servers."""

import fcntl
import hashlib
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import NamedTuple

import msgspec

from swarmlab import api
from swarmlab.edges.interface_address import interface_address
from swarmlab.own_cluster.overlay.programs import find_program, run_program
from swarmlab.own_cluster.overlay.ruleset import trial_commands
from swarmlab.own_cluster.overlay.state import OverlaySite

#: With the value `off`, a node carries no overlays.
OVERLAY_VARIABLE = "SWARMLAB_OVERLAY"
#: Most routes that a node reports.
MAX_ROUTES = 500
#: A route through a gateway with a prefix up to this length is a kind of default route, and no claim on its addresses.
_AGGREGATE_PREFIX = 8
#: Leaves containers the usual 1,500 bytes on a machine whose packets never pass a tunnel.
_LOOPBACK_MTU = 1500 + api.VXLAN_BYTES + api.WIREGUARD_BYTES
_SIOCGIFMTU, _RTF_GATEWAY = 0x8921, 0x2
_CAP_NET_ADMIN, _CAP_NET_RAW = 12, 13


def machine_id() -> str:
    """Return an id of this network namespace. Unlike that of an Engine, it differs between copies of a disk image."""
    boot = Path("/proc/sys/kernel/random/boot_id").read_text()
    return hashlib.sha256(f"{boot}{Path('/proc/self/ns/net').stat().st_ino}".encode()).hexdigest()[:16]


async def find_obstacle(engine_socket: str) -> str:
    """Return why this process cannot carry overlays; empty if it can.

    `engine_socket` is the path of the Engine's socket; empty if it has another kind of address.

    Raises:
        InvalidSpec: `OVERLAY_VARIABLE` has an unknown value.
    """
    switch = os.environ.get(OVERLAY_VARIABLE) or "on"
    if switch not in ("on", "off"):
        raise api.InvalidSpec(f"{OVERLAY_VARIABLE}: {switch!r}, wanted: on or off")
    if switch == "off":
        return f"{OVERLAY_VARIABLE} is off"
    if sys.platform != "linux":
        return "overlays need Linux"
    if os.geteuid() != 0:
        return "the node does not run as root"
    if not _has_capabilities(_CAP_NET_ADMIN, _CAP_NET_RAW):
        return "the node lacks the capabilities NET_ADMIN and NET_RAW"
    if not _shares_network(engine_socket):
        return "the Docker Engine is rootless, or in another network namespace than the node"
    if not find_program("nft"):
        return "nft is not installed (apt install nftables)"
    if not _load_bridge_filter():
        return "the kernel module br_netfilter cannot be loaded"
    try:
        await run_program("nft", "--check", "-f", "-", text=trial_commands())
    except api.StateError as error:
        return f"the rules do not load, wanted: nft 1.0.2 or later, and a kernel with its modules ({error})"
    return ""


def has_wireguard() -> bool:
    """Return whether the machine can encrypt: with the kernel's WireGuard, or with `wireguard-go`."""
    has_device = Path("/sys/module/wireguard").exists() or find_program("wireguard-go")
    return bool(find_program("wg") and (has_device or _modprobe("--dry-run", "wireguard")))


def read_routes(site: OverlaySite) -> tuple[api.HostRoute, ...]:
    """Return the subnets that the machine uses, without those of the cluster's overlays; the widest first."""
    table = [(subnet, device, gateway) for subnet, device, gateway in _routes() if not site.owns(device)]
    routes = {
        api.HostRoute(str(subnet), device)
        for subnet, device, gateway in table
        if subnet.prefixlen > (_AGGREGATE_PREFIX if gateway else 1)
    }
    # An overlay may lie within a wide route, but must never hide the machine's own address or its router.
    needed = {gateway: device for _, device, gateway in table if gateway} | _addresses(site)
    routes |= {
        api.HostRoute(f"{address}/32", device)
        for address, device in needed.items()
        if not api.is_loopback(address) and api.overlapping_route(routes, address) is None
    }
    widest = sorted(routes, key=lambda one: ((subnet := IPv4Network(one.subnet)).prefixlen, subnet, one.device))
    return tuple(widest[:MAX_ROUTES])


def read_mtu(site: OverlaySite, address: str) -> int:
    """Return the MTU of the interface with this address, else of the route to it; 0 if there is neither."""
    if api.is_loopback(address):
        return _LOOPBACK_MTU
    with suppress(OSError, ValueError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        routes = ((subnet.prefixlen, device) for subnet, device, _ in _routes() if IPv4Address(address) in subnet)
        device = _addresses(site).get(address) or max(routes)[1]
        answer = fcntl.ioctl(probe.fileno(), _SIOCGIFMTU, struct.pack("40s", device.encode()))
        return int(struct.unpack_from("i", answer, 16)[0])
    return 0


class ResolverConfig(NamedTuple):
    """The settings of a `resolv.conf`."""

    nameservers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


class _EngineDns(msgspec.Struct, rename="kebab"):
    """The same settings in the `daemon.json` of an Engine."""

    dns: tuple[str, ...] | None = None
    dns_search: tuple[str, ...] | None = None
    dns_opts: tuple[str, ...] | None = None


def read_resolver_config(etc: Path = Path("/etc")) -> ResolverConfig:
    """Return the settings that the Engine gives its containers: its own, or else those of the machine."""
    machine, engine = _read_resolv_conf(etc / "resolv.conf"), _EngineDns()
    with suppress(OSError, msgspec.DecodeError):  # An Engine that runs has not read such a file either.
        engine = msgspec.json.decode((etc / "docker" / "daemon.json").read_bytes(), type=_EngineDns)
    return ResolverConfig(
        engine.dns or machine.nameservers, engine.dns_search or machine.search, engine.dns_opts or machine.options
    )


def _read_resolv_conf(path: Path) -> ResolverConfig:
    try:
        lines = [line.split() for line in path.read_text(errors="replace").splitlines() if line.strip()]
    except FileNotFoundError:
        return ResolverConfig()
    searches = [tuple(word for word in words if word != ".") for key, *words in lines if key in ("search", "domain")]
    return ResolverConfig(
        tuple(words[0] for key, *words in lines if key == "nameserver" and words),
        searches[-1] if searches else (),
        tuple(word for key, *words in lines if key == "options" for word in words),
    )


def _routes() -> Iterator[tuple[IPv4Network, str, str]]:
    """Yield subnet, device, and the gateway or "", for each route of the main table."""
    for line in Path("/proc/net/route").read_text(errors="replace").splitlines()[1:]:
        device, destination, gateway, flags, _, _, _, mask, *_ = line.split()
        subnet = IPv4Network((socket.ntohl(int(destination, 16)), int(mask, 16).bit_count()), strict=False)
        has_gateway = int(flags, 16) & _RTF_GATEWAY
        yield subnet, device, str(IPv4Address(socket.ntohl(int(gateway, 16)))) if has_gateway else ""


def _addresses(site: OverlaySite) -> dict[str, str]:
    """Return {first IPv4 address of an interface: its name}."""
    devices = (name for _, name in socket.if_nameindex() if not site.owns(name) and not name.startswith("veth"))
    return {address: device for device in devices if (address := interface_address(device))}


def _has_capabilities(*numbers: int) -> bool:
    [line] = [line for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("CapEff:")]
    return all(int(line.split()[1], 16) >> number & 1 for number in numbers)


def _shares_network(path: str) -> bool:
    """Return whether a process of root in this network namespace listens on the socket."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        pid, user, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        return user == 0 and Path(f"/proc/{pid}/ns/net").samefile("/proc/self/ns/net")
    return False


def _load_bridge_filter() -> bool:
    return Path("/proc/sys/net/bridge").exists() or _modprobe("br_netfilter")


def _modprobe(*words: str) -> bool:
    program = find_program("modprobe")
    return bool(program) and subprocess.run([program, *words], capture_output=True, check=False).returncode == 0  # noqa: S603
