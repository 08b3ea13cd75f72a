"""What-if changes: applied to a simulation by the code that makes them on the store."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.enums import Rollback
from swarmlab.api.specs import Mode
from swarmlab.control_plane.manager.controlapi import create_network, create_service, update_node, update_service
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.framework.store import Snapshot

#: Most nodes that may be added.
MAX_NODES = 10_000
#: Address of added nodes that carry overlays, which need one for their tunnels. No real node has it: RFC 5737.
NEW_ADDRESS = "192.0.2.1"


def apply_what_if(what: api.WhatIf, cluster: VirtualCluster) -> None:
    """Apply the change to the cluster.

    Raises:
        NotFound: A node or a service does not exist.
        InvalidSpec: The change is not valid.
    """
    for name in what.secrets:
        secret = api.Secret(id=api.SecretId(f"new:{name}"), spec=api.SecretSpec(annotations=api.Annotations(name)))
        cluster.commit(api.Changes.atomic(api.Create(secret)))
    for name in what.configs:
        config = api.Config(id=api.ConfigId(f"new:{name}"), spec=api.ConfigSpec(annotations=api.Annotations(name)))
        cluster.commit(api.Changes.atomic(api.Create(config)))
    for wanted in what.networks:
        _, network = create_network(cluster.view, wanted, cluster.ids)
        network = replace(network, id=api.NetworkId(f"new:{wanted.annotations.name}"))
        cluster.commit(api.Changes.atomic(api.Create(network)))
    for node_id in what.drained:
        _drain(node_id, cluster)
    for node_id in what.failed:
        _fail(node_id, cluster)
    for template in what.added:
        _add_nodes(template, cluster)
    for spec in what.specs:
        _deploy(spec, cluster)
    for word, replicas in sorted(what.replicas.items()):
        _scale(api.ServiceId(word), replicas, cluster)


def describe_what_if(what: api.WhatIf, view: Snapshot) -> str:
    """Return the change as a user would type it."""
    parts = [f"deploy {spec.annotations.name}" for spec in what.specs]
    parts += [
        f"scale {_service_name(api.ServiceId(word), view)}={count}" for word, count in sorted(what.replicas.items())
    ]
    parts += [f"drain {_hostnames(what.drained, view)}"] if what.drained else []
    parts += [api.LOSE + _hostnames(what.failed, view)] if what.failed else []
    parts += [f"add {template.count} node{'' if template.count == 1 else 's'}" for template in what.added]
    parts += [f"strategy {what.strategy}"] if what.strategy else []
    return "; ".join(parts) or "nothing"


def _hostnames(nodes: Iterable[api.NodeId], view: Snapshot) -> str:
    return ", ".join(
        (api.node_name(node) if (node := view.node(node_id)) is not None else "") or node_id for node_id in nodes
    )


def _service_name(service_id: api.ServiceId, view: Snapshot) -> str:
    service = view.service(service_id)
    return service.spec.annotations.name if service is not None else service_id


def _node(node_id: api.NodeId, cluster: VirtualCluster) -> api.Node:
    node = cluster.view.node(node_id)
    if node is None:
        raise api.NotFound(f"node {node_id} not found")
    return node


def _drain(node_id: api.NodeId, cluster: VirtualCluster) -> None:
    node = _node(node_id, cluster)
    spec = replace(node.spec, availability=api.Availability.DRAIN)
    cluster.commit(update_node(cluster.view, node_id, node.meta.version.index, spec)[0])


def _fail(node_id: api.NodeId, cluster: VirtualCluster) -> None:
    """Set the node to DOWN, as the dispatcher does after missing heartbeats."""
    node = _node(node_id, cluster)
    status = replace(node.status, state=api.NodeState.DOWN, message="heartbeat failure")
    cluster.commit(api.Changes.atomic(api.Update(replace(node, status=status))))


def _deploy(spec: api.ServiceSpec, cluster: VirtualCluster) -> None:
    present = cluster.view.by_name(api.Service, spec.annotations.name)
    if present is None:
        cluster.commit(create_service(cluster.view, spec, cluster.ids, cluster.events.now)[0])
    elif present.spec != spec:
        version = present.meta.version.index
        cluster.commit(update_service(cluster.view, present.id, version, spec, Rollback.NONE, cluster.events.now)[0])


def _scale(service_id: api.ServiceId, replicas: int, cluster: VirtualCluster) -> None:
    service = cluster.view.service(service_id)
    if service is None:
        raise api.NotFound(f"service {service_id} not found")
    spec, mode = service.spec, api.mode_of(service.spec)
    if mode is Mode.REPLICATED and spec.replicated is not None:
        wanted = replace(spec, replicated=replace(spec.replicated, replicas=replicas))
    elif mode is Mode.REPLICATED_JOB and spec.replicated_job is not None:
        wanted = replace(spec, replicated_job=replace(spec.replicated_job, total_completions=replicas))
    else:
        raise api.InvalidSpec(
            f"service {spec.annotations.name}: mode {mode.value}, wanted: replicated, which alone can be scaled"
        )
    if wanted != spec:
        version = service.meta.version.index
        cluster.commit(update_service(cluster.view, service_id, version, wanted, Rollback.NONE, cluster.events.now)[0])


def _add_nodes(template: api.NodeTemplate, cluster: VirtualCluster) -> None:
    if not 1 <= template.count <= MAX_NODES:
        raise api.InvalidSpec(f"nodes to add: {template.count}, wanted: 1 to {MAX_NODES}")
    model = _find_model(template, cluster.view)
    names = {api.node_name(node) for node in cluster.view.nodes()}
    free = (name for number in range(1, len(names) + template.count + 1) if (name := f"new{number}") not in names)
    nodes = [_create_node(template, model, name, cluster) for name, _ in zip(free, range(template.count), strict=False)]
    # One by one, as nodes join.
    for node in nodes:
        cluster.commit(api.Changes.atomic(api.Create(node)))


def _find_model(template: api.NodeTemplate, view: Snapshot) -> api.Node:
    if template.like:
        node = view.node(template.like)
        if node is None:
            raise api.NotFound(f"node {template.like} not found")
        if node.description is None:
            raise api.InvalidSpec(f"node {template.like} has not reported its resources, wanted: a node that has")
        return node
    ready = [node for node in view.nodes() if node.status.state == api.NodeState.READY and node.description is not None]
    if ready:
        return ready[0]
    if not template.nano_cpus or not template.memory_bytes:
        raise api.InvalidSpec("no node is ready, so the CPUs and the memory of the new one must be given")
    return api.Node(description=api.NodeDescription())


def _create_node(template: api.NodeTemplate, model: api.Node, name: str, cluster: VirtualCluster) -> api.Node:
    description = model.description
    assert description is not None, "a model has a description"
    there = description.resources or api.Resources()
    resources = api.Resources(
        nano_cpus=template.nano_cpus or there.nano_cpus,
        memory_bytes=template.memory_bytes or there.memory_bytes,
        generic=template.generic or there.generic,
    )
    labels: Mapping[str, str] = template.labels or model.spec.annotations.labels
    network, address = description.network, ""
    if network is not None and network.machine:
        # It has none of the model's troubles. It keeps `machine`: a second one would cut off the nodes of a local
        # cluster, to whose loopback addresses no tunnel leads.
        address = NEW_ADDRESS
        network = api.NodeNetwork(address=address, machine=network.machine, mtu=network.mtu)
    return api.Node(
        id=api.NodeId(api.new_id(cluster.ids)),
        spec=api.NodeSpec(annotations=api.Annotations(labels=labels), desired_role=api.NodeRole.WORKER),
        description=replace(description, hostname=name, resources=resources, network=network),
        status=api.NodeStatus(state=api.NodeState.READY, addr=address),
        role=api.NodeRole.WORKER,
    )
