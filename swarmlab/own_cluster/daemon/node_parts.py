"""Puts the parts of a node together. A new capability is a module of its own, and a line here."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

import grpc

from swarmlab.api.nodes import SIMULATED_LABEL
from swarmlab.control_plane.manager.policy import POLICY_LABEL, to_label
from swarmlab.control_plane.node import Manager, MemberStart, Replica
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.local_terminator import LocalTlsTerminator
from swarmlab.own_cluster.daemon.config import DaemonConfig
from swarmlab.own_cluster.daemon.executors import ExecutorFactory
from swarmlab.own_cluster.daemon.gossip_relay_runner import gossip_relay
from swarmlab.own_cluster.daemon.manager_runner import ManagerMembership, ManagerRunner
from swarmlab.own_cluster.daemon.process_context import ManagerContext, ManagerPart, ProcessContext
from swarmlab.own_cluster.daemon.relay_runner import RelayRunner
from swarmlab.own_cluster.daemon.state_directory import StateDirectory
from swarmlab.own_cluster.daemon.swarm_member import SwarmMember
from swarmlab.own_cluster.daemon.worker_runner import WorkerMembership, WorkerRunner
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.http import METRICS_LABEL
from swarmlab.serving.lab_service import LabService

#: Name of the socket for SwarmKit's `swarmctl`, beside that of the node.
SWARMCTL = "swarmctl.sock"


class NodeParts(NamedTuple):
    """What the parts of a node are made from."""

    config: DaemonConfig
    #: Whether other nodes share the process.
    embedded: bool
    hostname: str
    directory: StateDirectory
    executor: ExecutorFactory
    #: Returns the strategies and plugins.
    policy: Callable[[], OwnPolicy]
    event_log: EventLog
    process: ProcessContext
    #: Serves published ports; None: nothing does.
    relay: RelayRunner | None
    #: For the label of the node; empty without a metrics server.
    metrics_address: str
    #: Address of the page, with the key for log lines; empty without a metrics server.
    page: str
    #: Serves a manager's services on the local socket, in place of the earlier ones.
    serve_locally: Callable[[Sequence[grpc.GenericRpcHandler]], None]
    #: Called when the managers report that this node was removed.
    on_removed: Callable[[], None]
    #: Called after a manager of this node has started.
    on_manager_started: Callable[[], None]

    def create_member(self, start_state: MemberStart[Credentials]) -> SwarmMember:
        """Return the node's membership, which is not started yet."""
        return SwarmMember(
            start_state,
            self.directory,
            self.process,
            create_manager=self._create_manager,
            create_worker=None if self.config.standalone else self._create_worker,
            on_manager_started=self.on_manager_started,
        )

    @property
    def engine_labels(self) -> dict[str, str]:
        """The labels that the node adds to those of its engine."""
        labels = {METRICS_LABEL: self.metrics_address} if self.metrics_address else {}
        if self.config.why_simulated:
            labels[SIMULATED_LABEL] = self.config.why_simulated
        return labels if self.embedded else {**labels, POLICY_LABEL: to_label(self.policy().report)}

    def _create_worker(self, membership: WorkerMembership) -> WorkerRunner:
        return WorkerRunner(
            membership,
            self.hostname,
            self.directory.worker,
            self.executor,
            self.process,
            removed=self.on_removed,
            labels=self.engine_labels,
            relay=self.relay,
        )

    def _create_manager(self, membership: ManagerMembership) -> ManagerRunner:
        parts: list[ManagerPart] = [gossip_relay]
        if not self.embedded:
            parts.append(self._swarmctl_socket)
        return ManagerRunner(
            membership,
            self.config,
            self.directory.manager,
            self.policy(),
            self.process,
            create_lab=self._create_lab,
            serve_locally=self.serve_locally,
            parts=parts,
        )

    def _create_lab(self, manager: Manager, replica: Replica) -> LabService:
        host, path = self.policy().host, str(self.directory.path)
        lab = LabService(manager, host, self.event_log, self.process.group, replica.managers, path)
        lab.page = self.page
        lab.set_shadows(self.config.shadow)
        return lab

    def _swarmctl_socket(self, manager: ManagerContext) -> LocalTlsTerminator:
        """Return a second local socket, with TLS."""
        socket = self.directory.socket
        return LocalTlsTerminator(socket.with_name(SWARMCTL), socket, manager.security.server_context)
