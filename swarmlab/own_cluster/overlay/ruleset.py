"""The table of nftables for the overlays of a machine, and the commands that lead from one such table to another.

Rules depend on the networks. What depends on services and tasks is in sets, so that a change writes a few elements.
Only addresses, numbers and the names of our own devices appear in them, never a text of a user.

| chain | packets | duty |
|---|---|---|
| `guard`, `frames_in` | all that arrive | admit VXLAN frames only from peers, encrypted ones only through WireGuard |
| `balance` | the first of a connection | lead a query to the resolver, and a virtual address to `pick_N` |
| `pick_N` | to a service with N tasks | choose a task at random |
| `unmark` | the first of a connection | clear the mark that `pick_N` has used, since other software may read it |
| `inbound` | to this machine | refuse a service without tasks, and close the gateways to other networks |
| `transit` | forwarded or bridged | isolate the networks, and fit TCP segments to the MTU |
| `source` | from a task to itself | change the source, so that the answer is translated back |
| `outbound`, `frames_out` | from this machine | drop frames of encrypted networks that would miss WireGuard |
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.own_cluster.overlay.state import OverlaySite

#: Bytes of the headers of IP and TCP.
_HEADERS = 40
#: The VXLAN id of a UDP packet.
_VXLAN_ID = "@th,96,24"

#: {name: declaration}. One map for all services loads much faster than one for each.
_SETS = {
    "services": "map services { type ifname . ipv4_addr : verdict; }",
    "backends": "map backends { type ipv4_addr . mark : ipv4_addr; }",
    "virtual": "set virtual { type ifname . ipv4_addr; }",
    "hairpin": "set hairpin { type ipv4_addr . ipv4_addr; }",
    "peers": "set peers { type ipv4_addr; }",
}
#: The Engine deletes the connections of a container that has ended, one by one. That hits a new connection which has
#: taken the port of a closed one meanwhile. So closed ones must be forgotten before their task stops.
TIMEOUTS = "ct timeout closed { protocol tcp; l3proto ip; policy = { time_wait: 1, close: 1 }; }"
#: {chain: its hook}. Each comes before those of the Engine, but `unmark` follows all translations.
_HOOKS = {
    "guard": "type filter hook prerouting priority -300;",
    "balance": "type nat hook prerouting priority -105;",
    "unmark": "type filter hook prerouting priority -99;",
    "inbound": "type filter hook input priority -5;",
    "transit": "type filter hook forward priority -5;",
    "outbound": "type filter hook output priority -300;",
    "source": "type nat hook postrouting priority 95;",
}


class Ruleset(NamedTuple):
    """The content of the table."""

    #: {chain: its rules}
    chains: Mapping[str, Sequence[str]]
    #: {set: {key: its value, or "" in a plain set}}, in the notation of nft.
    elements: Mapping[str, Mapping[str, str]]
    #: Declarations beside the sets. They never change while the table exists.
    objects: Sequence[str] = ()


class BridgeRules(NamedTuple):
    """What the rules need of an overlay on this machine."""

    name: str
    subnet: str
    gateway: str
    is_internal: bool
    mtu: int


class TunnelRules(NamedTuple):
    """What the rules need of the tunnels."""

    port: int
    peers: Sequence[str]
    #: VXLAN ids of the whole cluster.
    plain: Sequence[int]
    encrypted: Sequence[int]


def build_ruleset(
    site: OverlaySite,
    bridges: Sequence[BridgeRules],
    virtual: Mapping[tuple[str, str], Sequence[str]],
    local: Iterable[str],
    tunnels: TunnelRules,
    has_timeouts: bool,
) -> Ruleset:
    """Return the table.

    Args:
        site: The cluster and the machine.
        bridges: The overlays on this machine.
        virtual: {(bridge, virtual address): the addresses of its tasks}
        local: Addresses of the containers on this machine.
        tunnels: The tunnels.
        has_timeouts: Whether the kernel knows `TIMEOUTS`.
    """
    chains: dict[str, list[str]] = {name: [] for name in _HOOKS}
    if has_timeouts:
        chains["balance"].append('meta l4proto tcp iifname . ip daddr @virtual ct timeout set "closed"')
    for chain, rule in (*_tunnel_rules(site, tunnels), *(_bridge_rules(site, bridges) if bridges else ())):
        chains.setdefault(chain, []).append(rule)
    for count in sorted({len(tasks) for tasks in virtual.values() if tasks}):
        # A packet may have been led here just before a change removed its element. Then the first task gets it.
        # The mark carries the number, since nft 1.0.2 refuses `numgen` as part of a key.
        chains[f"pick_{count}"] = [
            f"ct mark set {place} dnat ip to ip daddr . ct mark map @backends"
            for place in (f"numgen random mod {count}", 0)
        ]
    elements = {
        "services": {
            f'"{bridge}" . {address}': f"goto pick_{len(tasks)}"
            for (bridge, address), tasks in virtual.items()
            if tasks
        },
        "backends": {
            f"{address} . {place}": task for (_, address), tasks in virtual.items() for place, task in enumerate(tasks)
        },
        "virtual": {f'"{bridge}" . {address}': "" for bridge, address in virtual},
        "hairpin": {f"{address} . {address}": "" for address in local},
        "peers": dict.fromkeys(tunnels.peers, ""),
    }
    return Ruleset(chains, elements, (TIMEOUTS,) if has_timeouts else ())


def trial_commands() -> str:
    """Return a transaction with each kind of rule that overlays need, for `nft --check`."""
    site = OverlaySite("trial", "trial")
    bridge = BridgeRules(site.bridge("trial"), "192.0.2.0/24", "192.0.2.1", is_internal=True, mtu=1450)
    tasks, tunnels = ("192.0.2.3", "192.0.2.4"), TunnelRules(api.DATA_PATH_PORT, ("198.51.100.1",), (2, 4), (3, 5))
    ruleset = build_ruleset(site, (bridge,), {(bridge.name, "192.0.2.2"): tasks}, tasks, tunnels, has_timeouts=False)
    return nft_commands(site.table, None, ruleset) + "\n"


def _tunnel_rules(site: OverlaySite, tunnels: TunnelRules) -> Iterator[tuple[str, str]]:
    """Yield (chain, rule): frames come only from nodes, and those of encrypted networks only through WireGuard.

    Every packet of the machine passes these chains, so the usual ones leave them after few rules.
    """
    frame = f"udp dport {tunnels.port}"
    plain, secret = (f"{_VXLAN_ID} {_format_set(ids)}" for ids in (tunnels.plain, tunnels.encrypted))
    yield "guard", f"{frame} goto frames_in"
    yield "guard", f'iifname "{site.wireguard}" drop'
    # A container may claim the address of a machine.
    yield "frames_in", 'meta iifkind "bridge" fib saddr . iif oif missing drop'
    # Nothing answers a frame at its source port. Tracking it would only cost time, and an entry for each connection.
    yield "frames_in", f"{plain} ip saddr @peers notrack accept"
    yield "frames_in", f'{secret} ip saddr @peers iifname "{site.wireguard}" notrack accept'
    yield "frames_in", f"{_VXLAN_ID} {_format_set((*tunnels.plain, *tunnels.encrypted))} drop"
    yield "inbound", f"ct state untracked {frame} accept"
    yield "outbound", f"{frame} goto frames_out"
    yield "frames_out", f"{plain} notrack accept"
    yield "frames_out", f'{secret} oifname "{site.wireguard}" notrack accept'
    yield "frames_out", f"{secret} drop"


def _bridge_rules(site: OverlaySite, bridges: Sequence[BridgeRules]) -> Iterator[tuple[str, str]]:
    """Yield (chain, rule) for virtual addresses, names and isolation."""
    ours = f'"{site.bridge_prefix}*"'
    gateway = "iifname . ip daddr " + _format_set(f'"{one.name}" . {one.gateway}' for one in bridges)
    internal = _format_set(f'"{one.name}"' for one in bridges if one.is_internal)
    subnets = _format_set(one.subnet for one in bridges)
    ports = "meta l4proto { tcp, udp }"

    yield "balance", f"{gateway} {ports} th dport 53 redirect to :{api.RESOLVER_PORT}"
    yield "balance", "meta l4proto { tcp, udp, sctp } iifname . ip daddr vmap @services"
    # Without a task it stays as it is. The Engine would take it for an address of a port in mode host.
    yield "balance", "iifname . ip daddr @virtual dnat ip to ip daddr"
    yield "unmark", f"ct state new ct status dnat ct original ip daddr {subnets} ct mark set 0"
    # A task that was chosen for its own request would answer itself, past the translation.
    yield "source", "ct status dnat ip saddr . ip daddr @hairpin masquerade"

    # Gateways and virtual addresses are addresses of this machine, which must not serve its own ports there.
    yield "inbound", "ct state established,related accept"
    yield "inbound", "iifname . ip daddr @virtual ip protocol icmp accept"
    yield "inbound", "iifname . ip daddr @virtual meta l4proto tcp reject with tcp reset"
    yield "inbound", "iifname . ip daddr @virtual reject"
    yield "inbound", f"{gateway} {ports} th dport {api.RESOLVER_PORT} accept"
    if internal:
        yield "inbound", f"iifname {internal} drop"
    yield "inbound", f"{gateway} accept"
    yield "inbound", f'iifname != "lo" ip daddr {subnets} drop'

    # Containers keep the MTU of their start, and a node with a smaller one may have joined since.
    for mtu in sorted({one.mtu for one in bridges}):
        names = _format_set(f'"{one.name}"' for one in bridges if one.mtu == mtu)
        yield "transit", f"tcp flags syn oifname {names} tcp option maxseg size set {mtu - _HEADERS}"
    yield "transit", "iifname . oifname " + _format_set(f'"{one.name}" . "{one.name}"' for one in bridges) + " accept"
    if internal:
        yield "transit", f"iifname {internal} drop"
        yield "transit", f"oifname {internal} drop"
    yield "transit", f"iifname {ours} fib saddr . iif oif missing drop"
    yield "transit", f"oifname {ours} ct state established,related accept"
    yield "transit", f"oifname {ours} ct status dnat accept"  # ports in mode host
    yield "transit", f"oifname {ours} drop"


def _format_set(items: Iterable[object]) -> str:
    """Return an anonymous set; empty without items."""
    text = ", ".join(map(str, items))
    return f"{{ {text} }}" if text else ""


def nft_commands(table: str, present: Ruleset | None, wanted: Ruleset | None) -> str:
    """Return one transaction that leads to `wanted`; empty if there is nothing to do.

    A `present` of None is unknown: the table is replaced. A `wanted` of None removes it.
    """
    name = f"inet {table}"
    lines = []
    if present is None or wanted is None:
        lines += [f"add table {name}", f"delete table {name}"]
    if wanted is None:
        return "\n".join(lines)
    if present is None:
        lines += [f"table {name} {{", *_SETS.values(), *wanted.objects, "}"]
        present = Ruleset({}, {key: {} for key in _SETS})
    # First, since a rule may lead to another chain.
    for chain in (chain for chain in wanted.chains if chain not in present.chains):
        lines.append(f"add chain {name} {chain}" + (f" {{ {_HOOKS[chain]} }}" if chain in _HOOKS else ""))
    for chain, rules in wanted.chains.items():
        if rules != present.chains.get(chain):
            lines += [f"flush chain {name} {chain}", *(f"add rule {name} {chain} {rule}" for rule in rules)]
    for key, elements in wanted.elements.items():
        before = present.elements[key]
        if elements == before:
            continue
        if stale := _format_set(item for item, value in before.items() if elements.get(item) != value):
            lines.append(f"delete element {name} {key} {stale}")
        added = (
            f"{item} : {value}" if value else item for item, value in elements.items() if before.get(item) != value
        )
        if listed := _format_set(added):
            lines.append(f"add element {name} {key} {listed}")
    for chain in sorted(present.chains.keys() - wanted.chains.keys()):
        lines += [f"flush chain {name} {chain}", f"delete chain {name} {chain}"]
    return "\n".join(lines)
