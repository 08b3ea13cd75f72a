"""Nodes, services and the swarm in Docker's JSON. That of secrets and configs follows from their fields."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.docker_json.codec import from_json, to_json
from swarmlab.formats.docker_json.specs import service_spec_from_json, service_spec_to_json

#: {state of the node's process: Docker's word}
LOCAL_STATES = {
    api.DaemonState.INACTIVE: "inactive",
    api.DaemonState.PENDING: "pending",
    api.DaemonState.ACTIVE: "active",
    api.DaemonState.LOCKED: "locked",
    api.DaemonState.FAILED: "error",
}


def node_from_json(data: Any, unknown: dict[str, Any] | None = None) -> api.Node:
    """Return a node. Docker's JSON has only the role that it should have, but managers have a status."""
    node = from_json(api.Node, data, unknown=unknown)
    role = api.NodeRole.WORKER if node.manager_status is None else api.NodeRole.MANAGER
    return replace(node, role=role, spec=replace(node.spec, membership=api.Membership.ACCEPTED))


def service_to_json(service: api.Service, status: api.ServiceStatus | None = None) -> dict[str, Any]:
    """Return the JSON of a service, with its `status` in a list that asks for it."""
    result = to_json(replace(service, spec=api.ServiceSpec(), previous_spec=None, endpoint=None))
    result["Spec"] = service_spec_to_json(service.spec)
    if service.previous_spec is not None:
        result["PreviousSpec"] = service_spec_to_json(service.previous_spec)
    endpoint, networks = service.endpoint, service.spec.task.networks or service.spec.networks
    used = endpoint is not None and (endpoint.ports or endpoint.virtual_ips or networks)
    result["Endpoint"] = to_json(endpoint) if endpoint is not None and used else {"Spec": {}}
    if status is not None:
        result["ServiceStatus"] = to_json(status)
    return result


def service_from_json(data: Mapping[str, Any], unknown: dict[str, Any] | None = None) -> api.Service:
    """Return a service."""
    rest = {key: item for key, item in data.items() if key not in ("Spec", "PreviousSpec")}
    previous = data.get("PreviousSpec")
    return replace(
        from_json(api.Service, rest, unknown=unknown),
        spec=service_spec_from_json(data.get("Spec") or {}, "Spec", unknown),
        previous_spec=service_spec_from_json(previous, "PreviousSpec", unknown) if previous is not None else None,
    )


def cluster_to_json(cluster: api.Cluster) -> dict[str, Any]:
    """Return the JSON of the swarm without its join tokens, as in `/info`."""
    from swarmlab.api.x509_checks import subject_of  # A slow import, which few requests need.

    root = cluster.root_ca.ca_cert
    issuer = subject_of(root) if root else None
    signing = replace(cluster.spec.ca_config, signing_ca_cert=b"", signing_ca_key=b"")
    return {
        **to_json(replace(cluster, spec=replace(cluster.spec, ca_config=signing))),
        "TLSInfo": to_json(api.NodeTLSInfo(root, issuer.name, issuer.public_key)) if issuer is not None else {},
        "RootRotationInProgress": cluster.root_ca.root_rotation is not None,
    }


def cluster_from_json(data: Any, unknown: dict[str, Any] | None = None) -> api.Cluster:
    """Return the swarm, with its join tokens if the answer has them."""
    left: dict[str, Any] = {}
    cluster = from_json(api.Cluster, data, unknown=left)
    tls_info = from_json(api.NodeTLSInfo, left.pop("TLSInfo", {}), "TLSInfo")
    root = api.RootCA(
        ca_cert=tls_info.trust_root,
        join_tokens=from_json(api.JoinTokens, left.pop("JoinTokens", {}), "JoinTokens"),
        root_rotation=api.RootRotation() if left.pop("RootRotationInProgress", False) else None,
    )
    if unknown is not None:
        unknown.update(left)
    return replace(cluster, root_ca=root)


def description_from_info(info: Mapping[str, Any]) -> api.NodeDescription:
    """Return the description of an Engine's machine, from the answer to `GET /info`."""
    plugins = {
        (kind, name) for kind, names in (info.get("Plugins") or {}).items() for name in names or () if kind and name
    }
    generic = from_json(api.Resources, {"GenericResources": info.get("GenericResources")}).generic
    return api.NodeDescription(
        hostname=info["Name"],
        platform=api.Platform(architecture=info["Architecture"], os=info["OSType"]),
        resources=api.Resources(info["NCPU"] * 1_000_000_000, info["MemTotal"], generic),
        engine=api.EngineDescription(
            engine_version=info["ServerVersion"],
            labels=dict(label.partition("=")[::2] for label in info.get("Labels") or ()),
            plugins=tuple(api.PluginDescription(type=kind, name=name) for kind, name in sorted(plugins)),
        ),
    )
