"""The records of the overlays that all nodes get: a function of the store, kept up to date from its commits."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.dispatcher import NO_ENGINE
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.allocator.networks import find_network, requested_networks, with_former_name

OverlayRecord = api.OverlayNode | api.Network | api.OverlayService | api.OverlayTask

#: A node may report any text, and these reach the configuration of all other nodes.
_PUBLIC_KEY = re.compile(r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
_MAC_ADDRESS = re.compile(r"[0-9a-f][02468ace](:[0-9a-f]{2}){5}")


class ChangedRecords(NamedTuple):
    """What a commit changed in the overlays."""

    ids: set[str]
    #: Live tasks that get no new connections any more.
    withdrawn: list[api.TaskId]


class OverlayTable:
    """A record for each overlay, for each service and task on one, and for each node that carries them.

    A commit costs its own changes. Without an overlay there are no records, and a commit costs nothing.
    """

    def __init__(self, view: Snapshot) -> None:
        self._view = view
        self._records = all_records(view)

    def changes(self, ids: Iterable[str] | None = None) -> api.OverlayChanges:
        """Return the records with these ids, sorted, or all."""
        keys = sorted(self._records if ids is None else ids)
        records = [self._records.get(key) for key in keys]
        cluster = self._view.cluster()
        return api.OverlayChanges(
            port=(cluster.VXLANUDPPort if cluster is not None else 0) or api.DATA_PATH_PORT,
            nodes=tuple(one for one in records if isinstance(one, api.OverlayNode)),
            networks=tuple(one for one in records if isinstance(one, api.Network)),
            services=tuple(one for one in records if isinstance(one, api.OverlayService)),
            tasks=tuple(one for one in records if isinstance(one, api.OverlayTask)),
            removed=tuple(key for key in keys if key not in self._records),
        )

    def apply_commit(self, view: Snapshot, changes: Iterable[api.Change]) -> ChangedRecords:
        """Update the records after a commit, and return what changed."""
        before, self._view = self._view, view
        records: dict[str, OverlayRecord | None] = {}
        if view.table(api.Network) is not before.table(api.Network):
            records = dict.fromkeys(self._records) | all_records(view)
        elif self._records:
            for change in changes:
                obj = change.object
                if isinstance(obj, api.Task):
                    records[obj.id] = _task_record(view, view.task(obj.id))
                elif isinstance(obj, api.Service):
                    records[obj.id] = _service_record(view, view.service(obj.id))
                elif isinstance(obj, api.Node):
                    record = records[obj.id] = _node_record(view.node(obj.id))
                    if record != self._records.get(obj.id) or _may_be_silent(obj) != _may_be_silent(
                        before.node(obj.id)
                    ):
                        records |= {task.id: _task_record(view, task) for task in view.tasks_on(obj.id)}
        changed = ChangedRecords(set(), [])
        for key, new in records.items():
            old = self._records.get(key)
            if new == old:
                continue
            changed.ids.add(key)
            if new is None:
                del self._records[key]
                continue
            self._records[key] = new
            served = isinstance(old, api.OverlayTask) and old.is_serving
            # A removed service has lost its names and addresses already.
            if served and isinstance(new, api.OverlayTask) and not new.is_serving and view.service(new.service_id):
                changed.withdrawn.append(new.id)
        return changed


def all_records(view: Snapshot) -> dict[str, OverlayRecord]:
    """Return {id: record} of the whole store."""
    networks = [with_former_name(network) for network in view.networks() if api.is_own_overlay(network)]
    if not networks:
        return {}
    records = (
        *networks,
        *map(_node_record, view.nodes()),
        *(_service_record(view, service) for service in view.services()),
        *(_task_record(view, task) for task in view.tasks()),
    )
    return {record.id: record for record in records if record is not None}


def should_serve(task: api.Task) -> bool:
    """Return whether the task runs, and is not to stop."""
    return task.status.state is api.TaskState.RUNNING <= task.desired_state <= api.TaskState.COMPLETE


def _may_be_silent(node: api.Node | None) -> bool:
    if node is None or node.status.state is api.NodeState.DOWN:
        return True
    return node.status.message == NO_ENGINE or bool(api.node_network(node).outage)


def _node_record(node: api.Node | None) -> api.OverlayNode | None:
    if node is None or not (report := api.node_network(node)).machine:
        return None
    return api.OverlayNode(
        id=node.id,
        address=node.status.addr,
        machine=report.machine,
        mtu=report.mtu,
        public_key=report.public_key if _PUBLIC_KEY.fullmatch(report.public_key) else "",
        is_down=node.status.state is api.NodeState.DOWN,
    )


def _service_record(view: Snapshot, service: api.Service | None) -> api.OverlayService | None:
    if service is None:
        return None
    endpoint = service.endpoint or api.Endpoint()
    virtual = {vip.network_id: vip.addr.partition("/")[0] for vip in endpoint.virtual_ips}
    addresses = tuple(
        api.OverlayAddress(
            network_id=network.id,
            address=virtual.get(network.id, ""),
            names=_names(api.name_of(service), *request.aliases),
        )
        for request in requested_networks(None, service)
        if (network := find_network(view, request.target)) is not None and api.is_own_overlay(network)
    )
    return api.OverlayService(id=service.id, addresses=addresses) if addresses else None


def _task_record(view: Snapshot, task: api.Task | None) -> api.OverlayTask | None:
    if task is None or not task.networks or not api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING:
        return None
    node = view.node(task.node_id)
    if node is None or not api.node_network(node).machine:
        return None
    container = task.status.container or api.ContainerStatus()
    reports = {one.network_id: one for one in container.networks}
    own_name = api.task_name(task) if task.service_id else ""
    addresses = []
    for attachment in task.networks:
        network = attachment.network
        if network is not None and attachment.addresses and api.is_own_overlay(network):
            report = reports.get(network.id) or api.ContainerNetwork()
            address = api.OverlayAddress(
                network_id=network.id,
                address=attachment.addresses[0].partition("/")[0],
                names=_names(own_name, *report.names),
                mac_address=report.mac_address if _MAC_ADDRESS.fullmatch(report.mac_address) else "",
            )
            addresses.append(address)
    if not addresses:
        return None
    is_healthy = not any(one.is_unhealthy for one in container.networks)
    # All tasks of a node that is down are to stop, and still serve until they are replaced.
    is_wanted = should_serve(task) or node.status.state is api.NodeState.DOWN
    is_lost = task.status.state is api.TaskState.RUNNING and is_wanted and is_healthy and _may_be_silent(node)
    others = [one.network.spec for one in task.networks if one.network and not api.is_own_overlay(one.network)]
    dns = task.spec.container.dns_config if task.spec.container is not None else None
    return api.OverlayTask(
        id=task.id,
        node_id=task.node_id,
        service_id=task.service_id,
        addresses=tuple(addresses),
        is_serving=should_serve(task) and is_healthy and not is_lost,
        is_lost=is_lost,
        has_other_exit=any(not (spec.internal or spec.ingress) for spec in others),
        has_own_dns=bool(dns and dns.nameservers) or any(one.has_own_dns for one in container.networks),
    )


def _names(*names: str) -> tuple[str, ...]:
    return tuple(dict.fromkeys(name.lower().rstrip(".") for name in names if name))
