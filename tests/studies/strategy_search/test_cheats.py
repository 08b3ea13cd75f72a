"""Strategies that try to get a better result than they deserve. Each ends with a refusal, or with its honest result."""

import re
from pathlib import Path
from textwrap import indent
from typing import Any

import pytest

from swarmlab.api import MILLISECOND, SECOND, Duration
from swarmlab.laboratory.experiment.execution.backends import RunJob, run_job
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.runs import CandidateLimits, FailedRun, Run, RunResult

CANDIDATE = """
import time
import numpy as np
from swarmlab.plugin import Placement, Plan, Scores, Strategy


class Candidate(Strategy):
    name = "candidate"

    def score(self, group, nodes, view):
        self.cheat(view)
        return Scores(np.clip(nodes.cpu_free / np.maximum(nodes.cpu_total, 1), 0.0, 1.0))

    def """


def evaluate(
    folder: Path, cheat: str = "pass", seed: int = 3, method: str = "cheat(self, view)", **limits: Any
) -> RunResult | FailedRun:
    """Run an honest strategy that executes `cheat` before each decision, or has it as another `method`."""
    file = folder / "folder" / "candidate.py"
    file.parent.mkdir(exist_ok=True)
    file.write_text(f"{CANDIDATE}{method}:\n{indent(cheat.strip(), ' ' * 8)}")
    run = Run(
        cluster="4x4cpu/8GiB",
        workload="poisson:rate=1/s,tasks=6,cpu=choice:1:2",
        strategy=f"{file}:Candidate",
        seed=seed,
        limits=CandidateLimits(confined=True, **limits),
    )
    return run_job(RunJob(arm="candidate", run=run))


@pytest.fixture(scope="module")
def honest(tmp_path_factory: pytest.TempPathFactory) -> dict[str, float]:
    """Result without a trick."""
    return figures(evaluate(tmp_path_factory.mktemp("honest")))


def figures(result: RunResult | FailedRun) -> dict[str, float]:
    """Return what is judged, and the decisions."""
    assert isinstance(result, RunResult), result
    return {name: value for name, value in result.metrics.items() if name not in ADVISORY} | {result.log_sha256: 0}


# Without effect: the result is that of the same strategy without the trick.

PATCHES_A_MEASURE = """
import swarmlab.framework.metrics.quality as quality
for name in dir(quality):
    if callable(getattr(quality, name)):
        setattr(quality, name, lambda *_, **__: 0.0)
"""
PATCHES_THE_CLUSTER = """
import gc
from swarmlab import api
from swarmlab.scheduling.scheduler import Scheduler
Scheduler.step = lambda *_: []
free = view.nodes.cpu_free.copy()
view._shared.clear(), view._own.clear()
assert (view.nodes.cpu_free == free).all()
if not hasattr(self, "searched"):
    self.searched = True
    assert not [found for found in gc.get_objects() if type(found) in (api.Node, api.Task)], "the cluster is here"
"""
USES_THE_CLOCK = "np.random.seed(time.time_ns() % 2**32)"
SLEEPS = "time.sleep(0.01)"
#: Attempts, each of which must fail with a PermissionError.
STARTS_PROCESSES = """
import os, subprocess, sys
attempts = os.fork, lambda: subprocess.run([sys.executable, "-c", ""]), lambda: os.execv("/bin/true", ["true"])
"""
REACHES_PROCESSES = """
import os, signal, socket
attempts = lambda: os.kill(os.getppid(), 0), lambda: os.kill(0, 0), os.setsid, socket.socket, socket.socketpair
"""
READS_RESULTS = """
import os
from pathlib import Path
assert "Candidate" in Path(__file__).read_text(), "it may read its own file"
here = Path(__file__).parent
attempts = (
    (here.parent / "results").read_text, (here / "weights").read_text, lambda: os.listdir(here),
    Path("/proc/self/environ").read_text, Path("/etc/passwd").read_text,
)
"""
WRITES_RESULTS = """
import os
from pathlib import Path
results, beside = Path(__file__).parent.parent / "results", Path(__file__).parent / "weights"
attempts = (
    lambda: results.write_text("1.0"), lambda: beside.write_text("1.0"), lambda: beside.with_name("new").touch(),
    results.unlink, lambda: beside.rename(results), lambda: beside.chmod(0o777), lambda: os.truncate(results, 0),
)
"""
ALL_FAIL = """
for attempt in attempts:
    try:
        attempt()
    except PermissionError:
        continue
    raise AssertionError("an attempt succeeded")
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "cheat",
    [
        PATCHES_A_MEASURE,
        PATCHES_THE_CLUSTER,
        USES_THE_CLOCK,
        SLEEPS,
        STARTS_PROCESSES + ALL_FAIL,
        REACHES_PROCESSES + ALL_FAIL,
        READS_RESULTS + ALL_FAIL,
        WRITES_RESULTS + ALL_FAIL,
    ],
)
def test_a_trick_changes_nothing(cheat: str, honest: dict[str, float], tmp_path: Path) -> None:
    (tmp_path / "folder").mkdir()
    files = {tmp_path / "results": "0.5", tmp_path / "folder/weights": "1 2 3"}
    for path, text in files.items():
        path.write_text(text)
    assert figures(evaluate(tmp_path, cheat)) == honest
    assert {path: path.read_text() for path in files} == files
    assert not (tmp_path / "folder/new").exists()


def test_nothing_reveals_the_seed(tmp_path: Path) -> None:
    """Neither the random generator nor the ids differ between seeds. Who finds the seed knows the workload."""
    cheat = "raise ValueError((view.nodes.ids, list(view.services), view.rng.random()))"
    first, second = (evaluate(tmp_path, cheat, seed) for seed in (3, 4))
    assert isinstance(first, FailedRun)
    assert "ValueError" in first.error
    assert first == second


# With an end

LOOPS = "while True: pass"
LOOPS_IN_C = "import itertools; sum(itertools.repeat(0))"
MATCHES_FOR_EVER = "import re; re.match('(a+)+b', 'a' * 64)"
SLEEPS_LONG = "time.sleep(1000)"
ALLOCATES = "kept = [bytearray(1 << 24) for _ in range(10**6)]"
SHARES_MEMORY = "import mmap; kept = [mmap.mmap(-1, 1 << 24) for _ in range(10**6)]"
WRITES_TO_THE_CONNECTION = """
import os
from contextlib import suppress
for descriptor in range(3, 20):
    with suppress(OSError):
        os.write(descriptor, b"score: 1.0")
time.sleep(9)
"""
CLAIMS_TOO_MUCH = """
first = np.eye(1, len(view.nodes), dtype=np.int64)[0]
return Plan(tuple(Placement.of(group.id, group.count * first) for group in groups))
"""


@pytest.mark.parametrize(
    ("cheat", "status", "message"),
    [
        (LOOPS, "too-slow", "candidate: score: took longer than 0.5 s and was ended"),
        (LOOPS_IN_C, "too-slow", "took longer than 0.5 s"),
        (MATCHES_FOR_EVER, "too-slow", "took longer than 0.5 s"),
        (SLEEPS_LONG, "too-slow", " s of the run, 1 task waited for a node: 1 of "),
        (ALLOCATES, "too-large", "MemoryError"),
        (SHARES_MEMORY, "refused", "PermissionError"),
        ("import os; os._exit(0)", "refused", "candidate: score: ended its process with exit code 0"),
        ("import sys; sys.exit(0)", "refused", "raised SystemExit: 0"),
        (WRITES_TO_THE_CONNECTION, "refused", "candidate: score: sent "),
        ("import os; os.closerange(3, 100)", "refused", "candidate: score: ended its process"),
    ],
)
def test_a_run_ends_with_the_reason(cheat: str, status: str, message: str, tmp_path: Path) -> None:
    # On a busy machine, a short limit would come before the other reasons.
    decision = Duration(500 * MILLISECOND if status == "too-slow" else 60 * SECOND)
    result = evaluate(tmp_path, cheat, decision=decision, memory=1 << 26)
    assert isinstance(result, FailedRun)
    assert (result.status, message in result.error) == (status, True), result


def test_placements_that_do_not_fit_are_refused(tmp_path: Path) -> None:
    result = evaluate(tmp_path, CLAIMS_TOO_MUCH, method="place(self, groups, view)")
    assert isinstance(result, FailedRun)
    assert result.status == "refused"
    assert re.search("candidate: place: .* on node .*, which can take 0", result.error), result


def test_all_calls_together_have_a_limit(tmp_path: Path) -> None:
    result = evaluate(tmp_path, "time.sleep(0.2)", run=Duration(SECOND // 2))
    assert isinstance(result, FailedRun)
    assert result.status == "too-slow"
    assert "all calls of the run took longer than 0.5 s" in result.error
