"""Tells a missing file from one that cannot be examined. `Path.exists` is false for both."""

from pathlib import Path


def may_exist(path: Path) -> bool:
    """Return False only if nothing is at the path. If it cannot be examined, opening it gives the reason."""
    try:
        path.stat()
    except OSError as error:
        return not isinstance(error, FileNotFoundError | NotADirectoryError)
    return True
