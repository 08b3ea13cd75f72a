"""Tasks: list and delete; attachments of plain engine containers to networks, which are tasks without a service."""

import random
from collections.abc import Callable, Iterable
from functools import cache

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.objects import runtime_of, task_name
from swarmlab.control_plane.manager.controlapi.lookup import EVERYTHING, filter_objects, get_object, matches_value
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.allocator import find_network
from swarmlab.scheduling.allocator.carriers import has_driver
from swarmlab.scheduling.facts.network_troubles import unreached_nodes
from swarmlab.scheduling.orchestrator.slots import DirtyCheck


def list_tasks(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Task, ...]:
    """Return the matching tasks, sorted by id. Names are display names, labels those of the service.

    The cost grows with the number of all tasks; with `service_ids` or `node_ids`, with the number of theirs.
    """

    @cache
    def dirty_check(service_id: api.ServiceId) -> Callable[[api.Task], bool]:
        service = view.service(service_id)
        return (lambda _: True) if service is None else DirtyCheck(service, view)

    return filter_objects(
        _candidates(view, filters),
        filters,
        name=task_name,
        labels=lambda task: task.service_annotations.labels,
        also=lambda task: (
            matches_value(task.service_id, filters.service_ids)
            and matches_value(task.node_id, filters.node_ids)
            and matches_value(task.desired_state, filters.desired_states)
            and matches_value(runtime_of(task.spec), filters.runtimes)
            and (not filters.up_to_date or not dirty_check(task.service_id)(task))
        ),
    )


def remove_task(view: Snapshot, task_id: api.TaskId) -> tuple[api.Changes, None]:
    """Delete the task, at once if it cannot run, otherwise after its node has stopped it.

    A task that may still run gets the desired state REMOVE. The reaper deletes it once it has stopped.

    Raises:
        Precondition: The task has not ended and its service needs it, so it would be replaced.
    """
    task = get_object(view, api.Task, task_id)
    if task.status.state > api.TaskState.RUNNING:
        return api.Changes.atomic(api.Delete(api.Task, task_id)), None
    service = view.service(task.service_id) if task.service_id else None
    if service is not None and task.desired_state <= api.TaskState.COMPLETE:
        raise api.Precondition(
            f"task {task_id} of service {service.spec.annotations.name} is {task.status.state.name.lower()} and "
            "would be replaced at once; scale the service down, or update it with force, to remove the task"
        )
    if task.status.state < api.TaskState.ASSIGNED or view.node(task.node_id) is None:
        return api.Changes.atomic(api.Delete(api.Task, task_id)), None
    if task.desired_state >= api.TaskState.REMOVE:
        return api.Changes(), None
    return api.Changes.atomic(api.Update(replace(task, desired_state=api.TaskState.REMOVE))), None


def _candidates(view: Snapshot, filters: api.Filters) -> Iterable[api.Task]:
    if filters.service_ids:
        return (task for owner in sorted(set(filters.service_ids)) for task in view.tasks_of(api.ServiceId(owner)))
    if filters.node_ids:
        return (task for node in sorted(set(filters.node_ids)) for task in view.tasks_on(api.NodeId(node)))
    return view.tasks()


def attach_network(
    view: Snapshot, node_id: api.NodeId, request: api.AttachNetworkRequest, ids: random.Random, now: api.Instant
) -> tuple[api.Changes, api.AttachNetworkResponse]:
    """Attach a container of the calling node, as its certificate names it, to a network.

    The result is a task. The allocator assigns its address, and the dispatcher sends it to the node.

    Raises:
        InvalidSpec: The network or the container is missing.
        NotFound: The network or the calling node does not exist.
        Forbidden: The network is not attachable.
        Precondition: It is being removed, or is an overlay on which the container could not get its address.
    """
    target = request.config.target if request.config is not None else ""
    if not target or request.config is None:
        raise api.InvalidSpec("config.target: '', wanted: the id or name of a network")
    if not request.container_id:
        raise api.InvalidSpec("container_id: '', wanted: the id of the container that is to be attached")
    if (node := view.node(node_id)) is None:
        raise api.NotFound(f"node {node_id} not found")
    network = _attachable(view, target)
    if api.is_own_overlay(network):
        _check_overlay(view, network, node, request.config.addresses)
    task = api.Task(
        id=api.TaskId(api.new_id(ids)),
        node_id=node_id,
        spec=api.TaskSpec(
            attachment=api.NetworkAttachmentSpec(request.container_id),
            networks=(api.NetworkAttachmentConfig(target=network.id, addresses=request.config.addresses),),
        ),
        status=api.TaskStatus(timestamp=now, state=api.TaskState.NEW, message="created"),
        desired_state=api.TaskState.RUNNING,
    )
    return api.Changes.atomic(api.Create(task)), api.AttachNetworkResponse(task.id)


def detach_network(
    view: Snapshot, node_id: api.NodeId, request: api.DetachNetworkRequest
) -> tuple[api.Changes, api.DetachNetworkResponse]:
    """Delete an attachment, since its container is gone.

    Raises:
        Forbidden: It belongs to another node.
    """
    if not request.attachment_id:
        raise api.InvalidSpec("attachment_id: '', wanted: the id of an attachment")
    task = get_object(view, api.Task, request.attachment_id)
    if task.spec.attachment is None:
        raise api.NotFound(f"task {task.id} is not an attachment")
    if task.node_id != node_id:
        raise api.Forbidden(f"attachment {task.id} belongs to node {task.node_id}, node {node_id} cannot detach it")
    return api.Changes.atomic(api.Delete(api.Task, task.id)), api.DetachNetworkResponse()


def _check_overlay(view: Snapshot, network: api.Network, node: api.Node, addresses: Iterable[str]) -> None:
    """Refuse an attachment that would only wait. The address of another container is free soon after its removal."""
    refusal = f"network {api.name_of(network)}: no container can join it on node {api.name_of(node)}"
    if node.spec.availability is not api.Availability.ACTIVE:
        raise api.Precondition(
            f"{refusal}, whose availability is {node.spec.availability.name.lower()}, wanted: active"
        )
    if api.is_encrypted(network) and not has_driver(node, api.ENCRYPTED_OVERLAY):
        raise api.Precondition(f"{refusal}, which has no WireGuard (apt install wireguard-tools)")
    if why := unreached_nodes(network, view.nodes(), view.tasks()).get(node.id):
        raise api.Precondition(f"{refusal}: {why}; 'swarmlab doctor' has the remedy")
    if not addresses:
        return
    pools = network.ipam.configs if network.ipam is not None else ()
    owners = {text: "the network itself" for pool in pools for text in (pool.gateway, *pool.reserved.values())}
    for service in view.services():
        own = (vip.addr for vip in (service.endpoint or api.Endpoint()).virtual_ips)
        tasks = (task for task in view.tasks_of(service.id) if task.status.state <= api.TaskState.RUNNING)
        for text in (*own, *(text for task in tasks for one in task.networks for text in one.addresses)):
            owners[text.partition("/")[0]] = f"service {api.name_of(service)}"
    for address in (one for one in addresses if one in owners):
        raise api.Precondition(f"network {api.name_of(network)}: address {address} belongs to {owners[address]}")


def _attachable(view: Snapshot, target: str) -> api.Network:
    network = find_network(view, target)
    if network is None:
        raise api.NotFound(f"network {target} not found")
    name = network.spec.annotations.name
    if not network.spec.attachable:
        raise api.Forbidden(f"network {name} not manually attachable")
    if network.pending_delete:
        raise api.Precondition(f"network {name} ({network.id}) is being removed")
    return network
