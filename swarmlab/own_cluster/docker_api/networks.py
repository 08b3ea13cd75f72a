"""Networks of the swarm in Docker's API: list, inspect, create and remove.

Networks of a single node belong to its Engine. Requests for them fail here with status 404.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.formats.docker_json import from_json, network_to_json, parse_time
from swarmlab.formats.docker_json.networks import OVERLAY, NetworkRequest, driver_of, network_spec
from swarmlab.own_cluster.docker_api import queries
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.logs import parse_time as parse_instant
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable

_FILTERS = frozenset({"id", "name", "driver", "label", "scope", "type", "dangling"})
#: Name of the ingress network, which the managers create when the first Docker Engine joins.
_INGRESS = "ingress"


async def list_networks(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return the matching networks of the swarm."""
    wanted = queries.filters(request, _FILTERS)
    found: Sequence[api.Network] = await client.list_networks()
    if "dangling" in wanted:
        found = await _filter_unused(client, found, unused="true" in wanted["dangling"])
    return DockerAnswer(
        value=[
            network_to_json(network, request.version)
            for network in found
            if queries.matches_pattern(network.id, wanted.get("id"))
            and queries.matches_pattern(network.spec.annotations.name, wanted.get("name"))
            and driver_of(network) in wanted.get("driver", (driver_of(network),))
            and "swarm" in wanted.get("scope", ("swarm",))
            and "custom" in wanted.get("type", ("custom",))
            and _has_labels(network.spec.annotations.labels, wanted)
        ]
    )


async def inspect_network(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return one network, with `verbose` also its services and tasks.

    With scope `swarm`, it may be one that each node has, such as `host`.
    """
    name, scope = request.parameters["id"], request.query.get("scope", "")
    if scope not in ("", "swarm"):
        raise DockerError(404, f"network {name} not found")
    if scope == "swarm":
        from swarmlab.scheduling.allocator.networks import PREDEFINED, predefined_network  # A slow import.

        if name in PREDEFINED:
            return DockerAnswer(value=network_to_json(predefined_network(name), request.version))
    network = await queries.find(client, api.Network, name)
    document = network_to_json(network, request.version)
    if api.is_own_overlay(network):
        document |= await _members(client, request, network)
    if queries.boolean(request, "verbose"):
        document["Services"] = await _services_on(client, network.id)
    return DockerAnswer(value=document)


async def create_network(client: Client, request: DockerRequest) -> DockerAnswer:
    """Create a network of the swarm."""
    unknown: dict[str, Any] = {}
    wanted = from_json(NetworkRequest, queries.body(request), unknown=unknown)
    if wanted.scope != "swarm" and wanted.driver != OVERLAY:
        raise DockerError(404, f"network {wanted.name}: driver {wanted.driver or 'bridge'} is one of a single node")
    if wanted.config_only:
        raise DockerError(400, f"network {wanted.name}: ConfigOnly: true, wanted: a network of a single node")
    if wanted.name == _INGRESS and not wanted.ingress:
        raise DockerError(409, f"network with name {_INGRESS} already exists: it belongs to the swarm")
    try:
        network = await client.create_network(network_spec(wanted))
    except api.NameConflict as error:
        raise DockerError(409, f"network with name {wanted.name} already exists") from error
    warning = "; ".join(f"{path}: unknown field, it has no effect" for path in unknown)
    return DockerAnswer(201, {"Id": network.id, "Warning": warning})


async def prune_networks(client: Client, request: DockerRequest) -> DockerAnswer:
    """Remove the matching networks that nothing uses, except for the ingress network."""
    matches, removed = to_prune_filter(request), []
    for network in await _filter_unused(client, await client.list_networks(), unused=True):
        if matches(network.spec.annotations.labels, network.meta.created_at or 0) and not network.spec.ingress:
            try:
                await client.remove_network(network.id)
            except api.Precondition, api.NotFound:
                continue  # A new service uses it, or another client was faster.
            removed.append(network.spec.annotations.name)
    return DockerAnswer(value={"NetworksDeleted": removed or None})


def to_prune_filter(request: DockerRequest) -> Callable[[Mapping[str, str], int], bool]:
    """Return whether a request prunes a network, as a function of its labels and its time of creation."""
    wanted = queries.filters(request, {"until", "label", "label!"})
    until = min((_parse_until(text) for text in wanted.get("until", ())), default=None)

    def matches(labels: Mapping[str, str], created: int) -> bool:
        is_kept = any(_has_label(labels, text) for text in wanted.get("label!", ()))
        return (until is None or created <= until) and not is_kept and _has_labels(labels, wanted)

    return matches


def _parse_until(text: str) -> int:
    """Return the instant of `until`: a number of seconds since 1970, a time, or a duration before now."""
    for parse in (parse_time, lambda given: time.time_ns() - api.parse_duration(given)):
        try:
            return parse(text) or 0
        except ValueError, api.InvalidSpec:
            pass
    return parse_instant("until", text) or 0


def _has_labels(labels: Mapping[str, str], wanted: Mapping[str, Sequence[str]]) -> bool:
    return all(_has_label(labels, text) for text in wanted.get("label", ()))


def _has_label(labels: Mapping[str, str], text: str) -> bool:
    """Return whether a text `KEY` or `KEY=VALUE` matches. An empty value matches any."""
    key, _, value = text.partition("=")
    return key in labels and value in ("", labels[key])


async def remove_network(client: Client, request: DockerRequest) -> DockerAnswer:
    """Remove a network that nothing uses.

    The way to an ingress network with other addresses begins with its removal, which also succeeds before there is one.
    """
    try:
        network = await queries.find_named(client, api.Network, request)
    except DockerError as error:
        is_missing = error.status == 404 and request.parameters["id"] == _INGRESS
        if is_missing and not any(other.spec.ingress for other in await client.list_networks()):
            return DockerAnswer(204)
        raise
    await client.remove_network(network.id)
    return DockerAnswer(204)


async def _members(client: Client, request: DockerRequest, network: api.Network) -> dict[str, Any]:
    """Return the containers of this machine on an overlay, and the machines that have any."""
    from swarmlab.own_cluster.executors.docker.networks import engine_name  # A slow import.

    hosts = {
        task.node_id
        for task in await client.list_tasks(api.Filters(desired_states=(api.TaskState.RUNNING,)))
        if task.status.state is api.TaskState.RUNNING
        if any(one.network is not None and one.network.id == network.id for one in task.networks)
    }
    peers = {node.status.addr: api.name_of(node) for node in await client.list_nodes() if node.id in hosts}
    members: dict[str, Any] = {"Peers": [{"Name": name, "IP": address} for address, name in sorted(peers.items())]}
    engine = await request.engine.client()
    if engine is not None and await engine.list_json("/networks", name=[engine_name(network)]):
        members["Containers"] = (await engine.get_json(f"/networks/{engine_name(network)}"))["Containers"]
    return members


async def _services_on(client: Client, network_id: str) -> dict[str, Any]:
    """Return {service: its address on the network, its ports, and the addresses of its running tasks}."""
    nodes = {node.id: node.status.addr for node in await client.list_nodes()}
    services = {service.id: service for service in await client.list_services()}
    found: dict[str, Any] = {}
    for task in await client.list_tasks(api.Filters(desired_states=(api.TaskState.RUNNING,))):
        addresses = [
            api.addresses_on(task, each) for each in task.networks if each.network and each.network.id == network_id
        ]
        if not addresses or task.service_id not in services:
            continue
        endpoint = services[task.service_id].endpoint or api.Endpoint()
        vips = [vip.addr for vip in endpoint.virtual_ips if vip.network_id == network_id]
        service = found.setdefault(
            task.service_annotations.name,
            {
                "VIP": vips[0].partition("/")[0] if vips else "",
                "Ports": [f"Target: {port.target_port}, Publish: {port.published_port}" for port in endpoint.ports],
                "LocalLBIndex": 0,
                "Tasks": [],
            },
        )
        service["Tasks"].append(
            {
                "Name": api.task_name(task),
                "EndpointID": "",
                "EndpointIP": addresses[0][0].partition("/")[0] if addresses[0] else "",
                "Info": {"Host IP": nodes.get(task.node_id, "")},
            }
        )
    return found


async def _filter_unused(client: Client, networks: Sequence[api.Network], *, unused: bool) -> list[api.Network]:
    """Return the networks that no service and no task uses; or the others."""
    used = {
        attachment.target
        for service in await client.list_services()
        for attachment in (*service.spec.task.networks, *service.spec.networks)
    }
    used |= {attachment.target for task in await client.list_tasks() for attachment in task.spec.networks}
    return [network for network in networks if used.isdisjoint((network.id, network.spec.annotations.name)) is unused]


HANDLERS: HandlerTable = {
    ("GET", "/networks"): list_networks,
    ("POST", "/networks/create"): create_network,
    ("POST", "/networks/prune"): prune_networks,
    ("GET", "/networks/{id}"): inspect_network,
    ("DELETE", "/networks/{id}"): remove_network,
}
