"""Returns tasks to the nodes with their local data, or lets them wait for these nodes."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import filterfalse
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Record
from swarmlab.plugin import Group, Host, Placement, Refusals, Reservation, read_only
from swarmlab.scheduling.facts.data_nodes import (
    DATA,
    WAITS_FOR,
    WAITS_FOR_PLACE,
    DataHome,
    describe_unready,
    find_longest_wait,
)
from swarmlab.scheduling.facts.job_labels import priority_of
from swarmlab.scheduling.facts.task_states import SlotKey, created_at, reservations, tasks_at
from swarmlab.scheduling.moves import is_stop_first, predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node, to_group
from swarmlab.scheduling.scheduler.filters import refusal_reason, refusal_texts
from swarmlab.scheduling.scheduler.pending_tasks import PendingTasks, TaskBatch
from swarmlab.scheduling.scheduler.predecessors import Predecessors
from swarmlab.scheduling.scheduler.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.view import SchedulerView

#: Beginning of the id of a group whose only task returns to its data.
RETURN_GROUP = f"{DATA}:"


class HeldRoom(NamedTuple):
    """The CPUs and the memory of a task that waits, on the node with its data."""

    group: Group
    place: int
    #: The task, if it will not start soon, so that a global task may borrow the room.
    lender: api.Task | None = None


class JointReturn(NamedTuple):
    """A task whose node has room, and that can start only with its gang or its partners."""

    batch: TaskBatch
    group: Group
    #: All other nodes.
    refusals: Refusals
    #: Its error if it gets no node; empty: that of its gang.
    error: str
    #: Stands for it on its node until it is planned.
    room: HeldRoom


class DataReturns:
    """The returns of one round. The room of a task that waits is held on its node."""

    def __init__(
        self, changes: RoundChanges, host: Host, pending_tasks: PendingTasks, predecessors: Predecessors
    ) -> None:
        #: When the first limited wait ends; None if there is none.
        self.retry_at: api.Instant | None = None
        #: {task that cannot return to its data: that node and why not, as fields of an event}
        self.displaced: dict[api.TaskId, dict[str, str]] = {}
        #: Those that have no node yet.
        self.joint: dict[api.TaskId, JointReturn] = {}
        self._changes, self._host, self._snapshot = changes, host, changes.view.snapshot
        self._pending_tasks, self._predecessors = pending_tasks, predecessors
        self._held_room: list[HeldRoom] = []

    def decide(self, tasks: Sequence[tuple[TaskBatch, DataHome]], whole: Collection[api.TaskId]) -> set[api.TaskId]:
        """Decide about batches of one task each. Return the tasks that are not free to take any node.

        `whole`: the tasks that must be planned with their gangs.
        """
        tasks = sorted(tasks, key=lambda pair: self._find_claim(pair[0].tasks[0], pair[1]), reverse=True)
        bound = {one.names[0] for one, home in tasks if self._return(one, home, is_joint=one.names[0] in whole)}
        # Only now, since no room is held against a task whose data is on that node, too.
        self._count(self._held_room, 1)
        if self.displaced or self.joint:
            self._changes.subscribe(self._on_assigned)
        return bound

    def _find_claim(self, task: api.Task, home: DataHome) -> tuple[int, ...]:
        """Return a key that is largest for the replica that was on its node last. It gets back its place there."""
        slot = tasks_at(self._snapshot, SlotKey(task.service_id, task.slot))
        last = max((each.meta.updated_at or 0 for each in slot if each.node_id == home.node), default=0)
        return priority_of(task.service_annotations.labels), last, created_at(task)

    def _return(self, one: TaskBatch, home: DataHome, *, is_joint: bool) -> bool:
        """Place a task on the node with its data, or let it wait for that. Return False if it may take another node."""
        changes, task = self._changes, one.tasks[0]
        node, place = self._snapshot.node(home.node), changes.view.nodes.index(home.node)
        if node is None or place is None:
            self.displaced[task.id] = {"node": home.node, "hostname": "", "why": "its data was given up"}
            return False
        service = self._snapshot.service(task.service_id)
        assert service is not None, "its data was found by the service"
        group = changes.view.register_group(to_group(f"{RETURN_GROUP}{task.id}", task, service, 1))
        with self._predecessors.in_place_of(one.tasks):
            refusals = [each for each in changes.view.refusals(group) if each.mask[place]]
            if not (refusals or is_joint):
                placement = Placement(group.id, np.array([place]), np.ones(1, np.int64))
                changes.assign(group, placement, one, placement.nodes, changes.assigned, None)
                changes.add_record("placed", group, None, placement, 0)
                return True
            error = _describe_wait(changes.view, group, home, node, place) if refusals else ""
            needs_place = bool(refusals) and self._needs_place(task, group, home, place)
        if needs_place and not _will_take(changes.view, group, node, place):
            self.leave_waiting(group, task, WAITS_FOR_PLACE)
            return True
        longest = find_longest_wait(service.spec, home, node) if refusals and not self._is_sent(task, home) else None
        if longest is not None and changes.view.now < (end := api.after(created_at(task), longest)):
            self.retry_at = min(self.retry_at or end, end)
            error += f", for at most {api.format_duration(longest)}"
        elif longest is not None and not _will_take(changes.view, group, node, place):
            why = str(refusal_reason(refusals, place))
            self.displaced[task.id] = {"node": node.id, "hostname": api.node_name(node), "why": why}
            return False
        is_successor = task.id in self._predecessors
        if all(each.kind == "partner" for each in refusals) and (is_joint or not is_successor):
            others = read_only(np.arange(len(changes.view.nodes)) != place)
            closed = Refusals(others, f"without its {home.text}", plugin=DATA)
            room = self._to_room(group, place)
            self.joint[task.id] = JointReturn(replace(one, id=f"{group.id}/joint"), group, closed, error, room)
            self._count([room], 1)
            return True
        self.leave_waiting(group, task, error)
        if is_successor:
            self._predecessors.note_blocked(task, group, place)
        elif _is_large_enough(changes.view, place, [task]) and all(each.kind != "node" for each in refusals):
            # The node may take it one day, so the room that other tasks free is kept for it.
            lender = None if _will_take(changes.view, group, node, place) else task
            self._held_room.append(self._to_room(group, place)._replace(lender=lender))
        return True

    def is_lent(self, task: api.Task, room: HeldRoom) -> bool:
        """Return whether a global task may take the room: it does not become the reason why the replica waits."""
        if room.lender is None:
            return False
        view = self._changes.view
        present = filter(occupies_node, self._snapshot.tasks_on(view.nodes.ids[room.place]))
        tasks = [room.lender, *(each for each in present if is_active(each) and not each.slot)]
        return _is_large_enough(view, room.place, [task, *tasks]) or not _is_large_enough(view, room.place, tasks)

    def _needs_place(self, task: api.Task, group: Group, home: DataHome, place: int) -> bool:
        """Return whether this is a start-first successor that its node takes once the predecessor has stopped."""
        if task.id not in self._predecessors or is_stop_first(task) or self._is_sent(task, home):
            return False
        gone = [predecessor_of(task), *list_stopping(self._snapshot.tasks_on(home.node))]
        return not any(each.mask[place] for each in self._changes.view.without_tasks(gone).refusals(group))

    def _is_sent(self, task: api.Task, home: DataHome) -> bool:
        """Return whether the operator has sent the replica to this node, and it can run on until that takes it."""
        old = self._snapshot.task(predecessor_of(task)) if task.id in self._predecessors else None
        return old is not None and old.node_id != home.node

    def _to_room(self, group: Group, place: int) -> HeldRoom:
        """Return the CPUs and the memory of a task. They count as a task of its service only to keep its rivals away.

        Otherwise its followers would start without it.
        """
        view = self._changes.view
        amounts = Reservation(nano_cpus=group.reservation.nano_cpus, memory_bytes=group.reservation.memory_bytes)
        has_rivals = any(each.term.avoid for each in view.binding_terms(group))
        service = group.service if has_rivals else api.ServiceId("")
        held = view.register_group(replace(group, id=f"held:{group.id}", service=service, reservation=amounts))
        return HeldRoom(held, place)

    def _count(self, rooms: Iterable[HeldRoom], count: int) -> None:
        self._changes.count_on_nodes([(each.group, each.place) for each in rooms], count)

    def leave_waiting(self, group: Group, task: api.Task, error: str) -> None:
        """Leave the task pending because of local data."""
        self._pending_tasks.set_codes([(task.id, DATA)])
        self._changes.leave_pending(group, (task,), (error,), (api.Shortage(DATA, error, 0),), None)

    @contextmanager
    def without_held_room(self, is_free: Callable[[HeldRoom], bool]) -> Iterator[None]:
        """Make the decisions of the context without this part of the held room."""
        before = self._held_room
        free, self._held_room = [*filter(is_free, before)], [*filterfalse(is_free, before)]
        self._count(free, -1)
        yield
        self._count(free, 1)
        self._held_room = before

    @contextmanager
    def in_place_of(self, tasks: Sequence[api.Task], *, is_evicted: bool = False) -> Iterator[None]:
        """As `Predecessors.in_place_of`. No room is held against a successor on the node of its predecessor."""
        old = (self._snapshot.task(predecessor_of(task)) for task in tasks if task.id in self._predecessors)
        places = {self._changes.view.nodes.index(task.node_id) for task in old if task is not None and not is_evicted}
        with (
            self.without_held_room(lambda room: room.place in places),
            self._predecessors.in_place_of(tasks, is_evicted=is_evicted),
        ):
            yield

    @contextmanager
    def planning_joint(self) -> Iterator[None]:
        """Free the room of the joint tasks in the context. The room of the rest is held afterwards."""
        joint = self.joint.values()
        self._count((each.room for each in joint), -1)
        yield
        self._count((each.room for each in joint), 1)

    def _on_assigned(self, group: Group, tasks: Sequence[api.Task], nodes: Sequence[api.NodeId]) -> None:
        for task, node in zip(tasks, nodes, strict=True):
            self.joint.pop(task.id, None)
            if task.id in self.displaced and node != self.displaced[task.id]["node"]:
                fields = {"service": group.service_name, "slot": task.slot, "task": task.id, "to": node}
                self._changes.records.append(Record("data-left-behind", fields | self.displaced[task.id]))


def list_stopping(tasks: Sequence[api.Task]) -> list[api.TaskId]:
    """Return the tasks that are to stop, and still hold their room."""
    return [task.id for task in tasks if occupies_node(task) and not is_active(task)]


def _will_take(view: SchedulerView, group: Group, node: api.Node, place: int) -> bool:
    """Return whether a refusing node takes the group once its stopping tasks have ended, or it is connected again."""
    stopping = list_stopping(view.snapshot.tasks_on(node.id))
    is_away = node.status.state in (api.NodeState.UNKNOWN, api.NodeState.DISCONNECTED)
    may_be_ready = is_away and node.spec.availability is api.Availability.ACTIVE
    if not (stopping or may_be_ready):
        return False
    # A stopping task holds its resources and ports, but no longer counts. So its removal is only about those.
    lacks_room = any(each.mask[place] and each.kind == "room" for each in view.without_tasks(stopping).refusals(group))
    passing = {"room": not lacks_room, "unready": may_be_ready, "": bool(stopping)}
    return all(passing.get(each.kind) for each in view.refusals(group) if each.mask[place])


def _is_large_enough(view: SchedulerView, place: int, tasks: Sequence[api.Task]) -> bool:
    """Return whether the node has the CPUs and the memory for these tasks, if it runs no others."""
    wanted = [reservations(task.spec) for task in tasks]
    has_cpus = sum(each.nano_cpus for each in wanted) <= view.nodes.cpu_total[place]
    return bool(has_cpus and sum(each.memory_bytes for each in wanted) <= view.nodes.memory_total[place])


def _describe_wait(view: SchedulerView, group: Group, home: DataHome, node: api.Node, place: int) -> str:
    """Return the error of a task that waits for the node with its data."""
    start = f"{WAITS_FOR}its {home.text} on {api.node_name(node)}"
    if unready := describe_unready(node):
        return f"{start}, which is {unready}"
    reasons = refusal_texts(group, view.table, view.refusals(group), place)
    return f"{start}, which refuses it ({'; '.join(reasons.values())})"
