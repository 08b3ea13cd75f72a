"""Decides whether a task waits for the node with its local data, and which nodes have that of other replicas."""

from collections.abc import Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import Group, Refusals, read_only
from swarmlab.scheduling.facts.data_nodes import WAITS_FOR, DataHome, describe_unready
from swarmlab.scheduling.facts.replica_data import ServiceData
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node
from swarmlab.scheduling.scheduler.filters import refusal_texts
from swarmlab.scheduling.scheduler.view import SchedulerView

#: Name of the reason of a task that waits because of local data.
DATA: api.PendingCode = "data"


def list_stopping(tasks: Sequence[api.Task]) -> list[api.TaskId]:
    """Return the tasks that are to stop, and still hold their room."""
    return [task.id for task in tasks if occupies_node(task) and not is_active(task)]


def will_take(view: SchedulerView, group: Group, node: api.Node, place: int) -> bool:
    """Return whether the node takes the group once its stopping tasks have ended, or it is connected again."""
    stopping = list_stopping(view.snapshot.tasks_on(node.id))
    # Such a task holds its resources and ports, but no longer counts. So its removal is only about those.
    lacks_room = any(each.mask[place] and each.kind == "room" for each in view.without_tasks(stopping).refusals(group))
    is_away = node.status.state in (api.NodeState.UNKNOWN, api.NodeState.DISCONNECTED)
    may_be_ready = is_away and node.spec.availability is api.Availability.ACTIVE
    passing = {"room": not lacks_room, "unready": may_be_ready, "": bool(stopping)}
    return all(passing.get(each.kind) for each in view.refusals(group) if each.mask[place])


def may_hold_room(view: SchedulerView, group: Group, place: int) -> bool:
    """Return whether the node may take the group one day, so that the room which other tasks free is kept for it."""
    nodes, wanted = view.nodes, group.reservation
    is_large = wanted.nano_cpus <= nodes.cpu_total[place] and wanted.memory_bytes <= nodes.memory_total[place]
    return bool(is_large) and not any(each.mask[place] and each.kind == "node" for each in view.refusals(group))


def describe_wait(view: SchedulerView, group: Group, home: DataHome, node: api.Node, place: int) -> str:
    """Return the error of a task that waits for the node with its data."""
    start = f"{WAITS_FOR}its {home.text} on {api.node_name(node)}"
    if unready := describe_unready(node):
        return f"{start}, which is {unready}"
    reasons = refusal_texts(group, view.table, view.refusals(group), place)
    return f"{start}, which refuses it ({'; '.join(reasons.values())})"


def refuse_other_volumes(view: SchedulerView, data: ServiceData) -> Refusals:
    """Return the nodes on which a replica has its data in the volume that all replicas mount."""
    mask = np.zeros(len(view.nodes), np.bool_)
    for node in filter(None, data.common_nodes.values()):
        if (place := view.table.base.node_rows.index.get(node)) is not None:
            mask[place] = True
    return Refusals(read_only(mask), f"volume {data.common_volume} of another replica", plugin=DATA)


def shares_volumes(data: ServiceData, tasks: Sequence[api.Task]) -> bool:
    """Return whether some replicas with these tasks use one volume together, as those of a web server may."""
    nodes = [node for slot in {task.slot for task in tasks if is_active(task)} if (node := data.common_nodes.get(slot))]
    return len(set(nodes)) < len(nodes)
