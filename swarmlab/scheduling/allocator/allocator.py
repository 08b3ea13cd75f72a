"""The allocator component. It allocates in this order: networks, services, tasks that need both, nodes."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import (
    RETRY_TIMER,
    Effect,
    Event,
    ProposalItem,
    ProposalQueue,
    Proposed,
    Record,
    TimerFired,
)
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, ReferencesNetwork, Snapshot
from swarmlab.scheduling.allocator import endpoints
from swarmlab.scheduling.allocator.addresses import NODE, SERVICE, TASK, AddressAllocator, NoAddress, Owner
from swarmlab.scheduling.allocator.carriers import NetworkCarriers
from swarmlab.scheduling.allocator.endpoints import PortAllocator, PortTaken
from swarmlab.scheduling.allocator.networks import (
    NetworkNotReady,
    NoSubnet,
    SubnetAllocator,
    connects_tasks,
    driver_state_name,
    ingress_network,
    is_ingress,
    new_ingress_network,
)
from swarmlab.scheduling.facts.task_states import is_live, may_be_running, tasks_holding

_NETWORK = "network"
# Read for every task of every commit. A module global is faster than an enum attribute.
_NEW, _CREATED, _REMOVED = api.TaskState.NEW, api.ChangeKind.CREATED, api.ChangeKind.REMOVED


class Allocator:
    """Allocates subnets, ports, addresses and network attachments.

    If a network gets no subnet, or a service no port or address, it keeps what it has, and its tasks stay NEW with the
    reason. The allocation is retried when something is released that may help. A task gets all its attachments and
    becomes PENDING in one commit. It keeps them until it ends.

    Only one proposal is under way at a time. It holds all allocations that a commit made necessary, so each decision
    takes all earlier ones into account. The cost of a step grows with the changes and the objects that wait for them.
    """

    name = "allocator"

    def __init__(self) -> None:
        self._proposals: ProposalQueue[Owner] = ProposalQueue()
        self._reset(EMPTY)

    def _reset(self, view: Snapshot) -> None:
        self._view = view
        self._ports = PortAllocator()
        self._subnets = SubnetAllocator()
        self._addresses = AddressAllocator()
        self._node_attachments = endpoints.NodeAttachments()
        self._carriers = NetworkCarriers()
        self._ingress: api.Network | None = None
        #: The ingress network to create, after the first stock Engine has joined.
        self._new_ingress: api.Network | None = None
        #: Objects to process when no proposal is under way. The dictionaries serve as ordered sets.
        self._networks: dict[api.NetworkId, None] = {}
        self._services: dict[api.ServiceId, None] = {}
        self._tasks: dict[api.TaskId, None] = {}
        self._nodes: dict[api.NodeId, None] = {}
        #: Networks whose driver is provisional, because no node supported any driver when they were allocated.
        self._provisional_networks: set[api.NetworkId] = set()
        #: {network without a subnet: reason}
        self._without_subnet: dict[api.NetworkId, str] = {}
        #: {service with an incomplete allocation: reason}. The reason is empty if it only waits for upcoming commits.
        self._failed: dict[api.ServiceId, str] = {}
        #: {network without free addresses: objects that need one}
        self._without_address: dict[api.NetworkId, dict[Owner, None]] = {}
        #: Networks to delete once they are unused.
        self._to_delete: dict[api.NetworkId, None] = {}
        #: {network that is to change its driver or be deleted: a task on it that must end first}
        self._held: dict[api.NetworkId, api.TaskId] = {}
        #: {single-machine network: the driver that its running tasks use}, where that differs from its stored driver.
        self._misplaced: dict[api.NetworkId, str] = {}
        #: {service: its NEW tasks}. The empty id stands for tasks without a service.
        self._waiting: dict[api.ServiceId, dict[api.TaskId, None]] = {}
        self._proposals.reset()

    @property
    def ignores_routine(self) -> bool:
        """Whether the allocator is idle, so that the runner may skip routine commits; see `Component`."""
        return not (self._held or self._has_work())

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        match event:
            case Committed():
                self._view = event.view
                for change in event.changes:
                    self._apply_change(change)
                if self._held:
                    self._release_networks()
            case BecameLeader(view):
                self._restore(view)
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                self._requeue(settled.again)
                return [*settled.effects, *self._allocate(now)]
            case TimerFired(name) if name == RETRY_TIMER:
                self._proposals.resume()
            case _:
                return []
        return self._allocate(now)

    def _restore(self, view: Snapshot) -> None:
        """Load all existing allocations before the first new one."""
        self._reset(view)
        self._ingress = ingress_network(view.networks())
        self._misplaced = _find_misplaced(view)
        for network in view.networks():
            self._subnets.register(network)
            self._addresses.add_network(network)
        for node in view.nodes():
            self._carriers.update(node, None)
            self._addresses.set_addresses((NODE, node.id), endpoints.attachment_addresses(node.attachments))
            if node.attachments or self._ingress is not None:
                self._nodes[node.id] = None
        for service in view.services():
            self._ports.set_ports(service.id, endpoints.ports_of(service))
            self._addresses.set_addresses((SERVICE, service.id), endpoints.virtual_ip_addresses(service))
        for task in view.tasks():
            if task.networks and task.status.state <= api.TaskState.RUNNING:
                self._addresses.set_addresses((TASK, task.id), endpoints.attachment_addresses(task.networks))
                self._node_attachments.update(task)
            if task.status.state == api.TaskState.NEW:
                self._add_new_task(task)
        self._nodes.update(dict.fromkeys(self._node_attachments.attached_nodes()))
        # The ingress network comes first, so that it gets the usual subnet.
        for network in sorted(view.networks(), key=lambda network: not is_ingress(network)):
            self._enqueue_network(network)
        for service in view.services():
            if not self._is_allocated(service):
                self._services[service.id] = None

    # --- commits

    def _apply_change(self, change: api.Change) -> None:
        removed = change.kind is _REMOVED
        match change.object:
            case api.Task() as task:
                self._apply_task(task, created=change.kind is _CREATED, removed=removed)
            case api.Service() as service:
                self._apply_service(service, removed=removed)
            case api.Node() as node:
                self._apply_node(node, change.old if isinstance(change.old, api.Node) else None, removed=removed)
            case api.Network() as network:
                self._apply_network(network, removed=removed)
                old = change.old
                if isinstance(old, api.Network) and driver_state_name(old) not in ("", driver_state_name(network)):
                    self._apply_driver()
            case api.Cluster() as cluster:
                old = change.old
                pools = isinstance(old, api.Cluster) and (old.defaultAddressPool, old.subnetSize)
                if pools != (cluster.defaultAddressPool, cluster.subnetSize):
                    self._networks.update(dict.fromkeys(self._without_subnet))

    def _apply_network(self, network: api.Network, *, removed: bool) -> None:
        if removed:
            if self._subnets.release(network.id) or network.pending_delete:
                self._networks.update(dict.fromkeys(self._without_subnet))
            self._addresses.remove_network(network.id)
            self._without_subnet.pop(network.id, None)
            self._to_delete.pop(network.id, None)
            self._requeue_waiting(network.id)
        else:
            self._subnets.register(network)
            self._addresses.add_network(network)
            self._enqueue_network(network)
        if is_ingress(network):
            self._ingress, self._new_ingress = ingress_network(self._view.networks()), None
            self._nodes.update((node.id, None) for node in self._view.nodes())
            self._requeue_services()
        self._services.update(dict.fromkeys(self._failed))
        for tasks in self._waiting.values():
            self._tasks.update(tasks)

    def _enqueue_network(self, network: api.Network) -> None:
        if network.pending_delete:
            self._to_delete[network.id] = None
        elif network.driver_state is None:
            self._networks[network.id] = None
        else:
            self._without_subnet.pop(network.id, None)
            if connects_tasks(network):
                self._networks[network.id] = None

    def _hold_network(self, network_id: api.NetworkId) -> bool:
        """Return whether a task may still run on the network. If so, requeue the network when that task has ended."""
        if network_id not in self._held and (tasks := tasks_holding(self._view, network_id)):
            self._held[network_id] = tasks[-1].id
        return network_id in self._held

    def _release_networks(self) -> None:
        for network_id, task_id in list(self._held.items()):
            if not may_be_running(self._view, self._view.task(task_id)):
                del self._held[network_id]
                self._networks[network_id] = None

    def _requeue_services(self) -> None:
        """Queue all services whose allocation no longer matches their spec and networks."""
        self._services.update(
            (service.id, None) for service in self._view.services() if not self._is_allocated(service)
        )

    def _apply_driver(self) -> None:
        """After a network has changed its driver, queue the affected services and pending tasks again."""
        self._requeue_services()
        for task in self._view.tasks():
            if self._is_outdated(task):
                self._add_new_task(task)

    def _is_outdated(self, task: api.Task) -> bool:
        """Return whether the task is PENDING with an attachment whose network has since changed its driver."""
        if not task.networks or task.status.state != api.TaskState.PENDING:
            return False
        attached = [attachment.network for attachment in task.networks if attachment.network is not None]
        present = [(network, self._view.network(network.id)) for network in attached]
        return any(new is not None and driver_state_name(new) != driver_state_name(old) for old, new in present)

    def _apply_service(self, service: api.Service, *, removed: bool) -> None:
        released = self._ports.set_ports(service.id, () if removed else endpoints.ports_of(service))
        if released:
            self._services.update(dict.fromkeys(self._failed))
        self._set_addresses((SERVICE, service.id), () if removed else endpoints.virtual_ip_addresses(service))
        if removed:
            self._failed.pop(service.id, None)
        elif self._is_allocated(service):
            self._failed.pop(service.id, None)
            self._tasks.update(self._waiting.get(service.id, {}))
        else:
            self._services[service.id] = None

    def _apply_task(self, task: api.Task, *, created: bool, removed: bool) -> None:
        owner = (TASK, task.id)
        if task.networks or self._addresses.has_addresses(owner):
            ended = removed or task.status.state > api.TaskState.RUNNING
            self._set_addresses(owner, () if ended else endpoints.attachment_addresses(task.networks))
            self._nodes.update(dict.fromkeys(sorted(self._node_attachments.update(task, removed=removed))))
        if not removed and task.status.state == _NEW:
            if created or task.desired_state > api.TaskState.COMPLETE:
                self._add_new_task(task)
        elif not removed and self._is_outdated(task):
            self._add_new_task(task)
        else:
            self._remove_new_task(task)

    def _apply_node(self, node: api.Node, old: api.Node | None, *, removed: bool) -> None:
        if node.attachments or self._addresses.has_addresses((NODE, node.id)):
            self._set_addresses((NODE, node.id), () if removed else endpoints.attachment_addresses(node.attachments))
        if old is not None and not removed and node.attachments != old.attachments:
            self._nodes[node.id] = None  # A proposal of unknown outcome may commit late, with stale attachments.
        if self._without_subnet and (old is None or api.node_network(node).routes != api.node_network(old).routes):
            self._networks.update(dict.fromkeys(self._without_subnet))
        had_engines = self._carriers.engines > 0
        if not self._carriers.update(None if removed else node, node if removed else old):
            return
        self._networks.update((network.id, None) for network in self._view.networks() if connects_tasks(network))
        if self._ingress is not None:
            self._nodes[node.id] = None
        elif self._carriers.engines and not had_engines:
            self._new_ingress = new_ingress_network(node)

    def _set_addresses(self, owner: Owner, held: Iterable[tuple[api.NetworkId, str]]) -> None:
        for network_id in sorted(self._addresses.set_addresses(owner, held)):
            self._requeue_waiting(network_id)

    def _requeue_waiting(self, network_id: api.NetworkId) -> None:
        """Queue again the objects that wait for a free address on the network."""
        self._requeue(self._without_address.pop(network_id, ()))

    def _add_new_task(self, task: api.Task) -> None:
        self._waiting.setdefault(task.service_id, {})[task.id] = None
        self._tasks[task.id] = None

    def _remove_new_task(self, task: api.Task) -> None:
        waiting = self._waiting.get(task.service_id)
        if waiting is not None:
            waiting.pop(task.id, None)
            if not waiting:
                del self._waiting[task.service_id]
        self._tasks.pop(task.id, None)

    def _requeue(self, about: Iterable[Owner]) -> None:
        for kind, key in about:
            if kind == SERVICE:
                self._services[api.ServiceId(key)] = None
            elif kind == TASK:
                self._tasks[api.TaskId(key)] = None
            elif kind == NODE:
                self._nodes[api.NodeId(key)] = None
            else:
                self._networks[api.NetworkId(key)] = None

    # --- allocation

    def _has_work(self) -> bool:
        queued = self._networks or self._services or self._tasks or self._nodes or self._to_delete
        return bool(queued) or self._new_ingress is not None

    def _allocate(self, now: api.Instant) -> Sequence[Effect]:
        """Propose all allocations that are possible now, unless a proposal is under way."""
        if self._proposals.is_busy or not self._has_work():
            return []
        records: list[Effect] = []
        changed: list[tuple[str, api.Network | api.Service | api.Task | api.Node]] = []
        changed += [(_NETWORK, network) for network in self._allocated_networks(records)]
        changed += [(SERVICE, service) for service in self._allocated_services(records)]
        changed += [(TASK, task) for task in self._advanced_tasks(now)]
        changed += [(NODE, node) for node in self._attached_nodes(records)]
        items = [ProposalItem((kind, str(obj.id)), (api.Update(obj),)) for kind, obj in changed]
        if self._new_ingress is not None and self._view.by_name(api.Network, api.name_of(self._new_ingress)) is None:
            items.append(ProposalItem((_NETWORK, str(self._new_ingress.id)), (api.Create(self._new_ingress),)))
        items += [
            ProposalItem((_NETWORK, str(key)), (api.Delete(api.Network, key),)) for key in self._unused_networks()
        ]
        return [*records, *(self._proposals.propose(items) if items else ())]

    def _allocated_networks(self, records: list[Effect]) -> list[api.Network]:
        """Allocate the queued networks, and return those that changed. Log failures, and requeue the waiting tasks."""
        allocated = []
        queue, self._networks = self._networks, {}
        for network_id in queue:
            network = self._view.network(network_id)
            if network is None or network.pending_delete:
                continue
            driver = present = driver_state_name(network)
            if connects_tasks(network):
                current = "" if network_id in self._provisional_networks else self._misplaced.pop(network_id, present)
                driver = self._carriers.choose(network, current)
                if current.startswith(api.LOCAL_DRIVER) and driver != current and self._hold_network(network_id):
                    driver = current
                if self._carriers:
                    self._provisional_networks.discard(network_id)
                elif network.driver_state is None:
                    self._provisional_networks.add(network_id)
            if network.driver_state is not None and driver == present:
                continue
            try:
                allocated_network = self._subnets.allocate(network, self._view, driver)
            except NoSubnet as error:
                if self._without_subnet.get(network_id) != str(error):
                    self._without_subnet[network_id] = str(error)
                    self._services.update(dict.fromkeys(self._failed))
                    for tasks in self._waiting.values():
                        self._tasks.update(tasks)
                    records.append(Record("allocation-failed", {"network": network_id, "reason": str(error)}))
                continue
            allocated.append(allocated_network)
            subnets = (
                [config.subnet for config in allocated_network.ipam.configs]
                if allocated_network.ipam is not None
                else []
            )
            records.append(Record("network-allocated", {"network": network_id, "subnets": subnets}))
        return allocated

    def _allocated_services(self, records: list[Effect]) -> list[api.Service]:
        """Allocate the queued services, and return them with new endpoints. Log failures, and requeue their tasks."""
        allocated = []
        taken: dict[tuple[api.PortProtocol, int], api.ServiceId] = {}
        queue, self._services = self._services, {}
        for service_id in queue:
            service = self._view.service(service_id)
            if service is None or self._is_allocated(service):
                continue
            requested = service.spec.endpoint
            try:
                with self._addresses.transaction((SERVICE, service_id)):
                    vips = endpoints.virtual_ips(service, self._view, self._ingress, self._addresses)
                    ports = () if requested is None else self._ports.ports_for(service, requested, taken)
            except (PortTaken, NetworkNotReady, NoAddress) as error:
                reason = self._reason(error, (SERVICE, service_id))
                if self._failed.get(service_id) != reason:
                    self._failed[service_id] = reason
                    self._tasks.update(self._waiting.get(service_id, {}))
                    if reason:
                        records.append(Record("allocation-failed", {"service": service_id, "reason": reason}))
                continue
            self._failed.pop(service_id, None)
            allocated.append(replace(service, endpoint=endpoints.endpoint(service, ports, vips)))
            if ports:
                numbers = [f"{port.published_port}/{port.protocol.name.lower()}" for port in ports]
                records.append(Record("ports-allocated", {"service": service_id, "ports": numbers}))
        return allocated

    def _advanced_tasks(self, now: api.Instant) -> list[api.Task]:
        """Return the queued tasks that changed: to PENDING if all is allocated, or with a new error that says why not.

        Tasks that were shut down while NEW become SHUTDOWN here, because no node will report their end.
        """
        advanced = []
        queue, self._tasks = self._tasks, {}
        # Successive tasks mostly have the same spec and service, and so the same networks.
        shared: tuple[api.TaskSpec | None, api.Service | None] = None, None
        requests, not_ready = None, ""
        for task_id in queue:
            task = self._view.task(task_id)
            if task is None or task.status.state > api.TaskState.PENDING:
                continue
            if task.desired_state > api.TaskState.COMPLETE:
                if task.status.state == api.TaskState.NEW:
                    advanced.append(_ended(task, now))
                continue
            service = self._view.service(task.service_id) if task.service_id else None
            if task.service_id and service is None:
                continue
            if shared[0] is not task.spec or shared[1] is not service:
                shared = task.spec, service
                requests, not_ready = self._requested_networks(task, service)
            reason = not_ready
            if requests is not None:
                try:
                    networks = endpoints.task_attachments(task, requests, self._addresses) if requests else ()
                except NoAddress as error:
                    reason = self._reason(error, (TASK, task_id))
                else:
                    advanced.append(_pending(task, service, networks, now))
                    continue
            if reason and reason != task.status.err:
                advanced.append(replace(task, status=replace(task.status, err=reason, timestamp=now)))
        return advanced

    def _requested_networks(
        self, task: api.Task, service: api.Service | None
    ) -> tuple[endpoints.RequestedNetworks | None, str]:
        """Return (the task's networks, ""), or (None, reason) if they are not ready.

        The reason is empty if the task only waits for upcoming commits.
        """
        if service is not None and not self._is_allocated(service):
            return None, self._failed.get(service.id, "")
        try:
            return endpoints.requested_attachments(task, service, self._view, self._ingress), ""
        except NetworkNotReady as error:
            return None, self._reason(error, (TASK, task.id))

    def _attached_nodes(self, records: list[Effect]) -> list[api.Node]:
        """Update the network attachments of the queued nodes, and return the nodes that changed."""
        attached = []
        queue, self._nodes = self._nodes, {}
        for node_id in queue:
            node = self._view.node(node_id)
            if node is None:
                continue
            changed, missing = self._node_attachments.with_attachments(node, self._view, self._ingress, self._addresses)
            for error in missing:
                self._without_address.setdefault(error.network_id, {})[NODE, node_id] = None
                records.append(Record("allocation-failed", {"node": node_id, "reason": str(error)}))
            if changed is not node:
                attached.append(changed)
        return attached

    def _unused_networks(self) -> list[api.NetworkId]:
        """Return the networks to delete that nothing uses any more."""
        return [
            network_id
            for network_id in self._to_delete
            if self._view.network(network_id) is not None
            and not self._hold_network(network_id)
            and not self._view.find(api.Service, ReferencesNetwork(network_id))
        ]

    def _is_allocated(self, service: api.Service) -> bool:
        return endpoints.is_allocated(service, self._view, self._ingress)

    def _reason(self, error: PortTaken | NetworkNotReady | NoAddress, owner: Owner) -> str:
        """Return an allocation error as a message for users; empty if upcoming commits will resolve it.

        For a missing address, this also registers `owner` for a retry.
        """
        if isinstance(error, NetworkNotReady) and error.network_id in self._without_subnet:
            network = self._view.network(error.network_id)
            assert network is not None, "what is not there has no reason"
            return f"network {network.spec.annotations.name} is not allocated: {self._without_subnet[error.network_id]}"
        if isinstance(error, PortTaken):
            holder = self._view.service(error.owner) if error.owner is not None else None
            return str(error) if holder is None else f"{error} by service {holder.spec.annotations.name} ({holder.id})"
        if isinstance(error, NoAddress):
            self._without_address.setdefault(error.network_id, {})[owner] = None
        return str(error)


def _find_misplaced(view: Snapshot) -> dict[api.NetworkId, str]:
    """Return {single-machine network: the driver that its running tasks use}, where none uses the stored driver.

    A leader of version 0.4 or earlier moved a network as soon as its node disconnected, as a node does for an upgrade.
    """
    local = {one.id: name for one in view.networks() if (name := driver_state_name(one)).startswith(api.LOCAL_DRIVER)}
    used: dict[api.NetworkId, set[str]] = {}
    for task in view.tasks() if local else ():
        for one in task.networks:
            if one.network is not None and one.network.id in local and is_live(task) and may_be_running(view, task):
                used.setdefault(one.network.id, set()).add(driver_state_name(one.network))
    return {key: min(drivers) for key, drivers in used.items() if local[key] not in drivers}


def _pending(
    task: api.Task, service: api.Service | None, networks: tuple[api.NetworkAttachment, ...], now: api.Instant
) -> api.Task:
    if task.status.state == api.TaskState.PENDING:
        return replace(task, networks=networks)
    status = api.TaskStatus(timestamp=now, state=api.TaskState.PENDING, message="pending task scheduling")
    return replace(
        task, status=status, networks=networks, endpoint=task.endpoint if service is None else service.endpoint
    )


def _ended(task: api.Task, now: api.Instant) -> api.Task:
    status = api.TaskStatus(
        timestamp=now, state=api.TaskState.SHUTDOWN, message="task was stopped before it had a node"
    )
    return replace(task, status=status)
