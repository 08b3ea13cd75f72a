"""State of the search: the arrays of the kernel, and methods to use them."""

import random

import numpy as np
from numpy.typing import NDArray

from swarmlab.studies.reproduce.roadef import kernel
from swarmlab.studies.reproduce.roadef.compiled import Ints, row, rows
from swarmlab.studies.reproduce.roadef.instance import Instance, Ints64
from swarmlab.studies.reproduce.roadef.solution_checker import cost_of

#: Denominator of prices: one unit of load.
PRICE_UNIT = 1 << kernel.PRICE_BITS
#: Limit of the processes that change places when a pair of machines is redistributed.
PAIRED = 6
#: Minimum number of processes and machines in one part of a large instance.
PART, MIN_MACHINES = 1_000, 20


class SearchState:
    """An assignment with all data for a fast evaluation of changes."""

    def __init__(self, instance: Instance, initial: Ints64, rng: random.Random, journal: int = 1 << 16) -> None:
        """`journal` is the limit of changes per call of the kernel."""
        self.instance = instance
        self.initial = initial
        self.best = initial.copy()
        words = [rng.randrange(1, 1 << 32) for _ in range(4)]
        self._thresholds: Ints = row(np.zeros(kernel.THRESHOLDS, np.int64))
        self._noise: Ints = row(np.zeros(kernel.THRESHOLDS, np.int64))
        self.columns = _kernel_arrays(instance, initial, words, journal)
        self.rounds_at_once = journal
        numbers = self.columns.numbers
        numbers[kernel.COST] = numbers[kernel.BEST] = cost_of(instance, initial, initial).total
        reach = np.array(self.columns.reach)
        # A process is mobile if it fits on two machines: its row has two nonzero bytes, or one byte with two bits.
        mobile = ((reach != 0).sum(axis=1) > 1) | ((reach & (reach - 1)) != 0).any(axis=1)
        by_size = _by_size(instance)
        #: Mobile processes, the smallest first; all processes if none is mobile.
        self._by_size = by_size[mobile[by_size]] if mobile.any() else by_size
        self._set_part(self._by_size, np.arange(instance.machines))
        self._rng = rng
        #: Number of parts of a large instance, which are tried in turn.
        self.parts = max(1, min(instance.processes // PART, instance.machines // MIN_MACHINES))
        #: Parts that are left since the last random partition.
        self._waiting: list[Ints64] = []
        self._choose_part()
        # Compile the functions now, before time is measured.
        kernel.anneal(self.columns, self._thresholds, 0, 0, 0)
        kernel.settle_pairs(self.columns, self._noise, 0, PAIRED)
        kernel.load_assignment(self.columns, row(initial))

    @property
    def cost(self) -> int:
        return int(self.columns.numbers[kernel.COST])

    @property
    def best_cost(self) -> int:
        return int(self.columns.numbers[kernel.BEST])

    @property
    def feasible_changes(self) -> int:
        """Number of changes so far that led to a feasible assignment."""
        return int(self.columns.numbers[kernel.ALLOWED])

    @property
    def broken(self) -> int:
        """Number of broken rules: dependencies within a neighborhood, and missing locations of a service."""
        return int(self.columns.numbers[kernel.BROKEN])

    @property
    def accepted(self) -> int:
        """Number of accepted changes so far."""
        return int(self.columns.numbers[kernel.ACCEPTED])

    def assignment(self) -> Ints64:
        """Return the current machine of each process."""
        return np.array(self.columns.at, np.int64)

    def anneal(self, temperature: float, rounds: int, swaps: int, chains: int, priced: bool = False) -> None:
        """Try `rounds` random changes, at most `rounds_at_once`, at one temperature.

        With `priced`, machines may be overfull and rules broken, at the prices of `set_prices`. Otherwise neither is
        the case, before and after the call.
        """
        self._set_temperature(temperature, priced)
        assert rounds <= self.rounds_at_once, "more rounds than the journal has space for"
        kernel.anneal(self.columns, self._thresholds, rounds, swaps, chains)
        self._update_best()
        self._choose_part()

    def settle_pairs(self, temperature: float, rounds: int, priced: bool = False) -> None:
        """Redistribute `rounds` random pairs of machines. PAIRED times that number is limited as for `anneal`."""
        self._set_temperature(temperature, priced)
        assert rounds * PAIRED <= self.rounds_at_once * 2, "more rounds than the journal has space for"
        kernel.settle_pairs(self.columns, self._noise, rounds, PAIRED)
        self._update_best()

    def set_prices(self, prices: NDArray[np.float64], fine: float) -> None:
        """Set each machine's price of a unit above capacity, in units of load, and the penalty of a broken rule."""
        self.columns.numbers[kernel.FINE] = int(fine)
        np.asarray(self.columns.machines)[:, kernel.PRICE] = (prices * PRICE_UNIT).astype(np.int64)

    def overfull(self) -> NDArray[np.bool_]:
        """Return which machines are above capacity."""
        return np.asarray(self.columns.machines)[:, kernel.MACHINE_EXCESS] > 0

    def _set_temperature(self, temperature: float, priced: bool) -> None:
        self.columns.numbers[kernel.STRAIN] = int(priced)
        np.asarray(self._thresholds)[:] = np.minimum(temperature * _LEVELS, 1e18).astype(np.int64)
        np.asarray(self._noise)[:] = np.clip(temperature * _GUMBEL, -1e18, 1e18).astype(np.int64)

    def load_assignment(self, assignment: Ints64) -> None:
        """Replace the assignment by another feasible one."""
        c = self.columns
        kernel.load_assignment(c, row(assignment))
        assert np.array(c.room).min() >= 0, "a machine is over its capacity"
        np.asarray(c.machines)[:, kernel.MACHINE_COST] = -np.minimum(np.array(c.spare), 0).sum(axis=1)
        np.asarray(c.machines)[:, kernel.MACHINE_EXCESS] = np.zeros(self.instance.machines, np.int64)
        numbers = c.numbers
        numbers[kernel.EXCESS] = numbers[kernel.BROKEN] = 0
        numbers[kernel.COST] = cost_of(self.instance, self.initial, assignment).total
        if numbers[kernel.COST] < numbers[kernel.BEST]:
            numbers[kernel.BEST] = numbers[kernel.COST]
            self.best = assignment.copy()

    def _choose_part(self) -> None:
        """Choose the processes and machines for the next changes: all of a small instance, or one part of a large one.

        All processes are tried equally often, since full machines improve only if all sizes take part. The data of a
        part fits into the processor's cache, so the time per change hardly depends on the size of the instance.
        """
        if self.parts == 1:
            return
        if not self._waiting:
            order = np.array(self._rng.sample(range(self.instance.machines), self.instance.machines))
            self._waiting = np.array_split(order, self.parts)
        machines = self._waiting.pop()
        inside = np.zeros(self.instance.machines, np.bool_)
        inside[machines] = True
        at = np.asarray(self.columns.at)
        there = self._by_size[inside[at[self._by_size]]]
        self._set_part(there if len(there) else self._by_size, machines)

    def _set_part(self, processes: Ints64, machines: Ints64) -> None:
        self.columns = self.columns._replace(lots=row(processes), part=row(machines))

    def _update_best(self) -> None:
        """Store the assignment with the lowest cost if the last call found one.

        It is the current assignment without the later entries of the journal.
        """
        numbers, journal = self.columns.numbers, self.columns.journal
        mark = int(numbers[kernel.MARK])
        if mark >= 0:
            self.best = self.assignment()
            since = np.array(journal[2 * mark : 2 * int(numbers[kernel.WRITTEN])], np.int64).reshape(-1, 2)[::-1]
            self.best[since[:, 0]] = since[:, 1]  # Of several entries for a process, the last one here is the earliest.


#: Sorted values of an exponential distribution. Multiplied by a temperature, they are the thresholds of annealing.
_LEVELS = -np.log((np.arange(kernel.THRESHOLDS) + 0.5) / kernel.THRESHOLDS)
_GUMBEL = np.log(_LEVELS)


def _by_size(instance: Instance) -> Ints64:
    """Return the processes, the smallest first."""
    shares = instance.requirement / np.maximum(1, instance.capacity.sum(axis=0))
    return np.argsort(shares.sum(axis=1), kind="stable")


def _kernel_arrays(instance: Instance, initial: Ints64, words: list[int], journal: int) -> kernel.KernelArrays:
    m, p, s, r = instance.machines, instance.processes, instance.services, instance.resources
    locations, neighborhoods = int(instance.location.max()) + 1, int(instance.neighborhood.max()) + 1
    first, second, target, weight = instance.balances.T
    width = _width(r + len(instance.balances))

    # With the weight 0, load costs nothing, so its free amount does not matter.
    unit = np.maximum(instance.load_weight, 1)
    adds = np.zeros((p + 1, width), np.int64)
    adds[:p, :r] = instance.requirement * instance.load_weight
    adds[:p, r : r + len(target)] = weight * (instance.requirement[:, second] - target * instance.requirement[:, first])
    spare = np.zeros((m, width), np.int64)
    spare[:, :r] = instance.safety * instance.load_weight
    spare[:, r : r + len(target)] = weight * (instance.capacity[:, second] - target * instance.capacity[:, first])
    claims = np.zeros((p + 1, 2, width), np.int64)
    claims[:p, 0, :r] = instance.requirement * unit
    claims[:p, 1, :r] = np.where(instance.transient, 0, claims[:p, 0, :r])
    room = np.zeros((m, width), np.int64)
    room[:, :r] = instance.capacity * unit
    held = np.zeros((m, width), np.int64)
    np.add.at(held, initial, claims[:p, 0])
    np.subtract.at(spare, initial, adds[:p])

    machines = np.zeros((m, 5), np.int64)
    machines[:, kernel.MACHINE_COST] = -np.minimum(spare, 0).sum(axis=1)
    machines[:, kernel.NEIGHBORHOOD] = instance.neighborhood
    machines[:, kernel.LOCATION] = instance.location

    processes = np.zeros((p + 1, 4), np.int64)
    processes[:p, kernel.SERVICE] = instance.service
    processes[:p, kernel.HOME] = initial
    processes[p, kernel.HOME] = -1
    processes[:p, kernel.MOVE_COST] = instance.move_cost * instance.process_move_weight

    size = np.bincount(instance.service, minlength=s)
    needs = instance.dependencies[np.lexsort((instance.dependencies[:, 1], instance.dependencies[:, 0]))]
    needed = instance.dependencies[np.lexsort((instance.dependencies[:, 0], instance.dependencies[:, 1]))]
    linked = np.zeros(s, np.bool_)
    linked[instance.dependencies.reshape(-1)] = True
    services = np.zeros((s, 10), np.int64)
    services[:, kernel.SPREAD] = instance.spread
    several, spreading = size > 1, instance.spread > 1
    for place, which in ((kernel.TAKEN_ROW, several), (kernel.LOCATED_ROW, spreading), (kernel.NEAR_ROW, linked)):
        services[:, place] = np.where(which, np.cumsum(which) - 1, -1)
    numbers_of = np.arange(s)
    services[:, kernel.NEEDS] = np.searchsorted(needs[:, 0], numbers_of, "left")
    services[:, kernel.NEEDS_END] = np.searchsorted(needs[:, 0], numbers_of, "right")
    services[:, kernel.NEEDED] = len(needs) + np.searchsorted(needed[:, 1], numbers_of, "left")
    services[:, kernel.NEEDED_END] = len(needs) + np.searchsorted(needed[:, 1], numbers_of, "right")

    taken = np.zeros((int(several.sum()) or 1, m // 8 + 1), np.uint8)
    of = services[instance.service, kernel.TAKEN_ROW]
    there = of >= 0
    np.bitwise_or.at(taken, (of[there], initial[there] >> 3), (1 << (initial[there] & 7)).astype(np.uint8))
    located = _counted(services[instance.service, kernel.LOCATED_ROW], instance.location[initial], locations)
    near = _counted(services[instance.service, kernel.NEAR_ROW], instance.neighborhood[initial], neighborhoods)
    counted = services[:, kernel.LOCATED_ROW] >= 0
    services[counted, kernel.DISTINCT] = (located[: int(counted.sum())] > 0).sum(axis=1)

    head, before, following = (np.full(length, -1, np.int64) for length in (m, p, p))
    order = np.argsort(initial, kind="stable")
    begins = np.flatnonzero(np.diff(initial[order], prepend=-1))
    ends = np.append(begins[1:], p) - 1
    before[order[1:]] = order[:-1]
    following[order[:-1]] = order[1:]
    before[order[begins]], following[order[ends]] = order[ends], order[begins]
    head[initial[order[begins]]] = order[begins]
    histogram = np.zeros(int(size.max(initial=0)) + 2, np.int64)
    histogram[0] = s
    numbers = np.zeros(kernel.NUMBERS, np.int64)
    for place, value in (
        (kernel.MACHINES, m),
        (kernel.PROCESSES, p),
        (kernel.LOCATIONS, locations),
        (kernel.NEIGHBORHOODS, neighborhoods),
        (kernel.SERVICE_WEIGHT, instance.service_move_weight),
        (kernel.MACHINE_WEIGHT, instance.machine_move_weight),
    ):
        numbers[place] = value
    numbers[kernel.RNG : kernel.RNG + 4] = words
    # On most instances the amounts fit 32 bits, which halves the memory and so uses the processor's cache better.
    most = max(int(np.abs(adds).max()), int(claims.max()))
    narrow = np.int32 if most <= np.iinfo(np.int32).max else np.int64
    return kernel.KernelArrays(
        numbers=row(numbers),
        machines=rows(machines),
        spare=rows(spare),
        room=rows(room - held),
        processes=rows(processes),
        adds=rows(adds.astype(narrow)),
        claims=rows(claims.reshape(-1, width).astype(narrow)),
        services=rows(services),
        distance=rows(instance.distance),
        at=row(initial),
        reach=rows(_reach(instance, initial, room - held, room, claims[:p, 0])),
        taken=rows(taken),
        located=rows(located),
        near=rows(near),
        links=row(np.concatenate([needs[:, 1], needed[:, 0], [0]])),
        histogram=row(histogram),
        lots=row(np.arange(p)),
        part=row(np.arange(m)),
        journal=row(np.zeros(4 * journal, np.int64)),
        head=row(head),
        after=row(following),
        before=row(before),
        some=row(np.zeros(2 * kernel.SAMPLED, np.int64)),
        ways=row(np.zeros(2 * kernel.SAMPLED, np.int64)),
        pair=rows(np.zeros((4, width), np.int64)),
    )


def _width(columns: int) -> int:
    """Return the number of columns with padding, since processors handle 4 or 16 columns at a time faster."""
    return -(-columns // 16) * 16 if columns > 8 else -(-columns // 4) * 4


def _reach(instance: Instance, initial: Ints64, free: Ints64, room: Ints64, claims: Ints64) -> NDArray[np.uint8]:
    """Return P rows of bits: machines on which a process fits. Its initial machine is always included."""
    count = instance.machines
    limits = np.where(np.pad(instance.transient, (0, room.shape[1] - instance.resources)), free, room)
    # Compare ranks instead of amounts: they fit 16 bits, so a processor compares many at a time.
    short = np.int16 if count < np.iinfo(np.int16).max else np.int32
    ranks = np.empty((instance.resources, count), short)
    smaller = np.empty((instance.resources, len(claims)), short)
    for column in range(instance.resources):
        ordered = np.sort(limits[:, column])
        ranks[column] = np.searchsorted(ordered, limits[:, column], "left")
        smaller[column] = np.searchsorted(ordered, claims[:, column], "left")
    found = np.zeros((len(claims), count // 8 + 1), np.uint8)
    for begin in range(0, len(claims), 64):
        block = slice(begin, begin + 64)
        fits = smaller[0, block, None] <= ranks[0]
        one = np.empty_like(fits)
        for column in range(1, instance.resources):
            np.less_equal(smaller[column, block, None], ranks[column], out=one)
            fits &= one
        fits[np.arange(len(fits)), initial[block]] = True
        bits = np.packbits(fits, axis=1, bitorder="little")
        found[block, : bits.shape[1]] = bits
    return found


def _counted(rows_of: Ints64, places: Ints64, width: int) -> NDArray[np.int32]:
    """Return the number of processes per row and place. Rows below 0 are ignored."""
    there = rows_of >= 0
    height = max(1, int(rows_of.max(initial=-1)) + 1)
    counts = np.bincount(rows_of[there] * width + places[there], minlength=height * width)
    return counts.reshape(height, width).astype(np.int32)
