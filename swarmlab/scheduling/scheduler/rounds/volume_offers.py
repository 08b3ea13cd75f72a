"""Restricts the nodes of a step's tasks by their local volumes. It only returns restrictions; the placer applies them.

Two replicas that mount the same named volume would write to one directory if they ran on one node. So they are first
offered *apart*, with at most one on each node. Only the replicas that find no separate node may share a volume.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Refusals, read_only
from swarmlab.scheduling.facts.data_nodes import is_disposable, name_on_node
from swarmlab.scheduling.facts.pending_causes import DATA
from swarmlab.scheduling.facts.service_data import ServiceData
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch
from swarmlab.scheduling.scheduler.rounds.steps import RoundStep
from swarmlab.scheduling.scheduler.rules.filters import allowed_nodes
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class ApartBatch(NamedTuple):
    """Details of a batch whose replicas are first placed on separate nodes, because they mount the same volume."""

    #: The id of the batch without that restriction.
    usual_id: str
    #: The refusal reason for a node on which another replica uses the volume.
    reason: str


class VolumeOffers(NamedTuple):
    """The batches of a step as they are passed to the strategies, with the restrictions from their volumes."""

    batches: list[TaskBatch]
    #: {batch id: refusals for the nodes that the batch must not use}
    closed: dict[str, list[Refusals]]
    #: {id of a batch whose replicas need separate nodes: its details}
    apart: Mapping[str, ApartBatch]


def offer_by_volumes(step: RoundStep, view: SchedulerView) -> VolumeOffers:
    """Return the step's batches, and for each batch the nodes that its volumes rule out."""
    batches, closed, apart = list[TaskBatch](), dict[str, list[Refusals]](), dict[str, ApartBatch]()
    for batch in step.batches:
        if returning := step.returns.get(batch.names[0]):
            others = ~view.table.base.to_flags([returning.home.node])
            closed[batch.id] = [Refusals(read_only(others), f"without its {returning.home.text}", plugin=DATA)]
        elif (data := ServiceData.of_task(view.snapshot, batch.tasks[0])) and data.may_share_volume:
            origin = ApartBatch(batch.id, f"volume {name_on_node(data.common_volume, data.name)} of another replica")
            # A view caches results by group id, and they differ with this restriction, so use another id.
            batch = replace(batch, id=f"{batch.id}/apart", is_apart=True)
            apart[batch.id] = origin
            taken = view.table.base.to_flags(data.common_nodes.values())
            closed[batch.id] = [Refusals(taken, origin.reason, plugin=DATA)]
        if step.followers:
            closed.setdefault(batch.id, []).append(_find_unsuitable(batch, step.followers, view))
        batches.append(batch)
    return VolumeOffers(batches, closed, apart)


def refuses_sharing(group: Group, task: api.Task, view: SchedulerView) -> bool:
    """Return whether replicas that abandoned their data must stay pending, though they would fit by sharing a volume.

    They may share a volume only if their data is disposable, or if other replicas of the service already do.
    """
    if not view.capacity(group).any():
        return False
    data = ServiceData.of_task(view.snapshot, task)
    return not (is_disposable(group.labels) or (data and data.is_used_together()))


def _find_unsuitable(batch: TaskBatch, followers: Sequence[TaskBatch], view: SchedulerView) -> Refusals:
    """Return a refusal of the nodes that are feasible for the batch, but not for the `followers` that share its volume.

    The followers' constraints are applied first, and then their resources, cumulatively. For a task of 2 CPUs with
    followers of 1 and 3 CPUs, a node needs 3 free CPUs to suit the first, and 6 to suit both. A condition that would
    leave too few nodes is ignored.
    """
    group, *others = (view.register_group(each.to_group(view.snapshot)) for each in (batch, *followers))
    possible = view.capacity(group) > 0
    preferences = [allowed_nodes(other, view.table) for other in others]
    cpus, memory = group.reservation.nano_cpus, group.reservation.memory_bytes
    for other in others:
        cpus += other.reservation.nano_cpus
        memory += other.reservation.memory_bytes
        preferences.append(
            (view.capacity(other) > 0) & (view.nodes.cpu_free >= cpus) & (view.nodes.memory_free >= memory)
        )
    suitable = possible
    for preferred in preferences:
        if (suitable & preferred).sum() >= group.count:
            suitable = suitable & preferred
    return Refusals(read_only(possible & ~suitable), "unsuitable for a service with the same volume", plugin=DATA)
