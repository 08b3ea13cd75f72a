"""Gang scheduling: plans that place the tasks of a gang, or of a job, all or none."""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import pairwise, takewhile
from typing import Final, NamedTuple

from swarmlab import api
from swarmlab.formats.kubernetes.rules import pod_rules
from swarmlab.plugin import Group, Plan
from swarmlab.plugin_host.calls.round_pause import RoundPause
from swarmlab.plugin_host.host import Host, StrategyPlan
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.scheduler.rules.failed_rules import describe_failure
from swarmlab.scheduling.scheduler.rules.filters import resource_capacity
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Name of the shortage that explains why a gang or a job waits.
GANG: Final = "gang"


class GangPlan(NamedTuple):
    """The strategies' plans, in which each gang and each job is placed either completely or not at all."""

    #: The plan of each strategy.
    parts: tuple[StrategyPlan, ...]
    #: {group id: why its gang or job stays pending}
    waiting: Mapping[str, api.Shortage]
    #: Whether lower priorities were dropped, so that the next round can first retry a task that a filter rejected.
    is_cut: bool = False


def plan_with_gangs(
    requested: Sequence[Group], view: SchedulerView, host: Host, pause: RoundPause | None = None
) -> GangPlan:
    """Return the strategies' plans for `requested`, without the gangs and jobs that cannot be placed as a whole.

    At first, strategies get all gangs and jobs, even those that do not fit, so that a strategy can make later ones
    wait. If one is placed only in part, planning is repeated without it, and without all that exceed the free capacity.
    Other partly placed ones are kept, since they may fit now. A gang also waits until all tasks of its replicated
    services exist.

    `pause` is the round's time limit. It can interrupt only a plan without gangs, jobs and groups that must be placed
    together. So with a time limit, gangs that cannot fit are left out from the start.
    """
    #: {("job" or "gang", name): its groups}
    units: dict[tuple[str, str], list[Group]] = {}
    for group in requested:
        if group.job:
            units.setdefault(("job", group.job), []).append(group)
    gangs: dict[str, list[Group]] = {}
    for group in requested if host.registry.hooks.gangs else ():
        if name := view.gang_of(group):
            gangs.setdefault(name, []).append(group)
            units[GANG, name] = gangs[name]
    groups = view.order_tied(requested)
    if not units:
        return _plan_singles(groups, view, host, pause)
    waiting, attempts = dict[str, api.Shortage](), Counter[str]()
    dropped = {(GANG, name): why for name, why in _find_incomplete_gangs(gangs, view, host).items()}
    for name, own in gangs.items() if pause else ():  # A gang that cannot fit must not disable the time limit.
        room = sum(min(group.count, int(resource_capacity(group, view.table).sum())) for group in own)
        if room < (size := sum(group.count for group in own)):
            dropped.setdefault((GANG, name), _describe_room(room, size))
    while True:
        for (kind, name), why in dropped.items():
            waiting |= {group.id: api.Shortage(GANG, f"{kind} {name}: {why}", 0) for group in units.pop((kind, name))}
        groups = [group for group in groups if group.id not in waiting]
        if units:
            parts, is_cut = host.plan_groups(groups, view, view.inherit_priorities(groups)), False
        else:
            parts, _, is_cut = _plan_singles(groups, view, host, pause)
        placed = _count_placed(parts)
        if behind := _find_dependent(gangs.values(), placed, attempts) - waiting.keys():
            groups, dropped = sorted(groups, key=lambda group: group.id in behind), {}
        elif not (dropped := _find_unfitting(units, parts, view)):
            return GangPlan((*parts, *_empty_plans(requested, waiting, host)), waiting, is_cut)


def _plan_singles(groups: Sequence[Group], view: SchedulerView, host: Host, pause: RoundPause | None) -> GangPlan:
    """Return the plans for groups without a gang or a job."""
    host.pause = None if pause is None or view.has_followers else pause
    try:
        parts = host.plan_groups(groups, view, view.inherit_priorities(groups) if len(groups) > 1 else None)
    finally:
        host.pause = None
    if len(groups) > 1 and host.hooks.filters:
        return _cut_before_lower_priority(parts, view, pause.stopped if pause else ())
    return GangPlan(parts, {})


def _cut_before_lower_priority(
    parts: tuple[StrategyPlan, ...], view: SchedulerView, paused: Container[str]
) -> GangPlan:
    """Cut the plans before a lower priority, if the placements so far make a rejected higher-priority task feasible."""
    groups, placed = {group.id: group for part in parts for group in part.groups}, _count_placed(parts)
    short = [group for group in groups.values() if placed[group.id] < group.count and group.id not in paused]
    placements, start = tuple(each for part in parts for each in part.plan.placements if each.total), 0
    for end, (last, following) in enumerate(pairwise(groups[each.group].priority for each in placements), 1):
        if following < last:
            view, start = view.after(Plan(placements[start:end])), end
            short = [group for group in short if resource_capacity(group, view.table).any()]
            if any(view.capacity(group).any() for group in short if group.priority > following):
                kept = set(placements[:end])
                cut = (part._replace(plan=Plan((*filter(kept.__contains__, part.plan.placements),))) for part in parts)
                return GangPlan(tuple(cut), {}, is_cut=True)
    return GangPlan(parts, {})


def _describe_room(room: int, tasks: int) -> str:
    return f"capacity for {room} of {tasks} tasks"


def _find_unfitting(
    units: Mapping[tuple[str, str], Sequence[Group]], parts: Sequence[StrategyPlan], view: SchedulerView
) -> dict[tuple[str, str], str]:
    """Return {gang or job to leave out of the next planning attempt: reason}; empty if the plans are final.

    A job with no placed task does not by itself cause another attempt.
    """
    placed = _count_placed(parts)
    sizes = {unit: sum(group.count for group in groups) for unit, groups in units.items()}
    found = {unit: sum(placed[group.id] for group in groups) for unit, groups in units.items()}
    if first := next((unit for unit in units if 0 < found[unit] < sizes[unit]), None):
        short = {unit: groups for unit, groups in units.items() if found[unit] < sizes[unit]}
        # Count the capacity left after the complete gangs. Otherwise each waiting gang would need its own attempt.
        if first[0] == GANG:
            ids = {group.id for groups in short.values() for group in groups}
            placements = (each for part in parts for each in part.plan.placements)
            view = view.after(Plan(tuple(takewhile(lambda each: each.group not in ids, placements))))
        room = {unit: sum(_count_room(group, groups, view) for group in groups) for unit, groups in short.items()}
        room[first] = found[first]
    else:
        room = {unit: count for unit, count in found.items() if unit[0] == GANG}
    return {unit: _describe_room(count, sizes[unit]) for unit, count in room.items() if count < sizes[unit]}


def _count_room(group: Group, unit: Sequence[Group], view: SchedulerView) -> int:
    """Return an upper bound of the group's tasks that fit. Other groups of its gang or job may satisfy its affinity."""
    may_follow = len(unit) > 1 and any(each.kind == "partner" for each in view.refusals(group))
    return group.count if may_follow else min(view.total_room(group), group.count)


def _find_dependent(gangs: Iterable[Sequence[Group]], placed: Counter[str], attempts: Counter[str]) -> set[str]:
    """Return the ids of unplaced gang groups with required pod affinity, to retry after the rest of their gang.

    `attempts` counts the retries of each group, which are limited to the number of other groups in its gang.
    """
    found = set()
    for groups in gangs:
        for group in groups:
            rules = pod_rules(group.labels)
            if rules is not None and rules.affinity and not placed[group.id] and attempts[group.id] < len(groups) - 1:
                attempts[group.id] += 1
                found.add(group.id)
    return found


def job_shortage(job: str, room: int, tasks: int) -> api.Shortage:
    """Return the pending reason of a job that has capacity for only `room` of its `tasks` tasks."""
    return api.Shortage(GANG, f"job {job}: {_describe_room(room, tasks)}", 0)


def _count_placed(parts: Iterable[StrategyPlan]) -> Counter[str]:
    """Return {group: number of its tasks in the plans}."""
    placed: Counter[str] = Counter()
    for part in parts:
        for placement in part.plan.placements:
            placed[placement.group] += placement.total
    return placed


def _empty_plans(groups: Iterable[Group], waiting: Mapping[str, api.Shortage], host: Host) -> list[StrategyPlan]:
    """Return a plan without placements for each group that waits."""
    held = [group for group in groups if group.id in waiting]
    return [StrategyPlan((group,), Plan(), host.registry.select(group).strategy) for group in held]


def _find_incomplete_gangs(gangs: Mapping[str, Sequence[Group]], view: SchedulerView, host: Host) -> dict[str, str]:
    """Return {gang: reason} for the gangs that must wait because some of their tasks are not ready to be placed.

    A gang that already has active tasks does not wait for replicas that are blocked by their local data.
    """
    if not gangs:
        return {}
    missing, active, bound = Counter[str](), Counter[str](), Counter[str]()
    #: The plugin error, if the gang of a service with missing tasks could not be determined.
    unknown = ""
    for service in view.services.values():
        if service.mode != "replicated":
            continue
        name = view.gang_of(view.group_of(service.id))
        errors = host.caller.find_errors("swarmlab_gang", service.name)
        if errors and view.nodes.tasks_of(service.id).sum() < service.replicas:
            unknown = describe_failure(*min(errors.items()), view.snapshot)
        if name in gangs:
            count = int(view.nodes.tasks_of(service.id).sum())
            active[name] += count
            missing[name] += max(0, service.replicas - count)
            offered = sum(group.count for group in gangs[name] if group.service == service.id)
            bound[name] += max(0, _count_pending_with_mounts(view, service.id) - offered)
    found = {}
    for name, groups in gangs.items():
        there = sum(group.count for group in groups)
        if unknown and name != groups[0].service_name:  # A gang with the name of its service is that service alone.
            found[name] = f"its members are unknown: {unknown}"
            host.awaits_rule = True
        elif there + bound[name] < missing[name]:
            found[name] = f"{there + bound[name]} of {missing[name]} tasks have come"
        elif there < missing[name] and not active[name]:
            found[name] = f"local data holds back {missing[name] - there} of {missing[name]} tasks"
    return found


def _count_pending_with_mounts(view: SchedulerView, service: api.ServiceId) -> int:
    tasks = (task for task in view.snapshot.tasks_of(service) if task.status.state is api.TaskState.PENDING)
    return sum(is_live(task) for task in tasks if task.spec.container is not None and task.spec.container.mounts)
