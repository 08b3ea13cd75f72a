"""Machines with Docker Engines for the pages of docs/operations, and the checks of what runs on them."""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable

from fleet.manual_machine import ManualHosts, ManualMachine
from interop.hosts import engine_programs
from support.waiting import until

from swarmlab import api
from swarmlab.edges.grpc.client import Client

#: Port of the service of `deploy_web`.
WEB_PORT = 8080
_SERVICE_LABEL = "com.docker.swarm.service.name"


@contextlib.asynccontextmanager
async def manual_machines(*names: str) -> AsyncIterator[list[ManualMachine]]:
    """Return machines from 10.0.0.1 on, each with an Engine and the image `busybox`, and without swarmlab."""
    with ManualHosts(*names, programs=engine_programs()) as hosts:
        machines = [ManualMachine(host) for host in hosts]
        try:
            hosts.start_engines(*names)
            yield machines
        except BaseException:
            for machine in machines:
                print(f"--- log of {machine.name}\n{machine.tail()}")
            raise
        finally:
            for machine in machines:
                machine.power_off()


async def create_cluster(managers: list[ManualMachine], workers: list[ManualMachine]) -> None:
    """Install swarmlab on the machines, let them form a cluster, and wait until all nodes are ready."""
    first, *others = managers
    await asyncio.gather(*(machine.install() for machine in (*managers, *workers)))
    await first.type(f"swarmlab swarm init --advertise-addr {first.host.address}")
    for role, machines in (("manager", others), ("worker", workers)):
        for machine in machines:
            await machine.type(find_join_command(await first.type(f"swarmlab swarm join-token {role}")))
    await until_nodes(managers, workers)


def find_join_command(printed: str) -> str:
    """Return the join command in the output of `swarm init` or `swarm join-token`."""
    [line] = re.findall(r"\w+ swarm join --token .*", printed)
    return line


def find_token(printed: str) -> str:
    """Return the join token in the output of `swarm init` or `swarm join-token`."""
    [token] = set(re.findall(r"SWMTKN-\S+", printed))
    return token


async def until_equal(read: Callable[[], Awaitable[object]], wanted: object) -> None:
    """Wait until `read` returns that value. An error of the cluster counts as another value."""
    seen: list[object] = [None]

    async def is_equal() -> bool:
        seen.append(await read())
        return seen[-1] == wanted

    await until(is_equal, lambda: f"seen {seen[-1]!r}, wanted {wanted!r}", pause=0.5, ignored=(api.SwarmlabError,))


async def list_nodes(manager: ManualMachine) -> dict[str, api.Node]:
    """Return {host name, or id before the first session: node}."""
    async with Client(manager.socket, timeout=30) as client:
        nodes = await client.list_nodes()
    found = {node.description.hostname if node.description else node.id: node for node in nodes}
    assert len(found) == len(nodes), f"two nodes have one name: {nodes}"
    return found


async def until_nodes(managers: list[ManualMachine], workers: list[ManualMachine]) -> None:
    """Wait until the cluster has exactly these nodes, all ready, and the managers are reachable at their addresses."""

    async def read() -> dict[str, object]:
        return {
            name: (node.status.state, (member := node.manager_status) and (member.addr, member.reachability))
            for name, node in (await list_nodes(managers[0])).items()
        }

    members = {machine: (f"{machine.host.address}:2377", api.Reachability.REACHABLE) for machine in managers}
    await until_equal(read, {one.name: (api.NodeState.READY, members.get(one)) for one in (*managers, *workers)})


async def deploy_web(manager: ManualMachine, replicas: int) -> None:
    """Create the service `web`, whose tasks answer at `WEB_PORT` with the name of their node."""
    await manager.type(
        f"swarmlab service create --wait --name web --replicas {replicas} --publish {WEB_PORT}:80 "
        "--restart-delay 1s --stop-grace-period 1s --env 'NODE={{.Node.Hostname}}' "
        "busybox sh -c 'echo $NODE > /tmp/index.html; exec httpd -f -p 80 -h /tmp'"
    )


async def list_containers(machine: ManualMachine, service: str = "web") -> set[str]:
    """Return the running containers of a service on the Engine of a machine."""
    words = ("ps", "--quiet", "--no-trunc", "--filter", f"label={_SERVICE_LABEL}={service}")
    return set((await asyncio.to_thread(machine.host.docker, *words)).split())


async def until_containers(machines: list[ManualMachine], count: int, service: str = "web") -> None:
    """Wait until the Engines of these machines together run that many containers of a service."""

    async def read() -> int:
        return sum([len(await list_containers(machine, service)) for machine in machines])

    await until_equal(read, count)


async def until_web_answers(client: ManualMachine, entries: list[ManualMachine]) -> None:
    """Wait until the published port of each entry reaches the tasks of `web` on all entries that have some."""
    wanted = {machine.name for machine in entries if await list_containers(machine)}
    assert wanted
    for entry in entries:
        fetch = f"busybox timeout 3 busybox wget -q -O - http://{entry.host.address}:{WEB_PORT}/"

        async def read(fetch: str = fetch) -> set[str]:
            return set((await client.attempt(f"for _ in $(seq 12); do {fetch} || echo failed; done")).lines)

        await until_equal(read, wanted)
