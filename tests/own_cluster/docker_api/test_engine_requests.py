"""Requests that the node's own Engine answers, with the real docker command and a real Engine."""

import asyncio
import gzip
import shutil
import socket
from pathlib import Path

import pytest
from docker_node import DockerClient, docker_node
from own_cluster.executors.docker.mock_engine import MockEngine
from support.certificates import make_certificates
from support.docker_engine import TEST_CLUSTER, TEST_IMAGE, engine_at
from support.waiting import PATIENCE_SECONDS

from swarmlab.edges.docker import Engine, address
from swarmlab.own_cluster.docker_api import engine as gateway_engine
from swarmlab.own_cluster.docker_api.process import DockerTcpConfig, tls_context
from swarmlab.own_cluster.docker_api.tls_server import DockerTlsTerminator

__all__ = ["engine_at"]


async def docker_command(
    docker: DockerClient, *words: str, text: bytes = b"", **environment: str
) -> tuple[int | None, bytes]:
    """Run the docker command with this API, or with that of the environment. Return its exit code and output."""
    program = shutil.which("docker")
    if program is None:
        pytest.skip("no docker command on this machine: .ci/engine installs it")
    process = await asyncio.create_subprocess_exec(
        program,
        *words,
        env={
            "DOCKER_HOST": f"unix://{docker.path}",
            "DOCKER_BUILDKIT": "0",
            "HOME": str(docker.path.parent),
            **environment,
        },
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    async with asyncio.timeout(PATIENCE_SECONDS):
        output, _ = await process.communicate(text)
    return process.returncode, output


async def test_containers(tmp_path, engine_at):
    """Input, output, errors and exit codes pass, on plain and on hijacked connections."""
    async with docker_node(tmp_path, engine=Path(engine_at.removeprefix("unix://"))) as (_, docker):
        # `cat` ends when the client closes only its half of the connection.
        assert await docker_command(docker, "run", "--rm", "-i", TEST_IMAGE, "cat", text=b"hello") == (0, b"hello")
        code, output = await docker_command(docker, "run", "-d", TEST_IMAGE, "sleep", "1000")
        container = output.decode().strip()
        try:
            assert code == 0
            script = "cat; echo error >&2; exit 3"
            code, output = await docker_command(docker, "exec", "-i", container, "sh", "-c", script, text=b"given\n")
            # The command prints two streams, in any order.
            assert (code, sorted(output.splitlines())) == (3, [b"error", b"given"])
            assert (await docker_command(docker, "exec", "-i", container, "wc", "-c", text=b"x" * 10**7)) == (
                0,
                b"10000000\n",
            )
            assert container[:12].encode() in (await docker_command(docker, "ps"))[1]
            assert container in {found["Id"] for found in (await docker("GET", "/v1.30/containers/json"))[1]}
        finally:
            await docker_command(docker, "rm", "-f", container)
        assert (await docker("GET", f"/containers/{container}/json"))[0] == 404


async def test_containers_over_tls(tmp_path, engine_at):
    """The command closes its half of the connection first, and reads on."""
    make_certificates(tmp_path)
    ca, certificate, key = (str(tmp_path / f"{name}.pem") for name in ("ca", "cert", "key"))
    async with docker_node(tmp_path / "node", engine=Path(engine_at.removeprefix("unix://"))) as (_, docker):
        context = tls_context(DockerTcpConfig(host="", port=0, clients=ca, certificate=certificate, key=key))
        async with DockerTlsTerminator(socket.create_server(("127.0.0.1", 0)), context, docker.path) as server:
            environment = {
                "DOCKER_HOST": f"tcp://127.0.0.1:{server.port}",
                "DOCKER_TLS_VERIFY": "1",
                "DOCKER_CERT_PATH": str(tmp_path),
            }
            words = ("run", "--rm", "-i", TEST_IMAGE, "sh", "-c", "wc -c; sleep 0.5; echo later")
            found = await docker_command(docker, *words, text=b"x" * 10**6, **environment)
            assert found == (0, b"1000000\nlater\n")


async def test_build_and_events(tmp_path, engine_at):
    tag = f"swarmlab-test/{tmp_path.name.lower()}"
    async with docker_node(tmp_path / "node", engine=Path(engine_at.removeprefix("unix://"))) as (_, docker):
        async with docker.session.get("http://docker/events") as events, asyncio.timeout(PATIENCE_SECONDS):
            code, output = await docker_command(
                docker, "build", "-t", tag, "-", text=f"FROM {TEST_IMAGE}\nRUN echo built\n".encode()
            )
            assert (code, b"built" in output) == (0, True), output
            while tag.encode() not in await events.content.readline():
                pass
        assert (await docker_command(docker, "rmi", tag))[0] == 0
        _, info = await docker("GET", "/info")
        assert info["Driver"]
        assert info["Swarm"]["LocalNodeState"] == "inactive"


async def test_networks(tmp_path, engine_at):
    """Those of the swarm and of the Engine are one list, without the ones that the executor makes for the swarm."""
    names = [f"{TEST_CLUSTER}-{name}" for name in ("swarm", "local", "hidden")]
    async with docker_node(tmp_path, engine=Path(engine_at.removeprefix("unix://"))) as (_, docker):
        await docker("POST", "/swarm/init", {})
        for name, flags in zip(names, (("-d", "overlay"), (), ("--label", "swarmlab.cluster=c")), strict=True):
            assert (await docker_command(docker, "network", "create", *flags, name))[0] == 0
        try:
            listed = (await docker_command(docker, "network", "ls", "--format", "{{.Name}}"))[1].decode().split()
            assert [name in listed for name in names] == [True, True, False]
            assert (await docker("GET", f"/networks/{names[1]}"))[1]["Scope"] == "local"
        finally:
            assert (await docker_command(docker, "network", "rm", *names))[0] == 0


async def test_its_own_socket_is_no_engine(tmp_path, monkeypatch):
    """Users export DOCKER_HOST, and start their cluster again in the same shell."""
    monkeypatch.setattr(address, "DEFAULT_URL", f"unix://{tmp_path}/nothing.sock")
    asked, version = [], Engine.version

    async def count(engine, *arguments):
        asked.append(Path(engine.url).name)
        return await version(engine, *arguments)

    monkeypatch.setattr(Engine, "version", count)
    async with docker_node(tmp_path, engine=tmp_path / "d.sock") as (_, docker):
        asked.clear()
        status, answer = await docker("GET", "/containers/json")
    assert asked == ["d.sock", "nothing.sock"], "the answer to its own request needs no further one"
    assert (status, answer["message"].split(":")[0]) == (503, "this node has no Docker Engine")


def http_answer(body: bytes, *headers: bytes) -> bytes:
    """Return an answer that ends its connection."""
    lines = (b"HTTP/1.1 200 OK", b"Connection: close", b"Content-Length: %d" % len(body), *headers)
    return b"\r\n".join((*lines, b"", body))


VERSIONS = http_answer(b'{"ApiVersion": "1.43", "MinAPIVersion": "1.24"}')


async def test_compressed_answers(tmp_path):
    """Engines compress archives of files for the clients that accept it, and these read the answer as it was sent."""

    async def answer(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        is_archive = b"/archive" in head
        assert not is_archive or b"Accept-Encoding: gzip" in head
        writer.write(http_answer(gzip.compress(b"files"), b"Content-Encoding: gzip") if is_archive else VERSIONS)
        writer.close()

    async with (
        await asyncio.start_unix_server(answer, tmp_path / "engine.sock"),
        docker_node(tmp_path / "node", engine=tmp_path / "engine.sock") as (_, docker),
        asyncio.timeout(PATIENCE_SECONDS),
    ):
        assert await docker("GET", "/containers/c/archive?path=/etc", headers={"Accept-Encoding": "gzip"}) == (
            200,
            "files",
        )


async def test_requests_in_a_row(tmp_path, monkeypatch):
    """The Engine is asked for its versions once: `docker run` has to see a container before it ends."""
    monkeypatch.setattr(gateway_engine, "FOUND_SECONDS", PATIENCE_SECONDS)
    paths = []

    async def answer(reader, writer):
        paths.append((await reader.readuntil(b"\r\n\r\n")).split()[1].decode())
        writer.write(VERSIONS if "version" in paths[-1] else http_answer(b"{}"))
        writer.close()

    async with (
        await asyncio.start_unix_server(answer, tmp_path / "engine.sock"),
        docker_node(tmp_path / "node", engine=tmp_path / "engine.sock") as (_, docker),
        asyncio.timeout(PATIENCE_SECONDS),
    ):
        for name in "abc":
            await docker("GET", f"/containers/{name}/json")
    assert paths[-3:] == [f"/v1.43/containers/{name}/json" for name in "abc"]


@pytest.mark.parametrize(("engine", "announced"), [("1.41", "1.41"), ("1.47", "1.47"), ("1.54", "1.50")])
async def test_the_announced_version_is_one_of_the_engine(tmp_path, engine, announced):
    """Clients choose by it what they send, for instance whether a container is created with all of its networks."""
    async with (
        MockEngine(api=engine).on_socket(tmp_path / "engine.sock"),
        docker_node(tmp_path / "node", engine=tmp_path / "engine.sock") as (_, docker),
    ):
        for method in ("HEAD", "GET"):
            async with docker.session.request(method, "http://docker/_ping") as answer:
                assert answer.headers["Api-Version"] == announced
        _, version = await docker("GET", "/version")
        assert (version["ApiVersion"], version["Components"][0]["Details"]["ApiVersion"]) == (announced, announced)
        # Clients that do not negotiate still use the commands of the cluster.
        assert (await docker("GET", "/v1.50/info"))[0] == 200


@pytest.mark.parametrize(("version", "wanted"), [("/v1.43", "1.44"), ("/v1.47", "1.47"), ("", "1.50")])
async def test_the_engine_gets_the_version_of_the_client(tmp_path, version, wanted):
    """Its answers and events differ by version. Engine 29 has 1.44 to 1.52."""
    engine = MockEngine(api="1.52", min_api="1.44")
    engine.events = [{"status": "die"}]
    async with (
        engine.on_socket(tmp_path / "engine.sock"),
        docker_node(tmp_path / "node", engine=tmp_path / "engine.sock") as (_, docker),
        asyncio.timeout(PATIENCE_SECONDS),
    ):
        for path in ("/info", "/networks", "/containers/json"):
            await docker("GET", f"{version}{path}")
        async with docker.session.get(f"http://docker{version}/events") as events:
            assert await events.content.readline() == b'{"status":"die"}\n'
    passed = [(request.version, request.path) for request in engine.requests if request.path != "/version"]
    assert passed == [(wanted, path) for path in ("/info", "/networks", "/containers/json", "/events")]


async def test_other_protocols_on_the_same_connection(tmp_path):
    """Builders speak HTTP/2 with the Engine, after an upgrade."""

    async def answer(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        if b"/version" in head:
            writer.write(VERSIONS)
        else:
            writer.write(b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n" + head.split()[1])
            while data := await reader.read(100):
                writer.write(data.upper())
        writer.close()

    async with (
        await asyncio.start_unix_server(answer, tmp_path / "engine.sock"),
        docker_node(tmp_path / "node", engine=tmp_path / "engine.sock") as (_, docker),
        asyncio.timeout(PATIENCE_SECONDS),
    ):
        reader, writer = await docker.raw()
        writer.write(b"POST /v1.50/grpc HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n")
        assert b" 101 " in await reader.readuntil(b"\r\n\r\n")
        writer.write(b"  preface\r\n\r\n")
        assert await reader.readuntil(b"\r\n\r\n") == b"/v1.43/grpc  PREFACE\r\n\r\n"
        writer.write_eof()
        assert await reader.read() == b""
        writer.close()
