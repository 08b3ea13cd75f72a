"""Client of the control server. Its methods take and return values of `swarmlab.api`."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import Any, Concatenate, Self

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from swarmlab import api
from swarmlab.api.proto import ca_pb2, control_pb2, daemon_pb2, health_pb2, lab_pb2, logbroker_pb2, watch_pb2
from swarmlab.api.wire import decode, encode, fill
from swarmlab.edges.grpc.read_methods import is_read
from swarmlab.edges.grpc.rpc_client import RpcClient
from swarmlab.edges.grpc.sockets import DOCKER_SOCKET

_CA = ca_pb2.DESCRIPTOR.services_by_name["CA"]
_CONTROL = control_pb2.DESCRIPTOR.services_by_name["Control"]
_HEALTH = health_pb2.DESCRIPTOR.services_by_name["Health"]
_LAB = lab_pb2.DESCRIPTOR.services_by_name["Lab"]
_LOGS = logbroker_pb2.DESCRIPTOR.services_by_name["Logs"]
_NODE = daemon_pb2.DESCRIPTOR.services_by_name["Node"]
_WATCH = watch_pb2.DESCRIPTOR.services_by_name["Watch"]
_KINDS: dict[str, type[api.StoreObject]] = {word: kind for kind, word in api.KINDS.items()}
#: Seconds between the tries to remove a network that a container is on.
_CONTAINER_PAUSES = (0.5,) * 6
EVERYTHING = api.Filters()
NO_ROTATION = api.KeyRotation()
ALL_LINES = api.LogSubscriptionOptions()


def _of[V: api.Value, **P, R](
    kind: type[V], method: Callable[Concatenate[Client, type[V], P], R]
) -> Callable[Concatenate[Client, P], R]:
    """Return a general method of the client, for one kind of object."""

    def call(client: Client, /, *args: P.args, **named: P.kwargs) -> R:
        return method(client, kind, *args, **named)

    return call


class Client:
    """Calls the services behind a control socket.

    An async context manager: entering it checks that a server responds. Ids are full ids; versions are those of the
    object as it was read (`object.meta.version.index`). Lists are sorted by id.

    Args:
        path: The socket.
        timeout: Seconds until a request without a response fails; streams have no timeout.

    Every method raises the error that the server raised, and:
        StateError: No server responds, or not in time.
        ProposalUnknown: There was no response to a request that changes something. It may have been executed.
    """

    def __init__(self, path: Path, timeout: float = 30.0) -> None:
        self.path = path
        self._rpc = RpcClient(path, timeout)

    @property
    def docker_socket(self) -> Path:
        """The socket of the same process's Docker API."""
        return self.path.absolute().with_name(DOCKER_SOCKET)

    async def __aenter__(self) -> Self:
        self._rpc.open()
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._rpc.close()

    async def _call(self, method: str, **fields: Any) -> Any:
        """Send a request of the Control or Lab service and return the response. Values become messages."""
        service = _CONTROL if method in _CONTROL.methods_by_name else _LAB
        request = GetMessageClass(service.methods_by_name[method].input_type)()
        _fill(request, fields)
        return await self._rpc.unary(service, method, request, changes=not is_read(method))

    async def _get[V: api.Value](self, cls: type[V], method: str, **fields: Any) -> V:
        answer = await self._call(method, **fields)
        return decode(cls, getattr(answer, answer.DESCRIPTOR.fields[0].name))

    async def _list[V: api.Value](self, cls: type[V], method: str, **fields: Any) -> tuple[V, ...]:
        answer = await self._call(method, **fields)
        return tuple(decode(cls, found) for found in getattr(answer, answer.DESCRIPTOR.fields[0].name))

    async def _update[V: api.Value](self, cls: type[V], object_id: str, version: int, **fields: Any) -> V:
        """Change an object of which the caller has read that version."""
        word = cls.__name__.lower()
        return await self._get(
            cls, f"Update{cls.__name__}", **{f"{word}_id": object_id, f"{word}_version": api.Version(version)}, **fields
        )

    async def _get_object[V: api.Value](self, kind: type[V], object_id: str) -> V:
        return await self._get(kind, f"Get{kind.__name__}", **{f"{kind.__name__.lower()}_id": object_id})

    async def _list_objects[V: api.Value](self, kind: type[V], filters: api.Filters = EVERYTHING) -> tuple[V, ...]:
        return await self._list(kind, f"List{kind.__name__}s", filters=filters)

    async def _remove_object[V: api.Value](self, kind: type[V], object_id: str) -> None:
        await self._call(f"Remove{kind.__name__}", **{f"{kind.__name__.lower()}_id": object_id})

    # Objects of all kinds. Secrets come without their data.

    get_node = _of(api.Node, _get_object)
    get_task = _of(api.Task, _get_object)
    get_network = _of(api.Network, _get_object)
    get_cluster = _of(api.Cluster, _get_object)
    get_secret = _of(api.Secret, _get_object)
    get_config = _of(api.Config, _get_object)
    get_volume = _of(api.Volume, _get_object)
    get_extension = _of(api.Extension, _get_object)
    get_resource = _of(api.Resource, _get_object)

    list_services = _of(api.Service, _list_objects)
    list_nodes = _of(api.Node, _list_objects)
    list_tasks = _of(api.Task, _list_objects)
    list_networks = _of(api.Network, _list_objects)
    list_clusters = _of(api.Cluster, _list_objects)
    list_secrets = _of(api.Secret, _list_objects)
    list_configs = _of(api.Config, _list_objects)
    list_volumes = _of(api.Volume, _list_objects)
    list_resources = _of(api.Resource, _list_objects)

    remove_service = _of(api.Service, _remove_object)
    remove_task = _of(api.Task, _remove_object)
    remove_secret = _of(api.Secret, _remove_object)
    remove_config = _of(api.Config, _remove_object)
    remove_extension = _of(api.Extension, _remove_object)
    remove_resource = _of(api.Resource, _remove_object)

    async def remove_network(self, network_id: str) -> None:
        """Remove a network. Retry while it has a container, whose end reaches the managers a moment late."""
        for pause in _CONTAINER_PAUSES:
            try:
                return await self._remove_object(api.Network, network_id)
            except api.SwarmlabError as error:
                if api.HAS_CONTAINER not in str(error):
                    raise
            await asyncio.sleep(pause)
        return await self._remove_object(api.Network, network_id)

    # Services

    async def create_service(self, spec: api.ServiceSpec) -> api.Service:
        return await self._get(api.Service, "CreateService", spec=spec)

    async def get_service(self, service_id: str, *, insert_defaults: bool = False) -> api.Service:
        return await self._get(api.Service, "GetService", service_id=service_id, insert_defaults=insert_defaults)

    async def update_service(
        self, service_id: str, version: int, spec: api.ServiceSpec | None = None, *, rollback: bool = False
    ) -> api.Service:
        """Update the service's spec. `rollback` restores the previous one."""
        return await self._update(api.Service, service_id, version, spec=spec, rollback=int(rollback))

    async def list_service_statuses(self, service_ids: Sequence[str]) -> tuple[api.ServiceStatus, ...]:
        return await self._list(api.ServiceStatus, "ListServiceStatuses", services=service_ids)

    # Nodes

    async def update_node(self, node_id: str, version: int, spec: api.NodeSpec) -> api.Node:
        return await self._update(api.Node, node_id, version, spec=spec)

    async def remove_node(self, node_id: str, *, force: bool = False) -> None:
        await self._call("RemoveNode", node_id=node_id, force=force)

    # Networks and the cluster

    async def create_network(self, spec: api.NetworkSpec) -> api.Network:
        return await self._get(api.Network, "CreateNetwork", spec=spec)

    async def update_cluster(
        self, cluster_id: str, version: int, spec: api.ClusterSpec, rotation: api.KeyRotation = NO_ROTATION
    ) -> api.Cluster:
        return await self._update(api.Cluster, cluster_id, version, spec=spec, rotation=rotation)

    # Secrets and configs

    async def create_secret(self, spec: api.SecretSpec) -> api.Secret:
        return await self._get(api.Secret, "CreateSecret", spec=spec)

    async def update_secret(self, secret_id: str, version: int, spec: api.SecretSpec) -> api.Secret:
        return await self._update(api.Secret, secret_id, version, spec=spec)

    async def create_config(self, spec: api.ConfigSpec) -> api.Config:
        return await self._get(api.Config, "CreateConfig", spec=spec)

    async def update_config(self, config_id: str, version: int, spec: api.ConfigSpec) -> api.Config:
        return await self._update(api.Config, config_id, version, spec=spec)

    # Volumes, extensions, resources

    async def create_volume(self, spec: api.VolumeSpec) -> api.Volume:
        return await self._get(api.Volume, "CreateVolume", spec=spec)

    async def update_volume(self, volume_id: str, version: int, spec: api.VolumeSpec) -> api.Volume:
        return await self._update(api.Volume, volume_id, version, spec=spec)

    async def remove_volume(self, volume_id: str, *, force: bool = False) -> None:
        await self._call("RemoveVolume", volume_id=volume_id, force=force)

    async def create_extension(self, annotations: api.Annotations, description: str = "") -> api.Extension:
        return await self._get(api.Extension, "CreateExtension", annotations=annotations, description=description)

    async def create_resource(
        self, annotations: api.Annotations, kind: str, payload: api.AnyValue | None = None
    ) -> api.Resource:
        return await self._get(api.Resource, "CreateResource", annotations=annotations, kind=kind, payload=payload)

    async def update_resource(
        self,
        resource_id: str,
        version: int,
        annotations: api.Annotations | None = None,
        payload: api.AnyValue | None = None,
    ) -> api.Resource:
        """Update annotations, payload, or both; None keeps the present value."""
        return await self._update(api.Resource, resource_id, version, annotations=annotations, payload=payload)

    # Streams

    async def watch(
        self,
        entries: Iterable[api.WatchEntry] = (),
        *,
        since: int | None = None,
        include_old: bool = False,
    ) -> AsyncGenerator[api.WatchMessage]:
        """Yield each commit with its events that match an entry, after version `since` or from now on.

        Without entries every event matches. The first message is empty and has version 0: the watch includes every
        commit after it.
        """
        request = api.WatchRequest(
            entries=tuple(entries),
            resume_from=api.Version(since) if since is not None else None,
            include_old_object=include_old,
        )
        async with aclosing(self._rpc.stream(_WATCH, "Watch", encode(request))) as messages:
            async for message in messages:
                yield api.WatchMessage(message.version.index, tuple(_event(event) for event in message.events))

    async def subscribe_logs(
        self, selector: api.LogSelector, options: api.LogSubscriptionOptions = ALL_LINES
    ) -> AsyncGenerator[api.LogMessage]:
        """Yield the selected lines. If some are missing, raise `Precondition` at the end with the reasons."""
        request = logbroker_pb2.SubscribeLogsRequest()
        _fill(request, {"selector": selector, "options": options})
        async with aclosing(self._rpc.stream(_LOGS, "SubscribeLogs", request)) as messages:
            async for message in messages:
                for line in message.messages:
                    yield decode(api.LogMessage, line)

    async def events(self, since: int = 0, *, follow: bool = False) -> AsyncGenerator[api.LabEvent]:
        """Yield the cluster's events after that index; with `follow`, new ones too."""
        request = lab_pb2.EventsRequest(since=since, follow=follow)
        async with aclosing(self._rpc.stream(_LAB, "Events", request)) as messages:
            async for message in messages:
                for event in message.events:
                    yield decode(api.LabEvent, event)

    async def usage(self) -> tuple[api.TaskSample, ...]:
        return await self._list(api.TaskSample, "ListUsage")

    async def clocks(self) -> tuple[api.NodeClock, ...]:
        return await self._list(api.NodeClock, "ListClocks")

    async def shadows(self) -> tuple[api.ShadowSummary, ...]:
        return await self._list(api.ShadowSummary, "ListShadows")

    async def set_shadows(self, strategies: Sequence[str]) -> tuple[api.ShadowSummary, ...]:
        return await self._list(api.ShadowSummary, "SetShadows", strategies=strategies)

    async def record(self, *, environment: bool = False) -> AsyncGenerator[bytes]:
        """Yield the frames of a recording from now on; with `environment`, with the environment of containers.

        Raises `NotLeader` when another manager becomes leader. A new call records from that one.
        """
        request = lab_pb2.RecordRequest(environment=environment)
        async with aclosing(self._rpc.stream(_LAB, "Record", request)) as messages:
            async for message in messages:
                yield message.frames

    # Lab

    async def serves(self, part: str = "ControlAPI") -> bool:
        """Return whether that service of the server is ready. Raises `NotFound` if the server does not have it."""
        answer = await self._rpc.unary(_HEALTH, "Check", health_pb2.HealthCheckRequest(service=part), changes=False)
        return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)

    async def explain(self, task: str) -> api.Explanation:
        """Explain the placement of the task with that id, or unique beginning of an id."""
        return await self._get(api.Explanation, "Explain", task=task)

    async def explain_service(self, service: str) -> api.ServiceExplanation:
        return await self._get(api.ServiceExplanation, "ExplainService", service=service)

    async def violations(self) -> tuple[api.Violation, ...]:
        return await self._list(api.Violation, "ListViolations")

    async def forecast(self, change: api.WhatIf) -> tuple[api.Forecast, ...]:
        return await self._list(api.Forecast, "Forecast", change=change)

    async def status(self) -> api.LabStatus:
        return await self._get(api.LabStatus, "Status")

    async def strategies(self) -> tuple[api.StrategyInfo, ...]:
        return await self._list(api.StrategyInfo, "ListStrategies")

    async def chosen_strategies(self, service: str = "") -> tuple[api.ChosenStrategy, ...]:
        """Return the strategies in use, or the one of the service with that id."""
        return await self._list(api.ChosenStrategy, "ShowStrategy", service_id=service)

    async def choose_strategy(self, choice: str, *, pool: str = "", by: str = "") -> tuple[api.ChosenStrategy, ...]:
        """Select "NAME KEY=VALUE ..." for the cluster or a pool; "" resets it. Return the strategies in use."""
        return await self._list(api.ChosenStrategy, "SetStrategy", choice=choice, pool=pool, by=by)

    async def plugins(self) -> tuple[api.PluginInfo, ...]:
        return await self._list(api.PluginInfo, "ListPlugins")

    async def disable_plugin(self, name: str, *, by: str = "") -> None:
        """Stop calling a plugin, in the whole cluster."""
        await self._call("DisablePlugin", name=name, by=by)

    async def enable_plugin(self, name: str) -> None:
        """Call a disabled plugin again."""
        await self._call("EnablePlugin", name=name)

    async def reload_plugin(self, name: str = "", *, by: str = "") -> tuple[str, ...]:
        """Reload one plugin from its files, or all."""
        return tuple((await self._call("ReloadPlugin", name=name, by=by)).names)

    async def rebalance_plan(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        return await self._get(api.RebalancePlan, "PlanRebalance", order=order)

    async def rebalance_apply(self, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Start a plan. Return it with its number."""
        return await self._get(api.RebalancePlan, "ApplyRebalance", order=order)

    async def rebalance_status(self) -> api.RebalanceStatus:
        return await self._get(api.RebalanceStatus, "GetRebalanceStatus")

    async def rebalance_pause(self, reason: str = "") -> None:
        """Pause the rebalancer: it starts no further move."""
        await self._call("PauseRebalance", reason=reason)

    async def rebalance_resume(self) -> None:
        """End a pause or a halt."""
        await self._call("ResumeRebalance")

    async def hold_pause(self, holder: str, reason: str = "") -> None:
        """Pause the rebalancer for this holder."""
        await self._call("HoldPause", holder=holder, reason=reason)

    async def release_pause(self, holder: str) -> None:
        """End only the pause of this holder."""
        await self._call("ReleasePause", holder=holder)

    async def rebalance_configure(self, settings: Mapping[str, str]) -> None:
        await self._call("ConfigureRebalance", settings=settings)

    async def service_warnings(self, spec: api.ServiceSpec) -> tuple[str, ...]:
        """Return warnings about a valid spec, such as a constraint that no node satisfies."""
        return tuple((await self._call("CheckService", spec=spec, docker_socket=str(self.docker_socket))).warnings)

    async def stop_worker(self, name: str) -> api.WorkerInfo:
        return await self._get(api.WorkerInfo, "StopWorker", name=name)

    async def start_worker(self, name: str) -> api.WorkerInfo:
        return await self._get(api.WorkerInfo, "StartWorker", name=name)

    # The node process

    async def swarm_init(self, request: api.SwarmInitRequest) -> api.SwarmInitResponse:
        answer = await self._rpc.unary(_NODE, "Init", encode(request), changes=True)
        return decode(api.SwarmInitResponse, answer)

    async def swarm_join(self, request: api.SwarmJoinRequest) -> api.SwarmJoinResponse:
        answer = await self._rpc.unary(_NODE, "Join", encode(request), changes=True)
        return decode(api.SwarmJoinResponse, answer)

    async def swarm_leave(self, *, force: bool = False) -> None:
        await self._rpc.unary(_NODE, "Leave", daemon_pb2.SwarmLeaveRequest(force=force), changes=True)

    async def swarm_unlock(self, key: str) -> None:
        await self._rpc.unary(_NODE, "Unlock", daemon_pb2.SwarmUnlockRequest(key=key), changes=True)

    async def node_process(self) -> api.DaemonStatus:
        """Return the status of the node process. Raises `Unsupported` if the server is not one."""
        answer = await self._rpc.unary(_NODE, "Status", daemon_pb2.DaemonStatusRequest(), changes=False)
        return decode(api.DaemonStatus, answer.status)

    async def list_overlays(self) -> tuple[api.Network, ...]:
        """Return the overlays that the node has received, also as a worker."""
        answer = await self._rpc.unary(_NODE, "ListOverlays", daemon_pb2.ListOverlaysRequest(), changes=False)
        return decode(api.ListOverlaysResponse, answer).networks

    async def attach_container(self, network_id: api.NetworkId, address: str = "") -> str:
        """Return an address on an overlay for a container of the node's Engine: `address`, or any free one."""
        request = daemon_pb2.AttachContainerRequest(network_id=network_id, address=address)
        return str((await self._rpc.unary(_NODE, "AttachContainer", request, changes=True)).address)

    async def get_unlock_key(self) -> bytes:
        """Return the key that unlocks managers; empty without autolock."""
        answer = await self._rpc.unary(_CA, "GetUnlockKey", ca_pb2.GetUnlockKeyRequest(), changes=False)
        return bytes(answer.unlock_key)


def _fill(request: Message, fields: dict[str, Any]) -> None:
    for name, value in fields.items():
        match value:
            case None:
                continue
            case api.Filters():
                # Each kind of object has some of the filters, as fields with the same names.
                message = getattr(request, name)
                _fill(message, {wire.name: getattr(value, wire.name) for wire in message.DESCRIPTOR.fields})
            case api.Value():
                fill(getattr(request, name), value)
            case str() | int():
                setattr(request, name, value)
            case Mapping():
                getattr(request, name).update(value)
            case _:
                getattr(request, name).extend(value)


def _event(event: Any) -> api.WatchEvent:
    obj = _object(event.object)
    assert obj is not None, "the server sent an event without its object"
    old = _object(event.old_object) if event.HasField("old_object") else None
    return api.WatchEvent(action=api.WatchActionKind(event.action), object=obj, old_object=old)


def _object(message: Any) -> api.StoreObject | None:
    word = message.WhichOneof("Object")
    return decode(_KINDS[word], getattr(message, word)) if word is not None else None
