"""Turns for multi-node and live clusters, which check reservations against individual nodes, not only totals."""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Any

import numpy as np

from swarmlab.plugin.decisions import Ints
from swarmlab.plugin.jobs import QueuedJob
from swarmlab.plugin.turn import NodeChoice
from swarmlab.plugin_host.queues.availability_profile import AvailabilityProfile, pack_units
from swarmlab.plugin_host.queues.counting_turn import CountingTurn
from swarmlab.plugin_host.queues.job_placer import ClusterPlacer, JobPlacer, StartAttempt, TurnReport, TurnUpdate
from swarmlab.plugin_host.queues.queue_state import QueueState
from swarmlab.plugin_host.queues.tracked_job import TrackedJob, check_job

_END = attrgetter("_end")


class ClusterTurn(CountingTurn):
    """A queue's scheduling cycle in a multi-node or live cluster.

    Free resources may be scattered over the nodes, or be on nodes that a job cannot use. So the first reservation of a
    turn is checked against the nodes: it begins when the strategy could place the job, and no later start may take that
    capacity. A *shape* is an id that jobs with identical placement needs share.
    """

    _placer: ClusterPlacer

    def __init__(self, state: QueueState, update: TurnUpdate, placer: JobPlacer, ended: list[QueuedJob]) -> None:
        super().__init__(state, update, placer, ended)
        #: The shapes (ids of jobs with identical needs) that did not fit on the nodes. Cleared when a job stops.
        self._unfit_shapes: set[int] = set()
        #: {shape of jobs that would take the nodes of the first reservation: time until that reservation begins}.
        #: Cleared when a job starts or stops, or when that reservation changes.
        self._displacing: dict[int, int] = {}
        #: Name of the job with the turn's first reservation, the only one that is checked against the nodes.
        self._first = ""
        #: Cached names of the running jobs that end by the start of the first reservation; None if outdated.
        self._ending: list[str] | None = None
        #: {job: the job whose reservation it would delay}
        self._delays: dict[str, str] = {}

    def reserve(self, job: QueuedJob, at: int | None = None, *, timer: bool = True) -> bool:
        if check_job(job).name == self._first:
            self._clear_caches()
        return super().reserve(job, at, timer=timer)

    def preempt(self, job: QueuedJob) -> None:
        if self._runs(job) and self._placer.may_preempt(job.name):
            super().preempt(job)

    def _find_start(self, job: TrackedJob, duration: int, profile: AvailabilityProfile) -> int | None:
        start = super()._find_start(job, duration, profile)
        if start is None or self._bookings:
            return start
        running = sorted(self._state.running.values(), key=_END)
        least = bisect_right(running, start, key=_END)
        count = self._placer.count_ends(job.name, [other.name for other in running], least)
        if count is None:
            return None
        self._first = job.name
        self._clear_caches()
        return running[count - 1]._end if count > least else start

    def _refuses_shape(self, job: TrackedJob) -> bool:
        if job._shape in self._unfit_shapes:
            return True
        gap = self._displacing.get(job._shape)
        return gap is not None and job._estimate - job._ran > gap and job.reserved is None

    def _place(self, job: TrackedJob, victims: list[str]) -> bool:
        booking = self._bookings.get(self._first)
        if booking is None or job.name == self._first or self.now + job.remaining <= booking[0]:
            is_placed: bool | None = self._placer.start(job.name, victims)
        elif not victims and job._shape in self._displacing:
            return False
        else:
            if self._ending is None:
                self._ending = [name for name, other in self._state.running.items() if other._end <= booking[0]]
            is_placed = self._placer.start_beside(job.name, victims, self._first, self._ending)
        if is_placed:
            self._clear_caches()
            return True
        if is_placed is None:
            self._delays[job.name] = self._first
        if job._shape and not victims and self._placer.has_refused_shape():
            if booking is not None and is_placed is None:
                self._displacing[job._shape] = booking[0] - self.now
            else:
                self._unfit_shapes.add(job._shape)
        return False

    def _stop(self, job: TrackedJob) -> None:
        self._unfit_shapes.clear()
        self._clear_caches()
        super()._stop(job)

    def _undo_stop(self, job: TrackedJob) -> None:
        self._clear_caches()
        super()._undo_stop(job)

    def _clear_caches(self) -> None:
        self._displacing.clear()
        self._ending = None

    def _report(self) -> None:
        """Send the scheduler extra information at the end of the turn, such as why jobs wait. This base sends none."""


def _to_attempt(job: QueuedJob, size: int | None = None, nodes: bytes = b"") -> StartAttempt:
    return StartAttempt(int(size or job.tasks) if job.min_size < job.max_size else 0, nodes)


class WakingTurn(ClusterTurn):
    """A scheduling cycle with nodes that may be powered off.

    It reports the nodes and sizes with which the queue tried to start jobs, from which `NodePower.needed` is computed.
    For reservations, a sleeping node counts as busy until its boot ends. The strategy places only on ready nodes, so a
    first reservation that needs sleeping nodes reserves whole nodes.
    """

    def __init__(self, state: QueueState, update: TurnUpdate, placer: JobPlacer, ended: list[QueuedJob]) -> None:
        super().__init__(state, update, placer, ended)
        #: {job name: the sizes and nodes with which it was tried in this turn, as an ordered set}
        self._attempts: dict[str, dict[StartAttempt, None]] = {}

    def start(
        self,
        job: QueuedJob,
        instead_of: Iterable[QueuedJob] = (),
        size: int | None = None,
        on: NodeChoice | None = None,
    ) -> bool:
        has_started = super().start(job, instead_of, size, on)
        if not has_started:
            self._add_attempt(job, size, on)
        return has_started

    def start_each(self, jobs: Iterable[QueuedJob]) -> None:
        for job in jobs:
            self.start(job)

    def resize(self, job: QueuedJob, size: int, on: NodeChoice | None = None) -> bool:
        has_size = super().resize(job, size, on)
        if not has_size:
            self._add_attempt(job, size, on)
        return has_size

    def reserve_nodes(self, job: QueuedJob, on: NodeChoice | None = None, **options: Any) -> bool:
        self._read_boot_ends()
        is_reserved = super().reserve_nodes(job, on, **options)
        if job.name not in self._attempts:  # Failed starts show the job's needs better than a reservation does.
            self._add_attempt(job, None, on)
        return is_reserved

    def _read_boot_ends(self) -> Ints:
        nodes = self._state.nodes
        if nodes.boot_ends is None:
            nodes.boot_ends = self._placer.boot_ends()
        return nodes.boot_ends

    def _list_releases(self) -> list[tuple[int, int]]:
        ends, releases = self._read_boot_ends(), super()._list_releases().copy()
        for end in np.unique(ends[ends > 0]).tolist():
            cpus, memory, gpus = self._state.nodes.free_units()[:3, ends == end].clip(0).sum(axis=1).tolist()
            releases.append((end, pack_units((cpus, memory, gpus))))
        return sorted(releases)

    def _reuse_profile(self) -> bool:
        return False  # Never reuse the last turn's profile, since the expected ends of boots may have changed.

    def _find_start(self, job: TrackedJob, duration: int, profile: AvailabilityProfile) -> int | None:
        start, nodes, ends = super()._find_start(job, duration, profile), self._state.nodes, self._read_boot_ends()
        nodes.release(job.name)
        if self._bookings or not ends.any():
            return start
        sleeping_first = np.argsort(ends == 0, kind="stable")
        sooner = nodes.reserve(job, sleeping_first, None if start is None else start - self.now - 1, 1)
        if sooner is None or not ends[job.nodes].any():
            nodes.release(job.name)
            return start
        self._first, self._holds_nodes = "", True
        return sooner

    def _add_attempt(self, job: QueuedJob, size: int | None, on: NodeChoice | None) -> None:
        nodes = b"" if on is None else self._state.nodes.to_mask(on).tobytes()
        self._attempts.setdefault(job.name, {})[_to_attempt(job, size, nodes)] = None

    def _report(self) -> None:
        state = self._state
        attempts = {
            name: tuple(own)
            for name, own in {**state.attempts, **self._attempts}.items()
            if name in state.waiting and tuple(own) != (_to_attempt(state.waiting[name]),)
        }
        if attempts != state.attempts:
            state.attempts = attempts
            self._placer.report_attempts(attempts)


class ReportingTurn(ClusterTurn):
    """A scheduling cycle in a live cluster, which also reports why each job is still pending."""

    def __init__(self, state: QueueState, update: TurnUpdate, placer: JobPlacer, ended: list[QueuedJob]) -> None:
        super().__init__(state, update, placer, ended)
        #: Names of the jobs that the queue tried to start or reserve for, as an ordered set.
        self._tried: dict[str, None] = {}

    def start(
        self,
        job: QueuedJob,
        instead_of: Iterable[QueuedJob] = (),
        size: int | None = None,
        on: NodeChoice | None = None,
    ) -> bool:
        self._tried[check_job(job).name] = None
        return super().start(job, instead_of, size, on)

    def start_each(self, jobs: Iterable[QueuedJob]) -> None:
        for job in jobs:
            self.start(job)

    def reserve(self, job: QueuedJob, at: int | None = None, *, timer: bool = True) -> bool:
        self._tried[check_job(job).name] = None
        return super().reserve(job, at, timer=timer)

    def renew_reservations(self) -> None:
        super().renew_reservations()
        self._tried |= dict.fromkeys(self._bookings)

    def _keeps_reservations(self, job: TrackedJob, victims: Sequence[TrackedJob]) -> bool:
        keeps = super()._keeps_reservations(job, victims)
        if not keeps and self._profile is not None:
            # Disable the shortcut in `start`, since the report needs each such refusal.
            self._profile.bottleneck = None
            self._delays[job.name] = next((name for name in self._bookings if name != job.name), "")
        return keeps

    def _start_on(self, job: TrackedJob, instead_of: Iterable[QueuedJob], on: NodeChoice | None) -> bool:
        has_started = super()._start_on(job, instead_of, on)
        if not has_started and (holder := self._state.nodes.find_holder(job, on)):
            self._delays[job.name] = holder
        return has_started

    def _report(self) -> None:
        waiting = self._state.waiting
        order = tuple(name for name in {**self._tried, **dict.fromkeys(waiting)} if name in waiting)
        reservations = {name: start for name, (start, _, _) in self._bookings.items()}
        if self._holds_nodes:
            reservations = {name: job.reserved for name, job in waiting.items() if job.reserved and len(job.nodes)}
        self._placer.report(TurnReport(order=order, reservations=reservations, delays=self._delays))
