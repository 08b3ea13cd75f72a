"""Backlog: the tasks that wait in a simulation without a queue, kept in order and with their shapes between rounds.

**The problem.** Thousands of tasks may wait, and each end of a task begins a round. To group, sort and plan them all
again would take most of the run.

**The idea.** Only the entries whose tasks have changed are made again. A round calls `keep`, `add` and `offer`, and
gets only the entries that are new or whose shape has room, as far as `PlanShortcuts` allows it; see `room`.
"""

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin.hosting.shortcuts import PlanShortcuts
from swarmlab.scheduling.facts.task_states import age_key
from swarmlab.scheduling.scheduler.columns.demand import Key, group_key, job_of, to_group
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pending_tasks import TaskBatch, group_tasks, to_batches
from swarmlab.scheduling.scheduler.room import ShapeRefusals, TaskShape, shape_of

#: With fewer tasks that a round has left pending, a backlog takes more time than it saves.
LEAST_BACKLOG = 10
_FIRST = attrgetter("first")


class BacklogEntry(NamedTuple):
    """A job, or equal tasks without one."""

    batches: list[TaskBatch]
    shape: TaskShape | None
    #: Places of its first and its last batch in a round: the negated priority, and the age.
    first: tuple[int, int, str]
    last: tuple[int, int, str]
    #: It has no reason for its wait yet, which only a plan gives it.
    is_new: bool


class Backlog:
    """Cache of the pending tasks that may go to any node. It compares them in each round, so it needs no commits."""

    def __init__(self) -> None:
        self._tasks: dict[api.TaskId, api.Task] = {}
        #: {task: key of its entry}, which is the name of its job or the key of its group; and the reverse.
        self._keys: dict[api.TaskId, str | Key] = {}
        self._members: dict[str | Key, dict[api.TaskId, api.Task]] = {}
        self._entries: dict[str | Key, BacklogEntry] = {}
        self._order: list[BacklogEntry] = []
        #: {key of an entry without a job: the service that it was made with, if it has one}
        self._services: dict[Key, api.Service | None] = {}
        #: Keys of the entries that are outdated, that have no shape, and that have several batches.
        self._outdated: set[str | Key] = set()
        self._shapeless: set[str | Key] = set()
        self._mixed: set[str | Key] = set()

    def keep(self, pending: Mapping[api.TaskId, api.Task]) -> list[api.TaskId]:
        """Drop the tasks that have changed or are not pending. Return the pending tasks that it does not have then."""
        stored, current = self._tasks, pending.get
        for name in [name for name, task in stored.items() if current(name) is not task]:
            key = self._keys.pop(name)
            del stored[name], self._members[key][name]
            self._outdated.add(key)
        return [name for name in pending if name not in stored] if len(stored) < len(pending) else []

    def add(self, batches: Iterable[TaskBatch], snapshot: Snapshot) -> None:
        """Add tasks, and update the entries."""
        for batch in batches:
            key = job_of(batch.tasks[0]) or group_key(batch.tasks[0])
            tasks = dict(zip(batch.names, batch.tasks, strict=True))
            self._tasks |= tasks
            self._keys |= dict.fromkeys(tasks, key)
            self._members.setdefault(key, {}).update(tasks)
            self._outdated.add(key)
        self._outdated.update(key for key, old in self._services.items() if old and snapshot.service(old.id) is not old)
        while self._outdated:
            self._update(self._outdated.pop(), snapshot)

    def _update(self, key: str | Key, snapshot: Snapshot) -> None:
        if (old := self._entries.pop(key, None)) is not None:
            del self._order[bisect_left(self._order, old.first, key=_FIRST)]
            self._shapeless.discard(key)
            self._mixed.discard(key)
        tasks = self._members[key]
        if not isinstance(key, str) and key[0] and snapshot.service(key[0]) is None:
            while tasks:
                name, _ = tasks.popitem()
                del self._tasks[name], self._keys[name]
        if not tasks:
            del self._members[key]
            if not isinstance(key, str):
                del self._services[key]
            return
        if isinstance(key, str):
            service, batches = None, to_batches(group_tasks([tasks[name] for name in sorted(tasks)]))
        else:
            service = self._services[key] = snapshot.service(key[0]) if key[0] else None
            batches = to_batches({key: sorted(tasks.values(), key=age_key)})
        groups = [to_group(batch.id, batch.tasks[0], service, len(batch.tasks)) for batch in batches]
        entry = self._entries[key] = BacklogEntry(
            batches,
            shape=shape_of(groups),
            first=(-groups[0].priority, *age_key(batches[0].tasks[0])),
            last=(-groups[0].priority, *age_key(batches[-1].tasks[0])),
            is_new=not all(batch.tasks[-1].status.err for batch in batches),
        )
        insort(self._order, entry, key=_FIRST)
        if entry.shape is None:
            self._shapeless.add(key)
        if len(batches) > 1:
            self._mixed.add(key)

    def offer(self, shortcuts: PlanShortcuts, table: Callable[[], BranchNodeTable]) -> Iterator[list[TaskBatch]]:
        """Yield the batches of each plan. Together, these plans place what one plan for all batches would.

        `table` returns the nodes after the plans so far.
        """
        refusals = ShapeRefusals(table(), is_stateless=shortcuts.is_stateless)
        if self._shapeless or (self._services and not shortcuts.spares_scorers):
            yield _batches_of(self._order)
        elif not self._can_split(shortcuts):
            has_room = not all(entry.shape and refusals[entry.shape] for entry in self._order)
            yield _batches_of(entry for entry in self._order if has_room or entry.is_new)
        else:
            offered: list[TaskBatch] = []
            for batches, shape, _, _, is_new in self._order:
                if is_new:
                    offered += batches
                elif not (shape and refusals[shape]):
                    yield [*offered, *batches]
                    offered, refusals = [], ShapeRefusals(table(), is_stateless=shortcuts.is_stateless)
            yield offered

    def _can_split(self, shortcuts: PlanShortcuts) -> bool:
        """Return whether the entries can be planned one by one."""
        if not (shortcuts.places_in_order and self._mixed):
            return shortcuts.places_in_order
        # A job of several batches may be placed in part. Then the plan is made again, for the other entries too.
        return shortcuts.is_stateless and all(one.last < other.first for one, other in pairwise(self._order))


def _batches_of(entries: Iterable[BacklogEntry]) -> list[TaskBatch]:
    return sorted((batch for entry in entries for batch in entry.batches), key=lambda batch: age_key(batch.tasks[0]))
