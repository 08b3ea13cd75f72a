"""Creates directories with the mode that they need, whatever the umask of the process."""

import os
import stat
from pathlib import Path

#: Modes of directories: for the owner alone; open to everybody who knows a name in it; readable for everybody.
PRIVATE, PASSABLE, READABLE = 0o700, 0o711, 0o755


def create_directory(path: Path, mode: int = PRIVATE, *, widen: bool = False) -> None:
    """Create `path` and its missing parents with exactly that mode.

    An existing directory stays as it is. With `widen`, one of this user gets the rights of `mode` that it lacks.

    Raises:
        OSError: It cannot be created, or is not a directory.
    """
    try:
        try:
            path.mkdir(mode)
        except FileNotFoundError:
            create_directory(path.parent, mode)
            path.mkdir(mode)
    except FileExistsError:
        if not path.is_dir():
            raise
        if not widen:
            return
    found = path.lstat()
    if stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid() and found.st_mode & mode != mode:
        path.chmod(stat.S_IMODE(found.st_mode) | mode)


def find_cache() -> Path:
    """Return swarmlab's directory in the user's cache. It may not exist yet."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "swarmlab"
