"""Objectives of `optimal`, and a batch of groups as an optimisation problem over classes of equal nodes.

Nodes are equal if all constraints and goals treat them alike: the same free resources, tasks, tasks of the services,
room for each group, domains and scores. Each class keeps at most as many nodes as there are tasks to place. So the size
of a problem depends on the batch and on the variety of the nodes, not on their number.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from swarmlab.plugin import FAILURES, ClusterView, Counts, Floats, Group, Ints, Placement, Plan, level, resource_columns

from ..rebalance.leveling import spread_branches
from ..rebalance.node_load import free_resources, total_resources
from .affinity_model import AffinityModel, allowed_nodes, group_choices
from .cpsat import create_goal, value_of
from .proofs import count_fitting, count_needed

#: Objectives that are minimised after the number of unplaced tasks: {name: description}.
OBJECTIVES = {
    "spread": "sum over nodes of (tasks^2 + sum over the batch's services of (tasks of it)^2)",
    "pack": "nodes in use",
    "load": "sum over nodes of used(cpu)^2 + used(memory)^2, in thousandths of the node",
}
#: Scores are integers in thousandths; a score of 1 weighs as much as one unit of the objective.
SCORE = 1000

Goal = dict[str, Any]


class BatchProblem:
    """A batch of groups on one view, as a problem for the solver."""

    def __init__(self, groups: Sequence[Group], view: ClusterView, objective: str, scores: Sequence[Floats]) -> None:
        """`scores` are those of plugins for each group. Without an objective, only the earlier goals count."""
        self.groups = groups
        self._view = view
        self._nodes = view.nodes
        #: Rows of variables, see `affinity_model`. A variable is the number of a row's tasks on a place.
        self.rows = group_choices(groups, view)
        self._of = [self.groups[row.at] for row in self.rows]
        self._affinity = AffinityModel(groups, self.rows, view)
        room = [
            np.where(allowed_nodes(row, view, len(self._nodes)), view.node_capacity(group), 0)
            for row, group in zip(self.rows, self._of, strict=True)
        ]
        self._room = np.array(room, np.int64).reshape(len(room), -1)
        #: {kind: what a task reserves} of each group. The model has no devices.
        self._needs = [
            {
                kind: need
                for kind, _, _, need in resource_columns(group, self._nodes)
                if need > 0 and kind not in group.reservation.devices
            }
            for group in groups
        ]
        self._kinds = sorted({kind for needs in self._needs for kind in needs})
        #: A row for each kind: what a task of each group needs, and what is free on each node.
        needs = [[each.get(kind, 0) for each in self._needs] for kind in self._kinds]
        self._need = np.array(needs, np.int64).reshape(len(needs), len(groups))
        free = [free_resources(self._nodes, kind).clip(0) for kind in self._kinds]
        self._free = np.array(free, np.int64).reshape(len(free), len(self._nodes))
        self._counts = np.array([group.count for group in groups], np.int64)
        self._own = {
            group.service: self._nodes.tasks_of(group.service).astype(np.int64) for group in groups if group.service
        }
        self._tasks = (self._nodes.guests if objective == "pack" else self._nodes.tasks).astype(np.int64)
        self._faulty = np.array([self._nodes.failures_of(group) >= FAILURES for group in groups])
        self._scores = [np.round(each * SCORE).astype(np.int64) for each in scores]
        self._load = self._loads() if objective == "load" else []
        self._domain_limits = [(at, *limit) for at, group in enumerate(groups) for limit in view.domain_limits(group)]
        self._select_places()
        #: Number of variables: one for each row and place with room.
        self.cells = int(np.count_nonzero(self._room[:, self.places])) if len(groups) else 0
        self.scale = SCORE if objective and (self._affinity.weighted_terms or np.any(self._scores)) else 1
        self._objective = objective

    @cached_property
    def goals(self) -> list[Goal]:
        """Goals to minimise, the most important first."""
        return [*self._goals(self._objective)]

    def counts_of(self, plan: Plan) -> list[list[int]]:
        """Return the variables of a plan: a row for each row of the problem, a column for each place."""
        every = self._affinity.split(to_counts(plan, self.groups, self._view).T.astype(np.int64))
        total = every.sum(axis=0)
        counts = np.zeros((len(self.rows), len(self.places)), np.int64)
        for members, chain in zip(self._members, self.chains, strict=True):
            fullest = members[np.lexsort((members, -total[members]))][: len(chain)]
            counts[:, chain] = every[:, fullest]
        rows: list[list[int]] = counts.tolist()
        return rows

    def plan_of(self, counts: Sequence[Sequence[int]]) -> Plan:
        """Return the plan with these variables."""
        placements = []
        for at, group in enumerate(self.groups):
            every = np.zeros(self._room.shape[1], np.int64)
            for row, numbers in zip(self.rows, counts, strict=True):
                if row.at == at:
                    every[self.places] += numbers
            if every.any():
                placements.append(Placement.of(group.id, every))
        return Plan(tuple(placements))

    def values(self, counts: Sequence[Sequence[int]]) -> list[int]:
        """Return the value of each goal for these variables."""
        return [value_of(goal, counts) for goal in self.goals]

    def with_bounds(self, placed: bool) -> list[Goal]:
        """Return the goals, with a lower bound of the last one if it can be computed without a search.

        `placed` means that every task has a node, so that no earlier goal leaves out a task.
        """
        *others, last = self.goals
        if not _varies(last):
            return [*others, {**last, "least": value_of(last, [])}]
        if not placed or self.scale != 1 or not self.groups:
            return self.goals
        bounds = {"spread": self._least_squares, "pack": self._least_nodes}
        return [*others, {**last, "least": bounds[self._objective]()}] if self._objective in bounds else self.goals

    def _min_unplaced(self, priority: int) -> int:
        """Return a lower bound on the unplaced tasks of a priority: by the room of each group, and by each resource."""
        among = [at for at, group in enumerate(self.groups) if group.priority == priority]
        room = {at: self._room[self._rows_of(at)].max(axis=0, initial=0)[self.places] for at in among}
        least = sum(max(0, self.groups[at].count - int(room[at].sum())) for at in among)
        fitting = count_fitting(self._need[:, among], self._counts[among], self._free[:, self.places].sum(axis=1))
        return max(least, int(self._counts[among].sum()) - fitting)

    def _least_squares(self) -> int:
        """Return the sum of squares if all tasks, and those of each service, are levelled without limits."""
        total = 0
        for base, added in self._squares():
            held = base[self.places]
            count = sum(self.groups[at].count for at in {self.rows[row].at for row in added})
            poured = held + level(held, np.full(len(held), count), count, np.zeros(len(held), np.int64))
            total += int((poured**2).sum()) + int((base**2).sum()) - int((held**2).sum())
        return total

    def _least_nodes(self) -> int:
        """Return the nodes in use, plus the fewest nodes that provide the missing amount of each resource."""
        free, is_empty = self._free[:, self.places], self._tasks[self.places] == 0
        demand = self._need @ self._counts - free[:, ~is_empty].sum(axis=1)
        return int(np.count_nonzero(self._tasks)) + count_needed(-np.sort(-free[:, is_empty]), demand)

    def request(self, goals: Sequence[Goal], start: Sequence[Sequence[int]]) -> Mapping[str, Any]:
        """Return the problem for `cpsat.solve`. The search begins with `start`; `goals` come from `with_bounds`."""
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

    def _loads(self) -> list[tuple[str, Ints, Ints]]:
        """Return (kind, total, thousandths in use) of CPU and memory."""
        nodes, found = self._nodes, []
        for kind in ("cpu", "memory"):
            total, free = total_resources(nodes, kind), free_resources(nodes, kind)
            share = np.round(1000 * (np.clip(total - free, 0, None) / np.maximum(total, 1)))
            found.append((kind, total, np.where(total > 0, share, 0).astype(np.int64)))
        return found

    def _select_places(self) -> None:
        """Divide the usable nodes into classes, and keep as many nodes of each as can get a task."""
        usable = np.flatnonzero(self._room.any(axis=0)) if len(self.groups) else np.array([], np.int64)
        features = [self._tasks, *self._own.values(), *self._room, *self._faulty, *self._scores, *self._free]
        features += [codes for group in self.groups for codes in spread_branches(group, self._nodes)]
        features += self._affinity.node_features()
        features += [domains for _, domains, _ in self._domain_limits]
        features += [column for _, total, used in self._load for column in (total, used)]
        table = np.array([feature[usable].astype(np.int64) for feature in features])
        code = np.unique(table, axis=1, return_inverse=True)[1].reshape(-1) if len(usable) else usable
        kept: list[Ints] = []
        #: All nodes of each class, and the columns of the kept ones.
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
        #: Kept nodes, as indices into the node table.
        self.places: Ints = np.concatenate(kept) if kept else np.array([], np.int64)

    def _rows_of(self, at: int) -> list[int]:
        """Return the rows of one group."""
        return [number for number, row in enumerate(self.rows) if row.at == at]

    def _limits(self) -> Iterator[tuple[list[int], Ints]]:
        """Return rows that share a limit, and the limit on each node."""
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
        """Yield a rule for each domain of each limit of a plugin."""
        for at, domains, room in self._domain_limits:
            for code in np.unique(domains[self.places]).tolist():
                if cells := self._cells(self._rows_of(at), np.flatnonzero(domains[self.places] == code).tolist()):
                    yield {"kind": "cap", "most": int(room[code]), "bound": cells, "owners": [], "counted": cells}

    def _cells(self, among: Sequence[int], columns_: Sequence[int], factor: int = 1) -> list[tuple[int, int, int]]:
        """Return (row, place, factor) of the variables that can be above 0."""
        return [(at, col, factor) for at in among for col in columns_ if self._room[at, self.places[col]] > 0]

    def _goals(self, objective: str) -> Iterator[Goal]:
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
        yield from self._preferences()
        if not objective:
            return
        linear = []
        for at, col, _ in cells:
            score = int(self._scores[self.rows[at].at][self.places[col]])
            if score:
                linear.append((at, col, -score))
        weight = self.scale
        costs = list(self._affinity.costs(self.places, self._cells, self.scale))
        if objective == "pack":
            empty = self._tasks[self.places] == 0
            constant = weight * int(np.count_nonzero(self._tasks))
            used = [(weight, col) for col in columns_ if empty[col]]
            yield create_goal(objective, constant=constant, linear=linear, used=used, costs=costs)
            return
        constant, squares = 0, []
        for base, added in self._squares():
            outside = np.ones(len(base), np.bool_)
            outside[self.places] = False
            constant += weight * int((base[outside] ** 2).sum())
            for col, node in enumerate(self.places.tolist()):
                terms = [(at, col, added[at][col]) for at, _, _ in self._cells([*added], [col])]
                squares.append((weight, int(base[node]), [term for term in terms if term[2]]))
        yield create_goal(objective, constant=constant, linear=linear, squares=squares, costs=costs)

    def _preferences(self) -> Iterator[Goal]:
        """Return a goal for each level of spread preferences: the sum of squares over its branches."""
        branches = [[*spread_branches(group, self._nodes)] for group in self.groups]
        for depth in range(max(map(len, branches), default=0)):
            squares = []
            seen = set()
            for group, domains in zip(self.groups, branches, strict=True):
                if depth >= len(domains) or (group.service, group.preferences) in seen:
                    continue
                seen.add((group.service, group.preferences))
                among = [
                    at
                    for at, other in enumerate(self._of)
                    if (other.service, other.preferences) == (group.service, group.preferences)
                ]
                own = self._nodes.tasks_of(group.service).astype(np.int64)
                branch = domains[depth]
                for code in range(int(branch.max(initial=-1)) + 1):
                    inside = np.flatnonzero(branch[self.places] == code).tolist()
                    squares.append((1, int(own[branch == code].sum()), self._cells(among, inside)))
            yield create_goal(f"spread over label {depth + 1}", squares=squares)

    def _squares(self) -> Iterator[tuple[Ints, Mapping[int, Sequence[int]]]]:
        """Yield (tasks or load of each node, {row: what each of its tasks adds on each place}), to be squared."""
        for kind, total, used in self._load:
            totals = total[self.places].tolist()
            needs = {at: self._needs[row.at].get(kind, 0) for at, row in enumerate(self.rows)}
            yield (
                used,
                {at: [round(1000 * need / all_) if all_ > 0 else 0 for all_ in totals] for at, need in needs.items()},
            )
        if not self._load:
            one = [1] * len(self.places)
            yield self._tasks, dict.fromkeys(range(len(self.rows)), one)
            for service, own in self._own.items():
                yield own, {at: one for at, group in enumerate(self._of) if group.service == service}


def to_counts(plan: Plan, groups: Sequence[Group], view: ClusterView) -> Counts:
    """Return the tasks of a plan, with a row for each node and a column for each group."""
    counts = np.zeros((len(view.nodes), len(groups)), np.int32)
    columns = {group.id: at for at, group in enumerate(groups)}
    for placement in plan.placements:
        counts[placement.nodes, columns[placement.group]] += placement.counts
    return counts


def rows_by_port(groups: Sequence[Group]) -> Iterator[list[int]]:
    """Yield the indices of groups that use the same host port, for each port with several."""
    for port in sorted({port for group in groups for port in group.host_ports}):
        among = [at for at, group in enumerate(groups) if port in group.host_ports]
        if len(among) > 1:
            yield among


def _varies(goal: Goal) -> bool:
    """Return whether the goal depends on the placement."""
    return bool(goal["linear"] or goal["used"] or goal["costs"] or any(terms for _, _, terms in goal["squares"]))
