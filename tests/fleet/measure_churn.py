"""Measures what removed services leave behind: PYTHONPATH=tests python -m fleet.measure_churn [SERVICES [ROUNDS]]

A manager and a worker, both `swarmlab daemon`, run 1,000 services with names of their own in each of two rounds. Each
service has two processes and a published port, and is removed when they run. After each round it prints what each node
has with all its processes. The exit code is 1 if a figure of the last round differs by more than 5 % from the first.
"""

import asyncio
import sys
import urllib.request
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace
from support.child_processes import children

from fleet.fleet_harness import FleetHarness, a_service
from fleet.inspected_node import InspectedNode
from swarmlab.api import EndpointSpec, PortConfig

#: Services that exist at the same time.
BATCH = 20
REPLICAS = 2
MARKER = "7301"
#: Time for what a node does after the last task is gone.
SETTLE_SECONDS = 10
TOLERANCE = 0.05


class NodeFootprint(NamedTuple):
    """What a node holds, with its child processes."""

    memory_kib: int
    open_files: int
    disk_kib: int
    metric_series: int


async def footprint(node: InspectedNode) -> NodeFootprint:
    assert node.process is not None
    [address] = [line.split()[-1] for line in node.log.read_text().splitlines() if line.startswith("swarmlab: metrics")]
    with urllib.request.urlopen(address) as answer:  # noqa: ASYNC210  # The node's own address; nothing else waits.
        series = sum(not line.startswith(b"#") for line in answer)
    await asyncio.sleep(1)  # The node closes the connection.
    processes = [Path(f"/proc/{pid}") for pid in (node.process.pid, *children(node.process.pid))]
    lines = [line.split() for each in processes for line in (each / "status").read_text().splitlines()]
    return NodeFootprint(
        sum(int(words[1]) for words in lines if words[0] == "VmRSS:"),
        sum(len(list((each / "fd").iterdir())) for each in processes),
        sum(path.lstat().st_blocks for path in node.state_dir.rglob("*")) // 2,
        series,
    )


async def run_batch(fleet: FleetHarness, first: int) -> None:
    """Create services, wait until they run, remove them, and wait until their tasks are gone."""
    endpoint = EndpointSpec(ports=(PortConfig(target_port=80),))
    specs = [replace(a_service(f"s{first + n}", MARKER, REPLICAS), endpoint=endpoint) for n in range(BATCH)]
    async with fleet.client() as client:
        services = [await client.create_service(spec) for spec in specs]
        await fleet.until_running(MARKER, BATCH * REPLICAS)
        for service in services:
            await client.remove_service(service.id)
    await fleet.until(fleet.has_no_tasks, "no task is left")


async def measure(services: int = 1000, rounds: int = 2) -> int:
    found: dict[str, list[NodeFootprint]] = {}
    with FleetHarness(("m1",), ("w1",), apart=False) as fleet:
        for node in fleet.members.values():
            node.flags += ("--metrics", "127.0.0.1:0", "--publish-addr", "127.0.0.1")
        await fleet.found()
        for node in fleet.members.values():
            await footprint(node)  # The first request loads the server of the metrics.
        for done in range(services, services * rounds + 1, services):
            for first in range(done - services, done, BATCH):
                await run_batch(fleet, first)
            await asyncio.sleep(SETTLE_SECONDS)
            for name, node in fleet.members.items():
                found.setdefault(name, []).append(await footprint(node))
                print(f"after {done:,} services, {name}: {found[name][-1]}", flush=True)
    changes = {
        f"{name} {field}": after / before - 1
        for name, (first_round, *_, last_round) in found.items()
        for field, before, after in zip(NodeFootprint._fields, first_round, last_round, strict=True)
    }
    print(", ".join(f"{name} {change:+.1%}" for name, change in changes.items()))
    return int(any(abs(change) > TOLERANCE for change in changes.values()))


if __name__ == "__main__":
    sys.exit(asyncio.run(measure(*map(int, sys.argv[1:]))))
