"""Local search by task moves and swaps, for placement, packing, load balancing and custom cost functions.

A *step* computes the *price* (the change in total cost; negative is a gain) of thousands of candidate swaps at once. It
applies the best swaps that share no node and no rule counter. Their prices are therefore exact, and a step on a large
cluster applies hundreds of swaps.

Tasks that an affinity rule keeps together cannot move one by one. `descend` also moves them as a set; see `tied_tasks`.

The *phases* differ in which swaps they accept. `descend` accepts only gains, and `anneal` also small losses. `repair`
starts with overfull nodes, and raises the weight of an overcommitted resource until a swap relieves it (the breakout
method: Morris, AAAI 1993). Each phase is a generator that yields after each step, so a caller can pause or stop it at
any time.

The *budget* is a number of steps, and a step with many candidates counts as several. The search never reads a clock.
"""

import math
from collections.abc import Callable, Generator, Iterator, Sequence
from itertools import batched, combinations_with_replacement, islice
from random import Random

import numpy as np

from swarmlab.plugin.decisions import Counts, Flags, Floats, Ints
from swarmlab.plugin.search_problem import SearchProblem
from swarmlab.plugin.search_state import DIGITS, LocalSearchState, TaskSwaps, expand_ranges
from swarmlab.plugin.tied_tasks import TiedTasks

#: Number of candidate swaps that cost one step of the budget: pricing them takes as long as a step's fixed overhead.
CANDIDATES_PER_STEP = 1500
#: Minimum and maximum number of candidate swaps in one random sample.
MIN_SAMPLE, MAX_SAMPLE = 2000, 30_000
#: A descent ends after this many consecutive samples without an improving swap.
MAX_IDLE_SAMPLES = 6
#: Number of sets of tied tasks that are priced in one batch. A descent ends after `MAX_IDLE_SAMPLES` batches without a
#: gain.
MAX_SETS_PER_BATCH = 100
#: `try_all` gives up if the number of placements x nodes x groups exceeds this limit.
MAX_LISTED = 1_500_000
#: In the price of a swap, the tiers above the objective are multiplied by the larger of `_MIN_TIER_WEIGHT` and
#: `_TIER_WEIGHT_FACTOR` x the highest node cost, so that they always outweigh the objective.
_MIN_TIER_WEIGHT, _TIER_WEIGHT_FACTOR = 1e12, 1e6


class LocalSearch:
    """A deterministic local search from the placement `start`, with a budget of `steps`. Provisional."""

    #: Number of nodes above which a descent accepts a few extra moves to finish sooner. Load balancing then stops once
    #: no node's cost exceeds the price of 4 moves.
    LARGE = 300

    def __init__(self, problem: SearchProblem, start: Counts, steps: float, seed: int = 0) -> None:
        self.state = LocalSearchState(problem, start)
        #: Remaining budget, in steps.
        self.steps = steps
        #: Mask of the nodes that may receive tasks.
        self.open: Flags = np.ones(len(start), np.bool_)
        #: Result of `LocalSearchState.measure` for the best placement so far; lower is better, compared as a list.
        self.values: list[float] = self.state.measure()[0].tolist()
        self._best, self._seed, self._rng = self.state.cells, seed, Random(seed)
        self._tier_weight = max(
            _MIN_TIER_WEIGHT, _TIER_WEIGHT_FACTOR * np.abs(self.state.node_costs()).max(initial=0.0)
        )
        self._unit = np.maximum(problem.free.mean(axis=1, keepdims=True), 1.0)
        self._task_sizes = (problem.need / self._unit).sum(axis=0)
        #: Mask of the groups in a hard anti-affinity rule: their tasks exclude other groups from a node.
        self._has_anti_affinity = np.zeros(len(problem.groups), np.bool_)
        #: `_is_tied`: mask of the groups in a hard affinity rule, whose tasks no single swap can move. `_followers`:
        #: {group: the groups that must run with it}.
        self._is_tied, self._followers = np.zeros_like(self._has_anti_affinity), dict[int, list[int]]()
        for rule in problem.rules:
            if rule.tier is None and rule.form == "few":
                self._is_tied[[*rule.bound, *rule.counted]] = True
                for group in rule.counted:
                    self._followers.setdefault(group, []).extend(rule.bound)
            if rule.tier is None and rule.form == "over" and rule.bound:
                self._has_anti_affinity[[*rule.bound, *rule.counted]] = True

    @property
    def best(self) -> Counts:
        """Tasks of each group on each node in the best placement so far."""
        return self.state.to_counts(self._best)

    @staticmethod
    def finish(phase: Iterator[None]) -> bool:
        """Run a phase to its end, and return its result."""
        try:
            while True:
                next(phase)
        except StopIteration as stop:
            return bool(stop.value)

    def keep(self) -> bool:
        """Save the current placement if it is the best so far, and return whether it is. No node may be overfull."""
        self.steps -= 1 + self.state.counts.size / (50 * CANDIDATES_PER_STEP)
        values = self.state.measure()[0].tolist()
        if is_better := bool(values < self.values):
            self.values, self._best = values, self.state.cells
        return is_better

    def return_to_best(self) -> None:
        """Restore the best placement so far, and open all nodes again."""
        self.keep()
        self.state.restore(self._best)
        self.open[:] = True

    # Lower the cost

    def descend(
        self,
        accepts: Callable[[int, int, int, int], bool] | None = None,
        *,
        heights: Callable[[Floats], Floats] | None = None,
        starts_first: bool = False,
        accepts_set: Callable[[Sequence[tuple[int, int, int]]], bool] | None = None,
    ) -> Iterator[None]:
        """Apply improving swaps, the best first, until none is found.

        The random samples depend only on the placement, so a second descent changes nothing.

        Args:
            accepts: Called with the fields of `TaskSwaps` before each swap, which is applied only if it returns True.
                Only `returned` can be the placeholder group "no task".
            heights: For load balancing, with node costs >= 0: maps `state.load` to each node's load above the mean.
                Moves from the fullest nodes to the emptiest are tried first, and then samples of costly nodes.
            starts_first: Require that one task of each swap fits on its target while the other task still runs there.
            accepts_set: Called with (group, source, target) of each task before a set of tied tasks moves, which
                happens only if it returns True. If only `accepts` is given, no set moves.
        """
        yield from self._descend_by_swaps(accepts, heights, starts_first)
        if self.state.rules and (accepts_set or not accepts):
            tied = TiedTasks(self.state)
            while (yield from self._move_sets(tied, accepts_set, heights)):
                yield from self._descend_by_swaps(accepts, heights, starts_first)
        self.keep()

    def _move_sets(
        self,
        tied: TiedTasks,
        accepts: Callable[[Sequence[tuple[int, int, int]]], bool] | None,
        heights: Callable[[Floats], Floats] | None,
    ) -> Generator[None, None, bool]:
        """Move sets of tied tasks wherever that lowers the cost, the best first. Return whether any set moved."""
        state, before, refused = self.state, self.state.cells, dict[tuple[int, ...], list[int]]()
        sets = tied.list_sets((heights(state.load) if heights else state.node_costs()).round(DIGITS))

        def choose_node(cells: tuple[int, ...], sums: Floats) -> tuple[float, int]:
            """Return the lowest price of moving the set to an open node, and the index of that node."""
            self.steps -= 1 + len(state.nodes) / CANDIDATES_PER_STEP
            prices = np.where(self.open, sums[0] * self._tier_weight + sums[1].round(DIGITS), np.inf)
            prices[refused.get(cells, [])] = np.inf
            return float(prices.min()), int(prices.argmin())

        def find_best(cells: tuple[int, ...]) -> tuple[float, int]:
            return choose_node(cells, state.price_set(np.array(cells)))

        least = state.problem.price / 2 if heights else 0.0
        if heights and self._is_even_enough():
            return False
        for _ in range(MAX_IDLE_SAMPLES):
            gaining = []
            turn = islice(sets, MAX_SETS_PER_BATCH if self.steps > 0 else 0)
            for batch in batched(turn, 1 + MAX_SAMPLE // len(state.nodes), strict=False):
                sums = state.price_sets(batch)
                for at, cells in enumerate(batch):
                    price, _ = choose_node(cells, sums[:, :, at])
                    if price < -least:
                        gaining.append((price, cells))
                    yield
            for first, cells in sorted(gaining):
                # Earlier moves change the price. A set that has lost half of its gain is skipped until the next pass.
                while (best := find_best(cells))[0] < (-least if state.cells is before else first / 2):
                    if not accepts or accepts([(cell % state.width, cell // state.width, best[1]) for cell in cells]):
                        state.remove(np.array(cells))
                        state.add(np.array(cells) % state.width + best[1] * state.width)
                        break
                    refused.setdefault(cells, []).append(best[1])
                    if self.steps <= 0:
                        break
                yield
            if state.cells is not before:
                return True
        return False

    def _descend_by_swaps(
        self,
        accepts: Callable[[int, int, int, int], bool] | None,
        heights: Callable[[Floats], Floats] | None,
        starts_first: bool,
    ) -> Iterator[None]:
        state, idle, refused = self.state, 0, set[tuple[int, ...]]()
        is_running, is_large = state.problem.home is not None, len(state.nodes) > self.LARGE
        while idle < MAX_IDLE_SAMPLES and self.steps > 0:
            rng = Random((int(state.cells.sum()) * MAX_IDLE_SAMPLES + idle << 32) + self._seed)
            size = min(MAX_SAMPLE, max(MIN_SAMPLE, 2 * len(state.nodes)) * (1 + idle))
            # A swap restarts two running tasks and a move only one, so try moves first.
            only_moves = is_running and idle in (0, 2)
            listed = self._list_swaps(state.nodes, MAX_SAMPLE if idle else size, only_moves)
            if heights and self._is_even_enough():
                break
            if listed is None and heights and not idle:
                swaps = self._pair_extremes(heights(state.load), rng)
            else:
                swaps = listed or self._sample_swaps(*self._draw_nodes(size, rng, bool(heights)), rng, only_moves)
            # Few swaps lower the cost, so only those are checked against the hard rules, below.
            swaps, prices, _ = self._price(swaps, starts_first, checks_hard_rules=False)
            # Require a minimum gain: a random sample always finds some tiny one for a task that has moved already.
            order = (prices < (-state.problem.price / 2 if heights and not listed else 0)).nonzero()[0]
            if state.rules:
                order = order[np.isfinite(state.rules.price_swaps(swaps.select(order))[0])]
            order = order[prices[order].argsort(kind="stable")]
            if refused:
                order = order[[tuple(each) not in refused for each in np.transpose(swaps.select(order)).tolist()]]
            if not len(order):
                idle = MAX_IDLE_SAMPLES if listed and not only_moves else idle + 1
                continue
            if is_running and not is_large:  # Postpone small gains, since large ones may make them unnecessary.
                order = order[prices[order] <= prices[order[0]] * (0.9 if listed else 0.1)]
            swaps = swaps.select(self._find_independent(swaps, order))
            swaps = swaps.reverse(swaps.sent == state.none)  # If the source sends no task, exchange the two sides.
            if accepts is not None:
                answers = {each: accepts(*each) for each in zip(*(column.tolist() for column in swaps), strict=True)}
                refused.update(each for each, answer in answers.items() if not answer)
                swaps = swaps.select(np.flatnonzero([*answers.values()]))
            state.swap(swaps)
            idle = 0 if len(swaps.source) else idle
            yield

    def _is_even_enough(self) -> bool:
        """Return whether load balancing can stop: the cluster is large, and no node costs more than 4 moves."""
        state = self.state
        return len(state.nodes) > self.LARGE and bool(state.node_costs().max() <= 4 * state.problem.price)

    def anneal(self, steps: float) -> Iterator[None]:
        """Run simulated annealing for a budget of `steps`: accept random swaps with ever smaller losses.

        Source: Kirkpatrick et al., 1983.
        """
        state, rng, end = self.state, self._rng, self.steps - steps
        prices = self._price(self._sample_swaps(*self._draw_nodes(MIN_SAMPLE, rng), rng))[1]
        changes = np.abs(prices[(np.abs(prices) > 1e-7) & (np.abs(prices) < self._tier_weight / 2)])
        size, total = min(MIN_SAMPLE, max(16, 3 * len(state.nodes))), 0.0
        best, heat = state.cells, float(changes.mean()) if len(changes) else 0.0
        while self.steps > end and heat:
            swaps, prices, costs = self._price(self._sample_neighbours(size))
            allowed = heat * 0.003 ** (1 - (self.steps - end) / steps) * -np.log1p(-_draw_uniform(rng, len(prices)))
            order = (prices < allowed).nonzero()[0]
            # Swaps that leave the cost unchanged go last, so that they do not block the nodes of other swaps.
            chosen = self._find_independent(swaps, order[(np.abs(prices[order]) < 1e-7).argsort(kind="stable")])
            swaps = swaps.select(chosen)
            state.swap(swaps)
            state.costs[swaps.source], state.costs[swaps.target] = costs[:, chosen]
            total += prices[chosen].sum()
            if total < 0:
                best, total = state.cells, 0.0
            yield
        state.restore(best)
        self.keep()

    def try_all(self) -> Generator[None, None, bool]:
        """Find the best placement by exhaustive search. Return False, without searching, if there are too many."""
        state, nodes = self.state, len(self.state.nodes)
        places, numbers = nodes + bool((state.placed[:-1] < state.wanted).any()), nodes * state.none
        for count in state.wanted.tolist():
            numbers *= math.comb(count + places - 1, count)
            if numbers > min(MAX_LISTED, self.steps * 4 * CANDIDATES_PER_STEP):
                return False
        found = np.zeros((1, nodes, 0), np.int32)
        for group, count in enumerate(state.wanted.tolist()):
            # Stars and bars: the gaps between ascending marks enumerate all ways to divide the tasks among the nodes.
            marks = np.array([*combinations_with_replacement(range(count + 1), places - 1)], np.int32)
            ways = np.diff(marks, prepend=0, append=count)[:, :nodes].astype(np.int32)
            ways = ways[((ways >= state.floor[:, group]) & (ways <= state.limit[:, group])).all(axis=1)]
            found = np.dstack((found.repeat(len(ways), axis=0), np.tile(ways, (len(found), 1))))
            found = found[(found @ state.need[:, : group + 1].T <= state.free.T).all(axis=(1, 2))]
        for first in range(0, len(found), size := max(1, 4 * CANDIDATES_PER_STEP // nodes)):
            values = state.measure(found[first : first + size])
            at = np.lexsort(values.T[::-1])[0]
            if values[at].tolist() < self.values:
                self.values, self._best = values[at].tolist(), state.to_cells(found[first + at])
            self.steps -= 10
            yield
        state.restore(self._best)
        return True

    # Fit tasks

    def fit(self, patience: float) -> Iterator[None]:
        """Place as many tasks as possible from scratch, highest priority first. `patience` is passed to `repair`."""
        state = self.state
        state.restore(state.to_cells(state.floor[:, :-1]))
        # If the total capacity suffices for all tasks, insert groups with hard affinity first, even at low priority.
        is_ample = ((state.problem.need * state.wanted).sum(axis=1) <= state.free.sum(axis=1)).all()
        for priority in state.levels:
            wanted = state.placed[:-1].copy()
            left = (state.free - state.used)[:, state.limit[:, :-1].any(axis=1)].sum(axis=1)
            # To fit the most tasks, select the groups that need the least of the scarce resources first.
            need = state.problem.need / np.maximum(left, 1.0)[:, None]
            sizes = (need * (need * state.wanted).sum(axis=1, keepdims=True) ** 2).sum(axis=0)
            for group in sorted(np.flatnonzero(state.priorities == priority), key=sizes.__getitem__):
                own = state.need[:, group]
                most = min(state.wanted[group], state.limit[:, group].sum()) - wanted[group]
                more = int((left[own > 0] // own[own > 0]).min(initial=most))
                wanted[group] += more
                left -= more * own
            yield from self.insert(np.where(self._is_tied & is_ample, state.wanted, wanted))
            if not (yield from self.repair(patience)):
                self._evict_overload()
            yield from self.insert(state.wanted * (state.priorities >= priority), must_fit=True)
        self.keep()

    def pack(self, order: Ints, count: int, patience: float) -> Iterator[None]:
        """Repack the placed tasks onto the first `count` nodes of `order`, and open more nodes until they fit."""
        state, wanted = self.state, self.state.placed[:-1].copy()
        state.restore(state.to_cells(state.floor[:, :-1]))
        self.open[:] = state.sizes > 1
        self.open[order[:count]] = True
        while not ((yield from self.insert(wanted)) and (yield from self.repair(patience))):
            closed, missing = order[~self.open[order]], wanted - state.placed[:-1]
            crowded = (
                missing > 0 if missing.any() else state.counts[(state.used > state.free).any(axis=0), :-1].any(axis=0)
            )
            useful = closed[state.limit[closed, :-1][:, crowded].any(axis=1)]
            if missing[self._is_tied].any():  # Opening more nodes does not help groups with hard affinity.
                wanted -= missing * self._is_tied
                continue
            if self.steps <= 0 or not len(useful):
                self._evict_overload()
                yield from self.insert(wanted, must_fit=True)
                self.open[:] = True
                yield from self.insert(wanted, must_fit=True)
                break
            lacking = self._measure_overload() + (missing * self._task_sizes).sum()
            self.open[useful[: 1 + int(lacking / 3) + count // 300]] = True
        self.keep()

    def close(self, node: int, patience: float) -> Generator[None, None, bool]:
        """Empty and close a node if its tasks fit on the other open nodes. Return whether the node was closed."""
        state, before, wanted = self.state, self.state.cells, self.state.placed[:-1].copy()
        was_open, self.open[node] = self.open[node], False
        self.steps -= 1
        if (
            not state.floor[node].any()
            and (state.used[:, node] <= ((state.free - state.used) * self.open).sum(axis=1)).all()
        ):
            state.remove(state.movable_on(node))
            if (yield from self.insert(wanted)) and (yield from self.repair(patience)):
                return True
        state.restore(before)
        self.open[node] = was_open
        return False

    def insert(self, wanted: Ints, *, must_fit: bool = False) -> Generator[None, None, bool]:
        """Add tasks to the least full nodes until each group has `wanted` tasks. Return whether all were added.

        By default, the largest tasks come first, and may overfill nodes. With `must_fit`, the smallest come first, and
        no node is overfilled.
        """
        state = self.state
        order = np.lexsort(
            (self._task_sizes if must_fit else -self._task_sizes, ~self._has_anti_affinity, -state.priorities)
        )
        order = np.concatenate((self._is_tied.nonzero()[0], order[~self._is_tied[order]]))
        # The second pass places tasks whose affinity partners were missing in the first.
        for group in order[(wanted > state.placed[:-1])[order]].tolist() * (2 if state.rules else 1):
            while (missing := wanted[group] - state.placed[group]) > 0 and (self.steps > 0 or must_fit):
                if not len(nodes := self._choose_nodes(group, missing, must_fit or self._is_tied[group])):
                    break
                state.add(nodes * state.width + group)
                yield
        return bool((state.placed[:-1] >= wanted).all())

    def _choose_nodes(self, group: int, most: int, must_fit: bool) -> Ints:
        """Return up to `most` different nodes, each of which should get one more task of the group."""
        state = self.state
        shares = ((state.used + state.need[:, [group]]) / np.maximum(state.free, 0.5)).max(axis=0)
        room = state.limit[:, group] - state.counts[:, group]
        nodes: Ints = (self.open & (room > 0) & ((shares <= 1) | (not must_fit))).nonzero()[0]
        self.steps -= 0.5 + len(nodes) * (1 + (state.rules.degree[group] if state.rules else 0)) / (
            8 * CANDIDATES_PER_STEP
        )
        prices = state.price_arrivals(nodes, group)
        nodes = nodes[prices <= prices.min(initial=np.finfo(float).max)]
        count = min(most, 1 + len(nodes) // 10)
        if followers := self._followers.get(group):  # Also count the load of the tasks that must run with this one.
            brought = state.need[:, followers] @ np.ceil(
                (state.wanted - state.placed[:-1])[followers] / state.wanted[group]
            )
            used = state.used + state.need[:, [group]] + np.outer(brought, state.counts[:, group] + 1)
            shares = (used / np.maximum(state.free, 0.5)).max(axis=0)
            shares -= (state.limit[:, followers] > 0).sum(axis=1)
        # Prefer nodes that run the group already, so that its anti-affinity blocks no further nodes.
        elif self._has_anti_affinity[group]:
            own = nodes[(state.counts[nodes, group] > 0) & (shares[nodes] <= 1)]
            nodes, count = (own, most) if len(own) else (nodes, min(count, 1 + most // max(1, int(room.max()))))
        order: Ints = shares[nodes].argsort(kind="stable")[:count]
        chosen: Ints = nodes[order]
        if state.rules and state.rules.is_wide:
            groups = np.full(len(chosen), group)
            return chosen[self._find_independent(TaskSwaps(chosen, groups, chosen, groups), np.arange(len(chosen)))]
        return chosen

    def repair(self, patience: float) -> Generator[None, None, bool]:
        """Swap tasks until no node is overfull, and return whether that succeeded.

        The phase fails when the budget runs out, or after more than `patience` consecutive steps that together reduce
        the overload by less than 5%.
        """
        state, rng, weights = self.state, self._rng, np.ones_like(self.state.free)
        least, idle, need, others = math.inf, 0, state.need / self._unit, self.open.nonzero()[0]

        def weigh(nodes: Ints, over: Floats) -> Floats:
            # 0.02 is a fixed penalty, so that one overfull node costs less than two with the same total excess.
            found: Floats = (weights.take(nodes, axis=1) * (over > 1e-13) * (over + 0.02)).sum(axis=0)
            return found

        while len(full := np.flatnonzero((state.used > state.free).any(axis=0))):
            now = self._measure_overload()
            least, idle = (now, 0) if now < 0.95 * least else (least, idle + 1)
            if idle > patience or self.steps <= 0:
                return False
            size = min(MAX_SAMPLE, max(MIN_SAMPLE, 100 * len(full)))
            swaps = self._list_swaps(full, size) or self._sample_swaps(
                _draw(full, size, rng), _draw(others, size, rng), rng
            )
            self.steps -= 1 + len(swaps.source) / CANDIDATES_PER_STEP + len(state.nodes) // CANDIDATES_PER_STEP
            over = (state.used - state.free) / self._unit
            costs, shift = weigh(state.nodes, over), need.take(swaps.sent, axis=1) - need.take(swaps.returned, axis=1)
            prices = weigh(swaps.source, over.take(swaps.source, axis=1) - shift) - costs[swaps.source]
            prices += weigh(swaps.target, over.take(swaps.target, axis=1) + shift) - costs[swaps.target]
            order = (prices < -1e-9).nonzero()[0]
            order = order[state.allows(swaps.select(order))]
            if state.rules:
                self._charge_rule_work(gaining := swaps.select(order))
                order = order[state.rules.price_swaps(gaining)[0] <= 0]
            is_stuck = over > 0
            is_stuck[:, swaps.source[order]] = False
            weights = np.clip(weights * np.where(is_stuck, 1.5, 0.99), 1.0, 1e6)
            if len(order):
                state.swap(swaps.select(self._find_independent(swaps, order[prices[order].argsort(kind="stable")])))
            yield
        return True

    def _measure_overload(self) -> float:
        """Return the sum over the nodes of each node's largest excess, in units of a mean node's capacity."""
        return float(((self.state.used - self.state.free) / self._unit).max(axis=0, initial=0.0).sum())

    def _evict_overload(self) -> None:
        """Remove tasks until no node is overfull.

        Tasks without hard affinity go first, then those of the lowest priority, then those that use the most of the
        overcommitted resources.
        """
        state = self.state
        while len(full := np.flatnonzero((state.used > state.free).any(axis=0))):
            rows, groups = (state.counts[full] > state.floor[full])[:, :-1].nonzero()
            relief = ((state.used > state.free)[:, full[rows]] * state.need[:, groups] / self._unit).sum(axis=0)
            order = np.lexsort((-relief, state.priorities[groups], self._is_tied[groups], rows))
            state.remove(full * state.width + groups[order[rows.searchsorted(np.arange(len(full)))]])

    # The step

    def _list_swaps(self, nodes: Ints, most: int, only_moves: bool = False) -> TaskSwaps | None:
        """Return all swaps between a task on `nodes` and an open node; None if there are more than `most` swaps."""
        state, sizes = self.state, self.state.sizes[nodes] - 1
        if np.count_nonzero(sizes) * np.count_nonzero(self.open) > most:
            return None
        is_first = np.concatenate(([True], state.cells[1:] != state.cells[:-1]))
        places, groups = np.divmod(state.cells, state.width)
        own = expand_ranges(state.sizes.cumsum()[nodes] - sizes - 1, sizes)[1]
        own = own[is_first[own]]
        others = (self.open[places] & (groups == state.none if only_moves else is_first)).nonzero()[0]
        if len(own) * len(others) > most:
            return None
        own, others = np.tile(own, len(others)), others.repeat(len(own))
        return TaskSwaps(places[own], groups[own], places[others], groups[others])

    def _pair_extremes(self, heights: Floats, rng: Random) -> TaskSwaps:
        """Return candidate moves from the fullest nodes to the emptiest.

        Once only a few nodes cost more than a move, each candidate has one of those nodes as its source or target.
        """
        state, order = self.state, heights.round(DIGITS).argsort(kind="stable")
        if (takes_part := (state.sizes[order] > 1) | (heights[order] <= 0)).any():
            order = order[takes_part]  # Skip nodes above the mean that hold no task of the problem.
        count = max(1, len(order) // 6)
        size = max(MIN_SAMPLE, 12 * count)
        pairs = np.arange(size) % count
        sources, targets = order[-1 - pairs], order[(pairs + _draw(np.arange(3), size, rng)) % count]
        if 0 < len(costly := (state.node_costs() > state.problem.price).nonzero()[0]) < count:
            own = costly.repeat(max(12, MIN_SAMPLE // 2 // len(costly)))
            ranks, is_full = _draw(np.arange(1 + len(order) // 2), len(own), rng), heights[own] > 0
            sources, targets = np.where(is_full, own, order[-1 - ranks]), np.where(is_full, order[ranks], own)
        return self._sample_swaps(sources, targets, rng, only_moves=True)

    def _draw_nodes(self, size: int, rng: Random, by_cost: bool = False) -> tuple[Ints, Ints]:
        """Return `size` random source nodes and target nodes. `by_cost` favors nodes with high costs."""
        state = self.state
        sources, targets = _draw(state.cells, size, rng) // state.width, _draw(state.nodes, size, rng)
        if by_cost and (costs := state.node_costs().round(DIGITS - 4)).any():
            costly = state.nodes.repeat(np.ceil(costs * (size / costs.sum())).astype(np.int64))
            part = 2 * size // 3
            sources[:part], targets[-part:] = _draw(costly, part, rng), _draw(costly, part, rng)
        return sources, targets

    def _draw_tasks(self, nodes: Ints, rng: Random, reach: float = 1.0) -> Ints:
        """Return the group of a random task on each node, or "no task" with the probability 1 - 1 / `reach`."""
        state, sizes = self.state, self.state.sizes[nodes] - 1
        back = np.maximum(sizes - (_draw_uniform(rng, len(nodes)) * reach * sizes).astype(np.int64), 0)
        groups: Ints = state.cells[state.sizes.cumsum()[nodes] - 1 - back] - nodes * state.width
        return groups

    def _sample_swaps(self, sources: Ints, targets: Ints, rng: Random, only_moves: bool = False) -> TaskSwaps:
        returned = np.full(len(targets), self.state.none) if only_moves else self._draw_tasks(targets, rng, 1.3)
        return TaskSwaps(sources, self._draw_tasks(sources, rng), targets, returned)

    def _sample_neighbours(self, size: int) -> TaskSwaps:
        """Return random swaps, half of which favor groups that already share nodes.

        For example, if groups A and B share some node, a task of A may be sent to another node that runs B.
        """
        state, rng = self.state, self._rng
        sources, targets = self._draw_nodes(size, rng)
        sent, (places, groups) = self._draw_tasks(sources, rng), np.divmod(state.cells, state.width)
        places = places[groups.astype(np.min_scalar_type(state.width)).argsort(kind="stable")]
        first = state.placed.cumsum() - state.placed
        self.steps -= len(places) / (10 * CANDIDATES_PER_STEP)

        def draw_places(of: Ints) -> Ints:
            found: Ints = places[first[of] + (_draw_uniform(rng, len(of)) * state.placed[of]).astype(np.int64)]
            return found

        targets[::2] = draw_places(self._draw_tasks(draw_places(sent[::2]), rng))
        return TaskSwaps(sources, sent, targets, self._draw_tasks(targets, rng, 2.0))

    def _price(
        self, swaps: TaskSwaps, starts_first: bool = False, *, checks_hard_rules: bool = True
    ) -> tuple[TaskSwaps, Floats, Floats]:
        """Return the feasible swaps, the change in total cost of each, and the new costs of their two nodes."""
        state, left = self.state, self.state.free - self.state.used
        self.steps -= 1 + len(swaps.source) / CANDIDATES_PER_STEP
        here, there = left.take(swaps.source, axis=1), left.take(swaps.target, axis=1)
        sent, returned = state.need.take(swaps.sent, axis=1), state.need.take(swaps.returned, axis=1)
        fits = ((sent - returned <= there) & (returned - sent <= here)).all(axis=0)
        if starts_first:
            fits &= (sent <= there).all(axis=0) | (returned <= here).all(axis=0)
        swaps = swaps.select((fits & state.allows(swaps)).nonzero()[0])
        self._charge_rule_work(swaps)
        above, prices = state.price_swaps(swaps, checks_hard_rules=checks_hard_rules)
        nodes = np.concatenate((swaps.source, swaps.target))
        costs = state.costs_after(
            nodes, np.concatenate((swaps.sent, swaps.returned)), np.concatenate((swaps.returned, swaps.sent))
        )
        prices += (costs - state.node_costs()[nodes]).reshape(2, -1).sum(axis=0)
        return swaps, above * self._tier_weight + prices.round(DIGITS), costs.reshape(2, -1)

    def _charge_rule_work(self, swaps: TaskSwaps) -> None:
        """Subtract the work of evaluating the swaps' domain rules from the budget."""
        if rules := self.state.rules:
            self.steps -= (rules.degree[swaps.sent].sum() + rules.degree[swaps.returned].sum()) / CANDIDATES_PER_STEP

    def _find_independent(self, swaps: TaskSwaps, order: Ints) -> Ints:
        """Return the indices of a subset of swaps that share no node and no rule counter.

        Of two conflicting swaps, the earlier one in `order` wins.
        """
        rules, count = self.state.rules, len(self.state.nodes)
        own, ranks = swaps.select(order), np.arange(len(order))
        users, claims = np.concatenate((ranks, ranks)), np.concatenate((own.source, own.target))
        if rules and rules.is_wide:
            which, _, counters = rules.find(
                np.tile(claims, 2), np.concatenate((own.sent, own.sent, own.returned, own.returned))
            )
            # A swap within one domain does not change that domain's counter. An inserted task, which is passed as a
            # swap whose source is its target, does.
            here, there = (counters[which // max(1, len(order)) % 2 == side] for side in (0, 1))
            which = which[which // max(1, len(order)) % 2 == 0] % max(1, len(order))
            changes = (here != there) | (own.source == own.target)[which]
            codes = np.unique(np.concatenate((here[changes], there[changes])), return_inverse=True)[1]
            users = np.concatenate((users, which[changes], which[changes]))
            claims = np.concatenate((claims, count + codes))
            count += len(codes)
        has_won = np.zeros(len(order), np.bool_)
        for _ in range(3):
            first, is_taken = np.full(count, len(order)), np.zeros(count, np.bool_)
            np.minimum.at(first, claims, users)
            has_won[users] = True
            has_won[users[first[claims] != users]] = False
            is_taken[claims[has_won[users]]] = True
            remains = np.bincount(users[is_taken[claims]], minlength=len(order))[users] == 0
            users, claims = users[remains], claims[remains]
            if not len(users):
                break
        return order[has_won]


def _draw(values: Ints, size: int, rng: Random) -> Ints:
    return values[(_draw_uniform(rng, size) * len(values)).astype(np.int64)]


def _draw_uniform(rng: Random, size: int) -> Floats:
    """Return `size` random numbers in [0, 1). The output of NumPy's generators may change between its versions."""
    return np.frombuffer(rng.randbytes(4 * size), "<u4").astype(np.float64) / (1 << 32)
