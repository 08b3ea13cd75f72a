"""Tests of nodes: lists, demotion and removal."""

import datetime

import pytest
from api_harness import ApiHarness, cluster, node, task
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from msgspec.structs import replace

from swarmlab.api import (
    RAFT_PLUGIN,
    Annotations,
    Availability,
    BlacklistedCertificate,
    Certificate,
    Delete,
    EngineDescription,
    Filters,
    Instant,
    InvalidSpec,
    ManagerStatus,
    Membership,
    NodeDescription,
    NodeId,
    NodeRole,
    NodeSpec,
    NodeState,
    NotFound,
    OutOfSequence,
    PluginDescription,
    Precondition,
    Reachability,
    Update,
)
from swarmlab.control_plane.manager.controlapi import get_node, list_nodes, remove_node, update_node

DAY = 24 * 3600 * 1_000_000_000


def manager(name: str) -> object:
    return node(name, role=NodeRole.MANAGER, spec=NodeSpec(desired_role=NodeRole.MANAGER))


def group(*answering: str, silent: tuple[str, ...] = ()) -> dict[NodeId, ManagerStatus]:
    reach = dict.fromkeys(answering, Reachability.REACHABLE) | dict.fromkeys(silent, Reachability.UNREACHABLE)
    return {
        NodeId(name): ManagerStatus(raft_id=n, reachability=reachability)
        for n, (name, reachability) in enumerate(reach.items(), 1)
    }


def test_lists_are_filtered(harness: ApiHarness) -> None:
    harness.put(
        node("n1", {"zone": "a"}, {"disk": "ssd"}, hostname="alpha"),
        node("n2", {"zone": "b"}, {"disk": "hdd"}, hostname="Alpine"),
        node("n3", hostname="beta", spec=NodeSpec(membership=Membership.PENDING), role=NodeRole.MANAGER),
    )

    def ids(**by: object) -> list[str]:
        return [found.id for found in list_nodes(harness.view, Filters(**by))]

    assert ids() == ["n1", "n2", "n3"]
    assert ids(names=("ALPHA",)) == ["n1"]
    assert ids(name_prefixes=("al",)) == ["n1", "n2"]
    assert ids(id_prefixes=("n2", "n3")) == ["n2", "n3"]
    assert ids(labels={"disk": ""}) == ["n1", "n2"]
    assert ids(labels={"disk": "ssd"}) == ["n1"]
    assert ids(node_labels={"zone": "b"}) == ["n2"]
    assert ids(labels={"zone": "b"}) == []
    assert ids(roles=(NodeRole.MANAGER,)) == ["n3"]
    assert ids(memberships=(Membership.ACCEPTED,)) == ["n1", "n2"]


def test_managers_have_their_raft_status(harness: ApiHarness) -> None:
    harness.put(manager("m1"), node("w1"))
    managers = group("m1")
    assert get_node(harness.view, NodeId("m1"), managers).manager_status == managers[NodeId("m1")]
    assert [found.manager_status for found in list_nodes(harness.view, managers=managers)] == [
        managers[NodeId("m1")],
        None,
    ]
    assert harness.view.node(NodeId("m1")).manager_status is None
    with pytest.raises(NotFound, match="node gone not found"):
        get_node(harness.view, NodeId("gone"))


def test_an_update_replaces_the_whole_spec(harness: ApiHarness) -> None:
    harness.put(node("n1", {"zone": "a"}))
    wanted = NodeSpec(
        annotations=Annotations("", {"rack": "7"}), membership=Membership.ACCEPTED, availability=Availability.DRAIN
    )
    harness.commit(update_node(harness.view, NodeId("n1"), 1, wanted))
    assert harness.view.node(NodeId("n1")).spec == wanted
    with pytest.raises(OutOfSequence):
        update_node(harness.view, NodeId("n1"), 1, wanted)


def test_unknown_values_are_refused(harness: ApiHarness) -> None:
    harness.put(node("n1"))
    with pytest.raises(InvalidSpec, match="invalid availability: 9"):
        update_node(harness.view, NodeId("n1"), 1, NodeSpec(availability=Availability(9)))


def test_the_last_manager_cannot_be_demoted(harness: ApiHarness) -> None:
    harness.put(manager("m1"))
    demoted = NodeSpec(desired_role=NodeRole.WORKER)
    for managers in (None, group("m1")):
        with pytest.raises(Precondition, match="attempting to demote the last manager of the swarm"):
            update_node(harness.view, NodeId("m1"), 1, demoted, managers)
    harness.put(manager("m2"))
    assert update_node(harness.view, NodeId("m1"), 1, demoted)[1].spec == demoted


def test_a_manager_that_is_being_demoted_does_not_count_as_another_one(harness: ApiHarness) -> None:
    demoted = NodeSpec(desired_role=NodeRole.WORKER)
    harness.put(manager("m1"), replace(manager("m2"), spec=demoted))
    with pytest.raises(Precondition, match="last manager"):
        update_node(harness.view, NodeId("m1"), 1, demoted, group("m1", "m2"))


def test_a_demotion_must_leave_a_quorum(harness: ApiHarness) -> None:
    harness.put(manager("m1"), manager("m2"), manager("m3"))
    demoted = NodeSpec(desired_role=NodeRole.WORKER)
    with pytest.raises(Precondition, match="loss of quorum"):
        update_node(harness.view, NodeId("m1"), 1, demoted, group("m1", "m2", silent=("m3",)))
    update_node(harness.view, NodeId("m3"), 1, demoted, group("m1", "m2", silent=("m3",)))
    with pytest.raises(NotFound, match="can't find manager in raft memberlist"):
        update_node(harness.view, NodeId("m3"), 1, demoted, group("m1", "m2"))


def test_no_node_is_promoted_beside_a_manager_that_is_no_node(harness: ApiHarness) -> None:
    """It would stay a worker: such a manager admits no others."""
    harness.put(node("w1"))
    with pytest.raises(Precondition, match="node w1 cannot be promoted: this cluster can have only one"):
        update_node(harness.view, NodeId("w1"), 1, NodeSpec(desired_role=NodeRole.MANAGER), group("m0"))


@pytest.mark.parametrize("force", [False, True])
def test_a_manager_cannot_be_removed(harness: ApiHarness, force: bool) -> None:
    harness.put(manager("m1"))
    for managers in (None, group("m1")):
        with pytest.raises(Precondition, match="must be demoted to worker before removal"):
            remove_node(harness.view, NodeId("m1"), force, harness.now, managers)


def test_a_node_that_is_up_is_removed_with_force_alone(harness: ApiHarness) -> None:
    harness.put(node("n1"))
    with pytest.raises(Precondition, match="node n1 is not down and can't be removed"):
        remove_node(harness.view, NodeId("n1"), False, harness.now)
    harness.commit(remove_node(harness.view, NodeId("n1"), True, harness.now))
    assert harness.view.nodes() == ()


def test_a_removal_does_not_grow_with_the_tasks_of_the_node(harness: ApiHarness) -> None:
    """A commit has a maximum size, so a node with many tasks could not be removed."""
    harness.put(cluster(), node("n1", state=NodeState.DOWN))
    harness.put(*(task(f"t{number}", "s", node="n1") for number in range(300)))
    changes, _ = remove_node(harness.view, NodeId("n1"), False, harness.now)
    assert [type(action) for action in changes.groups[0]] == [Update, Delete]
    assert len(changes.groups) == 1


def certified(name: str, end: datetime.datetime) -> Certificate:
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    leaf = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(end - datetime.timedelta(days=90))
        .not_valid_after(end)
        .sign(key, hashes.SHA256())
    )
    return Certificate(cn=name, certificate=leaf.public_bytes(serialization.Encoding.PEM))


def test_the_certificate_is_black_listed_for_a_week_beyond_its_end(harness: ApiHarness) -> None:
    end = datetime.datetime(2030, 1, 1, tzinfo=datetime.UTC)
    harness.put(cluster(), node("n1", state=NodeState.DOWN, certificate=certified("n1", end)))
    harness.commit(remove_node(harness.view, NodeId("n1"), False, harness.now))
    listed = harness.view.cluster().blacklisted_certificates
    assert listed == {"n1": BlacklistedCertificate(Instant(int(end.timestamp()) * 1_000_000_000 + 7 * DAY))}


@pytest.mark.parametrize("pem", [b"", b"nonsense"])
def test_without_a_readable_certificate_the_longest_life_is_assumed(harness: ApiHarness, pem: bytes) -> None:
    harness.put(cluster(), node("n1", state=NodeState.DOWN, certificate=Certificate(cn="n1", certificate=pem)))
    now = harness.now
    harness.commit(remove_node(harness.view, NodeId("n1"), False, now))
    assert harness.view.cluster().blacklisted_certificates["n1"].expiry == now + 97 * DAY


def test_black_list_entries_end(harness: ApiHarness) -> None:
    old = replace(cluster(), blacklisted_certificates={"old": BlacklistedCertificate(Instant(1))})
    harness.put(old, node("n1", state=NodeState.DOWN))
    harness.commit(remove_node(harness.view, NodeId("n1"), False, harness.now))
    assert list(harness.view.cluster().blacklisted_certificates) == ["n1"]


@pytest.mark.parametrize(
    ("plugins", "may"), [((), False), ((PluginDescription("Network", "overlay"),), False), ((RAFT_PLUGIN,), True)]
)
def test_a_stock_engine_is_not_promoted(harness: ApiHarness, plugins: tuple[PluginDescription, ...], may: bool) -> None:
    """It would get the role and fail. Nodes that report the plugin of this Raft may be promoted."""
    description = NodeDescription(hostname="n1", engine=EngineDescription(plugins=plugins))
    harness.put(manager("m1"), replace(node("n1"), description=description))
    wanted = NodeSpec(desired_role=NodeRole.MANAGER)
    version = harness.view.node(NodeId("n1")).meta.version.index
    if may:
        _, updated = update_node(harness.view, NodeId("n1"), version, wanted, group("m1"))
        assert updated.spec == wanted
        return
    with pytest.raises(Precondition, match="node n1 runs a stock engine with an incompatible Raft"):
        update_node(harness.view, NodeId("n1"), version, wanted, group("m1"))
