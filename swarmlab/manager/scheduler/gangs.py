"""Gang scheduling: plans that place the tasks of a gang, or of a job, all or none."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from swarmlab import api
from swarmlab.kubernetes.rules import pod_rules
from swarmlab.manager.scheduler.view import SchedulerView
from swarmlab.plugin import Group, Host, Plan, StrategyPlan

#: Name of the shortage that explains why a gang or a job waits.
GANG: Final = "gang"


class GangPlan(NamedTuple):
    """Plans that place no gang and no job in part."""

    #: The plan of each strategy.
    parts: tuple[StrategyPlan, ...]
    #: {group: why its gang or job waits}
    waiting: Mapping[str, api.Shortage]


def plan_with_gangs(requested: Sequence[Group], view: SchedulerView, host: Host) -> GangPlan:
    """Return the strategies' plans for `requested`, without the gangs and jobs that cannot be placed as a whole.

    The strategies plan again without these gangs, so that other groups can use the room that a part of a gang would
    take. A gang also waits until all tasks of its replicated services exist.
    """
    if not host.hooks.gangs:
        return _plan_with_jobs(requested, view, host)
    gangs: dict[str, list[Group]] = {}
    for group in requested:
        name = host.gang(group)
        if name:
            gangs.setdefault(name, []).append(group)
    waiting: dict[str, api.Shortage] = {}
    all_groups, attempts = requested, Counter[str]()
    incomplete = {name: why for name, why in _incomplete(gangs, view, host).items() if why}
    while True:
        for name, why in incomplete.items():
            waiting |= {group.id: api.Shortage(GANG, f"gang {name}: {why}", 0) for group in gangs.pop(name)}
        requested = [group for group in requested if group.id not in waiting]
        parts, waiting_jobs = _plan_with_jobs(requested, view, host)
        placed = _count_placed(parts)
        incomplete = {}
        for name, groups in gangs.items():
            wanted, found = sum(group.count for group in groups), sum(placed[group.id] for group in groups)
            if found < wanted:
                incomplete[name] = f"room for {found} of {wanted} tasks"
        if behind := _find_dependent((gangs[name] for name in incomplete), placed, attempts):
            requested = sorted(requested, key=lambda group: group.id in behind)
            incomplete = {}
        elif not incomplete:
            return GangPlan((*parts, *_empty_plans(all_groups, waiting, host)), {**waiting_jobs, **waiting})


def _find_dependent(gangs: Iterable[Sequence[Group]], placed: Counter[str], attempts: Counter[str]) -> set[str]:
    """Return the groups of pods that may fit after the others of their gang, since they must be near pods.

    `attempts` counts how often each was returned: at most once for each other group of its gang.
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
    """Return why a job waits that has room for a part of its tasks."""
    return api.Shortage(GANG, f"job {job}: room for {room} of {tasks} tasks", 0)


def _plan_with_jobs(requested: Sequence[Group], view: SchedulerView, host: Host) -> GangPlan:
    """Return the strategies' plans, without the jobs that they place in part.

    Strategies get all jobs at first, also those without room, so that they can let later ones wait. If one is placed in
    part, they plan again without it, and without all that are larger than the free room. Other jobs that were placed in
    part stay, since they may fit now.
    """
    parts = host.plan_groups(requested, view)
    jobs: dict[str, list[Group]] = {}
    for group in requested:
        if group.job:
            jobs.setdefault(group.job, []).append(group)
    waiting: dict[str, api.Shortage] = {}
    while jobs:
        placed = _count_placed(parts)
        sizes = {job: sum(group.count for group in groups) for job, groups in jobs.items()}
        found = {job: sum(placed[group.id] for group in groups) for job, groups in jobs.items()}
        first = next((job for job in jobs if 0 < found[job] < sizes[job]), None)
        if first is None:
            break
        room = {job: sum(min(view.total_room(group), group.count) for group in groups) for job, groups in jobs.items()}
        room[first] = found[first]
        for job in [job for job in jobs if room[job] < sizes[job]]:
            waiting |= {group.id: job_shortage(job, room[job], sizes[job]) for group in jobs.pop(job)}
        parts = host.plan_groups([group for group in requested if group.id not in waiting], view)
    return GangPlan((*parts, *_empty_plans(requested, waiting, host)) if waiting else parts, waiting)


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


def _incomplete(gangs: Mapping[str, Sequence[Group]], view: SchedulerView, host: Host) -> dict[str, str]:
    """Return {gang: how many of its tasks exist} for the gangs with missing tasks."""
    if not gangs:
        return {}
    missing: dict[str, int] = {}
    for service in view.services.values():
        name = host.gang(view.group_of(service.id)) if service.mode == "replicated" else ""
        if name in gangs:
            active = int(view.nodes.tasks_of(service.id).sum())
            missing[name] = missing.get(name, 0) + max(0, service.replicas - active)
    found = {}
    for name, groups in gangs.items():
        there = sum(group.count for group in groups)
        if there < missing.get(name, 0):
            found[name] = f"{there} of {missing[name]} tasks have come"
    return found
