"""Files of the repository that the package carries for its users. In a clone, their folders are symbolic links."""

from collections.abc import Iterator
from pathlib import Path


def read_shipped_files(folder: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield the relative path and the content of each file, without the bytecode that an installation adds."""
    for path in sorted(folder.iterdir()):
        if not path.is_dir():
            yield Path(path.name), path.read_bytes()
        elif path.name != "__pycache__":
            yield from ((path.name / inner, data) for inner, data in read_shipped_files(path))
