"""Output formats: tables, JSON, YAML, and names for scripts.

Objects keep the field names of the object model. Enum members are in lower case, instants are RFC 3339 with nine
digits, durations are integer nanoseconds, bytes are base64. Absent fields and empty texts, lists and maps are omitted;
numbers, booleans and enum members are always present. The `internal_fields` of a class are left out.

Tables, names and messages show control characters as escapes; JSON and `-o yaml` keep all text as it is.
"""

import base64
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from enum import Enum
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args, get_origin, get_type_hints

import msgspec

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.formats.notation.json_text import decode_names, format_json, is_utf8
from swarmlab.formats.notation.terminal import map_texts, printable
from swarmlab.framework.file_presence import describe_missing

if TYPE_CHECKING:
    from argparse import Namespace

    from rich.progress import Task
from swarmlab.cli.output.table import Column, print_table


def show[T](
    rows: Sequence[T],
    columns: Sequence[Column[T]],
    *,
    output: str,
    name: Callable[[T], str] | None = None,
    document: Callable[[T], object] = lambda row: row,
    whole: bool = False,
    template: str | None = None,
    labels: Callable[[T], Mapping[str, str]] | None = None,
) -> None:
    """Print `rows` in the format `output`, or with `template`, the value of --format.

    `name` returns the text for `-o name`, by default that of the first column. `document` converts a row for JSON and
    YAML; `whole`: do not shorten ids; `labels` returns those of a row.
    """
    if template not in (None, "table"):
        from swarmlab.cli.output.template import print_with_template

        print_with_template(template, rows, columns, labels, whole=whole)
    elif output in ("table", "wide"):
        shown = [column for column in columns if not column.hidden and (output == "wide" or not column.wide)]
        print_table(rows, shown, whole=whole)
    else:
        show_data(map(name or columns[0].text, rows), [document(row) for row in rows], output)


def show_list[T](rows: Sequence[T], columns: Sequence[Column[T]], options: Namespace, **more: Any) -> None:
    """Print `rows` as the flags of a list say; with -q, only the first column, which has their ids.

    `more`: as for `show`. The default of `name` is the second column.
    """
    if options.quiet:
        show_names(map(columns[0].text, rows))
    else:
        more = {"name": columns[1].text, "whole": bool(options.no_trunc), "template": options.format, **more}
        show(rows, columns, output=options.output, **more)


def show_data(names: Iterable[str], value: object, output: str) -> bool:
    """Print `names` with `-o name`, or `value` with `json`, `jsonl` or `yaml`. Return False for `table` and `wide`.

    `jsonl` has each item of a list on a line of its own.
    """
    if output in ("table", "wide"):
        return False
    if output == "name":
        show_names(names)
    elif output == "yaml":
        import yaml

        document = map_texts(decode_names, plain(value))
        print(yaml.safe_dump(document, sort_keys=False, allow_unicode=is_utf8(sys.stdout)), end="")
    elif output == "jsonl":
        for document in value if isinstance(value, list | tuple) else [value]:
            print(format_json(plain(document), sys.stdout))
    else:
        print(format_json(plain(value), sys.stdout, indent=2))
    return True


def show_names(names: Iterable[str]) -> None:
    """Print names or ids, one a line."""
    for name in names:
        print_line(name)


def print_line(line: str, *, error: bool = False) -> None:
    """Print one line that contains text of others, on standard output or standard error."""
    print(printable(line), file=sys.stderr if error else sys.stdout, flush=error)


def report_failures(failures: Sequence[str]) -> Exit:
    """Print failures on standard error, and return the exit code of a command that may have some."""
    for failure in failures:
        print(f"Failed: {failure}", file=sys.stderr)
    return Exit.ERROR if failures else Exit.OK


def output_file(flag: str, file: str | None) -> Path | None:
    """Return the path of a file to write, if there is one. Raises StateError if it cannot be written later."""
    path = Path(file) if file else None
    if path is not None and not path.absolute().parent.is_dir():
        raise api.StateError(f"{flag}: {path}: {describe_missing(path, 'its directory does not exist')}")
    if path is not None and path.is_dir():
        raise api.StateError(f"{flag}: {path}: a directory, wanted: a file")
    return path


def write_file(flag: str, path: Path, text: str) -> None:
    """Write the file that a flag names, compressed as its suffix says. Raises StateError."""
    from swarmlab.framework.output_files import write_output  # Most commands write no file.

    try:
        # A name that is not UTF-8 keeps its lone surrogates. They become escapes, which are valid in JSON, too.
        write_output(path, decode_names(text, "surrogateescape").encode(errors="backslashreplace"))
    except OSError as error:
        raise api.StateError(f"{flag}: {path}: {error.strerror}") from error


def plain(value: object) -> Any:
    """Return `value` as JSON types, by the rules in the docstring of this module, without credentials of registries."""
    if isinstance(value, api.PullOptions):
        return {}
    if isinstance(value, msgspec.Struct):
        return {
            wire: shown
            for field, wire, convert in _fields(type(value))
            if _present(shown := convert(getattr(value, field)))
        }
    if isinstance(value, Enum):
        return value.name.lower()
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, Mapping):
        return {str(key): plain(item) for key, item in value.items()}
    if isinstance(value, tuple | list):
        return [plain(item) for item in value]
    return value


def _present(shown: object) -> bool:
    """Return whether to include a value. Empty structs are included: their presence has a meaning."""
    return shown is not None and shown != "" and shown != []


@cache
def _fields(kind: type[msgspec.Struct]) -> tuple[tuple[str, str, Callable[[object], Any]], ...]:
    hints = get_type_hints(kind)
    return tuple(
        (field, wire, _converter(hints[field]))
        for field, wire in zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True)
        if field not in getattr(kind, "internal_fields", ())
    )


def _converter(hint: object) -> Callable[[Any], Any]:
    """Return the converter of a field. Maps are sorted; an empty one becomes None, so that it is omitted."""
    if get_origin(hint) is Mapping:
        convert = format_instant if api.Instant in get_args(hint) else plain
        return lambda value: {key: convert(value[key]) for key in sorted(value)} or None
    if api.Instant in (hint, *get_args(hint)):
        return lambda value: None if value is None else format_instant(value)
    return plain


def count_text(number: int, noun: str) -> str:
    """Return `1 task`, `2 tasks`."""
    return f"{number} {noun}{'s' if number != 1 else ''}"


def some_names(names: Sequence[str], most: int = 5) -> str:
    """Return the first names, at most `most`, and the number of others."""
    return ", ".join(sorted(names)[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")


def format_instant(instant: int) -> str:
    """Return an instant as RFC 3339 in UTC: `2026-01-31T12:00:00.000000000Z`."""
    whole, nanoseconds = divmod(instant, 1_000_000_000)
    return f"{datetime.fromtimestamp(whole, UTC):%Y-%m-%dT%H:%M:%S}.{nanoseconds:09d}Z"


def format_flapping(flapping: api.FlappingNode) -> str:
    """Return that the node is flapping, and until when: `flapping until 2026-01-31T12:00:00Z`."""
    return f"flapping until {format_instant(flapping.until)[:19]}Z" if flapping.until is not None else "flapping"


def format_labels(labels: Mapping[str, str]) -> str:
    """Return labels as `KEY=VALUE,KEY=VALUE`, sorted."""
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items()))


def state_style(text: str) -> str:
    """Return the colour of a state."""
    word = text.split(" ")[0].lower()
    return {
        "ready": "green",
        "running": "green",
        "complete": "cyan",
        "active": "",
        "down": "red",
        "failed": "red",
        "rejected": "red",
        "orphaned": "red",
        "drain": "yellow",
        "pause": "yellow",
        "pending": "yellow",
        "shutdown": "dim",
        "remove": "dim",
    }.get(word, "")


def show_pretty(objects: Sequence[tuple[str, object]]) -> None:
    """Print objects as indented YAML, each under its name."""
    import yaml

    class Dumper(yaml.SafeDumper):
        """Writes texts of several lines as they are."""

    def represent(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
        return dumper.represent_scalar("tag:yaml.org,2002:str", text, style="|" if "\n" in text else None)

    Dumper.add_representer(str, represent)
    for place, (name, value) in enumerate(objects):
        if place:
            print()
        print_line(f"{name}:")
        text = yaml.dump(plain(value), Dumper=Dumper, sort_keys=False, allow_unicode=is_utf8(sys.stdout))
        for line in text.rstrip("\n").split("\n"):
            print_line(f"  {line}")


_HOUR = 3600


def format_age(nanoseconds: int) -> str:
    """Return an age in one unit, in docker's wording: `4 seconds`, `About a minute`, `3 days`."""
    seconds = max(nanoseconds, 0) // api.SECOND
    minutes, hours = seconds // 60, (seconds + _HOUR // 2) // _HOUR
    if seconds < 1:
        return "Less than a second"
    if seconds < 60:
        return count_text(seconds, "second")
    if minutes < 60:
        return "About a minute" if minutes == 1 else f"{minutes} minutes"
    if hours < 48:
        return "About an hour" if hours == 1 else f"{hours} hours"
    for size, limit, word in ((24, 24 * 14, "days"), (24 * 7, 24 * 60, "weeks"), (24 * 30, 24 * 730, "months")):
        if hours < limit:
            return f"{hours // size} {word}"
    return f"{hours // (24 * 365)} years"


class ProgressLines:
    """Prints the progress once a minute on standard error. The time left follows from the speed since the last line."""

    def __init__(
        self, what: str, clock: Callable[[], float] = time.monotonic, list_notes: Callable[[], list[str]] = list
    ) -> None:
        self._what, self._clock, self._list_notes = what, clock, list_notes
        self._start = self._last_time = clock()
        self._last_share = 0.0

    def __call__(self, share: float) -> None:
        """Set the completed share, from 0 to 1."""
        now = self._clock()
        if now - self._last_time >= 60 and share < 1:
            per_minute = 60 * (share - self._last_share) / (now - self._last_time)
            left = f", about {max(1, (1 - share) / per_minute):,.0f} min left" if per_minute > 0 else ""
            print_line(f"{self._what}: {int(100 * share)} % after {(now - self._start) / 60:.0f} min{left}", error=True)
            for note in self._list_notes():
                print_line(note, error=True)
            self._last_time, self._last_share = now, share


@contextmanager
def progress_bar(
    what: str,
    *,
    quiet: bool = False,
    lines: bool = False,
    is_late: bool = False,
    list_notes: Callable[[], list[str]] = list,
) -> Iterator[Callable[[float], None] | None]:
    """Show a progress bar with speed and remaining time, and yield a function that sets its share from 0 to 1.

    Yield None with `quiet`. If standard error is not a terminal, yield `ProgressLines` with `lines`, otherwise None.
    With `is_late`, the bar and its thread begin with the first share, so that the process can fork until then.
    `list_notes` returns the lines that are shown below the progress.
    """
    if quiet or not sys.stderr.isatty():
        yield ProgressLines(what, list_notes=list_notes) if lines and not quiet else None
        return
    from rich.console import Console, RenderableType
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn
    from rich.text import Text

    class Rate(TaskProgressColumn):
        def render(self, task: Task) -> Text:
            speed = task.finished_speed or task.speed
            return Text("" if speed is None else f"{speed:.1%}/s", style="progress.data.speed")

    class ProgressWithNotes(Progress):
        def get_renderables(self) -> Iterator[RenderableType]:
            yield from super().get_renderables()
            yield from map(Text, list_notes())

    columns = (TextColumn("{task.description}"), BarColumn(), TaskProgressColumn(), Rate(), TimeRemainingColumn())
    shown = ProgressWithNotes(*columns, console=Console(stderr=True), transient=True)
    task = shown.add_task(what, total=1.0)

    def show_share(share: float) -> None:
        shown.start()  # Only the first call has an effect.
        shown.update(task, completed=share)

    try:
        if not is_late:
            shown.start()
        yield show_share
    finally:
        shown.stop()
