"""A file in a directory that cannot be examined is not reported as missing."""

import shlex
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit

TINY = "--workload poisson:tasks=3 --cluster 2x4cpu/8GiB"
REASON = "Too many levels of symbolic links"
STACK = "services:\n  web:\n    image: nginx\n"
TASKS = "arrival,lifetime,cpus\n0,10,1\n"
NODES = "NodeName=a CPUs=4 RealMemory=8000\n"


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
        f"sim run {TINY} --plugin images --set images.table=data/images.csv",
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
    assert REASON in closed.err
    assert REASON not in missing.err


@pytest.mark.parametrize(
    ("flags", "files", "link"),
    [
        ("--workload stack:in/*.yml --cluster 2x4cpu/8GiB", {"a.yml": STACK}, "b.yml"),
        ("--workload stack:in --cluster 2x4cpu/8GiB", {"a.yml": STACK}, "b.yml"),
        ("--workload in", {"tasks.csv": TASKS}, "machines.csv"),
        ("--workload in", {"tasks.csv": TASKS}, "usage.csv"),
        ("--workload 'in/tasks.csv + usage:in'", {"tasks.csv": TASKS}, "cpu.csv"),
        ("--workload google2011:in", {}, "task_events.csv"),
        ("--workload poisson:tasks=3 --cluster in/slurm.conf", {"slurm.conf": f"{NODES}Include b.conf\n"}, "b.conf"),
        (
            "--workload poisson:tasks=3 --cluster in/slurm.conf",
            {"slurm.conf": "Include n*.conf\n", "n1.conf": NODES},
            "n2.conf",
        ),
    ],
)
def test_such_a_file_is_not_left_out_of_an_input(flags, files, link, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    for name, text in files.items():
        Path("in", name).write_text(text)
    Path("closed").symlink_to("closed")
    Path("in", link).symlink_to(f"../closed/{link}")
    result = run_command(["sim", "run", *shlex.split(flags)])
    assert result.code != Exit.OK
    assert link in result.err
    assert REASON in result.err


def test_plugin_ls_warns_if_it_cannot_look_for_a_cluster(run_dir, monkeypatch):
    (run_dir / "closed").symlink_to("closed")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(run_dir / "closed"))
    monkeypatch.delenv("SWARMLAB_SOCKET", raising=False)
    assert "the list shows what is installed on this machine" in run_command(["plugin", "ls"]).err
