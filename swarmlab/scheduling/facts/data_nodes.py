"""The nodes that have the local data of a slot. The orchestrator notes them on a new task, for the scheduler."""

from collections.abc import Callable, Iterable, Sequence
from posixpath import normpath
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import MoveRules, parse_switch
from swarmlab.plugin.move_rules import is_below, split_list
from swarmlab.scheduling.facts.mounts import find_mounted_data
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.moves import REBALANCER_STATE

#: Label of a service: "false" places its tasks without regard to their data, as Docker does.
RETURN_TO_DATA = "swarmlab.return-to-data"
#: Label of a task: the last node of its slot, and then earlier ones that it has left since the last update.
DATA_NODES = "swarmlab.data-nodes"
#: Most nodes in that label.
MOST_NODES = 5


def list_data_nodes(task: api.Task) -> tuple[api.NodeId, ...]:
    """Return the nodes of `DATA_NODES`."""
    return tuple(map(api.NodeId, split_list(task.annotations.labels.get(DATA_NODES, ""))))


class _StoredSettings(api.Value, frozen=True):
    settings: dict[str, Any] = msgspec.field(default_factory=dict)


def read_shared_storage(view: Snapshot) -> tuple[str, ...]:
    """Return the setting `shared` of the rebalancer, which is built on the orchestrator and cannot be imported."""
    stored = view.get(api.Resource, REBALANCER_STATE)
    try:
        state = msgspec.json.decode(stored.payload.value if stored and stored.payload else b"{}", type=_StoredSettings)
    except msgspec.DecodeError:
        return ()  # The rebalancer halts, and reports it.
    return split_list(str(state.settings.get("shared", "")))


def find_lasting_data(spec: api.TaskSpec, shared: Iterable[str] = ()) -> set[str]:
    """Return the volumes and folders that a task writes, and that the next one finds only on the same node."""
    mounts = (each for each in find_mounted_data(spec) if each.is_local and each.is_writable and each.source)
    sources = (each.source for each in mounts if ".Task." not in each.template)
    return {normpath(source) for source in sources if not is_below(source, shared)}


def find_binding_data(spec: api.ServiceSpec, shared: Iterable[str] = ()) -> set[str]:
    """Return the data to which the replicas of a service return. `shared`: the setting."""
    labels = spec.annotations.labels
    if spec.replicated is None or not parse_switch(labels.get(RETURN_TO_DATA, "true")):
        return set()
    return find_lasting_data(spec.task, (*shared, *split_list(labels.get(MoveRules.SHARED, ""))))


def find_data_nodes(
    service: api.Service, slot: Sequence[api.Task], shared: Iterable[str], is_allowed: Callable[[api.NodeId], bool]
) -> tuple[api.NodeId, ...]:
    """Return `DATA_NODES` for the next task of a slot.

    `slot`: its tasks, oldest first; `shared`: the setting; `is_allowed`: whether a node meets the constraints.
    """
    data = find_binding_data(service.spec, shared)
    is_rollback = service.update_status is not None and service.update_status.state is api.UpdateState.ROLLBACK_STARTED
    for task in reversed(sorted(slot, key=is_live)):  # noqa: C413 - the newest of the live ones comes first
        if data.isdisjoint(find_lasting_data(task.spec)):
            continue
        nodes, is_updated = list_data_nodes(task), task.spec != service.spec.task
        if is_updated and task.node_id and not is_allowed(task.node_id) and (chosen := [*filter(is_allowed, nodes)]):
            return (chosen[0],)  # A new constraint sends it back, so the right data is there.
        if task.node_id and api.TaskState.STARTING <= task.status.state != api.TaskState.REJECTED:
            is_settled = is_updated and not is_rollback and task.status.state is api.TaskState.RUNNING
            nodes = (task.node_id, *(() if is_settled else nodes))
        if is_updated and is_rollback:
            nodes = (*nodes[-1:], *nodes)  # Back to the node that it had before the update.
        if nodes:
            return tuple(dict.fromkeys(nodes))[:MOST_NODES]
    return ()
