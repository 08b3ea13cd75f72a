"""Parser and formatter for published ports, in docker's short and long notation."""

import ipaddress
import re
from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import known_fields, pick_word, words_of

_SHORT = re.compile(r"(?:(?:(?P<ip>.*):)?(?P<outside>[0-9-]*):)?(?P<inside>[0-9-]+)(?:/(?P<protocol>\w+))?")
_LONG_KEYS = ("target", "published", "protocol", "mode", "name")
_PROTOCOLS, _MODES = words_of(api.PortProtocol), words_of(api.PublishMode)
#: Maximum number of ports in one range; a larger one is probably a typing error.
_RANGE_LIMIT = 1000


def parse_ports(flag: str, text: str, on_address: Callable[[str], None] | None = None) -> tuple[api.PortConfig, ...]:
    """Parse `8080:80/tcp`, `80`, `8080-8082:80-82`, or `target=80,published=8080,protocol=tcp,mode=host`.

    If the published port is missing or 0, the cluster chooses one. The short notation means the ingress mode.
    In stack files, which give `on_address`, it may also publish one target at a range of ports, and begin with an
    address; `on_address` is called with an address other than 0.0.0.0.
    """
    return _parse_long(flag, text) if "=" in text else _parse_short(flag, text.strip(), on_address)


def check_address(flag: str, text: str, on_address: Callable[[str], None]) -> None:
    """Call `on_address` unless `text` stands for all addresses of a node."""
    try:
        address = ipaddress.ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        raise UsageError(f"{flag}: address {text!r}, wanted: an IP address such as 0.0.0.0") from None
    if not address.is_unspecified:
        on_address(text)


def _parse_long(flag: str, text: str) -> tuple[api.PortConfig, ...]:
    values = {key: value or "" for key, value in known_fields(flag, text, _LONG_KEYS)}
    if "target" not in values:
        raise UsageError(f"{flag}: {text!r}: target=PORT is missing")
    return long_ports(flag, values)


def long_ports(flag: str, values: Mapping[str, str]) -> tuple[api.PortConfig, ...]:
    """Return the ports for the values of target, published, protocol, mode and name; `published` may be a range."""
    port = api.PortConfig(
        name=values.get("name", ""),
        protocol=pick_word(f"{flag}: protocol", values.get("protocol") or "tcp", _PROTOCOLS),
        target_port=_number(flag, "target", values["target"], least=1),
        publish_mode=pick_word(f"{flag}: mode", values.get("mode") or "ingress", _MODES),
    )
    published = _range(flag, "published", values.get("published") or "0", least=0)
    return tuple(replace(port, published_port=number) for number in published)


def _parse_short(flag: str, text: str, on_address: Callable[[str], None] | None) -> tuple[api.PortConfig, ...]:
    match = _SHORT.fullmatch(text)
    if match is None:
        raise UsageError(f"{flag}: {text!r}, wanted: PUBLISHED:TARGET such as 8080:80/tcp, or target=80,published=8080")
    if match["ip"] is not None:
        if on_address is None:
            raise UsageError(
                f"{flag}: {text!r}: leave out {match['ip']!r}: ports are published on all addresses of a node"
            )
        if match["ip"]:
            check_address(flag, match["ip"], on_address)
    inside = _range(flag, "target", match["inside"], least=1)
    outside = _range(flag, "published", match["outside"], least=0) if match["outside"] else [0] * len(inside)
    if len(inside) == 1 and on_address is not None:
        inside *= len(outside)
    if len(inside) != len(outside):
        raise UsageError(f"{flag}: {text!r}: {len(outside)} published ports for {len(inside)} targets")
    protocol = pick_word(f"{flag}: protocol", match["protocol"] or "tcp", _PROTOCOLS)
    return tuple(
        api.PortConfig(protocol=protocol, target_port=target, published_port=published)
        for target, published in zip(inside, outside, strict=True)
    )


def _range(flag: str, what: str, text: str, *, least: int) -> list[int]:
    first, dash, last = text.partition("-")
    start = _number(flag, what, first, least=least)
    end = _number(flag, what, last, least=least) if dash else start
    if not start <= end < start + _RANGE_LIMIT:
        raise UsageError(f"{flag}: {what} range {text!r}, wanted: FIRST-LAST with at most {_RANGE_LIMIT} ports")
    return list(range(start, end + 1))


def _number(flag: str, what: str, text: str, *, least: int) -> int:
    if not (text.isascii() and text.isdigit() and least <= int(text) <= 65535):
        raise UsageError(f"{flag}: {what} port {text!r}, wanted: a number from {least} to 65535")
    return int(text)


def format_ports(ports: Iterable[api.PortConfig]) -> str:
    """Return ports as `*:8080->80/tcp, *:9000-9002->9000-9002/tcp`, sorted, with ranges."""
    ordered = sorted(ports, key=lambda port: (port.protocol, port.published_port, port.target_port))
    runs: list[list[api.PortConfig]] = []
    for port in ordered:
        if runs and _continues(runs[-1][-1], port):
            runs[-1].append(port)
        else:
            runs.append([port])
    return ", ".join(
        f"*:{_span(run[0].published_port, run[-1].published_port)}"
        f"->{_span(run[0].target_port, run[-1].target_port)}/{run[0].protocol.name.lower()}"
        for run in runs
    )


def _continues(last: api.PortConfig, port: api.PortConfig) -> bool:
    return (
        port.protocol == last.protocol
        and port.published_port == last.published_port + 1
        and port.target_port == last.target_port + 1
    )


def _span(first: int, last: int) -> str:
    return str(first) if first == last else f"{first}-{last}"
