"""Stores each run when it ends, and uses stored ones in place of equal runs."""

import shlex
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.laboratory.experiment.execution.backends import Backend, RunJob
from swarmlab.laboratory.experiment.execution.run_keys import CacheRule, is_installation_unchanged, to_key
from swarmlab.laboratory.experiment.execution.run_store import RunStore, open_cache
from swarmlab.laboratory.experiment.runs import FailedRun

#: The store within the directory of `--output`.
OWN_STORE = ".runs"


class ReuseSettings(NamedTuple):
    """Where runs are stored."""

    #: Called with warnings, and at the end with the number of reused runs.
    say: Callable[[str], None]
    uses_cache: bool = True
    #: The directory of `--output`. It gets all runs, also those of the user's code, and `resumes` reads them.
    directory: Path | None = None
    resumes: bool = False


class ReusingBackend[R](Backend[R]):
    """Passes on only the jobs without a stored result. Failed runs are never stored.

    The period tables of a result are in a temporary directory, which is deleted when the caller takes the next result.

    Args:
        create_backend: Returns the backend that executes jobs.
        kind: The type of its results.
        settings: Where they are stored.
        executor: As for `to_key`.
        is_cacheable: Returns whether the key of a job covers all that it reads; by default as in `CacheRule`.
    """

    def __init__(
        self,
        create_backend: Callable[[], Backend[R]],
        kind: type[R],
        settings: ReuseSettings,
        executor: str = "local",
        is_cacheable: Callable[[RunJob], bool] | None = None,
    ) -> None:
        self._kind, self._settings, self._executor = kind, settings, executor
        self._is_cacheable = is_cacheable or CacheRule().is_self_contained
        self._cache = open_cache(settings.say) if settings.uses_cache else None
        self._own = RunStore(settings.directory / OWN_STORE, settings.say) if settings.directory else None
        self._cleanup = ExitStack()
        self._backend = create_backend()
        try:
            self._set_earlier_runs_aside()
        except api.StateError:
            self._backend.close()
            raise
        #: Numbers of runs so far.
        self.reused = self._requested = 0

    def results(self, jobs: Sequence[RunJob]) -> Iterator[tuple[RunJob, R | FailedRun]]:
        missing = []
        self._requested += len(jobs)
        self._check_installation()
        for job in map(self._with_spool, jobs):
            if (stored := self._load(job)) is None:
                _remove_spool(job)  # It may have a part of the stored tables.
                missing.append(self._with_spool(job))
            else:
                self.reused += 1
                yield job, stored
                _remove_spool(job)
        self._backend.on_progress = self.on_progress
        for job, result in self._backend.results(missing):
            if not isinstance(result, FailedRun):
                self._save(job, result)
            yield job, result
            _remove_spool(job)

    @cached_property
    def _scratch(self) -> Path:
        from swarmlab.edges.scratch import scratch_directory  # A slow import.

        return self._cleanup.enter_context(scratch_directory())

    def _with_spool(self, job: RunJob) -> RunJob:
        """Return the job with an empty directory for its period tables, if it records them. Raises StateError."""
        if not job.run.period_tables:
            return job
        try:
            return replace(job, spool=Path(tempfile.mkdtemp(dir=self._scratch)))
        except OSError as error:
            raise api.StateError(f"{tempfile.gettempdir()} cannot be written: {error.strerror}") from error

    def close(self) -> None:
        with self._cleanup:
            self._backend.close()
        if self._cache is not None:
            self._cache.trim()
        if self.reused or self._settings.resumes:
            self._settings.say(f"Reused {self.reused} of {count_of(self._requested, 'run')}.")

    def _set_earlier_runs_aside(self) -> None:
        # The code of an earlier experiment may have read other data.
        settings = self._settings
        if self._own and not settings.resumes and (backup := self._own.set_aside()):
            settings.say(f"Starting over without --resume. The earlier runs have moved from {OWN_STORE} to {backup}")
            restore = shlex.join(["cp", "-R", f"{backup}/.", str(backup.with_name(OWN_STORE))])
            settings.say(f"To continue them instead, stop this test, and repeat it with --resume after: {restore}")

    def _check_installation(self) -> None:
        if (self._cache or self._own) and not is_installation_unchanged():
            self._settings.say(
                "Warning: swarmlab has changed since this process began, so it stores and reuses no runs"
            )
            self._cache = self._own = None

    def _find_key(self, job: RunJob) -> str:
        return to_key(job, self._executor) if self._cache or self._own else ""

    def _load(self, job: RunJob) -> R | None:
        if not (key := self._find_key(job)):
            return None
        if self._own and self._settings.resumes and (result := self._own.load(key, self._kind, job.spool)):
            return result
        if self._cache and self._is_cacheable(job) and (result := self._cache.load(key, self._kind, job.spool)):
            self._save_own(key, result)
            return result
        return None

    def _save(self, job: RunJob, result: R) -> None:
        self._check_installation()
        if key := self._find_key(job):
            self._save_own(key, result)
            if self._cache and self._is_cacheable(job):
                self._cache.save(key, result)

    def _save_own(self, key: str, result: R) -> None:
        if self._own is not None:
            self._own.save(key, result)


def _remove_spool(job: RunJob) -> None:
    if job.spool is not None:
        shutil.rmtree(job.spool)
