"""Reads VMs of Microsoft Azure from 2017, in the batch format made from the Azure Public Dataset V1.

A folder has `flav_map.txt` (cores,GB and a letter for the flavor) and `v1.interval_map.txt` (lifetime in seconds and
its bin). For each period, `v1.PERIOD.txt` has a line for each 300 s: the second, then flavors; "|" ends a batch.
`v1.PERIOD.cEND.txt` has a lifetime for each flavor: U or C and a bin. C: the VM still ran at the end.
"""

import re
from collections.abc import Sequence
from itertools import repeat
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.files.directories import list_directory
from swarmlab.laboratory.traces.files.text_files import plain_name, read_text
from swarmlab.laboratory.traces.formats.detection import TraceReader, table_hint
from swarmlab.laboratory.traces.generation.distributions import PortableRandom
from swarmlab.laboratory.traces.trace import ENDLESS, SkippedRows, TaskKind, Trace, build_trace, deduplicate_names

#: Files with the flavors and the bins of lifetimes.
MAPS = ("flav_map.txt", "v1.interval_map.txt")
#: Resolution of the recorded lifetimes, in seconds.
STEP = 300
_GB = 1 << 30
#: Code of an invalid item.
BAD = -2


def read_azure(path: Path, rng: PortableRandom) -> Trace:
    """Read the VMs of a period from its file, or from a folder with one period. Lifetimes are random within their bins.

    Raises:
        NotFound: A file is missing.
        InvalidSpec: A file is invalid, or has no valid line.
    """
    left_out = SkippedRows()
    period, lifetimes = _files(path)
    seconds, items, lines = _items(period, left_out)
    if not items:
        why = left_out.rows[0] if left_out.rows else "it is empty"
        raise api.InvalidSpec(f"{period}: no arrivals; first error: {why}{table_hint(period)}")
    flavors, kinds = _flavors(_map(period, MAPS[0]), left_out)
    codes = _codes(period, items, lines, flavors, "a flavor of flav_map.txt", left_out)
    lifetime = np.full(len(items), ENDLESS, dtype=np.int64)
    if lifetimes is not None:
        bins, first, last = _bins(_map(period, MAPS[1]), left_out)
        seconds_too, texts, lines_too = _items(lifetimes, left_out)
        if len(texts) != len(items) or not np.array_equal(seconds, seconds_too):
            raise api.InvalidSpec(
                f"{lifetimes}: {len(texts)} items, wanted: one for each of the {len(items)} of {period}"
            )
        known = {f"U{name}": place for name, place in bins.items()} | {"|": -1}
        # The bin of a VM that still ran is not used, and may be above the last one.
        known |= {text: len(first) for text in set(texts) if text[0] == "C" and text[1:].isdecimal()}
        bin_of = _codes(lifetimes, texts, lines_too, known, "U or C and a bin of v1.interval_map.txt", left_out)
        if np.any((codes == -1) != (bin_of == -1)):
            raise api.InvalidSpec(f"{lifetimes}: the batches differ from those of {period}")
        lifetime = _draw_lifetimes(bin_of, first, last, rng)
        codes = np.where(bin_of == BAD, BAD, codes)
    batch = np.cumsum(codes == -1)
    tasks = codes >= 0
    if not tasks.any():
        raise api.InvalidSpec(f"{period}: no valid VM; first error: {left_out.rows[0] if left_out.rows else 'none'}")
    start = int(seconds.min())
    return build_trace(
        "azure",
        kinds,
        (seconds[tasks] - start) * api.SECOND,
        codes[tasks].astype(np.int32),
        lifetime[tasks],
        batch[tasks],
        about={"format": "azure", "file": str(period), "start_seconds": start, **left_out.about()},
    )


def _files(path: Path) -> tuple[Path, Path | None]:
    """Return the file of arrivals, and the file of lifetimes if it exists."""
    if path.is_dir():
        periods = _list_matches(path, r"v[^.]*\.[^.]*(?<!_map)\.txt")
        if len(periods) != 1:
            seen = ", ".join(file.name for file in periods) or "none"
            raise api.NotFound(f"{path}: files of arrivals (v1.PERIOD.txt): {seen}; wanted: one, or name the file")
        path = periods[0]
    found = _list_matches(path.parent, rf"{re.escape(Path(plain_name(path)).stem)}\.c.*\.txt")
    return path, found[0] if found else None


def _list_matches(folder: Path, pattern: str) -> list[Path]:
    """Return the files whose `plain_name` matches a regular expression. Of a file and its compressed copy, the file."""
    matches: dict[str, Path] = {}
    for file in list_directory(folder) if folder.is_dir() else ():
        if re.fullmatch(pattern, plain_name(file)):
            matches.setdefault(plain_name(file), file)
    return list(matches.values())


def _map(period: Path, name: str) -> Path:
    """Return the path of a map: next to the arrivals, or in the publisher's folder."""
    for folder in (period.parent, period.parent.parent / "maps"):
        if found := _list_matches(folder, re.escape(name)):
            return found[0]
    return period.parent / name


def _flavors(path: Path, left_out: SkippedRows) -> tuple[dict[str, int], list[TaskKind]]:
    codes = {"|": -1}
    kinds: list[TaskKind] = []
    for line, text in enumerate(read_text(path).splitlines(), 1):
        if not text.strip():
            continue
        try:
            size, name = text.split()
            cores, memory = map(float, size.split(","))
        except ValueError:
            cores, memory, name = 0.0, 0.0, ""
        if not (0 < cores < 10_000 and 0 < memory < 1_000_000) or name in codes:
            left_out.add(path, line, f"{text!r}, wanted: CORES,GB and a unique flavor")
            continue
        codes[name] = len(kinds)
        kinds.append(
            TaskKind(
                name=f"{cores:g}cpu-{memory:g}gb", resources=api.Resources(round(cores * 10**9), round(memory * _GB))
            )
        )
    if not kinds:
        raise api.InvalidSpec(f"{path}: no valid flavor; first error: {left_out.rows[0]}")
    return codes, deduplicate_names(kinds)


def _bins(path: Path, left_out: SkippedRows) -> tuple[dict[str, int], NDArray[np.int64], NDArray[np.int64]]:
    """Return {bin: index}, and the minimum and maximum recorded lifetime of each bin in seconds."""
    spans: dict[str, list[int]] = {}
    for line, text in enumerate(read_text(path).splitlines(), 1):
        words = text.split()
        if len(words) == 2 and words[0].isdecimal():
            spans.setdefault(words[1], []).append(int(words[0]))
        elif words:
            left_out.add(path, line, f"{text!r}, wanted: SECONDS BIN")
    if not spans:
        raise api.InvalidSpec(f"{path}: no valid bin; first error: {left_out.rows[0]}")
    return (
        {name: place for place, name in enumerate(spans)},
        np.array([min(span) for span in spans.values()], dtype=np.int64),
        np.array([max(span) for span in spans.values()], dtype=np.int64),
    )


def _items(path: Path, left_out: SkippedRows) -> tuple[NDArray[np.int64], list[str], NDArray[np.int64]]:
    """Return the seconds, texts and lines of all items, including each "|"."""
    items: list[str] = []
    times, lines, counts = [], [], []
    for line, text in enumerate(read_text(path).splitlines(), 1):
        if not text.strip():
            continue
        second, _, rest = text.partition(" ")
        if not second.isdecimal() or len(second) > 12:
            left_out.add(path, line, f"the line begins with {second[:20]!r}, wanted: SECOND ITEM,ITEM,...")
            continue
        found = [item for item in rest.strip().split(",") if item]
        # The end of a line ends a batch, too.
        items += found
        items.append("|")
        times.append(int(second))
        lines.append(line)
        counts.append(len(found) + 1)
    return np.repeat(np.array(times, dtype=np.int64), counts), items, np.repeat(np.array(lines, dtype=np.int64), counts)


def _codes(
    path: Path,
    items: Sequence[str],
    lines: NDArray[np.int64],
    known: dict[str, int],
    wanted: str,
    left_out: SkippedRows,
) -> NDArray[np.int64]:
    found = np.fromiter(map(known.get, items, repeat(BAD)), dtype=np.int64, count=len(items))
    for place in np.flatnonzero(found == BAD).tolist():
        left_out.add(path, int(lines[place]), f"{items[place]!r}, wanted: {wanted}")
    return found


def _draw_lifetimes(
    bin_of: NDArray[np.int64], first: NDArray[np.int64], last: NDArray[np.int64], rng: PortableRandom
) -> NDArray[np.int64]:
    """Draw a lifetime in whole seconds for each item. A recorded lifetime covers the following step of 300 s."""
    ended = (bin_of >= 0) & (bin_of < len(first))
    place = np.where(ended, bin_of, 0)
    width = last[place] + STEP - first[place]
    found = np.maximum(first[place] + rng.integers(width, len(bin_of)), 1) * api.SECOND
    return np.where(ended, found, ENDLESS)


READERS = {
    "azure": TraceReader(
        "VMs of Microsoft Azure, 2017, in batches",
        lambda path, _, rng: read_azure(path, rng),
        lambda names: "flav_map.txt" in names,
        lambda start: re.match(r"\s*[0-9]+ [^,\s]+,(.*,)?\|", start) is not None,
    )
}
