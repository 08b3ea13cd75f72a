"""Splits jobs that use many processors into tasks that start together."""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

from swarmlab import api

#: Amount of CPU that counts as a processor.
PROCESSOR = 10**9
#: Maximum number of tasks of a job.
MAX_JOB_TASKS = 1_000_000


class JobSplit(NamedTuple):
    """How a job becomes tasks: one for each node, one for each `processors`, or a single one.

    The processors of a job are its GPUs if it has any, otherwise its CPUs.
    """

    #: 0: one task for each node of the job; -1: one for the whole job.
    processors: int = 0


NODES = JobSplit()
PROCESSORS = JobSplit(1)
WHOLE = JobSplit(-1)
_NAMED = {"node": NODES, "processor": PROCESSORS, "job": WHOLE}


def parse_split(text: str) -> JobSplit:
    """Parse the setting `per`: `node`, `processor`, `job`, or a number of processors.

    Raises:
        InvalidSpec: The text is something else.
    """
    if text in _NAMED:
        return _NAMED[text]
    if text.isdecimal() and 0 < int(text) <= MAX_JOB_TASKS:
        return JobSplit(int(text))
    raise api.InvalidSpec(
        f"per={text}, wanted: node, processor, job, or a number of processors for each task such as 16"
    )


@lru_cache(1 << 16)
def split_job(job: api.Resources, nodes: int, split: JobSplit) -> Mapping[api.Resources, int]:
    """Return {resources of a task: number of such tasks} for a job that has these resources on all its nodes.

    All CPU and memory is divided in proportion; generic resources stay whole, so tasks may differ by one unit.
    """
    if split == WHOLE:
        return {job: 1}
    if split == NODES:
        return _divide(job, [(1, nodes)]) if nodes > 1 else {job: 1}
    gpus = next((item.discrete_resource_spec.value for item in job.generic if _is_gpu(item)), 0)  # type: ignore[union-attr]
    size, total = (split.processors, gpus) if gpus else (split.processors * PROCESSOR, job.nano_cpus)
    full, rest = divmod(total, size)
    return _divide(job, [(size, full), (rest, 1)]) if total > size else {job: 1}


def _is_gpu(item: api.GenericResource) -> bool:
    return item.discrete_resource_spec is not None and item.discrete_resource_spec.kind == "gpu"


def _divide(job: api.Resources, parts: Iterable[tuple[int, int]]) -> Mapping[api.Resources, int]:
    """Divide resources in proportion to the weights of (weight, number of parts)."""
    parts = [(weight, number) for weight, number in parts if weight and number]
    whole = sum(weight * number for weight, number in parts)
    found: Counter[api.Resources] = Counter()
    before = 0
    for weight, number in parts:
        # Rounded down: three thirds must fit on a node.
        size = api.Resources(job.nano_cpus * weight // whole, job.memory_bytes * weight // whole)
        if not job.generic:
            found[size] += number
            continue
        for _ in range(number):
            generic = _between(job.generic, before, before + weight, whole)
            found[api.Resources(size.nano_cpus, size.memory_bytes, generic)] += 1
            before += weight
    return found


def _between(
    resources: Iterable[api.GenericResource], first: int, last: int, whole: int
) -> tuple[api.GenericResource, ...]:
    """Return the units between two shares of `whole`, so that all shares together have all units."""
    amounts = [item.discrete_resource_spec for item in resources if item.discrete_resource_spec]
    found = [(item.kind, item.value * last // whole - item.value * first // whole) for item in amounts]
    return tuple(api.generic_amount(kind, value) for kind, value in found if value)
