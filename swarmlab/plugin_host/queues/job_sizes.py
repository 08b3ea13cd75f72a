"""Sizes of elastic jobs: their limits, their speed at each size, and the cost of a resize."""

from abc import ABC, abstractmethod
from numbers import Real

from swarmlab import api


class SizeLimits(api.Value, frozen=True):
    """Minimum and maximum tasks of an elastic job, and the time for which it makes no progress after a resize."""

    least: int
    most: int
    resize_cost: api.Duration


class SizeModel(ABC):
    """Interface through which the scheduler reads the limits and speeds of elastic jobs from the simulation."""

    @abstractmethod
    def limits(self, job: str) -> SizeLimits | None:
        """Return the size limits of an elastic job; None for a job of fixed size."""

    @abstractmethod
    def speed(self, job: str, size: int) -> float:
        """Return the speed of an elastic job at a size, on the empty cluster."""


class SizeEstimates:
    """What a queue stores about a job to estimate its time at other sizes."""

    __slots__ = ("paused", "speeds")

    def __init__(self) -> None:
        #: Cache: {size: speed}
        self.speeds: dict[int, float] = {}
        #: The pause of the latest resize as (start, end), both measured in the job's run time `job.ran`.
        self.paused = (0, 0)

    def pause_left(self, ran: int) -> int:
        """Return the remaining nanoseconds of the pause after a resize, when the job has run for `ran`."""
        return max(self.paused[1] - ran, 0)

    def add_pause(self, ran: int, cost: int) -> int:
        """Record a resize at the run time `ran`, and return its cost: 0 if the job has not run since the last one."""
        if ran == self.paused[0]:
            return 0
        self.paused = ran, ran + self.pause_left(ran) + cost
        return cost


def to_size(size: object, job: str, least: int, most: int) -> int:
    """Return a size as an integer. Raises ValueError unless it is a whole number within the limits."""
    if type(size) is int and least <= size <= most:
        return size
    if isinstance(size, Real) and least <= float(size) <= most and float(size).is_integer():
        return int(float(size))
    wanted = f"a whole number from {least} to {most}" if least < most else f"{least}, since it is not elastic"
    raise ValueError(f"the size of job {job} is {size if isinstance(size, Real) else repr(size)}, wanted: {wanted}")
