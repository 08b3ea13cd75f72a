"""Converts the text that `sacct` prints to a valid table: it may have columns of fixed width, and it quotes nothing."""

import csv
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice

from swarmlab.laboratory.traces.tables.tables import TOP

#: The line below the header of columns with a fixed width.
_DASHES = re.compile(r"[ \t]*-+(?: +-+)+\s*")
#: The command after a shell prompt. Its options look like a header.
_COMMAND = re.compile(r"(?![0-9])([^,;|\t]* )?sacct -")
_TIME_OPTION = re.compile(r"(-[SE]|--(start|end)[a-z]*)[= '\"]*[-0-9/]+")
#: The end of a date, and its time of day.
_JOB_TIME = re.compile("[0-9][T ][0-9]{1,2}:[0-9]{2}")
#: A shell prompt such as `[ann@login ~]$` or `$`.
_PROMPT = re.compile(r"(\(\S+\) )?(\[?[\w.-]+@[^|]*?[$#%>](\s|$)|[$%]\s*$)")
#: Columns that users fill, also with "|" and line breaks.
_FREE_TEXT = re.compile("jobname|submitline|constraints|licenses|(admin|system)?comment|extra|workdir")
#: {pattern of headers: form of their cells}. These columns show where a free text ends.
_FORMS = {
    "submit|eligible|start|end": r"[0-9][-0-9T:]{8,}|Unknown|None",
    "jobid|jobidraw": r"[0-9]\S*",
    "elapsed|timelimit|cputime|suspended": r"[-0-9]+:[0-9:]+|UNLIMITED|INVALID|Partition_Limit|",
    "nnodes|ncpus|alloccpus|reqcpus|allocnodes|elapsedraw|cputimeraw": r"[0-9.]+[KM]?",
    "reqmem": r"[0-9.]+[KMGTP?]?[cn]?|",
    "state": r"[A-Z_]{4,}( by .*)?",
    "alloctres|reqtres": r"\S+=\S+|",
    "user|account|partition|qos|group": r"[\w.,@-]*",
    "submitline": r"(\S*/)?(sbatch|srun|salloc)\b.*|",
    "workdir": "/.*|",
}


def to_table_lines(lines: Iterable[str]) -> Iterator[str]:
    """Yield a line of CSV for each line. Tables that `sacct` has not printed stay as they are."""
    lines = ("$\n" if _is_command(line) else line for line in lines)
    top = list(islice(lines, TOP))
    if dashes := next(filter(_DASHES.fullmatch, top), None):
        spans = [match.span() for match in re.finditer("-+", dashes)]
        for line in chain(top, lines):
            yield "\n" if line == dashes else _to_line([line[start:end].strip() for start, end in spans])
        return
    for place, line in enumerate(top):
        headers = line.strip().lower().split("|")
        if {"jobid", "jobidraw"} & set(headers) and any(map(_FREE_TEXT.fullmatch, headers)):
            yield from top[: place + 1]
            yield from _quote_free_text(chain(top[place + 1 :], lines), headers)
            return
    yield from chain(top, lines)


def _is_command(line: str) -> bool:
    """Return whether a line is a call of `sacct`, and not a job that has such a call in its name."""
    return bool(_COMMAND.match(line)) and not _JOB_TIME.search(_TIME_OPTION.sub("", line))


def _quote_free_text(lines: Iterable[str], headers: Sequence[str]) -> Iterator[str]:
    free = [place for place, header in enumerate(headers) if _FREE_TEXT.fullmatch(header)]
    forms = [
        re.compile(next((form for names, form in _FORMS.items() if re.fullmatch(names, header)), ".*"))
        for header in headers
    ]
    for row, height in _join_broken_rows(lines, len(headers), free):
        if _is_valid_row(row, len(headers)):
            yield row + "\n"
        else:
            yield _to_line(_join_free_text(row.split("|"), free, forms))
        yield from "\n" * (height - 1)


def _join_broken_rows(lines: Iterable[str], width: int, free: Sequence[int]) -> Iterator[tuple[str, int]]:
    """Yield each row with its number of lines. A row that stops in a free text may go on in the next line."""
    parts: list[str] = []
    separators = 0
    for line in lines:
        count = line.count("|")
        is_short, has_id = count < width - 1, line[:1].isdecimal()
        if separators < width - 1:
            continues = separators >= free[0] and (is_short or not has_id)
        else:
            continues = free[-1] == width - 1 and is_short and not has_id
        if parts and (not continues or _PROMPT.match(line)):
            yield " ".join(parts), len(parts)
            parts, separators = [], 0
        parts.append(line.rstrip("\r\n"))
        separators += count
    if parts:
        yield " ".join(parts), len(parts)


def _is_valid_row(row: str, width: int) -> bool:
    """Return whether a row is CSV with this number of cells, as it is after another program has saved it."""
    if '"' not in row:
        return row.count("|") == width - 1
    try:
        return len(next(csv.reader([row], delimiter="|", strict=True))) == width
    except csv.Error:
        return False


def _join_free_text(cells: list[str], free: Sequence[int], forms: Sequence[re.Pattern[str]]) -> list[str]:
    """Give each free text the fewest surplus cells with which the columns up to the next one have their forms."""
    for place, following in zip(free, (*free[1:], len(forms)), strict=True):
        surplus = len(cells) - len(forms)
        if surplus <= 0:
            break
        # Of two free texts side by side, only the beginning of the second shows the border.
        others = range(place + 1, min(max(following, place + 2), len(forms)))
        for more in range(surplus if place == free[-1] else 0, surplus + 1):
            if all(forms[other].fullmatch(cells[other + more]) for other in others):
                cells[place : place + more + 1] = ["|".join(cells[place : place + more + 1])]
                break
    return cells


def _to_line(cells: Iterable[str]) -> str:
    return (
        "|".join('"' + cell.replace('"', '""') + '"' if '"' in cell or "|" in cell else cell for cell in cells) + "\n"
    )
