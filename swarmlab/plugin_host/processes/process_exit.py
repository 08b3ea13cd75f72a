"""Shutdown of a plugin process: a normal Python exit, but with a time limit, and with files closed in a safe order.

The garbage collector finalizes the objects of a cycle in any order. It may close a file before the buffer or compressor
that wraps it, whose data is then lost. A file that outlives the collection is closed from the outermost layer inward.
"""

import atexit
import gc
import io
import signal
import sys
from contextlib import ExitStack, suppress
from functools import cache
from types import ModuleType
from typing import NoReturn

from swarmlab.plugin_host.discovery.file_import import forget_imports

#: Seconds that the threads, exit handlers and finalizers of plugins get when the process exits.
EXIT_SECONDS = 5.0


class ManagerEnded(SystemExit):
    """Raised in the plugin process to exit, when the manager has closed the connection or sent an interrupt."""


class ProcessExit:
    """Starts the exit of the plugin process, by unwinding the running call, when the manager ends or interrupts it."""

    def __init__(self) -> None:
        self.has_begun = False

    def begin(self) -> NoReturn:
        """Raise `ManagerEnded`. The first call starts the time limit, since no manager may be left to enforce it."""
        if not self.has_begun:
            self.has_begun = True
            signal.setitimer(signal.ITIMER_REAL, EXIT_SECONDS + 1)
        raise ManagerEnded

    def on_interrupt(self, *_: object) -> None:
        if not self.has_begun:
            self.begin()


def flush_files() -> list[io.IOBase]:
    """Flush and return the file objects of this process, except those from before `gc.freeze`."""
    objects = gc.get_objects()
    kinds = {kind for kind in set(map(type, objects)) if issubclass(kind, io.IOBase)}
    files = [one for one in objects if type(one) in kinds]
    for file in files:
        with suppress(Exception):  # The file is closed, or its `close` will raise the same error later.
            if file.writable():
                file.flush()
    return files


def collect_garbage() -> None:
    """Run the garbage collector so that unreachable files are flushed first and finalized last."""
    files = flush_files()
    gc.collect()
    files.clear()
    gc.collect()


@cache
def close_files_at_exit() -> None:
    """Make Python's exit close files last. Call this before plugins register their exit handlers."""
    atexit.register(_hold_files)


def _hold_files() -> None:
    """Keep all open files alive in a new module, so that they are closed after the plugins' objects are finalized.

    After the exit handlers, Python collects all unused modules, and then clears the others, the newest first.
    """
    forget_imports()
    module = sys.modules["_swarmlab_files"] = ModuleType("_swarmlab_files")
    vars(module)["files"] = _OpenFiles(flush_files())
    vars(sys)[module.__name__] = module


class _OpenFiles:
    """Closes the given output files when this object is freed, even if a thread or library still refers to them."""

    def __init__(self, files: list[io.IOBase]) -> None:
        self._files = sorted(filter(_is_output_file, files), key=_find_depth)

    def __del__(self) -> None:
        with ExitStack() as stack:  # ExitStack closes the remaining files after an error, which Python then prints.
            for file in reversed(self._files):
                stack.callback(file.close)


def _is_output_file(file: io.IOBase) -> bool:
    with suppress(Exception):  # The file is closed, or has no descriptor.
        return file.writable() and file.fileno() not in (1, 2)
    return False


def _find_depth(file: io.IOBase) -> int:
    """Return a file object's layer, outermost first: 0 text, 1 compressor or other, 2 buffer, 3 raw file."""
    if isinstance(file, io.TextIOBase):
        return 0
    if isinstance(file, io.FileIO):
        return 3
    return 2 if isinstance(file, io.BufferedWriter | io.BufferedRandom) else 1
