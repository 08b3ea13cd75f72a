"""Reads calls of serverless functions: a row for each function, with the number of its calls in each minute.

The columns 1, 2, 3 ... are minutes. Source: the Azure Functions trace of 2019 in the Azure Public Datasets. It has two
more tables beside, for the durations of functions and the memory of apps.
"""

import re
from itertools import count, takewhile
from pathlib import Path

import numpy as np

from swarmlab import api
from swarmlab.laboratory.traces.files.directories import list_directory
from swarmlab.laboratory.traces.formats.detection import TraceReader, has_prefix
from swarmlab.laboratory.traces.generation.distributions import PortableRandom
from swarmlab.laboratory.traces.generation.generators import MAX_TASKS
from swarmlab.laboratory.traces.tables.column_names import TableSettings
from swarmlab.laboratory.traces.tables.tables import has_columns, read_table
from swarmlab.laboratory.traces.task_labels import to_label_fields, to_label_pairs
from swarmlab.laboratory.traces.trace import SkippedRows, TaskKind, Trace, build_trace

#: Beginnings of the files with calls, durations and memory. The rest of their names is the day.
CALLS, DURATIONS, MEMORY = "invocations_per_function", "function_durations_percentiles", "app_memory_percentiles"
#: Fewer minutes may be numbers for something else.
_SURE = tuple(str(minute) for minute in range(1, 11))
#: A long row of small numbers has them all, too, but not in order.
_IN_ORDER = re.compile(r'(?:\W+|":[^"]*")'.join(_SURE))
#: What a call needs if no table says it.
_SECONDS, _MEGABYTES = 1.0, 256
#: Sizes are rounded up to multiples, so that there are few kinds of tasks.
_STEP = 128


def read_calls(path: Path, settings: TableSettings, rng: PortableRandom) -> Trace:
    """Read the calls of a day. Each is a task at a random time of its minute, with one CPU.

    Raises:
        NotFound: The folder has no table of calls.
        InvalidSpec: The folder has several such tables, the table is invalid, or there are too many calls.
    """
    path = _table(path)
    left_out = SkippedRows()
    table = read_table(path, _SURE, settings, left_out, keys=("hashfunction",))
    table.skip_chosen()
    minutes = list(takewhile(table.__contains__, map(str, count(1))))
    columns = [table.numbers(minute, 0, MAX_TASKS, empty=0, whole=True).astype(np.int64) for minute in minutes]
    table.report()
    calls = np.stack(columns, axis=1) * table.good[:, None]
    total = int(calls.sum())
    if not 0 < total <= MAX_TASKS:
        raise api.InvalidSpec(
            f"{path}: {total:,} calls, wanted: from 1 to {MAX_TASKS:,}; add ?thin=0.01 for a part of the functions"
        )
    seconds = _means(path, DURATIONS, "hashfunction", "average", left_out)
    megabytes = _means(path, MEMORY, "hashapp", "averageallocatedmb", left_out)
    lifetime = [seconds.get(name, _SECONDS * 1000) * api.MILLISECOND for name in table.texts("hashfunction")]
    size = [-(-megabytes.get(name, _MEGABYTES) // _STEP) * _STEP for name in table.texts("hashapp")]
    sizes, kind = np.unique(np.array(size, dtype=np.int64), return_inverse=True)
    row, minute = np.nonzero(calls)
    number = calls[row, minute]
    row, minute = np.repeat(row, number), np.repeat(minute, number)
    return build_trace(
        path.stem,
        [
            TaskKind(name=f"call-{size}MiB", resources=api.Resources(10**9, size << 20))
            for size in np.maximum(sizes, _STEP).tolist()
        ],
        minute * api.MINUTE + (rng.uniform(total) * api.MINUTE).astype(np.int64),
        kind.astype(np.int32)[row],
        np.maximum(np.array(lifetime, dtype=np.float64).astype(np.int64), api.MILLISECOND)[row],
        np.arange(total),
        about={"format": "functions", "file": str(path), **left_out.about()},
        **to_label_fields(to_label_pairs({"trigger": table.texts("trigger")}), row),
    )


def _table(path: Path) -> Path:
    """Return the only table of calls in a folder."""
    if not path.is_dir():
        return path
    files = [file for file in list_directory(path) if file.name.lower().startswith(CALLS)]
    if len(files) != 1:
        seen = ", ".join(file.name for file in files[:5]) or "none"
        raise api.NotFound(f"{path}: tables {CALLS}*: {seen}; wanted: one, or name the file")
    return files[0]


def _means(calls: Path, table: str, key: str, column: str, left_out: SkippedRows) -> dict[str, float]:
    """Return {key: mean} from the table of the same day, with a note if it is missing."""
    day = calls.name.partition(".")[2]
    files = [file for file in list_directory(calls.parent) if file.name.startswith(table)]
    files = [file for file in files if file.name.partition(".")[2] == day]
    if not files or not calls.name.lower().startswith(CALLS):
        assumed = f"lasts {_SECONDS:g} s" if table == DURATIONS else f"needs {_MEGABYTES} MiB"
        left_out.note(f"{calls}: no table {table} beside it, so each call {assumed}")
        return {}
    found = read_table(files[0], (key, column), left_out=left_out)
    means = found.numbers(column, 0)
    found.report()
    return dict(zip(found.texts(key), means.tolist(), strict=True))


READERS = {
    "functions": TraceReader(
        "Calls of serverless functions in each minute, as in the Azure Functions trace of 2019",
        read_calls,
        lambda names: has_prefix(names, CALLS),
        lambda start: has_columns(start, _SURE) and _IN_ORDER.search(start) is not None,
        (),
    )
}
