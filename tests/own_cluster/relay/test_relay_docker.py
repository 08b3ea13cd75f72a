"""A published port of real containers."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import docker
import pytest
from relay_harness import RelayHarness, connect, route
from support.docker_engine import TEST_CLUSTER, TEST_IMAGE, engine_at  # noqa: F401 - a fixture
from support.free_ports import free_port, free_ports

from swarmlab import api

pytestmark = pytest.mark.docker
#: Listens only after a second. The container runs, and Docker accepts connections for it, from the beginning.
PROGRAM = "sleep 1; echo $NAME > /tmp/index.html; exec httpd -f -p 80 -h /tmp"


@pytest.fixture
def backends(engine_at: str) -> Iterator[list[api.RouteBackend]]:  # noqa: F811
    """Start two containers."""
    client = docker.DockerClient(base_url=engine_at, version="auto")

    def start(name: str) -> docker.models.containers.Container:
        return client.containers.run(
            TEST_IMAGE,
            ["sh", "-c", PROGRAM],
            detach=True,
            environment={"NAME": name},
            labels={"swarmlab.test": TEST_CLUSTER},
            ports={"80/tcp": ("127.0.0.1", ports[name])},
        )

    ports = dict(zip("ab", free_ports(2), strict=True))
    with ExitStack() as stack:
        stack.callback(client.close)
        for name in ports:
            stack.callback(start(name).remove, force=True)
        yield [api.RouteBackend(api.TaskId(name), address=f"127.0.0.1:{port}") for name, port in ports.items()]


async def test_no_request_reaches_a_container_whose_program_does_not_listen_yet(
    tmp_path: Path, backends: list[api.RouteBackend]
) -> None:
    port = free_port()
    async with RelayHarness(tmp_path, has_proxy=True) as relay:
        await relay.apply(1, route(port, *backends))
        answers: list[str] = []
        while len(set(answers)) < 2:  # Until both programs listen.
            reader, writer = await connect(port)
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            answers.append((await reader.read()).decode().splitlines()[-1])
            writer.close()
            await asyncio.sleep(0.1)
        assert set(answers) == {"a", "b"}
