"""State of a queue between its turns: its jobs, and the caches that are derived from them."""

import random
from bisect import bisect_left, insort
from collections import deque
from typing import Any, NamedTuple

from swarmlab.plugin_host.queues.availability_profile import AvailabilityProfile
from swarmlab.plugin_host.queues.job_placer import JobAttempts, RunFacts, Units
from swarmlab.plugin_host.queues.queue_nodes import QueueNodes
from swarmlab.plugin_host.queues.tracked_job import QueueTimes, TrackedJob

#: End of the error message for a call that a live cluster does not support.
NEEDS_DECLARATION = "works only in simulations, wanted: `is_simulation_only = True` in the queue"


class KeptProfile(NamedTuple):
    """The availability profile at the end of a turn, with its inputs, so that the next turn can reuse it."""

    profile: AvailabilityProfile
    free: Units
    releases: list[tuple[int, int]]
    bookings: dict[str, tuple[int, int, int]]


class QueueState:
    """Jobs of a queue between its turns. A turn reads and changes them.

    Args:
        is_simulation_only: Whether the queue's plugin declares `is_simulation_only = True`.
    """

    def __init__(self, *, is_simulation_only: bool) -> None:
        self._is_simulation_only = is_simulation_only
        self.times = QueueTimes(lambda job: self.nodes.nodes_of(job))
        self.data: dict[Any, Any] = {}
        self._nodes: QueueNodes | None = None
        self._facts: RunFacts | None = None
        self._rng: random.Random | None = None
        #: The start attempts that were last reported to the scheduler; empty unless nodes may be powered off.
        self.attempts: JobAttempts = {}
        #: The last turn's availability profile, for reuse by a queue that calls `renew_reservations`.
        self.last_profile: KeptProfile | None = None
        #: {name: job} of the waiting and of the running jobs, in the order in which they began to wait or run.
        self.waiting: dict[str, TrackedJob] = {}
        self.running: dict[str, TrackedJob] = {}
        #: `ended`: {user: latest ended jobs}. `_held`: {user: total resources of running jobs}; None until first read.
        self.ended: dict[str, deque[TrackedJob]] = {}
        self._held: dict[str, Units] | None = None

    @property
    def nodes(self) -> QueueNodes:
        """The queue's cached view of the nodes, created on first use."""
        if self._nodes is None:
            self._nodes = QueueNodes(self.waiting, self.running, self.list_releases)
            self._nodes.begin_turn(self.times.now, self.times.placer)
        return self._nodes

    @property
    def facts(self) -> RunFacts:
        self._facts = self._facts or self.times.placer.run_facts()
        return self._facts

    @property
    def rng(self) -> random.Random:
        self._rng = self._rng or random.Random(f"queue {self.facts.seed}")
        return self._rng

    def require_simulation(self, call: str) -> None:
        """Raise ValueError for `call` unless the queue declares `is_simulation_only`, which live clusters reject."""
        if not self._is_simulation_only:
            raise ValueError(f"{call} {NEEDS_DECLARATION}")

    def hold(self, job: TrackedJob) -> None:
        """Account for a running job: add its resources to its user's total, and record its expected end."""
        times = self.times
        if self._held is not None:
            _add_units(self._held, job, 1)
        if self._nodes is not None:
            self._nodes.on_change(job.name)
        left = job._estimate - (job._ran if job.started is None else job.ran)
        if left <= 0:  # The job has exceeded its estimate, so its expected end may move as time passes.
            left, times.releases = job.remaining, None
        job._end = times.now + left
        if times.releases is not None:
            insort(times.releases, (job._end, job._amount))

    def release(self, job: TrackedJob) -> None:
        """Account for a stopped job: subtract its resources from its user's total, and drop its expected end."""
        releases = self.times.releases
        if self._held is not None:
            _add_units(self._held, job, -1)
        if self._nodes is not None:
            self._nodes.on_change(job.name)
        if releases is not None:
            del releases[bisect_left(releases, (job._end, job._amount))]

    def held_by(self, user: str) -> Units:
        """Return the total resources of a user's running jobs."""
        if self._held is None:
            self._held = {}
            for job in self.running.values():
                _add_units(self._held, job, 1)
        return self._held.get(user, (0, 0, 0))

    def list_releases(self) -> list[tuple[int, int]]:
        """Return (expected end, packed resources) of each running job, sorted, for an `AvailabilityProfile`."""
        times = self.times
        if times.releases is not None and not (times.releases and times.releases[0][0] <= times.now):
            return times.releases
        for job in self.running.values():
            job._end = times.now + job.remaining
        releases = sorted([(job._end, job._amount) for job in self.running.values()])
        is_moving = any(job.ran >= max(job._estimate, job.requested or 0) for job in self.running.values())
        times.releases = None if is_moving else releases
        return releases


def _add_units(held: dict[str, Units], job: TrackedJob, sign: int) -> None:
    before, units = held.get(job.user, (0, 0, 0)), job._units
    held[job.user] = before[0] + sign * units[0], before[1] + sign * units[1], before[2] + sign * units[2]
