"""Cost and feasibility of single changes, and simulated annealing.

A change is evaluated from the rows of the machines, processes and services that it affects, so the time does not depend
on the size of the instance. All functions are compiled (`compiled.py`), so they use rows of integers instead of
objects.

Resources are measured in cost: a unit of load counts its weight, which avoids multiplications. A balance goal is an
additional column: the free amount of resource r2 minus the target times that of r1 is spare. Each process uses a part
of it, and a negative amount costs.
"""

from typing import NamedTuple

from swarmlab.studies.reproduce.roadef.compiled import Ints, Rows, called, compiled, inlined

# Indexes in `KernelArrays.numbers`.
MACHINES, PROCESSES, LOCATIONS, NEIGHBORHOODS, SERVICE_WEIGHT, MACHINE_WEIGHT = range(6)
#: The current cost; the largest number of moved processes of one service; the lowest cost so far.
COST, TOP, BEST = 6, 7, 8
#: Journal: number of entries, and their number at the lowest cost (-1: no new lowest cost since the journal began).
WRITTEN, MARK = 9, 10
ACCEPTED = 11
#: Whether machines may be overfull; total amount above capacity.
STRAIN, EXCESS = 12, 13
#: Number of changes that led to a feasible assignment.
ALLOWED = 14
#: Number of broken rules (dependencies within a neighborhood, missing locations of a service), and the penalty for
#: each.
BROKEN, FINE = 15, 16
RNG = 17  # four words of state
NUMBERS = 21

# A machine's row in `machines`: its cost, amount above capacity, neighborhood, location, and the penalty for a unit
# above capacity, as a multiple of 1 / (1 << PRICE_BITS).
MACHINE_COST, MACHINE_EXCESS, NEIGHBORHOOD, LOCATION, PRICE = range(5)

# A process's row in `processes`: its service, initial machine, cost of any move, and cost of its current move.
SERVICE, HOME, MOVE_COST, TRAVEL = range(4)

# A service's row. Row numbers in `taken`, `located` and `near` are -1 if nothing needs to be counted. Links are ranges.
SPREAD, DISTINCT, MOVED, TAKEN_ROW, LOCATED_ROW, NEAR_ROW, NEEDS, NEEDS_END, NEEDED, NEEDED_END = range(10)

PRICE_BITS = 4
#: Number of random thresholds per temperature.
THRESHOLDS = 4096
#: Result of a forbidden change.
FORBIDDEN = 2**62
WORD = 0xFFFFFFFF
#: Random draws of a machine, or of a second process, before the next suitable one is used, or none.
DRAWS = 4
PARTNERS = 24
#: Minimum number of processes of similar size to draw from.
MIN_LOTS = 8
#: Limit of the processes of a machine that are tested for a move to another one.
SAMPLED = 32
#: Share of changes, of 256, that try to move a process back to its initial machine.
HOMEWARD = 64


class KernelArrays(NamedTuple):
    """An instance and an assignment as rows of integers. W columns: resources, balance goals, and zeros as padding."""

    numbers: Ints
    #: M x 5.
    machines: Rows
    #: M x W: free amount of a machine without cost. A negative amount is its cost.
    spare: Rows
    #: M x W: free capacity of a machine. A negative amount is above capacity.
    room: Rows
    #: (P + 1) x 4. The last row stands for no process and uses nothing.
    processes: Rows
    #: (P + 1) x W: amount of `spare` that a process uses.
    adds: Rows
    #: 2 (P + 1) x W: amount of `room` that a process uses, in row 2 p; on its initial machine, in row 2 p + 1.
    claims: Rows
    #: S x 10.
    services: Rows
    #: M x M: cost of a move without its weight.
    distance: Rows
    #: Machine of each process.
    at: Ints
    #: P rows of bits: machines on which the process fits, whatever else moves.
    reach: Rows
    #: Rows of bits for services with several processes: machines that run one.
    taken: Rows
    #: Rows for services with a required spread: processes per location.
    located: Rows
    #: Rows for services with dependencies: processes per neighborhood.
    near: Rows
    #: For each service: the services that it requires, and those that require it.
    links: Ints
    #: Number of services by their number of moved processes.
    histogram: Ints
    #: Processes that annealing may move, by size.
    lots: Ints
    #: Machines that it may use.
    part: Ints
    #: Pairs (process, previous machine).
    journal: Ints
    #: Processes per machine as rings: one process of the ring or -1; and the next and previous process of each.
    head: Ints
    after: Ints
    before: Ints
    #: For `redistribute_pair`: processes, costs of their moves, and the rows of `spare` and `room` of two machines.
    some: Ints
    ways: Ints
    pair: Rows


@inlined
def random_word(numbers: Ints) -> int:
    """Return 32 random bits (Marsaglia's xorshift128)."""
    word = numbers[RNG]
    word ^= (word << 11) & WORD
    word ^= word >> 8
    last = numbers[RNG + 3]
    numbers[RNG] = numbers[RNG + 1]
    numbers[RNG + 1] = numbers[RNG + 2]
    numbers[RNG + 2] = last
    last ^= (last >> 19) ^ word
    numbers[RNG + 3] = last
    return last


@inlined
def machine_after(spare: Ints, room: Ints, adds: Ints, less: Ints, claims: Ints, frees: Ints) -> tuple[int, int]:
    """Return the cost and the amount above capacity of a machine after one process was added and one removed."""
    cost = excess = 0
    # No branches: the processor could not predict them.
    for column in range(len(spare)):
        over = adds[column] - less[column] - spare[column]
        cost += over if over > 0 else 0
        above = claims[column] - frees[column] - room[column]
        excess += above if above > 0 else 0
    return cost, excess


@inlined
def machine_after_exchange(c: KernelArrays, machine: int, out: int, into: int) -> tuple[int, int]:
    """Return `machine_after` if process `out` leaves the machine and `into` is added. Either may be `no_process`."""
    # On its initial machine, a process always counts for transient resources.
    gone = 2 * out + (1 if c.processes[out][HOME] == machine else 0)
    come = 2 * into + (1 if c.processes[into][HOME] == machine else 0)
    return machine_after(c.spare[machine], c.room[machine], c.adds[into], c.adds[out], c.claims[come], c.claims[gone])


@inlined
def move_cost(c: KernelArrays, process: int, machine: int) -> int:
    """Return the cost of running a process on this machine, without the cost of moved services."""
    home = c.processes[process][HOME]
    if home == machine:
        return 0
    return c.processes[process][MOVE_COST] + c.distance[home][machine] * c.numbers[MACHINE_WEIGHT]


@inlined
def count_moved(c: KernelArrays, service: int, change: int) -> None:
    """Change the number of moved processes of a service by 1 or -1."""
    numbers, histogram = c.numbers, c.histogram
    before = c.services[service][MOVED]
    after = before + change
    c.services[service][MOVED] = after
    histogram[before] -= 1
    histogram[after] += 1
    if after > numbers[TOP]:
        numbers[TOP] = after
    while numbers[TOP] > 0 and histogram[numbers[TOP]] == 0:
        numbers[TOP] -= 1


@inlined
def moved_change(c: KernelArrays, process: int, machine: int) -> int:
    """Return the change of the number of moved processes if this process goes to the machine: 1, 0 or -1."""
    home = c.processes[process][HOME]
    return (1 if machine != home else 0) - (1 if c.at[process] != home else 0)


@inlined
def bit(row: Ints, place: int) -> int:
    """Return one bit of a row."""
    return (row[place >> 3] >> (place & 7)) & 1


@inlined
def is_taken(c: KernelArrays, service: int, machine: int) -> bool:
    """Return whether a machine runs a process of the service. Always False for services with one process."""
    row = c.services[service][TAKEN_ROW]
    return row >= 0 and bit(c.taken[row], machine) != 0


@inlined
def set_taken(c: KernelArrays, service: int, machine: int, present: int) -> None:
    """Store whether a machine runs a process of the service."""
    row = c.services[service][TAKEN_ROW]
    if row >= 0:
        mask = 1 << (machine & 7)
        byte = c.taken[row][machine >> 3] & (255 - mask)
        c.taken[row][machine >> 3] = byte | (mask * present)


@inlined
def spread_change(c: KernelArrays, service: int, left: int, reached: int) -> int:
    """Return the change of missing locations if a process of the service goes from one location to another."""
    row = c.services[service][LOCATED_ROW]
    if row < 0 or left == reached:
        return 0
    before = after = c.services[service][DISTINCT] - c.services[service][SPREAD]
    if c.located[row][left] == 1:
        after -= 1
    if c.located[row][reached] == 0:
        after += 1
    return min(before, 0) - min(after, 0)


@called
def near_change(c: KernelArrays, service: int, left: int, reached: int) -> int:
    """Return the change of broken dependencies if a process of the service goes to another neighborhood.

    A dependency is broken in each neighborhood that has the service but not the required one.
    """
    row = c.services[service][NEAR_ROW]
    if row < 0 or left == reached:
        return 0
    broken = 0
    leaves, enters = c.near[row][left] == 1, c.near[row][reached] == 0
    if leaves or enters:
        for link in range(c.services[service][NEEDS], c.services[service][NEEDS_END]):
            other = c.services[c.links[link]][NEAR_ROW]
            broken += 1 if enters and c.near[other][reached] == 0 else 0
            broken -= 1 if leaves and c.near[other][left] == 0 else 0
        for link in range(c.services[service][NEEDED], c.services[service][NEEDED_END]):
            other = c.services[c.links[link]][NEAR_ROW]
            broken += 1 if leaves and c.near[other][left] > 0 else 0
            broken -= 1 if enters and c.near[other][reached] > 0 else 0
    return broken


@called
def broken_change(c: KernelArrays, service: int, here: int, there: int) -> int:
    """Return the change of broken rules if a process of the service goes to another machine."""
    left, reached = c.machines[here], c.machines[there]
    lacking = spread_change(c, service, left[LOCATION], reached[LOCATION])
    return lacking + near_change(c, service, left[NEIGHBORHOOD], reached[NEIGHBORHOOD])


@inlined
def near_move(c: KernelArrays, service: int, left: int, reached: int) -> None:
    """Move one process of the service to another neighborhood in the counts."""
    row = c.services[service][NEAR_ROW]
    if row >= 0:
        c.near[row][left] -= 1
        c.near[row][reached] += 1


@called
def broken_by_two(c: KernelArrays, first: int, second: int, here: int, there: int, beyond: int) -> int:
    """Return the change of broken rules if `first` goes from `here` to `there`, and `second` on to `beyond`."""
    if first == second:
        return broken_change(c, first, here, beyond)
    broken = broken_change(c, first, here, there)
    # Evaluate the second one after the first has moved, since their services may depend on each other.
    near_move(c, first, c.machines[here][NEIGHBORHOOD], c.machines[there][NEIGHBORHOOD])
    broken += broken_change(c, second, there, beyond)
    near_move(c, first, c.machines[there][NEIGHBORHOOD], c.machines[here][NEIGHBORHOOD])
    return broken


@called
def relocate(c: KernelArrays, process: int, there: int) -> None:
    """Move a process to a machine and update all counts, except for the costs of machines and the total cost."""
    here = c.at[process]
    service, home = c.processes[process][SERVICE], c.processes[process][HOME]
    if c.numbers[STRAIN] != 0:
        c.numbers[BROKEN] += broken_change(c, service, here, there)
    change = moved_change(c, process, there)
    if change != 0:
        count_moved(c, service, change)
    set_taken(c, service, here, 0)
    set_taken(c, service, there, 1)
    near_move(c, service, c.machines[here][NEIGHBORHOOD], c.machines[there][NEIGHBORHOOD])
    row = c.services[service][LOCATED_ROW]
    if row >= 0:
        old, new = c.machines[here][LOCATION], c.machines[there][LOCATION]
        c.located[row][old] -= 1
        if c.located[row][old] == 0:
            c.services[service][DISTINCT] -= 1
        if c.located[row][new] == 0:
            c.services[service][DISTINCT] += 1
        c.located[row][new] += 1
    adds = c.adds[process]
    left, reached = c.spare[here], c.spare[there]
    for column in range(len(adds)):
        left[column] += adds[column]
        reached[column] -= adds[column]
    frees, claims = (
        c.claims[2 * process + (1 if here == home else 0)],
        c.claims[2 * process + (1 if there == home else 0)],
    )
    left, reached = c.room[here], c.room[there]
    for column in range(len(adds)):
        left[column] += frees[column]
        reached[column] -= claims[column]
    c.processes[process][TRAVEL] = move_cost(c, process, there)
    c.at[process] = there
    last, following = c.before[process], c.after[process]
    c.after[last] = following
    c.before[following] = last
    if c.head[here] == process:
        c.head[here] = following if following != process else -1
    following = c.head[there]
    if following < 0:
        last = following = process
    else:
        last = c.before[following]
    c.before[process] = last
    c.after[process] = following
    c.after[last] = process
    c.before[following] = process
    c.head[there] = process


@inlined
def record_move(c: KernelArrays, process: int, machine: int) -> None:
    """Add an entry to the journal: the process leaves the machine."""
    written = c.numbers[WRITTEN]
    c.journal[2 * written] = process
    c.journal[2 * written + 1] = machine
    c.numbers[WRITTEN] = written + 1


@inlined
def set_machine_cost(c: KernelArrays, machine: int, cost: int, excess: int) -> None:
    """Store the new cost and the amount above capacity of a machine."""
    row = c.machines[machine]
    c.numbers[COST] += cost - row[MACHINE_COST]
    c.numbers[EXCESS] += excess - row[MACHINE_EXCESS]
    row[MACHINE_COST] = cost
    row[MACHINE_EXCESS] = excess


@inlined
def finish(c: KernelArrays, moves: int) -> None:
    """Complete a change: add the cost of its moves, and update the lowest cost."""
    numbers = c.numbers
    numbers[COST] += moves
    numbers[ACCEPTED] += 1
    if numbers[EXCESS] == 0 and numbers[BROKEN] == 0:
        numbers[ALLOWED] += 1
        if numbers[COST] < numbers[BEST]:
            numbers[BEST] = numbers[COST]
            numbers[MARK] = numbers[WRITTEN]


@inlined
def service_change(c: KernelArrays, first: int, by: int, second: int, also: int) -> int:
    """Return the cost if the numbers of moved processes of two services change. Does not change them."""
    if by == 0 and also == 0:
        return 0
    top = c.numbers[TOP]
    count_moved(c, first, by)
    count_moved(c, second, also)
    cost = (c.numbers[TOP] - top) * c.numbers[SERVICE_WEIGHT]
    count_moved(c, second, -also)
    count_moved(c, first, -by)
    return cost


@inlined
def shift(c: KernelArrays, process: int, there: int, limit: int) -> int:
    """Move a process if the cost, including penalties, is at most `limit`. Return the cost, or FORBIDDEN."""
    numbers, machines = c.numbers, c.machines
    here = c.at[process]
    service = c.processes[process][SERVICE]
    if here == there or bit(c.reach[process], there) == 0 or is_taken(c, service, there):
        return FORBIDDEN
    no_process, strain = numbers[PROCESSES], numbers[STRAIN]
    cost_there, more_there = machine_after_exchange(c, there, no_process, process)
    if more_there > 0 and strain == 0:
        return FORBIDDEN
    moves = -c.processes[process][TRAVEL]
    change = moves + cost_there - machines[there][MACHINE_COST] - machines[here][MACHINE_COST]
    price, price_there = machines[here][PRICE], machines[there][PRICE]
    strain_there = price_there * (more_there - machines[there][MACHINE_EXCESS])
    change += (strain_there - price * machines[here][MACHINE_EXCESS]) >> PRICE_BITS
    # The remaining costs are not negative, except that TOP may decrease by 1. So the change can be rejected early.
    if change > limit + numbers[SERVICE_WEIGHT]:
        return FORBIDDEN
    cost_here, more_here = machine_after_exchange(c, here, process, no_process)
    change += cost_here + ((price * more_here) >> PRICE_BITS)
    if change > limit + numbers[SERVICE_WEIGHT]:
        return FORBIDDEN
    way = move_cost(c, process, there)
    by = moved_change(c, process, there)
    if by != 0:
        top = numbers[TOP]
        count_moved(c, service, by)
        way += (numbers[TOP] - top) * numbers[SERVICE_WEIGHT]
        count_moved(c, service, -by)
    change += way
    if change > limit:
        return FORBIDDEN
    broken = broken_change(c, service, here, there)
    change += broken * numbers[FINE]
    if (broken > 0 and strain == 0) or change > limit:
        return FORBIDDEN
    record_move(c, process, here)
    relocate(c, process, there)
    set_machine_cost(c, here, cost_here, more_here)
    set_machine_cost(c, there, cost_there, more_there)
    finish(c, moves + way)
    return change


@inlined
def swap(c: KernelArrays, one: int, two: int, limit: int) -> int:
    """Exchange two processes under the conditions of `shift`. Return the cost, or FORBIDDEN."""
    numbers, machines = c.numbers, c.machines
    here, there = c.at[one], c.at[two]
    if here == there or bit(c.reach[one], there) == 0 or bit(c.reach[two], here) == 0:
        return FORBIDDEN
    first, second = c.processes[one][SERVICE], c.processes[two][SERVICE]
    if first != second and (is_taken(c, first, there) or is_taken(c, second, here)):
        return FORBIDDEN
    strain = numbers[STRAIN]
    moves = -c.processes[one][TRAVEL] - c.processes[two][TRAVEL]
    change = moves - machines[there][MACHINE_COST] - machines[here][MACHINE_COST]
    price, price_there = machines[here][PRICE], machines[there][PRICE]
    change -= (price_there * machines[there][MACHINE_EXCESS] + price * machines[here][MACHINE_EXCESS]) >> PRICE_BITS
    cost_there, more_there = machine_after_exchange(c, there, two, one)
    if more_there > 0 and strain == 0:
        return FORBIDDEN
    change += cost_there + ((price_there * more_there) >> PRICE_BITS)
    if change > limit + 2 * numbers[SERVICE_WEIGHT]:
        return FORBIDDEN
    cost_here, more_here = machine_after_exchange(c, here, one, two)
    if more_here > 0 and strain == 0:
        return FORBIDDEN
    change += cost_here + ((price * more_here) >> PRICE_BITS)
    if change > limit + 2 * numbers[SERVICE_WEIGHT]:
        return FORBIDDEN
    way = move_cost(c, one, there) + move_cost(c, two, here)
    way += service_change(c, first, moved_change(c, one, there), second, moved_change(c, two, here))
    change += way
    if change > limit:
        return FORBIDDEN
    broken = broken_by_two(c, first, second, here, there, here)
    change += broken * numbers[FINE]
    if (broken > 0 and strain == 0) or change > limit:
        return FORBIDDEN
    record_move(c, one, here)
    record_move(c, two, there)
    relocate(c, one, there)
    relocate(c, two, here)
    set_taken(c, first, there, 1)
    set_taken(c, second, here, 1)
    set_machine_cost(c, here, cost_here, more_here)
    set_machine_cost(c, there, cost_there, more_there)
    finish(c, moves + way)
    return change


@inlined
def displace(c: KernelArrays, one: int, two: int, beyond: int, limit: int) -> int:
    """Move a process to the machine of another one, and that to a third machine, under the conditions of `shift`."""
    numbers, machines, no_process = c.numbers, c.machines, c.numbers[PROCESSES]
    here, there = c.at[one], c.at[two]
    if here == there or beyond in (here, there):
        return FORBIDDEN
    if bit(c.reach[one], there) == 0 or bit(c.reach[two], beyond) == 0:
        return FORBIDDEN
    first, second = c.processes[one][SERVICE], c.processes[two][SERVICE]
    if is_taken(c, second, beyond) or (first != second and is_taken(c, first, there)):
        return FORBIDDEN
    strain = numbers[STRAIN]
    moves = -c.processes[one][TRAVEL] - c.processes[two][TRAVEL]
    price, price_there, price_beyond = machines[here][PRICE], machines[there][PRICE], machines[beyond][PRICE]
    change = moves - machines[here][MACHINE_COST] - machines[there][MACHINE_COST] - machines[beyond][MACHINE_COST]
    strained = price * machines[here][MACHINE_EXCESS] + price_there * machines[there][MACHINE_EXCESS]
    change -= (strained + price_beyond * machines[beyond][MACHINE_EXCESS]) >> PRICE_BITS
    cost_there, more_there = machine_after_exchange(c, there, two, one)
    if more_there > 0 and strain == 0:
        return FORBIDDEN
    change += cost_there + ((price_there * more_there) >> PRICE_BITS)
    if change > limit + 2 * numbers[SERVICE_WEIGHT]:
        return FORBIDDEN
    cost_beyond, more_beyond = machine_after_exchange(c, beyond, no_process, two)
    if more_beyond > 0 and strain == 0:
        return FORBIDDEN
    change += cost_beyond + ((price_beyond * more_beyond) >> PRICE_BITS)
    if change > limit + 2 * numbers[SERVICE_WEIGHT]:
        return FORBIDDEN
    cost_here, more_here = machine_after_exchange(c, here, one, no_process)
    change += cost_here + ((price * more_here) >> PRICE_BITS)
    way = move_cost(c, one, there) + move_cost(c, two, beyond)
    way += service_change(c, first, moved_change(c, one, there), second, moved_change(c, two, beyond))
    change += way
    if change > limit:
        return FORBIDDEN
    broken = broken_by_two(c, first, second, here, there, beyond)
    change += broken * numbers[FINE]
    if (broken > 0 and strain == 0) or change > limit:
        return FORBIDDEN
    record_move(c, two, there)
    record_move(c, one, here)
    relocate(c, two, beyond)
    relocate(c, one, there)
    set_machine_cost(c, here, cost_here, more_here)
    set_machine_cost(c, there, cost_there, more_there)
    set_machine_cost(c, beyond, cost_beyond, more_beyond)
    finish(c, moves + way)
    return change


@inlined
def random_machine_for(c: KernelArrays, process: int) -> int:
    """Return a random machine on which the process may fit, perhaps its current one.

    Its initial machine is drawn often. There it still uses transient resources, so other processes hardly fit into its
    place. That makes the initial machine the most promising one, which uniform draws would rarely find.
    """
    home = c.processes[process][HOME]
    if home != c.at[process] and random_word(c.numbers) & 255 < HOMEWARD:
        return home
    row, count = c.reach[process], len(c.part)
    place = 0
    for _ in range(DRAWS):
        place = (random_word(c.numbers) * count) >> 32
        if bit(row, c.part[place]) != 0:
            return c.part[place]
    for _ in range(count):
        place = place + 1 if place + 1 < count else 0
        if bit(row, c.part[place]) != 0:
            return c.part[place]
    return c.at[process]


@inlined
def random_process_on(c: KernelArrays, machine: int) -> int:
    """Return a random process of the machine, or no process."""
    process = c.head[machine]
    if process < 0:
        return c.numbers[PROCESSES]
    # Start from the last result and go a few steps, so that over time each process is drawn.
    for _ in range(1 + (random_word(c.numbers) & 7)):
        process = c.after[process]
    c.head[machine] = process
    return process


@inlined
def random_exchange_partner(c: KernelArrays, process: int, lot: int, reach: int) -> int:
    """Return a random process for an exchange of machines, or no process if none was found.

    If the given process is not on its initial machine, the result is often a process of that machine, for the reason
    given in `random_machine_for`.

    Args:
        c: Only the random generator changes.
        process: The given process.
        lot: Its index in `lots`.
        reach: Number of processes of similar size to draw from.
    """
    numbers, lots, at = c.numbers, c.lots, c.at
    here, row, count = at[process], c.reach[process], len(lots)
    home = c.processes[process][HOME]
    if home != here and random_word(numbers) & 255 < HOMEWARD:
        return random_process_on(c, home)
    first = lot - (reach >> 1)
    first = 0 if first < 0 else first
    first = count - reach if first > count - reach else first
    for _ in range(PARTNERS):
        other = lots[first + ((random_word(numbers) * reach) >> 32)]
        if at[other] != here and bit(row, at[other]) != 0 and bit(c.reach[other], here) != 0:
            return other
    return numbers[PROCESSES]


@inlined
def collect_movable(c: KernelArrays, here: int, there: int, found: int) -> int:
    """Append the processes that may go from one machine to the other to `some`, after the first `found`.

    Return the new number. For a machine with very many processes, each call tests another part of them.
    """
    left, reached = c.machines[here][LOCATION], c.machines[there][LOCATION]
    process = first = c.head[here]
    if first < 0:
        return found
    for _ in range(SAMPLED):
        service = c.processes[process][SERVICE]
        fits = bit(c.reach[process], there) != 0 and not is_taken(c, service, there)
        if fits and spread_change(c, service, left, reached) <= 0:
            c.some[found] = process
            found += 1
        process = c.after[process]
        if process == first:
            break
    c.head[here] = process
    return found


@inlined
def near_allows(c: KernelArrays, here: int, there: int, count: int, chosen: int) -> bool:
    """Return whether the dependencies allow the `chosen` processes in `some` to change machines together."""
    one, two = c.machines[here][NEIGHBORHOOD], c.machines[there][NEIGHBORHOOD]
    if one == two:
        return True
    broken = 0
    for back in range(2):
        for place in range(count):
            if (chosen >> place) & 1 != 0:
                process = c.some[place]
                service = c.processes[process][SERVICE]
                left, reached = (one, two) if c.at[process] == here else (two, one)
                if back == 0:
                    broken += near_change(c, service, left, reached)
                    near_move(c, service, left, reached)
                else:
                    near_move(c, service, reached, left)
    return broken <= 0


@inlined
def redistribute_pair(c: KernelArrays, here: int, there: int, most: int, noise: Ints) -> int:
    """Choose a random distribution of processes over two machines; cheaper ones are more likely.

    Return the cost with penalties, or FORBIDDEN.

    Args:
        c: Changed in place.
        here: One machine.
        there: The other one.
        most: Limit of the processes that may change places. All 1 << most distributions are evaluated.
        noise: THRESHOLDS values of a Gumbel distribution for the temperature. The lowest sum of cost and noise wins.
    """
    numbers, some = c.numbers, c.some
    count = collect_movable(c, there, here, collect_movable(c, here, there, 0))
    if count == 0:
        return FORBIDDEN
    if count > most:
        for place in range(most):
            other = place + ((random_word(numbers) * (count - place)) >> 32)
            some[place], some[other] = some[other], some[place]
        count = most
    spare, free, room, space = c.pair[0], c.pair[1], c.pair[2], c.pair[3]
    for column in range(len(spare)):
        spare[column] = c.spare[here][column]
        free[column] = c.spare[there][column]
        room[column] = c.room[here][column]
        space[column] = c.room[there][column]
    for place in range(count):
        process = some[place]
        other = there if c.at[process] == here else here
        c.ways[place] = move_cost(c, process, other) - c.processes[process][TRAVEL]
    strict = numbers[STRAIN] == 0
    price, price_there = c.machines[here][PRICE], c.machines[there][PRICE]
    before = c.machines[here][MACHINE_COST] + c.machines[there][MACHINE_COST]
    before += (price * c.machines[here][MACHINE_EXCESS] + price_there * c.machines[there][MACHINE_EXCESS]) >> PRICE_BITS
    least = noise[random_word(numbers) >> 20]
    chosen = arrangement = moves = 0
    change = cost_here = cost_there = more_here = more_there = 0
    for step in range(1, 1 << count):
        # The next arrangement differs in one process: that of the lowest set bit (Gray code).
        place = 0
        while (step >> place) & 1 == 0:
            place += 1
        process = some[place]
        arrangement ^= 1 << place
        # Whether the process goes from `here` to `there` in this step.
        away = 1 if (c.at[process] == here) == ((arrangement >> place) & 1 == 1) else 0
        moves += c.ways[place] if (arrangement >> place) & 1 == 1 else -c.ways[place]
        sign = 2 * away - 1
        home = c.processes[process][HOME]
        adds = c.adds[process]
        claims = c.claims[2 * process + (1 if home == here else 0)]
        frees = c.claims[2 * process + (1 if home == there else 0)]
        cost = other_cost = excess = other_excess = 0
        for column in range(len(spare)):
            spare[column] += sign * adds[column]
            free[column] -= sign * adds[column]
            room[column] += sign * claims[column]
            space[column] -= sign * frees[column]
            cost -= min(spare[column], 0)
            other_cost -= min(free[column], 0)
            excess -= min(room[column], 0)
            other_excess -= min(space[column], 0)
        if strict and excess + other_excess > 0:
            continue
        now = cost + other_cost + moves - before + ((price * excess + price_there * other_excess) >> PRICE_BITS)
        key = now + noise[random_word(numbers) >> 20]
        if key < least:
            least, chosen, change = key, arrangement, now
            cost_here, cost_there, more_here, more_there = cost, other_cost, excess, other_excess
    if chosen == 0 or not near_allows(c, here, there, count, chosen):
        return FORBIDDEN
    top = numbers[TOP]
    moves = 0
    for place in range(count):
        if (chosen >> place) & 1 != 0:
            process = some[place]
            moves += c.ways[place]
            record_move(c, process, c.at[process])
            relocate(c, process, there if c.at[process] == here else here)
    set_machine_cost(c, here, cost_here, more_here)
    set_machine_cost(c, there, cost_there, more_there)
    finish(c, moves + (numbers[TOP] - top) * numbers[SERVICE_WEIGHT])
    return change


@compiled
def settle_pairs(c: KernelArrays, noise: Ints, rounds: int, most: int) -> None:
    """Run `redistribute_pair` for `rounds` random pairs of machines."""
    numbers, lots = c.numbers, c.lots
    numbers[WRITTEN] = 0
    numbers[MARK] = -1
    count = len(lots)
    for _ in range(rounds):
        process = lots[(random_word(numbers) * count) >> 32]
        there = random_machine_for(c, process)
        here = c.at[process]
        if here != there:
            redistribute_pair(c, here, there, most, noise)


@compiled
def anneal(c: KernelArrays, thresholds: Ints, rounds: int, swaps: int, chains: int) -> None:
    """Try `rounds` random changes. Accept each one that increases the cost by at most a random threshold.

    Args:
        c: Changed in place. The journal is cleared; it has space for two entries per round.
        thresholds: THRESHOLDS values for one temperature.
        rounds: Number of changes.
        swaps: Share of exchanges of two processes, of 256.
        chains: Share of moves that displace another process, of 256. All others are simple moves.
    """
    numbers, lots = c.numbers, c.lots
    numbers[WRITTEN] = 0
    numbers[MARK] = -1
    count = len(lots)
    for _ in range(rounds):
        word = random_word(numbers)
        limit = thresholds[word >> 20]
        lot = (random_word(numbers) * count) >> 32
        process = lots[lot]
        if word & 255 < swaps:
            # Exchange with a process of similar size: from all, a half, a quarter, down to a 128th of the processes.
            other = random_exchange_partner(c, process, lot, max(count >> ((word >> 8) & 7), min(count, MIN_LOTS)))
            if other < numbers[PROCESSES]:
                swap(c, process, other, limit)
        elif word & 255 < swaps + chains:
            other = random_process_on(c, random_machine_for(c, process))
            if other < numbers[PROCESSES]:
                displace(c, process, other, random_machine_for(c, other), limit)
        else:
            shift(c, process, random_machine_for(c, process), limit)


@compiled
def load_assignment(c: KernelArrays, assignment: Ints) -> None:
    """Move every process whose machine differs in another assignment."""
    for process in range(c.numbers[PROCESSES]):
        if c.at[process] != assignment[process]:
            relocate(c, process, assignment[process])
    # If processes of one service changed places, the last one has cleared the bit of another. So set all bits again.
    for process in range(c.numbers[PROCESSES]):
        set_taken(c, c.processes[process][SERVICE], c.at[process], 1)
