"""The client of the engine: over a socket, over TCP with and without TLS, and its errors."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from support.certificates import make_certificates
from support.docker_engine import TEST_CLUSTER, TEST_IMAGE, engine_answers
from support.executor_harness import docker_harness

from swarmlab.api import ExecutorError
from swarmlab.edges.docker import engine_url
from swarmlab.edges.docker.errors import EngineUnavailableError, rejection
from swarmlab.edges.docker.streams import json_objects
from swarmlab.own_cluster.executors.docker import ContainerEngine


async def carry(behind: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Forward all bytes of a connection to the engine and back."""
    there, out = await asyncio.open_unix_connection(behind.removeprefix("unix://"))

    async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        try:
            while data := await source.read(65536):
                target.write(data)
                await target.drain()
        except ConnectionError:
            pass
        for end in (writer, out):
            end.transport.abort()

    async with asyncio.TaskGroup() as group:
        group.create_task(copy(reader, out))
        group.create_task(copy(there, writer))


@pytest.fixture
async def tcp(engine_at: str) -> AsyncIterator[str]:
    """Serve the engine over plain TCP."""
    server = await asyncio.start_server(lambda reader, writer: carry(engine_at, reader, writer), "127.0.0.1", 0)
    yield f"tcp://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    server.close()


async def run_something(engine: ContainerEngine) -> None:
    """Run a task from start to end, with calls and streams."""
    async for node in docker_harness(engine):
        assert await node.output(node.task("echo hello")) == ["hello"]


@pytest.mark.docker
async def test_an_engine_over_tcp(engine: ContainerEngine, tcp: str) -> None:
    assert await engine_answers(tcp)
    far = ContainerEngine(tcp)
    await run_something(far)
    await far.close()


@pytest.mark.docker
@pytest.mark.parametrize("verify", ["1", ""])
async def test_an_engine_over_tls(
    engine: ContainerEngine, engine_at: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, verify: str
) -> None:
    make_certificates(tmp_path)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tmp_path / "ca.pem")
    context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    server = await asyncio.start_server(
        lambda reader, writer: carry(engine_at, reader, writer), "127.0.0.1", 0, ssl=context
    )
    url = f"tcp://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):  # stronger than docker's own settings
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("DOCKER_HOST", url)
    monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_TLS_VERIFY", verify)
    assert engine_url().partition("://")[2] == url.partition("://")[2]
    assert await engine_answers()
    far = ContainerEngine()
    await run_something(far)
    await far.close()
    server.close()


@pytest.mark.docker
async def test_a_cancelled_request_ends_before_its_caller(engine: ContainerEngine) -> None:
    """Otherwise a container could appear after its operation was interrupted."""
    wanted = {"Image": TEST_IMAGE, "Cmd": ["sleep", "1000"], "Labels": {"swarmlab.cluster": TEST_CLUSTER}}
    created = await engine.request("POST", "/containers/create", body=msgspec.json.encode(wanted))
    path = f"/containers/{msgspec.json.decode(created)['Id']}"
    await engine.request("POST", f"{path}/start")
    call = asyncio.create_task(engine.request("POST", f"{path}/wait"))
    done, _ = await asyncio.wait([call], timeout=0.5)
    assert not done
    call.cancel()
    done, _ = await asyncio.wait([call], timeout=0.5)
    assert not done
    await engine.request("POST", f"{path}/kill")
    with pytest.raises(asyncio.CancelledError):
        await call


async def test_nobody_at_the_socket(tmp_path: Path) -> None:
    url = f"unix://{tmp_path}/none.sock"
    assert not await engine_answers(url)
    engine = ContainerEngine(url)
    with pytest.raises(
        EngineUnavailableError, match=f"engine not reachable at {url}: No such file or directory"
    ) as caught:
        await engine.info()
    assert caught.value.temporary
    with pytest.raises(EngineUnavailableError, match="engine not reachable at"):
        async with engine.follow_events({}):
            pass
    await engine.close()
    await engine.close()


@pytest.mark.parametrize(
    ("url", "why"),
    [
        ("npipe:////./pipe/docker", "wanted unix://, tcp:// or ssh://"),
        ("tcp://somewhere", "port is required"),
        ("fd://", "fd protocol is not implemented"),
    ],
)
async def test_an_address_of_another_kind_is_refused(url: str, why: str) -> None:
    engine = ContainerEngine(url)
    with pytest.raises(ExecutorError, match=f"engine {url}: .*{why}"):
        await engine.info()
    await engine.close()


@pytest.mark.parametrize(
    ("status", "body", "message", "temporary"),
    [
        (404, b'{"message":"No such image: x"}', "No such image: x", False),
        (409, b'{"message":"in use"}\n', "in use", False),
        (500, b'{"message":"port is already allocated"}', "port is already allocated", False),
        (500, b'{"message":"context canceled"}', "context canceled", True),
        (503, b"starting\n", "starting", True),
        (502, b"", "HTTP status 502", False),
    ],
)
def test_a_rejection_has_its_message(status: int, body: bytes, message: str, temporary: bool) -> None:
    error = rejection(status, body)
    assert (str(error), error.status, error.temporary) == (message, status, temporary)


async def objects(*chunks: bytes) -> list[dict[str, object]]:
    class Body:
        async def iter_any(self) -> AsyncIterator[bytes]:
            for chunk in chunks:
                yield chunk

    return [one async for one in json_objects(Body())]  # type: ignore[arg-type]


async def test_objects_come_however_they_are_cut() -> None:
    assert await objects(b'{"a":1}\n{"b":', b'2}\n\n{"c":"}{"}', b"\n") == [{"a": 1}, {"b": 2}, {"c": "}{"}]
    assert await objects(b'{"a":1}\r\n{"b":2}') == [{"a": 1}, {"b": 2}]
    assert await objects() == []
