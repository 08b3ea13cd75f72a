"""Search for moves that make room for a pending task: which running tasks leave a node, and where they go.

The search applies each move to a what-if branch of the view. So filters, affinity, limits of plugins and devices apply
as they do in the scheduler. Estimates from the reservations alone decide which nodes to try first, and when a result
cannot be improved.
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

#: Maximum number of task sets that one search tries to move away.
MAX_TRIES = 400
#: Maximum number of task sets of one size on one node whose reservations are examined.
MAX_SETS = 5000
#: Maximum length of a chain in which a displaced task displaces further tasks.
MAX_DEPTH = 2
#: A move count that means "impossible": no number of moves makes the task fit.
NEVER = 1 << 30


class WaitingTask(NamedTuple):
    """A pending or displaced task that needs capacity on a what-if branch of the view."""

    branch: ClusterView
    group: Group
    #: Tasks that have already moved, and must not move again.
    moved: frozenset[TaskId]
    #: Nodes that the task must not use.
    avoided: frozenset[int]
    #: How many more levels of displaced tasks may displace others.
    depth: int


class Clearing(NamedTuple):
    """Moves that free enough capacity on one node for a task."""

    #: The moves, in an order in which each fits on its target.
    moves: tuple[Move, ...]
    #: The cluster after the moves.
    branch: ClusterView
    #: The index of the node where the task then fits.
    place: int


class RoomSearch:
    """Makes room for pending tasks one at a time, with as few moves as it can find for each.

    Args:
        view: The cluster.
        trigger: Reason for the moves.
        fixed: Services whose tasks must stay, besides those that the rules for moves exclude.
    """

    def __init__(self, view: ClusterView, trigger: Trigger, fixed: Iterable[ServiceId] = ()) -> None:
        self._view = view
        #: The cluster after the moves so far, with the pending tasks that now fit placed on it.
        self.branch = view
        self.moves: tuple[Move, ...] = ()
        #: {service id: a group of one of its tasks}, for the services whose tasks may move.
        self.movable: dict[ServiceId, Group] = {
            service.id: view.group_of(service.id)
            for service in view.services.values()
            if not view.move_rules.check_service(service, trigger) and service.id not in frozenset(fixed)
        }
        #: {group id: task count on each node}, for the pending tasks that are placed in `branch`.
        self._placed: dict[str, Ints] = {}
        self._released = {service: _released_amounts(group, view.nodes) for service, group in self.movable.items()}
        self._tasks: dict[ServiceId, ServiceTasks] = {}
        self._tries = MAX_TRIES
        self._has_left_out = False

    @property
    def is_cut_short(self) -> bool:
        """Whether the search was incomplete: it ran out of tries, or skipped task sets because of `MAX_SETS`."""
        return self._tries <= 0 or self._has_left_out

    def make_room(self, group: Group) -> bool:
        """Plan moves so that one more task of the group fits. Return False, and change nothing, if none are found."""
        moved = frozenset(move.task for move in self.moves)
        found = self._clear_best(WaitingTask(self.branch, group, moved, frozenset(), MAX_DEPTH), NEVER)
        if found is None:
            return False
        self.moves += found.moves
        self.branch = found.branch.after(_one_task(group, found.place))
        self._placed[group.id] = self.placed_tasks(group)
        self._placed[group.id][found.place] += 1
        return True

    def placed_tasks(self, group: Group) -> Ints:
        """Return for each node how many pending tasks of the group the search has placed there."""
        return self._placed.get(group.id, np.zeros(len(self._view.nodes), np.int64))

    def lower_bound(self, group: Group, count: int) -> int:
        """Return a lower bound on the moves needed to fit `count` tasks; `NEVER` if not even one task can fit."""
        ready, least = self._view.nodes.ready, math.inf
        if any(
            need > np.maximum(free, 0)[ready].sum() for _, _, free, need in resource_columns(group, self._view.nodes)
        ):
            return NEVER
        for together in range(1, count + 1):
            fewest = int(self.fewest_moves(self._view, group, together).min(initial=NEVER))
            if fewest == NEVER:
                break
            # Take the lowest number of moves per task, since several tasks on one node can share moves.
            least = min(least, fewest / together)
        return NEVER if least == math.inf else math.ceil(count * least - 1e-9)

    def fewest_moves(self, branch: ClusterView, group: Group, together: int = 1) -> Ints:
        """Return for each node a lower bound on the tasks that must leave before `together` tasks of the group fit.

        The bound is 0 if they fit already. It is `NEVER` if the node cannot run them at all, or if too few tasks may
        leave.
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
        """Return the fewest moves found, at most `most`, that make the task fit on any node; None if there are none."""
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
        """Return the first moves found that make the task fit on the node `place`. `sizes`: allowed move counts."""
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
        """Yield sets of `size` tasks on the node whose reservations cover the shortfall, smallest tasks first."""
        lacking = {
            kind: need - int(free[place])
            for kind, _, free, need in resource_columns(waiting.group, waiting.branch.nodes)
            if need > free[place]
        }

        def released(services: Sequence[ServiceId]) -> list[int]:
            return [sum(self._released[service].get(kind, 0) for service in services) for kind in lacking]

        # If no resource is short, consider every service: a task may block the node with a host port.
        useful = [service for service in here if not lacking or any(released((service,)))]
        useful.sort(key=lambda service: (released((service,)), service))
        self._has_left_out |= math.comb(max(0, len(useful) + size - 1), size) > MAX_SETS
        for services in islice(combinations_with_replacement(useful, size), MAX_SETS):
            counts = Counter(services)
            if any(count > len(here[service]) for service, count in counts.items()):
                continue
            if all(amount >= short for amount, short in zip(released(services), lacking.values(), strict=True)):
                yield [task for service, count in counts.items() for task in here[service][:count]]

    def _relocate(self, waiting: WaitingTask, place: int, leaving: Sequence[TaskView], most: int) -> Clearing | None:
        """Return at most `most` moves that take the `leaving` tasks off the node; None if a task has no target."""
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
    """Return a mask of the nodes that cannot run the group, no matter which tasks move."""
    mask = ~view.nodes.ready
    for refusal in view.refusals(group):
        if refusal.is_fixed:
            mask = mask | refusal.mask
    return mask


def find_targets(view: ClusterView, task: TaskView) -> Flags:
    """Return a mask of the ready nodes that the task can move to.

    Sleeping nodes are left out, since a pending task wakes such a node without any move.
    """
    return view.move_targets(task) & view.nodes.ready


def room_reason(node: str, service: str) -> str:
    """Return the message that explains a move which makes room on `node` for a task of `service`."""
    return f"makes room on {node} for {service}"


def _one_task(group: Group, place: int) -> Placement:
    return Placement(group.id, np.array([place], np.int64), np.array([1], np.int64))


def _tightest_target(branch: ClusterView, moving: TaskView, waiting: Group, closed: Iterable[int]) -> int | None:
    """Return the feasible target for `moving` with the least free share of what `waiting` needs; None if none."""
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
    """Return {resource kind: the most that one task of the group can free by leaving its node}."""
    found = {kind: need for kind, _, _, need in resource_columns(group, nodes) if need}
    for family, kinds in nodes.device_families.items():
        own = sum(found.get(kind, 0) for kind in (family, *kinds))
        if own:
            # The task may hold any device of the family.
            found |= dict.fromkeys((family, *kinds), own)
    return found


def stay_reasons(view: ClusterView, trigger: Trigger, among: Flags) -> dict[str, str]:
    """Return {service name: why it cannot move}, for services with unmovable tasks on the nodes in `among`."""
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
