"""Search: simulated annealing that may overfill machines at a rising price, then improvement of the best solution.

On full machines nearly every change is forbidden, and the allowed ones lead to few assignments. So an amount above
capacity has a price, at first low enough for processes to pass through full machines. While the temperature is high,
the price stays low and large processes find their places. Then it rises on each overfull machine until none is left.
Only after that the temperature gets low, since overfull machines hardly change at low temperatures.
"""

import math

import numpy as np

from swarmlab.framework.component import derived_rng
from swarmlab.studies.reproduce.roadef.instance import Instance, Ints64
from swarmlab.studies.reproduce.roadef.state import SearchState

#: Shares of the budget. A short annealing without overfull machines comes first, so that an early stop has a result.
#: The final improvement begins at POLISH.
PRELUDE, POLISH = 0.03, 0.85
#: Large instances are solved in parts, without time for high temperatures. Their first annealing is longer and colder:
#: its share of the budget, and its temperatures. The cost after it is the unit of all later temperatures.
DESCENT, COOL, FROZEN = 0.3, 0.01, 0.0001
#: With more parts, this first annealing is the only one: some of so many machines would stay overfull.
MANY_PARTS = 10
#: Machines may be overfull only if each part is visited at least this often. Otherwise some stay overfull.
TURNS = 60
#: Temperatures, relative to the initial cost per process: at the start, until no rule is broken, and at the end.
HOT, WARM, COLD = 5.0, 0.15, 0.01
#: Price of a unit above capacity in units of load, at the start and after the share STIFF of an annealing; and the
#: penalties of a broken rule at these times, relative to the cost per process.
SOFT, HARD, FINES, STIFF = 5.0, 200.0, (0.05, 5.0), 0.8
#: If rules are still broken after this share of an annealing, the next one begins, since they would stay broken.
REPAIRED = 0.7
#: Growth of the price on machines that stay overfull at lower temperatures, as a natural logarithm.
OVERFULL = 20.0
#: Changes per movable process in one annealing. A larger budget allows several. Each starts from the best solution,
#: with the temperature REHEAT.
ENOUGH, REHEAT = 400_000, 0.5
#: After this many annealings without an improvement, the final improvement begins.
MAX_FAILED_ANNEALINGS = 4
#: Upper limits of the price of a unit and the penalty of a broken rule. No temperature accepts the latter.
MAX_PRICE, MAX_FINE = 1e6, 1e12
#: Share of exchanges of two processes, of 256 changes.
SWAPS = 128
#: Share of moves that displace another process, of 256 changes.
CHAINS = 40
#: Changes for each redistributed pair of machines, and the number of changes that a pair counts as.
CHANGES_PER_PAIR, ROUNDS_PER_PAIR = 50, 16


class Search:
    """One search on one instance. `best` is always feasible."""

    def __init__(self, instance: Instance, initial: Ints64, seed: int, rounds_at_once: int) -> None:
        """`rounds_at_once` is the number of changes per step of annealing."""
        self._rng = derived_rng(seed, "reassignment")
        self._state = SearchState(instance, initial, self._rng, rounds_at_once)
        self._unit = max(1.0, self._state.cost / instance.processes)
        self._polishing = False
        self._rounds = 0
        #: The current annealing as shares of the budget, and whether it starts from an earlier solution.
        self._large = self._state.parts > 1
        self._prelude = DESCENT if self._large else PRELUDE
        if self._state.parts > MANY_PARTS:
            self._prelude = 1.0
        self._since = self._until = self._prelude
        self._steps = 0
        self._priced = True
        self._is_reheated = False
        #: Number of consecutive annealings without an improvement, and the lowest cost before the last one.
        self._failed_annealings, self._before = 0, self._state.cost
        #: Number of changes with a feasible result while the temperature was high.
        self._allowed = 0
        #: Factors on the price of each machine and on the penalty of broken rules.
        self._prices = np.ones(instance.machines)
        self._fine = 1.0
        #: Whether dependencies and spreads may never be broken. That helps on some instances and harms on others, so of
        #: two seeds each tries one way.
        self._strict = seed % 2 == 0 or len(instance.dependencies) == 0
        self._last = 0.0
        #: Progress and temperature when annealing had found a feasible assignment, or None.
        self._found: tuple[float, float] | None = None

    @property
    def best(self) -> Ints64:
        return self._state.best

    @property
    def best_cost(self) -> int:
        return self._state.best_cost

    def step(self, share: float) -> int:
        """Continue the search for one step, after a `share` of the budget. Return how many changes it counts as."""
        rounds = self._state.rounds_at_once
        self._steps += 1
        if share < self._prelude:
            warm, cold = (COOL, FROZEN) if self._large else (WARM, COLD)
            self._anneal(warm * (cold / warm) ** (share / self._prelude), priced=False)
        elif share < POLISH and not self._polishing:
            done = (share - self._since) / max(self._until - self._since, 1e-9)
            if done >= 1 or (done > REPAIRED and self._found is None and self._state.broken > 0 and not self._strict):
                if not self._begin(share):
                    return self.step(share)
                done = 0.0
            self._raise_prices(done)
            self._anneal(self._temperature(done), self._priced)
        else:
            if not self._polishing:
                self._polishing = True
                self._state.load_assignment(self._state.best)
            self._anneal(COLD * (1 - max(0.0, share - POLISH) / (1 - POLISH)), priced=False)
        rounds += rounds // CHANGES_PER_PAIR * ROUNDS_PER_PAIR
        self._rounds += rounds
        return rounds

    def _begin(self, share: float) -> bool:
        """Begin another annealing, so long that a whole number of them fits. Return False for the final improvement."""
        self._failed_annealings = self._failed_annealings + 1 if self._state.best_cost == self._before else 0
        self._before = self._state.best_cost
        if self._failed_annealings >= MAX_FAILED_ANNEALINGS:
            self._polishing = True
            self._state.load_assignment(self._state.best)
            return False
        enough = ENOUGH * self._state.instance.processes
        length = enough / max(self._rounds, 1) * share
        left = POLISH - share
        self._since, self._until = share, share + left / max(1, round(left / length))
        if self._until > POLISH - 1e-9:
            self._until = POLISH
        # Rules that stayed broken in the last annealing would stay broken again.
        self._strict = self._strict or self._state.broken > 0
        self._is_reheated = self._found is not None or self._large
        if self._large:
            self._unit = max(1.0, self._state.best_cost / self._state.instance.processes)
            self._priced = self._steps / share >= TURNS * self._state.parts
        self._state.load_assignment(self._state.best)
        self._prices[:] = self._fine = 1.0
        self._last, self._found = 0.0, None
        return True

    def _anneal(self, temperature: float, priced: bool) -> None:
        rounds, heat = self._state.rounds_at_once, max(1.0, self._unit * temperature)
        self._state.anneal(heat, rounds, SWAPS, CHAINS, priced)
        self._state.settle_pairs(heat, rounds // CHANGES_PER_PAIR, priced)

    def _temperature(self, done: float) -> float:
        """Return the temperature after a share of the current annealing."""
        if self._found is None:
            planned = self._planned(done)
            if planned > WARM:
                self._allowed = self._state.feasible_changes
                return planned
            if self._state.feasible_changes == self._allowed:
                return WARM
            self._found = done, planned
        since, then = self._found
        return float(then * (COLD / then) ** ((done - since) / (1 - since)))

    def _planned(self, done: float) -> float:
        hot = REHEAT if self._is_reheated else HOT
        return float(hot * (COLD / hot) ** done)

    def _raise_prices(self, done: float) -> None:
        """Raise the price of violations; at lower temperatures faster on machines that stay overfull."""
        stiff = min(1.0, done / STIFF)
        if self._planned(done) <= WARM:
            growth = math.exp(OVERFULL * (done - self._last))
            self._prices[self._state.overfull()] *= growth
            self._fine *= growth if self._state.broken else 1.0
        self._last = done
        prices = np.minimum(self._prices * SOFT * (HARD / SOFT) ** stiff, MAX_PRICE)
        fine = self._unit * self._fine * FINES[0] * (FINES[1] / FINES[0]) ** stiff
        self._state.set_prices(prices, MAX_FINE if self._strict else min(fine, MAX_FINE))
