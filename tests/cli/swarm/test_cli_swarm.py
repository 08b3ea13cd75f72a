"""`swarm join` and `swarm unlock`: secrets from standard input."""

import os
import re
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from cli_harness import CliHarness
from support.command_line import SWARMLAB, run_command
from support.waiting import wait_until

from swarmlab.api import NodeRole, SwarmJoinRequest
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import build_call
from swarmlab.cli.swarm import commands as swarm
from swarmlab.cli.swarm.background import daemon_flags


@pytest.fixture
def received(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the secrets that a node process gets."""
    found: list[str] = []

    async def join(request: SwarmJoinRequest) -> SimpleNamespace:
        found.append(request.token)
        return SimpleNamespace(role=NodeRole.WORKER)

    async def unlock(key: str) -> None:
        found.append(key)

    @asynccontextmanager
    async def process_at(*_: object, **__: object) -> AsyncIterator[SimpleNamespace]:
        yield SimpleNamespace(swarm_join=join, swarm_unlock=unlock)

    monkeypatch.setattr(swarm, "process_at", process_at)
    return found


@pytest.mark.parametrize("words", [("join", "--token", "-", "10.0.0.1"), ("unlock",)])
def test_a_secret_can_come_from_standard_input(words: tuple[str, ...], received: list[str]) -> None:
    """Other users see the arguments of a command while it runs."""
    assert run_command(["swarm", *words], text="SECRET-1\n").code == 0
    assert received == ["SECRET-1"]


def test_a_token_on_the_command_line_is_taken_as_it_is(received: list[str]) -> None:
    assert run_command(["swarm", "join", "--token", "SWMTKN-1-a-b", "10.0.0.1"]).code == 0
    assert received == ["SWMTKN-1-a-b"]


@pytest.mark.parametrize("words", [("init",), ("join", "--token", "SWMTKN-1-a-b", "10.0.0.1")])
def test_flags_for_the_start_of_a_process_that_runs_are_refused(ground: CliHarness, words: tuple[str, ...]) -> None:
    found = ground.cli("swarm", *words, "--hostname", "n1", "--executor", "sim", "--plugin", "a", "--plugin", "b")
    assert found.code == Exit.REFUSED
    assert found.err.startswith("Error: --executor, --hostname, --plugin: the daemon at ")
    assert "runs already" not in ground.cli("swarm", *words, "--listen-addr", "127.0.0.1:0").err


def test_a_process_in_the_background_finds_the_files_of_this_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    words = ["--metrics-cert", "a.pem", "--metrics-key", "/a.key", "--plugin", "./mine.py:Mine", "--plugin", "other"]
    words += ["--publish-addr", "127.0.0.1", "--relay-addr", "127.0.0.1", "--regret-sample", "0.01"]
    flags = daemon_flags(build_call(["swarm", "init", "--state-dir", "x", *words]).options)
    assert sorted(zip(flags[::2], flags[1::2], strict=True)) == [
        ("--metrics-cert", f"{tmp_path}/a.pem"),
        ("--metrics-key", "/a.key"),
        ("--plugin", f"{tmp_path}/mine.py:Mine"),
        ("--plugin", "other"),
        ("--publish-addr", "127.0.0.1"),
        ("--regret-sample", "0.01"),
        ("--relay-addr", "127.0.0.1"),
    ]


def test_a_request_that_fails_stops_the_process_that_it_started(tmp_path: Path) -> None:
    """So the same command works after the mistake is mended."""
    state = ("--state-dir", str(tmp_path / "n"))
    for _ in range(2):
        found = run_command(["swarm", "join", *state, "--executor", "sim", "--token", "wrong", "127.0.0.1:1"])
        assert found.code == Exit.INVALID
        assert "\nStopped the daemon again, since it is in no swarm.\nError: join token" in found.err
    assert run_command(["swarm", "status", *state]).code == Exit.UNREACHABLE


def test_flags_with_the_values_of_the_running_process_are_no_error(tmp_path: Path) -> None:
    state = ("--state-dir", str(tmp_path / "n"))
    words = ("init", *state, "--executor", "sim", "--hostname", "n1", "--listen-addr", "127.0.0.1:0")
    first = subprocess.run([*SWARMLAB, "swarm", *words], capture_output=True, text=True)
    assert first.returncode == 0, first.stderr
    try:
        assert run_command(["swarm", "leave", "--force", *state]).code == 0
        again = run_command(["swarm", *words])
        assert again.code == 0, again.err
    finally:
        os.kill(int(re.findall(r"'kill (\d+)'", first.stderr)[0]), signal.SIGTERM)
        wait_until(lambda: not (tmp_path / "n" / "swarmlab.sock").exists(), lambda: "the process has not ended")
