"""Tables: on a terminal with colours and folded cells, elsewhere as plain text."""

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from itertools import zip_longest
from typing import Generic, NamedTuple, TypeVar

from swarmlab.formats.notation.terminal import printable

T = TypeVar("T")


class Column(NamedTuple, Generic[T]):
    """One column of a table."""

    title: str
    text: Callable[[T], str]
    #: Shown only with `-o wide`.
    wide: bool = False
    #: An id: shortened to 12 characters on a terminal.
    id: bool = False
    #: May wrap on a terminal.
    fold: bool = False
    #: Returns the style of a cell for its text.
    style: Callable[[str], str] | None = None
    #: Docker's name of the column in --format, if it is not the title, such as `DesiredState` of `DESIRED STATE`.
    field: str = ""
    #: Shown only with --format. It replaces another column of the same name there.
    hidden: bool = False

    @property
    def placeholder(self) -> str:
        """The name of the column in --format."""
        return self.field or "".join(word if word == "ID" else word.capitalize() for word in self.title.split())


def on_terminal() -> bool:
    """Return whether standard output is a terminal."""
    return sys.stdout.isatty()


def uses_color() -> bool:
    """Return whether standard output is a terminal, and `NO_COLOR` does not disable colors."""
    return on_terminal() and not os.environ.get("NO_COLOR")


def print_table(rows: Sequence[T], columns: Sequence[Column[T]], *, whole: bool) -> None:
    """Print a table. `whole`: do not shorten ids."""
    if on_terminal():
        _print_rich_table(rows, columns, whole=whole)
        return
    cells = [
        [column.title for column in columns],
        *([printable(column.text(row)) for column in columns] for row in rows),
    ]
    for line in align(cells):
        print(line)


def align(cells: Sequence[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a table with columns of equal width."""
    widths = [max(map(len, column)) for column in zip_longest(*cells, fillvalue="")]
    for line in cells:
        yield "   ".join(f"{cell:<{width}}" for cell, width in zip(line, widths, strict=False)).rstrip()


def _print_rich_table(rows: Sequence[T], columns: Sequence[Column[T]], *, whole: bool) -> None:
    from rich import box
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for column in columns:
        table.add_column(
            column.title, no_wrap=not (column.fold or whole), overflow="fold" if whole or column.fold else "ellipsis"
        )
    for row in rows:
        cells = []
        for column in columns:
            text = printable(column.text(row))
            shown = text[:12] if column.id and not whole else text
            cells.append(Text(shown, style=column.style(text) if column.style else ""))
        table.add_row(*cells)
    Console(highlight=False).print(table)
