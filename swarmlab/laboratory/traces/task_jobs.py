"""Task lists: independent tasks that run as jobs of one task each, since queues and speeds act on jobs."""

import numpy as np
from msgspec.structs import replace

from swarmlab.laboratory.traces.trace import ENDLESS, NO_JOB, Trace, with_columns

#: The transform that a run applies to a task list.
TO_JOBS = "jobs:per=task,request=1"
#: Key in `Trace.about`: the jobs are those of a task list.
TASK_LIST = "task_list"


def is_task_list(trace: Trace) -> bool:
    """Return whether some tasks end, and all can become jobs without losing a rule or their node."""
    if trace.jobs or trace.start or any(kind.service or kind.max_replicas for kind in trace.kinds):
        return False
    if any(key.startswith("swarmlab.") for kind in trace.kinds for key in kind.labels):
        return False
    return bool((trace.lifetime != ENDLESS).any())


def mark_task_list(trace: Trace) -> Trace:
    """Return the trace with `TASK_LIST`."""
    return replace(trace, about={**trace.about, TASK_LIST: True})


def split_batches(trace: Trace) -> Trace:
    """Return the trace with a batch for each task outside jobs."""
    begins = (np.diff(trace.batch, prepend=-1) > 0) | (trace.job == NO_JOB)
    return mark_task_list(with_columns(trace, batch=np.cumsum(begins)))
