"""Sizes of elastic jobs as a queue sees them: their limits, their speeds, and the port that changes them."""

from abc import ABC, abstractmethod
from numbers import Real

from swarmlab import api


class SizeLimits(api.Value, frozen=True):
    """The fewest and the most tasks of an elastic job, and its time without progress after each resize."""

    least: int
    most: int
    resize_cost: api.Duration


class SizeModel(ABC):
    """Port of a scheduler to the simulation, which has the elastic jobs of its workload."""

    @abstractmethod
    def limits(self, job: str) -> SizeLimits | None:
        """Return the limits of a job; None if it is rigid."""

    @abstractmethod
    def speed(self, job: str, size: int) -> float:
        """Return the speed of an elastic job at a size, on the empty cluster."""


class SizeEstimates:
    """What a queue stores about a job to estimate its time at other sizes."""

    __slots__ = ("paused", "speeds")

    def __init__(self) -> None:
        #: Cache: {size: speed}
        self.speeds: dict[int, float] = {}
        #: The values of `job.ran` at its latest resize, and when it makes progress again.
        self.paused = (0, 0)

    def pause_left(self, ran: int) -> int:
        """Return the cost of resizes that the job still has to pay."""
        return max(self.paused[1] - ran, 0)

    def add_pause(self, ran: int, cost: int) -> int:
        """Record a resize, and return its cost. It has none if the job has not run since the last one."""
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
