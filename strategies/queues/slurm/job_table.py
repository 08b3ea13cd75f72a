"""The pending jobs in order of priority, and the running jobs.

A job is `pending` from when it is eligible, and then `running` until it ends. If its node fails, it is pending again. A
pending job has an entry in `queue` for each of its partitions. Only the first jobs of a job array are in the queue, and
each one that leaves is replaced by the next. So a pass costs no more for an array of thousands than for an array of
twenty.
"""

from bisect import bisect_left, insort
from collections import Counter, OrderedDict, defaultdict
from copy import copy
from itertools import product
from operator import attrgetter
from typing import NamedTuple

from swarmlab.plugin import SECOND, Ints, QueuedJob, Turn

from .accounting import SlurmAccounting
from .config import SlurmConfig
from .fair_share import FairShare
from .job import SlurmJob
from .limits import SlurmLimits, list_broken_rules
from .node_selection import select_nodes
from .priority import MultifactorPriority

_RANK = attrgetter("rank")


class SlurmAllocation(NamedTuple):
    """A running job with its nodes."""

    job: SlurmJob
    nodes: Ints
    #: The start time minus any earlier run time. The job's end time is `origin` + its total run time (`ran`).
    origin: int
    #: The time at which the job's time limit expires.
    deadline: int


class SlurmJobTable:
    """The pending and running jobs. Updates priorities, limit counters and usage as jobs arrive, start and end."""

    def __init__(self, config: SlurmConfig, accounting: SlurmAccounting, fair_share: FairShare) -> None:
        self.config, self._accounting, self._fair_share = config, accounting, fair_share
        self.limits = SlurmLimits(config, accounting)
        self._priority = MultifactorPriority(config, accounting)
        self.queue: list[SlurmJob] = []
        self._pass: list[SlurmJob] = []
        #: Only the first jobs of an array are in `queue`, since no pass gets beyond them. `_listed` is {array: number
        #: of its jobs in `queue`}, and `_unlisted` is {array: {each further job: when it became eligible}}.
        self._listed = Counter[str]()
        self._unlisted: dict[str, OrderedDict[QueuedJob, int]] = defaultdict(OrderedDict)
        self._not_accruing: dict[QueuedJob, None] = {}
        #: Time of the last `update_priorities`.
        self._updated = 0
        #: {pending job: its queue entries, one per partition}
        self.pending: dict[QueuedJob, list[SlurmJob]] = {}
        self.running: dict[QueuedJob, SlurmAllocation] = {}
        #: {job array: when its first job became eligible}. Jobs that the array's throttle holds back age from that time
        #: too.
        self._array_starts: dict[str, int] = {}

    def submit(self, queued: QueuedJob, now: int) -> None:
        """Add a job that has become eligible."""
        config, known = self.config, len(self._accounting.associations)
        names = queued.details.queues or queued.queue.split(",")
        partitions = [config.partitions[name] for name in names if name in config.partitions]
        jobs = [SlurmJob(queued, one, config, self._accounting) for one in partitions or [config.default_partition]]
        if jobs[0].partition is config.cluster:
            for partition in config.partitions.values():
                partition.island = config.cluster.island
        if len(jobs) > 1:
            jobs = [job for job in jobs if job.can_ever_fit()] or jobs
            jobs = [job for job in jobs if not any(list_broken_rules(job))] or jobs
        if len(self._accounting.associations) > known:
            self._fair_share.set_factors()
        if queued.requested is None and jobs[0].partition.max_time:
            queued.estimate = jobs[0].partition.max_time
        self.pending[queued] = jobs
        for job in jobs:
            self.limits.add(job)
            job.fixed_priority = self._priority.sum_fixed_factors(job)
        self._accrue(jobs, self._find_age_start(queued, now))
        if queued.array and self._listed[queued.array] > config.parameters["bf_max_job_array_resv"]:
            self._unlisted[queued.array][queued] = now
        else:
            self._enqueue(queued, now, self.queue)

    def _enqueue(self, queued: QueuedJob, eligible: int, *queues: list[SlurmJob]) -> None:
        self._listed[queued.array] += 1
        self._priority.update(self.pending[queued], max(eligible, self._updated))
        for queue, job in product(queues, self.pending[queued]):
            insort(queue, job, key=_RANK)

    def begin_pass(self) -> list[SlurmJob]:
        """Return a copy of the queue for one pass. Started jobs stay in it, and an array's next job is inserted."""
        self._pass = self.queue.copy()
        return self._pass

    def update_priorities(self, now: int) -> None:
        """Recompute the priorities of all queued jobs, and sort the queue."""
        delayed, self._not_accruing, self._updated = self._not_accruing, {}, now
        for queued in delayed:
            self._accrue(self.pending[queued], now)
        self._priority.update(self.queue, now)
        self.queue.sort(key=_RANK)

    def start(self, turn: Turn, job: SlurmJob, nodes: Ints) -> bool:
        """Try to start a job on a subset of `nodes`. Return whether it has started."""
        chosen = select_nodes(turn, job, nodes, self.config, self.limits)
        job.is_held_on_nodes = chosen is not None and self._is_held_on(job, chosen, turn.now)
        if job.is_held_on_nodes:
            return False
        if chosen is None and job.queued.tasks > 1 and not job.queued.details.least_nodes:
            # Node selection assumes that each task is as large as the largest. Unequal tasks may still fit.
            chosen = self.limits.restrict(job, nodes)
        if chosen is None or not turn.start(job.queued, on=chosen):
            return False
        self._allocate(job, turn.now)
        return True

    def _is_held_on(self, job: SlurmJob, nodes: Ints, now: int) -> bool:
        """Return whether an exclusive job would exceed a limit if it were charged for the whole of `nodes`."""
        details = job.queued.details
        if not details.exclusive or details.node_list:  # A job with a node list was running when the log began.
            return False
        whole = copy(job)
        whole.count_allocation(self.config, nodes)
        self.limits.add(whole, has_started=True)
        is_held = self.limits.is_held(whole, now)
        self.limits.remove(whole)
        return is_held

    def _allocate(self, job: SlurmJob, now: int) -> None:
        """Move a started job from pending to running, and charge it to its limits and its fair-share usage."""
        queued = job.queued
        self.withdraw(queued, but=job)
        if queued.details.exclusive or queued.details.least_nodes:
            job.count_allocation(self.config, queued.nodes)
            self.limits.add(job, has_started=True)
        allocation = self.running[queued] = SlurmAllocation(job, queued.nodes, now - queued.ran, now + queued.remaining)
        self.limits.count_running(job, allocation.nodes, allocation.deadline, 1)
        self._fair_share.charge(job.association, job.usage_rate, now)

    def release(self, queued: QueuedJob, end: int) -> None:
        """Remove a job that has stopped running, and stop charging it to limits and fair-share usage."""
        job, nodes, _, deadline = self.running.pop(queued)
        self.limits.count_running(job, nodes, deadline, -1)
        self.limits.remove(job)
        self._fair_share.charge(job.association, -job.usage_rate, end)

    def withdraw(self, queued: QueuedJob, but: SlurmJob | None = None) -> None:
        """Remove all entries of a pending job from the queue. Only the entry `but` keeps its limit claims."""
        jobs = self.pending.pop(queued)
        if jobs[0].accrues_since is not None:
            self.limits.count_accruing(jobs[0], -1)
        self._not_accruing.pop(queued, None)
        for job in jobs:
            if job is not but:
                self.limits.remove(job)
        unlisted = self._unlisted.get(queued.array)
        if unlisted and queued in unlisted:
            del unlisted[queued]
            return
        for job in jobs:
            del self.queue[self.queue.index(job, bisect_left(self.queue, job.rank, key=_RANK))]
        self._listed[queued.array] -= 1
        if unlisted:
            self._enqueue(*unlisted.popitem(last=False), self.queue, self._pass)

    def can_reserve(self, job: SlurmJob, now: int) -> bool:
        """Return whether a job that does not fit may reserve nodes, and so delay the jobs behind it."""
        parameters = self.config.parameters
        return (
            job.priority >= parameters["bf_min_prio_reserve"]
            and now - (job.queued.eligible or now) >= parameters["bf_min_age_reserve"] * SECOND
            and not self.limits.lacks_nodes(job)
        )

    def _find_age_start(self, queued: QueuedJob, now: int) -> int:
        details = queued.details
        if "accrue_always" in self.config.flags or (details.is_earlier and not details.needs):
            return queued.arrived
        if details.throttle:
            return self._array_starts.setdefault(queued.array, now)
        return now

    def _accrue(self, jobs: list[SlurmJob], since: int) -> None:
        if "accrue_always" in self.config.flags or self.limits.can_accrue(jobs[0]):
            self.limits.count_accruing(jobs[0], 1)
            for job in jobs:
                job.accrues_since = since
        else:
            self._not_accruing[jobs[0].queued] = None
