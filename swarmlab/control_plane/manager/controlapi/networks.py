"""Networks: create, list and delete. The allocator assigns their subnets."""

import ipaddress
import random

from swarmlab import api
from swarmlab.api.validation import check_network_name
from swarmlab.control_plane.manager.controlapi.lookup import (
    EVERYTHING,
    filter_objects,
    get_object,
    require_free_name,
    require_unused,
)
from swarmlab.framework.store import ReferencesNetwork, Snapshot
from swarmlab.scheduling.allocator import (
    MAX_PREFIX_LENGTH,
    NODE_LOCAL_DRIVERS,
    PREDEFINED,
    PREDEFINED_LABEL,
    find_overlap,
    is_ingress,
    publishes_through_ingress,
)
from swarmlab.scheduling.allocator.carriers import (
    NODE_KINDS,
    NODES_OPTION,
    NetworkCarriers,
    why_no_overlay,
)
from swarmlab.scheduling.allocator.networks import to_removed
from swarmlab.scheduling.facts.task_states import tasks_holding

#: Supported drivers; empty is overlay.
DRIVERS = frozenset({"", "overlay"}) | NODE_LOCAL_DRIVERS
#: Drivers with one network on each node, which the engine sets up by itself.
WITHOUT_SETTINGS = frozenset({"host", "null"})
IPAM_DRIVERS = frozenset({"", "default", "null"})
#: What IPv4 needs at least, and what VXLAN carries at most.
MTUS = range(68, 65486)


def create_network(view: Snapshot, spec: api.NetworkSpec, ids: random.Random) -> tuple[api.Changes, api.Network]:
    """Create a network.

    Raises:
        InvalidSpec: The name, driver or addresses are not valid, or an ingress network is to be attachable.
        Forbidden: The spec has the label of predefined networks.
        NameConflict: Another network or a predefined one has this name.
        AlreadyExists: There is an ingress network already.
        Precondition: A requested subnet overlaps with that of another network, or the nodes cannot have the network.
    """
    check_network_name(spec.annotations.name)
    if PREDEFINED_LABEL in spec.annotations.labels:
        raise api.Forbidden(
            f"label {PREDEFINED_LABEL} is for internally created predefined networks and cannot be applied"
        )
    driver = spec.driver_config.name if spec.driver_config is not None else ""
    if driver not in DRIVERS:
        raise api.InvalidSpec(
            f"network driver '{driver}' is not supported, wanted: {', '.join(sorted(filter(None, DRIVERS)))}"
        )
    if driver in WITHOUT_SETTINGS:
        _check_no_settings(driver, spec)
    _check_ipam(spec.ipam, needs_addresses=driver not in NODE_LOCAL_DRIVERS)
    if spec.annotations.name in PREDEFINED:
        raise api.NameConflict(f"network {spec.annotations.name} exists on every node; choose another name")
    if spec.ingress and spec.attachable:
        raise api.InvalidSpec("the ingress network cannot be attachable")
    network = api.Network(id=api.NetworkId(api.new_id(ids)), spec=spec)
    if is_ingress(network):
        for other in view.networks():
            if is_ingress(other):
                raise api.AlreadyExists(f"ingress network ({other.id}) is already present")
    require_free_name(view, api.Network, spec.annotations.name)
    _check_overlap(view, spec)
    if driver not in NODE_LOCAL_DRIVERS and not is_ingress(network):
        _check_carriers(view, network)
    return api.Changes.atomic(api.Create(network)), network


def get_network(view: Snapshot, network_id: api.NetworkId) -> api.Network:
    """Return a network that was not removed. Raises the errors of `get_object`."""
    network = get_object(view, api.Network, network_id)
    if network.pending_delete:
        raise api.NotFound(f"network {network_id} not found")
    return network


def list_networks(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Network, ...]:
    """Return the matching networks, sorted by id, without removed ones."""
    return filter_objects(view.networks(), filters, also=lambda network: not network.pending_delete)


def remove_network(view: Snapshot, network_id: api.NetworkId) -> tuple[api.Changes, None]:
    """Remove the network. While its last tasks stop, it stays in the store, and the allocator deletes it afterwards.

    Clients no longer see it: `docker stack deploy` would not create a network that is listed.

    Raises:
        Precondition: It is predefined, or a service, its rollback or a task needs it.
    """
    network = get_network(view, network_id)
    name = network.spec.annotations.name
    if PREDEFINED_LABEL in network.spec.annotations.labels:
        raise api.Precondition(f"network {name} ({network_id}) is predefined and can't be removed")
    # A spec may refer to a network by name or by id.
    references = (ReferencesNetwork(network.id), ReferencesNetwork(api.NetworkId(name)))
    require_unused(view, f"network {name} ({network_id})", api.Precondition, *references)
    if is_ingress(network):
        for service in view.services():
            if publishes_through_ingress(service):
                raise api.Precondition(
                    f"ingress network cannot be removed because service {service.id} "
                    f"({service.spec.annotations.name}) depends on it"
                )
    elif tasks_holding(view, network_id):
        return api.Changes.atomic(api.Update(to_removed(network))), None
    return api.Changes.atomic(api.Delete(api.Network, network_id)), None


def _check_overlap(view: Snapshot, spec: api.NetworkSpec) -> None:
    """Check that the requested subnets are free. The allocator resolves conflicts of simultaneous requests."""
    for config in spec.ipam.configs if spec.ipam is not None else ():
        for other in list_networks(view) if config.subnet else ():
            subnet = find_overlap(other, config.subnet)
            if subnet is not None:
                whose = f"{other.spec.annotations.name} ({other.id})"
                raise api.Precondition(f"subnet {config.subnet} overlaps with {subnet} of network {whose}")


def _check_carriers(view: Snapshot, network: api.Network) -> None:
    """Check that the nodes can have an overlay as it is requested."""
    name, options = f"network {api.name_of(network)}", api.driver_options(network)
    if (kind := options.get(NODES_OPTION)) is not None and kind not in NODE_KINDS:
        raise api.InvalidSpec(f"{name}: option {NODES_OPTION}: {kind!r}, wanted: {' or '.join(NODE_KINDS)}")
    mtu = options.get(api.MTU_OPTION, "0")
    if not (mtu.isdecimal() and len(mtu) < 10 and (int(mtu) in MTUS or not int(mtu))):
        raise api.InvalidSpec(f"{name}: option {api.MTU_OPTION}: {mtu!r}, wanted: bytes from {MTUS[0]} to {MTUS[-1]}")
    carriers = NetworkCarriers(view.nodes())
    driver = carriers.choose(network, "")
    if driver == api.OWN_OVERLAY and (obstacle := carriers.obstacle(network)):
        raise api.Precondition(f"{name} cannot have {NODES_OPTION}={kind}: {obstacle}")
    if kind is None and driver.startswith(api.LOCAL_DRIVER) and carriers.has_several_machines:
        raise api.Precondition(
            f"{name} cannot connect the machines: {why_no_overlay(network, carriers, view.nodes())}. With the "
            f"option {NODES_OPTION}=one-machine, it is created for one machine, on which all its tasks run. With the "
            "driver bridge, they run anywhere, and reach only those on their own machine"
        )
    for config in network.spec.ipam.configs if network.spec.ipam is not None and driver == api.OWN_OVERLAY else ():
        for node in view.nodes() if config.subnet else ():
            route = api.overlapping_route(api.node_network(node).routes, config.subnet)
            if route is not None and api.hosts_tasks(node):
                raise api.Precondition(
                    f"{name}: subnet {config.subnet} overlaps with the route to {route.subnet} on {route.device} of "
                    f"node {api.name_of(node)}, wanted: a subnet to which no node has a route; "
                    "without one, it gets a free one"
                )


def _check_no_settings(driver: str, spec: api.NetworkSpec) -> None:
    settings = {
        "internal": spec.internal,
        "ipv6": spec.ipv6_enabled,
        "options": spec.driver_config is not None and spec.driver_config.options,
        "subnets": spec.ipam is not None and spec.ipam.configs,
    }
    given = [name for name, value in settings.items() if value]
    if given:
        raise api.InvalidSpec(
            f"{' and '.join(given)} of a network with driver '{driver}': every node has one such network, and it "
            "cannot be configured, wanted: only a name and labels"
        )


def _check_ipam(ipam: api.IPAMOptions | None, *, needs_addresses: bool) -> None:
    if ipam is None:
        return
    driver = ipam.driver.name if ipam.driver is not None else ""
    if driver not in IPAM_DRIVERS:
        raise api.InvalidSpec(f"IPAM driver '{driver}' is not supported, wanted: default or null")
    if driver == "null" and needs_addresses:
        raise api.InvalidSpec(
            "IPAM driver 'null' allocates no addresses, but an overlay network needs them, wanted: default"
        )
    for config in ipam.configs:
        _check_pool(config, needs_addresses=needs_addresses)


def _check_pool(config: api.IPAMConfig, *, needs_addresses: bool) -> None:
    """Check that the parts of the pool are valid addresses within its subnet."""
    subnet = _network("subnet", config.subnet) if config.subnet else None
    if subnet is not None and needs_addresses and subnet.prefixlen > MAX_PREFIX_LENGTH[subnet.version]:
        raise api.InvalidSpec(
            f"ipam configuration: subnet {config.subnet} is too small, wanted: /{MAX_PREFIX_LENGTH[subnet.version]} or "
            "shorter, with room for a gateway, services and tasks"
        )
    within = _network("ip range", config.range) if config.range else None
    if subnet is not None and within is not None and not _holds(subnet, within):
        raise api.InvalidSpec(f"ipam configuration: ip range {config.range} is not in subnet {config.subnet}")
    inside = {"gateway": config.gateway} if config.gateway else {}
    inside |= {f"auxiliary address {name}": address for name, address in config.reserved.items()}
    for what, text in inside.items():
        try:
            address = ipaddress.ip_interface(text).ip
        except ValueError:
            raise api.InvalidSpec(f"ipam configuration: invalid {what} {text!r}, wanted an address") from None
        if subnet is not None and address not in subnet:
            raise api.InvalidSpec(f"ipam configuration: {what} {text} is not in subnet {config.subnet}")


def _network(what: str, text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        raise api.InvalidSpec(f"ipam configuration: invalid {what} {text!r}, wanted an address with a prefix") from None


def _holds(
    outer: ipaddress.IPv4Network | ipaddress.IPv6Network, inner: ipaddress.IPv4Network | ipaddress.IPv6Network
) -> bool:
    return outer.version == inner.version and inner[0] in outer and inner[-1] in outer
