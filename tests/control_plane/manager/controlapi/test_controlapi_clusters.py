"""Tests of the cluster object: settings, redaction, and rotation of secrets."""

import pytest
from api_harness import ApiHarness, cluster
from msgspec.structs import replace

from swarmlab.api import (
    HOUR,
    AcceptancePolicy,
    Annotations,
    BlacklistedCertificate,
    CAConfig,
    Changes,
    Cluster,
    ClusterSpec,
    DispatcherConfig,
    Driver,
    Duration,
    EncryptionConfig,
    EncryptionKey,
    ExternalCA,
    Filters,
    Instant,
    InvalidSpec,
    JoinTokens,
    KeyRotation,
    NotFound,
    OutOfSequence,
    Precondition,
    RaftConfig,
    RoleAdmissionPolicy,
    RootCA,
    RootRotation,
    TaskDefaults,
    Unsupported,
    Update,
)
from swarmlab.api.defaults import CLUSTER
from swarmlab.control_plane.manager.controlapi import choose_strategy, get_cluster, list_clusters, update_cluster
from swarmlab.edges.tls.x509 import cross_sign, make_root

PLAIN = cluster().spec
NONE = KeyRotation()
ROOT = "3" * 50
TOKENS = JoinTokens(f"SWMTKN-1-{ROOT}-{'w' * 25}", f"SWMTKN-1-{ROOT}-{'m' * 25}")


def updated(harness: ApiHarness, wanted: ClusterSpec, rotation: KeyRotation = NONE) -> Cluster:
    current = harness.view.cluster()
    harness.commit(
        update_cluster(harness.view, current.id, current.meta.version.index, wanted, rotation, harness.ids, harness.now)
    )
    return harness.view.cluster()


def keyed() -> Cluster:
    return replace(
        cluster(),
        root_ca=RootCA(
            ca_key=b"KEY",
            ca_cert=b"CERT",
            ca_cert_hash="sha256:0",
            join_tokens=TOKENS,
            root_rotation=RootRotation(ca_cert=b"NEW", ca_key=b"KEY2"),
        ),
        network_bootstrap_keys=(EncryptionKey(key=b"KEY3"),),
        unlock_keys=(EncryptionKey(subsystem="swarm-manager", key=b"KEY4"),),
    )


def test_no_key_is_shown(harness: ApiHarness) -> None:
    harness.put(keyed())
    shown = get_cluster(harness.view, cluster().id)
    assert "KEY" not in repr(shown)
    assert shown.root_ca.ca_cert == b"CERT"
    assert shown.root_ca.join_tokens == TOKENS
    assert (shown.defaultAddressPool, shown.subnetSize, shown.VXLANUDPPort) == (("10.0.0.0/8",), 24, 4789)
    assert list_clusters(harness.view) == (shown,)
    assert list_clusters(harness.view, Filters(names=("other",))) == ()
    current = harness.view.cluster()
    _, answer = update_cluster(harness.view, current.id, 1, current.spec, NONE, harness.ids, harness.now)
    assert "KEY" not in repr(answer)


def test_settings_change_at_the_right_version_alone(harness: ApiHarness) -> None:
    harness.put(keyed())
    wanted = replace(PLAIN, dispatcher=DispatcherConfig(heartbeat_period=Duration(2_000_000_000)))
    assert updated(harness, wanted).spec == wanted
    assert harness.view.cluster().root_ca == keyed().root_ca
    with pytest.raises(OutOfSequence):
        update_cluster(harness.view, cluster().id, 1, wanted, NONE, harness.ids, harness.now)
    with pytest.raises(NotFound, match="cluster x not found"):
        get_cluster(harness.view, "x")


@pytest.mark.parametrize(
    ("wanted", "about"),
    [
        (replace(PLAIN, annotations=Annotations("mine")), 'must be named "default"'),
        (replace(PLAIN, ca_config=CAConfig(node_cert_expiry=Duration(HOUR - 1))), "minimum certificate expiry"),
        (replace(PLAIN, ca_config=CAConfig(signing_ca_key=b"k")), "signing CA cert must also be provided"),
        (replace(PLAIN, dispatcher=DispatcherConfig(heartbeat_period=Duration(-1))), "negative"),
    ],
)
def test_bad_settings_are_refused(harness: ApiHarness, wanted: ClusterSpec, about: str) -> None:
    harness.put(cluster())
    with pytest.raises(InvalidSpec, match=about):
        updated(harness, wanted)


OLD = replace(
    PLAIN, raft=RaftConfig(keep_old_snapshots=3), acceptance_policy=AcceptancePolicy((RoleAdmissionPolicy(),))
)


@pytest.mark.parametrize(
    ("wanted", "about"),
    [
        (replace(PLAIN, raft=RaftConfig(heartbeat_tick=2)), r"raft.heartbeat_tick: 2 is not supported, wanted: 1, whi"),
        (replace(PLAIN, raft=RaftConfig(keep_old_snapshots=4)), r"raft.keep_old_snapshots: 4 is not supported"),
        (OLD, r"raft.keep_old_snapshots: 3"),
        (replace(OLD, raft=RaftConfig()), r"acceptance_policy.policies: set is not supported"),
    ],
)
def test_settings_that_nothing_acts_on_stay_as_they_are(harness: ApiHarness, wanted: ClusterSpec, about: str) -> None:
    """Clients send all settings back, so stored values and defaults are accepted."""
    harness.put(cluster())
    with pytest.raises(Unsupported, match=about):
        updated(harness, wanted)
    assert updated(harness, replace(PLAIN, raft=CLUSTER.raft)).spec.raft == CLUSTER.raft


def test_settings_of_earlier_versions_are_accepted(harness: ApiHarness) -> None:
    harness.put(replace(cluster(), spec=OLD))
    assert updated(harness, replace(OLD, task_defaults=TaskDefaults(Driver("local")))).spec.raft == OLD.raft


@pytest.mark.parametrize("trust", [CAConfig(force_rotate=1), CAConfig(signing_ca_cert=b"c", signing_ca_key=b"k")])
def test_a_cluster_without_an_authority_gets_none(harness: ApiHarness, trust: CAConfig) -> None:
    harness.put(cluster())
    with pytest.raises(Unsupported, match="root of trust"):
        updated(harness, replace(PLAIN, ca_config=trust))


ROOTS = [make_root(Instant(10**18)) for _ in range(2)]


def trusting(harness: ApiHarness) -> None:
    """Return a cluster with the first of ROOTS."""
    harness.now = Instant(10**18)
    harness.put(
        replace(cluster(), root_ca=RootCA(ca_key=ROOTS[0].ca_key, ca_cert=ROOTS[0].ca_cert, join_tokens=TOKENS))
    )


def test_a_requested_root_is_stored_in_the_spec(harness: ApiHarness) -> None:
    """The certificate authority rotates the root after the commit. The request only changes the spec."""
    trusting(harness)
    before = harness.view.cluster().root_ca
    fresh = replace(PLAIN, ca_config=CAConfig(force_rotate=1))
    assert updated(harness, fresh).spec.ca_config.force_rotate == 1
    wanted = replace(
        PLAIN, ca_config=CAConfig(signing_ca_cert=ROOTS[1].ca_cert, signing_ca_key=ROOTS[1].ca_key, force_rotate=2)
    )
    assert updated(harness, wanted).spec == wanted
    assert harness.view.cluster().root_ca == before
    # Clients get the spec without the key, and send it back like that.
    shown = get_cluster(harness.view, cluster().id).spec
    assert shown.ca_config.signing_ca_key == b""
    assert updated(harness, shown).spec == wanted
    # The current root may be requested without its key, to cancel a rotation.
    back = replace(PLAIN, ca_config=CAConfig(signing_ca_cert=ROOTS[0].ca_cert, force_rotate=3))
    assert updated(harness, back).spec == back


@pytest.mark.parametrize(
    ("trust", "error", "about"),
    [
        (CAConfig(signing_ca_cert=ROOTS[1].ca_cert), Unsupported, "signing_ca_key: none"),
        (CAConfig(signing_ca_cert=b"c", signing_ca_key=b"k"), InvalidSpec, "not PEM certificates"),
        (
            CAConfig(signing_ca_cert=ROOTS[1].ca_cert, signing_ca_key=ROOTS[0].ca_key),
            InvalidSpec,
            "not the key of the desired CA certificate",
        ),
        (
            CAConfig(signing_ca_cert=ROOTS[0].ca_cert, signing_ca_key=ROOTS[1].ca_key),
            InvalidSpec,
            "not the key of the desired CA certificate",
        ),
        (
            CAConfig(signing_ca_cert=ROOTS[0].ca_cert + ROOTS[1].ca_cert, signing_ca_key=ROOTS[0].ca_key),
            InvalidSpec,
            "2 certificates, wanted: one",
        ),
        (
            CAConfig(signing_ca_cert=cross_sign(ROOTS[0].ca_cert, ROOTS[0]), signing_ca_key=ROOTS[0].ca_key),
            InvalidSpec,
            "wanted: one with a new key",
        ),
        (CAConfig(external_cas=(ExternalCA(url="https://ca.example"),)), Unsupported, "https://ca.example"),
    ],
)
def test_unfit_roots_are_refused(harness: ApiHarness, trust: CAConfig, error: type[Exception], about: str) -> None:
    trusting(harness)
    with pytest.raises(error, match=about):
        updated(harness, replace(PLAIN, ca_config=trust))


def test_a_new_token_keeps_what_names_the_root(harness: ApiHarness) -> None:
    harness.put(keyed())
    tokens = updated(harness, PLAIN, KeyRotation(worker_join_token=True)).root_ca.join_tokens
    assert tokens.manager == TOKENS.manager
    assert tokens.worker.startswith(f"SWMTKN-1-{ROOT}-")
    assert len(tokens.worker.rpartition("-")[2]) == 25
    again = updated(harness, PLAIN, KeyRotation(worker_join_token=True, manager_join_token=True)).root_ca.join_tokens
    assert len({tokens.worker, again.worker, again.manager, tokens.manager}) == 4


def test_tokens_need_an_authority(harness: ApiHarness) -> None:
    harness.put(cluster())
    with pytest.raises(Precondition, match="no certificate authority"):
        updated(harness, PLAIN, KeyRotation(manager_join_token=True))


def test_locking_makes_a_key_and_unlocking_drops_it(harness: ApiHarness) -> None:
    other = EncryptionKey(subsystem="other")
    harness.put(replace(cluster(), unlock_keys=(other,)))
    locked = replace(PLAIN, encryption_config=EncryptionConfig(auto_lock_managers=True))
    first = updated(harness, locked).unlock_keys
    assert [key.subsystem for key in first] == ["other", "swarm-manager"]
    assert len(first[1].key) == 32
    assert updated(harness, locked).unlock_keys == first
    second = updated(harness, locked, KeyRotation(manager_unlock_key=True)).unlock_keys
    assert second[1].key != first[1].key
    assert updated(harness, PLAIN).unlock_keys == (other,)


def test_an_update_drops_black_list_entries_whose_time_is_over(harness: ApiHarness) -> None:
    harness.put(
        replace(
            cluster(),
            blacklisted_certificates={
                "old": BlacklistedCertificate(Instant(1)),
                "new": BlacklistedCertificate(Instant(10**18)),
                "for good": BlacklistedCertificate(),
            },
        )
    )
    harness.commit((Changes.atomic(Update(harness.view.cluster())), None))
    assert sorted(updated(harness, PLAIN).blacklisted_certificates) == ["for good", "new"]


CHOICE, HIDDEN = "priced url=https://bob:plum@example.org", "priced url=https://***@example.org"


def with_labels(labels: dict[str, str]) -> ClusterSpec:
    return replace(PLAIN, annotations=Annotations("default", labels))


@pytest.mark.parametrize(("pool", "label"), [("", "swarmlab.strategy"), ("fast", "swarmlab.strategy.pool.fast")])
def test_a_choice_with_a_login_is_refused(harness: ApiHarness, pool: str, label: str) -> None:
    harness.put(cluster())
    message = r"'priced url=https://\*\*\*@example.org' has a login in a URL.*--strategy NAME --set KEY=URL"
    with pytest.raises(InvalidSpec, match=message):
        choose_strategy(harness.view, pool, CHOICE, "ann", harness.now)
    with pytest.raises(InvalidSpec, match=message):
        updated(harness, with_labels({label: CHOICE}))


@pytest.mark.parametrize("label", ["swarmlab.strategy", "swarmlab.strategy.pool.fast"])
def test_a_stored_login_is_hidden_and_survives_an_update(harness: ApiHarness, label: str) -> None:
    harness.put(replace(cluster(), spec=with_labels({label: CHOICE, "own": CHOICE})))
    (shown,) = list_clusters(harness.view)
    assert shown.spec.annotations.labels == {label: HIDDEN, "own": CHOICE}
    for text in (HIDDEN, CHOICE):
        stored = updated(harness, with_labels({label: text, "new": CHOICE}))
        assert stored.spec.annotations.labels == {label: CHOICE, "new": CHOICE}
    assert updated(harness, with_labels({label: "spread"})).spec.annotations.labels == {label: "spread"}
