"""Tells a missing file from one that cannot be examined. `Path.exists` and `Path.is_file` are false for both."""

from pathlib import Path


def find_stat_error(path: Path | str) -> str:
    """Return why a path cannot be examined, such as "Permission denied"; "" if it can be, or if nothing is there."""
    try:
        Path(path).stat()
    except FileNotFoundError, NotADirectoryError, ValueError:  # No file has a zero byte in its name.
        pass
    except OSError as error:
        return str(error.strerror)
    return ""


def may_exist(path: Path) -> bool:
    """Return False only if nothing is at the path. If it cannot be examined, opening it gives the reason."""
    return path.exists() or bool(find_stat_error(path))


def may_be_file(path: Path) -> bool:
    """Return whether the path is a regular file, a link to nothing, or cannot be examined."""
    return path.is_file() or bool(describe_missing(path, ""))


def describe_missing(path: Path | str, missing: str = "no such file") -> str:
    """Return why a file was not found: `missing`, unless the path cannot be examined, or is a link to nothing."""
    if reason := find_stat_error(path):
        return reason
    file = Path(path)
    if file.is_symlink() and not file.exists():
        return f"a link to {file.readlink()}, which does not exist"
    return missing
