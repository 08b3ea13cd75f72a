"""Process of a node: `python -m swarmlab.studies.bench.manager_process DIR TICK_MS EXECUTOR`."""

import asyncio
import sys
import time
from collections.abc import Callable, Mapping
from functools import cache, partial, wraps
from pathlib import Path
from random import Random
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import create_config
from swarmlab.edges import log_output
from swarmlab.edges.loop_driver import freeze_gc
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.edges.time_slice import shorten_time_slice
from swarmlab.framework.store import Snapshot
from swarmlab.own_cluster.daemon import Daemon, DaemonConfig
from swarmlab.own_cluster.daemon.manager_runner import ManagerRunner
from swarmlab.studies.bench.latency import StateTimes
from swarmlab.studies.bench.processes import Command, serve_commands
from swarmlab.studies.bench.scrape import SteadyDecisions
from swarmlab.studies.bench.write_load import config_spec, measure_writers

#: Polling interval for changes of the cluster.
POLL_SECONDS = 0.02


async def run(config: DaemonConfig) -> None:
    """Run a node until standard input ends, and its tasks as long."""
    shorten_time_slice()  # This and the next call are as in a normal node process.
    async with Daemon(config) as daemon, CleanupStack() as stack:
        stack.push_async_callback(daemon.kill)
        freeze_gc()
        commands = (propose_changes, wait_for_lead, wait_for_nodes, wait_for_voters, follow_tasks)
        await serve_commands(decide, *(_with_manager(daemon, command) for command in commands))


def _with_manager(daemon: Daemon, command: Command) -> Command:
    """Return the command with the present manager as its first argument."""

    @wraps(command)
    async def execute(**arguments: Any) -> Mapping[str, Any]:
        if daemon.member is None or daemon.member.manager is None:
            raise api.NotLeader
        return await command(daemon.member.manager, **arguments)

    return execute


@cache
def _decisions(nodes: int, tasks: int, services: int, seed: int) -> SteadyDecisions:
    decisions = SteadyDecisions(nodes, tasks, services, seed)
    freeze_gc()
    return decisions


async def decide(seconds: float, **cluster: int) -> Mapping[str, Any]:
    """Make decisions for a cluster of this size, beside the work of the manager. Return their `latencies`."""
    return {"latencies": [end - begin for begin, end in await _decisions(**cluster).decide(seconds)]}


async def propose_changes(manager: ManagerRunner, clients: int, seconds: float) -> Mapping[str, Any]:
    """Measure clients in the process of a leader, which shows the speed of consensus without the API."""
    mutate = manager.control_plane.mutate

    def change(view: Snapshot, config: api.Config, count: int) -> tuple[api.Changes, None]:
        present = view.config(config.id)
        assert present is not None, "nobody deletes it"
        return api.Changes.atomic(
            api.Update(replace(present, spec=config_spec(present.spec.annotations.name, count)))
        ), None

    async def write(config: api.Config, count: int) -> None:
        await mutate(lambda view, *_: change(view, config, count))

    configs = [await mutate(partial(_create, str(number))) for number in range(clients)]
    return await measure_writers([partial(write, config) for config in configs], seconds)


def _create(name: str, view: Snapshot, ids: Random, _: api.Instant) -> tuple[api.Changes, api.Config]:
    return create_config(view, config_spec(name), ids)


async def wait_for_lead(manager: ManagerRunner) -> Mapping[str, Any]:
    """Wait until the manager leads, and return the time `at`."""
    await manager.wait_until(lambda status: status.is_leader)
    return {"at": time.monotonic()}


async def wait_for_nodes(manager: ManagerRunner, nodes: int) -> Mapping[str, Any]:
    """Wait until the cluster has exactly this many nodes, all ready."""

    def is_complete() -> bool:
        known = manager.manager.view.nodes()
        return len(known) == nodes and all(node.status.state is api.NodeState.READY for node in known)

    return await _poll(is_complete)


async def wait_for_voters(manager: ManagerRunner, voters: int) -> Mapping[str, Any]:
    """Wait until this many managers have a vote and are reachable, as the leader sees it."""

    def is_complete() -> bool:
        states = [one.reachability for one in manager.replica.managers().values()]
        return len(manager.replica.voters) == states.count(api.Reachability.REACHABLE) == voters

    return await _poll(is_complete)


async def _poll(condition: Callable[[], bool]) -> Mapping[str, Any]:
    while not condition():  # noqa: ASYNC110  # not every change has a notification
        await asyncio.sleep(POLL_SECONDS)
    return {}


async def follow_tasks(manager: ManagerRunner, tasks: int) -> Mapping[str, Any]:
    """Wait until this many tasks are running, and return when the last one reached each state."""
    arrivals = StateTimes(tasks)
    watch = manager.manager.store.watch(None, arrivals.on_commit)
    try:
        await arrivals.complete.wait()
    finally:
        watch.cancel()
    return {state.name: at for state, at in arrivals.at.items()}


if __name__ == "__main__":
    log_output.configure_logging("console")
    asyncio.run(
        run(
            DaemonConfig(
                state_dir=Path(sys.argv[1]),
                listen_addr="127.0.0.1:0",
                hostname=Path(sys.argv[1]).name,
                executor=sys.argv[3],
                tick_ms=int(sys.argv[2]),
            )
        )
    )
