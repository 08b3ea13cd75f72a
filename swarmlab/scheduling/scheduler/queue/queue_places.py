"""Writes each job's queue position into its pending reason, for `service ps`, `explain`, `top` and the web UI."""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import UNKNOWN_RUN_TIME
from swarmlab.plugin_host.queues.job_placer import TurnReport
from swarmlab.scheduling.facts.job_labels import PLACES, QUEUED, STOPPED
from swarmlab.scheduling.facts.pending_causes import NEVER_FITS, TURN
from swarmlab.scheduling.scheduler.queue.job_index import JobIndex
from swarmlab.scheduling.scheduler.queue.job_plans import (
    JobPlan,
    why_no_room,
)
from swarmlab.scheduling.scheduler.queue.turn_draft import TurnDraft
from swarmlab.scheduling.scheduler.views.view import SchedulerView


def describe_places(
    index: JobIndex,
    draft: TurnDraft,
    held: Mapping[str, JobPlan],
    misfits: Mapping[str, str],
    limit: str,
    *,
    has_failed: bool,
) -> Iterator[tuple[api.Action, ...]]:
    """Yield the updates of the jobs' pending reasons, after a turn that neither started nor stopped a job.

    `misfits` is {job that can never fit, and so is not in the queue: reason}. `limit` says why preemptions were
    refused, or what happens because the queue has failed.
    """
    view, report = draft.view, draft.last_report or TurnReport()
    texts = {job: _describe_held(job, found, index, view) for job, found in held.items()}
    texts |= {job: f"not in the queue, since even without other jobs there is {why}" for job, why in misfits.items()}
    causes = {job: api.PendingCause(NEVER_FITS if job in misfits else TURN) for job in texts}
    waiting = dict.fromkeys(job for job in index.in_order() if index.states[job].started is None and job not in misfits)
    for place, job in enumerate({**dict.fromkeys(job for job in report.order if job in waiting), **waiting}):
        stopped = next(iter(index.tasks[job].values())).annotations.labels.get(STOPPED, "")
        parts = [f"in the queue, after {len(PLACES)} or more", stopped]
        if place < len(PLACES):
            start, delayed = report.reservations.get(job), report.delays.get(job)
            parts = [
                f"{PLACES[place]} in the queue",
                "" if start is None else _describe_start(start, view.now),
                stopped,
                why_no_room(job, index, view) or (f"the capacity is reserved for {delayed}" if delayed else ""),
                limit if has_failed or draft.over_budget & {job, ""} else "",
            ]
        texts[job] = "; ".join(filter(None, parts))
        causes[job] = api.PendingCause(TURN, (str(min(place, len(PLACES)) + 1),))
    for job, text in texts.items():
        for task in index.tasks[job].values():
            if task.status.state is api.TaskState.PENDING and task.status.err != text:
                status = replace(task.status, timestamp=view.now, message=QUEUED, err=text, cause=causes[job])
                yield (api.Update(replace(task, status=status)),)


def _describe_held(job: str, found: JobPlan, index: JobIndex, view: SchedulerView) -> str:
    nodes = dict.fromkeys(found.nodes(view))
    stopping = {
        other
        for name, other in index.stopping.items()
        if (task := view.snapshot.task(name)) is not None and (task.node_id in nodes or other == job)
    }
    names = [api.node_name(node) or node.id for node in map(view.snapshot.node, nodes) if node is not None]
    text = f"capacity on {_shorten(sorted(names))} is reserved for it"
    return (
        f"{text}; waits until {_shorten(sorted(stopping))} {'has' if len(stopping) == 1 else 'have'} stopped"
        if stopping
        else text
    )


def _shorten(names: list[str]) -> str:
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")


def _describe_start(start: int, now: api.Instant) -> str:
    if start - now >= UNKNOWN_RUN_TIME // 2:
        return "expected after a job without the label swarmlab.runtime"
    moment = datetime.fromtimestamp(max(start, now) // api.SECOND, UTC)
    return f"expected at {moment:%H:%M:%S} UTC" + (f" on {moment:%Y-%m-%d}" if start - now > 12 * api.HOUR else "")
