"""Processes share the imports of a command where that is safe."""

import subprocess
import sys

import pytest

from swarmlab.cli.main import main
from swarmlab.laboratory.experiment.execution import backends
from swarmlab.laboratory.experiment.execution.candidate_process import fork_server

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="forks need Linux")

#: Prints for each pool whether its process is a fork, and how many signals it blocks.
POOLS = """
import _thread, io, signal, sys, time

def describe(_):
    return hasattr(sys, "is_owner"), len(signal.pthread_sigmask(signal.SIG_BLOCK, ()))

def report(pool):
    with pool:
        print(*next(pool.map_unordered(describe, [0]))[1].result(), file=sys.__stdout__)

class Terminal(io.StringIO):
    def isatty(self):
        return True

if __name__ == "__main__":
    from swarmlab.cli.output.formats import progress_bar
    from swarmlab.laboratory.experiment.execution.process_pool import ProcessPool

    sys.is_owner, sys.stderr = True, Terminal()
    if sys.argv[1] == "bar":
        with progress_bar("runs", is_late=True) as progress:
            pool = ProcessPool(1)
            progress(0.0)
            report(pool)
            report(ProcessPool(1))
    else:
        _thread.start_new_thread(time.sleep, (300,))  # As that of a library, `threading` does not know it.
        report(ProcessPool(1))
"""


@pytest.mark.parametrize(("thread", "expected"), [("bar", ["True 0", "False 0"]), ("library", ["False 0"])])
def test_a_pool_forks_only_before_any_thread(thread, expected, tmp_path):
    (tmp_path / "pools.py").write_text(POOLS)
    output = subprocess.check_output([sys.executable, "-W", "error", tmp_path / "pools.py", thread], text=True)
    assert output.splitlines() == expected


def test_the_server_for_plugins_stays_until_it_ends_or_does_not_suit(monkeypatch, request):
    servers = [fork_server(confined=False)]
    monkeypatch.setenv("PYTEST_CURRENT_TEST", "the next one")
    assert fork_server(confined=False) is servers[0]
    for change in (
        servers[0]._process._process.kill,
        lambda: monkeypatch.setenv("SETTING_OF_A_PLUGIN", "1"),
        lambda: request.getfixturevalue("capfd"),
    ):
        change()
        assert fork_server(confined=False) not in servers
        servers.append(fork_server(confined=False))


def test_a_comparison_starts_no_more_processes_than_it_has_runs(monkeypatch):
    sizes = []

    def create_pool(execute, count, **_):
        sizes.append(count)
        return backends.SerialBackend(backends.run_job)

    monkeypatch.setattr(backends, "ProcessPoolBackend", create_pool)
    setting = ["--cluster", "2x4cpu/8GiB", "--workload", "poisson:rate=1/s,tasks=5"]
    assert main(["ab", "--candidate", "binpack", "--seeds", "2", "--jobs", "1000", "--report-only", *setting]) == 0
    assert sizes == [4]


def test_a_pool_that_cannot_start_all_its_processes_ends_the_others():
    program = (
        "import resource\n"
        "from swarmlab.laboratory.experiment.execution.process_pool import ProcessPool\n"
        "resource.setrlimit(resource.RLIMIT_NOFILE, (24, 24))\n"
        "ProcessPool(40)"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=False)
    assert "cannot start 40 processes: Too many open files" in ended.stderr
