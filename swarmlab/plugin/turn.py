"""Turn of a queue: it decides which jobs start and stop now. It runs in the process of the queue."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import le
from typing import Any

from swarmlab import api
from swarmlab.plugin.availability_profile import AvailabilityProfile
from swarmlab.plugin.jobs import (
    UNKNOWN_RUN_TIME,
    JobPlacer,
    JobState,
    QueuedJob,
    ResourceAmounts,
    TurnUpdate,
    to_amounts,
)

#: Number of ended jobs that are kept of each user.
HISTORY = 100


class QueueState:
    """Jobs of a queue between its turns.

    Args:
        function: The implementation of `swarmlab_schedule`.
        arguments: Names of the arguments that it takes.
    """

    def __init__(self, function: Callable[..., Any], arguments: Sequence[str]) -> None:
        self._function, self._arguments = function, arguments
        self.now = api.Instant(0)
        #: {name: job}, in the order in which they began to wait or run.
        self.waiting: dict[str, QueuedJob] = {}
        self.running: dict[str, QueuedJob] = {}
        #: {user: latest ended jobs}, and {user: units of the running ones}
        self.ended: dict[str, deque[QueuedJob]] = {}
        self.held: dict[str, list[int]] = {}

    def run_turn(self, update: TurnUpdate, placer: JobPlacer, options: Mapping[str, Any]) -> int | None:
        """Call the queue. Return the time of its timer, if it has set one."""
        self.now = update.now
        jobs = [self._apply(state) for state in update.jobs]
        turn = Turn(
            self, update, placer, [job for job, state in zip(jobs, update.jobs, strict=True) if state.has_ended]
        )
        given = {"turn": turn, "options": options}
        result = self._function(*[given[name] for name in self._arguments])
        if result is not None:
            raise TypeError(f"swarmlab_schedule returned {type(result).__name__}, wanted: None; call turn.start(job)")
        return turn._timer

    def _apply(self, state: JobState) -> QueuedJob:
        """Update a job. One that still waits or runs keeps its place."""
        job = self.waiting.get(state.name) or self.running.get(state.name)
        if job is None:
            job = QueuedJob(state, lambda: self.now)
        elif job.started is not None:
            self.hold(job, -1)
        job._apply(state)
        own = None if state.has_ended else self.waiting if state.started is None else self.running
        for jobs in (self.waiting, self.running):
            if jobs is own:
                jobs[job.name] = job
            else:
                jobs.pop(job.name, None)
        if state.has_ended:
            self.ended.setdefault(job.user, deque(maxlen=HISTORY)).append(job)
        elif job.started is not None:
            self.hold(job, 1)
        return job

    def hold(self, job: QueuedJob, sign: int) -> None:
        """Add the job to what its user holds with the sign 1, or remove it with -1."""
        held = self.held.get(job.user, (0, 0, 0))
        self.held[job.user] = [before + sign * amount for before, amount in zip(held, job._units, strict=True)]


class Turn:
    """One decision of a queue. Each call shows in the turn at once, and the scheduler commits them after it.

    Times and durations are nanoseconds. Provisional.
    """

    #: Begins the error for a misspelled member; see `summarize_exception`.
    __missing_member__ = "a turn has no"

    def __init__(self, state: QueueState, update: TurnUpdate, placer: JobPlacer, ended: list[QueuedJob]) -> None:
        self._state, self._placer = state, placer
        self.now = update.now
        #: Resources of the nodes that accept tasks.
        self.total = to_amounts(update.total)
        #: Jobs that have ended since the last turn.
        self.just_ended = ended
        self._total, self._free = update.total, list(update.free)
        #: Exists from the first reservation on.
        self._profile: AvailabilityProfile | None = None
        #: {name of a job: (start, duration)} of the reservations, and of the running jobs in the profile.
        self._bookings: dict[str, tuple[int, int]] = {}
        #: {name of a job: start of its reservation} of those with a timer, and the first time that `every` asks for.
        self._timers: dict[str, int] = {}
        self._period_end: int | None = None

    @property
    def waiting(self) -> list[QueuedJob]:
        """Jobs in the order in which they began to wait."""
        return list(self._state.waiting.values())

    @property
    def running(self) -> list[QueuedJob]:
        """Jobs in the order of their starts."""
        return list(self._state.running.values())

    @property
    def free(self) -> ResourceAmounts:
        """Part of `total` that no task holds now."""
        return to_amounts(self._free)

    def ended(self, user: str) -> list[QueuedJob]:
        """Return the last 100 ended jobs of a user, the latest last."""
        return list(self._state.ended.get(user, ()))

    def shares(self, user: str) -> ResourceAmounts:
        """Return the share of each resource that the running jobs of a user hold."""
        held = self._state.held.get(user, (0, 0, 0))
        return ResourceAmounts(*[own / total if total else 0.0 for own, total in zip(held, self._total, strict=True)])

    def every(self, duration: int) -> bool:
        """Set a timer for the next multiple of `duration`. Return whether now is a multiple."""
        if not duration >= 1:
            raise ValueError(f"every({duration!r}), wanted: nanoseconds, at least 1")
        turns, rest = divmod(self.now, int(duration))
        end = (turns + 1) * int(duration)
        self._period_end = min(end, self._period_end or end)
        return not rest

    def start(self, job: QueuedJob, instead_of: Iterable[QueuedJob] = ()) -> bool:
        """Have the strategy place all tasks of a job. Return whether it runs now.

        It does not start if it has no room, or if by its estimate it would delay the reservation of another job. If it
        needs their room, jobs of `instead_of` are preempted in this order, and those that it does not need are spared.
        """
        if not self._waits(job):
            return job.started is not None
        candidates = [other for other in dict.fromkeys(instead_of) if self._runs(other)] if instead_of else []
        free: Iterable[int] = self._free
        if candidates:
            free = map(sum, zip(free, *(other._units for other in candidates), strict=True))
        if not all(map(le, job._units, free)):
            return False
        names = self._placer.find_victims(job.name, [other.name for other in candidates]) if candidates else []
        if names is None:
            return False
        victims = [self._state.running[name] for name in names]
        if not self._keeps_reservations(job, victims) or not self._placer.start(job.name, names):
            return False
        for victim in victims:
            self._stop(victim)
        self._timers.pop(job.name, None)
        self._book(job, self.now)
        del self._state.waiting[job.name]
        self._state.running[job.name] = job
        job.started, job.reserved = self.now, None
        self._hold(job, 1)
        return True

    def reserve(self, job: QueuedJob, at: int | None = None, *, timer: bool = True) -> bool:
        """Book resources for a waiting job in this turn, and set `job.reserved`. Return whether it has a reservation.

        That begins `at` this time, by default at the earliest one by the estimates of the running jobs and the other
        reservations. With `timer`, the queue has a turn then.
        """
        if not self._waits(job):
            return False
        if self._profile is None:
            running = self._state.running.values()
            self._bookings = {other.name: (self.now, other.remaining) for other in running}
            releases = [(self.now + self._bookings[other.name][1], other._units) for other in running]
            self._profile = AvailabilityProfile(self.now, self._free, releases)
        self._book(job, None)
        self._timers.pop(job.name, None)
        start = self._profile.earliest(job.remaining, job._units) if at is None else max(int(at), self.now)
        job.reserved = None if start is None else api.Instant(start)
        self._book(job, start)
        if timer and start is not None and start > self.now:
            self._timers[job.name] = start
        return start is not None

    def preempt(self, job: QueuedJob) -> None:
        """Stop a job. It waits again behind the others, and keeps its progress. One that does not run is ignored."""
        if self._runs(job):
            self._placer.preempt(job.name)
            self._stop(job)

    @property
    def _timer(self) -> int | None:
        """Time of the next turn. Reservations behind a job of unknown length have none."""
        found = min(self._timers.values(), default=self._period_end)
        if found is not None:
            found = min(found, self._period_end or found)
        return found if found is not None and found - self.now < UNKNOWN_RUN_TIME // 2 else None

    def _waits(self, job: QueuedJob) -> bool:
        return self._state.waiting.get(_name_of(job)) is job

    def _runs(self, job: QueuedJob) -> bool:
        return self._state.running.get(_name_of(job)) is job

    def _hold(self, job: QueuedJob, sign: int) -> None:
        self._free = [free - sign * amount for free, amount in zip(self._free, job._units, strict=True)]
        self._state.hold(job, sign)

    def _stop(self, job: QueuedJob) -> None:
        self._book(job, None)
        self._hold(job, -1)
        job._ran, job.started = job.ran, None
        self._state.waiting[job.name] = self._state.running.pop(job.name)

    def _book(self, job: QueuedJob, start: int | None) -> None:
        """Replace the booking of a job in the profile, if there is a profile."""
        if self._profile is None:
            return
        if job.name in self._bookings:
            self._profile.add(*self._bookings.pop(job.name), job._units, 1)
        if start is not None:
            self._bookings[job.name] = start, job.remaining
            self._profile.add(start, job.remaining, job._units, -1)

    def _keeps_reservations(self, job: QueuedJob, victims: Sequence[QueuedJob]) -> bool:
        """Return whether the job fits beside the reservations of others, once the victims have stopped."""
        if self._profile is None:
            return True
        released = [(*self._bookings[one.name], one._units) for one in (job, *victims) if one.name in self._bookings]
        for booking in released:
            self._profile.add(*booking, 1)
        fits = self._profile.fits_now(job.remaining, job._units)
        for booking in released:
            self._profile.add(*booking, -1)
        return fits


def _name_of(job: object) -> str:
    if not isinstance(job, QueuedJob):
        raise TypeError(f"{job!r} is no job, wanted: one of turn.waiting or turn.running")
    return job.name
