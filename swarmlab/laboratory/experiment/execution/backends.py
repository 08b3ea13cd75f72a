"""Backends that execute runs: this process, a pool of processes, or a Ray cluster."""

import logging
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.process.resources import count_processors
from swarmlab.laboratory.experiment.execution.candidate_process import share_libraries
from swarmlab.laboratory.experiment.execution.fixed_inputs import FixedInputs, require_inputs
from swarmlab.laboratory.experiment.execution.process_pool import ProcessPool, add_progress
from swarmlab.laboratory.experiment.runs import EndlessPreemption, FailedRun, Run, RunResult
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.calls.tracebacks import format_traceback
from swarmlab.plugin_host.discovery.frozen_code import use_frozen_sources

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.players.player import RunObserver


#: Most seconds between two reports of the progress of parallel runs.
_POLL = 0.5
#: Limits the memory for results that wait, and the work that is lost if an experiment stops early.
MAX_SPECULATIVE_JOBS_PER_WORKER = 2
#: Time for cancelled runs to finish. A new pool takes about as long to import what its runs need.
_MAX_CANCEL_SECONDS = 0.5

#: Arm and seed, which identify a job among those of an A/B test.
type JobId = tuple[str, int]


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

    @property
    def id(self) -> JobId:
        return self.arm, self.run.seed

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
        for table in job.spool.iterdir() if job.spool else ():
            table.unlink()  # It is from an unfinished attempt to execute or load the run.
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
        add_progress(share - counted)
        counted = share

    share_libraries()
    result = run_job(job, progress=count)
    count(0.0)
    return result


class Backend[R](ABC):
    """Executes runs. `R` is the result of a successful one.

    The caller announces jobs with `start`, and then takes their results one by one. So it sees the same results in
    the same order, whatever the number of workers is.
    """

    #: Called now and then with the sum of the completed shares of the jobs whose results have not been taken.
    on_progress: Callable[[float], None] = staticmethod(lambda _: None)
    #: Called as soon as a job has a result and is not speculative, which may be long before the result is taken.
    on_finish: Callable[[RunJob, R | FailedRun], None] = staticmethod(lambda _job, _result: None)

    def start(self, jobs: Sequence[RunJob], speculative: Iterable[RunJob] = ()) -> None:  # noqa: B027
        """Let workers begin with these jobs, in this order. Earlier jobs continue only if they are listed again.

        Args:
            jobs: The jobs whose results the caller takes next.
            speculative: The jobs that may follow. Workers that would be idle execute the first ones.
        """

    @abstractmethod
    def take_result(self, job: RunJob) -> R | FailedRun:
        """Wait for the result of a job, and return it. The job need not have been started."""

    def cancel(self) -> None:  # noqa: B027
        """Stop all jobs, so that all workers are free for others."""

    def close(self) -> None:  # noqa: B027
        """Release all resources. Unfinished runs are stopped."""


class SerialBackend[R](Backend[R]):
    """Calls `execute` in this process when a result is taken."""

    def __init__(self, execute: Callable[[RunJob], R | FailedRun]) -> None:
        self._execute = execute

    def take_result(self, job: RunJob) -> R | FailedRun:
        result = self._execute(job)
        self.on_finish(job, result)
        return result


@dataclass
class _StartedJob[R, H]:
    """Job that was passed to the workers, until its result is taken."""

    job: RunJob
    handle: H
    is_speculative: bool = True
    result: R | FailedRun | None = None


class ParallelBackend[R, H](Backend[R]):
    """Base class of the backends with workers. `H` is the handle of a submitted job, such as a future."""

    def __init__(self) -> None:
        self._started: dict[JobId, _StartedJob[R, H]] = {}
        #: Those of them without a result.
        self._unfinished: dict[H, _StartedJob[R, H]] = {}

    @abstractmethod
    def _count_workers(self) -> int:
        """Return how many jobs can run at the same time."""

    @abstractmethod
    def _submit(self, job: RunJob) -> H:
        """Add a job to the end of the queue of the workers."""

    @abstractmethod
    def _wait(self) -> H | None:
        """Return the next job that has ended; None if there is none within `_POLL` seconds."""

    @abstractmethod
    def _read(self, handle: H) -> R | FailedRun:
        """Return the result of a job that has ended."""

    @abstractmethod
    def _withdraw(self, handle: H) -> None:
        """Remove a job from the queue. One that runs may continue."""

    def _sum_shares(self) -> float:
        """Return the sum of the completed shares of the running jobs, if it is known."""
        return 0.0

    def start(self, jobs: Sequence[RunJob], speculative: Iterable[RunJob] = ()) -> None:
        ahead = list(islice(speculative, MAX_SPECULATIVE_JOBS_PER_WORKER * self._count_workers()))
        wanted = {job.id for job in (*jobs, *ahead)}
        for job_id in [job_id for job_id in self._started if job_id not in wanted]:
            self._forget(job_id)
        for job in jobs:
            self._require(job)
        for job in ahead:
            self._start_once(job)

    def take_result(self, job: RunJob) -> R | FailedRun:
        started = self._require(job)
        while started.result is None:
            handle = self._wait()
            if handle is not None and handle in self._unfinished:
                self._finish(self._unfinished.pop(handle))
            self.on_progress(len(self._started) - len(self._unfinished) + self._sum_shares())
        del self._started[job.id]
        return started.result

    def cancel(self) -> None:
        self.start([])

    def _start_once(self, job: RunJob) -> _StartedJob[R, H]:
        if job.id in self._started and self._started[job.id].job != job:
            self._forget(job.id)
        if job.id not in self._started:
            started = _StartedJob[R, H](job, self._submit(job))
            self._started[job.id] = self._unfinished[started.handle] = started
        return self._started[job.id]

    def _require(self, job: RunJob) -> _StartedJob[R, H]:
        """Start a job unless that has been done, and end its time as a speculative one."""
        started = self._start_once(job)
        if started.is_speculative and started.result is not None:
            self.on_finish(job, started.result)
        started.is_speculative = False
        return started

    def _finish(self, started: _StartedJob[R, H]) -> None:
        started.result = self._read(started.handle)
        if not started.is_speculative:
            self.on_finish(started.job, started.result)

    def _forget(self, job_id: JobId) -> None:
        handle = self._started.pop(job_id).handle
        if self._unfinished.pop(handle, None):
            self._withdraw(handle)


class ProcessPoolBackend[R](ParallelBackend[R, Future[R | FailedRun]]):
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
        super().__init__()
        self._execute, self._count = execute, count
        for_scenarios = ["swarmlab.sim"] if any(map(is_scenario, workloads)) else []
        self._modules = ["swarmlab.laboratory.experiment.simulate", *for_scenarios]
        self._processes = ProcessPool(count, self._modules)
        self._killed = FailedRun(error=f"the process of the run was killed, possibly because memory ran out{advice}")
        self._ended: SimpleQueue[Future[R | FailedRun]] = SimpleQueue()
        #: The jobs that were withdrawn too late, and so still run.
        self._abandoned: list[Future[R | FailedRun]] = []
        self._may_speculate = True
        self._has_speculated = False

    def start(self, jobs: Sequence[RunJob], speculative: Iterable[RunJob] = ()) -> None:
        super().start(jobs, speculative if self._may_speculate else ())
        self._has_speculated |= any(started.is_speculative for started in self._started.values())

    def take_result(self, job: RunJob) -> R | FailedRun:
        result = super().take_result(job)
        if result is not self._killed or not self._has_speculated:
            return result
        # A killed process fails all runs of its pool, and a speculative run may have been the cause.
        others = [started.job for started in self._started.values() if not started.is_speculative]
        self._may_speculate = self._has_speculated = False
        super().cancel()
        self._restart()
        self.start([job, *others])
        return super().take_result(job)

    def cancel(self) -> None:
        super().cancel()
        if wait(self._abandoned, _MAX_CANCEL_SECONDS).not_done:
            self._restart()
        self._abandoned.clear()

    def close(self) -> None:
        self._processes.close()

    def _restart(self) -> None:
        self._processes.close()
        self._processes = ProcessPool(self._count, self._modules)

    def _count_workers(self) -> int:
        return self._count

    def _submit(self, job: RunJob) -> Future[R | FailedRun]:
        future = self._processes.submit(self._execute, job)
        future.add_done_callback(self._ended.put)
        return future

    def _wait(self) -> Future[R | FailedRun] | None:
        try:
            return self._ended.get(timeout=_POLL)
        except Empty:
            return None

    def _read(self, handle: Future[R | FailedRun]) -> R | FailedRun:
        try:
            return handle.result()
        except BrokenProcessPool:
            return self._killed

    def _withdraw(self, handle: Future[R | FailedRun]) -> None:
        if not handle.cancel():
            self._abandoned.append(handle)

    def _sum_shares(self) -> float:
        return self._processes.progress


class RayBackend(ParallelBackend[RunResult, Any]):
    """Executes each run as a task of a Ray cluster: that at `RAY_ADDRESS`, otherwise a new one on this machine.

    Each machine needs the same version of swarmlab, and the working directory with all input files at the same path.
    """

    def __init__(self, jobs: int | None) -> None:
        """Connect to Ray, or start it with `jobs` parallel runs. Raises `InvalidSpec` if that fails."""
        super().__init__()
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
        self._remote = self._ray.remote(_run_in)

    def _count_workers(self) -> int:
        return int(self._ray.cluster_resources().get("CPU", 0))

    def _submit(self, job: RunJob) -> Any:
        return self._remote.remote(str(Path.cwd()), job)

    def _wait(self) -> Any:
        ended, _ = self._ray.wait(list(self._unfinished), num_returns=1, timeout=_POLL)
        return ended[0] if ended else None

    def _read(self, handle: Any) -> JobResult:
        ray = self._ray
        try:
            result: JobResult = ray.get(handle)
        except ray.exceptions.RayError as error:
            # The text of a failed task is a traceback, whose last line has the cause.
            lines = str(error).strip().splitlines() or [type(error).__name__]
            is_traceback = isinstance(error, ray.exceptions.RayTaskError)
            return FailedRun(error=f"Ray: {lines[-1] if is_traceback else lines[0]}")
        return result

    def _withdraw(self, handle: Any) -> None:
        # Without force, Ray interrupts the worker at any line, and then uses it for other runs.
        self._ray.cancel(handle, force=True)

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
