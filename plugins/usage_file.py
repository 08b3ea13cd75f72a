"""Plugin `usage_file`: reads the usage of nodes and services from a file of JSON lines.

{"at": 1767225600.0, "node": "w1", "cpu": 1.5, "memory": 2147483648}: at that Unix time the node, given by id or
hostname, used 1.5 cores and 2 GiB. With "service" instead of "node": usage of one task of that service. The plugin
reads the last `usage_file.megabytes` of the file, and uses the lines of the last `usage_file.minutes`. Other keys are
ignored. An invalid line is skipped and logged once; it is an error only if no line is valid.
"""

import logging
import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

import msgspec

from swarmlab.plugin import MINUTE, SECOND, Duration, Instant, Option, Sample, Samples, hookimpl

_log = logging.getLogger(__name__)
#: How far in the future a line's time may be. A later time is a typo, or is in milliseconds.
MAX_TIME_AHEAD = Duration(365 * 24 * 60 * MINUTE)


class UsageLine(msgspec.Struct):
    """A line of the file."""

    at: float
    cpu: float
    memory: float
    node: str = ""
    service: str = ""


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the file, and how much of it to read."""
    return (
        Option("path", "usage.jsonl", "file that a collector adds lines to"),
        Option("interval", 10.0, "seconds between two samples of a node"),
        Option("minutes", 10.0, "maximum age of lines, in minutes"),
        Option("megabytes", 4.0, "size of the end of the file that is read, in MiB"),
    )


@hookimpl
def swarmlab_usage(now: Instant, options: Mapping[str, Any]) -> Samples:
    """Return the samples of the last `usage_file.minutes`."""
    path = Path(options["usage_file.path"])
    begin = now - round(options["usage_file.minutes"] * MINUTE)
    size = round(options["usage_file.megabytes"] * 2**20)
    with path.open("rb") as file:
        end = file.seek(0, 2)
        start = file.seek(max(0, end - size))
        lines = file.read(size).removeprefix(b"\xef\xbb\xbf").split(b"\n")
    # The first line is incomplete if reading did not begin at the start of the file.
    *whole, last = lines[1 if start else 0 :] or [b""]
    samples: list[Sample] = []
    errors: list[str] = []
    for line in filter(bytes.strip, whole):
        try:
            samples.append(_sample(line, now))
        except ValueError as error:
            errors.append(f"{path}: {line[:80].decode(errors='replace')!r}: {error}")
    with suppress(ValueError):  # The last line may still be being written.
        samples.append(_sample(last, now))
    if errors and not samples:
        raise ValueError(errors[0])
    for text in errors:
        _log_once(text)
    return Samples(
        samples=tuple(sample for sample in samples if begin <= sample.at <= now),
        interval=Duration(round(options["usage_file.interval"] * SECOND)),
    )


@lru_cache(maxsize=10_000)
def _log_once(text: str) -> None:
    _log.warning("usage_file: line left out: %s", text)


def _sample(text: bytes, now: Instant) -> Sample:
    """Parse a line. Numbers may be in quotes. Raises ValueError with the reason."""
    line = msgspec.json.decode(text, type=UsageLine, strict=False)
    if not all(math.isfinite(number) and number >= 0 for number in (line.at, line.cpu, line.memory)):
        raise ValueError("a number is below 0 or infinite")
    if bool(line.node) == bool(line.service):
        raise ValueError("wanted: one of node and service")
    if line.at * SECOND > now + MAX_TIME_AHEAD:
        raise ValueError(f"at is {line.at:.0f}, years ahead; wanted: Unix time in seconds")
    return Sample(
        at=Instant(round(line.at * SECOND)),
        node=line.node,
        service=line.service,
        nano_cpus=round(line.cpu * 1e9),
        memory_bytes=round(line.memory),
    )
