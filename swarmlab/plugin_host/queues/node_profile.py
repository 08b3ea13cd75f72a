"""Node profile: when each node has free capacity for tasks, and the times for which it is reserved.

**The problem.** Backfilling as in Slurm reserves nodes for hundreds of jobs in a turn, so each search may take only a
few array operations.

**The idea.** A reservation takes whole nodes. So a node's free capacity (its *level*) only grows, in *steps* at the
ends of its running jobs, and the reservations cut its timeline into unreserved *gaps*. A step and a gap of one node
give an interval in which some tasks can start. A job can start at the earliest time that lies in enough intervals for
all its tasks.
"""

import itertools
from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Flags, Ints
from swarmlab.plugin_host.queues.job_placer import NodeUnits, TaskDemand

#: A time that is never reached. It is the end of each node's last unreserved interval.
FOREVER = 2**63 - 1
#: Maximum number of task sizes for which `NodeProfile.first_room` is cached.
_MAX_SIZES = 512


def count_room(free: Ints, units: NodeUnits, most: int) -> Ints:
    """Return how many tasks fit into each column of `free`, which has a row for each resource; at most `most`."""
    if most == 1:
        fits = free[0] >= (units[0] or -FOREVER)
        for resource in range(1, len(units)):
            if units[resource]:
                fits &= free[resource] >= units[resource]
        return np.asarray(fits, np.int64)
    room = np.full(free.shape[1], most)
    for resource, need in enumerate(units):
        if need:
            np.minimum(room, free[resource] // need, out=room)
    np.maximum(room, 0, out=room)
    return room


class RoomSteps(NamedTuple):
    """The steps at which nodes gain capacity for tasks of one size, sorted by node: `tasks` more at `times`."""

    times: Ints
    tasks: Ints
    #: For each node, the index of its first step in `times` and `tasks`, and its number of steps.
    first: Ints
    counts: Ints


class NodeLevels:
    """Free resources of each node over time, assuming that no further job starts. The time 0 stands for now.

    Args:
        free: Resources that are free now, with a row for each resource and a column for each node.
        nodes: The node of each release, which is the end of one job on one node.
        ends: The time of each release.
        units: The resources that become free, with a row for each resource and a column for each release.
    """

    def __init__(self, free: Ints, nodes: Ints, ends: Ints, units: Ints) -> None:
        size = free.shape[1]
        nodes, times = np.concatenate((np.arange(size), nodes)), np.concatenate((np.zeros(size, np.int64), ends))
        order = np.lexsort((times, nodes))
        self._nodes, self._times = nodes[order], times[order]
        #: For each node, the index of its first column in `_levels`.
        self._first = (order < size).nonzero()[0]
        sums = np.concatenate((free, units), axis=1).take(order, axis=1).cumsum(axis=1)
        self._levels = np.maximum(sums - (sums.take(self._first, axis=1) - free).take(self._nodes, axis=1), 0)
        self._steps: dict[tuple[NodeUnits, int], RoomSteps] = {}

    def first_room(self, sizes: Ints) -> Ints:
        """Return the earliest time at which each node fits a task of each size (row); `FOREVER` if it never does."""
        levels = self._levels
        fits = (levels[0] >= sizes[:, :1]) & (levels[1] >= sizes[:, 1:2]) & (levels[2] >= sizes[:, 2:3])
        if len(levels) > 3:
            fits &= levels[3] >= sizes[:, 3:]
        return np.minimum.reduceat(np.where(fits, self._times, FOREVER), self._first, axis=1)

    def steps(self, units: NodeUnits, most: int) -> RoomSteps:
        """Return the times at which each node can fit further tasks that need `units`, up to `most` per node."""
        if (units, most) not in self._steps:
            room = count_room(self._levels, units, most)
            added = room.copy()
            added[1:] -= room[:-1]
            added[self._first] = room[self._first]
            rows = added.nonzero()[0]
            counts = np.bincount(self._nodes[rows], minlength=len(self._first))
            self._steps[units, most] = RoomSteps(self._times[rows], added[rows], counts.cumsum() - counts, counts)
        return self._steps[units, most]


class NodeProfile:
    """Free resources of all nodes over time, kept between turns. An update recomputes only the changed nodes."""

    def __init__(self, free: Ints) -> None:
        self._free = free
        #: {running job: (its sequence number, its expected end)}
        self.jobs: dict[str, tuple[int, int]] = {}
        self._numbers = itertools.count()
        #: A column for each node of each running job, sorted by job. The rows are the job's sequence number, its
        #: expected end, the node index, and the resources that become free.
        self._releases = np.zeros((3 + len(free), 0), np.int64)
        self._levels: NodeLevels | None = None
        #: Cache of `first_room`. `_rows` maps a task's resources to a row of `_sizes` (those resources) and of
        #: `_first_room` (the time for each node).
        self._rows: dict[NodeUnits, int] = {}
        self._sizes = np.zeros((_MAX_SIZES, len(free)), np.int64)
        self._first_room = np.empty((_MAX_SIZES, free.shape[1]), np.int64)

    def update(self, free: Ints, removed: Iterable[str], added: Iterable[tuple[str, int, Ints]]) -> None:
        """Set the free resources, remove jobs, and then add (job, expected end, its `JobPlacer.held_units`)."""
        is_changed, releases = np.logical_or.reduce(free != self._free), self._releases
        parts, kept_from = [], 0
        for number in sorted(self.jobs.pop(job)[0] for job in removed if job in self.jobs):
            first, last = releases[0].searchsorted((number, number + 1)).tolist()
            is_changed[releases[2, first:last]] = True
            parts.append(releases[:, kept_from:first])
            kept_from = last
        rows = []
        for job, end, held in added:
            entry = self.jobs[job] = next(self._numbers), end
            rows += [(*entry, *row) for row in held.tolist()]
        new = np.array(rows, np.int64).reshape(-1, len(releases)).T
        is_changed[new[2]] = True
        nodes, sizes = is_changed.nonzero()[0], len(self._rows)
        if len(nodes):
            self._releases = releases = np.concatenate((*parts, releases[:, kept_from:], new), axis=1)
            self._free, self._levels = free, None
            own = releases.compress(is_changed[releases[2]], axis=1)
            levels = NodeLevels(free.take(nodes, axis=1), nodes.searchsorted(own[2]), own[1], own[3:])
            self._first_room[:sizes, nodes] = levels.first_room(self._sizes[:sizes])

    @property
    def levels(self) -> NodeLevels:
        if self._levels is None:
            self._levels = NodeLevels(self._free, self._releases[2], self._releases[1], self._releases[3:])
        return self._levels

    def first_room(self, units: NodeUnits) -> Ints:
        """Return the earliest time at which each node fits one task that needs `units`; 0 means now."""
        if units not in self._rows:
            if len(self._rows) == _MAX_SIZES:
                self._rows.clear()
            row = self._rows[units] = len(self._rows)
            self._sizes[row] = units
            self._first_room[row] = self.levels.first_room(self._sizes[row : row + 1])
        times: Ints = self._first_room[self._rows[units]]
        return times


class NodeBooking(NamedTuple):
    """A reservation of whole nodes for one job, from `begin` until `end`."""

    begin: int
    end: int
    nodes: Ints


class NodeOrder(NamedTuple):
    """The nodes that a reservation may use, and their order of preference."""

    #: `FOREVER` for each excluded node, and 0 for each allowed node; None if all nodes are allowed.
    excluded: Ints | None
    #: Rank of each node. Nodes with lower ranks are chosen first.
    ranks: Ints


class NodeReservations:
    """The whole-node reservations of one turn, for `size` nodes. No reservation begins before its nodes have booted."""

    def __init__(self, now: int, size: int, boot_ends: Ints | None = None) -> None:
        self._now, self._size = now, size
        self.bookings: dict[str, NodeBooking] = {}
        #: A column (node, begin, end) for each gap, an interval in which a node is unreserved. The first `size` columns
        #: are the nodes' earliest gaps, which may be empty. The array has spare columns for growth.
        self._gaps = np.empty((3, 2 * size), np.int64)
        self._use_gaps(size)
        self._nodes[:], self._begins[:], self._ends[:] = np.arange(size), now, FOREVER
        if boot_ends is not None:
            self._begins[:] = np.maximum(boot_ends, now)

    def _use_gaps(self, count: int) -> None:
        if count > self._gaps.shape[1]:
            self._gaps = np.concatenate((self._gaps, self._gaps), axis=1)
        self._nodes: Ints = self._gaps[0, :count]
        self._begins: Ints = self._gaps[1, :count]
        self._ends: Ints = self._gaps[2, :count]

    def open_until(self, end: int) -> Flags:
        """Return a mask of the nodes on which no reservation begins before `end`."""
        return self._ends[: self._size] >= end

    def without(self, job: str) -> NodeReservations:
        """Return the reservations of all other jobs."""
        if job not in self.bookings:
            return self
        rest = NodeReservations(self._now, self._size)
        rest.bookings = {name: booking for name, booking in self.bookings.items() if name != job}
        begin, end, nodes = self.bookings[job]
        is_own = np.isin(self._nodes, nodes)
        # On each of the job's nodes, merge the gap before its reservation with the gap after it.
        before, after = ((is_own & side).nonzero()[0] for side in (self._ends == begin, self._begins == end))
        ends = self._ends.copy()
        ends[before[self._nodes[before].argsort()]] = ends[after[self._nodes[after].argsort()]]
        rest._gaps = np.delete(np.array([self._nodes, self._begins, ends]), after, axis=1)
        rest._use_gaps(rest._gaps.shape[1])
        return rest

    def find(
        self, demand: TaskDemand, duration: int, latest: int, profile: NodeProfile, order: NodeOrder
    ) -> tuple[int, Ints] | None:
        """Return a job's earliest start, and the indices of the gaps that it uses; None if that is after `latest`."""
        if demand.most > 1:
            return self._find_shared(demand, duration, latest, profile, order)
        first, count = profile.first_room(demand.units), demand.count
        if order.excluded is not None:
            first = np.maximum(first, order.excluded)
        first, last = np.maximum(first[self._nodes], self._begins), self._ends - duration
        first[first > last] = FOREVER
        if len(first) < count:
            return None
        # The `count`-th earliest interval gives the start, unless an earlier interval has closed by then.
        start = first.item(first.argmin()) if count == 1 else np.partition(first, count - 1).item(count - 1)
        if start > latest:
            return None
        gaps = (first <= start).nonzero()[0]
        if count > 1 and len(gaps := gaps[last[gaps] >= start]) < count:
            gaps = ((first <= latest) & (last >= start)).nonzero()[0]
            first, last = first[gaps], last[gaps]
            times = np.sort(first)
            enough = (np.arange(1, len(times) + 1) - np.sort(last).searchsorted(times) >= count).nonzero()[0]
            if not len(enough):
                return None
            start = times.item(enough[0])
            gaps = gaps[(first <= start) & (last >= start)]
        return start, gaps if len(gaps) == count else gaps[order.ranks[self._nodes[gaps]].argsort()[:count]]

    def _find_shared(
        self, demand: TaskDemand, duration: int, latest: int, profile: NodeProfile, order: NodeOrder
    ) -> tuple[int, Ints] | None:
        """Return the earliest start and its gaps for a job that may put several tasks on a node; None if too late.

        Each gap yields one interval of possible starts for each step at which its node gains capacity.
        """
        steps = profile.levels.steps(demand.units, demand.most)
        counts = (steps.counts if order.excluded is None else steps.counts * (order.excluded == 0))[self._nodes]
        gaps = np.arange(len(counts)).repeat(counts)
        places = np.arange(len(gaps)) + (steps.first[self._nodes] - counts.cumsum() + counts)[gaps]
        first, last = np.maximum(steps.times[places], self._begins[gaps]), self._ends[gaps] - duration
        rows = ((first <= last) & (first <= latest)).nonzero()[0]
        gaps, tasks, first, last = gaps[rows], steps.tasks[places[rows]], first[rows], last[rows]
        times = np.concatenate((first, last))
        by_time = times.argsort(kind="stable")
        enough = (np.concatenate((tasks, -tasks))[by_time].cumsum() >= demand.count).nonzero()[0]
        if not len(enough):
            return None
        start = times.item(by_time[enough[0]])
        rows = ((first <= start) & (last >= start)).nonzero()[0]
        rows = rows[order.ranks[self._nodes[gaps[rows]]].argsort()]
        return start, np.unique(gaps[rows[: tasks[rows].cumsum().searchsorted(demand.count) + 1]])

    def add(self, job: str, gaps: Ints, begin: int, end: int) -> None:
        """Reserve the gaps' nodes for the job until `end`, from `begin` or the latest start of a gap, if later."""
        begin, nodes, old = max(begin, *self._begins[gaps].tolist()), self._nodes[gaps], len(self._nodes)
        self.bookings[job] = NodeBooking(begin, end, nodes)
        self._use_gaps(old + len(gaps))
        self._nodes[old:], self._begins[old:], self._ends[old:] = nodes, end, self._ends[gaps]
        self._ends[gaps] = begin
