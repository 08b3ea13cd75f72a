"""Permissions: which roles may call a method, and on whose behalf.

A method needs a role, or is open to callers without a certificate. A manager may forward another node's call. The
metadata then name the origin, and only a manager of this cluster may send them.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from enum import Enum
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.ca import ConnectionPeer, Identity
from swarmlab.edges.network_address import Address, split_address
from swarmlab.edges.tls.x509 import ROLES, UNITS

_PACKAGE = "docker.swarmkit.v1"
_LAB = "swarmlab.lab.v1"
_RELAY = "swarmlab.relay.v1"
#: Service between managers; only they may call its methods.
RAFT = api.RAFT_PLUGIN.name

#: Metadata keys of a forwarded call.
CERT, CERT_CN, CERT_ORG, CERT_OU = "forwarded_cert", "forwarded_cert_cn", "forwarded_cert_org", "forwarded_cert_ou"
REMOTE_ADDR, REDIRECT = "remote_addr", "redirect"
#: Metadata key with the Raft protocol of a joining manager. It is forwarded unchanged.
SPEAKS = "swarmlab-speaks"
#: Metadata key with the raft id in the log of a joining manager, 0 without a log. It is forwarded unchanged.
RAFT_ID = "swarmlab-raft-id"
#: Keys that only managers may send. A client's own values are never forwarded.
KEYS = frozenset({CERT, CERT_CN, CERT_ORG, CERT_OU, REMOTE_ADDR, REDIRECT})


class Forwarding(Enum):
    """Which calls a manager forwards to the leader."""

    NEVER = "never"
    #: Calls from the local socket.
    LOCAL = "local"
    ALWAYS = "always"


class Rule(NamedTuple):
    """Who may call a method, and which manager handles it."""

    #: None: every caller, with or without a certificate.
    roles: frozenset[api.NodeRole] | None
    #: Whether the local socket serves it too, for every caller.
    local: bool
    forwarding: Forwarding


class Caller(api.Value, frozen=True):
    """The origin of a call, and the manager that forwarded it."""

    origin: ConnectionPeer
    #: Empty if the origin itself made the call.
    forwarder: api.NodeId = api.NodeId("")
    #: Whether the call was forwarded. It must not be forwarded again.
    redirected: bool = False
    #: The Raft protocol of a joining manager; empty for stock managers and all other calls.
    client_kind: str = ""
    #: The value of `RAFT_ID`; empty if there is none.
    raft_id: str = ""


Metadata = Iterable[tuple[str, Any]]

_OPEN = None
_NODES = frozenset({api.NodeRole.WORKER, api.NodeRole.MANAGER})
_MANAGERS = frozenset({api.NodeRole.MANAGER})

_CONTROL = """
    GetNode ListNodes UpdateNode RemoveNode GetTask ListTasks RemoveTask GetService ListServices CreateService
    UpdateService RemoveService ListServiceStatuses GetNetwork ListNetworks CreateNetwork RemoveNetwork GetCluster
    ListClusters UpdateCluster GetSecret UpdateSecret ListSecrets CreateSecret RemoveSecret GetConfig UpdateConfig
    ListConfigs CreateConfig RemoveConfig GetExtension CreateExtension RemoveExtension GetResource UpdateResource
    ListResources CreateResource RemoveResource CreateVolume GetVolume UpdateVolume ListVolumes RemoveVolume
"""


def _rows() -> Iterable[tuple[str, str, Rule]]:
    always, local, never = Forwarding.ALWAYS, Forwarding.LOCAL, Forwarding.NEVER
    for service, names, rule in (
        ("CA", "GetRootCACertificate", Rule(_OPEN, True, always)),
        ("CA", "GetUnlockKey", Rule(_MANAGERS, True, always)),
        ("NodeCA", "IssueNodeCertificate NodeCertificateStatus", Rule(_OPEN, True, always)),
        ("Health", "Check", Rule(_MANAGERS, True, never)),
        (
            "Dispatcher",
            "Session Heartbeat UpdateTaskStatus UpdateVolumeStatus Tasks Assignments",
            Rule(_NODES, True, always),
        ),
        ("LogBroker", "ListenSubscriptions PublishLogs", Rule(_NODES, True, always)),
        ("ResourceAllocator", "AttachNetwork DetachNetwork", Rule(_NODES, True, always)),
        ("Logs", "SubscribeLogs", Rule(_MANAGERS, True, local)),
        ("Watch", "Watch", Rule(_MANAGERS, True, never)),
        ("RaftMembership", "Join Leave", Rule(_MANAGERS, False, always)),
        ("Raft", "ProcessRaftMessage StreamRaftMessage ResolveAddress", Rule(_MANAGERS, False, never)),
        ("Control", _CONTROL, Rule(_MANAGERS, True, local)),
    ):
        yield f"{_PACKAGE}.{service}", names, rule
    yield f"{_RELAY}.Relay", "WatchRoutes ReportRoutes", Rule(_NODES, False, always)
    # The leader handles methods that need its state; each process handles those about itself.
    yield (
        f"{_LAB}.Lab",
        "Explain ExplainService ListViolations Forecast Events PlanRebalance ApplyRebalance GetRebalanceStatus "
        "PauseRebalance ResumeRebalance ConfigureRebalance ShowStrategy SetStrategy Record ListShadows SetShadows "
        "ListClocks ListUsage ListStrategies ListPlugins DisablePlugin EnablePlugin HoldPause ReleasePause",
        Rule(_MANAGERS, True, local),
    )
    yield (
        f"{_LAB}.Lab",
        "Status ReloadPlugin CheckService StopWorker StartWorker",
        Rule(_MANAGERS, True, never),
    )


#: {path of a method: its rule}
RULES: Mapping[str, Rule] = {f"/{service}/{name}": rule for service, names, rule in _rows() for name in names.split()}


def rule_of(method: str) -> Rule:
    """Return the rule of the method with that path.

    Raises:
        Unsupported: There is no such method.
    """
    rule = RULES.get(method)
    if rule is not None:
        return rule
    if method.startswith(f"/{RAFT}."):
        return Rule(_MANAGERS, False, Forwarding.NEVER)
    raise api.Unsupported(f"method {method}: unknown")


def authorise(
    method: str,
    peer: ConnectionPeer,
    metadata: Metadata,
    cluster_id: api.ClusterId,
    blocked: Collection[api.NodeId | str],
    is_worker: Callable[[api.NodeId], bool] = lambda _: False,
) -> Caller:
    """Check whether the call is allowed, and return its caller.

    If a method is open to all callers, an origin with an invalid certificate counts as one without.

    Args:
        method: Path of the method.
        peer: The peer of the connection.
        metadata: Metadata of the call.
        cluster_id: The organisation in this cluster's certificates.
        blocked: Nodes whose certificates are no longer accepted.
        is_worker: Whether a node is a worker now. A demoted manager may still have the certificate of a manager.

    Raises:
        Unsupported: There is no such method, or not on the local socket.
        Forbidden: The caller may not call it.
        TooLarge: The call was forwarded more than once.
    """
    rule = rule_of(method)
    sent = _read_metadata(metadata)
    redirects, client_kind = sent.get(REDIRECT, []), _only(sent, SPEAKS)
    if len(redirects) > 1:
        raise api.TooLarge(f"{method}: forwarded by {', '.join(redirects)}, wanted: at most one redirect")
    redirected = bool(redirects)
    if peer.local:
        if not rule.local:
            raise api.Unsupported(f"method {method}: not served on the local socket")
        return Caller(peer, redirected=redirected, client_kind=client_kind)
    origin, forwarder = peer, api.NodeId("")
    try:
        if not sent.keys().isdisjoint((CERT, CERT_CN, CERT_ORG, CERT_OU)):
            forwarder = _check_identity(method, peer.identity, _MANAGERS, cluster_id, blocked, is_worker).node_id
            origin = _forwarded_origin(method, sent)
        if rule.roles is not None or origin.identity is not None:
            _check_identity(method, origin.identity, rule.roles or _NODES, cluster_id, blocked, is_worker)
    except api.Forbidden:
        if rule.roles is not None:
            raise
        address = origin.address if forwarder else peer.address
        return Caller(ConnectionPeer(address=address), forwarder, redirected, client_kind)
    return Caller(origin, forwarder, redirected, client_kind, _only(sent, RAFT_ID))


def _check_identity(
    method: str,
    identity: Identity | None,
    roles: frozenset[api.NodeRole],
    cluster_id: api.ClusterId,
    blocked: Collection[api.NodeId | str],
    is_worker: Callable[[api.NodeId], bool],
) -> Identity:
    """Check that the identity belongs to this cluster, has one of the roles and is not blocked. Return it."""
    if identity is None:
        raise api.Forbidden(f"{method}: no certificate, wanted: one of this cluster")
    if identity.cluster_id != cluster_id:
        raise api.Forbidden(
            f"{method}: the certificate of node {identity.node_id} is of cluster {identity.cluster_id!r}, "
            f"wanted: {cluster_id!r}"
        )
    role = api.NodeRole.WORKER if is_worker(identity.node_id) else identity.role
    if role not in roles:
        wanted = " or ".join(sorted(UNITS[role] for role in roles))
        raise api.Forbidden(f"{method}: node {identity.node_id} is a {UNITS[role]}, wanted: {wanted}")
    if identity.node_id in blocked:
        raise api.Forbidden(f"{method}: node {identity.node_id} was removed from this cluster")
    return identity


def _read_metadata(metadata: Metadata) -> Mapping[str, list[str]]:
    """Return what the metadata claim about the caller. It counts only if a manager has sent them."""
    values: dict[str, list[str]] = {}
    for key, value in metadata:
        if key in KEYS or key in (SPEAKS, RAFT_ID):
            text = value if isinstance(value, str) else bytes(value).decode(errors="replace")
            values.setdefault(key, []).append(text)
    return values


def _only(sent: Mapping[str, list[str]], key: str) -> str:
    """Return the value of the key; "" if there is none, or several."""
    values = sent.get(key, [])
    return values[0] if len(values) == 1 else ""


def _forwarded_origin(method: str, sent: Mapping[str, list[str]]) -> ConnectionPeer:
    """Return the origin of a forwarded call; without an identity if it had no certificate.

    Raises:
        Forbidden: The metadata have no valid identity.
    """
    address, _ = split_address(_only(sent, REMOTE_ADDR))
    cn, org, units = _only(sent, CERT_CN), _only(sent, CERT_ORG), sent.get(CERT_OU, [])
    if not cn and not org and not any(units):
        return ConnectionPeer(address=address)
    if len(units) != 1 or units[0] not in ROLES or not cn or not org:
        raise api.Forbidden(
            f"{method}: forwarded for CN={cn!r} O={org!r} OU={units!r}, wanted: one node, cluster and role"
        )
    return ConnectionPeer(Identity(api.NodeId(cn), api.ClusterId(org), ROLES[units[0]]), address)


def forwarding_metadata(origin: ConnectionPeer, through: str) -> tuple[tuple[str, str], ...]:
    """Return the metadata with which the manager at `through` forwards a call of `origin`.

    A call from the local socket is forwarded as the manager's own.
    """
    redirect = (REDIRECT, through)
    if origin.local:
        return (redirect,)
    identity = origin.identity
    cn, org, unit = ("", "", "") if identity is None else (identity.node_id, identity.cluster_id, UNITS[identity.role])
    return (
        (CERT, "true"),
        (CERT_CN, cn),
        (CERT_ORG, org),
        (CERT_OU, unit),
        (REMOTE_ADDR, with_port(origin.address)),
        redirect,
    )


def with_port(address: str) -> str:
    """Return the address in SwarmKit's form host:port. The port is unknown and set to 0."""
    if not address:
        return ""
    return Address(address, 0).text
