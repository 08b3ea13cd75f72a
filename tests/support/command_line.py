"""Runs commands in this process: in a new one, most of the time would go into imports."""

import asyncio
import io
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from pathlib import Path
from typing import NamedTuple

import pytest

from swarmlab.cli.main import main

#: The command line for a separate process.
SWARMLAB = (sys.executable, "-m", "swarmlab")


class CommandResult(NamedTuple):
    """Exit code and output of a command."""

    code: int
    out: str
    err: str

    @property
    def lines(self) -> list[str]:
        return self.out.splitlines()


def run_command(words: Sequence[str], socket: Path | None = None, text: str | None = None) -> CommandResult:
    """Run `swarmlab WORDS` with the cluster at `socket`, and `text` as standard input.

    It blocks the event loop of an asynchronous test.
    """
    out, err = io.StringIO(), io.StringIO()
    with pytest.MonkeyPatch.context() as patch, redirect_stdout(out), redirect_stderr(err), _outside_of_the_loop():
        if socket is not None:
            # Otherwise, a deployment would request digests from the registries of the test's images.
            patch.setenv("SWARMLAB_PULL", os.environ.get("SWARMLAB_PULL", "never"))
            patch.setenv("SWARMLAB_SOCKET", str(socket))
        if text is not None:
            patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
        code = main(words)
    return CommandResult(code, out.getvalue(), err.getvalue())


@contextmanager
def _outside_of_the_loop() -> Iterator[None]:
    """Hide the running event loop and its task: a command starts its own, which is not possible inside another."""
    running = asyncio._get_running_loop()
    task = running and asyncio.current_task()
    if task:
        asyncio._leave_task(running, task)
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(running)
        if task:
            asyncio._enter_task(running, task)
