"""Local search for balance by measured usage. Replicas differ in usage, so each service is split into groups."""

import math
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import (
    OVERLOADED,
    ClusterView,
    Counts,
    DomainRule,
    Flags,
    Floats,
    Ints,
    LocalSearchState,
    Move,
    SearchProblem,
    TaskView,
)

from .balance_search import BalanceSearch, StepMoves, read_node_scores
from .leveling import ServicePlan
from .measured_load import MeasuredLoad

#: Tasks form a group if their usage differs by less than about the factor RATIO, or is tiny: near TINY of the smallest
#: node. A group per task would make the search slow.
RATIO, TINY = 1.05, 0.001
#: Maximum number of (group, node) pairs, which limits memory. Above it, groups are made coarser.
MAX_PAIRS = 2_000_000


class _UsageGroup(NamedTuple):
    """Movable tasks of one service with similar usage, by node. A group with empty `tasks` holds the unmovable ones."""

    plan: int
    tasks: dict[int, list[TaskView]]


class MeasuredSearch(BalanceSearch):
    """The final search of a plan under measured usage. It chooses individual tasks, also for moves already planned."""

    def __init__(
        self, plans: Sequence[ServicePlan], branch: ClusterView, load: MeasuredLoad, *, is_exact: bool
    ) -> None:
        super().__init__(plans, branch, None, is_exact=is_exact)
        self._load = load
        #: The node loads without the tasks that the search may move. Set by `relieve`.
        self._others = load.amounts
        #: A mask of the nodes that tasks may leave, and whether the search is in its last phase, which only ends
        #: overloads.
        self._is_giving, self._ends_overload = branch.nodes.ready, False
        ratio = RATIO
        while len(groups := [*self._divide(ratio)]) * len(branch.nodes) > MAX_PAIRS and ratio < 1 / TINY:
            ratio **= 4
        self._groups = groups

    def _divide(self, ratio: float) -> Iterator[_UsageGroup]:
        room, ids = self._load.room, self._branch.nodes.ids
        units = (TINY * room.total.min(axis=1)).tolist()
        for at, plan in enumerate(self._plans):
            found, staying = dict[tuple[int, ...], _UsageGroup](), int(plan.start.sum())
            for node in plan.start.nonzero()[0].tolist():
                for task in plan.tasks.movable(ids[node]):
                    sizes = (
                        int(math.log(1 + size / unit, ratio))
                        for size, unit in zip(room.size_of(task), units, strict=True)
                    )
                    group = found.setdefault((room.is_measured(task), *sizes), _UsageGroup(at, {}))
                    group.tasks.setdefault(node, []).append(task)
                    staying -= 1
            yield from found.values()
            if staying or not found:
                yield _UsageGroup(at, {})

    def relieve(self, price: float, leveling: float) -> float:
        """Search for moves that lower the load cost, update the plans, and return the highest remaining node cost.

        `price` is the cost of a move, and `leveling` the weight of a service's (task count)^2 on a node. A service
        becomes less even only to end an overload that remains after all other moves.
        """
        load, plans, owners = self._load, self._plans, np.array([group.plan for group in self._groups])
        self._keep_preferences()
        self._add_skew([leveling] * len(plans))
        for at in np.flatnonzero(self._numbers.sum(axis=0) > 1).tolist():
            self._problem.rules += (
                DomainRule("square", None, [], [at], 0, 0, tier, leveling) for tier in (None, SearchProblem.OBJECTIVE)
            )
        home, counts, sizes, needs = self._read_groups()
        problem = self._problem = self._problem.split(owners, counts)
        problem.home, problem.keeps_level, problem.squares = home, False, {}
        problem.frozen |= [not group.tasks for group in self._groups]
        problem.limit[load.is_unknown] = counts[load.is_unknown]
        if load.room.has_samples:
            problem.add_resources(sizes, np.maximum(load.room.total - load.room.used, 0) + sizes @ home.T)
        heights = self._add_load(load, needs, home, price)
        self._others = load.amounts - needs @ home.T
        has_leveled = (counts != home).any()
        counts = self._descend(counts, heights)
        if has_leveled and load.find_starved(self._others + needs @ counts.T).any():
            self._add_lack(load.find_starved(load.amounts))
            counts = self._descend(counts, heights)
        if (overloaded := self._find_overloaded(needs @ counts.T)).any():
            self._is_giving, self._ends_overload = overloaded, True
            problem.rules = [rule for rule in problem.rules if rule.form != "square" or rule.tier is not None]
            counts = self._descend(counts, heights)
        self._adopt(np.add.reduceat(counts, np.flatnonzero(np.diff(owners, prepend=-1)), axis=1))
        if self.is_refused:
            return load.highest_excess
        for at in np.flatnonzero((counts != home).any(axis=0)).tolist():
            plan, tasks = plans[owners[at]], self._groups[at].tasks
            steps = plan.match_steps(home[:, at].astype(np.int64), counts[:, at].astype(np.int64))
            plan.chosen += ((tasks[source].pop(0), source, target) for source, target in steps)
        return float(load.measure(np.arange(len(counts)), self._others + needs @ counts.T).max())

    def _add_lack(self, is_refilled: Flags) -> None:
        """Add a cost for low usage on the refilled nodes. Spreading counts tasks, and may have sent only idle ones."""
        cost = self._problem.node_cost
        assert cost is not None

        def node_cost(nodes: Ints, own: Floats, count_tasks: Callable[[slice], Counts]) -> Floats:
            lack = self._load.measure_lack(nodes, self._others.take(nodes, axis=1) + own)
            return cost(nodes, own, count_tasks) + is_refilled[nodes] * lack**2

        self._problem.node_cost = node_cost

    def _read_groups(self) -> tuple[Counts, Counts, Floats, Floats]:
        """Return four arrays about the usage groups.

        They are the [node, group] task counts at the start, the counts after the plans so far, each group's highest CPU
        and memory usage, and the load that one of its tasks adds to a node.
        """
        room, shape = self._load.room, (len(self._numbers), len(self._groups))
        home, counts = np.zeros(shape, np.int32), np.zeros(shape, np.int32)
        sizes, needs = np.zeros((2, shape[1])), np.ones((3, shape[1]))
        targets = {task.id: target for plan in self._plans if plan.has_moves for task, _, target in plan.moves()}
        staying = [plan.start.copy() for plan in self._plans]
        for at, (plan, by_node) in enumerate(self._groups):
            tasks = [(node, task) for node, own in by_node.items() for task in own]
            for node, task in tasks:
                home[node, at] += 1
                staying[plan][node] -= 1
                counts[targets.get(task.id, node), at] += 1
            if not tasks:
                home[:, at] = counts[:, at] = staying[plan]
            sizes[:, at] = np.max([(0, 0), *(room.size_of(task) for _, task in tasks)], axis=0)
            needs[:2, at] = sizes[:, at] * any(room.is_measured(task) for _, task in tasks)
        return home, counts, sizes, needs

    def _find_overloaded(self, own: Floats) -> Flags:
        found: Flags = (self._load.shares(self._others + own) > OVERLOADED).any(axis=0) & self._load.usable
        return found

    def _find_staying(self) -> Flags:
        return ~self._is_giving

    def _accepts(self, state: LocalSearchState, must_level: bool, moves: StepMoves) -> bool:  # noqa: ARG002
        sources = [old for _, old, _ in moves]
        if self._ends_overload and not self._find_overloaded(state.load)[sources].any():
            state.floor[sources, :-1] = state.counts[sources, :-1]
            return False
        return self._check_exactly([(self._groups[at].plan, old, new) for at, old, new in moves])


def find_waking_move(load: MeasuredLoad, plans: Sequence[ServicePlan]) -> Move | None:
    """Return a move from an overloaded node to a sleeping node, to boot it; None if there is no such move.

    The next plan, after the boot, decides which tasks really go there.
    """
    view, shares = load.room.view, load.shares(load.amounts)
    by_service, ids = {plan.service.id: plan for plan in plans}, view.nodes.ids
    for source in np.flatnonzero((shares > OVERLOADED).any(axis=0) & load.usable).tolist():
        for plan in (plan for plan in plans if plan.start[source]):
            owners = set(view.dependents.get(plan.service.id, ()))
            tied = [
                each for each, own in view.dependents.items() if owners.intersection(own) and each != plan.service.id
            ]
            movable = (by_service[each].tasks.movable(ids[source])[:1] for each in tied if each in by_service)
            partners = [task for tasks in movable for task in tasks]
            for task in plan.tasks.movable(ids[source]):
                targets, amounts = view.move_targets(task) & view.nodes.asleep, load.need(plan.group, task)
                if not targets.any() and tied and len(partners) == len(tied):
                    targets = view.sleeping_targets(plan.group, with_partners=True)
                    amounts += sum(load.need(plan.group, each) for each in partners)
                sizes, scores = load.shares(amounts[:, None]), read_node_scores(view, plan.group)
                targets &= (sizes <= OVERLOADED).all(axis=0) & (scores is None or scores >= scores[source])
                if targets.any() and sizes[shares[:, source].argmax(), source] > TINY:
                    return Move(task.id, ids[target := int(targets.argmax())], load.describe(source, target))
    return None
