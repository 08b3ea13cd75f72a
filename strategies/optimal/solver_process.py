"""Client of the solver process.

CP-SAT runs in a separate process, so that it neither blocks the interpreter of a control loop, nor takes the manager
down if it crashes or runs out of memory. The process starts with the first strategy that needs it, imports OR-Tools
while the cluster starts, and ends with the manager. It keeps no state, so the next strategy can reuse an idle process,
which saves about a second of startup.
"""

import importlib.util
import threading
from collections import deque
from collections.abc import Mapping
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from swarmlab.plugin import MILLISECOND, ClusterView, Duration, FunctionProcess, Instant, PluginError

#: Polling interval for the solver's answer. Each poll reads the whole cluster again.
POLL_INTERVAL = Duration(300 * MILLISECOND)
#: Maximum number of solver runs whose problems and answers are cached.
MAX_CACHED_ANSWERS = 16
PROGRAM = Path(__file__).with_name("cpsat.py")
#: Minimum timeout in wall-clock seconds, after which the solver counts as hung. Its actual work is limited by
#: deterministic time.
MIN_TIMEOUT = 120.0
#: Wall-clock seconds of timeout per deterministic second of effort: ten times what an idle processor needs.
SECONDS_PER_EFFORT = 30.0
#: Maximum timeout in seconds. A socket accepts no timeout of over 24 days.
_MAX_TIMEOUT = 2e6


def has_solver() -> bool:
    """Return whether OR-Tools is installed. With Python 3.15, it has no wheel for Linux on ARM."""
    return importlib.util.find_spec("ortools") is not None


class Solver:
    """Sends problems to solver processes; each process solves one at a time.

    Args:
        name: Name of the strategy, for errors.
        effort: Budget of a search, in deterministic seconds: each is about three seconds of a processor.
        seed: Seed of the searches.
        wait: How long `retry_after` keeps asking the caller to poll for an answer.

    Raises:
        PluginError: OR-Tools is not installed, or an argument is not valid.
    """

    def __init__(self, name: str, effort: float, seed: int, wait: Duration) -> None:
        if not 0 < effort < float("inf"):
            raise PluginError(name, "", f"effort is {effort:g}, wanted more than 0")
        if not 0 <= seed < 2**31:
            raise PluginError(name, "", f"seed is {seed}, wanted 0 to {2**31 - 1}")
        if not has_solver():
            reason = "needs OR-Tools, which is not installed: pip install ortools; on Linux for ARM, use Python 3.14"
            raise PluginError(name, "", reason)
        self._name, self._wait = name, wait
        #: (problem, future answer) of the recent background runs of `answer`, and when the last run began.
        self._searches: deque[tuple[Mapping[str, Any], Future[Any]]] = deque(maxlen=MAX_CACHED_ANSWERS)
        self._began = Instant(0)
        self._settings = {"effort": effort, "seed": seed}
        self._timeout = min(max(MIN_TIMEOUT, SECONDS_PER_EFFORT * effort), _MAX_TIMEOUT)
        _IDLE.append(_acquire_process())

    def solve(self, problem: Mapping[str, Any]) -> Any:
        """Send the problem to a solver process, wait, and return the result of `cpsat.solve`.

        Raises:
            PluginError: The process ended, failed, or did not answer in time. The next call starts a new one.
        """
        return self._exchange(problem, _acquire_process())

    def begin(self, problem: Mapping[str, Any]) -> Future[Any]:
        """Start solving a problem in the background, and return the future answer. A thread waits for the process."""
        answer, process = Future[Any](), _acquire_process()

        def wait() -> None:
            try:
                answer.set_result(self._exchange(problem, process))
            except Exception as error:
                answer.set_exception(error)

        threading.Thread(target=wait, name="solver", daemon=True).start()
        return answer

    def answer(self, problem: Mapping[str, Any], view: ClusterView) -> Any:
        """Return the result of `cpsat.solve`. In a live cluster, solve in the background and return None until done.

        Recent answers are cached by problem, because one plan may need several solver runs.
        """
        if not view.real_time:
            return self.solve(problem)
        for known, search in self._searches:
            if known == problem:
                return search.result() if search.done() else None
        if not self._searches or self._searches[-1][1].done():
            self._searches.append((problem, self.begin(problem)))
            self._began = view.now
        return None

    def retry_after(self, now: Instant) -> Duration:
        """Return the delay until the next poll for the answer; 0 to give up, once the run has exceeded `wait`."""
        return POLL_INTERVAL if now - self._began < self._wait else Duration(0)

    def _exchange(self, problem: Mapping[str, Any], process: FunctionProcess) -> Any:
        try:
            answer = process.call({**self._settings, **problem}, self._timeout)
        except RuntimeError as error:
            _IDLE.append(process)
            raise PluginError(self._name, "place", f"its solver failed: {error}") from error
        except (OSError, EOFError) as error:
            raise PluginError(self._name, "place", f"its solver gave no answer: {error}") from error
        _IDLE.append(process)
        return answer


#: The pool of idle solver processes, seldom more than one.
_IDLE: list[FunctionProcess] = []


def _acquire_process() -> FunctionProcess:
    """Take an idle solver process from the pool, or start one. The caller returns it to `_IDLE` after use."""
    while _IDLE:
        process = _IDLE.pop()
        if process.file == PROGRAM:
            return process
        process.close()
    return FunctionProcess(PROGRAM, "solve")


def stop_idle_solvers() -> None:
    """Stop the idle solver processes. The next problem starts a new process."""
    while _IDLE:
        _IDLE.pop().close()
