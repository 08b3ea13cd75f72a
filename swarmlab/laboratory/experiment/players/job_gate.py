"""Holds back the jobs that need others or exceed their array's throttle, and cancels those that wait too long.

| state | ends when | next state |
|---|---|---|
| held | its time of hold has passed | dependent |
| dependent | the jobs that it needs have started or ended | throttled |
| throttled | its array has fewer active jobs than its throttle | eligible |
| eligible | the queue starts it | started |

Before its start, a job can be cancelled in each state: by its own time, or because a job that it needs will never run.
Each change is a timer, even one that is due at once, so a long chain of dependencies needs no recursion.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from heapq import heappop, heappush
from typing import Literal, NamedTuple

from swarmlab.api.job_details import JobDependency
from swarmlab.laboratory.traces import TraceJob
from swarmlab.laboratory.traces.job_logs.dependencies import index_names, names_of


def needs_gate(jobs: Sequence[TraceJob]) -> bool:
    """Return whether a job can be held back or cancelled."""
    return any(job.details.needs or job.details.throttle or job.cancel_after or job.held_for for job in jobs)


def describe_missing(jobs: Sequence[TraceJob]) -> list[str]:
    """Return a note if steps such as `slice` have removed jobs that others depend on."""
    needed = {need.job for job in jobs if job.details.needs for need in job.details.needs}
    missing = len(needed - index_names(jobs).keys()) if needed else 0
    return [f"Jobs that others need, but that the workload lacks, count as ended: {missing:,}"] if missing else []


class GateChanges(NamedTuple):
    """The jobs that enter the queue at one instant, and those that leave without having run."""

    eligible: list[int]
    cancelled: list[int]


class JobGate:
    """Decides when each job enters the queue. Jobs are indices, and times count from the start of the run."""

    def __init__(self, jobs: Sequence[TraceJob]) -> None:
        self._jobs = jobs
        sizes = {name: len(members) for name, members in index_names(jobs).items()}
        #: {(name, kind of dependency): the jobs that wait for it}, and how many jobs of that name have not met it.
        self._dependents: dict[tuple[str, str], list[tuple[int, JobDependency]]] = {}
        self._unmet: dict[tuple[str, str], int] = {}
        #: For each job: the number of dependencies that must still be met, and of those that may still fail.
        self._lacking: list[int] = []
        self._spare: list[int] = []
        for number, job in enumerate(jobs):
            needs = [need for need in job.details.needs if need.job in sizes]
            if job.details.needs_one and len(needs) < len(job.details.needs):
                needs = []
            self._lacking.append(min(len(needs), 1) if job.details.needs_one else len(needs))
            self._spare.append(len(needs) - self._lacking[-1])
            for need in needs:
                self._dependents.setdefault((need.job, need.kind), []).append((number, need))
                self._unmet[need.job, need.kind] = sizes[need.job]
        #: The jobs that have arrived, and have neither ended nor left.
        self._states: dict[int, Literal["held", "dependent", "throttled", "eligible", "started"]] = {}
        self._timers: list[tuple[int, Literal["cancel", "meet", "release"], int]] = []
        #: {array: its jobs that only the throttle holds back}, and the number of those that are eligible or run.
        self._throttled: dict[str, deque[int]] = defaultdict(deque)
        self._active = Counter[str]()
        self._changed_arrays: dict[str, None] = {}

    @property
    def next_time(self) -> int | None:
        """Time at which `pop_changes` must be called. That is also needed after arrivals and ends."""
        return self._timers[0][0] if self._timers else None

    def on_arrival(self, job: int, now: int, *, is_rejected: bool) -> None:
        """Add a job. One that `is_rejected` counts as cancelled for its dependents."""
        if is_rejected:
            self._abandon(job, now)
            return
        self._states[job] = "held"
        heappush(self._timers, (now + self._jobs[job].held_for, "release", job))
        if self._spare[job] < 0:
            heappush(self._timers, (now, "cancel", job))
        elif self._jobs[job].cancel_after:
            heappush(self._timers, (now + self._jobs[job].cancel_after, "cancel", job))

    def on_start(self, job: int, now: int) -> bool:
        """Record a start, after which the job is not cancelled any more. Return whether `next_time` has changed."""
        before = self.next_time
        if self._states[job] != "started":
            self._states[job] = "started"
            self._meet(job, now, "after")
        return self.next_time != before

    def on_end(self, job: int, now: int) -> None:
        """Record that a job has run to its end."""
        self._remove(job)
        self._meet(job, now, "afterok", "afterany")

    def pop_changes(self, now: int) -> GateChanges:
        """Return what is due now."""
        changes, states = GateChanges([], []), self._states
        while self._timers and self._timers[0][0] <= now:
            _, action, job = heappop(self._timers)
            if action == "meet":
                self._lacking[job] -= 1
            elif action == "release" and job in states:
                states[job] = "dependent"
            elif action == "cancel" and states.get(job, "started") != "started":
                changes.cancelled.append(job)
                self._remove(job)
                self._abandon(job, now)
            if states.get(job) == "dependent" and self._lacking[job] <= 0:
                array = self._jobs[job].details.array
                states[job], self._changed_arrays[array] = "throttled", None
                self._throttled[array].append(job)
        for array in self._changed_arrays:
            ready = self._throttled[array]
            while ready and not (array and 0 < self._jobs[ready[0]].details.throttle <= self._active[array]):
                if (job := ready.popleft()) in states:
                    states[job] = "eligible"
                    self._active[array] += 1
                    changes.eligible.append(job)
        self._changed_arrays.clear()
        changes.eligible.sort()
        return changes

    def _remove(self, job: int) -> None:
        if self._states.pop(job) in ("eligible", "started"):
            array = self._jobs[job].details.array
            self._active[array] -= 1
            self._changed_arrays[array] = None

    def _meet(self, job: int, now: int, *kinds: str) -> None:
        for key in [(name, kind) for name in names_of(self._jobs[job]) for kind in kinds]:
            if key in self._dependents:
                self._unmet[key] -= 1
                for other, need in () if self._unmet[key] else self._dependents.pop(key):
                    heappush(self._timers, (now + need.delay, "meet", other))

    def _abandon(self, job: int, now: int) -> None:
        """Handle the dependents of a job that will never run."""
        self._meet(job, now, "after", "afterany")
        for name in names_of(self._jobs[job]):
            for other, _ in self._dependents.pop((name, "afterok"), ()):
                self._spare[other] -= 1
                if self._spare[other] < 0:
                    heappush(self._timers, (now, "cancel", other))
