"""Networks of the swarm and of the node's own Engine, which Docker's API serves together: the swarm has priority."""

from aiohttp import web

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.formats.docker_json import parse_time
from swarmlab.own_cluster.docker_api import networks
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.engine_networks import remove_unused
from swarmlab.own_cluster.docker_api.errors import to_answer
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable


async def list_networks(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return the matching networks of both."""
    own = []
    if await request.engine.is_present():
        from swarmlab.own_cluster.executors.docker.networks import CLUSTER_LABEL  # A slow import.

        own = await request.engine.request("GET", "/networks", request.version, request.query)
        # These stand for networks of the swarm.
        own = [network for network in own if CLUSTER_LABEL not in (network.get("Labels") or ())]
    try:
        swarm = (await networks.list_networks(client, request)).value
    except api.Precondition:
        swarm = []  # The node manages no swarm.
    return DockerAnswer(value=[*swarm, *own])


async def create_network(client: Client, request: DockerRequest) -> DockerAnswer | web.StreamResponse:
    """Create a network of the swarm if its driver or scope says so, else one of the Engine."""
    wanted = {key.lower(): value for key, value in request.body.items()} if isinstance(request.body, dict) else {}
    if wanted.get("driver") == "overlay" or wanted.get("scope") == "swarm" or not wanted:
        return await networks.create_network(client, request)
    return await request.engine.forward(request.http, request.version)


async def find_network(client: Client, request: DockerRequest) -> DockerAnswer | web.StreamResponse:
    """Inspect or remove a network."""
    try:
        answer = await networks.HANDLERS[request.method, "/networks/{id}"](client, request)
    except (api.Precondition, DockerError) as error:
        if to_answer(error).status not in (404, 503):
            raise
        if request.query.get("scope") == "swarm" or not await request.engine.is_present():
            raise
        return await request.engine.forward(request.http, request.version)
    if request.method == "DELETE":
        await remove_unused(client, request)
    return answer


async def prune_networks(client: Client, request: DockerRequest) -> DockerAnswer:
    """Remove the unused networks of both."""
    removed = await _prune_engine(request) if await request.engine.is_present() else []
    try:
        removed += (await networks.prune_networks(client, request)).value["NetworksDeleted"] or ()
        await remove_unused(client, request)
    except api.Precondition:
        pass  # The node manages no swarm.
    return DockerAnswer(value={"NetworksDeleted": removed or None})


async def _prune_engine(request: DockerRequest) -> list[str]:
    """Remove the Engine's unused networks, except those that stand for networks of the swarm.

    Its own prune cannot spare them: with two filters `label!`, it keeps only the networks that have both labels.
    """
    from swarmlab.own_cluster.executors.docker.networks import CLUSTER_LABEL  # A slow import.

    matches, removed = networks.to_prune_filter(request), []
    for network in await request.engine.request(
        "GET", "/networks", request.version, {"filters": '{"dangling":["true"]}'}
    ):
        labels = network.get("Labels") or {}
        if CLUSTER_LABEL in labels or network.get("ConfigOnly") or network.get("Ingress"):
            continue
        if matches(labels, parse_time(network["Created"]) or 0):
            try:
                await request.engine.request("DELETE", f"/networks/{network['Id']}", request.version)
            except DockerError as error:
                if error.status not in (403, 404, 409):
                    raise
                continue  # A new container uses it, or another client was faster.
            removed.append(network["Name"])
    return removed


HANDLERS: HandlerTable = {
    ("GET", "/networks"): list_networks,
    ("POST", "/networks/create"): create_network,
    ("POST", "/networks/prune"): prune_networks,
    ("GET", "/networks/{id}"): find_network,
    ("DELETE", "/networks/{id}"): find_network,
}
