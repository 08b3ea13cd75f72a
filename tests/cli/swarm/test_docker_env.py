"""`docker-env`, as a shell reads it."""

import subprocess
import sys
from pathlib import Path

from support.command_line import run_command
from support.live_cluster import live_cluster

#: Asks the server that the variable names.
PING = "import docker, os; print(docker.APIClient(os.environ['DOCKER_HOST']).ping())"


def test_a_shell_finds_the_cluster(tmp_path: Path) -> None:
    with live_cluster(tmp_path / "a folder", "--executor", "sim", "--workers", "1", "--metrics", "off") as cluster:
        line = cluster.ok("docker-env")
        words = ["sh", "-c", f'{line}"$0" -c "$1"', sys.executable, PING]
        shell = subprocess.run(words, capture_output=True, text=True, check=True)
    assert shell.stdout == "True\n"


def test_without_a_cluster_there_is_no_line(tmp_path: Path) -> None:
    found = run_command(["docker-env"], tmp_path / "s.sock")
    assert (found.code, found.out) == (6, "")
    assert "no cluster serves Docker's API" in found.err
