"""Transforms of traces, the steps after `|`: slice, scale, thin, inflate, replace machines, add failures, make jobs."""

import re
from collections.abc import Callable, Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.formats.kubernetes.rules import HOSTNAME, NODE_LABEL
from swarmlab.formats.kubernetes.workloads import IMAGE
from swarmlab.laboratory.traces.generation.distributions import (
    DAY,
    PortableRandom,
    RandomLaw,
    Setting,
    count,
    distribution_parser,
    draw_lifetimes,
    factor,
    parse_lifetime,
    parse_positive,
    parse_positive_duration,
    parse_span,
    share,
)
from swarmlab.laboratory.traces.generation.generators import check_task_limit
from swarmlab.laboratory.traces.generation.usage_generator import USAGE_SETTINGS, generate_usage
from swarmlab.laboratory.traces.job_logs.dependencies import join_jobs
from swarmlab.laboratory.traces.job_logs.elastic_jobs import ELASTIC_SETTINGS, make_elastic
from swarmlab.laboratory.traces.nodes.machines import parse_machines
from swarmlab.laboratory.traces.nodes.node_columns import find_label
from swarmlab.laboratory.traces.nodes.start_nodes import redeploy
from swarmlab.laboratory.traces.steps.job_groups import ARRAY_SETTINGS, WORKFLOW_SETTINGS, make_arrays, make_workflows
from swarmlab.laboratory.traces.steps.overcommit import scale_amount, scale_reservations
from swarmlab.laboratory.traces.steps.task_classes import (
    CLASSIFY_SETTINGS,
    SELECT_SETTINGS,
    classify_tasks,
    select_tasks,
)
from swarmlab.laboratory.traces.steps.task_jobs import split_batches
from swarmlab.laboratory.traces.task_labels import labels_of, to_label_fields
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    LONGEST,
    MOVABLE,
    NO_JOB,
    NO_NODE,
    MachineEvent,
    TaskKind,
    Trace,
    TraceJob,
    TraceMachine,
    check_time_limit,
    is_service,
    job_bounds,
    join_names,
    with_columns,
    with_later_start,
    with_note,
)

Settings = Mapping[str, Any]
#: Keys for the name of a machine, which needs no label.
_NAME_KEYS = ("node.hostname", "node.id", to_label_key(HOSTNAME))
#: Beginning of the names that the step `services` gives, and their labels.
TASK_SERVICE = "task-"
_UNKNOWN = api.Duration(0)
_MAX_FAILURES = 10_000_000


class TraceTransform(NamedTuple):
    """Description, settings and function of a transform."""

    what: str
    settings: tuple[Setting, ...]
    apply: Callable[[Trace, Settings, PortableRandom], Trace]


def _slice(trace: Trace, settings: Settings, _: PortableRandom) -> Trace:
    start, end = settings["when"]
    end = trace.span + 1 if end is None else end
    inside = (trace.at >= start) & (trace.at < end)
    at, lifetime = trace.at - start, trace.lifetime.copy()
    jobs = list(trace.jobs)
    if settings["running"] == "keep":
        # Assume that each task starts when it arrives.
        left = trace.at + trace.lifetime - start
        before = (trace.at < start) & ((trace.lifetime == ENDLESS) | (left > 0))
        lifetime = np.where(before & (trace.lifetime != ENDLESS), left, lifetime)
        at = np.maximum(at, 0)
        inside |= before
        for job in np.unique(trace.job[before & (trace.job != NO_JOB)]).tolist():
            # These times count from an arrival before the slice.
            jobs[job] = replace(jobs[job], recorded_wait=None, held_for=0, cancel_after=0)
    machines, events = _events_from(trace, start, end)
    return with_columns(
        trace,
        tasks=inside,
        at=at[inside],
        lifetime=lifetime[inside],
        jobs=jobs,
        machines=machines,
        events=events,
        about=with_later_start(trace.about, start),
        usage=trace.usage and trace.usage.with_window(start, end),
    )


def _events_from(trace: Trace, start: int, end: int) -> tuple[Sequence[TraceMachine], Sequence[MachineEvent]]:
    """Return the machines as they are at `start`, and their events until `end`."""
    machines = list(trace.machines)
    up: dict[int, bool] = {}
    later: list[MachineEvent] = []
    for event in trace.events:
        up.setdefault(event.machine, event.event != "start")
        if event.at >= start:
            later.append(replace(event, at=api.Duration(event.at - start)))
            continue
        if event.resources is not None:
            machines[event.machine] = replace(machines[event.machine], resources=event.resources)
        if event.event != "resize":
            up[event.machine] = event.event == "start"
    kept = [event for event in later if event.at < end - start]
    # Machines that are down at the start need a stop event, unless their first event is a start.
    first: dict[int, str] = {}
    for event in kept:
        first.setdefault(event.machine, event.event)
    down = [place for place, running in sorted(up.items()) if not running and first.get(place) != "start"]
    return machines, [MachineEvent(at=api.Duration(0), machine=place, event="stop") for place in down] + kept


def _scale(trace: Trace, settings: Settings, _: PortableRandom) -> Trace:
    time, size = settings["time"], settings["size"]
    arrivals, lives = time * settings["arrivals"], time * settings["lifetime"]
    check_time_limit(max(trace.span * arrivals, int(trace.lifetime.max(initial=0)) * lives), "scale")
    lifetime = np.where(trace.lifetime == ENDLESS, ENDLESS, np.maximum(np.round(trace.lifetime * lives), 1))
    scaled = with_columns(
        trace,
        at=np.round(trace.at * arrivals).astype(np.int64),
        lifetime=lifetime.astype(np.int64),
        kinds=[replace(kind, resources=scale_resources(kind.resources, size)) for kind in trace.kinds],
        events=[replace(event, at=api.Duration(round(event.at * arrivals))) for event in trace.events],
        jobs=[_with_request(_scale_wait(job, time), job.requested * lives) for job in trace.jobs],
        usage=trace.usage and trace.usage.with_scale(arrivals, size),
    )
    return scale_reservations(scaled, settings["cpus"], settings["memory"])


def _scale_wait(job: TraceJob, time: float) -> TraceJob:
    for name in ("resize_cost", "cancel_after", "held_for"):
        if duration := getattr(job, name):
            job = replace(job, **{name: min(max(round(duration * time), 1), LONGEST)})
    if job.details.needs:
        needs = tuple(replace(need, delay=min(round(need.delay * time), LONGEST)) for need in job.details.needs)
        job = replace(job, details=replace(job.details, needs=needs))
    if not job.recorded_wait:
        return job
    return replace(job, recorded_wait=api.Duration(min(round(job.recorded_wait * time), LONGEST)))


def _with_request(job: TraceJob, nanoseconds: float) -> TraceJob:
    """Return the job with another requested time. If it has none, it gets none."""
    return replace(job, requested=api.Duration(min(max(round(nanoseconds), 1), LONGEST))) if job.requested else job


def _draw_other_lifetimes(trace: Trace, settings: Settings, rng: PortableRandom) -> Trace:
    """Replace the lifetimes. A job gets one for all its tasks, and its requested time changes by the same factor."""
    lifetime = draw_lifetimes(settings["law"], rng, len(trace))
    jobs = []
    for job, first, end in zip(trace.jobs, *job_bounds(trace), strict=True):
        old, new = int(trace.lifetime[first:end].max()), int(lifetime[first])
        lifetime[first:end] = new
        is_known = old > 0 and new > 0
        jobs.append(_with_request(job, job.requested / old * new) if is_known else replace(job, requested=_UNKNOWN))
    return with_columns(trace, lifetime=lifetime, jobs=jobs)


def _draw_requests(lifetimes: NDArray[np.int64], law: RandomLaw, rng: PortableRandom) -> list[api.Duration]:
    """Draw a requested time for each lifetime, as a factor. An endless one gets none."""
    more = np.ceil(lifetimes * np.maximum(law.draw(rng, len(lifetimes)) - 1, 0) / api.MILLISECOND) * api.MILLISECOND
    requests = np.minimum(lifetimes + np.clip(more, 0, LONGEST).astype(np.int64), LONGEST)
    found: list[api.Duration] = np.where(lifetimes == ENDLESS, _UNKNOWN, requests).tolist()
    return found


def _replace_requests(trace: Trace, settings: Settings, rng: PortableRandom) -> Trace:
    if not trace.jobs:
        raise api.InvalidSpec(
            "requests: the workload has no jobs, wanted: a log of jobs, or the transform `jobs` before"
        )
    lifetimes = np.array([trace.lifetime[first:end].max() for first, end in zip(*job_bounds(trace), strict=True)])
    requests = _draw_requests(lifetimes, settings["factor"], rng)
    return replace(
        trace, jobs=tuple(replace(job, requested=own) for job, own in zip(trace.jobs, requests, strict=True))
    )


def _check_amount(text: str) -> str:
    if not re.fullmatch(r"[0-9]*\.?[0-9]+", text):
        raise ValueError("a number, 0 or more")
    return text


def _label_machines(trace: Trace, settings: Settings, _: PortableRandom) -> Trace:
    labels = {key: value for key, value in settings.items() if value}
    if not labels:
        raise api.InvalidSpec("labels: no label is given, wanted: one such as labels:boot_time=2m")
    if not trace.machines:
        raise api.InvalidSpec(
            "labels: the workload has no machines, wanted: labels in --cluster, after an @ or as in 'FILE | labels:...'"
        )
    return replace(trace, machines=tuple(replace(one, labels={**one.labels, **labels}) for one in trace.machines))


def _keep_first(trace: Trace, settings: Settings, _: PortableRandom) -> Trace:
    """Keep the first tasks, and the rest of the last one's job."""
    number = min(settings["tasks"], len(trace))
    if number and trace.job[number - 1] != NO_JOB:
        number = int(job_bounds(trace)[1][trace.job[number - 1]])
    return with_columns(trace, tasks=np.arange(number))


def _to_jobs(trace: Trace, settings: Settings, rng: PortableRandom) -> Trace:
    """Make a job of each batch without one, apart from replicas. Its tasks get the lifetime of the first one."""
    if settings["per"] == "task":
        trace = split_batches(trace)
    replicas = np.array([kind.service for kind in trace.kinds], np.bool_)[trace.kind]
    tasks = np.flatnonzero((trace.job == NO_JOB) & ~replicas)
    if not len(tasks):
        raise api.InvalidSpec("jobs: each task belongs to a job or a service, wanted: a workload with other tasks")
    _, first, number = np.unique(trace.batch[tasks], return_index=True, return_inverse=True)
    lifetimes, size = trace.lifetime[tasks[first]], len(first)
    users, queues, priorities = (
        rng.integers(max(settings[name], 1), size).tolist() for name in ("users", "queues", "priorities")
    )
    requests = _draw_requests(lifetimes, settings["request"], rng) if settings["request"] else [_UNKNOWN] * size
    jobs = [
        TraceJob(
            name=str(len(trace.jobs) + place + 1),
            user=f"user-{users[place] + 1}" if settings["users"] else "",
            queue=f"queue-{queues[place] + 1}" if settings["queues"] else "",
            priority=priorities[place],
            requested=requests[place],
        )
        for place in range(size)
    ]
    if accounts := settings["accounts"]:
        owners = users if settings["users"] else rng.integers(accounts, size).tolist()
        jobs = [_with_details(one, account=f"account-{n % accounts + 1}") for one, n in zip(jobs, owners, strict=True)]
    if settings["qos"]:
        classes = rng.integers(settings["qos"], size).tolist()
        jobs = [_with_details(one, qos=f"qos-{n + 1}") for one, n in zip(jobs, classes, strict=True)]
    if settings["cancel-after"]:
        waits = draw_lifetimes(settings["cancel-after"], rng, size).tolist()
        jobs = [replace(one, cancel_after=max(wait, 0)) for one, wait in zip(jobs, waits, strict=True)]
    job, lifetime = trace.job.copy(), trace.lifetime.copy()
    job[tasks], lifetime[tasks] = number + len(trace.jobs), lifetimes[number]
    node = np.where(job == NO_JOB, trace.node, NO_NODE)
    return with_columns(trace, job=job, jobs=(*trace.jobs, *jobs), lifetime=lifetime, node=node)


def _check_job_unit(text: str) -> str:
    if text not in ("batch", "task"):
        raise ValueError("batch or task")
    return text


def _with_details(job: TraceJob, **changes: str) -> TraceJob:
    return replace(job, details=replace(job.details, **changes))


def scale_resources(resources: api.Resources, size: float) -> api.Resources:
    """Multiply CPU, memory and countable resources by `size`. An amount above 0 stays above 0."""
    scaled = partial(scale_amount, factor=size)
    generic = tuple(
        api.generic_amount(item.discrete_resource_spec.kind, scaled(item.discrete_resource_spec.value))
        if item.discrete_resource_spec
        else item
        for item in resources.generic
    )
    return api.Resources(scaled(resources.nano_cpus), scaled(resources.memory_bytes), generic)


def _repeat_batches(trace: Trace, share: float, rng: PortableRandom) -> list[NDArray[np.int64]]:
    """Return the tasks of `share` times the batches: full copies, then a random selection for the fraction."""
    number = int(trace.batch[-1]) + 1 if len(trace) else 0
    whole, rest = divmod(round(share * number), max(number, 1))
    chosen = np.zeros(number, dtype=np.bool_)
    chosen[rng.permutation(number)[:rest]] = True
    return [np.arange(len(trace))] * whole + [np.flatnonzero(chosen[trace.batch])]


def _inflate(trace: Trace, settings: Settings, rng: PortableRandom) -> Trace:
    if settings["factor"] < 1:
        raise api.InvalidSpec(
            f"inflate: factor is {settings['factor']:g}, wanted: at least 1; use `thin` to remove tasks"
        )
    check_task_limit(round(len(trace) * settings["factor"]), "inflate")
    check_time_limit(trace.span + settings["within"], "inflate")
    copies = _repeat_batches(trace, settings["factor"], rng)
    tasks = np.concatenate(copies)
    # Each copy is a separate batch.
    number = np.repeat(np.arange(len(copies)), [len(copy) for copy in copies])
    batch = trace.batch[tasks].astype(np.int64) * len(copies) + number
    at = trace.at[tasks]
    if settings["within"]:
        late = np.round(rng.uniform(int(batch.max(initial=-1)) + 1) * settings["within"] / api.MICROSECOND)
        at = at + np.where(number > 0, late[batch].astype(np.int64) * api.MICROSECOND, 0)
    job = np.where(trace.job[tasks] == NO_JOB, NO_JOB, trace.job[tasks] + number * len(trace.jobs)).astype(np.int32)
    start = trace.start and replace(trace.start, has_newcomers=True)
    jobs, node = join_jobs([trace.jobs] * len(copies)), np.where(number > 0, NO_NODE, trace.node[tasks])
    return with_columns(trace, tasks=tasks, at=at, batch=batch, job=job, jobs=jobs, start=start, node=node)


def _jitter(trace: Trace, settings: Settings, rng: PortableRandom) -> Trace:
    check_time_limit(trace.span + settings["within"], "jitter")
    number = int(trace.batch[-1]) + 1 if len(trace) else 0
    late = np.round(rng.uniform(number) * settings["within"] / api.MICROSECOND).astype(np.int64) * api.MICROSECOND
    return with_columns(redeploy(trace), at=trace.at + late[trace.batch])


def _failures(trace: Trace, settings: Settings, rng: PortableRandom) -> Trace:
    """Add failures of machines, or of groups with the same label value. Up and down times are exponential."""
    if not trace.machines:
        raise api.InvalidSpec(
            "failures: the workload has no machines, wanted: an earlier transform such as machines:100x16cpu/64GiB, "
            "or --cluster"
        )
    until = settings["span"] or trace.span
    if not until and not len(trace):
        raise api.InvalidSpec("failures: the source has no tasks that set a duration, wanted: one such as span=24h")
    # The pods of an inventory arrive a second after those of its DaemonSets.
    if not settings["span"] and until <= api.SECOND and (trace.lifetime == ENDLESS).all():
        until = DAY
    check_time_limit(until, "failures")
    if (expected := len(trace.machines) * until // max(settings["mtbf"] + settings["mttr"], 1)) > _MAX_FAILURES:
        raise api.InvalidSpec(f"failures: about {expected:,}, wanted: at most {_MAX_FAILURES:,}; raise mtbf")
    together: dict[str, list[int]] = {}
    for place, domain in enumerate(_list_failure_domains(trace.machines, settings["by"])):
        together.setdefault(domain, []).append(place)
    events = list(trace.events)
    means = np.array([settings["mtbf"], settings["mttr"]], dtype=np.float64)
    for places in together.values():
        at = 0
        while at < until:
            up, down = map(int, np.maximum(np.round(means * rng.exponential(2) / api.MICROSECOND), 1) * api.MICROSECOND)
            if at + up <= until:
                events += [MachineEvent(at=api.Duration(at + up), machine=place, event="stop") for place in places]
            if at + up + down <= until:
                events += [
                    MachineEvent(at=api.Duration(at + up + down), machine=place, event="start") for place in places
                ]
            at += up + down
    return with_columns(trace, events=events)


def _list_failure_domains(machines: Sequence[TraceMachine], label: str) -> list[str]:
    """Return each machine's value of the label, or its name if it has none. Raises InvalidSpec if all lack it."""
    names = [machine.name for machine in machines]
    if not label:
        return names
    values = [find_label(machine, label) for machine in machines]
    if all(value is None for value in values) and to_label_key(label) not in _NAME_KEYS:
        raise api.InvalidSpec(f"failures: by is {label!r}, wanted: {_describe_labels(machines, label)}")
    return [name if value is None else value for name, value in zip(names, values, strict=True)]


def _describe_labels(machines: Sequence[TraceMachine], unknown: str) -> str:
    """Return the labels that could replace an unknown one, the most similar first."""
    known: set[str] = set()
    for machine in machines:
        known.update(machine.labels, machine.columns)
    names = sorted(name for name in known if not name.startswith((IMAGE, NODE_LABEL)))
    if not names:
        return f"a label of the machines, which have none; add it as in 4x2cpu/4GiB@{unknown}=a1..a2, or omit by"
    similar = get_close_matches(unknown, names)
    return f"a label that some machine has: {join_names([*similar, *names])}"


def _to_services(trace: Trace, _: Settings, __: PortableRandom) -> Trace:
    """Return the trace with a service `task-N` for each task N that has none, whose one replica may move.

    Tasks that arrive together now arrive a nanosecond apart. Otherwise their random ids would decide their order.
    """
    kinds: list[TaskKind] = []
    kind = np.zeros(len(trace), np.int32)
    services: dict[int, int] = {}
    for number, place in enumerate(trace.kind.tolist()):
        own = trace.kinds[place]
        if trace.job[number] != NO_JOB:
            own = replace(own, max_replicas=0)  # It limits one job, not all tasks of the kind.
        kind[number] = services.setdefault(place, len(kinds)) if is_service(own) else len(kinds)
        if kind[number] == len(kinds):
            kinds.append(own if is_service(own) else replace(own, name=f"{TASK_SERVICE}{number}", labels=MOVABLE))
    at = trace.at + np.arange(len(trace)) - np.searchsorted(trace.at, trace.at)
    # A task keeps the QOS of the job that it leaves.
    labels = to_label_fields((tuple(labels_of(trace, task).items()) for task in range(len(trace))), slice(None))
    found = replace(trace, kinds=tuple(kinds), kind=kind, at=np.maximum.accumulate(at), jobs=(), **labels)
    return with_note(found, "services: the tasks of jobs now start one by one") if trace.jobs else found


def _when(text: str) -> tuple[api.Duration, api.Duration | None]:
    """Parse `6h-18h`. Without an end, it is the end of the trace."""
    first, sign, last = text.partition("-")
    found = parse_span(first or "0"), parse_span(last) if last else None
    if not sign or (found[1] is not None and found[0] >= found[1]):
        raise ValueError("FROM-TO such as 0h-24h or 6h-, the earlier first")
    return found


def _running(text: str) -> str:
    if text not in ("drop", "keep"):
        raise ValueError("drop or keep")
    return text


STEPS: dict[str, TraceTransform] = {
    "slice": TraceTransform(
        "Keep the tasks that arrive in a time range, and shift its start to time 0",
        (
            Setting("when", _when, None, "FROM-TO such as 0h-24h; 6h- has no end"),
            Setting(
                "running",
                _running,
                "drop",
                "keep: tasks that still run at FROM arrive at 0, with their remaining run time",
            ),
        ),
        _slice,
    ),
    "scale": TraceTransform(
        "Multiply times, run times, sizes or reservations (overcommit)",
        (
            Setting("time", factor, "1", "factor for arrivals, run times and machine events"),
            Setting("arrivals", factor, "1", "factor for arrivals and machine events only: 0.5 doubles the load"),
            Setting("lifetime", factor, "1", "factor for run times only"),
            Setting("size", factor, "1", "factor for the resources that tasks reserve and use"),
            Setting("cpus", factor, "", "factor for reserved CPUs only, not for usage: 0.5 overcommits by 2"),
            Setting("memory", factor, "", "factor for reserved memory only, not for usage"),
        ),
        _scale,
    ),
    "lifetimes": TraceTransform(
        "Draw new task run times from a distribution",
        (Setting("law", parse_lifetime, None, "a distribution such as exponential:10m, or `endless`"),),
        _draw_other_lifetimes,
    ),
    "thin": TraceTransform(
        "Downsample: keep a random fraction of the batches",
        (Setting("share", share, None, "fraction to keep, from 0 to 1"),),
        lambda trace, settings, rng: with_columns(
            trace, tasks=np.concatenate(_repeat_batches(trace, settings["share"], rng))
        ),
    ),
    "inflate": TraceTransform(
        "Increase the load by duplicating random batches",
        (
            Setting("factor", factor, None, "factor for the number of batches, at least 1"),
            Setting("within", parse_span, "0", "maximum random delay of the copies"),
        ),
        _inflate,
    ),
    "first": TraceTransform(
        "Keep the first tasks",
        (Setting("tasks", parse_positive, None, "number of tasks"),),
        _keep_first,
    ),
    "select": TraceTransform("Keep the tasks with a label's value", SELECT_SETTINGS, select_tasks),
    "classify": TraceTransform("Give a task label to each task that lacks it", CLASSIFY_SETTINGS, classify_tasks),
    "jitter": TraceTransform(
        "Delay each batch randomly, for sources with coarse timestamps",
        (Setting("within", parse_positive_duration, None, "maximum random delay"),),
        _jitter,
    ),
    "services": TraceTransform(
        "Turn each standalone task into a single-replica service, which makes it movable", (), _to_services
    ),
    "redeploy": TraceTransform(
        "Discard the initial placement, and start with empty nodes", (), lambda trace, _, __: redeploy(trace)
    ),
    "jobs": TraceTransform(
        "Turn each batch into a job, with the run time of its first task",
        (
            Setting("users", count, "0", "number of users, drawn for each job; 0: none"),
            Setting("queues", count, "0", "number of queues, drawn for each job; 0: none"),
            Setting("priorities", parse_positive, "1", "number of priority levels, starting at 0, drawn for each job"),
            Setting("request", distribution_parser(factor), "", "requested time / run time, at least 1 (distribution)"),
            Setting("accounts", count, "0", "number of accounts, among which the users are divided; 0: none"),
            Setting("qos", count, "0", "number of QOS levels, drawn for each job; 0: none"),
            Setting("cancel-after", parse_lifetime, "", "wait after which a job is cancelled (distribution)"),
            Setting("per", _check_job_unit, "batch", "batch: its tasks start together; task: each task is a job"),
        ),
        _to_jobs,
    ),
    "workflows": TraceTransform("Link consecutive jobs into random dependency DAGs", WORKFLOW_SETTINGS, make_workflows),
    "arrays": TraceTransform("Group consecutive jobs into job arrays", ARRAY_SETTINGS, make_arrays),
    "requests": TraceTransform(
        "Replace the jobs' requested times (time limits)",
        (Setting("factor", distribution_parser(factor), None, "requested time / run time, at least 1 (distribution)"),),
        _replace_requests,
    ),
    "elastic": TraceTransform("Make jobs elastic, so that a queue can resize them", ELASTIC_SETTINGS, make_elastic),
    "usage": TraceTransform("Add synthetic usage with daily cycles and bursts", USAGE_SETTINGS, generate_usage),
    "machines": TraceTransform(
        "Replace the workload's machines",
        (Setting("shape", parse_machines, None, "as for --cluster: 100x16cpu/64GiB"),),
        lambda trace, settings, _: with_columns(trace, machines=settings["shape"], events=()),
    ),
    "labels": TraceTransform(
        "Label all machines for autoscaling and energy studies",
        (
            Setting("boot_time", str, "", "time from power-on until a machine accepts tasks"),
            Setting("idle_watts", _check_amount, "", "power draw of an idle or booting machine"),
            Setting("off_watts", _check_amount, "", "power draw of a powered-off machine"),
            Setting("price", _check_amount, "", "hourly cost of a running or booting machine"),
        ),
        _label_machines,
    ),
    "failures": TraceTransform(
        "Add random node failures and repairs",
        (
            Setting("mtbf", parse_positive_duration, "30d", "mean time between a repair and the next failure"),
            Setting("mttr", parse_positive_duration, "1h", "mean time to repair"),
            Setting("by", str, "", "node label such as rack: machines with the same value fail together"),
            Setting(
                "span",
                parse_positive_duration,
                "",
                "period in which failures occur; default: the workload's duration, or 1d for a stack",
            ),
        ),
        _failures,
    ),
}
