"""Tables: on a terminal with colours and folded cells, elsewhere as plain text."""

import os
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING, NamedTuple

from swarmlab.formats.notation.terminal import printable

if TYPE_CHECKING:
    from rich.text import Text


#: On a terminal: the space between columns, the indent of a continued row, and the least width of folded text.
_GAP, _INDENT, _FOLDED = 2, 4, 20


class Column[T](NamedTuple):
    """One column of a table."""

    title: str
    text: Callable[[T], str]
    #: Shown only with `-o wide`.
    wide: bool = False
    #: An id: shortened to 12 characters on a terminal.
    id: bool = False
    #: On a narrow terminal, it breaks between words to make room for other columns.
    fold: bool = False
    #: Returns the style of a cell for its text.
    style: Callable[[str], str] | None = None
    #: Docker's name of the column in --format, if it is not the title, such as `DesiredState` of `DESIRED STATE`.
    field: str = ""
    #: Shown only with --format. It replaces another column of the same name there.
    hidden: bool = False
    #: If a row needs several lines of a terminal, columns with a lower number come first.
    narrow_order: int = 0

    @property
    def placeholder(self) -> str:
        """The name of the column in --format."""
        return self.field or "".join(word if word == "ID" else word.capitalize() for word in self.title.split())


class _MeasuredColumn(NamedTuple):
    """A column on a terminal."""

    #: The title, and a cell for each row.
    cells: list[Text]
    #: The range of its width.
    least: int
    most: int
    narrow_order: int


def on_terminal() -> bool:
    """Return whether standard output is a terminal."""
    return sys.stdout.isatty()


def uses_color() -> bool:
    """Return whether standard output is a terminal, and `NO_COLOR` does not disable colors."""
    return on_terminal() and not os.environ.get("NO_COLOR")


def print_table[T](rows: Sequence[T], columns: Sequence[Column[T]], *, whole: bool) -> None:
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


def _print_rich_table[T](rows: Sequence[T], columns: Sequence[Column[T]], *, whole: bool) -> None:
    """Print the columns that have values. Those that do not fit continue on an indented line of each row."""
    from rich.cells import cell_len
    from rich.console import Console
    from rich.rule import Rule
    from rich.text import Text

    console = Console(highlight=False)
    shown = []
    for column in columns:
        texts = [printable(column.text(row))[: 12 if column.id and not whole else None] for row in rows]
        if any(texts) or not rows:
            styled = (Text(text, column.style(text) if column.style else "") for text in texts)
            most = max(map(cell_len, [column.title, *texts]))
            word = max(map(cell_len, [column.title, *" ".join(texts).split()]))
            least = min(most, max(word, _FOLDED)) if column.fold else most
            shown.append(_MeasuredColumn([Text(column.title, "bold"), *styled], least, most, column.narrow_order))
    if _span([column.least for column in shown]) > console.width:
        shown = _to_narrow_order(shown, console.width)
    widest = [column.most for column in shown]
    layout = list(_lay_out([column.least for column in shown], widest, console.width))
    for number, row in enumerate(zip(*(column.cells for column in shown), strict=True)):
        for indent, widths in layout:
            folded = [row[at].wrap(console, width) for at, width in widths.items()]
            for parts in zip_longest(*folded, fillvalue=Text()):
                line = Text(" " * indent)
                for part, width in zip(parts, widths.values(), strict=True):
                    line.append(part).append(" " * (width + _GAP - part.cell_len))
                line.rstrip()
                if line:
                    console.print(line, soft_wrap=True)
        if number == 0:
            console.print(Rule(style=""), width=_span(widest))


def _to_narrow_order(columns: Sequence[_MeasuredColumn], width: int) -> list[_MeasuredColumn]:
    """Return the columns by their `narrow_order`. Those that it moves to the front do not fold, if they fit a line."""
    ordered = sorted(columns, key=lambda column: column.narrow_order)
    if _span([column.most for column in ordered if column.narrow_order < 0]) > width:
        return ordered
    return [column._replace(least=column.most) if column.narrow_order < 0 else column for column in ordered]


def _lay_out(least: Sequence[int], most: Sequence[int], width: int) -> Iterator[tuple[int, dict[int, int]]]:
    """Yield the indent and {column: width} for each line of a row, given the range of each column's width."""
    first, indent = 0, 0
    while first < len(least):
        room, end = max(1, width - indent), first + 1
        while end < len(least) and _span(least[first : end + 1]) <= room:
            end += 1
        widths = {at: min(least[at], room) for at in range(first, end)}
        # Spare room goes to the narrowest column that still folds.
        for _ in range(room - _span(widths.values())):
            if folding := [at for at in widths if widths[at] < most[at]]:
                widths[min(folding, key=widths.__getitem__)] += 1
        yield indent, widths
        first, indent = end, _INDENT


def _span(widths: Collection[int]) -> int:
    return sum(widths) + _GAP * (len(widths) - 1)
