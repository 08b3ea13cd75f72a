"""Runs a strategy for an evaluation, and notes which tasks waited and why."""

from collections import Counter
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.laboratory.experiment.execution.backends import RunJob, run_job
from swarmlab.laboratory.experiment.runs import FailedRun, RunResult
from swarmlab.scheduling.facts.task_states import is_excluded

if TYPE_CHECKING:
    from swarmlab.control_plane.virtual.simulation import CommittingCluster
    from swarmlab.framework.store import Committed, Snapshot


class WaitingKind(api.Value, frozen=True, kw_only=True):
    """Tasks of one kind that found no node at first."""

    name: str
    tasks: int
    #: Sum and maximum of their waiting times, in virtual seconds.
    seconds: float
    longest: float
    #: The scheduler's most frequent reason.
    reason: str


class JudgedRun(api.Value, frozen=True, kw_only=True):
    """Result of a run, with the tasks that waited, longest sum first."""

    result: RunResult
    waiting: tuple[WaitingKind, ...] = ()


def run_judged(job: RunJob) -> JudgedRun | FailedRun:
    """Execute a run in this process."""
    waits = WaitObserver()
    result = run_job(job, observer=None if job.run.queue else waits.follow)  # With a queue, a wait is a decision.
    return result if isinstance(result, FailedRun) else JudgedRun(result=result, waiting=waits.kinds())


class WaitObserver:
    """Collects the tasks that the scheduler left pending, with its reasons."""

    def __init__(self) -> None:
        self._cluster: CommittingCluster | None = None
        #: {kind: waiting times in seconds}, and {kind: reasons}
        self._times: dict[str, list[float]] = {}
        self._reasons: dict[str, Counter[str]] = {}

    def follow(self, cluster: CommittingCluster, _end: api.Duration) -> None:
        """Follow a cluster from its first commit."""
        self._cluster = cluster
        cluster.subscribe(self._on_commit)

    def kinds(self) -> tuple[WaitingKind, ...]:
        """Return the kinds of tasks that waited until now, longest sum first."""
        if self._cluster is not None:
            view: Snapshot = self._cluster.view
            for task in sorted(view.tasks(), key=lambda task: task.id):
                if task.status.state < api.TaskState.ASSIGNED and task.desired_state <= api.TaskState.RUNNING:
                    self._add(task, self._cluster.events.now)
            self._cluster = None
        found = [
            WaitingKind(
                name=name,
                tasks=len(times),
                seconds=sum(times),
                longest=max(times),
                reason=self._reasons[name].most_common(1)[0][0],
            )
            for name, times in self._times.items()
        ]
        return tuple(sorted(found, key=lambda kind: (-kind.seconds, kind.name)))

    def _on_commit(self, event: Committed) -> None:
        for change in event.changes:
            new, old = change.object, change.old
            if (
                type(new) is api.Task
                and type(old) is api.Task
                and old.status.state < api.TaskState.ASSIGNED <= new.status.state < api.TaskState.COMPLETE
            ):
                self._add(old, new.meta.updated_at)

    def _add(self, task: api.Task, until: api.Instant | None) -> None:
        """Add a pending task, unless it got a node at the first attempt and so has no reason."""
        created = task.meta.created_at
        if not task.status.err or is_excluded(task) or until is None or created is None:
            return
        name = task.service_annotations.name
        self._times.setdefault(name, []).append((until - created) / 1e9)
        self._reasons.setdefault(name, Counter())[task.status.err] += 1
