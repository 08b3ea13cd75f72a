"""Jobs as the hooks of simulations see them: placed ones for `swarmlab_speed`, results for `swarmlab_metrics`."""

from collections.abc import Mapping
from typing import NamedTuple

from swarmlab import api

#: Limits of a speed, so that the end of a job stays a plausible time.
SLOWEST, FASTEST = 1e-6, 1e6


class JobNode(api.Value, frozen=True, kw_only=True):
    """Node with tasks of a job."""

    name: str
    #: As in `--cluster`, such as {"rack": "r1"}.
    labels: Mapping[str, str]
    #: Number of the job's tasks on it.
    tasks: int


class PlacedJob(api.Value, frozen=True, kw_only=True):
    """Job at one of its starts."""

    name: str
    user: str
    queue: str
    priority: int
    #: Those of its tasks in the workload.
    labels: Mapping[str, str]
    #: Sorted by name.
    nodes: tuple[JobNode, ...]
    #: Number of its tasks at this start, and in the workload. They differ only for an elastic job.
    size: int = 1
    count: int = 1


class JobResult(NamedTuple):
    """Result of a job: a row of `jobs.csv`. Times count from the start of the run."""

    #: Its number in the log.
    job: str
    user: str
    queue: str
    priority: int
    tasks: int
    #: Of all tasks together.
    cpus: float
    gpus: float
    requested_seconds: float | None
    arrival_seconds: float
    #: The first start; None if it has not started.
    start_seconds: float | None
    #: None if it has not ended.
    end_seconds: float | None
    #: How often it lost a machine and waited again.
    restarts: int
    #: How often the queue stopped it.
    preemptions: int
    #: Running time that these stops have added: their cost, and the time since the last checkpoint.
    lost_seconds: float = 0.0
    #: Its true run time in the workload, without stops and at the speed 1; None if it has no end.
    run_seconds: float | None = None
    #: Time from its arrival to its first start; None if it has not started.
    wait_seconds: float | None = None
    #: The same on the real machine; None if the log does not have it.
    recorded_wait_seconds: float | None = None
    #: Names of its nodes at its latest start, with spaces between them.
    nodes: str = ""
    #: How often its size changed, and the mean number of its tasks while it ran; 0 if it has not run.
    resizes: int = 0
    mean_size: float = 0.0
    account: str = ""
    qos: str = ""
    #: When it entered the queue; None while others or the throttle of its array hold it back.
    eligible_seconds: float | None = None
    #: When it left without having run; otherwise None.
    cancelled_seconds: float | None = None


class JobPeriod(NamedTuple):
    """Time from a start of a job until it ends, stops or is resized, or the run ends: a row of `periods.csv`."""

    job: str
    #: Of the whole job, at the size of this period.
    cpus: float
    gpus: float
    start_seconds: float
    end_seconds: float
