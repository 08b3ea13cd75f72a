"""Job plans: the task groups of a job, the nodes chosen for them, and the reason if a job does not fit."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Placement, Plan, Refusals
from swarmlab.plugin_host.host import Host, StrategyPlan
from swarmlab.scheduling.facts.data_nodes import DataHome
from swarmlab.scheduling.facts.service_data import ServiceData
from swarmlab.scheduling.scheduler.columns.demand import occupies_node, to_group
from swarmlab.scheduling.scheduler.queue.job_index import JobIndex
from swarmlab.scheduling.scheduler.rules.filters import count_shortages, pending_reason
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class JobPlan(NamedTuple):
    """Placements of all tasks of a job."""

    #: One group for each batch of the job's tasks.
    groups: Sequence[Group]
    parts: Sequence[StrategyPlan]

    @property
    def plan(self) -> Plan:
        """The placements of all parts."""
        return Plan(tuple(placement for part in self.parts for placement in part.plan.placements))

    def nodes(self, view: SchedulerView) -> list[api.NodeId]:
        """Return the node of each task, in the order of the groups."""
        return [
            view.nodes.ids[place]
            for group in self.groups
            for placement in self.plan.placements
            if placement.group == group.id
            for place in placement.nodes.repeat(placement.counts).tolist()
        ]


def plan_on_nodes(
    job: str, nodes: Sequence[api.NodeId], index: JobIndex, view: SchedulerView, host: Host
) -> JobPlan | None:
    """Return the plan that puts a job's tasks on `nodes`, one each; None if the counts differ or a node is gone."""
    groups = register_groups(job, index, view) if job in index.states else []
    places = [place for node in nodes if (place := view.nodes.index(node)) is not None]
    if not len(places) == len(nodes) == sum(group.count for group in groups):
        return None
    parts = []
    for group in groups:
        own, places = places[: group.count], places[group.count :]
        plan = Plan((Placement.of(group.id, np.bincount(own, minlength=len(view.nodes))),))
        parts.append(StrategyPlan((group,), plan, host.registry.select(group).strategy))
    return JobPlan(groups, parts)


def register_groups(job: str, index: JobIndex, view: SchedulerView) -> list[Group]:
    """Register the job's task groups with the view, and return them. Their ids are unique to this job."""
    if job in index.groups:
        # Use copies, since a view caches plugin results by object identity.
        return [view.register_group(replace(group)) for group in index.groups[job]]
    groups = []
    for batch in index.batches(job):
        first = batch.tasks[0]
        group = to_group(f"{batch.id}:{job}", first, view.snapshot.service(first.service_id), len(batch.tasks))
        if home := _find_awaited_data(first, view):
            group = replace(group, constraints=(*group.constraints, f"node.id=={home.node}"))
        groups.append(replace(group, job=job))
    return list(map(view.register_group, groups))


def _find_awaited_data(task: api.Task, view: SchedulerView) -> DataHome | None:
    data = ServiceData.of_task(view.snapshot, task)
    home = data.find_home(task.slot) if data is not None else None
    return None if home is None or home.is_optional else home


def why_no_room(job: str, index: JobIndex, view: SchedulerView) -> str:
    """Return why the job does not fit on the nodes; empty if each of its groups fits."""
    for group in register_groups(job, index, view):
        room = view.total_room(group)
        if not room:
            if home := _find_awaited_data(next(iter(index.tasks[job].values())), view):
                return f"the node with its {home.text} does not accept it"
            return str(pending_reason(count_shortages(view.refusals(group))))
        if room < group.count:
            return f"capacity for {room} of {group.count} tasks"
    return ""


def reserved_nodes(plans: Mapping[str, JobPlan], view: SchedulerView) -> list[Refusals]:
    """Return refusals that keep other tasks off the nodes of these plans. `plans` is {job: its plan}."""
    refusals = []
    for job, plan in plans.items():
        mask = np.zeros(len(view.nodes), np.bool_)
        for placement in plan.plan.placements:
            mask[placement.nodes] = True
        refusals.append(Refusals(mask, f"capacity is reserved for job {job}", plugin="queue"))
    return refusals


def tasks_on_nodes(tasks: Iterable[api.Task], view: SchedulerView) -> list[api.TaskId]:
    """Return the ids of the tasks that hold resources in the view."""
    places = view.table.base.node_rows.index
    return [task.id for task in tasks if task.node_id in places and occupies_node(task)]


def can_start(tasks: Iterable[api.Task]) -> bool:
    """Return whether no task of a job waits for its restart delay, or for an address that is not free."""
    return not any(
        task.desired_state is api.TaskState.READY or (task.status.state is api.TaskState.NEW and task.status.err)
        for task in tasks
    )
