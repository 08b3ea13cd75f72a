"""`.ci/kubernetes`, as a user types it."""

import os
import subprocess
from pathlib import Path

import pytest
from support.kubernetes.plane import MISSING, find_programs
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab.edges.kubernetes.local_plane import PROGRAMS

ROOT = Path(__file__).parent.parent


@pytest.fixture
def shell(tmp_path):
    """Run a command line, with a folder of its own for the control plane."""

    def run(text, **variables):
        own = {"SWARMLAB_KUBERNETES_DIR": f"{tmp_path}/my plane", "KUBECONFIG": f"{tmp_path}/mine", "HOME": tmp_path}
        environment = {**os.environ, **own, "SWARMLAB_KUBERNETES_BIN": find_programs() or "", **variables}
        words = ["sh", "-c", text]
        return subprocess.run(
            words, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=PATIENCE_SECONDS
        )

    return run


def test_after_a_failed_start_the_shell_has_no_cluster(shell, tmp_path):
    done = shell('eval "$(.ci/kubernetes start)" || echo "$KUBECONFIG"', SWARMLAB_KUBERNETES_BIN=tmp_path)
    assert done.stdout == "/dev/null\n"
    assert done.stderr == f"kubernetes: {tmp_path} has no etcd; correct or unset SWARMLAB_KUBERNETES_BIN\n"
    assert shell(".ci/kubernetes install", SWARMLAB_KUBERNETES_BIN=tmp_path).returncode == 3
    assert [shell(f".ci/kubernetes {words}").returncode for words in ("", "start many", "stop 1")] == [2, 2, 2]


def command_line_of(pid):
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return b""


@pytest.mark.long
@pytest.mark.skipif(find_programs() is None, reason=f"Kubernetes tests skipped: {MISSING}")
def test_start_status_and_stop(shell, tmp_path):
    folder = tmp_path / "my plane"
    folder.mkdir()
    (folder / "notes").touch()
    assert "has other files" in shell(".ci/kubernetes start").stderr
    assert [shell(f".ci/kubernetes {word}").returncode for word in ("status", "stop")] == [3, 0]
    (folder / "notes").unlink()
    try:
        done = shell(
            'eval "$(.ci/kubernetes start 3)" && kubectl create deployment web --image app --replicas 2 && '
            "kubectl rollout status deployment/web && kubectl get nodes,pods"
        )
        assert (done.stdout.count(" Ready "), done.stdout.count(" 1/1 ")) == (3, 2), done
        pids = [int((folder / f"{program}.pid").read_text()) for program in PROGRAMS]
        assert shell(".ci/kubernetes start").stdout == shell(".ci/kubernetes status").stdout != ""
        assert all(map(command_line_of, pids))
        # Killed, the background process takes its programs with it, and does not block the next start.
        os.kill(int(Path(f"/proc/{pids[0]}/stat").read_text().rpartition(")")[2].split()[1]), 9)
        wait_until(lambda: not any(map(command_line_of, pids)), lambda: [*map(command_line_of, pids)])
        assert shell('eval "$(.ci/kubernetes start 1)" && kubectl get nodes,pods -o name').stdout == "node/node-1\n"
        pids = [int((folder / f"{program}.pid").read_text()) for program in PROGRAMS]
    finally:
        assert shell(".ci/kubernetes stop").returncode == 0
    assert not any(map(command_line_of, pids))
    assert not folder.exists()
