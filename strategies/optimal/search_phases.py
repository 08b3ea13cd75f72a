"""The phases of the local search for each objective, its step budget, and pausing it in a live manager."""

from collections.abc import Generator, Iterator

import numpy as np

from swarmlab.plugin import Floats, Ints, LocalSearch

from .objectives import COST
from .proofs import count_needed

#: Maximum problem size to search, in (group, node) pairs. The matrices of larger problems would take a gigabyte.
MAX_PAIRS = 25_000_000
#: The search stops emptying nodes after this many consecutive failures. Problems with rules get more attempts.
MAX_EMPTYING_FAILURES = 3
#: A batch of up to MAX_ANNEALED_TASKS tasks is annealed RESTARTS times, for at most ANNEALING steps each.
MAX_ANNEALED_TASKS, RESTARTS, ANNEALING = 100, 3, 100


def count_steps(effort: float, tasks: int) -> float:
    """Return the step budget of a local search. It grows quadratically up to about 60 tasks, and then slowly."""
    return effort * (min(30 * tasks * tasks + 300 * tasks, 120_000) + 20 * tasks)


def count_balance_steps(effort: float, tasks: int, groups: int) -> float:
    """Return the step budget of a search that only has to even out the load of a greedy plan.

    With thousands of tasks, the greedy plan is close to the lower bound, and the first steps find most of the useful
    swaps. The search then takes a fraction of the greedy plan's time, which grows with the number of groups.
    """
    return effort * (min(groups, 500) + (40_000 / tasks) ** 2)


class PausedSearch:
    """Runs the phases of a search, at once or a few steps at a time."""

    def __init__(self, search: LocalSearch, phases: Generator[None, None, bool]) -> None:
        self.search, self._phases = search, phases
        self.is_done = False
        #: Whether the search has tried every placement, which proves its result optimal.
        self.is_proven = False

    def advance(self, steps: float = np.inf) -> None:
        """Run the search for about `steps` more steps, or until it ends."""
        end = self.search.steps - steps
        try:
            while not self.is_done and self.search.steps > end:
                next(self._phases)
        except StopIteration as stop:
            self.is_done, self.is_proven = True, bool(stop.value)

    def keep_if_complete(self) -> None:
        """Record an unfinished phase's placement if it is the best so far, unless a node is over capacity."""
        if not self.is_done and (self.search.state.used <= self.search.state.free).all():
            self.search.keep()


def lower_cost(search: LocalSearch, objective: str) -> Generator[None, None, bool]:
    """Improve the search's best placement, yielding to allow pauses. Return whether it is proven optimal."""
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
        # Halve the budget, because a step that calls `swarmlab_cost` takes several times as long.
        search.steps /= 2
        yield from search.anneal(0.95 * search.steps)
        search.return_to_best()
    yield from search.descend(starts_first=state.problem.home is not None)
    return False


def leave_local_minimum(search: LocalSearch) -> Iterator[None]:
    """Anneal and descend again, for small batches: their even load often needs several swaps at once."""
    if search.state.wanted.sum() > MAX_ANNEALED_TASKS:
        return
    for _ in range(RESTARTS):
        search.return_to_best()
        yield from search.anneal(min(search.steps / 2, ANNEALING))
        yield from search.descend()


def _use_cheap_nodes(search: LocalSearch) -> Iterator[None]:
    """If using a node has a fixed cost, pack the tasks onto the nodes with the most capacity for that cost."""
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
    # Packing ignores the goals that precede the objective, so descend to repair them. Skip that while tasks are
    # unplaced, since capacity for those matters more.
    if max(state.tiers) > state.problem.OBJECTIVE and (state.placed[:-1] == state.wanted).all():
        search.open[:] = True
        yield from search.descend()
    search.return_to_best()
    tried, failures = (fees == 0) | state.floor.any(axis=1), 0
    # Limit the steps without progress by the number of tasks. Otherwise a node that cannot be emptied would use up any
    # budget.
    tasks = int(state.wanted.sum())
    most_idle = 6 * tasks * (tasks + 10)
    while (
        search.steps > 0
        and failures < MAX_EMPTYING_FAILURES + len(fees) // 20 * bool(state.rules)
        and len(nodes := ((state.sizes > 1) & ~tried).nonzero()[0])
    ):
        loads = (state.used[:, nodes] / np.maximum(demand, 1.0)[:, None]).sum(axis=0)
        node = int(nodes[np.lexsort((state.sizes[nodes], loads / fees[nodes]))[0]])
        search.open[:] = usable & ((state.sizes > 1) | (fees == 0))
        # The more nodes there are, the smaller the part of the budget that one node gets.
        tried[node], patience = True, min(search.steps / max(6, len(fees) / 30), most_idle)
        failures = 0 if (yield from search.close(node, patience)) and search.keep() else failures + 1
        search.return_to_best()


def _find_fees(search: LocalSearch) -> Floats:
    """Return each node's fixed cost: how much more its first task of group 0 costs than its second."""
    problem, nodes = search.state.problem, search.state.nodes
    size = np.outer([row[0] for row in problem.loads], np.ones(len(nodes)))
    # A cost may be undefined for a full node, so cap the probe task at a third of the free CPU and memory.
    size[1:] = np.minimum(size[1:], problem.free[: len(size) - 1] / 3)

    def cost_with(tasks: int) -> Floats:
        assert problem.node_cost is not None
        counts = np.zeros(len(problem.groups), np.int32)
        counts[0] = tasks
        return problem.node_cost(nodes, size * tasks, lambda part: np.tile(counts, (len(nodes[part]), 1)))

    return np.maximum(2 * cost_with(1) - cost_with(0) - cost_with(2), 0.0).round(9)
