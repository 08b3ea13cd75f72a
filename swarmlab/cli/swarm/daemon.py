"""`daemon`: the node process in the foreground."""

import argparse
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab.cli.connection.paths import state_directory
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import call_with_flags
from swarmlab.cli.run.arguments import shadow_names
from swarmlab.cli.run.process_options import begin_log, docker_api_config, metrics_config, stop_event
from swarmlab.cli.swarm.background import LOG
from swarmlab.formats.notation.key_values import labels

if TYPE_CHECKING:
    from swarmlab.own_cluster.daemon import DaemonConfig

#: How long the unix socket of the Docker API waits for the next process: containers may have mounted it.
LINGER_SECONDS = 60.0


async def daemon(options: argparse.Namespace) -> int:
    """Run the node process until a signal. Containers continue to run after it."""
    config = daemon_config(options)
    from swarmlab.edges.loop_driver import freeze_gc
    from swarmlab.edges.time_slice import shorten_time_slice
    from swarmlab.own_cluster.daemon import Daemon
    from swarmlab.own_cluster.daemon.executors import RESUMED_PROCESSES

    # The log goes to standard error: to a terminal, a journal or DIR/daemon.log.
    begin_log(options, config.state_dir / LOG)
    shorten_time_slice()
    stop = stop_event()
    async with Daemon(config) as process:
        freeze_gc()
        _announce(f"daemon of {config.state_dir}, socket {process.socket}")
        if (config.executor, process.executor.name) == ("auto", "process"):
            _announce(RESUMED_PROCESSES)
        if process.docker_api is not None:
            _announce(f"for the docker command: export DOCKER_HOST={process.docker_api.address}")
        if process.metrics is not None:
            _announce(f"metrics {process.metrics.url}/metrics")
        await stop.wait()
        process.prepare_restart()
    _announce("stopped")
    return Exit.OK


def _announce(text: str) -> None:
    with suppress(OSError):  # The output may be a log on a full disk, which the node reports itself.
        print(f"swarmlab: {text}", flush=True)


def daemon_config(options: argparse.Namespace) -> DaemonConfig:
    """Return the configuration for the flags."""
    from swarmlab.own_cluster.daemon import DaemonConfig

    return call_with_flags(
        DaemonConfig,
        options,
        state_dir=Path(state_directory(options.state_dir)),
        parameters=labels("--set", options.set),
        names_strategy=bool(options.strategy),
        plugins=tuple(options.plugin),
        shadow=shadow_names(options.shadow),
        tick_ms=options.tick,
        heartbeat_ticks=options.heartbeat_tick,
        election_ticks=options.election_tick,
        metrics=metrics_config(options, by_default=False),
        docker_api=docker_api_config(options),
        docker_linger_seconds=LINGER_SECONDS,
    )
