"""A file in a directory that cannot be examined is not reported as missing."""

import shlex

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit

TINY = "--workload poisson:tasks=3 --cluster 2x4cpu/8GiB"


@pytest.mark.parametrize(
    "command",
    [
        "sim run --scenario data/rejoin.yml",
        "sim run --workload data/tasks.csv",
        "sim run --workload ~/data/tasks.csv?invalid=skip",
        "sim run --workload swf:data/log.swf",
        "sim run --workload stack:data/*.yml",
        "sim run --workload poisson:tasks=3 --cluster data/nodes.csv",
        f"sim run {TINY} --plugin data/mine.py",
        f"sim run {TINY} --strategy data/mine.py:Mine",
        f"sim run {TINY} --export openmetrics data/runs/run.txt",
        "sim show data/run",
        "ab --candidate binpack --workload data/rejoin.yml",
        "ab --candidate binpack --workload data/tasks-{seed}.csv",
        "plugin check data/mine.py",
        "replay data/monday.rec",
        "reproduce queues --log data/log.swf",
        "reproduce queues",
        "reproduce openb",
        "stack deploy -c data/stack.yml shop",
    ],
)
def test_the_error_has_the_reason(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SWARMLAB_DATA", "data")
    missing = run_command(shlex.split(command))
    (tmp_path / "data").symlink_to("data")  # Unlike a mode, a loop also keeps root out.
    closed = run_command(shlex.split(command))
    assert Exit.OK not in (missing.code, closed.code)
    assert "Too many levels of symbolic links" in closed.err
    assert "Too many levels" not in missing.err
