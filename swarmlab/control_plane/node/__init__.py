"""Managers and workers, assembled from components and ports.

Duty: assemble the components of a manager or a worker, route requests and commits to them, and replicate a manager's
state by Raft; decide how a node joins, changes its role, recovers and leaves.
Takes: a configuration, a plugin host, and ports: clock, timers, transport, proposer, records, executor.
Gives: `Manager`, `Replica` and `WorkerNode`, the same for a live cluster and for a simulated one; `DecisionCore`, which
also decides for a swarm that others manage; `NodeLifecycle` and `MemberLifecycle`.
Never: imports an adapter.
"""

from swarmlab.control_plane.manager.bootstrap import ClusterBootstrap, admit_worker, bootstrap_cluster
from swarmlab.control_plane.node.decision_core import DecisionCore, ManagerConfig
from swarmlab.control_plane.node.manager import Manager
from swarmlab.control_plane.node.member_lifecycle import MemberLifecycle
from swarmlab.control_plane.node.member_ports import LogKeys, MemberStart, NodeRecord
from swarmlab.control_plane.node.node_lifecycle import NodeLifecycle
from swarmlab.control_plane.node.ports import (
    AuthorityPorts,
    ClusterPeers,
    MessageTransport,
    Ports,
    RaftStorage,
    RaftWrite,
)
from swarmlab.control_plane.node.raft_cluster import JoinResult, MessageOrigin, ReplicaConfig, ReplicaStatus
from swarmlab.control_plane.node.raft_metrics import raft_metrics
from swarmlab.control_plane.node.raft_snapshot import (
    MemberList,
    RaftMember,
    RaftSnapshot,
    RecoveredState,
    decode_snapshot,
    first_manager_state,
    joining_manager_state,
    single_member_state,
)
from swarmlab.control_plane.node.replica import Replica
from swarmlab.control_plane.node.worker import WorkerConfig, WorkerNode, WorkerPorts

__all__ = [
    "AuthorityPorts",
    "ClusterBootstrap",
    "ClusterPeers",
    "DecisionCore",
    "JoinResult",
    "LogKeys",
    "Manager",
    "ManagerConfig",
    "MemberLifecycle",
    "MemberList",
    "MemberStart",
    "MessageOrigin",
    "MessageTransport",
    "NodeLifecycle",
    "NodeRecord",
    "Ports",
    "RaftMember",
    "RaftSnapshot",
    "RaftStorage",
    "RaftWrite",
    "RecoveredState",
    "Replica",
    "ReplicaConfig",
    "ReplicaStatus",
    "WorkerConfig",
    "WorkerNode",
    "WorkerPorts",
    "admit_worker",
    "bootstrap_cluster",
    "decode_snapshot",
    "first_manager_state",
    "joining_manager_state",
    "raft_metrics",
    "single_member_state",
]
