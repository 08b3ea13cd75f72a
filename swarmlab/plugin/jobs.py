"""Jobs as a queue sees them, and the messages between a queue and the scheduler."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import NO_DETAILS, JobDetails
from swarmlab.plugin.availability_profile import mask_of, pack_units
from swarmlab.plugin.decisions import Flags, Ints, InvalidResult
from swarmlab.plugin.job_sizes import SizeEstimates, SizeLimits, to_size
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.run_times import RUN_TIME_LABEL

#: Name of the generic resource, or of the family of devices, that queues count as GPUs.
GPU = "gpu"
#: Estimate of a job without a requested time: 100 years.
UNKNOWN_RUN_TIME = api.Duration(100 * 365 * 24 * api.HOUR)
#: Nano-CPUs, bytes of memory and thousandths of GPUs. Sums of them have no rounding errors.
Units = tuple[int, int, int]


class ResourceAmounts(NamedTuple):
    """CPUs, bytes of memory and GPUs; or a share of each."""

    cpus: float = 0.0
    memory: float = 0.0
    gpus: float = 0.0


@lru_cache(1 << 12)
def to_amounts(units: Units) -> ResourceAmounts:
    """Convert `Units`."""
    return ResourceAmounts(units[0] / 10**9, units[1], units[2] / 1000)


@lru_cache(1 << 12)
def _convert_units(units: Units) -> tuple[ResourceAmounts, int, int]:
    """Return the amounts, and the packed amount and the mask for an availability profile."""
    return to_amounts(units), pack_units(units), mask_of(units)


class JobState(api.Value, frozen=True, kw_only=True):
    """State of a job in the scheduler. `QueuedJob` describes the fields."""

    name: str
    user: str = ""
    queue: str = ""
    priority: int = 0
    labels: Mapping[str, str] | None = None
    tasks: int = 0
    units: Units = (0, 0, 0)
    #: Jobs with the same number need the same room on the same nodes; 0: unknown.
    shape: int = 0
    requested: api.Duration | None = None
    arrived: api.Instant
    started: api.Instant | None = None
    #: Time that it ran before `started`.
    ran: api.Duration = api.Duration(0)
    has_ended: bool = False
    #: None: it is rigid.
    size_limits: SizeLimits | None = None
    details: JobDetails = NO_DETAILS
    #: None: at its arrival; in `TurnUpdate.held`: not yet.
    eligible: api.Instant | None = None


class TurnUpdate(api.Value, frozen=True, kw_only=True):
    """Input of a turn. It has only the jobs that have changed, so a turn does not read the whole queue."""

    now: api.Instant
    #: Of the nodes that accept tasks.
    total: Units
    free: Units
    #: In the order of their changes.
    jobs: tuple[JobState, ...] = ()
    #: `jobs` has the ended ones, then all others in their order. So a live queue is right again after any fault.
    is_whole: bool = False
    #: The placer is a `ClusterPlacer`, and sums of resources are not enough for a reservation.
    has_nodes: bool = False
    #: Some of these nodes may be switched off, so the placer needs `report_attempts`.
    may_sleep: bool = False
    #: Jobs that are held back from now on, and those that were, but are eligible or have ended.
    held: tuple[JobState, ...] = ()


class RunFacts(NamedTuple):
    """Seed and calendar of a run. A live cluster has the defaults."""

    seed: int = 0
    #: Its beginning, and the same by the calendar of its log.
    start: api.Instant = api.Instant(0)
    log_start: api.Instant = api.Instant(0)


class TaskDemand(api.Value, frozen=True, eq=False):
    """Equal tasks of a job."""

    count: int
    #: Of one task.
    units: Units
    #: Most tasks of the job on one node.
    most: int
    #: The ready nodes that suit their constraints.
    allowed: Flags


class JobPlacer(ABC):
    """Port of a turn to the scheduler, which checks each request and collects the decisions."""

    @abstractmethod
    def find_victims(self, job: str, candidates: list[str]) -> list[str] | None:
        """Return the candidates that must stop for the job; None if all of them are not enough. Changes nothing."""

    @abstractmethod
    def start(self, job: str, victims: list[str]) -> bool:
        """Stop the victims and place all tasks of the job. If the strategy does not place all, do neither."""

    @abstractmethod
    def preempt(self, job: str) -> None:
        """Stop a running job."""

    @abstractmethod
    def run_facts(self) -> RunFacts: ...

    @abstractmethod
    def add_note(self, text: str, is_unmodelled: bool) -> None:
        """Show a sentence to the user."""

    @abstractmethod
    def node_table(self) -> NodeTable:
        """Return the nodes after the decisions so far."""

    @abstractmethod
    def free_units(self) -> tuple[int, Ints]:
        """Return a version that changes with the nodes but not with tasks, and a column of free units for each node."""

    @abstractmethod
    def held_units(self, jobs: list[str]) -> list[Ints]:
        """Return the nodes of each running job as ascending rows: the index, then the units that it holds there."""

    @abstractmethod
    def demands(self, job: str) -> list[TaskDemand]:
        """Return what the tasks of a job need."""

    @abstractmethod
    def limit_nodes(self, job: str, mask: Flags | None) -> None:
        """Place this job only on the nodes of a mask that is not empty, until the next call. None: on any."""

    def speed(self, job: str, size: int) -> float:
        """Return the speed of an elastic job at a size."""
        raise InvalidResult(f"reads the speed of job {job!r} at the size {size}, wanted: an elastic job")

    def begin_resize(self, job: str, size: int) -> int:
        """Let an elastic job wait at this size, and return its shape. If it ran, its next start completes a resize."""
        raise InvalidResult(f"gives the job {job!r} the size {size}, wanted: an elastic job")

    def cancel_resize(self) -> None:
        """Undo all from the last `begin_resize` on."""
        raise InvalidResult("cancels a resize, wanted: one that has begun")


def check_resize(job: str, state: JobState | None, size: int) -> None:
    """Raise InvalidResult unless the job exists, and can have this size."""
    limits = None if state is None else state.size_limits
    if limits is None or not limits.least <= size <= limits.most:
        raise InvalidResult(f"gives the job {job!r} the size {size}, wanted: an elastic job and one of its sizes")


def with_size(state: JobState, size: int) -> JobState:
    """Return an elastic job with another number of its equal tasks."""
    cpus, memory, gpus = (amount // state.tasks * size for amount in state.units)
    return replace(state, tasks=size, units=(cpus, memory, gpus))


def spare_victims(victims: list[str], has_room: Callable[[list[str]], bool]) -> list[str]:
    """Return the victims without those that a job does not need. Later ones are spared first.

    Args:
        victims: The shortest beginning of the candidates that makes room. So the last one is always needed.
        has_room: Returns whether the job has room once these jobs have stopped.
    """
    for spared in reversed(victims[:-1]):
        others = [victim for victim in victims if victim != spared]
        if has_room(others):
            victims = others
    return victims


class TurnReport(api.Value, frozen=True, kw_only=True):
    """Why the jobs still wait after a turn."""

    #: The jobs that wait: first in the order in which the queue has tried them, then the others.
    order: tuple[str, ...] = ()
    #: {job: start of its reservation}
    reservations: Mapping[str, int] = field(default_factory=dict)
    #: {job that has room: the job whose reservation it would delay}
    delays: Mapping[str, str] = field(default_factory=dict)


class StartAttempt(api.Value, frozen=True):
    """Size and nodes with which a queue has tried to start a job, or to reserve for it."""

    #: 0: the job is rigid.
    size: int
    #: The bytes of a mask; empty: any nodes.
    nodes: bytes = b""


#: {waiting job: the attempts of the last turn that has tried it}, if one of them had nodes or another size.
JobAttempts = Mapping[str, tuple[StartAttempt, ...]]


class ClusterPlacer(JobPlacer):
    """Placer of a cluster in which it matters on which nodes the room is."""

    @abstractmethod
    def count_ends(self, job: str, running: list[str], least: int) -> int | None:
        """Return how many of `running`, in this order, must end until the job has room; None if all are not enough."""

    @abstractmethod
    def start_beside(self, job: str, victims: list[str], reserved: str, ending: list[str]) -> bool | None:
        """As `start`, if the job `reserved` still has room once the jobs `ending` have ended; otherwise None."""

    @abstractmethod
    def has_refused_shape(self) -> bool:
        """Return whether the last start, which has failed, would fail in the same way for each job of its shape."""

    @abstractmethod
    def may_preempt(self, job: str) -> bool:
        """Return whether the budgets allow the preemption of this job."""

    @abstractmethod
    def report(self, report: TurnReport) -> None:
        """Receive the end of a turn whose update was whole."""

    @abstractmethod
    def report_attempts(self, attempts: JobAttempts) -> None:
        """Receive the attempts of all jobs, at the end of a turn that has changed them."""


class QueueTimes:
    """The times and dependencies that all jobs of a queue share, and the function that returns the nodes of one."""

    __slots__ = ("dependents", "held", "nodes_of", "now", "placer", "releases")
    #: That of the present turn.
    placer: JobPlacer

    def __init__(self, nodes_of: Callable[["QueuedJob"], Ints]) -> None:
        self.nodes_of = nodes_of
        self.now = api.Instant(0)
        #: {name: job that is held back}, and {name of a job or an array: those of them that need it}
        self.held: dict[str, QueuedJob] = {}
        self.dependents: dict[str, dict[str, QueuedJob]] = {}
        #: Cache of the expected ends of the running jobs, as `AvailabilityProfile` takes them; None if it is outdated.
        self.releases: list[tuple[int, int]] | None = None


class QueuedJob:
    """A job that waits, runs or has ended. It is the same object in all turns. Set only `estimate` and `data`."""

    __slots__ = (
        *(
            "_amount",
            "_end",
            "_estimate",
            "_mask",
            "_ran",
            "_shape",
            "_sizes",
            "_state",
            "_times",
            "_units",
            "arrived",
            "data",
            "name",
            "need",
        ),
        *("priority", "queue", "requested", "reserved", "started", "tasks", "user"),
    )
    #: Begins the error for a misspelled member; see `summarize_exception`.
    __missing_member__ = "a job has no"

    def __init__(self, state: JobState, times: QueueTimes) -> None:
        self._times = times
        #: While it runs: its expected end in `QueueTimes.releases`, and in the profile of the turn.
        self._end = 0
        #: Its number in the log.
        self.name = state.name
        #: Empty if unknown.
        self.user, self.queue = state.user, state.queue
        self.priority = state.priority
        #: None if unknown. It grows by the cost of each preemption.
        self.requested = state.requested
        self.arrived = state.arrived
        #: Start of its latest reservation; None without one, and after a start.
        self.reserved: api.Instant | None = None
        #: Values of the queue, which stay between turns.
        self.data: dict[str, Any] = {}
        self._estimate = state.requested or UNKNOWN_RUN_TIME
        self._state, self.tasks = state, state.tasks
        #: Of all tasks together.
        self.need, self._amount, self._mask = _convert_units(state.units)
        #: Its latest start; None unless it runs.
        self.started = state.started
        self._units, self._shape, self._ran = state.units, state.shape, state.ran

    def _apply(self, state: JobState) -> None:
        if state.requested != self.requested and state.requested and self.requested:
            self._estimate = api.Duration(self._estimate + state.requested - self.requested)
        self._state, self.requested, self.tasks = state, state.requested, state.tasks
        if state.units is not self._units:
            self._units = state.units
            self.need, self._amount, self._mask = _convert_units(state.units)
        self.started, self._shape, self._ran = state.started, state.shape, state.ran

    @property
    def details(self) -> JobDetails:
        """All further properties of its submission."""
        return self._state.details

    @property
    def account(self) -> str:
        """Empty if unknown."""
        return self._state.details.account

    @property
    def qos(self) -> str:
        """Its class of service; empty if unknown."""
        return self._state.details.qos

    @property
    def array(self) -> str:
        """Name of its array; empty without one."""
        return self._state.details.array

    @property
    def eligible(self) -> api.Instant | None:
        """When it entered the queue; None while it is held back."""
        return None if self.name in self._times.held else self._state.eligible or self.arrived

    @property
    def dependents(self) -> list["QueuedJob"]:
        """The held jobs that need it or its array."""
        dependents = self._times.dependents
        return [*(dependents.get(self.name, {}) | dependents.get(self.array, {})).values()]

    @property
    def ran(self) -> api.Duration:
        """Time that it has run so far, over all starts."""
        return self._ran if self.started is None else api.Duration(self._ran + self._times.now - self.started)

    @property
    def estimate(self) -> api.Duration:
        """Expected time of the whole run: `requested` or `UNKNOWN_RUN_TIME`, unless the queue sets it."""
        return self._estimate

    @estimate.setter
    def estimate(self, duration: float) -> None:
        if not duration >= 1:
            raise ValueError(f"the estimate of job {self.name} is {duration!r}, wanted: nanoseconds, at least 1")
        estimate = api.Duration(int(min(duration, UNKNOWN_RUN_TIME)))
        if estimate != self._estimate and self.started is not None:
            self._times.releases = None
        self._estimate = estimate

    @property
    def remaining(self) -> api.Duration:
        """Expected rest of the run. Beyond its estimate, its request counts; beyond that, as long as it is overdue."""
        ran = self._ran if self.started is None else self.ran
        if not ran:
            return self._estimate
        whole = self._estimate if self._estimate > ran else self.requested or 0
        if whole > ran:
            return api.Duration(whole - ran)
        return api.Duration(max(ran - whole, api.SECOND)) if whole else UNKNOWN_RUN_TIME

    @property
    def labels(self) -> dict[str, str]:
        """Labels of its first task in the workload, or of its service; without the one that `requested` shows."""
        return {key: value for key, value in (self._state.labels or {}).items() if key != RUN_TIME_LABEL}

    @property
    def nodes(self) -> Ints:
        """Ascending indexes into `Turn.nodes`: where it runs, or what is reserved for it in this turn."""
        return self._times.nodes_of(self)

    @property
    def size(self) -> int:
        """Number of its tasks that run: `tasks`, or 0."""
        return 0 if self.started is None else self.tasks

    @property
    def min_size(self) -> int:
        """The fewest tasks with which it can run; `tasks` unless it is elastic."""
        return self._state.size_limits.least if self._state.size_limits else self.tasks

    @property
    def max_size(self) -> int:
        """The most tasks with which it can run; `tasks` unless it is elastic."""
        return self._state.size_limits.most if self._state.size_limits else self.tasks

    @property
    def resize_cost(self) -> api.Duration:
        """Time without progress after each resize."""
        return self._state.size_limits.resize_cost if self._state.size_limits else api.Duration(0)

    def speed(self, size: int) -> float:
        """Return its speed at a size, if it had the cluster to itself; 1 unless it is elastic, and 0 at size 0."""
        if size == 0:
            return 0.0
        speeds = self._size_estimates().speeds
        if size not in speeds:
            size = to_size(size, self.name, self.min_size, self.max_size)
            speeds[size] = self._times.placer.speed(self.name, size) if self._state.size_limits else 1.0
        return speeds[size]

    def remaining_at(self, size: int) -> api.Duration:
        """Return `remaining` for another size, without the cost of that resize."""
        size = size or to_size(size, self.name, self.min_size, self.max_size)  # It has no end at size 0.
        if self._estimate >= UNKNOWN_RUN_TIME:
            return api.Duration(round(UNKNOWN_RUN_TIME * self.speed(self.min_size) / self.speed(size)))
        remaining = self.remaining
        pause = min(self._size_estimates().pause_left(self.ran), remaining)
        return api.Duration(max(pause + round((remaining - pause) * self.speed(self.tasks) / self.speed(size)), 1))

    def _size_estimates(self) -> SizeEstimates:
        if not hasattr(self, "_sizes"):  # Rigid jobs save the time to create it.
            self._sizes = SizeEstimates()
        return self._sizes

    def _wait_at_size(self, size: int, shape: int) -> None:
        """Change the size of a waiting job, and its estimate with it."""
        if self._estimate < UNKNOWN_RUN_TIME:
            remaining = self.remaining_at(size)
            self.estimate = self._ran + remaining + self._size_estimates().add_pause(self._ran, self.resize_cost)
        self._apply(replace(with_size(self._state, size), shape=shape, started=None, ran=self._ran))

    def __repr__(self) -> str:
        return f"<job {self.name}>"
