"""The end of a plugin process. It is Python's own, with a time limit, and with files closed in a safe order.

The garbage collector finalizes the objects of a cycle in any order. It may close a file before the buffer or compressor
above it, whose data is then lost. A file that outlives the collection is closed from the outside in.
"""

import atexit
import gc
import io
import signal
import sys
from contextlib import suppress
from functools import cache
from typing import NoReturn

from swarmlab.plugin.hosting.processes.shared_libraries import DEPENDENCIES, SHARED_LIBRARIES

#: Time for the threads, exit handlers and finalizers of plugins.
EXIT_SECONDS = 5.0
#: Packages whose modules have nothing to finalize.
_INERT_PACKAGES = frozenset(("swarmlab", "msgspec", "pluggy", *SHARED_LIBRARIES, *DEPENDENCIES))
#: Python clears this module after it has collected those of the plugins.
_last_files: list[io.IOBase] = []


class ManagerEnded(SystemExit):
    """The manager needs this process no longer."""


class ProcessExit:
    """Unwinds the running call when the manager ends, or interrupts the process."""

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
        with suppress(Exception):  # It is closed, or its `close` will meet the same error.
            if file.writable():
                file.flush()
    return files


def collect_garbage() -> None:
    """Free all unused objects, and the files among them last."""
    files = flush_files()
    gc.collect()
    files.clear()
    gc.collect()


@cache
def close_files_at_exit() -> None:
    """Let Python's exit close files last. Call it before plugins register their exit handlers."""
    atexit.register(lambda: _last_files.extend(flush_files()))


def skip_library_teardown() -> None:
    """Let the forks of this process exit without freeing the libraries, for which they would copy all its memory.

    Call it before `gc.freeze`.
    """
    kept: list[object] = []
    kept.append(kept)  # A frozen cycle is never freed.

    def hide_modules() -> None:
        names = [name for name in list(sys.modules) if name.partition(".")[0] in _INERT_PACKAGES]
        kept.extend(sys.modules.pop(name) for name in names if name != __name__)

    atexit.register(hide_modules)
