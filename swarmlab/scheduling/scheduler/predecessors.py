"""The tasks that updates, drains and moves replace, during a scheduling round.

The place of such a task belongs to its slot. So it counts for all other tasks until its successor has a node, and each
successor is placed on a branch without its own predecessor.

A stop-first successor may use the CPUs, the memory and the ports of its predecessor. That is not enough if it needs its
devices, or if two services exchange their places. Then the predecessor stops before the successor is prepared.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Host, Placement, Reservation
from swarmlab.scheduling.moves import MOVE_TO, REPLACES, is_stop_first, predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import find_common_room, occupies_node, room_of, to_group
from swarmlab.scheduling.scheduler.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.view import SchedulerView


class _BlockedSuccessor(NamedTuple):
    """A successor that no node takes while its predecessor runs."""

    old: api.Task
    group: Group
    #: The only node that it may get; None: any.
    place: int | None


class Predecessors:
    """Lets the predecessors count on the branch of a round. A successor is `in` it while its predecessor counts."""

    def __init__(self, changes: RoundChanges, host: Host) -> None:
        self._changes, self._host, self._snapshot = changes, host, changes.view.snapshot
        #: {successor without a node: the group and the node of its predecessor}
        self._leaving = dict(self._find_leaving())
        self._blocked: list[_BlockedSuccessor] = []
        changes.count_on_nodes(self._leaving.values(), 1)
        changes.subscribe(self._on_assigned)

    def __contains__(self, successor: api.TaskId) -> bool:
        return successor in self._leaving

    def __len__(self) -> int:
        return len(self._leaving)

    def _on_assigned(self, _group: Group, tasks: Sequence[api.Task], nodes: Sequence[api.NodeId]) -> None:
        for task, node in zip(tasks, nodes, strict=True):
            old = self._snapshot.task(predecessor_of(task)) if REPLACES in task.annotations.labels else None
            if old is not None and old.node_id == node and occupies_node(old) and is_stop_first(task):
                self._changes.view = self._changes.view.with_rooms([find_common_room(old, task)], 1)
            self._leaving.pop(task.id, None)

    def release(self, tasks: Iterable[api.Task]) -> None:
        """Let the predecessors of these tasks count no longer."""
        self._changes.count_on_nodes([self._leaving.pop(task.id) for task in tasks if task.id in self._leaving], -1)

    def stop_blocking(self) -> None:
        """Stop the predecessors whose blocked successors all find a node afterwards."""
        for old in _find_tasks_to_stop(self._changes.view, self._blocked):
            self._changes.actions.append((api.Update(replace(old, desired_state=api.TaskState.SHUTDOWN)),))

    @contextmanager
    def in_place_of(self, tasks: Sequence[api.Task], *, is_evicted: bool = False) -> Iterator[None]:
        """Make the decisions of the context without the predecessors of these tasks. Stop-first, their room is free."""
        names = [task.id for task in tasks if task.id in self._leaving]
        before = (self._snapshot.task(predecessor_of(task)) for task in tasks if is_stop_first(task))
        sharing = [old for old in before if old is not None and occupies_node(old)]
        if is_evicted:  # Another one of the tasks could take that room.
            sharing = [old for old in sharing if not api.node_takes_tasks(self._snapshot.node(old.node_id))]
        self._changes.count_on_nodes([self._leaving[name] for name in names], -1)
        if sharing:
            self._changes.view = self._changes.view.with_rooms(map(room_of, sharing), 1)
        yield
        if sharing:
            self._changes.view = self._changes.view.with_rooms(map(room_of, sharing), -1)
        self._changes.count_on_nodes([self._leaving[name] for name in names if name in self._leaving], 1)

    def note_blocked(self, task: api.Task, group: Group, place: int | None) -> None:
        """Note that no node takes the task while its predecessor runs. `place`: the only one that it may get."""
        old = self._snapshot.task(predecessor_of(task)) if task.id in self._leaving and is_stop_first(task) else None
        if old is not None:
            self._blocked.append(_BlockedSuccessor(old, group, place))

    def _find_leaving(self) -> Iterator[tuple[api.TaskId, tuple[Group, int]]]:
        """Yield the items of `_leaving`. A task that moves is among them only if a rule may count it.

        If another task took its place in a limit, its successor would find none, or the limit would be exceeded.
        """
        view, stored, hooks = self._changes.view, self._snapshot.task, self._host.hooks
        for old, new in ((stored(old), stored(new)) for old, new in view.replaced_tasks.items()):
            if not (old and new) or occupies_node(new) or (place := view.nodes.index(old.node_id)) is None:
                continue
            group = to_group(f"leaving:{old.id}", old, self._snapshot.service(old.service_id), 1)
            is_counted = REPLACES in new.annotations.labels
            if MOVE_TO in new.annotations.labels and view.pod_preferences(group) is None:
                has_terms = any(each.term.avoid for each in view.binding_terms(group))
                is_counted = bool(hooks.limits or hooks.filters or has_terms)
            if is_counted:
                yield new.id, (view.register_group(replace(group, reservation=Reservation(), host_ports=())), place)


def _find_tasks_to_stop(view: SchedulerView, blocked: Sequence[_BlockedSuccessor]) -> list[api.Task]:
    while blocked:
        branch = view.without_tasks(each.old.id for each in blocked)
        fitting = []
        for each in blocked:
            room = branch.capacity(branch.register_group(each.group))
            place = int(room.argmax()) if each.place is None else each.place
            if room[place] > 0:
                branch = branch.after(Placement(each.group.id, np.array([place]), np.ones(1, np.int64)))
                fitting.append(each)
        if len(fitting) == len(blocked):
            break
        blocked = fitting
    return [each.old for each in blocked]
