"""Run time counter: collects histograms of the run times of ended tasks, and keeps them in the store.

Each service and each task size has a separate resource, so a write contains only what changed. As resources, the
histograms are replicated, and part of snapshots and recordings. A cluster writes none until a strategy or plugin reads
`ClusterView.run_times`.
"""

import math
from collections.abc import Iterable, Sequence
from functools import lru_cache
from hashlib import blake2s
from typing import NamedTuple

import msgspec
import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import (
    RETRY_TIMER,
    Effect,
    Event,
    ProposalItem,
    ProposalQueue,
    Proposed,
    Record,
    TimerFired,
)
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot
from swarmlab.plugin import AGE_CLASSES, Reservation, RunTimeHistory, RunTimes
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.job_labels import STOPPED
from swarmlab.scheduling.facts.task_states import has_stopped, is_live
from swarmlab.scheduling.moves import MOVE_FROM, is_move, running_since
from swarmlab.scheduling.scheduler.columns.demand import occupies_node, reservation_of

#: Kind of the run time resources. Their ids are fixed, so no object can be created twice.
RUN_TIMES_KIND = "swarmlab.runtimes"
_EXTENSION_ID = api.ExtensionId("swarmlabruntimes000000000")
_TOTALS_ID = api.ResourceId("swarmlabruntimes000000001")
#: Most task sizes and services with a histogram. The least recently updated are evicted.
MAX_SIZES, MAX_SERVICES = 200, 500
#: A histogram that counts more ended tasks than this is halved, so that old runs lose weight.
MAX_ENDED = 1000

_STARTS = np.array(AGE_CLASSES, np.float64)
_WIDTHS = np.diff(_STARTS, append=np.inf)
_KEY_ENCODER = msgspec.json.Encoder(order="sorted")


class EndedRun(NamedTuple):
    """The run of a task that has ended, or was requested to stop."""

    at: api.Instant
    #: Name of the task's service; empty for a standalone task.
    service: str
    reservation: Reservation
    duration: api.Duration
    #: Whether the run was cut short by a node loss, a drain or a preemption, so that `duration` is a lower bound.
    is_lost: bool = False


class _Totals(api.Value, frozen=True, forbid_unknown_fields=True):
    """The fields of `RunTimeHistory` that belong to no size or service."""

    tasks: int = 0
    moves: int = 0


def run_time(task: api.Task, now: api.Instant) -> api.Duration:
    """Return the time since the task began to run; 0 if it does not run."""
    return api.Duration(max(0, now - (running_since(task) or now)))


def to_ended_run(task: api.Task, duration: api.Duration, at: api.Instant, *, is_lost: bool = False) -> EndedRun:
    """Return the run of a task that ended at that instant."""
    service = task.service_annotations.name if task.service_id else ""
    return EndedRun(at, service, reservation_of(task.spec), duration, is_lost)


def find_runs(view: Snapshot, changes: Iterable[api.Change], now: api.Instant) -> tuple[list[EndedRun], int]:
    """Return the task runs that a commit ends, and the number of moves that it begins. `view` is the store after it."""
    runs, moves = [], 0
    for change in changes:
        task = change.object
        if type(task) is not api.Task:
            continue
        if change.kind is api.ChangeKind.CREATED:
            moves += is_move(task)
            continue
        is_removed = change.kind is api.ChangeKind.REMOVED
        before = task if is_removed else change.old
        assert isinstance(before, api.Task), "an update has the old state"
        # A run ends with the request to stop: a lost node may report the end much later, or never.
        if not _is_under_way(before) or (_is_under_way(task) and not is_removed):
            continue
        # A short task may complete before it is reported as running.
        has_run = before.status.state is api.TaskState.RUNNING or task.status.state is api.TaskState.COMPLETE
        if has_run and not _is_continued(task, view):
            is_stopped = not is_live(task) and STOPPED in task.annotations.labels
            is_cut_off = is_stopped or not api.hosts_tasks(view.node(task.node_id))
            is_lost = task.status.state is not api.TaskState.COMPLETE and is_cut_off
            runs.append(to_ended_run(before, run_time(before, now), now, is_lost=is_lost))
    return runs, moves


def _is_under_way(task: api.Task) -> bool:
    return occupies_node(task) and is_live(task)


def _is_continued(task: api.Task, view: Snapshot) -> bool:
    """Return whether the run continues in a move's other task: the new task, or the old task if the move failed."""
    others = view.tasks_in(task.service_id, task.slot) if task.service_id and task.slot else ()
    return any(
        (other.annotations.labels.get(MOVE_FROM) == task.id or task.annotations.labels.get(MOVE_FROM) == other.id)
        and is_live(other)
        and not has_stopped(other)
        for other in others
    )


def with_runs(history: RunTimeHistory, runs: Sequence[EndedRun], moves: int) -> RunTimeHistory:
    """Return a copy of the history with these runs added, and with `moves` more moves counted."""
    if not runs:
        return replace(history, moves=history.moves + moves)
    by_size: dict[bytes, list[EndedRun]] = {}
    by_service: dict[str, list[EndedRun]] = {}
    for run in runs:
        by_size.setdefault(_KEY_ENCODER.encode(run.reservation), []).append(run)
        if run.service:
            by_service.setdefault(run.service, []).append(run)
    sizes = {_KEY_ENCODER.encode(times.reservation): times for times in history.sizes}
    sizes |= {key: _add_runs(sizes.get(key, RunTimes()), own) for key, own in by_size.items()}
    services = {name: _add_runs(history.of_service(name), own) for name, own in by_service.items()}
    rows = (*_latest(sizes.values(), MAX_SIZES), *_latest({**history.services, **services}.values(), MAX_SERVICES))
    return _to_history(sorted(rows, key=_resource_id), _Totals(history.tasks + len(runs), history.moves + moves))


def _add_runs(times: RunTimes, runs: Sequence[EndedRun]) -> RunTimes:
    ages = np.array([run.duration for run in runs]) / api.SECOND
    classes = np.searchsorted(_STARTS, ages[[not run.is_lost for run in runs]], side="right") - 1
    ended = times.ended + np.bincount(classes, minlength=len(_STARTS))
    seconds = times.seconds + np.clip(ages[:, None] - _STARTS, 0, _WIDTHS).sum(axis=0)
    while ended.sum() > MAX_ENDED:
        ended, seconds = ended / 2, seconds / 2
    return RunTimes(
        service=times.service,
        reservation=runs[-1].reservation,
        ended=tuple(ended.round(3).tolist()),
        seconds=tuple(seconds.round(3).tolist()),
        updated_at=runs[-1].at,
    )


def _latest(rows: Iterable[RunTimes], count: int) -> list[RunTimes]:
    return sorted(rows, key=lambda times: -times.updated_at)[:count]


def _to_history(rows: Sequence[RunTimes], totals: _Totals) -> RunTimeHistory:
    """Build the history from the histograms of sizes and services, which must be sorted by resource id."""
    return RunTimeHistory(
        sizes=tuple(times for times in rows if not times.service),
        services={times.service: times for times in rows if times.service},
        tasks=totals.tasks,
        moves=totals.moves,
    )


# --- the store


def is_counting(view: Snapshot) -> bool:
    """Return whether the cluster counts run times."""
    return view.by_name(api.Extension, RUN_TIMES_KIND) is not None


def load_run_times(view: Snapshot) -> RunTimeHistory:
    """Return the stored run times. Resources that are not valid are left out; the counter reports and removes them."""
    found = [_decode(resource) for resource in _resources(view)]
    totals = next((row for row in found if isinstance(row, _Totals)), _Totals())
    return _to_history([row for row in found if isinstance(row, RunTimes)], totals)


def save_run_times(view: Snapshot, history: RunTimeHistory) -> list[api.Action]:
    """Return the actions that make `history` the stored run times."""
    wanted: dict[api.ResourceId, RunTimes | _Totals] = {_TOTALS_ID: _Totals(history.tasks, history.moves)}
    wanted |= {_resource_id(times): times for times in (*history.sizes, *history.services.values())}
    stored = {resource.id: resource for resource in _resources(view)}
    actions: list[api.Action] = [api.Delete(api.Resource, key) for key in stored if key not in wanted]
    if not is_counting(view):
        name, about = api.Annotations(RUN_TIMES_KIND), "the run times of ended tasks, by size and by service, as JSON"
        actions.append(api.Create(api.Extension(id=_EXTENSION_ID, annotations=name, description=about)))
    for key, row in wanted.items():
        before = stored.get(key)
        if before is None or _decode(before) != row:
            payload = api.AnyValue(type_url=RUN_TIMES_KIND, value=msgspec.json.encode(row))
            new = api.Resource(id=key, annotations=api.Annotations(key), kind=RUN_TIMES_KIND, payload=payload)
            actions.append(api.Create(new) if before is None else api.Update(replace(before, payload=payload)))
    return actions


def _resources(view: Snapshot) -> list[api.Resource]:
    return [resource for resource in view.all(api.Resource) if resource.kind == RUN_TIMES_KIND]


def _resource_id(times: RunTimes) -> api.ResourceId:
    return _to_id(times.service or _KEY_ENCODER.encode(times.reservation))


@lru_cache(2 * (MAX_SIZES + MAX_SERVICES))
def _to_id(key: str | bytes) -> api.ResourceId:
    return api.ResourceId(blake2s(key.encode() if isinstance(key, str) else key).hexdigest()[: len(_TOTALS_ID)])


def _decode(resource: api.Resource) -> RunTimes | _Totals | str:
    """Return the content of a resource, or why it is not valid. Clients can write resources, too."""
    return _decode_payload(resource.id, resource.payload.value if resource.payload is not None else b"")


@lru_cache(2 * (MAX_SIZES + MAX_SERVICES))
def _decode_payload(key: api.ResourceId, data: bytes) -> RunTimes | _Totals | str:
    try:
        if key == _TOTALS_ID:
            return msgspec.json.decode(data, type=_Totals)
        times = msgspec.json.decode(data, type=RunTimes)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        return str(error)
    for numbers in (times.ended, times.seconds):
        if len(numbers) != len(AGE_CLASSES) or min(numbers) < 0 or not math.isfinite(sum(numbers)):
            return f"{list(numbers)}, wanted: {len(AGE_CLASSES)} numbers from 0 on"
    return times if key == _resource_id(times) else f"its content belongs to the resource {_resource_id(times)}"


class RunTimeCounter:
    """Component that adds the run time of each ended task to the stored histograms. Lives for one leader term.

    Counting begins when a strategy or plugin of `host` first reads run times, and later leaders continue it. Runs that
    end during a proposal go into the next proposal, and are lost if the leader changes before that.
    """

    name = "runtimes"

    def __init__(self, host: Host) -> None:
        self._host = host
        #: Each proposal is tagged with the number of runs and the number of moves that it stores.
        self._proposals: ProposalQueue[tuple[int, int]] = ProposalQueue()
        self._reset(EMPTY)

    def _reset(self, view: Snapshot) -> None:
        self._view, self._is_counting = view, is_counting(view)
        self._proposals.reset()
        #: Runs and moves that are not stored yet.
        self._runs: list[EndedRun] = []
        self._moves = 0

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        if type(event) is Committed:
            self._view = event.view
            if not event.is_routine:
                self._is_counting = is_counting(event.view)
            if not (self._host.reads_run_times or self._is_counting):
                return ()
        effects: list[Effect] = []
        match event:
            case Committed(view, changes):
                runs, moves = find_runs(view, changes, now)
                self._runs += runs
                self._moves += moves
            case BecameLeader(view):
                self._reset(view)
                return ()
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                effects += settled.effects
                for count, moves in settled.committed:
                    del self._runs[:count]
                    self._moves -= moves
            case TimerFired(name) if name == RETRY_TIMER:
                self._proposals.resume()
            case _:
                return ()
        return effects + self._propose()

    def _propose(self) -> list[Effect]:
        view = self._view
        if self._proposals.is_busy or not (self._runs or self._moves or not is_counting(view)):
            return []
        actions = save_run_times(view, with_runs(load_run_times(view), self._runs, self._moves))
        records = tuple(
            Record("run-times-dropped", {"resource": resource.id, "error": why})
            for resource in _resources(view)
            if isinstance(why := _decode(resource), str)
        )
        return self._proposals.propose([ProposalItem((len(self._runs), self._moves), tuple(actions), records)])
