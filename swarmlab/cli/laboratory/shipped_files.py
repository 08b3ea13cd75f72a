"""Files of the repository that the package carries for its users. pyproject.toml installs them below `repository`."""

from collections.abc import Iterator
from pathlib import Path

_INSTALLED, _CLONE = Path(__file__).with_name("repository"), Path(__file__).parents[3]


def find_shipped(name: str) -> Path:
    """Return the location of a file or directory of the repository, in the package or else in the clone."""
    return _INSTALLED / name if (_INSTALLED / name).exists() else _CLONE / name


def read_shipped_files(*names: str) -> Iterator[tuple[Path, bytes]]:
    """Yield the path in the repository and the content of these files and directories, without bytecode."""
    for name in names:
        root = find_shipped(name)
        for path in sorted(root.rglob("*")) or [root]:
            if not path.is_dir() and "__pycache__" not in path.parts:
                yield name / path.relative_to(root), path.read_bytes()
