"""What the submission of a batch job says beyond its size, its user and its requested time."""

from typing import Annotated, Literal

from msgspec import Meta

from swarmlab.api.value import Value

#: Generic resource of simulated nodes that differ in size. Each task takes one, and that of an exclusive job all.
NODE_SHARES = "node_shares"


class JobDependency(Value, frozen=True):
    """Condition for the start of a job. The kinds have Slurm's names."""

    #: Name of a job, or of an array for all its jobs.
    job: str
    #: "afterok": it ran to its end; "afterany": that, or it was cancelled; "after": it has started or was cancelled.
    kind: Literal["afterok", "afterany", "after"] = "afterok"
    #: Nanoseconds that must pass after that.
    delay: Annotated[int, Meta(ge=0, le=2**61)] = 0


class JobDetails(Value, frozen=True, kw_only=True):
    """Properties that only some workloads have. Texts are empty if they are unknown."""

    #: Account that the job is charged to.
    account: str = ""
    #: Quality of service (QOS).
    qos: str = ""
    #: Name of its job array.
    array: str = ""
    #: Maximum number of jobs of its array that may be queued or running at once; 0 means no limit.
    throttle: Annotated[int, Meta(ge=0)] = 0
    #: Dependencies, each with a `job`, a `kind` (`afterok`, `afterany` or `after`) and a `delay`.
    needs: tuple[JobDependency, ...] = ()
    #: Whether one satisfied dependency is enough.
    needs_one: bool = False
    #: Value of `sbatch --nice`.
    nice: int = 0
    #: Whether it was submitted with `sbatch --exclusive`.
    exclusive: bool = False
    #: Value of `sbatch --constraint`.
    features: str = ""
    #: All queues that it was submitted to, if these are several.
    queues: tuple[str, ...] = ()
    #: Requested GPU type.
    gpu_kind: str = ""
    #: Whether it was already running or pending when the log began.
    is_earlier: bool = False
    #: Its nodes when the log began, such as `c[01-04]`.
    node_list: str = ""
    #: Requested nodes, if the log shows that it was allocated more; otherwise 0.
    least_nodes: Annotated[int, Meta(ge=0)] = 0
    #: Requested CPUs, under the same condition as `least_nodes`.
    least_cpus: Annotated[int, Meta(ge=0)] = 0
    #: Requested bytes of memory, under the same condition as `least_nodes`.
    least_memory: Annotated[int, Meta(ge=0)] = 0
    #: GPUs allocated beyond its request, as for an exclusive job.
    spare_gpus: Annotated[int, Meta(ge=0)] = 0


NO_DETAILS = JobDetails()
