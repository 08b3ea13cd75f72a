"""Describes the runs of a candidate in sentences that help to write the next one."""

from collections.abc import Iterator, Sequence

import numpy as np

from swarmlab import api
from swarmlab.laboratory.ab.metric_changes import MetricChange
from swarmlab.laboratory.ab.summary import describe_change
from swarmlab.studies.strategy_search.judged_run import JudgedRun, WaitingKind
from swarmlab.studies.strategy_search.scoring import EQUAL, ScorePart

#: Maximum number of kinds of waiting tasks in the feedback.
_KINDS = 3
#: Differences of a part's score that are not worth a sentence.
_SAME = 0.005


def describe_runs(
    parts: Sequence[ScorePart], baseline: Sequence[JudgedRun], candidate: Sequence[JudgedRun], name: str
) -> tuple[str, ...]:
    """Return the part that lost most, the worst moment, and the tasks that waited. `name` is that of the baseline."""
    return (
        *_describe_parts(parts, name),
        *_describe_worst_moment(baseline, candidate, name),
        *_describe_worst_job(baseline, candidate, name),
        *_describe_waits(baseline, candidate, name),
    )


def _describe_parts(parts: Sequence[ScorePart], name: str) -> Iterator[str]:
    worst, best = min(parts, key=lambda part: part.score), max(parts, key=lambda part: part.score)
    if worst.score < EQUAL - _SAME:
        yield f"Lost most against {name}: {_describe_part(worst)}."
    if best.score > EQUAL + _SAME:
        yield f"Gained most: {_describe_part(best)}."
    if best.score <= EQUAL + _SAME and worst.score >= EQUAL - _SAME:
        yield f"No part differs from {name} by an amount that matters."


def _describe_part(part: ScorePart) -> str:
    difference = part.candidate - part.baseline
    change = MetricChange(metric=part.metric, baseline=part.baseline, candidate=part.candidate, difference=difference)
    return describe_change(change)


def _describe_worst_moment(baseline: Sequence[JudgedRun], candidate: Sequence[JudgedRun], name: str) -> Iterator[str]:
    """Describe the sample with most waiting tasks beyond the baseline's. It names no seed, which may be secret."""
    moments = [
        (at, run, new, old)
        for run, (one, other) in enumerate(zip(baseline, candidate, strict=True), 1)
        for at, old, new in zip(
            other.result.at,
            # Runs of jobs last until the last one ends, so their samples have other times.
            np.interp(other.result.at, one.result.at, one.result.series["waiting"], right=0.0).tolist(),
            other.result.series["waiting"],
            strict=True,
        )
    ]
    seconds, run, waiting, usual = max(moments, key=lambda moment: moment[2] - moment[3])
    if waiting > usual:
        at = api.format_duration(round(seconds) * api.SECOND)
        yield (
            f"Worst moment: {at} after the start of run {run}, "
            f"{waiting:.0f} tasks wait for a node, with {name} {usual:.0f}."
        )


def _describe_worst_job(baseline: Sequence[JudgedRun], candidate: Sequence[JudgedRun], name: str) -> Iterator[str]:
    """Describe the job whose end is most behind that under the baseline."""
    delays = [
        (new.end_seconds - old.end_seconds, run, new)
        for run, (one, other) in enumerate(zip(baseline, candidate, strict=True), 1)
        for old, new in zip(one.result.jobs, other.result.jobs, strict=True)
        if old.end_seconds is not None and new.end_seconds is not None and new.end_seconds >= old.end_seconds + 1
    ]
    if delays:
        seconds, run, job = max(delays, key=lambda delay: delay[0])
        late = api.format_duration(round(seconds) * api.SECOND)
        tasks = api.count_of(job.tasks, "task")
        yield f"Worst job: {job.job} of run {run}, with {tasks}, ends {late} later than with {name}."


def _describe_waits(baseline: Sequence[JudgedRun], candidate: Sequence[JudgedRun], name: str) -> Iterator[str]:
    usual = _sum_kinds(baseline)
    for kind in sorted(_sum_kinds(candidate).values(), key=lambda kind: (-kind.seconds, kind.name))[:_KINDS]:
        longest = api.format_duration(round(kind.longest) * api.SECOND)
        before = usual[kind.name].tasks if kind.name in usual else 0
        yield (
            f"{api.count_of(kind.tasks, 'task')} of {kind.name} waited, the longest {longest} (with {name}: {before}): "
            f"{kind.reason}."
        )


def _sum_kinds(runs: Sequence[JudgedRun]) -> dict[str, WaitingKind]:
    """Return the waiting tasks of all runs together, with the reason of the run in which they waited most."""
    found: dict[str, WaitingKind] = {}
    for kind in sorted((kind for run in runs for kind in run.waiting), key=lambda kind: -kind.seconds):
        known = found.get(kind.name)
        found[kind.name] = (
            kind
            if known is None
            else WaitingKind(
                name=kind.name,
                tasks=known.tasks + kind.tasks,
                seconds=known.seconds + kind.seconds,
                longest=max(known.longest, kind.longest),
                reason=known.reason,
            )
        )
    return found
