"""Networks: lookup by id or name, drivers, requests of tasks and services, and subnets."""

import ipaddress
import itertools
import random
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.networks import LOCAL_DRIVER
from swarmlab.framework.store import Snapshot

#: Label of networks that exist on every node by default. Source: SwarmKit `networkallocator.PredefinedLabel`.
PREDEFINED_LABEL = "com.docker.swarm.predefined"


#: Label of the cluster's internal networks. Before the field `ingress` existed, this label and the name "ingress"
#: marked the ingress network.
INTERNAL_LABEL = "com.docker.swarm.internal"


#: {name of a network that exists on every node: its driver}
PREDEFINED = {"bridge": "bridge", "host": "host", "none": "null"}


#: Drivers of networks that each node sets up alone. Source: moby `libnetwork/cnmallocator/drivers_network_linux.go`.
NODE_LOCAL_DRIVERS = frozenset({"bridge", "host", "macvlan", "ipvlan", "null"})


#: The default driver.
OVERLAY = "overlay"


class NetworkNotReady(api.Precondition):
    """A network cannot be used now. An empty message means that `network_id` is not allocated yet."""

    def __init__(self, message: str, network_id: api.NetworkId | None = None) -> None:
        super().__init__(message)
        self.network_id = network_id


def is_ingress(network: api.Network) -> bool:
    """Return whether this is the ingress network, which carries the ports published on all nodes."""
    annotations = network.spec.annotations
    return network.spec.ingress or (annotations.name == "ingress" and INTERNAL_LABEL in annotations.labels)


def driver_of(network: api.Network) -> str:
    """Return the driver that the network requests."""
    wanted = network.spec.driver_config
    return (wanted.name if wanted is not None else "") or OVERLAY


def driver_state_name(network: api.Network) -> str:
    """Return the driver that the network has; empty if it is not allocated."""
    return network.driver_state.name if network.driver_state is not None else ""


def new_ingress_network(engine: api.Node) -> api.Network:
    """Return a new ingress network for the first stock Engine. Its id is derived from that node's id."""
    spec = api.NetworkSpec(annotations=api.Annotations("ingress"), driver_config=api.Driver(OVERLAY), ingress=True)
    return api.Network(id=api.NetworkId(api.new_id(random.Random(f"ingress/{engine.id}"))), spec=spec)


def is_node_local(network: api.Network) -> bool:
    """Return whether each node sets up the network alone, without addresses of the cluster."""
    return driver_state_name(network).startswith(LOCAL_DRIVER) or _has_local_driver(network)


def connects_tasks(network: api.Network) -> bool:
    """Return whether the network connects tasks across nodes, and so needs a choice of driver. Ingress does not."""
    return not (_has_local_driver(network) or is_ingress(network))


def _has_local_driver(network: api.Network) -> bool:
    return driver_of(network) in NODE_LOCAL_DRIVERS or PREDEFINED_LABEL in network.spec.annotations.labels


def find_network(view: Snapshot, target: str) -> api.Network | None:
    """Return the network with this id or name; None if there is none."""
    return view.network(api.NetworkId(target)) or view.by_name(api.Network, target)


def to_removed(network: api.Network) -> api.Network:
    """Return the network marked as removed, as it is stored until its tasks end. It is renamed to free its name."""
    return _with_name(replace(network, pending_delete=True), f"{api.name_of(network)}.{network.id}")


def with_former_name(network: api.Network) -> api.Network:
    """Return a removed network with its original name, without the id suffix that `to_removed` has added."""
    return _with_name(network, api.name_of(network).removesuffix(f".{network.id}"))


def _with_name(network: api.Network, name: str) -> api.Network:
    return replace(network, spec=replace(network.spec, annotations=replace(network.spec.annotations, name=name)))


def predefined_network(name: str) -> api.Network:
    """Return the predefined network of that name, for the attachments of tasks. It is not in the store."""
    driver = api.Driver(PREDEFINED[name])
    annotations = api.Annotations(name, {PREDEFINED_LABEL: "true"})
    return api.Network(
        id=api.NetworkId(name), spec=api.NetworkSpec(annotations=annotations, driver_config=driver), driver_state=driver
    )


def require_network(view: Snapshot, target: str) -> api.Network:
    """Return the allocated network with this id or name.

    Raises:
        NetworkNotReady: It does not exist, is being removed, or is not allocated yet.
    """
    network = find_network(view, target)
    if network is None:
        if target in PREDEFINED:
            return predefined_network(target)
        raise NetworkNotReady(f"network {target} not found")
    if network.pending_delete:
        raise NetworkNotReady(f"network {network.spec.annotations.name} is being removed")
    if network.driver_state is None:
        raise NetworkNotReady("", network.id)
    return network


def requested_networks(task: api.Task | None, service: api.Service | None) -> tuple[api.NetworkAttachmentConfig, ...]:
    """Return the networks that a task requests, in order. Without a task, those of the service's new tasks."""
    spec = task.spec if task is not None else service.spec.task if service is not None else None
    requested = spec.networks if spec is not None else ()
    return requested or (service.spec.networks if service is not None else ())


def publishes_through_ingress(service: api.Service) -> bool:
    """Return whether the service publishes a port on every node."""
    endpoint = service.spec.endpoint
    return endpoint is not None and any(port.publish_mode == api.PublishMode.INGRESS for port in endpoint.ports)


def ingress_network(networks: Iterable[api.Network]) -> api.Network | None:
    """Return the ingress network, or None."""
    return next((network for network in networks if is_ingress(network)), None)


IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


#: Default address pools, and prefix length of the subnets. Source: SwarmKit `networkallocator`.
DEFAULT_POOL = ("10.0.0.0/8",)


DEFAULT_SIZE = 24


#: The part of the default pool where the subnets of swarmlab's own overlays begin. Unlike Docker's, they become routes
#: on the hosts, so they avoid the start of the pool, where most other networks are.
OWN_REGION = ipaddress.IPv4Network("10.64.0.0/11")


#: Fallback pool for swarmlab's own overlays if host routes cover the whole default pool. Docker Engines do not use it.
SPARE_POOL = "172.16.0.0/16"


#: Prefix length of the ingress network: each service with a published port and each of its tasks has an address there.
INGRESS_SIZE = 20


#: Source: moby `libnetwork/drivers/overlay/ovmanager`, vxlanIDStart and vxlanIDEnd.
VXLAN_IDS = range(4096, 1 << 24)


#: {IP version: the longest prefix that leaves addresses for a gateway, a load balancer and a task}
MAX_PREFIX_LENGTH = {4: 29, 6: 125}


class NoSubnet(api.Precondition):
    """The subnets or VXLAN ids of a network cannot be allocated now."""


class _NetworkAllocation(NamedTuple):
    """Subnets and VXLAN ids of one network."""

    name: str
    subnets: tuple[IPNetwork, ...]
    ids: tuple[int, ...]


class SubnetAllocator:
    """Allocates subnets and VXLAN ids to networks.

    It is an index of the networks. A new allocation stays reserved until the network changes, so a later proposal never
    contradicts one that may still be committed.
    """

    def __init__(self) -> None:
        self._allocations: dict[api.NetworkId, _NetworkAllocation] = {}
        #: The next subnet and id to try, so that those that were just released are not reused at once.
        self._next_subnet = 0
        self._next_id = VXLAN_IDS.start

    def register(self, network: api.Network) -> None:
        """Record the subnets and VXLAN ids that the stored network has, replacing any earlier reservation."""
        subnets = tuple(_subnets(network))
        ids = tuple(vxlan_ids(network.driver_state))
        if subnets or ids:
            self._allocations[network.id] = _NetworkAllocation(network.spec.annotations.name, subnets, ids)
            self._next_id = max(self._next_id, *(number + 1 for number in ids if number in VXLAN_IDS), VXLAN_IDS.start)
        else:
            self._allocations.pop(network.id, None)

    def release(self, network_id: api.NetworkId) -> bool:
        """Release all that a removed network had. Return whether there was anything."""
        return self._allocations.pop(network_id, None) is not None

    def allocate(self, network: api.Network, view: Snapshot, driver: str = "") -> api.Network:
        """Allocate all that the network's driver needs, and return the network with it.

        Node-local networks need nothing. Nor do those with a single-machine `driver`, whose Engine picks a free subnet.
        Other networks get a subnet, a gateway and a VXLAN id for each requested pool. Without a request, they get one
        pool; for an overlay of swarmlab's own nodes, a pool to which no node has a route.

        Raises:
            NoSubnet: Another network has a requested subnet or id, or none is left. Or a removed network of this name
                still has tasks, which may write to the volumes of their successors.
        """
        if any(
            one.pending_delete and api.name_of(with_former_name(one)) == api.name_of(network) for one in view.networks()
        ):
            raise NoSubnet("it waits for the last tasks of the removed network of this name to stop")
        options = network.spec.driver_config.options if network.spec.driver_config is not None else {}
        if _has_local_driver(network) or driver.startswith(LOCAL_DRIVER):
            return replace(network, driver_state=api.Driver(driver or driver_of(network), options), ipam=None)
        earlier = self._allocations.pop(network.id, None)
        is_own = driver == api.OWN_OVERLAY
        try:
            ipam = self._ipam(network, view.cluster(), earlier, list(_used_by_hosts(view)) if is_own else None)
            if is_own:
                # Each cluster starts at a different VXLAN id, since several clusters may share a machine.
                self._next_id = max(self._next_id, VXLAN_IDS[_cluster_number(view.cluster()) % (len(VXLAN_IDS) // 2)])
            ids = self._ids(len(ipam.configs), options, earlier)
        except NoSubnet:
            if earlier is not None:
                self._allocations[network.id] = earlier
            raise
        listed = {**options, api.VXLAN_LIST: ",".join(map(str, ids))}
        allocated = replace(
            network, driver_state=api.Driver(driver if is_own else driver_of(network), listed), ipam=ipam
        )
        self._allocations[network.id] = _NetworkAllocation(
            network.spec.annotations.name, tuple(_subnets(allocated)), ids
        )
        return allocated

    def _ipam(
        self,
        network: api.Network,
        cluster: api.Cluster | None,
        earlier: _NetworkAllocation | None,
        routes: list[IPNetwork] | None,
    ) -> api.IPAMOptions:
        """Return the network's address pools, each with a subnet and a gateway.

        `routes`: subnets that the hosts use, which a new subnet must avoid; None unless it is swarmlab's own overlay.
        """
        requested = network.spec.ipam
        driver = requested.driver if requested is not None else None
        if driver is not None and driver.name == "null":
            raise NoSubnet("IPAM driver null gives no addresses, wanted: default")
        configs = requested.configs if requested is not None else ()
        if all(config.family == api.AddressFamily.IPV6 or ":" in config.subnet for config in configs):
            configs = (api.IPAMConfig(family=api.AddressFamily.IPV4), *configs)
        completed: list[api.IPAMConfig] = []
        for place, config in enumerate(configs):
            mine = [ipaddress.ip_network(other.subnet) for other in completed]
            if config.subnet:
                subnet = ipaddress.ip_network(config.subnet, strict=False)
                self._check(subnet, mine)
            elif earlier is not None and place < len(earlier.subnets):
                subnet = earlier.subnets[place]
            else:
                taken = [*mine, *(routes or ())]
                subnet = self._next(cluster, taken, has_many=is_ingress(network), is_own=routes is not None)
            completed.append(_completed(config, subnet))
        options = driver.options if driver is not None else {}
        return api.IPAMOptions(driver=api.Driver("default", options), configs=tuple(completed))

    def _check(self, subnet: IPNetwork, mine: Iterable[IPNetwork]) -> None:
        longest = MAX_PREFIX_LENGTH[subnet.version]
        if subnet.prefixlen > longest:
            raise NoSubnet(f"subnet {subnet} is too small, wanted: /{longest} or shorter")
        for other in mine:
            if _overlap(subnet, other):
                raise NoSubnet(f"subnet {subnet} overlaps with {other} of the same network")
        for allocation in self._allocations.values():
            for other in allocation.subnets:
                if _overlap(subnet, other):
                    raise NoSubnet(f"subnet {subnet} overlaps with {other} of network {allocation.name}")

    def _next(
        self, cluster: api.Cluster | None, mine: Iterable[IPNetwork], *, has_many: bool = False, is_own: bool = False
    ) -> ipaddress.IPv4Network:
        """Return the next free subnet of the cluster's pools, after the last allocated one and outside of `mine`.

        `has_many`: prefer a large subnet, as the ingress network needs, if the pools allow it. `is_own`: the subnet is
        for an overlay of swarmlab's own nodes.
        """
        pools = [ipaddress.IPv4Network(text, strict=False) for text in default_pools(cluster)]
        size = (cluster.subnetSize if cluster is not None else 0) or DEFAULT_SIZE
        taken = sorted(
            (int(subnet[0]), int(subnet[-1]))
            for subnet in (
                *mine,
                *(subnet for allocation in self._allocations.values() for subnet in allocation.subnets),
            )
            if subnet.version == 4
        )
        has_many = has_many and all(pool.prefixlen <= INGRESS_SIZE - 4 for pool in pools)
        sizes = (min(INGRESS_SIZE, size), size) if has_many else (size,)
        first = self._next_subnet
        if is_own and default_pools(cluster) == DEFAULT_POOL:
            first = max(first, int(OWN_REGION[_cluster_number(cluster) % OWN_REGION.num_addresses]))
            if not any(_free_subnet(pool, size, taken, 0) for pool in pools):
                pools.append(ipaddress.IPv4Network(SPARE_POOL))
        for wanted, start, pool in itertools.product(sizes, (first, 0), pools):
            found = _free_subnet(pool, wanted, taken, start)
            if found is not None:
                self._next_subnet = int(found[-1]) + 1
                return found
        raise NoSubnet(f"no subnet /{size} is left in {', '.join(map(str, pools))}")

    def _ids(self, count: int, options: Mapping[str, str], earlier: _NetworkAllocation | None) -> tuple[int, ...]:
        """Return one VXLAN id per subnet: first the requested ones, then new ones."""
        owners = {number: allocation.name for allocation in self._allocations.values() for number in allocation.ids}
        ids = []
        for number in vxlan_ids(api.Driver(options=options)):
            if number in owners:
                raise NoSubnet(f"VXLAN id {number} belongs to network {owners[number]}")
            ids.append(number)
        if earlier is not None and not ids:
            ids = list(earlier.ids)
        while len(ids) < count:
            ids.append(self._next_vxlan_id({*owners, *ids}))
        return tuple(ids[:count])

    def _next_vxlan_id(self, taken: set[int]) -> int:
        first = self._next_id if self._next_id in VXLAN_IDS else VXLAN_IDS.start
        for number in itertools.chain(range(first, VXLAN_IDS.stop), range(VXLAN_IDS.start, first)):
            if number not in taken:
                self._next_id = number + 1
                return number
        raise NoSubnet(f"no VXLAN id is left of {VXLAN_IDS[0]}-{VXLAN_IDS[-1]}")


def _cluster_number(cluster: api.Cluster | None) -> int:
    return zlib.crc32(cluster.id.encode() if cluster is not None else b"")


def default_pools(cluster: api.Cluster | None) -> tuple[str, ...]:
    """Return the pools from which networks get their subnets."""
    return (cluster.defaultAddressPool if cluster is not None else ()) or DEFAULT_POOL


def vxlan_ids(driver: api.Driver | None) -> Iterator[int]:
    """Return the VXLAN ids in the options of a driver, without invalid ones."""
    listed = driver.options.get(api.VXLAN_LIST, "") if driver is not None else ""
    return (int(text) for text in listed.split(",") if text.strip().isdigit())


def find_overlap(network: api.Network, requested: str) -> str | None:
    """Return the subnet of an allocated network that overlaps with the requested one, or None."""
    wanted = ipaddress.ip_network(requested, strict=False)
    return next((str(subnet) for subnet in _subnets(network) if _overlap(wanted, subnet)), None)


def _used_by_hosts(view: Snapshot) -> Iterator[IPNetwork]:
    """Yield the subnets to which any node has a route, and the addresses of the nodes."""
    for node in view.nodes():
        for text in filter(None, (node.status.addr, *(route.subnet for route in api.node_network(node).routes))):
            with suppress(ValueError):  # A node may report an invalid address.
                yield ipaddress.ip_network(text, strict=False)


def _subnets(network: api.Network) -> Iterator[IPNetwork]:
    configs = network.ipam.configs if network.ipam is not None else ()
    return (ipaddress.ip_network(config.subnet, strict=False) for config in configs if config.subnet)


def _overlap(one: IPNetwork, other: IPNetwork) -> bool:
    return one.version == other.version and one[0] <= other[-1] and other[0] <= one[-1]  # type: ignore[operator]


def _free_subnet(
    pool: ipaddress.IPv4Network, size: int, taken: Iterable[tuple[int, int]], start: int
) -> ipaddress.IPv4Network | None:
    """Return the pool's first free subnet with prefix length `size`, from address `start` on; None if there is none.

    `taken` has the (first, last) addresses of the used subnets as integers, sorted.
    """
    width = 1 << (32 - size)
    candidate = -(-max(start, int(pool[0])) // width) * width
    for first, last in taken:
        if first <= candidate + width - 1 and candidate <= last:
            candidate = -(-(last + 1) // width) * width
    fits = size >= pool.prefixlen and candidate + width - 1 <= int(pool[-1])
    return ipaddress.IPv4Network((candidate, size)) if fits else None


def _completed(config: api.IPAMConfig, subnet: IPNetwork) -> api.IPAMConfig:
    """Return the pool config with its subnet, family and gateway filled in. Raises `NoSubnet` if they conflict."""
    reserved = {ipaddress.ip_interface(text).ip for text in config.reserved.values()}
    within = ipaddress.ip_network(config.range, strict=False) if config.range else subnet
    if within.version != subnet.version or within[0] not in subnet or within[-1] not in subnet:
        raise NoSubnet(f"ip range {config.range} is not in subnet {subnet}")
    gateway = ipaddress.ip_interface(config.gateway).ip if config.gateway else None
    if gateway is None:
        first = within[0] + 1 if within[0] == subnet[0] else within[0]
        while first in reserved:
            first += 1
        gateway = first
    if gateway not in subnet:
        raise NoSubnet(f"gateway {gateway} is not in subnet {subnet}")
    family = api.AddressFamily.IPV4 if subnet.version == 4 else api.AddressFamily.IPV6
    return replace(config, family=family, subnet=str(subnet), gateway=str(gateway))
