"""Admission: finds the tasks and jobs of a trace that the machines cannot hold, even if all are empty."""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import chain
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.laboratory.experiment.meters.repacking import empty_view, find_unplaceable
from swarmlab.laboratory.experiment.players.trace_objects import job_labels, service_spec
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.jobs import PROCESSORS, split_job
from swarmlab.laboratory.traces.notes import Note, NoteCode, to_notes
from swarmlab.laboratory.traces.task_labels import to_labeled_kind
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    NO_JOB,
    SKIPS_INVALID,
    STACK_SERVICES,
    UNIT_ADVICE,
    TaskKind,
    TraceJob,
    amounts,
    is_global,
    job_bounds,
    join_names,
)
from swarmlab.laboratory.traces.usage_curves import NO_CURVE
from swarmlab.plugin_host.hooks.hook_implementations import is_shipped
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Plugins do not decide on the admission of jobs if that would need more services and replicas than this.
_MAX_OBJECTS = 30_000


class RejectedTasks(NamedTuple):
    """Tasks that can never start. Those of jobs are left out, as batch systems refuse them; others stay pending."""

    #: A flag for each task of the trace.
    mask: NDArray[np.bool_]
    notes: Sequence[Note] = ()
    #: Those of the notes that fail a comparison: without one of its services, a stack is another one.
    doubts: Sequence[str] = ()


def _describe_refusal(kind: TaskKind, count: int, why: str, nodes: Sequence[api.Node]) -> str:
    """Return the note about tasks that fit on no machine, with the generic resources that no machine has."""
    note = f"1 task of {kind.name} fits" if count == 1 else f"{count} tasks of {kind.name} fit"
    note += f" on no machine: {why}"
    offers = [node.description.resources for node in nodes if node.description and node.description.resources]
    for name, amount in amounts(kind.resources).items():
        if amount and name not in ("cpus", "memory") and not any(name in amounts(offer) for offer in offers):
            family = name.removesuffix("_any")
            form = f"/{name}=N" if family == name else f"/{family}_0=1000/{family}_1=1000 for two shared devices"
            note += f"; no machine has {name}: in --cluster, write {form}"
    return note


def find_rejected(
    trace: Trace, specs: Sequence[api.TaskSpec], arrives: NDArray[np.bool_], nodes: Sequence[api.Node], host: Host
) -> RejectedTasks:
    """Return the tasks that are left out, since they can never start.

    `specs` has the spec of each kind, `arrives` whether each task arrives within the run. Plugins count only under a
    queue, which such a job would block. A filter may wait for services, so it is tried with all, none and each one.
    """
    rejected, hooks = _find_oversized(trace, specs, arrives, nodes, Host(host.strategy)), host.hooks
    has_rules = not all(is_shipped(each.function) for each in (*hooks.filters, *hooks.limits, *hooks.affinities))
    kinds = (to_labeled_kind(trace, task) for task in np.unique(trace.kind, return_index=True)[1].tolist())
    services = {kind.name: kind for kind in kinds if kind.service}
    size = len(services) * (len(services) + len(nodes))
    if not (has_rules and hooks.queues and trace.jobs) or size > _MAX_OBJECTS:
        return rejected
    choices = dict.fromkeys([tuple(services), (), *((name,) for name in services)])

    @cache
    def view_with(running: tuple[str, ...]) -> SchedulerView:
        objects = (_run_service(kind, nodes if name in running else ()) for name, kind in services.items())
        return empty_view(nodes, chain.from_iterable(objects), host, EPOCH)

    admitted, names = set[object](), []
    for job, first, after in zip(trace.jobs, *job_bounds(trace), strict=True):
        if arrives[first] and not rejected.mask[first]:
            classes = list(zip(trace.kind[first:after].tolist(), trace.label_set[first:after].tolist(), strict=True))
            counts = Counter(classes)
            key = (*counts.items(), job.user, job.queue, job.priority, job.requested, job.details.qos)
            parts = ((first + classes.index(own), specs[own[0]], count) for own, count in counts.items())
            # Only an admission is reused for equal jobs, since a filter may reject one by its name.
            if key in admitted or all(
                any(_is_allowed(job, to_labeled_kind(trace, task), spec, count, view_with(each)) for each in choices)
                for task, spec, count in parts
            ):
                admitted.add(key)
            else:
                rejected.mask[first:after] = True
                names.append(job.name)
    if not names:
        return rejected
    note = f"Jobs left out, since a plugin rejects them on the empty machines: {len(names):,} ({join_names(names)})"
    return rejected._replace(notes=[*rejected.notes, Note(NoteCode.RUN, note)])


def _run_service(kind: TaskKind, nodes: Sequence[api.Node]) -> Iterator[api.Service | api.Task]:
    """Yield a service, and one replica without reservations on each of these nodes."""
    service = api.Service(id=api.ServiceId(kind.name), spec=service_spec(kind, len(nodes)))
    yield service
    for slot, node in enumerate(nodes, 1):
        yield api.Task(
            id=api.TaskId(f"{kind.name}.{slot}"),
            spec=replace(service.spec.task, resources=None),
            service_id=service.id,
            service_annotations=service.spec.annotations,
            slot=slot,
            node_id=node.id,
            desired_state=api.TaskState.RUNNING,
            status=api.TaskStatus(state=api.TaskState.RUNNING),
        )


def _is_allowed(job: TraceJob, kind: TaskKind, spec: api.TaskSpec, count: int, view: SchedulerView) -> bool:
    """Return whether the plugins let these tasks of a job start on the empty machines, or may do so at another time."""
    task = api.Task(spec=spec, service_annotations=api.Annotations(name=kind.name, labels=job_labels(kind, job)))
    group = to_group(f"{kind.name}:{job.name}", task, None, count)
    group = replace(group, job=job.name, user=job.user, queue=job.queue, priority=job.priority)
    has_room = view.capacity_without_affinity(group).sum() >= count
    return bool(has_room) or any(each.is_timed for each in view.read_filters(group))


def _find_oversized(
    trace: Trace, specs: Sequence[api.TaskSpec], arrives: NDArray[np.bool_], nodes: Sequence[api.Node], host: Host
) -> RejectedTasks:
    """Return the tasks that fit on no machine, and all tasks of the jobs that do not fit as a whole."""
    counts = np.bincount(trace.kind[arrives], minlength=len(specs))
    wanted = [spec if count else None for spec, count in zip(specs, counts, strict=True)]
    refused = find_unplaceable(wanted, nodes, host, [kind.labels for kind in trace.kinds])
    mask = np.isin(trace.kind, list(refused)) & arrives
    # A global service may be meant for other machines, unless it was measured.
    used = (
        set(np.unique(trace.kind[trace.curve != NO_CURVE]).tolist())
        if trace.usage and UNIT_ADVICE in trace.about
        else set()
    )
    optional = {kind.name for place, kind in enumerate(trace.kinds) if is_global(kind) and place not in used}
    needed = set(trace.about.get(STACK_SERVICES, ())) - optional
    # The services of a stack often lack the same label, and then share a note.
    alike: dict[object, list[int]] = {}
    for kind, why in refused.items():
        own = trace.kinds[kind]
        alike.setdefault((why, own.resources.generic) if own.name in needed else kind, []).append(kind)
    notes, doubts = [], []
    for kind, *others in alike.values():
        notes.append(_describe_refusal(trace.kinds[kind], int(counts[kind]), refused[kind], nodes))
        if others:
            notes[-1] += f"; the same applies to {join_names(trace.kinds[other].name for other in others)}"
        if trace.kinds[kind].name in needed:
            doubts.append(notes[-1])
    shares = _describe_oversized_tasks(trace, arrives, mask)
    if trace.jobs:
        shares += _reject_oversized_jobs(trace, specs, arrives, nodes, host, mask, set(refused))
    return RejectedTasks(mask, [*shares, *to_notes(NoteCode.RUN, notes)], doubts)


def _describe_oversized_tasks(trace: Trace, arrives: NDArray[np.bool_], mask: NDArray[np.bool_]) -> list[Note]:
    """Return a note about the tasks that are like jobs: they are no replicas, and no endless pods of a cluster."""
    is_replica = np.array([kind.service for kind in trace.kinds], np.bool_)[trace.kind]
    oversized = mask & (trace.job == NO_JOB) & ~is_replica
    if trace.about.get("format") == "kubernetes":
        oversized &= trace.lifetime != ENDLESS
    if not oversized.any():
        return []
    return [_note_share(trace, arrives, oversized, f"Tasks that fit on no machine: {oversized.sum():,}")]


def _note_share(
    trace: Trace, arrives: NDArray[np.bool_], oversized: NDArray[np.bool_], subject: str, advice: str = ""
) -> Note:
    """Return a note with the share of these tasks in the work of all that arrive."""
    work = _measure_work(trace) * arrives
    share = float(work[oversized].sum() / work.sum())
    text = f"{subject}, {format_work_share(share)}{advice}"
    return Note(NoteCode.OVERSIZED, text, missing_work=0.0 if trace.about.get(SKIPS_INVALID) else share)


def format_work_share(share: float) -> str:
    """Return a share from 0 to 1 for a sentence."""
    return f"{100 * share:.3g} % of the work" if share >= 0.001 else "under 0.1 % of the work"


def _measure_work(trace: Trace) -> NDArray[np.float64]:
    """Return for each task its run time, times its largest share of the CPUs or of a device in the cluster.

    An endless task runs until the others have ended. One that requests none of these resources counts as one CPU.
    """
    capacity = Counter[str]()
    for machine in trace.machines:
        capacity.update(amounts(machine.resources))
    del capacity["memory"]

    def find_dominant_share(kind: TaskKind) -> float:
        shares = [amount / capacity[name] for name, amount in amounts(kind.resources).items() if capacity[name]]
        return max(shares, default=0.0) or 1 / (capacity["cpus"] or 1)

    end = max(trace.span, int((trace.at + trace.lifetime).max()))
    times = np.maximum(np.where(trace.lifetime == ENDLESS, end - trace.at, trace.lifetime), 1)
    return np.array(list(map(find_dominant_share, trace.kinds)), np.float64)[trace.kind] * times


def _reject_oversized_jobs(
    trace: Trace,
    specs: Sequence[api.TaskSpec],
    arrives: NDArray[np.bool_],
    nodes: Sequence[api.Node],
    host: Host,
    mask: NDArray[np.bool_],
    refused: set[int],
) -> list[Note]:
    """Add the jobs that do not fit as a whole to `mask`, and return a note. `refused` kinds fit on no machine."""
    view = empty_view(nodes, (), host, EPOCH)

    @cache
    def room(kind: int, count: int) -> NDArray[np.int64]:
        return view.capacity(
            view.register_group(to_group(f"kind:{kind}x{count}", api.Task(spec=specs[kind]), None, count))
        )

    @cache
    def fits(parts: tuple[tuple[int, int], ...]) -> bool:
        """Return whether there is room for each (kind, number of tasks), and together for those with a limit."""
        limited = sorted(
            (part for part in parts if trace.kinds[part[0]].max_replicas), key=lambda part: room(*part).sum()
        )
        limit = max(trace.kinds[kind].max_replicas for kind, _ in parts)
        shared, tasks = np.zeros(len(view.nodes), np.int64), 0
        for kind, count in limited:
            shared, tasks = np.minimum(shared + room(kind, count), limit), tasks + count
            if shared.sum() < tasks:
                return False
        return all(room(kind, count).sum() >= count for kind, count in parts)

    firsts, afters = job_bounds(trace)
    # The tasks that fit on no machine are known already, and so are the jobs of a single task.
    doubtful = np.flatnonzero(arrives[firsts] & (mask[firsts] | (afters - firsts > 1)))
    names = []
    #: (kind, number of tasks) in the jobs that are left out.
    misfits: set[tuple[int, int]] = set()
    for job, first, after in zip(doubtful.tolist(), firsts[doubtful].tolist(), afters[doubtful].tolist(), strict=True):
        parts = tuple(Counter(trace.kind[first:after].tolist()).items())
        if not fits(parts):
            misfits.update(parts)
            mask[first:after] = True
            names.append(trace.jobs[job].name)
    if not names:
        return []
    advice = ""
    if any(trace.kinds[kind].max_replicas == 1 for kind in set(trace.kind[mask].tolist()) - refused):
        advice = ". Each node of a job needs a machine of its own, unless the log is read with ?per=processor"
    elif "file" in trace.about and any(
        _fits_by_processor(trace.kinds[kind], count, nodes) for kind, count in misfits if kind in refused
    ):
        advice = ". To let a job that is larger than each machine use several, read the log with ?per=processor"
    subject = f"Jobs left out, since they do not fit on the empty machines: {len(names):,} ({join_names(names)})"
    return [_note_share(trace, arrives, mask & (trace.job != NO_JOB), subject, advice)]


def _fits_by_processor(kind: TaskKind, count: int, nodes: Sequence[api.Node]) -> bool:
    """Return whether a task is too large for each node, but the processors of `count` such tasks fit on several."""
    offers = [amounts(node.description.resources) for node in nodes if node.description and node.description.resources]

    def count_room(size: api.Resources) -> float:
        needs = {name: amount for name, amount in amounts(size).items() if amount}
        return sum(min((offer.get(name, 0) // need for name, need in needs.items()), default=1) for offer in offers)

    parts = split_job(kind.resources, 1, PROCESSORS)
    return not count_room(kind.resources) and min(map(count_room, parts)) >= count * sum(parts.values())
