"""Orders the tasks of a scheduling round into steps: tasks with the fewest options first. It places nothing."""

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

#: Prefix of the id of a single-task group whose replica returns to the node with its data.
RETURN_GROUP = f"{DATA}:"


class Stage(IntEnum):
    """The kinds of steps of a round, in their order.

    An `IN_PLACE` step runs before `EVICTED` if it has a higher priority than all evicted tasks.
    """

    DATA = auto()  # A replica that returns to the node with its local data.
    GLOBAL = auto()  # Preassigned tasks, such as those of global services.
    VACATED = auto()  # A replacement whose old task has already stopped, so that it has no reservation.
    EVICTED = auto()  # Replacements that need another node, and new tasks with a higher priority than theirs.
    IN_PLACE = auto()  # One replacement that may use the capacity of its old task.
    JOINT = auto()  # Replicas that can return to their data only together with their gang or affinity partners.
    SMALLER_RIVALS = auto()  # New tasks that would find no node after a global service with anti-affinity to them.
    LARGER_GLOBAL = auto()  # The global services that wait for `SMALLER_RIVALS`.
    SHARING = auto()  # Services that share volumes without data yet, and new tasks with a higher priority.
    NEW = auto()  # All other tasks that may go to any node.
    YIELDING = auto()  # Global tasks with anti-affinity to a failover task, whose node they could otherwise take.
    MOVES = auto()  # The new task of a move. It comes last because a move can be dropped.


class DataReturn(NamedTuple):
    """A pending task that should return to `home`, the node with its local data."""

    task: api.Task
    home: DataHome
    needs_gang: bool
    #: The pending reason, if only unmet affinity to other tasks keeps the task off that node.
    reason: str = ""

    def to_batch(self, suffix: str = "") -> TaskBatch:
        """Return the task as a batch of its own."""
        return TaskBatch.of(f"{RETURN_GROUP}{self.task.id}{suffix}", [self.task])


class RoundStep(NamedTuple):
    """Tasks that are decided together. A strategy gets all batches in one call."""

    stage: Stage
    batches: Sequence[TaskBatch]
    #: {task: preselected node}. If not empty, no strategy is called, and these nodes are only checked.
    nodes: Mapping[api.TaskId, api.NodeId] = {}
    #: The tasks that may only go to the node with their data.
    returns: Mapping[api.TaskId, DataReturn] = {}
    #: Tasks of later steps that must go to the same nodes, since they mount the same volumes.
    followers: Sequence[TaskBatch] = ()


def are_all_new(tasks: RoundTasks, view: SchedulerView, host: Host) -> bool:
    """Return whether all pending tasks are plain new tasks, which need only `Stage.NEW` and no reservations."""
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
        #: Global tasks that are postponed, because a task that they have anti-affinity to may soon need their node.
        self.held_back: set[api.TaskId] = set()
        #: The unassigned tasks that are not yet part of a step.
        self._rest = tasks.unassigned
        if host.hooks.queues:
            self._take(lambda batch: bool(job_of(batch.tasks[0])) or batch.tasks[0].job_iteration is not None)
        self._with_gang = {name for batch in self._rest if host.hooks.gangs for name in self._list_gang_tasks(batch)}
        #: `returns` has the tasks that are bound to the node with their data, and `joint` those to retry in
        #: `Stage.JOINT`. The round changes both when a node refuses a task.
        self.returns: dict[api.TaskId, DataReturn] = {}
        self.joint: dict[api.TaskId, DataReturn] = {}
        #: {batch id: the volumes that its service mounts}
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
        """Split the preassigned tasks into those to confirm early, and those that must yield to failover tasks."""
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
        """Return whether the batch has hard anti-affinity to another global service of this round, which goes first."""
        own = batch.tasks[0].service_id
        avoided = {aim for each in self._view.hard_terms(own) if each.term.avoid for aim in each.aims} - {own}
        return bool(avoided) and any(other.tasks[0].service_id in avoided for other in self._tasks.preassigned)

    def _avoids_failover(self, batch: TaskBatch) -> bool:
        """Return whether the batch has hard anti-affinity to a pending task that replaces a task of its slot."""
        rivals = self._find_rivals(batch)
        tasks = (task for other in self._rest if other.tasks[0].service_id in rivals for task in other.tasks)
        return any(is_failover(task, self._snapshot) for task in tasks)

    def _confirm(self, stage: Stage, batches: Sequence[TaskBatch]) -> Iterator[RoundStep]:
        """Yield the steps that check preassigned tasks.

        If a rule counts tasks, each replacement gets its own step, so that no other task takes its share of the limit.
        """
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
        """Return {batch id: negated priority}, by which lower values go first.

        A gang has the lowest priority of its members. A batch that another batch needs for affinity inherits that
        batch's priority, if it is higher.
        """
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
        """Return whether the data is an optional volume, and the batch's tasks keep failing on the node that has it."""
        if not home.is_optional or home.source not in self._volumes[batch.id]:
            return False
        place = self._view.nodes.index(home.node)
        return place is not None and bool(self._view.nodes.failures_of(self._to_group(batch))[place] >= FAILURES)

    def _take_sharing(self) -> list[list[TaskBatch]]:
        """Take the batches of services that share volumes out of `_rest`, and return one list for each such set.

        Tasks that return to the node with their data are omitted.
        """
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
        """Yield steps for services that share volumes, one service at a time, so that later ones follow the first."""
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
        """Return a sort key for replicas that return to their data; the largest goes first.

        Higher priorities go first, and then the replica that was on its node most recently.
        """
        slot = tasks_at(self._snapshot, SlotKey(each.task.service_id, each.task.slot))
        last = max((task.meta.updated_at or 0 for task in slot if task.node_id == each.home.node), default=0)
        return -self._rank(each.to_batch()), last, created_at(each.task)

    def _list_gang_tasks(self, batch: TaskBatch) -> Sequence[api.TaskId]:
        """Return the batch's tasks that must be planned together with their gang.

        Replacement tasks are included only if they do not all fit into the capacity that the old tasks free.
        """
        if not self._find_gang(batch):
            return ()
        if old := [self._predecessors[name].id for name in batch.names if name in self._predecessors]:
            old += list_stopping(self._snapshot.tasks_of(batch.tasks[0].service_id))
            wanted = sum(task.id in self._predecessors or not waits_for_data(task) for task in batch.tasks)
            if self._view.without_tasks(old).total_room(self._to_group(batch)) >= wanted:
                return batch.without(self._predecessors).names
        return batch.names

    def _take_successors(self) -> tuple[list[TaskBatch], list[tuple[TaskBatch, api.Task]]]:
        """Take the replacement tasks out of `_rest`, and return (in place, evicted).

        The first list has a batch for each task that can use its old task's capacity. The second has (batch, task) for
        the others. Tasks that return to their data leave `_rest`, too.
        """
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
        """Return whether the old task leaves capacity, or a share of a limit, that only `new` may use."""
        old = self._snapshot.task(predecessor_of(new))
        node = self._snapshot.node(old.node_id) if old is not None else None
        if old is None or node is None or node.spec.availability is api.Availability.DRAIN:
            return False
        if not is_live(old):
            return old.spec_version != new.spec_version  # An update stopped `old` to free capacity for `new`.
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
        """Return (step number, batch) pairs for evicted tasks. Usually all are in step 0, so a solver gets all at once.

        If a rule counts tasks, as a limit per zone does, the tasks from each old node get a separate step. Otherwise
        tasks from two nodes could take each other's share of the limit.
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
        """Yield the steps of evicted tasks by priority, interleaved with new tasks that outrank any evicted task."""
        numbers = {gang: number for number, batch in evicted if (gang := self._find_gang(batch))}
        members = self._take(lambda batch: self._find_gang(batch) in numbers)
        entries = [*evicted, *((numbers[self._find_gang(batch)], batch) for batch in members)]
        ranks = self._rank_with_gangs([*self._rest, *(batch for _, batch in entries)])
        last = max(ranks[batch.id] for _, batch in evicted)
        entries += [(len(evicted), new) for new in self._take(lambda batch: ranks[batch.id] < last)]
        entries.sort(key=lambda entry: (ranks[entry[1].id], entry[0]))
        for _, own in groupby(entries, key=itemgetter(0)):
            yield RoundStep(Stage.EVICTED, [batch for _, batch in own])
