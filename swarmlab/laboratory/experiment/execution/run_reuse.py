"""Stores each run when it ends, and uses stored ones in place of equal runs."""

import shlex
import shutil
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.laboratory.experiment.execution.backends import Backend, JobId, RunJob
from swarmlab.laboratory.experiment.execution.run_keys import (
    CacheRule,
    is_installation_unchanged,
    stamp_installation,
    to_key,
)
from swarmlab.laboratory.experiment.execution.run_store import RunStore, open_cache
from swarmlab.laboratory.experiment.runs import FailedRun

#: The store within the directory of `--output`.
OWN_STORE = ".runs"
#: Time between two checks of swarmlab's files, each of which takes some milliseconds.
MIN_CHECK_SECONDS = 2.0


class ReuseSettings(NamedTuple):
    """Where runs are stored."""

    #: Called with warnings, and at the end with the number of reused runs.
    say: Callable[[str], None]
    uses_cache: bool = True
    #: The directory of `--output`. It gets all runs, also those of the user's code, and `resumes` reads them.
    directory: Path | None = None
    resumes: bool = False


class ReusingBackend[R](Backend[R]):
    """Passes on only the jobs without a stored result. Failed runs and speculative ones are never stored.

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
        stamp = stamp_installation()
        self._cache = open_cache(settings.say, stamp) if settings.uses_cache else None
        self._own = RunStore(settings.directory / OWN_STORE, settings.say, stamp=stamp) if settings.directory else None
        self._cleanup = ExitStack()
        self._backend = create_backend()
        self._backend.on_progress = self._forward_progress
        self._backend.on_finish = self._save
        try:
            self._set_earlier_runs_aside()
        except api.StateError:
            self._backend.close()
            raise
        self._check_installation()
        #: The jobs that were passed on, with their spools.
        self._passed_on: dict[JobId, RunJob] = {}
        #: The job whose result was taken last, with its spool.
        self._taken: RunJob | None = None
        #: Numbers of runs so far.
        self.reused = self._requested = 0

    def start(self, jobs: Sequence[RunJob], speculative: Iterable[RunJob] = ()) -> None:
        earlier, self._passed_on = self._passed_on, {}

        def pass_on_missing(given: Iterable[RunJob]) -> Iterator[RunJob]:
            for job in given:
                if _is_same_job(earlier.get(job.id), job):
                    self._passed_on[job.id] = earlier[job.id]
                elif self._is_stored(job):
                    continue
                else:
                    self._passed_on[job.id] = self._with_spool(job)
                yield self._passed_on[job.id]

        self._backend.start(list(pass_on_missing(jobs)), pass_on_missing(speculative))

    def take_result(self, job: RunJob) -> R | FailedRun:
        if self._taken is not None:
            _remove_spool(self._taken)
        self._requested += 1
        if _is_same_job(self._passed_on.get(job.id), job):
            self._taken = self._passed_on.pop(job.id)
        else:
            self._taken = self._with_spool(job)
            if (stored := self._load(self._taken)) is not None:
                self.reused += 1
                return stored
        return self._backend.take_result(self._taken)

    def cancel(self) -> None:
        self._backend.cancel()
        while self._passed_on:
            _remove_spool(self._passed_on.popitem()[1])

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
        if self._has_unconfirmed_runs():
            self._check_installation()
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

    def _list_stores(self) -> list[RunStore]:
        return [store for store in (self._own, self._cache) if store is not None]

    def _has_unconfirmed_runs(self) -> bool:
        return any(store.unconfirmed for store in self._list_stores())

    def _forward_progress(self, shares: float) -> None:
        # The next run may end hours later. After a kill, only this machine would find the unconfirmed runs.
        self._confirm_if_due()
        self.on_progress(shares)

    def _confirm_if_due(self) -> None:
        if self._has_unconfirmed_runs() and time.monotonic() - self._checked_at >= MIN_CHECK_SECONDS:
            self._check_installation()

    def _check_installation(self) -> None:
        """Confirm the new runs in the stores; or discard them and stop storing, if swarmlab's files have changed."""
        self._checked_at = time.monotonic()
        stores = self._list_stores()
        if not stores or is_installation_unchanged():
            for store in stores:
                store.confirm()
            return
        for store in stores:
            store.discard_unconfirmed()
        self._cache = self._own = None
        self._settings.say("Warning: swarmlab has changed since this process began, so it stores and reuses no runs")

    def _find_key(self, job: RunJob) -> str:
        return to_key(job, self._executor) if self._list_stores() else ""

    def _find_stores(self, job: RunJob, key: str) -> Iterator[RunStore]:
        """Yield the stores that have a file for the job and may serve it."""
        if self._own and self._settings.resumes and key in self._own:
            yield self._own
        if self._cache and key in self._cache and self._is_cacheable(job):
            yield self._cache

    def _is_stored(self, job: RunJob) -> bool:
        return any(self._find_stores(job, self._find_key(job)))

    def _load(self, job: RunJob) -> R | None:
        key = self._find_key(job)
        for store in self._find_stores(job, key):
            if result := store.load(key, self._kind, job.spool):
                if store is self._cache:
                    self._save_own(key, result)
                return result
        return None

    def _save(self, job: RunJob, result: R | FailedRun) -> None:
        if isinstance(result, FailedRun) or not (key := self._find_key(job)):
            return
        self._save_own(key, result)
        if self._cache and self._is_cacheable(job):
            self._cache.save(key, result)
        self._confirm_if_due()

    def _save_own(self, key: str, result: R) -> None:
        if self._own is not None:
            self._own.save(key, result)


def _is_same_job(passed_on: RunJob | None, job: RunJob) -> bool:
    return passed_on is not None and replace(passed_on, spool=job.spool) == job


def _remove_spool(job: RunJob) -> None:
    if job.spool is not None:
        shutil.rmtree(job.spool)
