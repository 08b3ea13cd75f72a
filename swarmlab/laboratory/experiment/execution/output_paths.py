"""Checks the outputs of a command before it writes one. Each command with inputs and outputs calls this module."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryFile

from swarmlab import api
from swarmlab.framework.output_files import is_stream

#: The option of a built-in plugin that names an output file.
_OUTPUT_OPTION = "decisions.path"


def list_option_inputs(parameters: Mapping[str, str]) -> list[str]:
    """Return the values of `--set` that may name an input file."""
    return [value for key, value in parameters.items() if key != _OUTPUT_OPTION]


def list_option_outputs(parameters: Mapping[str, str]) -> list[tuple[str, Path]]:
    """Return the outputs that `--set` names."""
    return [(key, Path(value)) for key, value in parameters.items() if key == _OUTPUT_OPTION]


def check_outputs(outputs: Sequence[tuple[str, Path]], list_inputs: Callable[[], Iterable[str | Path]]) -> None:
    """Raise StateError if an output, which is (flag, file), cannot be written or would replace an input or another one.

    `list_inputs` is called only if an output exists.
    """
    #: {file: the flag that writes it}
    flags: dict[str, str] = {}
    for flag, path in outputs:
        _require_writable(flag, path)
        other = flags.setdefault(os.path.realpath(path), flag)
        if other != flag and not is_stream(path):
            raise api.StateError(f"{flag}: {path}: {other} writes that file too, wanted: another name")
    existing = [(flag, path) for flag, path in outputs if path.is_file()]
    for file in filter(os.path.isfile, list_inputs() if existing else ()):
        for flag, path in existing:
            if path.samefile(file) and not _is_report(path):
                raise api.StateError(f"{flag}: {path} is an input and would be overwritten, wanted: another name")


def _is_report(path: Path) -> bool:
    """Return whether `ab --json` has written a file. The reader of a directory of manifests opens and ignores it."""
    with path.open("rb") as file:
        return file.read(20).startswith((b'{\n  "plan": {', b'{\n  "verdict": "'))


def _require_writable(flag: str, path: Path) -> None:
    try:
        if not path.exists():
            TemporaryFile(dir=Path(os.path.realpath(path)).parent).close()
        elif path.is_file() or path.is_dir():  # Opening a pipe would end its reader.
            path.open("ab").close()
    except OSError as error:
        raise api.StateError(f"{flag}: {path}: {error.strerror}, wanted: a file that can be written") from error
