"""Runs several arms with the same seeds, and pairs their results.

Two runs of one seed have the same workload and the same faults. So their difference shows the effect of the arms with
much less noise than two independent runs would.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.experiment.execution.backends import Backend, RunJob, reached_limit
from swarmlab.laboratory.experiment.execution.run_keys import has_effects
from swarmlab.laboratory.experiment.players.admission import format_work_share
from swarmlab.laboratory.experiment.runs import FailedRun, RunResult
from swarmlab.laboratory.traces.notes import NoteCode

#: Largest share of the work that may fit on no machine of a baseline.
_MAX_MISSING_WORK = 0.5


def require_no_doubts(result: RunResult) -> None:
    """Raise InvalidSpec if a part of the input is lost or cannot be true."""
    if result.doubts:
        raise api.InvalidSpec(f"no comparison on this input: {'. '.join(result.doubts)}")


def require_most_work(baseline: Collection[RunResult]) -> None:
    """Raise InvalidSpec if most of the work fits on no machine, on average over the runs of a baseline.

    A candidate needs no such check: it is worse if it drops work that the baseline runs.
    """
    notes = [note for result in baseline for note in result.coded_notes if note.missing_work]
    share = sum(note.missing_work for note in notes) / max(len(baseline), 1)
    if share > _MAX_MISSING_WORK:
        worst = max(notes, key=lambda note: note.missing_work)
        raise api.InvalidSpec(
            f"no comparison on this input: {format_work_share(share)} fits on no machine of the baseline, wanted: at "
            f"most half. {worst.text}. Give the baseline larger machines, or use a generator with smaller sizes. "
            "To compare the rest of a file, add ?invalid=skip to its name, or &invalid=skip to its settings"
        )


def _with_common_start(job: RunJob) -> RunJob:
    """Return the job with a start that does not depend on its strategy, so that all arms have the same."""
    return job if job.run.start else replace(job, run=replace(job.run, start="events"))


class PairedRuns[R]:
    """The runs of an experiment, by arm and seed. The caller decides which seeds follow, and what a failure means.

    Args:
        arms: Names of the arms.
        create_job: Returns the job of an arm at a seed.
        trim: Returns the part of a result that is stored.
    """

    def __init__(
        self,
        arms: Iterable[str],
        create_job: Callable[[str, int], RunJob],
        trim: Callable[[R], R] = lambda whole: whole,
    ) -> None:
        self._create_job = create_job
        self._trim = trim
        #: {arm: {seed: result}}
        self.results: dict[str, dict[int, R | FailedRun]] = {arm: {} for arm in arms}
        #: Arms that are too slow or too large, and so have no further runs.
        self.ended = set[str]()
        #: {seed: whether its first run has skipped services of a stack}
        self._skips: dict[int, bool] = {}

    def run(
        self, seeds: Iterable[int], backend: Backend[R], later_seeds: Sequence[int] = ()
    ) -> Iterator[tuple[RunJob, R | FailedRun]]:
        """Execute the missing runs of these seeds. Store each result and yield it, by seed and arm.

        The arms take turns, so that other load on the machine affects them equally. Idle workers begin with the
        `later_seeds`, whose results are seen only if another call has these seeds.

        Raises:
            InvalidSpec: A part of the input is lost or cannot be true, so that the runs answer another question.
                Or the arms have simulated different services.
        """
        jobs = deque(self._create_missing_jobs(seeds))
        backend.start(jobs, self._create_speculative_jobs(later_seeds))
        while jobs:
            job = jobs.popleft()
            result = backend.take_result(job)
            if isinstance(result, RunResult):
                self._check_input(job.run.seed, result)
            self.results[job.arm][job.run.seed] = result if isinstance(result, FailedRun) else self._trim(result)
            if reached_limit(result):
                self.ended.add(job.arm)
                jobs = deque(other for other in jobs if other.arm != job.arm)
                backend.start(jobs, self._create_speculative_jobs(later_seeds))
            yield job, result

    def _create_missing_jobs(self, seeds: Iterable[int]) -> Iterator[RunJob]:
        for seed in seeds:
            for arm, results in self.results.items():
                if arm not in self.ended and seed not in results:
                    yield _with_common_start(self._create_job(arm, seed))

    def _create_speculative_jobs(self, seeds: Iterable[int]) -> Iterator[RunJob]:
        return (job for job in self._create_missing_jobs(seeds) if not has_effects(job))

    def _check_input(self, seed: int, result: RunResult) -> None:
        require_no_doubts(result)
        # An arm with its own swarmlab reads the workload itself, and 0.12.0 runs the services of all profiles.
        skips = any(note.code == NoteCode.SKIPPED_SERVICE for note in result.coded_notes)
        if self._skips.setdefault(seed, skips) != skips:
            raise api.InvalidSpec(
                "no comparison on this input: the swarmlab of one arm ignores Compose profiles, and runs services "
                "that another arm skips; set COMPOSE_PROFILES='*', or remove these services from the file"
            )

    def successes(self, arm: str) -> dict[int, R]:
        """Return {seed: result} for the successful runs of an arm, sorted by seed."""
        return {seed: result for seed, result in sorted(self.results[arm].items()) if not isinstance(result, FailedRun)}

    def pairs(self, baseline: str, candidate: str) -> dict[int, tuple[R, R]]:
        """Return {seed: results of the two arms} for the seeds at which both succeeded, sorted by seed."""
        others = self.successes(candidate)
        return {seed: (result, others[seed]) for seed, result in self.successes(baseline).items() if seed in others}
