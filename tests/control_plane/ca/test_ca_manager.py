"""A manager with a certificate authority: creation of a cluster, joins, root rotation, and errors without one."""

import random
from typing import Any

import pytest
from msgspec.structs import replace

from swarmlab.api import (
    Availability,
    Cluster,
    GetRootCACertificateRequest,
    GetRootCACertificateResponse,
    IssuanceState,
    IssueNodeCertificateRequest,
    IssueNodeCertificateResponse,
    JoinToken,
    KeyRotation,
    NodeCertificateStatusRequest,
    NodeCertificateStatusResponse,
    NodeRole,
    NotFound,
    Unsupported,
    fingerprint,
    seconds,
)
from swarmlab.control_plane.ca import CARequest, ConnectionPeer
from swarmlab.control_plane.manager.controlapi import update_cluster
from swarmlab.control_plane.node import (
    AuthorityPorts,
    ClusterBootstrap,
    Manager,
    ManagerConfig,
    Ports,
    bootstrap_cluster,
)
from swarmlab.edges.tls.new_cluster import create_credentials
from swarmlab.edges.tls.signer import authority_ports
from swarmlab.edges.tls.x509 import make_request
from swarmlab.framework.component.virtual_time import EventQueue, Timers
from swarmlab.framework.store import ImmediateProposer
from swarmlab.plugin_host.host import Host


class CAManagerHarness:
    """A manager in virtual time, with the messages that it sent."""

    def __init__(self, authority: AuthorityPorts | None, **chosen: Any) -> None:
        events = EventQueue()
        self.sent: list[tuple[str, Any, int]] = []
        ports = Ports(
            clock=events.clock,
            timers=lambda fire: Timers(events, fire),
            send=lambda to, message, call: self.sent.append((to, message, call)),
            record=lambda *_: None,
        )
        self.manager = Manager(
            ManagerConfig(seed=3), Host.load("spread"), ports, ImmediateProposer(), authority=authority
        )
        founding, self.credentials = create_credentials(events.clock(), random.Random(1), hostname="m1")
        self.founding: ClusterBootstrap = replace(founding, **chosen)
        used = self.founding if authority is not None else None
        self.manager.mutate(
            lambda view, ids, _: bootstrap_cluster(view, ids, heartbeat=seconds(5), founding=used), lambda *_: None
        )
        self.manager.become_leader()

    @property
    def cluster(self) -> Cluster:
        cluster = self.manager.view.cluster()
        assert cluster is not None
        return cluster

    def ask(self, message: Any) -> Any:
        self.manager.receive("someone", CARequest(ConnectionPeer(), message), 7)
        to, answer, call = self.sent.pop()
        assert (to, call, self.sent) == ("someone", 7, [])
        return answer


def test_a_cluster_begins_with_a_root_tokens_and_its_first_manager() -> None:
    harness = CAManagerHarness(authority_ports(), availability=Availability.DRAIN, node_cert_expiry=seconds(7200))
    cluster, founding = harness.cluster, harness.founding
    assert cluster.id == founding.cluster_id
    assert (cluster.root_ca.ca_cert, cluster.root_ca.ca_key) == (founding.root.ca_cert, founding.root.ca_key)
    assert cluster.root_ca.ca_cert_hash == fingerprint(founding.root.ca_cert)
    tokens = cluster.root_ca.join_tokens
    assert JoinToken.parse(tokens.worker).matches_root(founding.root.ca_cert)
    assert JoinToken.parse(tokens.manager).matches_root(founding.root.ca_cert)
    assert tokens.worker != tokens.manager
    assert cluster.spec.ca_config.node_cert_expiry == seconds(7200)
    assert cluster.unlock_keys == ()
    [node] = harness.manager.view.nodes()
    assert (node.id, node.role, node.spec.availability) == (founding.node_id, NodeRole.MANAGER, Availability.DRAIN)
    assert node.certificate.status.state is IssuanceState.ISSUED
    assert node.certificate.certificate == harness.credentials.certificate
    assert harness.credentials.identity().cluster_id == cluster.id


def test_a_locked_cluster_has_its_key_from_the_start() -> None:
    [key] = CAManagerHarness(authority_ports(), auto_lock=True).cluster.unlock_keys
    assert (key.subsystem, len(key.key)) == ("swarm-manager", 32)


def test_a_node_joins_a_manager() -> None:
    harness = CAManagerHarness(authority_ports())
    assert harness.ask(GetRootCACertificateRequest()) == GetRootCACertificateResponse(harness.founding.root.ca_cert)
    csr, key = make_request()
    token = harness.cluster.root_ca.join_tokens.worker
    issue = harness.ask(IssueNodeCertificateRequest(csr=csr, token=token))
    assert isinstance(issue, IssueNodeCertificateResponse)
    status = harness.ask(NodeCertificateStatusRequest(issue.node_id))
    assert isinstance(status, NodeCertificateStatusResponse)
    assert status.certificate is not None
    assert status.certificate.csr == csr
    credentials = replace(harness.credentials, certificate=status.certificate.certificate, key=key)
    assert credentials.identity().node_id == issue.node_id


def test_all_nodes_have_the_data_path_port_of_the_cluster() -> None:
    harness = CAManagerHarness(authority_ports(), data_path_port=7789)
    harness.ask(IssueNodeCertificateRequest(csr=make_request()[0], token=harness.cluster.root_ca.join_tokens.worker))
    assert [node.VXLANUDPPort for node in harness.manager.view.nodes()] == [7789, 7789]


def test_the_root_changes_by_a_request() -> None:
    """The control API stores the request, and the authority rotates the root."""
    harness = CAManagerHarness(authority_ports())
    cluster = harness.cluster
    spec = replace(cluster.spec, ca_config=replace(cluster.spec.ca_config, force_rotate=1))
    harness.manager.mutate(
        lambda view, ids, now: update_cluster(
            view, cluster.id, cluster.meta.version.index, spec, KeyRotation(), ids, now
        ),
        lambda *_: None,
    )
    rotation = harness.cluster.root_ca.root_rotation
    assert rotation is not None
    assert harness.cluster.root_ca.last_forced_rotation == 1
    [node] = harness.manager.view.nodes()
    assert node.certificate.status.state is IssuanceState.ROTATE


def test_without_an_authority_nobody_can_join() -> None:
    harness = CAManagerHarness(None)
    answer = harness.ask(GetRootCACertificateRequest())
    assert isinstance(answer, Unsupported)
    assert str(answer) == "GetRootCACertificateRequest is not a call that this manager takes"
    assert harness.cluster.root_ca.ca_cert == b""


def test_the_authority_of_a_manager_answers_errors_too() -> None:
    answer = CAManagerHarness(authority_ports()).ask(NodeCertificateStatusRequest("nobody"))
    assert isinstance(answer, NotFound)
    with pytest.raises(NotFound):
        raise answer
