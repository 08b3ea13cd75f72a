"""Measures what one change of a large overlay costs a node: from the managers' message until the kernel has it.

Run as a program on a host of its own, since it changes links and rules. The records are made up, and a plain bridge
stands for that of an Engine. The overlay process and the kernel are the real ones.
"""

import asyncio
import json
import statistics
import sys
import time
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.own_cluster.overlay.host import machine_id
from swarmlab.own_cluster.overlay.process import OverlayProcess
from swarmlab.own_cluster.overlay.state import OverlaySite
from swarmlab.studies.bench.ports.hosts import NetworkHost, NetworkHosts, find_tool, run_tool

_NODES, _CHANGES = 50, 60
#: Pause between two changes, so that they also meet the regular comparison with the kernel.
_PAUSE_SECONDS = 0.3
_SUBNET = IPv4Network("10.64.0.0/14")
_NETWORK = api.Network(
    id=api.NetworkId("large"),
    driver_state=api.Driver(api.OWN_OVERLAY, {api.VXLAN_LIST: "4096"}),
    ipam=api.IPAMOptions(configs=(api.IPAMConfig(subnet=str(_SUBNET), gateway=str(_SUBNET[1])),)),
)


def measure_change(services: int, tasks: int) -> dict[str, Any]:
    """Return the seconds of the first setup, and those of single changes, with all tasks on one overlay."""
    with NetworkHosts(NetworkHost, "node") as hosts:
        host = hosts["node"]
        words = (sys.executable, "-P", "-m", __name__, host.address, str(services), str(tasks), str(host.home))
        result: dict[str, Any] = json.loads(host.run(*words, seconds=600))
        return result


def _task(number: int, services: int) -> api.OverlayTask:
    address = api.OverlayAddress(
        network_id=_NETWORK.id, address=str(_SUBNET[2 + services + number]), names=(f"t{number}",)
    )
    return api.OverlayTask(
        id=api.TaskId(f"t{number}"),
        node_id=api.NodeId(f"n{number // services % _NODES}"),
        service_id=api.ServiceId(f"s{number % services}"),
        addresses=(address,),
        is_serving=True,
    )


def _records(site: OverlaySite, own: str, services: int, tasks: int) -> api.OverlayChanges:
    """Return the records. The other nodes have free addresses of the host's own test network."""
    nodes = [api.OverlayNode(id=api.NodeId("n0"), address=own, machine=site.machine)]
    for number in range(1, _NODES):
        address = f"{own.rpartition('.')[0]}.{100 + number}"
        nodes.append(api.OverlayNode(id=api.NodeId(f"n{number}"), address=address, machine=address))
    virtual = [
        api.OverlayAddress(network_id=_NETWORK.id, address=str(_SUBNET[2 + number]), names=(f"s{number}",))
        for number in range(services)
    ]
    return api.OverlayChanges(
        nodes=tuple(nodes),
        networks=(_NETWORK,),
        services=tuple(api.OverlayService(id=api.ServiceId(one.names[0]), addresses=(one,)) for one in virtual),
        tasks=tuple(_task(number, services) for number in range(tasks)),
    )


async def _measure(own: str, services: int, tasks: int, folder: Path) -> dict[str, Any]:
    site, reported = OverlaySite("bench", machine_id()), asyncio.Event()
    bridge, ip = site.bridge(_NETWORK.id), find_tool("ip")
    run_tool(ip, "link", "add", bridge, "up", "type", "bridge")
    run_tool(ip, "addr", "add", f"{_SUBNET[1]}/{_SUBNET.prefixlen}", "dev", bridge)
    process = OverlayProcess(site, folder / "overlay.log", reported.set)

    async def apply(changes: api.OverlayChanges) -> float:
        begin, number = time.perf_counter(), process.send(changes=changes)
        while process.report.number < number:
            await reported.wait()
            reported.clear()
        if process.report.errors:
            raise api.StateError(f"the overlay has errors: {dict(process.report.errors)}")
        return time.perf_counter() - begin

    running = asyncio.create_task(process.run())
    try:
        first = await apply(_records(site, own, services, tasks))
        seconds = []
        for number in range(_CHANGES // 3):
            old, new = _task(number, services), _task(tasks + services + number, services)
            steps = (
                api.OverlayChanges(tasks=(new,)),
                api.OverlayChanges(tasks=(replace(old, is_serving=False),)),
                api.OverlayChanges(removed=(old.id,)),
            )
            for changes in steps:
                await asyncio.sleep(_PAUSE_SECONDS)
                seconds.append(await apply(changes))
    finally:
        await cancel_and_wait(running)
        await process.leave()
    return {
        "services": services,
        "tasks": tasks,
        "first_seconds": round(first, 2),
        "change_seconds_median": round(statistics.median(seconds), 4),
        "change_seconds_max": round(max(seconds), 4),
    }


if __name__ == "__main__":
    json.dump(asyncio.run(_measure(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), Path(sys.argv[4]))), sys.stdout)
