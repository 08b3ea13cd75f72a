"""Overlay networks between swarmlab's own nodes: what the nodes report, and what the managers send to them."""

import ipaddress
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import lru_cache

from swarmlab.api.nodes import HostRoute, NodeNetwork
from swarmlab.api.objects import Network, Node
from swarmlab.api.value import NetworkId, NodeId, ServiceId, TaskId, Value

#: Network driver of these overlays. `overlay` is that of stock Engines, which find each other by another protocol.
OWN_OVERLAY = "swarmlab-overlay"
#: Driver that a node needs in addition for an encrypted one.
ENCRYPTED_OVERLAY = f"{OWN_OVERLAY}-encrypted"
#: Options of a network, with Docker's names.
MTU_OPTION = "com.docker.network.driver.mtu"
VXLAN_LIST = "com.docker.network.driver.overlay.vxlanid_list"
#: Default UDP port of VXLAN. WireGuard has the next one.
DATA_PATH_PORT = 4789
#: Those that a cluster may choose, as in Docker.
DATA_PATH_PORTS = range(1024, 49152)
#: Port of the resolver at each gateway. Queries to port 53 are redirected, which leaves that port to published ones.
RESOLVER_PORT = 7353
#: With the id of an overlay, a key of `NodeNetwork.errors`: the overlay works there, but its names do not.
NAMES_ERROR = "names/"
#: Bytes that VXLAN adds to a packet, and those that WireGuard adds to that.
VXLAN_BYTES, WIREGUARD_BYTES = 50, 80
#: Seconds for which a client may keep the address of a name. A withdrawn task goes on for as long.
NAME_TTL = 1
#: Time for the other nodes to drop a task that its own node is about to stop, and for its name to expire.
WITHDRAWAL_SECONDS = NAME_TTL + 1
#: Part of the error about a network that has a container of a user. It passes soon after that has gone.
HAS_CONTAINER = "is in use by a container"
_MTUS = range(576, 65536)
#: Most addresses of a route that stands for one network of machines.
_LARGEST_LAN = 1 << 16


class OverlayNode(Value, frozen=True, kw_only=True):
    """A node that carries overlays."""

    id: NodeId = NodeId("")
    #: The IPv4 address at which the other nodes reach it.
    address: str = ""
    #: These are as in `NodeNetwork`.
    machine: str = ""
    mtu: int = 0
    public_key: str = ""
    is_down: bool = False


class OverlayAddress(Value, frozen=True, kw_only=True):
    """The address of a task or service on one overlay."""

    network_id: NetworkId = NetworkId("")
    #: Without a prefix. Empty for a service with the endpoint mode `dnsrr`.
    address: str = ""
    #: Its DNS names there, in lower case. The first one answers reverse queries.
    names: tuple[str, ...] = ()
    #: Empty: it follows from the address.
    mac_address: str = ""


class OverlayService(Value, frozen=True, kw_only=True):
    """A service on overlays."""

    id: ServiceId = ServiceId("")
    addresses: tuple[OverlayAddress, ...] = ()


class OverlayTask(Value, frozen=True, kw_only=True):
    """A task or an attached container on overlays, from its assignment to a node until its end."""

    id: TaskId = TaskId("")
    node_id: NodeId = NodeId("")
    service_id: ServiceId = ServiceId("")
    addresses: tuple[OverlayAddress, ...] = ()
    #: It runs, and should: it gets new connections.
    is_serving: bool = False
    #: It ran when its node went down, lost its Engine, or began to leave.
    is_lost: bool = False
    #: Other servers resolve the names outside the cluster for it.
    has_own_dns: bool = False
    #: It also has a network that is neither an overlay nor internal.
    has_other_exit: bool = False


class OverlayChanges(Value, frozen=True, kw_only=True):
    """All records of the overlays, or those that changed. A record replaces the earlier one with its id."""

    #: UDP port of VXLAN.
    port: int = 0
    nodes: tuple[OverlayNode, ...] = ()
    networks: tuple[Network, ...] = ()
    services: tuple[OverlayService, ...] = ()
    tasks: tuple[OverlayTask, ...] = ()
    #: Ids of records of any kind.
    removed: tuple[str, ...] = ()


class ListOverlaysRequest(Value, frozen=True):
    """Request of the Docker API of a node for the overlays that the node has received."""


class ListOverlaysResponse(Value, frozen=True):
    """The overlays, sorted by id."""

    networks: tuple[Network, ...] = ()


class AttachContainerRequest(Value, frozen=True):
    """Request of the Docker API of a node for the address of a container that is no task."""

    network_id: NetworkId = NetworkId("")
    #: Empty: any free one.
    address: str = ""


class AttachContainerResponse(Value, frozen=True):
    """The address, which stays allocated while a container of the node has it. The Engine has the network now."""

    address: str = ""


def driver_options(network: Network) -> Mapping[str, str]:
    """Return the options of the network's driver, with those that the allocator has added."""
    driver = network.driver_state or network.spec.driver_config
    return driver.options if driver is not None else {}


def is_own_overlay(network: Network | None) -> bool:
    """Return whether swarmlab's own nodes carry the network as an overlay."""
    return network is not None and network.driver_state is not None and network.driver_state.name == OWN_OVERLAY


def is_encrypted(network: Network) -> bool:
    """Return whether the network has the option `encrypted`. As in Docker, its value does not matter."""
    return "encrypted" in driver_options(network)


def node_network(node: Node) -> NodeNetwork:
    """Return what the node has reported about its network; an empty report for other nodes than swarmlab's."""
    return (node.description.network if node.description is not None else None) or _NO_REPORT


def smallest_mtu(mtus: Iterable[int]) -> int:
    """Return the MTU between all nodes, from that of each. Unknown and absurd ones do not count."""
    return min((mtu for mtu in mtus if mtu in _MTUS), default=1500)


def overlay_mtu(network: Network, underlay: int) -> int:
    """Return the MTU of an overlay between nodes with the MTU `underlay`."""
    wanted = driver_options(network).get(MTU_OPTION, "")
    if wanted.isdecimal() and int(wanted):
        return int(wanted)
    return underlay - VXLAN_BYTES - (WIREGUARD_BYTES if is_encrypted(network) else 0)


def tunnel_bytes(*, is_encrypted: bool) -> int:
    """Return what the tunnels add to a packet on the wire. `WIREGUARD_BYTES` also has room for IPv6."""
    return VXLAN_BYTES + (WIREGUARD_BYTES - 20 if is_encrypted else 0)


def overlapping_route(routes: Iterable[HostRoute], subnet: str) -> HostRoute | None:
    """Return the first route that conflicts with the subnet, or None.

    A route to a whole range around the subnet, as a VPN adds, does not: the subnet's own route is more specific.
    """
    first, end = _bounds(subnet)
    for route in routes:
        own_first, own_end = _bounds(route.subnet)
        if own_first < end and first < own_end and own_end - own_first <= max(_LARGEST_LAN, end - first):
            return route
    return None


@lru_cache(maxsize=1 << 16)
def _bounds(subnet: str) -> tuple[int, int]:
    """Return the first address of an IPv4 subnet and that after its last one. Any other text has no address."""
    with suppress(ValueError):
        parsed = ipaddress.IPv4Network(subnet, strict=False)
        return int(parsed[0]), int(parsed[-1]) + 1
    return 0, 0


@lru_cache(maxsize=1 << 16)
def is_tunnel_address(address: str) -> bool:
    """Return whether a tunnel can lead to the address: it is one of IPv4, and not of the loopback."""
    with suppress(ValueError):
        return not ipaddress.IPv4Address(address).is_loopback
    return False


@lru_cache(maxsize=1 << 16)
def default_mac(address: str) -> str:
    """Return the MAC address of the container with this IPv4 address. Source: Docker Engines before 28."""
    return "02:42:" + bytes(map(int, address.split("."))).hex(":")


_NO_REPORT = NodeNetwork()
