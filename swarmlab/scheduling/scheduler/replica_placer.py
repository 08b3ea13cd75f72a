"""Places replicas with local data, and the successors of running tasks."""

from collections.abc import Collection, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Host, Refusals, read_only
from swarmlab.scheduling.facts.constraint import meets_constraints
from swarmlab.scheduling.facts.data_nodes import DATA, WAITS_FOR_ROOM, DataHome, name_on_node, waits_for_data
from swarmlab.scheduling.facts.replica_data import ServiceData
from swarmlab.scheduling.moves import predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node, to_group
from swarmlab.scheduling.scheduler.data_returns import DataReturns, list_stopping
from swarmlab.scheduling.scheduler.group_placer import GroupPlacer, UnplacedTasks
from swarmlab.scheduling.scheduler.pending_tasks import TaskBatch
from swarmlab.scheduling.scheduler.predecessors import Predecessors
from swarmlab.scheduling.scheduler.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.view import SchedulerView

#: End of the id of a batch whose tasks each need a node of their own.
_APART = "/apart"


class ReplicaPlacer:
    """Decides about such tasks one at a time, and keeps new replicas away from the volumes of others."""

    def __init__(
        self, changes: RoundChanges, host: Host, groups: GroupPlacer, predecessors: Predecessors, returns: DataReturns
    ) -> None:
        self._changes, self._host, self._snapshot = changes, host, changes.view.snapshot
        self._groups, self._predecessors, self._returns = groups, predecessors, returns
        #: {id of a batch: its data}, if its tasks would use the volume of another replica on some nodes.
        self._common_volumes: dict[str, ServiceData] = {}
        #: The successors that may take the node of their predecessor, each as a batch.
        self._successors: list[TaskBatch] = []
        #: The other successors: {the node on which a rule may count their predecessors, or "": their batches}
        self._evicted: dict[str, list[TaskBatch]] = {}
        #: Gangs with a task that is bound to its data. They are planned while no held room counts as a member.
        self._gangs: set[str] = set()

    def return_to_data(self, batches: Sequence[TaskBatch], successors: Collection[api.TaskId]) -> list[TaskBatch]:
        """Decide about the tasks with data on a node. Return the batches of the others."""
        singles: list[tuple[TaskBatch, DataHome | None]] = []
        whole: set[api.TaskId] = set()
        for batch in batches:
            first, container = batch.tasks[0], batch.tasks[0].spec.container
            if not successors and not (container is not None and container.mounts):
                continue
            if (service := self._snapshot.service(first.service_id)) is None:
                continue
            data = ServiceData(self._snapshot, service, replace(service.spec, task=first.spec))
            tasks = [task for task in batch.tasks if data.sources or task.id in successors]
            names = [batch.id if len(batch.tasks) == 1 else f"{batch.id}/{task.id}" for task in tasks]
            if data.may_meet:
                self._common_volumes |= dict.fromkeys((batch.id, *names), data)
            whole.update(self._list_gang_tasks(batch, service) if tasks else ())
            for name, task in zip(names, tasks, strict=True):
                singles.append((TaskBatch(name, (task,), (task.id,)), data.find_home(task.slot)))
        if not singles:
            return [*batches]
        bound = self._returns.decide([(one, home) for one, home in singles if home], whole)
        self._gangs = {self._find_gang(one) for one, _ in singles if one.names[0] in bound and one.names[0] in whole}
        free = set(successors) - bound - whole
        evicted = {one.names[0] for one, _ in singles if one.names[0] in free and self._is_evicted(one.tasks[0])}
        in_place = free - evicted
        self._successors = sorted((one for one, _ in singles if one.names[0] in in_place), key=self._rank)
        services = {one.tasks[0].service_id for one, _ in singles if one.names[0] in evicted}
        has_rules = any(map(self._changes.view.has_counting_rules, sorted(services)))
        for batch in batches:
            parts: dict[str, list[api.Task]] = {}
            for task in (task for task in batch.tasks if task.id in evicted):
                old = self._snapshot.task(predecessor_of(task)) if has_rules and task.id in self._predecessors else None
                parts.setdefault(old.node_id if old else "", []).append(task)
            for node, tasks in parts.items():
                name = batch.id if len(tasks) == len(batch.tasks) else f"{batch.id}/{tasks[0].id}"
                self._evicted.setdefault(node, []).append(
                    TaskBatch(name, tuple(tasks), tuple(task.id for task in tasks))
                )
        decided = bound | free
        return [rest for batch in batches if (rest := batch.without(decided)).tasks]

    def _rank(self, batch: TaskBatch) -> int:
        group = self._groups.to_group(batch)
        return -group.priority if group else 0

    def _is_evicted(self, task: api.Task) -> bool:
        old = self._snapshot.task(predecessor_of(task))
        node = self._snapshot.node(old.node_id) if old is not None and occupies_node(old) else None
        return node is None or not (api.node_takes_tasks(node) and meets_constraints(task.spec, node))

    def _list_gang_tasks(self, batch: TaskBatch, service: api.Service) -> Sequence[api.TaskId]:
        """Return the tasks that are planned with their gang: successors only if not all fit in place of the old."""
        if not self._find_gang(batch):
            return ()
        group = to_group(f"gang:{batch.id}", batch.tasks[0], service, len(batch.tasks))
        old = [predecessor_of(task) for task in batch.tasks if task.id in self._predecessors]
        old += list_stopping(self._snapshot.tasks_of(service.id))
        wanted = sum(task.id in self._predecessors or not waits_for_data(task) for task in batch.tasks)
        if self._changes.view.without_tasks(old).total_room(group) < wanted:
            return batch.names
        return [name for name in batch.names if name not in self._predecessors]

    def _find_gang(self, batch: TaskBatch) -> str:
        group = self._groups.to_group(batch) if self._host.hooks.gangs else None
        return self._host.gang(group) if group is not None else ""

    def place_successors(self, batches: list[TaskBatch]) -> list[TaskBatch]:
        """Decide about the successors, and then about the joint returns. Return the other `batches`."""
        for one in self._successors:
            self._place_successors([one], is_evicted=False)
        together, batches = self._find_joint(batches) if self._gangs or self._returns.joint else ([], batches)
        if self._evicted:
            lowest = max(self._rank(batch) for own in self._evicted.values() for batch in own)
            gangs = {self._find_gang(batch) for batch in batches if self._rank(batch) >= lowest} - {""}
            if urgent := {
                each.id: each for each in batches if self._rank(each) < lowest and self._find_gang(each) not in gangs
            }:
                self._evicted.setdefault("", []).extend(urgent.values())
                batches = [each for each in batches if each.id not in urgent]
        steps: dict[tuple[int, bool, str], list[TaskBatch]] = {}
        for node, own in self._evicted.items():
            for batch in own:
                steps.setdefault((self._rank(batch) if len(self._evicted) > 1 else 0, not node, node), []).append(batch)
        for key in sorted(steps):
            self._place_successors(steps[key], is_evicted=True)
        if together:
            self._place_joint(together)
        return batches

    def _place_successors(self, batches: Sequence[TaskBatch], *, is_evicted: bool) -> None:
        with self._returns.in_place_of([task for batch in batches for task in batch.tasks], is_evicted=is_evicted):
            for unplaced in self.place_apart(batches, may_search=is_evicted):
                if not self._changes.view.capacity(unplaced.group).any():
                    for task in unplaced.batch.tasks:
                        self._predecessors.note_blocked(task, unplaced.group, None)
                self._groups.give_reason(unplaced)

    def _find_joint(self, batches: Sequence[TaskBatch]) -> tuple[list[TaskBatch], list[TaskBatch]]:
        joint = self._returns.joint
        terms = (term for each in joint.values() if each.error for term in self._changes.view.binding_terms(each.group))
        partners = {aim for each in terms if each.term.hard and not each.term.avoid for aim in each.aims}
        together, others = [each.batch for each in joint.values()], list[TaskBatch]()
        for batch in batches:
            is_tied = batch.tasks[0].service_id in partners or self._find_gang(batch) in self._gangs
            (together if is_tied else others).append(batch)
        return together, others

    def _place_joint(self, batches: Sequence[TaskBatch]) -> None:
        joint = self._returns.joint
        with self._returns.without_held_room(lambda _: True), self._returns.planning_joint():
            with self._changes.refusing([], {each.batch.id: [each.refusals] for each in joint.values()}):
                left = self.place_apart(batches)
            for unplaced in left:
                waiting = joint.get(unplaced.batch.names[0])
                if waiting is not None and waiting.error:
                    self._returns.leave_waiting(waiting.group, waiting.batch.tasks[0], waiting.error)
                else:
                    self._groups.give_reason(unplaced)

    def place_apart(self, batches: Sequence[TaskBatch], *, may_search: bool = False) -> list[UnplacedTasks]:
        """Place the batches, and give replicas with a common volume a node each. Return the tasks that are left.

        If no such node is left, new replicas share a volume. One that has left its data does so only if others do.
        """
        common = {batch.id: self._common_volumes[batch.id] for batch in batches if batch.id in self._common_volumes}
        if not common:
            return self._groups.place(batches, may_search=may_search)
        taken = {name + _APART: [_refuse_other_volumes(self._changes.view, data)] for name, data in common.items()}
        apart = [replace(each, id=each.id + _APART, is_apart=True) if each.id in common else each for each in batches]
        with self._changes.refusing([], taken):
            left = self._groups.place(apart, may_search=may_search)
            if not any(each.batch.is_apart for each in left):
                return left
            # A gang that has failed is planned again as a whole, with as many tasks apart as there are such nodes.
            again, sharing = [], []
            for each in (each for each in left if each.shortage or each.batch.is_apart):
                if not each.batch.is_apart:
                    again.append(each.batch)
                    continue
                first, rest = each.batch.split(self._changes.view.total_room(each.group) if each.shortage else 0)
                again.append(first)
                sharing.append(self._to_sharing(rest, taken[rest.id][0].reason))
            final = [each for each in left if not (each.shortage or each.batch.is_apart)]
            return [*final, *self._groups.place([batch for batch in (*again, *sharing) if batch.tasks])]

    def _to_sharing(self, apart: TaskBatch, volume: str) -> TaskBatch:
        """Return the tasks that may share a volume. The others are left waiting."""
        batch = replace(apart, id=apart.id.removesuffix(_APART), is_apart=False)
        displaced = [task for task in batch.tasks if task.id in self._returns.displaced]
        group = self._groups.to_group(batch) if displaced else None
        if group is None or not self._changes.view.capacity(group).any():
            return batch
        if _shares_volumes(self._common_volumes[batch.id], self._snapshot.tasks_of(group.service)):
            return batch
        for task in displaced:
            self._returns.leave_waiting(group, task, WAITS_FOR_ROOM + volume)
        return batch.without(self._returns.displaced)


def _refuse_other_volumes(view: SchedulerView, data: ServiceData) -> Refusals:
    """Return the nodes on which a replica has its data in the volume that all replicas mount."""
    mask = np.zeros(len(view.nodes), np.bool_)
    for node in filter(None, data.common_nodes.values()):
        if (place := view.table.base.node_rows.index.get(node)) is not None:
            mask[place] = True
    return Refusals(
        read_only(mask), f"volume {name_on_node(data.common_volume, data.name)} of another replica", plugin=DATA
    )


def _shares_volumes(data: ServiceData, tasks: Sequence[api.Task]) -> bool:
    """Return whether some replicas with these tasks use one volume together, as those of a web server may."""
    nodes = [node for slot in {task.slot for task in tasks if is_active(task)} if (node := data.common_nodes.get(slot))]
    return len(set(nodes)) < len(nodes)
