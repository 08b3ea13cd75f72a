"""The network commands."""

import argparse
import ipaddress
from collections.abc import Callable, Sequence
from typing import Any

from swarmlab import api
from swarmlab.cli.connection.client import connect
from swarmlab.cli.objects import LABELS, inspect, rm, show_objects  # noqa: F401
from swarmlab.cli.output.formats import format_instant
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import call_with_flags
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import labels


def _driver(one: api.Network) -> str:
    wanted = one.spec.driver_config
    return (wanted.name if wanted is not None else "") or "overlay"


def _subnets(one: api.Network) -> str:
    configs: Sequence[api.IPAMConfig] = one.ipam.configs if one.ipam is not None else ()
    return ", ".join(config.subnet for config in configs)


_COLUMNS: Sequence[Column[Any]] = (
    Column[api.Network]("NETWORK ID", lambda one: one.id, id=True, field="ID"),
    Column[api.Network]("NAME", api.name_of),
    Column[api.Network]("DRIVER", _driver),
    Column[api.Network]("SCOPE", lambda _: "swarm"),
    Column[api.Network]("SUBNET", _subnets),
    Column[api.Network]("ATTACHABLE", lambda one: "yes" if one.spec.attachable else "no", wide=True),
    Column[api.Network]("INTERNAL", lambda one: "yes" if one.spec.internal else "no", wide=True),
    LABELS,
    Column[api.Network]("INTERNAL", lambda one: str(one.spec.internal).lower(), hidden=True),
    Column[api.Network]("IPV6", lambda one: str(one.spec.ipv6_enabled).lower(), hidden=True, field="IPv6"),
    Column[api.Network]("CREATED AT", lambda one: format_instant(one.meta.created_at or 0), hidden=True),
)


async def ls(options: argparse.Namespace) -> None:
    """List networks by name."""
    await show_objects(options, _COLUMNS, {"driver": lambda one, value: _driver(one) == value})


async def create(options: argparse.Namespace) -> None:
    """Create a network and print its id."""
    spec = network_spec(options)
    async with connect(options) as client:
        print((await client.create_network(spec)).id)


def network_spec(options: argparse.Namespace) -> api.NetworkSpec:
    """Return the spec for the flags of `network create`."""
    pools = _pools(options)
    ipam = None
    if pools or options.ipam_driver or options.ipam_opt:
        driver = api.Driver(options.ipam_driver or "default", labels("--ipam-opt", options.ipam_opt))
        ipam = api.IPAMOptions(driver=driver, configs=pools)
    return call_with_flags(
        api.NetworkSpec,
        options,
        annotations=api.Annotations(options.name, labels("--label", options.label)),
        driver_config=api.Driver(options.driver or "overlay", labels("--opt", options.opt)),
        ipv6_enabled=options.ipv6,
        ipam=ipam,
    )


def _pools(options: argparse.Namespace) -> tuple[api.IPAMConfig, ...]:
    """Return a pool for each --subnet, with the range, gateway and reserved addresses inside it."""
    subnets = [_parsed("--subnet", text, ipaddress.ip_network) for text in options.subnet]
    pools: list[dict[str, Any]] = [{"subnet": text, "reserved": {}} for text in options.subnet]

    def pool_of(flag: str, text: str, first: Any) -> dict[str, Any]:
        for subnet, pool in zip(subnets, pools, strict=True):
            if first in subnet:
                return pool
        raise UsageError(f"{flag}: {text}, wanted: an address inside a --subnet")

    for flag, name, parse in (
        ("--ip-range", "range", lambda text: ipaddress.ip_network(text, strict=False)[0]),
        ("--gateway", "gateway", ipaddress.ip_address),
    ):
        for text in getattr(options, name if name == "gateway" else "ip_range"):
            pool = pool_of(flag, text, _parsed(flag, text, parse))
            if name in pool:
                raise UsageError(f"{flag}: {text}: {pool['subnet']} already has {pool[name]}")
            pool[name] = text
    for name, text in labels("--aux-address", options.aux_address).items():
        address = _parsed("--aux-address", text, ipaddress.ip_address)
        pool_of("--aux-address", text, address)["reserved"][name] = text
    return tuple(
        api.IPAMConfig(family=api.AddressFamily.IPV4 if subnet.version == 4 else api.AddressFamily.IPV6, **pool)
        for subnet, pool in zip(subnets, pools, strict=True)
    )


def _parsed(flag: str, text: str, parse: Callable[[str], Any]) -> Any:
    try:
        return parse(text)
    except ValueError as error:
        raise UsageError(f"{flag}: {error}") from None
