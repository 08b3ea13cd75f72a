"""Draft of a turn: has the strategies place the jobs that a queue starts, on a what-if branch.

**The problem.** A queue plugin needs the result of each start at once, but it may then stop the same job again, or
fail. The plugin is user code, so any request may be invalid.

**The idea.** A start or a preemption changes only `view`, a branch, and two dictionaries. `JobQueue` turns these into
changes of the store after the turn. Plans that are sure to fail are skipped; see `rules/room.py`.

| in `starts` | in `victims` | the job |
|---|---|---|
| no | no | waits or runs, as before the turn |
| yes | no | starts, or has a reservation from an earlier turn |
| no | yes | stops, and waits again |
| yes | yes | stops and starts again, as for a resize |
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import Flags, Ints, NodeTable, Refusals, Reservation
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.hooks.shortcuts import PlanShortcuts
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.queues.job_placer import (
    ClusterPlacer,
    JobAttempts,
    RunFacts,
    TaskDemand,
    TurnReport,
    check_resize,
    spare_victims,
)
from swarmlab.scheduling.facts.job_labels import preemption_times
from swarmlab.scheduling.scheduler.columns.demand import occupies_node, reservation_of
from swarmlab.scheduling.scheduler.queue.job_index import JobIndex
from swarmlab.scheduling.scheduler.queue.job_plans import (
    JobPlan,
    can_start,
    register_groups,
    reserved_nodes,
    tasks_on_nodes,
)
from swarmlab.scheduling.scheduler.queue.node_units import free_units, to_held_units, to_node_units
from swarmlab.scheduling.scheduler.rounds.gangs import plan_with_gangs
from swarmlab.scheduling.scheduler.rules.filters import allowed_nodes, suitable_nodes
from swarmlab.scheduling.scheduler.rules.room import ShapeRefusals, must_displace
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: The sliding window of the preemption budgets, and how often one job may be preempted within it.
BUDGET_WINDOW = api.Duration(10 * api.MINUTE)
MAX_JOB_PREEMPTIONS = 5
#: Size limit of the cache of what-if branches in which some running jobs have stopped.
_MAX_BRANCHES = 64


class TurnDraft(ClusterPlacer):
    """The tentative decisions of one queue turn. No request can overbook a node, split a job or exceed a budget.

    Args:
        view: The cluster after the victims of earlier turns have stopped.
        host: Strategies and plugins.
        index: The jobs.
        held: Plans of the jobs that wait for those victims to stop. The queue sees these jobs as running.
        budget: Number of jobs that may be preempted in `BUDGET_WINDOW`; None: no limit.
    """

    def __init__(
        self, view: SchedulerView, host: Host, index: JobIndex, held: Mapping[str, JobPlan], budget: int | None
    ) -> None:
        self._before = self.view = view
        self._host, self._index, self._held, self._budget = host, index, held, budget
        #: {started job: its plan}, including the jobs with a reservation from an earlier turn.
        self.starts = dict(held)
        for job_plan in held.values():
            self.view = self.view.after(job_plan.plan)
        #: {job that ran before the turn and must stop: the job that takes its capacity, or ""}
        self.victims: dict[str, str] = {}
        #: Jobs that could not preempt others because of the budgets; "" stands for a preemption on behalf of no job.
        self.over_budget: set[str] = set()
        #: {elastic job: the size that this turn has given it}, and the running jobs that were stopped to be resized.
        self.sizes: dict[str, int] = {}
        self.resized: set[str] = set()
        #: For `cancel_resize`: the job of the last `begin_resize`, and the earlier size, starts, victims and view.
        self._before_resize: tuple[str, int, dict[str, JobPlan], dict[str, str], SchedulerView] | None = None
        self.last_report: TurnReport | None = None
        self.attempts: JobAttempts | None = None
        #: {(service, reserved job): result} for the starts without victims that have failed since the last change. All
        #: jobs of a service are equal and there may be thousands, so the others are not tried.
        self._refused: dict[tuple[api.ServiceId, str], bool | None] = {}
        self._shortcuts = host.shortcuts
        self._has_refused_shape = False
        #: Whether planning has failed for a job that may have enough free resources.
        self.has_failed_plan = False
        #: {job: whether affinity terms apply to it}
        self._has_terms: dict[str, bool] = {}
        #: Caches until the next start or stop: {set of jobs: the branch on which they have stopped}, and {branch
        #: number: the shapes that do not fit on it}.
        self._branches: dict[frozenset[str], SchedulerView] = {}
        self._refusals: dict[int, ShapeRefusals] = {}
        #: {job: a refusal of the nodes that the queue did not select for it}
        self._closed: dict[str, Refusals] = {}

    def find_victims(self, job: str, candidates: list[str]) -> list[str] | None:
        self._check(job, candidates)
        allowed = [other for other in candidates if self._is_in_budget([other])]
        needed = self._count_needed(job, allowed, 0)
        if needed is not None:
            victims = spare_victims(allowed[:needed], lambda others: self._fits(job, self._without(others)))
            if self._is_in_budget(victims):
                return victims
        if needed is not None or len(allowed) < len(candidates):
            self.over_budget.add(job)
        return None

    def start(self, job: str, victims: list[str]) -> bool:
        return bool(self.start_beside(job, victims, "", []))

    def start_beside(self, job: str, victims: list[str], reserved: str, ending: list[str]) -> bool | None:
        self._check_start(job, victims)
        self._has_refused_shape = self._lacks_room(job, self._without(victims))
        if self._has_refused_shape:
            return False
        self._check(reserved or None, ending)
        service = next(iter(self._index.tasks[job].values())).service_id
        if not service or victims or self._closed or not can_start(self._index.tasks[job].values()):
            return self._try_start(job, victims, reserved, ending)
        if (service, reserved) not in self._refused:
            if (result := self._try_start(job, victims, reserved, ending)) is True:
                return True
            self._refused[service, reserved] = result
        return self._refused[service, reserved]

    def _try_start(self, job: str, victims: list[str], reserved: str, ending: list[str]) -> bool | None:
        view = self._without(victims)
        later = self._without(dict.fromkeys((*victims, *ending)) if victims else ending) if reserved else view
        self._has_refused_shape = self._must_displace(job, view, reserved, later)
        if self._has_refused_shape:
            return None
        job_plan = self._plan(job, view)
        if job_plan is None:
            return False
        if reserved and not self._fits(reserved, later.after(job_plan.plan)) and (room := self._plan(reserved, later)):
            # The strategy may have taken the reserved job's nodes although others are free, so retry without them.
            with view.refusing(reserved_nodes({reserved: room}, view)) as elsewhere:
                job_plan = self._plan(job, elsewhere)
            if job_plan is None or not self._fits(reserved, later.after(job_plan.plan)):
                return None
        self._stop(victims, job)
        self.starts[job], self.view = job_plan, view.after(job_plan.plan)
        return True

    def count_ends(self, job: str, running: list[str], least: int) -> int | None:
        self._check(job, running)
        return self._count_needed(job, running, min(max(least, 0), len(running)))

    def has_refused_shape(self) -> bool:
        return self._has_refused_shape

    def may_preempt(self, job: str) -> bool:
        is_allowed = self._is_in_budget([job])
        if not is_allowed:
            self.over_budget.add("")
        return is_allowed

    def preempt(self, job: str) -> None:
        self._check_start(None, [job])
        self.view = self._without([job])
        self._stop([job], "")

    def speed(self, job: str, size: int) -> float:
        model = self._index.size_model
        return super().speed(job, size) if model is None else model.speed(job, size)

    def begin_resize(self, job: str, size: int) -> int:
        check_resize(job, self._index.states.get(job), size)
        self._before_resize = job, self._index.groups[job][0].count, self.starts.copy(), self.victims.copy(), self.view
        if self._runs(job):
            if self._started_before_turn(job):
                self.resized.add(job)
            self.preempt(job)
        self.sizes[job] = size
        return self._index.plan_at_size(job, size)

    def cancel_resize(self) -> None:
        if self._before_resize is None:
            super().cancel_resize()
            return
        job, size, self.starts, self.victims, self.view = self._before_resize
        self.sizes[job] = size
        self._index.plan_at_size(job, size)
        self.resized.intersection_update(self.victims)
        self._stop([], "")

    def report(self, report: TurnReport) -> None:
        self.last_report = report

    def report_attempts(self, attempts: JobAttempts) -> None:
        self.attempts = attempts

    def boot_ends(self) -> Ints:
        return self._index.boot_ends() if self._index.boot_ends else np.zeros(len(self.view.nodes), np.int64)

    def run_facts(self) -> RunFacts:
        return self._host.run_facts

    def add_note(self, text: str, is_unmodelled: bool) -> None:
        self._host.add_note(text, is_unmodelled)

    def node_table(self) -> NodeTable:
        return self.view.nodes

    def free_units(self) -> tuple[int, Ints]:
        table = self.view.table
        return table.base.cached("version of the nodes", lambda: self.view.version), free_units(table)

    def held_units(self, jobs: list[str]) -> list[Ints]:
        if len(set(jobs)) < len(jobs) or not all(job in self._index.states for job in jobs):
            raise InvalidResult(f"reads the nodes of the jobs {jobs!r:.200}, wanted: different ones of the queue")
        return [to_held_units(self._locate_tasks(job), self.view.table) for job in jobs]

    def demands(self, job: str) -> list[TaskDemand]:
        if job not in self._index.states:
            raise InvalidResult(f"reads the needs of job {job!r:.200}, wanted: one that waits or runs")
        groups, table = register_groups(job, self._index, self.view), self.view.table
        limits = self._index.states[job].size_limits
        tasks = limits.most if limits else sum(group.count for group in groups)
        return [
            TaskDemand(
                group.count,
                to_node_units(group.reservation, table),
                min(group.max_replicas or tasks, tasks),
                allowed_nodes(group, table),
                suitable_nodes(group, table) if self._index.boot_ends else None,
            )
            for group in groups
        ]

    def limit_nodes(self, job: str, mask: Flags | None) -> None:
        if mask is not None and (mask.dtype != np.bool_ or mask.shape != (len(self.view.nodes),)):
            raise InvalidResult(f"chooses nodes with {mask.shape} of {mask.dtype}, wanted: a boolean for each node")
        self._closed = {} if mask is None else {job: Refusals(~mask, "not chosen by the queue", plugin="queue")}

    def _locate_tasks(self, job: str) -> Iterable[tuple[int, Reservation]]:
        """Return the index of the node, and the reservation, of each task of a running job."""
        places = self._before.table.base.node_rows.index
        if job in self.starts:
            reservations = [group.reservation for group in self.starts[job].groups for _ in range(group.count)]
            return zip([places[node] for node in self.starts[job].nodes(self._before)], reservations, strict=True)
        tasks = [task for task in self._index.tasks[job].values() if task.node_id in places and occupies_node(task)]
        return [(places[task.node_id], reservation_of(task.spec)) for task in tasks]

    def _check(self, waiting: str | None, running: Sequence[str]) -> None:
        if waiting is not None and (waiting not in self._index.states or self._runs(waiting)):
            raise InvalidResult(f"starts the job {waiting!r}, wanted: one that waits")
        if not running:
            return
        jobs = set(running)
        not_stored = (jobs - self._index.running) | jobs.intersection(self.victims)
        if len(jobs) < len(running) or not_stored.difference(self.starts):
            raise InvalidResult(f"preempts the jobs {running!r}, wanted: different ones that run")

    def _check_start(self, job: str | None, victims: Sequence[str]) -> None:
        self._check(job, victims)
        if victims and not self._is_in_budget(victims):
            raise InvalidResult(f"preempts the jobs {victims!r}, wanted: no more than the budgets allow")

    def _runs(self, job: str) -> bool:
        return job in self.starts or (job in self._index.running and job not in self.victims)

    def _started_before_turn(self, job: str) -> bool:
        """Return whether a running job was started in an earlier turn, not in this draft."""
        return self.starts.get(job) is self._held.get(job)

    def _is_in_budget(self, jobs: Sequence[str]) -> bool:
        stored = [job for job in jobs if self._started_before_turn(job)]
        if self._budget is None or not stored:
            return True
        used = len(self._index.preemptions) + len(self.victims)
        return used + len(stored) <= self._budget and all(
            self._count_preemptions(job) < MAX_JOB_PREEMPTIONS for job in stored
        )

    def _count_preemptions(self, job: str) -> int:
        times = {at for task in self._index.tasks[job].values() for at in preemption_times(task)}
        return sum(at > self._before.now - BUDGET_WINDOW for at in times)

    def _count_needed(self, job: str, running: Sequence[str], least: int) -> int | None:
        """Return how many jobs from the front of `running` must end before `job` fits, at least `least`.

        Return None if the job does not fit even after all have ended.
        """
        with_room = self._count_for_room(job, running, least)
        if with_room > len(running):
            return None
        if self._needs_only_room(job):
            return with_room

        def fits(count: int) -> bool:
            return count >= with_room and self._plan(job, self._without(running[:count])) is not None

        if fits(least):
            return least
        count = bisect_left(range(len(running) + 1), True, least + 1, key=fits)
        return count if count <= len(running) else None

    def _count_for_room(self, job: str, running: Sequence[str], least: int) -> int:
        """Return a lower bound of how many jobs from the front of `running` must end before `job` fits.

        It checks only capacity, and calls no strategy. If all jobs are not enough, the result is `len(running) + 1`.
        """

        def has_room(count: int) -> bool:
            return not self._lacks_room(job, self._without(running[:count]))

        low, high, index = least, len(running) + 1, self._index
        guess = running.index(index.last_needed) if index.last_needed in running[least:] else least
        for count in (guess, guess + 1):
            if low <= count < high:
                low, high = (low, count) if has_room(count) else (count + 1, high)
        count = bisect_left(range(high), True, low, key=has_room)
        index.last_needed = running[count - 1] if least < count <= len(running) else ""
        return count

    def _stop(self, jobs: Sequence[str], by: str) -> None:
        self._refused.clear()
        self._branches.clear()
        self._refusals.clear()
        for job in jobs:
            if self._started_before_turn(job):
                self.victims[job] = by
            self.starts.pop(job, None)

    def _without(self, jobs: Collection[str]) -> SchedulerView:
        """Return the branch on which these running jobs have stopped."""
        if not jobs:
            return self.view
        wanted = frozenset(jobs)
        if wanted in self._branches:
            return self._branches[wanted]
        nearest = max((stopped for stopped in self._branches if stopped < wanted), key=len, default=frozenset[str]())
        others = [job for job in jobs if job not in nearest]
        if self.starts.keys().isdisjoint(others):
            view = self._branches.get(nearest, self.view).without_tasks(self._tasks_of(others))
        else:
            # A job started in this turn is not on its nodes in the store, so rebuild the branch without its start.
            view = self._before.without_tasks(self._tasks_of(dict.fromkeys((*self.victims, *jobs))))
            for job, job_plan in self.starts.items():
                view = view if job in wanted else view.after(job_plan.plan)
        if len(self._branches) >= _MAX_BRANCHES:
            self._branches.clear()
            self._refusals.clear()
        self._branches[wanted] = view
        return view

    def _tasks_of(self, jobs: Iterable[str]) -> list[api.TaskId]:
        return tasks_on_nodes([task for job in jobs for task in self._index.tasks[job].values()], self._before)

    def _lacks_room(self, job: str, view: SchedulerView) -> bool:
        """Return whether the job is known not to fit, so that the call of the strategy can be skipped."""
        shape = self._index.shapes.get(job)
        if shape is None or self._shortcuts is None:
            return False
        return self._refusals_on(view, self._shortcuts)[shape]

    def _refusals_on(self, view: SchedulerView, shortcuts: PlanShortcuts) -> ShapeRefusals:
        if view.branch not in self._refusals:
            self._refusals[view.branch] = ShapeRefusals(view.table, is_stateless=shortcuts.is_stateless)
        return self._refusals[view.branch]

    def _must_displace(self, job: str, view: SchedulerView, reserved: str, later: SchedulerView) -> bool:
        """Return whether every placement of the job is known to take capacity that `reserved` needs on `later`."""
        shape, other = self._index.shapes.get(job), self._index.shapes.get(reserved)
        if shape is None or other is None or self._shortcuts is None or not self._shortcuts.is_stateless:
            return False
        now, then = self._refusals_on(view, self._shortcuts), self._refusals_on(later, self._shortcuts)
        return must_displace(shape, now, other, then) and self._fits(reserved, later)

    def _needs_only_room(self, job: str) -> bool:
        """Return whether free capacity alone guarantees that the job is placed, so no strategy call is needed."""
        shape, shortcuts = self._index.shapes.get(job), self._shortcuts
        if shape is None or shortcuts is None or shortcuts.has_filters or len(shape.groups) > 1:
            return False
        if not (shortcuts.is_stateless and shortcuts.places_in_order) or job in self._closed:
            return False
        if job not in self._has_terms:
            self._has_terms[job] = bool(self.view.binding_terms(self._index.groups[job][0]))
        return not self._has_terms[job]

    def _fits(self, job: str, view: SchedulerView) -> bool:
        """Return whether the strategies would place the job."""
        return not self._lacks_room(job, view) and (self._needs_only_room(job) or self._plan(job, view) is not None)

    def _plan(self, job: str, view: SchedulerView) -> JobPlan | None:
        """Return the strategies' plan for a job; None unless all its tasks can be placed."""
        if self._lacks_room(job, view) or not can_start(self._index.tasks[job].values()):
            return None
        groups = register_groups(job, self._index, view)
        if job in self._closed:
            with view.refusing([self._closed[job]]) as narrowed:
                job_plan = JobPlan(groups, plan_with_gangs(groups, narrowed, self._host).parts)
        else:
            job_plan = JobPlan(groups, plan_with_gangs(groups, view, self._host).parts)
        if not (job_plan.plan.placements or self.has_failed_plan):
            self.has_failed_plan = all(map(view.needs_filters, groups))
        return job_plan if job_plan.plan.placements else None
