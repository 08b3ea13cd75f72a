"""Lists the files of an input directory or glob for all formats, without those that the setting `skip` names."""

import glob
import os
import re
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.framework.file_presence import describe_missing, may_be_file
from swarmlab.laboratory.traces.trace import join_names


class InputFileError(api.SwarmlabError):
    """A file or directory cannot be read."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(path, reason)
        self.path, self.reason = path, reason

    def __str__(self) -> str:
        return f"{self.path}: {self.reason}"


class MissingFile(InputFileError, api.NotFound):
    """No file is at the path, or the path cannot be examined."""


class UnreadableFile(InputFileError, api.InvalidSpec):
    """A file cannot be opened, or has no text."""


class FileListing(NamedTuple):
    """What a directory or glob contains."""

    #: Sorted. They include the files that cannot be examined, and links to nothing.
    files: list[Path]
    #: Subdirectories that cannot be listed.
    closed: list[UnreadableFile]
    #: All subdirectories, under each of their paths.
    directories: list[Path]


#: The patterns of `skip` for the source that is being read. Detection and all readers have to see the same files.
_skipped = ContextVar[Sequence[str]]("skipped", default=())


@contextmanager
def skipping_files(source: Path, patterns: Sequence[str]) -> Iterator[None]:
    """Hide the files that a pattern matches from all listings. The error for an unreadable file gets its pattern."""
    token = _skipped.set(patterns)
    try:
        yield
    except InputFileError as error:
        if source not in error.path.parents and not is_glob(source):
            raise
        advice = f"If it is no part of the workload, add {advise_skip(error.path, source)}"
        raise type(error)(error.path, f"{error.reason}. {advice}") from error
    finally:
        _skipped.reset(token)


def advise_skip(file: Path, source: Path) -> str:
    """Return the setting that also skips this file of a directory or glob."""
    others = [other for other in list_files(source).files if not other.is_relative_to(file)]
    # These signs have a meaning in a workload or a pattern.
    pattern = re.sub(r"[:,&|\[]", "*", format_skip([file], others)[0])
    return f"?skip={','.join([*_skipped.get(), pattern])}"


def format_skip(files: Sequence[Path], others: Sequence[Path]) -> list[str]:
    """Return for each file the shortest pattern of `skip` that matches none of the others."""
    patterns = []
    for file in files:
        endings = (str(Path(*file.parts[-length:])) for length in range(1, len(file.parts) + 1))
        unique = (ending for ending in endings if not any(is_match(other, ending) for other in others))
        patterns.append(next(unique, f"./{file}"))
    return patterns


def is_match(file: Path, pattern: str) -> bool:
    """Return whether the pattern matches the end of the file's path, or of one of its directories."""
    return any(_ends_with(each, pattern) for each in (file, *file.parents))


def _ends_with(path: Path, pattern: str) -> bool:
    if pattern.startswith("./"):
        return path == Path(pattern)
    return bool(Path(pattern).parts) and path.match(pattern)


def _is_skipped(path: Path) -> bool:
    return any(_ends_with(path, pattern) for pattern in _skipped.get())


def split_skip(settings: str) -> tuple[list[str], str]:
    """Return the file patterns in the settings after `?`, and the other settings. `skip=COLUMN:VALUE` is about rows."""
    patterns, others = list[str](), []
    for part in settings.split("&"):
        name, _, value = part.partition("=")
        if name.strip() == "skip" and ":" not in value:
            patterns += filter(None, map(str.strip, value.split(",")))
        else:
            others.append(part)
    return patterns, "&".join(others)


def check_skip(source: Path, patterns: Sequence[str]) -> None:
    """Raise InvalidSpec if a pattern matches nothing in a directory or glob."""
    for pattern in patterns:
        files, _, directories = list_files(source)
        if not any(is_match(path, pattern) for path in (*files, *directories)):
            raise api.InvalidSpec(f"{source}: skip={pattern} matches no file, wanted: {join_names(map(str, files))}")


def is_hidden(file: Path) -> bool:
    """Return whether a name begins with a dot, like the lock files of editors, or belongs to the file system."""
    return file.name.startswith(".") or file.name == "lost+found"


def list_directory(directory: Path) -> list[Path]:
    """Return the sorted files and subdirectories of a directory. Raises UnreadableFile if it cannot be listed."""
    try:
        return [entry for entry in sorted(directory.iterdir()) if not _is_skipped(entry)]
    except OSError as error:
        raise UnreadableFile(directory, str(error.strerror)) from error


def list_files(path: Path) -> FileListing:
    """List what a glob matches, or a directory and all below it, except for hidden directories.

    A directory with several paths is listed once, by the path with the fewest links.
    """
    if is_glob(path):
        return _match_glob(path)
    found = FileListing([], [], [])
    # A link upward would add everything around the directory.
    seen, waiting = set(path.resolve().parents), deque([path])
    while waiting:
        directory = waiting.popleft()
        if directory.resolve() in seen:
            continue
        seen.add(directory.resolve())
        try:
            entries = list_directory(directory)
        except UnreadableFile as error:
            if directory == path:
                raise
            found.closed.append(error)
            continue
        for entry in entries:
            if may_be_file(entry):
                found.files.append(entry)
            elif entry.is_dir() and not is_hidden(entry):
                found.directories.append(entry)
                (waiting.append if entry.is_symlink() else waiting.appendleft)(entry)
    return found._replace(files=sorted(found.files))


def _match_glob(path: Path) -> FileListing:
    def match(pattern: Path) -> list[Path]:
        # Unlike `Path.glob`, it takes absolute patterns, and skips hidden files as a shell does.
        names = glob.glob(os.path.expanduser(pattern), recursive=True)  # noqa: PTH111, PTH207
        return [file for file in sorted(set(map(Path, names))) if not any(map(_is_skipped, (file, *file.parents)))]

    searched = sorted(
        {each for pattern in path.parents if is_glob(pattern) for each in match(pattern) if each.is_dir()}
    )
    closed = [each for each in searched if not os.access(each, os.R_OK | os.X_OK)]
    errors = [UnreadableFile(each, "Permission denied") for each in closed if not is_hidden(each)]
    return FileListing(list(filter(may_be_file, match(path))), errors, searched)


def is_glob(path: Path) -> bool:
    """Return whether a path is a pattern with `*` or `[...]`. In a workload, `?` begins the settings."""
    return ("*" in str(path) or "[" in str(path)) and not os.path.lexists(path)


def expand_glob(path: Path) -> list[Path]:
    """Return the sorted files that a pattern matches. Raises NotFound if there are none."""
    if not (files := list_files(path).files):
        raise api.NotFound(f"{path}: {describe_missing(path, 'no file matches')}")
    return files


def list_unsearched(path: Path) -> list[InputFileError]:
    """Return an error for each closed subdirectory, and for each broken link that may have led to a directory."""
    files, closed, _ = list_files(path)
    broken = [file for file in files if not (file.suffix or is_hidden(file) or file.exists())]
    return [*closed, *(MissingFile(file, describe_missing(file)) for file in broken)]


def find_neighbors(path: Path, files: Sequence[Path]) -> tuple[Path, list[Path]]:
    """Return the nearest directory above a path that has some of the files in or below it, and those files."""
    for directory in path.parents:
        if neighbors := [file for file in files if file.is_relative_to(directory)]:
            return directory, neighbors
    return path.parent, []


def is_among_parts(path: Path, files: Sequence[Path]) -> bool:
    """Return whether the workload with these files takes some from the subdirectories around a path."""
    directory, neighbors = find_neighbors(path, files)
    return any(file.parent != directory for file in neighbors)


def describe_unsearched(path: Path) -> list[str]:
    """Return a note for each directory that `list_unsearched` finds."""
    errors = list_unsearched(path)
    return [
        f"{error.path} is not searched, so its files are no part of the workload: {error.reason}" for error in errors
    ]
