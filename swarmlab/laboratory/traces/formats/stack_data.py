"""Tells the data of applications, which need not be readable, from what may be a further stack of a directory."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from swarmlab.formats.compose.stack_file import load_document
from swarmlab.formats.compose.yaml_document import Item
from swarmlab.formats.notation.errors import CommandError
from swarmlab.laboratory.traces.files.directories import (
    InputFileError,
    find_neighbors,
    is_among_parts,
    list_files,
    list_unsearched,
)
from swarmlab.laboratory.traces.files.documents import YAML_ENDINGS, has_compose_name, has_stack_name
from swarmlab.laboratory.traces.files.text_files import require_readable
from swarmlab.laboratory.traces.trace import SkippedRows


def require_all_stacks(path: Path, stacks: Sequence[Path], report: SkippedRows) -> None:
    """Raise InputFileError if an unreadable part of a directory or glob may have a further stack."""
    errors = [error for error in list_unsearched(path) if is_among_parts(error.path, stacks)]
    for file in list_files(path).files:
        try:
            require_readable([file], YAML_ENDINGS)
        except InputFileError as error:
            if has_stack_name(file):
                raise
            if _is_below_project(file, stacks):
                report.note(f"{file} is not read, so it is no part of the workload: {error.reason}")
            else:
                errors.append(error)
    if not errors:
        return
    data = _list_data(stacks)
    for failure in errors:
        if not any(map(_normalize(failure.path).is_relative_to, data)):
            raise failure


def _is_below_project(file: Path, stacks: Sequence[Path]) -> bool:
    """Return whether a file is in a subdirectory beside a `compose.yaml`, and no stack is in such a subdirectory."""
    directory, neighbors = find_neighbors(file, stacks)
    return file.parent != directory and any(map(has_compose_name, neighbors)) and not is_among_parts(file, stacks)


def _list_data(stacks: Sequence[Path]) -> list[Path]:
    """Return the paths that the stacks name as their own, except for those that contain a stack, such as `.`."""
    named = []
    for stack in stacks:
        with suppress(CommandError):  # Reading it as a stack reports the error.
            named += [_normalize(stack.parent / name) for name in _list_names(stack)]
    files = list(map(_normalize, stacks))
    return [path for path in named if not any(file.is_relative_to(path) for file in files)]


def _list_names(stack: Path) -> Iterator[str]:
    """Yield the bind mounts, build contexts, environment files, secrets and configs of a stack."""
    root = load_document(str(stack), None, []).root()
    for _, item in root.child("services").entries():
        if item.is_mapping:
            service = item.section()
            sources = (text.partition(":")[0] for text in _list_texts(service.get("volumes"), "source"))
            yield from (source for source in sources if source.startswith((".", "/")))  # Others are volume names.
            yield from _list_texts(service.get("build"), "context")
            yield from _list_texts(service.get("env_file"), "path")
    for key in ("secrets", "configs"):
        for _, item in root.child(key).entries():
            yield from _list_texts(item, "file")


def _list_texts(item: Item | None, key: str) -> Iterator[str]:
    """Yield the uninterpolated texts of a value or list. In the long syntax, each is below the key."""
    for each in item.each() if item else ():
        value = each.section().get(key) if each.is_mapping else each
        if value:
            yield str(value.node.value)


def _normalize(path: Path) -> Path:
    return Path(os.path.abspath(path))  # noqa: PTH100 (`resolve` would follow links)
