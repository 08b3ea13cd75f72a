"""Steers the tasks of a step by their local volumes. All results are values, and the placer applies them.

Two replicas that mount the same named volume would write to one directory if they ran on one node. So they are first
offered *apart*, one for each node, and only those that are left may share a volume.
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
    """What is known about a batch that is offered apart."""

    #: The id that its tasks have as an ordinary batch.
    usual_id: str
    #: Why a node that has the volume takes none of them.
    reason: str


class VolumeOffers(NamedTuple):
    """The batches of a step as the strategies get them."""

    batches: list[TaskBatch]
    #: {id of a batch: the nodes that it may not get}
    closed: dict[str, list[Refusals]]
    #: {id of a batch that is offered apart: its origin}
    apart: Mapping[str, ApartBatch]


def offer_by_volumes(step: RoundStep, view: SchedulerView) -> VolumeOffers:
    """Return the batches with the nodes that their volumes rule out."""
    batches, closed, apart = list[TaskBatch](), dict[str, list[Refusals]](), dict[str, ApartBatch]()
    for batch in step.batches:
        if returning := step.returns.get(batch.names[0]):
            others = ~view.table.base.to_flags([returning.home.node])
            closed[batch.id] = [Refusals(read_only(others), f"without its {returning.home.text}", plugin=DATA)]
        elif (data := ServiceData.of_task(view.snapshot, batch.tasks[0])) and data.may_meet:
            origin = ApartBatch(batch.id, f"volume {name_on_node(data.common_volume, data.name)} of another replica")
            # A view caches its answers by the id, and these differ for tasks that are apart.
            batch = replace(batch, id=f"{batch.id}/apart", is_apart=True)
            apart[batch.id] = origin
            taken = view.table.base.to_flags(data.common_nodes.values())
            closed[batch.id] = [Refusals(taken, origin.reason, plugin=DATA)]
        if step.followers:
            closed.setdefault(batch.id, []).append(_find_unsuitable(batch, step.followers, view))
        batches.append(batch)
    return VolumeOffers(batches, closed, apart)


def refuses_sharing(group: Group, task: api.Task, view: SchedulerView) -> bool:
    """Return whether replicas that have left their data stay pending, although they would fit beside other ones.

    They share a volume only if their data is disposable, or if other replicas of the service do so already.
    """
    if not view.capacity(group).any():
        return False
    data = ServiceData.of_task(view.snapshot, task)
    return not (is_disposable(group.labels) or (data and data.is_used_together()))


def _find_unsuitable(batch: TaskBatch, followers: Sequence[TaskBatch], view: SchedulerView) -> Refusals:
    """Return the nodes that take the batch, but not its followers too.

    The followers' constraints come first, and then the room for them. For a task of 2 CPUs with followers of 1 and 3
    CPUs, a node needs 3 free CPUs to suit the first, and 6 to suit both.
    A preference that leaves too few nodes is ignored.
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
