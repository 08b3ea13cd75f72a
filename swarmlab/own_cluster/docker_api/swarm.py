"""Requests for the swarm itself: inspect, update, and those that the node's process executes: init, join, leave ..."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import CLUSTER, CLUSTER_NAME
from swarmlab.api.tokens import unlock_key_text
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.network_address import split_address
from swarmlab.formats.docker_json import cluster_to_json, from_json, to_json
from swarmlab.own_cluster.docker_api import queries
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.errors import with_docker_commands
from swarmlab.own_cluster.docker_api.queries import body, is_set
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable

#: What the docker command sends if its user gives no address. The node's process has its own default.
DEFAULT_LISTEN = "0.0.0.0:2377"
#: Stands for the join tokens of a cluster that has none.
_ONE_PROCESS = "(none: this cluster runs in one process; 'swarmlab daemon' starts one that other nodes can join)"


class UnlockRequest(api.Value, frozen=True):
    """The body of an unlock request."""

    unlock_key: str = ""


async def inspect_swarm(client: Client, _: DockerRequest) -> DockerAnswer:
    """Return the swarm with its join tokens.

    `docker swarm join-token` prints them without a check. So if there are none, it prints why.
    """
    cluster = await _cluster(client)
    tokens = cluster.root_ca.join_tokens
    if not tokens.worker:
        tokens = api.JoinTokens(_ONE_PROCESS, _ONE_PROCESS)
    return DockerAnswer(value=cluster_to_json(cluster) | {"JoinTokens": to_json(tokens)})


async def update_swarm(client: Client, request: DockerRequest) -> DockerAnswer:
    """Replace the settings of the swarm, and rotate its tokens. Missing settings get their defaults."""
    version = queries.version(request, "swarm")
    rotation = api.KeyRotation(
        worker_join_token=queries.boolean(request, "rotateWorkerToken"),
        manager_join_token=queries.boolean(request, "rotateManagerToken"),
        manager_unlock_key=queries.boolean(request, "rotateManagerUnlockKey"),
    )
    cluster = await _cluster(client)
    spec = parse_cluster_spec(body(request), cluster.spec)
    await client.update_cluster(cluster.id, version, spec, rotation)
    return DockerAnswer()


def parse_cluster_spec(data: Any, present: api.ClusterSpec = CLUSTER) -> api.ClusterSpec:
    """Return the settings in Docker's JSON.

    Labels stay if the request does not mention them: swarmlab keeps settings there, and some clients send only the
    settings that they change.
    """
    spec = from_json(api.ClusterSpec, data)
    mentions_labels = any(key.lower() == "labels" and value is not None for key, value in data.items())
    labels = spec.annotations.labels if mentions_labels else present.annotations.labels
    annotations = api.Annotations(spec.annotations.name or CLUSTER_NAME, labels)
    return replace(spec, annotations=annotations, acceptance_policy=present.acceptance_policy)


async def _cluster(client: Client) -> api.Cluster:
    (cluster,) = await client.list_clusters()
    return cluster


async def init(client: Client, request: DockerRequest) -> DockerAnswer:
    """Create a swarm, or recover this one. Return the id of the node."""
    unknown: dict[str, Any] = {}
    wanted = from_json(api.SwarmInitRequest, body(request), unknown=unknown)
    left = _check_data_address(unknown, wanted.advertise_addr)
    if wanted.data_path_port and wanted.data_path_port not in api.DATA_PATH_PORTS:
        raise DockerError(400, f"DataPathPort: {wanted.data_path_port}, wanted: a port from 1024 to 49151")
    if left.get("autolockmanagers"):
        wanted = replace(wanted, spec=replace(wanted.spec, encryption_config=api.EncryptionConfig(True)))
    with _node_errors():
        answer = await client.swarm_init(replace(wanted, listen_addr=_listen_address(wanted.listen_addr)))
    return DockerAnswer(value=answer.node_id)


async def join(client: Client, request: DockerRequest) -> DockerAnswer:
    """Join a swarm."""
    unknown: dict[str, Any] = {}
    wanted = from_json(api.SwarmJoinRequest, body(request), unknown=unknown)
    _check_data_address(unknown, wanted.advertise_addr)
    with _node_errors():
        await client.swarm_join(replace(wanted, listen_addr=_listen_address(wanted.listen_addr)))
    return DockerAnswer()


async def leave(client: Client, request: DockerRequest) -> DockerAnswer:
    """Leave the swarm."""
    with _node_errors():
        await client.swarm_leave(force=is_set(request, "force"))
    return DockerAnswer()


async def get_unlock_key(client: Client, _: DockerRequest) -> DockerAnswer:
    """Return the key that unlocks managers; empty without autolock."""
    key = await client.get_unlock_key()
    return DockerAnswer(value={"UnlockKey": unlock_key_text(key) if key else ""})


async def unlock(client: Client, request: DockerRequest) -> DockerAnswer:
    """Unlock this manager."""
    key = from_json(UnlockRequest, body(request)).unlock_key
    try:
        await client.swarm_unlock(key)
    except api.Precondition as error:
        raise DockerError(409, str(error)) from error
    except api.InvalidSpec as error:
        if str(error).startswith("invalid key"):
            raise DockerError(401, f"swarm could not be unlocked: {error}") from error
        raise DockerError(400, f"invalid key string: {error}") from error
    return DockerAnswer()


def _listen_address(text: str) -> str:
    return "" if text == DEFAULT_LISTEN else text


def _check_data_address(unknown: Mapping[str, Any], advertised: str) -> dict[str, Any]:
    """Return {key in lower case: value} of the fields that the codec does not know.

    Raises:
        DockerError: Data of networks is to have an address of its own, which nothing uses.
    """
    left = {key.lower(): value for key, value in unknown.items()}
    address = left.get("datapathaddr")
    if address and address not in (advertised, split_address(advertised)[0]):
        raise DockerError(400, f"DataPathAddr: {address!r}, wanted: the advertised address, {advertised!r}, or none")
    return left


@contextmanager
def _node_errors() -> Iterator[None]:
    """Raise a `Precondition` of the node's process with the status, the commands and the full stops of an Engine."""
    try:
        yield
    except api.Precondition as error:
        text = with_docker_commands(str(error))
        # The docker command shows the status in another place.
        raise DockerError(503, text.replace('"docker swarm status"', 'the "docker info" command')) from error


HANDLERS: HandlerTable = {
    ("GET", "/swarm"): inspect_swarm,
    ("POST", "/swarm/update"): update_swarm,
    ("POST", "/swarm/init"): init,
    ("POST", "/swarm/join"): join,
    ("POST", "/swarm/leave"): leave,
    ("GET", "/swarm/unlockkey"): get_unlock_key,
    ("POST", "/swarm/unlock"): unlock,
}
