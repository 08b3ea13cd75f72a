"""Troubles of services over time, in the words of `swarmlab doctor`."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from swarmlab import api
from swarmlab.framework.store import Committed
from swarmlab.scheduling.facts.service_health import (
    CRASH_LOOP_WINDOW,
    FAILED_UPDATES,
    START_TIMEOUT,
    ServiceProblem,
    died_with_node,
    find_problems,
    place_of,
)
from swarmlab.serving.page.placement_history import FAILED, PlacementHistory, slot_label

#: After a change, a service is looked at again after this time for each of its tasks. One without a trouble is
#: not looked at before `SOON`.
PER_TASK = 2 * api.MILLISECOND
SOON = api.SECOND
#: So many tasks are looked at in one go, and then others have their turn for `PAUSE`.
TASKS = 500
PAUSE = api.Duration(api.SECOND // 4)
_NEVER = api.Instant(2**127)
#: The beginning of a problem's detail. The page counts the running tasks itself, at the time on its clock.
_RUNNING = re.compile(r"\d+ of (\d+) tasks running")
_ROLLED_BACK = FAILED_UPDATES[api.UpdateState.ROLLBACK_COMPLETED]


class ServiceTrouble(api.Value, frozen=True, kw_only=True):
    """What is wrong with a service from this time on."""

    at: float
    service: str
    #: Empty: nothing any more. Without the name of the service; after "N of M tasks running", if `wanted` is set.
    say: str = ""
    #: The number of tasks that should run.
    wanted: int | None = None
    #: Whether the service does less than it should.
    severe: bool = False
    #: The slots whose tasks fail.
    slots: tuple[str, ...] = ()
    #: How often its tasks have failed so far, except with their node.
    failures: int = 0
    #: Whether the trouble has ended because the service was removed.
    removed: bool = False


class TroubleTracker:
    """Looks at a service after its tasks have changed, and when time alone may begin or end a trouble.

    Args:
        history: The places of tasks, which has each commit before this does.
        now: Present time.
        is_live: Whether a trouble is also looked at only after `SOON`, so that it does not flicker on an open page.
    """

    def __init__(self, history: PlacementHistory, now: api.Instant, *, is_live: bool) -> None:
        self._history = history
        self._is_live = is_live
        #: {service: when to look at it}
        self._due: dict[api.ServiceId, api.Instant] = {}
        self._earliest = _NEVER
        #: {service with a trouble: its latest change}, if it has not been looked at since. Empty in a live cluster.
        self._changed_at: dict[api.ServiceId, api.Instant] = {}
        self._failures = Counter(task.service_id for task in history.view.tasks() if _has_crashed(task))
        #: When the next services may be looked at.
        self._next = now
        #: {service: its trouble}
        self.present: dict[api.ServiceId, ServiceTrouble] = {}
        # The first picture has all troubles, however many tasks there are.
        lost = self._lost_nodes()
        for service in history.view.services():
            self._update(service.id, now, lost)

    def add(self, committed: Committed, now: api.Instant) -> None:
        """Take over a commit."""
        changed: dict[api.ServiceId, None] = {}
        for change in committed.changes:
            match change.object:
                case api.Task() as task if task.service_id:
                    before = change.old.status.state if isinstance(change.old, api.Task) else api.TaskState.NEW
                    has_ended = before <= api.TaskState.RUNNING < task.status.state
                    if change.kind is not api.ChangeKind.REMOVED and _has_crashed(task):
                        self._failures[task.service_id] += before not in FAILED
                    if has_ended or task.service_id in self.present:
                        changed[task.service_id] = None
                    elif task.status.state < api.TaskState.RUNNING:
                        self._look(task.service_id, api.after(now, START_TIMEOUT))
                case api.Service() as service:
                    # Its update may have failed, or the service is gone.
                    self._look(service.id, now)
                    changed[service.id] = None
                case api.Node() as node if isinstance(change.old, api.Node) and change.old.status != node.status:
                    changed |= {task.service_id: None for task in committed.view.tasks_on(node.id) if task.service_id}
        for service_id in changed:
            self._look_soon(service_id, now)
            if service_id in self.present and not self._is_live:
                self._changed_at[service_id] = now

    def check(self, now: api.Instant) -> Iterator[tuple[api.Instant, ServiceTrouble]]:
        """Yield what has changed until now, each with its instant and with `at` 0. Call this before each commit."""
        while (at := max(self._next, self._earliest)) <= now:
            seen, lost = 0, self._lost_nodes()
            for _, service in sorted((due, service) for service, due in self._due.items() if due <= at):
                if seen >= TASKS:
                    break
                del self._due[service]
                seen += len(self._history.view.tasks_of(service))
                # What is found has held since the change. A playback that stops there must not show the earlier text.
                since = self._changed_at.pop(service, at)
                if trouble := self._update(service, since, lost):
                    yield since, trouble
            self._next = api.after(at, api.Duration(PAUSE * min(seen, TASKS) // TASKS))
            self._earliest = min(self._due.values(), default=_NEVER)

    def catch_up(self) -> Iterator[tuple[api.Instant, ServiceTrouble]]:
        """Yield as `check` does, for the changes that wait for their look. No look follows the end of a run."""
        lost, changed, self._changed_at = self._lost_nodes(), self._changed_at, {}
        for service, since in changed.items():
            if trouble := self._update(service, since, lost):
                yield since, trouble

    def _update(self, service_id: api.ServiceId, now: api.Instant, lost: set[api.NodeId]) -> ServiceTrouble | None:
        """Find the trouble of a service. Return it if it has changed."""
        service, before = self._history.view.service(service_id), self.present.get(service_id)
        tasks = self._history.view.tasks_of(service_id)
        problems = self._find_problems(service, tasks, now, lost) if service is not None else ()
        if service is not None and (problems or not _has_started(service, tasks)):
            self._look_at_deadline(service, tasks, now)
        if problems:
            trouble = self.present[service_id] = self._trouble(service_id, problems)
            return trouble if trouble != before else None
        self.present.pop(service_id, None)
        if service is None:
            self._failures.pop(service_id, None)
        return before and ServiceTrouble(at=0.0, service=before.service, removed=service is None)

    def _find_problems(
        self, service: api.Service, tasks: Sequence[api.Task], now: api.Instant, lost: set[api.NodeId]
    ) -> Sequence[ServiceProblem]:
        """Return the problems that degrade a service, which a finished rollback does not.

        After a change of the service, `find_problems` gives its new tasks time to start. An error lasts until they run.
        """
        problems = [one for one in find_problems(service, tasks, now, lost) if not one.detail.startswith(_ROLLED_BACK)]
        before = self.present.get(service.id)
        if problems or before is None or not before.severe or api.mode_of(service.spec).is_job:
            return problems
        wanted = [task for task in tasks if task.desired_state <= api.TaskState.RUNNING]
        running = {
            place_of(one) for one in wanted if one.status.state == api.TaskState.RUNNING and one.node_id not in lost
        }
        others = [task for task in wanted if place_of(task) not in running]
        changes = [service.meta.updated_at, *(task.meta.created_at for task in others)]
        if not others or all(now - at > START_TIMEOUT for at in changes if at is not None):
            return ()
        total = service.spec.replicated.replicas if service.spec.replicated else len(set(map(place_of, wanted)))
        detail = f"{len(running)} of {total} tasks running; the others have not started yet"
        return [ServiceProblem(before.service, detail, remedy="")]

    def _look_at_deadline(self, service: api.Service, tasks: Sequence[api.Task], now: api.Instant) -> None:
        if deadline := _find_deadline(service, tasks, now):
            self._look_soon(service.id, now, deadline)

    def _look_soon(self, service: api.ServiceId, now: api.Instant, earliest: int = 0) -> None:
        least = api.MILLISECOND if service in self.present and not self._is_live else SOON
        pause = max(least, PER_TASK * len(self._history.view.tasks_of(service)))
        self._look(service, api.Instant(max(now + pause, earliest)))

    def _lost_nodes(self) -> set[api.NodeId]:
        return {node for node, state in self._history.states.items() if state in ("lost", "stopped")}

    def _look(self, service: api.ServiceId, at: api.Instant) -> None:
        self._due[service] = min(at, self._due.get(service, at))
        self._earliest = min(at, self._earliest)

    def _trouble(self, service: api.ServiceId, problems: Iterable[ServiceProblem]) -> ServiceTrouble:
        problem = min(problems, key=lambda problem: (not problem.failed, not problem.severe))
        count = _RUNNING.match(problem.detail)
        rest = problem.detail[count.end() :].removeprefix("; ") if count else problem.detail
        return ServiceTrouble(
            at=0.0,
            service=problem.service,
            say=rest or "the others are missing",
            wanted=int(count[1]) if count else None,
            severe=problem.severe,
            slots=tuple(slot_label(task, self._history.view) for task in problem.failed),
            failures=self._failures[service] if problem.failed else 0,
        )


def _has_crashed(task: api.Task) -> bool:
    return task.status.state in FAILED and not died_with_node(task)


def _has_started(service: api.Service, tasks: Sequence[api.Task]) -> bool:
    """Return whether all tasks of the service exist and have started. A quota can keep them from being created."""
    wanted = service.spec.replicated.replicas if service.spec.replicated else 0
    running = sum(task.status.state == api.TaskState.RUNNING for task in tasks)
    return running >= wanted and all(task.status.state >= api.TaskState.RUNNING for task in tasks)


def _find_deadline(service: api.Service, tasks: Sequence[api.Task], now: api.Instant) -> int | None:
    """Return the next instant at which `find_problems` may have another result, although nothing has changed."""
    reports = [task.status.timestamp for task in tasks]
    starts = [service.meta.updated_at or service.meta.created_at, *(task.meta.created_at for task in tasks), *reports]
    limits = [
        *(at + START_TIMEOUT for at in starts if at is not None),
        *(at + CRASH_LOOP_WINDOW for at in reports if at is not None),
    ]
    return min((limit + 1 for limit in limits if limit >= now), default=None)
