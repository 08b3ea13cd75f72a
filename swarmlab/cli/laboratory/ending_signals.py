"""Lets a time limit or a closed terminal end a command of the laboratory as Ctrl-C does: with its results so far."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def interrupt_on_signals() -> Iterator[None]:
    """Raise KeyboardInterrupt at the first SIGTERM or SIGHUP. One that is ignored, as under `nohup`, stays so."""
    is_first = True

    def interrupt(*_: object) -> None:
        nonlocal is_first
        _replace_closed_terminal()
        if is_first:  # `timeout` sends its signal twice, and the second one must not end the report.
            is_first = False
            raise KeyboardInterrupt

    wanted = (signal.SIGTERM, signal.SIGHUP) if threading.current_thread() is threading.main_thread() else ()
    numbers = [number for number in wanted if signal.getsignal(number) == signal.SIG_DFL]

    def restore_defaults() -> None:
        while numbers:
            signal.signal(numbers.pop(), signal.SIG_DFL)

    for number in numbers:
        signal.signal(number, interrupt)
    os.register_at_fork(after_in_child=restore_defaults)  # A plugin's pool ends its workers by SIGTERM.
    try:
        yield
    finally:
        restore_defaults()


def _replace_closed_terminal() -> None:
    """Discard the output for a terminal that is gone. Its errors would end the command before the files are written."""
    for descriptor in (1, 2):
        try:
            os.write(descriptor, b"")
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)
