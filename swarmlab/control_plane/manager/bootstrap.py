"""Start of a cluster: the components of every manager, and the first objects in its store."""

import random
from collections.abc import Callable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import CLUSTER, CLUSTER_NAME, NODE_CERT_EXPIRY
from swarmlab.framework.component import Component
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.allocator import Allocator
from swarmlab.scheduling.orchestrator import (
    ConstraintEnforcer,
    DataKeeper,
    GlobalOrchestrator,
    JobsOrchestrator,
    ReplicatedOrchestrator,
    TaskReaper,
)
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.scheduling.scheduler.views.run_times import RunTimeCounter


def control_plane_components(
    rng: Callable[[str], random.Random], scheduler: Scheduler, rebalancer: Component | None, host: Host
) -> tuple[Component, ...]:
    """Return all components that decide about services and tasks, in the order in which they receive commits.

    They work on the store alone. A live manager adds those that serve nodes and clients. `rng` returns the random
    generator of a component by its name. Without a `rebalancer`, tasks stay where they are.
    """
    return (
        Allocator(),
        DataKeeper(),
        ReplicatedOrchestrator(
            rng("replicated"),
            reports_moves=rebalancer is not None,
            weigh=scheduler.weigh_replicas,
            choose=scheduler.choose_removals,
        ),
        GlobalOrchestrator(rng("global")),
        JobsOrchestrator(rng("jobs")),
        ConstraintEnforcer(),
        TaskReaper(),
        RunTimeCounter(host),
        scheduler,
        *(() if rebalancer is None else (rebalancer,)),
    )


class ClusterBootstrap(api.Value, frozen=True, kw_only=True):
    """Initial settings and credentials of a cluster that other machines can join. An adapter creates the keys."""

    cluster_id: api.ClusterId
    #: Id of the first manager.
    node_id: api.NodeId
    hostname: str = ""
    #: The first manager's certificate, signed by `root`, and its request; PEM.
    certificate: bytes
    csr: bytes = b""
    availability: api.Availability = api.Availability.ACTIVE
    root: api.SigningRoot
    #: Validity of node certificates; None: the default.
    node_cert_expiry: api.Duration | None = None
    auto_lock: bool = False
    default_address_pool: tuple[str, ...] = ()
    #: Prefix length of a new network; 0: the default.
    subnet_size: int = 0
    #: 0: the default.
    data_path_port: int = 0


def bootstrap_cluster(
    view: Snapshot,
    ids: random.Random,
    *,
    heartbeat: api.Duration,
    history: int = 5,
    founding: ClusterBootstrap | None = None,
    wanted: api.ClusterSpec = api.ClusterSpec(),  # noqa: B008 - a constant
) -> tuple[api.Changes, api.ClusterId]:
    """Return the changes that create the cluster object, none if it exists, and the cluster's id.

    It has the labels of `wanted`. With `founding`, it also has a certificate authority, join tokens and a node for its
    first manager, and the Raft settings and number of forced rotations of `wanted`. `ids` is also the source of tokens
    and the unlock key, so it has to be unpredictable then.
    """
    present = view.cluster()
    if present is not None:
        return api.Changes(), present.id
    spec = api.ClusterSpec(
        annotations=api.Annotations(name=CLUSTER_NAME, labels=wanted.annotations.labels),
        orchestration=api.OrchestrationConfig(task_history_retention_limit=history),
        dispatcher=api.DispatcherConfig(heartbeat_period=heartbeat),
    )
    if founding is None:
        cluster = api.Cluster(id=api.ClusterId(api.new_id(ids)), spec=spec)
        return api.Changes.atomic(api.Create(cluster)), cluster.id
    root, rotations = founding.root, wanted.ca_config.force_rotate
    snapshot_interval = wanted.raft.snapshot_interval or CLUSTER.raft.snapshot_interval
    slow_entries = wanted.raft.log_entries_for_slow_followers or CLUSTER.raft.log_entries_for_slow_followers
    cluster = api.Cluster(
        id=founding.cluster_id,
        spec=replace(
            spec,
            raft=replace(
                CLUSTER.raft, snapshot_interval=snapshot_interval, log_entries_for_slow_followers=slow_entries
            ),
            ca_config=api.CAConfig(
                node_cert_expiry=founding.node_cert_expiry or NODE_CERT_EXPIRY, force_rotate=rotations
            ),
            encryption_config=api.EncryptionConfig(founding.auto_lock),
        ),
        root_ca=api.RootCA(
            ca_key=root.ca_key,
            ca_cert=root.ca_cert,
            ca_cert_hash=api.fingerprint(root.ca_cert),
            join_tokens=api.new_tokens(root.ca_cert, ids),
            last_forced_rotation=rotations,  # The new root certificate is not rotated.
        ),
        unlock_keys=(api.new_unlock_key(ids),) if founding.auto_lock else (),
        defaultAddressPool=founding.default_address_pool,
        subnetSize=founding.subnet_size,
        VXLANUDPPort=founding.data_path_port,
    )
    manager = accepted_node(
        founding.node_id,
        api.NodeRole.MANAGER,
        founding.hostname,
        certificate=founding.certificate,
        csr=founding.csr,
        availability=founding.availability,
    )
    manager = replace(manager, VXLANUDPPort=founding.data_path_port)
    return api.Changes.atomic(api.Create(cluster), api.Create(manager)), cluster.id


def accepted_node(
    node_id: api.NodeId,
    role: api.NodeRole,
    hostname: str,
    *,
    certificate: bytes = b"",
    csr: bytes = b"",
    availability: api.Availability = api.Availability.ACTIVE,
) -> api.Node:
    """Return the object of a node that the cluster admits by itself. `certificate` is the one that it has, if any."""
    status = api.IssuanceStatus(api.IssuanceState.ISSUED)
    issued = api.Certificate(role=role, csr=csr, status=status, certificate=certificate, cn=node_id)
    return api.Node(
        id=node_id,
        spec=api.NodeSpec(desired_role=role, membership=api.Membership.ACCEPTED, availability=availability),
        role=role,
        description=api.NodeDescription(hostname=hostname),
        certificate=issued if certificate else api.Certificate(),
    )


def admit_worker(
    view: Snapshot, hostname: str, ids: random.Random, node_id: api.NodeId | None = None
) -> tuple[api.Changes, api.NodeId]:
    """Return the changes that create a worker's node, none if `node_id` exists, and its node id."""
    if node_id is not None and view.node(node_id) is not None:
        return api.Changes(), node_id
    node = accepted_node(node_id or api.NodeId(api.new_id(ids)), api.NodeRole.WORKER, hostname)
    return api.Changes.atomic(api.Create(node)), node.id
