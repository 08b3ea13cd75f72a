"""Reads the state of a Docker Swarm from one of its managers, and writes the specs of services there."""

from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from typing import Any
from urllib.parse import quote

import msgspec

from swarmlab import api
from swarmlab.attached.swarm.mirror import PATHS
from swarmlab.attached.swarm.mover_messages import ServiceRead, ServiceWritten
from swarmlab.attached.swarm.node_marks import (
    MarkNode,
    NodeMarked,
    NodeUnmarked,
    UnmarkNode,
    find_mark,
    to_marked_node,
    to_owner_node,
)
from swarmlab.attached.swarm.spec_edits import Json
from swarmlab.edges.docker import Engine, EngineAbsentError, EngineApiError, check_engine
from swarmlab.formats.docker_json.versions import format_version, parse_version

#: Beginning of the error of a write after another one.
OVERTAKEN = "update out of sequence"
#: Version of Docker's API.
_MIN_VERSION = (1, 30)
_FORBIDDEN, _NOT_FOUND, _NO_MANAGER = 403, 404, 503
_WRITES = "; a proxy has to allow POST /nodes/ID/update and /services/ID/update"
#: What a proxy before Docker's socket may withhold.
_OPTIONAL = (api.Network, api.Cluster)
#: {type of Docker's events: kind of the objects}
_EVENTS: Mapping[str, type[api.StoreObject]] = {"node": api.Node, "service": api.Service, "network": api.Network}

Lists = dict[type[api.StoreObject], bytes]


class SwarmConnection:
    """The Docker API of a manager. Errors are `ExecutorError`s."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine

    async def close(self) -> None:
        await self.engine.close()

    async def read(self, kinds: Iterable[type[api.StoreObject]]) -> Lists:
        """Return the lists of these kinds."""
        lists = {}
        for kind in kinds:
            try:
                data = await self.engine.request("GET", PATHS[kind])
            except EngineApiError as error:
                if kind not in _OPTIONAL or error.status != _FORBIDDEN:
                    raise
                continue
            lists[kind] = b"[" + data + b"]" if kind is api.Cluster else data
        return lists

    async def read_service(self, service: api.ServiceId) -> tuple[ServiceRead, Lists]:
        """Return the present JSON of a service and its tasks, parsed and as lists."""
        chosen = {"filters": msgspec.json.encode({"service": [service]}).decode()}
        try:
            data = await self.engine.request("GET", _path_of(service))
            tasks = await self.engine.request("GET", PATHS[api.Task], chosen)
        except api.ExecutorError as error:
            if isinstance(error, EngineApiError) and error.status == _NOT_FOUND:
                return ServiceRead(service, None, ()), {api.Service: b"[]", api.Task: b"[]"}
            return ServiceRead(service, None, (), str(error)), {}
        read = ServiceRead(service, msgspec.json.decode(data), tuple(msgspec.json.decode(tasks)))
        return read, {api.Service: b"[" + data + b"]", api.Task: tasks}

    async def read_node(self, node: api.NodeId) -> Lists:
        """Return the lists of all nodes and services, and that of the node's tasks."""
        chosen = {"filters": msgspec.json.encode({"node": [node]}).decode()}
        # Services come last: a task may be new, or be stopped, because its service has changed.
        tasks = await self.engine.request("GET", PATHS[api.Task], chosen)
        return {api.Task: tasks, **await self.read((api.Node, api.Service))}

    async def write_service(
        self, service: api.ServiceId, version: int, spec: Mapping[str, Any], *, rolls_back: bool = False
    ) -> ServiceWritten:
        """Write a spec, if the service still has the version that was read."""
        path, body = f"{_path_of(service)}/update", msgspec.json.encode(spec)
        query = {"version": str(version)} | ({"rollback": "previous"} if rolls_back else {})
        try:
            await self.engine.request("POST", path, query, body)
        except EngineApiError as error:
            if error.status == _FORBIDDEN:
                return ServiceWritten(service, f"{error}{_WRITES}")
            return ServiceWritten(service, str(error), overtaken=OVERTAKEN in str(error))
        except api.ExecutorError as error:
            return ServiceWritten(service, str(error))
        return ServiceWritten(service)

    async def mark_node(self, effect: MarkNode) -> NodeMarked:
        """Mark the source of a move."""
        spec, error = await self._edit_node(effect.node, lambda old: to_marked_node(old, effect.token))
        return NodeMarked(effect.node, find_mark(spec or {}), error)

    async def unmark_node(self, effect: UnmarkNode) -> NodeUnmarked:
        """Remove the mark of a node. One that is gone has none."""
        _, error = await self._edit_node(effect.node, lambda old: to_owner_node(old, effect.token))
        return NodeUnmarked(effect.node, error)

    async def _edit_node(self, node: api.NodeId, edit: Callable[[Json], Json | None]) -> tuple[Json | None, str]:
        """Write the spec that `edit` returns, if it returns one. Return that spec, or the error."""
        path = f"{PATHS[api.Node]}/{quote(node, safe='')}"
        while True:
            try:
                found = await self.engine.get_json(path)
                spec = edit(found["Spec"])
                if spec is not None:
                    version = {"version": str(found["Version"]["Index"])}
                    await self.engine.request("POST", f"{path}/update", version, msgspec.json.encode(spec))
            except EngineApiError as error:
                if OVERTAKEN in str(error):
                    continue
                remedy = _WRITES if error.status == _FORBIDDEN else ""
                return None, "" if error.status == _NOT_FOUND else f"{error}{remedy}"
            except api.ExecutorError as error:
                return None, str(error)
            return spec, ""

    async def events(self) -> AsyncGenerator[type[api.StoreObject]]:
        """Yield the kind of each object that changes. Docker has no events for tasks."""
        async with self.engine.follow_events({"scope": ["swarm"], "type": list(_EVENTS)}) as events:
            async for event in events:
                if event.get("Type") in _EVENTS:
                    yield _EVENTS[event["Type"]]


def _path_of(service: api.ServiceId) -> str:
    return f"{PATHS[api.Service]}/{quote(service, safe='')}"


async def connect_swarm(address: str = "") -> SwarmConnection:
    """Return a connection to the manager at `address`; empty: the Engine that the 'docker' command uses.

    Raises:
        ExecutorError: There is no Engine, or it does not let this user in.
        Precondition: It is no manager of a swarm.
    """
    try:
        connection = SwarmConnection(Engine(await check_engine(address or None), has_own_version=True))
    except EngineAbsentError as error:
        raise api.ExecutorError(f"{error}; start Docker, or name a manager with DOCKER_HOST") from error
    try:
        await _check_manager(connection)
    except BaseException:
        await connection.close()
        raise
    return connection


async def _check_manager(connection: SwarmConnection) -> None:
    engine = connection.engine
    version = parse_version((await engine.version())["ApiVersion"])
    if version < _MIN_VERSION:
        found, wanted = format_version(version), format_version(_MIN_VERSION)
        raise api.Precondition(
            f"the Docker Engine at {engine.url} has version {found} of the API, wanted: {wanted} or newer; older ones "
            "omit settings of services, so each move would restart all tasks"
        )
    try:
        await connection.read([api.Node])
    except EngineApiError as error:
        if error.status == _NO_MANAGER:
            raise api.Precondition(
                f"the Docker Engine at {engine.url} manages no swarm; run the command on a manager, or name one with "
                "DOCKER_HOST"
            ) from error
        if error.status == _FORBIDDEN:
            raise api.Forbidden(
                f"{engine.url} does not show the nodes of the swarm: {error}; a proxy has to allow GET /nodes, "
                "/services and /tasks"
            ) from error
        raise
