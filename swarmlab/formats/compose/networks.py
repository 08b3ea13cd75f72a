"""Parser for the networks of a stack file."""

from collections.abc import Collection
from functools import partial

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.formats.compose.parts import declared_name
from swarmlab.formats.compose.yaml_document import Section, latest_values
from swarmlab.formats.docker_json.networks import OVERLAY

#: Keys that describe a network. Those of an external one are ignored, as by docker.
_KEYS = ("attachable", "driver", "driver_opts", "enable_ipv4", "enable_ipv6", "internal", "ipam", "labels")


def read_networks(
    root: Section, stack: str, skipped: Collection[str]
) -> tuple[dict[str, str], tuple[api.NetworkSpec, ...]]:
    """Return {key: full name} of the networks of a file but the `skipped`, and the specs of those that it creates."""
    names: dict[str, str] = {}
    specs = []
    for key, item in root["networks"].entries():
        if key in skipped:
            continue
        names[key], spec = item.parse(partial(_read_network, key=key, stack=stack))
        specs += [spec] if spec is not None else []
    return names, tuple(specs)


def default_network(name: str, stack: str) -> api.NetworkSpec:
    """Return the spec of a network that a stack file only names."""
    return api.NetworkSpec(annotations=api.Annotations(name, {STACK_LABEL: stack}), driver_config=api.Driver(OVERLAY))


def _read_network(section: Section, key: str, stack: str) -> tuple[str, api.NetworkSpec | None]:
    """Return the full name of a network, and its spec unless it is external."""
    name, is_external = declared_name(section, key, stack, ())
    if is_external:
        for item in (section[own] for own in _KEYS):
            if not item.is_off:
                item.warn("ignored: the network is external, so the stack does not create it")
        return name, None
    if section.text_at("enable_ipv4").lower() == "false":
        section["enable_ipv4"].warn("ignored: every network has IPv4")
    spec = replace(
        default_network(name, stack),
        annotations=api.Annotations(name, {**section["labels"].labels(), STACK_LABEL: stack}),
        driver_config=api.Driver(section.text_at("driver") or OVERLAY, section["driver_opts"].labels()),
        ipam=section.parse_at("ipam", _read_ipam),
    )
    return name, section.fill(spec, "attachable", "internal", ipv6_enabled="enable_ipv6")


def _read_ipam(section: Section) -> api.IPAMOptions:
    driver = api.Driver(section.text_at("driver") or "default", section["options"].labels())
    pools = latest_values(section["config"].items(), lambda item: [item.parse(_read_pool)], lambda pool: [pool.subnet])
    return api.IPAMOptions(driver=driver, configs=tuple(pools))


def _read_pool(section: Section) -> api.IPAMConfig:
    pool = section.fill(api.IPAMConfig(), "subnet", "gateway", range="ip_range", reserved="aux_addresses")
    return replace(pool, family=api.AddressFamily.IPV6 if ":" in pool.subnet else api.AddressFamily.IPV4)
