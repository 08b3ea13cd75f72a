"""A strategy that rates nodes in a process pool decides as it does without one, wherever it runs."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab.laboratory import run_workload

pytestmark = pytest.mark.slow

SWARMLAB = sys.executable, "-m", "swarmlab"
CLUSTER = "3x8cpu/32GiB"
WORKLOAD = "poisson:tasks=3,cpu=1,memory=1GiB,lifetime=1h"
RECORDING = Path(__file__).parents[1] / "compat/v13/recording"

STRATEGY = """
import multiprocessing
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache

import numpy as np
from swarmlab.plugin import Placement, Strategy, fill

SETTINGS = {{}}

@dataclass
class Rating:
    value: int

def rate(free):
    return Rating(-free)

def rate_by_settings(free):
    return Rating(SETTINGS["sign"] * free)

@cache
def open_pool():
    return {pool}

class Search(Strategy):
    name, aim = "search", "spread"

    def place(self, groups, view):
        SETTINGS["sign"] = -1
        {before}
        placements = []
        for group in groups:
            ratings = open_pool().map({function}, view.nodes.memory_free.tolist())
            order = np.argsort([rating.value for rating in ratings], kind="stable")
            placements.append(Placement.of(group.id, fill(order, view.capacity(group), group.count)))
            view = view.after(placements[-1])
        return placements
"""
SIBLING = "from types import SimpleNamespace\ndef rate(free):\n    return SimpleNamespace(value=-free)\n"
THREADS = "ThreadPoolExecutor(1)"
EXECUTOR = "ProcessPoolExecutor(1)"
SPAWNED = "ProcessPoolExecutor(1, multiprocessing.get_context('spawn'))"
PROGRAM = f"""
import multiprocessing, sys
from swarmlab.laboratory import run_workload

if __name__ == "__main__":
    multiprocessing.set_start_method(sys.argv[2])
    result = run_workload({WORKLOAD!r}, {CLUSTER!r}, sys.argv[1], skip_estimates=True)
    print(result.metrics["nodes_used"], multiprocessing.get_start_method())
"""


def write_strategy(file, pool, function="rate", before=""):
    file.parent.mkdir(exist_ok=True)
    file.write_text(STRATEGY.format(pool=pool, function=function, before=before))
    return str(file)


def run(*words):
    result = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert result.returncode == 0, result.stderr
    assert "Traceback" not in result.stderr
    return result.stdout


def simulate(strategy, *flags):
    inputs = f"--cluster={CLUSTER}", f"--workload={WORKLOAD}", f"--strategy={strategy}", "--skip-estimates"
    return json.loads(run(*SWARMLAB, "sim", "run", *inputs, *flags, "-o", "json"))["metrics"]["nodes_used"]


@pytest.fixture(scope="module")
def nodes_used(tmp_path_factory):
    """The result without processes. It shows that the ratings decide: the opposite ones fill one node."""
    folder = tmp_path_factory.mktemp("threads")
    even = write_strategy(folder / "even.py", THREADS)
    packed = write_strategy(folder / "packed.py", THREADS, "Rating")
    wanted = run_workload(WORKLOAD, CLUSTER, even, skip_estimates=True).metrics["nodes_used"]
    assert wanted > run_workload(WORKLOAD, CLUSTER, packed, skip_estimates=True).metrics["nodes_used"]
    return wanted


@pytest.mark.parametrize("flag", ["-q", "--debug"])
@pytest.mark.parametrize(
    ("pool", "function"),
    [(EXECUTOR, "rate_by_settings"), ("multiprocessing.Pool(1)", "rate_by_settings"), (SPAWNED, "rate")],
)
def test_a_simulation_has_the_result_of_threads(pool, function, flag, nodes_used, tmp_path):
    """By default, a worker is a fork, and so sees what the strategy has stored in its module."""
    assert simulate(write_strategy(tmp_path / "search.py", pool, function), flag) == nodes_used


@pytest.mark.parametrize("flag", ["-q", "--debug"])
def test_a_strategy_can_set_the_start_method(flag, nodes_used, tmp_path):
    choice = "open_pool.cache_info().currsize or multiprocessing.set_start_method('spawn')"
    assert simulate(write_strategy(tmp_path / "search.py", EXECUTOR, before=choice), flag) == nodes_used


def test_a_replay_has_the_result_of_threads(tmp_path):
    def replay(name, pool):
        strategy = write_strategy(tmp_path / name, pool, "rate_by_settings")
        return json.loads(run(*SWARMLAB, "replay", RECORDING, f"--strategy={strategy}", "-o", "json"))["other"]

    assert replay("pooled.py", EXECUTOR)["tasks"] == replay("threads.py", THREADS)["tasks"]


@pytest.mark.parametrize(
    ("method", "file", "before"),
    [
        ("forkserver", "search.py", ""),
        ("spawn", "search.py", "from ratings import rate"),
        ("forkserver", "lab/search.py", "from lab.ratings import rate"),
        ("spawn", "lab/__init__.py", "from .ratings import rate"),
        # A worker runs the version that was loaded.
        ("forkserver", "search.py", "open(__file__, 'w').close()"),
    ],
)
def test_a_program_keeps_its_start_method(method, file, before, nodes_used, tmp_path):
    strategy = write_strategy(tmp_path / file, EXECUTOR, before=before)
    Path(strategy).with_name("ratings.py").write_text(SIBLING)
    if "/" in file:
        Path(strategy).with_name("__init__.py").touch()
    program = tmp_path / "elsewhere/program.py"
    program.parent.mkdir()
    program.write_text(PROGRAM)
    assert run(sys.executable, program, strategy, method).split() == [str(nodes_used), method]


def test_a_worker_imports_only_the_file_that_its_task_names(nodes_used, tmp_path):
    counted = tmp_path / "counted.py"
    hook = "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_observe(decision): pass\n"
    counted.write_text(f"{hook}with open(__file__ + '.imports', 'a') as file: file.write('x')\n")
    imports = tmp_path / "counted.py.imports"
    simulate(write_strategy(tmp_path / "threads.py", THREADS), "--debug", f"--plugin={counted}")
    without_workers = imports.read_text()
    imports.unlink()
    assert simulate(write_strategy(tmp_path / "search.py", SPAWNED), "--debug", f"--plugin={counted}") == nodes_used
    assert imports.read_text() == without_workers


def test_a_worker_imports_the_later_of_two_files_with_one_name(nodes_used, tmp_path):
    wanted = write_strategy(tmp_path / "a/search.py", SPAWNED)
    other = tmp_path / "b/search.py"
    write_strategy(other, THREADS)
    other.write_text(other.read_text().replace("Rating(-free)", "Rating(free)"))
    results = [run_workload(WORKLOAD, CLUSTER, file, skip_estimates=True) for file in (wanted, str(other), wanted)]
    assert [result.metrics["nodes_used"] == nodes_used for result in results] == [True, False, True]


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


def fail(strategy):
    """Return the error of a simulation in the plugin process."""
    inputs = f"--cluster={CLUSTER}", f"--workload={WORKLOAD}", f"--strategy={strategy}", "--decision-timeout=1h"
    words = *SWARMLAB, "sim", "run", *inputs
    result = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert result.returncode == 7, result.stderr
    return result.stderr


def test_the_workers_end_with_a_plugin_process_that_crashes(tmp_path):
    crash = "import os; print('worker', open_pool().submit(os.getpid).result(), flush=True); os._exit(3)"
    error = fail(write_strategy(tmp_path / "search.py", EXECUTOR, before=crash))
    assert "exit code 3" in error
    worker = error.split()[1]
    wait_until(lambda: not is_running(worker), f"the worker {worker} still runs")


def test_a_worker_cannot_read_the_cluster(tmp_path):
    file = tmp_path / "search.py"
    write_strategy(file, EXECUTOR, "read_cluster", before="SETTINGS['view'] = view")
    file.write_text(file.read_text() + "def read_cluster(_):\n    return SETTINGS['view'].all_tasks()\n")
    assert "a child process cannot read the cluster; pass it plain values" in fail(file)


@pytest.mark.parametrize("flag", ["-q", "--debug"])
def test_sigterm_ends_a_worker_quietly(flag, nodes_used, tmp_path):
    """`Pool.terminate` sends it. The handler of swarmlab's own process would raise KeyboardInterrupt."""
    check = "import signal; assert open_pool().submit(signal.getsignal, signal.SIGTERM).result() == signal.SIG_DFL"
    assert simulate(write_strategy(tmp_path / "search.py", EXECUTOR, before=check), flag) == nodes_used
