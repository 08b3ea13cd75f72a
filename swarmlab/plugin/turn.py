"""Turn of a queue: it decides which jobs start and stop now.

| state of a job | list | leaves it by |
|---|---|---|
| held back | `held` | becoming eligible, or being cancelled |
| waiting, perhaps with a reservation | `waiting` | `start`, `resize`, or being cancelled |
| running | `running` | its end; a preemption lets it wait again |
| ended | `just_ended`, `ended` | |
"""

import random
from abc import abstractmethod
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

from swarmlab import api
from swarmlab.api.renamed import implementation_of
from swarmlab.plugin.decisions import Flags, Ints
from swarmlab.plugin.jobs import QueuedJob, ResourceAmounts
from swarmlab.plugin.nodes import NodeTable

#: A mask over `Turn.nodes`, or different indexes into it.
NodeChoice = Flags | Ints | Sequence[int]


class Turn:  # Like `QueuedJob`, it is no `ABC`, which would slow down `isinstance` in each turn.
    """One decision of a queue. Each call shows in the turn at once, and the scheduler commits them after it.

    Times and durations are nanoseconds.
    """

    #: Begins the error for a misspelled member; see `summarize_exception`.
    __missing_member__ = "a turn has no"

    now: api.Instant
    #: Jobs that have ended since the last turn.
    just_ended: list[QueuedJob]

    def __init__(self, state: object, update: object, placer: object, ended: list[QueuedJob]) -> None:
        # Implementations do not call this. A `__new__` would cost time in each turn.
        self.__class__ = implementation_of(Turn)
        type(self).__init__(self, state, update, placer, ended)

    @property
    @abstractmethod
    def waiting(self) -> list[QueuedJob]:
        """Jobs in the order in which they began to wait."""

    @property
    @abstractmethod
    def held(self) -> list[QueuedJob]:
        """Jobs that have arrived but cannot start yet, such as those that need others, in the order of arrival."""

    @property
    @abstractmethod
    def running(self) -> list[QueuedJob]:
        """Jobs in the order of their starts."""

    @property
    @abstractmethod
    def total(self) -> ResourceAmounts:
        """Resources of the nodes that accept tasks."""

    @property
    @abstractmethod
    def free(self) -> ResourceAmounts:
        """Part of `total` that no task holds now."""

    @property
    @abstractmethod
    def nodes(self) -> NodeTable:
        """The table of the strategies, after the decisions so far. It is valid until the end of the turn."""

    @property
    @abstractmethod
    def data(self) -> dict[Any, Any]:
        """Values of the queue, which stay between the turns of a run."""

    @property
    @abstractmethod
    def rng(self) -> random.Random:
        """Random generator of the queue, which follows from the seed of the run."""

    @property
    @abstractmethod
    def date(self) -> datetime:
        """`now` by the calendar of the log, if that has one; in UTC."""

    @abstractmethod
    def note(self, text: str, *, is_unmodelled: bool = False) -> None:
        """Add a sentence to the notes of the run, or to the events of a live cluster. It is shown once.

        `is_unmodelled`: it names an input that the queue ignores. `ab` warns if two models of a site differ in these.
        """

    @abstractmethod
    def room(self, job: QueuedJob) -> Ints:
        """Return how many tasks of the job each node could take now. Unequal tasks count as the largest one."""

    @abstractmethod
    def ended(self, user: str) -> list[QueuedJob]:
        """Return the last 100 ended jobs of a user, the latest last."""

    @abstractmethod
    def shares(self, user: str) -> ResourceAmounts:
        """Return the share of each resource that the running jobs of a user hold."""

    @abstractmethod
    def every(self, duration: int) -> bool:
        """Set a timer for the next multiple of `duration`. Return whether now is a multiple."""

    @abstractmethod
    def at(self, instant: float) -> bool:
        """Return whether this instant has come. If not, set a timer for it."""

    @abstractmethod
    def start(
        self,
        job: QueuedJob,
        instead_of: Iterable[QueuedJob] = (),
        size: int | None = None,
        on: NodeChoice | None = None,
    ) -> bool:
        """Have the strategy place all tasks of a job, `on` some of these nodes. Return whether it runs now.

        It does not start if it has no room, or if by its estimate it would delay the reservation of another job. If it
        needs their room, jobs of `instead_of` are preempted in this order, and those that it does not need are spared.
        An elastic job starts with `size` tasks.
        """

    @abstractmethod
    def start_each(self, jobs: Iterable[QueuedJob]) -> None:
        """Call `start` for each of the jobs, in this order. With a long queue, it is faster than a loop."""

    @abstractmethod
    def reserve(self, job: QueuedJob, at: int | None = None, *, timer: bool = True) -> bool:
        """Book resources for a waiting job in this turn, and set `job.reserved`. Return whether it has a reservation.

        That begins `at` this time, by default at the earliest one by the estimates of the running jobs and the other
        reservations. With `timer`, the queue has a turn then.
        """

    @abstractmethod
    def reserve_nodes(
        self,
        job: QueuedJob,
        on: NodeChoice | None = None,
        *,
        within: float | None = None,
        resolution: int = 1,
        timer: bool = True,
    ) -> bool:
        """Hold whole nodes for a waiting job in this turn, and set `job.reserved` and `job.nodes`.

        The reservation begins when the nodes have room by the estimates, and no other job holds them.

        Args:
            job: The job.
            on: The nodes that it may get. Of those that allow the earliest start, it gets the first ones.
            within: Longest time until the start.
            resolution: The beginning and the end of the hold are rounded down to multiples of this duration.
                An end that would then lie before the start stays.
            timer: The queue has a turn at the start.

        Returns:
            Whether it has a reservation.
        """

    @abstractmethod
    def renew_reservations(self) -> None:
        """Call `reserve(job, at=job.reserved)` for each waiting job whose reservation is from an earlier turn."""

    @abstractmethod
    def preempt(self, job: QueuedJob) -> None:
        """Stop a job. It waits again behind the others, and keeps its progress. One that does not run is ignored."""

    @abstractmethod
    def resize(self, job: QueuedJob, size: int, on: NodeChoice | None = None) -> bool:
        """Let a job run with `size` tasks. Return whether it does; otherwise nothing has changed.

        The strategy places all its tasks again, under the rules of `start`. A job that waits starts, and 0 preempts.
        """
