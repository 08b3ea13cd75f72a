"""`--format`: Go templates with docker's placeholders, for lists the columns of the table, for `inspect` the fields."""

import re
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from swarmlab.api.go_template import FUNCTIONS, GoTemplate, TemplateError, TemplateLabels
from swarmlab.cli.output.table import Column, align, on_terminal
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.json_text import format_json
from swarmlab.formats.notation.terminal import printable, printable_texts

_ACTION = re.compile(r"\{\{.*?\}\}", re.DOTALL)
#: A call such as `.Label "KEY"`: Go calls methods of the data, a `GoTemplate` reads maps.
_LABEL = re.compile(r"\.Label(?=\s+[\"`])")


class _LabelTitles(dict[str, str]):
    """Titles of the columns `.Label "KEY"`: the last part of each key."""

    def __missing__(self, key: str) -> str:
        return re.sub("[-_]", " ", key.rpartition(".")[2])


def print_with_template[T](
    text: str,
    rows: Sequence[T],
    columns: Sequence[Column[T]],
    labels: Callable[[T], Mapping[str, str]] | None = None,
    *,
    whole: bool = False,
) -> None:
    """Print `rows` with the template `text`, each on a line. `labels` returns those of a row, for `.Label "KEY"`.

    Raises:
        UsageError: The template is invalid, or has an unknown placeholder.
    """
    is_table = text.startswith("table ")
    template = "{{json .}}" if text == "json" else text.removeprefix("table ")
    if "{{" not in template:
        raise UsageError(f"--format: {text!r}, wanted: json, table, or a template such as '{{{{.ID}}}}'")
    template = _ACTION.sub(lambda action: _LABEL.sub("index .Label", action[0]), template)
    fields = {column.placeholder: column for column in columns}
    cut = 12 if on_terminal() and not whole else None

    def data(row: T) -> dict[str, Any]:
        texts = {name: printable(column.text(row))[: cut if column.id else None] for name, column in fields.items()}
        return texts if labels is None else texts | {"Label": TemplateLabels(labels(row))}

    titles: dict[str, Any] = {name: column.title for name, column in fields.items()}
    if labels is not None:
        titles["Label"] = _LabelTitles()
    try:
        parsed = _parse(template)
        lines = [parsed.expand(one) for one in (titles, *map(data, rows))]  # The titles also check the placeholders.
    except TemplateError as error:
        raise UsageError(f"--format: {error}") from error
    for line in align([line.split("\t") for line in lines]) if is_table else lines[1:]:
        print(line)


def print_documents(text: str, documents: Iterable[Mapping[str, Any]]) -> None:
    """Print each document with the template `text`, or as a line of JSON with `json`.

    Raises:
        UsageError: The template is invalid, or a document lacks a field.
    """
    try:
        parsed = _parse("{{json .}}" if text == "json" else text)
        lines = [parsed.expand(printable_texts(one) if on_terminal() else one) for one in documents]
    except TemplateError as error:
        raise UsageError(f"--format: {error}") from error
    for line in lines:
        print(line)


def _parse(template: str) -> GoTemplate:
    return GoTemplate(template.replace("\\t", "\t").replace("\\n", "\n"), _FUNCTIONS)


def _json(value: Any) -> str:
    """Return a value as JSON; the labels of a row are in `Labels`."""
    if isinstance(value, Mapping):
        value = {key: item for key, item in value.items() if key != "Label"}
    return format_json(value, sys.stdout, sort_keys=True, separators=(",", ":"))


#: Docker's functions besides those of Go.
_FUNCTIONS: Mapping[str, Callable[..., Any]] = {
    **FUNCTIONS,
    "json": _json,
    "lower": lambda text: str(text).lower(),
    "pad": lambda text, before, after: " " * before + text + " " * after if text else text,
    "title": lambda text: str(text).title(),
    "truncate": lambda text, length: text[:length],
    "upper": lambda text: str(text).upper(),
}
