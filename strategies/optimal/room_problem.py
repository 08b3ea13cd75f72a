"""Making room for pending tasks as a CP-SAT problem: how many tasks of each service each node ends up with.

The solver minimizes the pending tasks that do not fit, and then the moves. The model only adds up the reservations on
each node, and ignores affinity and individual devices. It is thus a relaxation, so its lower bounds are valid. The view
checks whether a solution is really feasible.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from swarmlab_strategies.rebalance.resource_kinds import free_resources

from swarmlab.plugin import ClusterView, Group, Ints, Move, Moves, Placement, Plan, TaskView, resource_columns

from .batch_problem import rows_by_port
from .cpsat import create_goal
from .room_search import RoomSearch, find_targets, fixed_refusals, room_reason

#: The group size for which free capacity is computed: at most this many simultaneous moves of a service to one node.
MAX_SIMULTANEOUS_MOVES = 8


class RoomProblem:
    """The CP-SAT problem of making room for pending groups. `search` has the movable tasks and the best plan so far."""

    def __init__(self, view: ClusterView, waiting: Sequence[Group], search: RoomSearch) -> None:
        self._view, self._waiting = view, waiting
        nodes = view.nodes
        self._moving = list(search.movable.values())
        #: [movable service][node]: the tasks that may leave the node.
        self._tasks: list[list[Sequence[TaskView]]] = [
            [search.movable_tasks(group.service, place) for place in range(len(nodes))] for group in self._moving
        ]
        self._here: list[Ints] = [np.array([len(tasks) for tasks in row], np.int64) for row in self._tasks]
        self._groups = [*self._moving, *waiting]
        self._counts = [*(int(here.sum()) for here in self._here), *(group.count for group in waiting)]
        self._room = list(self._rooms())

    def request(self, search: RoomSearch) -> dict[str, Any]:
        """Return the problem for `cpsat.solve`, with the result of `search` as the initial solution."""
        places = range(len(self._view.nodes))
        amounts = [self._amounts(group) for group in self._groups]
        kinds = sorted({kind for own in amounts for kind in own})
        free = {kind: self._free(kind) for kind in kinds}
        for here, own in zip(self._here, amounts, strict=False):
            for kind, need in own.items():
                free[kind] = free[kind] + here * need
        return {
            "count": self._counts,
            "totals": [([row], count) for row, count in enumerate(self._counts)],
            "room": [room.tolist() for room in self._room],
            "need": [[own.get(kind, 0) for kind in kinds] for own in amounts],
            "free": [[int(free[kind][place]) for kind in kinds] for place in places],
            "limits": [(sharing, [1] * len(places)) for sharing in rows_by_port(self._groups)],
            "goals": [
                self._tasks_without_room(),
                self._arrivals("moves", [np.zeros(len(places), np.int64)] * len(self._moving)),
                # Break ties in favor of moves that need not wait for each other. Such plans are more often feasible.
                self._arrivals("moves that wait", [self._capacity(group) for group in self._moving]),
            ],
            "start": self._start(search),
        }

    def plan_of(self, counts: Sequence[Sequence[int]]) -> tuple[Move, ...] | None:
        """Return the moves that lead to `counts`, ordered so that each fits; None if the result is infeasible."""
        view, ids = self._view, self._view.nodes.ids
        left: list[tuple[Group, TaskView, int]] = []
        arriving = self._arriving(counts)
        for row, group in enumerate(self._moving):
            change = np.array(counts[row]) - self._here[row]
            targets = np.repeat(np.arange(len(ids)), np.maximum(change, 0)).tolist()
            leaving = [task for at, tasks in enumerate(self._tasks[row]) for task in tasks[: max(0, -int(change[at]))]]
            left += [(group, task, target) for task, target in zip(leaving, targets, strict=True)]
        moves: tuple[Move, ...] = ()
        branch = view
        while left:
            later = []
            for group, task, target in left:
                if find_targets(branch, task)[target]:
                    moves = (*moves, Move(task.id, ids[target], _reason(view, task, arriving)))
                    branch = branch.after(Moves(moves=moves[-1:]))
                else:
                    later.append((group, task, target))
            if len(later) == len(left):
                return None
            left = later
        rows = range(len(self._moving), len(self._groups))
        placements = [Placement.of(self._groups[row].id, np.array(counts[row], np.int64)) for row in rows]
        why = branch.why_infeasible(Plan(tuple(one for one in placements if len(one.nodes))))
        return moves if why is None else None

    def missing(self, counts: Sequence[Sequence[int]]) -> tuple[int, ...]:
        """Return for each pending group the number of tasks that `counts` leaves unplaced."""
        rows = range(len(self._moving), len(self._groups))
        return tuple(self._counts[row] - sum(counts[row]) for row in rows)

    def _arriving(self, counts: Sequence[Sequence[int]]) -> dict[int, str]:
        """Return {node index: name of a service that gains tasks there}, preferring pending services."""
        found: dict[int, str] = {}
        for row, group in reversed(list(enumerate(self._groups))):
            before = self._here[row] if row < len(self._here) else 0
            for place in np.flatnonzero(np.array(counts[row]) > before).tolist():
                found.setdefault(place, group.service_name)
        return found

    def _rooms(self) -> Iterator[Ints]:
        """Yield for each group, movable ones first, the maximum number of its tasks on each node."""
        nodes = self._view.nodes
        for row, group in enumerate(self._groups):
            moving = row < len(self._moving)
            room = np.where(fixed_refusals(self._view, group), 0, self._counts[row]).astype(np.int64)
            staying = nodes.tasks_of(group.service).astype(np.int64)
            if moving:
                room[nodes.on_hold] = 0
                staying -= self._here[row]
            if group.max_replicas:
                room = np.minimum(room, np.maximum(group.max_replicas - staying, 0))
            yield np.maximum(room, self._here[row]) if moving else room

    def _amounts(self, group: Group) -> dict[str, int]:
        """Return {resource kind: amount that one task reserves}. A request for one device counts toward its family."""
        nodes = self._view.nodes
        family_of = {kind: family for family, kinds in nodes.device_families.items() for kind in kinds}
        found: dict[str, int] = {}
        for kind, _, _, need in resource_columns(group, nodes):
            if need:
                kind = family_of.get(kind, kind)
                found[kind] = found.get(kind, 0) + need
        return found

    def _free(self, kind: str) -> Ints:
        nodes = self._view.nodes
        if kind in nodes.device_families:
            return nodes.family_free(kind)
        return free_resources(nodes, kind)

    def _capacity(self, group: Group) -> Ints:
        """Return how many more tasks of the service fit on each node now, at most `MAX_SIMULTANEOUS_MOVES`."""
        return self._view.capacity(self._view.group_of(group.service, MAX_SIMULTANEOUS_MOVES))

    def _cells(self, rows: Iterable[int]) -> Iterator[tuple[int, int]]:
        return ((row, place) for row in rows for place in np.flatnonzero(self._room[row]).tolist())

    def _tasks_without_room(self) -> dict[str, Any]:
        """Return the goal that counts unplaced tasks. One running task outweighs all pending tasks together."""
        moving = len(self._moving)
        weights = [1 + sum(self._counts[moving:]) if row < moving else 1 for row in range(len(self._groups))]
        total = sum(weight * count for weight, count in zip(weights, self._counts, strict=True))
        linear = [(row, place, -weights[row]) for row, place in self._cells(range(len(self._groups)))]
        return create_goal("tasks that do not fit", least=0, constant=total, linear=linear)

    def _arrivals(self, name: str, free: Sequence[Ints]) -> dict[str, Any]:
        """Return a goal that counts each service's tasks arriving on a node beyond the first `free[row][node]`."""
        costs: list[Any] = [
            (1, "over", int(self._here[row][place] + free[row][place]), [], [(row, place, 1)])
            for row, place in self._cells(range(len(self._moving)))
        ]
        return create_goal(name, least=0, costs=costs)

    def _start(self, search: RoomSearch) -> list[list[int]]:
        """Return the task counts by [group, node] after the moves of `search`, as the solver's initial solution."""
        counts = [here.copy() for here in self._here]
        rows = {group.service: row for row, group in enumerate(self._moving)}
        nodes = self._view.nodes
        for move in search.moves:
            task = self._view.task(move.task)
            assert task is not None, f"the plan moves the task {move.task}, which is gone"
            for node, change in ((task.node_id, -1), (move.to, 1)):
                place = nodes.index(node)
                assert place is not None, f"the plan has a move from or to {node}, which is no node"
                counts[rows[task.service]][place] += change
        return [row.tolist() for row in (*counts, *(search.placed_tasks(group) for group in self._waiting))]


def _reason(view: ClusterView, task: TaskView, arriving: Mapping[int, str]) -> str:
    place = view.nodes.index(task.node_id)
    assert place is not None, f"task {task.id} is on {task.node_id}, which is no node"
    return room_reason(view.nodes.hostnames[place], arriving.get(place, ""))
