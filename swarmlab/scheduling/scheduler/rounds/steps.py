"""The order of a scheduling round: tasks with the least choice come first. Nothing here changes the view."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import IntEnum, auto
from itertools import groupby
from math import inf
from operator import itemgetter
from typing import NamedTuple

from swarmlab import api
from swarmlab.plugin import FAILURES, Group
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.constraint import meets_constraints
from swarmlab.scheduling.facts.data_nodes import DataHome
from swarmlab.scheduling.facts.pending_causes import DATA, waits_for_data
from swarmlab.scheduling.facts.service_data import ServiceData
from swarmlab.scheduling.facts.shared_volumes import group_by_volume
from swarmlab.scheduling.facts.task_states import SlotKey, created_at, is_failover, is_live, tasks_at
from swarmlab.scheduling.moves import MOVE_TO, predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import job_of, list_stopping
from swarmlab.scheduling.scheduler.pending.avoided_tasks import find_held_back, list_rivals
from swarmlab.scheduling.scheduler.pending.pending_tasks import RoundTasks, TaskBatch
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.rules.tied_groups import find_smaller_rivals
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Beginning of the id of a group whose only task returns to its data.
RETURN_GROUP = f"{DATA}:"


class Stage(IntEnum):
    """The kinds of steps, in their order. One of `IN_PLACE` goes earlier if it outranks all evicted tasks."""

    DATA = auto()  # A replica returns to its local data.
    GLOBAL = auto()  # Tasks that have their node already.
    VACATED = auto()  # A successor whose predecessor has stopped for it, so that nothing holds its place.
    EVICTED = auto()  # Successors that need another node, or new tasks with a higher priority.
    IN_PLACE = auto()  # One successor that may take the place of its predecessor.
    JOINT = auto()  # Replicas that return to their data only with their gang or their partners.
    SMALLER_RIVALS = auto()  # New tasks that would find no node after a global service with anti-affinity to them.
    LARGER_GLOBAL = auto()  # That global service.
    SHARING = auto()  # Services with common volumes but no data yet, or new tasks with a higher priority.
    NEW = auto()  # All others that may take any node.
    YIELDING = auto()  # Global tasks that could take the node of a task which they avoid, while that is replaced.
    MOVES = auto()  # The new task of a move, which can be dropped.


class DataReturn(NamedTuple):
    """A task with local data."""

    task: api.Task
    home: DataHome
    needs_gang: bool
    #: Its pending reason, if it lacks only its partners.
    reason: str = ""

    def to_batch(self, suffix: str = "") -> TaskBatch:
        """Return the task as a batch of its own."""
        return TaskBatch.of(f"{RETURN_GROUP}{self.task.id}{suffix}", [self.task])


class RoundStep(NamedTuple):
    """Tasks that are decided together. A strategy gets all batches in one call."""

    stage: Stage
    batches: Sequence[TaskBatch]
    #: If given, no strategy is called, and these nodes are only checked.
    nodes: Mapping[api.TaskId, api.NodeId] = {}
    #: These tasks may only get the node with their data.
    returns: Mapping[api.TaskId, DataReturn] = {}
    #: Tasks that will follow to the same nodes, since they mount the same volumes.
    followers: Sequence[TaskBatch] = ()


def are_all_new(tasks: RoundTasks, view: SchedulerView, host: Host) -> bool:
    """Return whether a round has no claims, and no step but that of `Stage.NEW` with all its tasks."""
    if tasks.preassigned or tasks.moving or tasks.ending or tasks.successors or view.replaced_tasks:
        return False
    for batch in tasks.unassigned:
        container = batch.tasks[0].spec.container
        if container is not None and container.mounts:
            return False
    return not (host.registry.hooks.queues or host.registry.hooks.gangs)


class StepQueue:
    """Yields the steps of a round. `predecessors`: {successor: the task that still runs in its slot}."""

    def __init__(
        self, tasks: RoundTasks, changes: RoundChanges, host: Host, predecessors: Mapping[api.TaskId, api.Task]
    ) -> None:
        self._tasks, self._view, self._snapshot, self._host = tasks, changes.view, changes.view.snapshot, host
        self._predecessors, self._changes, self._placed = predecessors, changes, changes.placed
        #: The global tasks that a later round decides, as from `find_held_back`.
        self.held_back: set[api.TaskId] = set()
        #: The unassigned tasks that no step has yet.
        self._rest = tasks.unassigned
        if host.hooks.queues:
            self._take(lambda batch: bool(job_of(batch.tasks[0])) or batch.tasks[0].job_iteration is not None)
        self._with_gang = {name for batch in self._rest if host.hooks.gangs for name in self._list_gang_tasks(batch)}
        #: The tasks that are bound to their data, and those of them for `Stage.JOINT`. A refusal may change both.
        self.returns: dict[api.TaskId, DataReturn] = {}
        self.joint: dict[api.TaskId, DataReturn] = {}
        #: {id of a batch: `ServiceData.volumes`}
        self._volumes: dict[str, Sequence[str]] = {}

    def __iter__(self) -> Iterator[RoundStep]:
        (preassigned, yielding), smaller, larger = self._split_yielding(), set[str](), set[str]()
        if preassigned and (self._view.has_rivals or any(map(self._find_rivals, preassigned))):
            fixed, free = ([*map(self._to_group, batches)] for batches in (preassigned, self._rest))
            smaller, larger = find_smaller_rivals(fixed, free, self._view, has_gangs=bool(self._host.hooks.gangs))
        yield from self._return_to_data(self._rest, {})
        yield from self._confirm(Stage.GLOBAL, [batch for batch in preassigned if batch.id not in larger])
        sharing = self._take_sharing()
        in_place, evicted = self._take_successors()
        joint = self._take_joint()
        yield from self._order_successors(in_place, self._split_evicted(evicted))
        if joint:
            yield RoundStep(Stage.JOINT, joint, returns=self.joint)
        if smaller:
            yield RoundStep(Stage.SMALLER_RIVALS, self._take(lambda batch: batch.id in smaller))
        yield from self._confirm(Stage.LARGER_GLOBAL, [batch for batch in preassigned if batch.id in larger])
        yield from self._order_sharing(sharing)
        yield RoundStep(Stage.NEW, self._rest)
        yield from self._confirm(Stage.YIELDING, yielding)
        for task in self._tasks.moving:
            target = api.NodeId(task.annotations.labels[MOVE_TO])
            yield RoundStep(Stage.MOVES, [TaskBatch.of(f"move:{task.id}", [task])], {task.id: target})

    def _split_yielding(self) -> tuple[list[TaskBatch], list[TaskBatch]]:
        """Return the tasks that have their nodes: the usual ones, and those of `Stage.YIELDING`."""
        usual, late = list[TaskBatch](), list[TaskBatch]()
        for batch in sorted(self._tasks.preassigned, key=self._avoids_global):
            new = batch.without(self._predecessors)
            if new.tasks and self._avoids_failover(batch):
                late.append(batch.to_part(new.tasks))
                usual.append(batch.without(set(new.names)))
            else:
                usual.append(batch)
        return [batch for batch in usual if batch.tasks], late

    def _find_rivals(self, batch: TaskBatch) -> set[api.ServiceId]:
        return {service for service, _ in list_rivals(self._to_group(batch), self._view)}

    def _avoids_global(self, batch: TaskBatch) -> bool:
        """Return whether its own hard term avoids another global service of this round, which then goes first."""
        own = batch.tasks[0].service_id
        avoided = {aim for each in self._view.hard_terms(own) if each.term.avoid for aim in each.aims} - {own}
        return bool(avoided) and any(other.tasks[0].service_id in avoided for other in self._tasks.preassigned)

    def _avoids_failover(self, batch: TaskBatch) -> bool:
        """Return whether a hard term keeps the batch apart from a pending task that replaces another one."""
        rivals = self._find_rivals(batch)
        tasks = (task for other in self._rest if other.tasks[0].service_id in rivals for task in other.tasks)
        return any(is_failover(task, self._snapshot) for task in tasks)

    def _confirm(self, stage: Stage, batches: Sequence[TaskBatch]) -> Iterator[RoundStep]:
        """Yield steps for tasks that have their nodes. If a rule counts tasks, each successor keeps its place in it."""
        for batch in batches:
            if self._find_rivals(batch):
                self._hold_back(batch)
            parts = [batch]
            if self._view.has_counting_rules(batch.tasks[0].service_id):
                parts = [batch.to_part([task]) for task in batch.tasks if task.id in self._predecessors]
                parts.append(batch.without(self._predecessors).without(self.held_back))
            for part in parts:
                if part.tasks:
                    yield RoundStep(stage, [part], {task.id: task.node_id for task in part.tasks})

    def _hold_back(self, batch: TaskBatch) -> None:
        placed = {name for names, _ in self._placed for name in names}
        new = batch.without(self._predecessors).tasks
        self.held_back |= find_held_back(self._to_group(batch), new, self._changes.view, placed)

    def _take(self, is_wanted: Callable[[TaskBatch], bool]) -> list[TaskBatch]:
        taken = {batch.id: batch for batch in self._rest if is_wanted(batch)}
        self._rest = [batch for batch in self._rest if batch.id not in taken]
        return [*taken.values()]

    def _to_group(self, batch: TaskBatch) -> Group:
        return self._view.register_group(batch.to_group(self._snapshot))

    def _rank(self, batch: TaskBatch) -> int:
        return -batch.to_group(self._snapshot).priority

    def _rank_with_gangs(self, batches: Sequence[TaskBatch]) -> dict[str, int]:
        """Return the rank of each batch. A gang has its lowest priority, and a partner that of its follower."""
        gangs = {gang: self._rank(one) for one in sorted(batches, key=self._rank) if (gang := self._find_gang(one))}
        ranks = {batch.id: gangs.get(self._find_gang(batch), self._rank(batch)) for batch in batches}
        groups = [self._to_group(batch) for batch in batches if not self._find_gang(batch)]
        return ranks | {name: -priority for name, priority in self._view.inherit_priorities(groups).items()}

    def _find_gang(self, batch: TaskBatch) -> str:
        return self._view.gang_of(self._to_group(batch)) if self._host.hooks.gangs else ""

    def _return_to_data(
        self, batches: Sequence[TaskBatch], assigned: Mapping[api.TaskId, api.NodeId]
    ) -> Iterator[RoundStep]:
        found: list[DataReturn] = []
        for batch in batches:
            if data := ServiceData.of_task(self._snapshot, batch.tasks[0], assigned):
                self._volumes[batch.id] = data.volumes
                for task in batch.tasks:
                    home = data.find_home(task.slot)
                    if home and not self._is_faulty_cache(home, batch):
                        found.append(DataReturn(task, home, task.id in self._with_gang))
        self.returns |= {each.task.id: each for each in found}
        for each in sorted(found, key=self._rank_return, reverse=True):
            yield RoundStep(Stage.DATA, [each.to_batch()], {each.task.id: each.home.node}, {each.task.id: each})

    def _is_faulty_cache(self, home: DataHome, batch: TaskBatch) -> bool:
        """Return whether the tasks can do without this volume, and keep failing on its node."""
        if not home.is_optional or home.source not in self._volumes[batch.id]:
            return False
        place = self._view.nodes.index(home.node)
        return place is not None and bool(self._view.nodes.failures_of(self._to_group(batch))[place] >= FAILURES)

    def _take_sharing(self) -> list[list[TaskBatch]]:
        """Return the unbound tasks of each group of pending services with common volumes."""
        if not self._volumes:
            return []
        batches = {batch.id: batch for batch in self._rest if self._with_gang.isdisjoint(batch.names)}
        order = sorted(filter(self._volumes.get, batches), key=lambda name: len(batches[name].tasks))
        groups = group_by_volume({name: self._volumes[name] for name in order})
        shared = [names for names in groups if len({batches[name].tasks[0].service_id for name in names}) > 1]
        taken = {name for names in shared for name in names}
        self._take(lambda batch: batch.id in taken)
        return [[batch for name in names if (batch := batches[name].without(self.returns)).tasks] for names in shared]

    def _order_sharing(self, groups: list[list[TaskBatch]]) -> Iterator[RoundStep]:
        """Yield the services of each group one by one: the first is planned, and the others go where it went."""
        assigned, seen = dict[api.TaskId, api.NodeId](), 0
        ranks = self._rank_with_gangs(self._rest) if groups else {}
        ranked = [(min(map(self._rank, queue)), queue) for queue in groups if queue]
        for rank, queue in sorted(ranked, key=itemgetter(0)):
            if higher := self._take(lambda batch: ranks[batch.id] < rank):  # noqa: B023 - called at once
                yield RoundStep(Stage.SHARING, higher)
            for at, batch in enumerate(queue, 1):
                assigned.update(pair for each in self._placed[seen:] for pair in zip(*each, strict=True))
                seen = len(self._placed)
                yield from self._return_to_data([batch], assigned)
                free = batch.without(self.returns)
                parts = [free.to_part([task]) for task in free.tasks if task.id in self._tasks.successors]
                parts.append(free.without(self._tasks.successors))
                yield from (RoundStep(Stage.SHARING, [part], followers=queue[at:]) for part in parts if part.tasks)

    def _rank_return(self, each: DataReturn) -> tuple[int, ...]:
        """Return a key that is largest for the replica that was on its node last. It gets back its place there."""
        slot = tasks_at(self._snapshot, SlotKey(each.task.service_id, each.task.slot))
        last = max((task.meta.updated_at or 0 for task in slot if task.node_id == each.home.node), default=0)
        return -self._rank(each.to_batch()), last, created_at(each.task)

    def _list_gang_tasks(self, batch: TaskBatch) -> Sequence[api.TaskId]:
        """Return the tasks that are planned with their gang: successors only if not all fit in place of the old."""
        if not self._find_gang(batch):
            return ()
        if old := [self._predecessors[name].id for name in batch.names if name in self._predecessors]:
            old += list_stopping(self._snapshot.tasks_of(batch.tasks[0].service_id))
            wanted = sum(task.id in self._predecessors or not waits_for_data(task) for task in batch.tasks)
            if self._view.without_tasks(old).total_room(self._to_group(batch)) >= wanted:
                return batch.without(self._predecessors).names
        return batch.names

    def _take_successors(self) -> tuple[list[TaskBatch], list[tuple[TaskBatch, api.Task]]]:
        """Return those with a place of their own, and the others with their batches. Drop the bound tasks."""
        free = self._tasks.successors - self.returns.keys() - self._with_gang
        in_place, evicted = list[TaskBatch](), list[tuple[TaskBatch, api.Task]]()
        for batch in self._rest if free else ():
            for task in (each for each in batch.tasks if each.id in free):
                if self._has_place(task):
                    in_place.append(batch.to_part([task]))
                else:
                    evicted.append((batch, task))
        if taken := free | self.returns.keys():
            self._rest = [rest for batch in self._rest if (rest := batch.without(taken)).tasks]
        return in_place, evicted

    def _has_place(self, new: api.Task) -> bool:
        """Return whether the predecessor has a place that no other task of a step may take."""
        old = self._snapshot.task(predecessor_of(new))
        node = self._snapshot.node(old.node_id) if old is not None else None
        if old is None or node is None or node.spec.availability is api.Availability.DRAIN:
            return False
        if not is_live(old):
            return old.spec_version != new.spec_version  # An update has stopped it to make room for this task.
        may_stay = api.node_takes_tasks(node) and meets_constraints(new.spec, node)
        return may_stay or self._view.has_counting_rules(new.service_id)

    def _take_joint(self) -> list[TaskBatch]:
        if not self.returns:
            return []
        gangs = {self._find_gang(each.to_batch()) for each in self.returns.values() if each.needs_gang}
        followers = (self._to_group(each.to_batch()) for each in self.joint.values() if each.reason)
        terms = (term for group in followers for term in self._view.binding_terms(group))
        partners = {aim for each in terms if each.term.hard and not each.term.avoid for aim in each.aims}
        tied = self._take(lambda batch: batch.tasks[0].service_id in partners or self._find_gang(batch) in gangs)
        return [*(each.to_batch("/joint") for each in self.joint.values()), *tied]

    def _split_evicted(self, evicted: Sequence[tuple[TaskBatch, api.Task]]) -> list[tuple[int, TaskBatch]]:
        """Return the batches, each with the number of its step. Usually all have 0, so that a solver gets them at once.

        If a rule counts tasks, as a limit by zone does, those of two nodes could take each other's places in it.
        """
        numbers: dict[str, int] = {}
        parts: dict[tuple[int, str], tuple[TaskBatch, list[api.Task]]] = {}
        for batch, task in evicted:
            old, number = self._predecessors.get(task.id), 0
            if self._view.has_counting_rules(task.service_id):
                number = numbers.setdefault(old.node_id if old else "", len(numbers))
            parts.setdefault((number, batch.id), (batch, []))[1].append(task)
        return [(number, batch.to_part(tasks)) for (number, _), (batch, tasks) in parts.items()]

    def _order_successors(self, in_place: list[TaskBatch], evicted: list[tuple[int, TaskBatch]]) -> Iterator[RoundStep]:
        first, later = min((self._rank(batch) for _, batch in evicted), default=inf), []
        for one in sorted(in_place, key=lambda one: (one.names[0] in self._predecessors, self._rank(one))):
            if one.names[0] not in self._predecessors:
                yield RoundStep(Stage.VACATED, [one])
            elif self._rank(one) < first:
                yield RoundStep(Stage.IN_PLACE, [one])
            else:
                later.append(RoundStep(Stage.IN_PLACE, [one]))
        if evicted:
            yield from self._order_evicted(evicted)
        yield from later

    def _order_evicted(self, evicted: list[tuple[int, TaskBatch]]) -> Iterator[RoundStep]:
        """Yield their steps by priority, among those of new tasks that outrank one."""
        numbers = {gang: number for number, batch in evicted if (gang := self._find_gang(batch))}
        members = self._take(lambda batch: self._find_gang(batch) in numbers)
        entries = [*evicted, *((numbers[self._find_gang(batch)], batch) for batch in members)]
        ranks = self._rank_with_gangs([*self._rest, *(batch for _, batch in entries)])
        last = max(ranks[batch.id] for _, batch in evicted)
        entries += [(len(evicted), new) for new in self._take(lambda batch: ranks[batch.id] < last)]
        entries.sort(key=lambda entry: (ranks[entry[1].id], entry[0]))
        for _, own in groupby(entries, key=itemgetter(0)):
            yield RoundStep(Stage.EVICTED, [batch for _, batch in own])
