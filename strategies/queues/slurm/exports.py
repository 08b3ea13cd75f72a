"""Reads the tables that `sacctmgr -P` and `sshare -P` print, also after a spreadsheet has saved them."""

import csv
from pathlib import Path
from typing import NamedTuple

from swarmlab.plugin import InvalidSpec, decode_text

#: {substring of a header: its replacement}. Headers vary with the names given in `format=`, so they are normalized.
_SHORT = {" ": "", "peruser": "pu", "peraccount": "pa", "peracct": "pa", "perjob": "", "duration": ""}
_SHORT |= {"parname": "parentname", "submitjobs": "submit", "threshold": "thres"}


class ExportRow(NamedTuple):
    """A row of a table that `sacctmgr` or `sshare` printed."""

    #: The row's location for error messages, as FILE:LINE.
    where: str
    #: {header in lower case: cell}. Empty cells are left out, and so is -1, which `sacctmgr` uses to clear a value.
    cells: dict[str, str]
    #: The number of spaces before the account name, which shows the account's depth in the tree.
    depth: int = 0

    def get(self, column: str, default: str = "") -> str:
        """Return the cell in a column, or `default` if it is empty or missing."""
        return self.cells.get(column.lower(), default)


def read_export(file: str, command: str, *columns: str) -> list[ExportRow]:
    """Return the rows of an export; no rows if `file` is empty. Raises InvalidSpec if one of `columns` is missing."""
    if not file:
        return []
    try:
        text = decode_text(Path(file).expanduser().read_bytes(), file, strict=False)
    except OSError as error:
        raise InvalidSpec(f"{file}: {error.strerror}, wanted: the output of `{command}`") from error
    lines = [(number, line) for number, line in enumerate(text.splitlines(), 1) if line.strip()]
    header = lines[0][1].lower() if lines else ""
    for long, short in _SHORT.items():
        header = header.replace(long, short)
    delimiter = max("|\t;,", key=header.count)
    headers = _split(header, delimiter)
    if missing := [column for column in columns if column.lower() not in headers]:
        raise InvalidSpec(f"{file}: no column {missing[0]}, wanted: the output of `{command}`")
    rows = []
    for number, line in lines[1:]:
        if len(parts := _split(line, delimiter)) != len(headers):
            raise InvalidSpec(f"{file}:{number}: {len(parts)} cells, wanted: {len(headers)}, as in the header")
        cells = dict(zip(headers, parts, strict=True))
        account = cells.get("account", "")
        filled = {name: cell.strip() for name, cell in cells.items() if cell.strip() not in ("", "-1")}
        rows.append(ExportRow(f"{file}:{number}", filled, len(account) - len(account.lstrip())))
    if len(clusters := sorted({row.get("Cluster") for row in rows})) > 1:
        raise InvalidSpec(f"{file}: rows of the clusters {', '.join(clusters)}, wanted: one, as with cluster=NAME")
    return rows


def _split(line: str, delimiter: str) -> list[str]:
    try:
        return next(csv.reader([line], delimiter=delimiter, strict=True))
    except csv.Error:  # Slurm quotes nothing, so a description may contain an unmatched quotation mark.
        return line.split(delimiter)
