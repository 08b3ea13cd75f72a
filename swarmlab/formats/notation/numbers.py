"""Parsers of numbers, sizes and durations. Each raises a ValueError that says what is wanted.

`swarmlab.api` is imported at the first value that needs it, so that help and completion stay fast.
"""

import sys
from collections.abc import Callable


def _quantity(name: str) -> Callable[[str], int]:
    """Return the parser of that name in `swarmlab.api.quantities`, with its error as a ValueError."""

    def parse(text: str) -> int:
        from swarmlab import api
        from swarmlab.api import quantities

        try:
            return int(getattr(quantities, name)(text))
        except api.InvalidSpec as error:
            raise ValueError(str(error)) from error

    return parse


#: Parses a size such as `512m` or `1g` to bytes.
memory = _quantity("parse_bytes")
#: Parses a number of CPUs such as `0.5` to nano-CPUs.
cpus = _quantity("parse_cpus")


def span(text: str) -> int:
    """Parse a duration >= 0 such as `10s`, `1m30s`, `2d` or `0` to nanoseconds."""
    found = _quantity("parse_long_duration")(text)
    if found < 0:
        raise ValueError(f"{text!r}, wanted: a duration >= 0")
    return found


def count(text: str) -> int:
    """Parse a whole number >= 0."""
    if not text.isascii() or not text.isdigit() or len(text) > 18:
        raise ValueError(f"{text!r}, wanted: a whole number >= 0")
    return int(text)


def positive(text: str) -> int:
    """Parse a whole number >= 1."""
    found = count(text)
    if found < 1:
        raise ValueError(f"{text!r}, wanted: a whole number >= 1")
    return found


def whole_number(least: int, most: int) -> Callable[[str], int]:
    """Return a parser of whole numbers from `least` to `most`."""

    def parse(text: str) -> int:
        found = count(text)
        if not least <= found <= most:
            raise ValueError(f"{text!r}, wanted: a whole number from {least} to {most}")
        return found

    return parse


def integer(text: str) -> int:
    """Parse a whole number, which may be negative."""
    try:
        return -count(text[1:]) if text.startswith("-") else count(text)
    except ValueError:
        raise ValueError(f"{text!r}, wanted: a whole number") from None


def _number(text: str, least: float, most: float, wanted: str, unit: str = "") -> float:
    """Parse a number from `least` to `most`, which may end with `unit`; the error shows what is `wanted`."""
    try:
        found = float(text.strip().removesuffix(unit))
    except ValueError:
        found = float("nan")
    if not least <= found <= most:
        raise ValueError(f"{text!r}, wanted: {wanted}")
    return found


def ratio(text: str) -> float:
    """Parse a number from 0 to 1."""
    return _number(text, 0, 1, "a number from 0 to 1")


def percentage(text: str) -> float:
    """Parse a percentage from 0 to 100, with or without `%`, to a share from 0 to 1."""
    return _number(text, 0, 100, "a percentage from 0 to 100", "%") / 100


def positive_seconds(text: str) -> float:
    """Parse a number of seconds, more than 0 and at most an hour."""
    return _number(text, sys.float_info.min, 3600, "a number of seconds, more than 0 and at most 3600")
