"""Parsers for values of the flags of `service create` and `service update`, which compose files have too."""

import ipaddress
from collections.abc import Sequence
from typing import Any

from swarmlab import api
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import known_fields, labels, split_words, unique


def mode_field(mode: api.Mode, replicas: int | None, max_concurrent: int | None) -> dict[str, Any]:
    """Return the field of a ServiceSpec for its mode. By default there is one replica, and all run together."""
    wanted = 1 if replicas is None else replicas
    match mode:
        case api.Mode.REPLICATED:
            return {"replicated": api.ReplicatedService(wanted)}
        case api.Mode.GLOBAL:
            return {"global_": api.GlobalService()}
        case api.Mode.GLOBAL_JOB:
            return {"global_job": api.GlobalJob()}
        case api.Mode.REPLICATED_JOB:
            return {"replicated_job": api.ReplicatedJob(wanted if max_concurrent is None else max_concurrent, wanted)}


def shell_words(flag: str, text: str) -> tuple[str, ...]:
    """Split `text` as a shell does."""
    try:
        return split_words(text)
    except ValueError as error:
        raise UsageError(f"{flag}: {error}") from error


def credential_spec(text: str) -> api.CredentialSpec:
    """Parse `file://PATH`, `registry://NAME` or `config://NAME`."""
    kind, sign, value = text.partition("://")
    if not (sign and value) or kind not in ("file", "registry", "config"):
        raise UsageError(f"--credential-spec: {text!r}, wanted: file://PATH, registry://NAME or config://NAME")
    return api.CredentialSpec(**{kind: value})


def host_line(flag: str, text: str) -> str:
    """Convert `NAME:IP` or `NAME=IP` to a line of the hosts file: `IP NAME`. IPv6 may have brackets."""
    name, address = split_host(text)
    if address != "host-gateway":
        try:
            ipaddress.ip_address(address)
        except ValueError:
            name = ""
    if not name or name.split() != [name]:
        raise UsageError(f"{flag}: {text!r}, wanted: NAME:IP or NAME=IP, or host-gateway as the address")
    return f"{address} {name}"


def split_host(text: str) -> tuple[str, str]:
    """Split `NAME:IP` or `NAME=IP`; the brackets of an IPv6 address are removed."""
    name, _, address = text.partition("=" if "=" in text else ":")
    address = address.strip()
    return name.strip(), address[1:-1] if address.startswith("[") and address.endswith("]") else address


def capabilities(words: Sequence[str]) -> tuple[str, ...]:
    """Return capabilities in docker's form: upper case with the prefix CAP_, or ALL."""
    names = (word.upper() for word in words)
    return unique(name if name == "ALL" or name.startswith("CAP_") else f"CAP_{name}" for name in names)


def parse_ulimit(flag: str, text: str) -> api.Ulimit:
    """Parse `NAME=SOFT[:HARD]`. The default of HARD is SOFT; -1 is no limit."""
    name, sign, value = text.partition("=")
    soft, _, hard = value.partition(":")
    try:
        limit = api.Ulimit(name, int(soft), int(hard or soft))
    except ValueError:
        limit = api.Ulimit()
    if not (limit.name and sign):
        raise UsageError(f"{flag}: {text!r}, wanted: NAME=SOFT:HARD such as nofile=1024:2048")
    if limit.hard != -1 and (limit.soft == -1 or limit.soft > limit.hard):
        raise UsageError(f"{flag}: {text!r}: the soft limit is above the hard one")
    return limit


def parse_network(flag: str, text: str) -> api.NetworkAttachmentConfig:
    """Parse `NAME` or `name=NAME,alias=ALIAS,driver-opt=KEY=VALUE`."""
    if "=" not in text:
        return api.NetworkAttachmentConfig(target=text)
    found = known_fields(flag, text, ("name", "alias", "driver-opt"))
    names = [value for key, value in found if key == "name" and value]
    if not names:
        raise UsageError(f"{flag}: {text!r}: name=NAME is missing")
    return api.NetworkAttachmentConfig(
        target=names[-1],
        aliases=tuple(value for key, value in found if key == "alias" and value),
        driver_attachment_opts=labels(flag, [value for key, value in found if key == "driver-opt" and value]),
    )


def generics(flag: str, texts: Sequence[str]) -> tuple[api.GenericResource, ...]:
    """Parse `KIND=NUMBER` texts to generic resources."""
    try:
        found = api.parse_generic_resources(",".join(texts))
    except api.InvalidSpec as error:
        raise UsageError(f"{flag}: {error}") from error
    named = [item.named_resource_spec for item in found if item.named_resource_spec is not None]
    if named:
        raise UsageError(f"{flag}: '{named[0].kind}={named[0].value}', wanted: KIND=NUMBER")
    return found


def preferences(flag: str, texts: Sequence[str]) -> tuple[api.PlacementPreference, ...]:
    """Parse `spread=DESCRIPTOR` texts to placement preferences."""
    found = []
    for text in texts:
        kind, _, descriptor = text.partition("=")
        if kind != "spread" or not descriptor:
            raise UsageError(f"{flag}: {text!r}, wanted: spread=node.labels.KEY")
        found.append(api.PlacementPreference(api.SpreadOver(descriptor)))
    return tuple(found)
