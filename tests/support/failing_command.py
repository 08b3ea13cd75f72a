"""Runs a command with a fault in its writes: `python failing_command.py FAULT NUMBER WORD...`.

A step is the creation, renaming or removal of a file below the current directory.

    count       no fault; prints the number of steps last on standard error
    limit       no file can grow beyond NUMBER bytes
    limit-kill  the process is killed when a file reaches NUMBER bytes
    full        from step NUMBER on, no file or directory can be created
    terminate   SIGTERM before step NUMBER
    kill        SIGKILL before step NUMBER
"""

import errno
import os
import resource
import signal
import sys
from pathlib import Path

FAULTS = ("limit", "limit-kill", "full", "terminate", "kill")


def run(fault: str, number: int, words: list[str]) -> int:
    from swarmlab.cli.main import main

    steps, process, root = 0, os.getpid(), os.path.realpath(".")

    def on_event(event: str, arguments: tuple) -> None:
        nonlocal steps
        creates = event == "os.mkdir" or (event == "open" and arguments[2] & os.O_CREAT)
        if not (creates or event in ("os.rename", "os.remove")) or isinstance(arguments[0], int):
            return
        if os.getpid() != process or not os.path.realpath(arguments[0]).startswith(root):
            return
        steps += 1
        if fault == "full" and steps >= number and creates and not Path(arguments[0]).exists():
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(arguments[0]))
        if fault in ("terminate", "kill") and steps == number:
            signal.raise_signal(signal.SIGKILL if fault == "kill" else signal.SIGTERM)

    sys.addaudithook(on_event)
    sys.dont_write_bytecode = True
    if fault.startswith("limit"):
        os.environ["PYTHONDONTWRITEBYTECODE"] = "1"
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_FSIZE, (number, number))
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN if fault == "limit" else signal.SIG_DFL)
    code = main(words)
    if fault == "count":
        print(steps, file=sys.stderr)
    return code


if __name__ == "__main__":
    sys.exit(run(sys.argv[1], int(sys.argv[2]), sys.argv[3:]))
