"""Bridge networks that services request: created on the Engine for their first container, removed after the last."""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Any, Protocol

import msgspec

from swarmlab import api
from swarmlab.api.networks import LOCAL_DRIVER
from swarmlab.edges.docker import Engine, EngineApiError
from swarmlab.own_cluster.overlay.host import read_resolver_config
from swarmlab.own_cluster.overlay.names import SEARCH_DOMAIN
from swarmlab.own_cluster.overlay.state import OverlaySite, pool_of
from swarmlab.scheduling.allocator import PREDEFINED_LABEL

CLUSTER_LABEL = "swarmlab.cluster"
#: Label of a user's container for which the gateway of an overlay resolves the names outside the cluster, too.
OVERLAY_DNS_LABEL = "swarmlab.overlay-dns"
#: {supported driver: the mode of a container on the network of this driver that every Engine has}
NETWORK_MODES = {"bridge": "bridge", "host": "host", "null": "none"}
#: Driver option with the name of the bridge, of at most 15 characters.
BRIDGE_OPTION = "com.docker.network.bridge.name"
#: Limit of the wait for a network that another client creates.
CREATE_ROUNDS = 100
ROUND_SECONDS = 0.05
#: First version of the API that creates a container with several networks.
_SEVERAL_NETWORKS = (1, 44)
_FORBIDDEN, _GONE, _CONFLICT = 403, 404, 409

Json = dict[str, Any]


class TaskOverlays(Protocol):
    """Makes the bridges of this machine overlays."""

    @property
    def networks(self) -> tuple[api.Network, ...]:
        """All overlays of the cluster."""

    async def resolve(self, task: api.Task) -> api.Task:
        """Return the task with the MTU of its overlays in their options. Raises `ExecutorError`."""

    async def set_up(self, task: api.Task) -> None:
        """Wait until the bridges of the task, which the Engine has now, are overlays. Raises `ExecutorError`."""


def container_networks(task: api.Task) -> list[tuple[str, Json]]:
    """Return the name of each network of the container on the Engine, and its settings there.

    Without one, the container is on the Engine's bridge. The ingress network is left out: it is for stock Engines, and
    here the relay of the node connects to published ports.
    """
    networks = []
    for attachment in task.networks:
        network = attachment.network or api.Network()
        if network.spec.ingress:
            continue
        if (driver := _driver(network)) not in NETWORK_MODES:
            wanted = ", ".join(sorted(NETWORK_MODES))
            name = api.name_of(network)
            raise api.ExecutorError(f"network {name!r} has the driver {driver!r}; drivers on this node: {wanted}")
        if api.is_own_overlay(network):
            # An alias would hide the virtual address: the Engine answers its own names first.
            options = (
                {"DriverOpts": dict(attachment.driver_attachment_opts)} if attachment.driver_attachment_opts else {}
            )
            networks.append(
                (engine_name(network), options | overlay_endpoint(attachment.addresses[0].partition("/")[0]))
            )
            continue
        aliases = list(attachment.aliases)
        if is_created(network) and (service := task.service_annotations.name):
            aliases.append(service)
            aliases += [f"tasks.{name}" for name in aliases]  # as on stock Engines
        settings = {"Aliases": aliases, "DriverOpts": dict(attachment.driver_attachment_opts)}
        mode = engine_name(network) if is_created(network) else NETWORK_MODES[driver]
        networks.append((mode, {name: value for name, value in settings.items() if value}))
    alone = [mode for mode, _ in networks if mode in ("host", "none")]
    if alone and len(networks) > 1:
        modes = ", ".join(mode for mode, _ in networks)
        raise api.ExecutorError(f"networks {modes}: a container on network {alone[0]} can have no other one")
    return networks


def overlay_endpoint(address: str) -> Json:
    """Return the settings of a container with this address on an overlay."""
    return {"IPAMConfig": {"IPv4Address": address}, "MacAddress": api.default_mac(address)}


def overlay_dns(host_config: Mapping[str, Any], network: api.Network) -> Json:
    """Return the DNS settings of a container on this overlay, from those that it would have without one."""
    machine = read_resolver_config()
    settings: Json = {"Dns": [pool_of(network).gateway, *(host_config.get("Dns") or ())]}
    options = host_config.get("DnsOptions") or machine.options
    if "ndots:0" in options:
        # The Engine sets this itself, and then passes on names without a dot.
        settings["DnsOptions"] = [option for option in options if option != "ndots:0"]
    if any(option.startswith("ndots:") for option in options):
        search = [domain for domain in host_config.get("DnsSearch") or machine.search if domain != "."]
        settings["DnsSearch"] = [SEARCH_DOMAIN, *search]
    return settings


def overlays_of(task: api.Task) -> list[api.Network]:
    """Return the task's networks that are overlays of swarmlab's own nodes."""
    return [one.network for one in task.networks if one.network is not None and api.is_own_overlay(one.network)]


def container_addresses(inspected: Mapping[str, Any], task: api.Task) -> tuple[api.ContainerNetwork, ...]:
    """Return the addresses of an inspected container on the networks of the cluster. They are lost when it ends."""
    endpoints = (inspected.get("NetworkSettings") or {}).get("Networks") or {}
    addresses = []
    for network in created_networks(task):
        settings = endpoints.get(engine_name(network)) or {}
        texts = [
            f"{settings[address]}/{settings[prefix]}"
            for address, prefix in (("IPAddress", "IPPrefixLen"), ("GlobalIPv6Address", "GlobalIPv6PrefixLen"))
            if settings.get(address)
        ]
        if texts and api.is_own_overlay(network):
            addresses.append(_on_overlay(inspected, settings, task, network, tuple(texts)))
        elif texts:
            addresses.append(api.ContainerNetwork(network.id, tuple(texts)))
    return tuple(addresses)


def _on_overlay(
    inspected: Mapping[str, Any], endpoint: Json, task: api.Task, network: api.Network, addresses: tuple[str, ...]
) -> api.ContainerNetwork:
    """Return what the other machines need of a container, beyond what the managers have allocated."""
    names = [inspected["Config"].get("Hostname") or "", inspected["Id"][:12]]
    mac, has_own_dns = endpoint.get("MacAddress") or "", False
    if not task.service_id:
        names = [inspected["Name"].removeprefix("/"), *(endpoint.get("Aliases") or ()), *names]
        has_own_dns = OVERLAY_DNS_LABEL not in (inspected["Config"].get("Labels") or ())
    is_default = mac == api.default_mac(endpoint["IPAddress"])
    names = list(dict.fromkeys(filter(None, names)))
    return api.ContainerNetwork(network.id, addresses, "" if is_default else mac, tuple(names), has_own_dns)


def created_networks(task: api.Task) -> list[api.Network]:
    """Return the task's networks that the cluster creates on the Engine."""
    return [one.network for one in task.networks if one.network is not None and is_created(one.network)]


class EngineNetworks:
    """The networks that clusters created on one Engine, for any number of nodes."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: This client does not remove a new network before its first container exists.
        self._lock = asyncio.Lock()
        #: {attachment: the name of its network}, which stays although no container may have it yet.
        self.held: dict[api.TaskId, str] = {}

    @asynccontextmanager
    async def created(self, task: api.Task, cluster: str) -> AsyncIterator[None]:
        """Create the networks of the task that do not exist yet. The body creates its container there."""
        networks = created_networks(task)
        if not networks:
            yield
            return
        async with self._lock:
            for network in networks:
                await self.create(network, cluster)
            yield

    async def connect(self, task: api.Task, cluster: str, container: str) -> None:
        """Connect the container to its further networks before its start: older Engines create it with one at most."""
        if (further := container_networks(task)[1:]) and not await self.connects_at_creation(task):
            async with self.created(task, cluster):
                for network, settings in further:
                    await self._connect(container, network, settings)

    async def connects_at_creation(self, task: api.Task) -> bool:
        """Return whether the container gets all its networks at its creation.

        Only that sets its MAC addresses on a new Engine. An older one derives them from the IP addresses.
        """
        return bool(overlays_of(task)) and await self._engine.api_version() >= _SEVERAL_NETWORKS

    async def remove_unused(self, cluster: str, keep: Collection[str] = ()) -> None:
        """Remove the networks of the cluster that no container has, running or not. `keep` has names on the Engine."""
        async with self._lock:
            for network in await self._engine.list_json("/networks", label=[f"{CLUSTER_LABEL}={cluster}"]):
                if network["Name"] not in (*self.held.values(), *keep):
                    await self._remove_unused(network["Name"])

    async def create(self, network: api.Network, cluster: str) -> None:
        """Create the network if it does not exist yet."""
        request = network_request(network, cluster)
        name = request["Name"]
        try:
            await self._engine.request("POST", "/networks/create", body=msgspec.json.encode(request))
        except EngineApiError as error:
            if error.status == _CONFLICT:  # it exists
                return
            if api.is_own_overlay(network) and "overlap" in str(error):
                # No route of another program has the subnet, so a removed overlay has it until its last task stops.
                raise api.ExecutorError(f"network {name} waits for its subnet: {error}", temporary=True) from error
            # Another client may be creating it. A container that starts before the network exists would fail.
            is_created = "same bridge name" in str(error)
            for _ in range(CREATE_ROUNDS if is_created else 0):
                if await self._engine.list_json("/networks", name=[name]):
                    return
                await asyncio.sleep(ROUND_SECONDS)
            raise api.ExecutorError(f"network {name}: {error}", temporary=is_created or error.temporary) from error

    async def _connect(self, container: str, network: str, settings: Json) -> None:
        body = msgspec.json.encode({"Container": container, "EndpointConfig": settings})
        try:
            await self._engine.request("POST", f"/networks/{network}/connect", body=body)
        except EngineApiError as error:
            if error.status != _FORBIDDEN:  # it is connected
                raise api.ExecutorError(f"network {network}: {error}", temporary=error.temporary) from error

    async def _remove_unused(self, name: str) -> None:
        # The Engine itself counts only running containers.
        if await self._engine.list_json("/containers/json", network=[name]):
            return
        try:
            await self._engine.request("DELETE", f"/networks/{name}")
        except EngineApiError as error:
            if error.status not in (_FORBIDDEN, _GONE):  # another process uses it again, or removed it
                raise


def network_request(network: api.Network, cluster: str) -> Json:
    """Return the request that creates the network."""
    spec = network.spec
    if spec.network:
        raise api.ExecutorError(f"network {api.name_of(network)!r}: configurations of networks are not supported here")
    ipam = spec.ipam or api.IPAMOptions()
    pools = []
    for pool in ipam.configs:
        fields = {
            "Subnet": pool.subnet,
            "IPRange": pool.range,
            "Gateway": pool.gateway,
            "AuxiliaryAddresses": dict(pool.reserved),
        }
        pools.append({name: value for name, value in fields.items() if value})
    driver = ipam.driver or api.Driver()
    # An Engine may create two networks of one name if it receives both requests at once, but not two of one bridge.
    options = {BRIDGE_OPTION: f"swl-{hashlib.sha256(network.id.encode()).hexdigest()[:11]}"}
    options |= spec.driver_config.options if spec.driver_config is not None else {}
    if api.is_own_overlay(network):
        # The range has only the gateway, so the Engine gives no address by itself: the managers have all others.
        own = pool_of(network)
        pools = [{"Subnet": own.subnet, "Gateway": own.gateway, "IPRange": f"{own.gateway}/32"}]
        options |= {**api.driver_options(network), BRIDGE_OPTION: OverlaySite(cluster, "").bridge(network.id)}
    return {
        "Name": engine_name(network),
        "Driver": _driver(network),
        "Options": options,
        "IPAM": {"Driver": driver.name or "default", "Options": dict(driver.options), "Config": pools},
        "CheckDuplicate": True,
        "Internal": spec.internal,
        "EnableIPv6": spec.ipv6_enabled,
        "Attachable": spec.attachable,
        "Labels": {**spec.annotations.labels, CLUSTER_LABEL: cluster},
    }


def is_created(network: api.Network) -> bool:
    """Return whether the cluster creates the network on each Engine that needs it."""
    return _driver(network) == "bridge" and PREDEFINED_LABEL not in network.spec.annotations.labels


def machine_driver(engine_id: str) -> str:
    """Return the driver of the cluster's networks on the machine whose Engine has this id."""
    return f"{LOCAL_DRIVER}{engine_id[:12]}"


def _driver(network: api.Network) -> str:
    """Return the driver on the Engine. A network of swarmlab's own nodes is a bridge."""
    name = network.driver_state.name if network.driver_state is not None else ""
    return "bridge" if name.startswith(LOCAL_DRIVER) or name == api.OWN_OVERLAY else name


def engine_name(network: api.Network) -> str:
    """Return the network's name on the Engine, which nodes of a cluster share. Other clusters have other ids."""
    return f"{api.name_of(network)}.{network.id}" + (".overlay" if api.is_own_overlay(network) else "")
