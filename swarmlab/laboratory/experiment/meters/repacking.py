"""Estimates spare capacity by placing all tasks of a cluster again: on fewer machines, or with more tasks.

Source: Verma, Korupolu and Wilkes, "Evaluating job packing in warehouse-scale computing", IEEE CLUSTER 2014 (workload
inflation and cluster compaction); Verma et al., "Large-scale cluster management at Google with Borg", EuroSys 2015.
"""

import math
import random
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cached_property

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.objects import Expression
from swarmlab.formats.kubernetes.rules import HOSTNAME, POD_LABEL, PodRules, pod_rules, to_label
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD, is_node_bound
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.framework.store import EMPTY, Snapshot, apply
from swarmlab.laboratory.traces.nodes.start_nodes import ROLE
from swarmlab.plugin import Group, Ints
from swarmlab.plugin_host.calls.muting import call_muted
from swarmlab.plugin_host.hooks.shortcuts import find_shortcuts, follows_order, is_stateless
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.constraint import NODE_LABELS, Constraint, Constraints
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.scheduling.scheduler.columns.demand import (
    Key,
    group_key,
    has_cluster_volumes,
    is_active,
    occupies_node,
    to_group,
)
from swarmlab.scheduling.scheduler.rules.filters import count_shortages, pending_reason
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Share of tasks that may stay unplaced, because some have special requirements. Source: the Borg paper, section 5.1.
MAX_UNPLACED = 0.002
#: Precision and maximum of the growth factor.
PRECISION = 0.01
MAX_INFLATION = 1000.0


class PackingEstimate:
    """Places all tasks of a snapshot again, as if they arrived together on empty machines.

    The groups with the largest share of the cluster come first. Only machines that accept tasks are used. Tasks
    that belong to their node stay there, leave with it, and do not grow in number.
    """

    def __init__(self, snapshot: Snapshot, now: api.Instant, host: Host, rng: random.Random) -> None:
        self._host = host
        self._now = now
        self._services = snapshot.services()
        self._nodes = [node for node in snapshot.nodes() if api.node_takes_tasks(node)]
        #: Machines in random order. A smaller cluster uses the first ones.
        self._order = list(self._nodes)
        rng.shuffle(self._order)
        found: dict[Key, list[api.Task]] = {}
        self._bound_tasks: list[api.Task] = []
        bound = {service.id for service in self._services if is_node_bound(service)}
        for task in filter(is_active, filter(occupies_node, snapshot.tasks())):
            if task.service_id in bound:
                self._bound_tasks.append(task)
            else:
                found.setdefault(group_key(task), []).append(task)
        self._groups = [
            replace(to_group(f"repacked:{number}", tasks[0], snapshot.service(tasks[0].service_id), len(tasks)), job="")
            for number, tasks in enumerate(found.values())
        ]
        self._groups = list(map(_without_default_spread, self._groups))
        cpus = sum(_size(node)[0] for node in self._nodes) or 1
        memory = sum(_size(node)[1] for node in self._nodes) or 1
        self._groups.sort(
            key=lambda group: (
                -group.count * max(group.reservation.nano_cpus / cpus, group.reservation.memory_bytes / memory)
            )
        )
        self._tasks = sum(group.count for group in self._groups)

    def compaction(self) -> float:
        """Return the smallest share of the machines that can hold all tasks; 0 without tasks.

        Machines are removed in random order. The result is 1 if even all machines cannot hold the tasks.
        """
        if not self._tasks:
            return 0.0
        count = _least(1, len(self._order), lambda count: self._holds(count, 1.0))
        return count / len(self._order)

    def inflation(self) -> float:
        """Return the largest factor by which the tasks could grow in number, up to `MAX_INFLATION`."""
        if not self._tasks:
            return MAX_INFLATION
        machines = len(self._nodes)
        steps = round((MAX_INFLATION - 1) / PRECISION)
        # Search the first factor that does not fit, beginning with small ones: most results are far below the maximum.
        high = 1
        while high < steps and self._holds(machines, 1 + high * PRECISION):
            high *= 2
        first = _least(high // 2, min(high, steps), lambda step: not self._holds(machines, 1 + step * PRECISION))
        return 1 + max(first - 1, 0) * PRECISION

    def _empty(self, nodes: Sequence[api.Node]) -> SchedulerView:
        ids = {node.id for node in nodes}
        tasks = [task for task in self._bound_tasks if task.node_id in ids]
        return empty_view(nodes, (*self._services, *tasks), self._host, self._now)

    @cached_property
    def _whole(self) -> SchedulerView:
        return self._empty(self._nodes)

    @cached_property
    def _free(self) -> Ints:
        """Free CPU and memory (rows) of the machines in `_order` (columns)."""
        nodes = self._whole.nodes
        places = np.array([nodes.index(node.id) for node in self._order], np.intp)
        return np.array([nodes.cpu_free[places], nodes.memory_free[places]])

    def _holds(self, machines: int, factor: float) -> bool:
        """Return whether `factor` times the tasks fit on this many machines."""
        return call_muted(lambda: self._can_place(machines, factor))

    def _can_place(self, machines: int, factor: float) -> bool:
        groups: list[Group] = []
        before = 0
        for group in self._groups:
            # Round the running total, so that many small groups grow, too.
            count = round((before + group.count) * factor) - round(before * factor)
            before += group.count
            if count:
                groups.append(replace(group, id=f"{group.id} x {factor:g}", count=count))
        wanted = (1 - MAX_UNPLACED) * sum(group.count for group in groups)
        free = self._free[:, :machines].clip(0)
        # A strategy may search long for the best plan, although none can hold enough.
        if is_stateless(type(self._host.strategy)) and _count_fitting(groups, free) < wanted:
            return False
        if self._only_sizes_decide and _fit_on_any_nodes(groups, free):
            return True
        view = self._whole if machines == len(self._nodes) else self._empty(self._order[:machines])
        plan = self._host.would_place([*map(view.register_group, groups)], view)
        placed = sum(placement.total for placement in plan.placements) if plan is not None else 0
        return placed >= wanted

    @cached_property
    def _only_sizes_decide(self) -> bool:
        """Whether a task stays unplaced only for lack of CPU or memory, and a plan has no other effect."""
        host = self._host
        shortcuts = find_shortcuts(type(host.strategy), host.hooks)
        return (
            follows_order(type(host.strategy))
            and shortcuts is not None
            and shortcuts.is_stateless
            and not (shortcuts.has_filters or self._bound_tasks)
            and bool(self._whole.nodes.ready.all())
            and all(
                host.registry.select(group).strategy is host.strategy
                and _needs_only_size(group)
                and not self._whole.binding_terms(group)
                for group in self._groups
            )
        )


def _without_default_spread(group: Group) -> Group:
    """Default spreading leaves no pod without a node, but has most strategies called for each single pod."""
    if DEFAULT_SPREAD not in group.labels:
        return group
    return replace(group, labels={key: value for key, value in group.labels.items() if key != DEFAULT_SPREAD})


def _needs_only_size(group: Group) -> bool:
    rules = group.constraints, group.platforms, group.drivers, group.host_ports, group.max_replicas, group.preferences
    others = group.reservation.generic, group.reservation.devices, has_cluster_volumes(group.spec), group.priority
    return not (any(rules) or any(others) or POD_LABEL in group.labels)


def _fit_on_any_nodes(groups: Sequence[Group], free: Ints) -> bool:
    """Return whether each task has room in its turn, wherever the earlier ones are: they cannot fill all nodes."""
    #: {CPU and memory of a task: the sums of the tasks before the last one of this size}
    earlier: dict[tuple[int, int], tuple[int, int]] = {}
    cpus = memory = 0
    for group in groups:
        size = group.reservation.nano_cpus, group.reservation.memory_bytes
        cpus, memory = cpus + group.count * size[0], memory + group.count * size[1]
        earlier[size] = cpus - size[0], memory - size[1]
    units, rising = [math.gcd(*needs) for needs in zip(*earlier, strict=True)], np.sort(free)
    scarce = _find_scarce(earlier.keys(), {*zip(*free.tolist(), strict=True)})
    return all(
        sum(_count_filled(rising[row], units[row], size[row], total[row]) for row in scarce) < free.shape[1]
        for size, total in reversed(earlier.items())
    )


def _find_scarce(tasks: Collection[Sequence[int]], nodes: Collection[Sequence[int]]) -> tuple[int, ...]:
    """Return the resources that can run out first, 0 for CPU and 1 for memory. The arguments are pairs of both."""
    for one, other in ((0, 1), (1, 0)):
        if all(node[one] and task[one] * node[other] >= task[other] * node[one] for task in tasks for node in nodes):
            return (one,)
    return 0, 1


def _count_filled(rising: Ints, unit: int, need: int, total: int) -> int:
    """Return the most nodes that have less than `need` left, if `total` is taken from them in multiples of `unit`."""
    if not need:
        return 0
    filling = np.maximum((rising - need) // unit + 1, 0)
    return int(np.count_nonzero(filling.cumsum() <= total // unit))


def _count_fitting(groups: Sequence[Group], free: Ints) -> int:
    """Return an upper bound of the tasks that fit: the smallest ones, in the sum of all CPUs or of all memory."""
    counts = []
    for amounts, kind in zip(free, ("nano_cpus", "memory_bytes"), strict=True):
        left, count = int(amounts.sum()), 0
        for need, tasks in sorted((getattr(group.reservation, kind), group.count) for group in groups):
            fitting = min(tasks, left // need) if need > 0 else tasks
            left, count = left - fitting * need, count + fitting
        counts.append(count)
    return min(counts)


def empty_view(
    nodes: Iterable[api.Node], others: Iterable[api.Service | api.Task], host: Host, now: api.Instant
) -> SchedulerView:
    """Return a scheduler view of these machines, all ready, and empty except for the tasks among `others`."""
    ready = api.NodeStatus(state=api.NodeState.READY)
    objects: tuple[api.StoreObject, ...] = (*(replace(node, status=ready) for node in nodes), *others)
    snapshot = apply(EMPTY, api.Changes.each(map(api.Create, objects)).groups, now, 1).snapshot
    columns = SchedulerColumns()
    columns.reset(snapshot)
    return columns.cluster_view(snapshot, now, random.Random(0), host)


def find_unplaceable(
    specs: Sequence[api.TaskSpec | None],
    nodes: Iterable[api.Node],
    host: Host,
    labels: Sequence[Mapping[str, str]] = (),
) -> dict[int, str]:
    """Return {index in `specs`: reason} for the tasks that fit on none of the machines, even if all are empty.

    `labels`: those of the service of each spec. Of the rules of a pod, only those about nodes count.
    """
    view = empty_view(nodes, (), host, EPOCH)
    found = {}
    for place, spec in enumerate(specs):
        if spec is not None:
            group = to_group(f"kind:{place}", api.Task(spec=spec), None, 1)
            rules = pod_rules(labels[place]) if labels else None
            if rules is not None:
                group = replace(group, labels={POD_LABEL: to_label(PodRules(nodes=rules.nodes))})
            group = view.register_group(group)
            if not view.capacity(group).any():
                found[place] = str(pending_reason(count_shortages(view.refusals(group))))
                found[place] += _unmet_everywhere(group.constraints, rules.nodes.selector if rules else (), view)
    return found


def _unmet_everywhere(constraints: Sequence[str], selector: Sequence[Expression], view: SchedulerView) -> str:
    """Return the constraints that no machine meets, as the end of a reason, with the way to add a missing label."""
    columns = view.table.base
    unmet = [
        item
        for item in Constraints.parse(constraints).items
        if not Constraints((item,)).mask(columns.n, columns.attribute).any()
    ]
    unmet += [
        Constraint("node.hostname" if each.key == HOSTNAME else NODE_LABELS + each.key, True, each.values[0])
        for each in selector
        if not columns.traits.meeting(each).any()
    ]
    labels = [
        f"{item.key.removeprefix(NODE_LABELS)}={item.value}"
        for item in unmet
        if item.equal and item.key.startswith(NODE_LABELS) and item.key != NODE_LABELS + ROLE
    ]
    hint = f" (labels follow the size of made-up machines: 10x4cpu/16GiB@{','.join(labels)})" if labels else ""
    if any(item.key == NODE_LABELS + ROLE for item in unmet):
        hint += f" (a machine has the role in its column `role` or label {ROLE}; FILE?ignore=role drops the column)"
    if names := [item.value for item in unmet if item.equal and item.key.lower() == "node.hostname"]:
        hint += (
            f" (to name machines, give --cluster a CSV file with the header name,cpus,memory,labels and rows such as "
            f"{names[0]},4,16GiB,KEY=VALUE, or an export of your nodes)"
        )
    return f"; no machine meets {', '.join(map(str, unmet))}{hint}" if unmet else ""


def _least(low: int, high: int, good: Callable[[int], bool]) -> int:
    """Return the smallest number from `low` to `high` for which `good` holds, by binary search."""
    while low < high:
        middle = (low + high) // 2
        if good(middle):
            high = middle
        else:
            low = middle + 1
    return high


def _size(node: api.Node) -> tuple[int, int]:
    resources = node.description.resources if node.description is not None else None
    return (resources.nano_cpus, resources.memory_bytes) if resources is not None else (0, 0)
