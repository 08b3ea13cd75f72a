"""The implementation of `Turn`, which runs in the process of the queue.

**The problem.** A queue may try thousands of jobs in a turn, and almost none fits. Calling the scheduler for each job
would be slow, especially from another process.

**The idea.** The turn tracks the total free resources and the reservations itself. Only a start that passes both checks
goes to the `JobPlacer`, which lets the strategy choose the nodes. `QueueState` holds everything that outlasts the turn.

A turn reserves either amounts (`availability_profile`) or whole nodes (`node_profile`). This class suffices for a
single node; `cluster_turn` extends it for several.
"""

import random
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Ints
from swarmlab.plugin.jobs import UNKNOWN_RUN_TIME, QueuedJob, ResourceAmounts
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.turn import NodeChoice, Turn
from swarmlab.plugin_host.queues.availability_profile import AvailabilityProfile, pack_units
from swarmlab.plugin_host.queues.job_placer import JobPlacer, TurnUpdate
from swarmlab.plugin_host.queues.job_sizes import to_size
from swarmlab.plugin_host.queues.queue_state import QueueState
from swarmlab.plugin_host.queues.tracked_job import TrackedJob, check_job, to_amounts

_MAX_TIMER_DELAY = UNKNOWN_RUN_TIME // 2
#: One year. A time within the first year of the Unix epoch is probably a duration that was passed by mistake.
_YEAR = 365 * 24 * api.HOUR
_MIXED = "a turn has both reserve_nodes and reserve or renew_reservations, wanted: one kind of reservations"


class CountingTurn(Turn):
    """A queue's scheduling cycle that checks starts and reservations against cluster-wide resource totals."""

    #: Whether this turn has reserved whole nodes, which later starts must then avoid.
    _holds_nodes = False

    def __init__(self, state: QueueState, update: TurnUpdate, placer: JobPlacer, ended: list[QueuedJob]) -> None:
        self._state, self._placer = state, placer
        self.now = update.now
        self.just_ended = ended
        self._total, self._free = update.total, update.free
        #: Free resources over time; None until the turn's first reservation.
        self._profile: AvailabilityProfile | None = None
        #: {job name: (start, end, packed amount)} of the reservations.
        self._bookings: dict[str, tuple[int, int, int]] = {}
        #: `_timers`: {job name: start of its reservation}, for reservations that call the queue at their start.
        #: `_wake_at`: the earliest time that `every` or `at` has requested.
        self._timers: dict[str, int] = {}
        self._wake_at: int | None = None
        self._has_renewed = False

    @property
    def waiting(self) -> list[QueuedJob]:
        return [*self._state.waiting.values()]

    @property
    def held(self) -> list[QueuedJob]:
        return [*self._state.times.held.values()]

    @property
    def running(self) -> list[QueuedJob]:
        return list(self._state.running.values())

    @property
    def total(self) -> ResourceAmounts:
        return to_amounts(self._total)

    @property
    def free(self) -> ResourceAmounts:
        return to_amounts(self._free)

    @property
    def nodes(self) -> NodeTable:
        return self._state.nodes.table()

    @property
    def data(self) -> dict[Any, Any]:
        return self._state.data

    @property
    def rng(self) -> random.Random:
        return self._state.rng

    @property
    def date(self) -> datetime:
        facts = self._state.facts
        return datetime.fromtimestamp(0, UTC) + timedelta(
            microseconds=(self.now - facts.start + facts.log_start) // 1000
        )

    def note(self, text: str, *, is_unmodelled: bool = False) -> None:
        self._placer.add_note(str(text), bool(is_unmodelled))

    def room(self, job: QueuedJob) -> Ints:
        return self._state.nodes.unreserved_room(self._check_present(job))

    def ended(self, user: str) -> list[QueuedJob]:
        return list(self._state.ended.get(user, ()))

    def shares(self, user: str) -> ResourceAmounts:
        held = self._state.held_by(user)
        return ResourceAmounts(*[own / total if total else 0.0 for own, total in zip(held, self._total, strict=True)])

    def every(self, duration: int) -> bool:
        if not duration >= api.MILLISECOND:
            raise ValueError(f"every({duration!r}), wanted: nanoseconds, at least 1 ms, such as 60 * SECOND")
        turns, rest = divmod(self.now, int(duration))
        end = (turns + 1) * int(duration)
        self._wake_at = min(end, self._wake_at or end)
        return not rest

    def at(self, instant: float) -> bool:
        if 0 < instant < _YEAR < self.now // 2:
            raise ValueError(f"at({instant!r}), wanted: an instant, such as turn.now + 60 * SECOND")
        end = int(min(instant, self.now + _MAX_TIMER_DELAY))
        if end > self.now:
            self._wake_at = min(end, self._wake_at or end)
        return end <= self.now

    def start(
        self,
        job: QueuedJob,
        instead_of: Iterable[QueuedJob] = (),
        size: int | None = None,
        on: NodeChoice | None = None,
    ) -> bool:
        # With a long queue, nearly all calls fail, so the cheapest checks come first.
        if type(job) is not TrackedJob or job.started is not None:
            return self._runs(job)
        if size is not None:
            self._state.require_simulation("turn.start with a size")
            return self._start_at_size(job, size, instead_of, on)
        units, free = job._units, self._free
        if not instead_of:
            if units[0] > free[0] or units[1] > free[1] or units[2] > free[2]:
                return False
            if job._shape and self._refuses_shape(job):
                return False
            bottleneck = self._profile.bottleneck if self._profile is not None else None
            if (
                bottleneck is not None
                and job._estimate - job._ran > bottleneck[0]
                and (bottleneck[1] - job._amount) & job._mask != job._mask
                and job.reserved is None
            ):
                return False
        if self._state.waiting.get(job.name) is not job:
            return False
        if on is not None or self._holds_nodes:
            return self._start_on(job, instead_of, on)
        victims = self._find_victims(job, instead_of) if instead_of else ()
        if victims is None or (self._profile is not None and not self._keeps_reservations(job, victims)):
            return False
        if not self._place(job, [victim.name for victim in victims] if victims else []):
            return False
        for victim in victims:
            self._stop(victim)
        state, free = self._state, self._free
        self._free = free[0] - units[0], free[1] - units[1], free[2] - units[2]
        state.running[job.name] = state.waiting.pop(job.name)
        state.hold(job)
        job.started, job.reserved = self.now, None
        if self._profile is not None:
            booking, run = self._bookings.pop(job.name, None), (self.now, job._end, job._amount)
            if booking != run:
                if booking is not None:
                    self._profile.remove(*booking)
                    self._timers.pop(job.name, None)
                self._profile.add(*run)
        return True

    def start_each(self, jobs: Iterable[QueuedJob]) -> None:
        for job in jobs:
            if type(job) is not TrackedJob or job._units[0] <= self._free[0]:
                self.start(job)

    def reserve(self, job: QueuedJob, at: int | None = None, *, timer: bool = True) -> bool:
        if type(job) is not TrackedJob:  # Testing the type here saves a function call for each job.
            job = check_job(job)
        name = job.name
        if self._state.waiting.get(name) is not job:
            return False
        profile, bookings, start = self._profile or self._create_profile(), self._bookings, None
        duration, booking = job.remaining if job._ran else job._estimate, bookings.get(name)
        if booking is not None:
            # A lone reservation skips this fast path, since `_find_start` may have to check it against the nodes.
            if at is None and booking[1] - booking[0] == duration and len(bookings) > 1:
                start = profile.move_up(booking[0], booking[1], job._amount, job._mask)
                if start == booking[0] and timer and name in self._timers:
                    bookings[name] = bookings.pop(name)
                    return True
            if start is None:
                profile.remove(*booking)
            del bookings[name]
        if start is None:
            start = self._find_start(job, duration, profile) if at is None else max(int(at), self.now)
            if start is not None:
                profile.add(start, start + duration, job._amount)
        if start is not None and timer and start > self.now:
            self._timers[name] = start
        elif booking is not None:
            self._timers.pop(name, None)
        if start is None:
            job.reserved = None
            return False
        job.reserved = api.Instant(start)
        bookings[name] = start, start + duration, job._amount
        return True

    def reserve_nodes(
        self,
        job: QueuedJob,
        on: NodeChoice | None = None,
        *,
        within: float | None = None,
        resolution: int = 1,
        timer: bool = True,
    ) -> bool:
        if self._profile is not None:
            raise ValueError(_MIXED)
        if not resolution >= 1:
            raise ValueError(f"resolution={resolution!r}, wanted: nanoseconds, at least 1")
        job = check_job(job)
        if self._state.waiting.get(job.name) is not job:
            return False
        start = self._state.nodes.reserve(job, on, within, int(resolution))
        self._holds_nodes, self._state.last_profile = True, None
        job.reserved = None if start is None else api.Instant(start)
        if start is not None and timer and start > self.now:
            self._timers[job.name] = start
        else:
            self._timers.pop(job.name, None)
        return start is not None

    def renew_reservations(self) -> None:
        now, timers, bookings, renewed = self.now, self._timers, self._bookings, {}
        for name, job in self._state.waiting.items():
            start = job.reserved
            if start is not None and name not in bookings:
                if start > now:
                    timers[name] = start
                else:
                    start = job.reserved = now
                renewed[name] = start, start + (job.remaining if job._ran else job._estimate), job._amount
        self._has_renewed = True
        if renewed:
            bookings |= renewed
            if self._profile is not None or not self._reuse_profile():
                (self._profile or self._create_profile()).add_all(renewed.values())

    def preempt(self, job: QueuedJob) -> None:
        if self._runs(job):
            self._placer.preempt(job.name)
            self._stop(check_job(job))

    def resize(self, job: QueuedJob, size: int, on: NodeChoice | None = None) -> bool:
        self._state.require_simulation("turn.resize")
        if size == 0:
            self.preempt(job)
            return not self._runs(job)
        return self._start_at_size(check_job(job), size, (), on)

    def _start_at_size(
        self, job: TrackedJob, size: int, instead_of: Iterable[QueuedJob], on: NodeChoice | None
    ) -> bool:
        state, runs = self._state, self._runs(job)
        size = to_size(size, job.name, job.min_size, job.max_size)
        if size == job.tasks or not (runs or state.waiting.get(job.name) is job):
            return self.start(job, instead_of, on=on)
        spare = zip(job._units, self._free, strict=True)
        if not instead_of and any(units // job.tasks * (size - job.size) > free for units, free in spare):
            return False
        sizes, running = job._size_estimates(), state.running.copy()
        before = replace(job._state, started=job.started, ran=job._ran), job._estimate, sizes.paused, self._free
        shape = self._placer.begin_resize(job.name, size)
        if runs:
            self._stop(job)
        job._wait_at_size(size, shape)
        has_started = self.start(job, instead_of, on=on)
        if runs:
            state.running.clear()
            state.running.update(running)  # The resized job keeps its position among the running jobs.
        if not has_started:
            self._placer.cancel_resize()
            old, job._estimate, sizes.paused, self._free = before
            job._apply(old)
            if runs:
                self._undo_stop(job)
        return has_started

    def _undo_stop(self, job: TrackedJob) -> None:
        self._state.hold(self._state.waiting.pop(job.name))
        if self._profile is not None:
            self._profile.add(self.now, job._end, job._amount)

    def _find_next_timer(self) -> int | None:
        """Return the time of the earliest timer; None if there is none, or if it is 50 years or more away.

        Such distant timers belong to reservations behind a job of unknown length.
        """
        first = self._wake_at
        for start in self._timers.values():
            if first is None or start < first:
                first = start
        return first if first is not None and first - self.now < _MAX_TIMER_DELAY else None

    def _runs(self, job: QueuedJob) -> bool:
        return self._state.running.get(check_job(job).name) is job

    def _check_present(self, job: QueuedJob) -> TrackedJob:
        job = check_job(job)
        if self._state.waiting.get(job.name) is not job and not self._runs(job):
            raise ValueError(f"job {job.name} is not in the queue, wanted: one of turn.waiting or turn.running")
        return job

    def _start_on(self, job: TrackedJob, instead_of: Iterable[QueuedJob], on: NodeChoice | None) -> bool:
        """Try to start a job on only the nodes of `on` that no other job has reserved. Return whether it started."""
        mask, holds_nodes = self._state.nodes.find_start_nodes(job, on, may_preempt=bool(instead_of)), self._holds_nodes
        if mask is None:
            return False
        self._placer.limit_nodes(job.name, mask)
        self._holds_nodes = False
        try:
            has_started = CountingTurn.start(self, job, instead_of)
        finally:
            self._holds_nodes = holds_nodes
            self._placer.limit_nodes(job.name, None)
        if has_started:
            self._timers.pop(job.name, None)
        return has_started

    def _refuses_shape(self, job: TrackedJob) -> bool:  # noqa: ARG002 - a pool has no shapes
        """Return whether a job with identical needs has failed to start, and nothing has changed since."""
        return False

    def _place(self, job: TrackedJob, victims: list[str]) -> bool:
        return self._placer.start(job.name, victims)

    def _find_start(self, job: TrackedJob, duration: int, profile: AvailabilityProfile) -> int | None:
        return profile.earliest(duration, job._amount, job._mask)

    def _find_victims(self, job: TrackedJob, instead_of: Iterable[QueuedJob]) -> list[TrackedJob] | None:
        """Return the jobs of `instead_of` to preempt so that `job` fits; None if all of them are not enough."""
        running = self._state.running
        candidates = [other for other in map(check_job, dict.fromkeys(instead_of)) if running.get(other.name) is other]
        free = map(sum, zip(self._free, *(other._units for other in candidates), strict=True))
        if any(amount > most for amount, most in zip(job._units, free, strict=True)):
            return None
        names = self._placer.find_victims(job.name, [other.name for other in candidates]) if candidates else []
        return None if names is None else [running[name] for name in names]

    def _stop(self, job: TrackedJob) -> None:
        if self._profile is not None:
            self._profile.remove(self.now, job._end, job._amount)
        free, units = self._free, job._units
        self._free = free[0] + units[0], free[1] + units[1], free[2] + units[2]
        self._state.release(job)
        job._ran, job.started = job.ran, None
        self._state.waiting[job.name] = self._state.running.pop(job.name)

    def _reuse_profile(self) -> bool:
        """Reuse the previous turn's availability profile, and return whether that was possible.

        It is possible if, since then, only time has passed and jobs have ended.
        """
        last, self._state.last_profile = self._state.last_profile, None
        if last is None or last.bookings != self._bookings:
            return False
        ends = [(job._end, job._amount) for job in map(check_job, self.just_ended)]
        if sorted(self._state.list_releases() + ends) != last.releases:
            return False
        if pack_units(self._free) != pack_units(last.free) + sum([amount for _, amount in ends]):
            return False
        profile = self._profile = last.profile
        profile.advance(self.now)
        for end, amount in ends:
            if end > self.now:
                profile.remove(self.now, end, amount)
        return True

    def _create_profile(self) -> AvailabilityProfile:
        if self._holds_nodes:
            raise ValueError(_MIXED)
        self._profile = AvailabilityProfile(self.now, pack_units(self._free), self._list_releases())
        return self._profile

    def _list_releases(self) -> list[tuple[int, int]]:
        return self._state.list_releases()

    def _keeps_reservations(self, job: TrackedJob, victims: Sequence[TrackedJob]) -> bool:
        """Return whether the job can start now without delaying other jobs' reservations, once the victims stop."""
        profile = self._profile
        assert profile is not None, "there is a reservation"
        end, own = self.now + (job.remaining if job._ran else job._estimate), self._bookings.get(job.name)
        if not victims and (own is None or own == (self.now, end, job._amount)):
            return profile.fits_until(end, 0 if own else job._amount, job._mask)
        released = [(int(self.now), victim._end, victim._amount) for victim in victims]
        if own is not None:
            released.append(own)
        for booking in released:
            profile.remove(*booking)
        fits = profile.fits_until(end, job._amount, job._mask)
        for booking in released:
            profile.add(*booking)
        return fits
