"""Backends that execute runs: this process, a pool of processes, or a Ray cluster."""

import gc
import logging
import multiprocessing
import os
import signal
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager, nullcontext
from importlib import import_module
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, Self

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.process.resources import can_fork, count_processors
from swarmlab.framework.process.standard_streams import guard_standard_streams
from swarmlab.laboratory.experiment.execution.candidate_process import share_libraries
from swarmlab.laboratory.experiment.execution.fixed_inputs import FixedInputs, require_inputs
from swarmlab.laboratory.experiment.runs import EndlessPreemption, FailedRun, Run, RunResult
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.plugin.hosting.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin.hosting.calls.tracebacks import format_traceback
from swarmlab.plugin.hosting.discovery.frozen_code import use_frozen_sources

if TYPE_CHECKING:
    from multiprocessing.sharedctypes import Synchronized

    from swarmlab.laboratory.experiment.players.player import RunObserver


#: Seconds between two reports of the progress of a pool.
_POLL = 0.5
_ENDING_SIGNALS = (signal.SIGINT, signal.SIGHUP, signal.SIGTERM)
#: In a process of a pool: the sum of the completed shares of all processes' present runs.
_pool_progress: Synchronized[float] | None = None


class ProcessPool:
    """Pool of processes that ignore Ctrl-C, so that they print no tracebacks. `close` stops them.

    Where it is safe, they are forks of this process, and so share its imports and its server for plugins. Therefore
    create the pool before any thread, such as that of a progress bar.

    Args:
        count: Number of processes.
        modules: What all of them need. It is imported once for all forks.
    """

    def __init__(self, count: int, modules: Sequence[str] = ()) -> None:
        # `close` must not stop the processes of other pools.
        self._before = {child.pid for child in multiprocessing.active_children()}
        for module in modules:
            import_module(module)
        forks = can_fork()
        context = multiprocessing.get_context("fork" if forks else "spawn")
        self._progress = context.Value("d", 0.0)
        self._pool = ProcessPoolExecutor(count, context, initializer=_prepare_process, initargs=(self._progress,))
        if forks:
            # Until `_prepare_process`, a fork has the signal handlers of this process.
            blocked = signal.pthread_sigmask(signal.SIG_BLOCK, _ENDING_SIGNALS)
            try:
                self._pool.submit(int)  # The executor forks all processes at its first call.
            except OSError as error:
                self.close()  # Otherwise this process would wait at its exit for those that have started.
                raise api.Precondition(f"cannot start {count} processes: {error.strerror}; try fewer --jobs") from error
            finally:
                signal.pthread_sigmask(signal.SIG_SETMASK, blocked)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def map_unordered[A, R](
        self,
        function: Callable[[A], R],
        arguments: Sequence[A],
        is_needed: Callable[[A], bool] = lambda _: True,
        on_progress: Callable[[float], None] = lambda _: None,
    ) -> Iterator[tuple[A, Future[R]]]:
        """Call the function with each argument, and yield (argument, future) in the order of completion.

        Arguments that are no longer needed are left out. `on_progress` is as for `Backend`.
        If a process is killed, for example for lack of memory, the unfinished futures raise BrokenProcessPool.
        """
        pending = {self._pool.submit(function, argument): argument for argument in arguments}
        completed: SimpleQueue[Future[R]] = SimpleQueue()
        for future in pending:
            future.add_done_callback(completed.put)
        while pending:
            try:
                future = completed.get(timeout=_POLL)
            except Empty:
                on_progress(self._progress.get_obj().value)  # Without the lock, which a killed process may hold.
                continue
            argument = pending.pop(future)
            if not is_needed(argument):
                continue
            yield argument, future
            for other, waiting in pending.items():
                if not is_needed(waiting):
                    other.cancel()

    def close(self) -> None:
        """Stop all processes, also busy ones."""
        for child in multiprocessing.active_children():
            if child.pid not in self._before:
                child.terminate()
        # A process may have sent half of a result. The executor waits for the rest while its own end of the pipe is
        # open, and has no public way to close that.
        if results := getattr(self._pool, "_result_queue", None):
            results._writer.close()
        self._pool.shutdown(cancel_futures=True)


def _prepare_process(progress: Synchronized[float]) -> None:
    """Ignore the signals that a terminal sends to all processes. The parent handles them, and ends this one."""
    global _pool_progress
    _pool_progress = progress
    guard_standard_streams()
    gc.freeze()  # In a fork, a collection would write to all objects of the parent, and so copy its memory.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _ENDING_SIGNALS)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    """End this process if the parent is killed. It would wait for its next job forever."""
    parent = multiprocessing.parent_process()
    assert parent is not None, "this is a process of a pool"
    parent.join()
    os._exit(1)


class RunJob(api.Value, frozen=True, kw_only=True):
    """Run to execute for an arm."""

    arm: str
    run: Run
    #: Interpreter of another version's environment; empty: the current one.
    python: str = ""
    #: The user's code as from `read_code`, and the inputs, when the experiment began.
    sources: Mapping[str, bytes] = {}
    inputs: FixedInputs | None = None
    #: Hashes of the strategies and plugins that are objects of the caller.
    objects: tuple[str, ...] = ()
    #: As for `simulate`.
    spool: Path | None = None

    @contextmanager
    def freeze(self) -> Iterator[None]:
        """Let the block run that code. Raises InvalidSpec if it reads other inputs."""
        with use_frozen_sources(self.sources), require_inputs(self.inputs) if self.inputs else nullcontext():
            yield


JobResult = RunResult | FailedRun


def reached_limit(result: object) -> bool:
    """Return whether the strategy was too slow, too large or endless. Then it is at other seeds, too."""
    return isinstance(result, FailedRun) and (result.never_ends or result.status in ("too-slow", "too-large"))


def run_job(
    job: RunJob, observer: RunObserver | None = None, progress: Callable[[float], None] | None = None
) -> JobResult:
    """Execute a job in this process. The rest is as for `simulate`, if the current version runs the job."""
    try:
        with job.freeze():
            if job.python:
                from swarmlab.laboratory.experiment.execution.versions import simulate_in

                return simulate_in(job.python, job.run)
            from swarmlab.laboratory.experiment.simulate import simulate

            return simulate(job.run, watch=observer, progress=progress, spool=job.spool)
    except (api.InvalidSpec, api.NotFound, api.Unsupported) as error:
        return FailedRun(error=str(error), hopeless=True)
    except LimitExceeded as error:
        return FailedRun(error=str(error), status=error.status)
    except EndlessPreemption as error:
        return error.to_failed_run()
    except api.PluginError as error:
        return FailedRun(error=str(error), status="refused", traceback=format_traceback(error))
    except api.SwarmlabError as error:
        return FailedRun(error=str(error))
    except Exception as error:
        return FailedRun(error=api.summarize_exception(error))


def _run_in_pool(job: RunJob) -> JobResult:
    """Execute a job, and count its completed share in the progress of the pool until it ends."""
    counted = 0.0

    def count(share: float) -> None:
        nonlocal counted
        assert _pool_progress is not None, "this is a process of a pool"
        with _pool_progress.get_lock():
            _pool_progress.value += share - counted
        counted = share

    share_libraries()
    result = run_job(job, progress=count)
    count(0.0)
    return result


class Backend[R](ABC):
    """Executes runs. `R` is the result of a successful one."""

    #: Called now and then with the sum of the completed shares of the unfinished runs, if the backend has it.
    on_progress: Callable[[float], None] = staticmethod(lambda _: None)

    @abstractmethod
    def results(self, jobs: Sequence[RunJob]) -> Iterator[tuple[RunJob, R | FailedRun]]:
        """Yield each job with its result, in the order of completion.

        Jobs of an arm that has reached a limit may be left out.
        """

    def close(self) -> None:  # noqa: B027
        """Release all resources. Unfinished runs are stopped."""


class SerialBackend[R](Backend[R]):
    """Calls `execute` with one job after the other, in this process."""

    def __init__(self, execute: Callable[[RunJob], R | FailedRun]) -> None:
        self._execute = execute

    def results(self, jobs: Sequence[RunJob]) -> Iterator[tuple[RunJob, R | FailedRun]]:
        ended = set[str]()
        for job in jobs:
            if job.arm not in ended:
                result = self._execute(job)
                yield job, result
                if reached_limit(result):
                    ended.add(job.arm)


class ProcessPoolBackend[R](Backend[R]):
    """Backend with a pool of processes on this machine.

    Args:
        execute: Executes a job in one of the processes.
        count: Number of processes.
        workloads: Those of the runs, if they are known. The processes share the modules for them.
        advice: End of the error of a run whose process was killed.
    """

    def __init__(
        self, execute: Callable[[RunJob], R | FailedRun], count: int, *, workloads: Sequence[str] = (), advice: str = ""
    ) -> None:
        self._execute = execute
        for_scenarios = ["swarmlab.sim"] if any(map(is_scenario, workloads)) else []
        self._processes = ProcessPool(count, ["swarmlab.laboratory.experiment.simulate", *for_scenarios])
        self._killed = FailedRun(error=f"the process of the run was killed, possibly because memory ran out{advice}")

    def results(self, jobs: Sequence[RunJob]) -> Iterator[tuple[RunJob, R | FailedRun]]:
        ended = set[str]()
        futures = self._processes.map_unordered(self._execute, jobs, lambda job: job.arm not in ended, self.on_progress)
        for job, future in futures:
            try:
                result = future.result()
            except BrokenProcessPool:
                result = self._killed
            if reached_limit(result):
                ended.add(job.arm)
            yield job, result

    def close(self) -> None:
        self._processes.close()


class RayBackend(Backend[RunResult]):
    """Executes each run as a task of a Ray cluster: that at `RAY_ADDRESS`, otherwise a new one on this machine.

    Each machine needs the same version of swarmlab, and the working directory with all input files at the same path.
    """

    def __init__(self, jobs: int | None) -> None:
        """Connect to Ray, or start it with `jobs` parallel runs. Raises `InvalidSpec` if that fails."""
        try:
            import ray
        except ImportError as error:
            remedy = "run 'pip install ray' in an environment of Python 3.14, since Ray has no build for 3.15"
            raise api.Unsupported(f"--backend ray needs Ray, which is not installed: {remedy}") from error
        self._ray: Any = ray
        address = os.environ.get("RAY_ADDRESS")
        own: dict[str, Any] = {} if address else {"num_cpus": jobs, "include_dashboard": False}
        try:
            # Without an address, Ray would join a cluster that `ray start` has begun on this machine.
            ray.init(address=address or "local", log_to_driver=False, logging_level=logging.ERROR, **own)
        except Exception as error:  # Ray's errors have no common base class.
            what = f"connect to Ray at {address}" if address else "start Ray"
            raise api.InvalidSpec(f"--backend ray cannot {what}: {' '.join(str(error).split())}") from error

    def results(self, jobs: Sequence[RunJob]) -> Iterator[tuple[RunJob, JobResult]]:
        ray = self._ray
        remote = ray.remote(_run_in)
        folder = str(Path.cwd())
        pending = {remote.remote(folder, job): job for job in jobs}
        while pending:
            [done], _ = ray.wait(list(pending), num_returns=1)
            job = pending.pop(done)
            try:
                yield job, ray.get(done)
            except ray.exceptions.RayError as error:
                # The text of a failed task is a traceback, whose last line has the cause.
                lines = str(error).strip().splitlines() or [type(error).__name__]
                is_traceback = isinstance(error, ray.exceptions.RayTaskError)
                yield job, FailedRun(error=f"Ray: {lines[-1] if is_traceback else lines[0]}")

    def close(self) -> None:
        """Disconnect from the cluster, and stop it if it was started here."""
        self._ray.shutdown()


def _run_in(folder: str, job: RunJob) -> JobResult:
    if not Path(folder).is_dir():
        return FailedRun(error=f"directory {folder} does not exist on a machine of the Ray cluster", hopeless=True)
    os.chdir(folder)
    share_libraries()  # A worker of Ray ends with its experiment.
    return run_job(replace(job, spool=None))  # The machines share no temporary directory.


def create_backend(
    name: str, jobs: int | None, workloads: Sequence[str] = (), most_runs: int | None = None
) -> Backend[RunResult]:
    """Create the backend "local" or "ray". `jobs` is its number of processes; None: one per processor.

    A pool forks all its processes at once, so it gets no more than the `most_runs` that can be under way together.
    """
    if name == "ray":
        return RayBackend(jobs)
    count = jobs or count_processors()
    if count > 1:
        count = min(count, most_runs or count)
        return ProcessPoolBackend(_run_in_pool, count, workloads=workloads, advice="; try fewer --jobs")
    backend: Backend[RunResult] = SerialBackend(lambda job: run_job(job, progress=backend.on_progress))
    return backend
