"""Finds network problems in the reports of the nodes, and the nodes that an overlay network does not reach.

The scheduler, `doctor`, the web UI and the metrics all use these functions, so they agree.
"""

import ipaddress
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api

#: A network counts as nearly full once this fraction of its addresses is in use.
NEARLY_FULL = 0.8
#: Maximum number of node pairs that are reported per network. A port that is blocked everywhere affects all pairs.
MAX_PAIRS = 200


class NetworkTrouble(api.Value, frozen=True, kw_only=True):
    """One network problem, with a description and a remedy."""

    cause: api.NetworkCause
    #: Names of the affected networks, sorted.
    networks: tuple[str, ...] = ()
    #: Names of the pair of nodes, or of the one node; none for a full subnet.
    nodes: tuple[str, ...] = ()
    text: str
    remedy: str

    def __str__(self) -> str:
        more = f" and {len(self.networks) - 3} more" if len(self.networks) > 3 else ""
        return f"network{'s' if len(self.networks) > 1 else ''} {', '.join(self.networks[:3])}{more}: {self.text}"

    @property
    def is_severe(self) -> bool:
        """Whether traffic is lost, or tasks cannot start."""
        return self.cause != "nearly-full"


class _BrokenPair(NamedTuple):
    """Two nodes between which the network probes fail in both directions."""

    one: api.Node
    other: api.Node
    #: Size in bytes of the largest probe that passes; 0 if none does.
    passed: int
    #: The MTU of the network, in bytes.
    mtu: int


def find_node_troubles(
    nodes: Sequence[api.Node], networks: Iterable[api.Network], port: int = 0
) -> list[NetworkTrouble]:
    """Return the overlay problems of single nodes and of node pairs. `port`: the data path port; 0 is the default."""
    #: {problem, with `networks` left empty: names of the affected networks}
    affected: dict[NetworkTrouble, list[str]] = {}
    for network in sorted(filter(api.is_own_overlay, networks), key=api.name_of):
        pairs = (
            _pair_trouble(pair, network, port or api.DATA_PATH_PORT)
            for pair in islice(_pairs(network, nodes), MAX_PAIRS)
        )
        own = (trouble for _, trouble in _node_troubles(network, nodes))
        for trouble in (*pairs, *own, *_name_troubles(network, nodes)):
            affected.setdefault(trouble, []).append(api.name_of(network))
    return [replace(trouble, networks=tuple(names)) for trouble, names in affected.items()]


def find_full_subnets(networks: Iterable[api.Network], used: Counter[api.NetworkId]) -> list[NetworkTrouble]:
    """Return a problem for each network that is nearly full. `used` is {network: number of addresses in use}."""
    troubles = []
    for network in sorted((one for one in networks if used[one.id]), key=api.name_of):
        pools = [one for one in (network.ipam.configs if network.ipam is not None else ()) if "." in one.subnet]
        size = sum(map(_usable_addresses, pools))
        if size and used[network.id] >= NEARLY_FULL * size:
            subnets = ", ".join(one.subnet for one in pools)
            state = "full" if used[network.id] >= size else "nearly full"
            trouble = NetworkTrouble(
                cause="nearly-full",
                networks=(api.name_of(network),),
                text=f"subnet {subnets} is {state}: {used[network.id]} of {size} addresses are in use",
                remedy="move services to a network with a larger subnet ('swarmlab network create --subnet'), or run "
                "fewer tasks; an update or a move needs a free address for each new task",
            )
            troubles.append(trouble)
    return troubles


def held_addresses(holder: api.StoreObject | None) -> Sequence[api.NetworkId]:
    """Return the network of each address that a task, a service or a node holds."""
    if type(holder) is api.Task:
        if holder.networks and holder.status.state <= api.TaskState.RUNNING:
            return [one.network.id for one in holder.networks if one.network is not None and one.addresses]
    elif type(holder) is api.Service:
        if holder.endpoint is not None:
            return [vip.network_id for vip in holder.endpoint.virtual_ips]
    elif type(holder) is api.Node:
        return [one.network.id for one in holder.attachments if one.network is not None]
    return ()


def unreached_nodes(network: api.Network, nodes: Sequence[api.Node], tasks: Iterable[api.Task]) -> dict[str, str]:
    """Return {id of a node that must get no task on this overlay: reason}.

    Of two nodes that cannot reach each other, only one is excluded: the node with more unreachable peers, else with
    fewer tasks on any network, else the newer node. So the choice is the same for all networks of a service. `tasks` is
    read only if there is such a pair.
    """
    unreached: dict[str, str] = {node.id: trouble.text for node, trouble in _node_troubles(network, nodes)}
    pairs = [pair for pair in _pairs(network, nodes) if pair.one.id not in unreached and pair.other.id not in unreached]
    if not pairs:
        return unreached
    load = Counter(task.node_id for task in tasks if held_addresses(task))
    #: {node: {unreachable peer: their pair}}. Drained nodes are left out, since they have no tasks to reach.
    peers: dict[api.NodeId, dict[api.NodeId, _BrokenPair]] = {}
    for pair in (pair for pair in pairs if api.hosts_tasks(pair.one) and api.hosts_tasks(pair.other)):
        peers.setdefault(pair.one.id, {})[pair.other.id] = pair
        peers.setdefault(pair.other.id, {})[pair.one.id] = pair
    known = {node.id: node for node in nodes}
    while peers:
        worst = max(peers, key=lambda key: (len(peers[key]), -load[key], known[key].meta.created_at or 0, key))
        own = peers.pop(worst)
        what = "large packets" if all(pair.passed for pair in own.values()) else "packets"
        others = ", ".join(sorted(_name(known[key]) for key in own)[:3])
        unreached[worst] = f"{what} of network {api.name_of(network)} do not pass between it and {others}"
        for key in own:
            del peers[key][worst]
            if not peers[key]:
                del peers[key]
    return unreached


def _pairs(network: api.Network, nodes: Sequence[api.Node]) -> Iterator[_BrokenPair]:
    """Yield the pairs of ready nodes between which the packets of the network do not pass.

    Both nodes must report the failure, since probes to a dead machine fail, too, before its node is DOWN. A node that
    cannot set up the network is left out, since it is reported separately.
    """
    is_encrypted = api.is_encrypted(network)
    reporting = [
        node
        for node in nodes
        if api.node_network(node).failed_probes and _is_ready(node) and not _setup_error(node, network)
    ]
    if not reporting:
        return
    mtu = api.overlay_mtu(network, api.smallest_mtu(api.node_network(node).mtu for node in nodes))
    #: {(address of a node, address of its peer): size in bytes of the largest probe that passes}
    failed = {
        (node.status.addr, probe.address): probe.passed
        for node in reporting
        for probe in api.node_network(node).failed_probes
        if probe.is_encrypted == is_encrypted and probe.passed < mtu
    }
    reporting.sort(key=lambda node: (_name(node), node.id))
    for place, one in enumerate(reporting):
        for other in reporting[place + 1 :]:
            there, back = (one.status.addr, other.status.addr), (other.status.addr, one.status.addr)
            if there in failed and back in failed:
                yield _BrokenPair(one, other, min(failed[there], failed[back]), mtu)


def _pair_trouble(pair: _BrokenPair, network: api.Network, port: int) -> NetworkTrouble:
    names = _name(pair.one), _name(pair.other)
    between = f"between {names[0]} ({pair.one.status.addr}) and {names[1]} ({pair.other.status.addr})"
    is_encrypted = api.is_encrypted(network)
    if not pair.passed:
        blocked = f"UDP port {port + is_encrypted}"
        text = f"{blocked} is blocked {between}"
        remedy = f"open {blocked} in both directions, in the firewalls of both machines and between them"
        if is_encrypted:
            text += f", or port {port} is blocked inside WireGuard"
            remedy += f", and port {port} on their interfaces whose names begin with sww"
        remedy += "; a cluster that is created with 'swarmlab swarm init --data-path-port' uses another port"
        return NetworkTrouble(cause="blocked", nodes=names, text=text, remedy=remedy)
    path = pair.passed + api.tunnel_bytes(is_encrypted=is_encrypted)
    remedy = f"create the network again with '--opt {api.MTU_OPTION}={pair.passed}'"
    if api.MTU_OPTION not in api.driver_options(network):
        remedy = f"set the MTU of one of the two machines to {path} ('ip link set DEVICE mtu {path}'), or {remedy}"
    text = f"packets are too large {between}: {pair.mtu} bytes do not pass, {pair.passed} do"
    return NetworkTrouble(cause="too-large", nodes=names, text=text, remedy=remedy)


def _name_troubles(network: api.Network, nodes: Sequence[api.Node]) -> Iterator[NetworkTrouble]:
    """Yield a problem for each node on which DNS fails. Such nodes still get tasks, since many need no DNS."""
    for node in filter(_is_ready, nodes):
        errors, name = api.node_network(node).errors, _name(node)
        if (error := errors.get(api.NAMES_ERROR + network.id)) and network.id not in errors:
            remedy = (
                f"on {name}, run 'ufw allow in on swo+ to any port {api.RESOLVER_PORT}'; in another firewall, open "
                "that port for UDP and TCP on the interfaces whose names begin with swo"
            )
            text = f"the tasks on {name} resolve no names: {error}"
            yield NetworkTrouble(cause="blocked", nodes=(name,), text=text, remedy=remedy)


def _node_troubles(network: api.Network, nodes: Sequence[api.Node]) -> Iterator[tuple[api.Node, NetworkTrouble]]:
    """Yield (node, problem) for each ready node that cannot join the overlay, such as for an overlapping route."""
    carriers = [(node, report) for node in nodes if (report := api.node_network(node)).machine and _is_ready(node)]
    has_tunnels = len({report.machine for _, report in carriers}) > 1
    for node, report in carriers:
        name = _name(node)
        troubles: list[tuple[api.NetworkCause, str, str]] = []
        for config in network.ipam.configs if network.ipam is not None else ():
            if (route := api.overlapping_route(report.routes, config.subnet)) is not None:
                text = f"subnet {config.subnet} overlaps with the route to {route.subnet} on {route.device} of {name}"
                remedy = "remove that route, or create the network again: without --subnet, it gets a free one"
                troubles.append(("overlap", text, remedy))
        if has_tunnels and not api.is_tunnel_address(node.status.addr):
            text = f"no tunnel can lead to {name} at {node.status.addr or 'an unknown address'}"
            troubles.append(("failed", text, "restart its daemon with --advertise-addr and an IPv4 address"))
        if error := _setup_error(node, network):
            remedy = "remove the cause; the node tries again every few seconds"
            troubles.append(("failed", f"{name} cannot set up its part: {error}", remedy))
        for cause, text, remedy in troubles:
            yield node, NetworkTrouble(cause=cause, nodes=(name,), text=text, remedy=remedy)


def _setup_error(node: api.Node, network: api.Network) -> str:
    errors = api.node_network(node).errors
    return errors.get(network.id) or errors.get("", "")


def _usable_addresses(config: api.IPAMConfig) -> int:
    subnet = ipaddress.IPv4Network(config.subnet, strict=False)
    within = ipaddress.IPv4Network(config.range, strict=False) if config.range else subnet
    named = (ipaddress.IPv4Interface(text).ip for text in (config.gateway, *config.reserved.values()) if text)
    return within.num_addresses - sum(address in within for address in {subnet[0], subnet[-1], *named})


def _is_ready(node: api.Node) -> bool:
    return node.status.state is api.NodeState.READY


def _name(node: api.Node) -> str:
    return api.name_of(node) or node.id
