"""Suggestions: the smallest changes after which a pending task would fit."""

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import Flags, Group, Ints, Refusals
from swarmlab.scheduling.facts.constraint import (
    NODE_LABELS,
    PLATFORM,
    Constraint,
    attribute_text,
    canonical_key,
    node_attribute,
    unmet_constraints,
)
from swarmlab.scheduling.scheduler.pods.pod_filter import RULE_FILTERS
from swarmlab.scheduling.scheduler.rules import filters
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: {unit: name of the resource}; other units are kinds of generic resources.
_RESERVED = {"nano-CPUs": "CPU", "bytes": "memory"}
#: Filters that check things which a task occupies until it stops.
_HELD = {filters.HOST_PORTS, filters.RESOURCES, filters.VOLUMES}
_BINARY = (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1))


def suggest_changes(group: Group, view: SchedulerView, refused: Sequence[Refusals]) -> tuple[str, ...]:
    """Return suggestions that would make the group fit: for each filter, the smallest change that admits a node.

    Only the nodes that this filter alone refuses are considered.
    """
    masks: dict[str, Flags] = {}
    for refusal in refused:
        masks[refusal.plugin] = masks.get(refusal.plugin, False) | refusal.mask
    count = np.sum([mask.astype(np.int64) for mask in masks.values()], axis=0) if masks else np.zeros(0, np.int64)
    found = []
    for name, mask in masks.items():
        alone = np.flatnonzero(mask & (count == 1))
        if len(alone):
            found += list(_suggest_for_filter(name, group, view, refused, alone))
    holders = _find_holders(group, view, masks)
    if not holders:
        return tuple(found)
    order = (
        "fits if the old task stops first: start-first keeps its ports and resources until the new one runs "
        f"('swarmlab service update --force --update-order stop-first {group.service_name}')"
    )
    # `--wait` and events show only the first suggestion, so this one leads only if it is sufficient.
    is_enough = any(_frees_enough(old, group, view, masks) for old in holders)
    return (order, *found) if is_enough else (*found, order)


def _find_holders(group: Group, view: SchedulerView, masks: Mapping[str, Flags]) -> list[api.Task]:
    """Return the old tasks that the group replaces, if their nodes are refused for resources, ports or volumes."""
    old_tasks = [view.snapshot.task(task) for task in view.table.base.replaced]
    own = [task for task in old_tasks if task and task.service_id == group.service]
    return [task for task in own if _find_refusing_filters(task, view, masks) & _HELD]


def _frees_enough(old: api.Task, group: Group, view: SchedulerView, masks: Mapping[str, Flags]) -> bool:
    """Return whether a new task would fit on the node of `old` once `old` has stopped."""
    return _find_refusing_filters(old, view, masks) <= _HELD and old.spec.resources == group.spec.resources


def _find_refusing_filters(task: api.Task, view: SchedulerView, masks: Mapping[str, Flags]) -> set[str]:
    """Return the names of the filters that refuse the node of the task."""
    place = view.nodes.index(task.node_id)
    return {name for name, mask in masks.items() if place is not None and mask[place]}


def format_bytes_rounded_down(size: int) -> str:
    """Return `size` bytes as text, rounded down by less than 1 %."""
    for unit, length in _BINARY:
        if size >= 100 * length or (size >= length and size % length == 0):
            return f"{size // length}{unit}"
    return f"{size}B"


def _suggest_for_filter(
    name: str, group: Group, view: SchedulerView, refused: Sequence[Refusals], alone: Ints
) -> Iterator[str]:
    match name:
        case filters.RESOURCES:
            yield from _suggest_reservations([refusal for refusal in refused if refusal.plugin == name], view, alone)
        case filters.CONSTRAINTS:
            nodes = [_node(view, place) for place in alone.tolist()]
            node = min(nodes, key=lambda node: (len(unmet_constraints(group.constraints, node)), node.id))
            yield f"fits if {' and '.join(_relax(item, node) for item in unmet_constraints(group.constraints, node))}"
        case filters.READY:
            yield _suggest_availability([_node(view, place) for place in alone.tolist()])
        case filters.MAX_REPLICAS:
            held = view.nodes.tasks_of(group.service)[alone]
            place = int(alone[int(np.argmin(held))])
            yield f"fits if max replicas per node is >= {int(held.min()) + 1} ({_node_label(view, place)})"
        case _ if name in RULE_FILTERS or (name == filters.HOST_PORTS and not group.host_ports):
            own = [refusal for refusal in refused if refusal.plugin == name]
            place = int(alone[np.sum([refusal.mask[alone] for refusal in own], axis=0).argmin()])
            reasons = "; ".join(dict.fromkeys(refusal.reason for refusal in own if refusal.mask[place]))
            yield f"fits on {_node_label(view, place)} but for this: {reasons}"
        case filters.HOST_PORTS:
            place = int(alone[0])
            taken = [port for port in group.host_ports if view.table.port_users(port)[place]]
            ports = ", ".join(f"{port}/{protocol}" for protocol, port in taken)
            yield f"fits when the host port {ports} is free ({_node_label(view, place)})"
        case filters.PLATFORMS:
            place = int(alone[0])
            platform = "/".join(attribute_text(_node(view, place), PLATFORM).split("\n"))
            if platform:
                yield f"fits if the platform {platform} is allowed ({_node_label(view, place)})"


def _suggest_reservations(short: Sequence[Refusals], view: SchedulerView, alone: Ints) -> Iterator[str]:
    """Yield suggestions to reduce the task's reservations so that it fits on one of the nodes `alone`.

    For each resource, the suggested amount is the largest free amount among the nodes that lack only that resource.
    """
    lacking = np.sum([refusal.mask[alone].astype(np.int64) for refusal in short], axis=0)
    for refusal in short:
        single = alone[refusal.mask[alone] & (lacking == 1)]
        if len(single):
            place = int(single[int(np.argmax(_have(refusal)[single]))])
            yield from _suggest_smaller_need([refusal], view, place)
    if (lacking == 1).any():
        return
    # Every node lacks several resources. Choose the node with the smallest shortfall, relative to one task's needs.
    lack = np.zeros(len(alone))
    for refusal in short:
        have, need = _have(refusal)[alone], _need(refusal)[alone]
        lack += np.where(refusal.mask[alone], (need - have) / np.maximum(need, 1), 0.0)
    place = int(alone[int(np.argmin(lack))])
    yield from _suggest_smaller_need([refusal for refusal in short if refusal.mask[place]], view, place)


def _suggest_smaller_need(short: Sequence[Refusals], view: SchedulerView, place: int) -> Iterator[str]:
    """Yield a suggestion to reduce the reservations to what one node has free; nothing if a resource is exhausted."""
    parts = []
    for refusal in short:
        free = int(_have(refusal)[place])
        if free <= 0:
            return
        amount = {"bytes": format_bytes_rounded_down, "nano-CPUs": api.format_cpus}.get(refusal.unit, str)(free)
        parts.append(f"the {_RESERVED.get(refusal.unit, refusal.unit)} reservation is <= {amount}")
    yield f"fits if {' and '.join(parts)} ({_node_label(view, place)})"


def _have(refusal: Refusals) -> Ints:
    assert refusal.have is not None, "resources are refused with what there is"
    return refusal.have


def _need(refusal: Refusals) -> Ints:
    assert refusal.need is not None, "resources are refused with what is needed"
    return refusal.need


def _relax(item: Constraint, node: api.Node) -> str:
    name = api.node_name(node) or node.id
    if item.equal and item.key.lower().startswith(NODE_LABELS):
        return f"node {name} gets the label {item.key[len(NODE_LABELS) :]}={item.value}"
    key = canonical_key(item.key)
    if key is None:
        return f"the constraint {item} is removed: its key does not exist"
    return f"the constraint {item} is removed (node {name} has {node_attribute(node, key)!r})"


def _suggest_availability(nodes: Sequence[api.Node]) -> str:
    for node in nodes:
        if node.status.state == api.NodeState.READY:
            word = "paused" if node.spec.availability == api.Availability.PAUSE else "drained"
            return f"fits if node {api.node_name(node) or node.id} is made active; it is {word}"
    node = nodes[0]
    return f"fits when node {api.node_name(node) or node.id} is back; it is {node.status.state.name}"


def _node(view: SchedulerView, place: int) -> api.Node:
    node = view.snapshot.node(view.nodes.ids[place])
    assert node is not None, "every place of the table is a node of the view"
    return node


def _node_label(view: SchedulerView, place: int) -> str:
    node = _node(view, place)
    return f"node {api.node_name(node) or node.id}"
