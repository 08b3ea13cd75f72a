"""The nodes as a queue sees them. It reads each value from the scheduler at its first use, and caches it.

Each read may be a call to another process, so a value is kept as long as it holds:

| cache | holds until |
|---|---|
| the table, the free units, the room for each demand | a job starts or stops, or the turn ends |
| the reservations | the turn ends |
| the nodes of a running job | that job stops, or the nodes have another version |
| the demands, and the profile, which follows starts and stops | the nodes have another version |
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Flags, Ints, read_only
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.turn import NodeChoice
from swarmlab.plugin_host.queues.job_placer import JobPlacer, TaskDemand, Units
from swarmlab.plugin_host.queues.node_profile import FOREVER, NodeOrder, NodeProfile, NodeReservations, count_room
from swarmlab.plugin_host.queues.tracked_job import TrackedJob

#: Number of cached demands beyond twice the waiting jobs.
_SPARE_DEMANDS = 1000
#: Number of cached choices of nodes for reservations.
_MAX_ORDERS = 32
_NO_NODES: Ints = read_only(np.zeros(0, np.int64))


class DemandBounds(NamedTuple):
    """A job as if all its tasks were equal. It has room if `largest` has, and none if `smallest` has none."""

    largest: TaskDemand
    smallest: TaskDemand


class QueueNodes:
    """Nodes of one queue. It exists from the first turn that reads them.

    Args:
        waiting: The waiting jobs, by name.
        running: The same of the running ones.
        list_releases: Sets the expected ends of the running jobs. Its result is another object if one has moved.
    """

    def __init__(
        self, waiting: Mapping[str, TrackedJob], running: Mapping[str, TrackedJob], list_releases: Callable[[], object]
    ) -> None:
        self._waiting, self._running, self._list_releases = waiting, running, list_releases
        #: Caches until the nodes have another version: {running job: `JobPlacer.held_units`}, {shape or job: demand}.
        self._version = -1
        self._held: dict[str, Ints] = {}
        self._demands: dict[int | tuple[str, Units], DemandBounds] = {}
        #: Exists from the first reservation on; the jobs that have changed since its update, and the releases then.
        self._profile: NodeProfile | None = None
        self._changed: dict[str, None] = {}
        self._releases: object = None
        self._orders: deque[tuple[object, NodeOrder]] = deque(maxlen=_MAX_ORDERS)

    def begin_turn(self, now: int, placer: JobPlacer) -> None:
        """Drop all that holds for one turn."""
        self._now, self._placer = now, placer
        self.reservations: NodeReservations | None = None
        #: `ClusterPlacer.boot_ends`, if a turn among sleeping machines has set them.
        self.boot_ends: Ints | None = None
        self._size: int | None = None
        self.on_change("")

    def on_change(self, job: str) -> None:
        """Drop the caches that the start or stop of this job outdates."""
        self._held.pop(job, None)
        self._table: NodeTable | None = None
        self._free: Ints | None = None
        self._has_current_profile = False
        self._rooms: dict[TaskDemand, tuple[Ints, int]] = {}
        if self._profile is not None:
            self._changed[job] = None
        self.release(job)

    def table(self) -> NodeTable:
        """Return the nodes after the decisions so far."""
        if self._table is None:
            self._table = self._placer.node_table()
        return self._table

    def nodes_of(self, job: TrackedJob) -> Ints:
        """Return `QueuedJob.nodes`."""
        if self._running.get(job.name) is job:
            self._count_nodes()
            if job.name not in self._held:
                [self._held[job.name]] = self._placer.held_units([job.name])
            return read_only(self._held[job.name][:, 0])
        booking = self.reservations.bookings.get(job.name) if self.reservations is not None else None
        return _NO_NODES if booking is None else np.sort(booking.nodes)

    def demand_of(self, job: TrackedJob) -> DemandBounds:
        """Return what a job that waits or runs needs."""
        self._count_nodes()
        key = job._shape if job._shape and job._state.size_limits is None else (job.name, job._units)
        if key not in self._demands:
            if len(self._demands) > 2 * len(self._waiting) + _SPARE_DEMANDS:
                self._demands.clear()
            self._demands[key] = _to_bounds(self._placer.demands(job.name))
        return self._demands[key]

    def room(self, demand: TaskDemand) -> tuple[Ints, int]:
        """Return how many of the tasks each node has room for now, reserved or not, and the sum."""
        if demand not in self._rooms:
            room = count_room(self.free_units(), demand.units, demand.most)
            room *= demand.allowed
            self._rooms[demand] = read_only(room), int(np.count_nonzero(room) if demand.most == 1 else room.sum())
        return self._rooms[demand]

    def unreserved_room(self, job: TrackedJob) -> Ints:
        """Return `Turn.room`."""
        room, total = self.room(self.demand_of(job).largest)
        mask = self.open_nodes(job, None) if total else None
        return room if mask is None else room * mask

    def find_start_nodes(self, job: TrackedJob, on: NodeChoice | None, *, may_preempt: bool) -> Flags | None:
        """Return `open_nodes` if nodes are chosen or reserved; None if the job cannot have room there."""
        demand = self.demand_of(job).smallest
        room, total = self.room(demand)
        mask = self.open_nodes(job, on) if may_preempt or total >= demand.count else None
        return mask if mask is not None and (mask.any() if may_preempt else room.dot(mask) >= demand.count) else None

    def open_nodes(self, job: TrackedJob, on: NodeChoice | None) -> Flags | None:
        """Return the nodes of `on` that no other job has reserved before the end of this one; None: all nodes."""
        mask = None if on is None else self.to_mask(on)
        if self.reservations is None:
            return mask
        unreserved = self.reservations.without(job.name).open_until(self._now + job.remaining)
        return unreserved if mask is None else unreserved & mask

    def find_holder(self, job: TrackedJob, on: NodeChoice | None) -> str:
        """Return the first other job whose reservation keeps this one from a node with room; empty if there is none."""
        room, end = self.room(self.demand_of(job).smallest)[0], self._now + job.remaining
        room = room if on is None else room * self.to_mask(on)
        bookings = self.reservations.without(job.name).bookings if self.reservations is not None else {}
        return next((name for name, (begin, _, nodes) in bookings.items() if begin < end and room[nodes].any()), "")

    def reserve(self, job: TrackedJob, on: NodeChoice | None, within: float | None, resolution: int) -> int | None:
        """Hold nodes as `Turn.reserve_nodes` describes. Return the start, or None."""
        demand, duration = self.demand_of(job).largest, job.remaining
        allowed = demand.allowed
        if self.boot_ends is not None and demand.suitable is not None:
            allowed = allowed | (demand.suitable & (self.boot_ends > 0))
        order = self._to_order(on, allowed)
        latest = FOREVER - 1 if within is None else min(self._now + int(min(within, FOREVER)), FOREVER - 1)
        reservations = self.reservations or NodeReservations(self._now, self._count_nodes(), self.boot_ends)
        reservations = self.reservations = reservations.without(job.name)
        earliest = reservations.find(demand, duration, latest, self._update_profile(), order)
        if earliest is None:
            return None
        start, gaps = earliest
        end = (start + duration) // resolution * resolution
        reservations.add(job.name, gaps, start - start % resolution, end if end > start else start + duration)
        return start

    def release(self, job: str) -> None:
        """Drop the reservation of a job."""
        if self.reservations is not None:
            self.reservations = self.reservations.without(job)

    def _count_nodes(self) -> int:
        """Return the number of nodes. From then on, the caches of earlier turns are valid."""
        if self._size is None:
            self._size = self.free_units().shape[1]
        return self._size

    def free_units(self) -> Ints:
        """Return a column of free units for each node."""
        if self._free is None:
            version, self._free = self._placer.free_units()
            if version != self._version:
                self._version, self._held, self._demands, self._profile = version, {}, {}, None
        return self._free

    def _update_profile(self) -> NodeProfile:
        free, running = self.free_units(), self._running
        if self._profile is None:
            self._profile, self._changed = NodeProfile(free), dict.fromkeys(running)
        elif self._has_current_profile:
            return self._profile
        profile, changed, releases = self._profile, self._changed, self._list_releases()
        if releases is not self._releases:
            changed |= {
                name: None for name, (_, end) in profile.jobs.items() if name in changed or running[name]._end != end
            }
        added = [name for name in changed if name in running]
        if missing := [name for name in added if name not in self._held]:
            self._held.update(zip(missing, self._placer.held_units(missing), strict=True))
        profile.update(free, changed, [(name, running[name]._end, self._held[name]) for name in added])
        self._changed, self._releases, self._has_current_profile = {}, releases, True
        return profile

    def _to_order(self, on: NodeChoice | None, allowed: Flags) -> NodeOrder:
        given = allowed if on is None else np.asarray(on)
        key = allowed.tobytes(), given.tobytes(), given.dtype, given.shape
        for other, order in self._orders:  # Comparing long keys is faster than hashing them.
            if other == key:
                return order
        mask, ranks = self.to_mask(given) & allowed, np.arange(len(allowed))
        if given.dtype.kind in "iu":
            ranks[given] = np.arange(len(given))
        order = NodeOrder(None if mask.all() else np.where(mask, 0, FOREVER), ranks)
        self._orders.appendleft((key, order))
        return order

    def to_mask(self, on: NodeChoice) -> Flags:
        """Convert the argument `on`. Raises ValueError."""
        given, size = np.asarray(on), self._count_nodes()
        if given.dtype.kind == "b" and given.shape == (size,):
            return given
        mask = np.zeros(size, np.bool_)
        if given.shape == (0,):
            return mask
        if given.ndim == 1 and given.dtype.kind in "iu" and 0 <= given[given.argmin()] <= given[given.argmax()] < size:
            mask[given] = True
            if np.count_nonzero(mask) == len(given):
                return mask
        seen = " ".join(np.array2string(given, threshold=8, separator=", ").split())
        raise ValueError(f"on={seen}, wanted: a mask of {size} booleans, or different indexes from 0 to {size - 1}")


def _to_bounds(demands: Sequence[TaskDemand]) -> DemandBounds:
    if len(demands) == 1:
        return DemandBounds(demands[0], demands[0])
    count, masks = sum(one.count for one in demands), np.array([one.allowed for one in demands])
    columns = list(zip(*(one.units for one in demands), strict=True))
    limits = [one.most for one in demands]
    known = [one.suitable for one in demands if one.suitable is not None]
    suitable = np.logical_and.reduce(known) if known else None
    return DemandBounds(
        TaskDemand(count, tuple(map(max, columns)), min(limits), read_only(np.logical_and.reduce(masks)), suitable),
        TaskDemand(count, tuple(map(min, columns)), max(limits), np.logical_or.reduce(masks)),
    )
