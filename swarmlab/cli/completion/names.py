"""File with the names of a running cluster, beside its socket, for fast shell completion.

The foreground process updates it if names change. Without the file, or with an old one, only completions are missing.
"""

import json
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from swarmlab.cli.connection.paths import socket_path
from swarmlab.edges.file_replacement import replace_atomically


def names_file(socket: Path) -> Path:
    """Return the path of the file for `socket`."""
    return socket.with_name(socket.name + ".names")


def write_names(socket: Path, names: Mapping[str, Sequence[str]]) -> None:
    """Replace the file atomically; `names`: {kind: names}."""
    with replace_atomically(names_file(socket), 0o600) as draft:
        draft.write_text(json.dumps(names, sort_keys=True))


def remove_names(socket: Path) -> None:
    """Remove the file if it exists."""
    names_file(socket).unlink(missing_ok=True)


def read_names(kind: str, socket: str) -> list[str]:
    """Return the names of a kind in the cluster at `socket` (empty: the default socket); none if no cluster runs.

    Names that a shell does not take as they are, such as `$(reboot)`, are left out: a label can contain any text.
    """
    found: object = {}
    with suppress(OSError, ValueError):  # There is no cluster, or the file is truncated.
        found = json.loads(names_file(socket_path(socket)).read_text())
    names = found.get(kind, []) if isinstance(found, dict) else []
    return sorted(name for name in map(str, names) if shlex.quote(name) == name)
