"""Backlog: a sorted index of the pending tasks of a simulation without a queue, kept between rounds.

**The problem.** Thousands of tasks may be pending, and each end of a task begins a round. Grouping, sorting and
planning them all again would take most of the run.

**The idea.** Only the entries whose tasks have changed are rebuilt. A round calls `keep`, `add` and `offer`. As far as
`PlanShortcuts` allows, it gets only the entries that are new or that may fit; see `rules/room.py`.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from itertools import islice, pairwise
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.hooks.shortcuts import PlanShortcuts
from swarmlab.scheduling.facts.task_states import age_key
from swarmlab.scheduling.scheduler.columns.demand import Key, group_key, job_of, to_group
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pending.arrival_order import has_several_arrivals, order_by_arrival, split_by_arrival
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch, group_tasks, name_batch, to_batches
from swarmlab.scheduling.scheduler.rules.room import ShapeRefusals, TaskShape, find_small_enough, shape_of
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: The backlog is used only if at least this many tasks stayed pending. With fewer, it costs more time than it saves.
MIN_BACKLOG = 10
#: Up to this many entries, checking each one is faster than prefiltering all sizes with numpy.
MAX_LOOPED_ENTRIES = 30
_FIRST = attrgetter("first")


class _ListEnd[T](Sequence[T]):
    """A view of `items[first:]` that is valid until the list changes. It saves copying a long list in each round."""

    def __init__(self, items: list[T], first: int = 0) -> None:
        self._items, self._places = items, range(first, len(items))

    def __len__(self) -> int:
        return len(self._places)

    def __iter__(self) -> Iterator[T]:
        return islice(self._items, self._places.start, None)

    def __getitem__(self, index: int | slice) -> Any:
        if not isinstance(index, slice):
            return self._items[self._places[index]]
        if index == slice(index.start, None):
            return _ListEnd(self._items, self._places[index].start)
        return tuple(map(self._items.__getitem__, self._places[index]))


class BacklogEntry(NamedTuple):
    """An entry of the backlog: one job, or equal tasks that belong to no job."""

    batches: list[TaskBatch]
    shape: TaskShape | None
    #: Sort keys of the entry's first and last batch: (negated priority, creation time, task id).
    first: tuple[int, int, str]
    last: tuple[int, int, str]
    #: Whether some tasks have no pending reason yet. They must be planned to get one, even if they cannot fit.
    is_new: bool


class Backlog:
    """Cache of the pending tasks that may go to any node."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Drop all tasks. Call this when a round runs without the backlog."""
        #: Whether a round has added tasks since `clear`. Only then must `on_commit` be called.
        self.is_in_use = False
        self._tasks: dict[api.TaskId, api.Task] = {}
        #: The tasks that have changed since the last round, and the pending tasks that are not in the backlog.
        self._unknown: set[api.TaskId] = set()
        #: {task: key of its entry}, where the key is the job name or the group key. `_members` is the reverse: {key:
        #: (tasks, their ids)}, oldest first.
        self._keys: dict[api.TaskId, str | Key] = {}
        self._members: dict[str | Key, tuple[list[api.Task], list[api.TaskId]]] = {}
        self._entries: dict[str | Key, BacklogEntry] = {}
        self._order: list[BacklogEntry] = []
        #: For each entry of `_order`: the least nano-CPUs and bytes that any of its tasks reserves; -1 if the entry is
        #: offered whatever its size.
        self._cpus, self._memory = array("q"), array("q")
        #: {service or "": the keys of its entries without a job}, and {service: the state that they were built from}.
        self._services: dict[api.ServiceId, set[Key]] = {}
        self._versions: dict[api.ServiceId, api.Service | None] = {}
        #: Keys of the entries that must be rebuilt, of those without a shape, and of those with several batches.
        self._outdated: set[str | Key] = set()
        self._shapeless: set[str | Key] = set()
        self._mixed: set[str | Key] = set()

    def on_commit(self, changes: Iterable[api.Change]) -> None:
        """Note the tasks that have changed."""
        if self._tasks:
            self._unknown.update([change.object.id for change in changes if type(change.object) is api.Task])

    def keep(self, pending: Mapping[api.TaskId, api.Task]) -> set[api.TaskId] | None:
        """Drop the tasks that have changed. Return the ids that the round must read again; None means all pending."""
        if not self._tasks:
            self._unknown = set(pending)
            return None
        unknown, self._unknown = self._unknown, {name for name in self._unknown if name in pending}
        for name in filter(self._tasks.__contains__, unknown):
            key = self._keys.pop(name)
            tasks, names = self._members[key]
            place = bisect_left(tasks, age_key(self._tasks.pop(name)), key=age_key)
            del tasks[place], names[place]
            self._outdated.add(key)
        return unknown

    def add(self, batches: Iterable[TaskBatch], snapshot: Snapshot) -> None:
        """Add tasks, and update the entries."""
        self.is_in_use = True
        for batch in batches:
            key = job_of(batch.tasks[0]) or group_key(batch.tasks[0])
            tasks, names = self._members.setdefault(key, ([], []))
            for task in batch.tasks:
                place = bisect_left(tasks, age_key(task), key=age_key)
                tasks.insert(place, task)
                names.insert(place, task.id)
                self._tasks[task.id], self._keys[task.id] = task, key
            self._unknown.difference_update(batch.names)
            self._outdated.add(key)
        for name, old in self._versions.items():
            new = self._versions[name] = snapshot.service(name)
            if new is not old and _without_scale(new) != _without_scale(old):
                self._outdated |= self._services[name]
        while self._outdated:
            self._update(self._outdated.pop(), snapshot)

    def _update(self, key: str | Key, snapshot: Snapshot) -> None:
        if (old := self._entries.pop(key, None)) is not None:
            place = bisect_left(self._order, old.first, key=_FIRST)
            del self._order[place], self._cpus[place], self._memory[place]
            self._shapeless.discard(key)
            self._mixed.discard(key)
        tasks, names = self._members[key]
        if not isinstance(key, str) and key[0] and snapshot.service(key[0]) is None:
            while tasks:
                name = tasks.pop().id
                del self._tasks[name], self._keys[name]
        if not tasks:
            del self._members[key]
            if not isinstance(key, str):
                self._services[key[0]].remove(key)
                if not self._services[key[0]]:
                    del self._services[key[0]], self._versions[key[0]]
            return
        if isinstance(key, str):
            service, batches = None, to_batches(group_tasks(sorted(tasks, key=attrgetter("id"))))
        else:
            service = self._versions[key[0]] = snapshot.service(key[0])
            self._services.setdefault(key[0], set()).add(key)
            batches = [TaskBatch(name_batch(key, tasks[0]), _ListEnd(tasks), _ListEnd(names))]
        groups = [to_group(batch.id, batch.tasks[0], service, len(batch.tasks)) for batch in batches]
        entry = self._entries[key] = BacklogEntry(
            batches,
            shape=shape_of(groups),
            first=(-groups[0].priority, *age_key(batches[0].tasks[0])),
            last=(-groups[0].priority, *age_key(batches[-1].tasks[0])),
            is_new=not all(batch.tasks[-1].status.err for batch in batches),
        )
        place, shape = bisect_left(self._order, entry.first, key=_FIRST), None if entry.is_new else entry.shape
        self._order.insert(place, entry)
        self._cpus.insert(place, shape.least_cpus if shape else -1)
        self._memory.insert(place, shape.least_memory if shape else -1)
        if entry.shape is None:
            self._shapeless.add(key)
        if len(batches) > 1:
            self._mixed.add(key)

    def offer(self, shortcuts: PlanShortcuts | None, view: Callable[[], SchedulerView]) -> Iterator[list[TaskBatch]]:
        """Yield lists of batches, each to be planned in one call. Tasks that cannot fit are skipped where that is safe.

        Together, these plans place the same tasks as one plan for all batches would. `view` returns the cluster after
        the plans so far.
        """
        if shortcuts is None or self._shapeless or (self._services and not shortcuts.spares_scorers):
            yield _batches_of(self._order, view())
        elif self._can_split(shortcuts):
            yield from self._offer_each(view, shortcuts)
        else:
            refusals = ShapeRefusals(view().table, is_stateless=shortcuts.is_stateless)
            has_room = any(_may_fit(entry, refusals) for entry in self._order)
            yield _batches_of((entry for entry in self._order if has_room or entry.is_new), view())

    def _offer_each(self, view: Callable[[], SchedulerView], shortcuts: PlanShortcuts) -> Iterator[list[TaskBatch]]:
        """Yield a list of batches for each entry that may fit, beginning with the new entries that precede it."""
        start, is_stateless = view(), shortcuts.is_stateless
        refusals = at_start = ShapeRefusals(start.table, is_stateless=is_stateless)
        # Splitting calls the filters. Stateful filters must get all these calls first, as in a round without a backlog.
        early = self._split_all(start, at_start) if shortcuts.has_filters and not is_stateless else {}
        offered: list[TaskBatch] = []
        #: Heap of the parts of entries that were split by arrival.
        parts: list[tuple[tuple[int, int, str], BacklogEntry]] = []
        places = self._find_promising(0, start.table)
        place = next(places, None)
        while parts or place is not None:
            if place is None or (parts and parts[0][0] < self._order[place].first):
                _, entry = heappop(parts)
            else:
                entry, place = self._order[place], next(places, None)
                # Split by the capacity at the start of the round, as a round without a backlog does.
                if has_several_arrivals(entry.batches[0]) and _may_fit(entry, at_start):
                    for part in early.get(entry.first) or _split_entry(entry, start):
                        heappush(parts, (part.first, part))
                    continue
            if entry.is_new:
                offered += entry.batches
            elif _may_fit(entry, refusals):
                yield [*offered, *entry.batches]
                offered, refusals = [], ShapeRefusals(view().table, is_stateless=is_stateless)
                if place is not None:
                    places = self._find_promising(place, refusals.table)
                    place = next(places, None)
        yield offered

    def _split_all(
        self, view: SchedulerView, refusals: ShapeRefusals
    ) -> dict[tuple[int, int, str], list[BacklogEntry]]:
        """Split the entries that may fit by arrival time, oldest first. Return {sort key of the entry: its parts}."""
        entries = map(self._order.__getitem__, self._find_promising(0, view.table))
        several = [entry for entry in entries if has_several_arrivals(entry.batches[0]) and _may_fit(entry, refusals)]
        several.sort(key=lambda entry: age_key(entry.batches[0].tasks[0]))
        return {entry.first: [*_split_entry(entry, view)] for entry in several}

    def _find_promising(self, first: int, table: BranchNodeTable) -> Iterator[int]:
        """Return the indexes of the entries from `first` on, skipping most that are too large for any node."""
        if len(self._order) <= MAX_LOOPED_ENTRIES:
            return iter(range(first, len(self._order)))
        fits = find_small_enough(np.array(self._cpus)[first:], np.array(self._memory)[first:], table)
        return iter(first + np.flatnonzero(fits))

    def _can_split(self, shortcuts: PlanShortcuts) -> bool:
        """Return whether the entries can be planned one by one."""
        if not (shortcuts.places_in_order and self._mixed):
            return shortcuts.places_in_order
        # A job of several batches may be placed only in part. Then planning is repeated, also for the other entries.
        return shortcuts.is_stateless and all(one.last < other.first for one, other in pairwise(self._order))


def _without_scale(service: api.Service | None) -> api.ServiceSpec | None:
    """Return the service's spec without its replica count, so that scaling does not rebuild its other entries."""
    return replace(service.spec, replicated=None) if service else None


def _may_fit(entry: BacklogEntry, refusals: ShapeRefusals) -> bool:
    return not (entry.shape and refusals[entry.shape])


def _split_entry(entry: BacklogEntry, view: SchedulerView) -> Iterator[BacklogEntry]:
    """Split an entry by the arrival times of its tasks, and yield an entry for each part."""
    for batch in split_by_arrival(entry.batches[0], view):
        place = entry.first[0], *age_key(batch.tasks[0])
        yield BacklogEntry([batch], entry.shape, place, place, is_new=not batch.tasks[-1].status.err)


def _batches_of(entries: Iterable[BacklogEntry], view: SchedulerView) -> list[TaskBatch]:
    return order_by_arrival((batch for entry in entries for batch in entry.batches), view)
