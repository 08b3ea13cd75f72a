"""Process with many workers: `python -m swarmlab.studies.bench.worker_process DIR FIRST COUNT`.

Each worker has its own certificate, connection, session, disk and simulated executor. They share only the process.
"""

import asyncio
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from swarmlab import api
from swarmlab.edges import log_output
from swarmlab.edges.loop_driver import FailureSignal, LiveClock, new_seed
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.edges.tls.ca_client import request_certificate
from swarmlab.edges.tls.security_config import SecurityConfig
from swarmlab.own_cluster.daemon.executors import choose_executor
from swarmlab.own_cluster.daemon.process_context import ProcessContext
from swarmlab.own_cluster.daemon.worker_runner import WorkerMembership, WorkerRunner
from swarmlab.studies.bench.processes import serve_commands

#: Maximum number of concurrent joins.
_MAX_JOINS = 8


async def run(folder: Path, first: int, count: int) -> None:
    """Run workers until standard input ends."""
    clock, failure_signal, join_slots = LiveClock(), FailureSignal(), asyncio.Semaphore(_MAX_JOINS)
    async with CleanupStack() as stack:
        executor_factory = await choose_executor("sim", stack)
        group = await stack.enter_async_context(asyncio.TaskGroup())
        stack.callback(group.create_task(failure_signal.wait(), name="alarm").cancel)
        context = ProcessContext(new_seed(), clock, log_output.log_event, group, failure_signal)

        async def join_one(name: str, addrs: Sequence[str], token: str) -> None:
            async with join_slots:
                credentials = await request_certificate(addrs, token, now=clock)
                membership = WorkerMembership(
                    SecurityConfig(credentials),
                    [api.Peer(credentials.identity().node_id, addr) for addr in addrs],
                    keep=lambda _: None,
                    on_configure=lambda _: None,
                )
                worker = WorkerRunner(
                    membership, name, folder / name, executor_factory, context, removed=lambda: _on_removed(name)
                )
                await stack.enter_async_context(worker)

        async def join(addrs: Sequence[str], token: str) -> Mapping[str, Any]:
            """Join the cluster of these managers with all workers."""
            await asyncio.gather(*(join_one(f"w{number}", addrs, token) for number in range(first, first + count)))
            return {}

        await serve_commands(join)


def _on_removed(name: str) -> None:
    raise api.Precondition(f"worker {name} was removed from the cluster during the benchmark")


if __name__ == "__main__":
    log_output.configure_logging("console")
    asyncio.run(run(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])))
