"""Nodes, secrets and configs of Docker's API. The data of secrets is never returned."""

from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.network_address import split_address
from swarmlab.formats.docker_json import from_json, to_json
from swarmlab.own_cluster.docker_api import queries
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.requests import DockerRequest, Handler, HandlerTable


async def _list_nodes(client: Client, request: DockerRequest) -> DockerAnswer:
    wanted = queries.filters(request, {"id", "name", "label", "node.label", "role", "membership"})
    nodes = await client.list_nodes(
        queries.object_filters(
            wanted,
            node_labels=queries.labels(wanted.get("node.label", ())),
            roles=queries.words(wanted, "role", api.NodeRole),
            memberships=queries.words(wanted, "membership", api.Membership),
        )
    )
    return DockerAnswer(value=[to_json(node) for node in nodes])


async def find_node(client: Client, text: str) -> api.Node:
    """Return the node with that id, name or beginning of an id.

    The manager of a cluster in one process is no node, but `/info` names it, and clients ask for it. They get a drained
    one.

    Raises:
        DockerError: There is not one.
    """
    try:
        return await queries.find(client, api.Node, text)
    except DockerError as error:
        with suppress(api.Unsupported):
            status = await client.node_process()
            if error.status == 404 and text == status.node_id:
                return _manager_node(status)
        raise


def _manager_node(status: api.DaemonStatus) -> api.Node:
    manager = api.NodeRole.MANAGER
    return api.Node(
        id=status.node_id,
        spec=api.NodeSpec(desired_role=manager, availability=api.Availability.DRAIN),
        role=manager,
        description=api.NodeDescription(hostname=status.hostname),
        status=api.NodeStatus(api.NodeState.READY, addr=split_address(status.advertise_addr)[0]),
        manager_status=api.ManagerStatus(
            leader=True, reachability=api.Reachability.REACHABLE, addr=status.advertise_addr
        ),
    )


async def _inspect_node(client: Client, request: DockerRequest) -> DockerAnswer:
    return DockerAnswer(value=to_json(await find_node(client, request.parameters["id"])))


async def _remove_node(client: Client, request: DockerRequest) -> DockerAnswer:
    """Remove a node that is down; with `force`, any worker."""
    node = await queries.find_named(client, api.Node, request)
    await client.remove_node(node.id, force=queries.is_set(request, "force"))
    return DockerAnswer()


def _handlers(cls: type[api.Node | api.Secret | api.Config], spec_cls: type[Any]) -> dict[tuple[str, str], Handler]:
    """Return the handlers for a kind of object whose JSON follows from its fields."""
    kind = api.KINDS[cls]
    path = f"/{kind}s"

    async def list_all(client: Client, request: DockerRequest) -> DockerAnswer:
        wanted = queries.filters(request, {"id", "name", "names", "label"})
        filters = queries.object_filters(wanted, names=tuple(wanted.get("names", ())))
        return DockerAnswer(value=[to_json(found) for found in await getattr(client, f"list_{kind}s")(filters)])

    async def inspect(client: Client, request: DockerRequest) -> DockerAnswer:
        return DockerAnswer(value=to_json(await queries.find_named(client, cls, request)))

    async def create(client: Client, request: DockerRequest) -> DockerAnswer:
        spec = from_json(spec_cls, queries.body(request))
        try:
            created = await getattr(client, f"create_{kind}")(spec)
        except api.NameConflict as error:
            raise api.AlreadyExists(f"{kind} {spec.annotations.name} already exists") from error
        return DockerAnswer(201, {"ID": created.id})

    async def update(client: Client, request: DockerRequest) -> DockerAnswer:
        version = queries.version(request, kind)
        spec = from_json(spec_cls, queries.body(request))
        found = await queries.find_named(client, cls, request)
        if isinstance(found, api.Node):
            spec = replace(spec, membership=found.spec.membership)  # Docker's JSON does not have it.
        await getattr(client, f"update_{kind}")(found.id, version, spec)
        return DockerAnswer()

    async def remove(client: Client, request: DockerRequest) -> DockerAnswer:
        await getattr(client, f"remove_{kind}")((await queries.find_named(client, cls, request)).id)
        return DockerAnswer(204)

    return {
        ("GET", path): list_all,
        ("POST", f"{path}/create"): create,
        ("GET", f"{path}/{{id}}"): inspect,
        ("POST", f"{path}/{{id}}/update"): update,
        ("DELETE", f"{path}/{{id}}"): remove,
    }


_NODES = _handlers(api.Node, api.NodeSpec) | {
    ("GET", "/nodes"): _list_nodes,
    ("GET", "/nodes/{id}"): _inspect_node,
    ("DELETE", "/nodes/{id}"): _remove_node,
}
del _NODES["POST", "/nodes/create"]
HANDLERS: HandlerTable = {
    **_NODES,
    **_handlers(api.Secret, api.SecretSpec),
    **_handlers(api.Config, api.ConfigSpec),
}
