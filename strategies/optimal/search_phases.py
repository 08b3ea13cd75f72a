"""The order of the phases of a search for each objective, its budget, and pauses for a live manager."""

from collections.abc import Generator, Iterator

import numpy as np

from swarmlab.plugin import Floats, Ints, LocalSearch

from .objectives import COST
from .proofs import count_needed

#: Larger problems are not searched: their matrices would take a gigabyte. The unit is a pair of a group and a node.
MAX_PAIRS = 25_000_000
#: Nodes in a row that cannot be emptied before the search stops trying. With rules, more are tried.
FAILURES = 3
#: Batches up to this size are annealed so often, for so many steps each.
FEW_TASKS, RESTARTS, ANNEALING = 100, 3, 100


def count_steps(effort: float, tasks: int) -> float:
    """Return the budget of a search. It grows fast up to 60 tasks, and then slowly."""
    return effort * (min(30 * tasks * tasks + 300 * tasks, 120_000) + 20 * tasks)


def count_balance_steps(effort: float, tasks: int, groups: int) -> float:
    """Return the budget of a search that only has to even out the load of a greedy plan.

    With thousands of tasks, that plan is close to the bound, and the first steps make most of the swaps that gain.
    The budget is then a fraction of the greedy plan's time, which grows with the groups.
    """
    return effort * (min(groups, 500) + (40_000 / tasks) ** 2)


class PausedSearch:
    """Runs the phases of a search, at once or a few steps at a time."""

    def __init__(self, search: LocalSearch, phases: Generator[None, None, bool]) -> None:
        self.search, self._phases = search, phases
        self.is_done = False
        #: Whether all placements were tried.
        self.is_proven = False

    def advance(self, steps: float = np.inf) -> None:
        """Continue for so many steps."""
        end = self.search.steps - steps
        try:
            while not self.is_done and self.search.steps > end:
                next(self._phases)
        except StopIteration as stop:
            self.is_done, self.is_proven = True, bool(stop.value)

    def keep_if_complete(self) -> None:
        """Offer the placement of an unfinished phase as the best one, unless a node is overfull."""
        if not self.is_done and (self.search.state.used <= self.search.state.free).all():
            self.search.keep()


def lower_cost(search: LocalSearch, objective: str) -> Generator[None, None, bool]:
    """Improve the best placement. Return whether the result is proven to be the best one."""
    state = search.state
    search.return_to_best()
    if (yield from search.try_all()):
        return True
    if objective in ("pack", COST):
        kept = search.steps * (0.6 if objective == COST else 0.1)
        search.steps -= kept
        yield from _use_cheap_nodes(search)
        search.steps += kept
        search.return_to_best()
    if objective == COST:
        # A step that calls the hook takes several times as long.
        search.steps /= 2
        yield from search.anneal(0.95 * search.steps)
        search.return_to_best()
    yield from search.descend(starts_first=state.problem.home is not None)
    return False


def leave_local_minimum(search: LocalSearch) -> Iterator[None]:
    """Shake up the best placement and descend again. With few tasks, an even load often needs several swaps at once."""
    if search.state.wanted.sum() > FEW_TASKS:
        return
    for _ in range(RESTARTS):
        search.return_to_best()
        yield from search.anneal(min(search.steps / 2, ANNEALING))
        yield from search.descend()


def _use_cheap_nodes(search: LocalSearch) -> Iterator[None]:
    """If a node's first task costs more than its second one, pack the tasks on the nodes that offer most for it."""
    state = search.state
    fees = _find_fees(search)
    if not fees.any():
        return
    demand, usable = state.used.sum(axis=1), state.limit[:, :-1].max(axis=1) > 0
    offers = (state.free[demand > 0] / demand[demand > 0, None]).min(axis=0, initial=1.0)
    order: Ints = (fees / np.maximum(offers, 1e-12)).argsort(kind="stable")
    order = order[usable[order]]
    patience = min(60.0, search.steps / 50)
    count = max(count_needed(state.free[:, order], demand), int((fees[order] == 0).sum()))
    yield from search.pack(order, count, patience)
    # Packing ignores earlier goals, and would lose by them. But room for tasks that still wait counts more.
    if max(state.tiers) > state.problem.OBJECTIVE and (state.placed[:-1] == state.wanted).all():
        search.open[:] = True
        yield from search.descend()
    search.return_to_best()
    tried, failures = (fees == 0) | state.floor.any(axis=1), 0
    # Few tasks have few arrangements. Without this limit, a node that cannot be emptied would use up any budget.
    tasks = int(state.wanted.sum())
    most_idle = 6 * tasks * (tasks + 10)
    while (
        search.steps > 0
        and failures < FAILURES + len(fees) // 20 * bool(state.rules)
        and len(nodes := ((state.sizes > 1) & ~tried).nonzero()[0])
    ):
        loads = (state.used[:, nodes] / np.maximum(demand, 1.0)[:, None]).sum(axis=0)
        node = int(nodes[np.lexsort((state.sizes[nodes], loads / fees[nodes]))[0]])
        search.open[:] = usable & ((state.sizes > 1) | (fees == 0))
        # The more nodes there are, the less one of them is worth.
        tried[node], patience = True, min(search.steps / max(6, len(fees) / 30), most_idle)
        failures = 0 if (yield from search.close(node, patience)) and search.keep() else failures + 1
        search.return_to_best()


def _find_fees(search: LocalSearch) -> Floats:
    """Return how much more the first task of the first group costs on each node than its second one."""
    problem, nodes = search.state.problem, search.state.nodes
    size = np.outer([row[0] for row in problem.loads], np.ones(len(nodes)))
    # A goal may have no value for a full node, so the CPUs and the memory of large tasks shrink.
    size[1:] = np.minimum(size[1:], problem.free[: len(size) - 1] / 3)

    def cost_with(tasks: int) -> Floats:
        assert problem.node_cost is not None
        counts = np.zeros(len(problem.groups), np.int32)
        counts[0] = tasks
        return problem.node_cost(nodes, size * tasks, lambda part: np.tile(counts, (len(nodes[part]), 1)))

    return np.maximum(2 * cost_with(1) - cost_with(0) - cost_with(2), 0.0).round(9)
