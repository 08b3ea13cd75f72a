"""The swarm commands that use the cluster: tokens, unlock key, settings, root certificate."""

import argparse
import base64
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, update_spec
from swarmlab.cli.connection.convergence import ProgressLine
from swarmlab.cli.output.formats import show_data
from swarmlab.formats.notation.errors import CommandError, UsageError
from swarmlab.formats.notation.key_values import read_bytes

_REMEMBER = (
    "Please remember to store this key in a password manager, since without it you\nwill not be able to restart the "
    "manager."
)


async def join_token(options: argparse.Namespace) -> None:
    """Show a join token; with --rotate replace it first."""
    role = api.NodeRole[options.role.upper()]
    async with connect(options) as client:
        if options.rotate:
            cluster = await get_cluster(client)
            rotation = api.KeyRotation(
                worker_join_token=role is api.NodeRole.WORKER, manager_join_token=role is api.NodeRole.MANAGER
            )
            await update_spec(client, cluster, cluster.spec, rotation=rotation)
        token = _token(await get_cluster(client), role)
        output = "name" if options.quiet else options.output
        if not show_data([token], {"role": options.role, "token": token}, output):
            if options.rotate:
                print(f"Successfully rotated {options.role} join token.\n")
            await show_join_command(client, role)


async def show_join_command(client: Client, role: api.NodeRole) -> None:
    """Print the command with which a node joins in this role."""
    token = _token(await get_cluster(client), role)
    print(f"To add a {role.name.lower()} to this swarm, run the following command:\n")
    print(f"    swarmlab swarm join --token {token} {(await client.node_process()).advertise_addr}\n")


def settings(spec: api.ClusterSpec, options: argparse.Namespace) -> api.ClusterSpec:
    """Return `spec` with the settings from the flags of `swarm init` or `swarm update`."""

    def given(present: Any, **values: Any) -> Any:
        return replace(present, **{name: value for name, value in values.items() if value is not None})

    return replace(
        spec,
        orchestration=given(spec.orchestration, task_history_retention_limit=options.task_history_limit),
        dispatcher=given(spec.dispatcher, heartbeat_period=options.dispatcher_heartbeat),
        ca_config=given(spec.ca_config, node_cert_expiry=options.cert_expiry),
        encryption_config=given(spec.encryption_config, auto_lock_managers=options.autolock),
        raft=given(spec.raft, snapshot_interval=options.snapshot_interval, keep_old_snapshots=options.max_snapshots),
    )


async def update(options: argparse.Namespace) -> None:
    """Change the settings of the swarm."""
    names = (
        "autolock",
        "cert_expiry",
        "dispatcher_heartbeat",
        "task_history_limit",
        "snapshot_interval",
        "max_snapshots",
    )
    if all(getattr(options, name) is None for name in names):
        *flags, last = (f"--{name.replace('_', '-')}" for name in names)
        raise UsageError(f"nothing to change; add {', '.join(flags)} or {last}", "swarmlab swarm update")
    async with connect(options) as client:
        cluster = await get_cluster(client)
        spec = settings(cluster.spec, options)
        await update_spec(client, cluster, spec)
        print("Swarm updated.")
        locks = spec.encryption_config.auto_lock_managers
        if locks and not cluster.spec.encryption_config.auto_lock_managers:
            await show_unlock_key(client)


async def unlock_key(options: argparse.Namespace) -> None:
    """Show the unlock key; with --rotate replace it first."""
    async with connect(options) as client:
        if options.rotate:
            cluster = await get_cluster(client)
            if not cluster.spec.encryption_config.auto_lock_managers:
                raise api.Precondition("there is no unlock key: autolock is off; 'swarm update --autolock' enables it")
            rotation = api.KeyRotation(manager_unlock_key=True)
            await update_spec(client, cluster, cluster.spec, rotation=rotation)
        key = await get_unlock_key(client)
        if not show_data([key], {"unlock_key": key}, "name" if options.quiet else options.output):
            if options.rotate:
                print("Successfully rotated manager unlock key.\n")
            await show_unlock_key(client)


async def show_unlock_key(client: Client) -> None:
    """Print the unlock key and its use."""
    print("To unlock a swarm manager after it restarts, run the `swarmlab swarm unlock`")
    print(f"command and provide the following key:\n\n    {await get_unlock_key(client)}\n\n{_REMEMBER}")


async def get_unlock_key(client: Client) -> str:
    """Return the unlock key in the form that users see.

    Raises:
        Precondition: Autolock is off.
    """
    key = await client.get_unlock_key()
    if not key:
        raise api.Precondition("there is no unlock key: autolock is off; 'swarmlab swarm update --autolock' enables it")
    return f"SWMKEY-1-{base64.b64encode(key).decode().rstrip('=')}"


async def ca(options: argparse.Namespace) -> None:
    """Print the root certificate; with --rotate replace it first, and wait until all nodes have new certificates."""
    if not options.rotate:
        for flag in ("ca_cert", "ca_key", "cert_expiry", "detach"):
            if getattr(options, flag) is not None:
                raise UsageError(f"--{flag.replace('_', '-')} needs --rotate", "swarmlab swarm ca")
    async with connect(options) as client:
        if options.rotate:
            await _rotate(client, options)
            if options.detach:
                return
            await _wait_for_rotation(client, quiet=bool(options.quiet))
        cluster = await get_cluster(client)
    root = cluster.root_ca
    document = {"ca_cert": root.ca_cert.decode(), "ca_cert_hash": root.ca_cert_hash}
    if not show_data([root.ca_cert_hash], document, options.output):
        print(root.ca_cert.decode(), end="")


async def _rotate(client: Client, options: argparse.Namespace) -> None:
    cluster = await get_cluster(client)
    config = cluster.spec.ca_config
    if options.cert_expiry is not None:
        config = replace(config, node_cert_expiry=options.cert_expiry)
    if options.ca_cert is not None:
        config = replace(
            config,
            signing_ca_cert=read_bytes(options.ca_cert, "--ca-cert "),
            signing_ca_key=read_bytes(options.ca_key, "--ca-key ") if options.ca_key else b"",
        )
    elif options.ca_key is not None:
        raise UsageError("--ca-key needs --ca-cert", "swarmlab swarm ca")
    else:
        config = replace(config, signing_ca_cert=b"", signing_ca_key=b"", force_rotate=config.force_rotate + 1)
    spec = replace(cluster.spec, ca_config=config)
    await update_spec(client, cluster, spec)


async def _wait_for_rotation(client: Client, *, quiet: bool) -> None:
    """Wait until the rotation has ended, and print its progress."""
    progress = ProgressLine(quiet=quiet)
    # The first message confirms the subscription: all later commits are received.
    changes = api.WatchActionKind(api.WatchActionKind.WATCH_ACTION_UPDATE | api.WatchActionKind.WATCH_ACTION_REMOVE)
    async for _ in client.watch(tuple(api.WatchEntry(kind=kind, action=changes) for kind in ("cluster", "node"))):
        cluster = await get_cluster(client)
        if _is_root_current(cluster):
            progress.close()
            return
        if cluster.root_ca.root_rotation is not None:  # Otherwise the new root certificate does not exist yet.
            progress.update(_progress(await client.list_nodes(), cluster.root_ca.root_rotation.ca_cert))
    raise CommandError("the connection ended before the rotation; 'swarmlab swarm ca' shows the present root")


def _is_root_current(cluster: api.Cluster) -> bool:
    """Return whether the cluster uses the root certificate that its settings request, and no rotation runs."""
    from swarmlab.api.x509_checks import same_certificates

    config, root = cluster.spec.ca_config, cluster.root_ca
    return (
        root.root_rotation is None
        and root.last_forced_rotation == config.force_rotate
        and (not config.signing_ca_cert or same_certificates(config.signing_ca_cert, root.ca_cert))
    )


def nodes_certified_by(nodes: Sequence[api.Node], root: bytes) -> frozenset[api.NodeId]:
    """Return the nodes that have a certificate of this root (PEM)."""
    from cryptography import x509
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    issuer = x509.load_pem_x509_certificate(root).public_key()
    key = issuer.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    known = ((node.id, node.description.tls_info if node.description is not None else None) for node in nodes)
    return frozenset(node for node, tls in known if tls is not None and tls.cert_issuer_public_key == key)


def _progress(nodes: Sequence[api.Node], new_root: bytes) -> str:
    """Return how many nodes have a certificate of the new root (PEM), and which do not."""
    done = nodes_certified_by(nodes, new_root)
    late = sorted(api.name_of(node) or node.id for node in nodes if node.id not in done)
    missing = f"; not yet: {', '.join(late)}" if late else ""
    return f"root rotation: {len(nodes) - len(late)} of {len(nodes)} nodes have a certificate of the new root{missing}"


async def get_cluster(client: Client) -> api.Cluster:
    """Return the cluster object. Raises Precondition if there is none yet."""
    clusters = await client.list_clusters()
    if not clusters:
        raise api.Precondition("the cluster has no leader yet; repeat the command in some seconds")
    return clusters[0]


def _token(cluster: api.Cluster, role: api.NodeRole) -> str:
    tokens = cluster.root_ca.join_tokens
    found = tokens.manager if role is api.NodeRole.MANAGER else tokens.worker
    if not found:
        raise api.Precondition(
            "a cluster in one process has no join tokens; stop it, then 'swarmlab swarm init' creates a swarm with them"
        )
    return found
