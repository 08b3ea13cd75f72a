"""The steps `workflows` and `arrays`, which join consecutive jobs."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import JobDependency
from swarmlab.laboratory.traces.generation.distributions import (
    PortableRandom,
    RandomLaw,
    Setting,
    count,
    distribution_parser,
    parse_positive,
)
from swarmlab.laboratory.traces.trace import NO_JOB, Trace, TraceJob, job_bounds, with_columns

#: Most dependencies that `workflows` draws. Each takes about 100 bytes.
MAX_DEPENDENCIES = 20_000_000
_SIZE = Setting("size", distribution_parser(parse_positive), None, "jobs that arrive together (distribution)")
WORKFLOW_SETTINGS = (
    _SIZE,
    Setting("needs", distribution_parser(count), "choice:0:1:2", "dependencies per job (distribution)"),
    Setting("width", parse_positive, "8", "number of preceding jobs from which dependencies are drawn"),
)
ARRAY_SETTINGS = (_SIZE, Setting("throttle", count, "0", "maximum concurrent jobs per array; 0: no limit"))


def make_workflows(trace: Trace, settings: Mapping[str, Any], rng: PortableRandom) -> Trace:
    """Let each job need some of those before it in its workflow."""
    firsts, jobs = _draw_groups(trace, "workflows", settings["size"], rng), []
    counts = np.round(settings["needs"].draw(rng, len(firsts))).clip(0, len(firsts)).astype(np.int64).tolist()
    total = sum(min(counts[number], number - first, settings["width"]) for number, first in enumerate(firsts))
    if total > MAX_DEPENDENCIES:
        raise api.InvalidSpec(f"workflows: {total:,} dependencies, wanted: at most {MAX_DEPENDENCIES:,}; lower needs")
    for number, (job, first) in enumerate(zip(trace.jobs, firsts, strict=True)):
        distances = rng.permutation(min(number - first, settings["width"]))[: counts[number]]
        needs = tuple(JobDependency(trace.jobs[other].name) for other in sorted(number - 1 - distances))
        jobs.append(replace(job, details=replace(job.details, needs=needs, needs_one=False)))
    return _submit_together(trace, jobs, firsts)


def make_arrays(trace: Trace, settings: Mapping[str, Any], rng: PortableRandom) -> Trace:
    """Give each job an array."""
    firsts = _draw_groups(trace, "arrays", settings["size"], rng)
    jobs = [
        replace(job, details=replace(job.details, array=f"array-{first + 1}", throttle=settings["throttle"]))
        for job, first in zip(trace.jobs, firsts, strict=True)
    ]
    return _submit_together(trace, jobs, firsts)


def _draw_groups(trace: Trace, step: str, size: RandomLaw, rng: PortableRandom) -> list[int]:
    """Return for each job the first one of its group."""
    if not (total := len(trace.jobs)):
        raise api.InvalidSpec(
            f"{step}: the workload has no jobs, wanted: a log of jobs, or the transform `jobs` before"
        )
    bounds = np.append(0, np.cumsum(np.round(size.draw(rng, total)).clip(1, total).astype(np.int64)))
    firsts: list[int] = bounds[np.searchsorted(bounds, np.arange(total), side="right") - 1].tolist()
    return firsts


def _submit_together(trace: Trace, jobs: list[TraceJob], firsts: list[int]) -> Trace:
    """Return the trace with these jobs, each with the arrival, user and account of the first one of its group."""
    arrivals = trace.at[job_bounds(trace)[0][firsts]]
    owned = [
        replace(job, user=first.user, recorded_wait=None, details=replace(job.details, account=first.details.account))
        for job, first in zip(jobs, map(jobs.__getitem__, firsts), strict=True)
    ]
    return with_columns(trace, jobs=owned, at=np.where(trace.job == NO_JOB, trace.at, arrivals[trace.job]))
