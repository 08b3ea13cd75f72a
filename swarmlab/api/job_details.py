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

    account: str = ""
    #: Class of service.
    qos: str = ""
    array: str = ""
    #: Most jobs of its array that may wait in the queue or run at a time; 0: no limit.
    throttle: Annotated[int, Meta(ge=0)] = 0
    needs: tuple[JobDependency, ...] = ()
    #: One of `needs` is enough.
    needs_one: bool = False
    #: As the options `--nice`, `--exclusive` and `--constraint` of `sbatch`.
    nice: int = 0
    exclusive: bool = False
    features: str = ""
    #: All queues that it was submitted to, if these are several.
    queues: tuple[str, ...] = ()
    gpu_kind: str = ""
    #: It already ran or waited when its log began.
    is_earlier: bool = False
    #: The nodes on which it ran then, such as `c[01-04]`.
    node_list: str = ""
    #: The nodes, CPUs and bytes of memory that it requested, where its log shows that it got more; otherwise 0.
    least_nodes: Annotated[int, Meta(ge=0)] = 0
    least_cpus: Annotated[int, Meta(ge=0)] = 0
    least_memory: Annotated[int, Meta(ge=0)] = 0
    #: The GPUs that it got beyond its request, as an exclusive job does.
    spare_gpus: Annotated[int, Meta(ge=0)] = 0


NO_DETAILS = JobDetails()
