"""Finds the control socket for a command with --kube: that of a running `attach`, or one for this command alone."""

import argparse
import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.attachment import plugin_fields, temporary_socket, wait_for_moves
from swarmlab.cli.connection.paths import runtime_directory
from swarmlab.cli.exit_codes import Unreachable
from swarmlab.cli.output.formats import print_line
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.grpc.sockets import is_alive
from swarmlab.edges.kubernetes import KubernetesError, connect_kubernetes
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.formats.notation.errors import CommandError

_POLL_SECONDS = 0.2
_WRITING = (
    "rebalance apply",
    "rebalance pause",
    "rebalance resume",
    "rebalance set",
    "plugin disable",
    "plugin enable",
)


@asynccontextmanager
async def kubernetes_socket(options: argparse.Namespace, usual: Path) -> AsyncIterator[Path]:
    """Yield the control socket of the cluster that --kube names, as long as the command runs.

    That is `usual` if the process there is attached to the same API server. Otherwise the command attaches itself, and
    only `rebalance apply` takes the Lease, and `rebalance resume` if it carries a halt or a pause.
    `options.namespace` becomes that of the context.

    Raises:
        Unreachable: The API server does not answer, or refuses this user.
    """
    moving = None
    async with CleanupStack() as stack:
        with as_unreachable():
            client = await connect_kubernetes(options.kube)
            stack.push_async_callback(client.close)
            options.namespace = client.namespace
            running = await _read_status(usual)
            if running is not None and running.kubernetes is not None and running.attached == client.server:
                path = usual
                if running.kubernetes.watch_error:
                    print_line(f"Warning: the state is out of date: {running.kubernetes.watch_error}", error=True)
            else:
                from swarmlab.attached.kubernetes import AttachedKubernetes, KubernetesConfig
                from swarmlab.attached.kubernetes.attached_kubernetes import read_lease_note

                acts = options.words == "rebalance apply"
                if acts:
                    wait_for_moves(options)
                path = stack.enter_context(temporary_socket())
                config = KubernetesConfig(
                    socket=path, failures_dir=runtime_directory(), context=options.kube, acts=acts
                )
                resumes = options.words == "rebalance resume" and bool(await read_lease_note(client, config))
                config = replace(
                    config,
                    acts=acts or resumes,
                    keeps_holds=acts or resumes,
                    writes_state=options.words in _WRITING,
                    **plugin_fields(options),
                )
                cluster = await stack.enter_async_context(AttachedKubernetes(config, client))
                moving = cluster.core if acts else None
                if acts:
                    cluster.shared.check_readable()
                if resumes and not cluster.core.is_acting and not cluster.shared.attached_host:
                    raise api.Precondition(f"this process cannot resume the rebalancer: {cluster.core.why_not_acting}")
                is_unheard = cluster.shared.exists and not cluster.shared.attached_host and not config.acts
                if config.writes_state and is_unheard and (holder := cluster.status.lease_holder):
                    raise api.Precondition(
                        f"{holder} holds the Lease, but does not use the ConfigMap swarmlab-state; run the command "
                        "beside that process, or upgrade it and its RBAC rules"
                    )
                where = f"runs on {host}" if (host := cluster.shared.attached_host) else "does not run here for it"
                print_line(f"This is {cluster.description}; 'swarmlab attach' {where}.", error=True)
                for name, why in cluster.status.unreadable.items():
                    print_line(f"Warning: the {name} cannot be read, and is skipped: {why}", error=True)
        was_halted = moving is not None and moving.rebalance_status().halted
        if moving is not None and moving.has_open_moves:
            print_line("An earlier process has left moves; this one ends them first.", error=True)
            await _wait_while(lambda: moving.has_open_moves, options.timeout)
        yield path
        if moving is not None and not was_halted and (halted := moving.rebalance_status().halted):
            raise CommandError(f"the rebalancer is halted: {halted}; 'swarmlab rebalance resume' ends that")


async def _wait_while(is_open: Callable[[], bool], limit: api.Duration) -> None:
    """Wait for the end of earlier moves. A `limit` of 0 is none."""
    time = asyncio.get_running_loop().time
    deadline = time() + limit / api.SECOND
    while is_open():
        if limit and time() >= deadline:
            raise CommandError(f"the earlier moves have not ended within {api.format_duration(limit)}")
        await asyncio.sleep(_POLL_SECONDS)


@contextmanager
def as_unreachable() -> Iterator[None]:
    """Raise `Unreachable` for an error of the connection to Kubernetes, which may come in an exception group."""
    try:
        yield
    except (KubernetesError, ExceptionGroup) as raised:
        error = api.single_exception(raised)
        if not isinstance(error, KubernetesError):
            raise
        raise Unreachable(str(error)) from error


async def _read_status(path: Path) -> api.LabStatus | None:
    """Return the status of the cluster at this socket; None if there is none."""
    if not is_alive(path):
        return None
    async with Client(path) as client:
        try:
            return await client.status()
        except api.NotLeader, api.Precondition, api.Unsupported:  # A node without a leader, or without a swarm.
            return None
