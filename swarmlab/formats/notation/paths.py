"""Paths as users write them: relative, with `~`, or of Windows."""

import os
from pathlib import Path, PureWindowsPath


def working_directory() -> Path:
    """Return the working directory as the shell names it: with its symbolic links."""
    named = os.environ.get("PWD", "")
    try:
        return Path(named) if Path(named).is_absolute() and Path(named).samefile(".") else Path.cwd()
    except OSError:
        return Path.cwd()


def absolute_path(text: str, base: Path) -> str:
    """Return an absolute path; symbolic links stay, so that a later switch of a link counts.

    `~` is the home directory, a relative path is relative to `base`. Absolute paths,
    also those of Windows, are unchanged.

    Raises:
        ValueError: The path begins with `~USER`, and there is no such user.
    """
    if text.startswith("~"):
        user, slash, rest = text.partition("/")
        try:
            return f"{Path(user).expanduser()}{slash}{rest}"
        except RuntimeError:
            raise ValueError(f"{text!r}: the home directory of {user!r} is unknown on this machine") from None
    if Path(text).is_absolute() or is_windows_path(text):
        return text
    return os.path.normpath(base / text)


def is_windows_path(text: str) -> bool:
    """Return whether `text` is an absolute path of Windows: it begins with a drive or with two backslashes."""
    return not text.startswith("/") and PureWindowsPath(text).is_absolute()
