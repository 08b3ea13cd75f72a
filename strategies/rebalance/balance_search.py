"""The plans of services as a problem for the search by moves and swaps. No step makes a service less level."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    DomainRule,
    Floats,
    Ints,
    LocalSearch,
    LocalSearchState,
    Placement,
    SearchProblem,
)

from .leveling import ServicePlan, capacity_for, keep_in_domains
from .node_load import NodeLoadModel

#: Budget of a search, and the further steps for each task.
STEPS, STEPS_EACH = 3000, 1


class BalanceSearch:
    """One search. Each method returns the branch with its result and changes the plans, or returns None.

    Args:
        plans: Plans of the services whose tasks may move.
        branch: View of the cluster after all plans.
        is_exact: Check each swap on a branch, which is slow. That is needed if rules between services refuse a result.
    """

    def __init__(self, plans: Sequence[ServicePlan], branch: ClusterView, *, is_exact: bool) -> None:
        self._plans, self._is_exact = plans, is_exact
        self._branch = self._checked = branch
        self._numbers = np.array([plan.numbers for plan in plans], np.int32).T
        limits = [plan.numbers + _find_room(plan, branch) for plan in plans]
        problem = self._problem = SearchProblem.of_resources(
            [plan.group for plan in plans], branch.nodes, limits, self._numbers
        )
        problem.home, problem.keeps_level = np.array([plan.start for plan in plans], np.int32).T, True
        for at, plan in enumerate(plans):
            if not plan.is_flat:
                problem.rules += keep_in_domains(at, plan.tiers, plan.numbers)
                problem.rules += (DomainRule("square", each, [], [at], 0, 0) for each in plan.skew.branches)
        #: Whether the host has refused the result.
        self.is_refused = False

    def level_services(self) -> ClusterView | None:
        """Swap tasks of full nodes, so that services get more level."""
        self._add_skew([1.0] * len(self._plans))
        self._problem.price = 0.1
        return self._descend(None)

    def _add_skew(self, weights: Sequence[float], depth: int | None = None) -> None:
        problem, tier = self._problem, SearchProblem.OBJECTIVE
        problem.squares[tier] = np.multiply(weights, [plan.is_flat for plan in self._plans])
        for at, plan in enumerate(self._plans):
            for branches in () if plan.is_flat else plan.skew.branches[:depth]:
                problem.rules.append(DomainRule("square", branches, [], [at], 0, 0, tier, weights[at]))

    def relieve_nodes(
        self, load: NodeLoadModel, price: float, *, tries_all: bool = False, weights: Sequence[float] = ()
    ) -> ClusterView | None:
        """Lower the sum of the nodes' excess, with this price for each move. `tries_all` is for single replicas.

        With `weights`, the excess of each service counts, too.
        """
        if weights:  # The squares of inner domains may fall by more than the excess does.
            self._add_skew(weights, depth=1)
        problem, needs = self._problem, np.array([load.need(plan.group) for plan in self._plans]).T
        others = load.amounts - np.einsum("rg,ng->rn", needs, self._numbers)
        problem.loads, problem.price = list(needs), price
        # Of equal moves, the one to the lightest node wins. That gain is too small to pay for a move.
        problem.node_cost = lambda nodes, own, _: load.measure(nodes, others.take(nodes, axis=1) + own, price / 100)
        problem.limit = np.where(load.usable[:, None], problem.limit, self._numbers)
        return self._descend(lambda own: load.heights(others + own), tries_all=tries_all)

    def _descend(self, heights: Callable[[Floats], Floats] | None, *, tries_all: bool = False) -> ClusterView | None:
        levels = heights is None
        search = LocalSearch(self._problem, self._numbers, STEPS + STEPS_EACH * int(self._numbers.sum()))
        state, ready = search.state, self._branch.nodes.ready
        state.floor[~ready, :-1] = self._numbers[~ready]
        if tries_all and not self._is_exact:
            search.finish(search.try_all())
        search.finish(search.descend(partial(self._accepts, state, levels), heights=heights, starts_first=not levels))
        counts = state.counts[:, :-1]
        changed = np.flatnonzero((counts != self._numbers).any(axis=0)).tolist()
        changes = {self._plans[at]: (counts[:, at] - self._numbers[:, at]).astype(np.int64) for at in changed}
        if not changes:
            return None
        found = self._checked if self._is_exact else _with_changes(self._branch, changes)
        self.is_refused = found is None
        for plan, change in changes.items() if found is not None else ():
            plan.numbers = plan.numbers + change
        return found

    def _accepts(
        self, state: LocalSearchState, levels: bool, source: int, sent: int, target: int, returned: int
    ) -> bool:
        """Check what costs too much for all candidates: the rules for each task, and the exact skew."""
        moves = [each for each in ((sent, source, target), (returned, target, source)) if each[0] != state.none]
        for at, old, new in moves:
            plan, held = self._plans[at], state.counts.item(old, at)
            if not plan.may_leave(old, held):
                state.floor[old, at] = held
                return False
            if not (plan.is_flat or plan.skew.changes(state.counts[:, at].astype(np.int64), old)[1][new]):
                return False
        if levels and not self._is_worth_levelling(state, moves):
            return False
        if not self._is_exact:
            return True
        changes = {self._plans[at]: 1 * (state.nodes == new) - (state.nodes == old) for at, old, new in moves}
        found = _with_changes(self._checked, changes)
        self._checked = found or self._checked
        return found is not None

    def _is_worth_levelling(self, state: LocalSearchState, moves: Sequence[tuple[int, int, int]]) -> bool:
        """Return whether a swap levels enough. Between two full nodes, no task is restarted without a gain."""
        gains = [self._plans[at].is_gain(state.counts[:, at].astype(np.int64), old, new) for at, old, new in moves]
        fits = ((state.used[:, new] + state.need[:, at] <= state.free[:, new]).all() for at, _, new in moves)
        move_anyway = (state.counts[old, at] > self._plans[at].start[old] for at, old, _ in moves)
        return len(moves) > 1 and (all(gains) or (any(gains) and (any(fits) or any(move_anyway))))


def _find_room(plan: ServicePlan, branch: ClusterView) -> Ints:
    """Return the room of each node for tasks of the plan. A node that lacks only resources or a port may swap one."""
    room, nodes = capacity_for(branch, plan.group, plan.tiers), branch.nodes
    swaps = nodes.ready & ~nodes.on_hold & (room == 0)
    if swaps.any():
        lacking = np.zeros(len(nodes), np.bool_)
        for refusal in branch.refusals(plan.group):
            if refusal.plugin in ("resources", "host-ports"):
                lacking |= refusal.mask
            else:
                swaps &= ~refusal.mask
        room = room + (swaps & lacking)
    return room


def _with_changes(branch: ClusterView, changes: Mapping[ServicePlan, Ints]) -> ClusterView | None:
    """Return the branch with more and fewer tasks; None if they do not fit. Tasks may wait for others to leave."""
    waiting = {}
    for plan, change in changes.items():
        if (change > capacity_for(branch, plan.group, plan.tiers)).any():
            waiting[plan] = change
        branch = branch.after(Placement.of(plan.group.id, np.minimum(change, 0) if plan in waiting else change))
    for plan, change in waiting.items():
        if (change > capacity_for(branch, plan.group, plan.tiers)).any():
            return None
        branch = branch.after(Placement.of(plan.group.id, np.maximum(change, 0)))
    return branch
