"""Node profile: when each node has room for tasks, and the times for which it is reserved.

**The problem.** Backfilling as in Slurm reserves nodes for hundreds of jobs in a turn, so a search may take only a few
operations on arrays.

**The idea.** A reservation holds whole nodes. So the room of a node only grows, in steps at the ends of its running
jobs, and the reservations cut its time into gaps. A step and a gap of one node give an interval in which some tasks can
start. A job can start at the first time that lies in intervals for all its tasks.
"""

from typing import NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Flags, Ints
from swarmlab.plugin.jobs import TaskDemand, Units

#: End of the last gap of a node.
FOREVER = 2**63 - 1


def count_room(free: Ints, units: Units, most: int) -> Ints:
    """Return how many tasks fit into each column of `free`, which has a row for each resource; at most `most`."""
    room = np.full(free.shape[1], most)
    for resource, need in enumerate(units):
        if need:
            np.minimum(room, free[resource] // need, out=room)
    return np.maximum(room, 0, out=room)


class RoomSteps(NamedTuple):
    """The times at which nodes get room for more tasks of one size, sorted by node."""

    times: Ints
    tasks: Ints
    #: For each node, the place of its first step, and the number of its steps.
    first: Ints
    counts: Ints


class NodeProfile:
    """Free units of each node from now on, if no further job starts.

    Args:
        now: Time of `free`.
        free: A row for each resource, a column for each node.
        held: Rows of a node and the units that a running job holds there.
        ends: The expected end of each of these rows.
    """

    def __init__(self, now: int, free: Ints, held: Ints, ends: Ints) -> None:
        size = free.shape[1]
        nodes, times = np.concatenate((np.arange(size), held[:, 0])), np.concatenate((np.full(size, now), ends))
        order = np.lexsort((times, nodes))
        self._nodes, self._times = nodes[order], times[order]
        #: Place of the first level of each node.
        self._first = (order < size).nonzero()[0]
        sums = np.concatenate((free, held[:, 1:].T), axis=1).take(order, axis=1).cumsum(axis=1)
        self._levels = sums - (sums.take(self._first, axis=1) - free).take(self._nodes, axis=1)
        self._steps: dict[tuple[Units, int], RoomSteps] = {}
        self._first_room: dict[Units, Ints] = {}

    def first_room(self, units: Units) -> Ints:
        """Return when each node has room for one task; `FOREVER` if it never has."""
        if units not in self._first_room:
            times = self._times
            for resource, need in enumerate(units):
                if need:
                    times = np.where(self._levels[resource] >= need, times, FOREVER)
            self._first_room[units] = np.minimum.reduceat(times, self._first)
        return self._first_room[units]

    def steps(self, units: Units, most: int) -> RoomSteps:
        """Return the steps up to `most` tasks on a node."""
        if (units, most) not in self._steps:
            room = count_room(self._levels, units, most)
            added = room.copy()
            added[1:] -= room[:-1]
            added[self._first] = room[self._first]
            rows = added.nonzero()[0]
            counts = np.bincount(self._nodes[rows], minlength=len(self._first))
            self._steps[units, most] = RoomSteps(self._times[rows], added[rows], counts.cumsum() - counts, counts)
        return self._steps[units, most]


class NodeBooking(NamedTuple):
    """Nodes that are held for a job."""

    begin: int
    end: int
    nodes: Ints


class NodeReservations:
    """The reservations of one turn, on `size` nodes."""

    def __init__(self, now: int, size: int) -> None:
        self._now, self._size = now, size
        self.bookings: dict[str, NodeBooking] = {}
        #: The gaps. The first ones are those of all nodes that begin now; they may be empty.
        self._nodes, self._begins, self._ends = np.arange(size), np.full(size, now), np.full(size, FOREVER)

    def open_until(self, end: int) -> Flags:
        """Return the nodes that are not reserved before this time."""
        return self._ends[: self._size] >= end

    def without(self, job: str) -> "NodeReservations":
        """Return the reservations of all other jobs."""
        if job not in self.bookings:
            return self
        rest = NodeReservations(self._now, self._size)
        rest.bookings = {name: booking for name, booking in self.bookings.items() if name != job}
        begin, end, nodes = self.bookings[job]
        is_own = np.isin(self._nodes, nodes)
        # Each of its nodes has a gap that ends at its beginning, and a later one that begins at its end.
        before, after = ((is_own & side).nonzero()[0] for side in (self._ends == begin, self._begins == end))
        ends = self._ends.copy()
        ends[before[self._nodes[before].argsort()]] = ends[after[self._nodes[after].argsort()]]
        rest._nodes, rest._begins, rest._ends = (np.delete(one, after) for one in (self._nodes, self._begins, ends))
        return rest

    def find(
        self, demand: TaskDemand, duration: int, profile: NodeProfile, allowed: Flags, order: Ints | None
    ) -> tuple[int, Ints] | None:
        """Return the earliest start of a job, and its gaps; None if there is none.

        Of the nodes that are possible then, it takes the first ones in `order`, by default in that of the table.
        """
        if demand.most == 1:
            first = np.where(allowed, profile.first_room(demand.units), FOREVER)[self._nodes]
            first, last = np.maximum(first, self._begins), self._ends - duration
            gaps = rows = (first <= last).nonzero()[0]
            tasks = None
        else:
            steps = profile.steps(demand.units, demand.most)
            counts = (steps.counts * allowed)[self._nodes]
            gaps = np.arange(len(counts)).repeat(counts)
            places = np.arange(len(gaps)) + (steps.first[self._nodes] - counts.cumsum() + counts)[gaps]
            first, last = np.maximum(steps.times[places], self._begins[gaps]), self._ends[gaps] - duration
            rows = (first <= last).nonzero()[0]
            gaps, tasks = gaps[rows], steps.tasks[places[rows]]
        first, last = first[rows], last[rows]
        start = _first_overlap(first, last, tasks, demand.count)
        if start is None:
            return None
        rows = ((first <= start) & (last >= start)).nonzero()[0]
        gaps = gaps[rows]
        if tasks is None and len(gaps) == demand.count:
            return start, gaps
        nodes, gap_of = self._nodes[gaps], np.empty(self._size, np.int64)
        gap_of[nodes] = gaps
        room = np.bincount(nodes, None if tasks is None else tasks[rows], self._size)
        nodes = room.nonzero()[0] if order is None else order[room[order] > 0]
        return start, gap_of[nodes[: room[nodes].cumsum().searchsorted(demand.count) + 1]]

    def add(self, job: str, gaps: Ints, begin: int, end: int) -> None:
        """Hold the nodes of these gaps for this time, as far as it lies in all of them."""
        begin = max(begin, *self._begins[gaps].tolist())
        nodes = self._nodes[gaps]
        self.bookings[job] = NodeBooking(begin, end, nodes)
        self._nodes = np.concatenate((self._nodes, nodes))
        self._begins = np.concatenate((self._begins, [end] * len(gaps)))
        self._ends = np.concatenate((self._ends, self._ends[gaps]))
        self._ends[gaps] = begin


def _first_overlap(first: Ints, last: Ints, tasks: Ints | None, count: int) -> int | None:
    """Return the first time in closed intervals for `count` tasks. `tasks`: those of each interval; None: one."""
    if not len(first):
        return None
    if count == 1:
        return first.item(first.argmin())
    if tasks is None:
        times = np.sort(first)
        room = np.arange(1, len(times) + 1) - np.sort(last).searchsorted(times)
    else:
        times = np.concatenate((first, last))
        order = times.argsort(kind="stable")
        times, room = times[order], np.concatenate((tasks, -tasks))[order].cumsum()
    place = (room >= count).argmax()
    return times.item(place) if room.item(place) >= count else None
