"""Reports which files the readers of workloads and stacks use, also those that another file includes."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

_ON_READ = ContextVar[Callable[[Path], None] | None]("on read", default=None)


def report_read(path: Path) -> None:
    """Call it before reading a file. A look at its beginning, to detect its format, does not count."""
    if on_read := _ON_READ.get():
        on_read(path)


@contextmanager
def watch_reads(on_read: Callable[[Path], None]) -> Iterator[None]:
    """Call `on_read` for each `report_read` within the block."""
    token = _ON_READ.set(on_read)
    try:
        yield
    finally:
        _ON_READ.reset(token)
