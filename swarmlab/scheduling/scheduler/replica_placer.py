"""Places the tasks whose slot has a past: those with data on a node, and the successors of running tasks."""

from collections.abc import Collection, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Record
from swarmlab.plugin import Group, Host, Placement, Refusals, Reservation, read_only
from swarmlab.scheduling.facts.data_nodes import (
    DATA,
    WAITS_FOR,
    WAITS_FOR_ROOM,
    DataHome,
    describe_unready,
    find_longest_wait,
)
from swarmlab.scheduling.facts.replica_data import ServiceData
from swarmlab.scheduling.facts.task_states import created_at
from swarmlab.scheduling.moves import is_stop_first, predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node, to_group
from swarmlab.scheduling.scheduler.filters import refusal_reason, refusal_texts
from swarmlab.scheduling.scheduler.group_placer import GroupPlacer, UnplacedTasks
from swarmlab.scheduling.scheduler.pending_tasks import PendingTasks, TaskBatch
from swarmlab.scheduling.scheduler.predecessors import Predecessors
from swarmlab.scheduling.scheduler.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.view import SchedulerView


class ReplicaPlacer:
    """Decides about such tasks one at a time, and keeps new replicas away from the volumes of others."""

    def __init__(
        self,
        changes: RoundChanges,
        host: Host,
        pending_tasks: PendingTasks,
        groups: GroupPlacer,
        predecessors: Predecessors,
    ) -> None:
        #: When the first limited wait for data ends; None if there is none.
        self.retry_at: api.Instant | None = None
        self._changes, self._host, self._snapshot = changes, host, changes.view.snapshot
        self._pending_tasks, self._groups, self._predecessors = pending_tasks, groups, predecessors
        #: {task that cannot return to its data: that node and why not, as fields of an event}
        self._displaced: dict[api.TaskId, dict[str, str]] = {}
        #: {id of a batch: its data}, if its tasks would use the volume of another replica on some nodes.
        self._common_volumes: dict[str, ServiceData] = {}
        #: {id of a batch: the task of a gang, and all nodes but that with its data}. It is planned with its gang.
        self._members: dict[str, tuple[TaskBatch, Refusals]] = {}
        #: Room on their nodes for the tasks that wait for their data. Only a task that was there may take it.
        self._held: list[tuple[Group, int]] = []

    def place_singles(self, batches: Sequence[TaskBatch], successors: Collection[api.TaskId]) -> list[TaskBatch]:
        """Decide about the tasks with data on a node, and then about successors. Return the batches of the rest."""
        singles: list[tuple[TaskBatch, DataHome | None]] = []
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
            if tasks and not self._lacks_gang(batch, service):
                for name, task in zip(names, tasks, strict=True):
                    singles.append((TaskBatch(name, (task,), (task.id,)), data.find_home(task.slot)))
        decided = {one.names[0] for one, home in singles if home and self._return_to_data(one, home)}
        if self._displaced:
            self._changes.subscribe(self._on_assigned)
        for one in (one for one, _ in singles if one.names[0] in successors and one.names[0] not in decided):
            if self._place_successor(one):
                decided.add(one.names[0])
        self._changes.count_on_nodes(self._held, 1)
        rest = [left for batch in batches if (left := batch.without(decided)).tasks] if decided else batches
        return [*(batch for batch, _ in self._members.values()), *rest]

    def _lacks_gang(self, batch: TaskBatch, service: api.Service) -> bool:
        """Return whether the tasks are in a gang, and do not all fit in place of the old ones."""
        if not self._host.hooks.gangs:
            return False
        group = to_group(f"gang:{batch.id}", batch.tasks[0], service, len(batch.tasks))
        old = [predecessor_of(task) for task in batch.tasks if task.id in self._predecessors]
        old += _list_stopping(self._snapshot.tasks_of(service.id))
        return bool(self._host.gang(group)) and self._changes.view.without_tasks(old).total_room(group) < group.count

    def _joins_gang(self, task: api.Task, group: Group) -> bool:
        """Return whether the task is planned with its gang. One whose predecessor counts has the place of that."""
        return bool(task.id not in self._predecessors and self._host.hooks.gangs and self._host.gang(group))

    def _return_to_data(self, one: TaskBatch, home: DataHome) -> bool:
        """Place a task on the node with its data, or let it wait for that. Return False if it may take another node."""
        task, node, place = one.tasks[0], self._snapshot.node(home.node), self._changes.view.nodes.index(home.node)
        service = self._snapshot.service(task.service_id)
        assert service is not None, "its data was found by the service"
        if node is None or place is None:
            self._displaced[task.id] = {"node": home.node, "hostname": "", "why": "its data was given up"}
            return False
        group = self._changes.view.register_group(to_group(f"data:{task.id}", task, service, 1))
        with self._predecessors.in_place_of(one.tasks):
            refusals = [each for each in self._changes.view.refusals(group) if each.mask[place]]
            if not refusals and self._joins_gang(task, group):
                others = read_only(np.arange(len(self._changes.view.nodes)) != place)
                member = replace(one, id=f"{group.id}/gang")
                self._members[member.id] = member, Refusals(others, f"without its {home.text}", plugin=DATA)
                return True
            if not refusals:
                placement = Placement(group.id, np.array([place]), np.ones(1, np.int64))
                self._changes.assign(group, placement, one, placement.nodes, self._changes.assigned, None)
                self._changes.add_record("placed", group, None, placement, 0)
                return True
            text = _describe_wait(self._changes.view, group, home, node, place)
        longest = find_longest_wait(service.spec, home, node)
        if longest is not None and self._changes.view.now < (end := api.after(created_at(task), longest)):
            self.retry_at = min(self.retry_at or end, end)
            text += f", for at most {api.format_duration(longest)}"
        elif longest is not None and not _will_take(self._changes.view, group, node, place):
            why = str(refusal_reason(refusals, place))
            self._displaced[task.id] = {"node": node.id, "hostname": api.node_name(node), "why": why}
            return False
        self._await_data(group, task, text)
        if task.id in self._predecessors:
            self._predecessors.note_blocked(task, group, place)
        elif _may_hold_room(self._changes.view, group, place):
            amounts = Reservation(nano_cpus=group.reservation.nano_cpus, memory_bytes=group.reservation.memory_bytes)
            held = self._changes.view.register_group(replace(group, id=f"held:{task.id}", reservation=amounts))
            self._held.append((held, place))
        return True

    def _await_data(self, group: Group, task: api.Task, text: str) -> None:
        self._pending_tasks.set_codes([(task.id, DATA)])
        self._changes.leave_pending(group, (task,), (text,), (api.Shortage(DATA, text, 0),), None)

    def _place_successor(self, one: TaskBatch) -> bool:
        """Decide about the new task of an update or a drain. Return False if it is planned with its gang."""
        task, group = one.tasks[0], self._groups.to_group(one)
        assert group is not None, "its service exists"
        if self._joins_gang(task, group):
            return False
        with self._predecessors.in_place_of(one.tasks):
            for unplaced in self.place_apart([one]):
                if is_stop_first(task) and not self._changes.view.capacity(unplaced.group).any():
                    self._predecessors.note_blocked(task, unplaced.group, None)
                self._groups.give_reason(unplaced)
        return True

    def place_apart(self, batches: Sequence[TaskBatch]) -> list[UnplacedTasks]:
        """Place the batches, and give replicas with a common volume a node each. Return the tasks that are left.

        If no such node is left, new replicas share a volume. One that has left its data does so only if others do.
        """
        if not self._members:
            return self._place_by_volumes(batches)
        with self._changes.refusing([], {name: [others] for name, (_, others) in self._members.items()}):
            return self._place_by_volumes(batches)

    def _place_by_volumes(self, batches: Sequence[TaskBatch]) -> list[UnplacedTasks]:
        common = {batch.id: self._common_volumes[batch.id] for batch in batches if batch.id in self._common_volumes}
        if not common:
            return self._groups.place(batches)
        taken = {name: [_refuse_other_volumes(self._changes.view, data)] for name, data in common.items()}
        apart = [replace(each, id=f"{each.id}/apart", is_apart=True) if each.id in common else each for each in batches]
        with self._changes.refusing([], {f"{name}/apart": refusals for name, refusals in taken.items()}):
            left = self._groups.place(apart)
        sharing = []
        for rest in (each.batch for each in left if each.batch.is_apart):
            batch = replace(rest, id=rest.id.removesuffix("/apart"), is_apart=False)
            displaced = [task for task in batch.tasks if task.id in self._displaced]
            group = self._groups.to_group(batch) if displaced else None
            is_open = group is not None and self._changes.view.capacity(group).any()
            if group and is_open and not _shares_volumes(common[batch.id], self._snapshot.tasks_of(group.service)):
                for task in displaced:
                    self._await_data(group, task, WAITS_FOR_ROOM + taken[batch.id][0].reason)
                batch = batch.without(self._displaced)
            sharing += [batch] if batch.tasks else []
        return [*(each for each in left if not each.batch.is_apart), *self._groups.place(sharing)]

    def _on_assigned(self, group: Group, tasks: Sequence[api.Task], nodes: Sequence[api.NodeId]) -> None:
        for task, node in zip(tasks, nodes, strict=True):
            if task.id in self._displaced and node != self._displaced[task.id]["node"]:
                fields = {"service": group.service_name, "slot": task.slot, "task": task.id, "to": node}
                self._changes.records.append(Record("data-left-behind", fields | self._displaced[task.id]))


def _list_stopping(tasks: Sequence[api.Task]) -> list[api.TaskId]:
    """Return the tasks that are to stop, and still hold their room."""
    return [task.id for task in tasks if occupies_node(task) and not is_active(task)]


def _will_take(view: SchedulerView, group: Group, node: api.Node, place: int) -> bool:
    """Return whether the node takes the group once its stopping tasks have ended, or it is connected again."""
    stopping = _list_stopping(view.snapshot.tasks_on(node.id))
    # Such a task holds its resources and ports, but no longer counts. So its removal is only about those.
    lacks_room = any(each.mask[place] and each.kind == "room" for each in view.without_tasks(stopping).refusals(group))
    is_away = node.status.state in (api.NodeState.UNKNOWN, api.NodeState.DISCONNECTED)
    may_be_ready = is_away and node.spec.availability is api.Availability.ACTIVE
    passing = {"room": not lacks_room, "unready": may_be_ready, "": bool(stopping)}
    return all(passing.get(each.kind) for each in view.refusals(group) if each.mask[place])


def _may_hold_room(view: SchedulerView, group: Group, place: int) -> bool:
    """Return whether the node may take the group one day, so that the room which other tasks free is kept for it."""
    nodes, wanted = view.nodes, group.reservation
    is_large = wanted.nano_cpus <= nodes.cpu_total[place] and wanted.memory_bytes <= nodes.memory_total[place]
    return bool(is_large) and not any(each.mask[place] and each.kind == "node" for each in view.refusals(group))


def _describe_wait(view: SchedulerView, group: Group, home: DataHome, node: api.Node, place: int) -> str:
    """Return the error of a task that waits for the node with its data."""
    start = f"{WAITS_FOR}its {home.text} on {api.node_name(node)}"
    if unready := describe_unready(node):
        return f"{start}, which is {unready}"
    reasons = refusal_texts(group, view.table, view.refusals(group), place)
    return f"{start}, which refuses it ({'; '.join(reasons.values())})"


def _refuse_other_volumes(view: SchedulerView, data: ServiceData) -> Refusals:
    """Return the nodes on which a replica has its data in the volume that all replicas mount."""
    mask = np.zeros(len(view.nodes), np.bool_)
    for node in filter(None, data.common_nodes.values()):
        if (place := view.table.base.node_rows.index.get(node)) is not None:
            mask[place] = True
    return Refusals(read_only(mask), f"volume {data.common_volume} of another replica", plugin=DATA)


def _shares_volumes(data: ServiceData, tasks: Sequence[api.Task]) -> bool:
    """Return whether some replicas with these tasks use one volume together, as those of a web server may."""
    nodes = [node for slot in {task.slot for task in tasks if is_active(task)} if (node := data.common_nodes.get(slot))]
    return len(set(nodes)) < len(nodes)
