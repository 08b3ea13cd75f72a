"""Gives the jobs of a log the tasks that suit their requests and the machines of a run.

A reader divides what a job held equally among its nodes. But the job may have requested less, or no number of nodes,
and unequal nodes have held unequal parts.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from itertools import product
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.laboratory.traces.generation.generators import MAX_TASKS
from swarmlab.laboratory.traces.jobs import NODES, PROCESSOR, PROCESSORS, split_job
from swarmlab.laboratory.traces.trace import Trace, TraceJob, amounts, deduplicate_names, job_bounds, with_columns

#: {resources of a task: number of such tasks}
Tasks = Mapping[api.Resources, int]
#: Weights of CPUs, memory and GPUs. The last ones are equal.
_WEIGHTS = np.array(list(product((0, 1, 2, 5), repeat=3)))
_MAX_BRANCHES = 100_000


class NodeOffer(api.Value, frozen=True, eq=False):
    """The nodes that a job may use, and how."""

    #: A row of `to_size_row` for each.
    sizes: NDArray[np.int64]
    is_exclusive: bool = False
    #: Whether a job may put any number of its processors on one of them.
    allows_any_split: bool = True


class JobShape(NamedTuple):
    """New tasks of a job."""

    tasks: Tasks
    #: Otherwise each has a node of its own.
    is_by_processor: bool = False


def to_size_row(resources: api.Resources) -> tuple[int, int, int]:
    """Return the nano-CPUs, the bytes of memory and the GPUs."""
    return resources.nano_cpus, resources.memory_bytes, int(amounts(resources).get("gpu", 0))


def shape_jobs(trace: Trace, offer_for: Callable[[TraceJob], NodeOffer | None]) -> Trace:
    """Return the trace with new tasks. Only the jobs that were split by processor keep their `least_nodes`."""
    kinds, jobs, choose = list(trace.kinds), list(trace.jobs), cache(_choose_shape)
    rows, new_kinds, is_kept = list[int](), list[int](), np.ones(len(trace), np.bool_)

    @cache
    def add_kind(like: int, resources: api.Resources, max_replicas: int) -> int:
        kinds.append(replace(kinds[like], resources=resources, max_replicas=max_replicas))
        return len(kinds) - 1

    for number, (first, after) in enumerate(zip(*(column.tolist() for column in job_bounds(trace)), strict=True)):
        job, own = jobs[number], Counter(trace.kind[first:after].tolist())
        details, like, shape = job.details, next(iter(own)), None
        is_by_node = all(kinds[kind].max_replicas == 1 for kind in own) or after - first == 1
        if is_by_node and not job.max_size and (offer := offer_for(job)) is not None:
            # The jobs that ran when the log began stay on their nodes.
            may_split = bool(details.least_nodes) and not details.node_list and len(trace) + len(rows) < MAX_TASKS
            held = tuple((kinds[kind].resources, count) for kind, count in own.items())
            request = details.least_cpus * PROCESSOR, details.least_memory, details.spare_gpus
            shape = choose(held, request, offer, may_split=may_split)
        if details.least_nodes and not (shape and shape.is_by_processor):
            jobs[number] = replace(job, details=replace(details, least_nodes=0))
        if shape is not None:
            is_kept[first:after] = False
            max_replicas = 0 if shape.is_by_processor else kinds[like].max_replicas
            for resources, count in shape.tasks.items():
                rows += [first] * count
                new_kinds += [add_kind(like, resources, max_replicas)] * count
    if not rows:
        return replace(trace, jobs=tuple(jobs))
    tasks, kind = np.append(np.flatnonzero(is_kept), rows), np.append(trace.kind[is_kept], new_kinds)
    return with_columns(trace, tasks=tasks, kind=kind, kinds=deduplicate_names(kinds), jobs=jobs)


def shape_for_machines(trace: Trace) -> Trace:
    """Return `shape_jobs` for machines without the rules of a site. It changes only jobs with `least_nodes`."""
    if not trace.machines or not any(job.details.least_nodes for job in trace.jobs):
        return trace
    offer = NodeOffer(np.array([to_size_row(machine.resources) for machine in trace.machines]))
    return shape_jobs(trace, lambda job: offer if job.details.least_nodes else None)


def _choose_shape(
    held: tuple[tuple[api.Resources, int], ...], request: tuple[int, int, int], offer: NodeOffer, *, may_split: bool
) -> JobShape | None:
    """Return the first shape that fits on the empty nodes; None if the job keeps its tasks.

    `request` has the least nano-CPUs, the least memory and the spare GPUs.
    """
    rows = np.array([to_size_row(size) for size, count in held for _ in range(count)])
    if (rows[:, :2] != rows[0, :2]).any() or any(_to_resources(to_size_row(size)) != size for size, _ in held):
        return None  # Its parts differ on purpose, or need further resources.
    nodes, total, equal = len(rows), rows.sum(axis=0), dict(held)
    if -total[0] % PROCESSOR < nodes:  # The equal parts were rounded down.
        total[0] += -total[0] % PROCESSOR
    if offer.is_exclusive and any(request):
        total[:2] = [min(amount, least or amount) for amount, least in zip(total[:2], request[:2], strict=True)]
        # It keeps the GPUs that it would get on any node with enough of them.
        gpus, asked = offer.sizes[:, 2], max(total[2] - request[2], 0)
        total[2] = max(asked, (gpus[gpus >= asked // nodes] * nodes).min(initial=total[2]))
        equal = dict(split_job(_to_resources(total.tolist()), nodes, NODES))
    if may_split and offer.allows_any_split and not offer.is_exclusive:
        tasks = split_job(_to_resources(total.tolist()), nodes, PROCESSORS)
        need = np.array(to_size_row(next(iter(tasks))))
        if (offer.sizes[:, need > 0] // need[need > 0]).min(axis=1, initial=MAX_TASKS).sum() >= sum(tasks.values()):
            return JobShape(tasks, is_by_processor=True)
    tasks = equal if _has_nodes(equal, offer.sizes) else _divide_unequally(total, nodes, offer.sizes) or equal
    return None if tasks == dict(held) else JobShape(_largest_first(tasks))


def _has_nodes(tasks: Tasks, sizes: NDArray[np.int64]) -> bool:
    """Return whether each of these tasks, which differ at most in their GPUs, can have a node of its own."""
    ordered = _largest_first(tasks)
    suitable = [(sizes >= to_size_row(size)).all(axis=1).sum() for size in ordered]
    return bool((np.cumsum(list(ordered.values())) <= suitable).all())


def _divide_unequally(total: NDArray[np.int64], nodes: int, sizes: NDArray[np.int64]) -> Tasks:
    """Return parts that are as equal as so many large nodes allow; none if these are too small."""
    if (chosen := _find_covering_nodes(total, nodes, sizes)) is None:
        return {}
    # Each resource fills the nodes to one level, which is rounded down.
    ordered = np.sort(chosen, axis=0)
    levels = ((total - ordered.cumsum(axis=0) + ordered) // np.arange(nodes, 0, -1)[:, None]).max(axis=0)
    parts = np.minimum(chosen, levels)
    # The remaining GPUs go to the largest parts, since these must choose their nodes first.
    with_room = [node for node in np.lexsort((-parts[:, 1], -parts[:, 0])) if chosen[node, 2] > parts[node, 2]]
    parts[with_room[: total[2] - parts[:, 2].sum()], 2] += 1
    return Counter(map(_to_resources, parts.tolist()))


def _find_covering_nodes(total: NDArray[np.int64], nodes: int, sizes: NDArray[np.int64]) -> NDArray[np.int64] | None:
    """Return the sizes of so many nodes that together have the total; None if the search finds none.

    It decides how many nodes to take of each size, large ones first. It leaves a branch if even the best of the
    remaining nodes lack some weighted sum of the resources.
    """
    kinds, counts = np.unique(np.minimum(sizes, total), axis=0, return_counts=True)
    weights = _WEIGHTS / np.maximum(total, 1)
    order = np.argsort(-(kinds * weights[-1]).sum(axis=1), kind="stable")
    kinds, counts = kinds[order], counts[order]

    @cache
    def sum_best(first_kind: int) -> NDArray[np.float64]:
        worth = np.repeat(kinds[first_kind:] @ weights.T, counts[first_kind:], axis=0)
        return np.sort(worth, axis=0)[::-1][:nodes].cumsum(axis=0)

    branches: list[tuple[tuple[int, ...], NDArray[np.int64]]] = [((), total)]
    for _ in range(_MAX_BRANCHES):
        if not branches:
            break
        taken, lacking = branches.pop()
        kind, left = len(taken), nodes - sum(taken)
        if not left and not lacking.any():
            return np.repeat(kinds[:kind], taken, axis=0)
        if 0 < left <= len(best := sum_best(kind)) and (best[left - 1] + 1e-9 >= weights @ lacking).all():
            choices = range(max(left - counts[kind + 1 :].sum(), 0), min(left, counts[kind]) + 1)
            branches += [((*taken, count), np.maximum(lacking - count * kinds[kind], 0)) for count in choices]
    return None


def _largest_first(tasks: Tasks) -> Tasks:
    """Sort by GPUs, CPUs and memory, so that a small task does not take the only large node."""
    return dict(sorted(tasks.items(), key=lambda pair: (to_size_row(pair[0])[2], to_size_row(pair[0])), reverse=True))


def _to_resources(row: Sequence[int]) -> api.Resources:
    cpus, memory, gpus = row
    return api.Resources(cpus, memory, (api.generic_amount("gpu", gpus),) if gpus else ())
