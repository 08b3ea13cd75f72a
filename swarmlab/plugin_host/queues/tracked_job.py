"""The implementation of `QueuedJob`."""

from collections.abc import Callable
from functools import lru_cache
from typing import final

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import JobDetails
from swarmlab.plugin.decisions import Ints
from swarmlab.plugin.jobs import UNKNOWN_RUN_TIME, QueuedJob, ResourceAmounts
from swarmlab.plugin.run_times import RUN_TIME_LABEL
from swarmlab.plugin_host.queues.availability_profile import mask_of, pack_units
from swarmlab.plugin_host.queues.job_placer import JobPlacer, JobState, Units, with_size
from swarmlab.plugin_host.queues.job_sizes import SizeEstimates, to_size


@lru_cache(1 << 12)
def to_amounts(units: Units) -> ResourceAmounts:
    """Convert (nano-CPUs, bytes, thousandths of GPUs) to cores, bytes and GPUs."""
    return ResourceAmounts(units[0] / 10**9, units[1], units[2] / 1000)


@lru_cache(1 << 12)
def _convert_units(units: Units) -> tuple[ResourceAmounts, int, int]:
    """Return a job's resources as `ResourceAmounts`, as a packed integer, and as a mask of the non-zero ones."""
    return to_amounts(units), pack_units(units), mask_of(units)


class QueueTimes:
    """State that all jobs of a queue share: the current time, held jobs, expected ends, and a lookup of their nodes."""

    __slots__ = ("dependents", "held", "nodes_of", "now", "placer", "releases")
    #: The `JobPlacer` of the current turn.
    placer: JobPlacer

    def __init__(self, nodes_of: Callable[[TrackedJob], Ints]) -> None:
        self.nodes_of = nodes_of
        self.now = api.Instant(0)
        #: `held`: {name: job that is not yet eligible}. `dependents`: {name of a job or job array: {name: held job that
        #: depends on it}}.
        self.held: dict[str, TrackedJob] = {}
        self.dependents: dict[str, dict[str, TrackedJob]] = {}
        #: Cached (expected end, packed resources) of each running job, sorted; None if the cache is outdated.
        self.releases: list[tuple[int, int]] | None = None


@final
class TrackedJob(QueuedJob):
    """A queue's job: its latest `JobState`, with copies of the values that turns read most often."""

    __slots__ = ("_amount", "_end", "_estimate", "_mask", "_ran", "_shape", "_sizes", "_state", "_times", "_units")

    def __init__(self, state: JobState, times: QueueTimes) -> None:
        self._times = times
        #: While the job runs: its expected end, as entered in `QueueTimes.releases` and in the turn's profile.
        self._end = 0
        self.name = state.name
        self.user, self.queue = state.user, state.queue
        self.priority = state.priority
        self.requested = state.requested
        self.arrived = state.arrived
        self.reserved = None
        self.data = {}
        self._estimate = state.requested or UNKNOWN_RUN_TIME
        self._state, self.tasks = state, state.tasks
        self.need, self._amount, self._mask = _convert_units(state.units)
        self.started = state.started
        self._units, self._shape, self._ran = state.units, state.shape, state.ran

    def _apply(self, state: JobState) -> None:
        if state.requested != self.requested and state.requested and self.requested:
            self._estimate = api.Duration(self._estimate + state.requested - self.requested)
        self._state, self.requested, self.tasks = state, state.requested, state.tasks
        if state.units is not self._units:
            self._units = state.units
            self.need, self._amount, self._mask = _convert_units(state.units)
        self.started, self._shape, self._ran = state.started, state.shape, state.ran

    @property
    def details(self) -> JobDetails:
        return self._state.details

    @property
    def account(self) -> str:
        return self._state.details.account

    @property
    def qos(self) -> str:
        return self._state.details.qos

    @property
    def array(self) -> str:
        return self._state.details.array

    @property
    def eligible(self) -> api.Instant | None:
        return None if self.name in self._times.held else self._state.eligible or self.arrived

    @property
    def dependents(self) -> list[QueuedJob]:
        dependents = self._times.dependents
        return [*(dependents.get(self.name, {}) | dependents.get(self.array, {})).values()]

    @property
    def ran(self) -> api.Duration:
        return self._ran if self.started is None else api.Duration(self._ran + self._times.now - self.started)

    @property
    def estimate(self) -> api.Duration:
        return self._estimate

    @estimate.setter
    def estimate(self, duration: float) -> None:
        if not duration >= 1:
            raise ValueError(f"the estimate of job {self.name} is {duration!r}, wanted: nanoseconds, at least 1")
        estimate = api.Duration(int(min(duration, UNKNOWN_RUN_TIME)))
        if estimate != self._estimate and self.started is not None:
            self._times.releases = None
        self._estimate = estimate

    @property
    def remaining(self) -> api.Duration:
        ran = self._ran if self.started is None else self.ran
        if not ran:
            return self._estimate
        whole = self._estimate if self._estimate > ran else self.requested or 0
        if whole > ran:
            return api.Duration(whole - ran)
        return api.Duration(max(ran - whole, api.SECOND)) if whole else UNKNOWN_RUN_TIME

    @property
    def labels(self) -> dict[str, str]:
        return {key: value for key, value in (self._state.labels or {}).items() if key != RUN_TIME_LABEL}

    @property
    def nodes(self) -> Ints:
        return self._times.nodes_of(self)

    @property
    def size(self) -> int:
        return 0 if self.started is None else self.tasks

    @property
    def min_size(self) -> int:
        return self._state.size_limits.least if self._state.size_limits else self.tasks

    @property
    def max_size(self) -> int:
        return self._state.size_limits.most if self._state.size_limits else self.tasks

    @property
    def resize_cost(self) -> api.Duration:
        return self._state.size_limits.resize_cost if self._state.size_limits else api.Duration(0)

    def speed(self, size: int) -> float:
        if size == 0:
            return 0.0
        speeds = self._size_estimates().speeds
        if size not in speeds:
            size = to_size(size, self.name, self.min_size, self.max_size)
            speeds[size] = self._times.placer.speed(self.name, size) if self._state.size_limits else 1.0
        return speeds[size]

    def remaining_at(self, size: int) -> api.Duration:
        size = size or to_size(size, self.name, self.min_size, self.max_size)  # Raises ValueError for size 0.
        if self._estimate >= UNKNOWN_RUN_TIME:
            return api.Duration(round(UNKNOWN_RUN_TIME * self.speed(self.min_size) / self.speed(size)))
        remaining = self.remaining
        pause = min(self._size_estimates().pause_left(self.ran), remaining)
        return api.Duration(max(pause + round((remaining - pause) * self.speed(self.tasks) / self.speed(size)), 1))

    def _size_estimates(self) -> SizeEstimates:
        if not hasattr(self, "_sizes"):  # Created lazily, since jobs of fixed size rarely need it.
            self._sizes = SizeEstimates()
        return self._sizes

    def _wait_at_size(self, size: int, shape: int) -> None:
        """Change the size of a waiting job, and its estimate with it."""
        if self._estimate < UNKNOWN_RUN_TIME:
            remaining = self.remaining_at(size)
            self.estimate = self._ran + remaining + self._size_estimates().add_pause(self._ran, self.resize_cost)
        self._apply(replace(with_size(self._state, size), shape=shape, started=None, ran=self._ran))

    def __repr__(self) -> str:
        return f"<job {self.name}>"


def check_job(job: object) -> TrackedJob:
    """Return a queue's argument as a `TrackedJob`. Raises TypeError if it is not a job."""
    if not isinstance(job, TrackedJob):
        raise TypeError(f"{job!r} is no job, wanted: one of turn.waiting or turn.running")
    return job
