"""The example dockercoins mines coins, as processes and as containers."""

import asyncio
import importlib.util
import json
import os
import shutil
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import ModuleType

import pytest
from msgspec.structs import replace
from support.docker_engine import engine, engine_at
from support.executor_harness import LiveExecutorHarness, docker_harness

from swarmlab.api import (
    Annotations,
    Driver,
    Endpoint,
    Network,
    NetworkAttachment,
    NetworkId,
    NetworkSpec,
    PortConfig,
    ServiceSpec,
    Task,
)
from swarmlab.control_plane.agent.exec import ControllerOperation
from swarmlab.edges.loop_driver import LiveClock
from swarmlab.formats.compose.stack_file import read_stack
from swarmlab.own_cluster.executors.docker import ContainerEngine, DockerExecutor
from swarmlab.own_cluster.executors.process import ProcessExecutor

__all__ = ["engine", "engine_at"]

ROOT = Path(__file__).resolve().parent.parent.parent
HERE = ROOT / "examples" / "dockercoins"

#: One of 16 hashes is a coin. Three coins normally take seconds, but not in every run.
MINING_SECONDS = 180


def services() -> dict[str, ServiceSpec]:
    stack = read_stack(str(HERE / "stack.yml"), "coins", {})
    assert stack.warnings == ()
    return {request.spec.annotations.name.removeprefix("coins_"): request.spec for request in stack.services}


@pytest.fixture
async def process_node(tmp_path: Path) -> AsyncIterator[LiveExecutorHarness]:
    clock = LiveClock()
    node = LiveExecutorHarness(lambda facts: ProcessExecutor(tmp_path, facts, clock, start=ROOT))
    await node.open()
    yield node
    await node.close()


@pytest.fixture
async def docker_node(engine: ContainerEngine, engine_at: str) -> AsyncIterator[LiveExecutorHarness]:
    if shutil.which("docker") is None:
        pytest.skip("no docker command: the image of dockercoins was not built")
    build = await asyncio.create_subprocess_exec(
        HERE / "build.sh", env={**os.environ, "DOCKER_HOST": engine_at, "PYTHON": sys.executable}
    )
    assert await build.wait() == 0
    async for node in docker_harness(engine):
        yield node


@pytest.fixture(params=["process", pytest.param("docker", marks=pytest.mark.docker)])
def node(request: pytest.FixtureRequest) -> LiveExecutorHarness:
    made = request.getfixturevalue(f"{request.param}_node")
    assert isinstance(made, LiveExecutorHarness)
    return made


class Coins:
    """The five services on one node. Each has a port of its own there, to which a relay would connect."""

    def __init__(self, node: LiveExecutorHarness) -> None:
        self._node = node
        self._specs = services()
        self._env = ["DELAY_MS=0", "REDIS_SERVER="]
        self._network = Network(
            id=NetworkId(f"coins-{node.node}"),
            spec=NetworkSpec(annotations=Annotations("coins_default")),
            driver_state=Driver("local@m1"),
        )
        self.tasks: dict[str, Task] = {}

    async def start(self, name: str) -> int:
        """Start a service, and return its port. Containers find it by its name, and later processes get the port."""
        spec = self._specs[name]
        container = spec.task.container
        assert container is not None
        has_names = isinstance(self._node.executor, DockerExecutor)
        container = replace(container, env=(*container.env, *self._env[: 2 if has_names else None]))
        task = replace(
            self._node.bare_task(name=f"coins_{name}", image=container.image),
            spec=replace(spec.task, container=container),
            endpoint=Endpoint(ports=spec.endpoint.ports if spec.endpoint is not None else ()),
            networks=(NetworkAttachment(network=self._network, aliases=(name,)),),
        )
        await self._node.run(task)
        self.tasks[name] = task
        status = self._node.answers[-1].ports
        if status is None:
            return 0
        port = status.ports[0].published_port
        self._env.append(f"{name.upper()}=127.0.0.1:{port}")
        return port


async def numbers(port: int) -> dict[str, float]:
    """Return the numbers of the web page; empty while it starts."""
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /json HTTP/1.0\r\n\r\n")
        head, _, body = (await reader.read()).partition(b"\r\n\r\n")
        writer.close()
        await writer.wait_closed()
    except OSError:
        return {}
    return json.loads(body) if b" 200 " in head.partition(b"\r\n")[0] else {}


@pytest.mark.long
async def test_coins_are_mined(node: LiveExecutorHarness) -> None:
    coins = Coins(node)
    for name in ("redis", "rng", "hasher", "worker"):
        await coins.start(name)
    page = await coins.start("webui")
    seen: list[float] = []
    async with asyncio.timeout(MINING_SECONDS):
        while len(seen) < 3:
            now = (await numbers(page)).get("coins", 0)
            if now > (seen[-1] if seen else 0):
                seen.append(now)
            await asyncio.sleep(0.05)
    last = await numbers(page)
    assert last["hashes"] >= last["coins"]
    for name, task in coins.tasks.items():
        answer = await node.do(ControllerOperation.SHUTDOWN, task)
        assert answer.error is None
        assert answer.container is not None
        assert answer.container.exit_code == 0, name


def test_the_usual_addresses_are_those_of_the_stack_file() -> None:
    """With the ports of the stack file, services find each other without configuration."""
    text = "".join((HERE / f"{name}.py").read_text() for name in ("worker", "peers", "redis", "rng", "hasher", "webui"))
    specs = services()
    assert sorted(specs) == ["hasher", "redis", "rng", "webui", "worker"]
    for name in ("redis", "rng", "hasher", "webui"):
        endpoint = specs[name].endpoint
        assert endpoint is not None
        (port,) = endpoint.ports
        assert port == PortConfig(target_port=port.target_port, published_port=port.target_port)
        assert f"port({port.published_port})" in text
        if name != "webui":
            assert f'("{name}", {port.published_port})' in text


@pytest.fixture
def redis() -> Iterator[ModuleType]:
    """The module of the Redis replacement."""
    sys.path.insert(0, str(HERE))
    spec = importlib.util.spec_from_file_location("dockercoins_redis", HERE / "redis.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    yield module
    sys.path.remove(str(HERE))


def responses(redis: ModuleType, request: bytes) -> bytes:
    """Return all responses on one connection to `request`."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.sendall(request)
        ours.shutdown(socket.SHUT_WR)
        handler = redis.Connection.__new__(redis.Connection)
        handler.data = redis.Data()
        handler.request, handler.client_address, handler.server = theirs, None, None
        handler.setup()
        handler.handle()
        handler.finish()
        theirs.shutdown(socket.SHUT_WR)
        return b"".join(iter(lambda: ours.recv(4096), b""))


@pytest.mark.parametrize(
    ("request_bytes", "answer"),
    [
        (b"PING\r\n", b"+PONG\r\n"),
        (b"*1\r\n$4\r\nPING\r\n*2\r\n$4\r\nping\r\n$2\r\nhi\r\n", b"+PONG\r\n$2\r\nhi\r\n"),
        (b"GET a\r\nSET a 1\r\nGET a\r\nINCR a\r\nINCRBY a 40\r\n", b"$-1\r\n+OK\r\n$1\r\n1\r\n:2\r\n:42\r\n"),
        (
            b"HSET w a 1 b 2\r\nHSET w a 3\r\nHGET w a\r\nHLEN w\r\nHLEN none\r\n",
            b":2\r\n:0\r\n$1\r\n3\r\n:2\r\n:0\r\n",
        ),
        (b"SET a x\r\nINCR a\r\n", b"+OK\r\n-ERR value is not an integer or out of range\r\n"),
        (b"SET a\r\nPING\r\n", b"-ERR wrong number of arguments for 'SET'\r\n+PONG\r\n"),
        (b"DANCE\r\nPING\r\n", b"-ERR unknown command 'DANCE'\r\n+PONG\r\n"),
        (b"*1\r\nPING\r\n", b"-ERR Protocol error: expected '$', got 'P'\r\n"),
        (b"*-7\r\n", b"-ERR Protocol error: invalid length\r\n"),
        (b"SET a 1\r\nDEL a b\r\nGET a\r\nQUIT\r\nPING\r\n", b"+OK\r\n:1\r\n$-1\r\n"),
    ],
)
def test_the_redis_replacement_follows_the_protocol(redis: ModuleType, request_bytes: bytes, answer: bytes) -> None:
    assert responses(redis, request_bytes) == answer
