"""CPU traces of PlanetLab, as CloudSim publishes them: a folder for each day, with a file for each virtual machine.

A file has a percentage for every five minutes, one in a line. Here they are percentages of one CPU.
"""

import re
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.files.directories import is_hidden, list_directory
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    MOVABLE,
    SkippedRows,
    TaskKind,
    Trace,
    build_trace,
    deduplicate_names,
)
from swarmlab.laboratory.traces.usage.owners import to_valid_name
from swarmlab.laboratory.traces.usage_curves import UNCHANGED, build_curves

STEP = 5 * api.MINUTE
_PERCENT = 10**7
_START = re.compile(r"(?:[0-9]{1,3}[ \r]*\n){12}")
_NUMBER = re.compile(r"[0-9]{1,3}(?:\.[0-9]*)?")
_DAY = re.compile(r"[0-9]{8}")


def read_planetlab(path: Path) -> Trace:
    """Read a file, a day, or a folder of days, which follow each other without gaps. Each file becomes a service.

    Raises:
        NotFound: The path does not exist.
        InvalidSpec: No file has a valid line.
    """
    left_out, start = SkippedRows(), 0
    kinds: dict[str, int] = {}
    #: [kind, arrival, end] of each task, and {kind: its latest task}.
    tasks: list[list[int]] = []
    latest: dict[int, list[int]] = {}
    rows: list[NDArray[np.int64]] = []
    for day in [one for one in _list_entries(path) if not one.is_file() and _DAY.fullmatch(one.name)] or [path]:
        files = {file.name: _read_values(file, left_out) for file in _list_entries(day) if not file.is_dir()}
        files = {name: values for name, values in files.items() if len(values)}
        end = start + STEP * max(map(len, files.values()), default=0)
        for place, (name, values) in enumerate(files.items()):
            kind = kinds.setdefault(name, len(kinds))
            if kind not in latest or latest[kind][2] < start:
                # A nanosecond apart, since random ids would decide the order otherwise.
                latest[kind] = [kind, start + place, end]
                tasks.append(latest[kind])
            latest[kind][2] = end
            rows.append(np.array([start + STEP * np.arange(len(values)), np.full(len(values), kind), values]))
        start = end
    if not rows:
        raise api.InvalidSpec(f"{path}: no usage found, wanted: files with a number from 0 to 100 in each line")
    if path.is_file():
        left_out.note(f"{path}: the numbers are read as CPU usage in percent; for run times, write csv:{path}")
    at, curve, cpu = np.concatenate(rows, axis=1)
    kind_of, arrivals, ends = np.array(tasks, np.int64).T
    return build_trace(
        path.resolve().name,
        deduplicate_names(TaskKind(name=to_valid_name(name) or "vm", labels=MOVABLE, service=True) for name in kinds),
        arrivals,
        kind_of.astype(np.int32),
        np.where(ends == start, ENDLESS, ends - arrivals),
        kind_of,
        about={"format": "planetlab", "file": str(path), **left_out.about()},
        usage=build_curves(at, curve, np.array([cpu, np.full(len(cpu), UNCHANGED)]), start),
        curve=kind_of.astype(np.int32),
    )


def refuse_possible_list(path: Path) -> None:
    """Raise InvalidSpec for a file that may as well have run times. PlanetLab's cover whole days, without a suffix."""
    if not (path.is_file() and path.suffix.lower() in (".txt", ".csv", ".dat")):
        return
    words = read_text(path).split()
    if len(words) * STEP % (24 * api.HOUR) and "0" not in words:
        raise api.InvalidSpec(
            f"{path}: {len(words)} small numbers, wanted: csv:{path} if they are run times, "
            f"or planetlab:{path} if they are CPU usage in percent"
        )


def _list_entries(path: Path) -> list[Path]:
    return [one for one in list_directory(path) if not is_hidden(one)] if path.is_dir() else [path]


def _read_values(file: Path, left_out: SkippedRows) -> NDArray[np.int64]:
    """Return the nano-CPUs of each line, `UNCHANGED` for an invalid one; nothing if no line is valid."""
    lines = read_text(file).rstrip().splitlines() if not file.exists() or file.stat().st_size else []
    numbers = {line: float(line) for line in dict.fromkeys(lines) if _NUMBER.fullmatch(line.strip())}
    valid = {line: round(number * _PERCENT) for line, number in numbers.items() if number <= 100}
    if not valid:
        left_out.note(f"{file} is not read, wanted: a number from 0 to 100 in each line")
    values = np.array([valid.get(line, UNCHANGED) for line in lines] if valid else [], np.int64)
    for place in np.flatnonzero(values == UNCHANGED).tolist():
        left_out.add(file, place + 1, f"{lines[place]!r:.40}, wanted: a number from 0 to 100")
    return values


READERS = {
    "planetlab": TraceReader(
        "CPU usage of PlanetLab's virtual machines",
        lambda path, *_: read_planetlab(path),
        file=lambda start: _START.match(start) is not None,
    )
}
