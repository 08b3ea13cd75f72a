"""Balanced numbers of tasks per node with the fewest moves, computed on arrays.

The numbers are those that spreading produces: as level as the bounds of the nodes allow, first over a tree of domains
if the service has spread preferences. Think of water that is poured over the nodes: each one fills up to a common
height `top`, unless its bounds keep it above or below.

Tasks are whole, so the total fixes all numbers but for one choice: which of the undecided nodes are at `top`, and which
at `top - 1`. The moves are the tasks above each node's number. So `top` saves one move on a node that has at least that
many tasks, and none elsewhere; giving it to these nodes first is the exact minimum.

    have      4 4 4 0 0     12 tasks on 5 nodes: top is 3, and two nodes get it
    numbers   3 3 2 2 2     4 moves; 2 2 2 3 3 is as level, but needs 6

Domains are leveled in the same way, outermost first. Each undecided domain is solved for both `top` and `top - 1`, and
those that save the most moves get `top`. This is exact, too: the choice for one domain does not change the cost of
another.

A limit on a domain becomes bounds of its nodes: the balanced numbers of the domain when it is full. With fewer tasks in
the domain, none of its nodes would get more than those numbers.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import Counts, Flags, Ints, level

from .skew import codes_of_pairs


class ServiceDistribution(NamedTuple):
    """The task counts and bounds of one service; every array has one entry per node."""

    have: Ints
    #: Minimum number of tasks: the tasks that cannot move. On an excluded node, that is all of its tasks.
    low: Ints
    #: Maximum number of tasks.
    high: Ints
    #: The number of tasks of all other services. The node with fewer such tasks wins a tie.
    others: Ints
    #: For each spread preference, outermost first: the domain code of each node.
    domains: tuple[Counts, ...] = ()
    #: Limits on domains, as (domain code of each node, maximum number of tasks in each domain).
    limits: Sequence[tuple[Ints, Ints]] = ()


def level_counts(tasks: ServiceDistribution, further: int = 0) -> Ints:
    """Return the balanced number of tasks for each node, with the fewest moves.

    The total is the current number of tasks plus `further`, as far as capacity allows. `further` counts the service's
    pending tasks: they will go to the emptiest nodes, so no running task needs to move there.
    """
    if not len(tasks.have):
        return tasks.have
    total, tasks = int(tasks.have.sum()) + further, tasks._replace(high=tasks.high.copy())
    for codes, most in sorted(tasks.limits, key=lambda limit: -len(limit[1])):
        for domain in np.flatnonzero(np.minimum(np.bincount(codes, tasks.high), total) > most).tolist():
            nodes = np.flatnonzero(codes == domain)
            tasks.high[nodes] = _solve(tasks, nodes, int(most[domain]), 0).numbers
    if tasks.high.sum() < tasks.have.sum():  # Only overlapping domain limits cause this; the search handles them.
        return tasks.have
    return _solve(tasks, np.arange(len(tasks.have)), min(total, int(tasks.high.sum())), 0).numbers


def moves_between(have: Ints, numbers: Ints) -> int:
    """Return how many tasks must leave their node to get from `have` to `numbers`."""
    return int(np.maximum(have - numbers, 0).sum())


class _Solution(NamedTuple):
    numbers: Ints
    moves: int


def _solve(tasks: ServiceDistribution, nodes: Ints, total: int, depth: int) -> _Solution:
    """Return the most even task counts for `nodes` that sum to `total`, within bounds, and the moves they need."""
    if len(nodes) == 1:
        return _Solution(np.array([total]), max(0, int(tasks.have[nodes[0]]) - total))
    while depth < len(tasks.domains):
        codes = tasks.domains[depth][nodes]
        if (codes != codes[0]).any():
            return _solve_domains(tasks, nodes, codes, total, depth)
        depth += 1
    have, low, high = tasks.have[nodes], tasks.low[nodes], tasks.high[nodes]
    numbers, top, undecided = _level_within(low, high, total)
    order = np.lexsort((nodes, -have, tasks.others[nodes], have < top))
    numbers = _with_remainder(numbers, top, undecided, order)
    return _Solution(numbers, moves_between(have, numbers))


def _solve_domains(tasks: ServiceDistribution, nodes: Ints, codes: Counts, total: int, depth: int) -> _Solution:
    order = np.argsort(codes, kind="stable")
    domains = np.split(nodes[order], np.flatnonzero(np.diff(codes[order])) + 1)
    low = np.array([tasks.low[domain].sum() for domain in domains])
    high = np.array([tasks.high[domain].sum() for domain in domains])
    others = np.array([tasks.others[domain].sum() for domain in domains])
    numbers, top, undecided = _level_within(low, high, total)
    saved = np.zeros(len(domains), np.int64)
    solutions: dict[tuple[int, int], _Solution] = {}
    for at in np.flatnonzero(undecided).tolist():
        for number in (top - 1, top):
            solutions[at, number] = _solve(tasks, domains[at], number, depth + 1)
        saved[at] = solutions[at, top - 1].moves - solutions[at, top].moves
    order = np.lexsort((np.arange(len(domains)), others, -saved))
    numbers = _with_remainder(numbers, top, undecided, order)
    result = np.zeros(len(nodes), np.int64)
    moves = 0
    for at, domain in enumerate(domains):
        number = int(numbers[at])
        solution = solutions.get((at, number)) or _solve(tasks, domain, number, depth + 1)
        result[np.searchsorted(nodes, domain)] = solution.numbers
        moves += solution.moves
    return _Solution(result, moves)


def _level_within(low: Ints, high: Ints, total: int) -> tuple[Ints, int, Flags]:
    """Distribute `total` tasks as evenly as the bounds `low` and `high` allow. The first entries get the remainder.

    Returns:
        The counts; `top`, the highest count that any entry was raised to; and a mask of the undecided entries, which
            could equally have `top` or `top - 1`.
    """
    numbers = low + level(low, high - low, total - int(low.sum()), np.zeros(len(low), np.int64))
    raised = numbers[numbers > low]
    top = int(raised.max()) if len(raised) else 0
    undecided = (low < top) & (high >= top) & (numbers >= top - 1)
    return numbers, top, undecided


def _with_remainder(numbers: Ints, top: int, undecided: Flags, order: Ints) -> Ints:
    """Redistribute the remainder: the undecided entries that come first in `order` get `top`, the rest `top - 1`."""
    count = int((numbers[undecided] == top).sum())
    chosen = order[undecided[order]]
    numbers = numbers.copy()
    numbers[chosen[:count]] = top
    numbers[chosen[count:]] = top - 1
    return numbers


def balancing_steps(have: Ints, numbers: Ints) -> list[tuple[int, int]]:
    """Return the (source, target) moves from `have` to `numbers`: fullest to emptiest first, lower index on ties."""
    changed = (have != numbers).nonzero()[0]
    nodes = list(zip(changed.tolist(), have[changed].tolist(), numbers[changed].tolist(), strict=True))
    sources = sorted([(-height, at) for at, old, new in nodes for height in range(old, new, -1)])
    targets = sorted([(height, at) for at, old, new in nodes for height in range(old, new)])
    return [(source, target) for (_, source), (_, target) in zip(sources, targets, strict=False)]


def match_steps(have: Ints, numbers: Ints, domains: Sequence[Ints | Counts]) -> list[tuple[int, int]]:
    """Return the (source, target) moves from `have` to `numbers`, keeping tasks in their domains where possible.

    No move leaves its domain in `domains[0]`. Each move stays within as many of the other `domains` as it can.
    """
    layers, steps, have = [domains[0].astype(np.int64)], list[tuple[int, int]](), have.copy()
    for domain in sorted(domains[1:], key=np.max):
        layers.append(codes_of_pairs(layers[-1], domain.astype(np.int32)))
    for codes in reversed(layers):
        for code in np.unique(codes[have > numbers]).tolist():
            for source, target in balancing_steps(have, np.where(codes == code, numbers, have)):
                have[source] -= 1
                have[target] += 1
                steps.append((source, target))
    return steps


def count_levelling_moves(have: Ints | Counts, numbers: Ints | Counts) -> int:
    """Return the fewest moves that make `have` as even as `numbers` by the sum of squares, ignoring capacity."""
    gain = int(have.astype(np.int64) @ have - numbers.astype(np.int64) @ numbers)
    if gain <= 0:
        return 0
    # Greedy is optimal: no move gains more than a move from the fullest node to the emptiest.
    nodes, moves = np.bincount(have).tolist(), 0
    low, high = int(have.min()), len(nodes) - 1
    while gain > 0 and high - low > 1:
        count = min(nodes[low], nodes[high], -(-gain // (2 * (high - low - 1))))
        gain, moves = gain - 2 * count * (high - low - 1), moves + count
        for old, new in ((low, low + 1), (high, high - 1)):
            nodes[old] -= count
            nodes[new] += count
        low, high = low + (not nodes[low]), high - (not nodes[high])
    return moves
