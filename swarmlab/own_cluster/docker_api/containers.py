"""Containers of the node's own Engine: requests that name networks or tasks of the swarm. Others pass unchanged."""

import re
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.docker_api import queries
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.engine_networks import (
    attach_endpoint,
    find_network,
    name_on_engine,
    show_swarm_names,
    swarm_networks,
)
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable

#: Label of the containers of services, with the id of their task.
_TASK_LABEL = "com.docker.swarm.task.id"
#: Networks that every Engine has, and modes that are no networks.
_NO_NETWORK = re.compile(r"(default|bridge|host|none|container:.*)?")
_BOOLEANS = {"true": True, "1": True, "false": False, "0": False}


async def list_containers(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return the matching containers.

    The Engine did not create those of services for a swarm of its own. So `is-task` becomes a filter for their label.
    """
    wanted, query = dict(queries.filters(request)), dict(request.query)
    is_task = None
    if "is-task" in wanted:
        texts = wanted.pop("is-task")
        if len(texts) != 1 or texts[0] not in _BOOLEANS:
            raise DockerError(400, f"invalid filter 'is-task={list(texts)}', wanted: true or false")
        is_task = _BOOLEANS[texts[0]]
    if is_task:
        wanted["label"] = [*wanted.get("label", ()), _TASK_LABEL]
    limit = query.get("limit", "")
    if is_task is False and limit.isdecimal() and int(limit):
        # No filter of an Engine finds containers without a label, so the last ones are chosen here.
        query |= {"limit": "0", "all": "1"}
    if "network" in wanted:
        networks = await swarm_networks(client)
        wanted["network"] = [await name_on_engine(client, request, networks, name) for name in wanted["network"]]
    if wanted or "filters" in query:
        query["filters"] = msgspec.json.encode(wanted).decode()
    found = await request.engine.request("GET", "/containers/json", request.version, query)
    if is_task is False:
        found = [container for container in found if _TASK_LABEL not in (container.get("Labels") or ())]
        found = found[: int(limit) or None] if limit.isdecimal() else found
    await show_swarm_names(client, found)
    return DockerAnswer(value=found)


async def inspect_container(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return one container."""
    path = f"/containers/{quote(request.parameters['id'], safe='')}/json"
    found = await request.engine.request("GET", path, request.version, request.query)
    await show_swarm_names(client, [found])
    return DockerAnswer(value=found)


async def create_container(client: Client, request: DockerRequest) -> DockerAnswer | web.StreamResponse:
    """Create a container, which may be on attachable networks of the swarm."""
    body = request.body if isinstance(request.body, dict) else {}
    host, networking = body.get("HostConfig") or {}, body.get("NetworkingConfig") or {}
    mode, endpoints = host.get("NetworkMode") or "", networking.get("EndpointsConfig") or {}
    named = [name for name in dict.fromkeys((mode, *endpoints)) if not _NO_NETWORK.fullmatch(name)]
    networks = await swarm_networks(client) if named else ()
    if not any(find_network(networks, name) for name in named):
        return await request.engine.forward(request.http, request.version)
    names = {name: await name_on_engine(client, request, networks, name, attach=True) for name in named}
    of_swarm = {name: find_network(networks, name) for name in named}
    overlays = {
        name: network for name, network in of_swarm.items() if network is not None and api.is_own_overlay(network)
    }
    # The mode may name a network by its id, and the endpoint by its name.
    settings = {
        names.get(name, name): (name, endpoint) for name, endpoint in (dict.fromkeys(overlays) | endpoints).items()
    }
    renamed = {
        there: await attach_endpoint(client, of_swarm.get(name), endpoint)
        for there, (name, endpoint) in settings.items()
    }
    changed: dict[str, Any] = body | {
        "HostConfig": host | {"NetworkMode": names.get(mode, mode)},
        "NetworkingConfig": networking | {"EndpointsConfig": renamed},
    }
    if overlays:
        from swarmlab.own_cluster.executors.docker.networks import OVERLAY_DNS_LABEL, overlay_dns  # A slow import.
        from swarmlab.own_cluster.overlay.host import read_resolver_config

        changed["HostConfig"] |= overlay_dns(host, next(iter(overlays.values())))
        if not host.get("Dns"):
            # It needs other servers once it is disconnected from the overlay.
            changed["HostConfig"]["Dns"] += [
                one for one in read_resolver_config().nameservers if api.is_tunnel_address(one)
            ]
            changed["Labels"] = (body.get("Labels") or {}) | {OVERLAY_DNS_LABEL: ""}
    created = await request.engine.request("POST", "/containers/create", request.version, request.query, changed)
    return DockerAnswer(201, created)


async def change_connection(client: Client, request: DockerRequest) -> DockerAnswer | web.StreamResponse:
    """Connect a container to a network, or disconnect it."""
    name, action = request.parameters["id"], request.http.path.rpartition("/")[2]
    networks = await swarm_networks(client)
    if (network := find_network(networks, name)) is None:
        return await request.engine.forward(request.http, request.version)
    there = await name_on_engine(client, request, networks, name, attach=action == "connect")
    body = queries.body(request)
    path = f"/containers/{quote(str(body.get('Container', '')), safe='')}/json"
    container = await request.engine.request("GET", path, request.version) if api.is_own_overlay(network) else None
    if action == "connect" and (container is not None or "EndpointConfig" in body):
        body["EndpointConfig"] = await attach_endpoint(client, network, body.get("EndpointConfig"))
    await request.engine.request("POST", f"/networks/{quote(there, safe='')}/{action}", request.version, body=body)
    if container is not None:
        from swarmlab.own_cluster.executors.docker.resolv_conf import set_name_server  # A slow import.

        set_name_server(await request.engine.request("GET", path, request.version), networks)
    return DockerAnswer()


HANDLERS: HandlerTable = {
    ("GET", "/containers/json"): list_containers,
    ("GET", "/containers/{id}/json"): inspect_container,
    ("POST", "/containers/create"): create_container,
    ("POST", "/networks/{id}/connect"): change_connection,
    ("POST", "/networks/{id}/disconnect"): change_connection,
}
