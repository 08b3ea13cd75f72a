"""The interface through which a job queue calls the scheduler, and the messages between the two."""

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
#: (nano-CPUs, bytes of memory, thousandths of GPUs). They are integers, so that sums have no rounding errors.
Units = tuple[int, int, int]
#: (nano-CPUs, bytes of memory, thousandths of GPUs) on one node, plus the resource `NODE_SHARES` if the nodes have it.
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
    #: Id shared by jobs that need the same resources and have the same feasible nodes; 0 if unknown.
    shape: int = 0
    requested: api.Duration | None = None
    arrived: api.Instant
    started: api.Instant | None = None
    #: Run time of the job before its current start.
    ran: api.Duration = api.Duration(0)
    has_ended: bool = False
    #: Size limits of an elastic job; None for a job of fixed size.
    size_limits: SizeLimits | None = None
    details: JobDetails = NO_DETAILS
    #: Time at which the job entered the queue. None means at its arrival, or in `TurnUpdate.held`, not yet.
    eligible: api.Instant | None = None


class TurnUpdate(api.Value, frozen=True, kw_only=True):
    """Input of a turn. It has only the jobs that have changed, so a turn does not read the whole queue."""

    now: api.Instant
    #: Total and free resources of the schedulable nodes.
    total: Units
    free: Units
    #: The jobs that have changed since the last turn, in the order of their changes.
    jobs: tuple[JobState, ...] = ()
    #: Whether `jobs` is a full snapshot: the ended jobs, then all others in queue order. With snapshots, the queue of a
    #: live cluster recovers from any failure.
    is_whole: bool = False
    #: Whether reservations must be checked against individual nodes, not only totals. The placer is then a
    #: `ClusterPlacer`.
    has_nodes: bool = False
    #: Whether nodes may be powered off, in which case the turn must call `report_attempts`.
    may_sleep: bool = False
    #: Jobs that have become held (not yet eligible to start), and held jobs that have become eligible or have ended.
    held: tuple[JobState, ...] = ()


class RunFacts(NamedTuple):
    """Seed and calendar of a run. A live cluster has the defaults."""

    seed: int = 0
    #: Start of the run on the simulated clock, and the same instant in the calendar of the job log.
    start: api.Instant = api.Instant(0)
    log_start: api.Instant = api.Instant(0)


class TaskDemand(api.Value, frozen=True, eq=False):
    """The resource needs and feasible nodes of a set of identical tasks of one job."""

    count: int
    #: Resources that one task needs.
    units: NodeUnits
    #: Maximum number of the job's tasks on one node.
    most: int
    #: Mask of the ready nodes that satisfy the tasks' constraints.
    allowed: Flags
    #: Mask of all nodes that satisfy the constraints, ready or not; None unless nodes may be powered off.
    suitable: Flags | None = None


class JobPlacer(ABC):
    """Interface from a queue's turn to the scheduler, which validates each request and collects the decisions."""

    @abstractmethod
    def find_victims(self, job: str, candidates: list[str]) -> list[str] | None:
        """Return the candidates that must stop for the job; None if all of them are not enough. Changes nothing."""

    @abstractmethod
    def start(self, job: str, victims: list[str]) -> bool:
        """Preempt the victims and place all tasks of the job, or do neither. Return whether the job started."""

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
        """Return (version of the nodes, free resources with a row per resource and a column per node).

        The version changes when nodes change, but not when tasks start or stop.
        """

    @abstractmethod
    def held_units(self, jobs: list[str]) -> list[Ints]:
        """Return a matrix for each running job, with a row (node index, reserved units...) per node, sorted by node."""

    @abstractmethod
    def demands(self, job: str) -> list[TaskDemand]:
        """Return the job's resource needs and feasible nodes, with one entry for each set of identical tasks."""

    @abstractmethod
    def limit_nodes(self, job: str, mask: Flags | None) -> None:
        """Restrict the job to the nodes of a non-empty mask, until the next call. None lifts the restriction."""

    def speed(self, job: str, size: int) -> float:
        """Return the speed of an elastic job at a size."""
        raise InvalidResult(f"reads the speed of job {job!r} at the size {size}, wanted: an elastic job")

    def begin_resize(self, job: str, size: int) -> int:
        """Make an elastic job pending with `size` tasks, and return its new `JobState.shape`.

        If the job was running, its next start completes a resize.
        """
        raise InvalidResult(f"gives the job {job!r} the size {size}, wanted: an elastic job")

    def cancel_resize(self) -> None:
        """Undo the last `begin_resize`, and all changes since."""
        raise InvalidResult("cancels a resize, wanted: one that has begun")


def check_resize(job: str, state: JobState | None, size: int) -> None:
    """Raise InvalidResult unless the job exists, and can have this size."""
    limits = None if state is None else state.size_limits
    if limits is None or not limits.least <= size <= limits.most:
        raise InvalidResult(f"gives the job {job!r} the size {size}, wanted: an elastic job and one of its sizes")


def with_size(state: JobState, size: int) -> JobState:
    """Return a copy of an elastic job's state with `size` tasks, and its resources scaled to match."""
    cpus, memory, gpus = (amount // state.tasks * size for amount in state.units)
    return replace(state, tasks=size, units=(cpus, memory, gpus))


def spare_victims(victims: list[str], has_room: Callable[[list[str]], bool]) -> list[str]:
    """Return the victims without those that need not be preempted for a job to fit. Later ones are spared first.

    Args:
        victims: The shortest prefix of the candidates that frees enough capacity, so the last victim is always needed.
        has_room: Returns whether the job fits once the given jobs have stopped.
    """
    for spared in reversed(victims[:-1]):
        others = [victim for victim in victims if victim != spared]
        if has_room(others):
            victims = others
    return victims


class TurnReport(api.Value, frozen=True, kw_only=True):
    """Why the jobs still wait after a turn."""

    #: Names of the pending jobs: first those that the queue tried, in that order, then the others.
    order: tuple[str, ...] = ()
    #: {job: start of its reservation}
    reservations: Mapping[str, int] = field(default_factory=dict)
    #: {job that would fit now: the job whose reservation it would delay}
    delays: Mapping[str, str] = field(default_factory=dict)


class StartAttempt(api.Value, frozen=True):
    """Size and nodes with which a queue has tried to start a job, or to reserve for it."""

    #: Number of tasks that was tried; 0 for a job of fixed size.
    size: int
    #: The allowed nodes, as the bytes of a boolean mask; empty for all nodes.
    nodes: bytes = b""


#: {pending job: its start attempts in the last turn that tried it}. A job is listed only if an attempt restricted the
#: nodes or changed the size.
JobAttempts = Mapping[str, tuple[StartAttempt, ...]]


class ClusterPlacer(JobPlacer):
    """A `JobPlacer` for a multi-node cluster, where it matters which nodes have the free capacity."""

    @abstractmethod
    def count_ends(self, job: str, running: list[str], least: int) -> int | None:
        """Return how many jobs of `running`, in order, must end before `job` fits; None if all are not enough.

        The result is at least `least`.
        """

    @abstractmethod
    def start_beside(self, job: str, victims: list[str], reserved: str, ending: list[str]) -> bool | None:
        """Start `job`, unless that would delay the job `reserved`, which must fit once the jobs `ending` have ended.

        Return True if it started, False if it does not fit, and None if it would delay `reserved`.
        """

    @abstractmethod
    def has_refused_shape(self) -> bool:
        """Return whether the last failed start would fail in the same way for each job with the same `shape`."""

    @abstractmethod
    def may_preempt(self, job: str) -> bool:
        """Return whether the limits on preemptions, in total and per job, allow this job to be preempted."""

    @abstractmethod
    def report(self, report: TurnReport) -> None:
        """Receive why jobs are still pending, at the end of a live turn (one with `TurnUpdate.is_whole`)."""

    @abstractmethod
    def report_attempts(self, attempts: JobAttempts) -> None:
        """Receive the sizes and nodes that were tried for pending jobs, after a turn that has changed them."""

    @abstractmethod
    def boot_ends(self) -> Ints:
        """Return when each sleeping node is expected to be ready; 0 for all others."""
