"""Measured usage of the nodes: percentiles of samples, and the tasks that came after them."""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.manager.scheduler.columns.demand import occupies_node, reservations
from swarmlab.plugin import Flags, Group, Ints, NodeTable, Reservation, Samples, Usage, read_only
from swarmlab.plugin.nodes import INTERVALS
from swarmlab.store import Snapshot

#: If no task was ever measured, one task counts as this part (1/100) of a mean node.
UNKNOWN = 100


class UsageAmount(NamedTuple):
    """CPU and memory."""

    nano_cpus: int
    memory_bytes: int


class MeasuredUsage(NamedTuple):
    """Usage of one version of the cluster, computed from samples."""

    #: For each node: the percentile of its samples, and the tasks that came after the newest one. A node without recent
    #: samples counts the reservations of its tasks; a task without reservations counts as `average`.
    nano_cpus: Ints
    memory_bytes: Ints
    known: Flags
    #: {name of the service: percentile of one task}
    services: Mapping[str, UsageAmount]
    #: Usage of a task without any other information.
    average: UsageAmount


def newest_samples(samples: Samples, table: NodeTable) -> dict[int, api.Instant]:
    """Return {place of the node: time of its newest sample}."""
    places = _places_by_name(table)
    newest: dict[int, api.Instant] = {}
    for sample in samples.samples:
        place = places.get(sample.node)
        if place is not None:
            newest[place] = max(newest.get(place, sample.at), sample.at)
    return newest


def stale_nodes(samples: Samples | None, table: NodeTable, now: api.Instant) -> frozenset[api.NodeId]:
    """Return the nodes that accept tasks but have no recent sample."""
    if samples is None:
        return frozenset(table.ids[place] for place in np.flatnonzero(table.ready).tolist())
    newest = newest_samples(samples, table)
    oldest = _oldest_valid_time(samples, now)
    return frozenset(
        table.ids[place] for place in np.flatnonzero(table.ready).tolist() if newest.get(place, oldest - 1) < oldest
    )


def measure_usage(
    samples: Samples, table: NodeTable, snapshot: Snapshot, now: api.Instant, percentile: float, window: api.Duration
) -> MeasuredUsage:
    """Return the percentiles of the samples of the last `window`, plus the tasks of `snapshot` that came after them."""
    places, oldest, begin = _places_by_name(table), _oldest_valid_time(samples, now), api.after(now, -window)
    of_nodes: dict[int, list[UsageAmount]] = {}
    of_services: dict[str, list[UsageAmount]] = {}
    for sample in samples.samples:
        if not begin <= sample.at <= now:
            continue
        amount = UsageAmount(sample.nano_cpus, sample.memory_bytes)
        if sample.service:
            of_services.setdefault(sample.service, []).append(amount)
        elif sample.node in places:
            of_nodes.setdefault(places[sample.node], []).append(amount)
    last = newest_samples(samples, table)
    nodes = {place: _percentile(amounts, percentile) for place, amounts in of_nodes.items() if last[place] >= oldest}
    cpu, memory = np.zeros(len(table), np.int64), np.zeros(len(table), np.int64)
    known = np.zeros(len(table), np.bool_)
    for place, amount in nodes.items():
        cpu[place], memory[place], known[place] = amount.nano_cpus, amount.memory_bytes, True
    services = {name: _percentile(amounts, percentile) for name, amounts in of_services.items()}
    found = MeasuredUsage(cpu, memory, known, services, _average(nodes, table))
    for place, node in enumerate(table.ids):
        for task in snapshot.tasks_on(node):
            if not occupies_node(task) or (place in nodes and not _came_after(task, last[place])):
                continue
            name = task.service_annotations.name if place in nodes else ""
            need = _expected_usage(found, name, reservations(task.spec))
            cpu[place] += need.nano_cpus
            memory[place] += need.memory_bytes
    return found


def branch_usage(measured: MeasuredUsage, group: Group, added: Mapping[str, tuple[Group, Ints]]) -> Usage:
    """Return the usage of the nodes on a branch.

    Args:
        measured: Usage at the root.
        group: The group to place.
        added: {group id: (group, its tasks on each node)} that the branch has placed.
    """
    cpu, memory, known = measured.nano_cpus.copy(), measured.memory_bytes.copy(), measured.known
    for other, counts in added.values():
        need = _expected_usage(measured, other.service_name, other.reservation)
        booked = _expected_usage(measured, "", other.reservation)
        cpu += counts * np.where(known, need.nano_cpus, booked.nano_cpus)
        memory += counts * np.where(known, need.memory_bytes, booked.memory_bytes)
    need = _expected_usage(measured, group.service_name, group.reservation)
    return Usage(
        nano_cpus=read_only(cpu),
        memory_bytes=read_only(memory),
        known=read_only(known),
        need_nano_cpus=need.nano_cpus,
        need_memory_bytes=need.memory_bytes,
    )


def _came_after(task: api.Task, since: api.Instant) -> bool:
    """Return whether the sample is too old to include the running task."""
    return task.status.state < api.TaskState.RUNNING or (task.status.timestamp or since) > since


def _expected_usage(measured: MeasuredUsage, service: str, reserved: Reservation | api.Resources) -> UsageAmount:
    """Return the expected usage of one task."""
    known = measured.services.get(service)
    if known is not None:
        return known
    average = measured.average
    return UsageAmount(reserved.nano_cpus or average.nano_cpus, reserved.memory_bytes or average.memory_bytes)


def _average(nodes: Mapping[int, UsageAmount], table: NodeTable) -> UsageAmount:
    """Return the mean usage of a task on measured nodes; a small part of a mean node if no task runs there."""
    tasks = int(table.tasks[list(nodes)].sum()) if nodes else 0
    if tasks:
        return UsageAmount(
            sum(amount.nano_cpus for amount in nodes.values()) // tasks,
            sum(amount.memory_bytes for amount in nodes.values()) // tasks,
        )
    n = max(1, len(table)) * UNKNOWN
    return UsageAmount(int(table.cpu_total.sum()) // n, int(table.memory_total.sum()) // n)


def _places_by_name(table: NodeTable) -> dict[str, int]:
    """Return {id or hostname: place}. A hostname of two nodes is left out."""
    hosts: dict[str, int] = {}
    for place, host in enumerate(table.hostnames):
        hosts[host] = -1 if host in hosts else place
    found = {host: place for host, place in hosts.items() if place >= 0 and host}
    return {**found, **{str(node): place for place, node in enumerate(table.ids)}}


def _oldest_valid_time(samples: Samples, now: api.Instant) -> api.Instant:
    return api.after(now, -INTERVALS * samples.interval)


def _percentile(amounts: list[UsageAmount], percentile: float) -> UsageAmount:
    """Return the percentile by nearest rank, separately for CPU and memory."""
    rank = max(0, int(np.ceil(percentile * len(amounts))) - 1)
    return UsageAmount(
        sorted(amount.nano_cpus for amount in amounts)[rank], sorted(amount.memory_bytes for amount in amounts)[rank]
    )
