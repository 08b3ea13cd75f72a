"""Event loop that simulates jobs on one pool of resources, which is a cluster with a single node.

A queue from a file runs in a separate process, and a message for each turn would cost more than the turn. So this loop
runs in the queue's process, receives the arrivals and run times in advance, and returns the decisions of many turns at
once. It returns early after a turn with preemptions, since only the workload player can compute their cost. The next
call finishes that turn.
"""

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from heapq import heapify, heappop, heappush
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Ints, read_only
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.queues.job_placer import (
    JobPlacer,
    JobState,
    RunFacts,
    TaskDemand,
    TurnUpdate,
    Units,
    spare_victims,
)
from swarmlab.plugin_host.queues.pool_nodes import PoolNodeTable

#: Type of `QueueRunner.run_turn`: runs one turn of a queue, and returns the time of its next timer, if any.
TurnFunction = Callable[[TurnUpdate, JobPlacer, Mapping[str, Any]], int | None]
#: Wall-clock time after which `PoolLoop.advance` starts no further turn, so that the timeout of a single turn can apply
#: to the whole call.
TIME_SLICE = 20 * api.MILLISECOND
#: Timers at or after this instant, in the year 2116, are dropped, so that times fit in 64 bits.
NEVER = api.Instant(2**62)


class PoolRequest(api.Value, frozen=True, kw_only=True):
    """Input of a call of `PoolLoop.advance`."""

    total: Units
    #: Table with the pool's single node, as it is without tasks at the start of the run.
    node: NodeTable
    facts: RunFacts
    #: Time up to which events may be processed. This request and the earlier ones contain all arrivals until then.
    until: api.Instant
    #: (job, its actual run time in nanoseconds) of each new job, in order of arrival.
    arrivals: Sequence[tuple[JobState, int]] = ()
    #: (name, new requested time, remaining run time) of each job that the last turn preempted.
    victims: Sequence[tuple[str, api.Duration | None, int]] = ()
    #: Number of turns in a row without a running job after which timers are dropped; None: no limit.
    most_idle: int | None = None


class PoolDecisions(api.Value, frozen=True, kw_only=True):
    """Result of a call of `PoolLoop.advance`."""

    #: (time, preempted jobs, started jobs, wall-clock nanoseconds) of each turn that has changed something.
    turns: list[tuple[api.Instant, list[str], list[str], int]]
    #: Time of the last event that was handled.
    now: api.Instant
    #: Whether all events up to `PoolRequest.until` have been processed.
    is_done: bool
    #: Whether the queue has a timer that has not fired yet.
    has_timer: bool
    #: (text, is_unmodelled) of each call of `Turn.note` since the last result.
    notes: Sequence[tuple[str, bool]] = ()


class PoolLoop(JobPlacer):
    """Runs a queue's turns on one pool of resources, in place of the scheduler. A job fits if its totals are free.

    Args:
        run_turn: Runs one turn of the queue.
        clock: Returns the wall-clock time in nanoseconds. No decision depends on it.
        needs_room: Skip the turns in which no waiting job fits in the free CPUs.
    """

    def __init__(self, run_turn: TurnFunction, clock: Callable[[], int], *, needs_room: bool = False) -> None:
        self._run_turn, self._clock, self._needs_room = run_turn, clock, needs_room
        #: The nano-CPUs that each waiting job needs, ascending.
        self._waiting: list[int] = []
        self._now = api.Instant(0)
        self._timer: int = NEVER
        self._idle_turns = self._arrived = 0
        #: Total resources of the running jobs, including the decisions of the current turn.
        self._used: Units = (0, 0, 0)
        self._total: Units = (0, 0, 0)
        self._arrivals: deque[tuple[JobState, int]] = deque()
        #: {name: (job, its index in arrival order, its remaining run time as of its next or current start)}
        self._jobs: dict[str, tuple[JobState, int, int]] = {}
        #: {name: (end time, index in arrival order, name)} of the running jobs, and a heap of the same tuples.
        self._running: dict[str, tuple[int, int, str]] = {}
        self._ends: list[tuple[int, int, str]] = []
        #: {name: state} of the changed jobs, to send with the next turn. Starts are omitted, since the queue made them.
        self._changes: dict[str, JobState] = {}
        #: Names of the jobs that the current turn has started and preempted, as ordered sets.
        self._starts: dict[str, None] = {}
        self._victims: dict[str, None] = {}
        #: Whether jobs may be elastic, and {job: the size that the current turn has given it}.
        self._has_sizes = False
        self.sizes: dict[str, int] = {}

    def advance(self, request: PoolRequest, options: Mapping[str, Any]) -> PoolDecisions:
        """Handle events until `request.until`, a turn with preemptions, or the end of `TIME_SLICE`."""
        self._total = total = request.total
        self._request, self._notes = request, list[tuple[str, bool]]()
        arrivals, ends, jobs, clock = self._arrivals, self._ends, self._jobs, self._clock
        waiting, needs_room = self._waiting, self._needs_room
        arrivals.extend(request.arrivals)
        self._requeue(request.victims)
        turns: list[tuple[api.Instant, list[str], list[str], int]] = []
        began = clock()
        pause, until, most_idle = began + TIME_SLICE, min(request.until, NEVER - 1), request.most_idle
        while True:
            if most_idle is not None and self._idle_turns >= most_idle:
                self._timer = NEVER
            next_event = self._timer
            if ends and ends[0][0] < next_event:
                next_event = ends[0][0]
            if arrivals and arrivals[0][0].arrived < next_event:
                next_event = arrivals[0][0].arrived
            if next_event > until or began > pause:
                break
            now = self._now = api.Instant(next_event)
            if most_idle is not None:
                self._idle_turns = 0 if ends else self._idle_turns + 1
            while ends and ends[0][0] == now:
                self._end(heappop(ends)[2])
            while arrivals and arrivals[0][0].arrived == now:
                state, lifetime = arrivals.popleft()
                self._changes[state.name] = state
                jobs[state.name] = state, self._arrived, lifetime
                self._arrived += 1
                insort(waiting, state.units[0])
            self._timer = NEVER
            is_idle = not waiting or (needs_room and waiting[0] > total[0] - self._used[0])
            if is_idle and not (self._has_sizes and self._has_elastic_job()):
                continue
            used, changes, self._changes = self._used, self._changes, {}
            free = total[0] - used[0], total[1] - used[1], total[2] - used[2]
            began = clock()
            timer = self._run_turn(
                TurnUpdate(now=now, total=total, free=free, jobs=(*changes.values(),)), self, options
            )
            if timer is not None and now < timer < NEVER:
                self._timer = timer
            if self._starts or self._victims or self.sizes:
                self._idle_turns = 0 if self._starts else self._idle_turns
                turns.append((now, [*self._victims], [*self._starts], clock() - began))
                if self._victims or self._has_sizes:
                    break
                self._commit_starts()
        is_done = next_event > until
        return PoolDecisions(
            turns=turns, now=self._now, is_done=is_done, has_timer=self._timer != NEVER, notes=self._notes
        )

    def _has_elastic_job(self) -> bool:
        return any(state.size_limits for state, _, _ in self._jobs.values())

    def _end(self, name: str) -> None:
        state, _, lifetime = self._jobs.pop(name)
        del self._running[name]
        used, units = self._used, state.units
        self._used = used[0] - units[0], used[1] - units[1], used[2] - units[2]
        self._changes.pop(name, None)  # Insert the entry anew, so that jobs are listed in the order of their ends.
        self._changes[name] = replace(state, ran=state.ran + lifetime, has_ended=True)

    def _commit_starts(self) -> None:
        for name in self._starts:
            state, place, lifetime = self._jobs[name]
            end = self._running[name] = self._now + lifetime, place, name
            heappush(self._ends, end)
            del self._waiting[bisect_left(self._waiting, state.units[0])]
            if name in self._changes:
                self._changes[name] = replace(state, started=self._now)
        self._starts.clear()

    def _requeue(self, victims: Sequence[tuple[str, api.Duration | None, int]]) -> None:
        """Finish the turn that preempted these jobs: requeue them with their new times, and commit its starts."""
        if not victims:
            return
        for name, requested, remaining in victims:
            state, place, lifetime = self._jobs[name]
            ran = state.ran + lifetime - (self._running.pop(name)[0] - self._now)
            self._changes[name] = state = replace(state, requested=requested, ran=ran)
            self._jobs[name] = state, place, remaining
            insort(self._waiting, state.units[0])
        self._ends[:] = self._running.values()
        heapify(self._ends)
        self._victims.clear()
        self._commit_starts()

    def find_victims(self, job: str, candidates: list[str]) -> list[str] | None:
        self._check(job, candidates)
        sizes = range(len(candidates) + 1)
        needed = next((size for size in sizes if self._used_after(job, candidates[:size])), None)
        if needed is None:
            return None
        return spare_victims(candidates[:needed], lambda victims: self._used_after(job, victims) is not None)

    def start(self, job: str, victims: list[str]) -> bool:
        if victims or job in self._running or job in self._starts or job not in self._jobs:
            self._check(job, victims)
        used = self._used_after(job, victims)
        if used is None:
            return False
        for victim in victims:
            self.preempt(victim)
        self._used, self._starts[job] = used, None
        return True

    def preempt(self, job: str) -> None:
        self._check(None, [job])
        used, units = self._used, self._jobs[job][0].units
        self._used = used[0] - units[0], used[1] - units[1], used[2] - units[2]
        if job in self._starts:
            del self._starts[job]
        else:
            self._victims[job] = None

    def run_facts(self) -> RunFacts:
        return self._request.facts

    def add_note(self, text: str, is_unmodelled: bool) -> None:
        self._notes.append((text, is_unmodelled))

    def node_table(self) -> NodeTable:
        tasks = self._count_tasks()
        return PoolNodeTable(self._request.node, api.between(self._request.facts.start, self._now), self._used, tasks)

    def _count_tasks(self) -> int:
        return len(self._running) - len(self._victims) + len(self._starts)

    def free_units(self) -> tuple[int, Ints]:
        return 0, np.subtract(self._total, self._used).reshape(3, 1)

    def held_units(self, jobs: list[str]) -> list[Ints]:
        return [np.array([(0, *self._jobs[job][0].units)]) for job in jobs]

    def demands(self, job: str) -> list[TaskDemand]:
        return [TaskDemand(1, self._jobs[job][0].units, 1, read_only(np.ones(1, np.bool_)))]

    def limit_nodes(self, job: str, mask: Flags | None) -> None:
        """Do nothing: a pool has one node, which every non-empty mask includes."""

    def _used_after(self, job: str, victims: Sequence[str]) -> Units | None:
        """Return the total used resources if the job starts and the victims stop; None if they exceed the capacity."""
        (cpus, memory, gpus), units, total = self._used, self._jobs[job][0].units, self._total
        cpus, memory, gpus = cpus + units[0], memory + units[1], gpus + units[2]
        for victim in victims:
            units = self._jobs[victim][0].units
            cpus, memory, gpus = cpus - units[0], memory - units[1], gpus - units[2]
        return (cpus, memory, gpus) if cpus <= total[0] and memory <= total[1] and gpus <= total[2] else None

    def _check(self, waiting: str | None, running: Sequence[str]) -> None:
        if waiting is not None and (waiting not in self._jobs or self._runs(waiting)):
            raise InvalidResult(f"starts the job {waiting!r}, wanted: one that waits")
        if len(set(running)) < len(running) or not all(map(self._runs, running)):
            raise InvalidResult(f"preempts the jobs {running!r}, wanted: different ones that run")

    def _runs(self, job: str) -> bool:
        return job in self._starts or (job in self._running and job not in self._victims)
