"""Parses cells of users' tables: times, dates, sizes, CPUs and devices, as databases and spreadsheets write them.

Each parser takes the unit of plain numbers from the column's name; an empty unit is the default. Errors are `CellError`
or `InvalidSpec`.
"""

import re
from collections.abc import Sequence
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.generation.distributions import DAY, parse_span
from swarmlab.laboratory.traces.trace import ENDLESS, LONGEST

#: How programs write an empty cell.
EMPTY = frozenset({"", "null", "none", "nan", "nat", "n/a", "<na>", "unknown", "\\n"})
_ENDLESS = EMPTY | {"-1", "-1.0", "inf", "+inf", "infinity", "endless"}
#: Smallest plain number of bytes that is not a forgotten unit: 1 TiB in MiB.
MIN_BYTES = 1 << 20
TIME_UNITS = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), api.SECOND),
    **dict.fromkeys(("ms", "msec", "millis", "milliseconds"), api.MILLISECOND),
    **dict.fromkeys(("us", "usec", "micros", "microseconds"), api.MICROSECOND),
    **dict.fromkeys(("ns", "nanos", "nanoseconds"), 1),
    **dict.fromkeys(("min", "mins", "minutes"), api.MINUTE),
    **dict.fromkeys(("h", "hr", "hrs", "hours"), api.HOUR),
    **dict.fromkeys(("d", "day", "days"), DAY),
}
BYTE_UNITS = {"b": "b", "bytes": "b"} | {f"{letter}{end}": letter for letter in "kmgt" for end in ("", "b", "i", "ib")}
CPU_UNITS = {
    **dict.fromkeys(("%", "percent", "pct", "perc", "percentage"), Fraction(1, 100)),
    **dict.fromkeys(("m", "milli", "millis", "mcpu", "millicores"), Fraction(1, 1000)),
    "u": Fraction(1, 10**6),
    **dict.fromkeys(("n", "nanocores"), Fraction(1, 10**9)),
    **dict.fromkeys(("cores", "cpus", "vcpus"), Fraction(1)),
}
_NUMBER = re.compile(r"([0-9]{1,19})(?:\.([0-9]*))?")
_SECONDS = re.compile(r"(?:[0-9]{1,9}+(?:\.[0-9]{1,6}+)? )*+")
_CLOCK = re.compile(r"(?:([0-9]{1,6})(?:-| days?,? \+?))?([0-9]{1,4}):([0-9]{2}):([0-9]{2})(?:\.([0-9]{1,9}))?")
_DATE = re.compile(r"[0-9]{4}[-/][0-9]{1,2}[-/][0-9]{1,2}([ T].*)?")
_GERMAN_DATE = re.compile(r"([0-9]{1,2})\.([0-9]{1,2})\.([0-9]{4})(.*)")
#: Days since 1899 with a part of a day: more decimals than nanoseconds have.
_SERIAL_DATE = re.compile(r"[2-6][0-9]{4}\.[0-9]{10,}")
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
#: As the command `date` prints it in English locales. The name of its zone is ambiguous, and not used.
COMMAND_DATE = re.compile(
    rf"[A-Z][a-z]{{2}} +(?P<day>[0-9]{{1,2}} )?({'|'.join(_MONTHS)}) +(?(day)|([0-9]{{1,2}}) )(?P<year>[0-9]{{4}} )?"
    r"([0-9]{2})(:[0-9:]{5})( [APap][Mm])?+(?(year) (?:[A-Z]{3,5}|[+-][0-9]{2,4})|(?: \S+)? ([0-9]{4}))"
)
_DOUBTFUL_DATE = re.compile(r"[0-9]{1,2}/[0-9]{1,2}/[0-9]{2,4}.*")


class CellError(ValueError):
    """Invalid cell. The message is the expected form."""


def parse_instant(cell: str, unit: str = "") -> int:
    """Parse a time: seconds, a duration since the start, Unix time in s, ms, us or ns, or a date. Return ns.

    Dates without a zone are in UTC.
    """
    if _DATE.fullmatch(cell) or _GERMAN_DATE.fullmatch(cell):
        return _parse_date(cell)
    if printed := COMMAND_DATE.fullmatch(cell):
        early_day, month, day, early_year, hour, rest, half, year = printed.groups()
        day, year = int(early_day or day), int(early_year or year)
        hours = int(hour) % 12 + 12 * (half.upper() == " PM") if half else int(hour)
        return _parse_date(f"{year}-{_MONTHS.index(month) + 1}-{day} {hours:02}{rest}")
    if _DOUBTFUL_DATE.fullmatch(cell):
        raise CellError("a date such as 2026-01-31 13:30, since day and month could be either")
    if _SERIAL_DATE.fullmatch(cell) and not unit:
        raise CellError("a date such as 2026-01-31 13:30; a spreadsheet has saved it as a number of days")
    number = _NUMBER.fullmatch(cell)
    if number and not unit and len(number[1]) > 11:
        # Unix time, since so many seconds are thousands of years.
        unit = "ms" if len(number[1]) < 15 else "us" if len(number[1]) < 18 else "ns"
    return parse_time(cell, unit)


def parse_seconds(cells: Sequence[str]) -> NDArray[np.int64] | None:
    """Parse a column of plain seconds, much faster than `parse_time`; None if any cell has another form."""
    text = " ".join(cells) + " "
    if text.count(" ") != len(cells) or not _SECONDS.fullmatch(text):
        return None
    # A float has 15 digits, so the microseconds are exact.
    return np.rint(np.fromstring(text, sep=" ") * 1e6).astype(np.int64) * 1000


def is_endless(cell: str) -> bool:
    """Return whether a cell stands for an end that never comes: empty, -1, `inf` or `nan`."""
    return cell.lower() in _ENDLESS


def parse_lifetime(cell: str, unit: str = "") -> int:
    """Parse a lifetime; empty, -1, `inf` and `nan` are endless."""
    return ENDLESS if is_endless(cell) else parse_time(cell, unit)


def parse_time(cell: str, unit: str = "") -> int:
    """Parse a number, `10m`, `1-02:00:00` or `0 days 00:10:00`. Return nanoseconds, without rounding errors."""
    if number := _NUMBER.fullmatch(cell):
        factor = TIME_UNITS[unit or "s"]
        found = int(number[1]) * factor + int((number[2] or "").ljust(9, "0")[:9]) * factor // api.SECOND
    elif clock := _CLOCK.fullmatch(cell):
        days, hours, minutes, seconds = (int(part or 0) for part in clock.groups()[:4])
        found = days * DAY + hours * api.HOUR + minutes * api.MINUTE + seconds * api.SECOND
        found += int((clock[5] or "").ljust(9, "0"))
    else:
        found = parse_span(cell)
    if found > LONGEST:
        raise ValueError
    return found


def parse_size(cell: str, unit: str = "") -> int:
    """Parse bytes. Plain numbers that must lack a unit are refused; empty cells are 0."""
    if cell.lower() in EMPTY:
        return 0
    if not _NUMBER.fullmatch(cell):
        return api.parse_bytes(cell)
    if unit:
        return api.parse_bytes(cell + BYTE_UNITS[unit])
    found = api.parse_bytes(cell)
    if 0 < found < MIN_BYTES:
        raise CellError(f"a size with its unit, such as {cell}GiB or {cell}MiB; without one it is in bytes")
    return found


def parse_cpu(cell: str, unit: str = "") -> int:
    """Parse a number of CPUs, also as `500m`. Return nano-CPUs; empty cells are 0."""
    if cell.lower() in EMPTY:
        return 0
    if _NUMBER.fullmatch(cell):
        return round(Fraction(cell) * CPU_UNITS[unit or "cores"] * 10**9)
    return api.parse_cpus(cell)


def parse_devices(cell: str, unit: str = "") -> int:
    """Parse a number of devices, also as `8.0`. Return thousandths; empty cells and dashes are 0."""
    if cell.lower() in EMPTY or cell in ("-", "--", "\u2013", "\u2014"):
        return 0
    found = Fraction(Decimal(cell)) * CPU_UNITS[unit or "cores"] * 1000
    if found < 0:
        raise ValueError
    return round(found)


def _parse_date(cell: str) -> int:
    """Return Unix time in nanoseconds."""
    cell = _GERMAN_DATE.sub(r"\3-\2-\1\4", cell).replace("/", "-").replace(" UTC", "+00:00")
    day, sign, time = cell.replace("T", " ").partition(" ")
    year, month, date = day.split("-")
    # Zones such as "+0800", and a blank before the zone.
    time = re.sub(r" (?=[+-][0-9:]+$)", "", "0" + time if time[1:2] == ":" else time)
    found = datetime.fromisoformat(f"{year}-{month:0>2}-{date:0>2}{sign}{time}")
    since = (found if found.tzinfo else found.replace(tzinfo=UTC)) - datetime(1970, 1, 1, tzinfo=UTC)
    nanoseconds = (since.days * 86_400 + since.seconds) * api.SECOND + since.microseconds * api.MICROSECOND
    if not 0 <= nanoseconds <= LONGEST:
        raise ValueError
    return nanoseconds
