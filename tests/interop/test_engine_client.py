"""The client of the Docker API with a stock swarm: events, and log lines with their origin."""

import asyncio
from collections.abc import Iterator

import pytest
from interop.hosts import missing
from interop.stock_swarm import IMAGE, QUICK, StockSwarm

from swarmlab import api
from swarmlab.control_plane.agent.exec import LogOptions
from swarmlab.edges.docker import Engine
from swarmlab.laboratory.traces.formats.docker_swarm import read_swarm

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("engines")]

SCRIPT = ("sh", "-c", "echo out; echo err >&2; sleep 1000")


@pytest.fixture(scope="module")
def swarm() -> Iterator[StockSwarm]:
    if lacking := missing():
        pytest.skip(f"no hosts of their own without {lacking}: interop tests skipped; as root, make interop brings it")
    with StockSwarm(workers=1) as swarm:
        yield swarm


async def read_lines(engine: Engine, kind: str, name: str, count: int) -> list[api.LogMessage]:
    """Return the first lines."""
    found: list[api.LogMessage] = []
    async with engine.read_logs(kind, name, LogOptions(follow=True)) as lines, asyncio.timeout(30):
        async for line in lines:
            found.append(line)
            if len(found) == count:
                break
    return found


@pytest.mark.parametrize("tty", [False, True])
async def test_events_and_logs(swarm: StockSwarm, tty: bool) -> None:
    engine = Engine(swarm.docker_host)
    name = f"web-{tty}".lower()
    async with engine.follow_events({"type": ["service"], "event": ["create"]}) as events, asyncio.timeout(30):
        options = ("--name", name, *(("--tty",) if tty else ()))
        service = await asyncio.to_thread(swarm.docker, "service", "create", *options, *QUICK, IMAGE, *SCRIPT)
        async for event in events:
            if event["Actor"]["ID"] == service:
                break
    await asyncio.to_thread(swarm.wait_spread, name, 1)
    ((task, _),) = swarm.placement(name).items()
    lines = await read_lines(engine, "services", service, 2)
    assert {line.data.strip() for line in lines} == {b"out", b"err"}
    assert {(line.context.service_id, line.context.task_id) for line in lines} == {(service, task)}
    assert all(line.timestamp for line in lines)
    assert await read_lines(engine, "tasks", task, 2) == lines
    await engine.close()


def test_the_swarm_is_a_workload(swarm: StockSwarm) -> None:
    """The manager is drained."""
    swarm.docker("service", "create", "--name", "api", "--replicas", "3", "--reserve-cpu", ".1", *QUICK, IMAGE, *SCRIPT)
    swarm.wait_spread("api", 3)
    trace = read_swarm(swarm.docker_host)
    kinds = {kind.name: place for place, kind in enumerate(trace.kinds)}
    assert trace.kinds[kinds["api"]].resources.nano_cpus == 10**8
    assert int((trace.kind == kinds["api"]).sum()) == 3
    assert [machine.name for machine in trace.machines] == ["manager", "worker1"]
    assert [event.machine for event in trace.events] == [0]


def test_only_managers_have_a_workload(swarm: StockSwarm) -> None:
    with pytest.raises(api.InvalidSpec, match=r"not a swarm manager.*wanted: a manager of a swarm"):
        read_swarm(swarm.hosts["worker1"].docker_host)
    with pytest.raises(api.NotFound, match=r"no Docker Engine: engine not reachable at unix:///none\.sock: No such"):
        read_swarm("unix:///none.sock")
