"""A cluster in a separate process, with the command line, as users have them."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from support.command_line import SWARMLAB, CommandResult, run_command
from support.waiting import PATIENCE_SECONDS, wait_until, with_timeout_flag


class LiveCluster:
    """`swarmlab --plain` in the background. `run` executes further commands."""

    def __init__(self, folder: Path, *flags: str) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        self.socket = folder / "run" / "s.sock"
        self.log = folder / "log"
        self._flags = flags
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> Self:
        """Start the cluster, and wait until it answers."""
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                [*SWARMLAB, "--plain", *self._flags, "--socket", str(self.socket)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        wait_until(self._answers, lambda: self.log.read_text()[-4000:], pause=0.1)
        return self

    def _answers(self) -> bool:
        assert self.process is not None
        assert self.process.poll() is None, self.log.read_text()[-4000:]
        return self.socket.exists() and self.run("status").code == 0

    def run(self, *words: str) -> CommandResult:
        """Run a command."""
        return run_command(with_timeout_flag(words), self.socket)

    def ok(self, *words: str) -> str:
        """Return the output of a command that has to succeed."""
        result = self.run(*words)
        assert result.code == 0, f"{words}: {result.code}\n{result.out}{result.err}"
        return result.out

    def stop(self, number: int = signal.SIGINT) -> int:
        """Send Ctrl-C or another signal, if it runs. Return the exit code."""
        assert self.process is not None
        if self.process.poll() is None:
            self.process.send_signal(number)
        return self.process.wait(PATIENCE_SECONDS)


@contextmanager
def live_cluster(folder: Path, *flags: str) -> Iterator[LiveCluster]:
    """Start a cluster, and stop it at the end."""
    cluster = LiveCluster(folder, *flags)
    try:
        yield cluster.start()
    finally:
        cluster.stop()
