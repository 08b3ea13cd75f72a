"""State of a queue between its turns: its jobs, and the caches that follow from them."""

import random
from bisect import bisect_left, insort
from collections import deque
from typing import Any, NamedTuple

from swarmlab.plugin_host.queues.availability_profile import AvailabilityProfile
from swarmlab.plugin_host.queues.job_placer import JobAttempts, RunFacts, Units
from swarmlab.plugin_host.queues.queue_nodes import QueueNodes
from swarmlab.plugin_host.queues.tracked_job import QueueTimes, TrackedJob

#: End of the error for a call that a live cluster cannot do.
NEEDS_DECLARATION = "works only in simulations, wanted: `is_simulation_only = True` in the queue"


class KeptProfile(NamedTuple):
    """The profile at the end of a turn, and all that it follows from."""

    profile: AvailabilityProfile
    free: Units
    releases: list[tuple[int, int]]
    bookings: dict[str, tuple[int, int, int]]


class QueueState:
    """Jobs of a queue between its turns. A turn reads and changes them.

    Args:
        is_simulation_only: The declaration of its plugin.
    """

    def __init__(self, *, is_simulation_only: bool) -> None:
        self._is_simulation_only = is_simulation_only
        self.times = QueueTimes(lambda job: self.nodes.nodes_of(job))
        self.data: dict[Any, Any] = {}
        self._nodes: QueueNodes | None = None
        self._facts: RunFacts | None = None
        self._rng: random.Random | None = None
        #: As last reported; only where machines may sleep.
        self.attempts: JobAttempts = {}
        #: Cache for a queue that renews its reservations.
        self.last_profile: KeptProfile | None = None
        #: {name: job}, in the order in which they began to wait or run.
        self.waiting: dict[str, TrackedJob] = {}
        self.running: dict[str, TrackedJob] = {}
        #: {user: latest ended jobs}, and {user: units of the running ones} once the queue has read them.
        self.ended: dict[str, deque[TrackedJob]] = {}
        self._held: dict[str, Units] | None = None

    @property
    def nodes(self) -> QueueNodes:
        """The nodes in the present turn."""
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
        """Raise ValueError unless the plugin has the declaration for which a live cluster refuses it at the start."""
        if not self._is_simulation_only:
            raise ValueError(f"{call} {NEEDS_DECLARATION}")

    def hold(self, job: TrackedJob) -> None:
        """Add a job that runs to what its user holds, and to the expected ends."""
        times = self.times
        if self._held is not None:
            _add_units(self._held, job, 1)
        if self._nodes is not None:
            self._nodes.on_change(job.name)
        left = job._estimate - (job._ran if job.started is None else job.ran)
        if left <= 0:  # Such an end may move with the time.
            left, times.releases = job.remaining, None
        job._end = times.now + left
        if times.releases is not None:
            insort(times.releases, (job._end, job._amount))

    def release(self, job: TrackedJob) -> None:
        """Undo `hold`."""
        releases = self.times.releases
        if self._held is not None:
            _add_units(self._held, job, -1)
        if self._nodes is not None:
            self._nodes.on_change(job.name)
        if releases is not None:
            del releases[bisect_left(releases, (job._end, job._amount))]

    def held_by(self, user: str) -> Units:
        """Return the units of the running jobs of a user."""
        if self._held is None:
            self._held = {}
            for job in self.running.values():
                _add_units(self._held, job, 1)
        return self._held.get(user, (0, 0, 0))

    def list_releases(self) -> list[tuple[int, int]]:
        """Return the expected ends of the running jobs for an `AvailabilityProfile`."""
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
