"""Atomic replacement of a file: a reader sees the old content or the new one, never a part."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def replace_atomically(path: Path, mode: int | None = None, *, draft_name: str = "") -> Iterator[Path]:
    """Yield an empty file, which replaces `path` when the block ends. After an exception, it is removed.

    It is for swarmlab's own state. A file that the user names needs `output_files.open_output`, and state that must
    survive a power failure needs `disk.replace_file`.

    Args:
        path: The file to replace or create.
        mode: Its permissions; by default those that the umask leaves.
        draft_name: The name of the empty file, in the same directory. By default it is hidden and unique, so that
            several processes may write at once.

    Raises:
        OSError: The file cannot be written; it is unchanged.
    """
    draft = path.with_name(draft_name or f".{path.name}.{os.urandom(4).hex()}.new")
    os.close(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o666 if mode is None else mode))
    try:
        if mode is not None:
            draft.chmod(mode)
        yield draft
        draft.replace(path)
    except BaseException:
        draft.unlink(missing_ok=True)
        raise
