"""Counts the placements, restarts and moves of a run, and the waits of its tasks."""

from array import array
from collections.abc import Iterable, Sequence

import numpy as np

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.control_plane.virtual.virtual_cluster import LOST_AFTER
from swarmlab.framework.metrics.quality import percentile
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.plugin import Ints
from swarmlab.scheduling.facts.task_states import created_at, is_excluded, is_live, is_pending
from swarmlab.scheduling.moves import is_move

#: Time after which the cluster has handled each change of the player, also the loss of a machine.
SETTLED = api.Duration(2 * LOST_AFTER)
#: States of tasks that ended unexpectedly.
FAILED = (api.TaskState.FAILED, api.TaskState.REJECTED, api.TaskState.ORPHANED)
# Read for every task of every commit: a name of the module is faster than one of the class.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE
_CREATED, _UPDATED = api.ChangeKind.CREATED, api.ChangeKind.UPDATED


def find_last_chance(result: RunResult) -> int:
    """Return the time of the run until which a task that never starts has waited."""
    return max(result.ends[Period.AVERAGES], result.ends[Period.STARTS] - SETTLED)


class TaskMeter(Meter):
    """Counters that are updated with each commit of a run."""

    period = Period.STARTS

    def __init__(self, cluster: ObservedCluster, warmup: api.Duration) -> None:
        self._cluster, self._since = cluster, api.after(cluster.events.start, warmup)
        #: Creation times and waiting times of all tasks that got a node.
        self._created, self._wait_times = array("q"), array("q")
        #: The places of the moves in those columns. A replica runs during its move, so that is no wait.
        self._move_places = array("q")
        #: Creation times and end times of the services' tasks that were removed while they were pending.
        self._withdrawn_created, self._withdrawn_ended = array("q"), array("q")
        #: Whether a task also waits while its machine prepares it.
        self._has_start_delays = bool(cluster.host.hooks.start_delays)
        #: {task that is being prepared: its place in those columns}, and {place: the time that this has taken}
        self._preparing: dict[api.TaskId, int] = {}
        self._start_delays: dict[int, int] = {}
        #: Number of running tasks that were lost, because they or their machine failed.
        self.restarts = 0
        #: Number of placements and of moves during the warm-up.
        self._warmup_placements = self._warmup_moves = 0
        #: Current number of pending tasks.
        self.waiting = 0
        #: Services whose tasks are being replaced like for like. Their placements would dilute the waits.
        self.uncounted = set[api.ServiceId]()

    @property
    def has_placed(self) -> bool:
        """Whether any task has had a node."""
        return bool(self._created)

    def end_warmup(self) -> None:
        """Reset the counters of placements, restarts and moves."""
        self.restarts, self._warmup_placements, self._warmup_moves = 0, len(self._created), self._cluster.moves

    def add_placements(self, placements: Sequence[tuple[int, int]]) -> None:
        """Count tasks that got a node without a commit: (creation, placement) of each."""
        self._created.extend([created for created, _ in placements])
        self._wait_times.extend([placed - created for created, placed in placements])

    def count_restarts(self, tasks: int) -> None:
        """Count running tasks that were deleted to start again, which no commit shows."""
        self.restarts += tasks

    def on_commit(self, event: Committed) -> None:
        if self._preparing:
            self._end_start_delays(event)
        for change in event.changes:
            new, old = change.object, change.old
            if change.kind is not _UPDATED:
                if type(new) is api.Task and new.status.state < _ASSIGNED and is_pending(new):
                    self.waiting += 1 if change.kind is _CREATED else -1
                    if change.kind is not _CREATED:
                        self._count_withdrawal(new)
                continue
            if type(new) is api.Task:
                assert isinstance(old, api.Task)
                state, before = new.status.state, old.status.state
                if before < _ASSIGNED:
                    self.waiting += (state < _ASSIGNED and is_pending(new)) - is_pending(old)
                    if not is_live(new) and is_pending(old):
                        self._count_withdrawal(old)
                if state is before:
                    continue
                if before < _ASSIGNED <= state < _COMPLETE and new.service_id not in self.uncounted:
                    now = new.meta.updated_at
                    created = now if old.status.cause and is_excluded(old) else new.meta.created_at
                    assert now is not None, "the store sets it"
                    assert created is not None, "the store sets it"
                    if new.service_id and is_move(new):
                        self._move_places.append(len(self._created))
                    elif self._has_start_delays:
                        self._preparing[new.id] = len(self._created)
                    self._created.append(created)
                    self._wait_times.append(now - created)
                elif before is _RUNNING and state in FAILED and is_live(old):
                    self.restarts += 1
            elif type(new) is api.Node:
                assert isinstance(old, api.Node)
                if new.status.state is api.NodeState.DOWN and old.status.state is not api.NodeState.DOWN:
                    tasks = event.view.tasks_on(new.id)
                    self.restarts += sum(task.status.state is _RUNNING and is_live(task) for task in tasks)

    def _count_withdrawal(self, task: api.Task) -> None:
        """Keep the wait of a pending replica that is removed. Otherwise, the longest waits would be missing."""
        if task.service_id and task.service_id not in self.uncounted and not is_move(task):
            self._withdrawn_created.append(created_at(task))
            self._withdrawn_ended.append(self._cluster.events.now)

    def _list_withdrawn_waits(self, now: api.Instant) -> Ints:
        created, ended = np.array(self._withdrawn_created, np.int64), np.array(self._withdrawn_ended, np.int64)
        return (ended - created)[(created >= self._since) & (ended <= now)]

    def _end_start_delays(self, event: Committed) -> None:
        """End the wait of each task that has started, or has lost its place during its delay."""
        for change in event.changes:
            task = change.object
            if type(task) is not api.Task or task.id not in self._preparing:
                continue
            if change.kind is not _UPDATED or task.status.state is not _ASSIGNED or not is_live(task):
                place = self._preparing.pop(task.id)
                self._start_delays[place] = self._count_since_placement(place, self._cluster.events.now)

    def _count_since_placement(self, place: int, now: int) -> int:
        return now - self._created[place] - self._wait_times[place]

    def sample(self, _: object) -> dict[str, float]:
        return {"waiting": float(self.waiting), "moves": float(self._cluster.moves)}

    def mark_end(self) -> None:
        self._ended = self._cluster.view, self._cluster.events.now, self.restarts, self._cluster.moves

    def finish(self, result: RunResult) -> RunResult:
        view, end, restarts, moves = self._ended
        metrics = self.read(view.tasks(), end, self._cluster.events.start + find_last_chance(result))
        metrics |= {"restarts": restarts, "moves": moves - self._warmup_moves}
        metrics["disruption"] = (metrics["moves"] + restarts) / max(metrics["placed"], 1.0)
        return result.with_metrics(metrics)

    def read(self, tasks: Iterable[api.Task], now: api.Instant, waited_until: int) -> dict[str, float]:
        """Return the metrics from the warm-up until `now`. The tasks that are pending then have `waited_until`."""
        created, wait_times = np.array(self._created, np.int64), np.array(self._wait_times, np.int64)
        is_placed = created + wait_times <= now
        delays = self._start_delays | {one: self._count_since_placement(one, now) for one in self._preparing.values()}
        wait_times[list(delays)] += np.array([*delays.values()], np.int64)
        has_waited = is_placed & (created >= self._since)
        has_waited[self._move_places.tolist()] = False
        waiting = [created_at(task) for task in tasks if is_pending(task) and not is_move(task)]
        still = waited_until - np.array([at for at in waiting if at >= self._since], np.int64)
        waits = np.concatenate([wait_times[has_waited], self._list_withdrawn_waits(now), still]) / 1e9
        return {
            "pending_seconds_p50": percentile(waits, 0.5),
            "pending_seconds_p90": percentile(waits, 0.9),
            "pending_seconds_p99": percentile(waits, 0.99),
            "unplaced": len(still) / len(waits) if len(waits) else 0.0,
            "placed": float(np.count_nonzero(is_placed) - self._warmup_placements),
            "restarts": float(self.restarts),
            "moves": float(self._cluster.moves - self._warmup_moves),
        }
