"""The control service: tables that map each request to a function of the control API."""

import random
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from google.protobuf.descriptor import FieldDescriptor

from swarmlab import api
from swarmlab.api.proto.control_pb2 import DESCRIPTOR
from swarmlab.api.wire import decode
from swarmlab.control_plane.manager import controlapi
from swarmlab.edges.grpc.control_plane import ControlPlane
from swarmlab.edges.grpc.handlers import Answer, Methods
from swarmlab.framework.process.system_calls import has_epoll
from swarmlab.framework.store import Snapshot

SERVICE = DESCRIPTOR.services_by_name["Control"]
#: {name in the protocol: enum}, for filters.
ENUMS: Mapping[str, type[api.OpenEnum]] = {
    "Membership": api.Membership,
    "NodeRole": api.NodeRole,
    "TaskState": api.TaskState,
}


#: A method that reads from the view. Requests are messages of generated classes, which have no static types.
ReadMethod = Callable[[Snapshot, Any], Answer]


class WriteContext(NamedTuple):
    """The inputs of a change."""

    view: Snapshot
    request: Any
    ids: random.Random
    now: api.Instant


class WriteMethod(NamedTuple):
    """A method that changes the cluster."""

    change: Callable[[WriteContext], tuple[api.Changes, Any]]
    #: Returns the object of that id after the commit. None: the response is empty.
    read: Callable[[Snapshot, Any], api.Value] | None = None


def _create[V: api.Value](
    change: Callable[..., tuple[api.Changes, V]], spec_class: type[api.Value], read: Any
) -> WriteMethod:
    """Return the method that creates an object from its spec."""
    return WriteMethod(lambda c: change(c.view, spec(spec_class, c.request), c.ids), read)


def _update[V: api.Value](
    word: str, change: Callable[..., tuple[api.Changes, V]], spec_class: type[api.Value], read: Any
) -> WriteMethod:
    """Return the method that replaces the spec of an object."""

    def update(c: WriteContext) -> tuple[api.Changes, V]:
        return change(c.view, getattr(c.request, f"{word}_id"), version(c.request, word), spec(spec_class, c.request))

    return WriteMethod(update, read)


def _stored(kind: type[api.StoreObject]) -> Callable[[Snapshot, Any], api.Value]:
    """Return the function that reads an object of this kind by its id."""
    return lambda view, object_id: controlapi.get_object(view, kind, object_id)


READS: Mapping[str, ReadMethod] = {
    "GetTask": lambda view, r: controlapi.get_object(view, api.Task, r.task_id),
    "ListTasks": lambda view, r: controlapi.list_tasks(view, filters_of(r)),
    "GetService": lambda view, r: controlapi.get_service(view, r.service_id, r.insert_defaults),
    "ListServices": lambda view, r: controlapi.list_services(view, filters_of(r)),
    "ListServiceStatuses": lambda view, r: controlapi.list_service_statuses(view, tuple(r.services)),
    "GetNetwork": lambda view, r: controlapi.get_network(view, network_id(view, r)),
    "ListNetworks": lambda view, r: controlapi.list_networks(view, filters_of(r)),
    "GetCluster": lambda view, r: controlapi.get_cluster(view, r.cluster_id),
    "ListClusters": lambda view, r: controlapi.list_clusters(view, filters_of(r)),
    "GetSecret": lambda view, r: controlapi.get_secret(view, r.secret_id),
    "ListSecrets": lambda view, r: controlapi.list_secrets(view, filters_of(r)),
    "GetConfig": lambda view, r: controlapi.get_object(view, api.Config, r.config_id),
    "ListConfigs": lambda view, r: controlapi.list_configs(view, filters_of(r)),
    "GetExtension": lambda view, r: controlapi.get_object(view, api.Extension, r.extension_id),
    "GetResource": lambda view, r: controlapi.get_object(view, api.Resource, r.resource_id),
    "ListResources": lambda view, r: controlapi.list_resources(view, filters_of(r)),
    "GetVolume": lambda view, r: controlapi.get_object(view, api.Volume, r.volume_id),
    "ListVolumes": lambda view, r: controlapi.list_volumes(view, filters_of(r)),
}

WRITES: Mapping[str, WriteMethod] = {
    "RemoveTask": WriteMethod(lambda c: controlapi.remove_task(c.view, c.request.task_id)),
    "CreateService": WriteMethod(
        lambda c: controlapi.create_service(c.view, _service_spec(c.request), c.ids, c.now),
        controlapi.get_service,
    ),
    "UpdateService": WriteMethod(
        lambda c: controlapi.update_service(
            c.view,
            c.request.service_id,
            version(c.request, "service"),
            _service_spec(c.request, c.view.service(c.request.service_id)) if c.request.HasField("spec") else None,
            api.Rollback(c.request.rollback),
            c.now,
        ),
        controlapi.get_service,
    ),
    "RemoveService": WriteMethod(lambda c: controlapi.remove_service(c.view, c.request.service_id)),
    "CreateNetwork": _create(controlapi.create_network, api.NetworkSpec, _stored(api.Network)),
    "RemoveNetwork": WriteMethod(lambda c: controlapi.remove_network(c.view, network_id(c.view, c.request))),
    "UpdateCluster": WriteMethod(
        lambda c: controlapi.update_cluster(
            c.view,
            c.request.cluster_id,
            version(c.request, "cluster"),
            spec(api.ClusterSpec, c.request),
            decode(api.KeyRotation, c.request.rotation),
            c.ids,
            c.now,
        ),
        controlapi.get_cluster,
    ),
    "CreateSecret": _create(controlapi.create_secret, api.SecretSpec, controlapi.get_secret),
    "UpdateSecret": _update("secret", controlapi.update_secret, api.SecretSpec, controlapi.get_secret),
    "RemoveSecret": WriteMethod(lambda c: controlapi.remove_secret(c.view, c.request.secret_id)),
    "CreateConfig": _create(controlapi.create_config, api.ConfigSpec, _stored(api.Config)),
    "UpdateConfig": _update("config", controlapi.update_config, api.ConfigSpec, _stored(api.Config)),
    "RemoveConfig": WriteMethod(lambda c: controlapi.remove_config(c.view, c.request.config_id)),
    "CreateVolume": _create(controlapi.create_volume, api.VolumeSpec, _stored(api.Volume)),
    "UpdateVolume": _update("volume", controlapi.update_volume, api.VolumeSpec, _stored(api.Volume)),
    "RemoveVolume": WriteMethod(lambda c: controlapi.remove_volume(c.view, c.request.volume_id, c.request.force)),
    "CreateExtension": WriteMethod(
        lambda c: controlapi.create_extension(
            c.view, decode(api.Annotations, c.request.annotations), c.request.description, c.ids
        ),
        _stored(api.Extension),
    ),
    "RemoveExtension": WriteMethod(lambda c: controlapi.remove_extension(c.view, c.request.extension_id)),
    "CreateResource": WriteMethod(
        lambda c: controlapi.create_resource(
            c.view, decode(api.Annotations, c.request.annotations), c.request.kind, payload(c.request), c.ids
        ),
        _stored(api.Resource),
    ),
    "UpdateResource": WriteMethod(
        lambda c: controlapi.update_resource(
            c.view,
            c.request.resource_id,
            version(c.request, "resource"),
            decode(api.Annotations, c.request.annotations) if c.request.HasField("annotations") else None,
            payload(c.request),
        ),
        _stored(api.Resource),
    ),
    "RemoveResource": WriteMethod(lambda c: controlapi.remove_resource(c.view, c.request.resource_id)),
}


def methods(control: ControlPlane) -> Methods:
    """Return the methods of the service. Nodes are returned with their Raft status."""
    managers = control.managers
    reads: Mapping[str, ReadMethod] = {
        **READS,
        "GetNode": lambda view, r: controlapi.get_node(view, r.node_id, managers()),
        "ListNodes": lambda view, r: controlapi.list_nodes(view, filters_of(r), managers()),
    }
    writes = {
        **WRITES,
        "UpdateNode": _update(
            "node",
            lambda view, node_id, seen, new: controlapi.update_node(view, node_id, seen, new, managers()),
            api.NodeSpec,
            lambda view, node_id: controlapi.get_node(view, node_id, managers()),
        ),
        "RemoveNode": WriteMethod(
            lambda c: controlapi.remove_node(c.view, c.request.node_id, c.request.force, c.now, managers())
        ),
    }

    def read_method(read: ReadMethod) -> Callable[[Any], Answer]:
        return lambda request: read(control.view, request)

    def write_method(write: WriteMethod) -> Callable[[Any], Any]:
        async def answer(request: Any) -> Answer:
            changed = await control.mutate(lambda view, ids, now: write.change(WriteContext(view, request, ids, now)))
            return _read_committed(control.view, write.read, changed) if write.read is not None else None

        return answer

    return {name: read_method(read) for name, read in reads.items()} | {
        name: write_method(write) for name, write in writes.items()
    }


def _read_committed(view: Snapshot, read: Callable[[Snapshot, Any], api.Value], changed: Any) -> api.Value:
    """Return the committed object, or the requested one if it has been removed since."""
    try:
        return read(view, changed.id)
    except api.NotFound:
        assert isinstance(changed, api.Value)
        return changed


def spec[V: api.Value](cls: type[V], request: Any) -> V:
    """Return the spec of a request.

    Raises:
        InvalidSpec: The request has none.
    """
    if not request.HasField("spec"):
        raise api.InvalidSpec(f"spec: none, wanted: a {cls.__name__}")
    return decode(cls, request.spec)


def _service_spec(request: Any, stored: api.Service | None = None) -> api.ServiceSpec:
    """Return the spec of a service. Raises `Unsupported` if it has a new port that this system cannot open."""
    wanted = spec(api.ServiceSpec, request)
    present = stored.spec.endpoint.ports if stored is not None and stored.spec.endpoint is not None else ()
    for port in wanted.endpoint.ports if wanted.endpoint is not None and not has_epoll() else ():
        if port.publish_mode == api.PublishMode.INGRESS and port not in present:
            raise api.Unsupported(
                f"service {wanted.annotations.name}: {api.port_reason('no-relay')}, so publish port "
                f"{port.target_port} with mode=host or not at all"
            )
    return wanted


def version(request: Any, word: str) -> int:
    """Return the version of the object that the caller has read. `word` is the kind of object in field names.

    Raises:
        InvalidSpec: The request has none.
    """
    if not request.HasField(f"{word}_version"):
        raise api.InvalidSpec(f"{word} version: none, wanted: the version of the object as it was read")
    index: int = getattr(request, f"{word}_version").index
    return index


def payload(request: Any) -> api.AnyValue | None:
    """Return the payload of a resource, or None."""
    return decode(api.AnyValue, request.payload) if request.HasField("payload") else None


def network_id(view: Snapshot, request: Any) -> api.NetworkId:
    """Return the id of the requested network, which may be given by its full name."""
    if request.network_id or not request.name:
        return api.NetworkId(request.network_id)
    network = view.by_name(api.Network, request.name)
    if network is None:
        raise api.NotFound(f"network {request.name} not found")
    return network.id


def filters_of(request: Any) -> api.Filters:
    """Return the filters of a request. Each kind of object has some of the fields, with the same names."""
    filters = request.filters
    return api.Filters(**{wire.name: _filter(wire, getattr(filters, wire.name)) for wire in filters.DESCRIPTOR.fields})


def _filter(wire: FieldDescriptor, value: Any) -> Any:
    if not wire.is_repeated:
        return value
    if wire.enum_type is not None:
        return tuple(ENUMS[wire.enum_type.name](number) for number in value)
    return dict(sorted(value.items())) if wire.message_type is not None else tuple(value)
