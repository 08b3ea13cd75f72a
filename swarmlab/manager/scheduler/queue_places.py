"""Places in the queue, as the reasons of pending tasks. So `service ps`, `explain`, `top` and the page show them."""

from collections.abc import Collection, Iterator, Mapping
from datetime import UTC, datetime

from msgspec.structs import replace

from swarmlab import api
from swarmlab.manager.job_labels import PLACES, QUEUED, STOPPED, TOO_LARGE
from swarmlab.manager.scheduler.filters import count_shortages, pending_reason
from swarmlab.manager.scheduler.job_index import JobIndex
from swarmlab.manager.scheduler.turn_draft import JobPlan, TurnDraft, register_groups
from swarmlab.manager.scheduler.view import SchedulerView
from swarmlab.plugin import UNKNOWN_RUN_TIME, Host
from swarmlab.plugin.jobs import TurnReport


def describe_places(
    index: JobIndex,
    draft: TurnDraft,
    held: Mapping[str, JobPlan],
    too_large: Collection[str],
    host: Host,
    *,
    has_failed: bool,
) -> Iterator[tuple[api.Action, ...]]:
    """Yield the changes of the reasons after a turn that has neither started nor stopped a job."""
    view, report = draft.view, draft.last_report or TurnReport()
    texts = {job: _describe_held(job, found, index, view) for job, found in held.items()}
    waiting = [job for job in index.in_order() if index.states[job].started is None]
    texts |= {job: TOO_LARGE for job in waiting if job in too_large}
    waiting = [job for job in waiting if job not in too_large]
    known = set(waiting)
    order = dict.fromkeys((*(job for job in report.order if job in known), *waiting))
    for place, job in enumerate(order):
        parts = [
            f"{PLACES[place]} in the queue" if place < len(PLACES) else f"in the queue, after {len(PLACES)} or more"
        ]
        if place < len(PLACES) and job in report.reservations:
            parts.append(_describe_start(report.reservations[job], view.now))
        parts.append(next(iter(index.tasks[job].values())).annotations.labels.get(STOPPED, ""))
        if place < len(PLACES):
            parts.append(
                f"the room is reserved for {report.delays[job]}"
                if report.delays.get(job)
                else _lacking(job, index, view)
            )
            if has_failed:
                parts.append(f"the queue {host.hooks.queues[0].plugin} has failed, so each job starts when it fits")
            elif draft.over_budget & {job, ""}:
                is_faulty = host.caller.has_faults
                parts.append(
                    "nothing is preempted after a plugin's fault"
                    if is_faulty
                    else "the budget of preemptions is used up"
                )
        texts[job] = "; ".join(filter(None, parts))
    for job, text in texts.items():
        for task in index.tasks[job].values():
            if task.status.state is api.TaskState.PENDING and task.status.err != text:
                status = replace(task.status, timestamp=view.now, message=QUEUED, err=text)
                yield (api.Update(replace(task, status=status)),)


def _describe_held(job: str, found: JobPlan, index: JobIndex, view: SchedulerView) -> str:
    nodes = dict.fromkeys(found.nodes(view))
    stopping = {
        other
        for name, other in index.stopping.items()
        if (task := view.snapshot.task(name)) is not None and (task.node_id in nodes or other == job)
    }
    names = [api.node_name(node) or node.id for node in map(view.snapshot.node, nodes) if node is not None]
    text = f"room on {_shorten(sorted(names))} is reserved for it"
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


def _lacking(job: str, index: JobIndex, view: SchedulerView) -> str:
    """Return why the nodes have no room for the job; empty if they have."""
    for group in register_groups(job, index, view):
        room = int(view.capacity(group).sum())
        if not room:
            return str(pending_reason(count_shortages(view.refusals(group))))
        if room < group.count:
            return f"room for {room} of {group.count} tasks"
    return ""
