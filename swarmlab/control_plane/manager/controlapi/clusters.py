"""The cluster object: its settings and keys. Keys are redacted in all answers."""

import random
import re
from datetime import UTC, datetime

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import ADDRESS_POOL, CLUSTER_NAME, SUBNET_SIZE, VXLAN_UDP_PORT
from swarmlab.api.logins import has_login, hide_logins
from swarmlab.api.validation import check_cluster_spec
from swarmlab.control_plane.manager.controlapi.lookup import EVERYTHING, filter_objects, get_object, get_object_at
from swarmlab.control_plane.manager.controlapi.nodes import current_blacklist
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.discovery.registry import (
    STRATEGY_LABEL,
    by_label,
    choices_of,
    parse_choice,
    upgrade_choice,
    with_choice,
)

_POOL = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
#: Shortest validity of a node certificate. Source: SwarmKit `ca.MinNodeCertExpiration`.
MIN_NODE_CERT_EXPIRY = api.Duration(api.HOUR)


def get_cluster(view: Snapshot, cluster_id: api.ClusterId) -> api.Cluster:
    """Return the cluster with this id, redacted."""
    return redact_cluster(get_object(view, api.Cluster, cluster_id))


def list_clusters(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Cluster, ...]:
    """Return the matching clusters, redacted. There is only one cluster object."""
    return filter_objects(map(redact_cluster, view.all(api.Cluster)), filters)


def update_cluster(
    view: Snapshot,
    cluster_id: api.ClusterId,
    version: int,
    spec: api.ClusterSpec,
    rotation: api.KeyRotation,
    ids: random.Random,
    now: api.Instant,
) -> tuple[api.Changes, api.Cluster]:
    """Change the settings of the cluster and, on request, rotate its secrets. The answer is redacted.

    Raises:
        Precondition: Join tokens are to be rotated, but the cluster has no certificate authority.
        Unsupported: The root certificate is to be changed, but the cluster has no certificate authority, or an external
            one is requested; or nothing acts on a changed setting.
    """
    cluster = get_object_at(view, api.Cluster, cluster_id, version)
    _check_spec(spec)
    check_cluster_spec(spec, cluster.spec)
    spec = replace(spec, ca_config=_with_known_key(spec.ca_config, cluster.spec.ca_config))
    spec = replace(spec, annotations=_with_known_logins(spec.annotations, cluster.spec.annotations))
    spec = replace(spec, annotations=_without_stale_choosers(spec.annotations, cluster.spec.annotations))
    _check_trust(cluster, spec.ca_config, now)
    updated = replace(
        cluster,
        spec=spec,
        root_ca=_with_tokens(cluster.root_ca, rotation, ids),
        unlock_keys=_unlock_keys(cluster, spec, rotation, ids),
        blacklisted_certificates=current_blacklist(cluster, now),
    )
    return api.Changes.atomic(api.Update(updated)), redact_cluster(updated)


def choose_strategy(
    view: Snapshot, pool: str, choice: str, by: str, now: api.Instant
) -> tuple[api.Changes, api.Cluster]:
    """Choose the strategy of a pool of nodes, or of the cluster if `pool` is empty.

    `choice` is "NAME KEY=VALUE ..."; empty, it removes the earlier one. The strategy need not exist.

    Raises InvalidSpec also if the name of the pool has characters that labels do not allow, or a URL has a login.
    """
    cluster = view.cluster()
    if cluster is None:
        raise api.NotFound("cluster not found")
    if pool and not _POOL.fullmatch(pool):
        raise api.InvalidSpec(f"pool {pool!r}, wanted: letters, digits, '.', '-' and '_'")
    _refuse_login(choice)
    text = parse_choice(choice).text if choice else ""
    if (kept := upgrade_choice(text)) != text:  # Later checks read the label, which drops such a parameter.
        raise api.InvalidSpec(f"strategy {text!r} has a parameter that was removed, wanted: {kept!r}")
    annotations = cluster.spec.annotations
    labels = with_choice(annotations.labels, pool, text, f"{by or 'somebody'} {_format_time(now)}")
    updated = replace(cluster, spec=replace(cluster.spec, annotations=replace(annotations, labels=labels)))
    return api.Changes.atomic(api.Update(updated)), redact_cluster(updated)


def _refuse_login(choice: str) -> None:
    if has_login(choice):
        raise api.InvalidSpec(
            f"strategy {hide_logins(choice)!r} has a login in a URL, wanted: none, since the cluster stores this "
            "choice as a label; start each manager with '--strategy NAME --set KEY=URL' instead"
        )


def hide_choice_logins(annotations: api.Annotations) -> api.Annotations:
    """Return the annotations without the logins of URLs in the labels that select a strategy."""
    hidden = {key: hide_logins(text) for key, text in annotations.labels.items() if key.startswith(STRATEGY_LABEL)}
    return replace(annotations, labels={**annotations.labels, **hidden}) if hidden else annotations


def _with_known_logins(requested: api.Annotations, present: api.Annotations) -> api.Annotations:
    """Add the logins that an earlier release has stored, since clients send them back hidden. Refuse a new login."""
    shown, labels = hide_choice_logins(present).labels, dict(requested.labels)
    for key, text in requested.labels.items():
        if text in (shown.get(key), present.labels.get(key)):
            labels[key] = present.labels[key]
        elif key.startswith(STRATEGY_LABEL):
            _refuse_login(text)
    return replace(requested, labels=labels)


def _format_time(now: api.Instant) -> str:
    return datetime.fromtimestamp(now // api.SECOND, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def redact_cluster(cluster: api.Cluster) -> api.Cluster:
    """Return the cluster without its secrets.

    Fields are copied one by one, so that a new field stays hidden until it is added here.
    """
    spec = cluster.spec
    return api.Cluster(
        id=cluster.id,
        meta=cluster.meta,
        spec=replace(
            spec,
            annotations=hide_choice_logins(spec.annotations),
            ca_config=replace(spec.ca_config, signing_ca_key=b""),
        ),
        root_ca=api.RootCA(
            ca_cert=cluster.root_ca.ca_cert,
            ca_cert_hash=cluster.root_ca.ca_cert_hash,
            join_tokens=cluster.root_ca.join_tokens,
            last_forced_rotation=cluster.root_ca.last_forced_rotation,
            root_rotation=None
            if cluster.root_ca.root_rotation is None
            else replace(cluster.root_ca.root_rotation, ca_key=b""),
        ),
        blacklisted_certificates=cluster.blacklisted_certificates,
        fips=cluster.fips,
        defaultAddressPool=cluster.defaultAddressPool or ADDRESS_POOL,
        subnetSize=cluster.subnetSize or SUBNET_SIZE,
        VXLANUDPPort=cluster.VXLANUDPPort or VXLAN_UDP_PORT,
    )


def _check_spec(spec: api.ClusterSpec) -> None:
    if spec.annotations.name != CLUSTER_NAME:
        raise api.InvalidSpec(f'modification of cluster name is not allowed: swarm spec must be named "{CLUSTER_NAME}"')
    expiry = spec.ca_config.node_cert_expiry
    if expiry is not None and expiry < MIN_NODE_CERT_EXPIRY:
        raise api.InvalidSpec("minimum certificate expiry time is: 1h0m0s")
    period = spec.dispatcher.heartbeat_period
    if period is not None and period < 0:
        raise api.InvalidSpec("heartbeat time period cannot be a negative duration")


def _check_trust(cluster: api.Cluster, requested: api.CAConfig, now: api.Instant) -> None:
    """Check that a new root certificate comes with its key, so that the managers can sign with it.

    The certificate authority then starts the rotation, after the commit.
    """
    if requested.signing_ca_key and not requested.signing_ca_cert:
        raise api.InvalidSpec("if a signing CA key is provided, the signing CA cert must also be provided")
    present, root = cluster.spec.ca_config, cluster.root_ca
    for name in ("signing_ca_cert", "signing_ca_key", "external_cas", "force_rotate"):
        if getattr(requested, name) != getattr(present, name) and not root.ca_key:
            raise api.Unsupported(
                f"ca_config.{name}: this cluster has no certificate authority, so its root of trust cannot be changed"
            )
    if requested.external_cas:
        urls = ", ".join(ca.url for ca in requested.external_cas)
        raise api.Unsupported(
            f"ca_config.external_cas: {urls}: not supported, the managers sign certificates themselves"
        )
    if not requested.signing_ca_cert or requested == present:
        return
    # A slow import, which simulations do not need.
    from swarmlab.api.x509_checks import check_signing_root, key_subject, same_certificates, subject_of, subjects_of

    if same_certificates(requested.signing_ca_cert, root.ca_cert):
        # The current root needs no key in the request, which may for example end a rotation.
        if requested.signing_ca_key and key_subject(requested.signing_ca_key) != key_subject(root.ca_key):
            raise api.InvalidSpec("the desired CA key is not the key of the desired CA certificate")
        return
    if not requested.signing_ca_key:
        raise api.Unsupported(
            "ca_config.signing_ca_key: none, wanted: the key of signing_ca_cert, since certificates are signed here"
        )
    check_signing_root(requested.signing_ca_cert, requested.signing_ca_key, now)
    if subject_of(requested.signing_ca_cert).public_key in {
        subject.public_key for subject in subjects_of(root.ca_cert)
    }:
        raise api.InvalidSpec("the desired CA certificate has the key of the present one, wanted: one with a new key")


def _without_stale_choosers(requested: api.Annotations, present: api.Annotations) -> api.Annotations:
    """Remove the chooser of strategies that changed, if the client only sent back the earlier chooser."""
    changed = choices_of(requested.labels).changed(choices_of(present.labels))
    stale = {label for label in (by_label(pool) for pool, _, _ in changed) if label in present.labels}
    stale = {label for label in stale if requested.labels.get(label) == present.labels[label]}
    return replace(requested, labels={key: text for key, text in requested.labels.items() if key not in stale})


def _with_known_key(requested: api.CAConfig, present: api.CAConfig) -> api.CAConfig:
    """Add the stored signing key. Clients send back the settings as they were shown, without it."""
    if (
        requested.signing_ca_key
        or not requested.signing_ca_cert
        or requested.signing_ca_cert != present.signing_ca_cert
    ):
        return requested
    return replace(requested, signing_ca_key=present.signing_ca_key)


def _with_tokens(root: api.RootCA, rotation: api.KeyRotation, ids: random.Random) -> api.RootCA:
    if not (rotation.worker_join_token or rotation.manager_join_token):
        return root
    tokens = root.join_tokens
    if not tokens.worker or not tokens.manager:
        raise api.Precondition("join tokens cannot be rotated: this cluster has no certificate authority")
    return replace(
        root,
        join_tokens=api.JoinTokens(
            worker=api.with_new_secret(tokens.worker, ids) if rotation.worker_join_token else tokens.worker,
            manager=api.with_new_secret(tokens.manager, ids) if rotation.manager_join_token else tokens.manager,
        ),
    )


def _unlock_keys(
    cluster: api.Cluster, spec: api.ClusterSpec, rotation: api.KeyRotation, ids: random.Random
) -> tuple[api.EncryptionKey, ...]:
    """Return the unlock keys: a new one when locking starts or the key is rotated, none without locking."""
    others = tuple(key for key in cluster.unlock_keys if key.subsystem != api.UNLOCK_SUBSYSTEM)
    if not spec.encryption_config.auto_lock_managers:
        return others
    if len(others) < len(cluster.unlock_keys) and not rotation.manager_unlock_key:
        return cluster.unlock_keys
    return (*others, api.new_unlock_key(ids))
