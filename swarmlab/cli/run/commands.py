"""`swarmlab` without a command: a whole cluster in the foreground, with a live view or a line for each event."""

import argparse
import asyncio
import os
import sys
import time
from collections import deque
from collections.abc import AsyncIterator, Coroutine, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.cli.completion.names import remove_names, write_names
from swarmlab.cli.connection.paths import runtime_directory, socket_path
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import count_text, print_line
from swarmlab.cli.output.table import on_terminal
from swarmlab.cli.parser import call_with_flags
from swarmlab.cli.run.arguments import shadow_names
from swarmlab.cli.run.process_options import begin_log, docker_api_config, metrics_config, stop_event
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import labels

if TYPE_CHECKING:
    from swarmlab.formats.compose.stack_file import Stack
    from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig

#: Seconds between two frames of the live view, and between two updates of the file with names.
_FRAME, _NAMES = 0.125, 0.25
#: Number of events for the live view.
_EVENTS = 200


async def run(options: argparse.Namespace) -> int:
    """Run a cluster until Ctrl-C or a signal, then stop it with all its tasks."""
    stack = _stack(options.stack)
    config = _config(options)
    from swarmlab.edges.process_table import kill_all_of
    from swarmlab.edges.time_slice import shorten_time_slice
    from swarmlab.own_cluster.local_cluster import EmbeddedCluster

    shorten_time_slice()
    cluster = EmbeddedCluster(config)
    # Before the start, there is no state directory, and no task.
    stop = stop_event(lambda: kill_all_of([cluster.state_dir.absolute()] if cluster.state_dir != Path() else []))
    plain = bool(options.plain) or not on_terminal()
    if options.log_format or options.log_level:
        if not plain and sys.stderr.isatty():
            raise UsageError("the live view uses the terminal: add --plain, or write the log to a file with 2>FILE")
        begin_log(options)
    async with cluster:
        async with _names_kept(cluster, _socket_of(cluster)):
            if stack is not None:
                await _deploy(cluster, stack)
            await (_show_plain if plain else _show_live)(cluster, stop)
        states = [task.status.state for task in cluster.view.tasks()]
        tasks = sum(api.TaskState.ASSIGNED <= state <= api.TaskState.RUNNING for state in states)
        services = len(cluster.view.services())
        print(f"stopping {tasks} tasks of {services} services ...", file=sys.stderr, flush=True)
    kept = f"the state is stored in {config.state_dir}" if config.state_dir else "no state was stored"
    print(f"stopped: {tasks} tasks, {_nodes(cluster)}; {kept}")
    return Exit.OK


def _config(options: argparse.Namespace) -> EmbeddedConfig:
    if options.sim_gpus and options.executor != "sim":
        raise UsageError(f"--sim-gpus with --executor {options.executor or 'auto'}, wanted: --executor sim")
    socket = socket_path(options.socket)
    from swarmlab.own_cluster.local_cluster import EmbeddedConfig

    return call_with_flags(
        EmbeddedConfig,
        options,
        parameters=labels("--set", options.set),
        plugins=tuple(options.plugin),
        shadow=shadow_names(options.shadow),
        state_dir=Path(options.state_dir).absolute() if options.state_dir else None,
        socket=socket,
        metrics=metrics_config(options, by_default=True),
        docker_api=docker_api_config(options),
    )


def _stack(file: str | None) -> Stack | None:
    """Read the stack to deploy at the start."""
    if not file:
        return None
    from swarmlab.formats.compose.stack_file import read_stack, stack_name

    return read_stack(file, stack_name(file))


def _socket_of(cluster: EmbeddedCluster) -> Path:
    socket = cluster.config.socket
    assert socket is not None, "a cluster in the foreground has a socket"
    return socket


async def _deploy(cluster: EmbeddedCluster, stack: Stack) -> None:
    """Deploy a stack through the control socket."""
    from swarmlab.cli.stack.commands import deploy_stack
    from swarmlab.edges.grpc.client import Client

    for text in stack.warnings:
        print_line(f"Warning: {text}", error=True)
    async with Client(_socket_of(cluster)) as client:
        await deploy_stack(client, stack)


def page_address(cluster: EmbeddedCluster) -> list[str]:
    """Return a line with the address of the page, if there is one."""
    return [f"In a browser: {cluster.metrics.page_url} (for Prometheus: /metrics, /sd)"] if cluster.metrics else []


def _warnings(cluster: EmbeddedCluster) -> list[str]:
    from swarmlab.own_cluster.daemon.executors import RESUMED_PROCESSES
    from swarmlab.plugin_host.notes.scale_down_notes import warn_of_movers

    found = []
    if cluster.why_simulated:
        found.append(f"Tasks are simulated: {cluster.why_simulated}.")
    if (cluster.config.executor, cluster.executor) == ("auto", "process"):
        found.append(RESUMED_PROCESSES)
    return [*found, *(f"{note.plugin}: {note.text}." for note in warn_of_movers(cluster.host.registry))]


def hints(cluster: EmbeddedCluster) -> list[str]:
    """Return commands to type in a second terminal."""
    socket = _socket_of(cluster)
    export = []
    if socket != runtime_directory() / socket.name or os.environ.get("SWARMLAB_SOCKET"):
        export = [f"  export SWARMLAB_SOCKET={socket}"]
    example = "busybox sleep 1000" if cluster.executor == "docker" else "any sleep 1000"
    last = f"w{cluster.config.workers}"
    lose = f"swarmlab node stop {last}; swarmlab node start {last}; " if cluster.config.workers else ""
    if cluster.docker_api is not None:
        export.append(f"  export DOCKER_HOST={cluster.docker_api.address}  # for the docker command")
    lacks = next(filter(None, (daemon.executor.lacks for daemon in cluster.daemons.values())), "")
    return [
        *(
            [f"Services have no virtual IPs, so their names resolve to the IPs of their tasks: {lacks}."]
            if lacks
            else []
        ),
        "In a second terminal:",
        *export,
        f"  swarmlab service create --name web --replicas 4 {example}",
        f"  swarmlab service ps web; {lose}swarmlab explain web.1",
    ]


async def _show_plain(cluster: EmbeddedCluster, stop: asyncio.Event) -> None:
    """Print a line for each event until `stop` is set."""
    from swarmlab.cli.diagnosis.events import event_line

    for line in page_address(cluster):
        print(line)
    print(
        f"swarmlab: strategy {cluster.strategy}, {_nodes(cluster)}, executor {cluster.executor}, "
        f"socket {_socket_of(cluster)}"
    )
    print("\n".join([*_warnings(cluster), *hints(cluster)]))
    print("Ctrl-C stops the cluster and all its tasks.", flush=True)

    async def follow() -> None:
        async for event in cluster.event_log.stream():
            print(event_line(event, colour=False), flush=True)

    await _until(stop, follow())


async def _show_live(cluster: EmbeddedCluster, stop: asyncio.Event) -> None:
    """Show the live view; redraw it after each change, and every second for the clock."""
    from rich.console import Console
    from rich.live import Live

    from swarmlab.cli.run.live_view import LiveFrame, frame

    console = Console()
    page, lines = page_address(cluster), hints(cluster)
    start = time.monotonic()
    events: deque[api.LabEvent] = deque(maxlen=_EVENTS)

    async def listen() -> None:
        async for event in cluster.event_log.stream():
            events.append(event)

    async def draw() -> None:
        drawn: object = None
        with Live(console=console, screen=True, auto_refresh=False) as live:
            while True:
                uptime = time.monotonic() - start
                seen = (cluster.view.version, events[-1].index if events else 0, int(uptime), console.size)
                if seen != drawn:
                    picture = LiveFrame(
                        cluster.view,
                        tuple(events),
                        cluster.strategy,
                        cluster.executor,
                        lines,
                        uptime,
                        page,
                        _warnings(cluster),
                    )
                    # In a thread: a terminal that takes no output (Ctrl-S) must not stop the cluster.
                    await asyncio.to_thread(live.update, frame(picture, console), refresh=True)
                    drawn = seen
                await asyncio.sleep(_FRAME)

    await _until(stop, listen(), draw())


async def _until(stop: asyncio.Event, *work: Coroutine[Any, Any, None]) -> None:
    """Run all of `work` until `stop` is set; an error in it ends the wait."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one) for one in work]
        waiting = group.create_task(stop.wait())
        waiting.add_done_callback(lambda _: [task.cancel() for task in tasks])


def _nodes(cluster: EmbeddedCluster) -> str:
    """Return the numbers of managers and workers as text."""
    workers = count_text(cluster.config.workers, "worker")
    return workers if cluster.config.managers == 1 else f"{cluster.config.managers} managers, {workers}"


@asynccontextmanager
async def _names_kept(cluster: EmbeddedCluster, socket: Path) -> AsyncIterator[None]:
    """Keep the file with names for shell completion up to date; remove it at the end."""
    changed = asyncio.Event()
    changed.set()
    watch = cluster.watch(None, lambda _: changed.set())

    async def write() -> None:
        written: object = None
        while True:
            await changed.wait()
            changed.clear()
            names = names_of(cluster)
            if names != written:
                write_names(socket, names)
                written = names
            await asyncio.sleep(_NAMES)

    try:
        async with asyncio.TaskGroup() as group:
            writer = group.create_task(write())
            yield
            writer.cancel()
    finally:
        watch.cancel()
        remove_names(socket)


def names_of(cluster: EmbeddedCluster) -> dict[str, list[str]]:
    """Return {kind: names} of the objects that a shell can complete."""
    view = cluster.view
    kinds: dict[str, Sequence[api.StoreObject]] = {
        "node": view.nodes(),
        "service": view.services(),
        "secret": view.secrets(),
        "config": view.configs(),
        "network": [network for network in view.networks() if not network.pending_delete],
    }
    found = {kind: sorted({api.name_of(one) for one in objects} - {""}) for kind, objects in kinds.items()}
    stacks = {service.spec.annotations.labels.get(STACK_LABEL, "") for service in view.services()}
    found["stack"] = sorted(stacks - {""})
    found["strategy"] = sorted(strategy.name for strategy in cluster.host.strategies())
    return found
