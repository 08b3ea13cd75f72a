"""Built-in filters: SwarmKit's filters, computed over the columns of all nodes, and the texts of their refusals.

Each filter reports all its reasons for all nodes; none stops at the first. Source: SwarmKit
`manager/scheduler/filter.go`. The filters of Kubernetes are in `pods`.
"""

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.rules import POD_LABEL
from swarmlab.formats.kubernetes.store_labels import WORKLOAD
from swarmlab.framework.reductions import find_least, has_room
from swarmlab.plugin import (
    WHOLE,
    Flags,
    Group,
    Ints,
    Refusals,
    read_only,
    room_of,
    split_device_request,
)
from swarmlab.scheduling.allocator.networks import OVERLAY, find_network
from swarmlab.scheduling.facts.constraint import (
    DRIVERS,
    PLATFORM,
    Constraints,
    attribute_text,
    normalize_architecture,
    unmet_constraints,
)
from swarmlab.scheduling.facts.network_troubles import unreached_nodes
from swarmlab.scheduling.scheduler.columns.base_columns import BaseColumns
from swarmlab.scheduling.scheduler.columns.demand import has_cluster_volumes
from swarmlab.scheduling.scheduler.columns.devices import IDLE_DEVICES, LARGEST_SHARE
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pods.pod_filter import HOST_PORTS as HOST_PORTS
from swarmlab.scheduling.scheduler.pods.pod_filter import (
    PODS_ALLOWED,
    RULE_FILTERS,
    pod_refusals,
)

READY: Final = "ready"
RESOURCES: Final = "resources"
DRIVER: Final = "drivers"
NETWORK: Final = "network"
CONSTRAINTS: Final = "constraints"
PLATFORMS: Final = "platform"
MAX_REPLICAS: Final = "max-replicas"
VOLUMES: Final = "volumes"
#: The (type, name) of the driver that tasks on swarmlab's own overlay networks require.
_OWN_OVERLAY = ("Network", api.OWN_OVERLAY)
#: Units of `need` and `have` in the refusals of affinity terms.
ALLOWED, WANTED = "tasks allowed", "tasks wanted"

#: {built-in filter: why it refuses nodes}
REASONS: Mapping[api.PendingCode, str] = {
    READY: "not available for new tasks",
    RESOURCES: "insufficient resources",
    DRIVER: "missing plugin",
    CONSTRAINTS: "scheduling constraints not satisfied",
    PLATFORMS: "unsupported platform",
    HOST_PORTS: "host-mode port already in use",
    MAX_REPLICAS: "max replicas per node limit exceed",
    VOLUMES: "cannot fulfill requested CSI volume mounts",
    NETWORK: "network not available",
}


def refusals(group: Group, table: BranchNodeTable) -> list[Refusals]:
    """Return the refusals of the built-in filters, in their order, without those that refuse no node."""
    common = _common_refusals(group, table)
    found = [*common.unready, *_resources(group, table), *common.unsuitable]
    by_tasks = _task_refusals(group, table)
    return [*found, *_non_empty(by_tasks)] if by_tasks else found


def fits_one(group: Group, table: BranchNodeTable) -> Ints:
    """Return 1 for each node on which one task passes the built-in filters, else 0. Faster than `refusals`."""
    common = _common_refusals(group, table)
    suits = common.suitable
    all_suit = not (common.unready or common.unsuitable)
    for need, have, _ in _needs(group, table):
        suits = have >= need if all_suit else suits & (have >= need)
        all_suit = False
    for refusal in _task_refusals(group, table):
        suits = suits & ~refusal.mask
    return common.capacity if suits is common.suitable else read_only(suits.astype(np.int64))


def lacks_only_resources(group: Group, table: BranchNodeTable) -> bool:
    """Return whether every node lacks the resources for a task of the group, and no other built-in filter applies."""
    common = _common_refusals(group, table)
    if common.unready or common.unsuitable or not needs_only_resources(group) or not table.base.n:
        return False
    suits = common.suitable
    for need, have, _ in _needs(group, table):
        suits = suits & (have >= need)
    return not has_room(suits)


def capacity(group: Group, table: BranchNodeTable, refused: Sequence[Refusals]) -> Ints:
    """Return how many more tasks each node can take: at most `group.count`, and 0 for refused nodes.

    `refused`: the result of `refusals`, and the refusals of plugins.
    """
    masks = [refusal.mask for refusal in refused]
    if group.count == 1:
        # A single task fits on every node that no filter refuses.
        return unmasked(masks, len(table)).astype(np.int64)
    most = max(group.count, 0)
    room = np.full(len(table), most, np.int64)
    for need, free, _ in _amounts(group, table, most):
        if not _suffices(free, need * most):
            np.minimum(room, free // need, out=room)
    for family, amount in group.reservation.devices.items():
        np.minimum(room, room_of(table.devices_free(family), amount, group.count), out=room)
    if group.max_replicas:
        np.minimum(room, group.max_replicas - table.limited_tasks(group), out=room)
    if group.host_ports:
        np.minimum(room, 1, out=room)
    # This also zeroes negative capacities, because a filter has refused each overbooked node.
    return np.multiply(room, unmasked(masks, len(table)), out=room) if refused else room


def needs_only_resources(group: Group) -> bool:
    """Return whether other tasks affect the group's feasible nodes only through the resources that they reserve."""
    has_rules = group.host_ports or group.max_replicas or group.drivers or POD_LABEL in group.labels
    return not (has_rules or has_cluster_volumes(group.spec))


def resource_capacity(group: Group, table: BranchNodeTable) -> Ints:
    """Return how many tasks of the group fit on each node, by resources, readiness, constraints and platforms.

    For a group with host ports, overlay networks, cluster volumes or Kubernetes rules, the result may be too high.
    `max_replicas` caps the result, but the tasks that are already on a node are not always subtracted.
    """
    room, most = _common_refusals(group, table).capacity, min(group.count, group.max_replicas or group.count)
    if most > 1:
        room = room * most
    elif group.reservation.devices:
        return fits_one(group, table)
    for need, free, _ in _amounts(group, table, most):
        room = np.minimum(room, free // need)
    for family, amount in group.reservation.devices.items():
        room = np.minimum(room, room_of(table.devices_free(family), amount, most))
    may_be_overbooked = table.least_cpu < 0 or table.least_memory < 0 or group.reservation.generic
    return np.maximum(room, 0) if may_be_overbooked else room


def unmasked(masks: Sequence[Flags], n: int) -> Flags:
    """Return the nodes that are in none of the masks."""
    if not masks:
        return np.ones(n, np.bool_)
    found = masks[0]
    for mask in masks[1:]:
        found = found | mask
    return ~found


class CommonRefusals(NamedTuple):
    """The refusals that depend only on the nodes, not on their tasks, and so are shared by all what-if branches."""

    unready: tuple[Refusals, ...]
    #: Refusals because of missing drivers, unmet constraints and wrong platforms.
    unsuitable: tuple[Refusals, ...]
    #: The nodes that pass all these filters: as a mask, and as 1 and 0.
    suitable: Flags
    capacity: Ints


def _common_refusals(group: Group, table: BranchNodeTable) -> CommonRefusals:
    def compute() -> CommonRefusals:
        unready = _non_empty([Refusals(read_only(~table.ready), REASONS[READY], plugin=READY, kind="unready")])
        found = _drivers(group, table) if group.drivers else []
        if group.constraints:
            mask = constraint_violations(group.constraints, table)
            found.append(Refusals(mask, REASONS[CONSTRAINTS], plugin=CONSTRAINTS, kind="node"))
        unsuitable = _non_empty([*found, _platform(group, table)] if group.platforms else found)
        suitable = unmasked([refusal.mask for refusal in unsuitable], 0) & table.ready if unsuitable else table.ready
        return CommonRefusals(unready, unsuitable, suitable, read_only(suitable.astype(np.int64)))

    return table.base.cached(("refusals", group.drivers, group.constraints, group.platforms), compute)


def allowed_nodes(group: Group, table: BranchNodeTable) -> Flags:
    """Return the ready nodes that suit the constraints, platforms and drivers of the group."""
    return read_only(_common_refusals(group, table).suitable)


def suitable_nodes(group: Group, table: BranchNodeTable) -> Flags:
    """Return the nodes that suit the constraints, platforms and drivers of the group, whether ready or not."""
    return unmasked([refusal.mask for refusal in _common_refusals(group, table).unsuitable], len(table))


def _non_empty(refused: Iterable[Refusals]) -> tuple[Refusals, ...]:
    """Return the refusals that refuse at least one node."""
    return tuple(refusal for refusal in refused if np.count_nonzero(refusal.mask))


def _task_refusals(group: Group, table: BranchNodeTable) -> list[Refusals]:
    """Return the refusals that depend on the tasks on the nodes."""
    refused = [_host_ports(group, table)] if group.host_ports else []
    if group.max_replicas and table.limited_tasks(group) is not table.base.zeros:
        refused.append(_max_replicas(group, table))
    for name, unreached in _unreached(group, table).items() if _OWN_OVERLAY in group.drivers else ():
        mask = np.fromiter((node_id in unreached for node_id in table.ids), np.bool_, len(table))
        refused.append(
            Refusals(
                read_only(mask),
                f"network {name} has a trouble that 'swarmlab doctor' names",
                plugin=NETWORK,
                kind="node",
            )
        )
    if POD_LABEL in group.labels:
        refused += pod_refusals(group, table)
    if has_cluster_volumes(group.spec):
        # Earlier versions accepted such services, but nothing provides their volumes.
        refused.append(
            Refusals(read_only(np.ones(len(table), np.bool_)), REASONS[VOLUMES], plugin=VOLUMES, kind="node")
        )
    return refused


def _amounts(group: Group, table: BranchNodeTable, count: int) -> list[tuple[int, Ints, str]]:
    """Return (need of one task, free amount of each node, unit) for each reservation except devices.

    CPU and memory are left out if each node is known to have enough for `count` tasks.
    """
    wanted = group.reservation
    found = []
    if wanted.nano_cpus and wanted.nano_cpus * count > table.least_cpu:
        found.append((wanted.nano_cpus, table.cpu_free, "nano-CPUs"))
    if wanted.memory_bytes and wanted.memory_bytes * count > table.least_memory:
        found.append((wanted.memory_bytes, table.memory_free, "bytes"))
    if wanted.generic:
        found += [(need, table.generic_free(kind), kind) for kind, need in wanted.generic.items() if need]
    return found


def _needs(group: Group, table: BranchNodeTable) -> list[tuple[int, Ints, str]]:
    """Return (need of one task, free amount of each node, unit) for each resource to check, including devices."""
    found = _amounts(group, table, 1)
    for family, amount in group.reservation.devices.items():
        width, depth = split_device_request(amount)
        if family == "gpu" and depth == WHOLE and WORKLOAD in group.labels:  # A pod of a live cluster.
            found.append((width, table.devices(family).totals[IDLE_DEVICES], "nvidia.com/gpu"))
        elif width > 1:
            found.append((width, table.devices(family).totals[IDLE_DEVICES], f"whole devices of {family}"))
        else:
            found.append((depth, table.devices(family).totals[LARGEST_SHARE], f"thousandths of one {family}"))
    return found


def _resources(group: Group, table: BranchNodeTable) -> list[Refusals]:
    found = []
    for need, have, unit in _needs(group, table):
        if not _suffices(have, need):
            # Broadcast `need` to all nodes with a stride of 0, which allocates no array.
            needs = np.ndarray(have.shape, np.int64, int(need).to_bytes(8, sys.byteorder, signed=True), 0, (0,))
            found.append(Refusals(read_only(have < need), REASONS[RESOURCES], needs, have, unit, RESOURCES, "room"))
    return found


def _suffices(have: Ints, need: int) -> bool:
    """Return whether every node has enough. One search for the minimum is faster than comparing all nodes."""
    return not len(have) or (have.item(0) >= need and find_least(have) >= need)


def _drivers(group: Group, table: BranchNodeTable) -> list[Refusals]:
    """Return the refusals of nodes that lack a required plugin, or cannot join one of the group's networks."""
    refused = []
    for name in (DRIVER, NETWORK):
        if drivers := tuple(
            driver for driver in group.drivers if _is_managed_network_driver(*driver) == (name == NETWORK)
        ):
            mask = _by_text(table.base, DRIVERS, drivers, partial(lacks_driver, drivers))
            refused.append(Refusals(mask, REASONS[name], plugin=name, kind="node"))
    return refused


def _is_managed_network_driver(kind: str, name: str) -> bool:
    """Return whether this is a network driver that the managers chose, not a plugin that users install."""
    return kind == "Network" and (name == OVERLAY or name.startswith((api.OWN_OVERLAY, api.LOCAL_DRIVER)))


def _unreached(group: Group, table: BranchNodeTable) -> dict[str, dict[str, str]]:
    """Return {name of an overlay of the group: {node that it does not reach: reason}}. Healthy overlays are omitted."""
    view = table.base.view
    service = view.service(group.service)
    by_network: dict[str, dict[str, str]] = {}
    for request in group.spec.networks or (service.spec.networks if service is not None else ()):
        network = find_network(view, request.target)
        if network is None or not api.is_own_overlay(network):
            continue
        # Tasks only decide which node of a broken pair is blamed. So check without tasks first, which stays cached.
        key = NETWORK, network.id, network.meta.version
        if table.base.cached(key, lambda: unreached_nodes(network, view.nodes(), ())):  # noqa: B023 - called at once
            compute = partial(unreached_nodes, network, view.nodes(), view.tasks())
            by_network[api.name_of(network)] = table.base.cached((*key, view.version), compute)
    return by_network


def _network_text(group: Group, table: BranchNodeTable, node: api.Node) -> str:
    """Return why a node cannot join the networks of the group."""
    has = attribute_text(node, DRIVERS).split("\n")
    lacking = [
        name for kind, name in group.drivers if _is_managed_network_driver(kind, name) and f"{kind} {name}" not in has
    ]
    if not lacking:
        return next((one[node.id] for one in _unreached(group, table).values() if node.id in one), REASONS[NETWORK])
    if lacking[0] == OVERLAY:
        return "is no stock Docker Engine, and a network of the task belongs to those (docker swarm join)"
    if lacking[0] == api.ENCRYPTED_OVERLAY:
        return "has no WireGuard for an encrypted network (apt install wireguard-tools, then restart the daemon)"
    if lacking[0] != api.OWN_OVERLAY:
        return "is on another machine than a network of the task, which is within one ('swarmlab doctor' says why)"
    if lacks := api.node_network(node).lacks:
        return f"carries no overlays: {lacks}"
    kind = "is a stock Docker Engine" if f"Network {OVERLAY}" in has else "runs no containers"
    return f"{kind}, and a network of the task belongs to swarmlab's own workers"


def lacks_driver(drivers: Iterable[tuple[str, str]], reported: str) -> bool:
    """Return whether a node whose attribute DRIVERS is `reported` lacks one of the drivers."""
    if not reported:
        return False
    lines = set(reported.split("\n"))
    logs = any(line.startswith("Log ") for line in lines)
    return any(
        f"{kind} {name}" not in lines and f"{kind} {name}:latest" not in lines
        for kind, name in drivers
        # Old engines list no log drivers.
        if kind != "Log" or logs
    )


def constraint_violations(constraints: tuple[str, ...], table: BranchNodeTable) -> Flags:
    """Return the nodes where at least one of the expressions does not hold. Raises InvalidSpec."""
    base = table.base

    def compute() -> Flags:
        return read_only(~Constraints.parse(constraints).mask(base.n, base.attribute))

    return base.cached((CONSTRAINTS, constraints), compute)


def _platform(group: Group, table: BranchNodeTable) -> Refusals:
    mask = _by_text(table.base, PLATFORM, group.platforms, partial(lacks_platform, group))
    return Refusals(mask, REASONS[PLATFORMS], plugin=PLATFORMS, kind="node")


def lacks_platform(group: Group, reported: str) -> bool:
    """Return whether a node whose attribute PLATFORM is `reported` has none of the platforms that the group runs on."""
    if not reported:
        return True
    os, _, machine = reported.partition("\n")
    return not any(
        want_os in ("", os) and want_machine in ("", machine)
        for want_os, want_machine in ((wanted, normalize_architecture(name)) for wanted, name in group.platforms)
    )


def _host_ports(group: Group, table: BranchNodeTable) -> Refusals:
    taken = np.zeros(len(table), np.bool_)
    for port in group.host_ports:
        taken |= table.port_users(port) > 0
    return Refusals(read_only(taken), REASONS[HOST_PORTS], plugin=HOST_PORTS, kind="room")


def _max_replicas(group: Group, table: BranchNodeTable) -> Refusals:
    return Refusals(
        read_only(table.limited_tasks(group) >= group.max_replicas),
        REASONS[MAX_REPLICAS],
        plugin=MAX_REPLICAS,
        kind="count",
    )


def _by_text(base: BaseColumns, key: str, wanted: object, refuses: Callable[[str], bool]) -> Flags:
    """Return a cached mask of the nodes whose attribute `key` is refused. `refuses` is called once for each value."""

    def compute() -> Flags:
        codes, texts = base.attribute(key)
        return read_only(np.fromiter(map(refuses, texts), np.bool_, len(texts))[codes])

    return base.cached((key, wanted), compute)


def refusal_texts(group: Group, table: BranchNodeTable, refused: Sequence[Refusals], place: int) -> dict[str, str]:
    """Return {filter: reason} for all filters that refuse the node with the index `place`."""
    found: dict[str, list[str]] = {}
    for refusal in refused:
        if refusal.mask[place]:
            found.setdefault(refusal.plugin, []).append(refusal_text(refusal, group, table, place))
    return {plugin: "; ".join(dict.fromkeys(texts) if plugin == NETWORK else texts) for plugin, texts in found.items()}


def refusal_text(refusal: Refusals, group: Group, table: BranchNodeTable, place: int) -> str:
    """Return the text of one refusal for one node."""
    node, by = table.base.view.node(table.ids[place]), refusal.plugin
    assert node is not None, "every place of the table is a node of the view"
    if refusal.kind == "failed":  # The reason is long, and the same for each node.
        return "its rule has failed"
    if by == READY:
        if node.status.state != api.NodeState.READY:
            return f"is {node.status.state.name}"
        return "is paused" if node.spec.availability == api.Availability.PAUSE else "is drained"
    if by == CONSTRAINTS:
        return "; ".join(f"{item} does not hold" for item in unmet_constraints(group.constraints, node))
    if by == PLATFORMS:
        return f"is {attribute_text(node, PLATFORM).replace(chr(10), '/') or 'of an unknown platform'}"
    if by == DRIVER:
        has = attribute_text(node, DRIVERS).split("\n")
        lacking = [(kind, name) for kind, name in group.drivers if f"{kind} {name}" not in has]
        return "lacks " + ", ".join(
            f"{kind} {name}" for kind, name in lacking if not _is_managed_network_driver(kind, name)
        )
    if by == NETWORK:
        return _network_text(group, table, node)
    if by == HOST_PORTS and group.host_ports:
        taken = [port for port in group.host_ports if table.port_users(port)[place]]
        return "in use: " + ", ".join(f"{port}/{protocol}" for protocol, port in taken)
    if by == MAX_REPLICAS:
        owner = "service" if group.service else "job"
        return f"has {table.limited_tasks(group)[place]} of at most {group.max_replicas} tasks of the {owner}"
    if refusal.need is None or refusal.have is None:
        return refusal.reason
    need, have = int(refusal.need[place]), int(refusal.have[place])
    if refusal.unit in (ALLOWED, WANTED):
        return f"{refusal.reason} (has {have}, {'at most' if refusal.unit == ALLOWED else 'at least'} {need})"
    if refusal.unit == PODS_ALLOWED:
        return f"{refusal.reason} (has {have}, at most {need})"
    if refusal.unit == "nano-CPUs":
        return f"needs {api.format_cpus(need)} CPUs, has {api.format_cpus(have)} free"
    if refusal.unit == "bytes":
        return f"needs {api.format_bytes(need)} of memory, has {api.format_bytes(have)} free"
    return f"needs {need} {refusal.unit}, has {have} free".replace("  ", " ")


def count_shortages(refused: Sequence[Refusals]) -> tuple[api.Shortage, ...]:
    """Return each refusal reason with its number of nodes. The reason that applies to the most nodes is first.

    A node counts for each of its reasons, but an unavailable node counts only as unavailable. One filter may have
    several reasons.
    """
    # Hide other reasons, which may result from the failed rule.
    if failed := [each for each in refused if each.kind == "failed"]:
        return tuple(api.Shortage(each.plugin, each.reason, len(each.mask)) for each in failed)
    masks: dict[tuple[str, str], Flags] = {}
    for refusal in refused:
        key = refusal.plugin, refusal.reason
        masks[key] = masks[key] | refusal.mask if key in masks else refusal.mask
    unready = masks.get((READY, REASONS[READY]))
    found = []
    for (plugin, reason), mask in sorted(masks.items(), key=lambda entry: -np.count_nonzero(entry[1])):
        counted = mask if unready is None or plugin == READY else mask & ~unready
        if nodes := int(np.count_nonzero(counted)):
            found.append(api.Shortage(plugin, format_shortage(plugin, reason, nodes), nodes))
    return tuple(found)


def format_shortage(plugin: str, reason: str, nodes: int) -> str:
    """Return the text of one reason for a number of nodes. Source: SwarmKit `scheduler/filter.go`, Explain."""
    if plugin == MAX_REPLICAS:
        return reason
    counted = f"{nodes} node{'' if nodes == 1 else 's'}"
    return f"{counted} {reason}" if plugin == READY else f"{reason} on {counted}"


def pending_code(found: Sequence[api.Shortage]) -> api.PendingCode:
    """Return the pending code of the first shortage. No shortages means that the cluster has no nodes."""
    if not found:
        return READY
    if found[0].filter in RULE_FILTERS:
        return CONSTRAINTS
    return next((code for code in REASONS if code == found[0].filter), "plugin")


def pending_reason(found: Sequence[api.Shortage], code: api.PendingCode | None = None) -> api.Reason:
    """Return why a task has no node, for its `status.err`. `code` defaults to the code of the first shortage.

    Source: SwarmKit `scheduler/pipeline.go`, but with all reasons of all nodes.
    """
    code = code or pending_code(found)
    if not found:
        return api.Reason(code, "no suitable node")
    return api.Reason(code, "no suitable node ({})", ("; ".join(shortage.text for shortage in found),))


def refusal_reason(refused: Sequence[Refusals], place: int) -> api.Reason:
    """Return why one node refuses the group."""
    alone = [replace(refusal, mask=refusal.mask[place : place + 1]) for refusal in refused]
    found = count_shortages(alone)
    if not found:
        return api.Reason("plugin", "the other tasks of the group take what is left")
    return api.Reason(pending_code(found), "; ".join(shortage.text for shortage in found))
