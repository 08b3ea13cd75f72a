"""Run times of tasks: the history that the cluster has measured, and the values that service labels declare."""

from collections.abc import Mapping
from functools import lru_cache

from msgspec import field

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.plugin.groups import Reservation

#: Label of a service: the expected run time of one task, such as "10m".
RUN_TIME_LABEL = "swarmlab.runtime"
#: Lower bounds of the age buckets in seconds: 0, 1, 2, 4 and so on. The last begins after 194 days and has no end.
AGE_CLASSES: tuple[int, ...] = (0, *(2**power for power in range(25)))
_NONE = (0.0,) * len(AGE_CLASSES)


class RunTimes(api.Value, frozen=True, kw_only=True):
    """Run times of the ended tasks of one service or of one size, with one entry for each of `AGE_CLASSES`.

    `ended` / `seconds` is the hazard rate: the rate at which tasks of that age end. To favor recent tasks, all entries
    are halved whenever they cover more than 1,000 tasks.
    """

    #: Name of the service; empty if these run times belong to a task size.
    service: str = ""
    #: Task size; for a service, that of its latest task.
    reservation: Reservation = Reservation()
    #: Number of tasks that finished in each age bucket, without those that were lost with their node or drained.
    ended: tuple[float, ...] = _NONE
    #: Total time that tasks ran in each age bucket, including lost and drained tasks.
    seconds: tuple[float, ...] = _NONE
    #: When the latest task was counted.
    updated_at: api.Instant = api.Instant(0)


class RunTimeHistory(api.Value, frozen=True, kw_only=True):
    """Run times that a cluster has counted. Each task counts for its size, and for its service if it has one."""

    #: `RunTimes` of each task size.
    sizes: tuple[RunTimes, ...] = ()
    #: {service name: `RunTimes`}. A later service with the same name inherits them.
    services: Mapping[str, RunTimes] = field(default_factory=dict)
    #: Number of counted tasks; never halved.
    tasks: int = 0
    #: Number of started moves; never halved.
    moves: int = 0

    def of_size(self, reservation: Reservation) -> RunTimes:
        """Return the run times of tasks with this reservation; zeros if none was counted."""
        found = (times for times in self.sizes if times.reservation == reservation)
        return next(found, None) or RunTimes(reservation=reservation)

    def of_service(self, name: str) -> RunTimes:
        """Return the run times of the tasks of services with this name; zeros if none was counted."""
        return self.services.get(name) or RunTimes(service=name)


def parse_run_time(labels: Mapping[str, str]) -> api.Duration | None:
    """Return the run time that the labels of a service declare; None without the label.

    Raises:
        InvalidSpec: The value is not a duration above 0.
    """
    text = labels.get(RUN_TIME_LABEL)
    return None if text is None else _to_run_time(text)


@lru_cache(1024)
def _to_run_time(text: str) -> api.Duration:
    """Parse the value of a run time label. It is cached, since thousands of jobs share a few distinct values."""
    try:
        duration = parse_duration(text)
    except api.InvalidSpec as error:
        raise api.InvalidSpec(f"label {RUN_TIME_LABEL}: {error}") from error
    if duration <= 0:
        raise api.InvalidSpec(f"label {RUN_TIME_LABEL}: {text!r}, wanted: a span above 0, such as 10m")
    return duration


def declared_run_time(labels: Mapping[str, str]) -> api.Duration | None:
    """Return the run time that the labels of a stored service declare; None without a valid label.

    Managers refuse invalid values, but earlier releases and Docker's managers store them.
    """
    try:
        return parse_run_time(labels)
    except api.InvalidSpec:
        return None
