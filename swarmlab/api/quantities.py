"""Parses and formats quantities: durations, bytes, CPUs and generic resources.

All values are exact integers. Invalid text raises `InvalidSpec` with the text and the expected form; the caller adds
the name of its field or flag.
"""

import re
from collections.abc import Iterable
from fractions import Fraction

from swarmlab.api.errors import InvalidSpec
from swarmlab.api.resources import DiscreteGenericResource, GenericResource, NamedGenericResource
from swarmlab.api.value import HOUR, MICROSECOND, MILLISECOND, MINUTE, SECOND, Duration

_SPANS = {
    "h": HOUR,
    "m": MINUTE,
    "s": SECOND,
    "ms": MILLISECOND,
    "us": MICROSECOND,
    "\N{MICRO SIGN}s": MICROSECOND,
    "\N{GREEK SMALL LETTER MU}s": MICROSECOND,
    "ns": Duration(1),
}
#: Limit of the text length, since int() rejects very long numbers.
_LENGTH = 100
_NUMBER = r"(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)"
_SPAN = re.compile(rf"({_NUMBER})({'|'.join(sorted(_SPANS, key=len, reverse=True))})")
#: A number as Go reads it: with a sign, and an exponent of up to two digits.
_GO_NUMBER = rf"\+?{_NUMBER}(?:[eE][+-]?[0-9]{{1,2}})?"
_BYTES = re.compile(rf"({_GO_NUMBER}) ?([kmgtp]?)i?b?", re.IGNORECASE)
_UNITS = "kmgtp"
#: Go's `big.Rat` also reads a ratio.
_RATIONAL = re.compile(rf"{_GO_NUMBER}|\+?[0-9]+/0*[1-9][0-9]*")
_INTEGER = re.compile(r"[+-]?[0-9]+")
_FRACTION = re.compile(r"([+-]?[0-9]+)\.([0-9]*)")
#: Largest value of a signed 64-bit field.
MAX_INT64 = 2**63 - 1
NANO = 1_000_000_000


def parse_duration(text: str) -> Duration:
    """Parse a duration such as `1h30m`, `500ms`, `1.5s`, `-2s` or `0`, in Go's format. Truncated to nanoseconds."""
    wanted = "a span such as 1h30m, 10s or 500ms"
    sign, rest = (-1, text[1:]) if text.startswith("-") else (1, text.removeprefix("+"))
    if rest == "0":
        return Duration(0)
    total, end = Fraction(0), 0
    for part in _SPAN.finditer(rest[:_LENGTH]):
        if part.start() != end:
            break
        total += Fraction(part[1]) * _SPANS[part[2]]
        end = part.end()
    if not rest or end != len(rest):
        raise InvalidSpec(f"{text!r}, wanted: {wanted}")
    if total > MAX_INT64:
        raise InvalidSpec(f"{text!r}, wanted: {wanted}, at most 292 years")
    return Duration(sign * int(total))


def check_duration_text(value: object, name: str) -> str:
    """Return the Python argument `name` if it is a string. A number could mean seconds or nanoseconds."""
    if not isinstance(value, str):
        raise InvalidSpec(f"{name} is {value!r}, wanted: a string with a unit, such as '600s' or '1h30m'")
    return value


def parse_long_duration(text: str) -> Duration:
    """Parse a duration that may begin with days, such as `1d12h`."""
    days = re.fullmatch(r"([0-9]{1,5}(?:\.[0-9]+)?)d([0-9].*)?", text)
    if days is None:
        return parse_duration(text)
    return Duration(round(float(days[1]) * (24 * HOUR)) + parse_duration(days[2] or "0"))


def format_duration(span: Duration | int) -> str:
    """Format a duration as `1h30m`, `1.5s`, `500ms` or `0s`. `parse_duration` returns the same value."""
    if span == 0:
        return "0s"
    sign, rest = ("-" if span < 0 else ""), abs(span)
    for name, following in (("ns", MICROSECOND), ("us", MILLISECOND), ("ms", SECOND)):
        if rest < following:
            return f"{sign}{_decimal(rest, _SPANS[name])}{name}"
    hours, rest = divmod(rest, HOUR)
    minutes, rest = divmod(rest, MINUTE)
    parts = [
        f"{hours}h" if hours else "",
        f"{minutes}m" if minutes else "",
        f"{_decimal(rest, SECOND)}s" if rest else "",
    ]
    return sign + "".join(parts)


def parse_bytes(text: str) -> int:
    """Parse a size such as `512M`, `1GiB`, `1.5g`, `64 kb`, `2Gi` or `4096`. Units are powers of 1024, as in docker."""
    match = _BYTES.fullmatch(text.strip())
    if match is None or len(text) > _LENGTH:
        raise InvalidSpec(f"{text!r}, wanted: a size such as 512M or 1GiB")
    size = int(Fraction(match[1]) * 1024 ** (_UNITS.index(match[2].lower()) + 1 if match[2] else 0))
    if size > MAX_INT64:
        raise InvalidSpec(f"{text!r}, wanted: a size of at most {MAX_INT64} bytes")
    return size


def format_bytes(size: int) -> str:
    """Format a size with up to four digits, in the largest unit that fits: `512MiB`, `1.5GiB`, `0B`."""
    amount, unit = float(abs(size)), ""
    for larger in _UNITS:
        if amount < 1024:
            break
        amount, unit = amount / 1024, larger.upper() + "i"
    return f"{'-' if size < 0 else ''}{amount:.4g}{unit}B"


def parse_cpus(text: str) -> int:
    """Parse a number of CPUs such as `0.5`, `2`, `1/2`, `5e-1` or, as in Kubernetes, `500m`. Return nano-CPUs."""
    number = text.removesuffix("m")
    if _RATIONAL.fullmatch(number) is None or len(text) > _LENGTH:
        raise InvalidSpec(f"{text!r}, wanted: a number of CPUs such as 2 or 0.5")
    nano = Fraction(number) * NANO / (1 if number == text else 1000)
    if nano != int(nano):
        raise InvalidSpec(f"{text!r}, wanted: a number of CPUs with at most nine decimals")
    if nano > MAX_INT64:
        raise InvalidSpec(f"{text!r}, wanted: at most {MAX_INT64 // NANO} CPUs")
    return int(nano)


def format_cpus(nano: int) -> str:
    """Format nano-CPUs as a number of CPUs: `0.5`, `2`. `parse_cpus` returns the same value."""
    return f"{'-' if nano < 0 else ''}{_decimal(abs(nano), NANO)}"


def parse_generic_resources(text: str) -> tuple[GenericResource, ...]:
    """Parse generic resources: amounts such as `fpga=4`, or named units such as `gpu=u1,gpu=u2`.

    The result is sorted by kind; named units keep their order. Nodes may offer both forms, tasks may request only
    amounts.
    """
    wanted = "KIND=NUMBER or KIND=NAME,KIND=NAME"
    if not text.strip():
        return ()
    if "\n" in text:
        raise InvalidSpec(f"{text!r}, wanted: {wanted}, in one line")
    amounts: dict[str, int] = {}
    units: dict[str, list[str]] = {}
    for term in text.split(","):
        kind, sign, value = (part.strip() for part in term.partition("="))
        if not (kind and sign and value) or "=" in value:
            raise InvalidSpec(f"{term.strip()!r}, wanted: {wanted}")
        if (fraction := _FRACTION.fullmatch(value)) and len(value) <= _LENGTH:
            if fraction[2].strip("0"):
                raise InvalidSpec(
                    f"{term.strip()!r}, wanted: a whole number; a share of one device is an amount of "
                    f"{kind}_any in thousandths, such as {kind}_any=500"
                )
            value = fraction[1]
        if _INTEGER.fullmatch(value) is None or len(value) > _LENGTH:
            units.setdefault(kind, []).append(value)
            continue
        if not 0 <= int(value) <= MAX_INT64:
            raise InvalidSpec(f"{term.strip()!r}, wanted: a number from 0 to {MAX_INT64}")
        if kind in amounts:
            raise InvalidSpec(f"{text!r}, wanted: one number for {kind}")
        amounts[kind] = int(value)
    for kind, names in units.items():
        if kind in amounts:
            raise InvalidSpec(f"{text!r}, wanted: either a number or names for {kind}")
        if len(set(names)) != len(names):
            raise InvalidSpec(f"{text!r}, wanted: each name of {kind} once")
    resources = [generic_amount(kind, value) for kind, value in amounts.items()]
    resources += [generic_unit(kind, name) for kind, names in units.items() for name in names]
    return tuple(sorted(resources, key=_kind_of))


def format_generic_resources(resources: Iterable[GenericResource]) -> str:
    """Format generic resources for `parse_generic_resources`."""
    terms = []
    for resource in resources:
        item = resource.named_resource_spec or resource.discrete_resource_spec
        if item is not None:
            terms.append(f"{item.kind}={item.value}")
    return ",".join(terms)


def generic_amount(kind: str, value: int) -> GenericResource:
    """Return an amount of a generic resource."""
    return GenericResource(discrete_resource_spec=DiscreteGenericResource(kind, value))


def generic_unit(kind: str, name: str) -> GenericResource:
    """Return a named unit of a generic resource."""
    return GenericResource(named_resource_spec=NamedGenericResource(kind, name))


def _kind_of(resource: GenericResource) -> str:
    item = resource.named_resource_spec or resource.discrete_resource_spec
    return item.kind if item is not None else ""


def _decimal(number: int, one: int) -> str:
    """Return `number` / `one` as a decimal without trailing zeros. `one` is a power of ten."""
    whole, rest = divmod(number, one)
    return f"{whole}.{rest:0{len(str(one)) - 1}d}".rstrip("0").rstrip(".") if rest else str(whole)


def count_of(number: int, noun: str) -> str:
    """Return the number with its noun: "1 task", "1,200 tasks"."""
    return f"{number:,} {noun}{'s' if number != 1 else ''}"


def natural_sort_key(text: str) -> str:
    """Return a sort key that puts w2 before w10, as Slurm orders its nodes.

    Since plugin API 1.7.
    """
    return re.sub("[0-9]+", lambda digits: digits[0].zfill(20), text)
