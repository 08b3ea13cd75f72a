"""Fault injection for several managers: power, disks, partitions, leadership, promotion and demotion."""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.control_plane.manager.controlapi import update_node
from swarmlab.framework.store import Snapshot
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.managers.disk import DiskModel
from swarmlab.sim.managers.replicated_managers import ReplicatedManagers, manager_node
from swarmlab.sim.scenarios.scenario_loader import FAILS, STALLS, Partition, has_sides, parse_disk_delay

#: Error of a failing disk.
FULL = "no space left on device"


def group_of(cluster: SimCluster) -> ReplicatedManagers:
    """Return the managers of the cluster. Raises `Precondition` if the cluster has a single manager."""
    if not isinstance(cluster.managers, ReplicatedManagers):
        raise api.Precondition("the cluster has one manager, wanted several: set `managers: 3` in the scenario")
    return cluster.managers


def inject_fault(cluster: SimCluster, action: str, value: Any) -> None:
    """Carry out an action of a scenario that concerns managers. `value` is that of the `EventEntry`."""
    managers = group_of(cluster)
    match action:
        case "partition" | "heal":
            partition = _partition_of(managers, value)
            (block if action == "partition" else unblock)(cluster, partition)
        case "manager_down":
            managers.power_off(managers.find(value))
        case "manager_up":
            managers.start(managers.find(value))
        case "kill_leader":
            _kill_leader(cluster, parse_duration(value))
        case "hand_over":
            leader = managers.leader
            if leader is not None:
                leader.replica.transfer()
        case "disk":
            _change_disks(managers, value)
        case "freeze":
            for name, span in value.items():
                managers.freeze(managers.find(name), parse_duration(span))
        case "promote":
            _promote(cluster, value)
        case "demote":
            _demote(cluster, value)


def block(cluster: SimCluster, partition: Partition) -> None:
    """Block all messages between the sides. A worker is always blocked in both directions.

    Raises `NotFound` if a name is neither a manager's nor a worker's.
    """
    _for_each_link(cluster, partition, group_of(cluster).mute, cluster.connections.partition)


def unblock(cluster: SimCluster, partition: Partition) -> None:
    """End a partition. Raises the same as `block`."""
    _for_each_link(cluster, partition, group_of(cluster).unmute, cluster.connections.heal)


def _for_each_link(
    cluster: SimCluster,
    partition: Partition,
    change_managers: Callable[[str, str], None],
    change_worker: Callable[[str, str], None],
) -> None:
    """Call the functions with the names of two managers, and with a worker's node id and a manager's name."""
    workers = {worker.name: worker.node_id for worker in cluster.workers}
    for pair in partition.pairs():
        managers = [name for name in pair if name not in workers]
        if len(managers) == 2:
            change_managers(*pair)
        elif managers:
            [worker] = [workers[name] for name in pair if name in workers]
            change_worker(worker, group_of(cluster).find(managers[0]).name)


def _partition_of(managers: ReplicatedManagers, text: str) -> Partition:
    """Return the partition that the text describes. A single manager is separated from all other managers."""
    if has_sides(text):
        return Partition.parse(text)
    return Partition(sides=((text,), tuple(each.name for each in managers.all if each.name != text)))


def _kill_leader(cluster: SimCluster, duration: api.Duration) -> None:
    """Cut the power of the leader's machine for `duration`. Without a leader nothing happens."""
    managers = group_of(cluster)
    leader = managers.leader
    if leader is None:
        return
    managers.power_off(leader)

    def start() -> None:
        if not leader.up and not leader.has_left:
            managers.start(leader)

    cluster.events.schedule_after(duration, start)


def _change_disks(managers: ReplicatedManagers, disks: Mapping[str, str]) -> None:
    """Change the state of managers' disks."""
    for name, text in disks.items():
        machine, delay = managers.find(name), parse_disk_delay(text)
        managers.resume(machine)
        if delay is not None:
            managers.disks[name] = DiskModel(delay=delay)
        machine.disk.stalled = text == STALLS
        machine.disk.full = FULL if text == FAILS else ""


def _promote(cluster: SimCluster, name: str) -> None:
    """Promote a former manager, or add a new one with this name."""

    def request(view: Snapshot, _: object, __: api.Instant) -> tuple[api.Changes, None]:
        node = view.node(api.NodeId(name))
        if node is None:
            return api.Changes.atomic(api.Create(manager_node(name))), None
        spec = replace(node.spec, desired_role=api.NodeRole.MANAGER)
        return update_node(view, node.id, node.meta.version.index, spec)[0], None

    managers = group_of(cluster)
    try:
        cluster.request_with_retry(request)
    finally:
        # The change may be committed even if the request failed, so the machine waits for its role in any case.
        managers.promote(name)


def _demote(cluster: SimCluster, name: str) -> None:
    """Demote a manager. It leaves the Raft group as soon as the others keep a quorum without it."""
    managers = group_of(cluster)
    machine = managers.find(name)

    def request(view: Snapshot, _: object, __: api.Instant) -> tuple[api.Changes, api.Node]:
        node = view.node(machine.node_id)
        assert node is not None, f"manager {name} has no node"
        leader = managers.leader
        members = leader.replica.managers() if leader is not None else None
        spec = replace(node.spec, desired_role=api.NodeRole.WORKER)
        return update_node(view, node.id, node.meta.version.index, spec, members)

    cluster.request_with_retry(request)
