"""Suggests targets for emptying nodes, by a local search with moves and swaps. `TargetSearch` then checks all rules."""

from collections import Counter
from collections.abc import Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import Flags, LocalSearch, Move, RunningProblem
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Step budget of the local search: the base amount if it has candidate nodes to empty, and the extra steps per task.
STEPS, STEPS_EACH = 3000, 2
#: The search gives up on emptying a node after this many samples without progress.
PATIENCE = 40
#: No search is run if the number of services times the number of nodes exceeds this.
MAX_PAIRS = 10_000_000


def propose_targets(
    view: SchedulerView, moves: Sequence[Move], emptied: Flags, candidates: Sequence[int] = ()
) -> tuple[Flags, dict[api.TaskId, int]]:
    """Return a mask of nodes that can be emptied together, and {task on such a node: index of its target}.

    The mask has all nodes of `emptied` plus as many `candidates` as possible, tried in their order. It is all false if
    `emptied` cannot be emptied. `moves` has one move for each task on these nodes.
    """
    nodes, counts = view.nodes, Counter(move.service for move in moves)
    if not 0 < len(counts) * len(nodes) <= MAX_PAIRS:
        return np.zeros_like(emptied), {}
    groups, columns = [view.group_of(*each) for each in counts.items()], {each: at for at, each in enumerate(counts)}
    home = np.zeros((len(nodes), len(groups)), np.int32)
    for move in moves:
        home[nodes.index(move.source), columns[move.service]] += 1
    problem = RunningProblem.of_running(groups, view, home, keeps_tiers=False)
    search = LocalSearch(problem, home * ~emptied[:, None], STEPS * bool(candidates) + 500 + STEPS_EACH * len(moves))
    state, emptied = search.state, emptied.copy()
    search.open[:] = nodes.ready & ~nodes.on_hold & ~emptied
    state.floor[:, :-1] = state.counts[:, :-1]
    if not (search.finish(search.insert(state.wanted)) and search.finish(search.repair(10 * PATIENCE))):
        return np.zeros_like(emptied), {}
    for node in candidates:
        if search.steps > 0:
            state.floor[node] = 0
            emptied[node] = search.finish(search.close(node, PATIENCE))
            state.floor[node, :-1] = home[node] * ~emptied[node]
    arrivals = [iter(state.nodes.repeat(column).tolist()) for column in (state.counts - state.floor).T[:-1]]
    leaving = (move for move in moves if emptied[nodes.index(move.source)])
    return emptied, {move.task: next(arrivals[columns[move.service]]) for move in leaving}
