"""Parses numbers, times, lists and trackable resources (TRES) as Slurm writes them. All raise InvalidSpec."""

import re

from swarmlab.plugin import SECOND, InvalidSpec

#: Trackable resources: {name in lower case, such as "gres/gpu": amount}. Memory is in megabytes.
Tres = dict[str, float]
#: The names of the trackable resources (TRES) that the model supports.
MODELLED_TRES = re.compile(r"cpu|mem|node|billing|gres/gpu(:.+)?")
#: Slurm's priorities and counts have 32 bits.
_MAX_VALUE = 2**32 - 1


def parse_count(what: str, text: str, least: int = 0) -> int:
    """Parse a whole number."""
    if not re.fullmatch(r"-?[0-9]{1,20}", text) or not least <= int(text) <= _MAX_VALUE:
        raise InvalidSpec(f"{what} is {text!r}, wanted: a whole number from {least} to {_MAX_VALUE}")
    return int(text)


def parse_factor(what: str, text: str) -> float:
    """Parse a decimal number."""
    if not re.fullmatch(r"[0-9]{1,20}(\.[0-9]*)?|\.[0-9]+", text):
        raise InvalidSpec(f"{what} is {text!r}, wanted: a number such as 1.5")
    return float(text)


def parse_time(what: str, text: str) -> int:
    """Return the nanoseconds of M, M:S, H:M:S, D-H, D-H:M or D-H:M:S; 0 for no limit."""
    if text.lower() in ("", "infinite", "unlimited", "none", "-1"):
        return 0
    if not re.fullmatch(r"([0-9]{1,5}-)?[0-9]{1,9}(:[0-9]{1,9}){0,2}", text):
        raise InvalidSpec(f"{what} is {text!r}, wanted: minutes, or a time such as 4:00:00 or 7-0")
    days, _, rest = text.rpartition("-")
    parts = rest.split(":")
    units = (3600, 60, 1) if days or len(parts) == 3 else (60, 1)
    return (int(days or 0) * 86400 + sum(int(part) * unit for part, unit in zip(parts, units, strict=False))) * SECOND


def parse_list(text: str) -> dict[str, str]:
    """Parse `a=1,b` in lower case. An item without a value gets "1"."""
    items = (item.strip().partition("=") for item in text.lower().split(","))
    return {name: value if sign else "1" for name, sign, value in items if name}


def parse_tres(what: str, text: str, *, is_weight: bool = False) -> Tres:
    """Parse `cpu=16,mem=64G`. With `is_weight`, a unit divides: `mem=0.25G` is a weight of 0.25 per gigabyte."""
    amounts = {}
    for name, value in parse_list(text).items():
        match = re.fullmatch(r"(-?(?:[0-9]{1,20}(?:\.[0-9]*)?|\.[0-9]+))([kmgtp]?)", value)
        if match is None or f"{name}=" not in text.lower():
            raise InvalidSpec(f"{what} is {text!r}, wanted: resources such as cpu=16,mem=64G,gres/gpu=2")
        power = " kmgtp".index(match[2]) - 2 * (name == "mem") if match[2] else 0
        amounts[name] = float(match[1]) * 1024.0 ** (-power if is_weight else power)
    return amounts
