"""Gantt chart of jobs: stacks their periods by size, and shows them in a page."""

import heapq
import json
from bisect import bisect
from collections.abc import Mapping, Sequence
from html import escape
from pathlib import Path
from typing import NamedTuple

from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.plugin import JobPeriod, JobResult

#: A chart has the periods that begin first. A page with two such runs takes about 10 MB.
MAX_PERIODS = 50_000
#: Sizes are stacked in thousandths, so that their sums are exact.
_UNIT = 1000


class GanttBox(NamedTuple):
    """Rectangle of a period. A period has several if no gap is high enough."""

    period: JobPeriod
    bottom: float
    height: float


def gantt_resource(run: RunResult) -> str:
    """Return the field of jobs that the chart stacks: "gpus" if most jobs have some, otherwise "cpus"."""
    return "gpus" if 2 * sum(job.gpus > 0 for job in run.jobs) > len(run.jobs) else "cpus"


def stack_periods(periods: Sequence[JobPeriod], resource: str) -> list[GanttBox]:
    """Return boxes that do not overlap, below the highest sum of the resource. `periods` are sorted by start."""
    sized = [
        (period, size)
        for period in periods[:MAX_PERIODS]
        if (size := round(getattr(period, resource) * _UNIT)) and period.end_seconds > period.start_seconds
    ]
    changes = [change for one, size in sized for change in ((one.start_seconds, size), (one.end_seconds, -size))]
    used = peak = 0
    for _, change in sorted(changes):
        used += change
        peak = max(peak, used)
    #: Sorted (bottom, top) of the gaps, and a heap of (end, bottom, top) of the boxes.
    gaps, ends, boxes = [(0, peak)], list[tuple[float, int, int]](), []
    for period, size in sized:
        while ends and ends[0][0] <= period.start_seconds:
            _add_gap(gaps, *heapq.heappop(ends)[1:])
        rest = size
        while rest:
            heights = [min(top - bottom, rest) for bottom, top in gaps]
            place = heights.index(height := max(heights))
            bottom, top = gaps[place]
            gaps[place : place + 1] = [(bottom + height, top)] if bottom + height < top else []
            heapq.heappush(ends, (period.end_seconds, bottom, bottom + height))
            boxes.append(GanttBox(period, bottom / _UNIT, height / _UNIT))
            rest -= height
    return boxes


def _add_gap(gaps: list[tuple[int, int]], bottom: int, top: int) -> None:
    """Insert a gap, and join it with its neighbours."""
    place = bisect(gaps, (bottom, top))
    if place < len(gaps) and gaps[place][0] == top:
        top = gaps.pop(place)[1]
    if place and gaps[place - 1][1] == bottom:
        place -= 1
        bottom = gaps.pop(place)[0]
    gaps.insert(place, (bottom, top))


def gantt_html(runs: Mapping[str, RunResult]) -> str:
    """Return the charts of {name: run with jobs} with one time axis, and their script."""
    resource = gantt_resource(next(iter(runs.values())))
    word = {"cpus": "CPUs", "gpus": "GPUs"}[resource]
    data = {"resource": word, "arms": [_arm_data(name, run, resource) for name, run in runs.items()]}
    # JSON in a script element ends at the first "</", whatever it belongs to.
    text = json.dumps(data, separators=(",", ":")).replace("<", "\\u003c")
    notes = [
        f"Each box is a job, as high as its {word}; its place is not that of a node.",
        "Point at a box or tap it for details, and drag to zoom in.",
    ]
    for name, run in runs.items():
        if len(run.periods) > MAX_PERIODS:
            notes.append(f"{name} shows the first {MAX_PERIODS:,} of {len(run.periods):,} starts.")
    if any(job.resizes for run in runs.values() for job in run.jobs):
        notes.append("A resize begins a new box.")
    if hidden := max(sum(not getattr(job, resource) for job in run.jobs) for run in runs.values()):
        notes.append(f"Jobs without {word} have no box: {hidden:,}.")
    script = Path(__file__).with_suffix(".js").read_text("utf-8")
    return (
        f"<p class=note>{escape(' '.join(notes))}</p>\n"
        f'<div class=gantt><script type="application/json">{text}</script><script type="module">{script}</script></div>'
    )


def _arm_data(name: str, run: RunResult, resource: str) -> dict[str, object]:
    """Return the rows that `gantt.js` describes."""
    boxes = stack_periods(run.periods, resource)
    periods = run.periods[:MAX_PERIODS]
    last = periods[-1].start_seconds if len(periods) < len(run.periods) else float("inf")
    jobs = [job for job in run.jobs if job.arrival_seconds <= last]
    place = {job.job: number for number, job in enumerate(jobs)}
    return {
        "name": name,
        "jobs": [
            (job.job, job.user, *map(_short, (getattr(job, resource), job.arrival_seconds, _left_at(job))))
            for job in jobs
        ],
        "boxes": [
            (place[one.job], *map(_short, (one.start_seconds, one.end_seconds, bottom, height)))
            for one, bottom, height in boxes
        ],
    }


def _left_at(job: JobResult) -> float | None:
    return job.cancelled_seconds if job.end_seconds is None else job.end_seconds


def _short(value: float | None) -> float | None:
    return None if value is None else int(value) if value == int(value) else round(value, 3)
