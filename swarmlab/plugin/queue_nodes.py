"""The nodes as a queue sees them. It reads each value from the scheduler at its first use, and caches it."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Flags, Ints, read_only
from swarmlab.plugin.jobs import JobPlacer, QueuedJob, TaskDemand, Units
from swarmlab.plugin.node_profile import NodeProfile, NodeReservations, count_room
from swarmlab.plugin.nodes import NodeTable

#: A mask over `Turn.nodes`, or different indexes into it.
NodeChoice = Flags | Ints | Sequence[int]
#: Number of cached demands beyond twice the waiting jobs.
_SPARE_DEMANDS = 1000
_NOTHING_HELD: Ints = read_only(np.zeros((0, 4), np.int64))


class DemandBounds(NamedTuple):
    """A job as if all its tasks were equal. It has room if `largest` has, and none if `smallest` has none."""

    largest: TaskDemand
    smallest: TaskDemand


class QueueNodes:
    """Nodes of one queue. It exists from the first turn that reads them.

    Args:
        waiting: The waiting jobs, by name.
        running: The same of the running ones.
        update_ends: Sets the expected ends of the running jobs.
    """

    def __init__(
        self, waiting: Mapping[str, QueuedJob], running: Mapping[str, QueuedJob], update_ends: Callable[[], object]
    ) -> None:
        self._waiting, self._running, self._update_ends = waiting, running, update_ends
        #: Caches until the nodes have another version: {running job: `JobPlacer.held_units`}, {shape or job: demand}.
        self._version = -1
        self._held: dict[str, Ints] = {}
        self._demands: dict[int | tuple[str, Units], DemandBounds] = {}

    def begin_turn(self, now: int, placer: JobPlacer) -> None:
        """Drop all that holds for one turn."""
        self._now, self._placer = now, placer
        self.reservations: NodeReservations | None = None
        self._size: int | None = None
        self.on_change("")

    def on_change(self, job: str) -> None:
        """Drop the caches that the start or stop of this job outdates."""
        self._held.pop(job, None)
        self._table: NodeTable | None = None
        self._free: Ints | None = None
        self._profile: NodeProfile | None = None
        self._rooms: dict[tuple[Units, int], Ints] = {}
        if self.reservations is not None:
            self.reservations = self.reservations.without(job)

    def table(self) -> NodeTable:
        """Return the nodes after the decisions so far."""
        if self._table is None:
            self._table = self._placer.node_table()
        return self._table

    def nodes_of(self, job: QueuedJob) -> Ints:
        """Return `QueuedJob.nodes`."""
        if self._running.get(job.name) is job:
            self._count_nodes()
            if job.name not in self._held:
                [self._held[job.name]] = self._placer.held_units([job.name])
            return read_only(self._held[job.name][:, 0])
        booking = self.reservations.bookings.get(job.name) if self.reservations is not None else None
        return _NOTHING_HELD[:, 0] if booking is None else np.sort(booking.nodes)

    def demand_of(self, job: QueuedJob) -> DemandBounds:
        """Return what a job that waits or runs needs."""
        self._count_nodes()
        key = job._shape if job._shape and job._state.size_limits is None else (job.name, job._units)
        if key not in self._demands:
            if len(self._demands) > 2 * len(self._waiting) + _SPARE_DEMANDS:
                self._demands.clear()
            self._demands[key] = _to_bounds(self._placer.demands(job.name))
        return self._demands[key]

    def room(self, demand: TaskDemand, mask: Flags | None) -> Ints:
        """Return how many of the tasks each node has room for now; 0 outside the mask."""
        key = demand.units, demand.most
        if key not in self._rooms:
            self._rooms[key] = count_room(self._free_units(), *key)
        return self._rooms[key] * (demand.allowed if mask is None else demand.allowed & mask)

    def open_nodes(self, job: QueuedJob, on: NodeChoice | None) -> Flags | None:
        """Return the nodes of `on` that no other job has reserved before the end of this one; None: all nodes."""
        mask = None if on is None else self._parse(on)[0]
        if self.reservations is None:
            return mask
        unreserved = self.reservations.without(job.name).open_until(self._now + job.remaining)
        return unreserved if mask is None else unreserved & mask

    def find_holder(self, job: QueuedJob, on: NodeChoice | None) -> str:
        """Return the first other job whose reservation keeps this one from a node with room; empty if there is none."""
        mask = None if on is None else self._parse(on)[0]
        room, end = self.room(self.demand_of(job).smallest, mask), self._now + job.remaining
        bookings = self.reservations.without(job.name).bookings if self.reservations is not None else {}
        return next((name for name, (begin, _, nodes) in bookings.items() if begin < end and room[nodes].any()), "")

    def reserve(self, job: QueuedJob, on: NodeChoice | None, within: float | None, resolution: int) -> int | None:
        """Hold nodes as `Turn.reserve_nodes` describes. Return the start, or None."""
        demand, duration = self.demand_of(job).largest, job.remaining
        mask, order = (None, None) if on is None else self._parse(on)
        allowed = demand.allowed if mask is None else demand.allowed & mask
        reservations = self.reservations or NodeReservations(self._now, self._count_nodes())
        reservations = self.reservations = reservations.without(job.name)
        earliest = reservations.find(demand, duration, self._profile or self._create_profile(), allowed, order)
        if earliest is None or (within is not None and earliest[0] - self._now > within):
            return None
        start, gaps = earliest
        end = (start + duration) // resolution * resolution
        reservations.add(job.name, gaps, start - start % resolution, end if end > start else start + duration)
        return start

    def _count_nodes(self) -> int:
        """Return the number of nodes. From then on, the caches of earlier turns are valid."""
        if self._size is None:
            self._size = self._free_units().shape[1]
        return self._size

    def _free_units(self) -> Ints:
        if self._free is None:
            version, self._free = self._placer.free_units()
            if version != self._version:
                self._version, self._held, self._demands = version, {}, {}
        return self._free

    def _create_profile(self) -> NodeProfile:
        free, running, held = self._free_units(), self._running, self._held
        if len(held) < len(running):
            missing = [name for name in running if name not in held]
            held.update(zip(missing, self._placer.held_units(missing), strict=True))
        self._update_ends()
        ends = np.array([running[name]._end for name in held], np.int64).repeat([*map(len, held.values())])
        self._profile = NodeProfile(self._now, free, np.concatenate([_NOTHING_HELD, *held.values()]), ends)
        return self._profile

    def _parse(self, on: NodeChoice) -> tuple[Flags, Ints | None]:
        """Return the mask, and the indexes if these were given. Raises ValueError."""
        given, size = np.asarray(on), self._count_nodes()
        if given.dtype.kind == "b" and given.shape == (size,):
            return given, None
        mask = np.zeros(size, np.bool_)
        if given.shape == (0,):
            return mask, None
        if given.ndim == 1 and given.dtype.kind in "iu" and 0 <= given[given.argmin()] <= given[given.argmax()] < size:
            mask[given] = True
            if np.count_nonzero(mask) == len(given):
                return mask, given
        seen = " ".join(np.array2string(given, threshold=8, separator=", ").split())
        raise ValueError(f"on={seen}, wanted: a mask of {size} booleans, or different indexes from 0 to {size - 1}")


def _to_bounds(demands: Sequence[TaskDemand]) -> DemandBounds:
    if len(demands) == 1:
        return DemandBounds(demands[0], demands[0])
    count, masks = sum(one.count for one in demands), np.array([one.allowed for one in demands])
    cpus, memory, gpus = zip(*(one.units for one in demands), strict=True)
    limits = [one.most for one in demands]
    return DemandBounds(
        TaskDemand(count, (max(cpus), max(memory), max(gpus)), min(limits), read_only(np.logical_and.reduce(masks))),
        TaskDemand(count, (min(cpus), min(memory), min(gpus)), max(limits), np.logical_or.reduce(masks)),
    )
