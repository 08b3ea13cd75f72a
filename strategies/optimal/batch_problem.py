"""A batch of task groups as an optimization problem over classes of interchangeable nodes.

Nodes are interchangeable if all constraints and goals treat them alike: the same free resources, tasks, tasks of the
services, capacity for each group, domains and scores. Each class keeps at most as many nodes as there are tasks to
place. So the size of a problem depends on the batch and on the variety of the nodes, not on their number.

A kept node is a *place*. A *row* is a group, or a part of one (see `affinity_model`). The problem has one variable, or
*cell*, for each row and place: the number of tasks placed there. A *goal* is a function to minimize. The goals are
minimized in order of importance, and the last one is the objective.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np
from swarmlab_strategies.rebalance.resource_kinds import free_resources

from swarmlab.plugin import (
    FAILURES,
    ClusterView,
    Counts,
    Floats,
    Group,
    Ints,
    Placement,
    Plan,
    ServiceId,
    resource_columns,
)

from .affinity_model import AffinityModel, allowed_nodes, group_choices
from .cpsat import create_goal, value_of
from .label_spread import find_label_bounds
from .objectives import BALANCE, DIGITS, UNEVENNESS, BatchObjective
from .proofs import count_fitting, count_needed

#: Scale that turns scores into integers for an integer objective. The objective is scaled too, so a score of 1 still
#: weighs as much as one unit of the objective.
SCORE = 1000

Goal = dict[str, Any]
#: (current task count or load of each node, {row: the load that one of its tasks adds on each kept node})
_Heights = tuple[Ints | Floats, Mapping[int, Sequence[float]]]


class BatchProblem:
    """A batch of task groups on one cluster view, as a problem for the CP-SAT solver."""

    def __init__(
        self, groups: Sequence[Group], view: ClusterView, objective: BatchObjective, *, is_whole: bool
    ) -> None:
        """Build the problem. If `is_whole` is false, it has only the goals that precede the objective."""
        self._objective = objective
        self._name = objective.name if is_whole else ""
        #: Whether the last goal has fractional coefficients, which `round_down` must turn into integers for the solver.
        self.is_fractional = is_whole and objective.settings.is_fractional
        self.groups = groups
        self._view = view
        self._nodes = view.nodes
        #: The rows of variables: one per group and ranked choice. A variable is a row's task count on one node.
        self.rows = group_choices(groups, view)
        self._of = [self.groups[row.at] for row in self.rows]
        self._affinity = AffinityModel(groups, self.rows, view)
        room = [
            np.where(allowed_nodes(row, view, len(self._nodes)), view.node_capacity(group), 0)
            for row, group in zip(self.rows, self._of, strict=True)
        ]
        self._room = np.array(room, np.int64).reshape(len(room), -1)
        #: For each group: {resource kind: amount that one task reserves}. Shared devices are not modeled.
        self._needs = [
            {
                kind: need
                for kind, _, _, need in resource_columns(group, self._nodes)
                if need > 0 and kind not in group.reservation.devices
            }
            for group in groups
        ]
        self._kinds = sorted({kind for needs in self._needs for kind in needs})
        #: [resource kind, group]: what one task reserves. `_free` is [resource kind, node]: the free amount.
        needs = [[each.get(kind, 0) for each in self._needs] for kind in self._kinds]
        self._need = np.array(needs, np.int64).reshape(len(needs), len(groups))
        free = [free_resources(self._nodes, kind).clip(0) for kind in self._kinds]
        self._free = np.array(free, np.int64).reshape(len(free), len(self._nodes))
        self._counts = np.array([group.count for group in groups], np.int64)
        self._own = {
            group.service: self._nodes.tasks_of(group.service).astype(np.int64) for group in groups if group.service
        }
        self._tasks = (self._nodes.guests if self._name == "pack" else self._nodes.tasks).astype(np.int64)
        self._faulty = np.array([self._nodes.failures_of(group) >= FAILURES for group in groups])
        self._scores = [each if self.is_fractional else _to_integers(each * SCORE) for each in objective.scores]
        self._domain_limits = [(at, *limit) for at, group in enumerate(groups) for limit in view.domain_limits(group)]
        self._select_places()
        #: Number of variables: one for each pair of a row and a kept node with capacity for it.
        self.cells = int(np.count_nonzero(self._room[:, self.places])) if len(groups) else 0
        is_weighted = bool(self._affinity.weighted_terms or np.any(self._scores))
        self.scale = SCORE if is_whole and is_weighted and not self.is_fractional else 1

    @cached_property
    def goals(self) -> list[Goal]:
        """The goals to minimize, the most important first."""
        return [*self._goals()]

    def list_cells(self) -> list[tuple[int, int]]:
        """Return (row, column) of each variable whose node has capacity for the row's tasks."""
        return [(row, place) for row, place in np.argwhere(self._room[:, self.places]).tolist()]

    def count_tasks_with_room(self) -> int:
        """Return the total number of tasks in the groups that fit on at least one node."""
        with_room = {row.at for row, room in zip(self.rows, self._room, strict=True) if room.any()}
        return sum(self.groups[at].count for at in with_room)

    def counts_of(self, plan: Plan) -> list[list[int]]:
        """Convert a plan to the values of the solver's variables: task counts by [row, kept node]."""
        every = self._affinity.split(to_counts(plan, self.groups, self._view).T.astype(np.int64))
        total = every.sum(axis=0)
        counts = np.zeros((len(self.rows), len(self.places)), np.int64)
        for members, chain in zip(self._members, self.chains, strict=True):
            fullest = members[np.lexsort((members, -total[members]))][: len(chain)]
            counts[:, chain] = every[:, fullest]
        rows: list[list[int]] = counts.tolist()
        return rows

    def plan_of(self, counts: Sequence[Sequence[int]]) -> Plan:
        """Convert the solver's task counts by [row, kept node] to a plan."""
        placements = []
        for at, group in enumerate(self.groups):
            every = np.zeros(self._room.shape[1], np.int64)
            for row, numbers in zip(self.rows, counts, strict=True):
                if row.at == at:
                    every[self.places] += numbers
            if every.any():
                placements.append(Placement.of(group.id, every))
        return Plan(tuple(placements))

    def values(self, counts: Sequence[Sequence[int]]) -> list[float]:
        """Return the value of each goal for the given task counts by [row, kept node]."""
        return [round(value_of(goal, counts), DIGITS) for goal in self.goals]

    def with_bounds(self, placed: int) -> list[Goal]:
        """Return the goals with lower bounds that need no search. `placed`: the tasks in the initial plan."""
        bounds = self._find_bounds(placed)
        *others, last = [{**goal, "least": bounds.get(goal["name"], goal["least"])} for goal in self.goals]
        return [*others, last if _varies(last) else {**last, "least": value_of(last, [])}]

    def _find_bounds(self, placed: int) -> Mapping[str, float]:
        limit = np.zeros((len(self._nodes), len(self.groups)), np.int64)
        for row, room in zip(self.rows, self._room, strict=True):
            limit[self.places, row.at] += room[self.places]
        most = np.minimum(self._counts, limit.sum(axis=0))
        # A better plan may place fewer tasks: one of higher priority can replace several others.
        may_shrink = placed != most.sum() and len({group.priority for group in self.groups}) > 1
        fewest = 0 if may_shrink else placed
        labels = find_label_bounds(self._objective.label_spreads, limit, most, fewest)
        if self.is_fractional:
            return {**labels, **self._objective.find_bounds(limit, fewest)}
        return {**labels, **self._bound_integer_objective(placed)}

    def _bound_integer_objective(self, placed: int) -> Mapping[str, float]:
        if placed < self._counts.sum() or self.scale != 1:
            return {}
        if self._name == "spread":
            limit = np.zeros((len(self._nodes), len(self.groups)), np.int64)
            limit[self.places] = self._counts
            return {"spread": round(self._objective.find_bounds(limit, placed)["spread"])}
        return {"pack": self._least_nodes()} if self._name == "pack" else {}

    def _min_unplaced(self, priority: int) -> int:
        """Return a lower bound on the unplaced tasks of one priority, from group capacities and free resources."""
        among = [at for at, group in enumerate(self.groups) if group.priority == priority]
        room = {at: self._room[self._rows_of(at)].max(axis=0, initial=0)[self.places] for at in among}
        least = sum(max(0, self.groups[at].count - int(room[at].sum())) for at in among)
        fitting = count_fitting(self._need[:, among], self._counts[among], self._free[:, self.places].sum(axis=1))
        return max(least, int(self._counts[among].sum()) - fitting)

    def _least_nodes(self) -> int:
        """Return a lower bound on the nodes in use: the current ones, plus the fewest that cover the excess demand."""
        free, is_empty = self._free[:, self.places], self._tasks[self.places] == 0
        demand = self._need @ self._counts - free[:, ~is_empty].sum(axis=1)
        return int(np.count_nonzero(self._tasks)) + count_needed(-np.sort(-free[:, is_empty]), demand)

    def request(self, goals: Sequence[Goal], start: Sequence[Sequence[int]]) -> Mapping[str, Any]:
        """Return the problem for `cpsat.solve`. `start`: the initial task counts. `goals`: from `with_bounds`."""
        return {
            "count": [group.count for group in self._of],
            "totals": [(self._rows_of(at), group.count) for at, group in enumerate(self.groups)],
            "room": self._room[:, self.places].tolist(),
            "need": [self._need[:, row.at].tolist() for row in self.rows],
            "free": self._free[:, self.places].T.tolist(),
            "limits": [(among, room[self.places].tolist()) for among, room in self._limits()],
            "rules": [*self._affinity.requests(self.places, self._cells), *self._limit_rules()],
            "chains": [chain.tolist() for chain in self.chains if len(chain) > 1],
            "goals": goals,
            "start": start,
        }

    def _select_places(self) -> None:
        """Group the feasible nodes into interchangeable classes. Keep no more nodes of a class than there are tasks."""
        usable = np.flatnonzero(self._room.any(axis=0)) if len(self.groups) else np.array([], np.int64)
        features = [self._tasks, *self._own.values(), *self._room, *self._faulty, *self._scores, *self._free]
        features += [spread.domains for spread in self._objective.label_spreads]
        features += self._affinity.node_features()
        features += [domains for _, domains, _ in self._domain_limits]
        if self._name in (BALANCE, "load"):
            features += [*self._objective.squares.base, *self._objective.squares.weights]
        table = np.array([feature[usable] for feature in features], np.float64)
        code = np.unique(table, axis=1, return_inverse=True)[1].reshape(-1) if len(usable) else usable
        kept: list[Ints] = []
        #: For each class of interchangeable nodes: all its node indices, and the solver's columns of its kept nodes.
        self._members: list[Ints] = []
        self.chains: list[Ints] = []
        begin = 0
        # Process classes in the order of their first nodes, so that lower ids come first.
        for first in np.sort(np.unique(code, return_index=True)[1]).tolist():
            members = usable[code == code[first]]
            groups = {row.at for row, room in zip(self.rows, self._room[:, members[0]].tolist(), strict=True) if room}
            most = int(self._counts[sorted(groups)].sum())
            self._members.append(members)
            kept.append(members[:most])
            self.chains.append(np.arange(begin, begin + len(kept[-1])))
            begin += len(kept[-1])
        #: The nodes that the problem keeps, as indices into the node table. Each is one column of the variables.
        self.places: Ints = np.concatenate(kept) if kept else np.array([], np.int64)

    def _rows_of(self, at: int) -> list[int]:
        """Return the indices of the rows of the group at index `at`."""
        return [number for number, row in enumerate(self.rows) if row.at == at]

    def _limits(self) -> Iterator[tuple[list[int], Ints]]:
        """Yield (rows that share a limit, their combined maximum task count on each node)."""
        for at in range(len(self.groups)):
            among = self._rows_of(at)
            if len(among) > 1:
                yield among, self._room[among].max(axis=0)
        for service, own in self._own.items():
            among = [at for at, group in enumerate(self._of) if group.service == service]
            most = max(self._of[at].max_replicas for at in among)
            if most and len(among) > 1:
                yield among, np.clip(most - own, 0, None)
        jobs: dict[str, list[int]] = {}
        for at, group in enumerate(self._of):
            if group.job and group.max_replicas and not group.service:
                jobs.setdefault(group.job, []).append(at)
        for among in jobs.values():
            if len(among) > 1:
                yield among, np.full(self._room.shape[1], min(self._of[at].max_replicas for at in among), np.int64)
        for among in rows_by_port(self._of):
            yield among, np.ones(self._room.shape[1], np.int64)

    def _limit_rules(self) -> Iterator[dict[str, Any]]:
        """Yield a solver rule that caps a group's tasks in a domain, for each domain of each plugin's limit."""
        for at, domains, room in self._domain_limits:
            for code in np.unique(domains[self.places]).tolist():
                if cells := self._cells(self._rows_of(at), np.flatnonzero(domains[self.places] == code).tolist()):
                    yield {"kind": "cap", "most": int(room[code]), "bound": cells, "owners": [], "counted": cells}

    def _cells(self, among: Sequence[int], columns_: Sequence[int], factor: int = 1) -> list[tuple[int, int, int]]:
        """Return (row, column, `factor`) for each given row and column where the node has capacity for the row."""
        return [(at, col, factor) for at in among for col in columns_ if self._room[at, self.places[col]] > 0]

    def _goals(self) -> Iterator[Goal]:
        every, columns_ = range(len(self.rows)), range(len(self.places))
        for priority in sorted({group.priority for group in self.groups}, reverse=True):
            among = [at for at in every if self._of[at].priority == priority]
            count = sum(group.count for group in self.groups if group.priority == priority)
            yield create_goal(
                "unplaced",
                least=self._min_unplaced(priority),
                constant=count,
                linear=self._cells(among, columns_, -1),
            )
        cells = self._cells(every, columns_)
        faulty = [cell for cell in cells if self._faulty[self.rows[cell[0]].at, self.places[cell[1]]]]
        if faulty:
            yield create_goal("tasks on nodes where they fail", least=0, linear=faulty)
        worse = [(at, col, self.rows[at].rank) for at, col, _ in cells if self.rows[at].rank]
        if worse:
            yield create_goal("second choices", least=0, linear=worse)
        yield from self._label_goals()
        if not self._name:
            return
        if self._objective.leveled:
            yield self._sum_squares(UNEVENNESS, self._service_heights(self._objective.leveled))
        linear = []
        for at, col, _ in cells:
            score = self._scores[self.rows[at].at].item(self.places[col])
            if score:
                linear.append((at, col, -score))
        weight = self.scale
        costs = list(self._affinity.costs(self.places, self._cells))
        if not self.is_fractional:
            costs = [(round(cost[0] * weight), *cost[1:]) for cost in costs]
        if self._name == "pack":
            empty = self._tasks[self.places] == 0
            constant = weight * int(np.count_nonzero(self._tasks))
            used = [(weight, col) for col in columns_ if empty[col]]
            yield create_goal("pack", constant=constant, linear=linear, used=used, costs=costs)
            return
        heights = [*self._load_heights(), *self._service_heights(self._objective.services)]
        yield self._sum_squares(self._name, heights, linear=linear, costs=costs)

    def _sum_squares(self, name: str, heights: Iterable[_Heights], **parts: Any) -> Goal:
        """Return a goal that sums the squared load of every node after placement, for each of `heights`."""
        constant: float = 0
        squares, weight = [], self.scale
        for base, added in heights:
            outside = np.ones(len(base), np.bool_)
            outside[self.places] = False
            constant += weight * (base[outside] ** 2).sum().item()
            for col, node in enumerate(self.places.tolist()):
                terms = [(at, col, added[at][col]) for at, _, _ in self._cells([*added], [col])]
                squares.append((weight, base.item(node), [term for term in terms if term[2]]))
        return create_goal(name, constant=constant, squares=squares, **parts)

    def _label_goals(self) -> Iterator[Goal]:
        """Yield a goal for each level of spread preferences: the sum over its domains of (task count)^2."""
        goals: dict[str, Goal] = {}
        for spread in self._objective.label_spreads:
            goal = goals.setdefault(spread.goal, create_goal(spread.goal))
            rows = [number for number, row in enumerate(self.rows) if row.at in spread.among]
            domains = spread.domains[self.places]
            for code, running in enumerate(spread.running.tolist()):
                inside = np.flatnonzero(domains == code).tolist()
                goal["squares"].append((1, running, self._cells(rows, inside)))
        yield from goals.values()

    def _load_heights(self) -> Iterator[_Heights]:
        """Yield the node loads of each resource, scaled by sqrt(weight) so that their squares need no weight."""
        squares = self._objective.squares
        for held, roots, loads in zip(squares.base, np.sqrt(squares.weights), squares.loads, strict=True):
            base, added = held * roots, np.outer(loads, roots[self.places])
            if not self.is_fractional:  # The loads of `spread` are task counts.
                base, added = _to_integers(base), _to_integers(added)
            yield base, {at: added[row.at].tolist() for at, row in enumerate(self.rows)}

    def _service_heights(self, services: Iterable[ServiceId]) -> Iterator[_Heights]:
        one = [1] * len(self.places)
        for service in services:
            yield self._own[service], {at: one for at, group in enumerate(self._of) if group.service == service}


def _to_integers(values: Floats) -> Ints:
    return np.round(values).astype(np.int64)


def to_counts(plan: Plan, groups: Sequence[Group], view: ClusterView) -> Counts:
    """Return the task counts of a plan, with a row for each node and a column for each group."""
    counts = np.zeros((len(view.nodes), len(groups)), np.int32)
    columns = {group.id: at for at, group in enumerate(groups)}
    for placement in plan.placements:
        counts[placement.nodes, columns[placement.group]] += placement.counts
    return counts


def rows_by_port(groups: Sequence[Group]) -> Iterator[list[int]]:
    """For each host port that several groups publish, yield the indices of those groups."""
    for port in sorted({port for group in groups for port in group.host_ports}):
        among = [at for at, group in enumerate(groups) if port in group.host_ports]
        if len(among) > 1:
            yield among


def _varies(goal: Goal) -> bool:
    """Return whether the goal depends on the placement."""
    return bool(goal["linear"] or goal["used"] or goal["costs"] or any(terms for _, _, terms in goal["squares"]))
