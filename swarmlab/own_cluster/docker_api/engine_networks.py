"""Networks of the swarm on the node's own Engine.

Each is a network of the Engine while it has containers, with a name of its own. Clients see only the name in the swarm:
this module converts one to the other.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.docker_api.answers import DockerError
from swarmlab.own_cluster.docker_api.requests import DockerRequest

#: Names on the Engine that may stand for a network of the swarm. They have its id.
_ENGINE_NAME = re.compile(r".+\.[0-9a-z]{25}(\.overlay)?")
#: Length of the ids that the docker command shows.
_SHORT_ID = 12
Json = dict[str, Any]


async def swarm_networks(client: Client) -> Sequence[api.Network]:
    """Return the networks of the swarm. A worker has only the overlays, and a node without a swarm has none."""
    with suppress(api.Precondition):
        return await client.list_networks()
    with suppress(api.Precondition):
        return await client.list_overlays()
    return ()


def find_network(networks: Sequence[api.Network], text: str) -> api.Network | None:
    """Return the network with this id or name, or with an id that begins so."""
    exact = next((one for one in networks if text in (one.id, one.spec.annotations.name)), None)
    if exact is not None or len(text) < _SHORT_ID:
        return exact
    return next((one for one in networks if one.id.startswith(text)), None)


async def name_on_engine(
    client: Client, request: DockerRequest, networks: Sequence[api.Network], name: str, *, attach: bool = False
) -> str:
    """Return the Engine's name of a network that a client names.

    With `attach`, a user's container is to be there: the network is created on the Engine if it is missing. An overlay
    is created when the container gets its address: see `attach_endpoint`.

    Raises:
        DockerError: It is not attachable, or not on this machine.
    """
    network, engine = find_network(networks, name), await request.engine.client()
    if network is None or engine is None:
        return name
    from swarmlab.own_cluster.executors.docker.networks import EngineNetworks, engine_name, is_created, machine_driver

    if attach:
        if not network.spec.attachable:
            raise DockerError(403, f"network {name} not manually attachable: it was created without --attachable")
        if api.is_own_overlay(network):
            return engine_name(network)
        driver = network.driver_state.name if network.driver_state is not None else "none yet"
        here = machine_driver((await engine.info())["ID"])
        if not is_created(network) or driver not in (here, "bridge"):
            raise DockerError(400, f"network {name} is not on this machine: its driver is {driver}, wanted: {here}")
        await EngineNetworks(engine).create(network, (await client.list_clusters())[0].id)
    return engine_name(network)


async def attach_endpoint(client: Client, network: api.Network | None, endpoint: Json | None) -> Json | None:
    """Return the settings of a container on a network, as the Engine needs them. On an overlay, it gets an address.

    Raises:
        DockerError: The requested address is not one of the network.
    """
    # The Engine does not have the id of a network of the swarm.
    settings = {key: value for key, value in endpoint.items() if key != "NetworkID"} if endpoint else endpoint
    if network is None or not api.is_own_overlay(network):
        return settings
    from swarmlab.own_cluster.executors.docker.networks import overlay_endpoint
    from swarmlab.own_cluster.overlay.state import pool_of

    settings, subnet = settings or {}, pool_of(network).subnet
    wanted = (settings.get("IPAMConfig") or {}).get("IPv4Address") or ""
    if wanted and not (api.is_tunnel_address(wanted) and IPv4Address(wanted) in IPv4Network(subnet)):
        raise DockerError(400, f"network {api.name_of(network)}: address {wanted!r}, wanted: one of {subnet}")
    own = overlay_endpoint(await client.attach_container(network.id, wanted))
    return settings | own | {"MacAddress": settings.get("MacAddress") or own["MacAddress"]}


async def show_swarm_names(client: Client, containers: Sequence[Json]) -> None:
    """Replace the Engine's names of the swarm's networks in the JSON of containers."""
    settings = [one["NetworkSettings"] for one in containers if (one.get("NetworkSettings") or {}).get("Networks")]
    if not any(_ENGINE_NAME.fullmatch(name) for one in settings for name in one["Networks"]):
        return
    from swarmlab.own_cluster.executors.docker.networks import engine_name

    networks = {engine_name(network): network for network in await swarm_networks(client)}
    for one in settings:
        one["Networks"] = {
            api.name_of(networks[name]) if name in networks else name: endpoint | {"NetworkID": networks[name].id}
            if name in networks
            else endpoint
            for name, endpoint in one["Networks"].items()
        }
    for host in (one.get("HostConfig") or {} for one in containers):
        if (network := networks.get(host.get("NetworkMode", ""))) is not None:
            host["NetworkMode"] = api.name_of(network)


async def remove_unused(client: Client, request: DockerRequest) -> None:
    """Remove the swarm's networks from the Engine that have no container there."""
    engine = await request.engine.client()
    if engine is not None:
        from swarmlab.own_cluster.executors.docker.networks import EngineNetworks, engine_name

        # The executor may hold the bridge of an overlay for a container that another client is creating.
        overlays = [engine_name(one) for one in await swarm_networks(client) if api.is_own_overlay(one)]
        await EngineNetworks(engine).remove_unused((await client.list_clusters())[0].id, keep=overlays)
