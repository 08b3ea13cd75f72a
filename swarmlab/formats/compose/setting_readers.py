"""Parsers for the values of settings in stack files, by their type."""

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.compose.yaml_document import Item, Section, latest_values, truth
from swarmlab.formats.notation.key_values import unique
from swarmlab.formats.notation.numbers import count, integer
from swarmlab.formats.notation.ports import check_address, long_ports, parse_ports
from swarmlab.formats.notation.service_values import capabilities, host_line
from swarmlab.formats.notation.setting_parsers import PARSERS
from swarmlab.settings import SettingType


def read_ports(ports: Item) -> tuple[api.PortConfig, ...]:
    """Parse `ports`: `8080:80/tcp`, or mappings with target, published, protocol, mode and name."""
    return tuple(dict.fromkeys(latest_values(ports.items(), _ports, _port_keys)))


def _port_keys(port: api.PortConfig) -> list[object]:
    """Return what only one port of a service can have: a published port, else a target."""
    return [(port.protocol, port.published_port, 0 if port.published_port else port.target_port)]


def _ports(item: Item) -> tuple[api.PortConfig, ...]:
    def warn(address: str) -> None:
        item.warn(f"published on all addresses of the nodes, not only on {address}")

    with item.errors():
        return _long_ports(item.section(), warn) if item.is_mapping else parse_ports("port", item.text(), warn)


def _long_ports(section: Section, warn: Callable[[str], None]) -> tuple[api.PortConfig, ...]:
    values = {name: section.text_at(name) for name in ("target", "published", "protocol", "mode", "name")}
    if not values["target"]:
        raise section.error("target is missing")
    found = long_ports("port", values)
    if address := section.text_at("host_ip"):
        check_address("port", address, warn)
    section.finish(ignored=("app_protocol",))
    return found


def _hosts(item: Item) -> tuple[str, ...]:
    """Parse `extra_hosts`: `NAME:IP` or `NAME=IP`, or a mapping of names to one or several addresses."""
    if item.is_mapping:
        entries = [(one, f"{name}={one.text()}") for name, value in item.entries() for one in value.each()]
        return tuple(_host(one, text) for one, text in entries)
    return tuple(latest_values(item.items(), lambda one: [_host(one, one.text())], lambda line: line.split()[1:2]))


def _host(item: Item, text: str) -> str:
    with item.errors():
        return host_line("host", text)


def _ulimit(name: str, item: Item) -> api.Ulimit:
    if item.is_mapping:
        soft, hard = item.parse(lambda entry: (entry.read_at("soft", integer), entry.read_at("hard", integer)))
    else:
        soft = hard = item.read(integer)
    if soft is None or hard is None:
        raise item.error("soft or hard is missing")
    return api.Ulimit(name, soft, hard)


def _generic_resource(section: Section) -> api.GenericResource:
    found = section.parse_at("discrete_resource_spec", _amount)
    if found is None:
        raise section.error("discrete_resource_spec is missing")
    return found


def _kinds(resource: api.GenericResource) -> list[str]:
    amount = resource.discrete_resource_spec
    return [amount.kind] if amount is not None else []


def _amount(section: Section) -> api.GenericResource:
    kind, value = section.text_at("kind"), section.read_at("value", count)
    if not kind or value is None:
        raise section.error("kind or value is missing")
    return api.generic_amount(kind, value)


def _preferences(item: Item) -> tuple[api.PlacementPreference, ...]:
    found = tuple(one.parse(_preference) for one in item.items())
    if len(found) > api.MAX_PREFERENCES:
        raise item.error(f"{len(found)} preferences, wanted: at most {api.MAX_PREFERENCES}")
    return found


def _preference(section: Section) -> api.PlacementPreference:
    descriptor = section.text_at("spread")
    if not descriptor:
        raise section.error("wanted: spread: node.labels.KEY")
    return api.PlacementPreference(api.SpreadOver(descriptor))


def _platform(item: Item) -> tuple[api.Platform, ...]:
    """Parse `linux/arm64`, with an optional variant behind it."""
    system, _, rest = item.text().partition("/")
    return (api.Platform(rest.partition("/")[0], system),) if system else ()


def _probe(item: Item) -> tuple[str, ...]:
    """Parse `test` of a health check."""
    words = item.texts() if item.is_list else ("CMD-SHELL", item.text())
    if words[:1] not in ((), ("NONE",), ("CMD",), ("CMD-SHELL",)):
        item.warn(f"a Docker Engine ignores this health check, wanted: a list such as [CMD, {', '.join(words)}]")
    return words


def _security_options(options: Item) -> api.Privileges:
    """Parse `security_opt`."""
    found = api.Privileges()
    for item in options.items():
        name, value = re.fullmatch(r"([^:=]*)[:=]?(.*)", item.text(), re.DOTALL).groups()  # type: ignore[union-attr]
        kind, _, label = value.partition(":")
        if name == "no-new-privileges" and value in ("", "true", "false"):
            found = replace(found, no_new_privileges=value != "false")
        elif (name, value) == ("apparmor", "unconfined"):
            found = replace(found, apparmor=api.AppArmorOpts(api.AppArmorMode.DISABLED))
        elif (name, value) == ("seccomp", "unconfined"):
            found = replace(found, seccomp=api.SeccompOpts(api.SeccompMode.UNCONFINED))
        elif name == "label" and (value == "disable" or (kind in ("user", "role", "type", "level") and label)):
            selinux = found.selinux_context or api.SELinuxContext()
            given = {"disable": True} if value == "disable" else {kind: label}
            found = replace(found, selinux_context=replace(selinux, **given))
        else:
            raise item.error(
                f"{item.text()!r}, wanted: no-new-privileges:true, label:..., seccomp:unconfined or apparmor:unconfined"
            )
    return found


def _credentials(section: Section) -> api.CredentialSpec:
    section.refuse({"config": "not supported; wanted: file or registry"})
    found = section.fill(api.CredentialSpec(), "file", "registry")
    if bool(found.file) is bool(found.registry):
        raise section.error("wanted: file or registry")
    return found


#: {type: function that returns the value of a key}. `service.py` reads the other types, which need the whole file.
READERS: Mapping[SettingType, Callable[[Item], Any]] = {
    **{kind: partial(lambda parse, item: item.read(parse), parse) for kind, parse in PARSERS.items()},
    SettingType.TEXT: Item.text,
    SettingType.COMMAND: Item.words,
    SettingType.SWITCH: lambda item: item.read(truth),
    SettingType.LABELS: Item.labels,
    SettingType.OPTIONS: Item.labels,
    SettingType.TEXTS: lambda item: unique(item.texts()),
    SettingType.CAPABILITIES: lambda item: capabilities(item.texts()),
    SettingType.PORTS: read_ports,
    SettingType.HOSTS: _hosts,
    SettingType.ULIMITS: lambda item: tuple(_ulimit(name, one) for name, one in item.entries()),
    SettingType.GENERIC_RESOURCES: lambda item: tuple(
        latest_values(item.items(), lambda one: [one.parse(_generic_resource)], _kinds)
    ),
    SettingType.PREFERENCES: _preferences,
    SettingType.PLATFORM: _platform,
    SettingType.PROBE: _probe,
    SettingType.SECURITY_OPTIONS: _security_options,
    SettingType.CREDENTIALS: lambda item: item.parse(_credentials),
}
