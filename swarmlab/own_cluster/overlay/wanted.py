"""What the kernel of a machine must have for the overlays: a pure function of the records."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from swarmlab import api
from swarmlab.own_cluster.overlay.ruleset import BridgeRules, Ruleset, TunnelRules, build_ruleset
from swarmlab.own_cluster.overlay.state import OverlaySite, OverlayState, pool_of, serving_addresses

#: Kinds of entries. A virtual address of a bridge, which answers ARP and ping; the MAC address of an IP address, with
#: which the bridge answers ARP; a MAC address behind the tunnel of a bridge; the machine of a MAC address.
ADDRESS, NEIGHBOUR, BEHIND, REMOTE = "address", "neighbour", "behind", "remote"
#: (kind, device, IP or MAC address)
EntryKey = tuple[str, str, str]


class Tunnel(NamedTuple):
    """A VXLAN device."""

    vxlan_id: int
    port: int
    #: Source address of its packets; empty: that of the route.
    local: str
    #: The WireGuard device through which it sends; empty: none.
    via: str
    mtu: int
    #: Empty for that of probes.
    bridge: str


class WireGuardDevice(NamedTuple):
    """The WireGuard device. Inside it, the machines have the same addresses as outside, so it needs no route."""

    address: str
    port: int
    mtu: int
    #: {address of a machine: its public key}
    peers: Mapping[str, str]
    #: Ids of the overlays that need it.
    networks: frozenset[str]


class KernelState(NamedTuple):
    """All that a machine has for the overlays of a cluster, beside the bridges and containers of its Engine."""

    #: {name of a bridge: its overlay}
    bridges: Mapping[str, api.Network]
    tunnels: Mapping[str, Tunnel]
    #: {entry: the MAC address of a neighbour, the address of a machine, or ""}
    entries: Mapping[EntryKey, str]
    wireguard: WireGuardDevice | None
    #: None: there is no table.
    ruleset: Ruleset | None
    #: {(virtual address, that of a task that gets its new connections)}
    backends: frozenset[tuple[str, str]]
    #: Addresses of the tasks that may still answer.
    alive: frozenset[str]
    #: {(whether through WireGuard, address of a machine): the sizes that its probes must have}
    probes: Mapping[tuple[bool, str], frozenset[int]]
    #: {id of an overlay: why the machine cannot have it}
    errors: Mapping[str, str]


NOTHING = KernelState({}, {}, {}, None, None, frozenset(), frozenset(), {}, {})


class MachineFacts(NamedTuple):
    """What a machine finds out itself."""

    #: Names of its devices. An overlay is on it while the Engine has its bridge.
    devices: Collection[str]
    #: Whether the address at which the others reach it is its own, and not one of a NAT.
    has_address: bool = True
    has_wireguard: bool = True
    #: Addresses of the machines that answer probes.
    answering: Collection[str] = ()
    #: Whether its kernel lets a rule set the timeouts of a connection.
    has_timeouts: bool = True


def own_address(state: OverlayState, site: OverlaySite) -> str:
    """Return the address at which the other machines reach this one; empty if the managers do not have it."""
    own = [(node.is_down, node.id, node.address) for node in state.nodes.values() if node.machine == site.machine]
    return min(own)[2] if own else ""


def find_peers(state: OverlayState, site: OverlaySite) -> dict[str, api.OverlayNode]:
    """Return {address: a node there} of the other machines. A node that is down gives way to one that is not."""
    own = own_address(state, site)
    nodes = sorted(state.nodes.values(), key=lambda node: (not node.is_down, node.id))
    return {
        node.address: node
        for node in (nodes if api.is_tunnel_address(own) else ())
        if node.machine != site.machine and node.address != own and api.is_tunnel_address(node.address)
    }


def probe_mac(address: str) -> str:
    """Return the MAC address to which the probes for a machine are sent."""
    return "02:77" + api.default_mac(address)[5:]


def wanted_state(state: OverlayState, site: OverlaySite, facts: MachineFacts) -> KernelState:
    """Return what the machine must have."""
    if not state.networks:
        return NOTHING
    peers = find_peers(state, site)
    here = {key: state.networks[key] for key in sorted(state.networks) if site.bridge(key) in facts.devices}
    tunnels, wireguard, probes = _connections(state, site, facts, here, peers)
    entries = {
        (REMOTE, site.probe_tunnel(is_encrypted=is_encrypted), probe_mac(address)): address
        for is_encrypted, address in probes
    }
    #: {network: (its bridge, its tunnel)}
    devices = {key: (site.bridge(key), site.tunnel(key)) for key in here}
    #: {node: its address, or "" on this machine}, without nodes that no tunnel leads to.
    remotes = {
        node.id: "" if node.machine == site.machine else node.address
        for node in state.nodes.values()
        if node.machine == site.machine or node.address in peers
    }
    local = []
    for task in state.tasks.values():
        remote = remotes.get(task.node_id)
        for one in task.addresses if remote is not None else ():
            if one.network_id not in devices:
                continue
            bridge, tunnel = devices[one.network_id]
            if not remote:
                local.append(one.address)
            elif tunnel in tunnels:
                mac = one.mac_address or api.default_mac(one.address)
                entries[NEIGHBOUR, bridge, one.address] = mac
                entries[BEHIND, tunnel, mac] = ""
                entries[REMOTE, tunnel, mac] = remote
    alive = state.live_tasks(facts.answering)
    serving = serving_addresses(alive)
    virtual = {
        (devices[one.network_id][0], one.address): sorted(serving.get((service.id, one.network_id), ()))
        for service in state.services.values()
        for one in service.addresses
        if one.address and one.network_id in devices
    }
    entries.update(((ADDRESS, bridge, address), "") for bridge, address in virtual)
    bridges = [
        BridgeRules(devices[key][0], pool_of(one).subnet, pool_of(one).gateway, one.spec.internal, state.mtu_of(one))
        for key, one in here.items()
    ]
    return KernelState(
        bridges={devices[key][0]: network for key, network in here.items()},
        tunnels=tunnels,
        entries=entries,
        wireguard=wireguard,
        ruleset=build_ruleset(site, bridges, virtual, local, _tunnel_rules(state, site, peers), facts.has_timeouts),
        backends=frozenset((address, task) for (_, address), tasks in virtual.items() for task in tasks),
        alive=frozenset(one.address for task in alive for one in task.addresses),
        probes=probes,
        errors={key: "WireGuard is not installed" for key in here if peers and site.tunnel(key) not in tunnels},
    )


def _connections(
    state: OverlayState,
    site: OverlaySite,
    facts: MachineFacts,
    here: Mapping[str, api.Network],
    peers: Mapping[str, api.OverlayNode],
) -> tuple[dict[str, Tunnel], WireGuardDevice | None, dict[tuple[bool, str], frozenset[int]]]:
    """Return the tunnels, the WireGuard device and the probes. A machine without peers needs none of them."""
    tunnels: dict[str, Tunnel] = {}
    probes: dict[tuple[bool, str], frozenset[int]] = {}
    wireguard, own = None, own_address(state, site)
    for is_encrypted in (False, True) if peers else ():
        mtus = {key: state.mtu_of(one) for key, one in state.networks.items() if api.is_encrypted(one) == is_encrypted}
        if not mtus or (is_encrypted and not facts.has_wireguard):
            continue
        sizes = frozenset(mtus.values())
        keys = {address: node.public_key for address, node in sorted(peers.items()) if node.public_key}
        if is_encrypted:
            wireguard = WireGuardDevice(own, state.port + 1, max(sizes) + api.VXLAN_BYTES, keys, frozenset(mtus))
        local, via = (own, site.wireguard) if is_encrypted else (own if facts.has_address else "", "")
        probe_id = site.probe_id(is_encrypted=is_encrypted)
        tunnels[site.probe_tunnel(is_encrypted=is_encrypted)] = Tunnel(probe_id, state.port, local, via, max(sizes), "")
        probes |= {(is_encrypted, address): sizes for address in (keys if is_encrypted else peers)}
        for key in sorted(mtus.keys() & here.keys()):
            tunnels[site.tunnel(key)] = Tunnel(
                _vxlan_id(here[key]), state.port, local, via, mtus[key], site.bridge(key)
            )
    return tunnels, wireguard, probes


def _tunnel_rules(state: OverlayState, site: OverlaySite, peers: Collection[str]) -> TunnelRules:
    ids = {is_encrypted: [site.probe_id(is_encrypted=is_encrypted)] for is_encrypted in (False, True)}
    for network in state.networks.values():
        ids[api.is_encrypted(network)].append(_vxlan_id(network))
    return TunnelRules(state.port, sorted(peers), sorted(ids[False]), sorted(ids[True]))


def _vxlan_id(network: api.Network) -> int:
    return int(api.driver_options(network)[api.VXLAN_LIST].partition(",")[0])
