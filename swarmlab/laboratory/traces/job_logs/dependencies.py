"""Dependencies between the jobs of a trace: their text, the jobs that a name stands for, and the check for cycles."""

import re
from collections.abc import Iterable, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import NO_DETAILS, JobDetails
from swarmlab.laboratory.traces.tables.cells import EMPTY, parse_time
from swarmlab.laboratory.traces.trace import LISTED_IN_NOTE, TraceJob

SINGLETON = "singleton"
DEPENDENCIES_WANTED = "names of jobs, or conditions such as afterok:7:8,after:9+10"
#: PBS has a second name for each kind. Its kinds `before...` and `on` repeat what the other job says.
_KIND = re.compile(r"(after(?:ok|any|notok|corr|burstbuffer)?|before[a-z]*|on)(?:start)?(?:array)?:(.+)")
_NONE = EMPTY | {"(null)", "-1"}


class WrittenDependency(NamedTuple):
    """A dependency as a log has it, with any of Slurm's kinds."""

    kind: str
    job: str = ""
    delay: int = 0


def parse_dependencies(cell: str) -> tuple[WrittenDependency, ...]:
    """Parse a list of names, or the value of `sbatch --dependency`. Raises ValueError."""
    text = re.sub(r"""\((unfulfilled|failed)\)|["']""", "", cell)
    if text[:1] + text[-1:] in ("[]", "{}"):
        text = text[1:-1]
    needs = []
    for part in re.split(r"[,;|?\s]+", text):
        if part == SINGLETON:
            needs.append(WrittenDependency(SINGLETON))
        elif condition := _KIND.fullmatch(part):
            for target in condition[2].split(":") if condition[1].startswith("after") else ():
                job, _, delay = target.partition("+")
                needs.append(WrittenDependency(condition[1], job.removesuffix("_*"), parse_time(delay or "0", "min")))
        elif re.match("after[a-z]*:", part):
            raise ValueError
        elif part and part.lower() not in _NONE:
            needs.append(WrittenDependency("afterok", part))
    return tuple(needs)


def format_dependencies(details: JobDetails) -> str:
    """Return the text for `parse_dependencies`."""
    parts = (f"{need.kind}:{need.job}" + (f"+{need.delay}ns" if need.delay else "") for need in details.needs)
    return ("?" if details.needs_one else ",").join(parts)


def index_names(jobs: Sequence[TraceJob]) -> dict[str, list[int]]:
    """Return {name of a job or of an array: indices of its jobs}."""
    members: dict[str, list[int]] = {}
    for number, job in enumerate(jobs):
        for name in names_of(job):
            members.setdefault(name, []).append(number)
    return members


def names_of(job: TraceJob) -> tuple[str, ...]:
    """Return the names by which others can depend on a job."""
    return (job.name,) if job.details.array in ("", job.name) else (job.name, job.details.array)


def check_cycles(jobs: Iterable[TraceJob], source: object) -> None:
    """Raise InvalidSpec if jobs wait for each other. The message begins with `source`."""
    graph = TopologicalSorter[str]()
    for job in jobs:
        if job.details.needs:
            graph.add(job.name, *(need.job for need in job.details.needs))
            for array in names_of(job)[1:]:
                graph.add(array, job.name)
    try:
        graph.prepare()
    except CycleError as error:
        first, *others = reversed(error.args[1])
        if len(others) > LISTED_IN_NOTE:
            others[LISTED_IN_NOTE - 2 : -1] = [f"a chain of {len(others) - LISTED_IN_NOTE + 1:,} more"]
        cycle = f"job {first} needs {', which needs '.join(others)}"
        raise api.InvalidSpec(f"{source}: {cycle}; wanted: dependencies without a cycle") from None


def join_jobs(parts: Sequence[Sequence[TraceJob]]) -> list[TraceJob]:
    """Return the jobs of all parts, with names by which no dependency or array reaches into another part."""
    if not any(job.details.needs or job.details.array for part in parts for job in part):
        return [job for part in parts for job in part]
    taken: set[str] = set()
    joined = []
    for number, part in enumerate(parts, 1):
        names = {name: name for job in part for name in (*names_of(job), *(need.job for need in job.details.needs))}
        for name in names:
            while names[name] in taken:
                names[name] += f"-{number}"
            taken.add(names[name])
        for job in part:
            details = job.details
            if details != NO_DETAILS:
                needs = tuple(replace(need, job=names[need.job]) for need in details.needs)
                details = replace(details, array=names.get(details.array, ""), needs=needs)
            joined.append(replace(job, name=names[job.name], details=details))
    return joined
