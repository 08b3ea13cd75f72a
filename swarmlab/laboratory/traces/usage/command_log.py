"""Converts the saved output of `docker stats` or `kubectl top` to the lines of a table.

Such a log has aligned columns, repeated headers or none, codes for a terminal, and times between its samples.
"""

import json
import re
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from swarmlab.laboratory.traces.tables.cells import COMMAND_DATE
from swarmlab.laboratory.traces.tables.tables import DELIMITERS, TOP

_TERMINAL_CODE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
_CLOCK = re.compile(r"([0-9]{2}):[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,9})?")
_TIME = (
    r"([0-9]{4}[-/][0-9]{2}[-/][0-9]{2}[ T][0-9:]{4,8}(?:\.[0-9]+)?(?:Z| UTC| ?[+-][0-9:]{4,5})?"
    rf"|[0-9]{{10}}(?:[0-9]{{3}}|\.[0-9]+)?|{COMMAND_DATE.pattern}|{_CLOCK.pattern}(?! [APap][Mm]\b))"
)
_TIME_LINE = re.compile(rf"[-=#*\[ ]*(?:[A-Za-z ]{{1,30}}[: ] ?)??{_TIME}[-=#*\]: ]*")
_TIME_PREFIX = re.compile(rf"[\[\"]?{_TIME}[\]\"]?:?[\s,;|]+")
_RULE = re.compile(r"[-=#*_ ]*|sep=.|```\w*|(#+|//|===+|---+) [^,;|\t]*")
#: A comment with commas may be a header, unless it reads like a sentence.
_SENTENCE = re.compile(r"(#+|//) (?=.*\w \w+ \w)([^,;|\t]|[,;] )*")
#: What `kubectl top` prints until a pod has its first sample.
_NOT_YET = re.compile(r"(?i)error: |error from server|no resources found")
#: A row of `kubectl top` with two names: namespace and pod, or pod and container.
_TWO_NAMES = re.compile(r"\s*([\w.-]+)\s+([\w.-]+)\s+([0-9]+[mn])\s+([0-9]+[KMGT]i)\s*")
#: Kubernetes draws the ends of names from letters that form no words.
RANDOM_LETTER = "[bcdfghjklmnpqrstvwxz2456789]"
_POD = re.compile(rf".+-({RANDOM_LETTER}{{5}}|[0-9]+)")
_GAP = re.compile(r"\s{2,}|\t")
_COLUMNS = re.compile(rf"\S(\s{{2,}}|[{DELIMITERS}]\s*)[^\s{DELIMITERS}]")
#: A name, its CPU and its memory. Their units identify them without a header.
SAMPLE = re.compile(
    r"(?<![\w.-])(\w[\w.-]*+)[\s,;|:\"]++([0-9.]+%|[0-9]+[mn])[\s,;|\"]++(?:[0-9.]+%[\s,;|\"]++)?"
    r"([0-9.]+ ?(?:[kKMGT]i?B?|B))\b"
)


class CommandLog:
    """Prepares lines for `read_table`, and keeps the times that are in no column.

    Args:
        is_header: Returns whether a line names columns.
    """

    def __init__(self, is_header: Callable[[str], bool]) -> None:
        self._is_header = is_header
        #: {number of a line: the time from there on}
        self.times: dict[int, str] = {}

    def times_of(self, lines: Sequence[int]) -> list[str]:
        """Return the time of each of these lines; empty before the first one."""
        starts, times = list(self.times), ["", *self.times.values()]
        return [times[bisect_right(starts, line)] for line in lines]

    def __call__(self, source: Iterable[str]) -> list[str]:
        """Return as many lines, of which those without a row are blank."""
        lines = [_TERMINAL_CODE.sub("", line).replace("\xa0", " ").rstrip("\r\n") for line in source]
        has_begun = False
        for place, line in enumerate(lines):
            if time := _TIME_LINE.fullmatch(line):
                self.times[place + 1] = time[1]
            is_early_error = not has_begun and _NOT_YET.match(_without_time(line))
            if time or is_early_error or _RULE.fullmatch(line) or _SENTENCE.fullmatch(line):
                lines[place] = ""
            else:
                has_begun = True
        rows = [line + "\n" for line in self._to_rows(lines)]
        self.times = _with_days(self.times)
        return rows

    def _to_rows(self, lines: Sequence[str]) -> Iterable[str]:
        top = list(filter(None, lines))[:TOP]
        if not top or _without_time(top[0]).lstrip().startswith(("{", "[")):
            return self._pop_times(lines)
        # A title may have the words of a header, but has no columns.
        headers = [line for line in top if not SAMPLE.search(line) and self._is_header(line)]
        header = max(headers, key=lambda line: bool(_COLUMNS.search(line)), default="")
        if not header:
            has_samples = any(map(SAMPLE.search, top)) and (SAMPLE.search(top[0]) or not _COLUMNS.search(top[0]))
            return _name_cells(list(self._pop_times(lines))) if has_samples else lines
        rows: Iterable[str] = self._pop_times(lines) if _TIME_PREFIX.match(header) else lines
        header = _without_time(header)
        if not any(sign in header for sign in DELIMITERS):
            gap = _GAP if _GAP.search(header.strip()) else re.compile(r"(?<!/) +(?![/%])")
            header, rows = gap.sub("\t", header.strip()), (gap.sub("\t", row.strip()) for row in rows)
        rows = list(rows)
        first = rows.index(header)
        return ("" if place > first and row == header else row for place, row in enumerate(rows))

    def _pop_times(self, lines: Sequence[str]) -> Iterator[str]:
        """Yield the lines without the times at their beginnings."""
        for number, line in enumerate(lines, 1):
            if time := _TIME_PREFIX.match(line):
                self.times[number] = time[1]
            yield line[time.end() :] if time else line
        self.times = dict(sorted(self.times.items()))


def _without_time(line: str) -> str:
    return line[time.end() :] if (time := _TIME_PREFIX.match(line)) else line


def _with_days(times: Mapping[int, str]) -> dict[int, str]:
    """Return the times of day with the number of midnights before them. Of those and dates, the commoner count."""
    dates = {line: time for line, time in times.items() if not _CLOCK.fullmatch(time)}
    if 2 * len(dates) >= len(times):
        return dates
    found, days, latest = {}, 0, 0
    for line, time in times.items():
        if clock := _CLOCK.fullmatch(time):
            days += int(clock[1]) < latest - 1  # The end of summer time takes back one hour.
            found[line], latest = f"{days}-{time}" if days else time, int(clock[1])
    return found


def _name_cells(lines: Sequence[str]) -> Iterator[str]:
    """Yield rows without a header as JSON."""
    rows = list(map(_TWO_NAMES.fullmatch, lines))
    has_containers = sum(bool(_POD.fullmatch(row[1])) - bool(_POD.fullmatch(row[2])) for row in rows if row) > 0
    for line, row in zip(lines, rows, strict=True):
        if row and has_containers:
            yield json.dumps(dict(zip(("pod", "container", "cpu", "memory"), row.groups(), strict=True)))
        else:
            yield _to_json(line)


def _to_json(line: str) -> str:
    rows = [dict(zip(("name", "cpu", "memory"), cells, strict=True)) for cells in SAMPLE.findall(line)]
    return json.dumps(rows or (line,)) if line else ""
