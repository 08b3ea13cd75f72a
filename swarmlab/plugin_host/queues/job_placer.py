"""The port of a queue to the scheduler, and the messages between them."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import NamedTuple

from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import NO_DETAILS, JobDetails
from swarmlab.plugin.decisions import Flags, Ints
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.queues.job_sizes import SizeLimits

#: Name of the generic resource, or of the family of devices, that queues count as GPUs.
GPU = "gpu"
#: Nano-CPUs, bytes of memory and thousandths of GPUs. Sums of them have no rounding errors.
Units = tuple[int, int, int]
#: The same on one node, followed by `NODE_SHARES` if the nodes have them.
NodeUnits = tuple[int, ...]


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
    units: NodeUnits
    #: Most tasks of the job on one node.
    most: int
    #: The ready nodes that suit their constraints.
    allowed: Flags
    #: Where machines may sleep: the same with the nodes that are not ready.
    suitable: Flags | None = None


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

    @abstractmethod
    def boot_ends(self) -> Ints:
        """Return when each sleeping node is expected to be ready; 0 for all others."""
