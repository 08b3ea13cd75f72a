"""Allocations of services, tasks and nodes: published ports, virtual IP addresses and network attachments."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.allocator.addresses import NODE, SERVICE, TASK, AddressAllocator, NetworkAddress, NoAddress
from swarmlab.scheduling.allocator.carriers import carrier_of
from swarmlab.scheduling.allocator.networks import (
    OVERLAY,
    NetworkNotReady,
    find_network,
    ingress_network,
    is_node_local,
    publishes_through_ingress,
    requested_networks,
    require_network,
)

#: Ports for services that request no number. Source: SwarmKit `portallocator.go`.
DYNAMIC_PORTS = range(30000, 32768)


def ports_of(service: api.Service) -> tuple[api.PortConfig, ...]:
    """Return the ports of the service."""
    return service.endpoint.ports if service.endpoint is not None else ()


def virtual_ip_addresses(service: api.Service) -> Iterator[NetworkAddress]:
    """Return the virtual IP addresses of the service."""
    vips = service.endpoint.virtual_ips if service.endpoint is not None else ()
    return ((vip.network_id, vip.addr) for vip in vips)


def is_allocated(service: api.Service, view: Snapshot, ingress: api.Network | None) -> bool:
    """Return whether the service's endpoint is up to date: it has the ports and virtual IPs that the spec requests."""
    wanted = set(_wanted_vips(service, view, ingress))
    if service.endpoint is None:
        return service.spec.endpoint is None and not wanted
    if service.endpoint.spec != service.spec.endpoint or (service.spec.endpoint is None and not wanted):
        return False
    return {vip.network_id for vip in service.endpoint.virtual_ips} == wanted


def virtual_ips(
    service: api.Service, view: Snapshot, ingress: api.Network | None, addresses: AddressAllocator
) -> tuple[api.VirtualIP, ...]:
    """Allocate the virtual IP addresses of the service, in the order of its networks. It keeps existing ones.

    Raises:
        NetworkNotReady: One of its networks cannot be used now.
        NoAddress: A network has no free address.
    """
    found = []
    for network_id in _wanted_vips(service, view, ingress):
        network = require_network(view, network_id)
        # The API has one virtual IP per service and network, so use the first address, which is IPv4.
        found.append(api.VirtualIP(network.id, addresses.allocate((SERVICE, service.id), network.id)[0]))
    return tuple(found)


def endpoint(
    service: api.Service, ports: tuple[api.PortConfig, ...], vips: tuple[api.VirtualIP, ...]
) -> api.Endpoint | None:
    """Return the endpoint with these ports and addresses; None if the service needs none."""
    if service.spec.endpoint is None and not vips:
        return None
    return api.Endpoint(spec=service.spec.endpoint, ports=ports, virtual_ips=vips)


def _wanted_vips(service: api.Service, view: Snapshot, ingress: api.Network | None) -> Iterable[api.NetworkId]:
    """Return the networks on which the service needs a virtual IP. Names of unknown networks are returned as given."""
    if service.spec.endpoint is not None and service.spec.endpoint.mode != api.ResolutionMode.VIP:
        return ()
    wanted: dict[api.NetworkId, None] = {}
    if ingress is not None and publishes_through_ingress(service):
        wanted[ingress.id] = None
    for request in requested_networks(None, service):
        network = find_network(view, request.target)
        if network is None:
            try:
                require_network(view, request.target)
            except NetworkNotReady:
                wanted[api.NetworkId(request.target)] = None
        elif not is_node_local(network):
            wanted[network.id] = None
    return wanted


_Key = tuple[api.PortProtocol, int]


class PortTaken(api.Precondition):
    """A port cannot be allocated. `owner` is the service that has it; None if no dynamic port is left."""

    def __init__(self, message: str, owner: api.ServiceId | None = None) -> None:
        super().__init__(message)
        self.owner = owner


class PortAllocator:
    """Allocates ingress ports. For each protocol, a port has at most one owner.

    It is an index of the ports in the endpoints of the services.
    """

    def __init__(self) -> None:
        #: Owner of each port.
        self._owners: dict[_Key, api.ServiceId] = {}
        #: {service: its ports}, without services that have none.
        self._held: dict[api.ServiceId, tuple[_Key, ...]] = {}
        #: The next dynamic port to try, so that a port that was just released is not reused at once.
        self._next: dict[api.PortProtocol, int] = {}

    def owner(self, protocol: api.PortProtocol, port: int) -> api.ServiceId | None:
        return self._owners.get((protocol, port))

    def set_ports(self, service: api.ServiceId, ports: Iterable[api.PortConfig]) -> bool:
        """Set the service's ingress ports, skipping any that another service owns. Return whether one was released."""
        wanted = tuple(
            dict.fromkeys(
                (port.protocol, port.published_port)
                for port in ports
                if port.publish_mode == api.PublishMode.INGRESS
                and port.published_port
                and self._owners.get((port.protocol, port.published_port), service) == service
            )
        )
        before = self._held.pop(service, ())
        for key in before:
            del self._owners[key]
        for key in wanted:
            self._owners[key] = service
            if key[1] in DYNAMIC_PORTS:
                self._next[key[0]] = key[1] + 1
        if wanted:
            self._held[service] = wanted
        return not set(before) <= set(wanted)

    def ports_for(
        self, service: api.Service, requested: api.EndpointSpec, taken: dict[_Key, api.ServiceId]
    ) -> tuple[api.PortConfig, ...]:
        """Allocate all requested ports of the service, or none.

        A requested number is allocated exactly. Without a number, the service keeps its port with the same name,
        protocol and target, or gets the next free dynamic port. Ports that are published on hosts need no allocation
        and are returned as requested. `taken` has the ports allocated since the last update of this index; the new ones
        are added.

        Raises:
            PortTaken: A port has another owner, or no dynamic port is left. Nothing is allocated then.
        """
        mine: dict[_Key, api.ServiceId] = {}

        def free(key: _Key) -> bool:
            return key not in mine and taken.get(key, self._owners.get(key, service.id)) == service.id

        for port in requested.ports:
            key = (port.protocol, port.published_port)
            if port.publish_mode == api.PublishMode.INGRESS and port.published_port:
                if not free(key):
                    owner = taken.get(key) or self._owners.get(key)
                    raise PortTaken(f"port {key[1]}/{key[0].name.lower()} is published already", owner)
                mine[key] = service.id
        kept = _kept_ports(service)
        allocated = []
        for port in requested.ports:
            number = port.published_port
            if port.publish_mode == api.PublishMode.INGRESS and not number:
                numbers = kept.get(_identity(port), [])
                before = (port.protocol, numbers.pop(0) if numbers else 0)
                key = before if before[1] and free(before) else self._next_free(port.protocol, free)
                mine[key] = service.id
                number = key[1]
            allocated.append(replace(port, published_port=number))
        taken.update(mine)
        return tuple(allocated)

    def _next_free(self, protocol: api.PortProtocol, free: Callable[[_Key], bool]) -> _Key:
        first = self._next.get(protocol, DYNAMIC_PORTS.start)
        count = len(DYNAMIC_PORTS)
        for step in range(count):
            key = (protocol, DYNAMIC_PORTS.start + (first - DYNAMIC_PORTS.start + step) % count)
            if free(key):
                self._next[protocol] = key[1] + 1
                return key
        every = f"{DYNAMIC_PORTS[0]}-{DYNAMIC_PORTS[-1]}"
        raise PortTaken(f"no dynamic {protocol.name.lower()} port is free: all of {every} are published")


def _identity(port: api.PortConfig) -> tuple[str, api.PortProtocol, int]:
    """Return the key by which a port keeps its dynamic number across updates: (name, protocol, target port)."""
    return port.name, port.protocol, port.target_port


def _kept_ports(service: api.Service) -> dict[tuple[str, api.PortProtocol, int], list[int]]:
    kept: dict[tuple[str, api.PortProtocol, int], list[int]] = {}
    for port in service.endpoint.ports if service.endpoint is not None else ():
        if port.publish_mode == api.PublishMode.INGRESS:
            kept.setdefault(_identity(port), []).append(port.published_port)
    return kept


#: {network id: the network, and the requested attachment}, in the order of the task's attachments.
RequestedNetworks = Mapping[api.NetworkId, tuple[api.Network, api.NetworkAttachmentConfig]]


def attachment_addresses(attachments: tuple[api.NetworkAttachment, ...]) -> Iterator[NetworkAddress]:
    """Return the addresses in the attachments."""
    return (
        (attachment.network.id, text)
        for attachment in attachments
        if attachment.network is not None
        for text in attachment.addresses
    )


def task_attachments(
    task: api.Task, requests: RequestedNetworks, addresses: AddressAllocator
) -> tuple[api.NetworkAttachment, ...]:
    """Allocate the attachments of a task.

    Raises:
        NoAddress: A network has no address for it. Nothing is allocated then.
    """
    owner = (TASK, task.id)
    with addresses.transaction(owner):
        return tuple(
            api.NetworkAttachment(
                network=network,
                addresses=() if is_node_local(network) else addresses.allocate(owner, network.id, request.addresses),
                aliases=request.aliases,
                driver_attachment_opts=request.driver_attachment_opts,
            )
            for network, request in requests.values()
        )


def future_networks(service: api.Service, view: Snapshot) -> tuple[api.NetworkAttachment, ...]:
    """Return the networks of the service's next task, without addresses; none if one of them is not ready."""
    try:
        requests = requested_attachments(None, service, view, ingress_network(view.networks()))
    except NetworkNotReady:
        return ()
    return tuple(
        api.NetworkAttachment(network=network, aliases=request.aliases) for network, request in requests.values()
    )


def requested_attachments(
    task: api.Task | None, service: api.Service | None, view: Snapshot, ingress: api.Network | None
) -> RequestedNetworks:
    """Return the networks of a task: first the ingress network, then the requested ones in their order.

    If `task` is None, return the networks that the service's next task would get.

    Raises:
        NetworkNotReady: A network cannot be used now.
    """
    requests: dict[api.NetworkId, tuple[api.Network, api.NetworkAttachmentConfig]] = {}
    if ingress is not None and service is not None and publishes_through_ingress(service):
        requests[ingress.id] = require_network(view, ingress.id), api.NetworkAttachmentConfig(target=ingress.id)
    for request in requested_networks(task, service):
        network = require_network(view, request.target)
        requests.setdefault(network.id, (network, request))
    return requests


#: The (node, networks) entry of a task that needs no node attachment.
_NOWHERE: tuple[api.NodeId, tuple[api.NetworkId, ...]] = (api.NodeId(""), ())


class NodeAttachments:
    """Tracks which networks the tasks of each node use, and so which attachments the node needs.

    It is an index of the tasks that are on nodes and have not ended.
    """

    def __init__(self) -> None:
        #: {task: its node and networks}, without tasks that use no network.
        self._of: dict[api.TaskId, tuple[api.NodeId, tuple[api.NetworkId, ...]]] = {}
        #: {node: {network: number of its tasks that use it}}
        self._uses: defaultdict[api.NodeId, Counter[api.NetworkId]] = defaultdict(Counter)

    def update(self, task: api.Task, *, removed: bool = False) -> set[api.NodeId]:
        """Track a change of the task. Return the nodes that now need other attachments."""
        networks: tuple[api.NetworkId, ...] = ()
        if task.node_id and api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING and not removed:
            # On swarmlab's own overlays, a node needs no address of its own for load balancing.
            stock = tuple(one for one in task.networks if not api.is_own_overlay(one.network))
            networks = tuple(dict.fromkeys(network_id for network_id, _ in attachment_addresses(stock)))
        before, now = self._of.pop(task.id, _NOWHERE), (task.node_id, networks) if networks else _NOWHERE
        if now != _NOWHERE:
            self._of[task.id] = now
        if now == before:
            return set()
        changed = set()
        for (node_id, used), step in ((before, -1), (now, 1)):
            for network_id in used:
                uses = self._uses[node_id]
                uses[network_id] += step
                if uses[network_id] == max(0, step):  # The count has just fallen to 0, or risen to 1.
                    changed.add(node_id)
        return changed

    def attached_nodes(self) -> Iterator[api.NodeId]:
        """Return the nodes that need any attachment, sorted."""
        return iter(sorted(node_id for node_id, uses in self._uses.items() if +uses))

    def with_attachments(
        self, node: api.Node, view: Snapshot, ingress: api.Network | None, addresses: AddressAllocator
    ) -> tuple[api.Node, tuple[NoAddress, ...]]:
        """Return the node with exactly the attachments that it needs, and the errors of those that failed.

        Every node with overlay networks needs the ingress network. Existing attachments stay as they are.
        """
        needed = sorted(+self._uses[node.id])
        if ingress is not None and ingress.driver_state is not None and carrier_of(node) == OVERLAY:
            needed = [ingress.id, *(network_id for network_id in needed if network_id != ingress.id)]
        present = {each.network.id: each for each in node.attachments if each.network is not None}
        attachments, missing = [], []
        for network_id in needed:
            if network_id in present:
                attachments.append(present[network_id])
                continue
            network = view.network(network_id)
            if network is None:
                continue
            try:
                allocated = addresses.allocate((NODE, node.id), network_id)
            except NoAddress as error:
                missing.append(error)
                continue
            # The attachment is the node's load balancer address, and there is only one even with IPv4 and IPv6.
            attachments.append(api.NetworkAttachment(network=network, addresses=allocated[:1]))
        if set(present) == {each.network.id for each in attachments if each.network is not None}:
            return node, tuple(missing)
        return replace(node, attachments=tuple(attachments)), tuple(missing)
