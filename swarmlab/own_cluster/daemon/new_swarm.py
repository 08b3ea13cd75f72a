"""Creation of a swarm: its first objects, its first manager, and the initial log."""

import random

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import defaults
from swarmlab.api.validation import check_cluster_spec
from swarmlab.api.value import OrderedIds
from swarmlab.control_plane.node import (
    ClusterBootstrap,
    MemberStart,
    NodeRecord,
    RaftMember,
    bootstrap_cluster,
    first_manager_state,
)
from swarmlab.control_plane.raft import RaftId
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.edges.tls.x509 import make_root
from swarmlab.framework.store import EMPTY, ImmediateProposer, ProposalResult, Snapshot, Store
from swarmlab.own_cluster.daemon.recovery import issue_credentials


def first_member_start(
    request: api.SwarmInitRequest, now: api.Instant, hostname: str, listen: str, advertise: str, id_model: str = ""
) -> MemberStart[Credentials]:
    """Return the start of a new swarm's first manager. `id_model` is as in `DaemonConfig`.

    The first objects are in the initial log, so that a crash never leaves a swarm without its root key.

    Raises:
        InvalidSpec: A setting is not valid.
        Unsupported: Nothing acts on a setting.
    """
    spec = request.spec
    check_cluster_spec(spec)
    bootstrap, credentials = create_credentials(
        now,
        OrderedIds([id_model], random.SystemRandom()),
        hostname=hostname,
        node_cert_expiry=spec.ca_config.node_cert_expiry,
    )
    bootstrap = replace(
        bootstrap,
        availability=request.availability,
        auto_lock=spec.encryption_config.auto_lock_managers,
        default_address_pool=request.default_addr_pool,
        subnet_size=request.subnet_size,
        data_path_port=request.data_path_port,
    )
    view, cluster = _with_cluster(EMPTY, spec, now, bootstrap)
    unlock_key = next((key.key for key in cluster.unlock_keys), None)
    return _member_start(credentials, view, listen, advertise)._replace(unlock_key=unlock_key)


def standalone_start(
    request: api.SwarmInitRequest, earlier: Snapshot, now: api.Instant, listen: str, advertise: str
) -> MemberStart[Credentials]:
    """Return the start of a standalone manager that continues from the state `earlier`, which may be empty.

    The manager is no node of the cluster. The cluster has a root that signs certificates, but no join tokens, and it is
    never locked.
    """
    view, cluster = _with_cluster(earlier, request.spec, now)
    root = make_root(now)
    cluster = replace(
        cluster,
        root_ca=api.RootCA(ca_key=root.ca_key, ca_cert=root.ca_cert, ca_cert_hash=api.fingerprint(root.ca_cert)),
        unlock_keys=(),
    )
    view = _commit(view, api.Changes.atomic(api.Update(cluster)), now)
    node_id = api.NodeId(api.new_id(random.SystemRandom()))
    return _member_start(issue_credentials(cluster, node_id, api.NodeRole.MANAGER, now), view, listen, advertise)


def _member_start(credentials: Credentials, view: Snapshot, listen: str, advertise: str) -> MemberStart[Credentials]:
    """Return the start of a cluster's only manager, with the state `view`."""
    identity = credentials.identity()
    node_id = identity.node_id
    record = NodeRecord(node_id=node_id, cluster_id=identity.cluster_id, listen_addr=listen, advertise_addr=advertise)
    member = RaftMember(RaftId(random.SystemRandom().getrandbits(62) + 1), node_id, advertise)
    return MemberStart(record, credentials, (api.Peer(node_id, advertise),), first_manager_state(member, view))


def _with_cluster(
    view: Snapshot, spec: api.ClusterSpec, now: api.Instant, bootstrap: ClusterBootstrap | None = None
) -> tuple[Snapshot, api.Cluster]:
    """Return the state with a cluster object, which is created if there is none, and that object."""
    changes, _ = bootstrap_cluster(
        view,
        random.SystemRandom(),
        heartbeat=spec.dispatcher.heartbeat_period or defaults.HEARTBEAT_PERIOD,
        history=spec.orchestration.task_history_retention_limit or defaults.TASK_HISTORY_RETENTION_LIMIT,
        founding=bootstrap,
        wanted=spec,
    )
    view = _commit(view, changes, now)
    cluster = view.cluster()
    assert cluster is not None, "a cluster was founded"
    return view, cluster


def _commit(view: Snapshot, changes: api.Changes, now: api.Instant) -> Snapshot:
    """Return the state after the changes. Raises their errors."""
    store, results = Store(ImmediateProposer(), lambda: now, view), list[ProposalResult]()
    store.propose(changes, results.append)
    [result] = results
    for error in (result.error, *(refused.error for refused in result.refused)):
        if error is not None:
            raise error
    return store.view
