"""Conformance suite for queues: checks on small workloads of jobs."""

import random
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec
import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import JobDependency, JobDetails
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.laboratory.experiment.simulate import simulate_trace
from swarmlab.laboratory.traces import TaskKind, Trace, TraceJob
from swarmlab.laboratory.traces.sources import with_cluster
from swarmlab.laboratory.traces.trace import build_trace
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.discovery.loading import Catalog, load_installed
from swarmlab.plugin_host.hooks.hook_implementations import is_simulation_only
from swarmlab.plugin_host.host import Host
from swarmlab.testing.check_report import Report, Result
from swarmlab.testing.conformance import CASES
from swarmlab.testing.hash_seed import DIFFERENCE, run_with_hash_seeds

#: {name: what holds for a queue that passes}
JOB_CHECKS = {
    "jobs-contract": "hooks raise no exceptions and return valid results",
    "jobs-end": "a workload that needs only minutes finishes within two simulated days",
    "jobs-deterministic": "the same jobs start and end at the same times in a second run",
    "jobs-hash-seed": "the same jobs start and end at the same times with a different PYTHONHASHSEED",
}
_BOOT_TIMES = ("2m", "10s", "0s")
_HORIZON = api.Duration(48 * api.HOUR)


class SmallJob(api.Value, frozen=True):
    """Job of a case. Times are in seconds, and sizes are those of one task."""

    arrival: int = 0
    lifetime: int = 60
    #: 0: unknown.
    requested: int = 120
    tasks: int = 1
    cpus: int = 1
    gpus: int = 0
    user: str = "ada"
    priority: int = 0
    #: 0: it is rigid.
    min_size: int = 0
    max_size: int = 0
    account: str = ""
    #: Whether it needs the job before it.
    follows: bool = False
    cancel_after: int = 0

    def __str__(self) -> str:
        return " ".join(f"{name}={value}" for name, value in msgspec.structs.asdict(self).items() if value)


class JobCase(api.Value, frozen=True):
    """Small cluster with jobs that fit on it."""

    #: As for `--cluster`.
    cluster: str
    jobs: tuple[SmallJob, ...]

    def __str__(self) -> str:
        return "; ".join([self.cluster, *(f"job {number}: {job}" for number, job in enumerate(self.jobs, 1))])

    def to_trace(self) -> Trace:
        """Return the workload, whose jobs have the numbers from 1 on."""
        kinds, jobs = [], []
        for number, job in enumerate(self.jobs, 1):
            gpus = api.GenericResource(discrete_resource_spec=api.DiscreteGenericResource("gpu", job.gpus))
            resources = api.Resources(job.cpus * 10**9, 1 << 30, (gpus,) if job.gpus else ())
            kinds.append(TaskKind(name=f"job-{number}", resources=resources))
            requested = api.seconds(job.requested)
            jobs.append(TraceJob(name=str(number), user=job.user, priority=job.priority, requested=requested))
            if job.max_size:
                jobs[-1] = replace(jobs[-1], min_size=job.min_size, max_size=job.max_size, resize_cost=api.SECOND)
            needs = (JobDependency(str(number - 1)),) if job.follows else ()
            details = JobDetails(account=job.account, needs=needs)
            jobs[-1] = replace(jobs[-1], details=details, cancel_after=api.seconds(job.cancel_after))
        own = np.repeat(np.arange(len(jobs), dtype=np.int32), [job.tasks for job in self.jobs])
        at, lifetime = np.array([(job.arrival, job.lifetime) for job in self.jobs], np.int64)[own].T * api.SECOND
        return build_trace("case", kinds, at, own, lifetime, own, jobs=jobs, job=own)


_CPUS = "2x4cpu/16GiB"
#: Inputs that logs have and that queues forget.
JOB_CORNERS = (
    JobCase(_CPUS, (SmallJob(),)),
    # Neither requests nor users.
    JobCase(_CPUS, (SmallJob(requested=0, tasks=5, user=""),) * 3),
    # Equal jobs, each of which fills the cluster and arrives at the end of another one.
    JobCase(_CPUS, tuple(SmallJob(arrival, requested=60, tasks=8) for arrival in (0, 0, 0, 0, 60, 120))),
    # Unequal nodes, one without labels and GPUs. The last job fits into no single rack, and waits alone.
    JobCase(
        "2x4cpu/16GiB/gpu=2@rack=r1..r2+1x8cpu/16GiB",
        (SmallJob(cpus=8), *(SmallJob(gpus=2),) * 3, SmallJob(1000, tasks=4, cpus=4)),
    ),
    # The free CPUs are enough in sum, but on no node.
    JobCase(_CPUS, (SmallJob(tasks=2, cpus=3), SmallJob(1, cpus=2, user="bob", priority=1))),
    # A job that is held back, and one that leaves the queue without having run.
    JobCase(_CPUS, (SmallJob(tasks=7), SmallJob(follows=True, account="lab"), SmallJob(1, tasks=8, cancel_after=9))),
)
#: For queues that can set sizes: a job whose largest size does not fit, and least sizes that do not fit together.
ELASTIC_CORNERS = (
    JobCase(_CPUS, (SmallJob(cpus=3, min_size=1, max_size=100),)),
    JobCase(_CPUS, (SmallJob(requested=0, tasks=5, min_size=3, max_size=8),) * 3),
)


def with_elastic_jobs(case: JobCase, rng: random.Random) -> JobCase:
    """Return the case with random limits of sizes for about half of its jobs."""
    elastic = [
        replace(job, min_size=rng.randint(1, job.tasks), max_size=rng.randint(job.tasks, 8)) for job in case.jobs
    ]
    return replace(case, jobs=tuple(map(rng.choice, zip(case.jobs, elastic, strict=True))))


def random_job_case(rng: random.Random) -> JobCase:
    """Return two to eight jobs that compete for up to three nodes."""
    nodes, gpus = rng.randint(1, 3), rng.choice((0, 2))
    jobs = []
    for arrival in sorted(10 * rng.randrange(10) for _ in range(rng.randint(2, 8))):
        lifetime = rng.choice((1, 10, 30, 100))
        sizes = rng.randint(1, nodes), rng.randint(1, 4), rng.randint(0, gpus)
        requested = lifetime * rng.choice((0, 1, 2, 10))
        jobs.append(SmallJob(arrival, lifetime, requested, *sizes, rng.choice(("ada", "bob", "cy")), rng.randrange(3)))
    return JobCase(f"{nodes}x4cpu/16GiB{f'/gpu={gpus}' if gpus else ''}@rack=r1..r2", tuple(jobs))


def with_boot_time(case: JobCase, boot_time: str) -> JobCase:
    """Return the case with machines that can sleep, and with a further job after two idle hours."""
    labels = f"boot_time={boot_time},idle_watts=100,off_watts=5,price=1"
    cluster = "+".join(f"{group}{',' if '@' in group else '@'}{labels}" for group in case.cluster.split("+"))
    return replace(case, cluster=cluster, jobs=(*case.jobs, replace(case.jobs[0], arrival=7200)))


def job_conformance(
    queue: str,
    strategy: str = "spread",
    plugins: Sequence[str] = (),
    parameters: Mapping[str, Any] | None = None,
    *,
    cases: int = CASES,
    seed: int = 0,
    allow: Sequence[str] = (),
    catalog: Catalog | None = None,
    checks: Sequence[str] = (),
) -> Report:
    """Run the `JOB_CHECKS` on the corner cases and on `cases` random workloads.

    `queue` is a name or a file; empty: each job starts as soon as it fits. The other arguments and the errors are
    those of `conformance`.
    """
    if unknown := sorted({*allow, *checks} - set(JOB_CHECKS)):
        known = ", ".join(JOB_CHECKS)
        raise api.PluginError(queue or strategy, "", f"there is no check {unknown[0]!r} of jobs; there are: {known}")
    run = Run(
        workload="",
        strategy=strategy,
        parameters={name: str(value) for name, value in (parameters or {}).items()},
        plugins=tuple(plugins),
        queue=queue,
        horizon=_HORIZON,
        metrics=("wait_seconds_mean",),
        all_series=False,
    )
    subject = QueueUnderTest(run, load_installed() if catalog is None else catalog)
    rng = random.Random(seed)
    tried = [*JOB_CORNERS, *(random_job_case(rng) for _ in range(cases))]
    if subject.can_resize:
        tried += [*ELASTIC_CORNERS, *(with_elastic_jobs(random_job_case(rng), rng) for _ in range(cases))]
    if subject.needs_boot_times:
        tried = [with_boot_time(case, _BOOT_TIMES[number % len(_BOOT_TIMES)]) for number, case in enumerate(tried)]
    finders = (subject.find_error, subject.find_waiting_job, subject.find_difference, None)
    results = []
    for (name, promise), find in zip(JOB_CHECKS.items(), finders, strict=True):
        if not checks or name in checks:
            broken, case = _first_failure(find, tried) if find else _compare_hash_seeds(subject, tried)
            count, allowed = len(tried), name in allow
            results.append(Result(check=name, promise=promise, broken=broken, case=case, cases=count, allowed=allowed))
    return Report(strategy=strategy, plugins=run.plugins, queue=queue, seed=seed, results=tuple(results))


def assert_queue_conforms(queue: str, **options: Any) -> None:
    """Fail with the whole report unless `job_conformance` with these arguments passes."""
    report = job_conformance(queue, **options)
    assert report.passed, f"\n{report}"


class QueueUnderTest:
    """The queue, strategy and plugins of `run`. Each check returns what failed in a case, in a sentence, or "".

    Raises the errors of `Host.load`.
    """

    def __init__(self, run: Run, catalog: Catalog) -> None:
        self.run, self._catalog = run, catalog
        self._results: dict[JobCase, RunResult | str] = {}
        hooks = self._load_host().hooks
        self._switches = bool(hooks.powers)
        self.needs_boot_times = self._switches or any("node_periods" in hook.arguments for hook in hooks.metrics)
        self.can_resize = any(is_simulation_only(hooks.plugins[queue.plugin]) for queue in hooks.queues)

    def _load_host(self) -> Host:
        run = self.run
        return Host.load(run.strategy, run.plugins, run.parameters, strict=True, catalog=self._catalog, queue=run.queue)

    def simulate(self, case: JobCase) -> RunResult | str:
        """Return the result of a new run, or its error."""
        try:
            return simulate_trace(self.run, with_cluster(case.to_trace(), case.cluster, 0)[0], self._load_host())
        except LimitExceeded:
            raise
        except api.PluginError as error:
            return str(error)

    def _first_run(self, case: JobCase) -> RunResult | str:
        if case not in self._results:
            self._results[case] = self.simulate(case)
        return self._results[case]

    def find_error(self, case: JobCase) -> str:
        result = self._first_run(case)
        return result if isinstance(result, str) else ""

    def find_waiting_job(self, case: JobCase) -> str:
        result = self._first_run(case)
        if isinstance(result, str):
            return result
        name = next((job.job for job in result.jobs if job.end_seconds is None and not job.cancelled_seconds), "")
        if name and self._switches:
            return f"job {name} does not end; are the machines of power.needed switched on, and left on?"
        return name and f"job {name} does not end; a queue that holds jobs back needs a timer, such as turn.every(HOUR)"

    def find_difference(self, case: JobCase) -> str:
        first = self._first_run(case)
        if isinstance(first, str):
            return first
        for one, other in zip(_describe_jobs(first), _describe_jobs(self.simulate(case)), strict=False):
            if one != other:
                return f"{one}, then {other}: does a set, a clock, a file or a random number decide?"
        return ""


def _describe_jobs(result: RunResult | str) -> list[str]:
    if isinstance(result, str):
        return [result]
    return [f"job {job.job} runs from {job.start_seconds} s to {job.end_seconds} s" for job in result.jobs]


def _first_failure(find: Callable[[JobCase], str], tried: Sequence[JobCase]) -> tuple[str, str]:
    """Return what fails, and the first such case without the jobs that it does not need; empty texts if none fails."""
    for case in tried:
        if broken := find(case):
            least = case
            for place in reversed(range(len(case.jobs))):
                fewer = replace(least, jobs=(*least.jobs[:place], *least.jobs[place + 1 :]))
                if fewer.jobs and (found := find(fewer)):
                    least, broken = fewer, found
            return broken, str(least)
    return "", ""


def _compare_hash_seeds(subject: QueueUnderTest, tried: Sequence[JobCase]) -> tuple[str, str]:
    """Return the difference between two processes, and the smallest case that shows it; empty texts for none."""
    found = run_with_hash_seeds(__name__, (subject.run, tried))
    if isinstance(found, str):
        return found, ""
    differ = [case for case, one, other in zip(tried, *found, strict=True) if one != other]
    return (DIFFERENCE, str(min(differ, key=lambda case: len(case.jobs)))) if differ else ("", "")


def main() -> None:
    """Read a run and cases from standard input, and print the times of the jobs in each case."""
    run, tried = msgspec.json.decode(sys.stdin.buffer.read(), type=tuple[Run, list[JobCase]])
    output, sys.stdout = sys.stdout.buffer, sys.stderr  # A queue may print.
    subject = QueueUnderTest(run, load_installed())
    output.write(msgspec.json.encode([_describe_jobs(subject.simulate(case)) for case in tried]))
