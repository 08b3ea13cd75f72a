"""A file in a directory that cannot be examined is not reported as missing."""

# Some cases use OR-Tools.

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit

TINY = "--workload poisson:tasks=3 --cluster 2x4cpu/8GiB"
REASON = "Too many levels of symbolic links"
STACK = "services:\n  web:\n    image: nginx\n"
DEPLOYMENT = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: nginx}]}
"""
TASKS = "service,arrival,lifetime,cpus\nweb,0,10,1\n"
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


@pytest.mark.parametrize(
    ("workload", "name", "link"),
    [
        ("in", "a.yml", "acme.json"),
        ("stack:in/*", "a.yml", "data"),
        ("in/*", "a.yml", "acme.json"),
        ("in", "deployment.yml", "acme.json"),
        ("in", "tasks.csv", "salaries.csv"),
        ("in/tasks.csv + usage:in/usage", "tasks.csv", "usage/notes"),
    ],
)
def test_an_unrelated_file_of_that_kind_changes_nothing(workload, name, link, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in/usage").mkdir(parents=True)
    Path("in", name).write_text({"a.yml": STACK, "deployment.yml": DEPLOYMENT, "tasks.csv": TASKS}[name])
    if "usage:" in workload:
        Path("in/usage/cpu.csv").write_text("at,service,cpus\n0,web,0.5\n")
    command = ["sim", "run", "--workload", workload, "--cluster", "2x4cpu/8GiB", "--skip-estimates"]
    before = run_command(command)
    Path("closed").symlink_to("closed")
    Path("in", link).symlink_to(tmp_path / "closed" / "file")
    after = run_command(command)
    assert (before.code, after.code) == (Exit.OK, Exit.OK), before.err + after.err
    assert after.lines[-1] == before.lines[-1]  # The hash of the decision log.


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("sim run --workload closed --cluster 2x4cpu/8GiB", "closed"),
        ("sim run --workload stack:closed --cluster 2x4cpu/8GiB", "closed"),
        ("sim run --workload listed --cluster 2x4cpu/8GiB", "listed/stack.yml"),
        ("ab --candidate binpack --workload closed --cluster 2x4cpu/8GiB", "closed"),
        ("plugin new --score --file mine", "mine.py"),
        (f"sim run {TINY} --plugin ./closed", "closed"),
        (f"sim run {TINY} --plugin ./secret.py", "secret.py"),
    ],
)
def test_a_missing_permission_is_named_without_a_traceback(command, name, tmp_path):
    folder = tmp_path / "read-only"
    for directory, mode in (("closed", 0o000), ("listed", 0o400)):
        (folder / directory).mkdir(parents=True)
        (folder / directory / "stack.yml").write_text(STACK)
        (folder / directory).chmod(mode)
    (folder / "secret.py").touch(0o000)
    folder.chmod(0o500)
    # Without these capabilities, modes also bind root.
    bound = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    words = [*bound, sys.executable, "-m", "swarmlab", *command.split()]
    done = subprocess.run(words, cwd=folder, capture_output=True, text=True, check=False)
    for directory in (folder, folder / "closed", folder / "listed"):
        directory.chmod(0o700)
    assert done.returncode not in (Exit.OK, Exit.ERROR)
    assert re.match(f"Error: .*{name}.*Permission denied", done.stderr), done.stderr


def test_closed_instances_are_not_replaced_by_drawn_ones(tmp_path, monkeypatch):
    (tmp_path / "data").symlink_to("data")
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path / "data"))
    result = run_command(["reproduce", "frontier", "--tasks", "binpacking", "--jobs", "1"])
    assert result.code != Exit.OK
    assert f"instances.json: {REASON}" in result.err
    assert "drawn" not in result.err


def test_plugin_ls_warns_if_it_cannot_look_for_a_cluster(run_dir, monkeypatch):
    (run_dir / "closed").symlink_to("closed")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(run_dir / "closed"))
    monkeypatch.delenv("SWARMLAB_SOCKET", raising=False)
    assert "the list shows what is installed on this machine" in run_command(["plugin", "ls"]).err
