"""Search for room: which running tasks make way for a waiting one, and where they go.

The search changes a branch of the view step by step. So filters, affinity, limits of plugins and devices count as
they do for the scheduler. Estimates from reserved amounts alone say which nodes to try first, and when a result cannot
be improved.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import combinations_with_replacement, islice
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace
from swarmlab_strategies.rebalance.leveling import ServiceTasks

from swarmlab.plugin import (
    ClusterView,
    Flags,
    Group,
    Ints,
    Move,
    Moves,
    NodeTable,
    Placement,
    ServiceId,
    ServiceView,
    TaskId,
    TaskView,
    Trigger,
    resource_columns,
)

#: Most sets of tasks that one search moves to see whether there is room then.
TRIES = 400
#: Most sets of tasks of one node and size that are compared by their reservations.
SETS = 5000
#: A task that makes way may have others make way for it, down to this depth.
DEPTH = 2
#: Number of moves for nodes where no number helps.
NEVER = 1 << 30


class WaitingTask(NamedTuple):
    """A task of a group that needs room on a branch of the view."""

    branch: ClusterView
    group: Group
    #: Tasks that have moved already. They stay.
    moved: frozenset[TaskId]
    #: Nodes that the task must not use.
    avoided: frozenset[int]
    #: How many tasks may make way for each other.
    depth: int


class Clearing(NamedTuple):
    """Moves after which a task fits on a node."""

    #: In an order in which each has room.
    moves: tuple[Move, ...]
    #: The cluster after them.
    branch: ClusterView
    #: The node, as an index.
    place: int


class RoomSearch:
    """Finds room for tasks, one after the other, with few moves for each.

    Args:
        view: The cluster.
        trigger: Reason for the moves.
        fixed: Services whose tasks must stay, besides those that the rules for moves exclude.
    """

    def __init__(self, view: ClusterView, trigger: Trigger, fixed: Iterable[ServiceId] = ()) -> None:
        self._view = view
        #: The cluster after the moves so far, with the waiting tasks that fit.
        self.branch = view
        self.moves: tuple[Move, ...] = ()
        #: Services whose tasks may move, with a group of one task.
        self.movable: dict[ServiceId, Group] = {
            service.id: view.group_of(service.id)
            for service in view.services.values()
            if not view.move_rules.check_service(service, trigger) and service.id not in frozenset(fixed)
        }
        #: {group id: tasks on each node}, of the waiting tasks that have room in `branch`.
        self._placed: dict[str, Ints] = {}
        self._released = {service: _released_amounts(group, view.nodes) for service, group in self.movable.items()}
        self._tasks: dict[ServiceId, ServiceTasks] = {}
        self._tries = TRIES
        self._has_left_out = False

    @property
    def is_cut_short(self) -> bool:
        """Whether the search has used up its tries, or has had more than `SETS` to compare."""
        return self._tries <= 0 or self._has_left_out

    def make_room(self, group: Group) -> bool:
        """Find room for one more task of the group. Return whether there is any; if not, nothing changes."""
        moved = frozenset(move.task for move in self.moves)
        found = self._clear_best(WaitingTask(self.branch, group, moved, frozenset(), DEPTH), NEVER)
        if found is None:
            return False
        self.moves += found.moves
        self.branch = found.branch.after(_one_task(group, found.place))
        self._placed[group.id] = self.placed_tasks(group)
        self._placed[group.id][found.place] += 1
        return True

    def placed_tasks(self, group: Group) -> Ints:
        """Return how many tasks of the group have room on each node."""
        return self._placed.get(group.id, np.zeros(len(self._view.nodes), np.int64))

    def lower_bound(self, group: Group, count: int) -> int:
        """Return a lower bound of the moves before so many tasks fit; `NEVER` if no moves can be enough for one."""
        ready, least = self._view.nodes.ready, math.inf
        if any(
            need > np.maximum(free, 0)[ready].sum() for _, _, free, need in resource_columns(group, self._view.nodes)
        ):
            return NEVER
        for together in range(1, count + 1):
            fewest = int(self.fewest_moves(self._view, group, together).min(initial=NEVER))
            if fewest == NEVER:
                break
            # Each task needs as many moves as on the node where most tasks share them.
            least = min(least, fewest / together)
        return NEVER if least == math.inf else math.ceil(count * least - 1e-9)

    def fewest_moves(self, branch: ClusterView, group: Group, together: int = 1) -> Ints:
        """Return, for each node, a lower bound of the tasks that must leave before tasks of the group fit there.

        It is 0 if there is room, and `NEVER` if the node cannot run them at all, or not enough may leave. `together` is
        their number.
        """
        nodes = branch.nodes
        fewest: Ints = np.ones(len(nodes), np.int64)
        for kind, _, free, need in resource_columns(group, nodes):
            lacking = together * need - free
            if not need or not (lacking > 0).any():
                continue
            largest, total = np.zeros(len(nodes), np.int64), np.zeros(len(nodes), np.int64)
            for service, released in self._released.items():
                if amount := released.get(kind, 0):
                    here = nodes.tasks_of(service)
                    np.maximum(largest, np.where(here > 0, amount, 0), out=largest)
                    total += here.astype(np.int64) * amount
            np.maximum(fewest, -(-lacking // np.maximum(largest, 1)), out=fewest)
            fewest[lacking > total] = NEVER
        fewest[fixed_refusals(branch, group)] = NEVER
        fewest[branch.capacity(group if together == 1 else replace(group, count=together)) >= together] = 0
        return fewest

    def movable_tasks(self, service: ServiceId, place: int) -> Sequence[TaskView]:
        """Return the tasks of the service that may leave the node, the newest first."""
        tasks = self._tasks.get(service)
        if tasks is None:
            view, found = self._view, self._view.services[service]
            tasks = self._tasks[service] = ServiceTasks(
                found, view, lambda task: view.move_rules.task_exclusion(task, found)
            )
        return () if tasks.doubled else tasks.movable(self._view.nodes.ids[place])

    def _clear_best(self, waiting: WaitingTask, most: int) -> Clearing | None:
        """Return the fewest moves found, at most `most`, after which the task fits on a node; None if none help."""
        fewest = self.fewest_moves(waiting.branch, waiting.group)
        fewest[list(waiting.avoided)] = NEVER
        best: Clearing | None = None
        for place in np.argsort(fewest, kind="stable").tolist():
            least = int(fewest[place])
            if least == NEVER or least > most or (best is not None and least >= len(best.moves)):
                break
            limit = most if best is None else len(best.moves) - 1
            best = self._clear(waiting, place, range(least, limit + 1)) or best
        return best

    def _clear(self, waiting: WaitingTask, place: int, sizes: range) -> Clearing | None:
        """Return the first moves found after which the task fits on this node; their number is in `sizes`."""
        if 0 in sizes:
            return Clearing((), waiting.branch, place)
        here = {
            service: [task for task in self.movable_tasks(service, place) if task.id not in waiting.moved]
            for service in self.movable
            if self._view.nodes.tasks_of(service)[place]
        }
        for size in sizes[: max(0, sum(map(len, here.values())) - sizes.start + 1)]:
            for leaving in self._departures(waiting, place, here, size):
                if self._tries <= 0:
                    return None
                self._tries -= 1
                found = self._relocate(waiting, place, leaving, sizes.stop - 1)
                if found is not None and found.branch.capacity(waiting.group)[place] > 0:
                    return found
        return None

    def _departures(
        self, waiting: WaitingTask, place: int, here: Mapping[ServiceId, Sequence[TaskView]], size: int
    ) -> Iterator[list[TaskView]]:
        """Yield sets of tasks whose reservations are enough, those that release the least first."""
        lacking = {
            kind: need - int(free[place])
            for kind, _, free, need in resource_columns(waiting.group, waiting.branch.nodes)
            if need > free[place]
        }

        def released(services: Sequence[ServiceId]) -> list[int]:
            return [sum(self._released[service].get(kind, 0) for service in services) for kind in lacking]

        # A service that releases nothing of what is missing may still hold a port.
        useful = [service for service in here if not lacking or any(released((service,)))]
        useful.sort(key=lambda service: (released((service,)), service))
        self._has_left_out |= math.comb(max(0, len(useful) + size - 1), size) > SETS
        for services in islice(combinations_with_replacement(useful, size), SETS):
            counts = Counter(services)
            if any(count > len(here[service]) for service, count in counts.items()):
                continue
            if all(amount >= short for amount, short in zip(released(services), lacking.values(), strict=True)):
                yield [task for service, count in counts.items() for task in here[service][:count]]

    def _relocate(self, waiting: WaitingTask, place: int, leaving: Sequence[TaskView], most: int) -> Clearing | None:
        """Return at most `most` moves of these tasks to other nodes; None if one of them has nowhere to go."""
        moves: tuple[Move, ...] = ()
        branch, group, depth = waiting.branch, waiting.group, waiting.depth
        closed = waiting.avoided | {place}
        for number, task in enumerate(reversed(leaving)):
            own = self.movable[task.service]
            target = _tightest_target(branch, task, group, closed)
            if target is None:
                spare = most - len(moves) - (len(leaving) - number)
                others = waiting.moved | {move.task for move in moves} | {each.id for each in leaving}
                next_task = WaitingTask(branch, own, others, closed, depth - 1)
                further = self._clear_best(next_task, spare) if depth and spare else None
                if further is None or branch.nodes.on_hold[further.place]:
                    return None
                moves, branch, target = (*moves, *further.moves), further.branch, further.place
            reason = room_reason(branch.nodes.hostnames[place], group.service_name)
            moves = (*moves, Move(task.id, branch.nodes.ids[target], reason))
            branch = branch.after(Moves(moves=moves[-1:]))
        return Clearing(moves, branch, place)


def fixed_refusals(view: ClusterView, group: Group) -> Flags:
    """Return the nodes that cannot run the group, whatever moves."""
    mask = ~view.nodes.ready
    for refusal in view.refusals(group):
        if refusal.is_fixed:
            mask = mask | refusal.mask
    return mask


def find_targets(view: ClusterView, task: TaskView) -> Flags:
    """Return the nodes that take the task at once. A waiting task wakes a sleeping one by itself."""
    return view.move_targets(task) & view.nodes.ready


def room_reason(node: str, service: str) -> str:
    """Return the reason of a move that makes room on a node for a task of the service."""
    return f"makes room on {node} for {service}"


def _one_task(group: Group, place: int) -> Placement:
    return Placement(group.id, np.array([place], np.int64), np.array([1], np.int64))


def _tightest_target(branch: ClusterView, moving: TaskView, waiting: Group, closed: Iterable[int]) -> int | None:
    """Return the node with room for a moving task that has the least left of what waiting tasks need; None: no room."""
    nodes = branch.nodes
    room = find_targets(branch, moving)
    room[list(closed)] = False
    if not room.any():
        return None
    left = np.zeros(len(nodes))
    for _, total, free, need in resource_columns(waiting, nodes):
        if need:
            left += free / np.maximum(total, 1)
    return int(np.where(room, left, np.inf).argmin())


def _released_amounts(group: Group, nodes: NodeTable) -> dict[str, int]:
    """Return the most that a task of the group can release of each resource, by kind as in `resource_columns`."""
    found = {kind: need for kind, _, _, need in resource_columns(group, nodes) if need}
    for family, kinds in nodes.device_families.items():
        own = sum(found.get(kind, 0) for kind in (family, *kinds))
        if own:
            # It may hold any device of the family.
            found |= dict.fromkeys((family, *kinds), own)
    return found


def stay_reasons(view: ClusterView, trigger: Trigger, among: Flags) -> dict[str, str]:
    """Return {service: why its tasks on these nodes stay}, for services with tasks there that may not move."""
    found: dict[str, str] = {}
    for service in view.services.values():
        if (view.nodes.tasks_of(service.id) > 0)[among].any():
            why = _stay_reason(view, service, trigger, among)
            if why:
                found[service.name] = why
    return found


def _stay_reason(view: ClusterView, service: ServiceView, trigger: Trigger, among: Flags) -> str:
    why = view.move_rules.service_exclusion(service, trigger)
    if why:
        return why
    for task in view.tasks_of(service.id):
        place = view.nodes.index(task.node_id)
        if place is not None and among[place] and task.active:
            why = view.move_rules.task_exclusion(task, service)
            if why:
                return why
    return ""
