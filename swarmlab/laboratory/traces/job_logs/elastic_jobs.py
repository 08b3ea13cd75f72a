"""Elastic jobs of a trace: their columns in a table, the step `elastic`, and the rules for their sizes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces.generation.distributions import (
    PortableRandom,
    Setting,
    distribution_parser,
    parse_positive,
    parse_span,
    share,
)
from swarmlab.laboratory.traces.jobs import MAX_JOB_TASKS
from swarmlab.laboratory.traces.tables.cells import parse_lifetime
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.trace import ENDLESS, Trace, factorize, job_bounds, with_note

SIZE_COLUMNS = ("min_size", "max_size", "resize_cost")
ELASTIC_SETTINGS = (
    Setting(
        "max", distribution_parser(parse_positive), None, "maximum tasks, or the job's size if larger (distribution)"
    ),
    Setting(
        "min", distribution_parser(parse_positive), "1", "minimum tasks, or the job's size if smaller (distribution)"
    ),
    Setting("cost", parse_span, "0", "time without progress after each resize"),
    Setting("share", share, "1", "probability that a job becomes elastic"),
)


def check_size_columns(table: TextTable) -> str:
    """Return why the columns of sizes may mean something else. If they mostly fit, skip the rows where they do not."""
    if "min_size" not in table or "max_size" not in table:
        return "elastic jobs need both min_size and max_size"
    least, most = (table.numbers(name, 0, MAX_JOB_TASKS, empty=np.nan, whole=True) for name in SIZE_COLUMNS[:2])
    if "node_count" in table or table.settings.split:
        return ""  # The tasks of a row are not known yet; `find_elastic_jobs` checks them.
    counts = table.numbers("count", 1, 10**6, empty=1, whole=True) * table.good
    totals = counts
    if key := next((column for column in ("job", "batch") if column in table), ""):
        jobs, _ = factorize(zip(table.peek(key), table.peek("arrival"), strict=True))
        totals = np.bincount(jobs, counts)[jobs].astype(np.float64)
    is_elastic = ((least > 0) | (most > 0)) & table.good
    bad = np.flatnonzero(((least < 1) | (least > totals) | (most < counts)) & is_elastic).tolist()
    is_foreign = table.is_foreign(len(bad), int(is_elastic.sum()))
    for row in bad:
        seen = f"{table.peek('min_size')[row]!r} to {table.peek('max_size')[row]!r}"
        why = f"a job with count {totals[row]:.0f} has the sizes {seen}, wanted: 1 <= min_size <= count <= max_size"
        if is_foreign:
            return why
        table.skip_row(row, why)
    if bad:
        table.flawed_headers += [table.headers.get(column, column) for column in SIZE_COLUMNS[:2]]
    return ""


def read_size_columns(table: TextTable) -> list[dict[str, int]]:
    """Return the values of `SIZE_COLUMNS` for each row; no rows if the table has none of them."""
    if not any(column in table for column in SIZE_COLUMNS):
        return []
    least, most = (table.numbers(name, 0, MAX_JOB_TASKS, empty=0, whole=True).tolist() for name in SIZE_COLUMNS[:2])
    costs = table.read_amounts("resize_cost", parse_lifetime, "seconds or a duration such as 30s, or nothing")
    return [
        {
            "min_size": int(low or bool(high)),
            "max_size": int(high or (low and MAX_JOB_TASKS)),
            "resize_cost": max(cost, 0),
        }
        for low, high, cost in zip(least, most, costs, strict=True)
    ]


def make_elastic(trace: Trace, settings: Mapping[str, Any], rng: PortableRandom) -> Trace:
    """Give jobs a least and a largest size, which include their own size."""
    if not trace.jobs:
        raise api.InvalidSpec(
            "elastic: the workload has no jobs, wanted: a log of jobs, or the transform `jobs` before"
        )
    jobs, rigid = list(trace.jobs), 0
    least, most = (np.round(settings[name].draw(rng, len(jobs))).clip(1, MAX_JOB_TASKS) for name in ("min", "max"))
    if least.min() > most.max() and settings["min"].name == settings["max"].name == "fixed":
        raise api.InvalidSpec(f"elastic: min is {least.min():g}, wanted: at most max, which is {most.max():g}")
    for job, tasks in _with_tasks(trace, np.flatnonzero(rng.uniform(len(jobs)) < settings["share"]).tolist()):
        if _are_equal_and_end(trace, tasks):
            low, high = min(int(least[job]), len(tasks)), max(int(most[job]), len(tasks))
            jobs[job] = replace(jobs[job], min_size=low, max_size=high, resize_cost=settings["cost"])
        else:
            rigid += 1
    trace = replace(trace, jobs=tuple(jobs))
    note = f"elastic: jobs that stay rigid, since their tasks differ or do not end: {rigid:,}"
    return with_note(trace, note) if rigid else trace


def find_elastic_jobs(trace: Trace) -> dict[int, range]:
    """Return {elastic job: its tasks}. Raises InvalidSpec if a job cannot have its sizes."""
    tasks_of = dict(
        _with_tasks(trace, [number for number, job in enumerate(trace.jobs) if job.max_size or job.resize_cost])
    )
    for number, tasks in tasks_of.items():
        job = trace.jobs[number]
        if not job.max_size:
            raise api.InvalidSpec(f"job {job.name} has a resize_cost but is rigid, wanted: min_size or max_size, too")
        if not 1 <= job.min_size <= len(tasks) <= job.max_size:
            raise api.InvalidSpec(
                f"job {job.name} has min_size {job.min_size}, count {len(tasks)} and max_size {job.max_size}, "
                "wanted: numbers of tasks with 1 <= min_size <= count <= max_size"
            )
        if not _are_equal_and_end(trace, tasks):
            raise api.InvalidSpec(f"the tasks of the elastic job {job.name} differ or do not end, wanted: equal ones")
    return tasks_of


def _with_tasks(trace: Trace, jobs: Sequence[int]) -> Iterator[tuple[int, range]]:
    if jobs:
        firsts, afters = job_bounds(trace)
        yield from ((job, range(firsts.item(job), afters.item(job))) for job in jobs)


def _are_equal_and_end(trace: Trace, tasks: range) -> bool:
    kinds, lifetimes = trace.kind[tasks.start : tasks.stop], trace.lifetime[tasks.start : tasks.stop]
    return bool(lifetimes[0] != ENDLESS and (kinds == kinds[0]).all() and (lifetimes == lifetimes[0]).all())
