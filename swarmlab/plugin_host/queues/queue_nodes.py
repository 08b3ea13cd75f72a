"""A queue's view of the nodes. Each value is read from the scheduler on first use, and then cached.

Each read may be a call to another process, so a value is cached for as long as it is valid:

| cache | valid until |
|---|---|
| the table, the free resources, the capacity for each demand | a job starts or stops, or the turn ends |
| the reservations | the turn ends |
| the nodes of a running job | that job stops, or the nodes change |
| the demands, and the profile, which is updated for starts and stops | the nodes change |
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

#: The demand cache is cleared when it exceeds twice the number of waiting jobs plus this number.
_SPARE_DEMANDS = 1000
#: Maximum number of cached `NodeOrder` objects, one for each choice of nodes in `reserve_nodes`.
_MAX_ORDERS = 32
_NO_NODES: Ints = read_only(np.zeros(0, np.int64))


class DemandBounds(NamedTuple):
    """Upper and lower bounds on a job's needs, each as if all its tasks were identical.

    The job fits if `largest` fits, and cannot fit if `smallest` does not.
    """

    largest: TaskDemand
    smallest: TaskDemand


class QueueNodes:
    """Cached node data and whole-node reservations of one queue. It is created when a turn first reads the nodes.

    Args:
        waiting: The waiting jobs, by name.
        running: The running jobs, by name.
        list_releases: Updates the expected ends of the running jobs. It returns a new object if an end has changed.
    """

    def __init__(
        self, waiting: Mapping[str, TrackedJob], running: Mapping[str, TrackedJob], list_releases: Callable[[], object]
    ) -> None:
        self._waiting, self._running, self._list_releases = waiting, running, list_releases
        #: Version of the nodes for which two caches are valid: `_held`, {running job: its `JobPlacer.held_units`}, and
        #: `_demands`, {shape, or (job name, resources): bounds on the job's needs}.
        self._version = -1
        self._held: dict[str, Ints] = {}
        self._demands: dict[int | tuple[str, Units], DemandBounds] = {}
        #: `_profile`: free resources per node over time; None until the first reservation. `_changed`: the jobs that
        #: have started or stopped since its last update. `_releases`: the result of `list_releases` at that update.
        self._profile: NodeProfile | None = None
        self._changed: dict[str, None] = {}
        self._releases: object = None
        self._orders: deque[tuple[object, NodeOrder]] = deque(maxlen=_MAX_ORDERS)

    def begin_turn(self, now: int, placer: JobPlacer) -> None:
        """Start a new turn: drop the reservations and the caches that are valid for only one turn."""
        self._now, self._placer = now, placer
        self.reservations: NodeReservations | None = None
        #: Time at which each sleeping node will be ready, and 0 for other nodes; None unless a `WakingTurn` has set it.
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
        """Return the sorted indices of the nodes that the job runs on, or that are reserved for it."""
        if self._running.get(job.name) is job:
            self._count_nodes()
            if job.name not in self._held:
                [self._held[job.name]] = self._placer.held_units([job.name])
            return read_only(self._held[job.name][:, 0])
        booking = self.reservations.bookings.get(job.name) if self.reservations is not None else None
        return _NO_NODES if booking is None else np.sort(booking.nodes)

    def demand_of(self, job: TrackedJob) -> DemandBounds:
        """Return cached upper and lower bounds on the needs of a waiting or running job."""
        self._count_nodes()
        key = job._shape if job._shape and job._state.size_limits is None else (job.name, job._units)
        if key not in self._demands:
            if len(self._demands) > 2 * len(self._waiting) + _SPARE_DEMANDS:
                self._demands.clear()
            self._demands[key] = _to_bounds(self._placer.demands(job.name))
        return self._demands[key]

    def room(self, demand: TaskDemand) -> tuple[Ints, int]:
        """Return how many tasks of the demand fit on each node now, ignoring reservations, and their total."""
        if demand not in self._rooms:
            room = count_room(self.free_units(), demand.units, demand.most)
            room *= demand.allowed
            self._rooms[demand] = read_only(room), int(np.count_nonzero(room) if demand.most == 1 else room.sum())
        return self._rooms[demand]

    def unreserved_room(self, job: TrackedJob) -> Ints:
        """Return how many of the job's tasks fit on each node now.

        The count is 0 on a node where another job's reservation begins before this job would end.
        """
        room, total = self.room(self.demand_of(job).largest)
        mask = self.open_nodes(job, None) if total else None
        return room if mask is None else room * mask

    def find_start_nodes(self, job: TrackedJob, on: NodeChoice | None, *, may_preempt: bool) -> Flags | None:
        """Return a mask of the nodes of `on` that no other job has reserved; None if the job cannot fit on them.

        Call it only if `on` is given or the turn has reservations.
        """
        demand = self.demand_of(job).smallest
        room, total = self.room(demand)
        mask = self.open_nodes(job, on) if may_preempt or total >= demand.count else None
        return mask if mask is not None and (mask.any() if may_preempt else room.dot(mask) >= demand.count) else None

    def open_nodes(self, job: TrackedJob, on: NodeChoice | None) -> Flags | None:
        """Return a mask of the nodes of `on` that no other job has reserved before `job` would end; None for all."""
        mask = None if on is None else self.to_mask(on)
        if self.reservations is None:
            return mask
        unreserved = self.reservations.without(job.name).open_until(self._now + job.remaining)
        return unreserved if mask is None else unreserved & mask

    def find_holder(self, job: TrackedJob, on: NodeChoice | None) -> str:
        """Return the first other job whose reservation blocks a node that would fit `job`; empty if there is none."""
        room, end = self.room(self.demand_of(job).smallest)[0], self._now + job.remaining
        room = room if on is None else room * self.to_mask(on)
        bookings = self.reservations.without(job.name).bookings if self.reservations is not None else {}
        return next((name for name, (begin, _, nodes) in bookings.items() if begin < end and room[nodes].any()), "")

    def reserve(self, job: TrackedJob, on: NodeChoice | None, within: float | None, resolution: int) -> int | None:
        """Reserve whole nodes for the job at the earliest time, and return that time; None if there is none.

        The arguments are those of `Turn.reserve_nodes`.
        """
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
        """Return the number of nodes. The first call of a turn also drops the caches if the nodes have changed."""
        if self._size is None:
            self._size = self.free_units().shape[1]
        return self._size

    def free_units(self) -> Ints:
        """Return the free resources, with a row for each resource and a column for each node."""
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
        """Convert a mask or a list of distinct node indexes to a mask. Raises ValueError for anything else."""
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
