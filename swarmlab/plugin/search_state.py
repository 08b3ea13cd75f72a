"""State of a `LocalSearch`: the placement, its cost, and the prices (cost changes) of candidate changes.

A *cell* encodes a node and a group as one number: node x `width` + group. The last group is the placeholder "no task",
of which each node holds one. A move is then a swap with "no task", and one formula serves both.

A price consists of *two sums*: the cost change in the tiers above the objective, and the change in the objective and
its tie-breaker.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from swarmlab.plugin.decisions import Counts, Flags, Floats, Ints
from swarmlab.plugin.search_problem import DomainRule, SearchProblem

#: Decimal places to which costs are rounded. Further digits depend on the order of the floating-point operations.
DIGITS = 10
_OBJECTIVE = SearchProblem.OBJECTIVE
#: {`DomainRule.form`: its value in each domain, from the counters B and C}
_FORMULAS: Mapping[str, Callable[[Ints, Ints], Ints]] = {
    "over": lambda bound, counted: bound * np.maximum(counted, 0),
    "beside": lambda bound, counted: bound * (counted > 0),
    "few": lambda bound, counted: bound * (counted < 0),
    "square": lambda _, counted: counted * counted,
    "together": lambda _, counted: -counted * counted,
}


class TaskSwaps(NamedTuple):
    """Candidate swaps: a task of group `sent` moves from `source` to `target`, and one of `returned` moves back."""

    source: Ints
    sent: Ints
    target: Ints
    returned: Ints

    def select(self, which: Ints) -> TaskSwaps:
        """Return the candidates with these indices."""
        return TaskSwaps(self.source[which], self.sent[which], self.target[which], self.returned[which])

    def reverse(self, which: Flags) -> TaskSwaps:
        """Return equivalent swaps, with the source and target sides exchanged where the mask `which` is true."""
        return TaskSwaps(*np.where(which, (self.target, self.returned, self.source, self.sent), self))


class TaskSets(NamedTuple):
    """Candidate moves of task sets, each set to a single node. The arrays have one entry for each task."""

    #: Index of the set that each task belongs to, ascending. No set is empty.
    owners: Ints
    nodes: Ints
    groups: Ints


def _combine(operation: np.ufunc, values: NDArray[Any], owners: Ints) -> NDArray[Any]:
    """Reduce the columns of `values` with `operation`, giving one column for each set.

    `owners` has the set of each column, ascending. For example, `np.add` on [1, 2, 4] with the owners [0, 0, 1] gives
    [3, 4].
    """
    return operation.reduceat(values, np.flatnonzero(np.diff(owners, prepend=-1)), axis=-1)


def _list_pairs(first: Ints, second: Ints, bound: int) -> tuple[Ints, Ints, Ints]:
    """Deduplicate and sort the pairs (first[i], second[i]). All values of `second` must be below `bound`.

    The result is the first elements, the second elements, and each input pair's index among the distinct pairs.
    """
    codes, indices = np.unique(first * bound + second, return_inverse=True)
    return codes // bound, codes % bound, indices


def expand_ranges(first: Ints, sizes: Ints) -> tuple[Ints, Ints]:
    """Concatenate integer ranges, and return each element's range index and its value.

    For example, first=[5, 20] and sizes=[2, 1] give [0, 0, 1] and [5, 6, 20].
    """
    which = np.arange(len(sizes)).repeat(sizes)
    return which, np.arange(len(which)) + (first - sizes.cumsum() + sizes)[which]


def _to_factors(tier: int | None) -> tuple[float, float]:
    """Return a cost tier's weights in the two sums of a price: (tiers above the objective, remaining tiers)."""
    if tier is None:
        return 0.0, 0.0
    return (1000.0 ** (tier - _OBJECTIVE - 1), 0.0) if tier > _OBJECTIVE else (0.0, 1.0 if tier else 1e-9)


def _with_no_task_column(values: NDArray[Any], last: int = 0) -> NDArray[Any]:
    """Return a copy of the array with an extra last column, filled with `last`, for the placeholder group "no task"."""
    wider = np.empty((*values.shape[:-1], values.shape[-1] + 1), values.dtype)
    wider[..., :-1], wider[..., -1] = values, last
    return wider


def _join_tiers(costs: Mapping[int, Floats]) -> list[tuple[int, Floats]]:
    """Return (row, weighted costs) for each tier. The row is 0 for tiers above the objective, and 1 otherwise."""
    return [
        (int(tier <= _OBJECTIVE), _with_no_task_column(each * max(_to_factors(tier)))) for tier, each in costs.items()
    ]


class _RulesByGroup:
    """Index from groups to the rules that apply to them, built from a boolean matrix of groups x rules."""

    def __init__(self, applies: Flags) -> None:
        groups, self._rules = applies.nonzero()
        #: Number of rules of each group.
        self.degree = np.bincount(groups, minlength=len(applies))
        self._first = self.degree.cumsum() - self.degree

    def find(self, groups: Ints) -> tuple[Ints, Ints]:
        """Return two arrays with an entry per rule of each group: the position in `groups`, and the rule's index."""
        which, entries = expand_ranges(self._first[groups], self.degree[groups])
        return which, self._rules[entries]


class RuleCounters:
    """The counters of all `DomainRule`s, in one array."""

    def __init__(self, rules: Sequence[DomainRule], nodes: int, width: int) -> None:
        self.rules = rules
        tables = {np.arange(nodes).tobytes(): 0}
        self._table = np.array(
            [
                0 if rule.domains is None else tables.setdefault(rule.domains.astype(np.int64).tobytes(), len(tables))
                for rule in rules
            ],
            np.int64,
        )
        self._domains = np.array([np.frombuffer(each, np.int64) for each in tables])
        sizes = self._sizes = self._domains.max(axis=1)[self._table] + 1
        self._spans = [slice(end - size, end) for end, size in zip(sizes.cumsum(), sizes, strict=True)]
        self._offsets = sizes.cumsum() - sizes
        #: `counters` has the rows B and C, and a column for each domain of each rule. `adds[row, group, rule]` is 1 if
        #: a task of the group increments that counter.
        self.counters = np.zeros((2, sizes.sum()), np.int32)
        adds = np.zeros((2, width, len(rules)), np.int8)
        for at, (rule, span) in enumerate(zip(rules, self._spans, strict=True)):
            self.counters[0, span], self.counters[1, span] = rule.bound_base, rule.counted_base
            adds[0, list(rule.bound), at] = adds[1, list(rule.counted), at] = 1
        self._adds = adds.reshape(2, -1)
        self._is_hard = np.array([rule.tier is None for rule in rules], np.bool_)
        applies = (adds[0] | adds[1]) > 0
        self._all_rules = _RulesByGroup(applies)
        self._soft_rules = _RulesByGroup(applies & ~self._is_hard)
        #: Number of rules of each group.
        self.degree = self._all_rules.degree
        for rule in rules:
            if rule.form not in _FORMULAS:
                raise ValueError(f"a rule has the form {rule.form!r}, wanted one of {', '.join(_FORMULAS)}")
        forms = np.array([rule.form for rule in rules])
        #: {form in use: mask of the rules with that form}
        self._forms = {form: forms == form for form in _FORMULAS if form in forms}
        self._factors = np.array([_to_factors(rule.tier) for rule in rules]).T * [rule.weight for rule in rules]
        #: Whether any rule has domains other than single nodes, such as zones.
        self.is_wide = len(tables) > 1

    def find(self, nodes: Ints, groups: Ints) -> tuple[Ints, Ints, Ints]:
        """Return three arrays with an entry per rule of each task: task position, rule index, and counter index."""
        which, rules = self._all_rules.find(groups)
        return which, rules, self._to_counters(rules, nodes[which])

    def add(self, nodes: Ints, groups: Ints, sign: int) -> None:
        """Update the counters for tasks that are added (`sign` 1) or removed (`sign` -1)."""
        which, rules, at = self.find(nodes, groups)
        for row, amounts in zip(self.counters, self._to_amounts(groups[which], rules), strict=True):
            np.add.at(row, at, sign * amounts.astype(np.int32))

    def price_arrivals(self, nodes: Ints, groups: Ints) -> Floats:
        """Return the change in rule costs for each new task, in two rows: tiers above the objective, and the rest.

        The first row is infinite where the task breaks a hard rule.
        """
        which, rules, at = self.find(nodes, groups)
        changes = self._change(rules, self._read(at), self._to_amounts(groups[which], rules))
        return self._to_sums(which, rules, changes, len(nodes))

    def price_swaps(self, swaps: TaskSwaps, *, checks_hard_rules: bool = True) -> Floats:
        """Return the change in rule costs for each swap, in two rows: tiers above the objective, and the rest.

        With `checks_hard_rules`, the first row is infinite where the swap breaks a hard rule.
        """
        count = len(swaps.source)
        by_group = self._all_rules if checks_hard_rules else self._soft_rules
        which, rules = by_group.find(np.concatenate((swaps.sent, swaps.returned)))
        if not len(rules):
            return np.zeros((2, count))
        is_second, which = which >= count, which % count
        here, there = self._to_counters(rules, swaps.source[which]), self._to_counters(rules, swaps.target[which])
        sent = self._to_amounts(swaps.sent[which], rules)
        # A rule that applies to both swapped groups is listed twice, so ignore its second entry.
        applies = (here != there) & ~(is_second & sent.any(axis=0))
        amounts = (sent - self._to_amounts(swaps.returned[which], rules)) * applies
        changes = self._change(rules, self._read(here), -amounts) + self._change(rules, self._read(there), amounts)
        return self._to_sums(which, rules, changes, count)

    def price_sets(self, sets: TaskSets) -> Floats:
        """Return the change in rule costs if a set of tasks moves to a node, indexed by [sum, node, set].

        Sum 0 covers the tiers above the objective, and is infinite if a hard rule breaks. Sum 1 covers the other tiers.
        Each set must have a task to which a rule applies.
        """
        which, task_rules, task_counters = self.find(sets.nodes, sets.groups)
        owners, rules, task_pairs = _list_pairs(sets.owners[which], task_rules, len(self.rules))
        # Each (set, rule) pair gets its own copy of the rule's counters. `first` is the offset of each copy.
        sizes, offsets = self._sizes[rules], self._offsets[rules]
        first = sizes.cumsum() - sizes
        pairs, counters = expand_ranges(offsets, sizes)
        now = self._read(counters)
        taken = np.zeros_like(now)
        task_copies = task_counters + (first - offsets)[task_pairs]
        np.add.at(taken.T, task_copies, self._to_amounts(sets.groups[which], task_rules).T)

        leaving = _combine(np.add, self._change(rules[pairs], now, -taken), pairs)
        arriving = self._change(rules[pairs], now - taken, _combine(np.add, taken, pairs)[:, pairs])
        changes = leaving + arriving[first + self._domains[self._table[rules]].T]
        sums = self._factors[:, None, rules] * changes
        sums[0, (changes > 0) & self._is_hard[rules]] = np.inf
        return _combine(np.add, sums, owners)

    def count_at(self, rule: int, node: int) -> int:
        """Return a rule's counter C (see `DomainRule`) in the domain that contains the node."""
        return int(self.counters[1, self._offsets[rule] + self._domains[self._table[rule], node]])

    def measure(self, at: int, added: Counts | None) -> Ints:
        """Return the value of the rule with the index `at` in each domain, with one row per placement.

        `added` has a matrix of task count changes for each alternative placement. None means the current placement.
        """
        rule, counters = self.rules[at], self.counters[:, None, self._spans[at]].astype(np.int64)
        if added is not None:
            inside = self._domains[self._table[at], :, None] == np.arange(counters.shape[2])
            counters = counters + [added[:, :, list(own)].sum(axis=2) @ inside for own in (rule.bound, rule.counted)]
        return _FORMULAS[rule.form](*counters)

    def _to_counters(self, rules: Ints, nodes: Ints) -> Ints:
        found: Ints = self._offsets[rules] + (self._domains[self._table[rules], nodes] if self.is_wide else nodes)
        return found

    def _to_amounts(self, groups: Ints, rules: Ints) -> NDArray[np.int8]:
        return self._adds.take(groups * len(self.rules) + rules, axis=1)

    def _read(self, at: Ints) -> Ints:
        return self.counters.take(at, axis=1).astype(np.int64)

    def _change(self, rules: Ints, now: Ints, amounts: Ints | NDArray[np.int8]) -> Ints:
        after, changes = now + amounts, np.zeros(len(rules), np.int64)
        for form, has_form in self._forms.items():
            formula = _FORMULAS[form]
            changes += has_form[rules] * (formula(*after) - formula(*now))
        return changes

    def _to_sums(self, which: Ints, rules: Ints, changes: Ints, count: int) -> Floats:
        sums = np.array([np.bincount(which, changes * row[rules], count) for row in self._factors], np.float64)
        sums[0, which[(changes > 0) & self._is_hard[rules]]] = np.inf
        return sums


class LocalSearchState:
    """The tasks of a problem on their nodes. Nodes may be overfull."""

    def __init__(self, problem: SearchProblem, start: Counts) -> None:
        self.problem = problem
        self.nodes, self.none = np.arange(len(start)), len(problem.groups)
        self.width = self.none + 1
        self.wanted = np.array([group.count for group in problem.groups])
        self.priorities = np.array([group.priority for group in problem.groups])
        #: The distinct priorities, the highest first.
        self.levels = sorted({group.priority for group in problem.groups}, reverse=True)
        self.need, self.free = _with_no_task_column(problem.need), problem.free
        self._loads = _with_no_task_column(np.array(problem.loads, np.float64).reshape(-1, self.none))
        #: `used` sums the tasks' `need` on each node, and `load` sums their `loads`.
        self.used, self.load = np.zeros_like(self.free), np.zeros((len(self._loads), len(start)))
        #: Tasks of each group on each node: the current number (`counts`), the minimum (`floor`) and the maximum
        #: (`limit`).
        self.counts: Counts = np.zeros((len(start), self.width), np.int32)
        self.floor: Counts = _with_no_task_column(start * problem.frozen)
        self.limit: Counts = _with_no_task_column(np.where(problem.frozen, start, problem.limit), 2)
        #: The cell (node x `width` + group) of each task, ascending. The array is replaced, never modified, so a
        #: reference to it is a snapshot for `restore`.
        self.cells: Ints = np.zeros(0, np.int64)
        #: `sizes`: number of tasks on each node, plus 1 for the placeholder "no task". `placed`: number of tasks of
        #: each group.
        self.sizes, self.placed = np.zeros(len(start), np.int64), np.zeros(self.width, np.int64)
        self.rules = RuleCounters(problem.rules, len(start), self.width) if problem.rules else None
        self._home = None if problem.home is None else _with_no_task_column(problem.home)
        self._price_factors = np.append(np.ones(len(problem.groups)) * problem.price_factors, 1.0)
        self._scores = [_with_no_task_column(each) for each in problem.scores or ()]
        self._linear, self._squares = _join_tiers(problem.linear), _join_tiers(problem.squares)
        tiers = {*problem.linear, *problem.squares, *(rule.tier or 0 for rule in problem.rules)}
        #: The tiers with costs, the highest first.
        self.tiers = sorted(tiers | {_OBJECTIVE, SearchProblem.TIES}, reverse=True)
        #: Cache of `node_costs`; NaN where it is unknown.
        self.costs = np.full(len(start), np.nan)
        self.restore(self.to_cells(start))

    def to_cells(self, counts: Counts) -> Ints:
        """Convert a nodes x groups matrix of task counts to a sorted array with the cell of each task."""
        flat = _with_no_task_column(counts, 1).ravel()
        cells = (flat > 0).nonzero()[0]
        return cells.repeat(flat[cells])

    def to_counts(self, cells: Ints) -> Counts:
        """Convert an array with the cell of each task to a nodes x groups matrix of task counts."""
        counts = np.zeros_like(self.counts)
        np.add.at(counts.ravel(), cells, np.int32(1))
        return counts[:, :-1]

    def restore(self, cells: Ints) -> None:
        """Restore the placement from an earlier value of the attribute `cells`."""
        if cells is not self.cells:
            self._count(self.cells, -1)
            self._count(cells, 1)
            self.cells = cells

    def add(self, cells: Ints) -> None:
        """Add a task to each of these cells."""
        self._count(cells, 1)
        self.cells = np.sort(np.concatenate((self.cells, cells)), kind="stable")

    def remove(self, cells: Ints) -> None:
        """Remove one task for each entry of `cells`, which must be sorted."""
        self._count(cells, -1)
        self.cells = np.delete(
            self.cells, self.cells.searchsorted(cells) + np.arange(len(cells)) - cells.searchsorted(cells)
        )

    def swap(self, swaps: TaskSwaps) -> None:
        """Apply the swaps. No two of them may share a node."""
        groups = np.concatenate((swaps.sent, swaps.returned))
        is_task = groups != self.none
        old = (np.concatenate((swaps.source, swaps.target)) * self.width + groups)[is_task]
        new = (np.concatenate((swaps.target, swaps.source)) * self.width + groups)[is_task]
        self._count(old, -1)
        self._count(new, 1)
        self.cells = self.cells.copy()
        self.cells[self.cells.searchsorted(old)] = new
        self.cells.sort(kind="stable")

    def move(self, group: int, source: int, target: int) -> float:
        """Move one task of the group, and return the change in the objective."""
        swaps = TaskSwaps(*np.array([[source], [group], [target], [self.none]]))
        change = self.price_swaps(swaps)[1, 0] - self.node_costs()[[source, target]].sum()
        self.swap(swaps)
        return float(change + self.node_costs()[[source, target]].sum())

    def movable_on(self, node: int) -> Ints:
        """Return the cells of the tasks that may leave the node."""
        return (node * self.width + np.arange(self.none)).repeat((self.counts[node] - self.floor[node])[:-1])

    def _count(self, cells: Ints, sign: int) -> None:
        nodes, groups = np.divmod(cells, self.width)
        np.add.at(self.counts.ravel(), cells, np.int32(sign))
        np.add.at(self.sizes, nodes, sign)
        np.add.at(self.placed, groups, sign)
        for sums, amounts in zip((*self.used, *self.load), (*self.need, *self._loads), strict=True):
            (np.add if sign > 0 else np.subtract).at(sums, nodes, amounts[groups])
        self.costs[nodes] = np.nan
        if self.rules:
            self.rules.add(nodes, groups, sign)

    def _to_moves(self, swaps: TaskSwaps) -> Iterator[tuple[Ints, Ints, Ints]]:
        """Yield (groups, old cells, new cells) for the sent tasks, and again for the returned tasks, if any."""
        source, target = swaps.source * self.width, swaps.target * self.width
        yield swaps.sent, source + swaps.sent, target + swaps.sent
        if np.count_nonzero(swaps.returned != self.none):
            yield swaps.returned, target + swaps.returned, source + swaps.returned

    def allows(self, swaps: TaskSwaps) -> Flags:
        """Return a mask of the swaps that change the placement and respect `floor`, `limit`, leveling and scores."""
        allowed: Flags = (swaps.source != swaps.target) & (swaps.sent != swaps.returned)
        for group, old, new in self._to_moves(swaps):
            here, there = self.counts.take(old), self.counts.take(new)
            allowed &= (here > self.floor.take(old)) & (there < self.limit.take(new))
            if self.problem.keeps_level:
                allowed &= (there < here) | (group == self.none)
            if self._scores:
                levels = (here > there + 1) & self.problem.keeps_level
                allowed &= (self._scores[1].take(new) >= self._scores[0].take(old)) | levels
        return allowed

    def price_swaps(self, swaps: TaskSwaps, *, checks_hard_rules: bool = True) -> Floats:
        """Return each swap's cost change, without `node_cost`, in two rows: tiers above the objective, and the rest.

        With `checks_hard_rules`, the first row is infinite if the swap breaks a hard rule.
        """
        sums = np.zeros((2, len(swaps.source)))
        if self.rules:
            sums += self.rules.price_swaps(swaps, checks_hard_rules=checks_hard_rules)
        for group, old, new in self._to_moves(swaps):
            here, there = self.counts.take(old), self.counts.take(new)
            for row, costs in self._linear:
                sums[row] += costs.take(new) - costs.take(old)
            for row, factors in self._squares:
                sums[row] += factors[group] * (2 * (there - here + 1))
            if self._home is not None:
                moved = 1.0 * (there >= self._home.take(new)) - (here > self._home.take(old))
                sums[1] += self.problem.price * self._price_factors.take(group) * moved
        return sums

    def price_set(self, cells: Ints) -> Floats:
        """Return the cost change of moving one set of tasks to each node, in the two rows of `price_sets`."""
        return self.price_sets([cells.tolist()])[:, :, 0]

    def price_sets(self, cells: Sequence[Sequence[int]]) -> Floats:
        """Return the cost change, including `node_cost`, of moving each set of tasks to each node.

        The result is indexed by [sum, node, set]. Sum 0 covers the tiers above the objective, and is infinite where the
        move is infeasible. Sum 1 covers the other tiers.
        """
        assert self.rules is not None, "only rules tie tasks"
        owners = np.arange(len(cells)).repeat([len(each) for each in cells])
        sets = TaskSets(owners, *np.divmod(np.concatenate(cells), self.width))
        sums = self.rules.price_sets(sets) + self._price_groups_of_sets(sets)
        need = _combine(np.add, self.need[:, sets.groups], owners)
        fits = (self.used[:, :, None] + need[:, None] <= self.free[:, :, None]).all(axis=0)
        sums[0, ~fits] = np.inf
        targets, moving = np.isfinite(sums[0]).nonzero()
        if self.problem.node_cost is not None and len(targets):
            sums[1, targets, moving] += self._price_nodes_of_sets(sets, moving, targets)
        return sums

    def _price_groups_of_sets(self, sets: TaskSets) -> Floats:
        """Return the linear, quadratic and move costs of moving each set to each node, indexed by [sum, node, set]."""
        problem = self.problem
        # The matrices have a row for each node, and a column for each group of each set.
        owners, groups, columns = _list_pairs(sets.owners, sets.groups, self.width)
        now = self.counts[:, groups].astype(np.int64)
        gone = np.zeros_like(now)
        np.add.at(gone, (sets.nodes, columns), 1)
        more, less = now + gone.sum(axis=0), now - gone
        squares = more**2 - now**2 + (less**2 - now**2).sum(axis=0)

        allowed = (gone == 0) & (more <= self.limit[:, groups]) & (less >= self.floor[:, groups]).all(axis=0)
        if problem.keeps_level:
            allowed &= squares <= 0
        if self._scores:
            staying, arriving = (each[:, groups] for each in self._scores)
            is_as_good = arriving >= staying.max(axis=0, where=gone > 0, initial=-np.inf)
            allowed &= is_as_good | ((squares < 0) & problem.keeps_level)

        sums = np.zeros((2, *now.shape))
        for row, costs in self._linear:
            sums[row] += gone.sum(axis=0) * costs[:, groups] - (gone * costs[:, groups]).sum(axis=0)
        for row, factors in self._squares:
            sums[row] += factors[groups] * squares
        if self._home is not None:
            home = self._home[:, groups]
            away = np.maximum(now - home, 0)
            moved = np.maximum(more - home, 0) - away - np.minimum(away, gone).sum(axis=0)
            sums[1] += problem.price * self._price_factors[groups] * moved
        sums[0, ~allowed] = np.inf
        return _combine(np.add, sums, owners)

    def _price_nodes_of_sets(self, sets: TaskSets, moving: Ints, targets: Ints) -> Floats:
        """Return the change of the nodes' costs if each set of `moving` goes to its node in `targets`."""
        assert self.problem.node_cost is not None
        owners, sources, rows = _list_pairs(sets.owners, sets.nodes, len(self.nodes))
        # Changes in task counts: first a row for each source node of each set, then a row for each set's target node.
        changes = np.zeros((len(sources) + sets.owners[-1] + 1, self.width), np.int32)
        np.subtract.at(changes, (rows, sets.groups), 1)
        np.add.at(changes, (len(sources) + sets.owners, sets.groups), 1)
        places = np.concatenate((sources, targets))
        which = np.concatenate((np.arange(len(sources)), len(sources) + moving))

        def count_tasks(part: slice) -> Counts:
            return (self.counts[places[part]] + changes[which[part]])[:, :-1]

        load = self.load.take(places, axis=1) + (self._loads @ changes.T).take(which, axis=1)
        costs = self.problem.node_cost(places, load, count_tasks) - self.node_costs()[places]
        prices: Floats = costs[len(sources) :] + _combine(np.add, costs[: len(sources)], owners)[moving]
        return prices

    def price_arrivals(self, nodes: Ints, group: int) -> Floats:
        """Return the cost that a new task of the group adds on each node, in the tiers above the objective.

        Quadratic costs are left out, since they must not prevent a task from being placed.
        """
        sums: Floats = np.zeros(len(nodes))
        if self.rules and self.rules.degree[group]:
            sums = self.rules.price_arrivals(nodes, np.full(len(nodes), group))[0]
        return sum((costs[nodes, group] for row, costs in self._linear if not row), sums)

    def costs_after(self, nodes: Ints, leaving: Ints, arriving: Ints) -> Floats:
        """Return each node's cost if it loses a task of its group in `leaving`, and gains one of `arriving`."""
        if self.problem.node_cost is None or not len(nodes):
            return np.zeros(len(nodes))

        def count_tasks(part: slice) -> Counts:
            counts, rows = self.counts[nodes[part]], np.arange(len(nodes[part]))
            counts[rows, leaving[part]] -= 1
            counts[rows, arriving[part]] += 1
            return counts[:, :-1]

        load = self.load.take(nodes, axis=1) + self._loads.take(arriving, axis=1) - self._loads.take(leaving, axis=1)
        return self.problem.node_cost(nodes, load, count_tasks)

    def node_costs(self) -> Floats:
        """Return the cost of each node."""
        if len(nodes := np.isnan(self.costs).nonzero()[0]):
            nothing = np.full(len(nodes), self.none)
            self.costs[nodes] = self.costs_after(nodes, nothing, nothing)
        return self.costs

    def measure(self, others: Counts | None = None) -> Floats:
        """Return a placement's quality: its unplaced tasks per priority, then its cost per tier, highest first.

        The result has one row for the current placement, or one for each matrix of task counts in `others`. The row of
        a matrix that breaks a hard rule is infinite.
        """
        problem, now = self.problem, self.counts[None, :, :-1]
        counts = now if others is None else others
        costs = {tier: np.zeros(len(counts)) for tier in self.tiers}
        if others is None:
            costs[_OBJECTIVE] += self.node_costs().sum()
        elif problem.node_cost is not None:
            flat = others.reshape(-1, self.none)
            each = problem.node_cost(
                np.tile(self.nodes, len(others)),
                np.einsum("rg,ng->rn", self._loads[:, :-1], flat),
                lambda part: flat[part],
            )
            costs[_OBJECTIVE] += each.reshape(len(others), -1).sum(axis=1)
        if problem.home is not None:
            moved = np.maximum(counts - problem.home, 0).sum(axis=1)
            costs[_OBJECTIVE] += problem.price * (moved * problem.price_factors).sum(axis=1)
        for tier, linear in problem.linear.items():
            costs[tier] += np.einsum("png,ng->p", counts, linear)
        for tier, factors in problem.squares.items():
            costs[tier] += np.einsum("png,png,g->p", counts, counts, factors)
        is_broken, added = np.zeros(len(counts), np.bool_), None if others is None else others - now
        for at, rule in enumerate(problem.rules):
            assert self.rules is not None
            if rule.tier is not None:
                costs[rule.tier] += rule.weight * self.rules.measure(at, added).sum(axis=1)
            elif added is not None:
                rises = self.rules.measure(at, added) - self.rules.measure(at, None)
                is_broken |= rises.sum(axis=1) > 0 if rule.form == "together" else (rises > 0).any(axis=1)
        missing = self.wanted - counts.sum(axis=1)
        unplaced = [missing[:, self.priorities == each].sum(axis=1) for each in self.levels]
        return np.where(is_broken, np.inf, np.round([*unplaced, *costs.values()], DIGITS - 1)).T
