"""Random numbers that are equal on every platform, and the settings and distributions of generators."""

import re
from collections.abc import Callable, Sequence
from difflib import get_close_matches
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.quantities import parse_long_duration
from swarmlab.framework.component import derived_rng
from swarmlab.laboratory.traces.trace import ENDLESS, LONGEST

DAY = api.Duration(24 * api.HOUR)
_PER = {"s": api.SECOND, "m": api.MINUTE, "h": api.HOUR, "d": DAY}


class Setting(NamedTuple):
    """Declaration of a setting."""

    name: str
    #: Parses the value. It raises InvalidSpec or ValueError with the expected form.
    read: Callable[[str], Any]
    #: Default as text. None: the setting is required; "": its value is None if it is not given.
    default: str | None
    what: str


def read_settings(text: str, settings: Sequence[Setting], owner: str) -> dict[str, Any]:
    """Return {setting: value}. The name of the first one may be left out: `scale:2` is `scale:time=2`.

    Raises:
        InvalidSpec: A setting is unknown, missing, invalid or given twice. The message begins with `owner`.
    """
    known = [setting.name for setting in settings]
    given: dict[str, str] = {}
    # The value of a single setting may contain commas.
    whole = len(settings) == 1 and not text.startswith(f"{known[0]}=")
    if whole and text.strip():
        given[known[0]] = text.strip()
    for place, part in enumerate(text.split(",") if text.strip() and not whole else []):
        key, sign, value = (word.strip() for word in part.partition("="))
        if not sign and not place and settings:
            key, value = known[0], part.strip()
        if key not in known:
            raise api.InvalidSpec(
                f"{owner}: unknown setting {key!r}, wanted: {', '.join(known)}{suggest_names(key, known)}"
            )
        if key in given:
            raise api.InvalidSpec(f"{owner}: {key} is given twice")
        given[key] = value
    found: dict[str, Any] = {}
    for setting in settings:
        text_of = given.get(setting.name, setting.default)
        if text_of is None:
            raise api.InvalidSpec(f"{owner}: no {setting.name}, wanted: {setting.what}")
        if not text_of and setting.name not in given:
            found[setting.name] = None
            continue
        try:
            found[setting.name] = setting.read(text_of)
        except (api.InvalidSpec, ValueError) as error:
            raise api.InvalidSpec(f"{owner}: {setting.name} is {text_of!r}, wanted: {expected_value(error)}") from error
    return found


def expected_value(error: Exception) -> str:
    """Return the expected form from an error's message, without the invalid value."""
    return str(error).rpartition("wanted: ")[2]


def suggest_names(word: str, known: Sequence[str]) -> str:
    """Return a hint with the most similar name, or an empty text."""
    found = get_close_matches(word, known, n=1)
    return f"; did you mean {found[0]!r}?" if found else ""


# Parsers. Each raises ValueError with the expected form, or InvalidSpec from swarmlab.api.


def parse_span(text: str) -> api.Duration:
    """Parse a duration >= 0 such as `10m` or `1d12h`."""
    found = parse_long_duration(text)
    if found < 0 or text.startswith("-"):
        raise ValueError("a duration >= 0")
    return api.Duration(found)


def parse_positive_duration(text: str) -> api.Duration:
    """Parse a duration > 0."""
    found = parse_span(text)
    if not found:
        raise ValueError("a duration > 0")
    return found


def count(text: str) -> int:
    """Parse a whole number >= 0, also with `k` or `M`: `10k`, `2M`."""
    match = re.fullmatch(r"([0-9]{1,12})([kM]?)", text)
    if match is None:
        raise ValueError("a whole number >= 0 such as 500 or 10k")
    return int(match[1]) * {"": 1, "k": 1000, "M": 1_000_000}[match[2]]


def parse_positive(text: str) -> int:
    """Parse a whole number >= 1."""
    found = count(text)
    if not found:
        raise ValueError("a whole number >= 1")
    return found


def factor(text: str) -> float:
    """Parse a number > 0."""
    found = _float(text, "a number > 0 such as 0.5")
    if not 0 < found <= 1_000_000:
        raise ValueError("a number > 0 and at most 1000000")
    return found


def share(text: str) -> float:
    """Parse a number from 0 to 1."""
    found = _float(text, "a number from 0 to 1")
    if not 0 <= found <= 1:
        raise ValueError("a number from 0 to 1")
    return found


def rate(text: str) -> float:
    """Parse a rate such as `5/s`, `100/m`, `3/h` or `1000/d`, and return it per second."""
    number, sign, unit = text.partition("/")
    wanted = "a rate such as 5/s, 100/m, 3/h or 1000/d"
    found = _float(number, wanted)
    if not sign or unit not in _PER or not 0 < found <= 1e9:
        raise ValueError(wanted)
    return found * api.SECOND / _PER[unit]


def _float(text: str, wanted: str) -> float:
    if not re.fullmatch(r"[0-9]*\.?[0-9]+(e-?[0-9]+)?", text):
        raise ValueError(wanted)
    return float(text)


class PortableRandom:
    """Random generator for one part of a trace. It does not affect the other parts.

    Numpy guarantees a stable bit stream of `PCG64`, but not stable distributions. So they are computed here.
    """

    def __init__(self, seed: int, name: str) -> None:
        self._bits = np.random.PCG64(derived_rng(seed, name).getrandbits(128))

    def uniform(self, count: int) -> NDArray[np.float64]:
        """Draw numbers >= 0 and < 1."""
        raw = np.asarray(self._bits.random_raw(count), dtype=np.uint64)
        return np.asarray((raw >> np.uint64(11)) * 2.0**-53, dtype=np.float64)

    def exponential(self, count: int) -> NDArray[np.float64]:
        """Draw exponentially distributed numbers with mean 1."""
        return -np.log1p(-self.uniform(count))

    def normal(self, count: int) -> NDArray[np.float64]:
        """Draw numbers from the standard normal distribution, by the Box-Muller method."""
        found: NDArray[np.float64] = np.sqrt(2 * self.exponential(count)) * np.cos(2 * np.pi * self.uniform(count))
        return found

    def integers(self, limits: NDArray[np.int64] | int, count: int) -> NDArray[np.int64]:
        """Draw whole numbers >= 0 and < `limits`, all equally likely."""
        return (self.uniform(count) * limits).astype(np.int64)

    def permutation(self, count: int) -> NDArray[np.int64]:
        """Return the numbers from 0 to `count` - 1 in random order."""
        return np.argsort(np.asarray(self._bits.random_raw(count), dtype=np.uint64), kind="stable")


#: {distribution: (kinds of its arguments, their names)}. "v": a value such as 10m; "n": a plain number.
LAWS = {
    "fixed": ("v", "VALUE"),
    "choice": ("v*", "VALUE:VALUE..., each equally likely"),
    "uniform": ("vv", "LEAST:MOST"),
    "exponential": ("v", "MEAN"),
    "lognormal": ("vn", "MEDIAN:SIGMA, sigma of the logarithm"),
    "pareto": ("vn", "LEAST:ALPHA, a smaller alpha gives a heavier tail; up to 1 the mean is infinite"),
}
#: Limit of heavy tails, as a multiple of the first argument.
TAIL = 100_000


class RandomLaw(NamedTuple):
    """Distribution with its arguments, in the unit of the drawn values."""

    name: str
    arguments: tuple[float, ...]

    def draw(self, rng: PortableRandom, count: int) -> NDArray[np.float64]:
        """Draw `count` values."""
        first, *rest = self.arguments
        match self.name:
            case "fixed":
                return np.full(count, first)
            case "choice":
                return np.array(self.arguments)[rng.integers(len(self.arguments), count)]
            case "uniform":
                return first + (rest[0] - first) * rng.uniform(count)
            case "exponential":
                found = first * rng.exponential(count)
            case "lognormal":
                found = first * np.exp(rest[0] * rng.normal(count))
            case _:
                found = first * np.exp(rng.exponential(count) / rest[0])
        return np.minimum(found, TAIL * first)


def distribution_parser(value: Callable[[str], float]) -> Callable[[str], RandomLaw]:
    """Return a parser of distributions. `value` parses their values; a single value means `fixed`."""

    def read(text: str) -> RandomLaw:
        name, sign, rest = text.partition(":")
        if not sign or name not in LAWS:
            if sign or name in LAWS:
                raise ValueError(f"VALUE, or NAME:ARGUMENT:... with one of {', '.join(LAWS)}")
            name, rest = "fixed", text
        kinds, what = LAWS[name]
        parts = rest.split(":")
        if kinds == "v*":
            kinds = "v" * len(parts)
        if len(parts) != len(kinds):
            raise ValueError(f"{name}:{what}")
        try:
            found = tuple(
                float((value if kind == "v" else factor)(part)) for kind, part in zip(kinds, parts, strict=True)
            )
        except (api.InvalidSpec, ValueError) as error:
            raise ValueError(f"{name}:{what}; {expected_value(error)}") from error
        if name == "uniform" and found[0] > found[1]:
            raise ValueError("uniform:LEAST:MOST, the smaller first")
        return RandomLaw(name, found)

    return read


def parse_lifetime(text: str) -> RandomLaw | None:
    """Parse a distribution of durations. Return None for `endless`."""
    return None if text == "endless" else distribution_parser(parse_positive_duration)(text)


def draw_lifetimes(law: RandomLaw | None, rng: PortableRandom, number: int) -> NDArray[np.int64]:
    """Draw lifetimes in nanoseconds, rounded to milliseconds."""
    if law is None:
        return np.full(number, ENDLESS, dtype=np.int64)
    found = np.minimum(law.draw(rng, number), LONGEST)
    return np.maximum(np.round(found / api.MILLISECOND), 1).astype(np.int64) * api.MILLISECOND
