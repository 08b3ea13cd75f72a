"""Runs a program on a pseudo-terminal, to read its screen and send keys."""

import fcntl
import os
import pty
import select
import struct
import subprocess
import termios
import time

from support.waiting import PATIENCE_SECONDS


class PseudoTerminal:
    """A program on a pseudo-terminal."""

    def __init__(self, *words: str, columns: int = 100, rows: int = 30) -> None:
        ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        environment = {**os.environ, "TERM": "xterm-256color", "COLUMNS": str(columns), "LINES": str(rows)}
        self.process = subprocess.Popen(words, stdin=theirs, stdout=theirs, stderr=theirs, env=environment)
        os.close(theirs)
        self._ours = ours
        self.text = ""

    def until(self, *wanted: str) -> None:
        """Read until the output contains all of `wanted`."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not all(word in self.text for word in wanted):
            assert time.monotonic() < deadline, f"{wanted} not in {self.text[-3000:]!r}"
            self._read(0.2)

    def end(self) -> int:
        """Read to the end and return the exit code."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while self._read(0.2) or self.process.poll() is None:
            assert time.monotonic() < deadline, self.text[-3000:]
        return self.process.wait(PATIENCE_SECONDS)

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait(PATIENCE_SECONDS)
        os.close(self._ours)

    def type(self, text: str) -> None:
        """Send keys."""
        os.write(self._ours, text.encode())

    def _read(self, seconds: float) -> bool:
        if not select.select([self._ours], [], [], seconds)[0]:
            return False
        try:
            data = os.read(self._ours, 65536)
        except OSError:  # The program has closed the terminal.
            return False
        self.text += data.decode(errors="replace")
        return bool(data)
