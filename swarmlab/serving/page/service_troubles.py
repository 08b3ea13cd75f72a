"""Troubles of services over time, in the words of `swarmlab doctor`."""

from collections import Counter
from collections.abc import Iterable, Iterator

from swarmlab import api
from swarmlab.framework.store import Committed
from swarmlab.scheduling.facts.service_health import START, ServiceProblem, find_problems
from swarmlab.serving.page.placement_history import FAILED, PlacementHistory, slot_label

#: A service is looked at again after this time for each of its tasks, but not before `SOON`.
PER_TASK = 2 * api.MILLISECOND
SOON = api.SECOND
#: So many tasks are looked at in one go, and then others have their turn for `PAUSE`.
TASKS = 500
PAUSE = api.Duration(api.SECOND // 4)


class ServiceTrouble(api.Value, frozen=True, kw_only=True):
    """What is wrong with a service from this time on."""

    at: float
    service: str
    #: Empty: nothing any more.
    say: str = ""
    #: Whether the service does less than it should.
    severe: bool = False
    #: The slots whose tasks fail.
    slots: tuple[str, ...] = ()
    #: How often its tasks have failed since the trouble began.
    failures: int = 0
    #: Whether the trouble has ended because the service was removed.
    removed: bool = False


class TroubleTracker:
    """Looks at a service when a task of it has failed, and when its tasks should have started.

    Args:
        history: The places of tasks, which has each commit before this does.
        now: Present time.
    """

    def __init__(self, history: PlacementHistory, now: api.Instant) -> None:
        self._history = history
        #: {service: when to look at it}
        self._due: dict[api.ServiceId, api.Instant] = {}
        self._failures = Counter(task.service_id for task in history.view.tasks() if task.status.state in FAILED)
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
        for change in committed.changes:
            match change.object:
                case api.Task() as task if task.service_id and change.kind is not api.ChangeKind.REMOVED:
                    before = change.old.status.state if isinstance(change.old, api.Task) else api.TaskState.NEW
                    if task.status.state in FAILED and before not in FAILED:
                        self._failures[task.service_id] += 1
                        self._look(task.service_id, api.after(now, SOON))
                    elif change.kind is api.ChangeKind.CREATED:
                        self._look(task.service_id, api.after(now, api.Duration(START + SOON)))
                case api.Service() as service:
                    # Its update may have failed, or the service is gone.
                    self._look(service.id, now)

    def check(self, now: api.Instant) -> Iterator[ServiceTrouble]:
        """Yield what has changed, with `at` 0."""
        if now < self._next:
            return
        self._next = api.after(now, PAUSE)
        due = sorted((at, service) for service, at in self._due.items() if at <= now)
        seen = 0
        lost = self._lost_nodes() if due else set()
        for _, service in due:
            if seen >= TASKS:
                return
            del self._due[service]
            seen += len(self._history.view.tasks_of(service))
            if trouble := self._update(service, now, lost):
                yield trouble

    def _update(self, service_id: api.ServiceId, now: api.Instant, lost: set[api.NodeId]) -> ServiceTrouble | None:
        """Find the trouble of a service. Return it if it has changed."""
        service, before = self._history.view.service(service_id), self.present.get(service_id)
        tasks = self._history.view.tasks_of(service_id)
        if service is not None and (problems := find_problems(service, tasks, now, lost)):
            trouble = self.present[service_id] = self._trouble(service_id, problems)
            self._look(service_id, api.after(now, api.Duration(max(SOON, PER_TASK * len(tasks)))))
            return trouble if trouble != before else None
        if before is not None or service is None:
            self.present.pop(service_id, None)
            self._failures.pop(service_id, None)
        return before and ServiceTrouble(at=0.0, service=before.service, removed=service is None)

    def _lost_nodes(self) -> set[api.NodeId]:
        return {node for node, state in self._history.states.items() if state in ("lost", "stopped")}

    def _look(self, service: api.ServiceId, at: api.Instant) -> None:
        self._due[service] = min(at, self._due.get(service, at))

    def _trouble(self, service: api.ServiceId, problems: Iterable[ServiceProblem]) -> ServiceTrouble:
        problem = min(problems, key=lambda problem: (not problem.failed, not problem.severe))
        return ServiceTrouble(
            at=0.0,
            service=problem.service,
            say=problem.text,
            severe=problem.severe,
            slots=tuple(slot_label(task, self._history.view) for task in problem.failed),
            failures=self._failures[service] if problem.failed else 0,
        )
