"""Arguments of the simulation-only hooks: the start of a task, a placed job, and the results of jobs."""

from collections.abc import Mapping
from typing import NamedTuple

from swarmlab import api

#: Minimum and maximum speed of a job, which keep its end time plausible.
MIN_SPEED, MAX_SPEED = 1e-6, 1e6
#: Maximum start delay of a task, in seconds: one day.
MAX_START_DELAY = 86_400


class JobNode(api.Value, frozen=True, kw_only=True):
    """Node with tasks of a job."""

    #: Node name.
    name: str
    #: Node labels, such as `{"rack": "r1"}`.
    labels: Mapping[str, str]
    #: Number of the job's tasks on it.
    tasks: int


class PlacedJob(api.Value, frozen=True, kw_only=True):
    """A job with its nodes: the `job` argument of `swarmlab_speed`."""

    #: Job name.
    name: str
    #: User who submitted it.
    user: str
    #: Queue that it was submitted to.
    queue: str
    #: Priority; a higher number is more urgent.
    priority: int
    #: Labels of its tasks in the workload.
    labels: Mapping[str, str]
    #: A `JobNode` for each of its nodes, sorted by name.
    nodes: tuple[JobNode, ...]
    #: Number of tasks at this start.
    size: int = 1
    #: Number of tasks in the workload. It differs from `size` only for an elastic job.
    count: int = 1


class TaskStart(api.Value, frozen=True, kw_only=True):
    """A task that was assigned to a node: the `start` argument of `swarmlab_start_delay`. Since plugin API 1.6."""

    #: Name of its service, or of its kind in the workload.
    service: str
    #: Image without a digest; empty if the workload names none.
    image: str
    #: Labels of the task in the workload.
    labels: Mapping[str, str]
    #: Its node, with `name` and `labels`.
    node: JobNode
    #: Seconds since the start of the run.
    seconds: float


class JobResult(NamedTuple):
    """Result of a job: a row of `jobs.csv`. Times count from the start of the run."""

    #: Job name, such as its id in the log.
    job: str
    #: User who submitted it.
    user: str
    #: Queue that it was submitted to.
    queue: str
    #: Priority; a higher number is more urgent.
    priority: int
    #: Number of tasks.
    tasks: int
    #: Cores of all tasks together.
    cpus: float
    #: GPUs of all tasks together.
    gpus: float
    #: Requested run time; None if unknown.
    requested_seconds: float | None
    #: Submission time.
    arrival_seconds: float
    #: The first start; None if it has not started.
    start_seconds: float | None
    #: Completion time; None if it has not finished.
    end_seconds: float | None
    #: Number of times that it lost a node and was requeued.
    restarts: int
    #: Number of times that the queue preempted it.
    preemptions: int
    #: Run time added by restarts and preemptions: their cost, and the work since the last checkpoint.
    lost_seconds: float = 0.0
    #: Run time without interruptions, at the job's actual speeds, or at its best speed if it is elastic or never
    #: started. None if it never ends.
    run_seconds: float | None = None
    #: Time from its arrival to its first start; None if it has not started.
    wait_seconds: float | None = None
    #: Wait time on the real cluster; None if the log lacks it.
    recorded_wait_seconds: float | None = None
    #: Names of its nodes at its latest start, with spaces between them.
    nodes: str = ""
    #: Number of resizes.
    resizes: int = 0
    #: Mean number of tasks while it ran; 0 if it has not run.
    mean_size: float = 0.0
    #: Account that it is charged to.
    account: str = ""
    #: Quality of service (QOS).
    qos: str = ""
    #: Time at which it entered the queue; None while dependencies or its array's throttle hold it.
    eligible_seconds: float | None = None
    #: Time at which it was canceled without having run; otherwise None.
    cancelled_seconds: float | None = None


class JobPeriod(NamedTuple):
    """A period in which a job runs at one size without interruption: a row of `periods.csv`."""

    #: Job name.
    job: str
    #: Cores of the whole job during this period.
    cpus: float
    #: GPUs of the whole job during this period.
    gpus: float
    #: Start of the period.
    start_seconds: float
    #: End of the period.
    end_seconds: float
