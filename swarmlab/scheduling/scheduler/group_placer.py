"""Calls the strategies for the groups of a scheduling round, and gives a reason to the tasks that they leave out."""

from collections.abc import Collection, Iterable, Sequence
from itertools import repeat
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Host, Placement, Strategy
from swarmlab.plugin.hosting.round_pause import RoundPause
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.decision_history import MAX_RECORDS, LazyDecisionRecord, record_placement
from swarmlab.scheduling.scheduler.filters import count_shortages, pending_reason
from swarmlab.scheduling.scheduler.gangs import GANG, job_shortage, plan_with_gangs
from swarmlab.scheduling.scheduler.pending_tasks import PendingTasks, TaskBatch
from swarmlab.scheduling.scheduler.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.view import SchedulerView

_AFTER = " after "


class UnplacedTasks(NamedTuple):
    """Tasks of a group that the plan of its strategy has left out."""

    group: Group
    batch: TaskBatch
    strategy: Strategy
    #: Why its gang or job was taken out of the plan, if it was.
    shortage: api.Shortage | None


class GroupPlacer:
    """Places task groups by their strategies. `put_off`: those that the recorded round has not decided, in a replay."""

    def __init__(
        self, changes: RoundChanges, host: Host, pending_tasks: PendingTasks, put_off: Collection[str]
    ) -> None:
        #: Delay until a strategy can decide about the deferred groups; None if there are none.
        self.retry_after: api.Duration | None = None
        #: Ids of the groups that a later round decides. "ID after N": all but its first N tasks.
        self.deferred: tuple[str, ...] = ()
        deadlines = host.caller.deadlines
        #: None: the round has no limit of time.
        self.pause = RoundPause(deadlines.now) if deadlines is not None and host.real_time else None
        self._changes, self._host, self._pending_tasks, self._put_off = changes, host, pending_tasks, put_off
        self._searching: set[Strategy] = set()
        self._awaits_search = False

    def to_group(self, batch: TaskBatch) -> Group | None:
        """Return the group of the batch. If its service is gone, remove its tasks from the queue and return None."""
        first = batch.tasks[0]
        service = self._changes.view.snapshot.service(first.service_id) if first.service_id else None
        if first.service_id and service is None:
            for task in batch.tasks:
                self._pending_tasks.remove(task.id)
            return None
        group = to_group(batch.id, first, service, len(batch.tasks))
        return self._changes.view.register_group(replace(group, max_replicas=1) if batch.is_apart else group)

    def place(self, queue: Sequence[TaskBatch], *, may_search: bool = False) -> list[UnplacedTasks]:
        """Have the strategies place all groups at once. Return the tasks that are left."""
        groups: dict[str, Group] = {}
        left: dict[str, TaskBatch] = {}
        for batch in self._omit_deferred(queue):
            group = self.to_group(batch)
            if group is not None:
                groups[group.id], left[group.id] = group, batch
        if not groups:
            return []
        requested = sorted(groups.values(), key=lambda group: -group.priority)
        if may_search and self._changes.view.real_time and not (requested := self._search(requested)):
            return []
        # Only the last MAX_RECORDS groups: the history would drop earlier records.
        recorded = {group.id for group in requested[-MAX_RECORDS:]} if self._changes.records_reasons else set[str]()

        def note(view: SchedulerView, placement: Placement) -> LazyDecisionRecord | None:
            if placement.group not in recorded:
                return None
            group = view.to_offered(groups[placement.group])
            strategy = self._host.registry.select(group).strategy
            return self._host.caller.run_untimed(lambda: record_placement(view, group, placement, self._host, strategy))

        with self._changes.view.observing(note):
            parts, held = plan_with_gangs(requested, self._changes.view, self._host, self.pause)
            self._changes.assign_plans(parts, groups, left, recorded)
        for name in sorted(self.pause.stopped.intersection(groups)) if self.pause else ():
            placed, left[name] = groups[name].count - len(left[name].tasks), left[name].split(0)[0]
            self.deferred += (f"{name}{_AFTER}{placed}" if placed else name,)
        return [
            UnplacedTasks(group, left[group.id], strategy, held.get(group.id))
            for own, _, strategy in parts
            for group in own
            if left[group.id].tasks
        ]

    def _search(self, groups: list[Group]) -> list[Group]:
        """Begin or continue the searches in the background. Return the groups that are placed now."""
        if self._awaits_search:
            self.deferred += tuple(group.id for group in groups)
            return []
        later = self._host.think(groups, self._changes.view, self._searching)
        if later.groups:
            self.retry_after, self.deferred = later.after, (*self.deferred, *later.groups)
            groups = [group for group in groups if group.id not in later.groups]
            self._awaits_search = not groups
        return groups

    def _omit_deferred(self, batches: Iterable[TaskBatch]) -> Iterable[TaskBatch]:
        """Return the tasks that the recorded round has decided, in a round that repeats it."""
        if not self._put_off:
            return batches
        counts = {name: int(count or 0) for name, _, count in (each.partition(_AFTER) for each in self._put_off)}
        parts = (batch.split(counts[batch.id])[0] if batch.id in counts else batch for batch in batches)
        return (part for part in parts if part.tasks)

    def give_reason(self, unplaced: UnplacedTasks) -> None:
        """Leave the tasks pending, with the reason that holds on the present branch."""
        group, batch, strategy, shortage = unplaced
        if group.job and not self._changes.records_reasons and batch.tasks[-1].status.err:
            return  # It keeps its first reason, and a queue of jobs can be long.
        shortages = count_shortages(self._changes.view.refusals(group))
        code: api.PendingCode | None = None
        if shortage is not None:
            shortages, code = (shortage, *shortages), GANG
        elif group.job and 0 < (room := self._changes.view.total_room(group)) < group.count:
            shortages, code = (job_shortage(group.job, room, group.count), *shortages), GANG
        elif self._changes.view.capacity(group).any():
            shortages = (api.Shortage(strategy.name, f"strategy {strategy.name} held it back", 0), *shortages)
            code = "strategy"
        reason = pending_reason(shortages, code)
        self._pending_tasks.set_codes(zip(batch.names, repeat(reason.code)))
        self._changes.leave_pending(group, batch.tasks, repeat(str(reason)), shortages, strategy)
