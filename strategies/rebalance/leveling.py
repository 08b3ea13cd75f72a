"""Balanced numbers of tasks per node with the fewest moves, computed on arrays.

The numbers are those that spreading produces: as level as the nodes' room allows, first over a tree of domains if the
service has spread preferences. The total fixes almost all of them; the only choice is which of several equal nodes gets
one task more. A node that already has that task saves a move. So the minimum number of moves is the sum of the tasks
above each node's number, minimised over this choice. For nodes, counting gives the exact minimum. For domains, the
costs of one task more and one task less are compared; this is exact because the choice for one domain does not change
the cost of another.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Counts,
    Flags,
    Group,
    Ints,
    NodeId,
    NodeTable,
    Refusals,
    ServiceView,
    TaskView,
    level,
    spread_keys,
)

#: Filters that refuse a node for lack of room, or refuse moves to it for a time.
ROOM_FILTERS = frozenset({"resources", "host-ports", "max-replicas", "moves"})
#: {unit of refusals: (divisor, unit in messages)}
UNITS = {"nano-CPUs": (10**9, "CPUs"), "bytes": (2**20, "MiB")}


class ServiceDistribution(NamedTuple):
    """Tasks of one service; every array has one entry per node."""

    have: Ints
    #: Minimum number of tasks: those that cannot move, which on excluded nodes are all.
    low: Ints
    #: Maximum number of tasks, >= `have`.
    high: Ints
    #: Tasks of all other services. The node with fewer of them wins a tie.
    others: Ints
    #: Codes of the domains to spread over, outermost first.
    levels: tuple[Counts, ...] = ()


def level_counts(tasks: ServiceDistribution, further: int = 0) -> Ints:
    """Return the balanced number of tasks for each node, with the fewest moves.

    The sum is that of `have` plus `further` tasks, as far as these have room. `further` are pending tasks of the
    service: they will go to the lowest nodes, so no running task need move there.
    """
    if not len(tasks.have):
        return tasks.have
    total = min(int(tasks.have.sum()) + further, int(tasks.high.sum()))
    return _solve(tasks, np.arange(len(tasks.have)), total, 0).numbers


def moves_between(have: Ints, numbers: Ints) -> int:
    """Return how many tasks must leave their node to get from `have` to `numbers`."""
    return int(np.maximum(have - numbers, 0).sum())


class _Solution(NamedTuple):
    numbers: Ints
    moves: int


def _solve(tasks: ServiceDistribution, nodes: Ints, total: int, depth: int) -> _Solution:
    """Return the best numbers for `nodes` with `total` tasks, within `low` and `high`."""
    if len(nodes) == 1:
        return _Solution(np.array([total]), max(0, int(tasks.have[nodes[0]]) - total))
    while depth < len(tasks.levels):
        codes = tasks.levels[depth][nodes]
        if (codes != codes[0]).any():
            return _solve_domains(tasks, nodes, codes, total, depth)
        depth += 1
    have, low, high = tasks.have[nodes], tasks.low[nodes], tasks.high[nodes]
    numbers, top, open_ = _levels(low, high, total)
    order = np.lexsort((nodes, -have, tasks.others[nodes], have < top))
    numbers = _with_remainder(numbers, top, open_, order)
    return _Solution(numbers, moves_between(have, numbers))


def _solve_domains(tasks: ServiceDistribution, nodes: Ints, codes: Counts, total: int, depth: int) -> _Solution:
    order = np.argsort(codes, kind="stable")
    domains = np.split(nodes[order], np.flatnonzero(np.diff(codes[order])) + 1)
    low = np.array([tasks.low[domain].sum() for domain in domains])
    high = np.array([tasks.high[domain].sum() for domain in domains])
    others = np.array([tasks.others[domain].sum() for domain in domains])
    numbers, top, open_ = _levels(low, high, total)
    saved = np.zeros(len(domains), np.int64)
    solutions: dict[tuple[int, int], _Solution] = {}
    for at in np.flatnonzero(open_).tolist():
        for number in (top - 1, top):
            solutions[at, number] = _solve(tasks, domains[at], number, depth + 1)
        saved[at] = solutions[at, top - 1].moves - solutions[at, top].moves
    order = np.lexsort((np.arange(len(domains)), others, -saved))
    numbers = _with_remainder(numbers, top, open_, order)
    result = np.zeros(len(nodes), np.int64)
    moves = 0
    for at, domain in enumerate(domains):
        number = int(numbers[at])
        solution = solutions.get((at, number)) or _solve(tasks, domain, number, depth + 1)
        result[np.searchsorted(nodes, domain)] = solution.numbers
        moves += solution.moves
    return _Solution(result, moves)


def _levels(low: Ints, high: Ints, total: int) -> tuple[Ints, int, Flags]:
    """Return the most level numbers within `low` and `high`. The first nodes get the remainder.

    Returns:
        The numbers; the highest level that any was raised to; and the entries that may be at that level or one below.
    """
    numbers = low + level(low, high - low, total - int(low.sum()), np.zeros(len(low), np.int64))
    raised = numbers[numbers > low]
    top = int(raised.max()) if len(raised) else 0
    open_ = (low < top) & (high >= top) & (numbers >= top - 1)
    return numbers, top, open_


def _with_remainder(numbers: Ints, top: int, open_: Flags, order: Ints) -> Ints:
    """Return the numbers with the open entries at the top level chosen in `order`."""
    count = int((numbers[open_] == top).sum())
    chosen = order[open_[order]]
    numbers = numbers.copy()
    numbers[chosen[:count]] = top
    numbers[chosen[count:]] = top - 1
    return numbers


def codes_of_pairs(parents: Ints, codes: Counts) -> Ints:
    """Return a code for each pair of parent and code, in ascending order of the pairs."""
    pairs = parents * (int(codes.max(initial=0)) + 1) + codes
    found: Ints = np.unique(pairs, return_inverse=True)[1].astype(np.int64)
    return found


def spread_branches(group: Group, nodes: NodeTable) -> Iterator[Ints]:
    """Yield the code of each node's branch for each spread preference, outermost first."""
    parents = np.zeros(len(nodes), np.int64)
    for key in spread_keys(group.preferences):
        parents = codes_of_pairs(parents, nodes.domain(key)[0])
        yield parents


class TreeLevel(NamedTuple):
    """One level of the tree."""

    #: Child that each node belongs to, and the parent of that child.
    child: Ints
    parent: Ints
    #: Parent of each child.
    above: Ints
    #: Whether the child has a usable node.
    counts: Flags
    #: Number of children with usable nodes, for each parent.
    size: Ints


class ServiceSkew:
    """Skew of one service.

    Args:
        usable: Nodes that count. The tasks of other nodes count only in a domain that has a usable node.
        levels: Codes of the domains to spread over, outermost first.
        tiers: Codes of sets of nodes that are levelled separately.
    """

    def __init__(self, usable: Flags, levels: Sequence[Counts], tiers: Ints | None = None) -> None:
        n = len(usable)
        parents: Ints = np.zeros(n, np.int64) if tiers is None else np.unique(tiers, return_inverse=True)[1]
        self._levels: list[TreeLevel] = []
        for codes in levels:
            children = codes_of_pairs(parents, codes)
            self._levels.append(_siblings(children, parents, usable))
            parents = children
        self._levels.append(_siblings(np.arange(n, dtype=np.int64), parents, usable))

    def excess(self, numbers: Ints) -> int:
        """Return the excess of `numbers`, one for each node; 0 if they are each."""
        total = 0
        for each in self._levels:
            held = _held(each, numbers)
            sums = np.bincount(each.above, held, len(each.size)).astype(np.int64)
            floor, more = np.divmod(sums, np.maximum(each.size, 1))
            least = each.size * floor * floor + more * (2 * floor + 1)
            total += int((held * held).sum() - least.sum())
        return total

    def widest_gap(self, numbers: Ints) -> int:
        """Return the largest difference between two siblings: domains, or nodes of one domain."""
        widest = 0
        for each in self._levels:
            held, above = _held(each, numbers)[each.counts], each.above[each.counts]
            most = np.zeros(len(each.size), np.int64)
            np.maximum.at(most, above, held)
            least = most.copy()
            np.minimum.at(least, above, held)
            widest = max(widest, int((most - least).max(initial=0)))
        return widest

    def changes(self, numbers: Ints, source: int) -> tuple[Ints, Flags]:
        """Return the change of the excess if a task moves from `source` to each node, and if no level gets worse."""
        total = np.zeros(len(numbers), np.int64)
        not_worse = np.ones(len(numbers), np.bool_)
        for each in self._levels:
            held = _held(each, numbers)
            sums = np.bincount(each.above, held, len(each.size)).astype(np.int64)
            size = np.maximum(each.size, 1)
            child, parent = int(each.child[source]), int(each.parent[source])
            # Change of the child's square, minus the change of the least possible sum for the parent's new total.
            leaving = 2 * int((sums[parent] - 1) // size[parent]) - 2 * int(held[child]) + 2
            entering = 2 * held[each.child] - 2 * (sums[each.parent] // size[each.parent])
            change = np.where(each.counts[each.child], entering, 0)
            if each.counts[child]:
                change += leaving
                same = (each.parent == parent) & each.counts[each.child]
                change[same] = 2 * (held[each.child[same]] - held[child] + 1)
            change[each.child == child] = 0
            total += change
            not_worse &= change <= 0
        return total, not_worse

    def change(self, numbers: Ints, source: int, target: int) -> int:
        """Return the change of the excess if a task moves from `source` to `target`."""
        return int(self.changes(numbers, source)[0][target])


def _siblings(child: Ints, parent: Ints, usable: Flags) -> TreeLevel:
    counts = np.zeros(int(child.max(initial=-1)) + 1, np.bool_)
    counts[child[usable]] = True
    above = np.zeros(len(counts), np.int64)
    above[child] = parent
    size = np.bincount(above[counts], minlength=int(parent.max(initial=-1)) + 1).astype(np.int64)
    return TreeLevel(child, parent, above, counts, size)


def _held(level: TreeLevel, numbers: Ints) -> Ints:
    """Return the tasks of each child with a usable node, 0 for the others."""
    held = np.bincount(level.child, numbers, len(level.counts)).astype(np.int64)
    return np.where(level.counts, held, 0)


class ServiceTasks:
    """Tasks of one service, by node.

    Args:
        service: The service.
        view: View of the cluster.
        check: Returns why a task may not move now; empty if it may.
    """

    def __init__(self, service: ServiceView, view: ClusterView, check: Callable[[TaskView], str]) -> None:
        self._service, self._view, self._check = service, view, check
        #: Number of tasks without a node.
        self.pending = 0
        #: Whether a slot has two tasks, because one is being replaced.
        self.doubled = False
        if not view.is_settled(service.id):
            tasks = view.tasks_of(service.id)
            slots = [task.slot for task in tasks if task.active]
            self.pending = max(0, service.replicas - len(set(slots)))
            self.doubled = len(set(slots)) < len(slots) or any(task.replaced for task in tasks)
        self._movable: dict[NodeId, list[TaskView]] = {}

    def movable(self, node: NodeId) -> list[TaskView]:
        """Return the tasks that may leave the node, the newest first: they lose least."""
        found = self._movable.get(node)
        if found is None:
            here = self._view.tasks_on(node, self._service.id)
            tasks = (task for task in here if task.active and not self._check(task))
            found = self._movable[node] = sorted(tasks, key=lambda task: (task.age, task.id))
        return found

    def why_staying(self, nodes: Iterable[NodeId]) -> str:
        """Return why the first task on these nodes that may not move stays; empty if there is none."""
        tasks = (task for node in nodes for task in self._view.tasks_on(node, self._service.id) if task.active)
        return next(filter(None, map(self._check, tasks)), "")


class ServicePlan:
    """Plan for one service: the number of tasks that each node ends with.

    Args:
        service: The service.
        group: Group with all tasks of the service.
        tasks: Its tasks.
        state: View of the cluster at the start.
        all_tasks: Tasks of all services on each node; of two equal nodes, the one with fewer wins.
        least_gain: Minimum gain of a move, for a cluster of one task.
    """

    def __init__(
        self,
        service: ServiceView,
        group: Group,
        tasks: ServiceTasks,
        state: ClusterView,
        all_tasks: Counts,
        least_gain: float,
    ) -> None:
        self.service, self.group, self.tasks = service, group, tasks
        self._state, self._all_tasks, self._least_gain = state, all_tasks, least_gain
        #: Ranked choice that each node belongs to. Each choice is levelled separately.
        self.tiers = state.ranks(group)
        #: Tasks on each node, at the start and planned.
        self.start = self.numbers = state.nodes.tasks_of(service.id).astype(np.int64)
        #: Whether all tasks stay where they are.
        self.forbidden = False
        self._why = ""

    @cached_property
    def is_flat(self) -> bool:
        """Whether the tasks are levelled over nodes only."""
        return not self._levels and not self.tiers.any()

    @cached_property
    def _levels(self) -> tuple[Counts, ...]:
        return tuple(self._state.nodes.domain(key)[0] for key in spread_keys(self.group.preferences))

    @cached_property
    def _distribution(self) -> ServiceDistribution:
        """Distribution at the start. Few services need it, as most are balanced."""
        # Tasks that cannot leave are found only for nodes that would lose them.
        low = np.where(self._state.nodes.ready, 0, self.start)
        return ServiceDistribution(self.start, low, self.start, self._all_tasks - self.start, self._levels)

    @cached_property
    def suited(self) -> Flags:
        """Nodes that can run its tasks if they have room."""
        return self._state.nodes.ready & ((self.start > 0) | ~unsuitable_nodes(self._state, self.group))

    @cached_property
    def skew(self) -> ServiceSkew:
        """Skew of the service over the suited nodes."""
        return self._skew_over(self.suited)

    def _skew_over(self, usable: Flags) -> ServiceSkew:
        return ServiceSkew(usable, self._levels, self.tiers if self.tiers.any() else None)

    @property
    def has_moves(self) -> bool:
        """Whether any task leaves its node."""
        return self.numbers is not self.start and bool((self.numbers != self.start).any())

    @property
    def settles(self) -> bool:
        """Whether all tasks have a node and a slot of their own, and may move."""
        return not (self.tasks.pending or self.tasks.doubled or self.forbidden)

    def may_leave(self, node: int, number: int) -> bool:
        """Return whether a task may leave the node if the plan has `number` there."""
        leaving = int(self.start[node]) - number + 1
        return leaving <= 0 or leaving <= len(self.tasks.movable(self._state.nodes.ids[node]))

    def forbid(self, why: str) -> None:
        """Leave all tasks where they are if there is a reason: `why`, or a task that is being replaced."""
        why = why or ("one of its tasks is being replaced" if self.tasks.doubled else "")
        self.forbidden = bool(why)
        if why and self.has_moves:
            self._why, self.numbers = why, self.start

    def update(self, branch: ClusterView) -> bool:
        """Balance the tasks with the room on `branch`, which contains the plan so far. Return whether it changed.

        The plan always begins with the numbers at the start, so that no task moves twice.
        """
        if self.forbidden or self._is_balanced(branch):
            return False
        most = np.maximum(self.start, max_tasks(branch, self.group, self.tiers))
        numbers = self._balance(self._distribution._replace(high=most))
        changed = bool((numbers != self.numbers).any())
        self.numbers = numbers if changed else self.numbers
        return changed

    def moves(self) -> Iterator[tuple[TaskView, int, int]]:
        """Yield each task that moves, with its source and target: those of the fullest nodes first."""
        leaving: dict[int, Iterator[TaskView]] = {}
        for source, target in self._match_steps(self.start, self.numbers):
            if source not in leaving:
                leaving[source] = iter(self.tasks.movable(self._state.nodes.ids[source]))
            yield next(leaving[source]), source, target

    def weight(self, running: int) -> float:
        """Return the imbalance for each unit of excess, with `running` tasks in the cluster."""
        return int(np.count_nonzero(self.suited)) / (max(1, int(self.start.sum())) * max(1, running))

    def change(self, numbers: Ints, source: int, target: int) -> int:
        """Return the change of the excess if a task moves from `source` to `target`."""
        if self.is_flat and self.suited[source] and self.suited[target]:
            return 2 * int(numbers[target] - numbers[source] + 1)
        return self.skew.change(numbers, source, target)

    def _is_balanced(self, branch: ClusterView) -> bool:
        now = branch.nodes.tasks_of(self.service.id).astype(np.int64)
        suited = now[self.suited]
        if self.is_flat and (not len(suited) or np.ptp(suited) <= 1):
            return True
        low = np.minimum(self._distribution.low, now)
        high = max_tasks(branch, self.group, self.tiers)
        distribution = self._distribution._replace(have=now, low=low, high=high)
        return not moves_between(now, self._drop_low_gains(now, self._solve(distribution)))

    def _balance(self, distribution: ServiceDistribution) -> Ints:
        """Return the balanced numbers. No more tasks leave a node than may move."""
        low, ids = distribution.low, self._state.nodes.ids
        while True:
            numbers = self._drop_low_gains(self.start, self._solve(distribution))
            fixed = False
            for at in np.flatnonzero(numbers < self.start).tolist():
                staying = int(self.start[at]) - len(self.tasks.movable(ids[at]))
                if staying > numbers[at]:
                    low[at], fixed = staying, True
            if not fixed:
                return numbers

    def _solve(self, distribution: ServiceDistribution) -> Ints:
        """Return the balanced numbers, for each choice separately; pending tasks go to the first choice with room."""
        if not self.tiers.any():
            return level_counts(distribution, self.tasks.pending)
        numbers = distribution.have.copy()
        missing = self.tasks.pending
        for tier in np.unique(self.tiers).tolist():
            inside = self.tiers == tier
            part = distribution._replace(
                have=np.where(inside, distribution.have, 0),
                low=np.where(inside, distribution.low, 0),
                high=np.where(inside, distribution.high, 0),
            )
            further = min(missing, int((part.high - part.have).sum()))
            numbers[inside] = level_counts(part, further)[inside]
            missing -= further
        return numbers

    def _drop_low_gains(self, have: Ints, numbers: Ints) -> Ints:
        """Return the numbers after those steps to `numbers` that gain enough."""
        if not self._least_gain:
            return numbers
        now = have.copy()
        for source, target in self._match_steps(have, numbers):
            # The number of tasks in the cluster is a factor of both gain and cost.
            if -self.change(now, source, target) * self.weight(1) < self._least_gain:
                break
            now[source] -= 1
            now[target] += 1
        return now

    def _match_steps(self, have: Ints, numbers: Ints) -> list[tuple[int, int]]:
        if not self.tiers.any():
            return balancing_steps(have, numbers)
        found = []
        for tier in np.unique(self.tiers).tolist():
            inside = self.tiers == tier
            found += balancing_steps(np.where(inside, have, 0), np.where(inside, numbers, 0))
        return found

    def reason(self, final: ClusterView) -> str:
        """Return why the service is not balanced in `final`, after all moves; empty if it is balanced."""
        if self._why:
            return self._why
        nodes = final.nodes
        refusals = final.refusals(self.group)
        short = np.zeros(len(nodes), np.bool_)
        unsuitable = np.zeros(len(nodes), np.bool_)
        for refusal in refusals:
            (short if refusal.plugin in ROOM_FILTERS else unsuitable)[refusal.mask] = True
        room = max_tasks(final, self.group, self.tiers)
        suited = nodes.ready & ((self.numbers > 0) | (room > 0) | ((short | nodes.on_hold) & ~unsuitable))
        if self._skew_over(suited).widest_gap(self.numbers) <= 1:
            return ""
        full = suited & (self.numbers >= room) & (self.numbers < self.numbers[suited].max())
        texts = [text for text in (shortage(refusal, full, nodes) for refusal in refusals) if text]
        held = np.flatnonzero(full & nodes.on_hold).tolist()
        if held:
            were = "was" if len(held) == 1 else "were"
            texts.append(f"{format_names(nodes.hostnames[at] for at in held)} {were} lost several times lately")
        if self.tasks.pending:
            texts.append(f"{format_count(self.tasks.pending, 'task')} without a node yet")
        if not texts and self._least_gain:
            distribution = self._distribution._replace(have=self.numbers, high=room)
            if moves_between(self.numbers, self._solve(distribution)):
                return "what is left to gain is less than what the moves cost"
        fullest = np.argsort(-self.numbers, kind="stable")[: np.count_nonzero(self.numbers)].tolist()
        why = "; ".join(texts) or self.tasks.why_staying(nodes.ids[at] for at in fullest)
        return why or "no move makes it more even"


def capacity_for(branch: ClusterView, group: Group, tiers: Ints) -> Ints:
    """Return how many more tasks of the group each node accepts by moves; 0 for flapping and unavailable nodes.

    A worse choice accepts none while a better one has room for a single task.
    """
    nodes = branch.nodes
    room = np.where(nodes.ready & ~nodes.on_hold, branch.capacity(group), 0)
    if tiers.any():
        room = np.where(branch.capacity(branch.group_of(group.service)) > 0, room, 0)
    return room


def max_tasks(branch: ClusterView, group: Group, tiers: Ints) -> Ints:
    """Return the maximum number of tasks of the group on each node: the current ones plus its capacity."""
    return branch.nodes.tasks_of(group.service).astype(np.int64) + capacity_for(branch, group, tiers)


def unsuitable_nodes(view: ClusterView, group: Group) -> Flags:
    """Return the nodes that are refused for another reason than lack of room."""
    mask = np.zeros(len(view.nodes), np.bool_)
    for refusal in view.refusals(group):
        if refusal.plugin not in ROOM_FILTERS:
            mask |= refusal.mask
    return mask


def balancing_steps(have: Ints, numbers: Ints) -> list[tuple[int, int]]:
    """Return steps of one task from the fullest node above its number to the emptiest below; lower indices win ties."""
    sources = [(-int(have[at]), at) for at in np.flatnonzero(have > numbers).tolist()]
    targets = [(int(have[at]), at) for at in np.flatnonzero(have < numbers).tolist()]
    heapq.heapify(sources)
    heapq.heapify(targets)
    steps = []
    while sources and targets:
        most, source = sources[0]
        least, target = targets[0]
        steps.append((source, target))
        if -most - 1 > numbers[source]:
            heapq.heapreplace(sources, (most + 1, source))
        else:
            heapq.heappop(sources)
        if least + 1 < numbers[target]:
            heapq.heapreplace(targets, (least + 1, target))
        else:
            heapq.heappop(targets)
    return steps


def shortage(refusal: Refusals, among: Flags, nodes: NodeTable) -> str:
    """Return why nodes `among` accept no more tasks, with the first one as an example; empty if none is refused."""
    refused = np.flatnonzero(refusal.mask & among)
    if not len(refused):
        return ""
    text = f"{refusal.reason} on {format_count(len(refused), 'node')}"
    if refusal.need is None or refusal.have is None:
        return text
    at = int(refused[0])
    have, need = (max(0, int(amounts[at])) for amounts in (refusal.have, refusal.need))
    divisor, unit = UNITS.get(refusal.unit, (1, refusal.unit))
    return f"{text} ({nodes.hostnames[at]} has {have / divisor:g} of {need / divisor:g} {unit})"


def format_count(count: int, noun: str) -> str:
    """Return the number with the noun in singular or plural."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def format_names(names: Iterable[str]) -> str:
    """Return at most three names, and the number of the others."""
    every = list(names)
    more = len(every) - 3
    return ", ".join(every[:3]) + (f" and {more} more" if more > 0 else "")
