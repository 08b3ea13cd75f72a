"""Job queue: gives a queue plugin its turns, has the strategies place the jobs that it starts, and carries it out."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.manager.scheduler.demand import occupies_node, to_group
from swarmlab.manager.scheduler.gangs import plan_with_gangs
from swarmlab.manager.scheduler.job_index import GPU, JobIndex
from swarmlab.manager.scheduler.round import SchedulingRound
from swarmlab.manager.scheduler.view import SchedulerView
from swarmlab.plugin import Group, Host, NodeTable, Plan, StrategyPlan
from swarmlab.plugin.jobs import JobPlacer, TurnUpdate, Units
from swarmlab.plugin.validation import InvalidResult

#: Timers after this instant, in the year 2116, are dropped: times have 64 bits.
_LATEST = 2**62


class JobPlan(NamedTuple):
    """Placements of all tasks of a job."""

    #: One for each of `JobIndex.batches`.
    groups: Sequence[Group]
    parts: Sequence[StrategyPlan]

    @property
    def plan(self) -> Plan:
        """The placements of all parts."""
        return Plan(tuple(placement for part in self.parts for placement in part.plan.placements))


class TurnDraft(JobPlacer):
    """Decisions of one turn, on a what-if branch. No request can overbook a node or start a part of a job."""

    def __init__(self, view: SchedulerView, host: Host, index: JobIndex) -> None:
        self._before = self._view = view
        self._host, self._index = host, index
        #: {job: its plan}, and the jobs that ran before the turn and must stop, as an ordered set.
        self.starts: dict[str, JobPlan] = {}
        self.victims: dict[str, None] = {}

    def find_victims(self, job: str, candidates: list[str]) -> list[str] | None:
        self._check(job, candidates)
        sizes = range(len(candidates) + 1)
        needed = next((size for size in sizes if self._plan(job, self._without(candidates[:size]))), None)
        if needed is None:
            return None
        victims = candidates[:needed]
        for spared in reversed(victims[:-1]):
            others = [victim for victim in victims if victim != spared]
            if self._plan(job, self._without(others)):
                victims = others
        return victims

    def start(self, job: str, victims: list[str]) -> bool:
        self._check(job, victims)
        view = self._without(victims)
        found = self._plan(job, view)
        if found is not None:
            self._stop(victims)
            self.starts[job], self._view = found, view.after(found.plan)
        return found is not None

    def preempt(self, job: str) -> None:
        self._check(None, [job])
        self._view = self._without([job])
        self._stop([job])

    def _check(self, waiting: str | None, running: Sequence[str]) -> None:
        if waiting is not None and (waiting not in self._index.states or self._runs(waiting)):
            raise InvalidResult(f"starts the job {waiting!r}, wanted: one that waits")
        if len(set(running)) < len(running) or not all(map(self._runs, running)):
            raise InvalidResult(f"preempts the jobs {running!r}, wanted: different ones that run")

    def _runs(self, job: str) -> bool:
        state = self._index.states.get(job)
        return job in self.starts or (state is not None and state.started is not None and job not in self.victims)

    def _stop(self, jobs: Sequence[str]) -> None:
        for job in jobs:
            if self.starts.pop(job, None) is None:
                self.victims[job] = None

    def _without(self, jobs: Collection[str]) -> SchedulerView:
        """Return the branch on which these running jobs have stopped."""
        if not jobs:
            return self._view
        if not any(job in self.starts for job in jobs):
            return self._view.without_tasks(self._tasks_on_nodes(jobs))
        # The tasks of a start in this turn are not stored, so the branch is built again without that start.
        stopped = [*self.victims, *(job for job in jobs if job not in self.starts)]
        view = self._before.without_tasks(self._tasks_on_nodes(stopped))
        for job, found in self.starts.items():
            view = view if job in jobs else view.after(found.plan)
        return view

    def _tasks_on_nodes(self, jobs: Collection[str]) -> list[api.TaskId]:
        return [task.id for job in jobs for task in self._index.tasks[job].values() if occupies_node(task)]

    def _plan(self, job: str, view: SchedulerView) -> JobPlan | None:
        """Return the strategies' plan for a job; None unless it has all tasks."""
        groups = _register_groups(job, self._index, view)
        found = JobPlan(groups, plan_with_gangs(groups, view, self._host).parts)
        return found if found.plan.placements else None


class JobQueue:
    """Decides about the jobs in each scheduling round, if the host has a queue.

    Victims release their room only when they have stopped. So after a turn with preemptions, its starts are held, and
    nothing else is placed, until the victims wait again.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self.index = JobIndex()
        #: Time of the timer that the last turn has set.
        self.next_turn: api.Instant | None = None
        self._held: dict[str, JobPlan] = {}
        #: (job, task) of the victims that have not stopped.
        self._stopping: list[tuple[str, api.TaskId]] = []

    def finish_turn(self, scheduling_round: SchedulingRound) -> bool:
        """Start the held jobs if their victims have stopped. Return whether the round belongs to the last turn."""
        if not self._stopping:
            return False
        self._stopping = [(job, task) for job, task in self._stopping if task in self.index.tasks.get(job, ())]
        if not self._stopping:
            for job, found in self._held.items():
                self._start_held(job, found, scheduling_round)
            self._held = {}
        return True

    def run_turn(self, scheduling_round: SchedulingRound) -> None:
        """Give the queue a turn if a job waits, and add its decisions to the round."""
        self.next_turn = None
        if not self.index.pending:
            return
        view = scheduling_round.view
        draft = TurnDraft(view, self._host, self.index)
        total, free = _sum_resources(view.nodes)
        update = TurnUpdate(now=view.now, total=total, free=free, jobs=self.index.pop_changes())
        timer = self._host.schedule(update, draft)
        self.next_turn = api.Instant(timer) if timer is not None and view.now < timer < _LATEST else None
        for job in draft.victims:
            scheduling_round.preempt_job(job, self.index.tasks[job].values())
            self._stopping += [(job, task) for task in self.index.tasks[job]]
        if draft.victims:
            self._held = draft.starts
            return
        for job, found in draft.starts.items():
            scheduling_round.assign_job(found.parts, found.groups, self.index.batches(job))

    def _start_held(self, job: str, found: JobPlan, scheduling_round: SchedulingRound) -> None:
        """Carry out a plan for the present tasks of the job. If it no longer fits, the job waits on."""
        view = scheduling_round.view
        groups = _register_groups(job, self.index, view) if job in self.index.states else []
        if [group.count for group in groups] == [group.count for group in found.groups]:
            ids = {old.id: new.id for old, new in zip(found.groups, groups, strict=True)}
            renamed = [
                part._replace(plan=Plan(tuple(replace(one, group=ids[one.group]) for one in part.plan.placements)))
                for part in found.parts
            ]
            if view.why_infeasible(JobPlan(groups, renamed).plan) is None:
                scheduling_round.assign_job(renamed, groups, self.index.batches(job))
                return
        self.index.repeat(job)


def _register_groups(job: str, index: JobIndex, view: SchedulerView) -> list[Group]:
    return [view.register_group(to_group(one.id, one.tasks[0], None, len(one.tasks))) for one in index.batches(job)]


def _sum_resources(nodes: NodeTable) -> tuple[Units, Units]:
    """Return the total and the free units of the nodes that accept tasks."""
    gpus = np.zeros((2, len(nodes)), np.int64)
    if GPU in nodes.generic_kinds:
        gpus += 1000 * np.array([nodes.generic_total(GPU), nodes.generic_free(GPU)])
    if GPU in nodes.device_families:
        gpus += np.array([nodes.family_total(GPU), nodes.devices_free(GPU).clip(0).sum(axis=0)])
    columns = np.array([nodes.cpu_total, nodes.memory_total, gpus[0], nodes.cpu_free, nodes.memory_free, gpus[1]])
    sums = (np.maximum(columns, 0) @ nodes.ready).tolist()
    return tuple(sums[:3]), tuple(sums[3:])
