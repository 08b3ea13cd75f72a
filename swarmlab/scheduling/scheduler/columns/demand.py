"""Demand: what a task needs from a node, and which tasks have equal needs.

**The problem.** A task states its needs in SwarmKit's nested, optional messages. Filters and strategies need flat
values, and a round may have 100,000 tasks: too many to call plugins for each.

**The idea.** Most tasks are copies of each other. Tasks with the same `group_key` form a group, `to_group` reads the
needs of its first task, and plugins are called once for the group. `pending_tasks` groups the tasks of a round.

**Why it is correct.** A task's spec never changes, and the tasks of one spec version of a service are made from the
same spec; so service and version are enough as a key. Source: SwarmKit `scheduler/scheduler.go`, commonSpecKey. Other
tasks have no version, so their key contains their encoded needs and their job.

**Invariants.** A task holds its reservations from ASSIGNED to RUNNING, whatever its desired state (`occupies_node`): a
task that is stopping still uses its node. Generic resources are units of a kind, such as GPUs, which a node reports as
a number or by names. A task gets the first free units (`choose_units`) and stores them. So the free units of a node
always follow from its report and its tasks, and a new leader needs no other record.
"""

from collections.abc import Iterable, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import (
    Group,
    Reservation,
    family_asked,
)
from swarmlab.scheduling.facts.constraint import drop_invalid
from swarmlab.scheduling.facts.job_labels import JOB_LABEL, PRIORITY_LABEL, QUEUE_LABEL, USER_LABEL, priority_of
from swarmlab.scheduling.facts.task_states import host_ports, reservations

_ANYWHERE = api.Placement()
_PLATFORM_PAIR = attrgetter("os", "architecture")
# These are read for every task of every commit, and a module global is faster than an enum attribute.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE


def occupies_node(task: api.Task) -> bool:
    """Return whether the task is on a node and holds resources there, even if it is shutting down."""
    return bool(task.node_id) and _ASSIGNED <= task.status.state <= _RUNNING


def is_active(task: api.Task) -> bool:
    """Return whether the task is not shutting down."""
    return task.desired_state <= _COMPLETE


def has_only_started(old: api.Task, new: api.Task) -> bool:
    """Return whether a task went from ASSIGNED to RUNNING, with no change to its node or to what it reserves."""
    return (
        new.status.state is _RUNNING
        and old.status.state is _ASSIGNED
        and old.desired_state is new.desired_state
        and old.node_id == new.node_id
        and old.spec is new.spec
        and old.endpoint is new.endpoint
        and old.assigned_generic_resources is new.assigned_generic_resources
    )


#: Stands for the name of generic resource units that are only counted ("discrete") and have no names.
COUNTED = ""

#: Claimed units of one kind of generic resource, as {unit name: count}. Unnamed units are under `COUNTED`.
Held = Mapping[str, int]


class GenericSupply(api.Value, frozen=True):
    """The units of one kind of generic resource that a node reports: either an amount or a list of names."""

    amount: int = 0
    names: tuple[str, ...] = ()

    @property
    def total(self) -> int:
        """Number of units."""
        return len(self.names) if self.names else self.amount

    def free(self, held: Held) -> int:
        """Return the number of units that are free while tasks hold `held`; may be negative.

        A held name that the node no longer reports does not reduce the result. If the node has switched between
        reporting names and an amount, each held unit reduces the result by one.
        """
        if not self.names:
            return self.amount - sum(held.values())
        return sum(name not in held for name in self.names) - held.get(COUNTED, 0)

    def claim(self, kind: str, need: int, held: Held) -> tuple[api.GenericResource, ...] | None:
        """Return the first `need` free units for one task; None if there are fewer."""
        if self.free(held) < need:
            return None
        if not self.names:
            return (api.GenericResource(discrete_resource_spec=api.DiscreteGenericResource(kind, need)),)
        free = [name for name in self.names if name not in held][:need]
        return tuple(api.GenericResource(named_resource_spec=api.NamedGenericResource(kind, name)) for name in free)


def generic_supplies(node: api.Node) -> dict[str, GenericSupply]:
    """Return {kind: units} of a node's generic resources, sorted by kind. Names keep their order, without repeats."""
    resources = node.description.resources if node.description is not None else None
    reported = held_units(resources.generic if resources is not None else ())
    return {
        kind: GenericSupply(units.get(COUNTED, 0), tuple(name for name in units if name != COUNTED))
        for kind, units in sorted(reported.items())
    }


def held_units(assigned: Iterable[api.GenericResource]) -> dict[str, dict[str, int]]:
    """Return {kind: {unit name: count}} for the generic resources of a task or a node."""
    by_kind: dict[str, dict[str, int]] = {}
    for item in assigned:
        if item.discrete_resource_spec is not None:
            counted = item.discrete_resource_spec
            held = by_kind.setdefault(counted.kind, {})
            held[COUNTED] = held.get(COUNTED, 0) + counted.value
        elif item.named_resource_spec is not None:
            held = by_kind.setdefault(item.named_resource_spec.kind, {})
            held[item.named_resource_spec.value] = held.get(item.named_resource_spec.value, 0) + 1
    return by_kind


def merge_holdings(first: Held, second: Held) -> dict[str, int]:
    """Return the sum of two {unit name: count} mappings."""
    total = dict(first)
    for name, count in second.items():
        total[name] = total.get(name, 0) + count
    return total


def choose_units(
    needs: Mapping[str, int], reported: Mapping[str, GenericSupply], held: Mapping[str, Held]
) -> Sequence[api.GenericResource] | None:
    """Return free generic resource units for one task that needs {kind: amount}; None if a kind has too few."""
    chosen: list[api.GenericResource] = []
    for kind in sorted(needs):
        units = reported.get(kind, GenericSupply()).claim(kind, needs[kind], held.get(kind, {}))
        if units is None:
            return None
        chosen += units
    return chosen


def generic_units(generic: Iterable[api.GenericResource]) -> dict[str, int]:
    """Return {kind: units} of discrete and named resources, sorted by kind."""
    totals = {kind: sum(units.values()) for kind, units in sorted(held_units(generic).items())}
    return {kind: count for kind, count in totals.items() if count > 0}


def reservation_of(spec: api.TaskSpec) -> Reservation:
    """Return what one task of the spec reserves."""
    wanted = reservations(spec)
    cpus, memory = max(wanted.nano_cpus, 0), max(wanted.memory_bytes, 0)
    if not wanted.generic:
        return Reservation(cpus, memory)
    generic, devices = generic_units(wanted.generic), {}
    for kind in list(generic):
        family = family_asked(kind)
        if family:
            devices[family] = generic.pop(kind)
    return Reservation(cpus, memory, generic, devices)


def has_cluster_volumes(spec: api.TaskSpec) -> bool:
    """Return whether a mount needs a cluster volume."""
    mounts = spec.container.mounts if spec.container is not None else ()
    return bool(mounts) and any(mount.type == api.MountType.CLUSTER for mount in mounts)


def required_drivers(spec: api.TaskSpec, networks: Iterable[api.NetworkAttachment]) -> tuple[tuple[str, str], ...]:
    """Return the (type, name) pairs of the drivers that the node must have.

    Source: SwarmKit `scheduler/filter.go`, PluginFilter.
    """
    drivers = []
    for mount in spec.container.mounts if spec.container is not None else ():
        options = mount.volume_options
        driver = options.driver_config.name if options is not None and options.driver_config is not None else ""
        if mount.type == api.MountType.VOLUME and driver not in ("", "local"):
            drivers.append(("Volume", driver))
    for attachment in networks:
        network = attachment.network
        if network is None or network.spec.ingress:
            continue  # Nodes without the driver of the ingress network serve published ports through their relay.
        if network.driver_state is not None and network.driver_state.name:
            drivers.append(("Network", network.driver_state.name))
        if api.is_own_overlay(network) and api.is_encrypted(network):
            drivers.append(("Network", api.ENCRYPTED_OVERLAY))
    if spec.log_driver is not None and spec.log_driver.name not in ("", "none"):
        drivers.append(("Log", spec.log_driver.name))
    return tuple(sorted(set(drivers))) if drivers else ()


def to_group(group_id: str, first: api.Task, service: api.Service | None, count: int) -> Group:
    """Return the group of `count` tasks equal to `first`."""
    annotations = service.spec.annotations if service is not None else first.service_annotations
    placement = first.spec.placement or _ANYWHERE
    group = Group(
        id=group_id,
        service=first.service_id,
        service_name=annotations.name,
        labels=annotations.labels,
        spec=first.spec,
        spec_version=first.spec_version.index if first.spec_version is not None else 0,
        count=count,
        reservation=reservation_of(first.spec),
        constraints=drop_invalid(tuple(placement.constraints)) if placement.constraints else (),
        preferences=api.spread_descriptors(placement) if placement.preferences else (),
        platforms=tuple(map(_PLATFORM_PAIR, placement.platforms)),
        max_replicas=placement.max_replicas,
        host_ports=host_ports(first.endpoint) if first.endpoint else (),
        drivers=required_drivers(first.spec, first.networks),
        arrived=first.meta.created_at or api.Instant(0),
    )
    if first.service_id:
        labels = annotations.labels
        if not labels or not (PRIORITY_LABEL in labels or USER_LABEL in labels or QUEUE_LABEL in labels):
            return group
        priority = priority_of(labels)
    else:
        labels = first.annotations.labels
        if not labels or not job_of(first):
            return group
        priority = int(labels.get(PRIORITY_LABEL, 0))
    user, queue = labels.get(USER_LABEL, ""), labels.get(QUEUE_LABEL, "")
    return replace(group, job=job_of(first), user=user, queue=queue, priority=priority)


def list_stopping(tasks: Iterable[api.Task]) -> list[api.TaskId]:
    """Return the ids of the tasks that are shutting down but still hold resources on their nodes."""
    return [task.id for task in tasks if occupies_node(task) and not is_active(task)]


class NodeRoom(NamedTuple):
    """CPUs, memory and host ports on one node."""

    node: api.NodeId
    resources: api.Resources
    ports: tuple[tuple[str, int], ...] = ()


def room_of(task: api.Task) -> NodeRoom:
    """Return the node, reservations and host ports of a task, which a stop-first successor may take over."""
    return NodeRoom(task.node_id, reservations(task.spec), host_ports(task.endpoint))


def find_common_room(old: api.Task, new: api.Task) -> NodeRoom:
    """Return the CPU and memory that both a task and its stop-first successor reserve: the minimum of each.

    This amount is counted only once, because the two tasks never run at the same time.
    """
    one, other = reservations(old.spec), reservations(new.spec)
    common = api.Resources(min(one.nano_cpus, other.nano_cpus), min(one.memory_bytes, other.memory_bytes))
    return NodeRoom(old.node_id, common)


def job_of(task: api.Task) -> str:
    """Return the job name of a standalone task; empty if the task has no job or belongs to a service."""
    return "" if task.service_id else task.annotations.labels.get(JOB_LABEL, "")


def group_of_service(service: api.Service, count: int, networks: Iterable[api.NetworkAttachment] = ()) -> Group:
    """Return a group of `count` new tasks of the service, with its current spec and the given networks."""
    version = service.spec_version
    like = api.Task(
        service_id=service.id,
        spec=service.spec.task,
        spec_version=version,
        endpoint=service.endpoint if service.endpoint is not None else api.Endpoint(service.spec.endpoint),
        networks=tuple(networks),
    )
    return to_group(group_id(service.id, version.index if version is not None else 0), like, service, count)


def group_id(service: str, spec_version: int) -> str:
    """Return the id of the group of a service's tasks with one spec version."""
    return f"{group_prefix(service)}{spec_version}"


def group_prefix(service: str) -> str:
    """Return the prefix that all group ids of a service share."""
    return f"{service}@"


#: Identifies equal tasks: (service, spec version, b""). Tasks without a version have `NO_VERSION`, and the bytes encode
#: their spec, endpoint, drivers, job and service annotations.
Key = tuple[api.ServiceId, int, bytes]
#: The spec version in the `Key` of a task that has no spec version.
NO_VERSION = -1


def group_key(task: api.Task) -> Key:
    """Return the key of the task's group."""
    if task.service_id and task.spec_version is not None:
        return task.service_id, task.spec_version.index, b""
    kind = None if task.service_id else task.service_annotations
    content = (task.spec, task.endpoint, required_drivers(task.spec, task.networks), job_of(task), kind)
    return task.service_id, NO_VERSION, msgspec.msgpack.encode(content)
