"""Task lists: independent tasks that run as jobs of one task each, since queues and speeds act on jobs."""

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces.trace import ENDLESS, NO_JOB, Trace, amounts, with_columns, with_note

#: The transform that a run applies to a task list.
TO_JOBS = "jobs:per=task,request=1"
AS_JOBS = "Each task runs as a job of its own, and queues know its true run time"


def is_task_list(trace: Trace) -> bool:
    """Return whether some tasks end, and all can become jobs without losing a rule or their node."""
    if trace.jobs or trace.start or any(kind.service or kind.max_replicas for kind in trace.kinds):
        return False
    if any(key.startswith("swarmlab.") for kind in trace.kinds for key in kind.labels):
        return False
    return bool((trace.lifetime != ENDLESS).any())


def with_known_run_times(trace: Trace) -> Trace:
    """Return a list whose tasks are jobs already, through a column such as `job`, as `TO_JOBS` would make it."""
    if len(trace.jobs) != len(trace):
        return trace
    if not any(job.requested for job in trace.jobs):
        times = np.maximum(trace.lifetime, 0).tolist()
        jobs = tuple(replace(job, requested=time) for job, time in zip(trace.jobs, times, strict=True))
        trace = with_note(replace(trace, jobs=jobs), AS_JOBS)
    return trace


def split_batches(trace: Trace) -> Trace:
    """Return the trace with a batch for each task outside jobs. If no task has a size, each takes one CPU."""
    if not any(any(amounts(kind.resources).values()) for kind in trace.kinds):
        one_cpu = api.Resources(nano_cpus=10**9)
        trace = replace(trace, kinds=tuple(replace(kind, resources=one_cpu) for kind in trace.kinds))
    begins = (np.diff(trace.batch, prepend=-1) > 0) | (trace.job == NO_JOB)
    return with_columns(trace, batch=np.cumsum(begins))
