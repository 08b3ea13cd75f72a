"""Tells a missing file from one that cannot be examined. `Path.exists` and `Path.is_file` are false for both."""

from pathlib import Path


def may_exist(path: Path) -> bool:
    """Return False only if nothing is at the path. If it cannot be examined, opening it gives the reason."""
    return path.exists() or bool(describe_missing(path, ""))


def describe_missing(path: Path | str, missing: str = "no such file") -> str:
    """Return why a file was not found: `missing`, or what keeps it from being examined, such as "Permission denied"."""
    try:
        Path(path).stat()
    except FileNotFoundError, NotADirectoryError, ValueError:  # No file has a zero byte in its name.
        pass
    except OSError as error:
        return error.strerror or str(error)
    return missing
