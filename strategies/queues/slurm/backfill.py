"""The backfill scheduler: a job may start out of order if it delays none of the jobs that were tested before it."""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Hashable, Iterator
from itertools import islice

import numpy as np

from swarmlab.plugin import MINUTE, SECOND, Ints, QueuedJob, Turn

from .config import SlurmPartition
from .job import SlurmJob
from .job_table import SlurmJobTable

#: {scheduler parameter: function that returns a job's group}. The parameter limits the jobs tested per group.
_GROUPS: dict[str, Callable[[SlurmJob], Hashable]] = {
    "bf_max_job_assoc": lambda job: job.association,
    "bf_max_job_part": lambda job: job.partition,
    "bf_max_job_user": lambda job: job.queued.user,
    "bf_max_job_user_part": lambda job: (job.queued.user, job.partition),
}


class BackfillCycle:
    """One backfill pass over the queue. A job that cannot start reserves whole nodes, however little it needs.

    Reservations take nearly all of the computing time, and matter only to a later job that fits now. So they are made
    lazily: when the pass reaches such a job, and only until that job no longer fits.
    """

    def __init__(self, turn: Turn, table: SlurmJobTable) -> None:
        self._turn, self._table, self._parameters = turn, table, table.config.parameters
        #: {`SlurmPartition.island`: the tested jobs whose reservations have not been made yet, in order}
        self._deferred: dict[int, deque[SlurmJob]] = defaultdict(deque)
        #: The tested jobs that have not started, as an ordered set, and their count for each (job array, partition).
        self._unstarted: dict[QueuedJob, None] = {}
        self._of_arrays: Counter[tuple[str, SlurmPartition]] = Counter()
        self._of_partitions: Counter[SlurmPartition] = Counter()

    def run(self) -> None:
        """Start each job that fits now without delaying the reservations of the jobs before it."""
        turn, table = self._turn, self._table
        starts_left = self._parameters["bf_max_job_start"] or math.inf
        for job in islice(self._list_tested(), self._parameters["bf_max_job_test"]):
            has_room = self._keeps_room(job)
            if has_room and self._has_overflowed():
                return
            if has_room and table.start(turn, job, job.partition.nodes):
                starts_left -= 1
                if not starts_left:
                    return
                continue
            self._deferred[job.partition.island].append(job)
            self._unstarted[job.queued] = None
            if job.array:
                self._of_arrays[job.array, job.partition] += 1

    def _list_tested(self) -> Iterator[SlurmJob]:
        """Yield the jobs to test, in queue order, skipping those that a limit or a `bf_max_job_*` setting excludes."""
        parameters, limits, now = self._parameters, self._table.limits, self._turn.now
        groups = [(group_of, parameters[name]) for name, group_of in _GROUPS.items() if parameters[name]]
        most_of_array = max(1, parameters["bf_max_job_array_resv"])
        tested: Counter[Hashable] = Counter()
        for job in self._table.begin_pass():
            if job.array and self._of_arrays.get((job.array, job.partition), 0) >= most_of_array:
                continue
            if job.queued.started is not None or limits.is_held(job, now):
                continue
            if groups:
                if any(tested[group_of(job)] >= most for group_of, most in groups):
                    continue
                for group_of, _ in groups:
                    tested[group_of(job)] += 1
            yield job

    def _keeps_room(self, job: SlurmJob) -> bool:
        """Return whether the job still fits now, once all jobs before it have their reservations."""
        batch, deferred = 1, self._deferred[job.partition.island]
        while _is_enough(self._turn.room(job.queued), job.queued.tasks):
            if not deferred:
                return True
            for _ in range(min(batch, len(deferred))):
                self._reserve(deferred.popleft())
            batch += 2
        return False

    def _has_overflowed(self) -> bool:
        """Return whether the reservations have filled Slurm's table of time slots, which ends the pass.

        The table starts with one slot, and gets another for each time at which a reservation begins or ends.
        """
        size = self._parameters["bf_node_space_size"] or self._parameters["bf_max_job_test"]
        if 2 * len(self._unstarted) - 1 < size:
            return False
        for deferred in self._deferred.values():
            while deferred:
                self._reserve(deferred.popleft())
        step = self._parameters["bf_resolution"] * SECOND
        spans = [
            (job.reserved, job.reserved + job.remaining) for job in self._unstarted if job.reserved and len(job.nodes)
        ]
        slots = {self._turn.now // step, *(time // step for span in spans[:-1] for time in span)}
        return bool(spans) and len(slots) >= size

    def _reserve(self, job: SlurmJob) -> None:
        parameters, partition = self._parameters, job.partition
        if (
            job.queued.started is None
            and self._table.can_reserve(job, self._turn.now)
            and "noreserve" not in job.qos.flags
            and self._of_partitions[partition] < (parameters["bf_job_part_count_reserve"] or math.inf)
            # A job can have only one reservation, even if it was submitted to several partitions.
            and not len(job.queued.nodes)
        ):
            self._of_partitions[partition] += self._turn.reserve_nodes(
                job.queued,
                on=partition.nodes,
                within=parameters["bf_window"] * MINUTE,
                resolution=parameters["bf_resolution"] * SECOND,
                timer=False,
            )


def _is_enough(room: Ints, tasks: int) -> bool:
    nodes = np.count_nonzero(room)  # Several times faster than `room.sum()`.
    return bool(nodes >= tasks or (nodes and room.sum() >= tasks))
