"""Jobs as a queue sees them."""

from abc import abstractmethod
from typing import Any, NamedTuple, Self

from swarmlab import api
from swarmlab.api.job_details import JobDetails
from swarmlab.api.renamed import implementation_of
from swarmlab.plugin.decisions import Ints

#: Estimate of a job without a requested time: 100 years.
UNKNOWN_RUN_TIME = api.Duration(100 * 365 * 24 * api.HOUR)


class ResourceAmounts(NamedTuple):
    """CPUs, bytes of memory and GPUs; or a share of each."""

    cpus: float = 0.0
    memory: float = 0.0
    gpus: float = 0.0


class QueuedJob:
    """A job that waits, runs or has ended. It is the same object in all turns. Set only `estimate` and `data`."""

    __slots__ = (
        "arrived",
        "data",
        "name",
        "need",
        "priority",
        "queue",
        "requested",
        "reserved",
        "started",
        "tasks",
        "user",
    )
    #: Begins the error for a misspelled member; see `summarize_exception`.
    __missing_member__ = "a job has no"

    #: Its number in the log.
    name: str
    #: Both are empty if unknown.
    user: str
    queue: str
    priority: int
    tasks: int
    #: Of all tasks together.
    need: ResourceAmounts
    #: None if unknown. It grows by the cost of each preemption.
    requested: api.Duration | None
    arrived: api.Instant
    #: Start of its latest reservation; None without one, and after a start.
    reserved: api.Instant | None
    #: Its latest start; None unless it runs.
    started: api.Instant | None
    #: Values of the queue, which stay between turns.
    data: dict[str, Any]

    def __new__(cls, state: object = None, times: object = None) -> Self:  # noqa: ARG004
        return object.__new__(implementation_of(cls) if cls is QueuedJob else cls)

    @property
    @abstractmethod
    def details(self) -> JobDetails:
        """All further properties of its submission."""

    @property
    @abstractmethod
    def account(self) -> str:
        """Empty if unknown."""

    @property
    @abstractmethod
    def qos(self) -> str:
        """Its class of service; empty if unknown."""

    @property
    @abstractmethod
    def array(self) -> str:
        """Name of its array; empty without one."""

    @property
    @abstractmethod
    def eligible(self) -> api.Instant | None:
        """When it entered the queue; None while it is held back."""

    @property
    @abstractmethod
    def dependents(self) -> list["QueuedJob"]:
        """The held jobs that need it or its array."""

    @property
    @abstractmethod
    def ran(self) -> api.Duration:
        """Time that it has run so far, over all starts."""

    @property
    @abstractmethod
    def estimate(self) -> api.Duration:
        """Expected time of the whole run: `requested` or `UNKNOWN_RUN_TIME`, unless the queue sets it."""

    @estimate.setter
    @abstractmethod
    def estimate(self, duration: float) -> None: ...

    @property
    @abstractmethod
    def remaining(self) -> api.Duration:
        """Expected rest of the run. Beyond its estimate, its request counts; beyond that, as long as it is overdue."""

    @property
    @abstractmethod
    def labels(self) -> dict[str, str]:
        """Labels of its first task in the workload, or of its service; without the one that `requested` shows."""

    @property
    @abstractmethod
    def nodes(self) -> Ints:
        """Ascending indexes into `Turn.nodes`: where it runs, or what is reserved for it in this turn."""

    @property
    @abstractmethod
    def size(self) -> int:
        """Number of its tasks that run: `tasks`, or 0."""

    @property
    @abstractmethod
    def min_size(self) -> int:
        """The fewest tasks with which it can run; `tasks` unless it is elastic."""

    @property
    @abstractmethod
    def max_size(self) -> int:
        """The most tasks with which it can run; `tasks` unless it is elastic."""

    @property
    @abstractmethod
    def resize_cost(self) -> api.Duration:
        """Time without progress after each resize."""

    @abstractmethod
    def speed(self, size: int) -> float:
        """Return its speed at a size, if it had the cluster to itself; 1 unless it is elastic, and 0 at size 0."""

    @abstractmethod
    def remaining_at(self, size: int) -> api.Duration:
        """Return `remaining` for another size, without the cost of that resize."""
