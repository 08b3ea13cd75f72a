"""`attach`: stays beside a Docker Swarm or a Kubernetes cluster."""

import argparse
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from zlib import crc32

from swarmlab import api
from swarmlab.cli.connection.paths import runtime_directory, socket_path, state_directory
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import count_text
from swarmlab.cli.parser import call_with_flags
from swarmlab.cli.run.arguments import shadow_names
from swarmlab.cli.run.process_options import begin_log, metrics_config, stop_event
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.formats.kubernetes import watchdog
from swarmlab.formats.notation.errors import CommandError
from swarmlab.formats.notation.key_values import labels
from swarmlab.formats.notation.terminal import printable

if TYPE_CHECKING:
    from swarmlab.serving.attached_cluster import AttachedCluster


async def attach(options: argparse.Namespace) -> int:
    """Follow the cluster until a signal."""
    shared = {
        "socket": socket_path(options.socket),
        "parameters": labels("--set", options.set),
        "plugins": tuple(options.plugin),
        "settings": _settings(options),
        "shadow": shadow_names(options.shadow),
        "metrics": metrics_config(options, by_default=True),
    }
    begin_log(options)
    stop = stop_event()
    async with (_swarm if options.kube is None else _kubernetes)(options, shared) as cluster:
        if cluster.shared.error is not None:
            _say(f"warning: settings are stored only in {cluster.config.state_dir}: {cluster.shared.error}")
        if cluster.registry.moving_plugins:
            _say(f"moves are proposed by {', then '.join(cluster.registry.proposer_names)}")
        for name in dict.fromkeys(hook.plugin for hook in cluster.registry.hooks.scale_downs):
            _say(f"warning: swarmlab_scale_down of {name} is not called, since the cluster chooses for itself")
        if cluster.metrics is not None:
            _say(f"page {cluster.metrics.page_url}, metrics {cluster.metrics.url}/metrics")
        await stop.wait()
    _say("stopped")
    return Exit.OK


def _say(text: str) -> None:
    print(printable(f"swarmlab: {text}"), flush=True)


@asynccontextmanager
async def _swarm(options: argparse.Namespace, shared: dict[str, Any]) -> AsyncIterator[AttachedCluster]:
    """Attach to a Docker Swarm, and print what happens there. `shared`: fields of every configuration.

    Raises:
        CommandError: After the end, a rollback can stall.
    """
    from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig

    state_dir = state_directory(options.state_dir or str(state_directory() / "attached"))
    config = call_with_flags(SwarmConfig, options, state_dir=state_dir, failures_dir=runtime_directory(), **shared)
    async with AttachedSwarm(config) as swarm:
        _say(f"attached to {swarm.description}, socket {config.socket}")
        if swarm.swarmkit is not None:
            _say(f"tasks are followed at SwarmKit's control socket {swarm.swarmkit.path}")
        status = swarm.core.rebalance_status()
        _say(_describe_moves("task", status, options))
        if count := len(status.unknown_images):
            images = "their images cannot be read from the manager or a registry; 'swarmlab doctor' names them"
            _say(f"{count_text(count, 'service')} will not move: {images}")
        if status.advice:
            _say(status.advice)
        yield swarm
    if swarm.unsafe_rollbacks:
        lines = [each.format() for each in swarm.unsafe_rollbacks]
        if config.docker:
            lines.append(f"These commands need DOCKER_HOST={config.docker}")
        raise CommandError("\n".join(lines))


@asynccontextmanager
async def _kubernetes(options: argparse.Namespace, shared: dict[str, Any]) -> AsyncIterator[AttachedCluster]:
    """Attach to a Kubernetes cluster, and print what happens there. `shared`: fields of every configuration."""
    from swarmlab.attached.kubernetes import AttachedKubernetes, KubernetesConfig
    from swarmlab.cli.connection.kubernetes_attachment import as_unreachable
    from swarmlab.edges.kubernetes import connect_kubernetes

    async with CleanupStack() as stack:
        with as_unreachable():
            client = await connect_kubernetes(options.kube)
            stack.push_async_callback(client.close)
            state_dir = state_directory(options.state_dir or str(server_directory(client.server)))
            own = {"state_dir": state_dir, "context": options.kube, "acts": not options.read_only}
            own |= {"default_spread": not options.no_default_spread, "writes_state": not options.read_only}
            config = call_with_flags(KubernetesConfig, options, **own, **shared)
            cluster = await stack.enter_async_context(AttachedKubernetes(config, client))
        _say(f"attached to {cluster.description}, socket {config.socket}")
        if config.acts:
            pods = "pods with the gate swarmlab.io/placement or with 'schedulerName: swarmlab'"
            _say(f"strategy {cluster.registry.initial.name} places {pods}")
            if cause := cluster.why_not_spread:
                _say(f"{cause} gives up the default spreading of Kubernetes: all replicas may share a zone, or a node")
            _say(_describe_moves("pod", cluster.core.rebalance_status(), options))
            for text in _limits(cluster.status, config.queue):
                _say(text)
        else:
            _say("it only reads: no pod is placed or moved")
        status = cluster.status
        if risk := watchdog.describe_risk(status):
            _say(f"warning: {risk}; {watchdog.REMEDIES[status.watchdog]}")
        else:
            _say(watchdog.NOTES[status.watchdog])
        yield cluster


def _limits(status: api.KubernetesStatus, queue: str) -> Iterator[str]:
    """Yield what a process that should act does not do."""
    if queue:
        yield f"queue {queue} only holds jobs back: on Kubernetes, it preempts none"
    if status.missing_rights:
        yield f"RBAC permissions are missing: {', '.join(status.missing_rights)}; 'swarmlab doctor' names the remedy"
    if status.lease_error:
        yield f"it does not act yet: {status.lease_error}"
    elif not status.is_acting:
        yield f"it stands by while {status.lease_holder} holds the Lease {status.lease}"


def server_directory(server: str) -> Path:
    """Return the default state directory for the cluster with this API server."""
    # The readable part may be the same for two clusters.
    name = re.sub(r"[^A-Za-z0-9.]+", "-", server.partition("://")[2])[:100].strip("-.")
    return state_directory() / "kubernetes" / f"{name}-{crc32(server.encode()):08x}"


def _describe_moves(noun: str, status: api.RebalanceStatus, options: argparse.Namespace) -> str:
    """Say when tasks or pods move. A pause or a halt may be left from the last process."""
    if status.conflict:
        return f"no {noun} is moved: {status.conflict}"
    if reason := status.paused or status.halted:
        state = "paused" if status.paused else "halted"
        return f"no {noun} is moved: the rebalancer is {state}: {reason}; 'swarmlab rebalance resume' ends that"
    if options.trial:
        return f"{noun}s move on 'swarmlab rebalance apply'; this dry run logs the moves that --auto would make"
    return f"{noun}s move by themselves" if options.auto else f"{noun}s move on 'swarmlab rebalance apply'"


def _settings(options: argparse.Namespace) -> dict[str, str]:
    """Return the settings of the rebalancer that flags give. Raises `InvalidSpec` for a wrong value."""
    from swarmlab.scheduling.rebalancer.settings import RebalancerSettings, with_settings

    given = {
        "allow": ",".join(options.allow),
        "shared": ",".join(options.shared),
        "only-labelled": "true" if options.only_labelled else "",
        "return-wait": "" if options.return_wait is None else api.format_duration(options.return_wait),
    }
    settings = {key: value for key, value in given.items() if value}
    with_settings(RebalancerSettings(), settings)
    return settings
