"""`attach`: stays beside a Docker Swarm."""

import argparse

from swarmlab import api
from swarmlab.cli.connection.paths import socket_path, state_directory
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import count_text
from swarmlab.cli.parser import call_with_flags, labels
from swarmlab.cli.run.arguments import shadow_names
from swarmlab.cli.run.process_options import begin_log, metrics_config, stop_event


async def attach(options: argparse.Namespace) -> int:
    """Follow the swarm until a signal."""
    from swarmlab.attached_swarm import AttachedConfig, AttachedSwarm

    config = call_with_flags(
        AttachedConfig,
        options,
        socket=socket_path(options.socket),
        state_dir=state_directory(options.state_dir or str(state_directory() / "attached")),
        parameters=labels("--set", options.set),
        plugins=tuple(options.plugin),
        settings=_settings(options),
        shadow=shadow_names(options.shadow),
        metrics=metrics_config(options, by_default=True),
    )
    begin_log(options)
    stop = stop_event()
    async with AttachedSwarm(config) as swarm:
        print(f"swarmlab: attached to {swarm.description}, socket {config.socket}", flush=True)
        if swarm.swarmkit is not None:
            print(f"swarmlab: tasks are followed at SwarmKit's control socket {swarm.swarmkit.path}", flush=True)
        when = "by themselves" if config.auto and not config.trial else "on 'swarmlab rebalance apply'"
        trial = "; this trial logs the moves that --auto would make" if config.trial else ""
        print(f"swarmlab: tasks move {when}{trial}", flush=True)
        if count := len(swarm.core.rebalance_status().unknown_images):
            images = "the manager does not have their images; 'swarmlab doctor' names them"
            print(f"swarmlab: {count_text(count, 'service')} will not move: {images}", flush=True)
        if swarm.metrics is not None:
            print(f"swarmlab: page {swarm.metrics.page_url}, metrics {swarm.metrics.url}/metrics", flush=True)
        await stop.wait()
    print("swarmlab: stopped", flush=True)
    return Exit.OK


def _settings(options: argparse.Namespace) -> dict[str, str]:
    """Return the settings of the rebalancer that flags give. Raises `InvalidSpec` for a wrong value."""
    from swarmlab.manager.rebalancer.settings import RebalancerSettings, with_settings

    given = {
        "allow": ",".join(options.allow),
        "shared": ",".join(options.shared),
        "only-labelled": "true" if options.only_labelled else "",
        "return-wait": "" if options.return_wait is None else api.format_duration(options.return_wait),
    }
    settings = {key: value for key, value in given.items() if value}
    with_settings(RebalancerSettings(), settings)
    return settings
