"""Temporary directories of a node process that is killed."""

import os
import subprocess
from pathlib import Path

from support.command_line import SWARMLAB, run_command
from support.waiting import PATIENCE_SECONDS, wait_until


def _start(folder: Path, temporary: Path) -> subprocess.Popen[bytes]:
    words = ("daemon", "--state-dir", str(folder), "--executor", "sim", "--listen-addr", "127.0.0.1:0")
    return subprocess.Popen(
        [*SWARMLAB, *words, "--tick", "50"],
        env={**os.environ, "TMPDIR": str(temporary)},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


def test_a_killed_process(tmp_path: Path) -> None:
    """The next start deletes those of a killed manager. An orderly stop leaves none."""
    folder, temporary = tmp_path / "n", tmp_path / "t"
    temporary.mkdir()
    socket = folder / "swarmlab.sock"

    def status() -> str:
        return run_command(["swarm", "status"], socket).out

    process = _start(folder, temporary)
    try:
        wait_until(socket.exists, status)
        wait_until(lambda: "inactive" in status(), status)
        assert run_command(["swarm", "init"], socket).code == 0
        process.kill()
        process.wait(PATIENCE_SECONDS)
        left = set(temporary.iterdir())
        assert left
        process = _start(folder, temporary)
        wait_until(lambda: " active" in status(), status)
        assert not left & set(temporary.iterdir())
        process.terminate()
        process.wait(PATIENCE_SECONDS)
        assert list(temporary.iterdir()) == []
    finally:
        process.kill()
        process.wait(PATIENCE_SECONDS)
