"""Networks in Docker's JSON: requests for them, and lists. The networks of a task have another form."""

import ipaddress
from collections.abc import Mapping
from typing import Any

from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.docker_json.codec import format_time, from_json

#: Driver of networks across nodes.
OVERLAY = "overlay"


class SubnetRequest(api.Value, frozen=True, kw_only=True):
    """A pool of addresses."""

    subnet: str = ""
    ip_range: str = ""
    gateway: str = ""
    auxiliary_addresses: Mapping[str, str] = field(default_factory=dict)


class IPAMRequest(api.Value, frozen=True, kw_only=True):
    """The addresses of a network."""

    driver: str = ""
    options: Mapping[str, str] = field(default_factory=dict)
    config: tuple[SubnetRequest, ...] = ()


class ConfigSource(api.Value, frozen=True):
    """The network whose settings this one has."""

    network: str = ""


class NetworkRequest(api.Value, frozen=True, kw_only=True):
    """A request for a network."""

    name: str = ""
    driver: str = ""
    scope: str = ""
    ipam: IPAMRequest | None = None
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    enable_ipv4: bool | None = None
    enable_ipv6: bool = False
    config_only: bool = False
    config_from: ConfigSource = ConfigSource()
    options: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Without effect: names are always unique.
    check_duplicate: bool = False


class ListedNetwork(NetworkRequest, frozen=True, kw_only=True):
    """A network in a list: what was requested, and what the Engine adds."""

    id: str = ""
    created: api.Instant | None = None


def network_spec(wanted: NetworkRequest) -> api.NetworkSpec:
    """Return the spec of the requested network."""
    return api.NetworkSpec(
        annotations=api.Annotations(wanted.name, wanted.labels),
        driver_config=api.Driver(wanted.driver, wanted.options),
        ipv6_enabled=wanted.enable_ipv6,
        internal=wanted.internal,
        ipam=_ipam(wanted.ipam) if wanted.ipam is not None else None,
        attachable=wanted.attachable,
        ingress=wanted.ingress,
        network=wanted.config_from.network or None,
    )


def _ipam(wanted: IPAMRequest) -> api.IPAMOptions:
    pools = tuple(
        api.IPAMConfig(subnet=pool.subnet, range=pool.ip_range, gateway=pool.gateway, reserved=pool.auxiliary_addresses)
        for pool in wanted.config
    )
    return api.IPAMOptions(api.Driver(wanted.driver, wanted.options), pools)


def network_from_json(data: Any, unknown: dict[str, Any] | None = None) -> api.Network:
    """Return a network of a list, with the addresses that it got. It has no version."""
    listed = from_json(ListedNetwork, data, unknown=unknown)
    spec = network_spec(listed)
    return api.Network(
        id=api.NetworkId(listed.id),
        meta=api.Meta(created_at=listed.created),
        spec=replace(spec, driver_config=api.Driver(listed.driver)),
        driver_state=spec.driver_config,
        ipam=spec.ipam,
    )


def network_to_json(network: api.Network, version: tuple[int, int]) -> dict[str, Any]:
    """Return the JSON of a network, which is not that of the networks of a task."""
    spec = network.spec
    pools = network.ipam or spec.ipam or api.IPAMOptions()
    configs = [{"Subnet": pool.subnet, "IPRange": pool.range, "Gateway": _gateway(pool)} for pool in pools.configs]
    return {
        "Name": spec.annotations.name,
        "Id": network.id,
        "Created": format_time(network.meta.created_at),
        "Scope": "swarm",
        "Driver": driver_of(network),
        **({"EnableIPv4": True} if version >= (1, 48) else {}),
        "EnableIPv6": spec.ipv6_enabled,
        "IPAM": {
            "Driver": (pools.driver.name if pools.driver is not None else "") or "default",
            "Options": dict(pools.driver.options) or None if pools.driver is not None else None,
            "Config": [{key: text for key, text in config.items() if text} for config in configs],
        },
        "Internal": spec.internal,
        "Attachable": spec.attachable,
        "Ingress": spec.ingress,
        "ConfigFrom": {"Network": spec.network or ""},
        "ConfigOnly": False,
        "Containers": None,
        "Options": dict(network.driver_state.options) or None if network.driver_state is not None else None,
        "Labels": dict(spec.annotations.labels) or None,
    }


def driver_of(network: api.Network) -> str:
    """Return the name of a network's driver."""
    driver = network.spec.driver_config
    return (driver.name if driver is not None else "") or OVERLAY


def _gateway(pool: api.IPAMConfig) -> str:
    """Return the gateway. By default, Engines use the first address of the subnet."""
    return pool.gateway or (str(ipaddress.ip_network(pool.subnet, strict=False)[1]) if pool.subnet else "")
