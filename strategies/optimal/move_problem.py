"""Moves of running tasks as a problem for CP-SAT: how many tasks leave, and how many enter, each node.

It minimises the sum of: tasks^2 over the nodes; (tasks of the service)^2 over the services in play and the nodes, and
over the branches of their spread preferences; and `price` for each move. All moves fit at the same time, while every
old task still runs. So they can run in any order, and none waits for another.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Duration,
    Group,
    Ints,
    Move,
    Moves,
    Placement,
    Proof,
    ServiceView,
    TaskView,
    Trigger,
)

from ..rebalance.leveling import ServiceTasks, spread_branches
from ..rebalance.node_load import free_resources
from ..score_columns import resource_columns
from .batch_problem import rows_by_port
from .cpsat import create_goal

#: Prices are integers in thousandths of a unit of unevenness.
UNIT = 1000
NEVER = Duration(0)


class MovableService(NamedTuple):
    """A service whose tasks may be moved."""

    service: ServiceView
    group: Group
    #: {index of a node: tasks that may leave it, the newest first}
    movable: Mapping[int, Sequence[TaskView]]
    #: Number of further tasks that each node accepts.
    room: Ints


class MoveProblem:
    """The services in play on one view, and the value of their moves."""

    def __init__(self, view: ClusterView, trigger: Trigger, price: float) -> None:
        self._view = view
        self._price = round(price * UNIT)
        self.candidates = tuple(_movable_services(view, trigger))
        used = np.zeros(len(view.nodes), np.bool_)
        for candidate in self.candidates:
            used |= candidate.room > 0
            used[list(candidate.movable)] = True
        self._places: Ints = np.flatnonzero(used)
        #: Two rows for each service: tasks that leave, and tasks that enter.
        self._room: list[list[int]] = []
        for candidate in self.candidates:
            leaving = [len(candidate.movable.get(place, ())) for place in self._places.tolist()]
            self._room += [leaving, candidate.room[self._places].tolist()]

    @property
    def cells(self) -> int:
        """Number of variables."""
        return sum(bool(room) for row in self._room for room in row)

    def request(self, start: Moves) -> dict[str, Any]:
        """Return the problem for `cpsat.solve`. The search begins with the moves of `start` if they fit at once."""
        counts = [sum(row) for row in self._room[::2] for _ in range(2)]
        nodes = self._view.nodes
        # A task that leaves frees no room before the others have arrived.
        needs: list[dict[str, int]] = []
        for candidate in self.candidates:
            needs += [{}, {kind: need for kind, _, _, need in resource_columns(candidate.group, nodes) if need > 0}]
        kinds = sorted({kind for own in needs for kind in own})
        free = [np.maximum(free_resources(nodes, kind)[self._places], 0) for kind in kinds]
        return {
            "count": counts,
            "totals": [([row], count) for row, count in enumerate(counts)],
            "even": [(row, row + 1) for row in range(0, len(counts), 2)],
            "room": self._room,
            "need": [[own.get(kind, 0) for kind in kinds] for own in needs],
            "free": np.array(free, np.int64).reshape(len(kinds), len(self._places)).T.tolist(),
            "limits": [
                ([2 * number + 1 for number in among], [1] * len(self._places))
                for among in rows_by_port([candidate.group for candidate in self.candidates])
            ],
            "goals": [self.goal],
            "start": self._start(start),
        }

    @property
    def goal(self) -> dict[str, Any]:
        """Goal: unevenness plus price, in thousandths."""
        nodes, places = self._view.nodes, self._places.tolist()
        squares: list[Any] = []
        constant = 0

        def add(base: Ints, rows: Sequence[int], inside: Sequence[Sequence[int]]) -> None:
            for number, cols in zip(base.tolist(), inside, strict=True):
                terms = [(row, col, 1 if row % 2 else -1) for row in rows for col in cols if self._room[row][col]]
                squares.append((UNIT, int(number), terms))

        each = [[col] for col in range(len(places))]
        tasks = nodes.tasks.astype(np.int64)
        add(tasks[self._places], range(len(self._room)), each)
        outside = np.ones(len(nodes), np.bool_)
        outside[self._places] = False
        constant += int((tasks[outside] ** 2).sum())
        for number, candidate in enumerate(self.candidates):
            own = nodes.tasks_of(candidate.service.id).astype(np.int64)
            rows = (2 * number, 2 * number + 1)
            add(own[self._places], rows, each)
            constant += int((own[outside] ** 2).sum())
            for codes in spread_branches(candidate.group, nodes):
                held = np.bincount(codes, own).astype(np.int64)
                add(held, rows, [np.flatnonzero(codes[self._places] == code).tolist() for code in range(len(held))])
        linear = [
            (row, col, self._price)
            for row in range(1, len(self._room), 2)
            for col, room in enumerate(self._room[row])
            if room
        ]
        return create_goal("unevenness and moves", constant=UNIT * constant, linear=linear, squares=squares)

    def worth(self, moves: Moves) -> int:
        """Return the unevenness after the moves plus their price, in thousandths; for moves of any services."""
        return UNIT * self.unevenness(moves) + self._price * len(moves.moves)

    def unevenness(self, moves: Moves) -> int:
        """Return the unevenness after the moves."""
        after = self._view.after(moves) if moves.moves else self._view
        total = int((after.nodes.tasks.astype(np.int64) ** 2).sum())
        for candidate in self.candidates:
            own = after.nodes.tasks_of(candidate.service.id).astype(np.int64)
            total += int((own**2).sum())
            total += sum(
                int((np.bincount(codes, own) ** 2).sum())
                for codes in spread_branches(candidate.group, self._view.nodes)
            )
        return total

    def moves_of(self, counts: Sequence[Sequence[int]]) -> Moves:
        """Return the moves of an answer. The newest tasks leave a node; moves without room are left out."""
        view, nodes = self._view, self._view.nodes
        names, ids = nodes.hostnames, nodes.ids
        branch = view
        made: list[Move] = []
        tasks = nodes.tasks.astype(np.int64)
        whole = max(1, self.unevenness(Moves()))
        for number, candidate in enumerate(self.candidates):
            have = nodes.tasks_of(candidate.service.id).astype(np.int64)
            # A task that enters and one that leaves the same node cancel out.
            change = np.zeros(len(nodes), np.int64)
            change[self._places] = np.array(counts[2 * number + 1]) - np.array(counts[2 * number])
            sources = [
                (task, at) for at in candidate.movable for task in candidate.movable[at][: max(0, -int(change[at]))]
            ]
            sources.sort(key=lambda pair: (-int(have[pair[1]]), pair[1]))
            targets = np.repeat(np.arange(len(nodes)), np.maximum(change, 0)).tolist()
            targets.sort(key=lambda at: (int(have[at]), at))
            for (task, source), target in zip(sources, targets, strict=True):
                if branch.capacity(candidate.group)[target] <= 0:
                    continue
                branch = branch.after(Placement(candidate.group.id, np.array([target]), np.array([1])))
                held, there = int(have[source]), int(have[target])
                reason = f"{names[source]} has {held} of {candidate.service.name}, {names[target]} has {there}"
                gain = 2 * (held - there + int(tasks[source] - tasks[target]) - 2)
                made.append(Move(task.id, ids[target], reason, max(gain, 0) / whole, self._price / UNIT / whole))
                for column in (have, tasks):
                    column[source] -= 1
                    column[target] += 1
        return Moves(moves=tuple(made))

    def with_account(
        self, moves: Moves, start: int, bound: int | None, *, proven: bool, why: str, again: Duration = NEVER
    ) -> Moves:
        """Return the moves with their values and proof.

        `start` is the value without moves, `bound` a proven lower bound.
        """
        value = self.worth(moves)
        if bound is not None and value < bound:
            bound, why = None, "its moves make room for each other, of which nothing is proven"
        done = proven and bound == value
        return Moves(
            moves=moves.moves,
            kept=moves.kept,
            imbalance_before=float(self.unevenness(Moves())),
            imbalance_after=float(self.unevenness(moves)),
            bound=self._fewest(moves),
            proof=Proof(
                goal=self.goal["name"],
                value=value / UNIT,
                start=start / UNIT,
                bound=None if bound is None else bound / UNIT,
                outcome="optimal" if done else "better" if value < start else "greedy",
                why="" if done else why,
            ),
            again=again,
        )

    def _fewest(self, moves: Moves) -> int:
        """Return the minimum number of moves that has the same result."""
        after = self._view.after(moves) if moves.moves else self._view
        return sum(
            int(np.maximum(self._view.nodes.tasks_of(one.service.id) - after.nodes.tasks_of(one.service.id), 0).sum())
            for one in self.candidates
        )

    def _start(self, moves: Moves) -> list[list[int]]:
        """Return the variables of the moves; all 0 if one of the moves is not possible in the model."""
        at = {place: col for col, place in enumerate(self._places.tolist())}
        row_of = {
            task.id: 2 * number
            for number, candidate in enumerate(self.candidates)
            for tasks in candidate.movable.values()
            for task in tasks
        }
        counts = [[0] * len(at) for _ in self._room]
        for move in moves.moves:
            task, target = self._view.task(move.task), self._view.nodes.index(move.to)
            source = None if task is None else self._view.nodes.index(task.node_id)
            row = row_of.get(move.task)
            if row is None or source not in at or target not in at:
                return [[0] * len(at) for _ in self._room]
            counts[row][at[source]] += 1
            counts[row + 1][at[target]] += 1
        fits = (np.array(counts) <= np.array(self._room)).all()
        return counts if fits else [[0] * len(at) for _ in self._room]


def _movable_services(view: ClusterView, trigger: Trigger) -> Iterator[MovableService]:
    """Return the services whose tasks may be moved now."""
    nodes, rules = view.nodes, view.move_rules
    for service in view.services.values():
        if rules.check_service(service, trigger):
            continue
        tasks = ServiceTasks(service, view, partial(rules.task_exclusion, service=service))
        if tasks.pending or tasks.doubled:
            continue  # A task is being replaced, or has no node yet.
        own = nodes.tasks_of(service.id)
        places = np.flatnonzero(nodes.ready & (own > 0)).tolist()
        movable = {at: found for at in places if (found := tasks.movable(nodes.ids[at]))}
        if movable:
            group = view.group_of(service.id, int(own.sum()))
            room = np.where(nodes.ready & ~nodes.on_hold, view.capacity(group), 0).astype(np.int64)
            yield MovableService(service, group, movable, room)
