"""The metrics server: both text formats, readiness with reasons, scrape targets, TLS, and ports in use."""

import asyncio
import shutil
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import aiohttp
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Annotations,
    EngineDescription,
    InvalidSpec,
    Node,
    NodeDescription,
    NodeId,
    NodeRole,
    NodeSpec,
    NodeStatus,
    StateError,
)
from swarmlab.edges.tls.https_context import https_context
from swarmlab.framework.metrics.registry import Distribution, MetricsSnapshot
from swarmlab.serving.http import MetricsServer, MetricsSource, ScrapeTarget, cluster_targets
from swarmlab.serving.http.exposition import PIECE
from swarmlab.serving.http.routes import TARGETS

OPENMETRICS = "application/openmetrics-text; version=1.0.0"


def reading() -> MetricsSnapshot:
    nodes = {(f"id{number:04}", f"w{number}"): float(number) for number in range(3 * PIECE)}
    return {
        "swarmlab_tasks": {("running",): 4},
        "swarmlab_node_tasks": nodes,
        "swarmlab_scheduler_attempts_total": {("placed",): 7},
        "swarmlab_raft_commit_duration_seconds": {(): Distribution(3, 0.5, (1, 0, 2, 0, 0))},
    }


def lint(text: str) -> str:
    """Return promtool's complaints about the text; nothing without promtool."""
    if shutil.which("promtool") is None:
        return ""
    return subprocess.run(["promtool", "check", "metrics"], input=text, text=True, capture_output=True).stderr


@asynccontextmanager
async def served(own: MetricsSource, **more: object) -> AsyncIterator[tuple[MetricsServer, aiohttp.ClientSession]]:
    def targets(address: str) -> list[ScrapeTarget]:
        return [ScrapeTarget(address, {"instance": "w1"})]

    async with (
        MetricsServer("127.0.0.1", 0, own, more.pop("targets", targets), **more) as server,  # type: ignore[arg-type]
        aiohttp.ClientSession(server.url) as session,
    ):
        yield server, session


async def test_both_formats_have_every_sample_once() -> None:
    """The text is complete although it is written in pieces. Promtool accepts it."""
    async with served(MetricsSource(reading, dict)) as (_, session):
        texts = {}
        for accept in ("text/plain", OPENMETRICS):
            async with session.get("/metrics", headers={"Accept": accept}) as answer:
                assert answer.headers["Content-Type"].startswith(accept.partition(";")[0])
                texts[accept] = (await answer.text()).splitlines()
    plain, openmetrics = texts.values()
    assert openmetrics[-1] == "# EOF"
    for lines in texts.values():
        samples = [line for line in lines if not line.startswith("#")]
        assert len(set(samples)) == len(samples) == 2 + 3 * PIECE + 1 + 7 + 2
        assert sum(line.startswith("# TYPE swarmlab_node_tasks ") for line in lines) == 1
        assert 'swarmlab_scheduler_attempts_total{result="placed"} 7.0' in samples
        assert 'swarmlab_raft_commit_duration_seconds_bucket{le="0.1"} 3.0' in samples
    assert not lint("\n".join(plain) + "\n")


async def test_two_instances_do_not_mix() -> None:
    """Each node has its own path on the server. That of a stopped node returns an error."""
    here = {"m1": MetricsSource(lambda: {"swarmlab_raft_term": {(): 3}}, dict)}
    async with served(MetricsSource(lambda: {"swarmlab_raft_term": {(): 1}}, dict), others=lambda: here) as (
        _,
        session,
    ):
        assert "swarmlab_raft_term 1.0" in await (await session.get("/metrics")).text()
        assert "swarmlab_raft_term 3.0" in await (await session.get("/metrics/m1")).text()
        here.clear()
        gone = await session.get("/metrics/m1")
        assert (gone.status, await gone.text()) == (503, "node m1 does not run in this process\n")


async def test_readiness_and_targets() -> None:
    checks = {"swarm": "", "session": "no manager answers this node"}
    async with served(MetricsSource(dict, lambda: checks)) as (server, session):
        answer = await session.get("/readyz")
        wanted = {"ready": False, "checks": {"swarm": "ok", "session": "no manager answers this node"}}
        assert (answer.status, await answer.json()) == (503, wanted)
        checks["session"] = ""
        assert (await session.get("/readyz")).status == 200
        assert (await session.get("/healthz")).status == 200
        # The address that the caller used; from a container it is another one.
        for host in (f"127.0.0.1:{server.port}", "host.docker.internal:9377", "host.containers.internal:9377"):
            answer = await session.get("/sd", headers={"Host": host})
            assert await answer.json() == [{"targets": [host], "labels": {"instance": "w1"}}]

    def nobody(_: str) -> list[ScrapeTarget]:
        raise StateError("only managers know all nodes")

    async with served(MetricsSource(dict, dict), targets=nobody) as (_, session):
        answer = await session.get("/sd")
        assert (answer.status, await answer.text()) == (503, "only managers know all nodes\n")


async def test_many_targets() -> None:
    """Targets are encoded in pieces, which the response does not show. Other work runs in between."""
    made: list[int] = []

    def targets(_: str) -> Iterator[ScrapeTarget]:
        for number in range(3 * TARGETS + 1):
            made.append(number)
            yield ScrapeTarget(f"w{number}:9377", {"instance": f"w{number}"})

    async with served(MetricsSource(dict, dict), targets=targets) as (_, session):
        asked = asyncio.create_task(session.get("/sd"))
        seen = set()
        while not asked.done():
            seen.add(len(made))
            await asyncio.sleep(0)
        answer = await (await asked).json()
    assert answer == [{"targets": [f"w{n}:9377"], "labels": {"instance": f"w{n}"}} for n in range(3 * TARGETS + 1)]
    assert seen == {0, TARGETS, 2 * TARGETS, 3 * TARGETS, 3 * TARGETS + 1}


def a_node(name: str, hostname: str, engine: str = "", own: str = "", role: NodeRole = NodeRole.WORKER) -> Node:
    labels = {"swarmlab.metrics": own, "zone": "a"} if own else {}
    return Node(
        id=NodeId(name),
        spec=NodeSpec(annotations=Annotations(labels=labels)),
        role=role,
        status=NodeStatus(addr="10.0.0.9"),
        description=NodeDescription(
            hostname=hostname, engine=EngineDescription(labels={"swarmlab.metrics": engine} if engine else {})
        ),
    )


def test_targets_of_a_cluster() -> None:
    """Nodes with a metrics label. The operator's label wins; equal host names get the node's id."""
    nodes = [
        a_node("a", "one", "http://:9377", role=NodeRole.MANAGER),
        a_node("b", "two", "https://10.0.0.2:9400"),
        a_node("c", "two", "http://:9377", "http://[fd00::7]:9323"),
        a_node("d", "silent"),
        a_node("e", "odd", "http://:none"),
    ]
    found = list(cluster_targets(nodes))
    assert [(target.address, target.labels["instance"], target.labels["node_role"]) for target in found] == [
        ("10.0.0.9:9377", "one", "manager"),
        ("10.0.0.2:9400", "two/b", "worker"),
        ("[fd00::7]:9323", "two/c", "worker"),
    ]
    assert [target.labels.get("__scheme__") for target in found] == [None, "https", None]
    assert found[2].labels["__meta_swarmlab_label_zone"] == "a"


async def test_the_first_scrapers_wait_for_what_serves() -> None:
    """Several at once, one of which disconnects; and one during the stop."""
    async with served(MetricsSource(reading, dict)) as (server, session):
        _, leaving = await asyncio.open_connection("127.0.0.1", server.port)
        leaving.close()
        answers = await asyncio.gather(*(session.get("/healthz") for _ in range(3)))
        assert [answer.status for answer in answers] == [200] * 3
    async with MetricsServer("127.0.0.1", 0, MetricsSource(reading, dict), lambda _: []) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        await asyncio.sleep(0)
    async with asyncio.timeout(PATIENCE_SECONDS):
        with suppress(ConnectionError):
            assert await reader.read() == b""
    writer.close()


async def test_a_port_that_is_taken() -> None:
    """The next free port is used, but only if the user has not chosen one."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        async with MetricsServer("127.0.0.1", port, MetricsSource(dict, dict), lambda _: [], tries=20) as server:
            assert port < server.port <= port + 20
        with pytest.raises(StateError, match=f"metrics server cannot listen on 127.0.0.1:{port}: "):
            await MetricsServer("127.0.0.1", port, MetricsSource(dict, dict), lambda _: []).__aenter__()


def _certificate(folder: Path) -> tuple[Path, Path]:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "localhost")])
    now = datetime.now(UTC)
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .sign(key, hashes.SHA256())
    )
    files = folder / "cert.pem", folder / "key.pem"
    files[0].write_bytes(made.public_bytes(serialization.Encoding.PEM))
    files[1].write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return files


async def test_https_for_clients_with_a_certificate(tmp_path: Path) -> None:
    certificate, key = _certificate(tmp_path)
    tls = https_context("the metrics", certificate, key, clients=certificate)
    async with served(MetricsSource(reading, dict), tls=tls) as (server, _):
        url = f"https://localhost:{server.port}/healthz"
        stranger = ssl.create_default_context(cafile=str(certificate))
        known = ssl.create_default_context(cafile=str(certificate))
        known.load_cert_chain(certificate, key)
        async with aiohttp.ClientSession() as session:
            assert (await session.get(url, ssl=known)).status == 200
            with pytest.raises(aiohttp.ClientError):
                await session.get(url, ssl=stranger)
    with pytest.raises(InvalidSpec, match="certificates of the metrics"):
        https_context("the metrics", key, certificate)


@pytest.mark.parametrize("path", ["/", "/metrics", "/metrics/m1", "/sd", "/healthz", "/readyz", "/page/state"])
async def test_a_foreign_site_reads_nothing_through_a_browser(path: str) -> None:
    """Its name can lead to 127.0.0.1. Names of this machine are compared without case, as in DNS."""
    own = MetricsSource(reading, dict)
    async with served(own, others=lambda: {"m1": own}) as (server, session):
        for host in ("other.test", f"other.test:{server.port}", "localhost.other.test", "127.0.0.1.other.test"):
            answer = await session.get(path, headers={"Host": host})
            assert answer.status == 403
            assert (await answer.text()).startswith("nothing is served as")
        for host in ("localhost", "LocalHost:9377", socket.gethostname().upper(), "[::1]:9377", "10.0.0.7"):
            assert (await session.get(path, headers={"Host": host})).status in (200, 503)


@pytest.mark.parametrize(
    ("header", "status"),
    [
        pytest.param(b"Cookie: " + b"zebra" * 2_000, 200, id="many cookies"),
        pytest.param(b"Cookie: " + b"zebra" * 14_000, 431, id="too long"),
        pytest.param(b"Authorization: Bearer zebra\x00", 400, id="control character"),
        pytest.param(b"Authorization Bearer zebra", 400, id="no colon"),
        pytest.param(b"Content-Length: zebra", 400, id="no number"),
        pytest.param(b"Host: localhost:zebra", 400, id="no port"),
    ],
)
async def test_no_error_quotes_a_header(header: bytes, status: int, caplog: pytest.LogCaptureFixture) -> None:
    """Headers have the key for log lines, and the cookies of other programs at `localhost`."""
    caplog.set_level("DEBUG")
    async with served(MetricsSource(reading, dict)) as (server, _):
        reader, writer = await asyncio.open_connection(server.host, server.port)
        writer.write(b"GET /healthz HTTP/1.0\r\n" + header + b"\r\n\r\n")
        answer = await reader.read()
        writer.close()
        await writer.wait_closed()
    assert int(answer.split()[1]) == status
    assert "zebra" not in answer.decode() + caplog.text
