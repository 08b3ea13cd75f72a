"""Finds the pending tasks that running tasks need for their hard affinity, such as the replacement of their database.

Such a task is *awaited*, and the running tasks that need it are its *followers*. An awaited task is placed first, and
only on the nodes that suit its followers. If that fails, it is placed like any other task. A scale-down keeps the
replicas that would be awaited in this way.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import (
    FAILURES,
    Counts,
    Group,
    Ints,
    Placement,
    Refusals,
    Reservation,
    ResolvedTerm,
    format_term,
    read_only,
)
from swarmlab.scheduling.facts.service_health import MIN_CRASH_LOOP_ENDS
from swarmlab.scheduling.facts.task_states import SlotKey, created_at, tasks_at
from swarmlab.scheduling.moves import predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import list_stopping
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch
from swarmlab.scheduling.scheduler.rules import affinity
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: How long a task waits for its former node to have free capacity, or to reconnect.
MAX_NODE_WAIT = api.MINUTE


class AwaitedTask(NamedTuple):
    """A pending task that running tasks need for their affinity, with the nodes that it must avoid.

    If `refusals` is empty, the task is postponed to a later round.
    """

    batch: TaskBatch
    task: api.Task
    refusals: Sequence[Refusals]


class _UnmetTerm(NamedTuple):
    """A hard affinity term that running tasks of another service violate, and that a new task can satisfy."""

    choice: ResolvedTerm
    #: For each node: its domain, and the number of tasks in that domain that violate the term.
    domains: Ints | Counts
    followers: Ints


def find_awaited(batches: Sequence[TaskBatch], view: SchedulerView) -> tuple[list[AwaitedTask], list[TaskBatch]]:
    """Return the pending tasks that running tasks need for their affinity, and the batches to plan along with them.

    One task is chosen for each domain that needs one and has capacity. The batches are the members of the same gangs,
    and batches of higher priority that would otherwise lose capacity.
    """
    groups = {batch.id: view.register_group(batch.to_group(view.snapshot)) for batch in batches}
    batches = sorted(batches, key=lambda batch: -groups[batch.id].priority)
    awaited, after = list[AwaitedTask](), view
    for batch in batches:
        after = _add_awaited(batch, replace(groups[batch.id], count=1), after, awaited)
    if not awaited:
        return [], []
    gangs = {view.gang_of(groups[each.batch.id]) for each in awaited} - {""}
    lowest = groups[awaited[-1].batch.id].priority
    higher = [groups[batch.id] for batch in batches if groups[batch.id].priority > lowest]
    first = {group.id for group in groups.values() if view.gang_of(group) in gangs}
    if _count_fitting(higher, after) < _count_fitting(higher, view):
        first.update(group.id for group in higher)
    return awaited, [batch for batch in batches if batch.id in first]


def _add_awaited(batch: TaskBatch, group: Group, view: SchedulerView, awaited: list[AwaitedTask]) -> SchedulerView:
    """Append to `awaited` the batch's tasks that running tasks need. Return the branch with those tasks placed.

    Each task gets its former domain if it is needed there, and otherwise the domain where most tasks need it.
    """
    for task in batch.tasks:
        if not (unmet := [*_find_unmet(group.service, view)]):
            break
        followers = np.sum([each.followers for each in unmet], axis=0)
        is_reliable = view.nodes.failures_of(group) < FAILURES
        if (abandoned := _find_abandoned_place(task, view)) is not None:
            is_reliable[abandoned] = False
        faulty = []
        if followers[~is_reliable].any() and view.capacity(group)[is_reliable].any():
            followers = followers * is_reliable  # A task that keeps failing there would not help its followers.
            faulty.append(Refusals(read_only(~is_reliable), "it has failed repeatedly", plugin=unmet[0].choice.plugin))
        reached = followers * view.capacity(group)
        place, former = int(reached.argmax()), find_former_place(task, view)
        if former is not None and reached[former]:
            place = former
        elif former is not None and followers[former] > reached[place] and _may_wait(task, group, former, view):
            awaited.append(AwaitedTask(batch, task, ()))
            continue
        if reached[place]:
            refusals = [_refuse_others(each, place, view) for each in unmet if each.followers[place]]
            awaited.append(AwaitedTask(batch, task, [*refusals, *faulty]))
            view = view.after(Placement(group.id, np.array([place]), np.ones(1, np.int64)))
        elif faulty:
            # Exclude the nodes on which the task keeps failing, or its followers' affinity would draw it back to them.
            awaited.append(AwaitedTask(batch, task, faulty))
    return view


def _find_abandoned_place(task: api.Task, view: SchedulerView) -> int | None:
    """Return the index of the node that the task's slot left after a crash loop, unless it failed elsewhere since.

    The node's recent failures do not show this, because they count only for one spec version.
    """
    earlier = [each for each in tasks_at(view.snapshot, SlotKey(task.service_id, task.slot)) if each.node_id]
    failed = [each.node_id for each in earlier if each.status.state in (api.TaskState.FAILED, api.TaskState.REJECTED)]
    if not failed or failed[-1] == earlier[-1].node_id:
        return None
    return view.nodes.index(failed[-1]) if failed.count(failed[-1]) >= MIN_CRASH_LOOP_ENDS else None


def weigh_replicas(service: api.ServiceId, nodes: Mapping[int, api.NodeId], view: SchedulerView) -> dict[int, int]:
    """Return {slot: number of other tasks that need this replica for their hard affinity}.

    An unneeded replica has -1 if it violates a hard term itself, and otherwise no entry. `nodes` is {slot: its node}.
    If several slots satisfy the same tasks, only the first counts as needed.
    """
    places = {slot: place for slot, node in nodes.items() if (place := view.nodes.index(node)) is not None}
    weights: dict[int, int] = {}
    for resolved in view.hard_terms(service):
        if service not in resolved.aims:  # A violated term about the service itself may be resolved by the scale-down.
            holds = affinity.keep_mask_any(resolved, view.table)
            weights |= {slot: -1 for slot, place in places.items() if not holds[place]}
    group = replace(view.group_of(service), id=f"kept:{service}", reservation=Reservation(), host_ports=())
    group, counts = view.register_group(group), view.table.tasks_of(service).astype(np.int64)
    view = view.after(Placement(group.id, np.flatnonzero(counts), -counts[counts > 0]))
    slots, candidates = list(places), np.array([*places.values()], np.int64)
    unmet = [*_find_unmet(service, view)]
    while unmet:
        followers = np.sum([each.followers[candidates] for each in unmet], axis=0)
        if not followers.any():
            break
        best = int(followers.argmax())
        weights[slots[best]] = int(followers[best])
        for each in unmet:
            each.followers[each.domains == each.domains[candidates[best]]] = 0
    return weights


def _count_fitting(groups: Sequence[Group], view: SchedulerView) -> int:
    """Return how many tasks get a node by first fit."""
    total = 0
    for group in groups:
        counts = np.diff(np.minimum(view.capacity(group).cumsum(), group.count), prepend=0)
        view = view.after(Placement.of(group.id, counts))
        total += int(counts.sum())
    return total


def _find_unmet(service: api.ServiceId, view: SchedulerView) -> Iterator[_UnmetTerm]:
    for owner in view.dependents.get(service, ()):
        for resolved in view.hard_terms(owner) if owner != service else ():
            for choice in resolved.choices or (resolved,):
                if choice.term.avoid or service not in choice.aims or not choice.term.symmetric:
                    continue
                stranded = _count_stranded(resolved, view)
                if stranded.any():
                    _, domains = affinity.tasks_per_domain((), choice.term, view.table)
                    yield _UnmetTerm(choice, domains, np.bincount(domains, stranded).astype(np.int64)[domains])


def _count_stranded(resolved: ResolvedTerm, view: SchedulerView) -> Counts:
    """Return the number of tasks on each node that violate the term; 0 for nodes whose tasks are evicted anyway."""
    stranded: Counts = view.table.tasks_of(resolved.owner) * ~affinity.keep_mask_any(resolved, view.table)
    for place in np.flatnonzero(stranded).tolist():
        if not api.hosts_tasks(view.snapshot.node(view.nodes.ids[place])):
            stranded[place] = 0
    return stranded


def find_former_place(task: api.Task, view: SchedulerView) -> int | None:
    """Return the node index of the task's predecessor, or else of the last task of its slot that had a node."""
    slot = tasks_at(view.snapshot, SlotKey(task.service_id, task.slot))
    for old in (view.snapshot.task(predecessor_of(task)), *reversed(slot)):
        if old is not None and old.node_id:
            return view.nodes.index(old.node_id)
    return None


def _may_wait(task: api.Task, group: Group, place: int, view: SchedulerView) -> bool:
    return view.now < api.after(created_at(task), MAX_NODE_WAIT) and will_take(view, group, place)


def _refuse_others(unmet: _UnmetTerm, place: int, view: SchedulerView) -> Refusals:
    choice = unmet.choice
    reason = f"{view.services[choice.owner].name} needs it elsewhere ({format_term(choice.term)})"
    return Refusals(read_only(unmet.domains != unmet.domains[place]), reason, plugin=choice.plugin)


def will_take(view: SchedulerView, group: Group, place: int) -> bool:
    """Return whether a refusing node will accept the group once its stopping tasks have ended, or it reconnects."""
    node = view.snapshot.node(view.nodes.ids[place])
    assert node is not None, "every place of the table is a node of the view"
    stopping = list_stopping(view.snapshot.tasks_on(node.id))
    is_away = node.status.state in (api.NodeState.UNKNOWN, api.NodeState.DISCONNECTED)
    may_be_ready = is_away and node.spec.availability is api.Availability.ACTIVE
    if not (stopping or may_be_ready):
        return False
    # A stopping task holds resources and ports but is not in the task counts, so recheck only resources and ports.
    lacks_room = any(each.mask[place] and each.kind == "room" for each in view.without_tasks(stopping).refusals(group))
    passing = {"room": not lacks_room, "unready": may_be_ready, "": bool(stopping)}
    return all(passing.get(each.kind) for each in view.refusals(group) if each.mask[place])
